//! This member's view of each of its peers.

use super::condition::DiskWork;
use super::link::Link;
use super::role::Role;
use super::slow_disk::SlowDisk;
use super::timing::Timing;
use crate::ids::MemberId;
use crate::membership::Member;
use crate::peer_message::{Protocol, Report};
use crate::time::Time;
use std::collections::BTreeMap;

/// A peer's state. Everything except `role` and `heard_at` is reset when the leader changes.
#[derive(Debug, Default)]
pub(super) struct Peer {
    /// The peer's role, or `None` if this member has not applied its addition yet.
    role: Option<Role>,
    heard_at: Option<Time>,
    pub(super) protocol: Protocol,
    /// When the peer last reported `protocol`.
    pub(super) reported_at: Time,
    pub(super) link: Link,
    /// The peer's last report. Only the leader stores it.
    pub(super) report: Option<Report>,
    /// Since when the peer has had a higher priority than this leader and been equally healthy.
    pub(super) preferred_since: Option<Time>,
    /// The number of snapshots withheld from the peer because of its protocol.
    pub(super) withheld_snapshots: u32,
    /// The number of failed snapshots since the last one that was delivered.
    pub(super) failed_snapshots: u32,
    pub(super) next_snapshot_at: Time,
    pub(super) disk: SlowDisk,
}

impl Peer {
    pub(super) fn is_full(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.is_full)
    }

    pub(super) fn wal_ms(&self) -> Option<u64> {
        self.report.as_ref().map(|report| report.latency_ms[DiskWork::Wal as usize])
    }

    pub(super) fn priority(&self) -> u64 {
        self.report.as_ref().map_or(0, |report| report.priority)
    }
}

#[derive(Debug)]
pub(crate) struct Peers {
    me: MemberId,
    timing: Timing,
    all: BTreeMap<MemberId, Peer>,
    leader_changed_at: Time,
    /// The earliest time from which `are_all_silent` measures silence. Earlier silence may be due to a pause
    /// of this process, or has already been handled.
    pub(super) listening_since: Time,
}

impl Peers {
    pub(super) fn new(me: MemberId, timing: Timing) -> Peers {
        Peers { me, timing, all: BTreeMap::new(), leader_changed_at: Time::ZERO, listening_since: Time::ZERO }
    }

    pub(crate) fn set_members(&mut self, members: &BTreeMap<MemberId, Member>) {
        self.all.retain(|id, peer| members.contains_key(id) || peer.role.is_none());
        for member in members.values().filter(|member| member.id != self.me) {
            self.all.entry(member.id).or_default().role = Some(Role::of(member));
        }
    }

    pub(super) fn leader_changed(&mut self, now: Time) {
        (self.leader_changed_at, self.listening_since) = (now, now);
        self.all.retain(|_, peer| peer.role.is_some());
        for peer in self.all.values_mut() {
            *peer = Peer { role: peer.role, heard_at: peer.heard_at, ..Peer::default() };
        }
    }

    pub(crate) fn heard(&mut self, now: Time, member: MemberId) {
        self.entry(member).heard_at = Some(now);
    }

    /// Whether `member` is this member, or a message from it arrived within the last election timeout.
    pub(crate) fn is_alive(&self, now: Time, member: MemberId) -> bool {
        let heard_at = self.get(member).and_then(|peer| peer.heard_at);
        member == self.me || heard_at.is_some_and(|at| now.ms_since(at) < self.timing.election_ms)
    }

    /// Whether the member is alive, and has not reported a WAL so slow that it cannot contribute to a quorum.
    pub(crate) fn is_working(&self, now: Time, member: MemberId) -> bool {
        let is_hung = |report: &Report| {
            report.is_stalled && report.latency_ms[DiskWork::Wal as usize] >= self.timing.election_ms
        };
        self.is_alive(now, member)
            && !self.get(member).and_then(|peer| peer.report.as_ref()).is_some_and(is_hung)
    }

    /// I27: whether this leader has received nothing from the member for `silence_ms`, counted from its
    /// election at the earliest.
    pub(crate) fn is_silent(&self, now: Time, member: MemberId) -> bool {
        let heard_at = self.get(member).and_then(|peer| peer.heard_at);
        let since = heard_at.unwrap_or_default().max(self.leader_changed_at);
        member != self.me && now.ms_since(since) >= self.timing.silence_ms
    }

    pub(super) fn are_all_silent(&self, now: Time) -> bool {
        let last = self.iter().filter_map(|(_, peer)| peer.heard_at).fold(self.listening_since, Time::max);
        now.ms_since(last) >= self.timing.quorum_check_ms
    }

    /// Whether messages pass in both directions.
    pub(super) fn is_reachable(&self, now: Time, member: MemberId) -> bool {
        self.is_alive(now, member) && self.get(member).is_some_and(|peer| !peer.link.is_dead())
    }

    /// Whether this member and the voters that pass the test are a quorum.
    pub(super) fn has_quorum(&self, test: impl Fn(&Peer) -> bool) -> bool {
        self.count_voters(test) + 1 >= self.quorum()
    }

    pub(super) fn count_voters(&self, test: impl Fn(&Peer) -> bool) -> usize {
        self.with_role(Role::votes).filter(|(_, peer)| test(peer)).count()
    }

    /// The quorum size, assuming that this member is a voter.
    pub(super) fn quorum(&self) -> usize {
        self.count_voters(|_| true).div_ceil(2) + 1
    }

    /// Whether this boot of the member is known to run release 0.1.1 or later. The reported protocol is not
    /// sufficient, because it could predate a downgrade.
    pub(crate) fn has_reported_boot(&self, member: MemberId, boot: u32) -> bool {
        self.get(member).and_then(|peer| peer.report.as_ref()).is_some_and(|report| report.boot == Some(boot))
    }

    /// Whether all peers support the protocol. A member that still responds to Raft, but no longer to probes,
    /// may have been rolled back to an earlier release.
    pub(super) fn all_support(&self, protocol: Protocol) -> bool {
        self.iter().all(|(_, peer)| {
            let expires_at = peer.reported_at.plus_ms(self.timing.patience_ms);
            peer.protocol >= protocol && peer.heard_at.is_none_or(|heard_at| heard_at <= expires_at)
        })
    }

    pub(crate) fn has_witness(&self) -> bool {
        self.me.is_witness() || self.with_role(|role| !role.holds_data()).next().is_some()
    }

    pub(crate) fn ids(&self, test: fn(Role) -> bool) -> Vec<MemberId> {
        self.with_role(test).map(|(id, _)| id).collect()
    }

    pub(super) fn with_role(&self, test: fn(Role) -> bool) -> impl Iterator<Item = (MemberId, &Peer)> {
        self.all.iter().filter(move |(_, peer)| peer.role.is_some_and(test)).map(|(id, peer)| (*id, peer))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (MemberId, &Peer)> {
        self.with_role(|_| true)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (MemberId, &mut Peer)> {
        self.all.iter_mut().filter(|(_, peer)| peer.role.is_some()).map(|(id, peer)| (*id, peer))
    }

    pub(super) fn get(&self, member: MemberId) -> Option<&Peer> {
        self.all.get(&member)
    }

    pub(super) fn entry(&mut self, member: MemberId) -> &mut Peer {
        self.all.entry(member).or_default()
    }
}
