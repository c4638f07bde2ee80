//! Per-connection resource limits, each with its reason.
//!
//! A limit that normal use can reach slows a stream or rejects one call. Only behaviour that no legitimate client
//! shows closes the connection. Wherever HTTP/2 lets the remote side allocate state here, it is bounded by the read
//! rate (see `paced`) or by a constant in this file.

use super::pings::Pings;
use std::time::Duration;

/// What differs between ports, besides the largest message (`Services`) and what may be held unread (`Unread`).
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Calls at once, as SETTINGS say; more are refused by HTTP/2 and sent again by the client.
    pub calls_max: u32,
    /// A connection without calls is closed after so long; `None` never, as etcd does with clients.
    pub(crate) idle_max: Option<Duration>,
    /// Whether the other side is asked if it is there.
    pub pings: Option<Pings>,
    /// The largest HTTP/2 frame that the other side may send. Larger ones need fewer system calls, and a larger buffer.
    pub(crate) frame_bytes_max: u32,
}

/// From the accepted socket to the end of HTTP/2's preface and settings. Clients send both at once.
pub(super) const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// Read from the socket before the calls of the connection get their turn, and before other connections get theirs.
/// Every call takes what came for it within that turn, so no more than this of HTTP/2's own queues is in use: 1,600
/// DATA frames of one byte, or 600 calls that are cancelled at once.
pub(super) const TURN_BYTES: usize = 16 * 1024;

/// A call that is cancelled before we have seen it waits in HTTP/2's queue for us to see both. Within one turn not more
/// than 600 fit (27 bytes for the smallest HEADERS and RST_STREAM), so this is never met; a flood is paced, not ended.
pub(super) const CANCELLED_UNSEEN_MAX: usize = 1024;

/// h2 counts unread DATA frames below 256 bytes against a budget, and frames of streams that have ended for good. Our
/// reading pace bounds the former already (`TURN_BYTES`), so the budget is out of the way.
pub(super) const SMALL_FRAMES_BUDGET_BYTES: usize = usize::MAX;

/// Streams that we ended and the client has not: what is still on its way for them is passed over. Ten thousand watches
/// may end at once when a leader is lost. About 400 bytes each, while there are any.
pub(super) const ENDED_STREAMS_KEPT_MAX: usize = 10_000;
/// How long they are kept: longer than anything stays on its way.
pub(super) const ENDED_STREAMS_KEPT: Duration = Duration::from_secs(30);
/// Faults of HTTP/2 answered by a reset of their stream, in a connection's life; no client of ours makes any. A flood of
/// them ends the connection, since each reset waits in memory for a client that may not be reading.
pub(super) const FAULTY_STREAMS_MAX: usize = 10_000;

/// Request bytes of one call that a peer may send before the call reads them.
pub(super) const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// The same for a client. It bounds what a burst of requests can send before the member has seen it.
pub(super) const IDLE_WINDOW_BYTES: u32 = 64 * 1024;
/// While a large message is being read, so that a distant client needs a few round trips and not dozens. It applies to
/// streams that do not read too, which a larger one would bring to the connection's limit sooner than released programs expect.
pub(super) const WIDE_WINDOW_BYTES: u32 = 1024 * 1024;
/// For that long afterwards too, unless requests wait for memory.
pub(super) const WIDE_WINDOW_KEPT: Duration = Duration::from_secs(30);
/// The least, for a connection whose requests wait for memory.
pub(super) const CROWDED_WINDOW_BYTES: u32 = 4 * 1024;
/// A connection that has room for this many more calls gets no `call_limit`, as with etcd.
pub(super) const UNLIMITED_CALLS_MIN: usize = 16 * 1024;
/// The limit always lets this many calls wait for memory, whatever other connections hold.
pub(super) const WAITING_CALLS_MIN: usize = 16;
/// The largest that HTTP/2 allows, so that a call that does not read cannot block the others. `Unread` limits what a connection
/// holds, and `connection_window` what it has in transit.
pub(super) const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// Metadata of a call, as HTTP/2 counts it (name, value and 32 bytes each). A larger call is refused.
pub(super) const METADATA_BYTES_MAX: usize = 1024 * 1024;
/// What SETTINGS say. Above what is served, so that a call beyond that limit is refused in words; beyond this one, HTTP/2
/// answers 431, and beyond four times this the connection ends.
pub(super) const HEADER_LIST_BYTES_MAX: u32 = 4 * 1024 * 1024;

/// Sent of one answer before other calls get their turn.
pub(super) const SENT_BYTES_A_TURN: usize = 256 * 1024;
/// What a response asks of the client's window at once. h2 serves these requests in turn, so a small response waits for this
/// much of each large one.
pub(super) const RESERVED_SEND_BYTES: usize = 16 * 1024;
/// Response bytes of one call that wait for the socket. h2's default of 400 KiB adds up over hundreds of calls. A small
/// memory budget lowers it.
pub(super) const SEND_BUFFER_BYTES: usize = 64 * 1024;
