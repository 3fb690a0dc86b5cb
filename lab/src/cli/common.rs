//! The arguments that several verbs share.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::{Args, ValueEnum};
use redoubt_lab::bench::{self, Contestant, peers};
use redoubt_lab::binaries::Binaries;
use redoubt_lab::deployment::Shape;
use redoubt_lab::traffic::{Pace, Profile};
use redoubt_lab::{LabError, Result, cluster};

#[derive(Args, Debug)]
pub struct DeploymentArgs {
    /// Program of the data nodes [default: redoubt-node beside this program, or $REDOUBT_NODE_BIN]
    #[arg(long, value_name = "PROGRAM")]
    pub node_bin: Option<PathBuf>,
    /// Program of the Sentinels [default: redoubt-sentinel beside this program, or $REDOUBT_SENTINEL_BIN]
    #[arg(long, value_name = "PROGRAM")]
    pub sentinel_bin: Option<PathBuf>,
    /// After how long without a valid answer a master counts as down; in a cluster, cluster-node-timeout
    #[arg(long, visible_alias = "node-timeout-ms", value_name = "MS", default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub down_after_ms: u64,
    /// Keep the servers' directories, with configuration and logs
    #[arg(long)]
    pub keep: bool,
}

impl DeploymentArgs {
    pub fn binaries(&self) -> Result<Binaries> {
        Binaries::locate_and_build(self.node_bin.clone(), self.sentinel_bin.clone())
    }

    pub fn cluster_node(&self) -> Result<PathBuf> {
        Mode::Cluster.refuses(&[("--sentinel-bin", self.sentinel_bin.is_some())])?;
        Ok(self.binaries()?.node)
    }

    pub fn cluster_shape(&self, masters: usize, replicas: usize) -> Result<cluster::Shape> {
        let shape = cluster::Shape::of(&self.cluster_node()?, masters, replicas);
        Ok(cluster::Shape { node_timeout_ms: self.down_after_ms, ..shape })
    }

    pub fn shape(&self) -> Result<Shape> {
        Ok(Shape { down_after_ms: self.down_after_ms, ..Shape::usual(self.binaries()?) })
    }
}

#[derive(Args, Debug)]
pub struct LoadArgs {
    /// Connections that write; 3 by default in cluster mode
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = count(1..=1000), default_value_if("mode", "cluster", "3"))]
    pub writers: usize,
    /// Pause between the writes of one connection; 0: as fast as they are acknowledged
    #[arg(long, value_name = "MS", default_value_t = 1)]
    pub pace_ms: u64,
}

impl LoadArgs {
    /// The load that these flags describe, as a profile with a fixed rate for a cluster.
    pub fn profile(&self) -> Result<Profile> {
        match (self.writers as u64 * 1_000).checked_div(self.pace_ms) {
            Some(rate @ 10..=100_000) => Ok(Profile { rate, closed_loop: None, ..self.pace().profile() }),
            _ => Err(LabError::Other("a cluster's load has a fixed rate: choose --writers and --pace-ms for 10 to 100000 writes a second".into())),
        }
    }

    pub fn pace(&self) -> Pace {
        Pace { writers: self.writers, interval: Duration::from_millis(self.pace_ms) }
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

#[derive(ValueEnum, Debug, Clone, Copy)]
pub enum Mode {
    /// Sentinels supervise a master and its replicas
    Sentinel,
    /// Several masters share the slots and supervise each other
    Cluster,
}

impl Mode {
    /// Fails if one of the other mode's options was given.
    pub fn refuses(self, options: &[(&str, bool)]) -> Result<()> {
        let other = match self {
            Mode::Sentinel => "cluster",
            Mode::Cluster => "sentinel",
        };
        match options.iter().find(|(_, given)| *given) {
            Some((option, _)) => Err(LabError::Other(format!("{option} needs --mode {other}"))),
            None => Ok(()),
        }
    }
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

/// Reads a number within a range.
pub fn count(range: RangeInclusive<u64>) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(range)
}

pub fn save(path: Option<PathBuf>, results: &impl serde::Serialize) -> Result<()> {
    path.map_or(Ok(()), |path| bench::write_json(&path, results))
}
