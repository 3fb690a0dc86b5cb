//! A Sentinel's process and machine: it drives the state machine, writes its state to a disk that
//! takes its time, crashes, at the very points where it writes if need be, and starts again from
//! what the disk holds.
//!
//! The model of redis-sentinel writes synchronously: until the write is done it does nothing else, and sends nothing
//! that follows the write.

use std::collections::{BTreeMap, VecDeque};

use rand::RngExt;
use redoubt_planted::Planted;
use redoubt_sentinel::core::config::Config;
use redoubt_sentinel::core::configuration::WRITE_PATIENCE_MS;
use redoubt_sentinel::core::link::ConnId;
use redoubt_sentinel::core::model::Addr;
use redoubt_sentinel::core::timers::Ms;
use redoubt_sentinel::core::{ClientId, Input, Output, StateLine};
use redoubt_wire::resp::value::Value;

use super::brain::Brain;
use super::net::{Command, ConnKey, Message, Way};
use super::node::{Life, NODE_PORT};
use super::plan::{Flaw, Kind};
use super::time::{Clock, MS, Us};
use super::world::{Event, World};

/// The port of every Sentinel.
pub const SENTINEL_PORT: u16 = 26379;

/// The bit that marks the ids of the test's own clients, as opposed to simulated connections.
pub(super) const EXTERNAL: u64 = 1 << 63;

/// A simulated Sentinel with its process and machine.
#[derive(Debug)]
pub struct Sentinel {
    /// The implementation that this Sentinel runs.
    pub kind: Kind,
    /// The state machine, while the process lives.
    pub brain: Option<Brain>,
    /// The state of the Sentinel's process.
    pub life: Life,
    /// The number of times the Sentinel was started.
    pub lives: u32,
    /// The contents of the Sentinel's file.
    pub disk: Vec<StateLine>,
    /// The Sentinel's clock.
    pub clock: Clock,
    /// The time of the Sentinel's next timer.
    pub wake: Us,
    /// The id in the Sentinel's file.
    pub id: String,
    /// The Sentinel's outgoing connections.
    pub(super) conns: BTreeMap<ConnId, ConnKey>,
    /// The inputs that wait until the Sentinel runs.
    inbox: VecDeque<Input>,
    writing: Option<(u64, Vec<StateLine>)>,
    /// Since when, on its own clock, the Sentinel has been waiting for its disk without a break.
    busy_since: Option<Ms>,
    /// The write under way has met a disk that hangs.
    is_stuck: bool,
    draining: bool,
    /// The maximum duration of a disk write, overriding the plan's.
    pub slow_disk: Option<Us>,
    /// The exact duration of a disk write, overriding both.
    pub sync_takes: Option<Us>,
    /// Whether disk writes do not end, until [`World::cure_disk`].
    pub disk_hangs: bool,
    /// Whether disk writes fail.
    pub bad_disk: bool,
    /// A crash planned for a coming disk write.
    pub fuse: Option<Fuse>,
    /// The number of disk writes begun, across restarts.
    pub writes: u32,
}

/// A crash at the point where a Sentinel writes its state.
#[derive(Clone, Copy, Debug)]
pub struct Fuse {
    /// The number of writes that succeed before the crash.
    pub after: u32,
    /// Whether the write at which the Sentinel crashes reaches the disk.
    pub written: bool,
}

impl Sentinel {
    pub(super) fn new(kind: Kind, clock: Clock) -> Self {
        Sentinel {
            kind,
            brain: None,
            life: Life::Dead,
            lives: 0,
            disk: Vec::new(),
            clock,
            wake: Us::MAX,
            id: String::new(),
            conns: BTreeMap::new(),
            inbox: VecDeque::new(),
            writing: None,
            busy_since: None,
            is_stuck: false,
            draining: false,
            slow_disk: None,
            sync_takes: None,
            disk_hangs: false,
            bad_disk: false,
            fuse: None,
            writes: 0,
        }
    }

    /// Whether the Sentinel is handling inputs.
    pub fn runs(&self) -> bool {
        self.life == Life::Running && !self.blocked()
    }

    /// Whether this is a redis-sentinel that is writing its file, and so does nothing else.
    fn blocked(&self) -> bool {
        self.kind == Kind::Classic && self.writing.is_some()
    }
}

impl World {
    /// Starts a Sentinel from what is on its disk.
    pub fn start_sentinel(&mut self, s: usize) {
        let lines: Vec<String> = match self.sentinels[s].disk.as_slice() {
            [] => self.first_config(s),
            disk => disk.iter().map(|l| l.text.clone()).collect(),
        };
        let words = |l: &String| l.split(' ').skip(1).map(str::to_string).collect::<Vec<_>>();
        let directives: Vec<((), Vec<String>)> =
            lines.iter().filter(|l| l.starts_with("sentinel ")).map(|l| ((), words(l))).collect();
        let mut config = Config::new(|_| true);
        if let Err(errors) = config.load(&directives) {
            return self
                .violated(super::checks::Rule::Sound, format!("a file that cannot be read: {errors:?}"));
        }
        config.globals.port = SENTINEL_PORT;
        config.globals.loglevel = "notice".into();
        if self.plan.line.is_some() {
            config.globals.site = super::plan::site(self.plan.site_of(s));
        }
        if let Some(Flaw::Sentinel(mistake)) = self.plan.planted.get() {
            config.planted = Planted::new(Some(mistake));
        }
        let resolved = self.resolved_at_start(&config);
        let seed = self.rng.random();
        let sentinel = &mut self.sentinels[s];
        sentinel.lives += 1;
        sentinel.life = Life::Running;
        let now = sentinel.clock.read_ms(self.now);
        let brain = Brain::start(sentinel.kind, config, &self.plan, resolved, seed, now);
        sentinel.id = brain.id().to_string();
        sentinel.brain = Some(brain);
        self.check_restart(s);
        self.trace(|w| format!("{} starts as {}", w.sentinel_name(s), &w.sentinels[s].id[..8]));
        self.drain(s);
        if self.sentinels[s].kind == Kind::Redoubt {
            self.set_periods(s);
        }
    }

    /// The configuration of a Sentinel that has never run.
    pub(super) fn first_config(&self, s: usize) -> Vec<String> {
        let plan = &self.plan;
        let mut lines = vec![format!("sentinel myid {}", self.sentinels[s].id)];
        if plan.hostnames {
            lines.push("sentinel resolve-hostnames yes".to_string());
            lines.push("sentinel announce-hostnames yes".to_string());
        }
        if plan.strict_trust {
            lines.push("sentinel strict-trust yes".to_string());
            lines.push(format!("sentinel trust-secret {:032}", plan.seed));
        }
        for m in 0..plan.masters {
            let host = self.node_host_name(m * (plan.replicas + 1));
            lines.push(format!("sentinel monitor m{m} {host} {NODE_PORT} {}", plan.quorum));
            lines.push(format!("sentinel down-after-milliseconds m{m} {}", plan.down_after_ms));
            lines.push(format!("sentinel failover-timeout m{m} {}", plan.failover_timeout_ms));
            lines.push(format!("sentinel parallel-syncs m{m} {}", plan.parallel_syncs));
            // Without a set, only a stated limit for refusals has an effect.
            if self.sentinels[s].kind == Kind::Redoubt
                && (plan.insync.is_some() || plan.down_on_refused_ms > 0)
            {
                let recovers = if plan.recovers { "yes" } else { "no" };
                lines.push(format!("sentinel down-on-refused m{m} {}", plan.down_on_refused_ms));
                lines.push(format!("sentinel down-on-silent-host m{m} {}", plan.down_on_silent_host_ms));
                lines.push(format!("sentinel recover-after-power-cut m{m} {recovers}"));
            }
            if plan.introduced {
                let replicas = m * (plan.replicas + 1) + 1..(m + 1) * (plan.replicas + 1);
                let known = |n| format!("sentinel known-replica m{m} {} {NODE_PORT}", self.node_host_name(n));
                lines.extend(replicas.map(known));
                for peer in (0..self.sentinels.len()).filter(|peer| *peer != s) {
                    let (ip, id) = (self.sentinel_ip(peer), &self.sentinels[peer].id);
                    lines.push(format!("sentinel known-sentinel m{m} {ip} {SENTINEL_PORT} {id}"));
                }
            }
        }
        lines
    }

    /// The addresses of the configured host names, which the real program looks up before it starts.
    fn resolved_at_start(&self, config: &Config) -> BTreeMap<String, String> {
        let mut resolved = BTreeMap::new();
        for master in &config.masters {
            for host in std::iter::once(&master.host).chain(master.replicas.iter().map(|r| &r.0)) {
                if let Some(n) = self.node_at(host).filter(|_| self.plan.hostnames) {
                    resolved.insert(host.clone(), self.node_ip(n));
                }
            }
        }
        resolved
    }

    /// Sets the plan's timer periods with SENTINEL DEBUG, since no configuration file keeps them.
    fn set_periods(&mut self, s: usize) {
        let mut timers = self.plan.timers.clone();
        let mut words = vec!["SENTINEL".to_string(), "DEBUG".to_string()];
        for (name, period) in timers.knobs() {
            words.extend([name.to_string(), period.to_string()]);
        }
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        self.command(s, &words);
    }

    /// Crashes a Sentinel. A disk write under way may or may not have reached the disk.
    pub fn crash_sentinel(&mut self, s: usize) {
        if let Some((_, lines)) = self.sentinels[s].writing.take()
            && self.rng.random()
            && !self.sentinels[s].bad_disk
        {
            self.written(s, lines);
        }
        self.end_sentinel(s);
    }

    /// Crashes a Sentinel and resets its file, so that its next start finds its initial configuration.
    pub fn lose_file(&mut self, s: usize) {
        self.trace(|w| format!("{} loses its file", w.sentinel_name(s)));
        self.end_sentinel(s);
        self.sentinels[s].disk.clear();
        self.check_unsaved(s);
    }

    fn end_sentinel(&mut self, s: usize) {
        self.trace(|w| format!("{} dies", w.sentinel_name(s)));
        let local = self.sentinels[s].clock.read_ms(self.now);
        if self.sentinels[s].busy_since.take().is_some_and(|since| local >= since + WRITE_PATIENCE_MS) {
            // A write that hangs counts as failed: the Sentinel has announced what its disk may lack.
            self.check_unsaved(s);
        }
        let sentinel = &mut self.sentinels[s];
        sentinel.brain = None;
        sentinel.life = Life::Dead;
        sentinel.inbox.clear();
        sentinel.writing = None;
        sentinel.wake = Us::MAX;
        sentinel.fuse = None;
        for key in sentinel.conns.values().copied().collect::<Vec<_>>() {
            self.close_client(key);
        }
        self.drop_all_servers(s);
    }

    /// Stops a Sentinel's process, as SIGSTOP does.
    pub fn stop_sentinel(&mut self, s: usize) {
        if self.sentinels[s].life == Life::Running {
            self.trace(|w| format!("{} is stopped", w.sentinel_name(s)));
            self.sentinels[s].life = Life::Stopped;
            self.sentinels[s].wake = Us::MAX;
        }
    }

    /// Resumes a Sentinel's process, as SIGCONT does.
    pub fn continue_sentinel(&mut self, s: usize) {
        if self.sentinels[s].life == Life::Stopped {
            self.trace(|w| format!("{} goes on", w.sentinel_name(s)));
            self.sentinels[s].life = Life::Running;
            self.catch_up(s);
        }
    }

    /// Makes a Sentinel's clock jump by `by_ms`.
    pub fn jump_clock(&mut self, s: usize, by_ms: i64) {
        self.trace(|w| format!("the clock of {} jumps by {by_ms} ms", w.sentinel_name(s)));
        let now = self.now;
        self.sentinels[s].clock.jump(now, by_ms * MS as i64);
        self.checks.clock_jumped_at = now;
        self.set_wake(s);
    }

    /// Handles all inputs that arrived while the Sentinel did not run, before any timer fires.
    fn catch_up(&mut self, s: usize) {
        self.drain(s);
        while self.sentinels[s].runs()
            && let Some(input) = self.sentinels[s].inbox.pop_front()
        {
            self.input(s, input);
        }
        self.receive_arrived(s);
        self.set_wake(s);
    }

    /// Passes an input to a Sentinel, now or when it runs again.
    pub(super) fn input(&mut self, s: usize, input: Input) {
        let now = self.now;
        let sentinel = &mut self.sentinels[s];
        if !sentinel.runs() {
            if sentinel.life != Life::Dead {
                sentinel.inbox.push_back(input);
            }
            return;
        }
        let local = sentinel.clock.read_ms(now);
        if let Some(brain) = sentinel.brain.as_mut() {
            brain.handle(local, input);
            self.drain(s);
        }
    }

    /// Runs a Sentinel's timers that are due.
    pub(super) fn wake(&mut self, s: usize) {
        let now = self.now;
        let sentinel = &mut self.sentinels[s];
        let local = sentinel.clock.read_ms(now);
        if let Some(brain) = sentinel.brain.as_mut() {
            brain.handle_timeout(local);
            self.drain(s);
        }
    }

    fn set_wake(&mut self, s: usize) {
        let now = self.now;
        let sentinel = &mut self.sentinels[s];
        let due = sentinel.brain.as_ref().filter(|_| sentinel.runs()).map(Brain::poll_timeout);
        sentinel.wake = due.map_or(Us::MAX, |due| sentinel.clock.when_ms(due, now));
    }

    /// Carries out a Sentinel's outputs. A reply unblocks its client's next command, of which there may be many; the
    /// same loop carries out their outputs.
    pub(super) fn drain(&mut self, s: usize) {
        if std::mem::replace(&mut self.sentinels[s].draining, true) {
            return;
        }
        while !self.sentinels[s].blocked()
            && let Some(output) = self.sentinels[s].brain.as_mut().and_then(Brain::poll_output)
        {
            match output {
                Output::Connect { conn, addr } => self.connect(s, conn, &addr),
                Output::Close { conn } => {
                    if let Some(key) = self.sentinels[s].conns.get(&conn).copied() {
                        self.close_client(key);
                    }
                }
                Output::Send { conn, commands } => self.send(s, conn, commands),
                Output::WatchHost { conn, waited_ms, limit_ms } => {
                    if let Some(key) = self.sentinels[s].conns.get(&conn).copied() {
                        self.watch_host(key, limit_ms.saturating_sub(waited_ms));
                    }
                }
                Output::Reply { client, bytes } => self.reply(s, client, &bytes),
                Output::HoldVote { client } => self.hold_vote(s, client),
                Output::ReleaseVote { client, bytes } => self.release_vote(s, client, &bytes),
                Output::Publish { channel, message } => self.published(s, &channel, message),
                Output::Persist { seq, lines } => self.persist(s, seq, lines),
                Output::Resolve { host } => self.look_up(s, host),
                Output::Exit { .. } => self.crash_sentinel(s),
                Output::Log { text, .. } => {
                    if self.verbose {
                        self.trace(|w| format!("{} logs: {text}", w.sentinel_name(s)));
                    }
                }
                Output::Record(event) => self.check_ending(s, &event),
                Output::SetLogLevel { .. }
                | Output::ShowHistory { .. }
                | Output::RunScript { .. }
                | Output::KillScript { .. }
                | Output::PersistScripts { .. } => {}
            }
        }
        self.sentinels[s].draining = false;
        self.set_wake(s);
    }

    fn connect(&mut self, s: usize, conn: ConnId, addr: &Addr) {
        match self.host_at(&addr.ip) {
            Some(to) => self.connect_to(s, conn, to),
            None => self.fail_to_connect(s, conn),
        }
    }

    /// Starts a name lookup, which takes time and may fail.
    fn look_up(&mut self, s: usize, host: String) {
        let at = self.now + self.rng.random_range(0..=self.plan.lookup);
        let node = self.node_at(&host).filter(|_| !self.rng.random_ratio(1, 50));
        let event = Event::LookedUp { sentinel: s, life: self.sentinels[s].lives, host, node };
        self.queue.push(at, event);
    }

    fn send(&mut self, s: usize, conn: ConnId, commands: Vec<Command>) {
        let Some(key) = self.sentinels[s].conns.get(&conn).copied() else { return };
        let Some(to) = self.conns.get(key).map(|c| c.to) else { return };
        self.check_sent(s, to, &commands);
        self.transmit(key, Way::Out, Message::Commands(commands));
    }

    /// Passes a message to a Sentinel that arrived on a connection which it made.
    pub(super) fn hand_in(&mut self, key: ConnKey, message: Message) {
        let Some((s, id, to)) = self.conns.get(key).map(|c| (c.sentinel, c.id, c.to)) else { return };
        let input = match message {
            Message::Connected => Input::Connected { conn: id, local_ip: Some(self.sentinel_ip(s)) },
            Message::Reply(value) => Input::Reply { conn: id, value },
            Message::Answer(m, value) => {
                self.check_answer(s, m, to, &value);
                Input::Reply { conn: id, value }
            }
            Message::Refused => {
                self.free(key);
                Input::Refused { conn: id }
            }
            Message::End => {
                self.free(key);
                Input::Disconnected { conn: id, reason: "ended".to_string() }
            }
            Message::Commands(_) => return,
        };
        self.input(s, input);
    }

    fn persist(&mut self, s: usize, seq: u64, lines: Vec<StateLine>) {
        let sentinel = &mut self.sentinels[s];
        sentinel.writes += 1;
        if sentinel.kind == Kind::Redoubt {
            sentinel.busy_since.get_or_insert(sentinel.clock.read_ms(self.now));
        }
        if let Some(fuse) = sentinel.fuse.as_mut() {
            if fuse.after == 0 {
                if fuse.written {
                    self.written(s, lines);
                }
                return self.end_sentinel(s);
            }
            fuse.after -= 1;
        }
        let most = self.sentinels[s].slow_disk.unwrap_or(self.plan.write);
        let at = self.now
            + self.sentinels[s].sync_takes.unwrap_or_else(|| self.rng.random_range(most / 10..=most));
        self.sentinels[s].writing = Some((seq, lines));
        let life = self.sentinels[s].lives;
        if !self.sentinels[s].disk_hangs {
            self.queue.push(at, Event::Written { sentinel: s, life });
        }
        self.sentinels[s].is_stuck = self.sentinels[s].disk_hangs;
    }

    /// Ends all trouble with a Sentinel's disk.
    pub fn cure_disk(&mut self, s: usize) {
        let sentinel = &mut self.sentinels[s];
        (sentinel.slow_disk, sentinel.sync_takes, sentinel.bad_disk, sentinel.disk_hangs) =
            (None, None, false, false);
        if std::mem::take(&mut sentinel.is_stuck) {
            self.write_ends(s);
        }
    }

    /// Completes a Sentinel's disk write.
    pub(super) fn write_ends(&mut self, s: usize) {
        let Some((seq, lines)) = self.sentinels[s].writing.take() else { return };
        let result = if self.sentinels[s].bad_disk {
            self.check_unsaved(s);
            Err("No space left on device".to_string())
        } else {
            self.written(s, lines);
            Ok(())
        };
        match self.sentinels[s].kind {
            Kind::Redoubt => self.input(s, Input::Persisted { seq, result }),
            Kind::Classic if self.sentinels[s].life == Life::Running => self.catch_up(s),
            Kind::Classic => {}
        }
        let sentinel = &mut self.sentinels[s];
        // A Sentinel that is stopped learns of the write's end only later.
        sentinel.busy_since.take_if(|_| sentinel.writing.is_none() && sentinel.life == Life::Running);
    }

    fn written(&mut self, s: usize, lines: Vec<StateLine>) {
        self.check_written(s, &lines);
        self.check_record(&lines);
        self.sentinels[s].disk = lines;
    }

    /// Sends a command as a client without waiting. Returns the number under which the reply will be stored.
    pub fn command(&mut self, s: usize, words: &[&str]) -> u64 {
        self.clients += 1;
        let client = EXTERNAL | self.clients;
        let argv = words.iter().map(|w| w.as_bytes().to_vec()).collect();
        self.input(s, Input::Command { client: ClientId(client), argv, protocol: self.protocol });
        if words.contains(&"ACCEPT-LOSS")
            && self.replies.get(&client).is_none_or(|reply| reply.error_text().is_none())
        {
            self.records.allowed = Some(redoubt_simnode::Exception::AcceptedLoss);
        }
        client
    }

    /// Sends a command as a client, lets as much time pass as the reply needs, and returns it.
    ///
    /// # Panics
    /// Panics if there is no reply within a second.
    pub fn ask(&mut self, s: usize, words: &[&str]) -> Value {
        let client = self.command(s, words);
        self.run_until(1000 * MS, |w| w.replies.contains_key(&client));
        self.replies.remove(&client).expect("a reply within a second")
    }
}
