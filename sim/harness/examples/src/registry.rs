//! Services announce themselves with a key that is attached to a lease.
//!
//! The bug: a service reconnects its keepalive stream after an error, but does not notice that the lease expired in the
//! meantime. It keeps running, and nobody can find it. The fix: it registers again.

use crate::{Error, SECOND, Version, connect};
use detcd_harness::Scenario;
use etcd_client::{Client, GetOptions, PutOptions};
use std::collections::BTreeSet;
use tokio::time::sleep;
use tracing::info;

const LEASE_TTL_SECS: i64 = 3;
const SERVICES: [&str; 3] = ["api", "billing", "search"];

async fn serve(endpoints: Vec<String>, name: String, version: Version) -> Result<(), Error> {
    let mut client = connect(&endpoints).await?;
    let mut lease = register(&mut client, &name).await?;
    loop {
        match keep_alive(&mut client, lease).await {
            Ok(()) | Err(etcd_client::Error::LeaseKeepAliveError(_)) if version == Version::Fixed => {
                lease = register(&mut client, &name).await?;
            }
            _ => sleep(SECOND / 2).await,
        }
    }
}

async fn register(client: &mut Client, name: &str) -> Result<i64, Error> {
    let lease = client.lease_grant(LEASE_TTL_SECS, None).await?.id();
    // With one key per lease, a delayed put from an earlier attempt cannot move this key to a lease that is about to expire.
    client
        .put(format!("/services/{name}/{lease:x}"), name, Some(PutOptions::new().with_lease(lease)))
        .await?;
    info!("registered with lease {lease:x}");
    Ok(lease)
}

/// Returns when the lease has expired.
async fn keep_alive(client: &mut Client, lease: i64) -> Result<(), etcd_client::Error> {
    let (mut keeper, mut responses) = client.lease_keep_alive(lease).await?;
    loop {
        sleep(SECOND).await;
        keeper.keep_alive().await?;
        if responses.message().await?.is_none_or(|response| response.ttl() <= 0) {
            return Ok(());
        }
    }
}

/// Three services, which must all be listed after the faults.
pub fn scenario(scenario: &mut Scenario, version: Version) {
    for name in SERVICES {
        scenario.node(name, move |node| serve(node.endpoints(), node.name(), version));
    }
    scenario.final_check("every running service is registered", |node| async move {
        let listed = connect(&node.endpoints())
            .await?
            .get("/services/", Some(GetOptions::new().with_prefix()))
            .await?;
        let names = listed.kvs().iter().map(|kv| kv.value_str()).collect::<Result<BTreeSet<_>, _>>()?;
        match SERVICES.into_iter().find(|name| !names.contains(name)) {
            Some(name) => Err(Error::from(format!("{name} is missing"))),
            None => Ok(()),
        }
    });
}
