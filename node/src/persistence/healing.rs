//! A node of an in-sync set whose data files are damaged starts all the same, and heals from its master.
//!
//! ```text
//! the load fails            the node drops what it has read, and loads the part before the damage
//! it is a new copy          so it is no member, and only a person can make it the master
//! it keeps its files        they may still be the best copy: no save point, shutdown or rewrite touches them
//! a master is confirmed     the node follows it, or is that master
//! it writes new files       but first renames the damaged ones to NAME.damaged-TIME, and adds its snapshot to them
//! ```
//!
//! The node never passes for a blank one, and begins no set, even if it has forgotten the one that it had. A node that
//! neither knows nor wants a set has nobody who vouches for other data, and does not start.

use std::fs::File;

use redoubt_engine::config::Config;
use redoubt_history::Event;
use redoubt_insync::Terms;
use redoubt_persist::aof::{Folder, lock, start_of_torn_write};
use redoubt_replication::info::LinkState;
use redoubt_wire::{damaged, warning};

use super::damage::{DamagedCopy, Source};
use super::load::{AofError, Damage, Replayed, load_append_only_file_up_to, load_file, truncate};
use super::save::rdb_file;
use crate::shared::{Core, Shared};

/// Replaces the dataset of a load that has met `damage` with the part of the files before that. If an append-only file
/// has no such part, the snapshot is the best that the node has. Blocks.
pub(crate) fn load_sound_part(shared: &Shared, config: &Config, damage: &Damage) -> Replayed {
    let drop_dataset = || {
        let mut core = shared.lock();
        core.engine.flush_all();
        let _ = shared.deliver(&mut core);
    };
    drop_dataset();
    let is_base =
        |folder: Folder| folder.manifest().base().is_some_and(|base| folder.path_of(base) == damage.file);
    let Some(bytes) = damage.sound_bytes.filter(|_| !config.aof_folder().is_ok_and(is_base)) else {
        let snapshot = rdb_file(config);
        if damage.file != snapshot && snapshot.exists() {
            warning!(
                "Nothing of the append-only file can be loaded, so {} is loaded instead",
                snapshot.display()
            );
            if let Err(error) = load_file(shared, true) {
                warning!("The snapshot cannot be loaded either: {error}");
                drop_dataset();
            }
        }
        return Replayed::default();
    };
    load_append_only_file_up_to(shared, &damage.file, bytes).unwrap_or_else(|error| {
        warning!("The part before the damage cannot be loaded either: {error}");
        drop_dataset();
        Replayed::default()
    })
}

/// Truncates the append-only file at a hole that a power cut has left in what was never synced. Blocks.
///
/// # Errors
/// The file cannot be truncated.
pub(crate) fn cut_off_hole(config: &Config, damage: &Damage) -> Result<(), AofError> {
    warning!("The AOF file {} has a hole, as a power cut leaves it", damage.file.display());
    truncate(config, &damage.file, damage.sound_bytes.unwrap_or(0))
}

/// Makes the node leave its damaged files alone until it has a confirmed master. `terms` are those of their last writes.
pub(crate) fn keep_damaged_files(shared: &Shared, damage: &Damage, terms: Option<Terms>) {
    let action = "starts as a new copy, and keeps its files until a master serves";
    let event = Event::report_damage(&damage.file, &damage.fault, action);
    *shared.damaged.unrenamed.lock() =
        Some(DamagedCopy { path: damage.whole.clone(), source: Source::Master(terms) });
    let snapshot = rdb_file(&shared.lock().engine.settings.config);
    if snapshot != damage.whole {
        // This snapshot is kept with the damaged files, unlike one that somebody copies in later.
        shared.aside.note_own(&snapshot);
    }
    let mut core = shared.lock();
    core.engine.figures.history.add(event);
    core.engine.figures.facts.persistence.file.stale = true;
    core.engine.dataset.is_partial = true;
}

/// Renames the damaged files, if there are any, since new ones are about to be written. Blocks.
pub(crate) fn set_damaged_files_aside(shared: &Shared) {
    let (snapshot, keeps_replaced) = {
        let config = &shared.lock().engine.settings.config;
        (rdb_file(config), config.set_aside_replaced_data)
    };
    let mut kept = shared.damaged.unrenamed.lock();
    let Some(DamagedCopy { path, source }) = kept.take() else { return };
    match damaged::set_aside(&path) {
        Ok(aside) => {
            warning!(
                "The damaged {} is kept as {}. Delete that when you have checked the disk.",
                path.display(),
                aside.display()
            );
            // A sound snapshot may hold more than the node has loaded. Under a name of its own, it would stay behind
            // when the operator deletes what `status` reports.
            if keeps_replaced {
                shared.aside.keep_own_snapshot_in(&aside, &snapshot);
            }
            shared.damaged.add(aside, source);
        }
        Err(error) => {
            warning!("Can't rename the damaged {}: {error}. Move it away.", path.display());
            shared.aside.disown_files();
        }
    }
}

/// Cuts off a write that a crash has torn, so that the node loads nothing that no sum proves. The load reports whatever
/// keeps this from reading the files. Blocks.
///
/// # Errors
/// The file cannot be truncated.
pub fn cut_off_torn_write(config: &Config) -> Result<(), AofError> {
    let Ok(folder) = config.aof_folder() else { return Ok(()) };
    let mut increments = folder.manifest().increments().iter().map(|part| folder.path_of(part));
    let Some(path) = increments.rfind(|path| !path.metadata().is_ok_and(|file| file.len() == 0)) else {
        return Ok(());
    };
    // Another node may be writing the file.
    let Ok(_locked) = File::open(&path).and_then(lock) else { return Ok(()) };
    let Ok(Some(bytes)) = start_of_torn_write(&path) else { return Ok(()) };
    warning!(
        "The AOF file {} ends with a write that lacks its checksum, as a crash leaves it",
        path.display()
    );
    truncate(config, &path, bytes)
}

/// Lets a damaged node write files again, once it follows a master or serves as one.
pub(crate) fn end_keeping_if_confirmed(core: &mut Core) {
    let replication = &mut core.engine.replication;
    core.engine.dataset.is_partial = match replication.link().map(|link| link.state()) {
        Some(LinkState::Connected) => {
            replication.feed.insync.note_synchronised();
            false
        }
        Some(_) => true,
        None => replication.feed.insync.is_waiting(),
    };
}
