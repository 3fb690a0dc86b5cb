//! Carries one command out: finds its row, holds it against the gates, queues or runs it.
//!
//! What a gate (`gates.rs`) refuses while a MULTI is open spoils the transaction.

use redoubt_wire::resp::http::is_http;
use redoubt_wire::resp::reply::Reply;

use super::Engine;
use super::commands::spec::Flags;
use super::commands::{COMMANDS, Command, Cx};
use super::error::{self, CommandError, Handled};
use super::request::{Hole, Output, Task};
use super::session::{Class, ClientId, ReplyMode, Session};
use super::transaction::Queued;
use crate::config::OutputLimit;

/// In a batch that has run for so long, each command gets a time of its own.
const STALE_TIME_NS: u64 = 100_000;

/// What became of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Executed {
    /// It is answered (or will be, through a hole).
    Done,
    /// A pause holds it back: offer it again later.
    Paused,
    /// It waits for keys. Its reply will come as an [`EndOfWait::Answer`](super::request::EndOfWait); until then no command of the
    /// client may run.
    Waits,
}

/// On whose behalf a command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A client that waits for this command's reply alone.
    Client,
    /// EXEC, whose commands are one step.
    Exec,
    /// A script, which is one step as well.
    Script,
    /// Our master's stream, which nothing may hold up.
    Master,
}

impl Caller {
    /// Whether a command may wait for others, or let others go first.
    pub fn may_wait(self) -> bool {
        self == Caller::Client
    }
}

/// One client's turn: its session is out of the registry, commands run one after the other.
#[derive(Debug)]
pub struct Batch<'e> {
    /// The engine without the session.
    pub engine: &'e mut Engine,
    pub(super) session: Option<Box<Session>>,
    /// The last command is not answered, and what would fill its holes is dropped as well.
    pub silent: bool,
    pub(super) began: Beginning,
}

/// When a batch began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Beginning {
    /// The monotonic time in ns.
    tick: u64,
    /// The count of commands.
    commands: u64,
    /// The Unix time in µs at which the monotonic time was 0.
    origin_us: i64,
}

impl Engine {
    /// Begins the turn of `client` at Unix time `now_ms`; `None` if there is no such client.
    pub fn begin(&mut self, client: ClientId, now_ms: i64) -> Option<Batch<'_>> {
        self.begin_at_us(client, now_ms * 1000)
    }

    /// [`Engine::begin`] at a Unix time in µs, which MONITOR and TIME show.
    pub fn begin_at_us(&mut self, client: ClientId, now_us: i64) -> Option<Batch<'_>> {
        self.set_time(now_us);
        self.last_tick = (self.ticks)();
        if !self.scripts.is_busy() {
            self.take_orders_before(client);
        }
        let mut session = self.clients.take(client)?;
        session.active_ms = self.now_ms;
        self.current = Some((client, session.protocol));
        self.applying = session.class == Class::Master;
        self.no_touch = session.no_touch;
        self.tracker = session.tracking.clone();
        self.has_key_observers = self.watch.trackers > 0 || !self.watch.is_empty();
        Some(Batch {
            began: Beginning {
                tick: self.last_tick,
                commands: self.stats.commands,
                origin_us: now_us - (self.last_tick / 1000) as i64,
            },
            engine: self,
            session: Some(session),
            silent: false,
        })
    }

    /// The commands before may have been slow, and a lock that is set now must not be expired already.
    #[inline(always)]
    pub(super) fn keep_time(&mut self, began: &Beginning) {
        if self.last_tick.saturating_sub(began.tick) >= STALE_TIME_NS {
            self.set_time(began.origin_us + (self.last_tick / 1000) as i64);
        }
    }

    #[inline]
    fn set_time(&mut self, now_us: i64) {
        (self.now_ms, self.us_of_ms) = (now_us / 1000, now_us % 1000);
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        let stats = &mut self.engine.stats;
        stats.cycles.record(
            self.engine.last_tick.saturating_sub(self.began.tick),
            stats.commands.saturating_sub(self.began.commands),
        );
        self.engine.current = None;
        self.engine.applying = false;
        self.engine.no_touch = false;
        self.engine.has_key_observers = false;
        self.engine.tracker = None;
        self.engine.keyspace.forget_ahead();
        if let Some(session) = self.session.take() {
            self.engine.clients.put(session);
        }
    }
}

impl Batch<'_> {
    /// The session whose turn it is.
    pub fn session(&mut self) -> &mut Session {
        self.session.as_mut().expect("a batch holds its session until it is dropped")
    }

    /// The limit for what waits to be sent to the client.
    pub fn output_limit(&self) -> &OutputLimit {
        let session = self.session.as_ref().expect("a batch holds its session until it is dropped");
        session.output_limit(&self.engine.config.client_output_buffer_limit)
    }

    /// Whether the client may run commands.
    pub fn may_command(&mut self) -> bool {
        let session = self.session.as_ref().expect("a batch holds its session until it is dropped");
        self.engine.may_command(session)
    }

    /// The client sent an empty line: by it a replica that is loading shows that it lives.
    pub fn keep_alive(&mut self) {
        let now_ms = self.engine.monotonic_ms();
        if let Some(replica) = self.session().replica {
            self.engine.replication.feed.handle_newline(now_ms, replica);
        }
    }

    /// Executes one command and appends its reply, if CLIENT REPLY lets it have one.
    pub fn execute(&mut self, args: &[&[u8]], reply: &mut Reply) -> Executed {
        let session = self.session.as_mut().expect("a batch holds its session until it is dropped");
        let engine = &mut *self.engine;
        let start = reply.buf.len();
        reply.protocol = session.protocol;
        let began_ns = engine.last_tick;
        engine.keep_time(&self.began);
        engine.keyspace.set_running(args.get(1).copied());
        let executed = engine.process(session, args, reply);
        engine.keyspace.set_running(None);
        if executed == Executed::Paused {
            return executed;
        }
        engine.end_routed(session, args, reply.buf.len() - start, began_ns);
        // CLIENT REPLY SKIP itself has no reply; the next command has none either.
        self.silent = session.reply_mode != ReplyMode::On && !is_told_anyway(session, &reply.buf[start..]);
        if self.silent {
            reply.buf.truncate(start);
        }
        for hole in &mut engine.holes {
            hole.at = hole.at.min(reply.buf.len());
            session.in_wait |= matches!(hole.task, Task::Wait(_));
        }
        engine.append_own_pushes(start, reply);
        session.reply_mode = match session.reply_mode {
            ReplyMode::SkipNext => ReplyMode::Skip,
            ReplyMode::Skip => ReplyMode::On,
            other => other,
        };
        if !engine.dirty_watchers.is_empty() {
            engine.tell_watchers(session);
        }
        engine.no_touch = session.no_touch;
        engine.current = Some((session.id, session.protocol));
        if engine.has_key_observers {
            self.tell_of_keys(start, reply);
        }
        executed
    }

    /// Somebody waits for keys or caches them: sees to what the command that has run means to them. Its reply begins at `start`.
    fn tell_of_keys(&mut self, start: usize, reply: &mut Reply) {
        let silent = self.silent;
        let session = self.session.as_mut().expect("a batch holds its session until it is dropped");
        let engine = &mut *self.engine;
        match &mut session.wait {
            Some(wait) => wait.silent = silent,
            None => engine.end_caching(session),
        }
        engine.limit_cached_keys();
        engine.append_own_pushes(start, reply);
        session.tracking = engine.tracker.clone();
        if engine.watch.has_ready() && !engine.scripts.is_busy() {
            // Its session may be needed as well: what it watches may change.
            let id = session.id;
            engine.clients.put(self.session.take().expect("it was there"));
            // Where DEBUG SLEEP is to hold up everything, they are served when that is over.
            let frozen_ms = engine.holes.iter().map(|hole| hole.task.freezes_us() / 1000).sum::<u64>() as i64;
            engine.now_ms += frozen_ms;
            engine.serve_waiting();
            engine.now_ms -= frozen_ms;
            self.session = engine.clients.take(id);
        }
        engine.has_key_observers = engine.watch.trackers > 0 || !engine.watch.is_empty();
    }
}

impl Engine {
    #[inline(always)]
    fn process(&mut self, session: &mut Session, args: &[&[u8]], reply: &mut Reply) -> Executed {
        if session.tell_debugger(args) {
            return Executed::Done;
        }
        let command = match resolve(session, args) {
            Ok(command) => command,
            Err(_) if is_http(args[0]) => {
                self.end_http(session);
                return Executed::Done;
            }
            Err(error) => {
                session.last_command = None;
                self.refuse(session, None, error, reply);
                return Executed::Done;
            }
        };
        session.last_command = Some(command);
        if self.holds.any() && self.holds.hold_back(session, command, args) {
            session.blocked = true;
            return Executed::Paused;
        }
        let saw_keys = self.saw_keys;
        let allowed = match command.spec.accepts(args.len()) {
            true => self.gates(session, command, args),
            false => Err(error::wrong_arity(&command.full_name)),
        };
        if let Err(error) = allowed {
            if self.waits_for_debugger() {
                return Executed::Paused;
            }
            self.turn_away(session, command, error, reply);
            return Executed::Done;
        }
        if self.pauses.any() && self.held_back(session, command, args) {
            // It has seen nothing yet, so it needs no proof from the in-sync set.
            self.saw_keys = saw_keys;
            session.blocked = true;
            return Executed::Paused;
        }
        if session.tx.open && !runs_in_multi(command) {
            // EXEC would be judged by what it will never run.
            if !session.tx.aborted && !session.tx.dirty {
                session.tx.push(Queued::new(command, args));
            }
            reply.simple("QUEUED");
            return Executed::Done;
        }
        self.units_apart = command.has(Flags::TOUCHES_ARBITRARY_KEYS);
        let caller = if self.applying { Caller::Master } else { Caller::Client };
        let executed = self.call(session, command, args, reply, caller);
        self.units_apart = false;
        self.end_unit(session);
        executed
    }

    /// A gate has refused the command.
    pub(super) fn turn_away(
        &mut self,
        session: &mut Session,
        command: &'static Command,
        error: CommandError,
        reply: &mut Reply,
    ) {
        if !self.sends_away(session, &error) {
            self.refuse(session, Some(command), error, reply);
        }
    }

    /// The client speaks HTTP: nothing of what follows is a command.
    fn end_http(&mut self, session: &mut Session) {
        session.close_asap = true;
        let now_ms = self.monotonic_ms();
        if let Some(line) = self.http_warnings.line(&session.addr, now_ms) {
            self.output(Output::Log(line));
        }
    }

    /// Runs a command that has passed the gates.
    #[inline(always)]
    pub(super) fn call(
        &mut self,
        session: &mut Session,
        command: &'static Command,
        args: &[&[u8]],
        reply: &mut Reply,
        caller: Caller,
    ) -> Executed {
        let start = reply.buf.len();
        let holes = self.holes.len();
        let (commits, effects) = (self.commits, self.effects_seen);
        let mut cx = Cx { engine: self, session, command, in_exec: !caller.may_wait() };
        let result = (command.handler)(&mut cx, args, reply);
        debug_assert!(
            (self.commits > commits) == (self.effects_seen > effects),
            "{} made {} commits and {} effects",
            command.full_name,
            self.commits - commits,
            self.effects_seen - effects
        );
        if self.has_key_observers {
            if std::mem::take(&mut self.has_begun_to_wait) {
                // It is counted when it is answered, and shown to monitors once.
                if !self.is_serving {
                    self.feed_monitors(session, command, args);
                }
                return Executed::Waits;
            }
            self.note_keys(session, command, args, self.effects_seen > effects);
        }
        let failed = result.is_err() || reply.buf.get(start) == Some(&b'-') && self.holes.len() == holes;
        if failed {
            self.fail(result, start, holes, reply);
        }
        let mut spent = self.lap();
        if let Some(Hole { task: Task::Freeze { us }, .. }) = self.holes.get(holes..).and_then(<[Hole]>::last)
        {
            // DEBUG SLEEP takes its time when the handler is long through.
            spent += us * 1000;
        }
        self.count_calls(session, command, args, 1, spent);
        if !self.monitors.is_empty() && !self.is_serving {
            self.feed_monitors(session, command, args);
        }
        if failed {
            self.stats.by_command[command.index].failed += 1;
        }
        Executed::Done
    }

    /// The ns since the last command ended, or the batch began.
    #[inline(always)]
    pub(super) fn lap(&mut self) -> u64 {
        let tick = (self.ticks)();
        tick.saturating_sub(std::mem::replace(&mut self.last_tick, tick))
    }

    /// Counts calls of a command that took `ns` together. The slow log would show them as `args`.
    #[inline(always)]
    pub(super) fn count_calls(
        &mut self,
        session: &Session,
        command: &Command,
        args: &[&[u8]],
        calls: u64,
        ns: u64,
    ) {
        self.stats.commands += calls;
        let stats = &mut self.stats.by_command[command.index];
        stats.calls += calls;
        stats.ns += ns;
        if self.config.latency_tracking {
            stats.latency.record(ns / calls / 1000 * 1000, calls);
        }
        self.log_if_slow(session, command, args, ns / 1000);
    }

    /// Counts the error that a handler has written at `start`, or puts the one that it has returned in the place of all it wrote.
    #[cold]
    fn fail(&mut self, result: Handled, start: usize, holes: usize, reply: &mut Reply) {
        if let Err(error) = result {
            reply.buf.truncate(start);
            self.holes.truncate(holes);
            reply.error(&error.0);
        }
        if !std::mem::take(&mut self.scripts.error_is_counted) {
            self.stats.count_error(error_code(&reply.buf[start + 1..]));
        }
    }

    /// What a command pushed to its own client follows its reply, which begins at `start`, whatever became of that. Only what tells
    /// of keys that were evicted to make room for it comes before.
    #[inline(always)]
    pub(super) fn append_own_pushes(&mut self, start: usize, reply: &mut Reply) {
        if self.own_pushes.is_empty() {
            return;
        }
        let end = reply.buf.len();
        reply.buf.append(&mut self.own_pushes);
        let early = std::mem::take(&mut self.early_pushes);
        if early > 0 {
            reply.buf[start..end + early].rotate_right(early);
            self.holes.iter_mut().for_each(|hole| hole.at += early);
        }
    }

    /// Notes what a command means to those who cache keys or wait for them, beyond what its commits have told.
    fn note_keys(&mut self, session: &Session, command: &Command, args: &[&[u8]], has_changed: bool) {
        self.remember_keys(session, command, args);
        if has_changed && matches!(command.spec.name, "flushall" | "flushdb" | "swapdb") {
            self.invalidate_all();
            self.watch.make_all_ready();
        }
    }

    /// Ends the unit of effects of a command that ran by itself, or of a whole EXEC.
    #[inline]
    pub(super) fn end_unit(&mut self, session: &mut Session) {
        if self.effects.end_unit() > 0 {
            session.write_offset = self.effects.offset();
        }
    }

    /// Answers a command that does not get to run.
    pub(super) fn refuse(
        &mut self,
        session: &mut Session,
        command: Option<&'static Command>,
        error: CommandError,
        reply: &mut Reply,
    ) {
        if session.tx.open {
            session.tx.aborted = true;
        }
        if let Some(command) = command {
            self.stats.by_command[command.index].rejected += 1;
            if command.spec.name == "exec" {
                self.discard(session);
            }
            // A refused EXEC says that it ends its transaction. Clients of a cluster need their errors as they are.
            if command.spec.name == "exec" && !error.is_of_routing() {
                let text = format!("EXECABORT Transaction discarded because of: {}", error.0);
                self.stats.count_error("EXECABORT");
                return reply.error(&text);
            }
        }
        self.stats.count_error(error.code());
        reply.error(&error.0);
    }

    /// Marks the transactions of those whose watched keys changed.
    pub(super) fn tell_watchers(&mut self, own: &mut Session) {
        for id in std::mem::take(&mut self.dirty_watchers) {
            if id == own.id {
                own.tx.dirty = true;
            } else if let Some(session) = self.clients.get_mut(id) {
                session.tx.dirty = true;
            }
        }
    }
}

/// The row of the session's last command, if `name` calls it: a pipeline of one command looks it up once.
#[inline(always)]
fn repeated(session: &Session, name: &[u8]) -> Option<&'static Command> {
    session.last_command.filter(|last| {
        last.spec.subcommands.is_empty() && last.spec.parent.is_none() && COMMANDS.is_call_of(last, name)
    })
}

/// The command, not a subcommand, that a client calls by `name`.
#[inline(always)]
pub(super) fn called(session: &Session, name: &[u8]) -> Option<&'static Command> {
    repeated(session, name).or_else(|| COMMANDS.called(name))
}

/// The row that `args` call.
#[inline(always)]
fn resolve(session: &Session, args: &[&[u8]]) -> Result<&'static Command, CommandError> {
    if let Some(last) = repeated(session, args[0]) {
        return Ok(last);
    }
    if session.class == Class::Master { COMMANDS.resolve_of_master(args) } else { COMMANDS.resolve(args) }
}

/// The code of an encoded error, its marker left out: what stands before the first blank.
fn error_code(error: &[u8]) -> &str {
    let end = error.iter().position(|b| *b == b' ' || *b == b'\r').unwrap_or(error.len());
    std::str::from_utf8(&error[..end]).unwrap_or("ERR")
}

/// Commands that act on a transaction instead of being queued in it.
fn runs_in_multi(command: &Command) -> bool {
    matches!(command.full_name.as_str(), "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
}

/// Whether `reply` tells of a change of subscriptions: that is a push in either protocol, which CLIENT REPLY does not hold back.
fn is_told_anyway(session: &Session, reply: &[u8]) -> bool {
    matches!(reply.first(), Some(b'*' | b'>'))
        && session.last_command.is_some_and(|command| command.spec.name.ends_with("subscribe"))
}

#[cfg(test)]
mod tests {
    use crate::request::Output;
    use crate::testing::Harness;

    #[test]
    fn a_lock_behind_a_slow_command_gets_its_whole_time() {
        use std::sync::atomic::AtomicU64;
        use std::sync::atomic::Ordering::Relaxed;
        static NOW_NS: AtomicU64 = AtomicU64::new(0);
        let mut h = Harness::new();
        h.engine.ticks = || NOW_NS.load(Relaxed);
        let mut batch = h.engine.begin(h.client, h.now_ms).unwrap();
        let mut reply = super::Reply::new(batch.session().protocol);
        NOW_NS.store(1_400_000_000, Relaxed);
        batch.execute(&[b"PING"], &mut reply);
        batch.execute(&[b"SET", b"lock", b"me", b"PX", b"150"], &mut reply);
        drop(batch);
        h.now_ms += 1400;
        assert_eq!(h.run("PTTL lock"), ":150\r\n");
    }

    #[test]
    fn client_reply_off_leaves_what_is_told_of_subscriptions() {
        let mut h = Harness::new();
        h.run("CLIENT REPLY OFF");
        assert_eq!(h.run("SUBSCRIBE c"), "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
        assert_eq!(h.run("SUBSCRIBE"), "", "errors are replies");
        assert_eq!(h.run("UNSUBSCRIBE c"), "*3\r\n$11\r\nunsubscribe\r\n$1\r\nc\r\n:0\r\n");
        assert_eq!(h.run("PING"), "");
    }

    #[test]
    fn a_subcommand_named_reset_is_not_taken_for_the_command() {
        let mut h = Harness::new();
        h.run("MULTI");
        assert_eq!(h.run("SLOWLOG RESET"), "+QUEUED\r\n");
        h.run("DISCARD");
        h.run("SUBSCRIBE c");
        assert!(h.run("SLOWLOG RESET").starts_with("-ERR Can't execute 'slowlog|reset'"));
    }

    #[test]
    fn what_comes_behind_an_error_in_a_transaction_does_not_hide_it() {
        let mut h = Harness::new();
        h.run("MULTI");
        h.run("GET");
        assert_eq!(h.run("SET k v"), "+QUEUED\r\n");
        let other = h.connect();
        h.run_as(other, "CONFIG SET min-replicas-to-write 1");
        assert_eq!(h.run("EXEC"), "-EXECABORT Transaction discarded because of previous errors.\r\n");
    }

    #[test]
    fn a_transaction_whose_watched_key_has_changed_is_not_judged_by_its_commands() {
        let mut h = Harness::new();
        let other = h.connect();
        h.run("WATCH k");
        h.run_as(other, "SET k v");
        h.run("MULTI");
        assert_eq!(h.run("SET k w"), "+QUEUED\r\n");
        h.run_as(other, "CONFIG SET min-replicas-to-write 1");
        assert_eq!(h.run("EXEC"), "*-1\r\n");
    }

    #[test]
    fn exec_may_do_no_more_than_each_of_its_commands() {
        let mut h = Harness::new();
        h.run("REPLICAOF localhost 1");
        h.run("MULTI");
        h.run("GET k");
        h.run("CONFIG SET replica-serve-stale-data no");
        let other = h.connect();
        h.run_as(other, "CONFIG SET replica-serve-stale-data no");
        assert!(h.run("EXEC").starts_with("-EXECABORT Transaction discarded because of: MASTERDOWN "));
        h.run("MULTI");
        h.run("PUBLISH c m");
        assert_eq!(h.run("EXEC"), "*1\r\n:0\r\n");
    }

    #[test]
    fn a_request_of_http_ends_the_connection_before_its_body_is_read() {
        for first in ["POST / HTTP/1.1", "Host: localhost"] {
            let mut h = Harness::new();
            h.run("MULTI");
            assert_eq!(h.run(first), "");
            assert!(h.session().close_asap);
            assert!(
                matches!(&h.engine.take_outputs()[..], [Output::Log(line)] if line.contains("127.0.0.1:50001"))
            );
        }
    }
}
