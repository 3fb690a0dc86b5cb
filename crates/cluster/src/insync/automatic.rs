//! The beginning of a shard's automatic set, and the acts of an operator that end it (rule 15).
//!
//! A master that could have a set gets the wish for one, and goes on like any other that has asked. The end needs no votes, since
//! commands such as CLUSTER SETSLOT take effect at once: the node stores a record that is off, in an epoch that leaps ahead, and
//! the notes spread it. The shard's nodes then obey the bus again.

use std::sync::Arc;

use redoubt_history::Event;
use redoubt_insync::record::{EPOCHS_WITHOUT_MAJORITY, Holder, Record, Seat};
use redoubt_insync::{Ending, FEWEST_VOTERS, Order, Settings, State, Step, Wish};

use super::keeper::Kept;
use super::note::{Note, ShardRecord, Verb, node_of};
use super::{Duty, Mode, shard_number};
use crate::id::NodeId;
use crate::members::{Key, Node};
use crate::message::Body;
use crate::mistakes::Mistake;
use crate::{Cluster, Level, Ms, Output};

/// The time after an open slot in which no set begins. A tool that moves slots opens one after the other.
const AFTER_OPEN_SLOT_MS: Ms = 60_000;
/// The interval at which a master that lacks its set looks whether it could have one.
const LOOK_MS: Ms = 500;
/// The time for which a voter's farewell explains the lack of a majority. Later, the voters may be back and out of our reach.
const FAREWELL_MS: Ms = 5000;

impl Cluster {
    /// Whether the record of this node's shard is that of an automatic set in force.
    pub(crate) fn has_automatic_set(&self) -> bool {
        self.record().is_some_and(|record| record.settings.is_automatic)
    }

    /// Ends the set if an operator's act calls for that, and wishes for one where it can begin.
    pub(super) fn tend_automatic_set(&mut self) {
        if !self.table.migrating.is_empty() || !self.table.importing.is_empty() {
            self.insync.open_slot_at = Some(self.now.ms);
        } else if self.has_automatic_set() && !self.members[self.me].is_master() {
            // Another master has begun the set anew, and this node must not end it when it takes over.
            self.insync.open_slot_at = None;
        }
        self.follow_engine_to_end();
        if let Some(why) = self.reason_to_end() {
            self.end_automatic_set(why);
        }
        let Some(me) = self.summary().filter(|me| me.is_automatic && !me.terms.settings.is_on()) else {
            return;
        };
        let (set, is_waiting) = ([me.copy].into_iter().collect(), me.state == State::Waiting);
        self.sort_out_shard();
        let wish = match self.check_automatic_start() {
            Ok(()) => Some(Wish { set, settings: Settings::AUTOMATIC }),
            // A record that is off releases a master that has found its file damaged.
            Err(_) => is_waiting.then_some(Wish { set, settings: Settings::default() }),
        };
        if wish.is_none() && self.has_reason_for_set() {
            self.tend_records_at(self.now.ms + LOOK_MS);
        }
        if let Some(me) = &mut self.insync.summary {
            me.wish = wish;
        }
    }

    /// Finishes a takeover that has moved no slots, since a first record needs all nodes of the shard to follow one master. The shard
    /// had none, or an operator has given the replaced master others meanwhile. That master founds a shard of its own.
    fn sort_out_shard(&mut self) {
        if self.has_set() {
            return;
        }
        let above = self.master_of_my_master().map(|key| &self.members[key]);
        if above.is_some_and(|node| node.is_master() && node.shard == self.shard()) {
            self.follow_grandmaster();
        }
        if self.members[self.me].is_master()
            && self.members.successors_of(self.me).any(Node::is_up)
            && !(self.is_in_doubt() || self.scene().is_migrating())
        {
            self.members[self.me].shard = NodeId::random(&mut self.rng);
            self.log(
                Level::Notice,
                "This master begins a new shard, since another master has taken over in its own".into(),
            );
            self.insync.dirty = true;
            self.changed();
        }
    }

    /// Whether this master has a replica that may join a set, or needs one so that slots can move between it and other shards.
    fn has_reason_for_set(&self) -> bool {
        let may_join = self.members.replicas_of(self.me).any(|(_, node)| !node.insync.is_barred);
        let has_set = |node: &Node| node.insync.mode == Mode::On && node.shard != self.shard();
        self.members[self.me].is_master()
            && (may_join
                || (!self.has_only_barred_replicas() && self.members.iter().any(|(_, node)| has_set(node))))
    }

    /// Whether a replica could take over in a usual election, and none could under a set.
    fn has_only_barred_replicas(&self) -> bool {
        let replicas = || self.members.replicas_of(self.me).map(|(_, node)| node);
        let is_barred = |node: &Node| {
            node.insync.is_barred || (!node.is_up() && self.planted.is(Mistake::EndsForAbsentReplica))
        };
        replicas().all(is_barred) && replicas().any(|node| !node.no_failover)
    }

    /// Checks that this master, which would take an automatic set, can have one.
    pub(super) fn check_automatic_start(&self) -> Result<(), String> {
        let scene = self.scene();
        let others = || self.members.iter().filter(|(key, node)| *key != self.me && !node.handshake);
        let up = || others().filter(|(_, node)| node.is_up() && node.reachable().is_some());
        let is_missing =
            |key: &Key| !self.members[*key].is_up() || self.members[*key].master() != Some(self.me);
        let opened_at = self.insync.open_slot_at.filter(|at| self.now.ms < at + AFTER_OPEN_SLOT_MS);
        if !self.has_reason_for_set() {
            Err("no replica may join a set. That takes one that is read-only, and has neither cluster-replica-no-failover yes nor target-sync-replicas 0".into())
        } else if let Some((key, _)) = up().find(|(_, node)| node.is_foreign) {
            Err(format!(
                "{} runs Redis, Valkey or an older Redoubt. Replace it by this release",
                scene.node_name(key)
            ))
        } else if up().count() + 1 < FEWEST_VOTERS {
            Err(format!("a set needs {FEWEST_VOTERS} nodes as its voters. Add nodes to the cluster"))
        } else if let Some(key) = scene.nodes_of(self.shard()).find(is_missing) {
            let name = scene.node_name(key);
            Err(format!(
                "a first record needs every node of the shard, and {name} does not follow this master. Start it, or remove it"
            ))
        } else if opened_at.is_some() || scene.is_migrating() {
            Err("slots of this shard are moving, or have moved key by key within the last minute".into())
        } else if scene.is_in_doubt || scene.is_leaving || scene.is_loading {
            Err("this master is starting or stopping, or was cut off".into())
        } else {
            Ok(())
        }
    }

    /// The operator's act, if any, for which this node has to end its shard's set.
    fn reason_to_end(&self) -> Option<Ending> {
        let record = self.record().filter(|record| record.settings.is_automatic)?;
        let is_foreign = |id| self.members.find(&id).is_some_and(|key| self.members[key].is_foreign);
        if record.master.addr.is_some_and(is_foreign) {
            return Some(Ending::ForeignNodes);
        }
        if record.master.addr != Some(self.id()) || self.table.defended.is_some() {
            return None;
        }
        let has_foreign_node = self.scene().nodes_of(self.shard()).any(|key| self.members[key].is_foreign);
        if self.has_lost_its_voters(record) {
            let was_taken_over = |id| self.members.find(&id).is_some_and(|key| self.was_taken_over(key));
            Some(if record.seated().any(was_taken_over) { Ending::Takeover } else { Ending::VotersLeft })
        } else if self.summary()?.state != State::Serving {
            // A master that has stalled may have been replaced.
            None
        } else if self.insync.open_slot_at.is_some_and(|at| self.now.ms < at + AFTER_OPEN_SLOT_MS) {
            Some(Ending::OpenSlot)
        } else if has_foreign_node || self.has_only_barred_replicas() {
            Some(Ending::ForeignNodes)
        } else {
            record.seated().any(is_foreign).then_some(Ending::ForeignVoter)
        }
    }

    /// Whether a node is down, and an operator has ended its shard's set to put another in its place.
    fn was_taken_over(&self, key: Key) -> bool {
        let node = &self.members[key];
        let end = self.insync.kept.get(&node.shard).and_then(Kept::ended);
        !node.is_up() && !node.is_voter() && end.is_some_and(|end| end.master.addr != Some(node.id))
    }

    /// Whether an operator has forgotten or replaced so many of a record's voters that it can never change, or has just stopped or reset so many
    /// that this master cannot get the record that it needs.
    fn has_lost_its_voters(&self, record: &ShardRecord) -> bool {
        let peers = &self.insync.own.peers;
        let has_just_left = peers.values().any(|peer| peer.leaves && self.now.ms < peer.at + FAREWELL_MS);
        let needs_record =
            self.summary().is_some_and(|me| me.is_told() && me.wish.is_some()) && !self.is_leaving();
        let stays = |seat: &&Seat| {
            let Some(key) = node_of(seat).and_then(|id| self.members.find(&id)) else { return false };
            let has_left = has_just_left && peers.get(&self.members[key].id).is_some_and(|peer| peer.leaves);
            let is_absent = self.planted.is(Mistake::EndsForAbsentVoters) && !self.scene().is_in_reach(key);
            !(self.was_taken_over(key) || (needs_record && (has_left || is_absent)))
        };
        !record.is_majority(&record.seats.iter().chain(&record.former_seats).filter(stays).cloned().collect())
    }

    /// Ends the automatic set of this node's shard, if it has one.
    pub(crate) fn end_automatic_set(&mut self, why: Ending) {
        let Some(kept) = self.own_kept().filter(|_| self.has_automatic_set()) else { return };
        let me = self.summary().map(|me| (me.copy, me.promised));
        let known = kept.promised.max(kept.told).max(self.insync.own.promised_elsewhere);
        let epoch = known.max(me.map_or(0, |(_, promised)| promised)) + EPOCHS_WITHOUT_MAJORITY;
        if let Some((copy, _)) = me {
            self.assign_duty(Duty::Obey(Order { epoch, copy, step: Step::End(why) }));
        }
        self.keep_end(epoch);
        self.out.push_back(Output::Record(Event::SetEnded {
            master: self.id().to_string(),
            reason: why.to_string(),
        }));
    }

    /// Takes over an end that only the engine knows of, as after a crash in the middle of [`Cluster::end_automatic_set`].
    fn follow_engine_to_end(&mut self) {
        let Some((me, record)) = self.summary().zip(self.record()) else { return };
        let is_off = !me.terms.settings.is_on() && me.terms.shard == shard_number(self.shard());
        if record.settings.is_automatic && is_off && me.terms.epoch > record.epoch {
            self.keep_end(me.terms.epoch);
        }
    }

    /// Stores the record that ends the set in `epoch`, as one that is in force.
    fn keep_end(&mut self, epoch: u64) {
        let Some(last) = self.record() else { return };
        let master = Holder { addr: Some(self.id()), ..last.master.clone() };
        let set = Record { epoch, settings: Settings::default(), master, ..last.set.clone() };
        let (end, shard) =
            (Arc::new(ShardRecord { set, slots: last.slots.clone(), is_first: false }), self.shard());
        self.keep_record(shard, &end);
        self.note_told(shard, epoch);
        self.update_marks();
        self.insync.dirty = true;
    }

    /// Notes that an operator moves a slot of this master key by key, which no set can protect.
    pub(crate) fn note_open_slot(&mut self) {
        self.insync.open_slot_at = Some(self.now.ms);
        self.end_automatic_set(Ending::OpenSlot);
    }

    /// Handles the request of a replica outside of the automatic set to take over. Returns whether it joins first, and then asks again.
    pub(crate) fn admits_successor_first(&mut self, replica: Key) -> bool {
        let node = &self.members[replica];
        let Some(me) = self.summary().filter(|me| me.state == State::Serving) else { return false };
        if !self.has_automatic_set() || node.insync.is_member {
            return false;
        }
        if node.insync.is_barred || node.standing.may_differ {
            self.end_automatic_set(Ending::Failover);
            return false;
        }
        self.assign_duty(Duty::Obey(Order { epoch: me.terms.epoch, copy: me.copy, step: Step::Widen }));
        true
    }

    /// Has the notes about automatic sets sent now, since they say whether this node is stopping.
    pub(crate) fn spread_automatic_records(&mut self) {
        for kept in self.insync.kept.values_mut() {
            if kept.in_force().is_some_and(|record| record.settings.is_automatic) {
                kept.spread_now();
                self.insync.dirty = true;
            }
        }
    }

    /// Tells the masters of the automatic sets that we keep that this node leaves its cluster, and their voters.
    pub(crate) fn say_farewell(&mut self) {
        let automatic = self.insync.kept.iter().filter_map(|(shard, kept)| {
            let record = kept.in_force().filter(|record| record.settings.is_automatic)?;
            Some((*shard, record.master.addr?))
        });
        for (shard, master) in Vec::from_iter(automatic) {
            let conn = self
                .members
                .find(&master)
                .filter(|key| *key != self.me)
                .and_then(|key| self.members[key].reachable());
            if let Some((conn, note)) = conn.zip(self.note_for(master, shard, Verb::No, 0)) {
                self.send(conn, Body::InSync(Box::new(Note { leaves: true, resigns: true, ..note })));
            }
        }
    }
}
