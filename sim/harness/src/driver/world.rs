//! The state of a run: the cluster, the application's processes, and which of them are paused or isolated.

use super::faults::sleep_until;
use super::lock;
use super::plan::member_name;
use crate::scenario::{Main, Node, Process};
use detcd_sim::case::Case;
use detcd_sim::clock::simulated_now;
use detcd_sim::cluster::Cluster;
use detcd_sim::random::{Seed, Stream};
use detcd_sim::runner::panic_text;
use detcd_sim::trace::Trace;
use futures_util::FutureExt;
use madsim::runtime::Handle;
use madsim::task::{JoinHandle, NodeId};
use madsim::time::sleep;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

const RESTART_DELAY: Duration = Duration::from_secs(1);

thread_local! {
    static CURRENT: RefCell<Option<Arc<World>>> = const { RefCell::new(None) };
}

pub(crate) struct World {
    pub(super) cluster: Cluster,
    pub(super) trace: Trace,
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
    pub(super) async fn start(members: usize, seed: u64, trace: Trace) -> Arc<World> {
        let mut swarm = Case::standard(seed, 0).swarm;
        swarm.members = members;
        let cluster = Cluster::new(&swarm, &trace);
        madsim::task::spawn(cluster.network().clone().deliver_all());
        (0..members).for_each(|place| cluster.start(place));
        let (random, (state, faults_ended, panic, has_panicked)) =
            (Mutex::new(Seed(seed).stream("harness/network")), Default::default());
        let world = Arc::new(World { cluster, trace, random, state, faults_ended, panic, has_panicked });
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

    /// Starts a process on a new host.
    pub(super) fn spawn(
        self: &Arc<World>,
        name: &str,
        main: &Main,
    ) -> (NodeId, JoinHandle<Result<(), String>>) {
        let (host, world, main) =
            (Handle::current().create_node().name(name).build(), Arc::clone(self), Arc::clone(main));
        lock(&self.state).hosts.insert(host.id(), name.to_owned());
        let node = Node {
            name: name.to_owned(),
            endpoints: self.endpoints(),
            faults_ended: Arc::clone(&self.faults_ended),
        };
        let run = async move {
            // The runtime would catch it too, but prints a line for each of the runs that shrinking takes.
            let panic = match AssertUnwindSafe(async { main(node).await }).catch_unwind().await {
                Ok(exit) => return exit,
                Err(panic) => panic_text(panic.as_ref()),
            };
            world.panic.get_or_init(|| panic);
            world.has_panicked.notify_one();
            std::future::pending().await
        };
        (host.id(), host.spawn(run))
    }

    pub(super) async fn panicked(&self) -> String {
        self.has_panicked.notified().await;
        self.panic.get().expect("it is set before the notification").clone()
    }

    /// Runs a node, and starts it again after a crash or an error.
    pub(super) fn supervise(self: &Arc<World>, Process { name, main, .. }: Process) {
        let (world, (crash, mut crashes)) = (Arc::clone(self), mpsc::unbounded_channel());
        lock(&self.state).crashes.insert(name.clone(), crash);
        madsim::task::spawn(async move {
            loop {
                let (host, exit) = world.spawn(&name, &main);
                let (event, restart_at) = tokio::select! {
                    biased;
                    Some(until) = crashes.recv() => ("crashes".to_owned(), Some(until)),
                    exit = exit => match exit.expect("only this task kills the host") {
                        Ok(()) => ("exits".to_owned(), None),
                        Err(error) => (format!("exits with an error: {error}"), Some(simulated_now() + RESTART_DELAY)),
                    },
                };
                lock(&world.state).paused_until.remove(&name);
                world.kill(host);
                world.trace.begins(&name, "down", format_args!("{event}"));
                let Some(mut restart_at) = restart_at else { return };
                loop {
                    sleep_until(restart_at).await;
                    let Ok(until) = crashes.try_recv() else { break };
                    restart_at = until;
                }
                world.trace.ends(&name, "down", format_args!("starts"));
            }
        });
    }

    fn kill(&self, host: NodeId) {
        lock(&self.state).hosts.remove(&host);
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

    pub(super) fn end_faults(&self) {
        self.faults_ended.store(true, Ordering::Relaxed);
    }

    pub(super) fn clear(&self) {
        let hosts: Vec<NodeId> = lock(&self.state).hosts.keys().copied().collect();
        hosts.into_iter().for_each(|host| self.kill(host));
        self.cluster.clear();
    }
}
