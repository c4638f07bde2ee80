//! The proxy's endpoints. Calls are distributed round-robin among those that pass their health checks.

use super::endpoint::{self, Keeping, State};
use detcd_member::clock::RealClock;
use detcd_member::peer::race::first_success;
use detcd_member::url::Url;
use detcd_net::tls::Tls;
use hyper::client::conn::http2::SendRequest;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, RwLock};
use tokio::sync::watch;
use tonic::body::Body;
use tracing::info;

/// See the module.
#[derive(Debug)]
pub(super) struct Members {
    all: RwLock<Arc<[Arc<Member>]>>,
    next: AtomicUsize,
    pub(super) tls: Arc<Tls>,
    keeping: Keeping,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) url: Url,
    /// Set by the first call, so that the connection runs on that call's worker thread.
    state: OnceLock<watch::Receiver<State>>,
}

type Connected = (Arc<Member>, SendRequest<Body>);

impl Members {
    pub(super) fn new(urls: Vec<Url>, tls: Arc<Tls>, keeping: Keeping) -> Members {
        let members = Members { all: RwLock::default(), next: AtomicUsize::new(0), tls, keeping };
        members.replace(urls);
        members
    }

    /// From now on they are these. Those that stay keep their connections.
    pub(super) fn replace(&self, urls: Vec<Url>) {
        let mut all = self.all.write().expect("no panic while it is held");
        if all.len() == urls.len() && all.iter().zip(&urls).all(|(member, url)| member.url == *url) {
            return;
        }
        let endpoints: Vec<&str> = urls.iter().map(|url| url.text.as_str()).collect();
        info!(?endpoints, "forwarding requests to these endpoints");
        let member = |url: Url| {
            let known = all.iter().find(|member| member.url == url).cloned();
            known.unwrap_or_else(|| Arc::new(Member { url, state: OnceLock::new() }))
        };
        let members: Vec<Arc<Member>> = urls.into_iter().map(member).collect();
        *all = members.into();
    }

    /// All of them, the one whose turn it is first.
    pub(super) fn in_turn(&self) -> impl Iterator<Item = Arc<Member>> + use<> {
        let all = Arc::clone(&self.all.read().expect("no panic while it is held"));
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        (0..all.len()).map(move |number| Arc::clone(&all[first.wrapping_add(number) % all.len()]))
    }

    /// The next healthy endpoint and its connection. If none is healthy, one that is unready, or else slow.
    pub(super) async fn reached(&self) -> Option<Connected> {
        let attempts = self.in_turn().map(|member| self.healthy(member)).collect();
        let healthy = first_success(&RealClock::start(), attempts).await;
        healthy.map_or_else(
            |others| Some(others.into_iter().flatten().min_by_key(|(is_slow, _)| *is_slow)?.1),
            Some,
        )
    }

    /// Waits if the endpoint is connecting. The error has the connection of an unhealthy endpoint, and whether it is slow.
    async fn healthy(&self, member: Arc<Member>) -> Result<Connected, Option<(bool, Connected)>> {
        let start = || endpoint::maintain(member.url.clone(), Arc::clone(&self.tls), self.keeping);
        let mut states = member.state.get_or_init(start).clone();
        let state = states.wait_for(State::is_settled).await.map(|state| state.clone());
        match state {
            Ok(State::Healthy(connection)) => Ok((member, connection)),
            Ok(State::Unready(connection)) => Err(Some((false, (member, connection)))),
            Ok(State::Slow(connection)) => Err(Some((true, (member, connection)))),
            Ok(State::Connecting | State::Down) | Err(_) => Err(None),
        }
    }
}
