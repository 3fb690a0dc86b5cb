//! Data and files that are replaced are set aside, since they may be the last copy.
//!
//! - *Data in memory* that make way for an unrelated or shorter history, or are removed by the CLUSTER RESET of a
//!   replica, are written to `dump.rdb.aside`. The engine hands them over whole ([`Engine::give_up_data`]), so the file
//!   has the last state, whatever the node's own files hold. Those are not replaced before it is complete. An earlier
//!   file is renamed, and never deleted (`aside/dataset.rs`).
//! - *Files* that the node has neither loaded nor written get a second name before they are replaced (`aside/files.rs`).
//! - *Ends* that the node cuts off its append-only file are copied first (`aside/ends.rs`).
//!
//! Data that cannot be written stay in memory, and *wait* for room or for `set-aside-replaced-data no`. A replica then
//! loads no snapshot of its master, since memory need not hold two datasets. Any other node goes on, and keeps the files
//! that it replaces meanwhile.
//!
//! [`Engine::give_up_data`]: redoubt_engine::Engine::give_up_data

mod dataset;
mod ends;
mod files;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use dataset::{Job, Place};
pub use ends::{End, keep_end, kept_ends};
pub(crate) use files::replace_snapshot;
pub use files::{is_newer, keep_files};
use parking_lot::{Condvar, Mutex};
use redoubt_engine::config::Config;
use redoubt_engine::facts::{AsideFigures, FileMode};
use redoubt_engine::load::Loading;
use redoubt_engine::snapshot::Replaced;
use redoubt_wire::warning;

use super::damage;
use super::healing::set_damaged_files_aside;
use super::save::write_options;
use super::snapshot_point::call_off_save;
use crate::fault::Vital;
use crate::shared::{Core, Shared};

/// The interval at which data that wait look for room, and at which INFO learns that a file was deleted.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The most looks between two attempts on a disk that has room, and fails all the same.
const MOST_LOOKS: u32 = 32;

/// The driver's state for data that are being set aside, and its record of its own files.
#[derive(Debug, Default)]
pub struct Aside {
    queue: Arc<Queue>,
    known: Mutex<files::Known>,
    /// The node, whose directives may end a wait for room.
    node: OnceLock<Weak<Shared>>,
    /// The id of the history that only the files still hold, after the data in memory were dropped for a snapshot that
    /// was not loaded to its end.
    pub(crate) only_in_files: Mutex<Option<String>>,
    /// The size of the master's snapshot that is being loaded, in bytes. The node needs as much room for its next file.
    pub(crate) incoming_bytes: AtomicU64,
    /// The node has started with `appendonly` off in its configuration (`newest.rs`).
    pub(crate) file_is_undeclared: AtomicBool,
}

/// The queue of datasets to set aside. They are written one after the other, in the order in which they were given up.
#[derive(Debug, Default)]
struct Queue {
    counts: Mutex<Counts>,
    advanced: Condvar,
}

#[derive(Debug, Default)]
struct Counts {
    begun: u64,
    done: u64,
    /// The dataset whose turn it is could not be written, and waits.
    waits: bool,
    /// The files that the node had when it gave up this many datasets will be kept.
    kept_files_of: u64,
    /// The number of datasets given up so far, when the last one was given up that the append-only file lacks.
    last_in_memory_only: u64,
}

impl Queue {
    /// Blocks until `done` datasets have been dealt with.
    fn wait_for(&self, done: u64) {
        let mut counts = self.counts.lock();
        self.advanced.wait_while(&mut counts, |counts| counts.done < done);
    }

    fn begin_to_wait(&self, figures: &Mutex<AsideFigures>) {
        let mut counts = self.counts.lock();
        (counts.waits, figures.lock().failed) = (true, true);
        self.advanced.notify_all();
    }

    fn advance(&self, figures: &Mutex<AsideFigures>, succeeded: bool) {
        let mut counts = self.counts.lock();
        (counts.done, counts.waits) = (counts.done + 1, false);
        let mut figures = figures.lock();
        (figures.in_progress, figures.failed) = (counts.done < counts.begun, !succeeded);
        self.advanced.notify_all();
    }
}

impl Aside {
    /// Lets data that wait for room see the directives of `node`.
    pub(crate) fn attach(node: &Arc<Shared>) {
        node.aside.node.get_or_init(|| Arc::downgrade(node));
    }

    /// Whether data that are yet to be set aside may be in no file.
    pub fn holds_only_copy(&self) -> bool {
        let counts = self.queue.counts.lock();
        counts.done < counts.last_in_memory_only
    }

    /// Blocks until all data that were given up so far are dealt with, which returns `true`, or some wait for room.
    pub fn wait(&self) -> bool {
        let mut counts = self.queue.counts.lock();
        let begun = counts.begun;
        self.queue.advanced.wait_while(&mut counts, |counts| counts.done < begun && !counts.waits);
        counts.done >= begun
    }
}

/// The reason why this node does not set data aside, if it does not.
pub(crate) fn why_off(config: &Config) -> Option<&'static str> {
    if !config.set_aside_replaced_data {
        Some("set-aside-replaced-data is no")
    } else if config.rdb_del_sync_files {
        Some("rdb-del-sync-files is yes")
    } else {
        (config.save.is_empty() && !config.appendonly).then_some("persistence is off")
    }
}

/// Writes data that the engine has given up to disk, in a thread of their own, which frees them as well.
pub(crate) fn set_aside(shared: &Shared, core: &mut Core, data: Box<Replaced>) {
    // Call off a snapshot in progress: it has lost the keys that it had not reached.
    call_off_save(core);
    let config = &core.engine.settings.config;
    let figures = core.engine.figures.facts.persistence.aside.clone();
    let what = format!("{} keys and {} libraries of functions", data.keyspace.len(), data.libraries.len());
    if let Some(why) = why_off(config) {
        warning!(
            "This node gives up {what}, which may exist nowhere else. They are not set aside, since {why}."
        );
        let Replaced { keyspace, .. } = *data;
        return core.engine.free_keyspace(keyspace);
    }
    let mut reserve = shared.aside.incoming_bytes.load(Ordering::Relaxed);
    if !figures.lock().files.is_empty() {
        // A master that has lost its data sends little, and its data may grow again. Copies must not take their room.
        reserve = reserve.max(2 * (core.engine.driver.memory_used)() as u64);
    }
    let file = &core.engine.figures.facts.persistence.file;
    let is_in_file = file.mode == FileMode::On && file.figures.error.load(Ordering::Relaxed) == 0;
    let job = Job { data, place: Place::of(config), options: write_options(core), reserve };
    warning!(
        "This node gives up {what}, which may exist nowhere else. Setting them aside as {}",
        job.place.newest().display()
    );
    let earlier = {
        let mut counts = shared.aside.queue.counts.lock();
        let mut figures = figures.lock();
        (figures.in_progress, figures.failed) = (true, counts.waits);
        counts.begun += 1;
        if !is_in_file {
            counts.last_in_memory_only = counts.begun;
        }
        counts.begun - 1
    };
    let (queue, of_thread) = (shared.aside.queue.clone(), figures.clone());
    let node = shared.aside.node.get().cloned().unwrap_or_default();
    let started = std::thread::Builder::new().name("aside".into()).spawn(move || {
        // A panic in this thread must end the process, since every save would wait for it for ever.
        let _vital = Vital::new("setting data aside");
        queue.wait_for(earlier);
        let written = job.write().map_or_else(
            |error| {
                warning!(
                    "The {what} cannot be set aside yet: {error}. They stay in memory until there is room in {}, and this node loads no snapshot of a master meanwhile. To give them up, send CONFIG SET set-aside-replaced-data no.",
                    job.place.dir.display()
                );
                queue.begin_to_wait(&of_thread);
                write_when_possible(&job, &node)
            },
            Some,
        );
        match written {
            Some(bytes) => warning!(
                "The replaced data are in {} ({bytes} bytes). To look at them, start a spare node from a copy of that snapshot. Delete it if you do not need it.",
                job.place.newest().display()
            ),
            None => warning!("The {what} are not set aside, since the directives no longer ask for that."),
        }
        // Free the data first: a load that waits for them is about to need their memory.
        drop(job.data);
        job.place.show(&of_thread);
        queue.advance(&of_thread, written.is_some());
    });
    if let Err(error) = started {
        warning!(
            "The data could not be set aside, so the node's files will be kept: no thread can be started: {error}"
        );
        shared.aside.disown_files();
        shared.aside.queue.advance(&figures, false);
    }
}

/// Repeats a job that has failed, and returns the size of its file. `None` if the node no longer wants it.
fn write_when_possible(job: &Job, node: &Weak<Shared>) -> Option<u64> {
    let (bytes, mut looks) = (job.size(), 1);
    loop {
        for _ in 0..looks {
            std::thread::sleep(LOOK_EVERY);
            if why_off(&node.upgrade()?.visit().engine.settings.config).is_some() {
                return None;
            }
        }
        if job.room() >= bytes {
            match job.write() {
                Ok(bytes) => return Some(bytes),
                Err(_) => looks = MOST_LOOKS.min(2 * looks),
            }
        }
    }
}

/// Blocks until data that were given up are on disk or wait for room, and damaged files are out of the way. If the files
/// hold a dataset that no other file has, they will be kept.
pub(crate) fn prepare_to_replace_files(shared: &Shared) {
    set_damaged_files_aside(shared);
    damage::trim(shared);
    if !shared.aside.wait() {
        let mut counts = shared.aside.queue.counts.lock();
        // Only the files from before the data were given up have them.
        if counts.kept_files_of < counts.begun {
            counts.kept_files_of = counts.begun;
            shared.aside.disown_files();
        }
    }
    let core = shared.lock();
    // A replica that was promoted after a failed load would save almost nothing over its files, so keep them.
    if core.engine.dataset.loading == Loading::No && shared.aside.only_in_files.lock().take().is_some() {
        shared.aside.disown_files();
    }
}

/// Makes INFO show the files that earlier runs have set aside.
pub(crate) fn find_aside(shared: &Shared) {
    let (figures, place) = {
        let engine = &shared.lock().engine;
        (engine.figures.facts.persistence.aside.clone(), Place::of(&engine.settings.config))
    };
    place.show(&figures);
}
