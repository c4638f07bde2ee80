//! Frame delivery. Each frame is either lost or scheduled to arrive, possibly duplicated or corrupted.

use super::{Address, Corruption, DeliveryProfile, Flow, LinkState, NetworkProfile, Order, Packet, State};
use crate::clock::simulated_now;
use crate::network::FrameKind;
use crate::random::Stream;
use crate::timeline::words::FrameWords;
use bytes::Bytes;
use detcd_engine::frame;
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::Member;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::RaftMessageKind;
use detcd_engine::replacement::final_urls;
use madsim::runtime::NodeHandle;
use server_sim::peer::PeerInbox;
use std::sync::Arc;
use std::time::Duration;

impl State {
    pub(super) fn name(&self, place: Address) -> &str {
        &self.machines[place].name
    }

    pub(super) fn place_of(&self, member: &Member) -> Option<Address> {
        let by_url = final_urls(member).iter().find_map(|url| self.urls.get(url).copied());
        by_url.or_else(|| self.homes.get(&member.id).copied())
    }

    pub(super) fn inbox_at(&self, place: Address) -> Option<(Arc<NodeHandle>, PeerInbox)> {
        let machine = &self.machines[place];
        Some((machine.node.clone()?, machine.inbox.clone()?))
    }

    /// Returns the machine that receives frames from `from` for member `to`. Returns `None` if the member has
    /// never started, or is registered on the sender's own machine.
    pub(super) fn route(&self, from: Address, to: MemberId) -> Option<Address> {
        let home = self.homes.get(&to).copied().filter(|to| *to != from)?;
        let is_subscriber = |place: &Address| {
            let machine = &self.machines[*place];
            machine.subscribes && machine.member == to && self.connects(from, *place)
        };
        let fallback = (0..self.machines.len()).find(is_subscriber).filter(|_| !self.connects(from, home));
        Some(fallback.unwrap_or(home))
    }

    fn cluster_of(&self, place: Address) -> ClusterId {
        self.clusters.get(&place).copied().unwrap_or(self.cluster)
    }

    fn connects(&self, from: Address, to: Address) -> bool {
        let is_open = |link| self.links.get(&link).is_some_and(|link| link.cut_until <= simulated_now());
        is_open((from, to)) && is_open((to, from)) && self.machines[to].inbox.is_some()
    }

    /// For a machine that uses fallback connections, returns the inbox of the process at its member's
    /// registered address, if that is reachable.
    pub(super) fn original_of(&self, place: Address) -> Option<PeerInbox> {
        let machine = Some(&self.machines[place]).filter(|machine| machine.subscribes)?;
        let home = *self.homes.get(&machine.member).filter(|home| self.connects(place, **home))?;
        self.machines[home].inbox.clone()
    }

    pub(super) fn drop_in_flight(&mut self, is_lost: impl Fn(&Packet) -> bool) {
        let before = self.in_flight.len();
        self.in_flight.retain(|_, packet| !is_lost(packet));
        self.counts.lost += (before - self.in_flight.len()) as u64;
    }

    fn stream_of(&mut self, flow: Flow) -> &mut Stream {
        let (from, to, kind) = flow;
        self.frame_streams
            .entry(flow)
            .or_insert_with(|| self.frame_seed.stream(&format!("{from}/{to}/{kind:?}")))
    }

    pub(super) fn send(&mut self, from: Address, message: &PeerMessage) {
        let addressee = message.to;
        let Some(to) = self.route(from, addressee) else { return };
        if message.body.is_health() && (self.machines[from].is_older || self.machines[to].is_older) {
            return;
        }
        let cluster = self.cluster_of(from);
        let frame = Bytes::from(frame::encode(message, cluster));
        let kind = FrameKind::of(&message.body);
        let now = simulated_now();
        let delivery = self.profile.delivery(kind);
        let is_lost =
            self.is_lost(from, to, kind, delivery) || frame.len() > self.links[&(from, to)].frame_bytes_max;
        let waits = if is_lost { None } else { self.waits(from, to, frame.len()) };
        let fate = match (is_lost, waits) {
            (true, _) => ", lost",
            (false, None) => ", no room",
            _ => "",
        };
        let words = FrameWords { frame: &frame, cluster, to: addressee };
        self.trace.sent(self.name(from), self.name(to), &format_args!("{words}{fate}"), &frame);
        let Some(waits) = waits else {
            self.counts.lost += u64::from(is_lost);
            self.counts.overflowed += u64::from(!is_lost);
            self.report_loss((from, to, kind), addressee);
            return;
        };
        if is_answer_for_reads(&message.body) {
            let link = self.links.get_mut(&(from, to)).expect("a link between two");
            link.last_answer = Some((addressee, frame.clone()));
        }
        let flow = (from, to, kind);
        let (frame, arrives_at, corruption) = self.corruption(flow, message, frame);
        let slowness = self.links[&(from, to)].slowness;
        let leaves = now + waits;
        let first = leaves + delivery.delay.draw(self.stream_of(flow)) * slowness;
        let packet = |frame| Packet { from, to: arrives_at, addressee, frame, corruption, leaves };
        if self.stream_of(flow).happens(delivery.duplicates_per_million) {
            let second = first + delivery.duplicate_delay.draw(self.stream_of(flow));
            self.send_over(second, to, packet(frame.clone()));
        }
        self.send_over(first, to, packet(frame));
    }

    pub(super) fn repeat_answer(&mut self, (from, to): (Address, Address), each: Duration, until: Duration) {
        let Some((addressee, frame)) = self.links[&(from, to)].last_answer.clone() else { return };
        let now = simulated_now();
        let mut arrives = now + each;
        while arrives < until {
            self.sent += 1;
            let packet = Packet { from, to, addressee, frame: frame.clone(), corruption: None, leaves: now };
            self.insert(arrives, self.sent, packet);
            arrives += each;
        }
    }

    fn is_lost(&mut self, from: Address, to: Address, kind: FrameKind, delivery: DeliveryProfile) -> bool {
        let now = simulated_now();
        let link = &self.links[&(from, to)];
        let extra = link.losses.iter().filter(|(lost, _, until)| *lost == kind && now < *until);
        let extra = extra.map(|(_, per_million, _)| *per_million).max().unwrap_or(0);
        let is_cut = now < link.cut_until;
        // Always draw both losses, so that later draws do not depend on the result.
        let stream = self.stream_of((from, to, kind));
        let (usual, extra) = (stream.happens(delivery.drops_per_million), stream.happens(extra));
        is_cut || usual || extra
    }

    /// Queues a frame and returns the time until it has been transmitted, or `None` if the link's queue is
    /// full.
    fn waits(&mut self, from: Address, to: Address, bytes: usize) -> Option<Duration> {
        let (bytes_per_ms, queue_bytes) = (self.profile.bytes_per_ms, self.profile.queue_bytes);
        if bytes_per_ms == 0 {
            return Some(Duration::ZERO);
        }
        let now = simulated_now();
        let link = self.links.get_mut(&(from, to)).expect("a link between two");
        let waits = link.busy_until.saturating_sub(now);
        // An empty queue accepts a frame of any size.
        if waits > Duration::from_micros(queue_bytes * 1000 / bytes_per_ms) {
            return None;
        }
        let takes = Duration::from_micros(bytes as u64 * 1000 / bytes_per_ms);
        link.busy_until = now + waits + takes;
        Some(waits + takes)
    }

    /// Draws a defect for a frame. Returns the bytes to deliver, their destination and the defect.
    fn corruption(
        &mut self,
        flow: Flow,
        message: &PeerMessage,
        frame: Bytes,
    ) -> (Bytes, Address, Option<Corruption>) {
        let (from, to, _) = flow;
        let NetworkProfile { corrupts_per_million, foreign_per_million, cross_wires_per_million, .. } =
            self.profile;
        if self.stream_of(flow).happens(corrupts_per_million) {
            return (corrupt(&frame, self.stream_of(flow)), to, Some(Corruption::Corrupt));
        }
        if self.stream_of(flow).happens(foreign_per_million) {
            let frame = frame::encode(message, ClusterId(self.cluster.0 ^ 1));
            return (frame.into(), to, Some(Corruption::Foreign));
        }
        if self.stream_of(flow).happens(cross_wires_per_million) {
            let others: Vec<Address> =
                (0..self.machines.len()).filter(|other| ![from, to].contains(other)).collect();
            if !others.is_empty() {
                return (frame, self.stream_of(flow).pick(&others), Some(Corruption::CrossWired));
            }
        }
        (frame, to, None)
    }

    /// Sends a frame over the link from its sender to machine `by`. A misrouted frame is delivered to a
    /// different machine.
    fn send_over(&mut self, arrives: Duration, by: Address, packet: Packet) {
        let link: &mut LinkState = self.links.get_mut(&(packet.from, by)).expect("a link between two");
        self.sent += 1;
        let (arrives, order) = match self.profile.order {
            Order::Free => (arrives, self.sent),
            Order::Fifo => (arrives.max(link.last_arrives), self.sent),
            Order::LastFirst { window_us } => {
                let window = Duration::from_micros(window_us.max(1)).as_nanos();
                let windows = u64::try_from(arrives.as_nanos().div_ceil(window)).expect("a run is short");
                (Duration::from_micros(window_us.max(1) * windows), -self.sent)
            }
        };
        link.last_arrives = arrives;
        self.insert(arrives, order, packet);
    }

    fn insert(&mut self, arrives: Duration, order: i64, packet: Packet) {
        if self.in_flight.keys().next().is_none_or(|(next, _)| arrives < *next) {
            self.earlier.notify_one();
        }
        self.in_flight.insert((arrives, order), packet);
    }

    /// The next frame that has arrived and whose receiver is up.
    pub(super) fn next_arrived(&mut self) -> Option<(Packet, PeerInbox)> {
        let now = simulated_now();
        while let Some(next) = self.in_flight.first_entry() {
            let (arrives, order) = *next.key();
            if arrives > now {
                return None;
            }
            let packet = next.remove();
            let link = &self.links[&(packet.from, packet.to)];
            if now < link.clogged_until {
                let until = link.clogged_until;
                self.insert(until, order, packet);
                continue;
            }
            // If another member runs on the addressee's machine, it rejects the connection. A frame is never
            // misrouted to a copy of its addressee.
            let is_misrouted = packet.corruption == Some(Corruption::CrossWired);
            if now < link.cut_until || (self.machines[packet.to].member == packet.addressee) == is_misrouted {
                self.counts.lost += 1;
                continue;
            }
            if let Some(inbox) = self.machines[packet.to].inbox.clone() {
                let corruption =
                    packet.corruption.map_or(String::new(), |corruption| format!(", {corruption:?}"));
                let words = FrameWords {
                    frame: &packet.frame,
                    cluster: self.cluster_of(packet.to),
                    to: packet.addressee,
                };
                let (from, to) = (self.name(packet.from), self.name(packet.to));
                self.trace.received(to, from, &format_args!("{words}{corruption}"), &packet.frame);
                return Some((packet, inbox));
            }
        }
        None
    }

    /// Closes a connection after its receiver has rejected a frame. All frames in flight on it are lost.
    pub(super) fn close(&mut self, from: Address, to: Address, addressee: MemberId) {
        self.drop_in_flight(|packet| (packet.from, packet.to) == (from, to));
        if let Some(inbox) = &self.machines[from].inbox {
            inbox.unreachable(addressee);
        }
    }

    fn report_loss(&mut self, flow: Flow, addressee: MemberId) {
        let ((from, ..), per_million) = (flow, self.profile.reported_losses_per_million);
        if self.stream_of(flow).happens(per_million)
            && let Some(inbox) = &self.machines[from].inbox
        {
            inbox.unreachable(addressee);
        }
    }

    /// Simulates half-open connections after a restart: some peers keep writing to the dead ones for a while.
    pub(super) fn half_open(&mut self, place: Address) {
        let now = simulated_now();
        for other in (0..self.machines.len()).filter(|other| *other != place) {
            if self.stream.happens(self.profile.half_open_per_million) {
                let for_ms = self.stream.within(0..self.profile.half_open_ms_max + 1);
                let link = self.links.get_mut(&(other, place)).expect("a link between two");
                link.cut_until = link.cut_until.max(now + Duration::from_millis(for_ms));
            }
        }
    }

    /// Returns the one-way delay of a snapshot chunk or its response, or `None` if it is lost.
    pub(super) fn piece_takes(&mut self, from: Address, to: Address, bytes: usize) -> Option<Duration> {
        let delivery = self.profile.delivery(FrameKind::Piece);
        if self.is_lost(from, to, FrameKind::Piece, delivery) {
            self.counts.lost += 1;
            return None;
        }
        let waits = self.waits(from, to, bytes)?;
        let delay = delivery.delay.draw(self.stream_of((from, to, FrameKind::Piece)));
        let link = &self.links[&(from, to)];
        let clogged = link.clogged_until.saturating_sub(simulated_now());
        Some(clogged + waits + delay * link.slowness)
    }

    /// Returns a chunk as it arrives, possibly corrupted. Its length never changes, because the transport
    /// checks that.
    pub(super) fn piece_arrives(&mut self, from: Address, to: Address, piece: Bytes) -> Bytes {
        let per_million = self.profile.corrupts_per_million;
        let stream = self.stream_of((from, to, FrameKind::Piece));
        if !piece.is_empty() && stream.happens(per_million) {
            return flip(&piece, stream);
        }
        piece
    }
}

fn is_answer_for_reads(body: &PeerBody) -> bool {
    matches!(body, PeerBody::Raft(message)
        if message.kind == RaftMessageKind::HeartbeatResponse && !message.context.is_empty())
}

/// Corrupts a frame by flipping one bit or truncating it.
fn corrupt(frame: &Bytes, stream: &mut Stream) -> Bytes {
    if stream.happens(300_000) {
        return frame.slice(..stream.index(frame.len()));
    }
    flip(frame, stream)
}

fn flip(bytes: &Bytes, stream: &mut Stream) -> Bytes {
    let mut bytes = bytes.to_vec();
    let at = stream.index(bytes.len());
    bytes[at] ^= 1 << stream.index(8);
    bytes.into()
}
