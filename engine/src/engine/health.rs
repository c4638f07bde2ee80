//! Measures this member's disk and links, and exchanges the results with the other members.
//!
//! Raft replaces a leader only when it falls silent, and a leader with a hung disk or slow links does not. So the leader
//! probes the others, once per election timeout, and at every check while it suspects itself. `handover` compares their
//! reports with its own measurements. The outcome only chooses who leads, so a wrong clock cannot affect safety.

mod handover;
mod latency;
mod link;
mod message;
mod priority;
mod support;

use super::Engine;
use crate::ids::{MemberId, PersistId};
use crate::interface::{DiskWaits, DiskWork};
use crate::time::Time;
use handover::Handovers;
use latency::Latency;
use link::Link;
use message::{Message, Probe, Report, WitnessStatus};
use priority::Priority;
use std::collections::{BTreeMap, VecDeque};
use support::Support;

/// The least time between checks, and so the least round trip that counts as late. Scheduling alone causes shorter delays.
const CHECK_MS_MIN: u64 = 100;
/// A WAL whose writes take this long is compared with the others.
const SLOW_WAL_MS: u64 = 50;
/// In election timeouts: how long a follower measures its links after the leader asked for that.
const MEASURE_TIMEOUTS: u64 = 5;
/// In election timeouts: how long a checkpoint may take while nothing waits for it.
const CHECKPOINT_TIMEOUTS: u64 = 5;
/// In election timeouts: how long a read for a follower may take.
const CATCH_UP_TIMEOUTS: u64 = 2;
/// In election timeouts: how long a WAL write may take on a member that is ready.
const HUNG_TIMEOUTS: u64 = 3;

/// `Report::probed_at` of a report that answers no probe.
const UNASKED: Time = Time::ZERO;

#[derive(Debug, Default)]
pub(super) struct Health {
    /// Indexed by `DiskWork`.
    latency: [Latency; 4],
    catch_up_read: Option<u64>,
    /// The writes in flight that have records. The others only order messages.
    writes: VecDeque<PersistId>,
    ticks: u64,
    probe_at: Time,
    measures_links_until: Time,
    links: BTreeMap<MemberId, Link>,
    reports: BTreeMap<MemberId, Report>,
    handovers: Handovers,
    /// The leader's last probe said that the members with free disk space are no quorum.
    is_quorum_full: bool,
    /// The leader that was told that this member's disk is full.
    told_of_full_disk: Option<MemberId>,
    pub(super) is_damaged: bool,
    /// Commits depend on the witness. A leader keeps its predecessor's verdict until it has its own.
    pub(super) is_degraded: bool,
    /// `Output::is_stale`.
    pub(super) is_stale: bool,
    priority: Priority,
    support: Support,
}

impl Health {
    pub(super) fn new(priority: u64) -> Health {
        let mut health = Health::default();
        health.priority.own = priority;
        health
    }

    pub(super) fn of(&mut self, work: DiskWork) -> &mut Latency {
        &mut self.latency[work as usize]
    }

    pub(super) fn write_began(&mut self, now: Time, id: PersistId) {
        self.writes.push_back(id);
        self.of(DiskWork::Wal).begin(now);
    }

    /// The writes that remain share the next sync, which begins now.
    pub(super) fn write_ended(&mut self, now: Time, id: PersistId) {
        let done = self.writes.partition_point(|write| *write <= id);
        if done > 0 {
            self.writes.drain(..done);
            self.of(DiskWork::Wal).end(now);
        }
        if !self.writes.is_empty() {
            self.of(DiskWork::Wal).begin(now);
        }
    }

    /// What was measured under another leader says nothing about this one.
    pub(super) fn leader_changed(&mut self) {
        self.links.clear();
        self.reports.clear();
        self.measures_links_until = Time::ZERO;
        self.is_quorum_full = false;
        self.handovers.leader_changed();
        self.priority.healthy_since.clear();
        self.support = Support::default();
    }
}

impl Engine {
    pub(super) fn disk_waits(&self) -> DiskWaits {
        DiskWaits {
            waited_ms: DiskWork::ALL.map(|work| self.disk_wait_ms(work)),
            is_wal_hung: self.is_wal_hung(),
        }
    }

    /// How long the operation in progress has been running, or 0.
    fn disk_wait_ms(&self, work: DiskWork) -> u64 {
        self.health.latency[work as usize].pending_ms(self.now)
    }

    fn is_wal_hung(&self) -> bool {
        self.disk_wait_ms(DiskWork::Wal) >= self.timeouts_ms(HUNG_TIMEOUTS)
    }

    /// Whether the cluster has gone on without this member. Clients that require a leader should use another one.
    pub(super) fn is_left_behind(&self) -> bool {
        self.is_wal_hung() && self.raft.committed() > self.raft.persisted_index()
    }

    /// `oldest` is `Survey::oldest_catch_up_read`.
    pub(super) fn note_catch_up_read(&mut self, oldest: Option<u64>) {
        if std::mem::replace(&mut self.health.catch_up_read, oldest) != oldest {
            self.health.of(DiskWork::CatchUp).end(self.now);
        }
        if oldest.is_some() {
            self.health.of(DiskWork::CatchUp).begin(self.now);
        }
    }

    /// Call before Raft's tick.
    pub(super) fn check_health(&mut self) {
        let (tick_at, heartbeat_ms) = (self.raft.next_tick_at(), self.config.heartbeat_interval_ms);
        if self.now < tick_at {
            return;
        }
        self.health.ticks += 1;
        if !self.health.ticks.is_multiple_of(CHECK_MS_MIN.div_ceil(heartbeat_ms)) {
            return;
        }
        let is_punctual = self.now.ms_since(tick_at) <= heartbeat_ms.max(CHECK_MS_MIN) / 4;
        self.health.links.values_mut().for_each(|link| link.score(is_punctual));
        let own = self.report(self.now);
        self.raft.set_reluctant(own.is_resting || own.is_full || own.is_stalled || own.is_damaged);
        let is_leader = self.raft.is_leader();
        let wants_links = is_leader
            && (!self.has_quorum_of_links(|link| !link.is_suspect())
                || self.preferred_voters().next().is_some());
        let is_due = match is_leader {
            true => {
                self.now >= self.health.probe_at
                    || wants_links
                    || self.is_disk_suspect()
                    || self.health.reports.values().any(|report| report.is_full)
            }
            false => self.now < self.health.measures_links_until,
        };
        if is_due {
            self.send_probes(wants_links, is_punctual);
        }
        if is_leader {
            self.check_leadership();
            self.consider_priority();
        }
    }

    /// Spreads the news of a full disk at once. Under load, the rest of the WAL would be used up before the next probe.
    pub(super) fn announce_full_disk(&mut self) {
        if self.raft.is_leader() {
            if !self.health.is_quorum_full && self.is_quorum_full() {
                self.send_probes(false, false);
            }
            return;
        }
        let leader = self.raft.leader().filter(|_| self.is_disk_full());
        if std::mem::replace(&mut self.health.told_of_full_disk, leader) != leader
            && let Some(leader) = leader
        {
            let message = self.address(leader, Message::Report(self.report(UNASKED)).encode());
            self.effects.send.push(message);
        }
    }

    /// Tells the followers at once when degraded mode begins or ends.
    pub(super) fn announce_degraded_mode(&mut self) {
        let is_degraded = self.raft.is_degraded().unwrap_or(self.health.is_degraded) && self.has_witness();
        if std::mem::replace(&mut self.health.is_degraded, is_degraded) != is_degraded
            && self.raft.is_leader()
        {
            self.send_probes(false, false);
        }
    }

    fn send_probes(&mut self, wants_links: bool, is_punctual: bool) {
        self.health.probe_at = self.now.plus_ms(self.config.election_timeout_ms);
        let (needed_after, is_quorum_full) = (self.raft.needed_after(), self.is_quorum_full());
        if self.raft.is_leader() {
            self.health.is_quorum_full = is_quorum_full;
        }
        let leader_term = if self.raft.is_leader() { self.raft.term() } else { 0 };
        let witness = Some(WitnessStatus {
            is_supported: self.all_support_witness(),
            is_degraded: self.health.is_degraded,
        });
        let probe =
            Probe { sent_at: self.now, needed_after, wants_links, is_quorum_full, leader_term, witness };
        for &member in self.state.members().keys().filter(|member| **member != self.config.member) {
            if is_punctual {
                self.health.links.entry(member).or_default().probed(self.now);
            }
            let message = self.address(member, Message::Probe(probe).encode());
            self.effects.send.push(message);
        }
    }

    pub(super) fn on_health_message(&mut self, from: MemberId, numbers: &[u64]) {
        match Message::decode(numbers) {
            Some(Message::Probe(probe)) => self.on_probe(from, probe),
            Some(Message::Report(report)) => self.on_report(from, report),
            None => {}
        }
    }

    fn on_probe(&mut self, from: MemberId, probe: Probe) {
        self.reads.announced_term = self.reads.announced_term.max(probe.leader_term);
        if self.raft.leader() == Some(from) {
            self.raft.set_needed_after(probe.needed_after);
            self.health.is_quorum_full = probe.is_quorum_full;
            self.health.support.by_all = probe.witness.map(|witness| witness.is_supported);
            self.health.is_degraded = probe.witness.is_some_and(|witness| witness.is_degraded);
            if probe.wants_links {
                if self.now >= self.health.measures_links_until {
                    self.health.links.clear();
                }
                self.health.measures_links_until = self.now.plus_ms(self.timeouts_ms(MEASURE_TIMEOUTS));
            }
        }
        let message = self.address(from, Message::Report(self.report(probe.sent_at)).encode());
        self.effects.send.push(message);
    }

    fn on_report(&mut self, from: MemberId, report: Report) {
        if report.probed_at == UNASKED {
            if self.raft.is_leader() {
                self.health.reports.entry(from).or_insert(report).is_full |= report.is_full;
            }
            return;
        }
        let is_stale = self.health.reports.get(&from).is_some_and(|last| last.probed_at > report.probed_at);
        // A time in the future answers a probe from before a restart.
        if is_stale || report.probed_at > self.now {
            return;
        }
        self.health.links.entry(from).or_default().answered(report.probed_at);
        if self.raft.is_leader() {
            self.health.reports.insert(from, report);
            self.consider_handover();
        }
    }

    fn report(&self, probed_at: Time) -> Report {
        Report {
            probed_at,
            latency_ms: self.health.latency.each_ref().map(|latency| latency.worst_ms(self.now)),
            is_full: self.is_disk_full(),
            is_damaged: self.health.is_damaged,
            priority: self.health.priority.own,
            supports_witness: true,
            is_stalled: DiskWork::ALL
                .into_iter()
                .any(|work| self.disk_wait_ms(work) >= self.overdue_ms(work)),
            is_resting: self.health.handovers.is_resting(self.now),
            has_good_links: self.now < self.health.measures_links_until
                && self.has_quorum_of_links(Link::is_good),
        }
    }

    /// How long an operation may take before it counts as stalled.
    fn overdue_ms(&self, work: DiskWork) -> u64 {
        match work {
            DiskWork::Checkpoint if !self.are_buffers_full() => self.timeouts_ms(CHECKPOINT_TIMEOUTS),
            DiskWork::CatchUp => self.timeouts_ms(CATCH_UP_TIMEOUTS),
            _ => (self.config.election_timeout_ms * 3 / 10).max(3 * CHECK_MS_MIN),
        }
    }

    fn timeouts_ms(&self, count: u64) -> u64 {
        self.config.election_timeout_ms.max(5 * CHECK_MS_MIN).saturating_mul(count)
    }

    pub(super) fn is_disk_full(&self) -> bool {
        !self.has_log_room || self.checkpoints.has_failed()
    }

    /// Whether a write would need a member whose disk is full. What is left of its WAL must be kept for deletes.
    pub(super) fn is_quorum_full(&self) -> bool {
        if !self.raft.is_leader() {
            return self.health.is_quorum_full;
        }
        let reports = &self.health.reports;
        let has_room = |voter: &MemberId| reports.get(voter).is_none_or(|report| !report.is_full);
        reports.values().any(|report| report.is_full)
            && self.other_voters().filter(has_room).count() + usize::from(!self.is_disk_full())
                < self.quorum()
    }

    fn is_wal_slow(&self) -> bool {
        self.health.latency[DiskWork::Wal as usize].best_ms() >= SLOW_WAL_MS
    }

    fn is_disk_suspect(&self) -> bool {
        self.is_disk_full()
            || self.is_wal_slow()
            || DiskWork::ALL.into_iter().any(|work| self.disk_wait_ms(work) >= SLOW_WAL_MS)
    }

    fn other_voters(&self) -> impl Iterator<Item = MemberId> {
        let members = self.state.members().values();
        members.filter(|member| !member.is_learner && member.id != self.config.member).map(|member| member.id)
    }

    fn quorum(&self) -> usize {
        self.other_voters().count().div_ceil(2) + 1
    }

    /// Whether this member and the voters whose links pass the test are a quorum.
    fn has_quorum_of_links(&self, test: impl Fn(Link) -> bool) -> bool {
        let link = |voter| self.health.links.get(&voter).copied().unwrap_or_default();
        self.other_voters().filter(|voter| test(link(*voter))).count() + 1 >= self.quorum()
    }

    /// Whether a member reported a WAL so slow that it is of no use to a quorum.
    pub(super) fn has_hung_wal(&self, member: MemberId) -> bool {
        self.health.reports.get(&member).is_some_and(|report| {
            report.is_stalled && report.latency_ms[DiskWork::Wal as usize] >= self.config.election_timeout_ms
        })
    }
}
