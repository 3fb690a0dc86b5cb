//! The story of a deployment whose files name no role.
//!
//! Its members start in any order, and have to found it. Then one host at a time loses its volume, which has to heal without a
//! person and without a lost write. At last all members but one lose theirs while that one is away. No node may then begin
//! to serve, neither before nor after its return.

use rand::RngExt;
use rand::seq::SliceRandom;
use redoubt_sentinel::core::StateLine;
use redoubt_simnode::Damage;

use super::checks::Rule;
use super::files::Folder;
use super::net::Host;
use super::node::NODE_PORT;
use super::run::await_agreement;
use super::time::{MS, Us};
use super::world::World;

/// Tells the story. Returns the longest time that the members needed to agree.
pub(super) fn story(world: &mut World) -> Us {
    world.plan.introduced = false;
    world.nodes.iter_mut().for_each(|node| node.config.rejoin_guard = false);
    world.plan.quorum = world.plan.quorum.min(world.sentinels.len() as u32 / 2 + 1);
    world.plan.lets_minority_elect = world.plan.quorum <= world.sentinels.len() as u32 / 2;
    let hosts = Vec::from_iter(0..world.sentinels.len() + world.nodes.len());
    world.replace_volumes(&hosts);
    let mut slowest = await_agreement(world);
    for _ in 0..world.plan.rounds % 5 {
        let (s, n) =
            (world.rng.random_range(0..world.sentinels.len()), world.rng.random_range(0..world.nodes.len()));
        if world.violation.is_none() && world.members().iter().any(|member| *member != n) {
            world.replace_volumes(&[s, world.host_of_node(n)]);
            slowest = slowest.max(await_agreement(world));
        }
    }
    if world.records.rescues > 0 {
        world.violated(Rule::Kept, "the loss of one volume has needed an operator".into());
    }
    if world.violation.is_none() {
        world.lose_all_but_one(hosts);
    }
    slowest
}

impl World {
    /// Ends these members at once, and starts them on empty volumes, in any order and with any pauses.
    fn replace_volumes(&mut self, hosts: &[Host]) {
        let mut hosts = hosts.to_vec();
        for &host in &hosts {
            if let Some(n) = host.checked_sub(self.sentinels.len()) {
                self.kill_node(n);
                (self.servers[n].folder, self.nodes[n].config.master) = (Folder::Empty, None);
            } else {
                self.lose_file(host);
                self.sentinels[host].disk = self.declaration(host);
            }
        }
        hosts.shuffle(&mut self.rng);
        for host in hosts {
            let longest =
                if self.rng.random_ratio(1, 4) { 4 * self.plan.down_after_ms * MS } else { 20 * MS };
            let pause = self.rng.random_range(0..longest);
            self.run(pause);
            self.start_host(host);
        }
    }

    pub(super) fn start_host(&mut self, host: Host) {
        match host.checked_sub(self.sentinels.len()) {
            Some(n) => self.start_node(n),
            None => self.start_sentinel(host),
        }
    }

    /// The file of every Sentinel. It has no id, so a Sentinel that has lost its volume is a new one.
    fn declaration(&self, s: usize) -> Vec<StateLine> {
        let usual = self.first_config(s).into_iter().filter(|line| !line.starts_with("sentinel myid"));
        let nodes =
            (0..self.nodes.len()).map(|n| format!("sentinel node m0 {} {NODE_PORT}", self.node_host_name(n)));
        let lines = usual.chain(nodes).chain([format!("sentinel founders m0 {}", self.sentinels.len())]);
        lines.map(|text| StateLine { key: String::new(), text, only_if_present: false }).collect()
    }

    fn lose_all_but_one(&mut self, mut hosts: Vec<Host>) {
        let first = if self.rng.random_ratio(1, 4) { 0 } else { self.sentinels.len() };
        let keeper = hosts.remove(self.rng.random_range(first..hosts.len()));
        let (node, keeps_running) = (keeper.checked_sub(self.sentinels.len()), self.rng.random_ratio(1, 3));
        match node {
            _ if keeps_running => self.partition(&[keeper]),
            None => self.crash_sentinel(keeper),
            Some(n) => self.kill_node(n),
        }
        if let Some(n) = node.filter(|_| !keeps_running && self.rng.random()) {
            // Only the data are left, as when somebody has copied them onto a new volume.
            self.nodes[n].disk.suffer(Damage::NoMemory);
            self.nodes[n].config.master = None;
        }
        // A second deployment would count its epochs from the beginning, and its own rules are not the subject here.
        self.records.all.clear();
        self.promise.is_over = true;
        let held = node.map(|n| self.nodes[n].holds().changes.len());
        self.replace_volumes(&hosts);
        let is_broken = |world: &World| {
            let serves = |n: usize| {
                Some(n) != node && world.nodes[n].is_running() && world.nodes[n].member().is_serving()
            };
            (0..world.nodes.len()).any(serves) || node.map(|n| world.nodes[n].holds().changes.len()) < held
        };
        let long = self.plan.service_bound() + 5 * self.plan.timers.publish_period * MS;
        self.run_until(long, is_broken);
        if keeps_running {
            self.partition(&[])
        } else {
            self.start_host(keeper)
        }
        if self.run_until(long, is_broken) {
            self.violated(
                Rule::OneDeployment,
                format!("a new deployment has begun, and host {keeper} had kept its volume"),
            );
        }
    }
}
