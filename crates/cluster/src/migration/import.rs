//! The target's side of a migration.

use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::{
    Answer, Delay, FOR_REPLICAS, Host, Job, Migrations, Name, Next, Outcome, Phase, Record, Request, Saving,
    Shards, Side, Stage, Verb,
};
use crate::Ms;
use crate::mistakes::Mistake;

/// The time that a standby gets to catch up with an import. A large one may cost it a full synchronisation.
const STANDBY_TIMEOUT_MS: Ms = 3_600_000;
const NO_STANDBY: &str = "no node of the target's shard works at the standby site, so a takeover would lack the slots' keys. \
    Start one, or add one with `redoubtctl add HOST`. If that site is gone for good, run `redoubtctl deploy` with a `--remove HOST` for each of its hosts";
const STANDBY_REMOVED: &str = "The target's nodes at the standby site were removed during the migration. No slot has moved. \
    Move the slots again when you have finished changing the hosts";
/// The message of a target's job, by which tools know why no bytes move.
pub const AWAITS_STANDBY: &str = "Waiting until the standby site has the keys";

impl Migrations {
    /// Asks the owner of the slots to migrate them to this node. Returns the migration's name.
    ///
    /// # Errors
    /// Returns the error message for the operator if the migration cannot start.
    pub fn import(&mut self, host: &mut Host<'_>, slots: SlotSet) -> Result<Name, String> {
        let source = self.source_of(host, &slots)?;
        if source == host.bus.id() {
            return Err("this node is already the owner of the slot range".into());
        }
        let name = Name::random(&mut host.bus.rng);
        let peer = (source, host.shards_with(source));
        self.jobs.push(Job::new(name, Side::Target, peer, Arc::new(slots), Phase::Requesting, host.now));
        self.defend(host.bus);
        Ok(name)
    }

    /// Looks up the migration job that stores what the source sends.
    ///
    /// # Errors
    /// Returns the answer for the source if no job of this name is receiving.
    pub fn receiving(&mut self, name: Name) -> Result<&mut Job, Answer> {
        match self.jobs.iter().position(|job| job.name == name && job.phase == Phase::Receiving) {
            Some(at) => Ok(&mut self.jobs[at]),
            None => Err(self.refusal(name)),
        }
    }

    fn refusal(&self, name: Name) -> Answer {
        match self.history().rfind(|job| job.name == name) {
            Some(Job { outcome: Some(Outcome::Cancelled), .. }) => Answer::Cancelled,
            Some(Job { outcome: Some(Outcome::Failed), message, .. }) => Answer::Refused(message.clone()),
            _ => Answer::Refused(format!("it receives no migration named {name}")),
        }
    }

    /// Answers [`Verb::Begin`].
    pub(super) fn begin(&mut self, host: &Host<'_>, request: &Request) -> Result<Answer, Delay> {
        let Request { name, from, slots, shards, .. } = request.clone();
        let shards = shards.map(Shards::reversed);
        let is_expected =
            |job: &Job| matches!(job.phase, Phase::Requesting | Phase::Expecting) && job.slots == slots;
        if self.history().any(|job| job.name == name && !is_expected(job)) {
            return Ok(self.refusal(name));
        }
        if !host.is_settled() {
            return Err("its in-sync set is changing");
        }
        let recorded = self.records.iter().any(|record| !record.slots.common(&slots).is_empty());
        if recorded || self.first_moving(&slots, Some(name)).is_some() {
            return Err("an earlier migration of these slots is not settled there");
        }
        if from == host.bus.id() || host.node(from).is_none_or(|node| !slots.without(&node.slots).is_empty())
        {
            return Err("it does not know the source as the owner of the slots");
        }
        let open = host.open_slots().common(&slots).iter().next();
        let obstacle = match open.or_else(|| host.data.first_with_keys(&slots)) {
            Some(slot) => Some(format!(
                "slot {slot} is open on the target, or has keys there: run `redoubtctl cluster fix`"
            )),
            None if request.has_standby => lack_at_standby(host),
            None => None,
        };
        if let Some(why) = obstacle {
            self.job(name).into_iter().for_each(|job| job.fail(host.now, &why));
            return Ok(Answer::Refused(why));
        }
        self.records.push(Record { name, stage: Stage::Receiving, peer: from, shards, slots: slots.clone() });
        match self.job(name) {
            Some(job) => job.enter(Phase::Receiving, host.now),
            None => self.jobs.push(Job::new(
                name,
                Side::Target,
                (from, shards),
                slots,
                Phase::Receiving,
                host.now,
            )),
        }
        self.job(name).into_iter().for_each(|job| job.source_has_standby = request.has_standby);
        Ok(Answer::Ok)
    }

    /// Answers [`Verb::Save`]. A snapshot may take minutes, in which the source goes on sending writes, so the answer does not wait.
    pub(super) fn save(&mut self, host: &Host<'_>, name: Name) -> Answer {
        match self.receiving(name) {
            Ok(job) if job.is_saved() => Answer::Ok,
            Ok(job) => {
                if job.saving == Saving::NotAsked {
                    // A standby may have been added during the copying.
                    job.saving = match job.source_has_standby || host.needs_standby(job.peer) {
                        true => Saving::AwaitsStandby(None, host.now.ms + STANDBY_TIMEOUT_MS),
                        false => Saving::Asked,
                    };
                }
                Answer::Open
            }
            Err(refusal) => refusal,
        }
    }

    /// Answers [`Verb::Take`].
    pub(super) fn take(&mut self, host: &mut Host<'_>, request: &Request) -> Result<Answer, Delay> {
        let name = request.name;
        if let Ok(job) = self.receiving(name) {
            // The source sends TAKE without waiting to learn whether its last data were refused (BUSY, NOPERM), so
            // compare the byte counts.
            if job.progress.bytes_done != request.bytes_sent {
                job.fail(host.now, "The target refused a part of the data");
                return Ok(Answer::NotTaken);
            }
            if !host.may_decide() {
                job.fail(
                    host.now,
                    "At the handover the target's writes were paused, or it lacked a majority",
                );
                return Ok(Answer::NotTaken);
            }
            if host.data.lacks_zone() {
                job.fail(
                    host.now,
                    "At the handover the target's in-sync set had fewer zones than min-sync-zones",
                );
                return Ok(Answer::NotTaken);
            }
            job.enter(Phase::Taking(None), host.now);
        }
        if self.job(name).is_some_and(|job| matches!(job.phase, Phase::Taking(_))) {
            self.handle_timeout(host, name);
        }
        match self.job(name).map(|job| job.phase) {
            Some(Phase::Serving) => Ok(Answer::Taken),
            Some(Phase::Taking(_)) => Err(FOR_REPLICAS),
            _ => Ok(self.refusal(name)),
        }
    }

    /// Answers [`Verb::Outcome`].
    pub(super) fn outcome(&mut self, host: &Host<'_>, request: &Request) -> Answer {
        match self.job(request.name) {
            Some(job) if job.phase == Phase::Serving => return Answer::Taken,
            Some(job) if job.phase.has_taken() => return Answer::Open,
            // TAKE may still be in flight, so fail the job before answering.
            Some(job) if !host.planted(Mistake::LateTake) => {
                job.fail(host.now, "The handover was interrupted")
            }
            _ => {}
        }
        if host.owns_any(&request.slots) { Answer::Taken } else { Answer::NotTaken }
    }

    /// Answers [`Verb::Done`] and [`Verb::Cancel`].
    pub(super) fn close(&mut self, host: &Host<'_>, request: &Request) -> Answer {
        match self.job(request.name) {
            Some(job) if request.verb == Verb::Cancel => _ = job.cancel(host.now),
            // Without a set, the master that we take for the source may still claim the slots. We go on asking that one.
            Some(job) => job.released |= job.shards.is_some() || request.from == job.peer,
            None => {}
        }
        Answer::Ok
    }
}

/// The reason why not all nodes of the target's shard at the standby site can get the keys, if there is one (rule 6).
fn lack_at_standby(host: &Host<'_>) -> Option<String> {
    if !host.has_standby() {
        return Some(NO_STANDBY.into());
    }
    let node = host.failed_standby().filter(|_| !host.planted(Mistake::TrustsOneStandby))?;
    Some(format!(
        "node {node} of the target's shard does not answer at the standby site, so a takeover with it would lack the slots' keys. \
         Start it, or repair its network. If it is gone for good, remove it with `redoubtctl remove`"
    ))
}

/// Returns the driver's next action for a target job, or changes the job's phase.
pub(super) fn step(job: &mut Job, records: &mut Vec<Record>, host: &mut Host<'_>) -> Option<Next> {
    let now = host.now;
    let successor = host.successor(job);
    if job.phase.has_taken() {
        job.peer = successor.unwrap_or(job.peer);
    }
    match job.phase {
        Phase::Serving if !host.owns_any(&job.slots) => job.end(now, Outcome::Success, ""),
        _ if !host.is_master() => job.end(now, Outcome::Failed, "The target is no longer a master"),
        Phase::Requesting => return Some(job.ask(host, Verb::Export)),
        Phase::Expecting | Phase::Receiving if successor != Some(job.peer) => {
            job.fail(now, "The source was replaced")
        }
        Phase::Expecting | Phase::Receiving if now.ms >= job.heard.ms + host.timeout_ms => {
            job.fail(
                now,
                "The source has been silent for repl-timeout: its CLUSTER GETSLOTMIGRATIONS may say why",
            );
        }
        // Only the set could have confirmed this handover. The successor that ended it has answered for the shard.
        Phase::Taking(_)
            if job.shards.is_some() && !job.has_asked_source && host.bus.other_that_ended_set().is_some() =>
        {
            job.end(now, Outcome::Failed, "The target was replaced")
        }
        _ if !host.may_decide() => return Some(Next::Wait),
        Phase::Receiving => match job.saving {
            // The job would not have begun without a node there.
            Saving::AwaitsStandby(..) if job.source_has_standby && host.standby_nodes() == 0 => {
                job.fail(now, STANDBY_REMOVED)
            }
            Saving::AwaitsStandby(..) if let Some(why) = lack_at_standby(host) => job.fail(now, &why),
            Saving::AwaitsStandby(None, until) => {
                job.saving = Saving::AwaitsStandby(Some(host.data.note(records)), until);
                job.message = AWAITS_STANDBY.into();
            }
            Saving::AwaitsStandby(Some(mark), _) if host.is_kept_by_standby(mark) => {
                (job.saving, job.message) = (Saving::Asked, String::new())
            }
            Saving::AwaitsStandby(_, until) if now.ms >= until => job.fail(
                now,
                "The standby site has not caught up with the keys in an hour: see `redoubtctl status`",
            ),
            Saving::Asked => return Some(Next::Save),
            _ => return Some(Next::Wait),
        },
        // No master of this shard can have answered "not taken": the set would have that answer's write instead of this record.
        Phase::Inherited if job.shards.is_some() && host.bus.has_set() => job.enter(Phase::Taking(None), now),
        Phase::Inherited if successor.is_none() => {
            answered(job, host, Answer::Foreign);
            return (job.phase == Phase::Inherited).then_some(Next::Wait);
        }
        Phase::Inherited => return Some(job.ask_again(host, Verb::Offer)),
        Phase::Taking(None) => {
            job.record(Stage::Taken, records);
            job.enter(Phase::Taking(Some(host.data.note(records))), now);
        }
        Phase::Taking(Some(_)) if host.data.lacks_zone() => return Some(Next::Wait),
        Phase::Taking(Some(mark)) if host.is_kept(mark) || host.planted(Mistake::TakeAlone) => {
            host.claim(&job.slots);
            job.enter(Phase::Serving, now);
        }
        Phase::Serving
            if successor.is_some()
                && !host.bus.has_set()
                && !host.bus.is_replaced_in(job)
                && host.is_contested(&job.slots, job.peer) =>
        {
            host.claim(&job.slots);
            return Some(Next::Wait);
        }
        Phase::Serving => match (host.shard_agrees(&job.slots), job.released || successor.is_none()) {
            (true, true) => job.end(now, Outcome::Success, ""),
            (false, true) => return Some(Next::Wait),
            (_, false) => return Some(job.ask_again(host, Verb::Offer)),
        },
        _ => return Some(Next::Wait),
    }
    None
}

pub(super) fn answered(job: &mut Job, host: &Host<'_>, answer: Answer) {
    let now = host.now;
    job.has_asked_source |= job.phase == Phase::Inherited && !host.bus.has_set();
    match (job.phase, answer) {
        (Phase::Requesting, Answer::Ok) => job.enter(Phase::Expecting, now),
        (Phase::Requesting, answer) => job.fail(now, &answer.complaint()),
        (Phase::Serving, Answer::Taken | Answer::NotTaken | Answer::Foreign) => job.released = true,
        (Phase::Inherited, _) if job.shards.is_some() && host.bus.has_set() => {}
        (Phase::Inherited, Answer::Open | Answer::Taken) => job.enter(Phase::Taking(None), now),
        // The source no longer knows of the migration, so the slots' owner on the cluster bus decides the outcome.
        (Phase::Inherited, answer @ (Answer::NotTaken | Answer::Foreign)) => {
            let is_replaced = host.bus.is_replaced_in(job);
            // A Redis node that has replaced the source claims the slots in good faith, and has to be outbid.
            let has_rival = answer == Answer::Foreign && host.successor(job).is_some() && !is_replaced;
            if host.owns_any(&job.slots) && !has_rival {
                // Our claim keeps its epoch: a successor that we know nothing of may have passed the slots on.
                job.end(now, Outcome::Success, "");
            } else if host.is_with_shard_of(host.bus.id(), &job.slots) && !is_replaced {
                job.enter(Phase::Taking(None), now);
            } else if job.shards.is_some() && host.is_unclaimed(&job.slots) && !is_replaced {
                // The source has gone by the word of our set, which has ended since. It may have deleted its keys.
                match host.absent_master() {
                    Some(node) => {
                        job.message =
                            format!("Master {node} may have the slots, and is down: start it, or forget it")
                    }
                    None => job.enter(Phase::Taking(None), now),
                }
            } else {
                job.end(
                    now,
                    Outcome::Failed,
                    "The handover was interrupted, and another shard has the slots",
                );
            }
        }
        _ => {}
    }
}
