//! The files of datasets that were set aside: writing one, and showing them in INFO.
//!
//! The newest is `dump.rdb.aside`. It becomes `dump.rdb.aside-TIME` when the next one is complete.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use redoubt_engine::config::Config;
use redoubt_engine::facts::{AsideFigures, AsideFile};
use redoubt_engine::snapshot::Replaced;
use redoubt_persist::rdb::{FileOptions, RdbError, RdbFileWriter, WriteOptions};
use redoubt_wire::notice;

use super::LOOK_EVERY;
use super::files::free_name;
use crate::clock;
use crate::persistence::damage;
use crate::persistence::save::preamble;

const WORD: &str = "aside";

/// A dataset to set aside, and its destination.
pub(super) struct Job {
    pub data: Box<Replaced>,
    pub place: Place,
    pub options: WriteOptions,
    /// The room that has to stay free for the node's own files, in bytes.
    pub reserve: u64,
}

/// The reason why a dataset was not set aside.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failed {
    #[error(transparent)]
    File(#[from] RdbError),
    #[error("the disk has no room for them beside the {0} bytes that the node needs for its own files")]
    NoRoom(u64),
    #[error("the earlier file cannot be renamed: {0}")]
    Earlier(io::Error),
}

impl Job {
    /// Writes the dataset, and returns the size of the file in bytes.
    pub fn write(&self) -> Result<u64, Failed> {
        let mut room = self.room();
        // Use a separate name, since a save may be running too. A file that a kill leaves under this name is cleared as
        // well (`leftovers.rs`).
        let temporary = format!("temp-0.{}.rdb", std::process::id());
        let mut file = RdbFileWriter::create_as(&self.place.dir, &temporary, &FileOptions::default())?;
        self.encode(|chunk| {
            room = room.checked_sub(chunk.len() as u64).ok_or(Failed::NoRoom(self.reserve))?;
            file.write(chunk).map_err(Failed::File)
        })?;
        self.place.rename_newest().map_err(Failed::Earlier)?;
        Ok(file.finish(&self.place.name())?)
    }

    /// The bytes that the file needs. This takes about as long as writing it.
    pub fn size(&self) -> u64 {
        let mut bytes = 0;
        let Ok(()) = self.encode(|chunk| {
            bytes += chunk.len() as u64;
            Ok::<(), std::convert::Infallible>(())
        });
        bytes
    }

    /// The bytes that the file may take.
    pub fn room(&self) -> u64 {
        damage::free_bytes(&self.place.dir).saturating_sub(self.reserve)
    }

    fn encode<E>(&self, mut write: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        // Write no replication id and offset, so that no node that starts from the file tries to continue a history.
        self.data.encode(&self.options, &preamble(None, clock::unix_ms()), &mut write)
    }
}

/// Where a node sets its data aside.
#[derive(Debug)]
pub(super) struct Place {
    pub dir: PathBuf,
    dbfilename: String,
}

impl Place {
    pub fn of(config: &Config) -> Place {
        Place { dir: config.dir.clone(), dbfilename: config.dbfilename.clone() }
    }

    fn name(&self) -> String {
        format!("{}.{WORD}", self.dbfilename)
    }

    pub fn newest(&self) -> PathBuf {
        self.dir.join(self.name())
    }

    /// Frees the name of the newest file.
    fn rename_newest(&self) -> io::Result<()> {
        let Some(newest) = look(self.newest()) else { return Ok(()) };
        let kept = free_name(&self.dir.join(&self.dbfilename), WORD, newest.time_s)?;
        fs::rename(&newest.path, &kept)?;
        notice!("The data that were set aside earlier are now in {}", kept.display());
        Ok(())
    }

    /// The files that exist, the newest last.
    fn files(&self) -> Vec<AsideFile> {
        let (prefix, mut files) = (format!("{}-", self.name()), Vec::new());
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(&prefix) {
                files.extend(look(entry.path()));
            }
        }
        files.sort_by(|a, b| (a.time_s, &a.path).cmp(&(b.time_s, &b.path)));
        files.extend(look(self.newest()));
        files
    }

    /// Makes INFO show the files, until somebody has removed them all.
    pub fn show(&self, figures: &Arc<Mutex<AsideFigures>>) {
        let files = self.files();
        if !files.is_empty() && std::mem::replace(&mut figures.lock().files, files).is_empty() {
            let figures = Arc::downgrade(figures);
            // If the thread cannot start, INFO just keeps showing the files.
            let _ = std::thread::Builder::new().name("aside-watch".into()).spawn(move || watch(&figures));
        }
    }
}

/// Watches for the files' removal on a thread, since INFO runs under the engine's lock and must not wait for a disk.
fn watch(figures: &Weak<Mutex<AsideFigures>>) {
    while let Some(figures) = figures.upgrade() {
        let mut gone = figures.lock().files.clone();
        gone.retain(|file| !file.path.is_file());
        let mut shown = figures.lock();
        shown.files.retain(|file| !gone.contains(file));
        if shown.files.is_empty() {
            return;
        }
        drop(shown);
        std::thread::sleep(LOOK_EVERY);
    }
}

fn look(path: PathBuf) -> Option<AsideFile> {
    let found = path.metadata().ok().filter(fs::Metadata::is_file)?;
    Some(AsideFile { path, time_s: found.mtime(), bytes: found.len() })
}
