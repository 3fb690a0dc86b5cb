//! The nodes' reports as the [planner](redoubt_insync::plan) takes them, and its answers in a Sentinel's terms.

use redoubt_insync::plan::{self, Names, Obstacle, Roster, View};
use redoubt_insync::{CopyId, Holding};

use super::Scene;
use super::scene::Node;
use crate::core::insync::Record;
use crate::core::insync::record::Located;
use crate::core::link::LinkKey;
use crate::core::mistakes::Mistake;

/// The names of a master's nodes, and of the members of `record`.
struct Naming<'a> {
    scene: &'a Scene<'a>,
    record: Option<&'a Record>,
}

impl Names<LinkKey> for Naming<'_> {
    const NO_MEMBER: &'static str = "no node of the in-sync set";
    const BAR: &'static str = "replica-priority 0";

    fn node(&self, key: LinkKey) -> String {
        self.scene.link(key).map(|link| link.addr.name(true)).unwrap_or_default()
    }

    fn member(&self, copy: CopyId) -> String {
        let holder = self.record.and_then(|record| record.holders().find(|holder| holder.copy == copy));
        holder.map_or(copy.to_string(), Located::name)
    }

    fn way_out(&self) -> String {
        self.scene.way_out()
    }

    fn recovers(&self) -> bool {
        self.scene.cfg.recover_after_power_cut
    }
}

impl Scene<'_> {
    /// The planner's view of `base`, with the reports of `nodes`. The master's other nodes are absent.
    pub fn view(&self, base: Option<&Record>, nodes: &[Node<'_>]) -> View<LinkKey> {
        let mut view = self.view_of_all_sites(base, nodes);
        base.inspect(|base| self.leave_standby_out(base, &mut view));
        view
    }

    /// Like [`Scene::view`], with the nodes that stand by.
    pub fn view_of_all_sites(&self, base: Option<&Record>, nodes: &[Node<'_>]) -> View<LinkKey> {
        let describe = |node: &Node<'_>| {
            let (seen, is_named) = (node.seen, node.key == self.named);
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
                priority: node.preference,
                listed_copy: listed.map(|holder| holder.copy),
            }
        };
        let is_absent = |key: &LinkKey| nodes.iter().all(|node| node.key != *key);
        let mistake = match self.planted.get() {
            Some(Mistake::PromotesOutsider) => Some(plan::Mistake::PromotesOutsider),
            Some(Mistake::RecoversTooEarly) => Some(plan::Mistake::RecoversTooEarly),
            Some(Mistake::RecoversWithoutMember) => Some(plan::Mistake::RecoversWithoutMember),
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
            absent: self.watched.iter().map(|node| node.key).filter(is_absent).collect(),
            standby_offset: 0,
            planted: redoubt_planted::Planted::new(mistake),
        }
    }

    /// The text of an obstacle that the planner has met with `record`.
    pub fn explain(&self, record: Option<&Record>, obstacle: &Obstacle<LinkKey>) -> String {
        obstacle.describe(&Naming { scene: self, record })
    }

    /// Fails while one of `nodes` is loading.
    pub fn ensure_loaded(&self, nodes: &[Node<'_>]) -> Result<(), String> {
        self.view(None, nodes).ensure_loaded().map_err(|obstacle| self.explain(None, &obstacle))
    }
}
