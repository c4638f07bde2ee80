//! A connection to one member of a cluster, and the reads that several steps share.

use super::error::{self, At, Error};
use super::settings::ClusterSettings;
use bytes::Bytes;
use detcd_frontend::standby;
use detcd_member::pb::auth_client::AuthClient;
use detcd_member::pb::detcdpb::operations_client::OperationsClient;
use detcd_member::pb::kv_client::KvClient;
use detcd_member::pb::lease_client::LeaseClient;
use detcd_member::pb::maintenance_client::MaintenanceClient;
use detcd_member::pb::watch_client::WatchClient;
use detcd_member::pb::{
    LeaseLeasesRequest, LeaseTimeToLiveRequest, RangeRequest, RangeResponse, StatusRequest, StatusResponse,
};
use detcd_member::url::Url;
use detcd_member::wire::KeyValue;
use detcd_net::client::{Token, reach};
use detcd_net::dial::{self, DIAL_TIMEOUT, Pings};
use detcd_net::fetch::{HTTP1, fetch};
use detcd_net::tls::Tls;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// The least key. As a range end, it means "no end".
pub(crate) const ZERO: Bytes = Bytes::from_static(b"\0");
const CONCURRENT_READS: usize = 64;

/// The members of a cluster and the credentials for them.
pub(crate) struct Endpoints {
    name: &'static str,
    settings: ClusterSettings,
    tls: Arc<Tls>,
    attempts: AtomicUsize,
    is_auth_optional: bool,
}

impl Endpoints {
    pub(crate) fn new(name: &'static str, settings: ClusterSettings) -> Result<Endpoints, String> {
        let tls = Arc::new(Tls::new(settings.tls.clone()).map_err(|error| format!("{name}: {error}"))?);
        Ok(Endpoints { name, settings, tls, attempts: AtomicUsize::new(0), is_auth_optional: false })
    }

    /// Ignores the credentials while the cluster has auth disabled, so that a long-running client outlasts that change.
    pub(crate) fn with_optional_auth(self) -> Endpoints {
        Endpoints { is_auth_optional: true, ..self }
    }

    /// Each call starts with the next URL, because a member can accept connections while it is cut off from its cluster.
    pub(crate) async fn connect(&self) -> Result<Cluster, Error> {
        let Endpoints { name, settings: ClusterSettings { urls, user, .. }, tls, attempts, is_auth_optional } =
            self;
        let mut urls = urls.clone();
        let first = attempts.fetch_add(1, Ordering::Relaxed) % urls.len();
        urls.rotate_left(first);
        let reached = reach(&urls, tls, Pings::default(), DIAL_TIMEOUT).await;
        let (url, channel) =
            reached.map_err(|reasons| Error::Unreachable(format!("{name} cannot be reached: {reasons}")))?;
        let mut token = Token::default();
        if let Some((user, password)) = user {
            match dial::log_in(channel.clone(), user, password).await {
                Ok(issued) => token = Token(Some(issued)),
                Err(status)
                    if *is_auth_optional && status.message().ends_with("authentication is not enabled") => {}
                Err(status) => return Err(Error::of(name, &status)),
            }
        }
        Ok(Cluster { name, url, channel, metadata: Metadata { token, is_migration: true } })
    }

    /// The body of a successful HTTP GET.
    pub(crate) async fn get(&self, url: &Url, path: &str) -> Option<Bytes> {
        let get = async {
            let connection = dial::connect(url.clone(), Arc::clone(&self.tls), None, HTTP1).await.ok()?;
            fetch(connection, url, path, 64 << 20).await.ok()
        };
        Some(timeout(DIAL_TIMEOUT, get).await.ok()??.1)
    }
}

#[derive(Clone)]
pub(crate) struct Metadata {
    token: Token,
    is_migration: bool,
}

impl Interceptor for Metadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        // Without it, a watch on a member that lost its leader would stall silently.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        if self.is_migration {
            request.metadata_mut().insert(standby::MIGRATION, MetadataValue::from_static("true"));
        }
        self.token.call(request)
    }
}

type Calls = InterceptedService<Channel, Metadata>;

#[derive(Clone)]
pub(crate) struct Cluster {
    /// `error::SOURCE` or `error::TARGET`.
    pub(crate) name: &'static str,
    pub(crate) url: Url,
    channel: Channel,
    metadata: Metadata,
}

impl Cluster {
    /// The same connection, with calls that end a restored cluster's standby.
    pub(crate) fn ending_standby(&self) -> Cluster {
        Cluster { metadata: Metadata { is_migration: false, ..self.metadata.clone() }, ..self.clone() }
    }

    fn calls(&self) -> Calls {
        Calls::new(self.channel.clone(), self.metadata.clone())
    }

    pub(crate) fn kv(&self) -> KvClient<Calls> {
        KvClient::new(self.calls()).max_decoding_message_size(usize::MAX)
    }

    pub(crate) fn watch(&self) -> WatchClient<Calls> {
        WatchClient::new(self.calls())
    }

    pub(crate) fn lease(&self) -> LeaseClient<Calls> {
        LeaseClient::new(self.calls()).max_decoding_message_size(usize::MAX)
    }

    pub(crate) fn auth(&self) -> AuthClient<Calls> {
        AuthClient::new(self.calls()).max_decoding_message_size(usize::MAX)
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<Calls> {
        MaintenanceClient::new(self.calls())
    }

    pub(crate) fn operations(&self) -> OperationsClient<Calls> {
        OperationsClient::new(self.calls()).max_decoding_message_size(usize::MAX)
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
        let lookups = stream::iter(ids).map(async |id| {
            let response = self.lease().lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await;
            Ok::<_, Error>((id, response.at(self.name)?.granted_ttl))
        });
        let mut ttls: BTreeMap<i64, i64> = lookups.buffer_unordered(CONCURRENT_READS).try_collect().await?;
        ttls.retain(|_, ttl_secs| *ttl_secs > 0);
        Ok(ttls)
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
