//! Runs the same cases with the simulated client, and with the real one against real members.

use crate::client::{SECOND, run};
use detcd_harness::Fault;
use detcd_testkit::Cluster;
use real_etcd_client::{Client, Error, LockOptions};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

/// The client uses the first member.
#[derive(Clone, Copy)]
enum Trouble {
    Frozen,
    Killed,
    Stopped,
    NoQuorum,
}

fn outcome<T>(result: Result<Option<T>, Error>) -> String {
    match result {
        Ok(Some(_)) => "message".to_owned(),
        Ok(None) => "end".to_owned(),
        Err(Error::GRpcStatus(status)) => format!("{:?}", status.code()),
        Err(error) => error.to_string(),
    }
}

/// What two large puts return, and after the trouble a waiting call, three reads of a watch, and a new call.
async fn observe(
    mut client: Client,
    trouble: Trouble,
    inject: impl Future<Output = ()>,
) -> Result<String, Error> {
    let mut seen = Vec::new();
    for kibibytes in [1600, 3000] {
        seen.push(outcome(client.put("key", vec![b'v'; kibibytes << 10], None).await.map(Some)));
    }
    let mut watch = client.watch("key", None).await?;
    watch.message().await?;
    client.lock("lock", None).await?;
    let lease = Some(LockOptions::new().with_lease(client.lease_grant(600, None).await?.id()));
    let (waited, ()) = tokio::join!(timeout(12 * SECOND, client.lock("lock", lease)), inject);
    seen.push(waited.map_or("waits".to_owned(), |result| outcome(result.map(Some))));
    for _ in 0..3 {
        seen.push(outcome(watch.message().await));
    }
    // Only the simulated member starts again.
    if !matches!(trouble, Trouble::Stopped) {
        sleep(SECOND / 2).await;
        seen.push(outcome(client.get("key", None).await.map(Some)));
    }
    Ok(seen.join(" "))
}

#[tokio::main(flavor = "current_thread")]
async fn real(trouble: Trouble) -> String {
    let mut cluster = Cluster::of(3, &[]);
    cluster.start_all();
    cluster.members[0].ready().await;
    let options =
        real_etcd_client::ConnectOptions::new().with_keep_alive(SECOND, 3 * SECOND).with_require_leader(true);
    let client = Client::connect([&cluster.members[0].client_url], Some(options)).await.unwrap();
    let inject = async {
        sleep(SECOND).await;
        match trouble {
            Trouble::Frozen => cluster.members[0].signal(Signal::STOP),
            Trouble::Killed => cluster.members[0].kill(),
            Trouble::Stopped => cluster.members[0].ask_to_stop(),
            Trouble::NoQuorum => cluster.members[1..].iter_mut().for_each(|member| member.kill()),
        }
    };
    observe(client, trouble, inject).await.unwrap()
}

fn check(trouble: Trouble, after_trouble: &'static str) {
    let expected = move || format!("InvalidArgument ResourceExhausted {after_trouble}");
    assert_eq!(real(trouble), expected(), "the real client");
    let crash = |member| Fault::crash(member, 19 * SECOND);
    let faults = match trouble {
        Trouble::Frozen => vec![Fault::pause("m0", 19 * SECOND)],
        Trouble::Killed => vec![crash("m0")],
        Trouble::Stopped => vec![Fault::restart("m0")],
        Trouble::NoQuorum => vec![crash("m1"), crash("m2")],
    };
    run(&faults, move |node| async move {
        let options = detcd_harness::ConnectOptions::new()
            .with_keep_alive(SECOND, 3 * SECOND)
            .with_require_leader(true);
        assert_eq!(
            observe(node.client_with(&node.endpoints()[..1], options).await, trouble, async {}).await?,
            expected()
        );
        Ok(())
    });
}

#[test]
fn frozen_member_errors_match_real_client() {
    check(Trouble::Frozen, "Unavailable Unknown Unknown end Unavailable");
}

#[test]
fn killed_member_errors_match_real_client() {
    check(Trouble::Killed, "Unknown Unknown Unknown end Unavailable");
}

#[test]
fn stopped_member_errors_match_real_client() {
    check(Trouble::Stopped, "Unavailable Unavailable end end");
}

#[test]
fn leaderless_member_errors_match_real_client() {
    check(Trouble::NoQuorum, "waits Unavailable end end Unavailable");
}
