//! The command line of `redoubt-lab bench scale`.

use std::time::Duration;

use clap::Args;
use redoubt_harness::{LabError, Result};

use super::common::{DeploymentArgs, Mode, RepeatArgs, SystemsArgs, count, save};
use super::compare::distinct;
use crate::bench::by_size;
use crate::bench::scale::{self, Options};

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.default_value("3").help("How often each system is measured at each size")))]
pub struct ScaleArgs {
    #[command(flatten)]
    systems: SystemsArgs,
    /// The numbers of shards, each with a master and a replica; separate several by commas
    #[arg(long, value_name = "N", default_value = "3,12", value_delimiter = ',', value_parser = count(3..=100))]
    shards: Vec<usize>,
    /// The number of hosts, which share the nodes equally
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = count(3..=10))]
    hosts: usize,
    /// How long the idle cluster is measured
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1_000..=600_000))]
    duration_ms: u64,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

pub async fn run(args: ScaleArgs) -> Result<()> {
    let (usual, systems) = args.systems.with_init(&args.deployment, Mode::Cluster)?;
    let of_size = |shards: usize| {
        if shards < args.hosts || !(2 * shards).is_multiple_of(args.hosts) {
            return Err(LabError::Other(format!(
                "{shards} shards do not give each of {} hosts a master and an equal share of the nodes: change --shards or --hosts",
                args.hosts
            )));
        }
        let mut scenario = usual.clone();
        (scenario.cluster.masters, scenario.cluster.hosts) = (shards, Some(args.hosts));
        scenario.use_init(&[]).map(|()| scenario)
    };
    let scenarios = distinct(args.shards).into_iter().map(of_size).collect::<Result<_>>()?;
    let (idle, rounds, keep) =
        (Duration::from_millis(args.duration_ms), args.repeat.rounds, args.deployment.keep);
    let options = Options { scenarios, systems, idle, rounds, keep };
    let samples = scale::run(&options).await?;
    print!("{}", by_size::table("nodes", &samples, by_size::with_version));
    save(args.repeat.json, &samples)
}
