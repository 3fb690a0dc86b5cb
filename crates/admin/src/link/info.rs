//! The reader of INFO and CLUSTER INFO, for all verbs.

use std::time::{SystemTime, UNIX_EPOCH};

/// Clocks count as different from this distance on. Each key with an expiry time lives that much longer or shorter.
pub const CLOCK_TOLERANCE_MS: i64 = 10_000;

/// An INFO reply: lines of the form `name:value`.
#[derive(Clone, Debug, Default)]
pub struct Info(pub String);

impl Info {
    /// The value of an INFO field; empty if there is none.
    pub fn get(&self, name: &str) -> &str {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or_default()
    }

    /// The value of a numeric INFO field.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.get(name).parse().ok()
    }

    /// All INFO fields, each as its name and its value.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(':'))
    }

    /// Whether the node knows of an in-sync set, or asks for one.
    pub fn wants_set(&self) -> bool {
        !matches!(self.get("insync_state"), "" | "off") || !self.get("insync_wanted").is_empty()
    }

    /// Whether the value of any INFO field contains `part`.
    pub fn mentions(&self, part: &str) -> bool {
        self.0.contains(part)
    }

    /// How far the server's clock is certainly ahead of this machine's, in milliseconds, or behind it if negative. The
    /// reply has just arrived, and was asked for at `asked_at`.
    pub fn clock_ahead_ms(&self, asked_at: SystemTime) -> Option<i64> {
        let ms = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        let theirs = i64::try_from(self.number("server_time_usec")? / 1000).ok()?;
        Some(theirs - theirs.min(ms(SystemTime::now())).max(ms(asked_at)))
    }

    /// The replicas of a master, each as its line of `ip`, `port`, `state`, `offset` and `lag`. A tool that follows the
    /// master as a replica does has the port 0.
    pub fn replicas(&self) -> impl Iterator<Item = &str> {
        self.numbered("slave").map(|(_, line)| line)
    }

    /// The databases that hold keys, in order, each with its line of `keys`, `expires` and so on.
    pub fn databases(&self) -> impl Iterator<Item = (u32, &str)> {
        self.numbered("db")
    }

    /// The sum of one figure over all databases.
    pub fn sum(&self, figure: &str) -> u64 {
        self.databases()
            .filter_map(|(_, line)| part(line, figure).parse::<u64>().ok())
            .fold(0, u64::saturating_add)
    }

    /// The databases other than 0 that hold keys, in order, each with the number of its keys.
    pub fn other_databases(&self) -> Vec<(u32, u64)> {
        let others = self.databases().filter(|(db, _)| *db != 0);
        others.filter_map(|(db, line)| Some((db, part(line, "keys").parse().ok()?))).collect()
    }

    fn numbered(&self, prefix: &'static str) -> impl Iterator<Item = (u32, &str)> {
        self.fields().filter_map(move |(name, line)| Some((name.strip_prefix(prefix)?.parse().ok()?, line)))
    }
}

/// One part of an INFO value of the form `name=value,name=value`; empty if there is none.
pub fn part<'a>(value: &'a str, name: &str) -> &'a str {
    value.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_of_keys_that_overflow_do_not_wrap() {
        assert_eq!(Info(format!("db0:keys={}\r\ndb1:keys=1\r\n", u64::MAX)).sum("keys"), u64::MAX);
    }
}
