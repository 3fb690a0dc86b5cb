//! `write-pages FOLDER`, with which `make install` gets the manual pages and the shells' completion.
//!
//! It is no verb of the command line, since the shells would offer it even if it were hidden.

use std::path::Path;
use std::process::ExitCode;

/// Writes the pages into a folder that is laid out like `/usr/share`.
pub fn write(share: &Path) -> ExitCode {
    let program = super::help::program();
    let written = redoubt_pages::write_completion(&program, share)
        .and_then(|()| redoubt_pages::write_manual(program, share));
    let Err(error) = written else { return ExitCode::SUCCESS };
    eprintln!("redoubtctl: cannot write to {}: {error}", share.display());
    ExitCode::FAILURE
}
