//! The command line of `redoubt-lab bench loss`.

use clap::Args;
use redoubt_harness::Result;
use redoubt_harness::compare::results::Mode;

use super::common::count;
use super::compare::{RunArgs, distinct};
use crate::bench::loss::{self, Experiment, Options};

#[derive(Args, Debug)]
pub struct LossArgs {
    /// What is done to the deployments
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "published,random,master-dies,replica-dies"
    )]
    experiment: Vec<Experiment>,
    /// The modes to run
    #[arg(long, value_enum, value_delimiter = ',', default_value = "sentinel")]
    mode: Vec<Mode>,
    /// The settings to measure; 0 is asynchronous replication
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "0,1,2", value_parser = count(0..=4))]
    target_sync_replicas: Vec<usize>,
    /// Rounds of each experiment [default: its own number]
    #[arg(long, value_name = "N", value_parser = count(1..=1000))]
    rounds: Option<usize>,
    /// How long the cut of the published experiment lasts
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = clap::value_parser!(u64).range(100..=600_000))]
    cut_ms: u64,
    #[command(flatten)]
    run: RunArgs,
}

pub async fn run(args: LossArgs) -> Result<()> {
    let (experiments, targets) = (distinct(args.experiment), distinct(args.target_sync_replicas));
    loss::run(
        &args.run.runner()?,
        &Options {
            experiments,
            modes: distinct(args.mode),
            targets,
            rounds: args.rounds,
            cut_ms: args.cut_ms,
        },
    )
    .await
}
