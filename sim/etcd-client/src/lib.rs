//! The `etcd-client` crate. Under `--cfg madsim`, its `Client` connects to the cluster of a `detcd_harness::Simulation`.

#[cfg(madsim)]
pub use detcd_harness::client::{Client, ConnectOptions};
pub use real::*;
