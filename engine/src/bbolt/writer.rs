//! Builds B+trees bottom-up from entries in ascending order. A page is written when the next entry does not
//! fit, and its first key and ID are added to the parent branch. A tree of any size therefore needs only one
//! page per level in memory.
//!
//! The first two pages of a file hold the root page's ID, which is known last. A file is therefore built in
//! two passes: the first counts its pages from the lengths of the entries, and the second writes them.

use super::page::{self, BUCKET, ELEMENT_BYTES, HEADER_BYTES, Header, Meta, PAGE_BYTES, kind, put_header};
use crate::codec::Encode;

/// Allocates the pages that follow a file's meta pages, and either counts or writes them.
#[derive(Debug)]
pub struct Pages {
    next: u64,
    /// The output that has not been taken yet; `None` if pages are only counted.
    out: Option<Vec<u8>>,
}

impl Pages {
    /// Creates an allocator that only counts pages, and so does not need the entries' values.
    pub fn counted() -> Pages {
        Pages { next: 2, out: None }
    }

    /// Creates an allocator that writes pages to a buffer; see `take`.
    pub fn written() -> Pages {
        Pages { next: 2, out: Some(Vec::new()) }
    }

    /// The number of pages so far, including the two meta pages.
    pub fn count(&self) -> u64 {
        self.next
    }

    /// Returns the bytes written since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        self.out.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// The number of bytes that `take` would return.
    pub fn waiting_bytes(&self) -> usize {
        self.out.as_ref().map_or(0, Vec::len)
    }
}

/// Builds one tree.
#[derive(Debug)]
pub struct TreeWriter {
    /// The page that is being filled on each level, leaves first.
    levels: Vec<PageBuilder>,
    last_key: Vec<u8>,
}

/// A page that is being filled.
#[derive(Debug)]
struct PageBuilder {
    kind: u16,
    elements: Vec<Element>,
    first_key: Vec<u8>,
    /// The keys and values. If pages are only counted, it has only the keys.
    content: Vec<u8>,
    bytes: usize,
}

#[derive(Debug)]
struct Element {
    flags: u32,
    key_at: usize,
    key_bytes: usize,
    value_bytes: usize,
    /// In a branch, the child page's ID.
    below: u64,
}

impl Default for TreeWriter {
    fn default() -> TreeWriter {
        TreeWriter { levels: vec![PageBuilder::new(kind::LEAF)], last_key: Vec::new() }
    }
}

impl TreeWriter {
    /// Appends an entry, whose key must be greater than all earlier keys. `put_value` must append exactly
    /// `value_bytes` bytes. It is not called if pages are only counted.
    pub fn put(
        &mut self,
        pages: &mut Pages,
        key: &[u8],
        value_bytes: usize,
        put_value: impl FnOnce(&mut Vec<u8>),
    ) {
        self.put_element(pages, 0, (key, value_bytes), put_value);
    }

    fn put_element(
        &mut self,
        pages: &mut Pages,
        flags: u32,
        (key, value_bytes): (&[u8], usize),
        put_value: impl FnOnce(&mut Vec<u8>),
    ) {
        let is_first = self.last_key.is_empty();
        assert!(is_first || self.last_key.as_slice() < key, "{key:?} comes after {:?}", self.last_key);
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        if !self.levels[0].has_room(key.len() + value_bytes) {
            self.write(pages, 0);
        }
        let leaf = &mut self.levels[0];
        leaf.add(Element { flags, key_at: 0, key_bytes: key.len(), value_bytes, below: 0 }, key);
        if pages.out.is_some() {
            let before = leaf.content.len();
            put_value(&mut leaf.content);
            let put = leaf.content.len() - before;
            assert_eq!(put, value_bytes, "the value of {key:?} has another length than was said");
        }
    }

    /// Writes the remaining pages, and returns the root page's ID.
    pub fn finish(mut self, pages: &mut Pages) -> u64 {
        let mut level = 0;
        loop {
            if level + 1 == self.levels.len() {
                return self.levels[level].write(pages);
            }
            self.write(pages, level);
            level += 1;
        }
    }

    /// Writes the current page of a level, and adds it to its parent branch.
    fn write(&mut self, pages: &mut Pages, level: usize) {
        let first_key = std::mem::take(&mut self.levels[level].first_key);
        let below = self.levels[level].write(pages);
        if self.levels.len() == level + 1 {
            self.levels.push(PageBuilder::new(kind::BRANCH));
        }
        if !self.levels[level + 1].has_room(first_key.len()) {
            self.write(pages, level + 1);
        }
        let element = Element { flags: 0, key_at: 0, key_bytes: first_key.len(), value_bytes: 0, below };
        self.levels[level + 1].add(element, &first_key);
    }
}

impl PageBuilder {
    fn new(kind: u16) -> PageBuilder {
        PageBuilder {
            kind,
            elements: Vec::new(),
            first_key: Vec::new(),
            content: Vec::new(),
            bytes: HEADER_BYTES,
        }
    }

    /// Whether another element fits in this page. A leaf keeps accepting elements, adding overflow pages,
    /// until at most an eighth of it is unused. Otherwise values slightly larger than a page or half a page
    /// would double the file size. A branch always accepts two keys of any length, so that each level has
    /// fewer pages than the one below.
    fn has_room(&self, content_bytes: usize) -> bool {
        let allocated_bytes = self.bytes.next_multiple_of(PAGE_BYTES);
        let free_bytes = allocated_bytes - self.bytes;
        self.elements.len() < if self.kind == kind::BRANCH { 2 } else { 1 }
            || ELEMENT_BYTES + content_bytes <= free_bytes
            || (self.kind == kind::LEAF && free_bytes > allocated_bytes / 8)
    }

    fn add(&mut self, element: Element, key: &[u8]) {
        if self.elements.is_empty() {
            self.first_key = key.to_vec();
        }
        self.bytes += ELEMENT_BYTES + element.key_bytes + element.value_bytes;
        self.elements.push(Element { key_at: self.content.len(), ..element });
        self.content.extend_from_slice(key);
    }

    /// Writes this page and starts the next. Returns the ID of the written page.
    fn write(&mut self, pages: &mut Pages) -> u64 {
        let filling = std::mem::replace(self, PageBuilder::new(self.kind));
        let count = filling.bytes.div_ceil(PAGE_BYTES);
        let page = pages.next;
        pages.next += count as u64;
        if let Some(out) = &mut pages.out {
            let end = out.len() + count * PAGE_BYTES;
            let overflow = u32::try_from(count - 1).expect("an entry is below 4 GiB");
            filling.put(out, page, overflow);
            assert!(out.len() <= end, "page {page} was counted as {count}");
            out.resize(end, 0);
        }
        page
    }

    fn put(&self, out: &mut Vec<u8>, page: u64, overflow: u32) {
        let count = u16::try_from(self.elements.len()).expect("a leaf stops growing at 32 KiB");
        put_header(out, Header { page, kind: self.kind, count, overflow });
        let length = |bytes: usize| u32::try_from(bytes).expect("an entry is below 4 GiB");
        for (at, element) in self.elements.iter().enumerate() {
            let to_key = length((self.elements.len() - at) * ELEMENT_BYTES + element.key_at);
            if self.kind == kind::LEAF {
                out.put_u32_field(element.flags);
                out.put_u32_field(to_key);
                out.put_u32_field(length(element.key_bytes));
                out.put_u32_field(length(element.value_bytes));
            } else {
                out.put_u32_field(to_key);
                out.put_u32_field(length(element.key_bytes));
                out.put_u64_field(element.below);
            }
        }
        out.extend_from_slice(&self.content);
    }
}

/// Writes the root bucket, and returns its root page. `buckets` has each bucket's name and root page, sorted
/// by name.
pub fn write_root(pages: &mut Pages, buckets: &[(&[u8], u64)]) -> u64 {
    let mut tree = TreeWriter::default();
    for (name, root) in buckets {
        tree.put_element(pages, BUCKET, (name, page::BUCKET_BYTES), |value| {
            value.put_u64_field(*root);
            value.put_u64_field(0);
        });
    }
    tree.finish(pages)
}

/// Encodes the two meta pages that begin a file. `page_count` includes them.
pub fn meta_pages(root: u64, page_count: u64) -> Vec<u8> {
    let page_bytes = u32::try_from(PAGE_BYTES).expect("the page size fits in a u32");
    let mut out = Vec::with_capacity(2 * PAGE_BYTES);
    // The first meta page is the newer one, as in the files that bbolt copies.
    for (page, txid) in [(0, 2), (1, 1)] {
        out.extend(Meta { page_bytes, root, page_count, txid }.encode(page));
        out.resize((page as usize + 1) * PAGE_BYTES, 0);
    }
    out
}
