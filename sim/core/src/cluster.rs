//! A cluster of `server_sim` members, each on a machine with its own disk, clock and network endpoint. This
//! module starts, kills and stops members, and `nemesis` decides which and when. A process derives its
//! identity from its flags, its directory and its peers (`launch`). `supervise` checks and restarts a process
//! that exits.

mod accidents;
mod backups;
mod boot;
mod gate;
mod intruder;
mod launch;
mod memory_damage;
mod recovery;
mod releases;
mod replace;
mod salvage;
mod serve;
mod supervise;

use crate::check::replicas_agree::ReplicasAgree;
use crate::clock::SimClock;
use crate::disk::{Machine, Volume};
use crate::network::Network;
use crate::random::Seed;
use crate::saved_file::SavedFile;
use crate::served::{Links, Serving, Tier};
use crate::swarm::{Knobs, SizeGroup, Swarm};
use crate::trace::Trace;
use accidents::Accident;
pub use backups::Restoration;
use detcd_engine::ids::{Incarnation, MemberId};
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::release::Release;
use detcd_engine::replacement::Replacements;
pub use intruder::Intruder;
use madsim::runtime::{Handle, NodeHandle};
pub(crate) use recovery::{Command, Interruption, Invocation};
use releases::Releases;
use replace::Replacement;
pub(crate) use salvage::SalvagePlan;
use server_sim::handle::MemberHandle;
use server_sim::metrics::Metrics;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use supervise::Ended;
use tokio::sync::{mpsc, oneshot};

/// A member's snapshot directory.
pub(crate) const SNAPSHOTS: &str = "/data/member/snap";

/// A simulated cluster. Clones share state.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    seed: Seed,
    /// Each member's settings.
    knobs: Vec<Knobs>,
    trace: Trace,
    initial: InitialCluster,
    network: Network,
    agreement: ReplicasAgree,
    restart: Duration,
    /// The duration of a main loop iteration that has more work pending.
    busy_turn: Duration,
    /// The interval between scrubs of memory and files; 0 for never.
    scrub_interval_ms: u64,
    skips_pre_votes: bool,
    has_witness: bool,
    rejoins: bool,
    compacts_on_pressure: bool,
    limits_catch_up: bool,
    memory_budget_bytes: Option<u64>,
    /// Overrides the drawn sizes.
    sizes: OnceLock<Sizes>,
    /// The links to clients; `None` if members do not serve gRPC.
    links: Option<Links>,
    ends: mpsc::UnboundedSender<Ended>,
    members: Vec<Mutex<Slot>>,
    releases: Mutex<Releases>,
    /// The backups saved during the run.
    saved_files: Mutex<Vec<SavedFile>>,
    /// `Some` from when an operator begins to close the gate until it is open again.
    gate_reopens_at: Mutex<Option<Duration>>,
    /// Set if the cluster is restored from a backup.
    restoration: Option<Restoration>,
    /// Whether members start with the standby marker.
    is_on_standby: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    pub(crate) memory_budget_bytes: u64,
    pub(crate) wal_segment_bytes: u64,
}

/// One member's machine.
struct Slot {
    id: MemberId,
    name: String,
    machine: Machine,
    boots: u32,
    release: Release,
    /// The rate of the machine's clock. One million is exact.
    micros_per_second: u32,
    /// The member has refused to start, or has no disk.
    is_lost: bool,
    /// The member's history has diverged after a salvage, so the checkers ignore it.
    is_salvaged: bool,
    /// The machine's volume belonged to a member of the cluster before a restore.
    is_survivor: bool,
    /// The member runs on a data directory that the cluster must reject. The checkers ignore it, and it may
    /// exit for any reason.
    is_unchecked: bool,
    /// An operator may run `detcd recover` on this machine, which can move it to another cluster.
    is_recoverable: bool,
    /// A `Misplace` fault has given this machine another member's volume at some time.
    was_misplaced: bool,
    /// The machine is kept down until `release` is called.
    is_held: bool,
    /// The member's memory may be corrupt, so clients do not call it.
    is_secluded: bool,
    replacement: Replacement,
    accident: Option<Accident>,
    /// The machine's own volume, while an old disk image is attached instead.
    displaced: Option<Volume>,
    priority: u64,
    /// The members that have started here, in order.
    ids: Vec<MemberId>,
    /// How many members an operator has added here.
    generation: u32,
    /// The number of times that an operator has changed the member's peer URL.
    moves: u32,
    /// The last boot that ended with a clean stop.
    stopped_boot: u32,
    /// The metrics of a failed start, for reuse. A member can fail thousands of times in a run, and creating
    /// metrics is most of that cost.
    spare_metrics: Option<Metrics>,
    /// The running process, if any.
    up: Option<Up>,
}

impl Slot {
    fn new(id: MemberId, name: String, machine: Machine, micros_per_second: u32) -> Slot {
        Slot {
            id,
            name,
            machine,
            boots: 0,
            spare_metrics: None,
            release: Release::THIS,
            micros_per_second,
            is_lost: false,
            is_salvaged: false,
            is_survivor: false,
            is_unchecked: false,
            is_recoverable: false,
            was_misplaced: false,
            is_held: false,
            is_secluded: false,
            replacement: Replacement::None,
            accident: None,
            displaced: None,
            priority: 0,
            ids: vec![id],
            generation: 0,
            moves: 0,
            stopped_boot: 0,
            up: None,
        }
    }

    /// Returns the trace name of member `id` on this machine.
    fn name_of(&mut self, id: MemberId) -> String {
        if !self.ids.contains(&id) {
            self.ids.push(id);
        }
        let first = self.name.split('.').next().unwrap_or_default();
        match self.ids.iter().position(|known| *known == id) {
            Some(0) | None => first.to_owned(),
            Some(number) => format!("{first}.{number}"),
        }
    }
}

struct Up {
    node: Arc<NodeHandle>,
    clock: SimClock,
    /// The process is reporting to the other initial members that it has no data.
    is_announcing: bool,
    /// The directory's owner, recorded when it was opened because a fault may corrupt its files later.
    owner: Option<(MemberId, Incarnation)>,
    /// Set once the member has started.
    member: Option<MemberHandle>,
    /// Clients can call the member.
    is_found: bool,
    /// The gRPC server, once the member is ready.
    serving: Option<Serving>,
    /// Requests a graceful stop.
    stop: Option<oneshot::Sender<()>>,
}

impl Up {
    fn new(node: Arc<NodeHandle>, clock: SimClock, stop: oneshot::Sender<()>) -> Up {
        Up {
            node,
            clock,
            is_announcing: false,
            owner: None,
            member: None,
            is_found: false,
            serving: None,
            stop: Some(stop),
        }
    }
}

impl Cluster {
    /// Creates a cluster whose members are all down and have empty disks.
    pub fn new(swarm: impl Into<Swarm>, trace: &Trace) -> Cluster {
        let swarm = swarm.into();
        Cluster::founded(("sim", 'm'), swarm.members, None, &swarm, trace)
    }

    /// Like `new`, but some or all members are restored from a backup.
    pub fn restored(restoration: impl Into<Restoration>, swarm: impl Into<Swarm>, trace: &Trace) -> Cluster {
        let (restoration, swarm) = (restoration.into(), swarm.into());
        let token = if restoration.keeps_token { "sim" } else { "restored" };
        Cluster::founded((token, 'r'), swarm.members, Some(restoration), &swarm, trace)
    }

    /// Creates a cluster in which only the first `founders` machines are initial members. The others stay
    /// down until they are added or revived.
    pub(crate) fn with_spares(
        founders: usize,
        restoration: Option<Restoration>,
        swarm: &Swarm,
        trace: &Trace,
    ) -> Cluster {
        Cluster::founded(("sim", 'a'), founders, restoration, swarm, trace)
    }

    fn founded(
        (token, letter): (&str, char),
        founders: usize,
        restoration: Option<Restoration>,
        swarm: &Swarm,
        trace: &Trace,
    ) -> Cluster {
        SizeGroup::activate(&swarm.small_sizes);
        let url = |place: usize| vec![format!("http://10.0.0.{}:2380", place + 1)];
        let mut initial = InitialCluster::new(token, (0..founders).map(url));
        let mut ids: Vec<MemberId> = initial.members.keys().copied().collect();
        if let Some(last) = ids.last_mut().filter(|_| swarm.has_witness()) {
            initial = initial.with_witness(*last);
            *last = last.to_witness();
        }
        // The network identifies a machine by a member ID, so spare machines get placeholders.
        ids.extend((1..).map(MemberId).take(swarm.members - founders));
        let seed = swarm.seed;
        let slot = |(place, id): (usize, &MemberId)| {
            let name = format!("{letter}{place}");
            let stream = seed.stream(&format!("disk/{place}"));
            let machine = Machine::new(name.clone(), swarm.disk, stream, trace.clone());
            let slot = Slot::new(*id, name, machine, swarm.clocks.get(place).copied().unwrap_or(1_000_000));
            Slot {
                priority: swarm.priorities.get(place).copied().unwrap_or(0),
                is_lost: place >= founders,
                ..slot
            }
        };
        let slots: Vec<Slot> = ids.iter().enumerate().map(slot).collect();
        let names = slots.iter().map(|slot| (slot.id, slot.name.clone()));
        let network =
            Network::new(initial.id, names, swarm.network.clone(), seed.stream("network"), trace.clone());
        for (place, id) in ids[..founders].iter().enumerate() {
            network.register(&initial.members[id].peer_urls, place);
            network.set_older(place, swarm.older_peer == Some(place) && !id.is_witness());
        }
        let links = match &swarm.tier {
            Tier::Server(served) => Some(Links::new(served, swarm.load.clients.len(), trace)),
            Tier::Members => None,
        };
        let agreement = ReplicasAgree::default();
        agreement.founded_by(&initial);
        let (ends, ended) = mpsc::unbounded_channel();
        let cluster = Cluster(Arc::new(Inner {
            seed,
            knobs: (0..swarm.members).map(|place| swarm.knobs_of(place)).collect(),
            trace: trace.clone(),
            initial,
            network,
            agreement,
            restart: Duration::from_millis(swarm.disk.restart_ms),
            busy_turn: Duration::from_micros(swarm.busy_turn_us),
            scrub_interval_ms: swarm.scrub_interval_ms,
            skips_pre_votes: swarm.skips_pre_votes,
            has_witness: swarm.has_witness(),
            rejoins: swarm.rejoins,
            compacts_on_pressure: swarm.compacts_on_pressure,
            limits_catch_up: swarm.limits_catch_up(),
            memory_budget_bytes: swarm.memory_budget_bytes(),
            sizes: OnceLock::new(),
            links,
            ends,
            members: slots.into_iter().map(Mutex::new).collect(),
            releases: Mutex::default(),
            saved_files: Mutex::default(),
            gate_reopens_at: Mutex::default(),
            restoration,
            is_on_standby: AtomicBool::new(false),
        }));
        madsim::task::spawn(cluster.clone().supervise(ended));
        cluster
    }

    /// How many members there are, up or down.
    pub fn size(&self) -> usize {
        self.0.members.len()
    }

    /// Returns the number of members that store data. They have the lowest indexes.
    pub(crate) fn data_members(&self) -> usize {
        self.size() - usize::from(self.0.has_witness)
    }

    /// Sets a member's `--leader-priority`, effective from its next start.
    pub(crate) fn set_priority(&self, place: usize, priority: u64) {
        self.slot(place).priority = priority;
    }

    /// Returns the peer network.
    pub fn network(&self) -> &Network {
        &self.0.network
    }

    /// A member's id.
    pub fn id(&self, place: usize) -> MemberId {
        self.slot(place).id
    }

    /// Returns a member's machine, which controls its disk and power.
    pub fn machine(&self, place: usize) -> Machine {
        self.slot(place).machine.clone()
    }

    /// Returns a handle for operators and checkers, which bypasses auth. `None` while the member is down or
    /// starting.
    pub fn handle(&self, place: usize) -> Option<MemberHandle> {
        self.slot(place).up.as_ref().filter(|up| up.is_found)?.member.clone()
    }

    /// Like `handle`, but available as soon as the member has started.
    pub(crate) fn member(&self, place: usize) -> Option<MemberHandle> {
        self.slot(place).up.as_ref()?.member.clone()
    }

    /// Returns the members that the latest membership assigns to this machine.
    fn members_at(&self, place: usize) -> BTreeMap<MemberId, Member> {
        let all = self.0.agreement.membership();
        let here = all.newest().iter().filter(|member| self.0.network.place_of(member) == Some(place));
        here.map(|member| (member.id, member.clone())).collect()
    }

    /// Returns the member that the latest membership assigns to this machine. If both a member and its
    /// replacement are registered, returns the former.
    pub(crate) fn registered_at(&self, place: usize) -> Option<Member> {
        let (members, removed) = (self.members_at(place), BTreeSet::new());
        // The role does not identify a replacement, because the member that it replaces may be a learner too.
        let replacements = Replacements::of(&members, &removed);
        let originals = members.values().filter(|member| replacements.of_new(member.id).is_none());
        originals.min_by_key(|member| member.is_learner).cloned()
    }

    /// Returns the member running on this machine or, if there is none, the owner of its data directory.
    pub(crate) fn owner(&self, place: usize) -> Option<(MemberId, Incarnation)> {
        let slot = self.slot(place);
        let running = slot.up.as_ref().filter(|up| up.member.is_some());
        running.map_or_else(|| slot.machine.owner(), |up| up.owner)
    }

    /// Attaches the volume that this machine had in another cluster, whose members are all down.
    pub(crate) fn keep_volume_of(&self, old: &Cluster, place: usize) {
        self.machine(place).exchange(old.machine(place).image());
        let mut slot = self.slot(place);
        self.0.agreement.raft().survives(slot.machine.owner().map_or(slot.id, |(id, _)| id));
        (slot.is_survivor, slot.release) = (true, old.slot(place).release);
    }

    /// Like `handle`, but `None` for a member that clients must not call.
    pub fn handle_for_clients(&self, place: usize) -> Option<MemberHandle> {
        if self.is_secluded(place) || place >= self.data_members() { None } else { self.handle(place) }
    }

    /// Returns the index and term of the leader with the highest term, if there is a leader.
    pub fn leader(&self) -> Option<(usize, u64)> {
        let leads = |place: usize| {
            let status = self.handle(place)?.status();
            status.is_leader.then_some((place, status.term))
        };
        (0..self.size()).filter_map(leads).max_by_key(|(_, term)| *term)
    }

    /// Returns the clock of the member's current boot.
    pub fn clock(&self, place: usize) -> Option<SimClock> {
        Some(self.slot(place).up.as_ref()?.clock.clone())
    }

    /// Sets the rate of the machine's clock, whether or not the member is up.
    pub fn set_clock_rate(&self, place: usize, micros_per_second: u32) {
        let mut slot = self.slot(place);
        slot.micros_per_second = micros_per_second;
        if let Some(up) = &slot.up {
            up.clock.set_rate(micros_per_second);
        }
    }

    /// The node that the member's tasks run on.
    pub fn node(&self, place: usize) -> Option<Arc<NodeHandle>> {
        Some(Arc::clone(&self.slot(place).up.as_ref()?.node))
    }

    /// Returns the run's trace.
    pub fn trace(&self) -> &Trace {
        &self.0.trace
    }

    /// Kills every member at the end of the run.
    #[doc(hidden)]
    pub fn clear(&self) {
        for member in &self.0.members {
            // A failed run may have poisoned the mutex.
            let mut slot = member.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(up) = slot.up.take() {
                Handle::current().kill(up.node.id());
            }
        }
    }

    /// Returns the checker that members report their states to.
    pub fn agreement(&self) -> &ReplicasAgree {
        &self.0.agreement
    }

    /// From now on, members start with these sizes.
    pub(crate) fn set_sizes(&self, sizes: Sizes) {
        self.0.sizes.set(sizes).expect("only the last phase of a run sets them");
    }

    /// From now on, members start on standby.
    #[doc(hidden)]
    pub fn start_on_standby(&self) {
        self.0.is_on_standby.store(true, Ordering::Relaxed);
    }

    /// Cuts the machine's power. Returns whether the member was up.
    pub fn kill(&self, place: usize) -> bool {
        let mut slot = self.slot(place);
        let Some(up) = slot.up.take() else { return false };
        self.0.trace.begins(&slot.name, "down", format_args!("loses power"));
        slot.machine.lose_power();
        self.0.network.cut_power(place);
        self.0.network.detach(place);
        Handle::current().kill(up.node.id());
        true
    }

    /// Kills the process but leaves the machine up. Returns whether the member was up.
    pub fn abort(&self, place: usize) -> bool {
        let mut slot = self.slot(place);
        let Some(up) = slot.up.take() else { return false };
        self.0.trace.begins(&slot.name, "down", format_args!("ends at once"));
        slot.machine.process_ends();
        self.0.network.process_ends(place);
        Handle::current().kill(up.node.id());
        true
    }

    /// Stops a member until `release`.
    pub fn hold(&self, place: usize) {
        self.slot(place).is_held = true;
        self.kill(place);
    }

    /// Ends `hold`: the member may start again.
    pub fn release(&self, place: usize) {
        self.slot(place).is_held = false;
    }

    /// Cuts the machine's power and wipes its disk. `start` then leaves it down.
    pub fn wipe(&self, place: usize) {
        self.kill(place);
        let mut slot = self.slot(place);
        self.0.trace.event(&slot.name, format_args!("has lost its disk"), &[]);
        slot.machine.wipe();
        slot.is_lost = true;
    }

    /// Whether the machine's member has refused to start, or its disk has been wiped.
    pub fn is_lost(&self, place: usize) -> bool {
        self.slot(place).is_lost
    }

    /// Returns the indexes of the data members for which `is_lost` is false.
    pub fn living(&self) -> Vec<usize> {
        (0..self.data_members()).filter(|place| !self.is_lost(*place)).collect()
    }

    /// How often the member was started.
    pub fn boots(&self, place: usize) -> u32 {
        self.slot(place).boots
    }

    /// Requests a graceful stop. Returns `false` if the member is down or already stopping.
    pub fn stop(&self, place: usize) -> bool {
        let mut slot = self.slot(place);
        let stop = slot.up.as_mut().filter(|up| up.is_found).and_then(|up| up.stop.take());
        // The send fails if the member has exited meanwhile.
        stop.is_some_and(|stop| stop.send(()).is_ok())
    }

    fn slot(&self, place: usize) -> MutexGuard<'_, Slot> {
        self.0.members[place].lock().expect("no panic while it is held")
    }
}
