//! `detcd recover quorum`.

use super::swap::Swap;
use super::{DRY_RUN, Outcome, REMOVED, Recovery};
use crate::dependencies::for_offline_use;
use crate::status_line;
use detcd_member::config::{has_started, listed};
use detcd_member::member::offline;

const NEXT_STEP: &str = "Start this member, and then run `detcd recover join` on each of the others.";

impl Recovery {
    /// Makes this member the only voter of its cluster.
    pub fn quorum(&self) -> Outcome<'_> {
        Box::pin(async move {
            let Some(found) = self.found.as_ref().ok().filter(|found| found.has_data) else {
                return Err(
                    "this member has no usable data; choose another, or see docs/storage.md#salvage and \
                            docs/backup.md#restoring-a-cluster"
                        .into(),
                );
            };
            if super::standalone::is_leftover(&self.settings, found) {
                return Err("this directory holds a standalone member, not the configured cluster; choose another member".into());
            }
            self.require_own_directory()?;
            if found.is_removed && !self.is_forced {
                return Err(REMOVED.into());
            }
            let others = || found.cluster.members.values().filter(|other| other.id != found.member);
            if found.is_only_voter
                && !found.is_removed
                && !found.has_lost_entries
                && !found.has_conflict
                && !others().any(has_started)
            {
                return Ok(format!("It is already the only voter, so nothing was changed. {NEXT_STEP}"));
            }
            if found.has_lost_entries {
                println!(
                    "Warning: this member lacks writes that it acknowledged. Choose another if you can."
                );
            }
            self.require_others_stopped().await?;
            // The cluster could neither grow nor be backed up, and the members that have those values would be replaced.
            match self.unreadable_values(&status_line::progress("checking values")).await? {
                0 => {}
                count if self.is_forced => println!("Warning: {count} values are unreadable."),
                count => return Err(format!(
                    "{count} values are unreadable, so nothing was changed; choose another member, or start this one beside another so \
                     that it repairs them. If no other is left, see docs/storage.md#salvage"
                ).into()),
            }
            println!(
                "Plan: continue from this member's log, and replace {}. Writes that only they have are lost.",
                listed(others())
            );
            if self.is_dry_run {
                return Ok(DRY_RUN.to_owned());
            }
            let swap = Swap::begin(&self.settings.server)?;
            swap.copy_member(&self.settings.server)?;
            offline::take_over_quorum(&swap.staged, &for_offline_use(&self.settings, self.dialer.tls())?.0)
                .await?;
            self.commit(swap)?;
            Ok(format!("Done. {NEXT_STEP}"))
        })
    }
}
