//! The command line of `detcd grpc-proxy`.

mod flags;
mod tls;

use crate::ctl::args::Given;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{ERROR, Failure};
use crate::ctl::key_range::end_of_prefix;
use crate::ctl::{proxy_setup, settings};
use crate::proxy::grpc::{self, Settings};
use detcd_flags::LogLevel;
use detcd_frontend::connection::Pings;
use detcd_frontend::forward::{self, Advertised, Keeping, Namespace, Registered};
use detcd_member::url::Url;
use detcd_net::dial;
use detcd_net::tls::{Tls, common_name_in};
use flags::FLAGS;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

/// Instead of a limit that is zero.
const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;
/// A member of etcd's takes pings every 5 s, and no more.
const PING_AFTER_MIN: Duration = Duration::from_secs(10);

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "grpc-proxy",
    about: "Proxy gRPC requests to a cluster",
    // They may stand before `start`.
    shared_flags: FLAGS,
    does: Does::Choose(&[&Command {
        name: "start",
        about: "Start the proxy",
        does: Does::Work(|call| {
            let tells_more = |flag: &str| call.given.is_on(flag);
            let level = match tells_more("debug") || tells_more("experimental-enable-grpc-logging") {
                true => LogLevel::Debug,
                false => LogLevel::Info,
            };
            Box::pin(proxy_setup::logged(level, start(call)))
        }),
        ..PLAIN
    }]),
    ..PLAIN
};

async fn start(call: Call) -> Result<(), Failure> {
    let given = &call.given;
    check(given)?;
    let tls = tls::for_clients(given)?;
    let listen = proxy_setup::listen(given, tls.is_some())?;
    let listen_metrics = match given.text("metrics-addr").as_str() {
        "" => None,
        url => Some(Url::parse(url).map_err(|expected| wrong("metrics-addr", expected))?),
    };
    if tls.is_none() && listen_metrics.as_ref().is_some_and(|url| url.is_tls) {
        return Err(wrong("metrics-addr", "TLS requires --cert-file and --key-file, or --auto-tls"));
    }
    let (interval, answer_max) =
        (given.duration("grpc-keepalive-interval"), given.duration("grpc-keepalive-timeout"));
    let is_pinging = !interval.is_zero() && !answer_max.is_zero();
    let settings = Settings {
        listen,
        listen_metrics,
        tls: Arc::new(Tls::new(tls.unwrap_or_default()).map_err(|error| Failure::error(error.to_string()))?),
        pings: is_pinging.then(|| Pings { interval: interval.max(Duration::from_secs(1)), answer_max }),
        calls_max: u32::try_from(given.number("max-concurrent-streams")).unwrap_or(u32::MAX),
        request_bytes_max: bytes_max(given, "max-send-bytes"),
        has_profiles: given.is_on("enable-pprof"),
        sync_interval: Some(given.duration("endpoints-auto-sync-interval")).filter(|every| !every.is_zero()),
        cluster: cluster(given).await?,
    };
    grpc::serve(settings).await.map_err(|error| Failure::error(error.to_string()))
}

fn wrong(flag: &str, why: impl std::fmt::Display) -> Failure {
    Failure::error(format!("--{flag}: {why}"))
}

/// What does not go together, and what is not there.
fn check(given: &Given) -> Result<(), Failure> {
    let (prefix, ttl_secs) = (given.text("resolver-prefix"), given.number("resolver-ttl"));
    let address = given.text("advertise-client-url");
    let text = match (prefix.is_empty(), ttl_secs) {
        (false, ..1) => format!("invalid resolver-ttl {ttl_secs}"),
        (true, 1..) => format!("invalid resolver-prefix {prefix:?}"),
        (false, _) if address.is_empty() => format!("invalid advertise-client-url {address:?}"),
        _ if given.is_on("auto-tls") && given.number("self-signed-cert-validity") < 1 => {
            "--self-signed-cert-validity is invalid, it should be greater than 0".to_owned()
        }
        _ if given.is_on("experimental-serializable-ordering") => {
            "--experimental-serializable-ordering is not available in this release".to_owned()
        }
        _ if !given.text("experimental-leasing-prefix").is_empty() => {
            "--experimental-leasing-prefix is not available in this release".to_owned()
        }
        _ => return Ok(()),
    };
    Err(Failure::error(text))
}

fn bytes_max(given: &Given, flag: &str) -> usize {
    usize::try_from(given.number(flag)).ok().filter(|max| *max > 0).unwrap_or(MESSAGE_BYTES_MAX)
}

/// What calls go to, and what becomes of them.
async fn cluster(given: &Given) -> Result<forward::Settings, Failure> {
    let files = ["cert", "key", "cacert"].map(|flag| given.text(flag));
    let skips_verify = given.is_on("insecure-skip-tls-verify");
    if skips_verify {
        warn!(
            "--insecure-skip-tls-verify is set: server certificates are not verified; use it only for testing"
        );
    }
    let with_tls = skips_verify || files.iter().any(|file| !file.is_empty());
    let certificate = files[0].clone();
    let tls = settings::tls(files, skips_verify).map_err(|failure| failure.code(ERROR))?;
    if tls.client_certificate.is_some() {
        let name = common_name_in(Path::new(&certificate));
        if let Some(name) = name.map_err(|error| Failure::error(error.to_string()))? {
            // Members take a call without a token for one of the user of that name, whoever the proxy made it for.
            return Err(Failure::error(format!("cert has non empty Common Name ({name}): {certificate}")));
        }
    }
    let (prefix, address) = (given.text("resolver-prefix"), given.text("advertise-client-url"));
    let registered =
        (!prefix.is_empty()).then(|| Registered { prefix, ttl_secs: given.number("resolver-ttl") });
    let namespace = Some(given.bytes("namespace")).filter(|prefix| !prefix.is_empty());
    Ok(forward::Settings {
        urls: proxy_setup::endpoints(given, with_tls).await?,
        tls: Arc::new(Tls::new(tls).map_err(|error| Failure::error(error.to_string()))?),
        keeping: Keeping {
            pings: dial::Pings {
                after: given.duration("dial-keepalive-time").max(PING_AFTER_MIN),
                answer_max: given.duration("dial-keepalive-timeout"),
            },
            is_pinged_idle: given.is_on("permit-without-stream"),
        },
        namespace: namespace.map(|prefix| {
            let end = end_of_prefix(&prefix);
            Namespace::new(prefix, end)
        }),
        answer_bytes_max: bytes_max(given, "max-recv-bytes"),
        advertised: (!address.is_empty()).then_some(Advertised { address, registered }),
    })
}
