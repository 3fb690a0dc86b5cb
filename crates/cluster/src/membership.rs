//! Cluster membership: how nodes meet, move, change roles, and are forgotten.
//!
//! A node joins through a handshake. A member is given its address (CLUSTER MEET) and sends a MEET there; the receiver
//! sends a PING back over a connection of its own. Until the answer reveals its id, a node is listed in the table under
//! a placeholder id. From then on the two trust each other's gossip, so both clusters become one. `strangers` says
//! which nodes are kept out.

use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::id::NodeId;
use super::members::{Health, Key, Node, Role};
use super::message::{Body, Extension, Flags, Gossip, Header, Heartbeat, Text};
use super::nodes_conf::{NodeLine, NodesConf};
use super::{Cluster, ConnId, Level, Ms, Output};

/// The time during which a forgotten node is not added again, so that an operator can tell all other nodes to forget
/// it.
const FORGET_FOR_MS: Ms = 60_000;

impl Cluster {
    /// Starts a handshake with the node at this address, unless one is in progress.
    pub(super) fn meet(&mut self, ip: Text, [tcp_port, tls_port, bus_port]: [u16; 3], first_word: bool) {
        let under_way = |node: &Node| {
            node.handshake && node.ip == ip && node.bus_port == bus_port && node.tcp_port == tcp_port
        };
        if self.members.iter().any(|(_, node)| under_way(node)) {
            return;
        }
        let mut node = Node::new(NodeId::random(&mut self.rng), NodeId::random(&mut self.rng), self.now.ms);
        (node.ip, node.tcp_port, node.tls_port, node.bus_port) = (ip, tcp_port, tls_port, bus_port);
        (node.handshake, node.meet, node.by_hand) = (true, first_word, first_word);
        if let Some(key) = self.members.add(node) {
            self.tend(key);
        }
    }

    /// Processes a PING, PONG or MEET, and answers a PING or MEET.
    pub(super) fn take_heartbeat(
        &mut self,
        conn: ConnId,
        sender: Option<Key>,
        header: &Header,
        kind: Heartbeat,
        gossip: &[Gossip],
        extensions: &[Extension],
    ) {
        if sender.is_none() && kind == Heartbeat::Ping {
            self.warn_stranger(conn, header);
        }
        if sender.is_none() && self.refuses_to_join(conn, header, kind, gossip) {
            return;
        }
        let asks = kind != Heartbeat::Pong;
        if asks {
            self.learn_own_address(conn, kind);
            if sender.is_none() && kind == Heartbeat::Meet {
                let ip = self.sender_ip(conn, header);
                let (tcp_port, tls_port) = self.ports_told(header.port, header.other_port);
                self.meet(ip, [tcp_port, tls_port, header.bus_port], false);
            }
        }
        let sender = match self.check_identity(conn, sender, header) {
            Ok(sender) => sender,
            Err(Stranger) => return,
        };
        if let Some(sender) = sender {
            if let (ConnId::In(_), Heartbeat::Ping) = (conn, kind) {
                self.follow_address(conn, sender, header);
            }
            if let (ConnId::Out(_), Heartbeat::Pong) = (conn, kind) {
                self.answered(sender);
            }
            self.members[sender].no_failover = header.flags.any(Flags::NO_FAILOVER);
            let former_master = self.members[sender].master();
            self.note_role(sender, header);
            self.weigh_claims(sender, header);
            self.witness(sender, former_master);
            self.resolve_collision(sender, header.config_epoch);
            self.take_gossip(sender, gossip);
            self.take_extensions(sender, extensions);
            // An extension may have caused the sender to be forgotten.
            if self.members.get(sender).is_some() {
                self.follow_successor(sender, former_master);
                self.copy_open_slots(conn, sender, extensions);
            }
        }
        // Any correction of the sender's claims was sent before this PONG, so the sender reads it first.
        if asks && self.conns.contains_key(&conn) {
            let to = sender.filter(|key| self.members.get(*key).is_some());
            let reads_extensions =
                header.marks.extensions || to.is_some_and(|to| self.members[to].extensions);
            self.heartbeat_with(conn, to, Heartbeat::Pong, reads_extensions);
        }
    }

    /// Our address is the one at which others reach us, unless one is configured. A MEET is trusted more than a PING:
    /// it was sent to an address that somebody chose.
    pub(super) fn learn_own_address(&mut self, conn: ConnId, kind: Heartbeat) {
        let me = &mut self.members[self.me];
        let Some(ip) = self.conns.get(&conn).map(|c| c.local_ip.clone()).filter(|ip| !ip.is_empty()) else {
            return;
        };
        if self.config.announce_ip.is_empty() && (kind == Heartbeat::Meet || me.ip.is_empty()) && me.ip != ip
        {
            me.ip = ip.clone();
            self.log(Level::Notice, format!("IP address for this node updated to {ip}"));
            self.changed();
        }
    }

    pub(super) fn sender_ip(&self, conn: ConnId, header: &Header) -> Text {
        if header.ip.is_empty() {
            self.conns.get(&conn).map(|c| c.peer_ip.clone()).unwrap_or_default()
        } else {
            header.ip.clone()
        }
    }

    /// Checks that the node answering on an outbound connection is the one that we meant to reach.
    fn check_identity(
        &mut self,
        conn: ConnId,
        sender: Option<Key>,
        header: &Header,
    ) -> Result<Option<Key>, Stranger> {
        let ConnId::Out(_) = conn else { return Ok(sender) };
        let Some(wanted) = self.conns.get(&conn).and_then(|c| c.node) else { return Err(Stranger) };
        if Some(wanted) == sender {
            return Ok(sender);
        }
        if !self.members[wanted].handshake {
            self.lose_address(conn, wanted, header.sender);
            return Err(Stranger);
        }
        if let Some(known) = sender {
            // The node was already known under its real id, perhaps at another address.
            let place = &self.members[wanted];
            let (ip, ports) = (place.ip.clone(), [place.tcp_port, place.tls_port, place.bus_port]);
            self.drop_node(wanted);
            if !self.members[known].is_up() || !self.members[known].has_address() {
                self.move_node(known, ip, ports);
            }
            return Err(Stranger);
        }
        self.members.rename(wanted, header.sender);
        self.members[wanted].handshake = false;
        self.members[wanted].shard = header.sender;
        self.log(Level::Debug, format!("Handshake with node {} completed.", header.sender));
        self.note_header_of_newcomer(wanted, header);
        self.changed();
        Ok(Some(wanted))
    }

    fn note_header_of_newcomer(&mut self, key: Key, header: &Header) {
        let node = &mut self.members[key];
        (node.heard_at, node.offset, node.offset_at) = (self.now.ms, header.offset, self.now.ms);
        node.extensions = header.marks.extensions || header.flags.any(Flags::EXTENSIONS);
        (node.refusals, node.light) = (header.flags.any(Flags::REFUSALS), header.marks.light);
        self.note_marks(key, header.marks.insync);
        self.note_epochs(key, header);
    }

    /// Handles a message with our own id: we met ourselves, we have a member's former address, or a copy of our
    /// `nodes.conf` is in use elsewhere.
    pub(super) fn heard_myself(&mut self, conn: ConnId, body: &Body) {
        let wanted = self.conns.get(&conn).and_then(|c| c.node);
        match (conn, wanted, body) {
            (_, Some(wanted), _) if self.members[wanted].handshake => self.drop_node(wanted),
            (ConnId::Out(_), Some(wanted), _) => self.lose_address(conn, wanted, self.id()),
            // Only the other end of the connection knows which member it was meant for.
            (ConnId::In(_), _, Body::Heartbeat { kind: Heartbeat::Ping, .. }) => {
                self.heartbeat_with(conn, None, Heartbeat::Pong, false);
            }
            _ => self.log(Level::Debug, "Ignoring a message with my own node id".into()),
        }
    }

    /// A node that pings us from another address has moved.
    fn follow_address(&mut self, conn: ConnId, sender: Key, header: &Header) {
        let ip = self.sender_ip(conn, header);
        let (tcp_port, tls_port) = self.ports_told(header.port, header.other_port);
        let node = &self.members[sender];
        let known = (&node.ip, node.tcp_port, node.tls_port, node.bus_port);
        if !ip.is_empty() && known != (&ip, tcp_port, tls_port, header.bus_port) {
            self.move_node(sender, ip, [tcp_port, tls_port, header.bus_port]);
        }
    }

    pub(super) fn move_node(&mut self, key: Key, ip: Text, [tcp_port, tls_port, bus_port]: [u16; 3]) {
        if let Some(link) = self.members[key].link {
            self.close(link.conn);
        }
        let node = &mut self.members[key];
        (node.ip, node.tcp_port, node.tls_port, node.bus_port, node.retry_at) =
            (ip, tcp_port, tls_port, bus_port, 0);
        (node.answered_at, node.refused_since) = (None, None);
        let port = if self.config.tls { tls_port } else { tcp_port };
        let text =
            format!("Address updated for node {}, now {}:{port}", self.name(key), self.members[key].ip);
        self.log(Level::Notice, text);
        self.changed();
        if self.members[self.me].master() == Some(key) {
            self.follow_master();
        }
        self.tend(key);
    }

    /// Notes whether the sender is a master, or whose replica it is.
    fn note_role(&mut self, sender: Key, header: &Header) {
        let Some(master) = header.master else {
            // A sender without slots may have been reset, which also lowers its epoch.
            if !self.is_overtaken(sender, header) || header.slots.is_empty() {
                self.set_master_role(sender);
            }
            return;
        };
        let master = self.members.find(&master).filter(|key| *key != sender);
        let node = &self.members[sender];
        if node.is_master() {
            let same_shard = master.is_some_and(|master| self.members[master].shard == node.shard);
            // There are two connections between us and the sender, so an older message may arrive after a newer one.
            if same_shard && node.slot_count > 0 && node.config_epoch > header.config_epoch {
                return;
            }
            if let Some(master) = master.filter(|master| *master != self.me) {
                self.pass_slots_on(sender, master, header);
            }
            self.raise_epoch(sender, header.config_epoch);
            let left = self.members[sender].slots.clone();
            self.assign(&left, None);
            self.members[sender].migrate_to = false;
        }
        let role = Role::Replica(master);
        if self.members[sender].role != role {
            self.set_role(sender, role);
            if let Some(master) = master {
                self.members[sender].shard = self.members[master].shard;
                if self.members[master].is_voter() && self.members[self.me].master() == Some(sender) {
                    self.follow_grandmaster();
                }
            }
            self.heard_news_of(sender);
        }
    }

    /// Gives a former master's slots to its new master, so that they are not unowned until that master's own claim
    /// arrives.
    fn pass_slots_on(&mut self, former: Key, master: Key, header: &Header) {
        let (old, new) = (&self.members[former], &self.members[master]);
        if old.shard != new.shard && old.slots.common(&header.slots).is_empty() {
            return;
        }
        if new.config_epoch < header.config_epoch {
            let id = new.id;
            self.updated(&id, header.config_epoch, &header.slots);
        } else if new.config_epoch == header.config_epoch && old.config_epoch < new.config_epoch {
            // We already learned the new master's epoch from a message without slot claims.
            let mut slots = old.slots.common(&header.slots);
            slots.extend(&new.slots.without(&self.table.unclaimed));
            let former_master = new.master();
            self.set_master_role(master);
            self.take_claims(master, header.config_epoch, &slots);
            self.witness(master, former_master);
        }
    }

    pub(super) fn set_master_role(&mut self, key: Key) {
        if let Role::Replica(master) = self.members[key].role {
            self.set_role(key, Role::Master);
            // The promoted node's shard had replicas, so it is a target for replica migration.
            self.members[key].migrate_to = master.is_some();
            self.heard_news_of(key);
        }
    }

    /// Changes a node's role. A master that has had replicas is a target for replica migration, unless they left it for
    /// another master.
    pub(super) fn set_role(&mut self, key: Key, role: Role) {
        let before = std::mem::replace(&mut self.members[key].role, role);
        if key == self.me {
            self.members[key].standing.master_forgot = false;
        }
        if let Role::Replica(Some(master)) = before {
            let has_others = self.members.replicas_of(master).next().is_some();
            self.members[master].migrate_to = has_others;
        }
        if let Role::Replica(Some(master)) = role {
            self.members[master].migrate_to = true;
        }
    }

    /// Removes a node and all references to it.
    pub(super) fn drop_node(&mut self, key: Key) {
        let node = &self.members[key];
        let conns = [node.link.map(|link| link.conn), node.inbound];
        let left = node.slots.clone();
        conns.into_iter().flatten().for_each(|conn| self.close(conn));
        self.assign(&left, None);
        self.table.close_for(key);
        self.drop_peer(self.members[key].id);
        self.suspicions.retain(|suspected| *suspected != key);
        for (_, other) in self.members.iter_mut() {
            other.reports.retain(|(from, _)| *from != key);
            if other.role == Role::Replica(Some(key)) {
                other.role = Role::Replica(None);
            }
        }
        if !self.members.remove(key).handshake {
            self.changed();
        }
    }

    /// Removes a node, and does not add it again for a while. Other nodes are told to do the same.
    pub(super) fn forget(&mut self, key: Key) {
        self.forgotten.insert(self.members[key].id, self.now.ms + FORGET_FOR_MS);
        self.drop_node(key);
    }

    pub(super) fn told_to_forget(&mut self, node: &NodeId, ttl_s: u64) {
        let Some(key) = self.members.find(node) else { return };
        if key != self.me && self.members[self.me].master() != Some(key) {
            let for_ms = ttl_s.saturating_mul(1000).min(FORGET_FOR_MS);
            self.drop_node(key);
            self.forgotten.insert(*node, self.now.ms + for_ms);
        }
    }

    /// Loads the state from `nodes.conf`. The other nodes' health is determined anew.
    pub(super) fn load(&mut self, conf: NodesConf) {
        let now = self.now.ms;
        self.current_epoch = conf.nodes.iter().map(|n| n.config_epoch).fold(conf.current_epoch, u64::max);
        self.last_vote_epoch = conf.last_vote_epoch;
        for line in &conf.nodes {
            let key = if line.flags.any(Flags::MYSELF) {
                self.members.rename(self.me, line.id);
                self.me
            } else {
                let Some(key) = self.members.add(Node::new(line.id, line.id, now)) else { continue };
                key
            };
            let node = &mut self.members[key];
            (node.ip, node.tcp_port, node.tls_port, node.bus_port) =
                (line.ip.clone(), line.tcp_port, line.tls_port, line.bus_port);
            (node.hostname, node.nodename) = (line.hostname.clone(), line.nodename.clone());
            node.zone = line.zone.clone();
            node.no_failover = line.flags.any(Flags::NO_FAILOVER);
            if !line.flags.any(Flags::REPLICA) {
                node.config_epoch = line.config_epoch;
                self.assign(&line.slots, Some(key));
            }
        }
        for line in conf.nodes.iter() {
            let Some(key) = self.members.find(&line.id) else { continue };
            let master = line.master.and_then(|id| self.members.find(&id)).filter(|master| *master != key);
            if line.flags.any(Flags::REPLICA) {
                self.set_role(key, Role::Replica(master));
            }
            // Files of Redis 7.0 and older have no shard ids: a replica belongs to its master's shard.
            let of_master =
                conf.nodes.iter().find(|n| Some(n.id) == line.master).map(|m| m.shard.unwrap_or(m.id));
            self.members[key].shard = line.shard.or(of_master).unwrap_or(line.id);
            for (slot, other) in &line.migrating {
                self.table.migrating.extend(self.members.find(other).map(|other| (*slot, other)));
            }
            for (slot, other) in &line.importing {
                self.table.importing.extend(self.members.find(other).map(|other| (*slot, other)));
            }
        }
        self.log(Level::Notice, format!("Node configuration loaded, I'm {}", self.id()));
        self.disk.loaded(self.claim());
        if self.members[self.me].is_replica() {
            self.follow_master();
        }
    }

    /// The contents to write to `nodes.conf`.
    pub(super) fn conf(&self) -> NodesConf {
        NodesConf {
            current_epoch: self.current_epoch,
            last_vote_epoch: self.last_vote_epoch,
            nodes: self
                .members
                .by_id()
                .filter(|(_, n)| !n.handshake)
                .map(|(key, _)| self.line(key))
                .collect(),
        }
    }

    /// A node's line in `nodes.conf` and CLUSTER NODES.
    pub(super) fn line(&self, key: Key) -> NodeLine {
        let node = &self.members[key];
        let mine = key == self.me;
        let open = |slots: &std::collections::BTreeMap<u16, Key>| -> Vec<(u16, NodeId)> {
            let slots = slots.iter().filter(|_| mine);
            slots.map(|(slot, other)| (*slot, self.members[*other].id)).collect()
        };
        NodeLine {
            id: node.id,
            ip: node.ip.clone(),
            tcp_port: node.tcp_port,
            tls_port: node.tls_port,
            bus_port: node.bus_port,
            hostname: node.hostname.clone(),
            nodename: node.nodename.clone(),
            zone: node.zone.clone(),
            shard: Some(node.shard),
            flags: if mine { node.flags().without(Flags::NO_ADDRESS) | Flags::MYSELF } else { node.flags() },
            master: node.master().map(|master| self.members[master].id),
            ping_sent_ms: if mine { 0 } else { node.asked_at.map_or(0, |at| self.unix_ms(at)) },
            pong_received_ms: node.pong_at.map_or(0, |at| self.unix_ms(at)),
            config_epoch: node.master().map_or(node.config_epoch, |master| self.members[master].config_epoch),
            connected: mine || node.link.is_some_and(|link| link.up),
            slots: SlotSet::clone(&node.slots),
            migrating: open(&self.table.migrating),
            importing: open(&self.table.importing),
        }
    }

    /// Leaves the cluster and becomes an empty master that knows no other node. `hard` also takes a new id and resets
    /// the epoch to 0.
    pub(super) fn reset(&mut self, hard: bool) {
        self.say_farewell();
        if self.members[self.me].is_replica() {
            self.set_master_role(self.me);
            self.disk.following = false;
            self.out.push_back(Output::Promote);
            self.out.push_back(Output::DropData);
        }
        self.end_hand_over();
        self.table.close_all();
        let me = self.me;
        for key in self.members.keys().into_iter().filter(|key| *key != me) {
            self.drop_node(key);
        }
        self.assign(&SlotSet::full(), None);
        self.forgotten.clear();
        self.drop_records();
        self.electorate = 0;
        let me = &mut self.members[self.me];
        (me.migrate_to, me.health) = (false, Health::Up);
        // Take a new shard id: the old shard continues without this node.
        me.shard = NodeId::random(&mut self.rng);
        if hard {
            (self.current_epoch, self.last_vote_epoch) = (0, 0);
            me.config_epoch = 0;
            self.log(Level::Notice, "configEpoch set to 0 via CLUSTER RESET HARD".into());
            let id = NodeId::random(&mut self.rng);
            self.members.rename(self.me, id);
            self.log(Level::Notice, format!("Node hard reset, now I'm {id}"));
        }
        self.disk.loaded(self.claim());
        self.changed();
    }
}

/// The error for an answer from a node other than the one that we meant to reach.
struct Stranger;

/// A node's slots, or its master if it is a replica: the part of its state that other nodes act on.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Claim {
    pub master: Option<NodeId>,
    pub config_epoch: u64,
    pub slots: Arc<SlotSet>,
}

impl Cluster {
    /// Our current role and slot claim. A replica claims the slots that its master owns.
    pub(super) fn claim(&self) -> Claim {
        let me = &self.members[self.me];
        match me.master() {
            Some(master) => {
                let master = &self.members[master];
                Claim {
                    master: Some(master.id),
                    config_epoch: master.config_epoch,
                    slots: master.slots.clone(),
                }
            }
            None => Claim { master: None, config_epoch: me.config_epoch, slots: self.claimable(&me.slots) },
        }
    }
}
