//! The programs that are compared, and the machine that they run on.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};

use super::results::{Machine, Mode};
use crate::binaries::{Binaries, built, is_ours, vip_hook};
use crate::error::{LabError, Result};
use crate::tool::output_of;

/// The node programs that a folder may hold, in the order in which they are looked for.
const NODES: [&str; 3] = ["redis-server", "valkey-server", "redoubt-node"];

/// A system to compare: a node program and a Sentinel program under one name.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct System {
    /// The system's name in the report.
    pub name: String,
    /// The version that the system's node prints for `--version`.
    pub version: String,
    node: PathBuf,
    /// The Sentinel's program; `None` if the node's program acts as a Sentinel when it is called `redis-sentinel`.
    sentinel: Option<PathBuf>,
    /// The program that moves a virtual address, unless it is the one beside the lab.
    pub agent: Option<PathBuf>,
}

impl System {
    /// This project's programs.
    pub fn redoubt(binaries: Binaries) -> Result<System> {
        System::of("redoubt", binaries)
    }

    /// These programs under this name.
    pub fn of(name: &str, binaries: Binaries) -> Result<System> {
        System::new(name, binaries.node, Some(binaries.sentinel))
    }

    /// Another system's node program, which also acts as its Sentinel.
    pub fn peer(name: &str, node: PathBuf) -> Result<System> {
        System::new(name, node, None)
    }

    fn new(name: &str, node: PathBuf, sentinel: Option<PathBuf>) -> Result<System> {
        if let Some(missing) = [&node].into_iter().chain(&sentinel).find(|program| !program.is_file()) {
            return Err(LabError::Other(format!(
                "there is no program {}: build or install it",
                missing.display()
            )));
        }
        let said = output_of(Command::new(&node).arg("--version"), "")?;
        let mut words = said.split_whitespace().map(|word| word.trim_start_matches("v="));
        let version = words.find(|word| word.starts_with(|c: char| c.is_ascii_digit())).unwrap_or("unknown");
        Ok(System { name: name.into(), version: version.into(), node, sentinel, agent: None })
    }

    pub fn is_ours(&self) -> bool {
        is_ours(&self.node)
    }

    pub(crate) fn has_our_sentinel(&self) -> bool {
        self.sentinel.as_deref().is_some_and(is_ours)
    }

    /// The `redoubtctl` that writes the system's files: its own if it has one, since another version may write others.
    pub fn ctl(&self) -> Result<PathBuf> {
        let own = Some(self.node.with_file_name("redoubtctl")).filter(|ctl| self.is_ours() && ctl.is_file());
        match own.map_or_else(|| built("redoubtctl"), Ok)? {
            ctl if ctl.is_file() => Ok(ctl),
            ctl => {
                Err(LabError::Other(format!("there is no program {}: build or install it", ctl.display())))
            }
        }
    }

    pub(super) fn agent(&self) -> Result<PathBuf> {
        self.agent.clone().map_or_else(vip_hook, Ok)
    }

    /// The system's programs. A Sentinel that `mode` needs and the system lacks is created in `folder`, as a link to
    /// the node.
    pub(super) fn binaries(&self, mode: Mode, folder: &Path) -> Result<Binaries> {
        let sentinel = self.sentinel.clone().unwrap_or_else(|| folder.join("redis-sentinel"));
        if self.sentinel.is_none() && mode == Mode::Sentinel {
            std::os::unix::fs::symlink(&self.node, &sentinel)
                .map_err(LabError::file("make the link", &sentinel))?;
        }
        Ok(Binaries { node: self.node.clone(), sentinel })
    }
}

impl std::str::FromStr for System {
    type Err = String;

    /// Reads `NAME=DIR` or `NAME=PROGRAM`.
    fn from_str(text: &str) -> Result<System, String> {
        let (name, path) = text.split_once('=').ok_or("expected NAME=DIR, e.g. redis=/usr/bin")?;
        if !name.starts_with(char::is_alphanumeric)
            || !name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c))
        {
            return Err(
                "the name becomes that of a folder: use letters and digits, with - _ . between them".into()
            );
        }
        let path = std::path::absolute(path).map_err(|error| error.to_string())?;
        // One folder may hold several systems; the system's name then says which is meant.
        let mut nodes = NODES;
        nodes.sort_by_key(|node| !node.split('-').next().is_some_and(|stem| name.starts_with(stem)));
        let node = nodes.iter().map(|node| path.join(node)).chain([path.clone()]).find(|node| node.is_file());
        let node = node.ok_or_else(|| format!("{} holds none of {}", path.display(), NODES.join(", ")))?;
        let sentinel = is_ours(&node).then(|| node.with_file_name("redoubt-sentinel"));
        System::new(name, node, sentinel).map_err(|error| error.to_string())
    }
}

pub fn machine() -> Machine {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let field = |path, name| {
        let text = read(path);
        Some(text.lines().find(|line| line.starts_with(name))?.split_once(':')?.1.trim().to_string())
    };
    let memory_kib =
        field("/proc/meminfo", "MemTotal").and_then(|text| text.trim_end_matches(" kB").parse().ok());
    Machine {
        cpu: field("/proc/cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.into()),
        cores: std::thread::available_parallelism().map_or(1, usize::from),
        memory_bytes: memory_kib.unwrap_or(0) * 1024,
        kernel: format!("Linux {}", read("/proc/sys/kernel/osrelease").trim()),
    }
}
