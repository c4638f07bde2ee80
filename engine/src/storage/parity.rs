//! The layout of a parity file, which restores one corrupt or unreadable page in each stripe of an index run.
//!
//! Members have different runs, and a member needs all of its own to know which keys it has. So if each member lost one
//! page, none could help another. A parity file is optional, and the run's own checksums verify what it restores.

use crate::codec::Encode;
use bytes::Buf;

/// The magic and the format version.
pub const HEADER: [u8; 12] = *b"DETCDPAR\x01\0\0\0";
/// The bytes of a run that share one page of parity.
pub const STRIPE_BYTES: usize = 16 * PAGE_BYTES;
const PAGE_BYTES: usize = 4096;
/// The record of a whole stripe: its length, a checksum for each page, and the parity.
const RECORD_BYTES: usize = 4 + 4 * STRIPE_BYTES / PAGE_BYTES + PAGE_BYTES;

/// Encodes the records that follow `HEADER`.
#[derive(Debug, Default)]
pub struct ParityWriter {
    /// Less than a stripe.
    pending: Vec<u8>,
}

impl ParityWriter {
    /// Takes the run's next bytes, and returns those of the parity file.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.pending.extend_from_slice(bytes);
        let stripes = self.pending.drain(..self.pending.len() / STRIPE_BYTES * STRIPE_BYTES);
        encode(stripes.as_slice())
    }

    /// The last bytes of the parity file.
    pub fn finish(self) -> Vec<u8> {
        encode(&self.pending)
    }
}

fn encode(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    for stripe in bytes.chunks(STRIPE_BYTES) {
        out.put_u32_field(stripe.len() as u32);
        let mut parity = vec![0; stripe.len().min(PAGE_BYTES)];
        for page in stripe.chunks(PAGE_BYTES) {
            out.put_u32_field(crc32c::crc32c(page));
            xor(&mut parity, page);
        }
        out.extend_from_slice(&parity);
    }
    out
}

fn xor(sum: &mut [u8], page: &[u8]) {
    sum.iter_mut().zip(page).for_each(|(sum, byte)| *sum ^= byte);
}

/// The offset and the greatest length of the record for the stripe at this offset of the run.
pub fn locate(run_offset: u64) -> (u64, usize) {
    (HEADER.len() as u64 + run_offset / STRIPE_BYTES as u64 * RECORD_BYTES as u64, RECORD_BYTES)
}

/// The original stripe. `None` if no page differs from it, or more than one does, or the record is corrupt.
pub fn restore(stripe: &[u8], mut record: &[u8]) -> Option<Vec<u8>> {
    let length = Some(record.try_get_u32_le().ok()? as usize).filter(|length| *length <= STRIPE_BYTES)?;
    let (mut checksums, parity) = record.split_at_checked(4 * length.div_ceil(PAGE_BYTES))?;
    let (mut restored, mut parity, mut corrupt) = (stripe.to_vec(), parity.to_vec(), None);
    restored.resize(length, 0);
    for page in restored.chunks_mut(PAGE_BYTES) {
        let checksum = checksums.get_u32_le();
        if crc32c::crc32c(page) == checksum {
            xor(&mut parity, page);
        } else if corrupt.replace((page, checksum)).is_some() {
            return None;
        }
    }
    let (page, checksum) = corrupt?;
    page.copy_from_slice(parity.get(..page.len())?);
    (crc32c::crc32c(page) == checksum).then_some(restored)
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
    fn version_1_keeps_its_layout() {
        assert_eq!(parity_file(b"123456789", 4), b"DETCDPAR\x01\0\0\0\x09\0\0\0\x83\x92\x06\xe3123456789");
        assert_eq!(locate(2 * 65_536), (12 + 2 * 4164, 4164));
    }

    #[test]
    fn one_page_of_a_stripe_is_restored_and_nothing_is_invented() {
        for seed in 0..300 {
            let mut random = Random::new(seed);
            let mut below = |bound: usize| random.below(bound as u64) as usize;
            let run: Vec<u8> =
                (0..=below(3 * STRIPE_BYTES) >> below(8)).map(|_| 1 + below(255) as u8).collect();
            let (file, start) =
                (parity_file(&run, 1 + below(100_000)), below(run.len()) / STRIPE_BYTES * STRIPE_BYTES);
            let (stripe, (offset, length)) =
                (run[start..].chunks(STRIPE_BYTES).next().unwrap(), locate(start as u64));
            let record = file[offset as usize..].chunks(length).next().unwrap();
            assert_eq!(restore(stripe, record), None, "seed {seed}");
            assert_eq!(restore(&stripe[..stripe.len() - 1], record).as_deref(), Some(stripe), "seed {seed}");

            let (mut corrupt, offsets) = (stripe.to_vec(), [below(stripe.len()), below(stripe.len())]);
            corrupt[offsets[0]] = 0;
            assert_eq!(restore(&corrupt, record).as_deref(), Some(stripe), "seed {seed}");
            let mut bad_record = record.to_vec();
            bad_record[below(record.len()) >> below(12)] ^= 1 << below(8);
            assert_eq!(restore(stripe, &bad_record), None, "seed {seed}");
            assert!(restore(&corrupt, &bad_record).is_none_or(|restored| restored == stripe), "seed {seed}");
            corrupt[offsets[1]] = 0;
            let expected = (offsets[0] / PAGE_BYTES == offsets[1] / PAGE_BYTES).then_some(stripe);
            assert_eq!(restore(&corrupt, record).as_deref(), expected, "seed {seed}");
        }
    }
}
