//! Gives the files that a command creates as root to the user that runs the member.

use rustix::fs::{CWD, Dir, Mode, OFlags, openat};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

/// The user and group of a member's files, if this process is root and they are another's.
#[derive(Clone, Copy, Debug)]
pub struct Owner(Option<(u32, u32)>);

impl Owner {
    /// The first owner of these paths who is not root.
    pub fn of(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Owner {
        let mut owners = paths
            .into_iter()
            .filter_map(|path| fs::metadata(path).ok())
            .map(|found| (found.uid(), found.gid()));
        Owner(owners.find(|(user, _)| *user != 0 && rustix::process::geteuid().is_root()))
    }

    /// For a directory that may not exist yet. Its parent counts if that is empty or is a data directory itself.
    pub(crate) fn of_new(dir: &Path) -> Owner {
        // An interrupted restore may have created the directory.
        let is_own = |name: &OsStr| name == "lost+found" || Some(name) == dir.file_name();
        let is_data_dir = |parent: &&Path| {
            let is_empty = |entries: fs::ReadDir| entries.flatten().all(|entry| is_own(&entry.file_name()));
            parent.join("member").exists() || fs::read_dir(parent).is_ok_and(is_empty)
        };
        Owner::of([dir].into_iter().chain(dir.parent().filter(is_data_dir)))
    }

    pub(crate) fn user(self) -> Option<u32> {
        self.0.map(|(user, _)| user)
    }

    /// Gives it what root owns of a data directory, including a linked WAL directory that is already this owner's.
    pub fn take_data_dir(self, dir: &Path) -> Result<(), String> {
        let wal = dir.join("member/wal").canonicalize().ok().filter(|wal| Owner::of([wal]).0 == self.0);
        let parts: [PathBuf; 3] = ["member", "fixtures", "standby"].map(|part| dir.join(part));
        wal.iter().chain(&parts).try_for_each(|part| self.take(part, true))?;
        self.take(dir, false)
    }

    /// Does nothing if the path is missing.
    pub(crate) fn take(self, path: &Path, is_recursive: bool) -> Result<(), String> {
        let Some(owner) = self.0 else { return Ok(()) };
        match change_owner(CWD, path, owner, is_recursive) {
            // Root cannot change owners in some containers and on NFS, where the member is root too.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                eprintln!("warning: cannot give {} to user {}: {error}", path.display(), owner.0);
                Ok(())
            }
            changed => changed
                .map_err(|error| format!("cannot give {} to user {}: {error}", path.display(), owner.0)),
        }
    }
}

/// Follows no link, because the new owner can write to these directories and could point one at any file.
fn change_owner(
    parent: BorrowedFd<'_>,
    name: &Path,
    (user, group): (u32, u32),
    is_recursive: bool,
) -> io::Result<()> {
    let file =
        match openat(parent, name, OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()) {
            Err(Errno::LOOP | Errno::NOENT) => return Ok(()),
            #[cfg(target_os = "linux")]
            Err(Errno::NXIO) => return change_socket_owner(parent, name, (user, group)),
            opened => File::from(opened?),
        };
    let found = file.metadata()?;
    if found.is_dir() && is_recursive {
        for entry in Dir::read_from(&file)? {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." {
                change_owner(file.as_fd(), name.as_ref(), (user, group), true)?;
            }
        }
    }
    if found.uid() == 0 && (found.is_dir() || found.nlink() == 1) {
        fchown(&file, Some(user), Some(group))?;
        file.sync_all()?;
    }
    Ok(())
}

/// A socket cannot be opened for I/O, so only a sync of its file system makes the change durable.
#[cfg(target_os = "linux")]
fn change_socket_owner(parent: BorrowedFd<'_>, name: &Path, (user, group): (u32, u32)) -> io::Result<()> {
    use rustix::fs::{AtFlags, Gid, Uid, chownat};
    let file =
        File::from(openat(parent, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?);
    let found = file.metadata()?;
    if found.uid() == 0 && found.nlink() == 1 {
        chownat(&file, "", Some(Uid::from_raw(user)), Some(Gid::from_raw(group)), AtFlags::EMPTY_PATH)?;
        rustix::fs::syncfs(parent)?;
    }
    Ok(())
}
