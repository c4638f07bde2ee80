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
/// The records that `fetch` loads at once.
const FETCHED_RECORDS: usize = 64;
/// No version has revision 0.
const NOT_IN_HISTORY: (u64, u64) = (0, 0);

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
    let (mut slots, mut index, mut versions) = (by_key(records), IndexBuilder::default(), Vec::new());
    let (mut start, mut fetched) = (0, 0);
    while start < slots.len() {
        if start >= fetched {
            fetched = slots.len().min(start + FETCHED_RECORDS);
            fetch(&slots[start..fetched]);
        }
        let count = slots[start..].iter().take_while(|slot| slot.has_key_of(&slots[start])).count();
        let of_key = &mut slots[start..start + count];
        start += count;
        let left_out = if forgotten == Forgotten::LeftOut { count_forgotten(of_key, compacted) } else { 0 };
        of_key.iter_mut().for_each(|slot| slot.order = NOT_IN_HISTORY);
        if left_out < count {
            versions.extend(of_key[left_out..].iter().map(|slot| slot.change.record.clone()));
            rebuilt.add_key(&versions, &mut of_key[left_out..])?;
            index.push(&mut versions);
        }
    }
    rebuilt.store.current.index = index.finish();
    slots.retain(|slot| slot.order != NOT_IN_HISTORY);
    slots.sort_unstable_by_key(|slot| slot.order);
    check_order(&slots, revision, compacted)?;
    rebuilt.store.current.history = History::from_ordered(slots.into_iter().map(|slot| slot.change));
    Ok(rebuilt)
}

/// A version with a sort key beside it, because each access to a record is a cache miss. One array of these is sorted
/// first by key and then by position, which keeps the memory of a restart close to that of the running member.
struct Slot {
    /// A part of the key, and later the position.
    order: (u64, u64),
    change: Change,
}

impl Slot {
    fn has_key_of(&self, other: &Slot) -> bool {
        self.order == other.order && self.change.record.key() == other.change.record.key()
    }
}

/// Brings records into the CPU's cache. These loads are independent, so their misses overlap.
fn fetch(slots: &[Slot]) {
    std::hint::black_box(slots.iter().filter(|slot| slot.change.record.is_loaded()).count());
}

impl Rebuilt {
    /// Validates and counts all versions of a key, and prepares their slots for the history.
    fn add_key(&mut self, versions: &[RecordRef], slots: &mut [Slot]) -> Result<(), String> {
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
                slots[at].order = (record.mod_revision().cast_unsigned(), record.sub().into());
                slots[at].change.previous = before.cloned();
            }
            before = Some(record);
        }
        Ok(())
    }
}

/// How many of a key's oldest versions the compaction hides.
fn count_forgotten(of_key: &[Slot], compacted: i64) -> usize {
    let is_forgotten = |at: usize| {
        let next = of_key.get(at + 1).map(|next| next.change.record.mod_revision());
        !is_kept(&of_key[at].change.record, next, compacted)
    };
    (0..of_key.len()).take_while(|at| is_forgotten(*at)).count()
}

/// Sorts versions by key, and those of one key by position.
///
/// Most keys differ within 16 bytes of their common prefix, so whole keys are compared only where those are equal.
fn by_key(records: Vec<RecordRef>) -> Vec<Slot> {
    fn order(record: &RecordRef) -> (&[u8], (i64, u32)) {
        (record.key(), record.position())
    }
    let (is_sorted, common) = (records.is_sorted_by_key(order), common_prefix_bytes(&records));
    let slot = |record: RecordRef| {
        let mut head = [0; 16];
        let rest = &record.key()[common..];
        let length = rest.len().min(head.len());
        head[..length].copy_from_slice(&rest[..length]);
        let head = u128::from_be_bytes(head);
        Slot { order: ((head >> 64) as u64, head as u64), change: Change { record, previous: None } }
    };
    let mut slots: Vec<Slot> = records.into_iter().map(slot).collect();
    if !is_sorted {
        slots.sort_unstable_by_key(|slot| slot.order);
        for alike in slots.chunk_by_mut(|left, right| left.order == right.order) {
            alike
                .sort_unstable_by(|left, right| order(&left.change.record).cmp(&order(&right.change.record)));
        }
    }
    slots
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
fn check_order(history: &[Slot], revision: i64, compacted: i64) -> Result<(), String> {
    let of_compacted = history.partition_point(|slot| slot.change.record.mod_revision() <= compacted);
    if let Some(pair) = history[..of_compacted].windows(2).find(|pair| pair[0].order == pair[1].order) {
        return Err(format!("duplicate change {}.{}", pair[0].order.0, pair[0].order.1));
    }
    let mut expected = ((compacted + 1).max(2), 0);
    for found in
        history.iter().map(|slot| slot.change.record.position()).filter(|(main, _)| *main > compacted)
    {
        let next_revision = (expected.0 + 1, 0);
        let ok = found == expected || (expected.1 > 0 && found == next_revision);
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
