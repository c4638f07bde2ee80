//! The simulated peer network. Each frame is independently delayed, lost, duplicated, corrupted or reordered,
//! and links are cut or stalled in either direction. A partition closes no connection, so both ends see only
//! silence.
//!
//! A receiver must reject a frame that was corrupted, misrouted or sent by another cluster, and must accept
//! any other frame. This module checks both for every frame.

mod delay;
mod delivery;
mod link;
mod profile;
mod released;
mod transport;

pub use delay::{Delay, Shape};
pub use link::Link;
pub use profile::{DeliveryProfile, FrameKind, NetworkProfile, Order, SlowLink};
pub use transport::SimTransport;

use crate::check::Promise;
use crate::random::{Seed, Stream};
use crate::trace::Trace;
use bytes::Bytes;
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::Member;
use madsim::runtime::NodeHandle;
use madsim::time::sleep;
use server_sim::peer::PeerInbox;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// How long `deliver_all` sleeps if no frame is in flight.
const IDLE: Duration = Duration::from_secs(1);
/// The largest packet that passes a path with a wrong MTU.
const SMALL_PACKET_BYTES: usize = 1300;

/// The simulated network. Clones share state.
#[derive(Clone)]
pub struct Network(Arc<Mutex<State>>);

struct State {
    cluster: ClusterId,
    /// The cluster IDs of the machines that a restore has moved out of `cluster`.
    clusters: BTreeMap<Address, ClusterId>,
    profile: NetworkProfile,
    /// The random stream for draws that are not tied to a frame.
    stream: Stream,
    /// A random stream per link and frame kind, so that an extra frame does not affect the draws for all
    /// later ones.
    frame_streams: BTreeMap<Flow, Stream>,
    frame_seed: Seed,
    trace: Trace,
    machines: Vec<Attached>,
    /// Each member's home: the machine that receives its frames, even if another member runs there now.
    homes: BTreeMap<MemberId, Address>,
    urls: BTreeMap<String, Address>,
    links: BTreeMap<(Address, Address), LinkState>,
    /// Frames in flight, by arrival time and order.
    in_flight: BTreeMap<(Duration, i64), Packet>,
    /// Wakes `deliver_all` when a new frame arrives before all others in flight.
    earlier: Arc<Notify>,
    sent: i64,
    counts: FrameCounts,
}

/// A machine's index in the cluster.
type Address = usize;
/// Sender, receiver and kind of a frame.
type Flow = (Address, Address, FrameKind);

struct Attached {
    name: String,
    /// The member that runs here, or last ran here.
    member: MemberId,
    /// The machine runs a release that supports neither the health messages nor the Repair service.
    is_older: bool,
    /// Whether the process has a fallback connection to every member that it can reach.
    subscribes: bool,
    boot: u32,
    /// The node on which arriving frames are handled.
    node: Option<Arc<NodeHandle>>,
    inbox: Option<PeerInbox>,
    /// Serves peers' repair calls until `inbox` is set.
    donor: Option<std::sync::Weak<dyn server_sim::peer::Donor>>,
}

/// The state of one direction between two members.
#[derive(Clone, Debug)]
struct LinkState {
    /// The factor by which delays are multiplied.
    slowness: u32,
    /// The link drops all frames until this time.
    cut_until: Duration,
    /// Larger frames are lost.
    frame_bytes_max: usize,
    /// Frames are held back until this time.
    clogged_until: Duration,
    /// Extra losses: the kind of frame, the rate per million, and the time at which they end.
    losses: Vec<(FrameKind, u32, Duration)>,
    /// When all queued frames will have been transmitted.
    busy_until: Duration,
    /// When the last frame arrives.
    last_arrives: Duration,
    /// The last response to a read-index heartbeat.
    last_answer: Option<(MemberId, Bytes)>,
}

impl LinkState {
    /// Returns a healthy link.
    fn whole() -> LinkState {
        LinkState {
            slowness: 1,
            frame_bytes_max: usize::MAX,
            cut_until: Duration::ZERO,
            clogged_until: Duration::ZERO,
            losses: Vec::new(),
            busy_until: Duration::ZERO,
            last_arrives: Duration::ZERO,
            last_answer: None,
        }
    }
}

struct Packet {
    from: Address,
    /// The destination machine, which is not always the one registered for the addressee.
    to: Address,
    addressee: MemberId,
    frame: Bytes,
    /// The injected defect, if any.
    corruption: Option<Corruption>,
    /// When the frame leaves its link's queue.
    leaves: Duration,
}

/// Why a receiver must reject a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Corruption {
    Corrupt,
    CrossWired,
    Foreign,
}

/// Counts of frames by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FrameCounts {
    /// Delivered to a member that accepted them.
    pub delivered: u64,
    /// Lost by a link.
    pub lost: u64,
    /// Lost because the queue of a link was full.
    pub overflowed: u64,
    /// Corrupted, misrouted or from another cluster, and rejected by the receiver.
    pub refused: u64,
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").finish_non_exhaustive()
    }
}

impl Network {
    /// Creates a network whose members are all down.
    pub fn new(
        cluster: ClusterId,
        members: impl IntoIterator<Item = (MemberId, String)>,
        profile: NetworkProfile,
        mut stream: Stream,
        trace: Trace,
    ) -> Network {
        let down = |(member, name)| Attached {
            name,
            member,
            is_older: false,
            subscribes: false,
            boot: 0,
            node: None,
            inbox: None,
            donor: None,
        };
        let machines: Vec<Attached> = members.into_iter().map(down).collect();
        let homes = machines.iter().map(|machine| machine.member).zip(0..).collect();
        let links = links(machines.len(), &profile);
        Network(Arc::new(Mutex::new(State {
            cluster,
            profile,
            clusters: BTreeMap::new(),
            frame_streams: BTreeMap::new(),
            frame_seed: Seed(stream.any()),
            stream,
            trace,
            machines,
            homes,
            urls: BTreeMap::new(),
            links,
            in_flight: BTreeMap::new(),
            earlier: Arc::new(Notify::new()),
            sent: 0,
            counts: FrameCounts::default(),
        })))
    }

    /// Attaches a new process on `node`, and returns its transport.
    pub(crate) fn attach(&self, place: usize, node: Arc<NodeHandle>) -> SimTransport {
        let mut state = self.lock();
        let machine = &mut state.machines[place];
        machine.boot += 1;
        machine.node = Some(node);
        let boot = machine.boot;
        if boot > 1 {
            state.half_open(place);
        }
        drop(state);
        SimTransport::new(self.clone(), place, boot)
    }

    /// Records which member runs on a machine. Returns whether the member's frames are routed to this
    /// machine. They are routed only to the first machine that it ran on (see `homes`).
    pub(crate) fn identify(&self, place: usize, member: MemberId, name: &str) -> bool {
        let mut state = self.lock();
        let machine = &mut state.machines[place];
        (machine.member, machine.name) = (member, name.to_owned());
        *state.homes.entry(member).or_insert(place) == place
    }

    pub(crate) fn home_of(&self, member: MemberId) -> Option<usize> {
        self.lock().homes.get(&member).copied()
    }

    /// Routes these peer URLs to machine `place`.
    pub(crate) fn register(&self, peer_urls: &[String], place: usize) {
        self.lock().urls.extend(peer_urls.iter().map(|url| (url.clone(), place)));
    }

    /// Returns the machine that a member's peer URLs resolve to.
    pub(crate) fn place_of(&self, member: &Member) -> Option<usize> {
        self.lock().place_of(member)
    }

    /// Opens the fallback connections of this machine's process, so that it receives its member's frames from
    /// peers that cannot reach the member's home.
    pub(crate) fn subscribe(&self, place: usize) {
        self.lock().machines[place].subscribes = true;
    }

    /// Sets the cluster ID in the machine's frames.
    pub(crate) fn set_cluster(&self, place: usize, cluster: ClusterId) {
        self.lock().clusters.insert(place, cluster);
    }

    pub(crate) fn set_older(&self, place: usize, is_older: bool) {
        self.lock().machines[place].is_older = is_older;
    }

    pub(crate) fn is_older(&self, place: usize) -> bool {
        self.lock().machines[place].is_older
    }

    /// Drops the frames that are on their way to a machine.
    pub(crate) fn close_connections_to(&self, place: usize) {
        self.lock().drop_in_flight(|packet| packet.to == place);
    }

    /// Marks a machine as down, so that frames for it are lost. Frames that it has sent stay in flight.
    pub(crate) fn detach(&self, place: usize) {
        let machine = &mut self.lock().machines[place];
        (machine.node, machine.inbox, machine.donor) = (None, None, None);
    }

    /// Like `detach`, but the machine stays up and refuses connections. Peers that can reach it notice this
    /// after the member's last frames have arrived.
    pub(crate) fn process_ends(&self, place: usize) {
        self.detach(place);
        let state = self.lock();
        let (now, member) = (crate::clock::simulated_now(), state.machines[place].member);
        for (&(_, other), link) in state.links.iter().filter(|((from, _), _)| *from == place) {
            if now < link.cut_until.max(state.links[&(other, place)].cut_until) {
                continue;
            }
            let redial = Duration::from_micros(3 * state.profile.usual.delay.median_us) * link.slowness;
            let (network, wait) = (self.clone(), link.last_arrives.saturating_sub(now) + redial);
            let (Some(node), Some(inbox)) =
                (&state.machines[other].node, state.machines[other].inbox.clone())
            else {
                continue;
            };
            node.spawn(async move {
                sleep(wait).await;
                if network.inbox(member).is_none() {
                    inbox.connection_refused(member);
                }
            });
        }
    }

    /// Drops the send queues of a machine that has lost power. Otherwise a link of 20 bytes per millisecond
    /// would deliver a crashed leader's frames for a minute.
    pub(crate) fn cut_power(&self, place: usize) {
        let mut state = self.lock();
        let now = crate::clock::simulated_now();
        state.drop_in_flight(|packet| packet.from == place && packet.leaves > now);
        for (_, link) in state.links.iter_mut().filter(|((from, _), _)| *from == place) {
            link.busy_until = link.busy_until.min(now);
        }
    }

    /// Drops all frames from `from` to `to` until `until`. The opposite direction is unaffected.
    pub fn cut(&self, from: MemberId, to: MemberId, until: Duration) {
        self.link(from, to, |link| link.cut_until = link.cut_until.max(until));
    }

    /// Drops full-sized packets from `from` to `to`. After `noticed_after`, cuts both directions, as the real
    /// transport does when its padded ping fails.
    pub(crate) fn drop_large_packets(&self, from: MemberId, to: MemberId, noticed_after: Duration) {
        self.link(from, to, |link| link.frame_bytes_max = SMALL_PACKET_BYTES);
        let network = self.clone();
        madsim::task::spawn(async move {
            sleep(noticed_after).await;
            network.cut(from, to, Duration::MAX);
            network.cut(to, from, Duration::MAX);
        });
    }

    /// Holds back all frames from `from` to `to` until `until`.
    pub fn clog(&self, from: MemberId, to: MemberId, until: Duration) {
        self.link(from, to, |link| link.clogged_until = link.clogged_until.max(until));
    }

    /// Drops frames of one kind at a rate of `per_million`, until `until`.
    pub fn lose(&self, from: MemberId, to: MemberId, kind: FrameKind, per_million: u32, until: Duration) {
        self.link(from, to, |link| link.losses.push((kind, per_million, until)));
    }

    /// Redelivers the last response to a read-index heartbeat on this link, if any, at intervals of `each`
    /// until `until`.
    pub fn repeat_answer(&self, from: MemberId, to: MemberId, each: Duration, until: Duration) {
        let mut state = self.lock();
        let link = (state.homes[&from], state.homes[&to]);
        state.repeat_answer(link, each, until);
    }

    fn link(&self, from: MemberId, to: MemberId, change: impl FnOnce(&mut LinkState)) {
        let mut state = self.lock();
        let link = (state.homes[&from], state.homes[&to]);
        if let Some(link) = state.links.get_mut(&link) {
            change(link);
        }
    }

    /// Ends all planned cuts, clogs and losses. The network profile is unchanged.
    pub fn heal(&self) {
        for link in self.lock().links.values_mut() {
            (link.cut_until, link.clogged_until) = (Duration::ZERO, Duration::ZERO);
            link.losses.clear();
            link.frame_bytes_max = usize::MAX;
        }
    }

    /// Switches to the calm version of the profile. Frames in flight are unaffected.
    pub fn calm(&self) {
        let mut state = self.lock();
        state.profile = state.profile.calm();
        for link in state.links.values_mut() {
            (link.slowness, link.busy_until, link.last_arrives) = (1, Duration::ZERO, Duration::ZERO);
        }
    }

    /// Applies to frames that are sent from now on.
    pub(crate) fn set_profile(&self, profile: NetworkProfile) {
        self.lock().profile = profile;
    }

    /// Multiplies the delay of a link, until `calm`.
    pub(crate) fn slow_down(&self, from: MemberId, to: MemberId, times: u32) {
        self.link(from, to, |link| link.slowness = times);
    }

    /// Returns the arrival time of the last frame in flight.
    pub fn last_arrival(&self) -> Duration {
        self.lock().in_flight.keys().next_back().map_or(Duration::ZERO, |(arrives, _)| *arrives)
    }

    /// Frames delivered so far.
    pub fn delivered(&self) -> u64 {
        self.lock().counts.delivered
    }

    /// The inbox of a member and the node on which it runs; `None` while the member is down.
    pub(crate) fn inbox(&self, member: MemberId) -> Option<(Arc<NodeHandle>, PeerInbox)> {
        let state = self.lock();
        state.inbox_at(*state.homes.get(&member)?)
    }

    /// Returns the frame counts so far.
    pub fn counts(&self) -> FrameCounts {
        self.lock().counts
    }

    /// Delivers frames at their arrival times, until the run ends.
    pub async fn deliver_all(self) {
        loop {
            let (next, earlier) = {
                let state = self.lock();
                (state.in_flight.keys().next().map(|(arrives, _)| *arrives), Arc::clone(&state.earlier))
            };
            let wait = next.map_or(IDLE, |arrives| arrives.saturating_sub(crate::clock::simulated_now()));
            tokio::select! {
                biased;
                () = earlier.notified() => {}
                () = sleep(wait) => {}
            }
            loop {
                let arrived = self.lock().next_arrived();
                let Some((packet, inbox)) = arrived else { break };
                self.deliver(packet, &inbox);
            }
        }
    }

    fn deliver(&self, packet: Packet, inbox: &PeerInbox) {
        let Packet { from, to, addressee, frame, corruption, leaves: _ } = packet;
        // Before it accepts a frame on the fallback connection, a process pings its own peer URLs.
        let registered = self.lock().original_of(to);
        if registered.is_some_and(|registered| inbox.yields_to(&registered)) {
            return;
        }
        let refused = inbox.deliver(frame).err();
        let mut state = self.lock();
        match (corruption, refused) {
            (None, None) => state.counts.delivered += 1,
            (Some(_), Some(_)) => {
                state.counts.refused += 1;
                state.close(from, to, addressee);
            }
            (None, Some(reason)) => {
                let (from, to) = (state.name(from).to_owned(), state.name(to).to_owned());
                drop(state);
                let how = format!("{to} refused one of {from}: {reason}");
                panic!("{}", Promise::FramesAccepted.broken(how));
            }
            (Some(corruption), None) => {
                let (from, to) = (state.name(from).to_owned(), state.name(to).to_owned());
                drop(state);
                let how = format!("{to} took one of {from}: {corruption:?}");
                panic!("{}", Promise::FaultsRefused.broken(how));
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic while it is held")
    }
}

fn links(size: usize, profile: &NetworkProfile) -> BTreeMap<(Address, Address), LinkState> {
    let mut links: BTreeMap<_, _> =
        Link::all(size).map(|link| ((link.from, link.to), LinkState::whole())).collect();
    for SlowLink { link, times } in &profile.slow_links {
        // A shrunk case may still name the links of members that it no longer has.
        links.entry((link.from, link.to)).and_modify(|link| link.slowness = *times);
    }
    links
}
