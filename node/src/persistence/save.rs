//! Saving to the RDB file.
//!
//! A save takes a snapshot and writes it from a thread of its own, in short steps under the engine's lock. There is one
//! snapshot at a time (`snapshot_point.rs`): a caller that finds one in progress gets an error, or waits. Every way to
//! save (SAVE, BGSAVE, save points, shutdown) is the same function; they differ in who waits for it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_engine::config::Config;
use redoubt_engine::facts::Purpose;
use redoubt_engine::load::Loading;
use redoubt_engine::snapshot::Snapshot;
use redoubt_persist::aof::BaseFormat;
use redoubt_persist::rdb::{Preamble, RdbError, RdbFileWriter, RdbWriter, Replication, WriteOptions};
use redoubt_wire::{notice, warning};

use super::aof::is_filed;
use super::aside::replace_snapshot;
use super::snapshot_point::{is_cut, release_snapshot_point, set_goes_first, take_snapshot_point};
use crate::clock;
use crate::fault::Vital;
use crate::pace::{Cancel, Courtesy, Delay};
use crate::shared::{Core, Shared};

/// The time for which save points wait after a failed save, in seconds.
const RETRY_SECS: i64 = 5;

/// The interval at which a delayed save checks whether the delay still applies, in µs.
const DELAY_US: u64 = 50_000;

/// The sleep after each step of a walk while replies wait for syncs. A sync passes through several threads, also the
/// kernel's, and each may find its processor taken by a walk that never sleeps.
const NAP_FOR_SYNCS_NS: u64 = 100_000;

/// The number of FLUSHALL's attempts to save. The pauses between them double, to 8 s in all.
const FLUSH_ATTEMPTS: u32 = 13;

/// The error of a save that was called off.
#[derive(Debug)]
pub struct Cancelled;

impl From<Cancelled> for SaveError {
    fn from(_: Cancelled) -> Self {
        SaveError::Cancelled
    }
}

/// The reason why a save did not happen.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    /// Another snapshot is in progress.
    #[error("Background save already in progress")]
    Busy,
    /// The save was called off by a shutdown, or by a dataset that replaces this one.
    #[error("The save was called off")]
    Cancelled,
    /// The file could not be written.
    #[error(transparent)]
    File(#[from] RdbError),
}

/// The path of the RDB file. It starts with `dir`, not with the working directory, which may have been removed and made
/// again under the same name.
pub fn rdb_file(config: &Config) -> PathBuf {
    config.dir.join(&config.dbfilename)
}

/// The options for writing an RDB, from the configuration.
pub fn write_options(core: &Core) -> WriteOptions {
    let config = &core.engine.settings.config;
    WriteOptions {
        version: config.rdb_version,
        compression: config.rdbcompression,
        checksum: config.rdbchecksum,
    }
}

/// A save that has begun: its snapshot point is taken, and INFO shows it.
struct Save {
    snapshot: Snapshot,
    /// The folder and the name of the RDB file.
    dir: PathBuf,
    name: String,
    incremental_fsync: bool,
    /// The dataset's count of changes at the snapshot point.
    dirty: u64,
    /// The save was started because it was scheduled.
    scheduled: bool,
    cancel: Arc<Cancel>,
}

/// Writes the current dataset to the RDB file. Blocks: call it on a thread that may. A failure in the `background`
/// keeps clients from writing; any other is reported to the caller.
///
/// # Errors
/// Another snapshot is in progress, or the file cannot be written; the old file stays then.
pub fn save(shared: &Shared, background: bool) -> Result<(), SaveError> {
    let save = begin_save(&mut shared.lock())?;
    finish_save(shared, save, background)
}

/// Saves after FLUSHALL, once the snapshot that it has called off has ended. Blocks. The save stays scheduled if it
/// fails, if the node loads, or if the append-only file is being rewritten, which FLUSHALL does not call off.
pub fn save_flushed(shared: &Shared) {
    for attempt in 0..FLUSH_ATTEMPTS {
        std::thread::sleep(Duration::from_millis((1 << attempt) - 1));
        let mut core = shared.lock();
        let rewrites = core.engine.figures.facts.persistence.cuts_for(Purpose::Rewrite);
        if rewrites || core.engine.dataset.loading != Loading::No {
            return;
        }
        if let Ok(save) = begin_save(&mut core) {
            drop(core);
            let _ = finish_save(shared, save, true);
            return;
        }
    }
}

/// Starts to write the current dataset to the RDB file in the background. When this returns, everybody sees the
/// save as in progress.
///
/// # Errors
/// Another snapshot is in progress.
pub fn background_save(shared: &Arc<Shared>) -> Result<(), SaveError> {
    let save = begin_save(&mut shared.lock())?;
    spawn_save(shared, save);
    Ok(())
}

/// Like [`background_save`], for a save that is due. Does nothing if another snapshot has begun meanwhile.
pub fn save_as_due(shared: &Arc<Shared>) {
    let mut core = shared.lock();
    let Ok(save) = begin_save(&mut core) else { return };
    core.snapshot_points.is_routine = !save.scheduled;
    drop(core);
    spawn_save(shared, save);
}

fn spawn_save(shared: &Arc<Shared>, save: Save) {
    notice!("Background saving started by pid {}", std::process::id());
    let shared = shared.clone();
    tokio::task::spawn_blocking(move || {
        if finish_save(&shared, save, true).is_ok() {
            notice!("Background saving terminated with success");
        }
    });
}

/// Writes the snapshot of a save that has begun.
fn finish_save(shared: &Shared, save: Save, background: bool) -> Result<(), SaveError> {
    let started = Instant::now();
    let (dirty, scheduled, dir) = (save.dirty, save.scheduled, save.dir.clone());
    let result = write_out(shared, save);
    let mut core = shared.lock();
    release_snapshot_point(&mut core);
    if background {
        core.engine.figures.facts.persistence.last_bgsave_secs = Some(started.elapsed().as_secs());
    }
    match result {
        Ok(bytes) => {
            save_succeeded(&mut core, clock::unix_ms(), dirty);
            notice!("DB saved on disk ({bytes} bytes)");
            Ok(())
        }
        Err(SaveError::Cancelled) => {
            // A cancelled save is no disk failure, so the result of the last attempted save still counts.
            warning!("Background saving was called off");
            Err(SaveError::Cancelled)
        }
        Err(error) => {
            core.engine.dataset.save_failed |= background;
            core.snapshot_points.save_waits |= scheduled;
            drop(core);
            let mend = match dir.try_exists() {
                Ok(false) => ". Make this folder again, or name another one with CONFIG SET dir.",
                _ => "",
            };
            warning!("Background saving error: {error}{mend}");
            Err(error)
        }
    }
}

fn write_out(shared: &Shared, save: Save) -> Result<u64, SaveError> {
    let Save { mut snapshot, dir, name, incremental_fsync, cancel, .. } = save;
    let options = shared.aof.file_options(incremental_fsync);
    let mut file = RdbFileWriter::create(&dir, &options).inspect_err(|_| abandon_snapshot(shared))?;
    walk(shared, &mut snapshot, &cancel, &mut |chunk: &[u8]| file.write(chunk).map_err(SaveError::from))?;
    file.write(&snapshot.finish())?;
    Ok(replace_snapshot(shared, &dir.join(&name), || file.finish(&name))?)
}

/// Walks a snapshot to its end and passes on its contents. If that fails or is called off, the rest of the walk
/// leaves no mark behind.
///
/// # Errors
/// The first error of `write`, or the cancellation.
pub fn walk<E: From<Cancelled>>(
    shared: &Shared,
    snapshot: &mut Snapshot,
    cancel: &Cancel,
    write: &mut impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    // A panic during the walk must end the process, since no snapshot could ever be taken again.
    let _vital = Vital::new("a snapshot");
    let (mut delay, mut keys) = (Delay::default(), 0);
    let mut courtesy = Courtesy::PRESSED;
    let may_linger = may_linger(&shared.lock());
    loop {
        let asked_ns = clock::monotonic_ns();
        let mut began_ns = asked_ns;
        let (more, delay_us, commands) = shared.background_turn(|core| {
            began_ns = clock::monotonic_ns();
            snapshot.has_waited(began_ns.saturating_sub(asked_ns));
            if let Some(running_snapshot) = &mut core.engine.figures.facts.persistence.running_snapshot {
                running_snapshot.keys_done += keys;
            }
            let more = snapshot.turn(&mut core.engine, clock::monotonic_ns);
            (more, core.engine.settings.config.rdb_key_save_delay_us, core.engine.figures.stats.commands)
        });
        // Only the time under the lock is owed to clients. The system shares the processors for the rest, as it would
        // with a forked child, so a save has all of a core that is free.
        let locked_ns = clock::monotonic_ns().saturating_sub(began_ns);
        let drained = match cancel.is_ordered() {
            true => Err(Cancelled.into()),
            false => snapshot.drain(write),
        };
        keys = match drained {
            Ok(keys) => keys,
            Err(error) => {
                abandon_snapshot(shared);
                return Err(error);
            }
        };
        courtesy.after(locked_ns, commands, clock::nap);
        if may_linger && shared.aof.awaited_syncs.are_expected(Instant::now()) {
            clock::nap(NAP_FOR_SYNCS_NS);
        }
        match u64::try_from(delay_us) {
            Ok(us) if us > 0 => delay_save(shared, keys * us, cancel),
            _ => delay.after(keys, delay_us, cancel),
        }
        if !more {
            return Ok(());
        }
    }
}

/// Whether the running snapshot may take longer for the sake of clients: the data lack no copy until it ends.
fn may_linger(core: &Core) -> bool {
    is_filed(core) && !core.engine.figures.facts.persistence.cuts_for(Purpose::Replicas)
}

/// Delays a save by `left_us`, or until the directive that asks for it is reset.
fn delay_save(shared: &Shared, mut left_us: u64, cancel: &Cancel) {
    let is_asked_for = || shared.lock().engine.settings.config.rdb_key_save_delay_us > 0;
    while left_us > 0 && !cancel.is_ordered() && is_asked_for() {
        let part_us = left_us.min(DELAY_US);
        Delay::default().after(1, part_us as i32, cancel);
        left_us -= part_us;
    }
}

/// Steps through an unwanted snapshot to its end.
pub fn abandon_snapshot(shared: &Shared) {
    shared.lock().engine.abort_snapshot();
    while shared.lock().engine.wind_down_snapshot() {}
}

/// Whether a save point is due, or a scheduled save can start.
pub fn save_point_due(core: &Core, now_ms: i64) -> bool {
    let snapshot_points = &core.snapshot_points;
    if is_cut(core) || core.engine.dataset.loading != Loading::No {
        return false;
    }
    if core.engine.dataset.save_failed && now_ms - snapshot_points.last_save_ms < RETRY_SECS * 1000 {
        return false;
    }
    if snapshot_points.save_waits {
        return true;
    }
    if core.engine.dataset.is_partial || set_goes_first(core) {
        return false;
    }
    let seconds = (now_ms - core.engine.figures.facts.persistence.last_save_ms) / 1000;
    let dirty = core.engine.figures.stats.dirty;
    core.engine
        .settings
        .config
        .save
        .iter()
        .any(|p| dirty >= p.changes && dirty > 0 && seconds > p.seconds as i64)
}

/// Begins a snapshot of the current dataset, if need be in a version `for_valkey`; `None` while there is another.
pub(crate) fn begin(core: &mut Core, now_ms: i64, for_valkey: bool) -> Option<Snapshot> {
    let options = write_options(core);
    let place = stream_position(core);
    let preamble = preamble(place.as_ref(), now_ms);
    let begin = if for_valkey { Snapshot::begin_for_valkey } else { Snapshot::begin };
    begin(&mut core.engine, &options, &preamble)
}

/// Begins a snapshot of the current dataset for the base of an append-only file; `None` while there is another.
pub(crate) fn begin_base(core: &mut Core, format: BaseFormat, now_ms: i64) -> Option<Snapshot> {
    if format == BaseFormat::Commands {
        return Snapshot::begin_commands(&mut core.engine);
    }
    let options = write_options(core);
    let place = stream_position(core);
    let preamble = Preamble { aof_base: true, ..preamble(place.as_ref(), now_ms) };
    Snapshot::begin(&mut core.engine, &options, &preamble)
}

/// An RDB of this instant that leaves all keys out.
pub(crate) fn empty_rdb(core: &Core, now_ms: i64, with_functions: bool) -> Vec<u8> {
    let mut writer = RdbWriter::new(&write_options(core));
    writer.preamble(&preamble(stream_position(core).as_ref(), now_ms));
    if with_functions {
        core.engine.scripts.library_sources().for_each(|source| writer.function(source));
    }
    writer.finish()
}

/// The aux fields at the start of an RDB of this instant.
pub(crate) fn preamble(place: Option<&StreamPosition>, now_ms: i64) -> Preamble<'_> {
    let replication = place.map(|p| Replication {
        stream_db: p.stream_db,
        id: &p.id,
        offset: p.offset,
        changed_at: p.changed_at,
    });
    Preamble {
        redis_version: redoubt_wire::REDIS_VERSION,
        ctime_s: (now_ms / 1000) as u64,
        used_memory: redoubt_values::memory::used() as u64,
        replication,
        aof_base: false,
    }
}

/// Begins a snapshot of the current dataset for the RDB file.
fn begin_save(core: &mut Core) -> Result<Save, SaveError> {
    if is_cut(core) {
        return Err(SaveError::Busy);
    }
    let now_ms = clock::unix_ms();
    let snapshot = begin(core, now_ms, false).ok_or(SaveError::Busy)?;
    let cancel = take_snapshot_point(core, Purpose::Save, now_ms);
    // Clear the schedule now: a save that is scheduled later must hold changes after this snapshot point, such as a
    // FLUSHALL.
    let scheduled = std::mem::take(&mut core.snapshot_points.save_waits);
    let config = &core.engine.settings.config;
    Ok(Save {
        snapshot,
        dir: config.dir.clone(),
        name: config.dbfilename.clone(),
        incremental_fsync: config.rdb_save_incremental_fsync,
        dirty: core.engine.figures.stats.dirty,
        scheduled,
        cancel,
    })
}

/// Records that the RDB file was complete at `now_ms` (Unix time). It holds the dataset as it was with `dirty`
/// changes counted.
pub(crate) fn save_succeeded(core: &mut Core, now_ms: i64, dirty: u64) {
    let facts = &mut core.engine.figures.facts.persistence;
    facts.last_save_ms = now_ms;
    facts.saves += 1;
    core.engine.figures.stats.dirty = core.engine.figures.stats.dirty.saturating_sub(dirty);
    core.engine.dataset.save_failed = false;
    core.engine.figures.facts.process.cannot_exit = false;
}

/// The dataset's position in the replication history, for the aux fields of an RDB.
pub fn stream_position(core: &Core) -> Option<StreamPosition> {
    let replication = &core.engine.replication;
    let lineage = replication.feed.lineage();
    let stream_db = match replication.link() {
        // A replica continues in the database that its master's stream had selected.
        Some(link) if link.is_resumable() => i64::from(replication.stream_db()),
        Some(_) => return None,
        // If no database is selected, the next effect selects one, so any database will do.
        None => {
            replication.feed.backlog()?;
            match lineage.is_unused() {
                true => i64::from(replication.stream_db()),
                false => core.engine.effects.selected().unwrap_or(0) as i64,
            }
        }
    };
    Some(StreamPosition {
        stream_db,
        id: lineage.known_replid().to_string(),
        offset: lineage.offset() as i64,
        changed_at: replication.feed.insync.is_on().then(|| lineage.changed_at() as i64),
    })
}

/// A position in the history of writes.
#[derive(Debug, Clone)]
pub struct StreamPosition {
    /// The database selected in the stream, -1 if none.
    pub stream_db: i64,
    /// The replication id.
    pub id: String,
    /// The replication offset.
    pub offset: i64,
    /// The offset after the last change, on a node with an in-sync set. A replica that lacks only heartbeats can continue.
    pub changed_at: Option<i64>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Stage;

    #[tokio::test]
    async fn the_save_of_flushall_waits_for_the_one_that_it_has_called_off() {
        let dir = tempfile::tempdir().expect("a folder");
        let config =
            Config { dir: dir.path().into(), rdb_key_save_delay_us: 10_000_000, ..Config::default() };
        let stage = Stage::new(config);
        stage.run("SET k v");
        background_save(&stage.shared).expect("no other is under way");
        stage.run("FLUSHALL");
        stage.shared.lock().engine.dataset.loading = Loading::Exclusive;
        save_flushed(&stage.shared);
        let scheduled = stage.shared.lock().snapshot_points.save_waits;
        assert!(scheduled, "half a dataset must not be saved");
        stage.shared.lock().engine.dataset.loading = Loading::No;
        save_flushed(&stage.shared);
        let scheduled = stage.shared.lock().snapshot_points.save_waits;
        assert!(!scheduled && dir.path().join("dump.rdb").exists());
    }

    #[tokio::test]
    async fn a_flushall_during_the_last_moments_of_a_save_is_saved_as_well() {
        let dir = tempfile::tempdir().expect("a folder");
        let stage = Stage::new(Config { dir: dir.path().to_path_buf(), ..Config::default() });
        stage.run("SET k v");
        let save = begin_save(&mut stage.shared.lock()).expect("no other is under way");
        // The walk has finished, and the file is on its way to the disk: it is too late to call the save off.
        let (now_ms, dirty) = (clock::unix_ms(), save.dirty);
        stage.run("FLUSHALL");
        save_succeeded(&mut stage.shared.lock(), now_ms, dirty);
        // Assert outside of the engine's lock: a panic under it would end all tests.
        let scheduled = stage.shared.lock().snapshot_points.save_waits;
        assert!(scheduled, "after a crash the deleted keys would be back");
        abandon_snapshot(&stage.shared);
        release_snapshot_point(&mut stage.shared.lock());
        super::save(&stage.shared, true).expect("there is room");
        let scheduled = stage.shared.lock().snapshot_points.save_waits;
        assert!(!scheduled);
    }
}
