//! The measurements of a comparison, as plain data: the runner fills them in, and the report reads them.
//!
//! Times of a round are milliseconds since the start of its load. Nothing here is a median: rounds are listed one by
//! one.

use redoubt_workload::fitness::Finding;
use serde::{Deserialize, Serialize};

use crate::error::{LabError, Result};
pub use crate::history::{Op, Outcome};
pub use crate::traffic::{JobCounts, ReplayCounts};

/// The results of one scenario on all systems and modes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Comparison {
    /// The version of the lab.
    pub lab_version: String,
    /// The start of the comparison, in Unix seconds.
    pub started_unix_s: u64,
    /// The command line that repeats the comparison.
    pub command: String,
    /// The machine that the comparison ran on.
    pub machine: Machine,
    /// The scenario that was run.
    pub scenario: ScenarioText,
    /// The recording that was replayed beside the scenario's load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<WorkloadText>,
    /// The seed of the first round; each further round takes the next number.
    pub seed: u64,
    /// Whether each host had a network namespace, or all shared the loopback.
    pub netns: bool,
    /// How many rounds ran side by side.
    pub jobs: usize,
    /// The series: Redoubt without an in-sync set, with one, then the other systems; each in Sentinel mode first. A
    /// scenario may have only one mode.
    pub series: Vec<Series>,
}

/// The machine of a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The processor's model.
    pub cpu: String,
    /// The cores that the lab may use.
    pub cores: usize,
    /// The machine's memory.
    pub memory_bytes: u64,
    /// The kernel, such as `Linux 6.1.0`.
    pub kernel: String,
}

/// A scenario as the report describes it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ScenarioText {
    /// The scenario's file name without the extension, such as `kill`.
    pub name: String,
    /// The scenario's description in one sentence; may be empty.
    pub description: String,
    /// A description of the load.
    pub load: String,
    /// `down-after-milliseconds` and `cluster-node-timeout`.
    pub down_after_ms: u64,
    /// The directives that the scenario adds, one line for each kind of server that gets some.
    #[serde(default)]
    pub directives: Vec<String>,
    /// A sentence on how the deployment differs from the default of `redoubtctl init`, beyond the directives.
    #[serde(default)]
    pub departure: Option<String>,
    /// The text of the scenario's file.
    pub yaml: String,
}

/// A recorded workload as the report describes it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct WorkloadText {
    /// The file's name, its source, and the rate and the number of keys of the replay.
    pub description: String,
    /// The requests that fall due in a second.
    pub per_second: f64,
    /// All that stands between the workload and a cluster.
    pub findings: Vec<Finding>,
}

/// The figures of a recorded workload in one round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Replayed {
    /// The resident memory of all servers, once they have the data.
    pub memory_bytes: u64,
    /// The `used_memory_dataset` of the masters then, to compare with that of the source.
    pub data_bytes: u64,
    /// The requests served in a second before any fault, from clients that send as fast as they are answered.
    pub peak_per_second: f64,
    /// The requests at the recorded rate, during the faults.
    pub counts: ReplayCounts,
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
    /// The mode's name in files and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Sentinel => "sentinel",
            Mode::Cluster => "cluster",
        }
    }

    /// Fails if one of the other mode's options was given.
    pub fn refuses(self, options: &[(&str, bool)]) -> Result<()> {
        let other = if self == Mode::Sentinel { Mode::Cluster } else { Mode::Sentinel };
        match options.iter().find(|(_, given)| *given) {
            Some((option, _)) => Err(LabError::Other(format!("{option} needs --mode {}", other.name()))),
            None => Ok(()),
        }
    }
}

/// The rounds of one system in one mode.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Series {
    /// `redoubt`, or a name given with `--also`.
    pub system: String,
    /// The system's version, such as `7.0.15`.
    pub version: String,
    /// The mode in which the system ran: Sentinel or cluster.
    pub mode: Mode,
    /// The replicas that the in-sync set was to have; 0 for asynchronous replication.
    #[serde(default)]
    pub target_sync_replicas: usize,
    /// A description of the deployment, such as `1 master, 2 replicas, 3 Sentinels`.
    pub deployment: String,
    /// The rounds that were measured; may be empty.
    pub rounds: Vec<Round>,
    /// The errors of the rounds that were not measured. These are failures of the lab and say nothing about the system.
    pub lab_failures: Vec<String>,
}

/// The results of one round: a fresh deployment, taken through the scenario once.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Round {
    /// The round's number, from 1.
    pub number: usize,
    /// The seed of the round's load and random faults.
    pub seed: u64,
    /// The folder with the round's logs, configurations and history, relative to the report.
    pub folder: String,
    /// How long the load ran.
    pub duration_ms: f64,
    /// The faults, ordered by start time; may be empty.
    pub faults: Vec<FaultRegion>,
    /// The checker's findings.
    pub findings: Counts,
    /// The counts of done, lost and repeated jobs, if the scenario has a queue and its lists could be read in the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jobs: Option<JobCounts>,
    /// The figures of the recorded workload, if one was replayed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replayed: Option<Replayed>,
    /// How many key ranges there are: 1 in Sentinel mode, the shards in a cluster.
    pub ranges: usize,
    /// Each period of 100 ms or more in which a key range acknowledged no write.
    pub outages: Vec<Outage>,
    /// The longest wait of a key range for an acknowledgement, however short: "the outage" of the round.
    pub outage: Outage,
    /// The phases of the round's longest outage, if a failover ended it.
    pub phases: Option<Phases>,
    /// The figures for each kind of client.
    pub clients: Vec<ClientFigures>,
    /// The problem that remained when the lab gave up waiting after the last fault. A finding about the system.
    pub not_recovered: Option<String>,
    /// Whether the keys could not be read in the end. Losses and stale reads are then unknown, and show as 0 in
    /// `findings`.
    pub unchecked: bool,
    /// The lab's own longest delay in sending a request or injecting a fault.
    #[serde(default)]
    pub lab_late_ms: f64,
    /// How many slots belonged to another shard in the end than at the start.
    #[serde(default)]
    pub slots_moved: usize,
    /// The time in which shards took writes without a second copy, added up.
    #[serde(default)]
    pub alone_ms: Option<f64>,
    /// The longest that any one client waited between two acknowledgements.
    #[serde(default)]
    pub longest_pause_ms: Option<f64>,
    /// The bytes that all servers wrote to the disk during the load and the recovery.
    #[serde(default)]
    pub written_bytes: Option<u64>,
    /// The names of the findings of `redoubtctl status --strict` in the end. Only Redoubt with the files of `init` is asked.
    #[serde(default)]
    pub status_findings: Option<Vec<String>>,
    /// The idle cost, measured before the load unless the scenario leaves it out.
    pub cost: Option<Cost>,
    /// The events, in time order.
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
        self.events.iter().filter(|event| event.is_full_sync()).count()
    }

    /// How often a node reported its cluster down, or a Sentinel had a quorum that its master was down.
    pub fn down_reports(&self) -> usize {
        self.count_events(&["Cluster state changed: fail", "+odown"])
    }

    /// How often a replica became a master, for whatever reason.
    pub fn failovers(&self) -> usize {
        self.count_events(&["MASTER MODE enabled", "Failover election won"])
    }

    /// How often a master that was to hand over ended without a successor.
    pub fn failed_handovers(&self) -> usize {
        self.count_events(&["Shutting down as the master"])
    }

    fn count_events(&self, parts: &[&str]) -> usize {
        self.events.iter().filter(|event| parts.iter().any(|part| event.text.contains(part))).count()
    }
}

/// A warning for the reader if the lab ran late in any of `rounds`.
pub fn late_warning<'a>(rounds: impl Iterator<Item = &'a Round>) -> Option<String> {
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

/// A fault, from its injection until it was healed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FaultRegion {
    /// The fault's name, such as `kill master`.
    pub name: String,
    /// The servers that the fault hit, such as `node-1`.
    pub victims: Vec<String>,
    /// The time at which the fault was injected.
    pub from_ms: f64,
    /// The time at which the fault was healed.
    pub to_ms: f64,
}

/// The checker's findings in numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Counts {
    /// The total number of requests.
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
    /// Reads that returned an older value than an earlier read.
    pub backward_reads: usize,
    /// Reads of a value that was lost later.
    pub reads_of_lost: usize,
    /// Keys with any anomaly.
    pub keys_not_linearizable: usize,
    /// The time during which two masters took writes to the same key range.
    pub two_masters_ms: f64,
}

/// A period in which a key range acknowledged no write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Outage {
    /// The key range that had the outage.
    pub range: usize,
    /// The time of the last acknowledgement before the outage.
    pub from_ms: f64,
    /// The time of the first acknowledgement after the outage, or the end of the load.
    pub to_ms: f64,
    /// Whether the outage lasted until the load ended.
    pub is_open: bool,
}

impl Outage {
    /// The length of the outage.
    pub fn length_ms(&self) -> f64 {
        self.to_ms - self.from_ms
    }
}

/// The consecutive phases of an outage. They add up to its length.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Phases {
    /// The time until enough servers agreed that the master was down.
    pub detection_ms: f64,
    /// The further time until a Sentinel or a replica had won the vote.
    pub election_ms: f64,
    /// The further time until the new master was promoted and announced.
    pub promotion_ms: f64,
    /// The further time until the new master acknowledged a client's write.
    pub discovery_ms: f64,
}

/// The figures of the clients of one kind.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientFigures {
    /// The kind of client: `sentinel`, `cluster`, `virtual-address` or `plain`; with `, cut off` for clients behind a
    /// partition.
    pub kind: String,
    /// The number of requests that the clients of this kind sent.
    pub requests: usize,
    /// The number of requests that failed or were not answered.
    pub errors: usize,
    /// The longest wait of this kind of client for an acknowledgement in one key range.
    pub outage_ms: f64,
}

/// The resources that a whole deployment uses without load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Cost {
    /// The number of processes: nodes, Sentinels and agents.
    pub processes: usize,
    /// The resident memory of all processes.
    pub memory_bytes: u64,
    /// The number of TCP connections between the processes.
    pub connections: usize,
    /// TCP segments with data per second, on the connections between the processes.
    pub messages_per_s: f64,
    /// The bytes in those segments. Earlier releases did not count them.
    #[serde(default)]
    pub bytes_per_s: f64,
    /// Processor time; 100 is one core.
    pub cpu_percent: f64,
}

/// A line of a server's log that reports a change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The time of the event.
    pub at_ms: f64,
    /// The server that logged the event, such as `sentinel-2`.
    pub source: String,
    /// The event's text, with addresses and ids replaced by names.
    pub text: String,
}

impl Event {
    /// Whether a replica has just copied its master's whole dataset.
    pub fn is_full_sync(&self) -> bool {
        self.text.contains("sync: Finished with success")
    }
}

/// One request of the load, as the report plots it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// The time at which the request was due.
    pub due_ms: f64,
    /// The time from when the request was due until it ended.
    pub latency_ms: f64,
    /// The request's operation.
    pub op: Op,
    /// The request's outcome.
    pub outcome: Outcome,
    /// The request's key range.
    pub range: usize,
    /// Whether the request is an acknowledged write that is missing in the end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_lost: bool,
}
