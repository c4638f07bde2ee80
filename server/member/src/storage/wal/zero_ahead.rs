//! Decides when to write zeros ahead of the WAL's end.
//!
//! Preallocated blocks are marked as unwritten, so the first sync of each also commits the file system's
//! journal. That doubles the latency of a small write. Zeroing many blocks at once needs only one commit.
//! Large writes already amortize a commit over many blocks, and zeroing would double the bytes written.

use std::ops::Range;

const BLOCK_BYTES: u64 = 4096;
/// The number of bytes zeroed at a time. The next sync must also write them, so a larger value would increase
/// tail latency.
const STEP_BYTES: u64 = 256 * 1024;
const SMALL_WRITE_BYTES_MAX: u64 = 16 * 1024;
/// Zeroing begins after this many small writes in a row.
const SMALL_WRITES_MIN: u32 = 16;

/// The zeroing state of one segment.
#[derive(Debug, Default)]
pub(super) struct ZeroAhead {
    zeroed_end: u64,
    small_writes: u32,
}

impl ZeroAhead {
    /// Returns the range to zero after a write. The range shares no block with a record, so a torn write of
    /// the zeros cannot damage a record.
    pub(super) fn after(&mut self, written: Range<u64>, segment_bytes: u64) -> Option<Range<u64>> {
        let is_small = written.end - written.start <= SMALL_WRITE_BYTES_MAX;
        self.small_writes = if is_small { self.small_writes.saturating_add(1) } else { 0 };
        if self.small_writes < SMALL_WRITES_MIN || self.zeroed_end >= written.end + SMALL_WRITE_BYTES_MAX {
            return None;
        }
        let start = self.zeroed_end.max(written.end.next_multiple_of(BLOCK_BYTES));
        self.zeroed_end = (start + STEP_BYTES).min(segment_bytes);
        Some(start..self.zeroed_end).filter(|range| !range.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SEGMENT_BYTES: u64 = 1_000_001;

    /// Simulates writes of these sizes. Returns the range of each write that fits, and the range zeroed after
    /// it.
    fn run(sizes: impl IntoIterator<Item = u64>) -> Vec<(Range<u64>, Option<Range<u64>>)> {
        let (mut ahead, mut end) = (ZeroAhead::default(), 0);
        let writes = sizes.into_iter().map(|size| {
            end += size;
            end - size..end
        });
        let writes = writes.take_while(|written| written.end <= SEGMENT_BYTES);
        writes.map(|written| (written.clone(), ahead.after(written, SEGMENT_BYTES))).collect()
    }

    proptest! {
        #[test]
        fn zeros_follow_all_records_and_are_written_once(
            sizes in prop::collection::vec(prop_oneof![30 => 1..9000_u64, 1 => 1..300_000_u64], 0..400),
        ) {
            let mut zeroed_end = 0;
            for (written, zeroed) in run(sizes) {
                let Some(zeroed) = zeroed else { continue };
                prop_assert!(zeroed.start % BLOCK_BYTES == 0 && zeroed.start >= written.end.max(zeroed_end));
                prop_assert!(zeroed.end <= SEGMENT_BYTES);
                zeroed_end = zeroed.end;
            }
        }
    }

    #[test]
    fn small_writes_reach_only_zeroed_blocks() {
        let (mut zeroed_end, mut steps) = (0, 0);
        for (written, zeroed) in run([2200; 1000]) {
            assert!(steps == 0 || written.end <= zeroed_end, "{written:?} is beyond {zeroed_end}");
            if let Some(zeroed) = zeroed {
                (zeroed_end, steps) = (zeroed.end, steps + 1);
            }
        }
        assert_eq!((zeroed_end, steps), (SEGMENT_BYTES, 4));
    }

    #[test]
    fn nothing_is_zeroed_among_large_writes() {
        assert!(run([100, 100, 20_000].repeat(40)).iter().all(|(_, zeroed)| zeroed.is_none()));
    }
}
