//! Finds the snapshot, the revision and the metadata for a restore target. It reads and checks the log, so that most failures
//! come before the snapshot is downloaded.

use super::archive::{Archive, Listed};
use super::format::{Cut, Manifest, Position, Segment};
use super::log_reader::LogReader;
use super::time;
use crate::remote::error::Error;
use crate::remote::progress::Progress;
use bytes::Bytes;
use detcd_engine::etcd_file::{BucketKey, Metadata};
use detcd_engine::ids::LeaseId;
use std::collections::BTreeMap;

/// For a lease that was granted and ended between two cuts.
const PLACEHOLDER_TTL_SECS: i64 = 60;
/// A restore by time fails if it could miss writes that are older than the target by more than this and one interval.
const TOLERANCE_MS: i64 = 5000;
const SEE_LIST: &str = "`detcd backup list` shows what can be restored";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Latest,
    Revision(i64),
    TimeMs(i64),
}

#[derive(Default)]
pub(super) struct Plan {
    /// Any of these will do. The newest is first.
    pub(super) snapshots: Vec<Manifest>,
    pub(super) revision: i64,
    /// Of the last cut that is included.
    pub(super) time_ms: i64,
    pub(super) compacted_revision: i64,
    pub(super) metadata: BTreeMap<BucketKey, Vec<u8>>,
    /// `None` if the revision lies between two cuts.
    pub(super) store_hash: Option<Bytes>,
    /// The leases of the keys that were written after that cut.
    attached: BTreeMap<Bytes, i64>,
}

pub(super) async fn plan(archive: &Archive, target: Target) -> Result<Plan, Error> {
    let mut progress = Progress::new();
    let snapshots = candidates(archive, archive.snapshots().await?, target, &progress).await?;
    let (mut log, ready) = (LogReader::open(archive, &snapshots[0]).await?, snapshots[0].ready_number);
    let (mut plan, mut is_ready) = (Plan { snapshots, ..Plan::default() }, false);
    loop {
        let segment = match log.next().await {
            Ok(Some(segment)) => segment,
            Ok(None) => break,
            Err(Error::Fatal(problem)) if is_ready && target == Target::Revision(plan.revision) => {
                progress
                    .say(&format!("warning: {problem}; later states cannot be restored from this snapshot"));
                break;
            }
            Err(Error::Fatal(problem)) if is_ready => {
                return Err(Error::Fatal(format!(
                    "{problem}; --to-revision {} restores the state before it",
                    plan.revision
                )));
            }
            Err(Error::Fatal(problem)) => return Err(Error::Fatal(format!("{problem}; {SEE_LIST}"))),
            Err(error) => return Err(error),
        };
        progress.update(|| format!("reading the log at revision {}", plan.revision));
        is_ready |= segment.position.number >= ready;
        if plan.advance(segment, target)? {
            return Ok(plan);
        }
    }
    plan.add_attached_leases(None);
    let end = format!("revision {} at {}", plan.revision, time::format(plan.time_ms));
    match target {
        Target::Revision(revision) if revision > plan.revision => Err(Error::Fatal(format!(
            "the archive does not reach revision {revision}: its log ends with {end}; {SEE_LIST}"
        ))),
        Target::TimeMs(time_ms) if time_ms > plan.time_ms => Err(Error::Fatal(format!(
            "the archive does not reach {}: its log ends with {end}; use --to-revision {} for that state",
            time::format(time_ms),
            plan.revision
        ))),
        _ => Ok(plan),
    }
}

/// The snapshots at or before the target in the newest chain that has one. Never empty.
async fn candidates(
    archive: &Archive,
    mut listed: Vec<Listed>,
    target: Target,
    progress: &Progress,
) -> Result<Vec<Manifest>, Error> {
    if let Some((Position { chain, .. }, _)) = listed.last().cloned().filter(|_| target == Target::Latest) {
        // A corrupt manifest must not make an older chain look like the newest.
        listed.retain(|(position, _)| position.chain == chain);
        if archive.chains().await?.last() > Some(&chain) {
            progress
                .say("warning: the newest chain has no complete snapshot, so its changes cannot be restored");
        }
    }
    let problems: Vec<String> = listed.iter().filter_map(|(_, manifest)| manifest.clone().err()).collect();
    let mut manifests: Vec<Manifest> =
        listed.into_iter().rev().filter_map(|(_, manifest)| manifest.ok()).collect();
    let oldest = manifests
        .last()
        .map(|oldest| format!("revision {} at {}", oldest.revision, time::format(oldest.time_ms)));
    manifests.retain(|manifest| match target {
        Target::Latest => true,
        Target::Revision(revision) => manifest.revision <= revision,
        Target::TimeMs(time_ms) => manifest.time_ms <= time_ms,
    });
    let Some(chain) = manifests.first().map(|newest| newest.position.chain) else {
        return Err(Error::Fatal(match (problems.last(), oldest) {
            (Some(problem), _) => format!("{problem}; {SEE_LIST}"),
            (None, Some(oldest)) => {
                format!("the target is too old: archive {} begins with {oldest}", archive.location)
            }
            (None, None) => {
                format!("archive {} has no complete snapshot; check the location", archive.location)
            }
        }));
    };
    problems.iter().for_each(|problem| progress.say(&format!("warning: {problem}")));
    manifests.retain(|manifest| manifest.position.chain == chain);
    Ok(manifests)
}

impl Plan {
    /// Includes the part of a segment that is not after the target. Returns whether the plan is complete.
    fn advance(&mut self, segment: Segment, target: Target) -> Result<bool, Error> {
        let last = segment.last_revision();
        let limit = match (target, &segment.cut) {
            (Target::TimeMs(time_ms), Some(cut)) if segment.time_ms > time_ms => {
                return self.check_precision(time_ms, &segment, cut).map(|()| true);
            }
            // A time always selects a cut.
            (Target::TimeMs(_), None) => return Ok(false),
            (Target::Revision(revision), _) => revision,
            _ => i64::MAX,
        };
        for (_, revision) in (segment.after_revision + 1..=limit).zip(segment.revisions) {
            self.attached.extend(
                revision
                    .changes
                    .into_iter()
                    .map(|change| (Bytes::copy_from_slice(&change.key), change.lease)),
            );
            self.store_hash = None;
        }
        self.revision = last.min(limit);
        let Some(cut) = segment.cut else { return Ok(false) };
        if last > limit {
            self.add_attached_leases(Some(&cut));
            return Ok(true);
        }
        if cut.is_full {
            self.metadata.clear();
        }
        for entry in cut.entries {
            match entry.value {
                Some(value) => self.metadata.insert((entry.bucket, entry.key), value),
                None => self.metadata.remove(&(entry.bucket, entry.key)),
            };
        }
        (self.time_ms, self.compacted_revision, self.store_hash) =
            (segment.time_ms, cut.compacted_revision, Some(cut.store_hash));
        self.attached.clear();
        Ok(false)
    }

    /// Fails if the target lies in a period when the archiver was not sampling, and keys changed in that period.
    fn check_precision(&self, time_ms: i64, next: &Segment, cut: &Cut) -> Result<(), Error> {
        let (first, last) = (self.revision + 1, next.last_revision());
        if first > last || time_ms - cut.unchanged_until_ms <= cut.interval_ms + TOLERANCE_MS {
            return Ok(());
        }
        let (from, to) = (time::format(cut.unchanged_until_ms), time::format(next.time_ms));
        Err(Error::Fatal(format!(
            "the archiver was interrupted from {from} to {to}, so revisions {first} to {last} have no times; use \
             --to-revision, or a time outside that period"
        )))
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
