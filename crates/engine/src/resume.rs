//! The engine's side of the sessions of `redoubt-proxy`. [`redoubt_replication::sessions`] has the rules.
//!
//! A connection that has opened a session is *bound*. Each of its commands is counted, and one that changes something gets a
//! note before its units. The note needs the reply, so it is inserted once the command has run. A pipeline's plain writes share
//! one note, since nothing between them looks at the stream.
//!
//! Any other connection pays one branch for each command.

use redoubt_replication::sessions::{Key, Sessions};
use redoubt_replication::stamps::History;
use redoubt_wire::resp::reply::Reply;
use redoubt_wire::resume::{Attempt, Frame, Opened, Position, Verdict, is_refusal};
use sha1::{Digest, Sha1};

use crate::Engine;
use crate::commands::Command;
use crate::commands::spec::Flags;
use crate::effects::Mark;
use crate::error::{self, CommandError};
use crate::insync::refused;
use crate::load::Loading;
use crate::session::{Class, Session};

/// The answer to each command of a connection whose node has followed another, or has refused a command, since the session was opened.
const INTERRUPTED: &str =
    "READONLY This node has not served as the master all the time, and has not executed the command.";

/// Whether a note may carry the command's reply. Those about the node or its users stay out of the stream.
fn may_keep(command: &Command) -> bool {
    command.is_about_keys
        || command.has(Flags::MAY_REPLICATE)
        || matches!(command.spec.name, "multi" | "exec" | "discard" | "watch" | "unwatch" | "ping" | "echo")
}

impl Engine {
    /// Handles a request of a bound connection that is not to run. Returns whether it was one.
    #[inline]
    pub(crate) fn intercept(&mut self, session: &mut Session, args: &[&[u8]], reply: &mut Reply) -> bool {
        let Some(binding) = &mut session.binding else { return false };
        let is_current = self.replication.feed.sessions.is_current(binding);
        match Frame::parse(args) {
            None if is_current => return false,
            Some(Frame::At(at)) if is_current => {
                self.with_notes(|table, out| table.advance(binding, at, out))
            }
            Some(Frame::End) if is_current => self.end_session(session),
            Some(Frame::Open(id, attempt, at)) if is_current => {
                self.open_session(session, id, attempt, at, reply)
            }
            Some(Frame::At(_) | Frame::End) => {}
            None | Some(Frame::Open(..)) => reply.error(INTERRUPTED),
        }
        true
    }

    /// Answers [`Frame::Open`].
    #[cold]
    pub(crate) fn open_session(
        &mut self,
        session: &mut Session,
        id: &[u8],
        attempt: Attempt,
        at: Position,
        reply: &mut Reply,
    ) {
        if let Err(error) = self.may_open_session(session) {
            return reply.error(&error.0);
        }
        self.end_session(session);
        let mut verdict = Verdict::Off;
        // The successor in a switchover would not know of a session that begins in the pause. Without one, the proxy waits for our refusal.
        let is_of_use = self.may_append_notes() || at.received + 1 < at.next;
        if self.replication.feed.insync.replies_wait() && is_of_use {
            // The hash keeps the id from the stream's readers, and the session from other users.
            let user = session.user().name();
            let hash = Sha1::new().chain_update(user.len().to_le_bytes()).chain_update(user).chain_update(id);
            let key = Key(*hash.finalize().first_chunk().expect("a SHA-1 has 20 bytes"));
            let opening = self.with_notes(|table, out| table.open(key, session.id, attempt, at, out));
            self.replication.feed.insync.note_sessions();
            if let Some(former) = opening.former {
                self.kill(former);
            }
            (session.binding, verdict) = (Some(Box::new(opening.binding)), opening.verdict);
            // WAIT has to cover the writes of the former connections.
            session.write_offset = self.effects.offset();
            self.running.awaits.file |= self.replies_await_file();
            self.await_whole_stream();
        }
        let run_id = self.figures.facts.process.run_id.as_bytes().to_vec();
        reply.limit_to(usize::MAX);
        Opened { run_id, verdict }.encode(reply);
    }

    fn may_open_session(&self, session: &Session) -> Result<(), CommandError> {
        if !self.clients.may_command(session) {
            return Err(error::NO_AUTH);
        }
        if let Some(busy) = &self.scripts.busy {
            return Err(busy.error());
        }
        if self.dataset.loading != Loading::No {
            return Err(error::LOADING);
        }
        if !self.is_master() || session.class != Class::Normal || session.dismissal.is_some() {
            return Err(error::READ_ONLY);
        }
        let insync = &self.replication.feed.insync;
        if insync.guards_keys() && !self.is_new_to_cluster() {
            insync.may_serve().map_err(refused)?;
        }
        Ok(())
    }

    fn end_session(&mut self, session: &mut Session) {
        if let Some(binding) = session.binding.take() {
            self.with_notes(|table, out| table.end(&binding, out));
        }
    }

    /// Counts the command of a bound connection that has just been answered with `reply`. If it has changed something since `mark`,
    /// [`Engine::note_writes`] has to follow. The reply is `None` if the driver has yet to complete it.
    #[inline]
    pub(crate) fn count_for_session(
        &mut self,
        session: &mut Session,
        command: Option<&Command>,
        mark: Mark,
        reply: Option<&[u8]>,
    ) {
        let kept = reply.filter(|_| command.is_none_or(may_keep) || session.tx.open);
        let write = command.filter(|command| !session.tx.open && self.has_written(command, &mark, reply));
        if write.is_none() {
            self.note_writes(session);
        }
        let Some(binding) = &mut session.binding else { return };
        let Some(write) = write else { return binding.answered(kept) };
        self.replication.feed.sessions.wrote(binding, kept, self.effects.need_note(mark));
        if !write.is_about_keys {
            // Subscribers get a message only when the set has its note, or a successor would publish it again.
            self.await_whole_stream();
        }
    }

    fn has_written(&self, command: &Command, mark: &Mark, reply: Option<&[u8]>) -> bool {
        // A read or a queued command adds only expiries and evictions to the stream, which are no work of its own.
        let may_change = command.has(Flags::WRITE) || command.runs_script() || command.spec.name == "exec";
        // A refused command may have evicted keys before. A script may have written, whatever its error says.
        let was_refused = !command.runs_script() && reply.is_some_and(is_refusal);
        let has_changed = may_change && !was_refused && self.effects.has_grown_since(mark);
        // In a cluster a message is in no stream.
        has_changed
            || (matches!(command.spec.name, "publish" | "spublish")
                && reply.is_some_and(|reply| !reply.starts_with(b"-"))
                && self.may_append_notes())
    }

    /// Inserts the note of the writes that have none yet. That moves their offsets.
    #[inline]
    pub(crate) fn note_writes(&mut self, session: &mut Session) {
        if self.effects.lacks_note()
            && let Some(binding) = &mut session.binding
        {
            let (feed, mut note) = (&mut self.replication.feed, Vec::new());
            let history = History::of(feed.lineage().replid()).unwrap_or(History(0));
            feed.sessions.note(binding, history, &mut note);
            self.effects.insert_note(&note);
            session.write_offset = self.effects.offset();
        }
    }

    fn await_whole_stream(&mut self) {
        self.running.awaits.set |= self.replication.feed.insync.replies_wait();
        self.changes.see_all();
    }

    /// Runs `change` on the table, and appends its notes to the stream. A paused master's offset must not move, and a script's
    /// unit must stay whole, so then the notes are left out. That costs no truth: a replica's entry only stays longer, or comes later.
    fn with_notes<T>(&mut self, change: impl FnOnce(&mut Sessions, &mut Vec<u8>) -> T) -> T {
        let mut notes = Vec::new();
        let result = change(&mut self.replication.feed.sessions, &mut notes);
        if !notes.is_empty() {
            match self.may_append_notes() {
                true => self.effects.append_notes(&notes),
                false => self.replication.feed.sessions.note_attachment(),
            }
        }
        result
    }

    fn may_append_notes(&self) -> bool {
        self.is_master() && !self.writes_paused() && !self.scripts.is_busy()
    }

    /// Repeats the table of sessions in the stream, if a replica needs that. Returns whether it did. To be called after
    /// [`Engine::settle_stream`].
    #[inline]
    pub fn repeat_sessions(&mut self) -> bool {
        let is_due = self.replication.feed.sessions.is_repeat_due() && self.may_append_notes();
        if is_due {
            self.with_notes(Sessions::repeat);
            self.settle_stream();
        }
        is_due
    }

    /// Ends the sessions that no proxy has come back for. To be called by the timer, between batches.
    pub fn end_orphaned_sessions(&mut self) {
        if self.may_append_notes() {
            let now_ms = self.monotonic_ms();
            self.with_notes(|table, out| table.end_orphans(now_ms, out));
        }
    }
}
