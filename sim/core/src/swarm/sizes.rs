//! Which of the engine's constants a run makes small (`detcd_engine::tunable!`). A run of a few seconds
//! rarely reaches the shipped limits, so most runs lower them, but the shipped values are simulated too.

use crate::random::Seed;
use detcd_engine::simulation::{self, Tunable};
use serde::{Deserialize, Serialize};

/// The share of runs that use only shipped sizes, per million.
const ALL_SHIPPED_PER_MILLION: u32 = 125_000;
/// The probability that a group is small in the other runs, per million.
const SMALL_PER_MILLION: u32 = 800_000;

/// Tunables that change together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SizeGroup {
    /// Trees are deep.
    Trees,
    /// Members compare state hashes often.
    Hashes,
    /// Leases fill several chunks and commands.
    Leases,
    /// Forwarded commands fill several frames.
    Forwards,
    /// Snapshots have many sections, and a small amount of log triggers a checkpoint.
    Snapshots,
    /// Backups take many steps and messages.
    Backups,
    /// Watch streams fill up.
    WatchStreams,
    /// Watchers read history in many batches.
    WatchBatches,
    /// The WAL task's time slice: it is preempted after it has sent vote requests.
    WalTimeSlice,
    /// Deletes are applied one key at a time, and each slice takes time until the faults end.
    ApplySlices,
    /// Every value goes to a file, and files hold a few values each.
    ValueFiles,
    /// There is no value cache, and responses load one value at a time.
    ValueCache,
    /// Little WAL is retained or read at once, and members soon reject entries that they cannot apply.
    CatchUp,
    /// Ranges of a few keys are scanned on the reader threads, and streamed in many chunks.
    Ranges,
    /// Members have a memory budget (`Swarm::memory_budget_bytes`).
    Memory,
    /// Members have a `--snapshot-catchup-entries` that matches their `log_bytes_max`, so snapshots are
    /// frequent.
    CatchUpEntries,
    /// The leader evaluates all compares before it proposes them, a few keys at a time.
    Compares,
}

impl SizeGroup {
    /// The groups that `draw` chooses from.
    pub(crate) fn all() -> Vec<SizeGroup> {
        [
            SizeGroup::original(),
            vec![
                SizeGroup::ApplySlices,
                SizeGroup::ValueFiles,
                SizeGroup::ValueCache,
                SizeGroup::CatchUp,
                SizeGroup::Ranges,
                SizeGroup::Memory,
            ],
        ]
        .concat()
    }

    /// The groups that are small in case files that predate the setting.
    pub(crate) fn original() -> Vec<SizeGroup> {
        use SizeGroup as G;
        vec![
            G::Trees,
            G::Hashes,
            G::Leases,
            G::Forwards,
            G::Snapshots,
            G::Backups,
            G::WatchStreams,
            G::WatchBatches,
            G::WalTimeSlice,
        ]
    }

    /// The groups that are small in this seed's run.
    pub(super) fn draw(seed: Seed) -> Vec<SizeGroup> {
        let mut stream = seed.stream("swarm/sizes");
        let is_all_shipped = stream.happens(ALL_SHIPPED_PER_MILLION);
        SizeGroup::all()
            .into_iter()
            .filter(|_| !is_all_shipped && stream.happens(SMALL_PER_MILLION))
            .collect()
    }

    /// Enables the engine's simulation hooks on this thread, and sets the tunables in `small` to their small
    /// values.
    pub(crate) fn activate(small: &[SizeGroup]) {
        simulation::activate(small.iter().flat_map(|group| group.small_values()).copied());
    }

    fn small_values(self) -> &'static [(Tunable, usize)] {
        use Tunable as T;
        match self {
            SizeGroup::Trees => {
                &[(T::TreeLeafItems, 8), (T::TreeInnerChildren, 8), (T::PackedBlockBytes, 96)]
            }
            SizeGroup::Hashes => &[(T::HashIntervalEntries, 8)],
            SizeGroup::Leases => &[(T::CommandLeases, 3), (T::ChunkLeases, 8)],
            SizeGroup::Forwards => &[(T::ForwardBytes, 1024)],
            SizeGroup::Snapshots => &[(T::SnapshotSectionBytes, 1024), (T::CheckpointLogBytes, 16 * 1024)],
            SizeGroup::Backups => &[
                (T::BackupStepVersions, 8),
                (T::BackupStepLeases, 2),
                (T::RevisionPassVersions, 4),
                (T::BackupMessageBytes, 1024),
            ],
            SizeGroup::WatchStreams => &[(T::WatchFragmentBytes, 256), (T::WatchDrainedBytes, 64)],
            SizeGroup::WatchBatches => &[
                (T::WatchWindowRecords, 16),
                (T::WatchWindowBytes, 2048),
                (T::WatchCatchUpSlices, 1),
                (T::WatchSliceChanges, 3),
            ],
            SizeGroup::WalTimeSlice => &[(T::WalPreemptionMs, 40)],
            SizeGroup::ValueFiles => &[
                (T::InlineValueBytes, 0),
                (T::WriteBufferBytes, 2048),
                (T::StorageChunkBytes, 512),
                (T::SmallFilesMax, 2),
            ],
            SizeGroup::ValueCache => &[(T::ValueCacheBytes, 0), (T::LoadWindowBytes, 1)],
            SizeGroup::CatchUp => {
                &[(T::RetainedWalBytes, 8192), (T::LogReadBytes, 1024), (T::BacklogBytes, 4096)]
            }
            SizeGroup::Ranges => &[
                (T::SmallReadKeys, 2),
                (T::RangeFoundBytes, 200),
                (T::RangePieceBytes, 100),
                (T::RangePieceKeys, 2),
            ],
            SizeGroup::Compares => &[(T::AppliedCompareLooks, 0), (T::CompareSliceLooks, 12)],
            SizeGroup::Memory | SizeGroup::CatchUpEntries => &[],
            SizeGroup::ApplySlices => &[(T::ApplySliceKeys, 1), (T::ApplySliceMs, 30)],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_engine::release::{Release, simulated};
    use detcd_engine::tunable;

    #[test]
    fn seeds_cover_small_and_shipped_sizes() {
        let drawn: Vec<Vec<SizeGroup>> = (0..100).map(|seed| SizeGroup::draw(Seed(seed))).collect();
        assert!(drawn.iter().any(Vec::is_empty), "no run has only shipped sizes");
        for group in SizeGroup::all() {
            assert!(drawn.iter().any(|small| small.contains(&group)), "{group:?} is never small");
            let is_mixed = |small: &Vec<SizeGroup>| !small.is_empty() && !small.contains(&group);
            assert!(drawn.iter().any(is_mixed), "{group:?} is never shipped beside small sizes");
        }
    }

    /// A workspace-wide debug build of `detcd` has the simulation feature enabled, and must still behave like
    /// a release.
    #[test]
    fn hooks_are_inert_except_on_an_activated_thread() {
        let observe = || {
            detcd_engine::probe!("compacted");
            let sizes: (usize, usize) = (tunable!(TreeLeafItems, 32), tunable!(ChunkLeases, 512));
            (sizes, simulation::take_probes().len(), simulated::NEXT.format() > Release::THIS.format())
        };
        let on_new_thread = |test: &(dyn Fn() + Sync)| std::thread::scope(|scope| drop(scope.spawn(test)));
        on_new_thread(&|| {
            SizeGroup::activate(&[SizeGroup::Trees]);
            assert_eq!(observe(), ((8, 512), 1, true));
            on_new_thread(&|| assert_eq!(observe(), ((32, 512), 0, false)));
        });
    }
}
