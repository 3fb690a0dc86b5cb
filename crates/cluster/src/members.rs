//! The table of nodes: what this node knows of itself and of the others.

use std::collections::HashMap;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;
use slab::Slab;

use super::id::NodeId;
use super::message::{Flags, Standing, Text};
use super::strangers::Twin;
use super::{ConnId, Ms};

/// More nodes than this are not taken up. Each needs a slot to be of use, and there are 16384.
pub(super) const MAX_NODES: usize = 16384;

/// A node's place in the table, valid as long as the node is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key(pub u16);

/// What a node does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It serves slots, or could.
    Master,
    /// It follows a master, which may not be known here yet.
    Replica(Option<Key>),
}

/// How a node does, as seen from here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// It answers.
    Up,
    /// PFAIL: it has not answered this node for the node timeout.
    Suspected,
    /// FAIL: a majority of the masters suspects it.
    Failed,
}

/// What is known of a node.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub id: NodeId,
    pub shard: NodeId,
    pub ip: Text,
    pub tcp_port: u16,
    pub tls_port: u16,
    pub bus_port: u16,
    pub hostname: Text,
    pub nodename: Text,
    pub role: Role,
    pub health: Health,
    /// Since when its health is not [`Health::Up`].
    pub ailing_since: Ms,
    /// Since when it has failed.
    pub failed_at: Ms,
    /// Its true id is not known yet; the one here is made up.
    pub handshake: bool,
    /// It does not know us yet: the first message is a MEET.
    pub meet: bool,
    /// The handshake began with an operator's CLUSTER MEET on this node.
    pub by_hand: bool,
    /// Only gossip has told of it: nothing has come from the node itself.
    pub hearsay: bool,
    /// The other node that last answered at its address.
    pub displaced_by: Option<NodeId>,
    /// A second process that uses its id.
    pub twin: Option<Twin>,
    pub no_failover: bool,
    /// Its `cluster-replica-priority`. Only the replicas of one master tell each other.
    pub priority: u32,
    /// As a replica: what it knows of its data.
    pub standing: Standing,
    pub migrate_to: bool,
    /// It reads extensions of heartbeats.
    pub extensions: bool,
    /// It understands refused votes.
    pub refusals: bool,
    pub config_epoch: u64,
    /// When its epoch was last seen to rise.
    pub epoch_rose_at: Ms,
    pub slots: Arc<SlotSet>,
    pub slot_count: u16,
    /// The slots in its last heartbeat. They are kept only while this node takes part in a migration.
    pub claimed: Option<Arc<SlotSet>>,
    pub created_at: Ms,
    /// Since when an answer is awaited: since a PING was sent, or could not be sent for want of a connection.
    pub asked_at: Option<Ms>,
    pub pong_at: Option<Ms>,
    /// When it last answered us at its present address. Unlike `pong_at`, gossip never moves this.
    pub answered_at: Option<Ms>,
    /// When anything last came from it.
    pub heard_at: Ms,
    pub offset: u64,
    pub offset_at: Ms,
    /// Which of its replicas got our vote last, and when.
    pub voted: Option<(Key, Ms)>,
    /// Since when this master has slots, and no replica that works.
    pub orphaned_since: Option<Ms>,
    /// Which masters suspect it, and when they last said so.
    pub reports: Vec<(Key, Ms)>,
    /// Our connection to it.
    pub link: Option<Link>,
    /// When to connect again.
    pub retry_at: Ms,
    /// Its connection to us.
    pub inbound: Option<ConnId>,
}

/// A connection that we opened, or are opening.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub conn: ConnId,
    pub up: bool,
    pub since: Ms,
}

impl Node {
    pub fn new(id: NodeId, shard: NodeId, now: Ms) -> Node {
        Node {
            id,
            shard,
            ip: Text::default(),
            tcp_port: 0,
            tls_port: 0,
            bus_port: 0,
            hostname: Text::default(),
            nodename: Text::default(),
            role: Role::Master,
            health: Health::Up,
            ailing_since: 0,
            failed_at: 0,
            handshake: false,
            meet: false,
            by_hand: false,
            hearsay: false,
            displaced_by: None,
            twin: None,
            no_failover: false,
            priority: 0,
            standing: Standing::default(),
            migrate_to: false,
            extensions: false,
            refusals: false,
            config_epoch: 0,
            epoch_rose_at: 0,
            slots: Arc::default(),
            slot_count: 0,
            claimed: None,
            created_at: now,
            asked_at: None,
            pong_at: None,
            answered_at: None,
            heard_at: now,
            offset: 0,
            offset_at: 0,
            voted: None,
            orphaned_since: None,
            reports: Vec::new(),
            link: None,
            retry_at: 0,
            inbound: None,
        }
    }

    pub fn is_master(&self) -> bool {
        self.role == Role::Master
    }

    pub fn is_replica(&self) -> bool {
        !self.is_master()
    }

    pub fn master(&self) -> Option<Key> {
        match self.role {
            Role::Master => None,
            Role::Replica(master) => master,
        }
    }

    /// Whether it takes part in decisions: those are made by the masters that have slots.
    pub fn is_voter(&self) -> bool {
        self.is_master() && self.slot_count > 0
    }

    pub fn is_up(&self) -> bool {
        self.health == Health::Up
    }

    pub fn has_failed(&self) -> bool {
        self.health == Health::Failed
    }

    pub fn has_address(&self) -> bool {
        !self.ip.is_empty() && self.bus_port != 0
    }

    /// The connection to reach it over, if one stands: rather ours than its.
    pub fn reachable(&self) -> Option<ConnId> {
        self.link.filter(|link| link.up).map(|link| link.conn).or(self.inbound)
    }

    /// What is told and shown of it, besides `MYSELF`.
    pub fn flags(&self) -> Flags {
        let role = if self.is_master() { Flags::MASTER } else { Flags::REPLICA };
        let health = match self.health {
            Health::Up => Flags(0),
            Health::Suspected => Flags::SUSPECTED,
            Health::Failed => Flags::FAILED,
        };
        // What it does is known only after the handshake.
        let role = Flags::when(role, !self.handshake);
        role | health
            | Flags::when(Flags::HANDSHAKE, self.handshake)
            | Flags::when(Flags::NO_ADDRESS, !self.has_address())
            | Flags::when(Flags::MIGRATE_TO, self.migrate_to)
            | Flags::when(Flags::NO_FAILOVER, self.no_failover)
    }
}

/// All nodes, by place and by id.
#[derive(Debug, Default)]
pub(super) struct Members {
    table: Slab<Node>,
    ids: HashMap<NodeId, Key, ahash::RandomState>,
}

impl Members {
    /// Takes a node up, unless there is no room. Its id must be new.
    pub fn add(&mut self, node: Node) -> Option<Key> {
        if self.table.len() >= MAX_NODES {
            return None;
        }
        let id = node.id;
        let key = Key(self.table.insert(node) as u16);
        let before = self.ids.insert(id, key);
        debug_assert!(before.is_none(), "{id} was known already");
        Some(key)
    }

    /// Drops a node. The caller has removed all that refers to it.
    pub fn remove(&mut self, key: Key) -> Node {
        let node = self.table.remove(key.0.into());
        self.ids.remove(&node.id);
        node
    }

    /// Gives a node its true id.
    pub fn rename(&mut self, key: Key, id: NodeId) {
        let old = std::mem::replace(&mut self[key].id, id);
        self.ids.remove(&old);
        let before = self.ids.insert(id, key);
        debug_assert!(before.is_none(), "{id} was known already");
    }

    pub fn find(&self, id: &NodeId) -> Option<Key> {
        self.ids.get(id).copied()
    }

    pub fn get(&self, key: Key) -> Option<&Node> {
        self.table.get(key.0.into())
    }

    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Key, &Node)> {
        self.table.iter().map(|(at, node)| (Key(at as u16), node))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (Key, &mut Node)> {
        self.table.iter_mut().map(|(at, node)| (Key(at as u16), node))
    }

    /// The nodes in the order of their ids.
    pub fn by_id(&self) -> impl Iterator<Item = (Key, &Node)> {
        let mut nodes: Vec<_> = self.iter().collect();
        nodes.sort_unstable_by_key(|(_, node)| node.id);
        nodes.into_iter()
    }

    pub fn keys(&self) -> Vec<Key> {
        self.iter().map(|(key, _)| key).collect()
    }

    pub fn replicas_of(&self, master: Key) -> impl Iterator<Item = (Key, &Node)> {
        self.iter().filter(move |(_, node)| node.role == Role::Replica(Some(master)))
    }

    /// The masters that decide.
    pub fn voters(&self) -> impl Iterator<Item = (Key, &Node)> {
        self.iter().filter(|(_, node)| node.is_voter())
    }
}

impl Index<Key> for Members {
    type Output = Node;
    fn index(&self, key: Key) -> &Node {
        &self.table[usize::from(key.0)]
    }
}

impl IndexMut<Key> for Members {
    fn index_mut(&mut self, key: Key) -> &mut Node {
        &mut self.table[usize::from(key.0)]
    }
}
