//! A node's whole part in replication: the replicas that it feeds, and the master that it follows.
//!
//! [`Replication`] joins the two sides where they touch: promotion and demotion, the adoption of
//! a master's history, and the rule that what was applied from the master is, byte for byte and
//! at the same offsets, what our own replicas get. It lives under the engine's lock. How a
//! driver uses it is described at the top of `lib.rs`.

use std::borrow::Cow;
use std::collections::VecDeque;

use rand::rngs::StdRng;
use redoubt_insync::Receipt;
use redoubt_wire::log::Level;

use super::failover::{DIFFERS, Failover};
use super::feed::{Feed, FeedConfig, Upstream};
use super::fork::Forks;
use super::history::Copying;
use super::hold::Custody;
use super::info::LinkState;
use super::lineage::ReplId;
use super::link::{Applied, LinkConfig, LinkEvent, LinkOutput, ReplicaLink};
use super::mistakes::{Mistake, Planted};
use super::payload::Framing;
use super::unit::Unit;
use crate::master_stream::{StreamCommand, StreamReader};
use crate::stream::{Audience, Part, Stretch};

/// An event on the link to the master.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// The connection that `Connect` asked for was made.
    Connected,
    /// The connection to the master could not be made, or has ended, for the given reason. The driver does not report
    /// that after `Close`.
    Closed(&'a str),
    /// The master's snapshot could not be loaded; the driver has dropped the partly loaded data.
    LoadFailed,
}

/// An event for the driver, parsed from the master's bytes.
#[derive(Debug, PartialEq, Eq)]
pub enum MasterEvent<'a> {
    /// The master has accepted a partial sync; the link is up.
    Continued,
    /// The transfer of the master's snapshot begins.
    StartLoad {
        /// How the end of the snapshot's transfer is recognised.
        framing: Framing,
        /// The snapshot is a later state of the history that we hold, so our data may be served while it loads.
        same_history: bool,
    },
    /// A part of the master's snapshot.
    Payload(Cow<'a, [u8]>),
    /// The master's snapshot has arrived in full.
    PayloadEnd,
    /// The master's stream may have new commands: call [`Replication::next_command`] until it returns `None`.
    Stream,
}

/// The replication state of a node.
#[derive(Debug)]
pub struct Replication {
    /// The stream that we write or pass on, and the replicas that receive it.
    pub feed: Feed,
    /// The number of bytes of the master's stream that the driver buffers while a snapshot arrives.
    pub ahead_bytes: u64,
    pub(super) link: Option<ReplicaLink>,
    pub(super) custody: Custody,
    pub(super) forks: Forks,
    /// The remaining outputs of a link that was given up.
    parting: VecDeque<LinkOutput>,
    pub(super) stream: StreamReader,
    /// The current unit contains a GETACK.
    ack_after_unit: bool,
    unit: Unit,
    /// The offset up to which the append-only file is on disk, if there is one.
    fsynced: Option<u64>,
    /// The offset that a client of the master waits for on this node's disk.
    awaited_fsync: u64,
    /// The in-sync receipt (copy id and offset) that is sent with acknowledgements on the current connection.
    receipt: Option<Receipt>,
    /// This node's data may differ from its master's, until the next full sync.
    pub(super) may_differ: bool,
    /// The master's counts of keys have shown the difference, so it is not known which side is right.
    pub(super) has_other_counts: bool,
    /// The files that the node started with were written while it differed from its master.
    pub(super) files_differ: bool,
    /// A key of the snapshot that is being loaded was left out.
    pub(super) load_is_incomplete: bool,
    pub(super) copying: Option<Copying>,
    pub(super) failover: Option<Failover>,
    pub(super) planted: Planted,
    start: Start,
}

/// Whether the node has loaded its own files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// The node has finished loading its files.
    Over,
    /// The node is loading its files, and has the role that its configuration gives it.
    Loads,
    /// The node is loading its files, and has been assigned a role since it started.
    Told,
}

/// The settings of a replica that INFO shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaSettings {
    /// `replica-priority`.
    pub priority: u32,
    /// `replica-read-only`.
    pub read_only: bool,
    /// `replica-announced`.
    pub announced: bool,
}

/// The replication settings from the configuration.
#[derive(Clone, Debug, Default)]
pub struct Directives {
    /// The directives that concern the feeding side.
    pub feed: FeedConfig,
    /// The master that `replicaof` names, and the directives that concern the link to it.
    pub link: Option<LinkConfig>,
}

impl Replication {
    /// Creates a node without a replication history. One that is configured to follow a master is a replica from now
    /// on, and connects with [`Replication::follow_from_start`]. The generator makes ids and marks that peers must not
    /// guess.
    pub fn new(now_ms: u64, directives: Directives, rng: StdRng) -> Replication {
        let Directives { feed, link } = directives;
        let mut replication = Replication {
            feed: Feed::new(now_ms, feed, rng),
            link: link.map(|config| ReplicaLink::waiting(now_ms, config, false)),
            parting: VecDeque::new(),
            ahead_bytes: 0,
            stream: StreamReader::default(),
            ack_after_unit: false,
            unit: Unit::default(),
            fsynced: None,
            awaited_fsync: 0,
            receipt: None,
            may_differ: false,
            has_other_counts: false,
            files_differ: false,
            load_is_incomplete: false,
            custody: Custody::default(),
            forks: Forks::default(),
            copying: None,
            failover: None,
            planted: Default::default(),
            start: Start::Over,
        };
        if replication.link.is_some() {
            replication.feed.confirm("it follows another master");
        }
        replication.settle();
        replication
    }

    /// Plants a deliberate mistake, right after the start.
    pub fn plant(&mut self, mistake: Option<Mistake>) {
        self.planted = Planted::new(mistake);
    }

    /// Restores a restarted replica's position from its RDB file (`repl-id`, `repl-offset`, `repl-stream-db`). To be
    /// called before [`Replication::follow_from_start`].
    pub fn restore_replica(&mut self, replid: ReplId, offset: u64, db: u32) {
        self.feed.lineage.restore_replica(replid, offset);
        self.stream = StreamReader::at_db(db);
        if let Some(link) = &mut self.link {
            link.history_restored();
        }
    }

    /// Restores a restarted master's position from its RDB file. To be called before anything is appended to the stream
    /// (the deletion of keys that expired while it was down).
    pub fn restore_master(&mut self, replid: ReplId, offset: u64, db: u32) {
        if self.feed.is_restored() {
            return;
        }
        if !self.files_differ {
            self.feed.lineage.restore_master(replid, offset);
        }
        self.feed.create_backlog();
        self.stream = StreamReader::at_db(db);
    }

    /// Records that the loaded files, which reach up to `end`, have no change after the offset `changed_at`.
    pub fn recall_last_change(&mut self, end: (ReplId, u64), changed_at: u64) {
        // A replica's own changes have no offset, so they could pass for its master's.
        if !self.files_differ {
            self.feed.lineage.recall_last_change(end, changed_at);
        }
    }

    /// Declares that an operator has chosen this master's data. They begin a history of their own, which every replica
    /// copies. To be called at the start, before or after the files are loaded.
    pub fn declare_restore(&mut self) {
        if self.link.is_none() {
            self.feed.set_restored(true);
            self.feed.confirm("its data were restored");
            self.feed.renew_history();
            // The append-only file records the new history only if there is a backlog. Otherwise it would pass for a
            // continuation of the old one.
            self.feed.create_backlog();
            self.feed.insync.declare_restore();
        }
    }

    /// REPLICAOF: follows a master. Our own replicas stay connected until we know whether they must be dropped. The
    /// driver unblocks its blocked clients if we were a master.
    pub fn follow(&mut self, now_ms: u64, config: LinkConfig) {
        self.may_differ = self.may_differ();
        self.feed.sessions.demote();
        self.note_link_ends();
        let resumable = match self.link.take() {
            Some(old) => self.part(old),
            None => {
                self.feed.log(
                    Level::Notice,
                    "Before turning into a replica, using my own master parameters to synthesize a cached master: I may be able to synchronize with the new master with just a partial transfer."
                        .into(),
                );
                // A master's stream selects its database after every change of master. If we revert to the previous
                // history instead, its stream continues where we left it.
                // So it does if we have changed nothing, and go back to that history later.
                let lineage = &mut self.feed.lineage;
                let has_changed = lineage.former().is_none_or(|(_, end)| end < lineage.changed_at());
                if !lineage.take_back() && has_changed {
                    self.stream = StreamReader::default();
                }
                self.feed.confirm("it follows another master");
                self.feed.set_restored(false);
                self.feed.insync.demoted();
                true
            }
        };
        let mut link = match self.is_starting() {
            true => ReplicaLink::waiting(now_ms, config, resumable),
            false => ReplicaLink::new(now_ms, config, resumable),
        };
        self.told();
        if self.failover.is_some() {
            link.request_takeover();
        }
        self.link = Some(link);
        self.forget_other_master();
        self.settle();
    }

    /// The node has loaded its RDB file: connects to the master that the configuration names, if it names one and no
    /// REPLICAOF came before. There is a history to continue only if the file recorded one.
    pub fn follow_from_start(&mut self, now_ms: u64) {
        self.start = Start::Over;
        self.feed.guard.serves_from(now_ms);
        self.with_link(|link| link.begin(now_ms));
    }

    /// Records that the node begins to load its own files. Until [`Replication::follow_from_start`] it connects to no
    /// master, even if it is told to follow one.
    pub fn load_from_start(&mut self) {
        self.start = Start::Loads;
    }

    /// Whether the node is loading its own files.
    pub fn is_starting(&self) -> bool {
        self.start != Start::Over
    }

    /// Whether the node was assigned a role while it is loading its own files.
    pub fn was_told_at_start(&self) -> bool {
        self.start == Start::Told
    }

    fn told(&mut self) {
        if self.is_starting() {
            self.start = Start::Told;
        }
    }

    /// REPLICAOF NO ONE: becomes a master whose history begins with what it has applied. Returns
    /// whether it was a replica. The engine discards an open MULTI of the stream.
    pub fn promote(&mut self, now_ms: u64) -> bool {
        self.told();
        let differs = self.may_differ();
        self.note_link_ends();
        let Some(link) = self.link.take() else { return false };
        (self.may_differ, self.has_other_counts) = (false, false);
        self.forget_other_master();
        let continues = self.part(link) && !differs;
        let feed = &mut self.feed;
        feed.upstream = Upstream::None;
        feed.insync.promoted();
        feed.sessions.promote(feed.lineage.offset());
        match continues {
            true => feed.lineage.shift(&mut feed.rng),
            // Our data do not match the old history: they differ, or were dropped for a payload that never arrived in
            // full.
            false => feed.lineage.renew(&mut feed.rng),
        }
        if feed.insync.is_on() && feed.backlog.is_none() {
            // A replica has no backlog until it first meets its master. Without one, all others would need a full sync.
            feed.create_backlog();
        }
        let (old, limit, new) = (feed.lineage.replid2(), feed.lineage.second_offset(), feed.lineage.replid());
        feed.log(Level::Notice, format!(
            "Setting secondary replication ID to {old}, valid up to offset: {limit}. New replication ID is {new}"
        ));
        feed.disconnect_replicas(now_ms);
        feed.start_without_replicas(now_ms);
        feed.select_needed = true;
        true
    }

    /// PSYNC … FAILOVER: the master asks us to take over. Afterwards the PSYNC is served as usual.
    pub fn take_over(&mut self, now_ms: u64, replid: &[u8]) -> Result<(), String> {
        let text = String::from_utf8_lossy(replid);
        self.feed.log(Level::Notice, format!("Failover request received for replid {text}."));
        if self.link.is_none() {
            return Err("ERR PSYNC FAILOVER can't be sent to a master.".into());
        }
        if !self.feed.lineage.replid().matches(replid) {
            return Err("ERR PSYNC FAILOVER replid must match my replid.".into());
        }
        if self.may_differ() {
            return Err(DIFFERS.into());
        }
        self.promote(now_ms);
        Ok(())
    }

    fn part(&mut self, mut link: ReplicaLink) -> bool {
        link.shut();
        while let Some(output) = link.poll_output(&self.applied(None)) {
            self.parting.push_back(output);
        }
        self.stream.rewind();
        self.ack_after_unit = false;
        self.unit = Unit::default();
        link.is_resumable()
    }

    /// Updates the replication state that depends on the state of the link to the master.
    fn settle(&mut self) {
        let state = self.link.as_ref().map(ReplicaLink::state);
        let upstream = match state {
            None => Upstream::None,
            Some(LinkState::Connected) => Upstream::Up,
            Some(_) => Upstream::Down,
        };
        if upstream != Upstream::Up && self.feed.upstream == Upstream::Up {
            self.stream.rewind();
            self.ack_after_unit = false;
            self.unit = Unit::default();
        }
        if upstream == Upstream::Up && self.feed.upstream != Upstream::Up {
            self.note_followed();
        }
        self.receipt.take_if(|_| upstream != Upstream::Up);
        self.feed.upstream = upstream;
    }

    /// The link to the master, on a replica; `None` on a master.
    pub fn link(&self) -> Option<&ReplicaLink> {
        self.link.as_ref()
    }

    /// Applies changed directives to the link.
    pub fn configure_link(&mut self, config: LinkConfig) {
        self.with_link(|link| link.configure(config));
    }

    pub(super) fn with_link(&mut self, act: impl FnOnce(&mut ReplicaLink)) {
        if let Some(link) = &mut self.link {
            act(link);
        }
        self.settle();
    }

    /// Handles an event on the link to the master. Its bytes go to [`Replication::handle_master_bytes`], whose result
    /// borrows from them.
    pub fn handle(&mut self, now_ms: u64, input: Input<'_>) {
        self.with_link(|link| match input {
            Input::Connected => link.connected(now_ms),
            Input::Closed(reason) => link.closed(now_ms, reason),
            Input::LoadFailed => link.load_failed(now_ms),
        });
    }

    /// Handles bytes from the master; see [`ReplicaLink::handle_bytes`].
    pub fn handle_master_bytes<'i>(&mut self, now_ms: u64, input: &mut &'i [u8]) -> Option<MasterEvent<'i>> {
        let link = self.link.as_mut()?;
        let event = link.handle_bytes(now_ms, input);
        self.custody.liveness.note_bytes(now_ms, link.state() == LinkState::Connected);
        if self.judge_master(now_ms) {
            return None;
        }
        let event = match event {
            None => None,
            Some(LinkEvent::Continue(replid)) => {
                self.continue_as(now_ms, replid);
                Some(MasterEvent::Continued)
            }
            Some(LinkEvent::StartLoad { payload, lineage }) => {
                self.begin_copy(now_ms, lineage);
                let ours = self.feed.lineage.replid();
                let same_history = lineage.is_some_and(|(replid, _)| replid == ours);
                Some(MasterEvent::StartLoad { framing: payload, same_history })
            }
            Some(LinkEvent::Payload(part)) => Some(MasterEvent::Payload(part)),
            Some(LinkEvent::PayloadEnd) => Some(MasterEvent::PayloadEnd),
            Some(LinkEvent::Stream(bytes)) => {
                self.stream.push(bytes);
                Some(MasterEvent::Stream)
            }
        };
        self.settle();
        event
    }

    fn continue_as(&mut self, now_ms: u64, replid: Option<ReplId>) {
        let feed = &mut self.feed;
        if let Some(replid) = replid
            && feed.lineage.continue_as(replid)
        {
            feed.log(Level::Notice, format!("Master replication ID changed to {replid}"));
            feed.disconnect_replicas(now_ms);
        }
        if feed.backlog.is_none() {
            feed.create_backlog();
        }
        self.inherit_histories();
    }

    /// Records that loading the master's snapshot begins. `replaces` says that the old data are dropped now; otherwise
    /// (swapdb) they are served until the new are complete.
    pub fn load_starting(&mut self, now_ms: u64, replaces: bool) {
        self.load_is_incomplete = false;
        self.feed.sessions.drop_history();
        if replaces {
            self.drop_history(now_ms);
            self.feed.log(Level::Notice, "MASTER <-> REPLICA sync: Flushing old data".into());
        }
        self.feed.log(Level::Notice, "MASTER <-> REPLICA sync: Loading DB in memory".into());
    }

    pub(super) fn drop_history(&mut self, now_ms: u64) {
        if let Some(link) = &mut self.link {
            link.history_dropped();
        }
        (self.may_differ, self.has_other_counts) = (false, false);
        self.forks.epoch_of_tail = 0;
        self.feed.drop_history(now_ms);
    }

    /// Records that the master's snapshot is loaded; `db` is what its `repl-stream-db` says. Returns false if the link
    /// was given up meanwhile, so that the loaded data belong to no master.
    pub fn load_succeeded(&mut self, now_ms: u64, db: u32) -> bool {
        if self.link.as_ref().is_none_or(|link| !link.is_loading()) {
            return false;
        }
        self.drop_history(now_ms);
        let Some(link) = &mut self.link else { return false };
        let feed = &mut self.feed;
        match link.load_succeeded(now_ms) {
            Some((replid, offset)) => feed.lineage.adopt(replid, offset),
            // Data from a master that has no offsets start a replication history of their own.
            None => feed.lineage.adopt(ReplId::random(&mut feed.rng), 0),
        }
        feed.insync.set_data_epoch(feed.insync.terms().epoch);
        if self.load_is_incomplete {
            link.note_failed_command(false);
        }
        feed.create_backlog();
        self.inherit_histories();
        self.stream = StreamReader::at_db(db);
        self.record_copy(now_ms);
        self.settle();
        true
    }

    /// The master's bytes from which [`Replication::next_command`] will take its next commands.
    pub fn stream_ahead(&self) -> &[u8] {
        self.stream.ahead()
    }

    /// The next command from the master, to be executed at once; [`Replication::finish_unit`] follows
    /// if it ends a unit.
    pub fn next_command(&mut self, now_ms: u64) -> Option<StreamCommand<'_>> {
        if self.feed.upstream != Upstream::Up {
            return None;
        }
        if let Err(error) = self.stream.advance() {
            self.feed.log(Level::Warning, format!(
                "WARNING: Receiving {error} Closing the master connection and discarding the cached master."
            ));
            self.with_link(|link| link.stream_corrupt(now_ms));
            return None;
        }
        let from = self.stream.db();
        let command = self.stream.command()?;
        self.ack_after_unit |= command.wants_ack;
        self.unit.add(&command.args, from);
        self.feed.sessions.follow(&command.args);
        Some(command)
    }

    /// Marks the commands executed since the last unit as part of our data set: advances the offset over them and
    /// passes them on. Returns the new offset.
    pub fn finish_unit(&mut self, now_ms: u64) -> u64 {
        let Unit { changes, selected, selects_again } = std::mem::take(&mut self.unit);
        let from = Some(self.stream.db());
        let audience = if changes { Audience::All } else { Audience::Replicas };
        let part = Part { selects_again, ..Part::new(audience, from, selected.or(from)) };
        let bytes = self.stream.finish_unit();
        let offset = self.feed.append_parts(now_ms, bytes, &[Stretch { part, end: bytes.len() }]);
        self.feed.sessions.applied(&self.feed.lineage);
        if self.feed.sessions.count() > 0 {
            self.feed.insync.note_sessions();
        }
        if std::mem::take(&mut self.ack_after_unit) {
            self.with_link(ReplicaLink::request_ack);
        }
        offset
    }

    /// Sets the offset up to which the append-only file is on disk; `None` if there is no such file.
    pub fn set_fsynced(&mut self, offset: Option<u64>) {
        let is_awaited = self.fsynced.unwrap_or(0) < self.awaited_fsync;
        if is_awaited && offset > self.fsynced {
            self.with_link(ReplicaLink::request_ack);
        }
        self.fsynced = offset;
    }

    /// Reports each sync to the master at once, until all that was applied so far is on disk.
    pub fn report_fsyncs(&mut self) {
        self.awaited_fsync = self.feed.lineage().offset();
    }

    /// Sets the in-sync receipt (copy id and offset) that the replica acknowledges now. Each change is sent to the
    /// master at once.
    pub fn set_receipt(&mut self, receipt: Option<Receipt>) {
        let receipt = receipt.filter(|_| !self.may_differ());
        if self.receipt != receipt && self.feed.upstream == Upstream::Up {
            self.receipt = receipt;
            self.with_link(ReplicaLink::request_ack);
        }
    }

    /// Connects to the master now, if the link is waiting to retry.
    pub fn hurry(&mut self, now_ms: u64) {
        self.with_link(|link| link.hurry(now_ms));
    }

    /// The next action on the link to the master. If `fsynced` is `None`, the value from [`Replication::set_fsynced`]
    /// is used. The feed's actions come from `feed.poll_output()`.
    pub fn poll_output(&mut self, fsynced: Option<u64>) -> Option<LinkOutput> {
        if let Some(output) = self.parting.pop_front() {
            return Some(output);
        }
        let applied = self.applied(fsynced.or(self.fsynced));
        self.link.as_mut()?.poll_output(&applied)
    }

    fn applied(&self, fsynced: Option<u64>) -> Applied {
        Applied {
            replid: self.feed.lineage.replid(),
            offset: self.feed.lineage.offset(),
            fsynced,
            receipt: self.receipt,
            may_differ: self.may_differ(),
        }
    }

    /// When `handle_timeout` must be called next.
    pub fn poll_timeout(&self) -> Option<u64> {
        let link = self.link.as_ref().and_then(ReplicaLink::poll_timeout);
        link.into_iter()
            .chain(self.hold_due_ms())
            .chain(self.failover_deadline())
            .chain(self.feed.poll_timeout())
            .min()
    }

    /// Fires the timers that are due. Input that has arrived must be passed in first.
    pub fn handle_timeout(&mut self, now_ms: u64) {
        self.expire_hold(now_ms);
        self.with_link(|link| link.handle_timeout(now_ms));
        self.feed.handle_timeout(now_ms);
    }

    /// The database that the stream has selected, for `repl-stream-db`.
    pub fn stream_db(&self) -> u32 {
        self.stream.db()
    }
}
