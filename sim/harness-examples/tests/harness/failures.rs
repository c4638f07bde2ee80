//! What the harness reports.

use detcd_harness::{Fault, Simulation};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

fn brief() -> Simulation {
    Simulation::new().members(1).seeds(7..8).fault_period(5 * SECOND).recovery_period(SECOND)
}

#[test]
fn a_report_has_the_seed_the_needed_fault_the_replay_and_the_timeline() {
    let needed = (2 * SECOND, Fault::pause("app", 2 * SECOND));
    let script = [(SECOND, Fault::crash("m0", SECOND)), needed.clone(), (3 * SECOND, Fault::compact())];
    let failure = brief().script(script).try_run(|scenario| {
        scenario.node("app", async |node| {
            for tick in 0..100 {
                let started = Instant::now();
                sleep(SECOND / 3).await;
                tracing::info!(tick, "<!--<script>");
                node.note("woke up");
                assert!(started.elapsed() < SECOND, "the node overslept");
            }
        });
    });
    let failure = failure.unwrap_err();
    let (text, timeline) =
        (failure.to_string(), std::fs::read_to_string(failure.timeline.as_ref().unwrap()).unwrap());
    assert_eq!(failure.faults, [needed]);
    for part in [
        "seed 7 failed: the node overslept\nasserted at ",
        "app     woke up",
        "shrunk from 3 to 1:\n    (Duration::from_millis(2000), Fault::pause(\"app\", Duration::from_millis(2000))),",
        "replay: DETCD_SEED=7 RUSTFLAGS=\"--cfg madsim",
        "cargo test -- --exact failures::a_report_has",
    ] {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
    assert!(timeline.contains(" tick=3") && !timeline.contains("<!--<script>"));
}

#[test]
fn state_that_outlives_a_run_is_reported_as_nondeterminism() {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let failure = brief().faults([]).try_run(|scenario| {
        scenario.node("app", async |node| {
            let mut client = etcd_client::Client::connect(node.endpoints(), None).await?;
            client.put("key", format!("run {}", RUNS.fetch_add(1, Ordering::Relaxed)), None).await.map(drop)
        });
    });
    let message = failure.unwrap_err().message;
    assert!(["not deterministic", "run 0", "run 1"].iter().all(|part| message.contains(part)), "{message}");
}

#[test]
fn a_final_check_that_hangs_and_a_panic_in_a_spawned_task_fail_the_run() {
    let hung = brief()
        .faults([])
        .try_run(|scenario| scenario.final_check("it ends", |_| std::future::pending::<()>()));
    assert!(hung.unwrap_err().message.contains("it ends, but the check did not finish"));
    let panicked = brief().faults([]).try_run(|scenario| {
        scenario.node("app", async |_| tokio::spawn(async { assert_eq!("spawned", "task") }).await);
    });
    assert!(panicked.unwrap_err().message.contains("spawned"));
}

#[test]
#[should_panic(expected = "needs one of these targets: m0, leader, app")]
fn a_misspelled_target_is_an_error() {
    brief().script([(SECOND, Fault::pause("ap", SECOND))]).run(|scenario| scenario.node("app", async |_| {}));
}

#[test]
fn hash_order_and_time_repeat() {
    brief().faults([]).run(|scenario| {
        scenario.node("app", async |node| {
            let numbers: std::collections::HashSet<u32> = (0..20).collect();
            node.note(format_args!("{numbers:?} at {:?}", std::time::SystemTime::now()));
        });
    });
}
