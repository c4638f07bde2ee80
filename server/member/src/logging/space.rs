//! Logs NOSPACE alarms, and the compactions that prevent them.

use crate::line_limit::LineLimit;
use detcd_engine::engine::Status;
use detcd_engine::ids::MemberId;
use detcd_engine::interface::{Output, Pressure};
use detcd_engine::request::AlarmKind;
use detcd_engine::time::Time;
use tracing::{info, warn};

const REMEDY: &str = "compact the history or set --compact-on-pressure, delete keys (`detcd ctl du` finds them), or raise \
     --quota-backend-bytes or --memory-budget-bytes";

#[derive(Debug, Default)]
pub(super) struct SpaceLog {
    /// The members that have a NOSPACE alarm, and whether that alarm clears automatically.
    alarms: Vec<(MemberId, bool)>,
    compactions: LineLimit,
    overtaken: LineLimit,
}

impl SpaceLog {
    pub(super) fn note(&mut self, now: Time, output: &Output, status: &Status) {
        let alarms = status.alarms.iter().filter(|alarm| alarm.kind == AlarmKind::NoSpace);
        let alarms =
            Vec::from_iter(alarms.map(|alarm| (alarm.member, output.own_alarms.contains(&alarm.member))));
        for (from, is_own) in alarms.iter().filter(|alarm| !self.alarms.contains(alarm)) {
            let end = match is_own {
                true => "the alarm clears itself once every member has had room for a minute",
                false => {
                    "this alarm is not known to be a member's own, so it stays until `detcd ctl alarm disarm`"
                }
            };
            warn!(alarm = "NOSPACE", %from, size_bytes = status.state_bytes, quota_bytes = status.quota_bytes, remedy = format!("{REMEDY}; {end}"), "alarm raised");
        }
        for (from, _) in
            self.alarms.iter().filter(|(from, _)| alarms.iter().all(|(member, _)| member != from))
        {
            warn!(alarm = "NOSPACE", %from, size_bytes = status.state_bytes, quota_bytes = status.quota_bytes, remedy = format!("to keep it from returning, {REMEDY}"), "alarm disarmed");
        }
        self.alarms = alarms;
        let Some(Pressure { revision, limit, overtakes_watcher, .. }) = output.pressure else { return };
        if let Some(left_out) = self.compactions.due(now) {
            info!(
                compact_revision = revision,
                limit,
                left_out,
                "compacting the oldest history, because it nears a limit (--compact-on-pressure)"
            );
        }
        if overtakes_watcher && let Some(left_out) = self.overtaken.due(now) {
            warn!(
                compact_revision = revision,
                limit,
                left_out,
                "compacting history that a slow watcher or backup still needs; find it with `detcd ctl top`, or raise the limit"
            );
        }
    }
}
