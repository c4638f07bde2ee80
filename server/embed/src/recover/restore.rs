//! `detcd recover restore`.

use super::swap::Swap;
use super::{DRY_RUN, Outcome, Recovery};
use crate::dependencies::seed;
use crate::founders::first_cluster;
use crate::restore::{first_state, found, read};
use detcd_engine::membership::InitialCluster;
use detcd_engine::replacement::final_urls;
use detcd_engine::survivor::revision_jump;
use detcd_member::clock::unix_secs;
use detcd_member::config::{ServerConfig, listed};
use detcd_net::discovery;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// A snapshot file to restore.
pub struct Backup {
    pub file: PathBuf,
    /// How messages name it.
    pub description: String,
    pub skips_hash_check: bool,
    pub bump_revision: Option<u64>,
}

impl Recovery {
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
