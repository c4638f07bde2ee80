//! The replicated state of leases: the grants and their attached keys.
//!
//! Leases are sorted by ID and stored in reference-counted chunks of a few hundred, so a view for a
//! background snapshot costs one pointer. After a view is taken, the first change copies the list of chunks
//! (2,000 pointers for a million leases, which takes tens of microseconds), and each chunk is copied on its
//! first change. A lease without keys costs about 60 bytes.
//!
//! The attached keys are derived state, an index of the live records' lease fields. They are therefore in
//! neither the view nor the hash, and are rebuilt from the records when a snapshot is loaded.

use super::attachments::{Attachments, LeaseKeys};
use super::granted::{BadLeases, Lease, check};
use crate::ids::Grant;
use crate::request::{LeaseId, RequestError};
use bytes::Bytes;
use itertools::{EitherOrBoth, Itertools};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A chunk splits in two above this size. 512 leases take 20 KiB, which is copied in a few microseconds.
fn chunk_leases_max() -> usize {
    tunable!(ChunkLeases, 512)
}

type Chunk = Vec<Lease>;
/// Chunks keyed by a lower bound on their IDs. A chunk is never empty, and its first ID may be above its key.
type Chunks = BTreeMap<LeaseId, Arc<Chunk>>;

/// All leases and their keys. Only `apply` changes it.
#[derive(Clone, Debug, Default)]
pub struct Lessor {
    chunks: Arc<Chunks>,
    len: usize,
    /// The total number of grants, which is also the number of the last one.
    grants: u64,
    hash: u128,
    attached: Attachments,
}

/// An immutable snapshot of the leases. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LeaseView {
    chunks: Arc<Chunks>,
    len: usize,
    grants: u64,
}

impl LeaseView {
    /// The leases in ascending order of id.
    pub fn iter(&self) -> impl Iterator<Item = &Lease> {
        self.chunks.values().flat_map(|chunk| chunk.iter())
    }

    /// The leases with an ID above `id`, or all leases for `None`. Use it to resume an iteration.
    pub fn iter_after(&self, id: Option<LeaseId>) -> impl Iterator<Item = &Lease> {
        let is_after = move |lease: &&Lease| id.is_none_or(|id| lease.id > id);
        let chunk = id.and_then(|id| self.chunks.range(..=id).next_back()).map(|(first, _)| *first);
        let chunks = chunk.map_or_else(|| self.chunks.range(..), |first| self.chunks.range(first..));
        chunks.flat_map(|(_, chunk)| chunk.iter()).filter(is_after)
    }

    /// The difference from `older`, in order of ID: new and changed leases, and a `Lease::removal` for each
    /// removed one.
    pub(crate) fn changes_since(&self, older: &LeaseView) -> Vec<Lease> {
        let pairs = self.unshared(older).merge_join_by(older.unshared(self), |new, old| new.id.cmp(&old.id));
        let change = |pair: EitherOrBoth<&Lease>| match pair {
            EitherOrBoth::Both(new, old) => (new != old).then_some(*new),
            EitherOrBoth::Left(new) => Some(*new),
            EitherOrBoth::Right(old) => Some(Lease::removal(old.id)),
        };
        pairs.filter_map(change).collect()
    }

    /// The leases in the chunks that are not shared with `other`.
    fn unshared<'a>(&'a self, other: &'a LeaseView) -> impl Iterator<Item = &'a Lease> {
        let is_shared =
            |first, chunk| other.chunks.get(first).is_some_and(|theirs| Arc::ptr_eq(chunk, theirs));
        self.chunks
            .iter()
            .filter(move |(first, chunk)| !is_shared(*first, *chunk))
            .flat_map(|(_, chunk)| chunk.iter())
    }

    /// The total number of grants ever made.
    pub fn grants(&self) -> u64 {
        self.grants
    }

    /// The number of leases.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl PartialEq for LeaseView {
    fn eq(&self, other: &LeaseView) -> bool {
        self.grants == other.grants && self.iter().eq(other.iter())
    }
}

impl Lessor {
    /// Builds a lessor from a snapshot's grant count and its leases, in ascending order of ID. The caller
    /// attaches the keys.
    pub fn from_leases(grants: u64, leases: impl IntoIterator<Item = Lease>) -> Result<Lessor, BadLeases> {
        let mut chunks = Chunks::new();
        let mut chunk = Chunk::new();
        let (mut len, mut hash, mut after) = (0, 0u128, None);
        for lease in leases {
            check(&lease, after, grants)?;
            after = Some(lease.id);
            len += 1;
            hash = hash.wrapping_add(lease.hash());
            if chunk.len() == chunk_leases_max() / 2 {
                chunks.insert(chunk[0].id, Arc::new(std::mem::take(&mut chunk)));
            }
            chunk.push(lease);
        }
        if !chunk.is_empty() {
            chunks.insert(chunk[0].id, Arc::new(chunk));
        }
        Ok(Lessor { chunks: Arc::new(chunks), len, grants, hash, attached: Attachments::default() })
    }

    /// Creates a lease. Fails with `LeaseExists` if the ID is taken. The proposing member has already
    /// replaced ID 0 and raised a TTL that is too small. Apply rejects a TTL that is too large before calling
    /// this.
    pub fn grant(&mut self, id: LeaseId, ttl_secs: i64) -> Result<Grant, RequestError> {
        assert!(id.0 != 0 && ttl_secs > 0, "granting lease {} with a TTL of {ttl_secs} s", id.0);
        if self.contains(id) {
            return Err(RequestError::LeaseExists);
        }
        self.grants += 1;
        let lease =
            Lease { id, grant_number: self.grants, granted_ttl_secs: ttl_secs, remaining_ttl_secs: None };
        self.insert(lease);
        Ok(lease.grant())
    }

    /// Removes a lease, and returns its keys in order. The caller deletes them in one revision. Fails with
    /// `LeaseNotFound`.
    pub fn revoke(&mut self, id: LeaseId) -> Result<Vec<Bytes>, RequestError> {
        Ok(self.end(id)?.iter_from(&[]).cloned().collect())
    }

    /// Like `revoke`, but does not copy the keys.
    pub(crate) fn end(&mut self, id: LeaseId) -> Result<LeaseKeys, RequestError> {
        if !self.contains(id) {
            return Err(RequestError::LeaseNotFound);
        }
        self.remove(id);
        Ok(self.attached.take(id))
    }

    /// The lease with this ID.
    pub fn get(&self, id: LeaseId) -> Option<&Lease> {
        let (_, chunk) = self.chunks.range(..=id).next_back()?;
        let position = chunk.binary_search_by_key(&id, |lease| lease.id).ok()?;
        Some(&chunk[position])
    }

    /// Whether a lease with this ID exists.
    pub fn contains(&self, id: LeaseId) -> bool {
        self.get(id).is_some()
    }

    /// Whether the lease created by this particular grant still exists.
    pub fn is_granted(&self, grant: Grant) -> bool {
        self.get(grant.lease).is_some_and(|lease| lease.grant() == grant)
    }

    /// Attaches a key to a lease. The lease must exist, and the key must already be detached from its
    /// previous lease.
    pub fn attach(&mut self, id: LeaseId, key: Bytes) {
        // I9
        assert!(self.contains(id), "key {key:?} attached to lease {}, which does not exist", id.0);
        self.attached.attach(id, key);
    }

    /// Detaches a key from a lease. Does nothing if it is not attached, because a revoke detaches the keys
    /// before it deletes them.
    pub fn detach(&mut self, id: LeaseId, key: &Bytes) {
        self.detach_key(id, key);
    }

    /// The memory used by the attached keys, in bytes.
    pub(crate) fn attachments_bytes(&self) -> u64 {
        self.attached.memory_bytes()
    }

    pub(crate) fn detach_key(&mut self, id: LeaseId, key: &[u8]) {
        self.attached.detach(id, key);
    }

    /// The keys of a lease, in order.
    pub fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Bytes> {
        self.attached(id).into_iter().flat_map(|keys| keys.iter_from(&[]))
    }

    /// The keys attached to a lease, or `None` if it has none.
    pub(crate) fn attached(&self, id: LeaseId) -> Option<&LeaseKeys> {
        self.attached.get(id)
    }

    /// Records a lease's remaining TTL, clamped between one second and its granted TTL. The lease must exist.
    pub fn checkpoint(&mut self, id: LeaseId, remaining_secs: i64) {
        self.update(id, |lease| {
            lease.remaining_ttl_secs = Some(remaining_secs.clamp(1, lease.granted_ttl_secs))
        });
    }

    /// Sets the grant number of `grant.lease` to `grant.number`, if that lease exists.
    pub(crate) fn renumber(&mut self, grant: Grant) {
        if self.contains(grant.lease) && grant.number > 0 {
            self.grants = self.grants.max(grant.number);
            self.update(grant.lease, |lease| lease.grant_number = grant.number);
        }
    }

    /// Clears the recorded remaining TTL, which restores the full TTL. The lease must exist.
    pub fn clear_remaining(&mut self, id: LeaseId) {
        self.update(id, |lease| lease.remaining_ttl_secs = None);
    }

    /// The leases in ascending order of id.
    pub fn iter(&self) -> impl Iterator<Item = &Lease> {
        self.chunks.values().flat_map(|chunk| chunk.iter())
    }

    /// The total number of grants ever made.
    pub fn grants(&self) -> u64 {
        self.grants
    }

    /// The number of leases.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The sum of the hashes of all leases, which is independent of the order of insertion.
    pub fn hash(&self) -> u128 {
        self.hash
    }

    /// Returns an immutable snapshot of the leases.
    pub fn view(&self) -> LeaseView {
        LeaseView { chunks: Arc::clone(&self.chunks), len: self.len, grants: self.grants }
    }

    fn insert(&mut self, lease: Lease) {
        let chunks = Arc::make_mut(&mut self.chunks);
        self.len += 1;
        self.hash = self.hash.wrapping_add(lease.hash());
        // A lease below all others joins the first chunk, whose key is lowered so that lookups find the
        // lease.
        let chunk_key = match chunks.range(..=lease.id).next_back() {
            Some((&first, _)) => first,
            None => {
                let chunk = chunks.pop_first().map_or_else(Arc::default, |(_, chunk)| chunk);
                chunks.insert(lease.id, chunk);
                lease.id
            }
        };
        let chunk = Arc::make_mut(chunks.get_mut(&chunk_key).expect("found or inserted above"));
        let position = chunk.partition_point(|other| other.id < lease.id);
        chunk.insert(position, lease);
        if chunk.len() > chunk_leases_max() {
            let upper = chunk.split_off(chunk.len() / 2);
            chunks.insert(upper[0].id, Arc::new(upper));
        }
    }

    fn remove(&mut self, id: LeaseId) {
        let chunks = Arc::make_mut(&mut self.chunks);
        let (&chunk_key, chunk) = chunks.range_mut(..=id).next_back().expect("the caller found the lease");
        let chunk = Arc::make_mut(chunk);
        let position = chunk.binary_search_by_key(&id, |lease| lease.id).expect("the caller found the lease");
        let lease = chunk.remove(position);
        self.len -= 1;
        self.hash = self.hash.wrapping_sub(lease.hash());
        if chunk.len() < chunk_leases_max() / 4 {
            merge_into_lower(chunks, chunk_key);
        }
    }

    fn update(&mut self, id: LeaseId, change: impl FnOnce(&mut Lease)) {
        let before = *self.get(id).expect("the caller checked that the lease exists");
        let mut after = before;
        change(&mut after);
        if after == before {
            return;
        }
        let (_, chunk) = Arc::make_mut(&mut self.chunks).range_mut(..=id).next_back().expect("found above");
        let chunk = Arc::make_mut(chunk);
        let position = chunk.binary_search_by_key(&id, |lease| lease.id).expect("found above");
        chunk[position] = after;
        self.hash = self.hash.wrapping_sub(before.hash()).wrapping_add(after.hash());
    }
}

/// Merges a small chunk into its predecessor if the result has room to spare, or removes it if it is empty.
/// Otherwise mass revocations would leave many chunks with a single lease.
fn merge_into_lower(chunks: &mut Chunks, chunk_key: LeaseId) {
    let small = &chunks[&chunk_key];
    if small.is_empty() {
        chunks.remove(&chunk_key);
        return;
    }
    let Some((&lower, neighbour)) = chunks.range(..chunk_key).next_back() else { return };
    if neighbour.len() + small.len() <= chunk_leases_max() / 2 {
        let small = chunks.remove(&chunk_key).expect("indexed above");
        Arc::make_mut(chunks.get_mut(&lower).expect("found above")).extend_from_slice(&small);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::RangeInclusive;

    fn sizes(lessor: &Lessor) -> Vec<usize> {
        lessor.chunks.values().map(|chunk| chunk.len()).collect()
    }

    fn grant(lessor: &mut Lessor, ids: RangeInclusive<i64>) {
        for id in ids {
            lessor.grant(LeaseId(id), 10).expect("a new id");
        }
    }

    fn revoke(lessor: &mut Lessor, ids: RangeInclusive<i64>) {
        for id in ids {
            lessor.revoke(LeaseId(id)).expect("it is there");
        }
    }

    #[test]
    fn full_chunks_split_and_small_chunks_merge() {
        let mut lessor = Lessor::default();
        assert!(lessor.is_empty() && lessor.view().is_empty());
        grant(&mut lessor, 1..=512);
        assert_eq!(sizes(&lessor), [512]);
        grant(&mut lessor, 513..=513);
        assert_eq!(sizes(&lessor), [256, 257]);
        let loaded = Lessor::from_leases(lessor.grants(), lessor.iter().copied()).expect("they are in order");
        assert_eq!(loaded.view(), lessor.view(), "equality ignores the chunk layout");
        assert_eq!(sizes(&loaded), [256, 256, 1], "loaded chunks are half full");

        revoke(&mut lessor, 1..=128);
        assert_ne!(loaded.view(), lessor.view());
        revoke(&mut lessor, 257..=385);
        assert_eq!(sizes(&lessor), [128, 128]);
        revoke(&mut lessor, 386..=386);
        assert_eq!(sizes(&lessor), [255]);
        assert!(!lessor.is_empty() && !lessor.view().is_empty());
        revoke(&mut lessor, 129..=256);
        revoke(&mut lessor, 387..=513);
        assert_eq!(sizes(&lessor), []);
        assert!(lessor.is_empty() && lessor.view().is_empty());
    }

    #[test]
    fn chunks_do_not_merge_if_result_is_too_large() {
        let mut lessor = Lessor::default();
        grant(&mut lessor, 1..=513);
        revoke(&mut lessor, 257..=387);
        assert_eq!(sizes(&lessor), [256, 126]);
    }
}
