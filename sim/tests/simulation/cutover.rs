//! Cutovers between a simulated detcd cluster and a model of etcd. The command, its scripts, the members and the links fail at
//! every step, a job disarms the fence, and requests arrive after the command that sent them has died.
//!
//! `CUTOVER_SEEDS=FIRST..END` selects the seeds.

mod command;
mod hosts;

use crate::archive::seeds;
use command::{Command, Intent};
use detcd_engine::cutover::{Direction, Step, Verdict};
use detcd_engine::gate::{Gate, Phase};
use detcd_engine::request::{LeaseGrantRequest, LeaseId, PutLease, PutRequest, Request};
use hosts::{Etcd, HOSTS, World};
use sim_core::case::Case;
use sim_core::clock::simulated_now;
use sim_core::cluster::Cluster;
use sim_core::random::Seed;
use sim_core::runner::{Simulator, on_new_thread};
use sim_core::trace::Trace;
use sim_core::workload::client::put;
use std::collections::BTreeSet;
use std::time::Duration;

const RUNS: usize = 10;
const STEPS: usize = 20;
const LEASE: LeaseId = LeaseId(1);
const TTL_SECS: i64 = 2;

/// Each breaks a rule of `detcd_engine::cutover`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    SkipsFence,
    SkipsDrain,
    OpensWithoutAddresses,
    AbortsWithoutCancelling,
    StartsWithoutAddresses,
    RestartsWithoutRecord,
    OpensAnyEtcd,
    TrustsRevision,
    WatchesOneMember,
}

async fn sleep_ms(duration_ms: u64) {
    madsim::time::sleep(Duration::from_millis(duration_ms)).await;
}

/// Kills a member of either cluster, or cuts the links of one of detcd's, for a few seconds.
fn disturb(world: &World) {
    let (host, outage_ms) = (world.draw(HOSTS as u64) as usize, 200 + world.draw(6000));
    match world.draw(3) {
        0 => world.crash_detcd(host, outage_ms),
        1 => world.crash_etcd(host, outage_ms),
        _ => {
            let (cluster, until) = (&world.cluster, simulated_now() + Duration::from_millis(outage_ms));
            for other in (0..HOSTS).filter(|other| *other != host) {
                cluster.network().cut(cluster.id(host), cluster.id(other), until);
                cluster.network().cut(cluster.id(other), cluster.id(host), until);
            }
        }
    }
}

/// A shadow keeps a lease that nobody renews, whatever applications ask of it.
async fn trial(world: &World) {
    world.set_gate(Gate::default().next(Phase::Shadow)).await;
    // Each member of a restored shadow starts as one.
    while (0..HOSTS).any(|host| world.gate_at(host).is_none_or(Gate::is_open)) {
        sleep_ms(10).await;
    }
    world.replay(Request::LeaseGrant(LeaseGrantRequest { id: LEASE, ttl_secs: TTL_SECS })).await;
    world
        .replay(Request::Put(PutRequest { lease: PutLease::Set(LEASE), ..put(&"lock".into(), "".into()) }))
        .await;
    for request in [Request::LeaseKeepAlive(LEASE), Request::LeaseRevoke(LEASE)] {
        assert_eq!(world.ask(|member| member, request).await.err(), Some(Gate::REJECTION));
    }
    assert!(world.has_key("lock").await);
    disturb(world);
    sleep_ms(12_000).await;
    assert!(world.has_key("lock").await, "a lease expired on a shadow");
}

/// Each run but the last meets a fault or is killed, at a step of its own. Returns those steps.
async fn switch(world: &World) -> Vec<Step> {
    let (mut direction, mut interrupted) = (Direction::Forward, Vec::new());
    for _ in 0..RUNS {
        let intent = [Intent::Abort, Intent::Abort, Intent::Decline].get(world.draw(9) as usize);
        let mut command = Command::start(world, direction, *intent.unwrap_or(&Intent::Switch)).await;
        let verdict = command.run_steps(world.draw(14)).await;
        let verdict = match verdict {
            Some(verdict) => Some(verdict),
            None => {
                interrupted.push(command.step());
                if world.draw(2) == 0 {
                    disturb(world);
                }
                let lifetime_ms = if world.draw(2) == 0 { world.draw(20) } else { 600_000 };
                let rest = command.run_steps(u64::MAX);
                madsim::time::timeout(Duration::from_millis(lifetime_ms), rest).await.ok().flatten()
            }
        };
        drop(command);
        if verdict == Some(Verdict::Switched) {
            world.check_detcd_has_all_writes(direction == Direction::Forward).await;
            direction = if direction == Direction::Forward { Direction::Back } else { Direction::Forward };
            world.follow_if(direction == Direction::Back);
        }
        sleep_ms(world.draw(1500)).await;
    }
    world.heal().await;
    let intent = if world.draw(2) == 0 { Intent::Abort } else { Intent::Switch };
    let mut verdict = Command::start(world, direction, intent).await.run_steps(u64::MAX).await;
    if verdict == Some(Verdict::TooLate) {
        verdict = Command::start(world, direction, Intent::Switch).await.run_steps(u64::MAX).await;
    }
    assert!(matches!(verdict, Some(Verdict::Switched | Verdict::Aborted)), "the last run: {verdict:?}");
    world.check_writes_resume().await;
    interrupted
}

/// After a switch, an operator disarms the fence, and the hosts start both programs in any order.
async fn restart_both(world: &World) {
    sleep_ms(TTL_SECS.unsigned_abs() * 1000 + 3000).await;
    assert!(!world.has_key("lock").await, "a lease outlived the shadow");
    world.stop_clients_and_disarm();
    for host in 0..HOSTS {
        world.crash_detcd(host, world.draw(1000));
        world.start_etcd(host, if world.draw(3) > 0 { Etcd::Public } else { Etcd::Stopped });
    }
    sleep_ms(5000).await;
}

fn simulate(seed: u64, bug: Option<Bug>) -> Result<Vec<Step>, String> {
    on_new_thread(seed, || {
        let simulator = Simulator::new(seed, Duration::from_secs(3600));
        let (created, cluster) = std::sync::mpsc::channel();
        let result = simulator.run(async move {
            let cluster = Cluster::new(&Case::standard(seed, 0).swarm, &Trace::default());
            created.send(cluster.clone()).expect("the receiver outlives the run");
            madsim::task::spawn(cluster.network().clone().deliver_all());
            let world = World::start(cluster, Seed(seed).stream("cutover"), bug);
            trial(&world).await;
            world.start_clients();
            if world.draw(3) == 0 {
                madsim::task::spawn(world.clone().keep_disarming());
            }
            let interrupted = switch(&world).await;
            if world.read_gate().await.is_open() {
                restart_both(&world).await;
            }
            Ok(interrupted)
        });
        simulator.clear(|| cluster.try_iter().for_each(|cluster| cluster.clear()));
        result
    })
}

#[test]
fn no_fault_makes_two_clusters_writable_or_loses_a_write() {
    let (seeds, mut interrupted) = (seeds("CUTOVER_SEEDS", 0..40), BTreeSet::new());
    // Some steps are rarely interrupted, so a run of 40 seeds or more continues until all have been.
    let needs_all_steps = seeds.clone().count() >= 40;
    for seed in seeds.start..seeds.end + if needs_all_steps { 200 } else { 0 } {
        if seed >= seeds.end && interrupted.len() == STEPS {
            break;
        }
        let steps = simulate(seed, None).unwrap_or_else(|error| {
            panic!(
                "{error}\nreplay: CUTOVER_SEEDS={seed}..{} cargo test --test simulation no_fault_makes",
                seed + 1
            )
        });
        interrupted
            .extend(steps.iter().map(|step| format!("{step:?}").split('(').take(1).collect::<String>()));
    }
    assert!(
        !needs_all_steps || interrupted.len() == STEPS,
        "only these steps were interrupted: {interrupted:?}"
    );
}

#[test]
fn each_seeded_bug_is_found() {
    for (bug, symptom) in [
        (Bug::SkipsFence, "acknowledged write"),
        (Bug::SkipsDrain, "acknowledged write"),
        (Bug::OpensWithoutAddresses, "etcd still runs"),
        (Bug::AbortsWithoutCancelling, "both clusters are writable"),
        (Bug::StartsWithoutAddresses, "both clusters are writable"),
        (Bug::RestartsWithoutRecord, "without a recorded switch"),
        (Bug::OpensAnyEtcd, "a stale etcd was opened"),
        (Bug::TrustsRevision, "a stale etcd was opened"),
        (Bug::WatchesOneMember, "acknowledged write"),
    ] {
        let shows = |seed| simulate(seed, Some(bug)).is_err_and(|error| error.contains(symptom));
        assert!((0..300).any(shows), "no seed finds {bug:?}");
    }
}
