//! Puts a node together from its parts, loads its data, and runs it until it ends.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use redoubt_engine::Engine;
use redoubt_engine::config::{Baseline, Config};
use redoubt_engine::load::Loading;
use redoubt_net::alarm::Alarm;
use redoubt_net::tls::Certificates;
use redoubt_wire::acl::Users;
use redoubt_wire::directives::declared::Ledger;
use redoubt_wire::service::{PidFile, Service};
use redoubt_wire::{notice, warning};
use tokio::signal::unix::{SignalKind, signal};

use super::found::Found;
use crate::connection::listener;
use crate::persistence::aof::{self, Mark};
use crate::persistence::aside::Aside;
use crate::persistence::leftovers::{self, remove_files};
use crate::persistence::newest::{Overlooked, Said};
use crate::process::script_host::ScriptHost;
use crate::process::{cron, facts, health, history, shutdown, watchdog};
use crate::replication::insync::resume_insync;
use crate::settings::declared::{Declared, reload};
use crate::settings::{Settings, network};
use crate::shared::Shared;
use crate::worker::Workers;
use crate::{clock, cluster, http, replication};

/// The configuration's files, as the start has read them.
pub(super) struct Files {
    pub config_file: Option<PathBuf>,
    pub baseline: Baseline,
    pub declared: Option<(Declared, Ledger)>,
    pub said: Said,
}

pub(super) async fn run(
    mut config: Config,
    users: Users,
    certificates: Certificates,
    Files { config_file, baseline, declared, said }: Files,
    service: Service,
    background: bool,
    restores: bool,
) -> Result<ExitCode, String> {
    // Take these descriptors before any client can use up the spare ones.
    let alarms = (Alarm::new()?, Alarm::new()?);
    let hangups = signal(SignalKind::hangup()).map_err(|e| format!("Can't watch for signals: {e}"))?;
    let workers =
        Workers::start(config.io_threads as usize).map_err(|e| format!("Can't start worker threads: {e}"))?;
    // A worker accepts connections: the control thread is blocked during a slow script, which a new connection may come
    // to kill.
    let acceptor = workers.first().clone();
    let listeners = {
        let _within = acceptor.enter();
        network::addresses(&config).listen(&certificates)
    };
    let listeners = listeners.map_err(|e| e.to_string())?;
    let mut http_server = redoubt_net::http::Server::new(certificates.clone());
    http_server.listen(network::http_address(&config))?;
    let port = if listeners.tcp.addresses().is_empty() { 0 } else { config.shown_port() };
    notice!("Running mode={}, port={port}.", if config.cluster_enabled { "cluster" } else { "standalone" });
    let journal = history::open(&config);
    declared.iter().for_each(|(declared, _)| declared.report_damage(&journal));
    let member = match config.cluster_enabled {
        true => Some(cluster::open(&mut config, &certificates, &journal).await?),
        false => None,
    };
    // Inspect the stored files only now: in a cluster the node learns its role from `nodes.conf`.
    let overlooked = Overlooked::find(&mut config, said, restores);
    let mark = Mark::open(&config);
    let mut found = Found::read(&config, &mark, restores)?;
    found.is_read_only = overlooked == Overlooked::ReadOnly;
    leftovers::clear_snapshots(&config);
    let rewrites = leftovers::clear_rewrites(config.clone(), config_file.clone());
    let (control, requests) = tokio::sync::mpsc::unbounded_channel();
    let (trash, mut garbage) = tokio::sync::mpsc::unbounded_channel();
    std::thread::Builder::new()
        .name("lazyfree".into())
        .spawn(move || while garbage.blocking_recv().is_some() {})
        .map_err(|e| format!("Can't start the thread that frees memory: {e}"))?;
    let pidfile = PidFile::write(config.pidfile.as_deref(), background);
    let now_ms = clock::unix_ms();
    let described = network::addresses(&config).describe();
    let mut engine = Engine::new(config, rand::random(), clock::monotonic_ns);
    engine.start_with_users(users);
    let (declared, ledger) = declared.unzip();
    engine.settings.ledger = ledger.map(Box::new);
    engine.figures.history = journal;
    engine.figures.facts.process =
        facts::process(config_file.as_deref(), described, service.supervisor(), now_ms);
    engine.figures.facts.process.tls = Some(Arc::new(network::ShownCertificates(certificates.clone())));
    engine.figures.facts.memory = facts::memory_now;
    engine.figures.facts.cpu = facts::cpu_now;
    engine.figures.facts.persistence.last_save_ms = now_ms;
    engine.driver.memory_used = redoubt_values::memory::used;
    engine.driver.host_bytes = facts::host_bytes();
    engine.driver.boot_ms = clock::boot_ms;
    engine.driver.courier = Some(Arc::new(crate::cluster::migrate::Connections::new(certificates.clone())));
    found.set_up(&mut engine);
    let mut shared = Shared::new(engine, pidfile, service, control, trash);
    shared.settings = Settings::new(config_file, baseline, declared, http_server);
    shared.aof.mark = mark;
    shared.certificates = certificates;
    shared.cluster = member.as_ref().map(|member| member.bus.clone());
    let shared = Arc::new(shared);
    Aside::attach(&shared);
    if let Some(member) = &member {
        member.join(&shared);
    }
    found.recall_replica(&mut shared.lock().engine);
    shared.lock().engine.scripts.outside = Some(Arc::new(ScriptHost(Arc::downgrade(&shared))));
    shutdown::on_signals(shared.clone());
    let loops = [workers.all(), &[tokio::runtime::Handle::current()]].concat();
    listener::accept(listeners, &shared, Arc::new(workers));
    if let Some(declared) = &shared.settings.declared {
        declared.note_limits(&shared);
        shared.rereading.add(declared.clone());
    }
    http::serve(&shared);
    tokio::spawn(watchdog::run(shared.clone()));
    tokio::spawn(rewrites);
    let shutdowns = tokio::spawn(shutdown::serve(shared.clone(), requests));
    // Redis's own tests wait for this line, together with the PID above.
    notice!("Server initialized");
    if let Err(error) = health::start(shared.clone(), loops) {
        warning!(
            "Can't start the thread that watches this node's health: {error}. A sick disk goes unnoticed."
        );
    }
    let config = shared.lock().engine.settings.config.clone();
    let is_empty = found.is_empty();
    let loader = shared.clone();
    aof::start_thread(shared.clone())
        .map_err(|e| format!("Can't start the thread of the append-only file: {e}"))?;
    let load = move || found.load(&loader, &config);
    let recalled = match tokio::task::spawn_blocking(load).await {
        Ok(Ok(recalled)) => recalled,
        Ok(Err(error)) => {
            remove_files(&shared);
            return Err(error);
        }
        Err(panic) => return Err(format!("Loading the DB ended by a fault of this program: {panic}")),
    };
    // The bus must know this node's copy before it says that the node has loaded.
    resume_insync(&shared, recalled);
    if let Some(member) = member {
        member.data_loaded(&shared);
    }
    overlooked.conclude(&shared);
    if is_empty || !shared.lock().engine.has_data() {
        shared.lock().engine.replication.feed.note_empty_start();
    }
    shared.lock().engine.dataset.loading = Loading::No;
    let kind = match (port, shared.lock().engine.settings.config.port) {
        (0, _) => "unix",
        (_, 0) => "tls",
        _ => "tcp",
    };
    notice!("Ready to accept connections {kind}");
    let status = watchdog::status(&shared.lock());
    shared.service.ready(&status);
    tokio::spawn(cron::run(shared.clone(), alarms.0));
    tokio::spawn(history::watch(shared.clone(), alarms.1));
    tokio::spawn(replication::run(shared.clone()));
    if let Some(declared) = shared.settings.declared.clone() {
        tokio::spawn(reload::run(shared.clone(), declared, hangups));
    }
    shutdowns.await.map_err(|fault| format!("A fault of this program ended it: {fault}"))?;
    Ok(ExitCode::SUCCESS)
}
