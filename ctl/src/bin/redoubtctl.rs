//! The program's entry. All else is in the library, which a new commit does not compile again.

/// A restore rebuilds a node's data in this program. With the node's allocator that takes as little memory and time.
#[global_allocator]
static ALLOCATOR: redoubt_values::memory::CountingAllocator = redoubt_values::memory::CountingAllocator;

fn main() -> std::process::ExitCode {
    // The allocator asks for huge pages, which are a waste until a replay begins.
    let _ = nix::sys::prctl::set_thp_disable(true);
    redoubt_wire::build::set_commit(redoubt_commit::id!());
    redoubt_ctl::run()
}
