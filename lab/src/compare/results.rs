//! What a comparison measured, as plain data: the runner fills it, the report reads it.
//!
//! Times of a round are milliseconds since the start of its load. Nothing here is a median: rounds stand one by one.

use serde::{Deserialize, Serialize};

pub use crate::history::{Op, Outcome};

/// One scenario on all systems and modes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Comparison {
    /// The version of the lab.
    pub lab_version: String,
    /// When it began, in seconds since 1970.
    pub started_unix_s: u64,
    /// The command line that repeats it.
    pub command: String,
    /// Where it ran.
    pub machine: Machine,
    /// What was done.
    pub scenario: ScenarioText,
    /// The seed of the first round; each further round takes the next number.
    pub seed: u64,
    /// Whether each host had a network namespace, or all shared the loopback.
    pub netns: bool,
    /// How many rounds ran side by side.
    pub jobs: usize,
    /// Redoubt first, and of each system Sentinel mode first. A scenario may have one mode only.
    pub series: Vec<Series>,
}

/// The machine of a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The processor's model.
    pub cpu: String,
    /// The cores that the lab may use.
    pub cores: usize,
    /// Its memory.
    pub memory_bytes: u64,
    /// As `Linux 6.1.0`.
    pub kernel: String,
}

/// A scenario for readers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ScenarioText {
    /// Its file's name without the ending, as `kill`.
    pub name: String,
    /// What happens, in one sentence; may be empty.
    pub description: String,
    /// The load in words.
    pub load: String,
    /// `down-after-milliseconds` and `cluster-node-timeout`.
    pub down_after_ms: u64,
    /// The directives that it adds, a line for each kind of server that gets some.
    #[serde(default)]
    pub directives: Vec<String>,
    /// Its file.
    pub yaml: String,
}

/// Who replaces a master that fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Sentinels supervise a master and its replicas
    Sentinel,
    /// Several masters share the slots and supervise each other
    Cluster,
}

impl Mode {
    /// As in files and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Sentinel => "sentinel",
            Mode::Cluster => "cluster",
        }
    }
}

/// The rounds of one system in one mode.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Series {
    /// `redoubt`, or a name given with `--also`.
    pub system: String,
    /// Its version, as `7.0.15`.
    pub version: String,
    /// The mode.
    pub mode: Mode,
    /// The deployment in words, as `1 master, 2 replicas, 3 Sentinels`.
    pub deployment: String,
    /// The rounds that were measured; may be none.
    pub rounds: Vec<Round>,
    /// Why other rounds were not. These are failures of the lab and say nothing about the system.
    pub lab_failures: Vec<String>,
}

/// A fresh deployment, taken through the scenario once.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Round {
    /// From 1.
    pub number: usize,
    /// The seed of its load and its random faults.
    pub seed: u64,
    /// Its logs, configurations and history, relative to the report.
    pub folder: String,
    /// How long the load ran.
    pub duration_ms: f64,
    /// In the order of their starts; may be none.
    pub faults: Vec<FaultRegion>,
    /// What the checker found.
    pub findings: Counts,
    /// How many key ranges there are: 1 in Sentinel mode, the shards in a cluster.
    pub ranges: usize,
    /// Each time of 100 ms or more in which a key range acknowledged no write.
    pub outages: Vec<Outage>,
    /// The longest wait of a key range for an acknowledgement, however short: "the outage" of the round.
    pub outage: Outage,
    /// The parts of that outage, if a failover ended it.
    pub phases: Option<Phases>,
    /// What each kind of client saw.
    pub clients: Vec<ClientFigures>,
    /// What was still wrong when the lab gave up waiting after the last fault. A finding about the system.
    pub not_recovered: Option<String>,
    /// The keys could not be read in the end, so losses and stale reads are unknown, and stand as 0 in `findings`.
    pub unchecked: bool,
    /// The longest delay with which the lab itself sent a request or came to a fault.
    #[serde(default)]
    pub lab_late_ms: f64,
    /// Measured before the load, unless the scenario leaves it out.
    pub cost: Option<Cost>,
    /// In the order of their times.
    pub events: Vec<Event>,
    /// Every request, in the order in which they were due.
    pub requests: Vec<Point>,
}

impl Round {
    /// Whether the lab ran so late that the servers on its machine may have stalled too.
    pub fn lab_ran_late(&self) -> bool {
        self.lab_late_ms > 1_000.0
    }

    /// How often a replica copied its master's whole dataset.
    pub fn full_syncs(&self) -> usize {
        self.count_events(&["sync: Finished with success"])
    }

    /// How often a node found its cluster down, or a Sentinel a quorum for its master being down.
    pub fn down_reports(&self) -> usize {
        self.count_events(&["Cluster state changed: fail", "+odown"])
    }

    /// How often a master that was to hand over ended without a successor.
    pub fn failed_handovers(&self) -> usize {
        self.count_events(&["Shutting down as the master"])
    }

    fn count_events(&self, parts: &[&str]) -> usize {
        self.events.iter().filter(|event| parts.iter().any(|part| event.text.contains(part))).count()
    }
}

/// What a reader must know if the lab ran late in some of these rounds.
pub(crate) fn late_warning<'a>(rounds: impl Iterator<Item = &'a Round>) -> Option<String> {
    let late = Vec::from_iter(rounds.filter(|round| round.lab_ran_late()));
    let worst = late.iter().max_by(|a, b| a.lab_late_ms.total_cmp(&b.lab_late_ms))?;
    Some(format!(
        "Warning: the lab itself ran late in {} of the rounds, by up to {:.1} s ({}). Outages and failures to recover \
         may come from a stalled machine; lost writes still count. Repeat with fewer --jobs, or on a quiet machine.",
        late.len(),
        worst.lab_late_ms / 1e3,
        worst.folder
    ))
}

/// A fault, from when it was done until it was mended.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FaultRegion {
    /// As `kill master`.
    pub name: String,
    /// The servers that it hit, as `node-1`.
    pub victims: Vec<String>,
    /// Its start.
    pub from_ms: f64,
    /// Its end.
    pub to_ms: f64,
}

/// The checker's findings in numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Counts {
    /// All requests.
    pub requests: usize,
    /// Acknowledged writes.
    pub acknowledged: usize,
    /// Requests that were not executed.
    pub failed: usize,
    /// Requests that may have been executed or not.
    pub unknown: usize,
    /// Acknowledged writes that are missing in the end.
    pub lost: usize,
    /// Writes that vanished and came back.
    pub came_back: usize,
    /// Writes that were applied twice, out of order, or although they were refused.
    pub misapplied: usize,
    /// Reads that missed an acknowledged write.
    pub stale_reads: usize,
    /// Reads that went back in time.
    pub backward_reads: usize,
    /// Reads of a value that was lost later.
    pub reads_of_lost: usize,
    /// Keys with any anomaly.
    pub keys_not_linearizable: usize,
    /// For how long two masters took writes to the same key range.
    pub two_masters_ms: f64,
}

/// A time in which a key range acknowledged no write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Outage {
    /// The key range.
    pub range: usize,
    /// The last acknowledgement before.
    pub from_ms: f64,
    /// The first one after, or the end of the load.
    pub to_ms: f64,
    /// It lasted until the load ended.
    pub is_open: bool,
}

impl Outage {
    /// How long it is.
    pub fn length_ms(&self) -> f64 {
        self.to_ms - self.from_ms
    }
}

/// The parts of an outage, in their order. They add up to it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Phases {
    /// Until enough servers agreed that the master was down.
    pub detection_ms: f64,
    /// Until a Sentinel or a replica had won the vote.
    pub election_ms: f64,
    /// Until the new master was there and announced.
    pub promotion_ms: f64,
    /// Until it acknowledged a client's write.
    pub discovery_ms: f64,
}

/// What the clients of one kind saw.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientFigures {
    /// `sentinel`, `cluster`, `virtual-address` or `plain`; with `, cut off` for those behind a partition.
    pub kind: String,
    /// Their requests.
    pub requests: usize,
    /// Those that failed or stayed unanswered.
    pub errors: usize,
    /// Their longest wait for an acknowledgement in one key range.
    pub outage_ms: f64,
}

/// What a whole deployment takes without load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Cost {
    /// Nodes, Sentinels and agents.
    pub processes: usize,
    /// Their resident memory.
    pub memory_bytes: u64,
    /// TCP connections between them.
    pub connections: usize,
    /// TCP segments with data on those connections.
    pub messages_per_s: f64,
    /// Processor time; 100 is one core.
    pub cpu_percent: f64,
}

/// A line of a server's log that tells of a change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// When.
    pub at_ms: f64,
    /// Who, as `sentinel-2`.
    pub source: String,
    /// What, with names in the place of addresses and ids.
    pub text: String,
}

/// One request.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// When it was due.
    pub due_ms: f64,
    /// From then until its end.
    pub latency_ms: f64,
    /// What it asked for.
    pub op: Op,
    /// What became of it.
    pub outcome: Outcome,
    /// Its key range.
    pub range: usize,
}
