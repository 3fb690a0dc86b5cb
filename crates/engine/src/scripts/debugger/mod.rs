//! SCRIPT DEBUG SYNC: a script that stops at its lines and takes its client's debugger commands ("orders"), as
//! `redis-cli --ldb-sync-mode` sends them.
//!
//! The client's connection has to go on reading, so another thread runs the script, in a session of its own. A script that has
//! stopped is a busy one (`busy.rs`): it lends the engine out, other clients wait or are answered BUSY, and what its own client sends is put
//! into the [`Inbox`]. Each order is answered with an array of lines. The last answer ends with `<endsession>`; the script's result
//! follows it, and the connection is closed.

mod orders;

use std::collections::{BTreeSet, VecDeque};

use redoubt_wire::resp::reply::{Protocol, Reply};

use super::host::Host;
use super::library::Natives;
use super::lua::{Raise, Stack};
use super::run::Run;
use super::vm::SCRIPT_SOURCE;
use crate::Engine;
use crate::execute::Executed;
use crate::request::Output;
use crate::session::{ClientId, Session};

/// The maximum number of debugger commands that a client may queue before it is closed.
const MOST_ORDERS: usize = 64;
/// The maximum number of output lines between two stops; the last ones are kept.
const MOST_LINES: usize = 10_000;
/// The timeout for the next debugger command, in ns; after it the script runs to its end.
const IDLE_TIMEOUT_NS: u64 = 600_000_000_000;
const LOOK_EVERY_US: u64 = 2000;

/// `redis.debug` and `redis.breakpoint`. They do nothing without the debugger.
pub(super) const NATIVES: Natives = &[("debug", orders::show_arguments), ("breakpoint", stop_at_next_line)];

type Words = Vec<Vec<u8>>;
/// Sends bytes to the client at once.
pub type Sender = Box<dyn Fn(&[u8]) + Send>;

/// The requests that a client has sent since SCRIPT DEBUG SYNC: its EVAL, and then its debugger commands.
#[derive(Debug, Default)]
pub struct Inbox {
    /// The client has sent its EVAL.
    pub(crate) has_begun: bool,
    waiting: VecDeque<Words>,
}

impl Session {
    /// Queues a request for the debugger, if the session is being debugged.
    #[inline]
    pub(crate) fn tell_debugger(&mut self, args: &[&[u8]]) -> bool {
        let Some(inbox) = self.debugger.as_mut().filter(|inbox| inbox.has_begun) else { return false };
        inbox.waiting.push_back(args.iter().map(|arg| arg.to_vec()).collect());
        self.close_asap |= inbox.waiting.len() > MOST_ORDERS;
        true
    }
}

/// The debugger of the running script.
pub(super) struct Debugger {
    client: ClientId,
    send: Sender,
    source: Vec<String>,
    /// The script's current line, counted from 1.
    line: usize,
    breakpoints: BTreeSet<usize>,
    /// The reason why the script will stop at the next line, if it will.
    stops_next: Option<&'static str>,
    /// The length to which printed values are truncated; 0 for no limit.
    max_len: usize,
    unsent: VecDeque<String>,
}

impl std::fmt::Debug for Debugger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the debugger of client {}", self.client)
    }
}

impl Debugger {
    fn say(&mut self, line: impl AsRef<str>) {
        if self.unsent.len() == MOST_LINES {
            self.unsent.pop_front();
        }
        self.unsent.push_back(line.as_ref().replace(['\r', '\n'], " "));
    }

    fn answer(&mut self) {
        let mut reply = Reply::new(Protocol::Resp2);
        reply.array(self.unsent.len());
        self.unsent.drain(..).for_each(|line| reply.simple(&line));
        (self.send)(&reply.buf);
    }

    /// Runs debugger commands until one lets the script continue.
    fn stop(&mut self, lua: &mut Stack<'_>, host: &mut Host<'_>, why: &str) -> Result<(), Raise> {
        self.say(format!("* Stopped at {}, stop reason = {why}", self.line));
        self.list(self.line..=self.line);
        loop {
            self.answer();
            let Some(order) = host.job.run()?.next_order(self.client) else {
                self.breakpoints.clear();
                return host.check();
            };
            if self.obey(lua, host, &order)? {
                return Ok(());
            }
            lua.truncate(lua.args());
        }
    }
}

impl Engine {
    /// Whether a command waits instead of being refused with BUSY. The debugger lends the engine out before
    /// `busy-reply-threshold` is reached.
    pub(crate) fn waits_for_debugger(&self) -> bool {
        let threshold_ms = self.settings.config.busy_reply_threshold_ms;
        self.scripts.busy.as_ref().is_some_and(|busy| threshold_ms == 0 || busy.duration_ms < threshold_ms)
    }

    /// Runs the EVAL in a client's inbox under the debugger, and closes the client. Takes as long as the client likes.
    pub fn debug_script(&mut self, client: ClientId, now_ms: i64, send: Sender) {
        let id = self.clients.sessions.next_id();
        let Some(own) = self.clients.sessions.get_mut(client) else { return };
        let Some(call) = own.debugger.as_mut().and_then(|inbox| inbox.waiting.pop_front()) else { return };
        let mut session = Session::new(id, &own.addr, own.laddr.clone(), -1, own.user().clone(), now_ms);
        (session.db, session.protocol, session.authenticated) = (own.db, own.protocol, true);
        self.clients.sessions.put(Box::new(session));
        self.scripts.debugger = Some(Box::new(Debugger {
            client,
            send,
            source: String::from_utf8_lossy(&call[1]).trim_end().lines().map(String::from).collect(),
            line: 0,
            breakpoints: BTreeSet::new(),
            stops_next: Some("step over"),
            max_len: 256,
            unsent: VecDeque::new(),
        }));
        let mut reply = Reply::new(Protocol::Resp2);
        let args: Vec<&[u8]> = call.iter().map(Vec::as_slice).collect();
        if self.begin(id, now_ms).map(|mut batch| batch.execute(&args, &mut reply)) != Some(Executed::Done) {
            reply.error("ERR The script can't be debugged while writes are paused. Try again later.");
        }
        self.disconnect(id);
        if let Some(mut debugger) = self.scripts.debugger.take() {
            debugger.say("<endsession>");
            debugger.answer();
        }
        self.output(Output::Push { client, bytes: reply.buf });
        self.output(Output::Close { client, after_reply: true });
    }
}

impl Run<'_> {
    /// Waits for a debugger command. Returns none if the client is gone or silent, or the script was killed.
    fn next_order(&mut self, client: ClientId) -> Option<Words> {
        let end_ns = (self.engine.driver.ticks)() + IDLE_TIMEOUT_NS;
        while !self.is_killed && self.engine.running.last_tick < end_ns {
            if let Some(order) =
                self.engine.clients.sessions.get_mut(client)?.debugger.as_mut()?.waiting.pop_front()
            {
                return Some(order);
            }
            self.engine.scripts.outside.as_ref()?.sleep(LOOK_EVERY_US);
            self.lend();
        }
        None
    }

    /// Shows a command that the script has called to a client that steps through it.
    #[inline]
    pub(super) fn show_to_debugger(&mut self, words: &[&[u8]], reply: &Reply) {
        if let Some(debugger) = &mut self.engine.scripts.debugger
            && debugger.stops_next.is_some()
        {
            debugger.show_command(words, reply);
        }
    }
}

/// The debugger's hook for each new line of Lua code.
pub(super) fn on_line(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    let Some((_, _, Some(line))) = lua.caller(0).filter(|(_, source, _)| source == SCRIPT_SOURCE) else {
        return Ok(0);
    };
    // Take the debugger out, so that Lua code which it runs itself does not stop at this hook.
    let Some(mut debugger) = host.job.run()?.engine.scripts.debugger.take() else { return Ok(0) };
    debugger.line = line;
    let why = debugger.breakpoints.contains(&line).then_some("break point").or(debugger.stops_next.take());
    let result = why.map_or(Ok(()), |why| debugger.stop(lua, host, why));
    host.job.run()?.engine.scripts.debugger = Some(debugger);
    result.map(|()| 0)
}

fn stop_at_next_line(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    let Some(debugger) = &mut host.job.run()?.engine.scripts.debugger else { return lua.return_bool(false) };
    debugger.stops_next = Some("redis.breakpoint() called");
    lua.return_bool(true)
}
