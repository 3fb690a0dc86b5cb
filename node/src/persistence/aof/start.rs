//! The append-only file at the node's start, and at its end.

use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::Ordering;

use redoubt_engine::facts::FileMode;
use redoubt_persist::aof::writer::{Beginning, Existing, IncrementWriter};
use redoubt_persist::aof::{Annotation, Part, RunningSum};
use redoubt_wire::damaged::drop_cache;
use redoubt_wire::{notice, warning};

use super::thread::Written;
use super::{Aof, beginning, follow_file, rewrite, stop_file};
use crate::clock;
use crate::persistence::snapshot_point::take_snapshot_point;
use crate::shared::Shared;

/// The increment that was loaded or closed last, and its sum.
#[derive(Debug)]
pub(super) struct Summed {
    inode: u64,
    bytes: u64,
    sum: RunningSum,
}

impl Aof {
    /// Notes the sum of a whole file, so that its next writer need not read it again.
    pub fn note_sum(&self, file: &Metadata, sum: RunningSum) {
        *self.summed.lock() = Some(Summed { inode: file.ino(), bytes: file.len(), sum });
    }

    fn sum_of(&self, path: &Path, file: &Metadata) -> io::Result<RunningSum> {
        match self.summed.lock().take() {
            Some(summed) if (summed.inode, summed.bytes) == (file.ino(), file.len()) => Ok(summed.sum),
            _ => File::open(path).and_then(RunningSum::of),
        }
    }
}

/// Closes the append-only file of a node that is loading, until [`open_file_at_start`]. Returns whether the
/// disk has all of it. Blocks.
pub(crate) fn suspend_file(shared: &Shared) -> bool {
    *shared.aof.summed.lock() = None;
    let mut core = shared.lock();
    stop_file(shared, &mut core);
    let _ = shared.deliver(&mut core);
    drop(core);
    shared.aof.wait_closed();
    shared.aof.summed.lock().is_some() && !shared.aof.commit.has_gaps()
}

/// Continues the append-only file, if the configuration asks for one. To be called when the dataset is loaded and
/// before any client may write. Blocks.
///
/// # Errors
/// The file cannot be written: the node must not take writes that it would not keep.
pub fn open_file_at_start(shared: &Shared) -> Result<(), String> {
    let config = shared.lock().engine.settings.config.clone();
    if !config.appendonly {
        return Ok(());
    }
    let mut folder = config.aof_folder().map_err(|error| error.to_string())?;
    let is_stale = std::mem::take(&mut shared.lock().engine.figures.facts.persistence.file.stale);
    if is_stale || folder.manifest().is_empty() {
        return begin_file_at_start(shared);
    }
    folder.delete_history();
    shared.aof.mark.tie_to(folder.path());
    // Sync the increments: a killed node's writes may not be on disk yet, and from now on count as if they were.
    for path in folder.manifest().increments().iter().map(|part| folder.path_of(part)) {
        let failed = |error| format!("Fail to fsync the AOF file {}: {error}", path.display());
        let file = File::open(&path).map_err(failed)?;
        if let Err(error) = file.sync_data() {
            warning!("{}. What it held back may be lost, so the file will be rewritten.", failed(error));
            if !folder
                .manifest()
                .increments()
                .last()
                .is_some_and(|last| note_failed_sync(&folder.path_of(last)))
            {
                drop_cache(&file);
            }
            return begin_file_at_start(shared);
        }
    }
    let is_new = folder.manifest().increments().is_empty();
    let manifest = match is_new {
        true => folder.manifest().with_new_increment(),
        false => folder.manifest().clone(),
    };
    let Some(part) = manifest.increments().last().cloned() else { return Ok(()) };
    let name = part.name.to_string_lossy().into_owned();
    let failed = |error| format!("Can't open the append-only file {name}: {error}");
    let file = folder.append_to(&part).map_err(|error| error.to_string())?;
    let found = file.metadata().map_err(failed)?;
    let (size, sum) = (found.len(), shared.aof.sum_of(&folder.path_of(&part), &found).map_err(failed)?);
    let existing = Existing { size, sum, previous_bytes: manifest.bytes_before(folder.path(), &part) };
    if is_new {
        folder.replace(manifest).map_err(|error| error.to_string())?;
    }
    let doing = if is_new { "Creating" } else { "Opening" };
    notice!("{doing} AOF incr file {name} on server start");
    let bytes = |part: &Part| fs::metadata(folder.path_of(part)).map_or(0, |file| file.len());
    let others = folder.manifest().parts().filter(|other| **other != part).map(bytes).sum();
    // The file's size after the last rewrite is not known any more; using the base's size may bring the next
    // rewrite early.
    let base = folder.manifest().base().map_or(0, bytes);
    *shared.aof.in_force.lock() = Some(folder.clone());
    let mut core = shared.lock();
    core.engine.settle_stream();
    // The database that the existing file has selected last is not known.
    let beginning = Beginning { db: None, ..beginning(&core) };
    let reader = core.engine.replication.feed.open_file();
    let mut writer = IncrementWriter::new(reader, file, existing);
    if beginning.place.is_some() {
        writer.begin(beginning);
    }
    shared.aof.commit.note_base(writer.written(), core.engine.replication.feed.lineage().offset());
    shared.aof.open(writer, folder.path(), others);
    shared.aof.figures.base_size.store(base, Ordering::Relaxed);
    core.engine.figures.facts.persistence.file.mode = FileMode::On;
    core.engine.settle_stream();
    follow_file(shared, &mut core);
    Ok(())
}

/// Creates the append-only file from the dataset, since there is none that can be continued.
fn begin_file_at_start(shared: &Shared) -> Result<(), String> {
    {
        let mut core = shared.lock();
        let persistence = &mut core.engine.figures.facts.persistence;
        persistence.file.mode = FileMode::Starting;
        persistence.claim_rewrite(clock::unix_ms(), 0);
        persistence.file.rewrite_claimed = false;
        let _ = take_snapshot_point(&mut core, redoubt_engine::facts::Purpose::Rewrite, clock::unix_ms());
    }
    match rewrite::run(shared) {
        true => Ok(()),
        false => Err("Can't create the append-only file. The log has the reason.".into()),
    }
}

/// Writes the whole stream to the append-only file and syncs it, before the file is read or, if it `ends`, before
/// the process exits. Blocks. Returns whether there is a file and the disk has all of it.
pub fn sync_file(shared: &Shared, ends: bool) -> bool {
    if ends {
        // Before the process exits, data that it has given up must be on disk too.
        shared.aside.wait();
    }
    let (end, place) = {
        let core = shared.visit();
        let file = &core.engine.figures.facts.persistence.file;
        let holds_dataset = file.mode == FileMode::On && !file.stale;
        (core.engine.replication.feed.stream().end(), beginning(&core).place.filter(|_| holds_dataset))
    };
    loop {
        let written = {
            let mut slot = shared.aof.writer.lock();
            let Some(writer) = slot.as_mut() else { return false };
            shared.aof.write(writer);
            let mut written = Written::by(writer, &shared.aof);
            if ends {
                match writer.close(place.filter(|_| writer.written() == end)) {
                    Ok(()) => {
                        written = Written::by(writer, &shared.aof);
                        shared.aof.mark.advance(writer.written(), writer.read_place());
                    }
                    Err(error) => warning!("Error writing to the AOF file: {error}"),
                }
            }
            written
        };
        if !written.sync(shared, false) {
            return false;
        }
        if written.has_failed || written.position >= end {
            return !written.has_failed && !shared.aof.commit.is_suspect();
        }
        // The rest of the stream belongs in the increment of a rewrite that has just begun.
        shared.aof.take_switch(&written.file, written.position, false);
    }
}

/// Annotates the increment at `path`, which has no writer yet, with a failed sync. Returns whether it has taken that.
fn note_failed_sync(path: &Path) -> bool {
    let mut line = Vec::new();
    Annotation::Unsynced.write(&mut line);
    File::options().append(true).open(path).and_then(|mut file| file.write_all(&line)).is_ok()
}
