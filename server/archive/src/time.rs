//! Formats and parses wall-clock times, which are milliseconds since 1970.

use chrono::{DateTime, FixedOffset, NaiveDateTime, NaiveTime, Offset, SecondsFormat, TimeZone};
use std::time::Duration;

const EXPECTED: &str = "expected a time such as 2026-03-01T14:05:00Z, \"2026-03-01 14:05 +0100\", 14:05, \"10m ago\", \
                        seconds since 1970, or the output of `date`";
const TIME_FORMATS: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p"];
/// `TIME` stands for each of `TIME_FORMATS`. All but the first are what `date` prints in English locales.
const DATE_FORMATS: [&str; 4] = ["%Y-%m-%d TIME", "%a %b %d TIME %Y", "%a %d %b %Y TIME", "%a %d %b TIME %Y"];
/// Offsets in minutes. A name with several offsets is accepted only if the local time zone has one of them.
const ZONES: [(&str, &[i32]); 21] = [
    ("Z UTC GMT WET", &[0]),
    ("CET WEST WAT", &[60]),
    ("CEST EET SAST CAT", &[120]),
    ("EEST MSK EAT IDT", &[180]),
    ("PKT", &[300]),
    ("WIB", &[420]),
    ("HKT SGT AWST", &[480]),
    ("JST KST", &[540]),
    ("AEST", &[600]),
    ("AEDT", &[660]),
    ("NZST", &[720]),
    ("NZDT", &[780]),
    ("EDT", &[-240]),
    ("EST", &[-300]),
    ("MDT", &[-360]),
    ("MST PDT", &[-420]),
    ("PST", &[-480, 480]),
    ("CDT", &[-300, -240]),
    ("CST", &[-360, -300, 480]),
    ("BST", &[60, 360]),
    ("IST", &[60, 120, 330]),
];

/// RFC 3339 in UTC, which `parse` accepts.
pub fn format(time_ms: i64) -> String {
    let time = DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// The size of a difference, in whole seconds unless it is shorter.
pub fn format_span(span_ms: i64) -> String {
    let span_ms = span_ms.unsigned_abs();
    let (days, rounded_ms) =
        (span_ms / 86_400_000, if span_ms < 1000 { span_ms } else { (span_ms + 500) / 1000 * 1000 });
    // humantime would use months of 30.44 days.
    if days >= 30 {
        return format!("{}days", (span_ms + 43_200_000) / 86_400_000);
    }
    humantime::format_duration(Duration::from_millis(rounded_ms)).to_string()
}

/// A time without a zone is in that of `now`, and one without a date is on that day in its zone.
pub fn parse<Z: TimeZone>(text: &str, now: &DateTime<Z>) -> Result<i64, String> {
    let text = if text.trim() == "now" { "0s ago" } else { text.trim() };
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Ok(time.timestamp_millis());
    }
    if let Some(span) = text.strip_suffix("ago") {
        let span_ms =
            humantime::parse_duration(span.trim()).ok().and_then(|span| i64::try_from(span.as_millis()).ok());
        return span_ms
            .map(|span_ms| now.timestamp_millis() - span_ms)
            .filter(|ms| *ms > 0)
            .ok_or(EXPECTED.to_owned());
    }
    if let Some(time_ms) = parse_epoch(text.strip_prefix('@').unwrap_or(text)) {
        return Ok(time_ms);
    }
    let (local, zone) = split_zone(text, now)?;
    let today = zone.map_or(now.date_naive(), |zone| now.with_timezone(&zone).date_naive());
    let with_date = |time: &str| {
        DATE_FORMATS
            .iter()
            .find_map(|date| NaiveDateTime::parse_from_str(&local, &date.replace("TIME", time)).ok())
    };
    let without_date =
        |time: &str| NaiveTime::parse_from_str(&local, time).ok().map(|time| today.and_time(time));
    let local = TIME_FORMATS
        .iter()
        .find_map(|time| with_date(time).or_else(|| without_date(time)))
        .ok_or(EXPECTED)?;
    let time_ms = match zone {
        Some(zone) => zone.from_local_datetime(&local).single().map(|time| time.timestamp_millis()),
        None => now.timezone().from_local_datetime(&local).single().map(|time| time.timestamp_millis()),
    };
    Ok(time_ms.ok_or("a clock change skips or repeats this local time; add a UTC offset")?)
}

/// Only ten digits are accepted, so that a revision or a compact date is not mistaken for seconds.
fn parse_epoch(text: &str) -> Option<i64> {
    let (secs, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_valid =
        secs.len() == 10 && secs.chars().chain(fraction.chars()).all(|digit| digit.is_ascii_digit());
    format!("{secs}{fraction:0<3.3}").parse().ok().filter(|_| is_valid)
}

/// Returns the words of the text without its zone, and the zone.
fn split_zone<Z: TimeZone>(text: &str, now: &DateTime<Z>) -> Result<(String, Option<FixedOffset>), String> {
    let (mut words, mut zones) = (Vec::new(), Vec::new());
    for word in text.split_whitespace().map(|word| word.trim_end_matches(',')) {
        let mut word = word;
        if let Some((date, time)) =
            word.split_once(['T', 't']).filter(|(date, _)| date.matches('-').count() == 2)
        {
            words.push(date);
            word = time;
        }
        // A zone may be attached to the time.
        let is_time = word.starts_with(|first: char| first.is_ascii_digit()) && word.contains(':');
        let end = word.find(|character: char| !character.is_ascii_digit() && !":.".contains(character));
        if let Some(end) = end.filter(|_| is_time) {
            words.push(&word[..end]);
            word = &word[end..];
        }
        match parse_zone(word, now.offset().fix())? {
            Some(zone) => zones.push(zone),
            None => words.push(word),
        }
    }
    // Go prints both, as in "+0100 CET".
    if zones.windows(2).any(|pair| pair[0] != pair[1]) {
        return Err("it names two different time zones".to_owned());
    }
    Ok((words.join(" "), zones.pop()))
}

fn parse_zone(word: &str, local: FixedOffset) -> Result<Option<FixedOffset>, String> {
    if word.starts_with(['+', '-']) {
        let padded = if word.len() == 3 { format!("{word}00") } else { word.to_owned() };
        let zone = padded.parse().ok().filter(|_| padded.replace(':', "").len() == "+0000".len());
        return zone.map(Some).ok_or(EXPECTED.to_owned());
    }
    let is_named = |(names, _): &&(&str, _)| names.split(' ').any(|name| name.eq_ignore_ascii_case(word));
    match ZONES.iter().find(is_named).map(|(_, minutes)| *minutes) {
        None => Ok(None),
        Some([minutes]) => Ok(FixedOffset::east_opt(minutes * 60)),
        Some(minutes) if minutes.contains(&(local.local_minus_utc() / 60)) => Ok(Some(local)),
        Some(_) => Err(format!("{word} names several time zones; use an offset such as +0100")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> DateTime<FixedOffset> {
        DateTime::parse_from_rfc3339("2026-03-01T15:00:00+02:00").expect("it is valid")
    }

    #[test]
    fn common_notations_are_accepted() {
        for text in [
            "2026-03-01T12:05:00Z",
            "2026-03-01 14:05",
            "2026-03-01T14:05:00.000",
            "14:05",
            " 14:05:00\n",
            "2:05pm",
            "2026-03-01 12:05:00 UTC",
            "2026-03-01 13:05:00 +0100",
            "2026-03-01T13:05:00+0100",
            "2026-03-01T13:05+01",
            "2026-03-01 07:05 -05:00",
            "2026-03-01 13:05:00.000000001 +0100 CET",
            "12:05Z",
            "13:05 +0100",
            "Sun Mar  1 12:05:00 UTC 2026",
            "Sun Mar  1 01:05:00 PM CET 2026",
            "Sun 01 Mar 2026 07:05:00 AM EST",
            "Sun  1 Mar 14:05:00 IST 2026",
            "Sun Mar  1 09:05:00 -03 2026",
            "Sun, 01 Mar 2026 13:05:00 +0100",
            "1772366700",
            "@1772366700.000999",
            "55m ago",
            "55 minutes ago",
        ] {
            assert_eq!(parse(text, &now()).map(format).as_deref(), Ok("2026-03-01T12:05:00.000Z"), "{text}");
        }
        assert_eq!(parse("now", &now()), Ok(now().timestamp_millis()));
    }

    #[test]
    fn ambiguous_and_invalid_times_are_rejected() {
        for text in [
            "",
            "ago",
            "yesterday",
            "25:00",
            "1405",
            "2026-03-01",
            "20260301",
            "1772366700000",
            "14:05 CST",
            "14:05 XYZ",
            "14:05 +0100 UTC",
            "14:05 +01000",
            "14:05 +ä",
            "Mon Mar  1 12:05:00 UTC 2026",
            "9999y ago",
        ] {
            assert!(parse(text, &now()).is_err(), "{text}");
        }
    }

    #[test]
    fn formatted_times_round_trip() {
        let mut random = detcd_engine::random::Random::new(1);
        for _ in 0..1000 {
            let zone =
                FixedOffset::east_opt((random.below(97) as i32 - 48) * 900).expect("it is below a day");
            let time = zone.timestamp_opt(1_000_000_000 + random.below(3_000_000_000) as i64, 0).unwrap();
            for layout in ["%+", "%F %T %z", "%FT%T%z", "%a %b %e %T %z %Y", "%a %d %b %Y %r %:z", "%s"] {
                let text = time.format(layout).to_string();
                assert_eq!(parse(&text, &now()), Ok(time.timestamp_millis()), "{text}");
            }
        }
    }
}
