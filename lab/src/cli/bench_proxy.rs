//! The command lines of `redoubt-lab bench proxy` and `bench proxy-faults`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use redoubt_harness::compare::System;
use redoubt_harness::compare::scenario::{Clients, Scenario};
use redoubt_harness::traffic::Kind;
use redoubt_harness::{LabError, Result};

use super::common::{DeploymentArgs, LibrariesArgs, Mode, RepeatArgs, count, save};
use crate::bench::clients::series;
use crate::bench::proxy;

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.help("How often all is measured")))]
pub struct CostArgs {
    /// How long each load runs
    #[arg(long, value_name = "MS", default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    duration_ms: u64,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

#[derive(Args, Debug)]
pub struct FaultsArgs {
    /// The way of staying up; a cluster has one shard
    #[arg(long, value_enum, default_value = "sentinel")]
    mode: Mode,
    /// The number of faults; the four kinds take turns
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = count(1..=1_000))]
    faults: usize,
    #[command(flatten)]
    libraries: LibrariesArgs,
    /// Run a driver of your own too; repeat it
    #[arg(long, value_name = "PROGRAM")]
    driver: Vec<PathBuf>,
    /// Write every fault's figures there
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

/// One master with the files of `redoubtctl init`, and a proxy.
fn behind_proxy(deployment: &DeploymentArgs, mode: Mode) -> Result<(Scenario, System)> {
    let mut scenario = deployment.scenario(mode, Some(2));
    let clients = vec![Clients { kind: Kind::Proxy, count: 1, cut_off: false }];
    (scenario.sentinel.clients, scenario.cluster.clients, scenario.cluster.masters) =
        (clients.clone(), clients, 1);
    deployment.use_init(&mut scenario, &[])?;
    Ok((scenario, deployment.system(mode)?))
}

pub async fn cost(CostArgs { duration_ms, repeat, deployment }: CostArgs) -> Result<()> {
    let ((scenario, system), duration) =
        (behind_proxy(&deployment, Mode::Sentinel)?, Duration::from_millis(duration_ms));
    let samples = proxy::run(proxy::Options {
        scenario,
        system,
        rounds: repeat.rounds,
        duration,
        keep: deployment.keep,
    })
    .await?;
    print!("{}", proxy::table(&samples));
    save(repeat.json, &samples)
}

pub async fn faults(
    FaultsArgs { mode, faults, libraries, driver, json, deployment }: FaultsArgs,
) -> Result<()> {
    let ((scenario, system), keep) = (behind_proxy(&deployment, mode)?, deployment.keep);
    let series = series::run(series::Options {
        scenario,
        system,
        libraries: libraries.chosen(),
        programs: driver,
        faults,
        keep,
    })
    .await?;
    println!("Milliseconds in {faults} faults: the median, and the worst in brackets.\n\n{}", series.table());
    println!(
        "The proxy has closed {} clients, and the libraries have opened {} further connections.",
        series.closed, series.reconnects
    );
    save(json, &series)?;
    match &series.troubled()[..] {
        [] => Ok(()),
        titles => Err(LabError::Other(format!(
            "a fault was noticed by {}: --keep keeps the drivers' logs",
            titles.join(", ")
        ))),
    }
}
