//! Revisions whose events do not fit one plain transaction.

use super::{assert_ends, delete, migrate, restored_from};
use crate::restore::hash;
use detcd::pb::{self, request_op::Request};
use detcd_testkit::{Cluster, put};

fn txn(ops: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    pb::TxnRequest {
        success: ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect(),
        ..Default::default()
    }
}

fn puts(prefix: usize, count: usize) -> Request {
    Request::RequestTxn(txn((0..count).map(|n| Request::RequestPut(put(format!("{prefix:02}/{n:02}"), "v")))))
}

fn deletes(key: &str, range_end: &str) -> Request {
    Request::RequestDeleteRange(delete(key, range_end))
}

#[tokio::test(flavor = "multi_thread")]
async fn large_revisions_replay_within_source_limits() {
    let source = Cluster::alone(&[]).await;
    let source = &source.members[0];
    let target = restored_from(source, 1, &[]).await;
    let (target, mut kv) = (&target.members[0], source.kv());
    for key in ["x", "y"] {
        kv.put(put(key, vec![1; 900_000])).await.unwrap();
    }
    kv.put(put("l".repeat(100), vec![1; 1536 * 1024 - 140])).await.unwrap();
    let touch = |key| Request::RequestPut(pb::PutRequest { ignore_value: true, ..put(key, "") });
    for request in [
        txn([touch("x"), touch("y")]),
        txn([puts(0, 70), puts(1, 70)]),
        txn((0..60).map(|prefix| puts(prefix, 37))),
        txn((0..60).step_by(2).map(|prefix| deletes(&format!("{prefix:02}/"), &format!("{prefix:02}0")))),
        txn([deletes("50", "\0"), puts(51, 3), deletes("51/01", "\0")]),
        txn([puts(3, 2), Request::RequestTxn(txn([deletes("01", "04")]))]),
        txn([deletes("05", "06"), puts(6, 1), deletes("07", "20")]),
    ] {
        kv.txn(request).await.unwrap();
    }
    assert_ends(migrate(source, target, &["--once"]), true, "both are equal at revision 11").await;
    assert_eq!(hash(target, 0).await, hash(source, 0).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn lower_target_limit_is_reported_with_revision() {
    let source = Cluster::alone(&[]).await;
    let source = &source.members[0];
    let mut target = restored_from(source, 1, &["--max-txn-ops=4", "--max-request-bytes=10000"]).await;
    let target = &mut target.members[0];
    source.kv().txn(txn([puts(0, 70)])).await.unwrap();
    source.kv().put(put("a", vec![0; 20_000])).await.unwrap();
    for (failure, flag) in [
        (
            "revision 2 of the source (70 changes, 420 bytes) exceeds the target's --max-txn-ops",
            "--max-txn-ops=12",
        ),
        (
            "revision 3 of the source (1 changes, 20001 bytes) exceeds the target's --max-request-bytes",
            "--max-request-bytes=30000",
        ),
    ] {
        assert_ends(migrate(source, target, &["--once"]), false, failure).await;
        target.kill();
        target.add_flag(flag);
        target.start();
        target.ready().await;
    }
    assert_ends(migrate(source, target, &["--once"]), true, "both are equal at revision 3").await;
}
