//! The program: from a command line to a running Sentinel, or to one message that says what is
//! wrong, where, and what to do.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use redoubt_net::alarm::Alarm;
use redoubt_net::listen::{MOST_HANDSHAKES, MOST_SLOW};
use redoubt_net::tls::{Certificates, Checked};
use redoubt_wire::directives::check::Check;
use redoubt_wire::directives::declared::{EXPORT, is_on, read_passwords, refuse_stray_state};
use redoubt_wire::directives::{CommandLine, ConfigError, Directive};
use redoubt_wire::service::{LOADING, PidFile, Service, daemonize};
use redoubt_wire::{log, replace};
use tokio::signal::unix::{SignalKind, signal};

use crate::core::config::Config;
use crate::core::{Core, ScriptCall};
use crate::driver::acl::Acl;
use crate::driver::declared::{self, Declared};
use crate::driver::server::Terms;
use crate::driver::settings::{Settings, usual_lines};
use crate::driver::state_file::{self, Included, ScriptsFile, StateFile, clear_leftovers};
use crate::driver::{Driver, Event, Events, Files, listener, resolver};

const USAGE: &str = "usage: redoubt-sentinel FILE [--name value ...]

FILE holds the configuration and takes the state: it must exist and be
writable, unless it has the line `config-read-only yes`.
It is a sentinel.conf, or YAML if it ends in .yaml, .yml or .json.
One line is enough to begin with:
  sentinel monitor mymaster 10.0.0.1 6379 2

Options are directives that follow those of the file:
  --port 5000 --loglevel verbose --sentinel announce-ip 10.0.0.7

--check-config     lists every problem of FILE and of the files that it names,
                   and starts nothing: redoubt-sentinel --check-config FILE
--export-state     writes the state of a stopped Sentinel with config-read-only
                   into FILE: redoubt-sentinel --export-state FILE --dir DIR
-h, --help         this text
-v, -V, --version  the version

Files of an installation:
  /etc/redoubt/sentinel.conf                       the configuration and state
  /usr[/local]/share/doc/redoubt/docs/differences.md  the manual";

/// How long the start waits for host names to be resolved; slower lookups are not waited for.
const FIRST_LOOKUP: Duration = Duration::from_secs(2);

/// Runs a Sentinel with these arguments (without the program's name) until it is told to end.
pub fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    // A leading `--sentinel` asks a server for Sentinel mode, which this program is always in. A later `--sentinel` is
    // a directive.
    let args: Vec<OsString> = args.into_iter().skip_while(|arg| arg == "--sentinel").collect();
    match args.first().and_then(|a| a.to_str()) {
        Some("-h" | "--help") => return say(USAGE),
        Some("-v" | "-V" | "--version") => {
            return say(&redoubt_wire::build::server_version("redoubt-sentinel"));
        }
        _ => {}
    }
    if let Some(code) = Check::run(&args, crate::check_config::examine) {
        return code;
    }
    match start(args) {
        Ok(code) => u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from),
        Err(message) => {
            // Ignore a write error: the parent process may have closed stderr.
            let _ = writeln!(io::stderr(), "{message}");
            ExitCode::FAILURE
        }
    }
}

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The exit code of a start that failed.
const FAILED: i32 = 1;

/// Prints a text that was asked for, and ignores a closed pipe, as with `head`.
fn say(text: &str) -> ExitCode {
    let _ = writeln!(io::stdout(), "{text}");
    ExitCode::SUCCESS
}

fn start(mut args: Vec<OsString>) -> Result<i32, String> {
    let exports = args.extract_if(.., |arg| *arg == *EXPORT).count() > 0;
    let command_line = CommandLine::parse(args);
    let file = command_line.config_file.clone().ok_or(
        "Sentinel needs config file on disk to save state. Exiting...\nName it as the first argument: redoubt-sentinel /etc/redoubt/sentinel.conf",
    )?;
    let named = file;
    let file = fs::canonicalize(&named).map_err(|e| format!("{}: {e}", named.display()))?;
    replace::refuse_devices(&file).map_err(|e| format!("Sentinel config file {}: {e}", named.display()))?;
    let recovered = replace::recover(&file).map_err(|e| format!("{}: {e}", file.display()))?;
    let (directives, sources) =
        command_line.load_with_sources(&mut io::stdin().lock()).map_err(|e| e.to_string())?;
    let mut directives = read_passwords(&directives).map_err(|e| e.to_string())?;
    leave_to_the_file(&mut directives, &named);
    enter(&directives).map_err(|e| e.to_string())?;
    if exports {
        let _ = say(&declared::export(directives, &file)?);
        return Ok(0);
    }
    let (declared, notes) =
        is_on(&directives).then(|| Declared::open(&mut directives, sources)).transpose()?.unzip();
    let mut config = Config::new(executable);
    let mut settings = Settings::load(&directives, &mut config).map_err(|e| e.to_string())?;
    let tls_files = settings.network.read_files_of(&directives)?;
    let resolved = resolve_names(&config, &directives).map_err(|e| e.to_string())?;
    config.refuse_virtual_masters(&resolved)?;
    let files = match declared {
        Some(declared) => {
            settings
                .suspicions
                .extend(notes.into_iter().flatten().chain(declared.begin(&directives, &file)?));
            let state_file = StateFile::new(declared.store.path.clone(), Vec::new());
            Files { state_file, included: Included::default(), declared: Some(declared) }
        }
        None => {
            refuse_stray_state(&declared::path())?;
            check_writable(&file)?;
            let text = fs::read(&file).map_err(|e| format!("{}: {e}", file.display()))?;
            state_file::notes::read(&text, &mut config);
            let state_file = StateFile::new(file.clone(), usual_lines(&settings, &directives, &named));
            Files { state_file, included: Included::find(&directives, &named), declared: None }
        }
    };
    open_log(&settings, &directives)?;
    let service = Service::start(settings.supervised, LOADING);
    // Under a supervisor the program stays in the foreground. Daemonizing forks, so it must happen before any thread
    // exists.
    let background = settings.daemonize && !service.is_supervised();
    if background {
        daemonize()?;
    }
    let _log = log::start_writer();
    log::notice!(
        "Redoubt Sentinel {VERSION} starting (speaks Redis {}), PID: {}",
        redoubt_wire::REDIS_VERSION,
        std::process::id()
    );
    log::notice!("Configuration loaded");
    if let Some(recovered) = recovered {
        log::warning!(
            "The last writing of {} was interrupted and has been finished. What stood in the file is in {}.",
            file.display(),
            recovered.found_text.display()
        );
    }
    if config.masters.is_empty() {
        log::warning!(
            "The config file {} names no master: this Sentinel watches nothing. If it did before, the file has lost its \
             text. Add a line 'sentinel monitor <name> <ip> <port> <quorum>' and start it again, or send it SENTINEL MONITOR.",
            file.display()
        );
    }
    let file = files.state_file.path();
    let leftovers = clear_leftovers(file.parent().unwrap_or(Path::new("/")));
    if leftovers > 0 {
        log::notice!("Removed {leftovers} temporary files of interrupted rewrites beside {}", file.display());
    }
    for suspicion in &settings.suspicions {
        log::warning!("{suspicion}");
    }
    for warning in settings.network.warnings() {
        log::warning!("{warning}");
    }
    for name in &settings.without_effect {
        log::notice!("The directive {name} has no effect on a Sentinel");
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| format!("Can't start the event loop: {e}"))?;
    let served = serve(config, settings, tls_files, files, resolved, service, background);
    runtime.block_on(served).or_else(|message| {
        log::warning!("{message}");
        if log::reaches_stderr() { Ok(FAILED) } else { Err(message) }
    })
}

/// Changes to `dir`. That comes first, since relative paths of scripts and of the log start there.
pub(crate) fn enter(directives: &[Directive]) -> Result<(), ConfigError> {
    for directive in directives.iter().filter(|d| d.name == "dir") {
        let dir = directive.args.first().map(|a| String::from_utf8_lossy(a).into_owned()).unwrap_or_default();
        std::env::set_current_dir(&dir).map_err(|e| {
            directive.error(format!(
                "Can't chdir to '{dir}': {e}. Make the directory, or correct the directive 'dir'."
            ))
        })?;
    }
    Ok(())
}

fn open_log(settings: &Settings, directives: &[Directive]) -> Result<(), String> {
    redoubt_wire::service::keep_files_from_others();
    log::init(log::Config {
        level: settings.loglevel,
        role: log::Role::Sentinel,
        format: settings.log_format,
        file: settings.logfile.as_deref().map(absolute),
        syslog: settings.syslog.clone(),
    })
    .map_err(|e| {
        let why = format!("{e}. Make its folder, or correct the directive 'logfile'.");
        match directives.iter().rfind(|directive| directive.name == "logfile") {
            Some(directive) => directive.error(why).to_string(),
            None => why,
        }
    })
}

async fn serve(
    mut config: Config,
    mut settings: Settings,
    tls_files: Option<Checked>,
    files: Files,
    resolved: BTreeMap<String, String>,
    service: Service,
    background: bool,
) -> Result<i32, String> {
    let ledger = files.declared.as_ref().map(|declared| &declared.ledger);
    let acl = Acl::at_start(&settings.acl, config.globals.requirepass.as_deref(), ledger)?;
    let (events, queue) = tokio::sync::mpsc::unbounded_channel();
    settings.maxclients = files_for(&settings, config.masters.len());
    // Setting up the certificates starts a thread, so it has to wait until the program is in the background.
    let certificates = Certificates::default();
    certificates.replace(tls_files);
    let addresses = listener::addresses(&settings, &settings.network);
    let listeners = addresses.listen(&certificates).map_err(|error| error.to_string())?;
    let mut http = redoubt_net::http::Server::new(certificates.clone());
    http.listen(settings.network.http_address())?;
    watch_signals(&events)?;
    let alarm = Alarm::new()?;
    let pidfile = PidFile::write(settings.pidfile.as_deref(), background);
    log::notice!("Running mode=sentinel, port={}.", settings.network.shown_port());
    let unixsocket = settings.unixsocket.as_deref().map(absolute);
    let Settings { keepalive_s, query_limit, .. } = settings;
    let terms = Arc::new(Terms { keepalive_s, query_limit, traffic: Arc::default(), events });
    let sockets = listener::accept(listeners, http, certificates, terms.clone());
    config.scripts = left_over_scripts(&ScriptsFile::beside(files.state_file.path()));
    let core = Core::new(config, resolved, rand::random(), crate::driver::clock::now());
    let driver = Driver::new(core, settings, acl, sockets, files, service, &terms);
    // The loop is a task, since tokio asks the kernel for events each time before it polls a thread's main future.
    let ended = tokio::spawn(driver.run(queue, alarm)).await;
    let code = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    // Ignore errors: somebody else may already have removed the socket file and the pid file.
    if let Some(path) = unixsocket {
        log::notice!("Removing the unix socket file.");
        drop(fs::remove_file(path));
    }
    if let Some(pidfile) = pidfile {
        pidfile.remove();
    }
    log::warning!("Sentinel is now ready to exit, bye bye...");
    Ok(code)
}

/// The scripts that the last run of this program left pending. If they cannot be read, the Sentinel still starts.
fn left_over_scripts(file: &ScriptsFile) -> Vec<ScriptCall> {
    match file.load() {
        Ok((calls, damaged)) => {
            // Log the damaged lines before the file is removed, since the log is then their only copy.
            for line in damaged {
                log::warning!(
                    "The queue of scripts holds a line that is none of a script, which is dropped: {line}"
                );
            }
            if calls.is_empty()
                && let Err(error) = file.save(0, &[])
            {
                log::warning!("The queue of scripts cannot be removed: {error}");
            }
            calls
        }
        Err(error) => {
            log::warning!("The queue of scripts of the last run cannot be read: {error}");
            Vec::new()
        }
    }
}

/// Raises the open-file limit for the clients and our own files. Returns how many clients fit.
fn files_for(settings: &Settings, masters: usize) -> usize {
    /// The log, the state, scripts, what the runtime opens, HTTP, and clients that are turned away.
    const OWN: u64 = 256;
    /// The file descriptors for the links to one master and its replicas.
    const PER_MASTER: u64 = 8;
    let clients = settings.maxclients;
    let own = OWN + PER_MASTER * masters as u64 + settings.maxclients_reserved as u64;
    // A tls-port may be set later, so the file descriptors for handshakes are requested in any case.
    let limit = redoubt_net::open_files::raise_to(clients as u64 + own + MOST_HANDSHAKES + MOST_SLOW);
    let own = if settings.network.tls_port == 0 { own } else { own + MOST_HANDSHAKES };
    let possible = (limit - own.min(limit / 2)) as usize;
    if possible < clients {
        log::warning!(
            "The open files limit of {limit} lets {possible} clients in instead of the {clients} of maxclients: raise it with 'ulimit -n'.",
        );
    }
    clients.min(possible)
}

/// SIGTERM and SIGINT end the Sentinel; SIGHUP reloads a configuration that is only read, and else does nothing.
fn watch_signals(events: &Events) -> Result<(), String> {
    for (kind, name) in [
        (SignalKind::terminate(), Some("SIGTERM")),
        (SignalKind::interrupt(), Some("SIGINT")),
        (SignalKind::hangup(), None),
    ] {
        let mut stream = signal(kind).map_err(|e| format!("Can't watch for signals: {e}"))?;
        let events = events.clone();
        tokio::spawn(async move {
            while stream.recv().await.is_some() {
                if let Some(name) = name {
                    log::notice!("Received {name} scheduling shutdown...");
                    drop(events.send(Event::Stop));
                } else {
                    drop(events.send(Event::Reload));
                }
            }
        });
    }
    Ok(())
}

/// Removes the directives that the command line or an included file repeats at every start and `file` itself has held
/// since the first: a master's address, which a failover changes, and those that may appear only once.
pub(crate) fn leave_to_the_file(directives: &mut Vec<Directive>, file: &Path) {
    let lower = |word: &Vec<u8>| word.to_ascii_lowercase();
    let key = |d: &Directive| match (d.name.as_str(), d.args.as_slice()) {
        ("sentinel", [option, master, ..]) if lower(option) == b"monitor" => {
            Some((lower(option), master.clone(), Vec::new()))
        }
        ("sentinel", [option, master, what, ..])
            if [&b"rename-command"[..], b"vip"].contains(&lower(option).as_slice()) =>
        {
            Some((lower(option), master.clone(), lower(what)))
        }
        _ => None,
    };
    let is_own = |d: &Directive| *d.origin.file == *file;
    let remembered: BTreeSet<_> = directives.iter().filter(|d| is_own(d)).filter_map(key).collect();
    directives.retain(|d| is_own(d) || key(d).is_none_or(|key| !remembered.contains(&key)));
}

/// Checks at the start that the state can be written into the file, instead of finding out at the first failover.
fn check_writable(file: &Path) -> Result<(), String> {
    OpenOptions::new().append(true).open(file).map_err(|e| {
        format!(
            "Sentinel config file {} is not writable: {e}. Exiting...\n\
             The file must belong to the user that runs this program, and its folder should.",
            file.display()
        )
    })?;
    state_file::check(file, &[]).map_err(|e| format!("{}: {e}", file.display()))
}

/// The addresses of the host names in the configuration, as far as they resolve quickly. With `resolve-hostnames` a
/// name without an address is looked up until it has one, as in Redis.
pub(crate) fn resolve_names(
    config: &Config,
    directives: &[Directive],
) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut names = BTreeSet::new();
    for master in &config.masters {
        let others = master
            .replicas
            .iter()
            .chain(&master.cfg.nodes)
            .map(|r| &r.0)
            .chain(master.sentinels.iter().map(|s| &s.0));
        names.extend(
            std::iter::once(&master.host).chain(others).filter(|h| h.parse::<IpAddr>().is_err()).cloned(),
        );
    }
    let refuse = |host: &String| {
        let text =
            "Can't resolve instance hostname.\nGive its address, or set 'sentinel resolve-hostnames yes'.";
        match directives.iter().find(|d| d.args.iter().any(|arg| arg == host.as_bytes())) {
            Some(directive) => directive.error(text),
            None => ConfigError::Whole { message: text.into() },
        }
    };
    if !config.globals.resolve_hostnames {
        ConfigError::of_all(names.iter().map(refuse).collect())?;
    }
    let names: Vec<String> = names.into_iter().collect();
    Ok(resolver::look_up_all(&names, FIRST_LOOKUP))
}

pub(crate) fn executable(path: &str) -> bool {
    nix::unistd::access(path, nix::unistd::AccessFlags::X_OK).is_ok()
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf())
}
