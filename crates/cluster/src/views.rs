//! The read-only subcommands of CLUSTER, which describe the cluster to clients.
//!
//! The reply formats are those of Redis 7.2, with Valkey's `availability-zone` for a node that has one.

use std::collections::BTreeMap;
use std::fmt::Write;

use redoubt_wire::resp::reply::Reply;
use redoubt_wire::slots::SLOT_COUNT;

use super::id::NodeId;
use super::members::{Health, Key, Node};
use super::nodes_conf::Reader;
use super::{Cluster, ConnId};

/// The form in which clients are given a node's address: `cluster-preferred-endpoint-type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Endpoints {
    /// Nodes are given by IP address.
    #[default]
    Ip,
    /// Nodes are given by host name, or as `?` if they have none.
    Hostname,
    /// No endpoint is given: the client reaches the other nodes where it reached this one.
    Unknown,
}

/// The properties of the requesting client that affect the reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Audience {
    /// Whether the client uses TLS, and so wants the TLS port.
    pub tls: bool,
    /// The form in which the client is given the nodes' addresses.
    pub endpoints: Endpoints,
}

/// The names of messages in CLUSTER INFO, by the numbers of their types.
const MESSAGE_NAMES: [&str; 12] = [
    "ping",
    "pong",
    "meet",
    "fail",
    "publish",
    "auth-req",
    "auth-ack",
    "update",
    "mfstart",
    "module",
    "publishshard",
    "auth-nack",
];

impl Cluster {
    /// This node's shard id, as CLUSTER MYSHARDID reports it.
    pub fn shard(&self) -> NodeId {
        self.members[self.me].shard
    }

    /// CLUSTER NODES: a line for each node, like in `nodes.conf`.
    pub fn describe_nodes(&self, tls: bool) -> String {
        let mut out = String::new();
        for (key, _) in self.members.by_id() {
            self.describe_node(key, tls, &mut out);
            out.push('\n');
        }
        out
    }

    fn describe_node(&self, key: Key, tls: bool, out: &mut String) {
        let mut line = self.line(key);
        // Hide a replica's open slots: tools assume that they must close an open slot on any node that shows it.
        if self.members[key].is_replica() {
            (line.migrating, line.importing) = Default::default();
        }
        line.describe(Reader::Client { tls }, out);
    }

    /// CLUSTER REPLICAS: the lines of a master's replicas, or the error to reply with.
    pub fn describe_replicas(&self, master: &NodeId, tls: bool) -> Result<Vec<String>, String> {
        let key = self.members.find(master).ok_or_else(|| format!("Unknown node {master}"))?;
        if self.members[key].is_replica() {
            return Err("The specified node is not a master".into());
        }
        let describe = |(key, _)| {
            let mut line = String::new();
            self.describe_node(key, tls, &mut line);
            line
        };
        Ok(in_order(self.members.replicas_of(key)).into_iter().map(describe).collect())
    }

    /// CLUSTER COUNT-FAILURE-REPORTS: the number of failure reports about a node, or the error to reply with.
    pub fn failure_reports(&self, node: &NodeId) -> Result<usize, String> {
        let key = self.members.find(node).ok_or_else(|| format!("Unknown node {node}"))?;
        Ok(self.count_reports(key))
    }

    /// CLUSTER INFO. `links_over_limit` is the number of connections that were closed because too many bytes were
    /// waiting on them.
    pub fn describe_state(&self, links_over_limit: u64) -> String {
        let owners = || self.members.iter().map(|(_, node)| node).filter(|node| node.slot_count > 0);
        let slots = |health| -> u32 {
            owners().filter(|node| node.health == health).map(|node| u32::from(node.slot_count)).sum()
        };
        let (up, suspected, failed) = (slots(Health::Up), slots(Health::Suspected), slots(Health::Failed));
        let mut out = String::new();
        let mut line = |name: &str, value: u64| {
            let _ = write!(out, "{name}:{value}\r\n");
        };
        line("cluster_slots_assigned", (up + suspected + failed).into());
        line("cluster_slots_ok", up.into());
        line("cluster_slots_pfail", suspected.into());
        line("cluster_slots_fail", failed.into());
        line("cluster_known_nodes", self.members.len() as u64);
        line("cluster_size", self.members.voters().count() as u64);
        line("cluster_current_epoch", self.current_epoch);
        line("cluster_my_epoch", self.claim().config_epoch);
        for (what, counts) in [("sent", &self.traffic.sent), ("received", &self.traffic.received)] {
            for (name, count) in MESSAGE_NAMES.iter().zip(counts).filter(|(_, count)| **count > 0) {
                line(&format!("cluster_stats_messages_{name}_{what}"), *count);
            }
            line(&format!("cluster_stats_messages_{what}"), counts.iter().sum());
        }
        line("total_cluster_links_buffer_limit_exceeded", links_over_limit);
        format!("cluster_state:{}\r\n{out}", if self.state.ok { "ok" } else { "fail" })
    }

    /// CLUSTER SLOTS: each range of slots with its master, and the replicas that work.
    pub fn reply_slots(&self, audience: Audience, reply: &mut Reply) {
        let ranges = self.owned_ranges();
        reply.array(ranges.len());
        for (first, last, owner) in ranges {
            let replicas = self.working_replicas(owner);
            reply.array(3 + replicas.len());
            reply.integer(first.into());
            reply.integer(last.into());
            self.reply_node(&self.members[owner], audience, reply);
            for (_, replica) in replicas {
                self.reply_node(replica, audience, reply);
            }
        }
    }

    /// Each range of slots that has one owner, in order: its first and its last slot, and the owner.
    fn owned_ranges(&self) -> Vec<(u16, u16, Key)> {
        let (mut ranges, mut first) = (Vec::with_capacity(self.members.len()), 0);
        while first < SLOT_COUNT {
            let owner = self.table.owner(first);
            let end = owner.map_or(0, |owner| self.members[owner].slots.end_of_range(first)).max(first + 1);
            ranges.extend(owner.map(|owner| (first, end - 1, owner)));
            first = end;
        }
        ranges
    }

    /// The replicas that CLUSTER SLOTS lists for a master.
    ///
    /// They include its predecessor from the moment of a switchover, since clients read the slot map just then, and keep
    /// it. With a map in which a master has no replica, phpredis crashes at the next failover.
    fn working_replicas(&self, master: Key) -> Vec<(Key, &Node)> {
        let shard = &self.members[master].shard;
        let works = |(key, node): &(Key, &Node)| {
            let follows = node.master() == Some(master) && self.offset_of(*key) > 0;
            let will_follow = || node.shard == *shard && self.has_just_handed_over(*key);
            (follows || will_follow()) && !node.has_failed()
        };
        in_order(self.members.iter().filter(works))
    }

    /// Writes a node's endpoint into the reply: the preferred form first, then the others.
    fn reply_node(&self, node: &Node, Audience { tls, endpoints }: Audience, reply: &mut Reply) {
        reply.array(4);
        match endpoints {
            Endpoints::Unknown => reply.null(),
            _ => reply.bulk(endpoints.choose(&node.ip, &node.hostname).as_bytes()),
        }
        reply.integer(if tls { node.tls_port } else { node.tcp_port }.into());
        reply.bulk(node.id.as_bytes());
        let mut others = Vec::new();
        if endpoints != Endpoints::Ip {
            others.push(("ip", &node.ip));
        }
        if endpoints != Endpoints::Hostname && !node.hostname.is_empty() {
            others.push(("hostname", &node.hostname));
        }
        if !node.zone.is_empty() {
            others.push(("availability-zone", &node.zone));
        }
        reply.map(others.len());
        for (name, value) in others {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
    }

    /// CLUSTER SHARDS: the slots and the nodes of each shard.
    pub fn reply_shards(&self, endpoints: Endpoints, reply: &mut Reply) {
        let mut shards: BTreeMap<NodeId, Vec<Key>> = BTreeMap::new();
        for (key, node) in self.members.by_id().filter(|(_, node)| !node.handshake) {
            shards.entry(node.shard).or_default().push(key);
        }
        reply.array(shards.len());
        for keys in shards.values() {
            let owner = keys.iter().map(|key| &self.members[*key]).find(|node| node.slot_count > 0);
            let ranges = owner.map(|node| node.slots.ranges()).unwrap_or_default();
            reply.map(2);
            reply.bulk(b"slots");
            reply.array(2 * ranges.len());
            for (first, last) in ranges {
                reply.integer(first.into());
                reply.integer(last.into());
            }
            reply.bulk(b"nodes");
            reply.array(keys.len());
            for &key in keys {
                self.reply_member(key, endpoints, reply);
            }
        }
    }

    fn reply_member(&self, key: Key, endpoints: Endpoints, reply: &mut Reply) {
        let node = &self.members[key];
        let offset = self.offset_of(key);
        let health = match () {
            () if node.has_failed() => "fail",
            () if node.is_replica() && offset == 0 && !self.has_just_handed_over(key) => "loading",
            () => "online",
        };
        let ports = [("port", node.tcp_port), ("tls-port", node.tls_port)];
        let ports = ports.into_iter().filter(|(_, port)| *port != 0);
        let named = !node.hostname.is_empty();
        reply.map(6 + ports.clone().count() + usize::from(named) + usize::from(!node.zone.is_empty()));
        let text = |name: &str, value: &str, reply: &mut Reply| {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        };
        text("id", node.id.as_str(), reply);
        for (name, port) in ports {
            reply.bulk(name.as_bytes());
            reply.integer(port.into());
        }
        text("ip", &node.ip, reply);
        text("endpoint", endpoints.choose(&node.ip, &node.hostname), reply);
        if named {
            text("hostname", &node.hostname, reply);
        }
        text("role", if node.is_replica() { "replica" } else { "master" }, reply);
        reply.bulk(b"replication-offset");
        reply.integer(offset as i64);
        text("health", health, reply);
        if !node.zone.is_empty() {
            text("availability-zone", &node.zone, reply);
        }
    }

    /// CLUSTER LINKS. `buffered` tells how many bytes wait on a connection.
    pub fn reply_links(&self, buffered: impl Fn(ConnId) -> usize, reply: &mut Reply) {
        let mut known: Vec<_> =
            self.conns.iter().filter_map(|(id, conn)| Some((*id, conn, conn.node?))).collect();
        // List the two links of a peer together, the outbound one first.
        known.sort_unstable_by_key(|(id, _, node)| (self.members[*node].id, *id));
        reply.array(known.len());
        for (id, conn, node) in known {
            let waiting = buffered(id);
            reply.map(6);
            reply.bulk(b"direction");
            reply.bulk(if matches!(id, ConnId::In(_)) { b"from" } else { b"to" });
            reply.bulk(b"node");
            reply.bulk(self.members[node].id.as_bytes());
            reply.bulk(b"create-time");
            reply.integer(self.unix_ms(conn.since) as i64);
            reply.bulk(b"events");
            reply.bulk(if waiting > 0 { b"rw" } else { b"r" });
            for name in ["send-buffer-allocated", "send-buffer-used"] {
                reply.bulk(name.as_bytes());
                reply.integer(waiting as i64);
            }
        }
    }

    fn offset_of(&self, key: Key) -> u64 {
        if key == self.me { self.offset } else { self.members[key].offset }
    }
}

/// Puts nodes in the order of their ids, which is the same on every node: clients compare the answers.
fn in_order<'a>(nodes: impl Iterator<Item = (Key, &'a Node)>) -> Vec<(Key, &'a Node)> {
    let mut nodes = Vec::from_iter(nodes);
    nodes.sort_unstable_by_key(|(_, node)| node.id);
    nodes
}
