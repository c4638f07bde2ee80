//! Converts between revisions and their ages.

use super::Service;
use crate::clock::steady_ms;
use crate::observation::timeline::is_precise;
use crate::pb::detcdpb::Age;
use detcd_engine::mvcc::RecordRef;
use tonic::Status;

impl Service {
    pub(super) fn revision_of_age(&self, age_ms: u64) -> Result<i64, Status> {
        let (timeline, now_ms) = (self.member.diagnostics.timeline(), steady_ms());
        let revision = timeline.revision_at(now_ms.saturating_sub_unsigned(age_ms), now_ms);
        revision.map_err(|unknown| Status::out_of_range(unknown.to_string()))
    }

    pub(super) fn ages_of(&self, records: &[RecordRef]) -> Vec<Age> {
        let (timeline, now_ms) = (self.member.diagnostics.timeline(), steady_ms());
        let age = |record: &RecordRef| {
            let (earliest_ms, latest_ms) = timeline.written_between(record.mod_revision(), now_ms);
            Age {
                min_ms: now_ms.abs_diff(latest_ms),
                max_ms: earliest_ms.map(|earliest_ms| now_ms.abs_diff(earliest_ms)),
                is_precise: earliest_ms
                    .is_some_and(|earliest_ms| is_precise(latest_ms - earliest_ms, now_ms - latest_ms)),
            }
        };
        records.iter().map(age).collect()
    }
}
