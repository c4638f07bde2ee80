//! `ctl revert`.

use super::{ctl, ctl_json, fields, paste};
use detcd_engine::random::Random;
use detcd_testkit::{Cluster, local_range, put};
use serde_json::Value;
use std::collections::BTreeMap;

#[tokio::test(flavor = "multi_thread")]
async fn revert_is_repeatable_and_skips_later_writes_and_lost_leases() {
    let cluster = Cluster::alone(&[]).await;
    let [kept, lost] =
        [(); 2].map(|()| format!("{:x}", ctl_json(&cluster, "lease grant 9000")["ID"].as_i64().unwrap()));
    let run = |lines: &[&str]| lines.iter().for_each(|line| _ = ctl(&cluster, line).unwrap());
    run(&[
        "put p/deleted 1",
        "put p/edited 1",
        "put p/flickered 1",
        "put p/same 1",
        "put p/taken 1",
        "put q 1",
    ]);
    run(&[&format!("put p/kept 1 --lease {kept}"), &format!("put p/lost 1 --lease {lost}")]);
    run(&[
        "del p --from-key",
        "put p/edited 2",
        "put p/new 2",
        "put p/same 1",
        &format!("lease revoke {lost}"),
    ]);
    // Skipping a key fails the command, after its report.
    let statuses = |line: &str| {
        let output = ctl(&cluster, &format!("revert --prefix p/ --to-rev 9{line} -w json"));
        assert_eq!(output.is_err(), line.contains("--confirm"), "{output:?}");
        let output = output.unwrap_or_else(|output| output);
        let report: Value = serde_json::from_str(output.lines().next().unwrap()).unwrap();
        fields(&report["keys"], &["key", "action", "status"])
    };
    assert_eq!(
        statuses("")[..3],
        ["p/lost create lease_gone", "p/deleted create planned", "p/edited update planned"]
    );
    assert!(
        ctl(&cluster, "revert --prefix p/ --to-rev 9")
            .unwrap()
            .ends_with("--prefix p/ --to-rev 9 --confirm 13\n")
    );
    assert_eq!(cluster.members[0].revision().await, 13, "a preview writes nothing");

    run(&["put p/taken 3", "put p/flickered 3", "del p/flickered"]);
    let expected = [
        "p/flickered create conflict",
        "p/taken create conflict",
        "p/lost create lease_gone",
        "p/deleted create reverted",
        "p/edited update reverted",
        "p/kept create reverted",
        "p/new delete reverted",
    ];
    assert_eq!(statuses(" --confirm 13"), expected);
    assert_eq!(statuses(" --confirm 13"), expected.map(|line| line.replace("reverted", "already_reverted")));
    assert_eq!(
        ctl(&cluster, "get p --from-key").unwrap().replace('\n', " "),
        "p/deleted 1 p/edited 1 p/kept 1 p/same 1 p/taken 3 "
    );
    assert!(ctl(&cluster, &format!("lease timetolive {kept} --keys")).unwrap().contains("p/kept"));
    assert!(
        statuses(" --confirm 13 --without-expired-leases").contains(&"p/lost create reverted".to_owned())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_command_applies_only_previewed_changes() {
    let clusters = [Cluster::alone(&[]).await, Cluster::alone(&[]).await];
    for (cluster, line) in clusters
        .iter()
        .flat_map(|cluster| ["put p/$a 1", "put q/a 1", "del p --from-key"].map(|line| (cluster, line)))
    {
        ctl(cluster, line).unwrap();
    }
    let preview = ctl(&clusters[0], "revert --prefix p/$ --to-rev 3").unwrap();
    let (command, [url, other]) =
        (preview.lines().last().unwrap(), clusters.each_ref().map(|cluster| &cluster.members[0].client_url));
    for (from, to) in [
        (url.as_str(), other.as_str()),
        ("$'p/$'", "q/"),
        ("--to-rev 3", "--to-rev 2"),
        ("--confirm 4", "--confirm 9"),
    ] {
        let error = paste(&command.replace(from, to)).unwrap_err();
        assert!(error.contains("nothing was changed"), "{to}: {error}");
    }
    assert!(paste(command).unwrap().contains("1 to create: reverted"));
    assert_eq!((clusters[0].members[0].revision().await, clusters[1].members[0].revision().await), (5, 4));
}

/// The member's small limit on operations makes the command split its batches.
#[tokio::test(flavor = "multi_thread")]
async fn revert_matches_model() {
    let cluster = Cluster::alone(&["--max-txn-ops=16"]).await;
    let (member, mut kv) = (&cluster.members[0], cluster.members[0].kv());
    for seed in 0..2 {
        let (mut random, mut states, mut keys) = (Random::new(seed), Vec::new(), BTreeMap::new());
        let (prefix, mut touched) = (format!("{seed}/"), Vec::new());
        // Before the target, before the preview, and after it.
        for writes in [200, 200, 40] {
            touched.clear();
            for _ in 0..writes {
                let (key, value) = (format!("{prefix}{}", random.below(150)), random.below(4).to_string());
                if value != "0" {
                    kv.put(put(key.clone(), value.clone())).await.unwrap();
                    keys.insert(key.clone(), value);
                } else if keys.remove(&key).is_some() {
                    kv.delete_range(detcd::pb::DeleteRangeRequest {
                        key: key.clone().into(),
                        ..Default::default()
                    })
                    .await
                    .unwrap();
                } else {
                    continue;
                }
                touched.push(key);
            }
            states.push((member.revision().await, keys.clone()));
        }
        let [(target, mut expected), (preview, _), _] = states.try_into().unwrap();
        expected.retain(|key, _| !touched.contains(key));
        expected.extend(keys.into_iter().filter(|(key, _)| touched.contains(key)));
        let reverted =
            ctl(&cluster, &format!("revert --prefix {prefix} --to-rev {target} --confirm {preview}"));
        assert!(reverted.unwrap_err().contains("keys were skipped"));
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let found = kv.range(local_range(&prefix)).await.unwrap().into_inner().kvs;
        let found: BTreeMap<_, _> = found.iter().map(|kv| (text(kv.key()), text(kv.value()))).collect();
        assert_eq!(found, expected, "seed {seed}; replay: cargo test --test server revert_matches_model");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn preview_shows_details_and_only_deleted_keeps_existing_keys() {
    let cluster = Cluster::alone(&[]).await;
    let lease = format!("{:016x}", ctl_json(&cluster, "lease grant 9000")["ID"].as_i64().unwrap());
    for line in ["put p/a 1", "put p/b 2", "del p/a", "put p/b 3", &format!("put p/lock 4 --lease {lease}")] {
        ctl(&cluster, line).unwrap();
    }
    let line = "revert --prefix p/ --to-rev 3";
    assert_eq!(
        fields(&ctl_json(&cluster, line)["keys"], &["key", "current_value", "value", "current_lease"]),
        ["p/a null 1 ", "p/b 3 2 ", &format!("p/lock 4 null {lease}")]
    );
    assert!(ctl(&cluster, line).unwrap().contains("p/lock  deletes a key that its client still holds"));
    paste(ctl(&cluster, &format!("{line} --only-deleted")).unwrap().lines().last().unwrap()).unwrap();
    assert_eq!(ctl(&cluster, "get p/ --prefix --print-value-only").unwrap(), "1\n3\n4\n");
}
