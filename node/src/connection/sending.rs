//! A connection's sending side: lifts barriers, writes the sendable output, and checks a client that does not read
//! against its limit.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use redoubt_engine::config::OutputLimit;
use redoubt_engine::session::Buffers;
use tokio::time::{sleep, timeout};

use super::{Connection, Event, Socket, together};
use crate::buffers::outbox::{Close, Overrun, Verdict};
use crate::buffers::replies::Replies;
use crate::buffers::workspace::{KEEP_BYTES, READ_BYTES};
use crate::clock;

/// The timeout for a closing client to read the next bytes of its last replies.
const LAST_REPLIES: Duration = Duration::from_secs(10);

impl<S: Socket> Connection<S> {
    /// Releases the replies whose writes are safe, and asks to be woken for the next.
    pub(super) fn poll_barriers(&mut self, cx: &mut Context<'_>) {
        let Some(work) = &mut self.work else { return };
        while work.replies.hold().is_some_and(|hold| hold.poll(cx).is_ready()) {
            work.replies.fails_silently = self.quits_on_errors;
            work.replies.lift();
        }
    }

    /// Whether the hold of a reply has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.replies.has_failed())
    }

    /// Sends the remaining output, for as long as the client keeps reading it.
    pub(super) async fn finish(&mut self) {
        // Shared messages have stayed in the outbox while the socket was full.
        if let Some(work) = self.work.as_mut().filter(|_| !self.closing) {
            let end = work.replies.position();
            if work.replies.pushes().is_some_and(|into| self.outbox.take(into)) {
                self.outbox.bar(&mut work.replies, end, 0);
                self.client.shared.aof.flush();
            }
        }
        self.closing = true;
        self.input_ended = true;
        while self.waiting() > 0 {
            let before = self.waiting();
            match timeout(LAST_REPLIES, self.wait(READ_BYTES, 0)).await {
                Ok(Event::Close(Close::Now)) => return,
                Err(_) if self.waiting() == before && self.has_output() => return,
                Ok(_) | Err(_) => {}
            }
        }
    }

    /// Waits for a moment, or until the client has read its replies. Returns whether the connection stays open.
    pub(super) async fn wait_for_reader(&mut self) -> bool {
        // Many libraries read nothing until they have sent their whole pipeline.
        let most = if self.input_ended { 0 } else { usize::MAX };
        match timeout(Duration::from_secs(1), self.wait(READ_BYTES, most)).await {
            Ok(Event::Close(Close::Now)) => return false,
            Ok(Event::Read) if self.has_sent_too_much() => return false,
            Ok(Event::Read) => self.report_input(),
            Ok(Event::Close(Close::AfterReplies)) => self.closing = true,
            Ok(_) | Err(_) => {}
        }
        true
    }

    /// Measures a client whose input has grown between two batches, so that no key is evicted for it.
    fn report_input(&self) {
        let (mut core, Some(work)) = (self.client.shared.visit(), &self.work) else { return };
        if let Some(session) = core.engine.clients.sessions.get_mut(self.client.id) {
            (session.buffers.input, session.buffers.input_free) =
                (work.input.pending().len(), work.input.free());
        }
        core.weigh_client(self.client.id);
    }

    /// Bytes that wait to be sent.
    pub(super) fn waiting(&self) -> usize {
        self.work.as_ref().map_or(0, |work| work.replies.waiting())
    }

    /// The pending bytes that a barrier holds back.
    pub(super) fn behind_barrier(&self) -> usize {
        self.work.as_ref().map_or(0, |work| work.replies.behind_barrier())
    }

    /// Whether there are bytes that may be sent now.
    pub(super) fn has_output(&self) -> bool {
        self.work.as_ref().is_some_and(|work| !work.replies.sendable().is_empty())
    }

    /// Makes room for `bytes` more bytes of output. No key is evicted for that before the client is measured.
    pub(super) fn reserve_replies(&mut self, bytes: impl FnOnce(&Replies) -> usize) {
        let Some(work) = &mut self.work else { return };
        let bytes = bytes(&work.replies);
        if bytes > KEEP_BYTES {
            let mut core = self.client.shared.visit();
            let measured = if self.unsent > 0 && work.spare.is_none() { work.replies.capacity() } else { 0 };
            work.replies.reserve(bytes);
            work.spare = Some(core.spare_replies(work.spare.take(), work.replies.capacity() - measured));
        }
    }

    /// Writes as much output as it can without waiting.
    pub(super) fn send(&mut self) {
        // A no-op waker is enough: `wait` polls again with the task's own waker.
        let _ = self.poll_write(&mut Context::from_waker(std::task::Waker::noop()));
    }

    /// Sends the messages that were just taken from the outbox. On a busy worker they wait once for those of the
    /// requests that have arrived meanwhile, since a write costs far more than a message.
    pub(super) fn poll_messages(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        if self.traffic.is_overdue() {
            self.traffic.count(&mut self.client.shared.visit().engine.figures.stats);
        }
        if !std::mem::replace(&mut self.has_gathered, true) && together::answers_later(self.waiting()) {
            return std::pin::pin!(tokio::task::yield_now()).poll(cx).map(|()| Event::Progress);
        }
        self.send();
        Poll::Ready(Event::Progress)
    }

    /// Writes the sendable output; pending while there is more of it than the socket takes.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(work) = &mut self.work else { return Poll::Ready(()) };
        let replies = &mut work.replies;
        self.has_gathered = false;
        if replies.is_barred() {
            replies.fails_silently = self.quits_on_errors;
            replies.lift();
        }
        let (mut result, before) = (Poll::Ready(()), replies.waiting());
        while !replies.sendable().is_empty() {
            if self.output_ended {
                replies.discard();
                break;
            }
            match Pin::new(&mut self.socket).poll_write(cx, replies.sendable()) {
                Poll::Ready(Ok(n)) if n > 0 => replies.advance_counted(n, &mut self.traffic),
                Poll::Ready(_) => self.output_ended = true,
                Poll::Pending => {
                    result = Poll::Pending;
                    break;
                }
            }
        }
        // All that the socket has left is the client's memory, also what a barrier has released, and shared messages.
        let left = || replies.waiting() - replies.behind_barrier() + self.outbox.waiting();
        let (unsent, charged) = if result.is_pending() { (left(), replies.charged()) } else { (0, 0) };
        if self.may_be_owed && replies.is_empty() {
            self.may_be_owed = false;
            self.outbox.settle();
        }
        if unsent == 0 {
            self.overrun = Overrun::default();
            self.output_timeout = None;
        }
        // The exemption of a long reply ends only after its client is measured.
        let _spare = work.spare.take_if(|_| !replies.is_barred());
        let is_reading = replies.waiting() < before;
        if unsent != self.unsent || is_reading && result.is_pending() {
            self.unsent = unsent;
            self.outbox.set_unsent(charged);
            let output = replies.buffers(unsent);
            self.report_output(output, is_reading);
        }
        result
    }

    /// Updates the session's figures of `output` between two batches, and measures the client. A client that
    /// `is_reading` its replies is not idle.
    pub(super) fn report_output(&self, output: Buffers, is_reading: bool) {
        let mut core = self.client.shared.visit();
        if let Some(session) = core.engine.clients.sessions.get_mut(self.client.id) {
            let Buffers { input, input_free, .. } = session.buffers;
            session.buffers = Buffers { input, input_free, ..output };
            if is_reading {
                session.active_ms = clock::unix_ms();
            }
        }
        core.weigh_client(self.client.id);
    }

    /// Ready when the pending output is larger, or has waited for longer, than `client-output-buffer-limit` allows.
    pub(super) fn poll_output_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let now_ms = clock::unix_ms();
        // What a barrier has released at once may pass the hard limit, but has to be read in time like all else.
        let released = self.work.as_ref().map_or(0, |work| work.replies.released()) as u64;
        let hard_bytes =
            if self.limit.hard_bytes > 0 { self.limit.hard_bytes.saturating_add(released) } else { 0 };
        if self.overrun.judge(self.unsent, &OutputLimit { hard_bytes, ..self.limit }, now_ms)
            == Verdict::TooMuch
        {
            return Poll::Ready(());
        }
        let Some(left_ms) = self.overrun.left_ms(&self.limit, now_ms) else {
            self.output_timeout = None;
            return Poll::Pending;
        };
        let left = Duration::from_millis(left_ms as u64 + 1);
        self.output_timeout.get_or_insert_with(|| Box::pin(sleep(left))).as_mut().poll(cx)
    }
}
