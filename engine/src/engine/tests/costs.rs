//! Counts the peer messages and WAL writes of requests, which take most of a cluster's CPU time
//! (docs/performance.md#counts).

use super::memory::{cluster, leader};
use super::parse::{key_range, put_request};
use crate::request::{RangeRequest, Request};

#[test]
fn requests_in_one_turn_share_messages_and_writes() {
    let mut cluster = cluster(3);
    let leader = leader(&mut cluster);
    let follower = leader % 3 + 1;
    let put = Request::Put(put_request("a", "1", 0, false));
    let get = Request::Range(RangeRequest::of(key_range("a")));
    // The transport drops two of a put's messages, which acknowledge only the new commit index.
    for (member, request, messages, writes) in
        [(leader, &put, 8, 3), (follower, &put, 9, 3), (leader, &get, 4, 0), (follower, &get, 2, 0)]
    {
        for count in [1, 100] {
            (cluster.out, cluster.sent_messages, cluster.is_traced) = (String::new(), 0, true);
            cluster.node(member).boot.gathers = true;
            (0..count).for_each(|_| cluster.ask(member, false, request.clone()));
            cluster.node(member).boot.gathers = false;
            cluster.handle(member);
            cluster.run().unwrap();
            assert_eq!(cluster.engine(member).pending.len(), 0, "{}", cluster.out);
            let found = (cluster.sent_messages, cluster.out.matches(" writes ").count());
            assert_eq!(found, (messages, writes), "{}", cluster.out);
        }
    }
}

#[test]
fn idle_follower_is_woken_only_by_leader() {
    let mut cluster = cluster(3);
    let follower = leader(&mut cluster) % 3 + 1;
    let interval_ms = cluster.engine(follower).config.heartbeat_interval_ms;
    for _ in 0..300 {
        cluster.pass(10, None).unwrap();
        let wake_at = cluster.node(follower).member.wake_at.unwrap();
        assert!(wake_at.ms_since(cluster.now) >= interval_ms, "at {:?}: {wake_at:?}", cluster.now);
    }
}

#[test]
fn idle_members_stay_below_their_message_ceiling() {
    let mut cluster = cluster(3);
    cluster.pass(10_000, None).unwrap();
    cluster.sent_messages = 0;
    cluster.pass(10_000, None).unwrap();
    // Each second, each follower gets ten heartbeats and one probe, and responds to them. Each member also
    // sends its state hash.
    assert!((440..=446).contains(&cluster.sent_messages), "{} messages", cluster.sent_messages);
}
