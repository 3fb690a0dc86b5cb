//! An incremental read of a whole database: KEYS, and SCAN with a COUNT that amounts to the same.
//!
//! Millions of keys take a second and more, which is too long to hold the engine. So a walk is a value that remembers
//! its position. Each [`Walk::turn`] continues from there for a bounded number of keys, and its caller lets other
//! clients work in between:
//!
//! ```text
//!   KEYS user:*        turn: positions 0 to a        (SET, GET, PING of others)
//!                      turn: positions a to b        (the table grows by a bucket)
//!                      turn: positions b to the end
//!                      answer
//! ```
//!
//! The position is one in scan order, which depends on a key's hash alone. So a key that exists all the time is found
//! exactly once, however the table grows and shrinks in between; one that is added or deleted meanwhile may be found or
//! not, as if the command had run a little earlier or later for it. A database that SWAPDB gives another number
//! meanwhile is read to its end.

use std::ops::RangeInclusive;

use redoubt_keyspace::database::{Database, Layout, start_of};
use redoubt_keyspace::object::Object;
use redoubt_wire::glob::glob_match;
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::slots::{hash_tag, key_slot};

use crate::Engine;

/// The number of keys that one step visits: a few tenths of a millisecond, most of it waiting for memory.
pub const KEYS_PER_TURN: usize = 2048;

/// The filter of KEYS or SCAN: a pattern and a type.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// The glob pattern that key names must match.
    pub pattern: Option<Vec<u8>>,
    /// The name of the type that values must have.
    pub kind: Option<Vec<u8>>,
}

impl Filter {
    /// Whether the key's name passes the filter.
    pub fn names(&self, key: &[u8]) -> bool {
        self.pattern.as_ref().is_none_or(|pattern| glob_match(pattern, key, false))
    }

    /// The hash slot of all keys that pass, if the pattern has a hash tag and is literal up to its end.
    pub fn slot(&self) -> Option<u16> {
        let pattern = self.pattern.as_deref()?;
        let literal = pattern.split(|byte| b"*?[\\".contains(byte)).next()?;
        hash_tag(literal).map(|_| key_slot(literal))
    }

    /// The scan positions at which `table` can have keys that pass.
    pub fn positions(&self, table: &Database) -> RangeInclusive<u64> {
        match (table.layout(), self.slot()) {
            (Layout::BySlot, Some(slot)) => start_of(slot)..=start_of(slot) + (start_of(1) - 1),
            _ => 0..=u64::MAX,
        }
    }

    /// Whether the object's type passes the filter.
    pub fn types(&self, object: &Object) -> bool {
        self.kind.as_ref().is_none_or(|kind| kind.eq_ignore_ascii_case(object.kind().name().as_bytes()))
    }
}

/// A KEYS or SCAN in progress.
#[derive(Clone, Debug)]
pub struct Walk {
    db: usize,
    /// The identity of the walked database, from the first step on, even if SWAPDB changes its number.
    identity: Option<usize>,
    filter: Filter,
    /// The scan position of the first keys that are still to be visited.
    from: u64,
    /// The number of keys still to be visited; SCAN stops at 0, and KEYS has no limit.
    left: usize,
    done: bool,
    /// The command is SCAN, whose reply begins with the next cursor.
    with_cursor: bool,
    /// The encoded results of each step. One buffer that grows would be copied again and again.
    found: Vec<Vec<u8>>,
    count: usize,
    /// The bytes in `found`, or all the room of the reply if keys did not fit into that.
    bytes: usize,
}

impl Walk {
    /// Begins a walk for KEYS: all keys of `db` that pass `filter`.
    pub fn keys(db: usize, filter: Filter) -> Walk {
        let (from, left, found) = (0, usize::MAX, Vec::new());
        Walk {
            db,
            identity: None,
            filter,
            from,
            left,
            done: false,
            with_cursor: false,
            found,
            count: 0,
            bytes: 0,
        }
    }

    /// Begins a walk for SCAN, which starts at `cursor` and ends after `count` keys.
    pub fn scan(db: usize, filter: Filter, cursor: u64, count: usize) -> Walk {
        Walk { from: cursor.reverse_bits(), left: count, with_cursor: true, ..Walk::keys(db, filter) }
    }

    /// Continues the walk for about [`KEYS_PER_TURN`] keys. Returns whether there is more to do. A walk ends
    /// early when its keys have filled the `room` of its reply, which [`Walk::answer`] then cuts.
    pub fn turn(&mut self, engine: &Engine, room: usize) -> bool {
        let identity = *self.identity.get_or_insert_with(|| engine.dataset.keyspace.identity(self.db));
        let table = engine.dataset.keyspace.table_of(identity);
        let mut reply = Reply::new(Protocol::Resp2);
        reply.limit_to(room.saturating_sub(self.bytes));
        let positions = self.filter.positions(table);
        self.from = self.from.max(*positions.start());
        let start = self.from;
        let mut visited = 0;
        while !self.done && visited < KEYS_PER_TURN.min(self.left) {
            let (filter, count, mut seen) = (&self.filter, &mut self.count, 0);
            // The first bucket may have been merged with one that was already visited. Later buckets of this step are
            // unvisited.
            let joined = self.from == start && start != 0;
            let next = table.scan(self.from.reverse_bits(), |object| {
                if joined && table.position(table.hash(object.key())) < start {
                    return;
                }
                seen += 1;
                let alive = object.expiry_ms().is_none_or(|at| at >= engine.running.now_ms);
                if alive && filter.names(object.key()) && filter.types(object) {
                    reply.bulk(object.key());
                    *count += 1;
                }
            });
            // An empty bucket counts as one visited key.
            visited += seen.max(1);
            self.from = if positions.contains(&next.reverse_bits()) { next.reverse_bits() } else { 0 };
            self.done = self.from == 0;
        }
        self.left = self.left.saturating_sub(visited);
        self.done |= self.left == 0 || reply.is_cut();
        self.bytes = if reply.is_cut() { room } else { self.bytes + reply.buf.len() };
        if !reply.buf.is_empty() {
            self.found.push(reply.buf);
        }
        !self.done
    }

    /// Writes the reply of KEYS or SCAN.
    pub fn answer(self, reply: &mut Reply) {
        if self.with_cursor {
            reply.array(2);
            reply.bulk(self.from.reverse_bits().to_string().as_bytes());
        }
        reply.array(self.count);
        reply.reserve(self.bytes);
        self.found.into_iter().for_each(|found| reply.encoded(&found));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Harness;

    /// The key names in a reply of KEYS or SCAN, sorted.
    fn names(walk: Walk) -> Vec<String> {
        let mut reply = Reply::new(Protocol::Resp2);
        walk.answer(&mut reply);
        let text = String::from_utf8(reply.buf).unwrap();
        let mut names: Vec<String> =
            text.lines().filter(|line| line.starts_with("k:")).map(String::from).collect();
        names.sort();
        names
    }

    #[test]
    fn a_walk_in_turns_finds_each_key_that_stays_once() {
        const STAY: usize = 2 * KEYS_PER_TURN;
        let mut h = Harness::new();
        let mut expected: Vec<String> = (0..STAY).map(|i| format!("k:{i}")).collect();
        expected.sort();
        for grows_first in [true, false] {
            h.run("FLUSHALL");
            h.run(&format!("DEBUG POPULATE {STAY} k"));
            let change = |h: &mut Harness, grow: bool| match grow {
                true => h.run(&format!("DEBUG POPULATE {} other", 3 * STAY)),
                false => {
                    let others = (0..3 * STAY).map(|i| format!("other:{i}"));
                    h.run(&format!("DEL {}", others.collect::<Vec<_>>().join(" ")))
                }
            };
            change(&mut h, !grows_first);
            let mut walk = Walk::keys(0, Filter { pattern: Some(b"k:*".to_vec()), kind: None });
            let mut turns = 0;
            while walk.turn(&h.engine, usize::MAX) {
                change(&mut h, (turns % 2 == 0) == grows_first);
                turns += 1;
            }
            assert!(turns > 1, "the walk had no break");
            assert_eq!(names(walk), expected);
        }
    }

    #[test]
    fn a_walk_stays_with_its_database_when_that_gets_another_number() {
        let mut h = Harness::new();
        h.run(&format!("DEBUG POPULATE {} k", 3 * KEYS_PER_TURN));
        let mut walk = Walk::keys(0, Filter::default());
        assert!(walk.turn(&h.engine, usize::MAX));
        h.run("SWAPDB 0 1");
        h.run("SET other 1");
        while walk.turn(&h.engine, usize::MAX) {}
        assert_eq!(names(walk).len(), 3 * KEYS_PER_TURN);
    }

    #[test]
    fn one_turn_looks_at_a_bounded_number_of_keys() {
        let mut h = Harness::new();
        h.run(&format!("DEBUG POPULATE {} k", 10 * KEYS_PER_TURN));
        let mut walk = Walk::keys(0, Filter::default());
        assert!(walk.turn(&h.engine, usize::MAX));
        assert!(walk.count < KEYS_PER_TURN + 100, "{} keys in one turn", walk.count);
    }

    #[test]
    fn scan_with_a_large_count_goes_on_where_it_ended() {
        const KEYS: usize = 4 * KEYS_PER_TURN;
        let mut h = Harness::new();
        h.run(&format!("DEBUG POPULATE {KEYS} k"));
        h.run("SADD s 1");
        let strings = Filter { pattern: None, kind: Some(b"String".to_vec()) };
        let mut first = Walk::scan(0, strings.clone(), 0, 2 * KEYS_PER_TURN);
        while first.turn(&h.engine, usize::MAX) {}
        let mut second = Walk::scan(0, strings, first.from.reverse_bits(), usize::MAX);
        while second.turn(&h.engine, usize::MAX) {}
        assert_eq!(second.from, 0, "the end is cursor 0");
        assert!(first.count >= KEYS_PER_TURN && second.count >= KEYS_PER_TURN);
        assert_eq!(first.count + second.count, KEYS);
    }

    #[test]
    fn a_pattern_has_a_slot_only_if_no_key_of_another_can_match() {
        let slot = |pattern: &str| Filter { pattern: Some(pattern.into()), kind: None }.slot();
        for pattern in ["{a}", "{a}*", "user:{a}:[0-9]?", "}{a}{b}*"] {
            assert_eq!(slot(pattern), Some(key_slot(b"a")), "{pattern}");
        }
        for pattern in ["a", "*{a}", "?{a}", "{a*}", "{[a]}", "{}{a}*", "\\{a}", "{a\\}}", "{a"] {
            assert_eq!(slot(pattern), None, "{pattern}");
        }
    }

    #[test]
    fn in_a_cluster_a_hash_tag_narrows_the_scan_to_its_slot() {
        let mut h = Harness::new();
        let config = crate::config::Config { cluster_enabled: true, ..Default::default() };
        h.engine.dataset.keyspace = Engine::new(config, 1, || 0).dataset.keyspace;
        h.run(&format!("DEBUG POPULATE {} other", 3 * KEYS_PER_TURN));
        h.run("DEBUG POPULATE 30 k:{a}");
        let mut walk = Walk::keys(0, Filter { pattern: Some(b"k:{a}*".to_vec()), kind: None });
        assert!(!walk.turn(&h.engine, usize::MAX) && names(walk).len() == 30);
        for (pattern, count, keys) in [("k:{a}*", 10, 30), ("k:{a}*", 5000, 30), ("k:{b}*", 10, 0)] {
            let (mut cursor, mut found, mut calls) = ("0".to_owned(), 0, 0);
            while calls == 0 || cursor != "0" {
                let reply = h.run(&format!("SCAN {cursor} MATCH {pattern} COUNT {count}"));
                (found, calls) = (found + reply.matches("k:").count(), calls + 1);
                cursor = reply.lines().nth(2).expect("a cursor").to_owned();
            }
            assert!(found == keys && calls <= 4, "{found} keys of {pattern} in {calls} calls");
        }
    }
}
