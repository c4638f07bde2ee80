//! What the clients of the world do to a connection: many small messages, much metadata, compressed messages, deadlines, and
//! frames that no client of gRPC sends. Over real sockets, frame by frame. Floods are in `tests/alone`.

mod deadlines;
mod empty_range_end;
mod handshakes;
pub(crate) mod http_requests;
mod large_requests;
mod large_responses;
mod odd_calls;
mod peers;
mod pings;
mod profiles;
mod rejected;
mod small_messages;
mod tls;
mod web_sockets;
