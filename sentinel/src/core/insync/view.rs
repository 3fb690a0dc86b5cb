//! The nodes' reports as the [planner](redoubt_insync::plan) takes them, and its answers in a Sentinel's terms.

use redoubt_insync::plan::{self, Names, Obstacle, Roster, View};
use redoubt_insync::{CopyId, Holding};

use super::Record;
use super::nodes::Node;
use super::record::Located;
use crate::core::Core;
use crate::core::link::LinkKey;
use crate::core::mistakes::Mistake;
use crate::core::timers::{Due, Ms};

/// The names of a master's nodes, and of the members of `record`.
struct Naming<'a> {
    core: &'a Core,
    m: usize,
    record: Option<&'a Record>,
}

impl Names<LinkKey> for Naming<'_> {
    const NO_MEMBER: &'static str = "no node of the in-sync set";
    const BAR: &'static str = "replica-priority 0";

    fn node(&self, key: LinkKey) -> String {
        self.core.links.get(&key).map(|link| link.addr.name(true)).unwrap_or_default()
    }

    fn member(&self, copy: CopyId) -> String {
        let holder = self.record.and_then(|record| record.holders().find(|holder| holder.copy == copy));
        holder.map_or(copy.to_string(), Located::name)
    }

    fn way_out(&self) -> String {
        self.core.way_out(self.m)
    }

    fn recovers(&self) -> bool {
        self.core.masters[self.m].cfg.recover_after_power_cut
    }
}

impl Core {
    /// The planner's view of `base`, with the reports of `nodes`. The master's other nodes are absent.
    pub(super) fn view(&self, m: usize, base: Option<&Record>, nodes: &[Node<'_>]) -> View<LinkKey> {
        let describe = |node: &Node<'_>| {
            let (seen, is_named) = (node.seen, node.key == self.masters[m].me.link);
            let mut holding =
                Holding::of(&seen.status, seen.offset, seen.is_master, seen.may_differ, is_named);
            if self.planted.is(Mistake::RanksByOffset) {
                holding.data_epoch = 0;
            }
            let listed = base.and_then(|base| base.holders().find(|holder| holder.is_at(node.addr)));
            plan::Node {
                key: node.key,
                holding,
                is_loading: node.is_loading,
                is_healthy: node.is_healthy(),
                may_lead: seen.priority != 0 || base.is_some_and(|base| base.master.copy == node.copy()),
                priority: self.masters[m].preference(node.addr, seen.priority),
                listed_copy: listed.map(|holder| holder.copy),
            }
        };
        let is_absent = |key: &LinkKey| nodes.iter().all(|node| node.key != *key);
        let mistake = match self.planted.get() {
            Some(Mistake::PromotesOutsider) => Some(plan::Mistake::PromotesOutsider),
            Some(Mistake::RecoversTooEarly) => Some(plan::Mistake::RecoversTooEarly),
            _ => None,
        };
        let mut roster = base.map(Roster::from).unwrap_or_default();
        if let Some(base) = base
            && base.master.place().is_none()
        {
            roster.unplaced.0.insert(base.master.copy);
        }
        View {
            roster,
            nodes: nodes.iter().map(describe).collect(),
            absent: self.node_links(m).map(|(key, _)| key).filter(is_absent).collect(),
            planted: redoubt_planted::Planted::new(mistake),
        }
    }

    /// The text of an obstacle that the planner has met with `record`.
    pub(super) fn explain(&self, m: usize, record: Option<&Record>, obstacle: &Obstacle<LinkKey>) -> String {
        obstacle.describe(&Naming { core: self, m, record })
    }

    /// Fails while one of `nodes` is loading.
    pub(super) fn ensure_loaded(&self, m: usize, nodes: &[Node<'_>]) -> Result<(), String> {
        self.view(m, None, nodes).ensure_loaded().map_err(|obstacle| self.explain(m, None, &obstacle))
    }

    /// Measures for how long the nodes that could go on have waited for absent ones.
    pub(super) fn time_the_wait(&mut self, m: usize, now: Ms, due: &mut Due) {
        let record = self.masters[m].insync.in_force();
        let record = record.filter(|record| record.is_majority(&self.seats_in_reach(m)));
        let view = self.view(m, record, &self.nodes(m, None, now));
        let master = &mut self.masters[m];
        if let Some(end) = master.insync.stopwatch.observe(now, &view, master.cfg.recover_after_power_cut) {
            due.at(end);
        }
    }
}
