//! The command line of `redoubt-lab compare`, and what the benchmarks that are made of its rounds share with it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use redoubt_engine::commands::COMMANDS;
use redoubt_harness::binaries::Binaries;
use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::workload::Workload;
use redoubt_harness::compare::{Runner, Scenarios, System};
use redoubt_harness::tool::shell_word;
use redoubt_harness::{LabError, Result};
use redoubt_workload::recording::Recording;

use super::common::{InitArgs, count};

#[derive(Args, Debug)]
pub struct CompareArgs {
    /// A scenario's file, or a folder of them such as configs/lab; repeat it [default: a master's host dies, in
    /// the deployment of `redoubtctl init`]
    #[arg(long, value_name = "PATH")]
    scenario: Vec<PathBuf>,
    /// A recording of `redoubtctl record`, to replay on data of the same shape and size; implies --init
    #[arg(long, value_name = "FILE")]
    workload: Option<PathBuf>,
    /// Replay this percentage of the recording's keys and of its rate, from 0.01 to 1000 [default: 100]
    #[arg(long, value_name = "PERCENT", requires = "workload", value_parser = percentage)]
    scale: Option<f64>,
    /// Rounds for each system, mode and setting, each on a fresh deployment
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = count(1..=1000))]
    rounds: usize,
    /// Run this mode alone
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// Redoubt's settings to compare; 0 is asynchronous replication [default: the scenario's, usually 0,1; with --init, 1]
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = count(0..=4))]
    target_sync_replicas: Vec<usize>,
    #[command(flatten)]
    init: InitArgs,
    /// Check the scenarios and say what the first round would do; start nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    run: RunArgs,
}

#[derive(Args, Debug)]
pub struct RunArgs {
    /// Measure another system too, e.g. redis=/usr/bin: a folder with redis-server, valkey-server or redoubt-node, or
    /// the program itself; repeat it
    #[arg(long, value_name = "NAME=DIR")]
    also: Vec<System>,
    /// Give each host a network namespace and an address of its own, even if no fault needs that
    #[arg(long)]
    netns: bool,
    #[arg(from_global)]
    tls: bool,
    /// Decides the requests and the random faults; each further round takes the next number
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Rounds side by side; they mostly wait, but add to each other's latencies
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = count(1..=64))]
    jobs: usize,
    /// A new folder for results, logs and configurations [default: one under lab-runs]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

impl RunArgs {
    pub fn runner(self) -> Result<Runner> {
        let RunArgs { also, netns, tls, seed, jobs, out } = self;
        let mut systems = vec![System::redoubt(Binaries::locate_and_build(None, None)?)?];
        systems.extend(also);
        demand_distinct_names(&systems)?;
        Ok(Runner { systems, seed, jobs, netns, tls, out })
    }
}

pub async fn run(args: CompareArgs) -> Result<()> {
    let mut scenarios = Scenarios::load(&args.scenario, args.mode)?;
    if args.init.init || args.workload.is_some() {
        scenarios.use_init(&args.init.init_option)?;
    }
    if !args.target_sync_replicas.is_empty() {
        scenarios.set_targets(&distinct(args.target_sync_replicas));
    }
    let workload = args.workload.map(|file| read_workload(&file, args.scale.unwrap_or(100.0))).transpose()?;
    scenarios.describe(args.run.seed);
    if let Some(workload) = &workload {
        println!("{}", crate::report::workload(&workload.text).trim_end());
        scenarios.check_room(workload, args.run.jobs)?;
    }
    if args.dry_run {
        if scenarios.have_directives() {
            println!("The directives themselves are checked only when the servers start.");
        }
        return Ok(());
    }
    let report = |comparisons: &[_], folder: &_| {
        println!("\n{}", crate::report::write(comparisons, folder)?.trim_end());
        Ok(())
    };
    scenarios.compare(&args.run.runner()?, args.rounds, workload.map(Arc::new), &command_line(), report).await
}

fn read_workload(file: &Path, percent: f64) -> Result<Workload> {
    let recording = Recording::read(file, |words| Some(COMMANDS.resolve(words).ok()?.spec));
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    Workload::new(&name, recording.map_err(LabError::Other)?, percent)
}

fn percentage(word: &str) -> Result<f64, String> {
    let percent = word.trim_end_matches('%').parse().ok().filter(|percent| (0.01..=1000.0).contains(percent));
    percent.ok_or_else(|| "write a number from 0.01 to 1000, such as 10".into())
}

pub fn demand_distinct_names(systems: &[System]) -> Result<()> {
    let is_repeated =
        |(at, system): &(usize, &System)| systems[..*at].iter().any(|other| other.name == system.name);
    match systems.iter().enumerate().find(is_repeated) {
        Some((_, system)) => {
            Err(LabError::Other(format!("two systems are named {}: give --also another name", system.name)))
        }
        None => Ok(()),
    }
}

/// The values of an option that may be repeated, each once.
pub fn distinct<T: Ord>(mut values: Vec<T>) -> Vec<T> {
    values.sort();
    values.dedup();
    values
}

/// This process's command line, quoted for a shell, without `--out`, whose folder a second run could not use.
fn command_line() -> String {
    let mut words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    let mut line = String::from("redoubt-lab");
    while let Some(word) = words.next() {
        if word == "--out" {
            words.next();
        } else if !word.starts_with("--out=") {
            line += &format!(" {}", shell_word(&word));
        }
    }
    line
}
