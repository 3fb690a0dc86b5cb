//! The queries that were sent over a connection and not yet answered, in order.
//!
//! A reply belongs to the oldest query, even one that has timed out: that keeps its position until its reply comes.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The maximum number of unanswered questions on one connection.
pub(super) const LONGEST: usize = 256;

#[derive(Debug)]
struct Entry<T> {
    what: T,
    since: Instant,
    /// The deadline for the question's answer; `None` if nobody waits for it any more.
    until: Option<Instant>,
}

/// The unanswered queries on one connection.
#[derive(Debug)]
pub(super) struct Pipeline<T> {
    entries: VecDeque<Entry<T>>,
    /// The time without an answer after which the connection is given up.
    timeout: Duration,
}

impl<T> Pipeline<T> {
    pub(super) fn new(timeout: Duration) -> Self {
        Pipeline { entries: VecDeque::new(), timeout }
    }

    /// Records a query that was sent. `until` is the deadline for its answer, if anything waits for it.
    pub(super) fn push(&mut self, what: T, until: Option<Instant>) {
        self.entries.push_back(Entry { what, since: Instant::now(), until });
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= LONGEST
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Takes the question that a reply belongs to, with its deadline.
    pub(super) fn pop(&mut self) -> Option<(T, Option<Instant>)> {
        self.entries.pop_front().map(|entry| (entry.what, entry.until))
    }

    /// The oldest unanswered query.
    pub(super) fn first_mut(&mut self) -> Option<&mut T> {
        self.entries.front_mut().map(|entry| &mut entry.what)
    }

    /// The time at which the next query or the connection times out.
    pub(super) fn due(&self) -> Option<Instant> {
        let oldest = self.entries.front().map(|entry| entry.since + self.timeout);
        self.entries.iter().filter_map(|entry| entry.until).chain(oldest).min()
    }

    /// The questions whose deadline has just passed; nobody waits for them from now on.
    pub(super) fn overdue(&mut self) -> impl Iterator<Item = &T> {
        let now = Instant::now();
        let over = move |entry: &&mut Entry<T>| entry.until.is_some_and(|until| until <= now);
        self.entries.iter_mut().filter(over).map(|entry| {
            entry.until = None;
            &entry.what
        })
    }

    /// Whether the oldest question was not answered for so long that the connection is of no use.
    pub(super) fn is_silent(&self) -> bool {
        self.entries.front().is_some_and(|entry| entry.since + self.timeout <= Instant::now())
    }

    /// Clears the pipeline, and returns the questions that are still awaited.
    pub(super) fn give_up(&mut self) -> impl Iterator<Item = T> + '_ {
        self.entries.drain(..).filter(|entry| entry.until.is_some()).map(|entry| entry.what)
    }
}
