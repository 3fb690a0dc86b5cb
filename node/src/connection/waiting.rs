//! A connection's waits for things other than its client: tasks that fill holes in replies, the end of a pause, keys,
//! the disk.
//!
//! All of them go through `while_waiting`: meanwhile the connection reads the client's input, sends its output, and
//! notices a disconnect.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::time::Duration;

use redoubt_engine::request::{Task, Unblock};
use redoubt_engine::room::is_refusal;
use redoubt_engine::wait::Wait;
use redoubt_wire::resp::reply::Reply;
use socket2::SockRef;
use tokio::time::sleep;

use super::tasks::perform;
use super::turn::Holes;
use super::{AHEAD_BYTES, Connection, Event, Socket, warn_of_input};
use crate::buffers::outbox::Close;
use crate::buffers::workspace::READ_BYTES;
use crate::clock;
use crate::shared::pause_over;

/// The event that interrupted a connection's wait for something other than its client.
enum Interrupt {
    /// The client is gone, or has ended its input.
    InputEnded,
    /// The client was closed by CLIENT KILL or the like.
    Killed,
    /// CLIENT UNBLOCK or a dismissal has ended the wait.
    Unblock(Unblock),
    /// The reply that ends a wait for keys has arrived.
    Answer,
}

/// Sleeps for `ms` milliseconds, or for ever if it is `None`.
async fn pass(ms: Option<u64>) {
    match ms {
        Some(ms) => sleep(Duration::from_millis(ms)).await,
        None => std::future::pending().await,
    }
}

impl<S: Socket> Connection<S> {
    /// Carries the tasks out in order, and fills their holes with the results. Output before a hole is final and is
    /// sent first. Returns whether the connection stays open.
    pub(super) async fn fill(&mut self, holes: Holes) -> bool {
        let Holes { list, in_reply, silent, awaits } = holes;
        let mut killed = false;
        if let (Some(work), Some(first)) = (&mut self.work, list.first()) {
            work.replies.hold_back(first.at, in_reply);
        }
        let lent = |task: &Task| if let Task::Send(string) = task { string.len() } else { 0 };
        let mut later_bytes: usize = list.iter().map(|hole| lent(&hole.task)).sum();
        for hole in list {
            later_bytes -= lent(&hole.task);
            self.reserve_replies(|replies| replies.held_before(Some(hole.at)));
            let Some(work) = &mut self.work else { return false };
            work.replies.release_until(hole.at);
            if let Task::Send(string) = &hole.task {
                if !silent && !self.send_string(string, later_bytes).await {
                    return false;
                }
                continue;
            }
            let protocol = work.replies.protocol();
            self.send();
            let shared = self.client.shared.clone();
            let ends_early = match &hole.task {
                Task::Wait(wait) => Some(*wait),
                _ => None,
            };
            let sees_keys = awaits.any() && matches!(hole.task, Task::Work(_) | Task::Migrate(..));
            let mut done = Box::pin(perform(&shared, self.client.id, hole.task, protocol));
            let bytes = match (self.while_waiting(done.as_mut(), AHEAD_BYTES).await, ends_early) {
                (Ok(bytes), _) => bytes,
                (Err(Interrupt::Unblock(Unblock::Timeout)), Some(wait)) => {
                    // CLIENT UNBLOCK has ended a WAIT: repeat it with a timeout that expires at once, to get its reply.
                    let task = Task::Wait(Wait { timeout_ms: 1, ..wait });
                    perform(&shared, self.client.id, task, protocol).await
                }
                (Err(Interrupt::Unblock(Unblock::Error)), Some(_)) => {
                    let mut reply = Reply::new(protocol);
                    reply.error("UNBLOCKED client unblocked via CLIENT UNBLOCK");
                    reply.buf
                }
                (Err(_), Some(_)) => return false,
                (Err(interrupt), None) => {
                    if matches!(interrupt, Interrupt::Killed) && !killed {
                        killed = true;
                        if !self.owes_removal() {
                            // Close the socket now, although the task keeps running.
                            let _ = SockRef::from(&self.socket.as_fd()).shutdown(std::net::Shutdown::Both);
                        }
                    }
                    done.await
                }
            };
            if is_refusal(&bytes)
                && let Some(session) = shared.visit().engine.clients.sessions.get_mut(self.client.id)
            {
                session.note_late_refusal(!self.pending_input().is_empty(), clock::unix_ms());
            }
            if let (Some(work), false) = (&mut self.work, silent) {
                let hold = sees_keys.then(|| shared.hold_late_answer(awaits)).flatten();
                let count = usize::from(!in_reply && !bytes.is_empty());
                work.replies.bar(work.replies.position(), hold, count);
                work.replies.fill_with(bytes);
            }
        }
        self.reserve_replies(|replies| replies.held_before(None));
        if let Some(work) = &mut self.work {
            work.replies.release();
        }
        self.send();
        !killed && self.wait_is_over()
    }

    /// Waits until the pause or hold on the client's next command may have ended. Returns whether the client is still
    /// there.
    pub(super) async fn sit_out_pause(&mut self) -> bool {
        let shared = self.client.shared.clone();
        let client = self.client.id;
        let mut over = Box::pin(async {
            // A slow script has the lock, and the command may be answered BUSY soon.
            if shared.busy_script.is_open() {
                pass(Some(20)).await
            } else {
                pause_over(&shared, client).await
            }
        });
        loop {
            match self.while_waiting(over.as_mut(), AHEAD_BYTES).await {
                Ok(()) | Err(Interrupt::Unblock(_)) => return true,
                Err(Interrupt::Answer) => {}
                Err(Interrupt::InputEnded | Interrupt::Killed) => return false,
            }
        }
    }

    /// Waits until the engine has answered a command that is blocked on keys: it was served, timed out, or was
    /// unblocked. Returns whether the client is still there.
    pub(super) async fn wait_for_answer(&mut self, deadline_ms: Option<i64>) -> bool {
        let left_ms = deadline_ms.map(|deadline_ms| (deadline_ms - clock::unix_ms()).max(0) as u64);
        let mut over = Box::pin(pass(left_ms));
        loop {
            // Read without limit: a disconnect shows only after all of the client's input, and if it goes unnoticed a
            // popped element is lost.
            match self.while_waiting(over.as_mut(), usize::MAX).await {
                // Do not time out during a busy script, which may still push to the key.
                Ok(()) if self.client.shared.busy_script.is_open() => over.set(pass(Some(100))),
                Ok(()) => {
                    let mut core = self.client.shared.lock();
                    core.engine.time_out(self.client.id);
                    let _ = self.client.shared.deliver(&mut core);
                    // The command's reply is on its way now, whether it timed out or was served first.
                    over.set(pass(None));
                }
                Err(Interrupt::Answer) => return self.wait_is_over(),
                Err(Interrupt::Unblock(_)) => {}
                Err(Interrupt::InputEnded | Interrupt::Killed) => return false,
            }
        }
    }

    /// Waits until the first barrier may be lifted. Returns whether the connection stays open.
    pub(super) async fn wait_for_barrier(&mut self) -> bool {
        let Some(mut hold) = self.work.as_mut().and_then(|work| work.replies.hold().cloned()) else {
            return true;
        };
        let mut over = std::pin::pin!(poll_fn(|cx| hold.poll(cx)));
        loop {
            match self.while_waiting(over.as_mut(), AHEAD_BYTES).await {
                Ok(()) => return true,
                Err(Interrupt::Unblock(_) | Interrupt::Answer) => {}
                Err(Interrupt::Killed) => return false,
                // A client that has ended its input still has its commands carried out, once there is room for their
                // replies.
                Err(Interrupt::InputEnded) if self.is_in_doubt() => return false,
                Err(Interrupt::InputEnded) => {
                    over.await;
                    return true;
                }
            }
        }
    }

    /// Waits for something other than this client, and meanwhile reads its input, sends its output, and notices a
    /// disconnect.
    async fn while_waiting<T>(
        &mut self,
        mut what: Pin<&mut impl Future<Output = T>>,
        ahead_bytes: usize,
    ) -> Result<T, Interrupt> {
        loop {
            tokio::select! {
                // Poll the awaited work first, so that it begins in any case.
                biased;
                value = &mut what => return Ok(value),
                event = self.wait(READ_BYTES, ahead_bytes) => match event {
                    Event::InputEnded => return Err(Interrupt::InputEnded),
                    Event::Close(Close::Now) => return Err(Interrupt::Killed),
                    Event::Close(Close::AfterReplies) => self.closing = true,
                    Event::Unblock(how) => return Err(Interrupt::Unblock(how)),
                    Event::Answer => return Err(Interrupt::Answer),
                    Event::Read if self.has_sent_too_much() => return Err(Interrupt::Killed),
                    Event::Read | Event::Progress => {}
                },
            }
        }
    }

    /// The input that has arrived and is not executed yet.
    pub(super) fn pending_input(&self) -> &[u8] {
        self.work.as_ref().map_or(&[][..], |work| work.input.pending())
    }

    /// Whether more input waits than `client-query-buffer-limit` allows, which is logged.
    pub(super) fn has_sent_too_much(&self) -> bool {
        let input = self.pending_input();
        if input.len() <= AHEAD_BYTES {
            return false;
        }
        let engine = &mut self.client.shared.visit().engine;
        let is_over = input.len() as u64 > engine.settings.config.client_query_buffer_limit;
        if is_over && let Some(session) = engine.clients.sessions.get(self.client.id) {
            warn_of_input(session, input);
            engine.figures.stats.closed_for_input += 1;
        }
        is_over
    }

    /// Marks the client as no longer blocked, and resets its idle time. Returns whether it is still registered.
    fn wait_is_over(&mut self) -> bool {
        let mut core = self.client.shared.visit();
        let Some(session) = core.engine.clients.sessions.get_mut(self.client.id) else { return false };
        session.active_ms = clock::unix_ms();
        session.blocked = false;
        self.closing |= session.close_asap;
        if std::mem::take(&mut session.in_wait) {
            self.outbox.forget_unblock();
        }
        if core.engine.answer_was_taken(self.client.id) {
            let _ = self.client.shared.deliver(&mut core);
        }
        true
    }
}
