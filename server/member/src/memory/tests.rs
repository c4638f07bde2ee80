use super::*;
use detcd_engine::random::Random;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use std::pin::Pin;

type Asked = MaybeDone<BoxFuture<'static, Reservation>>;

fn ask(account: &Arc<Account>, purpose: Use, size_bytes: u64) -> Asked {
    let account = Arc::clone(account);
    maybe_done(async move { account.reserve(purpose, size_bytes).await }.boxed())
}

fn is_granted(asked: &mut Asked) -> bool {
    Pin::new(asked).now_or_never().is_some()
}

#[test]
fn a_read_waits_until_another_returns_its_memory() {
    let _probe = detcd_engine::simulation::require_probe("read_waited_for_memory");
    let account = Account::new(8000);
    let mut first = account.reserve(Use::Sorts, 2000).now_or_never().unwrap();
    let mut second = ask(&account, Use::Sorts, 1500);
    assert!(!is_granted(&mut second) && account.is_contended(Use::Sorts));
    assert!(account.reserve(Use::Requests, 3000).now_or_never().is_some(), "other uses have their own queue");
    first.shrink_to(1500);
    assert!(is_granted(&mut second));
    assert_eq!(
        (account.used_bytes(Use::Sorts), account.free_bytes(), account.take_read_waits()),
        (3000, 5000, 1)
    );
}

#[test]
fn unreserved_memory_and_a_lower_capacity_make_reservations_wait() {
    let account = Account::new(8000);
    let _first = account.reserve(Use::Requests, 1000).now_or_never().unwrap();
    account.note_unreserved(0, 6500);
    let mut second = ask(&account, Use::Requests, 1000);
    assert!(!is_granted(&mut second) && account.try_hold(501).is_none());
    account.set_capacity(8500);
    assert!(is_granted(&mut second));
    account.note_unreserved(6500, 0);
    assert_eq!(account.free_bytes(), 6500);
}

#[test]
fn reservations_fit_or_run_alone_and_every_use_makes_progress() {
    const CAPACITY_BYTES: u64 = 8000;
    for seed in 0..300 {
        let replay = format!("seed {seed}; replay: cargo test -p detcd-member reservations_fit");
        let (mut random, account) = (Random::new(seed), Account::new(CAPACITY_BYTES));
        let mut all: Vec<(Use, u64, Asked)> = Vec::new();
        for _ in 0..100 {
            if all.is_empty() || random.below(5) < 3 {
                let (purpose, size_bytes) = (Use::ALL[random.below(3) as usize], 1 << random.below(15));
                all.push((purpose, size_bytes, ask(&account, purpose, size_bytes)));
            } else {
                drop(all.remove(random.below(all.len() as u64) as usize));
            }
            for purpose in Use::ALL {
                let own = all.iter_mut().filter(|(own, ..)| *own == purpose);
                let states =
                    Vec::from_iter(own.map(|(_, size_bytes, asked)| (is_granted(asked), *size_bytes)));
                let granted = Vec::from_iter(states.iter().filter(|state| state.0).map(|state| state.1));
                let used_bytes = granted.iter().sum();
                assert_eq!(account.used_bytes(purpose), used_bytes, "{replay}");
                assert!(granted.len() == 1 || used_bytes <= purpose.part_bytes(CAPACITY_BYTES), "{replay}");
                let is_in_order = states.is_sorted_by_key(|state| !state.0);
                assert!(is_in_order || purpose == Use::Requests, "overtaken with {replay}");
                assert_eq!(granted.is_empty(), states.is_empty(), "deadlock with {replay}");
            }
        }
        drop(all);
        assert_eq!(account.free_bytes(), CAPACITY_BYTES, "{replay}");
    }
}

#[test]
fn unreserved_memory_leaves_requests_a_quarter_of_their_part() {
    let account = Account::new(8000);
    account.note_unreserved(0, 9000);
    let mut asked = [(); 4].map(|()| ask(&account, Use::Requests, 250));
    assert_eq!(asked.each_mut().map(is_granted), [true, true, true, false]);
}

/// The sizes that are granted before a request of `size_bytes`. Each of 100 other connections always has one of `other_bytes` waiting.
fn granted_before(size_bytes: u64, other_bytes: impl Fn(usize) -> u64) -> Vec<u64> {
    // Without capacity, one request runs at a time.
    let account = Account::new(0);
    let enqueue = |size_bytes| {
        let mut asked = ask(&account, Use::Requests, size_bytes);
        is_granted(&mut asked);
        (size_bytes, asked)
    };
    let mut others = Vec::from_iter((0..100).map(|index| enqueue(other_bytes(index))));
    let ((_, mut own), mut before) = (enqueue(size_bytes), Vec::new());
    while !is_granted(&mut own) {
        let running = others.iter_mut().position(|(_, asked)| is_granted(asked)).unwrap();
        others.push(enqueue(other_bytes(100 + before.len())));
        before.push(others.remove(running).0);
        assert!(before.len() < 10_000, "the request starves");
    }
    before
}

#[test]
fn a_small_request_overtakes_a_burst_of_large_ones() {
    assert_eq!(granted_before(50, |_| 1400).len(), 5);
}

#[test]
fn a_request_that_is_no_smaller_than_the_others_keeps_its_place() {
    assert_eq!(granted_before(1400, |_| 1400).len(), 100);
    assert!(granted_before(1400, |_| 50).len() <= 101);
}

#[test]
fn later_requests_at_most_double_the_wait_of_a_large_one() {
    let before = granted_before(1400, |index| if index < 100 { 1400 } else { 50 });
    assert!(before.iter().sum::<u64>() <= 2 * 100 * 1400, "{before:?}");
}
