//! Planning the next record of this node's shard, from the newest record and the engine's report (rule 4).
//!
//! A node plans only records that name itself as the master. It makes the plan anew with every answer of an election,
//! so the last plan starts from the newest record among the votes. This file decides whether a change is due. The
//! [planner](redoubt_insync::plan) chooses a new master and its set.

use std::collections::BTreeSet;

use redoubt_history::Cause;
use redoubt_insync::record::{Seat, ack_timeout_ms};
use redoubt_insync::round::Quorum;
use redoubt_insync::{CopyId, Set, Settings, State, Summary, Wish};

use super::seats::FEWEST_SEATS;
use super::succession::Vacancy;
use super::{Leader, Purpose, Scene};
use crate::Ms;
use crate::id::NodeId;
use crate::insync::given_up::given_up_text;
use crate::insync::note::{ShardRecord, node_of};
use crate::members::{Key, Node};
use crate::mistakes::Mistake;

/// The way out of most obstacles, for their messages.
pub(super) const WAY_OUT: &str = "`redoubtctl recover`, or CLUSTER FAILOVER ACCEPT-LOSS on the node with the best data, goes on without them";

/// The plan for the next record.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub purpose: Purpose,
    pub set: Set,
    pub settings: Settings,
    /// The nodes that are to have the seats, if the list changes.
    pub seats: Option<BTreeSet<NodeId>>,
    /// The nodes that have to vote, each of them.
    pub required: BTreeSet<NodeId>,
    /// Whether a majority of the present record's seats has to vote.
    pub needs_majority: bool,
    /// The old master has yielded under the present record, so its successor need not wait (rule 9).
    pub follows_yield: bool,
    /// This node is outside of the set, but has all that its members have (rule 4).
    pub is_heir: bool,
}

/// The outcome of planning: a plan, nothing to do, or the reason why a due change cannot be made.
type Planned = Result<Option<Plan>, String>;

impl Plan {
    /// A plan in which this node is the only member.
    pub fn new(purpose: Purpose, me: &Summary, settings: Settings) -> Plan {
        Plan {
            purpose,
            set: [me.copy].into_iter().collect(),
            settings,
            seats: None,
            required: BTreeSet::new(),
            needs_majority: true,
            follows_yield: false,
            is_heir: false,
        }
    }
}

impl Leader {
    /// Plans the change that is due. Members count as present if they have sent a note at or after `since`.
    pub(super) fn plan(&self, scene: &Scene<'_>, since: Ms) -> Planned {
        let (Some(me), Some(kept)) = (scene.summary.filter(|_| !scene.is_loading), scene.own_kept()) else {
            return Ok(None);
        };
        if scene.is_silent {
            // A change of ours would only get in the way of the successor's.
            return Ok(None);
        }
        if self.accepts_loss_until.is_some() {
            return scene.plan_loss(me).map(Some);
        }
        if let Some(record) = kept.in_force().filter(|_| kept.is_given_up) {
            return Err(given_up_text(record));
        }
        if scene.has_set && kept.told > kept.epoch() {
            return Err(format!(
                "the record of epoch {} was in force, but no node in reach has it. Start its voters. If their files are lost: {WAY_OUT}",
                kept.told
            ));
        }
        let Some(base) = kept.in_force() else {
            return match &me.wish {
                _ if me.terms.settings.is_on() => Ok(None),
                Some(wish) => scene.plan_start(me, wish.settings),
                // The master agreed to a first record that nobody wants any more. One that ends the set releases it.
                None if me.state == State::Waiting && me.promised > me.terms.epoch => {
                    scene.plan_start(me, Settings::default())
                }
                None => Ok(None),
            };
        };
        let plan = self.plan_under(scene, me, base, base.is_first && kept.told < base.epoch, since)?;
        if plan.as_ref().is_some_and(|plan| plan.needs_majority) {
            scene.check_majority(base)?;
        }
        Ok(plan)
    }

    fn plan_under(
        &self,
        scene: &Scene<'_>,
        me: &Summary,
        base: &ShardRecord,
        is_unconfirmed: bool,
        since: Ms,
    ) -> Planned {
        let is_named = base.master.copy == me.copy;
        if is_unconfirmed && scene.members[scene.me].is_master() {
            // The record may lack a node's consent. A replica that won a usual election meanwhile has withheld its own.
            // A replica that holds back needs a usual election, which the record would prevent.
            let goes_on = is_named && me.wish.is_some() && scene.replica_that_holds_back().is_none();
            if me.state == State::Off && !goes_on {
                return Ok(Some(Plan::new(Purpose::Withdraw, me, Settings::default())));
            } else if let Some(required) = scene.bound_without_consent(base).filter(|_| is_named) {
                return Ok(Some(Plan { required, ..Plan::new(Purpose::Reappoint, me, base.settings) }));
            } else if is_named {
                // A set does not end during a migration.
                let may_end = !(scene.is_migrating() && me.is_told());
                let wish = me.wish.as_ref().filter(|wish| wish.settings.is_on() || may_end);
                return scene.plan_start(me, wish.map_or(base.settings, |wish| wish.settings));
            }
        }
        let with_present = |purpose| Plan {
            set: scene.present_members(me, base, since),
            ..Plan::new(purpose, me, base.settings)
        };
        if is_named {
            return match self.serves_set(scene.summary) {
                true if base.may_amend(me.terms.epoch) => self.plan_amendment(scene, me, base),
                true => {
                    Ok(Some(Plan { set: base.set(), ..Plan::new(Purpose::Reappoint, me, base.settings) }))
                }
                false => {
                    self.ensure_turn_of_restarted(scene, base)?;
                    self.if_fit(scene, with_present(Purpose::Reappoint))
                }
            };
        }
        if me.awaits_restore && base.master.addr == Some(scene.id()) {
            return Ok(Some(Plan::new(Purpose::Restore, me, base.settings)));
        }
        let Some(Vacancy { cause, has_yielded }) = self.vacancy(scene, base)? else { return Ok(None) };
        let is_manual = matches!(cause, Cause::Forced | Cause::Switchover);
        let mistake = if is_manual { Mistake::FailsOverToSpare } else { Mistake::PromotesOutsider };
        let waited_ms = self.stopwatch.waited_ms(scene.now);
        let is_called = scene.is_called_by_restarted(base);
        if !base.has(me.copy) && !is_called && !scene.planted.is(mistake) {
            if scene.member_in_reach(base).is_some() {
                return Ok(None);
            }
            return scene.plan_recovery(me, base, waited_ms).map(Some);
        }
        if scene.is_leaving {
            return Err("this node is shutting down. SHUTDOWN ABORT lets it take over".into());
        }
        // A master that calls its successor has done the waiting.
        if me.has_rebooted && !is_called && !is_manual {
            self.ensure_turn_of_rebooted(scene, base)?;
        }
        let mut plan = with_present(Purpose::Replace(cause));
        plan.is_heir = is_called && !base.has(me.copy);
        // A node whose disk fails could not claim the slots, and would only keep another member from doing so.
        plan.required.insert(scene.id());
        plan.follows_yield = has_yielded;
        if cause == Cause::Switchover {
            // A master that shuts down or is sick stays out, since replies would wait for it.
            plan.set.0.insert(base.master.copy);
        }
        Ok(Some(plan))
    }

    /// Plans a change while this master serves under `base`, which is therefore on a majority's disks.
    fn plan_amendment(&self, scene: &Scene<'_>, me: &Summary, base: &ShardRecord) -> Planned {
        let same = Plan { set: base.set(), ..Plan::new(Purpose::Amend, me, base.settings) };
        // A set that somebody has asked for becomes automatic only if all nodes can keep it so.
        let has_to_wait = |wish: &&Wish| {
            wish.settings.is_automatic
                && !base.settings.is_automatic
                && scene.members.iter().any(|(_, node)| node.is_foreign)
        };
        match &me.wish {
            Some(wish) if has_to_wait(&wish) && wish.set == same.set => {}
            Some(wish) if has_to_wait(&wish) => return Ok(Some(Plan { set: wish.set.clone(), ..same })),
            Some(wish) if wish.settings.is_on() && self.keeps_successor(scene, &wish.set) => return Ok(None),
            Some(wish) if wish.settings.is_on() => {
                return Ok(Some(Plan { set: wish.set.clone(), settings: wish.settings, ..same }));
            }
            // The members stay in the last record, so that one of them can end the set if this master dies now.
            Some(wish) if !scene.is_migrating() => return Ok(Some(Plan { settings: wish.settings, ..same })),
            // The set ends after the migrations, which must not wait for its replicas for ever.
            Some(wish) if wish.set != same.set => return Ok(Some(Plan { set: wish.set.clone(), ..same })),
            _ => {}
        }
        if base.slots != scene.members[scene.me].slots || scene.contest.is_due(scene.now) {
            return Ok(Some(same));
        }
        if scene.hands_over {
            return Ok(None);
        }
        // An automatic set follows Redis's voters at once. The next one may be forgotten or replaced right away.
        let is_gone = |id| {
            scene
                .members
                .find(&id)
                .map(|key| &scene.members[key])
                .is_none_or(|node| !node.is_up() && !node.is_voter())
        };
        let is_urgent = base.settings.is_automatic && base.seated().any(is_gone);
        let tidy = Plan { purpose: if is_urgent { Purpose::Amend } else { Purpose::Tidy }, ..same };
        let is_found = |copy| scene.node_with(copy).is_some();
        if !base.former_seats.is_empty()
            || base.ack_timeout_ms != ack_timeout_ms(scene.config.node_timeout_ms)
            || base.replicas.iter().any(|holder| holder.addr.is_none() && is_found(holder.copy))
        {
            return Ok(Some(tidy));
        }
        let seats = scene.choose_seats(&base.seats);
        let held: BTreeSet<NodeId> =
            base.seats.iter().filter(|seat| scene.is_held(seat)).filter_map(node_of).collect();
        let is_unchanged = seats == held && held.len() == base.seats.len();
        if seats.is_empty() || is_unchanged {
            return Ok(None);
        }
        // Once a record names the new seats, no change is possible without their majority. So that has to vote first.
        let can_vote = |key: Key| scene.is_in_reach(key) && !scene.is_sick(key);
        let (required, away): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            seats.iter().partition(|id| scene.members.find(id).is_some_and(can_vote));
        match away.first().and_then(|id| scene.members.find(id)) {
            Some(key) if away.len() >= required.len() => Err(format!(
                "the voters cannot change while {} is out of reach or sick. Bring it back, or add a node to the cluster",
                scene.node_name(key)
            )),
            _ => Ok(Some(Plan { required, seats: Some(seats), ..tidy })),
        }
    }
}

impl Scene<'_> {
    /// Plans the record that goes on with this node's data after a power cut, while no member is in reach.
    fn plan_recovery(&self, me: &Summary, base: &ShardRecord, waited_ms: Ms) -> Result<Plan, String> {
        self.check_no_member_loads(base)?;
        let view = self.view(base, 0);
        if !self.config.recover_after_power_cut || !view.is_back_from_power_cut() {
            return Err(self.explain(base, &view.lack_of_members()));
        }
        self.check_majority(base)?;
        let best = view.recovery(waited_ms).map_err(|obstacle| self.explain(base, &obstacle))?.master;
        if best != self.me && !self.planted.is(Mistake::RecoversWithAnyCopy) {
            return Err(format!(
                "the set is back from a power cut, and {} is to go on with the fullest copy. If that lasts, ask it why: CLUSTER INSYNC",
                self.node_name(best)
            ));
        }
        // The files may have lost how a migration ended. Then the slots' owner is a matter for a person.
        let is_replaced = base.master.addr != Some(self.id());
        if self.slots_after_loss(Some(&base.slots), is_replaced) != *base.slots {
            let fullest = self.view_of_all_sites(base, 0).fuller_than(self.me).unwrap_or(self.me);
            return Err(format!(
                "the set is back from a power cut, but slots of this shard were moving. Start the other \
                shards, and run `redoubtctl recover`, or CLUSTER FAILOVER ACCEPT-LOSS on {}, which has the fullest copy",
                self.node_name(fullest)
            ));
        }
        let mut plan = Plan::new(Purpose::Replace(Cause::PowerCut), me, base.settings);
        plan.required.insert(self.id());
        Ok(plan)
    }

    /// The other nodes of the shard, if one of them has won a usual election just before it got the first record, and has
    /// taken no write since. It cannot consent, but now that all have the record, they obey it and hold no more elections.
    fn bound_without_consent(&self, first: &ShardRecord) -> Option<BTreeSet<NodeId>> {
        let nodes = || self.nodes_of(self.shard()).map(|key| &self.members[key]);
        let is_bound = |node: &Node| {
            let peer = self.peers.get(&node.id);
            node.offset <= self.offset && peer.is_some_and(|peer| peer.appointed == first.appointed)
        };
        (nodes().any(Node::is_master) && nodes().all(is_bound)).then(|| nodes().map(|node| node.id).collect())
    }

    /// The other nodes that have said since `since` that they hold a copy of the set, with that copy.
    pub fn members_heard(&self, base: &ShardRecord, since: Ms) -> Vec<(Key, CopyId)> {
        let heard = self.peers.iter().filter(|(_, peer)| peer.at >= since);
        let copies = heard.filter_map(|(id, peer)| Some((self.members.find(id)?, peer.held?.copy)));
        copies.filter(|(key, copy)| base.has(*copy) && self.is_in_reach(*key)).collect()
    }

    pub fn member_in_reach(&self, base: &ShardRecord) -> Option<Key> {
        self.members_heard(base, 0).first().map(|(key, _)| *key)
    }

    /// Checks that no node of the set is still loading its files. Only then does it know whether it is a member.
    fn check_no_member_loads(&self, base: &ShardRecord) -> Result<(), String> {
        let mut view = self.view(base, 0);
        view.nodes.retain(|node| node.listed_copy.is_some());
        view.ensure_loaded().map_err(|obstacle| self.explain(base, &obstacle))
    }

    /// This node, and the replicas of the set that can continue from it. A former master may be unable to follow.
    fn present_members(&self, me: &Summary, base: &ShardRecord, since: Ms) -> Set {
        let mut view = self.view(base, since);
        view.nodes.retain(|node| !node.holding.is_master);
        view.set_under(me.copy, self.data_offset)
    }

    /// The node that has said that it holds `copy`.
    pub(super) fn node_with(&self, copy: CopyId) -> Option<NodeId> {
        let mut peers = self.peers.iter();
        peers.find(|(_, peer)| peer.held.is_some_and(|held| held.copy == copy)).map(|(id, _)| *id)
    }

    /// A replica of this master that keeps its data, because the master was restarted without them.
    fn replica_that_holds_back(&self) -> Option<Key> {
        self.members.replicas_of(self.me).find(|(_, node)| node.standing.master_forgot).map(|(key, _)| key)
    }

    fn plan_start(&self, me: &Summary, settings: Settings) -> Planned {
        if self.members[self.me].is_replica() || self.hands_over {
            return Ok(None);
        }
        if let Some(key) = self.replica_that_holds_back().filter(|_| me.state == State::Off) {
            let name = self.node_name(key);
            return Err(format!(
                "{name} has writes that this master has lost in its restart, and takes over first"
            ));
        }
        let mut required = BTreeSet::new();
        for key in self.nodes_of(self.shard()) {
            let (node, name) = (&self.members[key], self.node_name(key));
            if !node.is_up() || node.reachable().is_none() {
                return Err(format!(
                    "a first record needs every node of the shard, and {name} is out of reach. Start it. If it is gone for good, run `redoubtctl remove`, or remove it with CLUSTER FORGET"
                ));
            } else if !node.insync.speaks && self.planted.is(Mistake::StartsBesideRedis) {
                continue;
            } else if !node.insync.speaks {
                return Err(format!(
                    "{name} cannot take part: it runs Redis, Valkey or an older Redoubt. Upgrade it, or move it to another shard"
                ));
            } else if node.master() != Some(self.me) {
                return Err(format!(
                    "{name} is in this shard, but does not follow this master. If that lasts, give it CLUSTER REPLICATE {}",
                    self.id()
                ));
            } else if me.state == State::Waiting && !me.awaits_restore && node.offset > self.offset.max(1) {
                return Err(format!(
                    "{name} holds more than this master, and should take over. Otherwise: {WAY_OUT}"
                ));
            }
            required.insert(node.id);
        }
        let seats = self.choose_seats(&BTreeSet::new());
        if seats.len() < FEWEST_SEATS {
            return Err(format!(
                "the record needs {FEWEST_SEATS} nodes of Redoubt as voters, and only {} are in reach. Add nodes to the cluster",
                seats.len()
            ));
        }
        // A master that was told a set holds its migrations until the record is known to be written.
        if self.is_migrating() && !me.is_told() {
            return Err(match me.state {
                State::Waiting => {
                    "this master has restarted in a migration, which cannot end while it waits for a first \
                    record. Set target-sync-replicas to 0 until that is over"
                }
                _ => "slots of this shard are moving: wait until that is over",
            }
            .into());
        }
        if self.is_in_doubt {
            return Err(
                "this master has just started or was cut off, and waits to hear whether it was replaced"
                    .into(),
            );
        }
        let required = &required | &seats;
        Ok(Some(Plan {
            seats: Some(seats),
            required,
            needs_majority: false,
            ..Plan::new(Purpose::Start, me, settings)
        }))
    }

    /// Plans the change by which an operator gives up the writes that this node lacks. Without a majority of the seats,
    /// all of them that are left have to vote, and the record gets new ones.
    pub fn plan_loss(&self, me: &Summary) -> Result<Plan, String> {
        let base = self.record();
        base.filter(|base| !base.has(me.copy)).map_or(Ok(()), |base| self.check_no_member_loads(base))?;
        let settings = [me.wish.as_ref().map(|wish| wish.settings), base.map(|base| base.settings)];
        let settings = settings.into_iter().flatten().next().unwrap_or(me.terms.settings);
        let settings = settings.served_from(self.members[self.me].site());
        let plan = Plan::new(Purpose::Replace(Cause::AcceptLoss), me, settings);
        if base.is_some_and(|base| self.check_majority(base).is_ok()) {
            return Ok(plan);
        }
        let seats = self.choose_seats(&BTreeSet::new());
        let mut required = seats.clone();
        for key in base.iter().flat_map(|base| base.seated()).filter_map(|id| self.members.find(&id)) {
            // A replica cannot forget its master, so the command itself says that the master is gone, and so is the other site.
            let is_given_up =
                self.members[self.me].master() == Some(key) || self.is_at_other_site(&self.members[key]);
            if !self.is_in_reach(key) && is_given_up {
                continue;
            } else if !self.is_in_reach(key) {
                let name = self.node_name(key);
                return Err(format!(
                    "no majority of the voters is in reach, and {name} may still be one. Start it. If it is gone for good, run `redoubtctl recover`, or remove it with CLUSTER FORGET"
                ));
            }
            required.insert(self.members[key].id);
        }
        if seats.is_empty() {
            return Err("no node in reach can become a voter".into());
        }
        Ok(Plan { seats: Some(seats), required, needs_majority: false, ..plan })
    }

    /// Checks that enough seats are in reach to change `record`.
    pub fn check_majority(&self, record: &ShardRecord) -> Result<(), String> {
        let in_reach = self.seats_in_reach(record);
        if record.is_majority(&in_reach) || self.usual_quorum(record, &in_reach) == Quorum::Waived {
            return Ok(());
        }
        Err(format!(
            "only {} of the {} voters that keep the record are in reach with their files. Start the others. If they are gone for good: {WAY_OUT}",
            in_reach.len(),
            (&record.seats | &record.former_seats).len()
        ))
    }

    /// A majority, unless a planted mistake lets `seats` pass without one.
    pub(super) fn usual_quorum(&self, record: &ShardRecord, seats: &BTreeSet<Seat>) -> Quorum {
        let agreed = || record.seats.intersection(seats).count();
        let held = || record.seats.iter().filter(|seat| self.is_held(seat)).count();
        let is_mistaken = (self.planted.is(Mistake::NoMajorityOfSeats)
            && 2 * (agreed() + 1) > record.seats.len())
            || (self.planted.is(Mistake::ForgetShrinksMajority) && 2 * agreed() > held());
        if is_mistaken { Quorum::Waived } else { Quorum::Majority }
    }
}
