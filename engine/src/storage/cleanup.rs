//! Decides which files to rewrite after compactions, so that disk use follows the size of the state.
//!
//! All decisions are made on the view of a checkpoint. A version that is compacted in that view is compacted
//! in every later state, so the results are valid for all of them. Older views and manifests keep the old
//! files.

use super::chunk_bytes;
use super::run::RunWriter;
use crate::lease::LeaseView;
use crate::mvcc::{FileChanges, FileId, Files, KeptVersions, RecordRef, Recount, ValueFile, Values};
use crate::snapshot::LEASE_BYTES;
use crate::state::{FilesUpdate, MemoryDamage, StateView};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// The number of files allowed beyond what the data needs, before small ones are merged.
const SMALL_FILES_MAX: u64 = 32;
/// The limit on the versions that one cleanup moves, which bounds its memory. It is raised to the store's
/// version count if that is larger. The next cleanup moves the rest.
const MOVED_VERSIONS_MAX: u64 = 2_000_000;
/// The cost of moving a packed version, relative to any other. It needs a temporary record, which takes as
/// much memory as this many pointers.
const PACKED_VERSION_COST: u64 = 12;
/// On a full disk, a file is rewritten once more than `1 / FULL_DISK_GARBAGE_DIVISOR` of it is unreachable.
const FULL_DISK_GARBAGE_DIVISOR: u64 = 8;

fn files_of(state: &StateView) -> Option<&Arc<Files>> {
    let files = state.mvcc.values.files.as_ref()?;
    assert_eq!(state.mvcc.values.buffered_bytes(), 0, "files are rewritten from a flushed state");
    Some(files)
}

fn has_too_many(count: usize, needed: u64) -> bool {
    count as u64 > needed + tunable!(SmallFilesMax, SMALL_FILES_MAX)
}

/// The size of the current leases in the index runs.
fn lease_bytes(state: &StateView) -> u64 {
    state.flushed_leases.len() as u64 * LEASE_BYTES
}

/// The bytes in files and write buffers that compactions have made unreachable.
pub fn reclaimable_bytes(state: &StateView) -> u64 {
    let values = &state.mvcc.values;
    let Some(files) = &values.files else { return 0 };
    let data_bytes: u64 = values.files().map(|(_, data_bytes)| data_bytes).sum();
    let run_bytes: u64 = files.runs.iter().map(|run| run.weight_bytes).sum();
    (data_bytes + run_bytes + values.buffered_bytes()).saturating_sub(state.kept.bytes + lease_bytes(state))
}

/// A lower bound on the bytes that a cleanup frees on a full disk, regardless of how the unreachable values
/// are distributed across the files.
pub fn sparse_bytes(state: &StateView) -> u64 {
    let data_bytes: u64 = state.mvcc.values.files().map(|(_, data_bytes)| data_bytes).sum();
    (data_bytes - data_bytes / FULL_DISK_GARBAGE_DIVISOR).saturating_sub(state.kept.external_bytes)
}

/// An upper bound of the size of all versions and flushed leases on disk, with or without the values of
/// stubs.
pub fn encoded_bytes(state: &StateView, with_values: bool) -> u64 {
    lease_bytes(state) + if with_values { state.kept.bytes } else { state.kept.resident_bytes() }
}

/// The size of the state, as it counts towards the quota.
pub fn charged_bytes(state: &StateView) -> u64 {
    state.kept.bytes - state.mvcc.transient().bytes
}

/// The maximum free space that the checkpoint after a delete needs: the live values of two write buffers, and
/// a tombstone for every key. It is capped at the space that deleting all keys would free.
pub fn reserve_bytes(state: &StateView, buffer_bytes: u64) -> u64 {
    (2 * buffer_bytes + state.kept.resident_bytes() / 2).min(state.kept.bytes)
}

/// Reasons to rewrite value files that are not yet sparse.
#[derive(Clone, Debug, Default)]
pub struct Urgency {
    /// The numbers of files with a corrupt value or footer.
    pub corrupt_files: BTreeSet<u64>,
    /// Whether the disk is full, in which case even a small gain is worth a rewrite.
    pub is_disk_full: bool,
}

/// One run that replaces all runs of a state. Runs are replaced together, because a tombstone must outlive
/// the versions that it hides.
pub struct NewIndex {
    state: StateView,
    versions: KeptVersions,
    writer: RunWriter,
    recount: Recount,
    /// The leases of the new run; `None` if they are the same as in the old runs.
    leases: Option<LeaseView>,
}

impl NewIndex {
    /// Whether a third of the entries on disk are compacted, or merging the runs would slow a restart down.
    pub fn is_due(state: &StateView, file_bytes: u64) -> bool {
        let Some(files) = files_of(state) else { return false };
        let weight_bytes: u64 = files.runs.iter().map(|run| run.weight_bytes).sum();
        let kept_bytes = state.kept.resident_bytes() + lease_bytes(state);
        let oldest_bytes = files.runs.first().map_or(0, |run| run.weight_bytes);
        weight_bytes > kept_bytes + kept_bytes / 2 + file_bytes
            || weight_bytes > oldest_bytes + oldest_bytes / 2 + 8 * file_bytes
            || has_too_many(files.runs.len(), 8 * kept_bytes / file_bytes)
    }

    /// Starts a new index for a paged state without write buffers.
    pub fn begin(state: StateView) -> NewIndex {
        assert!(files_of(&state).is_some(), "a resident store has no index runs");
        let versions = state.mvcc.kept_versions();
        let writer = RunWriter::new(state.flushed_leases.iter().copied().collect());
        NewIndex { state, versions, writer, recount: Recount::default(), leases: None }
    }

    /// Like `begin`, for directory format 2, whose manifests hold all leases.
    pub fn begin_format_2(state: StateView) -> NewIndex {
        NewIndex {
            writer: RunWriter::version_1(),
            leases: Some(LeaseView::default()),
            ..NewIndex::begin(state)
        }
    }

    /// Returns the next chunk of the run, or `None` when it is time to call `finish`.
    pub fn next_chunk(&mut self) -> Option<Vec<u8>> {
        let leases = self.writer.lease_section();
        if leases.is_some() || self.versions.is_done() {
            return leases;
        }
        self.versions.visit(usize::MAX, chunk_bytes(), |version| {
            self.recount.add_version(version);
            self.writer.push(version);
        });
        Some(self.writer.entry_section())
    }

    /// The last bytes of the run, and the update to apply once it is durable.
    ///
    /// # Errors
    /// The index was corrupted in memory, and must not replace the one on disk.
    pub fn finish(self, id: FileId) -> Result<(Vec<u8>, FilesUpdate), MemoryDamage> {
        self.state.damage(&self.recount).map_or(Ok(()), Err)?;
        let files = files_of(&self.state).expect("checked by `begin`");
        let mut removed: Vec<u64> = files.runs.iter().map(|run| run.id.number()).collect();
        removed.sort_unstable();
        let (bytes, run) = self.writer.finish(id);
        let files = FileChanges { removed, run: Some(run), is_whole_index: true, ..files.update() };
        Ok((bytes, FilesUpdate { files, leases: self.leases }))
    }
}

#[derive(Clone, Copy, Default)]
struct Usage {
    kept_bytes: u64,
    versions: u64,
    /// The end address of the file's last retained value.
    end: u64,
}

/// Adjacent value files, and the values to copy from them into one file.
pub struct Rewrite {
    /// Locates the values to copy.
    pub values: Values,
    /// The stubs, in address order.
    pub stubs: Vec<RecordRef>,
    update: FileChanges,
}

impl Rewrite {
    /// The update to apply once these files are durable.
    pub fn finish(self, values: Vec<ValueFile>) -> FilesUpdate {
        let kept_bytes: u64 = self.stubs.iter().map(|stub| stub.value_bytes() as u64).sum();
        let written_bytes: u64 = values.iter().map(|file| file.data_bytes).sum();
        assert_eq!(written_bytes, kept_bytes, "the new files hold the kept values");
        FilesUpdate::of(FileChanges { values: values.into_iter().map(Arc::new).collect(), ..self.update })
    }
}

/// Finds the value files to rewrite in two passes over the index: one measures, and one collects the stubs.
pub struct Cleanup {
    state: StateView,
    files: Arc<Files>,
    file_bytes: u64,
    urgency: Urgency,
    versions: KeptVersions,
    usage: Vec<Usage>,
    /// Indexes into `files.values`, each with its stubs. `None` during the first pass.
    groups: Option<Vec<(Range<usize>, Vec<RecordRef>)>>,
}

impl Cleanup {
    /// Starts a cleanup. Returns `None` unless a third of the value bytes on disk are compacted, there are
    /// many small files, or `urgency` requires one.
    pub fn begin(state: StateView, file_bytes: u64, urgency: Urgency) -> Option<Cleanup> {
        let files = Arc::clone(files_of(&state)?);
        let data_bytes: u64 = files.values.iter().map(|file| file.data_bytes).sum();
        let kept_bytes = state.kept.external_bytes;
        let is_due = data_bytes > kept_bytes + kept_bytes / 2 + file_bytes
            || has_too_many(files.values.len(), 8 * data_bytes / file_bytes)
            || urgency.is_disk_full && data_bytes > kept_bytes
            || files.values.iter().any(|file| urgency.corrupt_files.contains(&file.id.number()));
        let (versions, usage) = (state.mvcc.kept_versions(), vec![Usage::default(); files.values.len()]);
        is_due.then_some(Cleanup { state, files, file_bytes, urgency, versions, usage, groups: None })
    }

    /// Does a few milliseconds of work. Returns the rewrites once they are known.
    pub fn step(&mut self) -> Option<Vec<Rewrite>> {
        if self.versions.is_done() {
            if let Some(groups) = self.groups.take() {
                return Some(groups.into_iter().map(|(group, stubs)| self.rewrite(group, stubs)).collect());
            }
            self.groups = Some(self.choose().into_iter().map(|group| (group, Vec::new())).collect());
            self.versions = self.state.mvcc.kept_versions();
            return None;
        }
        self.versions.visit(usize::MAX, 4 * chunk_bytes(), |version| {
            let Some(external) = version.external else { return };
            let Some(file) = self.files.file_index(external.address) else { return };
            let Some(groups) = &mut self.groups else {
                self.usage[file].kept_bytes += u64::from(external.value_bytes);
                self.usage[file].versions += if version.record.is_some() { 1 } else { PACKED_VERSION_COST };
                self.usage[file].end =
                    self.usage[file].end.max(external.address + u64::from(external.value_bytes));
                return;
            };
            let at = groups.partition_point(|(group, _)| group.end <= file);
            if let Some((_, stubs)) = groups.get_mut(at).filter(|(group, _)| group.contains(&file)) {
                stubs.push(version.to_record());
            }
        });
        None
    }

    /// Selects groups of adjacent files that are sparse, small or corrupt. Rewriting a sparse file frees at
    /// least half as many bytes as it copies, or a seventh on a full disk.
    fn choose(&self) -> Vec<Range<usize>> {
        let parts = if self.urgency.is_disk_full { FULL_DISK_GARBAGE_DIVISOR } else { 3 };
        let is_sparse = |file: usize| {
            parts * self.usage[file].kept_bytes < (parts - 1) * self.files.values[file].data_bytes
        };
        let is_corrupt =
            |file: usize| self.urgency.corrupt_files.contains(&self.files.values[file].id.number());
        let mut groups: Vec<Range<usize>> = Vec::new();
        let (mut group_bytes, mut group_end, mut moved_versions) = (0, 0, 0);
        for (file, Usage { kept_bytes, versions, end }) in self.usage.iter().copied().enumerate() {
            // If the footers of adjacent files are lost, their guessed boundary can lie within a value.
            if let Some(group) =
                groups.last_mut().filter(|_| self.files.values[file].span().start < group_end)
            {
                probe!("guessed_boundary_within_value");
                (group.end, group_end) = (file + 1, group_end.max(end));
                continue;
            }
            let is_wanted = is_sparse(file) || is_corrupt(file) || kept_bytes < self.file_bytes / 4;
            if !is_wanted
                || (versions > 0 && moved_versions >= MOVED_VERSIONS_MAX.max(self.state.kept.versions))
            {
                continue;
            }
            (moved_versions, group_end) = (moved_versions + versions, end);
            // A file without kept values is not grouped with others, so that it is freed even on a full disk.
            let fits = (group_bytes == 0) == (kept_bytes == 0) && group_bytes + kept_bytes <= self.file_bytes;
            // A corrupt file is not grouped with others, because its rewrite fails if a value cannot be
            // repaired.
            let joins = |group: &Range<usize>| {
                group.end == file && fits && !is_corrupt(file) && !is_corrupt(group.start)
            };
            match groups.last_mut().filter(|group| joins(group)) {
                Some(group) => (group.end, group_bytes) = (file + 1, group_bytes + kept_bytes),
                None => {
                    groups.push(file..file + 1);
                    group_bytes = kept_bytes;
                }
            }
        }
        groups.retain(|group| group.len() > 1 || is_sparse(group.start) || is_corrupt(group.start));
        groups
    }

    fn rewrite(&self, group: Range<usize>, mut stubs: Vec<RecordRef>) -> Rewrite {
        probe!("value_files_merged", group.len() >= 2 && !stubs.is_empty());
        stubs.sort_by_cached_key(|stub| stub.external().map(|external| external.address));
        let mut removed: Vec<u64> = self.files.values[group].iter().map(|file| file.id.number()).collect();
        removed.sort_unstable();
        let values = self.state.mvcc.values.clone();
        Rewrite { values, stubs, update: FileChanges { removed, ..self.files.update() } }
    }
}
