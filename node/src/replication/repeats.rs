//! Limits log lines that would repeat again and again.
//!
//! A replica whose master is gone tries to reach it every few seconds, perhaps for days, and each attempt has the same to
//! say. The first attempts are logged as they are. After that a line comes at intervals that double, and says how often
//! it would have come:
//!
//! ```text
//! second     0    1    2    3 to 9   10   11 to 29   30   31 to 69   70
//! the line   yes  yes  yes  no       yes  no         yes  no         yes
//! ```

use std::borrow::Cow;

use redoubt_replication::info::LinkState;
use redoubt_wire::log::LogLine;

/// The number of times that a line about a connection attempt is logged unchanged.
const ATTEMPTS: u32 = 3;
/// The first and the longest interval between repeats of a line, in milliseconds.
const INTERVAL_MS: std::ops::RangeInclusive<u64> = 10_000..=3_600_000;
/// The number of different lines that are remembered; the oldest is dropped first.
const MOST_LINES: usize = 64;

/// The number of links in a row that must be lost within `SHORT_MS` before their log lines are limited like those of
/// attempts.
const SHORT_LINKS: u32 = 10;
const SHORT_MS: u64 = 10_000;

/// The record of the link's log lines, so that the log does not repeat them for ever.
#[derive(Debug, Default)]
pub(super) struct Told {
    /// The lines about connection attempts since the link was last up.
    attempts: Repeats,
    /// The log lines about the master's commands that failed on this replica.
    pub(super) failures: Repeats,
    /// The time since which the link is up, if it is.
    up_since_ms: Option<u64>,
    /// The number of links in a row that were lost soon after they came up.
    short_links: u32,
}

impl Told {
    /// Logs a line of the link, unless it would only repeat earlier ones.
    pub(super) fn log(&mut self, now_ms: u64, line: LogLine) {
        if let Some(text) = self.attempts.tell(now_ms, ATTEMPTS, &line.text, &line.text) {
            redoubt_wire::log::write(line.level, &text);
        }
    }

    /// Records the link's current state; `None` on a master.
    pub(super) fn settle(&mut self, now_ms: u64, state: Option<LinkState>) {
        let is_up = state == Some(LinkState::Connected);
        match self.up_since_ms {
            None if is_up => {
                self.up_since_ms = Some(now_ms);
                if self.short_links < SHORT_LINKS {
                    self.attempts.forget();
                }
            }
            Some(since) if !is_up => {
                self.up_since_ms = None;
                self.short_links = if now_ms < since + SHORT_MS { self.short_links + 1 } else { 0 };
            }
            _ => {}
        }
        if state.is_none() {
            *self = Told::default();
        }
    }
}

/// The lines that were logged about one subject.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    lines: Vec<Line>,
}

#[derive(Debug)]
struct Line {
    key: String,
    count: u32,
    interval_ms: u64,
    next_ms: u64,
}

impl Repeats {
    /// The text to log for a line, if any. The first `as_it_is` occurrences are written unchanged. Lines with the same
    /// `key` count as the same.
    pub(super) fn tell<'t>(
        &mut self,
        now_ms: u64,
        as_it_is: u32,
        key: &str,
        text: &'t str,
    ) -> Option<Cow<'t, str>> {
        let Some(line) = self.lines.iter_mut().find(|line| line.key == key) else {
            if self.lines.len() == MOST_LINES {
                self.lines.remove(0);
            }
            let interval_ms = *INTERVAL_MS.start();
            let next_ms = now_ms + interval_ms;
            self.lines.push(Line { key: key.to_owned(), count: 1, interval_ms, next_ms });
            return Some(Cow::Borrowed(text));
        };
        line.count = line.count.saturating_add(1);
        if line.count <= as_it_is {
            return Some(Cow::Borrowed(text));
        }
        if now_ms < line.next_ms {
            return None;
        }
        line.interval_ms = (2 * line.interval_ms).min(*INTERVAL_MS.end());
        line.next_ms = now_ms + line.interval_ms;
        Some(Cow::Owned(format!("{text} ({} times so far)", line.count)))
    }

    /// Forgets all lines, so that the next one counts as the first of its kind.
    pub(super) fn forget(&mut self) {
        self.lines.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_line_comes_at_growing_intervals_and_says_how_often_it_happened() {
        let mut repeats = Repeats::default();
        let mut written = Vec::new();
        for second in 0..3_600 {
            if let Some(text) = repeats.tell(second * 1_000, ATTEMPTS, "gone", "gone") {
                written.push((second, text.into_owned()));
            }
            // A different line is not suppressed along with the repeated one.
            assert_eq!(repeats.tell(0, ATTEMPTS, &second.to_string(), "news").as_deref(), Some("news"));
            if second % 32 == 0 {
                repeats.lines.retain(|line| line.key == "gone");
            }
        }
        let seconds: Vec<u64> = written.iter().map(|(second, _)| *second).collect();
        assert_eq!(seconds, [0, 1, 2, 10, 30, 70, 150, 310, 630, 1270, 2550]);
        assert_eq!((written[2].1.as_str(), written[3].1.as_str()), ("gone", "gone (11 times so far)"));
        assert_eq!(repeats.tell(0, 1, "once", "once").as_deref(), Some("once"));
        assert_eq!(repeats.tell(1_000, 1, "once", "once"), None);
        repeats.forget();
        assert_eq!(repeats.tell(3_600_000, ATTEMPTS, "gone", "gone").as_deref(), Some("gone"));
    }

    #[test]
    fn what_is_remembered_has_a_limit() {
        let mut repeats = Repeats::default();
        for n in 0..10 * MOST_LINES {
            assert!(repeats.tell(0, ATTEMPTS, &n.to_string(), "x").is_some());
        }
        assert_eq!(repeats.lines.len(), MOST_LINES);
    }
}
