//! The arguments that several verbs share.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, RangedU64ValueParser};
use redoubt_harness::binaries::Binaries;
pub use redoubt_harness::cli::args::{DeploymentArgs, InitArgs, LoadArgs, count, one_of};
use redoubt_harness::compare::System;
pub use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::json::write_json;
use redoubt_harness::peers::{self, Contestant};
use redoubt_harness::{LabError, Result};

use super::compare::demand_distinct_names;
use crate::bench::clients::libraries::{LIBRARIES, Library};

#[derive(Args, Debug)]
pub struct SystemsArgs {
    /// Add the peers that are installed: Debian's Redis, and those of tests/peers
    #[arg(long)]
    peers: bool,
    /// Measure another system too: a folder with redis-server, valkey-server or redoubt-node, or the program; repeat it
    #[arg(long, value_name = "NAME=DIR")]
    also: Vec<System>,
    /// A further option for `redoubtctl init`, e.g. --no-tls; repeat it
    #[arg(long, value_name = "OPTION", allow_hyphen_values = true)]
    init_option: Vec<String>,
}

impl SystemsArgs {
    /// The deployment of `redoubtctl init`, and the systems that run it, with Redoubt first.
    pub fn with_init(self, deployment: &DeploymentArgs, mode: Mode) -> Result<(Scenario, Vec<System>)> {
        let mut scenario = deployment.scenario(mode, None);
        deployment.use_init(&mut scenario, &self.init_option)?;
        let mut systems = vec![deployment.system(mode)?];
        systems.extend(self.also);
        if self.peers {
            systems.extend(peer_systems()?);
        }
        demand_distinct_names(&systems)?;
        Ok((scenario, systems))
    }
}

#[derive(Args, Debug)]
pub struct KeysArgs {
    /// Keys with values of 100 bytes that the deployment gets first
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=100_000_000))]
    keys: u64,
}

impl KeysArgs {
    pub fn apply(&self, scenario: &mut Scenario) {
        scenario.dataset.keys = self.keys;
        scenario.recovery_ms += self.keys / 50;
    }
}

#[derive(Args, Debug)]
pub struct LibrariesArgs {
    /// Only these libraries, separated by commas [default: all that are installed]
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = PossibleValuesParser::new(LIBRARIES.iter().map(|library| library.name)))]
    library: Vec<String>,
}

impl LibrariesArgs {
    pub fn chosen(&self) -> Vec<&'static Library> {
        let is_chosen = |name| self.library.is_empty() || self.library.iter().any(|chosen| chosen == name);
        LIBRARIES.iter().filter(|library| is_chosen(library.name)).collect()
    }
}

#[derive(Args, Debug)]
pub struct RepeatArgs {
    /// Rounds for each fault
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    pub rounds: usize,
    /// Write every round's figures there
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct ServersArgs {
    /// A server under the name for the report; repeat it. The first is compared with the best of the others
    /// [default: redoubt=PATH of redoubt-node]
    #[arg(long, value_name = "NAME=PATH")]
    pub server: Vec<Contestant>,
    /// Add the peers that are installed: Debian's Redis, and those of tests/peers
    #[arg(long)]
    pub peers: bool,
    /// Write all figures there
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Keep the servers' directories, with their logs
    #[arg(long)]
    pub keep: bool,
}

impl ServersArgs {
    pub fn contestants(&self) -> Result<Vec<Contestant>> {
        let mut all = self.server.clone();
        if all.is_empty() {
            let program = Binaries::locate_and_build(None, None)?.node;
            all.push(Contestant { name: "redoubt".into(), program });
        }
        if self.peers {
            all.extend(installed_peers());
        }
        for (index, one) in all.iter().enumerate() {
            if all[..index].iter().any(|other| other.name == one.name) {
                return Err(LabError::Other(format!(
                    "two servers are named {}: give each its own name",
                    one.name
                )));
            }
        }
        Ok(all)
    }
}

/// The peer servers that are installed. Prints a hint on stderr if some are missing.
pub fn installed_peers() -> Vec<Contestant> {
    let installed = peers::installed();
    if installed.len() < 3 {
        eprintln!("not all peers are installed: {}", peers::HINT);
    }
    installed
}

/// The installed peers as systems for `compare`'s rounds.
pub fn peer_systems() -> Result<Vec<System>> {
    installed_peers().into_iter().map(|peer| System::peer(&peer.name, peer.program)).collect()
}

pub fn save(path: Option<PathBuf>, results: &impl serde::Serialize) -> Result<()> {
    path.map_or(Ok(()), |path| write_json(&path, results))
}
