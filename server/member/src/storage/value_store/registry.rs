//! Tracks which files are in use, and bounds the space that old views pin.
//!
//! A file is *retired* once a checkpoint no longer names it, but a stalled watch, range or backup may still
//! hold a view that does. Above a limit, such pins are *revoked* and the file is deleted. The view's later
//! reads fall back to the current files, and fail only for values that have been compacted.

use super::Kind;
use detcd_engine::probe;
use detcd_engine::storage::{FileId, Values};
use detcd_engine::time::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

/// A view that has read no value for this long is stalled.
const STALLED_MS: u64 = 5000;

#[derive(Debug)]
struct Entry {
    kind: Kind,
    pin: Weak<u64>,
    /// The size of the file's values. `None` until a checkpoint has named the file.
    named_bytes: Option<u64>,
    /// Whether a newer checkpoint has dropped the file. No later checkpoint can reference it again.
    is_retired: bool,
    /// A view that includes the file has been read since `Registry::excess_since`.
    is_read: bool,
}

impl Entry {
    fn pinned_bytes(&self) -> u64 {
        self.named_bytes.filter(|_| self.is_retired && self.pin.strong_count() > 0).unwrap_or(0)
    }
}

/// The files that exist or are being written.
#[derive(Debug, Default)]
pub(super) struct Registry {
    next_number: u64,
    files: BTreeMap<u64, Entry>,
    /// The numbers that files of both kinds had at startup.
    pub(super) ambiguous: Vec<u64>,
    /// The size of the values in the last checkpoint, and its maximum since the last time that no file was
    /// pinned.
    current_bytes: u64,
    peak_bytes: u64,
    /// The time at which the pinned files were found to exceed their limit.
    excess_since: Option<Time>,
    pub(super) backups: OpenBackup,
}

/// A guard that counts as a backup in progress until it is dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenBackup(Arc<()>);

impl Registry {
    /// Creates a registry of the files found at startup.
    pub(super) fn of(found: impl Iterator<Item = (u64, Kind)>) -> Registry {
        let mut registry = Registry { next_number: 1, ..Registry::default() };
        for (number, kind) in found {
            if registry.kind(number).is_some_and(|other| other != kind) {
                registry.ambiguous.push(number);
            }
            registry.pin(number, kind);
        }
        registry
    }

    /// Allocates the ID for a new file.
    pub(super) fn allocate(&mut self, kind: Kind) -> FileId {
        self.pin(self.next_number, kind)
    }

    /// Pins a file that a manifest references, and returns its ID. Only one state at a time is read from
    /// manifests.
    pub(super) fn pin(&mut self, number: u64, kind: Kind) -> FileId {
        let id = FileId::new(number);
        let entry = Entry { kind, pin: id.downgrade(), named_bytes: None, is_retired: false, is_read: false };
        self.files.insert(number, entry);
        self.next_number = self.next_number.max(number.saturating_add(1));
        id
    }

    pub(super) fn kind(&self, number: u64) -> Option<Kind> {
        self.files.get(&number).map(|entry| entry.kind)
    }

    pub(super) fn set_kind(&mut self, number: u64, kind: Kind) {
        self.files.entry(number).and_modify(|entry| entry.kind = kind);
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Kind> {
        self.files.remove(&number).map(|entry| entry.kind)
    }

    /// Returns the files that no view uses. Such a file is never used again.
    pub(super) fn unused(&self) -> Vec<u64> {
        self.files
            .iter()
            .filter(|(_, entry)| entry.pin.strong_count() == 0)
            .map(|(number, _)| *number)
            .collect()
    }

    /// Records the files that a checkpoint references, and retires those that it has dropped. Must be called
    /// for each durable checkpoint, in order.
    pub(super) fn checkpointed(&mut self, values: &Values) {
        self.name(values.files());
    }

    fn name(&mut self, files: impl Iterator<Item = (u64, u64)>) {
        let named: BTreeMap<u64, u64> = files.collect();
        for (number, entry) in &mut self.files {
            match named.get(number) {
                Some(bytes) => entry.named_bytes = Some(*bytes),
                None => entry.is_retired = entry.named_bytes.is_some(),
            }
        }
        self.current_bytes = named.values().sum();
        self.peak_bytes = self.peak_bytes.max(self.current_bytes);
    }

    pub(super) fn pinned_bytes(&self) -> u64 {
        self.files.values().map(Entry::pinned_bytes).sum()
    }

    /// Records that a view with these files is making progress.
    pub(super) fn note_read(&mut self, numbers: impl Iterator<Item = u64>) {
        if self.excess_since.is_some() {
            let numbers: BTreeSet<u64> = numbers.collect();
            self.files.iter_mut().for_each(|(number, entry)| entry.is_read |= numbers.contains(number));
        }
    }

    /// Revokes pins above the limit, oldest first, and returns the number revoked. Stalled views may pin two
    /// write buffers or a quarter of the data. Views that are being read may pin twice the data, so that a
    /// slow backup completes. On a full disk, the limit is zero for both.
    ///
    /// A slow backup can appear stalled for minutes while its client consumes buffered data, so the larger
    /// limit applies to all views while a backup is open.
    pub(super) fn revoke_excess(&mut self, now: Time, buffer_bytes: u64, is_disk_full: bool) -> u64 {
        let mut pinned_bytes = self.pinned_bytes();
        let stalled_bytes_max = (2 * buffer_bytes).max(self.current_bytes / 4);
        let read_bytes_max = stalled_bytes_max.max(2 * self.peak_bytes);
        let limits = if is_disk_full {
            [0, 0]
        } else if Arc::strong_count(&self.backups.0) > 1 {
            [read_bytes_max; 2]
        } else {
            [stalled_bytes_max, read_bytes_max]
        };
        if pinned_bytes == 0 {
            self.peak_bytes = self.current_bytes;
        }
        if pinned_bytes <= limits[0] {
            self.excess_since = None;
            return 0;
        }
        if now.ms_since(*self.excess_since.get_or_insert(now)) < STALLED_MS {
            return 0;
        }
        let mut revoked = 0;
        for (is_read, limit_bytes) in [false, true].into_iter().zip(limits) {
            for entry in self.files.values_mut().filter(|entry| entry.is_read == is_read) {
                if pinned_bytes > limit_bytes && entry.pinned_bytes() > 0 {
                    probe!("pinned_file_revoked");
                    pinned_bytes = pinned_bytes.saturating_sub(entry.pinned_bytes());
                    entry.pin = Weak::new();
                    revoked += 1;
                }
            }
        }
        self.files.values_mut().for_each(|entry| entry.is_read = false);
        self.excess_since = Some(now);
        revoked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a registry in which files 1 to 6, of 100 bytes each, were referenced by one checkpoint each,
    /// and file 7 is being written.
    fn registry() -> (Registry, Vec<FileId>) {
        let mut registry = Registry::of(std::iter::empty());
        let pins = (0..7).map(|_| registry.allocate(Kind::Values)).collect();
        (1..=6).for_each(|number| registry.name([(number, 100)].into_iter()));
        (registry, pins)
    }

    #[test]
    fn pins_above_the_limit_are_revoked_after_a_delay() {
        let _probe = detcd_engine::simulation::require_probe("pinned_file_revoked");
        for (read, is_disk_full, expected) in [
            (vec![], false, vec![1, 2, 3, 4]),
            (vec![1, 2], false, vec![3, 4, 5]),
            (vec![1, 2, 3], false, vec![1, 4, 5]),
            (vec![1, 2], true, vec![1, 2, 3, 4, 5]),
        ] {
            let (mut registry, _pins) = registry();
            assert_eq!(registry.pinned_bytes(), 500);
            assert_eq!(registry.revoke_excess(Time::ZERO, 50, is_disk_full), 0);
            registry.note_read(read.iter().copied());
            assert_eq!(registry.revoke_excess(Time::from_ms(STALLED_MS - 1), 50, is_disk_full), 0);
            let revoked = registry.revoke_excess(Time::from_ms(STALLED_MS), 50, is_disk_full);
            assert_eq!((revoked, registry.unused()), (expected.len() as u64, expected), "{read:?} were read");
        }
    }
}
