//! The schedule of faults: those that a scenario lists, and those that are drawn from a seed.

use rand::{Rng, RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use serde::de::value::{SeqAccessDeserializer, StrDeserializer};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::checks::{HOUR_MS, within};
use super::damage::Harm;
use super::scenario::{Scenario, Span, spelled};

/// The action that a fault performs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    Kill,
    KillSome,
    Hang,
    HangSentinel,
    PauseHost,
    Throttle,
    SlowCommand,
    SlowScript,
    Stop,
    Restart,
    HandOver,
    FailOver,
    RollingRestart,
    LoseVolume,
    Damage,
    KillHost,
    KillAgent,
    HangAgent,
    PowerCut,
    Blackout,
    Partition,
    UnplugClients,
    CutOutgoing,
    CutIncoming,
    Reject,
    BlockPort,
    LoseLargePackets,
    LosePackets,
    SlowLink,
    DiskFull,
    DiskHangs,
    DiskReadOnly,
    SyncFails,
    BlockLog,
    ClockJump,
    Storm,
    Reshard,
}

impl Action {
    /// The actions that move a host's cable or its address.
    pub const ON_LINKS: [Action; 5] =
        [Action::PowerCut, Action::Partition, Action::CutOutgoing, Action::CutIncoming, Action::SlowLink];
    pub const ON_FIREWALLS: [Action; 5] =
        [Action::Reject, Action::BlockPort, Action::LoseLargePackets, Action::LosePackets, Action::PauseHost];
    pub const ON_DISKS: [Action; 4] =
        [Action::DiskFull, Action::DiskHangs, Action::DiskReadOnly, Action::SyncFails];
    /// The actions for which the servers run with `disk.c`.
    pub const ON_SYSTEM_CALLS: [Action; 4] =
        [Action::DiskHangs, Action::DiskReadOnly, Action::SyncFails, Action::Blackout];
    pub const ON_AGENTS: [Action; 2] = [Action::KillAgent, Action::HangAgent];

    /// Whether the action hits all servers of a host, and so can hit a host that has no node.
    pub fn hits_whole_host(self) -> bool {
        use Action::*;
        let on_programs =
            [KillSome, RollingRestart, KillHost, Throttle, Damage, Blackout, BlockLog, ClockJump];
        [&on_programs[..], &Action::ON_LINKS, &[Reject, LoseLargePackets, LosePackets, PauseHost]]
            .concat()
            .contains(&self)
    }
}

/// The port that `block-port` closes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Port {
    /// The node's port for clients and replicas.
    Data,
    /// The port of the node's cluster bus, or of its host's Sentinel.
    Votes,
}

/// The server whose host a fault hits, by the roles at that moment. In a cluster, master and replica are the first
/// shard's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    Master,
    Replica,
    SyncReplica,
    Voter,
    NextMaster,
    Zone,
    Standby,
    HalfOfMasters,
    AllMasters,
    Any,
    All,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "kebab-case",
    expecting = "a fault such as `{do: kill, target: master, at-ms: 1000, for-ms: 3000}`"
)]
pub struct Fault {
    #[serde(rename = "do")]
    pub action: Action,
    #[serde(deserialize_with = "one_or_more")]
    pub target: Vec<Target>,
    pub at_ms: u64,
    pub for_ms: u64,
    kbit: Option<u64>,
    percent: Option<u64>,
    by_ms: Option<i64>,
    connections: Option<u64>,
    pub times: Option<u64>,
    pub idle: Option<bool>,
    port: Option<Port>,
    again: Option<u64>,
    /// The end of the name of the file to damage.
    pub file: Option<String>,
    pub how: Option<Harm>,
    /// The start is put off by a random time up to this.
    #[serde(default)]
    pub jitter_ms: u64,
    /// `for_ms` counts from the moment when all key ranges take writes again.
    #[serde(default)]
    pub until_served: bool,
    /// The fault was drawn at random, so nobody has made sure that the deployment can survive it.
    #[serde(skip)]
    pub is_drawn: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "kebab-case",
    expecting = "the keys `do:`, `every-ms:` and `for-ms:`"
)]
pub struct Random {
    #[serde(rename = "do", deserialize_with = "one_or_more")]
    pub actions: Vec<Action>,
    every_ms: Span,
    for_ms: Span,
}

impl Fault {
    pub fn new(action: Action, target: Vec<Target>, at_ms: u64, for_ms: u64) -> Fault {
        Fault {
            action,
            target,
            at_ms,
            for_ms,
            kbit: None,
            percent: None,
            by_ms: None,
            connections: None,
            times: None,
            idle: None,
            port: None,
            again: None,
            file: None,
            how: None,
            jitter_ms: 0,
            until_served: false,
            is_drawn: false,
        }
    }

    pub fn kbit(&self) -> u64 {
        self.kbit.unwrap_or(128)
    }

    pub fn percent(&self) -> u64 {
        self.percent.unwrap_or(if self.action == Action::Throttle { 20 } else { 5 })
    }

    pub fn by_ms(&self) -> i64 {
        self.by_ms.unwrap_or(60_000)
    }

    pub fn connections(&self) -> u64 {
        self.connections.unwrap_or(200)
    }

    pub fn times(&self) -> u64 {
        self.times.unwrap_or(1)
    }

    pub fn port(&self) -> Port {
        self.port.unwrap_or(Port::Data)
    }

    pub fn again(&self) -> u64 {
        self.again.unwrap_or(0)
    }

    /// The fault's name, such as `partition master and replica`.
    pub fn name(&self) -> String {
        let targets = Vec::from_iter(self.target.iter().map(spelled));
        format!("{} {}", spelled(self.action), targets.join(" and "))
    }

    pub fn check(&self, duration_ms: u64) -> Result<(), String> {
        for (key, given, action) in [
            ("kbit", self.kbit.is_some(), Action::SlowLink),
            ("by-ms", self.by_ms.is_some(), Action::ClockJump),
            ("connections", self.connections.is_some(), Action::Storm),
            ("times", self.times.is_some(), Action::RollingRestart),
            ("idle", self.idle.is_some(), Action::RollingRestart),
            ("port", self.port.is_some(), Action::BlockPort),
            ("again", self.again.is_some(), Action::Blackout),
            ("file", self.file.is_some(), Action::Damage),
            ("how", self.how.is_some(), Action::Damage),
        ] {
            if given && action != self.action {
                return Err(format!("{key}: only `do: {}` takes it", spelled(action)));
            }
        }
        if self.percent.is_some() && !matches!(self.action, Action::LosePackets | Action::Throttle) {
            return Err("percent: only `do: lose-packets` and `do: throttle` take it".into());
        }
        if self.action == Action::RollingRestart && self.target != [Target::All] {
            return Err("target: a rolling-restart takes `all`; for one node use `do: restart`".into());
        }
        let end_ms = self.at_ms.saturating_add(self.jitter_ms).saturating_add(self.for_ms);
        if end_ms > duration_ms {
            return Err(format!(
                "for-ms: the fault ends at {end_ms} ms, the load at {duration_ms} ms; raise duration-ms"
            ));
        }
        within("times", self.times(), 1, 500)?;
        within("percent", self.percent(), 1, 100)?;
        within("again", self.again(), 0, 20)?;
        within("kbit", self.kbit(), 8, 1_000_000)?;
        within("by-ms, forwards or back", self.by_ms().unsigned_abs(), 1, 365 * 24 * HOUR_MS)?;
        within("connections", self.connections(), 1, 800)
    }
}

impl Random {
    pub fn check(&self, duration_ms: u64) -> Result<(), String> {
        let runs_alone =
            |action: &&Action| matches!(action, Action::RollingRestart | Action::Damage | Action::Blackout);
        if let Some(action) = self.actions.iter().find(runs_alone).map(spelled) {
            return Err(format!("random.do: `{action}` cannot be drawn at random; list it under `faults`"));
        }
        self.every_ms.check("random.every-ms", 50, duration_ms - 1)?;
        self.for_ms.check("random.for-ms", 0, duration_ms)
    }
}

/// The random generator of a round's faults. Its numbers differ from those of the load, which has the same seed.
pub(super) fn generator(seed: u64) -> impl Rng {
    Xoshiro256PlusPlus::seed_from_u64(!seed)
}

/// The faults of one pass through a scenario, in the order of their starts.
pub(super) fn draw(scenario: &Scenario, random: &mut impl Rng) -> Vec<Fault> {
    let (mut faults, mut at_ms) = (scenario.faults.clone(), 0);
    for fault in faults.iter_mut().filter(|fault| fault.jitter_ms > 0) {
        fault.at_ms += random.random_range(0..=fault.jitter_ms);
    }
    while let Some(Random { actions, every_ms, for_ms }) = &scenario.random {
        let [pause_ms, for_ms] =
            [every_ms.ends(), for_ms.ends()].map(|(least, most)| random.random_range(least..=most));
        at_ms += pause_ms;
        if at_ms >= scenario.duration_ms {
            break;
        }
        let action = actions[random.random_range(0..actions.len())];
        let mut target = vec![if random.random() { Target::Master } else { Target::Any }];
        if action == Action::Partition && random.random() {
            target.push(Target::Any);
        }
        let for_ms = if action == Action::Reshard { 0 } else { for_ms.min(scenario.duration_ms - at_ms) };
        faults.push(Fault { is_drawn: true, ..Fault::new(action, target, at_ms, for_ms) });
    }
    faults.sort_by_key(|fault| fault.at_ms);
    faults
}

/// Reads a word or a list of words. An untagged enum's error would not list the valid words.
fn one_or_more<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<Vec<T>, D::Error> {
    struct Words<T>(std::marker::PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for Words<T> {
        type Value = Vec<T>;

        fn expecting(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            out.write_str("a word, or a list of words in brackets")
        }

        fn visit_str<E: serde::de::Error>(self, word: &str) -> Result<Vec<T>, E> {
            Ok(vec![T::deserialize(StrDeserializer::<E>::new(word))?])
        }

        fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Vec<T>, A::Error> {
            let words = Vec::deserialize(SeqAccessDeserializer::new(list))?;
            if words.is_empty() { Err(serde::de::Error::invalid_length(0, &self)) } else { Ok(words) }
        }
    }

    input.deserialize_any(Words(std::marker::PhantomData))
}
