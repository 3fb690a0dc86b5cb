//! The command line of `redoubt-lab bench move`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;
use redoubt_harness::binaries::{self, Binaries};
use redoubt_harness::peers;
use redoubt_harness::peers::Contestant;
use redoubt_harness::{LabError, Result};

use super::common::save;
use crate::bench::moving::{self, Options, Type};

#[derive(Args, Debug)]
pub struct MoveArgs {
    /// Keys in the source, each with a value of 16 bytes
    #[arg(long, value_name = "N", default_value_t = 2_000_000)]
    keys: u64,
    /// Add one value of this size, such as 1gb
    #[arg(long, value_name = "SIZE", value_parser = size)]
    large: Option<u64>,
    /// The type of that value
    #[arg(long, value_name = "TYPE", default_value = "string", requires = "large")]
    large_type: Type,
    /// How often each step is measured
    #[arg(long, value_name = "N", default_value = "5")]
    rounds: NonZeroUsize,
    /// The source, under the name for the report [default: the Redis 8.8 of tests/peers]
    #[arg(long, value_name = "NAME=PATH")]
    source: Option<Contestant>,
    /// Program of the target [default: redoubt-node beside this program, or $REDOUBT_NODE_BIN]
    #[arg(long, value_name = "PROGRAM")]
    node_bin: Option<PathBuf>,
    /// Program that moves and verifies [default: redoubtctl beside this program]
    #[arg(long, value_name = "PROGRAM")]
    ctl_bin: Option<PathBuf>,
    /// Write all figures there
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Keep the servers' directories, with their logs and the tool's
    #[arg(long)]
    keep: bool,
}

pub async fn run(args: MoveArgs) -> Result<()> {
    let installed = || peers::installed().into_iter().find(|peer| peer.name == "redis-8.8");
    let Some(source) = args.source.or_else(installed) else {
        return Err(LabError::Other(
            "there is no Redis 8.8: run `tests/peers`, or name a server with --source".into(),
        ));
    };
    let options = Options {
        redis: source.program,
        node: Binaries::locate_and_build(args.node_bin, None)?.node,
        ctl: binaries::ctl_built(args.ctl_bin)?,
        keys: args.keys,
        large: args.large.map(|bytes| (args.large_type, bytes)),
        rounds: args.rounds.get(),
        keep: args.keep,
    };
    let steps = moving::run(&options).await?;
    let large = args.large.map_or(String::new(), |bytes| format!(" and one value of {bytes} bytes"));
    println!("{} keys{large} from {} over loopback; {} rounds", args.keys, source.name, args.rounds);
    print!("{}", moving::table(&steps));
    save(args.json, &steps)
}

fn size(text: &str) -> std::result::Result<u64, &'static str> {
    let bytes = redoubt_wire::directives::memory(text.as_bytes());
    bytes.filter(|bytes| (1..1 << 40).contains(bytes)).ok_or("write a size such as 1gb")
}
