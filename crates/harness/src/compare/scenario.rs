//! A scenario: the deployments, the load and the faults of a comparison.
//!
//! `configs/lab/README.md` documents every key for users, and a test holds it to that.

use std::path::Path;
use std::time::Duration;

use redoubt_vip_hook::config::decode;
use serde::{Deserialize, Serialize};

use super::checks::within;
use super::disks::SlowDisks;
use super::filling::Dataset;
use super::results::{Mode, ScenarioText};
use super::schedule::{Action, Fault, Random};
use crate::error::{LabError, Result};
use crate::traffic::{Distribution, Kind, Profile, VALUE_BYTES, Workers};

const FILE_LIMIT_BYTES: u64 = 1 << 20;
/// The directives of the in-sync set. A scenario that has one of them among its lines runs only as it is written.
const SET_DIRECTIVES: [&str; 3] = ["target-sync-replicas", "min-sync-replicas", "max-unacknowledged-ms"];
/// The default of `redoubtctl init --down-after`.
pub const INIT_DOWN_AFTER_MS: u64 = 3_000;
/// The sites of a scenario with a standby. The first serves at first.
pub const SITES: [&str; 2] = ["north", "south"];

/// The keys of a scenario's file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case", expecting = "keys such as `faults:`")]
pub struct Scenario {
    pub description: String,
    pub modes: Vec<Mode>,
    /// The servers run with the files that `redoubtctl init` writes.
    pub init: bool,
    pub init_options: Vec<String>,
    pub zones: usize,
    /// As many hosts again stand by at a second site.
    pub standby: bool,
    pub line: Option<Line>,
    pub target_sync_replicas: Vec<usize>,
    pub down_after_ms: u64,
    pub idle_ms: u64,
    pub duration_ms: u64,
    pub repeat: u64,
    pub recovery_ms: u64,
    pub host_names: bool,
    pub memory_disks: bool,
    pub slow_disks: Option<SlowDisks>,
    pub round_trip_ms: u64,
    pub dataset: Dataset,
    pub node_config: Vec<String>,
    pub sentinel: SentinelMode,
    pub cluster: ClusterMode,
    pub load: Load,
    pub queue: Option<Workers>,
    pub faults: Vec<Fault>,
    pub random: Option<Random>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case", expecting = "keys such as `replicas:`")]
pub struct SentinelMode {
    pub replicas: usize,
    pub sentinels: usize,
    pub clients: Vec<Clients>,
    pub redoubt_config: Vec<String>,
    pub sentinel_config: Vec<String>,
    pub mover: Mover,
}

/// The connection between two zones or sites.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case", expecting = "keys such as `round-trip-ms:`")]
pub struct Line {
    pub round_trip_ms: u64,
    /// The bandwidth into each zone, if it is limited.
    pub kbit: Option<u64>,
}

/// What moves a virtual address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mover {
    Agent,
    /// The commonly used shell script, which each Sentinel calls.
    Script,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case", expecting = "keys such as `masters:`")]
pub struct ClusterMode {
    pub masters: usize,
    pub replicas: usize,
    /// The number of hosts of a deployment from `init`, if that is not one for each master.
    pub hosts: Option<usize>,
    pub clients: Vec<Clients>,
    pub redoubt_config: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "kebab-case",
    expecting = "clients such as `{kind: plain, count: 2}`"
)]
pub struct Clients {
    pub kind: Kind,
    pub count: usize,
    #[serde(default)]
    pub cut_off: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case", expecting = "keys such as `rate:`")]
pub struct Load {
    pub rate: u64,
    pub read_percent: u32,
    pub keys: u32,
    pub distribution: Distribution,
    pub value_bytes: Span,
    pub pipeline: u64,
    pub timeout_ms: u64,
    /// If set, each client waits for its answer, and sends at most one request in this time.
    pub pace_ms: Option<u64>,
}

/// A number, or the two bounds between which a number is drawn at random.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = "a size or a time is one whole number, or two as in `[100, 500]`")]
pub enum Span {
    Exactly(u64),
    Between(u64, u64),
}

impl Span {
    pub fn ends(self) -> (u64, u64) {
        match self {
            Span::Exactly(number) => (number, number),
            Span::Between(a, b) => (a.min(b), a.max(b)),
        }
    }

    pub fn check(self, key: &str, least: u64, most: u64) -> Result<(), String> {
        within(key, self.ends().0, least, most).and(within(key, self.ends().1, least, most))
    }
}

impl Default for Scenario {
    fn default() -> Scenario {
        Scenario {
            description: String::new(),
            modes: vec![Mode::Sentinel, Mode::Cluster],
            init: false,
            init_options: Vec::new(),
            zones: 0,
            standby: false,
            line: None,
            target_sync_replicas: vec![0, 1],
            down_after_ms: 1_000,
            idle_ms: 2_000,
            duration_ms: 6_000,
            repeat: 1,
            recovery_ms: 40_000,
            host_names: false,
            memory_disks: false,
            slow_disks: None,
            round_trip_ms: 0,
            dataset: Dataset::default(),
            node_config: Vec::new(),
            sentinel: SentinelMode::default(),
            cluster: ClusterMode::default(),
            load: Load::default(),
            queue: None,
            faults: Vec::new(),
            random: None,
        }
    }
}

impl Default for SentinelMode {
    fn default() -> SentinelMode {
        SentinelMode {
            replicas: 2,
            sentinels: 3,
            clients: Clients::usual(Kind::Sentinel),
            redoubt_config: Vec::new(),
            sentinel_config: Vec::new(),
            mover: Mover::Agent,
        }
    }
}

impl Default for ClusterMode {
    fn default() -> ClusterMode {
        ClusterMode {
            masters: 3,
            replicas: 1,
            hosts: None,
            clients: Clients::usual(Kind::Cluster),
            redoubt_config: Vec::new(),
        }
    }
}

impl Default for Load {
    fn default() -> Load {
        Load {
            rate: 400,
            read_percent: 20,
            keys: 200,
            distribution: Distribution::Uniform,
            value_bytes: Span::Exactly(VALUE_BYTES as u64),
            pipeline: 1,
            timeout_ms: 250,
            pace_ms: None,
        }
    }
}

impl Clients {
    pub fn usual(kind: Kind) -> Vec<Clients> {
        vec![Clients { kind, count: 4, cut_off: false }]
    }
}

impl Load {
    pub fn profile(self, seed: u64) -> Profile {
        let Load { rate, read_percent, keys, distribution, pipeline, .. } = self;
        let (least, most) = self.value_bytes.ends();
        let (value_bytes, timeout) =
            ((least as usize, most as usize), Duration::from_millis(self.timeout_ms));
        Profile {
            rate,
            read_percent,
            keys,
            distribution,
            value_bytes,
            pipeline,
            timeout,
            seed,
            closed_loop: self.pace_ms.map(Duration::from_millis),
            ..Profile::default()
        }
    }

    fn in_words(self) -> String {
        let Load { rate, read_percent, keys, pipeline, .. } = self;
        let bytes = match self.value_bytes {
            Span::Exactly(bytes) => bytes.to_string(),
            Span::Between(least, most) => format!("{least} to {most}"),
        };
        let batches = if pipeline > 1 { format!(" in pipelines of {pipeline}") } else { String::new() };
        let spread = spelled(self.distribution);
        let pace = match self.pace_ms {
            Some(ms) => format!("one request at a time from each client, at least {ms} ms apart"),
            None => format!("{rate} requests a second{batches}"),
        };
        format!("{pace}, {read_percent}% reads, {keys} keys ({spread}), values of {bytes} bytes")
    }
}

impl Scenario {
    pub fn load(path: &Path) -> Result<(Scenario, ScenarioText)> {
        let wrong = |what: String| {
            LabError::Other(format!("{}: {what} (configs/lab/README.md describes scenarios)", path.display()))
        };
        let metadata = path.metadata().map_err(|error| wrong(error.to_string()))?;
        if !metadata.is_file() || metadata.len() > FILE_LIMIT_BYTES {
            return Err(wrong("a scenario is a file of at most 1 MB".into()));
        }
        let bytes = std::fs::read(path).map_err(LabError::file("read", path))?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        if name.chars().all(|c| c == '.') || name.contains(char::is_control) {
            return Err(wrong("its name cannot become that of a folder: rename it".into()));
        }
        decode(&bytes).and_then(|yaml| Ok(Scenario::parse(&yaml)?.with_text(&name, &yaml))).map_err(wrong)
    }

    pub fn parse(yaml: &str) -> Result<Scenario, String> {
        let scenario: Option<Scenario> = super::spelling::read(yaml)?;
        let mut scenario =
            scenario.ok_or("the file is empty; write `faults: []` for a run without faults")?;
        if scenario.init {
            let keys: serde_yaml::Mapping = super::spelling::read(yaml)?;
            if !keys.contains_key("down-after-ms") {
                scenario.down_after_ms = INIT_DOWN_AFTER_MS;
            }
            if !keys.contains_key("target-sync-replicas") {
                scenario.target_sync_replicas = vec![1];
            }
        }
        scenario.modes.sort();
        scenario.modes.dedup();
        scenario.target_sync_replicas.sort();
        scenario.target_sync_replicas.dedup();
        scenario.check()?;
        Ok(scenario)
    }

    /// Puts the deployment of `redoubtctl init` in the place of the lab's own, and adds `options` to that command.
    pub fn use_init(&mut self, options: &[String]) -> Result<()> {
        if !self.init {
            (self.init, self.host_names, self.target_sync_replicas) = (true, false, vec![1]);
            self.sentinel.sentinels = 1 + self.sentinel.replicas;
        }
        self.init_options.extend_from_slice(options);
        self.check_init().map_err(LabError::Other)
    }

    /// The further words for `redoubtctl init`.
    pub fn init_words(&self) -> impl Iterator<Item = &str> {
        self.init_options.iter().flat_map(|option| option.split_whitespace())
    }

    pub fn with_text(self, name: &str, yaml: &str) -> (Scenario, ScenarioText) {
        let text = ScenarioText {
            name: name.into(),
            description: self.description.replace(char::is_control, " ").trim().into(),
            load: match self.queue {
                Some(queue) => format!("{}; a queue with {} workers", self.load.in_words(), queue.workers),
                None => self.load.in_words(),
            },
            down_after_ms: self.down_after_ms,
            directives: self.directives(),
            departure: self.departure(),
            yaml: yaml.into(),
        };
        (self, text)
    }

    /// A sentence on how the deployment differs from the default of `redoubtctl init`, beyond the directives.
    pub fn departure(&self) -> Option<String> {
        if !self.init {
            return Some(
                "This is not Redoubt's default deployment: the lab wrote these servers' files. With --init it runs those \
                 of `redoubtctl init`."
                    .into(),
            );
        }
        (self.down_after_ms != INIT_DOWN_AFTER_MS).then(|| {
            format!(
                "The default of `redoubtctl init` is {INIT_DOWN_AFTER_MS} ms, so your outages may differ."
            )
        })
    }

    /// A description of the directives that the scenario adds in its modes.
    pub fn directives(&self) -> Vec<String> {
        let [sentinel, cluster] = [Mode::Sentinel, Mode::Cluster].map(|mode| self.modes.contains(&mode));
        [
            (true, "redoubtctl init", &self.init_options),
            (true, "all nodes", &self.node_config),
            (sentinel, "Redoubt's nodes in Sentinel mode", &self.sentinel.redoubt_config),
            (sentinel, "Sentinels", &self.sentinel.sentinel_config),
            (cluster, "Redoubt's nodes in Cluster mode", &self.cluster.redoubt_config),
        ]
        .into_iter()
        .filter(|(runs, _, lines)| *runs && !lines.is_empty())
        .map(|(_, who, lines)| format!("{who}: {}", lines.join(", ").replace(char::is_control, " ")))
        .collect()
    }

    /// The lines for every node: those that the faults need, and the scenario's own.
    pub fn node_lines(&self) -> impl Iterator<Item = String> {
        let needed = self.has(Action::SlowCommand).then(|| "enable-debug-command yes".into());
        needed.into_iter().chain(self.node_config.clone())
    }

    /// The lines for Redoubt's nodes alone.
    pub fn redoubt_config(&self, mode: Mode) -> &[String] {
        match mode {
            Mode::Sentinel => &self.sentinel.redoubt_config,
            Mode::Cluster => &self.cluster.redoubt_config,
        }
    }

    /// The value that the scenario's own lines give a directive of Redoubt's nodes. An automatic set has one replica.
    fn own_value(&self, mode: Mode, directive: &str) -> Option<usize> {
        self.node_config.iter().chain(self.redoubt_config(mode)).rev().find_map(|line| {
            let (name, value) = line.trim().split_once(' ')?;
            let value = if value.trim().eq_ignore_ascii_case("auto") { "1" } else { value.trim() };
            value.parse().ok().filter(|_| name.eq_ignore_ascii_case(directive))
        })
    }

    /// The values of `target-sync-replicas` with which Redoubt runs in a mode.
    pub fn targets(&self, mode: Mode) -> Vec<usize> {
        match SET_DIRECTIVES.map(|directive| self.own_value(mode, directive)) {
            _ if self.init_words().any(|word| word == "--no-in-sync") => vec![0],
            [None, None, None] => self.target_sync_replicas.clone(),
            [target, ..] => vec![target.unwrap_or(self.usual_target())],
        }
    }

    /// The `target-sync-replicas` of the deployment's own files.
    fn usual_target(&self) -> usize {
        (self.init && self.init_words().all(|word| word != "--no-in-sync")).into()
    }

    /// The scenario with `target-sync-replicas` among the lines of Redoubt's nodes, unless they have `target` anyway.
    pub fn with_target(&self, target: usize) -> Scenario {
        let mut scenario = self.clone();
        for (mode, lines) in [
            (Mode::Sentinel, &mut scenario.sentinel.redoubt_config),
            (Mode::Cluster, &mut scenario.cluster.redoubt_config),
        ] {
            let has = self.own_value(mode, SET_DIRECTIVES[0]).unwrap_or(self.usual_target());
            lines.extend((target != has).then(|| format!("target-sync-replicas {target}")));
        }
        scenario
    }

    pub fn clients(&self, mode: Mode) -> &[Clients] {
        match mode {
            Mode::Sentinel => &self.sentinel.clients,
            Mode::Cluster => &self.cluster.clients,
        }
    }

    pub fn has_virtual_address(&self, mode: Mode) -> bool {
        self.clients(mode).iter().any(|clients| clients.kind == Kind::VirtualAddress)
    }

    pub fn has_proxy(&self, mode: Mode) -> bool {
        self.clients(mode).iter().any(|clients| clients.kind == Kind::Proxy)
    }

    /// How many masters, nodes and Sentinels there are.
    pub fn size(&self, mode: Mode) -> (usize, usize, usize) {
        let (masters, nodes, sentinels) = self.size_of_site(mode);
        (masters, nodes * self.sites(), sentinels * self.sites())
    }

    pub fn sites(&self) -> usize {
        1 + usize::from(self.standby)
    }

    /// Like `size`, without a standby.
    pub fn size_of_site(&self, mode: Mode) -> (usize, usize, usize) {
        match mode {
            Mode::Sentinel => (1, 1 + self.sentinel.replicas, self.sentinel.sentinels),
            Mode::Cluster => (self.cluster.masters, self.cluster.masters * (1 + self.cluster.replicas), 0),
        }
    }

    /// How many hosts have servers. `init` spreads the masters of a cluster over its hosts, and their replicas over the others.
    pub fn host_count(&self, mode: Mode) -> usize {
        match self.size(mode) {
            (masters @ 2.., ..) if self.init => self.cluster.hosts.unwrap_or(masters) * self.sites(),
            (_, nodes, sentinels) => nodes.max(sentinels),
        }
    }

    /// The zone or the site of a host. Neighbours share a zone, so that a set of the first replicas does not spread by chance.
    pub fn zone_of(&self, mode: Mode, host: usize) -> Option<usize> {
        let zones = if self.standby { self.sites() } else { self.zones };
        (zones > 0).then(|| host * zones / self.host_count(mode))
    }

    pub fn deployment(&self, mode: Mode) -> String {
        let (masters, nodes, sentinels) = self.size(mode);
        let parts = [
            (masters, "master"),
            (nodes - masters, "replica"),
            (sentinels, "Sentinel"),
            (self.has_virtual_address(mode).into(), "virtual address"),
        ];
        let parts = parts.iter().filter(|(count, _)| *count > 0);
        let parts = parts.map(|(count, what)| format!("{count} {what}{}", if *count > 1 { "s" } else { "" }));
        let origin = self.init.then(|| format!("on {} hosts from `redoubtctl init`", self.host_count(mode)));
        let keys = (self.dataset.keys > 0).then(|| format!("{} keys", self.dataset.keys));
        let distance = (self.round_trip_ms > 0).then(|| format!("round trips of {} ms", self.round_trip_ms));
        let standby = self.standby.then(|| "half of the hosts at a standby site".to_string());
        let line = self.line.map(|Line { round_trip_ms, kbit }| {
            format!(
                "a line of {round_trip_ms} ms{}",
                kbit.map_or(String::new(), |kbit| format!(" and {kbit} kbit/s"))
            )
        });
        let disks =
            self.slow_disks.map(|disks| format!("disks of {} ms and {} MB/s", disks.sync_ms, disks.mb_per_s));
        Vec::from_iter(parts.chain([origin, standby, line, keys, distance, disks].into_iter().flatten()))
            .join(", ")
    }

    pub fn has(&self, action: Action) -> bool {
        self.faults.iter().any(|fault| fault.action == action)
            || self.random.iter().any(|random| random.actions.contains(&action))
    }

    pub fn has_any(&self, actions: &[Action]) -> bool {
        actions.iter().any(|action| self.has(*action))
    }

    /// Whether the servers' calls of the file system go through the lab's library.
    pub fn watches_disks(&self) -> bool {
        self.slow_disks.is_some() || self.has_any(&Action::ON_SYSTEM_CALLS)
    }

    /// Whether the scenario needs separate hosts, and so cannot run on the loopback.
    pub fn needs_hosts(&self) -> bool {
        self.host_names
            || self.memory_disks
            || self.round_trip_ms > 0
            || self.line.is_some()
            // A flipped bit can turn a stored address into that of another machine.
            || self.has(Action::Damage)
            || self.modes.iter().any(|mode| self.has_virtual_address(*mode))
            || self.has_any(&[&Action::ON_LINKS[..], &Action::ON_FIREWALLS, &Action::ON_DISKS].concat())
    }
}

/// A variant's name as a file spells it.
pub fn spelled(variant: impl Serialize) -> String {
    serde_json::to_string(&variant).unwrap_or_default().replace('"', "")
}
