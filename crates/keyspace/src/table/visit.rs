//! Visiting the table's objects in scan order, from a cursor that stays true while the table grows and
//! shrinks: SCAN, the snapshot's walk, RANDOMKEY, and statistics. Samples for expiry and eviction go by the numbers of buckets instead.
//!
//! Positions are 64-bit numbers, hashes read backwards. A bucket chosen by `bits` bits of the hash holds
//! exactly the objects of a range of 2^(64 − bits) positions, so a cursor that is a position always lies within
//! one bucket's range, and the end of that range is the next cursor.

#![allow(unsafe_code)]

use rand::{Rng, RngExt};
use redoubt_values::Mover;
use redoubt_values::steps::step;

use super::bucket::{Bucket, BucketSlot, SlotSet};
use super::{ObjectMut, Table};
use crate::object::Object;

/// The number of empty buckets that a random draw may hit before it searches for a non-empty one systematically.
const RANDOM_TRIES: usize = 64;

/// The bucket that a position lies in, and the bucket's whole range of positions.
struct Range {
    index: usize,
    first: u64,
    last: u64,
}

/// Statistics on a table's shape, for DEBUG HTSTATS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The number of objects in the table.
    pub len: usize,
    /// The number of objects with an expiry.
    pub expiring: usize,
    /// The number of top-level buckets, which hashes select directly.
    pub buckets: usize,
    /// The number of child buckets, chained to full ones.
    pub children: usize,
    /// A histogram: index n has the number of top-level buckets with n objects in their chains.
    pub objects_per_bucket: Vec<usize>,
}

impl Stats {
    /// Adds the statistics of another table.
    pub fn add(&mut self, other: &Stats) {
        self.len += other.len;
        self.expiring += other.expiring;
        self.buckets += other.buckets;
        self.children += other.children;
        let most = self.objects_per_bucket.len().max(other.objects_per_bucket.len());
        self.objects_per_bucket.resize(most, 0);
        self.objects_per_bucket.iter_mut().zip(&other.objects_per_bucket).for_each(|(sum, n)| *sum += n);
    }
}

impl Table {
    /// An object's position in scan order, from its key's hash.
    #[inline]
    pub const fn position(hash: u64) -> u64 {
        hash.reverse_bits()
    }

    /// Hands one bucket's objects to `f`, and gives the cursor for the next call; 0 starts, and 0 is the end.
    ///
    /// Every object that is in the table from the first call to the last is returned, some perhaps more than once, as
    /// SCAN promises. Any number is a valid cursor.
    pub fn scan(&self, cursor: u64, f: impl FnMut(&Object)) -> u64 {
        if self.segments.len() == 0 {
            return 0;
        }
        let range = self.range_at(Self::position(cursor));
        // The call before has prefetched the next bucket, so its objects can follow now.
        let next = self.range_at(range.last.wrapping_add(1));
        super::prefetch(self.head(next.last.wrapping_add(1).reverse_bits()).as_ptr());
        self.prefetch_chain(next.index);
        self.visit(range.index, Bucket::occupied, f);
        range.last.wrapping_add(1).reverse_bits()
    }

    /// Hands the objects with an expiry in the next `buckets` buckets that have any to `f`, and gives the next cursor; 0 starts, and 0
    /// is the end. Other objects and buckets are not touched. From a random cursor, it is a random sample.
    ///
    /// An object that moves while the table shrinks may be missed until the next round.
    pub fn sample_expiring(&self, cursor: u64, buckets: usize, mut f: impl FnMut(&Object)) -> u64 {
        let from = cursor.checked_rem(self.segments.len() as u64).unwrap_or(0);
        let mut next = self.expiring_buckets.next(from as usize);
        for _ in 0..buckets {
            let Some(index) = next else { break };
            next = self.expiring_buckets.next(index + 1);
            if let Some(next) = next {
                super::prefetch(self.segments.get(next).as_ptr());
            }
            self.visit(index, Bucket::expiring, &mut f);
        }
        next.unwrap_or(0) as u64
    }

    fn visit(&self, index: usize, choose: impl Fn(&Bucket) -> SlotSet, mut f: impl FnMut(&Object)) {
        step();
        // SAFETY: `self` is borrowed, and the chosen slots are occupied.
        unsafe {
            for BucketSlot { bucket, slot } in self.chain(index).places(choose) {
                f(bucket.as_ref().object(slot));
            }
        }
    }

    /// One step of a walk in scan order: hands exactly the objects whose position is `from` or above, and below the
    /// position returned, to `f`; `None` at the end. Start at 0.
    ///
    /// However the table changes between the steps, their ranges neither overlap nor leave anything out. Objects'
    /// keys must stay the same.
    pub fn walk(&mut self, from: u64, mut f: impl FnMut(&mut Object)) -> Option<u64> {
        if self.segments.len() == 0 {
            return None;
        }
        let range = self.range_at(from);
        self.prefetch_chain(range.index);
        super::prefetch(self.head(range.last.wrapping_add(1).reverse_bits()).as_ptr());
        // SAFETY: the slots are occupied; `self` is borrowed exclusively, and the iterator holds no reference into a
        // bucket between its steps. `f` cannot reach the table, so the chain stays as it is.
        unsafe {
            for place @ BucketSlot { bucket, slot } in self.chain(range.index).places(Bucket::occupied) {
                if range.first < from && Self::position(self.hash(bucket.as_ref().object(slot).key())) < from
                {
                    continue;
                }
                f(&mut ObjectMut { table: self, index: range.index, place, of_slot: None });
            }
        }
        range.last.checked_add(1)
    }

    /// Moves the child buckets that are due, in the chain in which a walk continues from position `from`.
    pub fn defrag_chain(&mut self, from: u64, mover: &mut Mover) {
        if self.children > 0 {
            // SAFETY: `self` stays borrowed exclusively while the chain is changed.
            unsafe { self.chain(self.range_at(from).index) }.defrag(mover);
        }
    }

    /// A random object: first a bucket is drawn by hash, then one of its slots; `None` if the table is empty.
    pub fn random(&self, rng: &mut impl Rng) -> Option<&Object> {
        let index = self.random_bucket(rng)?;
        // SAFETY: `self` is borrowed, which the result extends, and the slot is occupied.
        unsafe {
            let places = || self.chain(index).places(Bucket::occupied);
            let BucketSlot { bucket, slot } = places().nth(rng.random_range(0..places().count()))?;
            Some(bucket.as_ref().object(slot))
        }
    }

    /// Hands the objects of a random bucket to `f`, at least one unless the table is empty. Their hashes have made them
    /// neighbours, so they are a random sample, and the processor loads them together.
    pub fn sample(&self, rng: &mut impl Rng, f: impl FnMut(&Object)) {
        if let Some(index) = self.random_bucket(rng) {
            self.prefetch_chain(index);
            self.visit(index, Bucket::occupied, f);
        }
    }

    /// The index of a bucket that has objects, drawn by hash.
    fn random_bucket(&self, rng: &mut impl Rng) -> Option<usize> {
        if self.is_empty() {
            return None;
        }
        let (mut position, mut tries) = (rng.next_u64(), 0);
        loop {
            let range = self.range_at(position);
            // SAFETY: `self` stays borrowed while the chain is read.
            if unsafe { self.chain(range.index) }.places(Bucket::occupied).next().is_some() {
                return Some(range.index);
            }
            tries += 1;
            position = if tries <= RANDOM_TRIES { rng.next_u64() } else { range.last.wrapping_add(1) };
        }
    }

    /// Statistics on the table's shape. Visits every bucket.
    pub fn stats(&self) -> Stats {
        let mut stats = Stats {
            len: self.len,
            expiring: self.expiring,
            buckets: self.segments.len(),
            children: self.children,
            objects_per_bucket: Vec::new(),
        };
        for index in 0..self.segments.len() {
            // SAFETY: `self` stays borrowed while the chain is read.
            let objects = unsafe { self.chain(index) }.places(Bucket::occupied).count();
            if stats.objects_per_bucket.len() <= objects {
                stats.objects_per_bucket.resize(objects + 1, 0);
            }
            stats.objects_per_bucket[objects] += 1;
        }
        stats
    }

    /// The bucket in whose range a scan position lies. The table must have at least one bucket.
    #[inline]
    fn range_at(&self, position: u64) -> Range {
        let index = self.index_of(position.reverse_bits());
        let split_bit = self.split_bit();
        let is_split = index >= split_bit || index + split_bit < self.segments.len();
        let bits = self.mask.count_ones() - u32::from(!is_split);
        let span = u64::MAX >> bits;
        Range { index, first: position & !span, last: position | span }
    }
}
