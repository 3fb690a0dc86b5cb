//! RDB files on disk: written under a temporary name, synced, and renamed, so that the file of that name is
//! always a whole one.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use super::error::RdbError;
use super::pace::{AwaitedSyncs, Pace};

/// Options for writing an RDB file to disk.
#[derive(Debug, Clone)]
pub struct FileOptions {
    /// Whether to sync every 4 MiB at least, so that the last sync has little left to do and other I/O is not held up
    /// (`rdb-save-incremental-fsync`).
    pub incremental_fsync: bool,
    /// The syncs that this file must not hold up.
    pub awaited: Arc<AwaitedSyncs>,
}

impl Default for FileOptions {
    fn default() -> Self {
        FileOptions { incremental_fsync: true, awaited: Arc::default() }
    }
}

/// An RDB file being written. If it is dropped before [`RdbFileWriter::finish`], the temporary file is removed.
pub struct RdbFileWriter {
    file: File,
    dir: PathBuf,
    temp: TempFile,
    options: FileOptions,
    pace: Pace,
    written: u64,
    synced: u64,
}

/// A file that is removed on drop, unless it was given its final name.
struct TempFile {
    path: PathBuf,
    renamed: bool,
}

impl Drop for TempFile {
    fn drop(&mut self) {
        if !self.renamed {
            // Ignore errors: the file may be gone already, and there is no caller to report a failure to.
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl RdbFileWriter {
    /// Opens `temp-<pid>.rdb` in `dir`, overwriting one that an earlier process left behind. The file is locked while
    /// it is written, so that others can tell it from an abandoned one.
    ///
    /// # Errors
    ///
    /// [`RdbError::Io`] if the file cannot be created, or if a process with the same pid in another container is
    /// writing it.
    pub fn create(dir: &Path, options: &FileOptions) -> Result<Self, RdbError> {
        RdbFileWriter::create_as(dir, &temporary_name(), options)
    }

    /// Like `create`, but with a given name for the temporary file.
    ///
    /// # Errors
    ///
    /// Fails with the same errors as [`RdbFileWriter::create`].
    pub fn create_as(dir: &Path, temporary: &str, options: &FileOptions) -> Result<Self, RdbError> {
        let path = dir.join(temporary);
        let opened = File::options().write(true).create(true).truncate(false).open(&path);
        let file = opened.and_then(take_over).map_err(failed("Failed opening the temp RDB file", &path))?;
        Ok(RdbFileWriter {
            file,
            dir: dir.to_path_buf(),
            temp: TempFile { path, renamed: false },
            options: options.clone(),
            pace: Pace::default(),
            written: 0,
            synced: 0,
        })
    }

    /// Appends `bytes` to the file.
    ///
    /// # Errors
    ///
    /// Returns [`RdbError::Io`] if the write fails; the file cannot be completed then.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), RdbError> {
        self.write_in_pieces(bytes).map_err(failed("Write error while saving DB to", &self.temp.path))
    }

    fn write_in_pieces(&mut self, bytes: &[u8]) -> io::Result<()> {
        let piece_bytes = self.pace.piece_bytes(&self.options.awaited, Instant::now());
        for piece in bytes.chunks(piece_bytes as usize) {
            self.file.write_all(piece)?;
            self.written += piece.len() as u64;
            if self.options.incremental_fsync && self.written - self.synced >= piece_bytes {
                let began = Instant::now();
                self.file.sync_data()?;
                self.pace.note_sync(began.elapsed());
                self.synced = self.written;
            }
        }
        Ok(())
    }

    /// The number of bytes written to the file.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Syncs the file, renames it to `name` in its directory, and syncs the directory. Returns its size in bytes.
    ///
    /// # Errors
    ///
    /// Returns [`RdbError::Io`] if a step fails. If only the directory's sync failed, the file is in place but may not
    /// survive a power loss.
    pub fn finish(mut self, name: &str) -> Result<u64, RdbError> {
        self.file.sync_all().map_err(failed("Write error while saving DB to", &self.temp.path))?;
        let target = self.dir.join(name);
        fs::rename(&self.temp.path, &target)
            .map_err(failed("Error moving temp DB file to the final destination", &target))?;
        self.temp.renamed = true;
        File::open(&self.dir)
            .and_then(|dir| dir.sync_all())
            .map_err(failed("Failed to fsync directory while saving DB:", &self.dir))?;
        Ok(self.written)
    }

    /// Abandons the file; the temporary file is removed.
    pub fn abort(self) {}
}

/// The temporary file name of a snapshot while this process writes it.
pub fn temporary_name() -> String {
    format!("temp-{}.rdb", std::process::id())
}

/// Locks `file` and empties it.
fn take_over(file: File) -> io::Result<File> {
    if is_being_written(&file) {
        return Err(io::Error::new(
            io::ErrorKind::ResourceBusy,
            "another process is writing it. Give each node a folder of its own (directive 'dir')",
        ));
    }
    file.set_len(0)?;
    Ok(file)
}

/// Whether another process has locked `file`, as [`RdbFileWriter`] does; if not, it is locked from now on. On a file
/// system without locks the answer is no.
pub fn is_being_written(file: &File) -> bool {
    matches!(file.try_lock(), Err(TryLockError::WouldBlock))
}

/// Builds the error for a failed operation on `path`.
pub(super) fn failed(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RdbError {
    let path = path.to_path_buf();
    move |source| RdbError::Io { doing, path, source }
}
