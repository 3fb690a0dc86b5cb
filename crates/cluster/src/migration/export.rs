//! The source's side of a migration. The texts of refusals are Valkey's where it has one.

use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::{
    Answer, Host, Job, Migrations, Name, Next, Outcome, Phase, Record, Request, Shards, Side, Stage, Verb,
};
use crate::id::NodeId;
use crate::mistakes::Mistake;

impl Migrations {
    /// Starts a migration for each target and its slots, either all or none. Returns their names.
    ///
    /// # Errors
    /// Returns the error message for the operator if the migrations cannot start.
    pub fn export(
        &mut self,
        host: &mut Host<'_>,
        orders: Vec<(NodeId, SlotSet)>,
    ) -> Result<Vec<Name>, String> {
        orders.iter().try_for_each(|(target, slots)| self.may_export(host, *target, slots))?;
        let begin = |(target, slots)| {
            let name = Name::random(&mut host.bus.rng);
            let peer = (target, host.shards_with(target));
            self.jobs.push(Job::new(name, Side::Source, peer, Arc::new(slots), Phase::Waiting, host.now));
            name
        };
        let names = orders.into_iter().map(begin).collect();
        self.defend(host.bus);
        Ok(names)
    }

    pub(super) fn export_on_request(&mut self, host: &mut Host<'_>, request: &Request) -> Answer {
        let Request { name, from, slots, shards, .. } = request.clone();
        if self.job(name).is_some() {
            return Answer::Refused(format!("it has a migration named {name} already"));
        }
        if let Err(why) = self.may_export(host, from, &slots) {
            return Answer::Refused(why);
        }
        let peer = (from, shards.map(Shards::reversed));
        self.jobs.push(Job::new(name, Side::Source, peer, slots, Phase::Waiting, host.now));
        self.defend(host.bus);
        Answer::Ok
    }

    fn may_export(&self, host: &Host<'_>, target: NodeId, slots: &SlotSet) -> Result<(), String> {
        if self.source_of(host, slots)? != host.bus.id() {
            return Err("Slots are not served by this node.".into());
        }
        match host.node(target) {
            None => Err(format!("Unknown node name: {target}")),
            Some(_) if target == host.bus.id() => Err("Target node can not be this node.".into()),
            Some(node) if node.is_replica() => Err("Target node is not a master".into()),
            Some(_) => Ok(()),
        }
    }

    /// The single owner of the slots, provided that this node is free to move them.
    pub(super) fn source_of(&self, host: &Host<'_>, slots: &SlotSet) -> Result<NodeId, String> {
        /// The limit on concurrent migrations: each has a thread and a connection.
        const MOST_AT_ONCE: usize = 256;
        if !host.is_master() {
            return Err("Slot migration can only be used on primary nodes.".into());
        }
        if !host.is_settled() {
            return Err("The in-sync set of this shard is changing: try again, or see CLUSTER INSYNC".into());
        }
        if !host.open_slots().common(slots).is_empty() {
            return Err("Slots are being manually imported/migrated".into());
        }
        if let Some(slot) = self.first_moving(slots, None) {
            return Err(format!("I am already migrating slot {slot}."));
        }
        if self.jobs.len() >= MOST_AT_ONCE {
            return Err(format!(
                "{MOST_AT_ONCE} migrations are under way: name several ranges in one, or wait"
            ));
        }
        let mut source = None;
        for slot in slots.iter() {
            let owner = host.owner(slot).ok_or_else(|| format!("Slot {slot} has no node served."))?;
            if *source.get_or_insert(owner.id) != owner.id {
                return Err("Requested slots span multiple shards".into());
            }
        }
        source.ok_or_else(|| "No slot ranges specified".into())
    }

    /// Called when the target and its replicas have just confirmed all keys, and few writes are left to send.
    pub(super) fn caught_up(&mut self, host: &mut Host<'_>, name: Name) {
        if !matches!(self.poll_output(host, name), Next::Copy) || !host.may_decide() {
            return;
        }
        let Some(job) = self.jobs.iter_mut().find(|job| job.name == name && !job.progress.paused) else {
            return;
        };
        if job.phase == Phase::Copying && job.is_saved() {
            job.record(Stage::Offered, &mut self.records);
            job.enter(Phase::Offering(host.data.note(&self.records)), host.now);
        }
        if matches!(job.phase, Phase::Offering(mark) if host.is_kept(mark) || host.planted(Mistake::OfferAlone))
        {
            job.enter(Phase::Holding, host.now);
        }
    }

    /// Answers [`Verb::Offer`].
    pub(super) fn offer(&mut self, host: &Host<'_>, request: &Request) -> Answer {
        match self.job(request.name).map(|job| job.phase) {
            Some(Phase::Holding | Phase::InDoubt | Phase::Given) => Answer::Open,
            _ if host.is_with_shard_of(request.from, &request.slots) => Answer::Taken,
            _ => Answer::NotTaken,
        }
    }
}

/// Returns the driver's next action for a source job, or changes the job's phase.
pub(super) fn step(job: &mut Job, records: &[Record], host: &mut Host<'_>) -> Option<Next> {
    if job.phase.can_stop() {
        return step_before_handover(job, records, host);
    }
    let successor = host.successor(job);
    job.is_orphan = false;
    // TAKE must follow the keys on the same connection, so the peer must not change during `Holding`.
    if job.phase != Phase::Holding {
        job.peer = successor.unwrap_or(job.peer);
    }
    match job.phase {
        Phase::Closing => return Some(job.ask(host, Verb::Done)),
        // A master also becomes a replica by giving its last slot away, so that is no failure.
        _ if !host.is_master() && job.shards.is_none() && host.is_with_shard_of(job.peer, &job.slots) => {
            job.enter(Phase::Closing, host.now)
        }
        _ if !host.is_master() => {
            let why = "The source was replaced during the handover: its successor knows the outcome";
            job.end(host.now, Outcome::Failed, why);
        }
        Phase::Holding => return Some(job.ask(host, Verb::Take)),
        Phase::InDoubt if !host.owns_any(&job.slots) => job.enter(Phase::Given, host.now),
        Phase::Given if !host.owns_any(&job.slots) => {
            if !host.shard_agrees(&job.slots) {
                return Some(Next::Wait);
            }
            job.enter(Phase::Closing, host.now);
        }
        Phase::Given if host.bus.has_set() => host.give(&job.slots, job.peer),
        // A node of the target's shard that we do not know may serve the slots, so only an operator ends the wait.
        _ if successor.is_none() && job.shards.is_some() => {
            job.is_orphan = true;
            return Some(Next::Wait);
        }
        _ if successor.is_none() => job.end(host.now, Outcome::Failed, "The target has left the cluster"),
        _ => return Some(job.ask_again(host, Verb::Outcome)),
    }
    None
}

fn step_before_handover(job: &mut Job, records: &[Record], host: &Host<'_>) -> Option<Next> {
    let is_late = host.now.ms >= job.since + host.timeout_ms;
    let unsettled = || records.iter().any(|record| !record.slots.common(&job.slots).is_empty());
    let why = match job.phase {
        _ if !job.slots.without(host.own()).is_empty() => "Slots are no longer owned by this node",
        _ if host.node(job.peer).is_none_or(|node| node.is_replica() || node.has_failed()) => {
            "The target has failed, or is no longer a master of the cluster"
        }
        Phase::Waiting if !unsettled() => {
            job.source_has_standby = host.needs_standby(host.bus.id());
            return Some(job.ask(host, Verb::Begin));
        }
        Phase::Waiting if !is_late => return Some(Next::Wait),
        Phase::Waiting => "An earlier migration of these slots is not settled",
        Phase::Offering(_) if is_late => "A replica of the source does not acknowledge its writes",
        _ => return Some(Next::Copy),
    };
    job.fail(host.now, why);
    None
}

pub(super) fn answered(job: &mut Job, host: &Host<'_>, answer: Answer) {
    let now = host.now;
    match (job.phase, answer) {
        (Phase::Waiting, Answer::Ok) => job.enter(Phase::Copying, now),
        (Phase::Copying | Phase::Offering(_), Answer::Ok) => {}
        (phase, answer) if phase.can_stop() => job.fail(now, &answer.complaint()),
        // In `Closing`, any answer ends the job: a target that missed DONE will ask us.
        (Phase::Closing, _) => job.end(now, Outcome::Success, ""),
        (Phase::Holding | Phase::InDoubt, Answer::Taken) => job.enter(Phase::Given, now),
        // A target's successor that is not a Redoubt node owns the slots only if the cluster bus says so.
        (Phase::Holding | Phase::InDoubt | Phase::Given, Answer::NotTaken | Answer::Foreign)
            if host.owns_any(&job.slots) =>
        {
            job.end(now, Outcome::Failed, "The handover was interrupted, and the slots stay with the source");
        }
        (Phase::Holding, _) if host.planted(Mistake::Guess) => job.end(now, Outcome::Failed, ""),
        (Phase::Holding, _) => job.enter(Phase::InDoubt, now),
        _ => {}
    }
}
