//! The checksum of any stretch of a buffer, without reading all of the stretch.
//!
//! Behind damage a record may begin anywhere, and clients choose what stands in a log: a value can be full of what
//! looks like the beginnings of long records. To read each of them to its end would cost the square of the tail's
//! length: hours for a segment. A CRC is linear, so what the bytes up to `from` contributed can be taken out of the
//! checksum of the bytes up to `to` again: moved on by as many zeros, it is a plain xor.

/// A checksum is kept for so many bytes: less than this much is read for each stretch, at either end.
const BLOCK_BYTES: usize = 256;

/// What a number of zero bytes does to a CRC: to each value of each of its half bytes, lowest first.
type Zeros = [[u32; 16]; 8];

/// Of the bytes of a buffer, which continues with zeros.
pub(super) struct Checksums<'a> {
    bytes: &'a [u8],
    /// Of the bytes up to the beginning of each block.
    prefixes: Vec<u32>,
    /// For 1, 2, 4, 8... zero bytes.
    zeros: Vec<Zeros>,
}

impl<'a> Checksums<'a> {
    /// Reads everything once.
    pub(super) fn new(bytes: &'a [u8]) -> Checksums<'a> {
        let mut prefixes = vec![0];
        for block in bytes.chunks_exact(BLOCK_BYTES) {
            let before = *prefixes.last().expect("the first one at least");
            prefixes.push(crc32c::crc32c_append(before, block));
        }
        let one: Zeros = std::array::from_fn(|half| {
            std::array::from_fn(|value| crc32c::crc32c_combine((value as u32) << (4 * half), 0, 1))
        });
        let twice = |zeros: &Zeros| Some(zeros.map(|values| values.map(|crc| through(zeros, crc))));
        let zeros = std::iter::successors(Some(one), twice).take(usize::BITS as usize).collect();
        Checksums { bytes, prefixes, zeros }
    }

    /// What `crc32c_append(crc, &bytes[from..to])` is.
    pub(super) fn append(&self, crc: u32, from: usize, to: usize) -> u32 {
        self.shift(crc ^ self.up_to(from), to - from) ^ self.up_to(to)
    }

    fn shift(&self, mut moved: u32, mut length: usize) -> u32 {
        while length > 0 {
            moved = through(&self.zeros[length.trailing_zeros() as usize], moved);
            // Without its lowest bit.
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

/// There may be a record to look for at every byte, and each asks for this some ten times.
fn through(zeros: &Zeros, crc: u32) -> u32 {
    (0..8).fold(0, |sum, half| sum ^ zeros[half][(crc >> (4 * half) & 15) as usize])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stretch_has_the_checksum_of_its_bytes() {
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
