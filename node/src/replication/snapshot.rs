//! Snapshots for replicas: begun under the engine's lock, walked and sent by a thread.
//!
//! To sockets, every chunk goes to all replicas that take part before the next one is made, so that memory stays
//! bounded by the slowest; the feed drops one that has stalled for `repl-timeout`. To a file, the file replaces the RDB
//! file, as in Redis, and is sent with its length announced.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use redoubt_engine::facts::Purpose;
use redoubt_engine::snapshot::Snapshot;
use redoubt_persist::rdb::{RdbError, RdbFileWriter};
use redoubt_replication::feed::{ReplicaId, SnapshotTarget};
use redoubt_replication::options::RdbFilter;
use redoubt_wire::{notice, warning};

use super::feeding::{Job as AnyJob, tell_busy};
use super::writer::{Pushed, ReplicaWriter};
use crate::clock;
use crate::pace::Cancel;
use crate::persistence::aside::replace_snapshot;
use crate::persistence::save::{self, Cancelled, abandon_snapshot, save_succeeded, walk};
use crate::persistence::snapshot_point::{is_cut, release_snapshot_point, take_snapshot_point};
use crate::shared::{Core, Shared};

/// The time for which a chunk waits for a replica before the feed is notified that the replica has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
const CHUNK_BYTES: usize = 64 * 1024;

/// A snapshot for replicas that has begun.
pub(super) struct Job {
    snapshot: Payload,
    target: SnapshotTarget,
    takers: Vec<Taker>,
    /// The dataset's count of changes at the snapshot point.
    dirty: u64,
    cancel: Arc<Cancel>,
}

/// The contents of a snapshot for replicas.
enum Payload {
    /// A snapshot of the dataset.
    Keys(Box<Snapshot>),
    /// A whole RDB without keys, for replicas that want none.
    Empty(Vec<u8>),
}

struct Taker {
    replica: ReplicaId,
    writer: Arc<ReplicaWriter>,
    /// The feed was notified that this replica has stalled.
    stuck: bool,
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Job").field("target", &self.target).field("takers", &self.takers.len()).finish()
    }
}

/// The reason why a snapshot for replicas was not completed.
#[derive(Debug, thiserror::Error)]
enum Failed {
    /// No replica takes the snapshot any more, or the node is shutting down.
    #[error("no replica is left to take it")]
    Unwanted,
    /// The file could not be written.
    #[error(transparent)]
    File(#[from] RdbError),
    /// The file could not be read back.
    #[error("the file cannot be opened: {0}")]
    Reopen(io::Error),
}

impl From<Cancelled> for Failed {
    fn from(_: Cancelled) -> Self {
        Failed::Unwanted
    }
}

/// Begins the snapshot that the feed asked for.
pub(super) fn cut(core: &mut Core, filter: RdbFilter) {
    let now_ms = core.engine.monotonic_ms();
    let unix_ms = clock::unix_ms();
    let snapshot = if is_cut(core) {
        None
    } else if filter.without_data {
        Some(Payload::Empty(save::empty_rdb(core, unix_ms, !filter.without_functions)))
    } else {
        save::begin(core, unix_ms, filter.for_valkey).map(|snapshot| Payload::Keys(Box::new(snapshot)))
    };
    let feed = &mut core.engine.replication.feed;
    let Some(snapshot) = snapshot else { return feed.snapshot_failed(now_ms) };
    let Some(start) = feed.snapshot_started(now_ms) else {
        core.engine.abort_snapshot();
        return;
    };
    match start.target {
        SnapshotTarget::Disk => notice!("Background saving started by pid {}", std::process::id()),
        SnapshotTarget::Sockets { .. } => {
            notice!("Background RDB transfer started by pid {}", std::process::id());
        }
    }
    let cancel = take_snapshot_point(core, Purpose::Replicas, unix_ms);
    core.feeding.transfer = Some(cancel.clone());
    let takers = start.replicas.into_iter().filter_map(|replica| {
        let writer = core.feeding.writer(replica)?;
        Some(Taker { replica, writer, stuck: false })
    });
    let (takers, dirty) = (takers.collect(), core.engine.figures.stats.dirty);
    let job = Job { snapshot, target: start.target, takers, dirty, cancel };
    core.feeding.jobs.push(AnyJob::Snapshot(Box::new(job)));
}

impl Job {
    /// Walks the snapshot, and sends it or writes it to a file. Blocks.
    pub(super) fn run(mut self, shared: &Shared) {
        let result = match self.target {
            SnapshotTarget::Sockets { eof_mark } => self.send_to_sockets(shared, &eof_mark).map(|()| None),
            SnapshotTarget::Disk => self.write_to_file(shared).map(Some),
        };
        let mut core = shared.lock();
        core.feeding.transfer = None;
        release_snapshot_point(&mut core);
        if self.target == SnapshotTarget::Disk {
            // The snapshot's file replaces the RDB file, so it counts as a save like any other.
            match result {
                Ok(_) => save_succeeded(&mut core, clock::unix_ms(), self.dirty),
                Err(Failed::Unwanted) => {}
                Err(_) => core.engine.dataset.save_failed = true,
            }
        }
        let succeeded = match result {
            Ok(file) => {
                core.feeding.file = file.map(Arc::new);
                true
            }
            Err(error) => {
                warning!("Snapshot for replicas failed: {error}");
                false
            }
        };
        core.engine.running.now_ms = clock::unix_ms();
        // A save that has waited for this snapshot goes before the next snapshot for replicas.
        tell_busy(&mut core);
        let now_ms = core.engine.monotonic_ms();
        core.engine.replication.feed.snapshot_finished(now_ms, succeeded);
        let _ = shared.deliver(&mut core);
        // The jobs that send the file hold their own references to it.
        core.feeding.file = None;
        drop(core);
        shared.flush_replicas();
    }

    fn take_payload(&mut self) -> Payload {
        std::mem::replace(&mut self.snapshot, Payload::Empty(Vec::new()))
    }

    fn send_to_sockets(&mut self, shared: &Shared, mark: &[u8]) -> Result<(), Failed> {
        let head = [b"$EOF:", mark, b"\r\n"].concat();
        let cut = self.take_payload();
        let (takers, cancel) = (&mut self.takers, &self.cancel);
        let mut send =
            |chunk: &[u8]| broadcast(shared, takers, cancel, |to| to.push_chunk(chunk, STALL_TIMEOUT));
        let begun = send(&head);
        cut.walk(shared, cancel, begun, &mut send)?;
        send(mark)?;
        // Wait until all is written: a replica that wants no stream is closed next, and any queued bytes would be lost.
        broadcast(shared, takers, cancel, |to| to.wait_written(STALL_TIMEOUT))
    }

    fn write_to_file(&mut self, shared: &Shared) -> Result<File, Failed> {
        let (options, dir, name, discard) = {
            let config = &shared.lock().engine.settings.config;
            let options = shared.aof.file_options(config.rdb_save_incremental_fsync);
            (
                options,
                config.dir.clone(),
                config.dbfilename.clone(),
                config.rdb_del_sync_files && config.save.is_empty(),
            )
        };
        let mut file = RdbFileWriter::create(&dir, &options);
        let begun = match &file {
            Ok(_) => Ok(()),
            Err(_) => Err(Failed::Unwanted),
        };
        let cut = self.take_payload();
        let walked = cut.walk(shared, &self.cancel, begun, &mut |chunk: &[u8]| match &mut file {
            Ok(file) => file.write(chunk).map_err(Failed::File),
            Err(_) => Err(Failed::Unwanted),
        });
        let file = file?;
        walked?;
        let bytes = replace_snapshot(shared, &dir.join(&name), || file.finish(&name))?;
        notice!("DB saved on disk ({bytes} bytes)");
        let opened = File::open(dir.join(&name)).map_err(Failed::Reopen)?;
        if discard {
            notice!("Removing the RDB file {name} used to feed replicas in a persistence-less instance");
            let _ = std::fs::remove_file(dir.join(&name));
        }
        Ok(opened)
    }
}

impl Payload {
    /// Walks the snapshot to its end and passes on its contents; after an error (one before the walk counts too) only
    /// so that no mark is left behind.
    fn walk(
        self,
        shared: &Shared,
        cancel: &Cancel,
        begun: Result<(), Failed>,
        write: &mut impl FnMut(&[u8]) -> Result<(), Failed>,
    ) -> Result<(), Failed> {
        let rest = match self {
            Payload::Empty(rdb) => {
                begun?;
                rdb
            }
            Payload::Keys(mut snapshot) => {
                if begun.is_err() {
                    abandon_snapshot(shared);
                    return begun;
                }
                walk(shared, &mut snapshot, cancel, write)?;
                snapshot.finish()
            }
        };
        write(&rest)
    }
}

/// Repeats `step` with every replica that still takes part, until it has succeeded.
fn broadcast(
    shared: &Shared,
    takers: &mut Vec<Taker>,
    cancel: &Cancel,
    step: impl Fn(&ReplicaWriter) -> Pushed,
) -> Result<(), Failed> {
    let tell = |replica, stuck| {
        let mut core = shared.lock();
        let now_ms = core.engine.monotonic_ms();
        core.engine.replication.feed.payload_progress(now_ms, replica, stuck);
    };
    takers.retain_mut(|taker| {
        loop {
            match step(&taker.writer) {
                Pushed::Taken => {
                    if std::mem::take(&mut taker.stuck) {
                        tell(taker.replica, false);
                    }
                    return true;
                }
                Pushed::Full if cancel.is_ordered() => return false,
                Pushed::Full => {
                    if !std::mem::replace(&mut taker.stuck, true) {
                        tell(taker.replica, true);
                    }
                }
                Pushed::Gone => return false,
            }
        }
    });
    if takers.is_empty() || cancel.is_ordered() { Err(Failed::Unwanted) } else { Ok(()) }
}

/// Sends a finished file to a replica. Blocks.
pub(super) fn send_file(shared: &Shared, replica: ReplicaId, writer: &Arc<ReplicaWriter>, file: &File) {
    match copy(shared, Taker { replica, writer: writer.clone(), stuck: false }, file) {
        Ok(true) => {
            let mut core = shared.lock();
            let now_ms = core.engine.monotonic_ms();
            core.engine.replication.feed.payload_sent(now_ms, replica);
            let _ = shared.deliver(&mut core);
            drop(core);
            shared.flush_replicas();
        }
        // The replica's connection reports its own end to the feed.
        Ok(false) => {}
        Err(error) => {
            warning!("Read error sending DB to replica: {error}");
            writer.close();
        }
    }
}

/// Copies the file to a replica; returns whether all of it was written.
fn copy(shared: &Shared, taker: Taker, file: &File) -> io::Result<bool> {
    let length = file.metadata()?.len();
    taker.writer.push(format!("${length}\r\n").into_bytes());
    let (takers, cancel) = (&mut vec![taker], &Cancel::default());
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut offset = 0;
    while offset < length {
        let n = chunk.len().min((length - offset) as usize);
        file.read_exact_at(&mut chunk[..n], offset)?;
        offset += n as u64;
        if broadcast(shared, takers, cancel, |to| to.push_chunk(&chunk[..n], STALL_TIMEOUT)).is_err() {
            return Ok(false);
        }
    }
    Ok(broadcast(shared, takers, cancel, |to| to.wait_written(STALL_TIMEOUT)).is_ok())
}
