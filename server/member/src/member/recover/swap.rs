//! I37: replaces the member in a data directory, and keeps the old one.
//!
//! ```text
//! <data-dir>/member/                      the member that starts
//! <data-dir>/recover.tmp/member/          its successor, while that is built
//! <data-dir>/replaced-TIME.swap/member/   its predecessor, during the swap
//! <data-dir>/replaced-TIME/member/        its predecessor afterwards
//! <wal-dir>/recovered-TIME/               the successor's WAL, with --wal-dir
//! ```
//!
//! The commit point is the rename of the new member (the successor) to `member`. The next start or command
//! undoes a swap that was interrupted before that point, and completes one that was interrupted after it.

use super::{Host, Target};
use crate::clock::unix_secs;
use crate::disk::log_dir::RECOVERED_PREFIX;
use crate::disk::{Context, DirLock, Disk, DiskError};
use crate::member::initialize::{self, Opening};
use crate::member::{Deps, offline};
use crate::storage::data_dir::{DataDirError, identity_in};
use crate::storage::set_aside::{PARTS, copy_file};
use crate::storage::value_store::ValueChunks;
use detcd_engine::config::Config;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::InitialCluster;
use detcd_engine::probe;
use detcd_engine::state::State;
use std::error::Error;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The name of the marker file for an unfinished restore.
pub const RESTORING: &str = "restoring";
/// The name of the marker file that keeps the leases of a restored member from expiring.
pub const STANDBY: &str = "standby";
const STAGING: &str = "recover.tmp";

/// An in-progress replacement of the member directory. The data directory is locked.
pub struct Swap<'a> {
    /// The member's configuration, with the staging directories in which the new member is built.
    pub staged: Target,
    host: &'a dyn Host,
    target: &'a Target,
    /// A disk that ignores `--wal-dir` and is never closed.
    disk: Arc<dyn Disk>,
}

/// Replaces the member directory with the one that `build` creates. If `build` creates none, the data
/// directory is left without a member. Also returns the new location of the old member, if there was one.
pub async fn replace<T>(
    host: &dyn Host,
    target: &Target,
    build: impl AsyncFnOnce(&Swap<'_>) -> Result<T, Box<dyn Error>>,
) -> Result<(T, Option<PathBuf>), Box<dyn Error>> {
    host.create_directories()?;
    let (disk, dir) = (host.deps(None)?.disk, &target.data_dir);
    let _lock = lock(&*disk, dir).await?;
    settle(&*disk, dir).await?;
    let mut taken = names(&*disk, dir).await?;
    if let Some(wal_dir) = &target.wal_dir {
        taken.extend(names(&*disk, wal_dir).await?);
    }
    let is_free = |time: &u64| !taken.iter().any(|name| name.ends_with(&format!("-{time}")));
    let time = (unix_secs()..).find(is_free).expect("the range is endless");
    let wal_dir = target.wal_dir.as_ref().map(|dir| dir.join(format!("{RECOVERED_PREFIX}{time}")));
    let swap = Swap {
        staged: Target { data_dir: dir.join(STAGING), wal_dir, ..target.clone() },
        host,
        target,
        disk,
    };
    let swapped = async {
        swap.clear().await?;
        let built = Box::pin(build(&swap)).await?;
        Ok((built, swap.commit(dir.join(format!("replaced-{time}"))).await?))
    };
    let swapped = swapped.await;
    // If this cleanup fails, the next start or command retries it.
    if settle(&*swap.disk, dir).await.is_ok() {
        _ = swap.remove_staged().await;
    }
    swapped
}

/// `--auto-rejoin`: installs an empty member that joins with this ID. Returns the new location of the old
/// member, if there was one.
pub async fn rejoin(
    host: &dyn Host,
    target: &Target,
    (cluster, me): (InitialCluster, MemberId),
) -> Result<Option<PathBuf>, Box<dyn Error>> {
    Ok(replace(host, target, async |swap| swap.create_joining(cluster, me).await).await?.1)
}

impl Swap<'_> {
    /// Returns the dependencies for one operation on the staging directory.
    pub fn deps(&self) -> Result<Deps, Box<dyn Error>> {
        self.host.deps(self.staged.wal_dir.as_deref())
    }

    /// Stages an empty member that fetches its data from the leader.
    pub(super) async fn create_joining(
        &self,
        cluster: InitialCluster,
        me: MemberId,
    ) -> Result<(), Box<dyn Error>> {
        let state = State::joining(&cluster);
        self.clear().await?;
        self.create((cluster, me), (state, None)).await?;
        self.verify(me, 0).await
    }

    pub(super) async fn create(
        &self,
        (cluster, me): (InitialCluster, MemberId),
        (state, values): (State, Option<ValueChunks<'_>>),
    ) -> Result<(), Box<dyn Error>> {
        let engine = Config { member: me, cluster: cluster.id, ..self.staged.engine.clone() };
        let opening = Opening { engine, first: Some(state), ..offline::opening(&self.staged) };
        Ok(initialize::found(&opening, values, &self.deps()?.disk, self.host.seed()).await?)
    }

    /// Copies the current member to the staging directory, omitting its `removed` marker.
    pub(super) async fn copy_member(&self) -> Result<(), Box<dyn Error>> {
        let (dir, disk) = (&self.target.data_dir, self.host.deps(self.target.wal_dir.as_deref())?.disk);
        let (from, to) = (dir.join("member"), self.staged.data_dir.join("member"));
        // As at startup, the link may still point to the WAL's location from before a copy or move.
        let linked = disk.find_wal(dir, identity_in).await.context("use", &from.join("wal"))?;
        if let Some((wal, _)) = &linked {
            disk.adopt_wal(dir, wal, identity_in).await.context("use", wal)?;
        }
        let progress = self.host.progress("copying");
        copy_member(&*self.deps()?.disk, [&from, &to], &*progress).await.map_err(|error| {
            match error.is_no_room() {
                true => format!("{error}; free some space, or use --force-new-cluster, which keeps no copy")
                    .into(),
                false => error.into(),
            }
        })
    }

    /// Verifies the staged member by reading it as startup would.
    pub(super) async fn verify(&self, me: MemberId, revision_min: i64) -> Result<(), Box<dyn Error>> {
        let problem = match offline::inspect(&self.staged, &self.deps()?).await {
            Ok(found) if found.member == me && found.revision >= revision_min => return Ok(()),
            Ok(found) => format!("it holds member {} at revision {}", found.member, found.revision),
            Err(error) => error.to_string(),
        };
        Err(format!(
            "the new directory cannot be read back: {problem}; the old one is unchanged; check the disk"
        )
        .into())
    }

    async fn clear(&self) -> Result<(), DiskError> {
        self.remove_staged().await?;
        create_dir(&*self.disk, &self.staged.data_dir).await
    }

    /// Removes the staging directory. It never holds the old member, so this deletes only files that a
    /// recovery has written.
    async fn remove_staged(&self) -> Result<(), DiskError> {
        // Removing a member's own directory also removes the WAL that it links to.
        let staged = &self.staged.data_dir;
        for path in [staged.join("member"), staged.join("member.tmp"), staged.clone()] {
            self.disk.remove(&path).await.context("remove", &path)?;
        }
        Ok(())
    }

    async fn commit(&self, kept: PathBuf) -> Result<Option<PathBuf>, Box<dyn Error>> {
        let (disk, dir, aside) = (&*self.disk, &self.target.data_dir, kept.with_extension("swap"));
        let had_member = has_member(disk, dir).await?;
        self.host.hand_over(&self.staged)?;
        if had_member {
            create_dir(disk, &aside).await?;
            self.host.hand_over(&Target { data_dir: aside.clone(), wal_dir: None, ..self.staged.clone() })?;
            move_member(disk, dir, &aside).await?;
        }
        if has_member(disk, &self.staged.data_dir).await? {
            move_member(disk, &self.staged.data_dir, dir).await?;
        }
        remove_markers(disk, dir).await?;
        if had_member {
            rename(disk, &aside, &kept).await?;
        }
        Ok(had_member.then_some(kept))
    }
}

/// Makes the current `member` directory durable, because a command that was killed may have installed it
/// without a sync.
pub(super) async fn confirm(disk: &dyn Disk, dir: &Path) -> Result<(), DataDirError> {
    let _lock = lock(disk, dir).await?;
    disk.sync_dir(dir).await.context("sync", dir)?;
    Ok(settle(disk, dir).await?)
}

/// Runs before each start. Fails if the directory must not be used.
pub async fn prepare_start(disk: &dyn Disk, dir: &Path) -> Result<(), Box<dyn Error + Send + Sync>> {
    // Ignore an unreadable directory, which the start itself reports.
    let found = names(disk, dir).await.unwrap_or_default();
    if found.iter().any(|name| is_swap(name)) {
        confirm(disk, dir).await?;
    }
    match locate(disk, dir).await {
        Ok((_, true)) => Err(unfinished_restore(dir).into()),
        _ => Ok(()),
    }
}

pub(super) fn unfinished_restore(dir: &Path) -> String {
    format!(
        "data directory {} holds an unfinished restore; repeat the restore, or run `detcd recover join` if the cluster runs",
        dir.display()
    )
}

/// Returns the data directory of the member that a start would use, and whether a restore is unfinished.
/// Writes nothing.
pub(super) async fn locate(disk: &dyn Disk, dir: &Path) -> Result<(PathBuf, bool), DiskError> {
    let found = names(disk, dir).await?;
    let has = |wanted: &str| found.iter().any(|name| name == wanted);
    for name in found.iter().rev().filter(|name| is_swap(name) && !has("member")) {
        if has_member(disk, &dir.join(name)).await? {
            return Ok((dir.join(name), has(RESTORING)));
        }
    }
    Ok((dir.to_owned(), has(RESTORING)))
}

async fn settle(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let (stored, _) = locate(disk, dir).await?;
    if stored != dir {
        probe!("interrupted_swap_undone");
        tracing::warn!(data_dir = %dir.display(), "a recovery was interrupted; the member keeps its old data");
        move_member(disk, &stored, dir).await?;
    }
    for name in names(disk, dir).await?.iter().filter(|name| is_swap(name)) {
        let aside = dir.join(name);
        if names(disk, &aside).await?.is_empty() {
            disk.remove(&aside).await.context("remove", &aside)?;
        } else {
            probe!("interrupted_swap_completed");
            remove_markers(disk, dir).await?;
            rename(disk, &aside, &aside.with_extension("")).await?;
        }
    }
    Ok(())
}

/// Removes the markers, which belong to the old member.
async fn remove_markers(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    for path in [STANDBY, RESTORING].map(|name| dir.join(name)) {
        disk.remove(&path).await.context("remove", &path)?;
    }
    disk.sync_dir(dir).await.context("sync", dir)
}

fn is_swap(name: &str) -> bool {
    name.strip_prefix("replaced-")
        .and_then(|rest| rest.strip_suffix(".swap"))
        .is_some_and(|time| time.parse::<u64>().is_ok())
}

async fn copy_member(
    disk: &dyn Disk,
    [from, to]: [&Path; 2],
    progress: &dyn Fn(u64, u64),
) -> Result<(), DiskError> {
    let is_needed = |name: &String| {
        !["removed", "owner", "db"].contains(&name.as_str())
            && !name.starts_with("reserve-")
            && !name.ends_with(".tmp")
    };
    let mut files = Vec::new();
    create_dir(disk, to).await?;
    for part in PARTS {
        create_dir(disk, &to.join(part)).await?;
        for name in names(disk, &from.join(part)).await?.into_iter().filter(is_needed) {
            let path = from.join(part).join(&name);
            if disk.list(&path).await.is_err() {
                let file = disk.open_read_only(&path).await.context("open", &path)?;
                files.push((Path::new(part).join(name), file.length().await.context("measure", &path)?));
            }
        }
    }
    let (mut done_bytes, total_bytes) = (0, files.iter().map(|(_, size_bytes)| size_bytes).sum());
    for (path, size_bytes) in files {
        copy_file(disk, &from.join(&path), &to.join(&path)).await?;
        done_bytes += size_bytes;
        progress(done_bytes, total_bytes);
    }
    for dir in PARTS.map(|part| to.join(part)) {
        disk.sync_dir(&dir).await.context("sync", &dir)?;
    }
    Ok(())
}

async fn lock(disk: &dyn Disk, dir: &Path) -> Result<DirLock, DataDirError> {
    match disk.lock(dir).await {
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            Err(DataDirError::Locked { dir: dir.to_owned() })
        }
        lock => Ok(lock.context("lock", dir)?),
    }
}

/// Lists a directory. A missing directory is treated as empty.
async fn names(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, DiskError> {
    match disk.list(dir).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        names => names.context("list", dir),
    }
}

pub(super) async fn has_member(disk: &dyn Disk, dir: &Path) -> Result<bool, DiskError> {
    Ok(names(disk, dir).await?.iter().any(|name| name == "member"))
}

async fn create_dir(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    disk.create_dir(dir).await.context("create", dir)?;
    sync_parent(disk, dir).await
}

async fn move_member(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), DiskError> {
    rename(disk, &from.join("member"), &to.join("member")).await?;
    disk.sync_dir(from).await.context("sync", from)
}

pub(super) async fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), DiskError> {
    disk.rename(from, to).await.context("rename into place", to)?;
    sync_parent(disk, to).await
}

async fn sync_parent(disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
    let parent = path.parent().expect("the path is in a data directory");
    disk.sync_dir(parent).await.context("sync", parent)
}
