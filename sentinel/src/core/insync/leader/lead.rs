//! An elected leader carries its plan out: yield, ask, write, tell (rule 5).
//!
//! Each order goes out once, with a survey behind it that shows what came of it. If anything is amiss the leader gives up, and the
//! next election starts from what is there.

use redoubt_insync::lead::{Outline, Stepped};
use redoubt_insync::record::Holder;
use redoubt_insync::{CopyId, LONGEST_ACK_TIMEOUT_MS, Order, Step};

use super::scene::Node;
use super::stand::{Change, Phase};
use super::{Action, Leader, Plan, Purpose, Scene, Verb};
use crate::core::Level;
use crate::core::coordinated::catch_up_ms;
use crate::core::insync::record::Located;
use crate::core::insync::{Record, Seen};
use crate::core::link::{LinkKey, Pending};
use crate::core::mistakes::Mistake;
use crate::core::model::Cause;
use crate::core::timers::{Due, Ms};

/// The change of the in-sync record that a leader has decided on.
#[derive(Clone, Debug)]
pub(super) struct Draft {
    pub plan: Plan,
    record: Record,
    hush_ms: Ms,
    lossless_since: Option<u64>,
    /// The time at which the master that hands over is next asked for its replicas' offsets.
    poll_at: Ms,
}

impl Leader {
    /// Creates the in-sync record of our epoch, and takes the first step towards putting it into effect.
    pub(super) fn lead(&mut self, scene: &Scene<'_>, plan: Plan) -> Stepped {
        let Some(change) = &self.change else { return Ok(false) };
        let (purpose, base) = (plan.purpose, change.base.as_ref().filter(|base| base.settings.is_on()));
        // An accepted loss may start from an outdated record.
        let newest = if purpose == Purpose::Replace(Cause::AcceptLoss) { None } else { base };
        if let Some(base) = newest {
            scene.check_majority(base, &change.voters)?;
        } else if purpose == Purpose::Start {
            scene.check_founders(change.voters.len())?;
            scene.check_everybody(&change.voters)?;
        }
        let nodes = scene.nodes(Some(change.step.number));
        let record = change.next_record(scene, &plan, &nodes).ok_or("the master is gone")?;
        debug_assert!(plan.set.contains(plan.copy), "a master is a member of its set (rule 4)");
        debug_assert_eq!(
            Record::parse(&record.to_string()).as_ref(),
            Some(&record),
            "the others accept the record"
        );
        let hush_ms = self.hush_ms(scene, base, &plan, &nodes);
        let lossless_since =
            newest.and_then(|base| scene.view(newest, &nodes).lossless_since(base, plan.node));
        let draft = Draft { hush_ms, lossless_since, plan, record, poll_at: scene.now };
        if let Some(change) = &mut self.change {
            (change.purpose, change.draft) = (purpose, Some(draft.clone()));
        }
        if let Purpose::Replace(_) = purpose {
            self.actions.push(Action::Elected(draft.plan.node));
        }
        let (name, addr) = (&scene.cfg.name, draft.record.master.name());
        let warning = match purpose {
            Purpose::Restore => Some(format!(
                "A backup was restored on {addr}: the in-sync set of {name} begins anew with it"
            )),
            Purpose::Replace(Cause::PowerCut) => Some(format!(
                "All nodes of the in-sync set of {name} have restarted with data loss, as in a power cut. {addr} has the most data and goes on (recover-after-power-cut). Writes that no disk had synced are lost."
            )),
            _ => None,
        };
        self.actions.extend(warning.map(|text| Action::Log(Level::Warning, text)));
        let first = match draft.plan.yielder {
            _ if purpose.is_amendment() => Phase::Write,
            Some(_) => Phase::Yield,
            None => Phase::Ask,
        };
        self.take_step(scene, first, &draft)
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

    fn take_step(&mut self, scene: &Scene<'_>, phase: Phase, draft: &Draft) -> Stepped {
        let Draft { plan, record, .. } = draft;
        let step = self.begin_phase(scene, phase);
        let seen = scene.link(plan.node).and_then(|link| link.seen.as_ref());
        let (node, order) = match (phase, plan.yielder) {
            (Phase::Yield, Some((old, copy))) => {
                (old, Order { epoch: record.epoch, copy, step: Step::Yield })
            }
            (Phase::Ask, _) => (plan.node, record.ask(draft.lossless_since)),
            (Phase::Tell, _) => (plan.node, record.tell(draft.hush_ms, draft.lossless_since)),
            _ => return self.begin_write(scene, draft),
        };
        scene.link(node).ok_or("the node is forgotten")?;
        if phase == Phase::Yield {
            self.actions.push(Action::Pause { node, step });
        }
        let promotes = phase == Phase::Ask && seen.is_some_and(|seen| !seen.is_master);
        let order =
            if promotes { Action::Promote { node, order } } else { Action::Order { node, order, step } };
        self.actions.extend([order, Action::Survey { node, step }]);
        Ok(true)
    }

    fn begin_write(&mut self, scene: &Scene<'_>, Draft { plan, record, .. }: &Draft) -> Stepped {
        if self.epoch() >= record.epoch {
            return Err("there is another record of this epoch".into());
        }
        self.keep_record(record.clone());
        if let Purpose::Replace(cause) = plan.purpose {
            (self.order, self.led) = (None, Some((record.config_epoch, cause)));
        }
        self.ask_voters(scene, Verb::Write, &mut Due::never()).map(|_| true)
    }

    pub(super) fn lead_step(&mut self, scene: &Scene<'_>, due: &mut Due) -> Stepped {
        let Some(change) = &self.change else { return Ok(false) };
        let Some(draft) = change.draft.clone() else { return Ok(false) };
        let new = (draft.plan.node, draft.plan.copy);
        let next = match (change.phase, draft.plan.yielder) {
            (Phase::Yield, Some(old)) => {
                if due.passed(
                    scene.now,
                    change.step.since + catch_up_ms(self.cause(), scene.cfg.down_after_ms) + 1,
                ) {
                    return Err("the replicas did not catch up while writes were paused".into());
                }
                let Some(seen) = change.outcome(scene, old)? else { return Ok(false) };
                if seen.status.unacknowledged_bytes > 0 {
                    self.poll_yielder(scene, old.0, due);
                    return Ok(false);
                }
                self.actions.push(Action::CaughtUp);
                Phase::Ask
            }
            (Phase::Ask, _) => {
                let Some(seen) = change.outcome(scene, new)? else { return Ok(false) };
                // Sentinels that do not know us may have made a first record of their own. The node decides between
                // their record and ours.
                let base_epoch = change.base.as_ref().map_or(0, |base| base.epoch);
                if seen.knows_set_after(base_epoch) && change.purpose != Purpose::Replace(Cause::AcceptLoss) {
                    return Err("the node knows a record that we lack".into());
                }
                Phase::Write
            }
            (Phase::Write, _) => {
                if scene.check_majority(&draft.record, &change.step.agreed).is_err()
                    && !scene.planted.is(Mistake::TellsBeforeWrite)
                {
                    return self.ask_voters(scene, Verb::Write, due);
                }
                Phase::Tell
            }
            _ => {
                if change.outcome(scene, new)?.is_none() {
                    return Ok(false);
                }
                if draft.record.appointed == draft.record.epoch {
                    self.actions.push(Action::Gather(draft.plan));
                }
                self.due_change = None;
                self.end_change();
                return Ok(true);
            }
        };
        self.take_step(scene, next, &draft)
    }

    fn poll_yielder(&mut self, scene: &Scene<'_>, node: LinkKey, due: &mut Due) {
        let Some(Change { step, draft: Some(draft), .. }) = &mut self.change else { return };
        if due.passed(scene.now, draft.poll_at) {
            draft.poll_at = scene.now + 1 + (scene.now - step.since) / 10;
            self.actions.push(Action::Survey { node, step: step.number });
        }
    }
}

impl Change {
    fn next_record(&self, scene: &Scene<'_>, plan: &Plan, nodes: &[Node<'_>]) -> Option<Record> {
        let base =
            self.base.as_ref().filter(|base| base.settings.is_on() || plan.purpose == Purpose::Reappoint);
        let master = nodes.iter().find(|node| node.key == plan.node)?;
        let addr_of =
            |node: &Node<'_>| (node.addr.announced(scene.announces_hostnames).to_owned(), node.addr.port);
        let is_amendment = plan.purpose.is_amendment();
        let keeps_seats = base.is_some_and(|base| is_amendment || base.is_majority(&self.voters));
        let new_seats = || {
            let of_site = base.and_then(|base| scene.seats_for_takeover(base, &self.voters));
            of_site.unwrap_or_else(|| self.voters.clone())
        };
        let outline = Outline {
            epoch: self.epoch,
            is_amendment,
            master: Holder { copy: plan.copy, addr: Some(addr_of(master)) },
            set: &plan.set,
            settings: plan.settings,
            ack_timeout_ms: scene.ack_timeout_ms(),
            seats: if keeps_seats { plan.seats.clone() } else { Some(new_seats()) },
        };
        let record =
            outline.record(base, |copy| nodes.iter().find(|node| node.copy() == copy).map(addr_of))?;
        let unmoved = match base {
            // A possible loss is a failover of its own in the history, also if the address stays.
            _ if matches!(plan.purpose, Purpose::Replace(cause) if cause.begins_set_anew()) => None,
            Some(base) if scene.misnames(base, plan.node) => None,
            Some(base) => base.master.is_at(master.addr).then_some(base.config_epoch),
            None => (plan.node == scene.named).then_some(scene.config_epoch),
        };
        let is_current = |known: &u64| (scene.highest_named..self.epoch).contains(known);
        Some(Record { config_epoch: unmoved.filter(is_current).unwrap_or(self.epoch), ..record })
    }

    /// The node's state after the order of this step; `None` while the answer is pending.
    fn outcome<'a>(
        &self,
        scene: &Scene<'a>,
        (key, copy): (LinkKey, CopyId),
    ) -> Result<Option<&'a Seen>, String> {
        let link = scene.link(key).filter(|link| scene.answers(link)).ok_or("the node is out of reach")?;
        if link.pending.contains(&Pending::Survey(self.step.number)) {
            return Ok(None);
        }
        let is_answer = link.surveyed == self.step.number && self.step.refusals == 0;
        match &link.seen {
            Some(seen)
                if is_answer
                    && seen.is_master
                    && (seen.status.copy, seen.status.promised) == (copy, self.epoch) =>
            {
                Ok(Some(seen))
            }
            _ => Err(format!("{} has not obeyed", link.addr.name(true))),
        }
    }
}
