//! The clients that a large delete should not disturb: lease holders, a writer and a reader.

use crate::report::Measurements;
use crate::server::{self, RETRY_INTERVAL, range_with_retry};
use detcd::pb::lease_client::LeaseClient;
use detcd::pb::{LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest};
use detcd_testkit::{Process, local_range, put};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::IntervalStream;
use tonic::Status;
use tonic::transport::Channel;

pub(crate) const LEASE_TTL: Duration = Duration::from_secs(5);
/// A third of the TTL, as in etcd's Go client.
const RENEWAL_INTERVAL: Duration = LEASE_TTL.checked_div(3).unwrap();
const LEASES: u32 = 20;
/// Each lease has one key with this prefix, which disappears if the lease expires.
const LEASE_PREFIX: &str = "/bystanders/leases/";
const KEY: &str = "/bystanders/key";
/// Keeps the writer and the reader from competing with the members for CPU time.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);

/// The tasks are aborted when this is dropped.
pub(crate) struct Bystanders {
    _renewals: JoinSet<()>,
    requests: JoinSet<Latency>,
    stop: watch::Sender<bool>,
}

struct Latency {
    name: &'static str,
    /// From the first attempt of a request until one succeeds.
    longest: Duration,
    errors: u64,
}

impl Bystanders {
    /// Every client has its own connection. The lease holders are spread over `members`, and the others use `leader`.
    pub(crate) async fn start(members: &[Process], leader: &Process) -> Bystanders {
        let mut renewals = JoinSet::new();
        let mut kv = server::kv(leader);
        for (number, member) in (0..LEASES).zip(members.iter().cycle()) {
            let mut client = LeaseClient::new(server::connect(member));
            let grant = LeaseGrantRequest { ttl: LEASE_TTL.as_secs() as i64, id: 0 };
            let lease = client.lease_grant(grant).await.unwrap().into_inner().id;
            renewals.spawn(keep_alive(client, lease));
            kv.put(PutRequest { lease, ..put(format!("{LEASE_PREFIX}{number}"), "") }).await.unwrap();
            // Staggered renewals make the result independent of when the delete starts.
            tokio::time::sleep(RENEWAL_INTERVAL / LEASES).await;
        }

        let (stop, stopped) = watch::channel(false);
        let mut requests = JoinSet::new();
        let put = move || {
            let mut kv = kv.clone();
            async move { kv.put(put(KEY, "value")).await.map(drop) }
        };
        let kv = server::kv(leader);
        let get = move || {
            let request = RangeRequest { key: KEY.into(), serializable: true, ..Default::default() };
            let mut kv = kv.clone();
            async move { kv.range(request).await.map(drop) }
        };
        // The first request of a channel also connects it, so it is not timed.
        put().await.unwrap();
        get().await.unwrap();
        requests.spawn(time_requests("put", put, stopped.clone()));
        requests.spawn(time_requests("serializable get", get, stopped));
        Bystanders { _renewals: renewals, requests, stop }
    }

    pub(crate) async fn finish(self, member: &Process, measurements: &mut Measurements) {
        let request = RangeRequest { serializable: false, ..local_range(LEASE_PREFIX) };
        let alive = range_with_retry(member, request).await.count as u64;
        measurements.count(&format!("leases lost, of {LEASES}"), u64::from(LEASES) - alive);
        self.stop.send_replace(true);
        let mut latencies = self.requests.join_all().await;
        latencies.sort_by_key(|latency| latency.name);
        for Latency { name, longest, errors } in latencies {
            measurements.milliseconds(&format!("longest {name}"), longest);
            measurements.count(&format!("failed attempts of a {name}"), errors);
        }
    }
}

/// Sends renewals on schedule even if responses are outstanding, and reopens the stream when it ends.
async fn keep_alive(mut client: LeaseClient<Channel>, id: i64) {
    loop {
        let mut interval = tokio::time::interval(RENEWAL_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let requests = IntervalStream::new(interval).map(move |_| LeaseKeepAliveRequest { id });
        if let Ok(mut responses) = client.lease_keep_alive(requests).await {
            while let Ok(Some(_)) = responses.get_mut().message().await {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn time_requests<F: Future<Output = Result<(), Status>>>(
    name: &'static str,
    send: impl Fn() -> F,
    stopped: watch::Receiver<bool>,
) -> Latency {
    let mut latency = Latency { name, longest: Duration::ZERO, errors: 0 };
    while !*stopped.borrow() {
        let started = Instant::now();
        while send().await.is_err() {
            latency.errors += 1;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        latency.longest = latency.longest.max(started.elapsed());
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
    latency
}
