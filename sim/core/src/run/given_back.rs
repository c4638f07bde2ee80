//! Checks for leaks after all clients have disconnected. A leaked request or file violates no other
//! invariant, but fills the memory or disk of a long-running member.

use super::Run;
use super::settle::CHECK_EVERY;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::cluster::SNAPSHOTS;
use madsim::time::sleep;
use std::path::Path;

/// The maximum number of snapshots on a disk: the latest, its predecessor as a fallback, and one that was
/// being written when a newer one arrived.
const SNAPSHOTS_MAX: usize = 3;

impl Run {
    /// Checks that members release their clients' resources and obsolete files within the recovery time.
    pub(super) async fn check_no_leaks(&self) -> Result<(), String> {
        let deadline = simulated_now() + self.recovery();
        for place in self.cluster.living() {
            while let Some(held) = self.held(place).await {
                if simulated_now() > deadline {
                    return Err(Promise::GivenBack.broken(format!("member {place} holds {held}")));
                }
                sleep(CHECK_EVERY).await;
            }
        }
        Ok(())
    }

    async fn held(&self, place: usize) -> Option<String> {
        let Some(member) = self.cluster.handle(place) else { return Some("nothing: it is down".to_owned()) };
        let (measured, _) = member.measurements().await?;
        let names = self.cluster.machine(place).names(Path::new(SNAPSHOTS));
        // Do not count a partial snapshot, which is kept until the next transfer because its sender may
        // resume.
        let snapshots = names.iter().filter(|name| name.ends_with(".snap")).count();
        let mut unnamed = self.cluster.machine(place).unnamed_files(Path::new(SNAPSHOTS));
        // A rewritten file is in use before a manifest references it, and writing a new manifest requires a
        // new log entry.
        let cannot_commit = self.cluster.leader().is_none() && self.excess(&[], false).is_some();
        if cannot_commit || names.iter().any(|name| name.ends_with(".tmp")) {
            unnamed.clear();
        }
        let held = [
            (!unnamed.is_empty(), format!("the obsolete files {unnamed:?}")),
            (measured.requests_pending > 0, format!("{} requests", measured.requests_pending)),
            (measured.watch_streams > 0, format!("{} watch streams", measured.watch_streams)),
            (measured.watchers > 0, format!("{} watchers", measured.watchers)),
            (snapshots > SNAPSHOTS_MAX, format!("the files {names:?}")),
        ];
        held.into_iter().find_map(|(is_held, what)| is_held.then_some(what))
    }
}
