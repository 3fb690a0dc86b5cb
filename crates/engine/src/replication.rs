//! The engine's side of replication: its effects become the stream, and its role follows the link.
//!
//! The replication state machine is part of the engine, since commands read and change it (REPLICAOF, PSYNC, WAIT,
//! INFO) in the middle of batches and transactions. The driver takes the machine's I/O requests after each batch.

use redoubt_keyspace::Keyspace;
use redoubt_replication::backlog::OutputLimit;
use redoubt_replication::counts::KeyCounts;
use redoubt_replication::failover::{FailoverRequest, FailoverStep};
use redoubt_replication::feed::FeedConfig;
use redoubt_replication::hold::Standing;
use redoubt_replication::info::LinkState;
use redoubt_replication::lineage::ReplId;
use redoubt_replication::link::LinkConfig;
use redoubt_replication::role::{Directives, Input};
use redoubt_wire::log::Level;

use super::load::Loading;
use super::pause::{Pause, Reason};
use super::request::Output;
use super::{Engine, Role};
use crate::config::{Config, DisklessLoad, MasterAddress, RdbChannel};

/// A position in a replication history, as an RDB file records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The replication id of the history.
    pub replid: ReplId,
    /// The offset in the replication history.
    pub offset: u64,
    /// The database that the stream had selected.
    pub db: u32,
}

impl Engine {
    /// Monotonic time in ms, the clock of replication.
    pub fn monotonic_ms(&self) -> u64 {
        (self.driver.ticks)() / 1_000_000
    }

    /// Moves the effects since the last call into the stream, and updates them with the stream's state. To be called
    /// between units.
    pub fn settle_stream(&mut self) {
        let now_ms = self.monotonic_ms();
        let feed = &mut self.replication.feed;
        if !self.effects.is_empty() {
            feed.append_parts(now_ms, self.effects.bytes(), self.effects.parts());
            self.effects.clear();
        } else if self.role == Role::Master && !feed.is_read() {
            feed.count_unread(self.effects.offset());
        }
        self.settle_role();
        self.settle_pauses();
        let paused = self.writes_paused();
        let feed = &mut self.replication.feed;
        feed.set_paused(paused);
        feed.insync.set_shutting_down(self.figures.facts.process.shutdown.is_some());
        if feed.take_select_needed() {
            self.effects.forget_selected();
            self.effects.stamper.begin_anew();
        }
        let offset = feed.lineage().offset();
        let is_master = self.role == Role::Master;
        let wanted = if is_master { feed.is_read() } else { feed.is_filed() };
        self.effects.set_offset(offset);
        self.effects.set_own(!is_master);
        self.effects.set_wanted(wanted);
        self.settle_changes();
    }

    /// Puts this master's counts of keys into the stream, if they are due. Returns whether it did. To be called after
    /// [`Engine::settle_stream`].
    #[inline]
    pub fn append_key_counts(&mut self) -> bool {
        let is_due = self.replication.feed.are_counts_due() && self.dataset.loading == Loading::No;
        if is_due {
            debug_assert!(self.effects.is_empty(), "the counts would be ahead of the stream");
            let now_ms = self.monotonic_ms();
            self.replication.feed.append_counts(now_ms, key_counts(&self.dataset.keyspace));
            self.settle_stream();
        }
        is_due
    }

    /// Compares this replica's counts of keys with those in a REPLCONF of its master, if that has any.
    pub(crate) fn compare_key_counts(&mut self, args: &[&[u8]]) {
        // DEBUG RELOAD holds back only the master's writes.
        if self.dataset.loading == Loading::No {
            self.replication.compare_counts(args, || key_counts(&self.dataset.keyspace));
        }
    }

    fn settle_role(&mut self) {
        if self.replication.may_differ() {
            self.note_difference();
        }
        if let (Some(link), Role::Replica { link_up, .. }) = (self.replication.link(), &mut self.role) {
            *link_up = link.state() == LinkState::Connected;
        }
    }

    /// Makes this node a replica of the given master.
    pub fn follow(&mut self, host: String, port: u16) {
        self.settle_unit();
        self.note_demotion();
        let now_ms = self.monotonic_ms();
        let config = self.link_config(&host, port);
        self.replication.follow(now_ms, config);
        self.settings.config.replicaof = Some(MasterAddress { host: host.clone(), port });
        self.role = Role::Replica { host, port, link_up: false };
        self.settle_stream();
    }

    /// Ends the open unit before the role changes. The effects that an EXEC has written so far belong to the old role.
    pub(super) fn settle_unit(&mut self) {
        self.effects.end_unit();
        self.settle_stream();
    }

    /// Connects to the master that the configuration names, if it names one. To be called once, when
    /// the RDB file is loaded.
    pub fn follow_from_start(&mut self) {
        let now_ms = self.monotonic_ms();
        // Configure the link again: the handshake depends on directives, and on whether the RDB file held any data.
        self.configure_link();
        self.replication.follow_from_start(now_ms);
    }

    /// Makes this node a master, if it is not one. Returns whether it was a replica.
    pub fn promote(&mut self) -> bool {
        self.settle_unit();
        let now_ms = self.monotonic_ms();
        let was_replica = self.replication.promote(now_ms);
        if was_replica {
            self.promoted();
        }
        was_replica
    }

    /// Updates the engine after the replication state machine has made this node a master.
    pub(super) fn promoted(&mut self) {
        self.role = Role::Master;
        self.settings.config.replicaof = None;
        self.settle_stream();
        // Sentinels close all clients of the node that they promote.
        if self.cluster.is_some() {
            self.close_clients_that_remember_the_role();
        }
    }

    /// FAILOVER: holds writes back from now on, until a replica has taken over or the failover is given up.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn start_failover(&mut self, request: FailoverRequest) -> Result<(), &'static str> {
        let now_ms = self.monotonic_ms();
        self.replication.start_failover(now_ms, self.effects.offset(), request)?;
        self.pause(Reason::Failover, Pause::WRITES);
        Ok(())
    }

    /// FAILOVER ABORT. Returns whether there was anything to abort.
    pub fn abort_failover(&mut self) -> bool {
        let step = self.replication.abort_failover();
        let aborted = step.is_some();
        step.into_iter().for_each(|step| self.take_failover_step(step));
        aborted
    }

    /// Takes the steps that are due in a FAILOVER under way. To be called after every batch, before
    /// the outputs are taken.
    pub fn settle_failover(&mut self) {
        let now_ms = self.monotonic_ms();
        while let Some(step) = self.replication.failover_step(now_ms, self.effects.offset()) {
            self.take_failover_step(step);
        }
    }

    fn take_failover_step(&mut self, step: FailoverStep) {
        match step {
            FailoverStep::Follow(host, port) => {
                self.follow(host, port);
                self.output(Output::RoleChanged);
                return;
            }
            FailoverStep::Refused => {
                self.promote();
                self.output(Output::RoleChanged);
            }
            FailoverStep::Done => self.redirect_waits(),
            FailoverStep::GivenUp => {}
        }
        self.unpause(Reason::Failover);
    }

    /// Restores the replication history and offset from the RDB file that is loaded at the start. To be called before
    /// its keys are loaded, the node follows its master, or accepts writes.
    pub fn restore_history(&mut self, restored: &Restored) {
        let Restored { replid, offset, db } = *restored;
        match self.settings.config.replicaof {
            Some(_) => self.replication.restore_replica(replid, offset, db),
            None => {
                self.replication.restore_master(replid, offset, db);
                if self.settings.config.guards_rejoin(false) && !self.replication.was_told_at_start() {
                    self.replication.feed.set_guard();
                }
            }
        }
        self.settle_stream();
    }

    /// Handles a message in which a Sentinel names the master on behalf of a majority:
    /// `<run id>,<configuration epoch>,<name of the master>,<id of the Sentinel>`. If it names this run of this node,
    /// the node stops waiting for confirmation.
    pub fn confirm_master(&mut self, message: &[u8]) {
        let mut fields = message.splitn(2, |byte| *byte == b',');
        let (Some(run_id), Some(rest)) = (fields.next(), fields.next()) else { return };
        if self.is_master() && run_id.eq_ignore_ascii_case(self.figures.facts.process.run_id.as_bytes()) {
            let who = String::from_utf8_lossy(rest);
            self.replication.feed.confirm(&format!("confirmed by Sentinel ({who})"));
        }
    }

    /// Applies changed replication directives.
    pub fn configure_replication(&mut self) {
        let now_ms = self.monotonic_ms();
        self.replication.feed.set_config(now_ms, feeding(&self.settings.config));
        self.replication.feed.insync.set_priority(self.settings.config.priority_in_set());
        if !self.settings.config.guards_rejoin(true) {
            self.replication.feed.lift_guard("the directive is off");
        }
        if self.settings.config.repl_hold_timeout_secs == 0 {
            self.replication.end_hold(now_ms, "repl-hold-timeout is 0");
            self.replication.feed.expire_ahead(u64::MAX);
        }
        self.configure_link();
    }

    fn configure_link(&mut self) {
        if let Some(link) = self.replication.link() {
            let LinkConfig { host, port, .. } = link.config().clone();
            let config = self.link_config(&host, port);
            self.replication.configure_link(config);
        }
    }

    /// Whether there are keys or functions.
    pub fn has_data(&self) -> bool {
        !self.dataset.keyspace.is_empty() || self.scripts.libraries.iter().len() > 0
    }

    /// Gives the replication link the facts that it needs to decide whether to keep the data. To be called before bytes
    /// from the master are read.
    pub fn prepare_for_master(&mut self) {
        if !self.replication.wants_standing() {
            return;
        }
        let since_ms = self.replication.bus_answer_wanted_since(self.monotonic_ms());
        let (may_be_promoted, master_answered) = match &self.cluster {
            Some(member) => member.visit(|cluster, now| {
                (cluster.can_replace_master(), cluster.master_answered_since(now, since_ms))
            }),
            None => (self.settings.config.replica_priority > 0, false),
        };
        self.replication.set_standing(Standing {
            has_data: self.has_data(),
            may_be_promoted,
            master_answered,
        });
    }

    /// Whether a master's snapshot is parsed as it arrives rather than put into a file first.
    pub fn loads_diskless(&self) -> bool {
        match self.settings.config.repl_diskless_load {
            DisklessLoad::Disabled => false,
            DisklessLoad::OnEmptyDb => self.dataset.keyspace.is_empty(),
            DisklessLoad::SwapDb => true,
        }
    }

    /// Prepares for parsing a master's snapshot. The old data are removed now; with `swapdb`, if the snapshot is parsed
    /// as it arrives, they stay until the new are complete, and are served meanwhile if they are an earlier state of
    /// the `same_history`.
    pub fn begin_loading(&mut self, direct: bool, same_history: bool) {
        let beside = direct && self.settings.config.repl_diskless_load == DisklessLoad::SwapDb;
        let now_ms = self.monotonic_ms();
        self.replication.load_starting(now_ms, !beside);
        if beside {
            self.begin_incoming();
        } else {
            self.flush_all();
            self.figures.facts.persistence.file.stale = true;
        }
        self.dataset.loading = if beside && same_history { Loading::Async } else { Loading::Exclusive };
    }

    /// Ends the load of a master's snapshot, complete or not; `db` is its `repl-stream-db`. The loaded data replace the
    /// dataset, or are discarded.
    pub fn end_loading(&mut self, db: Option<u32>) {
        let now_ms = self.monotonic_ms();
        let beside = self.dataset.incoming.is_some();
        let wanted = match db {
            Some(db) => self.replication.load_succeeded(now_ms, db),
            None => {
                self.replication.handle(now_ms, Input::LoadFailed);
                false
            }
        };
        match (wanted, beside) {
            (true, true) => {
                let text = "MASTER <-> REPLICA sync: Swapping active DB with loaded DB";
                self.replication.feed.log(Level::Notice, text.into());
                self.adopt_incoming();
                self.figures.facts.persistence.file.stale = true;
                let text = "MASTER <-> REPLICA sync: Discarding old DB in background";
                self.replication.feed.log(Level::Notice, text.into());
            }
            (true, false) => {}
            (false, true) => {
                self.discard_incoming();
                let text = "MASTER <-> REPLICA sync: Discarding temporary DB in background";
                self.replication.feed.log(Level::Notice, text.into());
            }
            (false, false) => {
                self.flush_all();
                // The RDB file holds more than the emptied dataset, so nothing must trigger a save.
                self.figures.stats.dirty = 0;
            }
        }
        if wanted {
            // No file holds the new dataset yet, unless one was written during the transfer.
            self.figures.stats.dirty += 1;
        }
        self.dataset.loading = Loading::No;
    }

    fn link_config(&self, host: &str, port: u16) -> LinkConfig {
        link(&self.settings.config, host, port, self.loads_diskless())
    }
}

/// The counts include keys that have expired or that a migration hides: a replica has those too.
fn key_counts(keyspace: &Keyspace) -> KeyCounts {
    KeyCounts::of((0..keyspace.databases()).map(|db| keyspace.table(db).len()))
}

/// The replication settings with which a node starts.
pub(super) fn directives(config: &Config) -> Directives {
    let master = config.replicaof.as_ref();
    Directives {
        feed: feeding(config),
        link: master.map(|MasterAddress { host, port }| link(config, host, *port, false)),
    }
}

/// The settings of the link to a master.
fn link(config: &Config, host: &str, port: u16, diskless_load: bool) -> LinkConfig {
    let announced = config.replica_announce_port;
    LinkConfig {
        site: redoubt_insync::Site::of_zone(&config.availability_zone),
        host: host.to_owned(),
        port,
        user: config.masteruser.clone(),
        password: config.masterauth.clone(),
        listening_port: if announced == 0 { config.replica_port() } else { announced },
        announce_ip: config.replica_announce_ip.clone(),
        timeout_ms: u64::from(config.repl_timeout_secs) * 1000,
        diskless_load,
        two_channels: config.repl_rdb_channel != RdbChannel::No,
        ahead_bytes: [
            config.replica_full_sync_buffer_limit,
            config.client_output_buffer_limit.replica.hard_bytes,
        ]
        .into_iter()
        .find(|limit| *limit > 0)
        .unwrap_or(u64::MAX),
    }
}

/// The settings for feeding replicas.
fn feeding(config: &Config) -> FeedConfig {
    let secs = |n: u32| u64::from(n) * 1000;
    let limit = config.client_output_buffer_limit.replica;
    FeedConfig {
        backlog_size: config.repl_backlog_size,
        backlog_ttl_ms: config.repl_backlog_ttl_secs.saturating_mul(1000),
        diskless_sync: config.repl_diskless_sync,
        diskless_sync_delay_ms: secs(config.repl_diskless_sync_delay_secs),
        diskless_sync_max_replicas: config.repl_diskless_sync_max_replicas as usize,
        ping_period_ms: secs(config.repl_ping_replica_period_secs),
        timeout_ms: secs(config.repl_timeout_secs),
        min_replicas_to_write: config.min_replicas_to_write as usize,
        min_replicas_max_lag_ms: secs(config.min_replicas_max_lag_secs),
        output_limit: OutputLimit {
            hard_bytes: limit.hard_bytes,
            soft_bytes: limit.soft_bytes,
            soft_ms: limit.soft_secs * 1000,
        },
        save_points: !config.save.is_empty(),
        two_channels: match config.repl_rdb_channel {
            RdbChannel::Auto => limit.hard_bytes > 0 || limit.soft_bytes > 0,
            choice => choice == RdbChannel::Yes,
        },
        hold_timeout_ms: secs(config.repl_hold_timeout_secs),
        max_write_delay_ms: config.repl_max_write_delay_ms.into(),
    }
}

#[cfg(test)]
mod tests;
