//! Rebuilds the layout of a value file whose footer is lost, by finding its values with the checksums in
//! their stubs.
//!
//! A file holds its values in address order, and each follows the previous one unless compacted values lie
//! between them. A rolling CRC finds the next kept value behind such a gap, and the stub's hash confirms it.

use crate::mvcc::{AddressPass, Extent, FileChanges, FileId, RecordRef, ValueFile};
use crate::state::{FilesUpdate, State};
use crc32c::{crc32c, crc32c_append};
use std::sync::Arc;

/// Each corrupt value costs a search to the end of the file, so the total bytes searched are limited to this
/// multiple of the file's size.
const SEARCHED_FILES_MAX: usize = 64;

/// Replaces the guessed layout of a file by searching its contents, `data`. `guessed` lists the files whose
/// layout is still a guess; they must be relocated in address order. Returns the number of retained values
/// found.
pub fn relocate(state: &mut State, number: u64, data: &[u8], guessed: &[u64]) -> usize {
    let (view, files) = (state.mvcc.current(), state.values().files.as_ref().expect("the state is paged"));
    let at =
        files.values.iter().position(|file| file.number() == number).expect("the manifest lists the file");
    let start = at.checked_sub(1).map_or(0, |previous| files.values[previous].span().end);
    let next = files.values[at + 1..].iter().find(|file| !guessed.contains(&file.number()));
    let mut search = Search::new(data, start);
    let mut rest = Some(start..next.map_or(u64::MAX, |next| next.span().start));
    while let Some(addresses) = rest {
        let mut pass = AddressPass::new(view, addresses);
        while pass.scan_step() {}
        let stubs;
        (stubs, rest) = pass.finish();
        stubs.iter().for_each(|stub| search.find(stub));
    }
    let (found, file) = (search.found, search.finish(&files.values[at]));
    // The guessed layouts of later files may overlap the new layout, so empty them until those files are
    // relocated.
    let later = files.values[at + 1..].iter().take_while(|file| guessed.contains(&file.number()));
    let emptied = later.map(|later| empty(later.id.clone(), later.data_bytes, file.span().end));
    let mut values: Vec<Arc<ValueFile>> = emptied.map(Arc::new).collect();
    values.insert(0, Arc::new(file));
    let mut removed: Vec<u64> = values.iter().map(|file| file.number()).collect();
    removed.sort_unstable();
    if found > 0 {
        state.update_files(FilesUpdate::of(FileChanges { removed, values, ..files.update() }));
    }
    found
}

fn empty(id: FileId, data_bytes: u64, address: u64) -> ValueFile {
    ValueFile { id, extents: vec![Extent { address, offset: data_bytes }], data_bytes }
}

struct Search<'a> {
    data: &'a [u8],
    /// The extents found so far. The first is empty, and starts at the end address of the previous file.
    extents: Vec<Extent>,
    /// The end of the last value that was found.
    end: Extent,
    /// The size of the values skipped since `end`.
    skipped_bytes: u64,
    searchable_bytes: usize,
    found: usize,
}

impl<'a> Search<'a> {
    fn new(data: &'a [u8], address: u64) -> Search<'a> {
        let (end, searchable_bytes) = (Extent { address, offset: 0 }, SEARCHED_FILES_MAX * data.len());
        Search { data, extents: vec![end], end, skipped_bytes: 0, searchable_bytes, found: 0 }
    }

    fn find(&mut self, stub: &RecordRef) {
        let (external, length) = (stub.external().expect("a pass yields stubs"), stub.value_bytes());
        let rest = &self.data[self.end.offset as usize..];
        let is_at = |gap: &usize| {
            let value = rest.get(*gap..).and_then(|rest| rest.get(..length));
            value.is_some_and(|value| stub.with_value(value).is_some())
        };
        let address_gap = external.address - self.end.address;
        let likely = [self.skipped_bytes, address_gap]
            .into_iter()
            .filter_map(|gap| usize::try_from(gap).ok())
            .find(is_at);
        let gap = likely.or_else(|| {
            let searched = &rest[..rest.len().min(self.searchable_bytes)];
            let gap = offsets_with_crc(searched, length, external.digest.value_crc).find(is_at);
            self.searchable_bytes -= gap.unwrap_or(searched.len());
            gap
        });
        let Some(gap) = gap else { return self.skipped_bytes += length as u64 };
        let offset = self.end.offset + gap as u64;
        if gap as u64 != address_gap {
            self.extents.push(Extent { address: external.address, offset });
        }
        self.end = Extent { address: external.address + length as u64, offset: offset + length as u64 };
        (self.skipped_bytes, self.found) = (0, self.found + 1);
    }

    fn finish(mut self, guess: &ValueFile) -> ValueFile {
        // The addresses of the remaining bytes are unknown. End the file's address range here, so that it
        // cannot overlap the next file's.
        self.extents.push(Extent { address: self.end.address, offset: guess.data_bytes });
        ValueFile { id: guess.id.clone(), extents: self.extents, data_bytes: guess.data_bytes }
    }
}

/// The offsets of all runs of `length` bytes that have this CRC-32C.
fn offsets_with_crc(data: &[u8], length: usize, crc: u32) -> impl Iterator<Item = usize> {
    let zeros = vec![0; length.min(data.len())];
    // Without its initial and final inversion, a CRC is linear, so a byte's effect is the sum of its bits'
    // effects.
    let effects = |zeros: &[u8]| {
        let bits: [u32; 8] = std::array::from_fn(|bit| !crc32c_append(crc32c_append(!0, &[1 << bit]), zeros));
        let of_byte =
            |byte: usize| (0..8).filter(|bit| (byte >> bit) & 1 == 1).fold(0, |sum, bit| sum ^ bits[bit]);
        std::array::from_fn::<u32, 256, _>(of_byte)
    };
    let (entering, leaving, wanted) = (effects(&[]), effects(&zeros), crc ^ crc32c(&zeros));
    let mut linear = !crc32c_append(!0, &data[..zeros.len()]);
    (0..(data.len() + 1).saturating_sub(length)).filter(move |offset| {
        let is_match = linear == wanted;
        if let Some(next) = data.get(offset + length) {
            linear = entering[usize::from(linear as u8 ^ next)]
                ^ (linear >> 8)
                ^ leaving[usize::from(data[*offset])];
        }
        is_match
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaseId;
    use crate::mvcc::RecordHeader;
    use crate::random::Random;

    /// Searches a file that also has removed values, compacted values and a few corrupt ones.
    #[test]
    fn every_intact_value_is_found() {
        for seed in 0..300 {
            let replay = format!("seed {seed}; replay: cargo test -p detcd-engine every_intact_value");
            let (mut random, mut data, mut kept, mut address) =
                (Random::new(seed), Vec::new(), Vec::new(), 1000);
            for number in 0..1 + random.below(60) {
                let value = Vec::from_iter((0..29 + random.below(300)).map(|_| random.below(256) as u8));
                let header = RecordHeader {
                    create_revision: 2,
                    mod_revision: 2,
                    sub: 0,
                    version: 1,
                    lease: LeaseId(0),
                };
                let stub = RecordRef::new(header, &number.to_le_bytes(), &value).to_stub(address);
                address += value.len() as u64;
                match random.below(10) {
                    0..3 => continue,
                    3..5 => {}
                    fate => kept.push((stub, fate > 5)),
                }
                data.extend(&value);
                let is_corrupt = kept
                    .last()
                    .is_some_and(|(stub, is_intact)| !is_intact && stub.key() == number.to_le_bytes());
                *data.last_mut().unwrap() ^= u8::from(is_corrupt);
            }
            let mut search = Search::new(&data, 500);
            kept.iter().for_each(|(stub, _)| search.find(stub));
            let file = search.finish(&empty(FileId::new(1), data.len() as u64, 0));
            assert!(file.span().start == 500 && file.span().end <= address, "{replay}");
            for (stub, is_intact) in kept {
                let external = stub.external().unwrap();
                let offset = file.offset_of(external.address, external.value_bytes);
                let value = offset.map(|offset| &data[offset as usize..][..stub.value_bytes()]);
                assert_eq!(value.and_then(|value| stub.with_value(value)).is_some(), is_intact, "{replay}");
            }
        }
    }
}
