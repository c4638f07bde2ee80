//! Limits early deletions to what a rejected write needs.
//!
//! A store may count its usage late, or be full of other data, so a write that fails again does not show that more must go.

/// What is known about one kind of write since it last succeeded.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shortage {
    /// Set while a rejection has not been handled.
    is_pending: bool,
    write_bytes: u64,
    /// The size of the archive at the first rejection.
    full_bytes: Option<u64>,
}

impl Shortage {
    pub(crate) fn rejected(&mut self, write_bytes: u64) {
        (self.is_pending, self.write_bytes) = (true, write_bytes.max(self.write_bytes));
    }

    /// Handles a pending rejection, and returns whether the write may need more room than it has got.
    pub(crate) fn needs_room(&mut self, archive_bytes: u64) -> bool {
        // The margin covers encryption, a manifest and the store's blocks.
        let needed_bytes = self.write_bytes + self.write_bytes / 8 + 4096;
        std::mem::take(&mut self.is_pending)
            && archive_bytes + needed_bytes > *self.full_bytes.get_or_insert(archive_bytes)
    }
}
