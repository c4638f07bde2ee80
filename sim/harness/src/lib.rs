//! Tests an application against a simulated detcd cluster, under faults, reproducibly from a seed.
//!
//! A [`Simulation`] runs real detcd members and the application's [`Node`]s on one thread, in simulated time. It injects
//! [`Fault`]s, heals them, and checks the invariants of a [`Scenario`]. Each node has its own tokio runtime, and gets an
//! `etcd_client::Client` from `Node::client` (feature `etcd-client`). docs/testing-applications.md is a tutorial.
#![cfg_attr(not(all(madsim, feature = "etcd-client")), allow(dead_code))]

#[cfg(all(madsim, feature = "etcd-client"))]
#[doc(hidden)]
pub mod client;
#[cfg(madsim)]
mod driver;
mod failure;
mod fault;
mod options;
mod scenario;
mod simulation;

pub use failure::Failure;
pub use fault::{Fault, FaultKind};
pub use options::ConnectOptions;
pub use scenario::{Exit, Node, Scenario};
pub use simulation::{Report, Simulation};
