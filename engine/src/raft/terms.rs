//! The term of every entry of a log, without the entries.

/// The terms of a log, run-length encoded so that the size depends on the number of elections rather than on
/// the length of the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Terms {
    /// The index and term that precede the first entry.
    base: (u64, u64),
    /// The first index of each term, and that term, in ascending order.
    runs: Vec<(u64, u64)>,
    last_index: u64,
}

impl Terms {
    /// Creates an empty log that follows this position.
    pub(crate) fn after(index: u64, term: u64) -> Terms {
        Terms { base: (index, term), runs: Vec::new(), last_index: index }
    }

    pub(crate) fn base_index(&self) -> u64 {
        self.base.0
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.last_index
    }

    /// Adds an entry, which replaces all entries from its index on.
    pub(crate) fn push(&mut self, index: u64, term: u64) {
        let (base, last) = (self.base.0, self.last_index);
        assert!(base < index && index - 1 <= last, "entry {index} does not continue ({base}, {last}]");
        while self.runs.pop_if(|(first, _)| *first >= index).is_some() {}
        if self.runs.last().is_none_or(|(_, last_term)| *last_term != term) {
            self.runs.push((index, term));
        }
        self.last_index = index;
    }

    /// Makes this index the base, if it is in the log.
    pub(crate) fn truncate_front(&mut self, index: u64) {
        let Some(term) = self.at(index) else { return };
        self.base = (index, term);
        let run = self.runs.partition_point(|(first, _)| *first <= index);
        self.runs.drain(..run.saturating_sub(1));
    }

    /// Drops the entries after this index, which must be in the log.
    pub(crate) fn truncate_back(&mut self, index: u64) {
        assert!(self.at(index).is_some(), "entry {index} is not in {self:?}");
        self.runs.retain(|(first, _)| *first <= index);
        self.last_index = index;
    }

    /// The term at an index of the log, including its base.
    pub(crate) fn at(&self, index: u64) -> Option<u64> {
        if index == self.base.0 {
            return Some(self.base.1);
        }
        let run = self.runs.partition_point(|(first, _)| *first <= index).checked_sub(1)?;
        (self.base.0 < index && index <= self.last_index).then_some(self.runs[run].1)
    }
}
