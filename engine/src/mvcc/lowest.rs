//! Sorts the versions of a view by something other than their key, in several passes over the index.
//!
//! Each pass keeps the lowest versions that earlier passes have left. Sorting all at once would unpack every key.

use super::record::RecordRef;
use super::version::Version;
use super::view::View;

/// A pass may always keep this many versions, and holds up to twice as many: about 16 MB.
const VERSIONS_MIN: usize = 1 << 16;
const PASSES_MAX: u64 = 32;

impl View {
    /// How many packed keys a background task may unpack at once.
    pub(crate) fn unpacked_max(&self) -> usize {
        tunable!(RevisionPassVersions, VERSIONS_MIN).max((self.index.packed.count() / PASSES_MAX) as usize)
    }
}

/// The result of one pass so far.
#[derive(Clone, Debug)]
pub(super) struct Lowest<O> {
    from: O,
    /// Versions from here on are left for the next pass.
    until: Option<O>,
    kept: Vec<(O, RecordRef)>,
    kept_max: usize,
}

impl<O: Copy + Ord> Lowest<O> {
    pub(super) fn new(from: O, kept_max: usize) -> Lowest<O> {
        Lowest { from, until: None, kept: Vec::new(), kept_max }
    }

    pub(super) fn add(&mut self, order: O, version: &Version<'_>) {
        if order < self.from || self.until.is_some_and(|until| order >= until) {
            return;
        }
        self.kept.push((order, version.to_record()));
        // A version that is not packed costs only a pointer.
        if version.record.is_none() && self.kept.len() >= 2 * self.kept_max {
            let (_, first_left, _) = self.kept.select_nth_unstable_by_key(self.kept_max, |(order, _)| *order);
            self.until = Some(first_left.0);
            self.kept.truncate(self.kept_max);
        }
    }

    /// The versions in order, and where the next pass starts, if one is needed.
    pub(super) fn finish(mut self) -> (Vec<RecordRef>, Option<O>) {
        self.kept.sort_unstable_by_key(|(order, _)| *order);
        (self.kept.into_iter().map(|(_, record)| record).collect(), self.until)
    }
}
