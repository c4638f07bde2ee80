//! The server's interface to the engine: `Engine::handle` takes [`Event`]s, and `Engine::poll` returns an
//! [`Output`]. Not a stable API.
//!
//! [`Input`] and [`Effects`] are released types that cannot be extended, so these types wrap them. Add new
//! inputs and outputs here.

use crate::effects::Effects;
use crate::ids::{CommandId, MemberId};
use crate::input::Input;
use crate::raft::LogRead;
use crate::state::State;
use crate::storage::{CleanupPlan, FilesUpdate, Limits, Missing, Provided};
use crate::txn::Evaluation;

pub use crate::cluster::{DiskWork, Evidence, Handover, HandoverCause, Health, Rejection};

/// Startup options in addition to `Config`.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Setup {
    /// The shares of the memory budget.
    pub limits: Limits,
    /// Whether the server handles `Job::ReadLog`. Otherwise followers catch up only from memory or from a
    /// snapshot.
    pub reads_wal: bool,
    /// `--snapshot-catchup-entries`.
    pub catch_up_commands_max: Option<u64>,
    /// Whether the member was restored, and must not expire its leases until applications use them.
    pub is_on_standby: bool,
    /// The number of checkpoints to write immediately, for example to replace files of an older format.
    pub checkpoints_wanted: u8,
    /// `--compact-on-pressure`.
    pub compacts_on_pressure: bool,
    /// `--leader-priority`.
    pub leader_priority: u64,
    /// The offset at which this process starts numbering its commands and reads. It is random and below
    /// `Setup::NUMBERS_OFFSET_END`. A member restored from an old disk image reuses a boot count, and must
    /// not mistake the outcome of an earlier process's request for its own.
    pub numbers_offset: u64,
    /// The last `Output::evidence` of the previous run.
    pub evidence: Evidence,
}

impl Setup {
    /// The exclusive upper bound of `numbers_offset`: half of one boot's range of read attempt numbers.
    pub const NUMBERS_OFFSET_END: u64 = 1 << 39;
}

/// An event for the engine to handle.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// An input that does not count as application traffic, and so releases no lease held on standby.
    Input(Input),
    /// A request or a new watcher from an application, as opposed to a migration or a backup.
    Application(Input),
    /// A request from the migration that replays another cluster's writes into this one. Its writes fail once
    /// the gate has left `Phase::Shadow`.
    Replay(Input),
    /// A connection to this member was reset and the next one was refused, so its process is gone.
    MemberGone(MemberId),
    /// Storage work has finished, or has found a fault.
    Storage(StorageEvent),
}

impl From<Input> for Event {
    fn from(input: Input) -> Event {
        Event::Input(input)
    }
}

impl From<StorageEvent> for Event {
    fn from(event: StorageEvent) -> Event {
        Event::Storage(event)
    }
}

/// An event from the server's storage.
#[derive(Debug)]
#[non_exhaustive]
pub enum StorageEvent {
    /// The result of `Job::Load`. After a failure it has only some of the values, and the engine requests the
    /// rest again.
    Loaded(Provided),
    /// The result of `Job::Compare`, sent even after a failure.
    Compared(CommandId, Box<Evaluation>),
    /// The memory budget has changed.
    Resized(Limits),
    /// The result of `Job::ReadLog`, sent even after a failure.
    LogRead(LogRead),
    /// A checkpoint wrote these files. It precedes that checkpoint's `Input::CheckpointWritten`.
    Flushed(FilesUpdate),
    /// A cleanup wrote these files.
    Rewritten(FilesUpdate),
    /// `Output::cleanup` has finished, whether or not there was anything to do.
    CleanupEnded,
    /// The result of `Job::Collect`: the files that were kept because a manifest references them.
    Collected(Vec<u64>),
    /// A periodic storage report, sent about twice a second.
    Surveyed(Survey),
    /// A scrub found a corrupt index run.
    IndexCorrupt,
    /// A scrub found a corrupt WAL segment or manifest, so the WAL must not be read for other members.
    WalCorrupt,
    /// Reports whether there are values that this member cannot read and no peer has supplied. If so, the
    /// member should not lead.
    Damaged(bool),
}

/// Storage state that changes without an event.
#[derive(Debug)]
pub struct Survey {
    /// The entries up to this index have been removed from the WAL.
    pub wal_removed_index: u64,
    /// Identifies the oldest read that is in progress for a follower, from the WAL or for a snapshot.
    pub oldest_catch_up_read: Option<u64>,
    /// The value files and index runs that no view uses, in ascending order.
    pub unused_files: Vec<u64>,
    /// The disk space used by or available to value files at the last checkpoint, if known.
    pub disk_bytes: Option<u64>,
}

/// The work for the server after a loop iteration. The records in `effects` may be stubs (see
/// [`crate::storage`]).
#[derive(Debug)]
#[non_exhaustive]
pub struct Output {
    /// Messages, WAL writes, replies, checkpoints and reasons to exit.
    pub effects: Effects,
    /// The cleanup to run after `effects.checkpoint`. `None` if there is no checkpoint, or an earlier cleanup
    /// is still running.
    pub cleanup: Option<CleanupPlan>,
    /// Storage work, to be done in any order.
    pub jobs: Vec<Job>,
    /// Obsolete states. Drop them on another thread, because freeing a state or a write buffer can be slow.
    pub garbage: Option<Garbage>,
    /// This member's health.
    pub health: Health,
    /// The integrity faults detected so far. The server must persist them whenever they change, and before it
    /// exits for `Effects::diverged`.
    pub evidence: Evidence,
    /// A snapshot was rejected only because its history cannot be compared. The member must restart and fetch
    /// the state.
    pub needs_state: bool,
    /// A leadership transfer that began in this iteration.
    pub handover: Option<Handover>,
    /// Why the last membership change of this iteration was rejected.
    pub rejection: Option<Rejection>,
    /// Whether the index exceeds `Limits::index_bytes`, so that writes raise NOSPACE.
    pub is_index_full: bool,
    /// The compaction that this member proposed in this iteration to free space, if any.
    pub pressure: Option<Pressure>,
    /// The members whose NOSPACE alarms will be disarmed automatically.
    pub own_alarms: Vec<MemberId>,
    /// Set if a delete was rejected in this iteration for lack of memory: the number of deletions that the
    /// memory budget allows.
    pub deletable_keys: Option<u64>,
    /// Whether a compaction or a watcher's catch-up has more slices to run. If so, the next iteration should
    /// begin immediately.
    pub has_more_work: bool,
    /// Whether lease expiry is still suspended after a restore.
    pub is_on_standby: bool,
    /// Whether the witness has just rejected a vote request because this member lacks entries.
    pub is_stale: bool,
}

/// A compaction by `--compact-on-pressure`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pressure {
    /// The oldest revision that is kept.
    pub revision: i64,
    /// The limit that is nearly reached: "quota", "memory budget" or "disk".
    pub limit: &'static str,
    /// Whether the compaction removes revisions that a watcher still needs.
    pub overtakes_watcher: bool,
}

/// Storage work that the engine requests.
#[derive(Debug)]
pub enum Job {
    /// Load the values that apply is waiting for.
    Load(Missing),
    /// Advance the compares of this command by one slice, and provide the values that it returns.
    Compare(CommandId, Box<Evaluation>),
    /// Read entries from the WAL for a follower.
    ReadLog(LogRead),
    /// Keep this much of the WAL from now on. No event is sent in response.
    Retain(Retention),
    /// Delete these unused files, except those that a manifest references.
    Collect(Vec<u64>),
}

/// The entries that the WAL should keep even though checkpoints cover them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Keep the entries after this index.
    pub after_index: u64,
    /// The size limit, above which the oldest entries are dropped.
    pub bytes_max: u64,
}

/// States that the engine no longer uses.
#[derive(Debug)]
pub struct Garbage(pub(crate) Vec<State>);
