//! etcd's `Hash`: the CRC-32C of the whole database, bucket by bucket. The log position is excluded, so that
//! members with the same state have the same hash.

use super::crc::Checksum;
use super::export::{BUCKETS, Content, lease_value, leases_from};
use super::key_bucket;
use super::small_buckets;
use crate::mvcc::InOrder;
use crate::state::StateView;
use crc32c::crc32c_append;

/// The keys of the `meta` bucket that hold the log position.
const LOG_POSITION_KEYS: [&[u8]; 2] = [b"consistent_index", b"term"];

/// A hash that is computed in steps, whose size the caller chooses.
#[derive(Debug)]
pub struct FileHash {
    state: StateView,
    versions: InOrder<Checksum>,
    bucket: usize,
    is_named: bool,
    crc: u32,
}

impl FileHash {
    /// Starts hashing a state.
    pub fn begin(state: StateView) -> FileHash {
        let versions = state.mvcc.by_revision().summarized(key_bucket::checksum);
        FileHash { state, versions, bucket: 0, is_named: false, crc: 0 }
    }

    /// Hashes one bucket, or at most `looks_max` keys or changes of the `key` bucket. Returns the hash once
    /// it is complete.
    pub fn go_on(&mut self, looks_max: usize) -> Option<u32> {
        let Some((name, content)) = BUCKETS.get(self.bucket) else { return Some(self.crc) };
        let mut crc = self.crc;
        if !std::mem::replace(&mut self.is_named, true) {
            crc = crc32c_append(crc, name);
        }
        let mut add = |key: &[u8], value: &[u8]| crc = crc32c_append(crc32c_append(crc, key), value);
        match content {
            Content::Versions => {
                for (_, checksum) in self.versions.next_items(looks_max) {
                    crc = checksum.appended_to(crc);
                }
            }
            Content::Leases => {
                leases_from(&self.state, None)
                    .for_each(|lease| add(&lease.id.0.to_be_bytes(), &lease_value(lease)));
            }
            Content::Small(small) => {
                let entries = small_buckets::entries(*small, &self.state);
                let entries = entries.iter().filter(|(key, _)| !LOG_POSITION_KEYS.contains(&key.as_slice()));
                entries.for_each(|(key, value)| add(key, value));
            }
        }
        self.crc = crc;
        if !matches!(content, Content::Versions) || self.versions.is_done() {
            self.bucket += 1;
            self.is_named = false;
        }
        None
    }
}
