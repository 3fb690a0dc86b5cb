//! The plan of a run: the deployment, its settings, its network, and its faults. All of it follows from the seed.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_insync::{Mistake, Settings, Site};
use redoubt_planted::Planted;
pub use redoubt_replication::mistakes::Mistake as ReplicaMistake;
pub use redoubt_sentinel::core::mistakes::Mistake as SentinelMistake;
use redoubt_sentinel::core::timers::{LEADER_TIMEOUT_MS, Ms, Timers};
use redoubt_simnode::Persistence;

use super::time::{MS, SECOND, Us};

/// The implementation that a simulated Sentinel runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Redoubt's state machine.
    Redoubt,
    /// The model of redis-sentinel.
    Classic,
}

/// What kind of story a run tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// Every fault there is, at random, against Sentinels of this project
    Storm,
    /// The same with models of redis-sentinel among the Sentinels
    Mixed,
    /// Many masters that die in the same instant, again and again
    Outage,
    /// A storm against an in-sync set, with clients, lost files and planned restarts
    InSync,
    /// The same with max-unacknowledged-ms, where replies do not wait
    BoundedLoss,
    /// Lasting faults and power cuts against an in-sync set, which has to go on serving by itself
    SickHosts,
    /// Members whose files name no role lose their volumes, at last all but one
    LostVolumes,
    /// Damaged files, full disks, failed syncs and crashes of a master that is alone
    BadDisks,
    /// A storm or lasting faults with down-on-silent-host, and with wrong verdicts at any moment
    SilentHosts,
    /// A storm against two sites, with switches, a line that breaks, and a takeover
    Sites,
    /// A storm against default settings, with an operator whose commands may end the automatic set
    Automatic,
}

impl Scenario {
    /// All scenarios.
    pub const ALL: [Scenario; 11] = [
        Scenario::Storm,
        Scenario::Mixed,
        Scenario::Outage,
        Scenario::InSync,
        Scenario::BoundedLoss,
        Scenario::SickHosts,
        Scenario::LostVolumes,
        Scenario::BadDisks,
        Scenario::SilentHosts,
        Scenario::Sites,
        Scenario::Automatic,
    ];

    /// The story that a run of this scenario tells.
    pub(super) fn story(self, seed: u64) -> Scenario {
        match self {
            Scenario::SilentHosts if seed.is_multiple_of(2) => Scenario::InSync,
            Scenario::SilentHosts => Scenario::SickHosts,
            other => other,
        }
    }

    /// The scenario of a seed if none was asked for; mostly `Storm`.
    pub fn of_seed(seed: u64) -> Scenario {
        match seed % 8 {
            2 | 5 => Scenario::Mixed,
            3 => Scenario::InSync,
            7 => Scenario::Outage,
            _ => Scenario::Storm,
        }
    }
}

/// A mistake that is planted to see whether the simulator notices it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A mistake in Redoubt's Sentinels.
    Sentinel(SentinelMistake),
    /// A mistake in the nodes of an in-sync set.
    Node(Mistake),
    /// A mistake in the nodes' replication.
    Replica(ReplicaMistake),
}

/// The parameters of one simulation run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed of all randomness in the run.
    pub seed: u64,
    /// The kind of each Sentinel.
    pub sentinels: Vec<Kind>,
    /// The number of masters watched.
    pub masters: usize,
    /// How many replicas each master has at first.
    pub replicas: usize,
    /// How many Sentinels must agree that a master is down.
    pub quorum: u32,
    /// `down-after-milliseconds` of every master.
    pub down_after_ms: Ms,
    /// `failover-timeout` of every master.
    pub failover_timeout_ms: Ms,
    /// `down-on-refused` of every master, for Sentinels of this project; 0 is off.
    pub down_on_refused_ms: Ms,
    /// `down-on-silent-host` of every master; 0 is off. All Sentinels have to be of this project.
    pub down_on_silent_host_ms: Ms,
    /// Whether the nodes have `master-rejoin-guard yes`.
    pub rejoin_guard: bool,
    /// `repl-hold-timeout` of every node.
    pub hold_timeout_ms: Ms,
    /// The nodes that are redis-servers, which neither hold back nor can be told to wait.
    pub redis_nodes: Vec<usize>,
    /// `parallel-syncs` of every master.
    pub parallel_syncs: u32,
    /// The Sentinels' other timer periods.
    pub timers: Timers,
    /// Whether the Sentinels know each other and the replicas from the start.
    pub introduced: bool,
    /// New Sentinels that have not met the others can make a quorum, and so hold an election among themselves.
    pub lets_minority_elect: bool,
    /// Whether nodes use host names, which must be resolved.
    pub hostnames: bool,
    /// Whether the Sentinels, which must all be of this project, have `strict-trust` and a secret.
    pub strict_trust: bool,
    /// The minimum and maximum delay of a message.
    pub delay: (Us, Us),
    /// The number of messages in 10,000 that are lost and sent again by TCP.
    pub loss: u32,
    /// TCP's initial retransmission timeout.
    pub retransmit: Us,
    /// The maximum duration of a disk write.
    pub write: Us,
    /// The maximum duration of a name lookup.
    pub lookup: Us,
    /// The maximum lag of a replica behind its master.
    pub lag: Us,
    /// The maximum duration of a synchronisation.
    pub sync: Us,
    /// How many rounds of faults there are.
    pub rounds: u32,
    /// The deliberate mistake of this run.
    pub planted: Planted<Flaw>,
    /// The in-sync settings of the nodes.
    pub insync: Option<Settings>,
    /// `recover-after-power-cut` of the master.
    pub recovers: bool,
    /// The files of the nodes.
    pub persistence: Persistence,
    /// `sync-when-alone` of the nodes.
    pub syncs_alone: bool,
    /// The nodes that the stream reaches so late that their master takes a long lease.
    pub far_nodes: Vec<usize>,
    /// The nodes take turns at this many availability zones; 0 for none.
    pub zones: usize,
    /// `min-sync-zones` of the nodes.
    pub min_zones: u32,
    /// The time that a message needs between the two sites, if there are two. The first half of the nodes and of the
    /// Sentinels is at the first.
    pub line: Option<Us>,
}

impl Plan {
    /// Whether reads wait only for their own key. Otherwise they wait for the whole stream, as scripts do.
    pub fn has_plain_reads(&self) -> bool {
        self.seed.is_multiple_of(4)
    }

    /// A deployment in good health: Sentinels of this project, one master, the defaults of everything,
    /// down-after 1000 ms, a quick network.
    pub fn calm(seed: u64, sentinels: usize, nodes: usize) -> Plan {
        Plan {
            seed,
            sentinels: vec![Kind::Redoubt; sentinels],
            masters: 1,
            replicas: nodes - 1,
            quorum: sentinels as u32 / 2 + 1,
            down_after_ms: 1000,
            failover_timeout_ms: 180_000,
            down_on_refused_ms: 0,
            down_on_silent_host_ms: 0,
            rejoin_guard: false,
            hold_timeout_ms: 60_000,
            redis_nodes: Vec::new(),
            parallel_syncs: 1,
            timers: Timers::default(),
            introduced: false,
            lets_minority_elect: false,
            hostnames: false,
            strict_trust: false,
            delay: (100, 2 * MS),
            loss: 0,
            retransmit: 200 * MS,
            write: 5 * MS,
            lookup: 0,
            lag: 2 * MS,
            sync: 30 * MS,
            rounds: 0,
            planted: Planted::default(),
            insync: None,
            recovers: false,
            persistence: Persistence::EverySecond,
            syncs_alone: false,
            far_nodes: Vec::new(),
            zones: 0,
            min_zones: 1,
            line: None,
        }
    }

    /// Draws the plan for a seed.
    pub fn draw(seed: u64, scenario: Scenario) -> Plan {
        if scenario == Scenario::SilentHosts {
            let plan = Plan::draw(seed, scenario.story(seed));
            return Plan {
                down_on_silent_host_ms: (plan.down_after_ms / [10, 4][seed as usize / 2 % 2]).max(100),
                ..plan
            };
        }
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ PLAN_STREAM);
        if scenario == Scenario::Sites {
            let plan = Plan::draw(seed, Scenario::InSync);
            let line = plan.down_after_ms.min(2000) * MS / *pick(&mut rng, &[20, 50, 1000]);
            let (nodes, rounds) = (*pick(&mut rng, &[4, 6]), plan.rounds / 4);
            return Plan { replicas: nodes - 1, rounds, ..plan.on_two_sites(line) };
        }
        if scenario == Scenario::Automatic {
            let plan = Plan::draw(seed, Scenario::InSync);
            return Plan {
                insync: Some(Settings::AUTO),
                persistence: *pick(
                    &mut rng,
                    &[plan.persistence, Persistence::EverySecond, Persistence::Snapshots],
                ),
                down_on_silent_host_ms: if seed % 4 == 1 { (plan.down_after_ms / 4).max(100) } else { 0 },
                recovers: true,
                syncs_alone: true,
                min_zones: 1,
                rounds: 2 + plan.rounds / 12,
                quorum: plan.quorum.min(3),
                sentinels: plan.sentinels.into_iter().take(5).collect(),
                ..plan
            };
        }
        let outage = scenario == Scenario::Outage;
        let mixed = scenario == Scenario::Mixed || (outage && rng.random_ratio(1, 4));
        let count = if rng.random_ratio(2, 3) { 3 } else { rng.random_range(4..=9) };
        let masters = match rng.random_range(0..10) {
            _ if outage => 20,
            0..7 => 1,
            _ => rng.random_range(2..=4),
        };
        let replicas = if outage { 1 + usize::from(rng.random_ratio(1, 3)) } else { rng.random_range(1..=5) };
        let mut plan = Plan::calm(seed, count, replicas + 1);
        plan.masters = masters;
        // Let the Sentinels know each other from the start: a Sentinel that knows no other is a majority by itself, and
        // the rules are about complete deployments.
        plan.introduced = true;
        plan.quorum = match rng.random_range(0..8) {
            0 => 1,
            1 => rng.random_range(1..=count as u32),
            _ => plan.quorum,
        };
        if mixed {
            let classic = rng.random_range(1..count);
            plan.sentinels[..classic].fill(Kind::Classic);
        }
        let scale = if rng.random_ratio(3, 4) { 5 } else { 1 };
        plan.down_after_ms = *pick(&mut rng, &[1000, 1000, 2000, 5000]) / scale;
        plan.failover_timeout_ms = *pick(&mut rng, &[3_000, 5_000, 10_000, 20_000]) / scale;
        plan.timers.knobs().into_iter().for_each(|(_, period)| *period /= scale);
        // The TILT trigger is not scaled: a gap of two seconds is abnormal on any time scale.
        plan.timers.tilt_trigger = Timers::default().tilt_trigger;
        plan.down_on_refused_ms = if rng.random_ratio(1, 4) { plan.down_after_ms / 4 } else { 0 };
        plan.rejoin_guard = rng.random_ratio(1, 4);
        plan.parallel_syncs = rng.random_range(1..=3);
        plan.hostnames = !mixed && rng.random_ratio(1, 6);
        let slowest = [500, 2 * MS, 10 * MS, 40 * MS][rng.random_range(0..4)] / scale;
        plan.delay = (slowest / 10, slowest);
        plan.loss = *pick(&mut rng, &[0, 0, 10, 100]);
        plan.retransmit /= scale;
        plan.write = *pick(&mut rng, &[2 * MS, 5 * MS, 20 * MS, 200 * MS]) / scale;
        plan.lookup = *pick(&mut rng, &[MS, 50 * MS, 3 * SECOND]) / scale;
        plan.lag = *pick(&mut rng, &[MS, 10 * MS, SECOND]) / scale;
        plan.sync = *pick(&mut rng, &[30 * MS, 300 * MS, 5 * SECOND]) / scale;
        plan.rounds = if outage { rng.random_range(3..8) } else { rng.random_range(10..60) };
        if matches!(
            scenario,
            Scenario::InSync
                | Scenario::BoundedLoss
                | Scenario::SickHosts
                | Scenario::LostVolumes
                | Scenario::BadDisks
        ) {
            // Each setting is mostly the one that `redoubtctl init` writes.
            let (target, min) = (*pick(&mut rng, &[1, 1, 1, 2, 3]), u32::from(rng.random_ratio(1, 5)));
            plan.syncs_alone = scenario == Scenario::BadDisks || rng.random_ratio(2, 3);
            if rng.random_ratio(if scenario == Scenario::BadDisks { 1 } else { 2 }, 3) {
                plan.persistence = Persistence::Always;
            }
            let max_unacknowledged_ms =
                if scenario == Scenario::BoundedLoss { *pick(&mut rng, &[20, 100, 1000]) } else { 0 };
            plan.insync = Some(Settings { target, min, max_unacknowledged_ms, ..Settings::default() });
            (plan.masters, plan.replicas) = (1, *pick(&mut rng, &[1, 2, 2, 2, 4]));
            // Limit the lag: a replica that is always late never joins the in-sync set.
            plan.lag = plan.lag.min(plan.down_after_ms.min(2000) * MS / 10);
            (plan.recovers, plan.zones) = (rng.random_ratio(2, 3), rng.random_range(0..=3));
            if scenario == Scenario::InSync && plan.zones > 1 && seed % 3 == 2 {
                plan.min_zones = 2;
            }
            if rng.random_ratio(1, 3) {
                plan.far_nodes = (0..plan.nodes()).filter(|_| rng.random()).collect();
            }
            if matches!(scenario, Scenario::SickHosts | Scenario::BadDisks) {
                // The rule on service holds as far as these settings allow.
                plan.insync = Some(Settings { target, max_unacknowledged_ms, ..Settings::default() });
                plan.quorum = plan.quorum.min(count as u32 / 2 + 1);
                (plan.recovers, plan.rounds) = (true, rng.random_range(2..6));
                if rng.random() {
                    // Failovers are as quick as in the deployment of `init`, and a long lease outlasts two of them.
                    plan.down_on_refused_ms = plan.down_after_ms / 60;
                    plan.far_nodes = (0..plan.nodes()).filter(|_| rng.random_ratio(1, 3)).collect();
                }
            }
        } else if rng.random_ratio(1, 4) {
            plan.redis_nodes = (0..plan.nodes()).filter(|_| rng.random()).collect();
        }
        plan.hold_timeout_ms /= scale;
        plan
    }

    /// This deployment with three Sentinels at each of two sites, of which the first serves.
    #[must_use]
    pub fn on_two_sites(self, line: Us) -> Plan {
        Plan {
            sentinels: vec![Kind::Redoubt; 6],
            quorum: 2,
            insync: self.insync.map(|settings| Settings { serving: site(0), ..settings }),
            far_nodes: Vec::new(),
            zones: 0,
            min_zones: 1,
            line: Some(line),
            ..self
        }
    }

    /// The number of a host's site, which is 0 if there is only one. The Sentinels' hosts come before the nodes'.
    pub fn site_of(&self, host: usize) -> usize {
        let (at, all) = match host.checked_sub(self.sentinels.len()) {
            Some(n) => (n, self.nodes()),
            None => (host, self.sentinels.len()),
        };
        usize::from(self.line.is_some() && 2 * at >= all)
    }

    /// The zone of node `n`, if there are zones.
    pub fn zone_of(&self, n: usize) -> Option<usize> {
        n.checked_rem(self.zones)
    }

    /// Whether the nodes have `target-sync-replicas auto`.
    pub fn is_automatic(&self) -> bool {
        self.insync == Some(Settings::AUTO)
    }

    /// How many nodes there are.
    pub fn nodes(&self) -> usize {
        self.masters * (self.replicas + 1)
    }

    /// The longest time without a write while a majority of the Sentinels and a healthy member of the set reach each other.
    ///
    /// The longest way there: the master is found down; a leader falls silent at the worst moment, or a node disobeys,
    /// and attempts are repeated with growing pauses; a Sentinel objects to a drop in vain; a connection that was cut
    /// is noticed; the successor waits for a lease, and for the members that it has lost.
    pub fn service_bound(&self) -> Us {
        let wait = 4 * self.down_after_ms + LEADER_TIMEOUT_MS + 5000;
        wait * MS + 2 * self.sync + 40 * (self.delay.1 + self.write) + 4 * self.lookup
    }

    /// The longest time without faults that all Sentinels and all nodes may need to agree.
    ///
    /// The longest way there: a Sentinel that did not run abstains for the TILT period; a
    /// candidate waits for twice the failover timeout; two elections in a row fail to promote, each
    /// by running into both of its limits; the last failover ends by its own limit; the replica that
    /// missed it is corrected once it has been astray for the failover timeout, or, if it takes
    /// itself for a master, for four hello periods, both seen at an INFO of a master whose own
    /// INFO is fresh.
    pub fn agreement_bound(&self) -> Us {
        let t = &self.timers;
        let timeout = self.failover_timeout_ms;
        let election = t.election_timeout.min(timeout) + 2 * self.down_after_ms;
        let correction = timeout + 4 * t.publish_period + 2 * t.info_period;
        let wait = t.tilt_period + 2 * timeout + 2 * (election + timeout) + timeout + correction;
        wait * MS + 2 * self.sync + 10 * (self.delay.1 + self.write + self.lookup) + SECOND
    }
}

/// The site with this number, 0 or 1.
pub fn site(number: usize) -> Site {
    Site::of_zone(["north", "south"][number])
}

/// Separates the plan's random stream from those of the network and the faults.
const PLAN_STREAM: u64 = 0x706c_616e;

fn pick<'a, T>(rng: &mut Xoshiro256PlusPlus, of: &'a [T]) -> &'a T {
    &of[rng.random_range(0..of.len())]
}
