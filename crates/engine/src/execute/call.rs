//! Calls a handler, and does what is due for every call: statistics, the command logs, monitors, and the keys that clients cache.
//!
//! The commands of clients come through here, and so do those of EXEC, of scripts, and of clients that have waited for a key.

use redoubt_wire::resp::reply::Reply;

use super::{Caller, Executed};
use crate::Engine;
use crate::commands::{Command, Cx};
use crate::error::Handled;
use crate::request::{Hole, Task};
use crate::room::{LAST_BYTES, Unread, is_refusal};
use crate::session::Session;

impl Engine {
    /// Runs a command that has passed the gates.
    #[inline(always)]
    pub(crate) fn call(
        &mut self,
        session: &mut Session,
        command: &'static Command,
        args: &[&[u8]],
        reply: &mut Reply,
        caller: Caller,
    ) -> Executed {
        let start = reply.buf.len();
        let holes = self.running.holes.len();
        let (commits, effects) = (self.running.commits, self.running.effects_seen);
        let mut cx = Cx::new(self, session, command, !caller.may_wait());
        let result = (command.handler)(&mut cx, args, reply);
        debug_assert!(
            (self.running.commits > commits) == (self.running.effects_seen > effects),
            "{} made {} commits and {} effects",
            command.full_name,
            self.running.commits - commits,
            self.running.effects_seen - effects
        );
        // Even a DEL of its own may follow the read that has fetched the data. And a long reply of a script or a transaction
        // may be what it has overwritten.
        if self.running.effects_seen > effects
            && (command.removes.applies_to(args, Caller::Exec)
                || reply.buf.len() - start > LAST_BYTES
                || self.running.holes.len() > holes)
        {
            (session.is_owed, session.removed_at_ms) = (true, self.running.now_ms);
        }
        if self.changes.is_on() {
            self.note_command(command, args);
            session.has_removed |=
                self.running.effects_seen > effects && command.removes.applies_to(args, caller);
        }
        if self.running.has_key_observers {
            if std::mem::take(&mut self.running.has_begun_to_wait) {
                // A blocked command is counted when it is answered, and shown to monitors only once.
                if !self.running.is_serving {
                    self.feed_monitors(session, command, args);
                }
                return Executed::Waits;
            }
            self.note_keys(session, command, args, self.running.effects_seen > effects);
        }
        let failed =
            result.is_err() || reply.buf.get(start) == Some(&b'-') && self.running.holes.len() == holes;
        if failed {
            self.fail(result, start, holes, reply);
        }
        if failed || reply.is_cut() || session.unread.is_some() || self.running.holes.len() > holes {
            self.note_unread(session, command, args, caller, (start, holes), reply);
        }
        let tick = (self.driver.ticks)();
        let mut spent = tick.saturating_sub(std::mem::replace(&mut self.running.last_tick, tick));
        if let Some(Hole { task: Task::Freeze { us }, .. }) =
            self.running.holes.get(holes..).and_then(<[Hole]>::last)
        {
            // DEBUG SLEEP sleeps only after its handler has returned, so add its time here.
            spent += us * 1000;
        }
        self.count_call(command, spent);
        let reply_bytes = self.running.reply_bytes(start, reply);
        self.log_command(session, command, args, spent / 1000, reply_bytes);
        // A script counts as a whole, for the keys that it declares.
        if self.figures.hot_keys.as_ref().is_some_and(|run| run.is_active(self.running.now_ms))
            && caller != Caller::Script
        {
            self.count_hot_keys(command, args, spent, reply_bytes);
        }
        if !self.clients.monitors.is_empty() && !self.running.is_serving {
            self.feed_monitors(session, command, args);
        }
        if failed {
            self.figures.stats.by_command[command.index].failed += 1;
        }
        Executed::Done
    }

    /// Protects the keys of a call that has lacked room, or ends that after a read. Its reply begins at `start`, after so many `holes`.
    #[cold]
    fn note_unread(
        &self,
        session: &mut Session,
        command: &Command,
        args: &[&[u8]],
        caller: Caller,
        (start, holes): (usize, usize),
        reply: &Reply,
    ) {
        let (now_ms, answer) = (self.running.now_ms, reply.buf.get(start..).unwrap_or_default());
        if !self.running.has_limited_room() {
            return;
        }
        if reply.is_cut() || is_refusal(answer) {
            session.unread.get_or_insert_default().add(Unread::read_by(command, args), now_ms);
            // Further pops may follow a refused one, since each delivers what it removes.
            session.was_refused |= !reply.is_cut() && !command.removes.applies_to(args, caller);
            return;
        }
        if let Some(unread) = &mut session.unread
            && !session.was_refused
            && !answer.starts_with(b"-")
        {
            unread.note_success(command, args);
        }
        session.unread.take_if(|unread| unread.is_over(now_ms));
        if self
            .running
            .holes
            .get(holes..)
            .unwrap_or_default()
            .iter()
            .any(|hole| matches!(hole.task, Task::Work(_)))
        {
            session.unanswered = Unread::read_by(command, args);
        }
    }

    /// Records a call that took `ns` nanoseconds in the command's statistics.
    #[inline(always)]
    fn count_call(&mut self, command: &Command, ns: u64) {
        self.figures.stats.commands += 1;
        let stats = &mut self.figures.stats.by_command[command.index];
        stats.calls += 1;
        stats.ns += ns;
        if self.settings.config.latency_tracking {
            stats.latency.record(ns / 1000 * 1000);
        }
    }

    /// Counts the error that a handler has written at `start`, or replaces all that it wrote by the error that it has
    /// returned.
    #[cold]
    fn fail(&mut self, result: Handled, start: usize, holes: usize, reply: &mut Reply) {
        if let Err(error) = result {
            reply.buf.truncate(start);
            self.running.holes.truncate(holes);
            reply.error(&error.0);
        }
        if !std::mem::take(&mut self.scripts.error_is_counted) && !reply.is_cut() {
            self.figures.stats.count_error(error_code(&reply.buf[start + 1..]));
        }
    }

    /// Records a command's consequences for clients that cache keys or wait for them, beyond those of its commits.
    fn note_keys(&mut self, session: &Session, command: &Command, args: &[&[u8]], has_changed: bool) {
        self.remember_keys(session, command, args);
        if has_changed && matches!(command.spec.name, "flushall" | "flushdb" | "swapdb") {
            self.invalidate_all();
            self.clients.watch.make_all_ready();
        }
    }
}

/// The code of an encoded error, without its marker: the text before the first blank.
fn error_code(error: &[u8]) -> &str {
    let end = error.iter().position(|b| *b == b' ' || *b == b'\r').unwrap_or(error.len());
    std::str::from_utf8(&error[..end]).unwrap_or("ERR")
}
