//! One server of a deployment: its program, port, directory, log and process.

mod log_pipe;
mod spec;

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use log_pipe::LogPipe;
use nix::sys::signal::Signal;
use redis::FromRedisValue;
pub use spec::{Location, ServerSpec};
pub(crate) use spec::{as_lines, listening, word};

use crate::client::{self, LONG_TIMEOUT, Role};
use crate::error::{LabError, Result};
use crate::ports::PortLease;
use crate::process::{Process, describe};
use crate::wait;

/// How long a server may take to answer PING, and how long it may then say that it loads its files.
const START_LIMIT: Duration = Duration::from_secs(20);
const LOAD_LIMIT: Duration = Duration::from_secs(1_800);
/// The variable for a server whose log a round reads, since logs do not name their time zone.
pub(crate) const LOGS_IN_UTC: &str = "TZ=UTC0";
const TAIL_LINES: usize = 12;

/// A server that was started; it may since have been stopped or killed.
#[derive(Debug)]
pub struct Server {
    spec: ServerSpec,
    addr: SocketAddr,
    _lease: Option<PortLease>,
    dir: PathBuf,
    log: PathBuf,
    pipe: Option<LogPipe>,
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
        self.pipe.iter().for_each(LogPipe::drain);
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Makes each write to the server's log wait, as when its reader has stalled, or ends that.
    pub fn block_log(&self, is_blocked: bool) -> Result<()> {
        let no_pipe = || LabError::Other(format!("{} does not log into a pipe", self.name()));
        self.pipe.as_ref().ok_or_else(no_pipe)?.block(is_blocked)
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

    /// Whether the server writes a snapshot or a new base of its append-only file, or is about to.
    pub async fn is_saving(&self) -> Result<bool> {
        let info = self.info("persistence").await?;
        let fields = ["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"];
        Ok(fields.iter().any(|field| info.get(*field).is_some_and(|value| value != "0")))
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

    /// Stops the server if it runs, and starts another program on its files.
    pub async fn restart_as(&mut self, program: &Path) -> Result<()> {
        if self.process.is_some() {
            self.terminate().await?;
        }
        self.spec.program = program.into();
        self.launch().await
    }

    /// Starts the server's process, without waiting until it answers.
    pub fn spawn(&mut self) -> Result<()> {
        self.frozen.store(false, Ordering::Relaxed);
        self.process = Some(self.spec.place.spawn(
            &self.spec.program,
            &self.args,
            self.spec.core,
            &self.dir,
            self.pipe.as_ref().map_or(&self.log, |pipe| &pipe.path),
        )?);
        Ok(())
    }

    async fn launch(&mut self) -> Result<()> {
        let log_before = self.log().len();
        self.spawn()?;
        let what = format!("{} answers PING", self.name());
        // The probe's outer error is final; its inner error means keep waiting.
        let start = Instant::now();
        loop {
            match wait::until(&what, START_LIMIT, async || self.poll_ready(log_before).await).await {
                Ok(result) => return result,
                Err(error) if error.to_string().contains("is loading") && start.elapsed() < LOAD_LIMIT => {}
                Err(error) => return Err(self.start_error(&error.to_string())),
            }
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

/// Whether a server answered with an error that waiting will not change, unlike -LOADING and its like.
fn is_refusal(error: &LabError) -> bool {
    match error {
        LabError::Redis { source, .. } => {
            matches!(source.code(), Some("ERR" | "NOAUTH" | "NOPERM" | "DENIED"))
        }
        _ => false,
    }
}
