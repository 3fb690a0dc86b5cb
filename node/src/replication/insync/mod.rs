//! Drives the node's part in the in-sync set (crate `redoubt-insync`), after each batch and under the engine's lock.
//!
//! ```text
//! client    SET k v            the gate notes that the batch saw keys; `take_hold` gives its reply a place, 729
//! replica   … COPY b:729       `settle_insync`: the machine says Kept(729), and the term wakes the client's connection
//! client    +OK                had the term ended first, the reply would be UNCOMMITTED (`replies.rs`)
//! ```

mod file;
mod hold;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use file::{Holder, MemoryFile};
pub use file::{Memory, end_claims};
pub use hold::{Hold, Term};
use redoubt_engine::config::{AppendFsync, Config};
use redoubt_engine::facts::{FileMode, ShutdownPhase};
use redoubt_engine::insync::HELLO_CHANNEL;
use redoubt_insync::{Beat, CopyId, Output, Receipt, Settings, WAKE};
use redoubt_wire::resp::value::encode_command;
use redoubt_wire::{notice, warning};

use crate::shared::{Core, Shared};

/// The driver's state for the in-sync set.
#[derive(Debug, Default)]
pub struct InSync {
    term: Arc<Term>,
    /// The file `dump.rdb.insync`; absent before the node has loaded its files, and after its final write at exit.
    file: Option<MemoryFile>,
    /// The stream position from which on nothing is acknowledged before the append-only file has it on disk.
    durable_from: Option<u64>,
    /// The copy that may be in the set. Where the directives promise that a copy outlives a kill, it joins only when its claim is
    /// on disk. One that is in the set already stays while such directives come into force.
    admitted: Option<CopyId>,
}

/// Whether the directives promise that the disk has every write before it is acknowledged.
fn outlives_kill(config: &Config) -> bool {
    config.appendonly && config.appendfsync == AppendFsync::Always && !config.no_appendfsync_on_rewrite
}

fn encode_beat(Beat { terms, lease_ms }: Beat) -> Vec<u8> {
    let (terms, lease_ms) = (terms.to_string(), lease_ms.map(|ms| ms.to_string()));
    let mut words = vec![&b"REPLCONF"[..], b"GETACK", terms.as_bytes()];
    words.extend(lease_ms.iter().flat_map(|ms| [b"LEASE", ms.as_bytes()]));
    let mut command = Vec::new();
    encode_command(&mut command, &words);
    command
}

impl Shared {
    /// Brings the in-sync state machine up to date and carries out its outputs. Returns whether the stream has grown.
    #[inline(never)]
    pub(crate) fn settle_insync(&self, core: &mut Core) -> bool {
        core.engine.note_difference();
        core.remember_insync();
        self.aof
            .wakes_link
            .store(core.insync.durable_from.is_some() && !core.engine.is_master(), Ordering::Release);
        let mut fed = false;
        core.engine.replication.feed.insync.set_zone(&core.engine.settings.config.availability_zone);
        core.engine.replication.feed.update_insync((core.engine.driver.boot_ms)());
        while let Some(output) = core.engine.replication.feed.insync.poll_output() {
            if !matches!(output, Output::Kept(_)) {
                // Wake the replication task: the in-sync state machine's timer may be due sooner now.
                self.replication.notify_one();
            }
            let engine = &mut core.engine;
            match output {
                Output::Kept(place) => core.insync.term.keep(place),
                Output::Void => {
                    let term = std::mem::take(&mut core.insync.term);
                    if engine.has_handed_over() {
                        term.hand_over()
                    } else {
                        term.end()
                    }
                    if engine.replication.feed.insync.may_serve().is_err() {
                        engine.end_all_waits();
                    }
                }
                Output::Beat(beat) if engine.is_master() => {
                    let now_ms = engine.monotonic_ms();
                    engine.replication.feed.append_bare(now_ms, &encode_beat(beat));
                    engine.settle_stream();
                    engine.replication.feed.update_insync((engine.driver.boot_ms)());
                    fed = true;
                }
                Output::Beat(_) => {}
                // In a cluster the bus reads the wish itself.
                Output::Wake if engine.cluster.is_some() => {}
                Output::Wake => drop(engine.publish(HELLO_CHANNEL, WAKE.as_bytes())),
                Output::Adopt(settings) => {
                    engine.settings.config.set_insync(settings);
                    let Settings { target, min, max_unacknowledged_ms } = settings;
                    notice!(
                        "The in-sync set's directives are now: target-sync-replicas {target}, min-sync-replicas {min}, max-unacknowledged-ms {max_unacknowledged_ms}. CONFIG SET on the master changes them."
                    );
                }
                Output::Notice(text) => notice!("{text}"),
                Output::Warning(text) => warning!("{text}"),
            }
        }
        for output in core.engine.take_pushes() {
            self.route(core, output, None);
        }
        fed
    }

    /// The hold for an answer about keys that was made outside of a batch, and is complete now.
    pub(crate) fn hold_late_answer(&self) -> Option<Hold> {
        let mut core = self.lock();
        core.engine.running.saw_keys = true;
        let hold = self.deliver(&mut core).hold;
        drop(core);
        self.flush_replicas();
        hold
    }
}

impl Core {
    /// Takes the hold that the replies and messages of the finished batch must wait for.
    #[inline]
    pub(crate) fn take_hold(&mut self) -> Option<Hold> {
        let engine = &mut self.engine;
        if !std::mem::take(&mut engine.running.saw_keys) {
            return None;
        }
        let place =
            engine.replication.feed.insync.place_of_reply((engine.driver.boot_ms)(), engine.effects.offset());
        if place == u64::MAX || engine.replication.feed.insync.may_serve().is_err() {
            // The node has stopped serving meanwhile, so the hold fails at once.
            let over = Arc::new(Term::default());
            over.end();
            return Some(over.hold(place));
        }
        Some(self.insync.term.hold(place))
    }

    /// The receipt for the writes that this replica can vouch for. One that must not become the master, or may differ
    /// from it, vouches for nothing.
    pub(crate) fn receipt(&self) -> Option<Receipt> {
        let (config, replication) = (&self.engine.settings.config, &self.engine.replication);
        let mut receipt = replication.feed.insync.receipt(replication.feed.lineage().offset())?;
        if self.insync.durable_from.is_some() {
            receipt.offset = receipt.offset.min(self.fsynced().unwrap_or(0));
        }
        let may_take_over = if config.cluster_enabled {
            !config.cluster_replica_no_failover
        } else {
            config.replica_priority > 0
        };
        let is_fit = may_take_over
            && (!outlives_kill(config) || self.insync.admitted == Some(receipt.copy))
            && replication.link()?.failed_commands() == 0
            && self
                .engine
                .figures
                .facts
                .process
                .shutdown
                .is_none_or(|phase| phase == ShutdownPhase::Requested);
        is_fit.then_some(receipt)
    }

    /// Restores the in-sync state after the node has loaded its files, which hold `copy` if there is one.
    pub(crate) fn recall_insync(&mut self, memory: Memory, copy: Option<CopyId>) {
        let engine = &mut self.engine;
        // A node that has lost `nodes.conf` has left its shard's set. Its data may change without the set's knowledge.
        let is_same_shard = memory.terms.shard == engine.replication.feed.insync.terms().shard;
        if let Some(copy) = copy.filter(|_| is_same_shard) {
            notice!("The disk has all that copy {copy} has acknowledged: this node goes on as that copy");
            engine.replication.feed.insync.replace_copy(copy);
        }
        if engine.replication.feed.insync.is_waiting() {
            let keepers = if engine.cluster.is_some() { "the seats of its shard" } else { "the Sentinels" };
            notice!(
                "This master refuses commands about keys until {keepers} tell it its in-sync set. It knows of one from its directives, or from the file {}.insync.",
                engine.settings.config.dbfilename
            );
        }
        self.insync.file = Some(MemoryFile::new(&engine.settings.config, memory));
        self.remember_insync();
    }

    /// Keeps `dump.rdb.insync` up to date.
    fn remember_insync(&mut self) {
        let InSync { file: Some(file), durable_from, admitted, .. } = &mut self.insync else { return };
        let (config, feed) = (&self.engine.settings.config, &mut self.engine.replication.feed);
        let aof = &self.engine.figures.facts.persistence.file;
        let is_durable =
            feed.insync.is_on() && outlives_kill(config) && (aof.mode, aof.stale) == (FileMode::On, false);
        *durable_from = is_durable.then(|| durable_from.unwrap_or_else(|| feed.stream().end()));
        let has_all = durable_from.is_some_and(|from| aof.figures.synced.load(Ordering::Acquire) >= from);
        let claim = has_all.then_some((feed.insync.copy(), Holder::AppendOnly));
        if !file.set(config, Memory { terms: feed.insync.terms(), claim }) {
            // The claim could not be removed. It stays true if its copy acknowledges nothing more, so become a new
            // copy.
            feed.renew_copy();
        } else if has_all || !outlives_kill(config) {
            *admitted = feed.insync.is_on().then(|| feed.insync.copy());
        }
    }

    /// Writes the final in-sync state at exit. The data are in the append-only file if that is `synced`, and in the
    /// snapshot if the node has `saved`.
    pub(crate) fn leave_insync(&mut self, synced: bool, saved: bool) {
        let Some(file) = self.insync.file.take() else { return };
        let (aof, insync) =
            (&self.engine.figures.facts.persistence.file, &self.engine.replication.feed.insync);
        let holder = match aof.mode {
            _ if !insync.is_on() => None,
            FileMode::On if synced && !aof.stale => Holder::closed(&self.engine.settings.config),
            _ => Holder::snapshot(&self.engine.settings.config).filter(|_| saved),
        };
        file.set_now(Memory { terms: insync.terms(), claim: holder.map(|holder| (insync.copy(), holder)) });
    }
}
