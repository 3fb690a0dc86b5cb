//! A declared restore: a person has chosen the data that this master starts with.
//!
//! A master that returns with less is usually a victim, and its replicas take over. So a restore has to be declared: by `--restore`, by
//! a *marker* file, or by files that were swapped after the shutdown (`seal.rs`). The marker's name says which files are meant:
//!
//! ```text
//! dump.rdb.restore                         the snapshot, even if there is an append-only file
//! appendonlydir/appendonly.aof.restore     the append-only file
//! ```
//!
//! The node writes the marker itself for the other two ways, and removes it when the data are loaded and before a client can write.
//! So a start that is cut short still counts as the restore, and no later one does.

mod seal;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use redoubt_engine::config::Config;
use redoubt_persist::aof::FolderError;
use redoubt_wire::warning;
pub(crate) use seal::seal_snapshot;
pub use seal::{creation_time, fingerprint};

use super::load::Dataset;
use super::save::rdb_file;
use super::{aside, sync_beside};

/// The command-line option that declares a restore.
pub const OPTION: &str = "--restore";

/// A restore that this start carries out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The files that the node loads.
    pub dataset: Dataset,
    marker: PathBuf,
}

/// The path of the restore marker for the file or the append-only file at `path`.
fn marker_of(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".restore");
    name.into()
}

/// The markers that the node looks for: the snapshot's, the append-only file's, and that of an old single append-only file.
fn markers(config: &Config) -> [PathBuf; 3] {
    let folder = config.dir.join(&config.appenddirname);
    [rdb_file(config), folder.join(&config.appendfilename), config.dir.join(&config.appendfilename)]
        .map(|path| marker_of(&path))
}

/// Whether a file is a restore marker. Markers are removed after the start, so a file that may hold data is not one.
/// `echo` leaves a line break.
fn is_marker(found: &fs::Metadata) -> bool {
    found.is_file() && found.len() <= 2
}

fn is_there(marker: &Path) -> Result<bool, String> {
    match marker.symlink_metadata() {
        Ok(found) if is_marker(&found) => Ok(true),
        Ok(_) => Err(format!(
            "{} has the name of the empty file that declares a restore, but it may hold data. Move it away. To restore it, give it the name without '.restore', and create the empty file beside it.",
            marker.display()
        )),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(false),
        Err(error) => Err(format!(
            "Can't tell whether {} exists: {error}. It would declare a restore. Give this node the right to read that folder.",
            marker.display()
        )),
    }
}

fn write_marker(marker: &Path) -> io::Result<()> {
    // Leave an existing marker alone: it may belong to another user.
    match File::create_new(marker) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|_| sync_beside(marker)),
    }
}

/// Declares a restore from the append-only file that `part` belongs to, and returns the marker.
///
/// # Errors
/// The marker cannot be written.
pub fn declare_for_part(part: &Path) -> io::Result<PathBuf> {
    let part = std::path::absolute(part)?;
    let name = part.file_name().unwrap_or_default().to_string_lossy();
    // Parts are named `appendonly.aof.7.incr.aof`.
    let stem = match name.rsplitn(4, '.').collect::<Vec<_>>()[..] {
        ["aof" | "rdb", "incr" | "base", number, stem] if number.parse::<u64>().is_ok() => stem,
        _ => &name,
    };
    let marker = marker_of(&part.with_file_name(stem));
    write_marker(&marker).map(|()| marker)
}

/// Whether the files declare a restore from the snapshot.
pub(super) fn is_declared_for_snapshot(config: &Config) -> bool {
    is_there(&marker_of(&rdb_file(config))) == Ok(true) || seal::is_broken(config)
}

impl Restore {
    /// Checks whether a restore is declared, and changes nothing. `usual` is what the node would load without one.
    ///
    /// # Errors
    /// It cannot be determined whether a marker exists.
    pub fn find(config: &Config, usual: Dataset, by_option: bool) -> Result<Option<Restore>, String> {
        let [of_snapshot, of_folder, of_single_file] = markers(config);
        // A replica continues with its master, and the append-only file has more of that history than the snapshot.
        let may_choose =
            usual == Dataset::AppendOnly && config.replicaof.is_none() && rdb_file(config).is_file();
        let dataset = if may_choose { Dataset::Snapshot } else { usual };
        let from_snapshot = Restore { dataset, marker: of_snapshot };
        if is_there(&from_snapshot.marker)? {
            return Ok(Some(from_snapshot));
        }
        for marker in [&of_folder, &of_single_file] {
            // With `appendonly` off the file's folder is not loaded, so it need not be readable.
            let is_declared =
                if config.appendonly { is_there(marker)? } else { is_there(marker) == Ok(true) };
            match (is_declared, usual) {
                (false, _) => {}
                (true, Dataset::AppendOnly) => {
                    return Ok(Some(Restore { dataset: usual, marker: marker.clone() }));
                }
                (true, _) => warning!(
                    "{} declares a restore from an append-only file that this node does not load, and is removed. To restore it, set 'appendonly yes' and start with {OPTION}.",
                    marker.display()
                ),
            }
        }
        if usual != Dataset::AppendOnly {
            return Ok((by_option || seal::is_broken(config)).then_some(from_snapshot));
        }
        let folder = config.dir.join(&config.appenddirname);
        if !by_option && seal::has_other_base(config) {
            return Ok(Some(Restore { dataset: usual, marker: of_folder }));
        }
        Ok(by_option.then(|| {
            // An append-only folder that was put back with its old times is older than the node's own last snapshot,
            // but is still the one to restore.
            let is_newer =
                !seal::is_intact(config) && aside::is_newer(&rdb_file(config), &folder).unwrap_or(false);
            if seal::is_broken(config) || is_newer {
                return from_snapshot;
            }
            Restore { dataset: usual, marker: if folder.is_dir() { of_folder } else { of_single_file } }
        }))
    }

    /// Puts the declaration on disk, before the node writes anything else.
    ///
    /// # Errors
    /// The folder cannot be changed.
    pub fn begin(&self, config: &Config) -> Result<(), String> {
        write_marker(&self.marker).map_err(|error| {
            format!(
                "Can't write {} for the restore: {error}. Make its folder writable.",
                self.marker.display()
            )
        })?;
        if config.replicaof.is_some() {
            return Ok(());
        }
        let source = match self.dataset {
            Dataset::None => "an empty dataset".into(),
            Dataset::AppendOnly => "the append-only file".into(),
            Dataset::Snapshot | Dataset::SnapshotForAppendOnly => rdb_file(config).display().to_string(),
        };
        warning!("Restoring {source}: this master begins a new history, and its replicas will copy it");
        // The old append-only file is set aside when the new one is written, but a manifest that is damaged would prevent that.
        if self.dataset == Dataset::Snapshot
            && config.appendonly
            && let Err(FolderError::Manifest { path, .. }) = config.aof_folder()
        {
            let moved = path.with_extension("manifest-damaged");
            fs::rename(&path, &moved).map_err(|error| {
                format!("Can't move {} away: {error}. Move its folder away.", path.display())
            })?;
            warning!("{} is damaged, and was moved to {}", path.display(), moved.display());
        }
        Ok(())
    }

    /// The message of a start that has failed with `error`.
    pub fn explain(&self, error: &str) -> String {
        format!(
            "{error} The next start still counts as the restore, whatever files it finds. To call that off, remove {}.",
            self.marker.display()
        )
    }

    /// Keeps a copy of the backup: the node has loaded it as a replica, and its master's data are about to replace it.
    pub fn keep_for_later(config: &Config) {
        let kept: Vec<String> =
            aside::keep_files(config, "unrestored").iter().map(|path| path.display().to_string()).collect();
        let kept =
            if kept.is_empty() { String::new() } else { format!(" It is kept as {}.", kept.join(" and ")) };
        warning!(
            "The backup is not restored, since this node is a replica and follows its master.{kept} To restore it, stop all replicas and then the master, put the backup into the master's folder, create the file {}.restore there, and start the master before its replicas. See docs/backups.md.",
            config.dbfilename
        );
    }
}

/// Removes everything that would make the next start a restore. To be called when the files are loaded and no client
/// has written yet.
///
/// # Errors
/// A marker or a broken seal cannot be removed. Each later start would undo the writes made meanwhile.
pub fn end_declarations(config: &Config, was_declared: bool) -> Result<(), String> {
    for path in [seal::path(config)].into_iter().chain(markers(config)) {
        if !path.symlink_metadata().is_ok_and(|found| path == seal::path(config) || is_marker(&found)) {
            continue;
        }
        let Err(error) = fs::remove_file(&path).and_then(|()| sync_beside(&path)) else { continue };
        let text = format!(
            "Can't remove {}: {error}. A later start could pass for a restore. Make its folder writable.",
            path.display()
        );
        if was_declared {
            return Err(text);
        }
        warning!("{text}");
    }
    Ok(())
}
