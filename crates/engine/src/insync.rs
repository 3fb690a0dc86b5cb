//! The engine's side of the in-sync set: which commands are about keys, and the orders of Sentinels.
//!
//! The rules are in the crate `redoubt-insync`. `node/src/replication/insync/` holds the replies back.

use redoubt_insync::{Member, Order, Refusal, Step, Terms};
use redoubt_wire::log::Level;

use super::Engine;
use super::commands::Command;
use super::error::{self, CommandError, Handled};
use super::facts::ShutdownPhase;
use super::request::Output;
use super::session::Session;

/// The channel that Sentinels subscribe to on every node that they watch.
pub const HELLO_CHANNEL: &[u8] = b"__sentinel__:hello";
/// The channel on which a redoubt-sentinel publishes when it connects to a node.
pub const WATCH_CHANNEL: &[u8] = b"__sentinel__:watch";
/// The time for which a master waits for a successor that it has asked for, in ms.
pub const HANDOVER_MS: u64 = 5000;

/// The error of a command that the in-sync set refuses.
pub(super) fn refused(refusal: Refusal) -> CommandError {
    CommandError(refusal.text().into())
}

/// Whether the reply may reveal anything about keys. PING, INFO and PUBLISH do not, so a Sentinel never waits for a
/// replica.
pub(super) fn is_about_keys(session: &Session, command: &Command) -> bool {
    command.is_about_keys
        || (command.spec.name == "exec"
            && (!session.tx.watched.is_empty()
                || session.tx.queue.iter().any(|queued| queued.command.is_about_keys)))
}

impl Engine {
    /// Starts the in-sync set with the node's directives and the `terms` that it has stored. To be called before
    /// clients connect.
    pub fn start_insync(&mut self, terms: Terms) {
        let copy = self.replication.feed.insync.copy();
        self.replication.feed.insync = Member::new(
            (self.driver.boot_ms)(),
            copy,
            self.is_master(),
            self.settings.config.insync(),
            terms,
        );
        self.replication.feed.insync.set_priority(self.settings.config.priority_in_set());
    }

    /// Whether the node is meant for an in-sync set under Sentinels, knows of none, and has nothing that a first master could
    /// take from it.
    pub(crate) fn is_blank(&self) -> bool {
        let awaits_set = self.settings.config.insync().is_on() && !self.replication.feed.insync.is_on();
        let has_loaded = !self.replication.is_starting() && self.dataset.loading == super::load::Loading::No;
        let has_damaged_files = self.figures.facts.persistence.aside.lock().damaged.get() > 0;
        self.cluster.is_none() && awaits_set && has_loaded && !self.has_data() && !has_damaged_files
    }

    /// The last gate, on a master that has an in-sync set or waits for one.
    #[inline(never)]
    pub(super) fn insync_gate(&mut self, session: &Session, command: &Command, args: &[&[u8]]) -> Handled {
        if !is_about_keys(session, command) {
            return self.channel_gate(command, args);
        }
        if !self.is_new_to_cluster() {
            let insync = &self.replication.feed.insync;
            insync.may_serve().map_err(refused)?;
            self.running.awaits.set |= insync.replies_wait();
        }
        Ok(())
    }

    /// Whether a successor has taken over under Sentinels, and this node is about to exit. Its clients still believe
    /// that it is the master.
    #[inline]
    pub fn has_handed_over(&self) -> bool {
        self.hands_over && !self.is_master() && self.cluster.is_none()
    }

    /// Checks whether this replica's data may have diverged from its master's.
    pub fn note_difference(&mut self) {
        let now_ms = self.monotonic_ms();
        self.replication.note_difference(now_ms, self.settings.config.changes_own_copy());
    }

    /// Clears the way for REPLICAOF NO ONE, which ends an automatic set on this node if it comes from a person. A Sentinel's
    /// command may be stale.
    pub(super) fn leave_set_to_take_over(&mut self, is_person: bool) -> Handled {
        let (is_master, insync) = (self.is_master(), &self.replication.feed.insync);
        if insync.is_free_to_promote(is_master) {
            return Ok(());
        }
        if is_person && insync.may_take_over() && !self.replication.is_starting() {
            self.settle_unit();
            self.replication.feed.insync.take_over(self.effects.offset());
        } else if insync.is_waiting() || !is_master {
            return Err(CommandError::new(
                "ERR With an in-sync set only the Sentinels make a master: use SENTINEL FAILOVER. To go on without them, at the risk of losing writes, first say REPLICAOF INSYNC FORGET.",
            ));
        }
        Ok(())
    }

    /// REPLICAOF INSYNC: a Sentinel's order, or FORGET. `client` describes the sender.
    pub(super) fn obey_insync(&mut self, text: &[u8], client: &str) -> Handled {
        if self.replication.is_starting() {
            return Err(error::LOADING);
        }
        if self.figures.facts.process.shutdown == Some(ShutdownPhase::Saves) {
            return Err(CommandError::new("ERR In-sync order refused: this node is shutting down"));
        }
        self.settle_unit();
        let feed = &mut self.replication.feed;
        if text.eq_ignore_ascii_case(b"forget") {
            let copy = feed.new_copy_id();
            feed.insync.forget(copy);
            feed.log(Level::Warning, format!("The in-sync set is forgotten (user request from '{client}')"));
            return Ok(());
        }
        let order = std::str::from_utf8(text).ok().and_then(Order::parse).ok_or_else(|| {
            CommandError::new("ERR REPLICAOF INSYNC takes FORGET, or an order of redoubt-sentinel")
        })?;
        let obeyed = feed.insync.obey((self.driver.boot_ms)(), self.effects.offset(), &order);
        obeyed.map_err(|why| CommandError::new(format!("ERR In-sync order refused: {why}")))?;
        if let Step::Tell { .. } = order.step {
            feed.confirm("it was told its in-sync set");
        } else if !matches!(order.step, Step::End(_)) && self.promote() {
            let text = format!("MASTER MODE enabled (user request from '{client}')");
            self.replication.feed.log(Level::Notice, text);
            self.output(Output::RoleChanged);
        }
        Ok(())
    }

    /// The reason why no replica can take over from this master, if one is evident.
    pub fn lacks_successor(&self) -> Option<&'static str> {
        if self.replication.feed.count_acks(0) == 0 {
            Some("no replica is online")
        } else if self.cluster.is_none() && self.clients.pubsub.subscribers(HELLO_CHANNEL).is_empty() {
            Some("no Sentinel watches this node")
        } else {
            None
        }
    }

    /// Whether a message to `channel` stays out of the stream, and so need not wait in a pause. A handover may pause writes for
    /// seconds, and a Sentinel whose hello waited would take the master for down.
    pub(super) fn passes_hello(&self, channel: &[u8]) -> bool {
        let hands_over = || self.hands_over || self.replication.feed.insync.status().hands_over;
        channel == WATCH_CHANNEL || (channel == HELLO_CHANNEL && hands_over())
    }

    /// Asks the Sentinels for a coordinated failover for `for_ms` ms; `None` withdraws the request.
    pub fn ask_for_successor(&mut self, for_ms: Option<u64>) {
        let until = for_ms.map(|for_ms| (self.driver.boot_ms)().saturating_add(for_ms));
        self.replication.feed.insync.hand_over(until);
    }
}
