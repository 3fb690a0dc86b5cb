//! One node of the simulation: a driver around [`Replication`] and a data set.

mod following;

use std::collections::HashMap;

use rand::rngs::StdRng;
use rand::{Rng, RngExt};
use redoubt_wire::resp::number::parse_integer;
use redoubt_wire::resp::request::{Limits, Parsed, RequestParser};

use super::{ConnId, Dialect, World};
use crate::backlog::Reader;
use crate::counts::KeyCounts;
use crate::failover::{FailoverRequest, FailoverStep};
use crate::feed::{FeedConfig, FeedOutput, ReplicaId, SnapshotTarget, SyncRequest};
use crate::info::LinkState;
use crate::link::{LinkConfig, LinkOutput, command};
use crate::options::{Replconf, ReplicaOptions};
use crate::role::{Directives, Input, MasterEvent, Replication};
use crate::second::Channel;

/// A data set, reduced to what distinguishes it from others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DataSet {
    pub(super) digest: u64,
    /// The number of keys in each database. Each write makes a key.
    pub(super) keys: [u16; 3],
}

impl DataSet {
    fn counts(self) -> KeyCounts {
        KeyCounts::of(self.keys.into_iter().map(usize::from))
    }

    fn apply(&mut self, db: u32, value: &[u8]) {
        self.keys[db as usize] += 1;
        // Fold the database and the value into the digest with FNV-1a.
        let bytes = db.to_le_bytes().into_iter().chain(value.iter().copied());
        self.digest = bytes.fold(self.digest ^ 0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
    }
}

/// The master's side of a replica's connection.
#[derive(Default)]
struct Session {
    options: ReplicaOptions,
    parser: RequestParser,
    input: Vec<u8>,
    replica: Option<ReplicaId>,
    reader: Option<Reader>,
}

/// A snapshot being written.
struct Saving {
    target: SnapshotTarget,
    payload: Vec<u8>,
    replicas: Vec<ReplicaId>,
    ends_at: u64,
}

/// A master's snapshot that is being received or loaded.
#[derive(Default)]
struct Loading {
    payload: Vec<u8>,
    ends_at: Option<u64>,
}

pub(super) struct Node {
    pub(super) repl: Replication,
    pub(super) data: DataSet,
    /// The data that the node has last set aside for a snapshot.
    pub(super) aside: Option<DataSet>,
    /// Clients' writes are held back (FAILOVER).
    pub(super) paused: bool,
    /// Makes snapshots and loads fail.
    pub(super) broken_disk: bool,
    /// Every line that the node has logged.
    pub(super) log: Vec<String>,
    rng: StdRng,
    selected_db: Option<u32>,
    master_conn: Option<ConnId>,
    /// Bytes that were read from the master but not consumed yet.
    master_input: Vec<u8>,
    second_conn: Option<ConnId>,
    second_input: Vec<u8>,
    /// The second connection has ended after `second_input`.
    second_ended: bool,
    queued: Vec<(u32, Vec<u8>)>,
    sessions: HashMap<ConnId, Session>,
    saving: Option<Saving>,
    loading: Option<Loading>,
    file: Vec<u8>,
}

impl Node {
    pub(super) fn new(config: FeedConfig, mut rng: StdRng) -> Node {
        let mut seed = <StdRng as rand::SeedableRng>::Seed::default();
        rng.fill_bytes(&mut seed);
        let directives = Directives { feed: config, link: None };
        let repl = Replication::new(0, directives, rand::SeedableRng::from_seed(seed));
        Node {
            repl,
            data: DataSet::default(),
            aside: None,
            paused: false,
            broken_disk: false,
            log: Vec::new(),
            rng,
            selected_db: None,
            master_conn: None,
            second_conn: None,
            second_input: Vec::new(),
            second_ended: false,
            master_input: Vec::new(),
            queued: Vec::new(),
            sessions: HashMap::new(),
            saving: None,
            loading: None,
            file: Vec::new(),
        }
    }

    pub(super) fn next_event(&self) -> Option<u64> {
        let saving = self.saving.as_ref().map(|saving| saving.ends_at);
        let loading = self.loading.as_ref().and_then(|loading| loading.ends_at);
        saving.into_iter().chain(loading).chain(self.repl.poll_timeout()).min()
    }

    pub(super) fn is_master(&self) -> bool {
        self.repl.link().is_none()
    }

    /// Whether this node executes clients' writes.
    pub(super) fn takes_writes(&self) -> bool {
        self.is_master() && !self.paused
    }

    pub(super) fn link_state(&self) -> Option<LinkState> {
        self.repl.link().map(|link| link.state())
    }

    pub(super) fn logged(&self, part: &str) -> bool {
        self.log.iter().any(|line| line.contains(part))
    }

    fn input_of(&mut self, channel: Channel) -> &mut Vec<u8> {
        match channel {
            Channel::First => &mut self.master_input,
            Channel::Second => &mut self.second_input,
        }
    }

    /// Builds a snapshot: database, digest, counts of keys, and filler that looks like the beginning of an end mark.
    fn snapshot(&mut self, mark: Option<&[u8]>) -> Vec<u8> {
        let db = if self.is_master() { self.selected_db.unwrap_or(0) } else { self.repl.stream_db() };
        let mut payload = [&db.to_le_bytes()[..], &self.data.digest.to_le_bytes()].concat();
        payload.extend(self.data.keys.into_iter().flat_map(u16::to_le_bytes));
        for _ in 0..self.rng.random_range(0..20) {
            let len = self.rng.random_range(0..40);
            payload.extend_from_slice(mark.map_or(&[b'.'; 40][..len], |mark| &mark[..len]));
        }
        payload
    }
}

impl World {
    /// Makes node `who` a replica of `master`.
    pub(super) fn follow(&mut self, who: usize, master: usize) {
        let config = LinkConfig {
            host: "node".into(),
            port: master as u16,
            site: Default::default(),
            user: None,
            password: None,
            listening_port: who as u16 + 1,
            announce_ip: None,
            timeout_ms: 10_000,
            diskless_load: true,
            two_channels: self.dialects[who].is_some(),
            ahead_bytes: u64::MAX,
        };
        self.nodes[who].queued.clear();
        self.nodes[who].repl.follow(self.now, config);
        self.settle(who);
    }

    /// Makes a node a master.
    pub(super) fn promote(&mut self, who: usize) {
        let before = self.nodes[who].repl.feed.lineage().clone();
        self.nodes[who].queued.clear();
        if self.nodes[who].repl.promote(self.now) {
            let node = &self.nodes[who];
            let after = node.repl.feed.lineage();
            self.truth.note_fork(before.replid(), before.offset(), after.replid(), node.data.digest);
        }
        self.settle(who);
    }

    /// FAILOVER to a given node, or to the first one that catches up.
    pub(super) fn failover(
        &mut self,
        who: usize,
        target: Option<usize>,
        timeout_ms: u64,
        force: bool,
    ) -> Result<(), &'static str> {
        let node = &mut self.nodes[who];
        let target = target.map(|target| ("127.0.0.1".to_owned(), target as u16 + 1));
        let offset = node.repl.feed.lineage().offset();
        node.repl.start_failover(self.now, offset, FailoverRequest { target, timeout_ms, force })?;
        node.paused = true;
        self.settle(who);
        Ok(())
    }

    /// FAILOVER ABORT.
    pub(super) fn abort_failover(&mut self, who: usize) {
        if let Some(step) = self.nodes[who].repl.abort_failover() {
            self.take_failover_step(who, step);
        }
    }

    fn take_failover_step(&mut self, who: usize, step: FailoverStep) {
        match step {
            FailoverStep::Follow(_, port) => return self.follow(who, usize::from(port) - 1),
            FailoverStep::Refused => self.promote(who),
            FailoverStep::Done | FailoverStep::GivenUp => {}
        }
        self.nodes[who].paused = false;
    }

    /// Simulates a client that writes one unit of a few values to a master.
    pub(super) fn write(&mut self, who: usize, values: usize, len: usize) {
        assert!(self.nodes[who].takes_writes());
        assert!(!self.one_writer || self.nodes[who].data == self.written, "node {who} lacks a write");
        if self.nodes[who].repl.feed.take_select_needed() {
            self.nodes[who].selected_db = None;
        }
        let mut unit = Vec::new();
        if values > 1 {
            unit.extend_from_slice(&command(&[b"MULTI"]));
        }
        for _ in 0..values {
            let node = &mut self.nodes[who];
            let db = node.rng.random_range(0..3);
            let mut value = vec![0; len];
            node.rng.fill_bytes(&mut value);
            if node.selected_db.replace(db) != Some(db) {
                unit.extend_from_slice(&command(&[b"SELECT", db.to_string().as_bytes()]));
            }
            if values == 1 {
                // Outside MULTI a SELECT is a unit of its own, so a replica's offset may be right after it.
                self.append(who, &std::mem::take(&mut unit));
            }
            unit.extend_from_slice(&command(&[b"W", &value]));
            self.nodes[who].data.apply(db, &value);
            self.written.apply(db, &value);
        }
        if values > 1 {
            unit.extend_from_slice(&command(&[b"EXEC"]));
        }
        self.append(who, &unit);
        self.settle(who);
    }

    fn append(&mut self, who: usize, unit: &[u8]) {
        self.nodes[who].repl.feed.append(self.now, unit);
        self.note(who);
    }

    pub(super) fn handle_due(&mut self, who: usize) {
        let (now, node) = (self.now, &mut self.nodes[who]);
        if node.repl.poll_timeout().is_some_and(|at| at <= now) {
            let (before, is_master) = (node.repl.feed.lineage().replid(), node.is_master());
            node.repl.handle_timeout(now);
            if is_master && before != node.repl.feed.lineage().replid() {
                self.note(who);
            }
        }
        let node = &mut self.nodes[who];
        if node.loading.as_ref().and_then(|loading| loading.ends_at).is_some_and(|at| at <= now) {
            self.finish_loading(who);
        }
        if self.nodes[who].saving.as_ref().is_some_and(|saving| saving.ends_at <= now) {
            self.finish_saving(who);
        }
    }

    /// Performs all of a node's pending outputs, and advances the stream.
    pub(super) fn settle(&mut self, who: usize) {
        loop {
            let node = &mut self.nodes[who];
            if let Some(output) = node.repl.feed.poll_output() {
                self.carry_out(who, output);
            } else if node.repl.feed.are_counts_due() && !node.paused {
                node.repl.feed.append_counts(self.now, node.data.counts());
                self.note(who);
            } else if let Some(output) = node.repl.poll_output(None) {
                self.carry_out_link(who, output);
            } else if let Some(step) = {
                let offset = node.repl.feed.lineage().offset();
                node.repl.failover_step(self.now, offset)
            } {
                self.take_failover_step(who, step);
            } else {
                break;
            }
        }
        let paused = self.nodes[who].paused;
        self.nodes[who].repl.feed.set_paused(paused);
        let mut ids: Vec<ConnId> = self.nodes[who].sessions.keys().copied().collect();
        ids.sort_unstable();
        for id in ids {
            self.pump(who, id);
        }
    }

    fn pump(&mut self, who: usize, id: ConnId) {
        loop {
            let room =
                self.conns.get(&id).map_or(0, |c| self.weather.window.saturating_sub(c.down.in_flight()));
            let Some(session) = self.nodes[who].sessions.get_mut(&id) else { return };
            let Some(slice) = session.reader.as_mut().and_then(|reader| reader.read(room)) else { return };
            self.send(id, false, &slice);
        }
    }

    fn session_of(&self, who: usize, replica: ReplicaId) -> Option<ConnId> {
        let mut sessions = self.nodes[who].sessions.iter();
        sessions.find(|(_, session)| session.replica == Some(replica)).map(|(id, _)| *id)
    }

    fn carry_out(&mut self, who: usize, output: FeedOutput) {
        let now = self.now;
        match output {
            FeedOutput::Log(line) => self.nodes[who].log.push(line.text),
            FeedOutput::Record(_) => {}
            FeedOutput::Append(bytes) => {
                self.nodes[who].repl.feed.append_bare(now, bytes);
                self.note(who);
            }
            FeedOutput::Send { replica, bytes } => {
                if let Some(id) = self.session_of(who, replica) {
                    self.send(id, false, &bytes);
                }
            }
            FeedOutput::StartStream { replica, reader } => {
                if let Some(id) = self.session_of(who, replica)
                    && let Some(session) = self.nodes[who].sessions.get_mut(&id)
                {
                    session.reader = Some(reader);
                }
            }
            FeedOutput::StartSnapshot { .. } => self.start_saving(who),
            FeedOutput::AbortSnapshot => {
                self.nodes[who].saving = None;
                self.nodes[who].repl.feed.snapshot_finished(now, false);
            }
            FeedOutput::SendFile { replica } => {
                let file = self.nodes[who].file.clone();
                if let Some(id) = self.session_of(who, replica) {
                    self.send(id, false, format!("${}\r\n", file.len()).as_bytes());
                    self.send(id, false, &file);
                }
                self.nodes[who].repl.feed.payload_sent(now, replica);
            }
            FeedOutput::Close { replica, .. } => {
                if let Some(id) = self.session_of(who, replica) {
                    self.nodes[who].sessions.remove(&id);
                    self.close(id, false);
                }
            }
        }
    }

    fn start_saving(&mut self, who: usize) {
        let (now, node) = (self.now, &mut self.nodes[who]);
        if node.broken_disk {
            return node.repl.feed.snapshot_failed(now);
        }
        let Some(start) = node.repl.feed.snapshot_started(now) else { return };
        let mark = match &start.target {
            SnapshotTarget::Sockets { eof_mark } => Some(&eof_mark[..]),
            SnapshotTarget::Disk => None,
        };
        let payload = node.snapshot(mark);
        let ends_at = now + node.rng.random_range(0..3_000);
        node.saving = Some(Saving { payload, replicas: start.replicas, ends_at, target: start.target });
    }

    fn finish_saving(&mut self, who: usize) {
        let Some(saving) = self.nodes[who].saving.take() else { return };
        let succeeded = !self.nodes[who].broken_disk;
        match saving.target {
            SnapshotTarget::Disk => self.nodes[who].file = saving.payload,
            SnapshotTarget::Sockets { eof_mark } => {
                for replica in saving.replicas {
                    let Some(id) = self.session_of(who, replica) else { continue };
                    self.send(id, false, &[b"$EOF:", &eof_mark[..], b"\r\n"].concat());
                    self.send(id, false, &saving.payload);
                    if succeeded {
                        self.send(id, false, &eof_mark);
                    }
                }
            }
        }
        self.nodes[who].repl.feed.snapshot_finished(self.now, succeeded);
    }

    pub(super) fn established(&mut self, id: ConnId, replica: usize, master: usize) {
        if self.nodes[replica].master_conn == Some(id) {
            self.nodes[master].sessions.insert(id, Session::default());
            self.nodes[replica].repl.handle(self.now, Input::Connected);
            self.settle(replica);
        } else if self.nodes[replica].second_conn == Some(id) {
            self.nodes[master].sessions.insert(id, Session::default());
        }
    }

    pub(super) fn broken(&mut self, id: ConnId, replica: usize, master: usize) {
        let now = self.now;
        if let Some(session) = self.nodes[master].sessions.remove(&id)
            && let Some(attached) = session.replica
        {
            self.nodes[master].repl.feed.detached(now, attached);
        }
        if self.nodes[replica].master_conn == Some(id) {
            self.nodes[replica].master_conn = None;
            self.nodes[replica].loading = None;
            self.nodes[replica].queued.clear();
            self.nodes[replica].repl.handle(now, Input::Closed("connection lost"));
        } else if self.nodes[replica].second_conn == Some(id) {
            self.nodes[replica].second_ended = true;
            self.take_master_input(replica);
        }
    }

    /// Delivers bytes from a replica to its master.
    pub(super) fn take_from_replica(&mut self, who: usize, id: ConnId, bytes: &[u8]) {
        let Some(mut session) = self.nodes[who].sessions.remove(&id) else { return };
        session.input.extend_from_slice(bytes);
        // Our link offers both two-connection dialects. A simulated Valkey replica offers only its own, so hide the
        // Redis one.
        session.options.speaks_rdb_channel &= self.dialects[self.conns[&id].replica] == Some(Dialect::Redis);
        let mut taken = 0;
        let mut replies = Vec::new();
        loop {
            let rest = &session.input[taken..];
            match session.parser.parse(rest, &Limits::default()).expect("a link speaks the protocol") {
                Parsed::Incomplete { .. } => break,
                Parsed::Empty { len } => {
                    taken += len;
                    if let Some(replica) = session.replica {
                        self.nodes[who].repl.feed.handle_newline(self.now, replica);
                    }
                }
                Parsed::Complete { len } => {
                    let args: Vec<Vec<u8>> =
                        session.parser.args(rest).iter().map(|arg| arg.to_vec()).collect();
                    taken += len;
                    let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
                    replies.extend(self.replica_command(who, &mut session, &args));
                }
            }
        }
        session.input.drain(..taken);
        self.nodes[who].sessions.insert(id, session);
        self.send(id, false, &replies);
    }

    fn replica_command(&mut self, who: usize, session: &mut Session, args: &[&[u8]]) -> Vec<u8> {
        let (now, feed) = (self.now, &mut self.nodes[who].repl.feed);
        match args[0] {
            b"PING" => b"+PONG\r\n".to_vec(),
            b"REPLCONF" => match session.options.replconf(&args[1..]) {
                Replconf::Ok => b"+OK\r\n".to_vec(),
                Replconf::Introduce if !self.introduces => b"+OK\r\n".to_vec(),
                Replconf::Introduce => format!("+OK {}\r\n", feed.introduction(now, None)).into_bytes(),
                Replconf::Ahead(for_ms) => {
                    feed.handle_ahead(now, &session.options, "127.0.0.1", for_ms);
                    b"+OK\r\n".to_vec()
                }
                Replconf::Error(text) => format!("-{text}\r\n").into_bytes(),
                Replconf::Ack { offset, fsynced } => {
                    if let Some(replica) = session.replica {
                        feed.handle_difference(replica, args.contains(&&b"DIFFERS"[..]));
                        feed.handle_ack(now, replica, offset, fsynced);
                    }
                    Vec::new()
                }
                Replconf::Silent | Replconf::GetAck => Vec::new(),
            },
            b"PSYNC" if args.len() > 3 && args[3] == b"FAILOVER" => match self.take_over(who, args[1]) {
                Ok(()) => self.replica_command(who, session, &args[..3]),
                Err(text) => format!("-{text}\r\n").into_bytes(),
            },
            b"PSYNC" | b"SYNC" => {
                let psync = (args.len() >= 3).then(|| (args[1], args[2]));
                let wanted = psync.and_then(|(_, offset)| parse_integer(offset));
                let before = feed.stats();
                let options = &session.options;
                let request = SyncRequest { psync, options, peer_ip: "127.0.0.1", pending_output: false };
                if feed.offers_dual_channel(&request) {
                    return b"+DUALCHANNELSYNC\r\n".to_vec();
                }
                let outcome = feed.handle_sync(now, &request);
                if feed.stats().partial_ok > before.partial_ok {
                    assert!(wanted.is_some_and(|wanted| wanted as u64 <= feed.lineage().offset() + 1));
                }
                self.note_if_master(who);
                match outcome {
                    Ok(replica) => {
                        session.replica = Some(replica);
                        Vec::new()
                    }
                    Err(text) => format!("-{text}\r\n").into_bytes(),
                }
            }
            other => panic!("{}", String::from_utf8_lossy(other)),
        }
    }

    /// Handles the master's request that this node take over.
    fn take_over(&mut self, who: usize, replid: &[u8]) -> Result<(), String> {
        let before = self.nodes[who].repl.feed.lineage().clone();
        self.nodes[who].repl.take_over(self.now, replid)?;
        self.nodes[who].queued.clear();
        let node = &self.nodes[who];
        let after = node.repl.feed.lineage();
        self.truth.note_fork(before.replid(), before.offset(), after.replid(), node.data.digest);
        self.settle(who);
        Ok(())
    }

    /// Records a master's digest again, since its first replica may have given its history a new id.
    fn note_if_master(&mut self, who: usize) {
        if self.nodes[who].is_master() {
            self.note(who);
        }
    }
}
