//! What a scenario must not ask for. Each refusal names its key.

use super::results::Mode;
use super::scenario::{Mover, Scenario, spelled};
use super::schedule::{Action, Target};
use crate::traffic::{Kind, VALUE_BYTES};

pub(super) const HOUR_MS: u64 = 3_600_000;
/// The options of `redoubtctl init` that follow from the scenario.
const OWN_OPTIONS: [&str; 17] = [
    "--mode",
    "--out",
    "--join",
    "--port",
    "--sentinel-port",
    "--master-name",
    "--one-shard",
    "--shards",
    "--replicas",
    "--witness",
    "--data-dir",
    "--change",
    "--down-after",
    "--vip",
    "--interface",
    "--serving-site",
    "--standby-vip",
];

impl Scenario {
    pub(super) fn check(&self) -> Result<(), String> {
        self.check_numbers()?;
        if self.cluster.masters > 10 && self.cluster.hosts.is_none() {
            return Err(
                "cluster.masters: for more than 10, add `init: true` and the number of `hosts`".into()
            );
        }
        self.check_clients()?;
        self.check_faults()?;
        self.check_places()?;
        self.check_init()
    }

    fn check_places(&self) -> Result<(), String> {
        let aims_at = |target| self.faults.iter().any(|fault| fault.target.contains(&target));
        let has_places = self.zones > 0 || self.standby;
        let refusals = [
            (aims_at(Target::Zone) && !has_places, "the target `zone` needs the key `zones`"),
            (aims_at(Target::Standby) && !self.standby, "the target `standby` needs `standby: true`"),
            (self.line.is_some() && !has_places, "line: add `zones`, or `standby: true`"),
            (
                self.line.is_some() && self.round_trip_ms > 0,
                "line: remove either this key or `round-trip-ms`",
            ),
            (self.standby && !self.init, "standby: add `init: true`"),
            (self.standby && self.zones > 0, "standby: each site is one zone, so remove `zones`"),
            (
                self.standby && self.has_virtual_address(Mode::Sentinel),
                "standby: the lab's virtual address has one site only, so choose other clients",
            ),
        ];
        refusals.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, why)| Err(why.into()))
    }

    /// Refuses a deployment that `redoubtctl init` does not write.
    pub(super) fn check_init(&self) -> Result<(), String> {
        let Scenario { sentinel, cluster, .. } = self;
        let refuse = |why: &str| Err(why.to_string());
        for mode in self.modes.iter().copied().filter(|mode| self.has_proxy(*mode)) {
            if !self.init || self.size(mode).0 > 1 {
                return refuse("a proxy needs `init: true`, and in a cluster `masters: 1`");
            }
            if self.clients(mode).iter().any(|clients| clients.kind == Kind::Proxy && clients.cut_off) {
                return refuse("the proxy runs on the lab's own host, so remove `cut-off` from its clients");
            }
        }
        if !self.init {
            return match (self.init_options.is_empty(), cluster.hosts) {
                (false, _) => refuse("init-options: add `init: true`"),
                (_, Some(_)) => refuse("cluster.hosts: add `init: true`"),
                _ => Ok(()),
            };
        }
        let names = self.init_words().map(|word| word.split('=').next().unwrap_or(word));
        if let Some(option) = names.into_iter().find(|name| OWN_OPTIONS.contains(name)) {
            return Err(format!("init-options: leave out {option}, which the lab sets"));
        }
        if self.host_names {
            return refuse("host-names: the files of `init` hold addresses only; remove this key");
        }
        if sentinel.mover != Mover::Agent {
            return refuse("sentinel.mover: `init` sets up the agent; remove this key");
        }
        if self.modes.contains(&Mode::Sentinel) && sentinel.sentinels != 1 + sentinel.replicas {
            return refuse(
                "`init` gives each host a node and a Sentinel: make `sentinels` one more than `replicas`",
            );
        }
        if self.modes.contains(&Mode::Cluster) && cluster.replicas == 0 {
            return refuse("`init` gives each master of a cluster a replica: raise `replicas`");
        }
        self.check_hosts_of_cluster()?;
        if self.modes.iter().any(|mode| self.host_count(*mode) < 3 * self.sites()) {
            return refuse(
                "`init` needs three hosts: give one master two replicas or more, or have three masters or more",
            );
        }
        Ok(())
    }

    fn check_hosts_of_cluster(&self) -> Result<(), String> {
        let (masters, nodes, _) = self.size_of_site(Mode::Cluster);
        let Some(hosts) = self.cluster.hosts else { return Ok(()) };
        within("cluster.hosts", hosts as u64, 3.max(nodes / masters) as u64, 10)?;
        if masters < hosts || !nodes.is_multiple_of(hosts) {
            return Err(format!(
                "cluster.hosts: each host needs a master and an equal share of the nodes, which {masters} masters and {nodes} nodes do not give {hosts} hosts"
            ));
        }
        Ok(())
    }

    fn check_numbers(&self) -> Result<(), String> {
        let Scenario { load, sentinel, cluster, .. } = self;
        let queue = self.queue.unwrap_or_default();
        for (key, value, least, most) in [
            ("the number of modes", self.modes.len() as u64, 1, 2),
            ("the length of target-sync-replicas", self.target_sync_replicas.len() as u64, 1, 3),
            ("target-sync-replicas", self.target_sync_replicas.last().map_or(0, |most| *most as u64), 0, 4),
            ("down-after-ms", self.down_after_ms, 100, 60_000),
            ("idle-ms", self.idle_ms, 0, HOUR_MS),
            ("duration-ms", self.duration_ms, 100, HOUR_MS),
            ("repeat", self.repeat, 1, 1_000),
            ("recovery-ms", self.recovery_ms, 1_000, HOUR_MS),
            ("sentinel.replicas", sentinel.replicas as u64, 1, 8),
            ("sentinel.sentinels", sentinel.sentinels as u64, 1, 9),
            ("cluster.masters", cluster.masters as u64, 1, 100),
            ("cluster.replicas", cluster.replicas as u64, 1, 4),
            ("load.rate", load.rate, 10, 100_000),
            ("load.read-percent", load.read_percent.into(), 0, 99),
            ("load.keys", load.keys.into(), 100, 1_000_000),
            ("load.pipeline", load.pipeline, 1, load.rate),
            ("round-trip-ms", self.round_trip_ms, 0, 1_000),
            ("line.round-trip-ms", self.line.map_or(0, |line| line.round_trip_ms), 0, 1_000),
            ("line.kbit", self.line.and_then(|line| line.kbit).unwrap_or(8), 8, 100_000_000),
            ("slow-disks.sync-ms", self.slow_disks.map_or(0, |disks| disks.sync_ms), 0, 10_000),
            ("slow-disks.mb-per-s", self.slow_disks.map_or(1, |disks| disks.mb_per_s), 1, 100_000),
            ("zones", self.zones as u64, 0, 9),
            ("load.timeout-ms", load.timeout_ms, 10, 10_000),
            ("queue.workers", queue.workers as u64, 1, 200),
            ("queue.work-ms", queue.work_ms, 1, 10_000),
            ("queue.timeout-ms", queue.timeout_ms, 1_500, 120_000),
        ] {
            within(key, value, least, most)?;
        }
        self.dataset.check()?;
        load.value_bytes.check("load.value-bytes", VALUE_BYTES as u64, 1 << 20)?;
        // Limit the size of a round: the lab keeps every request in memory, and the nodes keep every value.
        let requests = load.rate * self.duration_ms * self.repeat / 1_000;
        within("the requests of a round (load.rate, duration-ms, repeat)", requests, 1, 2_000_000)?;
        within(
            "the MB of a round (its requests times load.value-bytes)",
            (requests * load.value_bytes.ends().1) >> 20,
            0,
            256,
        )
    }

    fn check_clients(&self) -> Result<(), String> {
        for mode in [Mode::Sentinel, Mode::Cluster] {
            let key = format!("{}.clients", mode.name());
            if self.clients(mode).iter().all(|clients| clients.cut_off || clients.kind == Kind::Reader) {
                return Err(format!("{key}: name some clients that write and are not cut off"));
            }
            if self.queue.is_some() && self.clients(mode)[0].kind == Kind::Reader {
                return Err(format!(
                    "{key}: the queue's clients are like the first group, so begin with one that writes"
                ));
            }
            within(&format!("the length of {key}"), self.clients(mode).len() as u64, 1, 6)?;
            for (index, clients) in self.clients(mode).iter().enumerate() {
                within(&format!("{key}[{index}].count"), clients.count as u64, 1, 9_000)?;
                let suits_both = matches!(clients.kind, Kind::Plain | Kind::Reader | Kind::Proxy);
                if !suits_both && (clients.kind == Kind::Cluster) != (mode == Mode::Cluster) {
                    return Err(format!(
                        "{key}[{index}].kind: `{}` belongs to the other mode",
                        spelled(clients.kind)
                    ));
                }
                if clients.cut_off && !self.has_any(&[Action::Partition, Action::Reject]) {
                    return Err(format!(
                        "{key}[{index}].cut-off: add a partition to the faults, or remove this key"
                    ));
                }
            }
        }
        Ok(())
    }

    fn check_faults(&self) -> Result<(), String> {
        for (index, fault) in self.faults.iter().enumerate() {
            fault.check(self.duration_ms).map_err(|what| format!("faults[{index}].{what}"))?;
        }
        let has_agents = |mode: &Mode| self.has_virtual_address(*mode) && self.sentinel.mover == Mover::Agent;
        if self.has_any(&Action::ON_AGENTS) && !self.modes.iter().all(has_agents) {
            return Err(
                "a fault of an agent needs `modes: sentinel` and clients of the kind `virtual-address`"
                    .into(),
            );
        }
        if self.has(Action::UnplugClients) && !(self.init && self.modes.iter().all(has_agents)) {
            return Err("unplug-clients needs `init: true`, `modes: sentinel` and clients of the kind `virtual-address`".into());
        }
        if self.has(Action::HangSentinel) && self.modes.contains(&Mode::Cluster) {
            return Err("hang-sentinel needs `modes: sentinel`".into());
        }
        if self.has(Action::PowerCut) && !self.init && self.has_virtual_address(Mode::Sentinel) {
            return Err("a power-cut changes the addresses in the agents' configuration; with a virtual address use kill-host".into());
        }
        self.random.iter().try_for_each(|random| random.check(self.duration_ms))
    }
}

pub(super) fn within(key: &str, value: u64, least: u64, most: u64) -> Result<(), String> {
    if (least..=most).contains(&value) {
        Ok(())
    } else {
        Err(format!("{key}: expected {least} to {most}, found {value}"))
    }
}
