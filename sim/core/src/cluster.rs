//! Members as `server_sim` runs them, each on a machine with a disk, a clock and a place in the network of its own.
//! They are started, killed and stopped here; `nemesis` decides which and when. A process gets its identity from its flags,
//! its directory and its peers (`launch`). One that ends by itself is checked and started again by `supervise`.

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
pub use intruder::Intruder;
use madsim::runtime::{Handle, NodeHandle};
pub(crate) use recovery::{Command, Interruption, Invocation};
use releases::Releases;
use replace::Replacement;
pub(crate) use salvage::SalvagePlan;
use server_sim::handle::MemberHandle;
use server_sim::metrics::Metrics;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use supervise::Ended;
use tokio::sync::{mpsc, oneshot};

/// Where a member has its snapshots.
pub(crate) const SNAPSHOTS: &str = "/data/member/snap";

/// All members. Cheap to clone; all clones are the same cluster.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    seed: Seed,
    /// Of each member.
    knobs: Vec<Knobs>,
    trace: Trace,
    initial: InitialCluster,
    network: Network,
    agreement: ReplicasAgree,
    restart: Duration,
    /// Of a main loop that has more to do at once.
    busy_turn: Duration,
    /// Between two looks at memory and files; 0 for never.
    scrub_interval_ms: u64,
    skips_pre_votes: bool,
    has_witness: bool,
    rejoins: bool,
    compacts_on_pressure: bool,
    limits_catch_up: bool,
    memory_budget_bytes: Option<u64>,
    /// Replace the drawn ones.
    sizes: OnceLock<Sizes>,
    /// To clients; `None` where members do not serve.
    links: Option<Links>,
    ends: mpsc::UnboundedSender<Ended>,
    members: Vec<Mutex<Slot>>,
    releases: Mutex<Releases>,
    /// Backups that an operator has made.
    saved_files: Mutex<Vec<SavedFile>>,
    /// `Some` from when an operator begins to close the gate until it is open again.
    gate_reopens_at: Mutex<Option<Duration>>,
    /// Where its members are founded from a backup.
    restoration: Option<Restoration>,
    /// Every start finds the marker of the standby.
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
    /// Of the machine's clock; a million is true.
    micros_per_second: u32,
    /// It has refused to start, or has no disk.
    is_lost: bool,
    /// Its history is no longer the others', so the checkers ignore it.
    is_salvaged: bool,
    /// Its volume is that of a member of the cluster before a restore.
    is_survivor: bool,
    /// It runs on a directory that the cluster must reject. The checkers ignore it, and it may exit for any reason.
    is_unchecked: bool,
    /// An operator may run `detcd recover` on it, which can move it to another cluster.
    is_recoverable: bool,
    /// Kept down for now.
    is_held: bool,
    /// Its memory may be damaged: no client calls it for now.
    is_secluded: bool,
    replacement: Replacement,
    accident: Option<Accident>,
    /// The volume that an old image has taken the place of.
    displaced: Option<Volume>,
    priority: u64,
    /// The members that have started here, in order.
    ids: Vec<MemberId>,
    /// How many members an operator has added here.
    generation: u32,
    /// How often an operator has said that the member is reached elsewhere.
    moves: u32,
    /// The last boot that ended with a clean stop.
    stopped_boot: u32,
    /// Those of a start that failed. A member can fail thousands of times in a run, and creating them is most of that cost.
    spare_metrics: Option<Metrics>,
    /// Of the boot that is up.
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

    /// A member's name in the trace, on this machine.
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
    /// It tells other founders that it has no data.
    is_announcing: bool,
    /// Of the directory that it opened, whose files may be corrupted later.
    owner: Option<(MemberId, Incarnation)>,
    /// Once it has started.
    member: Option<MemberHandle>,
    /// Clients can call the member.
    is_found: bool,
    /// Its gRPC, once it is ready.
    serving: Option<Serving>,
    /// Asks it to stop in order.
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
    /// Members that are all down, with empty disks.
    pub fn new(swarm: impl Into<Swarm>, trace: &Trace) -> Cluster {
        let swarm = swarm.into();
        Cluster::founded(("sim", 'm'), swarm.members, None, &swarm, trace)
    }

    /// As `new`, but some or all members begin with what is in a backup.
    pub fn restored(restoration: impl Into<Restoration>, swarm: impl Into<Swarm>, trace: &Trace) -> Cluster {
        let (restoration, swarm) = (restoration.into(), swarm.into());
        let token = if restoration.keeps_token { "sim" } else { "restored" };
        Cluster::founded((token, 'r'), swarm.members, Some(restoration), &swarm, trace)
    }

    /// Only the first machines are `founders`. The others stay down until they are added or revived.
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
        // The network names a machine by a member, so a spare one has a placeholder.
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

    /// How many of them store data. They have the first places.
    pub(crate) fn data_members(&self) -> usize {
        self.size() - usize::from(self.0.has_witness)
    }

    /// `--leader-priority`, from the member's next start on.
    pub(crate) fn set_priority(&self, place: usize, priority: u64) {
        self.slot(place).priority = priority;
    }

    /// The links between them.
    pub fn network(&self) -> &Network {
        &self.0.network
    }

    /// A member's id.
    pub fn id(&self, place: usize) -> MemberId {
        self.slot(place).id
    }

    /// A member's disk and power.
    pub fn machine(&self, place: usize) -> Machine {
        self.slot(place).machine.clone()
    }

    /// For operators and checkers, whom auth does not hold back; `None` while the member is down or starts.
    pub fn handle(&self, place: usize) -> Option<MemberHandle> {
        self.slot(place).up.as_ref().filter(|up| up.is_found)?.member.clone()
    }

    /// As `handle`, from the moment that the member has started.
    pub(crate) fn member(&self, place: usize) -> Option<MemberHandle> {
        self.slot(place).up.as_ref()?.member.clone()
    }

    /// The member that the newest membership has on this machine. Of a member and its replacement, the older.
    pub(crate) fn registered_at(&self, place: usize) -> Option<Member> {
        let all = self.0.agreement.membership();
        let here = all.newest().iter().filter(|member| self.0.network.place_of(member) == Some(place));
        here.min_by_key(|member| member.is_learner).cloned()
    }

    /// The member that runs on this machine, or else the one whose directory it has.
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

    /// As `handle`, for clients.
    pub fn handle_for_clients(&self, place: usize) -> Option<MemberHandle> {
        if self.is_secluded(place) || place >= self.data_members() { None } else { self.handle(place) }
    }

    /// The member that leads in the newest term, and this term; `None` while none does.
    pub fn leader(&self) -> Option<(usize, u64)> {
        let leads = |place: usize| {
            let status = self.handle(place)?.status();
            status.is_leader.then_some((place, status.term))
        };
        (0..self.size()).filter_map(leads).max_by_key(|(_, term)| *term)
    }

    /// The clock of the member's present boot.
    pub fn clock(&self, place: usize) -> Option<SimClock> {
        Some(self.slot(place).up.as_ref()?.clock.clone())
    }

    /// The machine's clock runs at this rate from now on, whether or not the member is up.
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

    /// What happens to it.
    pub fn trace(&self) -> &Trace {
        &self.0.trace
    }

    /// Ends every member; the run is over.
    #[doc(hidden)]
    pub fn clear(&self) {
        for member in &self.0.members {
            // A run that failed may have left it poisoned.
            let mut slot = member.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(up) = slot.up.take() {
                Handle::current().kill(up.node.id());
            }
        }
    }

    /// What the members reported of their states.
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

    /// The machine loses power. Whether the member was up.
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

    /// The process ends at once; the machine stays up. Whether the member was up.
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

    /// The machine loses power, and its disk is gone. `start` leaves it down.
    pub fn wipe(&self, place: usize) {
        self.kill(place);
        let mut slot = self.slot(place);
        self.0.trace.event(&slot.name, format_args!("has lost its disk"), &[]);
        slot.machine.wipe();
        slot.is_lost = true;
    }

    /// Whether the machine has refused to start, or has lost its disk.
    pub fn is_lost(&self, place: usize) -> bool {
        self.slot(place).is_lost
    }

    /// The data members that are not lost.
    pub fn living(&self) -> Vec<usize> {
        (0..self.data_members()).filter(|place| !self.is_lost(*place)).collect()
    }

    /// How often the member was started.
    pub fn boots(&self, place: usize) -> u32 {
        self.slot(place).boots
    }

    /// Asks a member to stop in order. Whether it was up and had not been asked before.
    pub fn stop(&self, place: usize) -> bool {
        let mut slot = self.slot(place);
        let stop = slot.up.as_mut().filter(|up| up.is_found).and_then(|up| up.stop.take());
        // A member that ended meanwhile cannot be asked.
        stop.is_some_and(|stop| stop.send(()).is_ok())
    }

    fn slot(&self, place: usize) -> MutexGuard<'_, Slot> {
        self.0.members[place].lock().expect("no panic while it is held")
    }
}
