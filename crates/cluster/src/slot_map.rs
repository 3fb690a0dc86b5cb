//! The map by which clients are routed: which node owns each slot, and how to reach it.
//!
//! A map is immutable. The state machine publishes a new one when something changes, and the code that serves clients
//! picks up the newest when convenient, without a lock.

use std::collections::BTreeMap;
use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::id::NodeId;
use super::insync::shard_number;
use super::members::{Key, Node};
use super::message::Text;
use super::slots::Table;
use super::{Cluster, Output};

/// The routing table from slots to nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct SlotMap {
    /// Whether the cluster is ok. If not, most commands are refused.
    pub ok: bool,
    /// The number by which the terms of an in-sync record name this node's shard.
    pub shard: u64,
    me: Key,
    owners: Arc<Vec<Option<Key>>>,
    /// Those of our slots that `nodes.conf` already records as ours. A crash could give the rest back to their old
    /// owner.
    served: Arc<SlotSet>,
    /// The served slots on which any command may run: the cluster is ok, and their keys are not moving.
    settled: SlotSet,
    /// The slots of our shard: our own, or our master's.
    of_shard: Arc<SlotSet>,
    nodes: Vec<Option<Endpoint>>,
    migrating: Vec<(u16, Key)>,
    importing: Vec<(u16, Key)>,
}

/// The addresses at which clients reach a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Endpoint {
    /// The node's id.
    pub id: NodeId,
    /// The node's IP address.
    pub ip: Text,
    /// The node's host name, or empty.
    pub hostname: Text,
    /// The node's port without TLS, or 0.
    pub tcp_port: u16,
    /// The node's port with TLS, or 0.
    pub tls_port: u16,
    /// The node's master, if it is a replica.
    pub master: Option<NodeId>,
}

impl Default for SlotMap {
    /// The slot map of a node that knows no other node.
    fn default() -> Self {
        SlotMap {
            ok: false,
            shard: 0,
            me: Key(0),
            owners: Table::default().owners,
            served: Arc::default(),
            settled: SlotSet::default(),
            of_shard: Arc::default(),
            nodes: Vec::new(),
            migrating: Vec::new(),
            importing: Vec::new(),
        }
    }
}

impl SlotMap {
    /// Whether any command on the keys of this slot may run on this node. If not, [`SlotMap::route`] decides.
    #[inline]
    pub fn is_settled_here(&self, slot: u16) -> bool {
        self.settled.contains(slot)
    }

    /// Whether this node or its master owns a slot.
    pub fn is_of_my_shard(&self, slot: u16) -> bool {
        self.of_shard.contains(slot)
    }

    /// The slots of this node's shard, without those whose keys are leaving one by one.
    pub fn whole_slots(&self) -> SlotSet {
        self.of_shard.without(&self.migrating.iter().map(|(slot, _)| *slot).collect())
    }

    /// Whether this node or its master owns any slot.
    pub fn has_slots(&self) -> bool {
        !self.of_shard.is_empty()
    }

    /// This node's own endpoint.
    pub fn me(&self) -> Option<&Endpoint> {
        self.node(self.me)
    }

    /// The owner of a slot, or `None` if the slot is not served.
    pub fn owner(&self, slot: u16) -> Option<&Endpoint> {
        let owner = self.owners[usize::from(slot)]?;
        if owner == self.me && !self.served.contains(slot) { None } else { self.node(owner) }
    }

    /// Whether this node owns a slot.
    pub fn is_mine(&self, slot: u16) -> bool {
        self.owners[usize::from(slot)] == Some(self.me) && self.served.contains(slot)
    }

    /// The node to which a slot of this node is migrating.
    pub fn migrating_to(&self, slot: u16) -> Option<&Endpoint> {
        self.find(&self.migrating, slot)
    }

    /// The node from which this node is importing a slot.
    pub fn importing_from(&self, slot: u16) -> Option<&Endpoint> {
        self.find(&self.importing, slot)
    }

    /// The addresses at which clients reach a node.
    pub fn endpoint(&self, id: NodeId) -> Option<&Endpoint> {
        self.node(self.key_of(id)?)
    }

    /// Routes slots to `owner`, or to no node. A master's migration knows the new owner before the bus does.
    pub fn give(&mut self, slots: &SlotSet, owner: Option<NodeId>) {
        let owner = owner.and_then(|id| self.key_of(id));
        let owners = Arc::make_mut(&mut self.owners);
        slots.iter().for_each(|slot| owners[usize::from(slot)] = owner);
        self.settled = self.settled.without(slots);
        if owner == Some(self.me) {
            Arc::make_mut(&mut self.served).extend(slots);
            Arc::make_mut(&mut self.of_shard).extend(slots);
        } else if owner.is_some() {
            self.of_shard = Arc::new(self.of_shard.without(slots));
        }
    }

    fn key_of(&self, id: NodeId) -> Option<Key> {
        self.nodes
            .iter()
            .position(|node| node.as_ref().is_some_and(|node| node.id == id))
            .map(|at| Key(at as u16))
    }

    fn find(&self, open: &[(u16, Key)], slot: u16) -> Option<&Endpoint> {
        let at = open.binary_search_by_key(&slot, |(slot, _)| *slot).ok()?;
        self.node(open[at].1)
    }

    fn node(&self, key: Key) -> Option<&Endpoint> {
        self.nodes.get(usize::from(key.0))?.as_ref()
    }
}

/// The most recently published slot map.
#[derive(Debug, Default)]
pub(super) struct Published {
    pub dirty: bool,
    /// Whether to release the paused writes once the next slot map is published.
    pub release_writes: bool,
    last: Option<Arc<SlotMap>>,
}

impl Cluster {
    /// Publishes a new slot map if it would route clients differently from the last one.
    pub(super) fn publish_map(&mut self) {
        if std::mem::take(&mut self.map.dirty) {
            let map = self.slot_map();
            if self.map.last.as_deref() != Some(&map) {
                let map = Arc::new(map);
                self.map.last = Some(map.clone());
                self.out.push_back(Output::Route(map));
            }
        }
        if std::mem::take(&mut self.map.release_writes) {
            self.out.push_back(Output::ReleaseWrites);
        }
    }

    fn slot_map(&self) -> SlotMap {
        let told = self.disk.told();
        let mut nodes = Vec::new();
        for (key, node) in self.members.iter().filter(|(_, node)| !node.handshake) {
            nodes.resize(usize::from(key.0) + 1, None);
            nodes[usize::from(key.0)] = Some(self.endpoint(node));
        }
        // A replica only stores its master's open slots, and routes as if there were none.
        let is_master = self.members[self.me].is_master();
        let open = |slots: &BTreeMap<u16, Key>| -> Vec<(u16, Key)> {
            slots.iter().filter(|_| is_master).map(|(slot, key)| (*slot, *key)).collect()
        };
        let mut map = SlotMap {
            ok: self.state.ok,
            shard: shard_number(self.shard()),
            settled: SlotSet::default(),
            of_shard: self.claim().slots,
            me: self.me,
            owners: self.table.owners.clone(),
            served: if told.master.is_none() { told.slots.clone() } else { Arc::default() },
            nodes,
            migrating: open(&self.table.migrating),
            importing: open(&self.table.importing),
        };
        let mine = &self.members[self.me].slots;
        if let Some(last) = &self.map.last {
            // A slot that is not yet on disk as ours is routed as before: clients follow a redirection, but fail on an
            // error.
            for slot in mine.without(&map.served).iter() {
                Arc::make_mut(&mut map.owners)[usize::from(slot)] = last.owners[usize::from(slot)];
                map.importing.extend(last.importing.iter().find(|(open, _)| *open == slot));
            }
            map.importing.sort_unstable();
        }
        if map.ok {
            let open = map.migrating.iter().chain(&map.importing).map(|(slot, _)| *slot).collect();
            map.settled = mine.common(&map.served).without(&open);
        }
        map
    }

    fn endpoint(&self, node: &Node) -> Endpoint {
        Endpoint {
            id: node.id,
            ip: node.ip.clone(),
            hostname: node.hostname.clone(),
            tcp_port: node.tcp_port,
            tls_port: node.tls_port,
            master: node.master().map(|master| self.members[master].id),
        }
    }
}
