//! Replaces the member in a data directory in one step, and keeps the old one.
//!
//! ```text
//! <data-dir>/member/                   the member that starts
//! <data-dir>/recover.tmp/member/       its successor, while that is built
//! <data-dir>/replaced-TIME.swap/       one of the two, during the swap
//! <data-dir>/replaced-TIME/member/     its predecessor
//! <wal-dir>/recovered-TIME/            the successor's WAL, with --wal-dir
//! ```

use crate::owner::Owner;
use crate::restore::unfinished;
use crate::status_line;
use detcd_member::clock::unix_secs;
use detcd_member::config::ServerConfig;
use detcd_member::disk::durable::{self, create_dirs};
use detcd_member::disk::log_dir::RECOVERED_PREFIX;
use detcd_member::member::offline;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// Holds the data directory's lock. Dropping it removes an unfinished successor.
pub(super) struct Swap {
    /// The member's configuration, with the directories in which to build the successor.
    pub(super) staged: ServerConfig,
    dir: PathBuf,
    kept: PathBuf,
    lock: File,
}

fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

impl Swap {
    pub(super) fn begin(config: &ServerConfig) -> Result<Swap, String> {
        let dir = config.data_dir.clone();
        // Missing parents get the default mode, so that the member's user can pass through them.
        for dir in config.wal_dir.iter().chain([&dir]) {
            dir.parent()
                .map_or(Ok(()), fs::create_dir_all)
                .and_then(|()| create_dirs(dir))
                .map_err(at(dir))?;
        }
        let lock = File::open(&dir).map_err(at(&dir))?;
        lock.try_lock()
            .map_err(|error| format!("cannot lock {}: {error}; stop the member first", dir.display()))?;
        let names = |time| {
            (
                dir.join(format!("replaced-{time}")),
                config.wal_dir.as_ref().map(|wal| wal.join(format!("{RECOVERED_PREFIX}{time}"))),
            )
        };
        let mut unused = (unix_secs()..).map(names).filter(|(kept, wal)| {
            !wal.iter().chain([kept, &kept.with_extension("swap")]).any(|path| path.exists())
        });
        let (kept, wal_dir) = unused.next().expect("the range is endless");
        let staged = ServerConfig { data_dir: dir.join("recover.tmp"), wal_dir, ..config.clone() };
        let swap = Swap { staged, dir, kept, lock };
        swap.remove_staged()
            .and_then(|()| create_dirs(&swap.staged.data_dir))
            .map_err(at(&swap.staged.data_dir))?;
        Ok(swap)
    }

    /// The staging directory never holds the old member, so this deletes only what a recovery has written.
    fn remove_staged(&self) -> io::Result<()> {
        let ServerConfig { data_dir, wal_dir, .. } = &self.staged;
        let wal_parent = wal_dir.as_ref().and_then(|wal| wal.parent()?.canonicalize().ok());
        for wal in
            ["member/wal", "member.tmp/wal"].iter().filter_map(|link| data_dir.join(link).canonicalize().ok())
        {
            let is_new =
                wal.file_name().is_some_and(|name| name.to_string_lossy().starts_with(RECOVERED_PREFIX));
            if is_new && wal.parent() == wal_parent.as_deref() {
                fs::remove_dir_all(wal)?;
            }
        }
        if data_dir.exists() { fs::remove_dir_all(data_dir) } else { Ok(()) }
    }

    /// Begins the successor as a copy of the member, without the marker of its removal.
    pub(super) fn copy_member(&self, config: &ServerConfig) -> Result<(), String> {
        let (from, to) = (self.dir.join("member"), self.staged.data_dir.join("member"));
        let copy = || {
            create_dirs(&to)?;
            if let Some(wal) = &self.staged.wal_dir {
                create_dirs(wal)?;
                symlink(wal.canonicalize()?, to.join("wal"))?;
                durable::sync_name(&to.join("wal"))?;
            }
            offline::link_wal(config)?;
            let mut parts = ["wal", "snap", "values", ""].into_iter().filter(|part| from.join(part).exists());
            parts.try_for_each(|part| copy_files(&from.join(part), &to.join(part)))?;
            durable::remove(&to.join("removed"))
        };
        copy().map_err(|error| {
            format!(
                "cannot copy {}: {error}; free some space, or use --force-new-cluster, which keeps no copy",
                from.display()
            )
        })
    }

    /// Installs the successor, or leaves no member if none was built. Returns where the old member is now, if there was one.
    pub(super) fn commit(self, owner: Owner) -> Result<Option<PathBuf>, String> {
        if let Some(wal) = &self.staged.wal_dir {
            owner.take(wal, true)?;
            owner.take(&wal.join(".."), false)?;
        }
        owner.take(&self.staged.data_dir, true)?;
        owner.take(&self.dir, false)?;
        self.exchange().map_err(at(&self.dir))
    }

    fn exchange(&self) -> io::Result<Option<PathBuf>> {
        let aside = self.kept.with_extension("swap");
        let (live, other) = (self.dir.join("member"), aside.join("member"));
        // The new name must be durable before the old member moves in, or a later run could delete it.
        durable::rename(&self.staged.data_dir, &aside)?;
        let had_member = live.symlink_metadata().is_ok();
        match (had_member, other.exists()) {
            (true, true) if durable::exchange(&live, &other)? => {}
            (true, true) => {
                let new = aside.join("member.new");
                [(&other, &new), (&live, &other), (&new, &live)]
                    .into_iter()
                    .try_for_each(|(from, to)| durable::rename(from, to))?;
            }
            (true, false) => durable::rename(&live, &other)?,
            (false, _) => durable::rename(&other, &live)?,
        }
        // The marker of an earlier restore would hold the successor's leases.
        durable::remove(&self.dir.join("standby"))?;
        unfinished::clear(&self.dir)?;
        if had_member { durable::rename(&aside, &self.kept) } else { fs::remove_dir(&aside) }?;
        Ok(had_member.then(|| self.kept.clone()))
    }
}

impl Drop for Swap {
    fn drop(&mut self) {
        // The next run removes what is left, and closing the file unlocks it too.
        _ = self.remove_staged();
        _ = self.lock.unlock();
    }
}

/// Copies the regular files of a directory durably.
fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    create_dirs(to)?;
    let mut files = Vec::new();
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let found = entry.metadata()?;
        files.extend(found.is_file().then(|| (entry.file_name(), found.len())));
    }
    let progress = status_line::bytes("copying", files.iter().map(|(_, size_bytes)| size_bytes).sum());
    for (name, _) in files {
        progress.inc(durable::copy(&from.join(&name), &to.join(&name))?);
    }
    Ok(())
}
