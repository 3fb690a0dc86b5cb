//! Deployments that `up` keeps running: how `status` finds them, and how `down` ends them.
//!
//! `up` writes `up.json` into its deployment's folder and holds a lock on that file. The kernel releases the lock however
//! `up` ends, so a file without a lock marks what a SIGKILL left. `down` removes the file, which `up` notices. No signal is
//! sent, so a process id that has been reused does no harm.

pub mod status;

use std::fs::{self, File, TryLockError};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::client::LONG_TIMEOUT;
use crate::compare::init;
use crate::error::{LabError, Result};
use crate::json::write_json;
use crate::logins::{self, Registered};
use crate::scratch::Scratch;
use crate::server::Server;
use crate::wait;

const FILE: &str = "up.json";
const NONE_IS_UP: &str = "no deployment is up; `redoubt-lab up` starts one";

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    /// The process id of `up`.
    id: u32,
    keep: bool,
    nodes: Vec<(String, SocketAddr)>,
    /// The Sentinels' names and addresses; empty in a cluster.
    sentinels: Vec<(String, SocketAddr)>,
}

/// A deployment that the verb `up` keeps running.
#[derive(Debug)]
pub struct Standing {
    record: Record,
    dir: PathBuf,
    file: File,
}

impl Standing {
    /// Registers this process's deployment, so that `status` and `down` find it.
    pub fn announce(scratch: &Scratch, nodes: &[Server], sentinels: &[Server]) -> Result<Standing> {
        let list =
            |servers: &[Server]| servers.iter().map(|server| (server.name().into(), server.addr())).collect();
        let record = Record {
            id: std::process::id(),
            keep: scratch.is_kept(),
            nodes: list(nodes),
            sentinels: list(sentinels),
        };
        let path = scratch.path().join(FILE);
        // Lock before writing: other processes skip the file while it is empty, so they never see a record without its
        // lock.
        let file = File::create(&path).map_err(LabError::file("create", &path))?;
        file.lock().map_err(LabError::file("lock", &path))?;
        write_json(&path, &record)?;
        Ok(Standing { record, dir: scratch.path().into(), file })
    }

    /// Prints the last lines of `up`, and keeps the servers until `down` asks for their end. `tend` is called
    /// about ten times a second.
    pub async fn hold<Servers>(
        self,
        mut servers: Servers,
        mut tend: impl AsyncFnMut(&mut Servers),
    ) -> Result<()> {
        let program = crate::binaries::own_name();
        let fate = if self.record.keep { "keeps" } else { "removes" };
        println!("Watch it from another terminal:\n  {program} status");
        println!("Files and logs: {}", self.dir.display());
        println!("Ctrl-C ends it and {fate} them. So does `{program} down {}`.", self.record.id);
        while self.dir.join(FILE).exists() {
            tend(&mut servers).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        // `down` takes the lock's release to mean that the servers are gone.
        drop(servers);
        println!("ended by `{program} down`");
        Ok(())
    }

    /// This user's deployments, running or not.
    fn all() -> Result<Vec<Standing>> {
        let root = std::env::temp_dir();
        let entries = fs::read_dir(&root).map_err(LabError::file("read", &root))?.flatten();
        let folders = entries.filter(|entry| {
            entry.file_name().to_string_lossy().starts_with("redoubt-lab-")
                && entry
                    .metadata()
                    .is_ok_and(|about| about.is_dir() && about.uid() == nix::unistd::geteuid().as_raw())
        });
        let mut all = Vec::from_iter(folders.filter_map(|entry| {
            let file = File::open(entry.path().join(FILE)).ok()?;
            Some(Standing { record: serde_json::from_reader(&file).ok()?, dir: entry.path(), file })
        }));
        all.sort_by_key(|standing| standing.record.id);
        Ok(all)
    }

    /// The running deployments, or the one with this id.
    fn running(id: Option<u32>) -> Result<Vec<Standing>> {
        let (chosen, others): (Vec<_>, Vec<_>) = Standing::all()?
            .into_iter()
            .filter(Standing::runs)
            .partition(|standing| id.is_none_or(|id| id == standing.record.id));
        match id {
            Some(id) if chosen.is_empty() => {
                Err(LabError::Other(format!("there is no deployment {id}: {}", listing(&others))))
            }
            _ => Ok(chosen),
        }
    }

    /// Registers the logins of a deployment that has the files of `init`.
    fn log_in(&self) -> Result<Option<Registered>> {
        let [nodes, sentinels] = [&self.record.nodes, &self.record.sentinels]
            .map(|servers| Vec::from_iter(servers.iter().map(|(_, addr)| *addr)));
        let folder = self.dir.join(init::OUTPUT);
        folder.exists().then(|| logins::register(&folder, &nodes, &sentinels)).transpose()
    }

    fn runs(&self) -> bool {
        matches!(self.file.try_lock_shared(), Err(TryLockError::WouldBlock))
    }

    fn title(&self) -> String {
        let mode = if self.record.sentinels.is_empty() { "cluster" } else { "Sentinel" };
        format!("deployment {} ({mode} mode)", self.record.id)
    }
}

fn listing(running: &[Standing]) -> String {
    match running {
        [] => NONE_IS_UP.into(),
        _ => format!("running now: {}", Vec::from_iter(running.iter().map(Standing::title)).join(", ")),
    }
}

/// Ends the deployment with this id, or the only one, or all. Also removes the folders that a killed `up` has left.
pub async fn down(id: Option<u32>, all: bool) -> Result<()> {
    let was_killed = Standing::all()?.iter().any(|left| Some(left.record.id) == id && !left.runs());
    let chosen = if was_killed { Vec::new() } else { Standing::running(id)? };
    match chosen.len() {
        0 if was_killed => println!("that deployment has ended already"),
        0 => println!("{NONE_IS_UP}"),
        2.. if !all => {
            return Err(LabError::Other(format!(
                "name one deployment by its id, or give --all; {}",
                listing(&chosen)
            )));
        }
        _ => {}
    }
    for standing in chosen {
        let (path, title) = (standing.dir.join(FILE), standing.title());
        fs::remove_file(&path).map_err(LabError::file("remove", &path))?;
        let ended = async || {
            if standing.runs() {
                Err("its `up` is still there; if that is suspended, resume it")
            } else {
                Ok(())
            }
        };
        wait::until(&format!("{title} has ended"), LONG_TIMEOUT, ended).await?;
        println!("{title} has ended");
    }
    for left in Standing::all()?.iter().filter(|standing| !standing.runs() && !standing.record.keep) {
        fs::remove_dir_all(&left.dir).map_err(LabError::file("remove", &left.dir))?;
        println!("removed {}, which a killed `up` had left", left.dir.display());
    }
    Ok(())
}
