//! Divides a member's memory budget. No other code computes a fraction of it.
//! See docs/thresholds.md#division-of-the-memory-budget.

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;
const GIB: u64 = 1024 * MIB;

/// Member-local limits of a paged store. None of them affects the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The size at which a write buffer is flushed, which is also the size of a value file.
    pub buffer_bytes: u64,
    /// The index size above which the member raises NOSPACE.
    pub index_bytes: u64,
    /// The total record size at which the index also counts as full. This leaves memory for the second index
    /// that is built when a snapshot is received.
    pub(super) records_bytes: u64,
    /// The size to which a large delete may grow the index.
    pub(super) index_peak_bytes: u64,
    /// The maximum size of the server's value cache.
    pub cache_bytes: u64,
    /// The size of the in-memory Raft log. Older entries are read from the WAL.
    pub log_bytes: u64,
    /// The whole budget.
    pub memory_bytes: u64,
    /// The upper bound on `buffer_bytes`. The disk reserve was sized for it when the member started.
    buffer_bytes_max: u64,
    /// The memory that a work queue may always use, however full the index is.
    #[doc(hidden)]
    pub queue_bytes: u64,
    /// The minimum capacity of the memory account, from which requests and responses reserve memory.
    #[doc(hidden)]
    pub account_bytes_min: u64,
    /// The memory that waiting requests, or a single read, may always use.
    #[doc(hidden)]
    pub guaranteed_bytes: u64,
}

/// The division of the memory account's capacity. The parts overlap, because they are rarely all in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Parts {
    /// The limit for requests and, separately, for the data that reads sort or compare.
    pub work_bytes: u64,
    /// The limit for values that are being read from disk.
    pub loads_bytes: u64,
    /// The limit for values that are waiting to be sent to clients.
    pub responses_bytes: u64,
    /// The limit for unreserved memory and the memory of reads, combined.
    pub unreserved_bytes: u64,
}

/// The largest share of a shared pool that one consumer may use.
fn largest_share(size_bytes: u64) -> u64 {
    size_bytes / 4 * 3
}

impl Limits {
    /// The limit for peer messages queued for the main loop and, separately, for snapshot chunks. It must fit
    /// the largest frame.
    #[doc(hidden)]
    pub const PEER_QUEUE_BYTES: usize = 64 * MIB as usize;

    /// Divides a member's memory budget. Users of the released API rely on half of it being available for
    /// records. The index fills up earlier only if it would use the cache's share, the last fifth, or the 64
    /// MiB reserved for the program, its connections and the allocator.
    pub fn of_budget(memory_bytes: u64) -> Limits {
        Limits::with_buffers_up_to(memory_bytes, u64::MAX)
    }

    fn with_buffers_up_to(memory_bytes: u64, buffer_bytes_max: u64) -> Limits {
        let (records_bytes, cache_bytes) = (memory_bytes / 2, (memory_bytes / 8).min(128 * MIB));
        let program_bytes = records_bytes.min(64 * MIB);
        let buffer_bytes = tunable!(WriteBufferBytes, (memory_bytes / 64).clamp(KIB, 16 * MIB));
        let buffer_bytes = buffer_bytes.min(buffer_bytes_max);
        Limits {
            buffer_bytes,
            index_bytes: memory_bytes - (program_bytes + cache_bytes).max(memory_bytes / 5),
            records_bytes,
            index_peak_bytes: memory_bytes - program_bytes.max(memory_bytes / 10),
            cache_bytes: tunable!(ValueCacheBytes, cache_bytes),
            // At least two entries of the default maximum size.
            log_bytes: (2 * buffer_bytes).max(4 * MIB),
            memory_bytes,
            buffer_bytes_max: buffer_bytes,
            queue_bytes: memory_bytes / 16,
            account_bytes_min: memory_bytes / 8,
            guaranteed_bytes: memory_bytes / 4,
        }
    }

    /// The limits of a running member whose budget has changed. Its buffers and log never grow beyond their
    /// initial sizes.
    #[must_use]
    pub fn resized(self, memory_bytes: u64) -> Limits {
        let buffer_bytes_max = self.buffer_bytes_max;
        Limits { buffer_bytes_max, ..Limits::with_buffers_up_to(memory_bytes, buffer_bytes_max) }
    }

    /// The memory left after the program and an index of `index_bytes`. It is at least a sixteenth of the
    /// budget, because a full member must still serve the requests that free memory.
    pub fn spare_bytes(&self, index_bytes: u64) -> u64 {
        self.index_peak_bytes.saturating_sub(index_bytes).max(self.queue_bytes)
    }

    /// The memory that write buffers may use while a full disk prevents flushing.
    pub(crate) fn unflushed_bytes_max(&self, index_bytes: u64) -> u64 {
        largest_share(self.spare_bytes(index_bytes))
    }

    /// The capacity of the memory account for requests and responses. Raft and the write buffers have
    /// priority, and never wait for the account.
    #[doc(hidden)]
    pub fn account_bytes(&self, index_bytes: u64, buffered_bytes: u64) -> u64 {
        let log_bytes = self.log_bytes + buffered_bytes.max(2 * self.buffer_bytes);
        self.spare_bytes(index_bytes).saturating_sub(log_bytes).max(self.account_bytes_min)
    }

    /// The maximum size of the values that one read may hold at once. Users of the released API rely on it
    /// being at least `guaranteed_bytes`, up to 2 GiB.
    #[doc(hidden)]
    pub fn read_bytes_max(&self, account_bytes: u64) -> u64 {
        largest_share(account_bytes).max(self.guaranteed_bytes.min(2 * GIB))
    }

    /// The bytes that one HTTP/2 response may queue for its socket. There can be thousands of responses.
    #[doc(hidden)]
    pub fn send_buffer_bytes(&self) -> u64 {
        if self.memory_bytes < GIB { 16 * KIB } else { 64 * KIB }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::of_budget(u64::MAX)
    }
}

impl Parts {
    /// Divides an account's capacity. The parts other than `unreserved_bytes` are computed from at most 3
    /// GiB, because more would only lengthen the downstream queues.
    pub fn of(account_bytes: u64) -> Parts {
        let shared_bytes = account_bytes.min(3 * GIB);
        Parts {
            work_bytes: shared_bytes / 8 * 3,
            loads_bytes: shared_bytes / 4,
            responses_bytes: shared_bytes / 8,
            unreserved_bytes: account_bytes / 3 * 2,
        }
    }

    /// The share of a part that is set aside for reservations that bypass the queue.
    pub fn overtaking_bytes(part_bytes: u64) -> u64 {
        part_bytes / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_states_the_fractions() {
        let manual = include_str!("../../../docs/thresholds.md");
        // At this budget, no cap applies and no division has a remainder.
        let whole_bytes = 960 * MIB;
        let (limits, parts) = (Limits::of_budget(whole_bytes), Parts::of(whole_bytes));
        for (size_bytes, text) in [
            (limits.records_bytes, "| Index | {} of the budget"),
            (whole_bytes - limits.index_bytes, "must also leave {} of the budget"),
            (whole_bytes - limits.index_peak_bytes, "| All but {} of the budget"),
            (limits.buffer_bytes, "| Write buffer | {} of the budget"),
            (limits.cache_bytes, "| What is free, up to {} of the budget"),
            (limits.spare_bytes(u64::MAX), "with tombstones, and at least {} of the budget"),
            (limits.account_bytes_min, "the write buffers, and at least {} of the budget"),
            (limits.queue_bytes, "compare over a range | {} of the budget"),
            (limits.guaranteed_bytes, "and connections | {} of the budget"),
            (limits.read_bytes_max(whole_bytes), "One read may take {} of it"),
            (parts.work_bytes, "three times their size | {} of the account"),
            (parts.work_bytes, "sort or compare | {} of the account"),
            (parts.loads_bytes, "read from disk | {} of the account"),
            (parts.responses_bytes, "for their clients | {} of the account"),
            (parts.unreserved_bytes, "or {} of the account less what reads hold"),
        ] {
            let denominator = (1..).find(|it| size_bytes * it % whole_bytes == 0).unwrap();
            let text =
                text.replace("{}", &format!("{}/{denominator}", size_bytes * denominator / whole_bytes));
            assert!(manual.contains(&text), "docs/thresholds.md does not say {text:?}");
        }
    }

    #[test]
    fn index_log_buffers_and_account_fit_in_budget() {
        for memory_bytes in (0..10).flat_map(|doublings| [128, 192].map(|size| (size * MIB) << doublings)) {
            let limits = Limits::of_budget(memory_bytes);
            let held_bytes = |index_bytes| {
                index_bytes
                    + limits.log_bytes
                    + 2 * limits.buffer_bytes
                    + limits.account_bytes(index_bytes, 0)
            };
            assert!(held_bytes(limits.index_bytes) <= memory_bytes, "{limits:?}");
            assert!(held_bytes(limits.index_bytes / 2) + 64 * MIB <= memory_bytes, "{limits:?}");
        }
    }

    #[test]
    fn resized_limits_match_new_limits_but_buffers_never_grow() {
        let (large, small) = (Limits::of_budget(4 * GIB), Limits::of_budget(256 * MIB));
        assert_eq!(Limits { buffer_bytes_max: small.buffer_bytes, ..large.resized(256 * MIB) }, small);
        assert_eq!(large.resized(256 * MIB).resized(4 * GIB), large);
        assert_eq!(small.resized(4 * GIB).buffer_bytes, small.buffer_bytes);
    }
}
