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
pub(crate) mod atomic;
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
mod replicas;
mod reshard;
mod restore;
mod shares;
mod simulate;
mod strays;
pub(crate) mod survey;
mod transfer;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

pub use args::command;
use args::{Cli, Verb};

use crate::link::Login;
use crate::terminal::{Terminal, warn_of_visible_password};
use crate::tls::TlsFlags;
use crate::{Admin, OPEN_FILES, Result};

/// Runs a verb, if the command line (the program's name first) asks for one.
pub fn run(args: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    run_with(args, || Ok(Default::default()))
}

/// Like [`run`]. `defaults` has the login and the certificates for a command line that names none.
pub fn run_with(
    args: impl Iterator<Item = OsString>,
    defaults: impl FnOnce() -> Result<(Login, TlsFlags)>,
) -> Option<ExitCode> {
    let Cli { common, verb, tls } = args::parse(args.collect())?.unwrap_or_else(|error| error.exit());
    redoubt_net::open_files::raise_to(OPEN_FILES);
    if !common.no_auth_warning {
        warn_of_visible_password(common.pass.as_deref());
    }
    let mut admin = Admin {
        out: Terminal::new(common.json, common.yes, common.verbose),
        login: Login::default(),
        sentinel_login: None,
        tls: None,
        timeout: Duration::from_millis(common.timeout_ms),
        dry_run: common.dry_run,
    };
    admin.out.record("dry_run", common.dry_run);
    let result = defaults().and_then(|(login, files)| {
        admin.tls = tls.or(files).load()?;
        admin.login =
            admin.out.login(common.user.or(login.user), common.pass.or(login.password), common.askpass)?;
        admin.carry_out(verb)
    });
    Some(admin.out.finish_like_redis_cli(result))
}

impl Admin {
    /// Runs a verb as a step of another one, with this login and terminal. `words` are what follows `cluster`.
    pub fn cluster_verb(&self, words: &[impl AsRef<str>]) -> Result {
        let words = ["redoubtctl", "cluster"].into_iter().chain(words.iter().map(AsRef::as_ref));
        let parsed = args::parse(words.map(OsString::from).collect()).expect("the second word is `cluster`");
        self.carry_out(parsed.map_err(|error| error.to_string())?.verb)
    }

    fn carry_out(&self, verb: Verb) -> Result {
        match verb {
            Verb::Create(args) => create::run(self, &args),
            Verb::Check(args) => check::run(self, &args),
            Verb::Info(entry) => check::info(self, &self.survey(&entry.address()?)?),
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
