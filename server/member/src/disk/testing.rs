//! Test support for implementations and users of [`Disk`](super::Disk). Not a stable API.
#![allow(missing_docs, clippy::unwrap_used, reason = "test support fails by panicking")]

pub mod contract;
pub mod power;
