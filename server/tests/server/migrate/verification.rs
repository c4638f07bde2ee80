//! Every kind of difference makes `migrate` and `verify` fail, and is named.

use super::{assert_ends, ctl, ended, grant, migrate, put_arrives, restored_from, two_members};
use detcd::pb;
use detcd_testkit::{Cluster, Process, detcd, put};
use std::process::{Command, Stdio};

fn verify(source: &Process, target: &Process) -> Command {
    let mut command = detcd();
    command.args(["verify", "--from", &source.client_url, "--to", &target.client_url]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn target_delete_is_detected_while_source_is_idle() {
    let (source, target) = two_members().await;
    let child = migrate(&source.members[0], &target.members[0], &[]).spawn().unwrap();
    put_arrives(&source, &target, "new").await;
    ctl(&target.members[0], "del old2");
    let said = ended(child).await;
    let missing = r#"key "old2" is missing at the target"#;
    assert!(!said.status.success() && String::from_utf8_lossy(&said.stderr).contains(missing), "{said:?}");
    assert_ends(verify(&source.members[0], &target.members[0]), false, missing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unrelated_target_is_rejected_and_left_unchanged() {
    let (source, target) = tokio::join!(Cluster::alone(&[]), Cluster::alone(&[]));
    let (source, target) = (&source.members[0], &target.members[0]);
    for (member, value, count) in [(source, "cfg new", 5), (target, "cfg precious", 3)] {
        (0..count).for_each(|_| ctl(member, &format!("put {value}")));
    }
    for (member, line) in [(target, "compaction 3"), (source, "compaction 4")] {
        ctl(member, line);
        for flag in ["--dry-run", "--once"] {
            assert_ends(migrate(source, target, &[flag]), false, r#"key "cfg" has a different value"#).await;
        }
    }
    assert_eq!(target.revision().await, 4);
    ctl(target, "get cfg --rev=3");
    let same = source.client_url.replace("127.0.0.1", "localhost");
    assert_ends(migrate(source, target, &["--once", "--to", &same]), false, "are the same cluster").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hash_mismatch_falls_back_to_paged_key_comparison() {
    let source = Cluster::alone(&[]).await;
    let source = &source.members[0];
    for n in 0..100 {
        source
            .kv()
            .put(put(format!("key{n:03}"), vec![0; if n % 10 == 9 { 1 << 20 } else { 1 }]))
            .await
            .unwrap();
    }
    let target = restored_from(source, 1, &[]).await;
    let target = &target.members[0];
    ctl(target, "compaction 50");
    assert_ends(verify(source, target), true, "both are equal at revision 101: 100 keys, 0 leases\n").await;
    ctl(source, "put last 1");
    ctl(target, "put last 2");
    assert_ends(verify(source, target), false, r#"key "last" has a different value"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn regranted_lease_gets_new_ttl() {
    let (source, target) = two_members().await;
    let (source, target) = (&source.members[0], &target.members[0]);
    grant(target, 9, 500).await;
    assert_ends(verify(source, target), false, "lease 0000000000000009 exists only at the target").await;
    grant(source, 9, 600).await;
    assert_ends(verify(source, target), false, "TTL of 600 s at the source and 500 s at the target").await;
    ctl(source, "lease revoke 7");
    grant(source, 7, 3600).await;
    ctl(source, "put a 1 --lease=7");
    assert_ends(migrate(source, target, &["--once"]), true, "11 keys, 2 leases").await;
    let request = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let lease = pb::lease_client::LeaseClient::new(target.channel())
        .lease_time_to_live(request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!((lease.granted_ttl, lease.keys), (3600, vec!["a".into()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn auth_is_compared_by_content() {
    let source = Cluster::alone(&["--bcrypt-cost=4"]).await;
    let source = &source.members[0];
    for line in ["user add root:p", "user grant-role root root", "user add alice:p", "role add app"] {
        ctl(source, line);
    }
    let target = restored_from(source, 1, &["--bcrypt-cost=4"]).await;
    let target = &target.members[0];
    // The auth revisions differ from here on, so the password hashes are compared.
    ctl(source, "role add brief");
    ctl(source, "role delete brief");
    for (line, difference) in [
        ("role add other", r#"role "other" is missing at the target"#),
        ("role grant-permission app read a", r#"role "app" has different permissions"#),
        ("user grant-role alice app", r#"user "alice" has different roles"#),
    ] {
        ctl(source, line);
        assert_ends(verify(source, target), false, difference).await;
        ctl(target, line);
        assert_ends(verify(source, target), true, "both are equal").await;
    }
    let change = pb::AuthUserChangePasswordRequest {
        name: "alice".into(),
        password: "q".into(),
        ..Default::default()
    };
    pb::auth_client::AuthClient::new(source.channel()).user_change_password(change).await.unwrap();
    assert_ends(verify(source, target), false, r#"user "alice" has a different password hash"#).await;
    ctl(source, "auth enable");
    assert_ends(verify(source, target), false, "--from-user must name").await;
    for flag in ["--dry-run", "--once"] {
        let command = migrate(source, target, &[flag, "--from-user=root:p"]);
        assert_ends(command, false, "auth is enabled at the source and disabled at the target").await;
    }
    let command =
        migrate(source, target, &["--once", "--copy-auth", "--from-user=root:p", "--to-user=root:p"]);
    assert_ends(command, true, "both are equal").await;
    ctl(target, "--user=alice:q get a");
}

#[tokio::test(flavor = "multi_thread")]
async fn target_alarm_is_reported_as_difference() {
    let (source, target) = two_members().await;
    let (source, target) = (&source.members[0], &target.members[0]);
    let (action, alarm) = (pb::alarm_request::AlarmAction::Activate.into(), pb::AlarmType::Nospace.into());
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(target.channel());
    maintenance.alarm(pb::AlarmRequest { action, member_id: 1, alarm }).await.unwrap();
    assert_ends(verify(source, target), false, "the target has a NOSPACE alarm").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn once_fails_if_source_keeps_changing() {
    let (source, target) = two_members().await;
    let (source, target) = (&source.members[0], &target.members[0]);
    let write = async {
        loop {
            source.kv().put(put("a", "1")).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        _ = write => {}
        () = assert_ends(migrate(source, target, &["--once"]), false, "stop its clients and run this again") => {}
    }
}
