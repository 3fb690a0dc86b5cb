//! The resources that a deployment uses. All figures come from the kernel, so they mean the same for every system.

use std::collections::HashMap;
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::resource::{UsageWho, getrusage};

use super::results::Cost;
use super::stage::Stage;
use crate::bench::procfs::{self, cpu_time_ns, resident_bytes};
use crate::error::Result;
use crate::tool::output_of;

/// The number of data segments that each socket has sent, by its local and peer address.
type Sockets = HashMap<(String, String), u64>;

/// The cost of an idle deployment.
pub(super) async fn measure(stage: &Stage, time: Duration) -> Result<Cost> {
    let agents = stage.agents.values().map(|agent| Ok(agent.pid()));
    let pids: Vec<u32> =
        stage.servers().map(|(_, server)| server.pid()).chain(agents).collect::<Result<_>>()?;
    let sum = |of: fn(u32) -> Result<u64>| pids.iter().copied().map(of).sum::<Result<u64>>();
    let (start, cpu_before, before) = (Instant::now(), sum(cpu_time_ns)?, sockets(stage, &pids)?);
    tokio::time::sleep_until((start + time).into()).await;
    let (seconds, cpu_after, after) =
        (start.elapsed().as_secs_f64(), sum(cpu_time_ns)?, sockets(stage, &pids)?);
    let sent: u64 =
        after.iter().map(|(ends, sent)| sent.saturating_sub(*before.get(ends).unwrap_or(&0))).sum();
    Ok(Cost {
        processes: pids.len(),
        memory_bytes: sum(resident_bytes)?,
        connections: after.len() / 2,
        messages_per_s: sent as f64 / seconds,
        cpu_percent: cpu_after.saturating_sub(cpu_before) as f64 / 1e7 / seconds,
    })
}

/// The bytes that the servers have sent to the disk, including the servers that have ended, if the kernel counts them.
pub(super) fn written_bytes(stage: &Stage) -> Option<u64> {
    let ended = getrusage(UsageWho::RUSAGE_CHILDREN).ok()?.block_writes() as u64 * 512;
    let running = stage.servers().filter_map(|(_, server)| server.pid().ok()).map(procfs::written_bytes);
    Some(ended + running.sum::<Result<u64>>().ok()?)
}

fn sockets(stage: &Stage, pids: &[u32]) -> Result<Sockets> {
    let list = |mut ss: Command| output_of(ss.args(["-HOtine", "state", "established"]), "");
    let text = match &stage.hosts.net {
        Some(net) => net.hosts().iter().map(|host| list(host.command("ss"))).collect::<Result<String>>()?,
        None => list(Command::new("ss"))?,
    };
    // Find the servers' sockets through /proc: `ss -p` would scan every process of the machine.
    let open = pids.iter().flat_map(|pid| std::fs::read_dir(format!("/proc/{pid}/fd"))).flatten().flatten();
    let open = Vec::from_iter(open.flat_map(|entry| entry.path().read_link()));
    let socket = |line: &str| {
        let words = Vec::from_iter(line.split_whitespace());
        let field = |name| words.iter().find_map(|word| word.strip_prefix(name)?.parse::<u64>().ok());
        let ends = (words.get(2)?.to_string(), words.get(3)?.to_string());
        open.contains(&format!("socket:[{}]", field("ino:")?).into())
            .then(|| (ends, field("data_segs_out:").unwrap_or(0)))
    };
    Ok(text.lines().filter_map(socket).collect())
}
