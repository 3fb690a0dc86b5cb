//! Snapshots without fork: the keyspace as it was at one instant, the snapshot point.
//!
//! From the snapshot point on, a walker visits every object in scan order in short steps, and the access layer emits an
//! object that the walker has not reached yet before it lets it change. Whether an object still has to be emitted is a
//! function of two things only:
//!
//! - its position: an object whose scan position lies before the walker's has been visited;
//! - its mark: set on an object ahead of the walker that was emitted early, or that was inserted after the snapshot
//!   point. The walker skips a marked object and clears its mark.
//!
//! The position of a key depends on its hash alone, so neither rehashing nor RENAME can lose or double a key. A
//! database carries its position in the snapshot with it, so SWAPDB needs no care; FLUSHALL hands the unvisited table
//! over to the snapshot as an orphan. No mark is left behind at the end; an aborted snapshot therefore goes on walking,
//! without emitting, until all are cleared.

use super::database::Database;
use super::object::Object;
use super::trash::SIZE_SAMPLES;
use super::{Keyspace, LARGE_VALUE_BYTES};

/// Receives the objects of a snapshot, each exactly once, in no particular order.
///
/// The sink is called under the engine's lock: it copies small values and shares the root of large ones, and leaves all
/// other work for later.
pub trait SnapshotSink: Send {
    /// Adds `object` to the snapshot, in database `db`.
    fn emit(&mut self, db: usize, object: &Object);
}

/// A snapshot's progress in one database: objects at `from` or beyond are still to be visited.
#[derive(Clone, Copy, Debug)]
pub struct DbWalk {
    /// The number that the database had at the snapshot point.
    pub db: usize,
    /// The walker's scan position in the database.
    pub from: u64,
}

impl DbWalk {
    fn ahead(&self, position: u64) -> bool {
        position >= self.from
    }
}

/// The contents of a database that was flushed before the snapshot's walker had finished it.
#[derive(Debug)]
pub struct Orphan {
    /// The flushed keys.
    pub keys: Database,
    /// The snapshot walker's position at the time of the flush.
    pub walk: DbWalk,
}

/// A snapshot in progress. `sink` is absent once the snapshot was aborted.
pub struct Walk {
    sink: Option<Box<dyn SnapshotSink>>,
    pub(super) orphans: Vec<Orphan>,
    /// The estimated bytes that the snapshot's sink holds of objects that have changed since the walker's last step.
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
    /// Takes all keys out, to be read elsewhere. A snapshot in progress would miss those that it has not reached, so it
    /// has to be aborted.
    pub fn take_all(&mut self) -> Keyspace {
        let mut taken = self.empty_like();
        std::mem::swap(&mut self.dbs, &mut taken.dbs);
        taken
    }
}

impl Walk {
    /// Creates a snapshot whose objects go to `sink`.
    pub fn new(sink: Box<dyn SnapshotSink>) -> Self {
        Walk { sink: Some(sink), orphans: Vec::new(), held_bytes: 0 }
    }

    /// Aborts the snapshot: nothing is emitted from now on.
    pub fn abort(&mut self) {
        self.sink = None;
    }

    /// Returns the sink at the end of the snapshot; `None` if the snapshot was aborted.
    pub fn into_sink(self) -> Option<Box<dyn SnapshotSink>> {
        self.sink
    }

    /// Lets the snapshot handle `object`, at `position` in scan order, before it is changed, or removed if `leaves` is
    /// set.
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
                // The snapshot copies a small value into a buffer that grows by doubling.
                bytes @ ..LARGE_VALUE_BYTES => 2 * bytes,
                bytes if leaves => bytes,
                // A large value stays shared with the snapshot, except for the changed chunk.
                _ => LARGE_VALUE_BYTES,
            };
        }
    }

    /// Whether an object inserted now at `position` has to carry the snapshot mark.
    pub(super) fn marks_insert(place: Option<DbWalk>, position: u64) -> bool {
        place.is_some_and(|p| p.ahead(position))
    }

    /// Visits one range of `keys` from the walker's position on. Returns the number of objects visited and whether the
    /// database is done.
    pub(super) fn walk(&mut self, keys: &mut Database, place: &mut DbWalk) -> (usize, bool) {
        // The walker only advances while the sink is being drained, so reset the estimate of the bytes that it holds.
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
