//! The choice of keys by pattern and database, for the verbs that work on the data of two deployments.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use redoubt_wire::glob::glob_match;

/// The start of the keys in which a move records its position. They are no data of the applications.
pub const POSITION_PREFIX: &str = "redoubtctl-move:";

// The options that choose keys. A doc comment here would become the help text of the verb.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Choice of keys")]
pub struct Filter {
    /// Only keys that match this pattern, as in SCAN; may be repeated
    #[arg(long = "match", value_name = "PATTERN")]
    pub patterns: Vec<OsString>,
    /// No keys that match this pattern; may be repeated
    #[arg(long = "except", value_name = "PATTERN")]
    pub exceptions: Vec<OsString>,
    /// Only these databases [default: all]
    #[arg(long = "db", value_name = "N,…", value_delimiter = ',')]
    pub databases: Vec<u32>,
}

impl Filter {
    pub fn takes_database(&self, db: u32) -> bool {
        self.databases.is_empty() || self.databases.contains(&db)
    }

    /// Whether the key is chosen. The position of a move never is.
    pub fn takes_key(&self, key: &[u8]) -> bool {
        let matches = |pattern: &OsString| glob_match(pattern.as_bytes(), key, false);
        !is_position(key)
            && (self.patterns.is_empty() || self.patterns.iter().any(matches))
            && !self.exceptions.iter().any(matches)
    }
}

/// Whether a move keeps its position in this key.
pub fn is_position(key: &[u8]) -> bool {
    key.starts_with(POSITION_PREFIX.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exception_beats_a_pattern_and_positions_are_never_chosen() {
        let patterns = vec!["user:*".into(), "re*".into()];
        let filter = Filter { patterns, exceptions: vec!["*:tmp".into()], databases: vec![3] };
        let keys = ["user:1", "user:tmp", "cart:1", "rest", "redoubtctl-move:{a}"];
        assert_eq!(keys.map(|key| filter.takes_key(key.as_bytes())), [true, false, false, true, false]);
        assert!(filter.takes_database(3) && !filter.takes_database(0));
        assert!(Filter::default().takes_key(b"") && Filter::default().takes_database(9));
    }
}
