//! The command lines of `redoubt-lab up`, `status` and `down`.

use clap::Args;
use redoubt_lab::deployment::Shape;
use redoubt_lab::scratch::Scratch;
use redoubt_lab::{Result, cluster, demo};

use super::common::{DeploymentArgs, Mode, count};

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
    /// Sentinels; a majority of them is the quorum [default: 3]
    #[arg(long, value_name = "N", value_parser = count(1..=100))]
    sentinels: Option<usize>,
    /// A line for every node's configuration, e.g. 'target-sync-replicas 1'; repeat it
    #[arg(long, value_name = "DIRECTIVE")]
    node_config: Vec<String>,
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
    let UpArgs { mode, deployment, masters, replicas, sentinels, node_config } = args;
    match mode {
        Mode::Sentinel => {
            mode.refuses(&[("--masters", masters.is_some())])?;
            let usual = deployment.shape()?;
            let shape = Shape {
                replicas: replicas.unwrap_or(usual.replicas),
                sentinels: sentinels.unwrap_or(usual.sentinels),
                ..usual
            };
            demo::up(&shape, &node_config, Scratch::new(deployment.keep)?).await
        }
        Mode::Cluster => {
            mode.refuses(&[("--sentinels", sentinels.is_some())])?;
            let mut shape = deployment.cluster_shape(masters.unwrap_or(3), replicas.unwrap_or(1))?;
            shape.lines.extend(node_config);
            cluster::demo::up(&shape, Scratch::new(deployment.keep)?).await
        }
    }
}
