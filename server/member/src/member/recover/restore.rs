//! `detcd recover restore`.

use super::{DRY_RUN, Outcome, Recovery, decide, next_step, unfinished, urls_of};
use crate::clock::unix_ms;
use crate::config::listed;
use crate::member::StartError;
use crate::storage::value_store::ValueChunks;
use crate::url::Url;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::replacement::final_urls;
use detcd_engine::state::State;
use detcd_engine::survivor::revision_jump;
use std::collections::BTreeSet;

/// A verified backup that becomes the initial state of a new cluster.
///
/// The cluster's ID must be random. All its members vote, so restoring on several of them cannot yield two
/// quorums.
pub struct Founding<'a> {
    /// Describes the backup in messages.
    pub description: String,
    /// The members of the cluster that the backup was taken from.
    pub saved_members: Vec<Member>,
    pub saved_revision: i64,
    pub cluster: InitialCluster,
    pub me: MemberId,
    pub state: State,
    /// The values, unless `state` already holds them.
    pub values: Option<ValueChunks<'a>>,
}

/// Returns how far to advance a backup's revision, so that it exceeds any revision that a client has seen.
pub fn default_bump(recovery: &Recovery<'_>, saved_revision: i64) -> u64 {
    let known = recovery.found.as_ref().map_or(0, |found| found.revision).max(saved_revision);
    known.abs_diff(saved_revision) + revision_jump(known, unix_ms().cast_unsigned())
}

impl Recovery<'_> {
    /// Creates the first member of a new cluster. The caller has checked that the others are stopped.
    pub fn restore<'a>(&'a self, founding: Founding<'a>) -> Outcome<'a> {
        Box::pin(async move {
            let Founding { description, saved_members, saved_revision, cluster, me, state, values } =
                founding;
            if me.is_witness() {
                return Err(
                    "this member is the witness; restore on a data member, and run `detcd recover join` here"
                        .into(),
                );
            }
            self.require_saved_members_stopped(&saved_members).await?;
            let (id, revision) = (cluster.id, state.store().revision());
            let has_others = cluster.members.len() > 1;
            self.host.print(&format!(
                "Plan: restore {description}. Writes after revision {saved_revision} are lost, and revisions continue from {revision}."
            ));
            let urls =
                |cluster: &InitialCluster| BTreeSet::from_iter(cluster.members.values().map(final_urls));
            if let Some(old) =
                self.found.iter().find(|old| !old.is_unused && urls(&old.cluster) != urls(&cluster))
            {
                self.host.print(&format!(
                    "Warning: the old directory has other members: {}. To keep those, repeat this with --initial-cluster.",
                    listed(old.cluster.members.values())
                ));
            }
            if self.is_dry_run {
                return Ok(DRY_RUN.to_owned());
            }
            self.replace(async |swap| {
                if matches!(self.found, Err(StartError::NotBegun { .. })) && !self.is_restoring {
                    unfinished::mark(&*swap.deps()?.disk, &self.target.data_dir).await?;
                }
                swap.create((cluster, me), (state, values)).await?;
                swap.verify(me, revision).await
            })
            .await?;
            let caution = if has_others { " Do not restore there." } else { "" };
            Ok(format!("Restored cluster {id}. {}{caution}", next_step(has_others)))
        })
    }

    /// Checks that the backup's members are stopped, because the first member of a cluster that has grown may
    /// not list them in its configuration. If the backup does not include this member, the restore is a
    /// clone, and running members only cause a warning.
    async fn require_saved_members_stopped(&self, saved: &[Member]) -> Result<(), String> {
        let (own, others): (BTreeSet<Url>, _) =
            urls_of(saved.iter()).into_iter().partition(|url| self.target.advertised_urls.contains(url));
        let peers = self.survey(&others - &self.other_urls()).await;
        self.print_peers(&peers);
        match decide::running_peer_risk(&peers) {
            Some(_) if own.is_empty() => {
                self.host
                    .print("Warning: the backup's cluster is running, and the new one is independent of it.");
                Ok(())
            }
            risk => self.accept(risk),
        }
    }
}
