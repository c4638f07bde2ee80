//! The `server` tier. Members run the real gRPC services on the simulated tonic, and each client calls them
//! from its own machine over madsim's network.
//!
//! The `members` tier is faster and calls members directly. Both have the same workloads, faults and
//! checkers. This tier adds faults between clients and members: long delays, links that are cut in one or
//! both directions, disconnects, and unread responses. Peer traffic still uses `network`, because madsim's
//! network cannot lose, duplicate or corrupt a frame.

mod calls;
mod links;

#[doc(hidden)]
pub use calls::call;
pub(crate) use calls::{Serving, Window, serve};
pub(crate) use links::Links;

use crate::random::Seed;
use serde::{Deserialize, Serialize};

/// The share of runs that serve gRPC.
const SERVER_PER_MILLION: u32 = 125_000;
/// The approximate number of small responses that fit in HTTP/2's window of 64 KiB.
const WINDOW: usize = 64;

/// Which part of the server is simulated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "snake_case")]
pub enum Tier {
    /// Members without their gRPC services.
    #[default]
    Members,
    /// Members with their gRPC services.
    Server(Served),
}

/// The additional settings of a run that serves gRPC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Served {
    /// The maximum delay of a message between a client and a member. The minimum is 1 ms.
    #[serde(rename = "way_ms_max")]
    pub delay_ms_max: u64,
    /// How many unread responses a stream may have in flight. Models HTTP/2's flow control window.
    pub window: usize,
    /// The share of keepalives that use their own stream, which is half-closed immediately. The others share
    /// one.
    pub lone_keepalives_per_million: u32,
    /// The planned partitions between clients and members.
    pub cuts: Vec<ClientCut>,
}

/// A temporary partition between a client and a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientCut {
    /// The time since the start of the run.
    pub at_ms: u64,
    /// The index of the client. The cut is ignored if there is no such client.
    pub client: usize,
    /// The index of the member. The cut has no effect if there is no such member.
    pub member: usize,
    /// The direction that is cut.
    #[serde(rename = "way")]
    pub direction: Direction,
    /// The duration of the cut.
    pub for_ms: u64,
}

/// A direction between a client and a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    /// To the member.
    There,
    /// To the client.
    Back,
    /// Both directions.
    Both,
}

impl Tier {
    /// Draws the tier for a run with these numbers of members and clients, whose faults end at `ends_ms`.
    pub fn draw(seed: Seed, members: usize, clients: usize, ends_ms: u64) -> Tier {
        if Tier::is_served(seed) {
            Tier::Server(Served::draw(seed, members, clients, ends_ms))
        } else {
            Tier::Members
        }
    }

    pub(crate) fn is_served(seed: Seed) -> bool {
        seed.stream("tier").happens(SERVER_PER_MILLION)
    }

    /// Resets every setting to its baseline, except the tier and the cuts.
    pub(crate) fn reset_to_baseline(&mut self) {
        if let Tier::Server(served) = self {
            *served = Served { cuts: std::mem::take(&mut served.cuts), ..Served::baseline() };
        }
    }
}

impl Served {
    /// Draws the settings from `seed`.
    pub fn draw(seed: Seed, members: usize, clients: usize, ends_ms: u64) -> Served {
        let mut stream = seed.stream("served");
        let delay_ms_max = stream.pick(&[2, 5, 10, 60]);
        let window = stream.pick(&[1, 4, WINDOW]);
        let lone_keepalives_per_million = stream.pick(&[0, 300_000, 1_000_000]);
        let count = stream.pick(&[0, 2, 8, 30]);
        let mut cuts: Vec<ClientCut> = (0..count)
            .map(|_| ClientCut {
                at_ms: stream.within(0..ends_ms.max(1)),
                client: stream.index(clients.max(1)),
                member: stream.index(members),
                direction: stream.pick(&[Direction::There, Direction::Back, Direction::Both]),
                for_ms: stream.within(1..5000),
            })
            .collect();
        cuts.sort_by_key(|cut| cut.at_ms);
        Served { delay_ms_max, window, lone_keepalives_per_million, cuts }
    }

    /// Returns the baseline settings.
    pub fn baseline() -> Served {
        Served { delay_ms_max: 2, window: WINDOW, lone_keepalives_per_million: 0, cuts: Vec::new() }
    }
}
