//! The times that `--since` and `--until` take.

use chrono::{DateTime, Days, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeZone};
use redoubt_admin::Result;

/// Reads an age, a local time with or without a date, or a time with an offset (RFC 3339), as Unix time in ms.
pub fn parse(text: &str) -> Result<u64> {
    before(text, &Local::now()).map(|ms| ms.max(0) as u64).ok_or_else(|| {
        "write an age (90s, 30m, 2h, 7d), or a time that exists here (03:00, 2026-12-24, \"2026-12-24 03:00\")".into()
    })
}

fn before<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Option<i64> {
    if let Some(age_ms) = redoubt_admin::span::with_unit(text) {
        return Some(now.timestamp_millis() - age_ms as i64);
    }
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Some(time.timestamp_millis());
    }
    let date = |text| NaiveDate::parse_from_str(text, "%F").ok();
    let time = |text| ["%R", "%T%.f"].iter().find_map(|form| NaiveTime::parse_from_str(text, form).ok());
    let local: NaiveDateTime = match (text.split_once([' ', 'T']), time(text)) {
        (Some((day, hour)), _) => date(day)?.and_time(time(hour)?),
        // A time of day means the last time that the clock showed it.
        (None, Some(time)) if time > now.time() => (now.date_naive() - Days::new(1)).and_time(time),
        (None, Some(time)) => now.date_naive().and_time(time),
        (None, None) => date(text)?.and_time(NaiveTime::MIN),
    };
    Some(now.timezone().from_local_datetime(&local).earliest()?.timestamp_millis())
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
            ("2d", "2026-12-24T09:30:00+01:00"),
            ("03:00", "2026-12-26T03:00:00+01:00"),
            ("23:15:10", "2026-12-25T23:15:10+01:00"),
            ("2026-12-24", "2026-12-24T00:00:00+01:00"),
            ("2026-12-24 03:00:01.250", "2026-12-24T03:00:01.25+01:00"),
            ("2026-12-24T03:00:00Z", "2026-12-24T04:00:00+01:00"),
        ] {
            assert_eq!(before(text, &now), Some(at(meant).timestamp_millis()), "{text}");
        }
        for text in ["", "3", "-1h", "25:00", "yesterday", "2026-13-01", "99999999999d", "ü"] {
            assert_eq!(before(text, &now), None, "{text}");
        }
    }
}
