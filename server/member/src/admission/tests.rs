use super::*;
use crate::clock::tests::{FastClock, Standing};
use detcd_engine::random::Random;
use futures_util::FutureExt;
use std::collections::{BTreeMap, VecDeque};

const KIB: u64 = 1024;

fn flow(user: Option<&str>, connection: u64) -> Flow {
    Flow { user: user.map(str::to_owned), connection }
}

/// The share of the bytes that each flow gets if it always has `depth` items of its size waiting.
fn shares(flows: &[(Flow, u64, usize)]) -> Vec<f64> {
    let (mut queue, mut served) = (FairQueue::default(), vec![0; flows.len()]);
    for (at, (flow, bytes, depth)) in flows.iter().enumerate() {
        (0..*depth).for_each(|_| _ = queue.push(flow.clone(), *bytes, at));
    }
    for _ in 0..20_000 {
        let at = queue.pop_if(|_| true).unwrap();
        served[at] += flows[at].1;
        queue.push(flows[at].0.clone(), flows[at].1, at);
    }
    served.iter().map(|bytes| *bytes as f64 / served.iter().sum::<u64>() as f64).collect()
}

#[test]
fn connections_get_equal_bytes_regardless_of_size_and_concurrency() {
    for seed in 0..10 {
        let mut random = Random::new(seed);
        let draw = |number| (flow(None, number), KIB << random.below(6), 1 + random.below(200) as usize);
        let found = shares(&(0..4).map(draw).collect::<Vec<_>>());
        let is_equal = found.iter().all(|share| (share - 0.25).abs() < 0.01);
        assert!(is_equal, "seed {seed}: {found:?}; replay: cargo test -p detcd-member connections_get_equal");
    }
}

#[test]
fn write_of_other_size_overtakes_burst_on_same_connection() {
    for (size_bytes, passed_max) in [(100, 0), (7 * KIB, 0), (12 * KIB, 1), (20 * KIB, 2), (150 * KIB, 20)] {
        let mut queue = FairQueue::default();
        (0..2000).for_each(|_| _ = queue.push(flow(None, 0), 15 * KIB, false));
        queue.push(flow(None, 0), size_bytes, true);
        let passed = std::iter::from_fn(|| queue.pop_if(|_| true)).take_while(|is_own| !is_own).count();
        assert!(passed <= passed_max, "{size_bytes} bytes wait for {passed} writes");
    }
}

#[test]
fn user_gains_nothing_from_more_connections() {
    let mut flows: Vec<_> = (1..20).map(|number| (flow(Some("bulk"), number), KIB, 5)).collect();
    flows.push((flow(Some("other"), 20), KIB, 5));
    let found = shares(&flows);
    assert!((found[19] - 0.5).abs() < 0.01, "{found:?}");
}

#[test]
fn new_connections_do_not_starve_a_large_write() {
    let mut queue = FairQueue::default();
    queue.push(flow(None, 0), 256 * KIB, true);
    let passed = (1..10_000).take_while(|number| {
        queue.push(flow(None, *number), KIB, false);
        !queue.pop_if(|_| true).unwrap()
    });
    assert_eq!(passed.count(), 255);
}

/// Keeps the window full for ten seconds, against a cluster with a latency of `base_ms` that processes one
/// write per millisecond. Returns the number of writes in the last second and their median latency.
fn saturate(base_ms: u64) -> (usize, u64) {
    let (mut window, mut in_flight, mut latencies) = (Window::default(), VecDeque::new(), Vec::new());
    let mut busy_until_ms = 0;
    for now_ms in 0..10_000 {
        while let Some((sent_ms, _)) = in_flight.pop_front_if(|(_, done_ms)| *done_ms <= now_ms) {
            window.observe(256 * KIB, now_ms - sent_ms, false, true);
            window.release(256 * KIB);
            latencies.extend((now_ms >= 9000).then_some(now_ms - sent_ms));
        }
        while window.try_take(256 * KIB) {
            busy_until_ms = busy_until_ms.max(now_ms) + 1;
            in_flight.push_back((now_ms, busy_until_ms + base_ms));
        }
    }
    latencies.sort_unstable();
    (latencies.len(), latencies[latencies.len() / 2])
}

#[test]
fn window_saturates_slow_cluster_without_queueing() {
    for base_ms in [0, 1, 5, 20, 50] {
        let (writes, latency_ms) = saturate(base_ms);
        assert!(writes >= 990 && latency_ms <= 4 * (base_ms + 1), "{base_ms} ms: {writes}, {latency_ms} ms");
    }
}

#[tokio::test]
async fn small_write_overtakes_bulk_load_and_large_write_times_out() {
    let admission = Admission::new(Arc::new(FastClock::default()), 7000);
    let _bulk = admission.admit(&Caller::Anonymous, 1024 * KIB).await.unwrap();
    let mut waiting = Box::pin(admission.admit(&Caller::Anonymous, 256 * KIB));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert!(connection(admission.admit(&Caller::Anonymous, 100)).await.is_ok());
    assert_eq!(waiting.await.unwrap_err(), RequestError::Timeout);
}

#[test]
fn cancelled_writes_return_their_bytes_at_every_stage() {
    for seed in 0..50 {
        let (mut random, admission) = (Random::new(seed), Admission::new(Arc::new(Standing::default()), 1));
        let mut permits = BTreeMap::new();
        for _ in 0..200 {
            let (permit, _) = admission.enter(&Caller::Anonymous, 1 << random.below(20));
            permits.insert(random.below(30), permit);
        }
        drop(permits);
        let state = admission.state();
        let is_idle = state.window.is_empty() && state.queue.is_empty();
        assert!(is_idle, "seed {seed}: {state:?}; replay: cargo test -p detcd-member cancelled_writes");
    }
}
