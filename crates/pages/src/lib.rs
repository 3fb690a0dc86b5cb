//! Manual pages, and completion for the shells, from the description that a command line prints as its help.
//!
//! `make install` has the programs write them, into a folder that is laid out like `/usr/share`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Command;
use clap_complete::aot::Shell;

/// Writes a page for the program, and one for each of its verbs that is not hidden.
pub fn write_manual(program: Command, share: &Path) -> io::Result<()> {
    clap_mangen::generate_to(program, folder(share, "man/man1")?)
}

/// Writes the completion for bash, zsh and fish. The shells offer hidden verbs too.
pub fn write_completion(program: &Command, share: &Path) -> io::Result<()> {
    for (shell, place) in [
        (Shell::Bash, "bash-completion/completions"),
        (Shell::Zsh, "zsh/site-functions"),
        (Shell::Fish, "fish/vendor_completions.d"),
    ] {
        clap_complete::generate_to(shell, &mut program.clone(), program.get_name(), folder(share, place)?)?;
    }
    Ok(())
}

fn folder(share: &Path, name: &str) -> io::Result<PathBuf> {
    let folder = share.join(name);
    fs::create_dir_all(&folder).map(|()| folder)
}
