//! The context in which a handler runs: its only way to the engine.
//!
//! The field `engine` is private to this module and its children, so a handler can do only what a method here offers.
//! A data command needs this file (time, settings, randomness) and `cx/keys.rs`. The other children serve the administrative
//! families, each with the parts of the engine that its commands concern.

mod clients;
mod keys;
mod replication;
mod server;
mod session_hosts;

use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_values::Blob;
use redoubt_wire::resp::reply::{Reply, put_header};

use super::Command;
use super::work::Work;
use crate::Engine;
use crate::config::Config;
use crate::error::Handled;
use crate::parts::Settings;
use crate::request::{Hole, Task};
use crate::room::Budget;
use crate::session::Session;

/// A handler's context: the session that it serves, the row that called it, and methods that reach the engine.
#[derive(Debug)]
pub struct Cx<'e> {
    engine: &'e mut Engine,
    /// The session whose command runs.
    pub session: &'e mut Session,
    /// The running command's row in the command table.
    pub command: &'static Command,
    /// The command must not block, since it is part of an atomic step: see
    /// `Caller::may_wait` of its caller.
    pub in_exec: bool,
}

impl<'e> Cx<'e> {
    /// Creates the context for one call of `command`. The session must have been taken out of the engine's registry.
    #[inline(always)]
    pub(crate) fn new(
        engine: &'e mut Engine,
        session: &'e mut Session,
        command: &'static Command,
        in_exec: bool,
    ) -> Self {
        Cx { engine, session, command, in_exec }
    }

    /// The database that the session has selected.
    pub fn db(&self) -> usize {
        self.session.db
    }

    /// The time of this batch, in Unix ms.
    pub fn now_ms(&self) -> i64 {
        self.engine.running.now_ms
    }

    /// Unix time of the running command, in µs.
    pub(crate) fn now_us(&self) -> i64 {
        self.engine.running.now_us()
    }

    /// The directives in force.
    #[inline]
    pub(crate) fn config(&self) -> &Config {
        &self.engine.settings.config
    }

    /// The configuration and the values derived from it, such as the limits of compact encodings.
    #[inline]
    pub(crate) fn settings(&self) -> &Settings {
        &self.engine.settings
    }

    /// The engine's random number generator: every random choice has to follow from its seed.
    pub(crate) fn rng(&mut self) -> &mut Xoshiro256PlusPlus {
        &mut self.engine.rng
    }

    /// Whether the command comes from our master's stream or from the append-only file. Limits for clients do not apply
    /// to it.
    #[inline]
    pub(crate) fn is_replayed(&self) -> bool {
        self.engine.running.applying
    }

    /// The length of the longest string that the command may make, in bytes: `proto-max-bulk-len`, for a client. A
    /// replayed command has passed the limit that held when it was written.
    pub(crate) fn longest_string(&self) -> u64 {
        if self.is_replayed() { u64::MAX } else { self.config().proto_max_bulk_len }
    }

    /// Whether a script has called the command.
    pub(crate) fn in_script(&self) -> bool {
        self.engine.scripts.is_calling
    }

    /// Refuses to reach into another database while the slot of `key`, or else of the running script, moves key by key.
    pub(crate) fn not_while_slot_moves(&self, key: Option<&[u8]>) -> Handled {
        if self.is_replayed() { Ok(()) } else { self.engine.not_while_slot_moves(key) }
    }

    /// Fails with the error `text` if the node is in cluster mode.
    pub(crate) fn not_in_cluster(&self, text: &str) -> Handled {
        self.engine.not_in_cluster(text)
    }

    /// Leaves a hole in the reply, which `task` fills.
    pub fn pend(&mut self, task: Task, reply: &Reply) {
        self.session.blocked |= task.blocks();
        self.engine.running.holes.push(Hole { at: reply.buf.len(), task });
    }

    /// The length below which a string may be lent to the driver; 0 if the reply has to be whole.
    #[inline]
    pub(crate) fn lendable_bytes(&self) -> usize {
        if self.in_exec { 0 } else { self.engine.running.lendable_bytes }
    }

    /// Writes the header of a bulk string, and leaves a hole for the rest. The first such string needs no room in the
    /// reply, since it is sent from where it is. The keyspace may drop the others before their turn comes.
    pub(crate) fn lend(&mut self, string: Blob, reply: &mut Reply) {
        self.engine.running.lendable_bytes -= string.len();
        if self.engine.has_holes() {
            reply.charge(string.len());
        }
        if !reply.is_cut() {
            put_header(&mut reply.buf, b'$', string.len() as i64);
            self.pend(Task::Send(string), reply);
        }
    }

    /// The memory that the command may take for copies of what it reads (`room.rs`).
    #[inline]
    pub(crate) fn budget(&self) -> Budget {
        // The writes of a slot migration arrive in a client's batch, and must not fail here.
        self.engine
            .running
            .room
            .filter(|_| !self.engine.running.applying)
            .map_or(Budget::UNLIMITED, Budget::of)
    }

    /// The budget for elements that the command removes and puts into `reply`. They would be lost if that were cut.
    #[inline]
    pub(crate) fn budget_to_pop(&self, reply: &Reply) -> Budget {
        let budget = self.budget();
        if budget.is_limited() { budget.to_pop(reply, self.in_script()) } else { budget }
    }

    /// Whether effects are kept, for replicas, a file or a moving slot.
    pub(crate) fn has_readers_of_effects(&self) -> bool {
        self.engine.effects.wanted()
    }

    /// Runs one step of `work`, which is to answer in `reply`. Returns whether it needs another.
    pub(crate) fn advance(&self, work: &mut Work, reply: &Reply) -> bool {
        work.turn(self.engine, reply.room())
    }
}
