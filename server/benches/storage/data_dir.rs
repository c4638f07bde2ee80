//! Disk use and page cache eviction of a running member's data directory.

use rustix::fs::{Advice, fadvise, statfs};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// From statfs(2).
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

pub(crate) fn is_on_tmpfs(dir: &Path) -> bool {
    statfs(dir).unwrap().f_type == TMPFS_MAGIC
}

/// Counts blocks, as `du` does, because files can be sparse or preallocated.
pub(crate) fn allocated_bytes(dir: &Path) -> u64 {
    let mut bytes = 0;
    for_each_file(dir, &mut |file| bytes += file.metadata().unwrap().blocks() * 512).unwrap();
    bytes
}

/// Evicts every file from the page cache, except for the pages that a process has mapped.
pub(crate) fn evict(dir: &Path) {
    let mut evict = |file: &File| {
        // Dirty pages are not evicted.
        file.sync_data().unwrap();
        fadvise(file, 0, None, Advice::DontNeed).unwrap();
    };
    for_each_file(dir, &mut evict).unwrap();
}

fn for_each_file(dir: &Path, visit: &mut impl FnMut(&File)) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let result = if path.is_dir() {
            for_each_file(&path, visit)
        } else {
            File::open(&path).map(|file| visit(&file))
        };
        // The member may have deleted the entry since it was listed.
        result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}
