//! A Sentinel's answers to the requests of other leaders (rule 2).
//!
//! The [`Voter`] decides what is safe. A Sentinel also refuses its vote while it or another is at work.

use redoubt_insync::round::Voter;

use super::stand::Change;
use super::{Action, Leader, Scene};
use crate::core::insync::{Record, Report};
use crate::core::timers::Ms;

/// How long a reachable leader is left undisturbed, not counting the time of its disk writes.
const UNDISTURBED_MS: Ms = 2000;

/// The purpose of a request between Sentinels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Asks whether the master may drop a replica.
    Consult,
    /// Asks for a promise to confirm no record below the sender's epoch.
    Vote,
    /// Asks the receiver to confirm that it has the sender's record on disk.
    Write,
    /// Only exchanges reports.
    Hear,
}

impl Verb {
    pub fn parse(word: &str) -> Option<Verb> {
        let all = [Verb::Consult, Verb::Vote, Verb::Write, Verb::Hear];
        all.into_iter().find(|verb| verb.word().eq_ignore_ascii_case(word))
    }

    pub fn word(self) -> &'static str {
        ["CONSULT", "VOTE", "WRITE", "HEAR"][self as usize]
    }
}

impl Leader {
    /// Takes in another Sentinel's report, with its record unless a planted mistake `ignores_record`. We have `promised`
    /// that epoch.
    pub fn hear(&mut self, report: &Report, promised: u64, ignores_record: bool) {
        let own = Voter { promised, record: self.record.as_ref(), planted: Default::default() };
        if let Some(record) = &report.record
            && own.adopts(record)
            && !ignores_record
        {
            self.keep_record(record.clone());
        }
        self.promised_elsewhere = self.promised_elsewhere.max(report.promised);
        // A report whose promised epoch is lower predates the request for our vote, so it does not show that the leader
        // has finished.
        let has_ended = |(id, epoch, _): &mut (String, u64, Ms)| {
            *id == report.seat.run_id && report.promised >= *epoch && report.leads != *epoch
        };
        if self.at_work.take_if(has_ended).is_some() {
            self.actions.push(Action::RefreshNodes);
        }
    }

    /// Decides on a request whose report we have heard. A vote or a confirmation may leave only when it is on disk.
    pub fn grants(&mut self, scene: &Scene<'_>, verb: Verb, report: Report) -> bool {
        let (epoch, own) = (report.leads, scene.as_voter(&self.record));
        let grants = match verb {
            Verb::Consult => return self.consent_to_drop(scene),
            Verb::Vote => {
                let is_rival_at_work =
                    |(id, until): (&str, Ms)| id != report.seat.run_id && scene.now < until;
                let is_busy = scene.has_failover
                    || self.change.as_ref().is_some_and(Change::is_elected)
                    || self.leader_at_work(scene).is_some_and(is_rival_at_work);
                own.votes_in(epoch) && !is_busy
            }
            Verb::Write => {
                report.record.as_ref().is_some_and(|record| record.epoch == epoch && own.confirms(record))
            }
            Verb::Hear => false,
        };
        if grants {
            self.actions.push(Action::Promise(epoch));
            self.at_work = Some((report.seat.run_id, epoch, scene.now));
        }
        grants
    }

    /// The Sentinel that has our vote and is still at work, and until when we wait for it.
    pub(super) fn leader_at_work(&self, scene: &Scene<'_>) -> Option<(&str, Ms)> {
        let (id, _, since) = self.at_work.as_ref()?;
        scene
            .peer(id)?
            .is_in_reach()
            .then(|| (id.as_str(), since + UNDISTURBED_MS + 2 * scene.disk_patience_ms))
    }

    pub(super) fn is_other_at_work(&self, scene: &Scene<'_>) -> bool {
        self.leader_at_work(scene).is_some_and(|(_, until)| scene.now < until)
    }

    /// Stores an in-sync record that is newer than ours.
    pub(super) fn keep_record(&mut self, record: Record) {
        assert!(record.epoch > self.epoch(), "a record is only replaced by a newer one (rule 2)");
        if self.record.as_ref().is_some_and(|old| old.master.copy != record.master.copy) {
            (self.order, self.disobedient, self.yields) = Default::default();
        }
        self.actions.extend([Action::Promise(record.epoch), Action::RecordKept]);
        (self.record, self.is_concerned, self.objection) = (Some(record), true, None);
    }
}
