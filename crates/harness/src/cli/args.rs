//! The arguments that describe a deployment and its load.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, RangedU64ValueParser, TypedValueParser};
use clap::{Args, ValueEnum};

use crate::binaries::{Binaries, ctl_built};
use crate::compare::System;
use crate::compare::results::Mode;
use crate::compare::scenario::{Clients, INIT_DOWN_AFTER_MS, Load, Scenario};
use crate::deployment::Shape;
use crate::fault::Fault;
use crate::traffic::Kind;
use crate::{LabError, Result, cluster};

#[derive(Args, Debug)]
pub struct DeploymentArgs {
    /// Program of the data nodes [default: redoubt-node beside this program, or $REDOUBT_NODE_BIN]
    #[arg(long, value_name = "PROGRAM")]
    pub node_bin: Option<PathBuf>,
    /// Program of the Sentinels [default: redoubt-sentinel beside this program, or $REDOUBT_SENTINEL_BIN]
    #[arg(long, value_name = "PROGRAM")]
    pub sentinel_bin: Option<PathBuf>,
    /// After how long without a valid answer a master counts as down; in a cluster, cluster-node-timeout [default: 1000;
    /// with the files of `redoubtctl init`, 3000]
    #[arg(long, visible_alias = "node-timeout-ms", value_name = "MS", value_parser = clap::value_parser!(u64).range(1..))]
    down_after_ms: Option<u64>,
    /// Keep the servers' directories, with configuration and logs
    #[arg(long)]
    pub keep: bool,
}

impl DeploymentArgs {
    pub fn down_after_ms(&self) -> u64 {
        self.down_after_ms.unwrap_or(Scenario::default().down_after_ms)
    }

    /// The programs, under the name of the node's.
    pub fn system(&self, mode: Mode) -> Result<System> {
        mode.refuses(&[("--sentinel-bin", mode == Mode::Cluster && self.sentinel_bin.is_some())])?;
        let binaries = self.binaries()?;
        let name = binaries.node.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // A cluster needs no Sentinel's program.
        if mode == Mode::Cluster { System::peer(&name, binaries.node) } else { System::of(&name, binaries) }
    }

    /// The usual deployment of a mode, with `replicas` for each master if that is given.
    pub fn scenario(&self, mode: Mode, replicas: Option<usize>) -> Scenario {
        let mut scenario =
            Scenario { modes: vec![mode], down_after_ms: self.down_after_ms(), ..Scenario::default() };
        if let Some(replicas) = replicas {
            (scenario.sentinel.replicas, scenario.cluster.replicas) = (replicas, replicas);
        }
        scenario
    }

    /// Gives a scenario the files of `redoubtctl init`.
    pub fn use_init(&self, scenario: &mut Scenario, options: &[String]) -> Result<()> {
        scenario.down_after_ms = self.down_after_ms.unwrap_or(INIT_DOWN_AFTER_MS);
        scenario.use_init(options)?;
        ctl_built(None).map(drop)
    }

    pub fn binaries(&self) -> Result<Binaries> {
        Binaries::locate_and_build(self.node_bin.clone(), self.sentinel_bin.clone())
    }

    pub fn cluster_node(&self) -> Result<PathBuf> {
        Mode::Cluster.refuses(&[("--sentinel-bin", self.sentinel_bin.is_some())])?;
        Ok(self.binaries()?.node)
    }

    pub fn cluster_shape(&self, masters: usize, replicas: usize) -> Result<cluster::Shape> {
        let shape = cluster::Shape::of(&self.cluster_node()?, masters, replicas);
        Ok(cluster::Shape { node_timeout_ms: self.down_after_ms(), ..shape })
    }

    pub fn shape(&self) -> Result<Shape> {
        Ok(Shape { down_after_ms: self.down_after_ms(), ..Shape::usual(self.binaries()?) })
    }
}

#[derive(Args, Debug)]
pub struct InitArgs {
    /// Run the files that `redoubtctl init` writes, with TLS, passwords, the in-sync set and append-only files
    #[arg(long)]
    pub init: bool,
    /// A further option for `redoubtctl init`, e.g. '--appendfsync always'; repeat it
    #[arg(long, value_name = "OPTION", requires = "init", allow_hyphen_values = true)]
    pub init_option: Vec<String>,
}

impl InitArgs {
    pub fn apply(&self, deployment: &DeploymentArgs, scenario: &mut Scenario) -> Result<()> {
        if self.init { deployment.use_init(scenario, &self.init_option) } else { Ok(()) }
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
    /// Gives a scenario the load that these flags describe. In a cluster it has a fixed rate, so that a writer that waits
    /// for one shard does not rest for the others.
    pub fn apply(&self, scenario: &mut Scenario) -> Result<()> {
        let writers = |kind| vec![Clients { kind, count: self.writers, cut_off: false }];
        (scenario.sentinel.clients, scenario.cluster.clients) =
            (writers(Kind::Sentinel), writers(Kind::Cluster));
        let load = Load { rate: 1_000, read_percent: 0, keys: 1_000, ..Load::default() };
        scenario.load = match (scenario.modes[0], (self.writers as u64 * 1_000).checked_div(self.pace_ms)) {
            (Mode::Sentinel, _) => Load { pace_ms: Some(self.pace_ms), ..load },
            (Mode::Cluster, Some(rate @ 10..=100_000)) => Load { rate, ..load },
            (Mode::Cluster, _) => return Err(LabError::Other("a cluster's load has a fixed rate: choose --writers and --pace-ms for 10 to 100000 writes a second".into())),
        };
        Ok(())
    }
}

/// Reads the name of one of the faults that a verb offers.
pub fn one_of(offered: &'static [Fault]) -> impl TypedValueParser<Value = Fault> {
    PossibleValuesParser::new(offered.iter().filter_map(Fault::to_possible_value))
        .try_map(|name| Fault::from_str(&name, false))
}

/// Reads a number within a range.
pub fn count(range: RangeInclusive<u64>) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(range)
}
