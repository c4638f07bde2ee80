//! The packed part of the key index: live keys with a single version, in a counted tree of prefix-compressed
//! blocks.
//!
//! Blocks are immutable, and small enough that a search scans one and an edit rewrites one.

use super::entries::{EntryCursor, EntryWriter, decode_head, first_key, put_body, shared_bytes};
use super::record::{Position, RecordRef};
use super::version::Version;
use crate::cow_tree::{Builder, CowTree, Item, Iter, Summary};
use crate::key_range::KeyRange;
use std::cmp::Ordering;
use std::sync::{Arc, OnceLock};
use triomphe::ThinArc;

/// The largest value that is packed. A larger one stays in its record, because each read of a packed key
/// copies its value.
const VALUE_BYTES_MAX: usize = 64;
/// The size of a block's header and of its slot in the tree.
const BLOCK_OVERHEAD_BYTES: u64 = 80;
const CORRUPT: &str = "a block of the key index is corrupt in memory";

/// A block is split when it grows beyond this.
fn block_bytes() -> usize {
    tunable!(PackedBlockBytes, 2048)
}

pub(crate) fn is_packable(version: &Version<'_>) -> bool {
    !version.is_tombstone() && version.value.len() <= VALUE_BYTES_MAX
}

/// The total size of a set of blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PackedSize {
    pub(crate) keys: u64,
    pub(crate) memory_bytes: u64,
    /// The size of the keys and bodies without prefix compression.
    pub(crate) entry_bytes: u64,
}

impl Summary for PackedSize {
    fn add(&mut self, other: PackedSize) {
        self.keys += other.keys;
        self.memory_bytes += other.memory_bytes;
        self.entry_bytes += other.entry_bytes;
    }
    fn subtract(&mut self, other: PackedSize) {
        self.keys -= other.keys;
        self.memory_bytes -= other.memory_bytes;
        self.entry_bytes -= other.entry_bytes;
    }
}

struct BlockHeader {
    count: usize,
    entry_bytes: usize,
    /// A cache of the unpacked records, filled only by `PackedKeys::records_from`.
    records: OnceLock<Box<[RecordRef]>>,
}

/// An immutable block of prefix-compressed entries. Never empty.
#[derive(Clone)]
struct Block(ThinArc<BlockHeader, u8>);

impl Block {
    fn cursor(&self) -> Cursor<'_> {
        Cursor::new(Some(self), None)
    }
}

impl Item for Block {
    type Key<'a> = &'a [u8];
    type Separator = Arc<[u8]>;
    type Summary = PackedSize;

    const TOUCH: Option<fn(&Block) -> usize> = Some(|block| block.0.slice[0].into());
    const TOUCH_SEPARATOR: Option<fn(&Arc<[u8]>) -> usize> = Some(|separator| separator[0].into());

    fn key(&self) -> &[u8] {
        first_key(&self.0.slice).expect(CORRUPT)
    }
    fn compare(&self, key: &[u8]) -> Ordering {
        self.key().cmp(key)
    }
    fn separator(left: &Block, right: &Block) -> Arc<[u8]> {
        right.key()[..=shared_bytes(left.key(), right.key())].into()
    }
    fn compare_separator(separator: &Arc<[u8]>, key: &[u8]) -> Ordering {
        separator.as_ref().cmp(key)
    }
    fn summary(&self) -> PackedSize {
        let (header, size_bytes) = (&self.0.header.header, self.0.slice.len() as u64);
        // The allocator rounds a block up by a tenth on average.
        let memory_bytes = size_bytes + size_bytes / 10 + BLOCK_OVERHEAD_BYTES;
        PackedSize { keys: header.count as u64, memory_bytes, entry_bytes: header.entry_bytes as u64 }
    }
}

/// A position among packed keys.
pub(super) struct Cursor<'a> {
    entries: EntryCursor<&'a [u8]>,
    later: Option<Iter<'a, Block>>,
    is_at_end: bool,
}

impl<'a> Cursor<'a> {
    fn new(first: Option<&'a Block>, later: Option<Iter<'a, Block>>) -> Cursor<'a> {
        let mut cursor = Cursor { entries: EntryCursor::default(), later, is_at_end: false };
        cursor.entries.reset(first.map_or(&[], |block| &block.0.slice));
        cursor.advance();
        cursor
    }

    /// The current key, or `None` at the end.
    pub(super) fn key(&self) -> Option<&[u8]> {
        (!self.is_at_end).then(|| self.entries.key())
    }

    #[inline]
    pub(super) fn version(&self) -> Version<'_> {
        self.entries.version().expect(CORRUPT)
    }

    /// The current version's position. Cheaper than decoding it with `version`.
    #[inline]
    pub(super) fn position(&self) -> Position {
        decode_head(self.entries.body()).expect(CORRUPT).0
    }

    #[inline]
    pub(super) fn advance(&mut self) {
        if !self.entries.has_next() {
            match self.later.as_mut().and_then(Iterator::next) {
                Some(block) => self.entries.reset(&block.0.slice),
                None => return self.is_at_end = true,
            }
        }
        self.entries.advance().expect(CORRUPT);
    }

    /// Moves to the first key at or after `key`. Returns the number of keys skipped.
    fn seek(&mut self, key: &[u8]) -> u64 {
        let mut passed = 0;
        while self.key().is_some_and(|current| current < key) {
            self.advance();
            passed += 1;
        }
        passed
    }

    /// Copies the entries below `end`, or all that are left.
    fn copy_to(&mut self, out: &mut BlockWriter, end: Option<&[u8]>) {
        while let Some(key) = self.key().filter(|key| end.is_none_or(|end| *key < end)) {
            out.push(key, self.entries.body());
            self.advance();
        }
    }
}

impl Iterator for Cursor<'_> {
    type Item = RecordRef;

    fn next(&mut self) -> Option<RecordRef> {
        let record = self.key().map(|_| self.version().to_record())?;
        self.advance();
        Some(record)
    }
}

/// Splits entries, which must be in key order, into blocks.
pub(super) struct BlockWriter {
    entries: EntryWriter,
    /// The size at which a block is finished.
    target_bytes: usize,
    entry_bytes: usize,
    blocks: Vec<Block>,
}

impl Default for BlockWriter {
    /// The target leaves room for the last entry and the header, so that most blocks just fit the allocator's
    /// size class.
    fn default() -> BlockWriter {
        BlockWriter::new(block_bytes() - block_bytes() / 16)
    }
}

impl BlockWriter {
    fn new(target_bytes: usize) -> BlockWriter {
        BlockWriter {
            entries: EntryWriter::with_capacity(2 * block_bytes()),
            target_bytes,
            entry_bytes: 0,
            blocks: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, key: &[u8], body: &[u8]) {
        self.entries.push_encoded(key, body);
        self.entry_bytes += key.len() + body.len();
        if self.entries.bytes().len() >= self.target_bytes {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        if self.entries.count() > 0 {
            let entry_bytes = std::mem::take(&mut self.entry_bytes);
            let header = BlockHeader { count: self.entries.count(), entry_bytes, records: OnceLock::new() };
            self.blocks.push(Block(ThinArc::from_header_and_slice(header, self.entries.bytes())));
            self.entries.clear();
        }
    }

    /// Builds the tree. `resident_bytes` is the total over all pushed versions.
    pub(super) fn finish(mut self, resident_bytes: u64) -> PackedKeys {
        self.end_block();
        let mut tree = Builder::default();
        self.blocks.into_iter().for_each(|block| tree.push(block));
        PackedKeys { blocks: tree.finish(), resident_bytes }
    }
}

/// The tree of packed keys. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct PackedKeys {
    blocks: CowTree<Block>,
    /// The sum of `RecordRef::resident_bytes`.
    pub(super) resident_bytes: u64,
}

impl PackedKeys {
    pub(super) fn count(&self) -> u64 {
        self.size().keys
    }

    pub(super) fn size(&self) -> PackedSize {
        self.blocks.summary()
    }

    /// The size of the blocks that may hold keys of `range`.
    pub(super) fn size_around(&self, range: &KeyRange) -> PackedSize {
        let mut size = match range {
            KeyRange::Span { end, .. } if !range.is_empty() => self.blocks.summary_before(end),
            KeyRange::From(_) => self.size(),
            KeyRange::Span { .. } | KeyRange::One(_) => return PackedSize::default(),
        };
        let first = self.blocks.last_up_to(range.start()).map_or(range.start(), Block::key);
        size.subtract(self.blocks.summary_before(first));
        size
    }

    pub(super) fn count_before(&self, key: &[u8]) -> u64 {
        let block = self.blocks.last_before(key);
        block.map_or(0, |block| self.blocks.summary_before(block.key()).keys + block.cursor().seek(key))
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<RecordRef> {
        let mut cursor = self.blocks.last_up_to(key)?.cursor();
        cursor.seek(key);
        (cursor.key()? == key).then(|| cursor.version().to_record())
    }

    /// The largest key below `end`, or the largest of all.
    pub(super) fn last_before(&self, end: Option<&[u8]>) -> Option<RecordRef> {
        let block = end.map_or_else(|| self.blocks.last(), |end| self.blocks.last_before(end))?;
        let below = end.map_or(block.summary().keys, |end| block.cursor().seek(end));
        let mut cursor = block.cursor();
        (1..below).for_each(|_| cursor.advance());
        cursor.next()
    }

    fn blocks_from(&self, key: &[u8]) -> Iter<'_, Block> {
        self.blocks.iter_from(self.blocks.last_up_to(key).map_or(key, Block::key))
    }

    pub(super) fn cursor_from(&self, key: &[u8]) -> Cursor<'_> {
        let mut cursor = Cursor::new(None, Some(self.blocks_from(key)));
        cursor.seek(key);
        cursor
    }

    /// Yields the position of about every `stride`-th key, with the number of keys that it represents.
    pub(super) fn sample(&self, stride: usize) -> impl Iterator<Item = (Position, usize)> {
        let keys_per_block = self.blocks.first().map_or(1, |block| block.0.header.header.count);
        let blocks = stride.div_ceil(keys_per_block);
        self.blocks
            .iter()
            .step_by(blocks)
            .map(move |block| (block.cursor().position(), blocks * block.0.header.header.count))
    }

    /// Iterates over the records from `key` on, for the public API that returns references. The unpacked
    /// records stay in memory until their block changes.
    pub(super) fn records_from(&self, key: &[u8]) -> impl Iterator<Item = &RecordRef> + use<'_> {
        let start = key.to_vec();
        self.blocks_from(key)
            .flat_map(|block| block.0.header.header.records.get_or_init(|| block.cursor().collect()))
            .skip_while(move |record| *record.key() < *start)
    }

    /// Inserts records sorted by key, rewriting each block once. Panics if a key is already packed.
    pub(super) fn insert_each(&mut self, mut records: &[RecordRef]) {
        self.resident_bytes += records.iter().map(RecordRef::resident_bytes).sum::<u64>();
        let mut body = Vec::new();
        while let Some(first) = records.first() {
            let mut blocks = self.blocks_from(first.key());
            let (old, end) = (blocks.next().cloned(), blocks.next().map(Block::key));
            let count = records.iter().take_while(|record| end.is_none_or(|end| record.key() < end)).count();
            let added;
            (added, records) = records.split_at(count);
            // A key's length is a fair estimate of its compressed entry.
            let added_bytes: usize = added.iter().map(|record| record.key().len().max(32)).sum();
            let size_bytes = old.as_ref().map_or(0, |old| old.0.slice.len()) + added_bytes;
            let parts = size_bytes.div_ceil(block_bytes());
            probe!("packed_block_split", parts > 1);
            let mut new =
                BlockWriter::new(if parts > 1 { size_bytes / parts * 9 / 8 } else { 2 * block_bytes() });
            let mut cursor = Cursor::new(old.as_ref(), None);
            for record in added {
                cursor.copy_to(&mut new, Some(record.key()));
                assert!(
                    cursor.key() != Some(record.key()),
                    "the key at {:?} is packed twice",
                    record.position()
                );
                body.clear();
                put_body(&mut body, &Version::of(record));
                new.push(record.key(), &body);
            }
            cursor.copy_to(&mut new, None);
            self.replace(old.as_ref(), new);
        }
    }

    /// Removes each of the sorted `keys` that is packed, and calls `taken` with its record. Rewrites each
    /// block once.
    pub(super) fn take_each(&mut self, mut keys: &[&[u8]], mut taken: impl FnMut(RecordRef)) {
        let mut taken_bytes = 0;
        let mut taken = |record: RecordRef| {
            taken_bytes += record.resident_bytes();
            taken(record);
        };
        while let Some(first) = keys.split_off_first() {
            let Some(old) = self.blocks.last_up_to(first) else { continue };
            let mut cursor = old.cursor();
            cursor.seek(first);
            if cursor.key() != Some(first) {
                continue;
            }
            probe!("key_unpacked");
            let (old, mut new) = (old.clone(), BlockWriter::new(usize::MAX));
            let mut cursor = old.cursor();
            cursor.copy_to(&mut new, Some(first));
            taken(cursor.next().expect("the entry was just found"));
            loop {
                cursor.copy_to(&mut new, keys.first().copied());
                let Some(key) = cursor.key() else { break };
                if keys.split_off_first() == Some(&key) {
                    taken(cursor.next().expect("the entry was just found"));
                }
            }
            self.replace(Some(&old), new);
        }
        self.resident_bytes -= taken_bytes;
    }

    fn replace(&mut self, old: Option<&Block>, mut new: BlockWriter) {
        new.end_block();
        if let Some(old) = old.filter(|old| new.blocks.first().is_none_or(|first| first.key() != old.key())) {
            self.blocks.remove(old.key());
        }
        for block in new.blocks {
            self.blocks.insert(block);
        }
    }
}
