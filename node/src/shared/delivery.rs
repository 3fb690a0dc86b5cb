//! Delivers the engine's outputs: to the stream, to the connections that they are for, and to the node's parts.
//!
//! Outputs are delivered while the lock is held, so that two batches cannot overtake each other on their way to a third
//! client. Only this file calls functions of higher floors.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use redoubt_engine::Engine;
use redoubt_engine::changes::Awaits;
use redoubt_engine::commands::client;
use redoubt_engine::config::OutputLimit;
use redoubt_engine::pushes::Messages;
use redoubt_engine::request::{EndOfWait, Output};
use redoubt_engine::session::ClientId;
use redoubt_wire::resp::reply::Protocol;
use redoubt_wire::warning;

use super::{Control, Core, Shared};
use crate::buffers::hold::Hold;
use crate::buffers::outbox::{Close, Outbox, Pushed};
use crate::buffers::shared_mail::{self, SharedMail};
use crate::persistence::aof::hold_for_file;
use crate::persistence::aside::set_aside;
use crate::persistence::snapshot_point::{call_off_save, call_off_snapshot};
use crate::replication::feeding::{feed_replicas, stop_feeding};
use crate::replication::insync::hold_for_set;

/// The results of delivering a batch's outputs, as far as the connection itself has to know them.
#[must_use]
#[derive(Debug, Default)]
pub struct Delivered {
    /// The stream has grown: call [`Shared::flush_replicas`] before any client learns of the writes.
    pub fed: bool,
    /// The hold that the batch's replies wait for.
    pub hold: Option<Hold>,
}

/// The numbers of the last flush that has begun, and of the latest among those that have ended.
#[derive(Debug, Default)]
pub(super) struct Flushes {
    begun: AtomicU64,
    ended: AtomicU64,
}

impl Shared {
    /// Delivers the engine's pending outputs.
    pub fn deliver(&self, core: &mut Core) -> Delivered {
        if core.engine.scripts.is_busy() {
            return Delivered::default();
        }
        core.engine.settle_failover();
        core.engine.redirect_idle_clients();
        // Take the outputs before the hold: that serves blocked clients, whose replies the hold has to cover.
        let outputs = core.engine.has_outputs().then(|| core.engine.take_outputs());
        let (awaits, seen) =
            (std::mem::take(&mut core.engine.running.awaits), core.engine.changes.take_seen());
        let mut hold = awaits.set.then(|| hold_for_set(core, seen));
        // Output for clients is routed last, when the stream has the batch and the position that the disk has to reach
        // is known.
        let mut mail = outputs.unwrap_or_default();
        let is_mail =
            |output: &mut Output| !output.receivers().is_empty() || matches!(output, Output::Close { .. });
        for output in mail.extract_if(.., |output| !is_mail(output)) {
            self.route(core, output, None);
        }
        for output in &mail {
            if let Output::Close { client, .. } = output {
                // A replica that is being closed must not receive this batch's writes.
                stop_feeding(self, core, *client);
            }
        }
        let trash = core.engine.take_trash();
        if !trash.is_empty() {
            // If the pool is gone the process is ending, and dropping the garbage on this thread is just as good.
            let _ = self.trash.send(trash);
        }
        let fed = feed_replicas(self, core);
        if awaits.file {
            hold = hold_for_file(self, core, seen, hold);
        }
        for output in mail {
            self.route(core, output, hold.as_ref());
        }
        core.engine.settle_cluster();
        Delivered { fed, hold }
    }

    /// The hold for an answer about keys that was made outside of a batch, and is complete now.
    pub fn hold_late_answer(&self, awaits: Awaits) -> Option<Hold> {
        let mut core = self.lock();
        core.engine.running.awaits = awaits;
        core.engine.changes.see_all();
        let hold = self.deliver(&mut core).hold;
        drop(core);
        self.flush_replicas();
        hold
    }

    /// Writes the stream's new bytes to where they must be before any client learns of them: to the append-only file,
    /// and to the replicas. See `replication/writer.rs` for the order of this and replies.
    pub fn flush_replicas(&self) {
        let number = self.flushes.begun.fetch_add(1, SeqCst) + 1;
        self.aof.flush();
        self.replicas.flush();
        self.flushes.ended.fetch_max(number, SeqCst);
    }

    /// The number of the last flush that has begun. Any later one covers all that is in the stream now.
    pub fn last_flush(&self) -> u64 {
        self.flushes.begun.load(SeqCst)
    }

    /// Flushes, unless a flush after the one with this `number` has ended. Among many clients, the next round begins before
    /// all of this one have continued. If each of them flushed what has come since, a sync would serve only a few commands.
    pub fn flush_once_after(&self, number: u64) {
        if self.flushes.ended.load(SeqCst) <= number {
            self.flush_replicas();
        }
    }

    /// Routes one output. Bytes for a client wait for `hold`, as the replies of its batch do.
    pub(crate) fn route(&self, core: &mut Core, output: Output, hold: Option<&Hold>) {
        let removal = match &output {
            Output::Unblock { how: EndOfWait::Removal(_, end), .. } => Some(*end),
            _ => None,
        };
        if let (Some(hold), None) = (hold, removal) {
            core.outboxes_of(&output).for_each(|outbox| outbox.hold_next(hold));
        }
        match output {
            Output::Push { client, bytes } => {
                core.push(client, |outbox, _, limit, now_ms| outbox.push(&bytes, limit, now_ms))
            }
            Output::Broadcast { clients, messages } => core.broadcast(&clients, messages),
            Output::Close { client, after_reply } => {
                stop_feeding(self, core, client);
                if let Some(outbox) = core.outboxes.get(&client) {
                    outbox.close(if after_reply { Close::AfterReplies } else { Close::Now });
                }
            }
            Output::Unblock { client, how } => {
                if let Some(outbox) = core.outboxes.get(&client) {
                    let is_owed = core.engine.clients.sessions.get(client).is_some_and(|it| it.is_owed);
                    outbox.unblock(how, hold.zip(removal).map(|(hold, end)| hold.for_removal(end)), is_owed);
                }
            }
            Output::RoleChanged => {
                self.replication.notify_one();
                self.acknowledged.notify_waiters();
            }
            Output::AttachReplica { client, replica } => core.feeding.attach(client, replica),
            Output::MigrationBegun => self.migration_begun.notify_one(),
            Output::Acknowledged => self.acknowledged.notify_waiters(),
            Output::NoLongerBusy => self.busy_script.end(core, |core, client| {
                stop_feeding(self, core, client);
                core.disconnect(client);
            }),
            Output::Unpaused => {
                self.unpaused.notify_waiters();
                // Wake the link too: the pause may have held back the master's stream.
                self.replication.notify_one();
            }
            Output::FlushedAll => {
                call_off_snapshot(core);
                // Schedule a save: a crash must not bring back the data that FLUSHALL deleted.
                core.snapshot_points.save_waits |= !core.engine.settings.config.save.is_empty();
            }
            Output::CancelSave => _ = call_off_save(core),
            Output::SetAside(data) => set_aside(self, core, data),
            Output::AbortShutdown => drop(self.control.send(Control::AbortShutdown)),
            Output::Log(text) => redoubt_wire::warning!("{text}"),
            Output::ChangeReplicationId => core.engine.replication.feed.renew_history(),
        }
    }

    /// Handles the end of a client's connection.
    pub fn disconnect(&self, client: ClientId) {
        let mut core = self.visit();
        if core.engine.scripts.is_busy() && !core.outboxes.contains_key(&client) {
            self.busy_script.gone.lock().push(client);
        }
        stop_feeding(self, &mut core, client);
        core.disconnect(client);
        let _ = self.deliver(&mut core);
    }
}

/// Counts and logs that a client is closed because it does not read its output; `client` is its line of CLIENT LIST.
pub fn note_output_overrun(engine: &mut Engine, client: &str) {
    engine.figures.stats.closed_for_output += 1;
    warning!("{}", redoubt_engine::room::output_overrun_line(client));
}

impl Core {
    /// The outboxes that get bytes from `output`.
    fn outboxes_of(&self, output: &Output) -> impl Iterator<Item = &Arc<Outbox>> {
        output.receivers().iter().filter_map(|client| self.outboxes.get(client))
    }

    /// Appends messages to the outboxes of all `clients`. They share them if their memory has a limit.
    fn broadcast(&mut self, clients: &[ClientId], mut messages: Messages) {
        let shares = clients.len() > 1
            && self.engine.settings.config.clients_limit().is_some()
            && messages.encoded(Protocol::Resp2).len() >= shared_mail::LEAST_BYTES;
        let mut by_protocol = [None, None];
        for &client in clients {
            self.push(client, |outbox, protocol, limit, now_ms| {
                if !shares {
                    return outbox.push(messages.encoded(protocol), limit, now_ms);
                }
                let encode = || SharedMail::new(messages.encoded(protocol).into());
                outbox.push_shared(by_protocol[protocol as usize].get_or_insert_with(encode), limit, now_ms)
            });
        }
        if shares {
            drop(by_protocol);
            self.weigh_client(clients[0]);
        }
    }

    /// Lets `append` add to a client's outbox, and closes the client if it has too much unread.
    #[inline]
    fn push(
        &mut self,
        client: ClientId,
        append: impl FnOnce(&Outbox, Protocol, &OutputLimit, i64) -> Pushed,
    ) {
        let (Some(outbox), Some(session)) =
            (self.outboxes.get(&client), self.engine.clients.sessions.get(client))
        else {
            return;
        };
        let limit = session.output_limit(&self.engine.settings.config.client_output_buffer_limit);
        match append(outbox, session.protocol, limit, self.engine.running.now_ms) {
            Pushed::Fits => {}
            Pushed::Grew => self.weigh_client(client),
            Pushed::TooMuch => {
                let line = client::line(session, self.engine.running.now_ms);
                note_output_overrun(&mut self.engine, &line);
                outbox.close(Close::Now);
                self.weigh_client(client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use redoubt_engine::config::Config;

    use crate::testing::Stage;

    #[tokio::test]
    async fn one_flush_serves_all_that_have_written_before_it_and_no_later_one() {
        let stage = Stage::new(Config::default());
        let shared = &stage.shared;
        let of_round = shared.last_flush();
        shared.flush_once_after(of_round);
        let of_next_round = shared.last_flush();
        shared.flush_once_after(of_round);
        assert_eq!(shared.last_flush(), of_round + 1);
        shared.flush_once_after(of_next_round);
        assert_eq!(shared.last_flush(), of_round + 2);
    }
}
