//! An elected leader carries its plan out: yield, ask, write, tell (rule 5).
//!
//! Each order goes out once, with a survey behind it that shows what came of it. If anything is amiss the leader gives up, and the
//! next election starts from what is there.

use redoubt_insync::lead::{Outline, Stepped};
use redoubt_insync::record::Holder;
use redoubt_insync::round::{Entry, Proposal, Quorum, Round, Task};
use redoubt_insync::{LONGEST_ACK_TIMEOUT_MS, Order, Step};

use super::scene::Node;
use super::stand::{Change, Stage, may_lack_majority};
use super::{Action, Leader, Plan, Purpose, Scene, Verb};
use crate::core::Level;
use crate::core::coordinated::catch_up_ms;
use crate::core::insync::record::Located;
use crate::core::insync::{Record, Seen};
use crate::core::link::{LinkKey, Pending};
use crate::core::mistakes::Mistake;
use crate::core::model::Cause;
use crate::core::timers::{Due, Ms};

impl Leader {
    /// Creates the in-sync record of our epoch, and takes the first step towards putting it into effect.
    pub(super) fn lead(&mut self, scene: &Scene<'_>, plan: Plan) -> Stepped {
        let Some(round) = self.change.as_ref().and_then(Change::round) else { return Ok(false) };
        let (purpose, base) = (plan.purpose, round.base().filter(|base| base.settings.is_on()));
        // An accepted loss may start from an outdated record.
        let newest = if may_lack_majority(purpose) || purpose == Purpose::Refound { None } else { base };
        // The purpose may be another than that for which the votes were enough.
        if let Some(base) = newest {
            scene.check_majority(base, round.voters())?;
        } else if matches!(purpose, Purpose::Start | Purpose::Refound) {
            scene.check_founders(round.voters().len())?;
            scene.check_everybody(round.voters())?;
        }
        let nodes = scene.nodes(Some(round.poll().step));
        let record = scene.next_record(round, &plan, &nodes).ok_or("the master is gone")?;
        debug_assert!(plan.set.contains(plan.copy), "a master is a member of its set (rule 4)");
        debug_assert_eq!(
            Record::parse(&record.to_string()).as_ref(),
            Some(&record),
            "the others accept the record"
        );
        let hush_ms = self.hush_ms(scene, base, &plan, &nodes);
        let lossless_since =
            newest.and_then(|base| scene.view(newest, &nodes).lossless_since(base, plan.node));
        if let Purpose::Replace(_) = purpose {
            self.actions.push(Action::Elected(plan.node));
        }
        let (name, addr) = (&scene.cfg.name, record.master.name());
        let warning = match purpose {
            Purpose::Restore => Some(format!(
                "A backup was restored on {addr}: the in-sync set of {name} begins anew with it"
            )),
            Purpose::Replace(Cause::PowerCut) => Some(format!(
                "All nodes of the in-sync set of {name} have restarted with data loss, as in a power cut. {addr} has the most data and goes on (recover-after-power-cut). Writes that no disk had synced are lost."
            )),
            Purpose::Refound => Some(format!(
                "The Sentinels of {name} have lost their record of the in-sync set. They make a new one from what the nodes know, and {addr} goes on"
            )),
            _ => None,
        };
        self.actions.extend(warning.map(|text| Action::Log(Level::Warning, text)));
        let entry = match plan.yielder {
            _ if purpose.is_amendment() => Entry::Amendment,
            Some(_) => Entry::Handover,
            None => Entry::Appointment,
        };
        if let Some(change) = &mut self.change
            && let Stage::Round(round) = &mut change.stage
        {
            round.propose(Proposal { record, entry, hush_ms, lossless_since });
            (change.purpose, change.plan) = (purpose, Some(plan));
        }
        self.begin_phase(scene)
    }

    /// How long another master may still answer reads on the strength of old acknowledgements (rule 9).
    ///
    /// The wait is spared only if the process at the old master's address says itself that it serves no set. That is the
    /// old master, or it has taken the old master's port. A refused connection proves nothing: a firewall can send it.
    fn hush_ms(&self, scene: &Scene<'_>, base: Option<&Record>, plan: &Plan, nodes: &[Node<'_>]) -> Ms {
        if plan.purpose == Purpose::Start || plan.yielder.is_some() {
            return 0;
        }
        let Some(base) = base else { return 2 * LONGEST_ACK_TIMEOUT_MS };
        let hush_ms = 2 * base.ack_timeout_ms;
        let refuses = scene.planted.is(Mistake::TrustsRefusals) && scene.is_refused_by(&base.master);
        // A master that was asked and has not been told yet may still begin to serve.
        let may_serve = |seen: &Seen| {
            seen.serves_set() || seen.status.promised == base.appointed && seen.status.epoch < base.appointed
        };
        let has_ended =
            refuses || nodes.iter().any(|node| base.master.is_at(node.addr) && !may_serve(node.seen));
        // A master that exited early may not have waited until its predecessor could no longer answer reads.
        let was_only_one = self
            .master_seen
            .is_some_and(|(appointed, since)| appointed == base.appointed && scene.now >= since + hush_ms);
        if has_ended && was_only_one { 0 } else { hush_ms }
    }

    /// Carries out the task with which the round's present phase begins.
    pub(super) fn begin_phase(&mut self, scene: &Scene<'_>) -> Stepped {
        let step = self.next_step();
        let Some(Change { stage: Stage::Round(round), plan, .. }) = &mut self.change else {
            return Ok(false);
        };
        match (round.begin_step(step, scene.now, scene.as_voter(&self.record))?, plan) {
            (Task::Vote, _) => self.actions.push(Action::Save { step }),
            (Task::Order(order), Some(plan)) => self.actions.extend(scene.deliver(order, plan, step)?),
            (Task::Write(record), Some(Plan { purpose, .. })) => {
                if let Purpose::Replace(cause) = *purpose {
                    (self.order, self.led) = (None, Some((record.config_epoch, cause)));
                }
                if let Purpose::End(why) = *purpose {
                    self.actions.push(Action::Ended(why));
                }
                self.actions.push(Action::Save { step });
                self.keep_record(record);
                self.ask_voters(scene, Verb::Write, &mut Due::never())?;
            }
            // The next step surveys the nodes.
            _ => {}
        }
        Ok(true)
    }

    /// Waits until the master has yielded, and its replicas have all that it has.
    pub(super) fn yield_step(&mut self, scene: &Scene<'_>, due: &mut Due) -> Stepped {
        let limit_ms = catch_up_ms(self.cause(), scene.cfg.down_after_ms);
        let Some(Change { stage: Stage::Round(round), plan: Some(plan), survey_at, .. }) = &mut self.change
        else {
            return Ok(false);
        };
        let (Some(node), since) = (plan.yielder, round.poll().since) else { return Ok(false) };
        if due.passed(scene.now, since + limit_ms + 1) {
            return Err("the replicas did not catch up while writes were paused".into());
        }
        let Some(Seen { status, .. }) = scene.outcome(round, node)? else { return Ok(false) };
        if status.unacknowledged_bytes == 0 && round.heed(status.copy, status.promised) {
            self.actions.push(Action::CaughtUp);
            return self.begin_phase(scene);
        }
        if due.passed(scene.now, *survey_at) {
            *survey_at = scene.now + 1 + (scene.now - since) / 10;
            self.actions.push(Action::Survey { node, step: round.poll().step });
        }
        Ok(false)
    }

    pub(super) fn ask_step(&mut self, scene: &Scene<'_>) -> Stepped {
        let Some(Change { stage: Stage::Round(round), plan: Some(plan), .. }) = &mut self.change else {
            return Ok(false);
        };
        let Some(seen) = scene.outcome(round, plan.node)? else { return Ok(false) };
        // Sentinels that do not know us may have made a first record of their own. The node decides between their record
        // and ours.
        let base_epoch = round.base().map_or(0, |base| base.epoch);
        let expects_that = matches!(plan.purpose, Purpose::Replace(Cause::AcceptLoss) | Purpose::Refound);
        if seen.knows_set_after(base_epoch) && !expects_that {
            return Err("the node knows a record that we lack".into());
        }
        if round.heed(seen.status.copy, seen.status.promised) { self.begin_phase(scene) } else { Ok(false) }
    }

    pub(super) fn write_step(&mut self, scene: &Scene<'_>, due: &mut Due) -> Stepped {
        let Some(Change { stage: Stage::Round(round), purpose, .. }) = &mut self.change else {
            return Ok(false);
        };
        let agreed = &round.poll().agreed;
        let ends_alone = round.record().is_some_and(|record| scene.ends_alone(*purpose, record));
        let is_on_our_disk = scene.own_seat().is_some_and(|seat| agreed.contains(&seat));
        let quorum = if ends_alone && is_on_our_disk { Quorum::Waived } else { scene.usual_quorum(agreed) };
        if round.tally_writes(quorum) {
            return self.begin_phase(scene);
        }
        self.ask_voters(scene, Verb::Write, due)
    }

    pub(super) fn tell_step(&mut self, scene: &Scene<'_>) -> Stepped {
        let Some(Change { stage: Stage::Round(round), plan: Some(plan), .. }) = &self.change else {
            return Ok(false);
        };
        match scene.outcome(round, plan.node) {
            Ok(None) => return Ok(false),
            // A set ends also if its master is gone, or runs another program.
            Err(why) if !matches!(plan.purpose, Purpose::End(_)) => return Err(why),
            _ => {}
        }
        if round.record().is_some_and(|record| record.appointed == record.epoch) {
            self.actions.push(Action::Gather(plan.clone()));
        }
        self.due_change = None;
        self.end_change();
        Ok(true)
    }
}

impl<'a> Scene<'a> {
    /// The actions that bring an order to its node, with a survey behind it.
    fn deliver(&self, order: Order, plan: &Plan, step: u64) -> Result<Vec<Action>, String> {
        let node = match plan.yielder {
            Some(master) if order.step == Step::Yield => master,
            _ => plan.node,
        };
        let link = self.link(node).ok_or("the node is forgotten")?;
        let is_replica = link.seen.as_ref().is_some_and(|seen| !seen.is_master);
        let survey = Action::Survey { node, step };
        if let Purpose::End(why) = plan.purpose {
            let serves =
                link.seen.as_ref().is_some_and(|seen| seen.serves_set() && seen.status.copy == order.copy);
            let order = Order { step: Step::End(why), ..order };
            return Ok(if serves { vec![Action::Order { node, order, step }, survey] } else { Vec::new() });
        }
        Ok(match order.step {
            Step::Yield => vec![Action::Pause { node, step }, Action::Order { node, order, step }, survey],
            Step::Ask(..) if is_replica => vec![Action::Promote { node, order }, survey],
            _ => vec![Action::Order { node, order, step }, survey],
        })
    }

    fn next_record(&self, round: &Round, plan: &Plan, nodes: &[Node<'_>]) -> Option<Record> {
        let (epoch, voters) = (round.epoch(), round.voters());
        let base = round.base().filter(|base| base.settings.is_on() || plan.purpose == Purpose::Reappoint);
        if let Purpose::End(_) = plan.purpose {
            return Some(Record { epoch, settings: plan.settings, replicas: Vec::new(), ..base?.clone() });
        }
        let master = nodes.iter().find(|node| node.key == plan.node)?;
        let addr_of =
            |node: &Node<'_>| (node.addr.announced(self.announces_hostnames).to_owned(), node.addr.port);
        let is_amendment = plan.purpose.is_amendment();
        let keeps_seats = base.is_some_and(|base| is_amendment || base.is_majority(voters));
        let new_seats = || {
            let of_site = base.and_then(|base| self.seats_for_takeover(base, voters));
            of_site.unwrap_or_else(|| voters.clone())
        };
        let outline = Outline {
            epoch,
            is_amendment,
            master: Holder { copy: plan.copy, addr: Some(addr_of(master)) },
            set: &plan.set,
            settings: plan.settings,
            ack_timeout_ms: self.ack_timeout_ms(),
            seats: if keeps_seats { plan.seats.clone() } else { Some(new_seats()) },
        };
        let record =
            outline.record(base, |copy| nodes.iter().find(|node| node.copy() == copy).map(addr_of))?;
        let unmoved = match base {
            // A possible loss is a failover of its own in the history, also if the address stays.
            _ if matches!(plan.purpose, Purpose::Replace(cause) if cause.begins_set_anew()) => None,
            Some(base) if self.misnames(base, plan.node) => None,
            Some(base) => base.master.is_at(master.addr).then_some(base.config_epoch),
            None => (plan.node == self.named).then_some(self.config_epoch),
        };
        let is_current = |known: &u64| (self.highest_named..epoch).contains(known);
        Some(Record { config_epoch: unmoved.filter(is_current).unwrap_or(epoch), ..record })
    }

    /// The node's state after the order of the round's present step; `None` while the answer is pending.
    fn outcome(&self, round: &Round, node: LinkKey) -> Result<Option<&'a Seen>, String> {
        let link = self.link(node).filter(|link| self.answers(link)).ok_or("the node is out of reach")?;
        let poll = round.poll();
        if link.pending.contains(&Pending::Survey(poll.step)) {
            return Ok(None);
        }
        let is_answer = link.surveyed == poll.step && poll.refusals == 0;
        match &link.seen {
            Some(seen)
                if is_answer && seen.is_master && round.is_obeyed(seen.status.copy, seen.status.promised) =>
            {
                Ok(Some(seen))
            }
            _ => Err(format!("{} has not obeyed", link.addr.name(true))),
        }
    }
}
