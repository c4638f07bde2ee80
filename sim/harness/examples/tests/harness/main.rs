//! The harness as its users see it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod call_faults;
mod client;
mod failures;
mod fidelity;
mod plain_tokio;
mod released_api;

use detcd_harness::Simulation;
use detcd_harness_examples::{Example, Version, config, lock, registry};

fn check(example: Example, invariant: &str) {
    let buggy = move |scenario: &mut _| example(scenario, Version::Buggy);
    let failure = Simulation::new().seeds(0..200).try_run(buggy).unwrap_err();
    println!("{failure}");
    assert!(failure.message.contains(invariant) && (1..=4).contains(&failure.faults.len()));
    let scripted = Simulation::new().seeds(failure.seed..failure.seed + 1).script(failure.faults);
    assert_eq!(
        scripted.try_run(buggy).unwrap_err().message,
        failure.message,
        "the printed faults reproduce it"
    );
    Simulation::new().seeds(0..20).all_faults().run(move |scenario| example(scenario, Version::Fixed));
}

#[test]
fn lock_requires_fencing_token() {
    check(lock::scenario, "no update is lost");
}

#[test]
fn service_must_reregister() {
    check(registry::scenario, "every running service is registered");
}

#[test]
fn watcher_must_relist_after_compaction() {
    check(config::scenario, "every cache equals the cluster");
}
