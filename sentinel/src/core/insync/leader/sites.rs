//! Sentinels and nodes that stand by at another site (rule 14).
//!
//! The seats are at the master's site. A Sentinel elsewhere keeps the record and names the master to clients, but it does not
//! lead, nobody waits for its vote, and its verdict on the master does not count. So the loss of the line changes nothing at
//! the serving site. Only an operator's ACCEPT-LOSS lets the Sentinels of the standby go on among themselves.

use std::collections::BTreeSet;

use redoubt_insync::Site;
use redoubt_insync::plan::View;
use redoubt_insync::record::has_leapt;

use super::{Leader, Scene};
use crate::core::insync::{Record, Seat};
use crate::core::link::LinkKey;
use crate::core::mistakes::Mistake;

impl Leader {
    /// Whether our record names a serving site.
    pub fn has_sites(&self) -> bool {
        self.in_force().is_some_and(|record| record.settings.serving.is_named())
    }

    /// Whether an epoch may be that of a takeover by the other site, whose record we lack. A change of ours must not outbid that.
    pub(super) fn is_of_takeover(&self, epoch: u64) -> bool {
        self.has_sites() && self.in_force().is_some_and(|record| has_leapt(record.epoch, epoch))
    }

    /// Whether the Sentinel with this run id stands by.
    pub fn leaves_out(&self, run_id: &str) -> bool {
        self.in_force().is_some_and(|record| record.leaves_out(run_id))
    }
}

impl Scene<'_> {
    /// The site of a Sentinel, if it has said where it is.
    fn site_of(&self, run_id: &str) -> Option<Site> {
        if run_id == self.id.0 {
            return Some(self.site);
        }
        self.peer(run_id)?.report?.as_ref().ok()?.site
    }

    /// Whether a Sentinel is not at our site. If it has not said where it is, the seats of `record` tell.
    pub fn is_at_other_site(&self, run_id: &str, record: &Record) -> bool {
        match self.site_of(run_id) {
            Some(theirs) => record.settings.serving.separates(theirs, self.site),
            None => record.leaves_out(run_id) != record.leaves_out(self.id.0),
        }
    }

    /// Whether a seat has no place in `record`, whose master is at `site`. A Sentinel that has not said where it is stays as it is.
    pub(super) fn is_misplaced(&self, seat: &Seat, record: &Record, site: Site) -> bool {
        let serving = record.settings.serving;
        let is_elsewhere = match self.site_of(&seat.run_id) {
            Some(theirs) => serving.separates(theirs, site),
            None => !record.seats.contains(seat),
        };
        serving.is_named() && is_elsewhere && !self.planted.is(Mistake::SeatsStandby)
    }

    /// Those of `seats` that take over from `record`, if this Sentinel's site lacks the seats for a majority of its own.
    pub(super) fn seats_for_takeover(
        &self,
        record: &Record,
        seats: &BTreeSet<Seat>,
    ) -> Option<BTreeSet<Seat>> {
        let is_ours = |seat: &Seat| self.site_of(&seat.run_id) == Some(self.site);
        let keeps_record = record.former_seats.is_empty() && record.seats.iter().any(is_ours);
        (record.settings.serving.is_named() && !keeps_record)
            .then(|| seats.iter().filter(|seat| is_ours(seat)).cloned().collect())
    }

    /// Checks that the Sentinels with these seats may go on without a majority of `record`.
    pub(super) fn check_survivors(&self, record: &Record, seats: &BTreeSet<Seat>) -> Result<(), String> {
        match self.seats_for_takeover(record, seats) {
            None => self.check_everybody(seats),
            Some(ours) if ours.len() >= self.cfg.quorum as usize => Ok(()),
            Some(ours) => Err(format!(
                "the quorum is {}, and only {} Sentinels of this site are in reach. Start the others, or run `redoubtctl recover`",
                self.cfg.quorum,
                ours.len()
            )),
        }
    }

    /// Takes the nodes that stand by out of the planner's view of `base`.
    pub(super) fn leave_standby_out(&self, base: &Record, view: &mut View<LinkKey>) {
        let site_of = |key| Some(self.link(key)?.seen.as_ref()?.status.site);
        if base.settings.serving.is_named() && !self.planted.is(Mistake::StandbyRecovers) {
            view.leave_out(|key| site_of(key).is_some_and(|site| base.settings.serving.leaves_out(site)));
        }
    }
}
