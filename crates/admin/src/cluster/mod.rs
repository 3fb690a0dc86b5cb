//! `redoubtctl cluster VERB`, which is `redoubt-node cluster VERB` too: creates, checks, fixes and reshapes a cluster from outside, as a client of its nodes.
//!
//! The verbs have the flags, questions and lines of `redis-cli --cluster`, because guides and scripts rely on them. They work on nodes
//! of Redis and Valkey too. Every verb has the same three steps:
//!
//! 1. Ask each node what it is and what it knows (`survey`).
//! 2. Make a plan, without I/O (`shares` for slots, `hosts` for machines). `--dry-run` ends here.
//! 3. Send what is still missing from the plan, and wait until all nodes agree.
//!
//! Step 3 starts from what the nodes say, so a verb that was killed can be run again.

pub(crate) mod args;
mod atomic;
mod backup;
mod by_keys;
mod check;
mod create;
mod everywhere;
mod fix;
mod functions;
mod hosts;
mod import;
mod members;
mod note;
mod rebalance;
mod reshard;
mod restore;
mod shares;
mod simulate;
mod strays;
mod survey;
mod transfer;
mod verdict;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use args::Cli;
pub use args::{AFTER_HELP, Verb, flag_each_weight};

use crate::access::Access;
use crate::deployment::lease::Lease;
use crate::deployment::survey::Entry;
use crate::options::{Options, exit_with};
use crate::{Admin, OPEN_FILES, Result};

/// The words with which `REDISCLI_CLUSTER_YES` does not answer questions.
const FALSE_WORDS: [&str; 7] = ["", "0", "n", "no", "f", "false", "off"];

/// Runs a verb, if the node's command line (the program's name first) asks for one. The node reads a file of
/// `redoubtctl` only if it is named.
pub fn run(args: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let Cli { verb, options } = args::parse(args.collect())?.unwrap_or_else(|error| exit_with(&error));
    redoubt_net::open_files::raise_to(OPEN_FILES);
    Some(run_verb(verb, options, |file| file.map_or_else(|| Ok(Access::default()), |_| Access::load(file))))
}

/// Runs a verb to its end. `load` reads the settings that apply where the options say nothing.
pub fn run_verb(
    verb: Verb,
    mut options: Options,
    load: impl FnOnce(Option<&Path>) -> Result<Access>,
) -> ExitCode {
    // redis-cli's variable must not answer the questions of other verbs, so the parser does not read it.
    let variable = std::env::var("REDISCLI_CLUSTER_YES").unwrap_or_default();
    options.yes |= !FALSE_WORDS.contains(&variable.to_lowercase().as_str());
    let mut admin = Admin::new(&options);
    admin.out.record("dry_run", options.dry_run);
    let result = load(options.config.as_deref())
        .and_then(|access| admin.enter(access.with_options(&options, None)?, options.askpass))
        .and_then(|()| lease_for(&admin, &verb))
        .and_then(|_lease| admin.cluster_verb(verb));
    admin.out.finish_like_redis_cli(result)
}

/// The cluster's lease, if the verb changes the cluster. A cluster that cannot be surveyed is left to the verb, which says why.
fn lease_for(admin: &Admin, verb: &Verb) -> Result<Option<Lease>> {
    let (name, entry) = match verb {
        _ if admin.dry_run => return Ok(None),
        Verb::Fix(args) => ("cluster fix", args.check.entry.address(admin)?),
        Verb::AddNode(args) => ("cluster add-node", args.entry.clone()),
        Verb::DelNode(args) => ("cluster del-node", args.entry.clone()),
        Verb::Reshard(args) => ("cluster reshard", args.entry.address(admin)?),
        Verb::Rebalance(args) => ("cluster rebalance", args.entry.address(admin)?),
        Verb::Import(args) => ("cluster import", args.entry.address(admin)?),
        Verb::Restore(args) => ("cluster restore", args.entry.clone()),
        Verb::SetTimeout(args) => ("cluster set-timeout", args.entry.clone()),
        // The nodes know no other yet, so the lease is on the one that any order of them leads to.
        Verb::Create(args) => match args.nodes.iter().min() {
            Some(first) => ("cluster create", first.clone()),
            None => return Ok(None),
        },
        Verb::Check(_) | Verb::Info(_) | Verb::Call(_) | Verb::Backup(_) | Verb::Simulate(_) => {
            return Ok(None);
        }
    };
    let entry = Entry { addresses: vec![entry], skips_users: true, ..admin.entry.clone() };
    crate::deployment::survey::survey(admin, &entry)
        .map_or(Ok(None), |deployment| admin.lease(&deployment, name))
}

impl Admin {
    /// Runs a verb with this login and terminal, by itself or as a step of another one.
    pub fn cluster_verb(&self, verb: Verb) -> Result {
        match verb {
            Verb::Create(args) => create::run(self, &args),
            Verb::Check(args) => check::run(self, &args),
            Verb::Info(entry) => check::info(self, &self.survey(&entry.address(self)?)?),
            Verb::Fix(args) => fix::run(self, &args),
            Verb::AddNode(args) => members::add(self, &args),
            Verb::DelNode(args) => members::delete(self, &args),
            Verb::Reshard(args) => reshard::run(self, &args),
            Verb::Rebalance(args) => rebalance::run(self, &args),
            Verb::Call(args) => everywhere::call(self, &args),
            Verb::SetTimeout(args) => everywhere::set_timeout(self, &args),
            Verb::Import(args) => import::run(self, &args),
            Verb::Backup(args) => backup::run(self, &args),
            Verb::Restore(args) => restore::run(self, &args),
            Verb::Simulate(args) => simulate::run(self, &args),
        }
    }
}
