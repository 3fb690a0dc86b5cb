//! `CONFIG REWRITE`: the configuration in force, written into the file that it was read from.
//!
//! The question is always what a restart would find. So the file is read as at a start, with the files that it includes, and
//! compared with what is in force. Only directives that differ are written. Say the file is
//!
//! ```text
//! include common.conf      # which has: replicaof 10.0.0.1 6379
//! port 7000
//! ```
//!
//! and a Sentinel has promoted the node. A file without a line on its master would come back as a replica, because of
//! the included one, so `replicaof no one` is appended. Neither `port` nor anything else of `common.conf` is repeated.
//!
//! An included file may have got new values since the start, which await a restart. The old ones must not be written against
//! them. So what an included file sets is written only if it was changed in this process ([`Baseline`]).
//!
//! If no included file mentions a directive, its absence means the default: `replicaof` loses its line at a promotion.
//! Only `appendonly` is always stated, since its default depends on other lines, which may change later.
//! Replacing lines is [`rewrite`]'s part. A line that no longer means anything is kept as a comment after `# ???`.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;

use redoubt_wire::directives::rewrite::{self, Wanted};
use redoubt_wire::directives::{Directive, Values, declared, is_yaml};
use redoubt_wire::input::decoded;
use redoubt_wire::quoting::{quote, split};

use super::row::{Row, Source, Standing};
use super::{Config, REFUSED_LINES, row, rows};

/// Maps the arguments of a `user` line to the text after `user` on the line that is written for this user.
type Written<'a> = dyn Fn(&[Vec<u8>]) -> Option<Vec<u8>> + 'a;

/// The ACL users, in the form of `user` lines.
pub struct UserLines<'a> {
    /// The text after `user` on the line of each current user. The default user has none while it is `plain`.
    pub in_force: Vec<Vec<u8>>,
    /// The line of the default user if no file mentions it.
    pub plain: Vec<u8>,
    /// Maps the arguments of a `user` line to the line that is written for the user they define.
    pub written: &'a Written<'a>,
}

/// The text of a configuration file, with its meaningless lines commented out. YAML stays as it is.
pub fn set_aside(path: &Path, text: &[u8]) -> Vec<u8> {
    let text = decoded(text);
    if is_yaml(path) || text.is_empty() {
        return text.into_owned();
    }
    let mut kept = Vec::with_capacity(text.len());
    for line in text.strip_suffix(b"\n").unwrap_or(&text).split(|b| *b == b'\n') {
        let trimmed = line.trim_ascii();
        let says_nothing = trimmed.is_empty() || trimmed.starts_with(b"#");
        let means_something = says_nothing
            || split(trimmed).is_ok_and(|words| words.first().is_some_and(|name| is_known(name)));
        kept.extend_from_slice(if means_something { b"" } else { b"# ??? " });
        kept.extend_from_slice(line);
        kept.push(b'\n');
    }
    kept
}

fn is_known(name: &[u8]) -> bool {
    let others = REFUSED_LINES.iter().map(|(line, _)| *line).chain(["include", "user", "rename-command"]);
    row(name).is_some() || others.into_iter().any(|other| other.as_bytes().eq_ignore_ascii_case(name))
}

/// The settings as they were at the start or at the last rewrite, and where they came from at the start.
#[derive(Debug, Default)]
pub struct Baseline {
    /// The directives and users that were in force.
    pub values: Values,
    /// The lines of included files.
    included: Vec<Directive>,
    typed: HashSet<String>,
}

impl Baseline {
    /// The baseline of a node that has started on the file `path`, and found `directives`.
    pub fn new(path: &Path, directives: &[Directive], values: Values) -> Baseline {
        let typed = directives.iter().filter(|line| line.origin.is_typed()).filter_map(key_of).collect();
        let included = directives.iter().filter(|line| line.origin.is_included_by(path)).cloned().collect();
        Baseline { values, included, typed }
    }

    /// The keys that a rewrite leaves to the included files. `directives` are those that a restart would find.
    pub fn left_alone(&self, path: &Path, directives: &[Directive], now: &Values) -> HashSet<String> {
        // A line that has left its file was removed on purpose. If the whole file is gone, its values have to be written.
        let files: HashSet<&Path> = directives.iter().map(|line| &*line.origin.file).collect();
        let former = self.included.iter().filter(|line| files.contains(&*line.origin.file));
        let keys = directives
            .iter()
            .filter(|line| line.origin.is_included_by(path))
            .chain(former)
            .filter_map(key_of);
        // The role is always written: a restart in another one could cost the data. And a master's handover must not
        // remove the line that turns its next start to `config-read-only`.
        let keys = keys.chain([declared::DIRECTIVE.into()]);
        keys.filter(|key| {
            key != "replicaof" && !self.typed.contains(key) && self.values.get(key) == now.get(key)
        })
        .collect()
    }
}

/// The key of a directive's setting in [`Values`].
pub fn key_of(directive: &Directive) -> Option<String> {
    row(directive.name.as_bytes()).map(|row| row.name.to_owned()).or_else(|| key_of_user(directive))
}

/// The files in which the lines for one setting appear.
#[derive(Clone, Copy, Default)]
struct Places {
    /// The main file has lines for the setting.
    own: bool,
    /// Included files have lines for the setting.
    included: bool,
    /// An included file has a line after one of the main file, and so overrides it.
    covered: bool,
}

impl Places {
    fn add(&mut self, own: bool) {
        self.own |= own;
        self.included |= !own;
        self.covered |= self.own && !own;
    }

    /// Whether a new line has to come after all others to take effect.
    fn need_the_end(self) -> bool {
        self.covered || self.included && !self.own
    }
}

/// The configuration that a restart would load.
struct Said {
    config: Config,
    places: HashMap<&'static str, Places>,
    /// Directives with an invalid value.
    broken: HashSet<&'static str>,
}

impl Said {
    fn read(path: &Path, directives: &[Directive]) -> Said {
        let mut said = Said { config: Config::default(), places: HashMap::new(), broken: HashSet::new() };
        for directive in directives {
            let Some(row) = row(directive.name.as_bytes()) else { continue };
            let first = !said.places.contains_key(row.name);
            said.places.entry(row.name).or_default().add(&*directive.origin.file == path);
            if said.config.take(row, directive, Source::File { first }).is_err() {
                said.broken.insert(row.name);
            }
        }
        said
    }

    fn agrees(&self, row: &Row, config: &Config) -> bool {
        let is_open = row.name == "appendonly" && !self.places.contains_key(row.name);
        !is_open && !self.broken.contains(row.name) && !row.differs(&self.config, config)
    }
}

impl Config {
    /// The lines of the directives that do not have their defaults.
    pub fn values(&self) -> Values {
        let default = Config::default();
        let lines = |row: &Row| {
            let Standing::Live(binding) = &row.standing else { return None };
            let line = |args: &Vec<u8>| format!("{} {}", row.name, String::from_utf8_lossy(args));
            Some((row.name.to_owned(), binding.lines(self).iter().map(line).collect()))
        };
        rows().filter(|row| row.differs(self, &default)).filter_map(lines).collect()
    }

    /// This configuration written into the file at `path`, which has the text `old`. `directives` are those that a
    /// restart would find: the file's own and those of the files that it includes. Without `users`, as with an ACL
    /// file, `user` lines are removed. The settings `left_alone` are not written.
    ///
    /// # Errors
    /// The file is YAML in a form that cannot be rewritten.
    pub fn rewrite(
        &self,
        path: &Path,
        old: &[u8],
        directives: &[Directive],
        users: Option<&UserLines<'_>>,
        left_alone: &HashSet<String>,
    ) -> Result<Vec<u8>, String> {
        let said = Said::read(path, directives);
        let (mut wanted, mut changed) = (Vec::new(), HashSet::new());
        for row in rows() {
            let Standing::Live(binding) = &row.standing else { continue };
            if said.agrees(row, self) {
                continue;
            }
            changed.insert(row.name.to_owned());
            let places = said.places.get(row.name).copied().unwrap_or_default();
            let default = Config::default();
            if !places.included && !row.differs(self, &default) && row.show(&default).is_empty() {
                continue;
            }
            let anew = binding.anew().filter(|_| places.included).map(<[u8]>::to_vec);
            let lines = binding.lines(self);
            let anew = anew.filter(|anew| lines.first() != Some(anew));
            wanted.extend(anew.into_iter().chain(lines).map(|args| Wanted {
                key: row.name.to_owned(),
                text: format!("{} {}", row.name, String::from_utf8_lossy(&args)),
                only_if_present: false,
                last: places.need_the_end(),
            }));
        }
        match users {
            Some(users) => users.compare(path, directives, &mut wanted, &mut changed),
            None => changed.extend(user_directives(directives).map(|(key, _)| key)),
        }
        wanted.retain(|line| !left_alone.contains(&line.key));
        changed.retain(|key| !left_alone.contains(key));
        let key_of = |directive: &Directive| key_of(directive).filter(|key| changed.contains(key));
        rewrite::rewritten(path, old, &wanted, &key_of)
    }
}

/// The key of a `user` line: `user` and the quoted name.
fn key_of_user(directive: &Directive) -> Option<String> {
    let name = directive.args.first().filter(|_| directive.name == "user")?;
    Some(format!("user {}", quote(name)))
}

fn user_directives(directives: &[Directive]) -> impl Iterator<Item = (String, &Directive)> {
    directives.iter().filter_map(|directive| Some((key_of_user(directive)?, directive)))
}

impl UserLines<'_> {
    /// Finds the users that a restart would not recreate as they are now. `changed` gets the keys of their lines.
    fn compare(
        &self,
        path: &Path,
        directives: &[Directive],
        wanted: &mut Vec<Wanted>,
        changed: &mut HashSet<String>,
    ) {
        let mut said: BTreeMap<String, (Places, Option<Vec<u8>>)> = BTreeMap::new();
        for (key, directive) in user_directives(directives) {
            let (places, line) = said.entry(key).or_default();
            places.add(&*directive.origin.file == path);
            *line = (self.written)(&directive.args);
        }
        let new_line = |key: &str, args: &[u8], places: Places| Wanted {
            key: key.to_owned(),
            text: format!("user {}", String::from_utf8_lossy(args)),
            only_if_present: false,
            last: places.need_the_end(),
        };
        for line in &self.in_force {
            let name = split(line).unwrap_or_default().into_iter().next().unwrap_or_default();
            let key = format!("user {}", quote(&name));
            let (places, written) = said.remove(&key).unwrap_or_default();
            if written.as_ref() != Some(line) {
                wanted.push(new_line(&key, line, places));
                changed.insert(key);
            }
        }
        for (key, (places, written)) in said {
            // Included files cannot be changed. So write a line that disables the deleted user, or that resets the
            // default user to its initial rules.
            let name = key.strip_prefix("user ").unwrap_or_default();
            let is_default = name == "default";
            let instead = if is_default { self.plain.clone() } else { format!("{name} off").into_bytes() };
            let says_so =
                written.is_some() && written == (self.written)(&split(&instead).unwrap_or_default());
            if says_so && (is_default || places.included) {
                continue;
            }
            if places.included {
                wanted.push(new_line(&key, &instead, places));
            }
            changed.insert(key);
        }
    }
}
