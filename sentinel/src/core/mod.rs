//! Sentinel without sockets, clocks or files: every rule and every timer.
//!
//! A driver feeds it what happened ([`Core::handle`]) and the passing of time
//! ([`Core::handle_timeout`], due at [`Core::poll_timeout`]), and carries out what comes out of
//! [`Core::poll_output`]. `now` is milliseconds of a monotonic clock. Randomness comes from a seeded
//! generator, so that the same inputs give the same outputs and a simulator can run many of these
//! on virtual time.
//!
//! It acts on the event that makes an action due. Redis's Sentinel checks everything every 52 to 100 ms and takes one
//! step each time; here every reply is followed at once by all the steps that it permits, for the master it concerns. A
//! deadline per master covers what only time makes due.
//!
//! What others may rely on must be on disk before they hear of it: an epoch and a vote leave only
//! after the write that holds them is confirmed (see `persist`).

pub mod config;
pub mod info;
pub mod insync;
pub mod link;
pub mod mistakes;
pub mod model;
pub mod options;
pub mod timers;
pub mod value;

mod agents;
mod commands;
pub mod configuration;
mod consent;
mod coordinated;
mod cut_off;
mod declared;
mod down;
mod election;
mod events;
mod failover;
mod failover_pause;
mod forget;
mod hello;
mod history;
mod introductions;
mod invariants;
mod links;
mod monitor;
mod names;
mod orders;
mod overtaken;
mod persist;
mod planned;
mod refusals;
mod registry;
mod scripts;
mod selection;
mod sick;
mod silent_host;
mod status;
mod stranded;
mod strangers;
mod supervision;
mod switch;
mod tilt;
mod trust;
mod twin;
mod vip;
mod vouch;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

pub use agents::HostFigures;
pub use commands::{MasterFigures, SENTINEL};
use config::{Config, Globals};
pub use declared::RawSettings;
pub use events::{Level, format_directive};
use link::{Channel, ConnId, Link, LinkKey};
use model::{Addr, Master, MasterId, Role, Target};
pub use persist::{SLOWEST_WRITE_MS, StateLine};
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_wire::resp::reply::Protocol;
pub use scripts::{JobId, ScriptCall, ScriptEnd, ScriptKind};
use timers::{Due, HEARTBEAT_MS, Ms, Timers};
use value::Value;

/// The id that the driver gives a client connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u64);

/// An event that the driver passes to the state machine.
#[derive(Debug)]
pub enum Input {
    /// The other end of a connection has shown a verified certificate with one of the names of
    /// `tls-expected-peer-name`. [`Input::Connected`] follows.
    Certified {
        /// The attempt's id.
        conn: ConnId,
    },
    /// A client has shown a verified certificate with one of the names of `tls-expected-peer-name`.
    ClientCertified {
        /// The client that gets the reply.
        client: ClientId,
    },
    /// A client's connection has ended.
    ClientGone {
        /// The client that gets the reply.
        client: ClientId,
    },
    /// A connection requested with [`Output::Connect`] is established.
    Connected {
        /// The attempt's id.
        conn: ConnId,
        /// Our end's IP address.
        local_ip: Option<String>,
    },
    /// A connection could not be made for another reason than [`Input::Refused`], or ended.
    Disconnected {
        /// The id of the attempt or connection.
        conn: ConnId,
        /// The reason for the failure, for the log.
        reason: String,
    },
    /// A connection could not be made because the host refused it: the host is up, but nothing listens on the port.
    Refused {
        /// The attempt's id.
        conn: ConnId,
    },
    /// The host that [`Output::WatchHost`] is about has been silent for the limit, or answers again after that.
    Host {
        /// The connection to the host.
        conn: ConnId,
        /// Whether the silence has reached the limit, or has ended.
        is_silent: bool,
    },
    /// A reply or push arrived.
    Reply {
        /// The connection to send on.
        conn: ConnId,
        /// The reply or push.
        value: Value,
    },
    /// A client sent SENTINEL, PUBLISH or ROLE. Exactly one [`Output::Reply`], [`Output::ShowHistory`] or
    /// [`Output::HoldVote`] answers it, perhaps later: the driver hands over the client's next command only then.
    Command {
        /// The client that gets the reply.
        client: ClientId,
        /// The command and its arguments.
        argv: Vec<Vec<u8>>,
        /// The protocol of the reply.
        protocol: Protocol,
    },
    /// A script has started.
    ScriptStarted {
        /// The id of the script's job.
        job: JobId,
        /// The script's process id.
        pid: u32,
    },
    /// A script ended.
    ScriptEnded {
        /// The id of the script's job.
        job: JobId,
        /// The way the script ended.
        end: ScriptEnd,
    },
    /// A disk write of the queue of scripts has ended.
    ScriptsPersisted {
        /// The error's text if the write failed.
        result: Result<(), String>,
    },
    /// A disk write of the Sentinel's state has ended.
    Persisted {
        /// The number given with [`Output::Persist`].
        seq: u64,
        /// The error's text if the write failed.
        result: Result<(), String>,
    },
    /// A host name was looked up.
    Resolved {
        /// The host name to look up.
        host: String,
        /// The name's address, if it has one.
        ip: Option<String>,
    },
}

/// An action that the state machine asks the driver to carry out.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// Open a connection; the driver answers with `Connected` or `Disconnected`.
    Connect {
        /// The id of the attempt and of the resulting connection.
        conn: ConnId,
        /// The IP and port to connect to.
        addr: Addr,
    },
    /// Close a connection. No input from it may be passed in afterwards.
    Close {
        /// The connection to send on.
        conn: ConnId,
    },
    /// Send commands, in one write.
    Send {
        /// The connection to send on.
        conn: ConnId,
        /// The commands with their arguments.
        commands: Vec<Vec<Vec<u8>>>,
    },
    /// Watch whether the kernel at the other end still answers, unless that is under way. If it does not, say so with
    /// [`Input::Host`].
    WatchHost {
        /// The connection to the host.
        conn: ConnId,
        /// The time for which a reply has been awaited. It counts towards the limit.
        waited_ms: Ms,
        /// The silence that leads to a verdict.
        limit_ms: Ms,
    },
    /// Answer a client.
    Reply {
        /// The client that gets the reply.
        client: ClientId,
        /// The encoded reply.
        bytes: Vec<u8>,
    },
    /// The answer to a client is a vote that waits for the disk. Go on with the client's commands, so that their votes
    /// share a write, and keep their replies behind this one.
    HoldVote {
        /// The client that has asked for the vote.
        client: ClientId,
    },
    /// Send the oldest vote that is held for a client.
    ReleaseVote {
        /// The client that gets the vote.
        client: ClientId,
        /// The encoded reply.
        bytes: Vec<u8>,
    },
    /// Hand an event to the subscribers among our clients.
    Publish {
        /// The event's name, which is the channel.
        channel: String,
        /// The event's text.
        message: String,
    },
    /// Write a line of the log.
    Log {
        /// The line's log level.
        level: Level,
        /// The text of the log line.
        text: String,
    },
    /// Add an event to the history.
    Record(redoubt_history::Event),
    /// Answer a client with the history.
    ShowHistory {
        /// The client that gets the reply.
        client: ClientId,
        /// The protocol of the reply.
        protocol: Protocol,
    },
    /// Change the level of the log.
    SetLogLevel {
        /// The new log level: debug, verbose, notice, warning or nothing.
        level: String,
    },
    /// Run a script; answer with `ScriptStarted` and `ScriptEnded`.
    RunScript {
        /// The id of the script's job.
        job: JobId,
        /// The master that the script call is about.
        master: String,
        /// The script's path and arguments.
        argv: Vec<String>,
        /// The variables to add to the script's environment.
        env: Vec<(String, String)>,
    },
    /// Kill a script and all that it started. The driver still reports the script's end.
    KillScript {
        /// The id of the script's job.
        job: JobId,
    },
    /// Write the pending script calls to disk, replacing the previous calls; answer with `ScriptsPersisted`. Only one
    /// such write is under way at a time.
    PersistScripts {
        /// One line for each call, as [`ScriptCall::parse`] reads it.
        lines: Vec<String>,
    },
    /// Write the state to disk; answer with `Persisted`. Only one such write is under way at a time.
    Persist {
        /// The number of this write.
        seq: u64,
        /// The directives that hold the state.
        lines: Vec<StateLine>,
    },
    /// Look up a host name; answer with `Resolved`, however long it takes.
    Resolve {
        /// The host name to look up.
        host: String,
    },
    /// End the process with this code at once.
    Exit {
        /// The exit code.
        code: i32,
    },
}

/// A Sentinel's state machine. See the module documentation.
#[derive(Debug)]
pub struct Core {
    id: String,
    epoch: u64,
    epoch_moved_at: Ms,
    globals: Globals,
    timers: Timers,
    masters: Vec<Master>,
    links: BTreeMap<LinkKey, Link>,
    conns: BTreeMap<ConnId, (LinkKey, Channel)>,
    out: VecDeque<Output>,
    rng: Xoshiro256PlusPlus,
    persist: persist::Persist,
    scripts: scripts::Scripts,
    tilt: tilt::Tilt,
    /// The time of day minus the monotonic clock, modulo 2^64.
    unix_ahead_ms: u64,
    names: names::Names,
    vips_told: vip::Told,
    twins: twin::Twins,
    trust: trust::Trust,
    /// When we last logged a hello that names an unknown master.
    doubted_at: Option<Ms>,
    introductions: introductions::Introductions,
    crash_after_election: bool,
    crash_after_promotion: bool,
    executable: fn(&str) -> bool,
    planted: mistakes::Planted,
    next_id: u64,
}

impl Core {
    /// A Sentinel that watches what `config` names. `resolved` holds the addresses of the host
    /// names in it; `seed` seeds the generator that makes ids and pauses.
    pub fn new(config: Config, resolved: BTreeMap<String, String>, seed: u64, now: Ms) -> Core {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let fresh_id: String =
            (0..40).map(|_| char::from_digit(rng.random_range(0..16), 16).unwrap_or('0')).collect();
        let is_new = config.globals.my_id.is_none();
        let mut core = Core {
            id: config.globals.my_id.clone().unwrap_or(fresh_id),
            epoch: config.globals.current_epoch,
            epoch_moved_at: now,
            globals: config.globals,
            timers: Timers::default(),
            masters: Vec::new(),
            links: BTreeMap::new(),
            conns: BTreeMap::new(),
            out: VecDeque::new(),
            rng,
            persist: persist::Persist::default(),
            scripts: scripts::Scripts::default(),
            tilt: tilt::Tilt::new(now),
            unix_ahead_ms: 0,
            names: names::Names::new(resolved),
            vips_told: vip::Told::default(),
            twins: twin::Twins::default(),
            trust: trust::Trust::new(seed),
            doubted_at: None,
            introductions: introductions::Introductions::default(),
            crash_after_election: false,
            crash_after_promotion: false,
            executable: config.executable,
            planted: config.planted,
            next_id: 0,
        };
        core.log(Level::Notice, format!("Sentinel ID is {}", core.id));
        for entry in config.masters {
            core.load_master(entry, now);
        }
        core.drop_virtual(now);
        if !config.scripts.is_empty() {
            core.take_over_scripts(config.scripts, now);
        }
        if is_new {
            core.save();
        }
        core.finish(now);
        core
    }

    /// Handles an input, and does everything that it makes due.
    pub fn handle(&mut self, now: Ms, input: Input) {
        self.note_time(now);
        if let Some(at) = self.introductions.concerned_by(&input) {
            self.continue_introduction(at, input, now);
            return self.finish(now);
        }
        match input {
            Input::Certified { conn } => _ = self.trust.certified.insert(conn),
            Input::ClientCertified { client } => {
                _ = self.trust.clients.insert(client, trust::Proof::Certificate)
            }
            Input::ClientGone { client } => {
                self.trust.clients.remove(&client);
                self.persist.forget_votes_for(client);
            }
            Input::Connected { conn, local_ip } => self.connected(conn, local_ip, now),
            Input::Disconnected { conn, reason } => self.disconnected(conn, &reason, now),
            Input::Refused { conn } => self.refused(conn, now),
            Input::Host { conn, is_silent } => self.host_judged(conn, is_silent, now),
            Input::Reply { conn, value } => self.reply(conn, value, now),
            Input::Command { client, argv, protocol } => self.command(client, argv, protocol, now),
            Input::ScriptStarted { job, pid } => self.script_started(job, pid),
            Input::ScriptEnded { job, end } => self.script_ended(job, end, now),
            Input::ScriptsPersisted { result } => self.queue_written(result, now),
            Input::Persisted { seq, result } => self.persisted(seq, result, now),
            Input::Resolved { host, ip } => self.resolved(&host, ip, now),
        }
        self.finish(now);
    }

    /// Runs the timers that are due. Pending input is passed in before this is called, so that an answer that has
    /// arrived is never taken for missing.
    pub fn handle_timeout(&mut self, now: Ms) {
        self.note_time(now);
        self.leave_tilt(now);
        self.end_introductions(now);
        for m in 0..self.masters.len() {
            let Some(master) = self.masters.get(m) else { break };
            if master.due <= now {
                self.evaluate(master.id, now);
            } else if master.instances_due <= now {
                self.evaluate_instances(m, now);
            }
        }
        self.finish(now);
    }

    /// The next output for the driver to carry out.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.out.pop_front()
    }

    /// When to call [`Core::handle_timeout`] at the latest.
    pub fn poll_timeout(&self) -> Ms {
        let masters = self.masters.iter().map(|m| m.due.min(m.instances_due)).min().unwrap_or(Ms::MAX);
        let own = self.scripts.due().min(self.persist.due()).min(self.tilt.due(&self.timers));
        let queue = if self.persist.is_writing() { Ms::MAX } else { self.scripts.write_due() };
        masters.min(own).min(queue).min(self.introductions.due()).min(self.tilt.last_look + HEARTBEAT_MS)
    }

    /// This Sentinel's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The epoch in which this Sentinel is a candidate for a master, or leads its failover.
    pub fn failover_epoch(&self, master: &str) -> Option<u64> {
        Some(self.masters[self.index_by_name(master)?].failover.as_ref()?.epoch)
    }

    /// The password that clients need (ours as well, toward other Sentinels).
    pub fn requirepass(&self) -> Option<&str> {
        self.globals.requirepass.as_deref()
    }

    /// The user whose password logs in without a name.
    pub fn password_only_user(&self) -> Option<&str> {
        self.globals.password_only_user.as_deref()
    }

    /// The user whose rights a client has before it logs in.
    pub fn anonymous_user(&self) -> Option<&str> {
        self.globals.anonymous_user.as_deref()
    }

    /// Runs after every input: starts the scripts that can start, and the writes that are due.
    fn finish(&mut self, now: Ms) {
        self.finish_farewells(now);
        self.run_scripts(now);
        self.write_state(now);
        self.write_queue(now);
    }

    /// Does everything that is due for one master, and notes when the next thing will be.
    fn evaluate(&mut self, id: MasterId, now: Ms) {
        let Some(m) = self.index(id) else { return };
        let before = (self.masters[m].failover_state(), self.masters[m].o_down_since);
        let mut due = Due::never();
        self.announce_if_overdue(m, now, &mut due);
        self.watch_listed(m, now, &mut due);
        for target in self.masters[m].targets() {
            self.evaluate_instance(m, &target, now);
        }
        self.end_failover_pause(m, now, &mut due);
        self.expire_reports(m, now, &mut due);
        self.judge_stranding(m, now, &mut due);
        if !self.tilt.active() {
            self.judge_objectively(m, now);
            self.relieve_if_due(m, now, &mut due);
            self.stand_if_due(m, now, &mut due);
            while self.failover_step(m, now, &mut due) {}
            self.ask_peers(m, false, now, &mut due);
            self.confirm_guarded(m, now, &mut due);
            self.forget_stale(m, now, &mut due);
        }
        // The in-sync record is maintained in TILT too: clients wait for a change of the set, which depends on no
        // verdict of ours.
        self.tend_record(m, now, &mut due);
        let master = &mut self.masters[m];
        // A failover step makes probes of other instances due, so check them again at once.
        if due.0 <= now || before != (master.failover_state(), master.o_down_since) {
            due.at(now + 1);
        }
        master.due = due.0.max(now + 1);
        master.instances_due = master.first_instance_due();
        self.check_master(m);
    }

    /// Does what is due for single instances of a master, mostly a PING, and evaluates the whole master only if that
    /// brought a new verdict.
    fn evaluate_instances(&mut self, m: usize, now: Ms) {
        let mut new_verdict = false;
        for target in self.masters[m].due_targets(now) {
            let down = |core: &Core| core.instance(m, &target).and_then(|i| i.s_down_since);
            let before = down(self);
            self.evaluate_instance(m, &target, now);
            new_verdict |= down(self) != before;
        }
        let master = &mut self.masters[m];
        master.instances_due = master.first_instance_due();
        if new_verdict {
            let id = master.id;
            self.evaluate(id, now);
        }
    }

    fn evaluate_instance(&mut self, m: usize, target: &Target, now: Ms) {
        let mut due = Due::never();
        self.connect_due(m, target, now, &mut due);
        self.probe_due(m, target, now, &mut due);
        if !self.tilt.active() {
            self.judge_subjectively(m, target, now, &mut due);
        }
        if let Some(instance) = self.masters[m].instance_mut(target) {
            instance.due = due.0.max(now + 1);
        }
    }

    /// Evaluates every master that uses `link`.
    fn evaluate_users(&mut self, link: LinkKey, now: Ms) {
        let users = self.links.get(&link).map(|l| l.users.clone()).unwrap_or_default();
        let mut seen = Vec::new();
        for (id, _) in users {
            if !seen.contains(&id) {
                self.evaluate(id, now);
                seen.push(id);
            }
        }
    }

    /// Evaluates the instances behind `link`, not their masters.
    fn evaluate_users_alone(&mut self, link: LinkKey, now: Ms) {
        for (id, target) in self.links.get(&link).map(|l| l.users.clone()).unwrap_or_default() {
            let Some(m) = self.index(id) else { continue };
            if let Some(instance) = self.masters[m].instance_mut(&target) {
                instance.due = now;
                self.evaluate_instances(m, now);
            }
        }
    }

    /// The index of a master. Masters are sorted by id, since ids count up.
    fn index(&self, id: MasterId) -> Option<usize> {
        self.masters.binary_search_by_key(&id, |m| m.id).ok()
    }

    fn index_by_name(&self, name: &str) -> Option<usize> {
        self.masters.iter().position(|m| m.cfg.name == name)
    }

    fn fresh_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// A random number below `n`.
    fn random(&mut self, n: Ms) -> Ms {
        if n == 0 { 0 } else { self.rng.random_range(0..n) }
    }

    fn instance(&self, m: usize, target: &Target) -> Option<&model::Instance> {
        self.masters.get(m)?.instance(target)
    }

    fn link_of(&self, m: usize, target: &Target) -> Option<&Link> {
        self.links.get(&self.instance(m, target)?.link)
    }

    fn connected_to(&self, m: usize, target: &Target) -> Option<ConnId> {
        self.link_of(m, target)?.up()
    }

    /// Whether the node that we know as the master reports itself a master and is not down.
    fn looks_sane(&self, m: usize, now: Ms) -> bool {
        let master = &self.masters[m];
        master.me.role_reported == Role::Master
            && !master.me.s_down()
            && master.o_down_since.is_none()
            && master.me.info_at.is_some_and(|at| now - at < 2 * self.timers.info_period)
    }
}
