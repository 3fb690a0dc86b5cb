//! The agent: one thread, one state machine a master, and what connects them to sockets, timers and the host.
//!
//! Each connection has a task of its own; what they receive goes through one bounded queue to the loop below, which
//! owns all state, so that nothing needs a lock. What is done to the host is done right there: these are short
//! exchanges with the kernel, and their order matters. The loop empties the queue before it lets a timer fire, and when
//! one has come, it first lets the readers run: an answer that has arrived is never taken for missing, even after this
//! process was stopped for a while.

pub mod host;
mod http;
mod lapses;
pub(crate) mod links;
pub(crate) mod linux;
mod notified;
mod reload;
mod report;
mod route;
mod socket;
mod start;
mod status;
mod store;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use host::{Host, HostEvent};
use links::node::NodeLink;
use links::sentinel::{Question, SentinelLink, Subject};
use redoubt_wire::log;
use redoubt_wire::service::Service;
pub use start::{StartError, run};
use store::Store;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::oneshot;

use crate::clock;
use crate::config::{self, Config, Endpoint, Login};
use crate::control::{Reply, Request};
use crate::core::types::{Action, Hint, Input, Level, Now, Output, VirtualAddress};
use crate::core::{Ability, Holder};
use crate::platform::interfaces::Interfaces;

/// The id of a master within the agent. A master that is removed from the configuration and added again gets a new one.
type MasterId = u64;
/// The id of the links to one Sentinel.
type LinkId = u64;

/// An event that a task sends to the agent's main loop.
#[derive(Debug)]
enum Event {
    /// An input for the state machine of a master.
    Input { master: MasterId, input: Input },
    /// The connection to a Sentinel was re-established.
    Reconnected { link: LinkId },
    /// A Sentinel published an event about the master `name`.
    Hint { link: LinkId, name: String, hint: Hint },
    /// A request from a subcommand of the command line.
    Call(Call),
    /// A question of the HTTP server.
    Http(redoubt_net::http::Request),
    /// A write of a master's state file has ended.
    Stored { master: MasterId, result: Result<(), String> },
    /// SIGHUP: reload the configuration.
    Reload,
    /// SIGTERM or SIGINT: shut down.
    Stop,
}

/// The queue on which tasks send events. Senders wait when it is full, which bounds what peers can make us hold.
type Events = Sender<Event>;
/// The capacity of the event queue.
const QUEUE: usize = 1024;

/// A request to the agent, and the channel for its reply.
#[derive(Debug)]
struct Call {
    request: Request,
    /// A description of the caller, for the log.
    peer: String,
    reply: oneshot::Sender<Reply>,
}

/// The key of a Sentinel link: its endpoint and login, which are the same for all masters that share the connection.
type LinkKey = (Endpoint, Login);

/// The agent's state for one master.
struct Running {
    id: MasterId,
    config: config::Master,
    holder: Holder,
    node: NodeLink,
    /// The ids of the master's Sentinel links, in the order of its Sentinels.
    links: Vec<LinkId>,
    store: Store,
    /// Whether the master is being removed; it ends when nothing of it is left on this host.
    leaving: bool,
    /// The virtual addresses that this host answers for, as far as the platform has confirmed it.
    on: BTreeSet<usize>,
    /// When `on`, the set of addresses that this host answers for, last changed.
    changed: Option<Now>,
    /// The last report to the Sentinels, and when it is to be repeated.
    reported: Option<(Ability, Now)>,
    lapses: lapses::Lapses,
    routes: route::Routes,
}

/// The state of the whole agent.
struct Agent<H> {
    config: Config,
    config_file: PathBuf,
    config_error: Option<String>,
    host: H,
    http: redoubt_net::http::Server,
    masters: BTreeMap<MasterId, Running>,
    links: BTreeMap<LinkId, SentinelLink>,
    link_ids: HashMap<LinkKey, LinkId>,
    next_id: u64,
    waiting: Vec<notified::Waiting>,
    events: Events,
    queue: Receiver<Event>,
    service: Service,
    started: Now,
    /// When the loop next notifies the watchdog and checks the conditions that raise no event.
    pulse: Now,
    /// When reading the host's events may be retried after a failure.
    host_at: Now,
    /// The addresses that the host was last told to watch.
    watched: Vec<VirtualAddress>,
    /// The addresses of this host, except the virtual ones.
    own: Vec<IpAddr>,
    interfaces: Interfaces,
    stopping: Option<Now>,
    /// The end of the last wait for an address's connections. That wait does not count as a stall of the process.
    drained_at: Now,
}

/// The maximum interval at which the loop checks the conditions that raise no event.
const PULSE: Duration = Duration::from_secs(1);
/// The duration above which a kernel operation is logged as slow.
const SLOW: Duration = Duration::from_millis(50);
/// The lateness of the main loop above which it logs a warning, because the delay uses up a part of each lease.
const LATE: Duration = Duration::from_millis(100);
/// The timeout for shutting down. By then the kernel's lease has ended whatever could not be dropped.
const STOP_LIMIT: Duration = Duration::from_secs(3);
/// How long the shutdown waits for the disk.
const SAVE_LIMIT: Duration = Duration::from_secs(2);
/// The pause after a failure to read the host's events.
const HOST_PAUSE: Duration = Duration::from_secs(1);

impl<H: Host> Agent<H> {
    fn new(config: Config, config_file: PathBuf, host: H, service: Service) -> Self {
        let (events, queue) = channel(QUEUE);
        let now = clock::now();
        let (http, questions) =
            (redoubt_net::http::Server::new(config.certificates.0.clone()), events.clone());
        // A question that finds the queue full gets 503.
        http.start(move |request| drop(questions.try_send(Event::Http(request))));
        Agent {
            config,
            config_file,
            config_error: None,
            host,
            http,
            masters: BTreeMap::new(),
            links: BTreeMap::new(),
            link_ids: HashMap::new(),
            next_id: 0,
            waiting: Vec::new(),
            events,
            queue,
            service,
            started: now,
            pulse: now,
            host_at: now,
            watched: Vec::new(),
            own: Vec::new(),
            interfaces: Interfaces::default(),
            stopping: None,
            drained_at: Now::ZERO,
        }
    }

    /// Runs the agent until it was told to stop and has released all addresses.
    async fn run(mut self) {
        self.begin();
        let status = self.status_line();
        self.service.ready(&status);
        while !self.is_over() {
            let due = self.due();
            let asleep = clock::now();
            let wake = tokio::time::sleep(due.saturating_sub(asleep));
            let may_hear = asleep >= self.host_at;
            tokio::select! {
                biased;
                Some(event) = self.queue.recv() => self.take(event),
                heard = self.host.next(), if may_hear => self.heard(heard),
                () = wake => {}
            }
            let late = clock::now().saturating_sub(due.max(asleep).max(self.drained_at));
            if late >= LATE {
                log::warning!("This process was kept from running for {} ms", late.as_millis());
            }
            // Check the timers after each event too, so that a flood of events cannot keep them from firing.
            if clock::now() >= self.due() {
                tokio::task::yield_now().await;
                self.take_waiting();
                self.tick();
            }
            self.settle_calls();
        }
        self.end().await;
    }

    /// Handles the queued events, at most one queue's length of them.
    fn take_waiting(&mut self) {
        for _ in 0..QUEUE {
            let Ok(event) = self.queue.try_recv() else { return };
            self.take(event);
        }
    }

    fn due(&self) -> Now {
        let holders = self.masters.values().map(Running::due);
        let calls = self.waiting.iter().map(|waiting| waiting.until);
        holders.chain(calls).chain(self.stopping).fold(self.pulse, Now::min)
    }

    fn tick(&mut self) {
        let now = clock::now();
        let due = |running: &&mut Running| running.due() <= now;
        let ids: Vec<MasterId> = self.masters.values_mut().filter(due).map(|running| running.id).collect();
        for id in ids {
            self.with_holder(id, |holder, now| holder.handle_timeout(now));
        }
        if now >= self.pulse {
            self.pulse = now + self.service.watchdog_interval().unwrap_or(PULSE).min(PULSE);
            self.service.alive();
            self.follow_host();
            self.save_again();
            let status = self.status_line();
            self.service.status(&status);
        }
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Input { master, input } => self.input(master, input),
            Event::Reconnected { link } => {
                for (master, sentinel) in self.users_of(link) {
                    self.masters.entry(master).and_modify(|running| running.reported = None);
                    self.input(master, Input::SentinelReconnected { sentinel });
                }
            }
            Event::Hint { link, name, hint } => {
                for (master, _) in self.users_of(link) {
                    if self.masters.get(&master).is_some_and(|running| running.config.name == name) {
                        log::verbose!("A Sentinel tells of master {name}: {hint:?}");
                        self.input(master, Input::Hint(hint.clone()));
                    }
                }
            }
            Event::Call(call) => self.call(call),
            Event::Http(request) => self.answer_http(request),
            Event::Stored { master, result } => {
                if let Err(error) = &result {
                    log::warning!("The state could not be saved, which is tried again: {error}");
                }
                if let Some(running) = self.masters.get_mut(&master) {
                    running.store.written(master, &self.events, result.is_ok());
                }
            }
            Event::Reload => self.reload(),
            Event::Stop => self.stop(),
        }
    }

    fn heard(&mut self, heard: Result<HostEvent, String>) {
        match heard {
            Ok(HostEvent::Address { address, state }) => {
                self.about(&address, |index| Input::Address { index, state });
                self.follow_host();
            }
            Ok(HostEvent::Claimed { address, by }) => {
                self.about(&address, |index| Input::Claimed { index, by })
            }
            Err(error) => {
                log::warning!("This host cannot be watched at present: {error}");
                self.host_at = clock::now() + HOST_PAUSE;
            }
        }
    }

    /// Passes an input to the state machine of every master that has `address`.
    fn about(&mut self, address: &VirtualAddress, input: impl Fn(usize) -> Input) {
        let index_in = |running: &Running| {
            let found = running.holder.addresses().find(|(_, own)| *own == address);
            found.map(|(index, _)| (running.id, index))
        };
        let found: Vec<(MasterId, usize)> = self.masters.values().filter_map(index_in).collect();
        for (master, index) in found {
            self.input(master, input(index));
        }
    }

    /// The masters that use a Sentinel link, each with that Sentinel's index in its list.
    fn users_of(&self, link: LinkId) -> Vec<(MasterId, usize)> {
        let place = |running: &Running| {
            running.links.iter().position(|own| *own == link).map(|sentinel| (running.id, sentinel))
        };
        self.masters.values().filter_map(place).collect()
    }

    fn input(&mut self, master: MasterId, input: Input) {
        self.with_holder(master, |holder, now| holder.handle(now, input));
    }

    /// Calls `act` on a master's state machine, and carries out the outputs.
    fn with_holder(&mut self, master: MasterId, act: impl FnOnce(&mut Holder, Now)) {
        let Some(running) = self.masters.get_mut(&master) else { return };
        act(&mut running.holder, clock::now());
        while let Some(output) = running.holder.poll_output() {
            match output {
                Output::AskNode { round } => running.node.ask(round),
                Output::AskSentinel { round, sentinel, address } => {
                    running.ask(&self.links, master, sentinel, round, Some(address));
                }
                Output::LookAtSentinel { round, sentinel } => {
                    running.ask(&self.links, master, sentinel, round, None);
                }
                Output::TellReleased { address } => {
                    for link in running.links.iter().filter_map(|id| self.links.get(id)) {
                        link.tell_released(running.subject(address));
                    }
                }
                Output::Platform { index, action } => {
                    let Some(address) = running.holder.address(index).cloned() else { continue };
                    // A silent node would not end its connections, and the next holder waits.
                    if action == Action::Drop && running.holder.node_answers() {
                        self.host.drain(&address);
                        self.drained_at = clock::now();
                    }
                    let begun = clock::now();
                    let result = self.host.act(&address, action);
                    let took = clock::now() - begun;
                    if took >= SLOW {
                        log::warning!(
                            "The kernel took {} ms for {action:?} of {}",
                            took.as_millis(),
                            address.address
                        );
                    }
                    running.note(index, action, result.is_ok());
                    // Even a release that has failed ends the lease, so the route must not be pulled here any more.
                    let for_route = match action {
                        Action::Hold { .. } if result.is_err() => None,
                        // An agent that ends or begins takes the address off, though the master may well stay.
                        Action::Drop if running.routes.is_inherited(index) => None,
                        Action::Drop if self.stopping.is_some() && !running.holder.node_is_no_master() => {
                            Some(Action::Suspend)
                        }
                        _ => Some(action),
                    };
                    if let Some(action) = for_route {
                        running.routes.follow(&running.config, index, &address, action);
                    }
                    let input = match result {
                        Ok(()) => Input::Done { index, what: action },
                        Err(error) => Input::Failed { index, what: action, error },
                    };
                    running.holder.handle(clock::now(), input);
                }
                Output::Persist { epoch } => {
                    running.store.change(master, &self.events, |record| record.epoch = Some(epoch));
                }
                Output::Log { level, text } => log_line(&running.config.name, level, &text),
            }
        }
        running.routes.tidy(&running.config, &running.holder);
        running.report_if_due(&self.interfaces, &self.links);
        if running.leaving && running.holder.settled() && self.stopping.is_none() {
            self.masters.remove(&master);
        }
    }

    fn stop(&mut self) {
        if self.stopping.is_some() {
            return;
        }
        self.service.stopping();
        self.stopping = Some(clock::now() + STOP_LIMIT);
        let ids: Vec<MasterId> = self.masters.keys().copied().collect();
        for id in ids {
            if let Some(running) = self.masters.get_mut(&id) {
                running.leaving = true;
            }
            self.input(id, Input::Leave { why: "the agent ends" });
        }
    }

    fn is_over(&self) -> bool {
        let Some(limit) = self.stopping else { return false };
        self.masters.values().all(|running| running.holder.settled()) || clock::now() >= limit
    }

    /// Finishes the shutdown: makes sure that the Sentinels were notified of the released addresses, and that the state
    /// is on disk.
    async fn end(mut self) {
        for running in self.masters.values_mut() {
            if !running.holder.settled() {
                log::warning!(
                    "Master {}: not everything could be let go of; the kernel ends it with the lease",
                    running.config.name
                );
            }
        }
        self.save_again();
        let in_time = tokio::time::timeout(SAVE_LIMIT, self.save()).await.is_ok();
        if !in_time || !self.masters.values().all(|running| running.store.is_saved()) {
            log::warning!("The state is not on disk; the agent does not wait for it any longer");
        }
        // Close the event queue: further events from the links are of no interest.
        self.queue.close();
        let mut closing = tokio::task::JoinSet::new();
        for link in std::mem::take(&mut self.links).into_values() {
            closing.spawn(link.close());
        }
        while closing.join_next().await.is_some() {}
        let limit = clock::now() + STOP_LIMIT;
        while clock::now() < limit && !self.masters.values().all(|running| running.routes.are_tried()) {
            tokio::time::sleep(route::POLL).await;
        }
        log::notice!("The agent ends");
    }

    /// Retries the state writes that failed.
    fn save_again(&mut self) {
        for (id, running) in &mut self.masters {
            running.store.retry(*id, &self.events);
        }
    }

    /// Waits until no state file is being written any more.
    async fn save(&mut self) {
        while self.masters.values().any(|running| running.store.is_busy()) {
            if let Some(event @ Event::Stored { .. }) = self.queue.recv().await {
                self.take(event);
            }
        }
    }
}

impl Running {
    fn due(&self) -> Now {
        self.holder.poll_timeout().min(self.reported.map_or(Now::MAX, |(_, again)| again))
    }

    fn name(&self) -> Arc<str> {
        Arc::from(&*self.config.name)
    }

    fn subject(&self, ip: IpAddr) -> Subject {
        Subject { name: self.name(), ip, port: self.config.port }
    }

    /// Sends a question to one of the master's Sentinels: whether it vouches for an `address`, or else whom it names.
    fn ask(
        &self,
        links: &BTreeMap<LinkId, SentinelLink>,
        master: MasterId,
        sentinel: usize,
        round: u64,
        address: Option<IpAddr>,
    ) {
        if let Some(link) = self.links.get(sentinel).and_then(|id| links.get(id)) {
            let vouch_for = address.map(|address| (address, self.config.port));
            let limit = crate::core::types::sentinel_limit(self.config.lease);
            link.ask(Question { master, sentinel, round, name: self.name(), vouch_for, limit });
        }
    }

    /// Whether this host answers for all of the master's addresses.
    fn is_on(&self) -> bool {
        self.holder.addresses().all(|(index, _)| self.on.contains(&index))
    }

    /// Whether this host answers for none of the master's addresses.
    fn is_off(&self) -> bool {
        self.on.is_empty()
    }

    /// Notes what an action did to an address.
    fn note(&mut self, index: usize, action: Action, succeeded: bool) {
        let changed = match (action, succeeded) {
            (Action::Hold { .. }, true) => self.on.insert(index),
            // An address that could not be renewed stops answering when its lease is over.
            (Action::Hold { .. }, false) | (Action::Drop | Action::Suspend, true) => self.on.remove(&index),
            (Action::Drop | Action::Suspend, false) | (Action::Announce | Action::Probe, _) => false,
        };
        if succeeded {
            self.lapses.note(clock::now(), action);
        }
        if changed {
            self.changed = Some(clock::now());
        }
    }
}

fn log_line(master: &str, level: Level, text: &str) {
    match level {
        Level::Debug => log::verbose!("Master {master}: {text}"),
        Level::Notice => log::notice!("Master {master}: {text}"),
        Level::Warning => log::warning!("Master {master}: {text}"),
    }
}
