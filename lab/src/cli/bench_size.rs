//! The command line of `redoubt-lab bench size`.

use clap::Args;
use redoubt_harness::Result;
use redoubt_harness::compare::scenario::Span;

use super::common::{DeploymentArgs, Mode, RepeatArgs, SystemsArgs, save};
use super::compare::distinct;
use crate::bench::size::{self, Options};

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.default_value("3").help("How often each system is measured at each size")))]
pub struct SizeArgs {
    #[command(flatten)]
    systems: SystemsArgs,
    /// The numbers of keys; separate several by commas. Each system keeps three copies, in memory and on disk
    #[arg(long, value_name = "N", default_value = "1000000", value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    keys: Vec<u64>,
    /// The size of each value
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    value_bytes: u64,
    /// Requests a second during a rewrite and a backup
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(10..=50_000))]
    rate: u64,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

pub async fn run(args: SizeArgs) -> Result<()> {
    let (mut scenario, systems) = args.systems.with_init(&args.deployment, Mode::Sentinel)?;
    scenario.dataset.value_bytes = Span::Exactly(args.value_bytes);
    let (sizes, rounds, keep) = (distinct(args.keys), args.repeat.rounds, args.deployment.keep);
    let options = Options { scenario, systems, sizes, rate: args.rate, rounds, keep };
    let samples = size::run(&options).await?;
    print!("{}", size::table(&options, &samples));
    save(args.repeat.json, &samples)
}
