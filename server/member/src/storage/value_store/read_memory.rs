//! Shares `Limits::request_bytes` among the requests that hold values in memory.

use super::WINDOW_BYTES;
use detcd_engine::probe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Smaller loads are not counted, so that they do not queue behind large ones. It is also the smallest window.
const SMALL_BYTES: u64 = 64 * 1024;

#[derive(Debug)]
pub(crate) struct ReadMemory {
    limit_bytes: u64,
    /// One permit for each byte.
    free: Semaphore,
    /// The same for the large values that responses hold until their clients read them.
    holdable: Arc<Semaphore>,
    waits: AtomicU64,
    streams: OpenStream,
}

/// Counts as a streamed response until it is dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenStream(Arc<()>);

/// Memory that a response holds until this is dropped.
pub(crate) type Held = Arc<OwnedSemaphorePermit>;

impl ReadMemory {
    pub(super) fn new(limit_bytes: u64, held_bytes: u64) -> ReadMemory {
        let free = Semaphore::new(usize::try_from(limit_bytes).expect("at most 2 GiB"));
        let holdable = Arc::new(Semaphore::new(usize::try_from(held_bytes).expect("at most 512 MiB")));
        ReadMemory { limit_bytes, free, holdable, waits: AtomicU64::new(0), streams: OpenStream::default() }
    }

    /// Waits until this much is free. The caller must hold no other permit, and must have checked the limit.
    pub(crate) async fn take(&self, size_bytes: u64) -> Option<SemaphorePermit<'_>> {
        assert!(size_bytes <= self.limit_bytes, "{size_bytes} bytes would never be free");
        if size_bytes < SMALL_BYTES.min(self.limit_bytes / 16) {
            return None;
        }
        if size_bytes > self.free.available_permits() as u64 {
            probe!("read_waited_for_memory");
            self.waits.fetch_add(1, Ordering::Relaxed);
        }
        self.free.acquire_many(u32::try_from(size_bytes).expect("at most 2 GiB")).await.ok()
    }

    /// Never waits, because the holders depend on their clients.
    pub(crate) fn try_hold(&self, size_bytes: usize) -> Option<Held> {
        Arc::clone(&self.holdable).try_acquire_many_owned(size_bytes.try_into().ok()?).ok().map(Arc::new)
    }

    pub(crate) fn open_stream(&self) -> OpenStream {
        self.streams.clone()
    }

    /// The values that one streamed response may hold. Windows shrink instead of waiting, because a client that stops
    /// reading never returns its window.
    pub(crate) fn window_bytes(&self) -> usize {
        self.share_bytes(Arc::strong_count(&self.streams.0)).min(WINDOW_BYTES)
    }

    /// What each of this many streams may hold.
    pub(crate) fn share_bytes(&self, streams: usize) -> usize {
        (self.limit_bytes / 4 / streams.max(1) as u64).max(SMALL_BYTES) as usize
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.limit_bytes - self.free.available_permits() as u64
    }

    /// How many requests have had to wait since the last call.
    pub(super) fn take_waits(&self) -> u64 {
        self.waits.swap(0, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_read_waits_until_another_returns_its_memory() {
        let _probe = detcd_engine::simulation::require_probe("read_waited_for_memory");
        let memory = ReadMemory::new(1600, 400);
        let first = memory.take(1000).now_or_never().flatten().unwrap();
        let mut second = Box::pin(memory.take(601));
        assert!((&mut second).now_or_never().is_none());
        assert!(memory.take(99).now_or_never().is_some(), "small reads do not wait");
        drop(first);
        let _second = second.now_or_never().flatten().unwrap();
        assert_eq!((memory.used_bytes(), memory.take_waits()), (601, 1));
    }
}
