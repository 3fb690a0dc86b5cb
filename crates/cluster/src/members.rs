//! The table of nodes: what this node knows about itself and the other members.

use std::collections::HashMap;
use std::ops::{Index, IndexMut};
use std::sync::{Arc, LazyLock};

use redoubt_history::Cause;
use redoubt_insync::SilentHost;
use redoubt_wire::slot_set::SlotSet;
use slab::Slab;

use super::admission::Shown;
use super::id::NodeId;
use super::insync::Marks;
use super::message::{Flags, Standing, Text};
use super::strangers::Twin;
use super::{ConnId, Ms};

/// The maximum number of nodes in the table. A node needs a slot to be of use, and there are 16384 slots.
pub(super) const MAX_NODES: usize = 16384;

/// The slots of all nodes that never had any, which would otherwise take 2 KiB each.
static NO_SLOTS: LazyLock<Arc<SlotSet>> = LazyLock::new(Arc::default);

/// A node's index in the table, valid as long as the node is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key(pub u16);

/// A node's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The node serves slots, or could.
    Master,
    /// The node follows a master, which may not be known here yet.
    Replica(Option<Key>),
}

/// A node's health, as seen from here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// The node answers.
    Up,
    /// PFAIL: the node has not answered us for the node timeout.
    Suspected,
    /// FAIL: a majority of the masters suspects the node.
    Failed,
}

/// This node's record of a cluster member.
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
    pub zone: Text,
    pub role: Role,
    pub health: Health,
    /// The time since which the node's health has not been [`Health::Up`].
    pub ailing_since: Ms,
    /// When the node was marked as failed.
    pub failed_at: Ms,
    /// The node's real id is not known yet; its current id is a placeholder.
    pub handshake: bool,
    /// The node does not know us yet, so our first message is a MEET.
    pub meet: bool,
    /// The handshake began with an operator's CLUSTER MEET on this node.
    pub by_hand: bool,
    /// The node is known only from gossip: nothing has come from the node itself.
    pub hearsay: bool,
    /// The other node that last answered at this node's address.
    pub displaced_by: Option<NodeId>,
    /// A second process that uses this node's id.
    pub twin: Option<Twin>,
    pub no_failover: bool,
    /// The node's `cluster-replica-priority`. Only replicas of the same master send it to each other.
    pub priority: u32,
    /// Whether the node is sick, and for a replica the state of its data, as it reports them.
    pub standing: Standing,
    /// When the node last became sick or healthy, as far as we have heard.
    pub sickness_changed_at: Ms,
    /// The node's part in the in-sync set, as it reports it.
    pub insync: Marks,
    pub migrate_to: bool,
    /// The node reads heartbeat extensions.
    pub extensions: bool,
    /// The node understands vote refusals.
    pub refusals: bool,
    /// Whether the node's last answer has proved our password.
    pub shown: Shown,
    /// The node reads light messages, and takes part in sparse pings.
    pub light: bool,
    /// The node's last message came from a program that knows no automatic in-sync sets.
    pub is_foreign: bool,
    /// The node is of our shard, or one of us votes for the other's shard (`watch`).
    pub is_close: bool,
    pub config_epoch: u64,
    /// When the node's epoch was last seen to rise.
    pub epoch_rose_at: Ms,
    pub slots: Arc<SlotSet>,
    pub slot_count: u16,
    /// The slots in the node's last heartbeat. They are kept only while we take part in a slot migration.
    pub claimed: Option<Arc<SlotSet>>,
    pub created_at: Ms,
    /// The time since which we await an answer: when a PING was sent, or could not be sent for lack of a connection.
    pub asked_at: Option<Ms>,
    pub pong_at: Option<Ms>,
    /// When the node last answered us at its current address. Unlike `pong_at`, gossip never updates this.
    pub answered_at: Option<Ms>,
    /// When any message last came from the node.
    pub heard_at: Ms,
    pub offset: u64,
    pub offset_at: Ms,
    /// When this master last said that it has paused its writes for a replica that takes over.
    pub paused_at: Option<Ms>,
    /// The replica of this master that last got our vote, and when.
    pub voted: Option<(Key, Ms)>,
    /// The time since which this master has had slots but no working replica.
    pub orphaned_since: Option<Ms>,
    /// The masters or seats that suspect the node, each with the time of its last report.
    pub reports: Vec<(Key, Ms)>,
    /// Our outbound connection to the node.
    pub link: Option<Link>,
    /// The time of the next connection attempt.
    pub retry_at: Ms,
    /// The time since which the node's host has refused every connection attempt (`refused`).
    pub refused_since: Option<Ms>,
    /// The node's host has refused a connection since the node last was up and answered.
    pub has_refused: bool,
    /// Our verdicts that the node's host is silent, and the time of the next look at it (`insync/silent_host`).
    pub host: SilentHost,
    pub host_due_at: Ms,
    /// The node's inbound connection to us.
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
            zone: Text::default(),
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
            sickness_changed_at: 0,
            insync: Marks::default(),
            migrate_to: false,
            extensions: false,
            refusals: false,
            shown: Shown::Proof,
            light: false,
            is_foreign: false,
            is_close: false,
            config_epoch: 0,
            epoch_rose_at: 0,
            slots: NO_SLOTS.clone(),
            slot_count: 0,
            claimed: None,
            created_at: now,
            asked_at: None,
            pong_at: None,
            answered_at: None,
            heard_at: now,
            offset: 0,
            offset_at: 0,
            paused_at: None,
            voted: None,
            orphaned_since: None,
            reports: Vec::new(),
            link: None,
            retry_at: 0,
            refused_since: None,
            has_refused: false,
            host: SilentHost::default(),
            host_due_at: 0,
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

    /// Whether the node may vote in elections: only masters with slots do.
    pub fn is_voter(&self) -> bool {
        self.is_master() && self.slot_count > 0
    }

    pub fn is_up(&self) -> bool {
        self.health == Health::Up
    }

    pub fn has_failed(&self) -> bool {
        self.health == Health::Failed
    }

    /// The cause of a failover that replaces this node because it has failed.
    pub fn cause_of_failure(&self) -> Cause {
        if self.has_refused {
            Cause::Refused
        } else if self.standing.is_sick {
            Cause::Sick
        } else {
            Cause::Down
        }
    }

    pub fn has_address(&self) -> bool {
        !self.ip.is_empty() && self.bus_port != 0
    }

    /// The port to which the node's replicas connect, if they prefer TLS or if they do not.
    pub fn replication_port(&self, prefers_tls: bool) -> u16 {
        match (self.tcp_port, self.tls_port) {
            (0, port) | (port, 0) => port,
            (_, port) if prefers_tls => port,
            (port, _) => port,
        }
    }

    /// An established connection to the node, if any: preferably the outbound one.
    pub fn reachable(&self) -> Option<ConnId> {
        self.link.filter(|link| link.up).map(|link| link.conn).or(self.inbound)
    }

    /// The node's flags as sent on the bus and shown in CLUSTER NODES, except `MYSELF`.
    pub fn flags(&self) -> Flags {
        let role = if self.is_master() { Flags::MASTER } else { Flags::REPLICA };
        let health = match self.health {
            Health::Up => Flags(0),
            Health::Suspected => Flags::SUSPECTED,
            Health::Failed => Flags::FAILED,
        };
        // The node's role is known only after the handshake.
        let role = Flags::when(role, !self.handshake);
        role | health
            | Flags::when(Flags::HANDSHAKE, self.handshake)
            | Flags::when(Flags::NO_ADDRESS, !self.has_address())
            | Flags::when(Flags::MIGRATE_TO, self.migrate_to)
            | Flags::when(Flags::NO_FAILOVER, self.no_failover)
    }
}

/// All nodes, by index and by id.
#[derive(Debug, Default)]
pub(super) struct Members {
    table: Slab<Node>,
    ids: HashMap<NodeId, Key, ahash::RandomState>,
}

impl Members {
    /// Adds a node, unless the table is full. Its id must be new.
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

    /// Removes a node. The caller has removed all references to it.
    pub fn remove(&mut self, key: Key) -> Node {
        let node = self.table.remove(key.0.into());
        self.ids.remove(&node.id);
        node
    }

    /// Replaces a node's placeholder id with its real one.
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

    /// All nodes, beginning with the one at `position` in the order of [`Members::iter`].
    pub fn starting_at(&self, position: usize) -> impl Iterator<Item = (Key, &Node)> {
        let end = self.table.iter().next_back().map_or(0, |(at, _)| at + 1);
        // Unless nodes were removed, a position is a key, which saves the walk to it.
        let walk = || self.table.iter().nth(position).map_or(0, |(at, _)| at);
        let first = if end == self.len() { position } else { walk() };
        (first..end).chain(0..first).filter_map(|at| Some((Key(at as u16), self.table.get(at)?)))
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

    /// The masters that have a vote.
    pub fn voters(&self) -> impl Iterator<Item = (Key, &Node)> {
        self.iter().filter(|(_, node)| node.is_voter())
    }

    /// The masters of a node's shard that have a higher epoch than it has.
    pub fn successors_of(&self, key: Key) -> impl Iterator<Item = &Node> {
        let former = &self[key];
        let masters = self.iter().map(|(_, node)| node).filter(|node| node.is_master());
        masters.filter(|node| node.shard == former.shard && node.config_epoch > former.config_epoch)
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
