//! The simulated client, without faults and under each kind of fault. These nodes use madsim-tokio and
//! detcd-etcd-client, as tests for release bfecb36e do.

use detcd_harness::{Fault, Node, Scenario, Simulation};
use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, Error, EventType, GetOptions, LockOptions, ProclaimOptions,
    ResignOptions, Txn, TxnOp, WatchOptions,
};
use madsim_tokio::time::{Instant, sleep, timeout};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Runs `main` as the node `app`, which must finish without an error. The faults begin after one second.
pub(crate) fn run<F>(faults: &[Fault], main: impl Fn(Node) -> F + Copy + Send + Sync + 'static)
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    let script = faults.iter().map(|fault| (SECOND, fault.clone()));
    Simulation::new().seeds(0..2).script(script).recovery_period(SECOND).run(
        move |scenario: &mut Scenario| {
            let finished = Arc::new(AtomicBool::new(false));
            let observed = Arc::clone(&finished);
            scenario.node("app", move |node| {
                let finished = Arc::clone(&finished);
                async move {
                    main(node).await.unwrap();
                    finished.store(true, Ordering::Relaxed);
                }
            });
            scenario.final_check("it finished", move |_| {
                std::future::ready(observed.load(Ordering::Relaxed).then_some(()).ok_or("it hangs"))
            });
        },
    );
}

fn message(error: Error) -> String {
    if let Error::GRpcStatus(status) = error { status.message().to_owned() } else { error.to_string() }
}

#[test]
fn keys_transactions_and_watches() {
    run(&[], async |node| {
        let mut client = Client::connect(node.endpoints(), None).await?;
        let first = client.put("key", "one", None).await?.header().unwrap().revision();
        let swap = Txn::new()
            .when([Compare::value("key", CompareOp::Equal, "one")])
            .and_then([TxnOp::put("key", "two", None)]);
        assert!(client.txn(swap.clone()).await?.succeeded() && !client.txn(swap).await?.succeeded());
        assert_eq!(
            client.get("key", Some(GetOptions::new().with_revision(first))).await?.kvs()[0].value(),
            b"one"
        );
        assert_eq!(client.delete("key", None).await?.deleted(), 1);
        let (mut watch, mut events) =
            (client.watch("key", Some(WatchOptions::new().with_start_revision(first))).await?, Vec::new());
        while events.len() < 3 {
            events.extend(watch.message().await?.unwrap().events().iter().map(|event| event.event_type()));
        }
        assert_eq!(events, [EventType::Put, EventType::Put, EventType::Delete]);
        watch.cancel(0).await?;
        assert!(watch.message().await?.unwrap().canceled());
        client.compact(first + 2, None).await?;
        let error = client.get("key", Some(GetOptions::new().with_revision(first))).await.unwrap_err();
        assert_eq!(message(error), "etcdserver: mvcc: required revision has been compacted");
        Ok(())
    });
}

#[test]
fn leases_locks_and_elections() {
    run(&[], async |node| {
        let mut client = Client::connect(node.endpoints(), None).await?;
        let (short, long) =
            (client.lease_grant(3, None).await?.id(), client.lease_grant(60, None).await?.id());
        assert_eq!(
            (
                client.leases().await?.leases().len(),
                client.lease_time_to_live(long, None).await?.granted_ttl()
            ),
            (2, 60)
        );
        let (mut keeper, mut renewals) = client.lease_keep_alive(short).await?;
        keeper.keep_alive().await?;
        assert_eq!(renewals.message().await?.unwrap().ttl(), 3);
        let (started, lease) = (Instant::now(), |id| Some(LockOptions::new().with_lease(id)));
        client.lock("lock", lease(short)).await?;
        let second = client.lock("lock", lease(long)).await?;
        assert!(started.elapsed() > 2 * SECOND, "the lock is free only when its lease expires");
        client.unlock(second.key()).await?;

        let leader = client.campaign("election", "first", long).await?.take_leader().unwrap();
        let mut observed = client.observe("election").await?;
        assert_eq!(observed.message().await?.unwrap().kv().unwrap().value(), b"first");
        client.proclaim("second", Some(ProclaimOptions::new().with_leader(leader.clone()))).await?;
        assert_eq!(observed.message().await?.unwrap().kv().unwrap().value(), b"second");
        client.resign(Some(ResignOptions::new().with_leader(leader))).await?;
        assert!(client.leader("election").await.is_err());
        client.lease_revoke(long).await.map(drop)
    });
}

#[test]
fn crash_ends_streams_but_endpoint_recovers() {
    run(&[Fault::crash("m0", 2 * SECOND)], async |_| {
        let mut client = Client::connect(["m0:2379"], None).await?;
        client.put("key", "durable", None).await?;
        let mut watch = client.watch("key", None).await?;
        assert!(watch.message().await?.unwrap().created() && watch.message().await.is_err());
        assert_eq!(message(client.get("key", None).await.unwrap_err()), "tcp connect error");
        sleep(8 * SECOND).await;
        assert_eq!(client.get("key", None).await?.kvs()[0].value(), b"durable");
        let unknown = Client::connect(["localhost:2379"], None).await.err().unwrap();
        assert!(message(unknown).contains("`Node::endpoints` has http://m0:2379"));
        Ok(())
    });
}

#[test]
fn isolated_node_blocks_unless_timeouts_are_set() {
    run(&[Fault::isolate("app", 10 * SECOND)], async |_| {
        let connect = |options| Client::connect(["m1:2379"], Some(options));
        let mut patient = connect(ConnectOptions::new()).await?;
        let mut hasty =
            connect(ConnectOptions::new().with_timeout(SECOND).with_keep_alive(SECOND, SECOND)).await?;
        let mut watch = hasty.watch("key", None).await?;
        watch.message().await?;
        sleep(SECOND).await;
        assert_eq!(message(hasty.put("key", "", None).await.unwrap_err()), "Timeout expired");
        assert!(message(watch.message().await.unwrap_err()).contains("keep-alive timed out"));
        let mut fresh = connect(ConnectOptions::new().with_connect_timeout(SECOND)).await?;
        assert_eq!(message(fresh.get("key", None).await.unwrap_err()), "tcp connect error");
        assert!(timeout(SECOND, patient.get("key", None)).await.is_err());
        patient.get("key", None).await.map(drop)
    });
}

#[test]
fn partitioned_member_serves_only_stale_reads() {
    run(&[Fault::partition("m0", 15 * SECOND)], async |_| {
        let mut stale =
            Client::connect(["m0:2379"], Some(ConnectOptions::new().with_require_leader(true))).await?;
        sleep(8 * SECOND).await;
        Client::connect(["m1:2379"], None).await?.put("key", "new", None).await?;
        assert_eq!(message(stale.get("key", None).await.unwrap_err()), "etcdserver: no leader");
        let serializable = Some(GetOptions::new().with_serializable());
        assert_eq!(Client::connect(["m0:2379"], None).await?.get("key", serializable).await?.count(), 0);
        Ok(())
    });
}

#[test]
fn fast_clock_expires_lease_early_and_pause_delays_node() {
    run(&[Fault::clock_rate("leader", 400), Fault::pause("app", 5 * SECOND)], async |node| {
        let (mut client, started) = (Client::connect(node.endpoints(), None).await?, Instant::now());
        let lease = client.lease_grant(12, None).await?.id();
        sleep(2 * SECOND).await;
        assert_eq!(
            (started.elapsed().as_secs_f64().round(), client.lease_time_to_live(lease, None).await?.ttl()),
            (6.0, -1)
        );
        Ok(())
    });
}

#[test]
fn node_restarts_after_crash_or_error() {
    Simulation::new().members(1).seeds(0..1).script([(SECOND, Fault::crash("app", SECOND))]).run(
        |scenario| {
            let starts = Arc::new(AtomicU32::new(0));
            let observed = Arc::clone(&starts);
            scenario.node("app", move |_| {
                let start = starts.fetch_add(1, Ordering::Relaxed);
                async move {
                    sleep(2 * SECOND).await;
                    assert_ne!(start, 0, "the first process outlived its crash");
                    if start == 1 { Err("failed") } else { Ok(()) }
                }
            });
            scenario.final_check("three starts", move |_| {
                assert_eq!(observed.load(Ordering::Relaxed), 3);
                std::future::ready(())
            });
        },
    );
}
