//! Linearizable reads. Reads are batched into rounds, and a read never uses a round that began before it
//! arrived.
//!
//! In a round, the leader confirms its leadership with a quorum, or a follower requests a read index from the
//! leader. Only one round is in progress at a time, and reads that arrive meanwhile wait for the next (Raft
//! §8, thesis 6.4). A request that gets no response is retried with a new attempt number, and numbers are
//! never reused (etcd-io/raft #397). A response to any attempt confirms the round, because a round trip may
//! take longer than the retry interval.
//!
//! A follower's request carries its term. If that is the leader's term and the two are a quorum, the leader
//! responds without a round: both were still in that term after the read began, so no later leader had been
//! elected before it.

use super::{Engine, queries};
use crate::cluster::TWO_HISTORIES;
use crate::command::Command;
use crate::effects::ReadQuery;
use crate::ids::{LeaseId, MemberId, RequestId};
use crate::peer_message::{LeaseRequest, Message, PeerBody};
use crate::raft::ReadTicket;
use crate::release::Release;
use crate::request::{AlarmKind, AuthRead, Caller, RequestError, Response};
use crate::time::Time;
use std::collections::VecDeque;

/// All pending linearizable reads.
#[derive(Debug)]
pub(super) struct Reads {
    /// Reads that wait for the next round.
    waiting: Vec<WaitingRead>,
    round: Option<Round>,
    /// Reads that are confirmed at an index that is not applied yet.
    confirmed: VecDeque<(u64, Vec<WaitingRead>)>,
    /// The attempt number of the last read index request. Its initial value is derived from the boot; see
    /// `Reads::new`.
    pub(super) last_attempt: u64,
    /// The latest term whose leader is known to accept requests with a term. Earlier releases ignore them.
    pub(super) announced_term: u64,
}

/// A request that waits for a read index.
#[derive(Debug)]
pub(super) enum WaitingRead {
    /// A client's Range or read-only Txn.
    Query(RequestId, ReadQuery),
    /// A client's write that may exceed the quota. It is rechecked against an up-to-date state.
    Write(RequestId, Box<Command>),
    /// A client's LeaseLeases.
    Leases(RequestId),
    /// A client's MemberList.
    Members(RequestId),
    /// A client's request to list alarms.
    Alarms(RequestId, Option<AlarmKind>),
    /// A client's request to validate a downgrade to this release.
    Downgrade(RequestId, Release),
    /// A client's read of users or roles.
    Auth(RequestId, AuthRead),
    /// On the leader: a lease request from a local client, or forwarded by another member.
    Lease(Requester, Caller, LeaseRequest),
    /// On the leader: another member's read index request.
    Member {
        /// The requesting member.
        from: MemberId,
        /// The request's attempt number.
        attempt: u64,
    },
}

/// The origin of a lease request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requester {
    /// A client of this member.
    Client(RequestId),
    /// A client of another member.
    Member(MemberId, RequestId),
}

#[derive(Debug)]
struct Round {
    kind: RoundKind,
    since: Time,
    /// This member's applied index when the round began.
    applied: u64,
    reads: Vec<WaitingRead>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RoundKind {
    /// The leader's request to a quorum.
    Quorum(ReadTicket),
    /// A follower's request to the leader, with the number of the first attempt.
    Leader(u64),
}

/// The size of each boot's range of attempt numbers. Even after `Setup::numbers_offset`, it lasts 17 years at
/// a thousand attempts per second.
const ATTEMPTS_PER_BOOT: u64 = 1 << 40;

impl Reads {
    /// Creates an empty set of reads. Each boot has its own range of attempt numbers, because a response for
    /// an earlier boot may still arrive, with an index that predates later acknowledged writes.
    pub(super) fn new(boot: u32) -> Reads {
        Reads {
            waiting: Vec::new(),
            round: None,
            confirmed: VecDeque::new(),
            announced_term: 0,
            last_attempt: u64::from(boot) * ATTEMPTS_PER_BOOT,
        }
    }

    pub(super) fn push(&mut self, waiting: WaitingRead) {
        self.waiting.push(waiting);
    }

    /// Abandons the current round, and moves its reads to the next one.
    fn abandon_round(&mut self) {
        if let Some(round) = self.round.take() {
            self.waiting.extend(round.reads);
        }
    }

    /// Abandons a follower's round after a change of leader or term. The next round is sent to the new
    /// leader.
    pub(super) fn leader_changed(&mut self) {
        if self.round.as_ref().is_some_and(|round| matches!(round.kind, RoundKind::Leader(_))) {
            probe!("read_index_across_leader_change");
            self.abandon_round();
        }
    }

    pub(super) fn dropped(&mut self, tickets: &[ReadTicket]) {
        let is_dropped = self.round.as_ref().is_some_and(|round| match round.kind {
            RoundKind::Quorum(ticket) => tickets.contains(&ticket),
            RoundKind::Leader(_) => false,
        });
        if is_dropped {
            self.abandon_round();
        }
    }

    /// When to retry the read index request to the leader.
    pub(super) fn next_retry_at(&self, election_timeout_ms: u64) -> Option<Time> {
        let round = self.round.as_ref()?;
        match round.kind {
            RoundKind::Leader(_) => Some(round.since.plus_ms(election_timeout_ms / 2)),
            RoundKind::Quorum(_) => None,
        }
    }

    fn take_round(&mut self, kind: RoundKind) -> Option<Round> {
        self.round.take_if(|round| round.kind == kind)
    }

    /// Iterates over the pending keepalives, whether they are waiting, in a round or confirmed.
    pub(super) fn keepalives(&self) -> impl Iterator<Item = (LeaseId, &Caller)> {
        let in_round = self.round.iter().flat_map(|round| &round.reads);
        let confirmed = self.confirmed.iter().flat_map(|(_, reads)| reads);
        self.waiting.iter().chain(in_round).chain(confirmed).filter_map(WaitingRead::as_keepalive)
    }

    /// Removes the requests that only a leader can serve: lease requests and other members' read index
    /// requests.
    pub(super) fn take_for_leader(&mut self) -> Vec<WaitingRead> {
        probe!(
            "read_round_dropped",
            self.round.as_ref().is_some_and(|round| matches!(round.kind, RoundKind::Quorum(_)))
        );
        self.abandon_round();
        let mut all = std::mem::take(&mut self.waiting);
        for (_, reads) in &mut self.confirmed {
            all.extend(reads.extract_if(.., |read| is_for_leader(read)));
        }
        let (for_leader, others) = all.into_iter().partition(is_for_leader);
        self.waiting = others;
        for_leader
    }
}

impl WaitingRead {
    fn as_keepalive(&self) -> Option<(LeaseId, &Caller)> {
        match self {
            WaitingRead::Lease(_, caller, LeaseRequest::KeepAlive(lease)) => Some((*lease, caller)),
            _ => None,
        }
    }
}

fn is_for_leader(read: &WaitingRead) -> bool {
    match read {
        WaitingRead::Lease(..) | WaitingRead::Member { .. } => true,
        WaitingRead::Query(..)
        | WaitingRead::Write(..)
        | WaitingRead::Leases(_)
        | WaitingRead::Members(_)
        | WaitingRead::Alarms(..)
        | WaitingRead::Downgrade(..)
        | WaitingRead::Auth(..) => false,
    }
}

impl Engine {
    /// Begins a round for the waiting reads, unless one is in progress.
    pub(super) fn request_read_index(&mut self) {
        if self.reads.next_retry_at(self.config.election_timeout_ms).is_some_and(|at| self.now >= at) {
            probe!("read_index_retried");
            match self.raft.leader().zip(self.reads.round.as_mut()) {
                Some((leader, round)) => {
                    round.since = self.now;
                    self.send_read_index(leader);
                }
                None => self.reads.abandon_round(),
            }
        }
        if self.reads.round.is_some() || self.reads.waiting.is_empty() {
            return;
        }
        let kind = if self.raft.is_leader() {
            let Some(ticket) = self.raft.read_index() else {
                probe!("read_before_first_commit");
                return;
            };
            RoundKind::Quorum(ticket)
        } else if let Some(leader) = self.raft.leader() {
            RoundKind::Leader(self.send_read_index(leader))
        } else {
            return;
        };
        let reads = std::mem::take(&mut self.reads.waiting);
        probe!("reads_shared_a_round", reads.len() >= 5);
        let (since, applied) = (self.now, self.state.applied().0);
        self.reads.round = Some(Round { kind, since, applied, reads });
    }

    /// Sends a read index request to the leader, and returns its attempt number.
    fn send_read_index(&mut self, leader: MemberId) -> u64 {
        self.reads.last_attempt += 1;
        let attempt = self.reads.last_attempt;
        let body = match self.raft.term() {
            term if term == self.reads.announced_term => Message::ReadIndexInTerm { attempt, term }.into(),
            _ => PeerBody::ReadIndex { attempt },
        };
        self.send(leader, body);
        attempt
    }

    /// Handles another member's read index request. `term` is the sender's term at the time of the request.
    pub(super) fn on_read_index(&mut self, from: MemberId, attempt: u64, term: Option<u64>) {
        let index = term.and_then(|term| self.raft.read_index_confirmed_by(from, term));
        probe!("read_confirmed_by_its_follower", index.is_some());
        if index.is_none() && self.raft.is_leader() {
            self.reads.push(WaitingRead::Member { from, attempt });
        } else {
            self.send_read_index_reply(from, attempt, index);
        }
    }

    /// Handles a quorum's confirmation that this member was the leader when the round began.
    pub(super) fn on_read_confirmed(&mut self, ticket: ReadTicket, index: u64) {
        if let Some(Round { applied, reads, .. }) = self.reads.take_round(RoundKind::Quorum(ticket)) {
            // I12: entries that were applied when the round began are committed, so the confirmed index
            // covers them.
            assert!(index >= applied, "a read at {index} confirmed, asked with {applied} applied");
            self.confirm(index, reads);
        }
    }

    /// Handles the response to a read index request. If the sender is no longer the leader, the response is
    /// ignored, and the request is retried later or as soon as there is a new leader. An immediate retry
    /// would make the two members spin until then.
    pub(super) fn on_read_index_reply(&mut self, attempt: u64, index: Option<u64>) {
        let Some(index) = index else {
            probe!("read_index_sent_to_non_leader");
            return;
        };
        if !self.raft.may_read_at(index) {
            return;
        }
        let last = self.reads.last_attempt;
        let round = self.reads.round.take_if(
            |round| matches!(round.kind, RoundKind::Leader(first) if (first..=last).contains(&attempt)),
        );
        probe!("late_read_index_response_ignored", round.is_none());
        if let Some(round) = round {
            // I29: a leader has committed everything that was applied before the request was sent, so a lower
            // index reveals a second history.
            if index < round.applied {
                let evidence = format!(
                    "the leader has committed up to entry {index}, and this member up to {}",
                    round.applied
                );
                return self.verify(|integrity, _| integrity.isolate(&evidence));
            }
            self.confirm(index, round.reads);
        }
    }

    fn confirm(&mut self, index: u64, reads: Vec<WaitingRead>) {
        let (for_members, own): (Vec<_>, Vec<_>) =
            reads.into_iter().partition(|read| matches!(read, WaitingRead::Member { .. }));
        for read in for_members {
            if let WaitingRead::Member { from, attempt } = read {
                self.send_read_index_reply(from, attempt, Some(index));
            }
        }
        if !own.is_empty() {
            probe!("confirmed_read_waited_for_apply", index > self.state.applied().0);
            self.reads.confirmed.push_back((index, own));
        }
    }

    pub(super) fn send_read_index_reply(&mut self, to: MemberId, attempt: u64, index: Option<u64>) {
        self.send(to, PeerBody::ReadIndexReply { attempt, index });
    }

    /// Serves the reads whose index is applied.
    pub(super) fn serve_confirmed_reads(&mut self) {
        let applied = self.state.applied().0;
        while let Some((index, _)) = self.reads.confirmed.front()
            && *index <= applied
        {
            let (_, reads) = self.reads.confirmed.pop_front().expect("the front was checked above");
            for read in reads {
                self.serve_read(read);
            }
        }
    }

    /// Serves the confirmed keepalives whose result the backlog cannot change, so that sessions survive a
    /// long delete.
    pub(super) fn serve_independent_keepalives(&mut self) {
        if self.backlog.is_empty() || !self.leadership.committed_in_term {
            return;
        }
        let (applied, _) = self.state.applied();
        let mut independent = Vec::new();
        for (index, reads) in &mut self.reads.confirmed {
            independent.extend(reads.extract_if(.., |read| {
                read.as_keepalive().is_some_and(|(lease, caller)| {
                    self.backlog.preserves_lease(lease, applied, *index)
                        && self.state.authorize_renewal(caller, lease).is_ok()
                })
            }));
        }
        self.reads.confirmed.retain(|(_, reads)| !reads.is_empty());
        probe!("keepalive_served_during_staged_entry", self.backlog.is_staging() && !independent.is_empty());
        independent.into_iter().for_each(|read| self.serve_read(read));
    }

    /// Serves a confirmed read, if its client is still waiting and is authorized.
    fn serve_read(&mut self, read: WaitingRead) {
        match read {
            WaitingRead::Query(id, query) => {
                let Some(caller) = self.pending.reader(id) else { return };
                match queries::authorize_read(&self.state, &caller, &query) {
                    Ok(()) if self.state.alarms.contains(&TWO_HISTORIES) => {
                        self.reply(id, Err(RequestError::Corrupt))
                    }
                    Ok(()) if self.pending.finish(id) => self.emit_read(id, query),
                    Ok(()) => {}
                    Err(refusal) => self.reply(id, Err(refusal)),
                }
            }
            WaitingRead::Write(id, command) => {
                if let Some(caller) = self.pending.reader(id)
                    && self.pending.finish(id)
                {
                    self.propose_now(id, caller, *command);
                }
            }
            WaitingRead::Leases(id) => {
                self.reply_to_reader(id, |engine, caller| {
                    engine.state.authorize_lease_list(caller).map(|()| engine.lease_list())
                });
            }
            WaitingRead::Members(id) => {
                self.reply_to_reader(id, |engine, caller| queries::member_list(&engine.state, caller));
            }
            WaitingRead::Alarms(id, kind) => {
                self.reply_to_reader(id, |engine, caller| {
                    queries::alarm_list(&engine.state, engine.alarms(), caller, kind)
                });
            }
            WaitingRead::Downgrade(id, to) => {
                self.reply_to_reader(id, |engine, caller| {
                    queries::validate_downgrade(&engine.state, caller, to)
                });
            }
            WaitingRead::Auth(id, read) => {
                self.reply_to_reader(id, |engine, caller| queries::read_auth(&engine.state, caller, &read));
            }
            WaitingRead::Lease(asker, caller, request) => self.serve_lease_request(asker, &caller, request),
            WaitingRead::Member { .. } => {
                unreachable!("another member's question is answered when it is confirmed")
            }
        }
    }

    /// Replies to a pending read with the result of `answer` for its caller.
    fn reply_to_reader(
        &mut self,
        id: RequestId,
        answer: impl FnOnce(&Engine, &Caller) -> Result<Response, RequestError>,
    ) {
        if let Some(caller) = self.pending.reader(id) {
            let answer = answer(self, &caller);
            self.reply(id, answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(counter: u64) -> WaitingRead {
        WaitingRead::Leases(RequestId { member: MemberId(1), boot: 1, counter })
    }

    /// Creates two reads in the current round, and one that arrived later.
    fn asked(kind: RoundKind) -> Reads {
        let mut reads = Reads::new(1);
        let (since, applied) = (Time::ZERO, 1);
        let other = WaitingRead::Member { from: MemberId(2), attempt: 7 };
        reads.round = Some(Round { kind, since, applied, reads: vec![query(1), other] });
        reads.push(query(2));
        reads
    }

    #[test]
    fn leader_change_requeues_follower_round() {
        let mut reads = asked(RoundKind::Leader(5));
        reads.leader_changed();
        assert!(reads.round.is_none());
        assert_eq!(reads.waiting.len(), 3);
        // The leader's own round with a quorum remains valid.
        let mut reads = asked(RoundKind::Quorum(ReadTicket(5)));
        reads.leader_changed();
        assert!(reads.round.is_some());
    }

    #[test]
    fn round_dropped_by_raft_is_requeued() {
        let mut reads = asked(RoundKind::Quorum(ReadTicket(5)));
        reads.dropped(&[ReadTicket(4)]);
        assert!(reads.round.is_some());
        reads.dropped(&[ReadTicket(4), ReadTicket(5)]);
        assert!(reads.round.is_none());
        assert_eq!(reads.waiting.len(), 3);
    }

    #[test]
    fn take_for_leader_removes_only_leader_requests() {
        let mut reads = asked(RoundKind::Quorum(ReadTicket(5)));
        let confirmed = vec![query(3), WaitingRead::Member { from: MemberId(3), attempt: 8 }];
        reads.confirmed.push_back((9, confirmed));
        let for_leader = reads.take_for_leader();
        let attempts = for_leader.iter().map(|read| match read {
            WaitingRead::Member { attempt, .. } => *attempt,
            other => panic!("{other:?} does not need a leader"),
        });
        assert_eq!(attempts.collect::<Vec<_>>(), [7, 8]);
        assert_eq!((reads.waiting.len(), reads.confirmed[0].1.len()), (2, 1));
        assert!(reads.round.is_none());
    }
}
