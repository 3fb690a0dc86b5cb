//! The command line of `redoubt-lab bench restarts`.

use clap::Args;
use redoubt_harness::Result;
use redoubt_harness::traffic::Kind;

use super::common::count;
use super::compare::{RunArgs, distinct};
use crate::bench::restarts::{self, Options};

#[derive(Args, Debug)]
pub struct RestartsArgs {
    /// How a client finds the master
    #[arg(
        long,
        value_enum,
        value_name = "KIND",
        value_delimiter = ',',
        default_value = "sentinel,cluster,virtual-address"
    )]
    clients: Vec<Kind>,
    /// Restarts for each kind
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=500))]
    restarts: u64,
    /// That setting of the nodes under Sentinels
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = count(0..=2))]
    target_sync_replicas: usize,
    /// Restart three hosts in turn, each as soon as the last one is ready: under load, and idle
    #[arg(long)]
    rolling: bool,
    #[command(flatten)]
    run: RunArgs,
}

pub async fn run(args: RestartsArgs) -> Result<()> {
    let options = Options {
        clients: distinct(args.clients),
        restarts: args.restarts,
        target: args.target_sync_replicas,
        rolling: args.rolling,
    };
    restarts::run(&args.run.runner()?, &options).await
}
