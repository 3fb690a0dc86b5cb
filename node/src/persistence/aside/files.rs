//! Files that the node has neither loaded nor written: a backup that was copied in, another node's, those of an earlier time.
//!
//! The node cannot know whether its user wants them. So before it replaces one, it gives it a second name, `NAME.unloaded-TIME`, and
//! says so. That is a hard link, which takes no time and no room. The node never deletes such a name.
//!
//! While it runs, the node knows its own files by inode, size and time. At the start only times tell whether an
//! append-only file holds everything that the snapshot beside it does: a save beside a file that is in force sets the
//! time of the file's folder.
//!
//! Two nodes that save to one file would fill the disk with each other's snapshots. So a node *claims* the snapshot that
//! it has written, for as long as it runs and so has the data. Others keep only a few snapshots that are claimed.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use redoubt_engine::config::Config;
use redoubt_engine::facts::FileMode;
use redoubt_persist::aof::{Folder, FolderError};
use redoubt_persist::rdb::RdbError;
use redoubt_wire::{notice, warning};

use super::{Aside, prepare_to_replace_files};
use crate::persistence::save::rdb_file;
use crate::persistence::{newest, sync_beside};
use crate::shared::Shared;

/// The number of foreign snapshots that one run keeps although their writer still runs.
const MOST_CLAIMED: u32 = 4;
/// The suffix in the names of kept files that were not loaded.
const UNLOADED: &str = "unloaded";
const CANNOT_KEEP: &str =
    "Can't keep data that this node has not loaded, so make room or move them away from";

/// The snapshots and manifests that this node has loaded, written or kept, as they were then.
#[derive(Debug, Default)]
pub(super) struct Known {
    files: HashMap<PathBuf, Identity>,
    kept_claimed: u32,
    /// The open folder whose lock claims the last snapshot.
    claim: Option<File>,
}

/// A file's identity, which distinguishes it from one that was moved or copied into its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Identity {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
}

impl Identity {
    /// The identity of the file at `path`; `None` unless it is a regular file, since replacing a symbolic link loses
    /// nothing.
    fn of(path: &Path) -> Option<Identity> {
        let found = path.symlink_metadata().ok().filter(Metadata::is_file)?;
        Some(Identity { inode: found.ino(), bytes: found.len(), modified: modified(&found) })
    }
}

/// The folder of the snapshot at `path`, and the lock on it that claims this snapshot. A lock on the snapshot itself would
/// keep its room in use after it is deleted, so the lock is on one byte of the folder, which the identity chooses.
fn claim_of(path: &Path, kind: libc::c_int) -> Option<(File, libc::flock)> {
    let byte = BuildHasherDefault::<DefaultHasher>::default().hash_one(Identity::of(path)?) >> 2;
    let (l_type, l_whence) = (kind as libc::c_short, libc::SEEK_SET as libc::c_short);
    let lock = libc::flock { l_type, l_whence, l_start: byte as libc::off_t, l_len: 1, l_pid: 0 };
    Some((File::open(path.parent()?).ok()?, lock))
}

/// Claims the snapshot at `path` until the result is dropped. Without a claim, other nodes merely keep more.
fn claim(path: &Path) -> Option<File> {
    let (folder, lock) = claim_of(path, libc::F_RDLCK)?;
    fcntl(&folder, FcntlArg::F_OFD_SETLK(&lock)).ok()?;
    Some(folder)
}

/// Whether a node that runs has written the snapshot at `path`.
fn is_claimed(path: &Path) -> bool {
    let Some((folder, mut lock)) = claim_of(path, libc::F_WRLCK) else { return false };
    fcntl(&folder, FcntlArg::F_OFD_GETLK(&mut lock)).is_ok()
        && libc::c_int::from(lock.l_type) != libc::F_UNLCK
}

fn modified(file: &Metadata) -> (i64, i64) {
    (file.mtime(), file.mtime_nsec())
}

/// The time at which the file was last written, moved or given to another owner.
fn changed(file: &Metadata) -> (i64, i64) {
    (file.ctime(), file.ctime_nsec())
}

impl Aside {
    /// Marks the snapshot or manifest at `path` as the node's own: it may be replaced for as long as it stays
    /// unchanged.
    pub fn note_own(&self, path: &Path) {
        if let Some(identity) = Identity::of(path) {
            self.known.lock().files.insert(path.to_path_buf(), identity);
        }
    }

    /// Calls `load`, and if that succeeds the snapshot that was at `path` before is the node's own.
    ///
    /// # Errors
    /// The error that `load` returns.
    pub fn load_own<T, E>(&self, path: &Path, load: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let identity = Identity::of(path);
        let loaded = load()?;
        self.known.lock().files.extend(identity.map(|identity| (path.to_path_buf(), identity)));
        Ok(loaded)
    }

    /// Marks all files as foreign, so that they are kept before they are replaced: they hold data that the node's
    /// memory does not.
    pub fn disown_files(&self) {
        self.known.lock().files.clear();
    }

    /// Like [`Aside::disown_files`], for one file.
    pub fn disown(&self, path: &Path) {
        self.known.lock().files.remove(path);
    }

    /// Whether the node has loaded or written a file at `path`, whatever has become of it.
    pub fn was_own(&self, path: &Path) -> bool {
        self.known.lock().files.contains_key(path)
    }

    fn is_foreign(&self, path: &Path) -> bool {
        Identity::of(path).is_some_and(|found| self.known.lock().files.get(path) != Some(&found))
    }

    /// Keeps a snapshot that is newer than the append-only file in `folder`, from which the node starts, as Redis does.
    pub fn keep_newer_snapshot(&self, snapshot: &Path, folder: &Path) {
        // Ignore errors: problems with the append-only file's folder are reported when it is loaded.
        if is_newer(snapshot, folder).unwrap_or(false) {
            let newer = snapshot.display();
            warning!(
                "{newer} is newer than the append-only file, and is not loaded. To start from it, stop the replicas and then \
                 this node, put the snapshot back (stopping replaces it), create the empty file {newer}.restore, and start \
                 this node first. See docs/backups.md."
            );
            // If the link fails, the next save tries again, and may move the snapshot instead.
            let Ok(kept) = keep_snapshot(snapshot, UNLOADED, fs::hard_link) else { return };
            warning!(
                "The next save replaces {newer}, so it is kept as {}. Delete that if you do not need it.",
                kept.display()
            );
        }
        self.note_own(snapshot);
    }

    /// Gives the node's own snapshot a second name in `folder`. It also stays at `path`, since it may be the only file
    /// that the next start can load. If the link fails, the snapshot is kept when it is replaced, as a foreign one is.
    pub fn keep_own_snapshot_in(&self, folder: &Path, path: &Path) {
        if Identity::of(path).is_none() || self.is_foreign(path) {
            return;
        }
        let kept = folder.join(path.file_name().unwrap_or_default());
        match fs::hard_link(path, &kept).and_then(|()| sync_beside(&kept)) {
            Ok(()) => notice!(
                "{} may hold more than those files, so it is kept as {}",
                path.display(),
                kept.display()
            ),
            Err(_) => self.disown(path),
        }
    }

    /// Keeps the snapshot at `path`, which is about to be replaced, unless it is the node's own.
    fn keep_foreign_snapshot(&self, path: &Path) -> Result<(), RdbError> {
        if !self.is_foreign(path) {
            return Ok(());
        }
        let name = path.display();
        let is_claimed = is_claimed(path);
        if is_claimed && self.known.lock().kept_claimed >= MOST_CLAIMED {
            warning!(
                "Another node that runs keeps writing {name}, which this node now replaces. Give each node a folder of its own (directive 'dir')."
            );
            return Ok(());
        }
        // Fall back to renaming: Linux refuses hard links to files of other users.
        match keep_snapshot(path, UNLOADED, |from, to| {
            fs::hard_link(&from, &to).or_else(|_| fs::rename(from, to))
        }) {
            Ok(kept) => {
                self.known.lock().kept_claimed += u32::from(is_claimed);
                warning!(
                    "This node replaces {name}, whose data it has not loaded, so that file is kept as {}. Delete it if you do not need it.",
                    kept.display()
                );
                Ok(())
            }
            // Somebody has moved it away meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(source) => Err(RdbError::Io { doing: CANNOT_KEEP, path: path.into(), source }),
        }
    }

    /// Prepares `folder` for writing. Keeps the append-only file that is there, unless it is the node's own or
    /// `is_written` by it now, and moves files out of the way that its manifest does not name.
    ///
    /// # Errors
    /// An append-only file cannot be kept, and so must not be replaced.
    pub fn clear_folder(
        &self,
        config: &Config,
        folder: &Folder,
        is_written: bool,
    ) -> Result<(), FolderError> {
        let manifest = folder.manifest_path();
        let mut strays = Vec::new();
        for stray in folder.strays() {
            // The files in force hold all the data of an interrupted rewrite, so its files can be removed.
            if stray.is_announced && !folder.manifest().is_empty() {
                let path = folder.path().join(&stray.name);
                if fs::remove_file(&path).is_ok() {
                    notice!("Removed {}, which an unfinished rewrite left behind", path.display());
                }
            } else {
                strays.push(stray.name);
            }
        }
        let mut names = strays.clone();
        if config.set_aside_replaced_data && !is_written && self.is_foreign(&manifest) {
            names.extend(files_in_force(folder));
        }
        if names.is_empty() {
            return Ok(());
        }
        let path = folder.path().display();
        match keep_folder(folder.path(), UNLOADED, &names, None) {
            Ok(kept) => {
                // A stray file that stays may be overwritten, or stop the next start, which then names it.
                strays.iter().for_each(|name| drop(fs::remove_file(folder.path().join(name))));
                self.note_own(&manifest);
                warning!(
                    "{path} had files whose data this node has not loaded. They are kept in {}. Delete that if you do not need it.",
                    kept.display()
                );
            }
            Err(source) if names.len() > strays.len() => {
                return Err(FolderError::Io { doing: CANNOT_KEEP, path: folder.path().into(), source });
            }
            Err(error) => warning!(
                "{path} has files that its manifest does not name. They cannot be kept, and may be replaced: {error}"
            ),
        }
        Ok(())
    }
}

/// Calls `replace`, which puts another snapshot at `path`, once that loses no data. Blocks.
///
/// # Errors
/// The error that `replace` returns, or the snapshot that is there cannot be kept.
pub fn replace_snapshot<T, E: From<RdbError>>(
    shared: &Shared,
    path: &Path,
    replace: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    prepare_to_replace_files(shared);
    if shared.lock().engine.settings.config.set_aside_replaced_data {
        shared.aside.keep_foreign_snapshot(path)?;
    }
    let covering = || {
        let engine = &shared.lock().engine;
        let is_on = engine.figures.facts.persistence.file.mode == FileMode::On;
        is_on.then(|| engine.settings.config.dir.join(&engine.settings.config.appenddirname))
    };
    let replaced = newest::note_save(shared, replace);
    if replaced.is_ok() {
        shared.aside.note_own(path);
        shared.aside.known.lock().claim = claim(path);
    }
    if let (Some(folder), Ok(_)) = (covering(), &replaced) {
        // Ignore a failure to mark the snapshot as covered: it only costs a needless warning at the next start.
        let _ = note_covered(path, &folder);
    }
    replaced
}

/// Keeps the snapshot and the append-only file as they are now, as `NAME.WORD-TIME`, whatever the directives say. Blocks. Returns the
/// names of the copies, which the node never deletes; a failure is logged.
pub fn keep_files(config: &Config, word: &str) -> Vec<PathBuf> {
    let mut kept = Vec::new();
    let mut take = |path: &Path, result: io::Result<PathBuf>| match result {
        Ok(copy) => kept.push(copy),
        Err(error) => warning!("Cannot keep {}, so copy it before it is replaced: {error}", path.display()),
    };
    let snapshot = rdb_file(config);
    if Identity::of(&snapshot).is_some() {
        take(&snapshot, keep_snapshot(&snapshot, word, link_or_copy));
    }
    if let Some(folder) = config.aof_folder().ok().filter(|folder| !folder.manifest().is_empty()) {
        let growing = folder.manifest().increments().last().map(|part| &part.name);
        take(folder.path(), keep_folder(folder.path(), word, &files_in_force(&folder), growing));
    }
    kept
}

/// The manifest, and the files that it names and that exist.
fn files_in_force(folder: &Folder) -> Vec<OsString> {
    let manifest = folder.manifest_path().file_name().map(OsString::from);
    let names = folder.manifest().parts().map(|part| part.name.clone()).chain(manifest);
    names.filter(|name| Identity::of(&folder.path().join(name)).is_some()).collect()
}

/// The names `PATH.WORD-TIME`, `PATH.WORD-TIME.2` and so on.
fn second_names(path: &Path, word: &str, time_s: i64) -> impl Iterator<Item = PathBuf> {
    (1..u32::MAX).map(move |number| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{word}-{time_s}"));
        if number > 1 {
            name.push(format!(".{number}"));
        }
        name.into()
    })
}

/// The first of the [`second_names`] that is not in use.
pub(super) fn free_name(path: &Path, word: &str, time_s: i64) -> io::Result<PathBuf> {
    let is_free = |name: &PathBuf| name.symlink_metadata().is_err();
    Ok(second_names(path, word, time_s).find(is_free).ok_or(ErrorKind::AlreadyExists)?)
}

/// Calls `give` to make a second name for a snapshot, unless it has that name already.
fn keep_snapshot(
    path: &Path,
    word: &str,
    give: impl FnOnce(PathBuf, PathBuf) -> io::Result<()>,
) -> io::Result<PathBuf> {
    let identity = Identity::of(path).ok_or(ErrorKind::NotFound)?;
    let is_fit = |name: &PathBuf| name.symlink_metadata().is_err() || Identity::of(name) == Some(identity);
    let kept = second_names(path, word, identity.modified.0).find(is_fit).ok_or(ErrorKind::AlreadyExists)?;
    if Identity::of(&kept).is_none() {
        give(path.to_path_buf(), kept.clone())?;
        sync_beside(&kept)?;
    }
    Ok(kept)
}

/// Makes a folder beside `folder` with the given files of it. The one that is still `growing` is copied.
fn keep_folder(
    folder: &Path,
    word: &str,
    names: &[OsString],
    growing: Option<&OsString>,
) -> io::Result<PathBuf> {
    let times = names.iter().filter_map(|name| folder.join(name).metadata().ok());
    let time_s = times.map(|file| file.mtime()).max().unwrap_or(0);
    let kept = free_name(folder, word, time_s)?;
    fs::create_dir(&kept)?;
    let filled = names.iter().try_for_each(|name| {
        let give = if growing == Some(name) { copy } else { link_or_copy };
        give(folder.join(name), kept.join(name))
    });
    if let Err(error) = filled {
        // Remove the incomplete copy: it would be mistaken for a whole append-only file, and the originals are still
        // there.
        let _ = fs::remove_dir_all(&kept);
        return Err(error);
    }
    File::open(&kept)?.sync_all()?;
    sync_beside(&kept)?;
    Ok(kept)
}

fn link_or_copy(from: PathBuf, to: PathBuf) -> io::Result<()> {
    fs::hard_link(&from, &to).or_else(|_| copy(from, to))
}

fn copy(from: PathBuf, to: PathBuf) -> io::Result<()> {
    let copied = fs::copy(from, &to).and_then(|_| File::open(&to)?.sync_all());
    copied.inspect_err(|_| drop(fs::remove_file(&to)))
}

/// Records that the append-only file in `folder` holds everything that `snapshot` does.
fn note_covered(snapshot: &Path, folder: &Path) -> io::Result<()> {
    File::open(folder)?.set_modified(snapshot.metadata()?.modified()?)
}

/// Whether `snapshot` was written, or put into its place, after all files in `folder`.
pub fn is_newer(snapshot: &Path, folder: &Path) -> io::Result<bool> {
    let (snapshot, itself) = (snapshot.metadata()?, folder.metadata()?);
    let files = fs::read_dir(folder)?.map(|file| file?.metadata()).collect::<io::Result<Vec<_>>>()?;
    let written = files.iter().map(modified).fold(modified(&itself), Ord::max);
    // `mv` and `cp -p` keep a backup's old modification time. Its change time reveals the copy, unless all files were
    // moved or changed owner.
    let is_untouched = files.iter().all(|file| changed(file) <= written);
    Ok(modified(&snapshot) > written || (is_untouched && changed(&snapshot) > changed(&itself).max(written)))
}
