//! One location that outlives restores.

use super::{Archive, now, value};
use crate::on_call::ctl;
use crate::recovery_steps::{recover, replaced, save};
use detcd_testkit::{Cluster, eventually};

async fn put(cluster: &Cluster, archive: &Archive, value: &str) -> i64 {
    let written = eventually("a put", async || ctl(cluster, &format!("put k {value} -w json")).ok()).await;
    let revision =
        serde_json::from_str::<serde_json::Value>(&written).unwrap()["header"]["revision"].as_i64().unwrap();
    archive.reaches(revision).await;
    revision
}

#[tokio::test(flavor = "multi_thread")]
async fn archiver_follows_restores_and_keeps_each_cluster_restorable() {
    let (mut cluster, mut archive) = (Cluster::alone(&[]).await, Archive::anywhere());
    archive.start(&cluster, &["--retention=9d"]);
    let (mut states, file) = (Vec::new(), save(&cluster.members[0]));
    for generation in ["first", "second", "third"] {
        if !states.is_empty() {
            archive.stop();
            cluster.members[0].kill();
            recover(&cluster.members[0], &format!("restore {file}")).unwrap();
            archive.start(&cluster, &[]);
            cluster.members[0].start();
        }
        let revision = put(&cluster, &archive, generation).await;
        states.push((generation, revision, now()));
        put(&cluster, &archive, &format!("{generation}-end")).await;
    }
    archive.stop();
    assert_eq!(archive.log().matches("the cluster was restored; continuing in").count(), 2);
    assert!(
        archive
            .log()
            .lines()
            .filter(|line| line.contains("archiving to"))
            .all(|line| line.contains("keeping 9d"))
    );
    assert_eq!(value(&archive.restored(&[]).await, "k"), "third-end");
    for dir in replaced(&cluster.members[0]) {
        archive.command(&["util", "salvage", "--dry-run", "--data-dir", &dir.display().to_string()]).unwrap();
    }
    for (generation, revision, time) in states {
        assert_eq!(
            value(&archive.restored(&["--to-revision", &revision.to_string()]).await, "k"),
            generation
        );
        assert!(value(&archive.restored(&["--to-time", &time]).await, "k").starts_with(generation));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn trial_cluster_is_not_mistaken_for_successor() {
    let (cluster, mut archive) = (Cluster::alone(&[]).await, Archive::anywhere());
    let mut trial = Cluster::of(1, &[]);
    recover(&trial.members[0], &format!("restore {}", save(&cluster.members[0]))).unwrap();
    trial.start_all();
    // The revision of a recovery counts whole seconds.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    archive.start(&cluster, &[]);
    put(&cluster, &archive, "real").await;
    archive.stop();
    archive.start(&trial, &[]);
    archive.fails_with("where restores find it");

    // As the manual of release 0.1.1 has it.
    let root = archive.location.clone();
    archive.location = format!("{root}/restored-1");
    archive.start(&trial, &[]);
    put(&trial, &archive, "trial").await;
    archive.stop();
    archive.location = root;
    assert_eq!(value(&archive.restored(&[]).await, "k"), "trial");

    archive.start(&cluster, &[]);
    put(&cluster, &archive, "later").await;
    assert_eq!(value(&archive.restored(&[]).await, "k"), "later");

    let mut rival = Archive::local();
    rival.location = format!("{}/restored-1", archive.location);
    rival.start(&trial, &[]);
    put(&trial, &rival, "beside").await;
    archive.assert_restore_fails(&[], "were archived at the same time");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_site_is_not_successor_and_reused_revision_is_ambiguous() {
    let (cluster, mut archive) = (Cluster::alone(&[]).await, Archive::anywhere());
    archive.start(&cluster, &[]);
    let (first, second) = (put(&cluster, &archive, "kept").await, put(&cluster, &archive, "abandoned").await);
    archive.stop();
    let mut elsewhere = Cluster::of(1, &[]);
    recover(&elsewhere.members[0], &format!("restore {}", save(&cluster.members[0]))).unwrap();
    elsewhere.start_all();
    archive.start(&elsewhere, &[]);
    archive.fails_with("where restores find it");

    let (root, restored) =
        (archive.location.clone(), archive.restored(&["--to-revision", &first.to_string()]).await);
    for value in ["x", "y"] {
        ctl(&restored, &format!("put k {value}")).unwrap();
    }
    archive.location = format!("{root}/restored-1");
    archive.start(&restored, &[]);
    put(&restored, &archive, "z").await;
    archive.stop();
    archive.location = root;
    archive.assert_restore_fails(&["--to-revision", &second.to_string()], "are another history");
}
