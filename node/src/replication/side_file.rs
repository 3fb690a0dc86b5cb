//! A small file beside the snapshot, kept in step with the node without making it wait for the disk.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use redoubt_replication::retry::pause_ms;
use redoubt_wire::replace::replace;
use redoubt_wire::warning;
use tokio::task::JoinHandle;

/// A side file's path and text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) path: PathBuf,
    pub(super) text: String,
}

/// The consequences for the user if the file could not be written, or not be removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Consequences {
    pub(super) unwritten: &'static str,
    pub(super) unremoved: &'static str,
}

/// The writer of one side file.
#[derive(Debug, Default)]
pub(super) struct SideFile {
    written: Option<Contents>,
    writing: Option<JoinHandle<()>>,
    /// The last write failed.
    failed: Arc<AtomicBool>,
    failures: u32,
    /// Monotonic time before which a failed write is not retried, in ms.
    not_before: u64,
}

impl SideFile {
    /// The writer of a file that an earlier run may have left at `path`.
    pub(super) fn found_at(path: PathBuf) -> SideFile {
        let text = std::fs::read(&path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        SideFile { written: text.ok().map(|text| Contents { path, text }), ..SideFile::default() }
    }

    /// Whether the file exists, or is being written.
    pub(super) fn exists(&self) -> bool {
        self.written.is_some()
    }

    /// Begins to write or remove the file, if it is not as `wanted`.
    pub(super) fn update(&mut self, now_ms: u64, wanted: Option<&Contents>, consequences: Consequences) {
        if self.writing.take_if(|writing| writing.is_finished()).is_some() {
            if self.failed.swap(false, Ordering::Relaxed) {
                self.written = None;
                self.failures = self.failures.saturating_add(1);
            } else {
                self.failures = 0;
            }
            self.not_before = now_ms + pause_ms(self.failures);
        }
        if self.writing.is_some() || now_ms < self.not_before || wanted == self.written.as_ref() {
            return;
        }
        let (wanted, failed) = (wanted.cloned(), self.failed.clone());
        let before = std::mem::replace(&mut self.written, wanted.clone());
        self.writing = Some(tokio::task::spawn_blocking(move || {
            if let Some(Contents { path, text }) = &wanted
                && let Err(error) = replace(path, text.as_bytes())
            {
                warning!("{}: {error}. {}", path.display(), consequences.unwritten);
                failed.store(true, Ordering::Relaxed);
            }
            if let Some(old) = before.filter(|old| wanted.as_ref().is_none_or(|new| new.path != old.path))
                && let Err(error) = std::fs::remove_file(&old.path)
                && error.kind() != io::ErrorKind::NotFound
            {
                warning!("{}: {error}. {}", old.path.display(), consequences.unremoved);
            }
        }));
    }
}
