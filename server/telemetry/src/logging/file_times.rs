//! Timestamps in the names of rotated files, such as `2026-11-28T10-15-00.000`, in UTC or local time.

use chrono::{DateTime, Local, NaiveDateTime, TimeZone, Utc};
use std::fmt::Display;
use std::time::SystemTime;

const FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// The text of a time.
pub(super) fn text_of(time: SystemTime, is_local: bool) -> String {
    if is_local { text_in(&Local, time) } else { text_in(&Utc, time) }
}

/// The time of such a text; of the two that an hour has which comes twice a year, the earlier.
pub(super) fn time_of(text: &str, is_local: bool) -> Option<SystemTime> {
    if is_local { time_in(&Local, text) } else { time_in(&Utc, text) }
}

fn text_in<Zone: TimeZone<Offset: Display>>(zone: &Zone, time: SystemTime) -> String {
    DateTime::<Utc>::from(time).with_timezone(zone).format(FORMAT).to_string()
}

fn time_in<Zone: TimeZone>(zone: &Zone, text: &str) -> Option<SystemTime> {
    let read = NaiveDateTime::parse_from_str(text, FORMAT).ok()?;
    Some(zone.from_local_datetime(&read).earliest()?.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use chrono::FixedOffset;
    use std::time::Duration;

    #[test]
    fn timestamp_round_trips_in_its_time_zone() {
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(86_400_007);
        let east = FixedOffset::east_opt(9 * 3600).expect("an offset");
        assert_eq!(text_in(&east, time), "1970-01-02T09-00-00.007");
        assert_eq!(time_in(&east, "1970-01-02T09-00-00.007"), Some(time));
        assert_eq!(text_of(time, false), "1970-01-02T00-00-00.007");
        for is_local in [false, true] {
            assert_eq!(time_of(&text_of(time, is_local), is_local), Some(time));
        }
        for other in ["", "notes", "1970-01-02", "1970-13-02T00-00-00.007"] {
            assert_eq!(time_of(other, false), None, "{other}");
        }
    }
}
