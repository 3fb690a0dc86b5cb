//! `cluster-down-on-silent-host`: the seats of a shard notice that the kernel of a member's host has stopped answering.
//!
//! [`SilentHost`] has the rules. The verdict is no suspicion (PFAIL), since that could also make a shard without a set
//! fail over. It travels only in notes: a seat misses a silent master, and names silent replicas to their master.

use redoubt_insync::{CopyId, Order, SilentHost, Step};

use super::Duty;
use super::note::{Note, ShardRecord};
use crate::members::Key;
use crate::message::Heartbeat;
use crate::{Cluster, ConnId, Level, Ms, Output};

impl Cluster {
    /// The configured limit for a node's host, if the node is a member of a set that we have a seat for. An in-sync
    /// replica also watches its master, whom it has to miss before it stands for election. A master does not watch its
    /// replicas, since its own verdict would not count.
    fn silent_host_limit(&self, key: Key) -> Option<Ms> {
        let limit_ms = Some(self.config.down_on_silent_host_ms).filter(|ms| *ms > 0)?;
        let node = &self.members[key];
        let record = self.insync.kept.get(&node.shard)?.in_force()?;
        let is_member = |id| record.holders().any(|holder| holder.addr == Some(id));
        let is_our_master = record.master.addr == Some(node.id) && is_member(self.id());
        let is_watched = record.settings.replies_wait()
            && record.master.addr != Some(self.id())
            && is_member(node.id)
            && (is_our_master || record.seated().any(|id| id == self.id()));
        is_watched.then_some(limit_ms)
    }

    /// Pings a watched node twice within the limit. If the last PING is still unanswered, the driver watches its host.
    pub(crate) fn tend_host(&mut self, key: Key) {
        let Some(configured_ms) = self.silent_host_limit(key) else { return };
        let (now, interval) = (self.now.ms, SilentHost::ping_interval_ms(configured_ms));
        let next = self.next_multiple(now, interval);
        self.wake_at(next);
        let node = &mut self.members[key];
        let Some(link) = node.link.filter(|link| link.up && node.host_due_at <= now) else { return };
        node.host_due_at = next;
        match (node.asked_at, node.host.limit_ms(configured_ms, self.config.node_timeout_ms, now)) {
            (None, _) => self.ping(key, Heartbeat::Ping),
            (Some(asked_at), Some(limit_ms)) if asked_at < now => {
                let waited_ms = (now - asked_at).min(interval);
                self.out.push_back(Output::WatchHost { conn: link.conn, waited_ms, limit_ms });
                // The host may have acknowledged the last PING before it died, and then only a new one shows its silence.
                self.ping(key, Heartbeat::Ping);
            }
            _ => {}
        }
    }

    /// Handles the driver's verdict on the host behind a connection, or the end of that verdict.
    pub(crate) fn host_judged(&mut self, conn: ConnId, is_silent: bool) {
        if let Some(key) = self.conns.get(&conn).and_then(|conn| conn.node) {
            self.note_host(key, is_silent && self.silent_host_limit(key).is_some());
        }
    }

    /// Notes whether a node's host is silent, and has its shard told if that is news.
    pub(crate) fn note_host(&mut self, key: Key, is_silent: bool) {
        let node = &mut self.members[key];
        if !node.host.note(is_silent, self.config.node_timeout_ms, self.now.ms) {
            return;
        }
        if let Some(kept) = self.insync.kept.get_mut(&node.shard) {
            kept.spread_now();
            self.insync.dirty = true;
        }
        if is_silent {
            let name = self.scene().node_name(key);
            let configured_ms = self.config.down_on_silent_host_ms;
            let limit = self.members[key].host.describe_limit(
                "cluster-down-on-silent-host",
                configured_ms,
                self.now.ms,
            );
            self.log(Level::Notice, format!("The host of {name} has stopped answering ({limit})"));
        }
    }

    /// The replicas of a record whose hosts we find silent.
    pub(super) fn silent_replicas(&self, record: &ShardRecord) -> Vec<CopyId> {
        let is_silent = |id| self.members.find(&id).is_some_and(|key| self.members[key].host.is_silent());
        let silent = record.replicas.iter().filter(|holder| holder.addr.is_some_and(is_silent));
        silent.map(|holder| holder.copy).collect()
    }

    /// Tells our engine of the silent replicas in a note, if we are the master of its record. A seat on our own host does
    /// not count, since that host may be the one that is cut off.
    pub(super) fn heed_silent_replicas(&mut self, sender: Key, note: &Note) {
        let Some(record) = note.record.as_ref().filter(|record| record.master.addr == Some(self.id())) else {
            return;
        };
        if self.members[sender].ip == self.members[self.me].ip {
            return;
        }
        for &replica in &note.silent_replicas {
            let order =
                Order { epoch: record.epoch, copy: record.master.copy, step: Step::SilentHost(replica) };
            self.assign_duty(Duty::Obey(order));
        }
    }
}
