//! The state that the tasks of a proxy share: the configuration, the master's address, and the figures behind `/metrics`.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use redoubt_net::http::Metrics;
use redoubt_net::stream::Stream;
use redoubt_net::tls::Certificates;
use redoubt_net::{dial, listen};
use redoubt_wire::{notice, verbose, warning};
use socket2::SockRef;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::config::Config;
use super::lateness::Lateness;
use crate::core::Terms;
use crate::core::finder::{Address, Finder, Report};

/// The longest wait for a connection with its handshake.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The silence after which the kernel checks that a link's host still knows it.
const KEEPALIVE_SECS: u64 = 10;
/// The time for which the sources are asked often after a sign of trouble.
const HURRY_MS: u64 = 500;
/// The least time between two warnings about closed clients. The rest are logged at the level `verbose`.
const WARNING_MS: u64 = 1000;

/// The reasons for which the proxy closes a client, as the label `reason` has them.
#[derive(Clone, Copy, Debug)]
pub enum Reason {
    Doubt,
    State,
    NoMaster,
    Buffers,
    MaxClients,
}

const REASONS: [&str; 5] = ["doubt", "state", "no_master", "buffers", "maxclients"];

/// A sign that the master may change. The kinds age apart, so that an application with slow commands learns of a kill as soon as others.
#[derive(Clone, Copy, Debug)]
pub enum Trouble {
    /// A link has broken, or the probe has had no answer.
    Link,
    LateReply,
}

#[derive(Debug, Default)]
pub struct Figures {
    pub clients: Cell<usize>,
    pub with_session: Cell<usize>,
    pub waiting: Cell<usize>,
    pub buffer_bytes: Cell<usize>,
    pub connections: Cell<usize>,
    pub moves: Cell<usize>,
    pub recovered: Cell<usize>,
    pub repeated: Cell<usize>,
    master_changes: Cell<usize>,
    closed: [Cell<usize>; REASONS.len()],
}

#[derive(Debug)]
pub struct Shared {
    pub config: Config,
    pub terms: Rc<Terms>,
    pub figures: Figures,
    /// The buffer of every read. A client's own buffers hold only what has to wait.
    pub scratch: RefCell<Box<[u8]>>,
    /// Wakes all tasks when the master has changed, or the proxy stops.
    pub news: Notify,
    /// Wakes the tasks that ask the sources.
    pub trouble: Notify,
    /// The master has answered the last probe.
    pub is_master_up: Cell<bool>,
    pub lateness: Lateness,
    tls: Option<Certificates>,
    started: Instant,
    finder: RefCell<Finder>,
    master: RefCell<Option<Address>>,
    /// The first and the last sign of the latest [`Trouble`] of each kind.
    troubled_ms: [Cell<(u64, u64)>; 2],
    warned_ms: Cell<Option<u64>>,
    is_stopping: Cell<bool>,
}

impl Shared {
    pub fn new(config: Config, tls: Option<Certificates>) -> Shared {
        let terms = Terms::new(u64::from(config.master_timeout_secs) * 1000, config.resubscribes);
        Shared {
            config,
            terms: Rc::new(terms),
            figures: Figures::default(),
            scratch: RefCell::new(vec![0; 128 << 10].into()),
            news: Notify::new(),
            trouble: Notify::new(),
            is_master_up: Cell::new(false),
            lateness: Lateness::default(),
            tls,
            started: Instant::now(),
            finder: RefCell::default(),
            master: RefCell::default(),
            troubled_ms: Default::default(),
            warned_ms: Cell::default(),
            is_stopping: Cell::new(false),
        }
    }

    /// The monotonic time.
    pub fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// The instant of a monotonic time.
    pub fn instant_of(&self, ms: u64) -> Instant {
        self.started + Duration::from_millis(ms)
    }

    /// Connects to a node or a Sentinel.
    pub async fn dial(&self, Address { host, port }: &Address) -> io::Result<Stream> {
        let stream = timeout(DIAL_TIMEOUT, dial::to_host(host, *port, None, self.tls.as_ref())).await??;
        if let Some(certificates) = &self.tls {
            // Clients' passwords go to this server.
            stream.check_server(certificates, host)?;
        }
        listen::tune(stream.tcp(), KEEPALIVE_SECS);
        // The sources may still reach a master that this host has lost.
        let patience = Duration::from_millis(self.terms.master_timeout_ms).max(DIAL_TIMEOUT);
        let _ = SockRef::from(stream.tcp()).set_tcp_user_timeout(Some(patience));
        Ok(stream)
    }

    /// The master's address, as soon as one is known.
    pub async fn master(&self) -> Address {
        loop {
            if let Some(master) = self.master.borrow().clone() {
                return master;
            }
            self.news.notified().await;
        }
    }

    /// Takes the report of `source`.
    pub fn report(&self, source: &Address, report: Report) {
        let Report { master, epoch } = report.clone();
        if self.finder.borrow_mut().handle(self.now_ms(), report) {
            notice!("The master is {master}, of epoch {epoch}, says {source}");
            if self.master.replace(Some(master)).is_some() {
                self.figures.master_changes.update(|count| count + 1);
            }
            self.news.notify_waiters();
        }
    }

    /// The number of times that one master has followed another.
    pub fn master_changes(&self) -> usize {
        self.figures.master_changes.get()
    }

    /// Has the sources asked often for a while.
    pub fn note_trouble(&self, kind: Trouble) {
        let (now_ms, signs) = (self.now_ms(), &self.troubled_ms[kind as usize]);
        let (first_ms, last_ms) = signs.get();
        if now_ms - last_ms < HURRY_MS {
            signs.set((first_ms, now_ms));
        } else {
            signs.set((now_ms, now_ms));
            self.trouble.notify_waiters();
        }
    }

    /// The time for which the latest trouble has lasted, if it still does.
    pub fn trouble_ms(&self) -> Option<u64> {
        let now_ms = self.now_ms();
        let lasting =
            self.troubled_ms.iter().map(Cell::get).filter(|(_, last_ms)| now_ms - last_ms < HURRY_MS);
        lasting.map(|(first_ms, _)| now_ms - first_ms).min()
    }

    /// Counts and logs a client that the proxy closes.
    pub fn note_closed(&self, reason: Reason, why: &dyn std::fmt::Display) {
        self.figures.closed[reason as usize].update(|count| count + 1);
        let now_ms = self.now_ms();
        if self.warned_ms.get().is_none_or(|warned_ms| now_ms - warned_ms >= WARNING_MS) {
            self.warned_ms.set(Some(now_ms));
            warning!("A client is closed: {why}.");
        } else {
            verbose!("A client is closed: {why}.");
        }
    }

    /// Makes all clients end after their requests in flight.
    pub fn stop(&self) {
        self.is_stopping.set(true);
        self.news.notify_waiters();
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    /// The answer to `/ready`.
    pub fn readiness(&self) -> Result<(), String> {
        match &*self.master.borrow() {
            None => Err("No source has named a master. The proxy's log says why.".into()),
            Some(master) if !self.is_master_up.get() => Err(format!("The master {master} does not answer.")),
            Some(_) => Ok(()),
        }
    }

    /// The line of `systemctl status`.
    pub fn status(&self) -> String {
        match (self.readiness(), &*self.master.borrow()) {
            (Ok(()), Some(master)) => format!("Master {master}, {} clients", self.figures.clients.get()),
            (outcome, _) => outcome.err().unwrap_or_default(),
        }
    }

    pub fn metrics(&self) -> Metrics {
        let (figures, mut metrics) =
            (&self.figures, Metrics::of_program("redoubt-proxy", self.readiness().is_ok()));
        for (name, help, value) in [
            ("clients", "Connected clients.", &figures.clients),
            (
                "clients_with_session",
                "Clients whose writes in flight would survive a failover.",
                &figures.with_session,
            ),
            ("clients_waiting", "Clients that wait for a master.", &figures.waiting),
            ("buffer_bytes", "Memory of all clients' buffers.", &figures.buffer_bytes),
        ] {
            metrics.gauge(&format!("redoubt_proxy_{name}"), help, &[], value.get() as f64);
        }
        for (name, help, value) in [
            ("connections", "Clients that have connected.", &figures.connections),
            ("master_changes", "Times that another node has become the master.", &figures.master_changes),
            ("moves", "Times that a client has gone on with a new link.", &figures.moves),
            ("recovered_replies", "Replies that a master has handed over after a break.", &figures.recovered),
            (
                "repeated_requests",
                "Requests that had not run at a break, and were sent again.",
                &figures.repeated,
            ),
        ] {
            metrics.counter(&format!("redoubt_proxy_{name}_total"), help, &[], value.get() as f64);
        }
        for (reason, count) in REASONS.iter().zip(&figures.closed) {
            let help = "Clients that the proxy has closed.";
            metrics.counter(
                "redoubt_proxy_closed_clients_total",
                help,
                &[("reason", reason)],
                count.get() as f64,
            );
        }
        if let Some(master) = &*self.master.borrow() {
            let labels = [("address", &master.to_string()[..])];
            metrics.flag(
                "redoubt_proxy_master_up",
                "Whether the master answers.",
                &labels,
                self.is_master_up.get(),
            );
        }
        metrics
    }
}
