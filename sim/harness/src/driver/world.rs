//! The state of a run: the cluster, the application's processes, and which of them are paused or isolated.

use super::call_faults::Traps;
use super::faults::sleep_until;
use super::lock;
use super::plan::member_name;
use super::tally::{Tallies, Tally};
use super::watchdog::Steps;
use crate::scenario::Node;
use detcd_engine::request::{Call, CompactRequest, Request};
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::NodeId;
use madsim::time::sleep;
use sim_core::case::Case;
use sim_core::clock::simulated_now;
use sim_core::cluster::Cluster;
use sim_core::random::{Seed, Stream};
use sim_core::trace::Trace;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

thread_local! {
    static CURRENT: RefCell<Option<Arc<World>>> = const { RefCell::new(None) };
}

pub(crate) struct World {
    pub(super) cluster: Cluster,
    pub(super) trace: Trace,
    pub(super) steps: Steps,
    tallies: Arc<Mutex<Tallies>>,
    random: Mutex<Stream>,
    state: Mutex<State>,
    faults_ended: Arc<AtomicBool>,
    panic: OnceLock<String>,
    has_panicked: Notify,
}

/// By the name of a node or a member. Times are since the run began.
#[derive(Default)]
struct State {
    /// Each start of a node has a new host.
    hosts: BTreeMap<NodeId, String>,
    /// Takes the time at which the node starts again.
    crashes: BTreeMap<String, mpsc::UnboundedSender<Duration>>,
    traps: BTreeMap<String, Traps>,
    faults_end: Duration,
    isolated_until: BTreeMap<String, Duration>,
    paused_until: BTreeMap<String, Duration>,
    /// The last boot in which the member at each place was seen to be ready.
    ready_boots: BTreeMap<usize, u32>,
}

fn extend(times: &mut BTreeMap<String, Duration>, name: &str, until: Duration) {
    let time = times.entry(name.to_owned()).or_default();
    *time = until.max(*time);
}

fn time_of(times: &BTreeMap<String, Duration>, name: &str) -> Duration {
    times.get(name).copied().unwrap_or_default()
}

impl World {
    /// Returns when every member serves.
    pub(super) async fn start(
        members: usize,
        seed: u64,
        trace: Trace,
        tallies: Arc<Mutex<Tallies>>,
    ) -> Arc<World> {
        let mut swarm = Case::standard(seed, 0).swarm;
        swarm.members = members;
        let cluster = Cluster::new(&swarm, &trace);
        madsim::task::spawn(cluster.network().clone().deliver_all());
        (0..members).for_each(|place| cluster.start(place));
        let (random, (steps, state, faults_ended, panic, has_panicked)) =
            (Mutex::new(Seed(seed).stream("harness/network")), Default::default());
        let world = Arc::new(World {
            cluster,
            trace,
            steps,
            tallies,
            random,
            state,
            faults_ended,
            panic,
            has_panicked,
        });
        CURRENT.set(Some(Arc::clone(&world)));
        while (0..members).any(|place| world.listening_process(place).is_none()) {
            sleep(Duration::from_millis(10)).await;
        }
        world
    }

    /// Identifies the member's current process, if it serves clients. It does from the first time that it knows a leader.
    pub(super) fn listening_process(&self, place: usize) -> Option<u32> {
        let (is_ready, boot) = (self.cluster.handle(place)?.status().is_ready, self.cluster.boots(place));
        let ready_boots = &mut lock(&self.state).ready_boots;
        if is_ready {
            ready_boots.insert(place, boot);
        }
        ready_boots.get(&place).copied().filter(|ready| *ready == boot)
    }

    /// The world and the name of the application node that the current task runs on.
    pub(crate) fn current_node() -> Option<(Arc<World>, String)> {
        let world = CURRENT.with_borrow(Clone::clone)?;
        let name = lock(&world.state).hosts.get(&madsim::plugin::node())?.clone();
        Some((world, name))
    }

    pub(super) fn take_current() -> Option<Arc<World>> {
        CURRENT.take()
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        (0..self.cluster.size()).map(|place| format!("http://{}:2379", member_name(place))).collect()
    }

    pub(crate) fn random<T>(&self, draw: impl FnOnce(&mut Stream) -> T) -> T {
        draw(&mut lock(&self.random))
    }

    pub(crate) fn tally<T>(&self, node: &str, update: impl FnOnce(&mut Tally) -> T) -> T {
        update(lock(&self.tallies).entry(node.to_owned()).or_default())
    }

    pub(super) fn traps<T>(&self, node: &str, update: impl FnOnce(&mut Traps) -> T) -> T {
        update(lock(&self.state).traps.entry(node.to_owned()).or_default())
    }

    /// Shortens the duration of a fault, so that it ends with the fault period.
    pub(super) fn within_faults(&self, duration: Duration) -> Duration {
        duration.min(lock(&self.state).faults_end.saturating_sub(simulated_now()))
    }

    /// Sends a request to the leader as an operator would. Without a leader, it has no effect.
    pub(super) async fn operate(&self, request: impl FnOnce(i64) -> Request) {
        if let Some(leader) = self.cluster.leader().and_then(|(leader, _)| self.cluster.handle(leader)) {
            _ = leader.request(request(leader.status().revision), false).await;
        }
    }

    pub(super) async fn compact(&self) {
        self.operate(|revision| CompactRequest { revision, physical: false }.into_request()).await;
    }

    pub(super) fn add_host(&self, name: &str) -> (NodeHandle, Node) {
        let host = Handle::current().create_node().name(name).build();
        lock(&self.state).hosts.insert(host.id(), name.to_owned());
        (
            host,
            Node {
                name: name.to_owned(),
                endpoints: self.endpoints(),
                faults_ended: Arc::clone(&self.faults_ended),
            },
        )
    }

    /// Ends the run because the application has panicked.
    pub(super) fn fail(&self, panic: String) {
        self.panic.get_or_init(|| panic);
        self.has_panicked.notify_one();
    }

    pub(super) async fn panicked(&self) -> String {
        self.has_panicked.notified().await;
        self.panic.get().expect("it is set before the notification").clone()
    }

    /// For each crash of the node, the time at which it starts again.
    pub(super) fn crashes_of(&self, name: &str) -> mpsc::UnboundedReceiver<Duration> {
        let (crash, crashes) = mpsc::unbounded_channel();
        lock(&self.state).crashes.insert(name.to_owned(), crash);
        crashes
    }

    pub(super) fn kill(&self, host: NodeId) {
        let name = lock(&self.state).hosts.remove(&host).unwrap_or_default();
        lock(&self.state).paused_until.remove(&name);
        // The runtime drops the tasks of a paused host while it holds a lock that their destructors may need.
        Handle::current().resume(host);
        Handle::current().kill(host);
    }

    pub(super) fn crash_node(&self, name: &str, until: Duration) {
        // A node that has finished stays down.
        _ = lock(&self.state).crashes[name].send(until);
    }

    pub(super) fn pause_node(self: &Arc<World>, name: &str, until: Duration) {
        let host = lock(&self.state).hosts.iter().find(|(_, node)| *node == name).map(|(host, _)| *host);
        let Some(host) = host else { return };
        Handle::current().pause(host);
        self.hold(
            name,
            until,
            "paused",
            |state| &mut state.paused_until,
            move || Handle::current().resume(host),
        );
    }

    pub(super) fn isolate(self: &Arc<World>, name: &str, until: Duration) {
        self.hold(name, until, "cut", |state| &mut state.isolated_until, || {});
    }

    /// Records a condition that overlapping faults prolong, and calls `end` when the last of them is over.
    fn hold(
        self: &Arc<World>,
        name: &str,
        until: Duration,
        kind: &'static str,
        times: fn(&mut State) -> &mut BTreeMap<String, Duration>,
        end: impl FnOnce() + Send + 'static,
    ) {
        let condition = if kind == "cut" { "isolated" } else { kind };
        if time_of(times(&mut lock(&self.state)), name) <= simulated_now() {
            self.trace.begins(name, kind, format_args!("is {condition}"));
        }
        extend(times(&mut lock(&self.state)), name, until);
        let (world, name) = (Arc::clone(self), name.to_owned());
        madsim::task::spawn(async move {
            sleep_until(until).await;
            if time_of(times(&mut lock(&world.state)), &name) == until {
                world.trace.ends(&name, kind, format_args!("is no longer {condition}"));
                end();
            }
        });
    }

    pub(super) fn note_member_pause(&self, member: usize, until: Duration) {
        extend(&mut lock(&self.state).paused_until, &member_name(member), until);
    }

    /// Until when no packets pass between a node and a member.
    pub(super) fn cut_until(&self, node: &str, member: &str) -> Duration {
        let state = lock(&self.state);
        time_of(&state.isolated_until, node).max(time_of(&state.isolated_until, member))
    }

    pub(super) fn is_paused(&self, name: &str) -> bool {
        time_of(&lock(&self.state).paused_until, name) > simulated_now()
    }

    pub(super) fn begin_faults(&self, period: Duration) {
        lock(&self.state).faults_end = simulated_now() + period;
    }

    pub(super) fn end_faults(&self) {
        for (node, traps) in &mut lock(&self.state).traps {
            self.tally(node, |tally| tally.unused_faults.extend(traps.disarm()));
        }
        self.faults_ended.store(true, Ordering::Relaxed);
    }

    pub(super) fn clear(&self) {
        let hosts: Vec<NodeId> = lock(&self.state).hosts.keys().copied().collect();
        hosts.into_iter().for_each(|host| self.kill(host));
        self.cluster.clear();
    }
}
