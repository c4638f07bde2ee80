//! `history`: the changes to a key or a prefix, newest first.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::key_range::prefix_range;
use crate::ctl::report::{Report, bounded, cell, lease, text};
use crate::ctl::session::{Session, Times};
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
    let (max_revision, keys_only, limit) =
        (given.number("rev"), given.is_on("keys-only"), bounded(given, "limit", 1..=10_000)?);
    let request = HistoryRequest {
        key: key.into(),
        range_end: range_end.into(),
        min_revision: 0,
        max_revision,
        limit,
        keys_only,
    };
    let mut session = Session::open(&mut call).await?;
    let mut report = Report::new(&session)?;
    let history = session
        .ask(Times::Any, request, async |mut member, request| member.operations.history(request).await);
    let HistoryResponse { revision, compacted_revision, changes, more } = history.await?;
    if (1..compacted_revision).contains(&max_revision) {
        return Err(compacted(max_revision));
    }
    let cells = |change: &KeyVersion| {
        let version = if change.version == 0 { String::new() } else { change.version.to_string() };
        let (revision, event) = (change.mod_revision.to_string(), event(change).to_owned());
        vec![revision, event, cell(&change.key), version, lease(change.lease), cell(&change.value)]
    };
    report.table(&["revision", "event", "key", "version", "lease", "value"], changes.iter().map(cells));
    if changes.is_empty() {
        report.note("No changes found.");
    }
    if more {
        report.note("There are more changes; raise --limit, or pass --rev for older ones.");
    } else if compacted_revision > 0 {
        report.note(format!("History before revision {compacted_revision} has been compacted."));
    }
    let as_json = |change: &KeyVersion| {
        json!({
            "revision": change.mod_revision,
            "event": event(change),
            "key": text(&change.key),
            "create_revision": change.create_revision,
            "version": change.version,
            "lease": lease(change.lease),
            "value": (!keys_only && change.version != 0).then(|| text(&change.value)),
        })
    };
    let changes = || Value::from_iter(changes.iter().map(as_json));
    report.print(|| json!({"revision": revision, "compacted_revision": compacted_revision, "changes": changes(), "more": more}))
}

fn event(change: &KeyVersion) -> &'static str {
    if change.version == 0 { "DELETE" } else { "PUT" }
}
