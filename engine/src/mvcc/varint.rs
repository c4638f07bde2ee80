//! Protobuf varints for records and index entries. prost's functions are not inlined, which shows in every
//! profile of the index.

#[inline(always)]
pub(super) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Returns `None` if the varint is truncated or longer than ten bytes.
#[inline(always)]
pub(super) fn varint(from: &mut &[u8]) -> Option<u64> {
    let mut byte = *from.split_off_first()?;
    let (mut number, mut shift) = (u64::from(byte & 0x7f), 0);
    while byte >= 0x80 {
        (byte, shift) = (*from.split_off_first()?, shift + 7);
        number |= u64::from(byte & 0x7f).checked_shl(shift)?;
    }
    Some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_prost() {
        for number in (0..64).flat_map(|bits| [1 << bits, u64::MAX >> bits]).chain([0]) {
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            put_varint(&mut ours, number);
            prost::encoding::encode_varint(number, &mut theirs);
            assert_eq!((&ours, varint(&mut &ours[..])), (&theirs, Some(number)));
            assert_eq!(varint(&mut &ours[..ours.len() - 1]), None);
        }
        assert_eq!(varint(&mut &[0x80; 20][..]), None);
    }
}
