//! The command line of `redoubt-lab bench reshard`.

use clap::Args;
use redoubt_harness::Result;
use redoubt_harness::traffic::Profile;

use super::common::{ServersArgs, count, save};
use crate::bench;

#[derive(Args, Debug)]
pub struct ReshardArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// How many slots move
    #[arg(long, value_name = "N", default_value_t = 8_192, value_parser = clap::value_parser!(u16).range(64..=8_192))]
    slots: u16,
    /// How many keys these slots hold
    #[arg(long, value_name = "N", default_value_t = 2_000_000, value_parser = count(1..=50_000_000))]
    keys: usize,
    /// Bytes of a value
    #[arg(long, value_name = "BYTES", default_value_t = 64, value_parser = count(1..=65_536))]
    value_size: usize,
    /// Replicas of each master
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = count(0..=5))]
    replicas: usize,
    /// Requests a second of the load: four in five write, and they spread over all slots
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(100..=100_000))]
    rate: u64,
    /// Rounds of an atomic migration; redis-cli's reshard is measured once
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = count(1..=1_000))]
    rounds: usize,
}

pub async fn run(args: ReshardArgs) -> Result<()> {
    let ReshardArgs { servers, slots, keys, value_size, replicas, rate, rounds } = args;
    let profile = Profile { rate, keys: 20_000, pipeline: 5, ..Profile::default() };
    let options = bench::reshard::Options {
        contestants: servers.contestants()?,
        slots,
        keys,
        value_size,
        replicas,
        rounds,
        profile,
        keep: servers.keep,
    };
    let moves = bench::reshard::run(&options).await?;
    println!("{slots} slots with {keys} keys; load of {rate} requests a second");
    println!(
        "seconds: the median; pauses and latencies: the worst round, in milliseconds; bad keys: not linearizable"
    );
    println!("pause: the longest wait of a redirected write; own pause: what the source reports");
    print!("{}", bench::reshard::table(&moves));
    save(servers.json, &moves)
}
