//! Slot ownership: which node owns which slot.
//!
//! Every heartbeat claims slots under an epoch. A slot goes to a node that claims it under a higher epoch than its
//! owner has, and to any claimant if it has no owner or its owner has stopped claiming it. Epochs are unique, so all
//! nodes reach the same table in whatever order they receive the claims.
//!
//! A master that loses its last slot has been replaced, and becomes a replica of the node that took it. A node that
//! claims slots under an outdated epoch is sent the newer claim (UPDATE).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use super::id::NodeId;
use super::members::{Key, Members, Node, Role};
use super::membership::Claim;
use super::message::{Body, Header};
use super::mistakes::Mistake;
use super::{Cluster, Level, Ms, Output};

/// The table of slot owners and open slots.
#[derive(Clone, Debug)]
pub(super) struct Table {
    /// The owner of each slot. It is shared with the maps that clients are routed by.
    pub owners: Arc<Vec<Option<Key>>>,
    /// Slots that their owner no longer claims. They stay with it until another node claims them, so that clients are
    /// not refused in between, but other nodes are no longer told that it owns them.
    pub unclaimed: SlotSet,
    /// Our slots that are migrating to another node. On a replica, this and `importing` are its master's
    /// (`open_slots`).
    pub migrating: BTreeMap<u16, Key>,
    /// The slots that we are importing.
    pub importing: BTreeMap<u16, Key>,
    /// While this node takes part in atomic migrations: the slots that its shard has just taken.
    pub defended: Option<SlotSet>,
    /// When a node last lost all its slots, as in a failover.
    pub master_left_at: Option<Ms>,
}

impl Default for Table {
    fn default() -> Self {
        Table {
            owners: Arc::new(vec![None; SLOT_COUNT.into()]),
            unclaimed: SlotSet::default(),
            migrating: BTreeMap::new(),
            importing: BTreeMap::new(),
            defended: None,
            master_left_at: None,
        }
    }
}

impl Table {
    /// The subset of `slots` that nodes outside of `shard` own, and that we do not import.
    pub fn foreign(&self, members: &Members, shard: NodeId, slots: &SlotSet) -> SlotSet {
        let is_foreign = |slot: &u16| {
            self.owner(*slot).is_some_and(|owner| members[owner].shard != shard)
                && !self.importing.contains_key(slot)
        };
        slots.iter().filter(is_foreign).collect()
    }

    pub fn owner(&self, slot: u16) -> Option<Key> {
        self.owners[usize::from(slot)]
    }

    /// Clears the MIGRATING and IMPORTING marks of all slots.
    pub fn close_all(&mut self) {
        self.migrating.clear();
        self.importing.clear();
    }

    /// Clears the marks of the slots that are migrating to or importing from a node.
    pub fn close_for(&mut self, key: Key) {
        self.migrating.retain(|_, other| *other != key);
        self.importing.retain(|_, other| *other != key);
    }
}

impl Cluster {
    /// Assigns slots to a node, or leaves them unowned.
    pub(super) fn assign(&mut self, slots: &SlotSet, to: Option<Key>) {
        if slots.is_empty() {
            return;
        }
        let owners = Arc::make_mut(&mut self.table.owners);
        let former = slots.iter().filter_map(|slot| std::mem::replace(&mut owners[usize::from(slot)], to));
        let losers = BTreeSet::from_iter(former.filter(|key| Some(*key) != to));
        self.table.unclaimed = self.table.unclaimed.without(slots);
        for key in &losers {
            let node = &mut self.members[*key];
            let left = node.slots.without(slots);
            (node.slot_count, node.slots) = (left.len() as u16, Arc::new(left));
            if node.slot_count == 0 {
                self.table.master_left_at = Some(self.now.ms);
            }
        }
        if let Some(to) = to {
            let first = self.members[to].slot_count == 0;
            // In a cluster that has replicas, a new master becomes a target for replica migration.
            let replicated = first && self.members.iter().any(|(_, node)| node.master().is_some());
            let node = &mut self.members[to];
            let all = Arc::make_mut(&mut node.slots);
            all.extend(slots);
            node.slot_count = all.len() as u16;
            node.migrate_to |= replicated;
        }
        if self.is_covered() {
            self.electorate = self.members.voters().count();
        }
        to.into_iter().chain(losers).for_each(|key| self.heard_news_of(key));
    }

    /// Whether every slot has an owner.
    pub(super) fn is_covered(&self) -> bool {
        let owned: usize = self.members.iter().map(|(_, node)| usize::from(node.slot_count)).sum();
        owned == usize::from(SLOT_COUNT)
    }

    /// The number of masters that make a majority. While slots have no owner, some master may not be known as one: a
    /// replica that has just taken over, say. So the quorum then stays at least what it was when all slots last had
    /// owners.
    pub(super) fn quorum(&self) -> usize {
        let voters = self.members.voters().count();
        let all = if self.is_covered() { voters } else { voters.max(self.electorate) };
        all / 2 + 1
    }

    /// Compares the slot claims in a heartbeat with the slot table.
    pub(super) fn weigh_claims(&mut self, sender: Key, header: &Header) {
        self.members[sender].claimed = self.table.defended.as_ref().map(|_| header.slots.clone());
        let node = &self.members[sender];
        let owner = if node.is_master() { Some(sender) } else { node.master() };
        if owner.is_some_and(|owner| self.members[owner].slots == header.slots)
            && self.table.unclaimed.is_empty()
        {
            return;
        }
        if node.is_master() && !self.is_overtaken(sender, header) {
            self.take_claims(sender, header.config_epoch, &header.slots);
        }
        self.correct(sender, header);
    }

    /// Whether a newer message from the sender has overtaken the one with `header`. That can happen because two
    /// connections join us to the sender.
    pub(super) fn is_overtaken(&self, sender: Key, header: &Header) -> bool {
        let node = &self.members[sender];
        header.config_epoch < node.config_epoch
            && self.now.ms < node.epoch_rose_at + self.config.node_timeout_ms
    }

    /// Tells a node whose claims are out of date who owns the slots now.
    pub(super) fn correct(&mut self, sender: Key, header: &Header) {
        let held = self.members[sender].slots.clone();
        let mut newer = Vec::new();
        for slot in header.slots.without(&held).iter() {
            let Some(owner) = self.table.owner(slot) else { continue };
            let known = newer.contains(&owner) || self.table.unclaimed.contains(slot);
            // Never announce a slot claim of our own that is not on disk yet.
            let told = owner != self.me || self.disk.told().master.is_none();
            if owner != sender && !known && told && self.claim_of(owner).config_epoch > header.config_epoch {
                newer.push(owner);
            }
        }
        // A replica that does not know of its master's first slots claims none that could be corrected, so send it its
        // master's claim.
        let master = self.members[sender].master().filter(|_| header.slots.is_empty());
        newer.extend(
            master.filter(|key| *key != self.me && self.members[*key].config_epoch > header.config_epoch),
        );
        for owner in newer {
            let text = format!(
                "Node {} has old slots configuration, sending an UPDATE message about {}",
                self.name(sender),
                self.members[owner].id
            );
            self.log(Level::Verbose, text);
            let (node, known) = (self.members[owner].id, self.claim_of(owner));
            let slots = Arc::new(known.slots.without(&self.table.unclaimed));
            let update = Body::Update { node, config_epoch: known.config_epoch, slots };
            self.tell(sender, update);
        }
    }

    /// A master's slot claim, as it may be announced to other nodes.
    fn claim_of(&self, owner: Key) -> Claim {
        if owner == self.me {
            return self.disk.told().clone();
        }
        let node = &self.members[owner];
        Claim { master: None, config_epoch: node.config_epoch, slots: node.slots.clone() }
    }

    /// Handles another node's report that `node` owns more slots, or has a newer epoch, than we seem to know.
    pub(super) fn updated(&mut self, node: &NodeId, config_epoch: u64, slots: &SlotSet) {
        let Some(key) = self.members.find(node) else { return };
        // We may know the epoch already, and have refused the claim while we defended our slots.
        let (known, me) = (&self.members[key], &self.members[self.me]);
        let was_refused =
            known.config_epoch == config_epoch && known.is_master() && !me.slots.common(slots).is_empty();
        if key == self.me || (known.config_epoch >= config_epoch && !was_refused) {
            return;
        }
        let former_master = self.members[key].master();
        self.set_master_role(key);
        self.raise_epoch(key, config_epoch);
        self.take_claims(key, config_epoch, slots);
        self.witness(key, former_master);
    }

    /// Gives a node those of its claimed slots that it may have, and applies the consequences to this node.
    pub(super) fn take_claims(&mut self, of: Key, config_epoch: u64, claimed: &SlotSet) {
        if of == self.me {
            return;
        }
        let held = self.members[of].slots.clone();
        self.table.unclaimed.extend(&held.without(claimed));
        self.table.unclaimed = self.table.unclaimed.without(&claimed.common(&held));
        let ours = self.members[self.me].master().unwrap_or(self.me);
        let (mut taken, mut lost) = (SlotSet::default(), SlotSet::default());
        for slot in self.without_own_slots(of, config_epoch, claimed.without(&held)).iter() {
            // A slot that we import changes its owner like any other. The import stays open until an operator ends it.
            let is_stuck =
                self.planted.is(Mistake::OpenSlotsStay) && self.table.importing.contains_key(&slot);
            if is_stuck || self.defends(slot, of) {
                continue;
            }
            let owner = self.table.owner(slot);
            let free = owner.is_none() || self.table.unclaimed.contains(slot);
            let outdated = owner.is_some_and(|owner| self.members[owner].config_epoch < config_epoch);
            if free || outdated || self.planted.is(Mistake::OldClaims) {
                taken.insert(slot);
                if owner == Some(ours) {
                    lost.insert(slot);
                }
            }
        }
        self.assign(&taken, Some(of));
        if self.obeys_record() {
            return;
        }
        let replaced = !lost.is_empty() && self.members[ours].slot_count == 0;
        let heir = if replaced { self.heir(ours, of) } else { None };
        // Our master outbids the other node's claim if it has just taken the slots by a migration. They may be its only
        // ones.
        let is_contested = ours != self.me
            && self.table.defended.as_ref().is_some_and(|taken| !taken.common(&lost).is_empty());
        let may_leave =
            replaced && !is_contested && (self.config.allow_replica_migration || claimed.len() == lost.len());
        if let Some(master) = heir.or(may_leave.then_some(of)) {
            let text = format!(
                "Configuration change detected. Reconfiguring myself as a replica of {}",
                self.name(master)
            );
            self.log(Level::Notice, text);
            self.follow(master);
        } else if ours == self.me && !lost.is_empty() {
            self.out.push_back(Output::DropKeys { slots: Arc::new(lost) });
        } else {
            self.follow_grandmaster();
        }
    }

    /// The master with slots in the shard of `former`. It need not be the `last_taker` of its slots: the last ones that
    /// we learn of may be some that the shard gave away before its failover.
    fn heir(&self, former: Key, last_taker: Key) -> Option<Key> {
        let mut masters = std::iter::once(last_taker).chain(self.members.voters().map(|(key, _)| key));
        masters.find(|key| self.members[*key].shard == self.members[former].shard)
    }

    /// In a shard whose master has no slots, no claim shows that it was replaced. So we follow another master of our shard that has
    /// slots, or that has just turned from a replica of `former_master` into a master with a newer epoch.
    pub(super) fn follow_successor(&mut self, sender: Key, former_master: Option<Key>) {
        let ours = self.members[self.me].master().unwrap_or(self.me);
        let (head, node) = (&self.members[ours], &self.members[sender]);
        if sender == ours || head.slot_count > 0 || node.is_replica() || node.shard != head.shard {
            return;
        }
        if self.obeys_record() {
            return;
        }
        if node.slot_count > 0 || former_master == Some(ours) && node.config_epoch > head.config_epoch {
            let name = self.name(sender);
            self.log(
                Level::Notice,
                format!("Configuration change detected. Reconfiguring myself as a replica of {name}"),
            );
            self.follow(sender);
        }
    }

    /// If our master has become a replica, makes us follow its new master.
    pub(super) fn follow_grandmaster(&mut self) {
        let Some(above) = self.master_of_my_master().filter(|_| !self.obeys_record()) else { return };
        let name = self.name(above);
        let text = format!("I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {name}");
        self.log(Level::Notice, text);
        self.follow(above);
    }

    pub(super) fn master_of_my_master(&self) -> Option<Key> {
        let above = self.members[self.members[self.me].master()?].master()?;
        (above != self.me).then_some(above)
    }

    /// Makes this node a replica of `master`, which leaves it without slots.
    pub(super) fn follow(&mut self, master: Key) {
        debug_assert!(master != self.me && self.members[self.me].slot_count == 0);
        let shard = self.members[master].shard;
        self.set_role(self.me, Role::Replica(Some(master)));
        let me = &mut self.members[self.me];
        me.migrate_to = false;
        if std::mem::replace(&mut me.shard, shard) != shard {
            self.table.close_all();
        }
        self.end_hand_over();
        self.election = Default::default();
        self.course.won = None;
        self.changed();
        self.follow_master();
    }

    /// Points replication at our master's current address.
    pub(super) fn follow_master(&mut self) {
        let Some(master) = self.members[self.me].master().map(|master| &self.members[master]) else { return };
        if master.has_address() && !self.is_changing_record() {
            let port = self.replication_port(master);
            self.out.push_back(Output::Follow { node: master.id, ip: master.ip.clone(), port });
            self.disk.following = true;
        }
    }

    /// The port at which a replica follows `master`. A master may lack the wanted kind of port. Its other one keeps the
    /// link's address, and the log then says what is wrong.
    pub(super) fn replication_port(&self, master: &Node) -> u16 {
        master.replication_port(self.config.tls_replication)
    }

    /// Takes over our master's slots, under an epoch that we already hold.
    pub(super) fn take_over(&mut self, was_elected: bool) {
        let Some(master) = self.members[self.me].master() else { return };
        self.note_victory(master, was_elected);
        let slots = self.members[master].slots.clone();
        self.set_master_role(self.me);
        self.assign(&slots, Some(self.me));
        self.inherit_open_slots();
        self.election = Default::default();
        self.end_hand_over();
    }
}
