//! `bench sync`: how long an empty replica takes to copy a master of its own kind.
//!
//! The time runs from REPLICAOF until the replica says that its link is up. The servers keep their defaults, except that they
//! have no save points and the master does not wait for more replicas. They take turns, round by round.

use std::time::{Duration, Instant};

use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::aside;
use redoubt_harness::loadgen::{self, Request};
use redoubt_harness::peers::Contestant;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::statistics::median;
use serde::Serialize;

use super::table::{Table, figure};

pub(super) const SMALL: Request<'_> = Request { line: "SET key:# $", value_size: 16 };
const SYNC_LIMIT: Duration = Duration::from_secs(600);

/// The options of `bench sync`.
#[derive(Debug, Clone)]
pub struct Options {
    /// The servers to measure.
    pub contestants: Vec<Contestant>,
    /// Keys in each master.
    pub keys: u64,
    /// The number of replicas that copy each master, one after the other.
    pub rounds: usize,
    /// Keep the servers' directories.
    pub keep: bool,
}

/// The full synchronisations of one server.
#[derive(Debug, Clone, Serialize)]
pub struct Syncs {
    /// The server's name.
    pub server: String,
    /// The time of each round, in milliseconds.
    pub times_ms: Vec<f64>,
}

/// Runs all rounds, with a line on stderr for each.
pub async fn run(options: &Options) -> Result<Vec<Syncs>> {
    let scratch = Scratch::new(options.keep)?;
    let settings = ["--save", "", "--repl-diskless-sync-delay", "0"];
    let mut masters = Vec::new();
    for Contestant { name, program } in &options.contestants {
        let master = ServerSpec::with_options(name, program, &settings).start(&scratch).await?;
        let (addr, keys) = (master.addr(), options.keys);
        aside(move || loadgen::fill(addr, SMALL, keys)).await?;
        masters.push((master, Syncs { server: name.clone(), times_ms: Vec::new() }));
    }
    for round in 1..=options.rounds {
        eprintln!("round {round} of {} ...", options.rounds);
        for (master, syncs) in &mut masters {
            let name = format!("{}-replica-{round}", master.name());
            let replica =
                ServerSpec::with_options(&name, master.program(), &settings).start(&scratch).await?;
            syncs.times_ms.push(copy(master, &replica, options.keys).await?.as_secs_f64() * 1_000.0);
        }
    }
    Ok(masters.into_iter().map(|(_, syncs)| syncs).collect())
}

/// Makes `replica` copy `master`, which has `keys` keys, and returns how long that took.
pub(super) async fn copy(master: &Server, replica: &Server, keys: u64) -> Result<Duration> {
    let started = Instant::now();
    replica.ask::<()>(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await?;
    replica.follows(master, SYNC_LIMIT).await?;
    let time = started.elapsed();
    match replica.ask::<u64>(&["DBSIZE"]).await? {
        copied if copied == keys => Ok(time),
        copied => Err(LabError::Other(format!("{} has {copied} of {keys} keys", replica.name()))),
    }
}

/// The times of full synchronisations as a table, with a row for each server.
pub fn table(all: &[Syncs]) -> Table {
    let mut table = Table::new(&["server", "median ms", "best ms", "worst ms", "times the first"]);
    let first = all.first().and_then(|syncs| median(syncs.times_ms.clone()));
    for Syncs { server, times_ms } in all {
        let times = || times_ms.iter().copied();
        table.row(vec![
            server.clone(),
            figure(median(times()), 0),
            figure(times().reduce(f64::min), 0),
            figure(times().reduce(f64::max), 0),
            figure(median(times()).zip(first).map(|(own, first)| own / first), 2),
        ]);
    }
    table
}
