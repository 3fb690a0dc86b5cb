//! The nodes' reports about their copies of the data.
//!
//! An answer stays with the link, so it survives a switch of addresses and ends with the connection. A leader must not act on an
//! answer from before its last step. So each step has a number, and its *survey* is an INFO that carries the number.

use redoubt_insync::{CopyId, State, Status};

use crate::core::Core;
use crate::core::info::Info;
use crate::core::link::{ConnState, Link, LinkKey, Pending};
use crate::core::links::words;
use crate::core::model::{Addr, Role, Target};
use crate::core::timers::{MAX_PENDING_COMMANDS, Ms};

/// A redoubt-node's last INFO on the current connection.
#[derive(Clone, Debug)]
pub struct Seen {
    pub(in crate::core) status: Status,
    pub(super) is_master: bool,
    pub(super) follows: Option<(String, u16)>,
    pub(super) offset: u64,
    pub(super) priority: i64,
    pub(super) may_differ: bool,
    pub(super) is_blank: bool,
    /// The node was loading, so its copy id and its offset were not final.
    was_loading: bool,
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

/// A reachable node, with its last report.
#[derive(Clone, Copy, Debug)]
pub(super) struct Node<'a> {
    pub key: LinkKey,
    pub addr: &'a Addr,
    pub seen: &'a Seen,
    pub is_loading: bool,
}

impl Node<'_> {
    pub fn copy(&self) -> CopyId {
        self.seen.status.copy
    }

    pub fn is_healthy(&self) -> bool {
        self.seen.status.sickness.is_none()
    }

    /// Whether the node has loaded its data, and is allowed to be the master.
    pub fn can_take_over(&self) -> bool {
        !self.is_loading && self.seen.priority != 0
    }
}

impl Core {
    /// The links to a master's nodes, the master's first.
    pub(super) fn node_links(&self, m: usize) -> impl Iterator<Item = (LinkKey, &Link)> {
        let master = &self.masters[m];
        let keys = std::iter::once(master.me.link).chain(master.replicas.values().map(|r| r.me.link));
        keys.filter_map(|key| Some((key, self.links.get(&key)?)))
    }

    pub(super) fn answers(&self, m: usize, link: &Link, now: Ms) -> bool {
        link.up().is_some() && link.silent_ms(now) <= self.masters[m].cfg.down_after_ms
    }

    /// The reachable nodes. Given the number of a survey (a round of INFO), only those that have answered it.
    pub(super) fn nodes(&self, m: usize, survey: Option<u64>, now: Ms) -> Vec<Node<'_>> {
        self.node_links(m)
            .filter(|(_, link)| self.answers(m, link, now) && survey.is_none_or(|step| link.surveyed == step))
            .filter_map(|(key, link)| {
                let seen = link.seen.as_ref()?;
                Some(Node { key, addr: &link.addr, seen, is_loading: link.loading || seen.was_loading })
            })
            .collect()
    }

    /// Whether the node at the master's address is in reach, and holds the copy that the record names as the master.
    pub(in crate::core) fn is_master_serving(&self, m: usize, now: Ms) -> bool {
        let master = &self.masters[m];
        let copy = master.insync.in_force().map(|record| record.master.copy);
        self.nodes(m, None, now).iter().any(|node| node.key == master.me.link && Some(node.copy()) == copy)
    }

    /// Sends the survey (an INFO for this step) to the reachable nodes that have not had it. Returns whether an answer
    /// is still pending.
    pub(super) fn survey(&mut self, m: usize, step: u64, now: Ms) -> bool {
        let open = self.node_links(m).filter(|(_, link)| self.answers(m, link, now) && link.surveyed != step);
        let open: Vec<LinkKey> = open.map(|(key, _)| key).collect();
        open.iter().for_each(|key| self.survey_one(m, *key, step));
        !open.is_empty()
    }

    pub(super) fn survey_one(&mut self, m: usize, key: LinkKey, step: u64) {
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
            is_blank: info.is_blank,
            was_loading,
        });
        let Some(status) = &info.insync else { return };
        link.carries_large &= status.wish.is_some();
        let speaks_of_set = status.state != State::Off || status.wish.is_some();
        if speaks_of_set && !std::mem::replace(&mut self.masters[m].insync.is_concerned, true) {
            self.report_to_all(m);
        }
        let record = self.masters[m].insync.record.as_ref();
        if record.is_some_and(|record| (record.epoch, record.master.copy) == (status.epoch, status.copy)) {
            self.record_was_told(m, now);
        }
    }
}
