//! SIGHUP: reads the declaration again, applies what can change, and names the rest.
//!
//! The files are read beside the loop. New ports and certificates are then tried as for SENTINEL CONFIG SET. Only after that
//! does the ledger change, in one step with all other settings, so that no write of the state sees half a reload.

use std::collections::BTreeSet;

use redoubt_wire::directives::ConfigError;
use redoubt_wire::directives::declared::{Ledger, Wait, directives_of, read_again};
use redoubt_wire::log;

use super::{Declaration, can_change, compose, master_in, state_among};
use crate::core::config::Config;
use crate::core::timers::Ms;
use crate::driver::settings::{Network, Settings};
use crate::driver::{Driver, Event};
use crate::program::{executable, leave_to_the_file, resolve_names};

/// What a new declaration asks for.
struct Plan {
    ledger: Ledger,
    due: BTreeSet<String>,
    config: Config,
}

impl Driver {
    /// Handles SIGHUP.
    pub(in crate::driver) fn reload(&mut self) {
        let Some(declared) = &mut self.declared else { return };
        declared.signals = declared.signals.saturating_add(1);
        if declared.signals > 1 {
            return;
        }
        let (sources, events) = (declared.sources.clone(), self.events.clone());
        let read = move || {
            let mut directives = read_again(&sources).map_err(|error| error.brief())?;
            sources.file.iter().for_each(|file| leave_to_the_file(&mut directives, file));
            let declaration = Declaration::of(directives, ConfigError::brief)?;
            let resolved =
                resolve_names(&declaration.config, &declaration.directives).map_err(|error| error.brief())?;
            declaration.config.refuse_virtual_masters(&resolved).map(|()| Box::new(declaration))
        };
        tokio::task::spawn_blocking(move || drop(events.send(Event::Reread(read()))));
    }

    /// Goes on with a reload whose files have been read.
    pub(in crate::driver) fn reread(&mut self, read: Result<Box<Declaration>, String>, now: Ms) {
        let (plan, declaration) =
            match read.and_then(|declaration| Ok((self.plan(&declaration)?, declaration))) {
                Ok(planned) => planned,
                Err(error) => return self.end_reload(&BTreeSet::new(), &[error]),
            };
        let names = Network::names().filter(|name| plan.due.contains(*name));
        let changes = Vec::from_iter(names.map(|name| (name, declaration.network.get(name))));
        if changes.is_empty() {
            self.finish_reload(&declaration, Ok(Vec::new()), now);
        } else {
            self.try_declared(changes, declaration);
        }
    }

    fn plan(&self, declaration: &Declaration) -> Result<Plan, String> {
        let declared = self.declared.as_ref().expect("only a Sentinel with a state file reloads");
        let (mut ledger, running) = (declared.ledger.clone(), self.running(&declared.ledger));
        // A command's change may still be waiting for its write.
        ledger.keep(running.clone());
        let due = ledger.redeclare(declaration.values(), running);
        let mut state = directives_of(state_among(&self.core.state_lines()), &declared.store.path);
        state.extend_from_slice(&declared.dormant);
        let mut config = Config::new(executable);
        let loaded = compose(&declaration.directives, &state, &ledger)
            .and_then(|all| Settings::load(&all, &mut config));
        loaded.map(|_| Plan { ledger, due, config }).map_err(|error| error.brief())
    }

    /// Applies the rest of a declaration. `network` names the directives that were applied before, or says why none was.
    pub(in crate::driver) fn finish_reload(
        &mut self,
        declaration: &Declaration,
        network: Result<Vec<&str>, String>,
        now: Ms,
    ) {
        let Plan { mut ledger, mut due, config } = match self.plan(declaration) {
            Ok(plan) => plan,
            Err(error) => return self.end_reload(&BTreeSet::new(), &[error]),
        };
        let mut errors = self.core.reconfigure(config, now);
        let running = self.running(&ledger);
        for key in &due {
            let is_unwatched = |master| ledger.wanted(&format!("sentinel quorum {master}")).is_empty();
            let needs_restart =
                !can_change(key.split(' ').next().unwrap_or(key)) || master_in(key).is_some_and(is_unwatched);
            ledger.wait(key, if needs_restart { Wait::Restart } else { Wait::Refused }, &running);
        }
        let mut users = self.acl.users().clone();
        due.extend(ledger.redeclare_users(&declaration.users, &mut users));
        self.replace_users(users);
        match network {
            Ok(names) => due.extend(names.into_iter().map(String::from)),
            Err(error) => errors.push(error),
        }
        if let Some(declared) = &mut self.declared {
            (declared.ledger, declared.noted) = (ledger, None);
        }
        self.end_reload(&due, &errors);
    }

    fn end_reload(&mut self, due: &BTreeSet<String>, errors: &[String]) {
        let Some(declared) = &mut self.declared else { return };
        let text = declared.ledger.reloaded(due, errors);
        if errors.is_empty() {
            log::notice!("{text}")
        } else {
            log::warning!("{text}")
        }
        // The files may have changed again after they were read.
        if std::mem::take(&mut declared.signals) > 1 {
            self.reload();
        }
    }
}
