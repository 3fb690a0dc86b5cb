//! The end of a dismissed client's connection (`crates/engine/src/dismissal.rs`).
//!
//! A command that crosses the closing on the wire is in doubt for its client. So the connection closes when the client
//! is least likely to send: together with the refusal of its last command, or when it has been quiet for a moment.

use std::future::poll_fn;
use std::time::Duration;

use redoubt_engine::dismissal::{Dismissal, FAREWELL};
use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout, timeout_at};

use super::listener::stop_accepting;
use super::{Connection, Event, Socket};
use crate::buffers::outbox::Close;
use crate::buffers::workspace::{READ_BYTES, Workspace};
use crate::clock;
use crate::shared::Shared;

/// The time for which an active client's next command is waited for. An agent keeps a virtual IP for twice as long.
const NEXT_COMMAND: Duration = Duration::from_millis(50);
/// The time that a client gets to finish sending, and again to take its replies. A node that exits waits so long in all.
const LIMIT: Duration = Duration::from_secs(1);
/// The time for which input is discarded after the last reply. Closing a socket with unread input resets the
/// connection, which destroys replies that are still on their way.
const LINGER: Duration = Duration::from_millis(200);

/// Stops accepting, dismisses all clients, and blocks until their connections have ended or [`LIMIT`] is over.
pub(crate) fn dismiss_clients(shared: &Shared) {
    stop_accepting(shared);
    {
        let mut core = shared.lock();
        core.engine.running.now_ms = clock::unix_ms();
        core.engine.dismiss_all();
        let _ = shared.deliver(&mut core);
    }
    shared.flush_replicas();
    let since = Instant::now();
    while shared.visit().engine.has_dismissed_clients() && since.elapsed() < LIMIT {
        std::thread::sleep(Duration::from_millis(2));
    }
}

impl<S: Socket> Connection<S> {
    /// Takes over the session's state after a batch, before its replies are sent.
    #[cold]
    pub(super) fn note_dismissal(&mut self, dismissal: Option<Dismissal>) {
        self.dismissal = dismissal;
        if dismissal == Some(Dismissal::Refused) {
            // The cork puts the refusal and the FIN into one packet. The error of a socket that is not TCP is ignored.
            let _ = SockRef::from(&self.socket.as_fd()).set_tcp_cork(true);
        }
    }

    /// Answers all that the client has sent. Returns false if the connection has to end at once.
    pub(super) async fn answer_last_commands(&mut self) -> bool {
        let (since, mut wanted) = (Instant::now(), READ_BYTES);
        while !self.input_ended && !self.closing && since.elapsed() < LIMIT {
            // Yield, so that the event loop notices input that has just arrived.
            tokio::task::yield_now().await;
            let is_sending = self.work.as_ref().is_some_and(|work| !work.input.pending().is_empty());
            let wait = match self.dismissal {
                _ if is_sending => LIMIT,
                Some(Dismissal::InTransaction) => LIMIT,
                Some(Dismissal::Active) => NEXT_COMMAND,
                _ => Duration::ZERO,
            };
            match timeout_at(since + wait, self.wait(wanted, usize::MAX)).await {
                Ok(Event::Read) => match self.execute().await {
                    Some(missing) => wanted = missing,
                    None => return false,
                },
                Ok(Event::Close(Close::Now)) => return false,
                Ok(Event::Close(Close::AfterReplies)) | Err(_) => break,
                Ok(Event::Progress | Event::InputEnded | Event::Unblock(_) | Event::Answer) => {}
            }
        }
        true
    }

    fn gets_farewell(&self) -> bool {
        let core = self.client.shared.visit();
        core.engine.clients.sessions.get(self.client.id).is_some_and(|session| session.understands_farewell())
    }

    /// Sends the last replies, and ends the connection.
    pub(super) async fn part(&mut self) {
        // The farewell follows the replies. If one of them fails at its barrier, nothing after it is sent.
        if self.gets_farewell()
            && let Some(output) = self.work.get_or_insert_with(Workspace::take).replies.pushes()
        {
            output.extend_from_slice(FAREWELL);
        }
        let lingers = self.dismissal == Some(Dismissal::Refused) || self.waiting() > 0;
        // The connection ends whatever becomes of these steps, so their errors are ignored.
        let _ = timeout(LIMIT, self.finish()).await;
        self.shut_down(lingers).await;
    }

    /// Sends what no barrier holds back, although the connection was ordered to close, and ends it.
    pub(super) async fn send_last(&mut self) {
        let _ = timeout(LIMIT, poll_fn(|cx| self.poll_write(cx))).await;
        self.shut_down(true).await;
    }

    /// Ends the output. A connection that `lingers` discards its input for a moment, so that the last replies arrive.
    pub(super) async fn shut_down(&mut self, lingers: bool) {
        let _ = self.socket.shutdown().await;
        if lingers {
            let _ = timeout(LINGER, tokio::io::copy(&mut self.socket, &mut tokio::io::sink())).await;
        }
    }
}
