//! A streak: plain commands of a pipeline, one after the other, while nothing special is going on.
//!
//! Most of [`Batch::execute`] asks whether something has changed: a transaction, a pause, the mode of replies, who waits for keys.
//! A *plain* command reads or writes keys and changes none of that. So a streak asks once, and stops before the first command that is
//! not plain. Each command still has its own reply, statistics and unit of effects: nobody can tell a streak from single
//! commands, and the tests here compare the two. Only a [`series`] shows, by its shared time.

pub mod series;

use redoubt_values::bytes::same;
use redoubt_wire::commands::spec::{CommandSpec, Flags};
use redoubt_wire::resp::pipeline::Pipeline;
use redoubt_wire::resp::reply::Reply;

use super::Engine;
use super::commands::Command;
use super::execute::{Batch, Caller, called};
use super::session::{Class, ReplyMode, Session};

/// A request with more arguments ends a streak: its own work outweighs what a streak would save.
const MOST_ARGS: usize = 24;

/// A streak looks for no more series when so many have come to nothing.
const VAIN_ATTEMPTS: u8 = 3;

/// What a streak has done.
#[derive(Clone, Copy, Debug)]
pub struct Streak {
    /// So many commands are executed, one at least. All but the last have a whole reply.
    pub commands: usize,
    /// Where the reply of the last one begins, or the replies of its series.
    pub last_reply: usize,
}

/// Whether a command reads or writes the keys that it names, and the gates have nothing else to know of it.
pub(super) fn is_plain(spec: &CommandSpec) -> bool {
    const USUAL: Flags = Flags::WRITE.with(Flags::READONLY).with(Flags::DENYOOM).with(Flags::FAST);
    let is_about_keys = spec.flags.has(Flags::WRITE) || spec.flags.has(Flags::READONLY);
    is_about_keys
        && USUAL.has(spec.flags)
        && spec.parent.is_none()
        && !spec.key_specs.is_empty()
        && spec.name != "migrate"
}

impl Batch<'_> {
    /// Executes the first requests of `pipeline`, whose bytes are `pending`, if they make a streak. It ends behind a command that
    /// is refused or leaves a hole, or with which the replies have grown by `room` bytes.
    #[inline(always)]
    pub fn execute_streak(
        &mut self,
        pipeline: &Pipeline,
        pending: &[u8],
        reply: &mut Reply,
        room: usize,
    ) -> Option<Streak> {
        let session = self.session.as_ref()?;
        // A client that sends other commands should not pay for a look at each.
        let is_likely = session.last_command.is_some_and(|command| command.is_plain);
        if is_likely && self.engine.can_skip_gates(session) {
            self.run_streak(pipeline, pending, reply, room)
        } else {
            None
        }
    }

    #[inline(never)]
    fn run_streak(
        &mut self,
        pipeline: &Pipeline,
        pending: &[u8],
        reply: &mut Reply,
        room: usize,
    ) -> Option<Streak> {
        let (engine, session) = (&mut *self.engine, &mut **self.session.as_mut()?);
        let mut streak = Streak { commands: 0, last_reply: 0 };
        let full = reply.buf.len().saturating_add(room);
        let mut places = [&pending[..0]; MOST_ARGS];
        // Name and number of arguments of the last request, and its command.
        let mut last: Option<(&[u8], usize, &'static Command)> = None;
        // Whether a command has passed all gates, and whether that was a write.
        let mut passed = None;
        reply.protocol = session.protocol;
        let mut attempts = VAIN_ATTEMPTS;
        let mut requests = pipeline.requests(pending);
        while let Some(request) = requests.next() {
            let Some(args) = places.get_mut(..request.args().len()) else { break };
            args.iter_mut().zip(request.args()).for_each(|(place, arg)| *place = arg);
            let Some(&name) = args.first() else { break };
            let (command, has_passed) = match last {
                Some((last_name, count, command)) if count == args.len() && same(name, last_name) => {
                    (command, true)
                }
                _ => {
                    let is_fit = |command: &&Command| command.is_plain && command.spec.accepts(args.len());
                    let Some(command) = called(session, name).filter(is_fit) else { break };
                    (last, session.last_command) = (Some((name, args.len(), command)), Some(command));
                    let (before, writes) = (passed, Some(command.has(Flags::WRITE)));
                    passed = passed.max(writes);
                    (command, writes <= before)
                }
            };
            streak = Streak { commands: streak.commands + 1, last_reply: reply.buf.len() };
            let began_ns = engine.last_tick;
            engine.keep_time(&self.began);
            engine.keyspace.set_running(args.get(1).copied());
            let allowed = match has_passed {
                true => engine.gates_again(session, command, args),
                false => engine.gates(session, command, args),
            };
            let is_refused = allowed.is_err();
            match allowed {
                Ok(()) => {
                    let mut taken = 0;
                    if command.series.is_some() && attempts > 0 {
                        taken = engine.call_series(session, command, args, requests.clone(), reply, full);
                        attempts -= u8::from(taken == 0);
                    }
                    if taken == 0 {
                        engine.call(session, command, args, reply, Caller::Client);
                        engine.end_unit(session);
                    }
                    streak.commands += requests.by_ref().take(taken.saturating_sub(1)).count();
                }
                Err(error) => engine.turn_away(session, command, error, reply),
            }
            engine.end_routed(session, args, reply.buf.len() - streak.last_reply, began_ns);
            engine.append_own_pushes(streak.last_reply, reply);
            if is_refused || engine.has_holes() || reply.buf.len() >= full {
                break;
            }
        }
        engine.keyspace.set_running(None);
        self.silent = false;
        Some(streak).filter(|streak| streak.commands > 0)
    }
}

impl Engine {
    /// Whether plain commands of `session` concern nobody else, and wait for nothing.
    #[inline(always)]
    fn can_skip_gates(&self, session: &Session) -> bool {
        session.class == Class::Normal
            && session.reply_mode == ReplyMode::On
            && !session.tx.open
            && !session.in_pubsub()
            && session.debugger.is_none()
            && !self.has_key_observers
            // WATCH in this very batch draws no attention.
            && self.watch.is_empty()
            && !self.holds.any()
            && !self.pauses.any()
            && !self.scripts.is_busy()
    }
}

#[cfg(test)]
mod tests;
