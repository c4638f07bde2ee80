//! `revert`: returns a prefix to its state at an earlier revision, with new writes.
//!
//! The plan is the difference between two states: the target, in the cluster or an archive, and the revision at which the preview
//! was made. Neither changes, so repeating the command computes the same plan, and no state is needed to resume it.

mod apply;
mod archived;
mod confirm;
mod diff;

use super::history::compacted;
use crate::ctl::args::Given;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::key_range::prefix_range;
use crate::ctl::report::{Report, bounded, cell, lease, shell_word, text};
use crate::ctl::session::{Session, Times};
use crate::remote::progress::Progress;
use bytes::Bytes;
use confirm::PlanDigest;
use detcd_member::pb::{LeaseTimeToLiveRequest, RangeRequest};
use diff::{Diff, Step, Target};
use serde_json::{Value, json};
use std::collections::btree_map::{BTreeMap, Entry};

/// Within the default `--max-txn-ops` and `--max-request-bytes`.
const BATCH_KEYS: usize = 100;
const BATCH_BYTES: usize = 256 << 10;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "revert",
    takes: "[flags] --prefix PREFIX --to-rev REVISION",
    about: "Return a prefix to its state at an earlier revision",
    details: "Without --confirm, this only previews the changes. Keys that were written after the preview are skipped, and \
              the exit status is then 1. If the command is interrupted, repeat it.",
    flags: &[
        Flag::text("archive", "", "Read the earlier state from this archive of `detcd backup`"),
        Flag::number("confirm", "Apply the preview that was made at this revision"),
        Flag::text("identity", "", "Private keys of an encrypted archive"),
        Flag::new(Kind::Number, "limit", "20", "Maximum number of rows; -w json lists all keys"),
        Flag::text("plan", "", "Change nothing unless the plan has this digest, which the preview prints"),
        Flag::text("prefix", "", "Revert the keys that start with this"),
        Flag::number("to-rev", "The revision to return to"),
        Flag::text("to-time", "", "With --archive, the time to return to"),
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
    target: Target,
    to_revision: i64,
    cluster_id: u64,
    preview_revision: i64,
    is_confirmed: bool,
    drops_expired_leases: bool,
}

fn check_flags(given: &Given) -> Result<(), Failure> {
    let has_one_target =
        if given.has("to-time") { !given.has("to-rev") } else { given.number("to-rev") >= 1 };
    if !given.plain.is_empty() || !given.has("prefix") || !has_one_target {
        let usage = Failure::bad_arguments("revert command needs --prefix PREFIX and --to-rev REVISION");
        return Err(usage.hint(
            "`history --prefix PREFIX` shows the revisions; with --archive, --to-time can replace --to-rev",
        ));
    }
    for (flag, needed) in [("to-time", "archive"), ("identity", "archive"), ("plan", "confirm")] {
        if given.has(flag) && !given.has(needed) {
            return Err(Failure::bad_arguments(format!("--{flag} needs --{needed}")));
        }
    }
    let least_preview = if given.has("archive") { 1 } else { given.number("to-rev") };
    if given.has("confirm") && given.number("confirm") < least_preview {
        return Err(Failure::bad_arguments("--confirm must be the revision that the preview printed"));
    }
    Ok(())
}

async fn revert(mut call: Call) -> Result<(), Failure> {
    check_flags(&call.given)?;
    let (limit, command) =
        (bounded(&call.given, "limit", 1..=u32::MAX)? as usize, confirm::command(&call.given));
    let mut session = Session::open(&mut call).await?;
    let mut report = Report::new(&session)?;
    let revert = Revert::prepare(&call.given, &mut session, &mut report).await?;
    let (mut rows, mut may_have_written) = (Vec::new(), false);
    let digest = async {
        if call.given.has("plan") {
            revert.check_plan(&mut session, &call.given.text("plan")).await?;
        }
        may_have_written = revert.is_confirmed;
        revert.run(&mut session, &mut rows).await
    };
    let failure = match digest.await {
        Ok(digest) => return revert.print(report, rows, limit, (&command, &digest)),
        Err(failure) => failure,
    };
    Err(match (failure.text.ends_with("revision has been compacted"), &revert.target) {
        (true, Target::Revision(revision)) => compacted(*revision),
        (true, Target::Keys(_)) => {
            failure.hint("the revision of the preview was compacted; make a new preview")
        }
        _ if may_have_written && failure.hint.is_empty() => {
            failure.hint("some keys may have been reverted; repeat the command to continue")
        }
        _ => failure,
    })
}

fn range_of(prefix: &[u8]) -> RangeRequest {
    let (key, range_end) = prefix_range(prefix);
    RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() }
}

impl Revert {
    async fn prepare(given: &Given, session: &mut Session, report: &mut Report) -> Result<Revert, Failure> {
        let prefix = given.bytes("prefix");
        let count = RangeRequest { count_only: true, ..range_of(&prefix) };
        let mut read_header = async || {
            let response = session
                .ask(Times::Any, count.clone(), async |mut member, count| member.kv.range(count).await);
            Ok::<_, Failure>(response.await?.header.unwrap_or_default())
        };
        let source = given.has("archive").then(|| archived::source(given)).transpose()?;
        let (mut header, mut to_revision) = (read_header().await?, given.number("to-rev"));
        let mut target = Target::Revision(to_revision);
        if let Some(source) = source {
            let prefix = prefix.clone();
            let read = tokio::task::spawn_blocking(move || archived::read(&source, &prefix));
            let archived = read.await.expect("it does not panic").map_err(Failure::error)?;
            // Reading an archive can take long.
            header = read_header().await?;
            if archived.cluster_id != header.cluster_id {
                report.note(format!(
                    "The archive is of cluster {:x}, and this is cluster {:x}.",
                    archived.cluster_id, header.cluster_id
                ));
            }
            (target, to_revision) = (Target::Keys(archived.keys), archived.revision);
        }
        let is_confirmed = given.has("confirm");
        Ok(Revert {
            prefix,
            target,
            to_revision,
            cluster_id: header.cluster_id,
            preview_revision: if is_confirmed { given.number("confirm") } else { header.revision },
            is_confirmed,
            drops_expired_leases: given.is_on("without-expired-leases"),
        })
    }

    async fn open(&self, session: &mut Session) -> Result<(Diff, PlanDigest), Failure> {
        let diff = Diff::open(session, &range_of(&self.prefix), &self.target, self.preview_revision).await?;
        Ok((diff, PlanDigest::new(self.cluster_id, &self.prefix, [self.to_revision, self.preview_revision])))
    }

    async fn check_plan(&self, session: &mut Session, expected: &str) -> Result<(), Failure> {
        let mismatch = || {
            Failure::error(
                "the preview was made for another cluster, prefix or revision; nothing was changed",
            )
            .hint("check --endpoints, and run the command without --plan and --confirm for a new preview")
        };
        let (mut diff, mut digest) = match self.open(session).await {
            Err(failure) if failure.text.ends_with("future revision") => return Err(mismatch()),
            opened => opened?,
        };
        while let Some(step) = diff.next().await? {
            digest.add(&step);
        }
        if digest.finish() == expected { Ok(()) } else { Err(mismatch()) }
    }

    /// Returns the digest of the plan.
    async fn run(&self, session: &mut Session, rows: &mut Vec<Row>) -> Result<String, Failure> {
        let (mut diff, mut digest) = self.open(session).await?;
        let (mut leases, mut progress) = (BTreeMap::from([(0, true)]), Progress::new());
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        while let Some(mut step) = diff.next().await? {
            digest.add(&step);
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
        apply::apply(session, &batch, self.preview_revision, rows).await?;
        Ok(digest.finish())
    }

    fn print(
        &self,
        mut report: Report,
        mut rows: Vec<Row>,
        limit: usize,
        (command, digest): (&str, &str),
    ) -> Result<(), Failure> {
        let Revert { prefix, to_revision, preview_revision, is_confirmed, .. } = self;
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
            let prefix = shell_word(prefix);
            report.note("This is a preview; nothing was changed. To apply it, run:");
            report.note(format!("  {command} --plan {digest} --prefix {prefix} --to-rev {to_revision} --confirm {preview_revision}"));
        }
        let as_json = |row: &Row| json!({"key": text(&row.key), "action": row.action, "lease": lease(row.lease), "status": row.outcome.names().0});
        report.print(|| {
            json!({
                "to_revision": to_revision,
                "preview_revision": preview_revision,
                "plan": digest,
                "applied": is_confirmed,
                "keys": Value::from_iter(rows.iter().map(as_json)),
            })
        })?;
        match rows.iter().filter(|row| row.outcome < Outcome::Planned).count() {
            skipped if skipped > 0 && *is_confirmed => {
                Err(Failure::error(format!("{skipped} keys were skipped")))
            }
            _ => Ok(()),
        }
    }
}

async fn lease_exists(session: &mut Session, id: i64) -> Result<bool, Failure> {
    let request = LeaseTimeToLiveRequest { id, keys: false };
    let response = session
        .ask(Times::Any, request, async |mut member, request| member.lease.lease_time_to_live(request).await);
    Ok(response.await?.granted_ttl > 0)
}
