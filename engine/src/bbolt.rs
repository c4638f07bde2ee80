//! The subset of bbolt's file format that etcd uses: named buckets, each a B+ tree of key-value pairs in
//! ascending key order.
//!
//! A file is a sequence of pages, numbered from 0. Pages 0 and 1 are copies of the *meta* page, which points
//! to the root page; all others are *branches* and *leaves*. The root tree maps each bucket's name to the
//! number of its root page. Every page begins with a header that holds its number of overflow pages. `page`
//! defines this layout, `writer` builds trees bottom-up without revisiting a written page, and `reader`
//! traverses them, treating the file as untrusted input.
//!
//! Not supported: the freelist (etcd writes none, and bbolt rebuilds it), nested buckets, and modifying a
//! file.

mod page;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub use page::PAGE_BYTES;
pub use reader::{Bucket, Damage, Named, ReadError, Reader, Source, Visit};
pub use writer::{Pages, TreeWriter, meta_pages, write_root};
