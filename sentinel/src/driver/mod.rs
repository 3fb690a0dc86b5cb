//! Connects the state machine of [`crate::core`] to sockets, the clock, processes and its file.
//!
//! One thread runs all of it. Each connection has a task that reads and one that writes; what they
//! read goes through one queue to the loop below, which owns all state, so that nothing needs a lock.
//! The loop empties the queue before it lets a timer fire, and when a timer has come it first gives the
//! readers a turn: an answer that has arrived is never taken for missing, even after
//! this process was stopped for a while.

pub(crate) mod acl;
mod caller;
mod client_command;
mod clients;
pub(crate) mod clock;
mod command_table;
pub(crate) mod declared;
mod disk;
mod http;
pub(crate) mod info;
mod links;
pub(crate) mod listener;
mod pause;
mod process;
mod reconfigure;
mod reserved;
pub(crate) mod resolver;
mod roster;
mod script_output;
pub(crate) mod server;
mod session;
pub mod settings;
pub(crate) mod state_file;
mod watchdog;

#[cfg(test)]
mod tests;

use std::time::Instant;

use acl::Acl;
use clients::Clients;
use declared::{Declaration, Declared};
use links::Links;
use listener::Sockets;
use redoubt_history::Journal;
use redoubt_net::alarm::Alarm;
use redoubt_net::tls::Certificate;
use redoubt_wire::resp;
use redoubt_wire::resp::reply::Reply;
use redoubt_wire::service::Service;
use resolver::Resolver;
use server::{NewClient, Terms};
use settings::Settings;
use state_file::{Included, Saved, ScriptsFile, StateFile};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use crate::core::link::ConnId;
use crate::core::timers::Ms;
use crate::core::{ClientId, Core, Input, Level, Output};

/// An event that a task reports to the loop.
#[derive(Debug)]
pub(crate) enum Event {
    /// An input for the state machine.
    Core(Input),
    /// A client connected.
    NewClient(NewClient),
    /// A client sent a command.
    Request(ClientId, Vec<Vec<u8>>),
    /// A client sent a malformed request: the error it gets before its connection is closed.
    BadRequest(ClientId, String),
    /// A client's connection ended.
    ClientGone(ClientId),
    /// A question of the HTTP server.
    Http(redoubt_net::http::Request),
    /// The ACL file was read or written.
    AclFile(acl::FileDone),
    /// The disk write of the state with this number has ended: how the state was saved, or why the write failed.
    Saved(u64, Result<Saved, String>),
    /// A check has found that the state can be saved, and whether the disk is full except for the reserve.
    DiskCheckPassed(bool),
    /// A check of the disk has failed or hangs. The write of the state that follows logs the reason.
    DiskCheckFailed,
    /// The state file is damaged or missing, and has to be written again.
    StateDamaged,
    /// A change of the ports or of TLS has been tried.
    ChangeTried(Box<reconfigure::Tried>),
    /// A link's connection is of the kind (plain or TLS) that is no longer wanted, and has to be made again.
    Redial(ConnId),
    /// The other end of a link's new connection has shown this certificate, which is verified.
    Shown(ConnId, Box<Certificate>),
    /// SIGHUP has arrived.
    Reload,
    /// The configuration has been read again.
    Reread(Result<Box<Declaration>, String>),
    /// SIGTERM or SIGINT has arrived.
    Stop,
}

/// The channel on which tasks send events to the loop.
pub(crate) type Events = UnboundedSender<Event>;

/// Where a Sentinel keeps its state, and what it remembers of its configuration's files.
pub(crate) struct Files {
    pub(crate) state_file: StateFile,
    pub(crate) included: Included,
    pub(crate) declared: Option<Declared>,
}

/// The process: state machine, connections, clients.
pub(crate) struct Driver {
    core: Core,
    clients: Clients,
    links: Links,
    scripts: process::Scripts,
    resolver: Resolver,
    settings: Settings,
    sockets: Sockets,
    changes: reconfigure::Changes,
    acl: Acl,
    pause: pause::Pause,
    /// The state that decides which connections that spoke HTTP are logged.
    http_warnings: resp::http::Warnings,
    facts: info::Facts,
    service: Service,
    watchdog: watchdog::Watchdog,
    state_file: StateFile,
    included: Included,
    declared: Option<Declared>,
    disk: disk::Disk,
    scripts_file: ScriptsFile,
    scripts_writes: u64,
    history: Journal,
    events: Events,
    started: Instant,
    /// A shutdown has begun.
    is_stopping: bool,
}

impl Driver {
    /// Creates the driver. `core` runs on the time of [`clock`].
    pub(crate) fn new(
        mut core: Core,
        settings: Settings,
        acl: Acl,
        sockets: Sockets,
        Files { state_file, mut included, declared }: Files,
        service: Service,
        terms: &Terms,
    ) -> Self {
        let events = terms.events.clone();
        if declared.is_some() {
            core.keep_settings_apart();
        }
        included.start_with(core.state_lines().into_iter().chain(acl.state_lines()));
        Driver {
            core,
            clients: Clients::new(&settings, clock::now()),
            links: Links::new(events.clone(), settings.bind_source, sockets.for_links(&settings.network)),
            scripts: process::Scripts::new(events.clone()),
            resolver: Resolver::new(redoubt_net::dial::address_of, resolved_to(events.clone())),
            settings,
            sockets,
            changes: reconfigure::Changes::default(),
            acl,
            pause: pause::Pause::default(),
            http_warnings: resp::http::Warnings::default(),
            facts: info::Facts::new(terms.traffic.clone()),
            watchdog: watchdog::Watchdog::new(&service, clock::now()),
            service,
            scripts_file: ScriptsFile::beside(state_file.path()),
            state_file,
            included,
            declared,
            disk: disk::Disk::default(),
            scripts_writes: 0,
            history: Journal::default(),
            events,
            started: Instant::now(),
            is_stopping: false,
        }
    }

    fn now(&self) -> Ms {
        clock::now()
    }

    /// Runs until told to stop. Returns the exit code.
    pub(crate) async fn run(mut self, mut queue: UnboundedReceiver<Event>, mut alarm: Alarm) -> i32 {
        self.history = Journal::open(self.state_file.path(), true);
        self.watch_for_damage();
        self.carry_out();
        self.service.ready(&self.core.status());
        tokio::spawn(disk::watch(self.state_file.clone(), self.events.clone()));
        loop {
            self.core.set_wall_clock(self.now(), redoubt_history::unix_ms());
            let timers =
                [self.core.poll_timeout(), self.clients.due(), self.pause.due(), self.watchdog.due()];
            let due = timers.into_iter().min().unwrap_or(Ms::MAX);
            tokio::select! {
                biased;
                event = queue.recv() => {
                    let Some(event) = event else { return 0 };
                    self.take(event);
                }
                () = alarm.until(clock::moment_of(due)) => tokio::task::yield_now().await,
            }
            while let Ok(event) = queue.try_recv() {
                self.take(event);
            }
            if self.now() >= self.core.poll_timeout() {
                let now = self.now();
                self.core.handle_timeout(now);
                self.carry_out();
            }
            let now = self.now();
            if now >= self.clients.due() {
                self.clients.check(self.acl.default_user(), now);
            }
            if now >= self.pause.due() {
                self.end_pause(now);
                self.carry_out();
            }
            self.facts.sample(self.clients.commands_processed, now);
            if self.is_stopping && self.core.has_said_farewell(now) {
                self.keep_scripts();
                self.history.stop();
                self.service.stopping();
                // The connections get a last turn to send replies.
                tokio::task::yield_now().await;
                return 0;
            }
            if self.watchdog.beats(now) {
                self.service.status(&self.core.status());
                self.service.alive();
            }
        }
    }

    fn take(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::Core(input) => self.core.handle(now, input),
            Event::NewClient(client) => {
                if let Some(client) = self.clients.add(client, self.acl.default_user(), now) {
                    self.acl.log_in_by_certificate(client, self.settings.network.tls.auth_clients_user, now);
                    self.acl.admit_anonymous(client, self.core.anonymous_user());
                }
            }
            Event::Request(client, argv) => self.request(client, argv, now),
            Event::BadRequest(client, text) => self.clients.refuse(client, &text),
            Event::ClientGone(client) => {
                self.clients.remove(client);
                self.core.handle(now, Input::ClientGone { client });
            }
            Event::Shown(conn, certificate) => {
                if certificate.has_name_in(self.settings.network.peer_names()) {
                    self.core.handle(now, Input::Certified { conn });
                }
            }
            Event::Http(request) => self.answer_http(request, now),
            Event::AclFile(done) => self.acl_file_done(done, now),
            Event::Saved(seq, result) => {
                if let Ok(how) = &result {
                    self.disk.saved(&self.state_file, how);
                }
                self.core.handle(now, Input::Persisted { seq, result: result.map(drop) });
            }
            Event::DiskCheckPassed(full) => self.disk.found(&self.state_file, full),
            Event::DiskCheckFailed | Event::StateDamaged => self.core.try_to_save(now),
            Event::ChangeTried(tried) => self.change_tried(*tried, now),
            Event::Redial(conn) => {
                self.links.close(conn);
                self.core
                    .handle(now, Input::Disconnected { conn, reason: "tls-replication has changed".into() });
            }
            Event::Reload => self.reload(),
            Event::Reread(read) => self.reread(read, now),
            Event::Stop => self.stop(now),
        }
        self.carry_out();
    }

    fn stop(&mut self, now: Ms) {
        redoubt_wire::log::notice!("User requested shutdown...");
        self.is_stopping = true;
        self.core.stop(now);
    }

    fn carry_out(&mut self) {
        while let Some(output) = self.core.poll_output() {
            match output {
                Output::Connect { conn, addr } => self.links.connect(conn, addr),
                Output::Close { conn } => self.links.close(conn),
                Output::Send { conn, commands } => self.links.send(conn, &commands),
                Output::WatchHost { conn, waited_ms, limit_ms } => {
                    self.links.watch_host(conn, waited_ms, limit_ms)
                }
                Output::Reply { client, bytes } => {
                    let now = self.now();
                    self.clients.finish_request(client, &bytes, now);
                }
                Output::HoldVote { client } => self.clients.hold_reply(client),
                Output::ReleaseVote { client, bytes } => self.clients.release_reply(client, bytes),
                Output::Publish { channel, message } => {
                    let now = self.now();
                    self.clients.publish(&channel, &message, now);
                    self.watchdog.hasten(now);
                }
                Output::Log { level, text } => log(level, &text),
                Output::Record(event) => self.history.add(event),
                Output::ShowHistory { client, protocol } => {
                    let (mut reply, now) = (Reply::new(protocol), self.now());
                    self.history.answer(redoubt_history::unix_ms(), &mut reply);
                    self.clients.finish_request(client, &reply.buf, now);
                }
                Output::SetLogLevel { level } => {
                    if let Some(level) = redoubt_wire::log::Level::from_name(level.as_bytes()) {
                        redoubt_wire::log::set_level(level);
                    }
                }
                Output::RunScript { job, master, argv, env } => self.scripts.run(job, &master, &argv, &env),
                Output::KillScript { job } => self.scripts.kill(job),
                Output::Persist { seq, lines } => self.persist(seq, lines),
                Output::PersistScripts { lines } => self.persist_scripts(lines),
                Output::Resolve { host } => self.resolver.look_up(host),
                Output::Exit { code } => {
                    self.service.stopping();
                    redoubt_wire::log::exit(code)
                }
            }
        }
    }

    /// Writes the queue of scripts on a thread that may block; the result comes back as an event.
    fn persist_scripts(&mut self, lines: Vec<String>) {
        self.scripts_writes += 1;
        let (file, number, events) = (self.scripts_file.clone(), self.scripts_writes, self.events.clone());
        tokio::task::spawn_blocking(move || {
            let result = file.save(number, &lines).map_err(|e| e.to_string());
            drop(events.send(Event::Core(Input::ScriptsPersisted { result })));
        });
    }

    /// Writes the queue of scripts for the next run of this program, which resumes those scripts.
    fn keep_scripts(&mut self) {
        self.scripts_writes += 1;
        let lines = self.core.script_lines();
        if let Err(error) = self.scripts_file.save(self.scripts_writes, &lines) {
            redoubt_wire::log::warning!("The queue of scripts cannot be saved: {error}");
        }
    }

    /// Writes the state on a thread that may block; the result comes back as an event.
    fn persist(&mut self, seq: u64, mut lines: Vec<crate::core::StateLine>) {
        let text = self.state_text(&lines);
        lines.extend(self.changes.lines(&self.settings.network));
        lines.extend(self.acl.state_lines());
        self.included.leave_out(&mut lines);
        let (file, events) = (self.state_file.clone(), self.events.clone());
        let write = tokio::task::spawn_blocking(move || {
            let result = text.map_or_else(|| file.save(&lines), |text| file.save_text(&text));
            let result = result.map_err(|e| format!("{}: {e}", file.path().display()));
            // Ignore a failed send: the event loop is gone only when the process is exiting.
            drop(events.send(Event::Saved(seq, result)));
        });
        tokio::spawn(disk::report_hang(self.state_file.clone(), write));
    }
}

fn resolved_to(events: Events) -> impl Fn(String, Option<String>) + Send + Sync + 'static {
    move |host, ip| drop(events.send(Event::Core(Input::Resolved { host, ip })))
}

fn log(level: Level, text: &str) {
    match level {
        Level::Debug => redoubt_wire::log::debug!("{text}"),
        Level::Verbose => redoubt_wire::log::verbose!("{text}"),
        Level::Notice => redoubt_wire::log::notice!("{text}"),
        Level::Warning => redoubt_wire::log::warning!("{text}"),
    }
}
