use super::*;
use std::task::Waker;

fn is_granted(claim: &mut Claim) -> bool {
    claim.poll_granted(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn stalled_request_is_evicted_only_under_memory_contention() {
    let memory = RequestMemory::new(8 << 20);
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

#[test]
fn request_that_has_yielded_goes_first_once_it_is_complete() {
    let memory = RequestMemory::new(8 << 20);
    let [mut slow, mut second, mut third] = [(); 3].map(|()| Claim::new(&memory.for_connection(), MIB));
    assert!(is_granted(&mut slow) && !slow.check_stalled(true) && is_granted(&mut second));
    third.note_complete();
    slow.note_complete();
    drop(second);
    assert!(is_granted(&mut slow) && !is_granted(&mut third));
}

#[test]
fn slow_request_yields_memory_to_waiter_once() {
    let memory = RequestMemory::new(8 << 20);
    let mut slow = Claim::new(&memory.for_connection(), MIB);
    assert!(is_granted(&mut slow) && !slow.check_stalled(true) && !slow.has_yielded());
    let mut fast = Claim::new(&memory.for_connection(), MIB);
    assert!(!is_granted(&mut fast) && !slow.check_stalled(true) && slow.has_yielded());
    assert!(is_granted(&mut fast) && !is_granted(&mut slow));
    drop(fast);
    let mut next = Claim::new(&memory.for_connection(), MIB);
    assert!(is_granted(&mut slow) && !is_granted(&mut next));
    assert!((0..SILENT_CHECKS_MAX).any(|_| slow.check_stalled(true)), "a silent request yields only once");
}
