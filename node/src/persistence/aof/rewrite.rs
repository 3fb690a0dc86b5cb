//! A rewrite: a new base from a snapshot of the dataset, and the increment that begins at its snapshot point.
//!
//! ```text
//! manifest    base 1, increment 1
//!             base 1, increments 1 and 2     increment 2 is there, and empty
//! cut         what the stream has from here on goes to increment 2
//!             the snapshot is written beside the other files
//! manifest    base 2, increment 2            in one write; the others are deleted
//! ```
//!
//! Whenever the process ends, the manifest names files that together hold the dataset. A file that is turned on at run
//! time has nothing to begin with: its increment keeps a temporary name until the base is complete, and any older
//! manifest stays in force until then.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use redoubt_engine::config::{AppendFsync, Config};
use redoubt_engine::facts::FileMode;
use redoubt_engine::snapshot::Snapshot;
use redoubt_persist::aof::writer::{Existing, IncrementWriter};
use redoubt_persist::aof::{Annotation, BaseFormat, Folder, FolderError, RunningSum, lock};
use redoubt_persist::rdb::{RdbError, RdbFileWriter};
use redoubt_wire::{notice, warning};

use super::reread::mend_manifest;
use super::start::sync_file;
use super::{FileSwitch, beginning, close_file};
use crate::clock;
use crate::fault::Vital;
use crate::pace::Cancel;
use crate::persistence::aside::prepare_to_replace_files;
use crate::persistence::damage::{self, Source};
use crate::persistence::save::{self, Cancelled, abandon_snapshot, walk};
use crate::persistence::snapshot_point::{is_cut, release_snapshot_point, set_goes_first};
use crate::shared::{Core, Shared};

/// The number of failures in a row after which a rewrite is not retried at once.
const FAILURES: u32 = 3;
/// The longest delay before a failed rewrite is retried, in minutes, or in seconds if the file is not whole without it.
const MOST_UNITS: u32 = 60;

/// The reason why a rewrite produced no new base.
#[derive(Debug, thiserror::Error)]
enum Failed {
    #[error("it was called off")]
    Cancelled,
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    Base(#[from] RdbError),
    #[error("Can't open the append-only file {}: {source}", path.display())]
    Increment { path: PathBuf, source: io::Error },
}

impl From<Cancelled> for Failed {
    fn from(_: Cancelled) -> Self {
        Failed::Cancelled
    }
}

/// Rewrites the file in a thread of its own. The snapshot point is already claimed for it.
pub(super) fn start(shared: &Arc<Shared>) {
    let of_thread = shared.clone();
    let started = std::thread::Builder::new().name("aof-rewrite".into()).spawn(move || run(&of_thread));
    if let Err(error) = started {
        warning!("Can't rewrite append only file in background: {error}");
        let mode = shared.lock().engine.figures.facts.persistence.file.mode;
        end(shared, mode, Instant::now(), Err(Failed::Cancelled));
    }
}

/// Rewrites the file. The snapshot point is already claimed for it. Blocks. Returns whether there is a new base.
pub(super) fn run(shared: &Shared) -> bool {
    let _vital = Vital::new("a rewrite of the append-only file");
    let begun = Instant::now();
    let (config, mode, cancel) = {
        let mut core = shared.lock();
        let file = &mut core.engine.figures.facts.persistence.file;
        file.rewrites += 1;
        let mode = file.mode;
        (core.engine.settings.config.clone(), mode, core.snapshot_points.cancel())
    };
    let result = rewrite(shared, &config, mode, &cancel);
    if result.is_ok() && mode == FileMode::Starting {
        crate::persistence::newest::note_first_base(shared, &config);
    }
    let has_new_base = end(shared, mode, begun, result);
    damage::trim(shared);
    has_new_base
}

/// Finishes a rewrite that was begun while the file was in `mode`.
fn end(shared: &Shared, mode: FileMode, begun: Instant, result: Result<(), Failed>) -> bool {
    let mut core = shared.lock();
    release_snapshot_point(&mut core);
    let is_written = core.engine.replication.feed.is_filed();
    let file = &mut core.engine.figures.facts.persistence.file;
    file.last_rewrite_secs = Some(begun.elapsed().as_secs());
    // The configuration may have changed the file's mode meanwhile, even more than once.
    let starting = (mode, file.mode) == (FileMode::Starting, FileMode::Starting);
    let succeeded = result.is_ok();
    match result {
        Ok(()) => {
            file.rewrite_failed = false;
            file.rewrite_failures = 0;
            if starting && is_written {
                file.mode = FileMode::On;
                shared.aof.was_turned_off.store(false, Ordering::Release);
            }
            notice!("Background AOF rewrite finished successfully");
        }
        Err(error) => {
            if !matches!(error, Failed::Cancelled) {
                file.rewrite_failed = true;
                file.rewrite_failures += 1;
            }
            warning!("Background AOF rewrite terminated with error: {error}");
            // After a failed sync only a new base makes the file whole, and the node is sick until then.
            file.rewrite_waits |= file.mode == FileMode::On && shared.aof.commit.is_suspect();
            if starting {
                // The first rewrite has failed, and the increment is useless without a base: close it and try again
                // later.
                file.rewrite_waits = true;
                close_file(shared, &mut core);
            }
        }
    }
    core.engine.running.now_ms = clock::unix_ms();
    let _ = shared.deliver(&mut core);
    // Wake the clients in WAITAOF, which may have waited for the new base.
    shared.acknowledged.notify_waiters();
    succeeded
}

fn rewrite(shared: &Shared, config: &Config, mode: FileMode, cancel: &Cancel) -> Result<(), Failed> {
    // Wait until given-up data are set aside: until then, the files that this rewrite replaces are their only copy on
    // disk.
    prepare_to_replace_files(shared);
    let mut in_force = shared.aof.in_force.lock();
    if let Some(own) = in_force.as_mut()
        && mode != FileMode::Off
        && is_still_own(shared, config, own)
    {
        // No pass may have found the damage yet. It would fail every rewrite, or make the parts look like somebody else's.
        mend_manifest(shared, own, |whole, path, fault| {
            damage::report(shared, whole, path, fault, Source::Memory)
        });
    }
    let mut folder = config.aof_folder()?;
    folder.create()?;
    if mode == FileMode::On && folder.manifest().is_empty() {
        // A manifest with only the next increment would be mistaken for the whole dataset.
        warning!(
            "The manifest {} is gone: the append-only file begins anew",
            folder.manifest_path().display()
        );
        shared.lock().engine.figures.facts.persistence.file.stale = true;
        return Err(Failed::Cancelled);
    }
    shared.aside.clear_folder(config, &folder, mode == FileMode::On)?;
    let found = folder.clone();
    let result = write_files(shared, config, mode, cancel, &mut folder);
    shared.aside.note_own(&folder.manifest_path());
    if folder != found {
        *in_force = Some(folder);
    }
    result
}

/// Whether the files that the node wrote last are the ones to replace. While `appendonly` is off, people may remove them,
/// or put others in their place.
fn is_still_own(shared: &Shared, config: &Config, own: &Folder) -> bool {
    !shared.aof.was_turned_off.load(Ordering::Acquire)
        && own.path() == config.dir.join(&config.appenddirname)
        && own.manifest().parts().any(|part| own.path_of(part).exists())
}

fn write_files(
    shared: &Shared,
    config: &Config,
    mode: FileMode,
    cancel: &Cancel,
    folder: &mut Folder,
) -> Result<(), Failed> {
    let format = if config.aof_use_rdb_preamble { BaseFormat::Rdb } else { BaseFormat::Commands };
    match mode {
        FileMode::Off => {
            let cut = cut(shared, cancel, format, |_| {})?;
            replace(shared, config, cancel, folder, cut, 0)
        }
        FileMode::On => {
            if config.appendfsync != AppendFsync::Always {
                // Replies will wait for the sync at the change of file. Sync now, to leave that sync little to do.
                sync_file(shared, false);
            }
            let listed = folder.manifest().with_new_increment();
            let name = listed.increments().last().map(|part| folder.path_of(part)).unwrap_or_default();
            let increment = create(&name)?;
            folder.replace(listed)?;
            notice!("Creating AOF incr file {} on background rewrite", file_name(&name));
            let cut = cut(shared, cancel, format, |core| change_increment(shared, core, increment))?;
            replace(shared, config, cancel, folder, cut, 1)
        }
        FileMode::Starting => {
            shared.aof.wait_closed();
            shared.aof.mark.tie_to(folder.path());
            let temporary = folder.path().join(format!("temp-{}.incr", config.appendfilename));
            let increment = create(&temporary)?;
            notice!("Creating AOF incr file {} on background rewrite", file_name(&temporary));
            let cut = cut(shared, cancel, format, |core| {
                open_increment(shared, core, increment, folder.path());
            });
            let result = cut.and_then(|cut| replace_all(shared, config, cancel, folder, cut, &temporary));
            if result.is_err() && temporary.exists() {
                notice!("Removing the temp incr aof file {} in the background", file_name(&temporary));
                let _ = fs::remove_file(&temporary);
            }
            result
        }
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned())
}

fn create(path: &Path) -> Result<File, Failed> {
    let failed = |source| Failed::Increment { path: path.to_path_buf(), source };
    let file = File::options().append(true).create(true).open(path).and_then(lock).map_err(failed)?;
    // Empty the increment file: one of that name may be left from a failed attempt.
    file.set_len(0).map_err(failed)?;
    Ok(file)
}

/// A snapshot of the dataset, and where in the stream it was taken.
struct SnapshotPoint {
    snapshot: Snapshot,
    format: BaseFormat,
    position: u64,
    /// The replication offset at the snapshot point.
    offset: u64,
}

/// Takes the rewrite's snapshot point. `switch` makes the file continue with another increment from there; it is called
/// as well if the rewrite was called off meanwhile, since the increment may be in the manifest.
fn cut(
    shared: &Shared,
    cancel: &Cancel,
    format: BaseFormat,
    switch: impl FnOnce(&mut Core),
) -> Result<SnapshotPoint, Failed> {
    let mut core = shared.lock();
    core.engine.settle_stream();
    let feed = &core.engine.replication.feed;
    let (position, offset) = (feed.stream().end(), feed.lineage().offset());
    switch(&mut core);
    if cancel.is_ordered() {
        return Err(Failed::Cancelled);
    }
    let snapshot = save::begin_base(&mut core, format, clock::unix_ms()).ok_or(Failed::Cancelled)?;
    Ok(SnapshotPoint { snapshot, format, position, offset })
}

/// Writes the base beside the other files, under a name that no manifest has yet.
fn write_base(
    shared: &Shared,
    config: &Config,
    cancel: &Cancel,
    dir: &Path,
    format: BaseFormat,
    mut snapshot: Snapshot,
) -> Result<RdbFileWriter, Failed> {
    let options = shared.aof.file_options(config.aof_rewrite_incremental_fsync);
    let mut file = RdbFileWriter::create(dir, &options).inspect_err(|_| abandon_snapshot(shared))?;
    let mut stamp = Vec::new();
    if format == BaseFormat::Commands && config.aof_timestamp_enabled {
        Annotation::Time(clock::unix_ms() / 1000).write(&mut stamp);
    }
    // An RDB has a checksum of its own.
    let mut sum = (format == BaseFormat::Commands).then(RunningSum::default);
    let mut write = |chunk: &[u8]| {
        for bytes in [&std::mem::take(&mut stamp)[..], chunk] {
            if let Some(sum) = &mut sum {
                sum.add(bytes);
            }
            file.write(bytes)?;
        }
        Ok::<(), Failed>(())
    };
    walk(shared, &mut snapshot, cancel, &mut write)?;
    let mut trailer = snapshot.finish();
    if let Some(sum) = &mut sum {
        sum.write(&mut trailer);
    }
    file.write(&trailer)?;
    notice!("Background AOF rewrite terminated with success");
    Ok(file)
}

/// Puts a new base into force, followed by the last `following` increments of the manifest.
fn replace(
    shared: &Shared,
    config: &Config,
    cancel: &Cancel,
    folder: &mut Folder,
    cut: SnapshotPoint,
    following: usize,
) -> Result<(), Failed> {
    let base = write_base(shared, config, cancel, folder.path(), cut.format, cut.snapshot)?;
    let manifest = folder.manifest().with_new_base(cut.format, following).sealed();
    let name = manifest.base().map(|part| part.name.to_string_lossy().into_owned()).unwrap_or_default();
    folder.announce(&manifest)?;
    let bytes = base.finish(&name)?;
    folder.replace(manifest)?;
    shared.aof.rewritten(bytes, cut.position, cut.offset);
    Ok(())
}

/// Puts a new base and its increment into force, neither of which a manifest names yet.
fn replace_all(
    shared: &Shared,
    config: &Config,
    cancel: &Cancel,
    folder: &mut Folder,
    cut: SnapshotPoint,
    temporary: &Path,
) -> Result<(), Failed> {
    let base = write_base(shared, config, cancel, folder.path(), cut.format, cut.snapshot)?;
    let manifest = folder.manifest().with_new_increment().with_new_base(cut.format, 1).sealed();
    let name = manifest.base().map(|part| part.name.to_string_lossy().into_owned()).unwrap_or_default();
    folder.announce(&manifest)?;
    let bytes = base.finish(&name)?;
    let increment = manifest.increments().last().map(|part| folder.path_of(part)).unwrap_or_default();
    let moved = File::open(temporary)
        .and_then(|file| file.sync_all())
        .and_then(|()| fs::rename(temporary, &increment));
    moved.map_err(|source| Failed::Increment { path: increment, source })?;
    folder.replace(manifest)?;
    shared.aof.rewritten(bytes, cut.position, cut.offset);
    Ok(())
}

impl super::Aof {
    /// Records that a base of `bytes` bytes is in force. It holds the dataset at stream `position`, which is
    /// replication `offset`.
    fn rewritten(&self, bytes: u64, position: u64, offset: u64) {
        let mut slot = self.writer.lock();
        if let Some(writer) = slot.as_mut() {
            self.leave_replaced(writer, position);
        }
        let increment = slot.as_ref().map_or(0, IncrementWriter::size);
        self.other_bytes.store(bytes, Ordering::Relaxed);
        self.figures.size.store(bytes + increment, Ordering::Relaxed);
        self.figures.base_size.store(bytes + increment, Ordering::Relaxed);
        self.commit.note_base(position, offset);
        self.wake();
    }
}

/// Switches the stream to the increment `file`, if the append-only file is still written.
fn change_increment(shared: &Shared, core: &mut Core, file: File) {
    if core.engine.replication.feed.is_filed() {
        let beginning = beginning(core);
        let stream = core.engine.replication.feed.stream();
        stream.end_stretch();
        shared.aof.set_switch(stream.end(), FileSwitch::Increment(file, beginning));
    }
}

/// Starts writing the stream to `file`, the first increment.
fn open_increment(shared: &Shared, core: &mut Core, file: File, folder: &Path) {
    if core.engine.figures.facts.persistence.file.mode != FileMode::Starting {
        return;
    }
    let beginning = beginning(core);
    let reader = core.engine.replication.feed.open_file();
    let mut writer = IncrementWriter::new(reader, file, Existing::default());
    writer.begin(beginning);
    shared.aof.open(writer, folder, 0);
    // The stream has a reader now, so effects must be encoded.
    core.engine.settle_stream();
}

/// Begins a rewrite that waits for the snapshot point, or that is due since the file has grown.
pub fn rewrite_if_due(shared: &Shared, core: &mut Core, now_ms: i64) {
    if is_cut(core) || core.engine.dataset.loading != redoubt_engine::load::Loading::No {
        return;
    }
    let (keys, set_goes_first) = (core.engine.keyspace().len() as u64, set_goes_first(core));
    let percentage = u64::from(core.engine.settings.config.auto_aof_rewrite_percentage);
    let min_size = core.engine.settings.config.auto_aof_rewrite_min_size;
    let persistence = &mut core.engine.figures.facts.persistence;
    let file = &persistence.file;
    let size = file.figures.size.load(Ordering::Relaxed);
    let base = file.figures.base_size.load(Ordering::Relaxed).max(1);
    let growth = (size * 100 / base).saturating_sub(100);
    let grown = file.mode == FileMode::On && percentage > 0 && size > min_size && growth >= percentage;
    let is_due = file.rewrite_waits || (grown && !set_goes_first);
    let is_urgent = file.mode == FileMode::Starting || shared.aof.commit.is_suspect();
    if !is_due || shared.aof.is_rewrite_limited(file.rewrite_failures, is_urgent, now_ms) {
        return;
    }
    if !file.rewrite_waits {
        notice!("Starting automatic rewriting of AOF on {growth}% growth");
        core.snapshot_points.is_routine = true;
    }
    persistence.claim_rewrite(now_ms, keys);
}

impl super::Aof {
    /// Whether repeated failures delay the next rewrite. The delay doubles after each further failure. It is counted in
    /// seconds if the rewrite `is_urgent`: until it succeeds, the node may refuse writes or stay out of its set.
    fn is_rewrite_limited(&self, failures: u32, is_urgent: bool, now_ms: i64) -> bool {
        let mut pause = self.pause.lock();
        if failures < FAILURES {
            *pause = Pause::default();
            return false;
        }
        if pause.until_ms != 0 {
            let over = now_ms >= pause.until_ms;
            if over {
                pause.until_ms = 0;
            }
            return !over;
        }
        let (unit, unit_ms) = if is_urgent { ("seconds", 1_000) } else { ("minutes", 60_000) };
        pause.units = (pause.units * 2).clamp(1, MOST_UNITS);
        pause.until_ms = now_ms + i64::from(pause.units) * unit_ms;
        warning!(
            "Background AOF rewrite has repeatedly failed and triggered the limit, will retry in {} {unit}",
            pause.units
        );
        true
    }
}

/// The delay after rewrites that failed.
#[derive(Debug, Default)]
pub(super) struct Pause {
    /// The length of the last delay, in minutes or seconds.
    units: u32,
    /// The end of the delay, as Unix time in ms; 0 if there is none.
    until_ms: i64,
}
