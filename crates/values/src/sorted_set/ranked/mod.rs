//! The large form of a sorted set: a persistent tree of packed leaves in order of (score, member), and an index from
//! members to leaves.
//!
//! ```text
//!  order:  branches ── counts, first scores ──► leaf 7   leaf 2   leaf 9 …     rank, ranges
//!                                                 ▲
//!  index:  hash of a member ─► bucket ─► "leaf 7" ┘                            score of a member
//! ```
//!
//! Members are stored only in the leaves, packed side by side, so a range reads few cache lines. The index names the
//! leaf of each member in eight bytes; the leaf confirms. Together that is some 20 bytes a member besides the member
//! itself. When a leaf is split, the index is updated for the members that moved: as many as were added since the last
//! split.
//!
//! `clone()` copies the handles of three roots. A write after it copies what it touches: a leaf, a bucket's page, and
//! the branches above them.
//!
//! Invariants:
//! - all leaves lie at one depth; no leaf and no branch is empty, and a branch has at most [`FANOUT`] children;
//! - a child's `count`, `first` and `head` are those of what lies under it;
//! - the index has one entry for each member, which names its leaf;
//! - a leaf with more than one member holds at most [`leaf::MAX_MEMBERS`] of them in [`leaf::MAX_BYTES`] bytes.

mod defrag;
mod index;
mod iter;
mod leaf;
mod pages;
mod store;
#[cfg(test)]
mod tests;

use std::ops::Range;

pub use iter::Iter;
use leaf::Leaf;
use store::{Found, Store};
use triomphe::Arc;

pub use super::bound::Bound;
use super::order;
use crate::memory::{Ahead, prefetch_whole, size_class};
use crate::unshared;

/// The number of members for which [`Ranked::insert_new`] is quickest.
pub const RUN: usize = leaf::MAX_MEMBERS;
/// The maximum number of children of a branch.
const FANOUT: usize = 32;
/// The number of children below which a branch tries to merge with a neighbour.
const SPARSE_BRANCH: usize = FANOUT / 4;
/// The number of members below which a leaf tries to merge with a neighbour.
const SPARSE_LEAF: usize = leaf::MAX_MEMBERS / 4;

/// A member with its score, and 32 bits of its hash.
#[derive(Debug, Clone, Copy)]
struct Member<'a> {
    score: f64,
    bytes: &'a [u8],
    hash: u32,
    /// The leaf that the member was taken out of, which the index still names.
    indexed: Option<u32>,
}

impl<'a> Member<'a> {
    fn tag(&self) -> u8 {
        tag_of(self.hash)
    }

    fn place(&self) -> Bound<'a> {
        Bound::before(self.score, self.bytes)
    }
}

/// The bits of a hash that leaves keep. The index uses the lowest ones first.
fn tag_of(hash: u32) -> u8 {
    (hash >> 24) as u8
}

/// A subtree of a large sorted set: a leaf, or a branch with what lies under it.
#[derive(Debug, Clone)]
struct Child {
    /// The lowest score in this subtree.
    first: f64,
    /// The number of members in this subtree.
    count: usize,
    /// The id of the subtree's first leaf.
    head: u32,
    /// The children of a branch.
    below: Option<Arc<Vec<Child>>>,
}

/// The target of a descent through the tree.
#[derive(Debug, Clone, Copy)]
enum Sought<'a> {
    /// Descend to the leaf that holds a member, or that would hold it.
    Order(Bound<'a>),
    /// Descend to the leaf that holds a rank.
    Rank(usize),
}

/// A sorted set with logarithmic ranks and ranges, and constant-time `clone`.
#[derive(Debug, Clone)]
pub struct Ranked {
    root: Arc<Vec<Child>>,
    store: Store,
}

impl Ranked {
    /// An empty set whose hash is keyed by `seed`.
    pub fn new(seed: u64) -> Self {
        Ranked { root: Arc::default(), store: Store::new(seed) }
    }

    /// The number of members in the sorted set.
    pub fn len(&self) -> usize {
        self.store.len()
    }

    /// Whether the sorted set has no members.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The score of a member.
    pub fn score(&self, member: &[u8]) -> Option<f64> {
        self.store.find(&self.store.member(0.0, member)).map(|found| found.score)
    }

    /// Prefetches the leaves of `members` and of `scores`.
    pub fn prefetch(&self, members: &[&[u8]], scores: impl Iterator<Item = f64>) {
        let old = self.store.prefetch_members(members);
        let ways = self.prefetch_branches(scores);
        let leaf = |(score, children): &(f64, &[Child])| child_of_score(children, *score).head;
        // Without members, prefetch whole leaves: only range queries ask for scores alone, and they read many members.
        let part = if members.is_empty() { Leaf::prefetch } else { Leaf::prefetch_marks };
        let new = self.store.prefetch_leaves(ways.iter().map(leaf), part);
        if !ways.is_empty() && !members.is_empty() {
            // Also prefetch the branches above the members' old positions: a new score lowers their counts.
            self.prefetch_branches(old.iter().map(|leaf| leaf.score(0).next_up()));
            new.iter().zip(&ways).for_each(|(leaf, (score, _))| leaf.prefetch_rival(*score));
        }
    }

    /// Prefetches the branch above the leaf of each score. All descend together, a level at a time.
    fn prefetch_branches(&self, scores: impl Iterator<Item = f64>) -> Ahead<(f64, &[Child])> {
        let scores = scores.filter(|_| !self.is_empty());
        let mut ways: Ahead<(f64, &[Child])> = scores.map(|score| (score, &self.root[..])).collect();
        while ways.first().is_some_and(|(_, children)| children[0].below.is_some()) {
            let mut lower = Ahead::new();
            for (score, children) in &ways {
                let Some(branch) = &child_of_score(children, *score).below else { continue };
                prefetch_whole(&**branch);
                lower.push(&**branch);
            }
            for ((_, children), below) in ways.iter_mut().zip(lower) {
                *children = below;
                prefetch_whole(*children);
            }
        }
        ways
    }

    /// Adds a member or changes its score; returns the score that it had.
    pub fn insert(&mut self, member: &[u8], score: f64) -> Option<f64> {
        let mut new = self.store.member(score, member);
        let old = self.store.find(&new);
        if let Some(old) = old {
            if old.score == score || self.change_score(&new, old) {
                return Some(old.score);
            }
            new.indexed = Some(old.id);
        }
        if self.is_empty() {
            let id = self.store.insert_alone(&new);
            self.root = Arc::new(vec![Child::leaf(id, &self.store)]);
        } else {
            self.descend(Sought::Order(new.place()), |store, children, at, _| {
                insert(store, children, at, &new)
            });
        }
        old.map(|old| old.score)
    }

    /// Adds members, and says whether all are new. If not, the set is of no use any more. That is quickest for [`RUN`] of them
    /// that are in order, and all before or all behind the set's own: they make one leaf.
    pub fn insert_new<M: AsRef<[u8]>>(&mut self, members: &[(M, f64)]) -> bool {
        let ([first, ..], [.., last]) = (members, members) else { return true };
        let own = |rank| self.get(rank).expect("the set is not empty");
        let is_first = self.is_empty() || order(&(last.0.as_ref(), last.1), &own(0)).is_lt();
        let makes_leaf = (is_first || order(&own(self.len() - 1), &(first.0.as_ref(), first.1)).is_lt())
            && members.len() <= RUN
            && members.iter().map(|(member, _)| member.as_ref().len()).sum::<usize>() <= leaf::MAX_BYTES
            && members.is_sorted_by(|a, b| order(a, b).is_lt());
        if !makes_leaf {
            return members.iter().all(|(member, score)| self.insert(member.as_ref(), *score).is_none());
        }
        let members =
            Vec::from_iter(members.iter().map(|(member, score)| self.store.member(*score, member.as_ref())));
        let add_leaf = |store: &mut Store, children: &mut Vec<Child>, at: usize, _| {
            let (id, are_new) = store.insert_leaf(&members);
            add(children, at + usize::from(!is_first), Child::leaf(id, store));
            are_new
        };
        match self.len() {
            0 => add_leaf(&mut self.store, unshared(&mut self.root), 0, 0),
            len => self.descend(Sought::Rank(if is_first { 0 } else { len - 1 }), add_leaf),
        }
    }

    /// Removes a member; returns the score that it had.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let member = self.store.member(0.0, member);
        let old = self.store.find(&member)?;
        self.descend(Sought::Order(Bound::behind(old.score, member.bytes)), |store, children, at, _| {
            store.remove(old, &member);
            lighten(store, children, at);
        });
        Some(old.score)
    }

    /// Removes the members of a range of ranks, which must lie within the set.
    pub fn remove_range(&mut self, range: Range<usize>) {
        let mut left = range.len();
        while left > 0 {
            left -= self.descend(Sought::Rank(range.start), |store, children, at, from| {
                let id = children[at].head;
                let to = store.leaf(id).len().min(from + left);
                store.remove_range(id, from..to);
                lighten(store, children, at);
                to - from
            });
        }
    }

    /// The number of members before a bound, which is the rank of the member after it.
    pub fn count_before(&self, bound: &Bound<'_>) -> usize {
        let (mut children, mut before) = (&*self.root, 0);
        loop {
            let within = children_before(&self.store, children, bound);
            let Some(at) = within.checked_sub(1) else { return before };
            before += children[..at].iter().map(|child| child.count).sum::<usize>();
            match &children[at].below {
                Some(below) => children = below,
                None => return before + self.store.leaf(children[at].head).count_before(bound),
            }
        }
    }

    /// The member at a rank, with its score.
    pub fn get(&self, rank: usize) -> Option<(&[u8], f64)> {
        let (leaf, at) = self.locate(rank)?;
        Some((leaf.member(at), leaf.score(at)))
    }

    /// The members of a range of ranks, which must lie within the set; from either end.
    pub fn range(&self, range: Range<usize>) -> Iter<'_> {
        Iter::new(self, range)
    }

    /// Calls `visit` with at least `count` members from `cursor` on, as far as there are any, and returns the cursor to go on
    /// with, 0 at the end. A member that stays in the set from the first call to the last is visited exactly once,
    /// whatever becomes of its score.
    pub fn scan(&self, cursor: u64, count: usize, visit: impl FnMut(&[u8], f64)) -> u64 {
        self.store.scan(cursor, count.max(1), visit)
    }

    /// The set's memory in bytes.
    pub fn memory_usage(&self) -> usize {
        size_of::<Self>() + self.store.memory_usage()
    }

    /// The leaf that holds a rank, and the index in it.
    fn locate(&self, rank: usize) -> Option<(&Leaf, usize)> {
        if rank >= self.len() {
            return None;
        }
        let (mut children, mut rank) = (&*self.root, rank);
        loop {
            let child = &children[child_of_rank(children, &mut rank)];
            match &child.below {
                Some(below) => children = below,
                None => return Some((self.store.leaf(child.head), rank)),
            }
        }
    }

    /// Changes a member's score. If it then no longer belongs in its leaf, the member is taken out instead, to be added
    /// again.
    fn change_score(&mut self, new: &Member<'_>, old: Found) -> bool {
        self.descend(Sought::Order(Bound::behind(old.score, new.bytes)), |store, children, at, _| {
            debug_assert_eq!(children[at].head, old.id, "order and index lead to the same leaf");
            let leaf = store.leaf(old.id);
            let (last, place) = (leaf.len() - 1, new.place());
            let stays = place.is_after(leaf.score(0), || leaf.member(0))
                && !place.is_after(leaf.score(last), || leaf.member(last));
            if stays {
                store.move_within(old, new);
                children[at].refresh(store);
            } else {
                store.take_out(old);
                lighten(store, children, at);
            }
            stays
        })
    }

    /// Descends to a leaf and lets `edit` change it, then rebalances the branches above. `edit` gets the children of
    /// the leaf's parent, the leaf's index among them and, in a descent by rank, the rank within the leaf. The set must
    /// not be empty.
    fn descend<R>(
        &mut self,
        place: Sought<'_>,
        edit: impl FnOnce(&mut Store, &mut Vec<Child>, usize, usize) -> R,
    ) -> R {
        let root = unshared(&mut self.root);
        let result = descend(&mut self.store, root, place, edit);
        if root.len() > FANOUT {
            let whole = std::mem::take(root);
            root.push(Child::branch(whole));
            settle(root, 0);
        }
        while let [Child { below: Some(below), .. }] = self.root.as_slice() {
            let below = Arc::clone(below);
            self.root = below;
        }
        result
    }
}

impl Child {
    fn leaf(id: u32, store: &Store) -> Self {
        let leaf = store.leaf(id);
        Child { first: leaf.score(0), count: leaf.len(), head: id, below: None }
    }

    /// Builds a branch from one or more children.
    fn branch(children: Vec<Child>) -> Self {
        let count = children.iter().map(|child| child.count).sum();
        Child { first: children[0].first, count, head: children[0].head, below: Some(Arc::new(children)) }
    }

    /// Recomputes this child's summary after its leaf changed.
    fn refresh(&mut self, store: &Store) {
        *self = Child::leaf(self.head, store);
    }
}

fn descend<R>(
    store: &mut Store,
    children: &mut Vec<Child>,
    place: Sought<'_>,
    edit: impl FnOnce(&mut Store, &mut Vec<Child>, usize, usize) -> R,
) -> R {
    let (at, place, rank) = match place {
        Sought::Order(bound) => (children_before(store, children, &bound).saturating_sub(1), place, 0),
        Sought::Rank(mut rank) => (child_of_rank(children, &mut rank), Sought::Rank(rank), rank),
    };
    let Some(below) = &mut children[at].below else { return edit(store, children, at, rank) };
    let before = store.len();
    let result = descend(store, unshared(below), place, edit);
    children[at].count = children[at].count + store.len() - before;
    settle(children, at);
    result
}

/// The number of children that begin before a bound.
fn children_before(store: &Store, children: &[Child], bound: &Bound<'_>) -> usize {
    let lower = bound.score().map_or(0, |score| scores_below(children, score));
    let is_before = |child: &Child| bound.is_after(child.first, || store.leaf(child.head).member(0));
    match children.get(lower).is_some_and(is_before) {
        true => lower + children[lower..].partition_point(is_before),
        false => lower,
    }
}

/// The number of children whose first score is lower than `score`.
#[inline(always)]
fn scores_below(children: &[Child], score: f64) -> usize {
    children.partition_point(|child| child.first < score)
}

/// The child in which a score belongs, ignoring ties with equal scores.
#[inline]
fn child_of_score(children: &[Child], score: f64) -> &Child {
    &children[scores_below(children, score).saturating_sub(1)]
}

/// The index of the child that holds `rank`. Converts `rank` to the rank within that child.
fn child_of_rank(children: &[Child], rank: &mut usize) -> usize {
    let found = children.iter().position(|child| {
        let here = *rank < child.count;
        *rank -= if here { 0 } else { child.count };
        here
    });
    found.expect("the rank lies within the branch")
}

/// Rebalances after the branch at `at` changed: drops it if it is empty, halves it if it is too wide, joins it to a
/// neighbour if it is sparse.
fn settle(children: &mut Vec<Child>, at: usize) {
    let Child { first, head, below: Some(below), .. } = &mut children[at] else {
        unreachable!("only branches are settled")
    };
    let width = below.len();
    if width == 0 {
        children.remove(at);
        return;
    }
    if width > FANOUT {
        let mut left = std::mem::take(unshared(below));
        let right = left.split_off(width / 2);
        left.shrink_to_fit();
        children[at] = Child::branch(left);
        add(children, at + 1, Child::branch(right));
        return;
    }
    (*first, *head) = (below[0].first, below[0].head);
    if width >= SPARSE_BRANCH {
        return;
    }
    let width = |at: usize| children[at].below.as_ref().map_or(0, |below| below.len());
    let fits = |left: usize| left + 1 < children.len() && width(left) + width(left + 1) <= FANOUT * 3 / 4;
    if let Some(left) = [Some(at), at.checked_sub(1)].into_iter().flatten().find(|&left| fits(left)) {
        let right = children.remove(left + 1).below.unwrap_or_default();
        let mut joined = children[left].below.take().map(Arc::unwrap_or_clone).unwrap_or_default();
        joined.extend(Arc::unwrap_or_clone(right));
        children[left] = Child::branch(joined);
    }
}

/// Puts a new member into the leaf at `at`, or into one beside it if there is no room.
fn insert(store: &mut Store, children: &mut Vec<Child>, mut at: usize, new: &Member<'_>) {
    loop {
        let id = children[at].head;
        let leaf = store.leaf(id);
        let place = leaf.count_before(&new.place());
        if leaf.admits(new.bytes.len()) {
            store.insert(id, place, new);
            children[at].refresh(store);
            return;
        }
        if place > 0 && place < leaf.len() {
            // For a huge member, split the leaf at the insertion point: it would not fit into a half either.
            let middle = if new.bytes.len() > leaf::MAX_BYTES / 2 { place } else { leaf.len() / 2 };
            let right = store.split(id, middle);
            children[at].refresh(store);
            add(children, at + 1, Child::leaf(right, store));
            at += usize::from(place > middle);
            continue;
        }
        let next = at + usize::from(place > 0);
        if place > 0 && next < children.len() && store.leaf(children[next].head).admits(new.bytes.len()) {
            at = next;
            continue;
        }
        let alone = store.insert_alone(new);
        add(children, next, Child::leaf(alone, store));
        return;
    }
}

/// Rebalances after the leaf at `at` lost members: drops it if it is empty, joins it to a neighbour if it is sparse.
fn lighten(store: &mut Store, children: &mut Vec<Child>, at: usize) {
    let id = children[at].head;
    let len = store.leaf(id).len();
    if len == 0 {
        store.free(id);
        children.remove(at);
        return;
    }
    children[at].refresh(store);
    if len >= SPARSE_LEAF {
        return;
    }
    for left in [Some(at), at.checked_sub(1)].into_iter().flatten() {
        if left + 1 < children.len()
            && let Some(joined) = store.join(children[left].head, children[left + 1].head)
        {
            children.remove(left + 1);
            children[left] = Child::leaf(joined, store);
            return;
        }
    }
}

/// Adds a child before the one at `at`, without the spare room that `Vec` would take.
fn add(children: &mut Vec<Child>, at: usize, child: Child) {
    reserve(children, 1);
    children.insert(at, child);
}

/// Makes room for more items, up to the end of the allocator's size class.
fn reserve<T>(items: &mut Vec<T>, additional: usize) {
    let needed = items.len() + additional;
    if needed > items.capacity() {
        let capacity = size_class(needed * size_of::<T>()) / size_of::<T>();
        items.reserve_exact(capacity - items.len());
    }
}
