//! One batch of a connection: its complete requests run under one lock, within the client's limits.

use std::io;

use redoubt_engine::changes::Awaits;
use redoubt_engine::commands::client;
use redoubt_engine::execute::{Executed, Progress};
use redoubt_engine::request::{Hole, Task};
use redoubt_engine::session::Buffers;
use redoubt_net::tls::is_stray_handshake;
use redoubt_values::memory::LOOK_AHEAD;
use redoubt_wire::resp::request::Limits;
use smallvec::SmallVec;
use socket2::SockRef;

use super::removed::{Removal, bar_batch};
use super::{Connection, Socket, warn_of_input};
use crate::buffers::outbox::Verdict;
use crate::buffers::workspace::{self, KEEP_BYTES, READ_BYTES, Workspace};
use crate::clock;
use crate::shared::note_output_overrun;

/// The maximum number of commands in one batch, so that other clients get to run.
const COMMANDS_PER_TURN: usize = 256;
/// The maximum pending output for a client that has yet to authenticate.
const UNAUTHENTICATED_BYTES: usize = 64 * 1024;

/// How a connection's batch ended.
pub(super) enum TurnEnd {
    /// All complete requests are executed. The value is the room that the next read needs, in bytes.
    Idle(usize),
    /// More requests wait to be executed, after other clients have run.
    More,
    /// The reply has holes that must be filled first. Boxed, since every connection's task has room for a `TurnEnd`.
    Holes(Box<Holes>),
    /// The node is short of memory, so the client has to read its replies before more of its commands run.
    Unread,
    /// A pause holds the next command back.
    Paused,
    /// The last command waits for keys, up to this Unix time in ms if it has a limit.
    Waits(Option<i64>),
    /// Close the connection when the replies are sent.
    Close,
    /// Close the connection without sending the replies.
    Kill,
}

/// The holes that one command left.
pub(super) struct Holes {
    pub list: Vec<Hole>,
    /// The command's reply has begun before the first hole.
    pub in_reply: bool,
    /// The command gets no reply; its tasks are still carried out.
    pub silent: bool,
    /// The copies that the tasks' results wait for, if they reveal keys.
    pub awaits: Awaits,
}

impl<S: Socket> Connection<S> {
    /// Executes the complete requests under one lock. Also returns whether the stream has to be flushed.
    pub(super) fn turn(&mut self) -> (TurnEnd, bool) {
        let Workspace { input, pipeline, replies, spare, .. } =
            &mut **self.work.get_or_insert_with(Workspace::take);
        let mut core = self.client.shared.visit();
        if replies.is_in_doubt() {
            return (TurnEnd::More, false);
        }
        if self.may_be_owed && self.unsent > 0 && core.engine.owes_too_much() {
            return (TurnEnd::Unread, false);
        }
        // Another thread may have queued messages since the read. They must not follow the reply to UNSUBSCRIBE.
        let end = replies.position();
        if self.outbox.take(&mut replies.writer().buf) {
            self.outbox.bar(replies, end, 0);
        }
        // Read the clock only now: the wait for the lock may have been long.
        let now_us = clock::unix_us();
        let now_ms = now_us / 1000;
        self.traffic.count(&mut core.engine.figures.stats);
        core.engine.clients.sessions.spare_bytes = workspace::spare_bytes();
        let config = &core.engine.settings.config;
        let max_bulk_len = config.proto_max_bulk_len as usize;
        let most_input = config.client_query_buffer_limit;
        // One batch must not use up the memory limit of all clients.
        let most_output = config.clients_limit().map_or(usize::MAX, |limit| limit / 8);
        self.is_slow &= input.pending().len() < READ_BYTES;
        // Under a memory limit, no connection gets an input buffer of its own just for speed.
        let may_own = !self.is_slow && config.maxmemory == 0 && config.clients_limit().is_none();
        let owners = &self.client.shared.owners;
        if may_own != input.is_owned() && (!may_own || owners.available_permits() > 0) {
            input.set_ownership(may_own.then(|| owners.clone().try_acquire_owned().ok()).flatten());
        }
        let Some(mut batch) = core.engine.begin_at_us(self.client.id, now_us) else {
            return (TurnEnd::Kill, false);
        };
        if input.pending().len() as u64 > most_input {
            warn_of_input(batch.session(), input.pending());
            batch.engine.figures.stats.closed_for_input += 1;
            return (TurnEnd::Kill, false);
        }
        let session = batch.session();
        if session.last_command.is_none() && is_stray_handshake(input.pending(), || session.addr.parse().ok())
        {
            return (TurnEnd::Kill, false);
        }
        let mut limits = Limits { max_bulk_len, authenticated: true, ..Limits::default() };
        batch.session().buffers = Buffers {
            input: input.pending().len(),
            input_free: input.free(),
            ..replies.buffers(self.unsent)
        };
        batch.session().blocked = false;
        if !self.may_be_owed {
            batch.session().note_empty_output(now_ms);
        }
        self.limit = *batch.output_limit();
        let mut turn = TurnEnd::More;
        let first = replies.position();
        let mut answered = 0;
        let mut done = 0;
        let mut removals = SmallVec::<Removal, 2>::new();
        while done < COMMANDS_PER_TURN {
            if pipeline.is_empty() {
                limits.authenticated = batch.may_command();
                // Parse one request at a time before login: the limits can change when the client authenticates.
                let most = if limits.authenticated { LOOK_AHEAD.min(COMMANDS_PER_TURN - done) } else { 1 };
                let missing = match pipeline.fill(input.pending(), &limits, most) {
                    Ok(wanted) => wanted,
                    Err(error) => {
                        replies.writer().error(&format!("ERR {error}"));
                        batch.engine.figures.stats.count_error("ERR");
                        turn = TurnEnd::Close;
                        break;
                    }
                };
                if pipeline.is_empty() {
                    turn = TurnEnd::Idle(missing);
                    break;
                }
                batch.look_ahead(pipeline, input.pending());
            }
            let below = |limit: usize| limit.saturating_sub(replies.charged());
            batch.lend_up_to(below(self.limit.least_bytes()));
            let room = below(most_output.min(self.limit.least_bytes()));
            let Progress { before_last, last, last_reply: start } =
                batch.execute_pipeline(pipeline, input.pending(), replies.writer(), room);
            let consumed = before_last + usize::from(last != Executed::Paused);
            if consumed > 0 {
                input.consume(pipeline.pop(consumed));
            }
            done += consumed;
            answered += before_last;
            if last != Executed::Done {
                turn = match &batch.session().wait {
                    Some(wait) => TurnEnd::Waits(wait.deadline_ms),
                    None => TurnEnd::Paused,
                };
                break;
            }
            answered += usize::from(replies.position() > start);
            if let Some(end) = batch.session().take_removal() {
                removals.push(Removal { end, reply_end: replies.position(), answered });
            }
            let waiting = replies.charged();
            let is_stranger = !limits.authenticated && waiting > UNAUTHENTICATED_BYTES;
            let is_over = is_stranger || self.overrun.judge(waiting, &self.limit, now_ms) == Verdict::TooMuch;
            let list = if batch.engine.has_holes() { batch.engine.take_holes() } else { Vec::new() };
            // A client that is to be closed still has its tasks carried out, but is sent no string beyond its limit.
            if list.iter().any(|hole| !is_over || !matches!(hole.task, Task::Send(_))) {
                let in_reply = list.first().is_some_and(|hole| hole.at > start);
                turn = TurnEnd::Holes(Box::new(Holes {
                    list,
                    in_reply,
                    silent: batch.silent,
                    awaits: batch.engine.running.awaits,
                }));
                break;
            }
            if batch.is_cut {
                turn = TurnEnd::Kill;
                break;
            }
            if is_over {
                let client = client::line(batch.session(), now_ms);
                note_output_overrun(batch.engine, &client);
                turn = TurnEnd::Kill;
                break;
            }
            if batch.session().close_asap {
                turn = TurnEnd::Close;
                break;
            }
            if replies.waiting() > most_output || batch.has_mail {
                break;
            }
        }
        self.limit = *batch.output_limit();
        if input.pending().is_empty() {
            batch.session().note_empty_input();
        }
        let buffers = &mut batch.session().buffers;
        buffers.input = input.pending().len();
        buffers.input_free = match turn {
            // Report no free input room: a connection with nothing to do gives its workspace back.
            _ if buffers.input == 0 && !input.is_owned() => 0,
            // Count the room that the next read is about to allocate.
            TurnEnd::Idle(missing) => input.free().max(missing).max(READ_BYTES),
            _ => input.free(),
        };
        let (replica, dismissal) = (batch.session().replica, batch.session().dismissal());
        if batch.session().is_owed {
            self.may_be_owed = true;
            self.outbox.owe();
        }
        self.quits_on_errors = batch.session().quits_on_errors();
        drop(batch);
        input.return_scratch(if let TurnEnd::Idle(missing) = turn { missing } else { 0 });
        let delivered = self.client.shared.deliver(&mut core);
        bar_batch(replies, first, answered, &removals, delivered.hold);
        // A reply may have seen a change whose client has yet to write it to the file.
        let fed = delivered.fed
            || (replies.hold().is_some_and(|hold| hold.awaits_file()) && self.client.shared.aof.owes_flush());
        if self.unsent == 0 && replies.capacity() > KEEP_BYTES {
            *spare = Some(core.spare_replies(spare.take(), replies.capacity()));
        }
        core.weigh_client(self.client.id);
        if let (Some(replica), None) = (replica, &self.replica) {
            self.replica = core.feeding.writer(replica);
            drop(core);
            if self.join_replicas().is_err() {
                return (TurnEnd::Kill, false);
            }
        } else if dismissal != self.dismissal {
            drop(core);
            self.note_dismissal(dismissal);
        }
        (turn, fed)
    }

    /// Connects this replica's socket to its writer, which sends the feed's output from now on.
    fn join_replicas(&self) -> io::Result<()> {
        let Some(writer) = &self.replica else { return Err(io::ErrorKind::NotConnected.into()) };
        let shared = &self.client.shared;
        if shared.visit().engine.settings.config.repl_disable_tcp_nodelay {
            // Ignore the error of a socket that is not TCP: it has no packets to combine anyway.
            let _ = SockRef::from(&self.socket.as_fd()).set_tcp_nodelay(false);
        }
        writer.join(self.socket.sender()?);
        shared.replicas.add(writer.clone());
        Ok(())
    }
}
