//! The interface between slot migrations and the cluster membership: a migration reads from it, and changes it only by
//! claiming slots.

use redoubt_wire::slot_set::SlotSet;

use super::{Host, Job, Mark, Migrations, Request, Shards, Stage, Verb};
use crate::id::NodeId;
use crate::members::{Key, Node};
use crate::message::Heartbeat;
use crate::mistakes::Mistake;
use crate::{Cluster, Level};

impl Migrations {
    /// Tells the bus which slots our shard has just taken. A master keeps them against other shards' claims, and a replica stays
    /// with its master meanwhile. A replica calls this when its records have changed.
    pub fn defend(&self, bus: &mut Cluster) {
        let mut taken = SlotSet::default();
        let jobs = self.jobs.iter().filter(|job| job.phase.has_taken() && !bus.is_replaced_in(job));
        jobs.for_each(|job| taken.extend(&job.slots));
        if bus.members[bus.me].is_replica() {
            let records = self.records.iter().filter(|record| record.stage == Stage::Taken);
            records.for_each(|record| taken.extend(&record.slots));
        }
        bus.table.defended = (!self.jobs.is_empty() || !taken.is_empty()).then_some(taken);
    }
}

impl Cluster {
    /// Whether another master of our shard has settled `job` in our place. It may have passed the slots on since, so a
    /// newer claim on them need not be an error of the source. While there is an in-sync set, its record says all that.
    pub(super) fn is_replaced_in(&self, job: &Job) -> bool {
        // A replica also ends an automatic set for a failover that then comes to nothing.
        let may_lead = |id: NodeId| {
            self.is_in_doubt() || self.members.find(&id).is_some_and(|key| self.members[key].is_master())
        };
        (job.shards.is_some() && self.other_that_ended_set().is_some_and(may_lead))
            || (!self.has_set() && self.members.successors_of(self.me).any(Node::is_voter))
    }

    /// Whether we keep a slot against a newer claim. The source of a migration claims the slot until it learns of our
    /// claim, and may get a new epoch just before.
    pub(crate) fn defends(&self, slot: u16, against: Key) -> bool {
        self.table.defended.as_ref().is_some_and(|taken| taken.contains(slot))
            && self.table.owner(slot) == Some(self.me)
            && self.members[against].shard != self.members[self.me].shard
            && !self.planted.is(Mistake::NoDefence)
    }
}

impl Host<'_> {
    fn me(&self) -> &Node {
        &self.bus.members[self.bus.me]
    }

    /// Looks up a member whose handshake is complete.
    pub(super) fn node(&self, id: NodeId) -> Option<&Node> {
        Some(&self.bus.members[self.bus.members.find(&id)?]).filter(|node| !node.handshake)
    }

    pub(super) fn owner(&self, slot: u16) -> Option<&Node> {
        self.bus.table.owner(slot).map(|key| &self.bus.members[key])
    }

    pub(super) fn planted(&self, mistake: Mistake) -> bool {
        self.bus.planted.is(mistake)
    }

    pub(super) fn is_master(&self) -> bool {
        self.me().is_master() && (self.data.is_master() || !self.bus.has_set())
    }

    /// Whether this node is a master that its in-sync record has not confirmed yet. Its slots may be out of date.
    pub(super) fn awaits_record(&self) -> bool {
        self.bus.has_set() && self.data.is_master() && !self.bus.serves_set()
    }

    /// Whether the shard keeps its in-sync set, or its lack of one, for as long as a new migration runs.
    pub(super) fn is_settled(&self) -> bool {
        match self.bus.has_set() {
            true => self.bus.serves_set() && self.bus.record().is_some_and(|record| record.settings.is_on()),
            false => !self.bus.is_changing_record(),
        }
    }

    /// The shards of a new migration with `peer`, if ours has an in-sync set.
    pub(super) fn shards_with(&self, peer: NodeId) -> Option<Shards> {
        let other = self.node(peer).filter(|_| self.bus.has_set())?.shard;
        Some(Shards { own: self.me().shard, other })
    }

    /// The reason why this shard cannot answer a request, if an in-sync set gives one.
    pub(super) fn misfit(&self, request: &Request) -> Option<&'static str> {
        let begins = matches!(request.verb, Verb::Begin | Verb::Export);
        if request.shards.is_some_and(|shards| shards.other != self.me().shard) {
            Some("it belongs to another shard by now")
        } else if begins
            && request.shards.is_some() != self.bus.has_set()
            && !self.planted(Mistake::MigratesToPlain)
        {
            Some(
                "only one of the two shards has an in-sync set: set target-sync-replicas on both masters or on neither, and wait until CLUSTER INSYNC shows that",
            )
        } else {
            None
        }
    }

    /// Whether this node may make migration decisions for its shard now.
    pub(super) fn may_decide(&self) -> bool {
        let is_confirmed = if self.bus.has_set() { self.bus.serves_set() } else { !self.bus.is_in_doubt() };
        self.is_master() && self.data.may_write() && is_confirmed
    }

    pub(super) fn own(&self) -> &SlotSet {
        &self.me().slots
    }

    pub(super) fn owns_any(&self, slots: &SlotSet) -> bool {
        !self.own().common(slots).is_empty()
    }

    /// The slots that move key by key.
    pub(super) fn open_slots(&self) -> SlotSet {
        self.bus.table.migrating.keys().chain(self.bus.table.importing.keys()).copied().collect()
    }

    /// Whether the shard of `node` owns the first of the slots, or nobody does.
    pub(super) fn is_with_shard_of(&self, node: NodeId, slots: &SlotSet) -> bool {
        let owner = slots.iter().next().and_then(|slot| self.owner(slot));
        owner.is_none_or(|owner| self.node(node).is_some_and(|node| node.shard == owner.shard))
    }

    /// Whether the last owner of the first of the slots has stopped claiming it, and no other has begun to.
    pub(super) fn is_unclaimed(&self, slots: &SlotSet) -> bool {
        slots.iter().next().is_some_and(|slot| self.bus.table.unclaimed.contains(slot))
    }

    /// A master that is down, and so may have slots of which we have not heard.
    pub(super) fn absent_master(&self) -> Option<String> {
        let (key, _) = self.bus.members.iter().find(|(_, node)| node.is_master() && !node.is_up())?;
        Some(self.bus.scene().node_name(key))
    }

    /// The replicas that could replace this node.
    fn replicas(&self) -> impl Iterator<Item = (Key, &Node)> {
        self.bus.members.replicas_of(self.bus.me).filter(|(_, node)| !node.has_failed())
    }

    /// Whether all replicas that could replace this node have the stream up to `mark`.
    pub(super) fn is_kept(&self, mark: Mark) -> bool {
        if self.bus.has_set() {
            return self.data.is_kept_by_set(mark);
        }
        self.data.is_kept(mark, self.replicas().count())
    }

    /// The nodes of a shard at the other site. While the line is cut, they may still seem to follow a former master.
    fn standby_of(&self, shard: NodeId) -> impl Iterator<Item = &Node> {
        let scene = self.bus.scene();
        scene
            .nodes_of(shard)
            .map(|key| &self.bus.members[key])
            .filter(move |node| scene.is_at_other_site(node))
    }

    /// Whether a standby has a copy of the keys that come from `source`, so that ours has to get them (rule 6).
    pub(super) fn needs_standby(&self, source: NodeId) -> bool {
        self.node(source).is_some_and(|node| self.standby_of(node.shard).next().is_some())
            && !self.planted(Mistake::OutrunsStandby)
    }

    /// The number of our shard's nodes at the other site.
    pub(super) fn standby_nodes(&self) -> usize {
        self.standby_of(self.me().shard).count()
    }

    /// A node of our shard at the other site that has failed, and so cannot get any keys.
    pub(super) fn failed_standby(&self) -> Option<String> {
        let node = self.standby_of(self.me().shard).find(|node| node.has_failed())?;
        Some(self.bus.scene().node_name(self.bus.members.find(&node.id)?))
    }

    /// Whether our shard has a node at the other site that has not failed.
    pub(super) fn has_standby(&self) -> bool {
        self.standby_of(self.me().shard).any(|node| !node.has_failed())
    }

    /// Whether each node of our shard at the other site has the stream up to `mark` (rule 6).
    pub(super) fn is_kept_by_standby(&self, mark: Mark) -> bool {
        let nodes = if self.planted(Mistake::TrustsOneStandby) { 1 } else { self.standby_nodes() };
        self.data.is_kept_by_standby(mark, nodes)
    }

    /// The node that now represents the other shard of a job; `None` if its peer was forgotten, or has joined our shard.
    /// A shard with an in-sync set has one for as long as any of its nodes is known.
    pub(super) fn successor(&self, job: &Job) -> Option<NodeId> {
        if let Some(shards) = job.shards {
            let nodes =
                self.bus.members.iter().map(|(_, node)| node).filter(|node| node.shard == shards.other);
            return nodes
                .max_by_key(|node| (node.is_master(), node.is_up(), node.config_epoch))
                .map(|node| node.id);
        }
        let node = self.node(job.peer)?;
        let mut head = node.master().map_or(node, |master| &self.bus.members[master]);
        if head.has_failed() {
            let all = self.bus.members.iter().map(|(_, node)| node);
            let heirs = all.filter(|node| node.shard == head.shard && node.is_master() && !node.has_failed());
            head = heirs.max_by_key(|node| node.config_epoch).unwrap_or(head);
        }
        Some(head.id).filter(|id| *id != self.bus.id())
    }

    /// Whether the shard of `rival` still claims some of the slots, under an epoch that ours does not beat. A master that
    /// was just replaced may yet announce any epoch below its successor's.
    pub(super) fn is_contested(&self, slots: &SlotSet, rival: NodeId) -> bool {
        let shard = self.node(rival).map(|rival| rival.shard);
        let nodes = self.bus.members.iter().filter(|(key, _)| *key != self.bus.me).map(|(_, node)| node);
        let masters = Vec::from_iter(nodes.filter(|node| node.is_master() && Some(node.shard) == shard));
        let newest = masters.iter().map(|node| node.config_epoch).max().unwrap_or(0);
        let may_claim = |node: &&Node| match &node.claimed {
            Some(claimed) => !claimed.common(slots).is_empty(),
            None => node.config_epoch < newest,
        };
        newest >= self.me().config_epoch && masters.iter().any(may_claim)
    }

    /// Makes the slots ours, under an epoch above all that we know.
    pub(super) fn claim(&mut self, slots: &SlotSet) {
        let bus = &mut *self.bus;
        bus.assign(slots, Some(bus.me));
        bus.current_epoch += 1;
        bus.members[bus.me].config_epoch = bus.current_epoch;
        let text = format!("configEpoch set to {} after importing {} slots", bus.current_epoch, slots.len());
        bus.log(Level::Notice, text);
        bus.finish();
    }

    /// Gives up slots that the shard of `to` has taken. A master with an in-sync set loses none to a claim.
    pub(super) fn give(&mut self, slots: &SlotSet, to: NodeId) {
        let bus = &mut *self.bus;
        let to = bus.members.find(&to).filter(|key| bus.members[*key].is_master());
        bus.assign(&bus.members[bus.me].slots.common(slots), to);
        bus.finish();
    }

    /// Whether our `nodes.conf` and our replicas agree with us on which of the slots are ours. Asks the replicas that
    /// have not confirmed that.
    pub(super) fn shard_agrees(&mut self, slots: &SlotSet) -> bool {
        let ours = self.own().common(slots);
        if self.bus.disk.claims().any(|claim| claim.slots.common(slots) != ours) {
            return false;
        }
        if self.bus.has_set() {
            return self.bus.record_agrees(slots);
        }
        let lags = |node: &Node| node.claimed.as_ref().is_none_or(|claimed| claimed.common(slots) != ours);
        let behind: Vec<Key> = self.replicas().filter(|(_, node)| lags(node)).map(|(key, _)| key).collect();
        for key in &behind {
            if self.bus.members[*key].asked_at.is_none() {
                self.bus.ping(*key, Heartbeat::Ping);
            }
        }
        behind.is_empty()
    }
}
