//! The commands that `archive log` prints to undo a mistake.
//!
//! A *candidate* is one command or transaction of a client, or one round of flushes over the shards. Its undo covers only
//! the keys, the database or the slots that it reached. Where that is in doubt, the reason is printed instead. Only the
//! operator knows which of several candidates was the mistake.

use std::collections::BTreeSet;
use std::ffi::OsString;

use redoubt_admin::Result;
use redoubt_admin::terminal::{joined, shell_word};
use redoubt_archive::catalog::Catalog;
use redoubt_archive::cut::Listed;
use redoubt_wire::slot_set::SlotSet;
use serde_json::json;

use super::writes::{Found, Kind, Write};
use crate::ctl::Ctl;
use crate::moment::text;
use crate::transfer::archive::Location;
use crate::transfer::slots;

/// Flushes of different shards count as one mistake if they follow each other within this time, as when they are typed.
const ROUND_MS: u64 = 300_000;
const SHOWN_CANDIDATES: usize = 5;

/// The first write of a possible mistake on each of its shards, the earliest first.
struct Candidate<'a>(Vec<&'a Write>);

/// Prints the undo of each of the latest candidates. The patterns narrow that of a flush or of a series.
pub fn offer(
    ctl: &Ctl,
    listed: &Listed<'_>,
    found: &Found,
    patterns: &[OsString],
    location: &Location,
) -> Result {
    let all = candidates(&listed.catalog, found.writes(), &found.restores_ms);
    match all.len() {
        0 => ctl
            .out
            .say("\nNone of these writes is a client's change of the data, so there is nothing to undo."),
        1 if all[0].precedes_hidden_write(found) => ctl.out.say("\nIf this was the mistake:"),
        1 => ctl.out.say("\nTo undo it:"),
        count => ctl.out.say(format_args!(
            "\n{count} of these could be the mistake. Choose one; the latest comes first:"
        )),
    }
    let flushes = all.iter().filter(|it| matches!(it.0[0].kind, Kind::Flush(_)));
    if flushes.count() > 1 {
        ctl.out.say("*** The undo of one flush does not bring back what an earlier one has deleted.");
    }
    let matches = String::from_iter(
        patterns.iter().map(|it| format!(" --match {}", shell_word(&it.to_string_lossy()))),
    );
    let mut records = Vec::new();
    let mut print =
        |candidate: &Candidate<'_>, obstacle: Option<&str>, title: String, options: String, effect: &str| {
            ctl.out.say(format_args!("    # {title}"));
            if let Some(why) = obstacle {
                ctl.out.say(format_args!("    # No undo is offered. {why}"));
                records.push(json!({"mistake": title, "obstacle": why}));
            } else {
                let doubts = candidate.doubts(listed, found, &location.words(ctl), &matches)?;
                doubts.iter().for_each(|doubt| ctl.out.say(format_args!("    # {doubt}")));
                let positions =
                    String::from_iter(candidate.0.iter().map(|it| format!(" --before {}", it.position)));
                let command = format!("redoubtctl restore{}{positions}{options}", location.words(ctl));
                ctl.out.say(format_args!("    # {effect}\n    {command}"));
                records.push(json!({"mistake": title, "command": command, "doubts": doubts}));
            }
            Result::Ok(())
        };
    for candidate in all.iter().rev().take(SHOWN_CANDIDATES) {
        let effect = "The keys that it changed get their earlier values back, and all others stay. A key whose earlier value \
                      has expired is deleted. With --merge, only missing keys return.";
        print(
            candidate,
            candidate.obstacle(listed)?,
            candidate.title(),
            candidate.options(&matches),
            effect,
        )?;
    }
    if all.len() > SHOWN_CANDIDATES {
        ctl.out.say("    # For an earlier one, narrow the search with a command, --match or --until.");
    }
    let is_series = all.len() > 1 && all.iter().all(|it| it.0[0].kind == Kind::Deletion);
    if is_series && found.left_out_ms.is_some() {
        ctl.out.say("    # To undo a whole series of deletions, raise --limit until its first one is shown.");
    } else if is_series {
        let series = Candidate::first_on_each_shard(all.iter().map(|it| it.0[0]));
        let deletions = || found.writes().filter(|write| write.kind == Kind::Deletion);
        let databases = joined(BTreeSet::from_iter(deletions().map(|write| write.db)), ",");
        let last = text(deletions().map(|write| write.time_ms).max().unwrap_or(0));
        let options =
            format!(" --deleted-until {last} --merge --db {databases}{}{matches}", series.slots_option());
        let effect = "The keys that they took return as they were before the first, even if one of them was an expiry. No \
                      present key changes.";
        let obstacle = series.obstacle(listed)?.or_else(|| series.obstacle_of_series(&listed.catalog, found));
        print(&series, obstacle, format!("All {} deletions", all.len()), options, effect)?;
    }
    ctl.out.record("undos", records);
    Ok(())
}

/// Groups the clients' writes into candidates, in the order of their last writes. A restore ends a round of flushes.
fn candidates<'a>(
    catalog: &Catalog,
    writes: impl Iterator<Item = &'a Write>,
    restores_ms: &[u64],
) -> Vec<Candidate<'a>> {
    let mut all: Vec<Candidate<'a>> = Vec::new();
    let mut units = BTreeSet::new();
    for write in writes {
        match write.kind {
            Kind::Housekeeping => {}
            Kind::Flush(_) => {
                let mut round = match all.iter().rposition(|it| it.0[0].kind == write.kind) {
                    Some(at) if all[at].goes_on_with(write, catalog, restores_ms) => all.remove(at),
                    _ => Candidate(Vec::new()),
                };
                round.0.push(write);
                all.push(round);
            }
            Kind::Deletion | Kind::Change if !units.insert(write.position) => {}
            _ => all.push(Candidate(vec![write])),
        }
    }
    all
}

impl<'a> Candidate<'a> {
    fn first_on_each_shard(writes: impl Iterator<Item = &'a Write>) -> Candidate<'a> {
        let mut series = Candidate(Vec::new());
        for write in writes {
            if write.slots.is_empty() || series.lacks_slots_of(write) {
                series.0.push(write);
            }
        }
        series
    }

    fn slots(&self) -> SlotSet {
        let mut slots = SlotSet::default();
        self.0.iter().for_each(|write| slots.extend(&write.slots));
        slots
    }

    fn lacks_slots_of(&self, write: &Write) -> bool {
        !write.slots.without(&self.slots()).is_empty()
    }

    /// Whether a flush is the next of this round.
    fn goes_on_with(&self, flush: &Write, catalog: &Catalog, restores_ms: &[u64]) -> bool {
        let last_ms = self.0[self.0.len() - 1].time_ms;
        let is_other_shard = self.lacks_slots_of(flush)
            && !self.0.iter().any(|it| catalog.leads_to(it.position, flush.position));
        let follows_restore =
            restores_ms.iter().any(|time_ms| (last_ms + 1..=flush.time_ms).contains(time_ms));
        is_other_shard && !follows_restore && last_ms.abs_diff(flush.time_ms) <= ROUND_MS
    }

    fn title(&self) -> String {
        let Write { time_ms, command, kind, .. } = self.0[0];
        let mut title = match kind {
            Kind::Flush(None) => "The flush of all databases".into(),
            Kind::Flush(Some(db)) => format!("The flush of database {db}"),
            _ => command.clone(),
        };
        if matches!(kind, Kind::Flush(_)) && self.slots() != SlotSet::full() {
            title += &format!(" in {} slots", self.slots().len());
        }
        format!("{title}, at {}", text(*time_ms))
    }

    /// The options that confine a restore to the candidate's reach. `matches` has those of the search.
    fn options(&self, matches: &str) -> String {
        match self.0[0].kind {
            // Without any choice of keys, a restore would also delete later keys, and take the functions back.
            Kind::Flush(None) => format!(" --slots {}{matches}", slots::text(&self.slots())),
            Kind::Flush(Some(db)) => format!(" --db {db}{}{matches}", self.slots_option()),
            // A part of a transaction would give a state that never existed.
            _ => " --touched".into(),
        }
    }

    fn precedes_hidden_write(&self, found: &Found) -> bool {
        found.moving_ms >= Some(self.0[0].time_ms)
    }

    /// Sentences on what the undo may miss. A slot whose keys move one by one is in no shard's archive, although clients
    /// write to it.
    fn doubts(
        &self,
        listed: &Listed<'_>,
        found: &Found,
        location: &str,
        matches: &str,
    ) -> Result<Vec<String>> {
        let (first, last, mut doubts) = (self.0[0], self.0[self.0.len() - 1], Vec::new());
        if self.precedes_hidden_write(found) {
            doubts.push("A later write is left out, since its slot was moving. If that was the mistake, this is not its undo: \
                 restore a time before the move, with --to and --match.".into());
        }
        let others = SlotSet::full().without(&self.slots());
        if matches!(first.kind, Kind::Flush(_)) && !others.is_empty() {
            let mut missed = SlotSet::default();
            for time_ms in BTreeSet::from([first.time_ms, last.time_ms]) {
                missed.extend(&others.without(&listed.owned_at(time_ms)?));
            }
            if !missed.is_empty() {
                let (missed, time) = (slots::text(&missed), text(first.time_ms));
                doubts.push(format!("This leaves out the slots {missed}, which were moving or not archived. If they have lost \
                     keys, `redoubtctl restore{location} --merge --slots {missed}{matches} --to {time}` finds an earlier moment of them."));
            }
        }
        Ok(doubts)
    }

    fn slots_option(&self) -> String {
        let slots = self.slots();
        if slots == SlotSet::full() { String::new() } else { format!(" --slots {}", slots::text(&slots)) }
    }

    /// The reason why no restore is known to undo just this candidate.
    fn obstacle(&self, listed: &Listed<'_>) -> Result<Option<&'static str>> {
        for write in &self.0 {
            let why = if write.kind == Kind::Swap {
                "No key is lost: send the same command again."
            } else if write.kind == Kind::Functions {
                "A restore with --before and --merge adds missing libraries, but also all keys that were deleted since."
            } else if listed.catalog.span_of(write.position).is_none() {
                "No snapshot leads to it. `redoubtctl archive list` shows what can be restored."
            } else if write.slots.is_empty() {
                "Its master restarted before it was archived, so its slots are unknown. Restore an earlier time with --to."
            } else if listed.has_rival(write.position, write.time_ms, &write.slots)? {
                "Two masters archived these slots then, so it may be another deployment's. Check with `archive extract --before`."
            } else {
                continue;
            };
            return Ok(Some(why));
        }
        Ok(None)
    }

    /// The reason why a restore from these first deletions would take other keys than the listed deletions did.
    fn obstacle_of_series(&self, catalog: &Catalog, found: &Found) -> Option<&'static str> {
        let deletions = || found.writes().filter(|write| write.kind == Kind::Deletion);
        let follows =
            |write: &Write| self.0.iter().any(|first| catalog.has_no_gap(first.position, write.position));
        let secs = || deletions().map(|write| write.time_ms / 1000);
        if !deletions().all(follows) {
            Some(
                "A gap of the archive lies between them. Undo each part by itself, with --since and --until.",
            )
        } else if found.unnamed_deletions_secs.range(secs().min()?..=secs().max()?).next().is_some() {
            Some(
                "It would also undo deletions that are not listed. Search for `DEL UNLINK`, and narrow that with --match.",
            )
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use redoubt_archive::content::{Context, Step};
    use redoubt_archive::name::{Base, History, Name, Point, Segment, Tag};

    use super::*;

    #[test]
    fn patterns_narrow_a_flush_and_never_cut_a_transaction() {
        let (context, unit) =
            (&Context { db: 0, slots: SlotSet::full().into() }, Point { history: History(1), offset: 0 });
        for (line, options) in [("FLUSHALL", " --slots 0-16383 --match a"), ("SMOVE a b 1", " --touched")] {
            let args = &Vec::from_iter(line.split(' ').map(str::as_bytes));
            let write = Write::of(&Step { args, unit, end: 0, stamp: None, time_ms: 0, context });
            assert_eq!(Candidate(vec![&write]).options(" --match a"), options);
        }
    }

    #[test]
    fn a_series_has_no_undo_across_a_gap() {
        let context = &Context { db: 0, slots: SlotSet::full().into() };
        let point = |offset| Point { history: History(1), offset };
        let deletion = |offset| {
            let unit = point(offset);
            Write::of(&Step { args: &[b"DEL", b"a"], unit, end: 0, stamp: None, time_ms: 0, context })
        };
        // The writes from 20 to 30 are missing.
        let catalog = Catalog::of(|take| {
            for offset in [10, 30] {
                let (from, to, tag) = (point(offset), point(offset + 10), Tag::default());
                take(Name::Base(Base { point: from, time_ms: offset, bytes: 0, tag }));
                take(Name::Segment(Segment { to, from, from_ms: offset, to_ms: offset + 10, keys: 0, tag }));
            }
            Result::Ok(())
        });
        let (catalog, mut found, first) = (catalog.unwrap(), Found::new(9), deletion(12));
        for (offset, is_apart) in [(12, false), (18, false), (32, true)] {
            found.add(&catalog, deletion(offset), 0);
            assert_eq!(Candidate(vec![&first]).obstacle_of_series(&catalog, &found).is_some(), is_apart);
        }
    }

    #[test]
    fn a_round_has_one_kind_of_flush_on_each_shard_and_no_restore() {
        let write = |line: &str| {
            let words = Vec::from_iter(line.split(' '));
            let (secs, slot): (u64, u16) = (words[0].parse().unwrap(), words[1].parse().unwrap());
            let context = &Context { db: 3, slots: SlotSet::from_iter([slot]).into() };
            let args = &Vec::from_iter(words[2..].iter().map(|it| it.as_bytes()));
            let unit = Point { history: History(slot.into()), offset: secs };
            Write::of(&Step { args, unit, end: 0, stamp: None, time_ms: secs * 1000, context })
        };
        for (lines, expected) in [
            ("1 0 FLUSHALL;70 1 FLUSHALL;71 1 DEL a;90 2 FLUSHALL", "71 --touched;1 70 90 --slots 0-2"),
            ("1 0 FLUSHALL;2 1 FLUSHDB", "1 --slots 0-0;2 --db 3 --slots 1-1"),
            ("1 0 FLUSHALL;900 1 FLUSHALL", "1 --slots 0-0;900 --slots 1-1"),
            ("1 0 FLUSHALL;2 0 FLUSHALL;3 0 FlushALL ASYNC", "1 --slots 0-0;2 --slots 0-0"),
            ("999 0 FLUSHALL;1001 1 FLUSHALL", "999 --slots 0-0;1001 --slots 1-1"),
            ("1 0 SET a 1;1 0 DEL b;2 0 SCRIPT LOAD x", "1 --touched"),
        ] {
            let found = Vec::from_iter(lines.split(';').map(write));
            let all = candidates(&Catalog::default(), found.iter(), &[1_000_000]);
            let describe = |it: &Candidate<'_>| {
                joined(it.0.iter().map(|write| write.position.offset), " ") + it.options("").as_str()
            };
            assert_eq!(joined(all.iter().map(describe), ";"), expected);
        }
    }
}
