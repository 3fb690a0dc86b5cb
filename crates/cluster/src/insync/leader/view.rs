//! The notes of a shard's nodes as the [planner](redoubt_insync::plan) takes them, and its answers in a cluster's terms.
//!
//! Each node asks the planner for itself, and acts only if the answer names it.

use redoubt_insync::plan::{self, Names, Obstacle, Roster, View};
use redoubt_insync::{CopyId, Holding, Summary};

use super::Scene;
use super::plan::WAY_OUT;
use crate::Ms;
use crate::insync::note::{Extent, Held, ShardRecord};
use crate::members::Key;
use crate::mistakes::Mistake;

/// The names of a shard's nodes, and of the members of `record`.
struct Naming<'a> {
    scene: &'a Scene<'a>,
    record: &'a ShardRecord,
}

impl Names<Key> for Naming<'_> {
    const NO_MEMBER: &'static str = "no member of the set";
    const BAR: &'static str = "cluster-replica-no-failover yes";

    fn node(&self, key: Key) -> String {
        self.scene.node_name(key)
    }

    fn member(&self, copy: CopyId) -> String {
        let holder = self.record.holders().find(|holder| holder.copy == copy);
        match holder.and_then(|holder| holder.addr) {
            Some(id) => self.scene.members.find(&id).map_or(id.to_string(), |key| self.node(key)),
            None => format!("copy {copy}"),
        }
    }

    fn way_out(&self) -> String {
        WAY_OUT.into()
    }

    fn recovers(&self) -> bool {
        self.scene.config.recover_after_power_cut
    }
}

impl Scene<'_> {
    /// The description of this node's data that goes into its notes.
    pub fn held(&self, me: &Summary) -> Held {
        Held {
            copy: me.copy,
            sealed_in: if me.is_sealed { me.terms.epoch } else { 0 },
            awaits_restore: me.awaits_restore,
            has_rebooted: me.has_rebooted,
            is_damaged: me.is_damaged,
            has_sessions: me.has_sessions,
            has_vacated: self.has_vacated(me),
            extent: Extent {
                known_epoch: me.terms.epoch,
                data_epoch: me.data_epoch,
                offset: self.data_offset,
                serves_set: me.is_told(),
            },
        }
    }

    /// The planner's view of `base`, with this node and those of its shard that have sent a note at or after `since`. All
    /// nodes list them in the same order, that of their ids.
    pub fn view(&self, base: &ShardRecord, since: Ms) -> View<Key> {
        let mut view = self.view_of_all_sites(base, since);
        if base.settings.serving.is_named() && !self.planted.is(Mistake::StandbyRecovers) {
            view.leave_out(|key| self.stands_by(key));
        }
        view
    }

    /// Like [`Scene::view`], with the nodes that stand by.
    pub fn view_of_all_sites(&self, base: &ShardRecord, since: Ms) -> View<Key> {
        let mut view = View::new(Roster::from(&base.set), Vec::new());
        let mut shard: Vec<Key> = self.nodes_of(self.shard()).chain([self.me]).collect();
        shard.sort_by_key(|key| self.members[*key].id);
        for key in shard {
            match self.report_of(key, base, since) {
                Some(node) => view.nodes.push(node),
                None => view.absent.push(key),
            }
        }
        let mistakes = [
            (Mistake::RecoversWithoutAll, plan::Mistake::RecoversTooEarly),
            (Mistake::RecoversWithoutMember, plan::Mistake::RecoversWithoutMember),
            (Mistake::TrustsRestartedMaster, plan::Mistake::TrustsRestartedMaster),
        ];
        let planted = mistakes.into_iter().find(|(ours, _)| self.planted.is(*ours));
        view.planted = redoubt_planted::Planted::new(planted.map(|(_, mistake)| mistake));
        view
    }

    fn report_of(&self, key: Key, base: &ShardRecord, since: Ms) -> Option<plan::Node<Key>> {
        let node = &self.members[key];
        let (held, is_loading, priority) = if key == self.me {
            (self.held(self.summary?), self.is_loading, self.config.replica_priority)
        } else {
            let peer = self.peers.get(&node.id).filter(|peer| peer.at >= since)?;
            (peer.held?, peer.loads, node.priority)
        };
        if !self.is_in_reach(key) {
            return None;
        }
        let is_at_masters_place = base.master.addr == Some(node.id);
        let extent = held.extent;
        let holding = Holding {
            copy: held.copy,
            known_epoch: extent.known_epoch,
            data_epoch: extent.data_epoch,
            offset: extent.offset.max(node.offset),
            is_master: node.is_master(),
            serves_set: extent.serves_set,
            is_restored: held.awaits_restore && is_at_masters_place,
            may_differ: node.standing.may_differ,
            has_rebooted: held.has_rebooted,
            is_damaged: held.is_damaged,
            has_sessions: held.has_sessions,
        };
        Some(plan::Node {
            key,
            holding,
            is_loading,
            is_healthy: !self.is_sick(key) || self.planted.is(Mistake::ElectsSick),
            may_lead: !node.no_failover || is_at_masters_place,
            priority: priority.into(),
            listed_copy: base.holders().find(|holder| holder.addr == Some(node.id)).map(|holder| holder.copy),
        })
    }

    /// The text of an obstacle that the planner has met with `record`.
    pub(super) fn explain(&self, record: &ShardRecord, obstacle: &Obstacle<Key>) -> String {
        obstacle.describe(&Naming { scene: self, record })
    }
}
