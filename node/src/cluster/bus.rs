//! The cluster's state machine behind its lock, and the routing of its outputs to connections, disk and engine.
//!
//! The thread that gives the state machine an input also passes its outputs on, still under the lock, so they keep
//! their order. Nothing under the lock waits: each output goes into a queue.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use redoubt_cluster::insync::Records;
use redoubt_cluster::light::Frame;
use redoubt_cluster::message::{Body, Message, Text};
use redoubt_cluster::nodes_conf::NodesConf;
use redoubt_cluster::{Cluster, ConnId, Input, Ms, NEVER, Now, Output, codec};
use redoubt_engine::cluster::{Bus, LinkFigures};
use redoubt_engine::config::Config;
use redoubt_history::Journal;
use redoubt_insync::Sickness;
use redoubt_net::dial;
use redoubt_net::listen::{Accepted, Ports, Takes};
use redoubt_net::stream::Stream;
use redoubt_net::tls::{Audience, Certificates};
use redoubt_wire::warning;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

use super::link::Link;
use super::settings::{self, Settings};
use crate::clock;
use crate::fault::Vital;

/// The limit on other nodes' PUBLISH bytes that wait for a busy engine; above it, a connection that brings more is not
/// read.
const MOST_UNDELIVERED: usize = 64 << 20;

/// The cluster's state machine with all that it is connected to.
#[derive(Debug)]
pub struct ClusterBus {
    state: Mutex<State>,
    me: Weak<ClusterBus>,
    runtime: Handle,
    certificates: Certificates,
    ports: Mutex<Ports>,
    disk: mpsc::Sender<Write>,
    history: Journal,
    /// The sequence number of the last write of `nodes.conf`, and its result.
    written: watch::Sender<(u64, Result<(), String>)>,
    /// The time from which the engine has to ask for orders: 0 if there are some, else when the timers are long
    /// overdue. So a master that was stopped learns of that before it takes a write, whichever of its threads wakes
    /// first.
    ask_at: AtomicU64,
    offset: AtomicU64,
    master_heard_at: AtomicU64,
    /// A manual failover waits for the replication offset, so each new offset is passed in at once.
    awaits_offset: AtomicBool,
    /// The last write of the in-sync records has failed, so the node can neither vote nor take over.
    pub(crate) records_fail: AtomicBool,
    /// Notified when there are orders for the engine.
    pub(super) ordered: Notify,
    /// Notified when the engine has taken its orders.
    obeyed: Notify,
    /// Notified when the next timer is due sooner than [`ClusterBus::tick`] said.
    pub(super) due_sooner: Notify,
}

/// A job for the thread that writes the cluster's files.
#[derive(Debug)]
pub(super) enum Write {
    /// The text of `nodes.conf`, with the number of the write.
    Nodes(u64, String),
    /// The text of `nodes.conf.insync`.
    Records(String),
}

#[derive(Debug)]
struct State {
    machine: Cluster,
    settings: Settings,
    links: BTreeMap<ConnId, Link>,
    accepted: u64,
    over_limit: u64,
    dropped_kind: Option<u16>,
    orders: Vec<Output>,
    undelivered: usize,
}

fn now() -> Now {
    Now { ms: clock::monotonic_ms(), unix_ms: clock::unix_ms() as u64 }
}

impl ClusterBus {
    pub(super) fn new(
        config: &Config,
        (conf, records): (Option<NodesConf>, Option<Records>),
        runtime: Handle,
        certificates: &Certificates,
        disk: mpsc::Sender<Write>,
        history: &Journal,
    ) -> Arc<ClusterBus> {
        let settings = Settings::of(config);
        let mut machine = Cluster::new(settings.machine.clone(), conf, rand::random(), now());
        records.into_iter().for_each(|records| machine.load_records(now(), records));
        let state = State {
            machine,
            settings,
            links: BTreeMap::new(),
            accepted: 0,
            over_limit: 0,
            dropped_kind: None,
            orders: Vec::new(),
            undelivered: 0,
        };
        Arc::new_cyclic(|me| ClusterBus {
            state: Mutex::new(state),
            me: me.clone(),
            ports: Mutex::new(Ports::new(runtime.clone(), certificates.clone(), Audience::Members)),
            runtime,
            certificates: certificates.clone(),
            disk,
            history: history.clone(),
            written: watch::Sender::new((0, Ok(()))),
            ask_at: AtomicU64::new(0),
            offset: AtomicU64::new(0),
            master_heard_at: AtomicU64::new(NEVER),
            awaits_offset: AtomicBool::new(false),
            records_fail: AtomicBool::new(false),
            ordered: Notify::new(),
            obeyed: Notify::new(),
            due_sooner: Notify::new(),
        })
    }

    /// Listens where `config` says, and warns if the bus is then open to the network.
    pub fn listen(&self, config: &Config) -> Result<(), String> {
        let (port, takes) = (config.bus_port()?, settings::takes(config));
        let mut ports = self.ports.lock();
        let before = ports.addresses();
        ports.listen(&config.bind, &[(port, takes)], config.tcp_backlog).map_err(|error| {
            format!("Failed listening on port {port} (cluster), aborting. 'cluster-port' chooses the port of the bus. {error}")
        })?;
        let addresses = ports.addresses();
        if addresses.is_empty() {
            return Err("No bind address is configured, but it is required for the Cluster bus.".into());
        }
        let is_newly_open = |address: &&SocketAddr| !address.ip().is_loopback() && !before.contains(address);
        let is_guarded =
            takes == Takes::Tls || config.protected_mode || !settings::passwords(config).is_empty();
        if !is_guarded && let Some(address) = addresses.iter().find(is_newly_open) {
            warning!(
                "The cluster bus on {address} takes connections without TLS. No password guards it, so whoever \
                 reaches that port can join the cluster, and take or destroy its data. Set 'masterauth' or 'tls-cluster yes' (docs/security.md)."
            );
        }
        Ok(())
    }

    /// Begins to accept connections from other nodes.
    pub(super) fn accept(self: &Arc<Self>) {
        let bus = self.clone();
        self.ports.lock().start(move |accepted| bus.accepted(accepted));
    }

    /// Tells the state machine from now on whether the node is sick. That happens on the bus's own thread, since any other
    /// may be stuck in a write.
    pub(super) fn watch_health(&self, mut sickness: watch::Receiver<Option<Sickness>>) {
        let bus = self.this();
        self.runtime.spawn(async move {
            loop {
                let is_sick = sickness.borrow_and_update().is_some();
                bus.turn(|state, now| state.machine.set_sick(now, is_sick));
                if sickness.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    /// Closes the links whose use of TLS contradicts the current directives. Each node opens its own again.
    pub fn close_links_of_other_kind(&self) {
        self.turn(|state, now| {
            let fits = |conn: &ConnId, link: &Link| match conn {
                ConnId::Out(_) => link.is_tls == state.settings.machine.tls,
                ConnId::In(_) => state.settings.allows(link.is_tls),
            };
            let misfits = state.links.iter().filter(|(conn, link)| !fits(conn, link));
            for conn in misfits.map(|(conn, _)| *conn).collect::<Vec<_>>() {
                state.lose(now, conn);
            }
        });
    }

    /// Waits until all changes so far are in `nodes.conf`, or the write has failed.
    pub async fn saved(&self) -> Result<(), String> {
        let unsaved = self.turn(|state, _| {
            state.machine.save_news();
            state.machine.unsaved()
        });
        let Some(wanted) = unsaved else { return Ok(()) };
        let mut written = self.written.subscribe();
        let last = written.wait_for(|(seq, _)| *seq >= wanted).await;
        last.map_err(|error| error.to_string())?.1.clone()
    }

    /// DEBUG SLEEP: stops the bus until the result is dropped.
    pub fn freeze(&self) -> impl Sized {
        self.state.lock()
    }

    /// Runs the timers that are due, and returns when to call again.
    pub(super) fn tick(&self) -> Ms {
        self.turn(|state, now| {
            if state.machine.poll_timeout() <= now.ms {
                state.machine.handle_timeout(now);
            }
            state.machine.poll_timeout()
        })
    }

    pub(super) fn handle(&self, input: Input) {
        self.turn(|state, now| state.machine.handle(now, input));
    }

    pub(super) fn persisted(&self, seq: u64, result: Result<(), String>) {
        self.handle(Input::Persisted { seq, result: result.clone() });
        self.written.send_modify(|last| *last = (seq, result));
    }

    fn accepted(&self, accepted: Accepted) {
        let (peer, is_tls) = (accepted.peer, accepted.is_tls());
        let Ok(local) = accepted.tcp().local_addr() else { return };
        let ip = |address: SocketAddr| Text::from(address.ip().to_canonical().to_string());
        self.turn(|state, now| {
            // Check the link's kind again: the TLS directives may have changed since the connection came in.
            if !state.settings.allows(is_tls) {
                return;
            }
            state.accepted += 1;
            let conn = ConnId::In(state.accepted);
            self.start_link(state, conn, is_tls, async { accepted.register() });
            state.machine.handle(now, Input::Accepted { conn, local_ip: ip(local), peer_ip: ip(peer) });
        });
    }

    pub(super) fn disconnected(&self, conn: ConnId) {
        self.turn(|state, now| state.lose(now, conn));
    }

    pub(super) fn refused(&self, conn: ConnId) {
        self.turn(|state, now| {
            state.links.remove(&conn);
            state.machine.handle(now, Input::Refused { conn });
        });
    }

    pub(super) fn longest_message(&self) -> usize {
        self.state.lock().settings.longest_message
    }

    /// Passes a message of `len` bytes to the state machine. Returns when the connection may be read again.
    pub(super) async fn received(&self, conn: ConnId, mut message: Message, len: usize) {
        let obeyed = self.obeyed.notified();
        let is_publish = matches!(message.body, Body::Publish { .. });
        let is_full = self.turn(|state, now| {
            // A peer dials as its own `tls-cluster` says, and names the client port of that kind first. Swap the ports
            // if that differs from ours.
            if matches!(conn, ConnId::In(_))
                && state.links.get(&conn).is_some_and(|link| link.is_tls != state.settings.machine.tls)
            {
                swap_ports(&mut message);
            }
            if state.dropped_kind != Some(codec::kind_of(&message.body)) {
                state.machine.handle(now, Input::Message { conn, message: Arc::new(message) });
            }
            let waits = is_publish && !state.orders.is_empty();
            state.undelivered += if waits { len } else { 0 };
            waits && state.undelivered > MOST_UNDELIVERED
        });
        if is_full {
            obeyed.await;
        }
    }

    /// Brings the state machine up to date, calls `act` with it, and passes its outputs on.
    fn turn<R>(&self, act: impl FnOnce(&mut State, Now) -> R) -> R {
        let state = &mut *self.state.lock();
        let _vital = Vital::new("a change under the cluster's lock");
        let (now, due) = (now(), state.machine.poll_timeout());
        let (offset, master_heard_at) = (self.offset.load(Relaxed), self.master_heard_at.load(Relaxed));
        state.machine.handle(now, Input::Replication { offset, master_heard_at });
        self.pass_on(state, now);
        let result = act(state, now);
        self.pass_on(state, now);
        let next = state.machine.poll_timeout();
        if next < due {
            self.due_sooner.notify_one();
        }
        let overdue = next.max(now.ms) + state.settings.machine.node_timeout_ms / 2;
        self.ask_at.store(if state.orders.is_empty() { overdue } else { 0 }, Relaxed);
        self.awaits_offset.store(state.machine.awaits_offset(), Relaxed);
        result
    }

    fn pass_on(&self, state: &mut State, now: Now) {
        // A message for many nodes is encoded once.
        let mut last: Option<(Arc<Message>, Arc<Frame>)> = None;
        while let Some(output) = state.machine.poll_output() {
            match output {
                Output::Connect { conn, ip, port } => {
                    let source = state.settings.source;
                    let tls = state.settings.machine.tls.then(|| self.certificates.clone());
                    let is_tls = tls.is_some();
                    self.start_link(state, conn, is_tls, async move {
                        dial::to_host(&ip, port, source, tls.as_ref()).await
                    });
                }
                Output::Close { conn } => drop(state.links.remove(&conn)),
                Output::Send { conn, message } => {
                    last.take_if(|(encoded, _)| !Arc::ptr_eq(encoded, &message));
                    let (_, frame) = last.get_or_insert_with(|| {
                        let frame = Arc::new(state.machine.frame(&message));
                        (message, frame)
                    });
                    state.send(now, conn, frame.clone());
                }
                Output::WatchHost { conn, waited_ms, limit_ms } => {
                    if let Some(link) = state.links.get(&conn) {
                        link.host_watch.begin(waited_ms, limit_ms);
                    }
                }
                Output::Probe { shard, ip, port, timeout_ms } => {
                    let (bus, source) = (self.this(), state.settings.source);
                    self.runtime.spawn(async move {
                        let attempt = dial::to_host(&ip, port, source, None);
                        let outcome = tokio::time::timeout(Duration::from_millis(timeout_ms), attempt).await;
                        bus.handle(Input::Probed { shard, has_connected: matches!(outcome, Ok(Ok(_))) });
                    });
                }
                // The send cannot fail: the writer thread lives as long as the process.
                Output::Persist { seq, text } => drop(self.disk.send(Write::Nodes(seq, text))),
                Output::PersistRecords { text } => drop(self.disk.send(Write::Records(text))),
                Output::Log(line) => line.write(),
                Output::Record(event) => self.history.add(event),
                order => {
                    state.orders.push(order);
                    self.ask_at.store(0, Relaxed);
                    self.ordered.notify_one();
                }
            }
        }
    }

    fn start_link(
        &self,
        state: &mut State,
        conn: ConnId,
        is_tls: bool,
        socket: impl Future<Output = std::io::Result<Stream>> + Send + 'static,
    ) {
        state.links.insert(conn, Link::start(self.this(), &self.runtime, conn, is_tls, socket));
    }

    fn this(&self) -> Arc<ClusterBus> {
        self.me.upgrade().expect("a bus is only made inside an Arc")
    }
}

/// Exchanges the two client ports wherever a message names them.
fn swap_ports(Message { header, body }: &mut Message) {
    std::mem::swap(&mut header.port, &mut header.other_port);
    if let Body::Heartbeat { gossip, .. } = body {
        gossip.iter_mut().for_each(|news| std::mem::swap(&mut news.port, &mut news.other_port));
    }
}

impl State {
    fn send(&mut self, now: Now, conn: ConnId, frame: Arc<Frame>) {
        let Some(link) = self.links.get(&conn) else { return };
        link.send(frame);
        let (waiting, most) = (link.waiting(), self.settings.most_waiting);
        if most > 0 && waiting > most && link.is_stalled() {
            let peer = self.machine.describe_link(conn);
            warning!(
                "Freeing cluster link({peer}, used memory: {waiting}) due to exceeding send buffer memory limit."
            );
            self.over_limit += 1;
            self.lose(now, conn);
        }
    }

    fn lose(&mut self, now: Now, conn: ConnId) {
        self.links.remove(&conn);
        self.machine.handle(now, Input::Disconnected { conn });
    }
}

impl Bus for ClusterBus {
    fn visit(&self, act: &mut dyn FnMut(&mut Cluster, Now)) {
        self.turn(|state, now| act(&mut state.machine, now));
    }

    fn has_orders(&self, now_ms: Ms) -> bool {
        now_ms >= self.ask_at.load(Relaxed)
    }

    fn take_orders(&self) -> Vec<Output> {
        self.turn(|state, _| {
            state.undelivered = 0;
            self.obeyed.notify_waiters();
            std::mem::take(&mut state.orders)
        })
    }

    fn set_progress(&self, offset: u64, master_heard_at: Ms) {
        self.offset.store(offset, Relaxed);
        self.master_heard_at.store(master_heard_at, Relaxed);
        if self.awaits_offset.load(Relaxed) {
            self.turn(|_, _| ());
        }
    }

    fn configure(&self, config: &Config) {
        let settings = Settings::of(config);
        self.turn(|state, now| {
            if settings.machine != state.settings.machine {
                state.machine.configure(now, settings.machine.clone());
            }
            state.settings = settings;
        });
    }

    fn links(&self) -> LinkFigures {
        let state = self.state.lock();
        let waiting = state.links.iter().map(|(conn, link)| (*conn, link.waiting())).collect();
        LinkFigures { waiting, over_limit: state.over_limit }
    }

    fn drop_messages(&self, kind: Option<u16>) {
        self.state.lock().dropped_kind = kind;
    }
}
