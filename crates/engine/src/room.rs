//! The memory of running commands: the room that one has for its reply, its messages and its working copies.
//!
//! A short command can name a long value thousands of times, so a limit that is checked after the command comes too late.
//! Each reply therefore gets its limit before the handler runs, and [`Reply`] drops all that is written beyond it.
//! Working copies, and the elements that a pop takes away, are paid from a `Budget` before anything changes.
//!
//! All rooms come from the memory that the node has left, so commands that run side by side share it. Three rules keep
//! a limit from destroying data:
//!
//! 1. **A command, transaction or script is refused only before its first write.** From then on it has the host's memory.
//! 2. **A client that has removed data is *owed* its replies**, and is not closed for their size. The more all such clients
//!    leave unread, the less room new commands get.
//! 3. **No write follows a refused read** in a transaction or a pipeline, since it may delete what the read was to fetch.
//!    That also holds for the part of a pipeline that arrives later (`room/unread.rs`).

#[cfg(test)]
mod tests;
mod transaction;
mod unread;

use redoubt_wire::resp::reply::Reply;

use crate::Engine;
use crate::commands::spec::Flags;
use crate::commands::{Command, client};
use crate::config::{MaxmemoryPolicy, Share};
use crate::error::{CommandError, Handled};
use crate::execute::{Caller, Executed};
use crate::request::Output;
use crate::scripts::NO_MEMORY;
use crate::session::{Class, ClientId, Session};
pub(crate) use unread::Unread;

/// The room under any `maxmemory-clients`. A socket can take this much at once, and the client then holds nothing.
const LEAST_BYTES: usize = 8 << 20;
/// The room that is left when owed replies have taken all that they may.
pub(crate) const LAST_BYTES: usize = 64 << 10;

/// The beginning of each error that refuses a command for lack of room.
const REFUSAL: &str = "OOM The command needs more than";
/// The error of a write that follows such a refusal.
pub(crate) const AFTER_REFUSAL: CommandError = CommandError(std::borrow::Cow::Borrowed(
    "OOM The write is refused, since it follows a command that was refused for lack of memory, and might delete what that \
     command was to read. Read it in smaller parts, or repeat the write in 10 s.",
));

/// The time after which replies to blocked clients count as sent, although the driver has not said so.
const ANSWERS_MS: u64 = 1000;

/// The memory that a command may still take for its work.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    room: usize,
    spent: usize,
    /// The bytes that the first element of a pop may take. A job that no worker can pop would block its queue.
    first_room: usize,
    /// The reply becomes values of Lua.
    is_for_lua: bool,
}

impl Budget {
    pub const UNLIMITED: Budget = Budget::of(usize::MAX);

    pub const fn of(room: usize) -> Budget {
        Budget { room, spent: 0, first_room: 0, is_for_lua: false }
    }

    /// The part of this budget that elements may take which are removed, and so have to fit into `reply`.
    pub fn to_pop(self, reply: &Reply, is_for_lua: bool) -> Budget {
        if reply.is_cut() && !is_for_lua {
            // Nobody would hear of a refusal, so the transaction stays whole.
            return self;
        }
        let first_room = if is_for_lua { 0 } else { reply.room() };
        Budget { first_room, is_for_lua, ..Budget::of(self.room.min(reply.room())) }
    }

    /// Whether it is worth while to measure anything.
    #[inline]
    pub fn is_limited(&self) -> bool {
        self.room != usize::MAX
    }

    /// Counts `bytes` that the command is about to allocate, and fails if they are too many.
    #[inline]
    pub fn spend(&mut self, bytes: usize) -> Handled {
        self.spent = self.spent.saturating_add(bytes);
        if self.spent > self.room { Err(refusal(self.room)) } else { Ok(()) }
    }

    /// Counts an element of `len` bytes that goes into the reply. A client is measured by its buffer, which fits the
    /// first element, and may be half empty after later ones.
    #[inline]
    pub fn spend_on_reply(&mut self, len: usize) -> Handled {
        self.spend_on_element(len, 0)
    }

    /// Counts an element of `len` bytes that is copied, and then goes into the reply.
    #[inline]
    pub fn spend_on_copy(&mut self, len: usize) -> Handled {
        self.spend_on_element(len, len + 32)
    }

    #[inline]
    fn spend_on_element(&mut self, len: usize, copy_bytes: usize) -> Handled {
        let is_first = self.spent == 0;
        let bytes = copy_bytes + if self.is_for_lua || is_first { len + 80 } else { 2 * (len + 16) };
        let spent = self.spend(bytes);
        if is_first && bytes <= self.first_room { Ok(()) } else { spent }
    }
}

#[cold]
fn refusal(room: usize) -> CommandError {
    CommandError::new(format!(
        "{REFUSAL} the {room} bytes that maxmemory-clients, and in a script lua-memory-limit, leaves for its work. Ask for \
         less at a time, or raise that limit."
    ))
}

/// Whether an encoded reply says that its command or script has lacked room.
pub fn is_refusal(reply: &[u8]) -> bool {
    let Some(error) = reply.strip_prefix(b"-") else { return false };
    // Lua puts the place in the script around its own error. An application's error may have the same words among others.
    error.starts_with(REFUSAL.as_bytes())
        || error.starts_with(NO_MEMORY.as_bytes())
        || memchr::memmem::find(error, b": not enough memory script: ").is_some()
}

impl Command {
    /// Whether a call may change data.
    fn may_write(&self) -> bool {
        self.has(Flags::WRITE) || self.runs_script() && !self.has(Flags::READONLY)
    }
}

/// The replies to blocked readers of streams that are on their way. One entry can go to thousands of readers, so these
/// are served in turns.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    bytes: usize,
    /// The reader that was served last, and the Unix time of that in ms.
    last: Option<(ClientId, i64)>,
    /// Further readers wait for their turn.
    pub are_awaited: bool,
}

impl Answers {
    pub fn add(&mut self, client: ClientId, bytes: usize, now_ms: i64) {
        (self.bytes, self.last) = (self.bytes.saturating_add(bytes), Some((client, now_ms)));
    }
}

impl Engine {
    /// Whether the next blocked reader of a stream has to wait until the earlier ones have taken their replies.
    pub(crate) fn puts_off_reader(&mut self, client: ClientId) -> bool {
        let room = self.clients.sessions.get(client).map_or(usize::MAX, |session| self.memory_room(session));
        let answers = &mut self.running.answers;
        if answers.last.is_some_and(|(_, at_ms)| at_ms.abs_diff(self.running.now_ms) > ANSWERS_MS) {
            *answers = Answers::default();
        }
        answers.are_awaited |= answers.bytes > room / 2;
        answers.bytes > room / 2
    }

    /// Notes that the connection of a client that was blocked has its reply. Returns whether there are new outputs to take.
    pub fn answer_was_taken(&mut self, client: ClientId) -> bool {
        let answers = &mut self.running.answers;
        let goes_on =
            answers.last.is_some_and(|(last, _)| last == client) && std::mem::take(answers).are_awaited;
        if goes_on {
            self.clients.watch.make_due_ready(self.running.now_ms);
        }
        goes_on
    }

    /// The bytes that one command of `session` may take under `maxmemory-clients`.
    #[inline]
    pub(crate) fn memory_room(&self, session: &Session) -> usize {
        let config = &self.settings.config;
        let Some(share) = config.clients_limit().filter(|_| !session.no_evict && !is_member(session)) else {
            return usize::MAX;
        };
        let least = share.max(LEAST_BYTES).min(self.may_still_owe().max(LAST_BYTES));
        least.max(self.room_up_to(120))
    }

    /// What `auto` leaves to a command up to `percent` of `maxmemory`. It is half of the free bytes, since a growing
    /// buffer is copied.
    #[inline]
    fn room_up_to(&self, percent: u64) -> usize {
        let config = &self.settings.config;
        if config.maxmemory_clients != Share::Auto {
            return 0;
        }
        let most = (config.maxmemory / 100).saturating_mul(percent) as usize;
        most.saturating_sub((self.driver.memory_used)()) / 2
    }

    /// The room of work that has written, and so has to finish: half of what the host has left.
    pub(crate) fn room_to_finish(&self) -> usize {
        (self.driver.host_bytes.saturating_sub((self.driver.memory_used)()) / 2).max(LEAST_BYTES)
    }

    /// The bytes by which the owed replies may still grow. They may take a quarter of `maxmemory`, and what the data leave
    /// of it. A node that evicts fills that with data sooner or later, so there it does not count.
    #[inline]
    fn may_still_owe(&self) -> usize {
        let (config, owed) = (&self.settings.config, self.clients.sessions.owed_bytes);
        if owed == 0 {
            return usize::MAX;
        }
        let maxmemory = config.maxmemory as usize;
        let unused = match config.maxmemory_policy {
            MaxmemoryPolicy::NoEviction => {
                maxmemory.saturating_sub((self.driver.memory_used)().saturating_sub(owed))
            }
            _ => 0,
        };
        let beyond = (maxmemory / 4).max(config.clients_limit().unwrap_or(0)).max(2 * LEAST_BYTES);
        unused.saturating_add(beyond).saturating_sub(owed)
    }

    /// Whether the owed replies have taken all that they may, so that their clients have to read before they go on.
    pub fn owes_too_much(&self) -> bool {
        self.may_still_owe() == 0
    }

    /// Whether a transaction or script may make its first write, after which nothing limits its reply.
    pub(crate) fn may_begin_writes(&self) -> Handled {
        if self.running.has_limited_room() && self.owes_too_much() {
            return Err(CommandError::new(
                "OOM Unread replies to pops have filled the node's memory. CLIENT LIST shows who holds them, as omem: let \
                 those clients read, or close them.",
            ));
        }
        Ok(())
    }

    /// Fails if a script that began with `before` bytes in use has exhausted the host's memory. Its effects stay in
    /// memory until it ends, and are then copied into the stream.
    pub(crate) fn script_may_grow(&self, before: usize) -> Handled {
        let grown = (self.driver.memory_used)().saturating_sub(before);
        if self.running.has_limited_room() && grown / 2 > self.room_to_finish() {
            return Err(CommandError::new(
                "OOM The script has used up the memory of the host. Its earlier writes stay. Write less in one script.",
            ));
        }
        Ok(())
    }

    /// The hard `client-output-buffer-limit` of `session`.
    #[inline]
    fn output_room(&self, session: &Session) -> usize {
        match session.output_limit(&self.settings.config.client_output_buffer_limit).hard_bytes {
            bytes if bytes == 0 || is_member(session) => usize::MAX,
            bytes => bytes as usize,
        }
    }

    /// Sets the limits of the commands of `session` that run next, and of their replies together.
    #[inline]
    pub(crate) fn give_room(&mut self, session: &Session, reply: &mut Reply) {
        let room = self.memory_room(session);
        self.running.room = Some(room);
        // Unread replies that take more than the room already must not be copied into a buffer of twice the size.
        let is_full = reply.buf.len() > room && !session.is_owed;
        let unmoved = if is_full { reply.buf.capacity() - reply.buf.len() } else { usize::MAX };
        reply.limit_to(room.min(unmoved).min(self.output_room(session)));
    }

    /// Lets the reply to a write take the host's memory, up to the `client-output-buffer-limit` that the operator has set.
    pub(crate) fn give_room_to_finish(&self, session: &Session, reply: &mut Reply) {
        if self.running.has_limited_room() && !reply.is_cut() {
            reply.limit_to(self.room_to_finish().min(self.output_room(session)));
        }
    }

    /// Calls a client's command. One that removes data may be refused by its budget, but its reply is not cut.
    #[inline(always)]
    pub(crate) fn call_in_room(
        &mut self,
        session: &mut Session,
        command: &'static Command,
        args: &[&[u8]],
        reply: &mut Reply,
        caller: Caller,
    ) -> Executed {
        let removes = self.running.has_limited_room() && command.removes.applies_to(args, caller);
        if removes {
            self.give_room_to_finish(session, reply);
        }
        let executed = self.call(session, command, args, reply, caller);
        if removes && !reply.is_cut() {
            self.give_room(session, reply);
        }
        executed
    }

    /// The bytes that a reply to `client` may take, if the driver builds it.
    pub fn reply_room(&self, client: ClientId) -> usize {
        let room = |session| self.memory_room(session).min(self.output_room(session));
        self.clients.sessions.get(client).map_or(0, room)
    }

    /// Closes a client whose output has not fitted into its room.
    #[cold]
    pub fn close_for_room(&mut self, client: ClientId) {
        if let Some(mut session) = self.clients.sessions.take(client) {
            self.close_session_for_room(&mut session);
            self.clients.sessions.put(session);
        }
    }

    /// Handles a `reply` to a read of `client` that the driver has built, and that was cut. Returns what to send instead.
    #[cold]
    pub fn replace_cut_reply(&mut self, client: ClientId, mut reply: Reply) -> Vec<u8> {
        reply.buf = Vec::new();
        if let Some(mut session) = self.clients.sessions.take(client) {
            self.replace_cut(&mut session, false, &mut reply);
            self.clients.sessions.put(session);
        }
        reply.buf
    }

    /// Handles a reply that was cut, and is taken out of `reply` again. Its client is closed, as in Redis, unless that
    /// would drop replies that it is owed. Returns whether it was closed.
    #[cold]
    pub(crate) fn replace_cut(
        &mut self,
        session: &mut Session,
        may_have_written: bool,
        reply: &mut Reply,
    ) -> bool {
        let room = self.memory_room(session);
        if !session.is_owed || self.output_room(session) <= room {
            self.close_session_for_room(session);
            return true;
        }
        if may_have_written {
            // An error would say that the command has not run.
            session.close_asap = true;
        } else {
            self.figures.stats.count_error("OOM");
            reply.limit_to(usize::MAX);
            reply.error(&refusal(room).0);
        }
        false
    }

    /// Whether the last command of `session` may have changed data.
    pub(crate) fn may_have_written(session: &Session) -> bool {
        session.last_command.is_none_or(|command| command.may_write() || command.spec.name == "exec")
    }

    /// [`Engine::close_for_room`] for a session that is taken out of the registry.
    #[cold]
    pub(crate) fn close_session_for_room(&mut self, session: &mut Session) {
        let client = client::line(session, self.running.now_ms);
        let room = self.memory_room(session);
        if self.output_room(session) <= room {
            self.figures.stats.closed_for_output += 1;
            self.output(Output::Log(output_overrun_line(&client)));
        } else {
            self.figures.stats.evicted_clients += 1;
            self.output(Output::Log(format!("Evicting client: {client}")));
            self.output(Output::Log(
                "One command made more output for it than maxmemory-clients leaves room for. The command has run. Ask for \
                 less at a time, or raise maxmemory-clients."
                    .into(),
            ));
        }
        session.close_asap = true;
        self.close_client(session.id);
    }
}

/// The log's line for a client that has passed `client-output-buffer-limit`; `client` is its line of CLIENT LIST.
pub fn output_overrun_line(client: &str) -> String {
    format!("Client {client} scheduled to be closed ASAP for overcoming of output buffer limits.")
}

/// Whether the session is our master's or a replica's, whose streams have limits of their own.
fn is_member(session: &Session) -> bool {
    matches!(session.class, Class::Master | Class::Replica)
}
