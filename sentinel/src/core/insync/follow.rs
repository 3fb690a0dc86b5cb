//! The address that clients are given, and the nodes' roles, follow the record (rule 10).
//!
//! A Sentinel names the record's master once that master has received the record: it sees so itself, or another
//! Sentinel names it already. Hello messages move nothing. A Sentinel that names another node in a higher config epoch
//! is outbid by the next record.
//!
//! Nodes need no grace before they are corrected, since they say themselves whether a later leader has spoken to them.

use redoubt_insync::record::HIGHEST_EPOCH;
use redoubt_insync::{Order, State, Status, Step};

use super::leader::Plan;
use super::record::Located;
use crate::core::Core;
use crate::core::link::{LinkKey, Pending};
use crate::core::model::{Replica, Role, Target};
use crate::core::timers::{CANDIDACY_STEP_MS, Due, Ms};

impl Core {
    /// Notes that the Sentinel `from` names a master in this config epoch.
    pub(in crate::core) fn hear_config_epoch(&mut self, m: usize, epoch: u64, from: &str, now: Ms) {
        let is_news = epoch > self.masters[m].newest_config_epoch();
        let insync = &mut self.masters[m].insync;
        if epoch < HIGHEST_EPOCH {
            insync.named_elsewhere = insync.named_elsewhere.max(epoch);
        }
        let record = insync.record.as_ref().filter(|record| is_news && record.config_epoch == epoch);
        let Some((host, port)) = record.and_then(|record| record.master.place()) else { return };
        // A host name that has no address yet is tried again with the next report.
        if let Ok(addr) = self.resolve(&host, port) {
            if epoch > self.epoch {
                self.adopt_epoch(m, epoch, now);
            }
            self.learn_configuration(m, epoch, addr, from, now);
        }
    }

    /// Handles the master of our record reporting that it has received this record.
    pub(super) fn record_was_told(&mut self, m: usize, now: Ms) {
        let insync = &mut self.masters[m].insync;
        let Some(record) = &insync.record else { return };
        if insync.master_seen.is_none_or(|(appointed, _)| appointed != record.appointed) {
            insync.master_seen = Some((record.appointed, now));
        }
        let (config_epoch, own) = (record.config_epoch, self.id.clone());
        self.hear_config_epoch(m, config_epoch, &own, now);
        if self.masters[m].coming.is_none() && self.announce_set(m) {
            self.refresh_replicas(m, now);
        }
    }

    /// Starts to watch the members of the in-sync set that no master has listed to us, as after SENTINEL RESET.
    pub(super) fn watch_members(&mut self, m: usize, now: Ms, due: &mut Due) {
        let Some(record) = self.masters[m].insync.in_force() else { return };
        let unknown =
            record.holders().filter(|holder| !self.node_links(m).any(|(_, link)| holder.is_at(&link.addr)));
        let unknown = unknown.filter_map(Located::place).filter(|(host, _)| !self.has_no_address(host));
        let known = self.masters[m].replicas.len();
        for (host, port) in unknown.collect::<Vec<_>>() {
            if self.resolve(&host, port).is_ok_and(|addr| !addr.same(&self.masters[m].me.addr)) {
                self.discover_replica(m, &host, port, now);
            }
        }
        if self.masters[m].replicas.len() > known {
            due.at(now);
        }
    }

    /// Points all members of the set and the old master at a new master as soon as it has received its record, since
    /// its replies wait for the members.
    pub(super) fn gather_members(&mut self, m: usize, plan: &Plan, now: Ms) {
        let Some(addr) = self.links.get(&plan.node).map(|link| link.addr.clone()) else { return };
        let (host, port) =
            (addr.announced(self.globals.announce_hostnames).to_owned(), addr.port.to_string());
        let nodes = self
            .scene(m, now)
            .nodes(None)
            .into_iter()
            .filter(|node| node.seen.status.copy != plan.copy && !node.is_loading);
        for (key, seen) in nodes.map(|node| (node.key, node.seen.clone())).collect::<Vec<_>>() {
            let Some((_, target)) = self.sole_user(key) else { continue };
            if seen.follows.is_some_and(|(host, port)| addr.is(&host, port)) {
                // The new master refused this replica while it waited for its record. SLAVEOF ends the replica's retry
                // delay.
                self.send_to(m, &target, &["SLAVEOF", &host, &port], Pending::Ignored("SLAVEOF"));
            } else if (seen.is_master && self.may_be_ordered(m, key, now))
                || plan.set.contains(seen.status.copy)
            {
                self.send_role(m, key, &[[host.clone(), port.clone()]]);
            }
        }
    }

    /// How long a node may have the wrong role or master before we correct it, if the in-sync record decides that.
    /// Sentinels act one after the other, the last leader first.
    pub(in crate::core) fn grace_under_record(&self, m: usize, replica: &Replica) -> Option<Ms> {
        let master = &self.masters[m];
        let record = master.insync.in_force()?;
        // A replica that an operator has pointed at an unknown node gets the usual grace period.
        let is_ours = replica.me.role_reported == Role::Master
            || master.replicas.values().any(|r| replica.follows(&r.me.addr));
        let has_led = master.insync.led_to(record.config_epoch).is_some();
        is_ours.then(|| if has_led { 0 } else { CANDIDACY_STEP_MS + self.turn_delay(m) })
    }

    /// Whether a node may be told to follow the master now. That excludes the master of our record, and any node that
    /// knows a later epoch.
    pub(in crate::core) fn record_allows_correction(&self, m: usize, replica: &Replica, now: Ms) -> bool {
        let master = &self.masters[m];
        let status = |key| Some(&self.links.get(&key)?.seen.as_ref()?.status);
        let (Some(record), Some(serving)) = (master.insync.in_force(), status(master.me.link)) else {
            return false;
        };
        let own = status(replica.me.link);
        let is_settled = (serving.state, serving.copy, serving.epoch)
            == (State::Serving, record.master.copy, record.epoch)
            && !master.me.s_down()
            && !master.insync.is_failing_over()
            && own.is_none_or(|own| own.copy != record.master.copy && own.promised <= record.epoch);
        let syncs = |r: &&Replica| {
            let is_on_its_way = match r.follows(&master.me.addr) {
                true => !r.link_up && now - r.conf_changed_at < self.timers.slave_reconf_timeout,
                false => self.links.get(&r.me.link).is_some_and(|link| link.pending.contains(&Pending::Exec)),
            };
            is_on_its_way && !r.me.s_down()
        };
        // `parallel-syncs` delays only the replicas that the in-sync set can do without.
        let lacking = record.settings.replicas().saturating_sub(record.replicas.len() as u32);
        let is_urgent =
            replica.me.role_reported == Role::Master || own.is_some_and(|own| record.has(own.copy));
        // Each site has the limit for itself, so that a long synchronisation of the standby holds no other replica up.
        let stands_by =
            |status: Option<&Status>| status.is_some_and(|it| record.settings.serving.leaves_out(it.site));
        let spare = master.replicas.values().filter(|r| {
            let theirs = status(r.me.link);
            !theirs.is_some_and(|status| record.has(status.copy)) && stands_by(theirs) == stands_by(own)
        });
        is_settled
            && (is_urgent || spare.filter(syncs).count() < master.cfg.parallel_syncs.max(lacking) as usize)
    }

    /// Tells a stranded master to let its spares join the set, unless a member can take over.
    pub(in crate::core) fn widen_for_refuge(&mut self, m: usize, now: Ms) {
        let Some(record) = self.masters[m].insync.in_force() else { return };
        if self.refuges(m, now).any(|refuge| record.holders().any(|holder| holder.is_at(&refuge.me.addr))) {
            return;
        }
        let order = Order { epoch: record.epoch, copy: record.master.copy, step: Step::Widen }.to_string();
        self.send_to(m, &Target::Master, &["SLAVEOF", "INSYNC", &order], Pending::Ignored("SLAVEOF"));
    }

    /// The orders that promote a replica in an ordinary failover, if it has missed that the in-sync set was turned off,
    /// and refuses `NO ONE`.
    pub(in crate::core) fn orders_after_end(&self, m: usize, key: LinkKey) -> Option<Vec<[String; 2]>> {
        let master = &self.masters[m];
        let end = master.insync.record.as_ref().filter(|record| !record.settings.is_on())?;
        // Require a failover with votes: only votes show that no new in-sync set has begun since the last one ended.
        // An operator's command may end an automatic set in any case.
        let seen = self.links.get(&key)?.seen.as_ref();
        let is_automatic = seen?.status.settings.is_some_and(|settings| settings.is_automatic);
        let epoch = master.failover.as_ref().filter(|failover| !failover.alone || is_automatic)?.epoch;
        let copy = seen.filter(|seen| seen.knows_set_after(0) && seen.status.epoch < end.epoch)?.status.copy;
        let alone = || [copy].into_iter().collect();
        let tell = Step::Tell {
            set: alone(),
            settings: end.settings,
            ack_timeout_ms: end.ack_timeout_ms,
            hush_ms: 0,
            lossless_since: None,
        };
        Some(
            [Step::Ask(alone(), None), tell]
                .map(|step| ["INSYNC".into(), Order { epoch, copy, step }.to_string()])
                .into(),
        )
    }
}
