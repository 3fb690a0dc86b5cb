//! `config-read-only yes`: the operator's files are only read, and all that a program has to remember goes into a state file
//! in its folder.
//!
//! A setting then has up to three values: the *declared* one of the files, the *running* one, and one that is *kept* in the
//! state file because a command has changed it. The later change wins: a kept value lasts until the declared one changes.
//! The [`Ledger`] has that rule, for nodes and Sentinels alike, and does no I/O. Roles and votes are no settings. They are
//! imported from the files at the first start, and from then on only the state file counts.

mod file;
pub mod home;
mod ledger;
mod passwords;
#[cfg(test)]
mod tests;

use std::path::Path;

pub use file::{Store, Stored, check_state, refuse_stray_state, with_ending};
pub use ledger::{Ledger, Wait, is_user};
pub use passwords::{read_password, read_passwords};

use super::{ConfigError, Directive, Sources, parse_text};

/// The directive that turns all this on.
pub const DIRECTIVE: &str = "config-read-only";
/// The option that writes the state back into the configuration file.
pub const EXPORT: &str = "--export-state";

/// Whether these directives are to be only read.
pub fn is_on(directives: &[Directive]) -> bool {
    let last = directives.iter().rfind(|directive| directive.name == DIRECTIVE);
    last.and_then(|directive| directive.args.first()).is_some_and(|word| word.eq_ignore_ascii_case(b"yes"))
}

/// Refuses `start-apart` in a configuration that holds the member's state itself.
///
/// # Errors
/// The directive would have no effect.
pub fn check_start_apart(directives: &[Directive]) -> Result<(), ConfigError> {
    match directives.iter().rfind(|directive| directive.name == "start-apart") {
        Some(line) if !is_on(directives) && !line.args.concat().is_empty() => Err(line.error(format!(
            "'start-apart' needs '{DIRECTIVE} yes'. Without that, copy only the data files into a new deployment."
        ))),
        _ => Ok(()),
    }
}

/// Reads the configuration of a running program again, with its password files.
///
/// # Errors
/// A file cannot be read. A configuration without the directive is refused too, since it may be a file that is being written.
pub fn read_again(sources: &Sources) -> Result<Vec<Directive>, ConfigError> {
    let directives = sources.read()?;
    if !is_on(&directives) {
        let message =
            format!("'{DIRECTIVE} yes' is gone. Put it back, or stop the program and run it with {EXPORT}.");
        return Err(ConfigError::Whole { message });
    }
    read_passwords(&directives)
}

/// The directives of lines that a program has made itself for the file `path`.
pub fn directives_of(lines: impl IntoIterator<Item = String>, path: &Path) -> Vec<Directive> {
    parse_text(Vec::from_iter(lines).join("\n").as_bytes(), path).expect("the programs quote what they write")
}
