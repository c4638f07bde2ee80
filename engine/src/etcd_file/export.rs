//! Incrementally exports a state as an etcd snapshot file.
//!
//! The state is traversed twice in file order: once to count the pages, because the first page refers to the
//! last, and once to write them. Between chunks, memory holds only the view, a cursor, and the versions older
//! than the compacted revision that `ByRevision` has collected.

use super::key_bucket;
use super::protobuf;
use super::small_buckets::{self, Small};
use crate::bbolt::{PAGE_BYTES, Pages, TreeWriter, meta_pages, write_root};
use crate::ids::LeaseId;
use crate::lease::Lease;
use crate::mvcc::{ByRevision, RecordRef, Recount};
use crate::state::{MemoryDamage, StateView};
use prost::Message;
use std::vec::IntoIter;

/// The keys or changes examined per step, which takes less than a millisecond.
const KEYS_PER_STEP: usize = 1024;
/// A step ends once this much output is buffered.
const STEP_OUTPUT_BYTES: usize = 64 * 1024;
/// The number of leases written per step.
fn leases_per_step() -> usize {
    tunable!(BackupStepLeases, 1024)
}

/// An export in progress.
#[derive(Debug)]
pub struct Export {
    state: StateView,
    pass: Pass,
    /// The result of the counting pass, or `None` until that pass has finished.
    counted: Option<Counted>,
    damage: Option<MemoryDamage>,
    is_begun: bool,
    is_done: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Counted {
    root: u64,
    pages: u64,
}

/// One traversal of the state.
#[derive(Debug)]
struct Pass {
    pages: Pages,
    /// The current bucket, its tree, and the roots of the finished buckets.
    bucket: usize,
    tree: TreeWriter,
    roots: Vec<(&'static [u8], u64)>,
    records: ByRevision,
    /// Versions that were fetched but not yet written.
    found: IntoIter<RecordRef>,
    /// Recomputes the hash of the versions. `Some` only in the counting pass.
    recount: Option<Recount>,
    last_lease: Option<LeaseId>,
}

/// The kind of data in a bucket.
#[derive(Clone, Copy, Debug)]
pub(super) enum Content {
    Versions,
    Leases,
    Small(Small),
}

/// The buckets in ascending order of their names.
pub(super) const BUCKETS: [(&[u8], Content); 10] = [
    (b"alarm", Content::Small(Small::Alarm)),
    (b"auth", Content::Small(Small::Auth)),
    (b"authRoles", Content::Small(Small::Roles)),
    (b"authUsers", Content::Small(Small::Users)),
    (b"cluster", Content::Small(Small::Cluster)),
    (key_bucket::NAME, Content::Versions),
    (b"lease", Content::Leases),
    (b"members", Content::Small(Small::Members)),
    (b"members_removed", Content::Small(Small::Removed)),
    (b"meta", Content::Small(Small::Meta)),
];

impl Export {
    /// Starts an export of this state.
    pub fn new(state: StateView) -> Export {
        let pass = Pass::new(&state, Pages::counted(), Some(Recount::default()));
        Export { state, pass, counted: None, damage: None, is_begun: false, is_done: false }
    }

    /// The file's storage version, such as `3.7.0`.
    pub fn storage_version(&self) -> String {
        small_buckets::storage_version(&self.state)
    }

    /// Counts pages for a few milliseconds. Returns the length of the file in bytes once it is known.
    pub fn measure(&mut self) -> Option<u64> {
        for _ in 0..16 {
            if let Some(Counted { pages, .. }) = self.counted {
                return Some(pages * PAGE_BYTES as u64);
            }
            if let Some(root) = self.pass.step(&self.state) {
                self.counted = Some(Counted { root, pages: self.pass.pages.count() });
                self.damage = self.pass.recount.as_ref().and_then(|recount| self.state.damage(recount));
                self.pass = Pass::new(&self.state, Pages::written(), None);
            }
        }
        None
    }

    /// The memory corruption that `measure` detected, if any. The file is then not a valid backup.
    pub fn damage(&self) -> Option<MemoryDamage> {
        self.damage
    }

    /// The versions that are written next. `next_piece` stops at one that is not loaded.
    #[doc(hidden)]
    pub fn upcoming(&mut self) -> &mut [RecordRef] {
        self.pass.found.as_mut_slice()
    }

    /// Returns the next chunk of about `bytes` bytes, or `None` at the end. A large value can make a chunk
    /// longer, and the last may be shorter. Panics unless `measure` has finished.
    pub fn next_piece(&mut self, bytes: usize) -> Option<Vec<u8>> {
        let counted = self.counted.expect("a file is measured before it is written");
        let mut piece = Vec::new();
        if !std::mem::replace(&mut self.is_begun, true) {
            piece = meta_pages(counted.root, counted.pages);
        }
        while !self.is_done && piece.len() < bytes && !self.pass.needs_value() {
            if let Some(root) = self.pass.step(&self.state) {
                self.is_done = true;
                let written = Counted { root, pages: self.pass.pages.count() };
                assert_eq!(written, counted, "what was counted of a view is what is written of it");
            }
            piece.append(&mut self.pass.pages.take());
        }
        (!piece.is_empty()).then_some(piece)
    }
}

impl Pass {
    fn new(state: &StateView, pages: Pages, recount: Option<Recount>) -> Pass {
        Pass {
            pages,
            bucket: 0,
            tree: TreeWriter::default(),
            roots: Vec::new(),
            records: state.mvcc.by_revision(),
            found: Vec::new().into_iter(),
            recount,
            last_lease: None,
        }
    }

    /// Writes a batch of entries, or moves to the next bucket. Returns the root page once all buckets are
    /// written.
    fn step(&mut self, state: &StateView) -> Option<u64> {
        let Some((name, content)) = BUCKETS.get(self.bucket) else {
            return Some(write_root(&mut self.pages, &self.roots));
        };
        let is_filled = match content {
            Content::Versions => self.write_version_batch(),
            Content::Leases => self.write_lease_batch(state),
            Content::Small(small) => {
                for (key, value) in small_buckets::entries(*small, state) {
                    self.tree.put(&mut self.pages, &key, value.len(), |out| out.extend_from_slice(&value));
                }
                true
            }
        };
        if is_filled {
            let root = std::mem::take(&mut self.tree).finish(&mut self.pages);
            self.roots.push((name, root));
            self.bucket += 1;
        }
        None
    }

    /// Whether the next version's value must be loaded first. Always false in the counting pass, which needs
    /// only the lengths of values.
    fn needs_value(&self) -> bool {
        self.recount.is_none() && self.found.as_slice().first().is_some_and(|record| !record.is_loaded())
    }

    /// Writes a batch of versions. Returns true once all are written.
    fn write_version_batch(&mut self) -> bool {
        let mut key = Vec::new();
        // A version may be as large as the largest request, so buffer as few as possible.
        while self.pages.waiting_bytes() < STEP_OUTPUT_BYTES && !self.needs_value() {
            let Some(record) = self.found.next() else {
                if self.records.is_done() {
                    return true;
                }
                self.found =
                    self.records.next_records(tunable!(BackupStepVersions, KEYS_PER_STEP)).into_iter();
                return false;
            };
            self.recount.iter_mut().for_each(|recount| recount.add(&record));
            key.clear();
            key_bucket::put_key(&mut key, &record);
            let value_bytes = key_bucket::value_bytes(&record);
            self.tree.put(&mut self.pages, &key, value_bytes, |out| key_bucket::put_value(out, &record));
        }
        false
    }

    /// Writes a batch of leases. Returns true once all are written.
    fn write_lease_batch(&mut self, state: &StateView) -> bool {
        let mut written = 0;
        for lease in leases_from(state, self.last_lease).take(leases_per_step()) {
            let value = lease_value(lease);
            let key = lease.id.0.to_be_bytes();
            self.tree.put(&mut self.pages, &key, value.len(), |out| out.extend_from_slice(&value));
            self.last_lease = Some(lease.id);
            written += 1;
        }
        written < leases_per_step()
    }
}

/// The leases after `last`, in the byte order of their IDs, which puts negative IDs last.
pub(super) fn leases_from(state: &StateView, last: Option<LeaseId>) -> impl Iterator<Item = &Lease> {
    let is_positive = |lease: &&Lease| lease.id.0 > 0;
    let positive_after = match last {
        None => Some(LeaseId(0)),
        Some(id) => Some(id).filter(|id| id.0 > 0),
    };
    let negative_after = last.filter(|id| id.0 < 0);
    let positive = positive_after.map(|after| state.leases.iter_after(Some(after)).filter(is_positive));
    let negative = state.leases.iter_after(negative_after).take_while(|lease| lease.id.0 < 0);
    positive.into_iter().flatten().chain(negative)
}

/// etcd's `leasepb.Lease`.
pub(super) fn lease_value(lease: &Lease) -> Vec<u8> {
    let remaining_ttl_secs = lease.remaining_ttl_secs.unwrap_or(0);
    protobuf::Lease { id: lease.id.0, ttl_secs: lease.granted_ttl_secs, remaining_ttl_secs }.encode_to_vec()
}
