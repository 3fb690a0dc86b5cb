//! The effect of a master's planned restarts on clients: one deployment for each kind of client, restarted many times.
//!
//! In a rolling restart all hosts take their turns, once under load and once while the clients are idle.

use std::collections::BTreeMap;

use redoubt_harness::compare::Runner;
use redoubt_harness::compare::results::{Mode, Op, Outcome};
use redoubt_harness::compare::round::{Measured, Order};
use redoubt_harness::compare::runner::Outcomes;
use redoubt_harness::compare::scenario::{Clients, Load, Scenario, spelled};
use redoubt_harness::compare::schedule::{Action, Fault, Target};
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::json::write_json;
use redoubt_harness::statistics::median;
use redoubt_harness::traffic::Kind;
use serde::Serialize;

use super::table::{Table, figure};

/// How long a master serves before its restart: longer than down-after, so that it is not considered flapping.
const SERVICE_MS: u64 = 1_200;

const ROLLING: &str = include_str!("../../../configs/lab/rolling-restart.yaml");

/// The options of `bench restarts`.
#[derive(Debug)]
pub struct Options {
    /// The kinds of client, without duplicates.
    pub clients: Vec<Kind>,
    /// The number of restarts for each kind of client.
    pub restarts: u64,
    /// `target-sync-replicas` under Sentinels.
    pub target: usize,
    /// Restart all hosts in turn, instead of the master alone.
    pub rolling: bool,
}

#[derive(Serialize)]
struct Row {
    name: String,
    restarts: usize,
    acknowledged: usize,
    /// The number of lost writes; `None` if the keys could not be read.
    lost: Option<usize>,
    /// The number of requests that the former master refused, or whose connection was closed or could not be made yet.
    while_reconnecting: usize,
    /// Writes of which the client cannot know whether they took effect. Each also counts in `while_reconnecting` or
    /// `errors`.
    writes_in_doubt: usize,
    /// The counts of error replies and timeouts, by their text.
    errors: BTreeMap<String, usize>,
    full_syncs: usize,
    down_reports: usize,
    failed_handovers: usize,
    pauses_ms: Vec<f64>,
    not_recovered: Option<String>,
}

/// Runs the restarts and prints the table. A loss or an error with Redoubt is a finding.
pub async fn run(runner: &Runner, options: &Options) -> Result<()> {
    let mut orders = Vec::new();
    for system in &runner.systems {
        for kind in options.clients.iter().copied() {
            for idle in [false].into_iter().chain(options.rolling.then_some(true)) {
                let scenario = scenario(options, kind, idle)?;
                let folder = format!("{}-{}{}", system.name, spelled(kind), if idle { "-idle" } else { "" });
                orders.push(runner.series(&scenario, system, scenario.modes[0], 1, &folder));
            }
        }
    }
    let (folder, outcomes) = runner.run("restarts", &orders).await?;
    let warning = Outcomes::late_warning(&outcomes);
    let (mut verdict, mut rows) = (Outcomes::all_measured(&outcomes), Vec::new());
    for (order, outcomes) in orders.iter().flatten().zip(outcomes) {
        outcomes.lab_failures.iter().for_each(|why| println!("Not measured, so not in the table: {why}"));
        for row in outcomes.measured.into_iter().map(|measured| Row::new(order, measured)) {
            if order.system.is_ours()
                && (row.lost != Some(0) || !row.errors.is_empty() || row.not_recovered.is_some())
            {
                verdict = Err(LabError::Finding(format!(
                    "clients noticed more than a reconnect: see {}",
                    order.folder
                )));
            }
            if order.system.is_ours()
                && options.rolling
                && row.full_syncs + row.down_reports + row.failed_handovers > 0
            {
                verdict = Err(LabError::Finding(format!(
                    "a restart caused a full synchronisation or an outage, or found no successor: see {}",
                    order.folder
                )));
            }
            rows.push(row);
        }
    }
    let path = folder.join("results.json");
    write_json(&path, &rows)?;
    println!("\n{}", table(&rows));
    if options.rolling {
        println!("{}", servers_table(&rows));
    }
    for row in &rows {
        row.errors.iter().for_each(|(error, count)| println!("{}: {count} times {error}", row.name));
        row.not_recovered.iter().for_each(|why| println!("{}: not recovered: {why}", row.name));
    }
    println!("Pauses in ms. Every restart's pause: {}", path.display());
    warning.iter().for_each(|warning| println!("{warning}"));
    verdict
}

fn scenario(options: &Options, kind: Kind, idle: bool) -> Result<Scenario> {
    let mut scenario = Scenario {
        duration_ms: SERVICE_MS + 200,
        repeat: options.restarts,
        load: Load { rate: 1_000, timeout_ms: 2_000, ..Load::default() },
        faults: vec![Fault::new(Action::Restart, vec![Target::Master], SERVICE_MS, 0)],
        ..Scenario::default()
    };
    if options.rolling {
        scenario = Scenario::parse(ROLLING).map_err(LabError::Other)?;
        for fault in &mut scenario.faults {
            (fault.times, fault.idle) = (Some(options.restarts), Some(idle));
        }
    }
    scenario.modes = vec![if kind == Kind::Cluster { Mode::Cluster } else { Mode::Sentinel }];
    scenario.idle_ms = 0;
    if kind != Kind::Cluster {
        scenario.sentinel.clients = Clients::usual(kind);
        scenario = scenario.with_target(options.target);
    }
    Ok(scenario)
}

impl Row {
    fn new(order: &Order, Measured { round, errors, passes, .. }: Measured) -> Row {
        let pauses_ms = Vec::from_iter(passes.iter().map(|pass| pass.outage_ms));
        // The history records an error reply by its code, and any other error by the client library's message.
        // READONLY is the former master's answer before it closes a connection.
        let is_reply = |text: &str| text.bytes().all(|byte| byte.is_ascii_uppercase()) && text != "READONLY";
        let is_error = |text: &str| is_reply(text) || text.contains("timed out");
        let (errors, reconnects): (BTreeMap<_, _>, _) =
            errors.into_iter().partition(|(text, _)| is_error(text));
        let fault = &order.scenario.faults[0];
        let idle = if fault.idle == Some(true) { ", idle" } else { "" };
        Row {
            name: format!("{}, {}{idle}", order.system.name, round.clients[0].kind),
            restarts: pauses_ms.len() * fault.times() as usize,
            full_syncs: round.full_syncs(),
            down_reports: round.down_reports(),
            failed_handovers: round.failed_handovers(),
            acknowledged: round.findings.acknowledged,
            lost: (!round.unchecked).then_some(round.findings.lost),
            while_reconnecting: reconnects.values().sum(),
            writes_in_doubt: round
                .requests
                .iter()
                .filter(|point| (point.op, point.outcome) == (Op::Write, Outcome::Unknown))
                .count(),
            errors,
            pauses_ms,
            not_recovered: round.not_recovered,
        }
    }
}

fn table(rows: &[Row]) -> Table {
    let mut table = Table::new(&[
        "clients",
        "restarts",
        "acknowledged",
        "lost",
        "errors",
        "while reconnecting",
        "writes in doubt",
        "median pause",
        "worst",
    ]);
    for row in rows {
        table.row(vec![
            row.name.clone(),
            row.restarts.to_string(),
            row.acknowledged.to_string(),
            row.lost.map_or("?".into(), |lost| lost.to_string()),
            row.errors.values().sum::<usize>().to_string(),
            row.while_reconnecting.to_string(),
            row.writes_in_doubt.to_string(),
            figure(median(row.pauses_ms.iter().copied()), 1),
            figure(row.pauses_ms.iter().copied().reduce(f64::max), 1),
        ]);
    }
    table
}

fn servers_table(rows: &[Row]) -> Table {
    let mut table = Table::new(&["servers", "full synchronisations", "seen down", "without a successor"]);
    for row in rows {
        let counts = [row.full_syncs, row.down_reports, row.failed_handovers].map(|count| count.to_string());
        table.row([row.name.clone()].into_iter().chain(counts).collect());
    }
    table
}
