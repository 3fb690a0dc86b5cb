//! `CONFIG SET`: applies all of its values, or none.
//!
//! All pairs are applied to a copy, which replaces the current configuration. If the server then cannot apply them
//! (there is no such folder), the directives of this command go back to what they were, one by one: other clients may
//! have changed others meanwhile. Error texts and their precedence are those of Redis 7.2.

use super::row::{Row, Rules, Source, Standing, ValueError};
use super::{Config, ProtectedAction, row};

/// The runtime state that, besides the rows, decides whether a directive may be changed now.
#[derive(Clone, Copy, Debug, Default)]
pub struct Circumstances {
    /// A dataset is being loaded.
    pub loading: bool,
    /// The client is connected from this host.
    pub local_client: bool,
}

/// The outcome of a `CONFIG SET` whose values are all valid.
#[derive(Debug)]
pub struct Change {
    /// The new configuration, with all values applied.
    pub config: Config,
    /// The rows whose values have changed, in the order of the command. `dir` and the TLS files count too if unchanged,
    /// since the same path may name another file now.
    pub rows: Vec<&'static Row>,
}

/// Why a `CONFIG SET` changes nothing. Displays as the error reply, code included.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// CONFIG SET has an odd number of arguments.
    #[error("ERR syntax error")]
    Syntax,
    /// No directive has this name.
    #[error("ERR Unknown option or number of arguments for CONFIG SET - '{0}'")]
    Unknown(String),
    /// The directive can't be changed while a dataset is being loaded.
    #[error("LOADING Redis is loading the dataset in memory")]
    Loading,
    /// A rule forbids the change, the value is invalid, or the server could not apply it.
    #[error("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")]
    Failed {
        /// The name of the directive.
        name: String,
        /// The reason for the failure.
        reason: ValueError,
    },
}

impl ChangeError {
    /// The error of directive `name`, also for a server that could not apply a change.
    pub fn failed(name: impl AsRef<[u8]>, reason: impl Into<ValueError>) -> Self {
        let name = String::from_utf8_lossy(name.as_ref()).into_owned();
        ChangeError::Failed { name, reason: reason.into() }
    }
}

fn names_tls_file(row: &Row) -> bool {
    row.name.starts_with("tls-") && (row.name.ends_with("-file") || row.name.ends_with("-dir"))
}

impl Config {
    /// Returns this configuration with the values of `pairs` (name, value, name, value, …) applied.
    ///
    /// # Errors
    /// The first name that is unknown, not changeable now, or given twice; else the first bad value.
    pub fn change(&self, pairs: &[&[u8]], now: Circumstances) -> Result<Change, ChangeError> {
        let (pairs, []) = pairs.as_chunks::<2>() else { return Err(ChangeError::Syntax) };
        let mut rows: Vec<&'static Row> = Vec::with_capacity(pairs.len());
        for [name, value] in pairs {
            let unknown = || ChangeError::Unknown(String::from_utf8_lossy(name).into_owned());
            let row = row(name).ok_or_else(unknown)?;
            // Setting `dir` to its current value gives no access to another folder, and fixes a folder that was removed
            // and created again.
            let stays = row.name == "dir" && **value == *row.show(self);
            self.check_changeable(row, name, now, stays)?;
            if rows.iter().any(|earlier| std::ptr::eq(*earlier, row)) {
                return Err(ChangeError::failed(name, "duplicate parameter"));
            }
            rows.push(row);
        }
        let mut config = self.clone();
        for (row, [_, value]) in rows.iter().zip(pairs) {
            config.assign(row, value).map_err(|reason| ChangeError::failed(row.name, reason))?;
        }
        rows.retain(|row| row.differs(self, &config) || row.name == "dir" || names_tls_file(row));
        Ok(Change { config, rows })
    }

    /// Gives the directives `names` the values that they had in `previous`.
    pub fn take_back(&mut self, names: &[&str], previous: &Config) {
        for row in names.iter().filter_map(|name| row(name.as_bytes())) {
            if let Standing::Live(binding) = &row.standing {
                binding.copy(previous, self);
            }
        }
    }

    fn check_changeable(
        &self,
        row: &Row,
        name: &[u8],
        now: Circumstances,
        stays: bool,
    ) -> Result<(), ChangeError> {
        let protected_allowed = match self.enable_protected_configs {
            ProtectedAction::Yes => true,
            ProtectedAction::Local => now.local_client,
            ProtectedAction::No => false,
        };
        if row.rules.has(Rules::IMMUTABLE) {
            Err(ChangeError::failed(name, "can't set immutable config"))
        } else if row.rules.has(Rules::PROTECTED) && !protected_allowed && !stays {
            Err(ChangeError::failed(name, "can't set protected config"))
        } else if row.rules.has(Rules::DENY_LOADING) && now.loading {
            Err(ChangeError::Loading)
        } else {
            Ok(())
        }
    }

    fn assign(&mut self, row: &Row, value: &[u8]) -> Result<(), ValueError> {
        let several: Vec<&[u8]> = match row.rules.has(Rules::MULTI_ARG) {
            true if value.is_empty() => Vec::new(),
            true => value.split(|b| *b == b' ').collect(),
            false => vec![value],
        };
        match &row.standing {
            Standing::Live(binding) => binding.set(self, &several, Source::Command),
            Standing::Fixed { .. } if row.is_fixed_at(&several) => Ok(()),
            Standing::Fixed { why, .. } => Err(row.refusal(why)),
        }
    }
}
