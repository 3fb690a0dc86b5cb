//! The event queue of a simulator. Times are numbers in the simulator's own unit.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// A bit in an event's sort order that puts it after all ordinary events of the same time.
const LAST: u64 = 1 << 63;

/// The events to come, soonest first. Events of the same moment keep the order in which they were pushed.
#[derive(Debug)]
pub struct Queue<E> {
    heap: BinaryHeap<Entry<E>>,
    pushed: u64,
}

/// An event with its position in the queue.
#[derive(Debug)]
pub struct Entry<E> {
    /// When the event happens.
    pub at: u64,
    /// The scheduled event.
    pub event: E,
    order: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Queue { heap: BinaryHeap::new(), pushed: 0 }
    }
}

impl<E> Queue<E> {
    /// Schedules an event.
    pub fn push(&mut self, at: u64, event: E) {
        self.pushed += 1;
        self.heap.push(Entry { at, event, order: self.pushed });
    }

    /// Schedules an event behind all that [`Queue::push`] schedules for the same moment, earlier or later. Timers use this, so that a
    /// message that has arrived is never taken for missing.
    pub fn push_last(&mut self, at: u64, event: E) {
        self.pushed += 1;
        self.heap.push(Entry { at, event, order: self.pushed | LAST });
    }

    /// Puts an event back for a later moment. It keeps its order, so a stopped process finds its events as they came.
    pub fn postpone(&mut self, entry: Entry<E>, until: u64) {
        self.heap.push(Entry { at: until, ..entry });
    }

    /// The time of the next event, or `u64::MAX` if there is none.
    pub fn next_at(&self) -> u64 {
        self.heap.peek().map_or(u64::MAX, |entry| entry.at)
    }

    /// Takes the next event, unless it happens after `until`.
    pub fn pop_due(&mut self, until: u64) -> Option<Entry<E>> {
        if self.next_at() <= until { self.heap.pop() } else { None }
    }

    /// Removes the chosen events, and returns them in the order in which they would have happened.
    pub fn remove(&mut self, is_chosen: impl Fn(&E) -> bool) -> Vec<E> {
        let (mut chosen, kept): (Vec<_>, Vec<_>) =
            self.heap.drain().partition(|entry| is_chosen(&entry.event));
        self.heap = kept.into();
        chosen.sort_by_key(|entry| (entry.at, entry.order));
        chosen.into_iter().map(|entry| entry.event).collect()
    }

    /// The number of events that were ever scheduled.
    pub fn pushed(&self) -> u64 {
        self.pushed
    }
}

impl<E> Ord for Entry<E> {
    /// The soonest entry is the greatest, because the heap yields its greatest first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.order).cmp(&(self.at, self.order))
    }
}

impl<E> PartialOrd for Entry<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> PartialEq for Entry<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<E> Eq for Entry<E> {}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue_of(events: &[(u64, char)]) -> Queue<char> {
        let mut queue = Queue::default();
        events.iter().for_each(|&(at, name)| queue.push(at, name));
        queue
    }

    fn drain(queue: &mut Queue<char>, until: u64) -> String {
        std::iter::from_fn(|| queue.pop_due(until)).map(|entry| entry.event).collect()
    }

    #[test]
    fn events_come_in_the_order_of_time_then_of_entry() {
        let mut queue = queue_of(&[(5, 'c'), (1, 'a'), (5, 'd'), (2, 'b')]);
        assert_eq!(queue.next_at(), 1);
        assert_eq!(drain(&mut queue, 4), "ab");
        assert_eq!(drain(&mut queue, u64::MAX), "cd");
        assert_eq!(queue.next_at(), u64::MAX);
    }

    #[test]
    fn a_timer_follows_the_messages_of_its_moment_also_when_postponed() {
        let mut queue = Queue::default();
        queue.push_last(1, 'c');
        queue.push(1, 'a');
        queue.push(9, 'b');
        while let Some(entry) = queue.pop_due(1) {
            queue.postpone(entry, 9);
        }
        assert_eq!(drain(&mut queue, 9), "abc");
    }

    #[test]
    fn removed_and_remaining_events_keep_their_order() {
        let mut queue = queue_of(&[(3, 'B'), (3, 'b'), (1, 'A'), (3, 'C'), (2, 'a')]);
        assert_eq!(queue.remove(char::is_ascii_uppercase), ['A', 'B', 'C']);
        assert_eq!(drain(&mut queue, 3), "ab");
    }
}
