//! Ties an archive to one history of its cluster.
//!
//! A member that goes back to a copy of its directory keeps its identity, and reuses revisions for other changes. Each segment
//! therefore has the hashes of the newest cut, and the archiver compares them with the cluster's before it continues.

use crate::format::{self, Anchor, Segment};
use crate::source::Sample;

pub(crate) fn salted(fingerprint: u64, bytes: &[u8]) -> [u8; 8] {
    let sum = format::checksum(&[&fingerprint.to_le_bytes(), bytes].concat());
    *sum.first_chunk().expect("SHA-256 has 32 bytes")
}

fn for_members(sample: &Sample, hash: &[u8]) -> Vec<u64> {
    sample.fingerprints.iter().map(|member| u64::from_le_bytes(salted(*member, hash))).collect()
}

fn at(revision: i64, sample: &Sample, (store_hash, live_hash): (&[u8], &[u8])) -> Anchor {
    let (store_hashes, live_hashes) = (for_members(sample, store_hash), for_members(sample, live_hash));
    Anchor { revision, compacted_revision: sample.compacted_revision, store_hashes, live_hashes }
}

/// `None` if the member's release reports no live hash.
pub(crate) fn of(sample: &Sample) -> Option<Anchor> {
    Some(at(sample.revision, sample, (&sample.store_hash, sample.live_hash.as_ref()?)))
}

/// The past revision that `check` needs in its sample.
pub(crate) fn revision(last: &Segment) -> i64 {
    last.anchor.as_ref().map_or(last.last_revision(), |anchor| anchor.revision)
}

/// Returns the anchor with which to continue, or the revision up to which the cluster has had another history.
pub(crate) fn check(last: &Segment, sample: &Sample) -> Result<Option<Anchor>, i64> {
    let Some((store_hash, live_hash)) = &sample.past_hashes else { return Ok(None) };
    let found = at(revision(last), sample, (store_hash, live_hash));
    let overlap = |left: &[u64], right: &[u64]| left.iter().any(|hash| right.contains(hash));
    let is_same = match (&last.anchor, &last.cut) {
        // The store hash also covers the changes that were overwritten, but depends on the compacted revision.
        (Some(anchor), _) if anchor.compacted_revision == sample.compacted_revision => {
            overlap(&anchor.store_hashes, &found.store_hashes)
        }
        (Some(anchor), _) => overlap(&anchor.live_hashes, &found.live_hashes),
        (None, Some(cut)) if cut.compacted_revision == sample.compacted_revision && !last.is_encrypted() => {
            cut.store_hash == store_hash
        }
        (None, _) => true,
    };
    if is_same { Ok(Some(found)) } else { Err(found.revision) }
}

/// Whether the cluster has undone a compaction that the archive has recorded.
pub(crate) fn is_compacted_further(last: &Segment, sample: &Sample) -> bool {
    let of_cut = last.cut.as_ref().map(|cut| cut.compacted_revision);
    of_cut.or(last.anchor.as_ref().map(|anchor| anchor.compacted_revision)) > Some(sample.compacted_revision)
}
