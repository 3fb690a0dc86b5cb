//! The context's methods for transactions, pauses, Pub/Sub, MONITOR and RESET.

use super::Cx;
use crate::error::Handled;
use crate::pause::{Pause, Reason};
use crate::pubsub::PubSub;
use crate::transaction::{Queued, WatchedKey};
use redoubt_wire::resp::reply::Reply;
use std::sync::Arc;

impl Cx<'_> {
    /// Watches `key` for the next transaction.
    pub(crate) fn watch(&mut self, key: &[u8]) {
        let (db, key): (_, Arc<[u8]>) = (self.session.db, Arc::from(key));
        let was_expired = self.engine.past_expiry(db, &key);
        if self.engine.clients.watch.watch(db, key.clone(), self.session.id, was_expired) {
            let was_alive = self.engine.live_kind(db, &key).is_some();
            self.session.tx.watch(WatchedKey { db, key, was_alive });
        }
    }

    /// Marks the transactions of clients whose watched keys changed.
    pub(crate) fn tell_watchers(&mut self) {
        self.engine.clients.tell_watchers(self.session);
    }

    /// Whether a watched key that was alive at WATCH has expired since.
    pub(crate) fn watched_key_expired(&self) -> bool {
        self.engine.watched_key_expired(self.session)
    }

    /// Removes all of the session's watches.
    pub(crate) fn unwatch_all(&mut self) {
        self.engine.clients.unwatch_all(self.session);
    }

    /// Ends the session's transaction without running it.
    pub(crate) fn discard_transaction(&mut self) {
        self.engine.clients.discard(self.session);
    }

    /// Runs the queue of EXEC, and writes its reply.
    pub(crate) fn run_queue(&mut self, queue: &[Queued], reply: &mut Reply) -> Handled {
        let start_ns = self.engine.running.last_tick;
        let handled = self.engine.run_queue(self.session, queue, reply);
        // The time of the queued commands also counts as that of EXEC.
        self.engine.running.last_tick = start_ns;
        handled
    }

    /// The strictest pause in force.
    pub(crate) fn strictest_pause(&self) -> Option<(Reason, Pause)> {
        self.engine.clients.pauses.strictest(self.now_ms())
    }

    /// The subscriptions to channels and patterns.
    pub(crate) fn pubsub(&self) -> &PubSub {
        &self.engine.clients.pubsub
    }

    /// The subscriptions to channels and patterns, mutably.
    pub(crate) fn pubsub_mut(&mut self) -> &mut PubSub {
        &mut self.engine.clients.pubsub
    }

    /// The subscriptions to shard channels.
    pub(crate) fn shard_pubsub(&self) -> &PubSub {
        &self.engine.clients.shard_pubsub
    }

    /// The subscriptions to shard channels, mutably.
    pub(crate) fn shard_pubsub_mut(&mut self) -> &mut PubSub {
        &mut self.engine.clients.shard_pubsub
    }

    /// Delivers a message to all subscribers of `channel`; returns how many there were.
    pub(crate) fn publish(&mut self, channel: &[u8], message: &[u8]) -> usize {
        self.engine.publish(channel, message)
    }

    /// Delivers a message to all subscribers of the shard channel `channel`; returns their number.
    pub(crate) fn publish_in_shard(&mut self, channel: &[u8], message: &[u8]) -> usize {
        self.engine.publish_in_shard(channel, message)
    }

    /// Removes a session's subscriptions without notifying it.
    pub(crate) fn unsubscribe_all(&mut self) {
        self.engine.clients.unsubscribe_all(self.session);
    }

    /// Turns MONITOR mode on or off for the session.
    pub(crate) fn set_monitor(&mut self, on: bool) {
        self.engine.clients.set_monitor(self.session, on);
    }

    /// Shows a command to MONITOR clients at once.
    pub(crate) fn show_to_monitors(&mut self, args: &[&[u8]]) {
        self.engine.show_to_monitors(self.session, self.command, args);
    }

    /// Returns the session to its state before the client logged in.
    pub(crate) fn log_out(&mut self) {
        self.engine.clients.log_out(self.session);
    }

    /// Turns CLIENT TRACKING off for the session.
    pub(crate) fn end_tracking(&mut self) {
        self.engine.set_tracking(self.session, None);
    }
}
