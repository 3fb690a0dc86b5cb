//! The command line of `redoubt-lab bench failover`.

use std::path::PathBuf;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, ValueEnum};
use redoubt_harness::Result;
use redoubt_harness::binaries::Binaries;
use redoubt_harness::compare::System;
use redoubt_harness::fault::{Fault, heed_refusals};

use super::common::{
    DeploymentArgs, InitArgs, KeysArgs, LoadArgs, Mode, RepeatArgs, count, peer_systems, save,
};
use crate::bench::failover::{self, Series};

const OFFERED: [Fault; 6] = [
    Fault::Sigkill,
    Fault::Sigstop,
    Fault::Cut,
    Fault::ReplicaSigkill,
    Fault::ReplicaSigstop,
    Fault::ReplicaCut,
];
/// The faults that run with --init unless others are named.
pub const WITH_INIT: [Fault; 3] = [Fault::Sigkill, Fault::ReplicaSigkill, Fault::ReplicaSigstop];

#[derive(Args, Debug)]
#[command(mut_arg("rounds", |rounds| rounds.default_value_if("mode", "cluster", "20").help("Rounds for each fault; 20 by default in cluster mode")))]
pub struct FailoverArgs {
    #[command(flatten)]
    init: InitArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// The way of staying up
    #[arg(long, value_enum, default_value_t = Mode::Sentinel)]
    mode: Mode,
    /// Replicas of each master; a spare needs two [default: 2; in a cluster 1]
    #[arg(long, value_name = "N", value_parser = count(1..=4))]
    replicas: Option<usize>,
    /// What happens; separate several by commas [default: both; with --init sigkill, replica-sigkill and replica-sigstop]
    #[arg(long, value_delimiter = ',', value_parser = fault_names())]
    fault: Vec<String>,
    /// No fault: a Sentinel is asked to move the master, with SENTINEL FAILOVER ... COORDINATED, or with
    /// CLIENT PAUSE where it is redis-sentinel. In a cluster, a replica is asked with CLUSTER FAILOVER
    #[arg(long, conflicts_with = "fault")]
    coordinated: bool,
    /// `sentinel down-on-refused` of our Sentinels, or `cluster-down-on-refused` of our nodes
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..))]
    down_on_refused: Option<u64>,
    /// The replicas in the in-sync set of our nodes; 0 is asynchronous replication [default: 0; with --init, 1]
    #[arg(long, value_name = "N", value_parser = count(0..=2))]
    target_sync_replicas: Option<usize>,
    #[command(flatten)]
    keys: KeysArgs,
    #[command(flatten)]
    repeat: RepeatArgs,
    /// Measure the installed redis-server and redis-sentinel as well; in cluster mode or with --init, redis-server and the servers of
    /// tests/peers
    #[arg(long, visible_alias = "peer-real")]
    peers: bool,
    /// In cluster mode, the peers' rounds for each fault [default: a quarter of --rounds]
    #[arg(long, value_name = "N", requires = "peers", value_parser = count(1..=10_000))]
    peer_rounds: Option<usize>,
    #[arg(from_global)]
    tls: bool,
}

fn fault_names() -> PossibleValuesParser {
    let both = PossibleValue::new("both").help("sigkill, then sigstop");
    PossibleValuesParser::new(OFFERED.iter().filter_map(Fault::to_possible_value).chain([both]))
}

impl FailoverArgs {
    fn faults(&self) -> Vec<Fault> {
        let both = vec![Fault::Sigkill, Fault::Sigstop];
        let named = |name: &String| Fault::from_str(name, false).map_or(both.clone(), |fault| vec![fault]);
        match &self.fault[..] {
            _ if self.coordinated => vec![Fault::Coordinated],
            [] if self.init.init => WITH_INIT.into(),
            [] => both,
            names => names.iter().flat_map(named).collect(),
        }
    }

    /// Each system, with its number of rounds.
    fn systems(&self) -> Result<Vec<(System, usize)>> {
        let rounds = self.repeat.rounds;
        let mut systems = vec![(self.deployment.system(self.mode)?, rounds)];
        let (peers, peer_rounds) = match self.mode {
            _ if !self.peers => return Ok(systems),
            Mode::Cluster => (peer_systems()?, self.peer_rounds.unwrap_or(rounds.div_ceil(4))),
            Mode::Sentinel if self.init.init => (peer_systems()?, rounds),
            Mode::Sentinel => (vec![System::of("peer: redis", Binaries::redis()?)?], rounds),
        };
        systems.extend(peers.into_iter().map(|peer| (peer, peer_rounds)));
        Ok(systems)
    }
}

pub async fn run(args: FailoverArgs) -> Result<()> {
    args.mode.refuses(&[("--peer-rounds", args.mode == Mode::Sentinel && args.peer_rounds.is_some())])?;
    let mut usual = args.deployment.scenario(args.mode, args.replicas);
    args.load.apply(&mut usual)?;
    args.keys.apply(&mut usual);
    args.init.apply(&args.deployment, &mut usual)?;
    if let Some(target) = args.target_sync_replicas {
        usual = usual.with_target(target);
    }
    let (faults, mut all) = (args.faults(), Vec::new());
    for (system, rounds) in args.systems()? {
        let mut scenario = usual.clone();
        args.down_on_refused.iter().for_each(|ms| heed_refusals(&mut scenario, &system, *ms));
        let series =
            |fault| Series { system: system.clone(), scenario: scenario.clone(), fault, victims: 1, rounds };
        all.extend(faults.iter().copied().map(series));
        if args.mode == Mode::Cluster && !args.init.init && faults.contains(&Fault::Sigkill) {
            let mut two_of_six = Series { victims: 2, rounds: rounds.div_ceil(4), ..series(Fault::Sigkill) };
            two_of_six.scenario.cluster.masters = 6;
            all.push(two_of_six);
        }
    }
    measure(all, args.tls, args.deployment.keep, args.repeat.json).await
}

/// Runs the series, prints their table, and saves their figures.
pub async fn measure(all: Vec<Series>, tls: bool, keep: bool, json: Option<PathBuf>) -> Result<()> {
    let timeout = all.first().map(|Series { scenario, .. }| match scenario.modes[0] {
        Mode::Sentinel => format!("; down-after {} ms", scenario.down_after_ms),
        Mode::Cluster => format!("; cluster-node-timeout {} ms", scenario.down_after_ms),
    });
    let results = failover::run(all, tls, keep).await?;
    println!("milliseconds, medians over the rounds and worst ones{}", timeout.unwrap_or_default());
    print!("{}", results.table());
    save(json, &results.json())?;
    results.verdict
}
