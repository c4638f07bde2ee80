//! Waits for the cluster to settle after the faults: every client is served, every unrenewed lease expires,
//! all members apply the same index, and every watcher receives all its events.

use super::Run;
use crate::check::reference_history::ReferenceHistory;
use crate::check::{Promise, watches};
use crate::clock::simulated_now;
use crate::random::{LONGEST_DELAY, MEAN_DELAY};
use crate::workload::alarms::ALARM;
use detcd_engine::request::{AlarmRequest, Request, Response};
use madsim::time::sleep;
use std::time::Duration;

/// After healing, every client must be served within this many election timeouts plus this duration.
const RECOVERY: (u32, Duration) = (20, Duration::from_secs(15));
/// Extra recovery time for a cluster that serves at most a few commands per second, where most calls with a
/// 500 ms timeout fail. That happens if batching is off on every possible leader, or if a minority stays
/// failed and the other disks are slow enough to depose leaders.
const SLOW_SERVICE: Duration = Duration::from_secs(60);
/// The largest entry size limit at which an entry holds only one command.
const LONE_ENTRY_BYTES: usize = 256;
/// How long a lease may outlive its TTL, in addition to the election timeouts of a leader change. The
/// allowance applies again to each further leader change, such as when a leader with a slow disk is deposed.
const LEASE_SLACK: Duration = Duration::from_secs(4);
/// Progress notifications are checked only on members whose interval is at most this.
const PROGRESS_INTERVAL_MS_MAX: u64 = 1000;
/// The smallest snapshot section of any run (`SizeGroup::Snapshots`).
const PIECE_BYTES: u64 = 1024;
/// The round trip of a snapshot chunk, as a multiple of the median network delay. It allows for long tails
/// and retransmissions.
const DELAYS_PER_PIECE: u64 = 10;
/// The polling interval.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(100);
/// With much data and a slow network, the recovery time exceeds the time limit of a whole run.
const UNCONDITIONAL_WAIT_MAX: Duration = Duration::from_secs(240);

impl Run {
    /// Lets the cluster run before a check that has no condition to wait for.
    pub(super) async fn let_recover(&self) {
        sleep(self.recovery().min(UNCONDITIONAL_WAIT_MAX)).await;
    }

    /// Returns the recovery time: the timeout for any wait after the cluster is healed.
    pub(super) fn recovery(&self) -> Duration {
        let (timeouts, besides) = RECOVERY;
        // A client may time out twice at every member that is still failed.
        let client_timeouts =
            2 + 2 * u32::try_from(self.swarm.plan.liveness.rest.len()).expect("a few members");
        self.swarm.knobs.election_timeout() * timeouts
            + besides
            + self.swarm.load.patience() * client_timeouts
            + self.two_snapshots()
            + self.slow_service()
    }

    fn slow_service(&self) -> Duration {
        let all = || (0..self.swarm.members).map(|place| self.swarm.knobs_of(place));
        let is_lone = (0..self.swarm.members)
            .filter(|place| !self.swarm.plan.liveness.rest.contains(place))
            .map(|place| self.swarm.knobs_of(place))
            .all(|knobs| knobs.entry_bytes_max <= LONE_ENTRY_BYTES || knobs.entry_commands_max == 1);
        let sync = Duration::from_micros(self.swarm.disk.sync_us * LONGEST_DELAY);
        let all_count = !self.swarm.plan.liveness.rest.is_empty();
        let is_deposed = all_count && all().any(|knobs| knobs.election_timeout() <= sync);
        if is_lone || is_deposed { SLOW_SERVICE } else { Duration::ZERO }
    }

    /// Returns the time to send two consecutive snapshots to a member with the slowest disk. The first may be
    /// outdated when it arrives.
    fn two_snapshots(&self) -> Duration {
        let handles = self.cluster.living().into_iter().filter_map(|place| self.cluster.handle(place));
        let bytes = handles.map(|handle| handle.status().state_bytes).max().unwrap_or(0);
        let pieces = u32::try_from(bytes / PIECE_BYTES).expect("a run is short");
        let on_its_way_us = self.swarm.network.usual.delay.median_us * DELAYS_PER_PIECE;
        let write_us = self.swarm.disk.snapshot_write_us * MEAN_DELAY;
        Duration::from_micros(write_us + on_its_way_us) * pieces * 2
    }

    pub(super) async fn operator_finishes(&self) -> Result<(), String> {
        self.all_are_replaced().await?;
        self.all_are_upgraded().await
    }

    /// Waits for all member replacements to finish. Each gets a full recovery time, because a learner may
    /// catch up only after the clients are quiet, and may have to wait for the previous learner.
    async fn all_are_replaced(&self) -> Result<(), String> {
        let mut left = self.cluster.replacing();
        while let Some(place) = left.first() {
            self.until(Promise::Progress, || {
                let none_is_done = self.cluster.replacing().len() == left.len();
                let how = || format!("within {:?} member {place} was not replaced", self.recovery());
                none_is_done.then(how)
            })
            .await?;
            left = self.cluster.replacing();
        }
        Ok(())
    }

    /// Waits for an upgrade or downgrade to finish. It restarts each member at most twice.
    async fn all_are_upgraded(&self) -> Result<(), String> {
        self.until(Promise::Progress, || {
            let is_done = !self.cluster.is_upgrading();
            (!is_done)
                .then(|| format!("within {:?} the members did not reach the same release", self.recovery()))
        })
        .await
    }

    /// Waits until every client has a response to a request sent after the faults. If members admit fewer
    /// requests than there are clients, a few infrequent clients may be rejected every time, which is
    /// accepted.
    pub(super) async fn all_progress(&self) -> Result<(), String> {
        let whole = self.history.now();
        let clients = self.swarm.load.clients.len();
        let unserved = || (0..clients).filter(|client| !self.history.is_served(*client, whole));
        let how = |bound| format!("within {bound:?} client");
        let slow_from = simulated_now() + self.recovery() - self.slow_service();
        let served = self.until(Promise::Progress, || {
            let waiting = unserved().next()?;
            if simulated_now() > slow_from && !self.slow_service().is_zero() {
                self.phase.saturate();
            }
            let role = self.swarm.load.clients[waiting];
            Some(format!("{} {waiting} ({role:?}) was not served", how(self.recovery())))
        });
        let places =
            (0..self.swarm.members).map(|place| self.swarm.knobs_of(place).pending_requests_max).min();
        let refusal = served.await;
        // Most other clients must have been served. Otherwise the request slots are leaked, not just
        // occupied.
        let is_crowded = places < Some(clients)
            && unserved().count() <= clients.div_ceil(4)
            && unserved().all(|client| self.history.was_sent_away(client, whole));
        if is_crowded { Ok(()) } else { refusal }
    }

    /// Waits for leases, members and watchers to settle, after clients have stopped sending requests.
    pub(super) async fn settle(&self) -> Result<(), String> {
        // A command whose client has left may still be in flight to the leader, which must then process it.
        let on_its_way = self.cluster.network().last_arrival().saturating_sub(simulated_now());
        sleep(on_its_way + self.swarm.knobs.election_timeout()).await;
        self.until(Promise::Converges, || self.diverging()).await?;
        self.until(Promise::Progress, || self.unfinished_rejoin()).await?;
        self.until(Promise::Converges, || self.diverging()).await?;
        if self.swarm.has_value_rot() {
            self.until_none_is_damaged().await?;
        }
        if self.swarm.raises_alarms {
            // An activation that timed out may have been applied after the operator's last disarm.
            self.must_succeed(self.cluster.living()[0], Request::Alarm(AlarmRequest::Deactivate(ALARM)))
                .await?;
        }
        self.churn_leaders().await?;
        self.leases_end(self.longest_ttl_secs()).await?;
        self.until(Promise::Converges, || self.diverging()).await?;
        self.until(Promise::WatchReliable, || self.unreceived()).await?;
        let reference = ReferenceHistory::new(self.event_log.revisions())?;
        self.until(Promise::WatchReliable, || {
            let open = self.history.streams().into_iter().filter(|stream| stream.is_open);
            open.into_iter().find_map(|stream| watches::unreceived(&stream, &reference))
        })
        .await?;
        let quiet = self.history.now();
        self.until(Promise::WatchReported, || {
            let reports =
                |member| self.swarm.knobs_of(member).watch_progress_interval_ms <= PROGRESS_INTERVAL_MS_MAX;
            let open = self.history.streams().into_iter().filter(|log| log.is_open && reports(log.member));
            open.into_iter().find_map(|log| watches::unreported(&log, quiet, &reference))
        })
        .await
    }

    /// Describes a running machine that is not yet a voter again, as `--auto-rejoin` requires.
    fn unfinished_rejoin(&self) -> Option<String> {
        let is_voter =
            |place: &usize| self.cluster.registered_at(*place).is_some_and(|member| !member.is_learner);
        let mut places = (0..self.cluster.size()).filter(|place| !self.cluster.is_lost(*place));
        places.find(|place| !is_voter(place)).map(|place| format!("member {place} has not become a voter"))
    }

    /// Polls until `missing` returns `None`. Reports a violation of `promise` after the recovery time.
    pub(super) async fn until(
        &self,
        promise: Promise,
        mut missing: impl FnMut() -> Option<String>,
    ) -> Result<(), String> {
        let deadline = simulated_now() + self.recovery();
        while let Some(how) = missing() {
            if simulated_now() > deadline {
                return Err(promise.broken(how));
            }
            sleep(CHECK_EVERY).await;
            (0..self.cluster.size()).for_each(|place| self.cluster.stop_stray(place));
        }
        Ok(())
    }

    /// Describes how the members differ, or returns `None` if all have applied the highest index and no log
    /// is longer. A new leader may commit a failed leader's uncommitted entries at any time.
    pub(super) fn diverging(&self) -> Option<String> {
        let newest = self.cluster.agreement().newest();
        let living: Vec<usize> =
            (0..self.cluster.size()).filter(|place| !self.cluster.is_lost(*place)).collect();
        let stands = |place: &usize| {
            let status = self.cluster.handle(*place)?.status();
            Some((status.applied, status.last_index))
        };
        let applied: Vec<Option<(u64, u64)>> = living.iter().map(stands).collect();
        let is_diverging = applied.iter().any(|stands| *stands != Some((newest, newest)));
        is_diverging.then(|| {
            format!(
                "after {:?} the highest applied index is {newest}, and members are at (applied, last) {applied:?}",
                self.recovery()
            )
        })
    }

    /// Returns the longest TTL that a client has requested, or 0 if there was no grant.
    pub(super) fn longest_ttl_secs(&self) -> u64 {
        self.history.operations().iter().fold(0, |most, operation| match operation.request {
            // The member raises a TTL that is below 1.5 election timeouts.
            Request::LeaseGrant(grant) => most.max(grant.ttl_secs.unsigned_abs()),
            _ => most,
        })
    }

    /// Checks that all leases expire in time, once no client renews them.
    pub(super) async fn leases_end(&self, ttl_secs: u64) -> Result<(), String> {
        if ttl_secs == 0 {
            return Ok(());
        }
        let takeover = self.swarm.knobs.election_timeout() * 3 + LEASE_SLACK;
        let mut bound = Duration::from_secs(ttl_secs) + takeover;
        let since = simulated_now();
        let mut led = self.cluster.leader();
        loop {
            if let Some(leads) = self.cluster.leader().filter(|leads| Some(*leads) != led) {
                bound += if led.is_some() { takeover } else { Duration::ZERO };
                led = Some(leads);
            }
            let is_late = simulated_now() > since + bound;
            let member = self.cluster.handle(self.cluster.living()[0]).expect("all is whole");
            match member.request(Request::LeaseLeases, false).await.map(|reply| reply.response) {
                Ok(Response::LeaseLeases(leases)) if leases.is_empty() => return Ok(()),
                Ok(Response::LeaseLeases(leases)) if is_late => {
                    return Err(Promise::LeaseNotLate.broken(format!("{bound:?} later there are {leases:?}")));
                }
                Ok(_) => {}
                Err(error) => {
                    let how = format!("listing the leases failed: {error}");
                    if is_late {
                        return Err(Promise::Answers.broken(how));
                    }
                }
            }
            sleep(CHECK_EVERY * 3).await;
        }
    }

    /// Describes an event log reader that is behind the current revision, if there is one.
    fn unreceived(&self) -> Option<String> {
        let living = self.cluster.living();
        let head = self.cluster.handle(living[0])?.status().revision;
        let late = living.into_iter().find(|member| head > 1 && self.event_log.read_to(*member) < head);
        late.map(|member| {
            let read_to = self.event_log.read_to(member);
            format!("member {member} is at revision {head} and has reported nothing after {read_to}")
        })
    }
}
