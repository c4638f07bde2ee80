//! The encoded events of a watch response. Each batch is encoded once and shared by all its watchers.

use bytes::Bytes;
use detcd_engine::watch::EventRange;
use std::sync::Arc;

/// A range of events in a shared, encoded batch. Creating one does not allocate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedEvents {
    batch: Arc<[Bytes]>,
    first: usize,
    end: usize,
}

impl EncodedEvents {
    /// Selects the events in `range`. `encoded` holds every batch that the range may refer to, as produced by
    /// `wire::encode_batch`.
    pub fn new(range: EventRange, encoded: &[Arc<[Bytes]>]) -> EncodedEvents {
        let EventRange { batch, first, end } = range;
        EncodedEvents { batch: Arc::clone(&encoded[batch]), first, end }
    }

    pub(crate) fn none() -> EncodedEvents {
        EncodedEvents { batch: Arc::default(), first: 0, end: 0 }
    }

    /// Removes the first `count` events and returns them.
    pub(crate) fn split_to(&mut self, count: usize) -> EncodedEvents {
        let first = self.first;
        self.first += count;
        EncodedEvents { batch: Arc::clone(&self.batch), first, end: self.first }
    }

    /// Each event as an encoded `mvccpb.Event` (body only, no field tag).
    pub fn bodies(&self) -> &[Bytes] {
        &self.batch[self.first..self.end]
    }
}
