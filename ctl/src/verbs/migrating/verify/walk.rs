//! Goes through keys on both sides, piece by piece, and finds the parts that differ.
//!
//! Each key is a small state machine, and one pipeline carries the next step of many keys. So a million small hashes
//! cost few round trips, and one huge hash costs little memory. Pieces are sized by the bytes of the one before.

use std::collections::{BTreeMap, VecDeque};

use redoubt_admin::Result;
use redoubt_admin::link::{items, named};
use redoubt_wire::resp::value::Value;

use super::Rules;
use super::part::{Collection, Id, Part, ask_members, delivery, dumped_string, id_in, id_text, member_at};
use super::reader::{Pair, Questions, push_both};
use super::replies::{Keep, bytes, is_hashed, refusal, size};
use super::report::shown;

/// The bytes that one pipeline is expected to bring from each side.
pub const BATCH_BYTES: usize = 2 << 20;
/// The bytes that one command is meant to bring.
const PIECE_BYTES: usize = 256 << 10;
/// The first piece of a string is longer than any HyperLogLog.
const FIRST_BYTES: usize = 33 << 10;
/// The most elements that one command brings.
const MOST_ELEMENTS: usize = 1000;
/// An element is expected to have at least this many bytes, which limits the elements of a pipeline.
const ELEMENT_BYTES: usize = 128;
/// A value that takes no more memory than this is first compared as DUMP encodes it.
const SMALL_BYTES: usize = 16 << 10;
/// When the differing parts of one call take this much memory, each walk ends at its next difference.
const FOUND_BYTES: usize = 4 << 20;
/// The memory that a differing part takes until it is settled, besides its name.
pub const PART_BYTES: usize = 160;

/// The result for one key.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The parts that differed, each with the bytes that reading it is expected to bring.
    pub parts: Vec<(Part, usize)>,
    /// The walk ended early, so the key is not known to be equal once these parts are.
    pub is_partial: bool,
    /// Why the key cannot be compared.
    pub obstacle: Option<String>,
    /// The number of round trips that the walk took.
    pub steps: usize,
}

/// Compares these keys of one database. The outcomes are in the order of the keys.
pub fn examine(pair: &mut Pair<'_>, db: u32, keys: &[&[u8]]) -> Result<Vec<Outcome>> {
    let (rules, names) = (pair.rules, pair.names());
    let mut walks: Vec<Walk<'_>> = keys.iter().map(|key| Walk::new(key)).collect();
    let (mut waiting, mut found_bytes): (VecDeque<usize>, _) = ((0..walks.len()).collect(), 0);
    while !waiting.is_empty() {
        let mut questions = [Questions::new(db), Questions::new(db)];
        let (mut batch, mut expected) = (Vec::new(), 0);
        while expected < BATCH_BYTES
            && let Some(at) = waiting.pop_front()
        {
            let start = questions.each_ref().map(Questions::len);
            walks[at].ask(rules, &mut questions);
            expected += walks[at].expected_bytes();
            batch.push((at, [0, 1].map(|side| start[side]..questions[side].len())));
        }
        let replies = pair.ask(questions.each_ref())?;
        // Walks that have begun go first, so that few hold a page of names at a time.
        for (at, [a, b]) in batch.into_iter().rev() {
            let (walk, replies) = (&mut walks[at], [&replies[0][a], &replies[1][b]]);
            let known = walk.outcome.parts.len();
            walk.outcome.steps += 1;
            walk.outcome.obstacle = refusal_of(replies, names);
            let step = std::mem::replace(&mut walk.step, Step::Done);
            if walk.outcome.obstacle.is_none() {
                walk.step = walk.advance(step, replies, rules);
            }
            let found = &walk.outcome.parts[known..];
            found_bytes += found.iter().map(|(part, _)| memory_of(part)).sum::<usize>();
            match walk.step {
                Step::Done => {}
                _ if found_bytes > FOUND_BYTES && !found.is_empty() => {
                    (walk.outcome.is_partial, walk.step) = (true, Step::Done);
                }
                _ => waiting.push_front(at),
            }
        }
    }
    Ok(walks.into_iter().map(|walk| walk.outcome).collect())
}

/// The sentence for a side that has refused one of its commands.
pub fn refusal_of(replies: [&[Value]; 2], names: [&str; 2]) -> Option<String> {
    (0..2).find_map(|side| refusal(replies[side]).map(|error| format!("{} replied: {error}", names[side])))
}

/// The memory that a differing part takes.
pub fn memory_of(part: &Part) -> usize {
    match part {
        Part::Member(_, name) | Part::Group(name) | Part::Pending(name, _) => PART_BYTES + name.len(),
        _ => PART_BYTES,
    }
}

struct Walk<'k> {
    key: &'k [u8],
    step: Step,
    /// The number of elements in the next piece, and the bytes that each is expected to have.
    count: usize,
    element_bytes: usize,
    outcome: Outcome,
}

/// Each side's cursor, or `None` when its scan has ended.
type Cursors = [Option<Vec<u8>>; 2];

enum Step {
    Head,
    Dump {
        kind: Vec<u8>,
        bytes: usize,
    },
    Bytes {
        at: usize,
        len: usize,
    },
    Bits,
    Elements {
        at: usize,
    },
    Scan(Collection, Cursors),
    Members(Collection, Cursors, Vec<Vec<u8>>),
    Stream,
    /// The entries up to `last`, which ends the walk of a stream that grows. The groups come afterwards.
    Entries {
        after: Option<Id>,
        last: Id,
        groups: Vec<Vec<u8>>,
    },
    /// The pending entries of the last of the groups.
    Pending {
        after: Option<Id>,
        groups: Vec<Vec<u8>>,
    },
    Done,
}

impl<'k> Walk<'k> {
    fn new(key: &'k [u8]) -> Walk<'k> {
        Walk { key, step: Step::Head, count: 4, element_bytes: 16 << 10, outcome: Outcome::default() }
    }

    fn expected_bytes(&self) -> usize {
        match &self.step {
            Step::Head | Step::Done => ELEMENT_BYTES,
            Step::Dump { bytes, .. } | Step::Bytes { len: bytes, .. } => *bytes,
            Step::Bits => PIECE_BYTES,
            Step::Members(_, _, names) => names.len() * self.element_bytes,
            _ => self.count * self.element_bytes,
        }
    }

    fn ask(&self, rules: &Rules, questions: &mut [Questions; 2]) {
        let (key, count) = (self.key, || self.count.to_string().into_bytes());
        let start =
            |after: &Option<Id>| after.map_or("-".into(), |id| format!("({}", id_text(id))).into_bytes();
        match &self.step {
            Step::Head => {
                Part::Type.ask(key, rules, questions);
                Part::Expiry.ask(key, rules, questions);
                if rules.has_usage {
                    push_both(questions, key, &[b"MEMORY", b"USAGE", key], Keep::VALUES);
                }
            }
            Step::Dump { .. } => push_both(questions, key, &[b"DUMP", key], Keep::PAYLOAD),
            &Step::Bytes { at, len } => Part::Bytes { at, len }.ask(key, rules, questions),
            Step::Bits => Part::Bits.ask(key, rules, questions),
            &Step::Elements { at } => Part::Elements { at, count: self.count }.ask(key, rules, questions),
            Step::Scan(kind, cursors) => {
                let command: &[u8] = match kind {
                    Collection::Set => b"SSCAN",
                    Collection::SortedSet => b"ZSCAN",
                    Collection::Hash => b"HSCAN",
                };
                let keep = if *kind == Collection::Set { Keep::NAMES } else { Keep::PAIRS };
                for (questions, cursor) in questions.iter_mut().zip(cursors) {
                    if let Some(cursor) = cursor {
                        questions.push(key, &[command, key, cursor, b"COUNT", &count()], keep);
                    }
                }
            }
            Step::Members(kind, _, names) => ask_members(*kind, key, names, rules, questions),
            Step::Stream => {
                Part::LastId.ask(key, rules, questions);
                Part::Group(Vec::new()).ask(key, rules, questions);
            }
            Step::Entries { after, last, .. } => {
                let last = id_text(*last).into_bytes();
                push_both(
                    questions,
                    key,
                    &[b"XRANGE", key, &start(after), &last, b"COUNT", &count()],
                    Keep::VALUES,
                );
            }
            Step::Pending { after, groups } => {
                let group = &groups[groups.len() - 1];
                push_both(
                    questions,
                    key,
                    &[b"XPENDING", key, group, &start(after), b"+", &count()],
                    Keep::VALUES,
                );
            }
            Step::Done => {}
        }
    }

    /// Takes the replies to `step`, and returns the next one.
    fn advance(&mut self, step: Step, replies: [&[Value]; 2], rules: &Rules) -> Step {
        let first = replies.map(|replies| replies.first().unwrap_or(&Value::Null));
        match step {
            Step::Head => self.take_head(replies, rules),
            Step::Dump { .. } if first[0] == first[1] && *first[0] != Value::Null => Step::Done,
            Step::Dump { kind, .. } => self.first_step(&kind),
            Step::Bytes { at, len } => {
                let is_full = first.map(|piece| bytes(piece).len() == len);
                if first[0] != first[1] && self.check(Part::Bytes { at, len }, len, replies, rules) {
                    self.outcome.is_partial = is_full != [false; 2];
                    return Step::Done;
                }
                if is_full[0] { Step::Bytes { at: at + len, len: PIECE_BYTES } } else { Step::Done }
            }
            Step::Bits if first.iter().any(|dump| **dump != Value::Null && dumped_string(dump).is_none()) => {
                self.give_up("it is a roaring bitmap that is too large to compare".into())
            }
            Step::Bits => {
                self.check(Part::Bits, BATCH_BYTES, replies, rules);
                Step::Done
            }
            Step::Elements { at } => {
                let (count, pieces) = (self.count, first.map(items));
                let is_full = pieces.map(|piece| piece.len() == count);
                self.resize(first, pieces[0].len().max(pieces[1].len()));
                if pieces[0] != pieces[1] {
                    self.outcome.parts.push((Part::Elements { at, count }, count * self.element_bytes));
                    // Elements shift, so a piece that becomes equal says little about the others.
                    self.outcome.is_partial = at > 0 || is_full != [false; 2];
                    return Step::Done;
                }
                if is_full[0] { Step::Elements { at: at + count } } else { Step::Done }
            }
            Step::Scan(kind, _) => self.take_pages(kind, first),
            Step::Members(kind, cursors, names) => {
                for (at, name) in names.into_iter().enumerate() {
                    if member_at(kind, replies[0], at, rules) != member_at(kind, replies[1], at, rules) {
                        self.outcome.parts.push((Part::Member(kind, name), self.element_bytes));
                    }
                }
                scan_on(kind, cursors)
            }
            Step::Stream => self.take_stream(replies, rules),
            Step::Entries { last, groups, .. } => match self.merge(first, Value::clone, Part::Entry) {
                Some(id) if id < last => Step::Entries { after: Some(id), last, groups },
                _ => self.pending_of(groups),
            },
            Step::Pending { mut groups, .. } => {
                let group = &groups[groups.len() - 1];
                match self.merge(first, |entry| delivery(entry, rules), |id| Part::Pending(group.clone(), id))
                {
                    Some(id) if id < (u64::MAX, u64::MAX) => Step::Pending { after: Some(id), groups },
                    _ => {
                        groups.pop();
                        self.pending_of(groups)
                    }
                }
            }
            Step::Done => Step::Done,
        }
    }

    /// Notes the part if it differs, and says whether it does.
    fn check(&mut self, part: Part, bytes: usize, replies: [&[Value]; 2], rules: &Rules) -> bool {
        let differs = !part.agrees(replies, rules);
        self.outcome.parts.extend(differs.then_some((part, bytes)));
        differs
    }

    /// Sizes the next piece after pages with this many elements.
    fn resize(&mut self, pages: [&Value; 2], elements: usize) {
        if let Some(bytes) = size(pages[0]).max(size(pages[1])).checked_div(elements) {
            self.element_bytes = bytes.max(ELEMENT_BYTES);
            self.count = (PIECE_BYTES / self.element_bytes).clamp(1, MOST_ELEMENTS.min(self.count * 4));
        }
    }

    fn take_head(&mut self, replies: [&[Value]; 2], rules: &Rules) -> Step {
        if self.check(Part::Type, ELEMENT_BYTES, replies, rules) {
            self.outcome.is_partial = true;
            return Step::Done;
        }
        let Value::Bulk(kind) = Part::Type.read(replies[0], rules) else { return Step::Done };
        self.check(Part::Expiry, ELEMENT_BYTES, replies.map(|replies| &replies[1..]), rules);
        if replies.iter().any(|replies| bytes(&replies[0]) == b"bitmap") {
            return Step::Bits;
        }
        let usage = replies.map(|replies| usize::try_from(replies.get(2)?.as_integer()?).ok());
        match usage[0].zip(usage[1]).map(|(a, b)| a.max(b)) {
            Some(bytes @ ..=SMALL_BYTES) => {
                (self.count, self.element_bytes) = ((bytes / 8).clamp(16, 128), ELEMENT_BYTES);
                // The payload of a stream may leave its producers out.
                if rules.has_dump && kind != b"string" && kind != b"stream" {
                    return Step::Dump { kind, bytes };
                }
            }
            // The elements of a large value may be large.
            Some(bytes) => self.element_bytes = (bytes / self.count).min(BATCH_BYTES),
            None => {}
        }
        self.first_step(&kind)
    }

    fn first_step(&mut self, kind: &[u8]) -> Step {
        let scan = |kind| Step::Scan(kind, [Some(b"0".to_vec()), Some(b"0".to_vec())]);
        match kind {
            b"string" => Step::Bytes { at: 0, len: FIRST_BYTES },
            b"list" => Step::Elements { at: 0 },
            b"set" => scan(Collection::Set),
            b"zset" => scan(Collection::SortedSet),
            b"hash" => scan(Collection::Hash),
            b"stream" => Step::Stream,
            other => self.give_up(format!("values of the type {} cannot be read", shown(other))),
        }
    }

    fn give_up(&mut self, why: String) -> Step {
        self.outcome.obstacle = Some(why);
        Step::Done
    }

    /// Takes a page of each side's scan. Its names are then looked up on both sides at one moment.
    fn take_pages(&mut self, kind: Collection, pages: [&Value; 2]) -> Step {
        let cursors =
            pages.map(|page| items(page).first().map(bytes).filter(|at| *at != b"0").map(<[u8]>::to_vec));
        let width = if kind == Collection::Set { 1 } else { 2 };
        let lists = pages.map(|page| items(page).get(1).map(items).unwrap_or_default());
        let listed = lists.iter().flat_map(|list| list.iter().step_by(width));
        if listed.clone().any(is_hashed) {
            return self.give_up("it has a member whose name is longer than 4 MiB".into());
        }
        let mut names: Vec<Vec<u8>> = listed.map(|name| bytes(name).to_vec()).collect();
        names.sort_unstable();
        names.dedup();
        self.resize(pages, lists[0].len().max(lists[1].len()) / width);
        if names.is_empty() { scan_on(kind, cursors) } else { Step::Members(kind, cursors, names) }
    }

    fn take_stream(&mut self, replies: [&[Value]; 2], rules: &Rules) -> Step {
        let expected = size(&replies[0][0]).max(size(&replies[1][0]));
        for part in
            [Part::LastId, Part::Retention].into_iter().chain(rules.counts_records.then_some(Part::Records))
        {
            self.check(part, expected, replies, rules);
        }
        let last = replies.map(|replies| id_in(&Part::LastId.read(replies, rules)).unwrap_or_default());
        let lists = replies.map(|replies| &replies[1..]);
        let mut groups: BTreeMap<&[u8], [Option<&Value>; 2]> = BTreeMap::new();
        for (side, list) in lists.into_iter().enumerate() {
            for group in items(&list[0]) {
                groups.entry(bytes(named(group, "name"))).or_default()[side] = Some(group);
            }
        }
        let mut with_pending = Vec::new();
        for (name, both) in groups {
            let [a, b] = both.map(|group| group.map(|group| named(group, "last-delivered-id")));
            if a != b {
                self.outcome
                    .parts
                    .push((Part::Group(name.to_vec()), size(&lists[0][0]).max(size(&lists[1][0]))));
            }
            if both.iter().flatten().any(|group| named(group, "pending").as_integer() != Some(0)) {
                with_pending.push(name.to_vec());
            }
        }
        Step::Entries { after: None, last: last[0].max(last[1]), groups: with_pending }
    }

    fn pending_of(&mut self, groups: Vec<Vec<u8>>) -> Step {
        (self.count, self.element_bytes) = (128, ELEMENT_BYTES);
        if groups.is_empty() { Step::Done } else { Step::Pending { after: None, groups } }
    }

    /// Compares two pages that are ordered by id, as far as both reach. Returns the id after which the next pages begin.
    fn merge(
        &mut self,
        pages: [&Value; 2],
        state: impl Fn(&Value) -> Value,
        part: impl Fn(Id) -> Part,
    ) -> Option<Id> {
        let lists = pages.map(items);
        let id_of = |entry: &Value| id_in(items(entry).first()?);
        let full = lists.iter().filter(|list| list.len() >= self.count);
        let reach = full.filter_map(|list| id_of(list.last()?)).min();
        self.resize(pages, lists[0].len().max(lists[1].len()));
        if lists[0] != lists[1] {
            let mut states: BTreeMap<Id, [Option<Value>; 2]> = BTreeMap::new();
            for (side, list) in lists.into_iter().enumerate() {
                for (id, entry) in list.iter().filter_map(|entry| Some((id_of(entry)?, entry))) {
                    states.entry(id).or_default()[side] = Some(state(entry));
                }
            }
            let differing =
                states.into_iter().filter(|(id, [a, b])| a != b && reach.is_none_or(|reach| *id <= reach));
            let bytes = self.element_bytes;
            self.outcome.parts.extend(differing.map(|(id, _)| (part(id), bytes)));
        }
        reach
    }
}

fn scan_on(kind: Collection, cursors: Cursors) -> Step {
    if cursors == [None, None] { Step::Done } else { Step::Scan(kind, cursors) }
}
