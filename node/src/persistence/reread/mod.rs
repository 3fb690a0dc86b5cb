//! A running node rereads its files, and writes a damaged or missing one again from memory.
//!
//! Otherwise damage would wait for the next start, which may be the one at which the other copies are gone too. A *pass*
//! has a thread of its own, and reads what the disk has, not what the kernel's cache shows (`slow_file.rs`).
//!
//! | file | is sound if | is replaced by |
//! |---|---|---|
//! | the parts of the append-only file | their checksums and sizes are right | a rewrite |
//! | the snapshot of a node with an in-sync set | its checksum is right | a save |
//! | the state file | its checksum is right | the present state |
//! | the manifest, and the other small files | they say what the node wrote last | that text |
//!
//! The damaged file stays in place until its successor is complete, and is kept as `NAME.damaged-TIME`; of the
//! append-only file all parts are kept, since a person may have edited one to bring deleted data back. The node stays the
//! same copy: its memory is sound, and a start before the repair would find the damage by itself.

mod slow_file;

use std::collections::HashSet;
use std::fmt::{Debug, Display};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_wire::damaged::{fault_behind, fault_of_small_file};
use redoubt_wire::warning;
pub(crate) use slow_file::SlowFile;

use super::aof::reread_append_only_file;
use super::damage::{self, Source};
use super::load::Trailer;
use super::save::rdb_file;
use crate::shared::Shared;

/// The owner of small files, who knows what they should say.
pub(crate) trait SmallFiles: Debug + Send + Sync {
    /// Checks the files, and writes a damaged one again. Blocks.
    fn reread(&self, pass: &mut Pass<'_>);
}

/// The owners of small files, who last as long as the node.
#[derive(Debug, Default)]
pub(crate) struct Rereading(Mutex<Vec<Arc<dyn SmallFiles>>>);

impl Rereading {
    /// Includes the files of `owner` in every pass.
    pub fn add(&self, owner: Arc<dyn SmallFiles>) {
        self.0.lock().push(owner);
    }
}

/// The damaged files that a pass has found, each with its inode if it exists.
type Found = HashSet<(PathBuf, Option<u64>)>;

/// Starts the passes.
#[derive(Debug)]
pub(crate) struct Rereader {
    idle_since: Instant,
    running: Option<JoinHandle<Found>>,
    found: Found,
}

impl Rereader {
    pub fn new() -> Rereader {
        Rereader { idle_since: Instant::now(), running: None, found: Found::new() }
    }

    /// Starts a pass if the last one has ended `interval_secs` ago; never if that is 0.
    pub fn run_if_due(&mut self, shared: &Arc<Shared>, interval_secs: u32) {
        if let Some(ended) = self.running.take_if(|thread| thread.is_finished()) {
            (self.found, self.idle_since) = (ended.join().unwrap_or_default(), Instant::now());
        }
        let is_due =
            interval_secs > 0 && self.idle_since.elapsed() >= Duration::from_secs(interval_secs.into());
        if !is_due || self.running.is_some() {
            return;
        }
        let (shared, earlier) = (shared.clone(), std::mem::take(&mut self.found));
        let pass = move || Pass { shared: &shared, earlier, found: Found::new() }.run();
        let started = std::thread::Builder::new().name("reread".into()).spawn(pass);
        self.running = started
            .inspect_err(|error| warning!("Can't start the thread that rereads the files: {error}"))
            .ok();
        self.idle_since = Instant::now();
    }
}

/// One pass over the node's files.
#[derive(Debug)]
pub(crate) struct Pass<'a> {
    pub shared: &'a Shared,
    /// The findings of the pass before. A file that could not be replaced since is not reported again.
    earlier: Found,
    found: Found,
}

impl Pass<'_> {
    fn run(mut self) -> Found {
        let shared = self.shared;
        let owners = shared.rereading.0.lock().clone();
        owners.iter().for_each(|owner| owner.reread(&mut self));
        reread_append_only_file(shared, &mut self);
        self.reread_snapshot();
        self.found
    }

    /// Whether the small file at `path` lacks the `text` that it was given, although it `is_unchanged` by its owner. If so,
    /// that is reported.
    pub fn finds_other_than(&mut self, path: &Path, text: &str, is_unchanged: impl FnOnce() -> bool) -> bool {
        let Some(fault) = fault_of_small_file(path, |bytes| bytes == text.as_bytes()) else { return false };
        let is_damaged = is_unchanged();
        if is_damaged {
            self.report(path, fault);
        }
        is_damaged
    }

    /// Reports a file that is about to be replaced, and keeps it. Returns whether it is kept.
    pub fn report(&mut self, path: &Path, fault: impl Display) -> bool {
        self.report_part(path, path, fault)
    }

    /// Like [`Pass::report`], but keeps the `whole` that the file belongs to. It may hold data that the memory has lost.
    pub fn report_part(&mut self, whole: &Path, path: &Path, fault: impl Display) -> bool {
        let finding = (path.to_path_buf(), inode_of(path));
        if !self.earlier.contains(&finding)
            && !damage::report(self.shared, whole, path, fault, Source::Memory)
        {
            return false;
        }
        self.found.insert(finding);
        true
    }

    /// Without an in-sync set, people move snapshots away and put others in their place, as they may with Redis.
    fn reread_snapshot(&mut self) {
        let shared = self.shared;
        let own_path = || {
            let core = shared.lock();
            let config = &core.engine.settings.config;
            let is_kept = core.engine.replication.feed.insync.is_on() && !config.save.is_empty();
            (is_kept && !core.engine.dataset.is_partial).then(|| rdb_file(config))
        };
        let Some(path) = own_path().filter(|path| shared.aside.was_own(path)) else { return };
        let inode = inode_of(&path);
        // A save may have replaced the file meanwhile.
        if let Some(fault) = fault_of_snapshot(&path)
            && inode_of(&path) == inode
            && own_path().as_ref() == Some(&path)
            && self.report(&path, fault)
        {
            shared.aside.note_own(&path);
            shared.lock().snapshot_points.save_waits = true;
        }
    }
}

fn inode_of(path: &Path) -> Option<u64> {
    path.metadata().ok().map(|found| found.ino())
}

/// The fault of the snapshot at `path`, if it has one. Blocks.
pub(crate) fn fault_of_snapshot(path: &Path) -> Option<String> {
    match SlowFile::open(path)
        .and_then(|file| Ok((file.length()?, file)))
        .and_then(|(length, file)| Trailer::of(file, length))
    {
        Ok(Trailer::Right | Trailer::Absent) => None,
        Ok(Trailer::Wrong) => Some("its checksum is wrong".into()),
        Err(error) => fault_behind(&error),
    }
}
