//! One member: the main loop, storage, peer protocol and gRPC services around the engine.
//!
//! The simulator compiles these sources too, so time, disk and network come in through traits.

#[doc(hidden)]
pub mod admission;
pub mod audit;
mod background;
pub mod callers;
pub mod clock;
mod compaction_hashes;
pub mod config;
pub mod disk;
pub mod encoded_events;
mod failure;
pub mod grpc;
pub mod handle;
pub mod line_limit;
pub mod log_in;
mod logging;
mod main_loop;
pub mod member;
#[doc(hidden)]
pub mod memory;
pub mod metrics;
#[doc(hidden)]
pub mod observation;
pub mod pb;
pub mod peer;
mod published;
mod query;
pub mod readers;
mod reads;
pub mod recipes;
mod released;
mod repair;
mod replies;
#[doc(hidden)]
pub mod root_password;
mod storage;
#[doc(hidden)]
pub mod take_over;
pub mod url;
#[doc(hidden)]
pub mod wake_relay;
pub mod wire;

pub use repair::scrub;
