//! A driver's process, and its output.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_harness::error::Result;
use redoubt_harness::process::Process;
use serde::{Deserialize, Serialize};

use super::account::Account;

/// The interval between reads of the drivers' output. Drivers record their own times, so it affects no figure.
const READ_INTERVAL: Duration = Duration::from_millis(200);

/// One driver with one kind of settings.
#[derive(Clone, Serialize, Deserialize)]
pub struct Launch {
    /// The library and the mode, for messages.
    pub title: String,
    pub key: String,
    pub log: String,
    pub program: PathBuf,
    /// All arguments but the addresses.
    pub args: Vec<String>,
}

/// A running driver.
pub struct Application {
    pub launch: Launch,
    pub process: Process,
    log: PathBuf,
}

impl Application {
    /// Starts a driver in `dir`, which also gets its log.
    pub fn start(launch: Launch, seeds: &[SocketAddr], dir: &Path) -> Result<Application> {
        let args = Vec::from_iter(launch.args.iter().cloned().chain(seeds.iter().map(SocketAddr::to_string)));
        let log = dir.join(&launch.log);
        let process = Process::spawn(&launch.program, &args, None, dir, &log)?;
        Ok(Application { launch, process, log })
    }

    pub fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    pub fn account(&self) -> Account {
        Account::read(&self.output())
    }
}

/// Waits, for `limit` at most, until each application has either written after `moment_s` or exited.
pub async fn until_all_work(applications: &mut [Application], moment_s: f64, limit: Duration) {
    let deadline = tokio::time::Instant::now() + limit;
    for application in applications {
        while !application.account().works_after(moment_s)
            && matches!(application.process.exit_status(), Ok(None))
            && tokio::time::Instant::now() < deadline
        {
            tokio::time::sleep(READ_INTERVAL).await;
        }
    }
}
