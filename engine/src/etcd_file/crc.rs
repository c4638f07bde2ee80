//! Extends a CRC-32C by bytes of which only the length and the CRC are known.
//!
//! A CRC is linear: crc(a ‖ b) = crc(a) · x^(8·|b|) + crc(b), modulo the polynomial. `crc32c::crc32c_combine`
//! computes the same, but squares 32×32 matrices on every call, which is too slow for once per key.

/// The Castagnoli polynomial. The most significant bit is the coefficient of x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// x^(8·2^i) for each bit i of a length.
const SHIFTS: [u32; 64] = {
    let mut shifts = [1 << (31 - 8); 64];
    let mut bit = 1;
    while bit < 64 {
        shifts[bit] = multiply(shifts[bit - 1], shifts[bit - 1]);
        bit += 1;
    }
    shifts
};

const fn multiply(mut left: u32, mut right: u32) -> u32 {
    let mut product = 0;
    while left != 0 {
        product ^= right * (left >> 31);
        right = (right >> 1) ^ (POLYNOMIAL * (right & 1));
        left <<= 1;
    }
    product
}

/// The CRC-32C and the length of some bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Checksum {
    pub(super) crc: u32,
    pub(super) size_bytes: u64,
}

impl Checksum {
    pub(super) fn push_bytes(&mut self, bytes: &[u8]) {
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.size_bytes += bytes.len() as u64;
    }

    pub(super) fn push(&mut self, next: Checksum) {
        self.crc = next.appended_to(self.crc);
        self.size_bytes += next.size_bytes;
    }

    /// Extends `crc` by the bytes that this checksum describes.
    pub(super) fn appended_to(self, crc: u32) -> u32 {
        append(crc, self.crc, self.size_bytes)
    }
}

fn append(crc: u32, appended_crc: u32, appended_bytes: u64) -> u32 {
    // Appending n zero bytes multiplies a CRC by x^(8·n). Use that for the low 8 bits of the length, because
    // the processor's CRC instruction is faster than `multiply`.
    let crc = !crc32c::crc32c_append(!crc, &[0; 256][..usize::from(appended_bytes as u8)]);
    let bits = (8..(u64::BITS - appended_bytes.leading_zeros()) as usize)
        .filter(|bit| appended_bytes >> bit & 1 == 1);
    bits.fold(crc, |crc, bit| multiply(SHIFTS[bit], crc)) ^ appended_crc
}

#[cfg(test)]
mod tests {
    #[test]
    fn matches_the_library() {
        for length in [1, 2, 3, 255, 256, 4097, 1_572_864, u32::MAX.into(), (1 << 40) + 5] {
            let expected = crc32c::crc32c_combine(0x1234_5678, 0x9abc_def0, length as usize);
            assert_eq!(super::append(0x1234_5678, 0x9abc_def0, length), expected, "{length} bytes");
        }
    }
}
