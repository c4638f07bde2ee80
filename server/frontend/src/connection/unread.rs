//! Bounds the memory of requests that are incomplete or that their call has not read yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tonic::Status;

/// A call that holds no more is exempt from the shared limit. Small requests are then served while large ones are rejected,
/// and they do not contend for the shared counter.
const SMALL_BYTES: usize = 16 * 1024;

/// A byte limit for a group of calls. The call that exceeds it is rejected.
#[derive(Clone, Debug)]
pub struct Unread(Arc<Counter>);

#[derive(Debug)]
struct Counter {
    bytes: AtomicUsize,
    max_bytes: usize,
    shared: Option<Unread>,
}

impl Unread {
    pub fn new(max_bytes: usize) -> Unread {
        Unread(Arc::new(Counter { bytes: AtomicUsize::new(0), max_bytes, shared: None }))
    }

    /// A limit for one connection, whose calls also count against this one.
    pub fn share(&self, max_bytes: usize) -> Unread {
        Unread(Arc::new(Counter { bytes: AtomicUsize::new(0), max_bytes, shared: Some(self.clone()) }))
    }

    /// Records a change in what one call holds.
    pub(super) fn update(&self, old_bytes: usize, new_bytes: usize) {
        if old_bytes == new_bytes {
            return;
        }
        self.0.bytes.fetch_add(new_bytes.wrapping_sub(old_bytes), Ordering::Relaxed);
        if let Some(shared) = &self.0.shared {
            shared.update(old_bytes.saturating_sub(SMALL_BYTES), new_bytes.saturating_sub(SMALL_BYTES));
        }
    }

    /// The error for a call that holds `held_bytes`, if a limit is exceeded.
    pub(super) fn rejection(&self, held_bytes: usize) -> Option<Status> {
        let (total, max) = (self.0.bytes.load(Ordering::Relaxed), self.0.max_bytes);
        if total > max {
            let text = format!("grpc: requests that wait to be read are larger than max ({total} vs. {max})");
            return Some(Status::resource_exhausted(text));
        }
        self.0.shared.as_ref().filter(|_| held_bytes > SMALL_BYTES)?.rejection(held_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shared_limit_rejects_only_large_requests_and_only_while_it_is_exceeded() {
        let shared = Unread::new(300_000);
        let [one, other] = [(); 2].map(|()| shared.share(250_000));
        one.update(0, 200_000);
        other.update(0, 200_000);
        assert!(other.rejection(200_000).is_some() && other.rejection(SMALL_BYTES).is_none());
        one.update(200_000, 0);
        assert!(other.rejection(200_000).is_none());
    }
}
