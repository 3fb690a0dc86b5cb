//! Collects the writes that `archive log` shows, and tells those of clients from the deployment's own.
//!
//! A migration writes keys before their shard owns the slot, and deletes them after their former shard has lost it. A
//! restore is known by its own keys, by the spelling of its flush, and by the transaction in which it replaces a key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redoubt_admin::Result;
use redoubt_admin::deployment::marks;
use redoubt_admin::terminal::joined;
use redoubt_admin::transfer::fit::TRIAL_KEY;
use redoubt_archive::catalog::Catalog;
use redoubt_archive::content::{Content, Flush, Step, is_any};
use redoubt_archive::name::Point;
use redoubt_replication::refill::is_stand_in;
use redoubt_wire::quoting::quote;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::key_slot;

use crate::transfer::archive::touched;
use crate::transfer::filter::is_position;

const SHOWN_WORDS: usize = 6;
const SHOWN_BYTES: usize = 60;

/// A command that was found.
pub struct Write {
    pub time_ms: u64,
    pub position: Point,
    pub db: u32,
    /// The slots of its shard. There are none if a restart of its master has made them unknown.
    pub slots: Arc<SlotSet>,
    pub command: String,
    pub kind: Kind,
    /// A master sends the same command when a key expires or is evicted.
    pub may_be_expiry: bool,
}

/// The part of the data that a write reaches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The write empties one database of its shard, or all.
    Flush(Option<u32>),
    /// The write deletes the keys that it names.
    Deletion,
    /// The write changes the keys that it names.
    Change,
    Swap,
    Functions,
    /// The write is the deployment's own, or changes no data.
    Housekeeping,
}

/// The last writes that a search has chosen.
#[derive(Default)]
pub struct Found {
    /// Segments may overlap, and the map takes each command once: by its order, its unit, and its end.
    writes: BTreeMap<((u64, u64), Point, u64), Write>,
    limit: usize,
    /// The time of the latest write that exceeded the limit.
    pub left_out_ms: Option<u64>,
    /// The time of the latest write that was left out because its shard did not own its slot.
    pub moving_ms: Option<u64>,
    /// The times at which restores began or ended.
    pub restores_ms: Vec<u64>,
    /// The seconds with a deletion that the search would have chosen, had it named that command.
    pub unnamed_deletions_secs: BTreeSet<u64>,
}

impl Found {
    pub fn new(limit: usize) -> Found {
        Found { limit, ..Found::default() }
    }

    /// The writes, the earliest first.
    pub fn writes(&self) -> impl Iterator<Item = &Write> {
        self.writes.values()
    }

    /// Adds the writes of a segment whose command the search `names`, and that it `chooses` by their time and keys.
    pub fn search(
        &mut self,
        catalog: &Catalog,
        content: &Content,
        names: impl Fn(&Step<'_>) -> bool,
        chooses: impl Fn(&Step<'_>) -> bool,
    ) -> Result {
        let (mut follows_stand_in, mut unlinking_unit, mut own_unit) = (false, None, None);
        content.visit(|step| {
            let place = |end| (catalog.order_of(step.unit, step.time_ms), step.unit, end);
            follows_stand_in |= is_stand_in(step.args);
            if step.args.get(1) == Some(&marks::RESTORE.as_bytes()) {
                self.restores_ms.push(step.time_ms);
            }
            let replaces_key = unlinking_unit == Some(step.unit) && is_any(step.args, &["restore"]);
            unlinking_unit = is_any(step.args, &["unlink"]).then_some(step.unit);
            if replaces_key || writes_own_key(step.args) {
                own_unit = Some(step.unit);
                for (_, earlier) in self.writes.range_mut(place(0)..place(step.end)) {
                    earlier.kind = Kind::Housekeeping;
                }
            }
            let is_named = names(step);
            if !(is_named || is_any(step.args, &["del", "unlink"])) || !chooses(step) {
                return;
            }
            let (slots, mut write) = (&step.context.slots, Write::of(step));
            let are_slots_known = !(follows_stand_in && slots.is_empty());
            let is_moving = are_slots_known
                && touched::by_step(step).iter().any(|(_, key)| !slots.contains(key_slot(key)));
            if !is_named {
                if !is_moving && own_unit != Some(step.unit) {
                    self.unnamed_deletions_secs.insert(step.time_ms / 1000);
                }
                return;
            }
            if is_moving {
                self.moving_ms = self.moving_ms.max(Some(step.time_ms));
                return;
            }
            if own_unit == Some(step.unit) || (are_slots_known && slots.is_empty()) {
                write.kind = Kind::Housekeeping;
            }
            self.add(catalog, write, step.end);
        })?;
        Ok(())
    }

    /// Adds a write that ends at this offset. Beyond the limit, the earliest one is left out.
    pub fn add(&mut self, catalog: &Catalog, write: Write, end: u64) {
        self.writes.insert((catalog.order_of(write.position, write.time_ms), write.position, end), write);
        if self.writes.len() > self.limit
            && let Some((((time_ms, _), ..), _)) = self.writes.pop_first()
        {
            self.left_out_ms = self.left_out_ms.max(Some(time_ms));
        }
    }
}

impl Write {
    pub fn of(step: &Step<'_>) -> Write {
        let (args, db, flush) = (step.args, step.context.db, Flush::of(step.args));
        let kind = match flush {
            Some(Flush::OfRestore) => Kind::Housekeeping,
            Some(Flush::OfClient) if is_any(args, &["flushdb"]) => Kind::Flush(Some(db)),
            Some(Flush::OfClient) => Kind::Flush(None),
            None if is_any(args, &["swapdb"]) => Kind::Swap,
            None if is_any(args, &["function"]) => Kind::Functions,
            None if is_any(args, &["del", "unlink"]) => Kind::Deletion,
            None if touched::by_step(step).is_empty() => Kind::Housekeeping,
            None => Kind::Change,
        };
        let command = if flush == Some(Flush::OfRestore) {
            "(a restore deletes all keys)".into()
        } else {
            shortened(args)
        };
        Write {
            time_ms: step.time_ms,
            position: step.unit,
            db,
            slots: step.context.slots.clone(),
            command,
            kind,
            may_be_expiry: kind == Kind::Deletion
                && args.len() == 2
                && args[0].iter().all(u8::is_ascii_uppercase),
        }
    }
}

/// Whether a command writes a key of `redoubtctl`. A deletion that also takes other keys is a client's.
fn writes_own_key(args: &[&[u8]]) -> bool {
    let is_own =
        |key: &&[u8]| marks::is_of_restore(key) || is_position(key) || key.starts_with(TRIAL_KEY.as_bytes());
    if is_any(args, &["del", "unlink"]) {
        args[1..].iter().all(is_own)
    } else {
        args.get(1).is_some_and(is_own)
    }
}

fn shortened(args: &[&[u8]]) -> String {
    let word = |word: &&[u8]| match word.split_at_checked(SHOWN_BYTES) {
        Some((start, [_, ..])) => format!("{}…", quote(start)),
        _ => quote(word),
    };
    joined(args.iter().take(SHOWN_WORDS).map(word).chain((args.len() > SHOWN_WORDS).then(|| "…".into())), " ")
}
