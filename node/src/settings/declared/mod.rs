//! `config-read-only`: the node's start on its declaration and on `dump.rdb.state`, and what writes that file.
//!
//! Besides the kept changes ([`redoubt_wire::directives::declared`]) the file has these lines:
//!
//! ```text
//! replicaof 10.0.0.2 6379      the role at the last CONFIG REWRITE
//! set-declared 1,0,0           the last declaration of the in-sync set's directives that came into force;
//!                              `0,0,0` is `auto`, as in a file that is silent, and `0,0,0 stated` is 0
//! users-unconfirmed            the node began without state, and has not compared its users with a master's
//! ```

mod home;
pub(crate) mod reload;

use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use redoubt_engine::acl::CATALOG;
use redoubt_engine::config::{Config, key_of};
use redoubt_history::{Event, Journal};
use redoubt_insync::Settings;
use redoubt_wire::acl::Users;
use redoubt_wire::directives::declared::{
    EXPORT, Ledger, Store, Stored, Wait, directives_of, refuse_stray_state,
};
use redoubt_wire::directives::{ConfigError, Directive, Sources, Values};
use redoubt_wire::{checksum, warning};

use super::acl;
use super::directives::enter;
use crate::persistence::reread::{Pass, SmallFiles};
use crate::shared::{Core, Shared};

/// The driver's part of `config-read-only`. The engine has the ledger, since INFO shows it.
#[derive(Debug)]
pub(crate) struct Declared {
    store: Store,
    sources: Sources,
    /// Never held during a write, or while the engine's lock is taken.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The `replicaof` line.
    role: String,
    /// The directives of the in-sync set as they are declared, and as they were when a declaration last came into force.
    set: Settings,
    set_in_force: Settings,
    are_users_confirmed: bool,
}

impl State {
    fn lines(&self) -> Vec<String> {
        let unconfirmed = (!self.are_users_confirmed).then(|| "users-unconfirmed".into());
        let stated = if self.set_in_force == Settings::default() { " stated" } else { "" };
        [self.role.clone(), format!("set-declared {}{stated}", self.set_in_force)]
            .into_iter()
            .chain(unconfirmed)
            .collect()
    }
}

/// A node's directives, and what they come to.
pub(crate) struct Setup {
    pub directives: Vec<Directive>,
    pub config: Config,
    pub users: Users,
    pub warnings: Vec<String>,
}

/// The state file. It stays where the declaration says, whatever CONFIG SET makes of `dir` and `dbfilename`.
pub(crate) fn path(declared: &Config) -> PathBuf {
    declared.dir.join(format!("{}.state", declared.dbfilename))
}

/// Fails if the state file `path` is missing beside that of another `dbfilename`. The node would forget its role.
fn refuse_other_state(path: &Path) -> Result<(), String> {
    let entries = path.parent().filter(|_| !path.exists()).and_then(|dir| dir.read_dir().ok());
    let mut files = entries.into_iter().flatten().flatten().map(|entry| entry.path());
    let is_state = |file: &PathBuf| {
        file.extension().is_some_and(|it| it == "state") && !file.ends_with("sentinel.state")
    };
    files.find(is_state).map_or(Ok(()), |other| {
        Err(format!(
            "{} has a node's role. If 'dbfilename' has changed, rename it to {}. Otherwise give this node a 'dir' of its own.",
            other.display(),
            path.display()
        ))
    })
}

fn is_own_line(line: &Directive) -> bool {
    ["replicaof", "set-declared", "users-unconfirmed"].contains(&line.name.as_str())
}

fn declared_set(line: &Directive) -> Option<Settings> {
    let settings = Settings::parse(str::from_utf8(line.args.first()?).ok()?)?;
    Some(if settings == Settings::default() && line.args.len() == 1 { Settings::AUTO } else { settings })
}

fn role_of(config: &Config) -> String {
    // In a cluster, nodes.conf names the master.
    let lines = config.values().remove("replicaof").filter(|_| !config.cluster_enabled);
    lines.map_or("replicaof no one".into(), |lines| lines.concat())
}

/// The settings that are no fields of [`Config`].
fn fixed(directives: &[Directive]) -> Values {
    let renames = Vec::from_iter(
        directives.iter().filter(|line| line.name == "rename-command").map(Directive::to_line),
    );
    (!renames.is_empty()).then(|| ("rename-command".into(), renames)).into_iter().collect()
}

impl Setup {
    /// Adds the node's state to its declaration, if that is to be only read.
    pub fn take_state(&mut self, sources: Sources) -> Result<Option<(Declared, Ledger)>, String> {
        if !self.config.config_read_only {
            return refuse_stray_state(&path(&self.config)).map(|()| None);
        }
        refuse_other_state(&path(&self.config))?;
        // Only a node that waits for an in-sync set is told its role. Any other might come back as a second master.
        let (store, mut stored) =
            Store::open(path(&self.config), self.config.insync().is_on().then_some(is_own_line))?;
        self.warnings.extend(home::check(&self.config, &store, &mut stored)?);
        let (state, ledger) = self.overlay(&store, stored)?;
        self.warnings.extend(store.write_at_start(&ledger.text(state.lines()))?);
        Ok(Some((Declared { store, sources, state: state.into() }, ledger)))
    }

    /// `--export-state`. Returns what to tell the operator.
    pub fn export(mut self, sources: &Sources) -> Result<String, String> {
        let file =
            sources.file.as_ref().ok_or(format!("{EXPORT} needs a file: redoubt-node {EXPORT} FILE"))?;
        let (store, stored) = Store::open_existing(path(&self.config))?;
        self.overlay(&store, stored)?;
        self.directives.retain(|line| line.name != "replicaof" || self.config.replicaof.is_some());
        store.export(file, self.directives, &self.users, acl::origin(&self.config, &[]))
    }

    fn overlay(
        &mut self,
        store: &Store,
        Stored { state, mut ledger }: Stored,
    ) -> Result<(State, Ledger), String> {
        let told = |error: ConfigError| format!("\n{error}");
        self.warnings.extend(ledger.start(self.config.settings(), fixed(&self.directives), &self.users));
        let (line, set) =
            (|name| state.iter().find(|line| line.name == name), self.config.insync_directives());
        self.directives = ledger.overlay(&self.directives, &key_of).map_err(told)?;
        if let Some(role) = line("replicaof") {
            self.directives.retain(|line| key_of(line).is_none_or(|key| key != "replicaof"));
            self.directives.push(role.clone());
        }
        self.config = wanted_config(&ledger, &self.directives).map_err(told)?;
        enter(&self.config.dir)?;
        ledger.overlay_users(&mut self.users)?;
        self.users.set_all_channels(redoubt_engine::acl::all_channels(&self.config));
        let set_in_force = line("set-declared").and_then(declared_set);
        let are_users_confirmed = !store.is_new && line("users-unconfirmed").is_none();
        let role = role_of(&self.config);
        if self.config.insync_misfit().is_some() {
            // One of the set's directives is kept, and does not fit another's later declaration.
            self.config.set_insync(set);
        }
        Ok((State { role, set, set_in_force: set_in_force.unwrap_or(set), are_users_confirmed }, ledger))
    }
}

/// The configuration of directives that have the kept ones among them. Its `dir` is an absolute path.
fn wanted_config(ledger: &Ledger, directives: &[Directive]) -> Result<Config, ConfigError> {
    let directives = [directives, &directives_of(ledger.wanted("dir").to_vec(), Path::new("<dir>"))].concat();
    let mut config = Config::load(&directives)?.config;
    config.keep_file_by_default(&directives);
    config.fit_to_cluster(&directives).map(|()| config)
}

fn ledger_of(core: &mut Core) -> &mut Ledger {
    core.engine.settings.ledger.as_mut().expect("a node with a state file has a ledger")
}

/// Notes why these settings do not have their declared values, unless they have.
fn note_waiting<'a>(core: &mut Core, keys: impl IntoIterator<Item = &'a str>, why: Wait) {
    let running = core.engine.settings.config.settings();
    keys.into_iter().for_each(|key| ledger_of(core).wait(key, why, &running));
}

fn keep_users(core: &mut Core) {
    let users = core.engine.clients.acl.users().clone();
    ledger_of(core).keep_users(&users);
}

impl Declared {
    /// Changes what is to be remembered, and blocks until it is on disk.
    fn save(&self, shared: &Shared, change: impl FnOnce(&mut Core, &mut State)) -> Result<(), String> {
        // Lock before reading, so that a later state is also written later.
        let _turn = shared.settings.rewriting.lock();
        let text = {
            let mut core = shared.lock();
            let mut state = self.state.lock();
            change(&mut core, &mut state);
            ledger_of(&mut core).text(state.lines())
        };
        self.store.write(&text).inspect_err(|error| warning!("{error}"))
    }

    /// Reports a state file that the start has found damaged.
    pub(crate) fn report_damage(&self, history: &Journal) {
        if let Some(damage) = &self.store.damage {
            let action = "starts with the settings and users of its configuration, and is told its role";
            history.add(Event::report_damage(&self.store.path, damage, action));
        }
    }

    /// Notes that the system has not allowed as many clients as are declared, so that the lower number is not kept.
    pub(crate) fn note_limits(&self, shared: &Shared) {
        note_waiting(&mut shared.lock(), ["maxclients"], Wait::Refused);
    }

    /// CONFIG REWRITE.
    pub(crate) fn keep_config(&self, shared: &Shared) -> Result<(), String> {
        self.save(shared, |core, state| {
            let config = core.engine.settings.config.clone();
            state.role = role_of(&config);
            ledger_of(core).keep(config.settings());
            if config.aclfile.is_none() {
                keep_users(core);
            }
        })
    }

    /// ACL SAVE.
    pub(crate) fn keep_users(&self, shared: &Shared) -> Result<(), String> {
        self.save(shared, |core, _| keep_users(core))
    }

    /// ACL LOAD: takes the ACL file's `text` as the new declaration. Returns it with the users that ACL SAVE has kept.
    pub(crate) fn redeclare_users(
        &self,
        shared: &Shared,
        text: &[u8],
        file: &str,
    ) -> Result<Vec<u8>, String> {
        let mut users =
            Users::new(&CATALOG, redoubt_engine::acl::all_channels(&shared.lock().engine.settings.config));
        users.load(text, file)?;
        // A disk that fails must not keep a password from being revoked.
        let _ =
            self.save(shared, |core, _| drop(ledger_of(core).redeclare_users(&users.clone(), &mut users)));
        ledger_of(&mut shared.lock()).overlay_users(&mut users).map(|()| users.to_file())
    }

    /// Whether the node has had the users of its deployment since it began without state.
    pub(crate) fn are_users_confirmed(&self) -> bool {
        self.state.lock().are_users_confirmed
    }

    /// Records that the node has the users of its deployment. If the write fails, the next start compares them again.
    pub(crate) fn confirm_users(&self, shared: &Shared) {
        let _ = self.save(shared, |_, state| state.are_users_confirmed = true);
    }
}

impl SmallFiles for Declared {
    fn reread(&self, pass: &mut Pass<'_>) {
        let shared = pass.shared;
        let turn = shared.settings.rewriting.lock();
        let Some(fault) = redoubt_wire::damaged::fault_of_small_file(&self.store.path, |bytes| {
            checksum::check(bytes).is_ok()
        }) else {
            return;
        };
        pass.report(&self.store.path, fault);
        drop(turn);
        // A failure is logged, and the next pass tries again.
        let _ = self.save(shared, |_, _| {});
    }
}
