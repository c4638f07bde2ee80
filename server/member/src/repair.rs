//! Repairs unreadable values while the member runs (docs/storage.md#corruption).
//!
//! ```text
//!   a read fails ─▶ the current files ─▶ all peers ─▶ the read continues, and a cleanup rewrites the file
//!                                            └──────▶ damaged: retried every second until found or compacted
//! ```
//!
//! A value is identified by its key and position and verified against the hash in the index, so any member is
//! a safe source. Fetched values are not kept: the rewrite reads the file through the same path, and fetches
//! them again.
//!
//! `member::refetch` repairs the files that a start needs.

mod donor;
mod entries;
mod members;
pub(crate) mod missing_files;
mod peers;
mod rejoin;
mod reports;
pub mod scrub;

pub(crate) use peers::Peers;
pub use rejoin::Applicant;

use crate::disk::DiskError;
use crate::handle::MemberHandle;
use crate::line_limit::LineLimit;
use crate::peer::pb::fetch_request::Wanted;
use crate::peer::pb::fetched_value::Outcome;
use crate::peer::pb::{WantedValue, WantedValues};
use crate::storage::value_store::{Repair, Unreadable, Verdict, window_len};
use crate::storage::wal::WalReader;
use bytes::Bytes;
use detcd_engine::interface::StorageEvent;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::probe;
use detcd_engine::state::StateView;
use detcd_engine::storage::kept_put;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};

/// The maximum number of values in one request to a peer.
const VALUES_MAX: usize = 256;
const RETRY_MS: u64 = 1000;
/// An I/O error that lasts this long counts as corruption.
const PERSISTENT_ERROR_MS: u64 = 2000;
/// The longest wait between two attempts to rewrite a file, in multiples of `RETRY_MS`.
const REWRITE_WAITS_MAX: u64 = 64;
const LOG_INTERVAL_MS: u64 = 10_000;

#[derive(Debug)]
pub(crate) struct Repairer {
    member: MemberHandle,
    peers: Peers,
    wal: WalReader,
    progress: Mutex<Progress>,
    lines: LineLimit,
}

#[derive(Debug, Default)]
struct Progress {
    is_retrying: bool,
    /// Whether the member has corrupt data, as last reported to the engine.
    is_damaged: bool,
}

impl Repair for Repairer {
    fn recover<'a>(
        self: Arc<Self>,
        mut stubs: Vec<&'a mut RecordRef>,
    ) -> BoxFuture<'a, Result<(), Unreadable>> {
        Box::pin(async move {
            let (mut rest, mut first_failure) = (stubs.as_mut_slice(), Ok(()));
            while !rest.is_empty() {
                let length = window_len(rest.iter().take(VALUES_MAX).map(|stub| &**stub));
                let (window, later) = rest.split_at_mut(length);
                first_failure = first_failure.and(self.recover_window(window).await);
                // Stop early, because each further window would wait for the same unavailable peers.
                if first_failure.as_ref().is_err_and(|failure| failure.verdict == Verdict::Unavailable) {
                    break;
                }
                rest = later;
            }
            // The caller serves or rewrites these values without checking them again.
            let missing = stubs.iter().filter(|stub| !stub.is_loaded()).count();
            assert_eq!(
                first_failure.is_ok(),
                missing == 0,
                "a repair left {missing} of {} values unloaded",
                stubs.len()
            );
            first_failure
        })
    }

    fn file_is_corrupt(self: Arc<Self>, number: u64, error: &DiskError) {
        if self.member.store.damage.add_file(number) {
            tracing::error!(%error, "a value file is corrupt; rewriting it with values from the other members");
            self.member.metrics.tasks.count_damaged(1);
            self.damage_changed();
        }
    }
}

impl Repairer {
    pub(crate) fn new(member: MemberHandle, peers: Peers, wal: WalReader) -> Repairer {
        let peers = Peers { is_starting: false, ..peers };
        Repairer { member, peers, wal, progress: Mutex::default(), lines: LineLimit::new() }
    }

    async fn recover_window(self: &Arc<Self>, stubs: &mut [&mut RecordRef]) -> Result<(), Unreadable> {
        let Ok(state) = self.member.state().await else {
            return Err(Unreadable { stub: stubs[0].clone(), verdict: Verdict::Unavailable });
        };
        let (mut verdicts, is_corrupt) = self.read_current(&state, stubs).await;
        self.fetch_from_peers(&state, stubs, &mut verdicts).await;
        let (damage, now, mut first_failure) = (&self.member.store.damage, self.member.clock.now(), None);
        for (stub, mut verdict) in stubs.iter().zip(verdicts) {
            if stub.is_loaded() || verdict == Verdict::Compacted {
                damage.remove_version(stub.position());
            } else if now.ms_since(damage.add_version(stub, now)) < PERSISTENT_ERROR_MS && !is_corrupt {
                verdict = verdict.max(Verdict::Unavailable);
            }
            if !stub.is_loaded() {
                first_failure.get_or_insert_with(|| Unreadable { stub: (*stub).clone(), verdict });
            }
        }
        self.damage_changed();
        let Some(failure) = first_failure else { return Ok(()) };
        probe!("value_lost_on_all_members", failure.verdict == Verdict::Lost);
        if failure.verdict != Verdict::Compacted && self.lines.due_every(now, LOG_INTERVAL_MS).is_some() {
            tracing::error!(error = %failure, damaged_values = damage.version_count(), "this member is damaged");
        }
        Err(failure)
    }

    /// Reads from the current files, which may have replaced those of the failed read. Returns a verdict for
    /// each stub, and whether all failures are corruption rather than I/O errors.
    async fn read_current(&self, state: &StateView, stubs: &mut [&mut RecordRef]) -> (Vec<Verdict>, bool) {
        let view = state.store();
        let current = |stub: &RecordRef| kept_put(view, stub.key(), stub.position());
        let kept: Vec<Option<RecordRef>> = stubs.iter().map(|stub| current(stub)).collect();
        let mut records: Vec<RecordRef> = kept.iter().flatten().cloned().collect();
        let failures = self.member.store.verify(view.values(), &mut records).await;
        let (mut records, mut verdicts) = (records.into_iter(), Vec::new());
        for (stub, kept) in stubs.iter_mut().zip(kept) {
            verdicts.push(if kept.is_some() { Verdict::Lost } else { Verdict::Compacted });
            if let Some(loaded) = kept.and_then(|_| records.next()).filter(RecordRef::is_loaded) {
                **stub = loaded;
            }
        }
        (verdicts, failures.values().all(DiskError::is_corruption))
    }

    /// Requests the values from all peers concurrently, so that an unavailable peer causes no delay.
    async fn fetch_from_peers(
        &self,
        state: &StateView,
        stubs: &mut [&mut RecordRef],
        verdicts: &mut [Verdict],
    ) {
        let is_wanted = |at: &usize| !stubs[*at].is_loaded() && verdicts[*at] != Verdict::Compacted;
        let wanted: Vec<usize> = (0..stubs.len()).filter(is_wanted).collect();
        let values = wanted.iter().map(|at| wanted_value(stubs[*at])).collect();
        let request = Wanted::Values(WantedValues { values });
        let others = state
            .members()
            .values()
            .filter(|peer| peer.id != self.member.me && !peer.id.is_witness() && !wanted.is_empty());
        let mut responses: FuturesUnordered<_> =
            others.map(|peer| self.peers.ask(peer, request.clone())).collect();
        while wanted.iter().any(|at| !stubs[*at].is_loaded())
            && let Some(response) = responses.next().await
        {
            let is_older = response.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unsupported);
            let values = response.map(|response| response.values).unwrap_or_default();
            for (place, &at) in wanted.iter().enumerate() {
                let fetched = values.get(place).cloned().unwrap_or_default();
                let verdict = match fetched.outcome() {
                    _ if is_older => Verdict::OlderPeer,
                    Outcome::Unreadable => Verdict::Lost,
                    Outcome::Compacted => Verdict::CompactedByPeer,
                    Outcome::NotApplied | Outcome::Found => Verdict::Unavailable,
                };
                verdicts[at] = verdicts[at].max(verdict);
                // I22: use a fetched value only if it matches the hash in the index.
                if !stubs[at].is_loaded()
                    && let Some(loaded) = stubs[at].with_value(&fetched.value)
                {
                    probe!("value_fetched_from_peer");
                    self.member.metrics.storage.fetched_values.inc();
                    *stubs[at] = loaded;
                }
            }
        }
    }

    /// Reports the corruption to the engine and the metrics, and starts the retry task if needed.
    pub(crate) fn damage_changed(self: &Arc<Self>) {
        let (damage, mut progress) = (&self.member.store.damage, self.progress());
        let count = damage.version_count();
        self.member.metrics.storage.damaged_values.set(count as i64);
        if std::mem::replace(&mut progress.is_damaged, count > 0) != (count > 0) {
            self.member.report(StorageEvent::Damaged(count > 0));
            if count == 0 {
                tracing::info!("this member is no longer damaged");
            }
        }
        if (count > 0 || !damage.files().is_empty()) && !std::mem::replace(&mut progress.is_retrying, true) {
            drop(self.member.readers.spawn(Box::pin(Arc::clone(self).retry())));
        }
    }

    /// Runs until no file is corrupt and no value is missing, or the member stops.
    async fn retry(self: Arc<Self>) {
        let (member, damage) = (&self.member, &self.member.store.damage);
        let mut rounds_without_progress: u64 = 0;
        while let Ok(state) = member.state().await {
            let values = state.store().values();
            for number in
                damage.files().into_iter().filter(|number| values.files().all(|(file, _)| file != *number))
            {
                probe!("corrupt_value_file_replaced");
                tracing::info!(file = format!("{number:016x}.val"), "replaced a corrupt value file");
                member.metrics.storage.repaired_files.inc();
                damage.remove_file(number);
                rounds_without_progress = 0;
            }
            let (mut stubs, rewritable) = (damage.versions(), member.store.rewritable_files(values));
            drop(state);
            rounds_without_progress = if rewritable.is_empty() { 0 } else { rounds_without_progress + 1 };
            let waits = rounds_without_progress;
            if waits.is_power_of_two() || waits > 0 && waits.is_multiple_of(REWRITE_WAITS_MAX) {
                member.renew_files(1);
            }
            // `recover` logs any values that are still missing.
            _ = Arc::clone(&self).recover(stubs.iter_mut().collect()).await;
            member.clock.sleep_until(member.clock.now().plus_ms(RETRY_MS)).await;
            let mut progress = self.progress();
            if damage.files().is_empty() && !damage.has_versions() {
                progress.is_retrying = false;
                return;
            }
        }
    }

    fn progress(&self) -> std::sync::MutexGuard<'_, Progress> {
        self.progress.lock().expect("no panic while it is held")
    }
}

fn wanted_value(stub: &RecordRef) -> WantedValue {
    let (key, hash) =
        (Bytes::copy_from_slice(stub.key()), Bytes::copy_from_slice(&stub.hash().to_le_bytes()));
    WantedValue { key, revision: stub.mod_revision(), sub_revision: stub.sub(), hash }
}
