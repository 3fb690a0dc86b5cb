//! One server of a deployment: its program, port, directory, log and process.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::Signal;
use redis::FromRedisValue;

use crate::client::{self, LONG_TIMEOUT, Role};
use crate::error::{LabError, Result};
use crate::ports::PortLease;
use crate::process::{Process, describe};
use crate::scratch::Scratch;
use crate::{tls, wait};

/// How long a server may take to answer PING, including the time to load a snapshot.
const START_LIMIT: Duration = Duration::from_secs(20);
const PORT_ATTEMPTS: usize = 5;
const TAIL_LINES: usize = 12;

/// The description of a server to start, before it has a port.
#[derive(Debug, Clone)]
pub struct ServerSpec {
    name: String,
    program: PathBuf,
    verb: Option<&'static str>,
    settings: Settings,
    core: Option<usize>,
    place: Location,
}

/// Where a server runs. By default: on a free port of this process's loopback.
#[derive(Debug, Clone, Default)]
pub struct Location {
    /// The server's address, on a host of its own. It listens on all addresses of that host.
    pub addr: Option<SocketAddr>,
    /// The name by which other servers know this server's host.
    pub host_name: Option<String>,
    /// The command prefix, as for `env`: variables, then a command such as `nsenter`.
    pub prefix: Vec<String>,
}

impl Location {
    /// Starts a program at this location.
    pub fn spawn(
        &self,
        program: &Path,
        args: &[String],
        core: Option<usize>,
        dir: &Path,
        log: &Path,
    ) -> Result<Process> {
        if self.prefix.is_empty() {
            return Process::spawn(program, args, core, dir, log);
        }
        let words = [&self.prefix[..], &[program.display().to_string()], args].concat();
        Process::spawn(Path::new("/usr/bin/env"), &words, core, dir, log)
    }
}

/// The way a server gets its settings, other than port and directory.
#[derive(Debug, Clone)]
enum Settings {
    /// Lines of a configuration file, which the server may rewrite.
    File(Vec<String>),
    /// Command-line arguments.
    Options(Vec<String>),
}

impl ServerSpec {
    /// A server with a configuration file. `name` is also that of its directory.
    pub fn with_file(name: &str, program: &Path, lines: &[&str]) -> ServerSpec {
        let lines = lines.iter().map(ToString::to_string).collect();
        ServerSpec::new(name, program, Settings::File(lines))
    }

    /// A server with command-line options alone, as every Redis-compatible program takes them.
    pub fn with_options(name: &str, program: &Path, options: &[&str]) -> ServerSpec {
        let options = options.iter().map(ToString::to_string).collect();
        ServerSpec::new(name, program, Settings::Options(options))
    }

    fn new(name: &str, program: &Path, settings: Settings) -> ServerSpec {
        ServerSpec {
            name: name.into(),
            program: program.into(),
            verb: None,
            settings,
            core: None,
            place: Location::default(),
        }
    }

    /// Replaces the server's program, for a deployment that mixes several programs.
    pub fn program(self, program: &Path) -> ServerSpec {
        ServerSpec { program: program.into(), ..self }
    }

    /// Sets where the server runs.
    pub fn at(self, place: Location) -> ServerSpec {
        ServerSpec { place, ..self }
    }

    /// Adds a line to the configuration file.
    pub fn line(mut self, line: impl Into<String>) -> ServerSpec {
        match &mut self.settings {
            Settings::File(lines) => lines.push(line.into()),
            Settings::Options(options) => {
                let line = line.into();
                let mut words = line.split_whitespace().map(str::to_string);
                options.extend(words.next().map(|directive| format!("--{directive}")));
                options.extend(words);
            }
        }
        self
    }

    /// Puts a subcommand before all arguments, for a program that needs one to act as a server.
    pub fn verb(self, verb: Option<&'static str>) -> ServerSpec {
        ServerSpec { verb, ..self }
    }

    /// Restricts the server to one core.
    pub fn on_core(mut self, core: Option<usize>) -> ServerSpec {
        self.core = core;
        self
    }

    /// Starts the server on its own port and waits until it answers.
    pub async fn start(self, scratch: &Scratch) -> Result<Server> {
        let dir = scratch.subdir(&self.name)?;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (addr, lease) = match self.place.addr {
                Some(addr) => (addr, None),
                None => {
                    let lease = if self.has_bus() { PortLease::take_with_bus() } else { PortLease::take() }?;
                    (lease.addr(), Some(lease))
                }
            };
            let args =
                self.verb.map(String::from).into_iter().chain(self.arguments(&dir, addr.port())?).collect();
            let log = dir.join("log");
            let mut server = Server {
                spec: self.clone(),
                addr,
                _lease: lease,
                dir: dir.clone(),
                log,
                args,
                process: None,
                frozen: false.into(),
            };
            match server.launch().await {
                Ok(()) => return Ok(server),
                Err(LabError::PortTaken { .. }) if attempts < PORT_ATTEMPTS => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn has_bus(&self) -> bool {
        let (Settings::File(texts) | Settings::Options(texts)) = &self.settings;
        texts.iter().any(|text| text.contains("cluster-enabled"))
    }

    /// Writes the configuration file if there is one. Returns the command-line arguments.
    fn arguments(&self, dir: &Path, port: u16) -> Result<Vec<String>> {
        let bind = if self.place.addr.is_some() { "0.0.0.0" } else { "127.0.0.1" };
        let mut own = listening(port, self.has_bus());
        own.extend([("bind", bind.into()), ("dir", dir.display().to_string())]);
        match &self.settings {
            Settings::Options(options) => {
                let own = own.into_iter().flat_map(|(directive, value)| [format!("--{directive}"), value]);
                Ok(own.chain(options.iter().cloned()).collect())
            }
            Settings::File(lines) => {
                if let Some(line) = lines.iter().find(|line| leaves_the_lab(line)) {
                    return Err(LabError::Other(format!(
                        "{} would go to the background, where the lab cannot end it: leave out `{line}`",
                        self.name
                    )));
                }
                let file = dir.join("server.conf");
                let text = format!("{}{}\n", as_lines(&own), lines.join("\n"));
                std::fs::write(&file, text).map_err(LabError::file("write", &file))?;
                Ok(vec![file.display().to_string()])
            }
        }
    }
}

/// The directives that make a server listen on `port`: with TLS only, if the process requires that.
pub(crate) fn listening(port: u16, has_bus: bool) -> Vec<(&'static str, String)> {
    let Some(tls) = tls::required() else { return vec![("port", port.to_string())] };
    let mut directives = vec![("port", "0".into()), ("tls-port", port.to_string())];
    directives.extend(tls.directives());
    directives.push(("tls-replication", "yes".into()));
    directives.extend(has_bus.then(|| ("tls-cluster", "yes".into())));
    directives
}

/// Formats directives for a configuration file.
pub(crate) fn as_lines(directives: &[(&str, String)]) -> String {
    directives.iter().map(|(directive, value)| format!("{directive} {}\n", word(Path::new(value)))).collect()
}

fn leaves_the_lab(line: &str) -> bool {
    let words = redoubt_wire::quoting::split(line.to_ascii_lowercase().as_bytes()).unwrap_or_default();
    words.starts_with(&[b"daemonize".to_vec(), b"yes".to_vec()])
}

/// A server that was started; it may since have been stopped or killed.
#[derive(Debug)]
pub struct Server {
    spec: ServerSpec,
    addr: SocketAddr,
    _lease: Option<PortLease>,
    dir: PathBuf,
    log: PathBuf,
    args: Vec<String>,
    process: Option<Process>,
    frozen: AtomicBool,
}

impl Server {
    /// The server's name in the deployment.
    pub fn name(&self) -> &str {
        &self.spec.name
    }

    /// The server's program.
    pub fn program(&self) -> &Path {
        &self.spec.program
    }

    /// The server's port.
    pub fn port(&self) -> u16 {
        self.addr.port()
    }

    /// The server's address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The host by which other servers know this server: a name or an IP address.
    pub fn host(&self) -> String {
        self.spec.place.host_name.clone().unwrap_or_else(|| self.addr.ip().to_string())
    }

    /// Records that the server's host has a new address.
    pub fn moved_to(&mut self, ip: IpAddr) {
        self.addr.set_ip(ip);
    }

    /// The server's working directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The server's log so far.
    pub fn log(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The pid of the running process.
    pub fn pid(&self) -> Result<u32> {
        self.process.as_ref().map(Process::pid).ok_or_else(|| self.not_running())
    }

    /// Sends one command over a new connection, with a generous timeout.
    pub async fn ask<T: FromRedisValue>(&self, words: &[&str]) -> Result<T> {
        client::ask(self.addr(), LONG_TIMEOUT, words).await
    }

    /// The fields of one section of INFO.
    pub async fn info(&self, section: &str) -> Result<HashMap<String, String>> {
        Ok(client::info_fields(&self.ask::<String>(&["INFO", section]).await?))
    }

    /// The server's replication role, as it reports it.
    pub async fn role(&self) -> Result<Role> {
        Role::from_info(&self.info("replication").await?)
            .map_err(|what| LabError::Other(format!("{}: {what}", self.name())))
    }

    /// Waits until the server follows `master` with its link up, the initial transfer done.
    pub async fn follows(&self, master: &Server, limit: Duration) -> Result<()> {
        let what = format!("{} follows {}", self.name(), master.name());
        wait::until(&what, limit, async || match self.role().await {
            Ok(Role::Replica { master_port, link_up: true, .. }) if master_port == master.port() => Ok(()),
            Ok(role) => Err(format!("{role:?}")),
            Err(error) => Err(error.to_string()),
        })
        .await
    }

    /// Waits until the server has applied all that `master` has written so far.
    pub async fn catches_up(&self, master: &Server, limit: Duration) -> Result<()> {
        let (Role::Master { offset: written, .. } | Role::Replica { offset: written, .. }) =
            master.role().await?;
        let what = format!("{} has offset {written} of {}", self.name(), master.name());
        wait::until(&what, limit, async || match self.role().await? {
            Role::Replica { link_up: true, offset, .. } if offset >= written => Ok(()),
            role => Err(LabError::Other(format!("{role:?}"))),
        })
        .await
    }

    /// Whether the lab has neither ended nor frozen the server.
    pub fn is_up(&self) -> bool {
        self.process.is_some() && !self.frozen.load(Ordering::Relaxed)
    }

    /// Undoes `kill`, `terminate` or `freeze`.
    pub async fn revive(&mut self) -> Result<()> {
        if self.process.is_some() { self.thaw() } else { self.launch().await }
    }

    /// Kills the server with SIGKILL, as if the machine had lost power.
    pub fn kill(&mut self) -> Result<()> {
        self.process.as_mut().ok_or_else(|| LabError::Other("it was never started".into()))?.kill()?;
        self.process = None;
        Ok(())
    }

    /// Freezes the server with SIGSTOP; its connections stay open and silent.
    pub fn freeze(&self) -> Result<()> {
        self.frozen.store(true, Ordering::Relaxed);
        self.running()?.signal(Signal::SIGSTOP)
    }

    /// Resumes the server after `freeze`.
    pub fn thaw(&self) -> Result<()> {
        self.frozen.store(false, Ordering::Relaxed);
        self.running()?.signal(Signal::SIGCONT)
    }

    /// Sends the server SIGTERM and waits until it has exited.
    pub async fn terminate(&mut self) -> Result<()> {
        self.terminate_with_status().await.map(drop)
    }

    pub(crate) async fn terminate_with_status(&mut self) -> Result<ExitStatus> {
        let mut process = self.process.take().ok_or_else(|| self.not_running())?;
        process.signal(Signal::SIGTERM)?;
        process.ended(LONG_TIMEOUT).await
    }

    /// The server's exit status, if it exited by itself. From then on it does not count as up.
    pub(crate) fn reap(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.exit_status().ok()??;
        self.process = None;
        Some(status)
    }

    /// Restarts the server after it has exited, on the same port, with the same directory and files.
    pub async fn restart(&mut self) -> Result<()> {
        if self.process.is_some() {
            self.kill()?;
        }
        self.launch().await
    }

    /// Starts the server's process, without waiting until it answers.
    pub(crate) fn spawn(&mut self) -> Result<()> {
        self.frozen.store(false, Ordering::Relaxed);
        self.process = Some(self.spec.place.spawn(
            &self.spec.program,
            &self.args,
            self.spec.core,
            &self.dir,
            &self.log,
        )?);
        Ok(())
    }

    async fn launch(&mut self) -> Result<()> {
        let log_before = self.log().len();
        self.spawn()?;
        let what = format!("{} answers PING", self.name());
        // The probe's outer error is final; its inner error means keep waiting.
        let outcome = {
            let this = &mut *self;
            wait::until(&what, START_LIMIT, async || this.poll_ready(log_before).await).await
        };
        match outcome {
            Ok(result) => result,
            Err(error) => Err(self.start_error(&error.to_string())),
        }
    }

    /// Returns `Err` while the server is still starting, and then `Ok` with the outcome of the start.
    async fn poll_ready(&mut self, log_before: usize) -> std::result::Result<Result<()>, String> {
        let process = self.process.as_mut().ok_or("it was never started")?;
        let (pid, status) = (process.pid(), process.exit_status());
        match status {
            Err(error) => return Ok(Err(error)),
            Ok(Some(status)) => {
                let log = self.log();
                let taken = log.get(log_before..).is_some_and(|text| text.contains("Address already in use"));
                return Ok(Err(if taken {
                    LabError::PortTaken { port: self.port() }
                } else {
                    self.start_error(&describe(status))
                }));
            }
            Ok(None) => {}
        }
        match self.ask::<String>(&["PING"]).await {
            Ok(answer) if answer == "PONG" => {}
            Ok(answer) => return Ok(Err(self.start_error(&format!("it answers PING with {answer}")))),
            Err(error) if is_refusal(&error) => return Ok(Err(self.start_error(&error.to_string()))),
            Err(error) => return Err(error.to_string()),
        }
        let fields = self.info("server").await.map_err(|error| error.to_string())?;
        match fields.get("process_id").and_then(|id| id.parse::<u32>().ok()) {
            Some(id) if id != pid => Ok(Err(LabError::PortTaken { port: self.port() })),
            _ => Ok(Ok(())),
        }
    }

    pub(crate) fn running(&self) -> Result<&Process> {
        self.process.as_ref().ok_or_else(|| self.not_running())
    }

    fn not_running(&self) -> LabError {
        LabError::Other(format!("{} is not running", self.name()))
    }

    fn start_error(&self, why: &str) -> LabError {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].iter().map(|line| format!("  | {line}\n"));
        LabError::Start {
            name: self.name().into(),
            why: why.into(),
            log: self.log.clone(),
            tail: tail.collect(),
        }
    }
}

/// Formats a path as one argument in a configuration file.
pub(crate) fn word(path: &Path) -> String {
    let text = path.display().to_string();
    if text.contains([' ', '"', '\'']) {
        format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
    } else {
        text
    }
}

/// Whether a server answered with an error that waiting will not change, unlike -LOADING and its like.
fn is_refusal(error: &LabError) -> bool {
    match error {
        LabError::Redis { source, .. } => {
            matches!(source.code(), Some("ERR" | "NOAUTH" | "NOPERM" | "DENIED"))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_server_may_go_to_the_background() {
        let spec = ServerSpec::with_file("node", Path::new("none"), &["Daemonize \"yes\""]);
        let error = spec.arguments(Path::new("none"), 1).unwrap_err().to_string();
        assert!(error.contains("leave out `Daemonize"), "{error}");
    }
}
