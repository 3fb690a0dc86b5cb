//! The command line of `redoubt-lab bench tls`.

use std::time::Duration;

use clap::{Args, value_parser};
use redoubt_harness::binaries::Binaries;
use redoubt_harness::{LabError, Result};

use super::common::{ServersArgs, count, save};
use crate::bench::tls::{self, Options};

#[derive(Args, Debug)]
pub struct TlsArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Idle connections
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = count(1..=25_000))]
    connections: usize,
    /// Handshakes a second during a storm
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// How long a storm lasts
    #[arg(long, value_name = "MS", default_value_t = 20_000, value_parser = value_parser!(u64).range(10..=3_600_000))]
    duration_ms: u64,
    /// After how long without a valid answer a master counts as down; in a cluster, cluster-node-timeout
    #[arg(long, value_name = "MS", default_value_t = 1_000, value_parser = value_parser!(u64).range(1..))]
    down_after_ms: u64,
}

pub async fn run(args: TlsArgs) -> Result<()> {
    let TlsArgs { servers, connections, rate, duration_ms, down_after_ms } = args;
    let contestants = servers.contestants()?;
    let options = Options {
        binaries: Binaries::locate_and_build(contestants.first().map(|first| first.program.clone()), None)?,
        contestants,
        connections,
        rate,
        duration: Duration::from_millis(duration_ms),
        down_after_ms,
        keep: servers.keep,
    };
    let figures = tls::run(&options).await?;
    let [idle, storms] = tls::tables(&figures);
    println!("Bytes for one of {connections} idle TLS connections:\n{idle}");
    print!("{rate} handshakes a second beside them; a master is down after {down_after_ms} ms:\n{storms}");
    save(servers.json, &figures)?;
    match figures.storms.iter().find(|storm| storm.failover) {
        Some(storm) => Err(LabError::Finding(format!("the storm caused a failover in {} mode", storm.mode))),
        None => Ok(()),
    }
}
