//! `bench move`: how long `redoubtctl move` and `redoubtctl verify` take beside Redis's own full synchronisation, and how
//! much memory the tool needs.
//!
//! One Redis holds the data. In each round an empty Redis copies it as a replica, then `move` copies it into an empty node,
//! and `verify` compares the two while the move follows.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::aside;
use redoubt_harness::process::{Process, describe};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Location, Server, ServerSpec};
use redoubt_harness::statistics::median;
use redoubt_harness::wait;
use redoubt_harness::{loadgen, procfs};
use serde::Serialize;

use super::sync;
use super::table::{Table, figure};

const TOOL_LIMIT: Duration = Duration::from_secs(3600);
/// The start of the line with which `move` says that it has caught up.
const CAUGHT_UP: &str = ">>> Following";
const ELEMENT_BYTES: u64 = 1000;
const ELEMENTS_AT_ONCE: usize = 1000;
/// Redis's default for `proto-max-bulk-len`, which limits a string.
const LONGEST_STRING: u64 = 512 << 20;

/// The options of `bench move`.
#[derive(Debug, Clone)]
pub struct Options {
    /// The program of the source and of its replica.
    pub redis: PathBuf,
    /// The program of the target.
    pub node: PathBuf,
    /// The program that moves and verifies.
    pub ctl: PathBuf,
    /// Small keys in the source.
    pub keys: u64,
    /// The type and the bytes of one further key.
    pub large: Option<(Type, u64)>,
    /// How often each of the three is measured.
    pub rounds: usize,
    /// Keep the servers' directories.
    pub keep: bool,
}

/// The type of the large value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Type {
    /// One string
    String,
    /// A list with elements of 1000 bytes
    List,
    /// A hash with values of 1000 bytes
    Hash,
    /// A set with members of 1000 bytes
    Set,
    /// A sorted set with members of 1000 bytes
    Zset,
}

/// The rounds of one of the three steps.
#[derive(Debug, Clone, Serialize)]
pub struct Step {
    /// `sync`, `move` or `verify`.
    pub name: &'static str,
    /// The time of each round, in milliseconds.
    pub times_ms: Vec<f64>,
    /// The tool's highest resident memory in any round; `None` for Redis's own synchronisation.
    pub peak_bytes: Option<u64>,
}

/// Runs all rounds, with a line on stderr for each.
pub async fn run(options: &Options) -> Result<[Step; 3]> {
    let scratch = Scratch::new(options.keep)?;
    let longest = options.large.map_or(0, |(_, bytes)| bytes + ELEMENT_BYTES).max(LONGEST_STRING).to_string();
    let settings = ["--save", "", "--repl-diskless-sync-delay", "0", "--proto-max-bulk-len", &longest];
    let start =
        async |name: &str, program| ServerSpec::with_options(name, program, &settings).start(&scratch).await;
    let source = start("source", &options.redis).await?;
    let (addr, keys) = (source.addr(), options.keys);
    aside(move || loadgen::fill(addr, sync::SMALL, keys)).await?;
    if let Some((kind, bytes)) = options.large {
        write_large(&source, kind, bytes).await?;
    }
    let keys = keys + u64::from(options.large.is_some());
    let mut steps =
        ["sync", "move", "verify"].map(|name| Step { name, times_ms: Vec::new(), peak_bytes: None });
    let [syncs, moves, comparisons] = &mut steps;
    for round in 1..=options.rounds {
        eprintln!("round {round} of {} ...", options.rounds);
        let replica = start(&format!("replica-{round}"), &options.redis).await?;
        syncs.times_ms.push(sync::copy(&source, &replica, keys).await?.as_secs_f64() * 1_000.0);
        // The replica has stored the snapshot, and those of all rounds could fill the disk.
        let _ = std::fs::remove_file(replica.dir().join("dump.rdb"));
        drop(replica);

        let target = start(&format!("target-{round}"), &options.node).await?;
        let _following = measure(options, [&source, &target], CAUGHT_UP, moves).await?;
        let verdict = format!("[OK] The data are equal. Compared: {keys} key");
        measure(options, [&source, &target], &verdict, comparisons).await?;
    }
    Ok(steps)
}

/// Runs the verb that `step` is named after until it prints `goal`, and records its time and memory.
async fn measure(options: &Options, sides: [&Server; 2], goal: &str, step: &mut Step) -> Result<Process> {
    let [from, to] = sides.map(|server| server.addr().to_string());
    let (args, dir) = ([step.name.into(), from, to, "--yes".into()], sides[1].dir());
    let log = dir.join(format!("{}.log", step.name));
    // The logins of this machine's own deployment do not apply.
    let place = Location { prefix: vec!["REDOUBTCTL_CONFIG=/dev/null".into()], ..Location::default() };
    let (started, mut peak_bytes) = (Instant::now(), None);
    let mut process = place.spawn(&options.ctl, &args, None, dir, &log)?;
    // The probe's outer error means keep waiting; its inner error is final.
    let probe = async || -> Result<Result<()>> {
        // A process that has ended shows no memory, so the last reading counts.
        peak_bytes = procfs::peak_resident_bytes(process.pid()).ok().or(peak_bytes);
        let status = process.exit_status()?;
        let said = std::fs::read_to_string(&log).map_err(LabError::file("read", &log))?;
        match status {
            _ if said.contains(goal) => Ok(Ok(())),
            Some(status) => {
                let how = describe(status);
                Ok(Err(LabError::Other(format!(
                    "`redoubtctl {}` ended with {how}, and without `{goal}`:\n{said}",
                    step.name
                ))))
            }
            None => Err(LabError::Other(said)),
        }
    };
    wait::until(&format!("`redoubtctl {}` says `{goal}`", step.name), TOOL_LIMIT, probe).await??;
    step.times_ms.push(started.elapsed().as_secs_f64() * 1_000.0);
    step.peak_bytes = step.peak_bytes.max(peak_bytes);
    Ok(process)
}

/// Writes one value of at least `bytes`. Its random hex digits shrink only a little in a snapshot.
async fn write_large(server: &Server, kind: Type, bytes: u64) -> Result<()> {
    let failed = || LabError::redis("cannot write the large value");
    let mut connection = client::connect(server.addr(), LONG_TIMEOUT).await.map_err(failed())?;
    let mut random = SmallRng::seed_from_u64(1);
    let mut element = || -> Vec<u8> {
        let mut element = vec![0u8; ELEMENT_BYTES as usize];
        random.fill(&mut element[..]);
        element.iter().map(|byte| b"0123456789abcdef"[usize::from(byte % 16)]).collect()
    };
    let count = bytes.div_ceil(ELEMENT_BYTES);
    for first in (0..count).step_by(ELEMENTS_AT_ONCE) {
        let mut pipe = redis::pipe();
        for number in (first..count).take(ELEMENTS_AT_ONCE) {
            match kind {
                Type::String => pipe.cmd("APPEND").arg("large"),
                Type::List => pipe.cmd("RPUSH").arg("large"),
                Type::Hash => pipe.cmd("HSET").arg("large").arg(number),
                Type::Set => pipe.cmd("SADD").arg("large"),
                Type::Zset => pipe.cmd("ZADD").arg("large").arg(number),
            }
            .arg(element())
            .ignore();
        }
        let () = pipe.query_async(&mut connection).await.map_err(failed())?;
    }
    Ok(())
}

/// The times and the tool's memory as a table, with a row for each step.
pub fn table(steps: &[Step; 3]) -> Table {
    let mut table = Table::new(&["step", "median ms", "best ms", "worst ms", "times sync", "peak MB"]);
    let sync = median(steps[0].times_ms.clone());
    for Step { name, times_ms, peak_bytes } in steps {
        let times = || times_ms.iter().copied();
        table.row(vec![
            name.to_string(),
            figure(median(times()), 0),
            figure(times().reduce(f64::min), 0),
            figure(times().reduce(f64::max), 0),
            figure(median(times()).zip(sync).map(|(own, sync)| own / sync), 2),
            figure(peak_bytes.map(|bytes| bytes as f64 / 1e6), 0),
        ]);
    }
    table
}
