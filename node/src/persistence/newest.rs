//! Which of the snapshot and the append-only file has the newest data, if `appendonly` names the other.
//!
//! CONFIG SET turns the append-only file on or off, and the configuration does not remember that. Redis then starts from
//! the older file. A node starts from the newer one, and keeps the older.
//!
//! - *The file was on, and the configuration has it off.* The node leaves `dump.rdb.newer` with the line
//!   `append-only file`. Without that note the file may be another node's, or long out of use. With it, the file is loaded
//!   unless somebody has put a snapshot there since (`older.rs`).
//! - *The file was off, and the configuration has it on.* A newer snapshot may also be a backup that somebody has copied
//!   in, and that must not be loaded unasked. So a node that saves beside a file that is off writes the note anew. It then
//!   lists the parts of the append-only file with their sizes, and counts until one of them changes.
//! - *The configuration says nothing* (`unasked.rs`). The file is on, but Redis or an earlier release may have saved a snapshot
//!   since. The start then writes that note in their place.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use redoubt_engine::config::Config;
use redoubt_engine::facts::FileMode;
use redoubt_persist::rdb::RdbError;
use redoubt_wire::replace::replace;
use redoubt_wire::{input, warning};

use super::aside::is_newer;
use super::load::Trailer;
use super::older::{self, Snapshot};
use super::save::rdb_file;
use super::{restore, unasked};
use crate::shared::Shared;

/// The note's text if the append-only file is the newer one.
const FILE_IS_NEWER: &str = "append-only file\n";

/// The words of a configuration on persistence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Said {
    /// It has none, so the append-only file is on by default.
    Nothing,
    /// It has the directive `appendonly`.
    AppendOnly,
    /// It has others, which leave the append-only file off.
    Otherwise,
}

/// What a start does about an append-only file although `appendonly` is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overlooked {
    /// The configuration has the file on.
    Declared,
    /// The file is on by default.
    Unasked,
    /// There is no such file with newer data.
    None,
    /// The configuration lacks `appendonly`, so the node loads the file, and goes on writing it.
    Continued,
    /// The configuration says `appendonly no`, so the node only loads the file.
    Loaded,
    /// The node's folder is not writable, so it only loads the file.
    ReadOnly,
}

impl Overlooked {
    /// Looks for such a file, and turns `appendonly` on for loading it. `restores` says that the command line declares a
    /// restore.
    pub fn find(config: &mut Config, said: Said, restores: bool) -> Overlooked {
        let is_stated = said == Said::AppendOnly;
        let mut is_read_only = false;
        if said == Said::Nothing {
            let Err(obstacle) = unasked::claim_folder(config) else {
                match parts(config) {
                    Some(parts) if prefers_snapshot(config) => write_note(&note_path(config), &parts),
                    Some(_) => {}
                    None => drop(fs::remove_file(note_path(config))),
                }
                return Overlooked::Unasked;
            };
            config.appendonly = false;
            warning!(
                "This node keeps no append-only file, so a crash loses the writes since its last snapshot: {obstacle}. To do without that file, write 'appendonly no' into the configuration."
            );
            if matches!(obstacle, unasked::Obstacle::Shared) {
                return Overlooked::None;
            }
            is_read_only = matches!(obstacle, unasked::Obstacle::ReadOnly);
        }
        if config.appendonly {
            return Overlooked::Declared;
        }
        if restores || parts(config).is_none() {
            return Overlooked::None;
        }
        let (snapshot, folder) = (rdb_file(config), config.dir.join(&config.appenddirname));
        let has_newest = match snapshot.try_exists() {
            Ok(true) => !is_snapshot_newer(config),
            // A configuration that turns all persistence off asks for an empty start.
            Ok(false) => !(is_stated && config.save.is_empty()),
            Err(_) => false,
        };
        if !has_newest || restore::is_declared_for_snapshot(config) {
            return Overlooked::None;
        }
        if !is_noted(config) {
            if snapshot.exists() {
                warning!(
                    "The append-only file in {} is newer than the snapshot, but is not loaded, since 'appendonly' is no. If it has this node's data, stop the node, and start it with 'appendonly yes'.",
                    folder.display()
                );
            }
            return Overlooked::None;
        }
        config.appendonly = true;
        if is_read_only {
            return Overlooked::ReadOnly;
        }
        let then = match is_stated {
            true => "It is not written from then on, since the configuration says 'appendonly no'",
            false => "It stays on, so write 'appendonly yes' into the configuration",
        };
        warning!(
            "The append-only file in {} has the newest data, and is loaded. {then}. To start without it, stop this node and move that folder away.",
            folder.display()
        );
        if is_stated { Overlooked::Loaded } else { Overlooked::Continued }
    }

    /// Ends the start, when the data are loaded.
    pub fn conclude(self, shared: &Shared) {
        shared.aside.file_is_undeclared.store(self != Overlooked::Declared, Ordering::Relaxed);
        let config = shared.lock().engine.settings.config.clone();
        match self {
            // From now on, whoever turns the file off in the configuration means that.
            Overlooked::Declared => {
                if is_noted(&config) {
                    let _ = fs::remove_file(note_path(&config));
                }
                let _ = fs::remove_file(older::path(&config));
            }
            Overlooked::None | Overlooked::ReadOnly => {}
            Overlooked::Unasked | Overlooked::Continued => {
                keep_doubtful_snapshot(shared, &config);
                // A line that is added to the configuration may turn the file off without meaning to.
                note_file_is_newer(&config);
            }
            Overlooked::Loaded => {
                keep_doubtful_snapshot(shared, &config);
                let mut core = shared.lock();
                core.engine.settings.config.appendonly = false;
                let _ = shared.deliver(&mut core);
            }
        }
    }
}

/// Whether the snapshot has newer data than the append-only file, or was put there after it.
fn is_snapshot_newer(config: &Config) -> bool {
    let snapshot = rdb_file(config);
    is_outdated(config)
        || match older::read(config) {
            Some(Snapshot::Named | Snapshot::Interrupted) => false,
            // The node's own snapshot looks like another one too, once its end is damaged.
            Some(Snapshot::Other) => {
                matches!(Trailer::of_file(&snapshot), Ok(Trailer::Right | Trailer::Absent))
            }
            None => is_newer(&snapshot, &config.dir.join(&config.appenddirname)).unwrap_or(true),
        }
}

/// Whether a node whose configuration says nothing starts from the snapshot. Without any note, the append-only file may be
/// long out of use, whatever its times say.
fn prefers_snapshot(config: &Config) -> bool {
    let is_unknown = !is_noted(config) && older::read(config).is_none();
    rdb_file(config).exists()
        && (is_unknown || restore::is_declared_for_snapshot(config) || is_snapshot_newer(config))
}

/// Makes a save keep the snapshot, unless the node has loaded it or knows that the append-only file has all of it.
fn keep_doubtful_snapshot(shared: &Shared, config: &Config) {
    if is_noted(config) && !older::is_named(config) {
        shared.aside.disown(&rdb_file(config));
    }
}

fn is_noted(config: &Config) -> bool {
    input::read_text(&note_path(config)).is_ok_and(|noted| noted == FILE_IS_NEWER)
}

/// Notes that the append-only file has just got its first base, if the configuration had it off. Blocks.
pub(super) fn note_first_base(shared: &Shared, config: &Config) {
    if shared.aside.file_is_undeclared.load(Ordering::Relaxed) {
        note_file_is_newer(config);
    }
}

fn note_file_is_newer(config: &Config) {
    older::write(config);
    if !is_noted(config) {
        write_note(&note_path(config), FILE_IS_NEWER);
    }
}

fn write_note(path: &Path, text: &str) {
    if let Err(error) = replace(path, text.as_bytes()) {
        warning!(
            "Can't write {}: {error}. Write the present value of 'appendonly' into the configuration, or the next start loads older data.",
            path.display()
        );
    }
}

/// Whether a node has saved its snapshot after it had last written the append-only file.
pub(super) fn is_outdated(config: &Config) -> bool {
    let Ok(noted) = input::read_text(&note_path(config)) else { return false };
    parts(config) == Some(noted) && rdb_file(config).is_file()
}

/// Calls `replace`, which puts another snapshot in place, and notes whether that is newer than the append-only file. Blocks.
///
/// # Errors
/// The error that `replace` returns, or the note cannot be written.
pub(super) fn note_save<T, E: From<RdbError>>(
    shared: &Shared,
    replace: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    let (config, is_file_whole) = {
        let engine = &shared.lock().engine;
        let file = &engine.figures.facts.persistence.file;
        (engine.settings.config.clone(), file.mode == FileMode::On && !file.stale)
    };
    // The snapshot of a second node in the folder must not hide the writes of the first.
    let is_second = !config.appendonly && older::read(&config).is_some() && {
        shared.aof.wait_closed();
        unasked::is_file_in_use(&config)
    };
    let is_older = is_second || (is_file_whole && shared.aside.file_is_undeclared.load(Ordering::Relaxed));
    if is_older {
        let failed = |source| RdbError::Io { doing: "Can't write", path: older::path(&config), source };
        older::begin_save(&config).map_err(failed)?;
    }
    let replaced = replace()?;
    if is_older {
        older::write(&config);
    }
    if !is_second {
        note_outdated_file(shared);
    }
    Ok(replaced)
}

/// Notes whether the snapshot that was just put in place has outdated an append-only file. Blocks.
fn note_outdated_file(shared: &Shared) {
    let config = shared.lock().engine.settings.config.clone();
    let (path, mut outdated) = (note_path(&config), None);
    if !config.appendonly {
        // A file that was just turned off may still get its last writes.
        shared.aof.wait_closed();
        outdated = parts(&config);
    }
    match outdated {
        Some(parts) if input::read_text(&path).is_ok_and(|noted| noted == parts) => {}
        Some(parts) => write_note(&path, &parts),
        // The append-only file may be on and have no new base yet. The note stays true until it has.
        None if is_outdated(&config) || config.appendonly && is_noted(&config) => {}
        None => drop(fs::remove_file(path)),
    }
}

fn note_path(config: &Config) -> PathBuf {
    config.dir.join(format!("{}.newer", config.dbfilename))
}

/// A line with the name and the size of each part of the append-only file, if there is one.
fn parts(config: &Config) -> Option<String> {
    let (folder, mut text) = (config.aof_folder().ok()?, String::new());
    for part in folder.manifest().parts() {
        let bytes = folder.path_of(part).metadata().ok()?.len();
        text += &format!("{} {bytes}\n", part.name.display());
    }
    (!text.is_empty()).then_some(text)
}
