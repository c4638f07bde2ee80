//! `--auto-rejoin`: a member with an empty data directory (the applicant) requests a member ID from a running
//! member.
//!
//! The applicant has no ID or incarnation, so it is authenticated by its address: the running member calls
//! the peer URLs that the cluster has registered, and must reach the applicant there. This also proves that
//! the old member is not running at those URLs (I27).

use super::Repairer;
use crate::callers::Proof;
use crate::clock::Clock;
use crate::peer::pb::fetch_request::Wanted;
use crate::peer::pb::{Application, FetchRequest, FetchResponse, PeerMember, Placement};
use crate::peer::{Donor, Fetched, Transport};
use detcd_engine::cluster::rejoin::{self, Placement as Decision};
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::probe;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const RETRY_MS: u64 = 300;
const LOG_INTERVAL_MS: u64 = 5000;

/// A member without data that is requesting to rejoin. It writes nothing until it is granted an ID, so it can
/// be interrupted at any time.
#[derive(Debug)]
pub struct Applicant {
    /// `--initial-advertise-peer-urls`.
    pub peer_urls: Vec<String>,
    /// A random value that is unique to this process.
    pub nonce: u64,
    /// The request timeout that the cluster's members use. Serving one call takes up to three requests.
    pub request_timeout_ms: u64,
}

impl Donor for Applicant {
    fn serve(self: Arc<Self>, request: FetchRequest) -> Fetched {
        let response = match request.wanted {
            Some(Wanted::ApplicantNonce(nonce)) if nonce == self.nonce => Ok(FetchResponse::default()),
            _ => Err(io::Error::other("it has no data")),
        };
        stream::iter([response]).boxed()
    }
}

impl Applicant {
    /// Returns the cluster and the ID to join it with. Retries indefinitely.
    pub async fn apply(
        self,
        peers: &[Member],
        transport: &dyn Transport,
        clock: &dyn Clock,
    ) -> (InitialCluster, MemberId) {
        let (applicant, old_member) = (Arc::new(self), AtomicU64::new(0));
        transport.offer(Arc::<Applicant>::downgrade(&applicant));
        let mut attempts: FuturesUnordered<_> =
            peers.iter().map(|peer| applicant.apply_to(peer, &old_member, transport, clock)).collect();
        let placement = attempts.next().await.expect("an applicant has a peer");
        let members = placement.members.iter().map(|member| (MemberId(member.id), member.into())).collect();
        (InitialCluster { members, id: ClusterId(placement.cluster) }, MemberId(placement.member))
    }

    /// Requests an ID from one peer until it is granted. The calls to all peers share `old_member`, so that
    /// the applicant never takes an ID that it has asked another peer to replace.
    async fn apply_to(
        &self,
        peer: &Member,
        old_member: &AtomicU64,
        transport: &dyn Transport,
        clock: &dyn Clock,
    ) -> Placement {
        let mut log_at = clock.now().plus_ms(LOG_INTERVAL_MS);
        loop {
            let sent = old_member.load(Ordering::Relaxed);
            let wanted = Some(Wanted::Place(Application {
                peer_urls: self.peer_urls.clone(),
                nonce: self.nonce,
                old_member: sent,
            }));
            let mut responses = transport.fetch(peer, FetchRequest { wanted, ..FetchRequest::default() });
            let response = tokio::select! {
                biased;
                Some(response) = responses.next() => response,
                () = clock.sleep_until(clock.now().plus_ms(3 * self.request_timeout_ms)) => Err(io::ErrorKind::TimedOut.into()),
            };
            match response.map(|response| response.placement.unwrap_or_default()) {
                Ok(_) if old_member.load(Ordering::Relaxed) != sent => {}
                Ok(placement) if placement.member != 0 => return placement,
                Ok(placement) => old_member.store(placement.old_member, Ordering::Relaxed),
                Err(error) if clock.now() >= log_at => {
                    log_at = clock.now().plus_ms(LOG_INTERVAL_MS);
                    tracing::warn!(address = peer.peer_urls.join(","), %error, "waiting to rejoin the cluster");
                }
                Err(_) => {}
            }
            clock.sleep_until(clock.now().plus_ms(RETRY_MS)).await;
        }
    }
}

impl Repairer {
    pub(super) async fn place(&self, application: Application) -> io::Result<Placement> {
        let Application { peer_urls, nonce, old_member } = application;
        let member = self.member.on_behalf_of(Proof::OfTheProcess);
        let mut state = member.state().await.map_err(io::Error::other)?;
        // If the applicant is the second of two voters, there is no quorum for a linearizable read until it
        // starts, so fall back to the local state.
        let is_second_voter = state.members().values().filter(|member| !member.is_learner).count() == 2
            && !state.is_joining()
            && rejoin::registered_at(state.replacements(), &peer_urls)
                .is_some_and(|found| !found.is_learner && found.incarnation.is_none());
        match member.current_state().await {
            Ok(current) => state = current,
            Err(_) if is_second_voter => {}
            Err(error) => {
                return Err(io::Error::other(format!(
                    "{error}; a majority of the members must be running; see docs/disaster-recovery.md#volumes-and-disk-images \
                     if they only lack the volumes that they last used, and otherwise docs/disaster-recovery.md#quorum-loss"
                )));
            }
        }
        let placement = |found: &Member| Placement {
            cluster: member.cluster.0,
            old_member: found.id.0,
            ..Placement::default()
        };
        match rejoin::decide(state.replacements(), &peer_urls, MemberId(old_member)) {
            Decision::Unregistered => Err(io::Error::other(
                "no member has the URLs of --initial-advertise-peer-urls; if this lasts, correct them, or run `member add`",
            )),
            Decision::Premature => Err(io::Error::other("the old member has not been removed yet")),
            Decision::Grant(found) => {
                assert_eq!(found.incarnation, None, "ID {} would get a second data directory", found.id);
                // The state may lack the member's first entry, even if this member applied it before a restart.
                if member.has_started(found.id).await.map_err(io::Error::other)? {
                    probe!("started_member_found_in_log");
                    return Err(io::Error::other(format!(
                        "member {} has started with another data directory, and only a majority of the members can \
                         replace it; if this lasts, see docs/disaster-recovery.md#quorum-loss",
                        found.id
                    )));
                }
                let members = state.members().values().map(PeerMember::from).collect();
                Ok(Placement { member: found.id.0, members, ..placement(found) })
            }
            Decision::Name(found) => Ok(placement(found)),
            Decision::Replace(found) => {
                self.peers.ask(found, Wanted::ApplicantNonce(nonce)).await.map_err(|error| {
                    let urls = found.peer_urls.join(",");
                    io::Error::other(format!(
                        "member {} is not replaced, because the applicant does not respond at {urls}: {error}",
                        found.id
                    ))
                })?;
                let new = member.begin_replacement(&state, found, found.peer_urls.clone()).await;
                let new = new.map_err(io::Error::other)?;
                probe!("wiped_member_replaced");
                tracing::warn!(old_member_id = %found.id, new_member_id = %new, "replacing a member that has lost its data");
                Ok(placement(found))
            }
        }
    }
}
