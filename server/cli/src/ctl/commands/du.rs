//! `du`: space by prefix.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::report::{Report, bounded, cell, text};
use crate::ctl::session::{Session, Times};
use crate::table::bytes_for_people as size;
use detcd_member::pb::detcdpb::{UsageRequest, UsageResponse, UsageRow};
use serde_json::{Value, json};

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "du",
    takes: "[flags] [PREFIX]",
    about: "Show which prefixes and keys take the most space",
    details: "LIVE is the current values, and HISTORY is what a compaction would free. Requires the root role.",
    flags: &[
        Flag::new(
            Kind::Number,
            "depth",
            "1",
            "Group keys this many levels below PREFIX (0: list single keys)",
        ),
        Flag::new(Kind::Number, "limit", "20", "Maximum number of rows"),
    ],
    is_extension: true,
    does: Does::Work(|call| Box::pin(du(call))),
    ..PLAIN
};

async fn du(mut call: Call) -> Result<(), Failure> {
    let prefix = match call.given.plain.as_slice() {
        [] => Vec::new(),
        [prefix] => prefix.clone(),
        _ => return Err(Failure::bad_arguments("du command takes at most one prefix")),
    };
    let (depth, limit) =
        (bounded(&call.given, "depth", 0..=1000)?, bounded(&call.given, "limit", 1..=10_000)?);
    let request = UsageRequest { prefix: prefix.into(), depth, limit, ..UsageRequest::default() };
    let mut session = Session::open(&mut call).await?;
    let mut report = Report::new(&session)?;
    let usage =
        session.ask(Times::Any, request, async |mut member, request| member.operations.usage(request).await);
    let UsageResponse { revision, compacted_revision, rows, omitted_rows, total } = usage.await?;
    let total = total.unwrap_or_default();
    report.table(&["name", "keys", "live", "history", "total", "largest key"], rows.iter().map(cells));
    if omitted_rows > 0 {
        report.note(format!("{omitted_rows} smaller rows are not shown; raise --limit to see them."));
    }
    let (keys, live, history) = (total.keys, size(total.live_bytes), size(total.history_bytes));
    let plural = if keys == 1 { "" } else { "s" };
    report.note(format!(
        "Total at revision {revision}: {keys} key{plural}, {live} live, {history} of history."
    ));
    if total.history_bytes > total.live_bytes {
        report.note(format!("Most of it is history, which `compaction {revision}` would discard."));
    }
    report.print(|| {
        json!({
            "revision": revision,
            "compacted_revision": compacted_revision,
            "rows": Value::from_iter(rows.iter().map(as_json)),
            "omitted_rows": omitted_rows,
            "total": as_json(&total),
        })
    })
}

fn cells(row: &UsageRow) -> Vec<String> {
    let largest =
        row.is_prefix.then(|| format!("{} ({})", cell(&row.largest_key), size(row.largest_key_bytes)));
    let [live, history, total] =
        [row.live_bytes, row.history_bytes, row.live_bytes + row.history_bytes].map(size);
    vec![cell(&row.name), row.keys.to_string(), live, history, total, largest.unwrap_or_default()]
}

fn as_json(row: &UsageRow) -> Value {
    json!({
        "name": text(&row.name),
        "is_prefix": row.is_prefix,
        "keys": row.keys,
        "live_bytes": row.live_bytes,
        "history_bytes": row.history_bytes,
        "largest_key": text(&row.largest_key),
        "largest_key_bytes": row.largest_key_bytes,
    })
}
