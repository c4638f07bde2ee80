//! Waives the safety checks after data loss that no protocol can detect
//! (docs/disaster-recovery.md#volumes-and-disk-images). This is the only safety waiver.
//!
//! A member that starts from a different volume than before has undetected data loss, until a leader reveals
//! the loss or brings the member up to date. If it contradicts a lost vote or acknowledgement meanwhile, the
//! history may fork. Every invariant holds up to that point, and in every run where this never happens.
//! `proof_of_loss` checks that a member does not ignore evidence of its loss.

use super::{Inner, Raft};
use crate::check::Promise;
use crate::disk::VolumeId;
use detcd_engine::engine::Status;
use detcd_engine::ids::{Incarnation, MemberId};
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::probe;
use detcd_engine::raft::RaftMessageKind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Notify;

/// The term and index of a log's last entry. Tuple order matches Raft's log comparison in elections.
pub(crate) type LogEnd = (u64, u64);

/// The data directory of one process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Directory {
    pub(crate) volume: VolumeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) is_damaged: bool,
    /// Whether a fault has corrupted a file. Unlike `is_damaged`, this excludes exchanged volumes.
    pub(crate) has_corrupt_files: bool,
    /// The value of `Raft::frames` when the directory was opened.
    pub(crate) opened_at: u64,
}

#[derive(Debug, Default)]
pub(super) struct Forgetting {
    /// The volume that each member last ran on.
    volumes: BTreeMap<MemberId, VolumeId>,
    /// The incarnation of each member's first directory, and any others that a log entry names.
    pub(super) incarnations: BTreeMap<MemberId, BTreeSet<Incarnation>>,
    /// Members with undetected data loss, mapped to the highest term in which each sent a vote or
    /// acknowledgement.
    unaware: BTreeMap<MemberId, u64>,
    /// Members that have ever exited because a leader's message revealed their data loss.
    proven: BTreeSet<MemberId>,
    /// The newest entry that each member has acknowledged in that entry's term. It may have been committed.
    promised: BTreeMap<MemberId, LogEnd>,
    /// A lower bound on the newest committed entry that each member has acknowledged, in any term.
    holds_committed: BTreeMap<MemberId, LogEnd>,
    /// A lower bound on the last entry that each witness has recovered from its disk. It rejects candidates
    /// without that entry, even if it crashed before acknowledging it.
    recovered: BTreeMap<MemberId, LogEnd>,
    /// The last log position in each vote request, by candidate and term.
    candidacies: BTreeMap<(MemberId, u64), LogEnd>,
    /// The last log position in each member's latest vote or pre-vote request. Cleared when the member
    /// restarts or its entry in `promised` is updated.
    offered: BTreeMap<MemberId, LogEnd>,
    /// The member whose directory predates the cluster's restore, if any.
    survivor: Option<MemberId>,
    frames: u64,
    /// The sequence number of the last frame sent to each member, keyed by the member and the incarnation
    /// that the sender expected.
    addressed: BTreeMap<(MemberId, Option<Incarnation>), u64>,
    waiver: Option<String>,
    waived: Arc<Notify>,
}

impl Raft {
    /// Returns the reason for the safety waiver, if there is one. No checks run after a waiver.
    pub(crate) fn waiver(&self) -> Option<String> {
        self.with(|inner| inner.forgetting.waiver.clone())
    }

    /// Marks `member` as having a data directory from before the restore. It can get votes only from members
    /// that are not in its stored membership.
    pub(crate) fn survives(&self, member: MemberId) {
        self.with(|inner| inner.forgetting.survivor = Some(member));
    }

    pub(crate) fn is_survivor(&self, member: MemberId) -> bool {
        self.with(|inner| inner.forgetting.survivor == Some(member))
    }

    /// Waives safety because a copy of the only voter's volume has elected itself, which needs no votes.
    pub(crate) fn copy_leads(&self, term: u64) {
        self.with(|inner| inner.forgetting.waive(format!("a copy of the only voter leads in term {term}")));
    }

    /// Returns the number of frames that members have sent.
    pub(crate) fn frames(&self) -> u64 {
        self.with(|inner| inner.forgetting.frames)
    }

    /// Waits until safety is waived.
    pub(crate) async fn waived(&self) {
        self.with(|inner| Arc::clone(&inner.forgetting.waived)).notified().await;
    }

    /// Records that a member has detected missing WAL entries and exited. Returns whether it was tracked as
    /// having undetected data loss.
    pub(crate) fn has_recorded_loss(&self, member: MemberId) -> bool {
        self.with(|inner| {
            probe!("old_image_noticed");
            inner.forgetting.proven.insert(member);
            inner.forgetting.unaware.remove(&member).is_some()
        })
    }

    pub(crate) fn has_lost_entries(&self, member: Option<MemberId>) -> bool {
        let is_among =
            |all: &Forgetting, member| all.proven.contains(&member) || all.unaware.contains_key(&member);
        self.with(|inner| member.is_some_and(|member| is_among(&inner.forgetting, member)))
    }

    /// Returns the last log position that a member can campaign with. It can be below the member's commit
    /// index, because a leader may commit entries that never reach its own disk.
    pub(crate) fn electable_log(&self, member: MemberId) -> LogEnd {
        self.with(|inner| {
            let Forgetting { promised, holds_committed, recovered, offered, .. } = &inner.forgetting;
            let held =
                [promised, holds_committed, recovered].into_iter().filter_map(|logs| logs.get(&member));
            offered
                .get(&member)
                .copied()
                .into_iter()
                .fold(held.max().copied().unwrap_or_default(), LogEnd::min)
        })
    }

    fn promised_log(&self, member: MemberId) -> LogEnd {
        self.with(|inner| inner.forgetting.promised.get(&member).copied().unwrap_or_default())
    }

    /// Whether a member with undetected data loss campaigns with a shorter log than it has acknowledged.
    pub(crate) fn has_shortened_log(&self, member: MemberId) -> bool {
        self.with(|inner| inner.forgetting.is_unaware(member))
            && self.electable_log(member) < self.promised_log(member)
    }

    /// The incarnation that the cluster has recorded for a member.
    pub(crate) fn recorded_incarnation(&self, member: MemberId) -> Option<Incarnation> {
        self.with(|inner| inner.forgetting.recorded_incarnation(member))
    }

    /// Returns the member's recorded incarnation or, if there is none, those that an unapplied entry may
    /// contain.
    pub(crate) fn expected_incarnations(&self, member: MemberId) -> BTreeSet<Incarnation> {
        match self.recorded_incarnation(member) {
            Some(recorded) => [recorded].into(),
            None => {
                self.with(|inner| inner.forgetting.incarnations.get(&member).cloned().unwrap_or_default())
            }
        }
    }

    /// Records the directory of a new process, on its first loop iteration.
    pub(crate) fn opens(&self, member: MemberId, directory: Directory) {
        self.with(|inner| {
            let Forgetting { volumes, incarnations, unaware, offered, recovered, .. } = &mut inner.forgetting;
            offered.remove(&member);
            recovered.remove(&member);
            incarnations.entry(member).or_insert([directory.incarnation].into());
            if volumes.insert(member, directory.volume).is_some_and(|last| last != directory.volume) {
                unaware.insert(member, inner.sent.get(&member).copied().unwrap_or_default());
            }
        });
    }

    /// Updates the loss tracking for one main loop iteration, and returns whether the other checks should
    /// run.
    ///
    /// # Panics
    /// Panics if a member with a replaced directory follows a leader, although all its peers knew the old
    /// directory.
    pub(crate) fn admits_turn(
        &self,
        member: MemberId,
        directory: Option<Directory>,
        status: &Status,
    ) -> bool {
        let (is_imposter, is_checked) = self.with(|inner| {
            let all = &mut inner.forgetting;
            if status.is_leader {
                all.leads(member, status, inner.entries.contains_key(&(status.committed, status.term)));
                // The self-vote of a member with undetected data loss counts only once it has won the
                // election.
                if all.candidacies.contains_key(&(member, status.term)) {
                    inner.votes.entry((member, status.term)).or_insert(member);
                    inner.sent.insert(member, status.term);
                }
            }
            let follows = status.leader.is_some() && !status.is_leader && all.unaware.contains_key(&member);
            (follows && directory.is_some_and(|own| !all.was_addressed(member, own)), all.waiver.is_none())
        });
        let how = || format!("member {member} follows {:?} in term {}", status.leader, status.term);
        assert!(!is_imposter || !is_checked, "{}", Promise::Imposters.broken(how()));
        is_checked
    }
}

impl Forgetting {
    pub(super) fn is_unaware(&self, member: MemberId) -> bool {
        self.unaware.contains_key(&member)
    }

    fn recorded_incarnation(&self, member: MemberId) -> Option<Incarnation> {
        self.addressed
            .range((member, None)..)
            .take_while(|((to, _), _)| *to == member)
            .find_map(|((_, it), _)| *it)
    }

    fn was_addressed(&self, member: MemberId, own: Directory) -> bool {
        let times = [None, Some(own.incarnation)].map(|expected| self.addressed.get(&(member, expected)));
        times.into_iter().flatten().any(|at| *at > own.opened_at)
    }

    fn leads(&mut self, member: MemberId, status: &Status, has_committed_in_term: bool) {
        if let Some(&spoken) = self.unaware.get(&member) {
            let log = self.candidacies.get(&(member, status.term)).copied().unwrap_or_default();
            if status.term <= spoken || Some(&log) < self.promised.get(&member) {
                return self
                    .waive(format!("member {member} leads in term {} with a log to {log:?}", status.term));
            }
            self.unaware.remove(&member);
        }
        if has_committed_in_term {
            self.promise(member, (status.term, status.committed));
        }
    }

    fn promise(&mut self, member: MemberId, log: LogEnd) {
        self.offered.remove(&member);
        let promised = self.promised.entry(member).or_default();
        *promised = log.max(*promised);
    }

    fn waive(&mut self, cause: String) {
        probe!("undetectable_loss");
        self.waiver.get_or_insert(cause);
        self.waived.notify_one();
    }
}

impl Inner {
    /// Returns the oldest entry that any log has had at `index`, up to `term`.
    fn oldest_entry(&self, index: u64, term: u64) -> Option<LogEnd> {
        self.entries.range((index, 0)..=(index, term)).next().map(|((_, term), _)| (*term, index))
    }

    /// Records the end of the log that a witness has started with. Data members reveal theirs by campaigning.
    pub(super) fn note_recovered_log(&mut self, member: MemberId, status: &Status) {
        if let Some(log) = self.oldest_entry(status.last_index, status.term).filter(|_| member.is_witness()) {
            self.forgetting.recovered.insert(member, log);
        }
    }

    /// Updates the loss tracking for an outgoing frame, and returns whether the other checks should run.
    pub(super) fn admits_frame(&mut self, message: &PeerMessage) -> bool {
        let (from, all) = (message.from, &mut self.forgetting);
        all.frames += 1;
        // Skip frames that do not show which incarnation the cluster has recorded. A member from before a
        // restore expects the old cluster's incarnations, and a `Claim` is addressed to the incarnation of
        // any sender.
        if all.survivor != Some(from) && !message.body.is_claim() {
            all.addressed.insert((message.to, message.to_incarnation), all.frames);
        }
        let spoken = all.unaware.get(&from).copied();
        let is_stale = |term| spoken.is_some_and(|spoken| term < spoken);
        let PeerBody::Raft(raft) = &message.body else {
            if message.body.as_read_index_in_term().is_some_and(|(_, term)| is_stale(term)) {
                all.waive(format!("member {from} confirms a read in an old term"));
            }
            return all.waiver.is_none();
        };
        if matches!(raft.kind, RaftMessageKind::PreVote | RaftMessageKind::Vote) {
            all.offered.insert(from, (raft.log_term, raft.index));
        }
        if raft.kind == RaftMessageKind::AppendResponse
            && !raft.reject
            && let Some(log) = self.oldest_entry(raft.index.min(raft.commit), raft.term)
        {
            let held = self.forgetting.holds_committed.entry(from).or_default();
            *held = log.max(*held);
        }
        let all = &mut self.forgetting;
        let is_broken = match raft.kind {
            _ if raft.reject => false,
            RaftMessageKind::Vote => {
                all.candidacies.insert((from, raft.term), (raft.log_term, raft.index));
                // With undetected data loss, a candidate's self-vote counts only if it wins.
                return spoken.is_none() && all.waiver.is_none();
            }
            RaftMessageKind::VoteResponse if all.survivor == Some(message.to) => true,
            RaftMessageKind::VoteResponse if spoken.is_some() => {
                is_stale(raft.term)
                    || self.votes.get(&(from, raft.term)).is_some_and(|first| *first != message.to)
                    || all.candidacies.get(&(message.to, raft.term)) < all.promised.get(&from)
            }
            RaftMessageKind::AppendResponse if self.entries.contains_key(&(raft.index, raft.term)) => {
                all.promise(from, (raft.term, raft.index));
                // The member has caught up with all entries committed before this term.
                if spoken.is_some_and(|spoken| raft.term > spoken) {
                    all.unaware.remove(&from);
                }
                is_stale(raft.term)
            }
            RaftMessageKind::AppendResponse | RaftMessageKind::HeartbeatResponse => is_stale(raft.term),
            _ => false,
        };
        if is_broken {
            all.waive(format!("member {from} sends {} a {:?} in term {}", message.to, raft.kind, raft.term));
        }
        all.waiver.is_none()
    }
}
