//! The command line of `redoubt-lab bench pauses`.

use clap::Args;
use redoubt_harness::Result;

use super::common::{ServersArgs, save};
use crate::bench;

#[derive(Args, Debug)]
pub struct PausesArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// How many keys the table grows to, of 16 bytes with values of 16
    #[arg(long, value_name = "N", default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    keys: u64,
    /// Commands of one turn
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=200))]
    batch: usize,
}

pub async fn run(args: PausesArgs) -> Result<()> {
    let options = bench::pauses::Options {
        contestants: args.servers.contestants()?,
        keys: args.keys,
        batch: args.batch,
        keep: args.servers.keep,
    };
    let phases = bench::pauses::run(&options).await?;
    print!("{}", bench::pauses::table(&phases));
    save(args.servers.json, &phases)
}
