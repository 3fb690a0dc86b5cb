//! Tells whether any client's reply is late, without a timer for each request.
//!
//! A master that is cut off from its replicas still answers the probe, and only holds its clients' replies back.

use std::cell::Cell;

/// The waits for replies, by their age.
#[derive(Debug, Default)]
pub struct Lateness {
    ticks: Cell<u64>,
    /// The waits that have begun since the last tick, and the older ones.
    new: Cell<usize>,
    old: Cell<usize>,
}

/// One client's wait. It has to be handed to [`Lateness::end`].
#[derive(Debug)]
pub struct Wait(u64);

impl Lateness {
    pub fn begin(&self) -> Wait {
        self.new.update(|count| count + 1);
        Wait(self.ticks.get())
    }

    pub fn end(&self, Wait(tick): Wait) {
        let waits = if tick == self.ticks.get() { &self.new } else { &self.old };
        waits.update(|count| count - 1);
    }

    /// Returns whether a wait has lasted since before the last tick.
    pub fn tick(&self) -> bool {
        let is_late = self.old.get() > 0;
        self.old.update(|count| count + self.new.take());
        self.ticks.update(|ticks| ticks + 1);
        is_late
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wait_that_spans_two_ticks_is_late() {
        let lateness = Lateness::default();
        let short = lateness.begin();
        assert!(!lateness.tick());
        lateness.end(short);
        let long = lateness.begin();
        assert_eq!([lateness.tick(), lateness.tick(), lateness.tick()], [false, true, true]);
        lateness.end(long);
        assert!(!lateness.tick());
    }
}
