//! Every number of a report, computed from the rounds and rounded as it is shown. `report.json` is a [`Report`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use redoubt_harness::compare::results::{
    Comparison, Mode, Round, ScenarioText, Series, WorkloadText, late_warning,
};
use redoubt_harness::statistics::median;
use redoubt_harness::statistics::percentile;
use serde::Serialize;

use super::metrics::{self, Metric, PHASES};
use super::verdict;

const PERCENTILES: [f64; 12] = [50.0, 70.0, 80.0, 90.0, 95.0, 98.0, 99.0, 99.5, 99.8, 99.9, 99.97, 99.99];
/// The number of colours that `page.css` has for systems.
const HUES: usize = 5;
/// Servers that log the same text within this time report the same event.
const SAME_EVENT_MS: f64 = 500.0;

#[derive(Serialize)]
pub struct Report<'a> {
    pub verdict: String,
    /// Sentences on what speaks for each mode, and on what the figures leave open.
    pub reasons: Vec<String>,
    /// A warning if the verdict may say more about the machine than about the systems.
    pub warning: Option<String>,
    /// Findings about the systems that the tables do not show.
    pub findings: Vec<String>,
    /// Rounds that the lab could not measure.
    pub lab_failures: Vec<String>,
    pub scenario: &'a ScenarioText,
    pub workload: Option<&'a WorkloadText>,
    pub command: &'a str,
    pub seed: u64,
    pub started: String,
    pub lab_version: &'a str,
    pub machine: String,
    pub network: &'static str,
    pub jobs: usize,
    pub series: Vec<Column<'a>>,
}

/// A column of the report: one system in one mode, with one setting of the in-sync set.
#[derive(Serialize)]
pub struct Column<'a> {
    pub system: &'a str,
    pub version: &'a str,
    pub mode: Mode,
    pub target_sync_replicas: usize,
    /// The number of the column's colour, which it shares with the other mode of its [`Column::side`].
    #[serde(skip)]
    pub hue: usize,
    pub deployment: &'a str,
    pub rounds: usize,
    pub rounds_not_recovered: usize,
    /// The number of rounds whose keys could not be read in the end, so that their losses are unknown.
    pub rounds_unchecked: usize,
    pub writes_lost_in_all_rounds: usize,
    figures: BTreeMap<&'static str, Spread>,
    pub outage_ms_by_client: BTreeMap<&'a str, Spread>,
    /// The latency at each percentile that the rounds have enough requests for.
    pub latency_ms_by_percentile: Vec<(f64, Spread)>,
    pub shown_round: Option<Shown<'a>>,
}

/// The spread of a figure over the rounds that measured it.
#[derive(Serialize)]
pub struct Spread {
    pub median: f64,
    pub min: f64,
    pub max: f64,
    pub rounds: usize,
    pub values: Vec<f64>,
}

/// The round that the report plots.
#[derive(Serialize)]
pub struct Shown<'a> {
    #[serde(skip)]
    pub round: &'a Round,
    /// The start of the first fault, from which the report counts time.
    #[serde(skip)]
    pub zero_ms: f64,
    pub number: usize,
    pub folder: &'a str,
    pub writes_lost: usize,
    pub outage_ms: f64,
    /// The phases of the outage; empty if no failover ended it.
    pub phases_ms: Vec<f64>,
    /// The names of the round's faults, without duplicates.
    pub faults: Vec<&'a str>,
    pub events: Vec<Line<'a>>,
}

/// A fault, or an event that one or more servers logged.
#[derive(Serialize)]
pub struct Line<'a> {
    pub at_ms: f64,
    pub is_fault: bool,
    pub text: &'a str,
    pub servers: BTreeSet<&'a str>,
}

impl Report<'_> {
    pub fn of(comparison: &Comparison) -> Report<'_> {
        let shown = typical_round(&comparison.series);
        let mut series = Vec::from_iter(comparison.series.iter().map(|series| Column::of(series, shown)));
        assign_hues(&mut series);
        let (mut findings, mut lab_failures) = (Vec::new(), Vec::new());
        for (measured, column) in comparison.series.iter().zip(&series) {
            let name = column.name();
            lab_failures.extend(measured.lab_failures.iter().map(|why| format!("{name}: {why}")));
            if let Some(why) = measured.rounds.iter().find_map(|round| round.not_recovered.as_ref()) {
                findings.push(format!("{name} {}: {why}", verdict::not_recovered(column)));
            }
            // Report the anomalies that show in no headline figure as findings.
            if measured.rounds.iter().any(|round| round.findings.misapplied > 0) {
                findings.push(format!("{name}: some writes were applied twice, out of order, or although refused; `redoubt-lab history check` on a round's history names them."));
            } else if measured.rounds.iter().any(|Round { findings: found, .. }| {
                found.keys_not_linearizable > found.lost + found.stale_reads
            }) {
                findings.push(format!("{name}: some keys were not linearizable without a lost write or a stale read; `redoubt-lab history check` on a round's history says why."));
            }
            let jobs_lost = measured.rounds.iter().filter_map(|round| round.jobs).map(|jobs| jobs.lost).sum();
            if jobs_lost > 0 {
                findings
                    .push(format!("{name} lost {} in all rounds.", counted(jobs_lost, "acknowledged job")));
            }
            if column.rounds_unchecked > 0 {
                let rounds = counted(column.rounds_unchecked, "round");
                findings
                    .push(format!("{name}: the losses of {rounds} are unknown, since keys were unreadable."));
            }
            if measured
                .rounds
                .iter()
                .any(|round| round.outage.is_open && round.outage.length_ms() >= verdict::NOTICEABLE_MS)
            {
                findings.push(format!(
                    "{name}: an outage lasted until the load ended, so its figure is a lower bound."
                ));
            }
        }
        let machine = &comparison.machine;
        let started = jiff::Timestamp::from_second(comparison.started_unix_s as i64).unwrap_or_default();
        let (verdict, reasons) = verdict::of(&series, comparison.workload.as_ref());
        Report {
            verdict,
            reasons,
            workload: comparison.workload.as_ref(),
            warning: late_warning(comparison.series.iter().flat_map(|series| &series.rounds)),
            findings,
            lab_failures,
            scenario: &comparison.scenario,
            command: &comparison.command,
            seed: comparison.seed,
            started: started.strftime("%Y-%m-%d %H:%M UTC").to_string(),
            lab_version: &comparison.lab_version,
            machine: format!(
                "{}, {}, {:.0} GiB, {}",
                machine.cpu,
                counted(machine.cores, "core"),
                machine.memory_bytes as f64 / f64::from(1 << 30),
                machine.kernel
            ),
            network: if comparison.netns { "a network namespace for each host" } else { "loopback" },
            jobs: comparison.jobs,
            series,
        }
    }
}

/// Gives the first system its colour, the same with an in-sync set another, and the rest the remaining ones in turn.
fn assign_hues(series: &mut [Column<'_>]) {
    let (mut others, first) = ((2..HUES).cycle(), series.first().map(|column| column.system));
    let mut has_set = false;
    for side in series.chunk_by_mut(Column::is_beside) {
        let hue = match (Some(side[0].system) == first, side[0].target_sync_replicas) {
            (true, 0) => 0,
            (true, _) if !std::mem::replace(&mut has_set, true) => 1,
            _ => others.next().unwrap_or_default(),
        };
        side.iter_mut().for_each(|column| column.hue = hue);
    }
}

/// The number of the round whose outages are nearest to the medians, among those that show the most deployments'
/// losses. All deployments show the same round, since random faults differ from one round to the next.
fn typical_round(series: &[Series]) -> usize {
    let mut by_number: BTreeMap<usize, (usize, usize, f64)> = BTreeMap::new();
    for Series { rounds, .. } in series {
        let middle_ms = median(rounds.iter().map(|round| round.outage.length_ms())).unwrap_or(0.0);
        for round in rounds {
            let (missing, losers, distance_ms) =
                by_number.entry(round.number).or_insert((series.len(), 0, 0.0));
            *losers += usize::from(round.findings.lost > 0);
            *missing = missing.saturating_sub(1);
            *distance_ms += (round.outage.length_ms() - middle_ms).abs();
        }
    }
    let nearest = by_number
        .into_iter()
        .min_by_key(|(_, (missing, losers, distance_ms))| (*missing, Reverse(*losers), *distance_ms as u64));
    nearest.map_or(0, |(number, _)| number)
}

impl Column<'_> {
    pub fn of(series: &Series, shown: usize) -> Column<'_> {
        let rounds = || series.rounds.iter();
        let clients = || rounds().flat_map(|round| &round.clients);
        let of_kind =
            |kind: &str| Spread::of(clients().filter(|own| own.kind == kind).map(|own| own.outage_ms));
        let latencies = Vec::from_iter(rounds().map(metrics::latencies));
        let at_percentile = |percent: f64| {
            let enough = latencies.iter().filter(|all| all.len() as f64 * (100.0 - percent) >= 100.0);
            Some((percent, Spread::of(enough.filter_map(|all| percentile(all, percent)))?))
        };
        Column {
            system: &series.system,
            version: &series.version,
            mode: series.mode,
            target_sync_replicas: series.target_sync_replicas,
            hue: 0,
            deployment: &series.deployment,
            rounds: series.rounds.len(),
            rounds_not_recovered: rounds().filter(|round| round.not_recovered.is_some()).count(),
            rounds_unchecked: rounds().filter(|round| round.unchecked).count(),
            writes_lost_in_all_rounds: rounds().map(|round| round.findings.lost).sum(),
            figures: metrics::all()
                .filter_map(|metric| {
                    Some((metric.key, Spread::of(rounds().filter_map(|round| metric.of(round)))?))
                })
                .collect(),
            outage_ms_by_client: clients()
                .filter_map(|own| Some((own.kind.as_str(), of_kind(&own.kind)?)))
                .collect(),
            latency_ms_by_percentile: PERCENTILES.into_iter().filter_map(at_percentile).collect(),
            shown_round: rounds()
                .find(|round| round.number == shown)
                .or(series.rounds.first())
                .map(Shown::of),
        }
    }

    pub fn figure(&self, metric: &Metric) -> Option<&Spread> {
        self.figures.get(metric.key)
    }

    /// Whether any round has counted the jobs of a queue.
    pub fn has_queue(&self) -> bool {
        self.figure(&metrics::JOBS[0]).is_some()
    }

    pub fn mode_name(&self) -> &'static str {
        match self.mode {
            Mode::Sentinel => "Sentinel",
            Mode::Cluster => "Cluster",
        }
    }

    /// The system with its setting, such as `redoubt + in-sync set`.
    pub fn side(&self) -> String {
        format!("{}{}", self.system, self.set_name())
    }

    /// Whether two columns differ in their mode alone.
    pub fn is_beside(&self, other: &Self) -> bool {
        (self.system, self.target_sync_replicas) == (other.system, other.target_sync_replicas)
    }

    /// The column's name, such as `redoubt Sentinel + in-sync set`.
    pub fn name(&self) -> String {
        format!("{} {}{}", self.system, self.mode_name(), self.set_name())
    }

    fn set_name(&self) -> String {
        match self.target_sync_replicas {
            0 => String::new(),
            1 => " + in-sync set".into(),
            replicas => format!(" + in-sync set of {replicas}"),
        }
    }

    /// The CSS class that gives the column's colour.
    pub fn class(&self) -> String {
        format!("hue{}", self.hue)
    }
}

impl Spread {
    fn of(values: impl Iterator<Item = f64>) -> Option<Spread> {
        let values = Vec::from_iter(values.map(rounded));
        let all = || values.iter().copied();
        Some(Spread {
            median: rounded(median(all())?),
            min: all().reduce(f64::min)?,
            max: all().reduce(f64::max)?,
            rounds: values.len(),
            values,
        })
    }

    /// The range, such as `990–1,020`; `None` if all rounds agree.
    pub fn range(&self) -> Option<String> {
        (self.min != self.max).then(|| format!("{}–{}", number(self.min), number(self.max)))
    }
}

impl Shown<'_> {
    fn of(round: &Round) -> Shown<'_> {
        let zero_ms = round.faults.first().map_or(0.0, |fault| fault.from_ms);
        // Adding zero turns -0 into 0.
        let since = |at_ms: f64| (at_ms - zero_ms).round() + 0.0;
        let mut logged: Vec<Line<'_>> = Vec::new();
        for event in &round.events {
            let at_ms = since(event.at_ms);
            let mut recent = logged.iter_mut().rev().take_while(|line| at_ms - line.at_ms <= SAME_EVENT_MS);
            match recent.find(|line| line.text == event.text) {
                Some(line) => line.servers.extend([event.source.as_str()]),
                None => logged.push(Line {
                    at_ms,
                    is_fault: false,
                    text: &event.text,
                    servers: [event.source.as_str()].into(),
                }),
            }
        }
        let done = round.faults.iter().map(|fault| Line {
            at_ms: since(fault.from_ms),
            is_fault: true,
            text: &fault.name,
            servers: fault.victims.iter().map(String::as_str).collect(),
        });
        let mut events = Vec::from_iter(done.chain(logged));
        events.sort_by(|a, b| a.at_ms.total_cmp(&b.at_ms));
        let mut named = BTreeSet::new();
        Shown {
            round,
            zero_ms,
            number: round.number,
            folder: &round.folder,
            writes_lost: round.findings.lost,
            outage_ms: rounded(round.outage.length_ms()),
            phases_ms: PHASES.iter().filter_map(|phase| phase.of(round)).map(rounded).collect(),
            faults: round
                .faults
                .iter()
                .map(|fault| fault.name.as_str())
                .filter(|name| named.insert(*name))
                .collect(),
            events,
        }
    }
}

/// Whether more than one system was measured.
pub fn has_peers(series: &[Column<'_>]) -> bool {
    series.iter().any(|column| column.system != series[0].system)
}

/// Rounds to a whole number from ten up, and to two significant digits below ten, so that no positive value becomes
/// zero.
fn rounded(value: f64) -> f64 {
    if value == 0.0 {
        return 0.0;
    }
    let scale = 10f64.powi((1 - value.abs().log10().floor() as i32).max(0));
    (value * scale).round() / scale
}

/// Formats a number with commas between the thousands.
pub fn number(value: f64) -> String {
    let mut text = value.abs().to_string();
    for at in (1..text.find('.').unwrap_or(text.len())).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    if value < 0.0 { format!("−{text}") } else { text }
}

/// A count with its noun, such as `1 round` or `5 rounds`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", number(count as f64), if count == 1 { "" } else { "s" })
}

/// Truncates a text to `limit` characters.
pub fn clipped(text: &str, limit: usize) -> String {
    text.char_indices().nth(limit).map_or_else(|| text.into(), |(at, _)| format!("{}…", &text[..at]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_anomaly_that_no_headline_figure_shows_is_a_finding() {
        for (lost, misapplied, remarks) in [(0, 0, 1), (1, 0, 0), (1, 1, 1)] {
            let mut round = Round::default();
            (round.findings.keys_not_linearizable, round.findings.lost) = (1, lost);
            round.findings.misapplied = misapplied;
            let (system, version, deployment, lab_failures) = Default::default();
            let series = vec![Series {
                system,
                version,
                mode: Mode::Cluster,
                target_sync_replicas: 0,
                deployment,
                rounds: vec![round],
                lab_failures,
            }];
            assert_eq!(Report::of(&Comparison { series, ..Comparison::default() }).findings.len(), remarks);
        }
    }

    #[test]
    fn the_losses_of_a_round_that_could_not_be_checked_are_unknown() {
        assert_eq!(metrics::HEADLINE[0].of(&Round { unchecked: true, ..Round::default() }), None);
    }

    #[test]
    fn numbers_are_short_and_a_small_one_is_not_zero() {
        let shown =
            [-0.0, 0.004_44, 0.5, 9.96, 123.4, -1_234.5, 1_234_567.0].map(|value| number(rounded(value)));
        assert_eq!(shown, ["0", "0.0044", "0.5", "10", "123", "−1,235", "1,234,567"]);
    }
}
