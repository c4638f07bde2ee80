//! `--wal-dir`: a separate WAL directory, possibly on another disk. The data directory links to it, so a member finds
//! its WAL regardless of its flags.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

/// What the link is called, as the directory is without one.
const NAME: &str = "wal";
/// `detcd recover` keeps the old WAL, and puts the new one in a subdirectory whose name begins with this.
#[doc(hidden)]
pub const RECOVERED_PREFIX: &str = "recovered-";

/// Whether a directory is where a log is to be.
pub(super) fn is_of_a_log(path: &Path) -> bool {
    path.ends_with(NAME)
}

/// Makes a directory, and a link to it.
///
/// # Errors
/// Something is in it, which may be the log of another member.
pub(super) fn make(dir: &Path, link: &Path) -> io::Result<()> {
    let missing = count_missing(dir);
    for made in [Some(dir), link.parent()].into_iter().flatten() {
        DirBuilder::new().recursive(true).mode(0o700).create(made)?;
    }
    let dir = dir.canonicalize()?;
    if let Some(entry) = fs::read_dir(&dir)?.next() {
        let problem = format!(
            "{} (--wal-dir) is not empty: it contains {}; empty it, use another directory, or run `detcd recover join`",
            dir.display(),
            entry?.path().display()
        );
        return Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, problem));
    }
    // Its own name, and those of the directories that were made for it.
    for above in dir.ancestors().skip(1).take(missing.max(1)) {
        File::open(above)?.sync_all()?;
    }
    symlink(dir, link)
}

/// How many directories are to be made for this one to be there, itself included.
fn count_missing(dir: &Path) -> usize {
    dir.ancestors().take_while(|above| !above.as_os_str().is_empty() && !above.exists()).count()
}

/// What a link in a directory leads to does not go with that directory: removes what is there.
pub(super) fn empty_linked(dir: &Path) -> io::Result<()> {
    let link = dir.join(NAME);
    if !link.is_symlink() {
        return Ok(());
    }
    for entry in fs::read_dir(link)? {
        fs::remove_file(entry?.path())?;
    }
    Ok(())
}

/// Where the log of a member is, if that is not where it is to be: one that was begun stays where it is.
pub fn found_elsewhere(data_dir: &Path, wal_dir: &Path) -> Option<PathBuf> {
    let found = data_dir.join("member").join(NAME).canonicalize().ok()?;
    let is_recovered =
        found.file_name().is_some_and(|name| name.to_string_lossy().starts_with(RECOVERED_PREFIX));
    let is_there = |wal_dir: PathBuf| found == wal_dir || is_recovered && found.parent() == Some(&wal_dir);
    (!wal_dir.canonicalize().is_ok_and(is_there)).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names of all of them are synced: after a loss of power the log would not be found.
    #[test]
    fn all_directories_that_a_log_needs_are_counted() {
        let above = tempfile::tempdir().expect("a directory");
        assert_eq!(count_missing(above.path()), 0);
        assert_eq!(count_missing(&above.path().join("a")), 1);
        assert_eq!(count_missing(&above.path().join("a/b/c")), 3);
        assert_eq!(count_missing(Path::new("not-there/log")), 2, "from where the member runs");
    }
}
