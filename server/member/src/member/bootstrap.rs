//! Gathers the information that decides how a member [starts](detcd_engine::cluster::start) if it has no data
//! directory to resume from.

use super::Deps;
use crate::disk::Disk;
use crate::repair::Applicant;
use crate::storage::data_dir::{DataDir, DataDirError};
use detcd_engine::cluster::start::{self, Directory, Flags, Peer, Refusal, Start};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::probe;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::path::{Path, PathBuf};

/// The interval between checks of the directory, and between requests to a peer.
const RETRY_MS: u64 = 1000;

/// Determines the cluster and ID of a member without data. It writes nothing, so it can be interrupted at any
/// time.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    pub flags: Flags,
    /// The other members of `--initial-cluster`. Only their URLs are known.
    pub peers: Vec<Member>,
    pub data_dir: PathBuf,
    /// The request timeout that the cluster's members use.
    pub request_timeout_ms: u64,
    /// A random value that is unique to this process.
    pub nonce: u64,
}

/// The identity with which a new directory is created.
#[derive(Debug)]
pub struct Place {
    pub cluster: InitialCluster,
    pub me: MemberId,
    /// Whether the member starts from a new cluster's initial state instead of the leader's snapshot.
    pub is_founder: bool,
    /// Whether the cluster granted the ID in response to a rejoin request.
    pub is_granted: bool,
}

/// Inspects a data directory without locking it. Returns `None` if it contains a member's files, in which
/// case the caller must open it to decide how to start.
pub async fn examine(disk: &dyn Disk, dir: &Path) -> Result<Option<Directory<'static>>, DataDirError> {
    Ok(match DataDir::is_removed(disk, dir).await? {
        None => Some(Directory::Empty),
        Some(true) => DataDir::owner(disk, dir).await.map(Directory::Removed),
        Some(false) => None,
    })
}

impl Bootstrap {
    /// Determines the member's cluster and ID, without a timeout. Returns `None` if the directory changes in
    /// the meantime, for example because its volume is mounted late.
    ///
    /// `ask` requests a peer's member list. While `announce` is polled, it reports to the other initial
    /// members that this member has no data.
    pub async fn find_place<F: Future<Output = Peer>>(
        &self,
        directory: Directory<'static>,
        deps: &Deps,
        ask: impl Fn(Member) -> F,
        announce: impl Future<Output = ()>,
    ) -> Result<Option<Place>, Refusal> {
        let changes = async {
            while examine(&*deps.disk, &self.data_dir).await.map_or(true, |found| found == Some(directory)) {
                deps.clock.sleep_until(deps.clock.now().plus_ms(RETRY_MS)).await;
            }
        };
        let finds = async {
            let start = tokio::select! {
                biased;
                start = self.decide(directory, deps, ask) => start,
                () = announce, if self.flags.founds.is_some() => unreachable!("it serves until it is dropped"),
            };
            let is_granted = start == Start::Apply;
            let ((cluster, me), is_founder) = match start {
                Start::Found(cluster, me) => ((cluster, me), true),
                Start::Join(cluster, me) => ((cluster, me), false),
                Start::Apply => (self.apply(directory, deps).await, false),
                Start::Refuse(refusal) => return Err(refusal),
                other => unreachable!("{directory:?} has no files for {other:?}"),
            };
            if !is_founder {
                tracing::info!(member = %me, cluster = %cluster.id, "joining a running cluster");
            }
            Ok(Some(Place { cluster, me, is_founder, is_granted }))
        };
        tokio::select! {
            biased;
            place = finds => place,
            () = changes => {
                probe!("directory_changed_during_bootstrap");
                Ok(None)
            }
        }
    }

    /// Whether a member that has just learned of its removal should restart in order to rejoin. Returns
    /// `true` if the responses are inconclusive; the member then waits after restarting.
    pub async fn may_return<F: Future<Output = Peer>>(
        &self,
        me: MemberId,
        ask: impl Fn(Member) -> F,
    ) -> bool {
        let mut peers = vec![Peer::Pending; self.peers.len()];
        let mut responses = FuturesUnordered::from_iter(self.peers.iter().cloned().map(ask));
        for place in 0..=peers.len() {
            if let Some(start) = start::decide(&self.flags, Directory::Removed(me), &peers) {
                return start == Start::Apply;
            }
            if let Some(peer) = responses.next().await {
                peers[place] = peer;
            }
        }
        true
    }

    /// Collects responses until they suffice for a decision.
    async fn decide<F: Future<Output = Peer>>(
        &self,
        directory: Directory<'static>,
        deps: &Deps,
        ask: impl Fn(Member) -> F,
    ) -> Start {
        let (mut peers, ask) = (vec![Peer::Pending; self.peers.len()], &ask);
        let request = |place: usize, delay_ms: u64| async move {
            deps.clock.sleep_until(deps.clock.now().plus_ms(delay_ms)).await;
            (place, ask(self.peers[place].clone()).await)
        };
        let mut responses = FuturesUnordered::from_iter((0..peers.len()).map(|place| request(place, 0)));
        loop {
            if let Some(start) = start::decide(&self.flags, directory, &peers) {
                return start;
            }
            let (place, peer) = responses.next().await.expect("an undecided start has a pending peer");
            // Keep a peer's earlier response, because an initial member is unreachable while it creates its
            // directory.
            if !matches!(peer, Peer::Unreachable) || matches!(peers[place], Peer::Pending) {
                peers[place] = peer;
            }
            responses.push(request(place, RETRY_MS));
        }
    }

    async fn apply(&self, directory: Directory<'static>, deps: &Deps) -> (InitialCluster, MemberId) {
        if let Directory::Removed(member) = directory {
            tracing::info!(
                %member,
                "the data directory belongs to a replaced member; asking for a new place (--auto-rejoin); if the others have no \
                 quorum, restart this member without its volume, which may hide its successor's directory"
            );
        } else {
            tracing::info!(
                "the data directory is empty; asking the other members for a place in their cluster (--auto-rejoin)"
            );
        }
        let Bootstrap { nonce, request_timeout_ms, .. } = *self;
        let applicant = Applicant { peer_urls: self.flags.peer_urls.clone(), nonce, request_timeout_ms };
        applicant.apply(&self.peers, &*deps.transport, &*deps.clock).await
    }
}
