//! Builds and validates a store from versions read from disk or received from a peer.

use super::entries::{decode, decode_head};
use super::history::{Change, History, Total};
use super::key_index::IndexBuilder;
use super::merge::{INVALID_ENTRY, Merge};
use super::packed::is_packable;
use super::record::{Position, RecordHeader, RecordRef};
use super::store::Store;
use super::version::Version;
use crate::cow_tree::Summary;
use crate::ids::LeaseId;

/// The exclusive upper bound on revisions, so that the additions below cannot overflow. No real store reaches
/// it.
const REVISION_LIMIT: i64 = 1 << 62;

/// How to handle versions that the compaction should have discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forgotten {
    /// Reject them, because the source store was swept.
    Refused,
    /// Skip them, because the source may not have removed them yet.
    Skipped,
}

/// A rebuilt store, with data collected while building it to avoid an equally expensive second pass.
#[derive(Debug)]
pub(crate) struct Rebuilt {
    pub(crate) store: Store,
    /// The current versions of the keys that are attached to a lease.
    pub(crate) leased: Vec<RecordRef>,
}

impl Store {
    /// Builds a store at `revision`, compacted at `compacted`, that retains exactly `records`, given in any
    /// order.
    pub fn from_records(revision: i64, compacted: i64, records: Vec<RecordRef>) -> Result<Store, String> {
        rebuild(revision, compacted, records.into_iter().collect(), Forgotten::Refused)
            .map(|rebuilt| rebuilt.store)
    }

    /// Advances the revision without any change and compacts at the new one, so that a client that has seen
    /// later revisions of another history cannot confuse the two. Returns `None` and changes nothing if the
    /// revision would be too large.
    pub(crate) fn skip_revisions(&mut self, by: u64) -> Option<()> {
        let revision = self.revision().checked_add_unsigned(by)?;
        if revision >= REVISION_LIMIT {
            return None;
        }
        self.current.revision = revision;
        self.compact(revision).expect("the revision is current and not yet compacted");
        Some(())
    }
}

/// Builds a store at `revision`, compacted at `compacted`, from `records`.
pub(crate) fn rebuild(
    revision: i64,
    compacted: i64,
    records: Merge,
    forgotten: Forgotten,
) -> Result<Rebuilt, String> {
    if !(1..REVISION_LIMIT).contains(&revision) || compacted < -1 || compacted > revision {
        return Err(format!("invalid revision {revision} or compacted revision {compacted}"));
    }
    let mut rebuilt = Rebuilt { store: Store::new(), leased: Vec::new() };
    rebuilt.store.current.revision = revision;
    rebuilt.store.current.compacted = compacted;
    let (index, changes, key, older, versions) = Default::default();
    let mut builder =
        StoreBuilder { rebuilt, forgotten, index, changes, key, position: None, older, versions };
    records.for_each(|key, body| builder.add(key, body))?;
    builder.end_key()?;
    let StoreBuilder { mut rebuilt, index, mut changes, .. } = builder;
    rebuilt.store.current.index = index.finish();
    changes.sort_unstable_by_key(|(position, _)| *position);
    check_order(&changes, revision, compacted)?;
    rebuilt.store.current.history = History::from_ordered(changes.into_iter().map(|(_, change)| change));
    rebuilt.store.uncompacted_changes = rebuilt.store.current.changes_since(compacted);
    Ok(rebuilt)
}

/// Builds a store from versions sorted by key and position.
struct StoreBuilder {
    rebuilt: Rebuilt,
    forgotten: Forgotten,
    index: IndexBuilder,
    /// The changes with their positions. The position is stored inline, because reading it from the record is
    /// a cache miss.
    changes: Vec<(Position, Change)>,
    /// The key of the last version added.
    key: Vec<u8>,
    position: Option<Position>,
    /// The encoded body of that key's last version before the compacted revision, or empty.
    older: Vec<u8>,
    /// That key's later versions.
    versions: Vec<RecordRef>,
}

impl StoreBuilder {
    fn add(&mut self, key: &[u8], body: &[u8]) -> Result<(), String> {
        let (position, is_tombstone) = decode_head(body).ok_or(INVALID_ENTRY)?;
        let record = || decode(key, body).map(Version::to_record).ok_or(INVALID_ENTRY);
        let order = key.cmp(&self.key);
        if order.is_gt() {
            self.end_key()?;
            key.clone_into(&mut self.key);
        } else if order.is_lt() || self.position >= Some(position) {
            return Err(format!("duplicate or out-of-order key version: {:?}", record()?));
        }
        self.position = Some(position);
        let age = position.0.cmp(&self.rebuilt.store.compacted_revision());
        if age.is_le() && !self.older.is_empty() || age.is_lt() && is_tombstone {
            if self.forgotten == Forgotten::Refused {
                return Err(format!("a key version should have been compacted, up to {:?}", record()?));
            }
            self.older.clear();
        }
        if age.is_ge() {
            self.versions.push(record()?);
        } else if !is_tombstone {
            self.older.extend_from_slice(body);
        }
        Ok(())
    }

    fn end_key(&mut self) -> Result<(), String> {
        match decode(&self.key, &self.older) {
            Some(older) if self.versions.is_empty() && is_packable(&older) => {
                self.rebuilt.add(&older, None, true)?;
                self.index.packed_resident_bytes += older.resident_bytes();
                self.index.packed.push(&self.key, &self.older);
            }
            Some(older) => self.versions.insert(0, older.to_record()),
            None if self.older.is_empty() => {}
            None => return Err(INVALID_ENTRY.to_owned()),
        }
        self.older.clear();
        let mut previous = None;
        for (at, record) in self.versions.iter().enumerate() {
            self.rebuilt.add(&Version::of(record), previous, at + 1 == self.versions.len())?;
            if record.mod_revision() >= self.rebuilt.store.compacted_revision() {
                self.changes.push((
                    record.position(),
                    Change { record: record.clone(), previous: previous.cloned() },
                ));
            }
            previous = Some(record);
        }
        if !self.versions.is_empty() {
            self.index.push(&mut self.versions);
        }
        Ok(())
    }
}

impl Rebuilt {
    /// Validates a retained version and adds it to the totals.
    fn add(
        &mut self,
        version: &Version<'_>,
        before: Option<&RecordRef>,
        is_newest: bool,
    ) -> Result<(), String> {
        let store = &mut self.store;
        check(version, before, store.revision(), store.compacted_revision())
            .map_err(|problem| format!("{problem}: {:?}, after {before:?}", version.to_record()))?;
        let total = Total::of_version(version);
        store.kept.add(total);
        if is_newest && !version.is_tombstone() {
            store.live_bytes += total.bytes;
            if version.header.lease != LeaseId(0) {
                self.leased.push(version.to_record());
            }
        }
        Ok(())
    }
}

/// Checks a version against the previous one of its key.
fn check(
    record: &Version<'_>,
    before: Option<&RecordRef>,
    revision: i64,
    compacted: i64,
) -> Result<(), &'static str> {
    let RecordHeader { mod_revision: main, create_revision: create, version, lease, .. } = record.header;
    if record.key.is_empty() {
        return Err("empty key");
    }
    if !record.is_key_intact() {
        return Err("the key does not match its parity");
    }
    if main < 2 || main > revision {
        return Err("mod revision is out of range");
    }
    // If a key's earlier versions were compacted, there is no previous version to check against.
    let unknown = before.is_none() && main <= compacted;
    let live = before.filter(|before| !before.is_tombstone());
    let sound = if record.is_tombstone() {
        let bare = create == 0 && record.value.is_empty() && record.external.is_none() && lease == LeaseId(0);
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

/// Checks invariant I2: every revision after the compacted one has changes, numbered from 0 without gaps.
/// Some or all changes of the compacted revision itself may be missing, because `skip_revisions` compacts at
/// a revision without changes, and because old etcd releases drop the tombstones of that revision.
fn check_order(history: &[(Position, Change)], revision: i64, compacted: i64) -> Result<(), String> {
    let of_compacted = history.partition_point(|((main, _), _)| *main <= compacted);
    if let Some(pair) = history[..of_compacted].windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(format!("duplicate change {}.{}", pair[0].0.0, pair[0].0.1));
    }
    let mut expected = ((compacted + 1).max(2), 0);
    for &(found, _) in &history[of_compacted..] {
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
