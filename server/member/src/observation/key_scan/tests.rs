use super::group_of;
use super::history::HistoryScan;
use super::usage::UsageScan;
use crate::pb::detcdpb::UsageRequest;
use detcd_engine::ids::LeaseId;
use detcd_engine::key_range::KeyRange;
use detcd_engine::mvcc::{RecordHeader, RecordRef, Store};
use detcd_engine::random::Random;
use std::collections::BTreeMap;

#[test]
fn groups_end_at_a_slash() {
    for (key, prefix, depth, group) in [
        ("/a/b/c", "", 1, "/a/"),
        ("a/b/c", "", 2, "a/b/"),
        ("/a/b/c", "/a", 1, "/a/b/"),
        ("/a/b/c", "/a/", 1, "/a/b/"),
        ("/a//c", "/a/", 1, "/a//"),
        ("/a/b/c", "", 3, "/a/b/c"),
        ("/a/b/c", "", 0, "/a/b/c"),
        ("/a", "/a", 1, "/a"),
    ] {
        assert_eq!(group_of(key.as_bytes(), prefix.len(), depth), group.as_bytes(), "{key} below {prefix:?}");
    }
}

/// Generates one random put or delete per revision. Large counts make a scan take several slices.
fn random_changes(random: &mut Random, count: i64) -> Vec<RecordRef> {
    let mut live: BTreeMap<Vec<u8>, RecordHeader> = BTreeMap::new();
    let mut below = |bound: u64| (random.next_u64() % bound) as usize;
    let change = |mod_revision| {
        let key: Vec<u8> = (0..=below(6)).map(|_| b"/ab-"[below(4)]).collect();
        let (create_revision, version) = match live.remove(&key) {
            Some(_) if below(3) == 0 => return RecordRef::tombstone(mod_revision, 0, &key),
            Some(header) => (header.create_revision, header.version + 1),
            None => (mod_revision, 1),
        };
        let header = RecordHeader { create_revision, mod_revision, sub: 0, version, lease: LeaseId(0) };
        live.insert(key.clone(), header);
        RecordRef::new(header, &key, &vec![0; below(200)])
    };
    (2..2 + count).map(change).collect()
}

#[test]
fn scans_equal_a_model() {
    for seed in 0..24 {
        let replay = format!("seed {seed}; replay: cargo test scans_equal_a_model");
        let count = [0, 40, 400, 25_000][seed as usize % 4];
        let changes = random_changes(&mut Random::new(seed), count);
        let store = Store::from_records(count + 1, -1, changes.clone()).unwrap();
        let (prefix, depth) = (["", "/", "a"][seed as usize % 3], 1 + seed as u32 / 12);
        let matching = || changes.iter().rev().filter(|change| change.key().starts_with(prefix.as_bytes()));

        let (mut seen, mut groups) = (BTreeMap::new(), BTreeMap::<_, [u64; 3]>::new());
        for change in matching() {
            let [keys, live, history] =
                groups.entry(group_of(change.key(), prefix.len(), depth)).or_default();
            let is_live = seen.insert(change.key(), ()).is_none() && !change.is_tombstone();
            *keys += u64::from(is_live);
            *(if is_live { live } else { history }) += change.size_bytes();
        }
        let mut expected: Vec<[u64; 3]> = groups.values().copied().collect();
        let in_key_order = seed % 5 == 0;
        if !in_key_order {
            expected.sort_by_key(|[_, live, history]| std::cmp::Reverse(live + history));
        }
        expected.truncate(7);
        let request =
            UsageRequest { prefix: prefix.into(), depth, limit: 7, in_key_order, ..Default::default() };
        let mut scan = UsageScan::new(store.current().clone(), request);
        let usage = std::iter::repeat_with(|| scan.step()).flatten().next().unwrap();
        let rows: Vec<_> =
            usage.rows.iter().map(|row| [row.keys, row.live_bytes, row.history_bytes]).collect();
        assert_eq!((&rows, rows.len() + usage.omitted_rows as usize), (&expected, groups.len()), "{replay}");
        let total = usage.total.unwrap();
        assert_eq!(
            total.live_bytes + total.history_bytes,
            matching().map(RecordRef::size_bytes).sum(),
            "{replay}"
        );

        let (range, revisions) = (KeyRange::From(prefix.into()), count / 4..=count / 2);
        let in_range =
            |change: &&RecordRef| range.contains(change.key()) && revisions.contains(&change.mod_revision());
        let expected: Vec<RecordRef> = changes.iter().rev().filter(in_range).take(9).cloned().collect();
        let mut scan = HistoryScan::new(store.current().clone(), range, revisions, 9);
        assert_eq!(std::iter::repeat_with(|| scan.step()).flatten().next().unwrap(), expected, "{replay}");
    }
}
