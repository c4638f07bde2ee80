//! A leader limits the bytes in flight to each follower.

use super::Cluster;
use crate::ids::MemberId;
use bytes::Bytes;

const MIB: usize = 1 << 20;

/// Member 1 is the leader, and has committed 20 MiB that member 3 has not received. Those messages are held.
fn with_stalled_follower() -> Cluster {
    let _probe = crate::simulation::require_probe("send_window_full");
    let mut cluster = Cluster::default();
    cluster.create(3, Some(4 * MIB)).unwrap();
    cluster.campaign(1);
    cluster.settle();
    for _ in 0..20 {
        assert!(cluster.driver(1).propose(Bytes::from(vec![b'x'; MIB])));
        cluster.handle(1);
        cluster.held.extend(cluster.queue.iter().filter(|packet| packet.to == 3).cloned());
        cluster.queue.retain(|packet| packet.to != 3);
        cluster.cut.insert(3);
        cluster.settle();
        cluster.cut.clear();
    }
    cluster
}

#[test]
fn stalled_follower_gets_one_window_and_resumes_on_ack() {
    let mut cluster = with_stalled_follower();
    assert_eq!(cluster.driver(1).progress(MemberId(3)), (1, 11), "9 MiB exceed the window of 8 MiB");
    cluster.queue.append(&mut cluster.held);
    cluster.settle();
    assert_eq!(cluster.member(3).state.len(), 20);
}

#[test]
fn heartbeat_recovers_lost_window() {
    let mut cluster = with_stalled_follower();
    cluster.tick(1);
    cluster.settle();
    assert_eq!(cluster.member(3).state.len(), 20);
}
