//! `Maintenance.Snapshot`: streams the state as a file that etcd's tools can read, with etcd's message size.
//!
//! The backup reads one view of the state. The reader threads count pages, encode them and compute the
//! checksum one chunk at a time, each only after the client has consumed the previous chunk. If the client
//! disconnects, the work is dropped.

use crate::handle::MemberHandle;
use crate::metrics::HeldView;
use crate::pb;
use crate::reads::{Purpose, ReadError, Source};
use crate::storage::value_store::OpenBackup;
use bytes::{Bytes, BytesMut};
use detcd_engine::etcd_file::Export;
use detcd_engine::request::RequestError;
use detcd_engine::tunable;
use sha2::{Digest, Sha256};
use std::vec::IntoIter;

/// The number of file bytes per message, as in etcd.
fn blob_bytes() -> usize {
    tunable!(BackupMessageBytes, 32 * 1024)
}

/// The number of bytes produced per job, which fill several messages.
fn piece_bytes() -> usize {
    8 * blob_bytes()
}

/// A backup that is being streamed to a client.
#[derive(Debug)]
pub struct Backup {
    member: MemberHandle,
    /// Messages that have been produced but not yet consumed.
    ready: IntoIter<pb::SnapshotResponse>,
    /// The state for producing further messages. `None` once the last message has been produced.
    rest: Option<Rest>,
}

/// The state for producing the remaining messages.
#[derive(Debug)]
struct Rest {
    export: Export,
    source: Source,
    _held: (HeldView, OpenBackup),
    /// The file's storage version.
    version: String,
    sha256: Sha256,
    /// The number of file bytes that are not yet in a message.
    left_bytes: u64,
    waiting: BytesMut,
    is_finished: bool,
}

impl Backup {
    /// Starts a backup of the current state.
    ///
    /// # Errors
    /// Fails if the member has stopped or its memory is corrupt.
    pub async fn begin(member: MemberHandle) -> Result<Backup, RequestError> {
        let held = (member.metrics().views.hold(), member.store.open_backup());
        let state = member.state().await?;
        let (source, export) = (Source::new(&member.store, state.store().values()), Export::new(state));
        let (left_bytes, export) = member.run_steps_on_readers(export, Export::measure).await?;
        if let Some(damage) = export.damage() {
            tracing::error!(%damage, "backup failed; restart the member to rebuild its state from disk");
            return Err(RequestError::Corrupt);
        }
        tracing::info!(bytes = left_bytes, "sending a backup snapshot to a client");
        let rest = Rest {
            version: export.storage_version(),
            export,
            source,
            _held: held,
            sha256: Sha256::new(),
            left_bytes,
            waiting: BytesMut::new(),
            is_finished: false,
        };
        Ok(Backup { member, ready: Vec::new().into_iter(), rest: Some(rest) })
    }

    /// Returns the next message, or `None` after the last.
    ///
    /// # Errors
    /// Fails if the member has stopped or a value cannot be read.
    pub async fn next(&mut self) -> Result<Option<pb::SnapshotResponse>, RequestError> {
        Ok(self.next_message().await?)
    }

    pub(super) async fn next_message(&mut self) -> Result<Option<pb::SnapshotResponse>, ReadError> {
        loop {
            if let Some(message) = self.ready.next() {
                return Ok(Some(message));
            }
            let Some(mut rest) = self.rest.take() else { return Ok(None) };
            if rest.export.upcoming().first().is_some_and(|record| !record.is_loaded()) {
                rest.source.load_window(rest.export.upcoming(), Purpose::STREAM).await?;
            }
            let (messages, rest) = self
                .member
                .run_on_reader(move || {
                    let messages = rest.messages();
                    (messages, Some(rest).filter(|rest| !rest.is_finished))
                })
                .await?;
            (self.ready, self.rest) = (messages.into_iter(), rest);
        }
    }
}

impl Rest {
    /// Produces the next batch of messages. The blob of the final message is the file's checksum.
    fn messages(&mut self) -> Vec<pb::SnapshotResponse> {
        let mut messages = Vec::new();
        while self.waiting.len() < piece_bytes()
            && let Some(piece) = self.export.next_piece(piece_bytes())
        {
            self.waiting.extend_from_slice(&piece);
        }
        let is_end = self.waiting.len() as u64 == self.left_bytes;
        while self.waiting.len() >= blob_bytes() || (is_end && !self.waiting.is_empty()) {
            let blob = self.waiting.split_to(blob_bytes().min(self.waiting.len())).freeze();
            self.sha256.update(&blob);
            self.left_bytes -= blob.len() as u64;
            messages.push(self.message(blob, self.left_bytes));
        }
        if is_end {
            let checksum = std::mem::take(&mut self.sha256).finalize();
            messages.push(self.message(Bytes::copy_from_slice(&checksum), 0));
            self.is_finished = true;
        }
        messages
    }

    fn message(&self, blob: Bytes, remaining_bytes: u64) -> pb::SnapshotResponse {
        pb::SnapshotResponse { header: None, remaining_bytes, blob, version: self.version.clone() }
    }
}
