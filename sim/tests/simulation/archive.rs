//! Runs the archiver and restores against a simulated cluster, storage and clocks.
//!
//! `ARCHIVE_SEEDS=FIRST..END` selects the seeds.
#![allow(clippy::unwrap_used, reason = "a test")]

mod check;
mod source;
mod storage;
mod world;

use check::{Memory, Restore, restore};
use detcd_archive::{Error, Reporter, RetentionFlags, Storage, Target, verify};
use detcd_engine::request::Request;
use madsim::task::spawn;
use madsim::time::{sleep, timeout};
use sim_core::check::reference_history::ReferenceHistory;
use sim_core::clock::simulated_now;
use sim_core::cluster::{Cluster, Restoration};
use sim_core::random::Seed;
use sim_core::runner::{Simulator, on_new_thread};
use sim_core::swarm::Swarm;
use sim_core::trace::Trace;
use sim_core::workload::client::put;
use source::Host;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::{Fault, SNAPSHOT_INTERVAL_MS, State, World, ask, start_cluster};

/// The true wall clock at the start of a run.
const EPOCH_MS: i64 = 1_800_000_000_000;
const FAULTS_MS: i64 = 80_000;
/// Long enough to replace a damaged snapshot, and for the damage to expire.
const RECOVERY_MS: i64 = 75_000;

fn now_ms() -> i64 {
    simulated_now().as_millis() as i64
}

pub(crate) async fn sleep_ms(duration_ms: i64) {
    sleep(Duration::from_millis(duration_ms.unsigned_abs())).await;
}

pub(crate) fn seeds(variable: &str, default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var(variable) else { return default };
    let (first, end) = text.split_once("..").expect("FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
}

/// Returns the scenario's result and the archivers' output.
fn simulate<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    seed: u64,
    faults: Option<&'static [Fault]>,
    scenario: fn(Arc<World>) -> F,
) -> (T, Vec<String>) {
    let (host, test) =
        (Arc::new(Host::default()), std::thread::current().name().unwrap_or_default().to_owned());
    let result = on_new_thread(seed, || {
        let (simulator, host) = (Simulator::new(seed, Duration::from_secs(3600)), Arc::clone(&host));
        let cluster = Arc::new(Mutex::new(None));
        let started = Arc::clone(&cluster);
        let result = simulator.run(async move {
            let world = World::start(Seed(seed), faults, host);
            *started.lock().unwrap() = Some(world.cluster.clone());
            Ok(scenario(world).await)
        });
        simulator.clear(|| cluster.lock().unwrap().iter().for_each(Cluster::clear));
        result
    });
    let lines = host.lines.lock().unwrap().clone();
    let replay = format!("ARCHIVE_SEEDS={seed}..{} cargo test --test simulation {test}", seed + 1);
    (result.unwrap_or_else(|failure| panic!("{}\n{failure}\nreplay: {replay}", lines.join("\n"))), lines)
}

/// How often each check had something to check: restores of the three kinds of target, claims and deletions.
type Counts = [usize; 5];

async fn faults_and_recovery(world: Arc<World>) -> Counts {
    let (operator, auditor) =
        (spawn(check::operate(Arc::clone(&world))), spawn(check::audit_claims(Arc::clone(&world))));
    let injectors = world::FAULT_GROUPS.map(|(name, group)| spawn(Arc::clone(&world).inject(name, group)));
    sleep_ms(FAULTS_MS).await;
    world.phase.recover();
    for injector in injectors {
        injector.await.unwrap();
    }
    let has_been_full = world.storage.state().has_been_full;
    sleep_ms(RECOVERY_MS + if world.has_had(&[Fault::Kill, Fault::Gap]) { 25_000 } else { 0 }).await;
    world.phase.quiet();
    let (mut restores, claims) = (operator.await.unwrap(), auditor.await.unwrap());
    // The last leases expire.
    sleep_ms(18_000).await;
    restores.extend(has_recovered(&world).await);
    world.kill_archivers(3_600_000);
    let deletions = std::mem::take(&mut world.storage.state().deletions);
    let count =
        |is_kind: fn(&Target) -> bool| restores.iter().filter(|restore| is_kind(&restore.target)).count();
    let counts = [
        count(|target| matches!(target, Target::Latest)),
        count(|target| matches!(target, Target::Revision(_))),
        count(|target| matches!(target, Target::TimeMs(_))),
        claims,
        deletions.len(),
    ];
    for deletion in deletions {
        check::check_deletion(&world, deletion, has_been_full).await;
    }
    let reference = ReferenceHistory::new(world.event_log.revisions()).unwrap();
    restores.iter().for_each(|restore| restore.check(&world, &reference));
    counts
}

/// One archiver runs, the archive is intact, current and bounded, and no archiver has exited without a reason.
async fn has_recovered(world: &World) -> Vec<Restore> {
    let (head, objects) = (world.revision_by(now_ms()), world.storage.state().objects.clone());
    {
        let state = world.state();
        let claims: Vec<_> =
            state.processes.iter().map(|process| process.archiver.status().restorable).collect();
        assert!(
            matches!(claims[..], [Some((revision, at_ms))] if revision == head && now_ms() - at_ms < 2000),
            "{claims:?}"
        );
        let has_reason = |error: &Error| match error {
            // A write that failed may still arrive.
            Error::Conflict(_) => world.has_had(&[Fault::Rival, Fault::Storage(storage::Health::Flaky)]),
            Error::Transient(text) => text.starts_with("cannot list"),
            _ => false,
        };
        assert!(state.exits.iter().all(has_reason), "{:?}", state.exits);
    }
    let needed = (world.retention.period_ms.unwrap() / SNAPSHOT_INTERVAL_MS) as usize
        + world.retention.snapshots.unwrap_or(0) as usize;
    let snapshots = objects.keys().filter(|path| path.ends_with(".db")).count();
    assert!(snapshots <= needed + 5, "the archive has {snapshots} snapshots");
    let archive = world.frozen(objects);
    let survey = verify(&archive, &Memory).await.unwrap();
    assert_eq!((survey.problems, survey.rebuilt_revision), (Vec::new(), Some(head)));
    // A step of both clocks takes minutes to settle.
    let by_time =
        (!world.has_had(&[Fault::BothClocks])).then_some(Target::TimeMs(EPOCH_MS + now_ms() - 11_000));
    let mut restores = Vec::new();
    for target in [Target::Latest].into_iter().chain(by_time) {
        restores.push(restore(&archive, target).await.unwrap_or_else(|error| panic!("{target:?}: {error}")));
    }
    restores
}

#[test]
fn restores_metrics_and_retention_are_correct_under_faults() {
    let mut totals = Counts::default();
    for seed in seeds("ARCHIVE_SEEDS", 0..40) {
        let (counts, _) = simulate(seed, None, faults_and_recovery);
        totals = std::array::from_fn(|index| totals[index] + counts[index]);
    }
    println!("restores of the newest state, a revision and a time; claims; deletions: {totals:?}");
    assert!(!totals.contains(&0), "{totals:?}");
}

#[test]
fn snapshot_is_not_restorable_while_reads_fail() {
    for replaces_a_lost_one in [0, 1] {
        simulate(replaces_a_lost_one, Some(&[]), |world| async move {
            let restorable = || world.state().processes[0].archiver.status().restorable;
            sleep_ms(1).await;
            if world.seed.0 == 1 {
                sleep_ms(20_000).await;
                world.storage.state().objects.retain(|path, _| !path.ends_with(".db"));
            }
            while restorable().is_some() {
                sleep_ms(1).await;
            }
            world.storage.state().health = storage::Health::WriteOnly;
            for _ in 0..300 {
                sleep_ms(100).await;
                assert_eq!(restorable(), None);
            }
            world.storage.state().health = storage::Health::Normal;
            sleep_ms(30_000).await;
            assert!(restorable().is_some());
        });
    }
}

#[test]
fn deleted_archive_recovers_with_second_archiver() {
    for seed in seeds("ARCHIVE_SEEDS", 0..12) {
        simulate(seed, Some(&[]), |world| async move {
            let mut random = world.seed.stream("deletion");
            sleep_ms(random.within(20_000..28_000) as i64).await;
            world.storage.state().objects.clear();
            world.start_archiver();
            if random.happens(500_000) {
                sleep_ms(random.within(0..3000) as i64).await;
                world.kill_archivers(0);
            }
            sleep_ms(RECOVERY_MS).await;
            let objects = world.storage.state().objects.clone();
            assert_eq!(verify(&world.frozen(objects), &Memory).await.unwrap().problems, [""; 0]);
            let State { exits, processes, .. } = &*world.state();
            assert!(exits.iter().all(|exit| matches!(exit, Error::Conflict(_))), "{exits:?}");
            assert!(matches!(&processes[..], [only] if only.archiver.status().restorable.is_some()));
        });
    }
}

#[test]
fn snapshot_only_chain_counts_as_gap() {
    simulate(0, Some(&[]), |world| async move {
        sleep_ms(5000).await;
        world.storage.create("chains/000003/snapshots/000000000002.db", "snapshot".into()).await.unwrap();
        world.kill_archivers(0);
        let frozen = || world.frozen(world.storage.state().objects.clone());
        let (before, error) = (frozen(), "no complete snapshot after its last gap");
        assert!(restore(&before, Target::Latest).await.is_err_and(|found| found.to_string().contains(error)));
        assert!(verify(&before, &Memory).await.unwrap().problems[0].contains(error));
        sleep_ms(5000).await;
        restore(&frozen(), Target::Latest).await.unwrap();
    });
}

#[test]
fn restore_to_time_in_archiver_outage_tolerates_clock_skew() {
    const OUTAGE_MS: i64 = 12_000;
    let scenario = |world: Arc<World>| async move {
        world.host.member_error_ms.store(2500, Ordering::Relaxed);
        sleep_ms(15_000).await;
        world.kill_archivers(OUTAGE_MS);
        let killed_ms = now_ms();
        sleep_ms(OUTAGE_MS + 1000).await;
        let archive = world.frozen(world.storage.state().objects.clone());
        let (reference, mut count) = (ReferenceHistory::new(world.event_log.revisions()).unwrap(), 0);
        for time_ms in (killed_ms..killed_ms + OUTAGE_MS).step_by(500) {
            if let Ok(restore) = restore(&archive, Target::TimeMs(EPOCH_MS + time_ms)).await {
                restore.check(&world, &reference);
                count += 1;
            }
        }
        count
    };
    let restores: usize =
        seeds("ARCHIVE_SEEDS", 0..6).map(|seed| simulate(seed, Some(&[]), scenario).0).sum();
    assert!(restores > 0);
}

#[test]
fn same_seed_reproduces_run() {
    for seed in seeds("ARCHIVE_SEEDS", 0..3) {
        assert_eq!(
            simulate(seed, None, faults_and_recovery),
            simulate(seed, None, faults_and_recovery),
            "seed {seed}"
        );
    }
}

#[test]
fn later_of_two_archivers_exits() {
    for seed in seeds("ARCHIVE_SEEDS", 0..10) {
        simulate(seed, Some(&[]), |world| async move {
            // The supervisor starts the first archiver of each round.
            for (count, head_start_ms) in [(1, 1), (2, 4000), (3, 40_000)] {
                sleep_ms(head_start_ms).await;
                let earlier = Arc::clone(&world.state().processes[0].archiver);
                world.start_archiver();
                sleep_ms(30_000).await;
                {
                    let state = world.state();
                    assert!(
                        state.exits.len() == count && matches!(state.exits[count - 1], Error::Conflict(_)),
                        "{:?}",
                        state.exits
                    );
                    let [process] = &state.processes[..] else { panic!("both still run") };
                    assert!(count == 1 || Arc::ptr_eq(&earlier, &process.archiver));
                }
                world.kill_archivers(0);
            }
            let objects = world.storage.state().objects.clone();
            assert_eq!(verify(&world.frozen(objects), &Memory).await.unwrap().problems, [""; 0]);
        });
    }
}

#[test]
fn full_storage_evicts_oldest_backups_first() {
    for seed in seeds("ARCHIVE_SEEDS", 0..6) {
        simulate(seed, Some(&[]), |world| async move {
            world.kill_archivers(3_600_000);
            let week = RetentionFlags { period_ms: Some(604_800_000), snapshots: None, may_shorten: false };
            // Snapshots fill the storage, or the log of the only one does.
            let (interval_ms, capacity_bytes) =
                [(SNAPSHOT_INTERVAL_MS, 300_000), (3_600_000, 180_000)][world.seed.0 as usize % 2];
            let archiver = world.archiver(&world.cluster, week, interval_ms);
            world.storage.state().capacity_bytes = Some(capacity_bytes);
            let observe = async {
                for _ in 0..40 {
                    sleep_ms(10_000).await;
                    let restorable = archiver.status().restorable;
                    assert!(restorable.is_some_and(|(_, at_ms)| now_ms() - at_ms < 5000), "{restorable:?}");
                }
            };
            tokio::select! {
                biased;
                ended = archiver.run() => panic!("{ended:?}"),
                () = observe => assert!(archiver.status().evictions > 0),
            }
        });
    }
}

#[test]
fn persistently_full_storage_deletes_only_enough_for_writes() {
    let (_, output) = simulate(0, Some(&[]), |world| async move {
        world.kill_archivers(3_600_000);
        let week = RetentionFlags { period_ms: Some(604_800_000), snapshots: None, may_shorten: false };
        let archiver = world.archiver(&world.cluster, week, SNAPSHOT_INTERVAL_MS);
        let snapshots =
            || world.storage.state().objects.keys().filter(|path| path.ends_with(".manifest")).count();
        let observe = async {
            sleep_ms(12 * SNAPSHOT_INTERVAL_MS).await;
            let before = snapshots();
            // As with a quota whose usage is recounted late.
            world.storage.state().capacity_bytes = Some(0);
            sleep_ms(60_000).await;
            assert!(
                before >= 10 && (before - 3..before).contains(&snapshots()),
                "{before} fell to {}",
                snapshots()
            );
            world.storage.state().capacity_bytes = None;
            sleep_ms(30_000).await;
            assert!(archiver.status().restorable.is_some_and(|(_, at_ms)| now_ms() - at_ms < 5000));
        };
        tokio::select! {
            biased;
            ended = archiver.run() => panic!("{ended:?}"),
            () = observe => {}
        }
    });
    assert!(output.iter().any(|line| line.contains("nothing more is deleted early")), "{output:?}");
}

#[test]
fn outage_with_only_auth_changes_has_no_timestamps() {
    simulate(0, Some(&[]), |world| async move {
        world.phase.quiet();
        sleep_ms(20_000).await;
        for changes_auth in [false, true] {
            world.kill_archivers(20_000);
            if changes_auth {
                world.replace_user().await;
            }
            sleep_ms(21_000).await;
            let objects = world.storage.state().objects.clone();
            let restored = restore(&world.frozen(objects), Target::TimeMs(EPOCH_MS + now_ms() - 5000)).await;
            assert_eq!(
                restored.err().map(|error| error.to_string().contains("auth have no times")),
                changes_auth.then_some(true)
            );
        }
    });
}

#[test]
fn retention_keeps_predecessor_of_corrupt_snapshot() {
    for seed in seeds("ARCHIVE_SEEDS", 0..4) {
        simulate(seed, Some(&[]), |world| async move {
            sleep_ms(20_000).await;
            let snapshots: Vec<_> = world
                .storage
                .state()
                .objects
                .clone()
                .into_iter()
                .filter(|(path, _)| path.ends_with(".db"))
                .collect();
            let (path, (bytes, _)) = &snapshots[snapshots.len() - 2];
            world.storage.state().replace(path, vec![0; bytes.len()].into());
            world.storage.state().deletions.clear();
            sleep_ms(50_000).await;
            let deletions = std::mem::take(&mut world.storage.state().deletions);
            assert!(!deletions.is_empty());
            for deletion in deletions {
                check::check_deletion(&world, deletion, false).await;
            }
        });
    }
}

#[test]
fn another_cluster_neither_writes_nor_deletes() {
    for seed in seeds("ARCHIVE_SEEDS", 0..4) {
        simulate(seed, Some(&[]), |world| async move {
            sleep_ms(30_000).await;
            world.kill_archivers(3_600_000);
            let (swarm, trace, objects) =
                (&world.swarm, Trace::default(), world.storage.state().objects.clone());
            let Restore { file, revision, .. } =
                restore(&world.frozen(objects.clone()), Target::Latest).await.unwrap();
            let recreated = Swarm { seed: Seed(!swarm.seed.0), ..swarm.clone() };
            let restoration = Restoration { file, bump: 0, machines: swarm.members, keeps_token: false };
            // With the same seed, the members have the same data directories, as after a rollback.
            for (cluster, puts, problem) in [
                (Cluster::restored(restoration, &recreated, &trace), 1, "not to cluster"),
                (Cluster::new(&recreated, &trace), revision, "restored or recreated"),
                (Cluster::new(swarm, &trace), 0, "has gone back"),
                (Cluster::new(swarm, &trace), revision, "differ at or before revision"),
            ] {
                let cluster = start_cluster(cluster);
                for _ in 0..puts {
                    ask(&cluster, Request::Put(put(&"key".into(), "another history".into()))).await;
                }
                world.host.say(problem);
                let retention = RetentionFlags { period_ms: Some(10), snapshots: Some(0), may_shorten: true };
                let ended = timeout(
                    Duration::from_secs(60),
                    world.archiver(&cluster, retention, SNAPSHOT_INTERVAL_MS).run(),
                )
                .await;
                assert!(matches!(&ended, Ok(Err(Error::Fatal(text))) if text.contains(problem)), "{ended:?}");
                assert!(world.storage.state().objects == objects, "it changed the archive");
                cluster.clear();
            }
        });
    }
}
