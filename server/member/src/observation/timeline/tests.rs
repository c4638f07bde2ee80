use super::*;
use detcd_engine::random::Random;

/// Compares lookups with a model that records the time of every write. Odd seeds include outages.
#[test]
fn lookups_are_correct_and_precise_without_outages() {
    for seed in 0..4 {
        let (mut random, mut timeline) = (Random::new(seed), Timeline::default());
        let (mut written_ms, mut now_ms) = (vec![0], 0);
        let replay = format!("seed {seed}; replay: cargo test -p detcd-member timeline");
        for _ in 0..6000 {
            timeline.observe(written_ms.len() as i64 - 1, now_ms, now_ms + 5);
            let is_outage = seed % 2 == 1 && random.below(500) == 0;
            let step_ms = if is_outage { 600_000 } else { 2000 };
            if random.below(5) == 0 {
                written_ms.push(now_ms + 1 + random.below(step_ms) as i64);
            }
            now_ms += step_ms as i64;
        }
        assert!(timeline.marks.len() < written_ms.len() * 3 / 4, "{replay}");
        for (revision, &time_ms) in written_ms.iter().enumerate() {
            let (earliest_ms, latest_ms) = timeline.written_between(revision as i64, now_ms);
            assert!(earliest_ms < Some(time_ms) && time_ms <= latest_ms, "{replay}");
        }
        for time_ms in (5..now_ms).step_by(777) {
            let Ok(revision) = timeline.revision_at(time_ms, now_ms) else {
                assert!(seed % 2 == 1, "{replay}");
                continue;
            };
            assert!(written_ms[revision as usize] <= time_ms, "{replay}");
            let omitted_ms = written_ms.get(revision as usize + 1).map_or(0, |next_ms| time_ms - next_ms);
            let age_ms = now_ms - time_ms;
            assert!(omitted_ms <= if age_ms > 3_600_000 { age_ms / 100 } else { 3000 }, "{replay}");
        }
    }
}

#[test]
fn oldest_marks_are_dropped_at_limit() {
    let marks =
        (0..MARKS_MAX as i64).map(|revision| Mark { revision, first_ms: revision, last_ms: revision });
    let mut timeline =
        Timeline { marks: marks.collect(), backup_ms: None, archive_due_ms: Some(0), trial_ms: None };
    timeline.observe(10_000, 10_000, 10_000);
    assert_eq!(timeline.encode(10_000, 10_000).len(), BYTES_MAX);
    assert_eq!([0, 1].map(|time_ms| timeline.revision_at(time_ms, 10_000)), [Err(Unknown::TooEarly), Ok(1)]);
}

fn example() -> Timeline {
    let mut timeline = Timeline { backup_ms: Some(8000), ..Timeline::default() };
    for (revision, began_ms) in [(5, 1000), (5, 2000), (9, 9000)] {
        timeline.observe(revision, began_ms, began_ms + 2);
    }
    timeline
}

#[test]
fn lower_revision_discards_later_marks() {
    let mut timeline = example();
    assert_eq!(timeline.revision_at(9500, 20_000), Ok(9));
    timeline.observe(7, 20_000, 20_000);
    assert_eq!(timeline.revision_at(9500, 20_000), Err(Unknown::Gap(5)));
}

#[test]
fn version_1_is_read_across_a_restart_and_any_damage_is_detected() {
    let (fixture, saved_ms) = (include_bytes!("version-1.bin"), 1_800_000_000_000);
    assert_eq!(example().encode(10_000, saved_ms), fixture);
    assert_eq!(Timeline::decode(fixture, 15_000, saved_ms + 5000), Ok(example()));
    assert!(Timeline::decode(fixture, 0, saved_ms - 1).unwrap_err().contains("clock"));
    for offset in 0..fixture.len() {
        let mut flipped = *fixture;
        flipped[offset] ^= 1;
        assert!(
            [&flipped[..], &fixture[..offset]]
                .iter()
                .all(|bytes| Timeline::decode(bytes, 0, saved_ms).is_err())
        );
    }
}

#[test]
fn version_2_preserves_archive_deadline() {
    let (fixture, saved_ms) = (include_bytes!("version-2.bin"), 1_800_000_000_000);
    let timeline = Timeline { archive_due_ms: Some(12_000), ..example() };
    assert_eq!(timeline.encode(10_000, saved_ms), fixture);
    assert_eq!(Timeline::decode(fixture, 15_000, saved_ms + 5000), Ok(timeline));
}
