//! Changes the target's keys, always in one transaction with the marks that describe them.
//!
//! Commands collect in *rounds*, with one transaction for each cell that they touch. A round is answered before the next
//! is sent, so no transaction overtakes one that has failed.
//!
//! A cell is a sorted set: its marks have the score 0, and a *ticket* has the score 1. Each transaction names the ticket
//! that it expects, and leaves a new one:
//!
//! ```text
//! WATCH cell
//! ZADD cell NX 1 <ticket>        changes the cell, and so aborts the transaction, if the ticket is gone
//! MULTI, DEL cell, ZADD cell 1 <next ticket> 0 <marks>, the commands, EXEC
//! ```
//!
//! So a transaction runs only on the very state for which it was made: not after another instance has claimed the cell,
//! and not on a promoted replica that lacks the transaction before it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use redoubt_admin::link::{strings, text};
use redoubt_admin::transfer::fit::cannot_select;
use redoubt_admin::transfer::spool::Extent;
use redoubt_admin::transfer::target::{Answer, Commands, Job, Target, put_argument};
use redoubt_admin::{Error, Result};
use redoubt_wire::resp::value::Value;
use redoubt_wire::slot_set::SlotSet;

use super::about::{self, About};
use super::check::FEWER_DATABASES;
use super::position::{self, Mark, SLOTS, own_key};
use super::{Move, merge, streams};

/// A round is sent once it has this size. A large one spreads the cost of a cluster's 16,384 transactions.
const ROUND_BYTES: u64 = 24 << 20;
/// A round is also sent once one of its transactions has this size, since a transaction stalls its node.
const TRANSACTION_BYTES: u64 = 256 << 10;
/// Each command also costs memory for its reply.
const REPLY_BYTES: u64 = 48;
/// The commands before the first one that a transaction queues.
const PREAMBLE: usize = 3;

/// The only writer of the target's keys during one pass.
pub struct Writer<'a> {
    pub target: Target<'a>,
    /// The name of this run.
    pub run: String,
    /// The mark of each slot, once the present round has run.
    pub marks: Vec<Mark>,
    /// The most bytes to send in a second.
    pub rate_limit: Option<u64>,
    /// A round with commands has run.
    pub has_written: bool,
    /// A round has failed, so the marks may be ahead of the target, and must not be stored.
    pub has_failed: bool,
    keeps_names: bool,
    cells: Vec<Cell>,
    /// The cells of the present round.
    touched: Vec<usize>,
    round_bytes: u64,
    largest_bytes: u64,
    /// Tickets are this word, which no other pass has, and a number.
    series: u64,
    last_ticket: u64,
    /// The databases that the round uses, and those that all masters are known to have.
    databases: BTreeSet<u32>,
    proven_databases: BTreeSet<u32>,
    last_round: Instant,
}

#[derive(Default)]
struct Cell {
    key: String,
    /// The number of the cell's ticket; `None` until the cell is claimed.
    ticket: Option<u64>,
    /// The fingerprint of the marks that the target has.
    print: u32,
    pending: Option<Box<Pending>>,
}

/// A transaction that is being built.
#[derive(Default)]
struct Pending {
    commands: Commands,
    db: u32,
    /// The encoded arguments of an MSET that follows the commands, and their number.
    pairs: (Vec<u8>, usize),
    bytes: u64,
}

impl Pending {
    fn close_pairs(&mut self) {
        if let (arguments, count @ 1..) = std::mem::take(&mut self.pairs) {
            self.commands.push_encoded(b"MSET", count, arguments);
        }
    }

    fn select(&mut self, db: u32) {
        if self.db != db {
            self.close_pairs();
            self.commands.push(&["SELECT", &db.to_string()], &[]);
            self.db = db;
        }
    }
}

/// The names of the move's keys of one kind: one for each cell.
pub fn keys_of_cells(target: &Target<'_>, what: &str) -> Vec<String> {
    match target.is_cluster {
        true => (0..SLOTS).map(|slot| own_key(what, Some(slot as u16))).collect(),
        false => vec![own_key(what, None)],
    }
}

/// Whether the target has the mark of any slot. This changes nothing.
pub fn has_marks(target: &mut Target<'_>) -> Result<bool> {
    Ok(read_cells(target, b"0")?.iter().any(|marks| !text(marks).is_empty()))
}

/// The members of all cells from the score 0 up to `highest`.
fn read_cells(target: &mut Target<'_>, highest: &[u8]) -> Result<Vec<Value>> {
    let read = |key: &String| Job::of(0, &[b"ZRANGEBYSCORE", key.as_bytes(), b"0", highest]);
    target.call_all(&keys_of_cells(target, "position").iter().map(read).collect::<Vec<_>>())
}

impl<'a> Writer<'a> {
    /// Claims the cells that exist, and reads their marks. The target's record of the move must name `run`.
    pub fn claim(job: &Move<'_>, mut target: Target<'a>, run: &str) -> Result<Writer<'a>> {
        let found = read_cells(&mut target, b"1")?;
        let existing = (0..found.len()).filter(|cell| !target.is_cluster || !text(&found[*cell]).is_empty());
        let existing: Vec<usize> = existing.collect();
        let print = position::fingerprint(b"");
        let cell = |key| Cell { key, print, ..Cell::default() };
        let mut writer = Writer {
            cells: keys_of_cells(&target, "position").into_iter().map(cell).collect(),
            target,
            run: run.to_owned(),
            marks: vec![Mark::default(); SLOTS],
            rate_limit: job.args.rate_limit,
            has_written: false,
            has_failed: false,
            keeps_names: job.args.merge,
            touched: Vec::new(),
            round_bytes: 0,
            largest_bytes: 0,
            series: rand::random(),
            last_ticket: 0,
            databases: BTreeSet::new(),
            proven_databases: BTreeSet::from([0]),
            last_round: Instant::now(),
        };
        for (&cell, stored) in existing.iter().zip(writer.claim_cells(&existing)?) {
            let (slots, cell) = (slots_of(&writer.target, cell), &mut writer.cells[cell]);
            position::read_marks(&stored, slots.start, &mut writer.marks[slots])
                .ok_or_else(|| damaged(cell))?;
            cell.print = position::fingerprint(&stored);
        }
        if writer.target.is_cluster {
            let checkpoint = writer.target.call(&[b"GET", own_key("checkpoint", None).as_bytes()])?;
            let (checkpoint, prints) = (checkpoint.as_bytes().unwrap_or_default(), writer.prints());
            position::apply_checkpoint(checkpoint, &prints, &mut writer.marks);
        }
        Ok(writer)
    }

    /// Replaces the tickets of these cells, and returns the text of their marks from the same transactions.
    fn claim_cells(&mut self, cells: &[usize]) -> Result<Vec<Vec<u8>>> {
        let claim = |cell: &usize| {
            let (key, mut commands) = (self.cells[*cell].key.as_str(), Commands::default());
            commands.push(&["ZREMRANGEBYSCORE", key, "1", "1"], &[]);
            commands.push(&["ZADD", key, "1", &ticket(self.series, 0)], &[]);
            commands.push(&["ZRANGEBYSCORE", key, "0", "0"], &[]);
            Job::transaction(0, key.as_bytes(), commands)
        };
        let jobs: Vec<Job> = cells.iter().map(claim).collect();
        let replies = self.target.call_all(&jobs)?;
        // A later run takes the record first, and then claims all cells that exist. So it has either seen these
        // cells, or shows here.
        self.demand_ownership()?;
        let stored = cells.iter().zip(replies).map(|(cell, reply)| {
            let cell = &mut self.cells[*cell];
            cell.ticket = Some(0);
            let members = reply.as_slice().and_then(|replies| replies.get(2));
            match members {
                Some(members @ Value::Array(_)) => Ok(strings(members).concat()),
                _ => Err(damaged(cell)),
            }
        });
        stored.collect()
    }

    /// Fails unless the target's record of the move names this run.
    pub fn demand_ownership(&mut self) -> Result {
        match About::read(&mut self.target)?.run() == self.run {
            true => Ok(()),
            false => Err(about::changed()),
        }
    }

    fn prints(&self) -> Vec<u32> {
        self.cells.iter().map(|cell| cell.print).collect()
    }

    fn cell_of(&self, slot: u16) -> usize {
        if self.target.is_cluster { slot.into() } else { 0 }
    }

    /// Adds to the transaction of this slot's cell. `add` returns the size of what it has added.
    fn add(&mut self, slot: u16, db: u32, add: impl FnOnce(&mut Pending) -> u64) {
        let cell = self.cell_of(slot);
        let pending = self.cells[cell].pending.get_or_insert_with(|| {
            self.touched.push(cell);
            Box::default()
        });
        if db != 0 {
            self.databases.insert(db);
        }
        pending.select(db);
        let bytes = add(pending);
        pending.bytes += bytes;
        self.round_bytes += bytes;
        self.largest_bytes = self.largest_bytes.max(pending.bytes);
    }

    /// Adds a command on keys of this slot to the round.
    pub fn push(&mut self, slot: u16, db: u32, words: &[impl AsRef<[u8]>], far: &[Extent]) {
        self.add(slot, db, |pending| pending.commands.push(words, far) + REPLY_BYTES);
    }

    /// Adds a string to the round, which may be set after other commands of the round that came later.
    pub fn set(&mut self, slot: u16, db: u32, key: &[u8], value: &[u8]) {
        self.add(slot, db, |Pending { pairs: (arguments, count), .. }| {
            *count += 2;
            put_argument(arguments, key) + put_argument(arguments, value)
        });
    }

    /// Records, if names are kept, that the round writes or removes a key.
    pub fn note(&mut self, slot: u16, db: u32, key: &[u8], is_removed: bool) {
        if self.keeps_names {
            let command = if is_removed { b"SREM" } else { b"SADD" };
            let names = merge::names_key(&self.target, slot);
            self.push(slot, db, &[command, names.as_bytes(), key], &[]);
        }
    }

    /// Sends the round, and changes the marks of these slots.
    pub fn commit_with(&mut self, slots: &SlotSet, change: impl Fn(Mark) -> Mark) -> Result {
        self.mark(slots, change);
        self.commit()?;
        if self.target.is_cluster { self.checkpoint() } else { Ok(()) }
    }

    /// Changes the marks of these slots with the next round, as far as they have cells.
    fn mark(&mut self, slots: &SlotSet, change: impl Fn(Mark) -> Mark) {
        for slot in slots.iter() {
            self.marks[usize::from(slot)] = change(self.marks[usize::from(slot)]);
            if self.cells[self.cell_of(slot)].ticket.is_some() {
                self.add(slot, 0, |_| 0);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.touched.is_empty()
    }

    /// Whether the round should be sent now.
    pub fn is_full(&self) -> bool {
        let limit = self.rate_limit.map_or(ROUND_BYTES, |rate| ROUND_BYTES.min(rate / 4));
        self.round_bytes > limit || self.largest_bytes >= TRANSACTION_BYTES
    }

    /// Whether the round has to be sent even in the middle of one of the source's transactions.
    pub fn is_overfull(&self) -> bool {
        self.round_bytes > ROUND_BYTES
    }

    pub fn commit_if_full(&mut self) -> Result {
        if self.is_full() { self.commit() } else { Ok(()) }
    }

    /// Sends the round. After an error the writer no longer knows what the target has.
    pub fn commit(&mut self) -> Result {
        let has_commands = self.round_bytes > 0;
        self.send_round().inspect_err(|_| self.has_failed = true)?;
        self.has_written |= has_commands;
        Ok(())
    }

    fn send_round(&mut self) -> Result {
        redoubt_admin::deployment::lease::check().map_err(Error::refused)?;
        self.prove_databases()?;
        if let Some(rate) = self.rate_limit {
            let due = Duration::from_secs_f64(self.round_bytes as f64 / rate as f64);
            std::thread::sleep(due.saturating_sub(self.last_round.elapsed()));
        }
        (self.round_bytes, self.largest_bytes, self.last_round) = (0, 0, Instant::now());
        self.last_ticket += 1;
        let touched = std::mem::take(&mut self.touched);
        let new: Vec<usize> =
            touched.iter().copied().filter(|cell| self.cells[*cell].ticket.is_none()).collect();
        if !new.is_empty()
            && let Some(at) = self.claim_cells(&new)?.iter().position(|stored| !stored.is_empty())
        {
            return Err(self.changed(new[at]));
        }
        let (jobs, prints): (Vec<Job>, Vec<u32>) = touched.iter().map(|cell| self.transaction(*cell)).unzip();
        let (answers, mut outcome) = self.target.exchange(&jobs);
        let (mut spoiled, mut refusal) = (SlotSet::default(), None);
        for (index, answer) in answers.iter().enumerate() {
            let (Some(answer), cell) = (answer, touched[index]) else { continue };
            if answer.decisive.as_slice().is_some() {
                (self.cells[cell].ticket, self.cells[cell].print) = (Some(self.last_ticket), prints[index]);
            }
            if answer.is_fenced || matches!(answer.decisive, Value::Null | Value::NullArray) {
                outcome = outcome.and_then(|()| Err(self.changed(cell)));
            } else if let Some((at, error)) = failure(&jobs[index], answer) {
                refusal.get_or_insert_with(|| {
                    format!("The target refuses `{}`: {error}", jobs[index].commands.describe(at))
                });
                if !error.starts_with("NOPERM") || answer.decisive.as_slice().is_some() {
                    slots_of(&self.target, cell).for_each(|slot| _ = spoiled.insert(slot as u16));
                }
            }
        }
        match refusal {
            Some(refusal) if jobs.iter().any(|job| job.commands.count > PREAMBLE + 3) => {
                self.mark(&spoiled, Mark::stale);
                Err(stopped(&refusal, self.commit()))
            }
            Some(refusal) => Err(Error::refused(refusal)),
            None => outcome,
        }
    }

    fn changed(&self, cell: usize) -> Error {
        Error::passing(format!("The target's key {} is not as this move left it.", self.cells[cell].key))
    }

    /// The job for a cell's transaction, and the fingerprint of the marks that it writes.
    fn transaction(&mut self, cell: usize) -> (Job, u32) {
        let slots = slots_of(&self.target, cell);
        let marks = position::write_marks(slots.start, &self.marks[slots]);
        let (Cell { key, ticket: old, pending, .. }, mut commands) =
            (&mut self.cells[cell], Commands::default());
        let (key, mut pending) = (key.as_str(), pending.take().unwrap_or_default());
        commands.push(&["WATCH", key], &[]);
        commands.push(&["ZADD", key, "NX", "1", &ticket(self.series, old.unwrap_or(0))], &[]);
        commands.push(&["MULTI"], &[]);
        commands.push(&["DEL", key], &[]);
        commands.push(&["ZADD", key, "1", &ticket(self.series, self.last_ticket), "0", &marks], &[]);
        pending.close_pairs();
        pending.select(0);
        pending.commands.push(&["EXEC"], &[]);
        commands.append(pending.commands);
        let job = Job { slot: cell as u16, decisive: commands.count - 1, commands };
        (job, position::fingerprint(marks.as_bytes()))
    }

    /// A SELECT that fails inside of a transaction would leave the commands after it to the wrong database.
    fn prove_databases(&mut self) -> Result {
        for db in std::mem::take(&mut self.databases) {
            if !self.proven_databases.insert(db) {
                continue;
            }
            for link in &self.target.links {
                if let Some(why) = cannot_select(link, db)? {
                    return Err(Error::refused(format!("Node {} {why} Or {FEWER_DATABASES}.", link.address)));
                }
            }
        }
        Ok(())
    }

    /// Stores the marks of all slots, also of those that no round has touched for long. The round must be empty.
    pub fn checkpoint(&mut self) -> Result {
        if !self.target.is_cluster {
            self.add(0, 0, |_| 0);
            return self.commit();
        }
        let (key, checkpoint) =
            (own_key("checkpoint", None), position::write_checkpoint(&self.prints(), &self.marks));
        self.target.call(&[b"SET", key.as_bytes(), &checkpoint]).map(drop)
    }

    /// Fails unless every cell has the ticket of its last transaction, and so the target has all that was written.
    pub fn demand_intact(&mut self) -> Result {
        let claimed = self.cells.iter().enumerate().filter_map(|(at, cell)| {
            let ticket = ticket(self.series, cell.ticket?);
            Some((at, Job::of(0, &[b"ZSCORE", cell.key.as_bytes(), ticket.as_bytes()])))
        });
        let (cells, jobs): (Vec<usize>, Vec<Job>) = claimed.unzip();
        let lost = self.target.call_all(&jobs)?.iter().position(|score| score.as_bytes().is_none());
        let Some(at) = lost else { return Ok(()) };
        Err(self.changed(cells[at]))
    }
}

/// The error with which a run ends at a command that the target lacks. `recorded` tells whether the slots that the command
/// has changed are marked as stale.
pub fn stopped(why: &str, recorded: Result) -> Error {
    Error::refused(match recorded {
        Ok(()) => {
            format!("{why}\nWhen that is fixed, run this again. It copies anew what the command has changed.")
        }
        Err(_) => format!(
            "{why}\nThe target lacks this command, and could not record that. Begin anew, after --abandon."
        ),
    })
}

fn damaged(cell: &Cell) -> Error {
    Error::refused(format!("The target's key {} is damaged. Delete it, and run this again.", cell.key))
}

fn slots_of(target: &Target<'_>, cell: usize) -> Range<usize> {
    if target.is_cluster { cell..cell + 1 } else { 0..SLOTS }
}

fn ticket(series: u64, number: u64) -> String {
    format!("ticket-{series:x}-{number}")
}

/// The command of a transaction that has failed, when it was queued or when it ran, and its error.
fn failure(job: &Job, answer: &Answer) -> Option<(usize, String)> {
    let Some(replies) = answer.decisive.as_slice() else { return answer.error.clone() };
    let failed = (PREAMBLE..).zip(replies).filter(|(_, reply)| reply.error_text().is_some());
    let mut errors = failed.map(|(at, reply)| (at, text(reply)));
    errors.find(|(at, error)| !streams::is_harmless(&job.commands.describe(*at), error))
}
