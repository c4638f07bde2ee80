//! Writing a copy over another directory of the same member equals restoring it into an empty one.

use super::identity::Recording;
use super::power::{Kept, Machine, Tree};
use super::recovery::{Keys, config_in, deps_on};
use detcd::member::{self, Member, MemberConfig, StartError};
use detcd_engine::random::Random;
use std::path::{Path, PathBuf};
use std::sync::Arc;

async fn start(machine: &Machine, seed: u64) -> Result<Member, StartError> {
    let config = MemberConfig { wal_segment_bytes: 4096, ..config_in(Path::new("/data")) };
    member::start(config, deps_on(machine.boot(), Arc::new(Recording::default())), seed).await
}

/// The directory after this many further writes: just before a clean stop, and after it.
async fn continued(tree: &Tree, count: u64, seed: u64) -> [Tree; 2] {
    let machine = Machine::with(tree);
    let member = start(&machine, seed).await.unwrap();
    let keys = Keys::of(&member).await;
    for number in 0..count {
        keys.put(format!("key {}", number % 10), &format!("{seed:x}").repeat(8)).await;
        if number % 25 == 24 {
            keys.compact().await;
        }
    }
    let running = machine.left(Kept::All, Kept::All);
    member.stop().await;
    [running, machine.left(Kept::All, Kept::All)]
}

/// The revision and the hash of the state.
async fn served(machine: &Machine) -> Result<(i64, u128), String> {
    let member = start(machine, 7).await.map_err(|error| error.to_string())?;
    let keys = Keys::of(&member).await;
    keys.count().await;
    let state = member.peer_inbox().inspect().await.unwrap();
    member.stop().await;
    Ok((state.revision, state.state_hash))
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "wal")
}

fn written_over(copy: &Tree, other: &Tree) -> Tree {
    other.clone().into_iter().chain(copy.clone()).collect()
}

/// The files that are needed to read the history of `mixed`, but are neither in `copy` nor anywhere in `left`.
fn lost(mixed: &Tree, copy: &Tree, left: &Tree) -> Vec<PathBuf> {
    let is_kept = |path: &Path, bytes| {
        left.iter().any(|(other, kept)| other.file_name() == path.file_name() && kept == bytes)
    };
    let lost = mixed
        .iter()
        .filter(|(path, bytes)| is_segment(path) && !copy.contains_key(*path) && !is_kept(path, *bytes));
    lost.map(|(path, _)| path.clone()).collect()
}

#[tokio::test]
async fn copy_starts_over_its_ancestors_descendants_and_forks() {
    for seed in 0..std::env::var("OVERWRITE_SEEDS").map_or(4, |count| count.parse().unwrap()) {
        let mut random = Random::new(seed);
        let mut directories = vec![continued(&Tree::new(), 1, seed).await];
        for _ in 0..4 {
            let parent =
                &directories[random.below(directories.len() as u64) as usize][random.below(2) as usize];
            let count = random.below(8).pow(2) * 3;
            directories.push(continued(parent, count, random.below(u64::MAX)).await);
        }
        for (from, copy) in directories.as_flattened().iter().enumerate() {
            // Later segments continue the full one of a running member, so the result is a valid later directory.
            if from % 2 == 0 && is_last_segment_full(copy).await {
                continue;
            }
            let expected = served(&Machine::with(copy)).await.unwrap();
            for (to, other) in directories.as_flattened().iter().enumerate() {
                let machine = Machine::with(&written_over(copy, other));
                let replay = format!(
                    "{from} over {to}; replay: OVERWRITE_SEEDS={} cargo test --test server copy_starts_over",
                    seed + 1
                );
                assert_eq!(served(&machine).await, Ok(expected), "{replay}");
                assert_eq!(served(&machine).await.map(|state| state.0), Ok(expected.0), "{replay}");
            }
        }
    }
}

async fn is_last_segment_full(tree: &Tree) -> bool {
    let (last, bytes) = tree.iter().rfind(|(path, _)| is_segment(path)).unwrap();
    let [restarted, _] = continued(tree, 0, 0).await;
    restarted.get(last) == Some(bytes)
}

#[tokio::test]
async fn only_the_conditions_of_the_copy_remain() {
    let (older, newer) = older_and_newer().await;
    for name in ["removed", "duplicate", "conflict", "lost-entries", "alarm-due", "diverged"] {
        let marker = Path::new("/data/member").join(name);
        let mut mixed = written_over(&older, &newer);
        mixed.insert(marker.clone(), Some(Vec::new()));
        let machine = Machine::with(&mixed);
        assert_eq!(served(&machine).await, served(&Machine::with(&older)).await, "{name}");
        assert!(!machine.left(Kept::All, Kept::All).contains_key(&marker), "{name}");
    }
    for name in ["removed", "duplicate"] {
        let mut mixed = written_over(&older, &newer);
        mixed.insert(Path::new("/data/member").join(name), Some(Vec::new()));
        let inventory = mixed.get_mut(Path::new("/data/member/inventory")).unwrap().as_mut().unwrap();
        inventory.splice(..0, format!("{name}\n").into_bytes());
        assert!(served(&Machine::with(&mixed)).await.is_err(), "{name}");
    }
}

#[tokio::test]
async fn wrong_extent_removes_no_linked_segment() {
    let [running, _] = continued(&Tree::new(), 20, u64::MAX).await;
    let expected = served(&Machine::with(&running)).await.unwrap();
    let meta = running[Path::new("/data/member/meta")].as_ref().unwrap();
    assert!(
        running.contains_key(Path::new("/data/member/wal/0000000000000002.wal")),
        "{:#?}",
        running.keys()
    );
    for (first, last) in (0..5).flat_map(|first| (0..5).map(move |last| (first, last))) {
        let mut tree = running.clone();
        let text = [format!("running {first:016x}-{last:016x}-0-0\n").as_bytes(), meta].concat();
        tree.insert("/data/member/inventory".into(), Some(text));
        let machine = Machine::with(&tree);
        assert_eq!(served(&machine).await, Ok(expected), "{first}-{last}");
        let left = machine.left(Kept::All, Kept::All);
        assert!(!left.keys().any(|path| path.to_string_lossy().contains("replaced")), "{first}-{last}");
    }
}

#[tokio::test]
async fn copy_taken_while_a_segment_begins_starts_over_its_later_directory() {
    let [mut older, _] = continued(&Tree::new(), 20, u64::MAX).await;
    let last = older.keys().filter(|path| is_segment(path)).count();
    let [_, newer] = continued(&older, 100, 2).await;
    assert!(newer.keys().any(|path| is_segment(path) && !older.contains_key(path)));
    let meta = older[Path::new("/data/member/meta")].as_ref().unwrap();
    let text = [format!("running 1-{:x}-0-0\n", last - 1).as_bytes(), meta].concat();
    older.insert("/data/member/inventory".into(), Some(text));
    let expected = served(&Machine::with(&older)).await.unwrap();
    assert_eq!(served(&Machine::with(&written_over(&older, &newer))).await, Ok(expected));
}

#[tokio::test]
async fn killed_member_still_detects_a_wal_that_ends_before_its_last_stop() {
    let [early, stopped] = continued(&Tree::new(), 1, 1).await;
    let [_, stopped] = continued(&stopped, 1, 2).await;
    let [mut killed, _] = continued(&stopped, 1, 3).await;
    killed.extend(early.into_iter().filter(|(path, _)| is_segment(path)));
    let error = served(&Machine::with(&killed)).await.unwrap_err();
    assert!(error.contains("had been synced when the member stopped"), "{error}");
}

/// A copy, and the same directory some segments later.
async fn older_and_newer() -> (Tree, Tree) {
    let [_, older] = continued(&Tree::new(), 3, 1).await;
    let [_, newer] = continued(&older, 60, 2).await;
    assert!(newer.contains_key(Path::new("/data/member/wal/0000000000000002.wal")), "{:#?}", newer.keys());
    (older, newer)
}

#[tokio::test]
async fn interrupted_start_loses_neither_copy() {
    for older in continued(&Tree::new(), 3, 1).await {
        let [_, newer] = continued(&older, 60, 2).await;
        let (mixed, expected) = (written_over(&older, &newer), served(&Machine::with(&older)).await.unwrap());
        let machine = Machine::with(&mixed);
        machine.remember();
        served(&machine).await.unwrap();
        let interrupted = machine.left_at_any_time();
        assert!(interrupted.len() > 10);
        for left in interrupted.keys() {
            let resumed = Machine::with(left);
            assert_eq!(served(&resumed).await.map(|state| state.0), Ok(expected.0), "{:#?}", left.keys());
            assert_eq!(lost(&mixed, &older, &resumed.left(Kept::All, Kept::All)), [] as [PathBuf; 0]);
        }
    }
}

#[tokio::test]
async fn ancestor_is_saved_only_if_newer_copy_is_damaged() {
    let [_, older] = continued(&Tree::new(), 20, u64::MAX - 1).await;
    let [_, newer] = continued(&older, 60, u64::MAX).await;
    let has_extension = |path: &Path, wanted: &str| path.extension().is_some_and(|end| end == wanted);
    let saved = |mixed: Tree| async move {
        let machine = Machine::with(&mixed);
        _ = served(&machine).await;
        let left = machine.left(Kept::All, Kept::All).into_iter();
        Tree::from_iter(left.filter_map(|(path, bytes)| {
            let mut parts = path.strip_prefix("/data").ok()?.iter();
            let is_saved = parts.next()?.to_str()?.starts_with("replaced-boot-");
            is_saved.then(|| (Path::new("/data").join(PathBuf::from_iter(parts)), bytes))
        }))
    };
    let checkpoint = older.keys().rfind(|path| has_extension(path, "snap")).unwrap();
    assert!(!saved(written_over(&newer, &older)).await.contains_key(checkpoint));
    for extension in ["val", "idx"] {
        let path = newer.keys().rfind(|path| has_extension(path, extension)).unwrap();
        let mut flipped = newer[path].clone().unwrap();
        flipped[..64].iter_mut().for_each(|byte| *byte = !*byte);
        for bytes in [None, Some(Vec::new()), Some(flipped)] {
            let mut mixed = written_over(&newer, &older);
            let length = bytes.as_ref().map(Vec::len);
            match bytes {
                Some(bytes) => mixed.insert(path.clone(), Some(bytes)),
                None => mixed.remove(path),
            };
            let saved = saved(mixed).await;
            assert_eq!(saved.get(checkpoint), older.get(checkpoint), "{}, {length:?} bytes", path.display());
        }
    }
}

#[tokio::test]
async fn incomplete_copy_removes_nothing() {
    let (older, newer) = older_and_newer().await;
    let first = PathBuf::from("/data/member/wal/0000000000000001.wal");
    let manifest =
        older.keys().find(|path| path.extension().is_some_and(|extension| extension == "snap")).unwrap();
    let [_, between] = continued(&older, 1, 3).await;
    let inventory = PathBuf::from("/data/member/inventory");
    let text = older[&inventory].as_ref().unwrap();
    let meta = PathBuf::from("/data/member/meta");
    for (path, bytes) in [
        (&first, between[&first].clone()),
        (manifest, None),
        (&meta, newer[&meta].clone()),
        (&inventory, Some(text[..text.len() - 1].to_vec())),
        (&inventory, None),
    ] {
        let mut mixed = written_over(&older, &newer);
        match bytes {
            Some(bytes) => mixed.insert(path.clone(), Some(bytes)),
            None => mixed.remove(path),
        };
        let machine = Machine::with(&mixed);
        assert!(served(&machine).await.is_err(), "{}", path.display());
        let left = machine.left(Kept::All, Kept::All);
        let is_data = |path: &&PathBuf| path.extension().is_some_and(|end| end == "wal" || end == "snap");
        assert!(mixed.keys().filter(is_data).eq(left.keys().filter(is_data)), "{}", path.display());
    }
}
