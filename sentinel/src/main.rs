//! The command line of `redoubt-sentinel`.

use std::process::ExitCode;

fn main() -> ExitCode {
    redoubt_wire::build::set_commit(redoubt_commit::id!());
    let args = Vec::from_iter(std::env::args_os().skip(1));
    // Where this fails, passwords stay in the list of processes, which is no reason not to serve.
    let _ = redoubt_wire::directives::hide_in_process_list();
    redoubt_sentinel::run(args)
}
