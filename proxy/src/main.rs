//! The command line of `redoubt-proxy`.

use std::process::ExitCode;

fn main() -> ExitCode {
    redoubt_wire::build::set_commit(redoubt_commit::id!());
    redoubt_proxy::run(Vec::from_iter(std::env::args_os().skip(1)))
}
