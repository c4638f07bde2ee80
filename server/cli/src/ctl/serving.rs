//! What the commands that serve have in common: flags, how they say where, and a log like a member's.

use super::failure::{ERROR, Failure};
use super::flag::{Flag, Kind};
use super::settings::{discovered, url};
use super::words::Given;
use detcd_flags::{LogFormat, LogLevel, LogOutput, LogSettings};
use detcd_member::url::Url;
use detcd_net::resources;
use detcd_telemetry::logging;

pub(super) const LISTEN: Flag = Flag::text("listen-addr", "127.0.0.1:23790", "where clients connect");
pub(super) const ENDPOINTS: Flag =
    Flag::new(Kind::List, "endpoints", "127.0.0.1:2379", "members of the cluster, separated by commas");
pub(super) const DOMAIN: Flag =
    Flag::text("discovery-srv", "", "a domain whose SRV records name the members");
pub(super) const SERVICE: Flag =
    Flag::text("discovery-srv-name", "", "what those records have behind the service's name");
pub(super) const INSECURE: Flag =
    Flag::switch("insecure-discovery", "take members without TLS from SRV records, too");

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
