//! Ceilings on the allocations of a request, in all members and the client together (docs/performance.md#counts).
//!
//! The allocator counts for the whole process, so this binary has only one test. Run it with `--nocapture` to see the counts.

#![allow(clippy::unwrap_used, reason = "a test ends by a panic")]

use detcd::embed::Cluster;
use detcd::pb;
use detcd_testkit::raw::{KEEP_ALIVE, PUT, RANGE, WATCH, connect_to, framed, head};
use detcd_testkit::{eventually, put};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::alloc::System;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const OPERATIONS: [&str; 5] = ["put", "get", "keepalive", "put of 8 KiB", "watched put of 8 KiB"];
/// By the number of members: the allocations and the allocated KiB of each operation, with about 10% to spare.
const CEILINGS: [(usize, [[usize; 2]; 5]); 2] = [
    (1, [[64, 15], [36, 11], [54, 15], [64, 41], [110, 142]]),
    (3, [[196, 48], [103, 27], [108, 27], [194, 141], [238, 243]]),
];

/// The least of several rounds, because timers add to some of them.
async fn count(mut operation: impl AsyncFnMut()) -> [usize; 2] {
    const CALLS: usize = 16;
    let mut least = [usize::MAX; 2];
    for _ in 0..10 {
        let region = Region::new(ALLOCATOR);
        for _ in 0..CALLS {
            operation().await;
        }
        let change = region.change();
        least[0] = least[0].min((change.allocations + change.reallocations) / CALLS);
        least[1] = least[1].min(change.bytes_allocated / CALLS / 1024);
    }
    least
}

async fn count_operations(url: &str) -> Vec<[usize; 2]> {
    let mut connection = connect_to(url).await;
    let mut watch = connection.begin(head(WATCH)).await;
    let mut call = async |path, body| assert_eq!(connection.call(head(path), body).await.code(), Some(0));
    call("/etcdserverpb.Lease/LeaseGrant", framed(&pb::LeaseGrantRequest { id: 1, ttl: 600 })).await;
    let (large, mut counts) = (framed(&put("key", vec![7; 8192])), Vec::new());
    for (path, body) in [
        (PUT, framed(&put("key", vec![7; 256]))),
        (RANGE, framed(&pb::RangeRequest { key: "key".into(), ..Default::default() })),
        (KEEP_ALIVE, framed(&pb::LeaseKeepAliveRequest { id: 1 })),
        (PUT, large.clone()),
    ] {
        counts.push(count(async || call(path, body.clone()).await).await);
    }
    let create = pb::WatchCreateRequest { key: "key".into(), prev_kv: true, ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    watch.send.send_data(framed(&pb::WatchRequest { request_union }), false).unwrap();
    assert!(watch.message::<pb::WatchResponse>().await.created);
    let watched_put = async || {
        call(PUT, large.clone()).await;
        assert_eq!(watch.message::<pb::WatchResponse>().await.events.len(), 1);
    };
    counts.push(count(watched_put).await);
    counts
}

#[tokio::test]
async fn allocations_per_request_stay_within_limits() {
    let mut exceeded = Vec::new();
    for (members, ceilings) in CEILINGS {
        // Rare heartbeats and no fsyncs keep most rounds free of timers, also on a slow host.
        let builder = Cluster::builder().members(members).flag("--unsafe-no-fsync");
        let cluster =
            builder.flag("--heartbeat-interval=500").flag("--election-timeout=2500").start().await.unwrap();
        let leader = eventually("a leader", || async { cluster.leader() }).await;
        let counts = count_operations(&cluster.client_urls()[leader]).await;
        for ((name, found), ceiling) in OPERATIONS.into_iter().zip(counts).zip(ceilings) {
            let line = format!("{name} on {members}: {found:?} allocations and KiB, at most {ceiling:?}");
            println!("{line}");
            exceeded.extend((found[0] > ceiling[0] || found[1] > ceiling[1]).then_some(line));
        }
    }
    assert!(exceeded.is_empty(), "{exceeded:#?}\nreplay: cargo test --test allocations");
}
