//! Any write that `--max-request-bytes` allows is replicated, stored and read back.

use bytes::Bytes;
use detcd_testkit::raw::{Connection, PUT, framed, head};
use detcd_testkit::{Cluster, Process, eventually, local_range, put};

/// The member that catches up has the default limit, as during a rolling change of the flag.
#[tokio::test(flavor = "multi_thread")]
async fn put_over_peer_message_limit_is_replicated_and_recovered() {
    let _machine = crate::MACHINE.write().await;
    let mut cluster = Cluster::of(3, &["--max-request-bytes=104857600", "--election-timeout=5000"]);
    cluster.start_all();
    for member in &cluster.members {
        member.ready().await;
    }
    let leader = cluster.leader().await;
    let [follower, late] = [1, 2].map(|offset| (leader + offset) % 3);
    cluster.members[late].kill();
    let value = Bytes::from(vec![7; 65 << 20]);
    let request = framed(&put("key/large", value.clone()));
    eventually("the put to succeed", || async {
        let end = Connection::to(&cluster.members[follower]).await.call(head(PUT), request.clone()).await;
        (end.code() == Some(0)).then_some(())
    })
    .await;
    let is_stored = async |member: &Process| {
        let mut kv = member.kv();
        kv.put(put("other", "")).await.ok()?;
        let found = kv.range(local_range("key/")).await.ok()?.into_inner().kvs;
        (found.first()?.value() == &value[..]).then_some(())
    };
    cluster.members[late].remove_flags("--max-request-bytes");
    cluster.members[late].start();
    eventually("the value to arrive", || is_stored(&cluster.members[late])).await;
    cluster.members[late].kill();
    cluster.members[late].start();
    eventually("the value to be recovered", || is_stored(&cluster.members[late])).await;
}
