//! Inspects a deployment and changes it from outside, as a blocking client of its members.
//!
//! Its folders are the lower floors of `redoubtctl`, and each uses only those before it: [`link`] talks to one member,
//! [`deployment`] surveys and judges all, [`transfer`] reads and sends data, and [`cluster`] has the verbs that the node
//! offers too. The files beside them serve all floors, which reach members and the user through [`Admin`].

pub mod access;
pub mod cluster;
pub mod deployment;
mod error;
pub mod interrupt;
pub mod link;
pub mod options;
pub mod pauses;
pub mod span;
mod tenure;
pub mod terminal;
pub mod transfer;

use std::time::{Duration, Instant};

use access::Access;
use deployment::survey::Entry;
pub use error::{Error, Kind, Result};
use link::{Address, Link, Login};
use options::Options;
use pauses::Pauses;
use redoubt_net::tls::Certificates;
use terminal::Terminal;

/// The pauses between two polls while waiting for something.
const POLLS: Pauses = Pauses::growing(2, 100, 25);
/// The number of open files needed: a backup of the largest cluster has two connections and a file for each master.
pub const OPEN_FILES: u64 = 1 << 16;

/// The state that all verbs share.
pub struct Admin {
    /// The terminal for output and prompts.
    pub out: Terminal,
    /// The credentials for nodes.
    pub login: Login,
    /// The credentials for Sentinels, if they differ from those for nodes.
    pub sentinel_login: Option<Login>,
    /// The TLS certificates, if `--tls` is given.
    pub tls: Option<Certificates>,
    /// The timeout for a reply, and for anything else that makes no progress.
    pub timeout: Duration,
    /// With `--dry-run` a verb shows its plan and changes nothing.
    pub dry_run: bool,
    /// The members to ask for the others.
    pub entry: Entry,
}

impl Admin {
    /// The state of a verb with these options, which has no login and knows no member yet.
    pub fn new(options: &Options) -> Admin {
        if !options.no_auth_warning {
            terminal::warn_of_visible_password(options.pass.as_deref());
        }
        Admin {
            out: Terminal::new(options.json, options.yes, options.verbose),
            login: Login::default(),
            sentinel_login: None,
            tls: None,
            timeout: Duration::from_millis(options.timeout_ms),
            dry_run: options.dry_run,
            entry: Entry { silence: Duration::from_millis(options.probe_timeout_ms), ..Entry::default() },
        }
    }

    /// Takes the addresses, logins and certificates of a deployment. With `ask`, the user types the password.
    pub fn enter(&mut self, access: Access, ask: bool) -> Result {
        self.tls = access.tls.load()?;
        self.login = self.out.login(access.login.user, access.login.password, ask)?;
        let Login { user, password } = access.sentinel_login;
        if user.is_some() || password.is_some() {
            self.sentinel_login = Some(self.out.login(user, password, false)?);
        }
        self.entry.addresses = access.addresses;
        self.entry.master_name = access.master_name;
        Ok(())
    }

    /// Surveys the deployment of the member at `address`.
    pub(crate) fn deployment_at(&self, address: &Address) -> Result<deployment::Deployment> {
        deployment::survey::survey(
            self,
            &Entry { addresses: vec![address.clone()], skips_users: true, ..self.entry.clone() },
        )
    }

    /// The credentials for Sentinels.
    pub fn login_on_sentinels(&self) -> &Login {
        self.sentinel_login.as_ref().unwrap_or(&self.login)
    }

    /// Connects to a Sentinel and logs in.
    pub fn connect_sentinel(&self, address: &Address) -> Result<Link> {
        Link::open_if_allowed(address, &[self.login_on_sentinels()], self.tls.as_ref(), self.timeout)
    }

    /// Connects to a node and logs in.
    pub fn connect(&self, address: &Address) -> Result<Link> {
        Link::open(address, &self.login, self.tls.as_ref(), self.timeout)
    }

    /// Whether this is a dry run, which ends before the verb's first change. If so, tells the user.
    pub fn stops_here(&self) -> bool {
        if self.dry_run {
            self.out.say("*** Dry run: nothing was changed.");
        }
        self.dry_run
    }

    /// Waits until `obstacle` returns `None`. Gives up when the same obstacle has lasted for the timeout, or after ten
    /// timeouts in total.
    pub fn wait(&self, obstacle: impl FnMut() -> Result<Option<String>>) -> Result {
        self.wait_at_most(self.timeout * 10, obstacle)
    }

    /// Waits for work whose duration depends on the data. `obstacle` reports its progress, and the wait times out only
    /// if that stalls.
    pub fn wait_for_work(&self, obstacle: impl FnMut() -> Result<Option<String>>) -> Result {
        self.wait_at_most(Duration::MAX, obstacle)
    }

    /// Like [`Admin::wait`], with `limit` for the whole wait.
    pub fn wait_at_most(
        &self,
        limit: Duration,
        mut obstacle: impl FnMut() -> Result<Option<String>>,
    ) -> Result {
        let start = Instant::now();
        let (mut last, mut since, mut pauses) = (String::new(), start, POLLS);
        while let Some(what) = obstacle()? {
            interrupt::check()?;
            if what != last {
                (last, since) = (what, Instant::now());
            }
            let waited = start.elapsed();
            if since.elapsed() > self.timeout || waited > limit {
                return Err(Error::passing(format!("Gave up after {waited:.0?} (--timeout): {last}")));
            }
            pauses.sleep();
        }
        Ok(())
    }
}
