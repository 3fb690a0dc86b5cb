//! Nodes whose files name no role (`sentinel node <master> <host> <port>`), and the choice of their first master.
//!
//! Such a node starts as a master that waits for its in-sync set, so it answers nothing about keys and feeds nobody. The
//! Sentinels watch all listed nodes. Under a record the usual rules do the rest: the node is told to follow the master, or is
//! replaced first if it was the master. A Sentinel that has lost its state meets the others on any node, and gets the record.
//!
//! A first record is an election like any other, with two more conditions:
//!
//! 1. All Sentinels vote. A vote carries the voter's record, so none of them has known a master.
//! 2. After the votes, every listed node says that it is blank, or that an operator has declared its data a restore.
//!
//! So one disk that remembers the deployment prevents a second one, whether its host answers or not. The address in
//! `sentinel monitor` only says which of several equal nodes begins.

use redoubt_insync::State;

use super::nodes::Node;
use super::plan::{Plan, Planned, Purpose};
use crate::core::Core;
use crate::core::link::LinkKey;
use crate::core::mistakes::Mistake;
use crate::core::timers::{Due, Ms};

impl Core {
    /// The link to a listed node, which may be known by the address that its name has.
    fn link_to_listed(&self, m: usize, (host, port): &(String, u16)) -> Option<LinkKey> {
        let at =
            |host: &str| self.node_links(m).find(|(_, link)| link.addr.is(host, *port)).map(|(key, _)| key);
        at(host).or_else(|| at(self.names.address_of(host)?))
    }

    /// Begins to watch the listed nodes that are not known yet.
    pub(in crate::core) fn watch_listed(&mut self, m: usize, now: Ms, due: &mut Due) {
        let is_unknown =
            |(host, port): &&(String, u16)| !self.node_links(m).any(|(_, link)| link.addr.is(host, *port));
        for node in Vec::from_iter(self.masters[m].cfg.nodes.iter().filter(is_unknown).cloned()) {
            // No link looks this name up, and it may have no address yet, or one that has passed to another node.
            self.look_up_again(&node.0, now);
            due.at(now + self.timers.ping_period);
            let has_address = !self.needs_lookup(&node.0) && !self.has_no_address(&node.0);
            if has_address && self.link_to_listed(m, &node).is_none() {
                self.discover_replica(m, &node.0, node.1, now);
            }
        }
    }

    /// SENTINEL RESET gives up the nodes that are gone, which the list would bring back. It gives up none unless a master
    /// serves under a record, since such a node may have the only data.
    pub(in crate::core) fn unlist_absent(&mut self, m: usize, now: Ms) {
        if self.masters[m].insync.in_force().is_some() && self.is_master_serving(m, now) {
            let mut nodes = std::mem::take(&mut self.masters[m].cfg.nodes);
            nodes.retain(|node| {
                self.link_to_listed(m, node).is_some_and(|key| self.answers(m, &self.links[&key], now))
            });
            self.masters[m].cfg.nodes = nodes;
        }
    }

    /// Whether nodes are listed, some are meant for an in-sync set, and the one that we name is no master that serves.
    pub(super) fn lists_nodes_without_master(&self, m: usize) -> bool {
        let mut seen = self.node_links(m).map(|(_, link)| link.seen.as_ref()).peekable();
        let serves = seen
            .peek()
            .copied()
            .flatten()
            .is_some_and(|named| named.is_master && named.status.state != State::Waiting);
        !self.masters[m].cfg.nodes.is_empty()
            && !serves
            && seen.flatten().any(|seen| seen.status.state != State::Off)
    }

    /// Whether no listed node may be given a role before there is a record.
    pub(super) fn awaits_first_master(&self, m: usize) -> bool {
        let master = &self.masters[m];
        !master.cfg.nodes.is_empty()
            && master.insync.in_force().is_none()
            && self.lists_nodes_without_master(m)
    }

    /// Whether the address that we tell clients is no more than that of the file.
    pub(in crate::core) fn only_guesses_master(&self, m: usize) -> bool {
        let master = &self.masters[m];
        let is_unconfirmed = master.config_epoch == 0 && !master.cfg.nodes.is_empty();
        is_unconfirmed
            && match &master.insync.record {
                Some(record) => record.config_epoch > 0 && master.insync.named_elsewhere > 0,
                None => master.me.info_at.is_none() || self.awaits_first_master(m),
            }
    }

    /// Checks that so many Sentinels are enough for a first record. They find each other only through the nodes, so those
    /// that have met cannot tell by themselves whether one is missing.
    pub(super) fn check_founders(&self, m: usize, voters: usize) -> Result<(), String> {
        let cfg = &self.masters[m].cfg;
        let needed = if cfg.founders == 0 { cfg.nodes.len() } else { cfg.founders as usize };
        if voters >= needed {
            return Ok(());
        }
        Err(format!(
            "a first master needs the votes of {needed} Sentinels, and {voters} have met. Start the others. If there are no more, write 'sentinel founders {} {voters}'",
            cfg.name
        ))
    }

    /// Plans the first record of the listed nodes.
    pub(super) fn plan_founding(&self, m: usize, nodes: &[Node<'_>]) -> Planned {
        let mut copies = Vec::new();
        for listed @ (host, port) in &self.masters[m].cfg.nodes {
            let key = self.link_to_listed(m, listed);
            // A stale name may lead to a node that has answered under its own name already.
            match nodes.iter().find(|node| Some(node.key) == key && !copies.contains(&node.copy())) {
                Some(node) => copies.push(node.copy()),
                None if self.planted.is(Mistake::FoundsWithoutAll) => {}
                None => {
                    return Err(format!(
                        "a first master is chosen only when all listed nodes answer, and {host}:{port} may have data. Start it. If it is gone for good, remove its line 'sentinel node'"
                    ));
                }
            }
        }
        self.ensure_loaded(m, nodes)?;
        let is_restore = |node: &Node<'_>| node.seen.status.awaits_restore;
        let keeper = nodes.iter().find(|node| !node.seen.is_blank && !is_restore(node));
        if let Some(node) = keeper.filter(|_| !self.planted.is(Mistake::FoundsOverData)) {
            return Err(format!(
                "no first master is chosen, since {} has data or lacks target-sync-replicas. To begin with its data, start it as a master with --restore. Otherwise empty it, or add that directive",
                node.addr.name(true)
            ));
        }
        let has_restore = nodes.iter().any(is_restore);
        let mut candidates = nodes.iter().filter(|node| is_restore(node) == has_restore);
        let plan = candidates
            .find_map(|node| Some(Plan::new(Purpose::Start, node, node.seen.status.wish.as_ref()?.settings)));
        plan.map(Some).ok_or_else(|| {
            "the node that has to be the first master lacks target-sync-replicas, or has replicaof".into()
        })
    }
}
