//! When the master of a record is replaced, and which member of the set asks for votes first.
//!
//! Any member may replace its master at any time without losing a write, so all of this is policy. It does so when a
//! majority of the seats takes the master for *gone*, which a master is in three cases:
//!
//! - It has been silent for the node timeout, its host has stopped answering (`silent_host`), or it has failed (FAIL).
//! - It has been sick for some seconds. Usually it has stepped down by then (`step_down`).
//! - It has given up, because its port is blocked (`port`), because it has restarted without its copy or behind
//!   another member, or because it needs a new record and reaches too few seats.

use redoubt_history::Cause;
use redoubt_insync::State;
use redoubt_insync::lead::STRAGGLERS_MS;
use redoubt_insync::plan::PATIENCE_MS;
use redoubt_insync::record::Holder;

use super::plan::Plan;
use super::{Leader, Purpose, Scene};
use crate::Ms;
use crate::id::NodeId;
use crate::insync::note::{Held, ShardRecord};
use crate::members::{Key, Node};
use crate::mistakes::Mistake;
use crate::state::AFTER_START_MS;

/// The delay of a member's candidacy for each member that would be a better master.
const PER_RANK_MS: Ms = 100;
/// The time for which a sick member leaves the takeover to a healthy one, so that it does not outbid that one's election.
const SICK_WAITS_MS: Ms = 5000;
/// The time after which a sick master counts as gone. It is longer than the master's own handover may take.
pub(super) const SICK_MASTER_MS: Ms = 3000;

/// The reason why a shard needs another master.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vacancy {
    pub cause: Cause,
    /// The master has paused its writes and given up its lease, and this node has all of its stream.
    pub has_yielded: bool,
}

impl Leader {
    /// The reason to replace the master of `base`, if there is one.
    ///
    /// # Errors
    /// Says what keeps this node from replacing a master that is gone.
    pub(super) fn vacancy(&self, scene: &Scene<'_>, base: &ShardRecord) -> Result<Option<Vacancy>, String> {
        let abrupt = |cause| Some(Vacancy { cause, has_yielded: false });
        if base.master.addr == Some(scene.id()) {
            return Ok(abrupt(Cause::Restarted));
        }
        let master = base.master.addr.and_then(|id| scene.peers.get(&id));
        let held = master.filter(|peer| peer.appointed == base.appointed).and_then(|peer| peer.held);
        let is_same_copy = |held: &Held| held.copy == base.master.copy;
        let is_sealed = held.filter(is_same_copy).is_some_and(|held| held.sealed_in == base.epoch);
        match scene.takes_over {
            Some(Cause::Forced) => return Ok(abrupt(Cause::Forced)),
            Some(cause) if is_sealed => return Ok(Some(Vacancy { cause, has_yielded: true })),
            _ => {}
        }
        let node = base.master.addr.and_then(|id| scene.members.find(&id)).map(|key| &scene.members[key]);
        let is_no_better =
            scene.is_sick(scene.me) && node.is_some_and(|node| node.standing.is_sick && node.is_up());
        let is_gone = self.misses_master(scene, scene.shard(), base) && !is_no_better;
        let has_lost_its_copy = held.is_some_and(|held| !is_same_copy(&held) && !held.awaits_restore);
        let has_restarted = has_lost_its_copy || scene.is_called_by_restarted(base);
        if !is_gone && !has_restarted {
            return Ok(None);
        }
        if scene.config.replica_no_failover {
            return Err("cluster-replica-no-failover is set on this node".into());
        }
        if has_restarted {
            return Ok(abrupt(Cause::Restarted));
        }
        if scene.is_failover_paused {
            return Err("cluster-failover-paused-until is set. `redoubtctl resume` ends the pause".into());
        }
        let agreed =
            scene.seats_where(true, |_, peer| peer.misses_master && peer.appointed == base.appointed);
        if !base.is_majority(&agreed) && !node.is_some_and(Node::has_failed) {
            return scene.check_majority(base).map(|()| None);
        }
        Ok(abrupt(node.map_or(Cause::Down, Node::cause_of_failure)))
    }

    /// The member to which this node leaves its place, if it is the master of `base` and has restarted. It stops doing
    /// so after a while, since that member may be unable to take over.
    fn better_member(&self, scene: &Scene<'_>, base: &ShardRecord) -> Option<Key> {
        let has_waited = self.stopwatch.waited_for_successor_ms(scene.now) >= PATIENCE_MS;
        if self.serves_set(scene.summary) || self.drafts().is_some() || has_waited {
            return None;
        }
        let view = scene.view(base, 0);
        view.ensure_disks_checked(self.stopwatch.waited_ms(scene.now)).ok()?;
        let best = view.successors().first()?.key;
        (view.has_restarted_master() && best != scene.me).then_some(best)
    }

    /// Fails while this restarted master of `base` waits for another member, or leaves its place to one.
    pub(super) fn ensure_turn_of_restarted(
        &self,
        scene: &Scene<'_>,
        base: &ShardRecord,
    ) -> Result<(), String> {
        scene.check_majority(base)?;
        if let Some(member) = self.better_member(scene, base) {
            return Err(format!(
                "this master has restarted, and {} is to take over, since it is healthier, holds more, or has proxies' sessions. Otherwise this master goes on after {} s",
                scene.node_name(member),
                PATIENCE_MS / 1000
            ));
        }
        let view = scene.view(base, 0);
        match view.successor(self.stopwatch.waited_ms(scene.now)) {
            Err(obstacle) if view.has_restarted_master() => Err(scene.explain(base, &obstacle)),
            _ => Ok(()),
        }
    }

    /// Fails while this rebooted replica waits for other nodes, or leaves the takeover to one that holds more. That one
    /// may have booted later, and so gets the time for a whole wait of its own.
    pub(super) fn ensure_turn_of_rebooted(
        &self,
        scene: &Scene<'_>,
        base: &ShardRecord,
    ) -> Result<(), String> {
        let view = scene.view(base, 0);
        let checked = view.ensure_disks_checked(self.stopwatch.waited_ms(scene.now));
        checked.map_err(|obstacle| scene.explain(base, &obstacle))?;
        let limit_ms = PATIENCE_MS + scene.config.node_timeout_ms;
        let is_patient =
            view.rests_on_disks() && self.stopwatch.waited_for_successor_ms(scene.now) < limit_ms;
        match view.successors().first() {
            Some(best) if is_patient && best.key != scene.me && best.holding.offset > scene.data_offset => {
                Err(format!(
                    "this node has rebooted, and {} is to take over, since it holds more. Otherwise this node does so after {} s",
                    scene.node_name(best.key),
                    limit_ms / 1000
                ))
            }
            _ => Ok(()),
        }
    }

    pub fn misses_master(&self, scene: &Scene<'_>, shard: NodeId, record: &ShardRecord) -> bool {
        self.master_is_gone_at(scene, shard, record) <= scene.now
    }

    /// The time from which we take the master of a record for gone. Unlike a suspicion (PFAIL), that counts from its
    /// last message, so a host that dies silently costs no more time than a process that is killed.
    pub fn master_is_gone_at(&self, scene: &Scene<'_>, shard: NodeId, record: &ShardRecord) -> Ms {
        let Some(key) = record.master.addr.and_then(|id| scene.members.find(&id)) else { return 0 };
        let (node, timeout) = (&scene.members[key], scene.config.node_timeout_ms);
        // A node's id stands for its shard until it has named that.
        let has_left = node.shard != shard && node.shard != node.id;
        let has_given_up = scene.kept.get(&shard).is_some_and(|kept| kept.given_up == Some(record.epoch));
        let is_host_silent = node.host.is_silent() && record.settings.replies_wait();
        if has_left || !node.is_up() || has_given_up || is_host_silent {
            return 0;
        }
        if key == scene.me {
            return if self.gives_up(scene, record) { 0 } else { Ms::MAX };
        }
        let silent_at = (node.heard_at + timeout).max(node.asked_at.unwrap_or(scene.now) + timeout / 2);
        if node.standing.is_sick && !scene.planted.is(Mistake::SickMasterStays) {
            // If we have just recovered, the master may be about to do so too.
            let since = node.sickness_changed_at.max(scene.members[scene.me].sickness_changed_at);
            return silent_at.min(since + SICK_MASTER_MS);
        }
        silent_at
    }

    /// Whether this master cannot serve, and could not change that by a record of its own.
    fn gives_up(&self, scene: &Scene<'_>, record: &ShardRecord) -> bool {
        let needs_record = scene.summary.is_some_and(|me| match me.state {
            State::Stalled => true,
            // Right after its start, a node has no connections yet.
            State::Waiting if !me.awaits_restore => {
                scene.now >= scene.started_at + scene.config.node_timeout_ms
            }
            _ => false,
        });
        // A node that was elected, if only by sick seats, is about to have its record.
        let is_stranded = needs_record
            && self.drafts().is_none()
            && !scene.has_majority_of(record, |key| !scene.is_sick(key));
        let has_lost_its_copy = !scene.is_loading
            && scene.summary.is_some_and(|me| me.copy != record.master.copy && !me.awaits_restore);
        self.is_port_blocked()
            || has_lost_its_copy
            || self.better_member(scene, record).is_some()
            || (is_stranded && !scene.planted.is(Mistake::StrandedMasterStays))
    }
}

impl Scene<'_> {
    /// Whether the master of `base` has restarted, and asks to be replaced because this node is the better one.
    pub(super) fn is_called_by_restarted(&self, base: &ShardRecord) -> bool {
        if self.own_kept().is_none_or(|kept| kept.given_up != Some(base.epoch)) {
            return false;
        }
        let view = self.view(base, 0);
        view.has_restarted_master() && view.successors().first().is_some_and(|best| best.key == self.me)
    }

    /// Whether a replica of the set could replace its master, unless it is merely out of our reach.
    pub(super) fn may_take_over_by_itself(&self, holder: &Holder<NodeId>) -> bool {
        let Some(id) = holder.addr.or_else(|| self.node_with(holder.copy)) else { return false };
        let held = self.peers.get(&id).and_then(|peer| peer.held);
        let is_fit = |node: &Node| !node.has_refused && !node.standing.is_sick && !node.no_failover;
        held.is_none_or(|held| held.copy == holder.copy)
            && self.members.find(&id).is_some_and(|key| is_fit(&self.members[key]))
    }

    /// How long a member waits before it asks for votes: for the other members' answers, and for the better ones.
    pub(super) fn successor_delay(&self, plan: &Plan, since: Ms) -> Ms {
        let Some(base) = self.record() else { return 0 };
        let mut others = self.members_heard(base, since);
        others.retain(|(_, copy)| *copy != base.master.copy);
        let expected = base.replicas.len().saturating_sub(usize::from(plan.purpose != Purpose::Reappoint));
        let for_answers = if others.len() < expected { STRAGGLERS_MS } else { 0 };
        let for_answers = for_answers.max(self.delay_for_warnings(base));
        let is_chosen = match plan.purpose {
            Purpose::Replace(cause) => {
                plan.follows_yield || matches!(cause, Cause::Forced | Cause::AcceptLoss | Cause::PowerCut)
            }
            _ => true,
        };
        if is_chosen {
            return for_answers;
        }
        let has_healthy_rival = || base.replicas.iter().any(|holder| self.may_take_over_by_itself(holder));
        if self.is_sick(self.me) && has_healthy_rival() && !self.planted.is(Mistake::ElectsSick) {
            return SICK_WAITS_MS;
        }
        let view = self.view(base, since);
        let rivals = view.successors().into_iter().filter(|node| node.holding.copy != base.master.copy);
        let rank = rivals.take_while(|node| node.key != self.me).count();
        rank as Ms * PER_RANK_MS + for_answers
    }

    /// How long a node that has just started lets the seats answer before it asks for votes. One that it has not heard
    /// may have given it up.
    fn delay_for_warnings(&self, base: &ShardRecord) -> Ms {
        if self.now >= self.started_at + AFTER_START_MS {
            return 0;
        }
        let unheard = base.seated().filter(|id| *id != self.id() && !self.peers.contains_key(id));
        let is_connected = |key: Key| self.members[key].link.is_some_and(|link| link.up);
        let delay = |key| if is_connected(key) { base.ack_timeout_ms } else { STRAGGLERS_MS };
        unheard.filter_map(|id| self.members.find(&id)).map(delay).max().unwrap_or(0)
    }
}
