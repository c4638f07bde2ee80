use super::ledger::Lane;
use super::*;
use crate::admission::connection;
use detcd_engine::random::Random;
use futures_util::FutureExt;
use std::task::Waker;

fn account(capacity_bytes: u64) -> Arc<Account> {
    Account::new(Limits::default(), capacity_bytes)
}

fn is_granted(asked: &mut Reservation) -> bool {
    asked.poll_granted(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn read_waits_until_memory_is_released() {
    let account = account(8000);
    let (mut first, mut second) = (account.ask(Use::Sorts, 2000), account.ask(Use::Sorts, 1000));
    assert!(!is_granted(&mut second) && account.is_contended(Use::Sorts));
    assert!(account.ask(Use::Requests, 3000).is_granted(), "other uses have their own queue");
    first.shrink_to(1250);
    assert!(is_granted(&mut second));
    assert_eq!(
        (account.used_bytes(Use::Sorts), account.free_bytes(), account.take_read_waits()),
        (2250, 5750, 1)
    );
}

#[test]
fn unreserved_memory_and_a_lower_capacity_make_reservations_wait() {
    let account = account(8000);
    let _first = account.ask(Use::Requests, 1000);
    account.note_unreserved(0, 6500);
    let mut second = account.ask(Use::Requests, 1000);
    assert!(!is_granted(&mut second) && account.try_hold(501).is_none());
    assert!(account.ask(Use::Requests, 300).is_granted(), "a small one overtakes");
    account.set_capacity(8500);
    assert!(is_granted(&mut second));
    account.note_unreserved(6500, 0);
    assert_eq!(account.free_bytes(), 6500);
}

#[test]
fn smaller_request_overtakes_stuck_larger_ones() {
    for bulk_bytes in [700, 1000, 15_000, 100_000, 1_000_000, 1 << 30] {
        let account = account(4 << 20);
        let _bulk = Vec::from_iter((0..3000).map(|_| account.ask(Use::Requests, bulk_bytes)));
        let lane_bytes = account.ledger().lane_bytes(Use::Requests, Lane::Overtaking);
        for size_bytes in (0..20).map(|halvings| bulk_bytes.min(lane_bytes / 2) >> 1 >> halvings) {
            let is_granted = account.ask(Use::Requests, size_bytes.max(1)).is_granted();
            assert!(is_granted, "{size_bytes} bytes wait behind requests of {bulk_bytes}");
        }
    }
}

#[test]
fn burst_does_not_block_other_connections() {
    let account = account(8000);
    let ask = |count| {
        let asks = async { Vec::from_iter((0..count).map(|_| account.ask(Use::Requests, 1000))) };
        connection(asks).now_or_never().unwrap()
    };
    let (mut burst, mut own) = (ask(500), ask(1).remove(0));
    burst.drain(..2).for_each(drop);
    assert!(is_granted(&mut own));
}

/// A model of the account's clients, which arrive, cancel, finish, or hold their memory for a long time.
struct Clients {
    random: Random,
    account: Arc<Account>,
    /// Each reservation, the step at which it arrived, and whether its client reads slowly.
    all: Vec<(Reservation, u64, bool)>,
}

impl Clients {
    fn step(&mut self, step: u64) {
        let Clients { random, account, all } = self;
        let mut arrive = |random: &mut Random| {
            let (purpose, scale) = (Use::ALL[random.below(3) as usize], 1 << random.below(15));
            let (size_bytes, place) = (1 + random.below(scale), random.below(3));
            let place = account.ledger().ask(purpose, size_bytes, place);
            let reservation = Reservation { account: Arc::clone(account), purpose, size_bytes, place };
            all.push((reservation, step, random.below(8) == 0));
        };
        match random.below(20) {
            0 => account.set_capacity(2000 << random.below(5)),
            1 => {
                account.unreserved_bytes.store(random.below(3) * random.below(9000), Ordering::Relaxed);
                account.ledger().grant_waiting();
            }
            2..=11 => arrive(random),
            _ if all.is_empty() => {}
            12 => {
                let place = random.below(all.len() as u64) as usize;
                all[place].0.promote();
            }
            choice => {
                let place = random.below(all.len() as u64) as usize;
                let (reservation, _, is_slow) = &all[place];
                if choice == 13 || reservation.is_granted() && !is_slow {
                    all.remove(place);
                }
            }
        }
    }

    /// Polls every reservation, and returns the lanes that have granted one.
    fn poll(&mut self, step: u64) -> Vec<(Use, ReservationState)> {
        let mut granted = Vec::new();
        for (reservation, arrival, _) in &mut self.all {
            if (!reservation.is_granted() || *arrival == step) && is_granted(reservation) {
                granted.push((reservation.purpose, reservation.place));
            }
        }
        granted
    }

    fn sizes(&self, purpose: Use, is_wanted: impl Fn(ReservationState) -> bool) -> Vec<u64> {
        let own = self.all.iter().filter(|(own, ..)| own.purpose == purpose && is_wanted(own.place));
        own.map(|(own, ..)| own.size_bytes).collect()
    }
}

#[test]
fn reservations_are_bounded_wait_only_for_memory_and_all_end() {
    for seed in 0..100 {
        let replay = format!("seed {seed}; replay: cargo test -p detcd-member reservations_are_bounded");
        let mut clients = Clients { random: Random::new(seed), account: account(8000), all: Vec::new() };
        for step in 0..200 {
            clients.step(step);
            let (granted, ledger) = (clients.poll(step), clients.account.ledger());
            let held =
                |purpose| clients.sizes(purpose, |place| matches!(place, ReservationState::Granted(_)));
            let held_bytes = Use::ALL.map(|purpose| held(purpose).iter().sum::<u64>());
            assert_eq!(Use::ALL.map(|purpose| ledger.used_bytes(purpose)), held_bytes, "{replay}");
            let free_bytes = ledger.capacity_bytes.saturating_sub(held_bytes.iter().sum());
            for purpose in Use::ALL {
                let waiting = clients.sizes(purpose, |place| matches!(place, ReservationState::Queued(_)));
                let [in_turn, overtaking] = [Lane::Fifo, Lane::Overtaking].map(|lane| {
                    let (sizes, lane_bytes) = (
                        clients.sizes(purpose, |place| place == ReservationState::Granted(lane)),
                        ledger.lane_bytes(purpose, lane),
                    );
                    // Lowering the capacity revokes nothing, so the bound holds only at the time of a grant.
                    let is_bounded =
                        sizes.iter().sum::<u64>() <= lane_bytes || lane == Lane::Fifo && sizes.len() == 1;
                    assert!(
                        is_bounded || !granted.contains(&(purpose, ReservationState::Granted(lane))),
                        "{replay}"
                    );
                    (sizes.len(), lane_bytes.saturating_sub(sizes.iter().sum()))
                });
                let room_bytes = in_turn.1.min(free_bytes.saturating_sub(ledger.unreserved_bytes));
                let is_needless =
                    waiting.iter().max().is_some_and(|size| in_turn.0 == 0 || *size <= room_bytes);
                assert!(!is_needless, "{waiting:?} wait beside free memory with {replay}");
                let could_overtake =
                    waiting.iter().any(|size| 2 * size <= overtaking.1 && *size <= free_bytes);
                assert!(!could_overtake, "{waiting:?} wait behind larger ones with {replay}");
            }
        }
        // Check that a steady stream of small reservations does not starve the waiting ones.
        let (Clients { account, mut all, .. }, mut small) = (clients, Vec::new());
        for round in 0.. {
            assert!(round < 5000, "{} reservations starve with {replay}", all.len());
            let later = Vec::from_iter(all.iter().map(|(own, ..)| account.ask(own.purpose, 300)).take(3));
            small.retain_mut(|own| !is_granted(own));
            small.extend(later);
            all.retain_mut(|(own, ..)| !is_granted(own));
            if all.is_empty() {
                break;
            }
        }
        drop(small);
        assert_eq!(
            (Use::ALL.map(|purpose| account.used_bytes(purpose)), account.waiting()),
            ([0; 4], 0),
            "{replay}"
        );
    }
}
