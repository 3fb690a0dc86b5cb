//! The feeding side of a node: its stream, and the replicas that take it.
//!
//! A master feeds its replicas with what it writes; a replica feeds its own with exactly the bytes it received.
//! [`Feed`] is the same machine for both. It decides how each replica synchronises (continue from the backlog, or take
//! a snapshot first, alone or together with others), tracks acknowledgements, and drops replicas that do not keep up.
//! It does no I/O: the driver calls `handle_*` with what happened and then carries out what [`Feed::poll_output`] says,
//! in that order. When snapshots start is decided in `schedule.rs`.
//!
//! The stream has one more reader, the node's append-only file. While either it or a backlog is there, what is written is
//! encoded; else it is only counted.
//!
//! A replica gets a [`Reader`] at the snapshot point, long before it can be sent stream bytes: the reader holds the
//! backlog, so that nothing after the snapshot point is lost.

mod replica;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rand::Rng;
use rand::rngs::StdRng;
use redoubt_insync::{CopyId, Member, Settings, Terms};
use redoubt_wire::log::{Level, LogLine};
pub(super) use replica::{Replica, State};

use super::acks::GETACK;
use super::backlog::{Backlog, OutputLimit, Reader};
use super::guard::Guard;
use super::lineage::{Lineage, REPLID_LEN, ReplId};
use super::options::ReplicaOptions;
use super::refill::Refill;
use crate::stream::{Audience, FileReader, Name, Part, Stream, Stretch};

/// The directives that concern feeding replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedConfig {
    /// `repl-backlog-size`, in bytes.
    pub backlog_size: u64,
    /// `repl-backlog-ttl`, in milliseconds; 0 keeps the backlog for ever.
    pub backlog_ttl_ms: u64,
    /// `repl-diskless-sync`.
    pub diskless_sync: bool,
    /// `repl-diskless-sync-delay`, in milliseconds.
    pub diskless_sync_delay_ms: u64,
    /// `repl-diskless-sync-max-replicas`; 0 always waits for the whole `repl-diskless-sync-delay`.
    pub diskless_sync_max_replicas: usize,
    /// `repl-ping-replica-period`, in milliseconds.
    pub ping_period_ms: u64,
    /// `repl-timeout`, in milliseconds.
    pub timeout_ms: u64,
    /// `min-replicas-to-write`; 0 disables the check.
    pub min_replicas_to_write: usize,
    /// `min-replicas-max-lag`, in milliseconds; 0 disables the check.
    pub min_replicas_max_lag_ms: u64,
    /// `client-output-buffer-limit replica`.
    pub output_limit: OutputLimit,
    /// Whether there are save points (`save`), so that a snapshot in a file is of use without replicas.
    pub save_points: bool,
    /// `repl-rdb-channel`: replicas that support it get their snapshot on a second connection.
    pub two_channels: bool,
    /// `repl-max-write-delay-ms`.
    pub max_write_delay_ms: u64,
    /// `repl-hold-timeout`, in milliseconds; with 0 a replica copies even a master that forgot its data.
    pub hold_timeout_ms: u64,
}

impl Default for FeedConfig {
    fn default() -> Self {
        FeedConfig {
            backlog_size: 1 << 20,
            backlog_ttl_ms: 3_600_000,
            diskless_sync: true,
            diskless_sync_delay_ms: 5_000,
            diskless_sync_max_replicas: 0,
            ping_period_ms: 10_000,
            timeout_ms: 60_000,
            min_replicas_to_write: 0,
            min_replicas_max_lag_ms: 10_000,
            output_limit: OutputLimit::default(),
            save_points: true,
            two_channels: true,
            max_write_delay_ms: 50,
            hold_timeout_ms: 60_000,
        }
    }
}

/// Identifies a replica while it is attached; never reused afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId(pub(super) u64);

/// The source of this node's replication stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upstream {
    /// We are a master, and produce the stream ourselves.
    None,
    /// We are a replica, and the link to our master is down.
    Down,
    /// We are a replica, and follow our master's stream.
    Up,
}

/// Where a snapshot for replicas goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotTarget {
    /// The snapshot goes to a file, which is then sent with its length announced.
    Disk,
    /// The snapshot goes straight to the replicas' sockets, and ends with a mark.
    Sockets {
        /// The mark that is sent after `$EOF:` before the payload, and again after the payload.
        eof_mark: [u8; REPLID_LEN],
    },
}

/// An action for the driver to perform.
#[derive(Debug)]
pub enum FeedOutput {
    /// Write a protocol line to the replica's connection, outside the replication stream.
    Send {
        /// The replica to write to.
        replica: ReplicaId,
        /// The bytes to write to the replica.
        bytes: Vec<u8>,
    },
    /// From now on, send the replica the stream bytes that `reader` yields.
    StartStream {
        /// The replica to stream to.
        replica: ReplicaId,
        /// A reader of the stream, positioned at the replica's offset.
        reader: Reader,
    },
    /// Start a snapshot, and call `snapshot_started` at the snapshot point, or `snapshot_failed` if it cannot start.
    StartSnapshot {
        /// The parts to leave out of the snapshot.
        filter: super::options::RdbFilter,
        /// Whether the snapshot goes to sockets rather than to a file.
        to_sockets: bool,
    },
    /// Send the finished snapshot file to the replica, then call `payload_sent`.
    SendFile {
        /// The replica to send the file to.
        replica: ReplicaId,
    },
    /// No replica needs the snapshot any more: stop it.
    AbortSnapshot,
    /// Put these commands (PING, GETACK) into the stream, through the engine's access layer.
    Append(&'static [u8]),
    /// The replica is detached: close its connection, after sending the output queued for it.
    Close {
        /// The replica whose connection is closed.
        replica: ReplicaId,
        /// The reason for closing the connection.
        reason: CloseReason,
    },
    /// Write this line to the log.
    Log(LogLine),
    /// Add this event to the node's history.
    Record(redoubt_history::Event),
}

/// Why a replica's connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// Our replication history changed; the replica will reconnect and learn the new one.
    LineageChanged,
    /// The replica was silent for `repl-timeout`.
    Timeout,
    /// The replica lags by more than `client-output-buffer-limit replica`. The driver logs this reason, as the text
    /// describes the client: `Client <info> scheduled to be closed ASAP for overcoming of output buffer limits.`
    OutputLimit,
    /// The snapshot for the replica failed.
    SnapshotFailed,
    /// The replica wanted only a snapshot, and has received it.
    RdbOnlyDone,
}

/// A replica's request for the replication stream: SYNC, or PSYNC with its two arguments.
#[derive(Clone, Debug)]
pub struct SyncRequest<'a> {
    /// PSYNC's replication id and offset; `None` for SYNC.
    pub psync: Option<(&'a [u8], &'a [u8])>,
    /// The options that the connection has set with REPLCONF.
    pub options: &'a ReplicaOptions,
    /// The address that the connection comes from, without port.
    pub peer_ip: &'a str,
    /// Whether replies to earlier commands are still unsent.
    pub pending_output: bool,
}

/// The counters of synchronisations for INFO stats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncStats {
    /// `sync_full`: the number of full syncs.
    pub full: u64,
    /// `sync_partial_ok`: the number of accepted partial syncs.
    pub partial_ok: u64,
    /// `sync_partial_err`: the number of refused partial syncs.
    pub partial_err: u64,
}

/// The stream of a node and the replicas that take it. Lives under the engine's lock.
#[derive(Debug)]
pub struct Feed {
    /// The node's part in the in-sync set.
    pub insync: Member,
    /// The last news of the archiver, on a master with `repl-stamps`.
    pub archiving: Option<super::stamps::Archiving>,
    /// The sessions of proxies, which this node holds as a master or has read in the stream.
    pub sessions: super::sessions::Sessions,
    pub(super) config: FeedConfig,
    pub(super) lineage: Lineage,
    /// The stream of all writes, shared by its readers.
    pub(super) stream: Arc<Stream>,
    /// Whether the append-only file reads the stream.
    filed: bool,
    /// The replication history that the stream was last told its bytes belong to.
    named: Option<Name>,
    pub(super) backlog: Option<Arc<Backlog>>,
    /// The stream before the backlog, on a node that has restarted.
    pub(super) refill: Option<Refill>,
    pub(super) upstream: Upstream,
    /// A FAILOVER is handing the master role over to a replica.
    pub(super) failing_over: bool,
    pub(super) guard: Guard,
    /// Nothing may be put in the stream for now (CLIENT PAUSE of a failover or shutdown).
    pub(super) paused: bool,
    pub(super) replicas: BTreeMap<ReplicaId, Replica>,
    pub(super) next_id: u64,
    pub(super) reserved: Vec<super::channels::Reserved>,
    pub(super) brake: super::limits::Brake,
    pub(super) snapshot: super::schedule::Snapshot,
    /// The next effect must be preceded by SELECT.
    pub(super) select_needed: bool,
    /// The GETACK that is to be put into the stream.
    pub(super) wanted_getack: Option<&'static [u8]>,
    pub(super) counting: super::counts::Counting,
    /// The stream's offset after the last GETACK.
    pub(super) getack_end: u64,
    pub(super) good_replicas: usize,
    pub(super) no_replicas_since: u64,
    pub(super) next_tick: u64,
    pub(super) next_ping: u64,
    pub(super) stats: SyncStats,
    pub(super) rng: StdRng,
    pub(super) outputs: VecDeque<FeedOutput>,
}

impl Feed {
    /// Creates a feed without replicas and without a backlog, with a new replication history.
    pub fn new(now_ms: u64, config: FeedConfig, mut rng: StdRng) -> Feed {
        let lineage = Lineage::new(&mut rng);
        Feed {
            guard: Guard::new(now_ms, lineage.replid()),
            lineage,
            insync: Member::new(0, CopyId(rng.next_u64()), true, Settings::default(), Terms::default()),
            archiving: None,
            sessions: Default::default(),
            config,
            stream: Arc::default(),
            filed: false,
            named: None,
            backlog: None,
            refill: None,
            upstream: Upstream::None,
            failing_over: false,
            paused: false,
            replicas: BTreeMap::new(),
            next_id: 0,
            reserved: Vec::new(),
            brake: Default::default(),
            snapshot: super::schedule::Snapshot::default(),
            select_needed: true,
            wanted_getack: None,
            counting: Default::default(),
            getack_end: 0,
            good_replicas: 0,
            no_replicas_since: now_ms,
            next_tick: now_ms + super::cron::TICK_MS,
            next_ping: now_ms,
            stats: SyncStats::default(),
            rng,
            outputs: VecDeque::new(),
        }
    }

    /// Appends units that are meant for all readers, and returns the stream's new offset.
    pub fn append(&mut self, now_ms: u64, bytes: &[u8]) -> u64 {
        self.append_parts(now_ms, bytes, &[Stretch { part: Part::ALL, end: bytes.len() }])
    }

    /// Appends commands that only replicas get: PING and GETACK.
    pub fn append_bare(&mut self, now_ms: u64, bytes: &[u8]) -> u64 {
        self.append_parts(now_ms, bytes, &[Stretch { part: Part::BARE, end: bytes.len() }])
    }

    /// Appends units to the stream, and returns its new offset. `parts` says which readers they are for. Without a
    /// reader these bytes can never be requested, but the offset still advances by one.
    pub fn append_parts(&mut self, now_ms: u64, bytes: &[u8], parts: &[Stretch]) -> u64 {
        if !self.is_read() {
            self.lineage.advance(u64::from(!bytes.is_empty()));
            self.lineage.note_change();
            return self.lineage.offset();
        }
        self.name_history();
        let before = self.lineage.offset();
        let appended = self.stream.append(bytes, parts);
        self.lineage.advance(appended.fed);
        if parts.iter().any(|stretch| stretch.part.audience == Audience::All) {
            self.lineage.note_change();
        }
        debug_assert!(self.backlog.as_ref().is_none_or(|backlog| backlog.end() == self.lineage.offset()));
        if appended.sealed {
            // Check the output limits without the bytes just added: there was no chance yet to send them to any
            // replica.
            self.check_output_limits(now_ms, before);
        }
        if bytes == GETACK {
            self.getack_end = self.lineage.offset();
        }
        self.lineage.offset()
    }

    /// Tells the stream which replication history the next bytes belong to. Without a backlog no replica can continue a
    /// history.
    fn name_history(&mut self) {
        let base = self.lineage.offset().wrapping_sub(self.stream.fed());
        let name = self.backlog.is_some().then(|| Name { replid: self.lineage.replid(), base });
        if name != self.named {
            self.named = name;
            self.stream.set_name(name);
        }
    }

    /// Whether the stream has a reader, or may get one.
    pub fn is_read(&self) -> bool {
        self.filed || self.backlog.is_some()
    }

    /// Whether the append-only file reads the stream.
    pub fn is_filed(&self) -> bool {
        self.filed
    }

    /// Makes the append-only file read the stream from now on. To be called between units.
    pub fn open_file(&mut self) -> FileReader {
        self.filed = true;
        self.stream.file_reader()
    }

    /// Detaches the append-only file from the stream.
    pub fn close_file(&mut self) {
        self.filed = false;
    }

    /// The stream that replicas and the append-only file read.
    pub fn stream(&self) -> &Arc<Stream> {
        &self.stream
    }

    /// Advances the offset to `offset` while the stream has no reader, so that it still shows that there was a write.
    pub fn count_unread(&mut self, offset: u64) {
        debug_assert!(!self.is_read(), "the offset counts the bytes of the stream");
        if offset > self.lineage.offset() {
            self.lineage.advance(offset - self.lineage.offset());
            self.lineage.note_change();
        }
    }

    /// Adds the [`Lineage::formers`] of the history in which the loaded files end.
    pub fn recall_formers(&mut self, formers: &[(ReplId, u64)]) {
        self.lineage.recall_formers(formers);
    }

    /// Gives our history a new id, so that no replica can continue it (DEBUG CHANGE-REPL-ID).
    pub fn renew_history(&mut self) {
        self.lineage.renew(&mut self.rng);
    }

    /// Records that the driver has written the whole snapshot, end mark included, to replica `id`.
    pub fn payload_sent(&mut self, now_ms: u64, id: ReplicaId) {
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        let name = replica.name();
        let (reader, held) = match std::mem::replace(&mut replica.state, State::Online) {
            State::WaitEnd(reader) => (reader, true),
            State::SendBulk(reader) => (reader, false),
            other => {
                replica.state = other;
                return;
            }
        };
        let stream_now = !held || replica.early_ack;
        replica.ack_ms = now_ms;
        let Some(reader) = reader else {
            if let Some(first) = self.partner(id) {
                self.handle_newline(now_ms, first);
                self.snapshot_is_through(now_ms, first);
            }
            self.log(
                Level::Notice,
                format!("RDB transfer completed, rdb only replica ({name}) should be disconnected asap"),
            );
            return self.drop_replica(now_ms, id, CloseReason::RdbOnlyDone);
        };
        if stream_now {
            self.outputs.push_back(FeedOutput::StartStream { replica: id, reader });
        } else {
            replica.state = State::OnlineHeld(reader);
        }
        if held {
            self.log(Level::Notice, format!(
                "Streamed RDB transfer with replica {name} succeeded (socket). Waiting for REPLCONF ACK from replica to enable streaming"
            ));
        }
        self.log(Level::Notice, format!("Synchronization with replica {name} succeeded"));
        self.refresh_good_replicas(now_ms);
    }

    /// Records that the driver wrote a part of the snapshot; `stuck` if the socket took less than it was given.
    pub fn payload_progress(&mut self, now_ms: u64, id: ReplicaId, stuck: bool) {
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.stuck_since = stuck.then_some(now_ms);
        }
    }

    /// Removes a replica whose connection has ended.
    pub fn detached(&mut self, now_ms: u64, id: ReplicaId) {
        let Some(replica) = self.replicas.remove(&id) else { return };
        let which = if replica.options.is_second() { " (rdbchannel)" } else { "" };
        self.log(Level::Notice, format!("Connection with replica{which} {} lost.", replica.name()));
        self.part_from(now_ms, &replica);
        self.set_brake(now_ms, self.lineage.offset());
        if self.replicas.is_empty() {
            self.no_replicas_since = now_ms;
        }
        self.refresh_good_replicas(now_ms);
        self.abort_snapshot_without_takers();
    }

    pub(super) fn drop_replica(&mut self, now_ms: u64, id: ReplicaId, reason: CloseReason) {
        let Some(replica) = self.replicas.get(&id) else { return };
        let partner = self.partner_of(replica).filter(|_| reason != CloseReason::RdbOnlyDone);
        self.outputs.push_back(FeedOutput::Close { replica: id, reason });
        self.detached(now_ms, id);
        if let Some(partner) = partner {
            self.drop_replica(now_ms, partner, reason);
        }
    }

    /// Closes all replicas' connections, so that they reconnect and learn of the new replication history.
    pub fn disconnect_replicas(&mut self, now_ms: u64) {
        self.reserved.clear();
        let ids: Vec<ReplicaId> = self.replicas.keys().copied().collect();
        ids.into_iter().for_each(|id| self.drop_replica(now_ms, id, CloseReason::LineageChanged));
    }

    /// Gives up the replication history, because the node's dataset is about to be replaced by another one.
    pub(super) fn drop_history(&mut self, now_ms: u64) {
        self.renew_copy();
        self.insync.set_data_epoch(0);
        self.sessions.drop_history();
        self.disconnect_replicas(now_ms);
        (self.backlog, self.refill) = (None, None);
    }

    /// Notes that there are no replicas from now on, which starts the backlog's time to live.
    pub(super) fn start_without_replicas(&mut self, now_ms: u64) {
        self.no_replicas_since = now_ms;
    }

    /// Creates the backlog, which keeps the stream from now on.
    pub(super) fn create_backlog(&mut self) {
        // Drop any old backlog first: the stream keeps bytes for only one at a time.
        self.backlog = None;
        let backlog = Backlog::of(self.stream.clone(), self.lineage.offset(), self.config.backlog_size);
        self.backlog = Some(Arc::new(backlog));
    }

    /// Whether `min-replicas-to-write` allows writes; always true on a replica.
    pub fn enough_good_replicas(&self) -> bool {
        self.upstream != Upstream::None
            || !self.checks_good_replicas()
            || self.good_replicas >= self.config.min_replicas_to_write
    }

    pub(super) fn checks_good_replicas(&self) -> bool {
        self.config.min_replicas_to_write > 0 && self.config.min_replicas_max_lag_ms > 0
    }

    /// The replicas that keep a copy of the data.
    pub(super) fn keepers(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.values().filter(|replica| !replica.options.is_observer)
    }

    pub(super) fn refresh_good_replicas(&mut self, now_ms: u64) {
        let max_lag = self.config.min_replicas_max_lag_ms;
        let good = |r: &&Replica| r.is_online() && now_ms.saturating_sub(r.ack_ms) / 1000 * 1000 <= max_lag;
        self.good_replicas = self.keepers().filter(good).count();
    }

    /// The next action for the driver, in order.
    pub fn poll_output(&mut self) -> Option<FeedOutput> {
        if self.upstream != Upstream::None {
            // A replica that added bytes to its master's history would skip as many when it next connects.
            self.outputs.retain(|output| !matches!(output, FeedOutput::Append(_)));
        }
        // A GETACK that is requested during a pause is sent after the pause.
        if self.outputs.is_empty()
            && !self.paused
            && let Some(getack) = self.wanted_getack.take()
            && self.may_inject()
        {
            return Some(FeedOutput::Append(getack));
        }
        self.outputs.pop_front()
    }

    /// Whether SELECT must precede the next effect even if the database is the same: after a snapshot point, whose
    /// replicas start with none selected, and after a promotion. Calling this clears the flag.
    pub fn take_select_needed(&mut self) -> bool {
        std::mem::take(&mut self.select_needed)
    }

    /// Stops or resumes PING and GETACK, whose bytes would keep the offsets from becoming equal.
    pub fn set_paused(&mut self, paused: bool) {
        self.paused = paused;
    }

    /// Refuses new replicas while a FAILOVER hands the mastership over.
    pub fn set_failing_over(&mut self, failing_over: bool) {
        self.failing_over = failing_over;
    }

    /// The directives in force for feeding replicas.
    pub fn config(&self) -> &FeedConfig {
        &self.config
    }

    /// Applies changed directives.
    pub fn set_config(&mut self, now_ms: u64, config: FeedConfig) {
        if let Some(backlog) = &self.backlog {
            backlog.set_size_limit(config.backlog_size);
        }
        if config.ping_period_ms != self.config.ping_period_ms {
            self.next_ping = now_ms + config.ping_period_ms;
        }
        self.config = config;
        self.refresh_good_replicas(now_ms);
    }

    /// The replication ids and offset of our history.
    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// The backlog, if there is one.
    pub fn backlog(&self) -> Option<&Arc<Backlog>> {
        self.backlog.as_ref()
    }

    /// Queues a line for the log.
    pub fn log(&mut self, level: Level, text: String) {
        self.outputs.push_back(FeedOutput::Log(LogLine { level, text }));
    }
}
