//! Applies committed entries to the state, and notifies waiting clients and watchers.

use super::Engine;
use super::backlog::{Entry, Staged};
use super::pending::WaitsFor;
use crate::cluster::integrity::Integrity;
use crate::command::{Command, Proposal, decode_entry};
use crate::effects::{CompactionStep, Read, ReadQuery};
use crate::history::EpochId;
use crate::ids::RequestId;
use crate::raft::{EntryKind, LogEntry};
use crate::request::{AuthResponse, RequestError, Response};
use crate::snapshot::meta_of;
use crate::state::{Applied, Effect, Outcome};

fn decode(entry: LogEntry) -> Entry {
    let LogEntry { term, index, kind, data } = entry;
    let size_bytes = data.len();
    if data.is_empty() {
        // An empty entry is the first entry of an earlier release's leader, or any entry on a witness.
        return Entry { index, term, epoch: None, size_bytes, proposals: Vec::new() };
    }
    // Every member has the same bytes, so a decoding failure panics all of them at the same entry. The cause
    // is a log from a later release, or disk corruption.
    let proposals = decode_entry(data)
        .unwrap_or_else(|error| panic!("committed entry {index} of term {term} cannot be read: {error}"));
    if let epoch @ Some(_) = EpochId::in_proposals(&proposals).filter(|_| kind == EntryKind::Commands) {
        return Entry { index, term, epoch, size_bytes: 0, proposals: Vec::new() };
    }
    // I21: Raft must recognize each membership change before the next one is proposed.
    let is_change = |proposal: &Proposal| matches!(proposal.command, Command::Membership(..));
    let is_well_formed = match kind {
        EntryKind::Commands => !proposals.iter().any(is_change),
        EntryKind::Membership => proposals.len() == 1 && is_change(&proposals[0]),
    };
    assert!(is_well_formed, "entry {index} of term {term} is of kind {kind:?}, but does not hold that");
    probe!("entry_of_many_commands", proposals.len() >= 10);
    Entry { index, term, epoch: None, size_bytes, proposals }
}

impl Engine {
    /// Queues the entries that Raft has committed, and applies one slice of the backlog. The state after each
    /// entry depends only on the log.
    pub(super) fn apply_committed(&mut self, entries: Vec<LogEntry>) {
        entries.into_iter().for_each(|entry| self.backlog.push(decode(entry)));
        let (before, _) = self.state.applied();
        let mut keys_left = self.backlog.slice_keys();
        while !self.watches.is_publishing()
            && let Some((entry, staged)) = self.backlog.pop(&self.state, self.now, &mut keys_left)
        {
            self.note_committed_term(entry.term);
            self.checkpoints.applied(entry.size_bytes);
            self.checkpoints.applied_commands(entry.proposals.len() as u64);
            self.advance_horizon(entry.index, entry.proposals.len());
            let was_staged = staged.is_some();
            match staged {
                Some(staged) => self.publish_staged(&entry, *staged),
                None => self.apply_entry(&entry, &mut keys_left),
            }
            self.note_phase();
            self.checkpoints.set_version(self.state.cluster_version());
            self.verify(Integrity::on_applied);
            self.report_hash();
            if was_staged {
                // Compaction and checkpoints pause during staging, and the next entry may be staged as well.
                self.run_compaction_slice();
                self.request_checkpoint();
            }
        }
        self.backlog.end_turn(&self.state);
        let (last, _) = self.state.applied();
        if last > before {
            self.verify(Integrity::send_hash);
            self.raft.applied(last);
            self.raft.set_snapshot(meta_of(&self.state));
        }
    }

    fn apply_entry(&mut self, entry: &Entry, keys_left: &mut u64) {
        self.state.begin_entry(entry.index, entry.term, entry.epoch);
        for proposal in &entry.proposals {
            let applied = self.state.apply(proposal);
            let changes = applied.as_ref().map_or(0, |applied| applied.effect.changes.len());
            *keys_left = keys_left.saturating_sub(changes.max(1) as u64);
            self.publish(proposal, applied);
        }
    }

    fn publish_staged(&mut self, entry: &Entry, mut staged: Staged) {
        // Carry over the files that were flushed or rewritten while the entry was staged. No buffer was
        // sealed, because no checkpoint starts during staging.
        staged.state.copy_files_from(&self.state);
        self.replace_state(staged.state);
        for (proposal, applied) in entry.proposals.iter().zip(staged.applied) {
            self.publish(proposal, applied);
        }
    }

    /// Notifies clients, watchers and timers of an applied command. The state may already include the rest of
    /// its entry.
    fn publish(&mut self, proposal: &Proposal, applied: Option<Applied>) {
        self.proposals.forget(proposal.id);
        let waiting = if self.proposals.is_own(proposal.id) {
            self.pending.take_command(proposal.id.number)
        } else {
            None
        };
        let Some(applied) = applied else {
            probe!("command_dropped_as_repeat");
            // Either the command was applied before and its client, if any, got a response then, or it is too
            // old for its outcome to be known.
            if let Some(id) = waiting {
                self.reply(id, Err(RequestError::Timeout));
            }
            return;
        };
        self.counters.note_applied(&proposal.command, &applied);
        let Applied { outcome, effect: Effect { changes, leases, member, tokens }, revision } = applied;
        self.note_growth(proposal, outcome.is_ok());
        self.on_token_changes(tokens);
        if let Some(member) = member {
            self.on_member_change(member);
        }
        // The transport recognizes the witness's certificate by the members' names.
        if matches!(proposal.command, Command::Attributes(_)) && self.cluster.peers.has_witness() {
            self.publish_members();
        }
        if let Command::LeaseExpire(_) = &proposal.command {
            probe!(
                "lease_revoked_by_deposed_leader",
                proposal.id.member == self.config.member && !self.raft.is_leader()
            );
            probe!("lease_gone_before_its_expiry", leases.is_empty());
            probe!("leases_expired_together", leases.len() >= 2);
        }
        for revision in changes.chunk_by(|one, next| one.mod_revision() == next.mod_revision()) {
            self.watches.publish(revision, &self.state.mvcc);
        }
        for change in leases {
            self.on_lease_change(change);
        }
        if let (Command::LeaseExpire(grants), Err(_)) = (&proposal.command, &outcome) {
            grants.iter().for_each(|grant| self.deadlines.refused(*grant, self.now));
        }
        if let (Ok(Outcome::Compact(before)), Command::Compact(revision)) = (&outcome, &proposal.command) {
            self.compactions_in_flight.push(*revision);
            let before = before.clone();
            self.effects.compactions.push(CompactionStep::Begun { revision: *revision, before });
        }
        if let (Err(error), Command::LeaseRemaining(notes)) = (&outcome, &proposal.command) {
            self.fail_clearing(notes, *error);
        }
        if let Some(id) = waiting {
            self.reply_to_applied(id, &proposal.command, outcome, revision);
        }
    }

    /// Fails the pending requests whose commands were in the entries that a snapshot skipped. They were
    /// applied, but their outcomes are unknown on this member.
    pub(super) fn fail_skipped_requests(&mut self) {
        let waiting = self.pending.commands();
        let skipped = waiting.filter(|(number, _)| self.state.was_applied(self.proposals.own_id(*number)));
        let skipped: Vec<RequestId> = skipped.map(|(_, id)| id).collect();
        for id in skipped {
            probe!("answer_unknown_after_snapshot");
            self.reply(id, Err(RequestError::Timeout));
        }
    }

    fn reply_to_applied(
        &mut self,
        id: RequestId,
        command: &Command,
        mut outcome: Result<Outcome, RequestError>,
        revision: i64,
    ) {
        let is_physical = matches!(command, Command::Compact(_)) && self.physical_compactions.contains(&id);
        if is_physical && outcome.is_ok() {
            self.pending.change(id, WaitsFor::Compaction);
            return;
        }
        if let Ok(outcome) = &mut outcome {
            self.restore_results(id, command, outcome);
        }
        let response = match outcome {
            Ok(Outcome::Put(before)) => Ok(Response::Put(before)),
            Ok(Outcome::DeleteRange(deleted)) => Ok(Response::DeleteRange(deleted)),
            Ok(Outcome::Txn(done)) => Ok(Response::Txn(done)),
            Ok(Outcome::UnfinishedTxn(rest, view)) => {
                if self.pending.finish(id) {
                    let (query, term) = (ReadQuery::Rest(rest), self.raft.term());
                    self.effects.reads.push(Read { id, view, query, term });
                }
                return;
            }
            Ok(Outcome::Compact(_)) => Ok(Response::Compact),
            Ok(Outcome::LeaseGrant(granted)) => Ok(Response::LeaseGrant(granted)),
            Ok(Outcome::LeaseRevoke) => Ok(Response::LeaseRevoke),
            Ok(Outcome::Alarm(alarms)) => Ok(Response::Alarm(alarms)),
            Ok(Outcome::Members(members)) => return self.reply_to_change(id, members),
            Ok(Outcome::Downgrade(version)) => Ok(Response::Downgrade(version)),
            Ok(Outcome::AuthChange) => Ok(Response::Auth(AuthResponse::Done)),
            Ok(Outcome::Authenticated(told)) => Ok(Response::Auth(AuthResponse::Authenticated(told))),
            Ok(Outcome::Internal) => unreachable!("client request {id} waits for {command:?}"),
            Err(refusal) => Err(refusal),
        };
        if let Some(answer) = self.pending.answer(id, response) {
            self.push_reply_at(id, answer, revision);
        }
    }

    /// Runs one slice of physical compaction. Returns true if work remains.
    pub(super) fn run_compaction_slice(&mut self) -> bool {
        // The staged copy is about to replace this state, which would discard the work.
        if self.backlog.is_staging() {
            return false;
        }
        let swept_before = self.state.mvcc.swept();
        let has_more = self.state.mvcc.compact_slice(self.config.compaction_slice_keys);
        self.counters.compacted_versions += self.state.mvcc.swept() - swept_before;
        if has_more {
            return true;
        }
        // Overlapping compactions finish together, because a later one removes whatever an earlier one had
        // not reached.
        let finished = self.compactions_in_flight.drain(..).map(CompactionStep::Finished);
        self.effects.compactions.extend(finished);
        // Requests whose compaction has not been applied yet keep waiting.
        let waiting = std::mem::take(&mut self.physical_compactions);
        for id in waiting {
            if self.pending.waits_for_compaction(id) {
                self.reply(id, Ok(Response::Compact));
            } else if self.pending.contains(id) {
                self.physical_compactions.push(id);
            }
        }
        false
    }
}
