//! The invariants of every run, checked against what nodes send and serve, and the state that all must agree on in the
//! end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redoubt_replication::hold::Hold;
use redoubt_wire::slot_set::SlotSet;

use super::host::Host;
use super::machine::{Seen, View};
use super::plan::Plan;
use super::world::World;
use crate::Ms;
use crate::id::NodeId;
use crate::insync::Marks;
use crate::message::{Body, Message};
use crate::nodes_conf::NodesConf;

#[derive(Debug)]
pub(crate) struct Checks {
    /// The first rule that was broken, and when.
    pub broken: Option<String>,
    pub messages: u64,
    /// The data that each node had before the restarts in which it has lost some, until it copies a master again.
    pub(super) forgotten: BTreeMap<NodeId, Vec<redoubt_simnode::Data>>,
    /// The candidate that each node voted for in each epoch.
    votes: BTreeMap<(NodeId, u64), usize>,
    /// The epochs of won elections.
    won: BTreeSet<u64>,
    /// Each master's last announced epoch and slots.
    told: BTreeMap<NodeId, (u64, Arc<SlotSet>)>,
    /// The nodes that claimed slots under each epoch.
    claims: BTreeMap<u64, Vec<(NodeId, Arc<SlotSet>)>>,
    /// One slot of each shard, and since when two masters have been serving it. The length is also the number of voting
    /// masters.
    doubles: Vec<(u16, Option<Ms>)>,
    longest_double_ms: Ms,
}

impl Checks {
    pub fn new(plan: &Plan) -> Checks {
        Checks {
            broken: None,
            messages: 0,
            forgotten: BTreeMap::new(),
            votes: BTreeMap::new(),
            won: BTreeSet::new(),
            told: BTreeMap::new(),
            claims: BTreeMap::new(),
            doubles: plan.samples().into_iter().map(|slot| (slot, None)).collect(),
            // Two masters overlap while a message is in flight, and databases are updated only at ticks. A master that
            // receives but cannot send learns of its successor from the others' next heartbeats.
            longest_double_ms: if plan.classic > 0 {
                2 * plan.node_timeout_ms
            } else {
                plan.node_timeout_ms / 4
            } + 300,
        }
    }

    /// Lets two masters overlap for a node timeout longer: behind a firewall that rejects, a master can be replaced
    /// before it has noticed anything.
    pub fn allow_overlap(&mut self, plan: &Plan) {
        self.longest_double_ms = Checks::new(plan).longest_double_ms + plan.node_timeout_ms;
    }

    pub fn elections(&self) -> usize {
        self.won.len()
    }

    pub(super) fn break_rule(&mut self, now: Ms, what: String) {
        self.broken.get_or_insert(format!("at {now}: {what}"));
    }

    /// Checks a message that a node sends; `file` is the `nodes.conf` that a power cut would leave it.
    pub fn sent(&mut self, now: Ms, message: &Message, to: usize, file: &str) {
        self.messages += 1;
        let header = &message.header;
        let marks = Marks { knows_automatic: false, is_barred: false, ..header.marks.insync };
        if marks != Marks::default() || matches!(message.body, Body::InSync(_)) {
            self.break_rule(
                now,
                format!("{:?} speaks of in-sync sets, although no node has one", header.sender),
            );
        }
        if message.body == Body::Vote {
            let (voter, epoch) = (header.sender, header.current_epoch);
            let first = *self.votes.entry((voter, epoch)).or_insert(to);
            if first != to {
                self.break_rule(now, format!("{voter:?} voted for hosts {first} and {to} in epoch {epoch}"));
            }
            let on_disk = NodesConf::parse(file, false).map_or(0, |conf| conf.last_vote_epoch);
            if on_disk < epoch {
                self.break_rule(now, format!("{voter:?} told a vote in epoch {epoch} that is not on disk"));
            }
        }
        if header.master.is_some() || header.slots.is_empty() {
            return;
        }
        let (id, epoch, slots) = (header.sender, header.config_epoch, &header.slots);
        if let Some((last, same)) = self.told.get(&id)
            && *last == epoch
            && Arc::ptr_eq(same, slots)
        {
            return;
        }
        if let Some((last, _)) = self.told.insert(id, (epoch, slots.clone()))
            && last > epoch
        {
            self.break_rule(now, format!("{id:?} claims slots under epoch {epoch} after {last}"));
        }
        let others = self.claims.entry(epoch).or_default();
        let clash = others.iter().find(|(other, theirs)| *other != id && !theirs.common(slots).is_empty());
        if let Some((other, _)) = clash {
            let what = format!("{id:?} and {other:?} claim the same slots under epoch {epoch}");
            return self.break_rule(now, what);
        }
        others.retain(|(other, _)| *other != id);
        others.push((id, slots.clone()));
    }

    /// Checks elections through the log: each epoch has one winner, and a majority voted for it.
    pub fn logged(&mut self, now: Ms, host: usize, text: &str) {
        let epoch = text
            .strip_prefix("configEpoch set to ")
            .and_then(|t| t.strip_suffix(" after successful failover"));
        let Some(epoch) = epoch.and_then(|epoch| epoch.parse().ok()) else { return };
        if !self.won.insert(epoch) {
            self.break_rule(now, format!("two replicas won epoch {epoch}"));
        }
        let votes = self.votes.iter().filter(|((_, of), to)| *of == epoch && **to == host).count();
        if votes <= self.doubles.len() / 2 {
            self.break_rule(now, format!("host {host} won epoch {epoch} with {votes} votes"));
        }
    }

    /// Checks that two masters do not take writes for one slot for longer than it takes the old one to notice.
    pub fn served(&mut self, now: Ms, hosts: &[Host]) {
        let mut broken = None;
        for (slot, since) in &mut self.doubles {
            let servers = hosts
                .iter()
                .filter(|host| host.own.is_none())
                .filter(|host| host.stopped_until <= now && host.serves(*slot))
                .count();
            *since = if servers > 1 { Some(since.unwrap_or(now)) } else { None };
            if since.is_some_and(|since| now - since > self.longest_double_ms) {
                broken = Some(format!("slot {slot} has been served by {servers} masters for too long"));
            }
        }
        if let Some(broken) = broken {
            self.break_rule(now, broken);
        }
    }
}

impl World {
    /// Checks that all nodes see the same, complete cluster. The error says what is missing.
    pub fn agreement(&self) -> Result<(), String> {
        let mut first: Option<Vec<Seen>> = None;
        for (at, host) in self.hosts.iter().enumerate() {
            let Some(machine) = &host.machine else { return Err(format!("host {at} is down")) };
            let View { ok, my_master, nodes } = machine.view();
            if !ok {
                return Err(format!("for host {at} the cluster is not ok"));
            }
            if let Some(node) = nodes.iter().find(|node| !node.up) {
                return Err(format!("host {at} does not reach {:?}", node.id));
            }
            if nodes.len() != self.hosts.len() {
                return Err(format!("host {at} knows {} nodes", nodes.len()));
            }
            if host.following != my_master {
                return Err(format!(
                    "host {at} replicates from {:?} instead of {my_master:?}",
                    host.following
                ));
            }
            if self.nodes[at].repl.hold().is_some_and(|hold| hold != Hold::Stranger) {
                return Err(format!("host {at} still keeps its data against its master"));
            }
            if *first.get_or_insert_with(|| nodes.clone()) != nodes {
                return Err(format!("host {at} sees another cluster than host 0"));
            }
        }
        let masters: Vec<Seen> =
            first.unwrap_or_default().into_iter().filter(|n| n.master.is_none()).collect();
        let epochs: BTreeSet<u64> = masters.iter().map(|node| node.epoch).collect();
        if epochs.len() != masters.len() {
            return Err("two masters have the same epoch".into());
        }
        if let Some(node) = masters.iter().find(|node| node.slots.is_empty()) {
            return Err(format!("master {:?} has no slots", node.id));
        }
        Ok(())
    }
}
