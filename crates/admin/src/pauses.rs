//! The growing pauses between the attempts of a verb, and the pace of its lines of progress.

use std::fmt::Display;
use std::time::{Duration, Instant};

use crate::{Result, error};

/// One attempt may take longer than a timeout, so a timeout ends a series only after this many pauses.
const LEAST_PAUSES: u32 = 3;
/// The time between two lines of progress.
const REPORT_PERIOD: Duration = Duration::from_secs(5);

/// A series of pauses that grow up to a limit.
#[derive(Clone, Debug)]
pub struct Pauses {
    next: Duration,
    longest: Duration,
    growth_percent: u32,
}

impl Pauses {
    /// Pauses of which each is twice as long as the last.
    pub const fn doubling(first_ms: u64, longest_ms: u64) -> Pauses {
        Pauses::growing(first_ms, longest_ms, 100)
    }

    /// Pauses that grow by a share of their length. A wait overshoots its end by that share at most.
    pub const fn growing(first_ms: u64, longest_ms: u64, growth_percent: u32) -> Pauses {
        Pauses {
            next: Duration::from_millis(first_ms),
            longest: Duration::from_millis(longest_ms),
            growth_percent,
        }
    }

    /// Sleeps for the next pause.
    pub fn sleep(&mut self) {
        std::thread::sleep(self.advance());
    }

    /// Takes the next pause, for a caller that waits in its own way.
    pub fn advance(&mut self) -> Duration {
        let longer = (self.next * (100 + self.growth_percent) / 100).min(self.longest);
        std::mem::replace(&mut self.next, longer)
    }
}

/// Says when the next line of progress is due.
pub struct Ticker(Instant);

impl Ticker {
    /// A ticker whose first line is due after a period.
    #[expect(clippy::new_without_default)]
    pub fn new() -> Ticker {
        Ticker(Instant::now())
    }

    /// Whether a period has passed. If so, the next one begins.
    pub fn is_due(&mut self) -> bool {
        let is_due = self.0.elapsed() >= REPORT_PERIOD;
        if is_due {
            self.0 = Instant::now();
        }
        is_due
    }
}

/// The pauses between attempts that fail, up to a timeout.
pub struct Backoff {
    timeout: Duration,
    first_failure: Option<Instant>,
    pauses: Pauses,
    count: u32,
}

impl Backoff {
    /// A series that ends `timeout` after its first failure.
    pub fn new(timeout: Duration) -> Backoff {
        Backoff { timeout, first_failure: None, pauses: Pauses::doubling(2, 500), count: 0 }
    }

    /// The same series with other pauses.
    pub fn with_pauses(self, pauses: Pauses) -> Backoff {
        Backoff { pauses, ..self }
    }

    /// Sleeps before the next attempt, or gives up and names `obstacle`.
    pub fn pause(&mut self, obstacle: &impl Display) -> Result {
        let waited = self.first_failure.get_or_insert_with(Instant::now).elapsed();
        if waited > self.timeout && self.count >= LEAST_PAUSES {
            return Err(error!("Gave up after {waited:.0?} (--timeout): {obstacle}"));
        }
        self.pauses.sleep();
        self.count += 1;
        Ok(())
    }
}
