//! The gates' verdict, cached from one command of a pipeline to the next.
//!
//! Most checks around a command ask about the state of session and node: a transaction, a pause, the reply mode, clients that wait for
//! keys. A *plain* command only reads or writes the keys that it names, and changes none of that. So once a plain command has passed
//! all checks, the plain commands behind it need only those that depend on their arguments ([`Engine::gates_again`]).
//! The cache changes no result; `verdict_tests.rs` compares pipelines with and without it.

use redoubt_values::bytes::same;
use redoubt_wire::commands::spec::{CommandSpec, Flags};

use super::called;
use crate::Engine;
use crate::commands::Command;
use crate::session::{Class, ReplyMode, Session};

/// Whether a command reads or writes the keys that it names, and has no flag that a gate treats specially.
pub(crate) fn is_plain(spec: &CommandSpec) -> bool {
    const USUAL: Flags = Flags::WRITE.with(Flags::READONLY).with(Flags::DENYOOM).with(Flags::FAST);
    let is_about_keys = spec.flags.has(Flags::WRITE) || spec.flags.has(Flags::READONLY);
    is_about_keys
        && USUAL.has(spec.flags)
        && spec.parent.is_none()
        && !spec.key_specs.is_empty()
        && spec.name != "migrate"
}

/// The verdict that plain commands may run, with the last request that it was applied to.
#[derive(Clone, Copy)]
struct Verdict<'a> {
    /// A write has passed the gates. That covers reads too, but not the other way round.
    covers_writes: bool,
    /// The command's name as the client spelled it.
    name: &'a [u8],
    arg_count: usize,
    command: &'static Command,
}

/// Holds a verdict for as long as only plain commands follow each other.
pub(super) struct VerdictCache<'a> {
    is_enabled: bool,
    verdict: Option<Verdict<'a>>,
}

impl<'a> VerdictCache<'a> {
    /// An empty verdict cache.
    pub(super) fn new() -> Self {
        VerdictCache { is_enabled: true, verdict: None }
    }

    /// A cache that stays empty, for a command that runs alone.
    pub(super) fn disabled() -> Self {
        VerdictCache { is_enabled: false, verdict: None }
    }

    /// Whether the last command was plain and passed, so that session and node are in the state in which it found them.
    #[inline(always)]
    pub(super) fn is_valid(&self) -> bool {
        self.verdict.is_some()
    }

    /// The command that `args` call, if the cached verdict covers it.
    #[inline(always)]
    pub(super) fn lookup(&mut self, session: &mut Session, args: &[&'a [u8]]) -> Option<&'static Command> {
        let (verdict, name) = (self.verdict.as_mut()?, args[0]);
        if verdict.arg_count == args.len() && same(name, verdict.name) {
            return Some(verdict.command);
        }
        let command =
            called(session, name).filter(|command| command.is_plain && command.spec.accepts(args.len()))?;
        session.last_command = Some(command);
        *verdict = Verdict { name, arg_count: args.len(), command, ..*verdict };
        (verdict.covers_writes || !command.has(Flags::WRITE)).then_some(command)
    }

    /// Replaces the verdict after `command` has passed all checks.
    #[inline(always)]
    pub(super) fn store(
        &mut self,
        engine: &Engine,
        session: &Session,
        command: &'static Command,
        args: &[&'a [u8]],
    ) {
        let can_cache = self.is_enabled && command.is_plain && engine.can_skip_gates(session);
        self.verdict = can_cache.then(|| Verdict {
            covers_writes: command.has(Flags::WRITE),
            name: args[0],
            arg_count: args.len(),
            command,
        });
    }

    /// Forgets the verdict, since a command was refused, queued or held back.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        self.verdict = None;
    }
}

impl Engine {
    /// Whether plain commands of `session` concern no other client, and wait for nothing.
    #[inline(always)]
    fn can_skip_gates(&self, session: &Session) -> bool {
        session.class == Class::Normal
            && session.reply_mode == ReplyMode::On
            && !session.tx.open
            && !session.in_pubsub()
            && session.debugger.is_none()
            && !self.running.has_key_observers
            // A WATCH in this very batch has not set `has_key_observers`.
            && self.clients.watch.is_empty()
            && !self.clients.holds.any()
            && !self.clients.pauses.any()
            && !self.scripts.is_busy()
    }
}
