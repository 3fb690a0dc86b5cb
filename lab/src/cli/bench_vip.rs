//! The command line of `redoubt-lab bench vip`.

use std::path::PathBuf;

use clap::Args;
use redoubt_lab::binaries::{self, Binaries};
use redoubt_lab::{LabError, Result, bench, netns, vip};

use super::common::{DeploymentArgs, RepeatArgs, save};

#[derive(Args, Debug)]
pub struct VipArgs {
    #[command(flatten)]
    deployment: DeploymentArgs,
    /// The agent and script [default: redoubt-vip-hook beside this program]
    #[arg(long, value_name = "PROGRAM")]
    hook_bin: Option<PathBuf>,
    /// What happens to the master's host; repeat it [default: sigkill, sigstop, cut and manual]
    #[arg(long, value_enum)]
    fault: Vec<vip::Fault>,
    #[command(flatten)]
    repeat: RepeatArgs,
    /// Measure the recipe that is known from the field as well, a shell script with ip and arping: with these programs,
    /// and with the installed redis-server and redis-sentinel
    #[arg(long = "peers", visible_alias = "peer-real")]
    peer_real: bool,
}

pub async fn run(args: VipArgs) -> Result<()> {
    let (binaries, hook) = (args.deployment.binaries()?, binaries::vip_hook_built(args.hook_bin)?);
    let isolated = tokio::task::spawn_blocking(netns::isolated_program).await;
    if let Some(status) = isolated.map_err(|error| LabError::Other(error.to_string()))?? {
        return match status.code() {
            Some(0) => Ok(()),
            Some(130) => Err(LabError::Interrupted),
            _ => Err(LabError::Other(format!("the measurement in its namespaces failed: {status}"))),
        };
    }
    let own = vip::Shape {
        binaries,
        mover: vip::Mover::Agent(hook),
        addresses: vec![vip::site::VIP],
        down_after_ms: args.deployment.down_after_ms,
        write_pause: std::time::Duration::from_millis(1),
        lease_ms: None,
    };
    let mut suites = vec![("redoubt-vip-hook".to_string(), own.clone())];
    if args.peer_real {
        let recipe = vip::Shape { mover: vip::Mover::Recipe, ..own };
        let peer = vip::Shape { binaries: Binaries::redis()?, ..recipe.clone() };
        suites.push(("recipe, same Sentinels".to_string(), recipe));
        suites.push(("peer: recipe, redis-sentinel".to_string(), peer));
    }
    let faults = match args.fault.is_empty() {
        true => vec![vip::Fault::Sigkill, vip::Fault::Sigstop, vip::Fault::Cut, vip::Fault::Manual],
        false => args.fault,
    };
    let options =
        bench::vip::Options { suites, faults, rounds: args.repeat.rounds, keep: args.deployment.keep };
    let results = bench::vip::run(&options).await?;
    println!(
        "milliseconds, medians over the rounds and worst ones; down-after {} ms",
        args.deployment.down_after_ms
    );
    print!("{}", bench::vip::table(&options, &results));
    save(args.repeat.json, &results)
}
