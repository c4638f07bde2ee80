//! One member: the main loop, storage, peer protocol and gRPC services around the engine.
//!
//! The simulator compiles these sources too, so time, disk and network come in through traits.

#[doc(hidden)]
pub mod activity;
#[doc(hidden)]
pub mod admission;
pub mod audit;
mod background;
pub mod callers;
pub mod clock;
mod compaction_hashes;
mod compaction_log;
pub mod config;
pub mod disk;
mod election_log;
pub mod encoded_events;
mod failure;
pub mod grpc;
pub mod handle;
mod health_log;
mod key_scan;
pub mod line_limit;
pub mod log_in;
mod log_task;
mod main_loop;
pub mod member;
mod membership_log;
pub mod metrics;
pub mod pb;
pub mod peer;
pub mod readers;
pub mod recipes;
mod release_log;
mod replies;
pub mod scrub;
pub mod url;
pub mod wire;
