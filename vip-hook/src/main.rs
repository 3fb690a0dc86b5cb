//! The program's entry: everything but the manual pages is in the library.

mod pages;

use std::process::ExitCode;

fn main() -> ExitCode {
    redoubt_wire::build::set_commit(redoubt_commit::id!());
    match &Vec::from_iter(std::env::args_os())[..] {
        [_, verb, share] if verb == "write-pages" => pages::write(share.as_ref()),
        words => redoubt_vip_hook::cli::main(words.to_vec()),
    }
}
