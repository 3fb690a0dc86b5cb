//! A master that has lost its in-sync set sends away the clients that would otherwise never notice.
//!
//! The voters may have replaced it. A client that uses keys learns that from its next command. But a subscriber only listens,
//! a client with a cache reads from that cache until it is invalidated, and a publisher's messages would reach nobody.
//!
//! The Sentinels' channels stay open, since the master gets its set back through them.

use redoubt_insync::Refusal;

use super::Engine;
use super::commands::Command;
use super::error::{CommandError, Handled};
use super::insync::{HELLO_CHANNEL, refused};
use super::session::{Class, Session};

impl Engine {
    /// The refusal of a master whose set has stopped acknowledging. One that only waits for its disk has no successor.
    fn stall(&self) -> Option<Refusal> {
        let refusal = self.replication.feed.insync.may_serve().err()?;
        matches!(refusal, Refusal::Stalled | Refusal::ShardStalled).then_some(refusal)
    }

    /// Closes the subscribers and the clients that track keys, if this master is stalled.
    pub(super) fn close_listeners_in_stall(&mut self) {
        if self.stall().is_none() {
            return;
        }
        let mut listeners = Vec::new();
        for session in self.clients.sessions.iter() {
            let listens = session.in_pubsub() || session.tracking.is_some();
            if listens && session.class == Class::Normal && !session.channels.contains(HELLO_CHANNEL) {
                listeners.push(session.id);
            }
        }
        for client in listeners {
            self.kill(client);
        }
    }

    /// Refuses to subscribe and to publish while this master is stalled.
    pub(super) fn channel_gate(&self, command: &Command, args: &[&[u8]]) -> Handled {
        let uses_channel = subscribes(command) || matches!(command.spec.name, "publish" | "spublish");
        match self.stall() {
            Some(refusal) if uses_channel && !args[1].starts_with(b"__sentinel__:") => Err(refused(refusal)),
            _ => Ok(()),
        }
    }
}

impl Session {
    /// Whether the refusal of `command` is left out, so that the client sees only its connection close. Every library subscribes
    /// again after that, but some forget their channels after an error.
    pub(super) fn is_spared(&self, command: &Command, error: &CommandError) -> bool {
        subscribes(command) && !self.tx.open && is_of_stall(error)
    }
}

/// Whether the error is that of a master whose replies wait in vain.
pub(super) fn is_of_stall(error: &CommandError) -> bool {
    [Refusal::Stalled, Refusal::ShardStalled, Refusal::DiskStalled].map(refused).contains(error)
}

fn subscribes(command: &Command) -> bool {
    matches!(command.spec.name, "subscribe" | "psubscribe" | "ssubscribe")
}
