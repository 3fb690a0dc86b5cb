//! The replica's side of replication: its link to the master.
//!
//! [`ReplicaLink`] speaks the replica's part of PSYNC version 2: greet, authenticate, say who
//! we are, ask to continue or for everything, take the payload, then the stream, and
//! acknowledge it. It opens no connection and reads no clock. The driver gives it what arrived
//! ([`ReplicaLink::handle_bytes`], again and again until it takes no more) and carries out what
//! [`ReplicaLink::poll_output`] says. While a payload is being loaded the link takes no bytes:
//! the driver keeps what it has read and stops reading.
//!
//! What the replica has applied is not this file's business; it is passed in when an
//! acknowledgement is due, so that one never says more than what holds at that moment.

mod timers;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use redoubt_insync::{Receipt, Terms};
use redoubt_wire::log::{Level, LogLine};
use redoubt_wire::secret::Secret;

use super::info::LinkState;
use super::introduction::Introduction;
use super::lineage::ReplId;
use super::payload::{Framing, Payload};
use super::retry::Retry;
use super::second::{Dialect, SecondStep};

/// The master to follow, and the directives that concern the link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkConfig {
    /// Host name or address of the master.
    pub host: String,
    /// The master's port.
    pub port: u16,
    /// `masteruser`.
    pub user: Option<String>,
    /// `masterauth`.
    pub password: Option<Secret>,
    /// The port that we announce: `replica-announce-port`, or the one we listen on.
    pub listening_port: u16,
    /// `replica-announce-ip`.
    pub announce_ip: Option<String>,
    /// `repl-timeout`, in milliseconds.
    pub timeout_ms: u64,
    /// Whether snapshots are parsed as they arrive instead of being put in a file first. Used only for log lines.
    pub diskless_load: bool,
    /// `repl-rdb-channel`: we offer to take a snapshot on a second connection.
    pub two_channels: bool,
    /// The maximum number of stream bytes that the replica buffers while a snapshot arrives on a second connection.
    pub ahead_bytes: u64,
    /// The site that `availability-zone` names.
    pub site: redoubt_insync::Site,
}

/// The replica's current replication state: what it acknowledges, and what it continues from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The replica's replication id.
    pub replid: ReplId,
    /// The replication offset that the replica has applied.
    pub offset: u64,
    /// Offset that the AOF has on disk, if there is an AOF.
    pub fsynced: Option<u64>,
    /// The copy id and offset that the replica acknowledges as a member of the in-sync set.
    pub receipt: Option<Receipt>,
    /// The replica's data may differ from the master's.
    pub may_differ: bool,
}

/// An event parsed from the master's bytes.
#[derive(Debug, PartialEq, Eq)]
pub enum LinkEvent<'a> {
    /// The master accepts a partial sync, under the given replication id if it sent one.
    Continue(Option<ReplId>),
    /// A snapshot's transfer begins; once it is loaded, our history will be `lineage`.
    StartLoad {
        /// The replication id and offset of the snapshot; `None` from a master too old to have them.
        lineage: Option<(ReplId, u64)>,
        /// How the end of the snapshot's transfer is recognised.
        payload: Framing,
    },
    /// A part of the snapshot that is being transferred.
    Payload(Cow<'a, [u8]>),
    /// The snapshot has arrived in full: load it, then call `load_succeeded` or `load_failed`. Until then the link
    /// accepts no bytes.
    PayloadEnd,
    /// Bytes of the replication stream.
    Stream(&'a [u8]),
}

/// An action for the driver to perform.
#[derive(Debug, PartialEq, Eq)]
pub enum LinkOutput {
    /// Connect to the configured master, then call `connected` or `connect_failed`.
    Connect,
    /// Write these bytes to the master.
    Send(Vec<u8>),
    /// Make a second connection to the same master; call `closed` if that fails.
    ConnectSecond,
    /// Write these bytes to the second connection to the master, once it is established.
    SendSecond(Vec<u8>),
    /// Close the connections to the master, or stop connecting. A snapshot that is being transferred is discarded.
    Close,
    /// Write this line to the log.
    Log(LogLine),
}

/// The state of a FAILOVER's request that the peer take over as the master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Takeover {
    /// No FAILOVER asks the peer to take over.
    #[default]
    None,
    /// The next PSYNC asks the peer to take over as the master.
    Wanted {
        /// The number of times that the peer was already asked to take over without answering.
        asked: u32,
    },
    /// The peer has taken over, and is the master now.
    Granted,
    /// The peer refuses to take over as the master.
    Refused,
}

#[derive(Debug)]
pub(super) enum State {
    /// Not connected; connects at `retry_at`, which is `u64::MAX` for a link that has not been started or was given up.
    Connect {
        retry_at: u64,
    },
    Connecting,
    /// The handshake waits for the master's reply to the last command sent.
    Handshake(Step),
    /// The master has granted a full sync; the link waits for the line that announces the snapshot.
    Announce {
        lineage: Option<(ReplId, u64)>,
    },
    Transfer {
        payload: Payload,
        lineage: Option<(ReplId, u64)>,
    },
    /// The snapshot has arrived in full; the node is loading it.
    Loading {
        framing: Framing,
        received: u64,
        lineage: Option<(ReplId, u64)>,
    },
    Connected,
}

/// The reply that the handshake waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Pong,
    Auth,
    Port,
    Ip,
    Capa,
    Version,
    /// The replica holds back, and has told the master instead of asking for its data.
    Ahead,
    Psync,
    Second(SecondStep),
}

/// An output that is encoded only when it is polled.
#[derive(Debug)]
pub(super) enum Queued {
    Ready(LinkOutput),
    /// PSYNC, with our id and offset at the time of polling.
    Psync,
    /// REPLCONF ACK, with our offset at the time of polling.
    Ack,
}

/// The link of a replica to its master.
#[derive(Debug)]
pub struct ReplicaLink {
    pub(super) config: LinkConfig,
    pub(super) state: State,
    /// Our replication history may be the master's, so it is worth asking for a partial sync.
    pub(super) resumable: bool,
    pub(super) takeover: Takeover,
    /// The in-sync terms that the master has just sent, or its error.
    pub(super) greeting: Option<Result<Terms, String>>,
    /// The self-description that the master sent on this connection.
    pub(super) introduction: Option<Introduction>,
    /// The handshake has just reached PSYNC, and `meeting.rs` has not judged it yet.
    pub(super) is_greeted: bool,
    /// `meeting.rs` has judged the snapshot that was granted on this connection.
    pub(super) offer_is_judged: bool,
    /// That snapshot's offset suggests that the master has forgotten data. Its size will decide.
    pub(super) doubts_snapshot: bool,
    /// The master sent in-sync terms in its greeting. Redis passes heartbeats on, but cannot vouch for them at the next
    /// connection.
    pub(super) heeds_beats: bool,
    /// The master's stream has offsets, so acknowledgements make sense.
    numbered: bool,
    failed: Failed,
    /// The dialect of this sync attempt's second connection, if it has one.
    pub(super) second: Option<Dialect>,
    pub(super) second_failed: bool,
    /// The state that decides the delay before the next connection attempt.
    pub(super) retry: Retry,
    /// An incomplete line, and when it began to arrive.
    pub(super) line: Vec<u8>,
    pub(super) line_since: u64,
    pub(super) last_io: u64,
    /// When data last came from the master before the link was lost.
    pub(super) fed_until: Option<u64>,
    pub(super) down_since: Option<u64>,
    next_tick: u64,
    pub(super) outputs: VecDeque<Queued>,
}

/// Counts the master's commands that failed on this replica since its last full sync. The fields are atomic because the
/// code that executes commands has only shared access to the link.
#[derive(Debug, Default)]
struct Failed {
    count: AtomicU64,
    /// A full sync would repair the difference from the master, so it is preferred to a partial one.
    copy_helps: AtomicBool,
}

/// Interval of acknowledgements, of newlines while loading, and of attempts to connect, in milliseconds.
pub(super) const TICK_MS: u64 = 1_000;

impl ReplicaLink {
    /// A link that connects at once. `resumable` says whether what we hold may be the beginning of
    /// what the master holds: true after following or being a master.
    pub fn new(now_ms: u64, config: LinkConfig, resumable: bool) -> ReplicaLink {
        let mut link = ReplicaLink::waiting(now_ms, config, resumable);
        link.begin(now_ms);
        link
    }

    /// A link that connects when [`ReplicaLink::begin`] is called: a node that was told to follow by its
    /// configuration is a replica from the first moment, and loads its own file before it connects.
    pub fn waiting(now_ms: u64, config: LinkConfig, resumable: bool) -> ReplicaLink {
        ReplicaLink {
            config,
            state: State::Connect { retry_at: u64::MAX },
            resumable,
            takeover: Takeover::None,
            greeting: None,
            introduction: None,
            is_greeted: false,
            offer_is_judged: false,
            doubts_snapshot: false,
            heeds_beats: false,
            numbered: true,
            failed: Failed::default(),
            second: None,
            second_failed: false,
            retry: Retry::default(),
            line: Vec::new(),
            line_since: now_ms,
            last_io: now_ms,
            down_since: None,
            fed_until: None,
            next_tick: now_ms + TICK_MS,
            outputs: VecDeque::new(),
        }
    }

    /// Connects to the master, if the link was waiting to be started.
    pub fn begin(&mut self, now_ms: u64) {
        if self.is_waiting() {
            self.announce_connect();
            self.connect(now_ms);
        }
    }

    /// Whether the link is waiting to be started.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.state, State::Connect { retry_at: u64::MAX })
    }

    /// Records that, according to an RDB file, our data may be a prefix of the master's history.
    pub fn history_restored(&mut self) {
        self.resumable = true;
    }

    /// Applies changed directives. Those that the handshake sends take effect with the next connection.
    pub fn configure(&mut self, config: LinkConfig) {
        self.config = config;
    }

    /// Makes the next PSYNC ask the peer to take over as the master.
    pub fn request_takeover(&mut self) {
        self.takeover = Takeover::Wanted { asked: 0 };
    }

    /// The state of the FAILOVER's request that the peer take over as the master.
    pub fn takeover(&self) -> Takeover {
        self.takeover
    }

    /// Records that the connection to the master was made.
    pub fn connected(&mut self, now_ms: u64) {
        if !matches!(self.state, State::Connecting) {
            return;
        }
        self.last_io = now_ms;
        self.log(Level::Notice, "Non blocking connect for SYNC fired the event.".into());
        self.retry.hung_connects = 0;
        self.send(&[b"PING"]);
        self.state = State::Handshake(Step::Pong);
    }

    /// Records that the connection to the master could not be made, for the given `reason`.
    pub fn connect_failed(&mut self, now_ms: u64, reason: &str) {
        if matches!(self.state, State::Connecting) {
            self.retry.saw_master_down.get_or_insert(true);
            self.log(Level::Warning, format!("Error condition on socket for SYNC: {reason}"));
            self.retry_later(now_ms);
        }
    }

    /// Records that the connection to the master was lost, for the given `reason`. Stream bytes that were received but
    /// not applied are discarded.
    pub fn closed(&mut self, now_ms: u64, reason: &str) {
        match self.state {
            State::Connect { .. } => {}
            State::Connecting => self.connect_failed(now_ms, reason),
            State::Handshake(_) => self.no_reply(now_ms, reason),
            State::Announce { .. } => {
                self.log(Level::Warning, format!("I/O error reading bulk count from MASTER: {reason}"));
                self.sync_failed(now_ms);
            }
            State::Transfer { .. } | State::Loading { .. } => {
                self.log(Level::Warning, format!("I/O error trying to sync with MASTER: {reason}"));
                self.sync_failed(now_ms);
            }
            State::Connected => self.link_lost(now_ms),
        }
    }

    /// Consumes what it can from the front of `input`, the master's bytes, and returns the resulting event. Call it
    /// until it returns `None`. What is then left in `input` must be offered again after loading, before anything
    /// newer.
    pub fn handle_bytes<'i>(&mut self, now_ms: u64, input: &mut &'i [u8]) -> Option<LinkEvent<'i>> {
        if !input.is_empty() && self.wants_bytes() {
            self.last_io = now_ms;
        }
        let channel = self.listens_to();
        while matches!(self.state, State::Handshake(_) | State::Announce { .. }) {
            let line = self.take_line(now_ms, input)?;
            let event = self.handle_line(now_ms, &line);
            if event.is_some() || self.listens_to() != channel {
                return event;
            }
        }
        if let State::Transfer { payload, lineage } = &mut self.state {
            if let Some(part) = payload.take(input) {
                return Some(LinkEvent::Payload(part));
            }
            if !payload.has_ended() {
                return None;
            }
            self.state = State::Loading {
                framing: payload.framing(),
                received: payload.received(),
                lineage: *lineage,
            };
            self.next_tick = now_ms + TICK_MS;
            return Some(LinkEvent::PayloadEnd);
        }
        if matches!(self.state, State::Connected) && !input.is_empty() {
            return Some(LinkEvent::Stream(std::mem::take(input)));
        }
        None
    }

    /// Whether the driver should read from the connection to the master.
    pub fn wants_bytes(&self) -> bool {
        !matches!(self.state, State::Connect { .. } | State::Connecting | State::Loading { .. })
    }

    /// Records that our data were dropped for the snapshot being loaded, so there is no history to continue.
    pub fn history_dropped(&mut self) {
        self.resumable = false;
    }

    /// Records that the snapshot was loaded. Returns the lineage that the node has to adopt before it takes the stream;
    /// `None` if no snapshot is awaited any more, or the master is too old to name one.
    pub fn load_succeeded(&mut self, now_ms: u64) -> Option<(ReplId, u64)> {
        let State::Loading { framing, lineage, .. } = self.state else { return None };
        self.log(Level::Notice, "MASTER <-> REPLICA sync: Finished with success".into());
        self.failed = Failed::default();
        self.follow(now_ms, true);
        self.numbered = lineage.is_some();
        self.resumable = self.numbered;
        if matches!(framing, Framing::EofMarked(_)) || self.second.is_some() {
            // Acknowledge the load: the master holds the stream until we do, even a master without offsets.
            self.outputs.push_back(Queued::Ack);
        }
        lineage
    }

    /// Records that the master's snapshot could not be loaded (the loader has logged why).
    pub fn load_failed(&mut self, now_ms: u64) {
        if matches!(self.state, State::Transfer { .. } | State::Loading { .. }) {
            self.sync_failed(now_ms);
        }
    }

    /// Handles an unparsable stream: our data may be wrong, so no partial sync is attempted.
    pub fn stream_corrupt(&mut self, now_ms: u64) {
        if matches!(self.state, State::Connected) {
            self.resumable = false;
            self.link_lost(now_ms);
        }
    }

    /// Handles REPLCONF GETACK: an acknowledgement is sent as soon as outputs are polled.
    pub fn request_ack(&mut self) {
        let already = self.outputs.iter().any(|queued| matches!(queued, Queued::Ack));
        if self.numbered && !already && matches!(self.state, State::Connected) {
            self.outputs.push_back(Queued::Ack);
        }
    }

    /// Gives up the link for good (promotion, or another master).
    pub fn shut(&mut self) {
        self.outputs.clear();
        if !matches!(self.state, State::Connect { .. }) {
            self.put(LinkOutput::Close);
        }
        self.state = State::Connect { retry_at: u64::MAX };
    }

    /// The next action for the driver, in order. `applied` is the node's current replication state.
    pub fn poll_output(&mut self, applied: &Applied) -> Option<LinkOutput> {
        Some(match self.outputs.pop_front()? {
            Queued::Ready(output) => output,
            Queued::Ack => {
                let (offset, fsynced) = (applied.offset.to_string(), applied.fsynced.map(|o| o.to_string()));
                let mut words: Vec<&[u8]> = vec![b"REPLCONF", b"ACK", offset.as_bytes()];
                if let Some(fsynced) = &fsynced {
                    words.extend([b"FACK" as &[u8], fsynced.as_bytes()]);
                }
                let receipt = applied.receipt.map(|receipt| receipt.to_string());
                words.extend(receipt.iter().flat_map(|receipt| [b"COPY", receipt.as_bytes()]));
                if applied.receipt.is_some_and(|receipt| receipt.is_sick) {
                    words.extend([b"SICK" as &[u8], b"1"]);
                }
                let zone = applied.receipt.map(|receipt| receipt.zone).filter(|zone| zone.is_known());
                let zone = zone.map(|zone| zone.to_string());
                words.extend(zone.iter().flat_map(|zone| [b"ZONE", zone.as_bytes()]));
                let site = applied.receipt.filter(|it| it.site != it.zone).map(|it| it.site.to_string());
                words.extend(site.iter().flat_map(|site| [b"SITE", site.as_bytes()]));
                let priority = applied.receipt.filter(|it| it.priority != redoubt_insync::USUAL_PRIORITY);
                let priority = priority.map(|it| it.priority.to_string());
                words.extend(priority.iter().flat_map(|priority| [b"PRIORITY", priority.as_bytes()]));
                if applied.may_differ {
                    words.extend([b"DIFFERS" as &[u8], b"1"]);
                }
                LinkOutput::Send(command(&words))
            }
            Queued::Psync => {
                let (replid, offset, text) = match self.is_resumable() {
                    true => {
                        let (replid, offset) = (applied.replid.to_string(), (applied.offset + 1).to_string());
                        let text = format!("Trying a partial resynchronization (request {replid}:{offset}).");
                        (replid, offset, text)
                    }
                    false => (
                        "?".into(),
                        "-1".into(),
                        "Partial resynchronization not possible (no cached master)".into(),
                    ),
                };
                let mut words: Vec<&[u8]> = vec![b"PSYNC", replid.as_bytes(), offset.as_bytes()];
                if let Takeover::Wanted { asked } = &mut self.takeover {
                    *asked += 1;
                    words.push(b"FAILOVER");
                }
                self.outputs.push_front(Queued::Ready(LinkOutput::Send(command(&words))));
                LinkOutput::Log(LogLine { level: Level::Notice, text })
            }
        })
    }

    /// The link's state, as ROLE names it.
    pub fn state(&self) -> LinkState {
        match self.state {
            State::Connect { .. } => LinkState::Connect,
            State::Connecting => LinkState::Connecting,
            State::Handshake(_) => LinkState::Handshake,
            State::Announce { .. } | State::Transfer { .. } | State::Loading { .. } => LinkState::Sync,
            State::Connected => LinkState::Connected,
        }
    }

    /// Whether a completely received snapshot is being loaded.
    pub fn is_loading(&self) -> bool {
        matches!(self.state, State::Loading { .. })
    }

    /// The history and offset of the snapshot that the master has granted, if it named them.
    pub(super) fn offered(&self) -> Option<(ReplId, u64)> {
        match self.state {
            State::Announce { lineage }
            | State::Transfer { lineage, .. }
            | State::Loading { lineage, .. } => lineage,
            _ => None,
        }
    }

    /// The link's configuration, including the master's address.
    pub fn config(&self) -> &LinkConfig {
        &self.config
    }

    /// Whether we would ask for a partial sync rather than a full one.
    pub fn is_resumable(&self) -> bool {
        self.resumable && !self.failed.copy_helps.load(Ordering::Relaxed)
    }

    /// Records that a command of the master failed on this replica, so our data differ from the master's. If
    /// `copy_helps`, the next connection asks for a full sync. That does not help if we lack the command: its next use
    /// would make us differ again.
    pub fn note_failed_command(&self, copy_helps: bool) {
        self.failed.count.fetch_add(1, Ordering::Relaxed);
        self.failed.copy_helps.fetch_or(copy_helps, Ordering::Relaxed);
    }

    /// Makes the next connection ask for a full sync.
    pub(super) fn want_copy(&self) {
        self.failed.copy_helps.store(true, Ordering::Relaxed);
    }

    /// The number of the master's commands that failed on this replica since its last full sync. If there are any, our
    /// data differ.
    pub fn failed_commands(&self) -> u64 {
        self.failed.count.load(Ordering::Relaxed)
    }

    /// Whether the master's stream has offsets; that of a master from before PSYNC has none.
    pub fn is_numbered(&self) -> bool {
        self.numbered
    }

    /// Starts following the stream, after a snapshot if `took_snapshot`.
    pub(super) fn follow(&mut self, now_ms: u64, took_snapshot: bool) {
        self.state = State::Connected;
        self.second_failed = false;
        self.retry.link_up(now_ms, took_snapshot);
        self.last_io = now_ms;
        self.down_since = None;
        self.next_tick = now_ms + TICK_MS;
    }

    pub(super) fn announce_connect(&mut self) {
        let LinkConfig { host, port, .. } = &self.config;
        self.log(Level::Notice, format!("Connecting to MASTER {host}:{port}"));
    }

    pub(super) fn connect(&mut self, now_ms: u64) {
        self.last_io = now_ms;
        self.line.clear();
        self.state = State::Connecting;
        self.second = None;
        self.introduction = None;
        (self.is_greeted, self.offer_is_judged, self.doubts_snapshot) = (false, false, false);
        self.put(LinkOutput::Connect);
        self.log(Level::Notice, "MASTER <-> REPLICA sync started".into());
    }

    pub(super) fn send(&mut self, words: &[&[u8]]) {
        self.put(LinkOutput::Send(command(words)));
    }

    pub(super) fn log(&mut self, level: Level, text: String) {
        self.put(LinkOutput::Log(LogLine { level, text }));
    }

    pub(super) fn put(&mut self, output: LinkOutput) {
        self.outputs.push_back(Queued::Ready(output));
    }
}

/// Encodes a command as RESP.
pub(super) fn command(words: &[&[u8]]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
    out
}
