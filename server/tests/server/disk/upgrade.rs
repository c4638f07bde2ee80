//! The migration from b3f1ceb under power failures, disk errors and corruption.

use super::files;
use super::identity::Recording;
use super::power::{Kept, Machine, Tree};
use super::recovery::{config_in, deps_on};
use crate::releases::fixture;
use detcd::member;
use detcd::peer::Inspection;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

const SEGMENT: &str = "/data/member/wal/0000000000000001.wal";

/// One member of three. Without a quorum it writes nothing after the migration.
fn released(name: &str) -> Tree {
    let fixture = fixture("b3f1ceb");
    let mut tree = Tree::from([("/data".into(), None)]);
    for (dir, ending) in [("member", "meta"), ("member/wal", ".wal"), ("member/snap", ".snap")] {
        let (from, to) = (fixture.path().join("three").join(name).join(dir), Path::new("/data").join(dir));
        for file in files(&from, ending) {
            // The rest of the 64 MiB segment is zeros.
            let mut bytes = Vec::new();
            std::fs::File::open(from.join(&file)).unwrap().take(256 * 1024).read_to_end(&mut bytes).unwrap();
            tree.insert(to.join(file), Some(bytes));
        }
        tree.insert(to, None);
    }
    tree
}

async fn start(machine: &Machine) -> Result<Inspection, String> {
    let deps = deps_on(machine.boot(), Arc::new(Recording::default()));
    let member =
        member::start(config_in(Path::new("/data")), deps, 7).await.map_err(|error| error.to_string())?;
    let inspection = member.peer_inbox().inspect().await.unwrap();
    member.stop().await;
    Ok(inspection)
}

#[tokio::test]
async fn interrupted_migration_resumes_with_same_result() {
    let tree = released("m1");
    let machine = Machine::with(&tree);
    machine.remember();
    let expected = start(&machine).await.unwrap();
    let migrated = Path::new("/data/member/wal/0000000000000002.wal");
    let mut interrupted: Vec<Tree> = machine.left_at_any_time().into_keys().collect();
    assert!(interrupted.len() > 10 && expected.revision > 20, "{} crashes, {expected:?}", interrupted.len());
    for call in 0..machine.calls().len() {
        let failing = Machine::with(&tree);
        failing.fail_at(call);
        drop(start(&failing).await);
        interrupted.push(failing.left(Kept::All, Kept::Nothing));
    }
    for left in interrupted {
        let resumed = Machine::with(&left);
        assert_eq!(start(&resumed).await, Ok(expected), "{:#?}", left.keys());
        assert!(resumed.read(migrated) == machine.read(migrated) && !resumed.holds(Path::new(SEGMENT)));
    }
}

#[tokio::test]
async fn corruption_or_full_disk_leaves_old_files_unchanged() {
    let snapshot = "/data/member/snap/0000000000000001-0000000000000001.snap";
    for (file, offset) in
        [(SEGMENT, Some(50)), (SEGMENT, Some(500)), (snapshot, Some(50)), ("upgrade.wal.tmp", None)]
    {
        let mut tree = released("m2");
        if let Some(offset) = offset {
            tree.get_mut(Path::new(file)).unwrap().as_mut().unwrap()[offset] ^= 1;
        }
        let machine = Machine::with(&tree);
        machine.has_room_for(offset.is_none().then(|| tree.values().flatten().map(Vec::len).sum()));
        let error = start(&machine).await.unwrap_err();
        assert!(error.contains(file), "{error}");
        let left = machine.left(Kept::All, Kept::All);
        assert!(tree.iter().all(|(path, bytes)| left.get(path) == Some(bytes)), "{error}");
    }
}

#[tokio::test]
async fn torn_tail_and_corrupt_newest_snapshot_lose_no_data() {
    let mut tree = released("m2");
    let expected = start(&Machine::with(&tree)).await.unwrap();
    tree.insert(
        "/data/member/snap/0000000000000014-0000000000000002.snap".into(),
        Some(b"DETCDSNP".to_vec()),
    );
    *tree.get_mut(Path::new(SEGMENT)).unwrap().as_mut().unwrap().last_mut().unwrap() = 1;
    assert_eq!(start(&Machine::with(&tree)).await, Ok(expected));
}

#[tokio::test]
async fn snapshot_ahead_of_wal_is_adopted_on_upgrade() {
    let mut tree = released("m1");
    tree.get_mut(Path::new(SEGMENT)).unwrap().as_mut().unwrap()[200..].fill(0);
    let Inspection { applied: (index, term), term: current_term, .. } =
        start(&Machine::with(&tree)).await.unwrap();
    let newest = tree.keys().rfind(|path| path.starts_with("/data/member/snap")).unwrap();
    assert!(newest.ends_with(format!("{index:016x}-{term:016x}.snap")) && current_term == term);
}
