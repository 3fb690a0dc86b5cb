//! From a plan to an elected leader with a fresh plan (rules 2 and 3).
//!
//! Sentinels take turns by rank. A vote bars the voter only until its leader reports that it has finished, so one change can follow
//! another within milliseconds. Masters that flap need no damping here: a node has to join the set before it can take over again.

use std::collections::BTreeSet;

use rand::{Rng, RngExt};
use redoubt_insync::lead::{DueChange, STEP_MS, STRAGGLERS_MS, Stepped, next_epoch, pause_ms};
use redoubt_insync::record::{HIGHEST_EPOCH, has_leapt};
use redoubt_insync::round::{Phase, Poll, Quorum, Round};
use redoubt_insync::{Ending, Set};

use super::{Action, Leader, Plan, Purpose, Scene, Verb};
use crate::core::Level;
use crate::core::insync::record::Located;
use crate::core::insync::{Record, Seat};
use crate::core::model::{Addr, Cause};
use crate::core::timers::{Due, FRESH_INFO_MS, Ms};

/// How long an operator's failover is retried.
pub(super) const ORDER_MS: Ms = 5000;
/// The time after which an obstacle to a change is logged.
const LASTING_MS: Ms = 1000;

/// The progress of a change. The documentation of the `insync` module lists the steps.
#[derive(Debug)]
pub(super) enum Stage {
    Look(Poll),
    Consult(Poll),
    Round(Box<Round>),
}

/// Our attempt to change the in-sync record.
#[derive(Debug)]
pub(super) struct Change {
    pub purpose: Purpose,
    pub stage: Stage,
    /// The plan that we have proposed as the leader.
    pub plan: Option<Plan>,
    /// The time at which a master that hands over is next asked for its replicas' offsets.
    pub survey_at: Ms,
    /// The set without some replica on which we consult the others. From the election on, a majority has consented to it.
    pub consulted_on: Option<Set>,
    /// The reason why the next step gives the change up. The actions of the step that has failed still need it.
    failure: Option<String>,
}

impl Change {
    pub fn round(&self) -> Option<&Round> {
        if let Stage::Round(round) = &self.stage { Some(round) } else { None }
    }

    pub fn poll(&self) -> &Poll {
        match &self.stage {
            Stage::Look(poll) | Stage::Consult(poll) => poll,
            Stage::Round(round) => round.poll(),
        }
    }

    fn poll_mut(&mut self) -> &mut Poll {
        match &mut self.stage {
            Stage::Look(poll) | Stage::Consult(poll) => poll,
            Stage::Round(round) => round.poll_mut(),
        }
    }

    /// The epoch of our candidacy; 0 before we are a candidate.
    pub fn epoch(&self) -> u64 {
        self.round().map_or(0, Round::epoch)
    }

    pub fn is_elected(&self) -> bool {
        self.round().is_some_and(|round| round.phase() > Phase::Vote)
    }

    pub fn is_failover(&self) -> bool {
        self.round().is_some() && matches!(self.purpose, Purpose::Replace(_))
    }
}

/// Whether an operator has ordered the change, and may go on without a majority of the seats.
pub(super) fn may_lack_majority(purpose: Purpose) -> bool {
    matches!(purpose, Purpose::Replace(Cause::AcceptLoss) | Purpose::End(Ending::Failover))
}

impl Scene<'_> {
    /// Whether the set of `record` ends for an operator's failover, and no majority of its seats is in reach.
    pub(super) fn ends_alone(&self, purpose: Purpose, record: &Record) -> bool {
        purpose == Purpose::End(Ending::Failover) && !record.is_majority(&self.seats_in_reach())
    }
}

impl Leader {
    /// Takes the next step, and notes in `due` when time alone brings another. Returns whether one may follow at once.
    pub fn step(&mut self, scene: &Scene<'_>, due: &mut Due, rng: &mut impl Rng) -> bool {
        if let Some(why) = self.change.as_mut().and_then(|change| change.failure.take()) {
            self.give_up_change(scene, &why, rng);
            return true;
        }
        match (self.change_step(scene, due), &mut self.change) {
            (Err(why), Some(change)) => {
                change.failure = Some(why);
                true
            }
            (stepped, _) => stepped == Ok(true),
        }
    }

    fn failures(&self) -> u32 {
        self.due_change.map_or(0, |waiting| waiting.failures)
    }

    fn change_step(&mut self, scene: &Scene<'_>, due: &mut Due) -> Stepped {
        let Some(change) = &self.change else { return Ok(self.await_turn(scene, due)) };
        if change.round().is_some_and(|round| round.is_outrun(scene.as_voter(&self.record))) {
            return Err("another Sentinel stands in a later epoch".into());
        }
        let until = change.poll().since + (STEP_MS << self.failures().min(3)) + scene.disk_patience_ms;
        let (name, went_on) = match &change.stage {
            Stage::Look(_) => ("Look", self.read_step(scene, due)?),
            Stage::Consult(_) => ("Consult", self.consult_step(scene, due)?),
            Stage::Round(round) => match round.phase() {
                Phase::Vote => ("Vote", self.vote_step(scene, due)?),
                Phase::Read => ("Read", self.read_step(scene, due)?),
                Phase::Yield => ("Yield", self.yield_step(scene, due)?),
                Phase::Ask => ("Ask", self.ask_step(scene)?),
                Phase::Write => ("Write", self.write_step(scene, due)?),
                Phase::Tell => ("Tell", self.tell_step(scene)?),
            },
        };
        if !went_on && due.passed(scene.now, until) {
            return Err(format!("no answer in time (step {name})"));
        }
        Ok(went_on)
    }

    /// The change that is due according to the latest reports, if the reachable Sentinels could make it.
    pub fn purpose_due(&self, scene: &Scene<'_>) -> Result<Option<Purpose>, String> {
        let plan = self.plan(scene, self.record.as_ref(), &scene.nodes(None))?;
        let plan = plan.filter(|_| self.order.is_some() || !self.leaves_out(scene.id.0));
        plan.map(|plan| {
            self.check_voters(scene, plan.purpose, &scene.seats_in_reach()).map(|()| plan.purpose)
        })
        .transpose()
    }

    /// Checks that the Sentinels with these seats could elect a leader for `purpose`.
    pub(super) fn check_voters(
        &self,
        scene: &Scene<'_>,
        purpose: Purpose,
        seats: &BTreeSet<Seat>,
    ) -> Result<(), String> {
        if let Some(record) = self.record_for(purpose)
            && !may_lack_majority(purpose)
        {
            scene.check_majority(record, seats)?;
        }
        self.quorum(scene, purpose, seats).map(drop)
    }

    /// The record whose seats vote on a change for `purpose`, if there is one.
    fn record_for(&self, purpose: Purpose) -> Option<&Record> {
        match purpose {
            Purpose::Reappoint => self.record.as_ref(),
            Purpose::Refound => None,
            _ => self.in_force(),
        }
    }

    /// Checks what Sentinels require of `seats` beside a majority or in its place, and says which of the two it is.
    fn quorum(&self, scene: &Scene<'_>, purpose: Purpose, seats: &BTreeSet<Seat>) -> Result<Quorum, String> {
        let Some(record) = self.record_for(purpose) else {
            if purpose == Purpose::Start {
                scene.check_founders(seats.len())?;
            }
            scene.check_everybody(seats)?;
            return Ok(Quorum::Waived);
        };
        if purpose == Purpose::Replace(Cause::AcceptLoss) && scene.check_majority(record, seats).is_err() {
            scene.check_survivors(record, seats)?;
            return Ok(Quorum::Waived);
        }
        if scene.ends_alone(purpose, record) {
            // As in Redis, an operator's failover needs no other Sentinel. Those in reach vote all the same.
            let has_all = scene.seats_in_reach().is_subset(seats);
            return if has_all {
                Ok(Quorum::Waived)
            } else {
                Err("not all Sentinels in reach have voted".into())
            };
        }
        if purpose == Purpose::Replace(Cause::Down) && seats.len() < scene.cfg.quorum as usize {
            return Err("fewer Sentinels than the quorum are in reach".into());
        }
        Ok(scene.usual_quorum(seats))
    }

    /// Surveys the nodes: before the election to see whether it is still needed, and after it to make the final plan.
    fn read_step(&mut self, scene: &Scene<'_>, due: &mut Due) -> Stepped {
        let Some(number) = self.change.as_ref().map(|change| change.poll().step) else {
            return Ok(false);
        };
        let open =
            scene.watched.iter().filter(|node| scene.answers(node.link) && node.link.surveyed != number);
        let is_open = open.clone().next().is_some();
        self.actions.extend(open.map(|node| Action::Survey { node: node.key, step: number }));
        let Some(change) = &self.change else { return Ok(false) };
        if !change.is_elected() && self.is_other_at_work(scene) {
            self.end_change();
            return Ok(true);
        }
        let base = change.round().map_or(self.record.as_ref(), Round::base);
        let nodes = scene.nodes(Some(number));
        let plan = match self.plan(scene, base, &nodes) {
            Ok(Some(plan)) => plan,
            _ if is_open && self.purpose_due(scene).is_ok_and(|purpose| purpose.is_some()) => {
                return Ok(false);
            }
            other => return Err(other.err().unwrap_or_else(|| "it is no longer needed".into())),
        };
        let has_consent = change.consulted_on.as_ref().is_some_and(|set| set.0.is_subset(&plan.set.0));
        let needs_consent = plan.drops_replica_of(base) && !has_consent;
        if !change.is_elected() {
            if needs_consent {
                self.begin_consulting(scene, plan.set);
                return Ok(true);
            }
            return self.stand_for(scene, plan.purpose);
        }
        if needs_consent {
            return Err("the master wants to drop a replica now, which needs the others' consent".into());
        }
        let has_answered = |copy| nodes.iter().any(|node| node.seen.status.copy == copy);
        let wait_ms = match (plan.purpose, base) {
            // A missing INFO can only cost us a new member's address, so wait briefly at most.
            (Purpose::End(_), _) if nodes.iter().any(|node| node.key == plan.node) => 0,
            (Purpose::Amend | Purpose::Tidy, Some(base)) => {
                if plan.set.0.iter().all(|copy| base.has(*copy) || has_answered(*copy)) {
                    0
                } else {
                    STRAGGLERS_MS
                }
            }
            _ if !is_open => 0,
            (Purpose::Start | Purpose::Replace(Cause::AcceptLoss | Cause::PowerCut), _) => STEP_MS / 2,
            _ if scene.view(base, &nodes).rests_on_disks() => STEP_MS / 2,
            (_, Some(base)) if base.holders().all(|holder| has_answered(holder.copy)) => 0,
            _ => FRESH_INFO_MS,
        };
        if !due.passed(scene.now, change.poll().since + wait_ms) {
            return Ok(false);
        }
        self.lead(scene, plan)
    }

    fn vote_step(&mut self, scene: &Scene<'_>, due: &mut Due) -> Stepped {
        let Some(change) = &self.change else { return Ok(false) };
        let votes = &change.poll().agreed;
        let lacks_leap = self.in_force().is_some_and(|record| {
            self.has_sites() && !record.is_majority(votes) && !has_leapt(record.epoch, change.epoch())
        });
        if !lacks_leap
            && let Ok(quorum) = self.quorum(scene, change.purpose, votes)
            && let Some(Change { stage: Stage::Round(round), .. }) = &mut self.change
            && round.elect(self.record.as_ref(), quorum)
        {
            return self.begin_phase(scene);
        }
        self.ask_voters(scene, Verb::Vote, due)
    }

    /// Begins to look at the nodes if a change is due and our turn has come.
    fn await_turn(&mut self, scene: &Scene<'_>, due: &mut Due) -> bool {
        let now = scene.now;
        if self.order.take_if(|(_, until)| due.passed(now, *until)).is_some() {
            self.warn("-failover-abort-not-elected");
        }
        due.passed(now, self.yields.1);
        let record = self.in_force().filter(|record| record.is_majority(&scene.seats_in_reach()));
        let view = scene.view(record, &scene.nodes(None));
        due.at(self.stopwatch.observe(now, &view, scene.cfg.recover_after_power_cut).unwrap_or(Ms::MAX));
        let purpose = self.purpose_due(scene);
        if let Some(why) = self.blockage.note(purpose.as_ref().err(), now, LASTING_MS) {
            self.actions.push(Action::Event("+insync-blocked", format!(" #{why}")));
        }
        due.at(self.blockage.log_at.unwrap_or(Ms::MAX));
        let is_barred = self.leader_at_work(scene).is_some_and(|(_, until)| !due.passed(now, until));
        let Ok(Some(purpose)) = purpose else {
            self.due_change.take_if(|waiting| waiting.has_lapsed(now));
            return false;
        };
        self.due_change.take_if(|waiting| waiting.purpose != purpose || (is_barred && waiting.failures == 0));
        if is_barred || scene.has_failover || scene.is_switching {
            return false;
        }
        let from = now + if purpose == Purpose::Tidy { scene.leisure_ms } else { 0 };
        let waiting = self.due_change.get_or_insert(DueChange { purpose, since: now, from, failures: 0 });
        let is_ours_alone = self.order.is_some() || scene.leaves;
        if !due.passed(now, waiting.from + if is_ours_alone { 0 } else { scene.turn_delay_ms }) {
            return false;
        }
        let stage = Stage::Look(Poll::new(self.next_step(), now));
        self.change =
            Some(Change { purpose, stage, plan: None, survey_at: 0, consulted_on: None, failure: None });
        true
    }

    /// A new number for a step.
    pub fn next_step(&mut self) -> u64 {
        self.steps += 1;
        self.steps
    }

    pub(super) fn stand_for(&mut self, scene: &Scene<'_>, purpose: Purpose) -> Stepped {
        let of_nodes = scene.watched.iter().filter_map(|node| {
            let promised = node.link.seen.as_ref()?.status.promised;
            (scene.answers(node.link) || !self.is_of_takeover(promised)).then_some(promised)
        });
        // All masters share the current epoch. A record that followed another master's leap would look like an accepted loss.
        let has_leapt_elsewhere = self.in_force().is_some_and(|it| has_leapt(it.epoch, scene.current_epoch));
        let shared = if has_leapt_elsewhere { 0 } else { scene.current_epoch };
        let of_hellos = [shared, scene.highest_named].into_iter();
        let others = of_nodes.chain(of_hellos.filter(|epoch| !self.is_of_takeover(*epoch)));
        let others = others.chain([self.promised_elsewhere]);
        let known = others.filter(|epoch| *epoch < HIGHEST_EPOCH).fold(scene.promised, u64::max);
        // A site that takes over does not wait for the votes of the other, even if that still seems to be in reach.
        let in_reach = scene.seats_in_reach();
        let lacks_majority = |record: &Record| {
            !record.is_majority(&in_reach) || scene.seats_for_takeover(record, &in_reach).is_some()
        };
        let goes_alone = purpose == Purpose::Refound
            || (may_lack_majority(purpose) && self.in_force().is_none_or(lacks_majority));
        let stands_by = self.in_force().is_some_and(|record| record.settings.serving.leaves_out(scene.site));
        let epoch = next_epoch(known, goes_alone, stands_by);
        self.actions.extend([Action::Promise(epoch), Action::Stood]);
        if let Some(change) = &mut self.change {
            let round = Round::new(epoch, scene.as_voter(&self.record).planted);
            (change.stage, change.purpose) = (Stage::Round(Box::new(round)), purpose);
        }
        if let Purpose::Replace(_) = purpose {
            self.warn("+try-failover");
        }
        self.begin_phase(scene)
    }

    /// Sends the step's request to the Sentinels that have not had it. Fails when it is not worth waiting for more answers.
    pub(super) fn ask_voters(&mut self, scene: &Scene<'_>, verb: Verb, due: &mut Due) -> Stepped {
        let timeout = (STRAGGLERS_MS << self.failures().min(6)) + scene.disk_patience_ms;
        let asks_all = self.cause() == Some(Cause::AcceptLoss);
        let voters =
            Vec::from_iter(scene.peers.iter().filter(|peer| asks_all || !self.leaves_out(peer.run_id)));
        let Some(poll) = self.change.as_mut().map(Change::poll_mut) else { return Ok(false) };
        for peer in voters {
            if peer.can_be_asked && poll.asked.insert(peer.run_id.clone()) {
                self.actions.push(Action::Request { peer: peer.run_id.clone(), verb, step: poll.step });
            }
        }
        let is_complete = poll.agreed.len() + poll.refusals > poll.asked.len();
        if is_complete || (poll.refusals > 0 && due.passed(scene.now, poll.since + timeout)) {
            return Err(format!("only {} Sentinels have agreed", poll.agreed.len()));
        }
        Ok(false)
    }

    /// Counts an answer in a step: agreement by the Sentinel with this seat, or a refusal if `seat` is `None`.
    pub fn count_answer(&mut self, step: u64, seat: Option<Seat>) {
        if let Some(change) = &mut self.change {
            change.poll_mut().count(step, seat);
        }
    }

    /// Ends our change of the record, whatever its outcome, and releases the voters.
    pub fn end_change(&mut self) {
        self.actions.extend(self.paused_link().map(Action::Unpause));
        if self.change.take().is_some_and(|change| change.round().is_some()) {
            self.actions.push(Action::ReportToAll);
        }
    }

    fn give_up_change(&mut self, scene: &Scene<'_>, why: &str, rng: &mut impl Rng) {
        let Some(change) = &self.change else { return };
        let (epoch, is_failover, is_elected) = (change.epoch(), change.is_failover(), change.is_elected());
        if epoch > 0 {
            let text =
                format!("Gave up changing the in-sync set of {} in epoch {epoch}: {why}", scene.cfg.name);
            self.actions.push(Action::Log(Level::Notice, text));
        }
        if is_elected && self.cause() == Some(Cause::Stranded) {
            self.actions.push(Action::StaysStranded);
        }
        self.learn_from_failure(scene.now, rng);
        if is_failover {
            self.warn(if is_elected {
                "-failover-abort-slave-timeout"
            } else {
                "-failover-abort-not-elected"
            });
        }
        self.end_change();
        let Some(mut waiting) = self.due_change.take() else { return };
        if epoch > 0 || self.purpose_due(scene) != Ok(None) {
            waiting.fail(scene.now, |limit| rng.random_range(0..limit));
            self.due_change = Some(waiting);
        }
    }

    /// Records which node disobeyed in a failed attempt, and whether the master was paused in vain. Both facts must
    /// outlive small changes between two attempts at a failover.
    fn learn_from_failure(&mut self, now: Ms, rng: &mut impl Rng) {
        let Some(Change { stage: Stage::Round(round), plan: Some(plan), .. }) = &self.change else { return };
        if round.phase() == Phase::Ask {
            self.disobedient.retain(|copy| {
                *copy != plan.copy && self.record.as_ref().is_some_and(|record| record.has(*copy))
            });
            self.disobedient.push(plan.copy);
        }
        if plan.yielder.is_some() {
            let failures = if now < self.yields.1 + ORDER_MS { self.yields.0 + 1 } else { 1 };
            self.yields = (failures, now + pause_ms(failures + 1, |limit| rng.random_range(0..limit)));
        }
    }

    /// SENTINEL FAILOVER for a master with an in-sync set, while no failover is in progress.
    ///
    /// # Errors
    /// Fails with the error reply for the client.
    pub fn order_failover(&mut self, scene: &Scene<'_>, cause: Cause, has_set: bool) -> Result<(), String> {
        let is_in_set = |addr: &Addr| {
            self.in_force().is_some_and(|record| record.holders().any(|holder| holder.is_at(addr)))
        };
        if cause == Cause::Coordinated && scene.successor.is_some_and(|addr| !is_in_set(addr)) {
            return Err("NOGOODSLAVE The replica after TO is not in the in-sync set".into());
        }
        if !has_set && self.purpose_due(scene) == Ok(None) {
            return Err(format!("ERR '{}' has no in-sync set: leave ACCEPT-LOSS out", scene.cfg.name));
        }
        self.check_voters(scene, Purpose::Replace(cause), &scene.seats_in_reach()).map_err(|why| {
            format!("NOQUORUM A master with an in-sync set is not replaced without votes: {why}")
        })?;
        (self.order, self.order_ends_set) = (Some((cause, scene.now + ORDER_MS)), false);
        self.actions.push(Action::RefreshNodes);
        // The INFO of a member that has just joined may not have arrived yet.
        let is_replica =
            |addr| self.in_force().is_some_and(|it| it.replicas.iter().any(|holder| holder.is_at(addr)));
        let up = || scene.watched.iter().filter(|node| !node.is_down);
        let has_member = up().any(|node| node.key == scene.named && node.link.up().is_some())
            && up().any(|node| node.key != scene.named && is_replica(&node.link.addr));
        let why = match self.purpose_due(scene) {
            Ok(purpose) if purpose.is_some() || has_member => {
                self.due_change = None;
                return Ok(());
            }
            Ok(_) => "no other node of the in-sync set can take over from the master".into(),
            Err(why) => why,
        };
        self.order = None;
        Err(format!("NOGOODSLAVE No suitable replica to promote: {why}"))
    }
}
