//! A series: commands of a streak that each add one element to the same key, or take one from it, as a bulk load or a queue has them.
//!
//! A series happens at one instant. So it passes the gates once, opens the object once, and reads the clock once. Every command keeps its
//! own reply, event and unit of effects. Each counts with an equal share of the time, and the slow log shows a slow series as the one
//! command that does the same.

use redoubt_values::bytes::same;
use redoubt_values::memory::LOOK_AHEAD;
use redoubt_wire::commands::spec::CommandSpec;
use redoubt_wire::resp::pipeline::Request;
use redoubt_wire::resp::reply::Reply;

use crate::Engine;
use crate::commands::{Command, Cx, lists, sets};
use crate::config::KeyspaceEvents;
use crate::session::Session;

/// Most commands of a series.
const MOST_COMMANDS: usize = LOOK_AHEAD;
/// A longer element ends a series: its own time is worth knowing.
const MOST_ELEMENT_BYTES: usize = 4096;
/// Who asks the slow log for shorter times than this gets the time of each command.
const LEAST_SLOW_US: u64 = 1000;

/// How a command runs as a series.
#[derive(Clone, Copy, Debug)]
pub struct Series {
    /// Opens the value at a key, and takes the steps. If it takes none, the first command runs by itself and opens the value again.
    handler: Handler,
    /// The class of its event, which has the command's name.
    class: KeyspaceEvents,
    /// Whether the command has an element behind its key.
    has_element: bool,
}

type Handler = fn(&mut Cx<'_>, &[u8], &mut Steps<'_>) -> Option<()>;

impl Series {
    /// That of a command, if it has one.
    pub fn of(spec: &CommandSpec) -> Option<Series> {
        let (handler, class, has_element): (Handler, _, _) = match spec.name {
            "lpush" => (lists::lpush_series, KeyspaceEvents::LIST, true),
            "rpush" => (lists::rpush_series, KeyspaceEvents::LIST, true),
            "lpop" => (lists::lpop_series, KeyspaceEvents::LIST, false),
            "rpop" => (lists::rpop_series, KeyspaceEvents::LIST, false),
            "sadd" => (sets::sadd_series, KeyspaceEvents::SET, true),
            _ => return None,
        };
        Some(Series { handler, class, has_element })
    }

    /// How many arguments each command has, with its name and its key.
    fn arity(self) -> usize {
        2 + usize::from(self.has_element)
    }
}

/// The commands of a series, and how far they have come.
#[derive(Debug)]
pub struct Steps<'a> {
    /// The last argument of each.
    elements: &'a [&'a [u8]],
    reply: &'a mut Reply,
    /// No further command runs once the replies are so long.
    full: usize,
    /// So many commands have run.
    count: usize,
    /// Whether each has changed the value.
    changed: [bool; MOST_COMMANDS],
}

impl Steps<'_> {
    /// Calls `step` with the element of each command, but of `most` at most. It writes the reply, and says whether the value has changed.
    #[inline(always)]
    pub fn take(&mut self, most: usize, mut step: impl FnMut(&[u8], &mut Reply) -> bool) {
        for (element, changed) in self.elements.iter().zip(&mut self.changed).take(most) {
            *changed = step(element, self.reply);
            self.count += 1;
            if self.reply.buf.len() >= self.full {
                break;
            }
        }
    }
}

impl Engine {
    /// Executes `first`, which has passed the gates, and as many of `later` as make a series with it, until the replies are `full` bytes
    /// long. Returns how many commands have run. If none has, `first` is still to be executed.
    #[inline(never)]
    pub(super) fn call_series<'a>(
        &mut self,
        session: &mut Session,
        command: &'static Command,
        first: &[&'a [u8]],
        later: impl Iterator<Item = Request<'a>>,
        reply: &mut Reply,
        full: usize,
    ) -> usize {
        let Some(series) = command.series.filter(|series| series.arity() == first.len()) else { return 0 };
        let (name, key, last) = (first[0], first[1], first.len() - 1);
        if first[last].len() > MOST_ELEMENT_BYTES || !self.allows_series(session) {
            return 0;
        }
        let (mut args, mut len) = ([first[last]; 2 + MOST_COMMANDS], 3);
        (args[0], args[1]) = (name, key);
        for (place, request) in args[3..].iter_mut().zip(later) {
            let has = |at, arg| request.arg(at).is_some_and(|own| same(own, arg));
            let is_alike = request.args().len() == first.len() && has(1, key) && has(0, name);
            match request.arg(last) {
                Some(element) if is_alike && element.len() <= MOST_ELEMENT_BYTES => {
                    (*place, len) = (element, len + 1)
                }
                _ => break,
            }
        }
        let elements @ [_, _, ..] = &args[2..len] else { return 0 };
        let mut steps = Steps { elements, reply, full, count: 0, changed: [false; MOST_COMMANDS] };
        (series.handler)(&mut Cx { engine: self, session, command, in_exec: false }, key, &mut steps);
        let count = steps.count;
        if count == 0 {
            return 0;
        }
        for (element, _) in elements.iter().zip(&steps.changed).filter(|(_, changed)| **changed) {
            self.commit(session.db, key, series.class, command.spec.name);
            self.effect(session.db, &[name, key, element][..first.len()]);
            self.end_unit(session);
        }
        self.keyspace.pass_ahead(count - 1);
        let mut digits = itoa::Buffer::new();
        let as_one = if series.has_element {
            &args[..2 + count]
        } else {
            &[name, key, digits.format(count).as_bytes()]
        };
        let spent = self.lap();
        self.count_calls(session, command, as_one, count as u64, spent);
        count
    }

    /// Whether nobody needs the commands one by one: no monitor, no limit of memory, no count of accesses or of a slot's use, no
    /// ASKING, which serves one command, and no slow log of short times.
    #[inline(always)]
    fn allows_series(&self, session: &Session) -> bool {
        self.monitors.is_empty()
            && self.config.maxmemory == 0
            && !self.lfu()
            && !self.config.cluster_slot_stats_enabled
            && !session.asking
            // A negative threshold becomes one that nothing reaches.
            && self.config.slowlog_log_slower_than_us as u64 >= LEAST_SLOW_US
    }
}
