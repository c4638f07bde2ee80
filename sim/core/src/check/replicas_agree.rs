//! Checks that all members have the same state at every applied index, whether they reached it by applying
//! entries, by recovering from a local snapshot and the log, or by installing a peer's snapshot.
//!
//! The check runs on every loop iteration of every member, so it finds a divergence at the entry that caused
//! it.

use super::auth_history::AuthHistory;
use super::leases::Clocks;
use super::lineage::{Descent, Lineage};
use super::membership::Memberships;
use super::promise::Promise;
use super::raft::{Directory, Raft, Received};
use super::witness;
use crate::trace::Trace;
use detcd_engine::cluster::TWO_HISTORIES;
use detcd_engine::effects::Effects;
use detcd_engine::engine::Status;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::InitialCluster;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::RaftMessageKind;
use detcd_engine::time::Time;
use server_sim::member::Observer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The state hashes that all members have reported. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct ReplicasAgree {
    inner: Arc<Mutex<Inner>>,
    raft: Raft,
    clocks: Clocks,
    auth: AuthHistory,
    lineage: Lineage,
}

#[derive(Debug, Default)]
struct Inner {
    /// By index: the hash and the member that reported it first.
    states: BTreeMap<u64, (u128, String)>,
    /// The leader of each term.
    leaders: BTreeMap<u64, String>,
    memberships: Memberships,
    compared: u64,
    snapshots_sent: usize,
    /// The hashes of the states in forged snapshots.
    forbidden: BTreeSet<u128>,
}

impl ReplicasAgree {
    pub(crate) fn founded_by(&self, cluster: &InitialCluster) {
        self.raft.founded_by(cluster);
        self.lock().memberships.report(0, &Vec::from_iter(cluster.members.values().cloned()));
    }

    pub(crate) fn membership(&self) -> Memberships {
        self.lock().memberships.clone()
    }

    /// Returns the Raft checker.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Returns the record of how far the members' clocks ran ahead.
    pub fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// Returns the history of users and roles.
    pub fn auth(&self) -> &AuthHistory {
        &self.auth
    }

    /// How often a member's state was compared with another's.
    pub fn compared(&self) -> u64 {
        self.lock().compared
    }

    /// How many snapshot transfers members have begun.
    pub(crate) fn snapshots_sent(&self) -> usize {
        self.lock().snapshots_sent
    }

    /// The newest index that any member has applied.
    pub fn newest(&self) -> u64 {
        self.lock().states.keys().next_back().copied().unwrap_or(0)
    }

    /// Registers a forged state, which no member may adopt.
    pub fn forbid_state(&self, hash: u128) {
        self.lock().forbidden.insert(hash);
    }

    /// Records a member's state hash at `index`.
    ///
    /// # Panics
    /// Panics if another member reported a different hash, or if the state is forged.
    pub fn report_state(&self, member: &str, index: u64, hash: u128) {
        let mut inner = self.lock();
        let is_made_up = inner.forbidden.contains(&hash);
        let (first_hash, first) =
            inner.states.entry(index).or_insert_with(|| (hash, member.to_owned())).clone();
        inner.compared += u64::from(first != member);
        drop(inner);
        let adopted = || format!("{member} has adopted one at {index}");
        assert!(!is_made_up, "{}", Promise::Planted.broken(adopted()));
        let how = || format!("at {index} {first} has {first_hash:032x} and {member} has {hash:032x}");
        assert!(first_hash == hash, "{}", Promise::ReplicasAgree.broken(how()));
    }

    /// Records that `member` is the leader in `term`.
    ///
    /// # Panics
    /// Panics if the term already has another leader.
    pub fn leads(&self, member: &str, term: u64) {
        let leader = self.lock().leaders.entry(term).or_insert_with(|| member.to_owned()).clone();
        let how = || format!("in term {term} there are {leader} and {member}");
        assert!(leader == member, "{}", Promise::OneLeader.broken(how()));
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no panic while it is held")
    }
}

/// Observes one boot of one member.
#[derive(Debug)]
pub struct MemberObserver {
    id: MemberId,
    place: usize,
    member: String,
    agreement: ReplicasAgree,
    trace: Trace,
    directory: Option<Directory>,
    last: Mutex<Option<Last>>,
    descent: Mutex<Option<Descent>>,
    received: Mutex<Received>,
}

/// The status of a member after its last loop iteration.
#[derive(Clone, Copy, Debug, Default)]
struct Last {
    term: u64,
    committed: u64,
    applied: u64,
    is_leader: bool,
    /// Whether this process has received evidence from a leader that its log lacks entries.
    knows_of_loss: bool,
    /// The last observed offset of the member's clock from true time, in milliseconds.
    clock_offset_ms: i64,
}

/// Smaller clock gains are treated as rounding, because clocks have millisecond resolution.
const CLOCK_GAIN_MIN_MS: i64 = 3;

impl MemberObserver {
    /// Creates an observer for the member with this ID, index and name.
    pub fn new(
        id: MemberId,
        place: usize,
        member: String,
        agreement: ReplicasAgree,
        trace: Trace,
    ) -> MemberObserver {
        let (last, descent, received) = Default::default();
        MemberObserver { id, place, member, agreement, trace, directory: None, last, descent, received }
    }

    pub(crate) fn in_directory(self, directory: Directory) -> MemberObserver {
        MemberObserver { directory: Some(directory), ..self }
    }

    fn check_lineage(&self, effects: &Effects, status: &Status) -> Result<(), String> {
        let Some(Directory { volume, incarnation, has_corrupt_files, .. }) = self.directory else {
            return Ok(());
        };
        let mut descent = self.descent.lock().expect("no panic while it is held");
        let descent = descent.get_or_insert_with(|| {
            self.agreement.lineage.follow((volume, incarnation), has_corrupt_files, status.committed)
        });
        let installed = effects.installed.as_ref().map(|installed| installed.index);
        effects.applied.iter().try_for_each(|node| descent.reaches(*node, installed == Some(node.0)))
    }

    /// I28: checks that a member that has detected missing entries neither votes nor campaigns.
    fn require_no_vote(&self, effects: &Effects) {
        let is_vote = |message: &&PeerMessage| {
            matches!(&message.body, PeerBody::Raft(raft)
                if !raft.reject && [RaftMessageKind::Vote, RaftMessageKind::VoteResponse].contains(&raft.kind))
        };
        let after_writes = effects.persist.iter().flat_map(|persist| &persist.then_send);
        if let Some(vote) = effects.send.iter().chain(after_writes).find(is_vote) {
            panic!("{}", Promise::NoVoteAfterLoss.broken(format!("{} sent {vote:?}", self.member)));
        }
    }

    /// Returns the clock's new offset, and records any gain since the last loop iteration for the lease
    /// checker.
    fn update_clock_offset(&self, now: Time, before_ms: Option<i64>) -> i64 {
        let truth = crate::clock::simulated_now();
        let truth_ms = i64::try_from(truth.as_millis()).expect("a run is short");
        let offset_ms = now.as_ms().cast_signed() - truth_ms;
        let Some(before_ms) = before_ms else { return offset_ms };
        let ahead_ms = offset_ms - before_ms;
        if ahead_ms >= CLOCK_GAIN_MIN_MS {
            let by = Duration::from_millis(ahead_ms.unsigned_abs());
            self.agreement.clocks().ran_ahead(truth, by);
        }
        if (0..CLOCK_GAIN_MIN_MS).contains(&ahead_ms) { before_ms } else { offset_ms }
    }
}

/// Observes a process on a copy of another machine's volume.
#[derive(Debug)]
pub(crate) struct CopyObserver(pub(crate) ReplicasAgree);

impl Observer for CopyObserver {
    fn turn(&self, _: Time, effects: &Effects, status: &Status) {
        let voters = || self.0.membership().at(status.applied).iter().filter(|it| !it.is_learner).count();
        if status.is_leader && !effects.send.is_empty() && voters() == 1 {
            self.0.raft().copy_leads(status.term);
        }
    }
}

impl Observer for MemberObserver {
    fn receives(&self, message: &PeerMessage) {
        if let Some(directory) = self.directory {
            self.received.lock().expect("no panic while it is held").note(message, directory.incarnation);
        }
    }

    fn turn(&self, now: Time, effects: &Effects, status: &Status) {
        let mut last = self.last.lock().expect("no panic while it is held");
        if let (None, Some(directory)) = (&*last, self.directory) {
            self.agreement.raft().opens(self.id, directory);
        }
        witness::check_turn(self.id, effects, status);
        if let Err(broken) = self.check_lineage(effects, status) {
            panic!("{broken} ({})", self.member);
        }
        let members = || self.agreement.membership().at(status.applied).to_vec();
        let proof = self.received.lock().expect("no panic while it is held").take_proof(status, members);
        if !self.agreement.raft().admits_turn(self.id, self.directory, status) {
            return;
        }
        // A data directory from before a restore has a divergent history, so its member may raise the alarm
        // against itself.
        let is_explained =
            || status.alarms.iter().any(|alarm| self.agreement.raft().is_survivor(alarm.member));
        let how = format_args!("{} has the alarm", self.member);
        assert!(
            !status.alarms.contains(&TWO_HISTORIES) || is_explained(),
            "{}",
            Promise::NoFalseAlarm.broken(how)
        );
        let knew_of_loss = last.is_some_and(|last| last.knows_of_loss);
        if knew_of_loss {
            self.require_no_vote(effects);
        } else if let Some(commit) = proof.filter(|_| effects.log_lost.is_none()) {
            let how = format!("{} ignored a heartbeat that commits {commit}", self.member);
            panic!("{}", Promise::LossNoticed.broken(how));
        }
        if let Some(members) =
            effects.members.as_ref().filter(|_| !self.id.is_witness() && status.applied > 0)
        {
            self.agreement.lock().memberships.report(status.applied, members);
        }
        for (index, hash) in &effects.applied {
            self.trace.event(&self.member, format_args!("has applied {index}: {hash:032x}"), &[]);
            self.agreement.report_state(&self.member, *index, *hash);
        }
        self.agreement.lock().snapshots_sent +=
            effects.send_snapshots.iter().filter(|snapshot| !snapshot.message.to.is_witness()).count();
        if status.is_leader {
            self.agreement.leads(&self.member, status.term);
        }
        if last.is_none() {
            if self.directory.is_some_and(|directory| directory.is_damaged) {
                self.agreement.raft().forget_candidacies(self.id, &self.member, status.term);
            }
            self.agreement.raft().starts_with(&self.member, self.agreement.membership().at(status.applied));
            // This must precede the check of the loop iteration, in which a sole voter may already lead and
            // accept commands.
            self.agreement.raft().recovers(self.id, &self.member, status);
        }
        if !self.id.is_witness() {
            self.agreement.raft().turn(&self.member, effects, status);
            self.agreement.auth().turn(self.place, effects, status);
        }
        let Status { term, committed, applied, is_leader, .. } = *status;
        let clock_offset_ms = self.update_clock_offset(now, last.map(|last| last.clock_offset_ms));
        let knows_of_loss = knew_of_loss || effects.log_lost.is_some();
        let is = Last { term, committed, applied, is_leader, knows_of_loss, clock_offset_ms };
        let was = last.replace(is).unwrap_or_default();
        match (was.is_leader, is_leader) {
            (false, true) => self.trace.begins(&self.member, "leads", format_args!("leads in term {term}")),
            (true, false) => self.trace.ends(&self.member, "leads", format_args!("follows in term {term}")),
            _ => {}
        }
        let grows = term >= was.term && committed >= was.committed && applied >= was.applied;
        let how = format_args!("{} went from {was:?} to {is:?}", self.member);
        assert!(grows && applied <= committed, "{}", Promise::Monotone.broken(how));
    }
}
