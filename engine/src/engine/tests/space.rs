//! Tests the automatic disarming of NOSPACE alarms, and `--compact-on-pressure`.

use super::cluster::Cluster;
use super::command::Command;
use super::memory::{leader, run};
use super::parse::put_request;
use crate::engine::quota::no_space;
use crate::ids::MemberId;
use crate::input::Input;
use crate::interface::{StorageEvent, Survey};
use crate::random::Random;
use crate::request::{AlarmRequest, CompactRequest, Request};
use crate::storage::{Limits, index_bytes};

const QUOTA_BYTES: u64 = 100_000;

/// Returns the cluster, and the IDs of the leader and both followers.
fn cluster(quota_bytes: u64, compacts_on_pressure: bool) -> (Cluster, [u64; 3]) {
    let mut cluster = Cluster::default();
    cluster.create(3, |config| (config.quota_bytes, config.reports_hashes) = (quota_bytes, true));
    cluster.pass(3000, None).unwrap();
    (1..=3).for_each(|id| cluster.engine(id).space.compacts_on_pressure = compacts_on_pressure);
    let leader = leader(&mut cluster);
    (cluster, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

/// Returns whether the put succeeded.
fn put(cluster: &mut Cluster, id: u64, key: &str, value_bytes: usize) -> bool {
    let output = run(cluster, id, Request::Put(put_request(key, &"v".repeat(value_bytes), 0, false)));
    assert!(output.contains("put") || output.contains("space exceeded"), "{output}");
    !output.contains("space exceeded")
}

fn fill_with_history(cluster: &mut Cluster, id: u64) {
    assert!((0..200).any(|_| !put(cluster, id, "k", 1000)));
}

/// Compacts all but the last `kept` revisions.
fn compact(cluster: &mut Cluster, id: u64, kept: i64) {
    let revision = cluster.engine(id).status().revision - kept;
    run(cluster, id, Request::Compact(CompactRequest { revision, physical: false }));
}

fn alarms_after(cluster: &mut Cluster, id: u64, secs: u64) -> Vec<u64> {
    cluster.pass(secs * 1000, None).unwrap();
    cluster.engine(id).status().alarms.iter().map(|alarm| alarm.member.0).collect()
}

#[test]
fn automatic_alarm_clears_after_one_minute_with_free_space() {
    let (mut cluster, [leader, raiser, _]) = cluster(QUOTA_BYTES, false);
    fill_with_history(&mut cluster, raiser);
    compact(&mut cluster, leader, 82);
    assert_eq!(alarms_after(&mut cluster, leader, 90), [raiser], "usage is still above the clear threshold");
    compact(&mut cluster, leader, 0);
    assert_eq!(alarms_after(&mut cluster, leader, 59), [raiser]);
    assert_eq!(alarms_after(&mut cluster, leader, 5), []);
    assert!(put(&mut cluster, raiser, "k", 1000));
}

#[test]
fn automatic_alarm_clears_after_restarts_with_larger_quota() {
    let (mut cluster, [_, raiser, other]) = cluster(QUOTA_BYTES, false);
    fill_with_history(&mut cluster, raiser);
    for id in 1..=3 {
        assert_eq!(alarms_after(&mut cluster, other, 70), [raiser], "member {id} has no room yet");
        cluster.step(id, Input::CheckpointsWanted(2));
        cluster.pass(3000, None).unwrap();
        cluster.crash(id);
        cluster.node(id).member.config.quota_bytes *= 10;
        cluster.start(id);
    }
    assert_eq!(alarms_after(&mut cluster, other, 70), []);
}

#[test]
fn operator_alarm_is_not_cleared() {
    let raise = |member| Request::Alarm(AlarmRequest::Activate(no_space(MemberId(member))));
    for is_same_member in [false, true] {
        let (mut cluster, [leader, raiser, other]) = cluster(QUOTA_BYTES, false);
        fill_with_history(&mut cluster, raiser);
        let named = if is_same_member { raiser } else { other };
        run(&mut cluster, other, raise(named));
        compact(&mut cluster, leader, 0);
        assert_eq!(alarms_after(&mut cluster, leader, 200), [named]);
    }
}

#[test]
fn down_member_blocks_clearing_only_its_own_alarm() {
    for is_raiser_down in [false, true] {
        let (mut cluster, [leader, raiser, other]) = cluster(QUOTA_BYTES, false);
        fill_with_history(&mut cluster, raiser);
        cluster.crash(if is_raiser_down { raiser } else { other });
        compact(&mut cluster, leader, 0);
        assert_eq!(alarms_after(&mut cluster, leader, 70).len(), usize::from(is_raiser_down));
    }
}

#[test]
fn put_after_disarm_succeeds_on_lagging_member() {
    let (mut cluster, [leader, raiser, _]) = cluster(QUOTA_BYTES, false);
    fill_with_history(&mut cluster, raiser);
    cluster.cut.insert((leader, raiser));
    compact(&mut cluster, leader, 0);
    run(&mut cluster, leader, Request::Alarm(AlarmRequest::Deactivate(no_space(MemberId(raiser)))));
    cluster.cut.clear();
    cluster.ask(raiser, false, Request::Put(put_request("k", "v", 0, false)));
    assert_eq!(alarms_after(&mut cluster, leader, 1), []);
    assert!(cluster.out.contains("put"), "{}", cluster.out);
}

#[test]
fn pressure_compaction_keeps_most_history_without_blocking_writes() {
    for seed in 0..8 {
        let ((mut cluster, [leader, ..]), mut random) = (cluster(QUOTA_BYTES, true), Random::new(seed));
        let keys = 1 + random.below(40);
        for _ in 0..300 {
            let compacted = cluster.engine(leader).status().compacted_revision;
            let (id, key, value_bytes) = (1 + random.below(3), random.below(keys), 1 + random.below(2000));
            assert!(put(&mut cluster, id, &key.to_string(), value_bytes as usize), "seed {seed}");
            let status = cluster.engine(leader).status();
            let least_bytes = (QUOTA_BYTES - status.live_bytes) * 7 / 10 + status.live_bytes - 2200;
            let least_bytes = if status.compacted_revision == compacted { 0 } else { least_bytes };
            assert!((least_bytes..=QUOTA_BYTES).contains(&status.state_bytes), "seed {seed}: {status:?}");
        }
        assert!(cluster.engine(leader).status().compacted_revision > 0, "seed {seed}");
    }
}

#[test]
fn history_stays_if_the_live_keys_alone_exceed_the_quota() {
    let (mut cluster, [leader, ..]) = cluster(QUOTA_BYTES, true);
    assert!(["a", "b"].repeat(5).iter().all(|key| put(&mut cluster, leader, key, 1000)));
    cluster.engine(leader).config.quota_bytes = 2000;
    assert!(!put(&mut cluster, leader, "a", 1000));
    assert_eq!(cluster.engine(leader).status().compacted_revision, -1);
}

#[test]
fn slow_watcher_on_follower_delays_compaction_until_critical() {
    const VALUE_BYTES: usize = 200_000;
    let (mut cluster, [leader, follower, _]) = cluster(100 * VALUE_BYTES as u64, true);
    let (range, start) = ("k".to_owned(), None);
    let watch =
        Command::Watch { member: follower, stream: 1, range, id: None, start, prev: None, fragment: None };
    cluster.perform(&watch).unwrap();
    cluster.perform(&Command::Slow(follower, 1)).unwrap();
    let mut overtaken_at_bytes = 0;
    for _ in 0..130 {
        let before = cluster.engine(leader).status();
        assert!(put(&mut cluster, leader, "k", VALUE_BYTES));
        cluster.pass(500, None).unwrap();
        let needed = cluster.engine(follower).watches.oldest_unsent_revision().unwrap_or(i64::MAX);
        if cluster.engine(leader).status().compacted_revision >= needed {
            overtaken_at_bytes = before.state_bytes;
            break;
        }
    }
    assert_eq!(overtaken_at_bytes / VALUE_BYTES as u64, 90);
}

#[test]
fn memory_and_disk_limits_trigger_compaction() {
    for is_disk_limited in [false, true] {
        let (mut cluster, [leader, follower, _]) = cluster(u64::MAX, true);
        let (now, limits) = (cluster.now, Limits::of_budget(if is_disk_limited { 1 << 20 } else { 1 << 16 }));
        let disk_bytes = is_disk_limited.then_some(200_000);
        let survey =
            Survey { wal_removed_index: 0, oldest_catch_up_read: None, unused_files: Vec::new(), disk_bytes };
        cluster.node(follower).member.handle(now, StorageEvent::Resized(limits).into());
        for _ in 0..400 {
            let survey = Survey { unused_files: Vec::new(), ..survey };
            let now = cluster.now;
            cluster.node(follower).member.handle(now, StorageEvent::Surveyed(survey).into());
            assert!(put(&mut cluster, leader, "k", 1000));
            let state = cluster.engine(follower).state();
            assert!(index_bytes(state, &limits) <= limits.index_bytes);
            assert!(state.store().state_bytes() <= disk_bytes.map_or(u64::MAX, |disk_bytes| disk_bytes / 2));
        }
        assert!((2..370).contains(&cluster.engine(leader).status().compacted_revision));
    }
}

#[test]
fn unapplied_operator_alarm_is_not_cleared() {
    let (mut cluster, [leader, raiser, _]) = cluster(QUOTA_BYTES, false);
    fill_with_history(&mut cluster, raiser);
    compact(&mut cluster, leader, 0);
    assert_eq!(alarms_after(&mut cluster, leader, 59), [raiser]);
    // The disarm becomes due while the operator's alarm waits for the disks.
    (1..=3).for_each(|id| cluster.node(id).boot.is_stalled = true);
    cluster.ask(leader, false, Request::Alarm(AlarmRequest::Activate(no_space(MemberId(raiser)))));
    cluster.pass(5000, None).unwrap();
    (1..=3).for_each(|id| cluster.node(id).boot.is_stalled = false);
    assert_eq!(alarms_after(&mut cluster, leader, 5), [raiser]);
}
