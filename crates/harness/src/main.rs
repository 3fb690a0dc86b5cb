//! `redoubt-demo`: the lab without its benchmarks, reports and simulator, which is much quicker to build.
//!
//! `make demo` and `make up` run it, and tests start their servers through it. It is not installed.

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser};
use redoubt_harness::cli::{Verb, become_server, to_the_end};
use redoubt_vip_hook::cli::help;

/// Starts Redoubt deployments on this machine. `redoubt-lab` has the same commands, and more.
#[derive(Parser, Debug)]
#[command(name = "redoubt-demo", version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

fn main() -> ExitCode {
    let matches = help::usual(Cli::command()).get_matches();
    match Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).verb {
        Verb::RunChild(launch) => become_server(launch),
        verb => to_the_end(verb.run()),
    }
}
