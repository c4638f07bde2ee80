//! Network settings: plain data, drawn from the seed.

use super::delay::{Delay, Shape};
use super::link::Link;
use crate::random::{Seed, Stream};
use detcd_engine::peer_message::PeerBody;
use detcd_engine::raft::RaftMessageKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The share of networks that duplicate only heartbeat responses with a long delay. Late appends and
/// heartbeats would keep members following a partitioned leader, which would prevent an election.
const ECHOES_PER_MILLION: u32 = 150_000;

/// The behaviour of the peer network apart from the planned faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkProfile {
    /// The default delivery settings.
    pub usual: DeliveryProfile,
    /// Overrides for some kinds of frames.
    pub kinds: BTreeMap<FrameKind, DeliveryProfile>,
    /// Links with longer delays.
    pub slow_links: Vec<SlowLink>,
    /// The delivery order on each link.
    pub order: Order,
    /// The bandwidth of a link; 0 for unlimited.
    pub bytes_per_ms: u64,
    /// The capacity of a link's queue. Frames that do not fit are lost.
    pub queue_bytes: u64,
    /// The share of frames and snapshot chunks that are corrupted, per million.
    pub corrupts_per_million: u32,
    /// The share of frames that are misrouted to a third member, per million.
    pub cross_wires_per_million: u32,
    /// The share of frames that carry another cluster's ID, per million.
    pub foreign_per_million: u32,
    /// The share of losses that are reported to the sender as a broken connection, per million.
    #[serde(rename = "told_per_million")]
    pub reported_losses_per_million: u32,
    /// The probability per million that a peer keeps writing to a half-open connection after a member
    /// restarts, so that the member receives nothing from it for a while.
    pub half_open_per_million: u32,
    /// The maximum lifetime of a half-open connection.
    pub half_open_ms_max: u64,
}

/// The delivery settings for one kind of frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeliveryProfile {
    /// The one-way delay.
    pub delay: Delay,
    /// The share of frames that are lost, per million.
    pub drops_per_million: u32,
    /// The share of frames that are duplicated, per million.
    pub duplicates_per_million: u32,
    /// The extra delay of a duplicate.
    pub duplicate_delay: Delay,
}

/// A link with longer delays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlowLink {
    /// The affected link.
    pub link: Link,
    /// The factor by which delays are multiplied.
    pub times: u32,
}

/// The order in which a link delivers frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Order {
    /// Each frame has an independent delay.
    Free,
    /// Frames arrive in order, as on a single connection.
    Fifo,
    /// The frames that arrive within a window are delivered at its end, in reverse order.
    LastFirst {
        /// The length of the window.
        window_us: u64,
    },
}

/// The kind of message in a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FrameKind {
    /// Log entries.
    Append,
    /// A response to an append.
    AppendResponse,
    /// Vote and pre-vote requests and responses, and `TimeoutNow`.
    Vote,
    /// A leader's heartbeat.
    Heartbeat,
    /// A response to a heartbeat.
    HeartbeatResponse,
    /// Commands forwarded to the leader.
    Forward,
    /// A read-index request or response.
    ReadIndex,
    /// A lease request or response.
    Lease,
    /// The hash of a member's state.
    StateHash,
    /// A snapshot chunk or its response.
    Piece,
}

impl FrameKind {
    /// All kinds.
    pub const ALL: [FrameKind; 10] = [
        FrameKind::Append,
        FrameKind::AppendResponse,
        FrameKind::Vote,
        FrameKind::Heartbeat,
        FrameKind::HeartbeatResponse,
        FrameKind::Forward,
        FrameKind::ReadIndex,
        FrameKind::Lease,
        FrameKind::StateHash,
        FrameKind::Piece,
    ];

    /// Returns the kind of a message.
    pub fn of(body: &PeerBody) -> FrameKind {
        match body {
            PeerBody::Raft(message) => match message.kind {
                RaftMessageKind::Append => FrameKind::Append,
                RaftMessageKind::AppendResponse => FrameKind::AppendResponse,
                RaftMessageKind::Vote
                | RaftMessageKind::VoteResponse
                | RaftMessageKind::PreVote
                | RaftMessageKind::PreVoteResponse
                | RaftMessageKind::TimeoutNow => FrameKind::Vote,
                RaftMessageKind::Heartbeat => FrameKind::Heartbeat,
                RaftMessageKind::HeartbeatResponse => FrameKind::HeartbeatResponse,
                RaftMessageKind::Snapshot => FrameKind::Piece,
            },
            PeerBody::Removed | PeerBody::HearsNoLeader => FrameKind::Vote,
            body if body.as_read_index_in_term().is_some() => FrameKind::ReadIndex,
            body if body.is_health() => FrameKind::Heartbeat,
            PeerBody::Forward(_) | PeerBody::CancelForward { .. } => FrameKind::Forward,
            PeerBody::ReadIndex { .. } | PeerBody::ReadIndexReply { .. } => FrameKind::ReadIndex,
            PeerBody::LeaseRequest { .. } | PeerBody::LeaseResponse { .. } => FrameKind::Lease,
            PeerBody::StateHash { .. } => FrameKind::StateHash,
        }
    }
}

impl NetworkProfile {
    /// Draws the profile for a cluster of `members` from `seed`.
    pub fn draw(seed: Seed, members: usize) -> NetworkProfile {
        let mut stream = seed.stream("swarm/network");
        let usual = DeliveryProfile::draw(&mut stream);
        let order = match stream.within(0..4) {
            0 => Order::Fifo,
            1 => Order::LastFirst { window_us: stream.pick(&[1000, 10_000, 50_000]) },
            _ => Order::Free,
        };
        let mut profile = NetworkProfile {
            usual,
            kinds: BTreeMap::new(),
            slow_links: Vec::new(),
            order,
            bytes_per_ms: stream.pick(&[0, 0, 0, 20, 200, 2000]),
            queue_bytes: stream.pick(&[4096, 65_536, 1_048_576]),
            corrupts_per_million: stream.pick(&[0, 0, 0, 1000, 30_000]),
            cross_wires_per_million: stream.pick(&[0, 0, 0, 1000, 30_000]),
            foreign_per_million: stream.pick(&[0, 0, 0, 1000]),
            reported_losses_per_million: stream.pick(&[0, 100_000, 1_000_000]),
            half_open_per_million: stream.pick(&[0, 0, 300_000]),
            half_open_ms_max: stream.pick(&[100, 1000, 5000]),
        };
        let mut stream = seed.stream("swarm/network/kinds");
        if stream.happens(300_000) {
            for kind in FrameKind::ALL {
                if stream.happens(300_000) {
                    profile.kinds.insert(kind, DeliveryProfile::draw(&mut stream));
                }
            }
        }
        let mut stream = seed.stream("swarm/network/echoes");
        if stream.happens(ECHOES_PER_MILLION) {
            profile.kinds.entry(FrameKind::HeartbeatResponse).or_insert(DeliveryProfile::with_echoes(usual));
        }
        let mut stream = seed.stream("swarm/network/slow links");
        if stream.happens(300_000) {
            for link in Link::all(members) {
                if stream.happens(300_000) {
                    profile.slow_links.push(SlowLink { link, times: stream.pick(&[3, 10, 30]) });
                }
            }
        }
        profile
    }

    /// Returns this profile with short delays, and without loss, duplication, corruption or reordering.
    pub fn calm(&self) -> NetworkProfile {
        let median_us = self.usual.delay.median_us.min(10_000);
        let delay = Delay { median_us, shape: Shape::Exponential };
        NetworkProfile {
            usual: DeliveryProfile { delay, drops_per_million: 0, duplicates_per_million: 0, ..self.usual },
            kinds: BTreeMap::new(),
            slow_links: Vec::new(),
            order: Order::Fifo,
            bytes_per_ms: 0,
            corrupts_per_million: 0,
            cross_wires_per_million: 0,
            foreign_per_million: 0,
            half_open_per_million: 0,
            ..self.clone()
        }
    }

    /// Returns the delivery settings for a kind of frame.
    pub fn delivery(&self, kind: FrameKind) -> DeliveryProfile {
        self.kinds.get(&kind).copied().unwrap_or(self.usual)
    }
}

impl DeliveryProfile {
    /// Duplicates many frames about a second later, when the leader that they respond to may have been
    /// deposed.
    fn with_echoes(usual: DeliveryProfile) -> DeliveryProfile {
        let duplicate_delay = Delay { median_us: 1_000_000, shape: Shape::Exponential };
        DeliveryProfile { duplicates_per_million: 200_000, duplicate_delay, ..usual }
    }

    fn draw(stream: &mut Stream) -> DeliveryProfile {
        let median_us = stream.pick(&[100, 300, 1000, 3000, 10_000, 20_000]);
        DeliveryProfile {
            delay: Delay { median_us, shape: stream.pick(&Shape::ALL) },
            drops_per_million: stream.pick(&[0, 0, 10_000, 100_000]),
            duplicates_per_million: stream.pick(&[0, 0, 10_000, 200_000]),
            duplicate_delay: Delay {
                median_us: stream.pick(&[1000, 30_000, 1_000_000]),
                shape: stream.pick(&Shape::ALL),
            },
        }
    }
}
