//! The command line of `redoubt-lab bench durable`.

use std::time::Duration;

use clap::Args;
use redoubt_harness::Result;
use redoubt_harness::compare::disks::SlowDisks;

use super::common::{DeploymentArgs, Mode, RepeatArgs, SystemsArgs, count, save};
use crate::bench::durable::{self, Options};

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.help("How often each deployment gets each load")))]
pub struct DurableArgs {
    /// The way of staying up; of a cluster's shards, one is loaded
    #[arg(long, value_enum, default_value = "sentinel")]
    mode: Mode,
    #[command(flatten)]
    systems: SystemsArgs,
    /// Make each sync this much longer; needs a C compiler
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=1_000))]
    sync_ms: Option<u64>,
    /// The size of the values
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = count(1..=4_096))]
    value_bytes: usize,
    /// How long each deployment is loaded in a round
    #[arg(long, value_name = "MS", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    duration_ms: u64,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

pub async fn run(args: DurableArgs) -> Result<()> {
    let (mut scenario, systems) = args.systems.with_init(&args.deployment, args.mode)?;
    scenario.slow_disks = args.sync_ms.map(SlowDisks::of_sync_ms);
    let options = Options {
        scenario,
        systems,
        value_bytes: args.value_bytes,
        rounds: args.repeat.rounds,
        duration: Duration::from_millis(args.duration_ms),
        keep: args.deployment.keep,
    };
    let samples = durable::run(&options).await?;
    print!("{}", durable::table(&samples));
    save(args.repeat.json, &samples)
}
