//! Configuration: one row per directive, read once into a typed struct.
//!
//! [`Config`] is plain data. It is loaded from a list of directives ([`Config::load`]), printed for
//! `CONFIG GET` ([`Config::show`]), changed as a whole for `CONFIG SET` ([`Config::change`]) and
//! written back into the text it came from for `CONFIG REWRITE` ([`Config::rewrite`]). All four run
//! over the same rows (`table.rs` for the directives that this version acts on, `fixed.rs` for
//! those of Redis and Valkey that it does not), so a directive is described in one place.
//!
//! Nothing here does I/O: opening ports, changing the directory and replacing the file are
//! the server's, which compares the old struct with the new one.

mod change;
mod choices;
mod cluster;
mod codec;
mod fixed;
mod insync;
mod newer;
mod ports;
mod rewrite;
mod row;
mod seeds;
mod special;
mod table;
#[cfg(test)]
mod tests;

use std::collections::HashSet;

use std::sync::LazyLock;

use ahash::HashMap;
pub use change::{Change, ChangeError, Circumstances};
pub use choices::*;
pub use codec::Choice;
use newer::Substitute;
pub use ports::is_of_network;
use redoubt_persist::aof::{Folder, FolderError};
use redoubt_wire::directives::{ConfigError, Directive, meant, suspicion};
use redoubt_wire::glob::glob_match;
use redoubt_wire::quoting::split;
pub use rewrite::{Baseline, UserLines, key_of, set_aside};
use row::WRONG_NUMBER;
pub use row::{Binding, Deviation, Row, Rules, Source, Standing, ValueError};
pub use special::{
    KeyspaceEvents, MasterAddress, OutputLimit, OutputLimits, SavePoint, Share, ShutdownOptions,
};
pub use table::Config;

use crate::acl::CATALOG;
use crate::commands::COMMANDS;
use crate::commands::names::Renames;

/// Every row: first the directives that this version acts on, then those it does not.
pub fn rows() -> impl Iterator<Item = &'static Row> {
    table::LIVE.iter().chain(fixed::FIXED)
}

/// The row of the directive `name`, in any case and by its older name too.
pub fn row(name: &[u8]) -> Option<&'static Row> {
    static BY_NAME: LazyLock<HashMap<&[u8], &Row>> = LazyLock::new(|| {
        rows().flat_map(|row| row.names().map(move |name| (name.as_bytes(), row))).collect()
    });
    BY_NAME.get(&name.to_ascii_lowercase()[..]).copied()
}

/// Whether the value of directive `name` is a secret, so that SLOWLOG and MONITOR must not show it.
pub fn is_sensitive(name: &[u8]) -> bool {
    row(name).is_some_and(|row| row.rules.has(Rules::SENSITIVE))
}

/// The lines of CONFIG HELP between the header and the footer that every HELP has.
pub const CONFIG_HELP: &[&str] = &[
    "GET <pattern> [<pattern> ...]",
    "    Show the directives whose names match, with their values.",
    "SET <directive> <value> [<directive> <value> ...]",
    "    Change directives: all of them or, if one value is bad, none.",
    "RESETSTAT",
    "    Set the counters that INFO shows back to zero.",
    "REWRITE",
    "    Write the configuration in force into its file.",
];

/// A loaded configuration, with warnings for the operator.
#[derive(Debug)]
pub struct Loaded {
    /// The configuration that was loaded.
    pub config: Config,
    /// The `user` lines, left for the ACL code to parse.
    pub users: Vec<Directive>,
    /// The names by which clients call commands.
    pub renames: Renames,
    /// One line for each directive that was accepted but has no effect: to be logged as warnings.
    pub warnings: Vec<String>,
}

/// Keywords in a file that are not directives with a value, and why this version refuses them.
const REFUSED_LINES: &[(&str, &str)] = &[
    ("loadmodule", "modules are not supported"),
    ("sentinel", "sentinel directive while not in sentinel mode"),
];

/// The error of an unknown directive.
fn unknown(name: &str) -> ValueError {
    if let Some((_, why)) = REFUSED_LINES.iter().find(|(line, _)| *line == name) {
        return (*why).into();
    }
    let why = "Bad directive or wrong number of arguments";
    let others = ["user", "include", "rename-command"];
    match meant(name, rows().flat_map(Row::names).chain(others)) {
        // Suggest nothing if the name is a known one with a stray colon: the error already says so.
        Some(known) if !name.starts_with(known) => format!("{why}\nDid you mean '{known}'?").into(),
        _ => why.into(),
    }
}

impl Config {
    /// Opens the folder of the append-only file, and reads its manifest.
    ///
    /// # Errors
    /// The manifest exists but cannot be read or parsed.
    pub fn aof_folder(&self) -> Result<Folder, FolderError> {
        Folder::open(self.dir.join(&self.appenddirname), self.appendfilename.clone())
    }

    /// Reads a configuration from directives, in their order.
    ///
    /// # Errors
    /// All directives that are unknown, have a value that they can't have, or ask for something that this version lacks and
    /// that would be unsafe to leave out.
    pub fn load(directives: &[Directive]) -> Result<Loaded, ConfigError> {
        let mut loaded = Loaded {
            config: Config::default(),
            users: Vec::new(),
            renames: Renames::default(),
            warnings: Vec::new(),
        };
        let (mut seen, mut errors) = (HashSet::new(), Vec::new());
        for directive in directives {
            loaded.warnings.extend(suspicion(directive));
            let name = directive.name.as_bytes();
            let taken = match (name, row(name)) {
                (b"user", _) => {
                    loaded.users.push(directive.clone());
                    Ok(())
                }
                (b"rename-command", _) => loaded.rename(&directive.args),
                (_, Some(row)) => loaded.take(row, directive, Source::File { first: seen.insert(row.name) }),
                (_, None) => Err(unknown(&directive.name)),
            };
            errors.extend(taken.err().map(|error| directive.error(error.to_string())));
        }
        ConfigError::of_all(errors)?;
        Ok(loaded)
    }

    /// Turns the append-only file on if the `directives` say nothing on persistence, and returns whether they do not. A
    /// policy of eviction says that the data can be made again.
    pub fn keep_file_by_default(&mut self, directives: &[Directive]) -> bool {
        let is_stated = |line: &Directive| ["appendonly", "save", "dbfilename"].contains(&line.name.as_str());
        let is_silent =
            !directives.iter().any(is_stated) && self.maxmemory_policy == MaxmemoryPolicy::NoEviction;
        self.appendonly |= is_silent;
        is_silent
    }

    /// Name and value of each directive that a `CONFIG GET` with these patterns shows.
    ///
    /// A pattern without `[`, `*` and `?` names one directive, which is then shown under the name as
    /// it was typed; others are matched in any case against names and older names.
    pub fn show(&self, patterns: &[&[u8]]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut shown: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        let mut names = HashSet::new();
        for pattern in patterns {
            let mut show = |name: &[u8], row: &Row| {
                if names.insert(name.to_ascii_lowercase()) {
                    shown.push((name.to_vec(), row.show(self)));
                }
            };
            if !pattern.iter().any(|b| b"[*?".contains(b)) {
                if let Some(row) = row(pattern) {
                    show(pattern, row);
                }
                continue;
            }
            for row in rows().filter(|row| !row.rules.has(Rules::HIDDEN)) {
                for name in row.names().filter(|name| glob_match(pattern, name.as_bytes(), true)) {
                    show(name.as_bytes(), row);
                }
            }
        }
        shown
    }
}

impl Config {
    /// Applies a directive of a file, if it is bound to a field.
    fn take(&mut self, row: &Row, directive: &Directive, source: Source) -> Result<(), ValueError> {
        let args: Vec<&[u8]> = directive.args.iter().map(Vec::as_slice).collect();
        if let (Standing::Live(binding), Some(substitute)) =
            (&row.standing, Substitute::of(row.name, &directive.args))
        {
            return binding.set(self, &[substitute.ours.as_bytes()], source);
        }
        row.check_count(&args)?;
        let Standing::Live(binding) = &row.standing else { return Ok(()) };
        // One quoted argument may hold all values: `save "60 1"`, as command lines pass it.
        if let ([one], true) = (args.as_slice(), row.rules.has(Rules::MULTI_ARG))
            && !one.is_empty()
        {
            let words =
                split(one).map_err(|_| ValueError::from("Unbalanced quotes in configuration line"))?;
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            return binding.set(self, &words, source);
        }
        binding.set(self, &args, source)
    }
}

impl Loaded {
    /// Applies a `rename-command`. A command that only Redis has cannot be called by any name anyway.
    fn rename(&mut self, args: &[Vec<u8>]) -> Result<(), ValueError> {
        let [old, new] = args else { return Err(WRONG_NUMBER.into()) };
        let only_of_redis =
            COMMANDS.find(old).is_none() && !old.contains(&b'|') && CATALOG.find(old).is_some();
        match self.renames.rename(&COMMANDS, old, new) {
            Err(_) if only_of_redis => Ok(()),
            other => other.map_err(ValueError::from),
        }
    }

    /// Applies one directive, with a warning if it has no effect.
    fn take(&mut self, row: &Row, directive: &Directive, source: Source) -> Result<(), ValueError> {
        self.config.take(row, directive, source)?;
        if let Some(Substitute { ours, is_synonym: false, .. }) = Substitute::of(row.name, &directive.args) {
            let theirs = directive.args[0].escape_ascii();
            self.warnings.push(format!("{} {theirs} is not available: {ours} holds instead", row.name));
        }
        let Standing::Fixed { deviation, why, .. } = &row.standing else { return Ok(()) };
        let args: Vec<&[u8]> = directive.args.iter().map(Vec::as_slice).collect();
        match (row.is_fixed_at(&args), deviation) {
            (true, _) => Ok(()),
            (false, Deviation::Warn) => {
                self.warnings.push(format!("{} has no effect: {why}", directive.name));
                Ok(())
            }
            (false, Deviation::Refuse) => Err(row.refusal(why)),
        }
    }
}
