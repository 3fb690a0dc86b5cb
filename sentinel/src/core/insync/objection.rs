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

use redoubt_insync::record::Holder;
use redoubt_insync::{Set, Wish};

use super::nodes::Node;
use super::record::Located;
use super::stand::{Phase, Stepped};
use crate::core::Core;
use crate::core::link::{LinkKey, Pending};
use crate::core::mistakes::Mistake;
use crate::core::model::Target;
use crate::core::timers::{Due, LEADER_TIMEOUT_MS, Ms};

/// How long we object on behalf of replicas that we do not reach.
const RECONNECT_MS: Ms = 3000;
/// The length of a large PING's argument, which is more than a jumbo frame holds.
const LARGE_PING_BYTES: usize = 10_000;

/// When we first and last objected to a drop from the present record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Objection {
    since: Ms,
    last_at: Ms,
}

impl Core {
    /// Whether a replica of the in-sync set is in reach, healthy, and allowed to take over.
    pub(in crate::core) fn has_healthy_successor(&self, m: usize, now: Ms) -> bool {
        let Some(record) = self.masters[m].insync.in_force() else { return false };
        let is_replica = |node: &Node<'_>| record.replicas.iter().any(|holder| holder.copy == node.copy());
        self.nodes(m, None, now)
            .iter()
            .any(|node| is_replica(node) && node.can_take_over() && node.is_healthy())
    }

    /// Sends a large PING on this link, if it leads to a master that has a replica to drop.
    pub(super) fn ping_large(&mut self, m: usize, key: LinkKey, target: &Target) {
        let (Some(record), Some(link)) = (self.masters[m].insync.in_force(), self.links.get(&key)) else {
            return;
        };
        if record.master.is_at(&link.addr) && !record.replicas.is_empty() {
            self.send_to(m, target, &["PING", &"x".repeat(LARGE_PING_BYTES)], Pending::LargePing);
        }
    }

    /// Whether a drop may leave the set without a node that could serve.
    ///
    /// A replica that is merely silent counts as a successor, since we may only be slow to reconnect to it.
    fn fears_drop(&self, m: usize, now: Ms) -> bool {
        let Some(record) = self.masters[m].insync.in_force() else { return false };
        let nodes = self.nodes(m, None, now);
        let node_of = |holder: &Holder| nodes.iter().find(|node| node.copy() == holder.copy);
        let is_gone = |holder: &Holder| {
            let has_other_copy = nodes.iter().any(|node| holder.is_at(node.addr));
            has_other_copy
                || self
                    .node_links(m)
                    .any(|(_, link)| holder.is_at(&link.addr) && link.refused_since.is_some())
        };
        let mut successors = record
            .replicas
            .iter()
            .filter(|holder| node_of(holder).map_or(!is_gone(holder), Node::can_take_over));
        let carries_large =
            |node: &Node<'_>| self.links.get(&node.key).is_some_and(|link| link.carries_large);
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

    fn objection_ends_at(&self, m: usize, objection: Objection) -> Ms {
        objection.since + self.masters[m].cfg.down_after_ms + LEADER_TIMEOUT_MS + 6 * self.persist.usual_ms
    }

    /// Answers a leader, or ourselves, whether the master may drop a replica.
    pub(super) fn consent_to_drop(&mut self, m: usize, now: Ms) -> bool {
        let could_replace = self.seats_in_reach(m).len() >= self.masters[m].cfg.quorum as usize
            && !(self.tilt.active() || self.is_failover_paused(m));
        if !could_replace || !self.fears_drop(m, now) || self.planted.is(Mistake::DropsUnasked) {
            self.masters[m].insync.objection = None;
            return true;
        }
        // We may only have missed the master's call.
        self.refresh_nodes(m, now);
        let known = self.masters[m].insync.objection.filter(|known| now < known.last_at + LEADER_TIMEOUT_MS);
        let objection = Objection { since: known.map_or(now, |known| known.since), last_at: now };
        self.masters[m].insync.objection = Some(objection);
        let record = self.masters[m].insync.in_force();
        let is_replica =
            |node: &Node<'_>| record.is_some_and(|it| it.has(node.copy()) && it.master.copy != node.copy());
        let has_found_none =
            now >= objection.since + RECONNECT_MS && !self.nodes(m, None, now).iter().any(is_replica);
        has_found_none || now >= self.objection_ends_at(m, objection)
    }

    /// Whether the master has asked in vain for T to drop a replica, and we object.
    pub(super) fn has_refused_drop(&self, m: usize, now: Ms) -> bool {
        self.masters[m].insync.objection.is_some_and(|objection| {
            objection.last_at >= objection.since + self.ack_timeout_ms(m)
                && now < self.objection_ends_at(m, objection)
        })
    }

    pub(super) fn begin_consulting(&mut self, m: usize, set: Set, now: Ms) {
        if let Some(change) = &mut self.masters[m].insync.change {
            change.consulted_on = Some(set);
        }
        let step = self.begin_phase(m, Phase::Consult, now);
        let own = self.consent_to_drop(m, now).then(|| self.seat(m));
        self.count_answer(m, step, own);
    }

    /// Collects the Sentinels' consent to a drop, and runs for election once a majority has given it.
    pub(super) fn consult_step(&mut self, m: usize, now: Ms, due: &mut Due) -> Stepped {
        let Some(change) = &self.masters[m].insync.change else { return Ok(false) };
        let purpose = change.purpose;
        if self.check_voters(m, purpose, &change.step.agreed).is_err() {
            return self.ask_voters(m, "CONSULT", now, due);
        }
        if self.leader_at_work(m, now).is_some_and(|(_, until)| now < until) {
            self.end_change(m);
            return Ok(true);
        }
        self.stand_for(m, purpose, now);
        Ok(true)
    }
}
