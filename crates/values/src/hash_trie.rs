//! A persistent hash table: a trie over the bits of the key's hash, with packed leaves.
//!
//! Large sets and hashes live here. A branch covers six bits of the hash, hence 64 slots, but unlike in
//! Bagwell's hash-array-mapped trie a child covers a power-of-two run of slots, as the buckets of
//! extendible hashing do: a leaf that is full is halved by the next bit rather than scattered over
//! 64 nearly empty ones, and so leaves stay about two thirds full. A leaf holds up to 48 entries in one
//! run of bytes, so an entry costs its bytes and about eight more, and `clone()` of the table copies the
//! root's handle: a later write copies one leaf and the few branches above it.
//!
//! Everything lies in hash order, which gives SCAN its cursor: the least hash not yet
//! returned. Leaves may split and merge between calls, but no entry changes its hash, so whatever stays in
//! the table throughout is returned exactly once.
//!
//! Invariants:
//! - `Branch::starts` has a bit for the first slot of each child; bit 0 is set; a child's run of
//!   slots is a power of two long and aligned to its length;
//! - a child's recorded count is the number of entries under it;
//! - a leaf with more than one entry holds at most `leaf::MAX_ENTRIES` of them in at most `leaf::MAX_BYTES` bytes,
//!   so that a huge entry is alone in its leaf and is never copied for the sake of another.

mod ahead;
mod branch;
mod iter;
mod leaf;
#[cfg(test)]
mod tests;

use std::marker::PhantomData;

use ahash::RandomState;
use branch::Child;
pub use iter::Iter;
use leaf::Leaf;

use crate::Mover;
use crate::bytes::{hash_of, same};

/// The number of hash bits that each branch level uses.
const BITS: u32 = 6;
/// The number of branch levels that one 64-bit hash serves; its low 16 bits are left to the tags.
const LEVELS_PER_HASH: u32 = 8;
/// Bits of a position: the part of the hash that orders entries for [`HashTrie::scan`]. It is below 2^53,
/// so that clients which read a cursor as a floating point number read it exactly.
const POSITION_BITS: u32 = BITS * LEVELS_PER_HASH;

/// How a key and its value share the bytes of an entry.
pub trait Layout {
    /// The size in bytes of an entry with this key and value.
    fn entry_len(key: &[u8], value: &[u8]) -> usize;
    /// Writes an entry to `out`, which has exactly the entry's length.
    fn write(out: &mut [u8], key: &[u8], value: &[u8]);
    /// Takes an entry apart into key and value.
    fn split(entry: &[u8]) -> (&[u8], &[u8]);
}

/// Entries that are keys alone: the members of a set.
#[derive(Debug, Clone, Copy)]
pub struct Members;

impl Layout for Members {
    fn entry_len(key: &[u8], _value: &[u8]) -> usize {
        key.len()
    }

    fn write(out: &mut [u8], key: &[u8], _value: &[u8]) {
        out.copy_from_slice(key);
    }

    #[inline]
    fn split(entry: &[u8]) -> (&[u8], &[u8]) {
        (entry, &[])
    }
}

/// Entries of a key and a value: the fields of a hash. The key is preceded by its length, seven bits per byte.
#[derive(Debug, Clone, Copy)]
pub struct Fields;

impl Layout for Fields {
    fn entry_len(key: &[u8], value: &[u8]) -> usize {
        let bits = usize::BITS - (key.len() | 1).leading_zeros();
        bits.div_ceil(7) as usize + key.len() + value.len()
    }

    fn write(out: &mut [u8], key: &[u8], value: &[u8]) {
        let (mut len, mut at) = (key.len(), 0);
        while len > 0x7F {
            out[at] = len as u8 | 0x80;
            (len, at) = (len >> 7, at + 1);
        }
        out[at] = len as u8;
        let (for_key, for_value) = out[at + 1..].split_at_mut(key.len());
        for_key.copy_from_slice(key);
        for_value.copy_from_slice(value);
    }

    #[inline]
    fn split(entry: &[u8]) -> (&[u8], &[u8]) {
        let (mut len, mut at) = (0, 0);
        loop {
            let byte = entry[at];
            len |= usize::from(byte & 0x7F) << (7 * at);
            at += 1;
            if byte & 0x80 == 0 {
                return entry[at..].split_at(len);
            }
        }
    }
}

/// A hash table of entries with constant-time `clone`.
#[derive(Debug)]
pub struct HashTrie<L> {
    root: Child,
    hasher: KeyHasher,
    /// The memory of all leaves, in bytes.
    memory: usize,
    layout: PhantomData<L>,
}

impl<L> Clone for HashTrie<L> {
    fn clone(&self) -> Self {
        HashTrie { root: self.root.clone(), hasher: self.hasher.clone(), ..*self }
    }
}

/// Statistics on a hash table: its numbers of entries and of leaves, and the size of its largest leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The number of entries in the table.
    pub entries: usize,
    /// The number of leaves in the table.
    pub leaves: usize,
    /// The number of entries in the largest leaf.
    pub largest: usize,
}

/// The change that is needed to give an entry a value.
#[derive(Clone, Copy)]
enum Change {
    /// The entry already has the wanted value, so nothing changes.
    Nothing,
    /// The entry at this index of its leaf is overwritten.
    InPlace(usize),
    /// The entry is removed and inserted again.
    Anew,
}

impl Change {
    #[inline(always)]
    fn to<L: Layout>(value: &[u8], (leaf, index): (&Leaf, usize)) -> Change {
        let old = L::split(leaf.entry(index)).1;
        if same(old, value) {
            Change::Nothing
        } else if old.len() == value.len() && leaf.byte_len() <= leaf::MAX_BYTES {
            Change::InPlace(index)
        } else {
            Change::Anew
        }
    }
}

/// The seeded hash function of one table.
#[derive(Debug, Clone)]
struct KeyHasher(RandomState);

impl KeyHasher {
    #[inline(always)]
    fn hash<'a>(&'a self, key: &'a [u8]) -> Hashed<'a> {
        Hashed { key, word: hash_of(&self.0, key), hasher: self }
    }
}

/// A key with its hash.
#[derive(Clone, Copy)]
struct Hashed<'a> {
    key: &'a [u8],
    word: u64,
    hasher: &'a KeyHasher,
}

impl Hashed<'_> {
    /// The key's slot in a branch at `level`. Keys that agree in all the bits of one hash are told apart by a further
    /// hash of the same key.
    #[inline(always)]
    fn slot(&self, level: u32) -> u32 {
        let word = if level < LEVELS_PER_HASH { self.word } else { self.again(level / LEVELS_PER_HASH) };
        slot_of(word, level % LEVELS_PER_HASH)
    }

    #[cold]
    fn again(&self, round: u32) -> u64 {
        self.hasher.0.hash_one((round, self.key))
    }

    fn position(&self) -> u64 {
        self.word >> (u64::BITS - POSITION_BITS)
    }
}

/// The bits of a hash that the branch at `level` uses.
#[inline(always)]
fn slot_of(word: u64, level: u32) -> u32 {
    (word >> (u64::BITS - BITS * (level + 1))) as u32 & 0x3F
}

/// The bits of a key's hash that a leaf stores as the entry's tag.
#[inline(always)]
fn tag_of(word: u64) -> u8 {
    word as u8
}

impl<L: Layout> HashTrie<L> {
    /// An empty table whose hash is keyed by `seed`.
    pub fn new(seed: u64) -> Self {
        let [a, b, c, d] =
            [1, 2, 3, 4].map(|round: u64| seed.wrapping_add(round).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let hasher = KeyHasher(RandomState::with_seeds(a, b, c, d));
        let leaf = Leaf::new();
        HashTrie { memory: branch::memory_of(&leaf), root: Child::leaf(leaf), hasher, layout: PhantomData }
    }

    /// The number of entries in the table.
    pub fn len(&self) -> usize {
        self.root.count
    }

    /// Whether the table has no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the table contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// The value of `key`.
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let (leaf, index) = self.root.find::<L>(&self.hasher.hash(key))?;
        Some(L::split(leaf.entry(index)).1)
    }

    /// Prefetches the entries of `keys`, for lookups that will follow.
    pub fn prefetch(&self, keys: &[&[u8]]) {
        ahead::look(&self.root, &self.hasher, keys);
    }

    /// Sets the value of `key`; says whether the key is new.
    pub fn insert(&mut self, key: &[u8], value: &[u8]) -> bool {
        let hashed = self.hasher.hash(key);
        // Look up first: it costs little, as the path is then in the cache, and if nothing changes it avoids copying
        // branches that a snapshot shares.
        let change = self.root.find::<L>(&hashed).map(|found| Change::to::<L>(value, found));
        match change {
            None => self.root.insert::<L>(&hashed, value, 0, &mut self.memory),
            Some(Change::Nothing) => {}
            Some(Change::InPlace(index)) => {
                branch::change(self.root.leaf_mut(&hashed), &mut self.memory, |leaf| {
                    leaf.overwrite(index, value)
                })
            }
            Some(Change::Anew) => {
                self.root.remove::<L>(&hashed, 0, &mut self.memory);
                self.root.insert::<L>(&hashed, value, 0, &mut self.memory);
            }
        }
        change.is_none()
    }

    /// Removes `key`; says whether it was there.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        let hashed = self.hasher.hash(key);
        let found = self.root.find::<L>(&hashed).is_some();
        if found {
            self.root.remove::<L>(&hashed, 0, &mut self.memory);
        }
        found
    }

    /// The entry at index `rank` in hash order; a uniformly random rank gives a uniformly random entry.
    pub fn entry_at(&self, rank: usize) -> Option<(&[u8], &[u8])> {
        (rank < self.len()).then(|| L::split(self.root.entry_at(rank)))
    }

    /// Calls `visit` with the first `count` entries whose position is `cursor` or later (more only if they share one), and
    /// returns the cursor to go on with, 0 at the end. An entry that stays in the table from the first call to
    /// the last is visited exactly once.
    pub fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(&[u8], &[u8])) -> u64 {
        let mut scan = iter::Scan { hasher: &self.hasher, cursor, left: count.max(1), visit: &mut visit };
        let end = 1 << POSITION_BITS;
        scan.walk::<L>(&self.root, 0..end).filter(|&next| next < end).unwrap_or(0)
    }

    /// All entries in hash order.
    pub fn iter(&self) -> Iter<'_, L> {
        Iter::new(&self.root)
    }

    /// One step of defragmentation, at the leaf that holds the entry of rank `from`; see [`Mover`].
    pub fn defrag(&mut self, mover: &mut Mover, from: usize) -> Option<usize> {
        (from < self.len())
            .then(|| from + self.root.defrag(mover, from, &mut self.memory))
            .filter(|next| *next < self.len())
    }

    /// Statistics on the table's leaves. Visits every leaf.
    pub fn shape(&self) -> Shape {
        let leaves = iter::Leaves::new(&self.root).map(Leaf::len);
        let (leaves, largest) = leaves.fold((0, 0), |(leaves, largest), len| (leaves + 1, len.max(largest)));
        Shape { entries: self.len(), leaves, largest }
    }

    /// The table's memory in bytes.
    pub fn memory_usage(&self) -> usize {
        size_of::<Self>() + self.memory
    }
}
