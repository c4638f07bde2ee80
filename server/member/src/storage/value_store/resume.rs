//! Keeps the value files of an interrupted snapshot transfer, so that the next transfer can continue with
//! them.
//!
//! Each such file has a receipt (`detcd_engine::storage::Receipt`). A receipt is written after its file is
//! durable, and is not synced, because losing it only repeats a part of the transfer. It is durably removed
//! before a manifest names the file.

use super::{ValueStore, lock};
use crate::disk::{Context, DiskError, read_all};
use detcd_engine::probe;
use detcd_engine::storage::{FileId, Receipt, Received, ValueFile};
use detcd_engine::time::Time;
use std::sync::Arc;

/// The files expire if the member has a leader and receives no snapshot for this long.
const EXPIRY_MS: u64 = 15_000;

/// The value files of an interrupted transfer, which the next transfer can reuse.
#[derive(Debug, Default)]
pub(super) struct Resumable {
    /// The files, sorted by value address.
    files: Vec<FileId>,
    /// Counts the transfers in progress: each one holds a clone.
    pub(super) transfers: Arc<()>,
    idle_since: Option<Time>,
}

impl Resumable {
    pub(super) fn push(&mut self, file: FileId) {
        self.files.push(file);
        self.idle_since = None;
    }

    pub(super) fn expire(&mut self, now: Time, has_leader: bool, is_disk_full: bool) {
        if !has_leader || Arc::strong_count(&self.transfers) > 1 {
            self.idle_since = None;
        }
        if is_disk_full || now.ms_since(*self.idle_since.get_or_insert(now)) >= EXPIRY_MS {
            self.files.clear();
        }
    }
}

impl ValueStore {
    /// Releases the files of an interrupted transfer, so that they can be collected.
    pub(crate) fn forget_received(&self) {
        lock(&self.resumable).files.clear();
    }

    pub(super) async fn write_receipt(&self, file: FileId, receipt: Receipt) -> Result<(), DiskError> {
        let path = self.dir.receipt_path(file.number());
        let created = self.disk.create(&path).await.context("create", &path)?;
        created.write_at(0, receipt.encode(file.number())).await.context("write", &path)?;
        lock(&self.resumable).push(file);
        Ok(())
    }

    /// Returns the values and files to resume from. A file that is unreadable or out of sequence is
    /// discarded.
    pub(super) async fn read_receipts(&self) -> (Received, Vec<ValueFile>) {
        let (mut received, mut files) = (Received::default(), Vec::new());
        let candidates = std::mem::take(&mut lock(&self.resumable).files);
        for id in candidates {
            if let Ok(bytes) = read_all(&*self.disk, &self.dir.receipt_path(id.number())).await
                && let Some(receipt) = Receipt::decode(id.number(), bytes.into())
                && let Ok(file) = self.read_footer(&id, receipt.data_bytes()).await
                && receipt.add_to(&mut received, &file)
            {
                lock(&self.resumable).push(id);
                files.push(file);
            } else {
                probe!("receipt_unusable");
            }
        }
        (received, files)
    }

    /// Durably removes the receipts of these files. Must be called before a manifest references them.
    pub(super) async fn remove_receipts(&self, files: &[ValueFile]) -> Result<(), DiskError> {
        self.forget_received();
        for file in files {
            let path = self.dir.receipt_path(file.number());
            self.disk.remove(&path).await.context("remove", &path)?;
        }
        self.sync_names().await
    }
}
