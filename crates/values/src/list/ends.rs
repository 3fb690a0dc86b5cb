//! Pushes and pops on a quicklist. Mostly the node at that end takes them, and the tree keeps its shape.
//!
//! In a listpack each would move up to 8 KiB. So the node becomes a [`Deque`], until it is full or something else changes it. A lone
//! node stays as it is: short lists are many, and often trimmed after each push.

use super::interior::settle;
use super::node::insert_at;
use super::{ListLimits, ListNode, Towards};
use crate::entry::Entry;
use crate::listpack::Deque;
use crate::rope::Rope;

/// An end node of a list reserves spare room for 1/`SPARE_SHARE` of the list's elements, and [`MOST_SPARE_BYTES`] at
/// most.
const SPARE_SHARE: usize = 16;
const MOST_SPARE_BYTES: usize = 4096;

/// Adds an element at one end of a quicklist.
#[inline(always)]
pub(super) fn push(rope: &mut Rope<ListNode>, end: Towards, element: &[u8], limits: &ListLimits) {
    let len = rope.weight();
    if !size_at(rope, end).is_some_and(|(bytes, count)| limits.holds(bytes, count + 1, element.len())) {
        return push_elsewhere(rope, end, element, limits);
    }
    let spare = || (len / SPARE_SHARE).saturating_mul(element.len()).min(MOST_SPARE_BYTES);
    match end {
        Towards::Head => deque_at(rope, end, 1).push_front(element, spare),
        Towards::Tail => deque_at(rope, end, 1).push_back(element, spare),
    }
    settle(rope, if end == Towards::Head { 0 } else { len }, limits);
}

#[inline(never)]
fn push_elsewhere(rope: &mut Rope<ListNode>, end: Towards, element: &[u8], limits: &ListLimits) {
    let (outermost, index) =
        if end == Towards::Head { (0, 0) } else { (rope.weight().saturating_sub(1), rope.weight()) };
    if let Some(ListNode::End(_)) = node_at(rope, end) {
        rope.update(outermost, |node, _| _ = node.open());
    }
    insert_at(rope, index, element, limits);
}

/// Passes the element at one end to `read` and removes it, if the list has several nodes and that does not empty the
/// end node.
#[inline(always)]
pub(super) fn pop<R>(
    rope: &mut Rope<ListNode>,
    end: Towards,
    limits: &ListLimits,
    read: impl FnOnce(Entry<'_>) -> R,
) -> Option<R> {
    size_at(rope, end).filter(|(_, count)| *count > 1)?;
    let result = match end {
        Towards::Head => deque_at(rope, end, -1).pop_front(read),
        Towards::Tail => deque_at(rope, end, -1).pop_back(read),
    };
    settle(rope, if end == Towards::Head { 0 } else { rope.weight() }, limits);
    Some(result)
}

#[inline(always)]
fn node_at(rope: &Rope<ListNode>, end: Towards) -> Option<&ListNode> {
    if end == Towards::Head { rope.first() } else { rope.last() }
}

/// The byte and element counts of the node at one end of a quicklist, if it is a deque or may become one.
#[inline(always)]
fn size_at(rope: &Rope<ListNode>, end: Towards) -> Option<(usize, usize)> {
    match node_at(rope, end).filter(|_| rope.only_leaf().is_none())? {
        ListNode::End(deque) => Some((deque.as_bytes().len(), deque.len())),
        ListNode::Packed(pack) => Some((pack.as_bytes().len(), pack.len())),
        ListNode::Plain(_) | ListNode::Interior(_) => None,
    }
}

/// The node at one end as a deque, which is about to `gain` elements. [`size_at`] must have accepted that node.
#[inline(always)]
fn deque_at(rope: &mut Rope<ListNode>, end: Towards, gain: isize) -> &mut Deque {
    let node = if end == Towards::Head { rope.first_mut(gain) } else { rope.last_mut(gain) };
    if let ListNode::Packed(pack) = node {
        *node = ListNode::End(Box::new(Deque::new(pack)));
    }
    let ListNode::End(deque) = node else { unreachable!("the node was a listpack") };
    deque
}
