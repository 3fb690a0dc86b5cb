//! `kubernetes`: the programs of the Helm chart in `packaging/helm/redoubt`.
//!
//! Except in a cache, no failover depends on them: the companion in each pod follows what the members have decided.
//! The hooks run during `helm install`, `upgrade` and `rollback`.

mod api;
mod cache;
mod companion;
mod files;
mod founding;
mod hooks;
mod idle;
mod layout;
mod roles;
mod rollback;
mod rollout;
mod room;
mod shards;
mod transport;
mod volumes;
mod zone;

use redoubt_admin::Result;
use redoubt_admin::options::{Options, Target};
use redoubt_admin::terminal::printable;

use crate::ctl::Ctl;

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Reload a pod's members when their files change, label the master's pod, create a cluster, and bring an emptied node back
    Companion(companion::Arguments),
    /// Before a pod's node starts, write its zone from a label of its machine
    Zone(zone::Arguments),
    /// Before an upgrade, take masters and slots off the pods that will go
    Prepare {
        #[command(flatten)]
        hook: hooks::Hook,
        /// The values that cannot change, as the StatefulSets have them in an annotation
        #[arg(long, value_name = "VALUES")]
        fixed: String,
        #[command(flatten)]
        memory: room::Memory,
    },
    /// Last before an upgrade, delete the StatefulSets whose volumes change their size, and leave their pods running
    MakeWay {
        #[command(flatten)]
        hook: hooks::Hook,
        /// The values as for `prepare`, which include that size
        #[arg(long, value_name = "VALUES")]
        fixed: String,
    },
    /// After an installation or upgrade, join new pods, replace outdated ones, and share the slots
    Settle(hooks::Hook),
    /// Before a rollback, fail if it would bring back former passwords or a former certificate
    CheckRollback(rollback::Revision),
}

pub fn run(options: &Options, verb: &Verb) -> Result {
    if options.dry_run {
        return Err("This command has no plan to show. Use `helm upgrade --dry-run`.".into());
    }
    // All text then goes to standard error, and has no line for each slot.
    let options = &Options { json: true, ..options.clone() };
    match verb {
        Verb::Companion(args) => companion::run(options, args),
        Verb::Zone(args) => zone::run(args),
        Verb::Prepare { hook, fixed, memory } => hooks::prepare(options, hook, fixed, memory),
        Verb::MakeWay { hook, fixed } => hooks::make_way(hook, fixed),
        Verb::Settle(hook) => hooks::settle(options, hook),
        Verb::CheckRollback(revision) => rollback::check(revision),
    }
}

/// Reads `redoubtctl.conf` anew, since members, passwords and certificates change while these verbs run.
fn enter(options: &Options) -> Result<Ctl> {
    let mut ctl = Ctl::new(options.clone());
    ctl.at(&Target::default())?;
    Ok(ctl)
}

/// The log of a loop, which does not repeat its last line.
#[derive(Default)]
struct Log(String);

impl Log {
    /// Returns whether the line is new.
    fn say(&mut self, line: impl std::fmt::Display) -> bool {
        let line = printable(&line.to_string().replace('\n', " "));
        let is_new = line != self.0;
        if is_new {
            eprintln!("{} {line}", jiff::Timestamp::now().strftime("%F %T%.3f"));
            self.0 = line;
        }
        is_new
    }
}
