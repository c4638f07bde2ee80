//! The state behind `probe!` and `tunable!`. It is thread-local because each simulated run has its own
//! thread.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// A constant that a simulation may replace, usually with a value that a run of a few seconds can reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tunable {
    /// Items in a leaf of a copy-on-write tree.
    TreeLeafItems,
    /// Children of an inner node of a copy-on-write tree.
    TreeInnerChildren,
    /// The size of a block of packed keys.
    PackedBlockBytes,
    /// Entries between two comparisons of state hashes.
    HashIntervalEntries,
    /// Leases that one command expires or checkpoints.
    CommandLeases,
    /// Leases in one chunk of the lease table.
    ChunkLeases,
    /// The size of the commands in one forwarded frame.
    ForwardBytes,
    /// The size of a snapshot section.
    SnapshotSectionBytes,
    /// The amount of log since the last snapshot that triggers the next one, regardless of the number of
    /// commands.
    CheckpointLogBytes,
    /// Versions that a backup scans per step.
    BackupStepVersions,
    /// Leases that a backup writes per step.
    BackupStepLeases,
    /// The batch size, in versions, of a scan in revision or address order.
    RevisionPassVersions,
    /// The size of a message in a backup stream.
    BackupMessageBytes,
    /// The fragment size of watch responses, which also bounds a stream's buffer.
    WatchFragmentBytes,
    /// The bytes that a client reads before the engine is notified. Must be below `WatchFragmentBytes`.
    WatchDrainedBytes,
    /// Changes in one batch for watchers.
    WatchWindowRecords,
    /// The size of the keys and values in one batch for watchers.
    WatchWindowBytes,
    /// Batches of history that lagging watchers read per loop iteration.
    WatchCatchUpSlices,
    /// The changes of a large revision whose events are prepared at once.
    WatchSliceChanges,
    /// The largest value that a paged store keeps in its index.
    InlineValueBytes,
    /// The size of the write buffer, and of a value file.
    WriteBufferBytes,
    /// The size of the value cache.
    ValueCacheBytes,
    /// The bytes written to a value file or an index run at once.
    StorageChunkBytes,
    /// The number of small files above which they are merged.
    SmallFilesMax,
    /// The values that a streamed response loads at once.
    LoadWindowBytes,
    /// The maximum number of keys in a read that is evaluated on the client's task.
    SmallReadKeys,
    /// The largest response that is loaded before it is sent.
    RangeFoundBytes,
    /// The size of one chunk of a streamed response.
    RangePieceBytes,
    /// The number of keys scanned for one chunk of a streamed response.
    RangePieceKeys,
    /// The maximum cost of compares that are evaluated at apply. The leader evaluates costlier ones
    /// beforehand.
    AppliedCompareLooks,
    /// The cost of one slice of the compares that the leader evaluates.
    CompareSliceLooks,
    /// The number of changes that one loop iteration applies.
    ApplySliceKeys,
    /// How long each slice of a staged entry takes. It is 0 in production.
    ApplySliceMs,
    /// The size of the unapplied log at which a member stops accepting entries.
    BacklogBytes,
    /// The size of one WAL read for a follower.
    LogReadBytes,
    /// The WAL that is retained for members that are behind.
    RetainedWalBytes,
    /// How long all members must have free space before a NOSPACE alarm is disarmed automatically.
    AlarmClearMs,
    /// The highest revision that `--compact-on-pressure` may compact to, so that the checkers see the history
    /// before it is removed.
    CompactedRevisionMax,
    /// How long the WAL task is preempted after it has sent vote requests. It is 0 in production.
    WalPreemptionMs,
    /// How long a lock waiter pauses between its read of the queue and its watch. It is 0 in production.
    WaiterPreemptionMs,
}

/// The number of `Tunable` variants.
const TUNABLES: usize = Tunable::WaiterPreemptionMs as usize + 1;

thread_local! {
    static IS_ACTIVE: Cell<bool> = const { Cell::new(false) };
    static VALUES: [Cell<Option<usize>>; TUNABLES] = const { [const { Cell::new(None) }; _] };
    static PROBES: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Turns the hooks on for this thread. Tunables that are not listed keep their production values.
///
/// Values must not change while an engine of this thread is alive: its trees were built with them.
pub fn activate(tuned: impl IntoIterator<Item = (Tunable, usize)>) {
    IS_ACTIVE.set(true);
    VALUES.with(|values| {
        values.iter().for_each(|value| value.set(None));
        tuned.into_iter().for_each(|(tunable, value)| values[tunable as usize].set(Some(value)));
    });
}

/// Changes one value during a run. Only for tunables that no data structure depends on.
pub fn retune(tunable: Tunable, value: Option<usize>) {
    VALUES.with(|values| values[tunable as usize].set(value));
}

/// Whether a simulation runs on this thread.
#[inline]
pub fn is_active() -> bool {
    IS_ACTIVE.get()
}

/// The value that this thread's simulation set, if any.
#[inline]
pub fn tuned(tunable: Tunable) -> Option<usize> {
    VALUES.with(|values| values[tunable as usize].get())
}

/// Counts one hit of a probe.
pub fn record_probe(name: &'static str) {
    PROBES.with_borrow_mut(|probes| *probes.entry(name).or_default() += 1);
}

/// The probes that were hit since the last call, with their counts.
pub fn take_probes() -> BTreeMap<&'static str, u64> {
    PROBES.take()
}

pub(super) struct RequiredProbe(&'static str);

impl RequiredProbe {
    pub(super) fn new(name: &'static str) -> RequiredProbe {
        IS_ACTIVE.set(true);
        RequiredProbe(name)
    }
}

impl Drop for RequiredProbe {
    fn drop(&mut self) {
        let is_hit = PROBES.with_borrow(|probes| probes.contains_key(self.0));
        assert!(is_hit || std::thread::panicking(), "the probe {} was not reached", self.0);
    }
}
