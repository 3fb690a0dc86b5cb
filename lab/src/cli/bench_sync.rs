//! The command line of `redoubt-lab bench sync`.

use std::num::NonZeroUsize;

use clap::Args;
use redoubt_harness::Result;

use super::common::{ServersArgs, save};
use crate::bench::sync;

#[derive(Args, Debug)]
pub struct SyncArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Keys in the master, each with a value of 16 bytes
    #[arg(long, value_name = "N", default_value_t = 2_000_000)]
    keys: u64,
    /// Replicas that copy it, one after the other
    #[arg(long, value_name = "N", default_value = "5")]
    rounds: NonZeroUsize,
}

pub async fn run(SyncArgs { servers, keys, rounds }: SyncArgs) -> Result<()> {
    let options =
        sync::Options { contestants: servers.contestants()?, keys, rounds: rounds.get(), keep: servers.keep };
    let syncs = sync::run(&options).await?;
    println!("full synchronisation of {keys} keys over loopback; {rounds} rounds");
    print!("{}", sync::table(&syncs));
    save(servers.json, &syncs)
}
