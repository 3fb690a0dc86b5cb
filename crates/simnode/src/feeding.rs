//! The side of a node that feeds replicas: their connections and commands, snapshots, and the stream.

use std::collections::BTreeMap;

use rand::RngExt;
use redoubt_replication::backlog::Reader;
use redoubt_replication::feed::{FeedOutput, ReplicaId, SnapshotTarget, SyncRequest};
use redoubt_replication::insync::{receipt_in, values};
use redoubt_replication::options::{Replconf, ReplicaOptions};
use redoubt_simkit::time::Us;
use redoubt_wire::resp::request::{Limits, Parsed, RequestParser};
use redoubt_wire::resp::value::encode_command;

use crate::{Data, Node, Output, Packet, Word};

#[derive(Debug, Default)]
pub(crate) struct Feeding {
    /// The connections, by the replica's number and their own.
    sessions: BTreeMap<(usize, u64), Session>,
    snapshot: Option<Snapshot>,
    /// The last snapshot that has gone to a file.
    file: Vec<u8>,
    /// The database that a master's stream has selected.
    selected_db: Option<u32>,
}

/// The master's side of a replica's connection.
#[derive(Debug, Default)]
struct Session {
    options: ReplicaOptions,
    input: Vec<u8>,
    replica: Option<ReplicaId>,
    reader: Option<Reader>,
    /// The bytes of the stream that are on their way.
    in_flight: usize,
}

/// A snapshot that is being made.
#[derive(Debug)]
struct Snapshot {
    target: SnapshotTarget,
    payload: Vec<u8>,
    replicas: Vec<ReplicaId>,
    ends_at: Us,
}

impl Feeding {
    pub fn next_timer(&self) -> Option<Us> {
        self.snapshot.as_ref().map(|snapshot| snapshot.ends_at)
    }

    pub fn connections(&self) -> Vec<(usize, u64)> {
        self.sessions.keys().copied().collect()
    }

    fn session_of(&mut self, replica: ReplicaId) -> Option<((usize, u64), &mut Session)> {
        let found = self.sessions.iter_mut().find(|(_, session)| session.replica == Some(replica));
        found.map(|(to, session)| (*to, session))
    }
}

impl Node {
    /// Changes a master's data in database 0, as `edit` says.
    pub fn change(&mut self, now: Us, edit: impl Fn(&mut Data)) {
        self.change_in(now, &[0], 0, edit);
    }

    /// Makes one such change in each of the databases `dbs`, in one unit. Each takes `padding` more bytes in the stream.
    pub fn change_in(&mut self, now: Us, dbs: &[u32], padding: usize, edit: impl Fn(&mut Data)) {
        assert!(self.is_master(), "a replica has changed its data");
        // A world may kill a node in the middle of a batch.
        if !self.is_running {
            return;
        }
        self.now = now;
        if self.repl.feed.take_select_needed() {
            self.feeding.selected_db = None;
        }
        let (mut unit, is_multi) = (Vec::new(), dbs.len() > 1);
        if is_multi {
            encode_command(&mut unit, &["MULTI"]);
        }
        for &db in dbs {
            if self.feeding.selected_db.replace(db) != Some(db) {
                encode_command(&mut unit, &["SELECT", &db.to_string()]);
                if !is_multi {
                    // A replica's offset may lie right behind this SELECT.
                    self.append(std::mem::take(&mut unit));
                }
            }
            edit(&mut self.data);
            self.data.changes = self.data.changes.grown();
            self.data.counts[db as usize] += 1;
            let (name, padding) = (self.datasets.name(&self.data), ".".repeat(padding));
            encode_command(&mut unit, &["SET", &name, &db.to_string(), &padding]);
        }
        if is_multi {
            encode_command(&mut unit, &["EXEC"]);
        }
        self.append(unit);
    }

    fn append(&mut self, unit: Vec<u8>) {
        self.repl.feed.append(self.now_ms(), &unit);
        self.file_change(unit);
    }

    /// The database that the node's stream has selected.
    pub(crate) fn stream_db(&self) -> u32 {
        if self.is_master() { self.feeding.selected_db.unwrap_or(0) } else { self.repl.stream_db() }
    }

    /// Records that `bytes` of a connection have reached the node `to`, which makes room in the window.
    pub fn note_delivery(&mut self, to: usize, connection: u64, bytes: usize) {
        if let Some(session) = self.feeding.sessions.get_mut(&(to, connection)) {
            session.in_flight = session.in_flight.saturating_sub(bytes);
        }
    }

    /// Handles a packet of a connection that another node has made, or that this node does not know.
    pub(crate) fn take_from_replica(&mut self, Packet { from, connection, word }: Packet) {
        let peer = (from, connection);
        match (word, self.feeding.sessions.remove(&peer)) {
            (Word::Connect, _) if self.is_running => {
                self.feeding.sessions.insert(peer, Session::default());
                self.send(peer, Word::Accepted);
            }
            (Word::Bytes(bytes), Some(mut session)) => {
                session.input.extend(bytes);
                let replies = self.run_commands(&mut session);
                self.feeding.sessions.insert(peer, session);
                if !replies.is_empty() {
                    self.send(peer, Word::Bytes(replies.into_bytes()));
                }
            }
            (Word::Closed, Some(Session { replica: Some(replica), .. })) => {
                self.repl.feed.detached(self.now_ms(), replica);
            }
            (Word::Closed, _) => {}
            _ => self.send(peer, Word::Closed),
        }
    }

    /// Runs the commands that have arrived in full, and returns their replies.
    fn run_commands(&mut self, session: &mut Session) -> String {
        let (input, mut parser) = (std::mem::take(&mut session.input), RequestParser::default());
        let (mut rest, mut replies) = (&input[..], String::new());
        loop {
            let len = match parser.parse(rest, &Limits::default()).expect("a link speaks the protocol") {
                Parsed::Incomplete { .. } => break,
                Parsed::Empty { len } => {
                    if let Some(replica) = session.replica {
                        self.repl.feed.handle_newline(self.now_ms(), replica);
                    }
                    len
                }
                Parsed::Complete { len } => {
                    match self.run_command(session, &parser.args(rest)) {
                        Ok(None) => {}
                        Ok(Some(text)) => replies += &format!("+{text}\r\n"),
                        Err(text) => replies += &format!("-{text}\r\n"),
                    }
                    len
                }
            };
            rest = &rest[len..];
        }
        session.input = rest.to_vec();
        replies
    }

    fn run_command(&mut self, session: &mut Session, args: &[&[u8]]) -> Result<Option<String>, String> {
        match args {
            [b"PING" | b"PSYNC" | b"SYNC", ..] if self.is_loading() => Err(LOADING.into()),
            [b"PING"] => Ok(Some("PONG".into())),
            [b"REPLCONF", options @ ..] => self.replconf(session, options),
            [b"PSYNC", replid, offset, b"FAILOVER"] => {
                self.repl.take_over(self.now_ms(), replid)?;
                self.attach(session, Some((replid, offset)))
            }
            [b"PSYNC", ..] if std::mem::take(&mut self.lacks_backlog) => {
                self.attach(session, Some((b"?", b"-1")))
            }
            [b"PSYNC", replid, offset] => self.attach(session, Some((replid, offset))),
            [b"SYNC"] => self.attach(session, None),
            _ => panic!("a replica has sent {:?}", String::from_utf8_lossy(args[0])),
        }
    }

    fn replconf(&mut self, session: &mut Session, options: &[&[u8]]) -> Result<Option<String>, String> {
        let now_ms = self.now_ms();
        let outcome = session.options.replconf(options);
        if self.config.is_redis() {
            session.options.wants_introduction = false;
        }
        match outcome {
            Replconf::Ok | Replconf::Introduce if self.config.is_redis() => Ok(Some("OK".into())),
            Replconf::Ok => {
                Ok(Some(self.repl.terms_for(options).map_or("OK".into(), |terms| format!("OK {terms}"))))
            }
            Replconf::Introduce if self.is_loading() => Err(LOADING.into()),
            Replconf::Introduce => {
                self.repl.feed.note_caller(&session.options, PEER_IP);
                Ok(Some(format!("OK {}", self.repl.feed.introduction(now_ms, self.id.clone()))))
            }
            Replconf::Ahead(for_ms) => {
                self.repl.feed.handle_ahead(now_ms, &session.options, PEER_IP, for_ms);
                Ok(Some("OK".into()))
            }
            Replconf::Error(text) => Err(text),
            Replconf::Ack { offset, fsynced } => {
                if let Some(replica) = session.replica {
                    self.repl.feed.handle_receipt(replica, receipt_in(options), false);
                    self.repl.feed.handle_difference(replica, values(options, "differs").next().is_some());
                    self.repl.feed.handle_ack(now_ms, replica, offset, fsynced);
                }
                Ok(None)
            }
            Replconf::Silent | Replconf::GetAck => Ok(None),
        }
    }

    fn attach(
        &mut self,
        session: &mut Session,
        psync: Option<(&[u8], &[u8])>,
    ) -> Result<Option<String>, String> {
        let request =
            SyncRequest { psync, options: &session.options, peer_ip: PEER_IP, pending_output: false };
        if self.repl.feed.offers_dual_channel(&request) {
            return Ok(Some("DUALCHANNELSYNC".into()));
        }
        session.replica = Some(self.repl.feed.handle_sync(self.now_ms(), &request)?);
        Ok(None)
    }

    pub(crate) fn carry_out_feed(&mut self) {
        let now_ms = self.now_ms();
        while let Some(output) = self.repl.feed.poll_output() {
            match output {
                FeedOutput::Log(line) => self.outputs.push_back(Output::Log(line.text)),
                FeedOutput::Record(_) => {}
                FeedOutput::Append(bytes) => _ = self.repl.feed.append_bare(now_ms, bytes),
                FeedOutput::Send { replica, bytes } => self.send_to_replica(replica, bytes),
                FeedOutput::StartStream { replica, reader } => {
                    if let Some((_, session)) = self.feeding.session_of(replica) {
                        session.reader = Some(reader);
                    }
                }
                FeedOutput::StartSnapshot { .. } => self.start_snapshot(),
                FeedOutput::AbortSnapshot => {
                    self.feeding.snapshot = None;
                    self.repl.feed.snapshot_finished(now_ms, false);
                }
                FeedOutput::SendFile { replica } => {
                    let file = &self.feeding.file;
                    self.send_to_replica(replica, [format!("${}\r\n", file.len()).as_bytes(), file].concat());
                    self.repl.feed.payload_sent(now_ms, replica);
                }
                FeedOutput::Close { replica, .. } => {
                    if let Some((to, _)) = self.feeding.session_of(replica) {
                        self.feeding.sessions.remove(&to);
                        self.send(to, Word::Closed);
                    }
                }
            }
        }
        if self.repl.feed.are_counts_due() {
            self.repl.feed.append_counts(now_ms, self.data.key_counts());
        }
    }

    /// Sends each replica the part of the stream that it lacks.
    pub(crate) fn feed_replicas(&mut self) {
        for (&(to, connection), session) in &mut self.feeding.sessions {
            let Some(reader) = &mut session.reader else { continue };
            let mut bytes = Vec::new();
            while let Some(slice) = reader.read(self.window.saturating_sub(session.in_flight)) {
                session.in_flight += slice.len();
                bytes.extend_from_slice(&slice);
            }
            if !bytes.is_empty() {
                let packet = Packet { from: self.number, connection, word: Word::Bytes(bytes) };
                self.outputs.push_back(Output::Send(to, packet));
            }
        }
    }

    fn send_to_replica(&mut self, replica: ReplicaId, bytes: Vec<u8>) {
        if let Some((to, _)) = self.feeding.session_of(replica) {
            self.send(to, Word::Bytes(bytes));
        }
    }

    /// Begins a snapshot. It has the name of the data, the database, and filler that looks like the beginning of its end mark.
    fn start_snapshot(&mut self) {
        if self.fails_syncs {
            return self.repl.feed.snapshot_failed(self.now_ms());
        }
        let Some(start) = self.repl.feed.snapshot_started(self.now_ms()) else { return };
        let mut payload = format!("{} {} ", self.datasets.name(&self.data), self.stream_db()).into_bytes();
        if let SnapshotTarget::Sockets { eof_mark } = &start.target {
            for _ in 0..self.rng.random_range(0..20) {
                payload.extend_from_slice(&eof_mark[..self.rng.random_range(0..eof_mark.len())]);
            }
        }
        let ends_at = self.soon(self.config.load);
        self.feeding.snapshot =
            Some(Snapshot { target: start.target, payload, replicas: start.replicas, ends_at });
    }

    /// Sends or stores the snapshot, if it is complete.
    pub(crate) fn finish_snapshot(&mut self) {
        let Some(snapshot) = self.feeding.snapshot.take_if(|snapshot| snapshot.ends_at <= self.now) else {
            return;
        };
        match snapshot.target {
            SnapshotTarget::Disk => self.feeding.file = snapshot.payload,
            SnapshotTarget::Sockets { eof_mark } => {
                let end = if self.fails_syncs { &[][..] } else { &eof_mark };
                let bytes = [b"$EOF:", &eof_mark[..], b"\r\n", &snapshot.payload, end].concat();
                for replica in snapshot.replicas {
                    self.send_to_replica(replica, bytes.clone());
                }
            }
        }
        self.repl.feed.snapshot_finished(self.now_ms(), !self.fails_syncs);
    }
}

const LOADING: &str = "LOADING Redis is loading the dataset in memory";
/// The address that connections seem to come from. Each replica announces its own.
const PEER_IP: &str = "0.0.0.0";
