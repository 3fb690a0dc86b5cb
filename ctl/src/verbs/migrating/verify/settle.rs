//! Looks again at what differed, until it is equal or has shown that it differs.
//!
//! A part that is equal at any look is done. The others are watched for a *window*: several looks, over at least
//! `--settle`, the last one after the feed has delivered all that was written before the first.
//!
//! | during a window | verdict |
//! |---|---|
//! | neither side changed | differs |
//! | one side changed, in a later window | differs: the other side does not follow |
//! | both changed, in a later window | unchecked |

use std::time::Instant;

use redoubt_admin::Result;
use redoubt_admin::pauses::Pauses;
use redoubt_wire::resp::value::Value;

use super::feed::Mark;
use super::part::Part;
use super::reader::{Pair, Questions};
use super::report::{Difference, Event, Events, Subject};
use super::walk::{BATCH_BYTES, Outcome, PART_BYTES, examine, memory_of, refusal_of};

/// A third window is only for parts that were found during the second.
const WINDOWS: usize = 3;
/// A key that comes and goes could be seen on one side only by chance, but hardly this often in a row.
const LEAST_LOOKS: usize = 10;
const PAUSES: Pauses = Pauses::growing(1, 200, 50);
/// A key is not walked again once its walks have taken this many round trips.
const MOST_STEPS: usize = 20_000;
/// The keys that are walked again in one call.
const KEYS_AT_ONCE: usize = 1000;

/// A key that has differed.
pub struct Suspect {
    db: u32,
    key: Vec<u8>,
    watches: Vec<Watch>,
    /// The key has to be walked again when its watched parts have become equal.
    is_partial: bool,
    obstacle: Option<String>,
    steps: usize,
}

/// A part that has differed at every look so far.
struct Watch {
    part: Part,
    expected_bytes: usize,
    /// Each side's fingerprint at the window's first look, for as long as it stays the same.
    unchanged: [Option<u64>; 2],
    /// The difference at the window's last look.
    difference: Option<Box<Difference>>,
    /// The part was known at the first look of a window.
    has_baseline: bool,
    is_done: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Look {
    First,
    Between,
    Last,
}

impl Suspect {
    /// The suspect that a key is after a walk; `None` if it is equal.
    pub fn after(db: u32, key: &[u8], outcome: Outcome) -> Option<Suspect> {
        if outcome.parts.is_empty() && outcome.obstacle.is_none() {
            return None;
        }
        let mut suspect =
            Suspect { db, key: key.into(), watches: Vec::new(), is_partial: false, obstacle: None, steps: 0 };
        suspect.take(outcome);
        Some(suspect)
    }

    fn take(&mut self, mut outcome: Outcome) {
        let watch = |(part, expected_bytes)| Watch {
            part,
            expected_bytes,
            unchanged: [None; 2],
            difference: None,
            has_baseline: false,
            is_done: false,
        };
        // A member that both sides have is met in the scan of each.
        outcome.parts.sort_by(|a, b| a.0.cmp(&b.0));
        outcome.parts.dedup_by(|a, b| a.0 == b.0);
        self.watches = outcome.parts.into_iter().map(watch).collect();
        (self.is_partial, self.obstacle) = (outcome.is_partial, outcome.obstacle);
        self.steps += outcome.steps;
    }

    pub fn memory(&self) -> usize {
        PART_BYTES + self.key.len() + self.watches.iter().map(|watch| memory_of(&watch.part)).sum::<usize>()
    }

    fn subject(&self) -> Subject {
        Subject::Key(self.db, self.key.clone())
    }
}

/// The schedule of one window's looks after the first.
pub struct Window {
    mark: Mark,
    start: Instant,
    looks: usize,
    pauses: Pauses,
}

impl Window {
    /// Begins a window. The first look has been taken.
    pub fn open(pair: &Pair<'_>) -> Window {
        Window { mark: Mark::now(pair.sources()), start: Instant::now(), looks: 1, pauses: PAUSES }
    }

    /// Waits until the next look is due, and says whether it is the last.
    pub fn next_is_last(&mut self, pair: &mut Pair<'_>) -> Result<bool> {
        self.pauses.sleep();
        self.looks += 1;
        let is_due = self.looks >= LEAST_LOOKS && self.start.elapsed() >= pair.rules.settle;
        Ok(is_due && self.mark.is_passed(pair)?)
    }
}

/// Reports each of the suspects that does not turn out to be equal.
pub fn settle(pair: &mut Pair<'_>, mut suspects: Vec<Suspect>, events: &Events) -> Result {
    suspects.sort_by(|a, b| (a.db, &a.key).cmp(&(b.db, &b.key)));
    suspects.dedup_by(|a, b| (a.db, &a.key) == (b.db, &b.key));
    for number in 0..WINDOWS {
        if suspects.is_empty() {
            break;
        }
        // A master that was replaced may still answer, with old data.
        pair.sources().iter().try_for_each(|source| source.patiently(|| source.refresh()))?;
        look(pair, &mut suspects, Look::First, events)?;
        let (mut window, mut is_over) = (Window::open(pair), false);
        while !is_over && !suspects.is_empty() {
            is_over = window.next_is_last(pair)?;
            look(pair, &mut suspects, if is_over { Look::Last } else { Look::Between }, events)?;
        }
        let least_unchanged = if number == 0 { 2 } else { 1 };
        suspects.retain_mut(|suspect| {
            let watches = suspect.watches.iter_mut();
            let proven = watches.filter(|watch| watch.unchanged.iter().flatten().count() >= least_unchanged);
            let differences: Vec<_> =
                proven.filter_map(|watch| watch.difference.take().map(|it| *it)).collect();
            let is_open = differences.is_empty();
            if !is_open {
                events.send(Event::Differs(suspect.subject(), differences));
            }
            let has_new_part = suspect.watches.iter().any(|watch| !watch.has_baseline);
            if is_open && number > 0 && !has_new_part {
                events.send(Event::Changing(suspect.subject()));
                return false;
            }
            is_open
        });
    }
    suspects.iter().for_each(|suspect| events.send(Event::Changing(suspect.subject())));
    Ok(())
}

/// Reads all watched parts once, and removes the suspects that are done.
fn look(pair: &mut Pair<'_>, suspects: &mut Vec<Suspect>, look: Look, events: &Events) -> Result {
    for in_database in suspects.chunk_by_mut(|a, b| a.db == b.db) {
        let db = in_database[0].db;
        walk_again(pair, db, in_database)?;
        let mut batch = Vec::new();
        let (mut questions, mut expected) = ([Questions::new(db), Questions::new(db)], 0);
        let places: Vec<(usize, usize)> = (0..in_database.len())
            .flat_map(|suspect| (0..in_database[suspect].watches.len()).map(move |watch| (suspect, watch)))
            .collect();
        for (done, &(suspect, watch)) in places.iter().enumerate() {
            let start = questions.each_ref().map(Questions::len);
            let Suspect { key, watches, .. } = &in_database[suspect];
            watches[watch].part.ask(key, pair.rules, &mut questions);
            expected += watches[watch].expected_bytes + key.len();
            batch.push((suspect, watch, [0, 1].map(|side| start[side]..questions[side].len())));
            if expected < BATCH_BYTES / 4 && done + 1 < places.len() {
                continue;
            }
            let replies = pair.ask(questions.each_ref())?;
            for (suspect, watch, [a, b]) in batch.drain(..) {
                let (suspect, replies) = (&mut in_database[suspect], [&replies[0][a], &replies[1][b]]);
                match refusal_of(replies, pair.names()) {
                    None => suspect.watches[watch].see(pair, replies, look),
                    refusal => (suspect.obstacle, suspect.watches[watch].is_done) = (refusal, true),
                }
            }
            (questions, expected) = ([Questions::new(db), Questions::new(db)], 0);
        }
    }
    suspects.retain_mut(|suspect| {
        suspect.watches.retain(|watch| !watch.is_done);
        if !suspect.watches.is_empty() {
            return true;
        }
        let Some(why) = suspect.obstacle.take() else { return suspect.is_partial };
        events.send(Event::Unreadable(suspect.subject(), why));
        false
    });
    Ok(())
}

/// Walks the keys again whose known differences are gone, and of which not all has been seen.
fn walk_again(pair: &mut Pair<'_>, db: u32, suspects: &mut [Suspect]) -> Result {
    let is_due = |it: &&mut Suspect| it.watches.is_empty() && it.obstacle.is_none() && it.steps < MOST_STEPS;
    for due in suspects.iter_mut().filter(is_due).collect::<Vec<_>>().chunks_mut(KEYS_AT_ONCE) {
        let outcomes = examine(pair, db, &due.iter().map(|suspect| &suspect.key[..]).collect::<Vec<_>>())?;
        due.iter_mut().zip(outcomes).for_each(|(suspect, outcome)| suspect.take(outcome));
    }
    Ok(())
}

impl Watch {
    fn see(&mut self, pair: &Pair<'_>, replies: [&[Value]; 2], look: Look) {
        let (part, rules) = (&self.part, pair.rules);
        let states = replies.map(|replies| part.read(replies, rules));
        let prints = states.each_ref().map(|state| part.fingerprint(state));
        self.is_done = part.is_same(prints[0], prints[1], rules);
        for (unchanged, print) in self.unchanged.iter_mut().zip(prints) {
            let kept = unchanged.filter(|first| part.is_same(*first, print, rules));
            *unchanged = if look == Look::First { Some(print) } else { kept };
        }
        self.has_baseline |= look == Look::First;
        if look == Look::Last && !self.is_done {
            self.difference = Some(part.describe(states.each_ref(), pair.names()).into());
        }
    }
}
