//! Sorts the versions of a view by something other than their key, in several passes over the index.
//!
//! Each pass keeps the lowest versions that earlier passes did not return. Sorting all at once would unpack
//! every key.

use super::version::Version;
use super::view::View;

/// The lower bound of `unpacked_max`. A pass holds up to twice this many versions, which take about 16 MB.
const VERSIONS_MIN: usize = 1 << 16;
const PASSES_MAX: u64 = 32;

impl View {
    /// The maximum number of packed keys that a background task may unpack at once.
    pub(crate) fn unpacked_max(&self) -> usize {
        tunable!(RevisionPassVersions, VERSIONS_MIN).max((self.index.packed.count() / PASSES_MAX) as usize)
    }
}

/// A pass in progress, which collects an item for each version in its range.
#[derive(Clone, Debug)]
pub(super) struct Lowest<O, T> {
    from: O,
    /// The exclusive upper bound of this pass. Later versions are left for the next pass.
    until: Option<O>,
    kept: Vec<(O, T)>,
    kept_max: usize,
}

impl<O: Copy + Ord, T> Lowest<O, T> {
    /// Creates a pass over `from..until`. If it collects twice `kept_max` versions, it lowers `until` and
    /// discards the excess items.
    pub(super) fn new(from: O, until: Option<O>, kept_max: usize) -> Lowest<O, T> {
        Lowest { from, until, kept: Vec::new(), kept_max }
    }

    /// Reuses the previous pass's buffer. A new buffer would cause a page fault for every hundred items.
    pub(super) fn reusing(self, buffer: Vec<(O, T)>) -> Lowest<O, T> {
        assert!(buffer.is_empty() && self.kept.is_empty(), "a buffer was reused before its items were taken");
        Lowest { kept: buffer, ..self }
    }

    pub(super) fn wants(&self, order: O) -> bool {
        order >= self.from && self.until.is_none_or(|until| order < until)
    }

    /// Adds an item. The caller must check `wants` first.
    pub(super) fn add(&mut self, order: O, version: &Version<'_>, item: T) {
        self.kept.push((order, item));
        // Enforce the limit only for packed versions. Any other version shares its record with the index, so
        // it needs little extra memory.
        if version.record.is_none() && self.kept.len() >= 2 * self.kept_max {
            let (_, first_left, _) = self.kept.select_nth_unstable_by_key(self.kept_max, |(order, _)| *order);
            self.until = Some(first_left.0);
            self.kept.truncate(self.kept_max);
        }
    }

    /// Returns the sorted items, and the start of the next pass if one is needed.
    pub(super) fn finish(mut self) -> (Vec<(O, T)>, Option<O>) {
        self.kept.sort_unstable_by_key(|(order, _)| *order);
        (self.kept, self.until)
    }
}
