//! The state machine's side of `config-read-only`: its settings as values that can be compared, and new ones at a reload.

use redoubt_wire::directives::Values;

use super::config::{Config, Globals, MasterConfig, MasterEntry};
use super::options::{self, ROWS, Rules, is_state};
use super::timers::Ms;
use super::{Core, StateLine, format_directive};

/// The key `sentinel quorum NAME` stands for the settings in a `monitor` line: that the master is watched, and its quorum.
fn settings<'a>(globals: &Globals, masters: impl Iterator<Item = &'a MasterConfig>) -> Values {
    let quorum = |cfg: &MasterConfig| StateLine::of("quorum", Some(&cfg.name), &[cfg.quorum.to_string()]);
    let lines = masters.flat_map(|cfg| cfg.lines().into_iter().chain([quorum(cfg)])).chain(globals.lines());
    let password =
        |password: &String| ("requirepass".into(), vec![format_directive(&["requirepass", password])]);
    let mut values = Values::from_iter(globals.requirepass.as_ref().map(password));
    for line in lines.filter(|line| !line.only_if_present && !is_state(&line.key)) {
        values.entry(line.key).or_default().push(line.text);
    }
    values
}

impl Config {
    /// The settings that do not have their defaults.
    pub fn settings(&self) -> Values {
        settings(&self.globals, self.masters.iter().map(|master| &master.cfg))
    }
}

/// All that [`Core::settings`] follows from. It is much quicker to copy and to compare than their lines.
#[derive(Debug, PartialEq, Eq)]
pub struct RawSettings(Globals, Vec<MasterConfig>);

impl Core {
    /// Leaves the masters' settings out of the state's lines, for a state file that has no place for them.
    pub fn keep_settings_apart(&mut self) {
        self.persist.omits_settings = true;
    }

    /// A copy of the settings in force, to tell later whether they have changed.
    pub fn raw_settings(&self) -> RawSettings {
        RawSettings(self.globals.clone(), self.masters.iter().map(|master| master.cfg.clone()).collect())
    }

    /// The settings in force that do not have their defaults.
    pub fn settings(&self) -> Values {
        settings(&self.globals, self.masters.iter().map(|master| &master.cfg))
    }

    /// Takes the settings of `config`, and begins to watch its new masters. Returns why some could not be taken.
    ///
    /// A master that `config` lacks stays until a restart: a mistyped name would end its failovers on all Sentinels at
    /// once.
    pub fn reconfigure(&mut self, config: Config, now: Ms) -> Vec<String> {
        self.note_time(now);
        self.globals.requirepass = config.globals.requirepass.clone();
        let (mut new, mut changed) = (self.globals.clone(), Vec::new());
        for (row, field) in options::globals() {
            let value = (field.get)(&config.globals);
            changed.extend((value != (field.get)(&new)).then_some(row));
            (field.set)(&mut new, &value);
        }
        let mut errors = Vec::from_iter(self.set_globals(new, &changed, now).err());
        for entry in config.masters {
            match self.index_by_name(&entry.cfg.name) {
                Some(m) => errors.extend(self.reconfigure_master(m, entry.cfg, now).err()),
                // As with SENTINEL MONITOR, the current epoch counts as voted in.
                None => self.load_master(
                    MasterEntry { leader_epoch: entry.leader_epoch.max(self.epoch), ..entry },
                    now,
                ),
            }
        }
        self.save();
        self.finish(now);
        errors
    }

    fn reconfigure_master(&mut self, m: usize, new: MasterConfig, now: Ms) -> Result<(), String> {
        let master = &mut self.masters[m];
        let has_new_login = ROWS
            .iter()
            .any(|row| row.rules.has(Rules::LOGIN) && new.value_of(row) != master.cfg.value_of(row));
        let vips = Vec::from_iter(new.vips.iter().map(ToString::to_string)).join(" ");
        master.cfg = MasterConfig { vips: master.cfg.vips.clone(), ..new };
        master.due = now;
        if has_new_login {
            self.drop_node_links(m, now);
        }
        self.set_virtual_ips(m, &vips, now)
    }
}
