//! Large values and whole databases on their way to the thread that frees them.
//!
//! Their memory is still allocated meanwhile. `maxmemory` must not count it, or the commands that come during that time
//! would evict keys for nothing. So a receipt follows each of them, and subtracts it from the pending count when the
//! receipt is dropped after it.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use super::Keyspace;
use super::database::Database;
use super::object::{Kind, Object};

/// The number of a value's parts that are sampled to estimate its size.
pub const SIZE_SAMPLES: usize = 5;
/// The number of scan steps that are sampled to estimate the size of a database's keys.
const SCAN_SAMPLES: usize = 16;

/// An item that is freed outside of the engine's lock, since freeing it takes long. A list of items is dropped in
/// order.
#[derive(Debug)]
pub enum Trash {
    /// A large value.
    Object(Object),
    /// A whole database.
    Database(Box<Database>),
    /// An item from outside the keyspace, and how many objects it counts as.
    Other(usize, Box<dyn std::any::Any + Send>),
    /// A marker behind each item in the list. When it is dropped, that item is counted as freed.
    Receipt(Receipt),
}

/// The progress of background freeing.
#[derive(Debug, Default)]
pub struct Freeing {
    pending_objects: AtomicUsize,
    pending_bytes: AtomicUsize,
    pending_guesses: AtomicUsize,
    freed_objects: AtomicUsize,
}

impl Freeing {
    /// The number of objects that wait to be freed.
    pub fn pending_objects(&self) -> usize {
        self.pending_objects.load(Relaxed)
    }

    /// The estimated bytes of the objects that wait to be freed.
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes.load(Relaxed)
    }

    /// Whether the estimate of pending bytes rests on samples, which a value of uneven size can make wrong by any
    /// amount.
    pub fn is_guessed(&self) -> bool {
        self.pending_guesses.load(Relaxed) > 0
    }

    /// The number of objects freed in the background since the start or the last reset.
    pub fn freed_objects(&self) -> usize {
        self.freed_objects.load(Relaxed)
    }

    /// Resets the statistics, for CONFIG RESETSTAT.
    pub fn reset(&self) {
        self.freed_objects.store(0, Relaxed);
    }
}

/// A marker that counts objects as freed when it is dropped.
#[derive(Debug)]
pub struct Receipt {
    objects: usize,
    bytes: usize,
    is_guess: bool,
    freeing: Arc<Freeing>,
}

impl Drop for Receipt {
    fn drop(&mut self) {
        // Flush the memory counters: this thread may sleep next, with its last frees not counted yet.
        redoubt_values::memory::flush();
        self.freeing.freed_objects.fetch_add(self.objects, Relaxed);
        self.freeing.pending_objects.fetch_sub(self.objects, Relaxed);
        self.freeing.pending_bytes.fetch_sub(self.bytes, Relaxed);
        self.freeing.pending_guesses.fetch_sub(self.is_guess.into(), Relaxed);
    }
}

/// The items to be freed in the background that the driver has not taken yet.
#[derive(Debug, Default)]
pub(super) struct Bin {
    items: Vec<Trash>,
    freeing: Arc<Freeing>,
}

impl Bin {
    pub(super) fn push(&mut self, trash: Trash) {
        let (objects, bytes) = match &trash {
            Trash::Object(object) => (1, object.memory_usage(SIZE_SAMPLES)),
            Trash::Database(keys) => (keys.len(), estimate_bytes(keys)),
            Trash::Other(objects, _) => (*objects, 0),
            // Discard a `Receipt` that comes from another `Bin`: its item gets a new one in this `Bin`.
            Trash::Receipt(_) => return,
        };
        self.push_counted(trash, objects, bytes);
    }

    pub(super) fn push_counted(&mut self, trash: Trash, objects: usize, bytes: usize) {
        self.freeing.pending_objects.fetch_add(objects, Relaxed);
        self.freeing.pending_bytes.fetch_add(bytes, Relaxed);
        let is_guess = !matches!(&trash, Trash::Object(object) if object.kind() == Kind::String);
        self.freeing.pending_guesses.fetch_add(is_guess.into(), Relaxed);
        let receipt = Receipt { objects, bytes, is_guess, freeing: self.freeing.clone() };
        self.items.extend([trash, Trash::Receipt(receipt)]);
    }

    /// Takes over the items that `other` holds for freeing.
    pub(super) fn append(&mut self, other: Bin) {
        other.items.into_iter().for_each(|trash| self.push(trash));
    }
}

fn estimate_bytes(keys: &Database) -> usize {
    let (mut cursor, mut objects, mut bytes) = (0, 0, 0);
    for _ in 0..SCAN_SAMPLES {
        cursor = keys.scan(cursor, |object| {
            objects += 1;
            bytes += object.memory_usage(SIZE_SAMPLES);
        });
        if cursor == 0 {
            break;
        }
    }
    bytes / objects.max(1) * keys.len()
}

impl Keyspace {
    /// Queues an item to be freed outside of the lock, counting it as `objects` objects.
    pub fn free_later(&mut self, objects: usize, what: impl Send + 'static) {
        self.trash.push(Trash::Other(objects, Box::new(what)));
    }

    /// Takes the items that wait to be freed outside of the lock.
    pub fn take_trash(&mut self) -> Vec<Trash> {
        std::mem::take(&mut self.trash.items)
    }

    /// The progress of background freeing: how much is still to be freed.
    pub fn freeing(&self) -> &Freeing {
        &self.trash.freeing
    }
}
