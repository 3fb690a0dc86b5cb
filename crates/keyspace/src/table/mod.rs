//! The hash table of the keyspace: from a key to the object that holds it.
//!
//! # Structure
//!
//! A *bucket* is one cache line with up to seven objects and a byte of each one's hash (`bucket`). The design of the
//! buckets comes from Valkey's hash table. A lookup computes the hash, loads one bucket, and follows the one pointer
//! whose tag matches: two cache misses. A bucket that overflows grows a chain of child buckets. Buckets live in
//! segments of 64 KiB (`segments`).
//!
//! # Growing and shrinking
//!
//! The table grows by *linear hashing* (W. Litwin, "Linear hashing: a new tool for file and table addressing", 1980;
//! in memory: P.-Å. Larson, "Dynamic hash tables", 1988): the number of buckets need not be a power of two, it is whatever the
//! number of keys asks for, and changes by one bucket at a time.
//!
//! ```text
//!   2^b <= buckets < 2^(b+1)
//!
//!   0        split          2^b    2^b + split = buckets
//!   |==========|-------------|==========|
//!    b+1 bits     b bits       b+1 bits         of the hash choose these buckets
//! ```
//!
//! To grow, bucket `split` divides its objects, by one more bit of their hashes, between itself and a new
//! bucket at the end. To shrink, the last bucket's objects go back to where they came from. An insertion does at most
//! two such steps and a removal likewise, so there is no second table, no rehashing that goes on for a while and makes lookups look
//! twice, and memory follows the number of keys without leaps.
//!
//! # Scan order
//!
//! A bucket is chosen by the low bits of the hash. Read backwards ([`Table::position`]), they become the high bits
//! of a number: each bucket then holds the objects of one contiguous range of positions, and growing or shrinking
//! divides or joins neighbouring ranges. A cursor that is a position stays true whatever happens to the table
//! in between; `visit` builds SCAN, the snapshot's walk and sampling on that. (The reverse-binary cursor of SCAN
//! is Pieter Noordhuis's idea; reversed bits make it small numbers.)
//!
//! # Invariants of the unsafe code here and in `visit`
//!
//! - `segments` holds the chains' heads; `children` counts the buckets behind them; each object lies in the chain that
//!   `index_of` gives for its hash, once.
//! - `len` counts objects, `expiring` the expiry bits that are set. `expiring_buckets` has exactly the chains with such a bit.
//! - A `BucketSlot` is used before the next change of the table, under the borrow under which it was found.

#![allow(unsafe_code)]

mod bucket;
mod segments;
#[cfg(test)]
mod tests;
mod visit;

use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;

use ahash::RandomState;
use redoubt_values::bytes::{hash_of, same};
use redoubt_values::memory::{Ahead, prefetch};

use self::bucket::{Bucket, BucketSlot, Chain, Loose, tag_of};
use self::segments::Segments;
pub use self::visit::Stats;
use super::bit_tree::BitTree;
use super::database::ExpiringSlots;
use super::object::Object;

/// The table grows when the average number of objects per bucket exceeds this, counted in halves of an object.
const GROW_ABOVE_HALVES: usize = 9;
/// The table shrinks when the average number of objects per bucket is below this. It is far enough from the growth
/// limit that a table whose size oscillates does not split and join needlessly.
const SHRINK_BELOW: usize = 2;
/// The maximum number of buckets that one insertion adds or one removal drops.
const STEPS_PER_WRITE: usize = 2;

/// A hash table of [`Object`]s by their keys.
///
/// The caller computes hashes with [`Table::hash`], once per command, so that it can prefetch with them. Their top 14
/// bits do not matter here: a table for one hash slot is given hashes that have the slot there.
// The fields that a lookup reads lie in the first cache line.
#[repr(C, align(64))]
pub struct Table {
    segments: Segments,
    /// The mask for bucket indexes: the number of buckets, rounded up to a power of two, minus one.
    mask: usize,
    len: usize,
    expiring: usize,
    children: usize,
    hasher: RandomState,
    /// The buckets that have keys with an expiry, so that expiry and eviction can skip the others.
    expiring_buckets: BitTree,
}

// SAFETY: the table owns its buckets and objects, and objects may cross threads.
unsafe impl Send for Table {}
// SAFETY: a shared table gives out shared objects only, and those may be shared between threads.
unsafe impl Sync for Table {}

impl Table {
    /// An empty table, which takes no memory. `hasher` decides where keys go; to resist flooding, its seeds must be secret.
    pub fn new(hasher: RandomState) -> Table {
        let (segments, expiring_buckets) = (Segments::new(), BitTree::default());
        Table { segments, mask: 0, len: 0, expiring: 0, children: 0, hasher, expiring_buckets }
    }

    /// The hash of a key, equal in all tables with the same seeds.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> u64 {
        hash_of(&self.hasher, key)
    }

    /// The number of objects in the table.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the table has no objects.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of objects that have an expiry.
    #[inline]
    pub fn expiring(&self) -> usize {
        self.expiring
    }

    /// The object with this key.
    #[inline]
    pub fn find(&self, hash: u64, key: &[u8]) -> Option<&Object> {
        let BucketSlot { bucket, slot } = self.place(hash, key)?;
        // SAFETY: the object was found under the borrow of `self`, which the result extends.
        Some(unsafe { bucket.as_ref().object(slot) })
    }

    /// The object with this key, to be changed. Its key must stay the same.
    #[inline]
    pub fn find_mut(&mut self, hash: u64, key: &[u8]) -> Option<ObjectMut<'_>> {
        let (place, index) = (self.place(hash, key)?, self.index_of(hash));
        Some(ObjectMut { table: self, index, place, of_slot: None })
    }

    /// The object with this key, for a change of its value.
    #[inline(always)]
    pub fn open(&mut self, hash: u64, key: &[u8]) -> Option<Opened<'_>> {
        self.place(hash, key).map(|place| self.opened(place))
    }

    /// [`Table::open`] for a key that may be the same as the last one, as a queue's key often is. In that case no hash
    /// is computed.
    #[inline(always)]
    pub fn open_again(&mut self, last: &mut Hint, key: &[u8]) -> Option<Opened<'_>> {
        let Hint { index, slot } = *last;
        if index < self.segments.len() {
            let bucket = self.segments.get(index);
            // SAFETY: the table is borrowed, so its buckets live; the object is read only if the slot has one.
            if unsafe { bucket.as_ref().is_occupied(slot) && same(bucket.as_ref().object(slot).key(), key) } {
                return Some(self.opened(BucketSlot { bucket, slot }));
            }
        }
        let hash = self.hash(key);
        let place = self.place(hash, key)?;
        *last = Hint { index: self.index_of(hash), slot: place.slot };
        Some(self.opened(place))
    }

    #[inline(always)]
    fn opened(&mut self, BucketSlot { mut bucket, slot }: BucketSlot) -> Opened<'_> {
        // SAFETY: the callers found the object under the exclusive borrow of `self`, which the result extends; key and
        // expiry do not change.
        let object = unsafe { bucket.as_mut().object_mut(slot) };
        Opened { expires: cfg!(debug_assertions) && object.expires(), object }
    }

    /// Finds the object with this key, and sets its access field (LRU or LFU).
    #[inline]
    pub fn touch(&mut self, hash: u64, key: &[u8], lru: u32) -> Option<&Object> {
        let BucketSlot { mut bucket, slot } = self.place(hash, key)?;
        // SAFETY: the object was found under the exclusive borrow of `self`, which the result extends; key and expiry
        // do not change.
        let object = unsafe { bucket.as_mut().object_mut(slot) };
        object.set_lru(lru);
        Some(object)
    }

    /// Applies `change` to the object with this key. Its key must stay the same.
    #[inline]
    pub fn update<R>(&mut self, hash: u64, key: &[u8], change: impl FnOnce(&mut Object) -> R) -> Option<R> {
        self.find_mut(hash, key).map(|mut object| change(&mut object))
    }

    /// Sets or removes a key's expiry; false if there is no such key.
    pub fn set_expiry(&mut self, hash: u64, key: &[u8], expiry_ms: Option<i64>) -> bool {
        self.update(hash, key, |object| object.set_expiry(expiry_ms)).is_some()
    }

    /// Adds an object whose key is not in the table.
    #[inline]
    pub fn insert(&mut self, hash: u64, object: Object) {
        debug_assert_eq!(hash << 14, self.hash(object.key()) << 14);
        debug_assert!(self.find(hash, object.key()).is_none(), "the key is absent");
        let loose = Loose::new(hash, object);
        self.len += 1;
        self.expiring += usize::from(loose.expires);
        if self.segments.len() == 0 {
            self.grow();
        }
        self.append(self.index_of(hash), loose);
        for _ in 0..STEPS_PER_WRITE {
            if !self.too_full() {
                break;
            }
            self.grow();
        }
    }

    /// Inserts an object, and returns the one that had its key before.
    pub fn replace(&mut self, hash: u64, object: Object) -> Option<Object> {
        if let Some(mut present) = self.find_mut(hash, object.key()) {
            return Some(std::mem::replace(&mut *present, object));
        }
        self.insert(hash, object);
        None
    }

    /// Removes the object with this key and returns it.
    #[inline]
    pub fn remove(&mut self, hash: u64, key: &[u8]) -> Option<Object> {
        let place = self.place(hash, key)?;
        // SAFETY: the object's location was found under the borrow of `self`.
        let expires = unsafe { place.bucket.as_ref() }.expiry_noted(place.slot);
        let index = self.index_of(hash);
        self.len -= 1;
        // SAFETY: `self` is borrowed exclusively, and has not changed since the object's location was found.
        let object = unsafe { self.chain(index) }.take(place, &mut self.children);
        if expires {
            self.count_expiry(index, false);
        }
        self.rehash_step(STEPS_PER_WRITE);
        Some(object)
    }

    /// Prefetches the objects of these hashes in their tables, for lookups that will follow.
    ///
    /// Each loop reads what the previous one has prefetched: buckets, then the objects in them and the first children
    /// of chains, then the objects in those. The loops are short, so that the processor has many cache and TLB misses
    /// in flight at once.
    pub fn prefetch_objects<'t>(wanted: impl Iterator<Item = (&'t Table, u64)>) {
        let wanted = wanted.filter(|(table, _)| table.segments.len() > 0);
        let heads: Ahead<_> = wanted.map(|(table, hash)| (table.head(hash), hash)).collect();
        heads.iter().for_each(|(head, _)| prefetch(head.as_ptr()));
        let mut chained = Ahead::<(NonNull<Bucket>, u64)>::new();
        for &(head, hash) in &heads {
            // SAFETY: the table is borrowed, so its buckets live and are not written.
            let bucket = unsafe { head.as_ref() };
            if !bucket.prefetch_match(tag_of(hash))
                && let Some(child) = bucket.child()
            {
                prefetch(child.as_ptr());
                chained.push((child, hash));
            }
        }
        for (child, hash) in chained {
            // SAFETY: the table is borrowed, so its child buckets live and are not written.
            unsafe { child.as_ref() }.prefetch_match(tag_of(hash));
        }
    }

    /// Reserves room for `keys` objects in total, so that they can be added without splitting buckets. The caller must
    /// bound the number; each costs about 14 bytes.
    pub fn reserve(&mut self, keys: usize) {
        while self.segments.len() * GROW_ABOVE_HALVES < keys * 2 {
            self.grow();
        }
    }

    /// Whether the number of buckets is too far from what the number of keys requires for upcoming writes to correct it
    /// along the way.
    #[inline]
    pub fn rehashing(&self) -> bool {
        self.too_full() || self.too_empty()
    }

    /// Splits or joins up to `buckets` buckets if the number of keys requires it; true if more are due.
    ///
    /// Writes resize the table by themselves. A timer has work to do only after [`Table::reserve`], or when keys vanish
    /// other than by [`Table::remove`].
    pub fn rehash_step(&mut self, buckets: usize) -> bool {
        for _ in 0..buckets {
            if self.too_full() {
                self.grow();
            } else if self.too_empty() {
                self.shrink();
            } else {
                return false;
            }
        }
        self.rehashing()
    }

    /// Frees the last `buckets` buckets and their objects; true if any are left. Lets a discarded table be freed in
    /// steps.
    pub fn free_some(&mut self, buckets: usize) -> bool {
        for _ in 0..buckets {
            let Some(last) = self.segments.len().checked_sub(1) else { return false };
            let (mut freed, mut expired) = (0, 0);
            self.drain(last, |loose| {
                freed += 1;
                expired += usize::from(loose.expires);
            });
            self.len -= freed;
            self.expiring -= expired;
            self.pop_bucket();
        }
        self.segments.len() > 0
    }

    /// The bytes that the table uses besides its objects.
    pub fn memory_overhead(&self) -> usize {
        self.bucket_bytes() + self.expiring_buckets.bytes()
    }

    /// The bytes of the buckets. In a table without reserved room, only an insertion or a removal changes them.
    #[inline]
    pub fn bucket_bytes(&self) -> usize {
        self.segments.bytes() + self.children * size_of::<Bucket>()
    }

    /// Records that the chain at `index` has gained or lost an object with an expiry.
    fn count_expiry(&mut self, index: usize, is_more: bool) {
        if is_more {
            self.expiring += 1;
            return self.expiring_buckets.insert(index);
        }
        self.expiring -= 1;
        // SAFETY: `self` stays borrowed while the chain is read.
        if unsafe { self.chain(index) }.places(Bucket::expiring).next().is_none() {
            self.expiring_buckets.remove(index);
        }
    }

    #[inline]
    fn too_full(&self) -> bool {
        self.len * 2 > self.segments.len() * GROW_ABOVE_HALVES
    }

    #[inline]
    fn too_empty(&self) -> bool {
        self.len < self.segments.len() * SHRINK_BELOW && (self.segments.len() > 1 || self.len == 0)
    }

    /// The number of the bucket that a hash belongs to. There must be a bucket.
    #[inline]
    fn index_of(&self, hash: u64) -> usize {
        let index = hash as usize & self.mask;
        if index < self.segments.len() { index } else { index & (self.mask >> 1) }
    }

    #[inline]
    fn head(&self, hash: u64) -> std::ptr::NonNull<Bucket> {
        self.segments.get(self.index_of(hash))
    }

    /// The chain that starts at bucket `index`.
    ///
    /// # Safety
    /// As for [`Chain::new`]: `self` must stay borrowed while the chain is used.
    #[inline]
    unsafe fn chain(&self, index: usize) -> Chain {
        // SAFETY: the caller guarantees that `self` stays borrowed while the chain is used.
        unsafe { Chain::new(self.segments.get(index)) }
    }

    #[inline(always)]
    fn place(&self, hash: u64, key: &[u8]) -> Option<BucketSlot> {
        if self.segments.len() == 0 {
            return None;
        }
        // SAFETY: `self` is borrowed, and finding does not write.
        unsafe { self.chain(self.index_of(hash)) }.find(tag_of(hash), key)
    }

    #[inline]
    fn append(&mut self, index: usize, loose: Loose) {
        if loose.expires {
            self.expiring_buckets.insert(index);
        }
        // SAFETY: `self` stays borrowed exclusively while the chain is changed.
        unsafe { self.chain(index) }.append(loose, &mut self.children);
    }

    fn drain(&mut self, index: usize, each: impl FnMut(Loose)) {
        self.expiring_buckets.remove(index);
        // SAFETY: `self` is borrowed exclusively, so `each` cannot refer to it.
        unsafe { self.chain(index) }.drain(&mut self.children, each);
    }

    /// The value of the highest index bit, which distinguishes the two buckets of a split or a join.
    #[inline]
    fn split_bit(&self) -> usize {
        self.mask.div_ceil(2)
    }

    /// Adds a bucket, and moves into it the objects that now belong there.
    fn grow(&mut self) {
        let new = self.segments.len();
        self.segments.push();
        self.mask = self.segments.len().next_power_of_two() - 1;
        if new == 0 {
            return;
        }
        let old = new - self.split_bit();
        self.prefetch_chain(old);
        let mut both = smallvec::SmallVec::<Loose, 32>::new();
        self.drain(old, |loose| both.push(loose));
        for loose in both {
            let index = self.index_of(self.hash(loose.object.key()));
            self.append(index, loose);
        }
    }

    /// Prefetches the keys of a bucket's objects, which are about to be read one after the other.
    fn prefetch_chain(&self, index: usize) {
        // SAFETY: `self` is borrowed, and the slots chosen are occupied.
        unsafe {
            for place in self.chain(index).places(Bucket::occupied) {
                place.bucket.as_ref().object(place.slot).prefetch();
            }
        }
    }

    /// Removes the last bucket, and merges its objects back into the bucket that it was split from.
    fn shrink(&mut self) {
        let last = self.segments.len() - 1;
        let mut moved = smallvec::SmallVec::<Loose, 32>::new();
        self.drain(last, |loose| moved.push(loose));
        let target = last - self.split_bit();
        for loose in moved {
            self.append(target, loose);
        }
        self.pop_bucket();
    }

    /// Removes the last bucket, which is empty.
    fn pop_bucket(&mut self) {
        self.segments.pop();
        self.mask = self.segments.len().max(1).next_power_of_two() - 1;
        // Keep room for twice as many buckets, so that an oscillating size causes no reallocation.
        if self.segments.len().is_power_of_two() {
            self.expiring_buckets.shrink_to(2 * self.segments.len());
        }
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        self.free_some(usize::MAX);
    }
}

/// An object in the table, borrowed to be changed.
///
/// When the guard is dropped, the table records whether the object has an expiry now. The object's key must stay the
/// same.
pub struct ObjectMut<'a> {
    table: &'a mut Table,
    /// The index of the bucket whose chain `place` lies in.
    index: usize,
    place: BucketSlot,
    /// With per-slot tables: this table's hash slot, and the expiry counts of all slots.
    of_slot: Option<(usize, &'a mut ExpiringSlots)>,
}

impl<'a> ObjectMut<'a> {
    /// Makes the guard also update `slots` when the object, which is in the table of `slot`, gains or loses its expiry.
    pub(super) fn counted_in(self, slots: &'a mut ExpiringSlots, slot: usize) -> ObjectMut<'a> {
        let mut counted = self;
        counted.of_slot = Some((slot, slots));
        counted
    }

    #[inline(never)]
    fn note_expiry(&mut self, expires: bool) {
        // SAFETY: the table is borrowed exclusively, and no reference to the object is left.
        unsafe { self.place.bucket.as_mut() }.note_expiry(self.place.slot, expires);
        self.table.count_expiry(self.index, expires);
        if let Some((slot, slots)) = &mut self.of_slot {
            slots.count(*slot, self.table, expires);
        }
    }
}

impl Deref for ObjectMut<'_> {
    type Target = Object;

    #[inline]
    fn deref(&self) -> &Object {
        // SAFETY: the slot is occupied, and the table borrowed.
        unsafe { self.place.bucket.as_ref().object(self.place.slot) }
    }
}

impl DerefMut for ObjectMut<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Object {
        // SAFETY: the slot is occupied, and the table borrowed exclusively; `drop` notes the expiry.
        unsafe { self.place.bucket.as_mut().object_mut(self.place.slot) }
    }
}

impl Drop for ObjectMut<'_> {
    #[inline]
    fn drop(&mut self) {
        let expires = self.expires();
        // SAFETY: the table is borrowed, so the object's bucket is still alive.
        if expires != unsafe { self.place.bucket.as_ref() }.expiry_noted(self.place.slot) {
            self.note_expiry(expires);
        }
    }
}

/// A lookup hint: where an object was last found. It is verified before use, so it may be stale, or come from another
/// table.
#[derive(Clone, Copy, Debug, Default)]
pub struct Hint {
    index: usize,
    slot: usize,
}

/// An object whose value is being changed. Its key must stay the same, and so must whether it has an expiry. Unlike an [`ObjectMut`] it
/// fits into registers.
#[derive(Debug)]
pub struct Opened<'a> {
    object: &'a mut Object,
    /// Whether the object had an expiry when it was opened; recorded only in debug builds.
    expires: bool,
}

impl Deref for Opened<'_> {
    type Target = Object;

    #[inline]
    fn deref(&self) -> &Object {
        self.object
    }
}

impl DerefMut for Opened<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Object {
        self.object
    }
}

impl Drop for Opened<'_> {
    #[inline]
    fn drop(&mut self) {
        debug_assert_eq!(self.expires, self.object.expires(), "the table has to learn of an expiry");
    }
}

impl std::fmt::Debug for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Table")
            .field("len", &self.len())
            .field("expiring", &self.expiring())
            .finish_non_exhaustive()
    }
}
