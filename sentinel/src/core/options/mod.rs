//! The options of the `sentinel` directive, one row each.
//!
//! Reading a file, its error messages, writing the settings back, SENTINEL SET, SENTINEL CONFIG and the optional fields of
//! SENTINEL MASTER all follow from the rows, in their order. The values of the state are written by `persist.rs`.

#[cfg(test)]
mod manual;
mod readers;
mod syntax;

use std::ops::RangeInclusive;

pub(super) use readers::NO_MASTER;
use redoubt_wire::bits;
use redoubt_wire::directives::{Directive, meant};
use syntax::Syntax::*;
use syntax::Word;
pub use syntax::{Refused, Syntax};

use super::config::{Config, Globals, MasterConfig};
use super::timers::Timers;
use super::{StateLine, format_directive};

/// One option of the `sentinel` directive.
pub struct Row {
    /// The option's name.
    pub name: &'static str,
    /// Other names that Redis or Valkey have for it.
    aliases: &'static [&'static str],
    /// The arguments, as an error message shows them.
    form: &'static str,
    /// Where the option may be set, and where it is shown.
    pub rules: Rules,
    /// What the option stands for.
    pub kind: Kind,
}

bits! {
    /// The rules of an option, as a set.
    pub struct Rules(u8) {
        /// The Sentinel finds the value out by itself, or it ends by itself. All other options are settings.
        STATE = 0,
        /// A line that states the default stays in the file.
        KEEPS_LINE = 1,
        /// Only a file can set the option.
        FILE_ONLY = 2,
        /// Only a command has the option. A file has its value in another directive.
        COMMAND_ONLY = 3,
        /// SENTINEL MASTER ends with the option unless it has its default; SENTINEL CONFIG GET matches it with patterns.
        LISTED = 4,
        /// No event and no reply shows the value.
        HIDDEN = 5,
        /// The option is part of a login, so a change makes the links anew.
        LOGIN = 6,
    }
}

/// Takes the arguments of one line into the configuration.
type Reader = fn(&mut Config, &[&str]) -> Result<(), String>;

/// What an option stands for.
pub enum Kind {
    /// One value for the whole Sentinel.
    Global(Field<Globals>),
    /// One value for each master.
    OfMaster(Field<MasterConfig>),
    /// Any number of lines for each master: the number of arguments, the reader, and the values of each line.
    List(usize, Reader, fn(&MasterConfig) -> Vec<Vec<String>>),
    /// A part of the state: the number of arguments, and the reader.
    Remembered(RangeInclusive<usize>, Reader),
}

/// A field of `T` whose value is one word.
pub struct Field<T> {
    /// The words that are valid.
    pub syntax: Syntax,
    /// Shows the value.
    pub get: fn(&T) -> String,
    /// Takes a valid word.
    pub set: fn(&mut T, &str),
}

macro_rules! field {
    ($syntax:expr, $name:ident) => {
        Field { syntax: $syntax, get: |of| of.$name.show(), set: |of, word| of.$name = Word::read(word) }
    };
}

macro_rules! rows {
    ($($name:literal $(| $alias:literal)? $form:literal [$($rule:ident)*] $kind:expr;)+) => {{
        use Kind::*;
        &[$(Row { name: $name, aliases: &[$($alias)?], form: $form, rules: Rules::NONE$(.with(Rules::$rule))*, kind: $kind }),+]
    }};
}

/// Every option.
pub static ROWS: &[Row] = rows! {
    "deny-scripts-reconfig" "yes|no" [KEEPS_LINE FILE_ONLY] Global(Field {
        syntax: Flag,
        get: |globals| (!globals.allow_scripts_reconfig).show(),
        set: |globals, word| globals.allow_scripts_reconfig = !bool::read(word),
    });
    "resolve-hostnames" "yes|no" [KEEPS_LINE LISTED] Global(field!(Flag, resolve_hostnames));
    "announce-hostnames" "yes|no" [KEEPS_LINE LISTED] Global(field!(Flag, announce_hostnames));
    "strict-trust" "yes|no" [KEEPS_LINE] Global(field!(Flag, strict_trust));
    "announce-ip" "<ip>" [LISTED] Global(field!(Text, announce_ip));
    "announce-port" "<port>" [LISTED] Global(field!(Port, announce_port));
    "sentinel-user" "<user>" [LISTED LOGIN] Global(field!(Text, sentinel_user));
    "sentinel-pass" "<password>" [LISTED LOGIN] Global(field!(Text, sentinel_pass));
    "trust-secret" "<secret>" [HIDDEN] Global(field!(LongSecret, trust_secret));
    "password-only-user" "<user>" [] Global(field!(Text, password_only_user));
    "anonymous-user" "<user>" [] Global(field!(Text, anonymous_user));
    "loglevel" "<level>" [COMMAND_ONLY LISTED] Global(field!(LogLevel, loglevel));

    "quorum" "<master> <number>" [COMMAND_ONLY] OfMaster(field!(Count, quorum));
    "down-after-milliseconds" "<master> <milliseconds>" [KEEPS_LINE] OfMaster(field!(Timeout, down_after_ms));
    "failover-timeout" "<master> <milliseconds>" [KEEPS_LINE] OfMaster(field!(Timeout, failover_timeout_ms));
    "parallel-syncs" "<master> <number>" [KEEPS_LINE] OfMaster(field!(Count, parallel_syncs));
    "notification-script" "<master> <path>" [LISTED] OfMaster(field!(Script("Notification script"), notification_script));
    "client-reconfig-script" "<master> <path>" [LISTED] OfMaster(field!(Script("Client reconfiguration script"), client_reconfig_script));
    "auth-pass" "<master> <password>" [HIDDEN LOGIN] OfMaster(field!(Text, auth_pass));
    "auth-user" "<master> <user>" [LOGIN] OfMaster(field!(Text, auth_user));
    "master-reboot-down-after-period" | "primary-reboot-down-after-period" "<master> <milliseconds>" [] OfMaster(field!(OptionalTimeout, reboot_down_after_ms));
    "rename-command" "<master> <command> <its other name>" [] List(3, readers::rename, |cfg| {
        cfg.renames.iter().map(|(old, new)| vec![old.clone(), new.clone()]).collect()
    });
    "node" "<master> <host> <port>" [] List(3, readers::node, |cfg| {
        cfg.nodes.iter().map(|(host, port)| vec![host.clone(), port.to_string()]).collect()
    });
    "founders" "<master> <number>" [] OfMaster(field!(Count, founders));
    // Clients index into the reply of SENTINEL MASTER, so a new listed option goes after these.
    "down-on-refused" "<master> <milliseconds>" [KEEPS_LINE LISTED] OfMaster(field!(TimeoutOrAuto, down_on_refused_ms));
    "vip" "<master> <ip>" [LISTED] List(2, readers::vip, |cfg| cfg.vips.iter().map(|ip| vec![ip.to_string()]).collect());
    "failover-paused-until" "<master> <seconds since 1970>" [STATE LISTED] OfMaster(field!(Moment, failover_paused_until_secs));
    "recover-after-power-cut" "<master> yes|no" [KEEPS_LINE LISTED] OfMaster(field!(Flag, recover_after_power_cut));
    "promote-any-replica" "<master> yes|no" [LISTED] OfMaster(field!(Flag, promote_any_replica));
    "down-on-silent-host" "<master> <milliseconds>" [KEEPS_LINE LISTED] OfMaster(field!(Silence, down_on_silent_host_ms));

    "myid" "<id>" [STATE] Remembered(1..=1, readers::my_id);
    "current-epoch" "<epoch>" [STATE] Remembered(1..=1, readers::current_epoch);
    "monitor" "<master> <ip> <port> <quorum>" [STATE] Remembered(4..=4, readers::monitor);
    "config-epoch" "<master> <epoch>" [STATE] Remembered(2..=2, readers::config_epoch);
    "leader-epoch" "<master> <epoch>" [STATE] Remembered(2..=2, readers::leader_epoch);
    "insync-id" "<master> <id>" [STATE] Remembered(2..=2, readers::insync_id);
    "insync-record" "<master> <record>" [STATE] Remembered(2..=usize::MAX, readers::insync_record);
    "known-replica" | "known-slave" "<master> <ip> <port>" [STATE] Remembered(3..=3, readers::known_replica);
    "known-sentinel" "<master> <ip> <port> <id>" [STATE] Remembered(3..=4, readers::known_sentinel);
};

/// The row of an option, by any of its names and in any case.
pub fn row(name: &str) -> Option<&'static Row> {
    ROWS.iter().find(|row| row.names().any(|known| known.eq_ignore_ascii_case(name)))
}

/// The key of the [`StateLine`] that would replace a `sentinel` directive.
pub fn key_of(directive: &Directive) -> Option<String> {
    let word = |n: usize| directive.args.get(n).map(|word| String::from_utf8_lossy(word));
    let option = word(0)?;
    Some(match row(&option) {
        Some(row) if !row.is_of_master() => format!("sentinel {}", row.name),
        row => format!("sentinel {} {}", row.map_or(&*option, |row| row.name), word(1)?),
    })
}

/// Whether the [`StateLine`] with this key is a part of the state, and no setting.
pub fn is_state(key: &str) -> bool {
    let option = key.strip_prefix("sentinel ").and_then(|rest| rest.split(' ').next());
    option.and_then(row).is_some_and(|row| row.rules.has(Rules::STATE))
}

/// Takes one line of a file into the configuration.
pub(super) fn read(config: &mut Config, option: &str, args: &[&str]) -> Result<(), String> {
    let why = "Unrecognized sentinel configuration statement.";
    let Some(row) = row(option).filter(|row| row.has_lines()) else {
        let known = meant(option, ROWS.iter().filter(|row| row.has_lines()).flat_map(Row::names));
        return Err(known.map_or(why.into(), |known| format!("{why}\nDid you mean '{known}'?")));
    };
    let executable = config.executable;
    match (&row.kind, args) {
        (Kind::Global(field), [word]) => {
            field.syntax.check_line(option, word, executable).map(|()| (field.set)(&mut config.globals, word))
        }
        (Kind::OfMaster(field), [name, word]) => {
            let cfg = &mut readers::master(config, name)?.cfg;
            field.syntax.check_line(option, word, executable).map(|()| (field.set)(cfg, word))
        }
        (Kind::List(count, read, _), _) if args.len() == *count => read(config, args),
        (Kind::Remembered(counts, read), _) if counts.contains(&args.len()) => read(config, args),
        _ => Err(format!("{why}\nWrite 'sentinel {option} {}'.", row.form)),
    }
}

/// The options that have one value for the whole Sentinel.
pub(super) fn globals() -> impl Iterator<Item = (&'static Row, &'static Field<Globals>)> {
    ROWS.iter().filter_map(|row| if let Kind::Global(field) = &row.kind { Some((row, field)) } else { None })
}

impl Row {
    fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.aliases.iter().copied())
    }

    fn has_lines(&self) -> bool {
        !self.rules.has(Rules::COMMAND_ONLY)
    }

    /// Whether the option's first argument is a master's name.
    pub fn is_of_master(&self) -> bool {
        self.form.starts_with("<master>")
    }

    /// The option's line for one value, if a file needs it or keeps it.
    fn line<T>(&self, master: Option<&str>, field: &Field<T>, of: &T, defaults: &T) -> Option<StateLine> {
        let value = (field.get)(of);
        let only_if_present = value == (field.get)(defaults);
        let is_written = self.has_lines() && (!only_if_present || self.rules.has(Rules::KEEPS_LINE));
        is_written.then(|| StateLine { only_if_present, ..StateLine::of(self.name, master, &[&value]) })
    }
}

impl Globals {
    /// The lines of these settings.
    pub fn lines(&self) -> Vec<StateLine> {
        let defaults = Globals::default();
        let loglevel = StateLine {
            key: "loglevel".into(),
            text: format_directive(&["loglevel", &self.loglevel]),
            only_if_present: self.loglevel == "notice",
        };
        globals()
            .filter_map(|(row, field)| row.line(None, field, self, &defaults))
            .chain([loglevel])
            .collect()
    }
}

impl MasterConfig {
    /// The lines of these settings.
    pub fn lines(&self) -> Vec<StateLine> {
        let (master, defaults) = (Some(self.name.as_str()), MasterConfig::new("", 0, &Timers::default()));
        let mut lines = Vec::new();
        for row in ROWS {
            match &row.kind {
                Kind::OfMaster(field) => lines.extend(row.line(master, field, self, &defaults)),
                Kind::List(_, _, all) => {
                    lines.extend(all(self).iter().map(|values| StateLine::of(row.name, master, values)))
                }
                Kind::Global(_) | Kind::Remembered(..) => {}
            }
        }
        lines
    }

    /// The optional fields with which SENTINEL MASTER ends. If the master `has_set`, the options that a set turns on are listed
    /// unless they are off.
    pub(super) fn listed(&self, has_set: bool) -> impl Iterator<Item = (&'static str, String)> {
        let (mut shown, mut unlisted) = (self.clone(), MasterConfig::new("", 0, &Timers::default()));
        if has_set {
            shown.down_on_refused_ms.get_or_insert(redoubt_insync::DOWN_ON_REFUSED_MS);
            (unlisted.down_on_refused_ms, unlisted.down_on_silent_host_ms) = (Some(0), 0);
            unlisted.recover_after_power_cut = false;
        }
        ROWS.iter().filter(|row| row.rules.has(Rules::LISTED)).filter_map(move |row| {
            let value = shown.value_of(row);
            (value != unlisted.value_of(row)).then_some((row.name, value))
        })
    }

    /// The value of a setting as one text; empty for an option of another kind.
    pub(super) fn value_of(&self, row: &Row) -> String {
        match &row.kind {
            Kind::OfMaster(field) => (field.get)(self),
            Kind::List(_, _, all) => all(self).concat().join(" "),
            Kind::Global(_) | Kind::Remembered(..) => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_that_a_file_sets_is_written_back() {
        for row in ROWS.iter().filter(|row| row.has_lines()) {
            let (syntax, master) = match &row.kind {
                Kind::Global(field) => (field.syntax, None),
                Kind::OfMaster(field) => (field.syntax, Some("m")),
                Kind::List(..) | Kind::Remembered(..) => continue,
            };
            assert_eq!(row.is_of_master(), master.is_some(), "{}", row.name);
            let value = match syntax {
                Flag => "yes".into(),
                LongSecret => "x".repeat(32),
                Silence => "300".into(),
                _ => "77".into(),
            };
            let mut config = Config::new(|_| true);
            read(&mut config, "monitor", &["m", "10.0.0.1", "1", "2"]).unwrap();
            read(&mut config, row.name, &Vec::from_iter(master.into_iter().chain([&*value]))).unwrap();
            let lines = [config.globals.lines(), config.masters[0].cfg.lines()].concat();
            let wanted = StateLine::of(row.name, master, &[value]).text;
            assert!(lines.iter().any(|line| line.text == wanted), "{wanted} in {lines:?}");
        }
    }
}
