//! Loads a master's snapshot: a thread that writes it to a file or parses it as it arrives, and puts its keys into the
//! engine.
//!
//! The task that reads the socket passes the payload's parts on without waiting, and stops reading while too much of it
//! is pending here. The old dataset is removed when nothing but the new one itself can be wrong any more: for a payload
//! that is parsed as it arrives that is when its beginning was checked, and for one that goes through a file when the
//! file is on disk. A file from Redis or Valkey is read once before that, since it may have types that this node lacks.
//! From then on until the thread ends, `loading` keeps clients away. If the snapshot may lack changes that the old
//! dataset has, that is set aside (`persistence/aside.rs`).

use std::fs::File;
use std::io::{self, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redoubt_engine::config::DisklessLoad;
use redoubt_engine::load::Loading;
use redoubt_persist::rdb::{Header, Item, RdbError, RdbLoader, RdbReader, Step};
use redoubt_replication::role::Input;
use redoubt_wire::{notice, warning};
use tokio::task::JoinHandle;

use super::link::saves_to_end;
use crate::pace::Cancel;
use crate::persistence::aside::{self, replace_snapshot};
use crate::persistence::load::{LoadFigures, header_of, load_items, read_options};
use crate::persistence::save::rdb_file;
use crate::persistence::snapshot_point::call_off_save;
use crate::shared::{Core, Shared};

/// The number of pending payload bytes above which the socket is not read.
const PENDING_BYTES: usize = 4 << 20;
/// The interval for checking whether a cancelled save is over, or the old data are set aside.
const POLL: Duration = Duration::from_millis(10);

/// The handle to the thread that loads a master's snapshot.
#[derive(Debug)]
pub(super) struct Loader {
    parts: Option<Sender<Part>>,
    pending: Arc<AtomicUsize>,
    cancel: Arc<Cancel>,
    thread: JoinHandle<()>,
}

#[derive(Debug)]
enum Part {
    Bytes(Vec<u8>),
    End,
}

/// How a payload replaces the dataset.
#[derive(Clone, Copy, Debug, Default)]
struct Plan {
    /// The payload is parsed as it arrives.
    direct: bool,
    /// The old dataset stays until the new one is complete.
    swaps: bool,
    /// The payload is not known to contain all changes of the old dataset.
    gives_up: bool,
    /// The payload may have values that this node does not hold, and there are data to lose.
    checks_first: bool,
}

/// The reason why a master's snapshot was not loaded.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error("{0}")]
    Rdb(#[from] RdbError),
    #[error("{0} This node keeps the data that it has.")]
    Refused(RdbError),
    #[error("{doing} {path}: {source}", path = .path.display())]
    File { doing: &'static str, path: PathBuf, source: io::Error },
    /// The link to the master was lost before the payload ended.
    #[error("the link to the master was lost")]
    Lost,
    /// The payload is complete, and nobody waits for it any more.
    #[error("this node ends, or does not follow that master any more")]
    Unwanted,
    #[error("no thread can be started: {0}")]
    Thread(io::Error),
    /// The load panicked, which is logged. A panic under the engine's lock ends the process.
    #[error("a fault of this program")]
    Fault,
}

/// Checks the first bytes of a payload, before anything is given up for it. `None` if they are too few to tell.
///
/// # Errors
/// The payload is not an RDB, or its first record cannot be read.
pub(super) fn check_beginning(core: &Core, bytes: &[u8]) -> Option<Result<(), RdbError>> {
    let mut reader = RdbReader::new(&read_options(core));
    reader.feed(bytes.to_vec());
    match reader.next() {
        Err(error) => Some(Err(error)),
        Ok(_) => (reader.version() > 0).then_some(Ok(())),
    }
}

/// The number of bytes of a payload in which its first database is searched for. Only aux fields and functions come
/// before it.
const FIRST_DATABASE_BYTES: usize = 4 << 20;

/// The keys that the beginning of a payload announces for its first database, and those that this node has up to that database.
/// `None` while more bytes are needed; equal numbers if the payload does not tell.
pub(super) fn compare_sizes(core: &Core, bytes: &[u8]) -> Option<(u64, u64)> {
    let keyspace = core.engine.keyspace();
    let mut reader = RdbReader::new(&read_options(core));
    reader.feed(bytes.to_vec());
    let mut db = 0;
    loop {
        match reader.next() {
            Ok(Step::NeedMore) if bytes.len() < FIRST_DATABASE_BYTES => return None,
            Ok(Step::Item(
                Item::Aux { .. } | Item::Function(_) | Item::ModuleAux { .. } | Item::SlotImport { .. },
            )) => {}
            Ok(Step::Item(Item::SelectDb(selected))) => db = selected as usize,
            Ok(Step::Item(Item::ResizeDb { keys, .. })) => {
                let own = (0..keyspace.databases().min(db + 1)).map(|db| keyspace.table(db).len() as u64);
                return Some((keys, own.sum()));
            }
            Ok(Step::Item(Item::End(_))) => return Some((0, keyspace.len() as u64)),
            _ => return Some((0, 0)),
        }
    }
}

impl Loader {
    /// Starts loading a payload. One of the `same_history` is a later state of the dataset.
    pub(super) fn start(shared: &Arc<Shared>, core: &mut Core, same_history: bool) -> Loader {
        let plan = Plan {
            direct: core.engine.loads_diskless(),
            swaps: core.engine.settings.config.repl_diskless_load == DisklessLoad::SwapDb,
            gives_up: core.engine.replication.gives_up_history(),
            checks_first: !core.engine.replication.is_master_introduced()
                && (!core.engine.keyspace().is_empty()
                    || core.engine.scripts.library_sources().next().is_some()),
        };
        if plan.direct {
            call_off_save(core);
            if plan.gives_up && !plan.swaps {
                // The old dataset has no keys to set aside, but it may have functions.
                core.engine.give_up_data();
            }
            core.engine.begin_loading(true, same_history);
        }
        let (sender, receiver) = channel();
        let pending = Arc::new(AtomicUsize::new(0));
        let source = Source {
            parts: receiver,
            pending: pending.clone(),
            shared: shared.clone(),
            rest: Vec::new(),
            at: 0,
            ended: false,
        };
        let cancel = Arc::new(Cancel::default());
        let (shared, order) = (shared.clone(), cancel.clone());
        let thread = tokio::task::spawn_blocking(move || {
            conclude(&shared, plan, || load(&shared, plan, source, &order));
        });
        Loader { parts: Some(sender), pending, cancel, thread }
    }

    /// Passes a part of the payload to the thread.
    pub(super) fn push(&self, bytes: Vec<u8>) {
        self.pending.fetch_add(bytes.len(), Ordering::Relaxed);
        self.send(Part::Bytes(bytes));
    }

    /// Tells the thread that the payload is complete.
    pub(super) fn end(&self) {
        self.send(Part::End);
    }

    fn send(&self, part: Part) {
        if let Some(parts) = &self.parts {
            // Ignore a failed send: a thread that has failed reports that itself.
            let _ = parts.send(part);
        }
    }

    /// Whether more of the payload may come.
    pub(super) fn has_room(&self) -> bool {
        self.pending.load(Ordering::Relaxed) < PENDING_BYTES
    }

    /// Abandons an incomplete payload, and waits for the thread to end.
    pub(super) async fn abandon(mut self) {
        self.parts = None;
        self.cancel.order();
        if let Err(fault) = self.thread.await {
            std::panic::resume_unwind(fault.into_panic());
        }
    }
}

/// The payload as the thread reads it.
struct Source {
    parts: Receiver<Part>,
    pending: Arc<AtomicUsize>,
    shared: Arc<Shared>,
    rest: Vec<u8>,
    at: usize,
    ended: bool,
}

impl Source {
    /// The next part of the payload; `None` at the end.
    fn next(&mut self) -> Result<Option<Vec<u8>>, LoadError> {
        if self.ended {
            return Ok(None);
        }
        match self.parts.recv() {
            Ok(Part::Bytes(bytes)) => {
                self.shared.aside.incoming_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                let before = self.pending.fetch_sub(bytes.len(), Ordering::Relaxed);
                if before >= PENDING_BYTES && before - bytes.len() < PENDING_BYTES {
                    self.shared.replication.notify_one();
                }
                Ok(Some(bytes))
            }
            Ok(Part::End) => {
                self.ended = true;
                Ok(None)
            }
            Err(_) => Err(LoadError::Lost),
        }
    }
}

impl Read for Source {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.at == self.rest.len() {
            match self.next().map_err(io::Error::other)? {
                Some(part) => (self.rest, self.at) = (part, 0),
                None => return Ok(0),
            }
        }
        let n = into.len().min(self.rest.len() - self.at);
        into[..n].copy_from_slice(&self.rest[self.at..self.at + n]);
        self.at += n;
        Ok(n)
    }
}

fn load(shared: &Shared, plan: Plan, source: Source, cancel: &Cancel) -> Result<LoadFigures, LoadError> {
    let (options, target, discard) = {
        let core = shared.lock();
        let config = &core.engine.settings.config;
        (read_options(&core), rdb_file(config), config.rdb_del_sync_files && config.save.is_empty())
    };
    let only_in_files = shared.aside.only_in_files.lock().clone();
    let load_items = |loader| -> Result<LoadFigures, RdbError> {
        let figures = load_items(shared, loader, false, cancel)?;
        if only_in_files.is_some() && only_in_files != figures.repl_id {
            shared.aside.disown_files();
        }
        Ok(figures)
    };
    if plan.direct {
        return Ok(load_items(RdbLoader::spawn(source, 0, &options).map_err(LoadError::Thread)?)?);
    }
    let received = Received::new(source, target.parent().unwrap_or(Path::new(".")))?;
    if plan.checks_first || header_of(&received.path).is_some_and(Header::is_later) {
        for batch in RdbLoader::open(&received.path, &options)? {
            batch.map_err(LoadError::Refused)?;
            if cancel.is_ordered() {
                return Err(LoadError::Unwanted);
            }
        }
    }
    give_up_the_old(shared, plan, cancel)?;
    // Wait until the old data are set aside and freed, so that memory is never needed for both datasets.
    while !shared.aside.wait() {
        if is_unwanted(&shared.lock(), cancel) {
            return Err(LoadError::Unwanted);
        }
        std::thread::sleep(POLL);
    }
    let figures = load_items(RdbLoader::open(&received.path, &options)?)?;
    let file = target.display();
    if let Err(error) = replace_snapshot(shared, &target, || std::fs::rename(&received.path, &target)) {
        // The dataset is loaded despite the failed rename, and counts as one that no file holds.
        warning!(
            "Failed trying to rename the temp DB into {file} in MASTER <-> REPLICA synchronization: {error}"
        );
    } else if discard {
        notice!(
            "Removing the RDB file {file} obtained from the master. This replica has persistence disabled"
        );
        let _ = std::fs::remove_file(&target);
    } else if aside::why_off(&shared.lock().engine.settings.config).is_none() {
        // Record that the file holds this history: the link may have been lost meanwhile, and then the memory is
        // emptied again.
        shared.aside.only_in_files.lock().clone_from(&figures.repl_id);
    }
    Ok(figures)
}

/// Whether nobody waits for the snapshot that was received any more.
fn is_unwanted(core: &Core, cancel: &Cancel) -> bool {
    let awaited = core.engine.replication.link().is_some_and(|link| link.is_loading());
    !awaited || cancel.is_ordered() || saves_to_end(core)
}

/// Removes the old dataset, once the new one is in a file.
fn give_up_the_old(shared: &Shared, plan: Plan, cancel: &Cancel) -> Result<(), LoadError> {
    loop {
        let mut core = shared.lock();
        if is_unwanted(&core, cancel) {
            return Err(LoadError::Unwanted);
        }
        // A save of the old dataset must not replace the file of the new one.
        if !call_off_save(&mut core) && core.engine.dataset.loading == Loading::No {
            let engine = &mut core.engine;
            if plan.gives_up {
                engine.give_up_data();
            } else if !engine.keyspace().is_empty() && aside::why_off(&engine.settings.config).is_none() {
                *shared.aside.only_in_files.lock() =
                    Some(engine.replication.feed.lineage().replid().to_string());
            }
            core.engine.begin_loading(false, false);
            let _ = shared.deliver(&mut core);
            return Ok(());
        }
        drop(core);
        std::thread::sleep(POLL);
    }
}

/// The file that a payload is written to. It replaces the RDB file only when it is loaded: one that cannot be loaded
/// would keep the node from starting again. Dropping this removes what is left of it.
struct Received {
    path: PathBuf,
    /// The open file, which is locked so that a node that is started in the same folder does not clear it as a dead
    /// node's leftover.
    _locked: Option<File>,
}

impl Drop for Received {
    fn drop(&mut self) {
        // Ignore errors: the file may have its final name by now, and there is nobody left to report to.
        let _ = std::fs::remove_file(&self.path);
    }
}

impl Received {
    /// Writes the payload to a file in `dir`.
    fn new(mut source: Source, dir: &Path) -> Result<Received, LoadError> {
        let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
        let path = dir.join(format!("temp-{seconds}.{}.rdb", std::process::id()));
        let mut received = Received { path, _locked: None };
        let failed = |doing: &'static str| {
            let path = received.path.clone();
            move |source| LoadError::File { doing, path, source }
        };
        let mut file = File::create(&received.path)
            .map_err(failed("Opening the temp file needed for MASTER <-> REPLICA synchronization"))?;
        // Ignore errors: the file system may not support locks.
        let _ = file.try_lock();
        while let Some(part) = source.next()? {
            file.write_all(&part).map_err(failed(
                "Write error or short write writing to the DB dump file needed for MASTER <-> REPLICA synchronization",
            ))?;
        }
        file.sync_all()
            .map_err(failed("Failed to sync the temp DB to disk in MASTER <-> REPLICA synchronization"))?;
        received._locked = Some(file);
        Ok(received)
    }
}

/// Runs the load, and always reports its outcome to the link, which would otherwise wait for ever.
fn conclude(shared: &Shared, plan: Plan, load: impl FnOnce() -> Result<LoadFigures, LoadError>) {
    // Catching a panic is safe: half-loaded data are removed by the link's next attempt, and nobody reads the engine
    // meanwhile.
    let result = catch_unwind(AssertUnwindSafe(load)).unwrap_or(Err(LoadError::Fault));
    finish(shared, plan, result);
}

/// Reports the outcome of loading its payload to the link.
fn finish(shared: &Shared, plan: Plan, result: Result<LoadFigures, LoadError>) {
    let mut core = shared.lock();
    let place = result.as_ref().ok().and_then(LoadFigures::place);
    let db = match result {
        Ok(figures) => Some(u32::try_from(figures.stream_db.unwrap_or(0)).unwrap_or(0)),
        Err(error) => {
            warning!("Failed trying to load the MASTER synchronization DB: {error}");
            None
        }
    };
    if db.is_some() && core.engine.replication.link().is_some_and(|link| link.is_loading()) {
        *shared.aside.only_in_files.lock() = None;
        if plan.gives_up && plan.swaps {
            core.engine.give_up_data();
        }
    }
    if core.engine.dataset.loading != Loading::No {
        core.engine.end_loading(db);
        if let Some(place) = place {
            core.engine.replication.recall_last_change((place.replid, place.offset), place.changed_at);
        }
    } else {
        // The load ended before any key was inserted.
        let now_ms = core.engine.monotonic_ms();
        core.engine.replication.handle(now_ms, Input::LoadFailed);
    }
    let _ = shared.deliver(&mut core);
    shared.aside.incoming_bytes.store(0, Ordering::Relaxed);
    shared.replication.notify_one();
}

#[cfg(test)]
mod tests {
    use redoubt_engine::config::Config;

    use super::*;
    use crate::persistence::leftovers::clear_snapshots;
    use crate::testing::Stage;

    #[tokio::test]
    async fn a_snapshot_that_is_being_loaded_is_not_cleared_by_a_node_that_starts() {
        let dir = tempfile::tempdir().expect("a folder");
        let config = Config { dir: dir.path().to_path_buf(), ..Config::default() };
        let (sender, parts) = channel();
        sender.send(Part::End).expect("there is a receiver");
        let shared = Stage::new(config.clone()).shared;
        let source = Source { parts, pending: Arc::default(), shared, rest: Vec::new(), at: 0, ended: false };
        let received = Received::new(source, dir.path()).expect("there is room");
        // A receiver in another container may have the same pid as ours.
        clear_snapshots(&config);
        assert!(received.path.exists());
    }
    #[tokio::test]
    async fn a_fault_while_a_snapshot_is_loaded_does_not_leave_the_link_loading() {
        let stage = Stage::new(Config::default());
        stage.run("SET old 1");
        // No real connection is made: the test plays the master.
        stage.run("REPLICAOF 127.0.0.1 1");
        {
            let mut core = stage.shared.lock();
            let replication = &mut core.engine.replication;
            while replication.poll_output(None).is_some() {}
            replication.handle(0, Input::Connected);
            let mut input: &[u8] = b"+PONG\r\n+OK\r\n+OK\r\n+OK\r\n+FULLRESYNC aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa 1\r\n$3\r\nabc";
            while replication.handle_master_bytes(0, &mut input).is_some() {}
            assert!(replication.link().is_some_and(|link| link.is_loading()));
            core.engine.begin_loading(false, false);
        }
        conclude(&stage.shared, Plan::default(), || panic!("in the midst of it"));
        let core = stage.shared.lock();
        assert_eq!(core.engine.dataset.loading, Loading::No);
        assert!(core.engine.replication.link().is_some_and(|link| !link.is_loading()));
        assert!(core.engine.replication.poll_timeout().is_some(), "it tries again");
    }
}
