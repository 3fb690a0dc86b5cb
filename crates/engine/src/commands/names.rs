//! The names by which clients call commands: those of the table, except for the changes by `rename-command`.
//!
//! Only the command's name is renamed, not a subcommand's. ACL rules, statistics and the rows themselves keep the
//! table's names, as in Redis. The stream has the names that clients typed, as in Redis too, so a replica needs the
//! same `rename-command` lines as its master; it also accepts the table's names in the stream.

use super::{Command, CommandTable};

/// The changes that `rename-command` made to command names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renames {
    /// Names whose meaning differs from the table's: each maps to a row, or to nothing.
    changed: Vec<(Box<[u8]>, Option<usize>)>,
}

impl Renames {
    /// Renames a command of `table` from `old` to `new`; an empty `new` disables it.
    ///
    /// # Errors
    /// The error says which of the two names is wrong, in Redis's wording.
    pub fn rename(&mut self, table: &CommandTable, old: &[u8], new: &[u8]) -> Result<(), String> {
        let shown = |name: &[u8]| name.escape_ascii().to_string();
        let Some(row) = self.find(table, old).map(|command| command.index) else {
            return Err(format!("No such command in rename-command: '{}'", shown(old)));
        };
        if self.find(table, new).is_some_and(|taken| taken.index != row) {
            return Err(format!("Target command name already exists: '{}'", shown(new)));
        }
        self.set(old, None);
        if !new.is_empty() {
            self.set(new, Some(row));
        }
        Ok(())
    }

    /// The command that `name` calls, in any case.
    pub(super) fn find<'t>(&self, table: &'t CommandTable, name: &[u8]) -> Option<&'t Command> {
        match self.changed.iter().find(|(changed, _)| changed.eq_ignore_ascii_case(name)) {
            Some((_, row)) => row.map(|row| &table.rows()[row]),
            None => table.find(name).filter(|command| command.spec.parent.is_none()),
        }
    }

    /// Whether clients can call `command`, which is not a subcommand, by any name.
    pub(super) fn can_call(&self, command: &Command) -> bool {
        let keeps_name =
            || !self.changed.iter().any(|(name, _)| name.eq_ignore_ascii_case(command.full_name.as_bytes()));
        self.changed.iter().any(|(_, row)| *row == Some(command.index)) || keeps_name()
    }

    fn set(&mut self, name: &[u8], row: Option<usize>) {
        self.changed.retain(|(changed, _)| !changed.eq_ignore_ascii_case(name));
        self.changed.push((name.into(), row));
    }
}

#[cfg(test)]
mod tests {
    use super::super::{COMMANDS, rows};
    use super::*;

    fn renamed(pairs: &[(&str, &str)]) -> CommandTable {
        let table = CommandTable::new(rows());
        let mut renames = Renames::default();
        for (old, new) in pairs {
            renames.rename(&table, old.as_bytes(), new.as_bytes()).unwrap();
        }
        table.call_by(renames);
        table
    }

    fn called(table: &CommandTable, args: &[&[u8]]) -> Option<String> {
        table.resolve(args).ok().map(|command| command.full_name.clone())
    }

    #[test]
    fn a_renamed_command_has_its_new_name_alone() {
        let long = "x".repeat(128);
        let table = renamed(&[("CONFIG", "hidden"), ("flushall", ""), ("KEYS", &long), ("get", "KEYS")]);
        assert_eq!(called(&table, &[b"HIDDEN", b"get", b"port"]).unwrap(), "config|get");
        assert_eq!(called(&table, &[b"config", b"get", b"port"]), None);
        assert_eq!(called(&table, &[b"FLUSHALL"]), None);
        assert_eq!(called(&table, &[long.as_bytes(), b"*"]).unwrap(), "keys");
        assert_eq!(called(&table, &[b"keys", b"*"]).unwrap(), "get");
        assert_eq!(called(&table, &[b"get", b"k"]), None);
        assert_eq!(called(&table, &[b"set", b"k", b"v"]).unwrap(), "set");
        let callable = |name: &str| table.can_be_called(table.find(name.as_bytes()).unwrap());
        assert!(callable("config") && callable("keys") && callable("set") && !callable("flushall"));
        assert_eq!(table.table_name(b"hidden|get"), b"config|get");
        assert_eq!(table.table_name(b"config|get"), b"|get");
    }

    #[test]
    fn a_call_is_not_mistaken_for_the_one_before() {
        let table = renamed(&[("FLUSHALL", "hidden")]);
        let last = table.resolve(&[b"hidden"]).unwrap();
        assert!(table.is_call_of(last, b"Hidden"));
        assert!(!table.is_call_of(last, b"flushall"));
        let plain = COMMANDS.find(b"get").unwrap();
        assert!(COMMANDS.is_call_of(plain, b"GET") && !COMMANDS.is_call_of(plain, b"set"));
    }

    #[test]
    fn the_stream_of_a_master_knows_both_names() {
        let table = renamed(&[("FLUSHALL", "hidden"), ("DEL", "")]);
        for call in [&b"hidden"[..], b"FLUSHALL", b"DEL"] {
            assert!(table.resolve_of_master(&[call, b"k"]).is_ok());
        }
        assert!(table.resolve_of_master(&[b"nothing"]).is_err());
    }

    #[test]
    fn a_name_that_does_not_exist_or_is_taken_is_refused() {
        let mut renames = Renames::default();
        let mut rename = |old: &str, new: &str| renames.rename(&COMMANDS, old.as_bytes(), new.as_bytes());
        assert_eq!(rename("NOPE", "x").unwrap_err(), "No such command in rename-command: 'NOPE'");
        assert_eq!(rename("config|get", "x").unwrap_err(), "No such command in rename-command: 'config|get'");
        assert_eq!(rename("GET", "set").unwrap_err(), "Target command name already exists: 'set'");
        assert_eq!(rename("GET", "get"), Ok(()));
        assert_eq!(rename("GET", ""), Ok(()));
        assert_eq!(rename("GET", "x").unwrap_err(), "No such command in rename-command: 'GET'");
    }
}
