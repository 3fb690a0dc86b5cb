//! The requests and answers of one step of a leader.

use std::collections::BTreeSet;

use crate::Ms;
use crate::record::Seat;

/// The voters or nodes that were asked in a step, and those that have agreed.
#[derive(Clone, Debug, Default)]
pub struct Poll {
    /// The step's number, which comes back with each answer, and the time at which it began.
    pub step: u64,
    pub since: Ms,
    /// The run ids of the voters that have had the request.
    pub asked: BTreeSet<String>,
    pub agreed: BTreeSet<Seat>,
    /// The number of voters or nodes that have refused.
    pub refusals: usize,
}

impl Poll {
    pub fn new(step: u64, since: Ms) -> Poll {
        Poll { step, since, ..Poll::default() }
    }

    /// Counts an answer that has brought `step` back: agreement by the voter with this seat, or else a refusal.
    pub fn count(&mut self, step: u64, seat: Option<Seat>) {
        // A late vote must not pass for a confirmation, or for a vote in a later epoch.
        if step != self.step {
            return;
        }
        match seat {
            Some(seat) => _ = self.agreed.insert(seat),
            None => self.refusals += 1,
        }
    }
}
