//! Injecting the faults of a schedule into a stage, and healing them.
//!
//! Faults may overlap. A fault skips the servers that are already down or hung, and the seats that already have a fault
//! of its kind, so each fault heals exactly what it broke. `aim` chooses the victims; `processes`, `busy`, `network`
//! and `disks` do the work.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use nix::sys::signal::Signal;
use rand::seq::SliceRandom;
use rand::{Rng, RngExt};
use tokio::task::JoinSet;

use super::busy;
use super::disks::Health;
use super::events::Logs;
use super::network::reconnect;
use super::passes::Course;
use super::redundancy::Redundancy;
use super::results::FaultRegion;
use super::round::Order;
use super::schedule::{self, Action, Fault, Port};
use super::stage::Stage;
use crate::error::{LabError, Result};
use crate::history::{Request, ms};
use crate::process::describe;
use crate::server::Server;
use crate::traffic::Traffic;

pub(super) struct Injector<'a> {
    pub order: &'a Order,
    pub stage: &'a mut Stage,
    pub traffic: &'a Traffic,
    pub logs: &'a mut Logs,
    pub redundancy: &'a Redundancy,
    pub say: &'a dyn Fn(Step<'_>),
    pub active: Vec<Active>,
    /// Nodes of a cluster that have lost their files, with the ids that they had.
    pub strangers: Vec<(usize, String)>,
    /// How often the target `next-master` was chosen.
    pub turns: usize,
    pub done: Done,
}

/// A step of a round, for its log or for a person who watches.
pub enum Step<'a> {
    Injected(&'a FaultRegion),
    /// The node of this name has replaced a master that a fault hit, and takes writes.
    Replaced(&'a str),
    Healed(&'a FaultRegion),
    Note(&'a str),
}

impl fmt::Display for Step<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Injected(region) => write!(out, "{}: {}", region.name, region.victims.join(", ")),
            Step::Replaced(node) => write!(out, "{node} is the new master and takes writes"),
            Step::Healed(region) => write!(out, "{}: mended", region.name),
            Step::Note(text) => out.write_str(text),
        }
    }
}

#[derive(Default)]
pub(super) struct Done {
    pub regions: Vec<FaultRegion>,
    pub passes: Vec<Course>,
    /// Findings: a server crashed or did not restart, or the deployment did not recover between two passes.
    pub troubles: Vec<String>,
    /// The longest delay in injecting or healing a fault, not counting waits for servers.
    pub late_us: u64,
    /// The times at which the load resumed after each idle period.
    pub resumed_us: Vec<u64>,
}

impl Done {
    /// Records the outcome of a server's start. A server that does not restart is a finding; any other error is a
    /// failure of the lab.
    pub fn note_start(&mut self, outcome: Result<()>) -> Result<()> {
        match outcome {
            Err(error @ LabError::Start { .. }) => self.troubles.push(error.to_string()),
            outcome => outcome?,
        }
        Ok(())
    }
}

/// A fault that has not been healed yet.
pub(super) struct Active {
    pub fault: Fault,
    pub seats: Vec<usize>,
    pub hosts: Vec<usize>,
    region: FaultRegion,
    until_us: u64,
    /// The tasks that keep the fault up.
    tasks: JoinSet<()>,
}

impl<'a> Injector<'a> {
    pub fn new(
        order: &'a Order,
        stage: &'a mut Stage,
        traffic: &'a Traffic,
        logs: &'a mut Logs,
        redundancy: &'a Redundancy,
        say: &'a dyn Fn(Step<'_>),
    ) -> Injector<'a> {
        let (active, strangers, done) = Default::default();
        Injector { order, stage, traffic, logs, redundancy, say, active, strangers, turns: 0, done }
    }

    /// Runs the faults. Returns when the scenario's time is over and all faults are healed.
    pub async fn run(mut self) -> Result<Done> {
        let scenario = &self.order.scenario;
        let (mut random, limit) =
            (schedule::generator(self.order.seed), Duration::from_millis(scenario.recovery_ms));
        for pass in 0..scenario.repeat {
            if pass > 0
                && let Err(error) = self.stage.whole(limit).await
            {
                self.note_crashes();
                self.done.troubles.push(error.to_string());
                break;
            }
            if pass > 0 && scenario.repeat > 2 {
                (self.say)(Step::Note(&format!("pass {} of {}", pass + 1, scenario.repeat)));
            }
            let start_us = self.traffic.now_us();
            self.done.passes.push(Course::new(start_us, self.stage.masters[0]));
            for fault in schedule::draw(scenario, &mut random) {
                let at_us = start_us + fault.at_ms * 1_000;
                self.heal_until(at_us).await?;
                self.sleep_until(at_us).await;
                let seed = random.random();
                let seats = self.aim(&fault, seed).await;
                self.note_crashes();
                self.begin(fault, seats, &mut schedule::generator(seed)).await?;
            }
            self.heal_until(u64::MAX).await?;
            self.sleep_until(start_us + scenario.duration_ms * 1_000).await;
            for (seat, old_id) in std::mem::take(&mut self.strangers) {
                let rejoined = self.stage.rejoin(seat, &old_id, limit).await;
                self.done.troubles.extend(rejoined.err().map(|error| error.to_string()));
            }
        }
        self.note_crashes();
        self.done.regions.sort_by(|a, b| a.from_ms.total_cmp(&b.from_ms));
        Ok(self.done)
    }

    /// Adds an event of the lab's own, and says it.
    pub fn note(&mut self, text: String) {
        (self.say)(Step::Note(&text));
        self.logs.note(self.traffic, text);
    }

    /// Records crashed servers. Otherwise a later fault would restart them, and the round would look clean.
    pub fn note_crashes(&mut self) {
        for (_, server) in self.stage.servers_mut() {
            if let Some(status) = server.reap() {
                self.done.troubles.push(format!(
                    "{} ended by itself with {}",
                    server.name(),
                    describe(status)
                ));
            }
        }
    }

    async fn sleep_until(&mut self, at_us: u64) {
        let now_us = self.traffic.now_us();
        tokio::time::sleep(Duration::from_micros(at_us.saturating_sub(now_us))).await;
        self.note_delay(at_us.max(now_us));
    }

    pub fn note_delay(&mut self, due_us: u64) {
        self.done.late_us = self.done.late_us.max(self.traffic.now_us().saturating_sub(due_us));
    }

    async fn heal_until(&mut self, at_us: u64) -> Result<()> {
        while let Some((until_us, index)) = self.active.iter().map(|active| active.until_us).zip(0..).min()
            && until_us <= at_us
        {
            self.sleep_until(until_us).await;
            let active = self.active.remove(index);
            self.heal(active).await?;
        }
        Ok(())
    }

    /// The hosts of each active fault of a kind.
    pub fn groups(&self, action: Action) -> Vec<Vec<usize>> {
        self.active
            .iter()
            .filter(|active| active.fault.action == action)
            .map(|active| active.hosts.clone())
            .collect()
    }

    /// The seats whose nodes the lab cannot reach.
    pub fn cut_off(&self) -> Vec<usize> {
        let hides = |fault: &Fault| match fault.action {
            Action::BlockPort => fault.port() == Port::Data,
            action => matches!(action, Action::Partition | Action::Reject | Action::PauseHost),
        };
        self.active
            .iter()
            .filter(|active| hides(&active.fault))
            .flat_map(|active| active.seats.clone())
            .collect()
    }

    /// The names of the servers in `seats` that `chosen` selects.
    pub fn names_at(&self, seats: &[usize], chosen: impl Fn(&Server) -> bool) -> Vec<String> {
        let servers = self.stage.servers().filter(|(seat, server)| seats.contains(seat) && chosen(server));
        servers.map(|(_, server)| server.name().into()).collect()
    }

    /// The names of the servers that a fault hits, or why it is left out.
    async fn victims(
        &self,
        fault: &Fault,
        seats: &[usize],
        is_on_hosts: bool,
    ) -> Result<Vec<String>, String> {
        let meant =
            if fault.action == Action::HangSentinel { self.stage.sentinels() } else { self.stage.nodes() };
        let is_hit = |server: &Server| is_on_hosts || meant.iter().any(|one| one.name() == server.name());
        let victims = self.names_at(seats, |server| server.is_up() && is_hit(server));
        match (fault.action, seats.first()) {
            (Action::Reshard, Some(seat)) => {
                self.stage.reshard(*seat, &self.cut_off()).await.map_err(|error| error.to_string())
            }
            (Action::LoseVolume, None) if fault.is_drawn => Err("no copy of the data can be spared".into()),
            _ if victims.is_empty() => Err("its target is down or has that fault".into()),
            (Action::HandOver | Action::FailOver, _)
                if seats.iter().any(|seat| !self.stage.masters.contains(seat)) =>
            {
                Err("its target is no master".into())
            }
            _ => Ok(victims),
        }
    }

    async fn begin(&mut self, fault: Fault, mut seats: Vec<usize>, random: &mut impl Rng) -> Result<()> {
        let action = fault.action;
        let hosts = Vec::from_iter(BTreeSet::from_iter(seats.iter().map(|seat| self.stage.host_of(*seat))));
        let is_on_hosts =
            action.hits_whole_host() || (self.order.scenario.init && Action::ON_DISKS.contains(&action));
        if is_on_hosts {
            seats = self.stage.seats_on(&hosts);
        }
        let mut victims = match self.victims(&fault, &seats, is_on_hosts).await {
            Ok(victims) => victims,
            Err(why) => {
                self.note(format!("{}: left out, since {why}", fault.name()));
                return Ok(());
            }
        };
        if action == Action::KillSome {
            victims.shuffle(random);
            victims.truncate(random.random_range(1..=victims.len()));
            victims.sort();
        }
        let region =
            FaultRegion { name: fault.name(), victims, from_ms: ms(self.traffic.now_us()), to_ms: 0.0 };
        (self.say)(Step::Injected(&region));
        let mut active = Active { fault, seats, hosts, region, until_us: 0, tasks: JoinSet::new() };
        self.inject(&mut active, random).await?;
        let (hosts, until_served) = (active.hosts.clone(), active.fault.until_served);
        let has_ended = matches!(action, Action::RollingRestart | Action::Blackout);
        let (left_ms, index) = (if has_ended { 0 } else { active.fault.for_ms }, self.active.len());
        self.active.push(active);
        if self.rewire(action, &hosts)? || Action::ON_DISKS.contains(&action) {
            self.active[index].region.from_ms = ms(self.traffic.now_us());
        }
        if let Some(pass) = self.done.passes.last_mut() {
            pass.note_fault(&self.active[index].region);
        }
        if until_served {
            let served = self.served(index).await;
            self.done.troubles.extend(served.err().map(|error| error.to_string()));
        }
        self.active[index].until_us = self.traffic.now_us() + left_ms * 1_000;
        Ok(())
    }

    async fn inject(&mut self, active: &mut Active, random: &mut impl Rng) -> Result<()> {
        let Active { fault, seats, hosts, region: FaultRegion { victims, .. }, tasks, .. } = active;
        match fault.action {
            Action::Kill | Action::KillSome => self.stage.kill(victims)?,
            Action::Damage => self.damage(fault, victims, hosts, random)?,
            Action::KillHost | Action::PowerCut => {
                self.stage.kill(victims)?;
                self.stage.agents.retain(|host, _| !hosts.contains(host));
            }
            Action::KillAgent => self.stage.agents.retain(|host, _| !hosts.contains(host)),
            Action::HangAgent => self.signal_agents(hosts, Signal::SIGSTOP)?,
            Action::Blackout => self.black_out(fault, hosts, random).await?,
            Action::SlowCommand => {
                for node in named(self.stage, victims) {
                    tasks.spawn(busy::slow_command(node.addr(), Duration::from_millis(fault.for_ms)));
                }
            }
            Action::SlowScript => {
                for node in named(self.stage, victims) {
                    tasks.spawn(busy::slow_script(node.addr(), Duration::from_millis(fault.for_ms)));
                }
            }
            Action::Throttle => {
                for server in named(self.stage, victims) {
                    // Other faults leave a frozen server alone, so none undoes these signals.
                    server.freeze()?;
                    tasks.spawn(busy::throttle(server.pid()?, fault.percent() as u32));
                }
            }
            Action::UnplugClients => {
                hosts.iter().try_for_each(|host| self.stage.hosts.net()?.unplug_clients(*host))?
            }
            Action::PauseHost => {
                named(self.stage, victims).try_for_each(|server| server.freeze())?;
                self.signal_agents(hosts, Signal::SIGSTOP)?;
            }
            Action::Hang | Action::HangSentinel => {
                named(self.stage, victims).try_for_each(|server| server.freeze())?
            }
            Action::Stop | Action::Restart => self.stop(seats, fault.action == Action::Restart).await,
            Action::HandOver | Action::FailOver => {
                for seat in seats {
                    let moved = self.stage.fail_over(*seat, fault.action == Action::HandOver).await;
                    self.done.troubles.extend(moved.err().map(|error| error.to_string()));
                }
            }
            Action::RollingRestart => self.roll(fault).await?,
            Action::LoseVolume => self.lose_volumes(victims).await?,
            Action::SlowLink => hosts
                .iter()
                .try_for_each(|host| self.stage.hosts.net()?.throttle(*host, Some(fault.kbit())))?,
            Action::DiskFull => hosts.iter().try_for_each(|host| self.stage.hosts.fill_disk(*host))?,
            Action::DiskHangs => self.set_disks(hosts, Health::Hangs)?,
            Action::DiskReadOnly => self.set_disks(hosts, Health::ReadOnly)?,
            Action::SyncFails => self.set_disks(hosts, Health::FailsToSync)?,
            Action::BlockLog => named(self.stage, victims).try_for_each(|server| server.block_log(true))?,
            Action::ClockJump => self.set_clocks(seats, fault.by_ms())?,
            Action::Storm => {
                for seat in seats.iter().cycle().take(fault.connections() as usize) {
                    tasks.spawn(reconnect(self.stage.nodes()[*seat].addr()));
                }
            }
            // A reshard has begun when its victims are known. The others take effect in `rewire`.
            Action::Reshard | Action::Partition | Action::CutOutgoing | Action::CutIncoming => {}
            Action::Reject | Action::BlockPort | Action::LoseLargePackets | Action::LosePackets => {}
        }
        Ok(())
    }

    /// Waits until other nodes have replaced the masters that an active fault hit, and all key ranges take writes.
    async fn served(&mut self, index: usize) -> Result<()> {
        let (limit, groups) = (Duration::from_millis(self.order.scenario.recovery_ms), self.order.groups());
        let (active, nodes) = (&self.active[index], self.stage.nodes());
        for (shard, old) in
            self.stage.masters.iter().enumerate().filter(|(_, old)| active.seats.contains(old))
        {
            let by_another = |write: &Request| {
                let is_later = ms(write.done_us) > active.region.from_ms;
                is_later && write.range == shard && write.node != nodes[*old].addr()
            };
            let what = format!("another node than {} takes writes", nodes[*old].name());
            let first = self.traffic.acknowledges_within(limit, &what, by_another).await?;
            let Some(new) = nodes.iter().position(|node| node.addr() == first.node) else { continue };
            (self.say)(Step::Replaced(nodes[new].name()));
            if let Some(pass) = self.done.passes.last_mut().filter(|_| shard == 0) {
                let is_virtual = self.order.scenario.has_virtual_address(self.order.mode);
                pass.successor = Some(new);
                pass.is_neighbour = is_virtual.then(|| self.stage.is_neighbour(new)).transpose()?;
            }
        }
        self.traffic.flows_within(limit, |client| !groups[client].cut_off).await
    }

    async fn heal(&mut self, active: Active) -> Result<()> {
        let Active { fault, seats, hosts, mut region, tasks, .. } = active;
        let victims = &region.victims;
        let healing_ms = ms(self.traffic.now_us());
        if let Some(pass) = self.done.passes.last_mut() {
            pass.healed_ms = healing_ms;
        }
        match fault.action {
            Action::Kill
            | Action::KillSome
            | Action::Hang
            | Action::HangSentinel
            | Action::Stop
            | Action::Restart
            | Action::Damage
            | Action::LoseVolume => self.revive(victims).await?,
            Action::KillHost | Action::PowerCut => {
                if fault.action == Action::PowerCut {
                    hosts.iter().try_for_each(|host| self.stage.hosts.wipe_run(*host))?;
                    // The files of `init` name their hosts by address, so those hosts keep it.
                    if !self.order.scenario.init {
                        self.renumber(&hosts)?;
                    }
                }
                self.revive(victims).await?;
                hosts.iter().try_for_each(|host| self.stage.start_agent(*host))?;
            }
            Action::KillAgent => hosts.iter().try_for_each(|host| self.stage.start_agent(*host))?,
            Action::HangAgent => self.signal_agents(&hosts, Signal::SIGCONT)?,
            Action::Partition | Action::CutOutgoing | Action::CutIncoming => {
                self.rewire(fault.action, &hosts).map(drop)?
            }
            Action::Reject | Action::BlockPort | Action::LoseLargePackets | Action::LosePackets => {
                self.rewire(fault.action, &hosts).map(drop)?
            }
            Action::PauseHost => {
                self.rewire(fault.action, &hosts)?;
                self.signal_agents(&hosts, Signal::SIGCONT)?;
                self.revive(victims).await?;
            }
            Action::SlowLink => {
                hosts.iter().try_for_each(|host| self.stage.hosts.net()?.throttle(*host, None))?
            }
            Action::DiskFull => hosts.iter().try_for_each(|host| self.stage.hosts.free_disk(*host))?,
            Action::DiskHangs | Action::DiskReadOnly | Action::SyncFails => {
                self.set_disks(&hosts, Health::Well)?
            }
            Action::BlockLog => named(self.stage, victims).try_for_each(|server| server.block_log(false))?,
            Action::ClockJump => self.set_clocks(&seats, 0)?,
            Action::Storm | Action::SlowCommand | Action::SlowScript => drop(tasks),
            Action::Throttle => {
                drop(tasks);
                self.revive(victims).await?;
            }
            Action::UnplugClients => {
                hosts.iter().try_for_each(|host| self.stage.hosts.net()?.plug_clients(*host))?
            }
            Action::HandOver
            | Action::FailOver
            | Action::RollingRestart
            | Action::Blackout
            | Action::Reshard => {}
        }
        // A short cut that has lasted too long can cause a failover.
        if fault.action == Action::Partition || Action::ON_FIREWALLS.contains(&fault.action) {
            self.note_delay((healing_ms * 1e3) as u64);
        }
        // Firewalls and disks are well from some moment within their healing, so only the time before it is sure.
        let is_sudden =
            Action::ON_FIREWALLS.contains(&fault.action) || Action::ON_DISKS.contains(&fault.action);
        region.to_ms = if is_sudden { healing_ms } else { ms(self.traffic.now_us()) };
        (self.say)(Step::Healed(&region));
        self.done.regions.push(region);
        Ok(())
    }

    fn signal_agents(&self, hosts: &[usize], signal: Signal) -> Result<()> {
        hosts.iter().filter_map(|host| self.stage.agents.get(host)).try_for_each(|agent| agent.signal(signal))
    }

    fn set_disks(&self, hosts: &[usize], health: Health) -> Result<()> {
        hosts.iter().try_for_each(|host| self.stage.hosts.set_health(*host, health))
    }

    fn set_clocks(&mut self, seats: &[usize], ahead_ms: i64) -> Result<()> {
        for (seat, server) in self.stage.servers().filter(|(seat, _)| seats.contains(seat)) {
            self.logs.clock_jumps(server, ahead_ms);
            self.stage.hosts.set_clock(self.stage.host_of(seat), ahead_ms)?;
        }
        Ok(())
    }
}

pub(super) fn is_among(server: &Server, names: &[String]) -> bool {
    names.iter().any(|name| name == server.name())
}

pub(super) fn named<'a>(stage: &'a mut Stage, names: &[String]) -> impl Iterator<Item = &'a mut Server> {
    stage.servers_mut().map(|(_, server)| server).filter(|server| is_among(server, names))
}
