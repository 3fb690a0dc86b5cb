//! The index of a large sorted set: it maps a member's hash to the leaf that holds the member, in eight bytes a member.
//!
//! The index keeps no members: an entry is 32 bits of the hash and the number of a leaf, and the leaf tells
//! whether the member is really there. Entries lie in buckets, which grow in number one at a time, as linear hashing has
//! it: bucket `b` of `n` holds the hashes whose low bits are `b`, as many bits as make a number below `n`. So no
//! operation ever moves more than one bucket.
//!
//! Read from its lowest bit up, a hash is a position in a line on which each bucket covers a run. That gives
//! [`Index::scan`] its cursor: buckets split and merge between calls, but no entry changes its position.

use super::pages::Pages;
use super::reserve;
use crate::Mover;
use crate::memory::{Ahead, LOOK_AHEAD, prefetch_whole};

/// The average number of entries per bucket at which a bucket is added.
const LOAD: usize = 32;

/// The usual maximum distance in a bucket between an entry and its [`guess`].
const NEAR: usize = 6;

/// The number of bits in a scan position.
const POSITION_BITS: u32 = 32;

/// The index entry of one member: bits of its hash, and the number of its leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    hash: u32,
    leaf: u32,
}

/// The index that maps each member's hash to its leaf.
#[derive(Debug, Clone)]
pub(super) struct Index {
    buckets: Pages<Vec<Entry>>,
    len: usize,
}

impl Index {
    pub(super) fn new() -> Self {
        let mut buckets = Pages::new();
        buckets.push(Vec::new());
        Index { buckets, len: 0 }
    }

    /// The leaves that may hold a member with this hash.
    #[inline]
    pub(super) fn leaves_of(&self, hash: u32) -> impl Iterator<Item = u32> {
        let bucket = self.buckets.get(self.bucket_of(hash));
        bucket[first_of(bucket, hash)..]
            .iter()
            .take_while(move |entry| entry.hash == hash)
            .map(|entry| entry.leaf)
    }

    /// Prefetches the index entries of `hashes`.
    pub(super) fn prefetch(&self, hashes: &[u32]) {
        let buckets: Ahead<_> = hashes.iter().map(|hash| self.buckets.get(self.bucket_of(*hash))).collect();
        buckets.iter().for_each(|bucket| prefetch_whole(*bucket));
        for (bucket, hash) in buckets.iter().zip(hashes) {
            let guess = guess(bucket, *hash);
            prefetch_whole(&bucket[guess.saturating_sub(NEAR)..bucket.len().min(guess + NEAR)]);
        }
    }

    /// Prefetches the entries that inserting this hash will move.
    pub(super) fn prefetch_behind(&self, hash: u32) {
        let bucket = self.buckets.get(self.bucket_of(hash));
        prefetch_whole(&bucket[guess(bucket, hash)..]);
    }

    /// Records that a member was added to `leaf`.
    pub(super) fn insert(&mut self, hash: u32, leaf: u32) {
        let bucket = self.buckets.get_mut(self.bucket_of(hash));
        reserve(bucket, 1);
        bucket.insert(first_of(bucket, hash), Entry { hash, leaf });
        self.len += 1;
        if self.len > self.buckets.len() * LOAD {
            self.split();
        }
    }

    /// Records that a member was removed from `leaf` and from the set.
    pub(super) fn remove(&mut self, hash: u32, leaf: u32) {
        let bucket = self.buckets.get_mut(self.bucket_of(hash));
        let Some(at) = place_of(bucket, Entry { hash, leaf }) else {
            debug_assert!(false, "a member was not in the index");
            return;
        };
        bucket.remove(at);
        if bucket.len() < bucket.capacity() / 2 {
            bucket.shrink_to(bucket.len() + bucket.len() / 8);
        }
        self.len -= 1;
        // Shrink only at half the load, so that adding and removing one member does not split and join a bucket each
        // time.
        if self.buckets.len() > 1 && self.len < self.buckets.len() * LOAD / 2 {
            self.join();
        }
    }

    /// Records that a member moved from one leaf to another.
    pub(super) fn relocate(&mut self, hash: u32, from: u32, to: u32) {
        let bucket = self.buckets.get_mut(self.bucket_of(hash));
        let entry = place_of(bucket, Entry { hash, leaf: from }).map(|at| &mut bucket[at]);
        debug_assert!(entry.is_some(), "a member was not in the index");
        if let Some(entry) = entry {
            entry.leaf = to;
        }
    }

    /// Calls `visit` with hash and leaf of the first `count` members from the position `cursor` on (more only if they
    /// share one), and returns the cursor to go on with, 0 at the end. `visit` returns how many members it found, as several
    /// may share hash and leaf; it is called once for all of these. `prefetch` learns of the next leaves before.
    pub(super) fn scan(
        &self,
        cursor: u64,
        count: usize,
        prefetch: impl Fn(Ahead<u32>),
        mut visit: impl FnMut(u32, u32) -> usize,
    ) -> u64 {
        let (mut from, mut found, mut ahead) = (cursor, 0, Vec::new());
        while from < 1 << POSITION_BITS && found < count {
            let bucket = self.bucket_of((from as u32).reverse_bits());
            let position = |entry: &Entry| u64::from(entry.hash.reverse_bits());
            let entries = self.buckets.get(bucket).iter().copied();
            ahead.clear();
            ahead.extend(entries.filter(|entry| position(entry) >= from));
            ahead.sort_unstable_by_key(position);
            for entries in ahead[..ahead.len().min(count - found)].chunks(LOOK_AHEAD) {
                prefetch(entries.iter().map(|entry| entry.leaf).collect());
            }
            // Visit entries with the same scan position together: a cursor cannot separate them.
            for alike in ahead.chunk_by(|a, b| a.hash == b.hash) {
                if found >= count {
                    return position(&alike[0]);
                }
                let distinct = alike.iter().enumerate().filter(|(at, entry)| !alike[..*at].contains(entry));
                found += distinct.map(|(_, entry)| visit(entry.hash, entry.leaf)).sum::<usize>();
            }
            from = u64::from((bucket as u32).reverse_bits()) + (1 << (POSITION_BITS - self.bits_of(bucket)));
        }
        if from < 1 << POSITION_BITS { from } else { 0 }
    }

    /// One step of defragmentation, at the bucket numbered `from`.
    pub(super) fn defrag(&mut self, mover: &mut Mover, from: usize) -> Option<usize> {
        self.buckets.defrag(mover, from, |bucket, mover| mover.vec(bucket))
    }

    /// The index's memory usage in bytes.
    pub(super) fn memory_usage(&self) -> usize {
        // Buckets are rounded up to a size class, at most an eighth more than they hold.
        self.buckets.memory_usage() + self.len * size_of::<Entry>() * 17 / 16
    }

    #[inline]
    fn bucket_of(&self, hash: u32) -> usize {
        let (buckets, mask) = (self.buckets.len(), self.buckets.len().next_power_of_two() - 1);
        let bucket = hash as usize & mask;
        if bucket < buckets { bucket } else { bucket & (mask >> 1) }
    }

    /// How many low bits the hashes of a bucket share.
    fn bits_of(&self, bucket: usize) -> u32 {
        let all = self.buckets.len().next_power_of_two();
        let halved = bucket >= all / 2 || bucket + all / 2 < self.buckets.len();
        all.trailing_zeros() - u32::from(!halved)
    }

    /// The bucket from which the last bucket was split off.
    fn origin(&self) -> usize {
        let last = self.buckets.len() - 1;
        last - (1 << last.ilog2())
    }

    /// Adds a bucket, with the entries that belong there from now on.
    fn split(&mut self) {
        self.buckets.push(Vec::new());
        let (last, origin) = (self.buckets.len() - 1, self.origin());
        let whole = std::mem::take(self.buckets.get_mut(origin));
        let (moved, stayed): (Vec<Entry>, Vec<Entry>) =
            whole.into_iter().partition(|entry| self.bucket_of(entry.hash) == last);
        for (bucket, entries) in [(origin, stayed), (last, moved)] {
            let mut tight = Vec::new();
            reserve(&mut tight, entries.len());
            tight.extend(entries);
            *self.buckets.get_mut(bucket) = tight;
        }
    }

    /// Removes the last bucket, and merges its entries back into the bucket that it was split from.
    fn join(&mut self) {
        let origin = self.origin();
        let entries = self.buckets.pop().unwrap_or_default();
        let bucket = self.buckets.get_mut(origin);
        reserve(bucket, entries.len());
        bucket.extend(entries);
        bucket.sort_unstable_by_key(|entry| entry.hash);
    }
}

/// Estimates the index of a hash's entries in a bucket, which is sorted by evenly spread hashes.
#[inline]
fn guess(bucket: &[Entry], hash: u32) -> usize {
    ((u64::from(hash) * bucket.len() as u64) >> u32::BITS) as usize
}

/// The index at which the entries of a hash begin.
#[inline]
fn first_of(bucket: &[Entry], hash: u32) -> usize {
    let (before, behind) = bucket.split_at(guess(bucket, hash));
    match behind.iter().take_while(|entry| entry.hash < hash).count() {
        0 => before.len() - before.iter().rev().take_while(|entry| entry.hash >= hash).count(),
        lower => before.len() + lower,
    }
}

fn place_of(bucket: &[Entry], entry: Entry) -> Option<usize> {
    (first_of(bucket, entry.hash)..bucket.len()).find(|&at| bucket[at] == entry)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    fn hash_of(number: u32) -> u32 {
        number.wrapping_mul(0x9E37_79B9)
    }

    #[test]
    fn finds_every_entry_while_it_grows_and_shrinks() {
        let mut index = Index::new();
        for number in 0..5000 {
            index.insert(hash_of(number), number);
            index.relocate(hash_of(number), number, number + 1);
        }
        assert!(index.buckets.len() > 100);
        for number in 0..5000 {
            assert!(index.leaves_of(hash_of(number)).eq([number + 1]));
        }
        for number in 0..5000 {
            index.remove(hash_of(number), number + 1);
            assert_eq!(index.leaves_of(hash_of(number)).count(), 0);
        }
        assert_eq!((index.buckets.len(), index.len), (1, 0));
    }

    #[test]
    fn a_scan_visits_once_what_stays_while_buckets_come_and_go() {
        for grows in [true, false] {
            let mut index = Index::new();
            let (stay, others) = (0..2000, 2000..20_000);
            stay.clone().for_each(|number| index.insert(hash_of(number), number));
            if !grows {
                others.clone().for_each(|number| index.insert(hash_of(number), number));
            }
            let mut others = others.step_by(1);
            let mut seen: HashMap<u32, usize> = HashMap::new();
            let mut cursor = 0;
            loop {
                cursor = index.scan(cursor, 10, drop, |_, leaf| {
                    *seen.entry(leaf).or_default() += 1;
                    1
                });
                if cursor == 0 {
                    break;
                }
                for number in others.by_ref().take(150) {
                    if grows {
                        index.insert(hash_of(number), number)
                    } else {
                        index.remove(hash_of(number), number)
                    }
                }
            }
            assert!(stay.clone().all(|number| seen.get(&number) == Some(&1)), "grows: {grows}");
        }
    }

    #[test]
    fn members_of_one_hash_in_one_leaf_are_told_apart_by_number() {
        let mut index = Index::new();
        index.insert(7, 1);
        index.insert(7, 1);
        index.insert(7, 2);
        let mut calls = Vec::new();
        assert_eq!(
            index.scan(0, 10, drop, |hash, leaf| {
                calls.push((hash, leaf));
                1
            }),
            0
        );
        assert_eq!(calls, [(7, 2), (7, 1)]);
        index.remove(7, 1);
        assert!(index.leaves_of(7).eq([1, 2]) || index.leaves_of(7).eq([2, 1]));
    }
}
