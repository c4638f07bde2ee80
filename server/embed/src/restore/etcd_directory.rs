//! Converts a data directory of etcd at startup: one made by `etcdutl snapshot restore`, or that of a cleanly stopped
//! single-member cluster. IDs, peer URLs, revisions, leases and users come from the directory, as they would for etcd.
//!
//! ```text
//!   member            etcd's until it has been verified, then detcd's
//!   member.etcd.tmp   etcd's while detcd's is being written
//!   member.etcd       etcd's afterwards, for a rollback; `wal-dir` in it holds the files of `--wal-dir`
//! ```

use super::etcd_wal::{EtcdWal, V2Store, files};
use super::{file, found};
use crate::placeholder::is_database;
use detcd_engine::membership::InitialCluster;
use detcd_frontend::standby;
use detcd_member::config::ServerConfig;
use detcd_member::disk::durable::{self, rename};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use tracing::{info, warn};

/// Where the files of `--wal-dir` are kept, so that detcd can use that directory.
const KEPT_WAL: &str = "wal-dir";

/// Runs before each start, and does nothing unless the directory is etcd's. `seed` must differ between calls.
///
/// # Errors
/// The directory cannot be converted and is unchanged; or a write failed, and the next start resumes.
pub async fn convert_if_etcd(server: &ServerConfig, seed: u64) -> Result<(), String> {
    let dir = &server.data_dir;
    let [member, moving, kept] = ["member", "member.etcd.tmp", "member.etcd"].map(|name| dir.join(name));
    let database = member.join("snap/db");
    if member.join("meta").exists() {
        if is_database(&database) {
            warn!(file = %database.display(), "ignoring a file that etcd created in detcd's data directory; it can be removed");
        }
    } else if is_database(&database) {
        let rejected = |why: String| {
            format!(
                "data directory {} belongs to etcd and cannot be converted: {why}. Alternatively, save a snapshot of that etcd and \
                 restore it to an empty directory (docs/migration.md)",
                dir.display()
            )
        };
        if kept.exists() || moving.exists() {
            return Err(rejected("member.etcd already exists; move it away".to_owned()));
        }
        convert(&member, &moving, server, seed).await.map_err(rejected)?;
    } else if moving.exists() && !member.exists() {
        convert(&moving, &moving, server, seed).await?;
    }
    if moving.exists() {
        rename(&moving, &kept).map_err(at(&moving))?;
        info!(data_dir = %dir.display(), kept = %kept.display(), "converted etcd's data directory; its files are kept for a rollback");
    }
    Ok(())
}

/// Reads and verifies etcd's files in `from`, moves them to `moving`, and writes detcd's.
async fn convert(from: &Path, moving: &Path, server: &ServerConfig, seed: u64) -> Result<(), String> {
    let database = from.join("snap/db");
    let named = |problem: String| format!("{}: {problem}", database.display());
    let lock = lock(&database)?;
    let contents = file::read(&database, true)?;
    let wal_dir = find_wal(from, from == moving, server.wal_dir.as_deref())?;
    let (wal, v2) = (EtcdWal::read(&wal_dir, contents.applied_index())?, V2Store::read(&from.join("snap"))?);
    let (id, me) = wal.owner().ok_or_else(|| format!("the WAL in {} has no member ID", wal_dir.display()))?;
    let [stored] = file::buckets(lock.try_clone().map_err(at(&database))?, ["members"]).map_err(named)?;
    let cluster = InitialCluster { id, members: wal.members(&stored, &v2) };
    if !cluster.members.contains_key(&me) {
        return Err(format!(
            "its member {me} is not in the cluster; if etcd was not shut down cleanly, start it again and stop it with SIGTERM"
        ));
    }
    // Each member of a running cluster is at its own index, so they would start from different states.
    if !wal.is_unused() && cluster.members.len() > 1 {
        return Err(format!(
            "it is one of {} members, and only a single-member cluster can be converted",
            cluster.members.len()
        ));
    }
    let dropped = contents.dropped().to_vec();
    let state = contents.into_state(&cluster).map_err(named)?;
    wal.check_applied(&state)
        .map_err(|why| named(format!("{why}; start it again and stop it with SIGTERM")))?;
    for permission in dropped {
        warn!(permission, "dropped a permission that grants nothing in etcd");
    }
    if v2.has_keys || wal.has_v2_writes {
        warn!(
            "etcd's v2 store has been written to; detcd does not serve v2 keys, and they remain only in member.etcd"
        );
    }
    if from != moving {
        if server.wal_dir.as_ref() == Some(&wal_dir) {
            copy_wal(&wal_dir, &from.join(KEPT_WAL)).map_err(at(&wal_dir))?;
        }
        rename(from, moving).map_err(at(from))?;
    }
    if let Some(wal_dir) = server.wal_dir.as_ref().filter(|_| moving.join(KEPT_WAL).exists()) {
        remove_copied(wal_dir, &moving.join(KEPT_WAL)).map_err(at(wal_dir))?;
    }
    if wal.is_unused() {
        standby::mark(&server.data_dir).map_err(at(&server.data_dir))?;
    }
    found(server, (cluster, me), (state, None), seed).await
}

fn find_wal(member: &Path, is_resumed: bool, flag: Option<&Path>) -> Result<PathBuf, String> {
    let has_wal = |dir: &PathBuf| files(dir, "wal").is_ok_and(|files| !files.is_empty());
    let separate = if is_resumed { Some(member.join(KEPT_WAL)) } else { flag.map(Path::to_owned) };
    let found = separate.into_iter().chain([member.join("wal")]).find(has_wal);
    found.ok_or_else(|| {
        format!(
            "there is no WAL in {}; pass the --wal-dir that etcd used",
            flag.unwrap_or(&member.join("wal")).display()
        )
    })
}

/// It copies, because `--wal-dir` is usually on another file system.
fn copy_wal(from: &Path, to: &Path) -> io::Result<()> {
    let (segments, preallocated) = (files(from, "wal")?, files(from, "tmp")?);
    if fs::read_dir(from)?.count() > segments.len() + preallocated.len() {
        return Err(io::Error::other("--wal-dir contains files other than etcd's WAL; move them away"));
    }
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    durable::create_dirs(to)?;
    for segment in segments {
        durable::copy(&segment, &to.join(segment.file_name().expect("a directory entry has a name")))?;
    }
    Ok(())
}

fn remove_copied(wal_dir: &Path, copies: &Path) -> io::Result<()> {
    let mut removed = files(wal_dir, "wal")?;
    removed.retain(|segment| segment.file_name().is_some_and(|name| copies.join(name).exists()));
    removed.into_iter().chain(files(wal_dir, "tmp")?).try_for_each(fs::remove_file)
}

/// A running etcd holds this lock.
fn lock(database: &Path) -> Result<File, String> {
    let file = File::open(database).map_err(at(database))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err("etcd is still running in it; stop it first".to_owned()),
        Err(TryLockError::Error(error)) => Err(at(database)(error)),
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}
