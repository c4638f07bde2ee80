//! The encoding of a timeline (docs/data-format.md#timeline).

use super::{MARKS_MAX, Mark, Timeline};

/// The name of the timeline file in the `member` directory.
pub(crate) const NAME: &str = "timeline";
pub(crate) const BYTES_MAX: usize = MAGIC.len() + 1 + 8 * (3 + 3 * MARKS_MAX) + 4;
/// The file's magic, followed by a version byte. Version 2 adds `archive_due_ms`, and is written only if that
/// field is set.
const MAGIC: &[u8] = b"DTCTIME";
/// The upper bound on decoded times, which prevents arithmetic overflow.
const TIME_MS_MAX: i64 = 1 << 53;

impl Timeline {
    /// Encodes the timeline. `now_ms` and `wall_ms` are the current time on the steady clock and the wall
    /// clock.
    pub(crate) fn encode(&self, now_ms: i64, wall_ms: i64) -> Vec<u8> {
        let head = [wall_ms, self.backup_ms.map_or(-1, |backup_ms| now_ms - backup_ms)];
        let marks =
            self.marks.iter().flat_map(|mark| [mark.revision, now_ms - mark.first_ms, now_ms - mark.last_ms]);
        let mut bytes = MAGIC.to_vec();
        let overdue_ms = self.archive_due_ms.map(|due_ms| now_ms - due_ms);
        bytes.push(if overdue_ms.is_some() { b'2' } else { b'1' });
        bytes.extend(head.into_iter().chain(overdue_ms).chain(marks).flat_map(i64::to_le_bytes));
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Decodes a timeline file. The error explains why the file is unusable.
    pub(crate) fn decode(bytes: &[u8], now_ms: i64, wall_ms: i64) -> Result<Timeline, &'static str> {
        const CORRUPT: &str = "it is corrupt, or has an unknown version";
        let (body, checksum) = bytes.split_last_chunk().ok_or(CORRUPT)?;
        let fields = body.strip_prefix(MAGIC).filter(|_| crc32c::crc32c(body).to_le_bytes() == *checksum);
        let (version, fields) = fields.and_then(<[u8]>::split_first).ok_or(CORRUPT)?;
        let (fields, []) = fields.as_chunks() else { return Err(CORRUPT) };
        let numbers: Vec<i64> = fields.iter().copied().map(i64::from_le_bytes).collect();
        let [saved_ms @ 0..TIME_MS_MAX, backup_age_ms, ref rest @ ..] = numbers[..] else {
            return Err(CORRUPT);
        };
        let (overdue_ms, marks) = match (version, rest) {
            (b'1', marks) => (None, marks),
            (b'2', [overdue_ms, marks @ ..]) if (-TIME_MS_MAX..TIME_MS_MAX).contains(overdue_ms) => {
                (Some(overdue_ms), marks)
            }
            _ => return Err(CORRUPT),
        };
        let (marks, []) = marks.as_chunks() else { return Err(CORRUPT) };
        if saved_ms > wall_ms {
            return Err("the clock was set back since it was written");
        }
        let time_ms =
            |age_ms| (0..TIME_MS_MAX).contains(&age_ms).then(|| now_ms - (wall_ms - saved_ms) - age_ms);
        let mark = |&[revision, first, last]: &[i64; 3]| {
            Some(Mark { revision, first_ms: time_ms(first)?, last_ms: time_ms(last)? })
        };
        let marks: Vec<Mark> = marks.iter().map(mark).collect::<Option<_>>().ok_or(CORRUPT)?;
        if !marks.is_sorted_by(|one, next| one.revision < next.revision && one.first_ms <= next.first_ms) {
            return Err(CORRUPT);
        }
        let archive_due_ms = overdue_ms.map(|overdue_ms| now_ms - (wall_ms - saved_ms) - overdue_ms);
        Ok(Timeline { marks, backup_ms: time_ms(backup_age_ms), archive_due_ms, trial_ms: None })
    }
}
