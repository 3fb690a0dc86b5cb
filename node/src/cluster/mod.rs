//! Drives the state machine of the cluster: the bus's sockets, its timers, and `nodes.conf`.
//!
//! The machine lies behind a lock of its own (`bus.rs`). One thread serves its connections (`link.rs`) and timers, and another
//! writes its files (`file.rs`). Neither takes the engine's lock, so a node answers its peers during a long command, and while its
//! disk is slow or hangs. A task of the control thread brings the machine's orders to an engine that no client wakes.

pub mod apart;
mod bus;
mod copy;
mod file;
mod link;
pub mod migrate;
pub mod peer;
pub mod resharding;
mod settings;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

pub use bus::ClusterBus;
use bus::Write;
use file::NodesFile;
use redoubt_cluster::Input;
use redoubt_cluster::nodes_conf::NodesConf;
use redoubt_engine::config::{Config, MasterAddress};
use redoubt_history::Journal;
use redoubt_net::alarm::Alarm;
use redoubt_net::tls::Certificates;
use tokio::runtime::{Builder, Runtime};

use crate::clock;
use crate::fault::Vital;
use crate::shared::Shared;

/// The interval at which the deletion of lost slots' keys checks whether a pause is over.
const WHILE_PAUSED: Duration = Duration::from_millis(100);

/// A bus that listens, but neither accepts nor connects yet.
#[derive(Debug)]
pub struct Opened {
    /// The cluster bus.
    pub bus: Arc<ClusterBus>,
    file: Arc<NodesFile>,
    go: mpsc::Sender<Arc<ClusterBus>>,
}

/// Reads `nodes.conf` and writes it back, and listens on the bus's port. If the file says that the node is a replica, `config`
/// says so too afterwards. Only a new node needs a disk that takes writes.
pub async fn open(
    config: &mut Config,
    certificates: &Certificates,
    history: &Journal,
) -> Result<Opened, String> {
    config.bus_port()?;
    let path = config.dir.join(&config.cluster_config_file);
    let file = NodesFile::open(&path)?;
    let records = file.read_records(history)?;
    let conf = file.read_nodes(config.tls_cluster, has_data(config), history)?;
    config.replicaof = conf.as_ref().and_then(|conf| master_in(conf, config.tls_replication));
    let is_member = conf.is_some();
    let (go, begins) = mpsc::channel();
    let (made, runtime) = tokio::sync::oneshot::channel();
    spawn("cluster-bus", move || match event_loop() {
        Ok((runtime, alarm)) => {
            let _ = made.send(Ok(runtime.handle().clone()));
            if let Ok(bus) = begins.recv() {
                runtime.block_on(serve(bus, alarm));
            }
        }
        Err(error) => drop(made.send(Err(error))),
    })?;
    let runtime = runtime.await.map_err(|_| "The thread of the cluster bus has ended")??;
    let (disk, writes) = mpsc::channel();
    let bus = ClusterBus::new(config, (conf, records), runtime, certificates, disk, history);
    bus.listen(config)?;
    let (writer, file) = (bus.clone(), Arc::new(file));
    let opened = Opened { bus, file: file.clone(), go };
    spawn("cluster-file", move || {
        for write in writes {
            match write {
                Write::Nodes(seq, text) => writer.persisted(seq, file.write(&text)),
                Write::Records(text) => {
                    let result = file.write_records(&text);
                    writer.records_fail.store(result.is_err(), Relaxed);
                    writer.handle(Input::RecordsPersisted(result));
                }
            }
        }
    })?;
    match opened.bus.saved().await {
        Ok(()) => Ok(opened),
        // A member has its id on disk already. The bus tries again, and meanwhile sends no vote or claim that the file lacks.
        Err(_) if is_member => Ok(opened),
        Err(error) => Err(format!(
            "Fatal: can't update cluster config file: {error}. Check that its folder is writable, and that its disk has room."
        )),
    }
}

impl Opened {
    /// Makes the engine a member, before it loads its files. A replica contacts the other nodes at once. A master stays
    /// silent until it has loaded, so that a replica takes over if that takes long.
    pub fn join(&self, shared: &Arc<Shared>) {
        shared.rereading.add(self.file.clone());
        let engine = &mut shared.lock().engine;
        engine.join_cluster(self.bus.clone());
        if !engine.is_master() {
            self.begin();
        }
        tokio::spawn(bring_orders(shared.clone(), self.bus.clone()));
        self.bus.watch_health(shared.health.subscribe());
    }

    /// Reports to the cluster that the node has loaded its files.
    pub fn data_loaded(self, shared: &Shared) {
        let mut core = shared.lock();
        core.engine.tell_cluster_of_keys();
        let _ = shared.deliver(&mut core);
        drop(core);
        self.begin();
    }

    /// Starts the bus. A second call does nothing.
    fn begin(&self) {
        let _ = self.go.send(self.bus.clone());
    }
}

/// Makes the engine carry out the orders of the bus as they come, for ever.
async fn bring_orders(shared: Arc<Shared>, bus: Arc<ClusterBus>) {
    let _vital = Vital::new("what brings the cluster's orders");
    tokio::spawn(crate::cluster::resharding::drive_all(shared.clone()));
    loop {
        let (more, paused) = {
            let mut core = shared.lock();
            core.engine.running.now_ms = clock::unix_ms();
            core.engine.take_orders();
            let more = core.engine.drop_lost_keys();
            let _ = shared.deliver(&mut core);
            (more, core.engine.writes_paused())
        };
        shared.flush_replicas();
        match (more, paused) {
            (true, false) => tokio::task::yield_now().await,
            (true, true) => drop(tokio::time::timeout(WHILE_PAUSED, bus.ordered.notified()).await),
            (false, _) => bus.ordered.notified().await,
        }
    }
}

fn has_data(config: &Config) -> bool {
    [&config.dbfilename, &config.appenddirname].iter().any(|name| config.dir.join(name).exists())
}

fn master_in(conf: &NodesConf, tls: bool) -> Option<MasterAddress> {
    let master = conf.myself()?.master?;
    let line = conf.nodes.iter().find(|node| node.id == master && !node.ip.is_empty())?;
    Some(MasterAddress { host: line.ip.to_string(), port: if tls { line.tls_port } else { line.tcp_port } })
}

fn spawn(name: &'static str, work: impl FnOnce() + Send + 'static) -> Result<(), String> {
    let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
        let _vital = Vital::new(name);
        work();
    });
    thread.map(drop).map_err(|error| format!("Can't start the thread {name}: {error}"))
}

/// The event loop of the bus's thread, and its timer.
fn event_loop() -> Result<(Runtime, Alarm), String> {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("Can't start the runtime of the cluster bus: {error}"))?;
    let alarm = runtime.block_on(async { Alarm::new() })?;
    Ok((runtime, alarm))
}

/// Accepts peers and runs the timers, for ever.
async fn serve(bus: Arc<ClusterBus>, mut alarm: Alarm) {
    bus.accept();
    loop {
        let wait = Duration::from_millis(bus.tick().saturating_sub(clock::monotonic_ms()));
        tokio::select! {
            () = alarm.until(Instant::now() + wait) => {}
            () = bus.due_sooner.notified() => {}
        }
        // Serve the connections before the timers, so that a message that has arrived is never taken for missing.
        tokio::task::yield_now().await;
    }
}
