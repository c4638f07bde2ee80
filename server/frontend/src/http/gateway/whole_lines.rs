//! Sends each large response of an HTTP/1.1 stream as one chunk, within the memory budget.
//!
//! Clients such as etcd3gw parse each chunk as one response, and hyper needs a whole chunk in memory. A response waits for that
//! memory while other clients are returning it. If they have all stopped reading, it is sent in several chunks instead.

use super::json_pieces::Chunks;
use bytes::Bytes;
use detcd_codec::request_memory::RequestMemory;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Status;

const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The account is polled, because any of its other uses can free the memory too.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// For the names and numbers around a few large values.
const OVERHEAD_BYTES: usize = 4096;

/// The lines of all clients.
#[derive(Debug, Default)]
pub(super) struct WholeLines {
    memory: RequestMemory,
    /// Held by the response that is next.
    turn: tokio::sync::Mutex<()>,
    usage: Mutex<Usage>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    held_bytes: usize,
    changed_at: Option<Instant>,
}

impl WholeLines {
    pub(super) fn within(memory: RequestMemory) -> WholeLines {
        WholeLines { memory, turn: Default::default(), usage: Mutex::default() }
    }

    /// Joins the pieces of a message that has this size as protobuf.
    pub(super) async fn join(
        self: Arc<Self>,
        mut pieces: Chunks,
        message_bytes: usize,
    ) -> Result<Chunks, Status> {
        let Some(mut line) = self.reserve(message_bytes / 3 * 4 + OVERHEAD_BYTES).await else {
            return Ok(pieces);
        };
        while let Some(piece) = pieces.try_next().await? {
            line.text.extend_from_slice(&piece);
            line.count(line.text.capacity());
        }
        Ok(stream::iter([Ok(Bytes::from_owner(line))]).boxed())
    }

    async fn reserve(self: &Arc<Self>, size_bytes: usize) -> Option<Line> {
        let _turn = self.turn.lock().await;
        loop {
            let Usage { held_bytes, changed_at } = *self.usage();
            if self.memory.has_room_for_text(held_bytes) {
                let mut line =
                    Line { text: Vec::with_capacity(size_bytes), counted_bytes: 0, all: Arc::clone(self) };
                line.count(size_bytes);
                return Some(line);
            }
            changed_at.filter(|changed_at| changed_at.elapsed() < STALL_TIMEOUT)?;
            sleep(POLL_INTERVAL).await;
        }
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().expect("no panic while it is held")
    }
}

/// Counted until hyper has written it.
struct Line {
    text: Vec<u8>,
    counted_bytes: usize,
    all: Arc<WholeLines>,
}

impl Line {
    fn count(&mut self, size_bytes: usize) {
        let (old_bytes, mut usage) =
            (std::mem::replace(&mut self.counted_bytes, size_bytes), self.all.usage());
        *usage =
            Usage { held_bytes: usage.held_bytes - old_bytes + size_bytes, changed_at: Some(Instant::now()) };
        // Twice, as a margin for the freed buffers that the allocator keeps.
        self.all.memory.note_text(2 * old_bytes, 2 * size_bytes);
    }
}

impl AsRef<[u8]> for Line {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.count(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn response_waits_for_memory_unless_holders_stall() {
        let lines = Arc::new(WholeLines::within(RequestMemory::new(8 << 20)));
        let chunks = async || -> Vec<Bytes> {
            let text = stream::iter(["{", "}"].map(|piece| Ok(piece.into()))).boxed();
            Arc::clone(&lines).join(text, 8 << 20).await.unwrap().try_collect().await.unwrap()
        };
        let (first, mut second) = (chunks().await, Box::pin(chunks()));
        assert_eq!(first, ["{}"]);
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        let second = second.await;
        assert_eq!(second.len(), 1);
        lines.usage().changed_at = Some(Instant::now() - STALL_TIMEOUT);
        let third = chunks().await;
        assert!(third.len() > 1 && third.concat() == second[0], "{third:?}");
    }
}
