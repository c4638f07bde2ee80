//! Restores a snapshot file to the data directory of a member of a new cluster.
//!
//! The whole file is verified before any data is written. No member starts from the directory until the restore has finished, and
//! an interrupted one can be repeated.

pub(crate) mod etcd_directory;
mod etcd_request;
mod etcd_wal;
pub mod file;
pub(crate) mod unfinished;

use crate::owner::Owner;
use crate::{memory_budget, status_line};
use detcd_engine::config::Config;
use detcd_engine::etcd_file::{Contents, ValuePass};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::state::State;
use detcd_engine::storage::budget_for;
use detcd_flags::Settings;
use detcd_frontend::standby;
use detcd_member::config::ServerConfig;
use detcd_member::disk::real::RealDisk;
use detcd_member::disk::wal::SEGMENT_BYTES;
use detcd_member::member::{self, MemberConfig, recover};
use detcd_member::metrics::Metrics;
use etcd_wal::EtcdWal;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

// The released name.
pub use etcd_directory::convert_if_etcd as take_over;
#[doc(hidden)]
pub use unfinished::Unfinished;

const REUSED_REVISIONS_WARNING: &str = "warning: clients that have seen later revisions get no watch events until the cluster \
     reaches those again; restart them, or restore with --bump-revision=1000000000 --mark-compacted\n";
const STANDBY_NOTICE: &str = "the cluster will start on standby: a restored lease does not expire until a client uses it, \
                              or for 30 minutes; `detcd restore --standby=false` disables that\n";

const SHADOW_NOTICE: &str = "the cluster will start as a read-only shadow, until `detcd migrate --cutover`\n";

/// What to restore, and where.
#[derive(Debug)]
pub struct Arguments {
    /// The snapshot file.
    pub file: PathBuf,
    /// By how much the revision is moved on; 0 is not at all.
    pub bump_revision: u64,
    /// `--skip-hash-check`.
    pub skips_hash_check: bool,
    /// The member to create.
    pub settings: Box<Settings>,
}

/// Checks that the member can be created, and returns its cluster and ID.
pub fn check_destination(server: &ServerConfig) -> Result<(InitialCluster, MemberId), String> {
    let dir = &server.data_dir;
    let (initial_cluster, me) = server.first_cluster().map_err(|refusal| refusal.to_string())?;
    if !unfinished::is_marked(dir) && !is_empty(dir).map_err(|error| format!("{}: {error}", dir.display()))? {
        return Err(format!(
            "data directory {} is not empty; choose a different --data-dir, or move it away",
            dir.display()
        ));
    }
    Ok((initial_cluster, me))
}

/// Creates the data directory and returns a report.
pub fn restore(arguments: Arguments, seed: u64) -> Result<String, String> {
    restore_as(arguments, seed, StartAs::Standby)
}

/// How a restored cluster treats its leases and its clients.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAs {
    Ordinary,
    /// It holds each lease until a client uses it.
    Standby,
    /// It holds all leases, and is read-only until a cutover.
    Shadow,
}

/// Like [`restore`], which starts on standby.
#[doc(hidden)]
pub fn restore_as(arguments: Arguments, seed: u64, start_as: StartAs) -> Result<String, String> {
    finish(begin(&arguments.settings.server)?, arguments, seed, start_as)
}

/// The first step of [`restore_as`], for a caller that has yet to produce the file.
#[doc(hidden)]
pub fn begin(server: &ServerConfig) -> Result<Unfinished, String> {
    check_destination(server)?;
    Unfinished::begin(&server.data_dir, Owner::of_new(&server.data_dir))
}

/// The rest of [`restore_as`].
#[doc(hidden)]
pub fn finish(
    unfinished: Unfinished,
    arguments: Arguments,
    seed: u64,
    start_as: StartAs,
) -> Result<String, String> {
    let Arguments { file: path, bump_revision, skips_hash_check, settings } = arguments;
    let server = &settings.server;
    let dir = server.data_dir.clone();
    let (initial_cluster, me) = check_destination(server)?;
    let (owner, mut contents) = (unfinished.owner, read(&path, skips_hash_check)?);
    let value_pass = contents.value_pass();
    let in_file = |problem: String| format!("{}: {problem}; nothing was written", path.display());
    if bump_revision > 0 {
        contents.bump(bump_revision).map_err(in_file)?;
    }
    let (revision, compacted, (versions, leases)) =
        (contents.revision(), contents.compacted_revision(), contents.counts());
    let state = first_state(&path, contents, &initial_cluster)?;
    let state = if start_as == StartAs::Shadow { state.into_shadow() } else { state };
    // Without a pass, the state holds its values and would count them.
    if let Some(shortage) =
        value_pass.as_ref().and_then(|_| memory_budget::shortage(&settings, budget_for(&state)))
    {
        eprintln!("warning: {shortage}");
    }
    let cluster = initial_cluster.id;
    // A line each, as etcdutl has it.
    let added = initial_cluster.members.iter().map(|(id, member)| {
        format!("added member {id} of cluster {cluster}: {}\n", member.peer_urls.join(","))
    });
    let mut told: String = added.collect();
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(|error| error.to_string())?;
    let status = status_line::message();
    let values = value_pass.map(|pass| (path.as_path(), pass));
    if values.is_none() {
        status.set_message(format!("writing {}", dir.display()));
    }
    let create = async || {
        found(server, (initial_cluster, me), (state, values), seed).await?;
        let notice = match start_as {
            StartAs::Ordinary => Ok(""),
            StartAs::Standby => standby::mark(&dir).map(|()| STANDBY_NOTICE),
            StartAs::Shadow => crate::take_over::mark_released(&dir).map(|()| SHADOW_NOTICE),
        };
        told += notice.map_err(|error| format!("{}: {error}", dir.display()))?;
        server.wal_dir.iter().try_for_each(|wal_dir| owner.take(wal_dir, true))?;
        Ok(owner.take_data_dir(&dir)?)
    };
    let disk = RealDisk::start(Metrics::new().disk).map_err(|error| error.to_string())?;
    runtime.block_on(recover::unfinished::restore(&disk, &dir, create)).map_err(|error| error.to_string())?;
    drop(status);
    if bump_revision == 0 && start_as != StartAs::Shadow {
        told += REUSED_REVISIONS_WARNING;
    }
    told += &format!(
        "restored {} to {}: member {me} of cluster {cluster}, revision {revision}, compacted {compacted}, {versions} \
         versions, {leases} leases",
        path.display(),
        dir.display()
    );
    Ok(told)
}

/// The members of the cluster that a snapshot file was saved from.
pub(crate) fn saved_members(path: &Path) -> Result<Vec<Member>, String> {
    let named = |problem: String| format!("{}: {problem}", path.display());
    let file = fs::File::open(path).map_err(|error| named(error.to_string()))?;
    let [stored] = file::buckets(file, ["members"]).map_err(named)?;
    Ok(stored.iter().filter_map(|(_, json)| etcd_wal::member(json)).collect())
}

pub(crate) fn read(path: &Path, skips_hash_check: bool) -> Result<Contents, String> {
    // The entries of a WAL are checked against the values.
    let read = if log_beside(path).is_some() { file::read } else { file::read_paged };
    read(path, skips_hash_check)
}

pub(crate) fn first_state(
    path: &Path,
    contents: Contents,
    cluster: &InitialCluster,
) -> Result<State, String> {
    let (applied_index, dropped) = (contents.applied_index(), contents.dropped().to_vec());
    let state = contents
        .into_state(cluster)
        .map_err(|problem| format!("{}: {problem}; nothing was written", path.display()))?;
    check_log_beside(path, applied_index, &state)?;
    for permission in dropped {
        eprintln!("warning: dropped a permission that grants nothing in etcd: {permission}");
    }
    Ok(state)
}

/// Creates a member's directory from a state, and from the file that holds its values if the state does not.
pub(crate) async fn found(
    server: &ServerConfig,
    (initial_cluster, me): (InitialCluster, MemberId),
    (state, values): (State, Option<(&Path, ValuePass)>),
    seed: u64,
) -> Result<(), String> {
    let engine = Config { member: me, cluster: initial_cluster.id, ..server.engine() };
    let data_dir = server.data_dir.clone();
    let config = MemberConfig { engine, data_dir, initial_cluster, wal_segment_bytes: SEGMENT_BYTES };
    let disk = RealDisk::start(Metrics::new().disk).map_err(|error| error.to_string())?;
    let disk = Arc::new(disk.with_log_dir(server.wal_dir.clone()));
    let founded = match values {
        Some((path, pass)) => {
            member::found_paged(config, (state, &mut file::stream_values(path, pass)), disk, seed).await
        }
        None => member::found(config, state, disk, seed).await,
    };
    founded.map_err(|error| error.to_string())?;
    crate::placeholder::create(&server.data_dir);
    Ok(())
}

/// Whether the file has all that an etcd's log has, if it is that etcd's `member/snap/db` and still lies beside the log.
fn check_log_beside(file: &Path, applied_index: u64, state: &State) -> Result<(), String> {
    let Some(log) = log_beside(file) else { return Ok(()) };
    EtcdWal::read(&log, applied_index).and_then(|wal| wal.check_applied(state)).map_err(|why| {
        format!(
            "{}: {why}; nothing was written; start etcd again and stop it with SIGTERM, or copy the file elsewhere to restore it \
             without the writes that are only in the WAL",
            file.display()
        )
    })
}

fn log_beside(file: &Path) -> Option<PathBuf> {
    let file = fs::canonicalize(file).ok().filter(|file| file.ends_with("snap/db"))?;
    let log = file.parent()?.with_file_name("wal");
    log.is_dir().then_some(log)
}

/// Whether a directory is empty, or is not there.
fn is_empty(dir: &Path) -> io::Result<bool> {
    match fs::read_dir(dir) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error),
    }
}
