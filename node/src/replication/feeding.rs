//! Carries out the outputs of the replication feed, and keeps the writers of all replicas.
//!
//! The outputs are carried out under the engine's lock, without waiting: slow work becomes a `Job` that the task of the
//! control thread starts.

use std::collections::HashMap;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use redoubt_engine::commands::client;
use redoubt_engine::facts::ShutdownPhase;
use redoubt_engine::session::ClientId;
use redoubt_replication::feed::{CloseReason, FeedOutput, ReplicaId};
use redoubt_replication::fork::Fork;

use super::insync::settle_insync;
use super::snapshot;
use super::writer::ReplicaWriter;
use crate::clock;
use crate::pace::Cancel;
use crate::persistence::aof::{follow_file, fsynced};
use crate::persistence::save::save_point_due;
use crate::persistence::snapshot_point::{give_way, is_cut, set_goes_first};
use crate::shared::{Core, Shared, note_output_overrun};

/// The driver's state for feeding replicas. Guarded by the engine's lock.
#[derive(Debug, Default)]
pub struct Feeding {
    replicas: HashMap<ReplicaId, Fed>,
    /// The snapshot for replicas that is under way.
    pub(super) transfer: Option<Arc<Cancel>>,
    /// The last snapshot that was written to a file, for the replicas that are sent it.
    pub(super) file: Option<Arc<File>>,
    /// The jobs that are to be started.
    pub(super) jobs: Vec<Job>,
    /// Whether the feed was last notified that another job has the snapshot point.
    busy: bool,
}

/// The part of feeding that needs no lock on the engine.
#[derive(Debug, Default)]
pub struct Replicas {
    /// The feed's latest delay for writing clients, in ms.
    write_delay_ms: AtomicU64,
    writers: RwLock<Vec<Arc<ReplicaWriter>>>,
}

impl Replicas {
    /// Adds the output side of a replica's connection.
    pub fn add(&self, writer: Arc<ReplicaWriter>) {
        self.writers.write().push(writer);
    }

    /// Writes the stream's new bytes to all replicas' sockets, as far as they take them at once.
    pub fn flush(&self) {
        self.writers.read().iter().for_each(|writer| writer.flush());
    }
}

#[derive(Debug)]
struct Fed {
    client: ClientId,
    writer: Arc<ReplicaWriter>,
}

/// Work for a thread of its own.
#[derive(Debug)]
pub(super) enum Job {
    /// Take this replica back to the fork with its master.
    GoBack(Fork),
    /// Walk a snapshot that was begun, and send it or write it to a file.
    Snapshot(Box<snapshot::Job>),
    /// Send a file to a replica.
    SendFile {
        /// The replica that gets the file.
        replica: ReplicaId,
        /// The writer for the socket of the replica that gets the file.
        writer: Arc<ReplicaWriter>,
        /// The file to send. Use positioned reads only: other jobs read it too.
        file: Arc<File>,
    },
}

impl Feeding {
    /// Registers a connection that has become a replica's.
    pub fn attach(&mut self, client: ClientId, replica: ReplicaId) {
        self.replicas.insert(replica, Fed { client, writer: Arc::default() });
    }

    /// The writer of a replica's socket.
    pub fn writer(&self, replica: ReplicaId) -> Option<Arc<ReplicaWriter>> {
        self.replicas.get(&replica).map(|fed| fed.writer.clone())
    }

    /// Unregisters a closed connection, and returns its output side if it was a replica's. The engine may have
    /// forgotten the client already (CLIENT KILL).
    fn detach(&mut self, client: ClientId) -> Option<Arc<ReplicaWriter>> {
        let replica = self.replicas.iter().find(|(_, fed)| fed.client == client).map(|(id, _)| *id)?;
        self.replicas.remove(&replica).map(|fed| fed.writer)
    }
}

/// Moves the batch's effects into the stream, and carries out the feed's resulting outputs. Returns whether the stream has
/// grown.
pub(crate) fn feed_replicas(shared: &Shared, core: &mut Core) -> bool {
    let mut fed = !core.engine.effects.is_empty();
    core.engine.settle_stream();
    fed |= core.engine.repeat_sessions();
    follow_file(shared, core);
    if core.engine.replication.link().is_some() {
        let fsynced = fsynced(core);
        core.engine.replication.set_fsynced(fsynced);
    }
    if !core.engine.replication.feed.insync.is_idle() || !core.insync.doubts.is_empty() {
        fed |= settle_insync(shared, core);
    }
    fed |= core.engine.append_key_counts();
    tell_busy(core);
    let mut changed = false;
    while let Some(output) = core.engine.replication.feed.poll_output() {
        changed = true;
        fed |= matches!(output, FeedOutput::Append(_));
        carry_out(core, output);
    }
    let delay_ms = core.engine.replication.feed.write_delay_ms();
    if shared.replicas.write_delay_ms.load(Ordering::Relaxed) != delay_ms {
        shared.replicas.write_delay_ms.store(delay_ms, Ordering::Relaxed);
    }
    if changed {
        core.engine.settle_stream();
        shared.replication.notify_one();
    }
    shared.aof.note_end(core);
    fed
}

/// The delay for a client that has written, while a replica is far behind. A Sentinel's PING must not wait behind
/// its hello.
pub fn write_delay(shared: &Shared, client: ClientId) -> Option<Duration> {
    let delay_ms = shared.replicas.write_delay_ms.load(Ordering::Relaxed);
    let is_sentinel = || {
        let core = shared.visit();
        core.engine.clients.sessions.get(client).is_some_and(|session| session.name.starts_with(b"sentinel-"))
    };
    (delay_ms > 0 && !is_sentinel()).then(|| Duration::from_millis(delay_ms))
}

/// If the client is a replica, it is sent nothing more, and the backlog is not held for it.
pub(crate) fn stop_feeding(shared: &Shared, core: &mut Core, client: ClientId) {
    if let Some(writer) = core.feeding.detach(client) {
        writer.close();
        shared.replicas.writers.write().retain(|other| !Arc::ptr_eq(other, &writer));
    }
}

/// Tells the feed whether another job has the snapshot point, or is to have it next.
pub(super) fn tell_busy(core: &mut Core) {
    if core.snapshot_points.turns_of_set > 0 && !core.engine.replication.feed.insync.lacks_replicas() {
        core.snapshot_points.turns_of_set = 0;
    }
    if core.snapshot_points.is_routine && set_goes_first(core) {
        give_way(core);
    }
    let taken = is_cut(core) && core.feeding.transfer.is_none();
    let busy = taken || save_goes_first(core);
    if std::mem::replace(&mut core.feeding.busy, busy) != busy {
        let now_ms = core.engine.monotonic_ms();
        core.engine.replication.feed.set_background_busy(now_ms, busy);
    }
}

/// Whether a save gets the snapshot point before replicas. A shutdown needs it for the last save. A save point that
/// is due goes first if the last snapshot was for replicas: the two alternate, so that neither replicas that come
/// back for one snapshot after the other nor back-to-back saves keep the others waiting.
fn save_goes_first(core: &Core) -> bool {
    let engine = &core.engine;
    let turn = core.snapshot_points.last_for_replicas_ms > core.snapshot_points.last_save_ms
        && !engine.settings.debug.cron_paused;
    // A save can only compete with a diskless sync: a snapshot that goes to a file is a save itself.
    let apart = engine.settings.config.repl_diskless_sync;
    // A waiting rewrite goes first, unless it has failed: it may then be delayed for an hour.
    let file = &engine.figures.facts.persistence.file;
    engine.figures.facts.process.shutdown == Some(ShutdownPhase::Saves)
        || (file.rewrite_waits && file.rewrite_failures == 0)
        || (turn && apart && save_point_due(core, engine.running.now_ms))
}

fn carry_out(core: &mut Core, output: FeedOutput) {
    match output {
        FeedOutput::Send { replica, bytes } => {
            if let Some(writer) = core.feeding.writer(replica) {
                writer.push(bytes);
            }
        }
        FeedOutput::StartStream { replica, reader } => {
            if let Some(writer) = core.feeding.writer(replica) {
                writer.start_stream(reader);
            }
        }
        FeedOutput::StartSnapshot { filter, .. } => snapshot::cut(core, filter),
        FeedOutput::SendFile { replica } => {
            if let (Some(writer), Some(file)) = (core.feeding.writer(replica), core.feeding.file.clone()) {
                core.feeding.jobs.push(Job::SendFile { replica, writer, file });
            }
        }
        FeedOutput::AbortSnapshot => {
            if let Some(transfer) = &core.feeding.transfer {
                transfer.order();
            }
        }
        FeedOutput::Append(commands) => {
            let now_ms = core.engine.monotonic_ms();
            core.engine.replication.feed.append_bare(now_ms, commands);
            core.feeding.replicas.values().for_each(|fed| fed.writer.hurry());
        }
        FeedOutput::Close { replica, reason } => close_replica(core, replica, reason),
        FeedOutput::Log(line) => line.write(),
        FeedOutput::Record(event) => core.engine.figures.history.add(event),
    }
}

fn close_replica(core: &mut Core, replica: ReplicaId, reason: CloseReason) {
    let Some(fed) = core.feeding.replicas.get(&replica) else { return };
    if reason == CloseReason::OutputLimit
        && let Some(session) = core.engine.clients.sessions.get(fed.client)
    {
        let client = client::line(session, clock::unix_ms());
        note_output_overrun(&mut core.engine, &client);
    }
    fed.writer.close();
}
