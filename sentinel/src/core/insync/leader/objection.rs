//! A master must not drop the replica that should replace it.
//!
//! A master whose port is blocked still reaches the Sentinel on its own host, and asks it for a set without the replica
//! that it has lost. Once that record exists no failover is possible, since every Sentinel adopts a record that it
//! hears. So a leader consults the others before it runs for election to drop a replica, and needs a majority without
//! objection. A Sentinel that has heard the wish from the master itself has reached it since the fault.
//!
//! A network that loses only large packets stalls the replication stream, and lets PING and a short INFO pass. So the wish
//! counts only on a connection that has also carried a large PING and its echo. If that PING is lost, the connection stays
//! silent behind it, and the master is soon taken for down.
//!
//! Only a Sentinel that could replace the master objects. If the drop has been refused for T, it does so without waiting
//! for the quorum to see the master down. If that comes to nothing it gives in, since clients wait meanwhile.

use redoubt_insync::lead::Stepped;
use redoubt_insync::record::Holder;
use redoubt_insync::round::Poll;
use redoubt_insync::{Set, Wish};

use super::scene::Node;
use super::stand::Stage;
use super::{Action, Leader, Scene, Verb};
use crate::core::insync::record::Located;
use crate::core::mistakes::Mistake;
use crate::core::timers::{Due, LEADER_TIMEOUT_MS, Ms};

/// How long we object on behalf of replicas that we do not reach.
const RECONNECT_MS: Ms = 3000;

/// When we first and last objected to a drop from the present record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Objection {
    since: Ms,
    last_at: Ms,
}

impl Leader {
    /// Whether a replica of the in-sync set is in reach, healthy, and allowed to take over.
    pub fn has_healthy_successor(&self, scene: &Scene<'_>) -> bool {
        let Some(record) = self.in_force() else { return false };
        let is_replica = |node: &Node<'_>| record.replicas.iter().any(|holder| holder.copy == node.copy());
        scene.nodes(None).iter().any(|node| is_replica(node) && node.can_take_over() && node.is_healthy())
    }

    /// Whether a drop may leave the set without a node that could serve.
    ///
    /// A replica that is merely silent counts as a successor, since we may only be slow to reconnect to it.
    fn fears_drop(&self, scene: &Scene<'_>) -> bool {
        let Some(record) = self.in_force() else { return false };
        let nodes = scene.nodes(None);
        let node_of = |holder: &Holder| nodes.iter().find(|node| node.copy() == holder.copy);
        let is_gone =
            |holder: &Holder| nodes.iter().any(|node| holder.is_at(node.addr)) || scene.is_refused_by(holder);
        let mut successors = record
            .replicas
            .iter()
            .filter(|holder| node_of(holder).map_or(!is_gone(holder), Node::can_take_over));
        let carries_large = |node: &Node<'_>| scene.link(node.key).is_some_and(|link| link.carries_large);
        let master = node_of(&record.master)
            .filter(|master| master.seen.status.epoch >= record.epoch && carries_large(master));
        let drops = |wish: &&Wish| record.replicas.iter().any(|holder| !wish.set.contains(holder.copy));
        let wish = master.and_then(|master| master.seen.status.wish.as_ref()).filter(drops);
        // Without this wish we have no sign of the master since the fault, and then even a sick replica is worth keeping.
        let Some((master, wish)) = master.zip(wish) else { return successors.next().is_some() };
        let is_newcomer = |node: &&Node<'_>| wish.set.contains(node.copy()) && !record.has(node.copy());
        if master.is_healthy() || nodes.iter().filter(is_newcomer).any(Node::is_healthy) {
            return false;
        }
        // The replicas that stay are no comfort: one may have stopped just a moment later than the one that goes.
        let may_be_healthy = |holder: &Holder| node_of(holder).is_none_or(Node::is_healthy);
        successors.any(|holder| !wish.set.contains(holder.copy) && may_be_healthy(holder))
    }

    fn objection_ends_at(&self, scene: &Scene<'_>, objection: Objection) -> Ms {
        objection.since + scene.cfg.down_after_ms + LEADER_TIMEOUT_MS + 6 * scene.disk_write_ms
    }

    /// Answers a leader, or ourselves, whether the master may drop a replica.
    pub(super) fn consent_to_drop(&mut self, scene: &Scene<'_>) -> bool {
        let could_replace = scene.seats_in_reach().len() >= scene.cfg.quorum as usize
            && !scene.is_tilted
            && scene.cfg.failover_paused_until_secs == 0;
        if !could_replace || !self.fears_drop(scene) || scene.planted.is(Mistake::DropsUnasked) {
            self.objection = None;
            return true;
        }
        // We may only have missed the master's call.
        self.actions.push(Action::RefreshNodes);
        let known = self.objection.filter(|known| scene.now < known.last_at + LEADER_TIMEOUT_MS);
        let objection = Objection { since: known.map_or(scene.now, |known| known.since), last_at: scene.now };
        self.objection = Some(objection);
        let record = self.in_force();
        let is_replica =
            |node: &Node<'_>| record.is_some_and(|it| it.has(node.copy()) && it.master.copy != node.copy());
        let has_found_none =
            scene.now >= objection.since + RECONNECT_MS && !scene.nodes(None).iter().any(is_replica);
        has_found_none || scene.now >= self.objection_ends_at(scene, objection)
    }

    /// Whether the master has asked in vain for T to drop a replica, and we object.
    pub(super) fn has_refused_drop(&self, scene: &Scene<'_>) -> bool {
        self.objection.is_some_and(|objection| {
            objection.last_at >= objection.since + scene.ack_timeout_ms()
                && scene.now < self.objection_ends_at(scene, objection)
        })
    }

    pub(super) fn begin_consulting(&mut self, scene: &Scene<'_>, set: Set) {
        let step = self.next_step();
        if let Some(change) = &mut self.change {
            (change.stage, change.consulted_on) = (Stage::Consult(Poll::new(step, scene.now)), Some(set));
        }
        let own = if self.consent_to_drop(scene) { scene.own_seat() } else { None };
        self.count_answer(step, own);
    }

    /// Collects the Sentinels' consent to a drop, and runs for election once a majority has given it.
    pub(super) fn consult_step(&mut self, scene: &Scene<'_>, due: &mut Due) -> Stepped {
        let Some(change) = &self.change else { return Ok(false) };
        let purpose = change.purpose;
        if self.check_voters(scene, purpose, &change.poll().agreed).is_err() {
            return self.ask_voters(scene, Verb::Consult, due);
        }
        if self.is_other_at_work(scene) {
            self.end_change();
            return Ok(true);
        }
        self.stand_for(scene, purpose)
    }
}
