//! Virtual time in microseconds, and the clocks of simulated machines, which drift and jump.

use std::time::Duration;

/// A point in a simulator's true time, or a span of it, in microseconds.
pub type Us = u64;

/// One millisecond.
pub const MS: Us = 1_000;
/// One second.
pub const SECOND: Us = 1_000_000;

/// The lead of a new clock over true time. It is large, so that no moment of the past falls before the clock's zero.
const LEAD: Us = 1_000_000 * SECOND;

/// The clock of one simulated machine. Every `now` argument is the simulator's true time.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// When the clock was last set, and the microseconds that it showed then.
    set_at: Us,
    showed: u64,
    /// The microseconds that the clock counts in a true second.
    rate: u64,
}

impl Clock {
    /// A clock that is `drift_ppm` millionths faster than true time, or slower if that is negative.
    pub fn new(now: Us, drift_ppm: i64) -> Self {
        Clock::showing(now, LEAD + now, drift_ppm)
    }

    /// A drifting clock that shows `micros` at `now`.
    pub fn showing(now: Us, micros: u64, drift_ppm: i64) -> Self {
        Clock { set_at: now, showed: micros, rate: SECOND.saturating_add_signed(drift_ppm) }
    }

    /// The time that the clock shows.
    pub fn read(&self, now: Us) -> Duration {
        Duration::from_micros(self.micros(now))
    }

    /// The time that the clock shows, in whole milliseconds.
    pub fn read_ms(&self, now: Us) -> u64 {
        self.micros(now) / MS
    }

    /// The microseconds that this drifting clock counts while `span` of the simulator's time passes.
    pub fn elapsed(&self, span: Us) -> u64 {
        span * self.rate / SECOND
    }

    /// Moves the clock forward by `micros`, or back if that is negative.
    pub fn jump(&mut self, now: Us, micros: i64) {
        self.showed = self.micros(now).saturating_add_signed(micros);
        self.set_at = now;
    }

    /// The first moment from `now` on at which the clock shows at least `time`.
    pub fn when(&self, time: Duration, now: Us) -> Us {
        u64::try_from(time.as_nanos().div_ceil(1000)).map_or(Us::MAX, |micros| self.when_micros(micros, now))
    }

    /// The first moment from `now` on at which the clock shows at least `ms` milliseconds.
    pub fn when_ms(&self, ms: u64, now: Us) -> Us {
        ms.checked_mul(MS).map_or(Us::MAX, |micros| self.when_micros(micros, now))
    }

    fn when_micros(&self, micros: u64, now: Us) -> Us {
        let wait = micros.saturating_sub(self.showed);
        (self.set_at + (wait * SECOND).div_ceil(self.rate)).max(now)
    }

    fn micros(&self, now: Us) -> u64 {
        self.showed + self.elapsed(now - self.set_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_between_two_microseconds_is_reached_at_the_later_one() {
        let clock = Clock::showing(0, 0, 0);
        assert_eq!(clock.when(Duration::from_nanos(5_001), 0), 6);
    }

    #[test]
    fn a_clock_reaches_what_it_is_waited_for_and_not_before() {
        for drift in [-20_000, -300, 0, 300, 20_000] {
            let mut clock = Clock::new(SECOND, drift);
            for step in 1..50 {
                let now = step * SECOND;
                clock.jump(now, step as i64 % 3 * 1000);
                let wanted = clock.read_ms(now) + 1234;
                let at = clock.when_ms(wanted, now);
                assert_eq!(clock.read_ms(at), wanted, "drift {drift}");
                assert_eq!(clock.read_ms(at - 2), wanted - 1, "drift {drift}");
            }
        }
    }

    #[test]
    fn a_clock_that_jumped_over_a_moment_is_past_it_now() {
        let mut clock = Clock::new(0, 0);
        let wanted = clock.read_ms(0) + 100;
        clock.jump(0, 500_000);
        assert_eq!(clock.when_ms(wanted, 7), 7);
        assert_eq!(clock.when_ms(u64::MAX, 7), Us::MAX);
    }
}
