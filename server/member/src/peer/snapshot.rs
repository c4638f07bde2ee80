//! Sends a snapshot, in chunks, to a member that is behind the retained log. The receiver acknowledges each
//! chunk with its current offset, which is 0 after a restart. A chunk is retried if no response arrives.
//! Snapshot encoding is deterministic, so the sender can re-encode from a view that it still holds and keeps
//! no copy of what it sent.
//!
//! A transfer starts by asking which values the receiver has from interrupted transfers, and omits those.

pub(crate) mod receiver;
pub(crate) mod restarts;

use super::Transport;
use super::pb::{SnapshotAck, SnapshotChunk};
use crate::clock::Clock;
use crate::disk::DiskError;
use crate::metrics::PeerMetrics;
use crate::storage::value_store::{Loader, WriteError};
use bytes::Bytes;
use detcd_engine::frame;
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::probe;
use detcd_engine::snapshot::{OutgoingSnapshot, Writer};
use futures_util::future::{OptionFuture, join};
use receiver::RESUME_OFFSET;
use std::sync::Arc;

/// The timeout for a chunk's acknowledgement. Longer than any fsync of so little data.
const ACK_TIMEOUT_MS: u64 = 5000;
/// The maximum chunk size. A large value is split so that each chunk fits in a peer message and arrives
/// within the timeout.
const CHUNK_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The delay between attempts.
const RETRY_MS: u64 = 200;
/// The number of attempts without progress before a transfer is aborted. Raft requests a new one when it next
/// hears from the member.
const ATTEMPTS_MAX: u32 = 10;

/// Sends a snapshot. Returns `true` once all of it is durable on the receiver.
///
/// # Errors
/// Fails if a value cannot be read, or if this member's memory is corrupt. In that case the last chunk is not
/// sent, because the receiver would reject the snapshot.
pub(crate) async fn send(
    outgoing: OutgoingSnapshot,
    loader: Loader,
    cluster: ClusterId,
    transport: Arc<dyn Transport>,
    clock: Arc<dyn Clock>,
    metrics: &PeerMetrics,
) -> Result<bool, WriteError> {
    let to = outgoing.message.to;
    let announcement = Bytes::from(frame::encode(&outgoing.message, cluster));
    let has_files = outgoing.state.store().values().files().next().is_some();
    // `None` until the receiver has reported which values it has.
    let mut started = if has_files { None } else { Some(Chunks::of(&outgoing, loader.clone(), 0).await?) };
    let mut attempts = 0;
    let error = loop {
        let mut chunk = SnapshotChunk {
            announcement: announcement.clone(),
            offset: RESUME_OFFSET,
            ..SnapshotChunk::default()
        };
        if let Some(pieces) = &started {
            let Some((piece, last)) = pieces.current() else { return Ok(true) };
            if last {
                probe!("memory_corruption_found_sending_snapshot", pieces.writer.damage().is_some());
                pieces.writer.damage().map_or(Ok(()), Err)?;
            }
            chunk = SnapshotChunk { offset: pieces.offset, piece, last, ..chunk };
        }
        let piece_bytes = chunk.piece.len();
        let expected = chunk.offset + piece_bytes as u64;
        let read_ahead = OptionFuture::from(started.as_mut().map(Chunks::read_ahead));
        let (ack, loaded) = join(answer(&*transport, &*clock, to, chunk), read_ahead).await;
        loaded.transpose()?;
        match (ack, &mut started) {
            (Ok(SnapshotAck { refused: true, .. }), _) => {
                break "the peer rejected the snapshot; its log has the reason".to_owned();
            }
            (Ok(SnapshotAck { offset, .. }), None) => {
                let revision = offset.saturating_sub(RESUME_OFFSET).cast_signed();
                started = Some(Chunks::of(&outgoing, loader.clone(), revision).await?);
            }
            (Ok(SnapshotAck { offset, .. }), Some(pieces)) if offset == expected => {
                attempts = 0;
                metrics.sending.acknowledged(to, piece_bytes);
                pieces.advance().await?;
            }
            (Ok(SnapshotAck { offset, .. }), Some(pieces)) => {
                probe!("snapshot_resumed");
                attempts += 1;
                if has_files && offset == 0 && attempts < ATTEMPTS_MAX {
                    started = None;
                } else if !pieces.seek(&outgoing, offset).await? || attempts == ATTEMPTS_MAX {
                    break format!("the peer acknowledged offset {offset} instead of {expected}");
                }
            }
            (Err(error), _) => {
                attempts += 1;
                clock.sleep_until(clock.now().plus_ms(RETRY_MS)).await;
                if attempts == ATTEMPTS_MAX {
                    break error;
                }
            }
        }
        tokio::task::yield_now().await;
    };
    tracing::warn!(member = %to, error, "aborted a snapshot transfer");
    Ok(false)
}

async fn answer(
    transport: &dyn Transport,
    clock: &dyn Clock,
    to: MemberId,
    chunk: SnapshotChunk,
) -> Result<SnapshotAck, String> {
    let too_late = clock.sleep_until(clock.now().plus_ms(ACK_TIMEOUT_MS));
    tokio::select! {
        biased;
        answer = transport.try_send_chunk(to, chunk) => answer,
        () = too_late => Err(format!("no response from the peer within {ACK_TIMEOUT_MS} ms")),
    }
}

/// The chunks of a snapshot, with lookahead to detect the last one.
struct Chunks {
    writer: Writer,
    loader: Loader,
    resume_revision: i64,
    offset: u64,
    current: Option<Bytes>,
    next: Option<Bytes>,
    /// The chunk after `next`, which is encoded while `current` is in flight.
    ahead: Option<Bytes>,
    /// The rest of the writer's last output, after `ahead`.
    remainder: Bytes,
}

impl Chunks {
    async fn of(
        outgoing: &OutgoingSnapshot,
        loader: Loader,
        resume_revision: i64,
    ) -> Result<Chunks, DiskError> {
        let writer =
            Writer::sequential(outgoing.meta.clone(), outgoing.state.clone()).resuming_at(resume_revision);
        let (current, next, ahead, remainder) = Default::default();
        let mut pieces =
            Chunks { writer, loader, resume_revision, offset: 0, current, next, ahead, remainder };
        pieces.current = pieces.cut().await?;
        pieces.next = pieces.cut().await?;
        Ok(pieces)
    }

    async fn cut(&mut self) -> Result<Option<Bytes>, DiskError> {
        if self.remainder.is_empty() {
            let Some(piece) = self.loader.next_piece(&mut self.writer).await? else { return Ok(None) };
            self.remainder = piece.into();
        }
        Ok(Some(self.remainder.split_to(self.remainder.len().min(CHUNK_BYTES_MAX))))
    }

    fn current(&self) -> Option<(Bytes, bool)> {
        Some((self.current.clone()?, self.next.is_none()))
    }

    async fn read_ahead(&mut self) -> Result<(), DiskError> {
        if self.ahead.is_none() {
            self.ahead = self.cut().await?;
        }
        Ok(())
    }

    async fn advance(&mut self) -> Result<(), DiskError> {
        self.offset += self.current.as_ref().map_or(0, |piece| piece.len() as u64);
        self.current = self.next.take();
        self.read_ahead().await?;
        self.next = self.ahead.take();
        Ok(())
    }

    /// Seeks to the receiver's offset. Returns `false` if that is not a chunk boundary.
    async fn seek(&mut self, outgoing: &OutgoingSnapshot, offset: u64) -> Result<bool, DiskError> {
        if offset < self.offset {
            *self = Chunks::of(outgoing, self.loader.clone(), self.resume_revision).await?;
        }
        while self.offset < offset && self.current.is_some() {
            self.advance().await?;
        }
        Ok(self.offset == offset)
    }
}

#[cfg(test)]
mod tests;
