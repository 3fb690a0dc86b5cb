//! The command line of `redoubt-lab demo`.

use clap::Args;

use super::args::{DeploymentArgs, InitArgs, LoadArgs, one_of};
use crate::compare::results::Mode;
use crate::fault::Fault;
use crate::scratch::Scratch;
use crate::{Result, demo};

#[derive(Args, Debug)]
pub struct DemoArgs {
    /// The way of staying up
    #[arg(long, value_enum, default_value_t = Mode::Sentinel)]
    mode: Mode,
    #[command(flatten)]
    init: InitArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// What happens to the master
    #[arg(long, default_value = "sigkill", value_parser = one_of(&[Fault::Sigkill, Fault::Sigstop, Fault::Coordinated]))]
    fault: Fault,
}

pub async fn run(args: DemoArgs) -> Result<()> {
    let DemoArgs { mode, init, deployment, load, fault } = args;
    let mut scenario = deployment.scenario(mode, None);
    load.apply(&mut scenario)?;
    init.apply(&deployment, &mut scenario)?;
    demo::demo(scenario, deployment.system(mode)?, fault, Scratch::new(deployment.keep)?).await
}
