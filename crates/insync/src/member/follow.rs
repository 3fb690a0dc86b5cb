//! A replica's part: which master it follows (rule 10), what it learns from the stream, and what it acknowledges.

use super::{Member, Provenance, Role};
use crate::followers::Zoning;
use crate::{Beat, Receipt, Terms};

impl Member {
    /// Handles the terms of a master that this replica has connected to. Returns whether the replica may take its data.
    #[must_use]
    pub fn greeted(&mut self, terms: Terms) -> bool {
        // Refuse a master that knows no later record than the one that made us the master: it has its data from us, and
        // may lack some.
        let is_older =
            terms.epoch < self.membership.terms.epoch || terms.epoch == self.membership.served_epoch;
        if self.is_on() && (is_older || terms.shard != self.membership.terms.shard) {
            return false;
        }
        // Adopt the master's settings: a replica that missed the end of in-sync mode would start it again as a master.
        let has_left_set = std::mem::take(&mut self.has_left_set);
        let former = if has_left_set { self.settings } else { self.membership.terms.settings };
        self.membership.learn(terms);
        (self.heard_lease_ms, self.is_redirected) = (None, false);
        if has_left_set || former.is_on() || terms.settings.is_on() {
            self.adopt_from_record(terms.settings, former);
        }
        true
    }

    /// Handles a heartbeat from the master's stream. The heartbeat may be an old one.
    pub fn heard(&mut self, Beat { terms, lease_ms, vouched }: Beat) {
        if !matches!(self.role, Role::Replica) {
            return;
        }
        let is_news = if terms.shard == self.membership.terms.shard {
            terms.epoch > self.membership.terms.epoch
        } else {
            !self.is_on()
        };
        if is_news {
            self.adopt_from_record(terms.settings, self.membership.terms.settings);
            self.membership.learn(terms);
        }
        if terms.shard == self.membership.terms.shard {
            self.membership.data_epoch = terms.epoch;
            self.provenance.end(Provenance::Damaged);
            // A heartbeat from the backlog may lie before writes that the disk has lost.
            if self.fed.0 >= self.master_offset {
                self.provenance.end(Provenance::Rebooted);
            }
            self.vouched = self.vouched.max(vouched);
            // A heartbeat of an earlier epoch may be a former master's.
            self.heard_lease_ms =
                lease_ms.filter(|ms| terms == self.membership.terms && *ms <= Beat::LONGEST_LEASE_MS);
        }
    }

    /// The receipt that a replica which holds the stream up to `offset` adds to its acknowledgements.
    pub fn receipt(&self, offset: u64) -> Option<Receipt> {
        let offset = offset.min(self.limit_of_disk());
        let Zoning { own: zone, site, .. } = self.zoning;
        let (is_sick, priority) = (self.sickness.is_some(), self.priority);
        let receipt = Receipt { copy: self.copy, offset, is_sick, zone, site, priority };
        let may_join = if self.is_automatic() { self.may_join() } else { priority > 0 };
        (self.is_on() && may_join && matches!(self.role, Role::Replica)).then_some(receipt)
    }
}
