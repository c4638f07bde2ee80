//! The layout of a parity file, which restores up to 64 KiB of adjacent pages in each stripe of an index run.
//!
//! Members have different runs, and a member needs all of its runs to determine which keys it has. If each
//! member lost one page, no member could therefore repair another. A parity file is optional, and the run's
//! own checksums verify the restored data.

use crate::codec::Encode;
use bytes::Buf;

/// The magic and the format version.
pub const HEADER: [u8; 12] = *b"DETCDPAR\x02\0\0\0";
const HEADER_1: [u8; 12] = *b"DETCDPAR\x01\0\0\0";
const PAGE_BYTES: usize = 4096;
/// The number of pages in a column. They share one parity page.
const COLUMN_PAGES: usize = 16;

/// Assigns the pages of a stripe to columns round-robin, so that adjacent pages have different parity pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    columns: usize,
}

const CURRENT: Layout = Layout { columns: 16 };

/// Encodes the records that follow `HEADER`.
#[derive(Debug, Default)]
pub struct ParityWriter {
    /// The bytes of an incomplete stripe.
    pending: Vec<u8>,
}

impl ParityWriter {
    /// Consumes the run's next bytes, and returns the next bytes of the parity file.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.pending.extend_from_slice(bytes);
        let stripe_bytes = CURRENT.stripe_bytes();
        CURRENT.encode(self.pending.drain(..self.pending.len() / stripe_bytes * stripe_bytes).as_slice())
    }

    /// The last bytes of the parity file.
    pub fn finish(self) -> Vec<u8> {
        CURRENT.encode(&self.pending)
    }
}

fn xor(sum: &mut [u8], page: &[u8]) {
    sum.iter_mut().zip(page).for_each(|(sum, byte)| *sum ^= byte);
}

impl Layout {
    /// Returns the layout of the file with this header, or `None` for an unknown version.
    pub fn of(header: &[u8]) -> Option<Layout> {
        [(HEADER_1, Layout { columns: 1 }), (HEADER, CURRENT)]
            .into_iter()
            .find(|(known, _)| known == header)
            .map(|(_, layout)| layout)
    }

    /// The bytes of a run that one record covers.
    pub fn stripe_bytes(self) -> usize {
        COLUMN_PAGES * self.row_bytes()
    }

    fn row_bytes(self) -> usize {
        self.columns * PAGE_BYTES
    }

    fn encode(self, bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        for stripe in bytes.chunks(self.stripe_bytes()) {
            out.put_u32_field(stripe.len() as u32);
            stripe.chunks(PAGE_BYTES).for_each(|page| out.put_u32_field(crc32c::crc32c(page)));
            let mut parity = vec![0; stripe.len().min(self.row_bytes())];
            stripe.chunks(self.row_bytes()).for_each(|row| xor(&mut parity, row));
            out.extend_from_slice(&parity);
        }
        out
    }

    /// The offset and the maximum length of the record for the stripe at this offset of the run.
    pub fn locate(self, run_offset: u64) -> (u64, usize) {
        let record_bytes = 4 + 4 * self.stripe_bytes() / PAGE_BYTES + self.row_bytes();
        (HEADER.len() as u64 + run_offset / self.stripe_bytes() as u64 * record_bytes as u64, record_bytes)
    }

    /// Returns the repaired stripe. `None` if no page is corrupt, a column has more than one corrupt page, or
    /// the record is corrupt.
    pub fn restore(self, stripe: &[u8], mut record: &[u8]) -> Option<Vec<u8>> {
        let length =
            Some(record.try_get_u32_le().ok()? as usize).filter(|length| *length <= self.stripe_bytes())?;
        let (mut checksums, parity) = record.split_at_checked(4 * length.div_ceil(PAGE_BYTES))?;
        let (mut restored, mut parity, mut corrupt) = (stripe.to_vec(), parity.to_vec(), Vec::new());
        restored.resize(length, 0);
        for (number, page) in restored.chunks_mut(PAGE_BYTES).enumerate() {
            let (checksum, column_offset) = (checksums.get_u32_le(), number % self.columns * PAGE_BYTES);
            if crc32c::crc32c(page) == checksum {
                xor(parity.get_mut(column_offset..)?, page);
            } else {
                corrupt.push((page, checksum, column_offset));
            }
        }
        let is_corrupt = !corrupt.is_empty();
        for (page, checksum, column_offset) in corrupt {
            page.copy_from_slice(parity.get(column_offset..column_offset + page.len())?);
            if crc32c::crc32c(page) != checksum {
                return None;
            }
        }
        is_corrupt.then_some(restored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    fn parity_file(run: &[u8], chunk_bytes: usize) -> Vec<u8> {
        let (mut writer, mut file) = (ParityWriter::default(), HEADER.to_vec());
        run.chunks(chunk_bytes).for_each(|chunk| file.extend(writer.push(chunk)));
        [file, writer.finish()].concat()
    }

    #[test]
    fn both_versions_keep_their_layouts() {
        const RECORD: &[u8] = b"\x09\0\0\0\x83\x92\x06\xe3123456789";
        assert_eq!(parity_file(b"123456789", 4), [b"DETCDPAR\x02\0\0\0", RECORD].concat());
        assert_eq!(CURRENT.locate(2 << 20), (12 + 2 * 66_564, 66_564));
        let first = Layout::of(b"DETCDPAR\x01\0\0\0").unwrap();
        assert_eq!(first.locate(2 * 65_536), (12 + 2 * 4164, 4164));
        assert_eq!(first.restore(b"1234", RECORD).unwrap(), b"123456789");
        assert_eq!(Layout::of(b"DETCDPAR\x03\0\0\0"), None);
        let pages = Vec::from_iter((1..=17).flat_map(|number| [number; PAGE_BYTES]));
        let columns =
            Vec::from_iter(CURRENT.encode(&pages)[4 + 4 * 17..].chunks(PAGE_BYTES).map(|page| page[0]));
        assert_eq!(columns, Vec::from_iter([1 ^ 17].into_iter().chain(2..=16)));
    }

    #[test]
    fn restores_one_page_per_column_and_never_returns_wrong_data() {
        for seed in 0..200 {
            let (mut random, layout) =
                (Random::new(seed), [Layout { columns: 1 }, CURRENT][seed as usize % 2]);
            let (mut below, stripe_bytes) =
                (|bound: usize| random.below(bound as u64) as usize, layout.stripe_bytes());
            let run: Vec<u8> =
                (0..=below(3 * stripe_bytes) >> below(12)).map(|_| 1 + below(255) as u8).collect();
            let file = [&HEADER[..], &layout.encode(&run)].concat();
            assert!(layout != CURRENT || parity_file(&run, 1 + below(100_000)) == file, "seed {seed}");
            let start = below(run.len()) / stripe_bytes * stripe_bytes;
            let (stripe, (offset, length)) =
                (run[start..].chunks(stripe_bytes).next().unwrap(), layout.locate(start as u64));
            let record = file[offset as usize..].chunks(length).next().unwrap();
            let is_restored = |corrupt: &[u8], record: &[u8]| {
                layout
                    .restore(corrupt, record)
                    .inspect(|restored| assert!(restored == stripe, "seed {seed}"))
                    .is_some()
            };
            assert!(
                !is_restored(stripe, record) && is_restored(&stripe[..stripe.len() - 1], record),
                "seed {seed}"
            );

            let (mut corrupt, first) = (stripe.to_vec(), below(stripe.len()));
            let burst = first..stripe.len().min(first + 1 + below(layout.row_bytes() - first % PAGE_BYTES));
            corrupt[burst].fill(0);
            assert!(is_restored(&corrupt, record), "seed {seed}");
            let mut bad_record = record.to_vec();
            bad_record[below(record.len()) >> below(12)] ^= 1 << below(8);
            is_restored(stripe, &bad_record);
            is_restored(&corrupt, &bad_record);
            if let Some(in_same_column) = corrupt.get_mut(first + layout.row_bytes()) {
                *in_same_column = 0;
                assert!(!is_restored(&corrupt, record), "seed {seed}");
            }
        }
    }
}
