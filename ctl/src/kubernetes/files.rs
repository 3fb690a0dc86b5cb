//! Brings changed Secrets and lists of members into force.
//!
//! The kubelet replaces the files in each pod, and the companion has the members reload them. It then names its
//! connection after the files' fingerprint. A hook has the same files, and so sees in CLIENT LIST who has them too.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_admin::deployment::field;
use redoubt_admin::link::Link;
use redoubt_admin::{Result, error};
use redoubt_wire::input;

use super::Log;
use super::companion::Companion;

/// The kubelet changes all files at once, by replacing this link.
pub const FILES: &str = "/etc/redoubt/..data";
const PID_FILES: [&str; 2] = ["/run/redoubt/node.pid", "/run/redoubt/sentinel.pid"];
const INTERVAL: Duration = Duration::from_millis(500);
/// The intervals within which members notice new certificates by themselves.
const RELOAD_POLLS: u32 = 6;

/// The reloads of one pod.
#[derive(Default)]
pub struct Reloads {
    /// The fingerprint and the processes. A process that starts may just have read the former files.
    seen: (String, Vec<Pid>),
    /// The intervals for which those have stayed the same.
    age: u32,
    have_changed: bool,
    link: Option<Link>,
}

impl Reloads {
    pub fn step(&mut self, companion: &Companion<'_>) -> Result<Duration> {
        let now = (fingerprint()?, PID_FILES.into_iter().filter_map(pid_in).collect());
        self.age = if now == self.seen { self.age.saturating_add(1) } else { 0 };
        if now.0 != self.seen.0 && !self.seen.0.is_empty() {
            self.have_changed = true;
            Log::default().say("The files have changed, so the members reload them.");
        }
        self.seen = now;
        if self.age == 1 {
            for pid in &self.seen.1 {
                // A process that has ended reads the files at its next start.
                let _ = kill(*pid, Signal::SIGHUP);
            }
        }
        if self.age >= if self.have_changed { RELOAD_POLLS } else { 2 } {
            let link = self.link.take().map_or_else(|| companion.connect(), Ok)?;
            link.call(format!("CLIENT SETNAME {}", self.seen.0))?;
            self.link = Some(link);
        }
        Ok(INTERVAL)
    }
}

/// Fails unless the node's pod has reloaded the files that this pod has.
pub fn demand_in_force(node: &Link) -> Result {
    let name = fingerprint()?;
    match node.clients()?.iter().any(|client| field(client, "name") == name) {
        true => Ok(()),
        false => Err(error!("{} has not reloaded its files yet. See its companion's log.", node.address)),
    }
}

fn pid_in(file: &str) -> Option<Pid> {
    let pid = input::read_text(Path::new(file)).ok()?.trim().parse().ok()?;
    (pid > 1).then(|| Pid::from_raw(pid))
}

fn fingerprint() -> Result<String> {
    let read = || -> io::Result<u64> {
        let entries = fs::read_dir(fs::canonicalize(FILES)?)?;
        let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()?;
        paths.sort();
        paths
            .iter()
            .try_fold(0, |hash, path| Ok(xxhash_rust::xxh3::xxh3_64_with_seed(&input::read(path)?, hash)))
    };
    read().map(|hash| format!("companion:{hash:016x}")).map_err(|why| error!("Cannot read {FILES}: {why}"))
}
