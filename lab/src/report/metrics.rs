//! The metrics of a report: each figure's name, its unit, and how it is read from one round.

use redoubt_harness::compare::results::{Op, Outcome, ReplayCounts, Round};
use redoubt_harness::statistics::{median, percentile};

/// A metric: one kind of figure in the report.
pub struct Metric {
    /// The metric's name in `report.json`.
    pub key: &'static str,
    pub label: &'static str,
    pub unit: &'static str,
    /// Whether any value above zero means that clients got wrong answers.
    pub is_harm: bool,
    read: fn(&Round) -> Option<f64>,
}

impl Metric {
    /// The metric's value in a round; `None` if the round did not measure it.
    pub fn of(&self, round: &Round) -> Option<f64> {
        (self.read)(round).filter(|_| !(self.is_harm && round.unchecked))
    }
}

const fn metric(
    key: &'static str,
    label: &'static str,
    unit: &'static str,
    read: fn(&Round) -> Option<f64>,
) -> Metric {
    Metric { key, label, unit, is_harm: false, read }
}

const fn harm(
    key: &'static str,
    label: &'static str,
    unit: &'static str,
    read: fn(&Round) -> Option<f64>,
) -> Metric {
    Metric { key, label, unit, is_harm: true, read }
}

pub const OUTAGE: Metric =
    metric("outage_ms", "Longest outage", "ms", |round| Some(round.outage.length_ms()));
pub const P99: Metric =
    metric("latency_p99_ms", "Latency of successes, p99", "ms", |round| percentile(&latencies(round), 99.0));
/// The time without a second copy for an average key, which means the same whatever the number of shards.
pub const ALONE: Metric = metric("mean_alone_ms", "Average key without a second copy", "ms", |round| {
    Some(round.alone_ms? / round.ranges.max(1) as f64)
});
pub const IDLE_MEMORY: Metric =
    metric("memory_mib", "Memory", "MiB", |round| Some(mib(round.cost?.memory_bytes)));
const UNSUCCESSFUL: Metric = metric("unsuccessful_percent", "Requests failed or unanswered", "%", |round| {
    percent(round.findings.failed + round.findings.unknown, round.findings.requests)
});
const TWO_MASTERS: Metric =
    harm("two_masters_ms", "Time with two masters", "ms", |round| Some(round.findings.two_masters_ms));

/// The metrics of the report's first table.
pub const HEADLINE: [Metric; 6] = [
    harm("writes_lost", "Acknowledged writes lost", "", |round| Some(round.findings.lost as f64)),
    OUTAGE,
    UNSUCCESSFUL,
    harm("stale_reads", "Stale reads", "", |round| Some(round.findings.stale_reads as f64)),
    TWO_MASTERS,
    P99,
];

pub const PEAK: Metric = metric("workload_peak_per_s", "Peak throughput", "requests/s", |round| {
    Some(round.replayed?.peak_per_second)
});
pub const REPLAY_MEDIAN: Metric =
    metric("workload_median_ms", "Latency, median", "ms", |round| round.replayed?.counts.median_ms);
pub const REPLAY_P99: Metric =
    metric("workload_p99_ms", "Latency, p99", "ms", |round| round.replayed?.counts.p99_ms);
pub const REFUSED: Metric = metric("workload_refused_percent", "Refused across slots", "%", |round| {
    replayed_percent(round, |counts| counts.refused)
});
pub const LOADED_MEMORY: Metric = metric("workload_memory_mib", "Memory with the data", "MiB", |round| {
    Some(mib(round.replayed?.memory_bytes))
});

/// The metrics of a recorded workload.
pub const WORKLOAD: [Metric; 9] = [
    PEAK,
    metric("workload_served_per_s", "Served amid faults", "requests/s", |round| {
        Some(round.replayed?.counts.served as f64 / round.replayed?.counts.seconds)
            .filter(|rate| rate.is_finite())
    }),
    REPLAY_MEDIAN,
    REPLAY_P99,
    REFUSED,
    metric("workload_failed_percent", "Failed amid faults", "%", |round| {
        replayed_percent(round, |counts| counts.failed)
    }),
    metric("workload_mismatched_percent", "Errors of stand-in data", "%", |round| {
        replayed_percent(round, |counts| counts.mismatched)
    }),
    metric("workload_data_mib", "Data on the masters", "MiB", |round| Some(mib(round.replayed?.data_bytes))),
    LOADED_MEMORY,
];

/// The metrics of a scenario with a queue.
pub const JOBS: [Metric; 4] = [
    harm("jobs_lost", "Acknowledged jobs lost", "", |round| Some(round.jobs?.lost as f64)),
    harm("jobs_repeated", "Jobs handed out again", "", |round| Some(round.jobs?.repeated as f64)),
    metric("jobs_acknowledged", "Jobs acknowledged", "", |round| Some(round.jobs?.acknowledged as f64)),
    metric("jobs_done", "Jobs done", "", |round| Some(round.jobs?.done as f64)),
];

/// The parts of an outage, in their order.
pub const PHASES: [Metric; 4] = [
    metric("detection_ms", "Detection", "ms", |round| Some(round.phases?.detection_ms)),
    metric("election_ms", "Election", "ms", |round| Some(round.phases?.election_ms)),
    metric("promotion_ms", "Promotion", "ms", |round| Some(round.phases?.promotion_ms)),
    metric("discovery_ms", "Client discovery", "ms", |round| Some(round.phases?.discovery_ms)),
];

pub const EXTENT: [Metric; 2] = [
    metric("mean_unavailable_ms", "Downtime of an average key", "ms", |round| {
        let total_ms: f64 = round.outages.iter().map(|outage| outage.length_ms()).sum();
        Some(total_ms / round.ranges.max(1) as f64)
    }),
    ALONE,
];

/// The metrics of the servers' work, as opposed to what clients saw.
pub const RECOVERY: [Metric; 6] = [
    metric("failovers", "Failovers", "", |round| Some(round.failovers() as f64)),
    metric("alone_ms", "Time without a second copy", "ms", |round| round.alone_ms),
    metric("full_syncs", "Full synchronisations", "", |round| Some(round.full_syncs() as f64)),
    metric("down_reports", "Cluster or master seen down", "", |round| Some(round.down_reports() as f64)),
    metric("written_mib", "Written to disks", "MiB", |round| Some(mib(round.written_bytes?))),
    metric("status_findings", "Findings of status in the end", "", |round| {
        Some(round.status_findings.as_ref()?.len() as f64)
    }),
];

pub const LATENCY: [Metric; 3] = [
    metric("latency_p999_ms", "Latency of successes, p99.9", "ms", |round| {
        percentile(&latencies(round), 99.9)
    }),
    metric("read_latency_ms", "Latency of reads, median", "ms", |round| {
        let reads =
            round.requests.iter().filter(|point| (point.op, point.outcome) == (Op::Read, Outcome::Ok));
        median(reads.map(|point| point.latency_ms))
    }),
    metric("longest_pause_ms", "Longest pause of one client", "ms", |round| round.longest_pause_ms),
];

pub const HISTORY: [Metric; 6] = [
    metric("writes_acknowledged", "Writes acknowledged", "", |round| {
        Some(round.findings.acknowledged as f64)
    }),
    metric("requests_unknown", "Requests unanswered", "", |round| Some(round.findings.unknown as f64)),
    harm("writes_came_back", "Writes gone and back", "", |round| Some(round.findings.came_back as f64)),
    harm("backward_reads", "Reads back in time", "", |round| Some(round.findings.backward_reads as f64)),
    harm("reads_of_lost", "Reads of a lost write", "", |round| Some(round.findings.reads_of_lost as f64)),
    harm("keys_not_linearizable", "Keys not linearizable", "", |round| {
        Some(round.findings.keys_not_linearizable as f64)
    }),
];

pub const COST: [Metric; 5] = [
    metric("processes", "Processes", "", |round| Some(round.cost?.processes as f64)),
    IDLE_MEMORY,
    metric("connections", "Connections", "", |round| Some(round.cost?.connections as f64)),
    metric("messages_per_s", "Messages a second", "", |round| Some(round.cost?.messages_per_s)),
    metric("cpu_percent", "CPU, of one core", "%", |round| Some(round.cost?.cpu_percent)),
];

pub fn all() -> impl Iterator<Item = Metric> {
    HEADLINE
        .into_iter()
        .chain(WORKLOAD)
        .chain(JOBS)
        .chain(LATENCY)
        .chain(PHASES)
        .chain(EXTENT)
        .chain(RECOVERY)
        .chain(HISTORY)
        .chain(COST)
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

fn replayed_percent(round: &Round, part: fn(&ReplayCounts) -> u64) -> Option<f64> {
    let counts = round.replayed?.counts;
    percent(part(&counts) as usize, (counts.served + counts.refused + counts.failed) as usize)
}

fn percent(part: usize, whole: usize) -> Option<f64> {
    (whole > 0).then(|| 100.0 * part as f64 / whole as f64)
}

/// The latencies of the requests that succeeded, in rising order.
pub fn latencies(round: &Round) -> Vec<f64> {
    let succeeded = round.requests.iter().filter(|point| point.outcome == Outcome::Ok);
    let mut all = Vec::from_iter(succeeded.map(|point| point.latency_ms));
    all.sort_by(f64::total_cmp);
    all
}
