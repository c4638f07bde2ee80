//! `detcd migrate --cutover`: the real decisions, carried out on the simulated hosts.

use super::hosts::{ETCD_ID, Etcd, HOSTS, Host, World};
use super::{Bug, sleep_ms};
use detcd_engine::cutover::{Cutover, Direction, Outcome, Record, Sighting, Step, Verdict};
use detcd_engine::gate::{Gate, Phase};
use detcd_engine::ids::ClusterId;
use detcd_engine::request::Request;
use futures_util::future::join_all;
use sim_core::workload::client::put;
use std::future::pending;
use std::time::Duration;

const STEP_TIMEOUT: Duration = Duration::from_secs(4);

/// What the operator asks for, and answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Intent {
    Switch,
    Decline,
    Abort,
}

pub(super) struct Command {
    world: World,
    cutover: Cutover,
    direction: Direction,
    intent: Intent,
    has_recorded: bool,
    /// The number of keys after `Drain`.
    drained: usize,
}

/// Its connections close when it ends or is killed.
impl Drop for Command {
    fn drop(&mut self) {
        self.world.state().hosts.iter_mut().for_each(|host| host.requested_by = None);
    }
}

impl Command {
    pub(super) async fn start(world: &World, direction: Direction, intent: Intent) -> Command {
        let cutover = Cutover::new(direction, intent == Intent::Abort, world.read_gate().await);
        Command { world: world.clone(), cutover, direction, intent, has_recorded: false, drained: 0 }
    }

    pub(super) fn step(&self) -> Step {
        self.cutover.step()
    }

    /// `None` if the run has more steps than this.
    pub(super) async fn run_steps(&mut self, mut count: u64) -> Option<Verdict> {
        loop {
            if let Step::Done(verdict) = self.step() {
                return Some(verdict);
            }
            count = count.checked_sub(1)?;
            // The last three only finish a switch back that has no record.
            let is_harmless = matches!(
                self.step(),
                Step::Review | Step::Recall | Step::Confirm | Step::Identify | Step::Unfence | Step::Forget
            );
            assert!(is_harmless || self.intent != Intent::Decline, "{:?} was not confirmed", self.step());
            let outcome = madsim::time::timeout(STEP_TIMEOUT, self.carry_out()).await;
            self.cutover.advance(outcome.unwrap_or(Outcome::Failed));
        }
    }

    /// The request is sent, and may arrive long after the command has given up.
    async fn send<T: Send + 'static>(&self, request: impl Future<Output = T> + Send + 'static) -> T {
        let delay_ms = self.world.draw(if self.world.goes_wrong(8) { 9000 } else { 10 });
        let arrival = madsim::task::spawn(async move {
            sleep_ms(delay_ms).await;
            request.await
        });
        arrival.await.expect("nothing cancels it")
    }

    async fn carry_out(&mut self) -> Outcome {
        let (world, step, gate) = (self.world.clone(), self.step(), self.cutover.gate());
        if let Some(wanted) = self.cutover.wanted_gate() {
            if step == Step::Cancel && world.bug == Some(Bug::AbortsWithoutCancelling) {
                return Outcome::Gate(wanted);
            }
            if step == Step::Open {
                let serves =
                    world.state().hosts.iter().any(|host| host.etcd == Etcd::Public && host.runs_etcd());
                let has_crashed = world.state().hosts.iter().any(|host| host.requested_by.is_none());
                assert!(!serves || has_crashed || self.holds_all(), "etcd still runs as detcd is opened");
            }
            return Outcome::Gate(self.send(async move { world.set_gate(wanted).await }).await);
        }
        sleep_ms(world.draw(40)).await;
        let succeeds = match (step, world.bug) {
            (Step::Fence, Some(Bug::SkipsFence)) | (Step::Drain, Some(Bug::SkipsDrain)) => true,
            (Step::Review, _) => return self.review(),
            (Step::Recall, _) => return self.recall().await,
            (Step::Identify, _) => return self.identify().await,
            (Step::Compare, Some(Bug::OpensAnyEtcd | Bug::TrustsRevision)) => true,
            (Step::Compare, _) if world.state().stale.is_some() => return Outcome::Diverged,
            (Step::Compare, _) => world.state().etcd_has_quorum(),
            (Step::Confirm, _) => self.intent != Intent::Decline,
            (Step::Restart, _) => self.restart().await,
            (Step::CatchUp, _) => self.catch_up(gate).await,
            (Step::Fence, _) => self.change_fences(gate, true).await,
            (Step::Drain, _) => self.drain(gate).await,
            (Step::Record(record), _) => self.record(record, gate).await,
            (Step::Stop, _) => self.while_drained(gate, self.stop_etcd(gate)).await,
            (Step::TakeAddresses, _) => self.while_drained(gate, self.take_addresses(gate)).await,
            // A stale directory has the fence of an earlier switch already.
            (Step::FenceWrongCluster, _) => {
                assert!(world.state().stale.is_some(), "the recorded etcd cluster was fenced as a wrong one");
                true
            }
            (Step::Unfence, _) => {
                assert_eq!(world.state().stale, None, "a stale etcd was opened");
                self.change_fences(gate, false).await
            }
            (Step::Forget, _) => self.store_record(None, gate).await,
            _ => unreachable!("{step:?} sets the gate or ends the run"),
        };
        if succeeds { Outcome::Succeeded } else { Outcome::Failed }
    }

    fn review(&self) -> Outcome {
        let has_etcd = self.world.state().hosts.iter().all(Host::runs_etcd);
        let has_detcd = (0..HOSTS).all(|host| self.world.cluster.handle(host).is_some());
        let has_source = if self.direction == Direction::Forward { has_etcd } else { has_detcd };
        // The operator may also name a wrong port.
        if !has_source || self.world.goes_wrong(10) {
            return Outcome::SourceDown;
        }
        let passes = has_etcd && has_detcd && (self.intent != Intent::Decline);
        if passes { Outcome::Reviewed(self.world.state().sighting().cluster) } else { Outcome::Failed }
    }

    /// The model's revision is the number of written keys.
    async fn recall(&self) -> Outcome {
        let invented = (self.world.bug == Some(Bug::RestartsWithoutRecord)).then(|| Record::of(ETCD_ID));
        let record = self.world.stored_record().await.or(invented);
        Outcome::Recalled(record, self.world.detcd_keys().await.len() as i64)
    }

    /// The command lists the records itself, so a delayed revocation names a lease that existed during its run.
    async fn store_record(&self, record: Option<Record>, gate: Gate) -> bool {
        let (world, listed) = (self.world.clone(), self.world.record_leases().await);
        self.send(async move { world.store_record(listed, record, gate).await }).await
    }

    async fn record(&mut self, record: Record, gate: Gate) -> bool {
        self.has_recorded = true;
        gate.phase == Phase::Closed
            || self.store_record(Some(record), gate).await && self.world.read_gate().await == gate
    }

    async fn identify(&self) -> Outcome {
        let needed = if self.cutover.is_resuming() { HOSTS } else { 1 };
        while !self.world.state().etcd_has_quorum() || self.serving_count() < needed {
            sleep_ms(20).await;
        }
        let seen = self.world.state().sighting();
        Outcome::Seen(match self.world.bug {
            Some(Bug::OpensAnyEtcd) => Sighting { cluster: ETCD_ID, revision: i64::MAX },
            _ => seen,
        })
    }

    fn serving_count(&self) -> usize {
        self.world.state().hosts.iter().filter(|host| host.serves_etcd()).count()
    }

    /// Raises this attempt's fence, or disarms those that it supersedes.
    async fn change_fences(&self, gate: Gate, raises: bool) -> bool {
        let (world, cluster) = (self.world.clone(), self.world.cluster.cluster_id());
        let change = async move {
            let mut state = world.state();
            match (state.etcd_has_quorum() && state.stale.is_none(), raises) {
                (false, _) => return false,
                (true, true) => _ = state.fences.insert(gate.fence(cluster)),
                (true, false) => state.fences.retain(|id| !gate.supersedes_fence(cluster, *id)),
            }
            true
        };
        self.send(change).await
    }

    async fn catch_up(&self, gate: Gate) -> bool {
        let is_ready = self.direction == Direction::Forward || self.change_fences(gate, false).await;
        let has_copied = is_ready && self.copy(gate).await;
        // The source takes more writes before it is paused.
        sleep_ms(self.world.draw(300)).await;
        has_copied
    }

    async fn drain(&mut self, gate: Gate) -> bool {
        let is_frozen = match self.direction {
            Direction::Forward => self.has_fence(gate),
            Direction::Back => self.world.read_gate().await == gate && gate.phase == Phase::Closed,
        };
        let is_drained = is_frozen && self.copy(gate).await;
        self.drained = self.world.detcd_keys().await.len();
        is_drained
    }

    fn has_fence(&self, gate: Gate) -> bool {
        self.world.state().fences.contains(&gate.fence(self.world.cluster.cluster_id()))
            || self.world.bug == Some(Bug::SkipsFence)
    }

    async fn copy(&self, gate: Gate) -> bool {
        let (world, at_detcd) = (&self.world, self.world.detcd_keys().await);
        if !world.state().etcd_has_quorum() || world.state().stale.is_some() {
            return false;
        }
        if self.direction == Direction::Back {
            let mut state = world.state();
            let is_unfenced = state.fences.is_empty();
            state.etcd_keys.extend(at_detcd.into_iter().filter(|_| is_unfenced));
            return is_unfenced;
        }
        let missing = Vec::from_iter(world.state().etcd_keys.difference(&at_detcd).cloned());
        let writes =
            missing.iter().map(|key| world.replay(Request::Put(put(&key.clone().into(), "".into()))));
        // A replay revokes every lease that the source lacks.
        join_all(writes).await.into_iter().all(|is_taken| is_taken)
            && world.store_record(world.record_leases().await, None, gate).await
    }

    /// Whether a member that is still watched shows that etcd has left its drained state.
    fn sees_a_change(&self, gate: Gate) -> bool {
        let watched = match self.world.bug {
            Some(Bug::SkipsFence | Bug::SkipsDrain) => 0,
            Some(Bug::WatchesOneMember) => 1,
            _ => HOSTS,
        };
        let is_watched = self.world.state().hosts[..watched].iter().any(Host::runs_etcd);
        is_watched && (!self.has_fence(gate) || self.world.state().etcd_keys.len() != self.drained)
    }

    async fn while_drained(&self, gate: Gate, work: impl Future<Output = bool>) -> bool {
        let changed = async {
            while !self.sees_a_change(gate) {
                sleep_ms(5).await;
            }
        };
        tokio::select! {
            biased;
            () = changed => false,
            succeeds = work => succeeds,
        }
    }

    /// The operator's command may miss a member and still report success.
    async fn stop_etcd(&self, gate: Gate) -> bool {
        // `--bind-during-stop`.
        if self.world.draw(2) == 0 {
            self.request_addresses(gate);
        }
        let missed = if self.world.goes_wrong(4) { self.world.draw(HOSTS as u64) as usize } else { HOSTS };
        for host in (0..HOSTS).filter(|host| *host != missed) {
            // A watch stream delivers its events before it ends.
            if !self.reach_host().await || self.sees_a_change(gate) {
                return false;
            }
            self.world.start_etcd(host, Etcd::Stopped);
        }
        true
    }

    /// A script takes time on each host, and may fail or hang there.
    async fn reach_host(&self) -> bool {
        sleep_ms(self.world.draw(300)).await;
        if self.world.goes_wrong(30) {
            pending::<()>().await;
        }
        !self.world.goes_wrong(30)
    }

    fn holds_all(&self) -> bool {
        self.world.state().hosts.iter().all(|host| host.detcd_has_address)
    }

    fn request_addresses(&self, gate: Gate) {
        self.world.state().hosts.iter_mut().for_each(|host| host.requested_by = Some(gate.attempt));
    }

    async fn take_addresses(&self, gate: Gate) -> bool {
        self.request_addresses(gate);
        while !self.holds_all() && self.world.bug != Some(Bug::OpensWithoutAddresses) {
            sleep_ms(5).await;
        }
        true
    }

    /// The operator's command kills every member first, and may start them from stale directories.
    async fn restart(&self) -> bool {
        let world = &self.world;
        world.state().hosts.iter_mut().for_each(|host| host.requested_by = None);
        for _ in 0..100 {
            if world.state().hosts.iter().any(|host| host.detcd_has_address) {
                sleep_ms(10).await;
            }
        }
        let seen = world.state().sighting();
        if self.serving_count() == HOSTS && self.cutover.accepts(seen) {
            return true;
        }
        assert!(
            self.has_recorded || world.state().has_record,
            "etcd was restarted without a recorded switch"
        );
        (0..HOSTS).for_each(|host| world.start_etcd(host, Etcd::Stopped));
        let revision = self.cutover.revision_min();
        let stale = [
            Sighting { cluster: ETCD_ID, revision: revision - 1 },
            Sighting { cluster: ClusterId(9), revision },
            // Clients have written to an older directory.
            Sighting { cluster: ETCD_ID, revision: revision + 1 },
        ];
        let stale = world.goes_wrong(5).then(|| stale[world.draw(3) as usize]);
        world.state().stale = stale;
        for host in 0..HOSTS {
            if !self.reach_host().await {
                return false;
            }
            world.start_etcd(host, Etcd::Public);
        }
        true
    }
}
