//! `detcd recover quorum`.

use super::{DRY_RUN, Outcome, Recovery, decide, next_step};
use crate::config::listed;
use crate::member::offline;

impl Recovery<'_> {
    /// Makes this member the only voter of its cluster.
    pub fn quorum(&self) -> Outcome<'_> {
        Box::pin(async move {
            let Some(found) = self.found.as_ref().ok().filter(|found| found.has_data) else {
                return Err(
                    "this member has no usable data; choose another, or see docs/disaster-recovery.md#salvage and \
                            docs/backup.md#restoring-a-cluster"
                        .into(),
                );
            };
            if let Some(risk) = decide::misplaced(&self.target, found) {
                return Err(format!("{}; {}", risk.finding, risk.remedy).into());
            }
            self.accept(decide::removed(found))?;
            let others = listed(found.cluster.members.values().filter(|other| other.id != found.member));
            let next_step = next_step(!others.is_empty());
            if decide::is_recovered(found) && !self.is_restoring && !self.is_forced {
                self.host.print("If clients have seen later revisions than this directory has, add --force.");
                return self
                    .leave_as_is(format!("It is already the only voter, so nothing was changed. {next_step}"))
                    .await;
            }
            if found.has_lost_entries {
                self.host.print(
                    "Warning: this member lacks writes that it acknowledged. Choose another if you can.",
                );
            }
            self.require_others_stopped().await?;
            self.accept(decide::unreadable(self.unreadable_values().await.map_err(|it| it.to_string())))?;
            self.host.print(
                "Plan: continue from this member's log, at a higher revision and without its history.",
            );
            if !others.is_empty() {
                self.host.print(&format!("It replaces {others}. Writes that only they have are lost."));
            }
            if self.is_dry_run {
                return Ok(DRY_RUN.to_owned());
            }
            let replaced = self.replace(async |swap| {
                swap.copy_member().await?;
                offline::take_over_quorum(&swap.staged, &swap.deps()?).await?;
                swap.verify(found.member, found.revision).await
            });
            replaced.await.map(|()| format!("Done. {next_step}"))
        })
    }
}
