//! Starts members of either server, and connects to them.

use detcd::pb::kv_client::KvClient;
use detcd::pb::{RangeRequest, RangeResponse};
use detcd_testkit::{Cluster, Process};
use std::path::PathBuf;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

/// The pause before a failed request is retried, or a condition is checked again.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Etcd,
    Detcd,
}

pub(crate) struct Server {
    pub(crate) kind: Kind,
    pub(crate) program: PathBuf,
    pub(crate) flags: Vec<String>,
    /// The parent of each cluster's temporary directory.
    pub(crate) dir: PathBuf,
}

impl Server {
    pub(crate) fn name(&self) -> &'static str {
        match self.kind {
            Kind::Etcd => "etcd",
            Kind::Detcd => "detcd",
        }
    }

    /// Starts a new cluster with default timeouts. It does not wait for the members to serve.
    pub(crate) fn start_cluster(&self, size: usize) -> Cluster {
        self.start_cluster_with(size, &[])
    }

    pub(crate) fn start_cluster_with(&self, size: usize, more_flags: &[&str]) -> Cluster {
        let flags: Vec<&str> =
            self.flags.iter().map(String::as_str).chain(more_flags.iter().copied()).collect();
        let mut cluster = Cluster::in_dir(&self.dir, size, &flags);
        for member in &mut cluster.members {
            member.start_program(&self.program);
        }
        cluster
    }
}

/// A new connection. Unlike `Process::channel` it has no request timeout, which would cap the stalls being measured.
pub(crate) fn connect(member: &Process) -> Channel {
    Endpoint::from_shared(member.client_url.clone()).unwrap().connect_lazy()
}

pub(crate) fn kv(member: &Process) -> KvClient<Channel> {
    KvClient::new(connect(member)).max_decoding_message_size(usize::MAX)
}

/// Retries a range request until it succeeds.
pub(crate) async fn range_with_retry(member: &Process, request: RangeRequest) -> RangeResponse {
    let mut kv = kv(member);
    loop {
        match kv.range(request.clone()).await {
            Ok(response) => return response.into_inner(),
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Waits until the member serves a linearizable get, and returns its revision.
pub(crate) async fn wait_until_serving(member: &Process) -> i64 {
    let request = RangeRequest { key: "/health".into(), ..Default::default() };
    range_with_retry(member, request).await.header.unwrap().revision
}
