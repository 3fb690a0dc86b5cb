//! The command line of `redoubt-lab demo`.

use std::time::Duration;

use clap::Args;
use redoubt_lab::failover::{Fault, Plan};
use redoubt_lab::scratch::Scratch;
use redoubt_lab::{Result, cluster, demo};

use super::common::{DeploymentArgs, LoadArgs, Mode};

#[derive(Args, Debug)]
pub struct DemoArgs {
    /// The way of staying up
    #[arg(long, value_enum, default_value_t = Mode::Sentinel)]
    mode: Mode,
    #[command(flatten)]
    deployment: DeploymentArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// What happens to the master
    #[arg(long, value_enum, default_value_t = Fault::Sigkill)]
    fault: Fault,
}

pub async fn run(args: DemoArgs) -> Result<()> {
    let DemoArgs { mode, deployment, load, fault } = args;
    let steady = Duration::from_millis(1_500);
    match mode {
        Mode::Sentinel => {
            demo::demo(
                &deployment.shape()?,
                Plan { fault, pace: load.pace(), steady },
                Scratch::new(deployment.keep)?,
            )
            .await
        }
        Mode::Cluster => {
            let plan = cluster::failover::Plan {
                fault,
                shards: vec![0],
                profile: load.profile()?,
                before: steady,
                after: steady,
            };
            cluster::demo::demo(&deployment.cluster_shape(3, 1)?, &plan, Scratch::new(deployment.keep)?).await
        }
    }
}
