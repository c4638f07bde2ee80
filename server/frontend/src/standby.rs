//! Keeps the leases of a restored cluster alive until clients use it.
//!
//! During a migration the holders of those leases still renew them at the source. If one expired here, its keys would be
//! deleted in a revision that the source does not have, and the clusters could never become equal. A lease only promises to
//! last at least its TTL, so extending it is safe.
//!
//! The leader renews all leases while every reachable member is idle. Reads pause the renewals, so a client that polls for an
//! expiry sees it on time. Any other client activity ends the standby for good.

use crate::lease_schedule::{self, LeaseSchedule};
use detcd_engine::request::{Call, LeaseId, LeaseKeepAlive, LeaseLeases, RequestError};
use detcd_member::callers::Proof;
use detcd_member::handle::MemberHandle;
use detcd_member::url::Url;
use detcd_net::dial::DialPeers;
use detcd_net::fetch::{HTTP1, fetch};
use futures_util::future::join_all;
use http::HeaderMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// Metadata of the calls of `detcd migrate` and `detcd verify`, which do not count as client activity.
pub const MIGRATION: &str = "detcd-migration";
/// Where the peer port reports `State::name`.
pub const PATH: &str = "/standby";

/// An empty file in the data directory, so that the standby survives a restart.
const MARKER: &str = "standby";
const DURATION_MAX: Duration = Duration::from_secs(30 * 60);
/// How long a read pauses the renewals.
const READ_PAUSE: Duration = Duration::from_millis(1500);
const PEER_TIMEOUT: Duration = Duration::from_millis(250);
const CONCURRENT_RENEWALS: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Idle,
    Reading,
    Off,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::Idle => "idle",
            State::Reading => "reading",
            State::Off => "off",
        }
    }
}

#[derive(Debug)]
pub struct Standby {
    marker: PathBuf,
    is_on: AtomicBool,
    read_at: Mutex<Option<Instant>>,
}

/// Marks a newly restored data directory.
pub fn mark(data_dir: &Path) -> io::Result<()> {
    File::create(data_dir.join(MARKER))?;
    File::open(data_dir)?.sync_all()
}

impl Standby {
    /// It is off from the start unless the directory is marked.
    pub fn start(data_dir: &Path, member: &MemberHandle, dialer: &Arc<DialPeers>) -> Arc<Standby> {
        let marker = data_dir.join(MARKER);
        let is_on = marker.exists();
        let standby = Arc::new(Standby { is_on: AtomicBool::new(is_on), marker, read_at: Mutex::default() });
        if is_on {
            tokio::spawn(
                Arc::clone(&standby).run(member.on_behalf_of(Proof::OfTheProcess), Arc::clone(dialer)),
            );
        }
        standby
    }

    /// Called when a client's call begins.
    pub fn note(&self, path: &str, metadata: &HeaderMap) {
        if !self.is_on.load(Ordering::Relaxed) || metadata.contains_key(MIGRATION) {
            return;
        }
        let Some((service, method)) = path.rsplit_once('/') else { return };
        match (service, method) {
            (_, "Range" | "RangeStream" | "LeaseTimeToLive" | "LeaseLeases" | "Leader") => {
                *self.read_at.lock().expect("no panic while it is held") = Some(Instant::now());
            }
            (
                "/etcdserverpb.KV"
                | "/etcdserverpb.Watch"
                | "/etcdserverpb.Lease"
                | "/v3lockpb.Lock"
                | "/v3electionpb.Election",
                _,
            ) => {
                self.is_on.store(false, Ordering::Relaxed);
            }
            _ => {}
        }
    }

    pub fn state(&self) -> State {
        let read_at = *self.read_at.lock().expect("no panic while it is held");
        match read_at {
            _ if !self.is_on.load(Ordering::Relaxed) => State::Off,
            Some(read_at) if read_at.elapsed() < READ_PAUSE => State::Reading,
            _ => State::Idle,
        }
    }

    async fn run(self: Arc<Standby>, member: MemberHandle, dialer: Arc<DialPeers>) {
        info!(limit = ?DURATION_MAX, "restored cluster is on standby; leases do not expire until clients use it");
        let (started_at, mut schedule) = (Instant::now(), LeaseSchedule::default());
        while self.state() != State::Off && started_at.elapsed() < DURATION_MAX {
            if member.status().leader == Some(member.member_id()) {
                // It fails only without a quorum, and a new leader restarts all TTLs.
                _ = self.renew_if_idle(&member, &dialer, &mut schedule).await;
            }
            sleep(lease_schedule::INTERVAL).await;
        }
        self.is_on.store(false, Ordering::Relaxed);
        match fs::remove_file(&self.marker) {
            Ok(()) => info!("standby ended; leases expire normally"),
            Err(error) => {
                warn!(file = %self.marker.display(), %error, "standby ended, but will resume after a restart; remove the file")
            }
        }
    }

    async fn renew_if_idle(
        &self,
        member: &MemberHandle,
        dialer: &DialPeers,
        schedule: &mut LeaseSchedule,
    ) -> Result<(), RequestError> {
        let due = schedule.due(call(member, LeaseLeases).await?.into_iter().map(|id| id.0));
        if due.is_empty() {
            return Ok(());
        }
        let others = member
            .members()
            .await
            .unwrap_or_default()
            .into_values()
            .filter(|other| other.id != member.member_id());
        let states = join_all(
            others.flat_map(|other| other.peer_urls).map(|url| timeout(PEER_TIMEOUT, state_at(url, dialer))),
        )
        .await;
        // Clients of an unreachable member could not see an expiry anyway.
        match states.into_iter().flatten().flatten().fold(self.state(), State::max) {
            State::Off => self.is_on.store(false, Ordering::Relaxed),
            State::Reading => {}
            State::Idle => {
                for ids in due.chunks(CONCURRENT_RENEWALS) {
                    let replies =
                        join_all(ids.iter().map(|id| call(member, LeaseKeepAlive(LeaseId(*id))))).await;
                    for (id, reply) in ids.iter().zip(replies) {
                        schedule.renewed(*id, reply?);
                    }
                }
            }
        }
        Ok(())
    }
}

async fn call<C: Call>(member: &MemberHandle, call: C) -> Result<C::Response, RequestError> {
    Ok(member.request(call.into_request(), true).await?.to::<C>().response)
}

async fn state_at(url: String, dialer: &DialPeers) -> Option<State> {
    let url = Url::parse(&url).ok()?;
    let (_, body) = fetch(dialer.connect(url.clone(), HTTP1).await.ok()?, &url, PATH, 1024).await.ok()?;
    [State::Idle, State::Reading, State::Off].into_iter().find(|state| state.name().as_bytes() == body)
}
