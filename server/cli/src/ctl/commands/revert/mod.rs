//! `revert`: returns a key or a prefix to an earlier state, with new writes.
//!
//! The plan is the difference between two states: the target, in the cluster or an archive, and the revision at which the preview
//! was made. Neither changes, so repeating the command computes the same plan, and no state is needed to resume it.

mod apply;
mod archived;
mod confirm;
mod diff;
mod rows;

use super::history::compacted;
use crate::ctl::args::Given;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::key_range::prefix_range;
use crate::ctl::report::{Report, bounded, shell_word};
use crate::ctl::session::{Session, Times};
use crate::ctl::times;
use crate::remote::progress::Progress;
use bytes::Bytes;
use confirm::PlanDigest;
use detcd_member::pb::{LeaseTimeToLiveRequest, RangeRequest};
use diff::{Diff, Target};
use rows::{Leases, Outcome, Row};
use serde_json::{Value, json};

/// Within the default `--max-txn-ops` and `--max-request-bytes`.
const BATCH_KEYS: usize = 100;
const BATCH_BYTES: usize = 256 << 10;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "revert",
    takes: "[flags] (KEY | --prefix PREFIX) (--to-rev REVISION | --to-time TIME)",
    about: "Return a key or a prefix to its state at an earlier revision or time",
    details: "Without --confirm, this only previews the changes. Keys that were written after the preview are skipped, and \
              the exit status is then 1. If the command is interrupted, repeat it.",
    flags: &[
        Flag::text("archive", "", "Read the earlier state from this archive of `detcd backup`"),
        Flag::number("confirm", "Apply the preview that was made at this revision"),
        Flag::text("identity", "", "Private keys of an encrypted archive"),
        Flag::new(Kind::Number, "limit", "20", "Maximum number of rows; -w json lists all keys"),
        Flag::switch("only-deleted", "Only recreate deleted keys; leave all existing keys as they are"),
        Flag::text("plan", "", "Change nothing unless the plan has this digest, which the preview prints"),
        Flag::text("prefix", "", "Revert the keys that start with this"),
        Flag::number("to-rev", "The revision to return to"),
        Flag::text("to-time", "", "The time to return to, such as 14:05 or \"10m ago\""),
        Flag::switch(
            "without-expired-leases",
            "Restore keys whose lease is gone as permanent keys, instead of skipping them",
        ),
    ],
    is_extension: true,
    does: Does::Work(|call| Box::pin(revert(call))),
    ..PLAIN
};

struct Revert {
    /// Or the key.
    prefix: Vec<u8>,
    is_one_key: bool,
    only_deleted: bool,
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
    if given.plain.len() + usize::from(given.has("prefix")) != 1 || !has_one_target {
        let usage = Failure::bad_arguments(
            "revert command needs KEY or --prefix PREFIX, and --to-rev REVISION or --to-time TIME",
        );
        return Err(usage.hint("`history KEY` shows the revisions and their times"));
    }
    if given.has("confirm") && given.has("to-time") && !given.has("archive") {
        let usage = Failure::bad_arguments(
            "--confirm needs --to-rev, because a time may select another revision now",
        );
        return Err(usage.hint("run the command that the preview printed"));
    }
    for (flag, needed) in [("identity", "archive"), ("plan", "confirm")] {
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
    let to_time_ms = if call.given.has("archive") { None } else { times::parse(&call.given, "to-time")? };
    let mut session = Session::open(&mut call).await?;
    let mut report = Report::new(&session)?;
    let revert = Revert::prepare(&call.given, to_time_ms, &mut session, &mut report).await?;
    let (mut rows, mut leases, mut may_have_written) = (Vec::new(), Leases::new(), false);
    let digest = async {
        if call.given.has("plan") {
            revert.check_plan(&mut session, &call.given.text("plan")).await?;
        }
        may_have_written = revert.is_confirmed;
        revert.run(&mut session, &mut rows, &mut leases).await
    };
    let failure = match digest.await {
        Ok(digest) => return revert.print(report, (rows, leases), limit, (&command, &digest)),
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

fn range_of(prefix: &[u8], is_one_key: bool) -> RangeRequest {
    let (key, range_end) = if is_one_key { (prefix.to_vec(), Vec::new()) } else { prefix_range(prefix) };
    RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() }
}

impl Revert {
    async fn prepare(
        given: &Given,
        to_time_ms: Option<i64>,
        session: &mut Session,
        report: &mut Report,
    ) -> Result<Revert, Failure> {
        let is_one_key = !given.has("prefix");
        let prefix = if is_one_key { given.plain[0].clone() } else { given.bytes("prefix") };
        let mut to_revision = given.number("to-rev");
        if let Some(time_ms) = to_time_ms {
            to_revision = times::find_revision(session, time_ms).await?;
            report.note(format!(
                "Revision {to_revision} is the last on record at {}.\n",
                detcd_archive::time::format(time_ms)
            ));
        }
        let count = RangeRequest { count_only: true, ..range_of(&prefix, is_one_key) };
        let mut read_header = async || {
            let response = session
                .ask(Times::Any, count.clone(), async |mut member, count| member.kv.range(count).await);
            Ok::<_, Failure>(response.await?.header.unwrap_or_default())
        };
        let source = given.has("archive").then(|| archived::source(given)).transpose()?;
        let mut header = read_header().await?;
        let mut target = Target::Revision(to_revision);
        if let Some(source) = source {
            let wanted = prefix.clone();
            let read = tokio::task::spawn_blocking(move || archived::read(&source, &wanted));
            let mut archived = read.await.expect("it does not panic").map_err(Failure::error)?;
            archived.keys.retain(|kv| !is_one_key || kv.key() == prefix);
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
            is_one_key,
            only_deleted: given.is_on("only-deleted"),
            target,
            to_revision,
            cluster_id: header.cluster_id,
            preview_revision: if is_confirmed { given.number("confirm") } else { header.revision },
            is_confirmed,
            drops_expired_leases: given.is_on("without-expired-leases"),
        })
    }

    async fn open(&self, session: &mut Session) -> Result<(Diff, PlanDigest), Failure> {
        let range = range_of(&self.prefix, self.is_one_key);
        let diff =
            Diff::open(session, &range, &self.target, self.preview_revision, self.only_deleted).await?;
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
    async fn run(
        &self,
        session: &mut Session,
        rows: &mut Vec<Row>,
        leases: &mut Leases,
    ) -> Result<String, Failure> {
        let (mut diff, mut digest) = self.open(session).await?;
        let mut progress = Progress::new();
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        while let Some(mut step) = diff.next().await? {
            digest.add(&step);
            progress.update(|| format!("{} keys", rows.len()));
            if is_lease_gone(session, leases, step.lease).await? {
                if !self.drops_expired_leases {
                    rows.push(Row::new(&step, Outcome::LeaseGone));
                    continue;
                }
                step.lease = 0;
            }
            if !self.is_confirmed {
                is_lease_gone(session, leases, step.current.as_ref().map_or(0, |kv| kv.lease())).await?;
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
        (mut rows, leases): (Vec<Row>, Leases),
        limit: usize,
        (command, digest): (&str, &str),
    ) -> Result<(), Failure> {
        let Revert { prefix, to_revision, preview_revision, is_confirmed, .. } = self;
        rows.sort_by_key(|row| row.outcome);
        rows::tabulate(&mut report, &rows, &leases, limit);
        if rows.is_empty() && self.only_deleted {
            report
                .note(format!("No key of revision {to_revision} is missing at revision {preview_revision}."));
        } else if rows.is_empty() {
            let what = if self.is_one_key { "key" } else { "prefix" };
            report.note(format!("The {what} is the same at revisions {to_revision} and {preview_revision}."));
            if self.is_one_key {
                report.note("To compare all keys that begin with it, pass it as --prefix.");
            }
        } else if !is_confirmed {
            let (word, revisions) =
                (shell_word(prefix), format!("--to-rev {to_revision} --confirm {preview_revision}"));
            let rest = match self.is_one_key {
                true if prefix.starts_with(b"-") => format!("{revisions} -- {word}"),
                true => format!("{word} {revisions}"),
                false => format!("--prefix {word} {revisions}"),
            };
            report.note("This is a preview; nothing was changed. To apply it, run:");
            report.note(format!("  {command} --plan {digest} {rest}"));
        }
        report.print(|| {
            json!({
                "to_revision": to_revision,
                "preview_revision": preview_revision,
                "plan": digest,
                "applied": is_confirmed,
                "keys": Value::from_iter(rows.iter().map(|row| row.as_json(&leases))),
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

/// Adds a lease to the known ones, and returns whether it is gone.
async fn is_lease_gone(session: &mut Session, leases: &mut Leases, id: i64) -> Result<bool, Failure> {
    if id != 0 && !leases.contains_key(&id) {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let response = session.ask(Times::Any, request, async |mut member, request| {
            member.lease.lease_time_to_live(request).await
        });
        let response = response.await?;
        leases.insert(id, (response.granted_ttl > 0).then_some(response.ttl));
    }
    Ok(leases.get(&id) == Some(&None))
}
