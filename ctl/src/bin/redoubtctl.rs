//! The program's entry. All else is in the library, which a new commit does not compile again.

fn main() -> std::process::ExitCode {
    redoubt_wire::build::set_commit(redoubt_commit::id!());
    redoubt_ctl::run()
}
