//! `detcd recover`: prepares a stopped member's data directory from the member's own settings.
//!
//! Exactly one member decides what the cluster continues from: its own log (`quorum`) or a backup (`restore`). That state has a
//! place for every other member, which takes it with `join`. Each command reads the directory, asks the peers, prints its plan,
//! builds the new member beside the old one, and swaps them.

mod join;
mod quorum;
mod replaced;
mod restore;
pub(crate) mod standalone;
mod survey;
mod swap;

pub use restore::Backup;

pub(crate) use replaced::replace_directory;

use crate::dependencies::{dialer, for_offline_use};
use crate::founders::place_in;
use crate::owner::Owner;
use crate::restore::unfinished;
use crate::serve::Encryption;
use detcd_engine::replacement::final_urls;
use detcd_flags::{FirstMembers, Settings};
use detcd_member::config::listed;
use detcd_member::disk::data_dir::DataDirError;
use detcd_member::disk::overlay::Overlay;
use detcd_member::member::StartError;
use detcd_member::member::offline::{self, Summary};
use detcd_member::member::salvage::Salvage;
use detcd_member::url::Url;
use detcd_net::dial::DialPeers;
use detcd_net::{discovery, peer_urls};
use futures_util::future::LocalBoxFuture;
use std::collections::BTreeSet;
use std::error::Error;
use std::io::ErrorKind;
use std::time::Duration;
use survey::Survey;
use swap::Swap;

/// A command in progress. Its result is the last line of its output.
pub type Outcome<'a, T = String> = LocalBoxFuture<'a, Result<T, Box<dyn Error>>>;

const DRY_RUN: &str = "Dry run: nothing was changed.";
const REMOVED: &str = "this member was removed from its cluster; run `detcd recover join`, or see \
                       docs/disaster-recovery.md#undoing-a-recovery if it has the better data";
const ANOTHER_RUNS: &str = "another member is running, so nothing was changed. If it has a quorum or was already recovered, run \
                            `detcd recover join` here; otherwise stop it first. --force skips this check";

/// A stopped member.
pub struct Recovery {
    /// Stop after the plan.
    pub is_dry_run: bool,
    /// `--force`.
    pub is_forced: bool,
    settings: Settings,
    dialer: DialPeers,
    owner: Owner,
    found: Result<Summary, StartError>,
}

impl Recovery {
    /// Reads the member's directory, and prints what it holds.
    pub fn open(mut settings: Settings) -> Outcome<'static, Recovery> {
        Box::pin(async move {
            if settings.is_survivor {
                return Err("the configuration sets force-new-cluster, so each start would remove all other members; unset it".into());
            }
            if matches!(settings.first_members, FirstMembers::InDns { .. }) {
                settings.server = discovery::listed(&settings).await?;
            }
            peer_urls::match_advertised(&mut settings.server, Duration::ZERO).await;
            let config = &settings.server;
            // A new disk belongs to root, but the private keys show who runs the member.
            let keys = [&settings.peer_tls, &settings.client_tls]
                .map(|side| Some(&side.settings.certificate.as_ref()?.key));
            let owner = Owner::of(
                [&config.data_dir.join("member"), &config.data_dir]
                    .into_iter()
                    .chain(keys.into_iter().flatten()),
            );
            let user = owner.user().map(|user| format!(", for UID {user}")).unwrap_or_default();
            println!("Member {}, in {}{user}.", config.name, config.data_dir.display());
            let dialer = dialer(&settings, &Encryption::of(&settings)?.peers)?;
            let found = inspect(&settings, &dialer).await?;
            // --auto-tls may have created these.
            if config.data_dir.join("fixtures").exists() {
                owner.take(&config.data_dir.join("fixtures"), true)?;
                owner.take(&config.data_dir, false)?;
            }
            Ok(Recovery { is_dry_run: false, is_forced: false, settings, dialer, owner, found })
        })
    }

    /// Fails if the directory is unreadable, or does not fit the settings.
    pub fn check(&self) -> Result<String, Box<dyn Error>> {
        let config = &self.settings.server;
        unfinished::check(&config.data_dir)?;
        self.require_own_directory()?;
        let verdict = match &self.found {
            Ok(found) if found.is_removed => return Err(REMOVED.into()),
            Ok(found) if found.is_duplicate => return Err("this directory is a copy that has run beside its original; see docs/disaster-recovery.md#volumes-and-disk-images".into()),
            Ok(found) if found.has_conflict => return Err("this member has met a second history; see docs/disaster-recovery.md#two-histories".into()),
            Ok(found) if found.has_lost_entries => "It lacks entries that it acknowledged, so it starts only once it has the leader's state.",
            Ok(found) if standalone::is_leftover(&self.settings, found) => match found.is_unused {
                true => "This is an unused standalone member. The next start sets it aside.",
                false => return Err(standalone::conflict(&self.settings, found).into()),
            },
            Ok(found) if config.initial_cluster.len() > 1 && place_in(&found.cluster, config).is_none() => {
                return Err("the directory's cluster has no member with the configured peer URLs; correct the configuration, or see \
                            docs/disaster-recovery.md#split-cluster".into());
            }
            Ok(_) => "The member can start from this directory.",
            Err(StartError::NotBegun { .. }) => "To join a running cluster, run `detcd recover join`. A new cluster needs only a start.",
            Err(_) => return Err("the member cannot start from this directory alone; see docs/disaster-recovery.md#member-data-loss".into()),
        };
        Ok(verdict.to_owned())
    }

    /// Fails if a member that has no peer to repair from cannot read all its values from the device. `progress` receives the
    /// bytes that were checked, and their total.
    pub fn check_values<'a>(&'a self, progress: &'a (dyn Fn(u64, u64) + Sync)) -> Outcome<'a, ()> {
        Box::pin(async move {
            if !self.found.as_ref().is_ok_and(|found| found.has_data && found.is_only_voter) {
                return Ok(());
            }
            match self.unreadable_values(progress).await? {
                0 => Ok(()),
                count => Err(format!(
                    "{count} values are unreadable, and this member has no peer; run `detcd util salvage`"
                )
                .into()),
            }
        })
    }

    async fn unreadable_values(&self, progress: &(dyn Fn(u64, u64) + Sync)) -> Result<u64, Box<dyn Error>> {
        let disk = Overlay::on(for_offline_use(&self.settings, self.dialer.tls())?.0.disk);
        // A member that another survivor has removed can still be chosen.
        let dir = &self.settings.server.data_dir;
        disk.remove(&dir.join("member/removed")).await?;
        let Salvage { losses, repairs, .. } = Salvage::examine(&disk, dir, progress).await?;
        Ok(losses.keys.len() as u64 + losses.old_versions + repairs.values)
    }

    /// Fails if the directory's cluster knows the configured peer URLs as those of another member.
    fn require_own_directory(&self) -> Result<(), String> {
        let Ok(Summary { member, cluster, .. }) = &self.found else { return Ok(()) };
        match (cluster.members.get(member), place_in(cluster, &self.settings.server)) {
            (Some(stored), Some(configured)) if final_urls(stored) != final_urls(configured) => Err(format!(
                "this directory belongs to {}, but the configuration is that of {}; correct the configuration or the mount",
                listed([stored].into_iter()),
                listed([configured].into_iter())
            )),
            _ => Ok(()),
        }
    }

    /// The peer URLs of the other members, from both the settings and the directory, because either may be out of date.
    fn peer_urls(&self) -> BTreeSet<Url> {
        let config = &self.settings.server;
        let stored = self
            .found
            .iter()
            .flat_map(|found| found.cluster.members.values().filter(|other| other.id != found.member));
        let stored = stored.flat_map(final_urls).filter_map(|url| Url::parse(&url).ok());
        let configured = config
            .initial_cluster
            .iter()
            .filter(|(name, _)| **name != config.name)
            .flat_map(|(_, urls)| urls.clone());
        stored.chain(configured).filter(|url| !config.initial_advertise_peer_urls.contains(url)).collect()
    }

    /// A new history must not begin while another member may continue the old one, or has already begun a new one.
    pub fn require_others_stopped(&self) -> Outcome<'_, ()> {
        Box::pin(async move {
            let survey = Survey::take(self.peer_urls(), &self.dialer).await;
            survey.print();
            if survey.may_be_running() && !self.is_forced { Err(ANOTHER_RUNS.into()) } else { Ok(()) }
        })
    }

    fn commit(&self, swap: Swap) -> Result<(), String> {
        if self.owner.user().is_none() && rustix::process::geteuid().is_root() {
            let dir = self.settings.server.data_dir.display();
            println!(
                "The files belong to root. If the member runs as another user, run `chown -R USER {dir}`."
            );
        }
        if let Some(kept) = swap.commit(self.owner)? {
            println!(
                "The old data is in {}. Keep it until you know that the cluster lacks nothing.",
                kept.display()
            );
        }
        Ok(())
    }
}

/// The outer error says nothing about the data, so it must not lead to a replacement.
async fn inspect(
    settings: &Settings,
    dialer: &DialPeers,
) -> Result<Result<Summary, StartError>, Box<dyn Error>> {
    let found = offline::inspect(&settings.server, &for_offline_use(settings, dialer.tls())?.0).await;
    match &found {
        Ok(Summary { member, cluster, has_data: false, .. }) => {
            println!("It is member {member} of cluster {}, and holds no keys.", cluster.id);
        }
        Ok(Summary { member, cluster, term, index, revision, .. }) => println!(
            "It is member {member} of cluster {}. Its log ends in term {term}, at index {index} and revision {revision}.",
            cluster.id
        ),
        Err(StartError::NotBegun { .. }) => println!("It has no data."),
        Err(StartError::DataDir(DataDirError::Locked { dir })) => {
            return Err(format!("data directory {} is in use; stop the member first", dir.display()).into());
        }
        Err(StartError::Disk(error) | StartError::DataDir(DataDirError::Disk(error)))
            if error.cause.kind() == ErrorKind::PermissionDenied =>
        {
            return Err(format!("{error}; run this as root or as the member's user").into());
        }
        Err(error) => println!("Its data is unusable: {error}."),
    }
    Ok(found)
}
