//! The final phase of a run: a fault that never ends, on a minority of the members or equally on all. Clients
//! of the healthy members must see normal latency after a bounded outage, with a bounded number of elections.
//!
//! The disks and links are made steady first, so that any delay is caused by the fault.

use super::Run;
use crate::baseline;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::cluster::{Cluster, Sizes};
use crate::disk::OperationKind;
use crate::network::{Delay, FrameKind, Shape};
use crate::random::Stream;
use crate::swarm::Knobs;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{PutRequest, PutValue, RangeRequest, Request};
use detcd_engine::simulation::{Tunable, retune};
use futures_util::future::join_all;
use madsim::time::sleep;
use std::time::Duration;

const RUNS_PER_MILLION: u32 = 250_000;
/// The share of the remaining runs that get `WrongMtu`, which makes it as frequent as each other fault.
const WRONG_MTU_PER_MILLION: u32 = 22_000;
const NEVER: Duration = Duration::MAX;
/// The latency of a hung disk operation. Longer than any run.
pub(super) const HUNG: Duration = Duration::from_secs(100_000);
const STEADY_SYNC: Duration = Duration::from_millis(1);
/// Requests that take longer count as an outage.
const NORMAL_LATENCY: Duration = Duration::from_millis(50);
const THINK_TIME: Duration = Duration::from_millis(150);
/// The time within which the disk operations, clock stalls and frames of the earlier phases end.
const QUIET: Duration = Duration::from_secs(6);
/// The maximum apply lag of a healthy leader. It exceeds the number of entries that the clients write during
/// a leadership transfer.
const APPLY_LAG_MAX: u64 = 30;
/// The smallest log limit that counts as large. It exceeds what the clients write during a leadership
/// transfer.
const LARGE_LOG_BYTES: usize = 1024 * 1024;
/// The minimum quota for this phase. It exceeds what any run writes.
const QUOTA_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// The WAL segment size for equally slow disks. With smaller segments, one write could fill several, and the
/// disks would get unequal work.
const EQUAL_SEGMENT_BYTES: u64 = 8 * 1024;
/// The number of failures after which the supervisor stops restarting a member.
const RESTARTS_MAX: u32 = 10;
/// The interval between padded pings, as in the gRPC transport.
const PADDED_PING_INTERVAL: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lasting {
    HungWal,
    HungCheckpoints,
    HungValueReads,
    HungDisk,
    SlowWal,
    FullDisk,
    FailingDisk,
    KilledProcess,
    CannotSend,
    CannotReceive,
    /// The links drop full-sized packets in one direction.
    WrongMtu,
    LossyLinks,
    SlowLinks,
    EquallySlowDisks,
    /// A firewall refuses the member's new connections, but its old ones work.
    RefusedConnections,
    /// Every round trip takes 0.4 election timeouts. Requests are slow, but must succeed.
    EquallySlowLinks,
}

impl Lasting {
    /// All faults except `WrongMtu`, which has its own stream so that the saved cases keep their faults.
    const ALL: [Lasting; 15] = [
        Lasting::HungWal,
        Lasting::HungCheckpoints,
        Lasting::HungValueReads,
        Lasting::HungDisk,
        Lasting::SlowWal,
        Lasting::FullDisk,
        Lasting::FailingDisk,
        Lasting::KilledProcess,
        Lasting::CannotSend,
        Lasting::CannotReceive,
        Lasting::LossyLinks,
        Lasting::SlowLinks,
        Lasting::EquallySlowDisks,
        Lasting::RefusedConnections,
        Lasting::EquallySlowLinks,
    ];

    fn is_of_links(self) -> bool {
        use Lasting as L;
        matches!(self, L::CannotSend | L::CannotReceive | L::WrongMtu | L::LossyLinks | L::SlowLinks)
    }
}

impl Run {
    /// Runs this phase if the run selects it, and returns whether it ran.
    pub(super) async fn majority_outlasts_a_fault(&self) -> Result<bool, String> {
        let mut stream = self.swarm.seed.stream("lasting fault");
        let Some(fault) = self.draw_lasting(&mut stream) else { return Ok(false) };
        let size = self.cluster.size();
        // Without pre-vote, a member with bad links deposes the leader by design.
        let is_disruptive = fault.is_of_links() && self.swarm.skips_pre_votes;
        if is_disruptive || !self.can_lose_a_member() {
            return Ok(false);
        }
        if fault == Lasting::EquallySlowDisks {
            let memory_budget_bytes = self.swarm.memory_budget_bytes().unwrap_or(u64::MAX);
            self.cluster.set_sizes(Sizes { memory_budget_bytes, wal_segment_bytes: EQUAL_SEGMENT_BYTES });
        }
        // Restart all members, because one that handed over leadership during the earlier faults would still
        // be in its cooldown.
        for place in 0..size {
            self.cluster.abort(place);
            self.cluster.start(place);
        }
        let (leader, term) = self.make_steady().await?;
        let mut healthy: Vec<usize> = (0..size).collect();
        stream.shuffle(&mut healthy);
        if stream.happens(700_000) {
            // Usually put the fault on the leader. `RefusedConnections` goes on a follower instead, because
            // only followers react to it.
            healthy.sort_by_key(|place| (*place == leader) != (fault == Lasting::RefusedConnections));
        }
        let broken = healthy.split_off(size - 1 - stream.index((size - 1) / 2));
        let what = format!("with {fault:?} on members {broken:?}, of which {leader} led,");
        self.trace.event("nemesis", format_args!("{fault:?} on {broken:?} for ever"), &[]);
        self.inject_lasting(fault, &broken, &mut stream);

        let measured = (self.swarm.knobs.election_timeout() * 5).max(Duration::from_secs(6));
        let (grace, outage_max, elections_max) = match self.swarm.has_witness() {
            true => self.bounds_with_witness(fault, &broken),
            false => self.bounds(fault, broken.len()),
        };
        let from = simulated_now() + grace;
        let clients = healthy
            .iter()
            .filter(|place| **place < self.cluster.data_members())
            .take(2)
            .map(|place| self.outage(*place, from, from + measured));
        let outage = join_all(clients).await.into_iter().max().unwrap_or_default();
        if outage > outage_max {
            let how = format!("{what} requests to the others were slow for {outage:?}, not {outage_max:?}");
            return Err(Promise::Progress.broken(how));
        }
        if self.swarm.has_witness() && !matches!(fault, Lasting::EquallySlowDisks | Lasting::EquallySlowLinks)
        {
            let writer = healthy.iter().min().expect("a majority is healthy");
            self.must_succeed(*writer, Request::Put(put(&"lasting".into(), Bytes::new()))).await?;
        }
        let (last_leader, last_term) = self.cluster.leader().unwrap_or((leader, u64::MAX));
        if last_term - term > elections_max {
            return Err(Promise::Progress.broken(format!("{what} the term went from {term} to {last_term}")));
        }
        // Check the leader's apply lag, which delays lease expiry even if clients are unaffected.
        let lag = self
            .cluster
            .handle(last_leader)
            .map(|leader| leader.status())
            .map(|is| is.committed - is.applied);
        let is_unfit = matches!(fault, Lasting::HungWal | Lasting::SlowWal) || lag > Some(APPLY_LAG_MAX);
        if is_unfit && fault != Lasting::EquallySlowDisks && broken.contains(&last_leader) {
            return Err(Promise::Progress.broken(format!("{what} member {last_leader} leads in the end")));
        }
        self.ready_members_commit(&what).await?;
        if matches!(fault, Lasting::HungWal | Lasting::HungDisk | Lasting::FullDisk) {
            let followers = Vec::from_iter((0..size).filter(|place| *place != last_leader));
            self.inject_lasting(fault, &followers, &mut stream);
            self.ready_members_commit(&format!("with {fault:?} on all followers,")).await?;
        } else if matches!(fault, Lasting::RefusedConnections | Lasting::KilledProcess) {
            self.lost_forwards_are_noticed(last_leader).await?;
        }
        self.equal_faults_allow_progress(fault, leader, &what).await.map(|()| true)
    }

    fn draw_lasting(&self, stream: &mut Stream) -> Option<Lasting> {
        let drawn = stream.happens(RUNS_PER_MILLION).then_some(stream.pick(&Lasting::ALL));
        drawn.or_else(|| {
            self.swarm.seed.stream("mtu").happens(WRONG_MTU_PER_MILLION).then_some(Lasting::WrongMtu)
        })
    }

    async fn equal_faults_allow_progress(
        &self,
        fault: Lasting,
        leader: usize,
        what: &str,
    ) -> Result<(), String> {
        if fault == Lasting::EquallySlowLinks {
            let follower = self
                .cluster
                .handle((leader + 1) % self.cluster.data_members())
                .expect("no member has failed");
            let read = Request::Range(RangeRequest::of(KeyRange::One("lasting".into())));
            let failed =
                |error| Promise::Progress.broken(format!("{what} a follower's read failed: {error}"));
            follower.request(read, false).await.map_err(failed)?;
        }
        if fault == Lasting::EquallySlowDisks {
            self.cluster.abort(leader);
            if self.swarm.has_witness() {
                // If the syncs finished far apart, the old leader may have the only copy of an entry.
                self.cluster.start(leader);
            }
            let missing =
                || self.cluster.leader().is_none().then(|| format!("{what} no successor was elected"));
            self.until(Promise::Progress, missing).await?;
        }
        Ok(())
    }

    /// Whether the cluster has at least three members and all of them are intact (`is_intact`).
    pub(super) fn can_lose_a_member(&self) -> bool {
        self.cluster.size() >= 3 && self.is_intact()
    }

    /// Whether all members are intact and have capacity for more data.
    pub(super) fn is_intact(&self) -> bool {
        let size = self.cluster.size();
        // Corruption may show only at the next start.
        let is_damaged = self.swarm.plan.faults.iter().any(|planned| planned.fault.is_latent())
            || (0..size).any(|place| self.cluster.is_lost(place));
        // Check each member, because shrinking can reset the common settings but keep the per-member
        // overrides.
        let is_usual = |knobs: Knobs| {
            knobs.quota_bytes >= QUOTA_BYTES_MIN
                && knobs.election_timeout() == self.swarm.knobs.election_timeout()
        };
        // Shrinking can also reset a small quota but keep the small memory budget that was drawn with it.
        let has_small_budget = self.swarm.load.frees_space && self.swarm.memory_budget_bytes().is_some();
        !is_damaged
            && !has_small_budget
            && !self.swarm.has_value_rot()
            && (0..size).all(|place| is_usual(self.swarm.knobs_of(place)))
    }

    /// Returns the grace period, the longest allowed outage after it, and the maximum number of elections.
    fn bounds(&self, fault: Lasting, broken: usize) -> (Duration, Duration, u64) {
        let timeout = self.swarm.knobs.election_timeout();
        let count = u32::try_from(broken).expect("a few members");
        let handover = (timeout / 2).max(Duration::from_millis(600)) + NORMAL_LATENCY * 2;
        // raft-rs uses this size to limit the entries that a leader has proposed but not yet applied.
        let has_room = |knobs: Knobs| knobs.log_bytes_max.max(knobs.entry_bytes_max) >= LARGE_LOG_BYTES;
        let has_room = (0..self.cluster.size()).all(|place| has_room(self.swarm.knobs_of(place)));
        match fault {
            Lasting::EquallySlowDisks | Lasting::EquallySlowLinks => (Duration::ZERO, NEVER, 0),
            Lasting::RefusedConnections => (Duration::ZERO, Duration::ZERO, 0),
            Lasting::KilledProcess => (Duration::ZERO, timeout / 2 + NORMAL_LATENCY * 2, 1),
            Lasting::HungWal | Lasting::SlowWal if has_room => {
                (Duration::ZERO, Duration::ZERO, u64::from(count))
            }
            Lasting::SlowWal => (Duration::from_secs(5), Duration::ZERO, u64::from(count)),
            // A member whose fault is still latent may become the leader, and must then hand over again.
            Lasting::HungWal
            | Lasting::HungCheckpoints
            | Lasting::HungValueReads
            | Lasting::HungDisk
            | Lasting::FullDisk
            | Lasting::FailingDisk => (Duration::ZERO, handover * count, u64::from(count)),
            Lasting::CannotReceive if broken == 1 => {
                (Duration::ZERO, timeout * 3 / 2 + NORMAL_LATENCY * 2, 1)
            }
            // Elections by timeout can split the vote.
            _ => (timeout * 10 + Duration::from_secs(10), Duration::ZERO, 6 * u64::from(count)),
        }
    }

    /// The time from a lost ping to a closed link: that ping times out, and so does one on a new connection.
    fn ping_timeouts(&self) -> Duration {
        (Duration::from_secs(1) + self.swarm.knobs.election_timeout()) * 2
    }

    /// Like `bounds`, for a cluster with a witness. The leader waits for a data member with slow links as
    /// long as that member keeps up, because the data would otherwise have one copy fewer.
    fn bounds_with_witness(&self, fault: Lasting, broken: &[usize]) -> (Duration, Duration, u64) {
        let (grace, outage_max, elections_max) = self.bounds(fault, broken.len());
        let broken_data_members = broken.iter().filter(|place| **place < self.cluster.data_members()).count();
        let timeout = self.swarm.knobs.election_timeout();
        let outage_max = match fault {
            _ if broken_data_members < self.cluster.data_members() / 2 => outage_max,
            Lasting::SlowWal => {
                return (Duration::from_secs(10) + timeout * 5, Duration::ZERO, elections_max);
            }
            // There is only one candidate, so the vote cannot split.
            Lasting::WrongMtu if self.cluster.data_members() == 2 => {
                return (PADDED_PING_INTERVAL + self.ping_timeouts() + timeout * 2, timeout, elections_max);
            }
            Lasting::LossyLinks | Lasting::SlowLinks => NEVER,
            _ => outage_max.saturating_add(timeout),
        };
        (grace, outage_max, elections_max)
    }

    /// Removes the variance of the network and the disks, and waits for convergence. Returns the leader and
    /// its term.
    pub(super) async fn make_steady(&self) -> Result<(usize, u64), String> {
        self.cluster.network().set_profile(baseline::steady_network());
        for place in 0..self.cluster.size() {
            self.cluster.machine(place).slow_syncs(STEADY_SYNC, NEVER);
            self.cluster.machine(place).slow_snapshots(Duration::ZERO, NEVER);
        }
        retune(Tunable::BacklogBytes, None);
        // A preempted WAL task would be a second fault, on a member that must be healthy.
        retune(Tunable::WalPreemptionMs, None);
        sleep(QUIET).await;
        // Send some writes to replace the slow samples in the members' recent write latencies.
        let now = simulated_now();
        self.outage(0, now, now + Duration::from_secs(2)).await;
        self.until(Promise::Converges, || self.diverging()).await?;
        self.until(Promise::Converges, || self.cluster.leader().is_none().then(|| "no leader".to_owned()))
            .await?;
        Ok(self.cluster.leader().expect("it was just seen"))
    }

    fn inject_lasting(&self, fault: Lasting, broken: &[usize], stream: &mut Stream) {
        let (cluster, network) = (&self.cluster, self.cluster.network());
        let slow = Duration::from_millis(stream.pick(&[200, 700, 3000]));
        let loss_per_million = stream.pick(&[300_000, 600_000]);
        for &member in broken {
            let (machine, me) = (cluster.machine(member), cluster.id(member));
            let others = (0..cluster.size()).filter(|place| *place != member).map(|place| cluster.id(place));
            let links = others.clone().flat_map(|other| [(me, other), (other, me)]);
            match fault {
                Lasting::HungWal => machine.delay("wal", OperationKind::Sync, HUNG),
                Lasting::HungCheckpoints => machine.delay("snap", OperationKind::Sync, HUNG),
                Lasting::HungValueReads => machine.delay("values", OperationKind::Read, HUNG),
                Lasting::HungDisk => {
                    machine.delay("member", OperationKind::Sync, HUNG);
                    machine.delay("member", OperationKind::Read, HUNG);
                }
                Lasting::SlowWal => machine.delay("wal", OperationKind::Sync, slow),
                Lasting::FullDisk => machine.fill(NEVER),
                Lasting::FailingDisk => drop(madsim::task::spawn(keep_failing(cluster.clone(), member))),
                Lasting::KilledProcess => drop(cluster.abort(member)),
                Lasting::RefusedConnections => {
                    drop(madsim::task::spawn(keep_refusing(cluster.clone(), member)))
                }
                Lasting::EquallySlowLinks => {
                    let mut profile = baseline::steady_network();
                    let median_us =
                        u64::try_from(self.swarm.knobs.election_timeout().as_micros()).expect("seconds") / 5;
                    profile.usual.delay = Delay { median_us, shape: Shape::Fixed };
                    network.set_profile(profile);
                }
                Lasting::CannotSend => others.for_each(|other| network.cut(me, other, NEVER)),
                Lasting::CannotReceive => others.for_each(|other| network.cut(other, me, NEVER)),
                Lasting::WrongMtu => {
                    let is_outgoing = stream.happens(500_000);
                    for (from, to) in links.filter(|(from, _)| (*from == me) == is_outgoing) {
                        let next_ping = PADDED_PING_INTERVAL * stream.pick(&[0, 1, 2, 3, 4]) / 4;
                        network.drop_large_packets(from, to, next_ping + self.ping_timeouts());
                    }
                    madsim::task::spawn(write_full_packet(cluster.clone()));
                }
                Lasting::LossyLinks => links.for_each(|(from, to)| {
                    for kind in FrameKind::ALL {
                        network.lose(from, to, kind, loss_per_million, NEVER);
                    }
                }),
                Lasting::SlowLinks => links.for_each(|(from, to)| network.slow_down(from, to, 500)),
                Lasting::EquallySlowDisks => {
                    (0..cluster.size()).for_each(|place| cluster.machine(place).slow_syncs(slow, NEVER));
                }
            }
        }
    }

    /// Sends requests to a member until `until`. Returns the total time after `from` spent in slow or failed
    /// requests.
    pub(super) async fn outage(&self, place: usize, from: Duration, until: Duration) -> Duration {
        let key = Bytes::from(format!("lasting/{place}"));
        let mut outage = Duration::ZERO;
        while simulated_now() < until {
            let write = put(&key, Bytes::from(vec![b'v'; 600]));
            // Applying this put reads the stored value.
            let touch = PutRequest { value: PutValue::Keep, ..write.clone() };
            let read = RangeRequest::of(KeyRange::One(key.clone()));
            for request in [Request::Put(write), Request::Range(read), Request::Put(touch)] {
                let began = simulated_now();
                let is_served = match self.cluster.handle(place) {
                    Some(member) => member.request(request, false).await.is_ok(),
                    None => false,
                };
                if !is_served {
                    sleep(THINK_TIME).await;
                }
                if simulated_now() - began > NORMAL_LATENCY {
                    outage += simulated_now().saturating_sub(began.max(from));
                }
            }
            sleep(THINK_TIME).await;
        }
        outage
    }
}

/// Writes a value that fills a packet, because the measured writes are small enough to pass a wrong MTU.
async fn write_full_packet(cluster: Cluster) {
    if let Some(leader) = cluster.leader().and_then(|(place, _)| cluster.handle(place)) {
        drop(leader.request(Request::Put(put(&"large".into(), vec![b'v'; 1500].into())), false).await);
    }
}

async fn keep_failing(cluster: Cluster, member: usize) {
    let boots_max = cluster.boots(member) + RESTARTS_MAX;
    for _ in 0..100 * RESTARTS_MAX {
        cluster.machine(member).fail(OperationKind::Sync, 0);
    }
    while cluster.boots(member) < boots_max {
        sleep(Duration::from_millis(10)).await;
    }
    cluster.hold(member);
}

async fn keep_refusing(cluster: Cluster, member: usize) {
    while let Some((_, inbox)) = cluster.network().inbox(cluster.id(member)) {
        (0..cluster.size()).for_each(|other| inbox.connection_refused(cluster.id(other)));
        sleep(Duration::from_millis(330)).await;
    }
}
