//! Whether this member's state is the one that the others have (I5).
//!
//! At every so many entries each member tells the others the hash of its state there, and at the last one when nothing has
//! followed it for an election timeout: a cluster that rests has compared all that it holds. One that finds a majority of the
//! voters against it ends, before it has served for long what the cluster does not hold. Where no majority agrees, nobody
//! knows whose state is right: the leader raises the CORRUPT alarm, and nothing is written until an operator has decided
//! (etcd's answer to the same).
//!
//! Hashes are kept for a while, so that it does not matter who comes to an entry first. Members of different releases are compared
//! too, so what the hash covers may change only with the cluster version.

use super::Engine;
use crate::effects::Diverged;
use crate::ids::MemberId;
use crate::peer_message::PeerBody;
use crate::request::AlarmKind;
use crate::snapshot::meta_of;
use crate::state::FIRST_INDEX;
use crate::time::Time;
use std::collections::BTreeMap;

/// Hashes are told of entries whose index is a multiple of this. One takes some ten microseconds.
pub(super) fn compared_each_entries() -> u64 {
    tunable!(HashIntervalEntries, 64)
}

/// Hashes are kept of entries so far from the last one applied here, before it and behind it.
fn kept_entries() -> u64 {
    64 * compared_each_entries()
}

/// What members have told of their states, this one among them.
#[derive(Debug, Default)]
pub(super) struct ToldHashes {
    by_index: BTreeMap<u64, BTreeMap<MemberId, u128>>,
    /// The newest of this member's own.
    newest: Option<(u64, u128)>,
    /// When that was made.
    newest_at: Time,
    /// When the last entry was applied.
    applied_at: Time,
    /// When the others are told of the newest next.
    due_at: Time,
}

impl Engine {
    /// An entry was applied.
    pub(super) fn note_own_hash(&mut self) {
        self.told_hashes.applied_at = self.now;
        let index = self.state.applied().0;
        if index.is_multiple_of(compared_each_entries()) {
            self.keep_own_hash(index);
        }
    }

    /// The last entry is compared once nothing has followed it for an election timeout, whatever its index. Members begin alike.
    pub(super) fn note_quiet(&mut self) {
        let (index, told) = (self.state.applied().0, &self.told_hashes);
        let is_quiet = self.now.ms_since(told.applied_at) >= self.config.election_timeout_ms;
        if is_quiet && index > FIRST_INDEX && told.newest.is_none_or(|(newest, _)| newest < index) {
            self.keep_own_hash(index);
        }
        if is_quiet && index == self.raft.committed() {
            self.record_commit();
        }
    }

    fn keep_own_hash(&mut self, index: u64) {
        let hash = self.state.hash();
        let hashes = &mut self.told_hashes;
        hashes.by_index = hashes.by_index.split_off(&index.saturating_sub(kept_entries()));
        hashes.by_index.entry(index).or_default().insert(self.config.member, hash);
        hashes.newest = Some((index, hash));
        (hashes.newest_at, hashes.due_at) = (self.now, self.now);
        self.compare_hashes(index);
    }

    /// The others hear of the newest entry alone, as a member that catches up comes by many; and they hear of it again, ever
    /// less often, until there is another one: a message may get lost, the first ones after a start above all.
    pub(super) fn tell_own_hash(&mut self) {
        let Some((index, hash)) = self.told_hashes.newest.filter(|_| self.told_hashes.due_at <= self.now)
        else {
            return;
        };
        let told_for_ms = self.now.ms_since(self.told_hashes.newest_at);
        self.told_hashes.due_at = self.now.plus_ms(told_for_ms.max(self.config.election_timeout_ms));
        let members = self.state.members();
        // One that was removed has nobody to tell.
        let is_member = members.contains_key(&self.config.member);
        let others = members.keys().copied();
        let others = others.filter(|id| is_member && *id != self.config.member && self.is_compared(*id));
        for other in others.collect::<Vec<_>>() {
            self.send(other, PeerBody::StateHash { index, hash });
        }
    }

    fn is_compared(&self, member: MemberId) -> bool {
        !member.is_witness() && !self.is_witness()
    }

    /// Another member tells its own.
    pub(super) fn on_state_hash(&mut self, from: MemberId, index: u64, hash: u128) {
        if index.abs_diff(self.state.applied().0) > kept_entries() {
            return;
        }
        let told = self.told_hashes.by_index.entry(index).or_default();
        let is_news = told.insert(from, hash) != Some(hash);
        let Some(own) = told.get(&self.config.member).copied().filter(|_| is_news) else { return };
        // It comes there late, and may have missed what it was told.
        if self.now.ms_since(self.told_hashes.newest_at) >= self.config.election_timeout_ms {
            self.send(from, PeerBody::StateHash { index, hash: own });
        }
        self.compare_hashes(index);
    }

    /// Another state came from the leader: what was told of entries up to there is of no account.
    pub(super) fn forget_hashes(&mut self, index: u64) {
        self.told_hashes.by_index = self.told_hashes.by_index.split_off(&(index + 1));
        (self.told_hashes.newest, self.told_hashes.applied_at) = (None, self.now);
    }

    /// Whether the leader has this hash at `index`, and has had another state than this member at any index.
    pub(super) fn is_hash_of_differing_leader(&self, index: u64, hash: u128) -> bool {
        let (all, Some(leader)) = (&self.told_hashes.by_index, self.raft.leader()) else { return false };
        let mut pairs = all.values().filter_map(|told| told.get(&leader).zip(told.get(&self.config.member)));
        all.get(&index).and_then(|told| told.get(&leader)) == Some(&hash)
            && pairs.any(|(theirs, own)| theirs != own)
    }

    fn compare_hashes(&mut self, index: u64) {
        // The difference is known, and the majority need not be right.
        if self.conflict.is_some() {
            return;
        }
        let told = &self.told_hashes.by_index[&index];
        let own = told[&self.config.member];
        let Some((other, hash)) = told.iter().find(|(_, hash)| **hash != own) else { return };
        let (other, hash) = (*other, *hash);
        let mut voters = meta_of(&self.state).voters;
        voters.retain(|voter| !voter.is_witness());
        let have = |hash: u128| voters.iter().filter(|voter| told.get(voter) == Some(&hash)).count();
        let is_majority = |hash: &u128| have(*hash) > voters.len() / 2;
        if let Some(majority) = told.values().copied().find(is_majority) {
            if majority == own {
                self.refuse(
                    other,
                    format!(
                        "its state has diverged from the majority at entry {index}: its hash is {hash:032x}, \
                         the majority has {own:032x}"
                    ),
                );
            } else {
                let have = have(majority);
                self.effects.diverged = Some(Diverged { index, own, majority, have, voters: voters.len() });
            }
            return;
        }
        let may_tell =
            |voter: &&MemberId| self.cluster.peers.is_alive(self.now, **voter) && self.is_compared(**voter);
        let all_told = voters.iter().filter(may_tell).all(|voter| told.contains_key(voter));
        if self.raft.is_leader() && all_told && !self.state.has_alarm(AlarmKind::Corrupt) {
            self.refuse(
                other,
                format!(
                    "its state hash at entry {index} is {hash:032x}, the local hash is {own:032x}, and neither \
                     has a majority: raising the CORRUPT alarm; see docs/disaster-recovery.md#corrupt-alarm"
                ),
            );
            // Whose state is wrong is not known: etcd names member 0 then.
            self.raise_alarm_for(MemberId(0));
        }
    }
}
