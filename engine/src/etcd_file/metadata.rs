//! Leases, users, roles and alarms as bucket entries. They change without a revision, so a watch does not
//! show them.

use super::export::{BUCKETS, Content, lease_value};
use super::small_buckets::{self, Small};
use crate::ids::LeaseId;
use crate::lease::{Lease, LeaseView};
use crate::state::StateView;
use std::collections::BTreeMap;

/// The name of a bucket, and a key in it.
pub type BucketKey = (Vec<u8>, Vec<u8>);

/// The metadata of one state. It does not keep the store alive.
#[derive(Debug, Default)]
pub struct Metadata {
    leases: LeaseView,
    others: BTreeMap<BucketKey, Vec<u8>>,
}

pub(super) fn is_metadata(content: Content) -> bool {
    matches!(
        content,
        Content::Leases | Content::Small(Small::Alarm | Small::Auth | Small::Roles | Small::Users)
    )
}

impl Metadata {
    /// Extracts the metadata of a state, in time proportional to the number of users and roles, but not of
    /// leases.
    pub fn of(state: &StateView) -> Metadata {
        let mut others = BTreeMap::new();
        for (name, content) in BUCKETS.into_iter().filter(|(_, content)| is_metadata(*content)) {
            if let Content::Small(small) = content {
                let entries = small_buckets::entries(small, state).into_iter();
                others.extend(entries.map(|(key, value)| ((name.to_vec(), key), value)));
            }
        }
        Metadata { leases: state.leases.clone(), others }
    }

    /// The entries that differ from `before`, with `None` for those that were removed.
    pub fn changes_since(&self, before: &Metadata) -> Vec<(BucketKey, Option<Vec<u8>>)> {
        let gone =
            before.others.keys().filter(|key| !self.others.contains_key(*key)).map(|key| (key.clone(), None));
        let changed = self.others.iter().filter(|(key, value)| before.others.get(*key) != Some(value));
        let mut changes: Vec<_> =
            gone.chain(changed.map(|(key, value)| (key.clone(), Some(value.clone())))).collect();
        let mut old = before.leases.iter().peekable();
        for lease in self.leases.iter() {
            while let Some(gone) = old.next_if(|old| old.id < lease.id) {
                changes.push((lease_key(gone.id), None));
            }
            if old.next_if(|old| old.id == lease.id) != Some(lease) {
                changes.push((lease_key(lease.id), Some(lease_value(lease))));
            }
        }
        changes.extend(old.map(|gone| (lease_key(gone.id), None)));
        changes
    }

    /// The entry of a newly granted lease.
    pub fn lease_entry(id: LeaseId, granted_ttl_secs: i64) -> (BucketKey, Vec<u8>) {
        (
            lease_key(id),
            lease_value(&Lease { id, grant_number: 0, granted_ttl_secs, remaining_ttl_secs: None }),
        )
    }
}

fn lease_key(id: LeaseId) -> BucketKey {
    (b"lease".to_vec(), id.0.to_be_bytes().to_vec())
}
