//! A cluster as long-running commands use it: errors are classified, and requests do not count as an application's.

use super::error::{self, At, Error};
use super::progress::Progress;
use crate::client::{Calls, ConnectError, Dialer, Member, Settings};
use crate::ctl::tls_hints;
use bytes::Bytes;
use detcd_member::grpc::REPLAY;
use detcd_member::pb::auth_client::AuthClient;
use detcd_member::pb::cluster_client::ClusterClient;
use detcd_member::pb::detcdpb::operations_client::OperationsClient;
use detcd_member::pb::kv_client::KvClient;
use detcd_member::pb::lease_client::LeaseClient;
use detcd_member::pb::maintenance_client::MaintenanceClient;
use detcd_member::pb::watch_client::WatchClient;
use detcd_member::pb::{
    AlarmMember, AlarmRequest, AlarmType, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, MemberListRequest, MemberListResponse, RangeRequest, RangeResponse,
    SnapshotRequest, StatusRequest, StatusResponse,
};
use detcd_member::url::Url;
use detcd_member::wire::KeyValue;
use detcd_net::dial::DIAL_TIMEOUT;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tonic::{Code, Status};

/// The least key. As a range end, it means "no end".
pub(crate) const ZERO: Bytes = Bytes::from_static(b"\0");
pub(crate) const CONCURRENT_REQUESTS: usize = 64;

/// The members of a cluster and the credentials for them.
pub(crate) struct Endpoints {
    name: &'static str,
    dialer: Dialer,
    attempts: AtomicUsize,
}

impl Endpoints {
    pub(crate) fn new(name: &'static str, settings: Settings) -> Result<Endpoints, String> {
        eprintln!("{name} is {}", Vec::from_iter(settings.urls.iter().map(Url::to_string)).join(","));
        let dialer = Dialer::new(settings).map_err(|error| format!("{name}: {error}"))?;
        Ok(Endpoints { name, dialer, attempts: AtomicUsize::new(0) })
    }

    /// Each call starts with the next URL, because a member can accept connections while it is cut off from its cluster.
    pub(crate) async fn connect(&self) -> Result<Cluster, Error> {
        self.connected(self.dialer.connect(self.attempts.fetch_add(1, Ordering::Relaxed)).await)
    }

    /// Connects to one member, which need not be among the URLs.
    pub(crate) async fn connect_to(&self, url: &Url) -> Result<Cluster, Error> {
        self.connected(self.dialer.connect_to(std::slice::from_ref(url)).await)
    }

    pub(crate) fn urls(&self) -> &[Url] {
        self.dialer.urls()
    }

    fn connected(&self, result: Result<Member, ConnectError>) -> Result<Cluster, Error> {
        let name = self.name;
        match result {
            Ok(member) => Ok(Cluster { name, url: member.url.clone(), member: Arc::new(member) }),
            Err(ConnectError::Unreachable(reasons)) => {
                let prefix = if name == error::SOURCE { "--from-" } else { "--to-" };
                let advice =
                    tls_hints::advice(&reasons).map(|advice| format!("; {}", with_prefix(advice, prefix)));
                Err(Error::Unreachable(format!(
                    "{name} cannot be reached: {reasons}{}",
                    advice.unwrap_or_default()
                )))
            }
            Err(ConnectError::LogIn(status)) => Err(Error::of(name, &status)),
        }
    }

    /// The body of a successful HTTP GET.
    pub(crate) async fn get(&self, url: &Url, path: &str) -> Option<Bytes> {
        self.dialer.get(url, path, 64 << 20, DIAL_TIMEOUT).await.ok()
    }

    pub(crate) async fn metrics(&self, url: &Url) -> Option<String> {
        String::from_utf8(self.get(url, "/metrics").await?.into()).ok()
    }
}

/// Renames the TLS flags of `detcd ctl` in a hint.
fn with_prefix(hint: &str, prefix: &str) -> String {
    let rename = |hint: String, flag| hint.replace(&format!("--{flag}"), &format!("{prefix}{flag}"));
    ["cacert", "cert", "key"].into_iter().fold(hint.to_owned(), rename)
}

#[derive(Clone)]
pub(crate) struct Cluster {
    /// `error::SOURCE` or `error::TARGET`.
    pub(crate) name: &'static str,
    pub(crate) url: Url,
    member: Arc<Member>,
}

impl Cluster {
    /// The same connection, with calls that end a restored cluster's standby.
    pub(crate) fn ending_standby(&self) -> Cluster {
        Cluster { member: Arc::new(self.member.with_migration(None)), ..self.clone() }
    }

    /// The same connection, with writes that only a shadow accepts.
    pub(crate) fn replaying(&self) -> Cluster {
        Cluster { member: Arc::new(self.member.with_migration(Some(REPLAY))), ..self.clone() }
    }

    pub(crate) async fn members(&self) -> Result<MemberListResponse, Error> {
        self.membership().member_list(MemberListRequest { linearizable: true }).await.at(self.name)
    }

    /// Without the entries of type NONE, which have no effect.
    pub(crate) async fn alarms(&self) -> Result<Vec<AlarmMember>, Error> {
        let mut alarms = self.maintenance().alarm(AlarmRequest::default()).await.at(self.name)?.alarms;
        alarms.retain(|alarm| alarm.alarm() != AlarmType::None);
        Ok(alarms)
    }

    pub(crate) fn membership(&self) -> ClusterClient<Calls> {
        self.member.cluster.clone()
    }

    pub(crate) fn kv(&self) -> KvClient<Calls> {
        self.member.kv.clone()
    }

    pub(crate) fn watch(&self) -> WatchClient<Calls> {
        self.member.watch.clone()
    }

    pub(crate) fn lease(&self) -> LeaseClient<Calls> {
        self.member.lease.clone()
    }

    pub(crate) fn auth(&self) -> AuthClient<Calls> {
        self.member.auth.clone()
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<Calls> {
        self.member.maintenance.clone()
    }

    pub(crate) fn operations(&self) -> OperationsClient<Calls> {
        self.member.operations.clone()
    }

    pub(crate) async fn status(&self) -> Result<StatusResponse, Error> {
        self.maintenance().status(StatusRequest {}).await.at(self.name)
    }

    async fn count_at(
        &self,
        revision: i64,
        key: Bytes,
        range_end: Bytes,
    ) -> Result<tonic::Response<RangeResponse>, Status> {
        self.kv()
            .range(RangeRequest { key, range_end, revision, count_only: true, ..RangeRequest::default() })
            .await
    }

    /// The current revision. The read is linearizable, so later local reads at this member are at least as recent.
    pub(crate) async fn revision(&self) -> Result<i64, Error> {
        Ok(self.count_at(0, ZERO, Bytes::new()).await.at(self.name)?.header.unwrap_or_default().revision)
    }

    pub(crate) async fn count(&self, key: Bytes, range_end: Bytes) -> Result<i64, Error> {
        Ok(self.count_at(0, key, range_end).await.at(self.name)?.count)
    }

    pub(crate) async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, Error> {
        let request = RangeRequest { key: Bytes::copy_from_slice(key), ..RangeRequest::default() };
        Ok(self.kv().range(request).await.at(self.name)?.kvs.pop())
    }

    /// The oldest revision from `low` on that is not compacted. Only `HashKV` reports it directly, and that reads all data.
    pub(crate) async fn oldest_revision(&self, mut low: i64) -> Result<i64, Error> {
        let is_compacted = async |revision| match self.count_at(revision, ZERO, Bytes::new()).await {
            Err(status) if error::is_compacted(&status) => Ok(true),
            response => response.at(self.name).map(|_| false),
        };
        if !is_compacted(low).await? {
            return Ok(low);
        }
        let mut high = self.revision().await?;
        while high - low > 1 {
            let middle = low.midpoint(high);
            *(if is_compacted(middle).await? { &mut low } else { &mut high }) = middle;
        }
        Ok(high)
    }

    pub(crate) async fn lease_ids(&self) -> Result<BTreeSet<i64>, Error> {
        let response = self.lease().lease_leases(LeaseLeasesRequest {}).await.at(self.name)?;
        Ok(response.leases.into_iter().map(|lease| lease.id).collect())
    }

    /// The granted TTL of each of these leases that exists.
    pub(crate) async fn granted_ttls(
        &self,
        ids: impl IntoIterator<Item = i64>,
    ) -> Result<BTreeMap<i64, i64>, Error> {
        Ok(self.times_to_live(ids).await?.into_iter().map(|lease| (lease.id, lease.granted_ttl)).collect())
    }

    /// Of those of these leases that exist.
    pub(crate) async fn times_to_live(
        &self,
        ids: impl IntoIterator<Item = i64>,
    ) -> Result<Vec<LeaseTimeToLiveResponse>, Error> {
        let lookups = stream::iter(ids).map(async |id| {
            self.lease().lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await.at(self.name)
        });
        let mut leases: Vec<_> = lookups.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await?;
        leases.retain(|lease| lease.granted_ttl > 0);
        Ok(leases)
    }

    /// Succeeds if the lease does not exist.
    pub(crate) async fn revoke(&self, id: i64) -> Result<(), Error> {
        match self.lease().lease_revoke(LeaseRevokeRequest { id }).await {
            Err(status) if status.code() != Code::NotFound => Err(Error::of_write(self.name, &status)),
            _ => Ok(()),
        }
    }

    /// Downloads a snapshot to a temporary file without a name.
    pub(crate) async fn snapshot(&self, progress: &mut Progress) -> Result<File, Error> {
        let name = self.name;
        let no_space = |error: std::io::Error| {
            Error::Fatal(format!(
                "cannot store a snapshot of {name}: {error}; set TMPDIR to a directory that can hold it"
            ))
        };
        let mut snapshot = tempfile::tempfile().map_err(no_space)?;
        // The member sends what it has applied.
        self.revision().await?;
        let mut chunks = self.maintenance().snapshot(SnapshotRequest {}).await.at(name)?;
        while let Some(chunk) = chunks.message().await.map_err(|status| Error::of(name, &status))? {
            snapshot.write_all(&chunk.blob).map_err(no_space)?;
            progress.update(|| {
                format!("reading a snapshot of {name}: {} MB left", chunk.remaining_bytes / 1_000_000)
            });
        }
        Ok(snapshot)
    }

    pub(crate) async fn attached_keys(&self, id: i64) -> Result<Vec<Bytes>, Error> {
        Ok(self
            .lease()
            .lease_time_to_live(LeaseTimeToLiveRequest { id, keys: true })
            .await
            .at(self.name)?
            .keys)
    }
}

/// The least key above this one.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}
