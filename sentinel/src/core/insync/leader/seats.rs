//! The list of Sentinels that count for a majority, and how that list changes.
//!
//! The first record needs every Sentinel that any of them knows. Later ones need a majority of the record's list.
//!
//! Any change of the list is safe ([`redoubt_insync::record`]), so the choice is only policy: a Sentinel in reach gets a
//! seat, that of a dead one if there is one, and a Sentinel that nobody knows any more loses its own. With a serving site, only the
//! Sentinels at the master's site get one.

use std::collections::BTreeSet;

use redoubt_insync::Site;
use redoubt_insync::round::Quorum;

use super::Scene;
use crate::core::insync::{Record, Report, Seat};
use crate::core::mistakes::Mistake;

impl Scene<'_> {
    /// The last reports of the Sentinels in reach.
    fn reports(&self) -> impl Iterator<Item = &Report> {
        self.peers.iter().filter(|peer| peer.is_in_reach()).filter_map(|peer| peer.report?.as_ref().ok())
    }

    /// The Sentinels that could vote now, ourselves among them.
    pub fn seats_in_reach(&self) -> BTreeSet<Seat> {
        self.reports().map(|report| report.seat.clone()).chain(self.own_seat()).collect()
    }

    /// The run ids that we or the Sentinels in reach know.
    fn known_to_any(&self) -> BTreeSet<&String> {
        let theirs = self.reports().flat_map(|report| &report.knows);
        theirs.chain(self.peers.iter().map(|peer| peer.run_id)).chain([self.id.0]).collect()
    }

    /// Whether we can expect to know all Sentinels. A quorum of 2 suggests three Sentinels, so knowing three saves the
    /// wait for hellos.
    pub fn has_met_all(&self) -> bool {
        let (quorum, known) = (self.cfg.quorum as usize, self.peers.len() + 1);
        (quorum > 1 && known >= 2 * quorum - 1) || self.has_listened
    }

    /// A majority, unless a planted mistake lets `seats` pass without one.
    pub fn usual_quorum(&self, seats: &BTreeSet<Seat>) -> Quorum {
        let by_hearsay = self.planted.is(Mistake::CountsByHearsay) && 2 * seats.len() > self.peers.len() + 1;
        if by_hearsay { Quorum::Waived } else { Quorum::Majority }
    }

    /// Checks that the Sentinels with the given seats are enough to change `record`.
    pub fn check_majority(&self, record: &Record, seats: &BTreeSet<Seat>) -> Result<(), String> {
        if record.is_majority(seats) || self.usual_quorum(seats) == Quorum::Waived {
            return Ok(());
        }
        let all = &record.seats | &record.former_seats;
        let or_prune = if seats.len() >= all.len() && self.peers.iter().any(|peer| peer.is_down) {
            format!(
                " If they were replaced at other addresses, send SENTINEL PRUNE {} to all Sentinels.",
                self.cfg.name
            )
        } else {
            String::new()
        };
        Err(format!(
            "only {} of the {} Sentinels that keep the record are in reach with their files. Start the others.{or_prune} If their files are lost: {}",
            all.intersection(seats).count(),
            all.len(),
            self.way_out()
        ))
    }

    /// Checks that `seats` include every known Sentinel, as the first in-sync record requires.
    pub fn check_everybody(&self, seats: &BTreeSet<Seat>) -> Result<(), String> {
        let missing =
            self.known_to_any().into_iter().find(|id| !seats.iter().any(|seat| seat.run_id == **id));
        if let Some(id) = missing {
            let peer = self.peer(id);
            let who = peer.map_or(id.clone(), |peer| peer.addr.name(self.announces_hostnames));
            let why = match peer.and_then(|peer| peer.report) {
                Some(Err(text)) => {
                    format!("answers '{text}'. All have to be redoubt-sentinels that allow SENTINEL INSYNC")
                }
                _ => format!(
                    "is out of reach. Start it. If it is gone for good, run `redoubtctl recover`, or send SENTINEL PRUNE {} to all others",
                    self.cfg.name
                ),
            };
            return Err(format!("a first record needs the vote of every Sentinel, and {who} {why}"));
        }
        if seats.len() < self.cfg.quorum as usize {
            return Err(format!(
                "the quorum is {}, and only {} Sentinels have met. Start the others. If they are gone for good: `redoubtctl recover`, or SENTINEL SET {} quorum {}",
                self.cfg.quorum,
                seats.len(),
                self.cfg.name,
                seats.len() / 2 + 1
            ));
        }
        Ok(())
    }

    /// Checks that so many Sentinels are enough for a first record. They find each other only through the nodes, so those
    /// that have met cannot tell by themselves whether one is missing.
    pub fn check_founders(&self, voters: usize) -> Result<(), String> {
        let cfg = &self.cfg;
        let needed = if cfg.founders == 0 { cfg.nodes.len() } else { cfg.founders as usize };
        if voters >= needed {
            return Ok(());
        }
        Err(format!(
            "a first master needs the votes of {needed} Sentinels, and {voters} have met. Start the others. If there are no more, write 'sentinel founders {} {voters}'",
            cfg.name
        ))
    }

    /// The list of Sentinels that `record` should have. Its master is at `site`.
    pub fn seats_wanted(&self, record: &Record, site: Site) -> BTreeSet<Seat> {
        let mut seats = self.seats_in_reach();
        seats.retain(|seat| !self.is_misplaced(seat, record, site));
        // Fewer seats than the quorum could replace no master.
        let is_too_few = record.settings.serving.is_named() && seats.len() < self.cfg.quorum as usize;
        if seats == record.seats || is_too_few {
            return record.seats.clone();
        }
        let known = self.known_to_any();
        let is_replaced = |old: &Seat| seats.iter().any(|seat| seat.run_id == old.run_id);
        let is_struck = |old: &Seat| !known.contains(&old.run_id) && self.has_listened;
        let stays =
            |old: &&Seat| !is_replaced(old) && !is_struck(old) && !self.is_misplaced(old, record, site);
        let absent = record.seats.iter().filter(stays).cloned();
        let (alive, dead): (Vec<Seat>, Vec<Seat>) =
            absent.partition(|old| self.peer(&old.run_id).is_some_and(|peer| !peer.is_down));
        seats.extend(alive);
        let free = record.seats.len().saturating_sub(seats.len());
        seats.extend(dead.into_iter().take(free));
        seats
    }
}
