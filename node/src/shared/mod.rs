//! What all threads of a node share: the engine behind its lock, and the delivery of its outputs (`delivery.rs`).
//!
//! The lock is held for one batch of one client. [`Shared`] and [`Core`] also carry the state of each part of the node, as
//! a value of that part's own type. The part's module has the functions that work on it.

mod busy_script;
mod client_memory;
mod delivery;
mod fairness;
mod lock_priority;
mod pause;

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Instant;

use busy_script::BusyScript;
use client_memory::ClientMemory;
pub use delivery::{Delivered, note_output_overrun};
use fairness::{FairGuard, Fairness, PATIENCE};
use lock_priority::LockPriority;
use parking_lot::{Mutex, MutexGuard};
pub use pause::pause_over;
use redoubt_engine::Engine;
use redoubt_engine::facts::ShutdownPhase;
use redoubt_engine::request::Shutdown;
use redoubt_engine::session::ClientId;
use redoubt_keyspace::Trash;
use redoubt_net::tls::Certificates;
use redoubt_wire::service::{PidFile, Service};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::{Notify, Semaphore, oneshot};

use crate::activity::Health;
use crate::buffers::outbox::Outbox;
use crate::cluster::ClusterBus;
use crate::fault::Vital;
use crate::persistence::aof::Aof;
use crate::persistence::aside::Aside;
use crate::persistence::damage::Kept;
use crate::persistence::reread::Rereading;
use crate::persistence::snapshot_point::SnapshotPoints;
use crate::replication::feeding::{Feeding, Replicas};
use crate::replication::insync::InSync;
use crate::settings::Settings;

/// The maximum number of connections that keep an input buffer of their own.
pub(crate) const MOST_OWNERS: usize = 8;
/// The maximum number of slow commands that run at once. Each has a thread, and working copies of what it reads.
pub(crate) const SLOW_COMMANDS: u32 = 4;

/// The state shared by the workers, the control thread and the pool.
#[derive(Debug)]
pub struct Shared {
    core: Mutex<Core>,
    fairness: Fairness,
    flushes: delivery::Flushes,
    lock_priority: LockPriority,
    /// The second core, to which a slow script lends the engine.
    pub(crate) busy_script: BusyScript,
    /// The task that owns the Unix socket.
    pub(crate) unix_acceptor: Mutex<Option<tokio::task::JoinHandle<()>>>,
    /// The certificates of all listeners and links.
    pub certificates: Certificates,
    /// The files and the listeners that follow the directives.
    pub settings: Settings,
    /// The pid file that this node has written.
    pub pidfile: Option<PidFile>,
    /// The process's link to its supervisor.
    pub service: Service,
    /// Requests to the control thread.
    pub control: UnboundedSender<Control>,
    /// Notified when a pause ends early.
    pub unpaused: Notify,
    /// Wakes the task that drives replication.
    pub replication: Arc<Notify>,
    /// Notified when a replica has acknowledged something, or the role has changed.
    pub acknowledged: Notify,
    /// Notified when a slot migration needs a driver.
    pub migration_begun: Notify,
    /// The driver's state for the append-only file.
    pub aof: Aof,
    /// Whether the node can do its job.
    pub health: Health,
    /// The state of data and files that are set aside before they are replaced.
    pub aside: Aside,
    /// The damaged files that this run has met.
    pub(crate) damaged: Kept,
    /// The small files that are checked now and then.
    pub(crate) rereading: Rereading,
    /// The bus, in cluster mode.
    pub cluster: Option<Arc<ClusterBus>>,
    /// The permits for connections to own an input buffer.
    pub(crate) owners: Arc<Semaphore>,
    /// The places of slow commands that run without the engine's lock.
    pub(crate) slow_commands: Semaphore,
    /// The output sides of all replicas.
    pub(crate) replicas: Replicas,
    /// Sends garbage to the pool to be freed.
    pub trash: UnboundedSender<Vec<Trash>>,
}

/// The state that the engine's lock guards.
#[derive(Debug)]
pub struct Core {
    /// The database engine.
    pub engine: Engine,
    pub(crate) outboxes: HashMap<ClientId, Arc<Outbox>, ahash::RandomState>,
    /// The jobs that have or wait for the snapshot point.
    pub snapshot_points: SnapshotPoints,
    /// The driver's part in replication.
    pub(crate) feeding: Feeding,
    /// The driver's part in the in-sync set.
    pub(crate) insync: InSync,
    pub(crate) client_memory: ClientMemory,
}

/// The engine's lock, held for one batch. It cannot be held across an `.await` of a task, since it must not move to another
/// thread. A panic while it is held ends the process: see `fault.rs`.
#[derive(Debug)]
pub struct Locked<'a> {
    // The panic guard, which is dropped first, so that after a panic nobody gets the lock before the process has ended.
    _vital: Vital,
    core: FairGuard<'a, Core>,
}

impl Deref for Locked<'_> {
    type Target = Core;

    #[inline]
    fn deref(&self) -> &Core {
        &self.core
    }
}

impl DerefMut for Locked<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Core {
        &mut self.core
    }
}

/// The reply to a SHUTDOWN after which the process goes on.
pub(crate) const SHUTDOWN_FAILED: &str = "ERR Errors trying to SHUTDOWN. Check logs.";

/// A request to the control thread.
#[derive(Debug)]
pub enum Control {
    /// SHUTDOWN, or a signal that means it.
    Shutdown {
        /// The options of the shutdown.
        options: Shutdown,
        /// A signal asked for the shutdown. The timer decides when a signal acts, so that DEBUG PAUSE-CRON holds it up.
        by_signal: bool,
        /// Receives the error reply if the process keeps running.
        answer: oneshot::Sender<String>,
    },
    /// SHUTDOWN ABORT: call off the shutdown in progress.
    AbortShutdown,
}

impl Shared {
    /// Creates the shared state around `engine`.
    pub fn new(
        engine: Engine,
        pidfile: Option<PidFile>,
        service: Service,
        control: UnboundedSender<Control>,
        trash: UnboundedSender<Vec<Trash>>,
    ) -> Self {
        let core = Core::new(engine);
        let aof = Aof::new(core.engine.figures.facts.persistence.file.figures.clone());
        Shared {
            core: Mutex::new(core),
            flushes: delivery::Flushes::default(),
            fairness: Fairness::default(),
            lock_priority: LockPriority::default(),
            busy_script: BusyScript::default(),
            unix_acceptor: Mutex::default(),
            certificates: Certificates::default(),
            settings: Settings::default(),
            pidfile,
            service,
            control,
            unpaused: Notify::new(),
            replication: Arc::default(),
            acknowledged: Notify::new(),
            migration_begun: Notify::new(),
            aof,
            health: Health::default(),
            aside: Aside::default(),
            damaged: Kept::default(),
            rereading: Rereading::default(),
            cluster: None,
            owners: Arc::new(Semaphore::new(MOST_OWNERS)),
            slow_commands: Semaphore::new(SLOW_COMMANDS as usize),
            replicas: Replicas::default(),
            trash,
        }
    }

    /// Takes the engine's lock, for one batch and never across an `.await`.
    #[inline]
    pub fn lock(&self) -> Locked<'_> {
        self.hold(self.core.try_lock().unwrap_or_else(|| self.wait(BusyScript::wait_outside)))
    }

    /// As [`Shared::lock`], but gives up at `deadline`. For threads that serve no clients.
    pub fn lock_until(&self, deadline: Instant) -> Option<Locked<'_>> {
        self.fairness.insist(|| self.core.try_lock_until(deadline)).map(|core| self.hold(core))
    }

    /// Takes the engine's lock like [`Shared::lock`], but does not wait for the end of a slow script
    /// (`busy_script.rs`). The caller may then find half a script in the engine, and nothing but the engine
    /// in the core.
    #[inline]
    pub fn visit(&self) -> Locked<'_> {
        let core = self.core.try_lock().or_else(|| self.lock_priority.after_turn(|| self.core.try_lock()));
        self.hold(core.unwrap_or_else(|| self.wait(BusyScript::wait_inside)))
    }

    /// Waits for the engine's lock. If that takes long, or a script is busy, `wait_on` does the rest of the waiting.
    #[cold]
    fn wait<'a>(
        &'a self,
        wait_on: impl FnOnce(&'a BusyScript, &'a Mutex<Core>) -> MutexGuard<'a, Core>,
    ) -> MutexGuard<'a, Core> {
        let core = if self.busy_script.is_open() { None } else { self.core.try_lock_for(PATIENCE) };
        core.unwrap_or_else(|| self.fairness.insist(|| wait_on(&self.busy_script, &self.core)))
    }

    #[inline]
    fn hold<'a>(&'a self, core: MutexGuard<'a, Core>) -> Locked<'a> {
        Locked { _vital: Vital::new("a change under the engine's lock"), core: self.fairness.hold(core) }
    }

    /// The certificates for an outgoing link, if `uses_tls`.
    pub fn tls_if(&self, uses_tls: bool) -> Option<Certificates> {
        uses_tls.then(|| self.certificates.clone())
    }

    /// Asks for a shutdown. The returned receiver yields the error reply if the process keeps running.
    pub(crate) fn request_shutdown(&self, options: Shutdown, by_signal: bool) -> oneshot::Receiver<String> {
        self.lock().engine.figures.facts.process.shutdown.get_or_insert(ShutdownPhase::Requested);
        let (answer, over) = oneshot::channel();
        // The send cannot fail: the control thread serves requests until the process ends.
        let _ = self.control.send(Control::Shutdown { options, by_signal, answer });
        over
    }

    /// Runs one step of a background thread's work under the engine's lock. Clients go first
    /// (`lock_priority.rs`).
    pub fn background_turn<T>(&self, work: impl FnOnce(&mut Core) -> T) -> T {
        self.lock_priority.turn(|| self.lock(), |mut core| work(&mut core))
    }
}

impl Core {
    pub(crate) fn new(engine: Engine) -> Core {
        Core {
            engine,
            outboxes: HashMap::default(),
            snapshot_points: SnapshotPoints::default(),
            feeding: Feeding::default(),
            insync: InSync::default(),
            client_memory: ClientMemory::default(),
        }
    }

    /// Registers a connection and its outbox.
    pub fn connect(&mut self, addr: &str, laddr: &str, fd: i32, now_ms: i64) -> (ClientId, Arc<Outbox>) {
        let id = self.engine.connect(addr, laddr, fd, now_ms);
        let outbox = Arc::new(Outbox::default());
        self.outboxes.insert(id, outbox.clone());
        (id, outbox)
    }

    /// Forgets a connection.
    pub fn disconnect(&mut self, id: ClientId) {
        self.outboxes.remove(&id);
        self.note_weight(id, 0);
        self.engine.answer_was_taken(id);
        self.engine.disconnect(id);
    }
}
