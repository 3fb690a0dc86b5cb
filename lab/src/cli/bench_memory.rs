//! The command line of `redoubt-lab bench memory`.

use clap::Args;
use redoubt_harness::Result;

use super::common::{ServersArgs, save};
use crate::bench;

#[derive(Args, Debug)]
pub struct MemoryArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// How many keys, of 15 bytes with values of 16; of collections with ten elements, a tenth as many
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Instead, delete nine in ten keys with values of 100 bytes, and measure what stays resident, also with activedefrag
    #[arg(long)]
    churn: bool,
}

pub async fn run(args: MemoryArgs) -> Result<()> {
    if args.churn {
        let churned =
            bench::memory::churn::run(&args.servers.contestants()?, args.keys, args.servers.keep).await?;
        print!("{}", bench::memory::churn::table(&churned));
        return save(args.servers.json, &churned);
    }
    let costs = bench::memory::run(&args.servers.contestants()?, args.keys, args.servers.keep).await?;
    print!("{}", bench::memory::table(&costs));
    save(args.servers.json, &costs)
}
