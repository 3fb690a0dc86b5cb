//! Random faults, and the actions that end them.
//!
//! A round breaks one to three things, masters more often than others, waits, and goes on to the next round; each fault
//! ends after a time of its own. In most runs at most half of the Sentinels are missing at a time, since a deployment
//! without a majority only waits.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_insync::Sickness;

use super::agents::Agents;
use super::files::Folder;
use super::net::Host;
use super::node::Life;
use super::plan::{Kind, Scenario};
use super::sentinel::Fuse;
use super::time::{MS, SECOND, Us};
use super::world::World;

/// The action that ends a fault.
#[derive(Clone, Debug)]
enum Cure {
    StartNode(usize),
    /// The node is started, and dies again while it loads.
    CutStartShort(usize),
    ContinueNode(usize),
    ReturnNode(usize),
    ObeyAgain(usize),
    HealNode(usize),
    SyncAgain(usize),
    StartSentinel(usize),
    ContinueSentinel(usize),
    Disk(usize),
    Loss,
    Quicken(Host),
    Heal(Vec<(Host, Host)>),
    Admit(Host),
}

/// The fault injector: the active faults and a random generator.
#[derive(Debug)]
pub struct Nemesis {
    rng: Xoshiro256PlusPlus,
    cures: Vec<(Us, Cure)>,
    /// The agents, which query the Sentinels during the faults.
    agents: Agents,
    /// The unit of time in which the length of a fault is measured.
    unit: Us,
    /// Whether faults may leave the deployment without a majority.
    ruthless: bool,
}

/// Separates the faults' random stream from those of the plan and the network.
const FAULT_STREAM: u64 = 0x6661_756c_7473;

impl Nemesis {
    /// Creates the fault injector from the world's seed.
    pub fn new(world: &World) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(world.plan.seed ^ FAULT_STREAM);
        let unit = world.plan.down_after_ms * MS;
        let ruthless = rng.random_ratio(1, 5);
        Nemesis { rng, cures: Vec::new(), agents: Agents::new(world), unit, ruthless }
    }

    /// Injects one round of faults, and lets time pass until the next round.
    pub fn round(&mut self, world: &mut World, scenario: Scenario) {
        if scenario == Scenario::Outage {
            self.outage(world);
        }
        if world.plan.insync.is_some() {
            // A master that is alone in its in-sync set is not replaced, so most rounds let a replica join first.
            for _ in 0..self.rng.random_range(0..30) {
                if world.members().len() < 2 {
                    self.let_pass(world, self.unit / 3);
                }
            }
            self.store_fault(world);
        }
        if self.rng.random_ratio(if world.plan.insync.is_some() { 1 } else { 3 }, 4) {
            self.end_master(world);
        }
        for _ in 0..self.rng.random_range(0..=2) {
            self.fault(world);
        }
        for _ in 0..if world.plan.down_on_silent_host_ms > 0 { 3 } else { 0 } {
            // Many verdicts come in the middle of the change that the last fault or verdict has caused.
            let pause = self.rng.random_range(0..self.unit) >> self.rng.random_range(0..8);
            self.let_pass(world, pause);
            let n = self.some_node(world);
            world.misjudge_host(world.host_of_node(n));
        }
        let pause = self.span(1, 30);
        self.let_pass(world, pause);
    }

    /// Cuts the line between the sites for a while.
    pub(super) fn cut_line(&mut self, world: &mut World) {
        let span = self.span(2, 60);
        self.cut(world, world.line_routes(), span);
    }

    /// Injects a fault that matters only with an in-sync set.
    fn store_fault(&mut self, world: &mut World) {
        let (n, s) = (self.some_node(world), self.rng.random_range(0..world.sentinels.len()));
        let span = self.span(0, 20);
        match self.rng.random_range(0..10) {
            _ if world.servers[n].life != Life::Running => {}
            0 | 1 => world.restart_gently(n),
            2 if world.nodes[n].member().status().set.is_some() && self.rng.random() => {
                world.trace(|w| format!("an operator makes {} a replica", w.node_name(n)));
                world.follow(n, (n + 1) % world.nodes.len(), false);
            }
            2 => {
                world.nodes[n].lacks_backlog = true;
                world.close_links(n);
            }
            3 => {
                world.kill_node(n);
                self.start_node(world, n);
            }
            4 if world.all_count() => {
                world.lose_file(s);
                self.later(world, span, Cure::StartSentinel(s));
            }
            5 if world.plan.down_on_refused_ms > 0 => {
                let host = world.host_of_node(n);
                world.reject_sentinels(host);
                self.later(world, 2 * span, Cure::Admit(host));
            }
            5 => {
                // Cut the node off from the Sentinels only; its replicas and clients still reach it.
                let host = world.host_of_node(n);
                self.cut(world, (0..world.sentinels.len()).map(|s| (s, host)).collect(), 2 * span);
            }
            6 => {
                let other = world.host_of_node(self.rng.random_range(0..world.nodes.len()));
                self.cut(world, vec![(world.host_of_node(n), other)], span);
            }
            7 => {
                let sickness = if self.rng.random() { Sickness::DiskHangs } else { Sickness::DiskFails };
                world.trace(|w| format!("{} is sick: {sickness}", w.node_name(n)));
                world.nodes[n].sickness = Some(sickness);
                self.later(world, 2 * span, Cure::HealNode(n));
            }
            8 if world.plan.recovers => {
                for n in (0..world.nodes.len())
                    .filter(|n| world.servers[*n].life == Life::Running)
                    .collect::<Vec<_>>()
                {
                    world.cut_power(n);
                    let span = self.span(0, 30);
                    self.later(world, span, Cure::StartNode(n));
                }
            }
            _ => self.operator(world),
        }
    }

    /// Starts a node. It may come back without its data, as long as another node of the in-sync set still has them.
    fn start_node(&mut self, world: &mut World, n: usize) {
        if world.members().iter().any(|member| *member != n) {
            world.servers[n].folder =
                [Folder::Whole, Folder::PowerCut, Folder::Older, Folder::Empty][self.rng.random_range(0..4)];
        }
        if world.plan.insync.is_none() && self.rng.random_ratio(1, 4) {
            world.servers[n].folder = self.some_folder(world, n);
        }
        world.start_node(n);
    }

    /// Picks random contents for a node's folder, other than what the node left there.
    fn some_folder(&mut self, world: &World, n: usize) -> Folder {
        let per_group = world.plan.replicas + 1;
        let sibling = n - n % per_group + self.rng.random_range(0..per_group);
        let config = &world.nodes[n].config;
        // A master that came back as a replica would leave its deployment without any master.
        let may_be_clone =
            config.master.is_some() && world.nodes[sibling].config.master.as_ref() != Some(&config.address);
        match self.rng.random_range(0..10) {
            0..3 => Folder::Older,
            3 => Folder::FilesOf(self.rng.random_range(0..world.nodes.len())),
            4 | 5 if may_be_clone => Folder::CloneOf(sibling),
            6 => Folder::Stranger,
            7 if !config.is_redis() => Folder::Restore,
            _ => Folder::Empty,
        }
    }

    /// Takes a master down for long enough to be replaced.
    fn end_master(&mut self, world: &mut World) {
        let alive = |n: &usize| world.servers[*n].of.is_none() && world.servers[*n].life == Life::Running;
        let masters: Vec<usize> = (0..world.nodes.len()).filter(alive).collect();
        if masters.is_empty() {
            return;
        }
        let n = masters[self.rng.random_range(0..masters.len())];
        let span = self.span(12, 40);
        match self.rng.random_range(0..4) {
            0 => {
                world.stop_node(n);
                self.later(world, span, Cure::ContinueNode(n));
            }
            1 => {
                world.lose_node(n);
                self.later(world, span, Cure::ReturnNode(n));
            }
            _ => {
                world.kill_node(n);
                self.later(world, span, Cure::StartNode(n));
            }
        }
    }

    /// A random duration from `least` to `most` tenths of the faults' unit of time.
    fn span(&mut self, least: Us, most: Us) -> Us {
        self.rng.random_range(least * self.unit / 10..=most * self.unit / 10)
    }

    /// Lets time pass and ends the faults that are over.
    pub(super) fn let_pass(&mut self, world: &mut World, span: Us) {
        let until = world.now + span;
        while world.violation.is_none() {
            let next = (0..self.cures.len()).min_by_key(|i| self.cures[*i].0);
            let next = next.filter(|i| self.cures[*i].0 <= until);
            let asks_at = self.agents.asks_at;
            let at = next.map_or(until, |i| self.cures[i].0).min(asks_at);
            world.critical = None;
            if world.run_until(at.saturating_sub(world.now), |w| w.critical.is_some()) {
                self.ambush(world);
            } else if world.now >= asks_at {
                self.agents.ask(world);
            } else if let Some(i) = next {
                let (_, cure) = self.cures.swap_remove(i);
                self.cure(world, cure);
            } else {
                return;
            }
        }
    }

    /// While a promotion is in flight, sometimes injects a fault into the promotion, its leader or the promoted node.
    fn ambush(&mut self, world: &mut World) {
        let Some((s, n)) = world.critical.take().filter(|_| self.rng.random_ratio(1, 8)) else { return };
        let long = self.rng.random_range(1..=3) * world.plan.failover_timeout_ms * MS;
        let node = world.host_of_node(n);
        match self.rng.random_range(0..6) {
            0 | 1 if world.servers[n].life == Life::Running => {
                world.stop_node(n);
                self.later(world, long, Cure::ContinueNode(n));
            }
            2 => self.cut(world, vec![(s, node)], long),
            3 => self.cut(world, vec![(node, s)], long),
            4 if world.servers[n].life == Life::Running => {
                world.kill_node(n);
                let span = self.span(1, 40);
                self.later(world, span, Cure::StartNode(n));
            }
            5 if world.sentinels[s].life == Life::Running => {
                world.crash_sentinel(s);
                self.start_sentinel_later(world, s);
            }
            _ => {}
        }
    }

    /// Ends all faults.
    pub fn peace(&mut self, world: &mut World) {
        while let Some((_, cure)) = self.cures.pop() {
            self.cure(world, cure);
        }
        // From now on only the Sentinels can stop a replica from holding back, so that Sentinels which fail to do so
        // are found.
        for node in world.nodes.iter_mut().filter(|node| !node.config.is_redis()) {
            node.config.feed.hold_timeout_ms = u32::MAX.into();
            node.repl.feed.set_config(node.clock_ms(world.now), node.config.feed.clone());
        }
        for s in 0..world.sentinels.len() {
            world.sentinels[s].fuse = None;
            if world.sentinels[s].life == Life::Dead {
                world.start_sentinel(s);
            }
        }
        world.loss = 0;
        world.trace(|_| "peace".to_string());
    }

    fn cure(&mut self, world: &mut World, cure: Cure) {
        match cure {
            Cure::StartNode(n) if world.servers[n].life == Life::Dead => self.start_node(world, n),
            Cure::CutStartShort(n) if world.servers[n].life == Life::Dead => {
                self.start_node(world, n);
                world.run(self.rng.random_range(0..=world.plan.sync / 10));
                world.kill_node(n);
                let span = self.span(1, 8);
                self.later(world, span, Cure::StartNode(n));
            }
            Cure::ContinueNode(n) => world.continue_node(n),
            Cure::ReturnNode(n) => {
                world.return_node(n);
                self.start_node(world, n);
            }
            Cure::ObeyAgain(n) => world.servers[n].refuses = false,
            Cure::SyncAgain(n) => world.nodes[n].fails_syncs = false,
            Cure::HealNode(n) => world.nodes[n].sickness = None,
            Cure::StartSentinel(s) if world.sentinels[s].life == Life::Dead => world.start_sentinel(s),
            Cure::ContinueSentinel(s) => world.continue_sentinel(s),
            Cure::Disk(s) => world.cure_disk(s),
            Cure::Loss => world.loss = world.plan.loss,
            Cure::Quicken(host) => world.routes.set_slow(host, 0),
            Cure::Admit(host) => world.rejecting.retain(|other| *other != host),
            Cure::Heal(routes) => {
                world.trace(|_| format!("routes are healed: {routes:?}"));
                routes.into_iter().for_each(|(from, to)| world.routes.heal(from, to));
                world.routes_changed();
            }
            Cure::StartNode(_) | Cure::CutStartShort(_) | Cure::StartSentinel(_) => {}
        }
    }

    pub(super) fn start_sentinel_later(&mut self, world: &World, s: usize) {
        let span = self.span(1, 40);
        self.later(world, span, Cure::StartSentinel(s));
    }

    fn later(&mut self, world: &World, span: Us, cure: Cure) {
        self.cures.push((world.now + span, cure));
    }

    fn fault(&mut self, world: &mut World) {
        match self.rng.random_range(0..100) {
            0..35 => self.node_fault(world),
            35..57 => self.sentinel_fault(world),
            57..67 => self.disk_fault(world),
            67..92 => self.network_fault(world),
            _ => self.operator(world),
        }
    }

    /// Picks a random node, a master more often than not.
    fn some_node(&mut self, world: &World) -> usize {
        let masters: Vec<usize> = (0..world.nodes.len()).filter(|n| world.servers[*n].of.is_none()).collect();
        if self.rng.random_ratio(3, 4) && !masters.is_empty() {
            masters[self.rng.random_range(0..masters.len())]
        } else {
            self.rng.random_range(0..world.nodes.len())
        }
    }

    fn node_fault(&mut self, world: &mut World) {
        let n = self.some_node(world);
        if world.servers[n].life != Life::Running {
            return;
        }
        match self.rng.random_range(0..if world.plan.insync.is_none() { 22 } else { 17 }) {
            0 => {
                world.servers[n].refuses = true;
                world.trace(|w| format!("{} refuses to change its role", w.node_name(n)));
                let span = self.span(10, 60);
                self.later(world, span, Cure::ObeyAgain(n));
            }
            1..7 => {
                world.kill_node(n);
                let span = self.span(2, 60);
                self.later(world, span, Cure::StartNode(n));
            }
            7..9 | 17..20 => {
                // The node is down too briefly to be noticed.
                world.kill_node(n);
                if world.plan.insync.is_none() && self.rng.random() {
                    world.servers[n].folder = self.some_folder(world, n);
                }
                let span = self.span(1, 8);
                self.later(world, span, Cure::StartNode(n));
            }
            20 => {
                world.kill_node(n);
                let span = self.span(1, 8);
                self.later(world, span, Cure::CutStartShort(n));
            }
            21 => {
                let replica = self.rng.random_range(0..world.nodes.len());
                world.nodes[replica].fails_syncs = true;
                let span = self.span(10, 60);
                self.later(world, span, Cure::SyncAgain(replica));
                if world.servers[replica].life == Life::Running && self.rng.random() {
                    world.close_links(replica);
                }
            }
            9..13 => {
                world.stop_node(n);
                let span = self.span(2, 60);
                self.later(world, span, Cure::ContinueNode(n));
            }
            _ => {
                world.lose_node(n);
                let span = self.span(5, 80);
                self.later(world, span, Cure::ReturnNode(n));
            }
        }
    }

    /// Takes every master down in the same instant.
    fn outage(&mut self, world: &mut World) {
        let stop = self.rng.random_ratio(1, 3);
        for n in 0..world.nodes.len() {
            if world.servers[n].of.is_some() || world.servers[n].life != Life::Running {
                continue;
            }
            let span = self.span(20, 60);
            if stop {
                world.stop_node(n);
                self.later(world, span, Cure::ContinueNode(n));
            } else {
                world.kill_node(n);
                self.later(world, span, Cure::StartNode(n));
            }
        }
        let span = self.span(15, 25);
        self.let_pass(world, span);
    }

    fn sentinel_fault(&mut self, world: &mut World) {
        let s = self.rng.random_range(0..world.sentinels.len());
        if world.sentinels[s].life != Life::Running {
            return;
        }
        let gone = world.sentinels.iter().filter(|x| x.life != Life::Running || x.fuse.is_some()).count();
        if !self.ruthless && 2 * (gone + 1) >= world.sentinels.len() {
            return;
        }
        match self.rng.random_range(0..10) {
            0..2 => {
                world.crash_sentinel(s);
                self.start_sentinel_later(world, s);
            }
            2..6 => {
                let after = self.rng.random_range(0..4);
                world.sentinels[s].fuse = Some(Fuse { after, written: self.rng.random() });
                let span = self.span(5, 60);
                self.later(world, span, Cure::StartSentinel(s));
            }
            6..8 => {
                world.stop_sentinel(s);
                let span = if self.rng.random_ratio(1, 4) { 2 * SECOND } else { 0 } + self.span(1, 15);
                self.later(world, span, Cure::ContinueSentinel(s));
            }
            _ => {
                let classic = world.sentinels[s].kind == Kind::Classic;
                let by = self.rng.random_range(10..1500);
                let by = if self.rng.random_ratio(1, 8) { by * 4 } else { by };
                // redis-sentinel reads the wall clock, so its clock may also jump backwards.
                world.jump_clock(s, if classic && self.rng.random() { -by } else { by });
            }
        }
    }

    fn disk_fault(&mut self, world: &mut World) {
        let s = self.rng.random_range(0..world.sentinels.len());
        // redis-sentinel would carry on as if the write had succeeded, so only Redoubt's disks fail.
        if self.rng.random_ratio(1, 5) && world.sentinels[s].kind == Kind::Redoubt {
            world.trace(|w| format!("the disk of {} fails", w.sentinel_name(s)));
            world.sentinels[s].bad_disk = true;
        } else {
            let most = self.span(1, 6);
            world.trace(|w| format!("the disk of {} takes up to {} ms", w.sentinel_name(s), most / MS));
            world.sentinels[s].slow_disk = Some(most);
        }
        let span = self.span(5, 40);
        self.later(world, span, Cure::Disk(s));
    }

    fn network_fault(&mut self, world: &mut World) {
        let hosts = world.sentinels.len() + world.nodes.len();
        let some = |rng: &mut Xoshiro256PlusPlus| {
            // Pick Sentinels about as often as nodes, although nodes may be many more.
            if rng.random() { rng.random_range(0..world.sentinels.len()) } else { rng.random_range(0..hosts) }
        };
        let span = self.span(2, 60);
        match self.rng.random_range(0..10) {
            0..3 => {
                let inside: Vec<bool> = (0..hosts).map(|_| self.rng.random()).collect();
                let mut routes = Vec::new();
                for from in 0..hosts {
                    routes.extend((0..hosts).filter(|to| inside[from] != inside[*to]).map(|to| (from, to)));
                }
                self.cut(world, routes, span);
            }
            3 => {
                let alone = some(&mut self.rng);
                let others = (0..hosts).filter(|h| *h != alone);
                let routes = others.flat_map(|h| [(alone, h), (h, alone)]).collect();
                self.cut(world, routes, span);
            }
            4 => {
                // Cut one direction only: a host's outgoing or its incoming packets.
                let (mute, alone) = (self.rng.random(), some(&mut self.rng));
                let others = (0..hosts).filter(|h| *h != alone);
                let routes = others.map(|h| if mute { (alone, h) } else { (h, alone) }).collect();
                self.cut(world, routes, span);
            }
            5..7 => {
                let routes = (0..self.rng.random_range(1..=4))
                    .map(|_| (some(&mut self.rng), some(&mut self.rng)))
                    .collect();
                self.cut(world, routes, span);
            }
            7 => {
                world.loss = self.rng.random_range(100..1500);
                world.trace(|w| format!("of 10,000 packets {} are lost", w.loss));
                self.later(world, span, Cure::Loss);
            }
            8 => {
                let host = some(&mut self.rng);
                let by = self.span(1, 8);
                world.trace(|_| format!("host {host} is slow by {} ms", by / MS));
                world.routes.set_slow(host, by);
                self.later(world, span, Cure::Quicken(host));
            }
            _ => {
                for _ in 0..self.rng.random_range(1..10) {
                    let s = self.rng.random_range(0..world.sentinels.len());
                    world.reset(s, self.rng.random_range(0..100));
                }
            }
        }
    }

    fn cut(&mut self, world: &mut World, routes: Vec<(Host, Host)>, span: Us) {
        world.trace(|_| format!("routes are cut: {routes:?}"));
        routes.iter().for_each(|(from, to)| world.routes.cut(*from, *to));
        world.routes_changed();
        self.later(world, span, Cure::Heal(routes));
    }

    fn operator(&mut self, world: &mut World) {
        let s = self.rng.random_range(0..world.sentinels.len());
        let m = self.rng.random_range(0..world.plan.masters);
        if world.sentinels[s].runs() {
            let coordinated = world.sentinels[s].kind == Kind::Redoubt && self.rng.random();
            world.fail_over(s, m, coordinated);
        }
    }
}
