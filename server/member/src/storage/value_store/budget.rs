//! Sizes the memory account, the cache and the windows of streamed responses to fit the part of the budget
//! that the index does not use.

use super::{Dir, Kind, ValueStore, WINDOW_BYTES, lock};
use crate::disk::Disk;
use detcd_engine::state::State;
use detcd_engine::storage::{BudgetEstimate, Limits, named_files, named_revisions, used_index_bytes};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The minimum window size of a streamed response. Smaller windows would need too many disk reads.
pub(crate) const WINDOW_BYTES_MIN: u64 = 4 * 1024;
const CHUNK_BYTES: usize = 1024 * 1024;

/// A guard that counts as an open streamed response until it is dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenStream(Arc<()>);

impl ValueStore {
    /// Estimates the memory budget that a state needs, from the first bytes of its manifest. Returns `None`
    /// if a file is unreadable.
    pub(crate) async fn estimate_budget(disk: &dyn Disk, snap_dir: &Path, prefix: &[u8]) -> Option<u64> {
        let mut estimate = BudgetEstimate::new(named_revisions(prefix)?.1);
        for run in named_files(prefix).ok()??.runs {
            let file = disk.open(&Dir::beside(snap_dir).path(run, Kind::Run)).await.ok()?;
            for offset in (0..file.length().await.ok()?).step_by(CHUNK_BYTES) {
                estimate.push(&file.read_at(offset, CHUNK_BYTES).await.ok()?).ok()?;
            }
            estimate.end_run();
        }
        Some(estimate.budget_bytes())
    }

    /// Changes the memory budget and returns the new limits.
    pub(crate) fn set_budget(&self, memory_bytes: u64) -> Limits {
        let limits = self.limits().resized(memory_bytes);
        self.memory.set_limits(limits);
        self.memory.set_capacity(limits.account_bytes(self.index_bytes.load(Ordering::Relaxed), 0));
        self.resize_cache();
        limits
    }

    /// Resizes the account and the cache for the state's current memory use. Called about twice a second.
    pub(crate) fn resize_for(&self, state: &State) {
        let (index_bytes, buffered_bytes) = (used_index_bytes(state), state.values().buffered_bytes());
        self.memory.set_capacity(self.limits().account_bytes(index_bytes, buffered_bytes));
        self.index_bytes.store(index_bytes, Ordering::Relaxed);
        self.resize_cache();
    }

    /// Whether a second index of this size exceeds the budget, and releasing the current index would free a
    /// significant amount.
    pub(super) fn lacks_room_for_index(&self, size_bytes: u64) -> bool {
        size_bytes > self.memory.capacity_bytes()
            && self.index_bytes.load(Ordering::Relaxed) > self.limits().account_bytes_min
    }

    /// Limits the cache to the memory that is not reserved.
    pub(crate) fn resize_cache(&self) {
        let size_bytes = self.limits().cache_bytes.min(self.memory.free_bytes());
        let cache = &mut lock(&self.cache).records;
        if cache.capacity() != size_bytes {
            cache.set_capacity(size_bytes);
        }
    }

    /// The maximum size of the values that one read may hold at once.
    pub(crate) fn read_bytes_max(&self) -> u64 {
        self.limits().read_bytes_max(self.memory.capacity_bytes())
    }

    pub(crate) fn open_stream(&self) -> OpenStream {
        self.streams.clone()
    }

    /// The maximum size of the values that one streamed response may hold. Windows shrink instead of waiting
    /// for memory, because a client that stops reading never releases its window.
    pub(crate) fn window_bytes(&self) -> usize {
        self.share_bytes(Arc::strong_count(&self.streams.0)).min(WINDOW_BYTES)
    }

    /// The number of bytes that each stream may hold if `streams` are open.
    pub(crate) fn share_bytes(&self, streams: usize) -> usize {
        usize::try_from(self.memory.share_bytes(streams).max(WINDOW_BYTES_MIN)).unwrap_or(usize::MAX)
    }
}
