//! The writes lost with each setting of `target-sync-replicas`, in either mode and beside other systems:
//! experiments made of a comparison's rounds.

use std::collections::BTreeMap;

use redoubt_harness::compare::results::{Counts, Mode};
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::runner::Outcomes;
use redoubt_harness::compare::scenario::{Clients, Scenario, spelled};
use redoubt_harness::compare::schedule::{Action, Fault, Target};
use redoubt_harness::compare::{Runner, System};
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::json::write_json;
use redoubt_harness::statistics::median;
use redoubt_harness::traffic::Kind;
use serde::Serialize;

use super::table::{Table, figure};

const PUBLISHED: &str = include_str!("../../../configs/lab/published.yaml");
const RANDOM: &str = include_str!("../../../configs/lab/random.yaml");
const ALL_FAULTS: &str = include_str!("../../../configs/lab/all-faults.yaml");
/// The numbers of data nodes that successive rounds cycle through.
const SIZES: [usize; 3] = [2, 3, 5];
/// The same for a cluster: its masters, and the replicas of each. A single shard fails over only with an in-sync set, so
/// without one the first size takes its place.
const CLUSTER_SIZES: [(usize, usize); 3] = [(3, 1), (3, 2), (1, 2)];
/// After a node dies, writes must resume within down-after plus this time.
const GRACE_MS: u64 = 300;

/// What is done to the deployments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Experiment {
    /// The master and a replica are cut off with some of the clients (20 rounds)
    Published,
    /// Random partitions, kills and hangs, in deployments of three sizes (100 rounds)
    Random,
    /// The same with lost volumes, and in a cluster with reshards (100 rounds)
    AllFaults,
    /// A master is killed, in deployments of three sizes (6 rounds)
    MasterDies,
    /// The same for a replica of the in-sync set (6 rounds)
    ReplicaDies,
    /// The same for any one node (18 rounds)
    AnyDies,
}

/// The options of `bench loss`.
#[derive(Debug)]
pub struct Options {
    /// The experiments to run, without duplicates.
    pub experiments: Vec<Experiment>,
    /// The modes to run them in, without duplicates.
    pub modes: Vec<Mode>,
    /// The values of `target-sync-replicas`, without duplicates.
    pub targets: Vec<usize>,
    /// Overrides each experiment's default number of rounds.
    pub rounds: Option<usize>,
    /// How long the partition of the published experiment lasts.
    pub cut_ms: u64,
}

#[derive(Serialize)]
struct Row {
    experiment: Experiment,
    mode: Mode,
    system: String,
    version: String,
    target_sync_replicas: usize,
    rounds: Vec<Figures>,
    /// The errors of the rounds that could not be measured.
    lab_failures: Vec<String>,
}

#[derive(Serialize)]
struct Figures {
    folder: String,
    seed: u64,
    findings: Counts,
    outage_ms: f64,
    not_recovered: Option<String>,
    unchecked: bool,
    lab_late_ms: f64,
    /// How many faults of each kind were injected.
    faults: BTreeMap<String, usize>,
    slots_moved: usize,
}

/// Runs the experiments and prints a table for each. A violated guarantee is reported as a finding.
pub async fn run(runner: &Runner, options: &Options) -> Result<()> {
    let (mut rows, mut orders) = (Vec::new(), Vec::new());
    let in_all_modes = |experiment| options.modes.iter().map(move |mode| (experiment, *mode));
    for (experiment, mode) in options.experiments.iter().copied().flat_map(in_all_modes) {
        for system in &runner.systems {
            for target in if system.is_ours() { &options.targets[..] } else { &[0] } {
                orders.push(series(runner, options, (experiment, mode), system, *target)?);
                rows.push(Row {
                    experiment,
                    mode,
                    system: system.name.clone(),
                    version: system.version.clone(),
                    target_sync_replicas: *target,
                    rounds: Vec::new(),
                    lab_failures: Vec::new(),
                });
            }
        }
    }
    let (folder, outcomes) = runner.run("loss", &orders).await?;
    let warning = Outcomes::late_warning(&outcomes);
    let all_measured = Outcomes::all_measured(&outcomes);
    for (row, outcomes) in rows.iter_mut().zip(outcomes) {
        row.lab_failures = outcomes.lab_failures;
        row.rounds.extend(outcomes.measured.into_iter().map(|measured| measured.round).map(|round| {
            let mut faults = BTreeMap::new();
            for kind in round.faults.iter().filter_map(|fault| fault.name.split(' ').next()) {
                *faults.entry(kind.to_string()).or_default() += 1;
            }
            Figures {
                faults,
                slots_moved: round.slots_moved,
                folder: round.folder,
                seed: round.seed,
                findings: round.findings,
                outage_ms: round.outage.length_ms(),
                not_recovered: round.not_recovered,
                unchecked: round.unchecked,
                lab_late_ms: round.lab_late_ms,
            }
        }));
    }
    for rows in rows.chunk_by(|a, b| (a.experiment, a.mode) == (b.experiment, b.mode)) {
        print!("\n{}", table(rows));
        if rows[0].experiment == Experiment::AllFaults {
            print!("\n{}", fault_table(rows));
        }
    }
    let path = folder.join("results.json");
    write_json(&path, &rows)?;
    println!("\nOutages in ms. Every round's figures: {}", path.display());
    warning.iter().for_each(|warning| println!("{warning}"));
    let promised = rows.iter().filter(|row| row.target_sync_replicas > 0).flat_map(|row| &row.rounds);
    let broken =
        promised.filter(|round| round.findings.keys_not_linearizable > 0 || round.not_recovered.is_some());
    match Vec::from_iter(broken.map(|round| round.folder.as_str())).join(", ").as_str() {
        "" => all_measured,
        folders => Err(LabError::Finding(format!(
            "with an in-sync set, these rounds were not linearizable or did not recover: {folders}"
        ))),
    }
}

fn series(
    runner: &Runner,
    options: &Options,
    (experiment, mode): (Experiment, Mode),
    system: &System,
    target: usize,
) -> Result<Vec<Order>> {
    let death = |target| Scenario {
        duration_ms: 4_000,
        faults: vec![Fault::new(Action::Kill, vec![target], 1_000, 2_500)],
        ..Scenario::default()
    };
    let (mut scenario, rounds) = match experiment {
        Experiment::Published => (Scenario::parse(PUBLISHED).map_err(LabError::Other)?, 20),
        Experiment::Random => (Scenario::parse(RANDOM).map_err(LabError::Other)?, 100),
        Experiment::AllFaults => (Scenario::parse(ALL_FAULTS).map_err(LabError::Other)?, 100),
        Experiment::AnyDies => (death(Target::Any), 18),
        Experiment::MasterDies => (death(Target::Master), 6),
        Experiment::ReplicaDies => (death(Target::SyncReplica), 6),
    };
    scenario.idle_ms = 0;
    let scenario = scenario.with_target(target);
    let in_cluster = if mode == Mode::Cluster { "-cluster" } else { "" };
    let folder = format!("{}{in_cluster}/{}-{target}", spelled(experiment), system.name);
    let mut orders = runner.series(&scenario, system, mode, options.rounds.unwrap_or(rounds), &folder);
    for Order { scenario, seed, .. } in &mut orders {
        if experiment == Experiment::Published {
            let usual_ms = std::mem::replace(&mut scenario.faults[0].for_ms, options.cut_ms);
            scenario.duration_ms = scenario.duration_ms - usual_ms + options.cut_ms;
            let alike =
                scenario.sentinel.clients.iter().map(|clients| Clients { kind: Kind::Cluster, ..*clients });
            (scenario.cluster.clients, scenario.cluster.replicas) = (alike.collect(), 2);
        } else {
            // The seed picks the number of nodes, so that the seed alone reproduces a round.
            let size = (*seed % SIZES.len() as u64) as usize;
            let nodes = SIZES[size];
            let can_fail_over = target > 0 || CLUSTER_SIZES[size].0 > 1;
            (scenario.cluster.masters, scenario.cluster.replicas) =
                CLUSTER_SIZES[if can_fail_over { size } else { 0 }];
            (scenario.sentinel.replicas, scenario.sentinel.sentinels) = (nodes - 1, nodes.max(3));
        }
    }
    Ok(orders)
}

/// The table of one experiment's results.
fn table(rows: &[Row]) -> Table {
    let bound_ms = Scenario::default().down_after_ms + GRACE_MS;
    let (name, over) =
        (format!("{}, {}", spelled(rows[0].experiment), rows[0].mode.name()), format!("over {bound_ms}"));
    let head = [
        &name,
        "rounds checked",
        "acknowledged",
        "missing",
        "reads of lost",
        "stale reads",
        "not linearizable",
        "not recovered",
        "outage",
        "worst",
        &over,
    ];
    let columns =
        if matches!(rows[0].experiment, Experiment::Published | Experiment::Random | Experiment::AllFaults) {
            8
        } else {
            head.len()
        };
    let mut table = Table::new(&head[..columns]);
    for row in rows {
        let checked = || row.rounds.iter().filter(|round| !round.unchecked);
        let sum = |of: fn(&Counts) -> usize| checked().map(|round| of(&round.findings)).sum::<usize>();
        let outages = || row.rounds.iter().map(|round| round.outage_ms);
        let (acknowledged, lost) = (sum(|counts| counts.acknowledged), sum(|counts| counts.lost));
        let cells = [
            row.name(),
            format!("{} of {}", checked().count(), row.rounds.len() + row.lab_failures.len()),
            acknowledged.to_string(),
            if acknowledged == 0 {
                "?".into()
            } else if lost == 0 {
                "0".into()
            } else {
                format!("{lost} ({:.1}%)", 100.0 * lost as f64 / acknowledged as f64)
            },
            sum(|counts| counts.reads_of_lost).to_string(),
            sum(|counts| counts.stale_reads).to_string(),
            sum(|counts| counts.keys_not_linearizable).to_string(),
            row.rounds.iter().filter(|round| round.not_recovered.is_some()).count().to_string(),
            figure(median(outages()), 0),
            figure(outages().reduce(f64::max), 0),
            outages().filter(|outage_ms| *outage_ms > bound_ms as f64).count().to_string(),
        ];
        table.row(cells[..columns].to_vec());
    }
    table
}

/// The table of the faults that really happened, since one that the deployment could not take is left out.
fn fault_table(rows: &[Row]) -> Table {
    let kinds =
        [Action::Partition, Action::Kill, Action::Hang, Action::LoseVolume, Action::Reshard].map(spelled);
    let head = ["faults injected"].into_iter().chain(kinds.iter().map(String::as_str)).chain(["slots moved"]);
    let mut table = Table::new(&Vec::from_iter(head));
    for row in rows {
        let count = |kind| row.rounds.iter().filter_map(|round| round.faults.get(kind)).sum::<usize>();
        let moved = row.rounds.iter().map(|round| round.slots_moved).sum();
        let counts = kinds.iter().map(count).chain([moved]).map(|count| count.to_string());
        table.row([row.name()].into_iter().chain(counts).collect());
    }
    table
}

impl Row {
    fn name(&self) -> String {
        match self.target_sync_replicas {
            0 => format!("{} {}", self.system, self.version),
            target => format!("{}, target-sync-replicas {target}", self.system),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_that_was_not_measured_shows_and_is_not_called_lossless() {
        let (system, version, rounds) = Default::default();
        let (experiment, lab_failures) = (Experiment::Random, vec!["a port is taken".into()]);
        let text = table(&[Row {
            experiment,
            mode: Mode::Cluster,
            system,
            version,
            target_sync_replicas: 1,
            rounds,
            lab_failures,
        }])
        .to_string();
        assert!(text.contains("0 of 1") && text.contains('?'), "{text}");
    }
}
