//! `redoubtctl cluster VERB`: creates, checks, fixes and reshapes a cluster from outside, as a client of its nodes.
//!
//! The verbs have the flags, questions and lines of `redis-cli --cluster`, because guides and scripts rely on them. They work on nodes
//! of Redis and Valkey too. Every verb has the same three steps:
//!
//! 1. Ask each node what it is and what it knows (`survey`).
//! 2. Make a plan, without I/O (`shares` for slots, `hosts` for machines). `--dry-run` ends here.
//! 3. Send what is still missing from the plan, and wait until all nodes agree.
//!
//! Step 3 starts from what the nodes say, so a verb that was killed can be run again.

mod args;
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

use std::path::PathBuf;
use std::process::ExitCode;

pub use args::{AFTER_HELP, Verb, flag_each_weight};
use survey::Survey;

use redoubt_admin::access::Access;
use redoubt_admin::deployment::lease::Lease;
use redoubt_admin::deployment::survey::Entry;
use redoubt_admin::options::Options;
use redoubt_admin::{Admin, Result, groups};

/// The words with which `REDISCLI_CLUSTER_YES` does not answer questions.
const FALSE_WORDS: [&str; 7] = ["", "0", "n", "no", "f", "false", "off"];

/// Runs a verb of the command line to its end.
pub fn run(verb: Verb, mut options: Options) -> ExitCode {
    // redis-cli's variable must not answer the questions of other verbs, so the parser does not read it.
    let variable = std::env::var("REDISCLI_CLUSTER_YES").unwrap_or_default();
    options.yes |= !FALSE_WORDS.contains(&variable.to_lowercase().as_str());
    let mut admin = Admin::new(&options);
    admin.out.record("dry_run", options.dry_run);
    let result = file_of_cluster(&options)
        .and_then(|file| Access::load(file.as_deref()))
        .and_then(|access| admin.enter(access.with_options(&options, None)?, options.askpass))
        .and_then(|()| lease_for(&admin, &verb))
        .and_then(|_lease| verb.run(&admin));
    admin.out.finish_like_redis_cli(result)
}

/// The file with the logins. Among several groups it is that of the one that is named, or else of the only cluster.
fn file_of_cluster(options: &Options) -> Result<Option<PathBuf>> {
    let (config, mut all) = (options.config.as_deref(), groups::around(options.config.as_deref())?);
    if all.is_empty() {
        return groups::demand_only(config, options.group.as_deref()).map(|()| options.config.clone());
    }
    let name = options.group.as_deref().or(config.and_then(groups::owner_of));
    if name.is_none() && all.iter().any(|group| group.is_cluster) {
        all.retain(|group| group.is_cluster);
    }
    Ok(Some(groups::choose(&all, name, "with --group")?.file.clone()))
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
    redoubt_admin::deployment::survey::survey(admin, &entry)
        .map_or(Ok(None), |deployment| admin.lease(&deployment, name))
}

impl Verb {
    /// Runs the verb with this login and terminal, by itself or as a step of another one.
    pub fn run(self, admin: &Admin) -> Result {
        match self {
            Verb::Create(args) => create::run(admin, &args),
            Verb::Check(args) => check::run(admin, &args),
            Verb::Info(entry) => check::info(admin, &Survey::take(admin, &entry.address(admin)?)?),
            Verb::Fix(args) => fix::run(admin, &args),
            Verb::AddNode(args) => members::add(admin, &args),
            Verb::DelNode(args) => members::delete(admin, &args),
            Verb::Reshard(args) => reshard::run(admin, &args),
            Verb::Rebalance(args) => rebalance::run(admin, &args),
            Verb::Call(args) => everywhere::call(admin, &args),
            Verb::SetTimeout(args) => everywhere::set_timeout(admin, &args),
            Verb::Import(args) => import::run(admin, &args),
            Verb::Backup(args) => backup::run(admin, &args),
            Verb::Restore(args) => restore::run(admin, &args),
            Verb::Simulate(args) => simulate::run(admin, &args),
        }
    }
}
