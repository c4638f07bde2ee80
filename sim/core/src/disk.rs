//! A simulated disk for each member that guarantees what `server_sim::disk` states, and nothing more.
//!
//! A machine's disk outlives its processes. Each boot has its own `SimDisk`, which is closed when the power
//! fails. Later calls to it never complete, because the caller is dead.
//!
//! `faults` has the faults of a running disk (errors, lack of space and slowness), `rot` the corruption of
//! durable data, and `volume` the mounts.

mod faults;
mod filesystem;
mod handle;
mod image;
mod rot;
mod snapshot_check;
mod volume;

pub use faults::OperationKind;
pub use handle::SimDisk;
pub(crate) use rot::Flaw;
pub use rot::{Damage, DamagedFile};
pub(crate) use volume::{Volume, VolumeId};

use crate::random::{Seed, Stream};
use crate::trace::Trace;
use faults::DiskFaults;
use filesystem::SimFilesystem;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use volume::Mounts;

/// The cap on random sync latency. Far above any election timeout, and far below the time allowed for
/// convergence.
const LONGEST_SYNC: Duration = Duration::from_secs(5);

/// A disk's behaviour apart from the planned faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskProfile {
    /// The typical duration of a sync; zero for none.
    pub sync_us: u64,
    /// The share of syncs that take up to 100 times as long, capped at `LONGEST_SYNC`, per million.
    pub slow_syncs_per_million: u32,
    /// The typical duration of a snapshot write; zero for none.
    pub snapshot_write_us: u64,
    /// The delay before a failed process is restarted.
    pub restart_ms: u64,
}

impl DiskProfile {
    /// Draws the disk profile from `seed`.
    pub fn draw(seed: Seed) -> DiskProfile {
        let mut stream = seed.stream("swarm/disk");
        DiskProfile {
            sync_us: stream.pick(&[0, 500, 3000, 10_000]),
            slow_syncs_per_million: stream.pick(&[0, 0, 10_000]),
            snapshot_write_us: stream.pick(&[0, 0, 1000, 30_000]),
            restart_ms: stream.pick(&[1, 100, 1000]),
        }
    }
}

/// One machine's disk. Clones share state.
#[derive(Clone, Debug)]
pub struct Machine(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    name: String,
    /// The volume that is mounted at the data directory.
    filesystem: SimFilesystem,
    mounts: Mounts,
    profile: DiskProfile,
    /// The random stream that decides which writes survive a failure.
    stream: Stream,
    /// Latencies have their own streams, so that an extra sync does not change what the next crash loses.
    snapshot_latency: Stream,
    other_latency: Stream,
    trace: Trace,
    /// The number of the only boot that may use the disk.
    boot: u32,
    locked: BTreeSet<PathBuf>,
    /// The member of this boot has stopped cleanly, and performs no more operations.
    is_closed: bool,
    /// The number of operations until a scheduled power failure.
    operations_left: Option<u64>,
    /// No more power failures may be scheduled.
    faults_ended: bool,
    is_down: bool,
    operations: u64,
    faults: DiskFaults,
    /// The files that have been corrupted.
    damaged: Vec<PathBuf>,
    /// The temporary snapshot paths that have already been checked in this boot.
    checked_snapshots: BTreeSet<PathBuf>,
}

/// The outcome of a disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admission {
    Done,
    /// The power fails during the operation. It may take effect, but the call never completes.
    Last,
    /// The disk is closed, so the operation fails.
    Closed,
    Dead,
}

impl Machine {
    /// Creates a machine with an empty disk.
    pub fn new(name: String, profile: DiskProfile, mut stream: Stream, trace: Trace) -> Machine {
        let seed = Seed(stream.any());
        let state = State {
            name,
            filesystem: SimFilesystem::new(),
            mounts: Mounts::new(seed.stream("volumes")),
            profile,
            stream,
            snapshot_latency: seed.stream("snapshots"),
            other_latency: seed.stream("other files"),
            trace,
            boot: 0,
            locked: BTreeSet::new(),
            is_closed: false,
            operations_left: None,
            faults_ended: false,
            is_down: true,
            operations: 0,
            faults: DiskFaults::default(),
            damaged: Vec::new(),
            checked_snapshots: BTreeSet::new(),
        };
        Machine(Arc::new(Mutex::new(state)))
    }

    /// Boots the machine and returns the disk handle for this boot.
    pub fn boot(&self) -> SimDisk {
        let mut state = self.lock();
        assert!(state.is_down, "{} boots while it is up", state.name);
        state.is_down = false;
        self.open(&mut state)
    }

    /// Returns a disk handle for the next process, after one has exited cleanly. A scheduled power failure
    /// remains.
    pub fn next_process(&self) -> SimDisk {
        let mut state = self.lock();
        state.locked.clear();
        self.open(&mut state)
    }

    fn open(&self, state: &mut State) -> SimDisk {
        state.is_closed = false;
        state.boot += 1;
        state.faults.begin_boot();
        state.mounts.begin_boot();
        state.checked_snapshots.clear();
        SimDisk::new(self.clone(), state.boot)
    }

    /// Simulates a power failure, which a random subset of the unsynced writes survives.
    pub fn lose_power(&self) {
        let mut state = self.lock();
        state.go_down();
        let State { filesystem, mounts, stream, .. } = &mut *state;
        filesystem.lose_power(stream);
        mounts.lose_power(stream);
    }

    /// Records that the process has exited. The machine stays up, so no writes are lost.
    pub fn process_ends(&self) {
        self.lock().go_down();
    }

    /// Writes a file while the machine is down. Returns `false` if its directory does not exist.
    pub(crate) fn leave(&self, path: &Path, bytes: &[u8]) -> bool {
        let mut state = self.lock();
        assert!(state.is_down, "a file is left on {} while it is up", state.name);
        state.filesystem.leave(path, bytes).is_ok()
    }

    /// Lists a directory. The list is empty if the directory does not exist.
    pub fn names(&self, dir: &Path) -> Vec<String> {
        self.lock().filesystem.list(dir).unwrap_or_default()
    }

    /// Returns the contents of all files below a directory, by relative path.
    pub(crate) fn files(&self, dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        for name in self.names(dir) {
            let contents = self.lock().contents(&dir.join(&name));
            files.extend(
                self.files(&dir.join(&name))
                    .into_iter()
                    .map(|(path, bytes)| (Path::new(&name).join(path), bytes)),
            );
            files.extend(contents.map(|bytes| (name.into(), bytes)));
        }
        files
    }

    /// Creates a directory below the root, durably.
    pub(crate) fn create_dir(&self, dir: &Path) {
        let filesystem = &mut self.lock().filesystem;
        filesystem
            .create_dir(dir)
            .and_then(|()| filesystem.sync_dir(Path::new("/")))
            .expect("the root exists");
    }

    /// Cancels a scheduled power failure.
    pub fn cancel_power_failure(&self) {
        self.lock().operations_left = None;
    }

    /// Ends all disk faults and cancels a scheduled power failure. Corruption remains.
    pub fn end_faults(&self) {
        let mut state = self.lock();
        state.operations_left = None;
        state.faults_ended = true;
        state.faults.ends();
    }

    /// Schedules a power failure during the disk operation that follows the next `operations`. `is_down`
    /// reports when it has happened. Does nothing after the fault phase, because a series of failures may
    /// outlast that phase.
    pub fn fail_after(&self, operations: u64) {
        let mut state = self.lock();
        if !state.faults_ended {
            state.operations_left = Some(operations);
        }
    }

    pub(crate) fn have_faults_ended(&self) -> bool {
        self.lock().faults_ended
    }

    /// Like `fail_after`, but also after the faults have ended.
    pub(crate) fn interrupt_after(&self, operations: u64) {
        self.lock().operations_left = Some(operations);
    }

    /// Whether the machine is down, so that no disk operation completes.
    pub fn is_down(&self) -> bool {
        self.lock().is_down
    }

    /// Returns the number of operations so far.
    pub fn operations(&self) -> u64 {
        self.lock().operations
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic while it is held")
    }
}

impl State {
    fn go_down(&mut self) {
        self.is_down = true;
        self.operations_left = None;
        self.locked.clear();
    }

    /// Counts an operation and decides its outcome.
    fn admits(&mut self, boot: u32) -> Admission {
        if self.is_down || boot != self.boot {
            return Admission::Dead;
        }
        if self.is_closed {
            return Admission::Closed;
        }
        self.operations += 1;
        match &mut self.operations_left {
            Some(0) => {
                self.go_down();
                Admission::Last
            }
            Some(left) => {
                *left -= 1;
                Admission::Done
            }
            None => Admission::Done,
        }
    }
}

#[cfg(test)]
use server_sim::disk::testing::contract;

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// A machine without faults. The seed decides the effects of a crash.
    struct Simulated(Machine);

    impl Simulated {
        fn new(seed: u64) -> Simulated {
            let profile =
                DiskProfile { sync_us: 0, slow_syncs_per_million: 0, snapshot_write_us: 0, restart_ms: 1 };
            let machine = Machine::new("m0".to_owned(), profile, Seed(seed).stream("disk"), Trace::default());
            let disk = machine.boot();
            futures_util::FutureExt::now_or_never(server_sim::disk::Disk::create_dir(
                &disk,
                Path::new("/data"),
            ))
            .expect("nothing takes time here")
            .expect("there is room");
            futures_util::FutureExt::now_or_never(server_sim::disk::Disk::sync_dir(&disk, Path::new("/")))
                .expect("nothing takes time here")
                .expect("there is room");
            machine.process_ends();
            Simulated(machine)
        }
    }

    impl contract::Machine for Simulated {
        fn dir(&self) -> PathBuf {
            PathBuf::from("/data")
        }
        fn boot(&self) -> Arc<dyn server_sim::disk::Disk> {
            if !self.0.is_down() {
                self.0.process_ends();
            }
            Arc::new(self.0.boot())
        }
    }

    fn run<T>(test: impl Future<Output = T>) -> T {
        madsim::runtime::Runtime::with_seed_and_config(1, madsim::Config::default()).block_on(test)
    }

    #[test]
    fn simulated_disk_satisfies_contract() {
        run(contract::every_sentence_holds(&Simulated::new(1)));
    }

    /// The disk must also produce every outcome that the trait allows, or recovery from it would go untested.
    #[test]
    fn crash_can_keep_any_subset_of_unsynced_changes() {
        let mut left = BTreeMap::new();
        for seed in 0..2000 {
            let machine = Simulated::new(seed);
            let lost = machine.0.clone();
            *left
                .entry(run(contract::what_was_synced_survives(&machine, || lost.lose_power())))
                .or_insert(0) += 1;
        }
        assert_eq!(left.len(), 32, "expected every subset of five changes: {left:#?}");
    }
}
