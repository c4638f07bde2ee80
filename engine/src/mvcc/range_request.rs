//! The request and response of a range read. Both mirror etcd's API (docs/etcd-notes.md#kv).

use super::RecordRef;
use crate::key_range::KeyRange;

/// A request to read a range of keys.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeRequest {
    /// The keys to read.
    pub range: KeyRange,
    /// The maximum number of keys to return, or 0 for no limit. Applied after the filters.
    pub limit: u64,
    /// The revision to read at, or 0 for the current one. As in etcd, a negative revision means the current
    /// one outside a txn, and fails as *compacted* inside a txn on a compacted store.
    pub revision: i64,
    /// The sort direction.
    pub order: SortOrder,
    /// The field to sort by.
    pub target: SortTarget,
    /// Read this member's local state without contacting the leader.
    pub serializable: bool,
    /// Omit the values.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// The minimum mod revision of the returned keys. Zero or a negative value means no bound.
    pub min_mod_revision: i64,
    /// The maximum mod revision of the returned keys, or 0 for no bound.
    pub max_mod_revision: i64,
    /// The minimum create revision of the returned keys, or 0 for no bound.
    pub min_create_revision: i64,
    /// The maximum create revision of the returned keys, or 0 for no bound.
    pub max_create_revision: i64,
}

impl RangeRequest {
    /// A plain linearizable read of `range` at the current revision.
    pub fn of(range: KeyRange) -> RangeRequest {
        RangeRequest {
            range,
            limit: 0,
            revision: 0,
            order: SortOrder::None,
            target: SortTarget::Key,
            serializable: false,
            keys_only: false,
            count_only: false,
            min_mod_revision: 0,
            max_mod_revision: 0,
            min_create_revision: 0,
            max_create_revision: 0,
        }
    }

    /// Whether any revision filter is set.
    pub fn has_filters(&self) -> bool {
        [self.min_mod_revision, self.max_mod_revision, self.min_create_revision, self.max_create_revision]
            .iter()
            .any(|bound| *bound != 0)
    }
}

/// etcd's `SortOrder`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortOrder {
    /// Key order. With a target other than the key, the result is ascending, but the limit is applied before
    /// sorting (an etcd quirk that is visible to clients).
    None,
    /// Smallest first.
    Ascend,
    /// Largest first.
    Descend,
}

/// etcd's `SortTarget`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortTarget {
    /// By key.
    Key,
    /// By version.
    Version,
    /// By create revision.
    Create,
    /// By mod revision.
    Mod,
    /// By value.
    Value,
}

/// The result of a range read.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeResponse {
    /// The records in the requested order. Empty for `count_only`.
    pub kvs: Vec<RecordRef>,
    /// Whether values and leases must be omitted when the response is encoded.
    pub keys_only: bool,
    /// Whether the limit excluded keys that passed the filters.
    pub more: bool,
    /// The number of keys in the range at that revision, ignoring the limit and the filters.
    pub count: u64,
}

/// Why a store cannot be read, or compacted, at a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevisionError {
    /// The revision is below the compacted revision.
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    /// The revision is above the current revision.
    #[error("mvcc: required revision is a future revision")]
    Future,
}
