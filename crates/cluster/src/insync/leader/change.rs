//! A node runs a [`Round`] on its shard's record: when it stands, whom it asks, how long it waits, and what it proposes.

use std::collections::BTreeSet;
use std::sync::Arc;

use rand::{Rng, RngExt};
use redoubt_history::Cause;
use redoubt_insync::lead::{DueChange, Outline, STEP_MS, STRAGGLERS_MS, Stepped, next_epoch};
use redoubt_insync::record::{HIGHEST_EPOCH, Holder, Record, Seat, ack_timeout_ms, has_leapt};
use redoubt_insync::round::{Entry, Phase, Proposal, Quorum, Round, Task};
use redoubt_wire::slot_set::SlotSet;

use super::plan::Plan;
use super::{Action, Leader, Purpose, Scene};
use crate::id::NodeId;
use crate::insync::Successor;
use crate::insync::note::{ShardRecord, Verb, node_of};
use crate::mistakes::{Mistake, planted_in_round};
use crate::{Level, Ms};

/// The time for which a step that took too long doubles the limit of the next ones. Slow disks stay slow when the reason
/// for a change comes and goes.
const SLOW_MS: Ms = 30_000;
/// The delay of a change that no client waits for, so that one record serves several.
const TIDY_DELAY_MS: Ms = 200;
/// The interval at which a plan that met an obstacle is made again, since most obstacles end without an event.
const OBSTACLE_MS: Ms = 250;
/// The time after which an obstacle to a change is logged. A master that has just started meets one for two seconds.
const LASTING_MS: Ms = 3000;

/// Our attempt to change the record.
#[derive(Debug)]
pub(super) struct Change {
    pub round: Round<NodeId>,
    pub draft: Option<Draft>,
    /// The reason why the next step gives the change up. The actions of the step that has failed still need it.
    failure: Option<String>,
}

/// The change that an elected leader has decided on.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    pub plan: Plan,
    pub record: Arc<ShardRecord>,
    /// The standing of this node's data under the record before.
    pub successor: Successor,
    /// The shard's slots are those that this master has now, not those of the record before.
    pub keeps_slots: bool,
    /// This node was told the record before as its master, and has only restarted since.
    pub resumes: bool,
    pub hush_ms: Ms,
}

impl Leader {
    /// Takes the next step. Returns whether another may follow at once.
    pub fn step(&mut self, scene: &Scene<'_>, rng: &mut impl Rng) -> bool {
        if let Some(Change { round, failure: Some(why), .. }) = self.change.take_if(|it| it.failure.is_some())
        {
            let text = format!("Gave up changing the in-sync set in epoch {}: {why}", round.epoch());
            self.actions.push(Action::Log(Level::Notice, text));
            self.due_change
                .iter_mut()
                .for_each(|due| due.fail(scene.now, |limit| rng.random_range(0..limit)));
            return true;
        }
        match (self.change_step(scene, rng), &mut self.change) {
            (Err(why), Some(change)) => {
                change.failure = Some(why);
                true
            }
            (stepped, _) => stepped == Ok(true),
        }
    }

    /// Counts an answer in a step: agreement by the node with this random part of its seat, or a refusal if that is `None`.
    pub fn count_answer(&mut self, step: u64, from: NodeId, seat: Option<u64>) {
        if let Some(change) = &mut self.change {
            change.round.poll_mut().count(step, seat.map(|id| Seat { run_id: from.to_string(), id }));
        }
    }

    fn change_step(&mut self, scene: &Scene<'_>, rng: &mut impl Rng) -> Stepped {
        let Some(Change { round, draft, .. }) = &mut self.change else { return self.await_turn(scene, rng) };
        let (phase, since, is_contested) = (round.phase(), round.poll().since, round.poll().refusals > 0);
        let (Some(kept), Some(me)) = (scene.own_kept(), scene.summary) else {
            return Err("the node loads".into());
        };
        let has_rival_record = kept.epoch() == round.epoch() && phase < Phase::Write;
        if round.is_outrun(kept.as_voter(scene.planted)) || has_rival_record {
            return Err("another node stands in a later epoch".into());
        }
        if draft.as_ref().is_some_and(|draft| draft.record.master.copy != me.copy) {
            return Err("this node's data were replaced".into());
        }
        let went_on = match phase {
            Phase::Vote | Phase::Read => self.vote_step(scene, rng)?,
            Phase::Yield | Phase::Ask => round.heed(me.copy, me.promised) && self.begin_phase(scene, rng)?,
            Phase::Write => self.write_step(scene, rng)?,
            Phase::Tell if me.terms.epoch < round.epoch() => false,
            Phase::Tell => {
                (self.change, self.due_change) = (None, None);
                true
            }
        };
        let failures = self.due_change.map_or(0, |due| due.failures);
        let (slow_steps, until) = self.slow_steps;
        let slow_steps = if scene.now < until { slow_steps } else { 0 };
        let timeout = if is_contested { STRAGGLERS_MS << failures.min(7) } else { STEP_MS << slow_steps };
        if went_on {
            return Ok(true);
        }
        if scene.now < since + timeout {
            self.wake_at(since + timeout);
            return Ok(false);
        }
        if !is_contested {
            self.slow_steps = ((slow_steps + 1).min(3), scene.now + SLOW_MS);
        }
        Err(format!("no answer in time (step {phase:?})"))
    }

    /// Begins an election if a change is due and our turn has come.
    fn await_turn(&mut self, scene: &Scene<'_>, rng: &mut impl Rng) -> Stepped {
        let now = scene.now;
        let planned = self.plan(scene, now);
        if let Some(why) = self.blockage.note(planned.as_ref().err(), now, LASTING_MS) {
            let verb = if scene.has_set { "change" } else { "start" };
            self.actions.push(Action::Log(Level::Warning, format!("The in-sync set cannot {verb}: {why}")));
        }
        let again_at = if planned.is_err() { now + OBSTACLE_MS } else { scene.contest.due_at() };
        self.wake_at(again_at);
        let Ok(Some(plan @ Plan { purpose, .. })) = planned else {
            self.due_change.take_if(|due| due.has_lapsed(now));
            return Ok(false);
        };
        let is_urgent = |purpose| purpose != Purpose::Tidy;
        self.due_change.take_if(|due| is_urgent(due.purpose) != is_urgent(purpose));
        let is_new = self.due_change.is_none();
        let from = now + if is_urgent(purpose) { 0 } else { TIDY_DELAY_MS };
        let due = self.due_change.get_or_insert(DueChange { purpose, since: now, from, failures: 0 });
        let (since, mut from) = (due.since, due.from);
        if matches!(purpose, Purpose::Replace(_) | Purpose::Reappoint) && !self.serves_set(scene.summary) {
            if is_new {
                self.actions.push(Action::Spread);
            }
            from = from.max(since + scene.successor_delay(&plan, since));
        }
        if now < from {
            self.wake_at(from);
            return Ok(false);
        }
        let known = scene.own_kept().map_or(0, |kept| kept.promised.max(kept.told));
        let known = known.max(scene.promised_elsewhere).max(scene.summary.map_or(0, |me| me.promised));
        let epoch =
            next_epoch(known, !plan.needs_majority && purpose != Purpose::Start, scene.stands_by(scene.me));
        if epoch > HIGHEST_EPOCH {
            return Ok(false);
        }
        self.actions.push(Action::Promise(epoch));
        let round = Round::new(epoch, planted_in_round(scene.planted));
        self.change = Some(Change { round, draft: None, failure: None });
        self.begin_phase(scene, rng)
    }

    /// Carries out the task with which the round's present phase begins.
    fn begin_phase(&mut self, scene: &Scene<'_>, rng: &mut impl Rng) -> Stepped {
        let (Some(Change { round, draft, .. }), Some(kept)) = (&mut self.change, scene.own_kept()) else {
            return Ok(false);
        };
        let step = rng.random();
        match (round.begin_step(step, scene.now, kept.as_voter(scene.planted))?, draft) {
            (Task::Write(_), Some(draft)) => {
                self.actions.extend([Action::Keep(draft.record.clone()), Action::Save { step }])
            }
            (Task::Order(order), Some(draft)) if round.phase() == Phase::Tell => {
                let is_new = self.appointed != draft.record.appointed;
                self.appointed = draft.record.appointed;
                if draft.plan.purpose == Purpose::Replace(Cause::AcceptLoss) {
                    self.accepts_loss_until = None;
                }
                self.actions.push(Action::Tell { draft: Box::new(draft.clone()), order, is_new });
            }
            (Task::Order(order), _) => self.actions.push(Action::Ask(order)),
            _ => self.actions.push(Action::Save { step }),
        }
        Ok(true)
    }

    /// Counts the votes. The plan is made anew with each of them, so an elected node proposes at once.
    fn vote_step(&mut self, scene: &Scene<'_>, rng: &mut impl Rng) -> Stepped {
        let plan = self.plan(scene, self.due_since().unwrap_or(0))?.ok_or("it is no longer needed")?;
        let serves_as = self.serves_set(scene.summary).then_some(self.appointed);
        let (Some(Change { round, draft, .. }), base) = (&mut self.change, scene.record()) else {
            return Ok(false);
        };
        let goes_alone = !plan.needs_majority && plan.purpose != Purpose::Start;
        if goes_alone && base.is_some_and(|base| !has_leapt(base.epoch, round.epoch())) {
            return Err("most voters went out of reach during the election".into());
        }
        let votes = &round.poll().agreed;
        let quorum = match base {
            _ if !plan.needs_majority => Quorum::Waived,
            Some(base) => scene.usual_quorum(base, votes),
            None => Quorum::Majority,
        };
        let has_required = plan.required.iter().all(|id| seat_of(*id, votes).is_some());
        if !has_required || !round.elect(base.map(|base| &base.set), quorum) {
            let newest = scene.own_kept().and_then(|kept| kept.record.as_ref());
            let seated = newest.into_iter().flat_map(|record| record.seated());
            self.send_requests(scene, Verb::Vote, seated.chain(plan.required).collect());
            return Ok(false);
        }
        let (decided, proposal) = scene.draft(round, plan, serves_as).ok_or("the node loads")?;
        *draft = Some(decided);
        round.propose(proposal);
        self.begin_phase(scene, rng)
    }

    fn write_step(&mut self, scene: &Scene<'_>, rng: &mut impl Rng) -> Stepped {
        let Some(Change { round, draft: Some(Draft { plan, record, .. }), .. }) = &mut self.change else {
            return Ok(false);
        };
        let required = if record.is_first { plan.required.clone() } else { BTreeSet::new() };
        // A node of the shard is bound by the record only if it knows that it belongs to this shard.
        let is_bound = |id: &NodeId| {
            let is_ours =
                scene.members.find(id).is_some_and(|key| scene.members[key].master() == Some(scene.me));
            !is_ours || scene.peers.get(id).is_some_and(|peer| peer.held.is_some())
        };
        let agreed = &round.poll().agreed;
        let has_required = required.iter().all(|id| seat_of(*id, agreed).is_some() && is_bound(id));
        if has_required && round.tally_writes(scene.usual_quorum(record, agreed)) {
            return self.begin_phase(scene, rng);
        }
        let nodes = record.seated().chain(required).collect();
        self.send_requests(scene, Verb::Write, nodes);
        Ok(false)
    }

    /// Sends the phase's request to those of `nodes` that have not had it.
    fn send_requests(&mut self, scene: &Scene<'_>, verb: Verb, nodes: BTreeSet<NodeId>) {
        let Some(Change { round, .. }) = &mut self.change else { return };
        for to in nodes.iter().filter_map(|id| scene.members.find(id)) {
            let node = &scene.members[to];
            if to != scene.me
                && node.insync.speaks
                && node.reachable().is_some()
                && round.poll_mut().asked.insert(node.id.to_string())
            {
                self.actions.push(Action::Request { to, verb, step: round.poll().step });
            }
        }
    }
}

/// The seat of a node among `seats`.
fn seat_of(id: NodeId, seats: &BTreeSet<Seat>) -> Option<&Seat> {
    seats.iter().find(|seat| node_of(seat) == Some(id))
}

impl Scene<'_> {
    /// Makes the record of a round that is won. If this node serves a set, it `serves_as` the master appointed in that epoch.
    fn draft(
        &self,
        round: &Round<NodeId>,
        plan: Plan,
        serves_as: Option<u64>,
    ) -> Option<(Draft, Proposal<NodeId>)> {
        let (me, base, epoch) = (self.summary?, self.record(), round.epoch());
        let continues = base.filter(|base| serves_as == Some(base.appointed));
        let keeps_slots = continues.is_some() || matches!(plan.purpose, Purpose::Start | Purpose::Withdraw);
        // Without a majority the base may be an old record, so its word on this node's data does not count either.
        let is_member = plan.needs_majority && base.is_some_and(|base| base.has(me.copy));
        let is_outsider = !keeps_slots && !is_member && !plan.is_heir;
        let slots = match base {
            _ if keeps_slots => self.members[self.me].slots.clone(),
            Some(base) if !is_outsider => base.slots.clone(),
            base => {
                let is_replaced =
                    plan.needs_majority && base.is_some_and(|base| base.master.addr != Some(self.id()));
                Arc::new(self.slots_after_loss(base.map(|base| &*base.slots), is_replaced))
            }
        };
        let seat = |id: &NodeId| seat_of(*id, round.voters()).or_else(|| seat_of(*id, &base?.seats)).cloned();
        let outline = Outline {
            epoch,
            is_amendment: plan.purpose.is_amendment(),
            master: Holder { copy: me.copy, addr: Some(self.id()) },
            set: &plan.set,
            settings: plan.settings,
            ack_timeout_ms: ack_timeout_ms(self.config.node_timeout_ms),
            seats: plan.seats.as_ref().map(|nodes| nodes.iter().filter_map(seat).collect()),
        };
        let set = outline.record(base.map(|base| &base.set), |copy| self.node_with(copy))?;
        let set = Record { appointed: continues.map_or(epoch, |base| base.appointed), ..set };
        let record = Arc::new(ShardRecord { set, slots, is_first: plan.purpose == Purpose::Start });
        let lossless_since = match base {
            Some(base) if is_member => self.view(base, 0).lossless_since(base, self.me),
            _ => None,
        };
        // A takeover that was interrupted is repeated as a reappointment too.
        let was_told = base.zip(self.own_kept()).is_some_and(|(base, kept)| kept.told >= base.appointed);
        let (resumes, hush_ms) = (plan.purpose == Purpose::Reappoint && was_told, self.hush_ms(&plan));
        // In the middle of a switch, the record names the new site already, and the voters are still at the lost one.
        let mut voters = base.iter().flat_map(|base| base.seated()).filter_map(|id| self.members.find(&id));
        let takes_over = self.stands_by(self.me)
            || (!plan.needs_majority && voters.any(|key| self.is_at_other_site(&self.members[key])));
        let successor = match is_outsider {
            false => Successor::Member,
            true if takes_over && !self.planted.is(Mistake::StandbyTrustsRecords) => Successor::Standby,
            true => Successor::Outsider,
        };
        // A master that hands over has yielded before the election.
        let entry = if plan.purpose.is_amendment() { Entry::Amendment } else { Entry::Appointment };
        let proposal = Proposal { record: record.set.clone(), entry, hush_ms, lossless_since };
        Some((Draft { plan, record, successor, keeps_slots, resumes, hush_ms }, proposal))
    }

    /// The slots of a shard that goes on with data from outside its set. Those cannot settle a migration, so the bus
    /// decides wherever it names an owner, and a loss in one shard takes no slot from another.
    ///
    /// A master grants no claims on its own slots. So its table still lists those for which it was outbid, and if it
    /// `is_replaced`, those that its successors gave away.
    pub(super) fn slots_after_loss(&self, recorded: Option<&SlotSet>, is_replaced: bool) -> SlotSet {
        let mut slots = recorded
            .map(|slots| slots.without(&self.table.foreign(self.members, self.shard(), slots)))
            .unwrap_or_default();
        for key in self.nodes_of(self.shard()).chain((!is_replaced).then_some(self.me)) {
            slots.extend(&self.members[key].slots.without(&self.table.unclaimed));
        }
        self.contest.outbid.iter().fold(slots, |slots, outbid| slots.without(outbid))
    }
}
