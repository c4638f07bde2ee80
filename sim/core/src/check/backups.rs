//! Checks that a backup holds a past state of its member, no older than the backup request.
//!
//! The file's `HashKV` is compared with the hash that the reference model computes from the event log.
//! `run/restoration.rs` checks clusters that are restored from a backup.

use super::promise::Promise;
use super::reference_history::ReferenceHistory;
use crate::saved_file::SavedFile;
use detcd_engine::etcd_file::HashKv;
use detcd_engine::membership::InitialCluster;
use sha2::{Digest, Sha256};

/// Checks one backup file and returns its latest revision.
///
/// # Errors
/// Returns a description of the violation.
pub fn check(file: &SavedFile, reference: &ReferenceHistory) -> Result<i64, String> {
    let broken = |how: String| Err(Promise::Backups.broken(how));
    let (pages, checksum) = file.parts();
    if Sha256::digest(pages).as_slice() != checksum {
        return broken(format!("the checksum of a file of {} bytes is wrong", file.bytes.len()));
    }
    let contents = file.contents()?;
    let (revision, compacted) = (contents.revision(), contents.compacted_revision());
    if !(file.revision_before..=reference.head()).contains(&revision) {
        return broken(format!(
            "the file ends at revision {revision}; its member was at {} before it was asked, the last of all is {}",
            file.revision_before,
            reference.head()
        ));
    }
    let cluster = InitialCluster::new("saved", [vec!["http://10.0.0.1:2380".to_owned()]]);
    let state = contents.into_state(&cluster).map_err(|why| Promise::Backups.broken(why))?;
    let mut expected = reference.store_at(revision);
    if compacted > 0 {
        expected.compact(compacted).expect("it was reached");
    }
    for at in [revision, i64::midpoint(revision, compacted.max(1))] {
        let found = HashKv::begin(state.store().current(), at).map(|hash| hash.finish().crc);
        if found != Ok(expected.hash(at)) {
            return broken(format!(
                "the hash of revision {at} is {found:?} in the file, and {} by the event log, compacted at {compacted}",
                expected.hash(at)
            ));
        }
    }
    Ok(revision)
}
