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
pub mod config;
#[doc(hidden)]
pub mod cost;
mod diagnostics;
pub mod disk;
#[doc(hidden)]
pub mod doctor;
pub mod encoded_events;
mod failure;
pub mod grpc;
pub mod handle;
mod key_scan;
pub mod line_limit;
pub mod log_in;
mod log_task;
mod logging;
mod main_loop;
pub mod member;
pub mod metrics;
pub mod pb;
pub mod peer;
mod query;
pub mod readers;
mod reads;
pub mod recipes;
mod released;
mod repair;
mod replies;
pub mod scrub;
mod storage;
#[doc(hidden)]
pub mod timekeeper;
mod timeline;
pub mod url;
pub mod wire;
