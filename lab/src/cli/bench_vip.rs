//! The command line of `redoubt-lab bench vip`.

use std::path::PathBuf;

use clap::Args;
use redoubt_harness::Result;
use redoubt_harness::binaries::{self, Binaries};
use redoubt_harness::compare::System;
use redoubt_harness::compare::scenario::{Clients, Load, Mover};
use redoubt_harness::fault::Fault;
use redoubt_harness::traffic::Kind;

use super::bench_failover::{WITH_INIT, measure};
use super::common::{DeploymentArgs, InitArgs, KeysArgs, Mode, RepeatArgs, one_of, peer_systems};
use crate::bench::failover::Series;

const USUAL: [Fault; 4] = [Fault::Sigkill, Fault::Sigstop, Fault::Cut, Fault::Manual];
const OFFERED: [Fault; 8] = [
    Fault::Sigkill,
    Fault::Sigstop,
    Fault::Cut,
    Fault::CutAgentKilled,
    Fault::CutAgentHangs,
    Fault::Manual,
    Fault::ReplicaSigkill,
    Fault::ReplicaSigstop,
];
/// The client gives up on a silent address so soon, which is also the error of a measured outage.
const TIMEOUT_MS: u64 = 50;

#[derive(Args, Debug)]
pub struct VipArgs {
    #[command(flatten)]
    init: InitArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
    /// The agent and script [default: redoubt-vip-hook beside this program]
    #[arg(long, value_name = "PROGRAM")]
    hook_bin: Option<PathBuf>,
    /// What happens; repeat it [default: sigkill, sigstop, cut and manual; with --init sigkill, replica-sigkill and
    /// replica-sigstop]
    #[arg(long, value_delimiter = ',', value_parser = one_of(&OFFERED))]
    fault: Vec<Fault>,
    #[command(flatten)]
    keys: KeysArgs,
    #[command(flatten)]
    repeat: RepeatArgs,
    /// Measure the recipe that is known from the field as well, a shell script with ip and arping: with these programs,
    /// and with the installed redis-server and redis-sentinel. With --init, measure the installed peers with the agent
    #[arg(long = "peers", visible_alias = "peer-real")]
    peer_real: bool,
    #[arg(from_global)]
    tls: bool,
}

pub async fn run(args: VipArgs) -> Result<()> {
    let mut usual = args.deployment.scenario(Mode::Sentinel, None);
    usual.sentinel.clients = vec![Clients { kind: Kind::VirtualAddress, count: 1, cut_off: false }];
    usual.load = Load { read_percent: 0, pace_ms: Some(1), timeout_ms: TIMEOUT_MS, ..Load::default() };
    args.keys.apply(&mut usual);
    args.init.apply(&args.deployment, &mut usual)?;

    let (binaries, hook) = (args.deployment.binaries()?, binaries::vip_hook_built(args.hook_bin)?);
    let mut suites = vec![(System::of("redoubt-vip-hook", binaries.clone())?, Mover::Agent)];
    if args.peer_real && args.init.init {
        suites.extend(peer_systems()?.into_iter().map(|peer| (peer, Mover::Agent)));
    } else if args.peer_real {
        suites.push((System::of("recipe, same Sentinels", binaries)?, Mover::Script));
        suites.push((System::of("peer: recipe, redis-sentinel", Binaries::redis()?)?, Mover::Script));
    }
    let faults = match &args.fault[..] {
        [] if args.init.init => &WITH_INIT[..],
        [] => &USUAL,
        named => named,
    };
    let mut all = Vec::new();
    for (mut system, mover) in suites {
        (system.agent, usual.sentinel.mover) = (Some(hook.clone()), mover);
        for fault in faults.iter().copied().filter(|fault| mover == Mover::Agent || !fault.needs_agent()) {
            let (system, scenario) = (system.clone(), usual.clone());
            all.push(Series { system, scenario, fault, victims: 1, rounds: args.repeat.rounds });
        }
    }
    measure(all, args.tls, args.deployment.keep, args.repeat.json).await
}
