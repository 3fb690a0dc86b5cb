//! Connections to the other nodes, and the heartbeats that go over them.
//!
//! Each node opens a connection to each other one and sends its PINGs there; the answers come back the same way. So two
//! connections join any two nodes, and a message to a node may take either.
//!
//! The masters decide that a master has failed, so they ping each other every twentieth of the node timeout, where
//! Redis waits half of it. The first PING that a dead master leaves unanswered is then sent soon after its death, and
//! the timeout that begins there ends when it should (`failure`). Other PINGs are sent every third of the node timeout,
//! or every second. With many nodes that would be too much traffic, so the intervals grow, up to half the node timeout.
//! If all shards have in-sync sets, most of these PINGs are not needed at all (`watch`).
//!
//! In all but large clusters, PINGs go out when the time of day is a multiple of their interval. So one wake-up serves
//! all links, and also the PINGs of nodes whose hosts agree on the time. Nothing else depends on that agreement.

use std::sync::Arc;

use super::admission::Admission;
use super::id::NodeId;
use super::members::{Key, Link, Node};
use super::message::{Body, Flags, Header, Heartbeat, Marks, Message, Proof, Text};
use super::{Cluster, ConnId, Level, Ms, Output};

/// A timer that fires less than this late is put down to scheduling noise.
pub(super) const LATENESS_SLACK_MS: Ms = 50;
/// A stall of the process is logged if it lasts at least half the node timeout, clamped to these bounds.
const STALL_MS: std::ops::RangeInclusive<Ms> = 250..=2000;
/// The delay after a failed connection attempt: a tenth of the time for which the node has been silent, within these
/// bounds.
const RETRY_MS: Ms = 100;
const LONGEST_RETRY_MS: Ms = 1000;
/// The minimum time that a node is given to send its id after a MEET.
const MIN_HANDSHAKE_MS: Ms = 1000;
/// The interval for slow periodic work, such as pinging the longest-silent node regardless of the timeout.
pub(super) const ROUND_MS: Ms = 1000;
/// The minimum time between two PINGs that a node sends, to any peers.
const PING_SPACING_MS: Ms = 5;
/// The longest time that a PING may spend in a queue that drains, in node timeouts. It bounds the queue for a slow peer.
const QUEUED_TIMEOUTS: Ms = 5;
/// The cluster size from which PONGs that other nodes received count like our own.
const LARGE: usize = 100;

/// An established connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Conn {
    /// The node at the other end, if known.
    pub node: Option<Key>,
    pub since: Ms,
    /// When a member's message last arrived on this connection.
    pub heard_at: Ms,
    /// When the peer last took bytes of a queue on this connection.
    pub drained_at: Ms,
    /// The number of PINGs that a member has sent on this connection.
    pub pings: u64,
    pub local_ip: Text,
    pub peer_ip: Text,
    pub admission: Admission,
}

/// The counts of sent and received messages, indexed by message type.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    pub sent: [u64; 12],
    pub received: [u64; 12],
}

impl Cluster {
    /// Performs the actions that are due for one node, and sets the timer for the next.
    pub(super) fn tend(&mut self, key: Key) {
        let now = self.now.ms;
        let node = &self.members[key];
        if node.handshake {
            let end = node.created_at + self.config.node_timeout_ms.max(MIN_HANDSHAKE_MS);
            if end <= now {
                return self.give_up_handshake(key);
            }
            self.wake_at(end);
        } else if self.is_ghost(node) {
            return self.drop_node(key);
        }
        self.tend_link(key);
        self.tend_heartbeat(key);
        self.tend_host(key);
        self.judge_silence(key);
    }

    fn tend_link(&mut self, key: Key) {
        let (now, timeout) = (self.now.ms, self.config.node_timeout_ms);
        let node = &mut self.members[key];
        let Some(link) = node.link else {
            if !node.has_address() {
                // A node without an address cannot be pinged, but its silence still counts.
                node.asked_at.get_or_insert(now);
                return;
            }
            if node.retry_at > now {
                let at = node.retry_at;
                return self.wake_at(at);
            }
            return self.connect(key);
        };
        let Some(asked_at) = node.asked_at else { return };
        // Our PING may wait behind published messages, which a new connection would lose.
        let drained_at = self.conns.get(&link.conn).map_or(0, |conn| conn.drained_at);
        let asked_at = drained_at.clamp(asked_at, asked_at + QUEUED_TIMEOUTS * timeout);
        // Both nodes may be alive and only the connection broken: reconnecting shows which.
        let link_timeout = if link.up { timeout } else { timeout / 2 };
        let silent = (link.since + link_timeout).max(asked_at.max(node.heard_at) + timeout / 2);
        // A node that sends us messages but never answers has lost our PING.
        let end = silent.min(link.since.max(asked_at) + 2 * timeout);
        if end <= now {
            node.refused_since = None;
            self.close(link.conn);
            self.connect(key);
        } else {
            self.wake_at(end);
        }
    }

    fn connect(&mut self, key: Key) {
        self.next_conn += 1;
        let conn = ConnId::Out(self.next_conn);
        let now = self.now.ms;
        let node = &mut self.members[key];
        // If no connection can be made, no PING will be sent, but the node's silence still counts.
        node.asked_at.get_or_insert(now);
        node.link = Some(Link { conn, up: false, since: now });
        let (ip, port) = (node.ip.clone(), node.bus_port);
        self.conns.insert(conn, Conn { node: Some(key), since: now, ..Conn::default() });
        self.out.push_back(Output::Connect { conn, ip, port });
        self.wake_at(now + self.config.node_timeout_ms / 2);
    }

    /// Closes an inbound or outbound connection.
    pub(super) fn close(&mut self, conn: ConnId) {
        if self.lose(conn).is_some() {
            self.out.push_back(Output::Close { conn });
        }
    }

    /// DEBUG CLUSTERLINK KILL: closes the chosen connections with a node. The outbound one is opened again after a
    /// pause.
    pub fn close_links(&mut self, id: &NodeId, chosen: impl Fn(ConnId) -> bool) -> Result<(), String> {
        let key = self.members.find(id).ok_or_else(|| format!("Unknown node {id}"))?;
        let again_at = self.now.ms + RETRY_MS;
        let node = &mut self.members[key];
        node.retry_at = again_at;
        let conns = [node.link.map(|link| link.conn), node.inbound];
        conns.into_iter().flatten().filter(|conn| chosen(*conn)).for_each(|conn| self.close(conn));
        self.wake_at(again_at);
        Ok(())
    }

    /// A connection's name in the log.
    pub fn describe_link(&self, conn: ConnId) -> String {
        let direction = if let ConnId::In(_) = conn { "from" } else { "to" };
        let node = self.conns.get(&conn).and_then(|conn| conn.node);
        format!("{direction} node {}", node.map_or("", |key| self.members[key].id.as_str()))
    }

    /// Forgets a connection, and returns the node at its other end.
    fn lose(&mut self, conn: ConnId) -> Option<Option<Key>> {
        let key = self.conns.remove(&conn)?.node;
        if let Some(key) = key {
            let node = &mut self.members[key];
            node.link = node.link.filter(|link| link.conn != conn);
            node.inbound = node.inbound.filter(|inbound| *inbound != conn);
        }
        Some(key)
    }

    pub(super) fn connected(&mut self, conn: ConnId) {
        let Some(key) = self.conns.get(&conn).and_then(|c| c.node) else { return };
        let now = self.now.ms;
        let node = &mut self.members[key];
        let Some(link) = &mut node.link else { return };
        *link = Link { conn, up: true, since: now };
        (node.refused_since, node.insync.speaks) = (None, false);
        let kind = if std::mem::take(&mut node.meet) { Heartbeat::Meet } else { Heartbeat::Ping };
        self.ping(key, kind);
        self.node_is_back(key);
    }

    pub(super) fn accepted(&mut self, conn: ConnId, local_ip: Text, peer_ip: Text) {
        self.conns.insert(conn, Conn { since: self.now.ms, local_ip, peer_ip, ..Conn::default() });
    }

    pub(super) fn draining(&mut self, conn: ConnId) {
        if let Some(conn) = self.conns.get_mut(&conn) {
            conn.drained_at = self.now.ms;
        }
    }

    /// Handles the end of a connection or of an attempt. `refused_since` is set if the attempt was refused and counts.
    pub(super) fn disconnected(&mut self, conn: ConnId, refused_since: Option<Ms>) {
        let now = self.now.ms;
        // A proxy in front of a dead node accepts every connection and closes it, so a connection counts as established
        // only if it brought an answer.
        let stood = |node: &Node| {
            node.link.is_some_and(|link| link.conn == conn && link.up && node.pong_at >= Some(link.since))
        };
        let at = self.conns.get(&conn).and_then(|c| c.node);
        let stood = at.is_some_and(|key| stood(&self.members[key]));
        let Some(Some(key)) = self.lose(conn) else { return };
        if let ConnId::Out(_) = conn {
            let node = &mut self.members[key];
            node.asked_at.get_or_insert(now);
            node.refused_since = refused_since;
            let pause = self.retry_pause(&self.members[key]);
            self.members[key].retry_at = if stood { now } else { now + pause };
            self.tend(key);
        }
    }

    /// The pause before the next attempt to connect to a node. A far node that returns connects to us, which ends it.
    fn retry_pause(&self, node: &Node) -> Ms {
        if self.is_far(node) {
            return LONGEST_RETRY_MS.min(self.config.node_timeout_ms / 3);
        }
        let usual = (self.now.ms.saturating_sub(node.heard_at) / 10).clamp(RETRY_MS, LONGEST_RETRY_MS);
        self.hurried_pause(node, usual)
    }

    fn tend_heartbeat(&mut self, key: Key) {
        let Some(node) = self.members.get(key) else { return };
        let Some(link) = node.link.filter(|link| link.up) else { return };
        if node.asked_at.is_none() && !self.shares_pings(node) {
            let at = self.ping_after(node, node.pong_at.unwrap_or(link.since));
            if at <= self.now.ms {
                self.ping(key, Heartbeat::Ping);
            } else {
                self.wake_at(at.max(self.now.ms + self.ping_slack()));
            }
        }
    }

    /// Sets the timer for a node's next PING. In a large cluster that waits for the next timer, unless its interval is
    /// configured.
    pub(super) fn plan_ping(&mut self, key: Key) {
        let is_batched = self.pings_many() && self.config.ping_interval_ms.is_none();
        if !is_batched && !self.shares_pings(&self.members[key]) {
            self.wake_at(self.ping_after(&self.members[key], self.now.ms));
        }
    }

    /// The time for the PING that follows a node's answer at `answered`, at most an interval later.
    fn ping_after(&self, node: &Node, answered: Ms) -> Ms {
        let interval = self.ping_interval(node);
        if !self.pings_many() {
            return self.next_multiple(answered, interval);
        }
        answered + interval - self.ping_lead(node, interval)
    }

    /// The first moment after `at` when the time of day is a multiple of `interval`.
    pub(super) fn next_multiple(&self, at: Ms, interval: Ms) -> Ms {
        at + interval - self.unix_ms(at) % interval.max(1)
    }

    /// How much earlier than its interval a PING is sent. In a large cluster all nodes learn of the same last PONG, and
    /// would ping that node at the same moment. So each pair of nodes has its own lead, and the answers to the first
    /// few PINGs spare the others theirs.
    fn ping_lead(&self, node: &Node, interval: Ms) -> Ms {
        // Gossip carries times in whole seconds, so it saves no PINGs at shorter intervals.
        if interval < 2 * ROUND_MS {
            return 0;
        }
        let word = |node: &Node| node.id.as_bytes().first_chunk().map_or(0, |word| u64::from_le_bytes(*word));
        let pair =
            (word(node) ^ word(&self.members[self.me]).rotate_left(4)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (pair >> 32) % (interval / 3 + 1)
    }

    /// How late a PING may be sent. The timer checks every node, so in a large cluster it sends many PINGs at a time.
    fn ping_slack(&self) -> Ms {
        let nodes = self.members.len();
        if self.pings_many() { (nodes as Ms / 10).min(self.config.node_timeout_ms / 50) } else { 0 }
    }

    /// Whether this node pings all nodes of a large cluster.
    pub(super) fn pings_many(&self) -> bool {
        self.members.len() >= LARGE && !self.watch.is_sparse
    }

    fn ping_interval(&self, node: &Node) -> Ms {
        let timeout = self.config.node_timeout_ms;
        let shortest = if self.pings_many() || self.is_far(node) {
            timeout / 3
        } else if node.is_voter() && self.members[self.me].is_voter() {
            timeout / 20
        } else {
            (timeout / 3).min(ROUND_MS)
        };
        let pinged = if self.watch.is_sparse { 0 } else { self.members.len() as Ms };
        let fitting = (pinged * PING_SPACING_MS).clamp(shortest, timeout / 2);
        self.config.ping_interval_ms.unwrap_or(fitting)
    }

    /// Sends a PING or MEET, which asks a node for a sign of life.
    pub(super) fn ping(&mut self, key: Key, kind: Heartbeat) {
        let now = self.now.ms;
        let node = &mut self.members[key];
        let Some(link) = node.link.filter(|link| link.up) else { return };
        let asked_at = *node.asked_at.get_or_insert(now);
        self.heartbeat(link.conn, Some(key), kind);
        self.wake_at(asked_at + self.config.node_timeout_ms / 2);
        // Set the timer now, so that the answer need not.
        self.plan_ping(key);
    }

    /// Does the periodic work that is due once a second.
    pub(super) fn make_rounds(&mut self) {
        let now = self.now.ms;
        if self.next_round_at <= now {
            self.next_round_at = self.next_multiple(now, ROUND_MS);
            self.forgotten.retain(|_, until| *until > now);
            self.ping_the_longest_silent();
            self.migrate_if_due();
        }
        self.wake_at(self.next_round_at);
    }

    /// Pings the far nodes whose turn has come. If there are none, pings the one node whose last answer is the oldest.
    fn ping_the_longest_silent(&mut self) {
        let idle =
            |(_, node): &(Key, &Node)| node.asked_at.is_none() && node.link.is_some_and(|link| link.up);
        let order = |(key, node): (Key, &Node)| (!self.shares_pings(node), node.pong_at, key);
        let mut turns = Vec::from_iter(self.members.iter().filter(idle).map(order));
        turns.sort_unstable();
        let far = turns.partition_point(|(has_own_pings, ..)| !has_own_pings);
        for (.., key) in turns.into_iter().take(far.clamp(1, self.far_pings())) {
            self.ping(key, Heartbeat::Ping);
        }
    }

    /// Discounts the other nodes' silence during a time in which this process was stalled.
    pub(super) fn excuse(&mut self, late: Ms) {
        let now = self.now.ms;
        for (_, node) in self.members.iter_mut() {
            node.heard_at = (node.heard_at + late).min(now);
            node.asked_at = node.asked_at.map(|at| (at + late).min(now));
        }
        self.watch.in_touch_at = self.watch.in_touch_at.map(|at| (at + late).min(now));
        if late >= self.config.node_timeout_ms / 2 {
            self.state.doubt(now);
        }
        // Log a stall only if we have connections, since otherwise no node has noticed it. A master opens none until it
        // has loaded its data.
        if late >= (self.config.node_timeout_ms / 2).clamp(*STALL_MS.start(), *STALL_MS.end())
            && !self.conns.is_empty()
        {
            let text = format!(
                "The cluster bus did not run for {late} milliseconds; at cluster-node-timeout ({}) the others take this node \
                 for failed. Look for a stopped process, a paused machine, swapping, or a lack of processor time.",
                self.config.node_timeout_ms
            );
            self.log(Level::Warning, text);
        }
    }

    /// Processes a message: first its header, then its body.
    pub(super) fn message(&mut self, conn: ConnId, message: &Arc<Message>) {
        let Message { header, body } = &**message;
        if !self.conns.contains_key(&conn) {
            return;
        }
        if let Some(count) = self.traffic.received.get_mut(usize::from(super::codec::kind_of(body))) {
            *count += 1;
        }
        let sender = self.members.find(&header.sender);
        if sender == Some(self.me) {
            return self.heard_myself(conn, body);
        }
        if let Some(sender) = sender {
            if self.is_twin(conn, sender, header) {
                return self.close(conn);
            }
            if let Some(known) = self.conns.get_mut(&conn) {
                known.heard_at = self.now.ms;
                known.pings += u64::from(matches!(body, Body::Heartbeat { kind: Heartbeat::Ping, .. }));
            }
            self.know_link(conn, sender);
            self.note_header(sender, header);
        }
        match (body, sender) {
            (Body::Heartbeat { kind, gossip, extensions }, _) => {
                self.take_heartbeat(conn, sender, header, *kind, gossip, extensions);
            }
            (_, None) => {}
            (Body::Fail(node), Some(sender)) => self.told_of_failure(sender, node),
            (Body::Publish { .. }, _) => self.out.push_back(Output::Deliver { message: message.clone() }),
            (Body::VoteRequest, Some(sender)) => self.vote_requested(sender, header),
            (Body::Vote, Some(sender)) => self.got_vote(sender, header),
            (Body::VoteRefused { epoch, reason }, Some(sender)) => self.vote_refused(sender, *epoch, *reason),
            (Body::Update { node, config_epoch, slots }, Some(_)) => self.updated(node, *config_epoch, slots),
            (Body::HandOver, Some(sender)) if header.master.is_none() => self.mastership_offered(sender),
            (Body::HandOver, Some(sender)) => self.hand_over_wanted(sender),
            (Body::InSync(note), Some(sender)) => self.take_note(sender, note),
            (Body::Other(_), _) => {}
        }
    }

    /// Records which node opened an inbound connection. A newer connection replaces the older one, whose close may not
    /// have arrived yet.
    fn know_link(&mut self, conn: ConnId, sender: Key) {
        if let (ConnId::In(_), Some(known)) = (conn, self.conns.get_mut(&conn))
            && known.node != Some(sender)
        {
            if let Some(other) = known.node.replace(sender) {
                self.members[other].inbound = None;
            }
            // A node that connects to us is back, so our connection to it need not wait out a long retry delay.
            if self.members[sender].link.is_none() {
                self.members[sender].retry_at = 0;
                self.wake_at(self.now.ms);
            }
            if let Some(older) = self.members[sender].inbound.replace(conn) {
                self.close(older);
                self.members[sender].inbound = Some(conn);
            }
        }
    }

    fn note_header(&mut self, sender: Key, header: &Header) {
        let now = self.now.ms;
        let node = &mut self.members[sender];
        (node.heard_at, node.hearsay) = (now, false);
        (node.offset, node.offset_at) = (header.offset, now);
        node.extensions |= header.marks.extensions || header.flags.any(Flags::EXTENSIONS);
        node.refusals = header.flags.any(Flags::REFUSALS);
        node.light = header.marks.light;
        let was_sick = std::mem::replace(&mut node.standing, header.marks.standing).is_sick;
        if was_sick != header.marks.standing.is_sick {
            self.sickness_changed(sender);
        }
        self.state.heard();
        self.note_marks(sender, header.marks.insync);
        self.note_epochs(sender, header);
        if header.marks.paused {
            self.master_paused(sender, header.offset);
        }
    }

    /// Builds the header for our messages.
    pub(super) fn header(&self) -> Header {
        let me = &self.members[self.me];
        let told = self.disk.told();
        let (port, other_port) =
            if self.config.tls { (me.tls_port, me.tcp_port) } else { (me.tcp_port, me.tls_port) };
        let master_failed = me.master().is_some_and(|master| self.members[master].has_failed());
        Header {
            sender: me.id,
            current_epoch: self.current_epoch,
            config_epoch: told.config_epoch,
            offset: self.offset,
            slots: told.slots.clone(),
            master: told.master,
            ip: self.config.announce_ip.clone(),
            port,
            other_port,
            bus_port: me.bus_port,
            flags: if told.master.is_some() { Flags::REPLICA } else { Flags::MASTER }
                | Flags::MYSELF
                | Flags::EXTENSIONS
                | Flags::REFUSALS
                | Flags::when(Flags::NO_FAILOVER, me.no_failover)
                | Flags::when(Flags::MASTER_FAILED, master_failed),
            state_ok: self.state.ok,
            proof: Proof::Withheld,
            marks: Marks {
                paused: self.is_paused(),
                force: false,
                extensions: true,
                light: true,
                standing: me.standing,
                insync: self.marks_for_header(),
            },
        }
    }

    pub(super) fn send(&mut self, conn: ConnId, body: Body) {
        let message = Arc::new(Message { header: self.header(), body });
        self.send_message(conn, message);
    }

    pub(super) fn send_message(&mut self, conn: ConnId, message: Arc<Message>) {
        if let Some(count) = self.traffic.sent.get_mut(usize::from(super::codec::kind_of(&message.body))) {
            *count += 1;
        }
        self.out.push_back(Output::Send { conn, message });
    }

    /// Sends a message to one node, if there is a connection to it.
    pub(super) fn tell(&mut self, key: Key, body: Body) {
        if let Some(conn) = self.members[key].reachable() {
            self.send(conn, body);
        }
    }

    /// Sends one message to all nodes that can be reached.
    pub(super) fn broadcast(&mut self, header: Header, body: Body) {
        let message = Arc::new(Message { header, body });
        let conns: Vec<_> = self
            .members
            .iter()
            .filter(|(_, node)| !node.handshake)
            .filter_map(|(_, n)| n.reachable())
            .collect();
        for conn in conns {
            self.send_message(conn, message.clone());
        }
    }

    /// Announces our current role and slot claim to all nodes, unsolicited.
    pub(super) fn announce(&mut self) {
        let keys: Vec<Key> =
            self.members.iter().filter(|(_, node)| !node.handshake).map(|(key, _)| key).collect();
        for key in keys {
            if let Some(conn) = self.members[key].reachable() {
                self.heartbeat(conn, Some(key), Heartbeat::Pong);
            }
        }
    }

    /// Forwards a client's message to remote subscribers: to all nodes, or for a sharded channel to those of our shard.
    /// Only outbound connections are used: over two connections, a later message could overtake it.
    pub fn publish(&mut self, sharded: bool, channel: Vec<u8>, message: Vec<u8>) {
        let body = Body::Publish { sharded, channel, message };

        let shard = self.members[self.me].shard;
        let message = Arc::new(Message { header: self.header(), body });
        let same: Vec<_> = self
            .members
            .iter()
            .filter(|(_, node)| !node.handshake && (!sharded || node.shard == shard))
            .filter_map(|(_, node)| node.link.filter(|link| link.up).map(|link| link.conn))
            .collect();
        for conn in same {
            self.send_message(conn, message.clone());
        }
    }
}
