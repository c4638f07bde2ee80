use super::*;
use detcd_engine::random::Random;
use futures_util::FutureExt;
use std::future::poll_fn;
use tokio::task::unconstrained;

fn is_granted(claim: &mut Claim) -> bool {
    unconstrained(poll_fn(|cx| claim.poll_granted(cx))).now_or_never().is_some()
}

/// A grant can let the next request of its connection into the queue, so this polls until nothing changes.
fn settle(claims: &mut [(usize, Claim)]) {
    let mut granted = usize::MAX;
    loop {
        let now = claims.iter_mut().map(|(_, claim)| is_granted(claim)).filter(|granted| *granted).count();
        if std::mem::replace(&mut granted, now) == now {
            return;
        }
    }
}

#[tokio::test]
async fn grants_stay_within_the_pool_and_some_request_can_always_finish() {
    const POOL_BYTES: usize = 4 * MIB;
    for seed in 0..200 {
        let replay = format!("seed {seed}; replay: cargo test -p detcd-codec grants_stay_within");
        let (mut random, memory) = (Random::new(seed), RequestMemory::new(POOL_BYTES));
        let connections = Vec::from_iter((0..=random.below(8)).map(|_| memory.for_connection()));
        let mut claims: Vec<(usize, Claim)> = Vec::new();
        for _ in 0..100 {
            if claims.is_empty() || random.below(5) < 3 {
                let place = random.below(connections.len() as u64) as usize;
                claims.push((place, Claim::new(&connections[place], SMALL_BYTES << random.below(10))));
            } else if random.below(3) == 0 {
                let slow = random.below(claims.len() as u64) as usize;
                claims[slow].1.check_stalled(true);
            } else {
                claims.remove(random.below(claims.len() as u64) as usize);
            }
            settle(&mut claims);
            let fit = |connection: Option<usize>, limit_bytes| {
                let chosen = claims.iter().filter(|(place, _)| connection.is_none_or(|own| own == *place));
                let sizes = Vec::from_iter(chosen.filter_map(|(_, claim)| claim.granted_bytes()));
                sizes.len() == 1 || sizes.iter().sum::<usize>() <= limit_bytes
            };
            assert!(fit(None, POOL_BYTES), "{replay}");
            assert!((0..connections.len()).all(|place| fit(Some(place), POOL_BYTES / 4)), "{replay}");
            let can_finish = claims.iter().any(|(_, claim)| claim.granted_bytes().is_some());
            assert!(claims.is_empty() || can_finish, "deadlock with {replay}");
        }
        drop(claims);
        assert_eq!(memory.account.used_bytes(Use::Requests), 0, "{replay}");
        assert!(!memory.account.is_contended(Use::Requests), "{replay}");
    }
}

#[tokio::test]
async fn a_connection_waits_for_one_request_of_each_other_connection() {
    let memory = RequestMemory::new(4 * MIB);
    let busy = Vec::from_iter((0..8).map(|_| memory.for_connection()));
    let mut claims = Vec::from_iter((0..800).map(|number| (0, Claim::new(&busy[number / 100], 256 * KIB))));
    settle(&mut claims);
    claims.push((1, Claim::new(&memory.for_connection(), 256 * KIB)));
    for _ in 0..=busy.len() {
        settle(&mut claims);
        let finished = claims.iter().position(|(_, claim)| claim.granted_bytes().is_some()).unwrap();
        claims.remove(finished);
    }
    assert!(is_granted(&mut claims.last_mut().unwrap().1));
}

#[tokio::test]
async fn a_silent_request_is_ended_only_if_another_needs_its_memory() {
    let memory = RequestMemory::new(MIB);
    let mut slow = Claim::new(&memory.for_connection(), MIB);
    assert!(is_granted(&mut slow));
    let stalls_within = |claim: &mut Claim, checks| (0..checks).any(|_| claim.check_stalled(false));
    assert!(!stalls_within(&mut slow, 60));
    let mut waiting = Claim::new(&memory.for_connection(), MIB);
    assert!(!is_granted(&mut waiting));
    for _ in 0..10 {
        slow.note_arrival();
        assert!(!stalls_within(&mut slow, SILENT_CHECKS_MAX));
    }
    assert!(stalls_within(&mut slow, 1));
    drop(slow);
    assert!(is_granted(&mut waiting));
}

#[tokio::test]
async fn a_slow_request_yields_to_one_that_waits_and_then_waits_for_it() {
    let memory = RequestMemory::new(MIB);
    let [mut slow, mut fast] = [(); 2].map(|()| Claim::new(&memory.for_connection(), MIB));
    assert!(is_granted(&mut slow) && !slow.check_stalled(true) && !slow.has_yielded());
    assert!(!is_granted(&mut fast) && !slow.check_stalled(true) && slow.has_yielded());
    assert!(is_granted(&mut fast) && !is_granted(&mut slow));
    drop(fast);
    let mut next = Claim::new(&memory.for_connection(), MIB);
    assert!(is_granted(&mut slow) && !is_granted(&mut next));
    assert!((0..SILENT_CHECKS_MAX).any(|_| slow.check_stalled(true)), "a silent request yields only once");
}

#[test]
fn only_a_connection_with_more_than_its_share_of_too_many_small_writes_waits() {
    let memory = RequestMemory::new(4 * MIB);
    let [bulk, quiet, idle] = [(); 3].map(|()| memory.for_connection());
    let (_write, mut writes) = (SmallWrite::new(&quiet, SMALL_BYTES), Vec::new());
    while !bulk.is_ahead() {
        writes.push(SmallWrite::new(&bulk, SMALL_BYTES));
    }
    assert!((MIB / 2..MIB).contains(&(writes.len() * SMALL_BYTES)), "{} writes", writes.len());
    assert!(!quiet.is_ahead() && !idle.is_ahead());
    writes.pop();
    assert!(!bulk.is_ahead());
    writes.clear();
    assert_eq!(memory.small_writes.connections.load(Ordering::Relaxed), 1);
}
