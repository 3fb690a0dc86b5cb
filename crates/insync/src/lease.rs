//! The lease under which a master answers reads without asking its set (rule 9), and its successor's wait.
//!
//! A master names its lease in each heartbeat. The replica that succeeds it waits that long, counted from the last byte
//! that it received. The master itself uses nine tenths, which covers clocks that run at different speeds.
//!
//! - A reply waits at least until the set has the last heartbeat that has lengthened the lease. A lease can therefore
//!   change with any heartbeat: no reply leaves under a longer one than the whole set has heard.
//! - A master that still waits out its predecessor names at least the rest of that wait, so its successor covers both.
//! - An announcement holds for one connection, and only in the process that heard it. A successor that has heard
//!   none waits for 2 T.

use crate::Ms;

/// The lease on a quick network. Longer ones are multiples of it, so that jitter does not change them.
const SHORTEST_MS: Ms = 50;
/// A lease lasts for this many round trips, so that few reads have to wait for its renewal.
const ROUND_TRIPS: Ms = 10;

/// A master's lease on reads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lease {
    /// The lease that the last heartbeat allows this master; 0 before the first.
    length_ms: Ms,
    /// The lease that the last heartbeat named, which may also cover the predecessor.
    named_ms: Ms,
    /// The network's delay. It falls with each quick acknowledgement and rises only slowly, so that a busy moment does
    /// not lengthen the next failover.
    round_trip_ms: Ms,
}

impl Lease {
    /// Records how long the set took to acknowledge some bytes.
    pub fn note_round_trip(&mut self, ms: Ms) {
        self.round_trip_ms = self.round_trip_ms.min(ms);
    }

    /// The lease that this master uses.
    pub fn length_ms(&self) -> Ms {
        self.length_ms
    }

    fn wanted_ms(&self, ack_timeout_ms: Ms) -> Ms {
        (ROUND_TRIPS * self.round_trip_ms).max(1).next_multiple_of(SHORTEST_MS).min(2 * ack_timeout_ms)
    }

    /// Whether a successor would wait longer than it has to, so that a heartbeat is worthwhile.
    pub fn can_shorten(&self, ack_timeout_ms: Ms) -> bool {
        self.wanted_ms(ack_timeout_ms) < self.named_ms
    }

    /// The lease to name in a heartbeat, by a master whose own wait lasts for `waits_ms` more.
    pub fn announce(&mut self, ack_timeout_ms: Ms, waits_ms: Ms) -> Ms {
        self.length_ms = self.wanted_ms(ack_timeout_ms);
        // The extra millisecond covers the rounding of two clocks.
        self.named_ms = self.length_ms.max(waits_ms + 1);
        self.named_ms
    }

    /// Lets the estimate of the round trip rise, until the next acknowledgement corrects it.
    pub fn age(&mut self, ack_timeout_ms: Ms) {
        self.round_trip_ms = (self.round_trip_ms + 1 + self.round_trip_ms / 2).min(ack_timeout_ms);
    }

    /// Whether bytes that entered the stream `age_ms` ago can still prove that this node is the master.
    pub fn covers(&self, age_ms: Ms) -> bool {
        (age_ms + 1) * 10 < self.length_ms * 9
    }
}
