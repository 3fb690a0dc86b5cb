//! The command line of `redoubt-node`: directives in, an exit code out.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: redoubt_values::memory::CountingAllocator = redoubt_values::memory::CountingAllocator;

fn main() -> ExitCode {
    redoubt_node::check::run(std::env::args_os())
        .or_else(|| redoubt_admin::cluster::run(std::env::args_os()))
        .unwrap_or_else(|| redoubt_node::process::start::main(std::env::args_os().skip(1)))
}
