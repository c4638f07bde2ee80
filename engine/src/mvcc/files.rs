//! The engine's metadata for the files of a paged store. The server reads and writes the files.

use super::buffer::Buffer;
use std::ops::Range;
use std::sync::{Arc, Weak};

/// The number of a file. The server does not delete the file while a clone exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileId(Arc<u64>);

impl FileId {
    /// Creates an ID. Only the first ID created for a number, and its clones, pin the file.
    pub fn new(number: u64) -> FileId {
        FileId(Arc::new(number))
    }

    /// The file number, which is unique within a data directory.
    pub fn number(&self) -> u64 {
        *self.0
    }

    /// Returns a weak reference that can be upgraded while the file is in use.
    pub fn downgrade(&self) -> Weak<u64> {
        Arc::downgrade(&self.0)
    }
}

/// A range of values with consecutive addresses. It starts at `offset` in a file and ends at the next
/// extent's offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) address: u64,
    pub(crate) offset: u64,
}

/// An immutable file of values in address order.
#[derive(Debug, PartialEq, Eq)]
pub struct ValueFile {
    pub(crate) id: FileId,
    /// The file's extents; never empty. There is more than one only if dead values were removed from the
    /// file.
    pub(crate) extents: Vec<Extent>,
    pub(crate) data_bytes: u64,
}

impl ValueFile {
    /// The file number, which is unique within a data directory.
    pub fn number(&self) -> u64 {
        self.id.number()
    }

    /// The address range from the start of the file's first value to the end of its last.
    pub(crate) fn span(&self) -> Range<u64> {
        let last = self.extents[self.extents.len() - 1];
        self.extents[0].address..last.address + (self.data_bytes - last.offset)
    }

    pub(crate) fn offset_of(&self, address: u64, value_bytes: u32) -> Option<u64> {
        let next = self.extents.partition_point(|extent| extent.address <= address);
        let extent = self.extents[next.checked_sub(1)?];
        let end = self.extents.get(next).map_or(self.data_bytes, |next| next.offset);
        let offset = extent.offset.checked_add(address - extent.address)?;
        (offset.checked_add(value_bytes.into())? <= end).then_some(offset)
    }
}

/// An immutable file of index entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexRun {
    pub(crate) id: FileId,
    /// The `resident_bytes` of its entries, and the size of its lease changes.
    pub(crate) weight_bytes: u64,
}

/// The part of a paged store that changes only at checkpoints.
#[derive(Clone, Default)]
pub(crate) struct Files {
    /// An identity token shared by all states that descend from one snapshot. Addresses are meaningful only
    /// among those states.
    pub(crate) lineage: Arc<()>,
    /// Write buffers that are waiting to be flushed, oldest first.
    pub(crate) sealed: Vec<Buffer>,
    /// The value files in address order, with disjoint spans.
    pub(crate) values: Vec<Arc<ValueFile>>,
    /// Together, the runs hold every flushed version that is retained, and some that are compacted. Oldest
    /// first, because a run's lease changes apply to the leases of the runs before it.
    pub(crate) runs: Vec<IndexRun>,
}

/// Files that the server has written durably, and the files and buffers that they replace.
#[derive(Clone, Debug)]
pub(crate) struct FileChanges {
    pub(crate) lineage: Arc<()>,
    pub(crate) flushed_buffers: usize,
    /// The numbers of the replaced files, sorted.
    pub(crate) removed: Vec<u64>,
    pub(crate) values: Vec<Arc<ValueFile>>,
    pub(crate) run: Option<IndexRun>,
    /// If true, `run` is inserted before the runs that were flushed while it was being written.
    pub(crate) is_whole_index: bool,
}

impl Files {
    /// The index in `values` of the only file that can hold `address`.
    pub(crate) fn file_index(&self, address: u64) -> Option<usize> {
        self.values.partition_point(|file| file.extents[0].address <= address).checked_sub(1)
    }

    pub(crate) fn are_disjoint(&self) -> bool {
        self.values.windows(2).all(|pair| pair[0].span().end <= pair[1].span().start)
    }

    /// An update for this lineage that changes nothing.
    pub(crate) fn update(&self) -> FileChanges {
        let lineage = Arc::clone(&self.lineage);
        FileChanges {
            lineage,
            flushed_buffers: 0,
            removed: Vec::new(),
            values: Vec::new(),
            run: None,
            is_whole_index: false,
        }
    }

    /// Applies an update. Returns false if it is for another lineage.
    pub(crate) fn apply(&mut self, update: FileChanges) -> bool {
        if !Arc::ptr_eq(&self.lineage, &update.lineage) {
            probe!("files_update_after_snapshot_install");
            return false;
        }
        let is_kept = |id: &FileId| update.removed.binary_search(&id.number()).is_err();
        assert!(update.flushed_buffers <= self.sealed.len(), "a write buffer was flushed twice");
        let replaced = self.values.iter().map(|file| &file.id).chain(self.runs.iter().map(|run| &run.id));
        let replaced = replaced.filter(|id| !is_kept(id)).count();
        assert_eq!(replaced, update.removed.len(), "a file was replaced twice");
        self.sealed.drain(..update.flushed_buffers);
        self.values.retain(|file| is_kept(&file.id));
        self.values.extend(update.values);
        self.values.sort_by_key(|file| (file.span().start, file.span().end));
        assert!(self.are_disjoint(), "value files overlap");
        let replaced = self.runs.iter().take_while(|run| !is_kept(&run.id)).count();
        let place = if update.is_whole_index { 0..replaced } else { self.runs.len()..self.runs.len() };
        self.runs.splice(place, update.run);
        assert!(self.runs.iter().all(|run| is_kept(&run.id)), "only the oldest runs are replaced");
        true
    }
}
