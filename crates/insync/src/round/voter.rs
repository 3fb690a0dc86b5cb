//! A voter's answers to leaders (rule 2).
//!
//! Each mode stores a voter's promise and record in a file of its own, and lends them to a [`Voter`] for a decision. It has
//! three duties:
//!
//! - Every message carries the sender's record, and the receiver [adopts](Voter::adopts) it before it decides or counts anything.
//! - The promise rises to the epoch of each vote that is granted, and of each record that is adopted.
//! - A grant leaves only when promise and record are on disk. A voter that loses them takes a new [seat](crate::record::Seat).

use super::{Mistake, Planted};
use crate::record::Record;

/// A record as a mode keeps it, which may hold more than a [`Record`].
pub trait Numbered: PartialEq {
    /// The epoch of the leader that made the record.
    fn epoch(&self) -> u64;
}

impl<A: PartialEq> Numbered for Record<A> {
    fn epoch(&self) -> u64 {
        self.epoch
    }
}

/// The state of a voter at one moment.
#[derive(Debug)]
pub struct Voter<'a, R> {
    /// The voter confirms no record of a lower epoch.
    pub promised: u64,
    /// The newest record that the voter knows. It may never have reached a majority.
    pub record: Option<&'a R>,
    pub planted: Planted,
}

impl<R: Numbered> Voter<'_, R> {
    /// The epoch of the voter's record, or 0.
    pub fn epoch(&self) -> u64 {
        self.record.map_or(0, R::epoch)
    }

    /// Whether the voter replaces its record by one that it has heard of.
    pub fn adopts(&self, record: &R) -> bool {
        // The promise is no obstacle. A record descends from all that reached a majority before its epoch, whoever holds
        // it. The promise only forbids confirming it to its leader.
        record.epoch() > self.epoch()
    }

    /// Whether the voter votes for the candidate of `epoch`.
    pub fn votes_in(&self, epoch: u64) -> bool {
        // No vote is given twice, not even to the same candidate: it may have forgotten what it did with the first.
        epoch > self.promised
    }

    /// Whether the voter confirms `record` to its leader.
    pub fn confirms(&self, record: &R) -> bool {
        // A later candidate has our vote without this record, and may choose a master that the record would rule out.
        let keeps_promise = record.epoch() == self.promised;
        (self.record == Some(record) && keeps_promise) || self.planted.is(Mistake::ConfirmsOlderRecord)
    }
}
