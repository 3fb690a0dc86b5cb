//! A model of a classic Redis node, as far as others can observe it: what it sends, when it suspects and votes, and how
//! it runs for election.
//!
//! It checks everything ten times a second, PINGs at half the node timeout, waits half a second and more before it
//! starts an election, votes about a master once in two node timeouts, and knows neither vote refusals nor unsolicited
//! failure reports. It knows the cluster from its file; handshakes and operators' commands are not modelled. The facts
//! are those of Redis 7.2.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_wire::log::{Level, LogLine};
use redoubt_wire::slot_set::SlotSet;

use super::machine::{Seen, View};
use crate::id::NodeId;
use crate::message::{Body, Flags, Gossip, Header, Heartbeat, Marks, Message, Text};
use crate::nodes_conf::{NodeLine, NodesConf};
use crate::{ConnId, Input, Ms, Now, Output};

const CRON_MS: Ms = 100;

#[derive(Clone, Debug, Default)]
struct Peer {
    ip: Text,
    master: Option<NodeId>,
    suspected: bool,
    failed_at: Option<Ms>,
    epoch: u64,
    slots: Arc<SlotSet>,
    ping_sent: Option<Ms>,
    pong: Ms,
    heard: Ms,
    offset: u64,
    voted: Option<Ms>,
    reports: BTreeMap<NodeId, Ms>,
    link: Option<(ConnId, bool, Ms)>,
    inbound: Option<ConnId>,
}

#[derive(Clone, Copy, Debug)]
struct Election {
    at: Ms,
    rank: u64,
    epoch: Option<u64>,
    votes: usize,
}

#[derive(Debug)]
pub(super) struct Classic {
    pub id: NodeId,
    pub out: VecDeque<Output>,
    pub next_cron: Ms,
    /// All nodes of the cluster, including this one.
    peers: BTreeMap<NodeId, Peer>,
    conns: BTreeMap<ConnId, Option<NodeId>>,
    rng: Xoshiro256PlusPlus,
    timeout: Ms,
    now: Ms,
    started: Ms,
    crons: u64,
    next_conn: u64,
    epoch: u64,
    last_vote: u64,
    offset: u64,
    ok: bool,
    cut_off_at: Ms,
    election: Option<Election>,
    saves: u64,
}

impl Classic {
    pub fn new(timeout: Ms, conf: NodesConf, seed: u64, now: Now) -> Classic {
        let id = conf.myself().unwrap().id;
        let peer = |line: &NodeLine| Peer {
            ip: line.ip.clone(),
            master: line.master,
            epoch: if line.master.is_none() { line.config_epoch } else { 0 },
            slots: Arc::new(line.slots.clone()),
            heard: now.ms,
            pong: now.ms,
            ..Peer::default()
        };
        let mut node = Classic {
            id,
            out: VecDeque::new(),
            next_cron: now.ms + CRON_MS,
            peers: conf.nodes.iter().map(|line| (line.id, peer(line))).collect(),
            conns: BTreeMap::new(),
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            timeout,
            now: now.ms,
            started: now.ms,
            crons: 0,
            next_conn: 0,
            epoch: conf.current_epoch,
            last_vote: conf.last_vote_epoch,
            offset: 0,
            ok: false,
            cut_off_at: 0,
            election: None,
            saves: 0,
        };
        if let Some(master) = node.me().master {
            node.follow(master);
        }
        node
    }

    fn me(&self) -> &Peer {
        &self.peers[&self.id]
    }

    fn others(&self) -> Vec<NodeId> {
        self.peers.keys().copied().filter(|id| *id != self.id).collect()
    }

    fn is_voter(peer: &Peer) -> bool {
        peer.master.is_none() && !peer.slots.is_empty()
    }

    fn quorum(&self) -> usize {
        self.peers.values().filter(|peer| Self::is_voter(peer)).count() / 2 + 1
    }

    pub fn handle(&mut self, now: Now, input: Input) {
        self.now = now.ms;
        match input {
            Input::Connected { conn } => {
                let Some(Some(id)) = self.conns.get(&conn).copied() else { return };
                let peer = self.peers.get_mut(&id).unwrap();
                peer.link = Some((conn, true, now.ms));
                peer.ping_sent.get_or_insert(now.ms);
                self.heartbeat(conn, Heartbeat::Ping);
            }
            Input::Accepted { conn, .. } => drop(self.conns.insert(conn, None)),
            Input::Disconnected { conn } | Input::Refused { conn } => {
                if let Some(Some(id)) = self.conns.remove(&conn) {
                    let peer = self.peers.get_mut(&id).unwrap();
                    peer.link = peer.link.filter(|(link, ..)| *link != conn);
                    peer.inbound = peer.inbound.filter(|inbound| *inbound != conn);
                }
            }
            Input::Message { conn, message } => self.message(conn, &message),
            Input::Replication { offset, .. } | Input::WritesHeld { offset } => self.offset = offset,
            Input::Persisted { .. }
            | Input::RecordsPersisted(_)
            | Input::Probed { .. }
            | Input::Draining { .. }
            | Input::Host { .. } => {}
        }
    }

    pub fn cron(&mut self, now: Now) {
        self.now = now.ms;
        self.next_cron = now.ms + CRON_MS;
        self.crons += 1;
        for id in self.others() {
            self.tend(id);
        }
        if self.crons.is_multiple_of(10) {
            let others = self.others();
            let id = others[self.rng.random_range(0..others.len())];
            if self.peers[&id].ping_sent.is_none() {
                self.ping(id);
            }
        }
        self.stand();
        self.judge();
    }

    fn tend(&mut self, id: NodeId) {
        let (now, timeout) = (self.now, self.timeout);
        let peer = self.peers.get_mut(&id).unwrap();
        let silent = peer.ping_sent.is_some_and(|sent| (now - sent).min(now - peer.heard) > timeout);
        peer.suspected |= silent && peer.failed_at.is_none();
        let Some((conn, _, since)) = peer.link else {
            self.next_conn += 1;
            let conn = ConnId::Out(self.next_conn);
            peer.link = Some((conn, false, now));
            let ip = peer.ip.clone();
            self.conns.insert(conn, Some(id));
            return self.out.push_back(Output::Connect { conn, ip, port: 17000 });
        };
        if let Some(sent) = peer.ping_sent
            && now - since > timeout
            && now - sent > timeout / 2
            && now - peer.heard > timeout / 2
        {
            peer.link = None;
            self.conns.remove(&conn);
            self.out.push_back(Output::Close { conn });
        } else if peer.ping_sent.is_none() && now - peer.pong > timeout / 2 {
            self.ping(id);
        }
    }

    fn ping(&mut self, id: NodeId) {
        let peer = self.peers.get_mut(&id).unwrap();
        let Some((conn, up, _)) = peer.link else { return };
        peer.ping_sent = Some(self.now);
        if up {
            self.heartbeat(conn, Heartbeat::Ping);
        }
    }

    fn header(&self) -> Header {
        let me = self.me();
        let master = me.master.map(|master| &self.peers[&master]);
        Header {
            sender: self.id,
            current_epoch: self.epoch,
            config_epoch: master.unwrap_or(me).epoch,
            offset: self.offset,
            slots: master.unwrap_or(me).slots.clone(),
            master: me.master,
            ip: me.ip.clone(),
            port: 7000,
            other_port: 0,
            bus_port: 17000,
            flags: Flags::MYSELF | if master.is_some() { Flags::REPLICA } else { Flags::MASTER },
            state_ok: self.ok,
            proof: crate::message::Proof::Unknown,
            marks: Marks::default(),
        }
    }

    fn heartbeat(&mut self, conn: ConnId, kind: Heartbeat) {
        let others = self.others();
        let from = self.rng.random_range(0..others.len());
        let chosen = others[from..].iter().chain(&others[..from]).take(3);
        let ailing = others.iter().filter(|id| self.peers[id].suspected);
        let gossip = chosen.chain(ailing).map(|id| self.gossip(*id)).collect();
        self.send(conn, Body::Heartbeat { kind, gossip, extensions: Vec::new() });
    }

    fn gossip(&self, id: NodeId) -> Gossip {
        let peer = &self.peers[&id];
        let role = if peer.master.is_some() { Flags::REPLICA } else { Flags::MASTER };
        Gossip {
            node: id,
            ping_sent_s: 0,
            pong_received_s: 0,
            ip: peer.ip.clone(),
            port: 7000,
            other_port: 0,
            bus_port: 17000,
            flags: role
                | Flags::when(Flags::SUSPECTED, peer.suspected)
                | Flags::when(Flags::FAILED, peer.failed_at.is_some()),
        }
    }

    fn send(&mut self, conn: ConnId, body: Body) {
        let message = Arc::new(Message { header: self.header(), body });
        self.out.push_back(Output::Send { conn, message });
    }

    /// Sends a message to all nodes, over the connections that this node opened.
    fn broadcast(&mut self, body: &Body) {
        let links: Vec<_> = self.peers.values().filter_map(|p| p.link.filter(|link| link.1)).collect();
        for (conn, ..) in links {
            self.send(conn, body.clone());
        }
    }

    fn announce(&mut self) {
        let links: Vec<_> = self.peers.values().filter_map(|p| p.link.filter(|link| link.1)).collect();
        for (conn, ..) in links {
            self.heartbeat(conn, Heartbeat::Pong);
        }
    }

    fn save(&mut self) {
        let nodes = self.peers.iter().map(|(id, peer)| {
            let mut line = NodeLine::new(*id);
            (line.ip, line.tcp_port, line.bus_port) = (peer.ip.clone(), 7000, 17000);
            line.flags = if peer.master.is_some() { Flags::REPLICA } else { Flags::MASTER }
                | Flags::when(Flags::MYSELF, *id == self.id);
            (line.master, line.config_epoch) = (peer.master, peer.epoch);
            line.slots = SlotSet::clone(&peer.slots);
            line
        });
        let nodes = nodes.collect();
        let conf = NodesConf { current_epoch: self.epoch, last_vote_epoch: self.last_vote, nodes };
        self.saves += 1;
        self.out.push_back(Output::Persist { seq: self.saves, text: conf.to_text() });
    }

    fn message(&mut self, conn: ConnId, message: &Message) {
        let Message { header, body } = message;
        let (id, now) = (header.sender, self.now);
        // Redis closes a connection on which another node answers than the one that it has called.
        if matches!(conn, ConnId::Out(_)) && self.conns.get(&conn).is_some_and(|called| *called != Some(id)) {
            self.out.push_back(Output::Close { conn });
            return self.handle(Now { ms: now, unix_ms: 0 }, Input::Disconnected { conn });
        }
        let Some(peer) = self.peers.get_mut(&id).filter(|_| id != self.id) else { return };
        if matches!(conn, ConnId::In(_)) {
            self.conns.insert(conn, Some(id));
            peer.inbound = Some(conn);
        }
        (peer.heard, peer.offset) = (now, header.offset);
        self.epoch = self.epoch.max(header.current_epoch);
        if header.config_epoch > peer.epoch {
            peer.epoch = header.config_epoch;
            self.save();
        }
        match body {
            Body::Heartbeat { kind, gossip, .. } => {
                if *kind != Heartbeat::Pong {
                    self.heartbeat(conn, Heartbeat::Pong);
                } else if matches!(conn, ConnId::Out(_)) {
                    self.answered(id);
                }
                self.configure(id, header);
                self.take_gossip(id, gossip);
            }
            Body::Fail(failed) if *failed != self.id => {
                if let Some(peer) = self.peers.get_mut(failed) {
                    peer.failed_at.get_or_insert(now);
                    peer.suspected = false;
                }
            }
            Body::VoteRequest => self.vote(id, header),
            Body::Vote => {
                let voter = Self::is_voter(&self.peers[&id]);
                if let Some(election) = &mut self.election
                    && voter
                    && election.epoch.is_some_and(|epoch| header.current_epoch >= epoch)
                {
                    election.votes += 1;
                    self.stand();
                }
            }
            Body::Update { node, config_epoch, slots } if *node != self.id => {
                if let Some(peer) = self.peers.get_mut(node).filter(|peer| peer.epoch < *config_epoch) {
                    (peer.master, peer.epoch) = (None, *config_epoch);
                    self.take_claims(*node, *config_epoch, slots);
                }
            }
            _ => {}
        }
        self.judge();
    }

    fn answered(&mut self, id: NodeId) {
        let (now, timeout) = (self.now, self.timeout);
        let peer = self.peers.get_mut(&id).unwrap();
        (peer.pong, peer.ping_sent, peer.suspected) = (now, None, false);
        if !Self::is_voter(peer) || peer.failed_at.is_some_and(|at| now - at > 2 * timeout) {
            peer.failed_at = None;
        }
    }

    /// Adopts the sender's role and claims, and notifies the sender if they are out of date.
    fn configure(&mut self, id: NodeId, header: &Header) {
        let peer = self.peers.get_mut(&id).unwrap();
        if header.master.is_some() && peer.master.is_none() {
            peer.slots = Arc::default();
        }
        peer.master = header.master;
        if header.master.is_none() && peer.slots != header.slots {
            self.take_claims(id, header.config_epoch, &header.slots);
        }
        let newer = self.peers.iter().find(|(owner, peer)| {
            **owner != id && peer.epoch > header.config_epoch && !peer.slots.common(&header.slots).is_empty()
        });
        if let Some((owner, peer)) = newer
            && let Some((conn, true, _)) = self.peers[&id].link
        {
            let update = Body::Update { node: *owner, config_epoch: peer.epoch, slots: peer.slots.clone() };
            self.send(conn, update);
        }
        let me = self.me();
        if me.master.is_none() && header.master.is_none() && me.epoch == header.config_epoch && self.id < id {
            self.epoch += 1;
            self.peers.get_mut(&self.id).unwrap().epoch = self.epoch;
            self.save();
        }
    }

    fn take_claims(&mut self, of: NodeId, epoch: u64, claimed: &SlotSet) {
        let ours = self.me().master.unwrap_or(self.id);
        let had_slots = !self.peers[&ours].slots.is_empty();
        let mut taken = claimed.clone();
        for (_, peer) in self.peers.iter().filter(|(id, peer)| **id != of && peer.epoch >= epoch) {
            taken = taken.without(&peer.slots);
        }
        for (id, peer) in self.peers.iter_mut() {
            if *id == of {
                Arc::make_mut(&mut peer.slots).extend(&taken);
            } else {
                peer.slots = Arc::new(peer.slots.without(&taken));
            }
        }
        if had_slots && self.peers[&ours].slots.is_empty() && of != self.id {
            self.follow(of);
        }
        self.save();
    }

    fn follow(&mut self, master: NodeId) {
        self.peers.get_mut(&self.id).unwrap().master = Some(master);
        self.election = None;
        self.out.push_back(Output::Follow { node: master, ip: self.peers[&master].ip.clone(), port: 7000 });
    }

    fn take_gossip(&mut self, from: NodeId, gossip: &[Gossip]) {
        if !Self::is_voter(&self.peers[&from]) {
            return;
        }
        let (now, quorum) = (self.now, self.quorum());
        let myself = usize::from(Self::is_voter(self.me()));
        let me = self.id;
        for news in gossip.iter().filter(|news| news.node != me) {
            let Some(peer) = self.peers.get_mut(&news.node) else { continue };
            if !news.flags.any(Flags::SUSPECTED | Flags::FAILED) {
                peer.reports.remove(&from);
                continue;
            }
            peer.reports.insert(from, now);
            peer.reports.retain(|_, at| now - *at <= 2 * self.timeout);
            if peer.suspected && peer.reports.len() + myself >= quorum {
                (peer.suspected, peer.failed_at) = (false, Some(now));
                self.broadcast(&Body::Fail(news.node));
            }
        }
    }

    fn vote(&mut self, from: NodeId, header: &Header) {
        let (now, timeout) = (self.now, self.timeout);
        let free =
            Self::is_voter(self.me()) && header.current_epoch >= self.epoch && self.last_vote < self.epoch;
        let Some(master) = self.peers[&from].master.filter(|_| free) else { return };
        let old = self
            .peers
            .values()
            .any(|peer| peer.epoch > header.config_epoch && !peer.slots.common(&header.slots).is_empty());
        let master = self.peers.get_mut(&master).unwrap();
        let failed = master.failed_at.is_some() || header.marks.force;
        if old || !failed || master.voted.is_some_and(|at| now - at < 2 * timeout) {
            return;
        }
        master.voted = Some(now);
        self.last_vote = self.epoch;
        self.save();
        if let Some((conn, true, _)) = self.peers[&from].link {
            self.send(conn, Body::Vote);
        }
    }

    fn stand(&mut self) {
        let Some(master) = self.me().master else { return };
        let (now, vote_timeout) = (self.now, (2 * self.timeout).max(2000));
        if self.peers[&master].failed_at.is_none() || self.peers[&master].slots.is_empty() {
            return;
        }
        let ahead = |peer: &&Peer| peer.master == Some(master) && peer.offset > self.offset;
        let rank = self.peers.values().filter(ahead).count() as u64;
        let quorum = self.quorum();
        let Some(election) = self.election.as_mut().filter(|election| now < election.at + 2 * vote_timeout)
        else {
            let at = now + 500 + self.rng.random_range(0..500) + rank * 1000;
            self.election = Some(Election { at, rank, epoch: None, votes: 0 });
            return self.announce();
        };
        if election.epoch.is_none() && rank > election.rank {
            election.at += (rank - election.rank) * 1000;
            election.rank = rank;
        }
        if now < election.at || now > election.at + vote_timeout {
            return;
        }
        let Some(epoch) = election.epoch else {
            self.epoch += 1;
            election.epoch = Some(self.epoch);
            self.save();
            return self.broadcast(&Body::VoteRequest);
        };
        if election.votes >= quorum {
            let text = format!("configEpoch set to {epoch} after successful failover");
            self.out.push_back(Output::Log(LogLine { level: Level::Notice, text }));
            let slots = std::mem::take(&mut self.peers.get_mut(&master).unwrap().slots);
            let me = self.peers.get_mut(&self.id).unwrap();
            (me.master, me.epoch, me.slots) = (None, epoch, slots);
            self.election = None;
            self.save();
            self.out.push_back(Output::Promote);
            self.announce();
        }
    }

    fn judge(&mut self) {
        let reachable = self
            .peers
            .values()
            .filter(|p| Self::is_voter(p) && !p.suspected && p.failed_at.is_none())
            .count();
        let covered: usize =
            self.peers.values().filter(|p| p.failed_at.is_none()).map(|p| p.slots.len()).sum();
        if reachable < self.quorum() {
            self.cut_off_at = self.now;
        }
        let ok = covered == 16384 && reachable >= self.quorum();
        let rejoins =
            self.now < self.cut_off_at + self.timeout.clamp(500, 5000) || self.now < self.started + 2000;
        if !ok || self.me().master.is_some() || !rejoins {
            self.ok = ok;
        }
    }

    /// Whether clients could write to a slot on this node.
    pub fn serves(&self, slot: u16) -> bool {
        self.ok && self.me().slots.contains(slot)
    }

    pub fn view(&self) -> View {
        let nodes = self.peers.iter().map(|(id, peer)| Seen {
            id: *id,
            up: !peer.suspected && peer.failed_at.is_none(),
            master: peer.master,
            epoch: if peer.master.is_none() { peer.epoch } else { 0 },
            slots: peer.slots.clone(),
        });
        View { ok: self.ok, my_master: self.me().master, nodes: nodes.collect() }
    }
}
