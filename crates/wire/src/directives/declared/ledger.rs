//! The rule that the later change wins, and the account that INFO gives of it. No I/O.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::home::Home;
use crate::acl::{PasswordHash, Users};
use crate::directives::rewrite::KeyOf;
use crate::directives::{ConfigError, Directive, Origin, Values, parse_line};

/// The most keys in one field of INFO or one line of the log.
const MOST_NAMED: usize = 50;

/// The declared and the kept settings of one program.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    /// Where this state belongs. The files of release 0.3 do not say.
    pub home: Option<Home>,
    declared: Values,
    declared_users: Values,
    pub(super) kept: BTreeMap<String, Kept>,
    /// The running values of the settings that the program reads at its start and cannot show.
    fixed: Values,
    /// The settings that are not in force yet, each with the value that runs meanwhile. That one is no change to keep.
    waiting: BTreeMap<String, (Wait, Vec<String>)>,
    reloads: u64,
    error: Option<String>,
    /// The users that differed at a revision of [`Users`]. INFO is frequent, and there may be thousands.
    differing_users: RefCell<Option<(u64, Vec<String>)>>,
}

/// A change at run time that outlives the process.
#[derive(Clone, Debug)]
pub(super) struct Kept {
    /// The digest of the declared value that it overrides. The value itself may be a password from a file.
    pub(super) over: String,
    /// The setting's lines; none for its default, or for a deleted user.
    pub(super) lines: Vec<String>,
    /// Its place in the state file, if it was read from there.
    pub(super) origin: Option<Origin>,
}

/// Why a declared value is not in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Only a start sets it.
    Restart,
    /// It belongs to the in-sync set, which only the master changes.
    Master,
    /// It could not be applied. The next reload tries again.
    Refused,
}

/// Whether a key of [`Values`] is that of a user.
pub fn is_user(key: &str) -> bool {
    key.starts_with("user ")
}

fn lines<'a>(values: &'a Values, key: &str) -> &'a [String] {
    values.get(key).map_or(&[], Vec::as_slice)
}

fn digest(lines: &[String]) -> String {
    PasswordHash::of(lines.join("\n").as_bytes()).to_string()
}

fn differences(one: &Values, other: &Values) -> BTreeSet<String> {
    one.keys().chain(other.keys()).filter(|key| one.get(*key) != other.get(*key)).cloned().collect()
}

fn named<'a>(keys: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(keys.into_iter().take(MOST_NAMED).map(String::as_str)).join(",")
}

impl Ledger {
    /// Takes the declaration that a start has found. `fixed` are further settings, which the running values will lack.
    /// Returns a line for the log if kept changes have ended.
    pub fn start(&mut self, mut declared: Values, fixed: Values, users: &Users) -> Option<String> {
        declared.extend(fixed.clone());
        (self.declared, self.declared_users, self.fixed) = (declared, users.values(), fixed);
        let (kept, ended): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(&mut self.kept)
            .into_iter()
            .partition(|(key, kept)| kept.over == digest(self.declared(key)));
        self.kept = kept;
        (!ended.is_empty())
            .then(|| format!("New declared values replace what commands had set: {}", named(ended.keys())))
    }

    /// The declared settings, without the users.
    pub fn declaration(&self) -> &Values {
        &self.declared
    }

    fn declared(&self, key: &str) -> &[String] {
        lines(if is_user(key) { &self.declared_users } else { &self.declared }, key)
    }

    /// The lines of a setting as a restart would have it.
    pub fn wanted(&self, key: &str) -> &[String] {
        self.kept.get(key).map_or(self.declared(key), |kept| &kept.lines)
    }

    /// The declared `directives` with the kept ones in their place, except for users.
    ///
    /// # Errors
    /// A kept line is damaged.
    pub fn overlay(
        &self,
        directives: &[Directive],
        key_of: KeyOf<'_>,
    ) -> Result<Vec<Directive>, ConfigError> {
        let stays =
            |line: &&Directive| key_of(line).is_none_or(|key| is_user(&key) || !self.kept.contains_key(&key));
        let mut all = Vec::from_iter(directives.iter().filter(stays).cloned());
        for (_, kept) in self.kept.iter().filter(|(key, _)| !is_user(key)) {
            let of_command = || Origin { file: std::path::Path::new("<set by a command>").into(), line: 1 };
            let Origin { file, line } = kept.origin.clone().unwrap_or_else(of_command);
            for text in &kept.lines {
                all.extend(parse_line(text.as_bytes(), &file, line)?);
            }
        }
        Ok(all)
    }

    /// Puts the kept users in the place of the declared ones.
    ///
    /// # Errors
    /// A kept line is damaged.
    pub fn overlay_users(&self, users: &mut Users) -> Result<(), String> {
        self.kept.iter().filter(|(key, _)| is_user(key)).try_for_each(|(key, kept)| {
            let place =
                kept.origin.as_ref().map(|at| format!(" at line {} of {}", at.line, at.file.display()));
            users.set_value(key, &kept.lines).ok_or_else(|| {
                format!("The kept {key}{} is damaged. Remove that line.", place.unwrap_or_default())
            })
        })
    }

    /// Keeps the running values that differ from the declared ones.
    pub fn keep(&mut self, mut running: Values) {
        running.extend(self.fixed.clone());
        self.waiting.retain(|key, (_, meanwhile)| lines(&running, key) == *meanwhile);
        self.kept.retain(|key, _| is_user(key) || self.waiting.contains_key(key));
        let mut keys = differences(&running, &self.declared);
        keys.retain(|key| !self.waiting.contains_key(key));
        self.keep_keys(keys, &running);
    }

    /// Keeps the users that differ from the declared ones.
    pub fn keep_users(&mut self, users: &Users) {
        let running = users.values();
        self.kept.retain(|key, _| !is_user(key));
        self.keep_keys(differences(&running, &self.declared_users), &running);
    }

    /// Ends the kept changes whose keys are `unwanted`.
    pub fn forget(&mut self, unwanted: impl Fn(&str) -> bool) {
        self.kept.retain(|key, _| !unwanted(key));
    }

    fn keep_keys(&mut self, keys: BTreeSet<String>, running: &Values) {
        for key in keys {
            let kept =
                Kept { over: digest(self.declared(&key)), lines: lines(running, &key).into(), origin: None };
            self.kept.insert(key, kept);
        }
    }

    /// Takes a new declaration. Returns the settings to apply: those that it changes, and those that were still waiting.
    pub fn redeclare(&mut self, declared: Values, mut running: Values) -> BTreeSet<String> {
        running.extend(self.fixed.clone());
        let mut due = differences(&self.declared, &declared);
        self.kept.retain(|key, _| !due.contains(key));
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        due.extend(
            waiting.filter(|(key, (_, meanwhile))| lines(&running, key) == *meanwhile).map(|(key, _)| key),
        );
        self.declared = declared;
        due.retain(|key| lines(&running, key) != self.wanted(key));
        due
    }

    /// Takes newly declared users, and gives those whose declaration has changed to `running`. Returns their keys.
    pub fn redeclare_users(&mut self, declared: &Users, running: &mut Users) -> BTreeSet<String> {
        let before = std::mem::replace(&mut self.declared_users, declared.values());
        let changed = differences(&before, &self.declared_users);
        self.differing_users.take();
        for key in &changed {
            self.kept.remove(key);
            let taken = running.set_value(key, self.declared(key));
            debug_assert!(taken.is_some(), "a user's own line defines that user");
        }
        changed
    }

    /// Notes why a setting does not have its value, unless it has.
    pub fn wait(&mut self, key: &str, why: Wait, running: &Values) {
        if why == Wait::Master {
            // What a replica has taken from its master meanwhile is no later change.
            self.kept.remove(key);
        }
        let meanwhile = self.fixed.get(key).map_or(lines(running, key), Vec::as_slice);
        if meanwhile != self.wanted(key) {
            self.waiting.insert(key.into(), (why, meanwhile.into()));
        }
    }

    /// Counts a reload that concerned the settings `due`, and returns its line for the log.
    pub fn reloaded(&mut self, due: &BTreeSet<String>, errors: &[String]) -> String {
        self.reloads += 1;
        self.error = (!errors.is_empty()).then(|| errors.join("; ").trim().replace(char::is_control, " "));
        let mut text = match &self.error {
            Some(error) => {
                format!("The configuration was not reloaded in full: {}.", error.trim_end_matches('.'))
            }
            None => "Configuration reloaded.".into(),
        };
        for (title, why) in [
            ("Changed", None),
            ("Awaiting a restart", Some(Wait::Restart)),
            ("Awaiting the master", Some(Wait::Master)),
        ] {
            let keys = named(due.iter().filter(|key| self.waiting.get(*key).map(|(why, _)| *why) == why));
            text.extend((!keys.is_empty()).then(|| format!(" {title}: {keys}.")));
        }
        text
    }

    /// The first keys of the users that are not as they are declared.
    pub fn differing_users(&self, users: &Users) -> Vec<String> {
        let mut cache = self.differing_users.borrow_mut();
        cache.take_if(|(revision, _)| *revision != users.revision());
        let compare =
            || differences(&users.values(), &self.declared_users).into_iter().take(MOST_NAMED).collect();
        cache.get_or_insert_with(|| (users.revision(), compare())).1.clone()
    }

    /// The fields of INFO. They name settings, and never show a value.
    pub fn info(&self, mut running: Values, users: &Users) -> String {
        running.extend(self.fixed.clone());
        let mut differing = differences(&running, &self.declared);
        differing.extend(self.differing_users(users));
        let reason = |key: &str| {
            self.waiting
                .get(key)
                .filter(|(_, meanwhile)| lines(&running, key) == *meanwhile)
                .map(|(why, _)| *why)
        };
        let error = self.error.as_deref().unwrap_or_default();
        let mut text = format!("config_reloads:{}\r\nconfig_reload_error:{error}\r\n", self.reloads);
        for (field, why) in [
            ("config_differs", None),
            ("config_awaits_restart", Some(Wait::Restart)),
            ("config_awaits_master", Some(Wait::Master)),
            ("config_refused", Some(Wait::Refused)),
        ] {
            text += &format!("{field}:{}\r\n", named(differing.iter().filter(|key| reason(key) == why)));
        }
        text
    }
}
