//! One host's disk lies, fails or loses its power, and that costs no write and needs no person.
//!
//! Each round begins with a deployment in good health, whose nodes have `sync-when-alone`. Either the files of one host are
//! damaged or lose synced writes, or a master meets a fault of its disk while it has no replica. The rounds of `sick_hosts` come in between.

use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_insync::Sickness;
use redoubt_insync::plan::PATIENCE_MS;
use redoubt_simnode::Node;

use super::checks::Rule;
use super::files::Folder;
use super::node::Life;
use super::run::await_agreement;
use super::sick_hosts::{SickHosts, master_of, mend};
use super::time::{MS, Us};
use super::world::World;

/// Separates this random stream from those of the plan and the network.
const STREAM: u64 = 0x6469_736b;

/// Tells all rounds of a run. Returns the longest time until all Sentinels and nodes agreed.
pub(super) fn story(world: &mut World) -> Us {
    let mut faults = BadDisks { rng: Xoshiro256PlusPlus::seed_from_u64(world.plan.seed ^ STREAM) };
    let (mut sick_hosts, mut slowest) = (SickHosts::new(world), await_agreement(world));
    for _ in 0..world.plan.rounds {
        if world.violation.is_some() {
            break;
        }
        let rescues = world.records.rescues;
        let is_of_disks = faults.rng.random_ratio(3, 4);
        if is_of_disks {
            faults.round(world)
        } else {
            sick_hosts.round(world)
        }
        slowest = slowest.max(await_agreement(world));
        if is_of_disks && world.records.rescues > rescues {
            world.violated(Rule::Service, "one bad disk has needed an operator".into());
        }
    }
    slowest
}

struct BadDisks {
    rng: Xoshiro256PlusPlus,
}

impl BadDisks {
    fn round(&mut self, world: &mut World) {
        let Some(master) = master_of(world) else { return };
        match self.rng.random_range(0..10) {
            0 | 1 => self.damage(world),
            2 if world.plan.seed.is_multiple_of(2) => self.fill_disk(world, master),
            2 => self.hang_sync(world, master),
            3 => self.fail_sync(world, master),
            8 | 9 => self.lose_synced_writes(world),
            _ => self.crash_at_some_step(world, master),
        }
        for node in &mut world.nodes {
            (node.disk.is_stuck, node.disk.fails_next_sync) = (false, false);
        }
        mend(world);
    }

    fn run_a_while(&mut self, world: &mut World) {
        world.run(self.rng.random_range(0..=3 * world.plan.down_after_ms * MS));
    }

    /// Damages the data of a member, and perhaps the record of a Sentinel, while that host or all are down.
    fn damage(&mut self, world: &mut World) {
        let members = world.members();
        let Some(&victim) = members.choose(&mut self.rng).filter(|_| members.len() > 1) else { return };
        let are_all_down = self.rng.random();
        (0..world.nodes.len()).filter(|n| are_all_down || *n == victim).for_each(|n| world.kill_node(n));
        world.trace(|w| format!("the files of {} are damaged", w.node_name(victim)));
        world.servers[victim].folder = Folder::Damaged;
        world.records.dropped.extend(world.nodes[victim].copy());
        if self.rng.random() && world.all_count() {
            // A Sentinel that cannot prove its record has lost its memory.
            let s = self.rng.random_range(0..world.sentinels.len());
            world.lose_file(s);
            world.start_sentinel(s);
        }
        world.start_node(victim);
        self.run_a_while(world);
    }

    /// Cuts the power of all nodes, which have synced each write. One disk has only said so. The hosts boot in any order,
    /// but within the time for which a leader waits for them.
    fn lose_synced_writes(&mut self, world: &mut World) {
        if world.members().len() < 2 {
            return;
        }
        let mut nodes = Vec::from_iter(0..world.nodes.len());
        world.nodes.iter_mut().for_each(Node::sync_each_write);
        nodes.iter().for_each(|n| world.kill_node(*n));
        let liar = self.rng.random_range(0..nodes.len());
        world.trace(|w| format!("all hosts lose their power, and the disk of {} lies", w.node_name(liar)));
        nodes.shuffle(&mut self.rng);
        for &n in &nodes {
            world.servers[n].folder = Folder::Lying(if n == liar { self.rng.random_range(1..40) } else { 0 });
        }
        for &n in &nodes {
            world.start_node(n);
            world.run(self.rng.random_range(0..PATIENCE_MS * MS / 2 / nodes.len() as Us));
        }
        await_agreement(world);
        world.nodes.iter_mut().for_each(|node| node.config.persistence = world.plan.persistence);
    }

    /// Cuts a master's power while it loses its replicas, while it is alone, or while it gets one back.
    fn crash_at_some_step(&mut self, world: &mut World, master: usize) {
        let limit = world.plan.service_bound();
        let step = self.rng.random_range(0..5);
        if step == 0 {
            kill_others(world, master);
            world.run_until(limit, |w| w.nodes[master].member().syncs());
            world.run(self.rng.random_range(0..=world.plan.write));
        } else if step == 4 {
            // The replicas answer again while a leader takes up the wish to do without them.
            let others = Vec::from_iter((0..world.nodes.len()).filter(|n| *n != master));
            others.iter().for_each(|n| world.stop_node(*n));
            let wish = |w: &World| w.nodes[master].member().status().wish;
            world.run_until(limit, |w| wish(w).is_some_and(|wish| wish.set.replicas() == 0));
            world.run(self.rng.random_range(0..=4 * (world.plan.delay.1 + world.plan.write)));
            others.iter().for_each(|n| world.continue_node(*n));
            world.run_until(world.plan.down_after_ms * MS, |w| w.members() == [master]);
        } else {
            leave_alone(world, master);
        }
        if step == 2 {
            self.run_a_while(world);
            world.execute(master, true);
            world.run(self.rng.random_range(0..=2 * world.plan.write));
        } else if step == 3 {
            world.start_node((master + 1) % world.nodes.len());
            world.run_until(limit, |w| w.nodes[master].member().has_second_copy());
            let since = world.now;
            world.execute(master, true);
            world.run_until(limit, |w| w.service.written_at > since);
        }
        crash(world, master);
        self.run_a_while(world);
    }

    /// Fills the disk of a master that is alone, and kills that master after a write which its file has not taken.
    fn fill_disk(&mut self, world: &mut World, master: usize) {
        leave_alone(world, master);
        self.run_a_while(world);
        world.trace(|w| format!("the disk of {} is full", w.node_name(master)));
        world.nodes[master].disk.is_stuck = true;
        world.execute(master, true);
        world.nodes[master].sickness = Some(Sickness::DiskFull);
        self.run_a_while(world);
        world.kill_node(master);
        world.start_node(master);
        self.run_a_while(world);
    }

    /// Lets the sync of a write hang on a master that is alone, until its host crashes.
    fn hang_sync(&mut self, world: &mut World, master: usize) {
        leave_alone(world, master);
        self.run_a_while(world);
        world.trace(|w| format!("the next sync of {} hangs", w.node_name(master)));
        world.execute(master, true);
        world.nodes[master].sickness = Some(Sickness::DiskHangs);
        self.run_a_while(world);
        crash(world, master);
    }

    /// Fails a sync of a master that is alone. The master is killed before it has a new base, and later loses its power.
    fn fail_sync(&mut self, world: &mut World, master: usize) {
        leave_alone(world, master);
        let limit = world.plan.service_bound();
        world.nodes[master].disk.fails_next_sync = true;
        world.run_until(limit, |w| w.nodes[master].disk.has_hole());
        world.trace(|w| format!("a sync of {} has failed", w.node_name(master)));
        if self.rng.random_ratio(3, 4) {
            world.kill_node(master);
            world.start_node(master);
            let since = world.now;
            world.run_until(limit, |w| w.service.written_at > since);
        }
        crash(world, master);
    }
}

fn kill_others(world: &mut World, master: usize) {
    for n in 0..world.nodes.len() {
        if n != master && world.servers[n].life != Life::Dead {
            world.kill_node(n);
        }
    }
}

/// Kills all replicas, and waits until a disk has the record that names the master alone.
fn leave_alone(world: &mut World, master: usize) {
    kill_others(world, master);
    if !world.run_until(world.plan.service_bound(), |w| w.members() == [master]) {
        world.violated(Rule::Service, "a master does not give up its dead replicas".into());
    }
}

/// Cuts the power of a node, and starts it again. If it was the only member, it has to be that still.
fn crash(world: &mut World, n: usize) {
    let was_alone = world.members() == [n];
    world.trace(|w| format!("the host of {} crashes", w.node_name(n)));
    world.cut_power(n);
    world.start_node(n);
    if was_alone && world.members().is_empty() {
        world.violated(
            Rule::Kept,
            format!("{} was alone, and has lost its copy in a crash", world.node_name(n)),
        );
    }
}
