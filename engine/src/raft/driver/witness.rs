//! Replication to a witness, which votes but stores only the terms and indexes of entries.
//!
//! To Raft, a witness is an ordinary voter that never campaigns, so safety is unaffected. Availability needs
//! care, because a witness votes only for a log that is at least as new as its own. The leader therefore
//! builds the witness's appends itself, and limits them (I25):
//!
//! - While the data members are a quorum, the witness gets only committed entries. It adds no latency, and
//!   can vote for a remaining data member after any single failure.
//! - Otherwise the cluster is *degraded*. The witness gets the entries that are durable on some data member,
//!   and completes their quorum. An entry that only the witness had would prevent every election.
//!
//! Once a witness is ahead of the other data members, the cluster depends on this leader. The witness must
//! therefore first echo a padded heartbeat: its appends are small, and would get through a link that drops
//! full-sized packets until the transport closes it.

use super::queries::Follower;
use super::{Driver, Output};
use crate::ids::MemberId;
use crate::raft::{EntryKind, LogEntry, RaftMessage, RaftMessageKind};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of unacknowledged entries. A witness that is further behind gets a snapshot, which is
/// smaller.
const WINDOW_ENTRIES: u64 = 4096;
/// The lower bound on the ticks without a message after which a member counts as unavailable. Scheduling
/// alone can delay a heartbeat response by a tick.
const SILENCE_LIMIT_TICKS_MIN: usize = 3;
/// The context of a padded heartbeat, which is larger than an Ethernet frame. Every release echoes a
/// heartbeat's context.
const PADDING: &[u8] = &[0; 2048];

/// I25: the last entry that a witness may get. `on_any` is the highest index that is durable on a data voter.
pub fn witness_limit(completes_quorum: bool, on_any: u64, committed: u64) -> u64 {
    if completes_quorum { on_any } else { committed }
}

/// The state of replication to witnesses. Reset when the term or role changes, except for `silent_ticks`.
#[derive(Debug, Default)]
pub(super) struct Witnesses {
    feeds: BTreeMap<MemberId, Feed>,
    /// Ticks since each member's last message. A follower counts them only for its leader.
    silent_ticks: BTreeMap<MemberId, usize>,
    /// An index that is durable on some data member, and the number of ticks for which a quorum of data
    /// members has been behind it.
    mark: (u64, usize),
    /// Whether the data members took too long to reach the last `mark`.
    are_lagging: bool,
    /// The data members whose disks are too slow to wait for.
    slow: BTreeSet<MemberId>,
    is_tick_due: bool,
    is_suspended: bool,
    /// Whether commits depend on the witness. `None` until this leader has determined it.
    is_degraded: Option<bool>,
}

/// The leader's view of one witness's log.
#[derive(Clone, Copy, Debug)]
struct Feed {
    /// The index up to which the log is known or assumed to match.
    base: u64,
    /// The last entry that was sent.
    sent: u64,
    is_snapshot_in_flight: bool,
    path: Path,
}

/// The state of the test whether full-sized packets get through to the witness and back. The test is repeated
/// each time the data members stop being a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Path {
    Untested,
    Testing,
    Works,
}

impl Feed {
    fn at(base: u64) -> Feed {
        Feed { base, sent: base, is_snapshot_in_flight: false, path: Path::Untested }
    }
}

impl Witnesses {
    pub(super) fn role_changed(&mut self) {
        *self = Witnesses { silent_ticks: std::mem::take(&mut self.silent_ticks), ..Witnesses::default() };
    }

    pub(super) fn heard(&mut self, member: MemberId) {
        self.silent_ticks.remove(&member);
    }

    pub(super) fn heartbeat_returned(&mut self, from: MemberId, context: &[u8]) {
        if let Some(feed) =
            self.feeds.get_mut(&from).filter(|feed| feed.path == Path::Testing && context == PADDING)
        {
            feed.path = Path::Works;
        }
    }

    pub(super) fn gone(&mut self, member: MemberId) {
        self.silent_ticks.insert(member, usize::MAX);
    }

    pub(super) fn snapshot_ended(&mut self, to: MemberId) {
        self.feeds.entry(to).and_modify(|feed| feed.is_snapshot_in_flight = false);
    }

    fn silence(&self, member: MemberId) -> usize {
        self.silent_ticks.get(&member).copied().unwrap_or(0)
    }
}

impl Driver {
    /// Whether commits depend on the witness. `None` unless this member is the leader and has determined it.
    pub(crate) fn is_degraded(&self) -> Option<bool> {
        self.witnesses.is_degraded
    }

    /// Keeps a new leader in degraded mode, so that it does not wait again for the data members that timed
    /// out under its predecessor. If they form a quorum, the mode ends at the next tick.
    pub(crate) fn continue_degraded(&mut self) {
        (self.witnesses.are_lagging, self.witnesses.mark) = (true, (self.last_index(), 0));
    }

    pub(crate) fn set_slow_members(&mut self, slow: BTreeSet<MemberId>) {
        self.witnesses.slow = slow;
    }

    /// While suspended, the witness completes quorums only for entries that another data member has.
    pub(crate) fn suspend_witness(&mut self, is_suspended: bool) {
        self.witnesses.is_suspended = is_suspended;
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = MemberId> {
        let progress = self.raw.raft.prs();
        progress.iter().map(|(id, _)| MemberId(*id)).filter(|id| progress.conf().voters().contains(id.0))
    }

    fn data_voters(&self) -> impl Iterator<Item = MemberId> {
        self.voters().filter(|voter| !voter.is_witness())
    }

    /// Whether the cluster has a witness and at most two data voters, so that no third data member could win
    /// an election instead of this one.
    pub(crate) fn is_only_successor(&self) -> bool {
        self.voters().any(MemberId::is_witness) && self.data_voters().count() <= 2
    }

    /// Returns the highest index that any data voter has, and the highest that a quorum of data voters has.
    fn data_indexes(&self) -> (u64, u64) {
        let matched = self.data_voters().filter_map(|voter| Some(self.has_of_log(voter)?.0));
        let mut matched: Vec<u64> = matched.collect();
        matched.sort_unstable_by(|one, other| other.cmp(one));
        let at = |place: usize| matched.get(place).copied().unwrap_or(0);
        (at(0), at(self.voters().count() / 2))
    }

    /// The highest index that is committed, or durable on another data voter.
    fn index_on_others(&self) -> u64 {
        let others = self.data_voters().filter(|voter| *voter != self.me);
        others.filter_map(|voter| Some(self.has_of_log(voter)?.0)).fold(self.committed(), u64::max)
    }

    fn silence_ticks_max(&self) -> usize {
        (self.election_ticks / 2).max(SILENCE_LIMIT_TICKS_MIN)
    }

    fn lacks_data_quorum(&self) -> bool {
        let is_present = |voter: &MemberId| {
            self.witnesses.silence(*voter) < self.silence_ticks_max() && !self.witnesses.slow.contains(voter)
        };
        self.witnesses.are_lagging
            || self.data_voters().filter(is_present).count() <= self.voters().count() / 2
    }

    /// Advances the counters that detect silent or lagging data members.
    pub(super) fn tick_data_members(&mut self) {
        if !self.raw.raft.prs().iter().any(|(id, _)| MemberId(*id).is_witness()) {
            self.witnesses = Witnesses::default();
            return;
        }
        let is_expected = |id: &MemberId| *id != self.me && (self.is_leader() || self.leader() == Some(*id));
        for member in Vec::from_iter(self.voters().filter(is_expected)) {
            self.witnesses.silent_ticks.insert(member, self.witnesses.silence(member).saturating_add(1));
        }
        if self.is_leader() {
            let ((on_any, on_quorum), patience) = (self.data_indexes(), self.silence_ticks_max());
            let Witnesses { mark: (index, ticks), are_lagging, is_tick_due, .. } = &mut self.witnesses;
            *is_tick_due = true;
            if on_quorum >= *index {
                (*are_lagging, *index, *ticks) = (*ticks >= patience, on_any, 0);
            } else {
                *ticks += 1;
                *are_lagging |= *ticks >= patience;
            }
            self.discount_suspended_witness();
        }
    }

    /// I25: check-quorum counts a suspended witness only beside another data member. Otherwise a leader that
    /// cannot commit would stay in office, and the witness would not vote for its successor.
    fn discount_suspended_witness(&mut self) {
        let is_active = |follower: &Follower| follower.is_active && !follower.id.is_witness();
        if !self.witnesses.is_suspended || self.voting_followers().iter().any(is_active) {
            return;
        }
        probe!("leaving_leader_stepped_down", self.raw.raft.election_elapsed + 1 >= self.election_ticks);
        for (id, progress) in self.raw.raft.mut_prs().iter_mut() {
            progress.recent_active &= !MemberId(*id).is_witness();
        }
    }

    /// Ticks a witness's election timer, which only clears an unresponsive leader. It expires early, because
    /// ignoring the only candidate's first request would extend the outage by another timeout.
    pub(super) fn tick_as_witness(&mut self) {
        self.raw.raft.election_elapsed += 1;
        if self.raw.raft.election_elapsed + 2 >= self.election_ticks && self.leader().is_some() {
            self.raw.raft.become_follower(self.term(), raft::INVALID_ID);
        }
    }

    /// Rewinds to the index where the witness's log may match. The rejection is not passed to raft-rs.
    pub(super) fn on_witness_rejection(&mut self, from: MemberId, rejection: &RaftMessage) {
        let (index, _) = match rejection.log_term {
            0 => (rejection.reject_hint, None),
            term => self.raw.raft.raft_log.find_conflict_by_term(rejection.reject_hint, term),
        };
        if let Some(feed) = self.witnesses.feeds.get_mut(&from).filter(|feed| !feed.is_snapshot_in_flight) {
            *feed = Feed { path: feed.path, ..Feed::at(index.min(feed.sent)) };
        }
    }

    /// Builds the appends and snapshots for witnesses, in place of those that raft-rs would send.
    pub(super) fn feed_witnesses(&mut self, output: &mut Output) {
        let members = self.raw.raft.prs().iter().map(|(id, _)| MemberId(*id));
        let mut witnesses: Vec<MemberId> = members.filter(|member| member.is_witness()).collect();
        if witnesses.is_empty() || !self.is_leader() || self.must_persist_before_send() {
            return;
        }
        witnesses.sort_unstable();
        let (on_any, on_quorum) = self.data_indexes();
        let on_any = if self.witnesses.is_suspended { self.index_on_others() } else { on_any };
        let is_needed = self.lacks_data_quorum() && self.voters().any(MemberId::is_witness);
        let is_tick = std::mem::take(&mut self.witnesses.is_tick_due);
        let mut is_ahead = false;
        for to in witnesses {
            // An isolated leader must not advance the witness beyond the next leader's log.
            let is_heard = self.witnesses.silence(to) < SILENCE_LIMIT_TICKS_MIN - 1;
            let completes_quorum = is_needed && is_heard;
            let mut feed = self.take_feed(to);
            if !is_needed {
                feed.path = Path::Untested;
            }
            let completes_quorum = completes_quorum && self.test_path(to, &mut feed.path, is_tick, output);
            let last = witness_limit(completes_quorum, on_any, self.committed());
            if !feed.is_snapshot_in_flight && (is_tick || completes_quorum && feed.sent < last) {
                self.feed(to, &mut feed, (last, is_tick), output);
            }
            is_ahead |= feed.sent > on_quorum;
            self.witnesses.feeds.insert(to, feed);
        }
        if is_needed || !is_ahead && self.can_read() {
            probe!("degraded_mode_ended", !is_needed && self.witnesses.is_degraded == Some(true));
            self.witnesses.is_degraded = Some(is_needed);
        }
    }

    /// Tests the path with a padded heartbeat if necessary. Returns whether it is known to work.
    fn test_path(&self, to: MemberId, path: &mut Path, is_tick: bool, output: &mut Output) -> bool {
        if *path == Path::Untested || *path == Path::Testing && is_tick {
            *path = Path::Testing;
            let (kind, term, context) =
                (RaftMessageKind::Heartbeat, self.term(), Bytes::from_static(PADDING));
            output.send.push((to, RaftMessage { kind, term, context, ..RaftMessage::default() }));
        }
        *path == Path::Works
    }

    fn take_feed(&mut self, to: MemberId) -> Feed {
        let feed = self.witnesses.feeds.remove(&to).unwrap_or(Feed::at(self.committed()));
        let progress = self.raw.raft.mut_prs().get_mut(to.0).expect("the witness is a member");
        // In this state raft-rs counts acknowledgements, but sends only heartbeats.
        progress.become_snapshot(u64::MAX);
        Feed { base: feed.base.max(progress.matched), sent: feed.sent.max(progress.matched), ..feed }
    }

    /// Sends the entries up to `last`. On a tick, it may also send an empty append to detect a loss, or a
    /// snapshot.
    fn feed(&self, to: MemberId, feed: &mut Feed, (last, is_tick): (u64, bool), output: &mut Output) {
        let (log, term) = (self.raw.store(), self.term());
        let progress = self.raw.raft.prs().get(to.0).expect("the witness is a member");
        let is_in_window = log.snapshot_meta().index < feed.base + WINDOW_ENTRIES;
        let Some(log_term) = log.term_at(feed.sent).filter(|term| *term > 0 && is_in_window) else {
            if is_tick && progress.recent_active {
                probe!("snapshot_sent_to_witness");
                let meta = log.snapshot_meta().clone();
                *feed = Feed { is_snapshot_in_flight: true, ..Feed::at(meta.index) };
                let (kind, snapshot) = (RaftMessageKind::Snapshot, Some(meta));
                output
                    .snapshots_to_send
                    .push((to, RaftMessage { kind, term, snapshot, ..RaftMessage::default() }));
            }
            return;
        };
        let blank = |index| {
            let term = log.term_at(index).expect("the log is contiguous");
            LogEntry { term, index, kind: EntryKind::Commands, data: Bytes::new() }
        };
        let entries: Vec<LogEntry> =
            (feed.sent + 1..=last.min(feed.base + WINDOW_ENTRIES)).map(blank).collect();
        if !entries.is_empty() || is_tick && progress.matched < feed.sent {
            let (kind, index, commit) = (RaftMessageKind::Append, feed.sent, self.committed());
            feed.sent += entries.len() as u64;
            probe!("witness_completes_quorum", feed.sent > commit);
            output.send.push((
                to,
                RaftMessage { kind, term, log_term, index, entries, commit, ..RaftMessage::default() },
            ));
        }
    }
}
