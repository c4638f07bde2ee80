//! A cluster client for `detcd ctl` and `detcd migrate`. It connects to the first reachable member and attaches the
//! metadata that each request needs.

use crate::dial::{self, Connector, Pings};
use crate::tcp::Deadline;
use crate::tls::Tls;
use detcd_member::clock::RealClock;
use detcd_member::peer::race::first_success;
use detcd_member::url::Url;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

/// Goes with each request, where somebody has logged in.
#[derive(Clone, Default)]
pub struct Token(pub Option<MetadataValue<Ascii>>);

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

/// What services are called through.
pub type Calls = InterceptedService<Channel, Token>;

/// Connects to the first of the URLs that responds, and returns it with the channel. Each has `each_max` to respond, and
/// earlier ones have a head start. The error has the cause for each URL.
pub async fn reach(
    urls: impl IntoIterator<Item = &Url>,
    tls: &Arc<Tls>,
    pings: Pings,
    each_max: Duration,
) -> Result<(Url, Channel), String> {
    let attempts = urls.into_iter().map(|url| connect(url, tls, pings, each_max)).collect();
    first_success(&RealClock::start(), attempts).await.map_err(|reasons| reasons.join("; "))
}

/// Connects and sends a health check, which needs no credentials. Only its response proves that the member accepts the
/// client certificate and speaks gRPC. A request that cannot be retried must not be the one to find that out.
async fn connect(
    url: &Url,
    tls: &Arc<Tls>,
    pings: Pings,
    timeout: Duration,
) -> Result<(Url, Channel), String> {
    let (deadline, connector) = (Deadline::after(timeout), Connector::new(Arc::clone(tls), timeout));
    let cause = match dial::to_client_port(url, connector.clone(), pings).await {
        Ok(channel) => {
            let mut health = HealthClient::new(channel.clone());
            match deadline.limit("health check", health.check(HealthCheckRequest::default())).await {
                // A status that the member sent has no source, and counts as a response.
                Ok(Err(status)) if status.source().is_some() => reason(&status),
                Ok(_) => return Ok((url.clone(), channel)),
                Err(late) => return Err(format!("{url}: {late}")),
            }
        }
        Err(cause) => cause,
    };
    let is_explained =
        !url.is_tls || ["alert", "certificate", "refused"].iter().any(|text| cause.contains(text));
    let rejection = if is_explained {
        None
    } else {
        deadline.limit("alert", connector.rejection(url)).await.ok().flatten()
    };
    Err(format!("{url}: {}", rejection.map_or(cause, |alert| alert.to_string())))
}

/// What it says, and what is behind that: of a connection that failed the last says most.
pub fn reason(status: &Status) -> String {
    let mut reason = status.message().to_owned();
    let mut source = status.source();
    while let Some(error) = source {
        let text = error.to_string();
        if !reason.contains(&text) {
            reason = format!("{reason}: {text}");
        }
        source = error.source();
    }
    reason
}
