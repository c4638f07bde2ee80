//! The health endpoints: `/health`, `/livez` and `/readyz`.
//!
//! `/health` checks alarms, then the leader, then a read. `/livez` and `/readyz` run lists of checks, each of which
//! can also be requested alone. A NOSPACE alarm fails none of those checks, because the member still serves reads.

use super::query;
use super::reply;
use crate::probe;
use bytes::Bytes;
use detcd_engine::gate::Phase;
use detcd_engine::interface::DiskWork;
use detcd_engine::request::AlarmKind;
use detcd_member::handle::MemberHandle;
use detcd_telemetry::metrics::HealthMetrics;
use http::Response;
use http::request::Parts;
use std::fmt::Write;
use tracing::warn;

/// One thing that is looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

use Check::{DataCorruption, LinearizableRead, NonLearner, SerializableRead};

/// Each probe with its checks.
const PROBES: [(&str, &[Check]); 2] = [
    ("livez", &[SerializableRead]),
    ("readyz", &[DataCorruption, SerializableRead, LinearizableRead, NonLearner]),
];

impl Check {
    fn name(self) -> &'static str {
        match self {
            DataCorruption => "data_corruption",
            SerializableRead => "serializable_read",
            LinearizableRead => "linearizable_read",
            NonLearner => "non_learner",
        }
    }

    async fn run(self, member: &MemberHandle) -> Result<(), String> {
        match self {
            DataCorruption => {
                let alarms = member.status().alarms;
                match alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) {
                    true => Err(format!("alarm activated: {}", alarm_name(AlarmKind::Corrupt))),
                    false => damage(member).map_or(Ok(()), Err),
                }
            }
            SerializableRead => probe::read(member, true).await.map_err(|error| error.to_string()),
            LinearizableRead if member.health().is_in_full_minority => {
                Err("this member's disk is full; free some space, or use another member".to_owned())
            }
            LinearizableRead => linearizable_read(member).await,
            NonLearner if member.status().is_learner => Err("not supported for learner".to_owned()),
            NonLearner => Ok(()),
        }
    }
}

/// The read alone proves too little, because it needs no disk.
async fn linearizable_read(member: &MemberHandle) -> Result<(), String> {
    if member.take_over().gate().is_some_and(|gate| gate.phase == Phase::Closed) {
        return Err("a cutover has closed this cluster; finish it with `detcd migrate --cutover`, or undo it with `--abort`".to_owned());
    }
    let health = member.health();
    if let Some(work) = health.hung {
        let operation = if work == DiskWork::Wal { "a WAL write" } else { "a value read" };
        let took_secs = health.waited_ms[work as usize] / 1000;
        return Err(format!("{operation} has not completed for {took_secs} s; check the disk"));
    }
    if health.are_commits_stuck {
        return Err(
            "writes are not being committed; check the disks and links of the other members".to_owned()
        );
    }
    if health.are_forwards_stuck {
        return Err("writes do not reach the leader; check the link to it, and its MTU".to_owned());
    }
    probe::read(member, false).await.map_err(|error| error.to_string())
}

/// It names no key, because these endpoints need no credentials.
fn damage(member: &MemberHandle) -> Option<String> {
    let count = Some(member.damaged_values()).filter(|count| *count > 0)?;
    Some(format!("damaged: {count} values cannot be read or repaired; the log names a key"))
}

fn alarm_name(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}

/// `/health`.
pub(super) async fn health(
    member: &MemberHandle,
    metrics: &HealthMetrics,
    request: &Parts,
) -> Response<Bytes> {
    if let Some(refusal) = reply::only_get(&request.method) {
        return refusal;
    }
    let excluded = query(request, "exclude");
    let serializable = query(request, "serializable").first().is_some_and(|value| value == "true");
    let mut status = member.status();
    // Liveness probes are serializable, and a restart frees no space.
    if !serializable {
        member.add_disk_alarm(&mut status.alarms);
    }
    let alarm =
        status.alarms.iter().find(|alarm| !excluded.iter().any(|name| name == alarm_name(alarm.kind)));
    let reason = if let Some(alarm) = alarm {
        format!("ALARM {}", alarm_name(alarm.kind))
    } else if let Some(damage) = damage(member).filter(|_| !serializable) {
        damage
    } else if !serializable && status.leader.is_none() {
        "RAFT NO LEADER".to_owned()
    } else if let Err(error) =
        if serializable { SerializableRead.run(member).await } else { linearizable_read(member).await }
    {
        format!("RANGE ERROR:{error}")
    } else {
        metrics.told(true);
        return reply::text(200, "{\"health\":\"true\",\"reason\":\"\"}");
    };
    metrics.told(false);
    if let Some(left_out) = metrics.line_due() {
        warn!(reason, left_out, "serving /health false");
    }
    reply::error(503, &format!("{{\"health\":\"false\",\"reason\":\"{reason}\"}}"))
}

/// `/livez`, `/readyz`, and each of their checks below them; `None` for any other path.
pub(super) async fn probe(
    member: &MemberHandle,
    metrics: &HealthMetrics,
    path: &str,
    request: &Parts,
) -> Option<Response<Bytes>> {
    let mut segments = path.strip_prefix('/')?.split('/');
    let name = segments.next()?;
    let (_, checks) = PROBES.iter().find(|(probe, _)| *probe == name)?;
    let (excluded, checks) = match (segments.next(), segments.next()) {
        (None, _) => (query(request, "exclude"), checks.to_vec()),
        (Some(check), None) => (Vec::new(), vec![*checks.iter().find(|known| known.name() == check)?]),
        (Some(_), Some(_)) => return None,
    };
    if let Some(refusal) = reply::only_get(&request.method) {
        return Some(refusal);
    }
    let (mut lines, mut all_passed) = (String::new(), true);
    for check in checks.into_iter().filter(|check| !excluded.iter().any(|name| name == check.name())) {
        let result = check.run(member).await;
        metrics.checked(name, check.name(), result.is_ok());
        let line = match result {
            Ok(()) => writeln!(lines, "[+]{} ok", check.name()),
            Err(reason) => {
                all_passed = false;
                writeln!(lines, "[-]{} failed: {reason}", check.name())
            }
        };
        line.expect("a string takes all");
    }
    if !all_passed {
        if let Some(left_out) = metrics.line_due() {
            warn!(path, reason = lines, left_out, "Health check error");
        }
        return Some(reply::error(503, &lines));
    }
    let is_verbose = !query(request, "verbose").is_empty();
    Some(reply::checked(format!("{}ok\n", if is_verbose { lines.as_str() } else { "" })))
}
