//! The commands of `detcd recover`, for the server and the simulator.
//!
//! Exactly one member determines the state that the cluster continues from, using either its log (`quorum`)
//! or a backup (`restore`). That state reserves a slot for every other member, which claims it with `join`.
//!
//! Each command inspects the directory and the peers without writing, evaluates the results with `decide`,
//! prints its plan, and [swaps](swap) in a new member directory.

mod decide;
mod join;
mod quorum;
mod restore;
pub mod swap;
pub mod unfinished;

pub use super::offline::Target;
pub use restore::{Founding, default_bump};

use super::offline::{self, Summary};
use super::salvage::Salvage;
use super::{Deps, StartError};
use crate::disk::overlay::Overlay;
use crate::storage::data_dir::DataDirError;
use crate::url::Url;
use decide::Risk;
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::replacement::final_urls;
use futures_util::future::{LocalBoxFuture, join_all};
use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::io::ErrorKind;
use std::path::Path;
use swap::Swap;

/// The future of a step or command. A command returns the last line of its output.
pub type Outcome<'a, T = String> = LocalBoxFuture<'a, Result<T, Box<dyn Error>>>;

/// A callback that receives the bytes processed so far and the total.
pub type Progress = Box<dyn Fn(u64, u64) + Sync>;

const DRY_RUN: &str = "Dry run: nothing was changed.";

/// The result of probing a peer URL.
#[derive(Clone, Debug)]
pub enum Peer {
    Runs(InitialCluster),
    /// The peer is waiting with an empty data directory.
    Empty,
    /// The peer accepts connections but sends no member list, so it may be running.
    Unknown(String),
    Down(String),
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Peer::Runs(cluster) => write!(f, "runs cluster {}", cluster.id),
            Peer::Empty => write!(f, "is running without data"),
            Peer::Unknown(cause) => write!(f, "accepts connections, but sends no member list: {cause}"),
            Peer::Down(cause) => write!(f, "is unreachable: {cause}"),
        }
    }
}

/// The machine on which a command runs.
pub trait Host {
    /// Returns the dependencies for one operation, which may close the disk. A new WAL is created in
    /// `wal_dir`.
    fn deps(&self, wal_dir: Option<&Path>) -> Result<Deps, Box<dyn Error>>;
    /// Like `deps`, and also returns a future that serves Repair requests from peers on the peer URLs.
    fn listen(&self) -> Outcome<'_, (Deps, LocalBoxFuture<'_, ()>)>;
    fn probe(&self, url: Url) -> LocalBoxFuture<'_, Peer>;
    /// Returns the configured peer URLs in the form in which `cluster` has registered them.
    fn registered_urls<'a>(&'a self, cluster: &'a InitialCluster) -> LocalBoxFuture<'a, Vec<String>>;
    /// Creates the data directory and the WAL directory if they are missing.
    fn create_directories(&self) -> Result<(), String>;
    /// Makes the finished replacement directory accessible to the user that the member runs as.
    fn hand_over(&self, staged: &Target) -> Result<(), String>;
    fn print(&self, line: &str);
    /// Shows progress until the returned callback is dropped.
    fn progress(&self, action: &'static str) -> Progress;
    /// Returns a new seed on each call.
    fn seed(&self) -> u64;
}

/// A recovery command's view of a stopped member.
pub struct Recovery<'a> {
    /// Whether to stop after printing the plan.
    pub is_dry_run: bool,
    /// `--force`.
    pub is_forced: bool,
    host: &'a dyn Host,
    target: Target,
    /// Like `target`, but with the member's actual location if an interrupted swap has moved it.
    stored: Target,
    found: Result<Summary, StartError>,
    /// The directory has the marker of an unfinished restore.
    is_restoring: bool,
}

impl<'a> Recovery<'a> {
    /// Reads the member's directory and prints a summary.
    pub fn open(host: &'a dyn Host, target: Target) -> Outcome<'a, Recovery<'a>> {
        Box::pin(async move {
            let deps = host.deps(target.wal_dir.as_deref())?;
            let found = swap::locate(&*deps.disk, &target.data_dir).await;
            let (data_dir, is_restoring) = found.unwrap_or_else(|_| (target.data_dir.clone(), false));
            let stored = Target { data_dir, ..target.clone() };
            let found = offline::inspect(&stored, &deps).await;
            host.print(&describe(&found)?);
            Ok(Recovery { is_dry_run: false, is_forced: false, host, target, stored, found, is_restoring })
        })
    }

    pub fn found(&self) -> &Result<Summary, StartError> {
        &self.found
    }

    /// Fails if the directory is unreadable, is another member's, or has a marker that prevents a start.
    pub fn check(&self) -> Result<&'static str, String> {
        if self.is_restoring {
            return Err(swap::unfinished_restore(&self.target.data_dir));
        }
        decide::can_start(&self.target, &self.found)
    }

    /// Reads every value from the device, and counts those that are lost.
    pub fn unreadable_values(&self) -> Outcome<'_, u64> {
        Box::pin(async move {
            let Target { data_dir, wal_dir, .. } = &self.stored;
            let disk = Overlay::on(self.host.deps(wal_dir.as_deref())?.disk);
            // Ignore the removal marker (in the overlay only). A member is still a valid source for recovery
            // if it was removed by a quorum recovery on another member.
            disk.remove(&data_dir.join("member/removed")).await?;
            if let Ok(found) = &self.found {
                for path in &found.other_copy {
                    disk.remove(path).await?;
                }
            }
            let progress = self.host.progress("checking values");
            let Salvage { losses, repairs, .. } = Salvage::examine(&disk, data_dir, &*progress).await?;
            Ok(losses.keys.len() as u64 + losses.old_versions + repairs.values)
        })
    }

    /// Checks that the other members are stopped. A new history must not begin while another member may
    /// continue the old one, or has already begun a new one.
    pub fn require_others_stopped(&self) -> Outcome<'_, ()> {
        Box::pin(async move {
            let peers = self.survey(self.other_urls()).await;
            self.print_peers(&peers);
            Ok(self.accept(decide::running_peer_risk(&peers))?)
        })
    }

    /// Returns an error if there is a risk, unless `--force` is set.
    fn accept(&self, risk: Option<Risk>) -> Result<(), String> {
        let Some(Risk { finding, remedy }) = risk else { return Ok(()) };
        if !self.is_forced {
            return Err(format!("{finding}, so nothing was changed; {remedy}"));
        }
        self.host.print(&format!("Warning: {finding}."));
        Ok(())
    }

    /// Returns the other members' peer URLs from both the settings and the directory, because either may be
    /// out of date.
    fn other_urls(&self) -> BTreeSet<Url> {
        let others =
            |found: &Summary| urls_of(found.cluster.members.values().filter(|it| it.id != found.member));
        let all = self.found.iter().flat_map(others).chain(self.target.other_urls.clone());
        all.filter(|url| !self.target.advertised_urls.contains(url)).collect()
    }

    async fn survey(&self, urls: BTreeSet<Url>) -> Vec<(Url, Peer)> {
        join_all(urls.into_iter().map(async |url| (url.clone(), self.host.probe(url).await))).await
    }

    fn print_peers(&self, peers: &[(Url, Peer)]) {
        peers.iter().for_each(|(url, peer)| self.host.print(&format!("Peer {url} {peer}.")));
    }

    /// Completes a command that has nothing to change.
    async fn leave_as_is(&self, verdict: String) -> Result<String, Box<dyn Error>> {
        if !self.is_dry_run {
            swap::confirm(&*self.host.deps(None)?.disk, &self.target.data_dir).await?;
        }
        Ok(verdict)
    }

    async fn replace<T>(
        &self,
        build: impl AsyncFnOnce(&Swap<'_>) -> Result<T, Box<dyn Error>>,
    ) -> Result<T, Box<dyn Error>> {
        let (built, kept) = swap::replace(self.host, &self.target, build).await?;
        if let Some(kept) = kept {
            self.host.print(&format!(
                "The old data is in {}. Keep it until you know that the cluster lacks nothing.",
                kept.display()
            ));
        }
        Ok(built)
    }
}

/// What to do after a quorum recovery or a restore.
fn next_step(has_others: bool) -> &'static str {
    if has_others {
        "Start this member, and then run `detcd recover join` on each of the others."
    } else {
        "Start this member."
    }
}

fn urls_of<'a>(members: impl Iterator<Item = &'a Member>) -> BTreeSet<Url> {
    members.flat_map(final_urls).filter_map(|url| Url::parse(&url).ok()).collect()
}

/// Describes the directory. Fails on errors that are unrelated to the data, because those must not lead to a
/// replacement.
fn describe(found: &Result<Summary, StartError>) -> Result<String, String> {
    Ok(match found {
        Ok(Summary { member, cluster, has_data: false, .. }) => {
            format!("It is member {member} of cluster {}, and holds no keys.", cluster.id)
        }
        Ok(Summary { member, cluster, term, index, revision, .. }) => format!(
            "It is member {member} of cluster {}. Its log ends in term {term}, at index {index} and revision {revision}.",
            cluster.id
        ),
        Err(StartError::NotBegun { .. }) => "It has no data.".to_owned(),
        Err(StartError::DataDir(DataDirError::Locked { dir })) => {
            return Err(format!("data directory {} is in use; stop the member first", dir.display()));
        }
        Err(StartError::Disk(error) | StartError::DataDir(DataDirError::Disk(error)))
            if error.cause.kind() == ErrorKind::PermissionDenied =>
        {
            return Err(format!("{error}; run this as root or as the member's user"));
        }
        Err(error) => format!("Its data is unusable: {error}."),
    })
}
