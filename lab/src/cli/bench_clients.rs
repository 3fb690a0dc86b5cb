//! The command line of `redoubt-lab bench clients`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use redoubt_harness::cluster::Shape;
use redoubt_harness::compare::scenario::Clients;
use redoubt_harness::fault::Fault;
use redoubt_harness::traffic::Kind;
use redoubt_harness::{LabError, Result};

use super::common::{DeploymentArgs, KeysArgs, LibrariesArgs, Mode, RepeatArgs, count, save};
use crate::bench::clients::{self, Options, Setup};

#[derive(Args, Debug)]
#[command(mut_arg("keys", |keys| keys.requires("init")))]
pub struct ClientsArgs {
    #[command(flatten)]
    libraries: LibrariesArgs,
    /// Only this way of staying up [default: both]
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// Run the deployment that `redoubtctl init` writes, and its files for the libraries
    #[arg(long)]
    init: bool,
    /// Measure clients that know only a virtual IP, too; needs Sentinel mode
    #[arg(long, requires = "init")]
    vip: bool,
    #[command(flatten)]
    keys: KeysArgs,
    /// What happens to the master
    #[arg(long, value_enum, default_value_t = FaultChoice::Both)]
    fault: FaultChoice,
    /// Give up on a client so many seconds after the fault
    #[arg(long, value_name = "S", default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    patience_s: u64,
    /// Rounds that run side by side
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = count(1..=64))]
    jobs: usize,
    /// Print the tables as Markdown
    #[arg(long)]
    markdown: bool,
    #[command(flatten)]
    repeat: RepeatArgs,
    #[command(flatten)]
    deployment: DeploymentArgs,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum FaultChoice {
    /// The process dies
    Sigkill,
    /// The process hangs
    Sigstop,
    /// One after the other
    Both,
    /// Its host is cut off from all others; needs --init
    Cut,
}

impl FaultChoice {
    fn faults(self) -> Vec<Fault> {
        match self {
            FaultChoice::Sigkill => vec![Fault::Sigkill],
            FaultChoice::Sigstop => vec![Fault::Sigstop],
            FaultChoice::Both => vec![Fault::Sigkill, Fault::Sigstop],
            FaultChoice::Cut => vec![Fault::Cut],
        }
    }
}

pub async fn run(args: ClientsArgs) -> Result<()> {
    let mut down_after_ms = args.deployment.down_after_ms();
    if matches!(args.fault, FaultChoice::Cut) && !args.init {
        return Err(LabError::Other("--fault cut needs the hosts of `redoubtctl init`: add --init".into()));
    }
    Mode::Cluster.refuses(&[("--vip", args.vip && args.mode == Some(Mode::Cluster))])?;
    let setups = match args.mode {
        only if args.init => {
            let system = args.deployment.system(only.unwrap_or(Mode::Sentinel))?;
            let modes = only.map_or(vec![Mode::Sentinel, Mode::Cluster], |mode| vec![mode]);
            let mut scenarios =
                Vec::from_iter(modes.into_iter().map(|mode| args.deployment.scenario(mode, None)));
            if args.vip {
                let mut scenario = args.deployment.scenario(Mode::Sentinel, None);
                scenario.sentinel.clients =
                    vec![Clients { kind: Kind::VirtualAddress, count: 1, cut_off: false }];
                scenarios.push(scenario);
            }
            let mut setups = Vec::new();
            for usual in scenarios {
                // The second deployment is for the drivers that cannot log in.
                for options in [vec![], vec!["--no-tls --no-passwords".into()]] {
                    let mut scenario = usual.clone();
                    args.keys.apply(&mut scenario);
                    args.deployment.use_init(&mut scenario, &options)?;
                    down_after_ms = scenario.down_after_ms;
                    setups.push(Setup::Init(Box::new(scenario), system.clone()));
                }
            }
            setups
        }
        Some(Mode::Sentinel) => vec![Setup::Sentinel(args.deployment.shape()?)],
        Some(Mode::Cluster) => vec![Setup::Cluster(args.deployment.cluster_shape(3, 1)?)],
        None => {
            let shape = args.deployment.shape()?;
            let cluster = Shape { node_timeout_ms: down_after_ms, ..Shape::of(&shape.binaries.node, 3, 1) };
            vec![Setup::Sentinel(shape), Setup::Cluster(cluster)]
        }
    };
    let options = Options {
        libraries: args.libraries.chosen(),
        setups,
        faults: args.fault.faults(),
        rounds: args.repeat.rounds,
        jobs: args.jobs,
        timeout: Duration::from_secs(args.patience_s),
        keep: args.deployment.keep,
    };
    let results = clients::run(&options).await?;
    println!(
        "Seconds without a write: median and range (rounds: {}). A master counts as down after {down_after_ms} ms.",
        options.rounds
    );
    for table in clients::tables(&options, &results) {
        print!("\n{}", if args.markdown { table.markdown() } else { table.to_string() });
    }
    save(args.repeat.json, &results)
}
