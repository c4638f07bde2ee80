//! Checks that this member and its peers share one [history](crate::history) (I29) and have equal states
//! (I5).
//!
//! Two histories may both hold acknowledged writes, so only an operator can choose between them. Nothing here
//! deletes data, so every action is safe even if its evidence is wrong. There are three actions:
//!
//! - A Raft message from another history is rejected. Each request carries an epoch ID, which extends Raft's
//!   comparison of terms.
//! - A member whose log would be overwritten by another history's quorum *isolates* itself. It serves no
//!   requests, and does not participate in Raft.
//! - A side with a quorum raises the alarm, which stops its writes and linearizable reads.
//!
//! Whenever a member rejects a Raft message, it exchanges histories (*claims*) with the sender, and `verdict`
//! decides on the action.

mod hashes;
mod legacy;
mod verdict;

use super::TWO_HISTORIES;
use super::peers::Peers;
use crate::command::{Command, Proposal, decode_entry};
use crate::config::Config;
use crate::effects::Diverged;
use crate::history::{EpochId, FORK_PREFIX, History, Relation};
use crate::ids::MemberId;
use crate::peer_message::{Claim, PeerBody, PeerMessage, Standing};
use crate::raft::{Driver, RaftMessage, RaftMessageKind};
use crate::state::State;
use crate::time::Time;
use hashes::Hashes;
use std::collections::BTreeMap;
use verdict::Verdict;

const ISOLATING: &str = "this member keeps its data and serves no requests";
const ALARMING: &str = "raising the CORRUPT alarm; delete no data directory";
const CONTINUING: &str = "this member rejects that history, and continues with its own";
const SEARCHED_ENTRIES_MAX: u64 = 64;

/// I33: the integrity faults that a member has detected. The server persists them, and passes them to the
/// next start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// Whether this member has isolated itself, because a second history would overwrite its log. Stays set
    /// until an operator recovers the member.
    pub is_isolated: bool,
    /// Whether the alarm for a second history still has to be raised in this member's history.
    pub is_alarm_due: bool,
    /// Whether this member's state hash differed from a majority's. Stays set until it matches a majority's
    /// again.
    pub has_diverged: bool,
}

/// A read-only view of the member for the duration of one call.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) now: Time,
    pub(crate) config: &'a Config,
    pub(crate) state: &'a State,
    pub(crate) raft: &'a Driver,
    pub(crate) peers: &'a Peers,
}

/// An action that the engine must carry out before it calls `Integrity` again.
#[derive(Debug)]
pub(crate) enum Action {
    Send(MemberId, PeerBody),
    /// Send a response to the incarnation that sent the original message, which may differ from the recorded
    /// one.
    Respond(PeerMessage),
    Log(MemberId, String),
    /// Stop participating in Raft.
    Quarantine,
    /// Propose the alarm for the given member.
    RaiseAlarm(MemberId),
    /// Forward the alarm to the given leader.
    RequestAlarm(MemberId),
    Exit(Diverged),
    /// Restart, move this member's files aside, and fetch the state from a peer.
    FetchState,
}

#[derive(Debug, Default)]
pub(crate) struct Integrity {
    /// The reason for the isolation, if this member is isolated.
    isolation: Option<String>,
    /// The member to raise the alarm for, and when to propose it next.
    due_alarm: Option<(MemberId, Time)>,
    /// Whether a peer's history revealed a fork that requires the alarm, which may already be raised.
    has_seen_fork: bool,
    /// The latest leader term that this isolated member has rejected, and the number of messages rejected in
    /// it.
    rejected: (u64, u64),
    /// The earliest time to send this member's history (a `Claim`) to each peer again. Responses to the
    /// peer's own claims are not rate-limited.
    claimed: BTreeMap<MemberId, Time>,
    hashes: Hashes,
    pub(crate) actions: Vec<Action>,
}

impl Context<'_> {
    fn committed_history(&self) -> History {
        let unapplied = self.raft.entries_from(self.state.applied().0 + 1);
        let committed = unapplied.iter().take_while(|entry| entry.index <= self.raft.committed());
        self.state.history().clone().followed_by(committed)
    }

    /// The epoch ID of a term in this member's log, whether committed or not. A log has at most one epoch per
    /// term.
    fn epoch_id(&self, term: u64) -> Option<EpochId> {
        match term <= self.state.applied().1 {
            true => self.state.history().id_of(term),
            false => EpochId::in_entry(&self.raft.first_entry_of(term)?),
        }
    }

    /// Attaches the relevant epoch ID to a request, or the history to a snapshot. Earlier releases ignore
    /// both.
    pub(crate) fn stamp(&self, to: MemberId, message: &mut RaftMessage) {
        if let Some(id) = stamped_term(message).and_then(|term| self.epoch_id(term)) {
            message.priority = id.number().cast_signed();
        } else if message.kind == RaftMessageKind::Snapshot && !to.is_witness() {
            message.context = self.state.history().encode();
        }
    }

    /// Finds a term that has different leaders in the sender's log and in this member's.
    fn conflicting_term(&self, message: &RaftMessage) -> Option<u64> {
        let differs = |term, theirs: Option<EpochId>| {
            theirs.is_some_and(|theirs| self.epoch_id(term).is_some_and(|own| own != theirs))
        };
        let stamp = EpochId::from_number(message.priority.cast_unsigned());
        let epochs = message.entries.chunk_by(|one, next| one.term == next.term).map(|epoch| &epoch[0]);
        let mut begun = epochs.filter(|first| first.term > message.log_term);
        stamped_term(message)
            .filter(|term| differs(*term, stamp))
            .or_else(|| Some(begun.find(|first| differs(first.term, EpochId::in_entry(first)))?.term))
    }

    fn standing(&self, sender: &PeerMessage) -> Standing {
        match self.state.members().get(&sender.from).map(|member| member.incarnation) {
            Some(Some(recorded)) if recorded != sender.from_incarnation => Standing::OtherDirectory,
            Some(_) => Standing::Member,
            None if self.state.removed().contains(&sender.from) => Standing::Removed,
            None => Standing::NeverAdded,
        }
    }

    fn claim(&self, other: Standing) -> Claim {
        let history = self.committed_history();
        let has_quorum = self.raft.leader_heard().is_some() && history.position().1 == self.raft.term();
        Claim { history, has_quorum, last_write_index: self.last_write_index(), other }
    }

    /// The index of the last committed write. This is an upper bound, because only the newest entries are
    /// searched.
    fn last_write_index(&self) -> u64 {
        let is_housekeeping = |proposal: &Proposal| {
            matches!(
                proposal.command,
                Command::Attributes(_) | Command::AlarmActivate(_) | Command::LeaseRemaining(_)
            )
        };
        let mut index = self.raft.committed();
        for entry in self.raft.entries_from(index.saturating_sub(SEARCHED_ENTRIES_MAX)).into_iter().rev() {
            if entry.index == index
                && (entry.data.is_empty()
                    || decode_entry(entry.data).is_ok_and(|all| all.iter().all(is_housekeeping)))
            {
                index -= 1;
            }
        }
        index
    }

    fn response(&self, to: &PeerMessage, is_reply: bool) -> Action {
        Action::Respond(PeerMessage {
            from: self.config.member,
            from_incarnation: self.config.incarnation,
            to: to.from,
            to_incarnation: Some(to.from_incarnation),
            body: PeerBody::claim(&self.claim(self.standing(to)), is_reply),
        })
    }

    /// Whether to compare histories and hashes with `member`. A witness has no epoch IDs and no data to
    /// compare.
    fn compares_with(&self, member: MemberId) -> bool {
        !member.is_witness() && !self.config.member.is_witness()
    }

    fn has_alarm(&self) -> bool {
        self.state.alarms.contains(&TWO_HISTORIES)
    }
}

/// The term whose epoch ID the message carries.
fn stamped_term(message: &RaftMessage) -> Option<u64> {
    match message.kind {
        RaftMessageKind::Append | RaftMessageKind::Vote | RaftMessageKind::PreVote => Some(message.log_term),
        RaftMessageKind::Heartbeat => Some(message.term),
        _ => None,
    }
}

fn is_from_leader(message: &RaftMessage) -> bool {
    matches!(message.kind, RaftMessageKind::Append | RaftMessageKind::Heartbeat | RaftMessageKind::Snapshot)
}

fn explain(evidence: &str, action: &str) -> String {
    format!("{FORK_PREFIX}: {evidence}; {action}; see docs/disaster-recovery.md#two-histories")
}

impl Integrity {
    pub(crate) fn resume(&mut self, cx: Context<'_>, evidence: Evidence) {
        if evidence.is_isolated {
            self.isolate("this member found that before its last restart");
        }
        self.due_alarm = evidence.is_alarm_due.then_some((cx.config.member, cx.now));
        self.hashes.has_diverged = evidence.has_diverged;
    }

    pub(crate) fn evidence(&self) -> Evidence {
        Evidence {
            is_isolated: self.isolation.is_some(),
            is_alarm_due: self.due_alarm.is_some(),
            has_diverged: self.hashes.has_diverged,
        }
    }

    /// Whether an operator has yet to choose between this history and another.
    pub(crate) fn is_disputed(&self) -> bool {
        self.isolation.is_some() || self.due_alarm.is_some() || self.has_seen_fork
    }

    pub(crate) fn tick(&mut self, cx: Context<'_>) {
        self.due_alarm = self.due_alarm.filter(|_| !cx.has_alarm());
        self.propose_due_alarm(cx);
        self.hashes.tick(cx, self.isolation.is_some(), &mut self.actions);
    }

    pub(crate) fn isolate(&mut self, evidence: &str) {
        if self.isolation.is_none() {
            self.isolation = Some(explain(evidence, ISOLATING));
            self.actions.push(Action::Quarantine);
        }
    }

    /// Raises the alarm in this member's history, because `member` has a different one.
    pub(crate) fn raise_alarm(&mut self, cx: Context<'_>, member: MemberId) {
        if !cx.has_alarm() {
            self.due_alarm.get_or_insert((member, cx.now));
            self.propose_due_alarm(cx);
        }
    }

    fn propose_due_alarm(&mut self, cx: Context<'_>) {
        if let Some((member, at)) = &mut self.due_alarm
            && cx.now >= *at
            && cx.raft.leader().is_some()
        {
            *at = cx.now.plus_ms(cx.config.election_timeout_ms);
            self.actions.push(Action::RaiseAlarm(*member));
        }
    }

    /// Fails if the message must not be passed to Raft.
    pub(crate) fn check_raft(
        &mut self,
        cx: Context<'_>,
        from: MemberId,
        message: &RaftMessage,
    ) -> Result<(), String> {
        if let Some((index, term)) = cx.raft.conflict(from, message) {
            self.isolate(&format!(
                "entry {index} of term {term} on leader {from} contradicts this member's log"
            ));
        }
        if let Some(term) = cx.conflicting_term(message) {
            let evidence = format!("member {from} has other entries of term {term}");
            if !is_from_leader(message) || message.term < cx.raft.term() {
                return Err(explain(&evidence, CONTINUING));
            }
            self.isolate(&evidence);
        }
        let Some(reason) = self.isolation.clone().filter(|_| is_from_leader(message)) else { return Ok(()) };
        // This member cannot see whether the alarm was applied, so it requests it with exponential backoff.
        // Unlike exchanging histories, this also works for a witness, with an earlier release, and after the
        // other history is gone. A restored state with no later commits needs no alarm, because it has no
        // writes to protect.
        self.rejected = (message.term, 1).max((self.rejected.0, self.rejected.1 + 1));
        if self.rejected.1.is_power_of_two() && !cx.state.history().ends_with_choice() {
            self.actions.push(Action::RequestAlarm(from));
        }
        Err(reason)
    }

    /// I34: fails unless the leader's state may replace this member's.
    pub(crate) fn check_snapshot(
        &mut self,
        cx: Context<'_>,
        from: MemberId,
        later: &State,
    ) -> Result<(), String> {
        let relation = cx.committed_history().compare(later.history());
        if let Some(index) = relation.fork_index() {
            self.isolate(&format!("the snapshot from leader {from} has another entry {index}"));
        } else if later.applied().0 > cx.state.applied().0 {
            if relation == Relation::Unknown && later.history().is_full() && self.isolation.is_none() {
                self.actions.push(Action::FetchState);
                return Err("its history does not reach back to this member's".to_owned());
            }
            // I19
            let revision = cx.state.store().revision();
            if later.store().revision() < revision
                || relation == Relation::Unknown && !legacy::may_continue(cx.state, later)
            {
                self.isolate(&format!(
                    "the snapshot from leader {from} lacks this member's revision {revision}"
                ));
            }
        }
        Ok(())
    }

    /// Handles a rejected Raft message, whose sender may have another history. Returns the reason if that is
    /// already certain.
    pub(crate) fn on_rejected(&mut self, cx: Context<'_>, message: &PeerMessage) -> Option<String> {
        let from = message.from;
        if cx.standing(message) == Standing::NeverAdded
            && message.to_incarnation != Some(cx.config.incarnation)
        {
            // Any sender could forge this message, so it is normally ignored. The exception is the initial
            // member of a single-member cluster that has since grown: if it restarts with an empty disk, it
            // bootstraps the cluster again, and the others cannot know its new incarnation.
            let is_founder = cx.state.members().len() == 1
                && cx.state.removed().is_empty()
                && cx.state.history().was_founded();
            return (is_founder && message.to_incarnation.is_some()).then(|| {
                self.raise_alarm(cx, from);
                let evidence =
                    format!("member {from} knows this member by another data directory, and this one has no record of its addition");
                explain(&evidence, ALARMING)
            });
        }
        self.claimed.retain(|_, until| *until > cx.now);
        if cx.compares_with(from) && !self.claimed.contains_key(&from) {
            self.claimed.insert(from, cx.now.plus_ms(cx.config.election_timeout_ms));
            self.actions.push(cx.response(message, false));
        }
        None
    }

    /// Sends this member's history to a removed witness, so that the witness does not exit if a recovery
    /// lacks its entries. The witness cannot raise an alarm, but the members that share its history need its
    /// vote to raise one.
    pub(crate) fn on_removed_witness(&mut self, cx: Context<'_>, message: &PeerMessage) {
        self.actions.push(cx.response(message, true));
    }

    /// Compares a peer's history with this member's, and acts on any fork. The only check on the sender is
    /// that the message carries this member's incarnation, which only the recipients of its messages know.
    pub(crate) fn on_claim(
        &mut self,
        cx: Context<'_>,
        message: &PeerMessage,
        theirs: &Claim,
        is_reply: bool,
    ) {
        let from = message.from;
        if message.to_incarnation != Some(cx.config.incarnation) || from.is_witness() {
            return;
        }
        if cx.config.member.is_witness() {
            // A witness only checks whether a recovery skipped its last index. Its terms could match by
            // coincidence, and it does not record which of its entries are committed.
            self.has_seen_fork |= theirs.history.has_skipped(cx.raft.last_index());
            return;
        }
        let own = cx.claim(cx.standing(message));
        if !is_reply {
            self.actions.push(cx.response(message, true));
        }
        let Some((index, verdict)) = verdict::judge(&own, theirs) else {
            if !is_reply && own.other == Standing::Member {
                self.hashes.resend_to(from, &mut self.actions);
            }
            return;
        };
        let evidence = format!("member {from} has another one from entry {index} on");
        let reason = match verdict {
            // The reason for the isolation is already logged for each message from the leader.
            _ if self.isolation.is_some() => return,
            Verdict::Continue => explain(&evidence, CONTINUING),
            Verdict::Alarm => {
                self.has_seen_fork = true;
                self.raise_alarm(cx, from);
                explain(&evidence, ALARMING)
            }
            Verdict::Isolate => {
                self.isolate(&evidence);
                explain(&evidence, ISOLATING)
            }
        };
        self.actions.push(Action::Log(from, reason));
    }

    pub(crate) fn on_applied(&mut self, cx: Context<'_>) {
        self.hashes.on_applied(cx, self.isolation.is_some(), &mut self.actions);
    }

    pub(crate) fn send_hash(&mut self, cx: Context<'_>) {
        self.hashes.send(cx, &mut self.actions);
    }

    pub(crate) fn on_hash(&mut self, cx: Context<'_>, from: MemberId, index: u64, hash: u128) {
        self.hashes.on_hash(cx, (from, index, hash), self.isolation.is_some(), &mut self.actions);
    }

    pub(crate) fn on_installed(&mut self, cx: Context<'_>) {
        self.hashes.on_installed(cx);
    }

    /// Whether no entry has been applied for an election timeout.
    pub(crate) fn is_quiet(&self, now: Time, config: &Config) -> bool {
        self.hashes.is_quiet(now, config)
    }
}
