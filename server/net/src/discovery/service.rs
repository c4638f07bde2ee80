//! The client for the discovery service. It tries each endpoint with a timeout and retries while none responds.

use crate::client::reason;
use crate::dial::{Connector, endpoint, log_in};
use crate::tls::{Tls, TlsError};
use detcd_flags::DiscoveryService;
use detcd_member::url::Url;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tracing::warn;

/// Before each further attempt: half a minute in all, a restart of the service and more.
pub(super) const WAITS: &[Duration] =
    &[Duration::from_secs(2), Duration::from_secs(4), Duration::from_secs(8), Duration::from_secs(16)];
/// More pings are taken for an attack by servers of etcd's kind, and Go's clients make no more either.
const PING_EVERY_MIN: Duration = Duration::from_secs(10);
/// What a server says that wants no password: etcd's clients go on without one.
const NO_AUTH: &str = "etcdserver: authentication is not enabled";

/// The service, as this member's flags reach it.
#[derive(Debug)]
pub(super) struct Service<'a> {
    settings: &'a DiscoveryService,
    endpoints: Vec<(&'a Url, Channel)>,
    /// The index of the endpoint that responded last. It is tried first, so that a silent one delays only one call.
    preferred: AtomicUsize,
    waits: &'static [Duration],
}

/// Why a call was given up.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error("{endpoint}: {reason}")]
    Refused { endpoint: String, reason: String },
    #[error(
        "discovery: too many retries: {endpoint}: {reason}; check that the discovery service is running \
         and that --discovery-endpoints is correct"
    )]
    TooManyRetries { endpoint: String, reason: String },
}

impl<'a> Service<'a> {
    /// Connects with the first call; `waits` come between attempts.
    pub(super) fn new(
        settings: &'a DiscoveryService,
        waits: &'static [Duration],
    ) -> Result<Service<'a>, TlsError> {
        let tls = Arc::new(Tls::new(settings.tls.clone())?);
        let endpoints = settings.endpoints.iter().map(|url| (url, channel(url, settings, &tls))).collect();
        Ok(Service { settings, endpoints, preferred: AtomicUsize::new(0), waits })
    }

    /// The answer of the first endpoint that has one.
    pub(super) async fn ask<Q: Clone, A>(
        &self,
        question: Q,
        call: impl AsyncFn(Channel, Request<Q>) -> Result<A, Status>,
    ) -> Result<A, ServiceError> {
        let answer_max = self.settings.dial_max + self.settings.request_max;
        let mut waits = self.waits.iter();
        loop {
            let mut last = None;
            let (first, count) = (self.preferred.load(Ordering::Relaxed), self.endpoints.len());
            for index in (first..count).chain(0..first) {
                let (url, channel) = &self.endpoints[index];
                let attempt = async {
                    let question = self.signed(channel, question.clone()).await?;
                    call(channel.clone(), question).await
                };
                let status = match timeout(answer_max, attempt).await {
                    Ok(Ok(answer)) => {
                        self.preferred.store(index, Ordering::Relaxed);
                        return Ok(answer);
                    }
                    Ok(Err(status)) => status,
                    Err(_) => Status::deadline_exceeded(format!("no response within {answer_max:?}")),
                };
                let (endpoint, reason) = (url.text.clone(), reason(&status));
                if is_final(status.code()) {
                    return Err(ServiceError::Refused { endpoint, reason });
                }
                last = Some((endpoint, reason));
            }
            let (endpoint, reason) = last.expect("there is no service without an endpoint");
            let Some(backoff) = waits.next() else {
                return Err(ServiceError::TooManyRetries { endpoint, reason });
            };
            warn!(endpoint, reason, ?backoff, "retry connecting to discovery service");
            sleep(*backoff).await;
        }
    }

    /// With a token where there is a user: a new one each time, as one may be void while others are waited for.
    async fn signed<Q>(&self, channel: &Channel, question: Q) -> Result<Request<Q>, Status> {
        let mut question = Request::new(question);
        let Some((name, password)) = &self.settings.user else { return Ok(question) };
        let password = String::from_utf8_lossy(password.expose()).into_owned();
        match log_in(channel.clone(), name, &password).await {
            Ok(token) => drop(question.metadata_mut().insert("token", token)),
            Err(status) if status.message() == NO_AUTH => {}
            Err(status) => return Err(status),
        }
        Ok(question)
    }
}

fn channel(url: &Url, settings: &DiscoveryService, tls: &Arc<Tls>) -> Channel {
    let endpoint = endpoint(url).expect("a URL's address is an authority");
    let endpoint = match settings.ping_every {
        None => endpoint,
        Some(every) => endpoint
            .http2_keep_alive_interval(every.max(PING_EVERY_MIN))
            .keep_alive_timeout(settings.ping_answer_max),
    };
    endpoint
        .connect_with_connector_lazy(Connector::new(Arc::clone(tls), settings.dial_max).service(url.clone()))
}

/// Whether the same call would be refused again.
fn is_final(code: Code) -> bool {
    use Code::{FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated, Unimplemented};
    matches!(code, FailedPrecondition | InvalidArgument | PermissionDenied | Unauthenticated | Unimplemented)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_flags::{self as flags, FirstMembers, Invocation};
    use detcd_member::pb::RangeRequest;
    use detcd_member::pb::kv_client::KvClient;

    #[tokio::test]
    async fn unreachable_service_fails_after_retries() {
        let arguments =
            ["--discovery-token=t", "--discovery-endpoints=127.0.0.1:1,127.0.0.1:2"].map(str::to_owned);
        let Ok(Invocation::Run(settings)) = flags::parse(arguments, [], |_| unreachable!("no file is named"))
        else {
            panic!("flags");
        };
        let FirstMembers::Registered(settings) = &settings.first_members else { panic!("{settings:?}") };
        let service = Service::new(settings, &[Duration::ZERO, Duration::ZERO]).unwrap();
        let attempts = std::cell::Cell::new(0);
        let asked = service.ask(RangeRequest::default(), async |channel, request| {
            attempts.set(attempts.get() + 1);
            KvClient::new(channel).range(request).await
        });
        let error = asked.await.unwrap_err().to_string();
        assert_eq!(attempts.get(), 6, "each endpoint three times");
        assert!(error.starts_with("discovery: too many retries: http://127.0.0.1:2: "), "{error}");
        assert!(error.contains("Connection refused"), "{error}");
    }
}
