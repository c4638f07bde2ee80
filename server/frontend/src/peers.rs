//! Serves and limits peer connections. A cluster has few members, each with three connections and a few calls, so any
//! load beyond that is not from a member.

use crate::acceptor::Port;
use crate::acceptor::handshake::{Handshake, Side};
use crate::connection::{Limits, Pings, Unread};
use crate::http::Site;
use crate::services::Services;
use detcd_member::peer::grpc::{FRAME_BYTES_MAX, StartingService};
use detcd_net::listen::{Acceptor, Bound, Listener, stopped};
use detcd_net::tls::Tls;
use futures_util::future::{BoxFuture, join_all, pending};
use futures_util::{FutureExt, StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

/// Bytes of frames on their way in, of all members together: two of the largest.
const UNREAD_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;
/// Concurrent connections to a listener before the member exists.
const BOOTSTRAP_CONNECTIONS_MAX: usize = 16;
/// Of each of those connections. Their requests are small.
const EARLY_UNREAD_BYTES_MAX: usize = 64 * 1024;
/// Without pings, the subscription of a member whose host vanished would appear to work for about 15 minutes.
const PINGS: Pings = Pings { interval: Duration::from_secs(5), answer_max: Duration::from_secs(10) };
/// Calls at once on a connection, and how long one may be without any: members keep theirs busy or open them again.
pub const LIMITS: Limits = Limits {
    calls_max: 16,
    idle_max: Some(Duration::from_secs(60)),
    pings: Some(PINGS),
    frame_bytes_max: 128 * 1024,
};

/// Serves other members on all listeners, until `stop` becomes true and open calls have ended. Connections
/// beyond `connections_max` are closed at once.
pub fn serve(
    listeners: Vec<(Listener, Arc<Port>)>,
    connections_max: usize,
    stop: watch::Receiver<bool>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let unread = Unread::new(UNREAD_BYTES_MAX);
        let slots = Arc::new(Semaphore::new(connections_max));
        let mut serving = JoinSet::new();
        for (listener, port) in listeners {
            serving.spawn(serve_one(listener, port, Arc::clone(&slots), unread.clone(), stop.clone()));
        }
        while serving.join_next().await.is_some() {}
    })
}

async fn serve_one(
    listener: Listener,
    port: Arc<Port>,
    slots: Arc<Semaphore>,
    unread: Unread,
    stop: watch::Receiver<bool>,
) {
    let mut connections = JoinSet::new();
    let mut acceptor = Acceptor::new(listener, stop.clone());
    while let Some((socket, remote)) = acceptor.next().await {
        while connections.try_join_next().is_some() {}
        if let Ok(slot) = Arc::clone(&slots).try_acquire_owned() {
            let served = Arc::clone(&port).serve(socket, remote, unread.clone(), stopped(stop.clone()));
            connections.spawn(served.map(|()| drop(slot)));
        }
    }
    drop(acceptor);
    while connections.join_next().await.is_some() {}
}

/// Tells other founders that this member has no data, for as long as it is polled. They can then distinguish it from a member
/// that has data and responds slowly.
pub fn serve_bootstrap<'a>(listeners: &'a [Bound], tls: &'a Arc<Tls>) -> BoxFuture<'a, ()> {
    serve_before_start(listeners, tls, None, Some(Arc::new(Site::Bootstrap)))
}

/// Serves the intact WAL entries of a member that repairs its files, for as long as it is polled.
#[doc(hidden)]
pub async fn serve_repair(listeners: &[Bound], tls: &Arc<Tls>, service: StartingService) {
    service.needed().await;
    serve_before_start(listeners, tls, Some(Arc::new(Services::of_starting_peer(service))), None).await;
}

fn serve_before_start<'a>(
    listeners: &'a [Bound],
    tls: &'a Arc<Tls>,
    services: Option<Arc<Services>>,
    http: Option<Arc<Site>>,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let serve = async |bound: &Bound| {
            let handshake =
                Handshake::new(Side::Peer, bound.is_plain(), bound.is_tls().then(|| Arc::clone(tls)));
            let (services, http) = (services.clone(), http.clone());
            let port = Arc::new(Port { handshake, services, http, limits: LIMITS, is_audited: false });
            // The same type of stop signal as on other ports, so that the connection code is compiled once.
            let (_never_sent, stop) = watch::channel(false);
            let connections = stream::repeat(()).then(|()| bound.listener.accept());
            let serving =
                connections.for_each_concurrent(BOOTSTRAP_CONNECTIONS_MAX, async |accepted| match accepted {
                    Ok((socket, remote)) => {
                        Arc::clone(&port)
                            .serve(socket, remote, Unread::new(EARLY_UNREAD_BYTES_MAX), stopped(stop.clone()))
                            .await
                    }
                    Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
                });
            serving.await;
        };
        join_all(listeners.iter().map(serve)).await;
        pending::<()>().await;
    })
}
