//! The operator's commands in a shard with an in-sync set: which are refused, and the two that exist only for it.

use std::sync::Arc;

use redoubt_insync::State;
use redoubt_wire::slot_set::SlotSet;

use super::note::{ShardRecord, node_of};
use super::{Marks, Mode};
use crate::id::NodeId;
use crate::members::{Key, Node};
use crate::mistakes::Mistake;
use crate::{Cluster, Command, Level, SlotChange, Takeover};

/// The advice for an operator who wants no cluster any more.
const TAKING_APART: &str =
    "To take the whole cluster apart, first set target-sync-replicas to 0 on its masters";

impl Cluster {
    /// Refuses a command that would go around the record of a shard, or take away what the record needs.
    pub(crate) fn check_against_records(&self, command: &Command) -> Result<(), String> {
        match *command {
            Command::Failover(Takeover::AcceptLoss) => Ok(()),
            Command::Failover(takeover) => self.check_failover(takeover),
            Command::SetSlot { slot, change } => self.check_set_slot(slot, change),
            Command::DelSlots(ref slots) => self.check_del_slots(slots),
            Command::Replicate { master, holds_keys } => {
                let master = self.members.find(&master).filter(|key| self.members[*key].is_master());
                match master.filter(|key| self.has_set() && self.members[self.me].master() != Some(*key)) {
                    Some(key) if self.members[key].shard == self.shard() => {
                        Err("With an in-sync set the record names this shard's master: see CLUSTER INSYNC"
                            .into())
                    }
                    Some(_) => self.check_leaving(holds_keys),
                    None => Ok(()),
                }
            }
            Command::Reset { holds_keys, .. } => {
                self.check_leaving(holds_keys).and_then(|()| self.check_seats_without(self.id()))
            }
            Command::Forget(id) if id != self.id() => self.check_seats_without(id),
            _ => Ok(()),
        }
    }

    /// Whether this node or another one of its shard knows of a set that somebody has asked for. An automatic one gives way.
    fn is_shard_with_set(&self, key: Key) -> bool {
        let shard = self.members[key].shard;
        let is_strict = |marks: Marks| marks.mode == Mode::On && !marks.is_automatic;
        if shard == self.shard() && matches!(self.insync.marks.mode, Mode::On | Mode::Ended) {
            return is_strict(self.insync.marks);
        }
        self.scene().nodes_of(shard).any(|key| is_strict(self.members[key].insync))
    }

    fn check_failover(&self, takeover: Takeover) -> Result<(), String> {
        let mistake =
            if takeover == Takeover::Alone { Mistake::TakesOverAlone } else { Mistake::FailsOverToSpare };
        if let Some(record) = self.record().filter(|record| record.settings.is_automatic) {
            return self.check_failover_of_spare(record, takeover);
        }
        if !self.is_shard_with_set(self.me) || self.members[self.me].is_master() || self.planted.is(mistake) {
            return Ok(());
        }
        if takeover == Takeover::Alone {
            return Err("With an in-sync set no node takes over without votes. Use CLUSTER FAILOVER FORCE on a member of the \
                set, or give up acknowledged writes with `redoubtctl recover` or CLUSTER FAILOVER ACCEPT-LOSS"
                .into());
        }
        match self.record().filter(|_| self.insync.marks.is_member) {
            Some(record) => self.scene().check_majority(record).map_err(|why| format!("The in-sync set cannot change: {why}")),
            None => Err("This replica is not in the in-sync set, and may lack acknowledged writes. Fail over to a member \
                (CLUSTER INSYNC lists them). If none is left: `redoubtctl recover`, or CLUSTER FAILOVER ACCEPT-LOSS"
                .into()),
        }
    }

    /// Checks that a forced failover does not pass over a member of an automatic set that is about to replace the master.
    fn check_failover_of_spare(&self, record: &ShardRecord, takeover: Takeover) -> Result<(), String> {
        let heard = self.scene().members_heard(record, 0);
        let has_master = heard.iter().any(|(_, copy)| *copy == record.master.copy);
        match heard.first() {
            Some((member, _))
                if takeover == Takeover::Forced && !has_master && !self.insync.marks.is_member =>
            {
                Err(format!(
                    "Node {} is in the in-sync set, has every acknowledged write, and takes over by itself. Fail over from it \
                 afterwards, or give up its writes with CLUSTER FAILOVER TAKEOVER",
                    self.scene().node_name(*member)
                ))
            }
            _ => Ok(()),
        }
    }

    fn check_set_slot(&self, slot: u16, change: SlotChange) -> Result<(), String> {
        let owner = self.table.owner(slot);
        let involved = match change {
            SlotChange::Migrating(other) | SlotChange::Importing(other) => {
                [Some(self.me), self.members.find(&other)]
            }
            SlotChange::Node { owner: to, .. } => match (owner, self.members.find(&to)) {
                (Some(from), Some(to)) if from != to && (from == self.me || to == self.me) => {
                    [Some(from), Some(to)]
                }
                _ => [None, None],
            },
            SlotChange::Stable => [None, None],
        };
        let is_busy =
            self.table.defended.is_some() || self.summary().is_some_and(|me| me.state != State::Serving);
        if involved[0].is_some() && self.has_automatic_set() && self.serves_set() && is_busy {
            return Err("This master has stalled, or is in an atomic migration, so its in-sync set cannot end now. See CLUSTER INSYNC".into());
        }
        if involved.into_iter().flatten().any(|key| self.is_shard_with_set(key))
            && !self.planted.is(Mistake::MovesKeyByKey)
        {
            return Err("A shard with an in-sync set moves slots only atomically, since keys that move one by one could be \
                lost. Use `redoubtctl cluster reshard`, or CLUSTER MIGRATESLOTS"
                .into());
        }
        Ok(())
    }

    /// Checks that no slot is taken from another shard whose record lists it. That shard would not give it up.
    fn check_del_slots(&self, slots: &SlotSet) -> Result<(), String> {
        let slots = slots.without(&self.table.unclaimed);
        let is_kept = |(key, node): &(Key, &Node)| {
            node.shard != self.shard()
                && !node.slots.common(&slots).is_empty()
                && self.is_shard_with_set(*key)
        };
        match self.members.voters().find(is_kept) {
            Some((key, _)) => Err(format!(
                "The shard of {} has an in-sync set, and would still serve these slots when it returns. Start one of its \
                 nodes. If all are gone for good: erase their files, and run `redoubtctl recover`, or remove them with CLUSTER FORGET first",
                self.scene().node_name(key)
            )),
            None => Ok(()),
        }
    }

    /// Checks that this node may leave its shard, and drop its data.
    fn check_leaving(&self, holds_keys: bool) -> Result<(), String> {
        let Some(record) = self.record().filter(|record| holds_keys || !record.settings.is_automatic) else {
            return Ok(());
        };
        let is_needed = !record.slots.is_empty() || self.scene().is_migrating();
        let has_master =
            self.scene().members_heard(record, 0).iter().any(|(_, copy)| *copy == record.master.copy);
        let is_alone =
            self.scene().nodes_of(self.shard()).next().is_none() && self.members[self.me].is_master();
        if self.insync.marks.is_member && is_needed && !has_master && !is_alone {
            return Err(format!(
                "This node may hold the last copy of its shard's acknowledged writes. Let another member of the \
                 in-sync set take over first, or move the shard's slots away. {TAKING_APART}"
            ));
        }
        Ok(())
    }

    /// Checks that no record that we know loses its majority with a node that still works.
    fn check_seats_without(&self, id: NodeId) -> Result<(), String> {
        let works = |id| self.members.find(&id).is_some_and(|key| self.scene().is_in_reach(key));
        for (shard, record) in
            self.insync.kept.iter().filter_map(|(shard, kept)| Some((*shard, kept.in_force()?)))
        {
            let seats = record.seats.iter().chain(&record.former_seats);
            let working: Vec<_> = seats.filter(|seat| node_of(seat).is_some_and(works)).collect();
            let left = working.iter().filter(|seat| node_of(seat) != Some(id));
            let is_needed = self.members.iter().any(|(_, node)| node.shard == shard && node.id != id);
            // The voters of a site that was given up may hear of the new master a minute before they get its record.
            let is_successor = |node: &Node| {
                node.shard == shard && node.is_master() && node.is_up() && Some(node.id) != record.master.addr
            };
            let is_outdated =
                record.settings.serving.is_named() && self.members.iter().any(|(_, node)| is_successor(node));
            if is_needed
                && !record.settings.is_automatic
                && !is_outdated
                && record.is_majority(&working.iter().copied().cloned().collect())
                && !record.is_majority(&left.copied().cloned().collect())
            {
                return Err(format!(
                    "The in-sync record of shard {shard} would lose its majority without node {id}. Run CLUSTER RESIGN \
                     on that node first, as `redoubtctl cluster del-node` does. {TAKING_APART}"
                ));
            }
        }
        Ok(())
    }

    /// CLUSTER FAILOVER ACCEPT-LOSS.
    pub(crate) fn accept_loss(&mut self) -> Result<(), String> {
        let me = self.summary().filter(|_| !self.state.loading).ok_or("This node is loading its data")?;
        if !self.has_set() && me.state != State::Waiting {
            return Err("This shard has no in-sync set: leave ACCEPT-LOSS out".into());
        }
        let is_ours = |record: &&Arc<ShardRecord>| {
            record.master.copy == me.copy && self.scene().check_majority(record).is_ok()
        };
        if self.serves_set() && self.record().filter(is_ours).is_some() {
            return Err(
                "This master serves with every acknowledged write, so there is no loss to accept".into()
            );
        }
        let without_us = self.record().filter(|record| !record.has(me.copy));
        if let Some(member) = without_us.and_then(|record| self.scene().member_in_reach(record)) {
            let name = self.scene().node_name(member);
            return Err(format!(
                "Node {name} is in the in-sync set, and has every acknowledged write: let it take over"
            ));
        }
        if let Some(node) =
            without_us.and_then(|record| self.scene().view_of_all_sites(record, 0).fuller_than(self.me))
        {
            let name = self.scene().node_name(node);
            return Err(format!(
                "Node {name} has a fuller copy, which would be overwritten: accept the loss there. To go on with this node's \
                 data all the same, stop that node first"
            ));
        }
        self.scene().plan_loss(me).map_err(|why| format!("The in-sync set cannot change: {why}"))?;
        self.log(
            Level::Warning,
            "Taking over with the loss of acknowledged writes accepted (user request).".into(),
        );
        self.insync.own.leader.accept_loss(self.now.ms);
        self.insync.dirty = true;
        Ok(())
    }

    /// CLUSTER RESIGN, or with `false` CLUSTER RESIGN ABORT.
    pub(crate) fn resign(&mut self, resigns: bool) {
        (self.insync.resigns, self.insync.dirty) = (resigns, true);
        self.insync.kept.values_mut().for_each(|kept| kept.spread_now());
    }

    /// Drops what a node has said, because it is removed from the table.
    pub(crate) fn drop_peer(&mut self, id: NodeId) {
        self.insync.own.peers.remove(&id);
    }

    /// Drops all records, because this node leaves its cluster.
    pub(crate) fn drop_records(&mut self) {
        let insync = &mut self.insync;
        insync.disk.dirty |= !std::mem::take(&mut insync.kept).is_empty();
        (insync.is_invited, insync.resigns, insync.dirty) = (false, false, true);
    }
}
