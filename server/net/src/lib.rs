//! Sockets, TLS, DNS, discovery and outgoing connections.

#![allow(missing_docs, reason = "an internal crate: `pub` only reaches the other crates of the server")]

pub mod client;
pub mod dial;
pub mod discovery;
pub mod dns;
mod encoded_call;
pub mod fetch;
#[doc(hidden)]
pub mod limit_changes;
pub mod listen;
pub mod members;
pub mod peer_urls;
pub mod reload;
pub mod resources;
pub mod sockets;
pub mod stream;
pub mod tcp;
pub mod tls;
