//! The messages between Sentinels about an in-sync record: `SENTINEL INSYNC <name> CONSULT|VOTE|WRITE|HEAR <report>`.
//!
//! The answer is 1 or 0, and the receiver's own report. A 1 to VOTE or WRITE is a promise, and leaves only when it is on disk.

use rand::RngExt;

use super::leader::Verb;
use super::record::Stance;
use super::{Report, Seat};
use crate::core::Core;
use crate::core::link::{LinkKey, Pending};
use crate::core::mistakes::Mistake;
use crate::core::model::{MasterId, Target};
use crate::core::refusals::as_one_line;
use crate::core::timers::{MAX_PENDING_COMMANDS, Ms};
use crate::core::value::Value;

impl Core {
    /// Our seat (our identity in records), created when it is first needed.
    pub(super) fn seat(&mut self, m: usize) -> Seat {
        let id = self.masters[m].insync.id.unwrap_or_else(|| {
            self.save();
            self.rng.random()
        });
        self.masters[m].insync.id = Some(id);
        Seat { run_id: self.id.clone(), id }
    }

    pub(in crate::core) fn report(&mut self, m: usize) -> Report {
        let (seat, stance) = (self.seat(m), self.stance(m));
        let master = &self.masters[m];
        Report {
            stance,
            seat,
            promised: master.leader_epoch,
            leads: master.insync.leads(),
            named: master.newest_config_epoch(),
            knows: master.peers.keys().cloned().collect(),
            record: master.insync.record.clone(),
            site: master.insync.has_sites().then_some(self.globals.site),
        }
    }

    pub(super) fn can_be_asked(&self, peer: LinkKey) -> bool {
        let link = self.links.get(&peer);
        link.is_some_and(|link| {
            link.up().is_some() && link.pending.len() < MAX_PENDING_COMMANDS * link.users.len()
        })
    }

    /// Sends a peer an in-sync request whose answer belongs to `step`.
    pub(super) fn request(&mut self, m: usize, peer: &Target, verb: Verb, step: u64) {
        if self.instance(m, peer).is_some_and(|peer| self.can_be_asked(peer.link)) {
            let (name, report) = (self.masters[m].name().to_owned(), self.report(m).to_string());
            let pending = Pending::Report { master: self.master_id(m), step };
            self.send_to(m, peer, &["SENTINEL", "INSYNC", &name, verb.word(), &report], pending);
        }
    }

    /// Exchanges reports with `target`, if it is a Sentinel and a record or a node shows an in-sync set.
    pub(in crate::core) fn report_to(&mut self, m: usize, target: &Target) {
        if self.masters[m].insync.is_concerned && matches!(target, Target::Peer(_)) {
            self.request(m, target, Verb::Hear, 0);
        }
    }

    pub(super) fn report_to_all(&mut self, m: usize) {
        self.masters[m].targets().iter().for_each(|target| self.report_to(m, target));
    }

    /// Handles another Sentinel's request. Returns whether we grant it, or `None` for an unknown verb.
    pub(in crate::core) fn requested(
        &mut self,
        m: usize,
        verb: &str,
        report: Report,
        now: Ms,
    ) -> Option<bool> {
        let verb = Verb::parse(verb)?;
        self.hear(m, &report, verb == Verb::Write, now);
        if report.stance == Stance::Leaves
            && let Some(peer) = self.masters[m].peers.get_mut(&report.seat.run_id)
        {
            peer.report = Some(Ok(report.clone()));
        }
        self.masters[m].due = now;
        Some(self.lead(m, now, |leader, scene, _| leader.grants(scene, verb, report)))
    }

    /// Promises to confirm no record below `epoch`. The disk write `vote_seq` makes the promise durable.
    pub(super) fn promise(&mut self, m: usize, epoch: u64) {
        let seq = self.save();
        let master = &mut self.masters[m];
        if epoch > master.leader_epoch {
            (master.leader, master.leader_epoch) = (None, epoch);
        }
        master.vote_seq = seq;
        if master.insync.in_force().is_none() {
            // Without an in-sync set, ordinary elections continue from the current epoch, so raise it to the promised
            // epoch.
            self.epoch = self.epoch.max(master.leader_epoch);
        }
    }

    fn hear(&mut self, m: usize, report: &Report, is_write: bool, now: Ms) {
        let master = &mut self.masters[m];
        master.insync.hear(
            report,
            master.leader_epoch,
            !is_write && self.planted.is(Mistake::VoteWithoutRecord),
        );
        self.carry_out(m, now);
        self.hear_config_epoch(m, report.named, &report.seat.run_id, now);
    }

    /// Handles a peer's answer to one of our in-sync requests.
    pub(in crate::core) fn report_answered(
        &mut self,
        id: MasterId,
        step: u64,
        key: LinkKey,
        value: &Value,
        now: Ms,
    ) {
        let Some(m) = self.index(id) else { return };
        self.note_answer(key, "INSYNC", value, now);
        self.note_farewell_answer(m, step);
        let (grants, report) = match value.as_slice() {
            Some([Value::Integer(grants), Value::Bulk(text)]) => {
                (*grants == 1, Report::parse(&String::from_utf8_lossy(text)))
            }
            _ => (false, None),
        };
        if let Some(report) = &report {
            self.hear(m, report, false, now);
        }
        self.masters[m]
            .insync
            .count_answer(step, report.as_ref().filter(|_| grants).map(|report| report.seat.clone()));
        if let Some(peer) = self.masters[m].peers.values_mut().find(|peer| peer.me.link == key) {
            peer.report = Some(report.ok_or_else(|| as_one_line(value.error_text().unwrap_or(b"no report"))));
        }
    }
}
