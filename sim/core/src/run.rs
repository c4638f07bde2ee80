//! One run, from an empty cluster through the faults of its plan to the final checks.

mod accidents;
mod busy_apply;
mod catch_up;
mod corrupt_files;
mod corruption;
#[cfg(test)]
mod directed;
mod exhaustion;
mod follower_reads;
mod given_back;
mod last_copy;
mod lasting_fault;
mod leader_churn;
mod live_member;
mod loss;
mod pressure;
mod priority;
mod readiness;
mod recoveries;
mod restoration;
mod second_index;
mod settle;
mod tolerance;
mod two_histories;
mod users;
mod verdict;
mod walk;
mod witness_loss;

use crate::case::Case;
use crate::check::Promise;
use crate::check::event_log::{self, EventLog};
use crate::client_transport::ClientTransport;
use crate::client_transport::as_user::AsUser;
use crate::client_transport::grpc::Grpc;
use crate::client_transport::in_process::InProcess;
use crate::cluster::Cluster;
use crate::history::{ClientCounts, History, Outcome};
use crate::nemesis;
use crate::network::FrameCounts;
use crate::phase::Phase;
use crate::served::{Links, Tier};
use crate::swarm::Swarm;
use crate::trace::Trace;
use crate::workload::client::Client;
use crate::workload::{self, Load, Role};
use detcd_engine::simulation::{Tunable, retune, take_probes};
use madsim::runtime::NodeHandle;
use madsim::task::JoinHandle;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The result of a run in which all invariants held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The trace hash, which is the same for every run of a seed.
    pub trace: u128,
    /// Events in the trace.
    pub events: u64,
    /// The simulated duration of the run.
    pub simulated: Duration,
    /// The number of client calls.
    pub calls: usize,
    /// The number of calls that succeeded or were rejected.
    pub answered: usize,
    /// The faults of the plan that were injected.
    pub faults: usize,
    /// The number of state hash comparisons between members.
    pub compared: u64,
    /// Frames delivered.
    pub frames: u64,
    /// Rare states (`probes`), and how often each was reached.
    pub probes: BTreeMap<&'static str, u64>,
}

/// The parts of a run.
struct Run {
    swarm: Swarm,
    cluster: Cluster,
    history: History,
    event_log: EventLog,
    phase: Phase,
    trace: Trace,
}

/// Gives the spawning thread access to a run's clusters and history, even after the run has panicked.
#[derive(Clone, Default)]
pub(crate) struct RunHandles(Arc<Mutex<Handles>>);

#[derive(Default)]
struct Handles {
    first: Option<(Cluster, History)>,
    /// The clusters created by the final phases.
    later: Vec<Cluster>,
}

impl Handles {
    fn clusters(&self) -> impl Iterator<Item = &Cluster> {
        self.first.iter().map(|(cluster, _)| cluster).chain(&self.later)
    }
}

impl RunHandles {
    /// Returns the counts of the first `clients` clients and of the network.
    pub(crate) fn counts(&self, clients: usize) -> (Vec<ClientCounts>, FrameCounts) {
        match &self.0.lock().expect("no panic while it is held").first {
            Some((cluster, history)) => (history.counts(clients), cluster.network().counts()),
            None => (vec![ClientCounts::default(); clients], FrameCounts::default()),
        }
    }

    fn add(&self, cluster: &Cluster) {
        self.0.lock().expect("no panic while it is held").later.push(cluster.clone());
    }

    /// Stops every member permanently.
    fn hold_all(&self) {
        for cluster in self.0.lock().expect("no panic while it is held").clusters() {
            (0..cluster.size()).for_each(|place| cluster.hold(place));
        }
    }

    /// Kills all members and drops the handles.
    pub(crate) fn clear(&self) {
        let handles = std::mem::take(&mut *self.0.lock().expect("no panic while it is held"));
        handles.clusters().for_each(Cluster::clear);
    }
}

/// Executes one run inside the simulator.
///
/// # Errors
/// Returns the violated invariant.
pub(crate) async fn execute(case: Case, trace: Trace, handles: RunHandles) -> Result<Report, String> {
    let Case { swarm, calls_max, .. } = case;
    let cluster = Cluster::new(&swarm, &trace);
    let history = History::default();
    handles.0.lock().expect("no panic while it is held").first = Some((cluster.clone(), history.clone()));
    madsim::task::spawn(cluster.network().clone().deliver_all());
    if !swarm.load.clients.contains(&Role::Compactions) {
        swarm.plan.damaged_memories().for_each(|member| cluster.seclude(member));
    }
    for place in 0..cluster.size() {
        cluster.start(place);
    }
    let (event_log, phase) = (EventLog::default(), Phase::default());
    let run = Run { swarm, cluster, history, event_log, phase, trace };
    run.start_space_features();
    let readers = run.start_readers();
    let (mut watchers, mut clients) = run.start_clients(calls_max);
    if let Some(links) = run.cluster.links() {
        madsim::task::spawn(links.clone().run());
    }
    let rot = run.start_value_rot();
    let ending = tokio::select! {
        biased;
        () = run.cluster.agreement().raft().waived() => Ending::Forked,
        ending = run.faults_and_recovery(&mut clients, &mut watchers, rot.as_ref()) => ending?,
    };
    let ended_ms = u64::try_from(crate::clock::simulated_now().as_millis()).expect("a run is short");
    if ending == Ending::AtRest {
        run.check_no_leaks().await?;
        run.verdict().await?;
        run.restore_or_last_phases(&handles).await?;
        run.accident_is_contained(&handles).await?;
        run.recovery_survives_mistakes(&handles).await?;
        run.walk_matches_model(&handles).await?;
    } else {
        run.phase.end();
        [readers, watchers, clients].iter().flatten().chain(&rot).for_each(JoinHandle::abort);
        run.verdict_so_far()?;
    }
    if ending == Ending::Forked {
        let cause = run.cluster.agreement().raft().waiver().unwrap_or_default();
        run.trace.event("nemesis", format_args!("the history may fork: {cause}"), &[]);
        run.one_history_is_served().await?;
    }
    let Run { swarm, cluster, history, trace, .. } = run;
    let operations = history.operations();
    let answered = operations
        .iter()
        .filter(|operation| !matches!(operation.outcome, Outcome::Unknown | Outcome::NotDone));
    Ok(Report {
        trace: trace.hash(),
        events: trace.events(),
        simulated: crate::clock::simulated_now(),
        calls: operations.len(),
        answered: answered.count(),
        faults: swarm.plan.faults.partition_point(|planned| planned.at_ms <= ended_ms),
        compared: cluster.agreement().compared(),
        frames: cluster.network().delivered(),
        probes: take_probes(),
    })
}

/// The outcome of a run's fault and recovery phases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    AtRest,
    /// The faults have exceeded what the cluster can survive.
    Stalled,
    /// Undetectable data loss occurred, so the history may have forked.
    Forked,
}

async fn end(clients: &mut Vec<JoinHandle<()>>) {
    while let Some(client) = clients.last_mut() {
        client.await.expect("a client that panics ends the run");
        clients.pop();
    }
}

/// Spawns a task on node `home`, or else on the current node.
fn spawn_at(home: Option<&NodeHandle>, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    match home {
        Some(home) => home.spawn(work),
        None => madsim::task::spawn(work),
    }
}

impl Run {
    fn without_clients(cluster: Cluster, swarm: Swarm, trace: Trace) -> Run {
        let (history, event_log, phase) = Default::default();
        Run { swarm, cluster, history, event_log, phase, trace }
    }

    async fn faults_and_recovery(
        &self,
        clients: &mut Vec<JoinHandle<()>>,
        watchers: &mut Vec<JoinHandle<()>>,
        rot: Option<&JoinHandle<()>>,
    ) -> Result<Ending, String> {
        nemesis::run(self.cluster.clone(), self.swarm.plan.clone(), self.trace.clone()).await;
        rot.inspect(|rot| rot.abort());
        if let Some(links) = self.cluster.links() {
            links.heal();
        }
        retune(Tunable::ApplySliceMs, None);
        self.phase.recover();
        let failed = &self.swarm.plan.liveness.rest;
        let was_waived = self.is_waived(self.all_progress(), failed, false).await?;
        nemesis::end_liveness(&self.cluster, &self.trace);
        if was_waived && (failed.is_empty() || self.is_waived(self.all_progress(), &[], false).await?) {
            return Ok(Ending::Stalled);
        }
        self.phase.quiet();
        end(clients).await;
        if self.is_waived(self.operator_finishes(), &[], true).await?
            || self.is_waived(self.settle(), &[], false).await?
        {
            return Ok(Ending::Stalled);
        }
        self.phase.end();
        end(watchers).await;
        Ok(Ending::AtRest)
    }

    async fn restore_or_last_phases(&self, handles: &RunHandles) -> Result<(), String> {
        let Some(restored) = self.restored()? else { return self.last_phases().await };
        handles.add(restored.cluster());
        restored.goes_on().await
    }

    /// Starts an event log reader for each data member.
    fn start_readers(&self) -> Vec<JoinHandle<()>> {
        let start = |member| {
            let (transport, home) =
                (self.client_transport("reader", None), self.cluster.links().map(Links::readers));
            spawn_at(home, event_log::read(transport, member, self.event_log.clone(), self.phase.clone()))
        };
        (0..self.cluster.data_members()).map(start).collect()
    }

    /// Runs the final phases that this seed draws. No phase can follow a lasting fault, a limited disk or a
    /// salvage.
    async fn last_phases(&self) -> Result<(), String> {
        // Clear the priorities, because the phases' bounds on elections do not allow for transfers to a
        // preferred member.
        for place in (0..self.cluster.size()).filter(|place| self.swarm.priorities.get(*place) > Some(&0)) {
            self.cluster.set_priority(place, 0);
            self.restart(place);
        }
        if !self.swarm.priorities.is_empty() {
            self.until(Promise::Converges, || self.diverging()).await?;
        }
        self.leases_survive_busy_apply().await?;
        self.absent_member_needs_no_snapshot().await?;
        let is_over = self.majority_outlasts_a_fault().await?
            || self.witness_covers_a_loss().await?
            || self.remedy_frees_space().await?
            || self.loss_is_remedied().await?
            || self.values_are_repaired().await?
            || self.files_are_repaired().await?;
        if is_over || !self.can_lose_a_member() {
            return Ok(());
        }
        let mut stream = self.swarm.seed.stream("last phase");
        match stream.index(6) {
            0 => self.live_member_stays().await,
            1 => self.priority_does_not_flap(&mut stream).await,
            2 | 3 => self.follower_reads_are_current().await,
            _ => self.member_catches_up_with_one_index(&mut stream).await,
        }
    }

    /// Builds the transport for a client, or for an event log reader if `client` is `None`.
    fn client_transport(&self, whose: &str, client: Option<usize>) -> Arc<dyn ClientTransport> {
        let load = &self.swarm.load;
        let administers = client.is_some_and(|place| load.clients[place] == Role::Users);
        let stream = self.swarm.seed.stream(&format!("streams of {whose}"));
        let transport: Arc<dyn ClientTransport> = match &self.swarm.tier {
            Tier::Server(served) if !administers => {
                Arc::new(Grpc::new(self.cluster.clone(), served.clone(), stream))
            }
            _ => Arc::new(InProcess::new(self.cluster.clone(), stream)),
        };
        match load.user_of(client.unwrap_or(usize::MAX)) {
            Some(user) => Arc::new(AsUser::new(transport, user).checked_by(self.cluster.agreement().clone())),
            None => transport,
        }
    }

    fn client(&self, place: usize, load: &Arc<Load>, calls_max: Option<u64>) -> Client {
        Client {
            place,
            transport: self.client_transport(&format!("client/{place}"), Some(place)),
            history: self.history.clone(),
            event_log: self.event_log.clone(),
            load: Arc::clone(load),
            stream: self.swarm.seed.stream(&format!("client/{place}")),
            trace: self.trace.clone(),
            phase: self.phase.clone(),
            member: 0,
            values: 0,
            calls_left: calls_max,
            session: 0,
            sessions: self.swarm.seed.stream(&format!("client/{place}/hands")),
        }
    }

    /// Starts the clients. Returns the tasks of the watchers, which read until the run ends, and those of the
    /// others.
    fn start_clients(&self, calls_max: Option<u64>) -> (Vec<JoinHandle<()>>, Vec<JoinHandle<()>>) {
        let load = Arc::new(self.swarm.load.clone());
        let (mut watchers, mut others) = (Vec::new(), Vec::new());
        for (place, role) in load.clients.iter().enumerate() {
            let mut client = self.client(place, &load, calls_max);
            let home = self.cluster.links().map(|links| links.client(place));
            if place == 0 && self.swarm.raises_alarms {
                others.push(spawn_at(home, workload::alarms::run(client.concurrent_session())));
            }
            let clients = if *role == Role::Watches { &mut watchers } else { &mut others };
            clients.push(spawn_at(home, workload::run(client, *role)));
        }
        (watchers, others)
    }
}
