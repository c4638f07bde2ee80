//! Nodes and dependencies that use tokio and etcd-client themselves.

use crate::client::{SECOND, run};
use crate::failures::brief;
use backon::{ExponentialBuilder, Retryable};
use detcd_harness::{Fault, Node, Simulation};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

fn failure_of<F: Future<Output = ()> + Send + 'static>(
    main: impl Fn(Node) -> F + Copy + Send + Sync + 'static,
) -> String {
    brief().faults([]).try_run(move |scenario| scenario.node("app", main)).unwrap_err().message
}

#[test]
fn detached_task_panic_fails_run() {
    async fn dependency() {
        tokio::spawn(async { panic!("the task ran") });
        sleep(SECOND).await;
    }
    assert!(failure_of(|_| dependency()).contains("the task ran"));
    assert!(failure_of(async |_| madsim_tokio::spawn(dependency()).await.unwrap()).contains("the task ran"));
}

#[test]
fn timers_join_sets_and_libraries_work() {
    async fn library(mut client: real_etcd_client::Client) -> Result<i64, real_etcd_client::Error> {
        Ok(client.get("key", None).await?.count())
    }
    run(&[], async |node| {
        let started = Instant::now();
        let sleeps = [3, 1, 2].map(|secs| timeout_at(started + 5 * SECOND / 2, sleep(secs * SECOND)));
        let results = JoinSet::from_iter(sleeps).join_all().await;
        assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, true, false]);
        assert!((2500..2504).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
        let mut wrapped = etcd_client::Client::connect(node.endpoints(), None).await?;
        wrapped.put("key", "", None).await?;
        assert_eq!(wrapped.member_list().await?.members().len(), 3);
        assert_eq!([library(node.client().await).await?, library(wrapped.into()).await?], [1, 1]);
        Ok(())
    });
}

#[test]
fn pause_suspends_tasks_and_crash_drops_them() {
    let faults = [(SECOND, Fault::pause("app", SECOND)), (3 * SECOND, Fault::crash("app", 2 * SECOND))];
    brief().script(faults).run(|scenario| {
        let ticks = Arc::new(AtomicU32::new(0));
        let observed = Arc::clone(&ticks);
        scenario.node("app", move |node| {
            let ticks = Arc::clone(&ticks);
            tokio::spawn(async move {
                while !node.faults_ended() {
                    sleep(SECOND / 10).await;
                    ticks.fetch_add(1, Ordering::Relaxed);
                }
            })
        });
        scenario.final_check("it ran for two seconds", move |_| {
            assert!((19..=21).contains(&observed.load(Ordering::Relaxed)), "{observed:?}");
            std::future::ready(())
        });
    });
}

#[test]
fn jitter_and_many_tasks_repeat_under_all_faults() {
    Simulation::new().seeds(0..6).recovery_period(SECOND).all_faults().repeat_every_seed().run(|scenario| {
        scenario.node("app", async |node| {
            let client = node.client().await;
            let worker = |mut client: real_etcd_client::Client| async move {
                let _watch = client.watch("key", None).await;
                for _ in 0..40 {
                    let value = [fastrand::u8(..), rand::random()];
                    let put = || {
                        let mut client = client.clone();
                        async move { client.put("key", value, None).await }
                    };
                    _ = put.retry(ExponentialBuilder::new().with_jitter()).await;
                    sleep(SECOND.mul_f64(fastrand::f64())).await;
                }
            };
            JoinSet::from_iter(vec![client; 6].into_iter().map(worker)).join_all().await;
        });
    });
}

#[test]
fn unsimulated_operations_fail_with_cause() {
    for (message, cause) in [
        (failure_of(async |_| drop(tokio::task::spawn_blocking(|| ()).await)), "has no threads"),
        (failure_of(async |_| drop(tokio::net::TcpListener::bind("127.0.0.1:0").await)), "has no sockets"),
        (
            failure_of(async |node| drop(node.client().await.user_list().await)),
            "does not simulate /etcdserverpb.Auth",
        ),
        (
            failure_of(async |node| {
                drop(
                    real_etcd_client::Client::connect(node.endpoints(), None)
                        .await
                        .unwrap()
                        .get("key", None)
                        .await,
                );
            }),
            "`Node::client`",
        ),
    ] {
        assert!(message.contains(cause), "{cause:?} is not in:\n{message}");
    }
}

#[test]
#[should_panic(expected = "a tokio task was spawned outside a node")]
fn spawn_outside_node_panics() {
    brief().faults([]).run(|_| drop(tokio::spawn(async {})));
}

#[test]
fn spawn_only_node_fails_run() {
    assert!(failure_of(async |_| drop(tokio::spawn(async { panic!("it ran") }))).contains("it ran"));
    assert!(failure_of(async |_| drop(tokio::spawn(std::future::pending::<()>()))).contains("await them"));
}

#[test]
fn destructor_panic_does_not_mask_failure() {
    struct Guard;
    impl Drop for Guard {
        fn drop(&mut self) {
            panic!("poisoned");
        }
    }
    let failure = brief().faults([]).try_run(|scenario| {
        scenario.node("holder", async |_| {
            let _guard = Guard;
            std::future::pending::<()>().await;
        });
        scenario.final_check("one holder", async |_| Err("there are two"));
    });
    assert!(failure.unwrap_err().message.contains("there are two"));
}

#[test]
fn task_ids_and_lazy_statics_pass_determinism_check() {
    use std::collections::HashSet;
    static TABLE: std::sync::LazyLock<HashSet<u8>> = std::sync::LazyLock::new(|| (0..20).collect());
    brief().faults([]).run(|scenario| {
        scenario.node("app", async |node| {
            let task = tokio::spawn(std::future::pending::<()>());
            task.abort();
            let error = task.await.unwrap_err();
            node.note(format!("{error} {error:?} {:?}", (0..TABLE.len()).collect::<HashSet<_>>()));
        });
    });
}
