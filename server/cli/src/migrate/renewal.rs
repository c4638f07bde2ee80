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
    let (target, mut schedule) = (in_time(target.connect()).await?, LeaseSchedule::default());
    loop {
        while let Ok(id) = grants.try_recv() {
            schedule.forget(id);
        }
        renew_due(&target, &mut schedule).await?;
        sleep(lease_schedule::INTERVAL).await;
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
