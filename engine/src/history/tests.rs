use super::*;
use crate::cow_tree::random::Random;
use crate::raft::EntryKind;

/// The term and the leader of each entry after the first. Leader 0 runs a release that writes no IDs.
type Log = Vec<(u64, u64)>;

fn history_of(log: &Log) -> History {
    let mut history = History::ending_at((FIRST_INDEX, 1));
    log.iter().for_each(|(term, leader)| history.push(*term, EpochId::from_number(*leader)));
    history
}

/// Appends random epochs, such that leaders of different logs often get the same term.
fn extend(log: &mut Log, random: &mut Random, has_old_leaders: bool) {
    for _ in 0..random.below(4) {
        let term = log.last().map_or(1, |(term, _)| *term) + 1 + random.below(2);
        let leader = if has_old_leaders && random.below(2) == 0 { 0 } else { 1 + random.below(1 << 40) };
        log.extend(std::iter::repeat_n((term, leader), 1 + random.below(3) as usize));
    }
}

/// Builds two logs that share a prefix and then continue independently.
fn two_logs(seed: u64, has_old_leaders: bool) -> [Log; 2] {
    let (mut random, mut original) = (Random(seed), Log::new());
    extend(&mut original, &mut random, has_old_leaders);
    [(); 2].map(|()| {
        let mut copy = original[..random.below(original.len() as u64 + 1) as usize].to_vec();
        extend(&mut copy, &mut random, has_old_leaders);
        copy
    })
}

fn first_difference([one, other]: &[Log; 2]) -> Option<u64> {
    one.iter().zip(other).position(|(one, other)| one != other).map(|place| place as u64 + FIRST_INDEX + 1)
}

#[test]
fn history_comparison_matches_log_comparison() {
    let mut seen = [0; 3];
    for seed in 1..2000 {
        let logs = two_logs(seed, false);
        let (kind, expected) = match first_difference(&logs) {
            None => (0, Relation::Prefix),
            Some(2) => (1, Relation::Unrelated),
            Some(index) => (2, Relation::Fork(index)),
        };
        seen[kind] += 1;
        let [one, other] = logs.each_ref().map(history_of);
        assert_eq!([one.compare(&other), other.compare(&one)], [expected; 2], "seed {seed}: {logs:?}");
        assert_eq!(History::decode(one.encode()), Ok(one), "seed {seed}");
    }
    assert!(seen.iter().all(|count| *count > 100), "{seen:?}");
}

#[test]
fn log_yields_only_to_a_later_term_without_rival_leaders() {
    let own = history_of(&vec![(2, 1), (4, 2)]);
    for (other, may_yield) in [
        (vec![(2, 1), (5, 3)], true),
        (vec![(2, 1), (3, 3), (5, 4)], true),
        (vec![(2, 0), (4, 0), (5, 0)], true),
        (vec![(2, 1), (3, 3)], false),
        (vec![(2, 1), (4, 3)], false),
        (vec![(2, 1), (4, 3), (5, 4)], false),
        (vec![(2, 3), (5, 4)], false),
    ] {
        assert_eq!(own.may_yield_to(&history_of(&other)), may_yield, "{other:?}");
    }
}

#[test]
fn partial_histories_never_compare_incorrectly() {
    for seed in 1..2000 {
        let logs = two_logs(seed, true);
        let [one, mut other] = logs.each_ref().map(history_of);
        let forgotten = seed as usize % other.epochs.len();
        Arc::make_mut(&mut other.epochs).drain(..forgotten);
        let (found, actual) = (one.compare(&other), first_difference(&logs));
        let is_right = match found.fork_index() {
            Some(index) => actual.is_some_and(|actual| actual <= index),
            None => found == Relation::Unknown || actual.is_none(),
        };
        assert!(is_right && found == other.compare(&one), "seed {seed}: {found:?} for {logs:?}");
    }
}

#[test]
fn history_keeps_newest_epochs() {
    let log = Log::from_iter((2..2000).map(|term| (term, term)));
    let whole = history_of(&log);
    assert!(whole.is_full() && whole.encode().len() <= 24 * 1024 + 8);
    let compared = [900, 1000].map(|length| whole.compare(&history_of(&log[..length].to_vec())));
    assert_eq!(compared, [Relation::Unknown, Relation::Prefix]);
}

#[test]
fn restores_are_equal_only_if_their_states_are() {
    let [one, same, other] = [7, 7, 8].map(|hash| History::restored_at((2, 1), hash));
    let others = [same, other, History::ending_at((FIRST_INDEX, 1)), history_of(&vec![(2, 5)])];
    let expected = [Relation::Prefix, Relation::Unrelated, Relation::Prefix, Relation::Unrelated];
    assert_eq!(others.map(|other| one.compare(&other)), expected);
}

#[test]
fn recovery_supersedes_only_earlier_histories() {
    let mut recovered = history_of(&vec![(2, 5)]);
    recovered.recover_at((1000, 3), 7);
    recovered.push(4, EpochId::from_number(6));
    let (ahead, mut later) = (history_of(&vec![(2, 5), (2, 5)]), recovered.clone());
    recovered.push(4, None);
    later.push(5, EpochId::from_number(8));
    assert_eq!([&ahead, &later].map(|other| recovered.compare(other)), [3, 1002].map(Relation::Fork));
    assert_eq!([&ahead, &later].map(|other| recovered.supersedes(other)), [true, false]);
}

#[test]
fn entries_without_ids_fork_from_a_recovery_with_their_term() {
    let (mut recovered, mut left_behind) = (History::ending_at((8, 2)), History::ending_at((8, 2)));
    recovered.recover_at((1_000, 3), 7);
    left_behind.push(3, None);
    let mut recovered_twice = recovered.clone();
    recovered_twice.recover_at((2_000, 4), 7);
    for recovered in [recovered, recovered_twice] {
        for (other, relation) in [
            (left_behind.clone(), Relation::Fork(9)),
            (History::ending_at((999, 3)), Relation::Fork(999)),
            // The recovered state itself, as an earlier release stores it.
            (History::ending_at((1_000, 3)), Relation::Unknown),
            (recovered.clone(), Relation::Prefix),
        ] {
            assert_eq!([recovered.compare(&other), other.compare(&recovered)], [relation; 2], "{other:?}");
        }
    }
}

#[test]
fn recovery_skips_only_the_indexes_before_its_state() {
    let mut history = History::ending_at((8, 2));
    let skipped = |history: &History| Vec::from_iter((1..30).filter(|index| history.has_skipped(*index)));
    history.recover_at((11, 3), 7);
    assert_eq!(skipped(&history), [9, 10]);
    history.recover_at((14, 4), 7);
    assert_eq!(skipped(&history), [9, 10, 12, 13]);
    history.push(5, None);
    assert_eq!(skipped(&history), [9, 10, 12, 13]);
}

#[test]
fn epoch_id_is_read_from_first_entry() {
    let id = EpochId::derive(1, 2);
    let entry = |index, term, data| LogEntry { term, index, kind: EntryKind::Commands, data };
    let entries = [entry(2, 2, id.to_entry()), entry(3, 3, Bytes::new()), entry(5, 4, id.to_entry())];
    let history = History::ending_at((1, 1)).followed_by(&entries);
    assert_eq!((history.position(), history.id_of(2), history.id_of(3)), ((3, 3), Some(id), None));
}

#[test]
fn invalid_histories_are_rejected() {
    let too_long = Vec::from_iter([9999].into_iter().chain((1..=1025).flat_map(|at| [at, at, at])));
    for numbers in
        [&[][..], &[5], &[5, 1, 1], &[5, 6, 1, 0], &[5, 1, 2, 0, 1, 3, 0], &[5, 1, 2, 0, 2, 2, 0], &too_long]
    {
        assert_eq!(History::from_numbers(numbers), None, "{numbers:?}");
    }
    assert!(History::decode(Bytes::from_static(&[1; 33])).is_err());
}
