//! `config-read-only`: the Sentinel's start on its declaration and on `sentinel.state`, and the way back.
//!
//! The state file has the `sentinel` lines that are no settings, and the kept changes
//! ([`redoubt_wire::directives::declared`]). Declaration and state together give the directives of a classic file, and the
//! rest of the program sees only those. Such lines in the declaration count until the state knows their master, which is
//! how a classic file's votes and records are imported.

mod damage;
mod home;
mod reload;

use std::collections::BTreeSet;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use redoubt_wire::acl::Users;
use redoubt_wire::damaged;
use redoubt_wire::directives::declared::{Ledger, Store, Stored, with_ending};
use redoubt_wire::directives::{ConfigError, Directive, Sources, Values};

use super::Driver;
use super::acl::{Acl, with_origin};
use super::settings::{Network, Settings};
use crate::core::config::Config;
use crate::core::options::{self, is_state};
use crate::core::{RawSettings, StateLine};
use crate::program::executable;

/// The name of the state file in `dir`.
pub(crate) const STATE_FILE: &str = "sentinel.state";

/// The driver's part of `config-read-only`.
#[derive(Debug)]
pub(crate) struct Declared {
    pub(crate) store: Store,
    pub(crate) ledger: Ledger,
    pub(super) sources: Sources,
    /// The state of masters that the declaration lacks. It stays in the file, since their names may only be mistyped.
    dormant: Vec<Directive>,
    /// The signals that no finished reload has answered. A reload is under way while there are any.
    signals: u32,
    damaged_files: damaged::Tally,
    /// The settings in force when the ledger last took note of them, unless it has been replaced since.
    noted: Option<(RawSettings, Values)>,
}

/// The operator's directives, and what they come to without the state.
#[derive(Debug)]
pub(crate) struct Declaration {
    directives: Vec<Directive>,
    config: Config,
    network: Network,
    users: Users,
}

impl Declaration {
    fn of(directives: Vec<Directive>, told: fn(&ConfigError) -> String) -> Result<Declaration, String> {
        let mut config = Config::new(executable);
        let settings = Settings::load(&directives, &mut config).map_err(|error| told(&error))?;
        let users = Acl::declared_users(&settings.acl, config.globals.requirepass.as_deref())?;
        Ok(Declaration { directives, config, network: settings.network, users })
    }

    fn values(&self) -> Values {
        self.config.settings().into_iter().chain(self.network.values()).chain(self.fixed()).collect()
    }

    /// The settings that only a start takes.
    fn fixed(&self) -> Values {
        let mut values = Values::new();
        for line in self.directives.iter().filter(|line| !can_change(&line.name)) {
            values.entry(line.name.clone()).or_default().push(line.to_line());
        }
        // A running Sentinel is no copy, so a change of this line needs no restart.
        values.remove("start-apart");
        values
    }
}

/// Whether a running Sentinel can take new lines of a directive.
fn can_change(name: &str) -> bool {
    ["sentinel", "user", "requirepass", "loglevel"]
        .into_iter()
        .chain(Network::names())
        .any(|known| known == name)
}

fn key_of(directive: &Directive) -> Option<String> {
    if directive.name == "sentinel" { options::key_of(directive) } else { Some(directive.name.clone()) }
}

/// The master that a setting or a line of the state is about.
fn master_in(key: &str) -> Option<&str> {
    key.strip_prefix("sentinel ")?.split_once(' ').map(|(_, master)| master)
}

/// The key of the setting which says that the master of a line is watched.
fn quorum_key_of(line: &Directive) -> Option<String> {
    Some(format!("sentinel quorum {}", master_in(&key_of(line)?)?))
}

/// The directives of a classic file with this declaration and this state, except for the kept users.
fn compose(
    declared: &[Directive],
    state: &[Directive],
    ledger: &Ledger,
) -> Result<Vec<Directive>, ConfigError> {
    let remembered = BTreeSet::from_iter(state.iter().filter_map(key_of));
    let is_remembered = |key: &str| {
        is_state(key)
            && remembered
                .contains(&master_in(key).map_or(key.into(), |master| format!("sentinel monitor {master}")))
    };
    let mut lines = ledger.overlay(declared, &key_of)?;
    lines.retain(|line| key_of(line).is_some_and(|key| !is_remembered(&key)));
    lines.extend_from_slice(state);
    lines.retain_mut(|line| {
        let key = key_of(line).unwrap_or_default();
        let Some(master) = master_in(&key) else { return true };
        let quorum_key = format!("sentinel quorum {master}");
        let Some((_, quorum)) = ledger.wanted(&quorum_key).first().and_then(|line| line.rsplit_once(' '))
        else {
            return false;
        };
        if let Some(last) = line.args.last_mut().filter(|_| key.starts_with("sentinel monitor ")) {
            *last = quorum.into();
        }
        key != quorum_key
    });
    Ok(lines)
}

/// The state file of a process that has changed to `dir`.
pub(crate) fn path() -> PathBuf {
    std::path::absolute(STATE_FILE).unwrap_or_else(|_| STATE_FILE.into())
}

/// Whether the Sentinel can do without its state. It needs the list of nodes to find their master. And the votes in a file
/// that was classic once must not count again.
fn can_start_anew(declared: &[Directive]) -> bool {
    let has = |option: &str| {
        let is_option = |word: &Vec<u8>| word.eq_ignore_ascii_case(option.as_bytes());
        declared.iter().any(|line| line.name == "sentinel" && line.args.first().is_some_and(is_option))
    };
    has("node") && !has("myid")
}

/// Adds the state to the declared `directives`. Returns the ledger, and a line for the log.
fn overlay(
    directives: &mut Vec<Directive>,
    Stored { state, mut ledger }: Stored,
) -> Result<(Ledger, Option<String>), String> {
    let declaration = Declaration::of(std::mem::take(directives), ConfigError::to_string)?;
    let note = ledger.start(declaration.values(), declaration.fixed(), &declaration.users);
    *directives = compose(&declaration.directives, &state, &ledger).map_err(|error| error.to_string())?;
    Ok((ledger, note))
}

impl Declared {
    /// Adds the state to the declared `directives`. Also returns lines for the log.
    pub(crate) fn open(
        directives: &mut Vec<Directive>,
        sources: Sources,
    ) -> Result<(Declared, Vec<String>), String> {
        let is_own_line: fn(&Directive) -> bool = |line| line.name == "sentinel";
        let (store, mut stored) = Store::open(path(), can_start_anew(directives).then_some(is_own_line))?;
        let warnings = home::check(directives, &store, &mut stored)?;
        let mut dormant = stored.state.clone();
        let (ledger, note) = overlay(directives, stored)?;
        dormant.retain(|line| quorum_key_of(line).is_some_and(|key| ledger.wanted(&key).is_empty()));
        let damaged_files = damaged::Tally::default();
        Ok((
            Declared { store, ledger, sources, dormant, signals: 0, damaged_files, noted: None },
            warnings.into_iter().chain(note).collect(),
        ))
    }

    /// Writes the state among `directives`, once they are known to be valid. The first start also takes over the files
    /// beside the configuration `file`. Returns warnings.
    pub(crate) fn begin(&self, directives: &[Directive], file: &Path) -> Result<Vec<String>, String> {
        let state = directives.iter().filter(|line| key_of(line).is_some_and(|key| is_state(&key)));
        let is_first = self.store.is_new && damaged::count(Path::new(".")) == 0;
        let mut warnings = if is_first { copy_side_files(file, &self.store.path) } else { Vec::new() };
        warnings.extend(
            self.store
                .write_at_start(&self.ledger.text(state.chain(&self.dormant).map(Directive::to_line)))?,
        );
        Ok(warnings)
    }
}

/// `--export-state`. Returns what to tell the operator.
pub(crate) fn export(mut directives: Vec<Directive>, file: &Path) -> Result<String, String> {
    let (store, stored) = Store::open_existing(path())?;
    let (ledger, _) = overlay(&mut directives, stored)?;
    let mut config = Config::new(executable);
    let settings = Settings::load(&directives, &mut config).map_err(|error| error.to_string())?;
    let acl = Acl::at_start(&settings.acl, config.globals.requirepass.as_deref(), Some(&ledger))?;
    let mut told = copy_side_files(&store.path, file);
    let requirepass = config.globals.requirepass.as_deref().map(str::as_bytes);
    told.push(with_origin(&settings.acl, requirepass, |origin| {
        store.export(file, directives, acl.users(), origin)
    })?);
    Ok(told.join("\n"))
}

/// Makes the history and the queue of scripts beside `to` those that are beside `from`. Returns warnings.
fn copy_side_files(from: &Path, to: &Path) -> Vec<String> {
    let copy = |ending: &str| {
        let [from, to] = [from, to].map(|path| with_ending(path, ending));
        let copied = match fs::metadata(&from) {
            // Only root can pass a file on, and only root needs to.
            Ok(old) => fs::copy(&from, &to).map(|_| drop(chown(&to, Some(old.uid()), Some(old.gid())))),
            Err(_) => fs::remove_file(&to),
        };
        let error = copied.err().filter(|error| error.kind() != io::ErrorKind::NotFound)?;
        Some(format!("{} was not carried over to {}: {error}", from.display(), to.display()))
    };
    ["history", "scripts"].into_iter().filter_map(copy).collect()
}

impl Driver {
    /// The settings in force. A master that SENTINEL REMOVE has removed lacks only its quorum, so that it has all its
    /// declared settings if a new `monitor` line brings it back.
    fn running(&self, ledger: &Ledger) -> Values {
        let mut values: Values =
            self.core.settings().into_iter().chain(self.settings.network.values()).collect();
        let is_of_removed = |key: &str| {
            let quorum = master_in(key).map(|master| format!("sentinel quorum {master}"));
            quorum.is_some_and(|quorum| quorum != key && !values.contains_key(&quorum))
        };
        let declared = ledger.declaration().iter().filter(|(key, _)| is_of_removed(key));
        let declared: Values = declared.map(|(key, lines)| (key.clone(), lines.clone())).collect();
        values.extend(declared);
        values
    }

    /// The text of the state file with the state among `lines`, if there is such a file.
    pub(super) fn state_text(&mut self, lines: &[StateLine]) -> Option<String> {
        let declared = self.declared.as_ref()?;
        // Most writes are for votes. With many masters, those would wait longer for the settings' lines than for the disk.
        let settings = Some((self.core.raw_settings(), self.settings.network.values().into_iter().collect()));
        let running = (settings != declared.noted).then(|| self.running(&declared.ledger));
        let Declared { ledger, dormant, noted, .. } = self.declared.as_mut()?;
        if let Some(running) = running {
            dormant.retain(|line| quorum_key_of(line).is_some_and(|key| !running.contains_key(&key)));
            ledger.keep(running);
            *noted = settings;
        }
        if self.settings.acl.file.is_none() {
            ledger.keep_users(self.acl.users());
        }
        Some(ledger.text(state_among(lines).chain(dormant.iter().map(Directive::to_line))))
    }

    /// The fields of INFO that compare the declared values with the running ones, and that count damaged state files.
    pub(super) fn declared_info(&self) -> Option<String> {
        let Declared { ledger, damaged_files, .. } = self.declared.as_ref()?;
        let settings = ledger.info(self.running(ledger), self.acl.users());
        Some(format!("{settings}damaged_files:{}\r\n", damaged_files.get()))
    }
}

fn state_among(lines: &[StateLine]) -> impl Iterator<Item = String> {
    lines.iter().filter(|line| is_state(&line.key)).map(|line| line.text.clone())
}
