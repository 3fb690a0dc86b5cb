//! The records that a node keeps, its promises about them (rule 2), and the notes by which both spread.
//!
//! Every note spreads the newest record. The [`Voter`] decides what is adopted and granted.
//!
//! A seat's random id is stored with its promise, and is lost with it. So a node may drop a record at any time, and does
//! when no shard needs it any more.

use std::collections::BTreeSet;
use std::sync::Arc;

use rand::RngExt;
use redoubt_insync::round::Voter;

use super::note::{Held, Note, Probe, ShardRecord, Verb};
use crate::id::NodeId;
use crate::members::{Key, MAX_NODES};
use crate::message::Body;
use crate::mistakes::{Mistake, Planted, planted_in_round};
use crate::{Cluster, Ms, Output};

/// The first pause before a note is repeated, and the longest while its shard has a set. It doubles in between.
const SPREAD_MS: (Ms, Ms) = (100, 10_000);
/// The delay after which the return of a node counts that has no part in our records, and at most could get a seat. The
/// choice of seats looks at all nodes, and so must not be repeated for each of them when a large cluster starts.
const OTHERS_MS: Ms = 50;
/// The time after which a record that no shard needs is dropped.
const UNNEEDED_MS: Ms = 60_000;

/// One shard's record, as this node keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Kept {
    /// The random part of this node's seat.
    pub seat: u64,
    /// This node confirms no record of a lower epoch.
    pub promised: u64,
    /// The epoch of the newest record that is known to have been told to its master.
    pub told: u64,
    /// The newest record that this node knows. It may never have reached a majority.
    pub record: Option<Arc<ShardRecord>>,
    /// The last appointment under which this node has outlasted its predecessors (`hush`), or 0.
    pub(super) outlasted: u64,
    /// The shard is ours, has gone on without this node, and has forgotten it (`given_up`).
    pub(super) is_given_up: bool,
    /// Our last attempt to connect to the port of the record's master, and when it began or ended.
    pub(super) probe: Option<(Probe, Ms)>,
    /// The epoch of the record whose master has asked, in its last note, to be replaced.
    pub(super) given_up: Option<u64>,
    /// Our last notes said that the record's master is gone.
    missed: bool,
    /// The time of the next notes, and the pause after them.
    spread: (Ms, Ms),
    unneeded_since: Option<Ms>,
}

/// The last note of another node about our own shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub at: Ms,
    pub seat: u64,
    /// The epoch in which the master of the peer's record was appointed.
    pub appointed: u64,
    pub misses_master: bool,
    pub resigns: bool,
    pub leaves: bool,
    pub loads: bool,
    pub probe: Option<Probe>,
    pub held: Option<Held>,
}

impl Kept {
    pub(super) fn stored(seat: u64, promised: u64, told: u64, record: Option<Arc<ShardRecord>>) -> Kept {
        Kept { seat, promised, told, record, ..Kept::default() }
    }

    pub fn epoch(&self) -> u64 {
        self.record.as_ref().map_or(0, |record| record.epoch)
    }

    /// This node as a voter on the record.
    pub(super) fn as_voter(&self, planted: Planted) -> Voter<'_, ShardRecord> {
        Voter { promised: self.promised, record: self.record.as_deref(), planted: planted_in_round(planted) }
    }

    /// The record, unless the set has ended. A record that turns the set off ends it once its master was told.
    pub fn in_force(&self) -> Option<&Arc<ShardRecord>> {
        self.record.as_ref().filter(|record| record.settings.is_on() || self.told < record.epoch)
    }

    /// The record that has ended the set.
    pub(super) fn ended(&self) -> Option<&Arc<ShardRecord>> {
        self.record.as_ref().filter(|_| self.in_force().is_none())
    }

    pub(super) fn spread_now(&mut self) {
        self.spread = (0, 0);
    }
}

impl Cluster {
    /// Our entry for a shard, created if there is none.
    pub(super) fn keep(&mut self, shard: NodeId) -> &mut Kept {
        self.insync.kept.entry(shard).or_insert_with(|| Kept { seat: self.rng.random(), ..Kept::default() })
    }

    pub(super) fn promise(&mut self, shard: NodeId, epoch: u64) {
        let kept = self.keep(shard);
        kept.promised = kept.promised.max(epoch);
        self.insync.disk.dirty = true;
    }

    /// Stores a record, if it is newer than ours.
    pub(super) fn keep_record(&mut self, shard: NodeId, record: &Arc<ShardRecord>) {
        let (is_own, planted) = (shard == self.shard(), self.planted);
        let kept = self.keep(shard);
        if kept.as_voter(planted).adopts(record) {
            kept.record = Some(record.clone());
            if is_own {
                kept.spread_now();
                // Our claim, our routing and the cluster's state depend on the record.
                (self.map.dirty, self.state.dirty) = (true, true);
            }
            self.promise(shard, record.epoch);
        }
    }

    pub(super) fn note_told(&mut self, shard: NodeId, epoch: u64) {
        let kept = self.keep(shard);
        let was_in_force = kept.in_force().is_some();
        kept.told = kept.told.max(epoch);
        // Only the end of a set has to be stored: nobody may be left to repeat it.
        self.insync.disk.dirty |= was_in_force && kept.in_force().is_none();
    }

    /// Handles a member's note.
    pub(crate) fn take_note(&mut self, sender: Key, note: &Note) {
        self.heed_warning(sender, note);
        let names_us = note.record.as_ref().is_some_and(|record| record.seated().any(|id| id == self.id()));
        let concerns_us =
            note.shard == self.shard() || names_us || matches!(note.verb, Verb::Vote | Verb::Write);
        let is_known = self.insync.kept.contains_key(&note.shard);
        let is_kept = is_known || (concerns_us && self.insync.kept.len() < MAX_NODES);
        if note.to != self.id() || !is_kept {
            return;
        }
        self.insync.dirty = true;
        self.hear(sender, note);
        self.probe_if_asked(sender, note);
        self.heed_silent_replicas(sender, note);
        let me = &self.members[self.me];
        let trusts_as_master = me.master() == Some(sender) && !me.standing.master_forgot;
        let may_begin = note.shard != self.shard() || trusts_as_master;
        let planted = self.planted;
        let own = self.keep(note.shard).as_voter(planted);
        let grants = match (note.verb, &note.record) {
            (Verb::Yes | Verb::No, _) => {
                let seat = (note.verb == Verb::Yes).then_some(note.seat);
                return self.insync.own.leader.count_answer(note.step, self.members[sender].id, seat);
            }
            (Verb::Vote, _) => own.votes_in(note.epoch),
            (Verb::Write, Some(record)) => own.confirms(record) && (may_begin || !record.is_first),
            _ => false,
        };
        if grants {
            self.promise(note.shard, note.epoch);
            self.grant(self.members[sender].id, note.shard, note.step);
        } else {
            self.send_note(sender, note.shard, Verb::No, note.step);
        }
    }

    fn hear(&mut self, sender: Key, note: &Note) {
        let is_second_hand =
            || note.record.as_ref().is_some_and(|record| record.master.addr != Some(self.members[sender].id));
        if !(self.planted.is(Mistake::VoteWithoutRecord) && is_second_hand()) {
            note.record.iter().for_each(|record| self.keep_record(note.shard, record));
            self.note_told(note.shard, note.told);
        }
        if let Some(record) =
            note.record.as_ref().filter(|record| record.master.addr == Some(self.members[sender].id))
        {
            self.keep(note.shard).given_up = note.misses_master.then_some(record.epoch);
        }
        if note.shard == self.shard() {
            let own = &mut self.insync.own;
            own.promised_elsewhere = own.promised_elsewhere.max(note.promised);
            let Note { seat, misses_master, resigns, leaves, loads, probe, held, .. } = *note;
            let appointed = note.record.as_ref().map_or(0, |record| record.appointed);
            let peer =
                Peer { at: self.now.ms, seat, appointed, misses_master, resigns, leaves, loads, probe, held };
            own.peers.insert(self.members[sender].id, peer);
        }
    }

    /// Sends our state for a shard to a node that reads notes.
    pub(super) fn send_note(&mut self, to: Key, shard: NodeId, verb: Verb, step: u64) {
        let node = &self.members[to];
        let conn = node.reachable().filter(|_| node.insync.speaks && to != self.me);
        let Some((conn, note)) = conn.zip(self.note_for(node.id, shard, verb, step)) else { return };
        self.send(conn, Body::InSync(Box::new(note)));
    }

    /// A note with our state for a shard, if we keep its record.
    pub(super) fn note_for(&self, to: NodeId, shard: NodeId, verb: Verb, step: u64) -> Option<Note> {
        let kept = self.insync.kept.get(&shard)?;
        let is_own = shard == self.shard();
        let (leader, scene) = (&self.insync.own.leader, self.scene());
        let me = self.summary().filter(|_| is_own);
        Some(Note {
            verb,
            to,
            is_to_stranger: false,
            shard,
            step,
            epoch: if is_own { leader.leads().unwrap_or(0) } else { 0 },
            seat: kept.seat,
            promised: kept.promised.max(me.map_or(0, |me| me.promised)),
            told: kept.told,
            misses_master: kept.in_force().is_some_and(|record| leader.misses_master(&scene, shard, record)),
            silent_replicas: kept.in_force().map(|record| self.silent_replicas(record)).unwrap_or_default(),
            resigns: self.insync.resigns,
            leaves: self.is_leaving(),
            loads: self.state.loading,
            asks_probe: is_own && leader.asks_probe(),
            probe: kept.probe.map(|(probe, _)| probe),
            held: me.map(|me| scene.held(me)),
            record: kept.record.clone(),
        })
    }

    /// Sends the notes that are due, and drops the records that have long been unneeded.
    pub(super) fn spread_records(&mut self) {
        let now = self.now.ms;
        for shard in self.insync.kept.keys().copied().collect::<Vec<_>>() {
            let record = self.insync.kept[&shard].in_force();
            let gone_at = record.map_or(Ms::MAX, |record| {
                self.insync.own.leader.master_is_gone_at(&self.scene(), shard, record)
            });
            self.tend_records_at(gone_at);
            let misses = gone_at <= now;
            let is_our_set = shard == self.shard() && self.has_set();
            let is_lively = misses || self.insync.resigns || is_our_set;
            let kept = self.keep(shard);
            if std::mem::replace(&mut kept.missed, misses) != misses {
                kept.spread_now();
            }
            let (at, pause) = kept.spread;
            if now < at {
                self.tend_records_at(at);
                continue;
            }
            let is_fresh = pause == 0 && shard == self.shard();
            let pause =
                if is_lively || is_fresh { (2 * pause).clamp(SPREAD_MS.0, SPREAD_MS.1) } else { UNNEEDED_MS };
            self.tend_records_at(now + pause);
            let is_needed = self.is_needed(shard);
            let kept = self.keep(shard);
            kept.spread = (now + pause, pause);
            kept.unneeded_since = (!is_needed).then(|| kept.unneeded_since.unwrap_or(now));
            if kept.unneeded_since.is_some_and(|since| now >= since + UNNEEDED_MS) {
                self.insync.kept.remove(&shard);
                (self.insync.disk.dirty, self.insync.dirty) = (true, true);
                continue;
            }
            for key in self.audience(shard) {
                self.send_note(key, shard, Verb::Hear, 0);
            }
        }
    }

    fn is_needed(&self, shard: NodeId) -> bool {
        let kept = &self.insync.kept[&shard];
        let counts =
            |record: &Arc<ShardRecord>| kept.told < record.epoch || record.seated().any(|id| id == self.id());
        let is_voter =
            kept.record.as_ref().is_some_and(counts) && self.scene().nodes_of(shard).next().is_some();
        shard == self.shard() || is_voter
    }

    /// The nodes that get our notes about a shard: its own nodes, and from those also the seats.
    fn audience(&self, shard: NodeId) -> BTreeSet<Key> {
        let (kept, is_own) = (&self.insync.kept[&shard], shard == self.shard());
        let Some(record) = &kept.record else {
            // A node that has lost the record does not know its seats.
            if !is_own || !self.has_set() {
                return BTreeSet::new();
            }
            return self.members.keys().into_iter().collect();
        };
        let named =
            record.holders().filter_map(|holder| holder.addr).chain(record.seated().filter(|_| is_own));
        named.filter_map(|id| self.members.find(&id)).chain(self.scene().nodes_of(shard)).collect()
    }

    /// Repeats our notes for a node that may have missed them, because it has just connected or changed its marks.
    pub(crate) fn node_is_back(&mut self, key: Key) {
        let (node, own) = (&self.members[key], self.shard());
        for (shard, kept) in &mut self.insync.kept {
            let is_seated =
                || kept.record.as_ref().is_none_or(|record| record.seated().any(|id| id == node.id));
            let needs_our_note = if *shard == own {
                node.shard == own || is_seated()
            } else {
                node.shard == *shard && kept.missed
            };
            if needs_our_note {
                kept.spread_now();
            }
        }
        let is_seat = self.record().is_some_and(|record| record.seated().any(|id| id == node.id));
        let has_a_part = is_seat || node.shard == own || self.insync.kept.contains_key(&node.shard);
        if self.insync.marks.speaks && self.own_kept().is_some() && !has_a_part {
            self.tend_records_at(self.now.ms + OTHERS_MS);
        } else {
            self.insync.dirty |= self.insync.marks.speaks || node.insync.speaks;
        }
    }

    /// Connects to the port of a record's master, if its `note` asks for that and we have no recent result.
    fn probe_if_asked(&mut self, sender: Key, note: &Note) {
        let (now, master) = (self.now.ms, &self.members[sender]);
        let (ip, port) = (master.ip.clone(), self.replication_port(master));
        let record = note.record.as_ref().filter(|record| record.master.addr == Some(master.id));
        let Some(timeout_ms) = record.map(|record| record.ack_timeout_ms) else { return };
        let kept = self.keep(note.shard);
        kept.probe
            .take_if(|(probe, at)| *probe != Probe::Trying && (!note.asks_probe || now > *at + timeout_ms));
        if note.asks_probe && kept.probe.is_none() && !ip.is_empty() {
            kept.probe = Some((Probe::Trying, now));
            self.out.push_back(Output::Probe { shard: note.shard, ip, port, timeout_ms });
        }
    }

    /// Tells a shard's master how the attempt to connect to its port has ended.
    pub(crate) fn probed(&mut self, shard: NodeId, has_connected: bool) {
        let Some(kept) = self.insync.kept.get_mut(&shard) else { return };
        kept.probe = Some((if has_connected { Probe::Connected } else { Probe::Failed }, self.now.ms));
        kept.spread_now();
        self.insync.dirty = true;
    }
}
