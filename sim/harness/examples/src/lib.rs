//! Three applications, each with a realistic bug that random faults expose, and with its fix. Every module has the
//! application first and its test scenario last.
#![cfg(feature = "etcd-client")]

pub mod config;
pub mod lock;
pub mod registry;

use detcd_harness::Scenario;
use etcd_client::{Client, ConnectOptions};
use std::time::Duration;

/// Which version of an application to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// With the bug.
    Buggy,
    /// With the fix.
    Fixed,
}

/// Adds an application's nodes and checks.
pub type Example = fn(&mut Scenario, Version);

/// All examples, by name.
pub const EXAMPLES: [(&str, Example); 3] =
    [("lock", lock::scenario), ("registry", registry::scenario), ("config", config::scenario)];

type Error = Box<dyn std::error::Error + Send + Sync>;

const SECOND: Duration = Duration::from_secs(1);

/// Without these options, a call to an unreachable or leaderless member waits for as long as that lasts.
async fn connect(endpoints: &[String]) -> Result<Client, Error> {
    let options = ConnectOptions::new()
        .with_connect_timeout(SECOND)
        .with_timeout(3 * SECOND)
        .with_keep_alive(SECOND, SECOND);
    Ok(Client::connect(endpoints, Some(options.with_require_leader(true))).await?)
}
