//! `detcd migrate --cutover`: the real order of steps, carried out on the simulated hosts.

use super::hosts::{Etcd, HOSTS, Host, World};
use super::{Bug, sleep_ms};
use detcd_engine::cutover::{Cutover, Direction, Outcome, Step, Verdict};
use detcd_engine::gate::{Gate, Phase};
use detcd_engine::request::Request;
use futures_util::future::join_all;
use sim_core::workload::client::put;
use std::time::Duration;

const STEP_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Command {
    world: World,
    cutover: Cutover,
    direction: Direction,
    has_restarted: bool,
}

/// Its connections close when it ends or is killed.
impl Drop for Command {
    fn drop(&mut self) {
        self.world.state().hosts.iter_mut().for_each(|host| host.requested_by = None);
    }
}

impl Command {
    pub(super) async fn start(world: &World, direction: Direction, aborts: bool) -> Command {
        let cutover = Cutover::new(direction, aborts, world.read_gate().await);
        Command { world: world.clone(), cutover, direction, has_restarted: false }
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
            let outcome = madsim::time::timeout(STEP_TIMEOUT, self.carry_out()).await;
            self.cutover.advance(outcome.unwrap_or(Outcome::Failed));
        }
    }

    /// The request is sent, and may arrive long after the command has given up.
    async fn send<T: Send + 'static>(&self, request: impl Future<Output = T> + Send + 'static) -> T {
        let is_late = !self.world.state().is_healed && self.world.draw(8) == 0;
        let delay_ms = self.world.draw(if is_late { 9000 } else { 10 });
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
            (Step::Review, _) if !world.state().hosts.iter().all(Host::runs_etcd) => {
                let may_restart = self.direction == Direction::Forward && !self.has_restarted;
                return if may_restart { Outcome::SourceDown } else { Outcome::Failed };
            }
            (Step::Review, _) => (0..HOSTS).all(|host| world.cluster.handle(host).is_some()),
            (Step::Restart | Step::Start, _) => self.start_etcd().await,
            (Step::CatchUp, _) => self.catch_up(gate).await,
            (Step::Fence, _) => self.change_fences(gate, true).await,
            (Step::Drain, _) => self.drain(gate).await,
            (Step::Stop, _) => self.stop_etcd(),
            (Step::TakeAddresses, _) => self.take_addresses(gate).await,
            (Step::Unfence, _) => self.change_fences(gate, false).await,
            _ => unreachable!("{step:?} sets the gate or ends the run"),
        };
        if succeeds { Outcome::Succeeded } else { Outcome::Failed }
    }

    /// Raises this attempt's fence, or disarms those that it supersedes.
    async fn change_fences(&self, gate: Gate, raises: bool) -> bool {
        let (world, cluster) = (self.world.clone(), self.world.cluster.cluster_id());
        let change = async move {
            let mut state = world.state();
            match (state.etcd_has_quorum(), raises) {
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
        let has_copied = is_ready && self.copy().await;
        // The source takes more writes before it is paused.
        sleep_ms(self.world.draw(300)).await;
        has_copied
    }

    async fn drain(&self, gate: Gate) -> bool {
        let is_frozen = match self.direction {
            Direction::Forward => {
                self.world.state().fences.contains(&gate.fence(self.world.cluster.cluster_id()))
                    || self.world.bug == Some(Bug::SkipsFence)
            }
            Direction::Back => self.world.read_gate().await == gate && gate.phase == Phase::Closed,
        };
        is_frozen && self.copy().await
    }

    async fn copy(&self) -> bool {
        let (world, at_detcd) = (&self.world, self.world.detcd_keys().await);
        if !world.state().etcd_has_quorum() {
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
        join_all(writes).await.into_iter().all(|is_taken| is_taken)
    }

    /// The operator's command may miss a member and still report success.
    fn stop_etcd(&self) -> bool {
        let missed =
            if self.world.state().is_healed { HOSTS } else { self.world.draw(4 * HOSTS as u64) as usize };
        (0..HOSTS).filter(|host| *host != missed).for_each(|host| self.world.start_etcd(host, Etcd::Stopped));
        true
    }

    fn holds_all(&self) -> bool {
        self.world.state().hosts.iter().all(|host| host.detcd_has_address)
    }

    async fn take_addresses(&self, gate: Gate) -> bool {
        self.world.state().hosts.iter_mut().for_each(|host| host.requested_by = Some(gate.attempt));
        while !self.holds_all() && self.world.bug != Some(Bug::OpensWithoutAddresses) {
            sleep_ms(5).await;
        }
        true
    }

    async fn start_etcd(&mut self) -> bool {
        self.has_restarted = true;
        self.world.state().hosts.iter_mut().for_each(|host| host.requested_by = None);
        for _ in 0..100 {
            if self.world.state().hosts.iter().any(|host| host.detcd_has_address) {
                sleep_ms(10).await;
            }
        }
        (0..HOSTS).for_each(|host| self.world.start_etcd(host, Etcd::Public));
        self.world.state().hosts.iter().filter(|host| host.serves_etcd()).count() > HOSTS / 2
    }
}
