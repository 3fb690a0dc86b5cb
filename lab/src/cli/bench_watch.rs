//! The command line of `redoubt-lab bench watch`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use redoubt_harness::Result;
use redoubt_harness::binaries::Binaries;

use super::common::save;
use crate::bench;

#[derive(Args, Debug)]
pub struct WatchArgs {
    /// The Sentinel [default: redoubt-sentinel beside this program, or $REDOUBT_SENTINEL_BIN]
    #[arg(long, value_name = "PROGRAM")]
    sentinel_bin: Option<PathBuf>,
    /// Measure the installed redis-sentinel as well
    #[arg(long = "peers", visible_alias = "peer-real")]
    peer_real: bool,
    /// How many masters, each with a replica; one alone is measured before
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=5_000))]
    masters: usize,
    /// After how long without a valid answer a master is taken for down
    #[arg(long, value_name = "MS", default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..))]
    down_after_ms: u64,
    /// How long the processor time is measured
    #[arg(long, value_name = "MS", default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(1_000..))]
    duration_ms: u64,
    /// How many masters hang, one after the other
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    rounds: usize,
    /// Write all figures there
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Keep the Sentinels' directories, with configuration and logs
    #[arg(long)]
    keep: bool,
}

pub async fn run(args: WatchArgs) -> Result<()> {
    let own = Binaries::locate_and_build(None, args.sentinel_bin)?.sentinel;
    let name = own.file_name().map_or("own".into(), |name| name.to_string_lossy().into_owned());
    let mut sentinels = vec![(name, own)];
    if args.peer_real {
        sentinels.push(("peer: redis-sentinel".to_string(), Binaries::redis()?.sentinel));
    }
    let options = bench::watch::Options {
        sentinels,
        masters: args.masters,
        down_after_ms: args.down_after_ms,
        duration: Duration::from_millis(args.duration_ms),
        rounds: args.rounds,
        keep: args.keep,
    };
    let results = bench::watch::run(&options).await?;
    println!("from hanging to +sdown in milliseconds; down-after {} ms", options.down_after_ms);
    print!("{}", bench::watch::table(&results));
    save(args.json, &results)
}
