//! The command lines of `redoubt-lab up`, `status` and `down`.

use std::time::Duration;

use clap::Args;

use super::args::{DeploymentArgs, InitArgs, count};
use crate::compare::results::Mode;
use crate::compare::scenario::Clients;
use crate::scratch::Scratch;
use crate::traffic::Kind;
use crate::{LabError, Result, up};

#[derive(Args, Debug)]
pub struct UpArgs {
    /// The way of staying up
    #[arg(long, value_enum, default_value_t = Mode::Sentinel)]
    mode: Mode,
    /// Masters of the cluster [default: 3]
    #[arg(long, value_name = "N", value_parser = count(1..=1_000))]
    masters: Option<usize>,
    /// Replicas of each master [default: 2; in a cluster 1]
    #[arg(long, value_name = "N", value_parser = count(0..=100))]
    replicas: Option<usize>,
    /// Sentinels; a majority of them is the quorum [default: 3; with --init, one for each node]
    #[arg(long, value_name = "N", value_parser = count(1..=100))]
    sentinels: Option<usize>,
    /// A line for every node's configuration, e.g. 'target-sync-replicas 1'; repeat it
    #[arg(long, value_name = "DIRECTIVE")]
    node_config: Vec<String>,
    /// Start `redoubtctl console` too, and print its address
    #[arg(long, requires = "init")]
    console: bool,
    /// Archive all writes in a folder, so that `redoubtctl restore` can go back to any moment
    #[arg(long, requires = "init")]
    archive: bool,
    /// Start redoubt-proxy too, for one master, and print its address
    #[arg(long, requires = "init")]
    proxy: bool,
    /// Start a server again this long after it was killed [default: never]
    #[arg(long, value_name = "MS")]
    restart_after_ms: Option<u64>,
    #[command(flatten)]
    init: InitArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

#[derive(Args, Debug)]
pub struct StatusArgs {
    /// The deployment's id, as `up` prints it [default: all deployments]
    pub id: Option<u32>,
    /// Print the table once, also on a terminal
    #[arg(long)]
    pub once: bool,
}

#[derive(Args, Debug)]
pub struct DownArgs {
    /// The deployment's id, as `up` and `status` print it [default: the only deployment]
    pub id: Option<u32>,
    /// End all your deployments
    #[arg(long, conflicts_with = "id")]
    pub all: bool,
}

pub async fn run(args: UpArgs) -> Result<()> {
    let UpArgs {
        mode,
        init,
        deployment,
        masters,
        replicas,
        sentinels,
        node_config,
        console,
        archive,
        proxy,
        restart_after_ms,
    } = args;
    match mode {
        Mode::Sentinel => mode.refuses(&[("--masters", masters.is_some())])?,
        Mode::Cluster => mode.refuses(&[("--sentinels", sentinels.is_some())])?,
    }
    let mut scenario = deployment.scenario(mode, replicas);
    scenario.node_config = node_config;
    scenario.cluster.masters = masters.unwrap_or(scenario.cluster.masters);
    scenario.sentinel.sentinels = sentinels.unwrap_or(scenario.sentinel.sentinels);
    if proxy {
        (scenario.sentinel.clients, scenario.cluster.clients) =
            (Clients::usual(Kind::Proxy), Clients::usual(Kind::Proxy));
    }
    init.apply(&deployment, &mut scenario)?;
    if sentinels.is_some_and(|sentinels| sentinels != scenario.sentinel.sentinels) {
        return Err(LabError::Other(
            "`init` gives each node a Sentinel: leave out --sentinels, and choose --replicas".into(),
        ));
    }
    let extras = up::Extras { console, archive, restart_after: restart_after_ms.map(Duration::from_millis) };
    up::up(scenario, deployment.system(mode)?, Scratch::new(deployment.keep)?, extras).await
}
