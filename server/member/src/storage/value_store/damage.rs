//! Tracks known corruption in the value files, and defines the error for a value that could not be repaired.

use super::lock;
use crate::disk::DiskError;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::time::Time;
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// The maximum number of unreadable values to track. This bounds memory use and retries when a whole disk is
/// unreadable.
const VERSIONS_MAX: usize = 4096;
/// The maximum length of a key in an error message.
const KEY_BYTES_MAX: usize = 256;

/// Recovers values from other sources after a read has failed.
pub(crate) trait Repair: Send + Sync + fmt::Debug {
    /// Loads as many of the stubs as possible. The error describes the first one that could not be loaded.
    fn recover<'a>(self: Arc<Self>, stubs: Vec<&'a mut RecordRef>) -> BoxFuture<'a, Result<(), Unreadable>>;

    /// Reports a corrupt value file, so that it is rewritten.
    fn file_is_corrupt(self: Arc<Self>, number: u64, error: &DiskError);
}

/// The reason why a value could not be loaded. Later variants are more informative and take precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    /// No member has an intact copy.
    Lost,
    /// A member that may have a copy runs a release too old to serve it.
    OlderPeer,
    /// A member that may have a copy did not respond.
    Unavailable,
    /// This member is behind, and a peer has compacted the value.
    CompactedByPeer,
    /// This member compacted the value after the view was taken.
    Compacted,
}

/// A value that could not be loaded.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) struct Unreadable {
    pub(crate) stub: RecordRef,
    pub(crate) verdict: Verdict,
}

impl Unreadable {
    pub(crate) fn of(error: &DiskError) -> Option<&Unreadable> {
        error.cause.get_ref()?.downcast_ref()
    }
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, revision) = (self.stub.key(), self.stub.mod_revision());
        let (shown, ellipsis) =
            if key.len() > KEY_BYTES_MAX { (&key[..KEY_BYTES_MAX], "...") } else { (key, "") };
        write!(f, "the value of key \"{}{ellipsis}\" at revision {revision} ", shown.escape_ascii())?;
        f.write_str(match self.verdict {
            Verdict::Lost => {
                "is corrupt, and no member can supply it; overwrite or delete the key without prev_kv and compact, or, \
                 if writes fail too, stop the member and run `detcd util salvage` (see docs/storage.md#corruption)"
            }
            Verdict::OlderPeer => {
                "is corrupt on this member, and the members that may have it run an older release; upgrade one of them, \
                 or replace this member"
            }
            Verdict::Unavailable => "cannot be read, and no other member has supplied it yet; retry, or use another member",
            Verdict::CompactedByPeer => "cannot be read, and the other members have compacted it",
            Verdict::Compacted => "was compacted while this request was running; retry, and read the response without pauses",
        })
    }
}

#[derive(Debug, Default)]
struct Known {
    files: BTreeSet<u64>,
    /// The unreadable values, keyed by revision and sub-revision, each with the time of its first failed
    /// read.
    versions: BTreeMap<(i64, u32), (RecordRef, Time)>,
    /// The lost value that is blocking the apply loop.
    blocking: Option<RecordRef>,
}

/// The corrupt files that have not been rewritten yet, and their values that could not be fetched from a
/// peer.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    known: Mutex<Known>,
    /// Whether `known.versions` is non-empty, so that the request path needs no lock.
    has_versions: AtomicBool,
    /// Set if startup needed a parity file to read an index run.
    pub(crate) has_corrupt_run: AtomicBool,
}

impl Damage {
    /// Records a corrupt file. Returns `true` if it was not already recorded.
    pub(crate) fn add_file(&self, number: u64) -> bool {
        lock(&self.known).files.insert(number)
    }

    pub(crate) fn files(&self) -> BTreeSet<u64> {
        lock(&self.known).files.clone()
    }

    pub(crate) fn remove_file(&self, number: u64) {
        lock(&self.known).files.remove(&number);
    }

    /// Records an unreadable value, and returns the time of its first failure.
    pub(crate) fn add_version(&self, stub: &RecordRef, now: Time) -> Time {
        let versions = &mut lock(&self.known).versions;
        if versions.len() < VERSIONS_MAX {
            versions.entry(stub.position()).or_insert_with(|| (stub.clone(), now));
        }
        self.has_versions.store(true, Ordering::Relaxed);
        versions.get(&stub.position()).map_or(Time::ZERO, |(_, since)| *since)
    }

    pub(crate) fn remove_version(&self, position: (i64, u32)) {
        let versions = &mut lock(&self.known).versions;
        versions.remove(&position);
        self.has_versions.store(!versions.is_empty(), Ordering::Relaxed);
    }

    pub(crate) fn versions(&self) -> Vec<RecordRef> {
        lock(&self.known).versions.values().map(|(stub, _)| stub.clone()).collect()
    }

    pub(crate) fn version_count(&self) -> usize {
        lock(&self.known).versions.len()
    }

    /// Whether the member has values that it can neither read nor fetch from a peer. Such a member is called
    /// *damaged*.
    pub(crate) fn has_versions(&self) -> bool {
        self.has_versions.load(Ordering::Relaxed)
    }

    /// Returns the lost value that is blocking the apply loop, if any.
    pub(crate) fn blocking_value(&self) -> Option<RecordRef> {
        lock(&self.known).blocking.clone().filter(|_| self.has_versions())
    }

    pub(crate) fn set_blocking_value(&self, stub: Option<RecordRef>) {
        lock(&self.known).blocking = stub;
    }
}
