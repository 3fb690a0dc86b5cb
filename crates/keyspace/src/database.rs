//! One numbered database: its keys lie in one table, or in a cluster in one table for each hash slot.
//!
//! Callers ask the database and never see how many tables there are. That keeps loops over 16,384 tables out of every
//! path that a command, the expiry cycle, an eviction or a snapshot step takes, and makes operations on one slot
//! (listing its keys, counting them, emptying it) as cheap as they are for a table.
//!
//! # Hashes and scan order
//!
//! Where there are slots, the top bits of a key's hash are its slot, so that a hash alone finds a key's table. A table
//! reads the bits below. Positions in scan order (see [`super::table`]) have the slot in front as well:
//!
//! ```text
//!   hash      | slot, 14 bits | 50 bits that choose bucket and tag       |
//!   position  | slot, 14 bits | the same 50 bits backwards               |
//! ```
//!
//! So one number says how far a SCAN or a snapshot has come, whichever kind of database it goes through, and a slot is
//! one contiguous range of positions.
//!
//! # Hidden slots
//!
//! During a migration a node holds keys of slots that it does not own. Those slots are counted separately, so that
//! scans and samples skip them: clients do not see the keys, and neither expiry nor eviction removes them. Lookups and
//! a snapshot's walk find them.

use ahash::RandomState;
use rand::{Rng, RngExt};
use redoubt_values::bytes::hash_of;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};

use super::bit_tree::BitTree;
use super::blessed::Blessed;
use super::object::Object;
use super::schedules::Schedules;
use super::slot_counts::SlotCounts;
use super::slot_tables::SlotTables;
use super::table::{Hint, ObjectMut, Opened, Stats, Table};

/// The number of hash bits below the slot's bits.
const SLOT_SHIFT: u32 = 64 - 14;
const _: () = assert!(SLOT_COUNT == 1 << 14);

/// Whether a database keeps its keys in one table, or in one for each hash slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layout {
    /// Each database keeps all its keys in one table.
    #[default]
    Together,
    /// One table per hash slot, as a cluster node needs.
    BySlot,
}

impl Layout {
    /// A key's position in scan order, from its hash.
    #[inline]
    pub fn position(self, hash: u64) -> u64 {
        match self {
            Layout::Together => Table::position(hash),
            Layout::BySlot => hash >> SLOT_SHIFT << SLOT_SHIFT | Table::position(hash) >> 14,
        }
    }
}

/// The keys of one database.
#[derive(Debug)]
pub struct Database {
    tables: Tables,
    pub(super) schedules: Schedules,
    pub(super) blessed: Blessed,
    hasher: RandomState,
}

#[derive(Debug)]
enum Tables {
    One(Table),
    BySlot(Slots),
}

/// A database's keys, in one table for each hash slot.
#[derive(Debug)]
struct Slots {
    tables: SlotTables,
    counts: SlotCounts,
    hidden: Option<Box<Hidden>>,
    expiring: ExpiringSlots,
    /// The sum of [`Table::bucket_bytes`].
    bucket_bytes: usize,
}

/// Tracks the keys with an expiry in all slots, hidden ones included.
#[derive(Debug, Default)]
pub(super) struct ExpiringSlots {
    keys: usize,
    /// The slots that have keys with an expiry.
    slots: BitTree,
}

impl ExpiringSlots {
    /// Records that the `table` of `slot` has just gained or lost a key with an expiry.
    pub(super) fn count(&mut self, slot: usize, table: &Table, is_more: bool) {
        self.keys = if is_more { self.keys + 1 } else { self.keys - 1 };
        match (table.expiring(), is_more) {
            (0, _) => self.slots.remove(slot),
            (1, true) => self.slots.insert(slot),
            _ => {}
        }
    }
}

/// The slots that are hidden during a migration, and their key counts, which `Slots::counts` leaves out.
#[derive(Debug)]
struct Hidden {
    slots: SlotSet,
    counts: SlotCounts,
}

impl Database {
    /// An empty database. `hasher` decides where keys go; to resist flooding, its seeds must be secret.
    pub fn new(layout: Layout, hasher: RandomState) -> Self {
        let tables = match layout {
            Layout::Together => Tables::One(Table::new(hasher.clone())),
            Layout::BySlot => Tables::BySlot(Slots {
                tables: SlotTables::new(),
                counts: SlotCounts::new(),
                hidden: None,
                expiring: ExpiringSlots::default(),
                bucket_bytes: 0,
            }),
        };
        Database { tables, schedules: Schedules::new(&hasher), blessed: Blessed::new(&hasher), hasher }
    }

    /// The layout of the database's keys.
    #[inline]
    pub fn layout(&self) -> Layout {
        match self.tables {
            Tables::One(_) => Layout::Together,
            Tables::BySlot(_) => Layout::BySlot,
        }
    }

    /// The hash of a key, equal in all databases with the same layout and the same seeds.
    #[inline(always)]
    pub fn hash(&self, key: &[u8]) -> u64 {
        let hash = hash_of(&self.hasher, key);
        match self.tables {
            Tables::One(_) => hash,
            Tables::BySlot(_) => u64::from(key_slot(key)) << SLOT_SHIFT | hash << 14 >> 14,
        }
    }

    /// A key's position in scan order, from its hash.
    #[inline]
    pub fn position(&self, hash: u64) -> u64 {
        self.layout().position(hash)
    }

    /// The number of keys in the database.
    #[inline]
    pub fn len(&self) -> usize {
        self.visible_len() + self.hidden().map_or(0, |hidden| hidden.counts.total())
    }

    /// The number of keys outside the slots that a migration hides.
    #[inline]
    pub fn visible_len(&self) -> usize {
        match &self.tables {
            Tables::One(table) => table.len(),
            Tables::BySlot(slots) => slots.counts.total(),
        }
    }

    /// Whether the database has no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of keys in one slot; 0 if the slot is hidden, or if keys are not kept by slot.
    pub fn slot_len(&self, slot: u16) -> usize {
        if self.hidden().is_some_and(|hidden| hidden.slots.contains(slot)) {
            0
        } else {
            self.stored_len(slot)
        }
    }

    /// The number of keys in one slot, hidden or not.
    pub fn stored_len(&self, slot: u16) -> usize {
        self.slot_table(slot).map_or(0, Table::len)
    }

    /// Up to `limit` keys of one slot that is not hidden, expired ones included.
    pub fn slot_keys(&self, slot: u16, limit: usize) -> Vec<Box<[u8]>> {
        self.stored_keys(slot, limit.min(self.slot_len(slot)), 0)
    }

    /// Up to `limit` keys of a slot, hidden or not, from `cursor` on and wrapping around. With a random cursor, a
    /// caller that empties a large slot in steps does not search its emptied start each time.
    pub fn stored_keys(&self, slot: u16, limit: usize, mut cursor: u64) -> Vec<Box<[u8]>> {
        let mut keys = Vec::new();
        let Some(table) = self.slot_table(slot) else { return keys };
        while keys.len() < limit.min(table.len()) {
            cursor = table.scan(cursor, |object| keys.push(Box::from(object.key())));
        }
        keys.truncate(limit);
        keys
    }

    /// Whether the slot of `key` is hidden from clients during a migration.
    pub fn hides(&self, key: &[u8]) -> bool {
        self.hidden().is_some_and(|hidden| hidden.slots.contains(key_slot(key)))
    }

    /// Hides exactly `slots` from clients, and shows all others.
    pub(super) fn hide(&mut self, slots: SlotSet) {
        let Tables::BySlot(Slots { counts, hidden, .. }) = &mut self.tables else { return };
        if hidden.as_ref().map_or(!slots.is_empty(), |hidden| hidden.slots != slots) {
            hidden.take().inspect(|hidden| counts.add(&hidden.counts));
            *hidden = (!slots.is_empty())
                .then(|| Box::new(Hidden { counts: counts.split_off(slots.iter()), slots }));
        }
    }

    /// Moves the tables of `taken` into a database of their own, in which none is hidden; `None` if they have no keys.
    pub(super) fn split_off(&mut self, taken: &SlotSet) -> Option<Database> {
        let taken: Vec<u16> = taken.iter().filter(|slot| self.stored_len(*slot) > 0).collect();
        let Tables::BySlot(from) = &mut self.tables else { return None };
        let mut other = (!taken.is_empty()).then(|| Database::new(Layout::BySlot, self.hasher.clone()))?;
        let Tables::BySlot(to) = &mut other.tables else { return None };
        for counts in from.hidden.iter_mut().map(|hidden| &mut hidden.counts).chain([&mut from.counts]) {
            to.counts.add(&counts.split_off(taken.iter().copied()));
        }
        for slot in taken.into_iter().map(usize::from) {
            let table = to.tables.get_or_make(slot, &self.hasher);
            std::mem::swap(table, from.tables.get_or_make(slot, &self.hasher));
            from.bucket_bytes -= table.bucket_bytes();
            to.bucket_bytes += table.bucket_bytes();
            if table.expiring() > 0 {
                from.expiring.keys -= table.expiring();
                from.expiring.slots.remove(slot);
                to.expiring.keys += table.expiring();
                to.expiring.slots.insert(slot);
            }
        }
        self.schedules.remove_all(&other);
        self.blessed.remove_if(|key| other.find(other.hash(key), key).is_some());
        Some(other)
    }

    #[inline]
    fn hidden(&self) -> Option<&Hidden> {
        if let Tables::BySlot(slots) = &self.tables { slots.hidden.as_deref() } else { None }
    }

    fn slot_table(&self, slot: u16) -> Option<&Table> {
        match &self.tables {
            Tables::One(_) => None,
            Tables::BySlot(slots) => slots.tables.get(usize::from(slot)),
        }
    }

    /// The number of keys that have an expiry.
    #[inline]
    pub fn expiring(&self) -> usize {
        match &self.tables {
            Tables::One(table) => table.expiring(),
            Tables::BySlot(slots) => slots.expiring.keys,
        }
    }

    /// The object at `key`, whose hash is `hash`.
    #[inline]
    pub fn find(&self, hash: u64, key: &[u8]) -> Option<&Object> {
        match &self.tables {
            Tables::One(table) => table.find(hash, key),
            Tables::BySlot(slots) => slots.of(hash)?.find(hash, key),
        }
    }

    /// The object at `key`, to be changed. Its key must stay the same.
    #[inline]
    pub fn find_mut(&mut self, hash: u64, key: &[u8]) -> Option<ObjectMut<'_>> {
        match &mut self.tables {
            Tables::One(table) => table.find_mut(hash, key),
            Tables::BySlot(Slots { tables, expiring, .. }) => {
                let object = tables.get_mut(slot_of(hash))?.find_mut(hash, key)?;
                Some(object.counted_in(expiring, slot_of(hash)))
            }
        }
    }

    /// The object at `key`, for a change of its value.
    #[inline(always)]
    pub fn open(&mut self, hash: u64, key: &[u8]) -> Option<Opened<'_>> {
        let table = match &mut self.tables {
            Tables::One(table) => table,
            Tables::BySlot(slots) => slots.tables.get_mut(slot_of(hash))?,
        };
        table.open(hash, key)
    }

    /// Like `open`, for a key whose hash is not known. `last` is the lookup hint for the previous key, which may be the
    /// same.
    #[inline(always)]
    pub fn open_again(&mut self, last: &mut Hint, key: &[u8]) -> Option<Opened<'_>> {
        match self.tables {
            Tables::One(ref mut table) => table.open_again(last, key),
            Tables::BySlot(_) => self.open(self.hash(key), key),
        }
    }

    /// Finds the object at `key`, and sets its access field (LRU or LFU).
    #[inline]
    pub fn touch(&mut self, hash: u64, key: &[u8], lru: u32) -> Option<&Object> {
        match &mut self.tables {
            Tables::One(table) => table.touch(hash, key, lru),
            Tables::BySlot(slots) => slots.tables.get_mut(slot_of(hash))?.touch(hash, key, lru),
        }
    }

    /// Adds an object whose key is not in the database.
    #[inline]
    pub fn insert(&mut self, hash: u64, object: Object) {
        self.schedules.add(&object);
        match &mut self.tables {
            Tables::One(table) => table.insert(hash, object),
            Tables::BySlot(slots) => {
                let slot = slot_of(hash);
                slots.counts_of(slot).increment(slot);
                let (table, expires) = (slots.tables.get_or_make(slot, &self.hasher), object.expires());
                slots.bucket_bytes -= table.bucket_bytes();
                table.insert(hash, object);
                slots.bucket_bytes += table.bucket_bytes();
                if expires {
                    slots.expiring.count(slot, table, true);
                }
            }
        }
    }

    /// Removes the object at `key` and returns it.
    #[inline]
    pub fn remove(&mut self, hash: u64, key: &[u8]) -> Option<Object> {
        let object = match &mut self.tables {
            Tables::One(table) => table.remove(hash, key)?,
            Tables::BySlot(slots) => {
                let slot = slot_of(hash);
                let table = slots.tables.get_mut(slot)?;
                let (before, object) = (table.bucket_bytes(), table.remove(hash, key)?);
                slots.bucket_bytes = slots.bucket_bytes - before + table.bucket_bytes();
                if object.expires() {
                    slots.expiring.count(slot, table, false);
                }
                slots.counts_of(slot).decrement(slot);
                object
            }
        };
        self.schedules.remove(&object);
        self.blessed.remove(key);
        Some(object)
    }

    /// Prefetches the objects of these hashes, for lookups that will follow.
    pub fn prefetch_objects(&self, hashes: &[u64]) {
        match &self.tables {
            Tables::One(table) => Table::prefetch_objects(hashes.iter().map(|hash| (table, *hash))),
            Tables::BySlot(slots) => {
                let wanted = hashes.iter().filter_map(|hash| Some((slots.of(*hash)?, *hash)));
                wanted.clone().for_each(|(table, _)| redoubt_values::memory::prefetch(table));
                Table::prefetch_objects(wanted);
            }
        }
    }

    /// Hands some neighbouring objects to `f`, and gives the cursor for the next call; 0 starts, and 0 is the end.
    ///
    /// Every object that is in the database from the first call to the last is returned, some perhaps more than once,
    /// as SCAN promises. Any number is a valid cursor.
    pub fn scan(&self, cursor: u64, f: impl FnMut(&Object)) -> u64 {
        let slots = match &self.tables {
            Tables::One(table) => return table.scan(cursor, f),
            Tables::BySlot(slots) => slots,
        };
        let Some((slot, table, from)) = slots.at(cursor.reverse_bits()) else { return 0 };
        let next = table.scan(from.reverse_bits(), f);
        slots.next(slot, (next != 0).then(|| next.reverse_bits())).map_or(0, u64::reverse_bits)
    }

    /// One step of a walk in scan order: hands exactly the objects whose position is `from` or above, and below the
    /// position returned, to `f`; `None` at the end. Start at 0.
    ///
    /// However the database changes between the steps, their ranges neither overlap nor leave anything out. `f` must not
    /// change keys and expiries.
    pub fn walk(&mut self, from: u64, f: impl FnMut(&mut Object)) -> Option<u64> {
        if let Tables::One(table) = &mut self.tables {
            return table.walk(from, f);
        }
        self.walk_slot(from, f).or_else(|| {
            let Tables::BySlot(Slots { counts, hidden, .. }) = &self.tables else { return None };
            let both = hidden.iter().map(|hidden| &hidden.counts).chain([counts]);
            both.filter_map(|counts| counts.next_occupied(slot_of(from) + 1))
                .min()
                .map(|slot| start_of(slot as u16))
        })
    }

    /// The table in which a walk continues from position `from`, and the position within it.
    pub(super) fn table_at(&mut self, from: u64) -> Option<(&mut Table, u64)> {
        match &mut self.tables {
            Tables::One(table) => Some((table, from)),
            Tables::BySlot(slots) => Some((slots.tables.get_mut(slot_of(from))?, from << 14)),
        }
    }

    /// Like [`Database::walk`], but stops at the end of the slot that `from` lies in.
    pub(super) fn walk_slot(&mut self, from: u64, f: impl FnMut(&mut Object)) -> Option<u64> {
        let Tables::BySlot(slots) = &mut self.tables else { return None };
        let next = slots.tables.get_mut(slot_of(from))?.walk(from << 14, f)?;
        Some(start_of(slot_at(from)) | next >> 14)
    }

    /// Hands the objects with an expiry in the next `steps` buckets that have any to `f`, and gives the next cursor; 0 starts, and 0
    /// is the end. The cursor is the slot, and below it the cursor of the slot's table.
    pub fn sample_expiring(&self, cursor: u64, steps: usize, mut f: impl FnMut(&Object)) -> u64 {
        let slots = match &self.tables {
            Tables::One(table) => return table.sample_expiring(cursor, steps, f),
            Tables::BySlot(slots) => slots,
        };
        let mut cursor = cursor;
        for _ in 0..steps {
            let Some((slot, table)) = slots.next_expiring(slot_of(cursor)) else { return 0 };
            let from = if slot == slot_of(cursor) { cursor << 14 >> 14 } else { 0 };
            cursor = match table.sample_expiring(from, 1, &mut f) {
                // After the last slot, the cursor wraps to 0.
                0 => (slot as u64 + 1) << SLOT_SHIFT,
                next => start_of(slot as u16) | next,
            };
            if cursor == 0 {
                break;
            }
        }
        cursor
    }

    /// A cursor from which [`Database::sample_expiring`] gives a random sample. A random number would not do: in a slot
    /// without such keys, it always leads to the first bucket of the next one.
    pub fn random_expiring_cursor(&self, rng: &mut impl Rng) -> u64 {
        let Tables::BySlot(slots) = &self.tables else { return rng.next_u64() };
        let found = slots.random(rng).and_then(|slot| slots.next_expiring(slot));
        let slot = found.or_else(|| slots.next_expiring(0)).map_or(0, |(slot, _)| slot);
        start_of(slot as u16) | rng.next_u64() >> 14
    }

    /// A random object; `None` if the database has none.
    pub fn random(&self, rng: &mut impl Rng) -> Option<&Object> {
        self.random_table(rng)?.random(rng)
    }

    /// Hands a few random objects to `f`, at least one if the database has any.
    pub fn sample(&self, rng: &mut impl Rng, f: impl FnMut(&Object)) {
        if let Some(table) = self.random_table(rng) {
            table.sample(rng, f);
        }
    }

    /// A table that is not hidden, drawn by its number of keys.
    fn random_table(&self, rng: &mut impl Rng) -> Option<&Table> {
        match &self.tables {
            Tables::One(table) => Some(table),
            Tables::BySlot(slots) => slots.tables.get(slots.random(rng)?),
        }
    }

    /// Reserves room for `keys` keys in total, unless keys are kept in one table per slot.
    pub fn reserve(&mut self, keys: usize) {
        if let Tables::One(table) = &mut self.tables {
            table.reserve(keys);
        }
    }

    /// Splits or joins up to `buckets` buckets if the number of keys requires it; true if more are due. Per-slot tables
    /// do this by themselves with each write, since room is never reserved in them.
    pub fn rehash_step(&mut self, buckets: usize) -> bool {
        match &mut self.tables {
            Tables::One(table) => table.rehashing() && table.rehash_step(buckets),
            Tables::BySlot(_) => false,
        }
    }

    /// The bytes that the tables use besides their objects. In a cluster, the bits that mark buckets with expiries are not counted.
    pub fn memory_overhead(&self) -> usize {
        match &self.tables {
            Tables::One(table) => table.memory_overhead(),
            Tables::BySlot(slots) => slots.bucket_bytes,
        }
    }

    /// Statistics on the tables' shape. Visits every bucket, for DEBUG HTSTATS.
    pub fn stats(&self) -> Stats {
        let mut all = Stats::default();
        self.each_table().for_each(|table| all.add(&table.stats()));
        all
    }

    fn each_table(&self) -> impl Iterator<Item = &Table> {
        let (one, slots) = match &self.tables {
            Tables::One(table) => (Some(table), None),
            Tables::BySlot(slots) => (None, Some(slots.tables.iter())),
        };
        one.into_iter().chain(slots.into_iter().flatten())
    }
}

#[inline]
pub(super) fn slot_of(hash: u64) -> usize {
    (hash >> SLOT_SHIFT) as usize
}

/// The hash slot that a scan position lies in.
#[inline]
pub fn slot_at(position: u64) -> u16 {
    slot_of(position) as u16
}

/// The first scan position of a hash slot.
pub fn start_of(slot: u16) -> u64 {
    u64::from(slot) << SLOT_SHIFT
}

impl Slots {
    #[inline]
    fn counts_of(&mut self, slot: usize) -> &mut SlotCounts {
        match &mut self.hidden {
            Some(hidden) if hidden.slots.contains(slot as u16) => &mut hidden.counts,
            _ => &mut self.counts,
        }
    }

    fn of(&self, hash: u64) -> Option<&Table> {
        self.tables.get(slot_of(hash))
    }

    /// A slot that is not hidden, drawn by its number of keys.
    fn random(&self, rng: &mut impl Rng) -> Option<usize> {
        let keys = self.counts.total();
        (keys > 0).then(|| self.counts.slot_at(rng.random_range(0..keys))).flatten()
    }

    /// The first slot from `from` on that is not hidden and has keys with an expiry, and its table.
    fn next_expiring(&self, mut from: usize) -> Option<(usize, &Table)> {
        loop {
            let slot = self.expiring.slots.next(from)?;
            if !self.hidden.as_ref().is_some_and(|hidden| hidden.slots.contains(slot as u16)) {
                return Some((slot, self.tables.get(slot)?));
            }
            from = self.counts.next_occupied(slot)?;
        }
    }

    /// The slot in which a walk continues from `position`, that slot's table, and the position within the table.
    fn at(&self, position: u64) -> Option<(usize, &Table, u64)> {
        let slot = slot_of(position);
        let next = self.counts.next_occupied(slot)?;
        let from = if next == slot { position << 14 } else { 0 };
        Some((next, self.tables.get(next)?, from))
    }

    /// The position at which a walk continues after reaching `within` in the table of `slot`, or that table's end.
    fn next(&self, slot: usize, within: Option<u64>) -> Option<u64> {
        match within {
            Some(position) => Some((slot as u64) << SLOT_SHIFT | position >> 14),
            None => self.counts.next_occupied(slot + 1).map(|next| (next as u64) << SLOT_SHIFT),
        }
    }
}

#[cfg(test)]
mod tests;
