//! Seeds, each a cluster with faults of its own. A failure prints what happened last, and what was broken.

use sim_core::case::Case;
use sim_core::corpus;
use sim_core::run::Report;
use sim_core::runner::{run, run_case, run_twice};
use sim_core::trace::Trace;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Every item, on all cores: a run takes one.
fn each<T: Sync>(items: &[T], does: impl Fn(&T) + Sync) {
    let next = AtomicUsize::new(0);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let work = || {
            while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                does(item);
            }
        };
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
}

fn passes(seed: u64) -> Report {
    run(seed)
        .unwrap_or_else(|failure| panic!("{failure}\nreplay: cargo run --release -p detcd-sim -- run {seed}"))
}

#[test]
fn first_200_seeds_pass_all_checks() {
    let answered = AtomicUsize::new(0);
    let seeds: Vec<u64> = (0..200).collect();
    each(&seeds, |seed| {
        answered.fetch_add(passes(*seed).answered, Ordering::Relaxed);
    });
    let answered = answered.into_inner();
    assert!(answered > 10_000, "only {answered} calls were answered in all: the seeds test nothing");
}

#[test]
fn regression_cases_reach_their_probes_and_pass() {
    let files = corpus::files().unwrap();
    assert!(!files.is_empty(), "no regression cases");
    each(&files, |path| {
        let case = Case::load(path).unwrap_or_else(|error| panic!("{error}"));
        let replay = format!("cargo run --release -p detcd-sim -- replay {}", path.display());
        corpus::check(&case).unwrap_or_else(|error| {
            panic!("{error}\nreplay, with the seed above if any: {replay} [--seed SEED]")
        });
    });
}

#[test]
fn det_same_seed_reproduces_run() {
    let seeds: Vec<u64> = (1000..1015).collect();
    each(&seeds, |seed| {
        let report = run_twice(&Case::draw(*seed)).unwrap_or_else(|broken| panic!("{}", broken.text));
        assert!(report.events > 0, "seed {seed} did nothing");
    });
}

/// A trace exists only for diagnosis, and must not affect the run.
#[test]
fn det_tracing_does_not_change_run() {
    let case = Case::draw(1);
    let plain = run_case(&case, &Trace::default());
    assert!(plain.is_ok(), "{plain:?}");
    assert_eq!(run_case(&case, &Trace::keeping()), plain);
    assert_eq!(run_case(&case, &Trace::linking()), plain);
}

/// Not a unit test: one that runs a cluster would compile the whole simulator a second time.
#[test]
fn regression_case_must_name_and_reach_probe() {
    let mut case = Case::standard(1, 1);
    (case.swarm.members, case.calls_max) = (1, Some(1));
    assert!(corpus::check(&case).unwrap_err().contains("field reaches"));
    case.reaches = Some("second_history_met".to_owned());
    assert!(corpus::check(&case).unwrap_err().contains("no longer tests its bug"));
}
