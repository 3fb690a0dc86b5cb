//! The command line of `redoubt-lab bench archive`.

use std::time::Duration;

use clap::Args;
use redoubt_harness::Result;

use super::common::{DeploymentArgs, Mode, RepeatArgs, save};
use crate::bench::archive::{self, Options};

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.help("How often all is measured")))]
pub struct ArchiveArgs {
    /// The number of keys, each with 100 bytes. There are four copies of them in memory
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    keys: u64,
    /// How long each load runs
    #[arg(long, value_name = "MS", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    duration_ms: u64,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

pub async fn run(ArchiveArgs { keys, duration_ms, repeat, deployment }: ArchiveArgs) -> Result<()> {
    let (mut scenario, system) =
        (deployment.scenario(Mode::Sentinel, None), deployment.system(Mode::Sentinel)?);
    deployment.use_init(&mut scenario, &[])?;
    scenario.dataset.keys = keys;
    let duration = Duration::from_millis(duration_ms);
    let rounds =
        archive::run(Options { scenario, system, rounds: repeat.rounds, duration, keep: deployment.keep })
            .await?;
    print!("{}", archive::table(&rounds));
    save(repeat.json, &rounds)
}
