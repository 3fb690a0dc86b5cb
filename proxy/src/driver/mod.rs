//! The program: from a command line to a proxy that serves, or to one message that says what is wrong.
//!
//! Everything runs on one thread. A proxy serves the applications of one host or pod, and does far less for a request than they do.

mod config;
mod connection;
mod finding;
mod lateness;
mod shared;

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use config::Config;
use redoubt_net::http::{self, Answer, Question};
use redoubt_net::listen::{self, Addresses};
use redoubt_net::open_files;
use redoubt_net::tls::{Certificates, Checked, Purpose};
use redoubt_wire::directives::check::Check;
use redoubt_wire::directives::{self, CommandLine};
use redoubt_wire::service::{Service, Supervision};
use redoubt_wire::{build, log, notice, warning};
use shared::Shared;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio::time::{interval, sleep, timeout};

const USAGE: &str = "usage: redoubt-proxy [FILE] [--name value ...]

Runs beside an application, which connects to it as to one Redis. It follows
the master, and has each write run once through a failover.

FILE is the proxy.conf that `redoubtctl init` writes into application/.
Options are directives that follow those of the file:
  redoubt-proxy application/proxy.conf --port 6400
  redoubt-proxy --sentinel 10.0.0.1 26379 --master-name mymaster

--check-config     lists every problem of FILE, and starts nothing
-h, --help         this text
-v, -V, --version  the version

The manual, with all directives: /usr[/local]/share/doc/redoubt/docs/proxy.md";

/// The descriptors that the proxy needs besides the two of each client.
const OWN_FILES: u64 = 128;
/// The time that the requests in flight get when the proxy is told to stop.
const LAST_REPLIES: Duration = Duration::from_secs(5);
const BACKLOG: u32 = 4096;

/// Runs a proxy with these arguments (without the program's name) until it is told to end.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let asked = match args.first().and_then(|arg| arg.to_str()) {
        None | Some("-h" | "--help") => USAGE.into(),
        Some("-v" | "-V" | "--version") => format!("redoubt-proxy {}", build::version()),
        _ => {
            return Check::run(&args, examine).unwrap_or_else(|| match start(args) {
                Ok(()) => ExitCode::SUCCESS,
                Err(message) => {
                    let _ = writeln!(io::stderr(), "{message}");
                    ExitCode::FAILURE
                }
            });
        }
    };
    // A closed pipe, as with `head`, is no error.
    let _ = writeln!(io::stdout(), "{asked}");
    ExitCode::SUCCESS
}

fn examine(check: &mut Check) {
    let Some(config) = check.load(Config::read) else { return };
    for problem in config.problems() {
        check.blame(problem.0, problem.1);
    }
    for error in config.tls.iter().flat_map(|settings| Checked::problems(settings, Purpose::Client)) {
        check.blame(error.directive, error.why);
    }
}

fn start(args: Vec<OsString>) -> Result<(), String> {
    // Where this fails, a password stays in the list of processes, which is no reason not to serve.
    let _ = directives::hide_in_process_list();
    let directives =
        CommandLine::parse(args).load(&mut io::stdin().lock()).map_err(|error| error.to_string())?;
    let config = Config::read(&directives).map_err(|error| error.to_string())?;
    if let Some((directive, why)) = config.problems().into_iter().next() {
        return Err(format!("{directive}: {why}"));
    }
    let (level, file) = (config.loglevel, config.logfile.clone());
    log::init(log::Config { level, role: log::Role::Proxy, format: log::Format::Redis, file, syslog: None })
        .map_err(|error| error.to_string())?;
    let _writer = log::start_writer();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("Can't start the event loop: {error}"))?;
    tokio::task::LocalSet::new().block_on(&runtime, serve(config))
}

async fn serve(mut config: Config) -> Result<(), String> {
    let service = Service::start(Supervision::Auto, "Starting");
    let files = open_files::raise_to(2 * config.maxclients as u64 + OWN_FILES);
    let most_clients = (files.saturating_sub(OWN_FILES) / 2) as usize;
    if most_clients < config.maxclients {
        warning!(
            "maxclients is lowered to {most_clients}, since only {files} files may be open. Raise `ulimit -n`."
        );
        config.maxclients = most_clients;
    }
    let tls = config.tls.as_ref().map(|settings| Certificates::load(settings, Purpose::Client));
    let shared = Rc::new(Shared::new(config, tls.transpose().map_err(|error| error.to_string())?));
    let config = &shared.config;
    let on_signal = |kind| signal(kind).map_err(|error| format!("Can't handle signals: {error}"));
    let (mut terminated, mut interrupted) =
        (on_signal(SignalKind::terminate())?, on_signal(SignalKind::interrupt())?);
    // As with a node, the end of a terminal or a log's rotation must not end the process.
    let _hangups = on_signal(SignalKind::hangup())?;

    let addresses = Addresses {
        bind: &config.bind,
        port: config.port,
        tls_port: 0,
        backlog: BACKLOG,
        unixsocket: config.unixsocket.as_deref(),
        unixsocketperm: config.unixsocketperm,
        unixsocketgroup: &config.unixsocketgroup,
    };
    let listeners = addresses.listen(&Certificates::default()).map_err(|error| error.to_string())?;
    let (admit, mut accepted) = mpsc::unbounded_channel();
    listeners.tcp.start(move |socket| drop(admit.send(socket)));
    let mut server = http::Server::new(Certificates::default());
    server.listen(http::Address { bind: &config.http_bind, port: config.http_port, tls: false })?;
    let (ask, mut questions) = mpsc::unbounded_channel();
    server.start(move |request| drop(ask.send(request)));
    finding::start(&shared);
    notice!("redoubt-proxy {} listens: {}", build::version(), addresses.describe().join("; "));
    notice!("Ready to accept connections");
    service.ready(&shared.status());

    let next_local = async || match &listeners.unix {
        Some((listener, _)) => listen::next(|| listener.accept()).await.0,
        None => std::future::pending().await,
    };
    let mut beat = interval(service.watchdog_interval().unwrap_or(Duration::from_secs(3600)));
    loop {
        tokio::select! {
            Some(socket) = accepted.recv() => {
                listen::tune(socket.tcp(), 0);
                if let Ok(socket) = socket.register() {
                    spawn_local(connection::serve(shared.clone(), socket));
                }
            }
            socket = next_local() => drop(spawn_local(connection::serve(shared.clone(), socket))),
            Some(request) = questions.recv() => {
                let answer = match request.question {
                    Question::Metrics => Answer::Figures { info: String::new(), metrics: shared.metrics() },
                    Question::Ready => Answer::Check(shared.readiness()),
                    Question::Master | Question::Replica { .. } => Answer::NoNode,
                };
                request.answer(answer);
            }
            _ = beat.tick() => {
                service.alive();
                service.status(&shared.status());
            }
            _ = terminated.recv() => break,
            _ = interrupted.recv() => break,
        }
    }

    notice!("Stopping: the requests in flight are answered first");
    service.stopping();
    drop(listeners);
    if let Some(path) = &config.unixsocket {
        let _ = std::fs::remove_file(path);
    }
    shared.stop();
    let all_closed = async {
        while shared.figures.clients.get() > 0 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    let _ = timeout(LAST_REPLIES, all_closed).await;
    Ok(())
}
