//! detcd, an etcd v3 server.
//!
//! The `embed` module starts a complete member or cluster inside a program or test. The other modules are the parts of a
//! member, and [`pb`] has the gRPC messages and clients.

#[cfg(feature = "embed")]
pub mod embed;

#[doc(inline)]
pub use detcd_member::{
    audit, callers, clock, config, disk, encoded_events, grpc, handle, line_limit, log_in, member, metrics,
    pb, peer, readers, recipes, scrub, url, wire,
};
