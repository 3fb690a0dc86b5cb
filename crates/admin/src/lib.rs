//! Inspects a deployment and changes it from outside, as a blocking client of its members.
//!
//! Its folders are the lower floors of `redoubtctl`, and each uses only those before it: [`link`] talks to one member,
//! [`deployment`] surveys and judges all, and [`transfer`] reads and sends data. The files beside them serve all floors,
//! which reach members and the user through [`Admin`].

pub mod access;
pub mod deployment;
mod error;
pub mod groups;
pub mod interrupt;
pub mod link;
pub mod options;
pub mod pauses;
mod process_list;
pub mod span;
mod tenure;
pub mod terminal;
pub mod transfer;

use std::io::Write;
use std::time::{Duration, Instant};

use access::Access;
use deployment::survey::Entry;
pub use error::{Error, Kind, Result};
use link::Link;
use link::dialer::Dialer;
use options::Options;
use pauses::Pauses;
use terminal::Terminal;

/// The pauses between two polls while waiting for something.
const POLLS: Pauses = Pauses::growing(2, 100, 25);
/// The number of open files needed: a backup of the largest cluster has two connections and a file for each master.
pub const OPEN_FILES: u64 = 1 << 16;

/// The state that all verbs share. It dereferences to the [`Dialer`], which opens links.
pub struct Admin {
    /// The terminal for output and prompts.
    pub out: Terminal,
    /// The way to the members.
    pub dialer: Dialer,
    /// With `--dry-run` a verb shows its plan and changes nothing.
    pub dry_run: bool,
    /// The members to ask for the others.
    pub entry: Entry,
}

impl std::ops::Deref for Admin {
    type Target = Dialer;

    fn deref(&self) -> &Dialer {
        &self.dialer
    }
}

impl Admin {
    /// The state of a verb with these options, which has no login and knows no member yet.
    pub fn new(options: &Options) -> Admin {
        if let Err(why) = process_list::hide_secrets(options.pass.as_deref())
            && why.kind() != std::io::ErrorKind::NotFound
        {
            let _ = writeln!(
                std::io::stderr(),
                "Warning: a password stays in the process list: {why}. Use --config."
            );
        }
        if options.has_typed_password() && !options.no_auth_warning {
            let warning = "Warning: other users can see a password on the command line while the program starts. Use \
                           REDISCLI_AUTH or --askpass.";
            let _ = writeln!(std::io::stderr(), "{warning}");
        }
        Admin {
            out: Terminal::new(options.json, options.yes, options.verbose),
            dialer: Dialer { timeout: Duration::from_millis(options.timeout_ms), ..Dialer::default() },
            dry_run: options.dry_run,
            entry: Entry { silence: Duration::from_millis(options.probe_timeout_ms), ..Entry::default() },
        }
    }

    /// Takes the addresses, logins and certificates of a deployment. With `ask`, the user types the password.
    pub fn enter(&mut self, access: Access, ask: bool) -> Result {
        self.dialer = Dialer::new(&access, &self.out, ask, self.timeout)?;
        self.entry.addresses = access.addresses;
        self.entry.master_name = access.master_name;
        Ok(())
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

    /// Waits until the node at `link` has a copy of its master, or is a master itself.
    pub fn until_copied(&self, link: &Link) -> Result {
        let (address, bar) = (&link.address, self.out.progress(1, "copy"));
        self.wait_for_work(|| {
            let info = link.info("INFO")?;
            let progress = format!(
                "{} bytes received, {} loaded",
                info.master_sync_read_bytes, info.loading_loaded_bytes
            );
            bar.set_message(progress.clone());
            let waits = !info.is_master() && !info.is_linked();
            Ok(waits.then(|| format!("{address} has no copy of its master yet ({progress}). See its log.")))
        })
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
