//! The MVCC store, which holds every version of every key since the last compaction.
//!
//! Each transaction that changes something creates one *main revision*, and its changes are numbered by *sub
//! revision*. A change adds a version of a key: a put, or a tombstone that ends a generation of the key.
//!
//! ```text
//!    key_index    a ── 3 ── 7          b ── 4 ── 5(deleted)          c ── 9        versions by key
//!    history      3:a   4:b   5:b,-   7:a   9:c                                    changes by revision
//!                         ▲
//!                         compacted revision: readable from here on, history is kept from here on
//! ```
//!
//! *Compaction* to 5 discards the versions that are not visible at 5 or later: versions superseded at or
//! before 5, and tombstones before 5 (the one at 5 stays until the next compaction, because a watch may still
//! start there). It takes effect immediately. A *sweep* then frees the memory in slices, and its progress is
//! not observable.
//!
//! A [`View`] is an immutable snapshot of the store that is cheap to take. The server reads from it while
//! writes continue.
//!
//! | Modules | Job |
//! | --- | --- |
//! | `record`, `version`, `entries`, `varint` | One version: owned, borrowed and encoded |
//! | `key_index`, `packed`, `history` | Versions by key and by revision |
//! | `store`, `write` | Changes and compaction |
//! | `view`, `range_request`, `range`, `scan`, `listing` | Reads |
//! | `kept_versions`, `by_revision`, `by_address`, `lowest` | Traversals of all versions |
//! | `merge`, `rebuild`, `pager` | Building a store from files or a snapshot |
//! | `hash`, `rehash` | The state hash |
//! | `values`, `buffer`, `files` | The values of a paged store |

#[cfg(feature = "simulation")]
mod bit_flip;
mod buffer;
mod by_address;
mod by_revision;
mod entries;
mod files;
mod hash;
mod history;
mod kept_versions;
mod key_index;
mod listing;
mod lowest;
mod merge;
mod packed;
mod pager;
mod range;
mod range_request;
mod rebuild;
mod record;
mod rehash;
mod scan;
mod store;
#[cfg(test)]
mod tests;
mod values;
mod varint;
mod version;
mod view;
mod write;

#[doc(hidden)]
pub use by_address::{AddressPass, ByAddress};
pub use by_revision::ByRevision;
pub(crate) use by_revision::InOrder;
pub(crate) use entries::{EntryWriter, for_each_entry};
pub(crate) use files::{Extent, FileChanges, Files};
#[doc(hidden)]
pub use files::{FileId, IndexRun, ValueFile};
pub(crate) use history::Total;
pub(crate) use kept_versions::KeptVersions;
#[doc(hidden)]
pub use listing::{Listing, ListingBytes};
pub(crate) use merge::{Merge, sort_by_key};
pub(crate) use packed::is_packable;
#[doc(hidden)]
pub use pager::Received;
pub(crate) use pager::{Pager, ReceivedValue};
pub use range_request::{RangeRequest, RangeResponse, RevisionError, SortOrder, SortTarget};
pub(crate) use rebuild::{Forgotten, Rebuilt, rebuild};
pub(crate) use record::{Digest, External, Position, key_parity};
pub use record::{RECORD_OVERHEAD_BYTES, RecordHeader, RecordRef};
pub(crate) use rehash::Recount;
pub use rehash::Rehash;
pub use scan::Scan;
pub use store::Store;
pub(crate) use values::Need;
#[doc(hidden)]
pub use values::{Location, Missing, Provided, Values};
pub(crate) use version::Version;
pub(crate) use view::LaterRange;
pub use view::View;
pub(crate) use write::SuspendedWrite;
pub use write::Write;
