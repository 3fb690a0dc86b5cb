//! Keeps out nodes that look like members but are not.
//!
//! These rules guard against accidents among nodes that `admission` has let in:
//!
//! - A *stranger* answers at a member's address under another id. The member has no address then, and fails like any silent node.
//! - A MEET comes from, or goes to, *another cluster*. Merged, each slot would go to the higher epoch, and the loser would drop its
//!   keys. So no handshake is made.
//! - A *twin* runs on a copy of a member's files, at another address. The address that answers stays.
//! - A *ghost* is a dead node that was forgotten, but that a member still gossips about. It is dropped if it never
//!   sends anything itself.

use super::id::NodeId;
use super::members::{Key, Node};
use super::message::{Gossip, Header, Heartbeat, Text};
use super::{Cluster, ConnId, Level, Ms};

/// The interval between warnings about a twin (a second process with a member's id).
const TWIN_WARNING_MS: Ms = 60_000;
/// The minimum time that a node known only from gossip gets to send something itself. Normally it has two node
/// timeouts.
const MIN_HEARSAY_MS: Ms = 5000;

/// A second process with a member's id.
#[derive(Clone, Copy, Debug)]
pub(super) struct Twin {
    seen_at: Ms,
    warned_at: Option<Ms>,
}

impl Cluster {
    /// Clears a member's address, because another node has answered there. The new address will come with a PING or
    /// with gossip.
    pub(super) fn lose_address(&mut self, conn: ConnId, key: Key, stranger: NodeId) {
        self.close(conn);
        // Warn only once about each stranger: gossip may bring the member's old address back for a while.
        let is_news = self.members[key].displaced_by.replace(stranger) != Some(stranger);
        if is_news && stranger == self.id() {
            let text = format!(
                "The address of node {} leads to this node. If it has not moved, check its cluster-announce-ip.",
                self.name(key)
            );
            self.log(Level::Notice, text);
        } else if is_news {
            let (name, Node { ip, bus_port, .. }) = (self.name(key), &self.members[key]);
            let text = format!(
                "Node {name} no longer answers at {ip}:{bus_port}: node {stranger} does. The first counts as down until it speaks \
                 again. If its files are lost, remove the old node with `redoubtctl remove` or CLUSTER FORGET, and `redoubtctl add` the new one."
            );
            self.log(Level::Warning, text);
        }
        let node = &mut self.members[key];
        // Keep the bus port if the node has a host name: `search` needs both to find it again.
        let bus_port = if node.hostname.is_empty() { 0 } else { node.bus_port };
        (node.ip, node.tcp_port, node.tls_port, node.bus_port) = (Text::default(), 0, 0, bus_port);
        node.answered_at = None;
        self.changed();
        self.wake_at(self.now.ms);
    }

    /// Whether a heartbeat of an unknown node is ignored because it comes from another cluster. Its PINGs get no answer
    /// either: a Redis node would complete its own handshake with the answer.
    pub(super) fn refuses_to_join(
        &mut self,
        conn: ConnId,
        header: &Header,
        kind: Heartbeat,
        gossip: &[Gossip],
    ) -> bool {
        let wanted =
            self.conns.get(&conn).and_then(|conn| conn.node).filter(|_| matches!(conn, ConnId::Out(_)));
        let ip = wanted.map_or_else(|| self.sender_ip(conn, header), |key| self.members[key].ip.clone());
        // A node whose MEET we accepted may since have learned our slots and nothing else, and so look like another
        // cluster.
        let was_let_in = self.members.iter().any(|(_, node)| {
            node.handshake && !node.by_hand && node.ip == ip && node.bus_port == header.bus_port
        });
        if was_let_in || wanted.is_some_and(|key| !self.members[key].handshake) {
            return false;
        }
        let Some(why) = self.sign_of_another_cluster(header, gossip) else { return false };
        if kind == Heartbeat::Meet || wanted.is_some() {
            let text = format!(
                "Refusing the handshake with node {} at {ip}:{}: it belongs to another cluster, since {why}. Joining the two would \
                 delete keys. To add that node here, empty it and run CLUSTER RESET on it first.",
                header.sender, header.port
            );
            self.log(Level::Warning, text);
        }
        if let Some(key) = wanted {
            self.drop_node(key);
        }
        true
    }

    fn sign_of_another_cluster(&self, header: &Header, gossip: &[Gossip]) -> Option<String> {
        let mut named = gossip.iter().map(|news| &news.node).chain(&header.master);
        if named.any(|id| self.members.find(id).is_some()) {
            return None;
        }
        // A single node may be the replacement of a failed master, to which an operator has given the same slots.
        let is_taken = |slot: &u16| {
            self.table
                .owner(*slot)
                .is_some_and(|owner| !gossip.is_empty() || !self.members[owner].has_failed())
        };
        if let Some(slot) = header.slots.iter().find(is_taken) {
            return Some(format!("slot {slot} has an owner both there and here"));
        }
        (header.state_ok && !gossip.is_empty() && self.is_covered())
            .then(|| "it is in a working cluster with nodes that are unknown here".into())
    }

    /// Abandons a handshake that has timed out.
    pub(super) fn give_up_handshake(&mut self, key: Key) {
        if let Node { by_hand: true, ip, bus_port, .. } = &self.members[key] {
            let text = format!(
                "CLUSTER MEET got no answer from the bus at {ip}:{bus_port}. Either that port cannot be reached, or the node \
                 belongs to another cluster and has refused the handshake: then its log says so."
            );
            self.log(Level::Warning, text);
        }
        self.drop_node(key);
    }

    /// Whether a new connection uses a member's id from another address, while the member still works at its own. The
    /// old connection of a node that has really moved is closed or silent.
    pub(super) fn is_twin(&mut self, conn: ConnId, sender: Key, header: &Header) -> bool {
        let (now, timeout) = (self.now.ms, self.config.node_timeout_ms);
        let node = &self.members[sender];
        let Some(older) = node.inbound.filter(|older| *older != conn && matches!(conn, ConnId::In(_))) else {
            return false;
        };
        let ip = self.sender_ip(conn, header);
        let speaks =
            self.conns.get(&older).is_some_and(|older| now < older.heard_at + self.longest_quiet_ms());
        let answers =
            node.link.is_some_and(|link| link.up) && node.asked_at.is_none_or(|at| now < at + timeout / 4);
        if !speaks || !answers || ip.is_empty() || (&ip, header.bus_port) == (&node.ip, node.bus_port) {
            return false;
        }
        let last = node.twin.filter(|twin| now < twin.seen_at + TWIN_WARNING_MS);
        let mut warned_at = last.and_then(|twin| twin.warned_at);
        // Only an answer from the member between two attempts by its duplicate proves that there are two processes.
        let is_proven = last.is_some_and(|twin| node.answered_at > Some(twin.seen_at));
        if is_proven && warned_at.is_none_or(|at| at + TWIN_WARNING_MS <= now) {
            warned_at = Some(now);
            let text = format!(
                "Two nodes use the same id {}: the member at {}:{}, and one at {ip}:{}, which is ignored. Stop the second, and \
                 remove its copy of the cluster config file before it starts again.",
                node.id, node.ip, node.tcp_port, header.port
            );
            self.log(Level::Warning, text);
        }
        self.members[sender].twin = Some(Twin { seen_at: now, warned_at });
        if self.members[sender].asked_at.is_none() {
            self.ping(sender, Heartbeat::Ping);
        }
        true
    }

    /// Whether a node has long been known only from gossip, and nothing depends on it. If it is alive, gossip brings it
    /// back after its removal.
    pub(super) fn is_ghost(&self, node: &Node) -> bool {
        let is_its_replica =
            |other: &Node| other.master().is_some_and(|master| self.members[master].id == node.id);
        node.hearsay
            && node.created_at + (2 * self.config.node_timeout_ms).max(MIN_HEARSAY_MS) <= self.now.ms
            && node.slot_count == 0
            && self.is_covered()
            && !self.members.iter().any(|(_, other)| is_its_replica(other))
    }
}
