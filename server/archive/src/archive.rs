//! Names, lists, reads and writes the objects of an archive.

use crate::encryption::Identities;
use crate::error::{Error, split_damage};
use crate::format::{self, Checksum, DecodeError, Identity, Manifest, Position, Segment, Stored};
use crate::host::{Clock, Reporter};
use crate::storage::{Object, Storage, StorageError};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const CONCURRENT_READS: usize = 8;
/// Between the attempts of one request in a long transfer.
const RETRY_DELAYS_MS: [i64; 4] = [500, 1000, 2000, 4000];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Segment,
    Snapshot,
    Manifest,
}

impl Kind {
    fn dir(self, chain: u64) -> String {
        format!("chains/{chain:06}/{}", if self == Kind::Segment { "log" } else { "snapshots" })
    }

    fn file_name(self, number: u64) -> String {
        let suffix = match self {
            Kind::Segment => "seg",
            Kind::Snapshot => "db",
            Kind::Manifest => "manifest",
        };
        format!("{number:012}.{suffix}")
    }

    pub(crate) fn path(self, Position { chain, number }: Position) -> String {
        format!("{}/{}", self.dir(chain), self.file_name(number))
    }
}

/// Each snapshot's manifest, or what is wrong with that.
pub(crate) type Manifests = BTreeMap<Position, Result<Manifest, String>>;

/// An archive, and the environment of the process that uses it.
#[derive(Clone)]
pub struct Archive {
    /// How messages name the archive.
    pub location: String,
    /// Where its objects are.
    pub storage: Arc<dyn Storage>,
    /// Needed only to rebuild a state from an encrypted archive.
    pub identities: Identities,
    /// The process's clocks.
    pub clock: Arc<dyn Clock>,
    /// The process's output.
    pub reporter: Arc<dyn Reporter>,
}

impl Archive {
    pub(crate) fn name(&self, kind: Kind, position: Position) -> String {
        format!("{}/{}", self.location.trim_end_matches('/'), kind.path(position))
    }

    /// `problem` completes a sentence that begins with the object's name.
    pub(crate) fn damaged(&self, kind: Kind, position: Position, problem: &str) -> Error {
        Error::Damaged(position, format!("{} {problem}", self.name(kind, position)))
    }

    pub(crate) fn read_failed(&self, kind: Kind, position: Position, error: StorageError) -> Error {
        match error {
            StorageError::NotFound => self.damaged(kind, position, "is missing"),
            StorageError::Unreadable(cause) => {
                self.damaged(kind, position, &format!("is unreadable: {cause}"))
            }
            error => Error::Transient(format!("cannot read {}: {error}", self.name(kind, position))),
        }
    }

    pub(crate) fn write_failed(&self, kind: Kind, position: Position, error: StorageError) -> Error {
        let text = format!("cannot write {}: {error}", self.name(kind, position));
        match error {
            StorageError::AlreadyExists => self.conflict(),
            StorageError::Full(_) => Error::Full(text),
            StorageError::Unsupported(_) => Error::Unsupported(text),
            _ => Error::Transient(text),
        }
    }

    pub(crate) fn conflict(&self) -> Error {
        Error::Conflict(format!("another archiver is writing to {}", self.location))
    }

    pub(crate) fn listing_failed(&self, error: &StorageError) -> Error {
        Error::Transient(format!("cannot list archive {}: {error}", self.location))
    }

    /// Repeats one request of a long transfer, so that its failure does not waste the others.
    pub(crate) async fn with_retries<T, F: Future<Output = Result<T, StorageError>>>(
        &self,
        request: impl Fn() -> F,
    ) -> Result<T, StorageError> {
        for delay_ms in RETRY_DELAYS_MS {
            match request().await {
                Err(StorageError::Other(_)) => self.clock.sleep(delay_ms).await,
                result => return result,
            }
        }
        request().await
    }

    /// In ascending order. Some may be empty.
    pub(crate) async fn chains(&self) -> Result<Vec<u64>, Error> {
        let dirs = self.storage.dirs("chains").await.map_err(|error| self.listing_failed(&error))?;
        let mut chains: Vec<u64> = dirs.iter().filter_map(|dir| dir.parse().ok()).collect();
        chains.sort_unstable();
        Ok(chains)
    }

    /// The newest chain that has a segment or a manifest, or whose snapshot shows that an older chain is not the newest.
    pub(crate) async fn newest_chain(&self, manifests: &Manifests) -> Result<Option<u64>, Error> {
        let with_manifest = manifests.keys().next_back().map(|position| position.chain);
        for chain in self.chains().await?.into_iter().rev().take_while(|chain| Some(*chain) > with_manifest) {
            let start = Position { chain, number: 0 };
            if !self.list(Kind::Segment, start).await?.is_empty()
                || chain > 1 && !self.list(Kind::Snapshot, start).await?.is_empty()
            {
                return Ok(Some(chain));
            }
        }
        Ok(with_manifest)
    }

    /// A chain's objects from `first` on.
    pub(crate) async fn list(
        &self,
        kind: Kind,
        first: Position,
    ) -> Result<BTreeMap<Position, Object>, Error> {
        let objects = self.storage.list(&kind.dir(first.chain), &format!("{:012}", first.number)).await;
        let locate = |object: Object| {
            let number = object.name.split_once('.')?.0.parse().ok()?;
            let is_wanted = number >= first.number && object.name == kind.file_name(number);
            is_wanted.then_some((Position { number, ..first }, object))
        };
        Ok(objects.map_err(|error| self.listing_failed(&error))?.into_iter().filter_map(locate).collect())
    }

    pub(crate) async fn list_all(&self, kind: Kind) -> Result<BTreeMap<Position, Object>, Error> {
        let mut objects = BTreeMap::new();
        for chain in self.chains().await? {
            objects.append(&mut self.list(kind, Position { chain, number: 0 }).await?);
        }
        Ok(objects)
    }

    pub(crate) async fn manifests(&self) -> Result<Manifests, Error> {
        loop {
            let positions: Vec<Position> = self.list_all(Kind::Manifest).await?.into_keys().collect();
            let reads = stream::iter(positions.clone()).map(|position| async move {
                let bytes = match self.storage.get(&Kind::Manifest.path(position), None).await {
                    // Retention has deleted it since the listing.
                    Err(StorageError::NotFound) => return Ok(None),
                    bytes => bytes,
                };
                let manifest = split_damage(self.decode(Kind::Manifest, position, bytes))?;
                Ok(Some((position, manifest.map(|(manifest, _)| manifest).map_err(|(_, problem)| problem))))
            });
            let read: Vec<Option<_>> = reads.buffered(CONCURRENT_READS).try_collect().await?;
            let manifests: Manifests = read.into_iter().flatten().collect();
            // Retention may have replaced all of them. A listing that stays the same is stale, and ends the loop.
            if manifests.is_empty() && !self.list_all(Kind::Manifest).await?.into_keys().eq(positions) {
                continue;
            }
            let mut intact = manifests.values().flatten();
            if let Some(first) = intact.next() {
                let checked = intact.try_for_each(|other| {
                    self.check_identity(Kind::Manifest, other.position, other.identity, first.identity)
                });
                checked.map_err(|error| Error::Fatal(error.to_string()))?;
            }
            return Ok(manifests);
        }
    }

    /// The oldest object of a kind that can be read.
    pub(crate) async fn first<M: Stored>(&self, kind: Kind) -> Result<Option<M>, Error> {
        for position in self.list_all(kind).await?.into_keys() {
            if let Ok((message, _)) = split_damage(self.read(kind, position).await)? {
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    /// The identity of the oldest manifest or, without one, of the oldest segment.
    pub(crate) async fn identity(&self) -> Result<Option<Identity>, Error> {
        Ok(match self.first::<Manifest>(Kind::Manifest).await? {
            Some(manifest) => Some(manifest.identity),
            None => self.first::<Segment>(Kind::Segment).await?.map(|segment| segment.identity),
        })
    }

    pub(crate) fn check_identity(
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
        Err(self.damaged(kind, position, &problem))
    }

    fn decode<M: Stored>(
        &self,
        kind: Kind,
        position: Position,
        bytes: Result<Bytes, StorageError>,
    ) -> Result<(M, Checksum), Error> {
        match format::decode::<M>(&bytes.map_err(|error| self.read_failed(kind, position, error))?) {
            Ok((message, checksum)) if message.position() == position => Ok((message, checksum)),
            Ok((message, _)) => Err(self.damaged(
                kind,
                position,
                &format!("has the contents of {}", kind.path(message.position())),
            )),
            Err(DecodeError::Corrupt(cause)) => {
                Err(self.damaged(kind, position, &format!("is corrupt: {cause}")))
            }
            Err(DecodeError::UnknownVersion(version)) => Err(Error::Fatal(format!(
                "{} has archive format {version}, which this release cannot read; use a newer detcd",
                self.name(kind, position)
            ))),
        }
    }

    pub(crate) async fn read<M: Stored>(
        &self,
        kind: Kind,
        position: Position,
    ) -> Result<(M, Checksum), Error> {
        let path = kind.path(position);
        self.decode(kind, position, self.with_retries(|| self.storage.get(&path, None)).await)
    }

    pub(crate) async fn segment(&self, position: Position) -> Result<(Segment, Checksum), Error> {
        self.read(Kind::Segment, position).await
    }

    /// Never replaces an object.
    pub(crate) async fn write(&self, kind: Kind, position: Position, bytes: Bytes) -> Result<(), Error> {
        let created = self.storage.create(&kind.path(position), bytes.clone()).await;
        if let Err(StorageError::AlreadyExists) = created {
            // The storage client may have repeated a request whose response was lost.
            match self.storage.get(&kind.path(position), None).await {
                Ok(stored) if stored == bytes => return Ok(()),
                Ok(_) => {}
                Err(error) => {
                    return Err(Error::Transient(self.read_failed(kind, position, error).to_string()));
                }
            }
        }
        created.map_err(|error| self.write_failed(kind, position, error))
    }

    pub(crate) async fn delete(&self, kind: Kind, positions: Vec<Position>) -> Result<(), Error> {
        if positions.is_empty() {
            return Ok(());
        }
        let deleted =
            self.storage.delete(positions.into_iter().map(|position| kind.path(position)).collect());
        deleted.await.map_err(|error| {
            Error::Transient(format!("cannot delete from archive {}: {error}", self.location))
        })
    }
}
