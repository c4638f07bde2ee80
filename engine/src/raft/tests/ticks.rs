//! Late and deferred ticks.

use crate::config::Config;
use crate::ids::{ClusterId, MemberId};
use crate::raft::driver::{Driver, Output, Role};
use crate::raft::{RaftMessage, RaftMessageKind, RecoveredLog, SnapshotMeta};
use crate::time::Time;

#[test]
fn paused_member_ticks_once() {
    let config = Config::new(MemberId(1), ClusterId(1));
    let meta = SnapshotMeta { voters: (1..=3).map(MemberId).collect(), ..SnapshotMeta::default() };
    let log = RecoveredLog::default();
    let mut driver = Driver::recover(&config, &meta, log, 1, Time::ZERO);
    assert_eq!(driver.next_tick_at(), Time::from_ms(100));
    driver.tick(Time::from_ms(99));
    assert_eq!(driver.next_tick_at(), Time::from_ms(100), "too early");
    driver.tick(Time::from_ms(130));
    assert_eq!(driver.next_tick_at(), Time::from_ms(200), "a slightly late tick keeps the schedule");
    // A one-hour pause spans many election timeouts, but counts as one tick.
    driver.tick(Time::from_ms(3_600_000));
    assert_eq!(driver.next_tick_at(), Time::from_ms(3_600_100));
    assert_eq!((driver.role(), driver.take_output()), (Role::Follower, Output::default()));
}

#[test]
fn deferred_ticks_do_not_move_the_election() {
    let campaign_at = |heartbeats_ms: &[u64], seed: u64, defers: bool| {
        let meta = SnapshotMeta { voters: (1..=3).map(MemberId).collect(), ..SnapshotMeta::default() };
        let (config, log) = (Config::new(MemberId(1), ClusterId(1)), RecoveredLog::default());
        let mut driver = Driver::recover(&config, &meta, log, seed, Time::ZERO);
        let mut wake_at = Time::ZERO;
        (0..10_000).map(Time::from_ms).find(|&now| {
            let is_heard = heartbeats_ms.contains(&now.as_ms());
            if is_heard || now >= wake_at {
                while driver.has_deferred_tick(now) {
                    driver.tick(now);
                }
                driver.tick(now);
                if is_heard {
                    let heartbeat =
                        RaftMessage { kind: RaftMessageKind::Heartbeat, term: 1, ..RaftMessage::default() };
                    driver.step(MemberId(2), heartbeat).unwrap();
                }
                if let Some(write) = driver.take_output().persist {
                    driver.persisted(write.id);
                }
                wake_at = if defers { driver.defer_ticks() } else { driver.next_tick_at() };
            }
            driver.role() != Role::Follower
        })
    };
    let mut random = crate::random::Random::new(1);
    for seed in 0..200 {
        let mut at_ms = 0;
        let heartbeats_ms = [(); 6].map(|()| {
            at_ms += 1 + random.below(450);
            at_ms
        });
        let [punctual, deferred] = [false, true].map(|defers| campaign_at(&heartbeats_ms, seed, defers));
        assert!(punctual.is_some() && punctual == deferred, "{heartbeats_ms:?}: {punctual:?}, {deferred:?}");
    }
}
