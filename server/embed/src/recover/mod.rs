//! `detcd recover` on a real machine. It reads the settings and the backup for [`detcd_member::member::recover`].

mod host;
mod restore;
pub(crate) mod standalone;

pub use detcd_member::member::recover::{Outcome, Recovery};
pub use host::Machine;
pub use restore::Backup;

use crate::founders::{own_urls, place_in};
use crate::owner::Owner;
use crate::serve::Encryption;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::InitialCluster;
use detcd_flags::{FirstMembers, Settings};
use detcd_member::config::{listed, shell_word};
use detcd_member::member::offline::Summary;
use detcd_member::member::recover::{Host, swap};
use detcd_net::tls::Tls;
use detcd_net::{discovery, peer_urls};
use standalone::DEFAULT_PEER_URL;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

impl<'s> Machine<'s> {
    /// Completes the settings, and prints whose they are.
    pub fn configured(settings: &'s mut Settings) -> Outcome<'s, Self> {
        Box::pin(async move {
            if settings.is_survivor {
                return Err("the configuration sets force-new-cluster, so each start would remove all other members; unset it".into());
            }
            if matches!(settings.first_members, FirstMembers::InDns { .. }) {
                settings.server = discovery::listed(settings).await?;
            }
            peer_urls::match_advertised(&mut settings.server, Duration::ZERO).await;
            let (name, dir) = (&settings.server.name, &settings.server.data_dir);
            // A new disk belongs to root, but the private keys show who runs the member.
            let keys = [&settings.peer_tls, &settings.client_tls]
                .map(|side| Some(&side.settings.certificate.as_ref()?.key));
            let owner = Owner::of([&dir.join("member"), dir].into_iter().chain(keys.into_iter().flatten()));
            let user = owner.user().map(|user| format!(", for UID {user}")).unwrap_or_default();
            println!("Member {name}, in {}{user}.", dir.display());
            let peer_tls = Encryption::of(settings)?.peers;
            // --auto-tls may have created these.
            if dir.join("fixtures").exists() {
                owner.take(&dir.join("fixtures"), true)?;
                owner.take(dir, false)?;
            }
            Ok(Machine::new(settings, &peer_tls, owner)?)
        })
    }

    /// Reads the member's directory, and prints what it holds.
    pub fn inspect(&self) -> Outcome<'_, Recovery<'_>> {
        Recovery::open(self, self.target())
    }

    /// Fails if the directory is unreadable, or does not fit the settings.
    pub fn check<'a>(&'a self, recovery: &'a Recovery<'_>) -> Outcome<'a> {
        Box::pin(async move {
            let (verdict, config) = (recovery.check()?, &self.settings.server);
            let Ok(found) = recovery.found() else { return Ok(verdict.to_owned()) };
            if standalone::is_leftover(self.settings, found) {
                return match found.is_unused {
                    true => {
                        Ok("This is an unused standalone member. The next start sets it aside.".to_owned())
                    }
                    false => Err(standalone::conflict(self.settings, found).into()),
                };
            }
            if let Some(finding) = self.unknown_urls(found) {
                if config.initial_cluster.len() > 1 {
                    let remedy = "correct the configuration, or see docs/disaster-recovery.md#split-cluster";
                    return Err(format!("{finding}; {remedy}").into());
                }
                // This is also the case for a lone member that has moved.
                self.print(&format!("Warning: {finding}. A start would continue that cluster."));
            }
            // Other members repair their values from a peer.
            match if found.has_data && found.is_only_voter { recovery.unreadable_values().await? } else { 0 }
            {
                0 => Ok(verdict.to_owned()),
                count => Err(format!(
                    "{count} values are unreadable, and this member has no peer; run `detcd util salvage`"
                )
                .into()),
            }
        })
    }

    /// Makes this member the only voter of its cluster.
    pub fn quorum<'a>(&'a self, recovery: &'a Recovery<'_>) -> Outcome<'a> {
        if recovery.found().as_ref().is_ok_and(|found| standalone::is_leftover(self.settings, found)) {
            let refusal =
                "this directory holds a standalone member, not the configured cluster; choose another member";
            return Box::pin(std::future::ready(Err(refusal.into())));
        }
        // Only a warning, because the survivor's volume may have been moved to another machine.
        if let Some(finding) = recovery.found().as_ref().ok().and_then(|found| self.unknown_urls(found)) {
            self.print(&format!("Warning: {finding}. This continues that cluster."));
        }
        recovery.quorum()
    }

    /// Returns a finding if peer URLs are configured, and the directory's cluster has no member at them.
    fn unknown_urls(&self, found: &Summary) -> Option<String> {
        let config = &self.settings.server;
        let is_default = config.initial_cluster.len() == 1 && own_urls(config) == [DEFAULT_PEER_URL];
        let is_unknown = !is_default && place_in(&found.cluster, config).is_none();
        is_unknown.then(|| {
            format!(
                "the directory's cluster has no member with the configured peer URLs (its members are {})",
                listed(found.cluster.members.values())
            )
        })
    }

    /// What to do if this process is root, and nothing shows who runs the member.
    pub fn owner_notice(&self) -> Option<String> {
        let dir = shell_word(self.settings.server.data_dir.as_os_str().as_encoded_bytes());
        (self.owner.user().is_none() && rustix::process::geteuid().is_root()).then(|| {
            format!(
                "The files belong to root. If the member runs as another user, run `chown -R USER {dir}`."
            )
        })
    }
}

/// `--auto-rejoin`: sets the data of a replaced member aside, and creates the directory of one that joins with this ID.
pub(crate) async fn replace_directory(
    settings: &Settings,
    peer_tls: &Arc<Tls>,
    place: (InitialCluster, MemberId),
) -> Result<(), Box<dyn Error>> {
    let machine = Machine::new(settings, peer_tls, Owner::of([&settings.server.data_dir]))?;
    match swap::rejoin(&machine, &machine.target(), place).await? {
        Some(kept) => {
            warn!(moved_to = %kept.display(), "set aside the replaced member's data; keep it until you know that the cluster lacks none");
        }
        None => {
            warn!("--wal-dir is not empty; keeping its files, and writing the new WAL to a subdirectory")
        }
    }
    Ok(())
}
