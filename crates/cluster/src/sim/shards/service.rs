//! The rule on service: if a majority of a shard's seats and one healthy member of its set reach each other, the shard's
//! writes resume within a bound, whatever else is sick.
//!
//! The other faults of a run end soon, so they would hide a shard that only waits for their end. Here a whole cluster gets
//! some faults at once, and they last. Only `min-sync-replicas` may keep the shard from serving then.

use rand::RngExt;

use crate::insync::ShardRecord;
use crate::sim::sickness::Kind;
use crate::sim::world::World;
use crate::{Config, Ms};

/// The time in which writes have to resume. A sick member waits five seconds for a healthy one, and a handover that an
/// operator has asked for may pause writes for as long.
const SERVICE_MS: Ms = 10_000;

impl World {
    /// Gives the first shard lasting faults. Returns how long its writes took to resume, if the rule says that they must.
    pub(super) fn check_service(&mut self) -> Option<Ms> {
        if self.sets().toggles || self.shards.promise.is_over || self.checks.broken.is_some() {
            return None;
        }
        // Let the nodes hear of the last record, and the commands that are still under way arrive.
        self.run_until(self.now + self.plan.node_timeout_ms, |_| false);
        let record = self.newest_record(0).filter(|record| record.settings.min == 0)?;
        let keys = self.keys_in(&record.slots);
        if keys.is_empty() || self.is_whole().is_err() {
            return None;
        }
        // Otherwise the faults of other shards would stop this one, also on a node that restarts.
        self.plan.requires_full_coverage = false;
        for host in 0..self.hosts.len() {
            self.shards.engines[host].reads_until = 0;
            self.ask(host, |bus, now| {
                bus.configure(now, Config { require_full_coverage: false, ..bus.config.clone() })
            });
        }
        let (members, seats) = (self.members_of(&record), self.hosts_of_seats(&record));
        let master = self.host_of(record.master.addr?)?;
        // With a slow disk, the master's own failover may be put on record only later.
        let epoch = self.bus(master).map(|bus| bus.members[bus.me].config_epoch)?;
        for _ in 0..self.rng.random_range(1..=3) {
            self.begin_lasting_fault(master, &members, &seats);
        }
        self.notice_illnesses();
        let can_serve = |member: &usize| {
            let can_vote = |host| self.is_healthy(host) && self.net.routes.connects(*member, host);
            // While seats move, a record needs the majority of its former ones too.
            let mut votes = self.working_seats(&record);
            votes.retain(|seat| {
                crate::insync::node_of(seat).and_then(|id| self.host_of(id)).is_some_and(can_vote)
            });
            self.is_healthy(*member)
                && self.hosts[*member].port_blocked_until <= self.now
                && record.is_majority(&votes)
        };
        let member = members.iter().copied().find(can_serve)?;
        let (from, failovers) = (self.now, self.history.len());
        let outage = self.outage_of(&keys, SERVICE_MS);
        let has_won = |host: &&usize| {
            let id = self.bus(**host).map(|bus| bus.id().to_string());
            self.history[failovers..]
                .iter()
                .any(|failover| Some(&failover.master) == id.as_ref() && failover.epoch > epoch)
        };
        if let Some(sick) = members.iter().filter(|host| self.is_ill(**host)).find(has_won) {
            let what = format!("host {sick} was elected although it is sick, and host {member} is healthy");
            self.checks.break_rule(self.now, what);
        }
        if outage.is_none() {
            let what =
                format!("no service since {from}, although host {member} is healthy and reaches most seats");
            self.checks.break_rule(self.now, what);
        }
        outage
    }

    /// The time until a write to one of `keys` is acknowledged that is sent from now on, at most `limit`.
    pub(super) fn outage_of(&mut self, keys: &[usize], limit: Ms) -> Option<Ms> {
        let from = self.now;
        let longest = |key: usize| (0..self.hosts.len()).map(|host| self.value(host, key).len()).max();
        let written: Vec<(usize, Option<u64>)> =
            keys.iter().map(|key| (*key, longest(*key).max(Some(self.acknowledged(*key))))).collect();
        let goes_on =
            |world: &World| written.iter().any(|(key, length)| Some(world.acknowledged(*key)) > *length);
        self.run_until(from + limit, goes_on).then(|| self.now - from)
    }

    /// The number of acknowledged writes to a key.
    pub(super) fn acknowledged(&self, key: usize) -> u64 {
        self.shards.promise.value(self.first_slot(key)).len()
    }

    fn is_healthy(&self, host: usize) -> bool {
        self.bus(host).is_some() && !self.is_ill(host) && self.hosts[host].stopped_until <= self.now
    }

    pub(super) fn hosts_of_seats(&self, record: &ShardRecord) -> Vec<usize> {
        record.seats.iter().filter_map(|seat| self.host_of(crate::insync::node_of(seat)?)).collect()
    }

    /// Whether the loss of one zone would take the majority of a record's seats, although there are three zones.
    pub(super) fn depends_on_a_zone(&self, record: &ShardRecord) -> bool {
        let zones: Vec<String> =
            self.hosts_of_seats(record).into_iter().map(|host| self.plan.zone(host)).collect();
        let has_most = |zone: &String| 2 * zones.iter().filter(|other| *other == zone).count() > zones.len();
        self.plan.zones >= 3 && zones.iter().any(has_most)
    }

    pub(super) fn block_port(&mut self, host: usize, for_ms: Ms) {
        self.hosts[host].port_blocked_until = self.now + for_ms;
        self.note(host, "has its port blocked");
    }

    fn begin_lasting_fault(&mut self, master: usize, members: &[usize], seats: &[usize]) {
        let mut one_of = |hosts: &[usize]| hosts[self.rng.random_range(0..hosts.len())];
        let (member, seat) = (one_of(members), one_of(seats));
        let host = one_of(&[master, member, seat]);
        let (from, to) = (one_of(&[master, member]), one_of(&[master, member, seat, seat]));
        match self.rng.random_range(0..16) {
            14 => {
                self.fall_ill(member, Kind::FileFails, SERVICE_MS);
                self.kill(master, true);
            }
            15 => {
                // The master reaches only one seat, which therefore does not miss it. Its replica needs that seat's vote.
                for other in (0..self.hosts.len()).filter(|other| *other != seat) {
                    self.cut(master, other);
                    self.cut(other, master);
                }
                self.fall_ill_by_chance(master, SERVICE_MS * Ms::from(host == master));
                let spared = |other: &usize| [master, member, seat].contains(other);
                seats
                    .iter()
                    .copied()
                    .filter(|other| !spared(other))
                    .take((seats.len() / 2).saturating_sub(1))
                    .for_each(|other| self.kill(other, false));
            }
            0..=3 => self.fall_ill_by_chance(host, SERVICE_MS),
            4..=5 => {
                let has_power = self.rng.random();
                self.kill(host, has_power);
            }
            6 => {
                self.hosts[host].stopped_until = self.now + SERVICE_MS;
                self.note(host, "stands still");
            }
            7 => self.block_port(master, SERVICE_MS),
            8 if self.plan.zones > 0 => {
                let zone = self.plan.zone(host);
                let lost: Vec<usize> =
                    (0..self.hosts.len()).filter(|other| self.plan.zone(*other) == zone).collect();
                lost.into_iter().for_each(|host| self.kill(host, false));
            }
            9 => {
                // The master reaches one node at most, which may be neither its replica nor enough for a majority.
                for other in (0..self.hosts.len()).filter(|other| *other != to) {
                    self.cut(master, other);
                    self.cut(other, master);
                }
            }
            10 => self.cut(from, to),
            11 => self.cut(to, from),
            _ => {
                self.cut(from, to);
                self.cut(to, from);
            }
        }
    }

    fn cut(&mut self, from: usize, to: usize) {
        if from != to {
            self.net.routes.cut(from, to);
            self.note(from, &format!("no longer reaches host {to}"));
        }
    }
}
