//! Corrupt, missing and foreign objects, and archives of earlier releases.

use super::{Archive, value};
use crate::on_call::ctl;
use detcd_testkit::Cluster;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

impl Archive {
    /// One snapshot, and a segment for each of three puts.
    async fn of(source: &Cluster) -> Archive {
        let mut archive = Archive::local();
        archive.start(source, &[]);
        for revision in 2..=4 {
            archive.reaches(revision - 1).await;
            ctl(source, &format!("put key {revision}")).unwrap();
        }
        archive.stop();
        archive
    }

    pub(super) fn files(&self, dir: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(Path::new(&self.location).join("chains/000001").join(dir)).unwrap();
        let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
        files.sort();
        files
    }
}

fn flip_a_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_missing_or_foreign_object_fails_restore() {
    let (archive, other) =
        (Archive::of(&Cluster::alone(&[]).await).await, Archive::of(&Cluster::alone(&[]).await).await);
    for dir in ["log", "snapshots"] {
        // The first segment only opens the chain.
        let files: Vec<_> = archive
            .files(dir)
            .into_iter()
            .zip(other.files(dir))
            .skip(usize::from(dir == "log"))
            .take(4)
            .collect();
        for (file, foreign) in &files {
            let (intact, name) = (fs::read(file).unwrap(), file.file_name().unwrap().to_str().unwrap());
            let damages: [&dyn Fn(); 4] = [
                &|| flip_a_bit(file),
                &|| fs::write(file, &intact[..intact.len() - 1]).unwrap(),
                &|| _ = fs::copy(foreign, file).unwrap(),
                &|| fs::remove_file(file).unwrap(),
            ];
            for (kind, damage) in damages.iter().enumerate() {
                damage();
                // A lost last segment looks like an archiver that stopped earlier.
                if kind != 3 || archive.files("log").last() > Some(file) || dir == "snapshots" {
                    archive.assert_restore_fails(
                        &[],
                        if name.ends_with("manifest") { "nothing was written" } else { name },
                    );
                    assert!(archive.command(&["backup", "verify"]).is_err(), "damage {kind} to {name}");
                }
                fs::write(file, &intact).unwrap();
            }
        }
    }
    flip_a_bit(archive.files("log").last().unwrap());
    let error = archive.restore(&[]).err().unwrap();
    let advice = error.split("--to-revision ").nth(1).unwrap().split(' ').next().unwrap();
    assert_eq!(value(&archive.restored(&["--to-revision", advice]).await, "key"), advice);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_cannot_continue_an_archive() {
    let mut source = Cluster::alone(&[]).await;
    let data_dir = source.members[0].data_dir.clone();
    let copy = data_dir.with_extension("copy");
    source.members[0].kill();
    assert!(std::process::Command::new("cp").arg("-a").args([&data_dir, &copy]).status().unwrap().success());
    source.start_all();
    source.members[0].ready().await;
    let mut archive = Archive::of(&source).await;
    let before = archive.files("log");

    let other = Cluster::alone(&[]).await;
    archive.start(&other, &[]);
    archive.fails_with("not to cluster");

    source.members[0].kill();
    fs::remove_dir_all(&data_dir).unwrap();
    source.start_all();
    archive.start(&source, &[]);
    archive.fails_with("this one was restored or recreated");

    source.members[0].kill();
    fs::remove_dir_all(&data_dir).unwrap();
    fs::rename(&copy, &data_dir).unwrap();
    source.start_all();
    archive.start(&source, &[]);
    archive.fails_with("the cluster has gone back to 1");
    (0..5).for_each(|_| _ = ctl(&source, "put other history").unwrap());
    archive.start(&source, &[]);
    archive.fails_with("differ at or before revision 4");
    assert_eq!(archive.files("log"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_snapshot_is_skipped_and_replaced() {
    let source = Cluster::alone(&[]).await;
    let mut archive = Archive::of(&source).await;
    archive.start(&source, &["--snapshot-interval=10ms"]);
    archive.has_logged("archived a snapshot", 2).await;
    archive.kill();
    let snapshots = archive.files("snapshots");
    flip_a_bit(
        &snapshots.iter().rfind(|file| file.extension().unwrap() == "manifest").unwrap().with_extension("db"),
    );

    assert_eq!(value(&archive.restored(&[]).await, "key"), "4");

    let count = archive.log().matches("archived a snapshot").count();
    archive.start(&source, &["--retention=10ms", "--shorten-retention"]);
    archive.has_logged("is corrupt: checksum mismatch; taking a new snapshot", 1).await;
    archive.has_logged("archived a snapshot", count + 1).await;
    archive.kill();
    assert_eq!(value(&archive.restored(&[]).await, "key"), "4");
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_archive_is_recreated() {
    let (source, mut archive) = (Cluster::alone(&[]).await, Archive::local());
    archive.start(&source, &[]);
    ctl(&source, "put key kept").unwrap();
    archive.reaches(2).await;
    fs::rename(&archive.location, archive.dir.path().join("moved")).unwrap();
    archive.has_logged("archived a snapshot", 2).await;
    assert!(archive.metric("detcd_backup_failures_total").unwrap() > 0);
    assert_eq!(value(&archive.restored(&[]).await, "key"), "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_directory_is_private_and_exclusive() {
    let (source, mut archive) = (Cluster::alone(&[]).await, Archive::local());
    let earlier = Path::new(&archive.location).join("chains/000001/snapshots");
    fs::create_dir_all(&earlier).unwrap();
    for name in ["000000000001.db", "000000000001.db#1"] {
        fs::write(earlier.join(name), "left by a crash").unwrap();
        fs::set_permissions(earlier.join(name), fs::Permissions::from_mode(0o644)).unwrap();
    }
    archive.start(&source, &[]);
    archive.reaches(1).await;
    let error = archive.command(&["backup", "--from", &source.members[0].client_url]).unwrap_err();
    assert!(error.contains("another archiver is running"), "{error}");
    archive.stop();
    assert!(!earlier.join("000000000001.db#1").exists());
    for file in [archive.files("log"), archive.files("snapshots")].concat() {
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600, "{}", file.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_archive_format_restores() {
    let fixtures: [&[u8]; 4] = [
        include_bytes!("../../releases/archive-1.tar.gz"),
        include_bytes!("../../releases/archive-2.tar.gz"),
        include_bytes!("../../releases/archive-2.1.tar.gz"),
        include_bytes!("../../releases/archive-2.2.tar.gz"),
    ];
    for fixture in fixtures {
        let archive = Archive::local();
        tar::Archive::new(flate2::read::GzDecoder::new(fixture)).unpack(archive.dir.path()).unwrap();
        // From format 2 on, the later objects are encrypted.
        let key = archive.dir.path().join("key");
        let identity = format!("--identity={}", key.display());
        let flags: &[&str] = if key.exists() { &[&identity] } else { &[] };
        archive.command(&[&["backup", "verify"], flags].concat()).unwrap();
        assert_eq!(value(&archive.restored(&[&["--to-revision=3"], flags].concat()).await, "key"), "second");
        let latest = archive.restored(flags).await;
        assert_eq!((value(&latest, "key"), value(&latest, "leased")), (String::new(), "held".to_owned()));
        assert_eq!(ctl(&latest, "user list").unwrap(), "ann\n");
        assert!(ctl(&latest, "lease list").unwrap().starts_with("found 1 leases"));
    }
}

/// Release bfecb36e wrote this archive with its clock a day ahead for three seconds, between revisions 2 and 3.
#[tokio::test(flavor = "multi_thread")]
async fn clock_step_in_format_1_fails_restore_by_time() {
    let (archive, fixture) =
        (Archive::local(), &include_bytes!("../../releases/archive-1-clock-step.tar.gz")[..]);
    tar::Archive::new(flate2::read::GzDecoder::new(fixture)).unpack(archive.dir.path()).unwrap();
    let after_revision_3 = fs::read_to_string(archive.dir.path().join("time")).unwrap();
    archive.assert_restore_fails(&["--to-time", &after_revision_3], "its clock was ahead");
    assert_eq!(value(&archive.restored(&[]).await, "key"), "after");
}
