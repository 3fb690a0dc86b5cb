//! The command line of `redoubt-node`: directives in, an exit code out.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: redoubt_values::memory::CountingAllocator = redoubt_values::memory::CountingAllocator;

fn main() -> ExitCode {
    redoubt_wire::build::set_commit(redoubt_commit::id!());
    let args = Vec::from_iter(std::env::args_os());
    // Where this fails, passwords stay in the list of processes, which is no reason not to serve.
    let _ = redoubt_wire::directives::hide_in_process_list();
    let words = || args.iter().cloned();
    redoubt_node::check::run(words())
        .or_else(|| redoubt_node::process::tool::hand_over(&args))
        .unwrap_or_else(|| redoubt_node::process::start::main(words().skip(1)))
}
