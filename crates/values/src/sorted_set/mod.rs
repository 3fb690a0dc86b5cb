//! The sorted set: a listpack of members and scores in order while small, a persistent tree beyond.
//!
//! The thresholds are Redis's, as OBJECT ENCODING shows them; a sorted set never goes back to the listpack by losing
//! members. A range query finds its ends first: [`SortedSet::count_before`] turns a bound into a rank, and
//! [`SortedSet::range`] reads between two ranks.

mod bound;
mod iter;
mod packed;
mod ranked;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::ops::Range;

pub use bound::Bound;
pub use iter::Iter;
use rand::{Rng, RngExt};
use ranked::Ranked;

use super::entry::Entry;
use super::listpack::ListPack;
use super::thin::{OneOf, ThinBox, Which};
use super::{Corrupt, Mover};

/// The directives that decide the encoding of sorted sets, and the seed that keys the hash of new tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SortedSetLimits {
    /// `zset-max-listpack-entries`: the most members of a listpack. Default 128.
    pub max_listpack_entries: usize,
    /// `zset-max-listpack-value`: the longest member of a listpack, in bytes. Default 64.
    pub max_listpack_value: usize,
    /// A per-process secret, so that an attacker cannot choose members that collide.
    pub hash_seed: u64,
}

impl SortedSetLimits {
    /// The default limits for sorted sets, with the given hash seed.
    pub fn with_seed(hash_seed: u64) -> Self {
        SortedSetLimits { max_listpack_entries: 128, max_listpack_value: 64, hash_seed }
    }

    fn admit(&self, members: usize, longest: usize) -> bool {
        members <= self.max_listpack_entries && longest <= self.max_listpack_value
    }
}

/// The order of members with their scores: by score, then by bytes.
pub fn order<M: AsRef<[u8]>>(a: &(M, f64), b: &(M, f64)) -> Ordering {
    let by_score = a.1.partial_cmp(&b.1).unwrap_or(Ordering::Equal);
    by_score.then_with(|| a.0.as_ref().cmp(b.0.as_ref()))
}

/// Distinct byte strings, each with a score that is a number, in order of score and then of bytes.
#[derive(Debug, Clone)]
#[repr(transparent)]
pub struct SortedSet {
    repr: OneOf<ListPack, ThinBox<Ranked, 1>>,
}

enum Repr<Pack, Large> {
    /// A listpack in which members and scores alternate.
    Packed(Pack),
    /// The tree of a large sorted set. It is boxed, so that small sets do not pay for its size.
    Tree(Large),
}

impl SortedSet {
    #[inline]
    fn repr(&self) -> Repr<&ListPack, &Ranked> {
        match self.repr.get() {
            Which::First(pack) => Repr::Packed(pack),
            Which::Second(large) => Repr::Tree(large),
            Which::Third(never) => match *never {},
        }
    }

    #[inline]
    fn repr_mut(&mut self) -> Repr<&mut ListPack, &mut Ranked> {
        match self.repr.get_mut() {
            Which::First(pack) => Repr::Packed(pack),
            Which::Second(large) => Repr::Tree(large),
            Which::Third(never) => match *never {},
        }
    }

    /// One step of defragmentation; see [`Mover`].
    pub fn defrag(&mut self, mover: &mut Mover, from: usize) -> Option<usize> {
        match self.repr.get_mut() {
            Which::First(pack) => pack.defrag(mover),
            Which::Second(tree) => tree.at_step(mover, from).defrag(mover, from),
            Which::Third(never) => match *never {},
        }
    }

    /// An empty sorted set.
    pub fn new() -> Self {
        SortedSet { repr: OneOf::first(ListPack::new()) }
    }

    /// An empty sorted set to load members into one by one, before [`Self::finish_loading`].
    pub fn for_loading(limits: &SortedSetLimits) -> Self {
        SortedSet { repr: OneOf::second(ThinBox::new(Ranked::new(limits.hash_seed))) }
    }

    /// An empty sorted set in the encoding that suits `expected` members, the longest of which has `longest` bytes.
    pub fn for_members(expected: usize, longest: usize, limits: &SortedSetLimits) -> Self {
        let mut set = Self::new();
        if !limits.admit(expected, longest) {
            set.become_tree(limits);
        }
        set
    }

    /// Builds a sorted set from members that are already distinct and in order, in the encoding that their number and
    /// length require.
    pub fn from_sorted<M: AsRef<[u8]>>(members: &[(M, f64)], limits: &SortedSetLimits) -> Self {
        let longest = members.iter().map(|(member, _)| member.as_ref().len()).max().unwrap_or(0);
        let mut set = Self::for_members(members.len(), longest, limits);
        match set.repr_mut() {
            Repr::Packed(pack) => {
                members.iter().for_each(|(member, score)| packed::push(pack, member.as_ref(), *score))
            }
            Repr::Tree(tree) => {
                let are_new = members.chunks(Self::RUN).all(|run| tree.insert_new(run));
                debug_assert!(are_new, "a member occurs twice");
            }
        }
        set
    }

    /// The number of members that [`Self::load`] takes most quickly.
    pub const RUN: usize = ranked::RUN;

    /// Adds members to a set from [`Self::for_loading`], most quickly if they are in order, and all before or all behind its own.
    /// Says whether all are new. If not, the set is of no use any more.
    pub fn load<M: AsRef<[u8]>>(&mut self, members: &[(M, f64)], limits: &SortedSetLimits) -> bool {
        self.become_tree(limits).insert_new(members)
    }

    /// Builds a sorted set from a loaded listpack, in the encoding that its size requires. Refuses a member without a
    /// score, a duplicate member, and a score that is not a number.
    pub fn from_listpack(pack: ListPack, limits: &SortedSetLimits) -> Result<Self, Corrupt> {
        let pack = packed::check(pack)?;
        let longest = pack.iter().step_by(2).map(Entry::byte_len).max().unwrap_or(0);
        let mut set = SortedSet { repr: OneOf::first(pack) };
        if !limits.admit(set.len(), longest) {
            set.become_tree(limits);
        }
        Ok(set)
    }

    /// The number of members in the sorted set.
    pub fn len(&self) -> usize {
        match self.repr() {
            Repr::Packed(pack) => pack.len() / 2,
            Repr::Tree(tree) => tree.len(),
        }
    }

    /// Whether the sorted set has no members.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The name that OBJECT ENCODING reports: `listpack` or `skiplist`.
    pub fn encoding_name(&self) -> &'static str {
        match self.repr() {
            Repr::Packed(_) => "listpack",
            Repr::Tree(_) => "skiplist",
        }
    }

    /// The listpack, if the sorted set has that encoding. Its bytes go into an RDB file unchanged.
    pub fn as_listpack(&self) -> Option<&ListPack> {
        if let Repr::Packed(pack) = self.repr() { Some(pack) } else { None }
    }

    /// The sorted set's memory in bytes. It is counted, so no samples are needed.
    pub fn memory_usage(&self, _samples: usize) -> usize {
        match self.repr() {
            Repr::Packed(pack) => pack.memory_usage(),
            Repr::Tree(tree) => tree.memory_usage(),
        }
    }

    /// Called before a command adds `adding` members: converts a listpack to a tree at once if that number alone
    /// exceeds its limit.
    pub fn prepare_growth(&mut self, adding: usize, limits: &SortedSetLimits) {
        if adding > limits.max_listpack_entries {
            self.become_tree(limits);
        }
    }

    /// Adds a member or changes its score, which must be a number; returns the score that it had.
    pub fn insert(&mut self, member: &[u8], score: f64, limits: &SortedSetLimits) -> Option<f64> {
        debug_assert!(!score.is_nan(), "a score is a number");
        let pack = match self.repr_mut() {
            Repr::Tree(tree) => return tree.insert(member, score),
            Repr::Packed(pack) => pack,
        };
        if let Some((position, old)) = packed::find(pack, member) {
            if old != score {
                pack.remove_pair_at(position);
                packed::insert(pack, member, score);
            }
            return Some(old);
        }
        if limits.admit(pack.len() / 2 + 1, member.len()) && pack.has_room_for(member.len()) {
            packed::insert(pack, member, score);
            return None;
        }
        self.become_tree(limits).insert(member, score)
    }

    /// Removes a member; returns the score that it had.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        match self.repr_mut() {
            Repr::Tree(tree) => tree.remove(member),
            Repr::Packed(pack) => {
                let (position, score) = packed::find(pack, member)?;
                pack.remove_pair_at(position);
                Some(score)
            }
        }
    }

    /// Removes the members of a range of ranks, which must lie within the set.
    pub fn remove_range(&mut self, range: Range<usize>) {
        match self.repr_mut() {
            Repr::Packed(pack) => pack.remove_range(2 * range.start, 2 * range.len()),
            Repr::Tree(tree) => tree.remove_range(range),
        }
    }

    /// The score of a member.
    pub fn score(&self, member: &[u8]) -> Option<f64> {
        match self.repr() {
            Repr::Packed(pack) => packed::find(pack, member).map(|(_, score)| score),
            Repr::Tree(tree) => tree.score(member),
        }
    }

    /// Prefetches `members` and the positions of `scores`, for lookups that will follow.
    pub fn prefetch(&self, members: &[&[u8]], scores: impl Iterator<Item = f64>) {
        if let Repr::Tree(tree) = self.repr() {
            tree.prefetch(members, scores);
        }
    }

    /// Prefetches a few members, for lookups that will follow.
    pub fn prefetch_members(&self, members: &[&[u8]]) {
        self.prefetch(members, std::iter::empty());
    }

    /// The rank and the score of a member.
    pub fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        let score = self.score(member)?;
        Some((self.count_before(&Bound::before(score, member)), score))
    }

    /// The number of members before a bound, which is the rank of the member after it.
    pub fn count_before(&self, bound: &Bound<'_>) -> usize {
        match self.repr() {
            Repr::Packed(pack) => packed::count_before(pack, bound),
            Repr::Tree(tree) => tree.count_before(bound),
        }
    }

    /// The ranks between two bounds.
    pub fn ranks_between(&self, from: &Bound<'_>, to: &Bound<'_>) -> Range<usize> {
        let start = self.count_before(from);
        start..self.count_before(to).max(start)
    }

    /// The member at a rank, with its score.
    pub fn get(&self, rank: usize) -> Option<(Entry<'_>, f64)> {
        match self.repr() {
            Repr::Packed(pack) if rank < pack.len() / 2 => Iter::of_pack(pack, rank..pack.len() / 2).next(),
            Repr::Packed(_) => None,
            Repr::Tree(tree) => tree.get(rank).map(|(member, score)| (Entry::Str(member), score)),
        }
    }

    /// The members of a range of ranks, which must lie within the set; from either end.
    pub fn range(&self, range: Range<usize>) -> Iter<'_> {
        match self.repr() {
            Repr::Packed(pack) => Iter::of_pack(pack, range),
            Repr::Tree(tree) => Iter::of_tree(tree, range),
        }
    }

    /// All members with their scores, in order.
    pub fn iter(&self) -> Iter<'_> {
        self.range(0..self.len())
    }

    /// A uniformly random member of the sorted set, with its score.
    pub fn random(&self, rng: &mut (impl Rng + ?Sized)) -> Option<(Entry<'_>, f64)> {
        if self.is_empty() { None } else { self.get(rng.random_range(0..self.len())) }
    }

    /// `count` different members drawn uniformly, or all of them if there are no more.
    pub fn random_distinct(
        &self,
        count: usize,
        rng: &mut (impl Rng + ?Sized),
    ) -> impl Iterator<Item = (Entry<'_>, f64)> {
        let ranks = rand::seq::index::sample(rng, self.len(), count.min(self.len()));
        let by_rank = self.by_rank(ranks.len());
        ranks.into_iter().filter_map(by_rank)
    }

    /// Like [`Self::get`], for this many lookups.
    pub fn by_rank<'a>(&'a self, lookups: usize) -> impl Fn(usize) -> Option<(Entry<'a>, f64)> {
        let packed = self.as_listpack().map(|pack| pack.getter(2 * lookups));
        move |rank| match &packed {
            Some(get) => Some((get(2 * rank)?, packed::score_of(get(2 * rank + 1)?))),
            None => self.get(rank),
        }
    }

    /// Calls `visit` with at least `count` members from `cursor` on, as far as there are any, and returns the cursor to go on
    /// with, 0 at the end; a small set is visited whole. A member that is there from the first call to the last is
    /// visited, whatever becomes of its score.
    pub fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(Entry<'_>, f64)) -> u64 {
        match self.repr() {
            Repr::Tree(tree) => tree.scan(cursor, count, |member, score| visit(Entry::Str(member), score)),
            Repr::Packed(_) => {
                self.iter().for_each(|(member, score)| visit(member, score));
                0
            }
        }
    }

    /// Once all members are loaded one by one into a tree, turns that into a listpack if it is small enough. (Not before:
    /// a listpack has no negative zero, and would lose it even if a later member did not fit.)
    pub fn finish_loading(&mut self, limits: &SortedSetLimits) {
        let longest =
            self.iter().take(limits.max_listpack_entries).map(|(member, _)| member.byte_len()).max();
        if !limits.admit(self.len(), longest.unwrap_or(0)) {
            return;
        }
        let mut pack = ListPack::new();
        self.iter()
            .for_each(|(member, score)| member.with_bytes(|member| packed::push(&mut pack, member, score)));
        self.repr = OneOf::first(pack);
    }

    /// Converts the listpack to a tree, and returns the tree.
    fn become_tree(&mut self, limits: &SortedSetLimits) -> &mut Ranked {
        if let Repr::Packed(_) = self.repr() {
            let mut tree = Ranked::new(limits.hash_seed);
            for (member, score) in self.iter() {
                member.with_bytes(|member| tree.insert(member, score));
            }
            self.repr = OneOf::second(ThinBox::new(tree));
        }
        match self.repr_mut() {
            Repr::Tree(tree) => tree,
            Repr::Packed(_) => unreachable!("it was made a tree above"),
        }
    }
}

impl Default for SortedSet {
    fn default() -> Self {
        Self::new()
    }
}
