//! A member's records in memory, the reply that returns them, and the thread that keeps their file.
//!
//! Only that thread touches the disk, and never while it has the lock. So a disk that is slow, full or read-only holds
//! up nothing but the file.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redoubt_wire::resp::reply::Reply;
use redoubt_wire::{notice, warning};

use crate::file::{Earlier, HistoryFile};
use crate::records::Records;
use crate::{Event, Record};

/// The file is synced this long after the last record, so that the writes of a failover have the disk to themselves.
const SYNC_DELAY: Duration = Duration::from_secs(2);
/// The pause after a failed write doubles from the first of these to the second, which is also an idle thread's.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// How long a member that ends waits for a disk that hangs.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// A handle to a member's records. The default one has no file.
#[derive(Clone, Debug, Default)]
pub struct Journal(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    records: Records,
    /// The records that the file lacks.
    unwritten: Records,
    wants_file: bool,
    /// Why the records are in memory only, if they are.
    unsaved: Option<String>,
    has_thread: bool,
    is_stopping: bool,
}

/// Unix time in ms.
pub fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}

impl Journal {
    /// Records that the member starts, and begins to read the file `<beside>.history`. That file is written if it
    /// exists, if the member `wants_file`, or after [`Journal::want_file`].
    pub fn open(beside: &Path, wants_file: bool) -> Journal {
        let mut path = beside.as_os_str().to_owned();
        path.push(".history");
        let (journal, started_ms) = (Journal::default(), unix_ms());
        *journal.lock() = State { wants_file, has_thread: true, ..State::default() };
        let keeper = journal.clone();
        let thread = std::thread::Builder::new().name("history".into()).spawn(move || {
            keeper.keep_file(&PathBuf::from(path), started_ms);
            keeper.lock().has_thread = false;
            keeper.0.changed.notify_all();
        });
        if let Err(error) = thread {
            journal.begin(Earlier::default(), started_ms);
            journal.fail(format!("Can't start the thread that writes the history: {error}"));
            journal.lock().has_thread = false;
        }
        journal
    }

    /// Has the records written to the file from now on.
    pub fn want_file(&self) {
        if !std::mem::replace(&mut self.lock().wants_file, true) {
            self.0.changed.notify_all();
        }
    }

    /// Records an event that has just ended.
    pub fn add(&self, event: Event) {
        self.add_at(unix_ms(), event);
    }

    /// Like [`Journal::add`], for a caller that reads no clock.
    pub fn add_at(&self, unix_ms: u64, event: Event) {
        let (record, mut state) = (Record::new(unix_ms, event), self.lock());
        state.unwritten.push(record.clone());
        state.records.push(record);
        self.0.changed.notify_all();
    }

    /// The result of `pick` for the latest record for which it has one.
    pub fn latest<T>(&self, pick: impl FnMut(&Record) -> Option<T>) -> Option<T> {
        self.lock().records.as_slice().iter().rev().find_map(pick)
    }

    /// Records that the member ends cleanly, and waits until that is written or cannot be.
    pub fn stop(&self) {
        self.add(Event::Stop);
        let mut state = self.lock();
        state.is_stopping = true;
        self.0.changed.notify_all();
        drop(self.0.changed.wait_timeout_while(state, STOP_TIMEOUT, |state| state.has_thread));
    }

    /// Writes the reply of HISTORY and SENTINEL HISTORY. `unix_ms` is the member's time, by which a reader can tell a wrong clock.
    pub fn answer(&self, unix_ms: u64, reply: &mut Reply) {
        let state = self.lock();
        reply.map(3);
        reply.bulk(b"time-ms");
        reply.integer(unix_ms as i64);
        reply.bulk(b"unsaved");
        reply.bulk(state.unsaved.as_deref().unwrap_or_default().as_bytes());
        reply.bulk(b"records");
        reply.array(state.records.as_slice().len());
        state.records.as_slice().iter().for_each(|record| reply.bulk(record.line().as_bytes()));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts the records of earlier runs, and the start of this one, before those that were added meanwhile.
    fn begin(&self, earlier: Earlier, started_ms: u64) {
        let mut start = Records::default();
        let version = env!("CARGO_PKG_VERSION").to_owned();
        start.push(Record::new(started_ms, Event::Start { version, last_run: earlier.last_run }));
        let mut state = self.lock();
        state.unwritten.prepend(start.clone());
        state.records.prepend(start);
        state.records.prepend(earlier.records);
        state.wants_file |= earlier.has_file;
        if !state.wants_file {
            state.unsaved = Some("The node has no persistence, and no redoubt-sentinel watches it".into());
        }
    }

    fn fail(&self, why: String) {
        warning!("{why}. The history stays in memory, and will be lost at the next restart.");
        self.lock().unsaved = Some(why);
    }

    /// Reads the file, and then writes new records until the member stops.
    fn keep_file(&self, path: &Path, started_ms: u64) {
        let name = path.display();
        let (mut file, earlier) = match HistoryFile::load(path) {
            Ok(loaded) => loaded,
            Err(error) => {
                // A file that could not be read may hold records, so it is left as it is.
                self.begin(Earlier::default(), started_ms);
                return self
                    .fail(format!("Can't read {name}: {error}. Fix or remove it before the next start"));
            }
        };
        if earlier.damaged > 0 {
            notice!("{} lines of {name} are no records of this version, and are skipped", earlier.damaged);
        }
        self.begin(earlier, started_ms);
        let (mut pause, mut has_failed) = (LONGEST_PAUSE, false);
        loop {
            let has_news = |state: &State| state.wants_file && !state.unwritten.as_slice().is_empty();
            let is_idle = |state: &mut State| !state.is_stopping && (has_failed || !has_news(state));
            let waited = self.0.changed.wait_timeout_while(self.lock(), pause, is_idle);
            let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            let is_stopping = state.is_stopping;
            let work =
                has_news(&state).then(|| (std::mem::take(&mut state.unwritten), state.records.clone()));
            drop(state);
            if let Some((new, all)) = work {
                let result = file.save(new.as_slice(), all.as_slice());
                pause = match (&result, has_failed) {
                    (Ok(()), _) => SYNC_DELAY,
                    (Err(_), false) => FIRST_PAUSE,
                    (Err(_), true) => LONGEST_PAUSE.min(2 * pause),
                };
                let had_failed = std::mem::replace(&mut has_failed, result.is_err());
                match result {
                    Ok(()) => self.lock().unsaved = None,
                    Err(error) => {
                        self.lock().unwritten.prepend(new);
                        if !had_failed {
                            self.fail(format!("Can't write {name}: {error}. Check its rights and its disk"));
                        }
                    }
                }
            } else if !is_stopping {
                pause = LONGEST_PAUSE;
                if let Err(error) = file.sync() {
                    warning!("Can't sync {name}: {error}. A power cut may lose its last records.");
                }
            }
            if is_stopping {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LastRun;

    fn wait_until(journal: &Journal, holds: impl Fn(&State) -> bool) {
        let start = std::time::Instant::now();
        while !holds(&journal.lock()) {
            assert!(start.elapsed() < Duration::from_secs(60), "{journal:?}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Stops the journal, however slow the machine is, and returns how each run before a start had ended.
    fn stopped(journal: &Journal) -> Vec<LastRun> {
        journal.stop();
        wait_until(journal, |state| !state.has_thread);
        let of_start = |record: &Record| match record.event {
            Event::Start { last_run, .. } => Some(last_run),
            _ => None,
        };
        journal.lock().records.as_slice().iter().filter_map(of_start).collect()
    }

    #[test]
    fn a_start_tells_how_the_last_run_ended() {
        let folder = tempfile::tempdir().unwrap();
        let (beside, file) = (folder.path().join("a"), folder.path().join("a.history"));
        assert_eq!(stopped(&Journal::open(&beside, true)), [LastRun::Unknown]);
        // The file is there, so it is kept up without being asked for.
        assert_eq!(stopped(&Journal::open(&beside, false)), [LastRun::Unknown, LastRun::Clean]);
        let text = std::fs::read_to_string(&file).unwrap();
        let killed: String = text.split_inclusive('\n').take(3).collect();
        std::fs::write(&file, killed).unwrap();
        let all = [LastRun::Unknown, LastRun::Clean, LastRun::Unclean];
        assert_eq!(stopped(&Journal::open(&beside, true)), all);
    }

    #[test]
    fn no_file_is_made_until_one_is_wanted() {
        let folder = tempfile::tempdir().unwrap();
        let (beside, file) = (folder.path().join("a"), folder.path().join("a.history"));
        stopped(&Journal::open(&beside, false));
        assert!(!file.exists());
        let journal = Journal::open(&beside, false);
        wait_until(&journal, |state| state.unsaved.is_some());
        journal.want_file();
        wait_until(&journal, |state| state.unsaved.is_none());
        assert_eq!(std::fs::read_to_string(&file).unwrap().lines().count(), 1);
    }

    #[test]
    fn records_wait_in_memory_until_they_can_be_written() {
        let folder = tempfile::tempdir().unwrap();
        let missing = folder.path().join("missing");
        let journal = Journal::open(&missing.join("a"), true);
        journal.add(Event::Stall { duration_ms: 600 });
        wait_until(&journal, |state| state.unsaved.as_ref().is_some_and(|why| why.contains("a.history")));
        std::fs::create_dir(&missing).unwrap();
        stopped(&journal);
        assert_eq!(std::fs::read_to_string(missing.join("a.history")).unwrap().lines().count(), 3);
    }

    #[test]
    fn what_is_no_regular_file_is_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("a.history")).unwrap();
        let journal = Journal::open(&folder.path().join("a"), true);
        assert_eq!(stopped(&journal), [LastRun::Unknown]);
        assert!(journal.lock().unsaved.as_ref().is_some_and(|why| why.starts_with("Can't read")));
    }
}
