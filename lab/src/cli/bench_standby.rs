//! The command line of `redoubt-lab bench standby`.

use std::time::Duration;

use clap::{Args, value_parser};
use redoubt_harness::Result;
use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::scenario::{Line, Load};

use super::common::{DeploymentArgs, RepeatArgs, save};
use crate::bench::standby::{self, Options};

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.default_value("3").help("How often each trial runs")))]
pub struct StandbyArgs {
    /// The way of staying up
    #[arg(long, value_enum, default_value = "sentinel")]
    mode: Mode,
    /// The number of keys, with values of 100 bytes
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = value_parser!(u64).range(1..=100_000_000))]
    keys: u64,
    /// The time of a round trip between the sites
    #[arg(long, value_name = "MS", default_value_t = 80, value_parser = value_parser!(u64).range(0..=1_000))]
    round_trip_ms: u64,
    /// The bandwidth between the sites, in Mbit/s
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = value_parser!(u64).range(1..=100_000))]
    mbit: u64,
    /// Requests a second
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = value_parser!(u64).range(10..=50_000))]
    rate: u64,
    /// How long the latency is measured in each trial
    #[arg(long, value_name = "MS", default_value_t = 5_000, value_parser = value_parser!(u64).range(200..=60_000))]
    duration_ms: u64,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

pub async fn run(args: StandbyArgs) -> Result<()> {
    let mut scenario = args.deployment.scenario(args.mode, None);
    args.deployment.use_init(&mut scenario, &[])?;
    scenario.dataset.keys = args.keys;
    scenario.load = Load { rate: args.rate, keys: 10_000, ..Load::default() };
    let options = Options {
        scenario,
        system: args.deployment.system(Mode::Sentinel)?,
        line: Line { round_trip_ms: args.round_trip_ms, kbit: Some(args.mbit * 1_000) },
        duration: Duration::from_millis(args.duration_ms),
        rounds: args.repeat.rounds,
        keep: args.deployment.keep,
    };
    let samples = standby::run(&options).await?;
    print!("{}", standby::table(&samples));
    save(args.repeat.json, &samples)
}
