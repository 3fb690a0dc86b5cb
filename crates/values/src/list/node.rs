//! The nodes of a quicklist, what fits into one, and the edits on a rope of them.

use std::ops::Range;

use super::interior::{Interior, settle};
use super::{NodeRef, Towards};
use crate::Mover;
use crate::entry::{Entry, Needle};
use crate::listpack::{Deque, Iter, ListPack};
use crate::rope::{Leaf, Rope};

/// Byte limits that `list-max-listpack-size` -1 to -5 stand for.
const SIZE_CLASSES: [usize; 5] = [4096, 8192, 16384, 32768, 65536];
/// The byte limit for a listpack of several elements, when the directive limits only their number.
const SAFE_BYTES: usize = 8192;
/// Added to an element's length for its encoding and backlen when checking whether it still fits.
const ELEMENT_OVERHEAD: usize = 8;
/// The size in bytes of a listpack's header and terminator.
const PACK_OVERHEAD: usize = 7;

/// The directives that decide the encoding of lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListLimits {
    /// `list-max-listpack-size`: positive, the most elements of a listpack; -1 to -5, its most bytes
    /// (4, 8, 16, 32, 64 KiB). Default -2.
    pub max_listpack_size: i32,
    /// The length from which an element of a quicklist always has a node of its own (DEBUG QUICKLIST-PACKED-THRESHOLD).
    /// Default 1 GiB.
    pub packed_threshold: usize,
    /// `list-compress-depth`: nodes at each end that stay uncompressed; 0, the default, compresses none.
    pub compress_depth: usize,
}

impl Default for ListLimits {
    fn default() -> Self {
        ListLimits { max_listpack_size: -2, packed_threshold: ListPack::MAX_BYTES, compress_depth: 0 }
    }
}

impl ListLimits {
    /// The maximum bytes and elements of a node; a quantity that the directive does not limit is `usize::MAX`.
    #[inline]
    fn bounds(&self) -> (usize, usize) {
        match usize::try_from(self.max_listpack_size) {
            Ok(elements) => (usize::MAX, elements.max(1)),
            Err(_) => {
                let class = self.max_listpack_size.unsigned_abs() as usize - 1;
                (SIZE_CLASSES[class.min(SIZE_CLASSES.len() - 1)], usize::MAX)
            }
        }
    }

    /// Whether a listpack with this many bytes and elements would be too large.
    #[inline]
    pub(super) fn exceeded_by(&self, bytes: usize, elements: usize) -> bool {
        let (max_bytes, max_elements) = self.bounds();
        let max_bytes = if max_bytes == usize::MAX { SAFE_BYTES } else { max_bytes };
        bytes > max_bytes || elements > max_elements
    }

    /// Whether an element of `len` bytes must have a quicklist node of its own.
    fn stands_alone(&self, len: usize) -> bool {
        len >= self.packed_threshold || self.exceeded_by(PACK_OVERHEAD + len + ELEMENT_OVERHEAD, 1)
    }

    /// Whether `node` has room for one more element of `len` bytes.
    fn admits(&self, node: &ListNode, len: usize) -> bool {
        let stored = NodeRef::from(node);
        stored.is_packed && self.holds(stored.len, node.weight() + 1, len)
    }

    /// Whether a listpack of `bytes` bytes may take an element of `len` bytes, after which it has `elements` elements.
    #[inline]
    pub(super) fn holds(&self, bytes: usize, elements: usize, len: usize) -> bool {
        len < self.packed_threshold && !self.exceeded_by(bytes + len + ELEMENT_OVERHEAD, elements)
    }
}

/// A node of a quicklist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListNode {
    /// A listpack of elements.
    Packed(ListPack),
    /// A listpack at an end of the list, with room for pushes and pops.
    End(Box<Deque>),
    /// A single element that is too large for a listpack.
    Plain(Vec<u8>),
    /// An interior node: a listpack or a single element, compressed.
    Interior(Box<Interior>),
}

impl Leaf for ListNode {
    fn weight(&self) -> usize {
        match self {
            ListNode::Packed(pack) => pack.len(),
            ListNode::End(deque) => deque.len(),
            ListNode::Plain(_) => 1,
            ListNode::Interior(interior) => interior.elements,
        }
    }
}

impl ListNode {
    /// Builds a quicklist node with one element.
    fn of(element: &[u8], limits: &ListLimits) -> Self {
        if limits.stands_alone(element.len()) {
            return ListNode::Plain(element.to_vec());
        }
        let mut pack = ListPack::new();
        pack.push_back(element);
        ListNode::Packed(pack)
    }

    pub(super) fn memory_usage(&self) -> usize {
        match self {
            ListNode::Packed(pack) => pack.memory_usage(),
            ListNode::End(deque) => deque.memory_usage(),
            ListNode::Plain(bytes) => bytes.capacity(),
            ListNode::Interior(interior) => interior.memory_usage(),
        }
    }

    /// Moves those of the node's allocations that are due.
    pub(super) fn defrag(&mut self, mover: &mut Mover) {
        match self {
            ListNode::Packed(pack) => _ = pack.defrag(mover),
            ListNode::End(deque) => mover.boxed(deque).defrag(mover),
            ListNode::Plain(bytes) => mover.vec(bytes),
            ListNode::Interior(interior) => mover.boxed(interior).defrag(mover),
        }
    }

    pub(super) fn get(&self, index: usize) -> Option<Entry<'_>> {
        match self {
            ListNode::Packed(pack) => pack.get(index),
            ListNode::End(deque) => deque.iter().starting_at(index).next(),
            ListNode::Plain(bytes) => (index == 0).then_some(Entry::Str(bytes)),
            ListNode::Interior(_) => unreachable!("the caller has made the node readable"),
        }
    }

    /// Visits this node's elements that lie in `range` of the list; at least one does. The node starts at index `begin`
    /// of the list.
    #[inline]
    pub(super) fn visit<E>(
        &self,
        begin: usize,
        range: &Range<usize>,
        towards: Towards,
        visit: &mut impl FnMut(Entry<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let inner = range.start.saturating_sub(begin)..(range.end - begin).min(self.weight());
        match &*self.readable() {
            ListNode::Packed(pack) => visit_pack(pack.iter(), inner, towards, visit),
            ListNode::End(deque) => visit_pack(deque.iter(), inner, towards, visit),
            single => single.get(0).map_or(Ok(()), visit),
        }
    }

    /// The listpack of a node that has several elements or room for them, to be changed.
    #[inline]
    fn pack_mut(&mut self) -> &mut ListPack {
        match self.open() {
            ListNode::Packed(pack) => pack,
            _ => unreachable!("a single element is replaced or removed whole"),
        }
    }

    /// Whether a list of this node alone may be a plain listpack, at the limit divided by `margin`.
    pub(super) fn fits_small(&self, limits: &ListLimits, margin: usize) -> bool {
        let (max_bytes, max_elements) = limits.bounds();
        let bytes = match self {
            ListNode::Packed(_) | ListNode::End(_) => NodeRef::from(self).len,
            ListNode::Plain(bytes) if bytes.len() >= limits.packed_threshold => return false,
            ListNode::Plain(bytes) => PACK_OVERHEAD + bytes.len(),
            ListNode::Interior(_) => return false,
        };
        bytes <= max_bytes / margin && self.weight() <= max_elements / margin
    }

    pub(super) fn into_listpack(self) -> ListPack {
        match self {
            ListNode::Packed(pack) => pack,
            ListNode::End(deque) => deque.to_listpack(),
            ListNode::Interior(interior) => interior.as_node_ref().to_node().into_listpack(),
            ListNode::Plain(bytes) => {
                let mut pack = ListPack::new();
                pack.push_back(&bytes);
                pack
            }
        }
    }

    /// Splits the node into non-empty nodes that do not exceed any limit by much.
    pub(super) fn cut_to_size(self, limits: &ListLimits) -> Vec<ListNode> {
        let largest = SIZE_CLASSES[SIZE_CLASSES.len() - 1];
        let is_too_large = |bytes, len| if len == 1 { limits.exceeded_by(bytes, 1) } else { bytes > largest };
        match self {
            ListNode::Packed(pack) if pack.is_empty() => Vec::new(),
            ListNode::Packed(pack) if is_too_large(pack.as_bytes().len(), pack.len()) => {
                let mut rope = Rope::new();
                for entry in &pack {
                    let end = rope.weight();
                    entry.with_bytes(|bytes| insert_at(&mut rope, end, bytes, limits));
                }
                rope.leaves().cloned().collect()
            }
            node => vec![node],
        }
    }
}

#[inline]
pub(super) fn visit_pack<E>(
    elements: Iter<'_>,
    range: Range<usize>,
    towards: Towards,
    visit: &mut impl FnMut(Entry<'_>) -> Result<(), E>,
) -> Result<(), E> {
    match towards {
        Towards::Tail => elements.starting_at(range.start).take(range.len()).try_for_each(visit),
        Towards::Head => elements.ending_at(range.end).rev().take(range.len()).try_for_each(visit),
    }
}

/// Inserts an element before the one at `index`, or at the end: into the node there, else into the previous one if the
/// index is between the two, else into a new node, for which a full one is split.
pub(super) fn insert_at(rope: &mut Rope<ListNode>, index: usize, element: &[u8], limits: &ListLimits) {
    let here = rope.locate(index).map(|(node, inner)| (limits.admits(node, element.len()), inner));
    let inner = here.map_or(0, |(_, inner)| inner);
    if let Some((true, _)) = here {
        rope.update(index, |node, inner| node.pack_mut().insert(inner, element));
        return settle(rope, index, limits);
    }
    if inner > 0 {
        let tail = rope.update(index, |node, inner| node.pack_mut().split_off(inner));
        rope.insert(index, ListNode::Packed(tail.expect("the index was located")));
        // After the split the index is between the node's two halves, either of which may have room.
        return insert_at(rope, index, element, limits);
    }
    let before = index.checked_sub(1).and_then(|last| rope.locate(last));
    if before.is_some_and(|(node, _)| limits.admits(node, element.len())) {
        rope.update(index - 1, |node, inner| node.pack_mut().insert(inner + 1, element));
    } else {
        rope.insert(index, ListNode::of(element, limits));
    }
    settle(rope, index, limits);
}

/// Replaces the element at `index`, in place where the node has room for it.
pub(super) fn replace_at(rope: &mut Rope<ListNode>, index: usize, element: &[u8], limits: &ListLimits) {
    let replaced = rope.update(index, |node, inner| match node.open() {
        // Count the new element's bytes as if they were added, without subtracting the old one's.
        ListNode::Packed(pack) if limits.holds(pack.as_bytes().len(), pack.len(), element.len()) => {
            pack.replace(inner, element);
            true
        }
        node @ ListNode::Plain(_) => {
            *node = ListNode::of(element, limits);
            true
        }
        _ => false,
    });
    if replaced == Some(false) {
        remove_range(rope, index, 1);
        insert_at(rope, index, element, limits);
    } else {
        settle(rope, index, limits);
    }
}

/// Removes up to `count` elements from `start` on. Nodes at either end of the range are edited; those between are cut
/// out of the tree without being read, and returned.
pub(super) fn remove_range(rope: &mut Rope<ListNode>, start: usize, count: usize) -> Rope<ListNode> {
    let mut left = count.min(rope.weight().saturating_sub(start));
    left -= remove_within(rope, start, left);
    if left == 0 {
        return Rope::new();
    }
    if let Some((_, tail)) = rope.locate(start + left) {
        left -= remove_within(rope, start + left - tail.min(left), tail.min(left));
    }
    match rope.locate(start) {
        Some((node, _)) if node.weight() == left => {
            rope.remove(start);
            Rope::new()
        }
        Some(_) if left > 0 => {
            let mut removed = rope.split_off(start);
            rope.append(removed.split_off(left));
            removed
        }
        _ => Rope::new(),
    }
}

/// Removes up to `count` elements from `start` on as far as they are in its node, unless that is all of the node,
/// and returns how many.
fn remove_within(rope: &mut Rope<ListNode>, start: usize, count: usize) -> usize {
    let Some((node, inner)) = rope.locate(start) else { return 0 };
    let taken = count.min(node.weight() - inner);
    if taken == 0 || taken == node.weight() {
        return 0;
    }
    rope.update(start, |node, inner| node.pack_mut().remove_range(inner, taken));
    taken
}

/// Removes up to `limit` elements equal to `needle` from one end on, and returns how many. Nodes
/// without a match are not copied.
pub(super) fn remove_matching(
    rope: &mut Rope<ListNode>,
    needle: &Needle<'_>,
    limit: usize,
    from_tail: bool,
    limits: &ListLimits,
) -> usize {
    let mut removed = 0;
    // `edge` is where the unvisited part of the list begins, or where it ends when walking from the tail.
    let mut edge = if from_tail { rope.weight() } else { 0 };
    while removed < limit {
        let probe = if from_tail { edge.checked_sub(1) } else { Some(edge) };
        let Some((node, _)) = probe.and_then(|probe| rope.locate(probe)) else { break };
        let probe = probe.expect("it was located");
        let weight = node.weight();
        let matches = match &*node.readable() {
            ListNode::Packed(pack) => pack.matches(needle),
            ListNode::End(deque) => deque.iter().filter(|element| element.matches(needle)).count(),
            single => single.get(0).is_some_and(|element| element.matches(needle)).into(),
        };
        let taken = matches.min(limit - removed);
        if taken == weight {
            rope.remove(probe);
        } else if taken > 0 {
            rope.update(probe, |node, _| node.pack_mut().remove_matching(needle, taken, from_tail));
        }
        removed += taken;
        edge = if from_tail { edge - weight } else { edge + weight - taken };
        if taken > 0 {
            settle(rope, edge, limits);
        }
    }
    removed
}
