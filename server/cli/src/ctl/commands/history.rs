//! `history`: the changes to a key or a prefix, newest first.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::key_range::prefix_range;
use crate::ctl::report::{Report, bounded, cell, lease, text};
use crate::ctl::session::{Session, Times};
use crate::ctl::times;
use detcd_archive::time;
use detcd_member::pb::detcdpb::{HistoryRequest, HistoryResponse, KeyVersion};
use serde_json::{Value, json};

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "history",
    takes: "[flags] KEY",
    about: "Show the changes to a key, including deletions, newest first",
    details: "History reaches back to the last compaction. `revert` undoes changes.",
    flags: &[
        Flag::switch("keys-only", "Omit the values"),
        Flag::new(Kind::Number, "limit", "20", "Maximum number of changes"),
        Flag::switch("prefix", "Show the changes to all keys that start with KEY"),
        Flag::number("rev", "Show only changes up to this revision (0: latest)"),
        Flag::text("since", "", "Show only changes after this time, such as 14:05 or \"10m ago\""),
        Flag::text("until", "", "Show only changes up to this time"),
    ],
    is_extension: true,
    does: Does::Work(|call| Box::pin(history(call))),
    ..PLAIN
};

/// The error for a revision before the last compaction.
pub(super) fn compacted(revision: i64) -> Failure {
    Failure::error("etcdserver: mvcc: required revision has been compacted").hint(format!(
        "if `detcd backup` archives this cluster, `detcd ctl revert --archive LOCATION` brings a prefix back, and \
         `detcd restore --archive LOCATION --to-revision {revision}` the whole cluster"
    ))
}

async fn history(mut call: Call) -> Result<(), Failure> {
    let given = &call.given;
    let [key] = given.plain.as_slice() else {
        return Err(Failure::bad_arguments("history command needs one key"));
    };
    let (key, range_end) = if given.is_on("prefix") { prefix_range(key) } else { (key.clone(), Vec::new()) };
    let (keys_only, limit) = (given.is_on("keys-only"), bounded(given, "limit", 1..=10_000)?);
    let (since_ms, until_ms) = (times::parse(given, "since")?, times::parse(given, "until")?);
    if until_ms.is_some() && (given.has("rev") || since_ms > until_ms) {
        return Err(Failure::bad_arguments(
            "--until cannot be combined with --rev, or be earlier than --since",
        ));
    }
    let mut session = Session::open(&mut call).await?;
    let report = Report::new(&session)?;
    let max_revision = match until_ms {
        Some(until_ms) => times::find_revision(&mut session, until_ms).await?,
        None => call.given.number("rev"),
    };
    let request = HistoryRequest {
        key: key.into(),
        range_end: range_end.into(),
        min_revision: 0,
        max_revision,
        limit,
        keys_only,
    };
    let history = session
        .ask(Times::Any, request, async |mut member, request| member.operations.history(request).await);
    let (mut history, now_ms) = (history.await?, times::now_ms());
    if (1..history.compacted_revision).contains(&max_revision) {
        return Err(compacted(max_revision));
    }
    if since_ms.is_some() && history.ages.len() < history.changes.len() {
        return Err(
            Failure::error("the member's release records no times").hint("upgrade it, or omit --since")
        );
    }
    if let Some(older) = history.ages.iter().position(|age| Some(times::bounds(age, now_ms).1) <= since_ms) {
        history.changes.truncate(older);
        history.more = false;
    }
    print(report, &history, keys_only, now_ms)
}

fn print(mut report: Report, history: &HistoryResponse, keys_only: bool, now_ms: i64) -> Result<(), Failure> {
    let HistoryResponse { revision, compacted_revision, changes, more, ages } = history;
    let cells = |(index, change): (usize, &KeyVersion)| {
        let version = if change.version == 0 { String::new() } else { change.version.to_string() };
        let (revision, event) = (change.mod_revision.to_string(), event(change).to_owned());
        let time = ages.get(index).map(|age| times::cell(age, now_ms)).unwrap_or_default();
        vec![revision, event, cell(&change.key), version, lease(change.lease), cell(&change.value), time]
    };
    report.table(
        &["revision", "event", "key", "version", "lease", "value", "time"],
        changes.iter().enumerate().map(cells),
    );
    if changes.is_empty() {
        report.note("No changes found.");
    }
    if ages.iter().take(changes.len()).any(|age| !age.is_precise) {
        report.note("A time with < is only an upper bound: this member did not see the change happen. Another may have.");
    }
    if *more {
        report.note("There are more changes; raise --limit, or pass --rev for older ones.");
    } else if *compacted_revision > 0 {
        report.note(format!("History before revision {compacted_revision} has been compacted."));
    }
    let as_json = |(index, change): (usize, &KeyVersion)| {
        let (earliest_ms, latest_ms) = ages.get(index).map(|age| times::bounds(age, now_ms)).unzip();
        json!({
            "revision": change.mod_revision,
            "event": event(change),
            "key": text(&change.key),
            "create_revision": change.create_revision,
            "version": change.version,
            "lease": lease(change.lease),
            "value": (!keys_only && change.version != 0).then(|| text(&change.value)),
            "earliest_time": earliest_ms.flatten().map(time::format),
            "time": latest_ms.map(time::format),
        })
    };
    let changes = || Value::from_iter(changes.iter().enumerate().map(as_json));
    report.print(|| json!({"revision": revision, "compacted_revision": compacted_revision, "changes": changes(), "more": more}))
}

fn event(change: &KeyVersion) -> &'static str {
    if change.version == 0 { "DELETE" } else { "PUT" }
}
