//! One voter's verdicts that a node's host is silent, which a busy process never causes.
//!
//! A voter pings the members of a set twice within the limit. If a PING stays unanswered until the next is due, its driver
//! watches whether the host's kernel still answers. The verdict only starts a change of the record sooner. Quorum,
//! election and leases stay as they are, so a wrong verdict costs a failover and never a write. That is why it counts
//! only where replies wait for a set.
//!
//! A host that returns before the failover timeout has ended gets twice the time after that. So a bad line, or a virtual
//! machine that is often paused, causes only a few failovers.

use crate::Ms;

/// The time without a verdict after which a host gets the configured limit again.
const FORGIVEN_MS: Ms = 600_000;
/// The shortest limit. With less, a late acknowledgement would pass for a dead host.
const SHORTEST_MS: Ms = 100;

/// A voter's memory of one host's silences.
#[derive(Clone, Copy, Debug, Default)]
pub struct SilentHost {
    /// The time of the verdict that stands.
    since: Option<Ms>,
    /// The number of short silences, and the end of the last.
    doublings: u32,
    returned_at: Ms,
}

impl SilentHost {
    /// Reads the value of a directive that sets the limit.
    ///
    /// # Errors
    /// Says which values there are.
    pub fn parse_limit(word: &[u8]) -> Result<u32, String> {
        let ms = str::from_utf8(word).ok().and_then(|word| word.parse::<u32>().ok());
        ms.filter(|ms| *ms == 0 || Ms::from(*ms) >= SHORTEST_MS).ok_or_else(|| {
            format!("the time for a silent host is a number of milliseconds from {SHORTEST_MS} on, such as 300, or 0 to turn it off")
        })
    }

    /// The longest interval between the PINGs that serve a configured limit.
    pub fn ping_interval_ms(configured_ms: Ms) -> Ms {
        configured_ms / 2
    }

    /// The time of the verdict, if one stands.
    pub fn since(&self) -> Option<Ms> {
        self.since
    }

    /// Whether a verdict stands.
    pub fn is_silent(&self) -> bool {
        self.since.is_some()
    }

    /// Whether a verdict stands, or has ended so recently that a failover which ends now must have begun with it.
    pub fn explains_failover(&self, timeout_ms: Ms, now: Ms) -> bool {
        self.is_silent() || (self.doublings > 0 && now < self.returned_at + timeout_ms)
    }

    /// The end of a log line about a verdict: the directive, and the time that has applied.
    pub fn describe_limit(&self, directive: &str, configured_ms: Ms, now: Ms) -> String {
        match self.raised_ms(configured_ms, now) {
            limit_ms if limit_ms == configured_ms => format!("{directive} {configured_ms}"),
            limit_ms => format!(
                "{directive} {configured_ms}, raised to {limit_ms} ms since the host was silent before"
            ),
        }
    }

    /// The configured limit, doubled for each recent verdict that was wrong.
    fn raised_ms(&self, configured_ms: Ms, now: Ms) -> Ms {
        configured_ms.saturating_mul(1 << self.recent_doublings(now))
    }

    /// The silence that leads to the next verdict. `None` if one stands, or if the failover timeout would come first.
    pub fn limit_ms(&self, configured_ms: Ms, timeout_ms: Ms, now: Ms) -> Option<Ms> {
        let limit_ms = self.raised_ms(configured_ms, now);
        (!self.is_silent() && limit_ms < timeout_ms).then_some(limit_ms)
    }

    /// Takes a verdict or its end. Returns whether that is news.
    pub fn note(&mut self, is_silent: bool, timeout_ms: Ms, now: Ms) -> bool {
        match (self.since, is_silent) {
            (None, true) => self.since = Some(now),
            (Some(since), false) => {
                // After a longer silence the timeout would have caused the failover too.
                if now - since < timeout_ms {
                    (self.doublings, self.returned_at) = ((self.recent_doublings(now) + 1).min(32), now);
                }
                self.since = None;
            }
            _ => return false,
        }
        true
    }

    fn recent_doublings(&self, now: Ms) -> u32 {
        if now < self.returned_at + FORGIVEN_MS { self.doublings } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_short_silence_doubles_the_limit_up_to_the_timeout_until_ten_calm_minutes_have_passed() {
        let (mut host, mut now) = (SilentHost::default(), 0);
        for limit_ms in [300, 600, 1200, 2400] {
            assert_eq!(host.limit_ms(300, 3000, now), Some(limit_ms));
            assert!(host.note(true, 3000, now) && !host.note(true, 3000, now + 1));
            assert_eq!((host.since(), host.limit_ms(300, 3000, now)), (Some(now), None));
            now += 500;
            assert!(host.note(false, 3000, now));
        }
        assert_eq!(host.limit_ms(300, 3000, now + FORGIVEN_MS - 1), None);
        assert_eq!(host.limit_ms(300, 3000, now + FORGIVEN_MS), Some(300));
    }

    #[test]
    fn a_host_that_returns_during_the_failover_is_still_its_cause_and_its_new_limit_is_logged() {
        let mut host = SilentHost::default();
        assert!(!host.explains_failover(3000, 0));
        host.note(true, 3000, 1000);
        assert_eq!(host.describe_limit("limit", 300, 1000), "limit 300");
        host.note(false, 3000, 1500);
        assert!(host.explains_failover(3000, 4499) && !host.explains_failover(3000, 4500));
        assert!(host.describe_limit("limit", 300, 9000).starts_with("limit 300, raised to 600 ms"));
    }

    #[test]
    fn a_limit_that_means_on_or_has_a_unit_is_refused() {
        for (word, ms) in
            [("0", Some(0)), ("100", Some(100)), ("1", None), ("99", None), ("1s", None), ("-5", None)]
        {
            assert_eq!(SilentHost::parse_limit(word.as_bytes()).ok(), ms, "{word}");
        }
    }

    #[test]
    fn a_host_that_was_really_down_keeps_its_limit() {
        let mut host = SilentHost::default();
        host.note(true, 3000, 0);
        host.note(false, 3000, 60_000);
        assert_eq!(host.limit_ms(300, 3000, 60_000), Some(300));
    }
}
