//! Snapshots without fork: a cut of the keyspace at one instant.
//!
//! From the cut on, a walker visits every object in scan order in short turns, and the door
//! emits an object that the walker has not reached yet before it lets it change. Whether an
//! object still has to be emitted is a function of two things only:
//!
//! - its place: an object whose scan position lies before the walker's has been visited;
//! - its mark: set on an object ahead of the walker that was emitted early, or that was
//!   inserted after the cut. The walker passes over a marked object and clears its mark.
//!
//! The position of a key depends on its hash alone, so neither rehashing nor RENAME can lose
//! or double a key. A database carries its place in the cut with it, so SWAPDB needs no care;
//! FLUSHALL hands the unvisited table over to the cut as an orphan. No mark is left behind at
//! the end; an aborted cut therefore goes on walking, without emitting, until all are cleared.

use super::database::Database;
use super::object::Object;
use super::trash::SIZE_SAMPLES;
use super::{Keyspace, LARGE_VALUE_BYTES};

/// Receives the objects of a cut, each exactly once, in no particular order.
///
/// It is called under the engine's lock: it copies small values and shares the root of
/// large ones, and leaves all else for later.
pub trait SnapshotSink: Send {
    /// `object` belongs to the snapshot, in database `db`.
    fn emit(&mut self, db: usize, object: &Object);
}

/// A database's place in the cut: what lies at `from` or beyond is still to be visited.
#[derive(Clone, Copy, Debug)]
pub struct DbWalk {
    /// The number the database had at the cut.
    pub db: usize,
    /// The walker's scan position in it.
    pub from: u64,
}

impl DbWalk {
    fn ahead(&self, position: u64) -> bool {
        position >= self.from
    }
}

/// What a flush took out of a database before the walker was through with it.
#[derive(Debug)]
pub struct Orphan {
    /// What was in the database.
    pub keys: Database,
    /// How far the walker had come.
    pub walk: DbWalk,
}

/// A cut in progress. `sink` is absent once it was aborted.
pub struct Walk {
    sink: Option<Box<dyn SnapshotSink>>,
    pub(super) orphans: Vec<Orphan>,
    /// An estimate of what the sink keeps of objects that have changed since the walker's last step.
    pub(super) held_bytes: usize,
}

impl std::fmt::Debug for Walk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cut")
            .field("aborted", &self.sink.is_none())
            .field("orphans", &self.orphans.len())
            .finish()
    }
}

impl Keyspace {
    /// Takes all keys out, to be read elsewhere. A cut in progress goes on without those that it has not reached, so it has to be
    /// called off.
    pub fn take_all(&mut self) -> Keyspace {
        let mut taken = self.empty_like();
        std::mem::swap(&mut self.dbs, &mut taken.dbs);
        taken
    }
}

impl Walk {
    /// A cut whose objects go to `sink`.
    pub fn new(sink: Box<dyn SnapshotSink>) -> Self {
        Walk { sink: Some(sink), orphans: Vec::new(), held_bytes: 0 }
    }

    /// Nothing is emitted from now on.
    pub fn abort(&mut self) {
        self.sink = None;
    }

    /// Gives the sink back at the end; `None` if the cut was aborted.
    pub fn into_sink(self) -> Option<Box<dyn SnapshotSink>> {
        self.sink
    }

    /// `object`, at `position` in scan order, is about to change, or it `leaves`.
    pub(super) fn before_change(
        &mut self,
        place: Option<DbWalk>,
        position: u64,
        object: &mut Object,
        leaves: bool,
    ) {
        if let Some(place) = place
            && place.ahead(position)
            && !object.mark()
        {
            self.emit(place.db, object);
            object.set_mark(true);
            self.held_bytes += match object.memory_usage(SIZE_SAMPLES) {
                // A copy lies in a buffer that grows by doubling.
                bytes @ ..LARGE_VALUE_BYTES => 2 * bytes,
                bytes if leaves => bytes,
                // All but the changed chunk stays shared.
                _ => LARGE_VALUE_BYTES,
            };
        }
    }

    /// Whether an object inserted now at `position` has to carry the mark.
    pub(super) fn marks_insert(place: Option<DbWalk>, position: u64) -> bool {
        place.is_some_and(|p| p.ahead(position))
    }

    /// Visits one range of `keys` from the walker's place on. Returns the objects visited and
    /// whether the database is done.
    pub(super) fn walk(&mut self, keys: &mut Database, place: &mut DbWalk) -> (usize, bool) {
        // The walker goes on when the sink is being emptied.
        self.held_bytes = 0;
        let mut visited = 0;
        let next = keys.walk(place.from, |object| {
            visited += 1;
            if object.mark() {
                object.set_mark(false);
            } else {
                self.emit(place.db, object);
            }
        });
        if let Some(next) = next {
            place.from = next;
        }
        (visited, next.is_none())
    }

    fn emit(&mut self, db: usize, object: &Object) {
        if let Some(sink) = &mut self.sink {
            sink.emit(db, object);
        }
    }
}
