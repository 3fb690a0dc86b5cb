//! A new record for Sentinels that have lost theirs, or most of its seats, as when a container writes its file anew at each start.
//!
//! No other majority may be left, so at least as many Sentinels vote as the record had seats, and all that anybody knows. The
//! nodes take the place of the record: its master knows its set, and the replicas that it has wished for since. No other
//! node takes over unless one of these does, or hears of it. So if each of them is in reach, and none knows of a later record, the
//! nodes in reach have every acknowledged write that any node has.

use redoubt_insync::{CopyId, FEWEST_VOTERS, State};

use super::scene::Node;
use super::{Plan, Purpose, Scene};
use crate::core::insync::Record;
use crate::core::mistakes::Mistake;

impl Scene<'_> {
    /// Plans a new record, if the Sentinels lack that of the nodes, or have `base` and have lost most of its seats.
    pub(super) fn plan_refounding(&self, base: Option<&Record>, nodes: &[Node<'_>]) -> Option<Plan> {
        let seats = self.seats_in_reach();
        if let Some(base) = base
            && (base.is_majority(&seats) || seats.len() < (&base.seats | &base.former_seats).len())
        {
            return None;
        }
        let has_all_voters = seats.len() >= FEWEST_VOTERS
            && self.check_founders(seats.len()).and(self.check_everybody(&seats)).is_ok();
        if !self.has_listened || !has_all_voters {
            return None;
        }
        if nodes.iter().any(|node| node.seen.serves_set()) {
            self.refound_around_master(base, nodes)
        } else {
            self.refound_after_restart(base.map_or(0, |base| base.epoch), nodes)
        }
    }

    /// The master that still serves stays, and so does its set.
    fn refound_around_master(&self, base: Option<&Record>, nodes: &[Node<'_>]) -> Option<Plan> {
        let master =
            nodes.iter().find(|node| node.key == self.named && node.seen.status.state == State::Serving)?;
        let status = &master.seen.status;
        let (set, settings) = (status.set.clone()?, status.settings?);
        let is_in_reach = |copy: CopyId| nodes.iter().any(|node| node.copy() == copy);
        // The leader of the last amendment may have died before it told the master.
        let is_current = base.is_none_or(|base| {
            base.epoch <= status.epoch
                || (base.appointed <= status.epoch
                    && base.master.copy == status.copy
                    && base.holders().all(|it| is_in_reach(it.copy)))
        });
        let is_undisturbed = set.0.iter().all(|copy| is_in_reach(*copy))
            && nodes.iter().all(|node| node.seen.status.promised <= status.promised);
        (is_undisturbed && is_current && !settings.serving.is_named())
            .then(|| Plan { set, ..Plan::new(Purpose::Refound, master, settings) })
    }

    /// The fullest copy goes on once the nodes of an automatic set are back undamaged, as after a power cut (rule 15).
    fn refound_after_restart(&self, least_epoch: u64, nodes: &[Node<'_>]) -> Option<Plan> {
        let statuses = || nodes.iter().map(|node| &node.seen.status);
        let newest = statuses().map(|status| status.epoch).max().filter(|epoch| *epoch >= least_epoch)?;
        let set =
            statuses().find_map(|status| status.last_set.as_ref().filter(|_| status.epoch == newest))?;
        for &member in &set.0 {
            let is_back = statuses().any(|status| {
                (status.copy.has_file_of(member) || status.former_copy == Some(member)) && !status.is_damaged
            });
            if !is_back && !self.planted.is(Mistake::RefoundsWithoutMember) {
                return None;
            }
        }
        self.plan_around_fullest(Purpose::Refound, nodes)
    }
}
