//! Wall-clock times, in milliseconds since 1970.

use chrono::{DateTime, Local, NaiveDateTime, NaiveTime, SecondsFormat, TimeZone, Utc};

pub(super) fn now_ms() -> i64 {
    Utc::now().timestamp_millis()
}

/// RFC 3339 in UTC, which `parse` accepts.
pub(super) fn format(time_ms: i64) -> String {
    let time = DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// Accepts RFC 3339, or a date and time or only a time in the local time zone.
pub(super) fn parse(text: &str) -> Result<i64, String> {
    parse_at(text, &Local::now())
}

fn parse_at<Z: TimeZone>(text: &str, now: &DateTime<Z>) -> Result<i64, String> {
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Ok(time.timestamp_millis());
    }
    let has_date = text.contains('-');
    let parse_local = |format: &str| match has_date {
        true => NaiveDateTime::parse_from_str(&text.replace('T', " "), &format!("%Y-%m-%d {format}")).ok(),
        false => NaiveTime::parse_from_str(text, format).ok().map(|time| now.date_naive().and_time(time)),
    };
    let local = ["%H:%M:%S%.f", "%H:%M"].into_iter().find_map(parse_local);
    let local = local.ok_or("expected a time such as 2026-03-01T14:05:00Z, \"2026-03-01 14:05\" or 14:05")?;
    let time = now.timezone().from_local_datetime(&local).single();
    Ok(time.ok_or("a clock change skips or repeats this local time; add a UTC offset")?.timestamp_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_without_an_offset_are_local() {
        let now = DateTime::parse_from_rfc3339("2026-03-01T15:00:00+02:00").unwrap();
        for text in
            ["2026-03-01T12:05:00Z", "2026-03-01 14:05", "2026-03-01T14:05:00.000", "14:05", "14:05:00"]
        {
            assert_eq!(parse_at(text, &now).map(format).as_deref(), Ok("2026-03-01T12:05:00.000Z"), "{text}");
        }
        assert!(["", "yesterday", "25:00", "2026-03-01"].iter().all(|text| parse_at(text, &now).is_err()));
    }
}
