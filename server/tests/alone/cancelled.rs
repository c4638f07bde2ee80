//! Calls that are cancelled as soon as they are made, by the thousand: they cost a bounded amount of memory, and the
//! calls beside them are served in time.

use crate::canary::{Canary, P99, Took, are_in_time, quiet_member, time_of_put};
use detcd::pb;
use detcd::pb::watch_request::RequestUnion;
use detcd_testkit::raw::{Connection, WATCH, framed, head};
use detcd_testkit::{Cluster, Process};
use h2::Reason;

const CANCELS: usize = 20_000;

fn watch_of(key: &'static str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Puts until they are told to stop.
async fn puts(mut canary: Canary, stop: tokio::sync::watch::Receiver<bool>) -> Took {
    while !*stop.borrow() {
        canary.put().await;
    }
    canary.end()
}

/// Cancels calls on a connection while puts go over another, and a watch of the same one goes on. `together`: so many
/// are cancelled before a put goes over the same connection and is waited for. Of both connections, what puts took on the slower.
async fn cancel_beside_others(member: &Process, quiet: &Cluster, is_begun: bool, together: usize) -> P99 {
    let mut connection = Connection::to(member).await;
    let mut watch = connection.begin(head(WATCH)).await;
    watch.send.send_data(framed(&watch_of("still")), false).unwrap();
    assert!(watch.message::<pb::WatchResponse>().await.created);

    let (stop, stopped) = tokio::sync::watch::channel(false);
    let other = tokio::spawn(puts(Canary::at(member, quiet).await, stopped));
    let mut same = Vec::new();
    for cancel in 1..=CANCELS {
        let mut call = connection.begin(head(WATCH)).await;
        if is_begun {
            call.send.send_data(framed(&watch_of("k")), false).unwrap();
        }
        call.send.send_reset(Reason::CANCEL);
        if cancel % together == 0 {
            same.push(time_of_put(&mut connection).await);
        }
    }
    stop.send_replace(true);
    let mut took = other.await.unwrap();
    assert!(took.beside.len() > 10, "only {} puts went on", took.beside.len());
    let puts = took.beside.len() + same.len();
    let mut events = 0;
    while events < puts {
        let response: pb::WatchResponse = watch.message().await;
        events += response.events.len();
    }
    connection.still_serves().await;
    took.p99().or_slower(&mut same)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_thousand_watches_are_opened_and_cancelled_at_once() {
    let _machine = crate::MACHINE.write().await;
    let (cluster, quiet) = (Cluster::alone(&[]).await, quiet_member().await);
    let member = &cluster.members[0];
    are_in_time("calls that are cancelled", async || cancel_beside_others(member, &quiet, false, 100).await)
        .await;
    let before = member.anon_kb();
    are_in_time("watches that are cancelled", async || cancel_beside_others(member, &quiet, true, 100).await)
        .await;
    let grown_kb = member.anon_kb().saturating_sub(before);
    assert!(grown_kb < 16 * 1024, "{CANCELS} cancelled watches left {grown_kb} kB");
    // Now so fast that thousands of them are open at once.
    cancel_beside_others(member, &quiet, false, CANCELS).await;
    let grown_kb = member.anon_kb().saturating_sub(before);
    assert!(grown_kb < 192 * 1024, "{CANCELS} watches at once took {grown_kb} kB");
}
