//! Exchanges probes and reports with the other members, and turns them into actions for the engine.
//!
//! Raft replaces a leader only when its messages stop, but a leader with a hung disk or slow links keeps
//! sending them. The leader therefore probes the other members once per election timeout, and at every check
//! while it suspects a local fault.

use super::condition::{Condition, DiskWork, Health};
use super::link::Link;
use super::peers::Peers;
use super::rejection::Rejection;
use super::role::Role;
use super::succession::{Evidence, Handover, Succession};
use super::timing::Timing;
use crate::config::Config;
use crate::ids::{CommandId, MemberId};
use crate::membership::MembershipChange;
use crate::peer_message::{Message, Probe, Protocol, Report};
use crate::raft::Driver;
use crate::time::Time;
use std::collections::BTreeSet;

/// The `Report::probed_at` of an unsolicited report.
const UNSOLICITED: Time = Time::ZERO;
/// The number of ignored probes after which a member that responds to Raft is assumed to run an earlier
/// release.
const IGNORED_PROBES_MAX: u32 = 20;

/// An action that the engine must carry out before it calls the coordinator again.
#[derive(Debug)]
pub(crate) enum Action {
    Send(MemberId, Message),
    /// Log that the member cannot participate, with the reason.
    Reject(MemberId, &'static str),
    /// Whether to campaign later than the others.
    SetCampaignDelayed(bool),
    /// Retain the log entries after this index, because some member needs them.
    RetainAfter(u64),
    /// Mark these members as slow, so that the witness takes their place in quorums.
    SetSlow(BTreeSet<MemberId>),
    HandOver(Handover),
    /// Resend a transfer request. Writes are blocked during a transfer, and the fault that caused it may also
    /// drop the message.
    RepeatTransfer {
        to: MemberId,
        /// Also resend the entries. This limits throughput, so it is used only for lossy links.
        resends_entries: bool,
    },
}

#[derive(Debug)]
pub(crate) struct Coordinator {
    timing: Timing,
    boot: u32,
    pub(crate) condition: Condition,
    pub(crate) peers: Peers,
    succession: Succession,
    ticks: u64,
    probe_at: Time,
    measures_links_until: Time,
    /// The current leader's last probe, which may be this member's own.
    leader_probe: Probe,
    /// The leader that has been notified of this member's full disk.
    full_disk_reported_to: Option<MemberId>,
    pub(crate) actions: Vec<Action>,
}

impl Coordinator {
    pub(crate) fn new(config: &Config, priority: u64) -> Coordinator {
        let timing = Timing::of(config);
        Coordinator {
            timing,
            boot: config.boot,
            condition: Condition::new(timing),
            peers: Peers::new(config.member, timing),
            succession: Succession::new(priority),
            ticks: 0,
            probe_at: Time::ZERO,
            measures_links_until: Time::ZERO,
            leader_probe: Probe::default(),
            full_disk_reported_to: None,
            actions: Vec::new(),
        }
    }

    /// Discards the measurements, because those taken under another leader do not apply to the new one.
    pub(crate) fn leader_changed(&mut self, now: Time) {
        self.peers.leader_changed(now);
        self.succession.leader_changed();
        (self.measures_links_until, self.leader_probe) = (Time::ZERO, Probe::default());
    }

    /// Runs the periodic health checks, if a tick is due. Call it before Raft's tick.
    pub(crate) fn tick(&mut self, now: Time, raft: &Driver) {
        if now < raft.next_tick_at() {
            return;
        }
        let late_ms = raft.tick_delay_ms(now);
        if late_ms >= self.timing.stall_ms {
            self.peers.listening_since = now;
        }
        // Consider a handover immediately, because Raft may depose this leader before the next check.
        if raft.is_leader() && self.peers.are_all_silent(now) {
            self.consider_handover(now, raft);
            self.peers.listening_since = now;
        }
        let is_waiting = raft.leader().is_some() && raft.last_index() > raft.committed();
        self.condition.note_commit_wait(now, is_waiting.then(|| raft.committed()));
        self.condition.note_leader(now, raft.leader().is_some(), raft.committed());
        self.ticks += 1;
        if !self.ticks.is_multiple_of(self.timing.check_ticks) {
            return;
        }
        let is_punctual = late_ms <= self.timing.check_delay_ms_max;
        self.peers.iter_mut().for_each(|(_, peer)| peer.link.score(is_punctual));
        self.update_campaign_delay(now);
        if raft.is_leader() {
            self.check_as_leader(now, raft, is_punctual);
        } else if self.is_measuring_links(now) {
            self.send_probes(now, raft, false, is_punctual);
        }
    }

    /// Whether this follower is measuring its links, which requires timely ticks.
    pub(crate) fn is_measuring_links(&self, now: Time) -> bool {
        now < self.measures_links_until
    }

    fn update_campaign_delay(&mut self, now: Time) {
        let Report { is_in_cooldown, is_full, is_stalled, is_damaged, .. } = self.report(now, now);
        self.actions.push(Action::SetCampaignDelayed(is_in_cooldown || is_full || is_stalled || is_damaged));
    }

    fn check_as_leader(&mut self, now: Time, raft: &Driver, is_punctual: bool) {
        let mut preferred = self.succession.preferred(now, &self.peers);
        let wants_links = !preferred.is_empty()
            || self.condition.is_wal_slow()
            || !self.peers.has_quorum(|peer| !peer.link.is_suspect());
        if now >= self.probe_at
            || wants_links
            || self.condition.is_disk_suspect(now)
            || self.peers.iter().any(|(_, peer)| peer.is_full())
        {
            self.send_probes(now, raft, wants_links, is_punctual);
        }
        preferred.retain(|member| self.evidence(now, raft).is_as_healthy(*member));
        for (member, peer) in self.peers.iter_mut() {
            peer.preferred_since = preferred.contains(&member).then(|| peer.preferred_since.unwrap_or(now));
        }
        let slow = self.peers.iter().filter(|(_, peer)| peer.disk.is_slow(now, &self.timing));
        self.actions.push(Action::SetSlow(slow.map(|(member, _)| member).collect()));
        self.succession.observe(now, &self.timing, &self.condition, &self.peers);
        if let Some((to, resends_entries)) = self.succession.unfinished() {
            self.actions.push(Action::RepeatTransfer { to, resends_entries });
        }
        self.consider_handover(now, raft);
    }

    /// Records whether the WAL has disk space. A leader that runs out considers a handover immediately,
    /// because writes would use up the rest of its WAL before the next check.
    pub(crate) fn on_log_room(&mut self, now: Time, raft: &Driver, has_room: bool) {
        self.condition.has_log_room = has_room;
        if !has_room {
            self.consider_handover(now, raft);
        }
    }

    fn consider_handover(&mut self, now: Time, raft: &Driver) {
        if raft.lead_transferee().is_none()
            && let Some(handover) = self.succession.decide(&self.evidence(now, raft))
        {
            assert!(raft.is_leader(), "{handover:?} by a member that does not lead in term {}", raft.term());
            self.succession.begin(now, &self.timing, handover);
            self.peers.iter_mut().for_each(|(_, peer)| peer.preferred_since = None);
            self.update_campaign_delay(now);
            self.actions.push(Action::HandOver(handover));
        }
    }

    /// The member to transfer leadership to when this leader stops or is removed. `None` on a follower.
    pub(crate) fn successor(&self, now: Time, raft: &Driver) -> Option<MemberId> {
        self.evidence(now, raft).best_successor()
    }

    fn evidence(&self, now: Time, raft: &Driver) -> Evidence<'_> {
        let Coordinator { timing, condition, peers, .. } = self;
        Evidence { now, timing, condition, peers, followers: raft.voting_followers() }
    }

    /// Reports a full disk immediately. Under load, the rest of the WAL would be used up before the next
    /// probe.
    pub(crate) fn announce_full_disk(&mut self, now: Time, raft: &Driver) {
        if raft.is_leader() {
            if !self.leader_probe.is_quorum_full && self.is_quorum_full(raft) {
                self.send_probes(now, raft, false, false);
            }
            return;
        }
        let leader = raft.leader().filter(|_| self.condition.is_full());
        if std::mem::replace(&mut self.full_disk_reported_to, leader) != leader
            && let Some(leader) = leader
        {
            self.actions.push(Action::Send(leader, Message::Report(self.report(now, UNSOLICITED))));
        }
    }

    /// Notifies the followers immediately when degraded mode begins or ends.
    pub(crate) fn announce_degraded_mode(&mut self, now: Time, raft: &Driver) {
        let is_degraded =
            raft.is_degraded().unwrap_or(self.condition.is_degraded) && self.peers.has_witness();
        if std::mem::replace(&mut self.condition.is_degraded, is_degraded) != is_degraded && raft.is_leader()
        {
            self.send_probes(now, raft, false, false);
        }
    }

    fn send_probes(&mut self, now: Time, raft: &Driver, wants_links: bool, is_scored: bool) {
        self.probe_at = now.plus_ms(self.timing.election_ms);
        let probe = Probe {
            sent_at: now,
            protocol: Protocol::CURRENT,
            needed_after: raft.needed_after(),
            wants_links,
            is_quorum_full: self.is_quorum_full(raft),
            leader_term: if raft.is_leader() { raft.term() } else { 0 },
            all_support_witness: self.all_support_witness(raft),
            is_degraded: self.condition.is_degraded,
            needed_revision: self
                .needed_revision(now, raft)
                .into_iter()
                .chain(self.condition.needed_revision)
                .min(),
        };
        if raft.is_leader() {
            self.leader_probe = probe;
            self.actions.push(Action::RetainAfter(probe.needed_after));
        }
        for (member, peer) in self.peers.iter_mut() {
            if is_scored {
                peer.link.probed(now);
            }
            self.actions.push(Action::Send(member, Message::Probe(probe)));
        }
    }

    pub(crate) fn on_probe(&mut self, now: Time, raft: &Driver, from: MemberId, probe: Probe) {
        if raft.leader() == Some(from) {
            self.leader_probe = probe;
            self.condition.is_degraded = probe.is_degraded;
            self.actions.push(Action::RetainAfter(probe.needed_after));
            if probe.wants_links {
                if !self.is_measuring_links(now) {
                    self.peers.iter_mut().for_each(|(_, peer)| peer.link = Link::default());
                }
                self.measures_links_until = now.plus_ms(self.timing.measuring_ms);
            }
        }
        self.actions.push(Action::Send(from, Message::Report(self.report(now, probe.sent_at))));
    }

    pub(crate) fn on_report(&mut self, now: Time, raft: &Driver, from: MemberId, report: Report) {
        let peer = self.peers.entry(from);
        (peer.protocol, peer.reported_at) = (report.protocol, now);
        if report.probed_at == UNSOLICITED {
            if raft.is_leader() {
                let is_full = report.is_full;
                peer.report.get_or_insert(report).is_full |= is_full;
            }
            return;
        }
        let is_obsolete = peer.report.as_ref().is_some_and(|last| last.probed_at > report.probed_at);
        // A time in the future means that the probe was sent before this member restarted.
        if is_obsolete || report.probed_at > now {
            return;
        }
        peer.link.answered(report.probed_at);
        if raft.is_leader() {
            peer.report = Some(report);
            self.compare_with_witness(now, raft, from);
            self.consider_handover(now, raft);
        }
    }

    fn compare_with_witness(&mut self, now: Time, raft: &Driver, member: MemberId) {
        let witness_ms = self.peers.with_role(|role| !role.holds_data()).find_map(|(_, peer)| peer.wal_ms());
        let peer = self.peers.entry(member);
        if let (Some(wal_ms), Some(witness_ms)) = (peer.wal_ms(), witness_ms) {
            let others_ms = witness_ms.max(self.condition.latency(DiskWork::Wal).worst_ms(now));
            peer.disk.note(now, &self.timing, raft.committed(), wal_ms, others_ms);
        }
    }

    fn report(&self, now: Time, probed_at: Time) -> Report {
        let is_measuring = self.is_measuring_links(now);
        let unreachable = self.peers.iter().filter(|(_, peer)| is_measuring && peer.link.is_dead());
        Report {
            probed_at,
            protocol: Protocol::CURRENT,
            latency_ms: DiskWork::ALL.map(|work| self.condition.latency(work).worst_ms(now)),
            is_full: self.condition.is_full(),
            is_stalled: DiskWork::ALL.into_iter().any(|work| self.condition.is_stalled(now, work)),
            is_in_cooldown: self.succession.is_in_cooldown(now),
            has_good_links: is_measuring && self.peers.has_quorum(|peer| peer.link.is_good()),
            is_damaged: self.condition.is_damaged,
            priority: self.succession.priority,
            unreachable: unreachable.map(|(member, _)| member).collect(),
            boot: Some(self.boot),
            has_ample_room: self.condition.has_ample_room,
            needed_revision: self.condition.needed_revision,
        }
    }

    /// The first revision that a watcher of another member needed at its last report.
    pub(crate) fn needed_revision(&self, now: Time, raft: &Driver) -> Option<i64> {
        if !raft.is_leader() {
            return self.leader_probe.needed_revision;
        }
        let alive = self.peers.iter().filter(|(member, _)| self.peers.is_alive(now, *member));
        alive.filter_map(|(_, peer)| peer.report.as_ref()?.needed_revision).min()
    }

    /// Whether all members are well below their space limits. Only valid on the leader. A member that is down
    /// is ignored unless it raised the alarm, so that an unrelated failure cannot keep writes blocked.
    pub(crate) fn all_have_room(&self, now: Time, raisers: &BTreeSet<MemberId>) -> bool {
        self.condition.has_ample_room
            && self.peers.with_role(Role::holds_data).all(|(member, peer)| {
                match self.peers.is_silent(now, member) {
                    true => !raisers.contains(&member),
                    false => peer.report.as_ref().is_some_and(|report| report.has_ample_room),
                }
            })
    }

    /// Whether committing a write would need a member whose disk is full. The rest of that member's WAL must
    /// be reserved for deletes.
    pub(crate) fn is_quorum_full(&self, raft: &Driver) -> bool {
        if !raft.is_leader() {
            return self.leader_probe.is_quorum_full;
        }
        let with_room =
            || self.peers.count_voters(|peer| !peer.is_full()) + usize::from(!self.condition.is_full());
        self.peers.iter().any(|(_, peer)| peer.is_full()) && with_room() < self.peers.quorum()
    }

    /// Whether a client that requires a leader may use this member. False if its WAL is hung and the cluster
    /// has committed entries without it.
    pub(crate) fn has_leader(&self, now: Time, raft: &Driver) -> bool {
        let is_left_behind =
            self.condition.is_hung(now, DiskWork::Wal) && raft.committed() > raft.persisted_index();
        raft.leader().is_some() && !is_left_behind
    }

    pub(crate) fn health(
        &self,
        now: Time,
        raft: &Driver,
        has_conflict: bool,
        is_out_of_space: bool,
    ) -> Health {
        Health {
            is_out_of_space,
            is_in_full_minority: is_out_of_space && !raft.is_leader() && !self.is_quorum_full(raft),
            has_old_leader: !self.leader_supports_replacement(raft),
            ..self.condition.health(now, has_conflict)
        }
    }

    pub(crate) fn leader_supports_replacement(&self, raft: &Driver) -> bool {
        raft.is_leader() || self.leader_probe.protocol >= Protocol::WITNESS
    }

    /// Whether this member may propose or forward the change. A cluster has at most one witness, and a leader
    /// of an earlier release would send it all data.
    pub(crate) fn admit_witness(&self, raft: &Driver, change: &MembershipChange) -> Result<(), Rejection> {
        if !matches!(change, MembershipChange::Add { id, .. } if id.is_witness()) {
            return Ok(());
        }
        if self.peers.has_witness() {
            return Err(Rejection::SecondWitness);
        }
        self.all_support_witness(raft).then_some(()).ok_or(Rejection::WitnessUnsupported)
    }

    fn all_support_witness(&self, raft: &Driver) -> bool {
        match raft.is_leader() {
            true => self.peers.all_support(Protocol::WITNESS),
            false => self.leader_probe.all_support_witness,
        }
    }

    /// Whether a command that arrived at `since` should keep waiting for a report from the boot that sent it.
    /// If so, the next check sends probes. The wait is limited, because earlier releases report no boot.
    pub(crate) fn awaits_report(&mut self, now: Time, command: CommandId, since: Time) -> bool {
        let awaits = now.ms_since(since) < self.timing.patience_ms
            && !self.peers.has_reported_boot(command.member, command.boot);
        if awaits {
            self.probe_at = now;
        }
        awaits
    }

    pub(crate) fn on_snapshot_sent(&mut self, now: Time, member: MemberId, is_delivered: bool) {
        let peer = self.peers.entry(member);
        peer.failed_snapshots = if is_delivered { 0 } else { peer.failed_snapshots.saturating_add(1) };
        peer.next_snapshot_at = now.plus_ms(self.timing.snapshot_retry_ms(peer.failed_snapshots));
    }

    /// Whether a snapshot may be sent to the member now. This also prevents earlier releases from joining a
    /// cluster that has a witness.
    pub(crate) fn admits_snapshot_for(&mut self, now: Time, member: MemberId) -> bool {
        let (has_witness, peer) = (self.peers.has_witness(), self.peers.entry(member));
        if !has_witness || peer.protocol >= Protocol::WITNESS {
            return now >= peer.next_snapshot_at;
        }
        self.probe_at = now;
        peer.withheld_snapshots = peer.withheld_snapshots.saturating_add(1);
        if peer.withheld_snapshots > IGNORED_PROBES_MAX {
            let reason = "its release does not support the witness of this cluster; upgrade it";
            self.actions.push(Action::Reject(member, reason));
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Member;
    use crate::memory_member::config;

    #[test]
    fn reported_protocol_expires_if_probes_are_ignored() {
        let (Coordinator { mut peers, timing, .. }, id) = (Coordinator::new(&config(1), 0), MemberId(2));
        peers.set_members(&[(id, Member::new(id, Vec::new(), false))].into());
        assert!(!peers.all_support(Protocol::WITNESS));
        let (peer, reported_at) = (peers.entry(id), Time::from_ms(60_000));
        (peer.protocol, peer.reported_at) = (Protocol::WITNESS, reported_at);
        for (age_ms, expected) in [(timing.patience_ms, true), (timing.patience_ms + 1, false)] {
            peers.heard(reported_at.plus_ms(age_ms), id);
            assert_eq!(peers.all_support(Protocol::WITNESS), expected, "after {age_ms} ms");
        }
    }

    #[test]
    fn failed_snapshots_are_retried_at_growing_intervals() {
        let (mut cluster, member, mut attempts_ms) =
            (Coordinator::new(&config(1), 0), MemberId(2), Vec::new());
        for now in (0..33_000).step_by(100).map(Time::from_ms) {
            if cluster.admits_snapshot_for(now, member) {
                attempts_ms.push(now.as_ms());
                cluster.on_snapshot_sent(now, member, now.as_ms() == 32_800);
            }
        }
        assert_eq!(attempts_ms, [0, 100, 200, 400, 800, 1600, 3200, 6400, 12_800, 22_800, 32_800, 32_900]);
    }
}
