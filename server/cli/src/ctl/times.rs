//! Times in `history` and `revert`. Members deal in ages, so every time here is on this machine's clock.

use super::args::Given;
use super::failure::Failure;
use super::session::{Member, Session, Times};
use chrono::{DateTime, SecondsFormat, Utc};
use detcd_archive::time;
use detcd_member::pb::detcdpb::{Age, RevisionAtRequest};
use tonic::{Code, Response};

pub(super) fn now_ms() -> i64 {
    Utc::now().timestamp_millis()
}

/// The value of a flag that takes a time in the past.
pub(super) fn parse(given: &Given, flag: &str) -> Result<Option<i64>, Failure> {
    let invalid = |problem: String| Failure::bad_arguments(format!("--{flag}: {problem}"));
    match given
        .has(flag)
        .then(|| crate::backup::parse_time(&given.text(flag)))
        .transpose()
        .map_err(invalid)?
    {
        Some(time_ms) if time_ms > now_ms() => {
            Err(invalid(format!("{} is in the future", time::format(time_ms))))
        }
        time_ms => Ok(time_ms),
    }
}

/// Tries each endpoint, because a member has no record of the time in which it was down.
pub(super) async fn find_revision(session: &mut Session, time_ms: i64) -> Result<i64, Failure> {
    let ask = async |mut member: Member, ()| match member
        .operations
        .revision_at(RevisionAtRequest { age_ms: now_ms().abs_diff(time_ms) })
        .await
    {
        Err(status) if status.code() == Code::OutOfRange => Ok(Response::new(Err(status))),
        response => Ok(response?.map(|response| Ok(response.revision))),
    };
    let mut cause = String::new();
    for _ in 0..session.settings.endpoints.len() {
        match session.ask(Times::Any, (), ask).await? {
            Ok(revision) => return Ok(revision),
            Err(status) => {
                session.leave(&status).await;
                status.message().clone_into(&mut cause);
            }
        }
    }
    Err(Failure::error(format!("the revision at {} is unknown: {cause}", time::format(time_ms))).hint(
        "list all members in --endpoints, use a revision, or use `revert --archive` with a continuous backup",
    ))
}

/// The earliest and the latest time at which a change can have been made.
pub(super) fn bounds(age: &Age, now_ms: i64) -> (Option<i64>, i64) {
    (
        age.max_ms.map(|max_ms| now_ms.saturating_sub_unsigned(max_ms)),
        now_ms.saturating_sub_unsigned(age.min_ms),
    )
}

/// The latest time, rounded up, so that the state at the printed time includes the change.
pub(super) fn cell(age: &Age, now_ms: i64) -> String {
    let latest = DateTime::from_timestamp(bounds(age, now_ms).1 / 1000 + 1, 0).unwrap_or_default();
    format!("{}{}", if age.is_precise { "" } else { "<" }, latest.to_rfc3339_opts(SecondsFormat::Secs, true))
}
