//! Keeps the target's leases alive. Their keys must be deleted only by replayed revisions.
//!
//! This has its own connection and continues while the replay waits or reconnects.

use crate::remote::cluster::{Cluster, Endpoints};
use crate::remote::error::{At, Error, TARGET};
use detcd_frontend::lease_schedule::{self, LeaseSchedule};
use detcd_member::pb::LeaseKeepAliveRequest;
use futures_util::{StreamExt, stream};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// A member that is silent for this long is given up for the next one.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Instead of a lease in `grants`: abandon the renewals that are in flight.
pub(super) const RECONNECT: i64 = 0;

/// Returns only on a fatal error. `grants` names the leases whose TTL has changed.
pub(super) async fn run(target: Arc<Endpoints>, mut grants: mpsc::UnboundedReceiver<i64>) -> String {
    loop {
        if let Err(Error::Fatal(text)) = run_connected(&target, &mut grants).await {
            return text;
        }
        sleep(lease_schedule::INTERVAL).await;
    }
}

async fn run_connected(
    target: &Endpoints,
    grants: &mut mpsc::UnboundedReceiver<i64>,
) -> Result<Infallible, Error> {
    let target = in_time(target.connect()).await?;
    in_time(target.lease_ids()).await?;
    // A later rejection may only mean that auth has been enabled since this login.
    keep_renewing(&target, grants).await.map_err(|error| Error::transient(error.to_string()))
}

async fn keep_renewing(
    target: &Cluster,
    grants: &mut mpsc::UnboundedReceiver<i64>,
) -> Result<Infallible, Error> {
    let mut schedule = LeaseSchedule::default();
    loop {
        let mut changed = Vec::new();
        let round = async {
            renew_due(target, &mut schedule).await?;
            sleep(lease_schedule::INTERVAL).await;
            Ok::<_, Error>(())
        };
        let reconnect = async {
            loop {
                match grants.recv().await? {
                    RECONNECT => return Some(()),
                    id => changed.push(id),
                }
            }
        };
        tokio::select! {
            biased;
            Some(()) = reconnect => return Err(Error::stream_closed(TARGET)),
            renewed = round => renewed?,
        }
        changed.into_iter().for_each(|id| schedule.forget(id));
    }
}

pub(super) async fn renew_due(target: &Cluster, schedule: &mut LeaseSchedule) -> Result<(), Error> {
    let due = schedule.due(in_time(target.lease_ids()).await?);
    let count = due.len();
    if count == 0 {
        return Ok(());
    }
    // etcd sends the response headers with its first response, so the requests must not wait for them.
    let requests = stream::iter(due).map(|id| LeaseKeepAliveRequest { id }).chain(stream::pending());
    let mut responses = in_time(async { target.lease().lease_keep_alive(requests).await.at(TARGET) }).await?;
    for _ in 0..count {
        let response =
            in_time(async { responses.message().await.map_err(|status| Error::of(TARGET, &status)) });
        let response = response.await?.ok_or_else(|| Error::stream_closed(TARGET))?;
        schedule.renewed(response.id, response.ttl);
    }
    Ok(())
}

async fn in_time<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(TIMEOUT, call)
        .await
        .map_err(|_| Error::transient("the target does not respond to lease renewals".to_owned()))?
}
