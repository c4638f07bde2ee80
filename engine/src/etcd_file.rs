//! etcd's on-disk representation of the state, which its hashes and snapshot files are built from.
//!
//! etcd's database is a bbolt file with one bucket for each part of the state: `key_bucket` has every version
//! of every key, `users` the three auth buckets, and `small_buckets` the rest except leases. `export` and
//! `import` convert between a state and such a file. `hash_kv` hashes the versions and `file_hash` all
//! buckets. `log` reads etcd's WAL. `metadata` and `rewrite` roll a file forward, for point-in-time restore.

mod compaction;
mod crc;
mod export;
mod file_hash;
mod hash_kv;
mod import;
mod key_bucket;
mod log;
mod metadata;
mod protobuf;
mod rewrite;
mod small_buckets;
#[cfg(test)]
mod tests;
mod users;
mod value_lookup;
mod value_pass;

#[doc(hidden)]
pub use compaction::{Compaction, CompactionScan};
pub use export::Export;
pub use file_hash::FileHash;
pub use hash_kv::{HashKv, KvHash};
pub use import::{Contents, ImportError};
pub use log::EtcdLog;
#[doc(hidden)]
pub use metadata::{BucketKey, Metadata};
#[doc(hidden)]
pub use rewrite::Rewrite;
#[doc(hidden)]
pub use value_lookup::ValueLookup;
#[doc(hidden)]
pub use value_pass::ValuePass;

/// A key-value pair in a bucket.
type Entry = (Vec<u8>, Vec<u8>);
