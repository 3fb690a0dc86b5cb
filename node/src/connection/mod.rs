//! One client's connection: a read, every complete command under one lock, a write.
//!
//! The loop waits for three things at once: bytes from the client, room for bytes to it, and its outbox. A batch is
//! bounded in commands, so that no pipeline holds the others up. When a command leaves a hole in its replies, nothing
//! after the hole is sent and nothing more is executed until the hole's task is done.
//!
//! Replies that have to wait for the append-only file or for the in-sync set block nobody: the connection
//! continues with the client's next commands, until `HELD_BYTES` of replies wait.
//!
//! A client's commands are carried out even if it does not stay to read the answers: the end of its input comes after
//! its last command, and a socket that takes no more bytes ends the writing, not the reading. Only a client that waits
//! in WAIT, for a key or for the end of a pause is forgotten when it disconnects, as in Redis.

pub mod listener;
pub mod tasks;
pub(crate) mod together;
pub mod wait;

use std::future::poll_fn;
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

pub(crate) use parting::dismiss_clients;
use redoubt_engine::commands::client;
use redoubt_engine::config::OutputLimit;
use redoubt_engine::dismissal::Dismissal;
use redoubt_engine::request::Unblock;
use redoubt_engine::session::{ClientId, Session};
use redoubt_net::stream::{Sender, Stream};
use redoubt_wire::quoting::quote_always;
use redoubt_wire::warning;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Sleep, sleep};

use crate::buffers::outbox::{Close, Mail, Outbox, Overrun};
use crate::buffers::traffic::Traffic;
use crate::buffers::workspace::{READ_BYTES, Workspace};
use crate::connection::turn::TurnEnd;
use crate::replication::feeding::write_delay;
use crate::replication::writer::ReplicaWriter;
use crate::shared::{Shared, note_output_overrun};
use crate::{clock, worker};

/// The maximum input that is read while a client waits for anything but keys; the rest waits in the socket.
const AHEAD_BYTES: usize = 1024 * 1024;
/// The maximum bytes of replies that wait for the disk; beyond that the client's next commands wait as well.
const HELD_BYTES: usize = 1024 * 1024;

/// A socket of any kind.
pub trait Socket: AsyncRead + AsyncWrite + AsFd + Unpin + Send + 'static {
    /// A handle for writing to the socket from any thread.
    fn sender(&self) -> io::Result<Sender>;
}

impl Socket for Stream {
    fn sender(&self) -> io::Result<Sender> {
        Stream::sender(self)
    }
}

impl Socket for tokio::net::UnixStream {
    fn sender(&self) -> io::Result<Sender> {
        self.as_fd().try_clone_to_owned().map(Sender::from)
    }
}

/// A client's registration with the node. Dropping it frees the client's share of `maxclients`, whatever became of its connection.
#[derive(Debug)]
pub struct ClientHandle {
    /// The node that the client is registered with.
    pub shared: Arc<Shared>,
    /// The client's id.
    pub id: ClientId,
}

impl Drop for ClientHandle {
    fn drop(&mut self) {
        self.shared.disconnect(self.id);
    }
}

/// The event that woke a connection's loop.
enum Event {
    /// Bytes have arrived from the client.
    Read,
    /// The outbox had bytes, or output was sent.
    Progress,
    /// The client has ended its input.
    InputEnded,
    /// CLIENT UNBLOCK or a dismissal has ended the client's wait.
    Unblock(Unblock),
    /// The reply that ends a wait for keys has arrived.
    Answer,
    /// The outbox orders the connection to close.
    Close(Close),
}

/// A connection between its socket and the engine.
#[derive(Debug)]
pub struct Connection<S> {
    client: ClientHandle,
    socket: S,
    outbox: Arc<Outbox>,
    /// The connection's buffers; absent while there is nothing to do.
    work: Option<Box<Workspace>>,
    traffic: Traffic,
    /// The client's output buffer limit, as of its last batch.
    limit: OutputLimit,
    overrun: Overrun,
    /// The timer that fires when the output has exceeded its limit for too long.
    output_timeout: Option<Pin<Box<Sleep>>>,
    /// The count of bytes that the socket has not taken, as last reported to the outbox.
    unsent: usize,
    /// After SYNC or PSYNC: the writer whose output the client gets instead of replies.
    replica: Option<Arc<ReplicaWriter>>,
    /// The client has ended its input.
    input_ended: bool,
    /// The socket takes no more output.
    output_ended: bool,
    /// The connection is to be closed when the replies are sent.
    closing: bool,
    /// The state of a dismissed client, as of its last batch.
    dismissal: Option<Dismissal>,
    /// The connection has freed input room that it did not use, and owns no buffer again until much arrives at once.
    is_slow: bool,
    /// The pending messages have waited for others once, and go out next.
    has_gathered: bool,
    /// [`Session::quits_on_errors`], as of the client's last batch.
    quits_on_errors: bool,
    /// The outbox may count the client as owed its replies, and has to learn when they are sent.
    may_be_owed: bool,
}

impl<S> Drop for Connection<S> {
    fn drop(&mut self) {
        self.traffic.count(&mut self.client.shared.visit().engine.figures.stats);
    }
}

impl<S: Socket> Connection<S> {
    /// A connection of `client`, whose outbox is `outbox`.
    pub fn new(client: ClientHandle, socket: S, outbox: Arc<Outbox>) -> Self {
        Connection {
            client,
            socket,
            outbox,
            work: None,
            traffic: Traffic::default(),
            limit: OutputLimit::default(),
            overrun: Overrun::default(),
            output_timeout: None,
            unsent: 0,
            replica: None,
            input_ended: false,
            output_ended: false,
            closing: false,
            dismissal: None,
            is_slow: false,
            has_gathered: false,
            quits_on_errors: false,
            may_be_owed: false,
        }
    }

    /// Serves the client until either side closes. The connection is to be dropped then.
    pub async fn serve(&mut self) {
        let mut wanted = READ_BYTES;
        let is_orderly = loop {
            if self.input_ended || self.closing || self.dismissal.is_some() {
                break true;
            }
            match self.wait(wanted, usize::MAX).await {
                Event::Read | Event::Unblock(_) => {
                    let input = self.pending_input().len();
                    let Some(missing) = self.execute().await else { break false };
                    wanted = missing;
                    // Read the rest of a large request at once, while its beginning is in the processor's cache.
                    let is_incomplete = self.pending_input().len() == input && input < AHEAD_BYTES;
                    if input >= READ_BYTES && !is_incomplete {
                        // Yield to other clients: the next read may not have to wait either, nor a hundred after it.
                        tokio::task::yield_now().await;
                    }
                }
                Event::Close(Close::Now) => break false,
                Event::Close(Close::AfterReplies) => self.closing = true,
                Event::Progress | Event::InputEnded | Event::Answer => {}
            }
        };
        Box::pin(self.close(is_orderly)).await;
    }

    /// Sends what the client is still owed. A connection that has to end at once is owed only removed data.
    async fn close(&mut self, mut is_orderly: bool) {
        if is_orderly && self.dismissal.is_some() {
            is_orderly = self.answer_last_commands().await;
        }
        let had_removed_data = self.wait_for_removed_data().await;
        match (is_orderly, self.dismissal) {
            (true, Some(_)) => self.part().await,
            (true, None) => {
                let lingers = self.may_be_owed && !self.input_ended;
                self.finish().await;
                if lingers {
                    self.shut_down(true).await;
                }
            }
            (false, _) if had_removed_data => self.send_last().await,
            (false, _) => {}
        }
    }

    /// Executes all input that has arrived, in batches. Returns how much room the next read needs, and `None` if the
    /// connection is to end at once.
    async fn execute(&mut self) -> Option<usize> {
        loop {
            while self.behind_barrier() > HELD_BYTES || self.is_in_doubt() {
                if !Box::pin(self.wait_for_barrier()).await {
                    return None;
                }
                self.send();
            }
            if self.has_failed() {
                return None;
            }
            let (turn, fed) = self.turn();
            if fed {
                // Let other ready connections execute first, so that one write to each replica serves all; the writes
                // acknowledged below are in the replicas' sockets by then.
                self.work.get_or_insert_with(Workspace::take).last_flush = self.client.shared.last_flush();
                tokio::task::yield_now().await;
                self.client
                    .shared
                    .flush_once_after(self.work.as_ref().map_or(u64::MAX, |work| work.last_flush));
                if let (Some(delay), None) = (write_delay(&self.client.shared, self.client.id), &self.replica)
                {
                    Box::pin(sleep(delay)).await;
                }
            }
            if self.replica.is_some() && self.waiting() > 0 {
                self.replica_was_answered();
                return None;
            }
            match turn {
                TurnEnd::Idle(missing) => {
                    if !fed && together::answers_later(self.waiting()) {
                        worker::queue_again().await;
                    }
                    self.send();
                    return Some(missing.max(READ_BYTES));
                }
                TurnEnd::More => {
                    self.send();
                    tokio::task::yield_now().await;
                }
                TurnEnd::Holes(holes) => {
                    if !Box::pin(self.fill(*holes)).await {
                        return None;
                    }
                    if self.closing {
                        return Some(READ_BYTES);
                    }
                    // Sending a long string waits for nothing, so a pipeline of them would keep other clients out.
                    if !self.pending_input().is_empty() {
                        tokio::task::yield_now().await;
                    }
                }
                TurnEnd::Unread => {
                    if !Box::pin(self.wait_for_reader()).await {
                        return None;
                    }
                    if self.closing {
                        return Some(READ_BYTES);
                    }
                }
                TurnEnd::Paused => {
                    self.send();
                    if !Box::pin(self.sit_out_pause()).await {
                        return None;
                    }
                }
                TurnEnd::Waits(deadline_ms) => {
                    self.send();
                    if !Box::pin(self.wait_for_answer(deadline_ms)).await {
                        return None;
                    }
                    if self.closing {
                        return Some(READ_BYTES);
                    }
                }
                TurnEnd::Close => {
                    self.closing = true;
                    return Some(READ_BYTES);
                }
                TurnEnd::Kill => return None,
            }
        }
    }

    /// Waits for input, the outbox, or room for pending output. A read offers room for `wanted` bytes, and there is none while
    /// `most` bytes wait to be executed.
    async fn wait(&mut self, wanted: usize, most: usize) -> Event {
        poll_fn(|cx| {
            let event = self.poll(cx, wanted, most);
            if event.is_pending() {
                self.poll_rest(cx);
            }
            event
        })
        .await
    }

    fn poll(&mut self, cx: &mut Context<'_>, wanted: usize, most: usize) -> Poll<Event> {
        let work = self.work.get_or_insert_with(Workspace::take);
        let is_full = work.replies.behind_barrier() > HELD_BYTES;
        let end = work.replies.position();
        let mail = match work.replies.pushes() {
            Some(into) if !self.closing && !is_full => self.outbox.poll(cx, into),
            _ => self.outbox.poll_kill(cx).map(|()| Mail::Close(Close::Now)),
        };
        match mail {
            Poll::Ready(Mail::Bytes) => {
                self.outbox.bar(&mut work.replies, end, 0);
                if self.replica.is_some() {
                    self.replica_was_answered();
                    return Poll::Ready(Event::Close(Close::Now));
                }
                // The sender of a message may have left the write of its change to others.
                if work.replies.is_barred() {
                    self.client.shared.aof.flush();
                }
                return self.poll_messages(cx);
            }
            Poll::Ready(Mail::Answer) => {
                self.may_be_owed = true;
                self.outbox.bar(&mut work.replies, end, 1);
                // Like any other reply, a blocked command's reply is sent only after the replicas have been sent the
                // changes that it reports.
                self.client.shared.flush_replicas();
                return Poll::Ready(Event::Answer);
            }
            Poll::Ready(Mail::Unblock(how)) => return Poll::Ready(Event::Unblock(how)),
            Poll::Ready(Mail::Close(close)) => {
                if work.replies.is_barred() && !self.outbox.has_removal() {
                    // A Sentinel closes all clients as it demotes the node. Send their replies first, so that they
                    // learn the outcome of their commands.
                    self.send();
                }
                return Poll::Ready(Event::Close(close));
            }
            Poll::Pending => {}
        }
        if let Some(replica) = &self.replica
            && replica.poll(&mut self.socket, cx).is_ready()
        {
            return Poll::Ready(Event::Close(Close::Now));
        }
        self.poll_barriers(cx);
        if self.has_failed() {
            // Try to send only once: a client that does not take the errors learns the same from the end of its
            // connection.
            self.send();
            return Poll::Ready(Event::Close(Close::Now));
        }
        if self.has_output() {
            if self.poll_write(cx).is_ready() {
                return Poll::Ready(Event::Progress);
            }
            if self.poll_output_timeout(cx).is_ready() {
                let engine = &mut self.client.shared.visit().engine;
                if let Some(session) = engine.clients.sessions.get(self.client.id) {
                    let client = client::line(session, clock::unix_ms());
                    note_output_overrun(engine, &client);
                }
                return Poll::Ready(Event::Close(Close::Now));
            }
        }
        self.poll_read(cx, wanted, most)
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, wanted: usize, most: usize) -> Poll<Event> {
        let work = self.work.get_or_insert_with(Workspace::take);
        if most == 0 || work.input.pending().len() >= most && !self.input_ended {
            return Poll::Pending;
        }
        if self.input_ended {
            // Report the end of the input again, for a caller that begins to wait only now.
            return Poll::Ready(Event::InputEnded);
        }
        match work.input.poll_read(wanted, &mut self.socket, cx) {
            Poll::Ready(Ok(n)) if n > 0 => {
                self.traffic.read(n);
                Poll::Ready(Event::Read)
            }
            // Keep waiting for input only while the client reads its replies: a client that has stopped reading will
            // send nothing more.
            Poll::Pending if !self.output_ended => Poll::Pending,
            Poll::Ready(_) | Poll::Pending => {
                self.input_ended = true;
                Poll::Ready(Event::InputEnded)
            }
        }
    }

    /// Logs that a replica's command produced a reply. A replica is sent only the stream, where a reply would be taken
    /// for a command.
    fn replica_was_answered(&self) {
        let core = self.client.shared.visit();
        let Some(session) = core.engine.clients.sessions.get(self.client.id) else { return };
        let command = session.last_command.map_or("<unknown>", |command| &command.full_name);
        let reply = self.work.as_ref().map_or(&[][..], |work| work.replies.sendable());
        if reply.first() == Some(&b'-') {
            let error = String::from_utf8_lossy(reply);
            let error = error.trim_end();
            warning!(
                "== CRITICAL == This master is sending an error to its replica: '{error}' after processing the command '{command}'"
            );
        }
        let client = client::line(session, clock::unix_ms());
        warning!("Replica generated a reply to command '{command}', disconnecting it: {client}");
    }
}

/// Logs that a client is closed because too much of its `input` is pending.
fn warn_of_input(session: &Session, input: &[u8]) {
    let client = client::line(session, clock::unix_ms());
    let start = quote_always(&input[..64.min(input.len())]);
    warning!("Closing client that reached max query buffer length: {client} (qbuf initial bytes: {start})");
}

mod long_strings;
mod parting;
mod removed;
mod resting;
mod sending;
#[cfg(test)]
mod tests;
mod turn;
mod waiting;
