//! Connection and output settings derived from the global flags.

use super::args::Given;
use super::failure::{BAD_CONNECTION, BAD_FEATURE, Failure};
use super::formats::Format;
use super::go_format::system_error;
use super::password;
use crate::client;
use detcd_flags::{KeyPair, TlsSettings};
use detcd_member::url::Url;
use detcd_net::dial::Pings;
use detcd_net::discovery;
use std::fs::File;
use std::time::Duration;
use tonic::metadata::MetadataValue;

/// A request that is larger is not sent.
const SEND_MAX: usize = 2 * 1024 * 1024;
const RECEIVE_MAX: usize = i32::MAX as usize;
/// Instead of one that is zero.
const CONNECT_MAX: Duration = Duration::from_secs(20);

/// See the module. It can hold a password: it is never shown.
#[derive(Clone)]
pub(super) struct Settings {
    /// As they were written, which is how outputs name them.
    pub(super) endpoints: Vec<String>,
    /// Whether an endpoint that says nothing of it is reached with TLS.
    with_tls: bool,
    pub(super) tls: TlsSettings,
    /// Whose name members must show, where it is not their host's.
    pub(super) server_name: Option<String>,
    /// With the password.
    pub(super) user: Option<(String, String)>,
    pub(super) token: Option<String>,
    pub(super) connect_max: Duration,
    pub(super) answer_max: Duration,
    pub(super) pings: Pings,
    pub(super) send_max: usize,
    pub(super) receive_max: usize,
    pub(super) format: Format,
    pub(super) is_hex: bool,
}

impl Settings {
    /// Of the flags that every command has.
    pub(super) async fn read(given: &Given) -> Result<Settings, Failure> {
        let domain = given.text("discovery-srv");
        let mut endpoints = given.list("endpoints");
        if !domain.is_empty() {
            endpoints = discovered(&domain, given).await?;
        }
        let files = ["cert", "key", "cacert"].map(|name| given.text(name));
        for (name, file) in ["cert", "key", "cacert"].iter().zip(&files) {
            if file.is_empty() && given.has(name) {
                return Err(Failure::bad_arguments(format!("empty string is passed to --{name} option")));
            }
        }
        let server_name = (!domain.is_empty() && !given.is_on("insecure-discovery")).then_some(domain);
        let token = Some(given.text("auth-jwt-token")).filter(|token| !token.is_empty());
        let user = match token {
            Some(_) => None,
            None => user(&given.text("user"), given.text("password"), "Password: ").await?,
        };
        let Some(format) = Format::named(&given.text("write-out")) else {
            let hint = format!("supported formats: {}", super::global_flags::FORMATS.join(", "));
            return Err(Failure::new(BAD_FEATURE, "unsupported output format").hint(hint));
        };
        let skips_verify = given.is_on("insecure-skip-tls-verify");
        let with_tls = server_name.is_some() || skips_verify || !given.is_on("insecure-transport");
        let with_tls = with_tls || files.iter().any(|file| !file.is_empty());
        if endpoints.is_empty() {
            return Err(Failure::new(BAD_CONNECTION, "etcdclient: no available endpoints"));
        }
        let size = |name: &str, otherwise| match usize::try_from(given.number(name)) {
            Ok(0) | Err(_) => otherwise,
            Ok(size) => size,
        };
        let (send_max, receive_max) =
            (size("max-request-bytes", SEND_MAX), size("max-recv-bytes", RECEIVE_MAX));
        if given.number("max-recv-bytes") > 0
            && given.number("max-request-bytes") > given.number("max-recv-bytes")
        {
            return Err(Failure::new(
                BAD_CONNECTION,
                format!(
                    "gRPC message recv limit ({receive_max} bytes) must be greater than send limit ({send_max} bytes)"
                ),
            ));
        }
        Ok(Settings {
            endpoints,
            with_tls,
            tls: tls(files, skips_verify)?,
            server_name,
            user,
            token,
            connect_max: Some(given.duration("dial-timeout"))
                .filter(|max| !max.is_zero())
                .unwrap_or(CONNECT_MAX),
            answer_max: given.duration("command-timeout"),
            pings: Pings {
                after: given.duration("keepalive-time"),
                answer_max: given.duration("keepalive-timeout"),
            },
            send_max,
            receive_max,
            format,
            is_hex: given.is_on("hex"),
        })
    }

    /// The same for other members.
    pub(super) fn at(&self, endpoints: Vec<String>) -> Settings {
        Settings { endpoints, ..self.clone() }
    }

    /// The same for another cluster, with what is said of that one.
    pub(super) fn of_other(
        &self,
        endpoint: String,
        files: [String; 3],
        with_tls: bool,
        user: Option<(String, String)>,
    ) -> Result<Settings, Failure> {
        let with_tls = with_tls || files.iter().any(|file| !file.is_empty());
        let (tls, server_name, token) = (tls(files, false)?, None, None);
        Ok(Settings { with_tls, tls, server_name, token, user, ..self.at(vec![endpoint]) })
    }

    /// The settings of the gRPC client.
    pub(super) fn client(&self) -> Result<client::Settings, Failure> {
        let urls = self.urls()?;
        let tls = match urls.iter().any(|url| url.is_tls) {
            true => self.tls.clone(),
            // This avoids loading the system's trust store.
            false => TlsSettings::default(),
        };
        let token = self.token.as_ref().map(MetadataValue::try_from).transpose();
        Ok(client::Settings {
            server_name: self.server_name.clone(),
            user: self.user.clone().filter(|(_, password)| !password.is_empty()),
            token: token.map_err(|_| Failure::error("--auth-jwt-token contains invalid characters"))?,
            is_auth_optional: true,
            pings: self.pings,
            dial_timeout: self.connect_max,
            receive_max_bytes: self.receive_max,
            ..client::Settings::new(urls, tls)
        })
    }

    /// Where they are.
    pub(super) fn urls(&self) -> Result<Vec<Url>, Failure> {
        self.endpoints.iter().map(|endpoint| url(endpoint, self.with_tls)).collect()
    }
}

/// Where an endpoint is. `with_tls`: whether one that says nothing of it is reached so.
pub(super) fn url(endpoint: &str, with_tls: bool) -> Result<Url, Failure> {
    let text = match endpoint.split_once(':') {
        Some((scheme @ ("unix" | "unixs"), path)) if !path.starts_with("//") => format!("{scheme}://{path}"),
        _ if endpoint.contains("://") => endpoint.to_owned(),
        _ if with_tls => format!("https://{endpoint}"),
        _ => format!("http://{endpoint}"),
    };
    Url::parse(&text).map_err(|expected| {
        Failure::bad_arguments(format!("invalid endpoint {endpoint:?}: expected {expected}"))
    })
}

/// The endpoints that a domain's records name, or else those that are given.
pub(super) async fn discovered(domain: &str, given: &Given) -> Result<Vec<String>, Failure> {
    let urls = discovery::client_urls(domain, &given.text("discovery-srv-name")).await;
    let urls = urls.map_err(|error| Failure::error(error.to_string()))?;
    let is_taken = |url: &Url| {
        let is_taken = url.is_tls || given.is_on("insecure-discovery");
        if !is_taken {
            eprintln!("ignoring discovered insecure endpoint {:?}", url.text);
        }
        is_taken
    };
    let taken: Vec<String> = urls.into_iter().filter(is_taken).map(|url| url.text).collect();
    Ok(if taken.is_empty() { given.list("endpoints") } else { taken })
}

/// A name with its password, which is behind the name, or given, or asked for.
pub(super) async fn user(
    name: &str,
    password: String,
    prompt: &str,
) -> Result<Option<(String, String)>, Failure> {
    if name.is_empty() {
        return Ok(None);
    }
    if !password.is_empty() {
        return Ok(Some((name.to_owned(), password)));
    }
    Ok(Some(match name.split_once(':') {
        Some((name, password)) => (name.to_owned(), password.to_owned()),
        None => (name.to_owned(), password::ask(prompt).await?),
    }))
}

/// What is shown to members and whom of them to believe, by these files.
pub(super) fn tls([certificate, key, ca]: [String; 3], skips_verify: bool) -> Result<TlsSettings, Failure> {
    if certificate.is_empty() != key.is_empty() {
        let text = format!("KeyFile and CertFile must both be present[key: {key}, cert: {certificate}]");
        return Err(Failure::bad_arguments(text));
    }
    for file in [&certificate, &key, &ca].into_iter().filter(|file| !file.is_empty()) {
        File::open(file)
            .map_err(|error| Failure::bad_arguments(format!("open {file}: {}", system_error(&error))))?;
    }
    let pair = KeyPair { certificate: certificate.into(), key: key.into() };
    Ok(TlsSettings {
        client_certificate: (!pair.key.as_os_str().is_empty()).then_some(pair),
        trusts_system: ca.is_empty(),
        trusted_ca: (!ca.is_empty()).then(|| ca.into()),
        is_self_signed: skips_verify,
        ..TlsSettings::default()
    })
}
