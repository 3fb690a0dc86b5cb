//! `redoubt-node cluster VERB`: creates, checks, fixes and reshapes a cluster from outside, as a client of its nodes.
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
mod link;
mod members;
mod note;
mod rebalance;
mod replicas;
mod reshard;
mod restore;
mod shares;
mod simulate;
mod strays;
mod survey;
mod terminal;
mod tls;
mod transfer;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use args::{Cli, Verb};
use link::{Address, Link, Login};
use redoubt_net::tls::Certificates;
use terminal::Terminal;

/// The initial and the maximum delay between two polls while waiting for something.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);
/// A backup of the largest cluster has two connections and a file for each master.
const OPEN_FILES: u64 = 1 << 16;

/// An error is the text that the user reads: what went wrong, where, and what to do.
type Result<T = ()> = std::result::Result<T, String>;

/// Runs a verb, if the command line (the program's name first) asks for one.
pub fn run(args: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let Cli { common, verb, tls } = args::parse(args.collect())?.unwrap_or_else(|error| error.exit());
    redoubt_net::open_files::raise_to(OPEN_FILES);
    let mut admin = Admin {
        out: Terminal::new(&common),
        login: Login::default(),
        tls: None,
        timeout: Duration::from_millis(common.timeout_ms),
        dry_run: common.dry_run,
    };
    let result = tls.load().and_then(|tls| {
        admin.tls = tls;
        admin.login = admin.out.login(common.user, common.pass, common.askpass)?;
        admin.carry_out(verb)
    });
    Some(admin.out.finish(result))
}

/// The state that all verbs share.
struct Admin {
    out: Terminal,
    login: Login,
    /// The certificates, with `--tls`.
    tls: Option<Certificates>,
    /// The timeout for a reply, and for anything else that makes no progress.
    timeout: Duration,
    dry_run: bool,
}

impl Admin {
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

    fn connect(&self, address: &Address) -> Result<Link> {
        Link::open(address, &self.login, self.tls.as_ref(), self.timeout)
    }

    /// Whether this is a dry run, which ends before the verb's first change. If so, tells the user.
    fn stops_here(&self) -> bool {
        if self.dry_run {
            self.out.say("*** Dry run: nothing was changed.");
        }
        self.dry_run
    }

    /// Waits until `obstacle` returns `None`. Gives up when the same obstacle has lasted for the timeout, or after ten
    /// timeouts in total.
    fn wait(&self, obstacle: impl FnMut() -> Result<Option<String>>) -> Result {
        self.wait_at_most(self.timeout * 10, obstacle)
    }

    /// Waits for work whose duration depends on the data. `obstacle` reports its progress, and the wait times out only
    /// if that stalls.
    fn wait_for_work(&self, obstacle: impl FnMut() -> Result<Option<String>>) -> Result {
        self.wait_at_most(Duration::MAX, obstacle)
    }

    fn wait_at_most(&self, limit: Duration, mut obstacle: impl FnMut() -> Result<Option<String>>) -> Result {
        let start = Instant::now();
        let (mut last, mut since, mut pause) = (String::new(), start, FIRST_PAUSE);
        while let Some(what) = obstacle()? {
            if what != last {
                (last, since) = (what, Instant::now());
            }
            if since.elapsed() > self.timeout || start.elapsed() > limit {
                return Err(format!("Gave up after {:.0?} (--cluster-timeout): {last}", start.elapsed()));
            }
            std::thread::sleep(pause);
            pause = (pause * 5 / 4).min(LONGEST_PAUSE);
        }
        Ok(())
    }
}
