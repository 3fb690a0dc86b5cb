//! A small model of data and replication, as the node's own replication behaves towards the bus.
//!
//! A master that serves writes a key at each tick. A replica connects to the address that the bus gave it, makes sure who answers
//! there, and then has its master's data at each tick. If the real [`decide`] has it wait for a failover, it keeps its own, and tells the
//! bus so. The model has no timeout for that hold: an election has to end it.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::RngExt;
use redoubt_insync::replace::{Bond, Master, Objection, Overlap, Own, Tenure, Verdict, decide};
use redoubt_wire::slot_set::SlotSet;

use super::machine::Machine;
use super::world::World;
use crate::id::NodeId;
use crate::mistakes::Mistake;
use crate::{Input, Ms};

/// A dataset, in memory or in a file.
#[derive(Clone, Debug, Default)]
pub(super) struct Data {
    /// The slot of each key. Keys are numbered, and never written twice.
    pub keys: Arc<BTreeMap<u32, u16>>,
    pub offset: u64,
    history: u32,
    /// The replication histories that the dataset continues, each with the offset at which it ended.
    earlier: Vec<(u32, u64)>,
    /// The master that the dataset was last copied from, and the incarnation of that process.
    pub source: Option<(NodeId, u32)>,
}

impl Data {
    pub fn slots(&self) -> SlotSet {
        self.keys.values().copied().collect()
    }

    pub fn drop_slots(&mut self, slots: &SlotSet) {
        Arc::make_mut(&mut self.keys).retain(|_, slot| !slots.contains(*slot));
    }

    /// The keys that `other` lacks.
    pub fn beyond<'a>(&'a self, other: &'a Data) -> impl Iterator<Item = u32> + 'a {
        self.keys.keys().copied().filter(|key| !other.keys.contains_key(key))
    }

    fn continues(&self, other: &Data) -> bool {
        let mut all = self.earlier.iter().copied().chain([(self.history, self.offset)]);
        all.any(|(history, end)| history == other.history && end >= other.offset)
    }
}

/// A replica's connection to one incarnation of a host's process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Upstream {
    to: (usize, u32),
    since: Ms,
    in_sync: bool,
}

impl World {
    /// Advances the data model by one tick: masters take writes, and replicas copy them.
    pub(super) fn tick(&mut self) {
        for host in 0..self.hosts.len() {
            let node = &self.hosts[host];
            if node.machine.is_none() || node.stopped_until > self.now || self.disk_hangs(host) {
                continue;
            }
            if node.following.is_some() {
                self.replicate(host);
            } else if !node.held
                && !self.is_ill(host)
                && node.machine.as_ref().is_some_and(Machine::is_master)
            {
                self.hosts[host].data.offset += self.rng.random_range(1..50);
                if let Some(slot) =
                    self.plan.samples().into_iter().find(|slot| self.hosts[host].serves(*slot))
                {
                    self.write(host, slot);
                }
                self.tell_progress(host);
            }
        }
        self.checks.served(self.now, &self.hosts);
        self.check_imports();
    }

    pub(super) fn write(&mut self, host: usize, slot: u16) {
        self.numbers += 1;
        Arc::make_mut(&mut self.hosts[host].data.keys).insert(self.numbers, slot);
    }

    /// Begins a new replication history on a host that has become a master, by a start or a promotion.
    pub(super) fn begin_history(&mut self, host: usize) {
        self.numbers += 1;
        let data = &mut self.hosts[host].data;
        data.earlier.push((std::mem::replace(&mut data.history, self.numbers), data.offset));
        data.source = None;
    }

    pub(super) fn tell_progress(&mut self, host: usize) {
        let (offset, master_heard_at) = (self.hosts[host].data.offset, self.hosts[host].master_heard_at);
        self.input(host, Input::Replication { offset, master_heard_at });
    }

    fn replicate(&mut self, host: usize) {
        let Some(master) = self.reach_master(host) else { return };
        let to = (master, self.hosts[master].life);
        let fresh = Upstream { to, since: self.now, in_sync: false };
        let upstream = self.hosts[host].upstream.filter(|upstream| upstream.to == to).unwrap_or(fresh);
        self.hosts[host].upstream = Some(upstream);
        let Some(id) = self.hosts[master].machine.as_ref().map(Machine::id) else { return };
        if !upstream.in_sync {
            // A Redis replica copies any master that answers.
            let is_ours = !self.hosts[host].classic;
            if is_ours && !self.may_copy(host, master, id, upstream.since) {
                return;
            }
            if self.now < self.hosts[host].failing_syncs_until {
                self.hosts[host].upstream = None;
                return;
            }
            if is_ours {
                self.checks.copies(self.now, host, &self.hosts[host], id, &self.hosts[master]);
            }
            self.checks.forgotten.remove(&self.id(host));
            self.set_hold(host, false);
        }
        let data = Data { source: Some((id, to.1)), ..self.hosts[master].data.clone() };
        let replica = &mut self.hosts[host];
        (replica.data, replica.master_heard_at) = (data, self.now);
        (replica.successor, replica.started_empty) = (None, false);
        replica.upstream = Some(Upstream { in_sync: true, ..upstream });
        self.tell_progress(host);
    }

    /// The host that answers as a master at the address that a replica follows.
    fn reach_master(&mut self, host: usize) -> Option<usize> {
        let master = self.host_at(&self.hosts[host].master_ip)?;
        let there = &self.hosts[master];
        if !there.machine.as_ref().is_some_and(Machine::is_master) || there.following.is_some() {
            self.hosts[host].upstream = None;
            return None;
        }
        (self.net.routes.connects(master, host) && there.stopped_until <= self.now).then_some(master)
    }

    /// Whether a replica synchronises with the node `id`, to which it connected at `since`.
    fn may_copy(&mut self, host: usize, master: usize, id: NodeId, since: Ms) -> bool {
        // A Redoubt master sends its id to its replicas. A Redis master's id is known only from the bus.
        let is_known = if self.hosts[master].classic {
            self.ask(host, |cluster, now| cluster.master_answered_since(now, since)) == Some(true)
        } else {
            self.hosts[host].following == Some(id)
        };
        let planted = self.planted;
        let (ours, theirs) = (&self.hosts[host], &self.hosts[master]);
        let followed_life = ours.data.source.filter(|(source, _)| *source == id).map(|(_, life)| life);
        let tenure = if !is_known && planted != Some(Mistake::CopyStranger) {
            Tenure::Stranger
        } else if followed_life == Some(theirs.life) || planted == Some(Mistake::CopyForgetful) {
            Tenure::Settled
        } else {
            Tenure::Restarted { was_empty: theirs.started_empty, was_seen: followed_life.is_some() }
        };
        let is_electable =
            matches!(&ours.machine, Some(Machine::Ours(cluster)) if cluster.can_replace_master());
        let bond = if !is_electable || ours.data.keys.is_empty() {
            Bond::Loose
        } else if followed_life.is_some() {
            Bond::Heir
        } else if ours.successor == Some(id) && planted != Some(Mistake::CopyEmptySuccessor) {
            Bond::Predecessor
        } else {
            Bond::Loose
        };
        let overlap = if theirs.data.continues(&ours.data) { Overlap::Contained } else { Overlap::Unrelated };
        let verdict = decide(&Own { bond, ..Own::with(overlap) }, &Master { tenure, ..Master::default() });
        if verdict == Verdict::Refuse(Objection::Forgot) {
            self.tell_progress(host);
            self.set_hold(host, true);
        }
        !matches!(verdict, Verdict::Refuse(_))
    }

    fn set_hold(&mut self, host: usize, holds: bool) {
        if std::mem::replace(&mut self.hosts[host].holds, holds) != holds {
            self.ask(host, |cluster, now| cluster.set_master_forgot(now, holds));
        }
    }
}
