//! Finds the snapshot, the revision and the metadata for a restore target. It reads and checks the log, so that most failures
//! come before the snapshot is downloaded.

use crate::archive::{Archive, Manifests};
use crate::error::{Error, split_damage};
use crate::format::{Cut, Manifest, Segment};
use crate::log_reader::LogReader;
use crate::resume::Tail;
use crate::time;
use crate::timekeeper::TOLERANCE_MS;
use bytes::Bytes;
use detcd_engine::etcd_file::{BucketKey, Metadata};
use detcd_engine::ids::LeaseId;
use std::collections::BTreeMap;

/// For a lease that was granted and ended between two cuts.
const PLACEHOLDER_TTL_SECS: i64 = 60;
/// How many segments of format 1 are searched for the end of a clock step.
const STEP_SEARCH_SEGMENTS: usize = 3600;
const SEE_LIST: &str = "`detcd backup list` shows what can be restored";

/// The state to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The newest one.
    Latest,
    /// The one at this revision.
    Revision(i64),
    /// The last sample at or before this time, in milliseconds since 1970.
    TimeMs(i64),
}

#[derive(Default)]
pub(crate) struct Plan {
    /// Any of these will do. The newest is first.
    pub(crate) snapshots: Vec<Manifest>,
    pub(crate) revision: i64,
    /// Of the last cut that is included, if that is dated.
    pub(crate) time_ms: Option<i64>,
    pub(crate) compacted_revision: i64,
    pub(crate) metadata: BTreeMap<BucketKey, Vec<u8>>,
    /// `None` if the revision lies between two cuts.
    pub(crate) store_hash: Option<Bytes>,
    /// The leases of the keys that were written after that cut.
    attached: BTreeMap<Bytes, i64>,
}

pub(crate) async fn plan(archive: &Archive, target: Target) -> Result<Plan, Error> {
    let Tail { mut manifests, newest_chain, last, .. } = Tail::read(archive).await?;
    let newest_manifest_chain = manifests.keys().next_back().map(|position| position.chain);
    match target {
        Target::Latest => {
            // A corrupt manifest must not make an older chain look like the newest.
            manifests.retain(|position, _| Some(position.chain) == newest_manifest_chain);
            let plan = plan_revision(archive, candidates(archive, manifests, target)?, None).await?;
            if newest_chain > newest_manifest_chain
                || last.is_some_and(|(last, _)| last.is_closing && Some(last.position.chain) == newest_chain)
            {
                return Err(Error::Fatal(no_snapshot_after_gap(archive, plan.revision)));
            }
            Ok(plan)
        }
        Target::Revision(revision) => {
            plan_revision(archive, candidates(archive, manifests, target)?, Some(revision)).await
        }
        Target::TimeMs(time_ms) => {
            let mut repeats = last.iter().flat_map(|(last, _)| &last.repeats);
            if let Some(repeat) = repeats.find(|repeat| (repeat.from_ms..=repeat.until_ms).contains(&time_ms))
            {
                let (from, until) = (time::format(repeat.from_ms), time::format(repeat.until_ms));
                return Err(Error::Fatal(format!(
                    "the archiver's clock was set back, so the times from {from} to {until} are ambiguous; use --to-revision"
                )));
            }
            plan_time(archive, candidates(archive, manifests, target)?, time_ms).await
        }
    }
}

pub(crate) fn no_snapshot_after_gap(archive: &Archive, revision: i64) -> String {
    format!(
        "archive {} has no complete snapshot after its last gap, so its newest changes cannot be restored; let the \
         archiver complete one, or use --to-revision {revision} for the last state before the gap",
        archive.location
    )
}

/// The snapshots at or before the target in the newest chain that has one, newest first. Never empty.
fn candidates(archive: &Archive, listed: Manifests, target: Target) -> Result<Vec<Manifest>, Error> {
    let problem =
        listed.iter().rev().find_map(|(position, manifest)| Some((*position, manifest.clone().err()?)));
    let mut manifests: Vec<Manifest> = listed.into_values().rev().flatten().collect();
    let oldest = manifests
        .last()
        .map(|oldest| describe(oldest.revision, (!oldest.is_undated).then_some(oldest.time_ms)));
    manifests.retain(|manifest| match target {
        Target::Latest => true,
        Target::Revision(revision) => manifest.revision <= revision,
        Target::TimeMs(time_ms) => manifest.time_ms <= time_ms,
    });
    let Some(chain) = manifests.first().map(|newest| newest.position.chain) else {
        let location = &archive.location;
        return Err(match (problem, oldest) {
            (Some((position, problem)), _) => Error::Damaged(position, format!("{problem}; {SEE_LIST}")),
            (None, Some(oldest)) => {
                Error::Fatal(format!("the target is too old: archive {location} begins with {oldest}"))
            }
            (None, None) => {
                Error::Fatal(format!("archive {location} has no complete snapshot; check the location"))
            }
        });
    };
    if let Some((_, problem)) = problem {
        archive.reporter.say(&format!("warning: {problem}"));
    }
    // An undated snapshot may be later than the target, and the one to use may then be in an older chain.
    let dated_chain =
        manifests.iter().find(|manifest| !manifest.is_undated).map_or(0, |dated| dated.position.chain);
    let first_chain = if matches!(target, Target::TimeMs(_)) { dated_chain } else { chain };
    manifests.retain(|manifest| manifest.position.chain >= first_chain);
    Ok(manifests)
}

fn describe(revision: i64, time_ms: Option<i64>) -> String {
    format!(
        "revision {revision}{}",
        time_ms.map(|time_ms| format!(" at {}", time::format(time_ms))).unwrap_or_default()
    )
}

/// Adds advice to the damage that ends a log. `last` is the revision before it, if that can be restored.
fn with_advice(error: Error, last: Option<i64>) -> Error {
    match (error, last) {
        (Error::Damaged(position, problem), Some(last)) => {
            Error::Damaged(position, format!("{problem}; --to-revision {last} restores the state before it"))
        }
        (Error::Damaged(position, problem), None) => {
            Error::Damaged(position, format!("{problem}; {SEE_LIST}"))
        }
        (error, _) => error,
    }
}

/// `None` is the newest revision.
async fn plan_revision(
    archive: &Archive,
    snapshots: Vec<Manifest>,
    wanted: Option<i64>,
) -> Result<Plan, Error> {
    let (mut log, ready) = (LogReader::open(archive, &snapshots[0]).await?, snapshots[0].ready());
    let (mut plan, mut is_ready) = (Plan { snapshots, ..Plan::default() }, false);
    let limit = wanted.unwrap_or(i64::MAX);
    loop {
        let segment = match log.next_decrypted().await {
            Ok(Some(segment)) => segment,
            Ok(None) => break,
            Err(Error::Damaged(_, problem)) if is_ready && wanted == Some(plan.revision) => {
                archive
                    .reporter
                    .say(&format!("warning: {problem}; later states cannot be restored from this snapshot"));
                break;
            }
            Err(error) => return Err(with_advice(error, is_ready.then_some(plan.revision))),
        };
        archive.reporter.progress(&|| format!("reading the log at revision {}", plan.revision));
        is_ready |= segment.position >= ready;
        let last = segment.last_revision();
        for (_, revision) in (segment.after_revision + 1..=limit).zip(segment.revisions) {
            let changes = revision.changes.into_iter();
            plan.attached.extend(changes.map(|change| (Bytes::copy_from_slice(&change.key), change.lease)));
            plan.store_hash = None;
        }
        plan.revision = last.min(limit);
        match segment.cut {
            Some(cut) if last > limit => {
                plan.add_attached_leases(Some(&cut));
                return Ok(plan);
            }
            Some(cut) => plan.include(cut, last, segment.time_ms),
            None => {}
        }
    }
    plan.add_attached_leases(None);
    if let Some(wanted) = wanted.filter(|wanted| *wanted > plan.revision) {
        let end = describe(plan.revision, plan.time_ms);
        return Err(Error::Fatal(format!(
            "the archive does not reach revision {wanted}: its log ends with {end}; {SEE_LIST}"
        )));
    }
    Ok(plan)
}

async fn plan_time(archive: &Archive, mut snapshots: Vec<Manifest>, time_ms: i64) -> Result<Plan, Error> {
    while let Some(base) = snapshots.first() {
        if let Some(plan) = plan_time_from(archive, base, time_ms).await? {
            snapshots.retain({
                let chain = base.position.chain;
                move |manifest| manifest.position.chain == chain
            });
            return Ok(Plan { snapshots, ..plan });
        }
        snapshots.remove(0);
    }
    let time = time::format(time_ms);
    Err(Error::Fatal(format!("archive {} has no dated backup before {time}; {SEE_LIST}", archive.location)))
}

/// `None` if the snapshot can restore no dated cut at or before the time.
async fn plan_time_from(archive: &Archive, base: &Manifest, time_ms: i64) -> Result<Option<Plan>, Error> {
    let (mut log, mut plan, mut is_ready) = (LogReader::open(archive, base).await?, Plan::default(), false);
    // Undated cuts count only once a later cut is included.
    let mut undated: Vec<(Cut, i64)> = Vec::new();
    while let Some(mut segment) =
        log.next_decrypted().await.map_err(|error| with_advice(error, is_ready.then_some(plan.revision)))?
    {
        archive.reporter.progress(&|| format!("reading the log at revision {}", segment.after_revision));
        let Some(cut) = segment.cut.take() else { continue };
        let is_undated = cut.is_undated;
        if cut.is_full && is_undated {
            undated.clear();
        }
        undated.push((cut, segment.last_revision()));
        if is_undated {
            continue;
        }
        if segment.time_ms > time_ms {
            if is_ready {
                plan.check_precision(time_ms, &segment, undated, log).await?;
            }
            return Ok(is_ready.then_some(plan));
        }
        undated.drain(..).for_each(|(cut, revision)| plan.include(cut, revision, segment.time_ms));
        is_ready |= segment.position >= base.ready();
    }
    if is_ready && plan.time_ms != Some(time_ms) {
        let (time, end, revision) =
            (time::format(time_ms), describe(plan.revision, plan.time_ms), plan.revision);
        return Err(Error::Fatal(format!(
            "the archive does not reach {time}: its last dated state before that is {end}; use --to-revision {revision} for that state"
        )));
    }
    Ok(is_ready.then_some(plan))
}

impl Plan {
    /// Moves on to the state of a cut.
    fn include(&mut self, cut: Cut, revision: i64, time_ms: i64) {
        if cut.is_full {
            self.metadata.clear();
        }
        for entry in cut.entries {
            match entry.value {
                Some(value) => self.metadata.insert((entry.bucket, entry.key), value),
                None => self.metadata.remove(&(entry.bucket, entry.key)),
            };
        }
        (self.revision, self.compacted_revision) = (revision, cut.compacted_revision);
        (self.time_ms, self.store_hash) = ((!cut.is_undated).then_some(time_ms), Some(cut.store_hash));
        self.attached.clear();
    }

    /// Fails if the target lies in a period without dated samples in which the state changed. `cuts` are those of the period
    /// and, last, that of `next`. `log` continues after `next`.
    async fn check_precision(
        &self,
        time_ms: i64,
        next: &Segment,
        cuts: Vec<(Cut, i64)>,
        log: LogReader<'_>,
    ) -> Result<(), Error> {
        let (Cut { unchanged_until_ms, interval_ms, .. }, _) = *cuts.last().expect("it has the dated one");
        if time_ms - unchanged_until_ms <= interval_ms + TOLERANCE_MS {
            return Ok(());
        }
        let (first, last) = (self.revision + 1, next.last_revision());
        let change = if first <= last {
            format!("revisions {first} to {last} have no times")
        } else if self.is_metadata_changed_by(cuts) {
            "changes of leases or auth have no times".to_owned()
        } else if next.writer_id == 0 && steps_back(next.time_ms, log).await? {
            "its clock was ahead".to_owned()
        } else {
            return Ok(());
        };
        let (from, to) = (time::format(unchanged_until_ms), time::format(next.time_ms));
        Err(Error::Fatal(format!(
            "the archiver dated no backup from {from} to {to}, and {change}; use --to-revision, or a time outside that period"
        )))
    }

    fn is_metadata_changed_by(&self, cuts: Vec<(Cut, i64)>) -> bool {
        let mut later = Plan { metadata: self.metadata.clone(), ..Plan::default() };
        let ((lease_bucket, _), _) = Metadata::lease_entry(LeaseId(1), 1);
        cuts.into_iter().any(|(cut, revision)| {
            later.include(cut, revision, 0);
            // A lease's entry changes with its recorded remaining TTL.
            let mut values = self.metadata.iter().zip(later.metadata.values());
            !self.metadata.keys().eq(later.metadata.keys())
                || values.any(|(((bucket, _), before), after)| *bucket != lease_bucket && before != after)
        })
    }

    /// Adds the leases that keys were attached to since the last cut, with the TTLs that the next cut shows.
    fn add_attached_leases(&mut self, next: Option<&Cut>) {
        let entries = next.iter().flat_map(|cut| &cut.entries);
        let later: BTreeMap<BucketKey, _> =
            entries.map(|entry| ((entry.bucket.clone(), entry.key.clone()), &entry.value)).collect();
        for id in self.attached.values().filter(|id| **id != 0) {
            let (key, placeholder) = Metadata::lease_entry(LeaseId(*id), PLACEHOLDER_TTL_SECS);
            match later.get(&key) {
                Some(Some(value)) => _ = self.metadata.insert(key, value.clone()),
                _ => _ = self.metadata.entry(key).or_insert(placeholder),
            }
        }
    }
}

/// Whether a later sample was taken well before `time_ms`. Format 1 dated its cuts by a clock that may have been ahead.
async fn steps_back(time_ms: i64, mut log: LogReader<'_>) -> Result<bool, Error> {
    for _ in 0..STEP_SEARCH_SEGMENTS {
        let Ok(Some(segment)) = split_damage(log.next().await)? else { break };
        // Later formats record a step in `repeats`, and their first cut may repeat an earlier time.
        if segment.writer_id != 0 {
            break;
        }
        if segment.cut.is_some_and(|cut| cut.unchanged_until_ms < time_ms - TOLERANCE_MS) {
            return Ok(true);
        }
    }
    Ok(false)
}
