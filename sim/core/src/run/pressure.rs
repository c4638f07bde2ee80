//! Lets `--compact-on-pressure` run under the whole workload.
//!
//! The checkers need every revision and every compaction. Members may therefore compact only revisions that
//! the event log has seen, and the history records that permission as a compaction with an unknown outcome.

use super::Run;
use detcd_engine::request::{CompactRequest, Request};
use detcd_engine::simulation::{Tunable, retune};
use madsim::time::sleep;
use std::time::Duration;

const PERMIT_EVERY: Duration = Duration::from_millis(300);

impl Run {
    /// Configures compaction on pressure and alarm clearing. Must be called before any member's main loop
    /// runs.
    pub(super) fn start_space_features(&self) {
        retune(Tunable::CompactedRevisionMax, Some(0));
        retune(Tunable::AlarmClearMs, self.swarm.clears_alarms_soon.then_some(500));
        // In other runs, allowing these compactions would only weaken the compaction checks.
        if !self.swarm.compacts_on_pressure || !self.swarm.load.frees_space {
            return;
        }
        let (history, event_log, phase) = (self.history.clone(), self.event_log.clone(), self.phase.clone());
        let client = self.swarm.load.clients.len();
        madsim::task::spawn(async move {
            let mut permitted = 1;
            while !phase.has_ended() {
                let revision = event_log.head();
                if std::mem::replace(&mut permitted, revision) < revision {
                    event_log.may_be_compacted(revision);
                    history.invoke(
                        client,
                        0,
                        Request::Compact(CompactRequest { revision, physical: false }),
                        false,
                    );
                    retune(Tunable::CompactedRevisionMax, usize::try_from(revision).ok());
                }
                sleep(PERMIT_EVERY).await;
            }
            retune(Tunable::CompactedRevisionMax, Some(0));
        });
    }
}
