//! The command line of `redoubt-lab bench throughput`.

use std::time::Duration;

use clap::Args;
use redoubt_harness::{LabError, Result};

use super::common::{DeploymentArgs, Mode, RepeatArgs, SystemsArgs, count, save};
use super::compare::distinct;
use crate::bench::throughput::{self, Options};

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.help("How often each deployment is loaded with each pipeline")))]
pub struct ThroughputArgs {
    /// The way of staying up; of a cluster's shards, one is loaded
    #[arg(long, value_enum, default_value = "sentinel")]
    mode: Mode,
    #[command(flatten)]
    systems: SystemsArgs,
    /// Show what the in-sync set costs: add Redoubt without it, and rows for one client, without TLS, and with 1 ms between
    /// hosts
    #[arg(long)]
    cost: bool,
    /// Connections, each of which sends half SET and half GET
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = count(1..=900))]
    clients: usize,
    /// Requests that a client sends together: 1, or even numbers
    #[arg(long, value_name = "N", default_value = "1,16", value_delimiter = ',', value_parser = count(1..=128))]
    pipeline: Vec<usize>,
    /// Distinct keys, with values of 16 bytes
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    keys: u64,
    /// How long each deployment is loaded in a round
    #[arg(long, value_name = "MS", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    duration_ms: u64,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

pub async fn run(args: ThroughputArgs) -> Result<()> {
    if let Some(odd) = args.pipeline.iter().find(|depth| **depth > 1 && **depth % 2 == 1) {
        return Err(LabError::Other(format!(
            "--pipeline {odd} cannot be half SET and half GET: choose 1 or an even number"
        )));
    }
    let (scenario, systems) = args.systems.with_init(&args.deployment, args.mode)?;
    let options = Options {
        scenario,
        systems,
        clients: args.clients,
        pipelines: distinct(args.pipeline),
        keys: args.keys,
        rounds: args.repeat.rounds,
        duration: Duration::from_millis(args.duration_ms),
        cost: args.cost,
        keep: args.deployment.keep,
    };
    let samples = throughput::run(&options).await?;
    if args.cost {
        print!("{}", throughput::cost_table(&samples, str::to_string));
    } else {
        print!("{}", throughput::table(&options, &samples));
    }
    save(args.repeat.json, &samples)
}
