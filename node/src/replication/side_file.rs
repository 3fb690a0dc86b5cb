//! The writer of the small files beside the snapshot. It keeps a file in step with the node, and makes the node wait for
//! the disk only where that asks for it.
//!
//! | file | what it says | where |
//! |---|---|---|
//! | `dump.rdb.lineage` | that other nodes know this node's dataset | `lineage_file.rs` |
//! | `dump.rdb.replica` | whom a replica follows, and whether its data may differ | `replica_file.rs` |
//! | `dump.rdb.insync` | the node's part in the in-sync set | `insync/file.rs` |
//! | `dump.rdb.seal` | which snapshot a shutdown left; it is written once, at the exit | `persistence/restore/seal.rs` |
//! | `dump.rdb.state` | the role and kept settings; it is written by commands, which wait for it | `settings/declared/` |
//!
//! A file is replaced as a whole, and synced. But a last line that begins with [`NOTE`] may change often, so a change of
//! it alone is made in place. A change of only its digits is not synced: a power cut may bring an earlier number back.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use redoubt_replication::past::NOTE;
use redoubt_replication::retry::pause_ms;
use redoubt_wire::input;
use redoubt_wire::replace::replace;
use redoubt_wire::warning;
use tokio::sync::Notify;

use crate::persistence::reread::{Pass, SmallFiles};
use crate::persistence::sync_beside;

/// The words of each line of a side file, without the comment that may end it.
pub(super) fn lines(text: &str) -> impl Iterator<Item = Vec<&str>> {
    let is_content = |word: &&str| *word == NOTE || !word.starts_with('#');
    text.lines().map(move |line| line.split_whitespace().take_while(is_content).collect())
}

/// A side file's path and text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) path: PathBuf,
    pub(super) text: String,
}

/// The consequences for the user if the file could not be written, or not be removed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Consequences {
    pub(super) unwritten: &'static str,
    pub(super) unremoved: &'static str,
}

/// The writer of one side file.
#[derive(Clone, Debug, Default)]
pub(super) struct SideFile(Arc<Writer>);

#[derive(Debug, Default)]
struct Writer {
    wanted: Mutex<Wanted>,
    /// Locked during a write.
    written: Mutex<Written>,
}

/// How far the disk has come with a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    Done,
    Pending,
    /// The last attempt has failed, so the file may have the change or not.
    Failed,
}

#[derive(Clone, Debug, Default)]
struct Wanted {
    contents: Option<Contents>,
    consequences: Consequences,
    /// A thread is at work, and ends only when it has written these contents.
    has_thread: bool,
    /// The last attempt to write or remove the file has failed.
    has_failed: bool,
    /// The number of changes that were made with [`SideFile::set_awaited`], and the progress of the last.
    awaited: (u64, Progress),
    /// Notified when that progress changes.
    waiter: Option<Arc<Notify>>,
}

#[derive(Debug, Default)]
struct Written {
    contents: Option<Contents>,
    /// The last write has failed, or the file is damaged, so it may have any text.
    has_failed: bool,
    attempts: u64,
}

impl SideFile {
    /// The writer of a file that an earlier run may have left at `path`.
    pub(super) fn found_at(path: PathBuf) -> SideFile {
        let text = input::read(&path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let contents = text.ok().map(|text| Contents { path, text });
        let wanted = Wanted { contents: contents.clone(), ..Wanted::default() }.into();
        SideFile(Arc::new(Writer { wanted, written: Written { contents, ..Written::default() }.into() }))
    }

    /// Whether the file exists, or is being written.
    pub(super) fn exists(&self) -> bool {
        self.0.wanted.lock().contents.is_some()
    }

    /// Whether the disk lacks the wanted contents, and is expected to get them.
    pub(super) fn is_behind(&self) -> bool {
        let wanted = self.0.wanted.lock();
        wanted.has_thread && !wanted.has_failed
    }

    /// Has a thread write or remove the file, if it is not as wanted. Failures are logged, and retried.
    pub(super) fn set(&self, contents: Option<&Contents>, consequences: Consequences) {
        let mut wanted = self.0.wanted.lock();
        if wanted.contents.as_ref() != contents {
            (wanted.contents, wanted.consequences) = (contents.cloned(), consequences);
            self.start_thread(&mut wanted);
        }
    }

    /// Like [`SideFile::set`], and notifies `waiter` whenever [`SideFile::progress`] changes.
    pub(super) fn set_awaited(
        &self,
        contents: Option<Contents>,
        consequences: Consequences,
        waiter: &Arc<Notify>,
    ) {
        let mut wanted = self.0.wanted.lock();
        (wanted.contents, wanted.consequences) = (contents, consequences);
        (wanted.awaited, wanted.waiter) = ((wanted.awaited.0 + 1, Progress::Pending), Some(waiter.clone()));
        self.start_thread(&mut wanted);
        if !wanted.has_thread {
            wanted.awaited.1 = Progress::Failed;
        }
    }

    /// The progress of the last [`SideFile::set_awaited`]. Later contents count for it too.
    pub(super) fn progress(&self) -> Progress {
        self.0.wanted.lock().awaited.1
    }

    /// Like [`SideFile::set`], but blocks for the first attempt. Returns whether that has succeeded.
    pub(super) fn set_now(&self, contents: Option<Contents>, consequences: Consequences) -> bool {
        let mut wanted = self.0.wanted.lock();
        (wanted.contents, wanted.consequences) = (contents, consequences);
        drop(wanted);
        let is_done = self.0.write().is_some();
        if !is_done {
            self.start_thread(&mut self.0.wanted.lock());
        }
        is_done
    }

    fn start_thread(&self, wanted: &mut Wanted) {
        if wanted.has_thread {
            return;
        }
        let writer = self.0.clone();
        let started = std::thread::Builder::new().name("side-file".into()).spawn(move || writer.catch_up());
        wanted.has_thread = started.is_ok();
        if let Err(error) = started {
            warning!("No thread can be started to write a file: {error}. {}", wanted.consequences.unwritten);
        }
    }
}

impl SmallFiles for SideFile {
    fn reread(&self, pass: &mut Pass<'_>) {
        // A report takes the engine's lock, under which others wait for this file. So it is judged without a lock, and
        // the verdict counts if no write has begun meanwhile.
        let state = || {
            let written = self.0.written.lock();
            (written.attempts, written.contents.clone().filter(|_| !written.has_failed))
        };
        let (attempts, Some(Contents { path, text })) = state() else { return };
        if pass.finds_other_than(&path, &text, || state().0 == attempts) {
            self.0.written.lock().has_failed = true;
            if self.0.write().is_none() {
                self.start_thread(&mut self.0.wanted.lock());
            }
        }
    }
}

impl Writer {
    /// Writes until the file is as wanted, or its owner is gone.
    fn catch_up(self: Arc<Self>) {
        let mut failures = 0_u32;
        while failures == 0 || Arc::strong_count(&self) > 1 {
            let written = self.write();
            self.wanted.lock().has_failed = written.is_none();
            let Some(written) = written else {
                failures = failures.saturating_add(1);
                std::thread::sleep(Duration::from_millis(pause_ms(failures)));
                continue;
            };
            failures = 0;
            let mut wanted = self.wanted.lock();
            if wanted.contents == written && wanted.awaited.1 == Progress::Done {
                wanted.has_thread = false;
                return;
            }
        }
    }

    /// Brings the file to the contents that are wanted now, and returns them. A failure is logged.
    fn write(&self) -> Option<Option<Contents>> {
        let mut written = self.written.lock();
        let Wanted { contents, consequences, awaited: (change, _), .. } = self.wanted.lock().clone();
        let is_done = written.change_to(&contents, consequences).is_some();
        let (mut wanted, progress) =
            (self.wanted.lock(), if is_done { Progress::Done } else { Progress::Failed });
        if wanted.awaited.0 == change && ![Progress::Done, progress].contains(&wanted.awaited.1) {
            wanted.awaited.1 = progress;
            wanted.waiter.iter().for_each(|waiter| waiter.notify_one());
        }
        is_done.then_some(contents)
    }
}

impl Written {
    fn change_to(&mut self, contents: &Option<Contents>, consequences: Consequences) -> Option<()> {
        self.attempts += 1;
        let is_left = |old: &&Contents| contents.as_ref().is_none_or(|new| new.path != old.path);
        if let Some(old) = self.contents.as_ref().filter(is_left) {
            let warn = |error: &io::Error| {
                warning!("Can't remove {}: {error}. {}", old.path.display(), consequences.unremoved);
            };
            let removed = remove(&old.path).inspect_err(warn);
            // A file that stays at a former path must not keep the new one from being written.
            if removed.is_ok() || contents.is_some() {
                (self.contents, self.has_failed) = (None, false);
            }
            removed.ok()?;
        }
        if let Some(new) = contents {
            let old = self.contents.as_ref().filter(|_| !self.has_failed);
            let result = if old == Some(new) { Ok(()) } else { put(old, new) };
            (self.contents, self.has_failed) = (contents.clone(), result.is_err());
            let warn = |error: &io::Error| {
                warning!("Can't write {}: {error}. {}", new.path.display(), consequences.unwritten);
            };
            result.inspect_err(warn).ok()?;
        }
        Some(())
    }
}

/// Writes `new` over the file, which has the contents `old` if they are known.
fn put(old: Option<&Contents>, new: &Contents) -> io::Result<()> {
    let last_line = new.text.trim_end().rfind('\n').map_or(0, |at| at + 1);
    let (before, last) = new.text.split_at(last_line);
    if last.starts_with(NOTE)
        && let Some(old) = old.filter(|old| old.text.len() == new.text.len() && old.text.starts_with(before))
        && let Ok(file) = File::options().write(true).open(&new.path)
        && file.metadata()?.len() == new.text.len() as u64
    {
        file.write_all_at(last.as_bytes(), last_line as u64)?;
        let mut pairs = old.text.bytes().zip(new.text.bytes());
        let keeps_words = pairs.all(|(old, new)| old == new || new.is_ascii_digit());
        return if keeps_words { Ok(()) } else { file.sync_data() };
    }
    replace(&new.path, new.text.as_bytes()).map(drop)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_beside(path)),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn only_a_change_of_the_last_note_is_made_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let (file, path) = (SideFile::default(), dir.path().join("side"));
        let mut before = 0;
        for (text, is_in_place) in
            [("a 1\n#= 10\n", false), ("a 1\n#= 11\n", true), ("a 2\n#= 11\n", false), ("a 2\n#= 9\n", false)]
        {
            assert!(
                file.set_now(
                    Some(Contents { path: path.clone(), text: text.into() }),
                    Consequences::default()
                )
            );
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
            let inode = path.metadata().unwrap().ino();
            assert_eq!(std::mem::replace(&mut before, inode) == inode, is_in_place, "{text}");
        }
    }

    #[test]
    fn a_file_is_behind_until_it_is_written_or_that_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        for (name, exists) in [("side", true), ("missing/side", false)] {
            let (file, path) = (SideFile::default(), dir.path().join(name));
            let slow_disk = file.0.written.lock();
            file.set(Some(&Contents { path: path.clone(), text: "a".into() }), Consequences::default());
            assert!(file.is_behind());
            drop(slow_disk);
            let is_behind = || {
                std::thread::sleep(Duration::from_millis(5));
                file.is_behind()
            };
            assert!(std::iter::repeat_with(is_behind).take(10_000).any(|is_behind| !is_behind));
            assert_eq!(path.exists(), exists);
        }
    }

    #[test]
    fn a_write_that_failed_is_made_when_it_can_be() {
        let dir = tempfile::tempdir().unwrap();
        let (file, path) = (SideFile::default(), dir.path().join("later/side"));
        assert!(
            !file.set_now(Some(Contents { path: path.clone(), text: "a".into() }), Consequences::default())
        );
        fs::create_dir(dir.path().join("later")).unwrap();
        let is_written = || {
            std::thread::sleep(Duration::from_millis(5));
            path.exists()
        };
        assert!(std::iter::repeat_with(is_written).take(10_000).any(|exists| exists));
    }
}
