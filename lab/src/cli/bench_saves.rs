//! The command line of `redoubt-lab bench saves`.

use clap::Args;
use redoubt_harness::Result;

use super::common::{ServersArgs, count, save};
use crate::bench;

#[derive(Args, Debug)]
pub struct SavesArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Saves of each kind whose latencies are gathered
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    rounds: usize,
    /// The kinds of save
    #[arg(
        long,
        value_name = "KIND,...",
        value_delimiter = ',',
        default_value = "snapshot,rewrite,full-sync"
    )]
    saves: Vec<bench::saves::Kind>,
    /// Measure one dataset with so many keys of 1 KiB, instead of two small ones
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    keys: Option<u64>,
    /// Clients that overwrite keys; 50 keep a server busy
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = count(1..=10_000))]
    connections: usize,
}

pub async fn run(args: SavesArgs) -> Result<()> {
    let contestants = args.servers.contestants()?;
    let options = bench::saves::Options {
        contestants,
        rounds: args.rounds,
        kinds: args.saves,
        keys: args.keys,
        connections: args.connections,
        keep: args.servers.keep,
    };
    let costs = bench::saves::run(&options).await?;
    println!("clients that overwrite keys: {}; {} saves of each kind", options.connections, options.rounds);
    print!("{}", bench::saves::table(&costs));
    save(args.servers.json, &costs)
}
