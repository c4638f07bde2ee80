//! The gRPC client of all commands: it reaches a member, logs in, and attaches the metadata that each request needs.
//!
//! Retries are the caller's: `ctl::session` makes them within a deadline, and the commands that use `remote` start over.

use bytes::Bytes;
use detcd_flags::TlsSettings;
use detcd_frontend::standby;
use detcd_member::pb::auth_client::AuthClient;
use detcd_member::pb::cluster_client::ClusterClient;
use detcd_member::pb::detcdpb::operations_client::OperationsClient;
use detcd_member::pb::kv_client::KvClient;
use detcd_member::pb::lease_client::LeaseClient;
use detcd_member::pb::maintenance_client::MaintenanceClient;
use detcd_member::pb::v3electionpb::election_client::ElectionClient;
use detcd_member::pb::v3lockpb::lock_client::LockClient;
use detcd_member::pb::watch_client::WatchClient;
use detcd_member::url::Url;
use detcd_net::client::{Token, reach};
use detcd_net::dial::{self, Connector, DIAL_TIMEOUT, Pings};
use detcd_net::fetch::{HTTP1, fetch};
use detcd_net::tls::Tls;
use std::sync::Arc;
use std::time::Duration;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Users or roles changed between the check of the credentials and the request, which was not applied.
pub(crate) const OLD_AUTH_REVISION: &str = "etcdserver: revision of auth store is old";

/// Whether logging in again helps.
pub(crate) fn is_stale_token(message: &str) -> bool {
    message.contains(OLD_AUTH_REVISION) || message.contains("etcdserver: invalid auth token")
}

/// How to reach a cluster. It has no `Debug`, because it can hold a password.
pub(crate) struct Settings {
    /// Never empty.
    pub(crate) urls: Vec<Url>,
    pub(crate) tls: TlsSettings,
    /// The name that certificates must have, instead of the URL's host.
    pub(crate) server_name: Option<String>,
    /// Name and password.
    pub(crate) user: Option<(String, String)>,
    /// Used instead of `user`.
    pub(crate) token: Option<MetadataValue<Ascii>>,
    /// `user` is ignored while the cluster has auth disabled.
    pub(crate) is_auth_optional: bool,
    /// For a migration or a backup: requests require a leader, and do not count as an application's on standby.
    pub(crate) is_long_running: bool,
    pub(crate) pings: Pings,
    pub(crate) dial_timeout: Duration,
    pub(crate) receive_max_bytes: usize,
}

impl Settings {
    pub(crate) fn new(urls: Vec<Url>, tls: TlsSettings) -> Settings {
        Settings {
            urls,
            tls,
            server_name: None,
            user: None,
            token: None,
            is_auth_optional: false,
            is_long_running: false,
            pings: Pings::default(),
            dial_timeout: DIAL_TIMEOUT,
            receive_max_bytes: usize::MAX,
        }
    }
}

pub(crate) enum ConnectError {
    /// The cause for each URL.
    Unreachable(String),
    LogIn(Status),
}

pub(crate) struct Dialer {
    settings: Settings,
    tls: Arc<Tls>,
}

impl Dialer {
    /// Reads the TLS files.
    pub(crate) fn new(settings: Settings) -> Result<Dialer, String> {
        let tls = Tls::new(settings.tls.clone()).map_err(|error| error.to_string())?;
        if let Some(name) = &settings.server_name {
            tls.expect_name(name);
        }
        Ok(Dialer { settings, tls: Arc::new(tls) })
    }

    pub(crate) fn urls(&self) -> &[Url] {
        &self.settings.urls
    }

    /// Prefers the URL at `first`, modulo their number. Certificates that have changed are reloaded.
    pub(crate) async fn connect(&self, first: usize) -> Result<Member, ConnectError> {
        let (earlier, later) = self.urls().split_at(first % self.urls().len());
        self.connect_to(&[later, earlier].concat()).await
    }

    /// Like `connect`, with other URLs.
    pub(crate) async fn connect_to(&self, urls: &[Url]) -> Result<Member, ConnectError> {
        let settings = &self.settings;
        self.tls.look();
        let reached = reach(urls, &self.tls, settings.pings, settings.dial_timeout).await;
        let (url, channel) = reached.map_err(ConnectError::Unreachable)?;
        let mut token = settings.token.clone();
        if let (None, Some((user, password))) = (&token, &settings.user) {
            match dial::log_in(channel.clone(), user, password).await {
                Ok(issued) => token = Some(issued),
                Err(status)
                    if settings.is_auth_optional
                        && status.message().ends_with("authentication is not enabled") => {}
                Err(status) => return Err(ConnectError::LogIn(status)),
            }
        }
        let is_long_running = settings.is_long_running;
        let migration = is_long_running.then_some("true");
        let metadata = Metadata { token: Token(token), requires_leader: is_long_running, migration };
        Ok(Member::new(url, channel, metadata, settings.receive_max_bytes))
    }

    /// The body of a successful HTTP GET.
    pub(crate) async fn get(
        &self,
        url: &Url,
        path: &str,
        bytes_max: usize,
        timeout: Duration,
    ) -> Result<Bytes, String> {
        let get = async {
            let connector = Connector::new(Arc::clone(&self.tls), self.settings.dial_timeout);
            fetch(connector.connect(url, HTTP1).await?, url, path, bytes_max).await
        };
        let response = tokio::time::timeout(timeout, get).await.map_err(|_| "timed out")?;
        Ok(response.map_err(|error| error.to_string())?.1)
    }
}

#[derive(Clone)]
pub(crate) struct Metadata {
    token: Token,
    /// Without it, a watch on a member that lost its leader would stall silently.
    requires_leader: bool,
    /// The value of `standby::MIGRATION`.
    migration: Option<&'static str>,
}

impl Interceptor for Metadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        for (name, value) in
            [("hasleader", self.requires_leader.then_some("true")), (standby::MIGRATION, self.migration)]
        {
            if let Some(value) = value {
                request.metadata_mut().insert(name, MetadataValue::from_static(value));
            }
        }
        self.token.call(request)
    }
}

pub(crate) type Calls = InterceptedService<Channel, Metadata>;

/// The services of one member.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) url: Url,
    pub(crate) kv: KvClient<Calls>,
    pub(crate) watch: WatchClient<Calls>,
    pub(crate) lease: LeaseClient<Calls>,
    pub(crate) cluster: ClusterClient<Calls>,
    pub(crate) maintenance: MaintenanceClient<Calls>,
    pub(crate) auth: AuthClient<Calls>,
    pub(crate) lock: LockClient<Calls>,
    pub(crate) election: ElectionClient<Calls>,
    pub(crate) operations: OperationsClient<Calls>,
    channel: Channel,
    metadata: Metadata,
    receive_max_bytes: usize,
}

impl Member {
    fn new(url: Url, channel: Channel, metadata: Metadata, receive_max_bytes: usize) -> Member {
        let calls = || Calls::new(channel.clone(), metadata.clone());
        Member {
            url,
            kv: KvClient::new(calls()).max_decoding_message_size(receive_max_bytes),
            watch: WatchClient::new(calls()).max_decoding_message_size(receive_max_bytes),
            lease: LeaseClient::new(calls()).max_decoding_message_size(receive_max_bytes),
            cluster: ClusterClient::new(calls()).max_decoding_message_size(receive_max_bytes),
            maintenance: MaintenanceClient::new(calls()).max_decoding_message_size(receive_max_bytes),
            auth: AuthClient::new(calls()).max_decoding_message_size(receive_max_bytes),
            lock: LockClient::new(calls()),
            election: ElectionClient::new(calls()),
            operations: OperationsClient::new(calls()).max_decoding_message_size(receive_max_bytes),
            channel,
            metadata,
            receive_max_bytes,
        }
    }

    /// The same connection, with another value of `standby::MIGRATION`. Without one, requests count as an application's.
    pub(crate) fn with_migration(&self, migration: Option<&'static str>) -> Member {
        let metadata = Metadata { migration, ..self.metadata.clone() };
        Member::new(self.url.clone(), self.channel.clone(), metadata, self.receive_max_bytes)
    }
}
