//! `--auth-audit`: who was refused what, who logged in and who administered, in the log, each with its call and its address.

use super::{CHEAP, Who, log_in, set_up};
use detcd::pb;
use detcd::pb::maintenance_client::MaintenanceClient;
use detcd::pb::watch_client::WatchClient;
use detcd_testkit::{Cluster, eventually, put};
use serde_json::Value;
use std::collections::BTreeSet;

/// Each line as its user, its method and its error.
fn told(log: &str) -> BTreeSet<String> {
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let about_calls = lines.filter(|line| {
        ["refused a call", "served an administrative call"].iter().any(|message| line["msg"] == *message)
    });
    about_calls
        .map(|line| {
            let text = |field: &str| line[field].as_str().unwrap_or("-").to_owned();
            assert!(text("remote-addr").starts_with("127.0.0.1:"), "{line}");
            format!("{:?} {}: {}", text("user"), text("method"), text("error"))
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audit_log_records_callers_but_no_stored_data() {
    let cluster = Cluster::alone(&[CHEAP, &["--auth-audit"]].concat()).await;
    let member = &cluster.members[0];
    let tokens = set_up(member).await;
    let mut kv = member.kv();
    let secret = || put("p/secret", "hidden");
    kv.put(tokens.sign(Who::Owner, secret())).await.unwrap();
    for who in [Who::Nobody, Who::Liar, Who::Reader] {
        kv.put(tokens.sign(who, secret())).await.unwrap_err();
    }
    log_in(member, "owner", "hidden too").await.unwrap_err();
    let create = pb::WatchCreateRequest { key: "q".into(), ..Default::default() };
    let create =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let asked = tokens.sign(Who::Reader, futures_util::stream::iter([create]));
    let mut watch = WatchClient::new(member.channel()).watch(asked).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().unwrap().canceled);
    let mut maintenance = MaintenanceClient::new(member.channel());
    maintenance.defragment(tokens.sign(Who::Reader, pb::DefragmentRequest {})).await.unwrap_err();
    maintenance.defragment(tokens.sign(Who::Root, pb::DefragmentRequest {})).await.unwrap();

    let expected = [
        r#""" /etcdserverpb.Auth/AuthEnable: -"#,
        r#""owner" /etcdserverpb.Auth/Authenticate: -"#,
        r#""" /etcdserverpb.KV/Put: etcdserver: user name is empty"#,
        r#""" /etcdserverpb.KV/Put: etcdserver: invalid auth token"#,
        r#""reader" /etcdserverpb.KV/Put: etcdserver: permission denied"#,
        r#""owner" /etcdserverpb.Auth/Authenticate: etcdserver: authentication failed, invalid user ID or password"#,
        r#""reader" /etcdserverpb.Watch/Watch: rpc error: code = PermissionDenied desc = etcdserver: permission denied"#,
        r#""reader" /etcdserverpb.Maintenance/Defragment: etcdserver: permission denied"#,
        r#""root" /etcdserverpb.Maintenance/Defragment: -"#,
    ];
    for line in expected {
        eventually(line, || std::future::ready(told(&member.log()).contains(line).then_some(()))).await;
    }
    let log = member.log();
    assert!(!told(&log).iter().any(|line| line.contains("KV/Put: -")), "who may is not told of:\n{log}");
    for stored in ["hidden", "secret", "hush"] {
        assert!(!log.contains(stored), "{stored} is in the log:\n{log}");
    }
}
