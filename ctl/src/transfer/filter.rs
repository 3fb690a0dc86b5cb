//! The choice of keys by pattern and database, for the verbs that move, compare and restore data.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use redoubt_admin::{Result, error};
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
    #[arg(long = "db", alias = "database", value_name = "N,…", value_delimiter = ',')]
    pub databases: Vec<u32>,
}

impl Filter {
    /// Joins the options with the databases that the URLs of two deployments name. Returns the choice of keys, and the
    /// second deployment's database for them if that has another number.
    pub fn with_urls(
        &self,
        into_db: Option<u32>,
        [from, to]: [Option<u32>; 2],
    ) -> Result<(Filter, Option<u32>)> {
        let mut filter = self.clone();
        if let Some(db) = from {
            if filter.databases.iter().any(|other| *other != db) {
                return Err(error!(
                    "The first URL names database {db}, and --db another. Leave one of them out."
                ));
            }
            filter.databases = vec![db];
        }
        match (into_db, to, &filter.databases[..]) {
            (Some(named), Some(db), _) if named != db => Err(error!(
                "The second URL names database {db}, and --into-db another. Leave one of them out."
            )),
            (None, None, _) => Ok((filter, None)),
            (None, Some(db), [only]) if db == *only => Ok((filter, None)),
            (_, _, [_]) => Ok((filter, into_db.or(to))),
            (Some(_), ..) => Err("--into-db takes the keys of one database. Name just one with --db.".into()),
            (None, Some(db), _) => Err(error!(
                "The second URL names database {db}, which takes the keys of one database. Name that with --db, or leave /{db} out."
            )),
        }
    }

    /// The options, as words of a command line. There are none if all keys are chosen.
    pub fn words(&self) -> Vec<String> {
        let patterns = self.patterns.iter().map(|it| format!("--match={}", it.display()));
        let exceptions = self.exceptions.iter().map(|it| format!("--except={}", it.display()));
        patterns.chain(exceptions).chain(self.databases.iter().map(|db| format!("--db={db}"))).collect()
    }

    pub fn takes_database(&self, db: u32) -> bool {
        self.databases.is_empty() || self.databases.contains(&db)
    }

    /// Whether the key is chosen. The position of a move and the own keys of a restore never are.
    pub fn takes_key(&self, key: &[u8]) -> bool {
        let matches = |pattern: &OsString| glob_match(pattern.as_bytes(), key, false);
        !is_position(key)
            && !redoubt_admin::deployment::marks::is_of_restore(key)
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
    fn a_database_in_a_url_means_what_it_says_or_is_refused() {
        let choice = |databases: &[u32], into_db, urls| {
            let filter = Filter { databases: databases.to_vec(), ..Filter::default() };
            filter.with_urls(into_db, urls).ok().map(|(filter, into_db)| (filter.databases, into_db))
        };
        assert_eq!(choice(&[], None, [Some(3), Some(0)]), Some((vec![3], Some(0))));
        assert_eq!(choice(&[], None, [Some(3), Some(3)]), Some((vec![3], None)));
        assert_eq!(choice(&[3], Some(1), [None, None]), Some((vec![3], Some(1))));
        assert_eq!(choice(&[1, 2], None, [None, None]), Some((vec![1, 2], None)));
        assert_eq!(choice(&[], None, [None, Some(0)]), None);
        assert_eq!(choice(&[2], None, [Some(3), None]), None);
        assert_eq!(choice(&[3], Some(1), [None, Some(2)]), None);
    }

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
