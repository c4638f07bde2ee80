//! One deterministic member of a detcd cluster.
//!
//! Pass inputs to [`Engine::step`](engine::Engine::step), and then carry out what
//! [`Engine::take_effects`](engine::Engine::take_effects) returns. The engine has no clock, threads, I/O or
//! async runtime, and its only randomness is its seed; `engine/clippy.toml` enforces what a lint can. The
//! same inputs give the same effects, byte for byte, on every machine.
//!
//! These two methods keep all values in memory. They are adapters for the server's internal interface
//! (`src/interface.rs`), which also carries the events and jobs of on-disk storage.

// First, so that its macros are in scope in all other modules.
#[doc(hidden)]
#[macro_use]
pub mod simulation;

pub mod auth;
pub mod bbolt;
#[doc(hidden)]
pub mod cluster;
pub mod codec;
pub mod command;
pub mod config;
mod cow_tree;
#[doc(hidden)]
pub mod cutover;
mod dedup_window;
pub mod effects;
pub mod engine;
pub mod etcd_file;
pub mod frame;
#[doc(hidden)]
pub mod gate;
#[doc(hidden)]
pub mod history;
pub mod ids;
pub mod input;
#[doc(hidden)]
pub mod interface;
pub mod key_range;
pub mod lease;
#[doc(hidden)]
pub mod legacy;
pub mod membership;
pub mod memory_member;
pub mod mvcc;
pub mod peer_message;
pub mod raft;
pub mod random;
pub mod release;
mod released;
#[doc(hidden)]
pub mod replacement;
pub mod request;
pub mod snapshot;
pub mod state;
#[doc(hidden)]
pub mod storage;
pub mod survivor;
pub mod time;
pub mod txn;
pub mod wal;
pub mod watch;
