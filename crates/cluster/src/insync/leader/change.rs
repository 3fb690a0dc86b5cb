//! A leader's steps from a plan to a record that is in force (rules 2, 3 and 5).
//!
//! A leader may die at any step. The record then differs from what the nodes know, so the next plan finds work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::{Rng, RngExt};
use redoubt_history::Cause;
use redoubt_insync::lead::{DueChange, Outline, STEP_MS, STRAGGLERS_MS, Stepped, next_epoch};
use redoubt_insync::record::{HIGHEST_EPOCH, Holder, Record, Seat, ack_timeout_ms, has_leapt};
use redoubt_wire::slot_set::SlotSet;

use super::plan::Plan;
use super::{Action, Leader, Purpose, Scene};
use crate::id::NodeId;
use crate::insync::Successor;
use crate::insync::note::{ShardRecord, Verb, node_of};
use crate::mistakes::Mistake;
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Vote,
    Ask,
    Write,
    Tell,
}

/// Our attempt to change the record.
#[derive(Debug)]
pub(super) struct Change {
    pub epoch: u64,
    phase: Phase,
    round: Round,
    pub draft: Option<Draft>,
    /// The reason why the next step gives the change up. The actions of the step that has failed still need it.
    failure: Option<String>,
}

/// The requests and answers of one phase.
#[derive(Debug, Default)]
struct Round {
    step: u64,
    since: Ms,
    asked: BTreeSet<NodeId>,
    /// The nodes that have agreed, each with the random part of its seat.
    agreed: BTreeMap<NodeId, u64>,
    is_contested: bool,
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
    pub lossless_since: Option<u64>,
}

impl Round {
    fn seats(&self) -> BTreeSet<Seat> {
        self.agreed.iter().map(|(id, seat)| Seat { run_id: id.to_string(), id: *seat }).collect()
    }
}

impl Leader {
    /// Takes the next step. Returns whether another may follow at once.
    pub fn step(&mut self, scene: &Scene<'_>, rng: &mut impl Rng) -> bool {
        if let Some(Change { epoch, failure: Some(why), .. }) = self.change.take_if(|it| it.failure.is_some())
        {
            let text = format!("Gave up changing the in-sync set in epoch {epoch}: {why}");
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
        if let Some(change) = self.change.as_mut().filter(|change| change.round.step == step) {
            change.round.agreed.extend(seat.map(|seat| (from, seat)));
            change.round.is_contested |= seat.is_none();
        }
    }

    fn change_step(&mut self, scene: &Scene<'_>, rng: &mut impl Rng) -> Stepped {
        let Some(Change { epoch, phase, round, draft, .. }) = &self.change else {
            return Ok(self.await_turn(scene, rng));
        };
        let (epoch, phase, since, draft) = (*epoch, *phase, round.since, draft.clone());
        let is_contested = round.is_contested;
        let (Some(kept), Some(me)) = (scene.own_kept(), scene.summary) else {
            return Err("the node loads".into());
        };
        let has_rival_record = kept.epoch() == epoch && matches!(phase, Phase::Vote | Phase::Ask);
        let is_outrun = kept.promised > epoch || has_rival_record;
        if is_outrun && phase != Phase::Tell {
            return Err("another node stands in a later epoch".into());
        }
        if draft.as_ref().is_some_and(|draft| draft.record.master.copy != me.copy) {
            return Err("this node's data were replaced".into());
        }
        let (promised, told) = (me.promised, me.terms.epoch);
        let went_on = match (phase, draft) {
            (Phase::Ask, Some(draft)) => promised == epoch && self.begin_write(scene, rng, &draft),
            (Phase::Write, Some(draft)) => self.write_step(scene, rng, &draft),
            (Phase::Tell, _) if told < epoch => false,
            (Phase::Tell, _) => {
                (self.change, self.due_change) = (None, None);
                true
            }
            _ => self.vote_step(scene, rng, epoch)?,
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
    fn await_turn(&mut self, scene: &Scene<'_>, rng: &mut impl Rng) -> bool {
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
            return false;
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
            return false;
        }
        let known = scene.own_kept().map_or(0, |kept| kept.promised.max(kept.told));
        let known = known.max(scene.promised_elsewhere).max(scene.summary.map_or(0, |me| me.promised));
        let epoch =
            next_epoch(known, !plan.needs_majority && purpose != Purpose::Start, scene.stands_by(scene.me));
        if epoch > HIGHEST_EPOCH {
            return false;
        }
        self.actions.push(Action::Promise(epoch));
        self.change =
            Some(Change { epoch, phase: Phase::Vote, round: Round::default(), draft: None, failure: None });
        self.begin_phase(scene, rng, Phase::Vote);
        true
    }

    fn begin_phase(&mut self, scene: &Scene<'_>, rng: &mut impl Rng, phase: Phase) {
        let round = Round { step: rng.random(), since: scene.now, ..Round::default() };
        let step = round.step;
        if let Some(change) = &mut self.change {
            (change.phase, change.round) = (phase, round);
        }
        if matches!(phase, Phase::Vote | Phase::Write) {
            // Our own vote or record counts like any other once it is on disk. The seats write meanwhile.
            self.actions.push(Action::Save { step });
        }
    }

    fn vote_step(&mut self, scene: &Scene<'_>, rng: &mut impl Rng, epoch: u64) -> Stepped {
        let since = self.due_since().unwrap_or(0);
        // Our record is by now the newest among the voters, since each vote carried the voter's record.
        let plan = self.plan(scene, since)?.ok_or("it is no longer needed")?;
        let (Some(Change { round, .. }), base) = (&self.change, scene.record()) else {
            return Ok(false);
        };
        let goes_alone = !plan.needs_majority && plan.purpose != Purpose::Start;
        if goes_alone && base.is_some_and(|base| !has_leapt(base.epoch, epoch)) {
            return Err("most voters went out of reach during the election".into());
        }
        let has_majority = base.is_some_and(|base| scene.is_majority(base, &round.seats()));
        let has_required = plan.required.iter().all(|id| round.agreed.contains_key(id));
        let is_elected = has_required && (has_majority || !plan.needs_majority);
        if !is_elected {
            let seated = scene
                .own_kept()
                .and_then(|kept| kept.record.as_ref())
                .into_iter()
                .flat_map(|base| base.seated());
            self.send_requests(scene, Verb::Vote, seated.chain(plan.required).collect());
            return Ok(false);
        }
        let draft = self.draft(scene, epoch, plan, &round.agreed).ok_or("the node loads")?;
        if let Some(change) = &mut self.change {
            change.draft = Some(draft.clone());
        }
        if draft.plan.purpose.is_amendment() {
            return Ok(self.begin_write(scene, rng, &draft));
        }
        self.begin_phase(scene, rng, Phase::Ask);
        self.actions.push(Action::Ask(draft.record.ask(draft.lossless_since)));
        Ok(true)
    }

    fn write_step(&mut self, scene: &Scene<'_>, rng: &mut impl Rng, draft: &Draft) -> bool {
        let (Some(Change { round, .. }), record) = (&self.change, &draft.record) else {
            return false;
        };
        let required = draft.plan.required.iter().copied().filter(|_| record.is_first);
        // A node of the shard is bound by the record only if it knows that it belongs to this shard.
        let is_bound = |id: &NodeId| {
            let is_ours =
                scene.members.find(id).is_some_and(|key| scene.members[key].master() == Some(scene.me));
            !is_ours || scene.peers.get(id).is_some_and(|peer| peer.held.is_some())
        };
        let is_written = scene.is_majority(record, &round.seats())
            && required.clone().all(|id| round.agreed.contains_key(&id) && is_bound(&id));
        if !is_written && !scene.planted.is(Mistake::TellsBeforeWrite) {
            self.send_requests(scene, Verb::Write, record.seated().chain(required).collect());
            return false;
        }
        self.begin_phase(scene, rng, Phase::Tell);
        let is_new = std::mem::replace(&mut self.appointed, record.appointed) != record.appointed;
        self.accepts_loss_until.take_if(|_| draft.plan.purpose == Purpose::Replace(Cause::AcceptLoss));
        self.actions.push(Action::Tell { draft: Box::new(draft.clone()), is_new });
        true
    }

    fn begin_write(&mut self, scene: &Scene<'_>, rng: &mut impl Rng, draft: &Draft) -> bool {
        self.actions.push(Action::Keep(draft.record.clone()));
        self.begin_phase(scene, rng, Phase::Write);
        true
    }

    /// Sends the phase's request to those of `nodes` that have not had it.
    fn send_requests(&mut self, scene: &Scene<'_>, verb: Verb, nodes: BTreeSet<NodeId>) {
        let Some(Change { round, .. }) = &mut self.change else { return };
        for to in nodes.iter().filter_map(|id| scene.members.find(id)) {
            let node = &scene.members[to];
            if to != scene.me
                && node.insync.speaks
                && node.reachable().is_some()
                && round.asked.insert(node.id)
            {
                self.actions.push(Action::Request { to, verb, step: round.step });
            }
        }
    }

    /// Makes the record of our epoch from a plan and the votes for it.
    fn draft(
        &self,
        scene: &Scene<'_>,
        epoch: u64,
        plan: Plan,
        votes: &BTreeMap<NodeId, u64>,
    ) -> Option<Draft> {
        let (me, base) = (scene.summary?, scene.record());
        let continues =
            base.filter(|base| self.serves_set(scene.summary) && base.appointed == self.appointed);
        let keeps_slots = continues.is_some() || matches!(plan.purpose, Purpose::Start | Purpose::Withdraw);
        // Without a majority the base may be an old record, so its word on this node's data does not count either.
        let is_member = plan.needs_majority && base.is_some_and(|base| base.has(me.copy));
        let is_outsider = !keeps_slots && !is_member && !plan.is_heir;
        let slots = match base {
            _ if keeps_slots => scene.members[scene.me].slots.clone(),
            Some(base) if !is_outsider => base.slots.clone(),
            base => {
                let is_replaced =
                    plan.needs_majority && base.is_some_and(|base| base.master.addr != Some(scene.id()));
                Arc::new(scene.slots_after_loss(base.map(|base| &*base.slots), is_replaced))
            }
        };
        let seat_of = |id: &NodeId| match votes.get(id) {
            Some(seat) => Some(Seat { run_id: id.to_string(), id: *seat }),
            None => base?.seats.iter().find(|seat| node_of(seat) == Some(*id)).cloned(),
        };
        let outline = Outline {
            epoch,
            is_amendment: plan.purpose.is_amendment(),
            master: Holder { copy: me.copy, addr: Some(scene.id()) },
            set: &plan.set,
            settings: plan.settings,
            ack_timeout_ms: ack_timeout_ms(scene.config.node_timeout_ms),
            seats: plan.seats.as_ref().map(|nodes| nodes.iter().filter_map(seat_of).collect()),
        };
        let set = outline.record(base.map(|base| &base.set), |copy| scene.node_with(copy))?;
        let set = Record { appointed: continues.map_or(epoch, |base| base.appointed), ..set };
        let record = Arc::new(ShardRecord { set, slots, is_first: plan.purpose == Purpose::Start });
        let lossless_since = match base {
            Some(base) if is_member => scene.view(base, 0).lossless_since(base, scene.me),
            _ => None,
        };
        // A takeover that was interrupted is repeated as a reappointment too.
        let was_told = base.zip(scene.own_kept()).is_some_and(|(base, kept)| kept.told >= base.appointed);
        let (resumes, hush_ms) = (plan.purpose == Purpose::Reappoint && was_told, scene.hush_ms(&plan));
        // In the middle of a switch, the record names the new site already, and the voters are still at the lost one.
        let mut voters = base.iter().flat_map(|base| base.seated()).filter_map(|id| scene.members.find(&id));
        let takes_over = scene.stands_by(scene.me)
            || (!plan.needs_majority && voters.any(|key| scene.is_at_other_site(&scene.members[key])));
        let successor = match is_outsider {
            false => Successor::Member,
            true if takes_over && !scene.planted.is(Mistake::StandbyTrustsRecords) => Successor::Standby,
            true => Successor::Outsider,
        };
        Some(Draft { plan, record, successor, keeps_slots, resumes, hush_ms, lossless_since })
    }
}

impl Scene<'_> {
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
