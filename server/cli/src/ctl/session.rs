//! A client session with failover. It uses the first endpoint that responds before the timeout expires, and idempotent
//! requests are retried on another member.
//!
//! Other requests are sent at most once, because a member may have applied a request without responding.

use super::command::Call;
use super::failure::{BAD_CONNECTION, Failure};
use super::formats::{Answer, rendered};
use super::settings::Settings;
use super::{global_flags, output, tls_hints, variables};
use crate::client::{ConnectError, Dialer, OLD_AUTH_REVISION, is_stale_token};
use bytes::Bytes;
use detcd_net::client::reason;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Response, Status};

pub(super) use crate::client::Member;

/// The delay before the next attempt to reach a member.
const PAUSE: Duration = Duration::from_millis(50);
/// A token that is rejected this often is not stale by chance.
const LOG_INS_MAX: u32 = 3;

/// Returns `None` after `--command-timeout`. As in etcdctl, a timeout of zero sends nothing, whereas tokio's would
/// run the work until the next timer tick.
pub(super) async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    if limit.is_zero() { None } else { timeout(limit, work).await.ok() }
}

/// Whether a call can be made twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Times {
    Any,
    Once,
}

/// See the module. A clone has a connection of its own, unless there is one already.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) settings: Arc<Settings>,
    dialer: Arc<Dialer>,
    /// The index of the endpoint to try first.
    first: usize,
    member: Option<Member>,
    /// Why nobody could be reached or answer, when it was last tried.
    trouble: String,
}

impl Session {
    /// As the flags and variables say.
    pub(super) async fn open(call: &mut Call) -> Result<Session, Failure> {
        for told in global_flags::set_by_variables(&mut call.given, call.own_flags, &variables::of_process())?
        {
            eprintln!("Hint: {told}");
        }
        if call.given.is_on("debug") {
            eprint!("{}", global_flags::all_settings(&call.given, call.own_flags));
        }
        Session::of(Settings::read(&call.given).await?)
    }

    pub(super) fn of(settings: Settings) -> Result<Session, Failure> {
        let dialer = Arc::new(Dialer::new(settings.client()?).map_err(Failure::bad_arguments)?);
        Ok(Session { settings: Arc::new(settings), dialer, first: 0, member: None, trouble: String::new() })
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
            match self.dialer.connect(self.first).await {
                Ok(member) => {
                    self.first =
                        self.dialer.urls().iter().position(|url| *url == member.url).unwrap_or_default();
                    if self.has_wrong_tls() {
                        self.trouble.clear();
                    }
                    self.member = Some(member);
                }
                Err(ConnectError::LogIn(status)) => return Err(Failure::from(status).code(BAD_CONNECTION)),
                Err(ConnectError::Unreachable(reasons)) => {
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

    /// Makes one attempt, for a command that reports unreachable members instead of waiting for them.
    pub(super) async fn connect_once(&self) -> Result<Member, ConnectError> {
        self.dialer.connect(self.first).await
    }

    /// Whether nobody could be reached for what flags say about TLS.
    pub(super) fn has_wrong_tls(&self) -> bool {
        tls_hints::advice(&self.trouble).is_some()
    }

    /// The next call goes to another member, where there is one.
    pub(super) async fn leave(&mut self, status: &Status) {
        self.trouble = format!("{}: {}", self.dialer.urls()[self.first], reason(status));
        self.member = None;
        self.first = (self.first + 1) % self.dialer.urls().len();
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
        within(answer_max, self.ask_for_long(times, question, call))
            .await
            .unwrap_or_else(|| Err(self.too_late()))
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
        let is_void = is_stale_token(status.message())
            && (self.settings.user.is_some() || status.message() == OLD_AUTH_REVISION)
            && *log_ins < LOG_INS_MAX;
        if is_void {
            *log_ins += 1;
            self.member = None;
        }
        is_void
    }

    /// What the first of the members says over HTTP at a path.
    pub(super) async fn fetch(&self, path: &str, bytes_max: usize) -> Result<Bytes, Failure> {
        let url = &self.dialer.urls()[self.first];
        let body = self.dialer.get(url, path, bytes_max, self.settings.answer_max).await;
        body.map_err(|reason| Failure::error(format!("fetch error: {url}{path}: {reason}")))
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
