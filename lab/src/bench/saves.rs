//! `bench saves`: what clients notice while a server saves its dataset, and what memory that takes.
//!
//! Clients overwrite random keys, first without a save and then for as long as one is under way: a
//! snapshot (BGSAVE), a rewrite of the append-only file, a full synchronisation. The values keep their size, so that
//! memory grows by what the save itself takes: buffers, or the pages that a forked process makes the server copy.
//! Memory is sampled in separate rounds, since sampling slows the server down.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use redoubt_harness::client::{self, Blocking};
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::aside;
use redoubt_harness::loadgen::{self, Generator, Request, Workload};
use redoubt_harness::peers::Contestant;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use redoubt_net::blocking::Stream;
use serde::{Deserialize, Serialize};

use super::table::{Table, figure};

const SMALL: Request<'_> = Request { line: "SET key:# $", value_size: 1024 };
const LARGE: Request<'_> = Request { line: "SET large:# $", value_size: 256 * 1024 };
/// The timeout for one save.
const SAVE_LIMIT: Duration = Duration::from_secs(120);

/// The two usual datasets: one with keys of 1 KiB, and one that also has keys of 256 KiB.
const DATASETS: [(&str, u64, u64); 2] =
    [("100,000 of 1 KiB", 100_000, 0), ("50,000 of 1 KiB, 100 of 256 KiB", 50_000, 100)];

/// The ways in which a server saves its dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// BGSAVE.
    Snapshot,
    /// BGREWRITEAOF, with the append-only file in use before and after.
    Rewrite,
    /// A full synchronisation of a replica.
    FullSync,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Snapshot => "BGSAVE",
            Kind::Rewrite => "BGREWRITEAOF",
            Kind::FullSync => "full sync",
        }
    }

    fn options(self) -> &'static [&'static str] {
        match self {
            Kind::Rewrite => &["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"],
            Kind::Snapshot => &["--appendonly", "no"],
            Kind::FullSync => &["--appendonly", "no", "--repl-diskless-sync-delay", "0"],
        }
    }
}

/// The options of `bench saves`.
#[derive(Debug, Clone)]
pub struct Options {
    /// The servers to measure.
    pub contestants: Vec<Contestant>,
    /// The number of saves of each kind whose latencies are gathered.
    pub rounds: usize,
    /// The kinds of save to measure.
    pub kinds: Vec<Kind>,
    /// The number of keys of 1 KiB in the only dataset; `None` for the two usual ones.
    pub keys: Option<u64>,
    /// The number of clients, each with one request under way.
    pub connections: usize,
    /// Keep the servers' directories.
    pub keep: bool,
}

/// The throughput and latency that the client saw.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Noticed {
    /// Requests a second.
    pub per_second: f64,
    /// The 99th percentile of latency, in milliseconds.
    pub p99_ms: f64,
    /// The worst latency, in milliseconds.
    pub worst_ms: f64,
}

/// The measurement of one server, dataset and kind of save.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Cost {
    /// The server's name.
    pub server: String,
    /// The dataset's name.
    pub dataset: String,
    /// The kind of save.
    pub kind: Kind,
    /// The median duration of a save, in milliseconds.
    pub save_ms: f64,
    /// The client's figures without a save.
    pub idle: Noticed,
    /// The client's figures during a save.
    pub saving: Noticed,
    /// The most memory that a save took beyond what was in use before, in MiB.
    pub extra_mib: f64,
}

/// Measures the servers one after the other, with a line on stderr for each measurement.
pub async fn run(options: &Options) -> Result<Vec<Cost>> {
    let scratch = Scratch::new(options.keep)?;
    let mut costs = Vec::new();
    let only = options.keys.map(|keys| (format!("{keys} of 1 KiB"), keys));
    let datasets = only.as_ref().map_or(DATASETS.to_vec(), |(name, keys)| vec![(name, *keys, 0)]);
    for (dataset, small, large) in datasets {
        let load = Workload {
            request: SMALL,
            keyspace: small,
            connections: options.connections,
            pipeline: 1,
            most: u64::MAX,
        };
        for &kind in &options.kinds {
            for contestant in &options.contestants {
                eprintln!("{}: {}, {dataset} ...", contestant.name, kind.name());
                let name = format!("{}-{}-{small}", contestant.name, kind.name().replace(' ', "-"));
                let mut words = vec!["--save", "", "--daemonize", "no"];
                words.extend(kind.options());
                let spec = ServerSpec::with_options(&name, &contestant.program, &words);
                let mut server = spec.start(&scratch).await?;
                let addr = server.addr();
                aside(move || {
                    loadgen::fill(addr, SMALL, small)?;
                    loadgen::fill(addr, LARGE, large)
                })
                .await?;
                // Background work left over from filling must not be measured.
                is_idle(&server).await?;
                costs.push(measure(&server, &contestant.name, dataset, load, kind, options.rounds).await?);
                server.kill()?;
            }
        }
    }
    Ok(costs)
}

async fn is_idle(server: &Server) -> Result<()> {
    wait::until(&format!("{} saves nothing", server.name()), SAVE_LIMIT, async || {
        let info = server.info("persistence").await.map_err(|error| error.to_string())?;
        let busy = ["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled"]
            .into_iter()
            .find(|field| info.get(*field).is_some_and(|value| value != "0"));
        busy.map_or(Ok(()), |field| Err(format!("{field} is set")))
    })
    .await
}

async fn measure(
    server: &Server,
    name: &str,
    dataset: &str,
    load: Workload,
    kind: Kind,
    rounds: usize,
) -> Result<Cost> {
    let (addr, pid) = (server.addr(), server.pid()?);
    // A warm-up: the first save may do one-time work.
    during(addr, load, move || save(addr, kind)).await?;
    let (mut idle, mut saving, mut times) = (Vec::new(), Vec::new(), Vec::new());
    let (mut idle_s, mut saving_s) = (0.0, 0.0);
    for _ in 0..rounds {
        let (latencies, time) = during(addr, load, move || save(addr, kind)).await?;
        saving.extend(latencies);
        saving_s += time.as_secs_f64();
        times.push(time.as_secs_f64() * 1_000.0);
        // Measure for equally long without a save, so that the worst latencies are comparable.
        let (latencies, time) = during(addr, load, move || {
            thread::sleep(time);
            Ok(())
        })
        .await?;
        idle.extend(latencies);
        idle_s += time.as_secs_f64();
    }
    // Memory that the allocator has kept from earlier saves would hide what the next one takes.
    server.ask::<()>(&["MEMORY", "PURGE"]).await?;
    let before = tree_bytes(pid)?;
    let mut most = before;
    for _ in 0..rounds.min(3) {
        let peak = Peak::watch(pid);
        during(addr, load, move || save(addr, kind)).await?;
        most = most.max(peak.end()?);
    }
    Ok(Cost {
        server: name.into(),
        dataset: dataset.into(),
        kind,
        save_ms: redoubt_harness::statistics::median(times).unwrap_or_default(),
        idle: noticed(idle, idle_s),
        saving: noticed(saving, saving_s),
        extra_mib: (most - before) as f64 / f64::from(1 << 20),
    })
}

fn noticed(mut latencies_ns: Vec<u64>, seconds: f64) -> Noticed {
    latencies_ns.sort_unstable();
    let last = latencies_ns.len().saturating_sub(1);
    let ms = |at: usize| latencies_ns.get(at).map_or(0.0, |ns| *ns as f64 / 1_000_000.0);
    Noticed {
        per_second: latencies_ns.len() as f64 / seconds,
        p99_ms: ms(last - last / 100),
        worst_ms: ms(last),
    }
}

/// Overwrites keys while `work` goes on. Returns the latency of each request in nanoseconds, and how long the work took.
async fn during(
    addr: SocketAddr,
    load: Workload,
    work: impl FnOnce() -> Result<()> + Send + 'static,
) -> Result<(Vec<u64>, Duration)> {
    aside(move || {
        let mut generator = Generator::connect(addr, load, rand::random())?;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let writer = thread::spawn(move || -> Result<Vec<u64>> {
            let mut latencies = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                latencies.extend(generator.run(Duration::from_millis(5))?.batch_ns);
            }
            Ok(latencies)
        });
        let started = Instant::now();
        let outcome = work();
        let time = started.elapsed();
        stop.store(true, Ordering::Relaxed);
        let latencies = writer.join().unwrap_or_else(|_| Err(LabError::Other("the writer panicked".into())));
        outcome?;
        Ok((latencies?, time))
    })
    .await
}

/// Makes the server save, and returns when the save is done.
fn save(addr: SocketAddr, kind: Kind) -> Result<()> {
    let (command, field) = match kind {
        Kind::FullSync => return PlayedReplica::connect(addr)?.synchronise(),
        Kind::Snapshot => ("BGSAVE", "rdb_bgsave_in_progress:1"),
        Kind::Rewrite => ("BGREWRITEAOF", "aof_rewrite_in_progress:1"),
    };
    let failed = || LabError::redis(format!("{command} on {addr}"));
    let mut connection = Blocking::connect(addr, SAVE_LIMIT).map_err(failed())?;
    let started = Instant::now();
    connection.ask::<()>(&[command]).map_err(failed())?;
    while started.elapsed() < SAVE_LIMIT {
        let info: String = connection.ask(&["INFO", "persistence"]).map_err(failed())?;
        if !info.contains(field) {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(10));
    }
    Err(LabError::Other(format!("{addr} has been saving for {} s", SAVE_LIMIT.as_secs())))
}

/// A replica's side of a full synchronisation, which no client library speaks.
struct PlayedReplica {
    addr: SocketAddr,
    stream: std::io::BufReader<Stream>,
}

impl PlayedReplica {
    fn connect(addr: SocketAddr) -> Result<PlayedReplica> {
        let stream =
            client::open(addr, SAVE_LIMIT).map_err(LabError::io(format!("cannot connect to {addr}")))?;
        Ok(PlayedReplica { addr, stream: std::io::BufReader::with_capacity(1 << 20, stream) })
    }

    fn lost(&self) -> impl FnOnce(std::io::Error) -> LabError + use<> {
        LabError::io(format!("lost the connection to {}", self.addr))
    }

    fn send(&mut self, line: &str) -> Result<()> {
        let sent = self.stream.get_mut().write_all(format!("{line}\r\n").as_bytes());
        sent.map_err(self.lost())
    }

    /// Reads the next line that is not empty: a server sends empty lines while it prepares a snapshot.
    fn line(&mut self) -> Result<String> {
        loop {
            let mut line = String::new();
            let read = std::io::BufRead::read_line(&mut self.stream, &mut line).map_err(self.lost())?;
            let line = line.trim_end();
            if line.starts_with('-') || read == 0 {
                return Err(LabError::Other(format!("{} answered {line:?}", self.addr)));
            }
            if !line.is_empty() {
                return Ok(line.into());
            }
        }
    }

    /// Receives a whole dataset as a replica does, and discards it.
    fn synchronise(&mut self) -> Result<()> {
        self.send("REPLCONF capa eof capa psync2")?;
        self.line()?;
        self.send("PSYNC ? -1")?;
        self.line()?;
        let head = self.line()?;
        let mut chunk = vec![0; 1 << 20];
        let Some(mark) = head.strip_prefix("$EOF:") else {
            let length = head.trim_start_matches('$').parse().unwrap_or(0);
            let read = std::io::copy(&mut self.stream.by_ref().take(length), &mut std::io::sink());
            read.map_err(self.lost())?;
            return Ok(());
        };
        // The end marker may be split between two chunks.
        let mut kept = 0;
        loop {
            let read = self.stream.read(&mut chunk[kept..]).map_err(self.lost())?;
            if read == 0 {
                return Err(LabError::Other(format!("{} ended the transfer", self.addr)));
            }
            let end = kept + read;
            if memchr::memmem::find(&chunk[..end], mark.as_bytes()).is_some() {
                return Ok(());
            }
            kept = end.min(mark.len());
            chunk.copy_within(end - kept..end, 0);
        }
    }
}

/// The peak memory of a server and its children while it is sampled.
struct Peak {
    stop: Arc<AtomicBool>,
    thread: thread::JoinHandle<Result<u64>>,
}

impl Peak {
    fn watch(pid: u32) -> Peak {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = thread::spawn(move || {
            let mut most = 0;
            while !stopped.load(Ordering::Relaxed) {
                most = most.max(tree_bytes(pid)?);
                thread::sleep(Duration::from_millis(5));
            }
            Ok(most)
        });
        Peak { stop, thread }
    }

    fn end(self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap_or_else(|_| Err(LabError::Other("the look at the memory panicked".into())))
    }
}

/// Memory of a process and its children in bytes, with pages that they share counted once.
fn tree_bytes(pid: u32) -> Result<u64> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    let own = share_bytes(pid).ok_or_else(|| {
        LabError::Other(format!("/proc/{pid}/smaps_rollup has no Pss line: the kernel is too old"))
    })?;
    // A child process may have exited since it was listed.
    let children = children.split_whitespace().filter_map(|child| share_bytes(child.parse().ok()?));
    Ok(own + children.sum::<u64>())
}

/// The memory of a process, with shared pages counted proportionally.
fn share_bytes(pid: u32) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:"))?;
    line.split_whitespace().next()?.parse::<u64>().ok().map(|kib| kib * 1024)
}

/// The table of save costs, with a row for each dataset, kind of save and server.
pub fn table(costs: &[Cost]) -> Table {
    let mut table = Table::new(&[
        "dataset",
        "save",
        "server",
        "takes ms",
        "SET/s",
        "while saving",
        "p99 ms",
        "while saving",
        "worst ms",
        "while saving",
        "extra MiB",
    ]);
    for cost in costs {
        table.row(vec![
            cost.dataset.clone(),
            cost.kind.name().into(),
            cost.server.clone(),
            figure(Some(cost.save_ms), 0),
            figure(Some(cost.idle.per_second), 0),
            figure(Some(cost.saving.per_second), 0),
            figure(Some(cost.idle.p99_ms), 3),
            figure(Some(cost.saving.p99_ms), 3),
            figure(Some(cost.idle.worst_ms), 2),
            figure(Some(cost.saving.worst_ms), 2),
            figure(Some(cost.extra_mib), 1),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_summed_up() {
        let latencies = (1..=200).rev().map(|n| n * 1_000_000).collect();
        let noticed = noticed(latencies, 2.0);
        assert_eq!((noticed.per_second, noticed.p99_ms, noticed.worst_ms), (100.0, 199.0, 200.0));
    }

    #[test]
    fn our_own_memory_is_known() {
        assert!(tree_bytes(std::process::id()).unwrap() > 100_000);
    }
}
