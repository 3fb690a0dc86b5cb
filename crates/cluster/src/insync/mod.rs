//! The in-sync set of a shard. [`redoubt_insync`] has the rules and a node's part; this module takes the Sentinels'.
//!
//! **The record decides which node serves a shard's data, and which slots those are. The bus only tells clients.** The
//! usual election cannot carry the record: its voters are whoever owns slots now, so two majorities need not share a node
//! that remembers. Nor can `configEpoch` number records, since it also rises without a vote.
//!
//! Three or five *seats* keep a shard's record. They are nodes of any shard and role. The leader of a change is always
//! the node that the new record names as its master, so it gives the orders of rule 5 to its own engine:
//!
//! ```text
//! plan      the record differs from what this node knows     leader/plan.rs
//! vote      VOTE to the seats                                each answer brings the seat's record, and the plan is made again
//! ask       Duty::Obey(ask)                                  unless this master serves the newest record
//! write     WRITE to the seats                               until a majority has it on disk
//! tell      Duty::Obey(tell)                                 and a new master claims the record's slots under a new configEpoch
//! ```
//!
//! While a record is in force:
//!
//! - **Roles follow the record alone.** No node of the shard takes over or follows another because of a claim on the bus.
//! - **The master claims only slots that the record lists, and loses none to a claim.** It outbids a claim after a new
//!   record has shown that it is still the master. A migration gives slots away, and ends when the record shows that.
//! - **Failure is judged by a majority of the seats**, so a cluster of one shard fails over too.
//!
//! A first record needs every node of the shard, because each has to stop taking part in usual elections.
//!
//! The `Leader` takes these steps, and `drive` joins it to the bus. `note` has the messages, `keeper` a node's records and
//! promises, and `file` their stored form. `roles` makes the bus follow the record, `given_up` stops nodes that a recovery has
//! left behind, `silent_host` notices a dead host, `automatic` begins and ends automatic sets, `commands` guards the operator's commands, and
//! `show` explains.

mod automatic;
mod commands;
mod drive;
mod file;
mod given_up;
mod keeper;
mod leader;
mod note;
mod roles;
mod show;
mod silent_host;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use file::Records;
use keeper::Kept;
use leader::Leader;
pub(crate) use note::node_of;
pub use note::{Marks, Mode, Note, ShardRecord};
#[cfg(test)]
pub(crate) use note::{Verb, tests::sample as sample_note};
use redoubt_insync::{Order, Settings, State, Summary};

use crate::id::NodeId;
use crate::manual_failover::HandOver;
use crate::members::Key;
use crate::state::AFTER_START_MS;
use crate::{Cluster, Ms, Now, Output};

/// The standing of a new master's data. Those from outside of the set may have keys of other shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    /// The node has all that the set has acknowledged.
    Member,
    /// The node may lack writes, and goes on after a power cut or on an operator's order.
    Outsider,
    /// The same at a site that stood by, and now takes over.
    Standby,
}

/// An action for the engine, on its part in the in-sync set.
#[derive(Clone, Debug, PartialEq)]
pub enum Duty {
    /// Pass the order to `Member::obey`. After an accepted `Ask` the node is a master.
    Obey(Order),
    /// The next order begins a new term as the master: migrations start again from their records.
    BeginTerm(Successor),
    /// Call `Member::learn_record`.
    Learn {
        /// The record's epoch.
        epoch: u64,
        /// The record's settings.
        settings: Settings,
    },
}

/// A node's state for the in-sync sets: that of its own shard, and those for which it has a seat.
#[derive(Debug, Default)]
pub(crate) struct InSync {
    /// The records that this node keeps, by shard.
    pub kept: BTreeMap<NodeId, Kept>,
    /// The engine's last report; `None` before the first, and while the node exits.
    pub summary: Option<Summary>,
    /// The marks in this node's messages.
    pub marks: Marks,
    own: Own,
    disk: file::Disk,
    /// Some member has an in-sync set, or wants one.
    is_invited: bool,
    /// An operator wants this node's seats moved to other nodes.
    resigns: bool,
    /// The offset of the data that this replica has loaded from its files, until it follows its master.
    loaded_offset: u64,
    /// The last time at which this master had a slot that moves key by key.
    open_slot_at: Option<Ms>,
    /// The node has to look at its records again.
    pub dirty: bool,
    due: Ms,
}

/// The part of the state that concerns the node's own shard, and ends when it leaves that.
#[derive(Debug, Default)]
struct Own {
    shard: Option<NodeId>,
    /// The last word of each other node about this shard.
    peers: BTreeMap<NodeId, keeper::Peer>,
    /// The highest epoch that any of them has promised.
    promised_elsewhere: u64,
    leader: Leader,
    /// This master's appointment, and the time at which it will have outlasted its predecessors.
    outlasts: Option<(u64, Ms)>,
    /// The epoch in which the master that we follow was appointed.
    followed: u64,
    /// The time at which this master heard that another one has ended the set.
    heard_end_at: Option<Ms>,
    contest: roles::Contest,
    /// The earliest time for the next order to yield.
    yield_at: Ms,
}

/// The number by which the terms of a record name its shard. It is never 0.
pub(crate) fn shard_number(shard: NodeId) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    shard.as_bytes().iter().fold(0xcbf2_9ce4_8422_2325, mix) | 1
}

impl Cluster {
    /// Passes on the engine's part in the in-sync set, whenever it changes; `None` while the node exits.
    pub fn set_summary(&mut self, now: Now, summary: Option<Summary>) {
        self.look_at_clock(now);
        self.insync.summary = summary;
        self.state.dirty = true;
        self.note_own_data();
        self.finish();
    }

    /// Sets the offset of the data that this replica has loaded from its files, or 0 once it follows its master. The bus
    /// announces offset 0 for such data, since they may be of another history than the master's.
    pub fn set_loaded_offset(&mut self, now: Now, offset: u64) {
        self.look_at_clock(now);
        self.insync.loaded_offset = offset;
        self.note_own_data();
        self.finish();
    }

    /// Has our shard told that the state of this node's data has changed.
    pub(crate) fn note_own_data(&mut self) {
        self.insync.dirty = true;
        if let Some(kept) = self.insync.kept.get_mut(&self.members[self.me].shard) {
            kept.spread_now();
        }
    }

    /// Whether only a record may change the roles and the slots of this node's shard.
    pub(crate) fn has_set(&self) -> bool {
        self.insync.marks.mode == Mode::On
    }

    /// Whether this node is the master by a record, and its engine was told so.
    pub(crate) fn serves_set(&self) -> bool {
        self.insync.own.leader.serves_set(self.summary())
    }

    /// Whether this node is about to write a record, or has written one that it was not told yet.
    pub(crate) fn is_changing_record(&self) -> bool {
        self.insync.own.leader.drafts().is_some()
    }

    /// Whether the record that this node is about to write recovers from a power cut.
    #[cfg(test)]
    pub(crate) fn is_recovering(&self) -> bool {
        self.insync.own.leader.drafts() == Some(leader::Purpose::Replace(redoubt_history::Cause::PowerCut))
    }

    /// The other node by whose record the set of this node's shard is over, if there is one.
    pub(crate) fn other_that_ended_set(&self) -> Option<NodeId> {
        let ender = self.own_kept()?.ended()?.master.addr?;
        (!self.has_set() && ender != self.id()).then_some(ender)
    }

    /// The newest record of this node's shard, if it is in force.
    pub(crate) fn record(&self) -> Option<&Arc<ShardRecord>> {
        self.own_kept()?.in_force()
    }

    fn own_kept(&self) -> Option<&Kept> {
        self.insync.kept.get(&self.shard())
    }

    /// The engine's report, unless it dates from another shard.
    fn summary(&self) -> Option<&Summary> {
        let is_ours =
            |me: &&Summary| !me.terms.settings.is_on() || me.terms.shard == shard_number(self.shard());
        self.insync.summary.as_ref().filter(is_ours)
    }

    /// Notes the marks in a member's message.
    pub(crate) fn note_marks(&mut self, sender: Key, mut marks: Marks) {
        // An older message may come later, over the other connection. Only a new process can stop reading notes.
        marks.speaks |= self.members[sender].insync.speaks;
        let is_foreign = !marks.knows_automatic;
        self.insync.dirty |= std::mem::replace(&mut self.members[sender].is_foreign, is_foreign)
            != is_foreign
            && self.has_automatic_set();
        if std::mem::replace(&mut self.members[sender].insync, marks) != marks {
            let invites = |mode| matches!(mode, Mode::Wanted | Mode::On);
            self.insync.is_invited = self.members.iter().any(|(_, node)| invites(node.insync.mode));
            self.node_is_back(sender);
        }
    }

    /// Takes the steps that are due for all records.
    pub(crate) fn tend_records(&mut self) {
        if self.insync.own.shard != Some(self.shard()) {
            self.insync.own = Own { shard: Some(self.shard()), ..Own::default() };
            self.insync.dirty = true;
        }
        let may_have_work =
            self.state.dirty || self.hand_over != HandOver::None || self.insync.due <= self.now.ms;
        let may_begin = self.summary().is_some_and(|me| me.is_automatic);
        let is_involved = may_have_work && (self.insync.marks.speaks || may_begin);
        if std::mem::take(&mut self.insync.dirty) || is_involved {
            self.insync.due = Ms::MAX;
            self.tend_automatic_set();
            self.take_summary();
            self.update_marks();
            self.change_record();
            self.note_outlasting();
            self.follow_record();
            self.yield_if_due();
            self.update_marks();
            self.spread_records();
            self.write_records_if_due();
        }
        if self.insync.marks.speaks || may_begin {
            self.wake_at(self.insync.due);
        }
    }

    /// Has the records looked at again at `at`, unless that time has passed.
    fn tend_records_at(&mut self, at: Ms) {
        if at > self.now.ms {
            self.insync.due = self.insync.due.min(at);
        }
    }

    /// Learns from the engine which record was told, and tells it of a beginning or an end of the set that it has missed.
    fn take_summary(&mut self) {
        let Some(Summary { terms, wish, .. }) = self.summary() else { return };
        let (terms, shard) = (*terms, self.shard());
        if !terms.settings.is_on() && wish.is_none() && self.own_kept().is_none() {
            return;
        }
        self.keep(shard);
        if terms.shard == shard_number(shard) {
            self.note_told(shard, terms.epoch);
        }
        // A master that has lost both files about its set hears of it only from other nodes.
        let told = self.keep(shard).told;
        if let Some(record) = self.record().filter(|record| !record.is_first || told >= record.epoch)
            && self.members[self.me].is_master()
            && record.settings.is_on()
            && record.epoch > terms.epoch
            && self.summary().is_some_and(|me| me.state == State::Off && me.copy != record.master.copy)
        {
            self.assign_duty(Duty::Learn { epoch: record.epoch, settings: record.settings });
        }
        let end = self.own_kept().and_then(Kept::ended).cloned();
        let Some(end) = end.filter(|end| terms.settings.is_on() && end.epoch > terms.epoch) else {
            return self.insync.own.heard_end_at = None;
        };
        // A master that was replaced has ignored the claims on its slots so far. It must hear them before it serves.
        if self.members[self.me].is_master() && end.master.addr != Some(self.id()) {
            let since = *self.insync.own.heard_end_at.get_or_insert(self.now.ms);
            let until = since + self.config.node_timeout_ms.max(AFTER_START_MS);
            if self.now.ms < until {
                return self.tend_records_at(until);
            }
        }
        self.assign_duty(Duty::Learn { epoch: end.epoch, settings: end.settings });
    }

    fn update_marks(&mut self) {
        let (me, ended) = (self.summary(), self.own_kept().and_then(Kept::ended));
        let knows_set = me.is_some_and(|me| {
            me.terms.settings.is_on() && ended.is_none_or(|end| end.epoch < me.terms.epoch)
        });
        let mode = match ended {
            _ if knows_set || self.record().is_some() => Mode::On,
            _ if me.is_some_and(|me| me.wish.is_some()) => Mode::Wanted,
            Some(_) => Mode::Ended,
            None => Mode::Off,
        };
        let marks = Marks {
            mode,
            speaks: self.insync.is_invited || !self.insync.kept.is_empty(),
            is_member: me.zip(self.record()).is_some_and(|(me, record)| record.has(me.copy)),
            is_automatic: self.has_automatic_set(),
            ..Marks::default()
        };
        let before = std::mem::replace(&mut self.insync.marks, marks);
        if mode != Mode::On {
            self.insync.own.leader.appointed = 0;
        }
        if (before.mode, before.speaks) != (mode, marks.speaks) {
            self.state.dirty = true;
            self.announce();
        } else if before.is_member != marks.is_member && self.watch.is_sparse {
            // The spares of all shards work out from this which of them migrates.
            self.announce();
        }
        if marks.is_automatic && marks.is_member && !before.is_member {
            self.ask_for_hand_over();
        }
    }

    /// The marks for the header of a message.
    pub(crate) fn marks_for_header(&self) -> Marks {
        let is_barred = self.insync.summary.as_ref().is_some_and(|me| me.is_barred);
        Marks { knows_automatic: true, is_barred, ..self.insync.marks }
    }

    fn assign_duty(&mut self, duty: Duty) {
        self.out.push_back(Output::InSync(duty));
    }
}
