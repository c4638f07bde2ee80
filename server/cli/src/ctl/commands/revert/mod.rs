//! `revert`: returns a prefix to its state at an earlier revision, with new writes.
//!
//! The plan is the difference between two revisions: the target, and the one at which the preview was made. History does not
//! change, so repeating the command computes the same plan, and no state is needed to resume it.

mod apply;
mod diff;

use super::history::compacted;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::key_range::prefix_range;
use crate::ctl::report::{Report, bounded, cell, lease, shell_word, text};
use crate::ctl::session::{Session, Times};
use crate::remote::progress::Progress;
use bytes::Bytes;
use detcd_member::pb::{LeaseTimeToLiveRequest, RangeRequest};
use diff::{Diff, Step};
use serde_json::{Value, json};
use std::collections::btree_map::{BTreeMap, Entry};

/// Within the default `--max-txn-ops` and `--max-request-bytes`.
const BATCH_KEYS: usize = 100;
const BATCH_BYTES: usize = 256 << 10;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "revert",
    takes: "[flags] --prefix PREFIX --to-rev REVISION",
    about: "Return a prefix to its state at an earlier revision",
    details: "Without --confirm, this only previews the changes. Keys that were written after the preview are skipped. If the \
              command is interrupted, repeat it.",
    flags: &[
        Flag::number("confirm", "Apply the preview that was made at this revision"),
        Flag::new(Kind::Number, "limit", "20", "Maximum number of rows; -w json lists all keys"),
        Flag::text("prefix", "", "Revert the keys that start with this"),
        Flag::number("to-rev", "The revision to return to"),
        Flag::switch(
            "without-expired-leases",
            "Restore keys whose lease is gone as permanent keys, instead of skipping them",
        ),
    ],
    is_extension: true,
    does: Does::Work(|call| Box::pin(revert(call))),
    ..PLAIN
};

/// Those that need attention come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Conflict,
    LeaseGone,
    Planned,
    Reverted,
    AlreadyReverted,
}

impl Outcome {
    /// The name in JSON, and the text in a table.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Outcome::Conflict => ("conflict", "skipped: written since the preview"),
            Outcome::LeaseGone => ("lease_gone", "skipped: lease is gone"),
            Outcome::Planned => ("planned", "planned"),
            Outcome::Reverted => ("reverted", "reverted"),
            Outcome::AlreadyReverted => ("already_reverted", "already reverted"),
        }
    }
}

struct Row {
    key: Bytes,
    action: &'static str,
    lease: i64,
    outcome: Outcome,
}

impl Row {
    fn new(step: &Step, outcome: Outcome) -> Row {
        Row { key: step.key.clone(), action: step.action(), lease: step.lease, outcome }
    }
}

struct Revert {
    prefix: Vec<u8>,
    to_revision: i64,
    preview_revision: i64,
    is_confirmed: bool,
    drops_expired_leases: bool,
}

async fn revert(mut call: Call) -> Result<(), Failure> {
    let given = &call.given;
    if !given.plain.is_empty() || !given.has("prefix") || given.number("to-rev") < 1 {
        let usage = Failure::bad_arguments("revert command needs --prefix PREFIX and --to-rev REVISION");
        return Err(usage.hint("`history --prefix PREFIX` shows the revisions"));
    }
    let mut revert = Revert {
        prefix: given.bytes("prefix"),
        to_revision: given.number("to-rev"),
        preview_revision: given.number("confirm"),
        is_confirmed: given.has("confirm"),
        drops_expired_leases: given.is_on("without-expired-leases"),
    };
    if revert.is_confirmed && revert.preview_revision < revert.to_revision {
        return Err(Failure::bad_arguments("--confirm must be the revision that the preview printed"));
    }
    let limit = bounded(given, "limit", 1..=u32::MAX)? as usize;
    let mut session = Session::open(&mut call).await?;
    let report = Report::new(&session)?;
    let mut rows = Vec::new();
    match revert.run(&mut session, &mut rows).await {
        Ok(()) => revert.print(report, rows, limit),
        Err(failure) if failure.text.ends_with("revision has been compacted") => {
            Err(compacted(revert.to_revision))
        }
        Err(failure) if revert.is_confirmed && failure.hint.is_empty() => {
            Err(failure.hint("some keys may have been reverted; repeat the command to continue"))
        }
        Err(failure) => Err(failure),
    }
}

impl Revert {
    async fn run(&mut self, session: &mut Session, rows: &mut Vec<Row>) -> Result<(), Failure> {
        let (key, range_end) = prefix_range(&self.prefix);
        let range = RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() };
        if !self.is_confirmed {
            let count = RangeRequest { count_only: true, ..range.clone() };
            let response = session
                .ask(Times::Any, count, async |mut member, count| member.kv.range(count).await)
                .await?;
            self.preview_revision = response.header.unwrap_or_default().revision;
        }
        let mut diff = Diff::open(session, &range, self.to_revision, self.preview_revision).await?;
        let (mut leases, mut progress) = (BTreeMap::from([(0, true)]), Progress::new());
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        while let Some(mut step) = diff.next().await? {
            progress.update(|| format!("{} keys", rows.len()));
            let has_lease = match leases.entry(step.lease) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(unknown) => *unknown.insert(lease_exists(session, step.lease).await?),
            };
            match has_lease {
                false if self.drops_expired_leases => step.lease = 0,
                false => {
                    rows.push(Row::new(&step, Outcome::LeaseGone));
                    continue;
                }
                true => {}
            }
            if !self.is_confirmed {
                rows.push(Row::new(&step, Outcome::Planned));
                continue;
            }
            batch_bytes += step.key.len() + step.value.as_ref().map_or(0, Bytes::len);
            batch.push(step);
            if batch.len() == BATCH_KEYS || batch_bytes >= BATCH_BYTES {
                apply::apply(session, &std::mem::take(&mut batch), self.preview_revision, rows).await?;
                batch_bytes = 0;
            }
        }
        apply::apply(session, &batch, self.preview_revision, rows).await
    }

    fn print(&self, mut report: Report, mut rows: Vec<Row>, limit: usize) -> Result<(), Failure> {
        let Revert { prefix, to_revision, preview_revision, is_confirmed, drops_expired_leases } = self;
        rows.sort_by_key(|row| row.outcome);
        let cells = |row: &Row| {
            vec![row.action.into(), cell(&row.key), lease(row.lease), row.outcome.names().1.into()]
        };
        report.table(&["action", "key", "lease", "status"], rows.iter().take(limit).map(cells));
        if rows.len() > limit {
            report
                .note(format!("{} more keys are not shown; raise --limit to see them.", rows.len() - limit));
        }
        let mut counts = BTreeMap::new();
        rows.iter().for_each(|row| *counts.entry((row.outcome, row.action)).or_insert(0) += 1);
        for ((outcome, action), count) in &counts {
            report.note(format!("{count} to {action}: {}", outcome.names().1));
        }
        if rows.is_empty() {
            report.note(format!("The prefix is the same at revisions {to_revision} and {preview_revision}."));
        } else if !is_confirmed {
            let (prefix, flag) =
                (shell_word(prefix), if *drops_expired_leases { " --without-expired-leases" } else { "" });
            report.note("This is a preview; nothing was changed. To apply it, run:");
            report.note(format!("  detcd ctl revert --prefix {prefix} --to-rev {to_revision}{flag} --confirm {preview_revision}"));
        }
        let as_json = |row: &Row| json!({"key": text(&row.key), "action": row.action, "lease": lease(row.lease), "status": row.outcome.names().0});
        report.print(|| {
            json!({
                "to_revision": to_revision,
                "preview_revision": preview_revision,
                "applied": is_confirmed,
                "keys": Value::from_iter(rows.iter().map(as_json)),
            })
        })
    }
}

async fn lease_exists(session: &mut Session, id: i64) -> Result<bool, Failure> {
    let request = LeaseTimeToLiveRequest { id, keys: false };
    let response = session
        .ask(Times::Any, request, async |mut member, request| member.lease.lease_time_to_live(request).await);
    Ok(response.await?.granted_ttl > 0)
}
