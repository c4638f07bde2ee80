//! Names, lists, reads and writes the objects of an archive. Storage failures are transient errors, and corruption is fatal.

use super::format::{self, Checksum, Identity, Manifest, Position, Segment};
use crate::remote::error::Error;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;
use std::time::Duration;

pub(super) const CONCURRENT_READS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Segment,
    Snapshot,
    Manifest,
}

impl Kind {
    fn dir(self, chain: u64) -> Path {
        format!("chains/{chain:06}/{}", if self == Kind::Segment { "log" } else { "snapshots" }).into()
    }

    fn suffix(self) -> &'static str {
        match self {
            Kind::Segment => ".seg",
            Kind::Snapshot => ".db",
            Kind::Manifest => ".manifest",
        }
    }

    pub(super) fn path(self, Position { chain, number }: Position) -> Path {
        format!("{}/{number:012}{}", self.dir(chain), self.suffix()).into()
    }
}

/// A snapshot's position, and its manifest or what is wrong with that.
pub(super) type Listed = (Position, Result<Manifest, String>);

#[derive(Clone)]
pub(super) struct Archive {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) location: String,
}

/// `None` if the location is a URL of another scheme.
fn local_dir(location: &str) -> Option<&std::path::Path> {
    location.strip_prefix("file://").or((!location.contains("://")).then_some(location)).map(AsRef::as_ref)
}

fn open_s3(url: &str) -> object_store::Result<Arc<dyn ObjectStore>> {
    let (bucket, prefix) = url.split_once('/').unwrap_or((url, ""));
    let retry =
        RetryConfig { max_retries: 5, retry_timeout: Duration::from_secs(30), ..RetryConfig::default() };
    let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(retry);
    let endpoints = [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint]
        .map(|key| builder.get_config_value(&key));
    if endpoints.iter().flatten().any(|endpoint| endpoint.starts_with("http://")) {
        builder = builder.with_allow_http(true);
    }
    Ok(Arc::new(PrefixStore::new(builder.build()?, Path::parse(prefix)?)))
}

impl Archive {
    pub(super) fn open(location: &str) -> Result<Archive, Error> {
        let failed = |cause: &str| Error::Fatal(format!("cannot open archive {location}: {cause}"));
        let store = match (local_dir(location), location.strip_prefix("s3://")) {
            (Some(dir), _) if !dir.is_dir() => return Err(failed("no such directory")),
            (Some(dir), _) => {
                LocalFileSystem::new_with_prefix(dir).map(|store| Arc::new(store.with_fsync(true)) as _)
            }
            (None, Some(url)) => open_s3(url),
            (None, None) => return Err(failed("expected a directory or s3://BUCKET/PREFIX")),
        };
        Ok(Archive {
            store: store.map_err(|error| failed(&error.to_string()))?,
            location: location.to_owned(),
        })
    }

    /// Opens it for writing. A directory is created if necessary, and cleared of uploads that a crash interrupted.
    pub(super) fn create(location: &str) -> Result<Archive, Error> {
        if let Some(dir) = local_dir(location) {
            let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
            created.map_err(|error| Error::Fatal(format!("cannot create archive {location}: {error}")))?;
            let children = |dir: std::path::PathBuf| {
                fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
            };
            // object_store stages a file as NAME#N, and hides such files from listings.
            let is_staged = |file: &std::path::PathBuf| {
                file.file_name().is_some_and(|name| name.as_encoded_bytes().contains(&b'#'))
            };
            for file in children(dir.join("chains")).flat_map(children).flat_map(children).filter(is_staged) {
                // One that stays only takes space.
                _ = fs::remove_file(file);
            }
        }
        Archive::open(location)
    }

    pub(super) fn name(&self, kind: Kind, position: Position) -> String {
        format!("{}/{}", self.location.trim_end_matches('/'), kind.path(position))
    }

    pub(super) fn failed(
        &self,
        action: &str,
        kind: Kind,
        position: Position,
        error: &object_store::Error,
    ) -> Error {
        match error {
            object_store::Error::NotFound { .. } if action == "read" => {
                self.invalid(kind, position, "is missing")
            }
            _ => Error::transient(format!("cannot {action} {}: {error}", self.name(kind, position))),
        }
    }

    pub(super) fn invalid(&self, kind: Kind, position: Position, problem: &str) -> Error {
        Error::Fatal(format!("{} {problem}", self.name(kind, position)))
    }

    fn listing_failed(&self, error: &object_store::Error) -> Error {
        Error::transient(format!("cannot list archive {}: {error}", self.location))
    }

    /// In ascending order. Some may be empty.
    pub(super) async fn chains(&self) -> Result<Vec<u64>, Error> {
        let listed = self.store.list_with_delimiter(Some(&"chains".into())).await;
        let dirs = listed.map_err(|error| self.listing_failed(&error))?.common_prefixes;
        let mut chains: Vec<u64> = dirs.iter().filter_map(|dir| dir.filename()?.parse().ok()).collect();
        chains.sort_unstable();
        Ok(chains)
    }

    /// The positions and sizes of a chain's objects from `first` on, in ascending order.
    pub(super) async fn list(&self, kind: Kind, first: Position) -> Result<Vec<(Position, u64)>, Error> {
        let offset = format!("{}/{:012}", kind.dir(first.chain), first.number).into();
        let objects = self.store.list_with_offset(Some(&kind.dir(first.chain)), &offset).try_filter_map(
            async |object| {
                let number = object
                    .location
                    .filename()
                    .and_then(|name| name.strip_suffix(kind.suffix())?.parse().ok());
                Ok(number.map(|number| (Position { number, ..first }, object.size)))
            },
        );
        let mut objects: Vec<_> = objects.try_collect().await.map_err(|error| self.listing_failed(&error))?;
        objects.sort_unstable();
        Ok(objects)
    }

    /// All snapshots, oldest first.
    pub(super) async fn snapshots(&self) -> Result<Vec<Listed>, Error> {
        let mut positions = Vec::new();
        for chain in self.chains().await? {
            positions.extend(self.list(Kind::Manifest, Position { chain, number: 0 }).await?);
        }
        let manifests = stream::iter(positions).map(|(position, _)| async move {
            match self.manifest(position).await {
                Ok(manifest) => Ok((position, Ok(manifest))),
                Err(Error::Fatal(problem)) => Ok((position, Err(problem))),
                Err(error) => Err(error),
            }
        });
        let snapshots: Vec<Listed> = manifests.buffered(CONCURRENT_READS).try_collect().await?;
        let mut manifests = snapshots.iter().filter_map(|(_, manifest)| manifest.as_ref().ok());
        if let Some(first) = manifests.next() {
            manifests.try_for_each(|other| {
                self.check_identity(Kind::Manifest, other.position, other.identity, first.identity)
            })?;
        }
        Ok(snapshots)
    }

    pub(super) fn check_identity(
        &self,
        kind: Kind,
        position: Position,
        found: Identity,
        expected: Identity,
    ) -> Result<(), Error> {
        if found == expected {
            return Ok(());
        }
        let describe = |identity: Identity| {
            format!("archive {:x} of cluster {:x}", identity.archive_id, identity.cluster_id)
        };
        let problem = format!(
            "belongs to {}, but earlier objects to {}; move the other cluster's objects away",
            describe(found),
            describe(expected)
        );
        Err(self.invalid(kind, position, &problem))
    }

    async fn read<M: prost::Message + Default>(
        &self,
        kind: Kind,
        position: Position,
        stored_position: fn(&M) -> Position,
    ) -> Result<(M, Checksum), Error> {
        let bytes = async { self.store.get(&kind.path(position)).await?.bytes().await };
        let bytes = bytes.await.map_err(|error| self.failed("read", kind, position, &error))?;
        let (message, checksum) =
            format::decode(&bytes).map_err(|problem| self.invalid(kind, position, &problem))?;
        match stored_position(&message) {
            stored if stored == position => Ok((message, checksum)),
            stored => {
                Err(self.invalid(kind, position, &format!("has the contents of {}", kind.path(stored))))
            }
        }
    }

    pub(super) async fn segment(&self, position: Position) -> Result<(Segment, Checksum), Error> {
        self.read(Kind::Segment, position, |segment: &Segment| segment.position).await
    }

    async fn manifest(&self, position: Position) -> Result<Manifest, Error> {
        Ok(self.read(Kind::Manifest, position, |manifest: &Manifest| manifest.position).await?.0)
    }

    /// Never replaces an object, unless the store lacks conditional writes.
    pub(super) async fn write(&self, kind: Kind, position: Position, bytes: Bytes) -> Result<(), Error> {
        let path = kind.path(position);
        let written = match self.store.put_opts(&path, bytes.clone().into(), PutMode::Create.into()).await {
            Err(object_store::Error::NotImplemented { .. }) => self.store.put(&path, bytes.into()).await,
            Err(object_store::Error::AlreadyExists { .. }) => {
                let name = self.name(kind, position);
                return Err(Error::transient(format!(
                    "{name} already exists; is a second archiver running?"
                )));
            }
            written => written,
        };
        written.map(drop).map_err(|error| self.failed("write", kind, position, &error))
    }

    pub(super) async fn delete(&self, kind: Kind, positions: Vec<Position>) -> Result<(), Error> {
        let paths = stream::iter(positions).map(move |position| Ok(kind.path(position)));
        let deleted = self.store.delete_stream(paths.boxed()).try_for_each(async |_| Ok(())).await;
        deleted.map_err(|error| {
            Error::transient(format!("cannot delete from archive {}: {error}", self.location))
        })
    }
}
