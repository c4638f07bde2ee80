//! Checks the sender of a peer message, and dispatches it.

use super::Engine;
use super::reads::{Requester, WaitingRead};
use super::releases::check_entries;
use crate::command::{self, Command, Proposal};
use crate::effects::{LogLost, SnapshotVerdict};
use crate::ids::{CommandId, Incarnation, MemberId};
use crate::peer_message::Message::{self, Plain};
use crate::peer_message::{PeerBody, PeerMessage};
use crate::raft::{RaftMessage, StepRefused};
use crate::request::RequestError;
use crate::snapshot::{ReceivedSnapshot, meta_of};
use bytes::Bytes;

/// Advice for the operator when a data directory is not the one that the cluster has recorded.
const REPLACED_DISK_ADVICE: &str =
    "remove the member and add it again (see docs/disaster-recovery.md#member-data-loss)";

/// The places in a leader's queue that clients cannot fill. Otherwise their load could keep a member from
/// publishing its data directory, without which its peers do not repair it, or from raising an alarm.
const INTERNAL_COMMANDS_RESERVE: usize = 64;

impl Engine {
    pub(super) fn on_peer(&mut self, message: PeerMessage) {
        let from = message.from;
        // Such a message would overwrite this member's own records, and its response would come back here.
        if from == self.config.member {
            return self.reject_peer(from, "the sender has this member's own ID".to_owned());
        }
        if let Some((claim, is_reply)) = message.body.as_claim() {
            return self.verify(|integrity, cx| integrity.on_claim(cx, &message, &claim, is_reply));
        }
        // Silently drop probes and reports from unknown senders, because this member may not have applied
        // their addition yet.
        if message.body.is_health()
            && !self.state.members().contains_key(&from)
            && self.raft.leader_heard() != Some(from)
        {
            return;
        }
        if let Err(reason) = self.check_sender(&message) {
            if matches!(message.body, PeerBody::Raft(_))
                && let Some(reason) = self.verify(|integrity, cx| integrity.on_rejected(cx, &message))
            {
                return self.reject_peer(from, reason);
            }
            // Do not respond to a state hash with `Removed`. A restarted member sends its hash before its
            // pre-vote, and only the pre-vote can reveal a second history, in which case it must not exit.
            let is_answered = !matches!(message.body, PeerBody::Removed | PeerBody::StateHash { .. });
            if self.state.removed().contains(&from) && is_answered {
                if from.is_witness() && !self.is_witness() {
                    self.verify(|integrity, cx| integrity.on_removed_witness(cx, &message));
                }
                self.send(from, PeerBody::Removed);
            }
            probe!("sender_refused");
            return self.reject_peer(from, reason);
        }
        self.cluster.peers.heard(self.now, from);
        self.dispatch_peer_message(message);
    }

    fn dispatch_peer_message(&mut self, message: PeerMessage) {
        let from = message.from;
        let envelope = PeerMessage { body: PeerBody::HearsNoLeader, ..message };
        let Some(message) = Message::decode(message.body, self.config.member) else { return };
        match message {
            Message::Probe(probe) => {
                self.reads.announced_term = self.reads.announced_term.max(probe.leader_term);
                self.coordinate(|cluster, now, raft| cluster.on_probe(now, raft, from, probe));
            }
            Message::Report(report) => {
                self.coordinate(|cluster, now, raft| cluster.on_report(now, raft, from, report));
            }
            Message::ReadIndexInTerm { attempt, term } => self.on_read_index(from, attempt, Some(term)),
            Message::StandbyHolding(_) if self.standby.is_none() => self.send(from, Message::StandbyEnded),
            Message::StandbyHolding(released) => self.release(released),
            Message::StandbyEnded => self.end_standby(),
            Message::Roster(pieces) => {
                if let Err(reason) = self.on_roster(from, &pieces) {
                    self.reject_peer(from, reason);
                }
            }
            Plain(PeerBody::Raft(message)) => self.on_raft(&envelope, message),
            Plain(PeerBody::Forward(commands)) => self.on_forward(from, commands),
            Plain(PeerBody::CancelForward { boot, numbers }) => {
                for number in numbers {
                    probe!("forward_cancelled");
                    self.proposals.forget(CommandId { member: from, boot, number });
                }
            }
            Plain(PeerBody::ReadIndex { attempt }) => self.on_read_index(from, attempt, None),
            Plain(PeerBody::ReadIndexReply { attempt, index }) => self.on_read_index_reply(attempt, index),
            Plain(PeerBody::LeaseRequest { id, caller, request }) => {
                if self.raft.is_leader() {
                    self.reads.push(WaitingRead::Lease(Requester::Member(from, id), caller, request));
                } else {
                    self.send_lease_response(Requester::Member(from, id), Err(RequestError::NotLeader));
                }
            }
            Plain(PeerBody::LeaseResponse { id, response }) => self.on_lease_response(id, response),
            Plain(PeerBody::Removed) => self.on_removed(from),
            Plain(PeerBody::HearsNoLeader) => {}
            Plain(PeerBody::StateHash { index, hash }) => {
                self.verify(|integrity, cx| integrity.on_hash(cx, from, index, hash))
            }
        }
    }

    fn on_raft(&mut self, envelope: &PeerMessage, mut message: RaftMessage) {
        let from = envelope.from;
        // Check the history first, because a second history may also come from a later release.
        if let Err(reason) = self.verify(|integrity, cx| integrity.check_raft(cx, from, &message)) {
            self.verify(|integrity, cx| integrity.on_rejected(cx, envelope));
            return self.reject_peer(from, reason);
        }
        if let Err(too_new) = check_entries(&message.entries, self.config.release) {
            probe!("entry_of_a_later_release_refused");
            if message.index <= self.raft.last_index() {
                return self.reject_peer(from, too_new.to_string());
            }
            // Drop the unreadable entries, and let Raft reject the append as beyond the end of the log. The
            // rejection makes the leader send a snapshot, which a member that joins during a downgrade needs.
            message.entries.clear();
        }
        if from.is_witness() {
            self.note_witness_vote(&message);
        }
        let is_rejection = message.reject;
        if let Err(refused) = self.raft.step(from, message) {
            probe!("message_refused");
            match refused {
                // I28: stop participating immediately. The leader may fail right after this message, and no
                // other member has evidence of the loss.
                StepRefused::LogLost { from: leader, commit: acknowledged, last_index } => {
                    self.raft.quarantine();
                    // The entries may also be missing because the leader has another history.
                    self.verify(|integrity, cx| integrity.on_rejected(cx, envelope));
                    self.effects.log_lost = Some(LogLost { leader, acknowledged, last_index });
                }
                // Raise the alarm here, because the follower may run a release that does not detect a second
                // history. A rejection only repeats the index of a request, and is no evidence of one.
                StepRefused::AckBeyondLog { .. } if !is_rejection && self.leadership.committed_in_term => {
                    self.verify(|integrity, cx| integrity.raise_alarm(cx, from));
                }
                _ => {}
            }
            self.reject_peer(from, refused.to_string());
        }
    }

    /// Rejects a message from or for a directory other than the one that the cluster has recorded for that
    /// member. The transport has already rejected frames of another cluster, or for another member.
    fn check_sender(&self, message: &PeerMessage) -> Result<(), String> {
        if message.exceeds_witness_role() {
            return Err(format!("witness {} sent a message that only a data member may send", message.from));
        }
        if let Some(meant) = message.to_incarnation.filter(|meant| *meant != self.config.incarnation) {
            return Err(format!(
                "member {} expects this member to have data directory incarnation {meant}, but it has {}: this \
                 disk was replaced; put the original disk back, or {REPLACED_DISK_ADVICE}",
                message.from, self.config.incarnation
            ));
        }
        let Some(sender) = self.state.members().get(&message.from) else {
            return self.check_unknown(message);
        };
        if let Some(known) = sender.incarnation
            && known != message.from_incarnation
        {
            return Err(format!(
                "member {} has data directory incarnation {}, but the cluster recorded {known}: its disk was \
                 replaced; {REPLACED_DISK_ADVICE}",
                message.from, message.from_incarnation
            ));
        }
        if let (None, PeerBody::Raft(raft)) = (sender.incarnation, &message.body)
            && raft.kind.is_of_an_election()
            && let Some(published) = self.incarnation_in_log(message.from)
            && published != message.from_incarnation
        {
            return Err(format!(
                "member {} sent an election message with data directory incarnation {}, but the Raft log \
                 records {published}: its disk was replaced; {REPLACED_DISK_ADVICE}",
                message.from, message.from_incarnation
            ));
        }
        Ok(())
    }

    /// Checks a message from an unknown sender. A member that joined while this one was behind is unknown
    /// here, but may be the leader (thesis §4.1). Its Raft messages are accepted while there is no other
    /// leader, and its probes and rosters once it is the leader.
    fn check_unknown(&self, message: &PeerMessage) -> Result<(), String> {
        let from = message.from;
        if self.state.removed().contains(&from) {
            return Err(format!("member {from} was removed from this cluster"));
        }
        let leader = self.raft.leader_heard();
        match message.body {
            PeerBody::Raft(_) | PeerBody::Removed | PeerBody::HearsNoLeader
                if leader.is_none_or(|leader| leader == from) =>
            {
                Ok(())
            }
            _ if leader == Some(from) && (message.body.is_health() || self.is_witness()) => Ok(()),
            _ => Err(format!("member {from} is not in this cluster")),
        }
    }

    /// Whether the state or the log records a data directory for this member.
    #[doc(hidden)]
    pub fn has_started(&self, member: MemberId) -> bool {
        let applied = self.state.members().get(&member).and_then(|member| member.incarnation);
        applied.or_else(|| self.incarnation_in_log(member)).is_some()
    }

    /// The incarnation that a member published in an unapplied entry. After a start, this member may not know
    /// that the entry is committed. Even if it is never committed, that directory may have voted, so no other
    /// directory may vote under the same ID.
    fn incarnation_in_log(&self, member: MemberId) -> Option<Incarnation> {
        let entries = self.raft.entries_from(self.state.applied().0 + 1).into_iter();
        let proposals = entries.flat_map(|entry| command::decode_entry(entry.data).unwrap_or_default());
        let mut published = proposals.filter_map(|proposal| match proposal.command {
            Command::Attributes(attributes) if attributes.id == member => Some(attributes.incarnation),
            _ => None,
        });
        published.next()
    }

    pub(super) fn reject_peer(&mut self, from: MemberId, reason: String) {
        self.effects.refused.push((from, reason));
    }

    /// Queues forwarded commands. A member that is not the leader drops them, and the sender retries.
    fn on_forward(&mut self, from: MemberId, commands: Vec<Bytes>) {
        if !self.raft.is_leader() {
            probe!("forward_dropped");
            return;
        }
        for command in commands {
            match command::decode(command.clone()) {
                Ok(proposal) if proposal.id.member == from => self.take_forwarded(&proposal, &command),
                Ok(proposal) => self.reject_peer(
                    from,
                    format!("forwarded command originates from another member, {}", proposal.id.member),
                ),
                Err(error) => self.reject_peer(from, format!("malformed forwarded command: {error}")),
            }
        }
    }

    /// Queues a forwarded command unless it was already applied or the queue is full. A lagging sender may
    /// resend an applied command, and learns the outcome when it applies the entry.
    fn take_forwarded(&mut self, proposal: &Proposal, command: &[u8]) {
        if self.state.was_applied(proposal.id) {
            probe!("forward_already_applied");
            return;
        }
        let reserve = if proposal.id.number == 0 { INTERNAL_COMMANDS_RESERVE } else { 0 };
        if self.proposals.len() >= self.config.pending_requests_max.saturating_add(reserve) {
            return;
        }
        // The copy avoids retaining the whole frame.
        self.proposals.push_forwarded(proposal, self.now, Bytes::copy_from_slice(command));
    }

    /// Whether the announced snapshot may be received. Call it before storing any of it, so that a non-member
    /// uses no memory or disk.
    ///
    /// # Errors
    /// The reason, for the log.
    pub fn admits_snapshot(&self, announcement: &PeerMessage) -> Result<(), String> {
        self.check_sender(announcement)?;
        let PeerBody::Raft(message) = &announcement.body else {
            return Err("snapshot announcement is not a Raft message".to_owned());
        };
        self.raft.admits_snapshot(announcement.from, message).map_err(|refused| refused.to_string())
    }

    pub(super) fn on_snapshot_received(&mut self, mut received: ReceivedSnapshot) {
        received.adopt_history();
        let from = received.message.from;
        let place = self.effects.received.len();
        match self.try_install(&received) {
            Ok(()) => {
                // This verdict is overwritten if Raft installs the snapshot.
                self.effects.received.push(SnapshotVerdict::NotNeeded);
                self.received.push((place, received));
            }
            Err(reason) => {
                self.effects.received.push(SnapshotVerdict::Refused);
                self.reject_peer(from, reason);
            }
        }
    }

    fn try_install(&mut self, received: &ReceivedSnapshot) -> Result<(), String> {
        self.check_sender(&received.message)?;
        let PeerBody::Raft(announcement) = &received.message.body else {
            return Err("snapshot announcement is not a Raft message".to_owned());
        };
        let (announced, meta) = (announcement.snapshot.as_ref(), meta_of(&received.state));
        if announced != Some(&meta) || received.state.cluster() != self.config.cluster {
            let cluster = received.state.cluster();
            return Err(format!(
                "snapshot does not match this cluster or its announcement: it is from cluster {cluster} at \
                 {meta:?}, announced as {announced:?}"
            ));
        }
        let from = received.message.from;
        self.verify(|integrity, cx| {
            integrity.check_snapshot(cx, from, &received.state)?;
            integrity.check_raft(cx, from, announcement)
        })?;
        self.check_readable_state(&received.state).map_err(|too_new| too_new.to_string())?;
        self.raft.install(from, announcement.clone()).map_err(|refused| refused.to_string())
    }
}
