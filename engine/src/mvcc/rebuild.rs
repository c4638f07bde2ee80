//! A store from a snapshot's records. They come from a disk or a peer, so nothing about them is taken on trust:
//! whatever a store could never have held is an error that says so.

use super::hash::is_kept;
use super::history::{Change, History, Total};
use super::key_index::IndexBuilder;
use super::record::RecordRef;
use super::store::Store;
use crate::cow_tree::Summary;
use crate::ids::LeaseId;

/// A store that counts to here is refused: none ever does, and additions below cannot overflow.
const REVISION_LIMIT: i64 = 1 << 62;

/// What to make of versions that a store compacted where it is would have forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forgotten {
    /// None may be there: the store that they come from was swept.
    Refused,
    /// What they come from may not have got round to forgetting them.
    LeftOut,
}

/// A store, and what else was seen of its versions on the way: another walk over all of them would take as long.
#[derive(Debug)]
pub(crate) struct Rebuilt {
    pub(crate) store: Store,
    /// The keys that are attached to a lease, as they are now.
    pub(crate) leased: Vec<RecordRef>,
}

impl Store {
    /// The store at `revision`, compacted at `compacted`, that keeps exactly `records`, given in any order.
    pub fn from_records(revision: i64, compacted: i64, records: Vec<RecordRef>) -> Result<Store, String> {
        rebuild(revision, compacted, records, Forgotten::Refused).map(|rebuilt| rebuilt.store)
    }

    /// Moves the revision on without a change, and compacts there: whoever read further in another history of this store
    /// takes no revision for one that it knows. `None`, and nothing is changed, where the revision would be too large.
    pub(crate) fn skip_revisions(&mut self, by: u32) -> Option<()> {
        let revision = self.revision() + i64::from(by);
        if revision >= REVISION_LIMIT {
            return None;
        }
        self.current.revision = revision;
        self.compact(revision).expect("a later revision than any that was compacted, and the present one");
        Some(())
    }
}

/// The store at `revision`, compacted at `compacted`, of `records`, given in any order.
pub(crate) fn rebuild(
    revision: i64,
    compacted: i64,
    records: Vec<RecordRef>,
    forgotten: Forgotten,
) -> Result<Rebuilt, String> {
    if !(1..REVISION_LIMIT).contains(&revision) || compacted < -1 || compacted > revision {
        return Err(format!("invalid revision {revision} or compacted revision {compacted}"));
    }
    let mut rebuilt = Rebuilt { store: Store::new(), leased: Vec::new() };
    rebuilt.store.current.revision = revision;
    rebuilt.store.current.compacted = compacted;
    let (mut index, mut changes) = (IndexBuilder::default(), Vec::new());
    let mut records = by_key(records).into_iter();
    // Of one key, oldest first; and the first of the next.
    let (mut versions, mut next) = (Vec::new(), records.next());
    while let Some(first) = next {
        versions.push(first);
        next = records.next();
        while let Some(version) = next.take_if(|next| next.key() == versions[0].key()) {
            versions.push(version);
            next = records.next();
        }
        if forgotten == Forgotten::LeftOut {
            leave_out_forgotten(&mut versions, compacted);
        }
        if !versions.is_empty() {
            rebuilt.add_key(&versions, &mut changes)?;
            index.push(&mut versions);
        }
    }
    rebuilt.store.current.index = index.finish();
    // Positions are beside the changes: a look at each would be a wait for memory.
    changes.sort_unstable_by_key(|(position, _)| *position);
    check_order(&changes, revision, compacted)?;
    rebuilt.store.current.history = History::from_ordered(changes.into_iter().map(|(_, change)| change));
    Ok(rebuilt)
}

impl Rebuilt {
    /// Looks at all versions of a key, and counts them in.
    fn add_key(
        &mut self,
        versions: &[RecordRef],
        changes: &mut Vec<((i64, u32), Change)>,
    ) -> Result<(), String> {
        let store = &mut self.store;
        let (revision, compacted) = (store.revision(), store.compacted_revision());
        let mut before: Option<&RecordRef> = None;
        for (at, record) in versions.iter().enumerate() {
            let next = versions.get(at + 1).map(RecordRef::mod_revision);
            check(record, before, next, revision, compacted)
                .map_err(|problem| format!("{problem}: {record:?}, after {before:?}"))?;
            store.kept.add(Total::of(record));
            if next.is_none() && !record.is_tombstone() {
                store.live_bytes += record.size_bytes();
                if record.lease() != LeaseId(0) {
                    self.leased.push(record.clone());
                }
            }
            if record.mod_revision() >= compacted {
                changes
                    .push((record.position(), Change { record: record.clone(), previous: before.cloned() }));
            }
            before = Some(record);
        }
        Ok(())
    }
}

/// Of a key's versions the oldest go.
fn leave_out_forgotten(versions: &mut Vec<RecordRef>, compacted: i64) {
    let is_forgotten = |at: usize| {
        let next = versions.get(at + 1).map(RecordRef::mod_revision);
        !is_kept(&versions[at], next, compacted)
    };
    let forgotten = (0..versions.len()).take_while(|at| is_forgotten(*at)).count();
    versions.drain(..forgotten);
}

/// Versions in the order of their keys, and those of a key in that of their revisions.
///
/// Most keys differ within a few bytes behind what all have in common. Those bytes are sorted, beside each other in memory,
/// and keys are looked up only where they are equal: each look at a key is a wait for memory.
fn by_key(records: Vec<RecordRef>) -> Vec<RecordRef> {
    fn order(record: &RecordRef) -> (&[u8], (i64, u32)) {
        (record.key(), record.position())
    }
    if records.is_sorted_by_key(order) {
        return records;
    }
    let common = common_prefix_bytes(&records);
    let head = |record: &RecordRef| {
        let mut head = [0; 16];
        let rest = &record.key()[common..];
        let length = rest.len().min(head.len());
        head[..length].copy_from_slice(&rest[..length]);
        u128::from_be_bytes(head)
    };
    let mut heads: Vec<(u128, usize)> = records.iter().map(head).zip(0..).collect();
    heads.sort_unstable();
    for alike in heads.chunk_by_mut(|left, right| left.0 == right.0).filter(|alike| alike.len() > 1) {
        alike.sort_unstable_by(|left, right| order(&records[left.1]).cmp(&order(&records[right.1])));
    }
    let mut records: Vec<Option<RecordRef>> = records.into_iter().map(Some).collect();
    heads.into_iter().map(|(_, at)| records[at].take().expect("each is taken once")).collect()
}

/// How many bytes all keys begin with.
fn common_prefix_bytes(records: &[RecordRef]) -> usize {
    let Some(first) = records.first().map(RecordRef::key) else { return 0 };
    records.iter().fold(first.len(), |common, record| {
        let same = first[..common].iter().zip(record.key()).take_while(|(left, right)| left == right);
        same.count()
    })
}

/// What can be said of a record by its key's other records.
fn check(
    record: &RecordRef,
    before: Option<&RecordRef>,
    next: Option<i64>,
    revision: i64,
    compacted: i64,
) -> Result<(), &'static str> {
    let (main, create, version) = (record.mod_revision(), record.create_revision(), record.version());
    if record.key().is_empty() {
        return Err("empty key");
    }
    if main < 2 || main > revision {
        return Err("mod revision is out of range");
    }
    if before.is_some_and(|before| before.position() >= record.position()) {
        return Err("duplicate or out-of-order key version");
    }
    if !is_kept(record, next, compacted) {
        return Err("key version should have been compacted");
    }
    // Of a key whose earlier versions were forgotten nothing is known but that it lived.
    let unknown = before.is_none() && main <= compacted;
    let live = before.filter(|before| !before.is_tombstone());
    let sound = if record.is_tombstone() {
        let bare = create == 0 && record.value_bytes() == 0 && record.lease() == LeaseId(0);
        bare && (unknown || live.is_some())
    } else {
        match live {
            Some(live) => create == live.create_revision() && live.version().checked_add(1) == Some(version),
            None if version == 1 => create == main,
            None => unknown && (2..=main).contains(&create) && (2..REVISION_LIMIT).contains(&version),
        }
    };
    if sound { Ok(()) } else { Err("key version is inconsistent with the previous one") }
}

/// I2: every revision after the compacted one has its changes, numbered from 0 without a gap. Of those of the compacted
/// revision itself some may be missing, or all: a revision that was moved on without a change is compacted at once, and
/// old releases of etcd forget the tombstones of that revision.
fn check_order(changes: &[((i64, u32), Change)], revision: i64, compacted: i64) -> Result<(), String> {
    let mut expected = ((compacted + 1).max(2), 0);
    for (found, _) in changes.iter().filter(|((main, _), _)| *main > compacted) {
        let next_revision = (expected.0 + 1, 0);
        let ok = *found == expected || (expected.1 > 0 && *found == next_revision);
        if !ok {
            return Err(format!(
                "found change {}.{}, expected {}.{}",
                found.0, found.1, expected.0, expected.1
            ));
        }
        expected = (found.0, found.1 + 1);
    }
    let last = if expected.1 == 0 { expected.0 - 1 } else { expected.0 };
    if last != revision {
        return Err(format!("the last change has revision {last}, but the store is at revision {revision}"));
    }
    Ok(())
}
