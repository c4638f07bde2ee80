//! I5: compares this member's state with those of the others.
//!
//! Members exchange their state hashes at regular indexes, and at the last entry once the cluster is idle. A
//! member that differs from a majority of the voters exits, and serves again only when a majority has the
//! same hash. If no hash has a majority, the leader raises the CORRUPT alarm, as in etcd.
//!
//! Members of different releases are compared too, so the inputs of the hash may change only with the cluster
//! version.

use super::{Action, Context};
use crate::config::Config;
use crate::effects::Diverged;
use crate::ids::MemberId;
use crate::peer_message::{PeerBody, Standing};
use crate::request::AlarmKind;
use crate::snapshot::meta_of;
use crate::state::FIRST_INDEX;
use crate::time::Time;
use std::collections::BTreeMap;

/// The number of entries between two hashes. Computing one takes about ten microseconds.
fn interval_entries() -> u64 {
    tunable!(HashIntervalEntries, 64)
}

/// How many entries before and after the applied index hashes are kept for, because members reach an entry at
/// different times.
fn retained_entries() -> u64 {
    64 * interval_entries()
}

#[derive(Debug, Default)]
pub(super) struct Hashes {
    /// The hashes by index and member, including this member's own.
    by_index: BTreeMap<u64, BTreeMap<MemberId, u128>>,
    /// This member's latest index and hash, and when it was computed.
    newest: Option<(u64, u128)>,
    newest_at: Time,
    applied_at: Time,
    /// When to send `newest` next.
    due_at: Time,
    pub(super) has_diverged: bool,
    is_exiting: bool,
}

impl Hashes {
    pub(super) fn on_applied(&mut self, cx: Context<'_>, is_isolated: bool, actions: &mut Vec<Action>) {
        self.applied_at = cx.now;
        if cx.state.applied().0.is_multiple_of(interval_entries()) {
            self.compute(cx, is_isolated, actions);
        }
    }

    pub(super) fn is_quiet(&self, now: Time, config: &Config) -> bool {
        now.ms_since(self.applied_at) >= config.election_timeout_ms
    }

    pub(super) fn tick(&mut self, cx: Context<'_>, is_isolated: bool, actions: &mut Vec<Action>) {
        let index = cx.state.applied().0;
        let is_new = index > FIRST_INDEX && self.newest.is_none_or(|(newest, _)| newest < index);
        if is_new && self.is_quiet(cx.now, cx.config) {
            self.compute(cx, is_isolated, actions);
        }
        self.send(cx, actions);
    }

    fn compute(&mut self, cx: Context<'_>, is_isolated: bool, actions: &mut Vec<Action>) {
        let (index, hash) = (cx.state.applied().0, cx.state.hash());
        self.by_index = self.by_index.split_off(&index.saturating_sub(retained_entries()));
        self.by_index.entry(index).or_default().insert(cx.config.member, hash);
        self.newest = Some((index, hash));
        (self.newest_at, self.due_at) = (cx.now, cx.now);
        if !is_isolated {
            self.compare(cx, index, actions);
        }
    }

    /// Sends only the newest hash, because a member that is catching up computes many. It is resent at
    /// growing intervals, because messages can be lost, especially after a start.
    pub(super) fn send(&mut self, cx: Context<'_>, actions: &mut Vec<Action>) {
        let Some((index, hash)) = self.newest.filter(|_| self.due_at <= cx.now) else { return };
        let age_ms = if self.has_diverged { 0 } else { cx.now.ms_since(self.newest_at) };
        self.due_at = cx.now.plus_ms(age_ms.max(cx.config.election_timeout_ms));
        let (me, members) = (cx.config.member, cx.state.members());
        let hash = PeerBody::StateHash { index, hash };
        for other in
            members.keys().filter(|id| members.contains_key(&me) && **id != me && cx.compares_with(**id))
        {
            actions.push(Action::Send(*other, hash.clone()));
            // The others may not resend their hashes for a long time, so send this member's history, which
            // prompts them to.
            if self.has_diverged {
                actions.push(Action::Send(*other, PeerBody::claim(&cx.claim(Standing::Member), false)));
            }
        }
    }

    pub(super) fn resend_to(&self, member: MemberId, actions: &mut Vec<Action>) {
        actions.extend(
            self.newest.map(|(index, hash)| Action::Send(member, PeerBody::StateHash { index, hash })),
        );
    }

    pub(super) fn on_hash(
        &mut self,
        cx: Context<'_>,
        (from, index, hash): (MemberId, u64, u128),
        is_isolated: bool,
        actions: &mut Vec<Action>,
    ) {
        if index.abs_diff(cx.state.applied().0) > retained_entries() {
            return;
        }
        let known = self.by_index.entry(index).or_default();
        let is_new = known.insert(from, hash) != Some(hash);
        let Some(own) = known.get(&cx.config.member).copied().filter(|_| is_new) else { return };
        // The sender has reached this entry late, and may have missed this member's hash.
        if cx.now.ms_since(self.newest_at) >= cx.config.election_timeout_ms {
            actions.push(Action::Send(from, PeerBody::StateHash { index, hash: own }));
        }
        // An isolated member is expected to differ, and the majority is not necessarily right.
        if !is_isolated {
            self.compare(cx, index, actions);
        }
    }

    /// Discards the hashes up to an installed snapshot, because they describe the replaced state.
    pub(super) fn on_installed(&mut self, cx: Context<'_>) {
        self.by_index = self.by_index.split_off(&(cx.state.applied().0 + 1));
        (self.newest, self.applied_at) = (None, cx.now);
    }

    fn compare(&mut self, cx: Context<'_>, index: u64, actions: &mut Vec<Action>) {
        let known = &self.by_index[&index];
        let own = known[&cx.config.member];
        let differing = known.iter().find(|(_, hash)| **hash != own);
        if differing.is_none() && !self.has_diverged {
            return;
        }
        let mut voters = meta_of(cx.state).voters;
        voters.retain(|voter| !voter.is_witness());
        let count = |hash: u128| voters.iter().filter(|voter| known.get(voter) == Some(&hash)).count();
        let majority = known.values().copied().find(|hash| count(*hash) > voters.len() / 2);
        self.has_diverged &= majority != Some(own) || self.is_exiting;
        let Some((&other, hash)) = differing else { return };
        let is_awaited = |voter: &MemberId| {
            cx.peers.is_alive(cx.now, *voter) && cx.compares_with(*voter) && !known.contains_key(voter)
        };
        match majority {
            Some(majority) if majority == own => {
                let reason = format!(
                    "its state has diverged from the majority at entry {index}: its hash is {hash:032x}, the majority has {own:032x}"
                );
                actions.push(Action::Log(other, reason));
            }
            Some(majority) => {
                (self.has_diverged, self.is_exiting) = (true, true);
                let (have, voters) = (count(majority), voters.len());
                actions.push(Action::Exit(Diverged { index, own, majority, have, voters }));
            }
            None if cx.raft.is_leader()
                && !voters.iter().any(is_awaited)
                && !cx.state.has_alarm(AlarmKind::Corrupt) =>
            {
                let reason = format!(
                    "its state hash at entry {index} is {hash:032x}, the local hash is {own:032x}, and neither has a majority: \
                     raising the CORRUPT alarm; see docs/disaster-recovery.md#corrupt-alarm"
                );
                // etcd uses member 0 when it cannot identify the corrupt member.
                actions.extend([Action::Log(other, reason), Action::RaiseAlarm(MemberId(0))]);
            }
            None => {}
        }
    }
}
