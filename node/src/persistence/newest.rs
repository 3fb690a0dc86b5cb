//! Which of the snapshot and the append-only file has the newest data, if `appendonly` names the other.
//!
//! CONFIG SET turns the append-only file on or off, and the configuration does not remember that. Redis then starts from
//! the older file. A node starts from the newer one, and keeps the older.
//!
//! - *The file was on, and the configuration has it off.* The node leaves `dump.rdb.newer` with the line
//!   `append-only file`. Without that note the file may be another node's, or long out of use. With it, the times of the
//!   files tell whether somebody has put a snapshot there since ([`is_newer`]).
//! - *The file was off, and the configuration has it on.* A newer snapshot may also be a backup that somebody has copied
//!   in, and that must not be loaded unasked. So a node that saves beside a file that is off writes the note anew. It then
//!   lists the parts of the append-only file with their sizes, and counts until one of them changes.
//! - *The configuration says nothing* (`unasked.rs`). The file is on, but Redis or an earlier release may have saved a snapshot
//!   since. The start then writes that note in their place.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use redoubt_engine::config::Config;
use redoubt_wire::replace::replace;
use redoubt_wire::{input, warning};

use super::aside::is_newer;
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
}

impl Overlooked {
    /// Looks for such a file, and turns `appendonly` on for loading it. `restores` says that the command line declares a
    /// restore.
    pub fn find(config: &mut Config, said: Said, restores: bool) -> Overlooked {
        let is_stated = said == Said::AppendOnly;
        if said == Said::Nothing {
            let Err(obstacle) = unasked::claim_folder(config) else {
                if let Some(parts) = parts(config).filter(|_| unasked::prefers_snapshot(config)) {
                    write_note(&note_path(config), &parts);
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
        }
        if config.appendonly {
            return Overlooked::Declared;
        }
        if restores || parts(config).is_none() {
            return Overlooked::None;
        }
        let (snapshot, folder) = (rdb_file(config), config.dir.join(&config.appenddirname));
        let has_newest = match snapshot.try_exists() {
            Ok(true) => !is_outdated(config) && is_newer(&snapshot, &folder).is_ok_and(|is_newer| !is_newer),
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
        let mut core = shared.lock();
        if self == Overlooked::Declared && is_noted(&core.engine.settings.config) {
            // From now on, whoever turns the file off in the configuration means that.
            drop(fs::remove_file(note_path(&core.engine.settings.config)));
        }
        if self == Overlooked::Unasked && !is_noted(&core.engine.settings.config) {
            // A line that is added to the configuration may turn the file off without meaning to.
            write_note(&note_path(&core.engine.settings.config), FILE_IS_NEWER);
        }
        if matches!(self, Overlooked::Declared | Overlooked::Unasked | Overlooked::None) {
            return;
        }
        // Times can mislead, as after a copy of the whole folder. So the snapshot is kept when a save replaces it.
        shared.aside.disown(&rdb_file(&core.engine.settings.config));
        if self == Overlooked::Loaded {
            core.engine.settings.config.appendonly = false;
            let _ = shared.deliver(&mut core);
        }
    }
}

fn is_noted(config: &Config) -> bool {
    input::read_text(&note_path(config)).is_ok_and(|noted| noted == FILE_IS_NEWER)
}

/// Notes that the append-only file has just got its first base, if the configuration had it off. Blocks.
pub(super) fn note_first_base(shared: &Shared, config: &Config) {
    if shared.aside.file_is_undeclared.load(Ordering::Relaxed) {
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

/// Notes whether the snapshot that was just put in place has outdated an append-only file. Blocks.
pub(super) fn note_save(shared: &Shared) {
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
