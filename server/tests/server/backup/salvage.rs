//! A lone member and its archive under every small fault.
//!
//! The sweep removes and truncates each file and damages each of its sectors. By default it takes every eleventh case;
//! `DETCD_SWEEP=all` takes all, and `DETCD_SWEEP=N` case N.

use super::Archive;
use crate::on_call::{ctl, ctl_json, run};
use detcd::pb;
use detcd_engine::random::Random;
use detcd_testkit::{Cluster, detcd, local_range, put};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const SECTOR_BYTES: usize = 4096;
const VALUE_BYTES: usize = 700;

/// Each key's mod revision, version, lease and value.
type Keys = BTreeMap<String, (i64, i64, i64, Vec<u8>)>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Remove,
    /// A small index run can be restored from its parity file alone.
    RemoveWithParity,
    Truncate,
    Sector(usize),
}

impl Fault {
    fn apply(self, path: &Path) {
        let Ok(file) = fs::File::options().write(true).open(path) else { return };
        let bytes = fs::read(path).unwrap();
        match self {
            Fault::Remove => fs::remove_file(path).unwrap(),
            Fault::RemoveWithParity => {
                [path.to_owned(), path.with_extension("par")]
                    .iter()
                    .for_each(|path| Fault::Remove.apply(path));
            }
            Fault::Truncate => {
                file.set_len(bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 / 2).unwrap();
            }
            Fault::Sector(number) => {
                let length = bytes.chunks(SECTOR_BYTES).nth(number).map_or(0, <[u8]>::len);
                file.write_all_at(&vec![0xa5; length], (number * SECTOR_BYTES) as u64).unwrap();
            }
        }
    }
}

fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let files = paths.into_iter().flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] });
    // `snap/db` is a socket.
    files.filter(|path| path.is_file()).collect()
}

/// The selected faults of all files in a directory, with their numbers.
fn cases(dir: &Path) -> Vec<(usize, (PathBuf, Fault))> {
    let of_file = |path: PathBuf| {
        let bytes = fs::read(&path).unwrap();
        let used =
            bytes.chunks(SECTOR_BYTES).enumerate().filter(|(_, sector)| sector.iter().any(|byte| *byte != 0));
        let faults =
            [Fault::Remove, Fault::Truncate].into_iter().chain(used.map(|(at, _)| Fault::Sector(at)));
        let faults = faults
            .chain(path.extension().is_some_and(|found| found == "idx").then_some(Fault::RemoveWithParity));
        Vec::from_iter(faults.map(|fault| (path.clone(), fault)))
    };
    let selection = std::env::var("DETCD_SWEEP");
    let is_selected = |number: usize| match selection.as_deref() {
        Ok("all") => true,
        Ok(one) => number == one.parse::<usize>().unwrap(),
        Err(_) => number.is_multiple_of(11),
    };
    files_in(dir)
        .into_iter()
        .flat_map(of_file)
        .enumerate()
        .filter(|(number, _)| is_selected(*number))
        .collect()
}

fn copy(from: &Path, to: &Path) {
    _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

async fn keys(cluster: &Cluster) -> Keys {
    let kvs = cluster.members[0].kv().range(local_range("key/")).await.unwrap().into_inner().kvs;
    let key = |kv: &detcd::wire::KeyValue| String::from_utf8(kv.key().to_vec()).unwrap();
    kvs.iter()
        .map(|kv| (key(kv), (kv.mod_revision(), kv.version(), kv.lease(), kv.value().to_vec())))
        .collect()
}

/// A killed member with several checkpoints and a log, and an archive that ends before its last writes.
struct Scene {
    cluster: Cluster,
    archive: Archive,
    archived_revision: i64,
    history: BTreeMap<i64, Keys>,
}

impl Scene {
    async fn new(writes: u64, archived_writes: u64, has_leases: bool) -> Scene {
        let cluster = Cluster::alone(&["--snapshot-count=15", "--unsafe-no-fsync"]).await;
        let (mut archive, mut random, mut kv) = (Archive::local(), Random::new(7), cluster.members[0].kv());
        let (mut history, mut archived_revision) = (BTreeMap::from([(1, Keys::new())]), 0);
        archive.start(&cluster, &[]);
        archive.reaches(1).await;
        for number in 1..=writes {
            let key = format!("key/{:02}", random.below(30));
            let value = Vec::from_iter((0..VALUE_BYTES).map(|_| random.below(256) as u8));
            match random.below(8) {
                0 => _ = ctl(&cluster, &format!("del {key}")).unwrap(),
                1 if has_leases => {
                    let lease = ctl_json(&cluster, "lease grant 9000")["ID"].as_i64().unwrap();
                    kv.put(pb::PutRequest { lease, ..put(key, value) }).await.unwrap();
                }
                // It fails if the key is absent.
                2 => _ = kv.put(pb::PutRequest { ignore_value: true, ..put(key, "") }).await,
                _ => _ = kv.put(put(key, value)).await.unwrap(),
            }
            let revision = cluster.members[0].revision().await;
            history.insert(revision, keys(&cluster).await);
            if number == writes / 3 || number == archived_writes {
                archive.reaches(revision).await;
                ctl(&cluster, &format!("compact {}", revision - 3)).unwrap();
            }
            if number == archived_writes {
                archived_revision = revision;
                archive.stop();
            }
        }
        let mut scene = Scene { cluster, archive, archived_revision, history };
        scene.cluster.members[0].kill();
        copy(&scene.data_dir(), &scene.pristine());
        scene
    }

    fn data_dir(&self) -> PathBuf {
        self.cluster.members[0].data_dir.clone()
    }

    fn pristine(&self) -> PathBuf {
        self.archive.dir.path().join("pristine")
    }

    fn salvage(&self, uses_archive: bool) -> Result<String, String> {
        let archive = ["--archive", &self.archive.location];
        let flags = &archive[..if uses_archive { 2 } else { 0 }];
        run(detcd().args(["util", "salvage", "--data-dir"]).arg(self.data_dir()).args(flags))
    }

    async fn start(&mut self) {
        self.cluster.members[0].start();
        self.cluster.members[0].ready().await;
    }

    /// Starts the member, and asserts that it has lost only what the report lists. Returns whether that is anything.
    async fn check(&mut self, report: &str, uses_archive: bool, case: &str) -> bool {
        self.start().await;
        let (mut found, context) = (keys(&self.cluster).await, format!("{case}\n{report}"));
        self.cluster.members[0].kv().put(put("other", "")).await.unwrap();
        self.cluster.members[0].kill();
        let number_after = |text: &str| {
            let digits = report.split_once(text)?.1.split([',', ':', ' ', '\n']).next()?;
            Some(digits.parse::<i64>().unwrap())
        };
        let (end, gap) =
            (number_after("lost any writes after revision "), number_after("lost changes of revisions "));
        let end = end.or(number_after("invalid record after revision "));
        let (_, expected) = self.history.range(..=end.unwrap_or(i64::MAX)).next_back().unwrap();
        let is_listed = |key: &str| report.contains(&format!("lost key \"{key}\""));
        let is_archived = |revision: i64| uses_archive && revision <= self.archived_revision;
        assert!(!end.is_some_and(|end| is_archived(end + 1)) && !gap.is_some_and(is_archived), "{context}");
        for (key, version) in expected {
            let has_survived = found.remove(key).as_ref() == Some(version);
            let is_excused = is_listed(key) || gap.is_some_and(|first| version.0 >= first);
            assert!(has_survived || is_excused && !is_archived(version.0), "{key} is lost; {context}");
        }
        assert!(found.is_empty() || gap.is_some(), "{:?} came back; {context}", found.keys());
        end.or(gap).is_some() || report.contains("lost key")
    }
}

async fn sweep(is_running: bool) {
    let mut scene = Scene::new(84, 70, true).await;
    for (number, (path, fault)) in cases(&scene.data_dir()) {
        let case = format!(
            "{fault:?} in {}; replay: DETCD_SWEEP={number} cargo test --test server backup::salvage",
            path.display()
        );
        let is_in = |extension: &str| path.extension().is_some_and(|found| found == extension);
        for uses_archive in [false, true] {
            copy(&scene.pristine(), &scene.data_dir());
            if is_running {
                scene.start().await;
            }
            fault.apply(&path);
            if is_running {
                scene.cluster.members[0].ask_to_stop();
                scene.cluster.members[0].ended().await;
            }
            let report = scene.salvage(uses_archive).unwrap_or_else(|error| panic!("{error}\n{case}"));
            let has_lost = scene.check(&report, uses_archive, &case).await;
            let is_redundant = is_in("par")
                || is_in("snap")
                || is_in("idx") && fault != Fault::RemoveWithParity
                || is_running && !is_in("val");
            assert!(!(has_lost && is_redundant), "{case}\n{report}");
            let lost_keys_max =
                if matches!(fault, Fault::Sector(_)) { SECTOR_BYTES / VALUE_BYTES + 2 } else { 30 };
            assert!(report.matches("lost key").count() <= lost_keys_max, "{case}\n{report}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fault_in_stopped_member_loses_only_reported_data() {
    sweep(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fault_in_running_member_loses_only_reported_data() {
    sweep(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_archive_restores_correctly_or_fails_verification() {
    let scene = Scene::new(20, 20, true).await;
    let (location, saved) = (PathBuf::from(&scene.archive.location), scene.archive.dir.path().join("saved"));
    copy(&location, &saved);
    for (number, (path, fault)) in cases(&location) {
        let case = format!(
            "{fault:?} in {}; replay: DETCD_SWEEP={number} cargo test --test server backup::salvage",
            path.display()
        );
        copy(&saved, &location);
        fault.apply(&path);
        let is_verified = scene.archive.command(&["backup", "verify"]).is_ok();
        let Ok(mut restored) = scene.archive.restore(&[]) else {
            assert!(!is_verified, "{case}");
            continue;
        };
        restored.start_all();
        restored.members[0].has_logged("ready to serve client requests").await;
        assert!(keys(&restored).await == scene.history[&restored.members[0].revision().await], "{case}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn current_archive_recovers_all_values_and_index_runs() {
    let mut scene = Scene::new(50, 50, false).await;
    for extensions in [&["val"][..], &["idx", "par"], &["val", "idx", "par"]] {
        copy(&scene.pristine(), &scene.data_dir());
        for path in files_in(&scene.data_dir()) {
            if path.extension().is_some_and(|found| extensions.iter().any(|wanted| found == *wanted)) {
                Fault::Remove.apply(&path);
            }
        }
        let report = scene.salvage(true).unwrap();
        let revision = scene.archived_revision;
        assert!(report.ends_with(&format!("nothing is lost, and the revision is {revision}\n")), "{report}");
        assert!(scene.salvage(false).unwrap().starts_with("nothing is lost"));
        assert!(!scene.check(&report, true, "all files").await);
    }
    scene.start().await;
    ctl(&scene.cluster, &format!("get key/00 --keys-only --rev {}", scene.archived_revision - 3)).unwrap();
    scene.archive.start(&scene.cluster, &[]);
    scene.archive.reaches(scene.archived_revision + 1).await;
    assert_eq!(scene.archive.metric("detcd_backup_gaps_total"), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn later_writes_are_kept_when_archive_starts_after_checkpoint() {
    let (mut cluster, mut archive) = (Cluster::alone(&["--snapshot-count=20"]).await, Archive::local());
    let data_dir = cluster.members[0].data_dir.clone();
    let indexes = || {
        files_in(&data_dir).into_iter().filter(|path| path.extension().is_some_and(|found| found == "idx"))
    };
    let mut revision = 1;
    while indexes().count() == 0 {
        revision += 1;
        ctl(&cluster, &format!("put key/{revision} old")).unwrap();
    }
    // Without the index the delete makes no revision, so the log's revisions cannot be counted.
    for line in ["del key/2", "put key/3 archived", &format!("compact {}", revision + 2)] {
        ctl(&cluster, line).unwrap();
    }
    archive.start(&cluster, &[]);
    archive.reaches(revision + 2).await;
    archive.stop();
    for line in ["put key/4 newer", "del key/5", "put key/new newer"] {
        ctl(&cluster, line).unwrap();
    }
    let expected = keys(&cluster).await;
    cluster.members[0].kill();
    indexes().for_each(|path| Fault::RemoveWithParity.apply(&path));
    let report = archive.command(&["util", "salvage", "--data-dir", data_dir.to_str().unwrap()]).unwrap();
    cluster.members[0].start();
    cluster.members[0].ready().await;
    assert_eq!(keys(&cluster).await, expected, "{report}");
}

/// A member that is too young for a regular checkpoint, and an archive of the first 40 of its 60 keys.
async fn young_scene(is_killed: bool) -> (Scene, Keys) {
    let (mut cluster, mut archive) = (Cluster::alone(&[]).await, Archive::local());
    archive.start(&cluster, &[]);
    for number in 1..=60 {
        cluster.members[0]
            .kv()
            .put(put(format!("key/{number:02}"), vec![number; VALUE_BYTES]))
            .await
            .unwrap();
        if number == 40 {
            archive.reaches(41).await;
            archive.stop();
        }
    }
    let expected = keys(&cluster).await;
    if is_killed {
        cluster.members[0].kill();
    } else {
        cluster.members[0].ask_to_stop();
        cluster.members[0].ended().await;
    }
    let scene =
        Scene { cluster, archive, archived_revision: 41, history: BTreeMap::from([(61, expected.clone())]) };
    copy(&scene.data_dir(), &scene.pristine());
    (scene, expected)
}

fn files_of(dir: &Path, extension: &str) -> Vec<PathBuf> {
    files_in(dir)
        .into_iter()
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_sector_in_manifest_or_closed_wal_loses_nothing() {
    for (is_killed, extension, sectors) in [(true, "snap", &[0][..]), (false, "wal", &[0, 5])] {
        let (mut scene, _) = young_scene(is_killed).await;
        for path in files_of(&scene.data_dir(), extension) {
            for sector in sectors {
                copy(&scene.pristine(), &scene.data_dir());
                Fault::Sector(*sector).apply(&path);
                let (report, case) =
                    (scene.salvage(false).unwrap(), format!("sector {sector} of {}", path.display()));
                assert!(report.contains("nothing is lost"), "{case}\n{report}");
                assert!(!scene.check(&report, false, &case).await);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn skipping_lost_entries_loses_only_writes_in_bad_sector() {
    let (mut scene, expected) = young_scene(true).await;
    let (data_dir, location) = (scene.data_dir(), scene.archive.location.clone());
    let salvage =
        |flags: &[&str]| run(detcd().args(["util", "salvage", "--data-dir"]).arg(&data_dir).args(flags));
    for (sector, uses_archive) in [(0, false), (3, false), (3, true)] {
        copy(&scene.pristine(), &data_dir);
        Fault::Sector(sector).apply(&files_of(&data_dir, "wal")[0]);
        let preview = salvage(&["--dry-run"]).unwrap();
        assert!(
            preview.contains("--skip-lost-entries") && preview.contains("authentication is DISABLED"),
            "{preview}"
        );
        let report =
            salvage(&["--skip-lost-entries", "--archive", &location][..if uses_archive { 3 } else { 1 }])
                .unwrap();
        assert!(report.contains("lost some writes after revision"), "{report}");
        scene.start().await;
        let found = keys(&scene.cluster).await;
        scene.cluster.members[0].kill();
        assert!(found.iter().all(|(key, version)| version.3 == expected[key].3), "{report}");
        assert!(expected.len() - found.len() <= SECTOR_BYTES / VALUE_BYTES + 2, "{report}");
        assert_eq!(found == expected, uses_archive, "{report}");
    }
    fs::remove_dir_all(data_dir.join("member/wal")).unwrap();
    assert!(salvage(&[]).unwrap_err().contains("create it empty"));
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_of_last_archived_write_preserves_earlier_writes() {
    let (mut scene, _) = young_scene(true).await;
    scene.start().await;
    scene.cluster.members[0].kv().put(put("key/40", vec![40; VALUE_BYTES])).await.unwrap();
    scene.cluster.members[0].kill();
    let data_dir = scene.data_dir();
    let segment = files_of(&data_dir, "wal").into_iter().min().unwrap();
    let offset = fs::read(&segment).unwrap().windows(6).position(|bytes| bytes == b"key/40").unwrap();
    Fault::Sector(offset / SECTOR_BYTES).apply(&segment);
    let command = ["util", "salvage", "--skip-lost-entries", "--data-dir", data_dir.to_str().unwrap()];
    let report = scene.archive.command(&command).unwrap();
    scene.start().await;
    assert!(60 - keys(&scene.cluster).await.len() <= SECTOR_BYTES / VALUE_BYTES + 2, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_modifies_no_files() {
    let scene = Scene::new(40, 40, false).await;
    let contents = || {
        Vec::from_iter(files_in(&scene.data_dir()).into_iter().map(|path| (fs::read(&path).unwrap(), path)))
    };
    for (_, path) in
        contents().iter().filter(|(_, path)| path.extension().is_some_and(|found| found == "idx"))
    {
        Fault::Remove.apply(path);
    }
    let before = contents();
    scene
        .archive
        .command(&["util", "salvage", "--dry-run", "--data-dir", scene.data_dir().to_str().unwrap()])
        .unwrap();
    assert!(contents() == before);
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_rejects_archive_of_another_member() {
    let (mut scene, other) = (Scene::new(20, 20, false).await, Scene::new(30, 30, false).await);
    scene.archive.location.clone_from(&other.archive.location);
    assert!(scene.salvage(true).unwrap_err().contains("is not of the member"));
}

#[tokio::test(flavor = "multi_thread")]
async fn archiver_rejects_diverged_history_with_same_last_writes() {
    let key_dir = tempfile::tempdir().unwrap();
    let public_key = run(detcd().args(["backup", "keygen"]).arg(key_dir.path().join("key"))).unwrap();
    let encrypted = format!("--encrypt-to={}", public_key.trim());
    // The last changes overwrite the difference, or a compaction hides it.
    for (flags, last_key, compacts) in [(&[][..], "a", false), (&[encrypted.as_str()], "b", true)] {
        let (mut cluster, mut archive) = (Cluster::alone(&[]).await, Archive::local());
        let (data_dir, saved) = (cluster.members[0].data_dir.clone(), archive.dir.path().join("saved"));
        cluster.members[0].kill();
        copy(&data_dir, &saved);
        for value in ["rolled-back", "kept"] {
            copy(&saved, &data_dir);
            cluster.members[0].start();
            cluster.members[0].ready().await;
            for line in [format!("put a {value}"), format!("put {last_key} x"), format!("put {last_key} x")] {
                ctl(&cluster, &line).unwrap();
            }
            if value == "kept" && compacts {
                ctl(&cluster, "compact 3").unwrap();
            }
            archive.start(&cluster, flags);
            if value == "kept" {
                archive.fails_with("differ at or before revision 4");
            } else {
                archive.reaches(4).await;
                archive.stop();
            }
            cluster.members[0].kill();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_saves_keys_before_exit_on_wal_directory_loss() {
    for is_written_to in [false, true] {
        let (mut scene, expected) = young_scene(true).await;
        let wal = scene.data_dir().join("member/wal");
        scene.start().await;
        fs::remove_dir_all(&wal).unwrap();
        if is_written_to {
            scene.cluster.members[0].kv().put(put("other", "")).await.unwrap_err();
        }
        assert!(!scene.cluster.members[0].ended().await.success());
        fs::create_dir(&wal).unwrap();
        let report = scene.salvage(false).unwrap();
        scene.start().await;
        assert!(keys(&scene.cluster).await == expected, "{report}");
    }
}
