//! The command logs: the last commands that were slow, had a large request, or got a large reply.
//!
//! SLOWLOG shows the log of slow commands, and COMMANDLOG all three.

use std::collections::VecDeque;
use std::sync::Arc;

use redoubt_history::{Event, STALL_MS};

use super::commands::Command;
use super::commands::spec::Flags;
use super::config::Config;
use super::latency_monitor::LatencyEvent;
use super::session::Session;
use super::{Engine, redact};

/// The maximum number of arguments logged for a command; if it has more, the last one logged says how many.
const ARGS: usize = 32;
/// The maximum number of bytes logged for one argument.
const ARG_BYTES: usize = 128;

/// The maximum number of bytes that RESP puts around one argument, or in front of a request.
const MOST_FRAMING: usize = 16;

/// The quantity that a command log measures.
#[derive(Clone, Copy, Debug)]
pub enum Measure {
    /// The time of the execution, in µs.
    Duration,
    /// The size of the request in RESP, in bytes.
    Request,
    /// The size of the reply, in bytes.
    Reply,
}

impl Measure {
    const ALL: [Measure; 3] = [Measure::Duration, Measure::Request, Measure::Reply];

    /// The log's threshold, and its maximum number of entries. A negative threshold becomes one that nothing reaches.
    #[inline(always)]
    fn limits(self, config: &Config) -> (u64, usize) {
        let (threshold, len) = match self {
            Measure::Duration => (config.slowlog_log_slower_than_us, config.slowlog_max_len),
            Measure::Request => (config.large_request_bytes, config.large_request_max_len),
            Measure::Reply => (config.large_reply_bytes, config.large_reply_max_len),
        };
        (threshold as u64, len as usize)
    }
}

/// A logged command.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The entry's id, which keeps growing as long as the process lives.
    pub id: u64,
    /// Unix time of the command, in seconds.
    pub time_secs: i64,
    /// The measured quantity, in µs or bytes.
    pub value: u64,
    /// The command, shortened and without secrets.
    pub args: Vec<Vec<u8>>,
    /// The client's address.
    pub addr: Arc<str>,
    /// The client's name.
    pub name: Arc<[u8]>,
}

/// One log for each [`Measure`].
#[derive(Debug, Default)]
pub struct CommandLogs([Log; 3]);

#[derive(Debug, Default)]
struct Log {
    /// The log's entries, the latest first.
    entries: VecDeque<Entry>,
    next_id: u64,
}

impl CommandLogs {
    /// The entries of a log, the latest first.
    pub fn entries(&self, measure: Measure) -> impl ExactSizeIterator<Item = &Entry> {
        self.0[measure as usize].entries.iter()
    }

    /// Removes all entries of a log; ids keep counting.
    pub fn reset(&mut self, measure: Measure) {
        self.0[measure as usize].entries.clear();
    }

    /// Keeps no more entries than the directives allow.
    pub fn trim(&mut self, config: &Config) {
        for measure in Measure::ALL {
            self.0[measure as usize].entries.truncate(measure.limits(config).1);
        }
    }
}

/// The size of a command in RESP, in bytes.
pub(crate) fn request_bytes(args: &[&[u8]]) -> usize {
    let header = |number: usize| itoa::Buffer::new().format(number).len() + 3;
    header(args.len()) + args.iter().map(|arg| header(arg.len()) + arg.len() + 2).sum::<usize>()
}

/// A command's arguments, shortened for a log.
fn shortened(args: &[&[u8]]) -> Vec<Vec<u8>> {
    let whole = if args.len() > ARGS { ARGS - 1 } else { args.len() };
    let mut kept: Vec<Vec<u8>> = args[..whole]
        .iter()
        .map(|arg| match arg.split_at_checked(ARG_BYTES) {
            Some((head, rest)) if !rest.is_empty() => {
                [head, format!("... ({} more bytes)", rest.len()).as_bytes()].concat()
            }
            _ => arg.to_vec(),
        })
        .collect();
    if whole < args.len() {
        kept.push(format!("... ({} more arguments)", args.len() - whole).into_bytes());
    }
    kept
}

impl Engine {
    /// Enters a command that took `us` µs into the logs whose thresholds it reaches, and into the latency monitor.
    #[inline(always)]
    pub(super) fn log_command(
        &mut self,
        session: &Session,
        command: &Command,
        args: &[&[u8]],
        us: u64,
        reply_bytes: usize,
    ) {
        // An upper bound of the request's size is cheaper than the size, and rules out nearly all commands.
        let most_request_bytes = args.iter().fold(MOST_FRAMING, |sum, arg| sum + arg.len() + MOST_FRAMING);
        let reaches = |measure: Measure, value: u64| value >= measure.limits(&self.settings.config).0;
        if reaches(Measure::Duration, us)
            || reaches(Measure::Request, most_request_bytes as u64)
            || reaches(Measure::Reply, reply_bytes as u64)
            || self.is_latency(us / 1000)
            || us >= STALL_MS * 1000
        {
            self.add_to_logs(session, command, args, us, reply_bytes);
        }
    }

    #[cold]
    fn add_to_logs(
        &mut self,
        session: &Session,
        command: &Command,
        args: &[&[u8]],
        us: u64,
        reply_bytes: usize,
    ) {
        // A transaction is named only if none of its commands is.
        if us >= STALL_MS * 1000 && (command.spec.name != "exec" || self.figures.slow_command.is_none()) {
            let (command, client) =
                (command.full_name.to_uppercase().replace('|', " "), session.addr.to_string());
            self.figures.slow_command = Some(Event::SlowCommand { command, client, duration_ms: us / 1000 });
        }
        let event = if command.has(Flags::FAST) { LatencyEvent::FastCommand } else { LatencyEvent::Command };
        self.sample_latency(event, us / 1000);
        if command.has(Flags::SKIP_SLOWLOG) {
            return;
        }
        for (measure, value) in
            Measure::ALL.into_iter().zip([us, request_bytes(args) as u64, reply_bytes as u64])
        {
            let (threshold, len) = measure.limits(&self.settings.config);
            if value < threshold {
                continue;
            }
            let log = &mut self.figures.command_logs.0[measure as usize];
            log.entries.push_front(Entry {
                id: log.next_id,
                time_secs: self.running.now_ms / 1000,
                value,
                args: shortened(&redact::shown(command, args)),
                addr: session.addr.clone(),
                name: session.name.clone(),
            });
            log.next_id += 1;
            log.entries.truncate(len);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_commands_are_shortened() {
        let long = vec![b'x'; 130];
        let mut args: Vec<&[u8]> = vec![b"SADD"; 33];
        args[1] = &long;
        let kept = shortened(&args);
        assert_eq!(kept.len(), 32);
        assert_eq!(kept[1], [&long[..128], b"... (2 more bytes)"].concat());
        assert_eq!(kept[31], b"... (2 more arguments)");
        assert_eq!(shortened(&args[..32]).len(), 32);
        assert_eq!(shortened(&[&long[..128]])[0].len(), 128);
    }
}
