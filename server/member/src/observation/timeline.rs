//! A bounded map between times and revisions, for `history` and `revert`, and the time of the last backup.
//!
//! It holds observations of the cluster's revision. Every lookup yields an interval between two of them, so a
//! missing observation makes a result less precise, but never wrong. Times are on a steady clock, and clients
//! exchange ages, so the wall clock matters only for the file that carries the map across a restart.

mod file;
#[cfg(test)]
mod tests;

pub(crate) use file::{BYTES_MAX, NAME};

/// Observations younger than this are never thinned out.
const EXACT_MS: i64 = 3_600_000;
/// Limits thinning: a gap between older observations may be at most its age divided by this number.
const AGE_PER_GAP: i64 = 100;
/// The maximum number of marks, which is enough for ten years. The oldest are dropped first.
const MARKS_MAX: usize = 8192;
/// The largest gap between recent observations that counts as precise. Observations are a second apart, and
/// each takes a round trip.
const GAP_MS_MAX: i64 = 3000;

/// Consecutive observations of one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    revision: i64,
    /// The revision existed by this time.
    first_ms: i64,
    /// No later revision had been acknowledged by this time.
    last_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timeline {
    /// The observations, in ascending order of revision and time.
    marks: Vec<Mark>,
    pub(crate) backup_ms: Option<i64>,
    /// When a continuous backup should next report progress.
    pub(crate) archive_due_ms: Option<i64>,
    /// When a trial migration last reported that it is replaying etcd's writes on this shadow cluster.
    pub(crate) trial_ms: Option<i64>,
}

/// Why the revision at a time is unknown.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unknown {
    #[error("this member's record of times does not reach back that far")]
    TooEarly,
    #[error("this member was down or cut off at that time; the last revision that it saw before is {0}")]
    Gap(i64),
}

/// Whether a gap of `gap_ms` between observations, which ended `age_ms` ago, is within the documented
/// precision.
pub(crate) fn is_precise(gap_ms: i64, age_ms: i64) -> bool {
    gap_ms <= if age_ms > EXACT_MS { age_ms / AGE_PER_GAP } else { GAP_MS_MAX }
}

impl Timeline {
    /// Records the result of a linearizable read.
    pub(crate) fn observe(&mut self, revision: i64, began_ms: i64, ended_ms: i64) {
        // Drop marks of higher revisions, because salvaging a corrupt data directory can lower the revision.
        self.marks.truncate(self.marks.partition_point(|mark| mark.revision <= revision));
        if let Some(last) = self.marks.last_mut().filter(|last| last.revision == revision) {
            last.last_ms = began_ms;
            return;
        }
        self.marks.push(Mark { revision, first_ms: ended_ms, last_ms: began_ms });
        self.thin(ended_ms);
    }

    fn thin(&mut self, now_ms: i64) {
        let (marks, mut kept) = (&mut self.marks, 1);
        for index in 1..marks.len() {
            let is_redundant = marks.get(index + 1).is_some_and(|next| {
                let age_ms = now_ms - next.first_ms;
                age_ms > EXACT_MS && is_precise(next.first_ms - marks[kept - 1].last_ms, age_ms)
            });
            if !is_redundant {
                marks[kept] = marks[index];
                kept += 1;
            }
        }
        marks.truncate(kept);
        marks.drain(..kept.saturating_sub(MARKS_MAX));
    }

    /// Returns the latest revision that is known to have existed at `time_ms`.
    pub(crate) fn revision_at(&self, time_ms: i64, now_ms: i64) -> Result<i64, Unknown> {
        let earlier = &self.marks[..self.marks.partition_point(|mark| mark.first_ms <= time_ms)];
        let mark = earlier.last().ok_or(Unknown::TooEarly)?;
        match is_precise(time_ms - mark.last_ms, now_ms - time_ms) {
            true => Ok(mark.revision),
            false => Err(Unknown::Gap(mark.revision)),
        }
    }

    /// Returns the earliest and latest times at which `revision` may have been written. The revision must
    /// exist at `now_ms`.
    pub(crate) fn written_between(&self, revision: i64, now_ms: i64) -> (Option<i64>, i64) {
        let (earlier, later) =
            self.marks.split_at(self.marks.partition_point(|mark| mark.revision < revision));
        (earlier.last().map(|mark| mark.last_ms), later.first().map_or(now_ms, |mark| mark.first_ms))
    }
}
