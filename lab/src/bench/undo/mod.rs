//! `bench undo`: whether the undo of a recent mistake costs more with a year's archive than with a day's.
//!
//! `objects.rs` makes the archive up, and `bucket.rs` serves it. The tool and the cluster that gets the keys are real.

mod bucket;
mod objects;

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};

use bucket::Bucket;
pub use objects::Past;
use objects::{KEYS, Objects, SECRET, TAGS};
use redoubt_harness::compare::System;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::procfs::peak_resident_bytes;
use redoubt_harness::statistics::median;
use serde::Serialize;
use tokio::net::TcpListener;

use super::loaded::Loaded;
use super::table::{Table, figure};
use crate::report::figures::number;

/// The archive ends this long ago, so that `archive log` waits for no further writes.
const END_AGE_SECS: u64 = 10;

/// The options of `bench undo`.
#[derive(Debug)]
pub struct Options {
    /// The cluster of three shards that gets the keys.
    pub scenario: Scenario,
    pub system: System,
    pub past: Past,
    /// The time that the bucket takes for each request.
    pub delay: Duration,
    pub rounds: usize,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// The cost of `archive log` and of the restore that it prints, together.
#[derive(Debug, Default, Serialize)]
pub struct Cost {
    objects: u64,
    secs: f64,
    listings: u64,
    reads: u64,
    peak_bytes: u64,
}

/// Returns each round's costs with a day's archive and with a year's.
pub async fn run(options: Options) -> Result<Vec<[Cost; 2]>> {
    let cluster = Loaded::start(options.scenario.clone(), &options.system, options.keep).await?;
    let mut rounds = Vec::new();
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        rounds.push([measure(&cluster, &options, 1).await?, measure(&cluster, &options, 365).await?]);
    }
    Ok(rounds)
}

/// The table of medians over the rounds. The ratio is computed within each round.
pub fn table(rounds: &[[Cost; 2]]) -> Table {
    let mut table = Table::new(&["undo with the archive of", "a day", "a year", "ratio"]);
    let mut row = |name: &str, digits, of: fn(&Cost) -> f64| {
        let [day, year] = [0, 1].map(|at| match median(rounds.iter().map(|round| of(&round[at]))) {
            Some(count) if digits == 0 => number(count.round()),
            value => figure(value, digits),
        });
        let ratio = median(rounds.iter().map(|[day, year]| of(year) / of(day)));
        table.row(vec![name.into(), day, year, figure(ratio, 2)]);
    };
    row("objects in the bucket", 0, |cost| cost.objects as f64);
    row("seconds", 1, |cost| cost.secs);
    row("requests that list", 0, |cost| cost.listings as f64);
    row("requests that read", 0, |cost| cost.reads as f64);
    row("tool's peak MB", 0, |cost| cost.peak_bytes as f64 / 1e6);
    table
}

async fn measure(cluster: &Loaded, options: &Options, days: u64) -> Result<Cost> {
    let masters = || cluster.stage.masters.iter().map(|seat| &cluster.stage.nodes()[*seat]);
    for master in masters() {
        master.ask::<()>(&["FLUSHALL"]).await?;
    }
    let end_secs = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() - END_AGE_SECS;
    let bucket = Arc::new(Bucket::new(Objects::new(options.past, days, end_secs * 1000), options.delay));
    let listener =
        TcpListener::bind("127.0.0.1:0").await.map_err(LabError::io("cannot open the bucket's port"))?;
    let address = listener.local_addr().map_err(LabError::io("cannot read the bucket's port"))?;
    let file = cluster.stage.ctl_file().with_file_name("archive.conf");
    let keys = "aws_access_key_id made-up\naws_secret_access_key made-up";
    fs::write(&file, format!("url s3://bucket?endpoint=http://{address}\nsecret {SECRET}\n{keys}\n"))
        .map_err(LabError::file("write", &file))?;
    let cost = tokio::select! {
        cost = undo(cluster, end_secs) => cost?,
        Err(why) = bucket.serve(listener) => return Err(LabError::io("the bucket takes no connection")(why)),
    };
    for (master, tag) in masters().zip(TAGS) {
        let found: (u64, Option<String>) = (master.ask(&["DBSIZE"]).await?, master.ask(&["GET", tag]).await?);
        if found != (KEYS, Some(bucket.objects.value_before_flush())) {
            return Err(LabError::Other(format!(
                "the undo has left the shard of {tag} with the wrong size or value: {found:?}"
            )));
        }
    }
    let (listings, reads) = (bucket.listings.load(Relaxed), bucket.reads.load(Relaxed));
    Ok(Cost { objects: bucket.objects.count(), listings, reads, ..cost })
}

async fn undo(cluster: &Loaded, end_secs: u64) -> Result<Cost> {
    let mut cost = Cost::default();
    let said = run_verb(cluster, &format!("archive log FLUSHALL --until @{end_secs}"), &mut cost).await?;
    let Some((_, options)) = said.lines().last().and_then(|line| line.split_once(" --before ")) else {
        return Err(LabError::Other(format!("`archive log` prints no undo:\n{said}")));
    };
    run_verb(cluster, &format!("restore --yes --before {options}"), &mut cost).await?;
    Ok(cost)
}

/// Runs a verb of `redoubtctl`, adds its time and memory to the cost, and returns its output.
async fn run_verb(cluster: &Loaded, verb: &str, cost: &mut Cost) -> Result<String> {
    let (ctl, log) = (cluster.order.system.ctl()?, cluster.stage.ctl_file().with_file_name("undo.log"));
    fs::write(&log, "").map_err(LabError::file("write", &log))?;
    let (start, mut process) = (Instant::now(), cluster.stage.start_ctl(&ctl, verb, &log)?);
    let status = loop {
        // A process that has just ended has no memory to read.
        cost.peak_bytes = cost.peak_bytes.max(peak_resident_bytes(process.pid()).unwrap_or(0));
        match process.exit_status()? {
            Some(status) => break status,
            None => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    };
    cost.secs += start.elapsed().as_secs_f64();
    let said = fs::read_to_string(&log).map_err(LabError::file("read", &log))?;
    if status.success() {
        Ok(said)
    } else {
        Err(LabError::Other(format!("`redoubtctl {verb}` has failed:\n{said}")))
    }
}
