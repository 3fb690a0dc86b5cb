//! Spans of time as operators write them: `500ms`, `90s`, `30m`, `2h`, `7d`.

use crate::Result;
const UNITS: [(&str, u64); 5] = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Reads a whole number with a unit, as milliseconds.
pub fn with_unit(word: &str) -> Option<u64> {
    UNITS.iter().find_map(|(unit, ms)| Some(u64::from(word.strip_suffix(unit)?.parse::<u32>().ok()?) * ms))
}

/// Reads a timeout, as milliseconds. A number without a unit is milliseconds too, as in redis-cli.
pub fn timeout(word: &str) -> Result<u64> {
    let ms = word.parse().ok().or_else(|| with_unit(word)).filter(|ms| (1..=i32::MAX as u64).contains(ms));
    ms.ok_or_else(|| "write a number with ms, s, m or h, from 1ms to 24d".into())
}

#[cfg(test)]
mod tests {
    use super::timeout;

    #[test]
    fn a_timeout_is_in_milliseconds_unless_it_has_a_unit() {
        assert_eq!(
            ["800", "800ms", "90s", "5m"].map(|word| timeout(word).unwrap()),
            [800, 800, 90_000, 300_000]
        );
        for word in ["", "0", "0s", "-1", "1.5s", "5 m", "25d", "99999999999h"] {
            assert!(timeout(word).is_err(), "{word}");
        }
    }
}
