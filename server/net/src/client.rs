//! A cluster client for `detcd ctl` and `detcd migrate`. It connects to the first reachable member and attaches the
//! metadata that each request needs.

use crate::dial::{self, Pings};
use crate::tls::Tls;
use detcd_member::url::Url;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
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

/// Connects to the first of these that answers, each within its time, and says which it is; or why none does.
pub async fn reach(
    urls: impl IntoIterator<Item = &Url>,
    tls: &Arc<Tls>,
    pings: Pings,
    each_max: Duration,
) -> Result<(Url, Channel), String> {
    let mut reasons = Vec::new();
    for url in urls {
        match timeout(each_max, answering(url, tls, pings)).await {
            Ok(Ok(channel)) => return Ok((url.clone(), channel)),
            Ok(Err(reason)) => reasons.push(format!("{url}: {reason}")),
            Err(_) => reasons.push(format!("{url}: no response within {each_max:?}")),
        }
    }
    Err(reasons.join("; "))
}

/// Connects, and asks how the member is, which it tells anybody at once. Only then it is known that it takes this certificate and
/// speaks the same protocol: a request that may be sent once is not to find that out.
async fn answering(url: &Url, tls: &Arc<Tls>, pings: Pings) -> Result<Channel, String> {
    let channel = dial::to_client_port(url, tls, pings).await?;
    match HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await {
        // What a member says itself has no source, and is an answer whatever it says.
        Err(status) if status.source().is_some() => Err(reason(&status)),
        _ => Ok(channel),
    }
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
