//! `--wal-dir`: a separate WAL directory, possibly on another disk. The data directory links to it, so a
//! member finds its WAL regardless of its flags.
//!
//! A copy of the data directory has the same link. The WAL directory therefore records which data directory
//! last used it, and has its own lock.

use super::held_dir::HeldDir;
use super::{ReadIdentity, durable};
use detcd_engine::ids::Incarnation;
use detcd_engine::wal::HEADER_BYTES;
use detcd_engine::wal::repair::intact_header;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

/// The name of the symlink, which is also the name of the WAL directory without `--wal-dir`.
const NAME: &str = "wal";
/// A file in the WAL directory, which holds the boot count of its data directory, a space, and its path.
const OWNER: &str = "owner";
/// `detcd recover` keeps the old WAL, and puts the new one in a subdirectory whose name begins with this.
pub(crate) const RECOVERED_PREFIX: &str = "recovered-";

/// Whether `path` is the standard location of a member's WAL.
pub(super) fn is_wal_path(path: &Path) -> bool {
    path.ends_with(NAME)
}

/// Creates the WAL directory and a symlink to it.
///
/// # Errors
/// Fails if the directory is not empty, because it may contain another member's WAL.
pub(super) fn make(dir: &Path, link: &Path) -> io::Result<()> {
    let missing = count_missing(dir);
    for made in [Some(dir), link.parent()].into_iter().flatten() {
        DirBuilder::new().recursive(true).mode(0o700).create(made)?;
    }
    let dir = dir.canonicalize()?;
    // Ignore the owner file and its temporary file, which an interrupted attempt may have left.
    let own = [dir.join(OWNER), durable::staging_name(&dir.join(OWNER))];
    if let Some(entry) =
        fs::read_dir(&dir)?.find(|entry| !entry.as_ref().is_ok_and(|entry| own.contains(&entry.path())))
    {
        let problem = format!(
            "{} (--wal-dir) is not empty: it contains {}; empty it, use another directory, or run `detcd recover join`",
            dir.display(),
            entry?.path().display()
        );
        return Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, problem));
    }
    // Sync the directory's own entry, and those of the ancestors that were created for it.
    for above in dir.ancestors().skip(1).take(missing.max(1)) {
        File::open(above)?.sync_all()?;
    }
    let data_dir = link.ancestors().nth(2).expect("the link is in a member's directory").canonicalize()?;
    durable::write(&dir.join(OWNER), &owner_record(0, &data_dir))?;
    symlink(dir, link)
}

/// Locates the separate WAL directory of `data_dir`. Returns `None` if the WAL is inside the data directory,
/// or is missing. `flag` is `--wal-dir`.
///
/// # Errors
/// Fails if the WAL belongs to another data directory and `flag` names neither it nor a copy of it, or if the
/// link and `flag` lead to different versions of the WAL.
pub(super) fn find(data_dir: &Path, flag: Option<&Path>, read: ReadIdentity) -> io::Result<Option<PathBuf>> {
    let (data_dir, link) = (data_dir.canonicalize()?, data_dir.join("member").join(NAME));
    let Ok(target) = fs::read_link(&link) else { return Ok(None) };
    let linked = link.canonicalize().ok();
    let (own, boot) = identity(&data_dir, read).unzip();
    let named = flag.and_then(|flag| wal_below(flag, &target, own));
    let other_owner = linked.as_deref().and_then(owner_of).filter(|owner| *owner != data_dir);
    // Whether the original directory has started again since this copy was made.
    let is_ahead = |wal: &Path| read_owner(wal).zip(boot).is_some_and(|((used_in, _), own)| used_in > own);
    let wal = match (linked, named) {
        (None, None) => return Ok(None),
        (None, Some(named)) => named,
        (Some(linked), Some(named))
            if linked == named
                || other_owner.is_some()
                || is_ahead(&linked) && !is_ahead(&named)
                || newest_segment(&linked) == newest_segment(&named) =>
        {
            named
        }
        // Either the link or the flag may be out of date.
        (Some(linked), Some(named)) => {
            return Err(io::Error::other(format!(
                "it leads to {linked}, but {named} (--wal-dir) has another version of this member's WAL; if this data directory is a \
                 copy, link it to {named}; otherwise set --wal-dir to {linked}",
                linked = linked.display(),
                named = named.display()
            )));
        }
        (Some(linked), None) => match other_owner {
            None => linked,
            Some(owner) => {
                return Err(io::Error::other(format!(
                    "it leads to {}, which belongs to data directory {}; copy the WAL too, and name that copy with --wal-dir; to \
                     take over the WAL itself, name it with --wal-dir",
                    linked.display(),
                    owner.display()
                )));
            }
        },
    };
    Ok(Some(wal))
}

pub(super) fn lock(wal: &Path) -> io::Result<HeldDir> {
    HeldDir::take(wal).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => io::Error::other(format!(
            "{} is locked by another process; stop that process, or give this member its own --wal-dir",
            wal.display()
        )),
        _ => error,
    })
}

pub(super) fn adopt(data_dir: &Path, wal: &Path, read: ReadIdentity) -> io::Result<()> {
    let (data_dir, link) = (data_dir.canonicalize()?, data_dir.join("member").join(NAME));
    if link.canonicalize().ok().as_deref() != Some(wal) {
        tracing::info!(wal_dir = %wal.display(), "linking the data directory to the WAL in --wal-dir");
        let new = link.with_extension("tmp");
        _ = fs::remove_file(&new);
        symlink(wal, &new)?;
        durable::rename(&new, &link)?;
    }
    let boot = identity(&data_dir, read).map_or(0, |(_, boot)| boot);
    let owner = owner_record(boot, &data_dir);
    if fs::read(wal.join(OWNER)).ok().as_ref() != Some(&owner) {
        match durable::write(&wal.join(OWNER), &owner) {
            // A member with a full disk must start, so that clients can free space.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {}
            written => written?,
        }
    }
    Ok(())
}

/// Resolves the symlink's `target` relative to `--wal-dir`. Returns `None` unless the resulting directory
/// holds this member's current WAL.
fn wal_below(flag: &Path, target: &Path, own: Option<Incarnation>) -> Option<PathBuf> {
    let recovered = target.file_name().filter(|_| is_recovered(target));
    let dir = recovered.map(|name| flag.join(name)).filter(|dir| dir.exists()).unwrap_or(flag.to_owned());
    let dir = dir.canonicalize().ok()?;
    let is_own = |segment: PathBuf| {
        let mut header = vec![0; HEADER_BYTES];
        File::open(segment).and_then(|mut file| file.read_exact(&mut header)).is_ok()
            && intact_header(header).is_some_and(|header| Some(header.incarnation) == own)
    };
    // After `detcd recover`, the current WAL is in a subdirectory, and `--wal-dir` itself holds the old one.
    let is_current = recovered.is_none_or(|name| dir.file_name() == Some(name));
    (is_current && (dir == target || segments(&dir).any(is_own))).then_some(dir)
}

fn segments(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "wal"))
}

fn newest_segment(dir: &Path) -> Option<Vec<u8>> {
    fs::read(segments(dir).max()?).ok()
}

fn identity(data_dir: &Path, read: ReadIdentity) -> Option<(Incarnation, u32)> {
    read(&fs::read(data_dir.join("member/meta")).ok()?)
}

fn owner_record(boot: u32, data_dir: &Path) -> Vec<u8> {
    [format!("{boot} ").as_bytes(), data_dir.as_os_str().as_bytes()].concat()
}

fn read_owner(wal: &Path) -> Option<(u32, PathBuf)> {
    let bytes = fs::read(wal.join(OWNER)).ok()?;
    let (boot, path) = bytes.split_at(bytes.iter().position(|byte| *byte == b' ')?);
    Some((str::from_utf8(boot).ok()?.parse().ok()?, OsStr::from_bytes(&path[1..]).into()))
}

/// The data directory that last used this WAL, if it still links to it.
fn owner_of(wal: &Path) -> Option<PathBuf> {
    let (_, owner) = read_owner(wal)?;
    (owner.join("member").join(NAME).canonicalize().ok()? == wal).then(|| owner.canonicalize().ok())?
}

/// Returns the number of directories to create for `dir` to exist, including `dir` itself.
fn count_missing(dir: &Path) -> usize {
    dir.ancestors().take_while(|above| !above.as_os_str().is_empty() && !above.exists()).count()
}

/// Deletes the linked WAL of a partially created member, which removing `dir` alone would leave behind.
/// `flag` is `--wal-dir`.
///
/// Ownership is checked first, because `dir` may be a copy of a directory whose creation has since completed.
pub(super) fn empty_linked(dir: &Path, flag: Option<&Path>) -> io::Result<()> {
    let link = dir.join(NAME);
    let Some(wal) = link.canonicalize().ok().filter(|_| link.is_symlink()) else { return Ok(()) };
    let is_own = match read_owner(&wal) {
        // A nonzero boot count can only belong to `member`, because staging directories never start.
        Some((boot, owner)) => {
            owner == durable::parent(dir).canonicalize()? && (boot == 0 || dir.ends_with("member"))
        }
        // Releases before 0.1.2 record no owner.
        None => flag.is_some_and(|flag| flag.canonicalize().is_ok_and(|flag| flag == wal)),
    };
    if !is_own {
        return Ok(());
    }
    let mut names =
        fs::read_dir(&wal)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    // Remove the owner file last, because a retry needs it to prove ownership.
    names.sort_by_key(|name| name == OWNER);
    names.iter().try_for_each(|name| fs::remove_file(wal.join(name)))?;
    if is_recovered(&wal) { fs::remove_dir(wal) } else { Ok(()) }
}

fn is_recovered(wal: &Path) -> bool {
    wal.file_name().is_some_and(|name| name.to_string_lossy().starts_with(RECOVERED_PREFIX))
}

/// Returns the location of the member's WAL if it differs from `wal_dir`. An existing WAL is never moved.
pub fn found_elsewhere(data_dir: &Path, wal_dir: &Path) -> Option<PathBuf> {
    let found = data_dir.join("member").join(NAME).canonicalize().ok()?;
    let is_there =
        |wal_dir: PathBuf| found == wal_dir || is_recovered(&found) && found.parent() == Some(&wal_dir);
    (!wal_dir.canonicalize().is_ok_and(is_there)).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_5_owner_file_is_parsed() {
        let wal = tempfile::tempdir().unwrap();
        durable::write(&wal.path().join("owner"), b"12 /var/lib/my detcd").unwrap();
        assert_eq!(read_owner(wal.path()), Some((12, "/var/lib/my detcd".into())));
    }

    #[test]
    fn partial_owner_file_does_not_block_retry() {
        let root = tempfile::tempdir().unwrap();
        let wal = root.path().join("separate");
        fs::create_dir(&wal).unwrap();
        durable::mark(&durable::staging_name(&wal.join(OWNER))).unwrap();
        make(&wal, &root.path().join("data/member.tmp/wal")).unwrap();
        assert_eq!(read_owner(&wal).unwrap().0, 0);
    }

    #[test]
    fn only_owner_directory_deletes_linked_wal() {
        for (staged, boot, is_deleted) in [
            ("original/member.tmp", 0, true),
            ("copy/member.tmp", 0, false),
            // A stale copy of an unfinished first start, restored over a member that has since started.
            ("original/member.tmp", 1, false),
            ("original/member", 1, true),
            ("copy/member", 1, false),
        ] {
            let root = tempfile::tempdir().unwrap();
            let (wal, staged) = (root.path().join("recovered-1"), root.path().join(staged));
            make(&wal, &root.path().join("original/first/wal")).unwrap();
            durable::write(&wal.join("1.wal"), b"entries").unwrap();
            if boot > 0 {
                let original = root.path().join("original").canonicalize().unwrap();
                durable::write(&wal.join(OWNER), &owner_record(boot, &original)).unwrap();
            }
            fs::create_dir_all(&staged).unwrap();
            symlink(&wal, staged.join(NAME)).unwrap();
            empty_linked(&staged, Some(&wal)).unwrap();
            assert_eq!(
                [wal.exists(), wal.join("1.wal").exists()],
                [!is_deleted; 2],
                "{staged:?}, boot {boot}"
            );
        }
    }

    /// The count determines which ancestors are synced. Missing one could make the WAL unreachable after a
    /// power loss.
    #[test]
    fn count_missing_includes_all_missing_ancestors() {
        let above = tempfile::tempdir().expect("a directory");
        assert_eq!(count_missing(above.path()), 0);
        assert_eq!(count_missing(&above.path().join("a")), 1);
        assert_eq!(count_missing(&above.path().join("a/b/c")), 3);
        assert_eq!(count_missing(Path::new("not-there/log")), 2, "relative to the working directory");
    }
}
