//! The resources that a deployment uses. No figure comes from the servers, so they mean the same for every system.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::resource::{UsageWho, getrusage};

use super::disks::SYNCS;
use super::hosts::Hosts;
use super::results::Cost;
use super::stage::Stage;
use crate::error::{LabError, Result};
use crate::procfs::{self, cpu_time_ns, resident_bytes};
use crate::tool::output_of;

/// The data segments and the bytes that each socket has sent, by its local and peer address.
type Sockets = HashMap<(String, String), [u64; 2]>;

/// The cost of an idle deployment.
pub async fn measure(stage: &Stage, time: Duration) -> Result<Cost> {
    let agents = stage.agents.values().map(|agent| Ok(agent.pid()));
    let pids: Vec<u32> =
        stage.servers().map(|(_, server)| server.pid()).chain(agents).collect::<Result<_>>()?;
    of_processes(&stage.hosts, &pids, time).await
}

/// The cost of some processes on these hosts. A connection to another process counts as half a one.
pub(super) async fn of_processes(hosts: &Hosts, pids: &[u32], time: Duration) -> Result<Cost> {
    let sum = |of: fn(u32) -> Result<u64>| pids.iter().copied().map(of).sum::<Result<u64>>();
    let (start, cpu_before, before) = (Instant::now(), sum(cpu_time_ns)?, sockets(hosts, pids)?);
    tokio::time::sleep_until((start + time).into()).await;
    let (seconds, cpu_after, after) =
        (start.elapsed().as_secs_f64(), sum(cpu_time_ns)?, sockets(hosts, pids)?);
    let [messages_per_s, bytes_per_s] = [0, 1].map(|at| {
        let earlier = |ends| before.get(ends).map_or(0, |sent| sent[at]);
        after.iter().map(|(ends, sent)| sent[at].saturating_sub(earlier(ends))).sum::<u64>() as f64 / seconds
    });
    Ok(Cost {
        processes: pids.len(),
        memory_bytes: sum(resident_bytes)?,
        connections: after.len() / 2,
        messages_per_s,
        bytes_per_s,
        cpu_percent: cpu_after.saturating_sub(cpu_before) as f64 / 1e7 / seconds,
    })
}

/// The bytes that the servers have sent to the disk, including the servers that have ended, if the kernel counts them.
pub(super) fn written_bytes(stage: &Stage) -> Option<u64> {
    let ended = getrusage(UsageWho::RUSAGE_CHILDREN).ok()?.block_writes() as u64 * 512;
    let running = stage.servers().filter_map(|(_, server)| server.pid().ok()).map(procfs::written_bytes);
    Some(ended + running.sum::<Result<u64>>().ok()?)
}

/// The syncs that the servers in a round's `folder` have made so far on slow disks, of files without keys.
pub fn small_syncs(folder: &Path) -> Result<u64> {
    let file = folder.join(SYNCS);
    Ok(file.metadata().map_err(LabError::file("examine", &file))?.len())
}

fn sockets(hosts: &Hosts, pids: &[u32]) -> Result<Sockets> {
    let list = |mut ss: Command| output_of(ss.args(["-HOtine", "state", "established"]), "");
    let text = match &hosts.net {
        Some(net) => net.hosts().iter().map(|host| list(host.command("ss"))).collect::<Result<String>>()?,
        None => list(Command::new("ss"))?,
    };
    // Find the servers' sockets through /proc: `ss -p` would scan every process of the machine.
    let open = pids.iter().flat_map(|pid| std::fs::read_dir(format!("/proc/{pid}/fd"))).flatten().flatten();
    let open: HashSet<PathBuf> = open.flat_map(|entry| entry.path().read_link()).collect();
    let socket = |line: &str| {
        let words = Vec::from_iter(line.split_whitespace());
        let field = |name| words.iter().find_map(|word| word.strip_prefix(name)?.parse::<u64>().ok());
        let ends = (words.get(2)?.to_string(), words.get(3)?.to_string());
        open.contains(Path::new(&format!("socket:[{}]", field("ino:")?)))
            .then(|| (ends, ["data_segs_out:", "bytes_acked:"].map(|name| field(name).unwrap_or(0))))
    };
    Ok(text.lines().filter_map(socket).collect())
}
