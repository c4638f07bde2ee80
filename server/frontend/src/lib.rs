//! Serves accepted connections: gRPC, the JSON gateway, the HTTP endpoints and the console.

#![allow(missing_docs, reason = "an internal crate: `pub` only reaches the other crates of the server")]

pub mod acceptor;
pub mod connection;
pub mod forward;
pub mod http;
mod http1;
pub mod lease_schedule;
pub mod peers;
pub mod probe;
mod released;
pub mod services;
pub mod standby;
pub mod workers;
