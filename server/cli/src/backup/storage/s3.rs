//! An archive in an S3 bucket. Compatible services differ in which operations they support, so the archiver probes them.

mod upload;

use super::http::Connector;
use async_trait::async_trait;
use bytes::Bytes;
use detcd_archive::{Object, Reporter, Storage, StorageError, Upload};
use detcd_embed::lifecycle::seed;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use upload::Uploads;

/// How AWS, MinIO, Ceph and others say that there is no room.
const FULL_ERRORS: [&str; 5] = [
    "507 Insufficient Storage",
    "QuotaExceeded",
    "StorageFull",
    "InsufficientCapacity",
    "storage_cap_exceeded",
];
/// How a service or a proxy refuses a method, or the size of a request.
const UNSUPPORTED_ERRORS: [&str; 3] = ["status code: 405", "status code: 501", "NotImplemented"];
const TOO_LARGE_ERRORS: [&str; 2] = ["status code: 413", "EntityTooLarge"];

pub(super) struct S3 {
    store: AmazonS3,
    /// The same bucket, with a request for each deletion.
    single_deletes: AmazonS3,
    prefix: Path,
    has_conditional_put: bool,
    has_bulk_delete: AtomicBool,
    uploads: Arc<Uploads>,
}

fn convert(error: Error) -> StorageError {
    let text = error.to_string();
    match error {
        _ if FULL_ERRORS.iter().any(|full| text.contains(full)) => StorageError::Full(text),
        _ if UNSUPPORTED_ERRORS.iter().chain(&TOO_LARGE_ERRORS).any(|refusal| text.contains(refusal)) => {
            StorageError::Unsupported(text)
        }
        Error::NotFound { .. } if !text.contains("NoSuchBucket") => StorageError::NotFound,
        Error::AlreadyExists { .. } => StorageError::AlreadyExists,
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => StorageError::Denied(text),
        _ => StorageError::Other(text),
    }
}

impl S3 {
    pub(super) fn open(bucket: &str, prefix: &str) -> Result<S3, String> {
        let retry =
            RetryConfig { max_retries: 5, retry_timeout: Duration::from_secs(30), ..RetryConfig::default() };
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_retry(retry)
            .with_http_connector(Connector);
        let endpoints = [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint]
            .map(|key| builder.get_config_value(&key));
        if endpoints.iter().flatten().any(|endpoint| endpoint.starts_with("http://")) {
            builder = builder.with_allow_http(true);
        }
        let build = |builder: AmazonS3Builder| builder.build().map_err(|error| error.to_string());
        Ok(S3 {
            single_deletes: build(builder.clone().with_disable_bulk_delete(true))?,
            store: build(builder)?,
            prefix: Path::parse(prefix).map_err(|error| error.to_string())?,
            has_conditional_put: true,
            has_bulk_delete: AtomicBool::new(true),
            uploads: Arc::default(),
        })
    }

    /// Writes, reads and deletes an object of its own. The first snapshot shows which uploads work.
    pub(super) async fn probe(bucket: &str, prefix: &str, reporter: &dyn Reporter) -> Result<S3, String> {
        let (mut s3, name) = (S3::open(bucket, prefix)?, format!("probe-{:016x}", seed()));
        match s3.store.put(&s3.path(&name), "detcd".into()).await.map_err(convert) {
            Ok(_) => {}
            // The archiver will make room. Deletions adapt when they fail.
            Err(StorageError::Full(_)) => return Ok(s3),
            Err(error) => return Err(error.to_string()),
        }
        let repeated = s3.store.put_opts(&s3.path(&name), "detcd".into(), PutMode::Create.into()).await;
        s3.has_conditional_put = matches!(repeated, Err(Error::AlreadyExists { .. }));
        if !s3.has_conditional_put {
            reporter.say("warning: the storage has no conditional writes, so a second archiver may not be detected in time");
        }
        let read = s3.get(&name, Some(0..5)).await;
        match s3.delete(vec![name]).await {
            Ok(()) if s3.has_bulk_delete.load(Ordering::Relaxed) => {}
            Ok(()) => reporter.say("the storage has no bulk delete; deleting objects one by one"),
            Err(error) => {
                reporter.say(&format!("warning: objects cannot be deleted, so retention will fail: {error}"))
            }
        }
        match read {
            // Some services show a new object late.
            Ok(_) | Err(StorageError::NotFound) => Ok(s3),
            Err(error) => {
                Err(format!("a range of an object cannot be read, so no snapshot could be restored: {error}"))
            }
        }
    }

    fn path(&self, path: &str) -> Path {
        self.prefix.parts().chain(Path::from(path).parts()).collect()
    }

    async fn delete_singly(&self, paths: &[String]) -> Result<(), StorageError> {
        let paths: Vec<_> = paths.iter().map(|path| Ok(self.path(path))).collect();
        let results = self.single_deletes.delete_stream(stream::iter(paths).boxed()).map(|deleted| {
            match deleted.map_err(convert) {
                Ok(_) | Err(StorageError::NotFound) => Ok(()),
                Err(error) => Err(error),
            }
        });
        results.try_collect().await
    }
}

#[async_trait]
impl Storage for S3 {
    async fn dirs(&self, dir: &str) -> Result<Vec<String>, StorageError> {
        let listed = self.store.list_with_delimiter(Some(&self.path(dir))).await.map_err(convert)?;
        Ok(listed.common_prefixes.iter().filter_map(|dir| dir.filename().map(str::to_owned)).collect())
    }

    async fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, StorageError> {
        let listed =
            self.store.list_with_offset(Some(&self.path(dir)), &self.path(&format!("{dir}/{after}")));
        let objects = listed.map_ok(|object| Object {
            name: object.location.filename().unwrap_or_default().to_owned(),
            size_bytes: object.size,
            version: format!(
                "{}-{}",
                object.e_tag.unwrap_or_default(),
                object.last_modified.timestamp_millis()
            ),
        });
        objects.try_collect().await.map_err(convert)
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, StorageError> {
        let path = self.path(path);
        match range {
            Some(range) => self.store.get_range(&path, range).await.map_err(convert),
            None => self.store.get(&path).await.map_err(convert)?.bytes().await.map_err(convert),
        }
    }

    async fn create(&self, path: &str, bytes: Bytes) -> Result<(), StorageError> {
        let path = self.path(path);
        if self.has_conditional_put {
            return self
                .store
                .put_opts(&path, bytes.into(), PutMode::Create.into())
                .await
                .map(drop)
                .map_err(convert);
        }
        match self.store.head(&path).await.map_err(convert) {
            Ok(_) => Err(StorageError::AlreadyExists),
            Err(StorageError::NotFound) => {
                self.store.put(&path, bytes.into()).await.map(drop).map_err(convert)
            }
            Err(error) => Err(error),
        }
    }

    async fn upload(&self, path: &str) -> Result<Box<dyn Upload>, StorageError> {
        self.uploads.begin(self.store.clone(), self.path(path)).await
    }

    async fn delete(&self, paths: Vec<String>) -> Result<(), StorageError> {
        if self.has_bulk_delete.load(Ordering::Relaxed) {
            let paths: Vec<_> = paths.iter().map(|path| Ok(self.path(path))).collect();
            // Any error counts: a service without the operation may respond with "not found".
            if self
                .store
                .delete_stream(stream::iter(paths).boxed())
                .try_for_each(async |_| Ok(()))
                .await
                .is_ok()
            {
                return Ok(());
            }
        }
        self.delete_singly(&paths).await?;
        self.has_bulk_delete.store(false, Ordering::Relaxed);
        Ok(())
    }

    async fn free_bytes(&self) -> Option<u64> {
        None
    }
}
