//! A node's knowledge of the records of one deployment or shard. It forgets all of that at once, or nothing.
//!
//! Until then its epochs only rise, which the methods here assert. The one exception is a node whose set has ended: it
//! follows any master, and takes that master's terms.

use crate::{Lossless, Settings, Terms};

#[derive(Clone, Copy, Debug)]
pub(super) struct Membership {
    /// The terms of the newest in-sync record that the node knows.
    pub terms: Terms,
    /// The node was started with the in-sync directives on, and has not learned since whether the Sentinels have a
    /// record.
    pub is_unsure: bool,
    /// The highest epoch of any order from a Sentinel so far.
    pub promised: u64,
    /// The epoch in which the node has agreed to be the master, if it has been one ever since.
    pub agreed: Option<u64>,
    /// The epoch of the last in-sync record that this node received as the master.
    pub served_epoch: u64,
    /// The epoch of the last heartbeat in the node's data; see [`Holding`](crate::Holding).
    pub data_epoch: u64,
    pub lossless: Option<Lossless>,
    /// The next value of `lossless`, if the record exists for which this copy was asked last.
    pub asked_lossless: Option<Lossless>,
}

impl Membership {
    /// The knowledge of a node that starts with the stored `terms` and these directives.
    pub fn new(terms: Terms, directives: Settings) -> Membership {
        Membership {
            terms,
            is_unsure: directives.is_on(),
            promised: 0,
            agreed: None,
            served_epoch: 0,
            data_epoch: 0,
            lossless: None,
            asked_lossless: None,
        }
    }

    /// The knowledge of a node that has heard of no record.
    pub fn unknown(directives: Settings) -> Membership {
        Membership::new(Terms::default(), directives)
    }

    /// The epoch below which the node refuses orders.
    pub fn newest_epoch(&self) -> u64 {
        self.promised.max(self.terms.epoch)
    }

    /// Notes that the node has obeyed an order of this epoch.
    pub fn promise(&mut self, epoch: u64) {
        assert!(epoch >= self.newest_epoch(), "a node obeys no leader of an older epoch (rule 5)");
        self.promised = epoch;
    }

    /// Takes the terms of a record that the node has heard of.
    pub fn learn(&mut self, terms: Terms) {
        assert!(
            terms.epoch >= self.terms.epoch || !self.terms.settings.is_on(),
            "a node in a set never goes back to an older record (rule 10)"
        );
        (self.terms, self.is_unsure) = (terms, false);
    }

    /// Takes the terms of a record that the node is told as its master.
    pub fn serve(&mut self, terms: Terms) {
        assert!(terms.epoch > self.terms.epoch, "a master is told each record once, in order (rule 2)");
        self.learn(terms);
        (self.served_epoch, self.data_epoch) = (terms.epoch, terms.epoch);
    }
}
