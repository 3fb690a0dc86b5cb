//! SIGHUP: reads the declaration again, applies what can change, and names the rest.
//!
//! A declaration that a start would refuse changes nothing. Otherwise each changed directive is applied by itself, so that a
//! port that is taken does not hold up a new password. Only the network's directives go together.
//!
//! The directives of the in-sync set belong to its record, which only the master changes. So a new declaration of them
//! stays due, also over restarts, until the record has it. A node applies it as soon as it serves as the master.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use redoubt_engine::acl::CATALOG;
use redoubt_engine::config::{Config, Rules, is_of_network, key_of, row};
use redoubt_engine::load::Loading;
use redoubt_insync::Settings;
use redoubt_wire::directives::declared::{Wait, read_again};
use redoubt_wire::directives::{Values, from_start};
use redoubt_wire::{notice, warning};
use tokio::signal::unix::Signal;

use super::{Declared, Setup, fixed, ledger_of, note_waiting, wanted_config};
use crate::settings::acl;
use crate::settings::config::{apply_config, undo_config};
use crate::settings::directives::{defaults_of_unit, load};
use crate::shared::Shared;
use crate::worker::blocking;

const OF_THE_SET: [&str; 4] =
    ["target-sync-replicas", "min-sync-replicas", "max-unacknowledged-ms", "serving-site"];
/// The interval at which a node with a new declaration for the in-sync set looks at its role and at the record.
const SET_INTERVAL: Duration = Duration::from_millis(250);

/// Reloads at each signal. One that has come while the node was loading its data counts too.
pub(crate) async fn run(shared: Arc<Shared>, declared: Arc<Declared>, mut hangups: Signal) {
    let mut asked = None;
    loop {
        let is_signalled = tokio::select! {
            _ = hangups.recv() => true,
            () = tokio::time::sleep(SET_INTERVAL), if declared.due_set().is_some() => false,
        };
        let (shared, declared) = (shared.clone(), declared.clone());
        asked = blocking(move || {
            if is_signalled {
                declared.reload(&shared, &mut asked);
            } else {
                declared.pursue_set(&shared, &mut asked);
            }
            asked
        })
        .await;
    }
}

impl Declared {
    fn reload(&self, shared: &Shared, asked: &mut Option<Settings>) {
        let outcome = self.read().and_then(|setup| self.apply(shared, &setup));
        let (due, mut errors) = outcome.unwrap_or_else(|error| (BTreeSet::new(), vec![error]));
        self.pursue_set(shared, asked);
        errors.extend(self.save(shared, |_, _| {}).err());
        let text = ledger_of(&mut shared.lock()).reloaded(&due, &errors);
        if errors.is_empty() { notice!("{text}") } else { warning!("{text}") }
    }

    fn read(&self) -> Result<Setup, String> {
        let mut directives = defaults_of_unit()?;
        directives.extend(read_again(&self.sources).map_err(|error| error.brief())?);
        let loaded = load(&directives).map_err(|error| error.brief())?;
        let mut config = loaded.config;
        let dir = from_start(&config.dir);
        config.dir = dir.canonicalize().map_err(|error| format!("dir {}: {error}", dir.display()))?;
        let users = acl::origin(&config, &loaded.users).users(&CATALOG)?;
        Ok(Setup { directives, config, users, warnings: loaded.warnings })
    }

    /// Returns the settings that were due, and the errors of those that could not be applied.
    fn apply(&self, shared: &Shared, setup: &Setup) -> Result<(BTreeSet<String>, Vec<String>), String> {
        setup.warnings.iter().for_each(|text| warning!("{text}"));
        // A CONFIG REWRITE in between would take the values that are not applied yet for later changes.
        let _turn = shared.settings.rewriting.lock();
        let mut core = shared.lock();
        let (mut ledger, mut config) = (ledger_of(&mut core).clone(), core.engine.settings.config.clone());
        let mut values =
            Values::from_iter(setup.config.settings().into_iter().chain(fixed(&setup.directives)));
        // As at a start, only `appendonly no` turns off a file that is on by default.
        if config.appendonly
            && shared.aside.file_is_undeclared.load(Ordering::Relaxed)
            && !setup.directives.iter().any(|line| line.name == "appendonly")
            && let Some(lines) = ledger.declaration().get("appendonly")
        {
            values.insert("appendonly".into(), lines.clone());
        }
        let mut due = ledger.redeclare(values, config.settings());
        let wanted = ledger.overlay(&setup.directives, &key_of).and_then(|all| wanted_config(&ledger, &all));
        let wanted = wanted.map_err(|error| error.brief())?;
        let mut users = core.engine.clients.acl.users().clone();
        let changed_users = ledger.redeclare_users(&setup.users, &mut users);
        *ledger_of(&mut core) = ledger;
        self.state.lock().set = setup.config.insync_directives();
        // A new `requirepass` resets the default user, whom a `user` line or the ACL file may define otherwise.
        if due.contains("requirepass") {
            config.requirepass = wanted.requirepass.clone();
            core.engine.adopt(config, None);
        }
        core.engine.replace_users(users);
        let _ = shared.deliver(&mut core);
        let (mut network, mut groups) = (Vec::new(), Vec::new());
        for key in due.iter().map(String::as_str) {
            // A new place for the data is the operator's to fill, while the node is stopped.
            match row(key.as_bytes())
                .filter(|row| row.rules.and(Rules::IMMUTABLE.with(Rules::PROTECTED)).is_empty())
            {
                None => note_waiting(&mut core, [key], Wait::Restart),
                Some(_) if OF_THE_SET.contains(&key) => {}
                Some(row) if is_of_network(key) => network.push(row.name),
                Some(row) => groups.push(vec![row.name]),
            }
        }
        drop(core);
        let mut errors = Vec::new();
        for names in groups.into_iter().chain([network]).filter(|names| !names.is_empty()) {
            if let Err((name, why)) = take_values(shared, names.clone(), &wanted) {
                errors.push(format!("{name}: {why}"));
                note_waiting(&mut shared.lock(), names, Wait::Refused);
            }
        }
        due.extend(changed_users);
        Ok((due, errors))
    }

    fn due_set(&self) -> Option<Settings> {
        let state = self.state.lock();
        (state.set != state.set_in_force).then_some(state.set)
    }

    /// Takes the next step with a new declaration for the in-sync set. `asked` is what this node has applied in its role.
    fn pursue_set(&self, shared: &Shared, asked: &mut Option<Settings>) {
        // A declaration may be taken back before the record has it.
        let Some(declared) = self.due_set().or(asked.map(|_| self.state.lock().set)) else { return };
        let is_site_new = declared.serving != self.state.lock().set_in_force.serving;
        let mut core = shared.lock();
        let member = &core.engine.replication.feed.insync;
        // A change of another directive must not undo a switch of sites.
        let serving = if is_site_new || !declared.is_on() { declared.serving } else { member.serving_site() };
        let set = Settings { serving, ..declared };
        let is_recorded = member.terms().settings.as_directives() == set || !(member.is_on() || set.is_on());
        let may_ask = member.is_serving() || !member.is_on();
        if may_ask && *asked != Some(set) {
            let mut config = core.engine.settings.config.clone();
            config.set_insync(set);
            core.engine.adopt(config, None);
            let _ = shared.deliver(&mut core);
        }
        *asked = may_ask.then_some(set);
        let is_overruled = may_ask && core.engine.settings.config.insync_directives() != set;
        if !is_overruled {
            note_waiting(&mut core, OF_THE_SET, Wait::Master);
        }
        drop(core);
        if is_recorded || is_overruled {
            *asked = None;
            // If the write fails, the next start finds the declaration due, and in force.
            let _ = self.save(shared, |_, state| state.set_in_force = declared);
        }
    }
}

/// Gives the directives `names` the values that they have in `wanted`, all or none, as CONFIG SET would.
fn take_values(
    shared: &Shared,
    mut names: Vec<&'static str>,
    wanted: &Config,
) -> Result<(), (&'static str, String)> {
    let mut core = shared.lock();
    let (first, previous) = (names[0], core.engine.settings.config.clone());
    if core.engine.dataset.loading != Loading::No
        && row(first.as_bytes()).is_some_and(|row| row.rules.has(Rules::DENY_LOADING))
    {
        return Err((first, "the node is loading data, so reload again afterwards".into()));
    }
    let mut config = previous.clone();
    config.take_back(&names, wanted);
    let keeps_bus = config.keep_bus_port(&previous).map_err(|why| (first, why.into()))?;
    names.extend(keeps_bus.then_some("cluster-port"));
    if !is_of_network(first) {
        core.engine.adopt(config.clone(), None);
    }
    drop(core);
    let applied = apply_config(shared, &names, &previous, is_of_network(first).then_some(&config));
    if applied.is_err() {
        undo_config(shared, &names, &previous);
    }
    let _ = shared.deliver(&mut shared.lock());
    applied
}
