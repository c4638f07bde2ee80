//! Uploads a snapshot in parts, or in one request if the service has no multipart uploads.

use super::{TOO_LARGE_ERRORS, convert};
use async_trait::async_trait;
use bytes::Bytes;
use detcd_archive::{StorageError, Upload};
use object_store::aws::AmazonS3;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{Error, MultipartId, ObjectStoreExt};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// A single request is held in memory.
const SINGLE_BYTES_MAX: u64 = 256 << 20;
/// A proxy may reset the connection of a large request instead of answering it. Once this many uploads have failed, and none
/// has succeeded, any failure counts as a refusal.
const FAILED_UPLOADS_MAX: u32 = 2;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while it is held")
}

/// What the uploads so far have shown about the service.
#[derive(Default)]
pub(super) struct Uploads(Mutex<History>);

#[derive(Default)]
struct History {
    has_completed: bool,
    begun: u32,
    /// The number of the last upload in which a request failed, and how many such uploads preceded it.
    failed: Option<(u32, u32)>,
    /// Why the service cannot take multipart uploads.
    multipart_refusal: Option<String>,
}

impl Uploads {
    pub(super) async fn begin(
        self: &Arc<Self>,
        store: AmazonS3,
        path: Path,
    ) -> Result<Box<dyn Upload>, StorageError> {
        let mut id = None;
        if lock(&self.0).multipart_refusal.is_none() {
            match store.create_multipart(&path).await.map_err(convert) {
                Ok(created) => id = Some(created),
                Err(error @ StorageError::Full(_)) => return Err(error),
                Err(error) if lock(&self.0).has_completed => return Err(error),
                // This upload goes in one request, and the next one tries again.
                Err(error) => return Ok(self.upload(store, path, Err(error.to_string()))),
            }
        }
        let refusal = lock(&self.0).multipart_refusal.clone();
        Ok(self.upload(store, path, id.ok_or_else(|| refusal.unwrap_or_default())))
    }

    fn upload(
        self: &Arc<Self>,
        store: AmazonS3,
        path: Path,
        id: Result<MultipartId, String>,
    ) -> Box<dyn Upload> {
        lock(&self.0).begun += 1;
        let (parts, buffered) = Default::default();
        Box::new(S3Upload { uploads: Arc::clone(self), store, path, id, parts, buffered })
    }

    fn classify(&self, error: Error, is_multipart: bool) -> StorageError {
        let mut history = lock(&self.0);
        let earlier =
            history.failed.map_or(0, |(upload, earlier)| earlier + u32::from(upload != history.begun));
        match convert(error) {
            error @ StorageError::Full(_) => error,
            StorageError::Unsupported(text) => {
                if is_multipart
                    && !history.has_completed
                    && !TOO_LARGE_ERRORS.iter().any(|refusal| text.contains(refusal))
                {
                    history.multipart_refusal = Some(text.clone());
                }
                StorageError::Unsupported(text)
            }
            error => {
                history.failed = Some((history.begun, earlier));
                match history.has_completed || earlier < FAILED_UPLOADS_MAX {
                    true => error,
                    false => StorageError::Unsupported(error.to_string()),
                }
            }
        }
    }
}

struct S3Upload {
    uploads: Arc<Uploads>,
    store: AmazonS3,
    path: Path,
    /// Or why the parts are buffered instead.
    id: Result<MultipartId, String>,
    parts: Mutex<BTreeMap<usize, PartId>>,
    buffered: Mutex<BTreeMap<usize, Bytes>>,
}

#[async_trait]
impl Upload for S3Upload {
    async fn put_part(&self, index: usize, offset: u64, bytes: Bytes) -> Result<(), StorageError> {
        match &self.id {
            Ok(id) => {
                let part = self.store.put_part(&self.path, id, index, bytes.into()).await;
                let part = part.map_err(|error| self.uploads.classify(error, true))?;
                lock(&self.parts).insert(index, part);
            }
            Err(refusal) if offset >= SINGLE_BYTES_MAX => {
                return Err(StorageError::Unsupported(format!("it needs a multipart upload: {refusal}")));
            }
            Err(_) => _ = lock(&self.buffered).insert(index, bytes),
        }
        Ok(())
    }

    async fn complete(&self) -> Result<(), StorageError> {
        let completed = match &self.id {
            Ok(id) => {
                let parts = lock(&self.parts).values().cloned().collect();
                self.store.complete_multipart(&self.path, id, parts).await
            }
            Err(_) => {
                let payload = lock(&self.buffered).values().cloned().collect();
                self.store.put(&self.path, payload).await
            }
        };
        completed.map_err(|error| self.uploads.classify(error, self.id.is_ok()))?;
        lock(&self.uploads.0).has_completed |= self.id.is_ok();
        Ok(())
    }

    async fn abort(&self) {
        // A lifecycle rule of the bucket removes what stays.
        if let Ok(id) = &self.id {
            _ = self.store.abort_multipart(&self.path, id).await;
        }
    }
}
