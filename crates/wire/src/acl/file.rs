//! The users that a program starts with, and its ACL file. This is the only part of the ACL code that does I/O.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use super::catalog::Catalog;
use super::users::Users;
use crate::directives::Directive;
use crate::directives::check::Check;
use crate::input::decoded;
use crate::quoting::quote;
use crate::replace::{Recovered, recover};
use crate::{notice, warning};

const LINES_AND_FILE: &str = "Configuring Redis with users defined in redis.conf and at the same setting an ACL file path is invalid. This setup is very likely to lead to configuration errors and security holes, please define either an ACL file or declare users directly in your redis.conf, but not both.";

/// The sources of a program's ACL users.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// The `user` lines of the program's configuration.
    pub lines: &'a [Directive],
    /// The path of `aclfile`, if any.
    pub file: Option<&'a Path>,
    /// The password of `requirepass`, if any.
    pub requirepass: Option<&'a [u8]>,
    /// Whether `acl-pubsub-default` is `allchannels`.
    pub all_channels: bool,
}

impl Origin<'_> {
    /// Builds the users from the `user` lines or the ACL file; with neither, only the default user.
    ///
    /// # Errors
    /// The line or the file that is invalid, and why; or that both `user` lines and a file are given.
    pub fn users(&self, catalog: &'static Catalog) -> Result<Users, String> {
        if self.file.is_some() && !self.lines.is_empty() {
            return Err(LINES_AND_FILE.into());
        }
        let lines = self.lines_in_force();
        let words = lines.iter().map(|line| line.args.as_slice());
        let users = Users::from_lines(catalog, self.all_channels, self.requirepass, words);
        let mut users = users.map_err(|(at, why)| lines[at].error(why).to_string())?;
        if let Some(file) = self.file {
            let loaded = read(file).and_then(|text| users.load(&text, &file.to_string_lossy()));
            loaded.map_err(|errors| format!("Aborting Redis startup because of ACL errors: {errors}"))?;
        }
        Ok(users)
    }

    /// Notes every line that [`Origin::users`] would refuse, and the errors of the file. Writes nothing.
    pub fn check(&self, catalog: &'static Catalog, check: &mut Check) {
        let mut lines = self.lines_in_force();
        let mut users = loop {
            let words = lines.iter().map(|line| line.args.as_slice());
            match Users::from_lines(catalog, self.all_channels, self.requirepass, words) {
                Ok(users) => break users,
                Err((at, why)) => check.add(lines.remove(at).error(why)),
            }
        };
        let Some(file) = self.file else { return };
        let mut problems = Vec::from_iter((!self.lines.is_empty()).then(|| LINES_AND_FILE.to_owned()));
        problems.extend(match crate::input::read(file) {
            Ok(text) => users.load(&decoded(&text), &file.to_string_lossy()).err(),
            Err(error) => Some(format!("{}. Make the file, or correct 'aclfile'.", unreadable(file, &error))),
        });
        if !problems.is_empty() {
            check.blame("aclfile", problems.join("\n"));
        }
    }

    fn lines_in_force(&self) -> Vec<&Directive> {
        self.successors().filter(|(_, later)| later.is_none()).map(|(line, _)| line).collect()
    }

    /// Each line, with the later line of another file that redefines the same user. So a file can change a user of a file
    /// that it includes. Within one file a second definition is a mistake.
    fn successors(&self) -> impl Iterator<Item = (&Directive, Option<&Directive>)> {
        let (mut all, mut next_of_user) = (Vec::new(), HashMap::<_, (&Directive, _)>::new());
        for line in self.lines.iter().rev() {
            let later = next_of_user.get(&line.args.first()).and_then(|&(next, its_successor)| {
                if next.origin.file == line.origin.file { its_successor } else { Some(next) }
            });
            next_of_user.insert(line.args.first(), (line, later));
            all.push((line, later));
        }
        all.into_iter().rev()
    }

    /// Logs warnings about likely mistakes in these users.
    pub fn warn(&self, users: &Users) {
        if self.file.is_some() {
            if self.requirepass.is_some() {
                warning!("requirepass has no effect: all users, the default one too, are those of aclfile");
            }
            return;
        }
        for (line, later) in self.successors() {
            if let (Some(name), Some(later)) = (line.args.first(), later) {
                notice!(
                    "The user {} at line {} of {} is replaced by the one at line {} of {}",
                    quote(name),
                    line.origin.line,
                    line.origin.file.display(),
                    later.origin.line,
                    later.origin.file.display()
                );
            }
        }
        for user in users.iter().filter(|user| !user.is_enabled()) {
            notice!(
                "The user '{}' is disabled (there is no 'on' modifier in the user description). Make sure this is not a configuration error.",
                user.shown_name()
            );
        }
    }
}

/// Reads the text of an ACL file. An interrupted rewrite of it is finished first.
///
/// # Errors
/// The reason why the file can't be read.
pub fn read(file: &Path) -> Result<Vec<u8>, String> {
    let told = |error: io::Error| unreadable(file, &error);
    if let Some(Recovered { found_text }) = recover(file).map_err(told)? {
        warning!(
            "Finished an interrupted ACL SAVE of {}. What stood there is kept as {}",
            file.display(),
            found_text.display()
        );
    }
    let text = crate::input::read(file).map(|text| decoded(&text).into_owned()).map_err(told)?;
    if let Some(number) = other_encoding(&text) {
        warning!(
            "Line {number} of {} is not UTF-8 text. Its names and passwords have the bytes of an older encoding, which clients that send UTF-8 do not match. Save the file as UTF-8.",
            file.display()
        );
    }
    Ok(text)
}

fn unreadable(file: &Path, error: &io::Error) -> String {
    format!("Error loading ACLs, opening file '{}': {error}", file.display())
}

/// The number of the first line that is not UTF-8 text.
fn other_encoding(text: &[u8]) -> Option<usize> {
    let error = std::str::from_utf8(text).err()?;
    Some(1 + text[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_an_older_encoding_is_noticed_with_its_line() {
        assert_eq!(other_encoding("user default on\nuser zürich on\n".as_bytes()), None);
        assert_eq!(other_encoding(b"user default on\nuser z\xfcrich on\n"), Some(2));
    }
}
