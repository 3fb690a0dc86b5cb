//! Moments as operators type them, and as verbs print them.

use jiff::civil::{Date, Time};
use jiff::fmt::strtime;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Timestamp, ZonedDateTime};
use redoubt_admin::Result;

/// Reads an age, Unix seconds after `@`, or a time with or without a date and a zone, as Unix time in ms.
pub fn parse(text: &str) -> Result<u64> {
    let text = text.trim();
    // Without its zone a time would count as UTC, and might lie after the mistake that a restore is to undo.
    let is_local = age(text).is_none() && !text.starts_with('@') && without_zone(text).is_none();
    if is_local && std::env::var_os("TZ").is_some() && TimeZone::try_system().is_err() {
        return Err("the variable TZ names no zone that this machine knows: correct it, or add an offset such as +01:00".into());
    }
    before(text, &ZonedDateTime::now()).map(|ms| ms.max(0) as u64).ok_or_else(|| {
        "write an age (90s, 30m, 2h, 7d), Unix time (@1766077200), or a time that exists here (03:00, 2026-12-24, \"2026-12-24 03:00\"), with UTC or +01:00 for another zone".into()
    })
}

/// A Unix time in ms as one word that [`parse`] reads, in the local zone and with its offset.
pub fn text(time_ms: u64) -> String {
    local(time_ms).strftime("%FT%T%.3f%:z").to_string()
}

/// A Unix time in this machine's zone. One that the calendar lacks becomes the year 1970.
pub fn local(time_ms: u64) -> ZonedDateTime {
    let time = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or_default().to_zoned_datetime(TimeZone::system())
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
fn without_zone(text: &str) -> Option<(&str, TimeZone)> {
    let colon = text.find(':')?;
    let (time, zone) = text.split_at(colon + text[colon..].find([' ', '+', '-', 'Z', 'z', 'U'])?);
    let offset = match zone.trim().to_ascii_uppercase().as_str() {
        "Z" | "UTC" | "GMT" => "+0000".into(),
        hours if hours.len() == 3 => format!("{hours}00"),
        offset if offset.find(':') == Some(3) => offset.replace(':', ""),
        offset => offset.into(),
    };
    let offset = strtime::parse("%z", &offset).ok().filter(|_| offset.len() == 5)?.offset()?;
    (offset.seconds().abs() < 24 * 3600).then(|| (time, offset.to_time_zone()))
}

fn before(text: &str, now: &ZonedDateTime) -> Option<i64> {
    if let Some(age_ms) = age(text) {
        return Some(now.timestamp().as_millisecond() - age_ms as i64);
    }
    if let Some(unix_secs) = text.strip_prefix('@') {
        return Some(i64::from(unix_secs.parse::<u32>().ok()?) * 1000);
    }
    if let Some((time, zone)) = without_zone(text) {
        return before(time, &now.with_time_zone(zone));
    }
    let (today, yesterday) = (now.date(), now.date().yesterday().ok()?);
    let time = |text| ["%R", "%T%.f"].iter().find_map(|form| Time::strptime(form, text).ok());
    let (day, time) = match (text.rsplit_once([' ', 'T', 't']), time(text)) {
        (Some(("today", hour)), _) => (today, time(hour)?),
        (Some(("yesterday", hour)), _) => (yesterday, time(hour)?),
        (Some((day, hour)), _) => (date(day, today)?, time(hour)?),
        // A time of day means the last time that the clock showed it.
        (None, Some(time)) => (if time > now.time() { yesterday } else { today }, time),
        (None, None) => (date(text, today)?, Time::midnight()),
    };
    // The clock skips an hour when summer time begins, and shows one twice when it ends. The first of those is taken, since
    // the second may follow the mistake.
    let shown = now.time_zone().to_ambiguous_timestamp(day.to_datetime(time));
    if matches!(shown.offset(), AmbiguousOffset::Gap { .. }) {
        return None;
    }
    Some(shown.earlier().ok()?.as_millisecond())
}

/// Reads a date. One without a year, as the journal shows it, is the last such day.
fn date(text: &str, today: Date) -> Option<Date> {
    if let Some(day) = ["%F", "%d %b %Y"].iter().find_map(|form| Date::strptime(form, text).ok()) {
        // Nobody means the year 27 by "27".
        return (day.year() >= 1000).then_some(day);
    }
    let in_year = |year| Date::strptime("%b %d %Y", format!("{text} {year}")).ok();
    [today.year(), today.year() - 1].into_iter().filter_map(in_year).find(|day| *day <= today)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_and_local_times_are_read() {
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        let now = at("2026-12-26T09:30:00+01:00").to_zoned_datetime(jiff::tz::offset(1).to_time_zone());
        for (text, meant) in [
            ("90s", "2026-12-26T09:28:30+01:00"),
            ("10 minutes ago", "2026-12-26T09:20:00+01:00"),
            ("yesterday 03:00", "2026-12-25T03:00:00+01:00"),
            ("03:00 UTC", "2026-12-26T04:00:00+01:00"),
            ("2026-12-24 03:00 -05", "2026-12-24T09:00:00+01:00"),
            ("2026-12-24 03:00 +05:30", "2026-12-23T22:30:00+01:00"),
            ("2026-12-24 3:00 +0530", "2026-12-23T22:30:00+01:00"),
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
            assert_eq!(before(text, &now), Some(at(meant).as_millisecond()), "{text}");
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
            "03:00 +2500",
            "03:00 +0:100",
            "3:00 pm",
            "1 month",
        ] {
            assert_eq!(before(text, &now), None, "{text}");
        }
    }
}
