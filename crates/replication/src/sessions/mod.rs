//! Sessions: what lets `redoubt-proxy` learn, from any later master, which of a connection's commands have run, and their replies.
//!
//! The proxy gives each connection a secret id, and numbers the commands (`redoubt_wire::resume`). Every node keeps a table with
//! one entry for each session: the number of its last write, and the replies that the proxy may still lack. The table is soft
//! state. It is in no file, and a node that is not sure of an entry drops it.
//!
//! # The rules
//!
//! 1. A *note* precedes each write of a session in the stream. It has the write's reply, and the replies since the last note that
//!    the proxy has not confirmed. So a read that came before the write is never run again behind it. Writes that follow
//!    each other at once share one note, which has the length of each.
//! 2. A replica counts a write once it has applied all of its units in the note's history. If it is promoted before the first of
//!    them, neither that write nor a later one has run. In every other case it drops the entry.
//! 3. A node empties its table when it may have missed notes: before it loads data or goes back, and at a PING that stands in
//!    for a part of the stream. A master repeats its table for each replica that attaches.
//! 4. Only an entry can say that a command has not run. Without one, or without a reply that the proxy lacks, the verdict is
//!    doubt. A new entry begins behind all commands in flight, so asking again gives the same verdict. An attempt to open may
//!    arrive after later commands have run, so an entry counts only if it knows of the last attempt that the proxy has seen answered.
//! 5. Opening a session closes its former connection. A connection runs nothing once its node has followed another, or has
//!    refused one of its commands for its role. So the proxy can send the refused ones again, in their order.
//! 6. The verdict leaves when the in-sync set has all of the master's stream. So every later master has each write that it tells
//!    of, and none that it denies. Without such a set there are no sessions.

mod note;
mod replies;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use note::note_text;
use note::{Progress, Writes};
use redoubt_planted::Planted;
use redoubt_wire::resume::{Attempt, Position, Verdict, is_refusal};
use replies::Replies;

use crate::lineage::Lineage;
use crate::refill::is_stand_in;
use crate::stamps::History;

/// The most bytes of replies that are kept for one session.
pub const SESSION_BYTES: usize = 4 << 20;
/// The longest reply that is kept of a command that has changed nothing.
pub const READ_BYTES: usize = 64 << 10;
/// The most bytes of all entries. Beyond them, the quarter that has been idle for longest goes.
pub const TABLE_BYTES: usize = 64 << 20;
/// The time for which a master keeps a session that has no connection, in ms.
pub const ORPHAN_MS: u64 = 300_000;
/// The memory of an entry besides its replies.
const ENTRY_BYTES: usize = 256;
/// Replies that take more are dropped as soon as the proxy has them, and not only at the session's next write.
const IDLE_BYTES: usize = 16 << 10;

/// A rule of sessions that is deliberately broken. Only tests can plant one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// A note has only its write's reply, and claims to follow the last one (rule 1).
    LeavesReadsOut,
    /// A note counts before its write has arrived (rule 2).
    CountsNoteAtOnce,
    /// A note counts after any bytes, also those of another master (rule 2).
    IgnoresHistory,
    /// A write of which a part was applied counts as not run (rule 2).
    DeniesHalfWrite,
    /// The writes of a note count as not run unless all have arrived (rule 2).
    DeniesPartOfNote,
    /// The table outlives a load (rule 3).
    KeepsTableOverLoad,
    /// The table outlives a PING that stands in for notes (rule 3).
    KeepsTableOverStandIn,
    /// A session without an entry is taken for one that has run nothing (rule 4).
    TrustsMissingEntry,
    /// A session in doubt gets an entry that denies its commands (rule 4).
    ForgetsDoubt,
    /// An entry counts that a late attempt has made (rule 4).
    TrustsLateAttempt,
    /// The former connection stays open (rule 5).
    LeavesFormerConnection,
    /// A connection goes on when its node is the master again (rule 5).
    RunsInLaterTerm,
    /// A connection goes on behind a refusal (rule 5).
    RunsAfterRefusal,
}

/// A session's name in the table and in the stream: a hash of its user and its secret id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(pub [u8; 16]);

/// The part of a session that belongs to its connection.
#[derive(Debug)]
pub struct Binding {
    key: Key,
    /// The number of the attempt that has opened it.
    attempt: u64,
    /// The value of [`Sessions::term`] when the session was opened.
    term: u64,
    was_refused: bool,
    /// The number up to which the proxy needs no reply.
    received: u64,
    /// The replies since the last note. They end before the running command.
    unnoted: Replies,
    /// The lengths in the stream of the writes that have yet to get their note. They are the last commands.
    lengths: Vec<u64>,
    /// The entry has more than [`IDLE_BYTES`] of replies, which end before this number.
    large_until: Option<u64>,
}

impl Binding {
    /// Counts a command that has changed nothing. Its reply is `None` if that cannot be kept.
    #[inline]
    pub fn answered(&mut self, reply: Option<&[u8]>) {
        debug_assert!(self.lengths.is_empty(), "only writes share a note");
        self.was_refused |= reply.is_some_and(is_refusal);
        self.add(reply, READ_BYTES);
    }

    #[inline]
    fn add(&mut self, reply: Option<&[u8]>, most_bytes: usize) {
        match reply {
            Some(reply) if reply.len() <= most_bytes => {
                self.unnoted.push(reply);
                self.unnoted.limit_to(SESSION_BYTES);
            }
            _ => self.unnoted.restart_at(self.unnoted.next() + 1),
        }
    }
}

#[derive(Debug)]
struct Entry {
    /// The highest number of an attempt that has opened the session.
    attempt: u64,
    /// They end with the last write.
    replies: Replies,
    /// The value of [`Sessions::changes`] at the entry's last change.
    changed: u64,
    /// The time at which this master first saw that the session has no connection.
    orphaned_ms: Option<u64>,
}

/// A note whose writes a replica has yet to apply.
#[derive(Debug)]
struct Pending {
    key: Key,
    progress: Progress,
    /// The number of its writes that are applied.
    applied: usize,
    /// The offset at which the next write begins. `None` until the note itself is applied.
    from: Option<u64>,
}

/// The result of [`Sessions::open`].
#[derive(Debug)]
pub struct Opening {
    /// The state for the new connection.
    pub binding: Binding,
    /// The answer, which has to wait for the in-sync set.
    pub verdict: Verdict,
    /// The connection that has to be closed before it runs anything more.
    pub former: Option<u64>,
}

/// A node's table of sessions. A master's methods append their notes to `out`.
#[derive(Debug, Default)]
pub struct Sessions {
    entries: BTreeMap<Key, Entry>,
    bytes: usize,
    changes: u64,
    /// The connection of each session that has one at this node.
    holders: BTreeMap<Key, u64>,
    /// Rises whenever the node follows a master.
    term: u64,
    pending: Option<Box<Pending>>,
    /// A replica has attached since the table was last repeated.
    is_repeat_due: bool,
    planted: Planted<Mistake>,
}

/// The master's side.
impl Sessions {
    /// Gives the session to the connection `holder`, and tells what has become of the commands after `at.received`.
    pub fn open(
        &mut self,
        key: Key,
        holder: u64,
        attempt: Attempt,
        at: Position,
        out: &mut Vec<u8>,
    ) -> Opening {
        let Attempt { answered, number: attempt } = attempt;
        if self.entries.get(&key).is_some_and(|entry| entry.attempt < answered)
            && !self.planted.is(Mistake::TrustsLateAttempt)
        {
            self.remove(key);
        }
        let attempt = self.entries.get(&key).map_or(attempt, |entry| entry.attempt.max(attempt));
        if !self.entries.contains_key(&key) && self.planted.is(Mistake::TrustsMissingEntry) {
            self.record(key, attempt, 0, &Replies::before(at.received + 1));
        }
        let (verdict, replies) = match self.entries.get(&key) {
            Some(entry) => {
                let mut replies = entry.replies.clone();
                replies.forget_before(at.received + 1);
                let is_whole = replies.first() <= at.received + 1;
                (if is_whole { Verdict::Known(replies.joined()) } else { Verdict::Doubt }, replies)
            }
            None if self.planted.is(Mistake::ForgetsDoubt) => {
                (Verdict::Doubt, Replies::before(at.received + 1))
            }
            None => (Verdict::Doubt, Replies::before(at.next)),
        };
        self.record(key, attempt, replies.first(), &replies);
        note::encode_progress(out, key, attempt, Writes::NONE, replies.first(), &replies);
        let mut former = self.holders.insert(key, holder);
        if former == Some(holder) || self.planted.is(Mistake::LeavesFormerConnection) {
            former = None;
        }
        let (received, unnoted) = (at.received, Replies::before(at.next));
        Opening {
            binding: Binding {
                key,
                attempt,
                term: self.term,
                was_refused: false,
                received,
                unnoted,
                lengths: Vec::new(),
                large_until: None,
            },
            verdict,
            former,
        }
    }

    /// Whether the connection may run commands.
    #[inline]
    pub fn is_current(&self, binding: &Binding) -> bool {
        (binding.term == self.term || self.planted.is(Mistake::RunsInLaterTerm))
            && (!binding.was_refused || self.planted.is(Mistake::RunsAfterRefusal))
    }

    /// Takes the proxy's position, before its next commands.
    pub fn advance(&mut self, binding: &mut Binding, at: Position, out: &mut Vec<u8>) {
        binding.received = at.received;
        match binding.unnoted.next() == at.next {
            true => binding.unnoted.forget_before(at.received + 1),
            false => binding.unnoted.restart_at(at.next),
        }
        if let Some(next) = binding.large_until.take_if(|next| *next <= at.received + 1) {
            self.record(binding.key, binding.attempt, next, &Replies::before(next));
            note::encode_progress(
                out,
                binding.key,
                binding.attempt,
                Writes::NONE,
                next,
                &Replies::before(next),
            );
        }
    }

    /// Counts a command that has added `bytes` to the stream. Only further such commands may come before [`Sessions::note`].
    pub fn wrote(&self, binding: &mut Binding, reply: Option<&[u8]>, bytes: u64) {
        if self.planted.is(Mistake::LeavesReadsOut) && binding.lengths.is_empty() {
            binding.unnoted.restart_at(binding.unnoted.first());
        }
        binding.add(reply, SESSION_BYTES);
        binding.lengths.push(bytes);
    }

    /// Appends the note that has to precede the units of the writes since the last one.
    pub fn note(&mut self, binding: &mut Binding, history: History, out: &mut Vec<u8>) {
        let keep_from = binding.received + 1;
        let kept_bytes = self.record(binding.key, binding.attempt, keep_from, &binding.unnoted);
        let writes = Writes { history, lengths: &binding.lengths };
        note::encode_progress(out, binding.key, binding.attempt, writes, keep_from, &binding.unnoted);
        binding.lengths.clear();
        let next = binding.unnoted.next();
        binding.unnoted.restart_at(next);
        binding.large_until = (kept_bytes > IDLE_BYTES).then_some(next);
    }

    /// Forgets a session that its proxy has ended.
    pub fn end(&mut self, binding: &Binding, out: &mut Vec<u8>) {
        self.holders.remove(&binding.key);
        self.remove(binding.key);
        note::encode_end(out, binding.key);
    }

    /// Notes that the connection `holder` has closed. Its session may be opened again.
    pub fn release(&mut self, binding: &Binding, holder: u64) {
        if self.holders.get(&binding.key) == Some(&holder) {
            self.holders.remove(&binding.key);
        }
    }

    /// Ends the sessions that have had no connection for [`ORPHAN_MS`]. To be called now and then.
    pub fn end_orphans(&mut self, now_ms: u64, out: &mut Vec<u8>) {
        let mut ended = Vec::new();
        for (key, entry) in &mut self.entries {
            if self.holders.contains_key(key) {
                entry.orphaned_ms = None;
            } else if now_ms.saturating_sub(*entry.orphaned_ms.get_or_insert(now_ms)) >= ORPHAN_MS {
                ended.push(*key);
            }
        }
        for key in ended {
            self.remove(key);
            note::encode_end(out, key);
        }
    }

    /// Notes that a replica begins to read the stream, perhaps with an empty table.
    pub fn note_attachment(&mut self) {
        self.is_repeat_due = !self.entries.is_empty();
    }

    /// Whether [`Sessions::repeat`] has to be called.
    #[inline]
    pub fn is_repeat_due(&self) -> bool {
        self.is_repeat_due
    }

    /// Appends a note for each entry.
    pub fn repeat(&mut self, out: &mut Vec<u8>) {
        self.is_repeat_due = false;
        for (key, Entry { attempt, replies, .. }) in &self.entries {
            note::encode_progress(out, *key, *attempt, Writes::NONE, replies.first(), replies);
        }
    }
}

/// The replica's side.
impl Sessions {
    /// Takes the next command of the master's stream, before it is applied.
    #[inline]
    pub fn follow(&mut self, args: &[&[u8]]) {
        if let Some(text) = note_text(args) {
            self.take_note(text);
        } else if is_stand_in(args) && !self.planted.is(Mistake::KeepsTableOverStandIn) {
            self.clear();
        }
    }

    fn take_note(&mut self, text: &[u8]) {
        // The former note's master was replaced before its writes were whole.
        if let Some(pending) = self.pending.take() {
            self.remove(pending.key);
        }
        match note::parse(text) {
            Some((key, None)) => self.remove(key),
            Some((key, Some(progress))) => {
                self.pending = Some(Box::new(Pending { key, progress, applied: 0, from: None }))
            }
            None => self.clear(),
        }
    }

    /// Notes that a unit is applied, and that `lineage` ends behind it.
    #[inline]
    pub fn applied(&mut self, lineage: &Lineage) {
        if self.pending.is_some() {
            self.settle_note(lineage);
        }
    }

    fn settle_note(&mut self, lineage: &Lineage) {
        let Some(mut pending) = self.pending.take() else { return };
        let Progress { attempt, history, ref lengths, keep_from, ref replies } = pending.progress;
        let from = pending.from.get_or_insert(lineage.offset());
        while let Some(length) = lengths.get(pending.applied)
            && !self.planted.is(Mistake::CountsNoteAtOnce)
        {
            let end = from.saturating_add(*length);
            if lineage.offset() < end {
                self.pending = Some(pending);
                return;
            }
            let mut histories =
                std::iter::once((lineage.replid(), lineage.offset())).chain(lineage.formers());
            let is_held = *length == 0
                || histories.any(|(replid, held)| held >= end && History::of(replid) == Some(history));
            if !is_held && !self.planted.is(Mistake::IgnoresHistory) {
                return self.remove(pending.key);
            }
            (*from, pending.applied) = (end, pending.applied + 1);
        }
        self.record(pending.key, attempt, keep_from, replies);
    }

    /// Notes that this replica becomes a master at `offset`.
    pub fn promote(&mut self, offset: u64) {
        if let Some(pending) = self.pending.take() {
            let Pending {
                key,
                progress: Progress { attempt, lengths, keep_from, mut replies, .. },
                applied,
                from,
            } = *pending;
            if from != Some(offset) && !self.planted.is(Mistake::DeniesHalfWrite) {
                self.remove(key);
            } else if applied > 0 && !self.planted.is(Mistake::DeniesPartOfNote) {
                replies.forget_from(replies.next() - (lengths.len() - applied) as u64);
                self.record(key, attempt, keep_from, &replies);
            }
        }
        for entry in self.entries.values_mut() {
            entry.orphaned_ms = None;
        }
    }

    /// Notes that this node follows a master from now on.
    pub fn demote(&mut self) {
        self.term += 1;
        self.holders.clear();
        self.is_repeat_due = false;
    }

    /// Notes that this node's data are about to be replaced, or cut back.
    pub fn drop_history(&mut self) {
        if !self.planted.is(Mistake::KeepsTableOverLoad) {
            self.clear();
        }
    }
}

impl Sessions {
    /// An empty table with a mistake.
    pub fn with_mistake(mistake: Option<Mistake>) -> Sessions {
        Sessions { planted: Planted::new(mistake), ..Sessions::default() }
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The memory of the entries, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds replies that end with a session's last write. Returns the size of all that its entry has then.
    fn record(&mut self, key: Key, attempt: u64, keep_from: u64, replies: &Replies) -> usize {
        let entry = self.entries.entry(key).or_insert_with(|| {
            self.bytes += ENTRY_BYTES;
            Entry { attempt, replies: Replies::before(0), changed: 0, orphaned_ms: None }
        });
        entry.attempt = attempt;
        self.bytes -= entry.replies.size();
        entry.replies.forget_before(keep_from);
        entry.replies.extend(replies);
        entry.replies.limit_to(SESSION_BYTES);
        self.changes += 1;
        entry.changed = self.changes;
        let size = entry.replies.size();
        self.bytes += size;
        if self.bytes > TABLE_BYTES {
            self.make_room();
        }
        size
    }

    #[cold]
    fn make_room(&mut self) {
        let mut oldest_first = Vec::from_iter(self.entries.iter().map(|(key, entry)| (entry.changed, *key)));
        oldest_first.sort_unstable();
        for (_, key) in oldest_first {
            if self.bytes <= TABLE_BYTES / 4 * 3 {
                break;
            }
            self.remove(key);
        }
    }

    fn remove(&mut self, key: Key) {
        if let Some(entry) = self.entries.remove(&key) {
            self.bytes -= ENTRY_BYTES + entry.replies.size();
        }
    }

    fn clear(&mut self) {
        (self.entries, self.bytes, self.pending) = (BTreeMap::new(), 0, None);
    }
}
