//! Whether a new master has to wait until no former one can answer reads (rule 9).
//!
//! A lease ends at most twice the longest T after a successor has agreed to be the master. A master that has lived that
//! long has *outlasted* all its predecessors, and notes that in `nodes.conf.insync`. Once it no longer serves, as after a
//! restart, no lease is left at all: it has *vacated* its place. Whoever is appointed next then answers at once.

use redoubt_insync::{LONGEST_ACK_TIMEOUT_MS, Summary};

use super::change::Draft;
use super::note::ShardRecord;
use super::plan::{Plan, Purpose};
use crate::mistakes::Mistake;
use crate::{Cluster, Ms};

impl Cluster {
    /// The wait of the master that `plan` appoints.
    pub(super) fn hush_ms(&self, plan: &Plan) -> Ms {
        if plan.purpose == Purpose::Start || plan.follows_yield {
            return 0;
        }
        match self.record() {
            // Without a majority, ours may not be the newest record.
            Some(base) if plan.needs_majority && self.is_vacated(base) => 0,
            Some(base) => 2 * base.ack_timeout_ms,
            None => 2 * LONGEST_ACK_TIMEOUT_MS,
        }
    }

    fn is_vacated(&self, base: &ShardRecord) -> bool {
        if base.master.addr == Some(self.id()) {
            return self.summary().is_some_and(|me| self.has_vacated(me));
        }
        let master = base.master.addr.and_then(|id| self.insync.own.peers.get(&id));
        let held = master.filter(|peer| peer.appointed == base.appointed).and_then(|peer| peer.held);
        held.is_some_and(|held| held.has_vacated)
    }

    /// Whether this node has vacated its place as the master of its record.
    pub(super) fn has_vacated(&self, me: &Summary) -> bool {
        let Some((kept, record)) = self.own_kept().zip(self.record()) else { return false };
        // An engine that has forgotten its appointment could have followed the predecessor again, and renewed its lease.
        let remembers = me.terms.epoch >= record.appointed;
        kept.outlasted == record.appointed && remembers && !me.is_told()
    }

    /// Begins to outlast the predecessors of this node, which `draft` appoints.
    pub(super) fn begin_outlasting(&mut self, draft: &Draft) {
        let is_alone = draft.hush_ms == 0 || self.planted.is(Mistake::OutlastsAtOnce);
        let at = if is_alone { self.now.ms } else { self.now.ms + 2 * LONGEST_ACK_TIMEOUT_MS };
        self.insync.own.outlasts = Some((draft.record.appointed, at));
    }

    /// Stores that this master has outlasted its predecessors, when the time has come.
    pub(super) fn note_outlasting(&mut self) {
        let Some((appointed, at)) = self.insync.own.outlasts else { return };
        if self.now.ms < at {
            return self.tend_records_at(at);
        }
        self.keep(self.shard()).outlasted = appointed;
        (self.insync.own.outlasts, self.insync.disk.dirty) = (None, true);
    }
}
