//! Moments as operators type them, and as verbs print them.

use chrono::{DateTime, Datelike, Days, FixedOffset, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeZone};
use redoubt_admin::Result;

/// Reads an age, Unix seconds after `@`, or a time with or without a date and a zone, as Unix time in ms.
pub fn parse(text: &str) -> Result<u64> {
    before(text.trim(), &Local::now()).map(|ms| ms.max(0) as u64).ok_or_else(|| {
        "write an age (90s, 30m, 2h, 7d), Unix time (@1766077200), or a time that exists here (03:00, 2026-12-24, \"2026-12-24 03:00\"), with UTC or +01:00 for another zone".into()
    })
}

/// A Unix time in ms as one word that [`parse`] reads, in the local zone and with its offset.
pub fn text(time_ms: u64) -> String {
    let time = DateTime::from_timestamp_millis(time_ms as i64).unwrap_or_default();
    time.with_timezone(&Local).format("%FT%T%.3f%:z").to_string()
}

/// Reads an age such as `90s` or `10 minutes ago`, in ms.
fn age(text: &str) -> Option<u64> {
    let text = text.strip_suffix(" ago").unwrap_or(text);
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let unit = unit.trim();
    let is_word =
        ["sec", "second", "min", "minute", "hour", "day"].contains(&unit.strip_suffix('s').unwrap_or(unit));
    redoubt_admin::span::with_unit(&format!("{number}{}", if is_word { &unit[..1] } else { unit }))
}

/// Splits the zone off a time of day that has one.
fn without_zone(text: &str) -> Option<(&str, FixedOffset)> {
    let colon = text.find(':')?;
    let (time, zone) = text.split_at(colon + text[colon..].find([' ', '+', '-', 'Z', 'z', 'U'])?);
    let offset: String = match zone.trim().to_ascii_uppercase().as_str() {
        "Z" | "UTC" | "GMT" => "+00:00".into(),
        hours if hours.len() == 3 => format!("{hours}:00"),
        offset if offset.len() <= 6 => offset.into(),
        _ => return None,
    };
    Some((time, offset.parse().ok()?))
}

fn before<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Option<i64> {
    if let Some(age_ms) = age(text) {
        return Some(now.timestamp_millis() - age_ms as i64);
    }
    if let Some(unix_secs) = text.strip_prefix('@') {
        return Some(i64::from(unix_secs.parse::<u32>().ok()?) * 1000);
    }
    if let Some((time, zone)) = without_zone(text) {
        return before(time, &now.with_timezone(&zone));
    }
    let date = |text: &str| {
        let with_year = ["%F", "%d %b %Y"].iter().find_map(|form| NaiveDate::parse_from_str(text, form).ok());
        // Nobody means the year 27 by "27".
        let with_year = with_year.filter(|day| day.year() >= 1000);
        // The journal names no year.
        let in_year = |year| NaiveDate::parse_from_str(&format!("{text} {year}"), "%b %d %Y").ok();
        with_year.or([now.year(), now.year() - 1]
            .into_iter()
            .filter_map(in_year)
            .find(|day| *day <= now.date_naive()))
    };
    let time = |text| ["%R", "%T%.f"].iter().find_map(|form| NaiveTime::parse_from_str(text, form).ok());
    let local: NaiveDateTime = match (text.rsplit_once([' ', 'T', 't']), time(text)) {
        (Some(("today", hour)), _) => now.date_naive().and_time(time(hour)?),
        (Some(("yesterday", hour)), _) => (now.date_naive() - Days::new(1)).and_time(time(hour)?),
        (Some((day, hour)), _) => date(day)?.and_time(time(hour)?),
        // A time of day means the last time that the clock showed it.
        (None, Some(time)) if time > now.time() => (now.date_naive() - Days::new(1)).and_time(time),
        (None, Some(time)) => now.date_naive().and_time(time),
        (None, None) => date(text)?.and_time(NaiveTime::MIN),
    };
    // The clock shows one hour twice when summer time ends. The first is taken, since the second may follow the mistake.
    // `Local` returns the two in either order.
    let both = now.timezone().from_local_datetime(&local).map(|time| time.timestamp_millis());
    both.earliest().min(both.latest())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_and_local_times_are_read() {
        let at = |text: &str| DateTime::parse_from_rfc3339(text).unwrap();
        let now = at("2026-12-26T09:30:00+01:00");
        for (text, meant) in [
            ("90s", "2026-12-26T09:28:30+01:00"),
            ("10 minutes ago", "2026-12-26T09:20:00+01:00"),
            ("yesterday 03:00", "2026-12-25T03:00:00+01:00"),
            ("03:00 UTC", "2026-12-26T04:00:00+01:00"),
            ("2026-12-24 03:00 -05", "2026-12-24T09:00:00+01:00"),
            (super::text(1250).as_str(), "1970-01-01T00:00:01.25Z"),
            ("@60", "1970-01-01T00:01:00Z"),
            ("24 Dec 2026 03:00:01.250", "2026-12-24T03:00:01.25+01:00"),
            ("Dec 31 03:00:00", "2025-12-31T03:00:00+01:00"),
            ("2d", "2026-12-24T09:30:00+01:00"),
            ("03:00", "2026-12-26T03:00:00+01:00"),
            ("23:15:10", "2026-12-25T23:15:10+01:00"),
            ("2026-12-24", "2026-12-24T00:00:00+01:00"),
            ("2026-12-24 03:00:01.250", "2026-12-24T03:00:01.25+01:00"),
            ("2026-12-24T03:00:00Z", "2026-12-24T04:00:00+01:00"),
        ] {
            assert_eq!(before(text, &now), Some(at(meant).timestamp_millis()), "{text}");
        }
        assert_eq!(before("24 Dec 26 03:00:01", &now), None);
        for text in [
            "",
            "3",
            "-1h",
            "25:00",
            "yesterday",
            "2026-13-01",
            "99999999999d",
            "ü",
            "03:00 CET",
            "3:00 pm",
            "1 month",
        ] {
            assert_eq!(before(text, &now), None, "{text}");
        }
    }
}
