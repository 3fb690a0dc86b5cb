//! Nodes that come back with less data than they had, or as another node, and slots that move meanwhile.
//!
//! A host that runs on files which are not its own is an *impostor*. Its own files are kept, as on a volume that was not mounted, and
//! come back later: so all can agree in the end without an operator.

use rand::RngExt;
use redoubt_simkit::time::MS;
use redoubt_simnode::{Chain, Damage, Disk, Point};
use redoubt_wire::slot_set::SlotSet;

use super::faults::Fault;
use super::machine::Machine;
use super::plan::id;
use super::world::World;
use crate::id::NodeId;
use crate::message::Flags;
use crate::nodes_conf::{NodeLine, NodesConf};
use crate::{Command, SlotChange, Takeover};

/// A slot that is migrating from the first shard to the second throughout a run.
const OPEN_SLOT: u16 = 1;
/// A slot that moved from the first shard to the second before the faults, but after the first snapshots.
const MOVED_SLOT: u16 = 2;

/// The files on a host's disk: its cluster configuration and its data.
#[derive(Debug, Default)]
pub(super) struct Files {
    conf: String,
    disk: Disk,
}

impl World {
    /// Runs before the faults: every node saves a snapshot. Then one slot moves, its key is deleted, and another slot
    /// is opened.
    pub(super) fn prepare_returns(&mut self) {
        let faults_ms = std::mem::take(&mut self.plan.faults_ms);
        self.settle(10_000);
        if self.moves_slots() {
            self.nodes[0].change(self.now * MS, |data| data.set(MOVED_SLOT, Chain::default().grown()));
        }
        self.run_until(self.now + 300, |_| false);
        self.hosts.iter_mut().zip(&self.nodes).for_each(|(host, node)| host.snapshot = node.point());
        if self.moves_slots() {
            let (from, to) = (self.id(0), self.id(1));
            for slot in [MOVED_SLOT, OPEN_SLOT] {
                self.do_well(1, Command::SetSlot { slot, change: SlotChange::Importing(from) });
                self.do_well(0, Command::SetSlot { slot, change: SlotChange::Migrating(to) });
            }
            self.drop_keys(0, &SlotSet::from_iter([MOVED_SLOT]));
            for host in [1, 0] {
                let change = SlotChange::Node { owner: to, holds_keys: false };
                self.do_well(host, Command::SetSlot { slot: MOVED_SLOT, change });
            }
            self.run_until(self.now + 300, |_| false);
            self.settle(5000);
        }
        self.plan.faults_ms = faults_ms;
    }

    /// Whether slots move in this run. The model of a classic Redis node takes no commands, and follows no change of
    /// address.
    fn moves_slots(&self) -> bool {
        self.plan.returns && self.plan.classic == 0
    }

    /// Injects one of this module's faults, chosen at random.
    pub(super) fn something_returns(&mut self, host: usize) {
        let other = self.rng.random_range(0..self.hosts.len());
        let long = 4 * self.plan.node_timeout_ms;
        let may_pose = !self.hosts[host].classic && self.hosts.iter().all(|host| host.own.is_none());
        match self.rng.random_range(0..12) {
            _ if self.hosts[host].own.is_some() || self.hosts[other].own.is_some() => return,
            0..=1 => self.lose_data(host, Some(self.hosts[host].snapshot.clone())),
            2 => self.lose_data(host, None),
            3..=5 if may_pose => {
                let is_foreign = self.rng.random_bool(0.4);
                self.pose(host, if is_foreign { foreign_files() } else { Files::default() });
                let stay = self.rng.random_range(long / 2..4 * long);
                self.schedule(stay, Fault::Unmask);
                if is_foreign {
                    self.schedule(stay / 2, Fault::Meet { host: other, with: host });
                }
            }
            6 if self.plan.classic == 0 => {
                self.kill(host, true);
                self.kill(other, true);
                self.plan.swaps.push((host, other));
                self.note(host, &format!("swaps addresses with host {other}"));
                self.start_soon(other);
            }
            7 => {
                self.kill(host, true);
                self.start(host);
                let within = self.rng.random_range(0..20);
                return self.schedule(within, Fault::Kill { host });
            }
            8 => self.hosts[host].snapshot = self.nodes[host].disk.point_before_end(0),
            9 => return self.hand_over_and_stall(host),
            10 => return self.lose_successor(host),
            _ => {
                self.hosts[host].failing_syncs_until = self.now + long;
                self.nodes[host].close_links(self.now * MS);
            }
        }
        self.start_soon(host);
    }

    /// The host of the master that a host follows, if both run Redoubt.
    fn followed_host(&self, host: usize) -> Option<usize> {
        let master = self.nodes[host].upstream()?;
        (!self.hosts[host].classic && !self.hosts[master].classic).then_some(master)
    }

    /// Has a replica take over from a master that is about to shut down.
    fn hand_over_and_stall(&mut self, host: usize) {
        let Some(master) = self.followed_host(host) else { return };
        if self.command(host, Command::Failover(Takeover::Agreed)).is_ok() {
            self.schedule(self.plan.node_timeout_ms / 2, Fault::ShutDown { host: master });
        }
    }

    /// Makes a node shut down slowly, while its master stands still.
    pub(super) fn shut_down(&mut self, host: usize) {
        let Some(master) = self.followed_host(host) else { return };
        let timeout = self.plan.node_timeout_ms;
        self.ask(host, |bus, now| bus.set_shutting_down(now, true));
        self.note(host, "shuts down, and its master stands still");
        self.hosts[master].stopped_until = self.now + 3 * timeout;
        let delay = self.rng.random_range(timeout..3 * timeout);
        self.schedule(delay, Fault::ReturnEmpty { host });
    }

    /// Makes a master stand still until its replica has taken over, and has lost its data.
    fn lose_successor(&mut self, host: usize) {
        let Some(master) = self.followed_host(host) else { return };
        let timeout = self.plan.node_timeout_ms;
        self.hosts[master].stopped_until = self.now + 4 * timeout;
        self.note(master, "stands still");
        self.schedule(3 * timeout, Fault::ReturnEmpty { host });
    }

    pub(super) fn return_empty(&mut self, host: usize) {
        if self.hosts[host].own.is_none() {
            self.lose_data(host, None);
            self.start_soon(host);
        }
    }

    /// Restarts a host soon: most supervisors are quicker than the node timeout.
    fn start_soon(&mut self, host: usize) {
        let timeout = self.plan.node_timeout_ms;
        let latest = if self.rng.random_bool(0.7) { timeout / 2 } else { 4 * timeout };
        let delay = self.rng.random_range(10..latest);
        self.schedule(delay, Fault::Start { host });
    }

    /// Kills a node, and leaves it only a `snapshot` of its data, or nothing.
    pub(super) fn lose_data(&mut self, host: usize, snapshot: Option<Point>) {
        self.kill(host, true);
        let node = &mut self.nodes[host];
        self.checks.forgotten.entry(owner_of(&self.hosts[host].file)).or_default().push(node.holds());
        match snapshot {
            Some(snapshot) => node.disk.suffer(Damage::Snapshot(snapshot)),
            None => node.disk = Disk::default(),
        }
        self.note(host, "loses data");
    }

    /// Kills a node, and replaces its configuration and data files with `files`.
    pub(super) fn pose(&mut self, host: usize, files: Files) {
        self.kill(host, true);
        self.hosts[host].own = Some(self.swap_files(host, files));
        self.note(host, "gets files that are not its own");
    }

    /// Gives the host that runs on foreign files its own files back.
    pub(super) fn unmask(&mut self) {
        for host in 0..self.hosts.len() {
            let Some(own) = self.hosts[host].own.take() else { continue };
            self.kill(host, true);
            self.swap_files(host, own);
            self.note(host, "gets its own files back");
            self.start(host);
        }
    }

    fn swap_files(&mut self, host: usize, files: Files) -> Files {
        Files {
            conf: std::mem::replace(&mut self.hosts[host].file, files.conf),
            disk: std::mem::replace(&mut self.nodes[host].disk, files.disk),
        }
    }

    /// Checks that, while a host runs on foreign files, all nodes have replaced the node whose address it has, or know
    /// that this node has failed.
    pub(super) fn absence_is_known(&self) -> Result<(), String> {
        let Some(own) = self.hosts.iter().find_map(|host| host.own.as_ref()) else { return Ok(()) };
        let absent = owner_of(&own.conf);
        for (at, host) in self.hosts.iter().enumerate().filter(|(_, host)| host.own.is_none()) {
            let Some(Machine::Ours(cluster)) = &host.machine else { continue };
            if cluster.members.voters().any(|(_, node)| node.id == absent && !node.has_failed()) {
                return Err(format!(
                    "for host {at} the master {absent:?} has not failed, although a stranger has its address"
                ));
            }
        }
        Ok(())
    }

    /// Checks that clients find the keys of the open slot at both ends, whichever nodes are the masters by now.
    pub(super) fn slot_is_open(&self) -> Result<(), String> {
        if !self.moves_slots() {
            return Ok(());
        }
        let master =
            |slot| self.server(slot).and_then(|host| Some((self.id(host), self.hosts[host].map.as_ref()?)));
        let (Some((source, from)), Some((target, to))) = (master(OPEN_SLOT), master(MOVED_SLOT)) else {
            return Err("an end of the open slot is not served".into());
        };
        let marks = [from.migrating_to(OPEN_SLOT), to.importing_from(OPEN_SLOT)].map(|node| Some(node?.id));
        if marks != [Some(target), Some(source)] {
            return Err(format!("the open slot leads to {marks:?} instead of {target:?} and {source:?}"));
        }
        Ok(())
    }

    /// Checks that no node imports a slot unasked, which would bring deleted keys back.
    pub(super) fn check_imports(&mut self) {
        let imports = |host: usize| {
            self.hosts[host].map.as_ref().is_some_and(|map| map.importing_from(MOVED_SLOT).is_some())
                && !self.nodes[host].data.value(MOVED_SLOT).is_empty()
        };
        if self.moves_slots() && (0..self.hosts.len()).any(imports) {
            self.checks.break_rule(self.now, "a master imports keys that their owner has deleted".into());
        }
    }

    /// In a cluster without faults, starts a host on a copy of another node's files. No node may mistake it for that
    /// node. Two processes under one id could vote twice, so this fault is not mixed with others.
    pub(super) fn run_a_clone(&mut self) {
        // Nodes agree before all their links are back. Until then, a clone looks like a node that has moved.
        self.run_until(self.now + self.plan.node_timeout_ms, |_| false);
        let host = self.rng.random_range(0..self.hosts.len());
        let original = (host + self.rng.random_range(1..self.hosts.len())) % self.hosts.len();
        let (id, ip) = (self.id(original), self.plan.ip(host));
        let mut copy = Files { conf: self.hosts[original].file.clone(), disk: Disk::default() };
        copy.disk.suffer(Damage::Snapshot(self.hosts[original].snapshot.clone()));
        self.pose(host, copy);
        self.start(host);
        let is_misled = |world: &World| {
            let maps =
                world.hosts.iter().filter(|host| host.own.is_none()).filter_map(|host| host.map.as_ref());
            maps.filter_map(|map| map.endpoint(id)).any(|node| *node.ip == ip)
        };
        if self.run_until(self.now + 3 * self.plan.node_timeout_ms, is_misled) {
            self.checks.break_rule(self.now, format!("a clone of {id:?} has taken its place"));
        }
        self.unmask();
    }
}

fn owner_of(conf: &str) -> NodeId {
    NodesConf::parse(conf, false).unwrap().myself().unwrap().id
}

/// The files of another cluster's only master, whose epoch beats all of ours.
fn foreign_files() -> Files {
    let mut line = NodeLine::new(id(500));
    (line.flags, line.config_epoch, line.slots) = (Flags::MYSELF | Flags::MASTER, 1000, SlotSet::full());
    Files {
        conf: NodesConf { current_epoch: 1000, last_vote_epoch: 0, nodes: vec![line] }.to_text(),
        disk: Disk::default(),
    }
}
