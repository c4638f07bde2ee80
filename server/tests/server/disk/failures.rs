//! A member alone, and every moment of its life at which the power could fail, and every kind of call that its disk could fail:
//! it starts again with all that it had acknowledged.

use super::contract;
use super::power::{Kept, Machine, Tree};
use super::recovery::{Keys, config_in, starting_on};
use detcd::member::MemberConfig;
use detcd_engine::config::Config;
use detcd_testkit::PATIENCE;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const DIR: &str = "/var/data";

/// A snapshot and a segment every few puts.
fn config() -> MemberConfig {
    let MemberConfig { engine, .. } = config_in(Path::new(DIR));
    let engine = Config { snapshot_commands_min: 4, ..engine };
    MemberConfig { engine, wal_segment_bytes: 1024, ..config_in(Path::new(DIR)) }
}

/// Writes one key again and again, and forgets what it was.
async fn write(machine: &Machine, keys: &Keys, puts: u64) {
    for put in 1..=puts {
        keys.put("key".to_owned(), "value").await;
        machine.acknowledge();
        if put % 4 == 0 {
            keys.compact().await;
        }
    }
}

/// How many puts a start finds.
async fn found(tree: &Tree) -> Result<u64, String> {
    let member =
        starting_on(Machine::with(tree).boot(), config()).await.map_err(|error| error.to_string())?;
    let (_, revision) = Keys::of(&member).await.count().await;
    Ok(revision.cast_unsigned() - 1)
}

fn snapshots(tree: &Tree) -> Vec<&PathBuf> {
    let is_snapshot = |path: &&PathBuf| {
        path.starts_with(Path::new(DIR).join("member")) && path.extension().is_some_and(|end| end == "snap")
    };
    tree.keys().filter(is_snapshot).collect()
}

/// The same with a byte of its newest snapshot changed, where there is an older one to go back to.
fn with_damage(tree: &Tree) -> Option<Tree> {
    let snapshots = snapshots(tree);
    let newest = snapshots.last().filter(|_| snapshots.len() > 1)?;
    let mut damaged = tree.clone();
    let bytes = damaged.get_mut(*newest)?.as_mut()?;
    let middle = bytes.len() / 2;
    *bytes.get_mut(middle)? ^= 1;
    Some(damaged)
}

#[tokio::test]
async fn acknowledged_writes_survive_power_failure_at_any_point() {
    let mut tree = Tree::new();
    let mut before = 0;
    let mut tried = 0;
    // The second life begins with what a crash left of the first.
    for puts in [14, 3] {
        let machine = Machine::with(&tree);
        machine.remember();
        let member = starting_on(machine.boot(), config()).await.unwrap();
        write(&machine, &Keys::of(&member).await, puts).await;
        tree = machine.left(Kept::All, Kept::Nothing);
        member.stop().await;
        for (left, (first, last)) in machine.left_at_any_time() {
            // One was on its way.
            let expected = before + last..=before + first + 1;
            for left in [Some(&left), with_damage(&left).as_ref()].into_iter().flatten() {
                let found = found(left).await;
                let is_all = found.as_ref().is_ok_and(|found| expected.contains(found));
                assert!(is_all, "{expected:?} expected, {found:?} found in {:#?}", left.keys());
                tried += 1;
            }
        }
        before += puts;
        for step in ["rename /var/data/member/snap/checkpoint.snap.tmp", "remove /var/data/member/wal/0"] {
            let is_done = machine.calls().iter().any(|call| call.starts_with(step));
            assert!(is_done || puts < 10, "{step} is missing: {:#?}", machine.calls());
        }
    }
    assert!(tried > 100, "only {tried} crashes were tried");
}

/// A life of a member, from its first start to its stop, and why it ended, if it did.
async fn live(machine: &Machine) -> Option<String> {
    let mut member = match starting_on(machine.boot(), config()).await {
        Ok(member) => member,
        Err(error) => return Some(error.to_string()),
    };
    let handle = member.handle();
    let mut ended = tokio::select! {
        biased;
        failure = member.failed() => Some(failure),
        () = async { write(machine, &Keys::by(handle).await, 14).await } => None,
    };
    if ended.is_none() && machine.has_failed() {
        let failure = tokio::time::timeout(PATIENCE, member.failed()).await;
        ended = Some(failure.expect("a member goes on with a disk that failed"));
    }
    member.stop().await;
    ended.map(|failure| failure.to_string())
}

/// The first and the last call of each kind.
fn one_of_each(calls: &[String]) -> BTreeSet<usize> {
    let mut found: BTreeMap<String, [usize; 2]> = BTreeMap::new();
    for (number, call) in calls.iter().enumerate() {
        let kind = call.chars().filter(|c| !c.is_ascii_digit()).collect();
        found.entry(kind).or_insert([number; 2])[1] = number;
    }
    found.into_values().flatten().collect()
}

#[tokio::test]
async fn any_disk_error_stops_member_without_losing_acknowledged_writes() {
    let whole = Machine::with(&Tree::new());
    assert_eq!(live(&whole).await, None);
    let calls = whole.calls();
    for fails in one_of_each(&calls) {
        let machine = Machine::with(&Tree::new());
        machine.fail_at(fails);
        let ended = live(&machine).await;
        let failed = machine.calls()[fails].clone();
        // A member that stops has nobody to tell.
        let is_told =
            ended.as_ref().is_none_or(|text| text.starts_with("cannot ") && text.contains("on fire"));
        assert!(is_told, "{failed}: {ended:?}");
        for kept in [Kept::Nothing, Kept::All] {
            let (found, acknowledged) = (found(&machine.left(kept, kept)).await, machine.acknowledged());
            let is_all = found.as_ref().is_ok_and(|found| (acknowledged..=acknowledged + 1).contains(found));
            assert!(is_all, "{failed} failed: {acknowledged} were acknowledged, {found:?} found");
        }
    }
}

/// Otherwise the file could reappear after a power failure, when the WAL may have reached its index.
#[tokio::test]
async fn snapshot_not_recorded_in_wal_is_durably_removed_at_startup() {
    let machine = Machine::with(&Tree::new());
    assert_eq!(live(&machine).await, None);
    let mut tree = machine.left(Kept::All, Kept::All);
    let newest = (*snapshots(&tree).last().unwrap()).clone();
    let unknown = newest.with_file_name("0000000000000fff-0000000000000001.snap");
    tree.insert(unknown.clone(), tree[&newest].clone());
    let machine = Machine::with(&tree);
    let member = starting_on(machine.boot(), config()).await.unwrap();
    let left = machine.left(Kept::Nothing, Kept::Nothing);
    assert!(left.contains_key(&newest) && !left.contains_key(&unknown), "{:?}", left.keys());
    member.stop().await;
}

#[tokio::test]
async fn crash_simulating_disk_provides_only_contract_guarantees() {
    let empty = Tree::from([(PathBuf::from("/data"), None)]);
    contract::every_sentence_holds(&Machine::with(&empty)).await;
    for (kept, is_kept) in [(Kept::Nothing, false), (Kept::All, true)] {
        let machine = Machine::with(&empty);
        let left = contract::what_was_synced_survives(&machine, || machine.crash(kept)).await;
        let expected = contract::Left {
            new_name: is_kept,
            renamed: is_kept,
            removed: !is_kept,
            first_sector: is_kept,
            second_sector: is_kept,
        };
        assert_eq!(left, expected);
    }
}
