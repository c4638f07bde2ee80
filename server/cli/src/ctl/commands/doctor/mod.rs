//! `doctor`: what makes a cluster slow, unavailable or unsafe. A member runs the checks; this prints the result.

mod bundle;
mod consult;
mod print;

use crate::ctl::args::Given;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::global_flags;
use crate::ctl::report::Report;
use crate::ctl::session::Session;
use bundle::Bundle;
use detcd_member::observation::doctor::{HEALTH_CHECKS, SAFETY_CHECKS};
use detcd_member::pb::detcdpb::DiagnoseRequest;

/// Exit statuses, as monitoring plugins use them.
const WARNING: u8 = 1;
const CRITICAL: u8 = 2;
const UNKNOWN: u8 = 3;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "doctor",
    takes: "[flags]",
    about: "Measure all members, and report what is slow, broken or unsafe",
    details: "One serving endpoint is enough, and no quorum is needed. The exit status is 0 without findings, 1 with \
              warnings, 2 with critical findings, and 3 if the checks could not run. Requires the root role.",
    flags: &[
        Flag::text("bundle", "", "Also write a support archive (.tar.gz) without keys, values or secrets"),
        Flag::new(Kind::List, "ignore", "", "Omit these checks, or all `health` or all `safety` checks"),
        Flag::new(Kind::Duration, "interval", "3s", "How long to measure"),
        Flag::text("max-backup-age", "25h", "Report a backup that is older than this"),
        Flag::switch("quiet", "Print nothing if there is no finding"),
    ],
    is_extension: true,
    usage_code: UNKNOWN,
    does: Does::Work(|call| {
        Box::pin(async {
            match doctor(call).await.map_err(|failure| failure.code(UNKNOWN))? {
                0 => Ok(()),
                status => Err(Failure::silent(status)),
            }
        })
    }),
    ..PLAIN
};

/// `detcd doctor`, which has no parent to inherit the connection flags from.
pub(in crate::ctl) const STANDALONE: Command = Command { shared_flags: global_flags::FLAGS, ..COMMAND };

fn request(given: &Given) -> Result<DiagnoseRequest, Failure> {
    if !given.plain.is_empty() {
        return Err(Failure::error("doctor takes no arguments").hint("name the members with --endpoints"));
    }
    let backup_age_max = humantime::parse_duration(&given.text("max-backup-age"))
        .map_err(|error| Failure::error(format!("--max-backup-age: {error}")))?;
    let [interval_ms, backup_age_max_ms] = [given.duration("interval"), backup_age_max]
        .map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
    match (interval_ms, backup_age_max_ms) {
        (1000..=60_000, 1..) => Ok(DiagnoseRequest { interval_ms: interval_ms as u32, backup_age_max_ms }),
        (_, 0) => {
            Err(Failure::error("--max-backup-age must be positive").hint("--ignore backup omits the check"))
        }
        _ => Err(Failure::error("--interval must be between 1s and 1m")),
    }
}

fn ignored(given: &Given) -> Result<Vec<String>, Failure> {
    let (names, known) =
        (given.list("ignore"), [&["health", "safety"][..], &HEALTH_CHECKS, &SAFETY_CHECKS].concat());
    match names.iter().find(|name| !name.is_empty() && !known.contains(&name.as_str())) {
        Some(name) => Err(Failure::error(format!("--ignore: unknown check {name:?}"))
            .hint(format!("use {}", known.join(", ")))),
        None => Ok(names),
    }
}

/// Returns the exit status.
async fn doctor(mut call: Call) -> Result<u8, Failure> {
    let (request, ignored) = (request(&call.given)?, ignored(&call.given)?);
    let session = Session::open(&mut call).await?;
    let report = Report::new(&session)?;
    let bundle =
        call.given.has("bundle").then(|| Bundle::create(call.given.text("bundle").into())).transpose()?;
    if request.interval_ms > 5000 && !call.given.is_on("quiet") {
        eprintln!("Measuring for {} s.", request.interval_ms / 1000);
    }
    let complete = consult::diagnose(&session, request).await?;
    let mut shown = complete.clone();
    // Without any report, ignoring the reason would pass for a clean result.
    if !shown.members.is_empty() {
        shown
            .findings
            .retain(|finding| !ignored.contains(&finding.check) && !ignored.contains(&finding.area));
    }
    if !shown.findings.is_empty() || !call.given.is_on("quiet") {
        print::print(report, &shown, complete.findings.len() - shown.findings.len())?;
    }
    if let Some(bundle) = bundle {
        bundle.write(&session, &complete).await?;
    }
    Ok(shown
        .findings
        .iter()
        .map(|finding| if finding.is_critical { CRITICAL } else { WARNING })
        .max()
        .unwrap_or(0))
}
