//! Computes the checksum of any range of a buffer without reading the whole range.
//!
//! After a corrupt record, the next one may begin at any offset, and a client's value can be full of bytes
//! that look like the headers of long records. Checksumming each candidate would take time quadratic in the
//! tail's length: hours for one segment. A CRC is linear, so the checksum of the prefix up to `from`,
//! extended by `to - from` zero bytes, can be xored out of the checksum of the prefix up to `to`.

/// The distance between stored prefix checksums. A query reads fewer bytes than this at each end of its
/// range.
const BLOCK_BYTES: usize = 256;

/// The effect of a run of zero bytes on a CRC: one lookup table per nibble, lowest nibble first.
type Zeros = [[u32; 16]; 8];

/// Prefix checksums of a buffer, which is treated as if it were followed by zeros.
pub(super) struct Checksums<'a> {
    bytes: &'a [u8],
    /// The checksum of the bytes before each block.
    prefixes: Vec<u32>,
    /// The tables for 1, 2, 4, 8... zero bytes.
    zeros: Vec<Zeros>,
}

impl<'a> Checksums<'a> {
    /// Computes the prefix checksums in one pass.
    pub(super) fn new(bytes: &'a [u8]) -> Checksums<'a> {
        let mut prefixes = vec![0];
        for block in bytes.as_chunks::<BLOCK_BYTES>().0 {
            let before = *prefixes.last().expect("`prefixes` is never empty");
            prefixes.push(crc32c::crc32c_append(before, block));
        }
        let one: Zeros = std::array::from_fn(|half| {
            std::array::from_fn(|value| crc32c::crc32c_combine((value as u32) << (4 * half), 0, 1))
        });
        let twice = |zeros: &Zeros| Some(zeros.map(|values| values.map(|crc| through(zeros, crc))));
        let zeros = std::iter::successors(Some(one), twice).take(usize::BITS as usize).collect();
        Checksums { bytes, prefixes, zeros }
    }

    /// Equivalent to `crc32c_append(crc, &bytes[from..to])`.
    pub(super) fn append(&self, crc: u32, from: usize, to: usize) -> u32 {
        self.shift(crc ^ self.up_to(from), to - from) ^ self.up_to(to)
    }

    fn shift(&self, mut moved: u32, mut length: usize) -> u32 {
        while length > 0 {
            moved = through(&self.zeros[length.trailing_zeros() as usize], moved);
            // Clear the lowest set bit.
            length &= length - 1;
        }
        moved
    }

    fn up_to(&self, at: usize) -> u32 {
        let end = at.min(self.bytes.len());
        let block = end / BLOCK_BYTES;
        !self.shift(
            !crc32c::crc32c_append(self.prefixes[block], &self.bytes[block * BLOCK_BYTES..end]),
            at - end,
        )
    }
}

/// Applies a table to a CRC. This is hot: a candidate record may start at every byte, and each needs about
/// ten calls.
fn through(zeros: &Zeros, crc: u32) -> u32 {
    (0..8).fold(0, |sum, half| sum ^ zeros[half][(crc >> (4 * half) & 15) as usize])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_checksum_matches_direct_computation() {
        let mut bytes: Vec<u8> = (0..3000_u32).map(|at| (at * 7 + at / 256) as u8).collect();
        bytes.resize(3500, 0);
        let checksums = Checksums::new(&bytes[..3000]);
        for from in (0..bytes.len()).step_by(97) {
            for to in (from..=bytes.len()).step_by(101).chain([bytes.len()]) {
                let expected = crc32c::crc32c_append(0xdead_beef, &bytes[from..to]);
                assert_eq!(checksums.append(0xdead_beef, from, to), expected, "{from} to {to}");
            }
        }
    }
}
