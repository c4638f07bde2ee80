//! Flags, addresses and logging shared by `gateway` and `grpc-proxy`.

use super::args::Given;
use super::failure::{ERROR, Failure};
use super::flag::{Flag, Kind};
use super::settings::{discovered, url};
use detcd_flags::{LogFormat, LogLevel, LogOutput, LogSettings};
use detcd_member::url::Url;
use detcd_net::resources;
use detcd_telemetry::logging;

pub(super) const LISTEN: Flag =
    Flag::text("listen-addr", "127.0.0.1:23790", "Address to listen on for clients");
pub(super) const ENDPOINTS: Flag =
    Flag::new(Kind::List, "endpoints", "127.0.0.1:2379", "Comma-separated endpoints of the cluster");
pub(super) const DOMAIN: Flag =
    Flag::text("discovery-srv", "", "Discover endpoints from the DNS SRV records of this domain");
pub(super) const SERVICE: Flag = Flag::text("discovery-srv-name", "", "Suffix of the SRV service name");
pub(super) const INSECURE: Flag =
    Flag::switch("insecure-discovery", "Also use discovered endpoints that lack TLS");

/// Where clients connect.
pub(super) fn listen(given: &Given, with_tls: bool) -> Result<Url, Failure> {
    let address = given.text("listen-addr");
    // Go's programs leave out the host where they mean all addresses.
    let host = if address.starts_with(':') { "0.0.0.0" } else { "" };
    url(&format!("{host}{address}"), with_tls).map_err(|failure| failure.code(ERROR))
}

/// The members of the cluster.
pub(super) async fn endpoints(given: &Given, with_tls: bool) -> Result<Vec<Url>, Failure> {
    let domain = given.text("discovery-srv");
    let endpoints = match domain.is_empty() {
        true => given.list("endpoints"),
        false => discovered(&domain, given).await?,
    };
    if endpoints.is_empty() {
        return Err(Failure::error("no endpoints found"));
    }
    endpoints.iter().map(|endpoint| url(endpoint, with_tls).map_err(|failure| failure.code(ERROR))).collect()
}

/// Serves, and logs as a member does. What is logged is written before the end.
pub(super) async fn logged(
    level: LogLevel,
    serve: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let outputs = vec![LogOutput::Stderr];
    let settings = LogSettings { level, format: LogFormat::Json, outputs, rotation: None };
    let level = logging::start(&settings).map_err(|error| Failure::error(error.to_string()))?;
    tokio::spawn(level.follow_signals());
    resources::raise_descriptor_limit();
    let served = serve.await;
    logging::finish();
    served
}
