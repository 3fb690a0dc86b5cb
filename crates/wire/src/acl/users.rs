//! All users of a program, by name: the only way to create, change and remove them.
//!
//! A change is made to a copy and takes effect as a whole or not at all. The program decides what happens to clients
//! that are logged in: [`Change`] gives it the user before and after.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::catalog::Catalog;
use super::password::PasswordHash;
use super::rule::{Rule, RuleError, has_blanks, join_selectors};
use super::user::User;
use crate::directives::{Values, odd_character};
use crate::quoting::{quote, split};

/// The name of the default user, which clients have before they log in.
pub const DEFAULT_USER: &[u8] = b"default";

/// A user before and after a change.
#[derive(Clone, Debug)]
pub struct Change {
    /// The user before the change; none if it is new.
    pub before: Option<Arc<User>>,
    /// The user after the change.
    pub now: Arc<User>,
}

impl Change {
    /// Whether every subscription that the user was allowed before is still allowed.
    pub fn keeps_channels(&self) -> bool {
        self.before.as_ref().is_none_or(|before| self.now.keeps_channels_of(before))
    }
}

/// All ACL users of a program, by name.
#[derive(Clone, Debug)]
pub struct Users {
    catalog: &'static Catalog,
    all_channels: bool,
    by_name: BTreeMap<Arc<[u8]>, Arc<User>>,
    revision: u64,
}

/// A user's rule that was refused, with the error.
struct Refused<'w> {
    word: Cow<'w, [u8]>,
    error: RuleError,
}

impl Users {
    /// Creates only the default user, who may do everything without a password. With `all_channels`
    /// (`acl-pubsub-default`), users and selectors created later begin with all channels.
    pub fn new(catalog: &'static Catalog, all_channels: bool) -> Users {
        let mut users = Users { catalog, all_channels, by_name: BTreeMap::new(), revision: 0 };
        users.put(users.open_default_user());
        users
    }

    /// The default user as it is without any configuration.
    fn open_default_user(&self) -> User {
        let mut user = self.fresh(DEFAULT_USER);
        let rules = [&b"+@all"[..], b"~*", b"&*", b"on", b"nopass"];
        // The default user's initial rules cannot fail: they do not depend on the catalog, and do not conflict.
        let taken = self.apply(&mut user, rules.into_iter().map(Into::into));
        debug_assert!(taken.is_ok());
        user
    }

    fn fresh(&self, name: &[u8]) -> User {
        User::new(name, self.catalog, self.all_channels)
    }

    /// What is left of a deleted user for a client that is still in its transaction: the name, without any right.
    pub fn without_rights(&self, user: &User) -> Arc<User> {
        Arc::new(User::new(user.name(), self.catalog, false))
    }

    fn put(&mut self, user: User) -> Arc<User> {
        let user = Arc::new(user);
        self.revision += 1;
        self.by_name.insert(user.name().clone(), user.clone());
        user
    }

    fn apply<'w>(
        &self,
        user: &mut User,
        words: impl IntoIterator<Item = Cow<'w, [u8]>>,
    ) -> Result<(), Refused<'w>> {
        for word in words {
            let rule = Rule::parse(&word, self.catalog);
            let taken = rule.and_then(|rule| user.apply(&rule, self.catalog, self.all_channels));
            taken.map_err(|error| Refused { word, error })?;
        }
        Ok(())
    }

    /// The catalog of the commands that rules refer to.
    pub fn catalog(&self) -> &'static Catalog {
        self.catalog
    }

    /// Sets whether new users and selectors begin with all channels (`acl-pubsub-default`).
    pub fn set_all_channels(&mut self, all_channels: bool) {
        self.all_channels = all_channels;
    }

    /// A user by name.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.by_name.get(name)
    }

    /// The default user, which clients have before they log in.
    pub fn default_user(&self) -> &Arc<User> {
        // The default user exists from the start and cannot be deleted.
        &self.by_name[DEFAULT_USER]
    }

    /// All users, in the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// The user that this name and password log in as, if they are valid.
    pub fn log_in(&self, name: &[u8], password: &[u8]) -> Option<Arc<User>> {
        self.get(name).filter(|user| user.takes_password(password)).cloned()
    }

    /// Like [`Users::log_in`], but a password that the default user refuses may be that of `password_only_user`.
    /// Libraries that have no user name send `default` in HELLO.
    pub fn log_in_or(
        &self,
        password_only_user: Option<&str>,
        name: &[u8],
        password: &[u8],
    ) -> Option<Arc<User>> {
        match (self.log_in(name, password), password_only_user) {
            (None, Some(other)) if name == DEFAULT_USER => self.log_in(other.as_bytes(), password),
            (user, _) => user,
        }
    }

    /// ACL SETUSER: creates a user, or gives an existing one more rules; all of them or none.
    ///
    /// # Errors
    /// The error text of the first invalid rule, without its code.
    pub fn set<W: AsRef<[u8]>>(&mut self, name: &[u8], rules: &[W]) -> Result<Change, String> {
        if has_blanks(name) {
            return Err("Usernames can't contain spaces or null characters".into());
        }
        let rules = join_selectors(rules).map_err(|error| error.to_string())?;
        let before = self.get(name).cloned();
        let mut user = before.as_deref().cloned().unwrap_or_else(|| self.fresh(name));
        self.apply(&mut user, rules).map_err(|Refused { word, error }| {
            format!("Error in ACL SETUSER modifier '{}': {error}", String::from_utf8_lossy(&word))
        })?;
        Ok(Change { before, now: self.put(user) })
    }

    /// `requirepass`: the one password of the default user, or none at all.
    pub fn set_default_password(&mut self, password: Option<&[u8]>) -> Change {
        let before = self.default_user().clone();
        let mut user = User::clone(&before);
        let rule = match password {
            Some(password) => [b">", password].concat(),
            None => b"nopass".to_vec(),
        };
        let taken = self.apply(&mut user, [b"resetpass"[..].into(), rule.into()]);
        debug_assert!(taken.is_ok());
        Change { before: Some(before), now: self.put(user) }
    }

    /// ACL DELUSER for one name; returns the deleted user. The default user always stays.
    pub fn delete(&mut self, name: &[u8]) -> Option<Arc<User>> {
        self.revision += 1;
        if name == DEFAULT_USER { None } else { self.by_name.remove(name) }
    }

    /// The users that the `user` lines of a configuration make, each given by its arguments, beside
    /// the default user with the password of `requirepass`.
    ///
    /// # Errors
    /// The line that is invalid, and why.
    pub fn from_lines<'l>(
        catalog: &'static Catalog,
        all_channels: bool,
        requirepass: Option<&[u8]>,
        lines: impl IntoIterator<Item = &'l [Vec<u8>]>,
    ) -> Result<Users, (usize, String)> {
        let mut users = Users::new(catalog, all_channels);
        users.set_default_password(requirepass);
        let mut seen: Vec<&[u8]> = Vec::new();
        for (at, line) in lines.into_iter().enumerate() {
            let [name, rules @ ..] = line else {
                return Err((at, "Bad directive or wrong number of arguments".into()));
            };
            if seen.contains(&name.as_slice()) {
                let why = "Duplicate user found. A user can only be defined once in config files";
                let name = String::from_utf8_lossy(name);
                return Err((at, format!("Error in user declaration '{name}': {why}")));
            }
            seen.push(name);
            users.define(name, rules).map_err(|text| (at, text))?;
        }
        Ok(users)
    }

    /// Makes the user of a `user` line.
    fn define(&mut self, name: &[u8], rules: &[Vec<u8>]) -> Result<(), String> {
        if has_blanks(name) {
            return Err("Spaces not allowed in ACL usernames".into());
        }
        let rules = join_selectors(rules).map_err(|error| error.to_string())?;
        let mut user = self.fresh(name);
        self.apply(&mut user, rules).map_err(|Refused { word, error }| {
            let word = String::from_utf8_lossy(&word);
            match error {
                RuleError::Unknown => format!(
                    "Error loading ACL rule '{word}' for the user named '{}': {error}",
                    String::from_utf8_lossy(name)
                ),
                _ => format!("Error in user declaration '{word}': {error}"),
            }
        })?;
        self.put(user);
        Ok(())
    }

    /// The text after `user` on the line of each user in a rewritten configuration, with the user's name. The default
    /// user has no line while `requirepass` alone defines it.
    pub fn lines(&self, requirepass: Option<&[u8]>) -> Vec<(Arc<[u8]>, Vec<u8>)> {
        let mut plain = Users::new(self.catalog, self.all_channels);
        plain.set_default_password(requirepass);
        let written = self.iter().filter(|user| plain.get(user.name()) != Some(user));
        written.map(|user| (user.name().clone(), user.line())).collect()
    }

    /// The line of each user, by the key `user NAME`.
    pub fn values(&self) -> Values {
        let line = |user: &User| format!("user {}", String::from_utf8_lossy(&user.line()));
        self.iter().map(|user| (format!("user {}", quote(user.name())), vec![line(user)])).collect()
    }

    /// Defines or deletes one user as [`Users::values`] would show it. `None` if the key or the line is damaged.
    pub(crate) fn set_value(&mut self, key: &str, lines: &[String]) -> Option<()> {
        let words = split(lines.first().map_or(key, String::as_str).as_bytes()).ok()?;
        let [_, name, rules @ ..] = words.as_slice() else { return None };
        if lines.is_empty() {
            self.delete(name);
            return Some(());
        }
        self.define(name, rules).ok()
    }

    /// Replaces all users by those of `other`. Returns the changes of those that it has.
    pub fn replace_by(&mut self, other: Users) -> Vec<Change> {
        let before = std::mem::replace(&mut self.by_name, other.by_name);
        self.revision += 1;
        let changes =
            self.iter().map(|now| Change { before: before.get(now.name()).cloned(), now: now.clone() });
        changes.filter(|change| change.before.as_ref() != Some(&change.now)).collect()
    }

    /// A number that grows with each change.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// A text that is equal in two programs if their users are, in whichever order they got their passwords.
    pub fn digest(&self) -> String {
        let sorted = |user: &Arc<User>| {
            let line = user.line();
            let mut words = Vec::from_iter(line.split(|byte| *byte == b' '));
            words.sort_by_key(|word| word.starts_with(b"#").then_some(*word));
            words.join(&b' ')
        };
        PasswordHash::of(&Vec::from_iter(self.iter().map(sorted)).join(&b'\n')).to_string()
    }

    /// ACL SAVE: the text of an ACL file that holds these users.
    pub fn to_file(&self) -> Vec<u8> {
        self.iter()
            .flat_map(|user| [b"user ", &**user.name(), b" ", user.description(), b"\n"].concat())
            .collect()
    }

    /// ACL LOAD: replaces all users by those in the text of the ACL file named `file`; if it does not name the default
    /// user, that user may do everything.
    ///
    /// # Errors
    /// One text with all errors found; nothing has changed then.
    pub fn load(&mut self, text: &[u8], file: &str) -> Result<(), String> {
        let mut loaded = Users { by_name: BTreeMap::new(), ..*self };
        let mut errors = String::new();
        for (index, line) in text.split(|byte| *byte == b'\n').enumerate() {
            let line = trim(line, b" \t\r\n");
            if !line.is_empty() {
                let told = errors.len();
                loaded.load_line(line, file, index + 1, &mut errors);
                let cause = odd_character(&String::from_utf8_lossy(line)).filter(|_| errors.len() > told);
                errors.extend(cause.map(|cause| format!("{cause}. ")));
            }
        }
        if !errors.is_empty() {
            return Err(errors
                + "WARNING: ACL errors detected, no change to the previously active ACL rules was performed");
        }
        if loaded.get(DEFAULT_USER).is_none() {
            loaded.put(loaded.open_default_user());
        }
        *self = loaded;
        Ok(())
    }

    /// Applies one line of an ACL file, or appends its errors to `errors`.
    fn load_line(&mut self, line: &[u8], file: &str, number: usize, errors: &mut String) {
        let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let [b"user", name, rules @ ..] = words.as_slice() else {
            *errors += &format!("{file}:{number} should start with user keyword followed by the username. ");
            return;
        };
        let shown = String::from_utf8_lossy(name);
        if has_blanks(name) {
            *errors += &format!("'{file}:{number}: username '{shown}' contains invalid characters. ");
            return;
        }
        if self.get(name).is_some() {
            *errors += &format!("WARNING: Duplicate user '{shown}' found on line {number}. ");
            return;
        }
        let Ok(rules) = join_selectors(rules) else {
            *errors += &format!("{file}:{number}: Unmatched parenthesis in selector definition.");
            return;
        };
        let mut user = self.fresh(name);
        let mut told = false;
        for (index, rule) in rules.into_iter().enumerate() {
            let word = trim(&rule, b"\t\r\n").to_vec();
            match self.apply(&mut user, [word.into()]) {
                Ok(()) => {}
                // Report every unknown command by name: it gives no secret away, and another may follow.
                Err(Refused { word, error: error @ RuleError::Unknown }) => {
                    let word = String::from_utf8_lossy(&word);
                    *errors += &format!("{file}:{number}: Error in applying operation '{word}': {error}. ");
                }
                // Report only the first error that is not an unknown command, since later ones may follow from it.
                Err(Refused { error, .. }) if !told => {
                    *errors += &format!("{file}:{number}: {error}. ");
                    if matches!(error, RuleError::Syntax) {
                        // Report only the argument's position: the argument itself may be half of a password.
                        let place = index + 1;
                        *errors += &format!(
                            "Word {place} behind the name is no rule; a blank ends a name or password. "
                        );
                    }
                    told = true;
                }
                Err(_) => {}
            }
        }
        self.put(user);
    }
}

/// Trims the given bytes from both ends of `text`.
fn trim<'t>(text: &'t [u8], bytes: &[u8]) -> &'t [u8] {
    let start = text.iter().take_while(|byte| bytes.contains(byte)).count();
    let end = text[start..].iter().rev().take_while(|byte| bytes.contains(byte)).count();
    &text[start..text.len() - end]
}
