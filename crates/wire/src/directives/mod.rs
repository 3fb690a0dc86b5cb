//! Configuration as a list of directives: a name and its arguments.
//!
//! The same list comes out of `redis.conf` and `sentinel.conf` files, of [YAML](self::yaml)
//! files, of standard input, and of [command-line options](CommandLine). What a directive
//! means, how many arguments it takes and which may be repeated is for the program that reads
//! the list; so is the rule that a later directive replaces an earlier one of the same name.
//! Only `include` is resolved here.

pub mod check;
mod command_line;
pub mod declared;
mod error;
mod include;
mod memory;
mod mistakes;
pub mod rewrite;
mod secrets;
pub mod yaml;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

pub use command_line::{CommandLine, Sources};
pub use error::ConfigError;
pub(crate) use error::os_text;
pub use include::{Reread, from_start, is_yaml, load, reread};
pub use memory::{memory, memory_text};
pub use mistakes::{meant, odd_character, suspicion};
pub(crate) use secrets::holds_password;
pub use secrets::{hide_in_process_list, show_in_process_list};

use crate::input::decoded;
use crate::quoting::{quote, split};

/// The file and line of a directive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The file as it was named, or `<stdin>` or `<command line>`.
    pub file: Arc<Path>,
    /// The line number, from 1.
    pub line: usize,
}

impl Origin {
    /// Whether the directive comes from no file, but was given when the program was started.
    pub fn is_typed(&self) -> bool {
        ["<command line>", "<stdin>"].iter().any(|source| *self.file == *Path::new(source))
    }

    /// Whether the directive comes from another file than `own`.
    pub fn is_included_by(&self, own: &Path) -> bool {
        *self.file != *own && !self.is_typed()
    }
}

/// Settings in a form that can be compared: the lines that a program would write for each, by a key such as `maxmemory` or
/// `user alice`. A setting that has its default is left out.
pub type Values = BTreeMap<String, Vec<String>>;

/// A configuration directive: its name, its arguments, and where they were read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directive {
    /// The directive's name: the line's first word, in lower case.
    pub name: String,
    /// The words after the directive's name, unquoted.
    pub args: Vec<Vec<u8>>,
    /// The file and line of the directive.
    pub origin: Origin,
    /// The line as it is written, without the blanks around it.
    pub raw: String,
}

impl Directive {
    /// An error about this directive, with `message` saying why, and the cause if the line shows it.
    pub fn error(&self, message: impl Into<String>) -> ConfigError {
        let mut message = message.into();
        if let Some(cause) = mistakes::cause(self) {
            message = format!("{message}\n{cause}.");
        }
        ConfigError::Line { origin: self.origin.clone(), line_text: self.raw.clone(), message }
    }

    /// The directive as a line of `redis.conf`, without a line end.
    pub fn to_line(&self) -> String {
        let args = self.args.iter().map(|arg| quote(arg));
        std::iter::once(quote(self.name.as_bytes())).chain(args).collect::<Vec<_>>().join(" ")
    }
}

/// Splits the text of a `redis.conf` into directives. `include` is one of them: see [`load`].
///
/// # Errors
/// All lines whose quotes are unbalanced.
pub fn parse_text(text: &[u8], file: &Path) -> Result<Vec<Directive>, ConfigError> {
    let (directives, errors) = parse_lines(text, file);
    ConfigError::of_all(errors)?;
    Ok(directives)
}

/// The directives of the lines that can be parsed, and the errors of the others.
fn parse_lines(text: &[u8], file: &Path) -> (Vec<Directive>, Vec<ConfigError>) {
    let text = decoded(text);
    let file: Arc<Path> = file.into();
    let (mut directives, mut errors) = (Vec::new(), Vec::new());
    for (index, line) in text.split(|&byte| byte == b'\n').enumerate() {
        match parse_line(line, &file, index + 1) {
            Ok(directive) => directives.extend(directive),
            Err(error) => errors.push(error),
        }
    }
    (directives, errors)
}

/// The directive of one line, which is the `number`th of its file; a comment or a blank line has none.
///
/// # Errors
/// The line's quotes are unbalanced.
fn parse_line(line: &[u8], file: &Arc<Path>, number: usize) -> Result<Option<Directive>, ConfigError> {
    let line = line.trim_ascii();
    if line.is_empty() || line.starts_with(b"#") {
        return Ok(None);
    }
    let origin = Origin { file: file.clone(), line: number };
    let raw = String::from_utf8_lossy(line).into_owned();
    let Ok(words) = split(line) else {
        let message = "Unbalanced quotes in configuration line".into();
        return Err(ConfigError::Line { origin, line_text: raw, message });
    };
    let mut words = words.into_iter();
    let directive = words.next().map(|name| {
        let name = String::from_utf8_lossy(&name).to_lowercase();
        Directive { name, args: words.collect(), origin, raw }
    });
    Ok(directive)
}

#[cfg(test)]
mod tests;
