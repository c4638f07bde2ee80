//! Rebuilds the state of a manifest with unreadable index runs, from the readable runs and a backup.
//!
//! Each run holds the changes of a range of revisions. If the backup's revision is in or after the range of
//! the corrupt runs, the backup determines which versions exist up to that revision, because a lost run may
//! have held the deletion of a key that an older run still has.

use super::{Reader, apply_lease_changes};
use crate::command::{Command, decode_entry};
use crate::ids::LeaseId;
use crate::lease::Lease;
use crate::mvcc::{External, Merge, RecordRef, ValueFile, Version};
use crate::raft::LogEntry;
use crate::request::{PutRequest, PutValue, Txn, TxnOp};
use crate::snapshot::{SnapshotError, SnapshotMeta};
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The TTL for a lease that is known only from its keys.
const UNKNOWN_TTL_SECS: i64 = 60;

/// The readable contents of a manifest's runs, oldest first.
#[derive(Debug, Default)]
pub struct Reindex {
    runs: Vec<Run>,
}

#[derive(Debug)]
struct Run {
    entries: Merge,
    lease_changes: Vec<Lease>,
    is_intact: bool,
}

/// How close a rebuilt state is to the one that the manifest describes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fidelity {
    /// The state hash matches the manifest's.
    Verified,
    /// No key change is missing, but the hash cannot confirm that, because the leases or the compacted
    /// revision differ.
    Unverified,
    /// Changes in these revisions may be missing.
    Gap(RangeInclusive<i64>),
}

impl Reindex {
    pub(crate) fn add_run(&mut self, entries: Merge, lease_changes: Vec<Lease>, is_intact: bool) {
        self.runs.push(Run { entries, lease_changes, is_intact });
    }

    /// Builds the state. It has no index runs, and the values taken from `backup` are in none of its files. A
    /// backup that is compacted beyond the manifest's revision is ignored.
    ///
    /// # Errors
    /// The manifest is corrupt, or the backup is from a different history.
    pub fn finish(
        self,
        mut manifest: Reader,
        values: Vec<ValueFile>,
        backup: Option<&State>,
    ) -> Result<(SnapshotMeta, State, Fidelity), SnapshotError> {
        let fail = |problem: String| SnapshotError { at: 0, problem };
        let (Some(header), Some(files), Some(end)) =
            (&mut manifest.header, &mut manifest.files, &manifest.end)
        else {
            return Err(fail("truncated before the last section".to_owned()));
        };
        let (revision, hash) = (header.revision, end.hash);
        let (first, last) = self.damaged_revisions(revision).map_err(fail)?.into_inner();
        let backup = backup.filter(|backup| backup.mvcc.compacted_revision() <= revision);
        let keys = backup.filter(|backup| first <= last && backup.mvcc.revision() >= first);
        let backed_up = keys.map_or(0, |backup| backup.mvcc.revision().min(revision));
        manifest.records = self.versions(keys, backed_up, files.next_address).map_err(fail)?;
        files.next_address += keys.map_or(0, |backup| backup.values().next_address);

        let (gap, compacted) = (first.max(backed_up + 1)..=last, header.compacted_revision);
        header.compacted_revision = match gap.is_empty() {
            true => compacted.max(keys.map_or(-1, |backup| backup.mvcc.compacted_revision())),
            // A history with a gap is invalid, so compact all of it.
            false => revision,
        };
        let is_comparable = header.lease_grants == 0 && header.compacted_revision == compacted;
        let attached = attached_leases(manifest.records.clone()).map_err(fail)?;
        // A backup that covers the corrupt runs also shows which leases ended in their revisions.
        let has_ended = |id: LeaseId| {
            gap.is_empty()
                && !attached.contains(&id)
                && keys.is_some_and(|backup| !backup.leases.contains(id))
        };
        let mut leases = self.leases(backup.filter(|_| header.lease_grants > 0), has_ended);
        apply_lease_changes(&mut leases, manifest.leases.clone());
        for id in attached {
            let unknown =
                Lease { id, grant_number: 1, granted_ttl_secs: UNKNOWN_TTL_SECS, remaining_ttl_secs: None };
            leases.entry(id).or_insert(unknown);
        }
        manifest.leases.iter_mut().for_each(|change| *change = *leases.get(&change.id).unwrap_or(change));
        (manifest.flushed_leases, manifest.skips_hash) = (leases, true);

        let (meta, state) = manifest.finish_paged(values, Vec::new())?;
        let fidelity = match (state.hash() == hash, gap.is_empty()) {
            (true, _) => Fidelity::Verified,
            (false, false) => Fidelity::Gap(gap),
            (false, true) if is_comparable && keys.is_some() => {
                return Err(fail("the backup's keys do not have the hash of the checkpoint".to_owned()));
            }
            (false, true) => Fidelity::Unverified,
        };
        Ok((meta, state, fidelity))
    }

    /// The revisions between the intact runs that precede and follow the corrupt ones.
    fn damaged_revisions(&self, revision: i64) -> Result<RangeInclusive<i64>, String> {
        let (mut first, mut last) = (2, revision);
        for run in self.runs.iter().take_while(|run| run.is_intact) {
            run.entries.clone().for_each_version(|version| first = first.max(version.position().0 + 1))?;
        }
        for run in self.runs.iter().rev().take_while(|run| run.is_intact) {
            run.entries.clone().for_each_version(|version| last = last.min(version.position().0 - 1))?;
        }
        Ok(first..=last)
    }

    /// Merges the backup's versions up to `backed_up`, with their addresses offset by `address`, and the
    /// runs' later versions.
    fn versions(&self, backup: Option<&State>, backed_up: i64, address: u64) -> Result<Merge, String> {
        let (mut merged, mut conflict) = (Merge::default(), None);
        for run in &self.runs {
            run.entries.clone().for_each_version(|version| {
                let (position, hash) = (version.position(), version.hash());
                if position.0 > backed_up {
                    return merged.push(version.to_record());
                }
                let theirs = backup.and_then(|backup| backup.mvcc.current().kept_put(version.key, position));
                conflict = conflict.or(theirs.filter(|theirs| theirs.hash() != hash).map(|_| position.0));
            })?;
        }
        if let Some(revision) = conflict {
            return Err(format!("the backup and the member differ at revision {revision}"));
        }
        let theirs = backup.into_iter().flat_map(|backup| backup.mvcc.current().versions_from(&[]));
        for record in theirs.filter(|record| record.mod_revision() <= backed_up) {
            merged.push(match record.external() {
                Some(external) => {
                    let moved = External { address: address + external.address, ..external };
                    RecordRef::stub(record.header(), record.key(), moved)
                }
                None => record,
            });
        }
        Ok(merged)
    }

    /// Collects the leases. A lease whose revocation was lost is restored without keys, and later expires.
    fn leases(
        &self,
        backup: Option<&State>,
        has_ended: impl Fn(LeaseId) -> bool,
    ) -> BTreeMap<LeaseId, Lease> {
        // A backup has no grant numbers, so use 1 as a placeholder.
        let theirs = backup.into_iter().flat_map(|backup| backup.leases.iter());
        let mut leases: BTreeMap<_, _> =
            theirs.map(|lease| (lease.id, Lease { grant_number: 1, ..*lease })).collect();
        for run in &self.runs {
            apply_lease_changes(&mut leases, run.lease_changes.clone());
            if !run.is_intact {
                leases.retain(|id, _| !has_ended(*id));
            }
        }
        leases
    }
}

/// The leases of each key's newest version.
fn attached_leases(records: Merge) -> Result<BTreeSet<LeaseId>, String> {
    let (mut leases, mut key, mut lease) = (BTreeSet::new(), Vec::new(), LeaseId(0));
    records.for_each_version(|version: &Version<'_>| {
        if version.key != key {
            leases.insert(lease);
            version.key.clone_into(&mut key);
        }
        lease = version.header.lease;
    })?;
    leases.insert(lease);
    leases.remove(&LeaseId(0));
    Ok(leases)
}

/// Sets the grant numbers of an unverified state to those in the entry's lease expiries. The rebuilt numbers
/// may differ from the original ones, in which case the expiries would have no effect.
pub fn adopt_grants(state: &mut State, entry: &LogEntry) {
    for proposal in decode_entry(entry.data.clone()).unwrap_or_default() {
        if let Command::LeaseExpire(grants) = proposal.command {
            grants.into_iter().for_each(|grant| state.leases.renumber(grant));
        }
    }
}

/// Whether an entry could have made this change, regardless of the preceding state.
pub fn may_have_made(entry: &LogEntry, change: &RecordRef) -> bool {
    decode_entry(entry.data.clone()).unwrap_or_default().iter().any(|proposal| match &proposal.command {
        Command::Put(put) => may_put(put, change),
        Command::DeleteRange(delete) => change.is_tombstone() && delete.range.contains(change.key()),
        Command::Txn(txn) => may_write(txn, change),
        Command::LeaseRevoke(_) | Command::LeaseExpire(_) => change.is_tombstone(),
        _ => false,
    })
}

fn may_put(put: &PutRequest, change: &RecordRef) -> bool {
    let has_value = || match &put.value {
        PutValue::Set(value) if change.is_loaded() => value == change.value(),
        PutValue::Set(value) => change.with_value(value).is_some(),
        PutValue::Keep => true,
    };
    put.key == change.key() && !change.is_tombstone() && has_value()
}

fn may_write(txn: &Txn, change: &RecordRef) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        TxnOp::Put(put) => may_put(put, change),
        TxnOp::DeleteRange(delete) => change.is_tombstone() && delete.range.contains(change.key()),
        TxnOp::Txn(nested) => may_write(nested, change),
        TxnOp::Range(_) => false,
    })
}
