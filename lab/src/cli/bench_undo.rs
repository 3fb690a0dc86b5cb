//! The command line of `redoubt-lab bench undo`.

use std::time::Duration;

use clap::{Args, value_parser};
use redoubt_harness::Result;

use super::common::{DeploymentArgs, Mode, RepeatArgs, save};
use crate::bench::undo::{self, Options, Past};

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.help("How often both archives are measured")))]
pub struct UndoArgs {
    /// The time that the bucket takes for each request
    #[arg(long, value_name = "MS", default_value_t = 30, value_parser = value_parser!(u64).range(0..=1000))]
    request_ms: u64,
    /// The age of the newest snapshots. Older ones make both undos slower, and more alike
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u64).range(1..=23))]
    snapshot_hours: u64,
    /// The time between two failovers of each shard
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = value_parser!(u64).range(1..=1000))]
    failover_days: u64,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

pub async fn run(
    UndoArgs { request_ms, snapshot_hours, failover_days, repeat, deployment }: UndoArgs,
) -> Result<()> {
    let mut options = Options {
        scenario: deployment.scenario(Mode::Cluster, None),
        system: deployment.system(Mode::Cluster)?,
        past: Past { snapshot_hours, failover_days },
        delay: Duration::from_millis(request_ms),
        rounds: repeat.rounds,
        keep: deployment.keep,
    };
    deployment.use_init(&mut options.scenario, &[])?;
    let rounds = undo::run(options).await?;
    print!("{}", undo::table(&rounds));
    save(repeat.json, &rounds)
}
