//! The errors of a configuration that cannot be used, in the format that Redis prints.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use super::Origin;
use super::secrets::shown_error;
use crate::REDIS_VERSION;

/// The version that all programs share.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Why a configuration cannot be used. Its display form is meant for standard error as it is.
#[derive(Debug)]
pub enum ConfigError {
    /// The configuration file itself cannot be read.
    Unreadable {
        /// The file as it was named.
        file: PathBuf,
        /// The operating system's error.
        reason: io::Error,
    },
    /// A line cannot be understood or its value cannot be used.
    Line {
        /// The file and line number.
        origin: Origin,
        /// The line, without the blanks around it.
        line_text: String,
        /// A description of the line's error.
        message: String,
    },
    /// Several lines are invalid, each with its own error.
    Several(Vec<ConfigError>),
    /// The directives contradict each other, so that no single line is to blame.
    Whole {
        /// The description of the contradiction.
        message: String,
    },
}

impl std::error::Error for ConfigError {}

impl ConfigError {
    /// Combines all errors into one.
    ///
    /// # Errors
    /// The combined error, unless `errors` is empty.
    pub fn of_all(mut errors: Vec<ConfigError>) -> Result<(), ConfigError> {
        match errors.len() {
            0 => Ok(()),
            1 => Err(errors.remove(0)),
            _ => Err(ConfigError::Several(errors)),
        }
    }

    /// The error in one line, for the log of a program that keeps running.
    pub fn brief(&self) -> String {
        match self {
            ConfigError::Line { origin: Origin { file, line }, line_text, message } => {
                let (_, message) = shown_error(line_text, message);
                format!("{}:{line}: {}", file.display(), message.replace('\n', ". "))
            }
            ConfigError::Several(errors) => errors.iter().map(Self::brief).collect::<Vec<_>>().join("; "),
            ConfigError::Unreadable { file, reason } => unreadable(file, reason),
            ConfigError::Whole { message } => message.replace('\n', " "),
        }
    }

    /// Writes the error's text below its header.
    fn write_body(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigError::Unreadable { file, reason } => f.write_str(&unreadable(file, reason)),
            ConfigError::Line { origin: Origin { file, line }, line_text, message } => {
                let (file, (line_text, message)) = (file.display(), shown_error(line_text, message));
                writeln!(f, "Reading the configuration file, at line {line} of {file}")?;
                write!(f, ">>> '{line_text}'\n{message}")
            }
            ConfigError::Several(errors) => {
                for (index, error) in errors.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { "\n\n" })?;
                    error.write_body(f)?;
                }
                Ok(())
            }
            ConfigError::Whole { message } => f.write_str(message),
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !matches!(self, ConfigError::Unreadable { .. }) {
            // Tools match on the header's text before the parenthesis, so it must not change.
            writeln!(f, "*** FATAL CONFIG FILE ERROR (Redoubt {VERSION}, speaks Redis {REDIS_VERSION}) ***")?;
        }
        self.write_body(f)
    }
}

/// The error text for a file that cannot be opened.
pub(super) fn unreadable(file: &Path, reason: &io::Error) -> String {
    format!("Fatal error, can't open config file '{}': {}", file.display(), os_text(reason))
}

/// The system's text of an error, without the number that std appends to it.
pub(crate) fn os_text(error: &io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((text, _)) => text.to_string(),
        None => text,
    }
}
