//! Gossip: what heartbeats report about other nodes, and how the receiver uses it.
//!
//! A heartbeat names some nodes at random, a tenth of all and at least three, and all that its sender suspects. So news
//! of a new node, or of a new address, reaches everybody within a few rounds, and suspicions within one. With
//! sparse pings three are enough, unless a node has just joined.

use std::sync::Arc;

use super::insync::Mode;
use super::members::{Health, Key, Node, Role};
use super::message::{Body, Extension, Flags, Gossip, Header, Heartbeat, Message, Text};
use super::mistakes::Mistake;
use super::{Cluster, ConnId, Ms};

/// The minimum number of nodes in a heartbeat's gossip, if that many exist.
const MIN_NAMED: usize = 3;
/// How far another node's clock may be ahead of ours for its timestamps to be accepted.
const CLOCK_TOLERANCE_MS: u64 = 500;

impl Cluster {
    /// Sends a heartbeat with gossip; `to` is the receiver, if known.
    pub(super) fn heartbeat(&mut self, conn: ConnId, to: Option<Key>, kind: Heartbeat) {
        let reads_extensions = to.is_some_and(|to| self.members[to].extensions);
        self.heartbeat_with(conn, to, kind, reads_extensions);
    }

    /// Like [`Cluster::heartbeat`], but the caller says whether the receiver reads extensions: for an unknown node,
    /// only its PING shows that.
    pub(super) fn heartbeat_with(
        &mut self,
        conn: ConnId,
        to: Option<Key>,
        kind: Heartbeat,
        reads_extensions: bool,
    ) {
        if self.withholds(conn, kind) {
            return;
        }
        let gossip = self.pick_gossip(to);
        let extensions = if reads_extensions { self.extensions(to) } else { Vec::new() };
        let body = Body::Heartbeat { kind, gossip, extensions };
        let header = Header { proof: self.proof_for(conn), ..self.header() };
        self.send_message(conn, Arc::new(Message { header, body }));
    }

    pub(super) fn pick_gossip(&mut self, to: Option<Key>) -> Vec<Gossip> {
        let count = self.members.len();
        let from = self.random(count as Ms) as usize;
        let share = if self.watch.is_sparse && !self.watch.has_newcomers { 0 } else { count / 10 };
        let wanted = share.max(MIN_NAMED);
        // A node without an address is gossiped about only to report that it is down: the others need that to declare
        // it failed.
        let hush = self.planted.is(Mistake::NoAddressNoFailure);
        let is_known = |node: &Node| !node.handshake && (node.has_address() || !node.is_up() && !hush);
        let worth = |(key, node): &(Key, &Node)| {
            is_known(node)
                && *key != self.me
                && Some(*key) != to
                && node.health != Health::Suspected
                && (node.slot_count > 0
                    || node.is_replica() && node.has_failed()
                    || node.reachable().is_some())
        };
        // Take consecutive nodes from a random position: no node is named twice, and each as often as any other.
        let members = &self.members;
        let others = members.starting_at(from).filter(worth).take(wanted);
        self.suspects.retain(|key| members.get(*key).is_some_and(|node| node.health == Health::Suspected));
        let suspected = self.suspects.iter().map(|key| (*key, &members[*key]));
        let suspected = suspected.filter(|(key, node)| is_known(node) && Some(*key) != to);
        let mut gossip = Vec::with_capacity(wanted + self.suspects.len());
        gossip.extend(others.chain(suspected).map(|(_, node)| self.gossip_about(node)));
        gossip
    }

    fn gossip_about(&self, node: &Node) -> Gossip {
        let (port, other_port) = self.ports_to_tell(node);
        Gossip {
            node: node.id,
            ping_sent_s: node.asked_at.map_or(0, |at| (self.unix_ms(at) / 1000) as u32),
            pong_received_s: node.pong_at.map_or(0, |at| (self.unix_ms(at) / 1000) as u32),
            ip: node.ip.clone(),
            port,
            other_port,
            bus_port: node.bus_port,
            flags: node.flags(),
        }
    }

    fn ports_to_tell(&self, node: &Node) -> (u16, u16) {
        if self.config.tls { (node.tls_port, node.tcp_port) } else { (node.tcp_port, node.tls_port) }
    }

    /// Converts the main and the secondary port that a peer sent into the plain and the TLS port.
    pub(super) fn ports_told(&self, port: u16, other_port: u16) -> (u16, u16) {
        if self.config.tls { (other_port, port) } else { (port, other_port) }
    }

    /// Converts a monotonic time to wall-clock time.
    pub(super) fn unix_ms(&self, at: Ms) -> u64 {
        (self.clocks.unix_ms + at).saturating_sub(self.clocks.ms)
    }

    pub(super) fn extensions(&self, to: Option<Key>) -> Vec<Extension> {
        let me = &self.members[self.me];
        let mut all = Vec::new();
        if !me.hostname.is_empty() {
            all.push(Extension::Hostname(me.hostname.clone()));
        }
        if !me.nodename.is_empty() {
            all.push(Extension::Nodename(me.nodename.clone()));
        }
        let left = |until: &Ms| until.saturating_sub(self.now.ms).div_ceil(1000);
        all.extend(
            self.forgotten.iter().map(|(&node, until)| Extension::Forgotten { node, ttl_s: left(until) }),
        );
        // A new replica does not send its shard id until it announces its role. Valkey would take it for a master of
        // that shard, and ignore its later heartbeats as stale if their epoch is lower.
        if !me.is_replica() || self.disk.told().master.is_some() {
            all.push(Extension::Shard(me.shard));
        }
        // Redis, and Valkey before 9.1, would log a warning for each heartbeat that names a zone.
        let knows_zones = |node: &Node| node.refusals || !node.zone.is_empty();
        if !me.zone.is_empty() && to.is_some_and(|to| knows_zones(&self.members[to])) {
            all.push(Extension::Zone(me.zone.clone()));
        }
        // Redis logs a warning for each unknown extension. It does not understand vote refusals either, so the
        // `refusals` flag identifies it.
        let is_rival = |node: &Node| node.refusals && me.is_replica() && node.master() == me.master();
        // A master that shuts down offers its role to a drained replica last.
        let is_our_master = |to: Key| self.members[to].refusals && me.master() == Some(to);
        if self.config.replica_priority != 0
            && to.is_some_and(|to| is_rival(&self.members[to]) || is_our_master(to))
        {
            all.push(Extension::Priority(self.config.replica_priority));
        }
        // Select the receivers of open slots by shard: after a failover, a node of our shard becomes our replica before
        // we learn of it.
        let is_of_shard = |node: &Node| node.refusals && node.shard == me.shard;
        if self.disk.told().master.is_none() && to.is_some_and(|to| is_of_shard(&self.members[to])) {
            all.extend(self.open_slot_extensions());
        }
        all
    }

    /// Processes a member's gossip about other nodes.
    pub(super) fn take_gossip(&mut self, from: Key, gossip: &[Gossip]) {
        for news in gossip {
            let ailing = news.flags.any(Flags::SUSPECTED | Flags::FAILED);
            match self.members.find(&news.node) {
                Some(about) if about == self.me => {}
                Some(about) => {
                    self.report(from, about, ailing);
                    if news.flags.any(Flags::SUSPECTED) {
                        self.repeat_verdict(from, about);
                    }
                    if ailing {
                        self.check_far_node(about);
                    } else {
                        self.take_pong_time(about, news.pong_received_s);
                        self.take_address(about, news);
                    }
                }
                None => self.hear_of(news),
            }
        }
    }

    /// In a large cluster a PONG that another node received counts like one of our own, which saves most PINGs.
    fn take_pong_time(&mut self, about: Key, pong_received_s: u32) {
        if !self.pings_many() || self.count_reports(about) > 0 {
            return;
        }
        let at = u64::from(pong_received_s) * 1000;
        if at > self.now.unix_ms + CLOCK_TOLERANCE_MS {
            return;
        }
        let at = self.now.ms.saturating_sub(self.now.unix_ms.saturating_sub(at));
        let node = &mut self.members[about];
        if node.is_up() && node.asked_at.is_none() && node.pong_at.is_none_or(|known| known < at) {
            node.pong_at = Some(at);
            node.heard_at = node.heard_at.max(at);
        }
    }

    /// Takes a node's new address from gossip: a node that we cannot reach, but others can, may have moved.
    fn take_address(&mut self, about: Key, news: &Gossip) {
        let node = &self.members[about];
        let (tcp_port, tls_port) = self.ports_told(news.port, news.other_port);
        let same = node.ip == news.ip && node.bus_port == news.bus_port;
        if node.is_up() && node.has_address() || same || news.ip.is_empty() {
            return;
        }
        self.move_node(about, news.ip.clone(), [tcp_port, tls_port, news.bus_port]);
    }

    /// Adds a node that we know only from gossip. Its address may belong to another node by now, so the first answer
    /// from there must confirm its id (`membership`).
    fn hear_of(&mut self, news: &Gossip) {
        // A node that is down may have been forgotten here, by a command that the sender missed. It matters only as the
        // possible owner of slots for which we know no owner.
        let never_answered = news.ping_sent_s != 0 && news.pong_received_s == 0;
        let is_down = news.flags.any(Flags::SUSPECTED | Flags::FAILED) || never_answered;
        if is_down && (news.flags.any(Flags::REPLICA) || self.is_covered())
            || news.flags.any(Flags::NO_ADDRESS | Flags::HANDSHAKE)
            || self.forgotten.contains_key(&news.node)
        {
            return;
        }
        let (tcp_port, tls_port) = self.ports_told(news.port, news.other_port);
        // Until a node reports its shard id, which older versions never do, all nodes use its node id instead.
        let mut node = Node::new(news.node, news.node, self.now.ms);
        (node.ip, node.tcp_port, node.tls_port, node.bus_port) =
            (news.ip.clone(), tcp_port, tls_port, news.bus_port);
        node.hearsay = true;
        if news.flags.any(Flags::REPLICA) {
            node.role = Role::Replica(None);
        }
        if node.has_address()
            && let Some(key) = self.members.add(node)
        {
            self.changed();
            self.tend(key);
        }
    }

    /// Processes the extensions of a member's heartbeat.
    pub(super) fn take_extensions(&mut self, from: Key, extensions: &[Extension]) {
        let (mut hostname, mut nodename, mut shard) = (Text::default(), Text::default(), None);
        let (mut zone, mut priority) = (Text::default(), 0);
        for extension in extensions {
            match extension {
                Extension::Hostname(name) => hostname = name.clone(),
                Extension::Nodename(name) => nodename = name.clone(),
                Extension::Zone(name) => zone = name.clone(),
                Extension::Forgotten { node, ttl_s } => self.told_to_forget(node, *ttl_s),
                Extension::Shard(id) => shard = Some(*id),
                Extension::Priority(told) => priority = *told,
                Extension::OpenSlots { .. } => {}
                Extension::Unknown(kind) => {
                    self.log(super::Level::Debug, format!("Received unknown extension type {kind}"));
                }
            }
        }
        // A node sends no extensions until it knows that we read them, so their absence must not clear its names.
        let Some(node) = self.members.get(from).filter(|_| !extensions.is_empty()) else { return };
        // A replica belongs to its master's shard, even if it has not learned that shard's id yet.
        // A node with an in-sync set stays in its shard even if its master leaves.
        let has_set = |node: &Node| node.insync.mode == Mode::On;
        let of_master = node.master().filter(|_| !has_set(node)).map(|master| self.members[master].shard);
        let shard = of_master.or(shard).unwrap_or(node.shard);
        if (&node.hostname, &node.nodename, &node.zone, node.shard) != (&hostname, &nodename, &zone, shard) {
            let node = &mut self.members[from];
            (node.hostname, node.nodename, node.zone, node.shard) = (hostname, nodename, zone, shard);
            let stays = self.has_set().then_some(self.me);
            let follows = |(key, node): &(Key, &mut Node)| {
                node.master() == Some(from) && !has_set(node) && Some(*key) != stays
            };
            for (_, replica) in self.members.iter_mut().filter(follows) {
                replica.shard = shard;
            }
            self.changed();
        }
        self.members[from].priority = priority;
    }
}
