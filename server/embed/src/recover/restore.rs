//! `detcd recover restore`.

use super::survey::Survey;
use super::swap::Swap;
use super::{ANOTHER_RUNS, DRY_RUN, Outcome, Recovery};
use crate::dependencies::seed;
use crate::founders::first_cluster;
use crate::restore::{Unfinished, first_state, found, read, saved_members};
use detcd_engine::membership::InitialCluster;
use detcd_engine::replacement::final_urls;
use detcd_engine::survivor::revision_jump;
use detcd_member::clock::unix_secs;
use detcd_member::config::{ServerConfig, listed};
use detcd_member::member::StartError;
use detcd_member::url::Url;
use detcd_net::discovery;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// A snapshot file to restore.
pub struct Backup {
    pub file: PathBuf,
    /// How messages name it.
    pub description: String,
    pub skips_hash_check: bool,
    pub bump_revision: Option<u64>,
}

impl Recovery {
    /// Keeps a directory without data from founding a cluster, until the restore has finished or failed.
    pub fn begin_restore(&self) -> Result<Option<Unfinished>, String> {
        let is_needed = matches!(self.found, Err(StartError::NotBegun { .. })) && !self.is_dry_run;
        is_needed.then(|| Unfinished::begin(&self.settings.server.data_dir, self.owner)).transpose()
    }

    /// The first member of a grown cluster may be configured with no other. A backup that lacks this member is being cloned.
    async fn require_saved_members_stopped(&self, file: &Path) -> Result<(), String> {
        let saved = saved_members(file)?;
        let urls = saved.iter().flat_map(final_urls).filter_map(|url| Url::parse(&url).ok());
        let (own, mut others): (BTreeSet<Url>, _) =
            urls.partition(|url| self.settings.server.initial_advertise_peer_urls.contains(url));
        others = &others - &self.peer_urls();
        let survey = Survey::take(others, &self.dialer).await;
        survey.print();
        if survey.may_be_running() {
            if !own.is_empty() && !self.is_forced {
                return Err(ANOTHER_RUNS.to_owned());
            }
            println!("Warning: the backup's cluster is running, and the new one is independent of it.");
        }
        Ok(())
    }

    /// Creates the first member of a new cluster. The caller has checked that the others are stopped.
    ///
    /// The cluster's ID is random and all configured members vote, so restoring on several of them cannot yield two quorums.
    pub fn restore(&self, backup: Backup) -> Outcome<'_> {
        Box::pin(async move {
            let Backup { file, description, skips_hash_check, bump_revision } = backup;
            discovery::check(&self.settings)?;
            let config =
                ServerConfig { initial_cluster_token: seed().to_string(), ..self.settings.server.clone() };
            let (cluster, me) = first_cluster(&config, self.settings.initial_witness.as_deref())?;
            if me.is_witness() {
                return Err(
                    "this member is the witness; restore on a data member, and run `detcd recover join` here"
                        .into(),
                );
            }
            let mut contents = read(&file, skips_hash_check)?;
            self.require_saved_members_stopped(&file).await?;
            let (value_pass, saved_revision) = (contents.value_pass(), contents.revision());
            let bump = bump_revision.unwrap_or_else(|| self.default_bump(saved_revision));
            if bump > 0 {
                contents.bump(bump)?;
            }
            let state = first_state(&file, contents, &cluster)?;
            println!(
                "Plan: restore {description} as a new cluster of {}. Writes after revision {saved_revision} are lost, and \
                 revisions continue from {}.",
                Vec::from_iter(config.initial_cluster.keys().cloned()).join(", "),
                state.store().revision()
            );
            let urls =
                |cluster: &InitialCluster| BTreeSet::from_iter(cluster.members.values().map(final_urls));
            if let Some(old) =
                self.found.iter().find(|old| !old.is_unused && urls(&old.cluster) != urls(&cluster))
            {
                println!(
                    "Warning: the old directory has other members: {}. To keep those, repeat this with --initial-cluster.",
                    listed(old.cluster.members.values())
                );
            }
            if self.is_dry_run {
                return Ok(DRY_RUN.to_owned());
            }
            let (swap, id) = (Swap::begin(&config)?, cluster.id);
            found(
                &swap.staged,
                (cluster, me),
                (state, value_pass.map(|pass| (file.as_path(), pass))),
                seed(),
            )
            .await?;
            self.commit(swap)?;
            Ok(format!(
                "Restored cluster {id}. Start this member, and then run `detcd recover join` on each of the others. \
                 Do not restore there."
            ))
        })
    }

    fn default_bump(&self, saved_revision: i64) -> u64 {
        let known = self.found.as_ref().map_or(0, |found| found.revision).max(saved_revision);
        known.abs_diff(saved_revision) + revision_jump(known, unix_secs())
    }
}
