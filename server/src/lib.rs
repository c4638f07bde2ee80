//! detcd, an etcd v3 server.

#[doc(inline)]
pub use detcd_member::{
    audit, callers, clock, config, disk, encoded_events, grpc, handle, line_limit, log_in, member, metrics,
    pb, peer, readers, recipes, scrub, url, wire,
};
