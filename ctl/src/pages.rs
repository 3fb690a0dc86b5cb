//! `write-pages FOLDER`, with which `make install` gets the manual pages and the shells' completion.
//!
//! It is no verb of the command line, since the shells would offer it even if it were hidden.

use std::path::Path;
use std::process::ExitCode;

use clap::{Arg, Command, CommandFactory};

use crate::args::Cli;

/// Writes the pages into a folder that is laid out like `/usr/share`.
pub fn write(share: &Path) -> ExitCode {
    let program = described();
    let written = redoubt_pages::write_completion(&program, share)
        .and_then(|()| redoubt_pages::write_manual(program, share));
    written.map_or_else(
        |error| {
            eprintln!("redoubtctl: cannot write to {}: {error}", share.display());
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

/// The whole command line. The cluster's verbs have options of their own, and must not inherit those of the others.
fn described() -> Command {
    let program = Cli::command();
    let shared: Vec<Arg> = program.get_arguments().cloned().collect();
    program.mut_args(|option| option.global(false)).mut_subcommands(|verb| match verb.get_name() {
        "cluster" => redoubt_admin::cluster::command().name("cluster"),
        _ => {
            // A verb's own argument replaces the shared one of that name.
            let is_own = |option: &Arg| verb.get_arguments().any(|own| own.get_id() == option.get_id());
            let inherited: Vec<&Arg> = shared.iter().filter(|option| !is_own(option)).collect();
            verb.args(inherited)
        }
    })
}
