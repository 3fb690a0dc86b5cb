//! The command line of `redoubt-lab bench insync`.

use std::time::Duration;

use clap::Args;
use redoubt_harness::Result;
use redoubt_harness::compare::results::Mode;

use super::common::{DeploymentArgs, RepeatArgs, count, save};
use crate::bench::insync::{self, Options};

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.help("How often each deployment is loaded")))]
pub struct InsyncArgs {
    /// The way of staying up
    #[arg(long, value_enum, default_value = "sentinel")]
    mode: Mode,
    /// Replicas of each master; all of them are in the set
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = count(1..=4))]
    replicas: usize,
    /// Connections that write, without pipelining
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = count(1..=900))]
    clients: usize,
    /// How long each deployment is loaded in a round
    #[arg(long, value_name = "MS", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    duration_ms: u64,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

pub async fn run(args: InsyncArgs) -> Result<()> {
    let options = Options {
        scenario: args.deployment.scenario(args.mode, Some(args.replicas)),
        system: args.deployment.system(Mode::Sentinel)?,
        clients: args.clients,
        rounds: args.repeat.rounds,
        duration: Duration::from_millis(args.duration_ms),
        keep: args.deployment.keep,
    };
    let rounds = insync::run(&options).await?;
    print!("{}", insync::table(&rounds));
    save(args.repeat.json, &rounds)
}
