//! A client session with failover. It uses the first endpoint that responds before the timeout expires, and idempotent
//! requests are retried on another member.
//!
//! Other requests are sent at most once, because a member may have applied a request without responding.

use super::command::Call;
use super::failure::{BAD_CONNECTION, Failure};
use super::formats::{Answer, rendered};
use super::settings::Settings;
use super::{global_flags, output, tls_hints};
use bytes::Bytes;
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
use detcd_net::client::{Calls, Token, reach, reason};
use detcd_net::dial;
use detcd_net::fetch::{HTTP1, fetch};
use detcd_net::tls::Tls;
use std::error::Error;
use std::os::unix::ffi::OsStringExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// Before members are tried again that could not be reached, or could not answer.
const PAUSE: Duration = Duration::from_millis(50);
/// A token that is refused this often is not void by chance.
const LOG_INS_MAX: u32 = 3;
/// What a member says that wants no password.
const NO_AUTH: &str = "etcdserver: authentication is not enabled";
const TOKEN_IS_VOID: [&str; 2] = ["etcdserver: invalid auth token", PROOF_IS_OLD];
/// Users changed between the proof and the request: nothing was done. A certificate proves anew with each call.
const PROOF_IS_OLD: &str = "etcdserver: revision of auth store is old";

/// Whether a call can be made twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Times {
    Any,
    Once,
}

/// The services of one member.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) kv: KvClient<Calls>,
    pub(super) watch: WatchClient<Calls>,
    pub(super) lease: LeaseClient<Calls>,
    pub(super) cluster: ClusterClient<Calls>,
    pub(super) maintenance: MaintenanceClient<Calls>,
    pub(super) auth: AuthClient<Calls>,
    pub(super) lock: LockClient<Calls>,
    pub(super) election: ElectionClient<Calls>,
    pub(super) operations: OperationsClient<Calls>,
}

/// See the module. A clone has a connection of its own, unless there is one already.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) settings: Arc<Settings>,
    tls: Arc<Tls>,
    /// The one to try first stands first.
    urls: Vec<Url>,
    member: Option<Member>,
    /// Why nobody could be reached or answer, when it was last tried.
    trouble: String,
}

impl Session {
    /// As the flags and variables say.
    pub(super) async fn open(call: &mut Call) -> Result<Session, Failure> {
        let variables: Vec<(String, Vec<u8>)> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_vec())))
            .collect();
        for told in global_flags::set_by_variables(&mut call.given, call.own_flags, &variables)? {
            eprintln!("Hint: {told}");
        }
        if call.given.is_on("debug") {
            eprint!("{}", global_flags::all_settings(&call.given, call.own_flags));
        }
        Session::of(Settings::read(&call.given).await?)
    }

    pub(super) fn of(settings: Settings) -> Result<Session, Failure> {
        let urls = settings.urls()?;
        let tls = match urls.iter().any(|url| url.is_tls) {
            true => settings.tls.clone(),
            // Nothing is read for nothing.
            false => detcd_flags::TlsSettings::default(),
        };
        let tls = Tls::new(tls).map_err(|error| Failure::bad_arguments(error.to_string()))?;
        if let Some(name) = &settings.server_name {
            tls.expect_name(name);
        }
        let (settings, tls) = (Arc::new(settings), Arc::new(tls));
        Ok(Session { settings, tls, urls, member: None, trouble: String::new() })
    }

    /// For one member alone.
    pub(super) fn at(&self, endpoint: &str) -> Result<Session, Failure> {
        Session::of(self.settings.at(vec![endpoint.to_owned()]))
    }

    /// A member to ask, once one can be reached. Where flags keep it from that, it is not tried for ever.
    pub(super) async fn member(&mut self) -> Result<Member, Failure> {
        let began = Instant::now();
        loop {
            if let Some(member) = &self.member {
                return Ok(member.clone());
            }
            let Settings { pings, connect_max, .. } = *self.settings;
            match reach(&self.urls, &self.tls, pings, connect_max).await {
                Ok((url, channel)) => {
                    let first = self.urls.iter().position(|known| *known == url).unwrap_or_default();
                    self.urls.rotate_left(first);
                    if self.has_wrong_tls() {
                        self.trouble.clear();
                    }
                    let token = self.log_in(&channel).await?;
                    self.member = Some(self.services(&Calls::new(channel, token)));
                }
                Err(reasons) => {
                    // Of a refused certificate there is now and then only a closed connection to be seen.
                    if !self.has_wrong_tls() || tls_hints::advice(&reasons).is_some() {
                        self.trouble = reasons;
                    }
                    if self.has_wrong_tls() && began.elapsed() >= self.settings.answer_max {
                        return Err(self.too_late());
                    }
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// Whether nobody could be reached for what flags say about TLS.
    pub(super) fn has_wrong_tls(&self) -> bool {
        tls_hints::advice(&self.trouble).is_some()
    }

    async fn log_in(&self, channel: &Channel) -> Result<Token, Failure> {
        if let Some(token) = &self.settings.token {
            let token = MetadataValue::try_from(token)
                .map_err(|_| Failure::error("--auth-jwt-token contains invalid characters"))?;
            return Ok(Token(Some(token)));
        }
        let Some((user, password)) = &self.settings.user else { return Ok(Token::default()) };
        if password.is_empty() {
            return Ok(Token::default());
        }
        match dial::log_in(channel.clone(), user, password).await {
            Ok(token) => Ok(Token(Some(token))),
            Err(status) if status.message() == NO_AUTH => Ok(Token::default()),
            Err(status) => Err(Failure::from(status).code(BAD_CONNECTION)),
        }
    }

    fn services(&self, calls: &Calls) -> Member {
        let max = self.settings.receive_max;
        Member {
            kv: KvClient::new(calls.clone()).max_decoding_message_size(max),
            watch: WatchClient::new(calls.clone()).max_decoding_message_size(max),
            lease: LeaseClient::new(calls.clone()).max_decoding_message_size(max),
            cluster: ClusterClient::new(calls.clone()).max_decoding_message_size(max),
            maintenance: MaintenanceClient::new(calls.clone()).max_decoding_message_size(max),
            auth: AuthClient::new(calls.clone()).max_decoding_message_size(max),
            lock: LockClient::new(calls.clone()),
            election: ElectionClient::new(calls.clone()),
            operations: OperationsClient::new(calls.clone()).max_decoding_message_size(max),
        }
    }

    /// The next call goes to another member, where there is one.
    pub(super) async fn leave(&mut self, status: &Status) {
        self.trouble = format!("{}: {}", self.urls[0], reason(status));
        self.member = None;
        self.urls.rotate_left(1);
        sleep(PAUSE).await;
    }

    /// The answer to a question, within the time of a command.
    pub(super) async fn ask<Q: prost::Message + Clone, A>(
        &mut self,
        times: Times,
        question: Q,
        call: impl AsyncFn(Member, Q) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        let answer_max = self.settings.answer_max;
        match timeout(answer_max, self.ask_for_long(times, question, call)).await {
            Ok(answer) => answer,
            Err(_) => Err(self.too_late()),
        }
    }

    /// That no answer came in time, and why.
    pub(super) fn too_late(&self) -> Failure {
        let hint = match self.trouble.as_str() {
            "" => {
                "the member did not respond; check for a leader with `endpoint status`, listing all members in \
                 --endpoints, or raise --command-timeout"
                    .to_owned()
            }
            trouble => {
                let advice = tls_hints::advice(trouble);
                let advice = advice.unwrap_or("check that the members are running and that --endpoints is correct");
                format!("{trouble}; {advice}")
            }
        };
        Failure::error("context deadline exceeded").hint(hint)
    }

    /// Likewise without a limit: what waits for others is asked so.
    pub(super) async fn ask_for_long<Q: prost::Message + Clone, A>(
        &mut self,
        times: Times,
        question: Q,
        call: impl AsyncFn(Member, Q) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        let (length, max) = (question.encoded_len(), self.settings.send_max);
        if length > max {
            let text = format!("trying to send message larger than max ({length} vs. {max})");
            return Err(Status::resource_exhausted(text).into());
        }
        let mut log_ins = 0;
        loop {
            let status = match call(self.member().await?, question.clone()).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) if self.forgets_token(&status, &mut log_ins) => continue,
                Err(status) => status,
            };
            if times == Times::Any && is_passing(&status) {
                self.leave(&status).await;
            } else {
                return Err(status.into());
            }
        }
    }

    /// Whether a call was refused for its token alone, which ends with a member's process or with its time: the next call logs
    /// in again. `log_ins` counts them for one question.
    pub(super) fn forgets_token(&mut self, status: &Status, log_ins: &mut u32) -> bool {
        let is_void = TOKEN_IS_VOID.contains(&status.message())
            && (self.settings.user.is_some() || status.message() == PROOF_IS_OLD)
            && *log_ins < LOG_INS_MAX;
        if is_void {
            *log_ins += 1;
            self.member = None;
        }
        is_void
    }

    /// What the first of the members says over HTTP at a path.
    pub(super) async fn fetch(&self, path: &str, bytes_max: usize) -> Result<Bytes, Failure> {
        let url = &self.urls[0];
        let asked = async {
            let connector = dial::Connector::new(Arc::clone(&self.tls), self.settings.connect_max);
            let connection = connector.connect(url, HTTP1).await?;
            fetch(connection, url, path, bytes_max).await
        };
        let failed = |reason: String| Failure::error(format!("fetch error: {url}{path}: {reason}"));
        match timeout(self.settings.answer_max, asked).await {
            Ok(answer) => Ok(answer.map_err(|error| failed(error.to_string()))?.1),
            Err(_) => Err(failed("timed out".to_owned())),
        }
    }

    /// Prints an answer as it is wanted.
    pub(super) fn print(&self, answer: &Answer) -> Result<(), Failure> {
        output::write(&rendered(answer, self.settings.format, self.settings.is_hex)?)
    }
}

/// Whether a member or its connection has gone, and another may answer.
pub(super) fn is_passing(status: &Status) -> bool {
    // What a member says itself has no source.
    status.code() == Code::Unavailable || status.source().is_some()
}
