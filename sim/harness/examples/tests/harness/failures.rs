//! What the harness reports.

use detcd_harness::{Fault, Simulation};
use madsim_tokio::time::{Instant, sleep};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn brief() -> Simulation {
    Simulation::new().members(1).seeds(7..8).fault_period(5 * SECOND).recovery_period(SECOND)
}

#[test]
fn report_includes_seed_minimal_faults_replay_and_timeline() {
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
        "2.0000 nemesis Fault::pause",
        "app: 0 requests, 0 responses, 0 restarts",
        "shrunk from 3 to 1:\n    (Duration::from_millis(2000), Fault::pause(\"app\", Duration::from_millis(2000))),",
        "replay: DETCD_SEED=7 RUSTFLAGS=\"--cfg madsim",
        "cargo test -- --exact failures::report_includes_seed",
    ] {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
    assert!(timeline.contains(" tick=3") && !timeline.contains("<!--<script>"));
}

#[test]
fn state_leaked_between_runs_is_reported_as_nondeterminism() {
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
fn hung_final_check_or_spawned_task_panic_fails_run() {
    let hung = brief()
        .faults([])
        .try_run(|scenario| scenario.final_check("it ends", |_| std::future::pending::<()>()));
    assert!(hung.unwrap_err().message.contains("it ends, but the check did not finish"));
    let panicked = brief().faults([]).try_run(|scenario| {
        scenario.node("app", async |_| madsim_tokio::spawn(async { assert_eq!("spawned", "task") }).await);
    });
    assert!(panicked.unwrap_err().message.contains("spawned"));
}

#[test]
#[should_panic(expected = "needs one of these targets: m0, leader, app")]
fn misspelled_target_is_rejected() {
    brief().script([(SECOND, Fault::pause("ap", SECOND))]).run(|scenario| scenario.node("app", async |_| {}));
}

#[test]
fn hash_order_and_time_are_deterministic() {
    brief().faults([]).run(|scenario| {
        scenario.node("app", async |node| {
            let numbers: std::collections::HashSet<u32> = (0..20).collect();
            node.note(format_args!("{numbers:?} at {:?}", std::time::SystemTime::now()));
        });
    });
}

#[test]
fn node_without_progress_fails_run() {
    let failure = brief().faults([]).try_run(|scenario| scenario.node("app", async |_| Err("no config")));
    let text = failure.unwrap_err().to_string();
    assert!(
        text.contains("app failed at every start") && text.contains("0 requests, 0 responses, 5 restarts"),
        "{text}"
    );
    let failure = brief().faults([]).try_run(|scenario| {
        scenario.node("app", async |_| {
            while etcd_client::Client::connect(["localhost:2379"], None).await.is_err() {
                sleep(SECOND).await;
            }
        });
    });
    assert!(failure.unwrap_err().message.contains("app never connected"));
    let report = brief().faults([]).try_run(|scenario| {
        scenario.node("app", async |node| node.client().await.get("key", None).await.map(drop));
    });
    assert_eq!(report.map(|report| (report.requests, report.restarts)).unwrap(), (1, 0));
}

#[test]
fn busy_loop_report_includes_last_events() {
    static IS_OVER: AtomicBool = AtomicBool::new(false);
    let failure =
        brief().script([(SECOND, Fault::crash("m0", SECOND))]).watchdog(3 * SECOND).try_run(|scenario| {
            scenario.node("app", async |node| {
                let mut watch = node.client().await.watch("key", None).await.unwrap();
                while !IS_OVER.load(Ordering::Relaxed) {
                    _ = watch.message().await;
                }
            });
        });
    IS_OVER.store(true, Ordering::Relaxed);
    let text = failure.unwrap_err().to_string();
    assert!(
        text.contains("seed 7 failed: simulated time has stopped") && text.contains("loses its Watch call"),
        "{text}"
    );
    let failure = brief().faults([]).try_run(|scenario| {
        scenario.node("app", async |node| {
            while !node.faults_ended() {
                tokio::task::yield_now().await;
            }
        });
    });
    assert!(failure.unwrap_err().message.contains("node app spins"));
}

#[test]
fn final_check_report_starts_at_fault() {
    let failure = brief().script([(SECOND, Fault::isolate("app", 2 * SECOND))]).try_run(|scenario| {
        scenario.node("app", async |node| {
            let mut client = node.client().await;
            while tokio::time::timeout(SECOND, client.put("key", "value", None)).await.is_ok() {
                sleep(SECOND / 3).await;
            }
        });
        scenario.final_check("it keeps writing", async |node| {
            assert!(node.client().await.get("key", None).await.unwrap().kvs()[0].version() > 10);
        });
    });
    let failure = failure.unwrap_err();
    let text = failure.to_string();
    for part in [
        "events from the first fault:\n    1.0000 nemesis Fault::isolate",
        r#"to m0: Put key: "key" value: "value""#,
    ] {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
    // The node exits while it is isolated.
    assert!(
        std::fs::read_to_string(failure.timeline.unwrap())
            .unwrap()
            .contains(r"is isolated\nis no longer isolated")
    );
}

#[test]
#[should_panic(expected = r#"in no seed did Fault::lose_response("app") find"#)]
fn ineffective_scripted_fault_is_rejected() {
    brief()
        .script([(SECOND, Fault::lose_response("app"))])
        .run(|scenario| scenario.node("app", async |_| ()));
}

#[test]
fn standby_node_may_time_out_on_every_start() {
    let report = brief().faults([]).try_run(|scenario| {
        for name in ["a", "b"] {
            scenario.node(name, async |node| {
                tokio::time::timeout(SECOND, node.client().await.lock("lock", None)).await.map(drop)
            });
        }
    });
    assert!(report.unwrap().restarts > 0);
}
