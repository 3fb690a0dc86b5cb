//! The work of a slow command, in two parts: the part that needs the engine runs in short steps, and the rest runs
//! after them.
//!
//! The engine serves one client at a time, so a command that reads every key or sorts a million elements would keep all
//! others waiting, and a Sentinel would take the node for dead. [`Work`] holds all that such a command needs to
//! continue, so that the engine can be released between its steps and before its answer.

use std::sync::Arc;

use redoubt_wire::resp::reply::Reply;

use super::Cx;
use super::lcs::Lcs;
use super::sort::Sort;
use super::walk::Walk;
use crate::Engine;
use crate::request::Task;

/// A slow command in progress.
#[derive(Clone, Debug)]
pub enum Work {
    /// A KEYS or SCAN in progress.
    Walk(Walk),
    /// An LCS in progress.
    Lcs(Lcs),
    /// A SORT in progress.
    Sort(Sort),
    /// A large read in progress, such as SMEMBERS or HGETALL.
    Read(Reading),
}

/// A read of many elements from values that were frozen when the command began.
#[derive(Clone)]
pub struct Reading {
    elements: usize,
    answer: Arc<dyn Fn(&mut Reply) + Send + Sync>,
}

impl Reading {
    /// A read of `elements` elements, whose reply `answer` writes. The closure owns the values it reads: a clone of a
    /// large value shares everything with the one in the keyspace.
    pub fn new(elements: usize, answer: impl Fn(&mut Reply) + Send + Sync + 'static) -> Reading {
        Reading { elements, answer: Arc::new(answer) }
    }
}

impl std::fmt::Debug for Reading {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a read of {} elements", self.elements)
    }
}

/// The maximum number of elements that are read under the engine's lock; a larger read runs without it.
pub const READ_AT_ONCE: usize = 4096;

impl Work {
    /// Runs one step of less than a millisecond. Returns whether the engine is needed again. The reply has `room` bytes.
    pub fn turn(&mut self, engine: &Engine, room: usize) -> bool {
        match self {
            Work::Walk(walk) => walk.turn(engine, room),
            Work::Lcs(_) | Work::Sort(_) | Work::Read(_) => false,
        }
    }

    /// Whether [`Work::answer`] takes longer than one step.
    pub fn answers_slowly(&self) -> bool {
        match self {
            Work::Walk(_) => false,
            Work::Lcs(lcs) => lcs.steps() > 100_000,
            Work::Sort(sort) => sort.steps() > 1000,
            Work::Read(reading) => reading.elements > READ_AT_ONCE,
        }
    }

    /// Does the work that needs no engine, which may take long, and writes the reply.
    pub fn answer(self, reply: &mut Reply) {
        match self {
            Work::Walk(walk) => walk.answer(reply),
            Work::Lcs(lcs) => lcs.answer(reply),
            Work::Sort(sort) => sort.answer(reply),
            Work::Read(reading) => (reading.answer)(reply),
        }
    }
}

impl Cx<'_> {
    /// Answers with `write`, which reads `elements` elements of `value`: at once if they are few.
    pub(super) fn read_all<T: Send + Sync + 'static>(
        &mut self,
        value: T,
        elements: usize,
        write: impl Fn(&T, &mut Reply) + Send + Sync + 'static,
        reply: &mut Reply,
    ) {
        self.carry_out(Work::Read(Reading::new(elements, move |reply| write(&value, reply))), reply);
    }

    /// Replies with the result of `work`. If that takes long, other clients are served meanwhile; in EXEC it is atomic
    /// with the other commands.
    pub(super) fn carry_out(&mut self, mut work: Work, reply: &mut Reply) {
        let mut unfinished = self.advance(&mut work, reply);
        if !self.in_exec && (unfinished || work.answers_slowly()) {
            return self.pend(Task::Work(Box::new(work)), reply);
        }
        while unfinished {
            unfinished = self.advance(&mut work, reply);
        }
        work.answer(reply);
    }
}

#[cfg(test)]
mod tests {
    use redoubt_wire::resp::reply::Protocol;

    use super::super::walk::Filter;
    use super::*;
    use crate::testing::Harness;

    #[test]
    fn what_is_sorted_is_what_was_there_when_it_was_asked_for() {
        let mut h = Harness::new();
        let numbers: Vec<String> = (0..2000).rev().map(|n| n.to_string()).collect();
        h.run(&format!("RPUSH l {}", numbers.join(" ")));
        let Some(object) = h.engine.dataset.keyspace.find(0, b"l") else { panic!("no list") };
        let work = Work::Sort(Sort::plain(object).unwrap());
        assert!(work.answers_slowly());
        h.run("DEL l");
        h.run("RPUSH l other");
        let mut reply = Reply::new(Protocol::Resp2);
        work.answer(&mut reply);
        assert!(reply.buf.starts_with(b"*2000\r\n$1\r\n0\r\n$1\r\n1\r\n"));
    }

    #[test]
    fn a_walk_needs_the_engine_again_and_then_answers_at_once() {
        let mut h = Harness::new();
        h.run("DEBUG POPULATE 10000 k");
        let mut work = Work::Walk(Walk::keys(0, Filter::default()));
        assert!(work.turn(&h.engine, usize::MAX));
        assert!(!work.answers_slowly());
    }
}
