//! The description of a server to start: its program, its settings, and where it runs.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::Server;
use super::log_pipe::LogPipe;
use crate::binaries::is_ours;
use crate::error::{LabError, Result};
use crate::ports::PortLease;
use crate::process::Process;
use crate::scratch::Scratch;
use crate::tls;

const PORT_ATTEMPTS: usize = 5;

/// The description of a server to start, before it has a port.
#[derive(Debug, Clone)]
pub struct ServerSpec {
    pub(super) name: String,
    pub(super) program: PathBuf,
    verb: Option<&'static str>,
    settings: Settings,
    pub(super) core: Option<usize>,
    pub(super) place: Location,
    /// The server's own configuration file and working directory, if they exist already.
    installed: Option<(PathBuf, PathBuf)>,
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
    /// The server logs into a pipe, so that [`Server::block_log`] works.
    pub pipes_log: bool,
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

    /// A server that takes all its settings from an existing `file`, and works in `dir`. Its location needs an address.
    pub(crate) fn installed(name: &str, program: &Path, file: &Path, dir: &Path) -> ServerSpec {
        ServerSpec {
            installed: Some((file.into(), dir.into())),
            ..ServerSpec::with_options(name, program, &[])
        }
    }

    fn new(name: &str, program: &Path, settings: Settings) -> ServerSpec {
        ServerSpec {
            name: name.into(),
            program: program.into(),
            verb: None,
            settings,
            core: None,
            place: Location::default(),
            installed: None,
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

    /// Turns Redoubt's automatic in-sync set off, unless the settings have a word on it. It would begin at a moment of its own.
    pub(crate) fn asynchronous_unless_stated(self) -> ServerSpec {
        let is_stated = self.texts().iter().any(|text| text.to_lowercase().contains("target-sync-replicas"));
        if is_stated || !is_ours(&self.program) { self } else { self.line("target-sync-replicas 0") }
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
                dir: self.installed.as_ref().map_or(&dir, |(_, dir)| dir).clone(),
                pipe: self.place.pipes_log.then(|| LogPipe::new(&log)).transpose()?,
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

    fn stays_in_foreground<'a>(&self, mut lines: impl Iterator<Item = &'a str>) -> Result<()> {
        let Some(line) = lines.find(|line| leaves_the_lab(line)) else { return Ok(()) };
        Err(LabError::Other(format!(
            "{} would go to the background, where the lab cannot end it: leave out `{line}`",
            self.name
        )))
    }

    fn has_bus(&self) -> bool {
        self.texts().iter().any(|text| text.contains("cluster-enabled"))
    }

    fn texts(&self) -> &[String] {
        let (Settings::File(texts) | Settings::Options(texts)) = &self.settings;
        texts
    }

    /// Writes the configuration file if there is one. Returns the command-line arguments.
    fn arguments(&self, dir: &Path, port: u16) -> Result<Vec<String>> {
        if let Some((file, _)) = &self.installed {
            let text = std::fs::read_to_string(file).map_err(LabError::file("read", file))?;
            self.stays_in_foreground(text.lines())?;
            return Ok(vec![file.display().to_string()]);
        }
        let bind = if self.place.addr.is_some() { "0.0.0.0" } else { "127.0.0.1" };
        let mut own = listening(port, self.has_bus());
        own.extend([("bind", bind.into()), ("dir", dir.display().to_string())]);
        match &self.settings {
            Settings::Options(options) => {
                let own = own.into_iter().flat_map(|(directive, value)| [format!("--{directive}"), value]);
                Ok(own.chain(options.iter().cloned()).collect())
            }
            Settings::File(lines) => {
                self.stays_in_foreground(lines.iter().map(String::as_str))?;
                let file = dir.join("server.conf");
                let text = format!("{}{}\n", as_lines(&own), lines.join("\n"));
                std::fs::write(&file, text).map_err(LabError::file("write", &file))?;
                Ok(vec![file.display().to_string()])
            }
        }
    }
}

/// The directives that make a server listen on `port`: with TLS only, if the process requires that.
pub fn listening(port: u16, has_bus: bool) -> Vec<(&'static str, String)> {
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

/// Formats a path as one argument in a configuration file.
pub(crate) fn word(path: &Path) -> String {
    let text = path.display().to_string();
    if text.contains([' ', '"', '\'']) {
        format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
    } else {
        text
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
