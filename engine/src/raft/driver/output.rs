//! The driver's output: drains raft-rs's `Ready` loop and sorts the results by destination.
//!
//! One output combines all pending `Ready`s, so that their records share one write. This module decides which
//! messages may be sent before that write is durable.

use super::super::convert::{entry_from_raft, hard_state_from_raft, message_from_raft, snapshot_from_raft};
use super::super::{EntryKind, HardState, LogEntry, LogRecord, RaftMessage, RaftMessageKind, SnapshotMeta};
use super::{Driver, ReadTicket};
use crate::ids::{MemberId, PersistId};
use raft::Ready;
use raft::eraftpb::Message;

/// The result of [`Driver::take_output`].
#[derive(Debug, Default, PartialEq)]
pub struct Output {
    /// Messages to send immediately.
    pub send: Vec<(MemberId, RaftMessage)>,
    /// The WAL write, if any. IDs increase from call to call.
    pub persist: Option<PersistRequest>,
    /// Set if Raft accepted the snapshot passed to `install`. Replace the state with it before applying
    /// `committed`.
    pub installed: Option<SnapshotMeta>,
    /// Entries to apply, in order. They are committed, persisted locally, and contiguous across calls.
    pub committed: Vec<LogEntry>,
    /// Reads confirmed by a quorum: apply up to the index, then read.
    pub reads: Vec<(ReadTicket, u64)>,
    /// Reads that will never be confirmed because the role or term changed. The caller should retry them.
    pub reads_dropped: Vec<ReadTicket>,
    /// Snapshot messages, which must not be sent as ordinary messages. First send the state as of the last
    /// `set_snapshot`, which excludes this output's `committed`, and then the message.
    pub snapshots_to_send: Vec<(MemberId, RaftMessage)>,
}

/// Records to persist, and the messages to send once they are durable.
#[derive(Debug, Default, PartialEq)]
pub struct PersistRequest {
    /// Increases by one with each request.
    pub id: PersistId,
    /// In write order. Empty if the messages only wait for earlier requests.
    pub records: Vec<LogRecord>,
    /// Votes and acknowledgements that depend on these records or on earlier ones.
    pub then_send: Vec<(MemberId, RaftMessage)>,
}

/// A write that was submitted but is not yet durable.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) id: PersistId,
    /// The number of the last `Ready` that it covers.
    pub(super) ready: u64,
    /// The term when it was submitted.
    pub(super) term: u64,
    /// The commit index of the last hard state submitted up to this write.
    pub(super) commit: u64,
    /// Whether it changes the log, and not only the hard state.
    pub(super) has_log: bool,
    /// The log's last index when it was submitted.
    pub(super) last_index: u64,
}

impl Driver {
    /// Drains all pending work from raft-rs and returns it.
    pub fn take_output(&mut self) -> Output {
        self.note_role();
        let mut output =
            Output { reads_dropped: std::mem::take(&mut self.reads_dropped), ..Output::default() };
        let mut write = PersistRequest::default();
        let mut has_log = false;
        let mut last_ready = self.in_flight.back().map_or(0, |write| write.ready);
        self.update_send_windows();
        while self.raw.has_ready() {
            let ready = self.raw.ready();
            last_ready = ready.number();
            has_log |= !ready.entries().is_empty() || !ready.snapshot().is_empty();
            self.take_ready(ready, &mut output, &mut write);
            self.update_send_windows();
        }
        self.hold_changes(&mut output, &mut write);
        if std::mem::take(&mut self.is_commit_due) && self.waiting_hard_state.is_some() {
            self.write_hard_state(&mut write);
        }
        if !write.records.is_empty() || !write.then_send.is_empty() {
            self.last_persist = PersistId(self.last_persist.0 + 1);
            write.id = self.last_persist;
            let (term, commit) = (self.term(), self.last_hard_state.commit);
            let (id, last_index) = (write.id, self.last_index());
            self.in_flight.push_back(InFlight { id, ready: last_ready, term, commit, has_log, last_index });
            output.persist = Some(write);
        } else if self.in_flight.is_empty() && last_ready > 0 {
            // No write is pending, so mark the `Ready` as persisted immediately.
            self.raw.on_persist_ready(last_ready);
        }
        self.feed_witnesses(&mut output);
        self.check_committed(&output);
        probe!("persists_overlapped", self.in_flight.len() >= 3);
        output
    }

    fn take_ready(&mut self, mut ready: Ready, output: &mut Output, write: &mut PersistRequest) {
        for state in ready.take_read_states() {
            // The context is from `read_index`: a 4-byte boot number and an 8-byte counter.
            let counter = state.request_ctx[4..].try_into().expect("`read_index` wrote 12 bytes");
            let ticket = ReadTicket(u64::from_be_bytes(counter));
            // I15: only tickets that were issued can be confirmed.
            assert!(
                ticket <= self.last_read,
                "{ticket:?} was never asked, the last was {:?}",
                self.last_read
            );
            if self.reads.remove(&ticket) {
                output.reads.push((ticket, state.index));
            }
        }
        self.take_records(&ready, output, write);
        let messages: Vec<Message> =
            ready.take_messages().into_iter().chain(ready.take_persisted_messages()).collect();
        output.committed.extend(ready.take_committed_entries().iter().map(entry_from_raft));
        self.raw.advance_append_async(ready);

        let must_wait = match self.is_leader() {
            true => self.must_persist_before_send(),
            false => !self.in_flight.is_empty() || !write.records.is_empty(),
        };
        for message in &messages {
            let mut message = message_from_raft(message);
            // I26: `feed_witnesses` sends these without their data.
            if message.0.is_witness()
                && matches!(message.1.kind, RaftMessageKind::Append | RaftMessageKind::Snapshot)
            {
                continue;
            }
            self.note_sent(message.0, &message.1);
            if message.1.kind == RaftMessageKind::Heartbeat {
                message.1.commit_term = self.raw.raft.raft_log.term(message.1.commit).unwrap_or(0);
            }
            probe!("leader_waited_for_its_term", must_wait && self.is_leader());
            if message.1.kind == RaftMessageKind::Snapshot {
                if let (to, RaftMessage { snapshot: Some(meta), .. }) = &message {
                    self.pinned.pin_after(meta.index, *to);
                }
                output.snapshots_to_send.push(message);
            } else if self.overtakes_writes(&mut message.1, must_wait) {
                output.send.push(message);
            } else if must_wait {
                if !self.is_write_queue_full() {
                    write.then_send.push(message);
                }
            } else {
                self.check_persisted(&message.1);
                output.send.push(message);
            }
        }
    }

    /// Collects the parts of a `Ready` that must be persisted. A snapshot's position, its membership and the
    /// hard state share one record, so that a crash cannot separate them:
    /// docs/raft-rs-hazards.md#snapshot-and-hard-state.
    fn take_records(&mut self, ready: &Ready, output: &mut Output, write: &mut PersistRequest) {
        let changed = ready.hs().map(hard_state_from_raft);
        if let Some(hard_state) = changed {
            self.waiting_hard_state = Some(hard_state);
        }
        if !ready.must_sync() {
            return;
        }
        if !ready.snapshot().is_empty() {
            let meta = snapshot_from_raft(ready.snapshot());
            // Entries after the snapshot may already be committed. That commit index is written with their
            // record.
            let hard_state = hard_state_from_raft(&self.raw.raft.hard_state());
            let hard_state = HardState { commit: meta.index, ..hard_state };
            self.check_hard_state(hard_state);
            write.records.push(LogRecord::Installed { hard_state, meta: meta.clone() });
            self.raw.mut_store().reset(meta.clone());
            self.delivered = meta.index;
            self.applied = meta.index;
            self.held.clear();
            assert!(output.committed.is_empty(), "entries before a snapshot, in one output with it");
            output.installed = Some(meta);
            self.waiting_hard_state = self.waiting_hard_state.take().filter(|waiting| *waiting != hard_state);
        }
        self.raw.mut_store().append(ready.entries());
        let hard_state = self.waiting_hard_state.take();
        if let Some(hard_state) = hard_state {
            self.check_hard_state(hard_state);
        }
        if hard_state.is_some() || !ready.entries().is_empty() {
            let entries: Vec<LogEntry> = ready.entries().iter().map(entry_from_raft).collect();
            self.check_changes(&entries);
            write.records.push(LogRecord::Append { hard_state, entries });
        }
    }

    /// Whether a leader's messages must wait for its disk. A single voter becomes leader before its term is
    /// persisted. If it sent entries and crashed, it would lead the same term again with different entries.
    pub(super) fn must_persist_before_send(&self) -> bool {
        self.persisted_term < self.term() || self.has_unpersisted_change()
    }

    /// Whether a membership change is committed but the persisted commit index does not cover it yet.
    fn has_unpersisted_change(&self) -> bool {
        (self.persisted_commit + 1..=self.committed()).contains(&self.last_change)
    }

    /// Holds back a membership change until a commit index that covers it is persisted. Otherwise, when two
    /// members shrink to one, the remaining member could forget the commit in a crash and wait forever for a
    /// vote from the other, which has already learned of its removal. For the same reason, a leader holds
    /// back its messages until then.
    fn hold_changes(&mut self, output: &mut Output, write: &mut PersistRequest) {
        let mut committed = std::mem::take(&mut self.held);
        committed.append(&mut output.committed);
        let is_held =
            |entry: &LogEntry| entry.kind == EntryKind::Membership && entry.index > self.persisted_commit;
        if let Some(place) = committed.iter().position(is_held) {
            if self.last_hard_state.commit < committed[place].index {
                self.write_hard_state(write);
            }
            self.held = committed.split_off(place);
        }
        output.committed = committed;
    }

    fn write_hard_state(&mut self, write: &mut PersistRequest) {
        let hard_state = hard_state_from_raft(&self.raw.raft.hard_state());
        self.check_hard_state(hard_state);
        self.waiting_hard_state = None;
        write.records.push(LogRecord::Append { hard_state: Some(hard_state), entries: Vec::new() });
    }

    /// I4: a vote or acknowledgement that is sent immediately refers only to persisted state.
    fn check_persisted(&self, message: &RaftMessage) {
        let RaftMessage { kind, term, index, reject, .. } = message;
        match kind {
            RaftMessageKind::AppendResponse if !reject => {
                let persisted = self.persisted_index().max(self.raw.store().first() - 1);
                assert!(*index <= persisted, "acknowledges entry {index}, persisted up to {persisted}");
            }
            RaftMessageKind::Vote | RaftMessageKind::VoteResponse if !reject => {
                assert!(
                    *term <= self.persisted_term,
                    "{kind:?} of term {term}, persisted {}",
                    self.persisted_term
                );
            }
            _ => {}
        }
    }

    /// I11: the term never decreases, and a vote never changes within a term.
    fn check_hard_state(&mut self, next: HardState) {
        let last = self.last_hard_state;
        let is_later = next.term > last.term;
        let is_same = next.term == last.term && (last.vote == next.vote || last.vote == MemberId(0));
        assert!(is_later || is_same, "{next:?} after {last:?}");
        self.last_hard_state = next;
    }

    /// I21: a membership change is written only with or after a commit index that covers the previous change.
    fn check_changes(&mut self, entries: &[LogEntry]) {
        let Some(first) = entries.first() else { return };
        if self.last_change >= first.index {
            // The last change is being overwritten, and all earlier ones were committed.
            self.last_change = 0;
        }
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Membership) {
            let (index, before, committed) = (entry.index, self.last_change, self.last_hard_state.commit);
            assert!(
                before <= committed,
                "entry {index} changes members after entry {before}, committed up to {committed}"
            );
            self.last_change = index;
        }
    }

    /// I3: delivered entries are contiguous, committed, and persisted locally.
    fn check_committed(&mut self, output: &Output) {
        for entry in &output.committed {
            assert_eq!(entry.index, self.delivered + 1, "delivered entry {} out of order", entry.index);
            self.delivered = entry.index;
        }
        let (delivered, committed) = (self.delivered, self.committed());
        assert!(delivered <= committed, "delivered {delivered} beyond committed {committed}");
        // An installed snapshot's file is durable and renamed before its record is written. No later entry is
        // delivered in the meantime.
        let persisted = self.persisted_index().max(self.raw.store().first() - 1);
        assert!(delivered <= persisted, "delivered {delivered} beyond persisted {persisted}");
    }
}
