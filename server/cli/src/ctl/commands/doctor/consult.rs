//! Gets the most complete diagnosis that the endpoints can give.

use crate::client::ConnectError;
use crate::ctl::failure::Failure;
use crate::ctl::session::{Session, is_passing};
use crate::ctl::tls_hints;
use detcd_engine::request::RequestError;
use detcd_member::observation::doctor::{expiry, merge, split_between};
use detcd_member::pb::detcdpb::{DiagnoseRequest, DiagnoseResponse, Finding};
use detcd_member::url::{Place, Url};
use detcd_net::client::reason;
use detcd_net::tls::Tls;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Status;

/// How long a member waits for late reports.
const GRACE: Duration = Duration::from_secs(3);
const METRICS_BYTES_MAX: usize = 16 << 20;
const HUNG_SECS: f64 = 1.0;
const SILENT: &str =
    "it accepts connections but serves none, so it is still starting, waits for a quorum, or is frozen";

enum Trouble {
    Unreachable(String),
    /// The port accepts connections, but nothing serves them.
    Silent,
    /// A login needs a working quorum.
    NoLogin,
    Refused(Failure),
    /// The member does not accept the client certificate.
    Rejected(Failure),
}

async fn ask(session: &Session, request: DiagnoseRequest) -> Result<DiagnoseResponse, Trouble> {
    let settings = &session.settings;
    let mut member = match timeout(settings.connect_max + settings.answer_max, session.connect_once()).await {
        Ok(Ok(member)) => member,
        Ok(Err(ConnectError::Unreachable(cause))) => return Err(Trouble::Unreachable(cause)),
        Ok(Err(ConnectError::LogIn(status))) if !is_passing(&status) || is_witness(&status) => {
            return Err(refused(status));
        }
        Ok(Err(ConnectError::LogIn(_))) | Err(_) => return Err(Trouble::NoLogin),
    };
    let limit = Duration::from_millis(request.interval_ms.into()) + GRACE + settings.answer_max;
    match timeout(limit, member.operations.diagnose(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if !is_passing(&status) || is_witness(&status) => Err(refused(status)),
        Ok(Err(status)) => Err(Trouble::Unreachable(format!("{}: {}", member.url, reason(&status)))),
        Err(_) => Err(Trouble::Unreachable(format!("{}: no response within {limit:?}", member.url))),
    }
}

fn refused(status: Status) -> Trouble {
    let is_corrupt = status.message() == RequestError::Corrupt.to_string();
    let failure = Failure::from(status);
    Trouble::Refused(match is_corrupt {
        true => {
            failure.hint("this member has met a second history; see docs/disaster-recovery.md#two-histories")
        }
        false => failure,
    })
}

/// Looks for a more useful cause than a closed or silent connection.
async fn investigate(session: &Session, url: &Url, cause: String) -> Trouble {
    if ["timed out", "no response"].iter().any(|text| cause.contains(text))
        && let Place::Tcp { host, port } = &url.place
        && let Ok(Ok(_)) =
            timeout(session.settings.connect_max, TcpStream::connect((host.as_str(), *port))).await
    {
        return Trouble::Silent;
    }
    match tls_hints::advice(&cause).filter(|_| cause.contains("alert: ")) {
        Some(advice) => Trouble::Rejected(Failure::error(cause).hint(advice)),
        None => Trouble::Unreachable(cause),
    }
}

/// No member knows when the certificate of this command expires.
fn own_certificate(session: &Session) -> Option<Finding> {
    let expiries = Tls::new(session.settings.tls.clone()).ok()?.expiries();
    expiry(&expiries.into_iter().find(|expiry| expiry.is_required)?.into())
}

fn is_witness(status: &Status) -> bool {
    status.message() == RequestError::NotSupportedForLearner.to_string()
}

/// Asks all endpoints, because a member that is cut off sees only itself.
pub(super) async fn diagnose(
    session: &Session,
    request: DiagnoseRequest,
) -> Result<DiagnoseResponse, Failure> {
    let sessions = session
        .settings
        .endpoints
        .iter()
        .map(|endpoint| session.at(endpoint))
        .collect::<Result<Vec<_>, _>>()?;
    let (mut responses, mut unreachable, mut without_login, mut refusal) =
        (Vec::new(), Vec::new(), Vec::new(), None);
    let urls = session.settings.urls()?;
    let consult = async |(session, url)| match ask(session, request).await {
        Err(Trouble::Unreachable(cause)) => (session, url, Err(investigate(session, url, cause).await)),
        result => (session, url, result),
    };
    for (session, url, result) in join_all(sessions.iter().zip(&urls).map(consult)).await {
        match result {
            Ok(response) => responses.push((url.text.as_str(), response)),
            Err(Trouble::Unreachable(cause)) => unreachable.push((&url.text, cause)),
            Err(Trouble::Silent) => unreachable.push((&url.text, SILENT.to_owned())),
            Err(Trouble::Rejected(failure)) => {
                unreachable.push((&url.text, failure.text.clone()));
                refusal.get_or_insert(failure);
            }
            Err(Trouble::NoLogin) => without_login.push(session),
            Err(Trouble::Refused(failure)) => _ = refusal.get_or_insert(failure),
        }
    }
    let split = split_between(&Vec::from_iter(responses.iter().map(|(url, response)| (*url, response))));
    let responses = Vec::from_iter(responses.into_iter().map(|(_, response)| response));
    let completeness = |response: &DiagnoseResponse| {
        response.members.iter().filter(|member| member.report.is_some()).count()
    };
    // A member with a stale CA file has the least complete diagnosis, but knows the cause.
    let all_findings = responses.iter().flat_map(|response| &response.findings);
    let distrust: Vec<_> = all_findings.filter(|finding| finding.check == "peer_trust").cloned().collect();
    let mut best = match (responses.into_iter().max_by_key(completeness), refusal) {
        (Some(best), _) => best,
        (None, Some(failure)) if without_login.is_empty() => return Err(failure),
        (None, _) => DiagnoseResponse { findings: from_metrics(&without_login).await, ..Default::default() },
    };
    best.findings.extend(split.into_iter().chain(distrust).chain(own_certificate(session)));
    for (url, cause) in unreachable {
        let member = best.members.iter().find(|member| member.client_urls.contains(url));
        if best.members.is_empty() && cause == SILENT {
            best.findings.push(Finding::no_quorum(SILENT).on(url));
        } else if member.is_none_or(|member| member.report.is_some()) {
            let remedy =
                tls_hints::advice(&cause).unwrap_or("check the endpoint, the firewall and the member's log");
            let finding =
                Finding::warning("endpoint_down", &cause, remedy).critical_if(best.members.is_empty());
            best.findings.push(finding.on(member.map_or(url, |member| &member.name)));
        }
    }
    best.findings = merge(best.findings);
    Ok(best)
}

pub(super) async fn metrics(session: &Session) -> Result<String, Failure> {
    Ok(String::from_utf8_lossy(&session.fetch("/metrics", METRICS_BYTES_MAX).await?).into_owned())
}

/// Explains why no login succeeds, from what needs none.
async fn from_metrics(sessions: &[&Session]) -> Vec<Finding> {
    const LIMITED: &str = "a login is impossible, so only /metrics was checked";
    let explain = async |session: &&Session| {
        let text = metrics(session).await.unwrap_or_default();
        let value =
            |series| text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<f64>().ok());
        let finding = if value("detcd_disk_wait_seconds{operation=\"wal\"}") >= Some(HUNG_SECS) {
            Finding::critical(
                "hung_disk",
                &format!("a WAL write does not finish; {LIMITED}"),
                "check the device and the kernel log",
            )
        } else if value("etcd_server_has_leader") == Some(0.0) {
            Finding::no_quorum(&format!("it has no leader; {LIMITED}"))
        } else {
            let remedy =
                "raise --command-timeout, or authenticate with a client certificate, which needs no login";
            Finding::critical("slow_writes", &format!("writes time out; {LIMITED}"), remedy)
        };
        finding.on(&session.settings.endpoints[0])
    };
    join_all(sessions.iter().map(explain)).await
}
