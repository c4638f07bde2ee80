//! A deterministic simulator of detcd clusters (docs/simulation.md).
//!
//! Members run the real engine and the sources of `detcd-member` on madsim's scheduler and clock, one thread
//! per run. `disk`, `network` and `clock` are their environment. `swarm` and `plan` draw settings and faults
//! from the seed, and `nemesis` injects the faults. `workload` has the clients, `history` their requests and
//! responses, and `check` the checkers. `run` ties these together. The same seed gives the same run, which
//! `trace` verifies.
//!
//! Members do not use madsim's network and disk: its TCP reports a crash across a partition, and its disk
//! loses nothing. Only gRPC clients (`served`) use its network.
//!
//! Programs depend on `detcd-sim`, which re-exports the stable part of this crate.
#![cfg(any(madsim, doc))]

mod baseline;
pub mod bugs;
pub mod case;
pub mod check;
#[doc(hidden)]
pub mod cli;
pub mod client_transport;
pub mod clock;
pub mod cluster;
pub mod corpus;
pub mod disk;
pub mod history;
pub mod hunt;
pub mod last_events;
pub mod nemesis;
pub mod network;
pub mod phase;
pub mod plan;
pub mod probes;
pub mod random;
pub mod run;
pub mod runner;
pub mod saved_file;
pub mod served;
pub mod shrink;
pub mod summary;
pub mod swarm;
pub mod timeline;
pub mod trace;
pub mod watch_response;
pub mod workload;
