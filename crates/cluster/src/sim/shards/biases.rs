//! Random runs that favour one fault, in clusters of a fitting shape.
//!
//! Some planted mistakes show in one of thousands of even runs. A search for them would take too long, and would begin anew
//! with each change of the protocol. A biased run is still random in everything else.

use rand::RngExt;
use redoubt_simkit::time::MS;

use super::Sets;
use crate::sim::faults::Fault;
use crate::sim::plan::Plan;
use crate::sim::world::World;
use crate::{Cluster, Command, Ms, Takeover};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Bias {
    /// Whether the fault can have its effect in a cluster of this plan.
    pub fits: fn(&Plan, Sets) -> bool,
    /// The fault, for a running host.
    pub fault: fn(&mut World, usize),
}

const fn bias(fits: fn(&Plan, Sets) -> bool, fault: fn(&mut World, usize)) -> Option<Bias> {
    Some(Bias { fits, fault })
}

fn any(_: &Plan, sets: Sets) -> bool {
    !sets.toggles
}

fn has_spares(plan: &Plan, sets: Sets) -> bool {
    !sets.toggles && plan.replicas > sets.settings.target as usize
}

fn has_two_members(plan: &Plan, sets: Sets) -> bool {
    !sets.toggles && plan.replicas >= 2 && sets.settings.target == 2 && sets.settings.min == 0
}

/// Other reads wait for the first heartbeat that the set does not acknowledge, however long the lease is.
fn reads_on_long_leases(sets: Sets) -> bool {
    sets.slow_links > 0.0 && sets.has_plain_reads
}

fn has_shards(plan: &Plan, sets: Sets) -> bool {
    !sets.toggles && plan.masters > 1
}

pub(super) const EVEN: Option<Bias> = None;
pub(super) const CALM: Option<Bias> = bias(any, |_, _| {});
pub(super) const CALM_WITH_TWO_MEMBERS: Option<Bias> = bias(has_two_members, |_, _| {});
pub(super) const CALM_IN_ZONES: Option<Bias> = bias(|plan, _| plan.zones >= 3 && plan.masters > 1, |_, _| {});
pub(super) const CALM_WITH_SYNCS: Option<Bias> = bias(
    |plan, sets| any(plan, sets) && sets.syncs_alone && sets.with_file == 1.0 && sets.durable == 0.0,
    |_, _| {},
);
pub(super) const BESIDE_REDIS: Option<Bias> =
    bias(|plan, sets| plan.classic > 0 && sets.settings.is_on(), |_, _| {});
pub(super) const FULL_SYNCS: Option<Bias> = bias(any, World::force_full_sync);
pub(super) const CUT_REPLICAS: Option<Bias> = bias(any, World::cut_replica_off);
pub(super) const CUT_REPLICAS_WITH_PLAIN_READS: Option<Bias> =
    bias(|plan, sets| any(plan, sets) && sets.has_plain_reads, World::cut_replica_off);
pub(super) const LAGGING_NEWCOMERS: Option<Bias> = bias(any, World::lose_master_with_newcomer);
pub(super) const RESTARTS: Option<Bias> =
    bias(|_, sets| sets.durable + sets.with_file == 0.0, World::restart_master);
pub(super) const LOST_SETS: Option<Bias> =
    bias(|plan, sets| plan.masters > 2 && has_spares(plan, sets), World::kill_set);
pub(super) const ABSENT_SETS: Option<Bias> = bias(
    |plan, sets| plan.masters > 2 && plan.replicas > 1 && sets.with_file == 1.0,
    |world, _| world.take_set_away(),
);
pub(super) const SETS_GIVEN_UP: Option<Bias> = bias(
    |plan, sets| plan.masters > 2 && has_spares(plan, sets) && sets.slow_links == 0.0,
    |world, _| world.give_set_up(),
);
pub(super) const LONG_LEASES: Option<Bias> =
    bias(|_, sets| reads_on_long_leases(sets), World::fail_over_twice);
pub(super) const RESTARTED_SUCCESSORS: Option<Bias> = bias(
    |plan, sets| any(plan, sets) && reads_on_long_leases(sets) && sets.with_file == 1.0,
    World::restart_successor,
);
pub(super) const FORGETFUL_SUCCESSORS: Option<Bias> = bias(
    |plan, sets| any(plan, sets) && reads_on_long_leases(sets) && sets.with_file == 1.0,
    World::restart_before_failover,
);
pub(super) const CALM_IN_ONE_SHARD: Option<Bias> =
    bias(|plan, sets| any(plan, sets) && plan.masters == 1, |_, _| {});
pub(super) const TAKEOVERS: Option<Bias> =
    bias(any, |world, host| world.take_over_lagging(host, Takeover::Alone));
pub(super) const FORCED_SPARES: Option<Bias> =
    bias(has_spares, |world, host| world.take_over_lagging(host, Takeover::Forced));
pub(super) const LOST_TARGETS: Option<Bias> = bias(has_shards, World::lose_target);
pub(super) const PLAIN_TARGETS: Option<Bias> =
    bias(|plan, sets| plan.masters > 1 && sets.toggles && sets.settings.is_on(), World::lose_plain_target);
pub(super) const KEY_BY_KEY: Option<Bias> = bias(has_shards, |world, host| {
    world.doom_targets(host);
    world.move_key_by_key(host);
});
pub(super) const MOVING_REPLICAS: Option<Bias> =
    bias(|plan, sets| has_shards(plan, sets) && plan.replicas > 1, World::move_replica);
pub(super) const ORPHANS: Option<Bias> = bias(
    |plan, sets| has_shards(plan, sets) && plan.replicas > 1 && plan.faults_ms > 6000,
    |world, _| world.orphan_shard(0),
);
pub(super) const POWER_CUTS: Option<Bias> =
    bias(|_, sets| sets.recovers && sets.with_file == 1.0 && sets.durable == 0.0, World::cut_power_seldom);

impl World {
    /// Lets a host's stream reach its replicas late, though not so late that they leave the set.
    fn slow_replicas_down(&mut self, host: usize) {
        for replica in self.shard_hosts(host) {
            self.nodes[replica].lag = self.rng.random_range(40..120) * MS;
        }
    }

    /// Cuts a master off from its replicas, with all that is on its way to them, and kills it.
    pub(super) fn meet_doom(&mut self, host: usize) {
        if self.plan.faults_ms > 0 && std::mem::take(&mut self.shards.engines[host].is_doomed) {
            self.shard_hosts(host).into_iter().for_each(|replica| self.net.routes.cut(host, replica));
            self.net.routes.heal(host, host);
            let delay = self.rng.random_range(0..=2 * self.plan.latency_ms);
            self.schedule(delay, Fault::Kill { host });
            self.schedule(2 * self.plan.node_timeout_ms, Fault::Heal);
        }
    }

    /// Makes a master lose its replica for a while. The master dies as soon as one is back in its set.
    fn lose_master_with_newcomer(&mut self, host: usize) {
        let Some(master) = self.master_of(host).filter(|master| *master != host) else { return };
        if !std::mem::replace(&mut self.shards.engines[master].is_doomed, true) {
            self.slow_replicas_down(host);
            self.hosts[host].stopped_until = self.now + self.plan.node_timeout_ms * 2 / 3;
        }
    }

    fn restart_master(&mut self, host: usize) {
        if let Some(master) = self.master_of(host).filter(|_| self.rng.random_bool(0.2)) {
            self.kill(master, true);
            self.start(master);
            self.net.routes.partition([master]);
            self.schedule(self.plan.faults_ms, Fault::Heal);
        }
    }

    /// Cuts a master off with its clients. A replica takes over, and restarts right afterwards.
    fn restart_successor(&mut self, host: usize) {
        let Some(master) = self.master_of(host).filter(|master| *master != host) else { return };
        let long = 2 * self.plan.node_timeout_ms;
        self.shards.engines[master].reads_until = self.now + long;
        self.net.routes.partition([master]);
        self.schedule(long, Fault::Heal);
        self.tell_engine(host, 0, super::Event::Force);
        let delay = self.rng.random_range(20..self.plan.node_timeout_ms / 4);
        self.tell_engine(host, delay, super::Event::Restart);
    }

    /// Cuts a master off, and lets a replica take over that has restarted since it heard of the master's lease.
    fn restart_before_failover(&mut self, host: usize) {
        let Some(master) = self.master_of(host).filter(|master| *master != host) else { return };
        let long = 2 * self.plan.node_timeout_ms;
        self.shards.engines[master].reads_until = self.now + long;
        self.net.routes.partition([master]);
        self.schedule(long, Fault::Heal);
        self.kill(host, true);
        self.start(host);
        let delay = self.rng.random_range(20..self.plan.node_timeout_ms / 4);
        self.tell_engine(host, delay, super::Event::Force);
    }

    /// Kills the members of a host's set, and leaves the spares.
    fn kill_set(&mut self, host: usize) {
        let members = self.newest_record(host).map(|record| self.members_of(&record)).unwrap_or_default();
        if members.len() > 1 && self.hosts.iter().all(|host| host.machine.is_some()) {
            members.into_iter().for_each(|member| self.kill_for_a_while(member));
        }
    }

    /// Kills the members of the first shard's set, which stay away until the faults end.
    fn take_set_away(&mut self) {
        let members = self.newest_record(0).map(|record| self.members_of(&record)).unwrap_or_default();
        if members.len() > 1 && self.hosts.iter().all(|host| host.machine.is_some()) {
            members.into_iter().for_each(|member| self.kill(member, true));
        }
    }

    /// Cuts the first shard's set off while it has more than its spare. The next time, the spare is told to accept the loss.
    fn give_set_up(&mut self) {
        let members = self.newest_record(0).map(|record| self.members_of(&record)).unwrap_or_default();
        let Some(spare) = self.shard_hosts(0).into_iter().find(|host| !members.contains(host)) else {
            return;
        };
        let master = self.master_of(spare).and_then(|master| Some(self.bus(master)?.id()));
        let has_failed =
            |bus: &Cluster| bus.members.iter().any(|(_, node)| Some(node.id) == master && !node.is_up());
        if self.bus(spare).is_some_and(has_failed) {
            self.accept_loss_on(spare);
            self.schedule(self.plan.node_timeout_ms, Fault::Heal);
        } else if self.nodes[spare].is_linked() {
            self.net.routes.partition(members);
            self.schedule(4 * self.plan.node_timeout_ms, Fault::Heal);
        }
    }

    fn take_over_lagging(&mut self, host: usize, takeover: Takeover) {
        self.order(host, Command::Failover(takeover));
        self.slow_replicas_down(host);
    }

    fn lose_target(&mut self, host: usize) {
        self.doom_targets(host);
        self.migrate(host);
    }

    /// Makes the masters of the other shards die as soon as they have taken slots, before their replicas have the keys.
    fn doom_targets(&mut self, host: usize) {
        for other in 0..self.hosts.len() {
            let is_target = self.master_of(other) == Some(other) && self.master_of(host) != Some(other);
            self.shards.engines[other].is_doomed = is_target;
            self.slow_replicas_down(other);
        }
    }

    fn lose_plain_target(&mut self, _: usize) {
        if self.nodes[1].member().is_on() {
            return self.configure_set(1, 0);
        }
        self.lose_target(0);
    }

    fn cut_power_seldom(&mut self, host: usize) {
        let is_served =
            self.master_of(host).and_then(|master| self.bus(master)).is_some_and(|bus| bus.serves_set());
        if is_served && self.rng.random_bool(0.4) {
            self.cut_power(host);
        }
    }

    /// Makes a replica need a full synchronisation. Its master often dies meanwhile.
    pub(super) fn force_full_sync(&mut self, host: usize) {
        if let Some(master) = self.nodes[host].upstream() {
            self.nodes[master].lacks_backlog = true;
        }
        self.nodes[host].close_links(self.now * MS);
        self.settle_engine(host);
        if self.rng.random_bool(0.6) {
            self.kill_master_soon(host, 300);
        }
    }

    /// Makes a master and its replica lose each other, while both reach the seats.
    pub(super) fn cut_replica_off(&mut self, host: usize) {
        let (master, timeout) = (self.master_of(host).unwrap_or(host), self.plan.node_timeout_ms);
        self.net.routes.cut(host, master);
        self.net.routes.cut(master, host);
        let for_ms: Ms = self.rng.random_range(10..3 * timeout);
        self.schedule(for_ms, Fault::Heal);
        // The replica stands at about the time at which its master drops it from the set.
        let delay = self.rng.random_range(timeout / 2..timeout);
        self.tell_engine(host, delay, super::Event::Force);
    }

    /// Leaves a shard without replicas for so long that one of another shard migrates to it.
    pub(super) fn orphan_shard(&mut self, host: usize) {
        for replica in self.shard_hosts(host) {
            if self.master_of(replica) != Some(replica) {
                self.kill(replica, true);
                self.schedule(8000, Fault::Start { host: replica });
            }
        }
    }
}
