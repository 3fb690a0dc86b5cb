//! The command line of `redoubt-lab bench saves`.

use clap::Args;
use redoubt_lab::{Result, bench};

use super::common::{ServersArgs, save};

#[derive(Args, Debug)]
pub struct SavesArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Saves of each kind whose latencies are gathered
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    rounds: usize,
}

pub async fn run(args: SavesArgs) -> Result<()> {
    let contestants = args.servers.contestants()?;
    let options = bench::saves::Options { contestants, rounds: args.rounds, keep: args.servers.keep };
    let costs = bench::saves::run(&options).await?;
    println!("one client that overwrites keys; {} saves of each kind", options.rounds);
    print!("{}", bench::saves::table(&costs));
    save(args.servers.json, &costs)
}
