//! Turns copy-on-write off for a member's files.
//!
//! The WAL's segments and the reserve are preallocated, so that a write succeeds on a full volume. With
//! btrfs's copy-on-write, only the first write to a block would use the preallocated space, and an overwrite
//! would need a new block.

use std::path::Path;

/// Disables copy-on-write for files that are later created in `dir`, if it is on btrfs.
#[cfg(target_os = "linux")]
pub(super) fn request(dir: &Path) {
    use rustix::fs::{IFlags, fstatfs, ioctl_getflags, ioctl_setflags};
    const BTRFS_MAGIC: u32 = 0x9123_683e;
    let set = || -> std::io::Result<()> {
        let dir = std::fs::File::open(dir)?;
        if fstatfs(&dir)?.f_type as u32 == BTRFS_MAGIC {
            let flags = ioctl_getflags(&dir)?;
            if !flags.contains(IFlags::NOCOW) {
                ioctl_setflags(&dir, flags | IFlags::NOCOW)?;
            }
        }
        Ok(())
    };
    if let Err(error) = set() {
        tracing::warn!(dir = %dir.display(), %error, "cannot turn copy-on-write off, so a full volume may stop the member");
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn request(_: &Path) {}
