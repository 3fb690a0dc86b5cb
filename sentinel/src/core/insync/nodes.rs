//! The nodes' reports about their copies of the data.
//!
//! An answer stays with the link, so it survives a switch of addresses and ends with the connection. A leader must not act on an
//! answer from before its last step. So each step has a number, and its *survey* is an INFO that carries the number.

use redoubt_insync::{State, Status};

use super::record::Located;
use crate::core::info::Info;
use crate::core::link::{ConnState, Link, LinkKey, Pending};
use crate::core::links::words;
use crate::core::model::{Role, Target};
use crate::core::refusals::as_one_line;
use crate::core::timers::{MAX_PENDING_COMMANDS, Ms};
use crate::core::value::Value;
use crate::core::{Core, Level};

/// The length of a large PING's argument, which is more than a jumbo frame holds.
const LARGE_PING_BYTES: usize = 10_000;

/// A redoubt-node's last INFO on the current connection.
#[derive(Clone, Debug)]
pub struct Seen {
    pub(in crate::core) status: Status,
    pub(super) is_master: bool,
    pub(super) follows: Option<(String, u16)>,
    pub(super) offset: u64,
    pub(super) priority: i64,
    pub(super) may_differ: bool,
    /// The node is a replica whose link to its master is up.
    pub(super) is_linked: bool,
    pub(super) is_blank: bool,
    /// The node was loading, so its copy id and its offset were not final.
    pub(super) was_loading: bool,
}

impl Seen {
    /// Whether the node knows of an in-sync set in force whose record is newer than `epoch`.
    pub(super) fn knows_set_after(&self, epoch: u64) -> bool {
        self.status.epoch > epoch && self.status.state != State::Off && !self.wants_start()
    }

    pub(super) fn wants_start(&self) -> bool {
        self.status.wish.is_some() && !self.serves_set()
    }

    /// Whether the node is a master that has received an in-sync set.
    pub(super) fn serves_set(&self) -> bool {
        self.status.set.is_some()
    }
}

impl Core {
    /// The links to a master's nodes, the master's first.
    pub(super) fn node_links(&self, m: usize) -> impl Iterator<Item = (LinkKey, &Link)> {
        let master = &self.masters[m];
        let keys = std::iter::once(master.me.link).chain(master.replicas.values().map(|r| r.me.link));
        keys.filter_map(|key| Some((key, self.links.get(&key)?)))
    }

    /// Whether the node at the master's address is in reach, and holds the copy that the record names as the master.
    pub(in crate::core) fn is_master_serving(&self, m: usize, now: Ms) -> bool {
        let master = &self.masters[m];
        let copy = master.insync.in_force().map(|record| record.master.copy);
        self.scene(m, now)
            .nodes(None)
            .iter()
            .any(|node| node.key == master.me.link && Some(node.copy()) == copy)
    }

    /// Sends a node the INFO of this step, unless that is under way.
    pub(super) fn survey(&mut self, m: usize, key: LinkKey, step: u64) {
        let pending = Pending::Survey(step);
        if self
            .links
            .get(&key)
            .is_some_and(|link| link.pending.len() < MAX_PENDING_COMMANDS && !link.pending.contains(&pending))
        {
            let info = self.masters[m].cfg.command("INFO");
            self.send(key, vec![(words(&[&info, "replication"]), pending)]);
        }
    }

    /// Asks all nodes for INFO, and connects at once to those that may just have come back.
    pub(in crate::core) fn refresh_nodes(&mut self, m: usize, now: Ms) {
        for key in self.node_links(m).map(|(key, _)| key).collect::<Vec<_>>() {
            let (Some((_, target)), Some(link)) = (self.sole_user(key), self.links.get_mut(&key)) else {
                continue;
            };
            if let ConnState::Down { retry_at } = &mut link.commands {
                *retry_at = now;
                self.evaluate_instance(m, &target, now);
            } else if link.up().is_some()
                && link.pending.iter().filter(|p| matches!(p, Pending::Info { .. })).count() < 2
            {
                self.ping_large(m, key, &target);
                self.ask_info(m, &target, false, now);
            }
        }
    }

    /// Sends a large PING on this link, if it leads to a master that has a replica to drop (`leader/objection.rs`).
    fn ping_large(&mut self, m: usize, key: LinkKey, target: &Target) {
        let (Some(record), Some(link)) = (self.masters[m].insync.in_force(), self.links.get(&key)) else {
            return;
        };
        if record.master.is_at(&link.addr) && !record.replicas.is_empty() {
            self.send_to(m, target, &["PING", &"x".repeat(LARGE_PING_BYTES)], Pending::LargePing);
        }
    }

    /// Records the in-sync state from a node's INFO.
    pub(in crate::core) fn note_copy(&mut self, m: usize, target: &Target, info: &Info, now: Ms) {
        let key = self.instance(m, target).map(|instance| instance.link);
        let Some(link) = key.and_then(|key| self.links.get_mut(&key)) else { return };
        let was_loading = link.loading;
        link.seen = info.insync.clone().map(|status| Seen {
            status,
            is_master: info.role == Some(Role::Master),
            follows: info.master_host.clone().zip(info.master_port),
            offset: info.position().map_or(0, |position| position.offset),
            priority: info.priority.unwrap_or(100),
            may_differ: info.may_differ,
            is_linked: info.link_up == Some(true),
            is_blank: info.is_blank,
            was_loading,
        });
        link.is_foreign = info.role.is_some() && info.insync.is_none();
        let Some(status) = &info.insync else { return };
        link.carries_large &= status.wish.is_some();
        let speaks_of_set = status.state != State::Off || status.wish.is_some();
        let offers_set = status.is_automatic && *target == Target::Master && self.could_found(m);
        if (speaks_of_set || offers_set) && !std::mem::replace(&mut self.masters[m].insync.is_concerned, true)
        {
            self.report_to_all(m);
        }
        let record = self.masters[m].insync.record.as_ref();
        if record.is_some_and(|record| (record.epoch, record.master.copy) == (status.epoch, status.copy)) {
            self.record_was_told(m, now);
        }
    }

    /// Handles a node's answer to an in-sync order that was sent outside of a transaction.
    pub(in crate::core) fn step_answered(
        &mut self,
        key: LinkKey,
        command: &'static str,
        step: u64,
        value: &Value,
        now: Ms,
    ) {
        self.note_answer(key, command, value, now);
        if let (Some(text), Some(m)) =
            (value.error_text(), self.sole_user(key).and_then(|(id, _)| self.index(id)))
        {
            self.log(
                Level::Notice,
                format!("A node of {} refused an order: {}", self.masters[m].name(), as_one_line(text)),
            );
            self.masters[m].insync.count_answer(step, None);
        }
    }
}
