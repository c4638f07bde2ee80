//! Invariant checkers, one file per invariant or group. A failure message names the violated invariant.
//!
//! `replicas_agree`, `raft` and `event_log` check during the run, and the others at its end.
//! `reference_history` turns the event log into a store that can be read at any revision, and the clients'
//! responses are compared with it.

pub(crate) mod alarms;
pub mod auth_history;
pub mod backups;
pub mod compaction;
pub(crate) mod conversion;
mod credential_model;
pub(crate) mod credentials;
pub mod event_log;
pub mod fencing;
#[cfg(test)]
mod fixtures;
pub mod leases;
mod lineage;
mod matching;
mod membership;
pub mod permissions;
mod promise;
pub mod raft;
pub mod real_time;
pub mod reference_history;
pub mod replicas_agree;
pub mod serialization;
pub(crate) mod services;
pub mod watches;
mod witness;

pub use promise::Promise;
