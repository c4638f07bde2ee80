//! Disk use and page cache eviction of a running member's data directory.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub(crate) fn is_on_tmpfs(dir: &Path) -> bool {
    // TMPFS_MAGIC in Linux's statfs(2).
    rustix::fs::statfs(dir).unwrap().f_type == 0x0102_1994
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
        // The benchmark also reads /proc, so it runs only on Linux. It must still compile for `--all-targets`.
        #[cfg(target_os = "linux")]
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    };
    for_each_file(dir, &mut evict).unwrap();
}

fn for_each_file(dir: &Path, visit: &mut impl FnMut(&File)) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let result = if path.is_dir() {
            for_each_file(&path, visit)
        } else if path.is_file() {
            File::open(&path).map(|file| visit(&file))
        } else {
            // `member/snap/db` is a socket, which cannot be opened.
            Ok(())
        };
        // The member may have deleted the entry since it was listed.
        result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}
