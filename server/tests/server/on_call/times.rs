//! Times in `ctl history` and `ctl revert`.

use super::{ctl, ctl_json, fields, paste};
use detcd_testkit::{Cluster, eventually};
use std::time::{Duration, SystemTime};

#[tokio::test(flavor = "multi_thread")]
async fn revert_to_time_works_across_restart() {
    let mut cluster = Cluster::alone(&[]).await;
    ctl(&cluster, "put a good").unwrap();
    let time = eventually("the put to be on record", async || {
        let time =
            humantime::format_rfc3339_millis(SystemTime::now() - Duration::from_millis(500)).to_string();
        ctl(&cluster, &format!("history a --until {time}")).ok()?.contains("good").then_some(())?;
        Some(humantime::format_rfc3339_millis(SystemTime::now()).to_string())
    });
    let time = time.await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    for line in ["put a bad", "put ab other"] {
        ctl(&cluster, line).unwrap();
    }
    cluster.members[0].ask_to_stop();
    cluster.members[0].ended().await;
    cluster.start_all();
    cluster.members[0].ready().await;

    let changes = |flag| ctl_json(&cluster, &format!("history a --{flag} {time}"))["changes"].clone();
    assert_eq!(["until", "since"].map(|flag| fields(&changes(flag), &["value"])), [["good"], ["bad"]]);
    assert!(changes("since")[0]["time"].as_str() > Some(&time));
    for (line, error) in [
        ("revert a --to-time 1hago", "does not reach back"),
        ("revert a --to-time 2999-01-01T00:00:00Z", "in the future"),
        ("revert a --to-time 1sago --confirm 4", "--confirm needs --to-rev"),
    ] {
        assert!(ctl(&cluster, line).unwrap_err().contains(error), "{line}");
    }
    paste(ctl(&cluster, &format!("revert a --to-time {time}")).unwrap().lines().last().unwrap()).unwrap();
    assert_eq!(ctl(&cluster, "get a --prefix --print-value-only").unwrap(), "good\nother\n");
}
