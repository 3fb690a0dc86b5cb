//! The command line of `redoubt-lab bench groups`.

use std::time::Duration;

use clap::Args;
use redoubt_harness::Result;
use redoubt_harness::compare::disks::SlowDisks;

use super::common::{DeploymentArgs, Mode, RepeatArgs, SystemsArgs, count, save};
use super::compare::distinct;
use crate::bench::by_size;
use crate::bench::groups::{self, Options};

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.default_value("3").help("How often each system is measured at each size")))]
pub struct GroupsArgs {
    #[command(flatten)]
    systems: SystemsArgs,
    /// The numbers of groups, each with a master and two replicas; separate several by commas
    #[arg(long, value_name = "N", default_value = "1,20", value_delimiter = ',', value_parser = count(1..=200))]
    groups: Vec<usize>,
    /// The time that each sync takes, besides that of the machine's disk
    #[arg(long, value_name = "MS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(0..=100))]
    sync_ms: u64,
    /// How long the idle Sentinels are measured
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1_000..=600_000))]
    duration_ms: u64,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

pub async fn run(args: GroupsArgs) -> Result<()> {
    let (mut scenario, systems) = args.systems.with_init(&args.deployment, Mode::Sentinel)?;
    scenario.slow_disks = Some(SlowDisks::of_sync_ms(args.sync_ms));
    let options = Options {
        scenario,
        sizes: distinct(args.groups),
        systems,
        idle: Duration::from_millis(args.duration_ms),
        rounds: args.repeat.rounds,
        keep: args.deployment.keep,
    };
    let samples = groups::run(&options).await?;
    print!("{}", by_size::table("groups", &samples, by_size::with_version));
    save(args.repeat.json, &samples)
}
