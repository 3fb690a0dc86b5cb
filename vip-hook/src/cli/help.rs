//! What the command lines of the project's programs have in common.

use clap::{Arg, ArgAction, Command};

/// The width of the help text: wide enough to read well, and as narrow as the usual terminal, whose edge would
/// otherwise break words.
const WIDTH: usize = 80;

/// Adds the version under `-V` and `-v`, as nodes and Sentinels have it, and bounds the width of the help.
pub fn usual(command: Command) -> Command {
    let version = Arg::new("version")
        .short('V')
        .short_alias('v')
        .long("version")
        .help("Print version")
        .global(true)
        .action(ArgAction::Version);
    command.max_term_width(WIDTH).propagate_version(true).disable_version_flag(true).arg(version)
}
