//! Watches the requests of a deployment's masters with MONITOR, at a bounded cost to them.
//!
//! A server pays for each command that it shows. So each master has a budget of commands and bytes for a second. When that
//! is spent, the connection is closed, and a new one begins with the next second. A quiet server is watched throughout,
//! and a busy one in samples. INFO commandstats then tells the true rate, and which commands the samples have missed.
//!
//! A server keeps all lines that are not yet read, by default without a limit, and may evict keys for them. So the
//! connection is also closed when the lines arrive later and later, as over a slow network.

use std::collections::BTreeMap;
use std::io::{self, BufRead, ErrorKind, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use indicatif::{HumanCount, HumanDuration};
use parking_lot::Mutex;
use redoubt_admin::deployment::side::Side;
use redoubt_admin::link::info::Info;
use redoubt_admin::link::{Address, Link};
use redoubt_admin::pauses::Ticker;
use redoubt_admin::terminal::joined;
use redoubt_admin::transfer::joined_thread;
use redoubt_admin::{Result, error, interrupt, printable_error, span};
use redoubt_engine::commands::COMMANDS;
use redoubt_net::blocking::Connection;
use redoubt_wire::commands::spec::CommandSpec;
use redoubt_workload::monitor::{Window, time_of};
use redoubt_workload::observer::{Choice, Observed, Observer};
use redoubt_workload::recording::is_plain_name;

use crate::ctl::Ctl;
use crate::table::size;

/// The budget of one master for one [`PERIOD`].
const BUDGET_COMMANDS: usize = 5_000;
const BUDGET_BYTES: usize = 2 << 20;
const PERIOD: Duration = Duration::from_secs(1);
/// A pause is longer by a random time up to this, so that the samples do not keep step with an application's timer.
const JITTER_MS: u64 = 200;
/// A longer line is given up, and with it the connection.
const MOST_LINE_BYTES: usize = 16 << 20;
/// A long line is read in pieces of this size, so that the clock is looked at while it arrives.
const PIECE_BYTES: usize = 16 << 10;
/// The longest time between two looks at the clock and at Ctrl-C.
const TICK: Duration = Duration::from_millis(50);
const LONGEST: Duration = Duration::from_hours(24);

/// A deployment whose masters are known.
pub struct Watch<'a> {
    side: &'a Side,
    /// Each master, with its INFO from before the watch.
    masters: Vec<(Address, Info)>,
}

/// The outcome of a watch.
pub struct Watched {
    observer: Observer,
    /// The calls of each command since the masters started, and during the watch.
    calls_ever: BTreeMap<String, u64>,
    calls_meanwhile: BTreeMap<String, u64>,
    tally: Tally,
    seconds: f64,
    source: String,
}

/// How much the masters have shown.
#[derive(Default)]
struct Tally {
    lines: u64,
    /// The number of pauses, after a budget was spent or the lines came late.
    gaps: u64,
    /// The lines that were too long, or had an unknown form.
    unread: u64,
}

/// All that the threads of a watch share.
struct Shared {
    state: Mutex<(Observer, Tally)>,
    is_over: AtomicBool,
}

/// Tells from the times in the lines whether the server queues them faster than they are read.
#[derive(Default)]
struct Lag {
    /// The least difference between our clock and the server's.
    least_secs: Option<f64>,
    /// The time since which all lines have come more than a [`PERIOD`] late.
    late_since: Option<Duration>,
}

impl Lag {
    /// Notes a line that is being read at `now`. Returns whether the lines have been late for a whole [`PERIOD`], which a
    /// short stall of this program does not bring about.
    fn is_lasting(&mut self, line: &[u8], now: Duration) -> bool {
        let Some(shown_secs) = time_of(line) else { return false };
        let secs = now.as_secs_f64() - shown_secs;
        let least_secs = self.least_secs.map_or(secs, |least| least.min(secs));
        self.least_secs = Some(least_secs);
        self.late_since = (secs - least_secs > PERIOD.as_secs_f64()).then(|| self.late_since.unwrap_or(now));
        self.late_since.is_some_and(|since| now - since > PERIOD)
    }
}

/// Reads the length of a watch.
pub fn time(word: &str) -> Result<Duration> {
    let time =
        span::with_unit(word).map(Duration::from_millis).filter(|time| (TICK..=LONGEST).contains(time));
    time.ok_or_else(|| "write a number with ms, s, m or h, from 50ms to 24h".into())
}

fn lookup(words: &[&[u8]]) -> Option<&'static CommandSpec> {
    Some(COMMANDS.resolve(words).ok()?.spec)
}

impl<'a> Watch<'a> {
    pub fn prepare(side: &'a Side) -> Result<Watch<'a>> {
        let mut masters = Vec::new();
        for master in side.masters()?.all {
            let info = statistics(&side.connect(&master.address)?)?;
            masters.push((master.address, info));
        }
        if masters.is_empty() {
            return Err(error!("No master of {} has slots. Run `redoubtctl cluster check`.", side.name));
        }
        Ok(Watch { side, masters })
    }

    /// Fails if the address was that of a replica, which gets none of its master's reads.
    pub fn demand_masters(&self) -> Result {
        let Some((address, info)) = self.masters.iter().find(|(_, info)| !info.is_master()) else {
            return Ok(());
        };
        Err(printable_error!(
            "{address} is a replica, and does not see its master's reads. Name the master{}, or a Sentinel.",
            joined(info.master().map(|master| format!(", which is {master}")), "")
        ))
    }

    /// The line that says what a watch of this length does.
    pub fn announcement(&self, time: Duration) -> String {
        let time = if time < PERIOD { format!("{time:?}") } else { HumanDuration(time).to_string() };
        format!(
            ">>> Watching {} with MONITOR for {time}, up to {} commands or {} a second",
            joined(self.masters.iter().map(|(address, _)| address), ", "),
            HumanCount(BUDGET_COMMANDS as u64),
            size(BUDGET_BYTES as u64)
        )
    }

    /// The outcome for a deployment that cannot be watched: it has only the statistics.
    pub fn without_monitor(&self) -> Watched {
        let mut calls_ever = BTreeMap::<String, u64>::new();
        for (name, calls) in self.masters.iter().flat_map(|(_, info)| &info.calls) {
            *calls_ever.entry(name.clone()).or_default() += calls;
        }
        let (observer, source) =
            (Observer::new(lookup, Box::new(|_, _| true)), source_of(&self.masters[0].1));
        let (calls_meanwhile, tally, seconds) = Default::default();
        Watched { observer, calls_ever, calls_meanwhile, tally, seconds, source }
    }

    /// Watches the requests for the keys of `choice`. In a careful section, a signal ends the watch early.
    pub fn run(&self, ctl: &Ctl, time: Duration, choice: Choice) -> Result<Watched> {
        let state = Mutex::new((Observer::new(lookup, choice), Tally::default()));
        let (shared, side) = (&Shared { state, is_over: false.into() }, self.side);
        let start = Instant::now();
        let seconds = std::thread::scope(|scope| {
            let threads = Vec::from_iter(
                self.masters.iter().map(|(address, _)| scope.spawn(move || shared.follow(side, address))),
            );
            let (bar, mut ticker) = (ctl.out.progress(time.as_secs(), "s"), Ticker::new());
            // A thread ends by itself only with an error.
            while start.elapsed() < time
                && !threads.iter().any(|it| it.is_finished())
                && interrupt::check().is_ok()
            {
                std::thread::sleep(TICK.min(time.saturating_sub(start.elapsed())));
                bar.set_position(start.elapsed().as_secs());
                if bar.is_hidden() && ticker.is_due() {
                    let (requests, secs) = (shared.state.lock().0.requests(), start.elapsed().as_secs());
                    ctl.out.say(format_args!("Watched {} requests in {secs} s.", HumanCount(requests)));
                }
            }
            shared.is_over.store(true, Ordering::SeqCst);
            let seconds = start.elapsed().as_secs_f64();
            threads.into_iter().map(joined_thread).fold(Ok(()), Result::and).map(|()| seconds)
        })?;
        let mut watched = Watched { seconds, ..self.without_monitor() };
        std::mem::swap(&mut watched.observer, &mut shared.state.lock().0);
        watched.tally = std::mem::take(&mut shared.state.lock().1);
        for (address, before) in &self.masters {
            let after = statistics(&side.connect(address)?)?;
            if (&after.run_id, after.role) != (&before.run_id, before.role) {
                return Err(error!(
                    "Node {address} has restarted or changed its role meanwhile. Run this again."
                ));
            }
            for (name, calls) in after.calls {
                let more = calls.saturating_sub(before.calls.get(&name).copied().unwrap_or(0));
                *watched.calls_ever.entry(name.clone()).or_default() += more;
                *watched.calls_meanwhile.entry(name).or_default() += more;
            }
        }
        if let unread @ 1.. = watched.tally.unread {
            let limit = size(MOST_LINE_BYTES as u64);
            ctl.out.warn(format!(
                "{unread} commands were not checked, since they were above {limit} or unreadable."
            ));
        }
        Ok(watched)
    }
}

impl Watched {
    /// The requests that the applications have sent during the watch.
    pub fn of_this_time(self) -> Observed {
        let is_whole = self.tally.gaps + self.tally.unread == 0;
        let unwatched = if is_whole { BTreeMap::new() } else { self.calls_meanwhile.clone() };
        let all = self.calls_meanwhile.values().sum::<u64>().max(self.tally.lines).max(1);
        let share = if is_whole { 1.0 } else { self.tally.lines.max(1) as f64 / all as f64 };
        let mut observed = self.observer.finish(&self.calls_ever, &unwatched);
        let recording = &mut observed.recording;
        (recording.source, recording.seconds) = (self.source, self.seconds);
        recording.watched_percent = 100.0 * share;
        recording.per_second = recording.requests as f64 / share / self.seconds;
        observed
    }

    /// The requests of the watch, and the commands that the masters have run before it and that it has not seen.
    pub fn since_the_start(self) -> Observed {
        self.observer.finish(&self.calls_ever, &self.calls_ever)
    }
}

impl Shared {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    /// Watches one master until the watch is over.
    fn follow(&self, side: &Side, address: &Address) -> Result {
        loop {
            let (link, mut window, mut lines) = (side.connect(address)?, Window::default(), Vec::new());
            link.call("MONITOR").map_err(|why| why.advise("Watching needs the command MONITOR."))?;
            let spent = link.with_stream(|stream| self.read(stream, &mut window, &mut lines))?;
            // The server's cost ends here, before the last lines are looked at.
            drop(link);
            self.take(&mut window, &mut lines);
            window.close(&mut self.state.lock().0);
            let Some(until) = spent else { return Ok(()) };
            self.state.lock().1.gaps += 1;
            let until = until + Duration::from_millis(rand::random_range(0..JITTER_MS));
            while Instant::now() < until && !self.is_over() {
                std::thread::sleep(TICK);
            }
            if self.is_over() {
                return Ok(());
            }
        }
    }

    /// Reads until the watch is over, or until lines have to be left out. In that case it returns when to go on.
    fn read(
        &self,
        stream: &mut Connection,
        window: &mut Window,
        lines: &mut Vec<Vec<u8>>,
    ) -> io::Result<Option<Instant>> {
        stream.set_timeouts(TICK, TICK)?;
        let (mut period, mut bytes, mut line) = (Instant::now(), 0, Vec::new());
        let (start, mut lag, mut over_since) = (period, Lag::default(), None);
        while over_since.is_none_or(|since: Instant| since.elapsed() < PERIOD) {
            if over_since.is_none() && self.is_over() {
                // The reply comes after the lines that are still on their way. It is the first that has no time.
                stream.send(&["PING"])?;
                over_since = Some(Instant::now());
            }
            let read = stream.take(PIECE_BYTES as u64).read_until(b'\n', &mut line);
            if lag.is_lasting(&line, start.elapsed()) {
                return Ok(Some(Instant::now() + PERIOD));
            }
            match read {
                Ok(_) if over_since.is_some() && line.get(1).is_some_and(|byte| !byte.is_ascii_digit()) => {
                    return Ok(None);
                }
                Ok(_) if line.ends_with(b"\n") => {
                    bytes += line.len();
                    lines.push(std::mem::take(&mut line));
                }
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(_) if line.len() < MOST_LINE_BYTES => {}
                Ok(_) => {
                    bytes += line.len();
                    self.state.lock().1.unread += 1;
                }
                Err(error) if error.kind() == ErrorKind::TimedOut => {}
                Err(error) => return Err(error),
            }
            if lines.len() >= BUDGET_COMMANDS || bytes >= BUDGET_BYTES {
                // A long line uses up the budget of several periods.
                return Ok(Some(period + PERIOD.mul_f64((bytes as f64 / BUDGET_BYTES as f64).max(1.0))));
            }
            if period.elapsed() >= PERIOD {
                (period, bytes) = (Instant::now(), 0);
                self.take(window, lines);
            }
        }
        // The last lines have not arrived in time.
        Ok(Some(Instant::now()))
    }

    fn take(&self, window: &mut Window, lines: &mut Vec<Vec<u8>>) {
        let (observer, tally) = &mut *self.state.lock();
        for line in lines.drain(..) {
            tally.lines += 1;
            tally.unread += u64::from(!window.feed(&line, observer));
        }
    }
}

/// A server's INFO, with the counts of its commands.
fn statistics(link: &Link) -> Result<Info> {
    Ok(Info { calls: link.info("INFO commandstats")?.calls, ..link.info("INFO")? })
}

/// The server's program and version.
fn source_of(info: &Info) -> String {
    let programs = [
        ("Redoubt", &info.redoubt_version),
        ("Valkey", &info.valkey_version),
        ("Redis", &info.redis_version),
    ];
    let named = programs
        .iter()
        .find(|(_, version)| !version.is_empty())
        .map(|(name, version)| format!("{name} {version}"));
    named.filter(|name| is_plain_name(name)).unwrap_or_else(|| "The server".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The index of the first line at which the lag lasts. Each has the seconds at which it was shown and read.
    fn lasts_at(lines: &[(u64, u64)]) -> Option<usize> {
        let mut lag = Lag::default();
        lines.iter().position(|(shown, read)| {
            let line = format!("+{}.000000 [0 lua] \"GET\" \"a", 1_700_000_000 + shown);
            lag.is_lasting(line.as_bytes(), Duration::from_secs(*read))
        })
    }

    #[test]
    fn a_queue_that_grows_is_a_lasting_lag_and_a_stall_is_none() {
        assert_eq!(lasts_at(&[(0, 0), (1, 2), (2, 4), (3, 6)]), Some(3));
        assert_eq!(lasts_at(&[(0, 0), (1, 9), (2, 9), (20, 20), (21, 30), (30, 30)]), None);
    }
}
