//! The list of Sentinels that count for a majority, and how that list changes.
//!
//! The first record needs every Sentinel that any of them knows. Later ones need a majority of the record's list.
//!
//! Any change of the list is safe ([`redoubt_insync::record`]), so the choice is only policy: a Sentinel in reach gets a
//! seat, that of a dead one if there is one, and a Sentinel that nobody knows any more loses its own.

use std::collections::BTreeSet;

use super::{Record, Report, Seat};
use crate::core::Core;
use crate::core::link::ConnState;
use crate::core::mistakes::Mistake;
use crate::core::model::Target;
use crate::core::timers::Ms;

impl Core {
    /// The last reports of the Sentinels in reach.
    fn reports(&self, m: usize) -> impl Iterator<Item = &Report> {
        let peers = self.masters[m].peers.iter().filter(move |(id, _)| self.in_reach(m, id));
        peers.filter_map(|(_, peer)| peer.report.as_ref()?.as_ref().ok())
    }

    /// The Sentinels that could vote now, ourselves among them.
    pub(super) fn seats_in_reach(&self, m: usize) -> BTreeSet<Seat> {
        let own = self.masters[m].insync.id.map(|id| Seat { run_id: self.id.clone(), id });
        self.reports(m).map(|report| report.seat.clone()).chain(own).collect()
    }

    /// The run ids that we or the Sentinels in reach know.
    fn known_to_any(&self, m: usize) -> BTreeSet<&String> {
        let theirs = self.reports(m).flat_map(|report| &report.knows);
        theirs.chain(self.masters[m].peers.keys()).chain([&self.id]).collect()
    }

    /// Whether every Sentinel that watches the master has had time to send a hello message.
    fn has_listened(&self, m: usize, now: Ms) -> bool {
        let subscription = self.link_of(m, &Target::Master).and_then(|link| link.pubsub);
        matches!(subscription, Some(ConnState::Up { since, .. }) if now - since > self.timers.publish_period * 5 / 4)
    }

    /// Whether we can expect to know all Sentinels. A quorum of 2 suggests three Sentinels, so knowing three saves the
    /// wait for hellos.
    pub(super) fn has_met_all(&self, m: usize, now: Ms) -> bool {
        let (quorum, known) = (self.masters[m].cfg.quorum as usize, self.masters[m].peers.len() + 1);
        (quorum > 1 && known >= 2 * quorum - 1) || self.has_listened(m, now)
    }

    /// Checks that the Sentinels with the given seats are enough to change `record`.
    pub(super) fn check_majority(
        &self,
        m: usize,
        record: &Record,
        seats: &BTreeSet<Seat>,
    ) -> Result<(), String> {
        let by_hearsay =
            self.planted.is(Mistake::CountsByHearsay) && 2 * seats.len() > self.masters[m].peers.len() + 1;
        if record.is_majority(seats) || by_hearsay {
            return Ok(());
        }
        let all = &record.seats | &record.former_seats;
        Err(format!(
            "only {} of the {} Sentinels that keep the record are in reach with their files. Start the others. If their files are lost: {}",
            all.intersection(seats).count(),
            all.len(),
            self.way_out(m)
        ))
    }

    /// Checks that `seats` include every known Sentinel, as the first in-sync record requires.
    pub(super) fn check_everybody(&self, m: usize, seats: &BTreeSet<Seat>) -> Result<(), String> {
        let master = &self.masters[m];
        let missing =
            self.known_to_any(m).into_iter().find(|id| !seats.iter().any(|seat| seat.run_id == **id));
        if let Some(id) = missing {
            let peer = master.peers.get(id);
            let who = peer.map_or(id.clone(), |peer| peer.me.addr.name(self.globals.announce_hostnames));
            let why = match peer.and_then(|peer| peer.report.as_ref()) {
                Some(Err(text)) => {
                    format!("answers '{text}'. All have to be redoubt-sentinels that allow SENTINEL INSYNC")
                }
                _ => format!(
                    "is out of reach. Start it. If it is gone for good, run `redoubtctl recover`, or send SENTINEL PRUNE {} to all others",
                    master.name()
                ),
            };
            return Err(format!("a first record needs the vote of every Sentinel, and {who} {why}"));
        }
        if seats.len() < master.cfg.quorum as usize {
            return Err(format!(
                "the quorum is {}, and only {} Sentinels have met. Start the others. If they are gone for good: `redoubtctl recover`, or SENTINEL SET {} quorum {}",
                master.cfg.quorum,
                seats.len(),
                master.name(),
                seats.len() / 2 + 1
            ));
        }
        Ok(())
    }

    /// The list of Sentinels that `record` should have.
    pub(super) fn seats_wanted(&self, m: usize, record: &Record, now: Ms) -> BTreeSet<Seat> {
        let mut seats = self.seats_in_reach(m);
        if seats == record.seats {
            return seats;
        }
        let known = self.known_to_any(m);
        let is_replaced = |old: &Seat| seats.iter().any(|seat| seat.run_id == old.run_id);
        let is_struck = |old: &Seat| !known.contains(&old.run_id) && self.has_listened(m, now);
        let absent = record.seats.iter().filter(|old| !is_replaced(old) && !is_struck(old)).cloned();
        let (alive, dead): (Vec<Seat>, Vec<Seat>) = absent
            .partition(|old| self.masters[m].peers.get(&old.run_id).is_some_and(|peer| !peer.me.s_down()));
        seats.extend(alive);
        let free = record.seats.len().saturating_sub(seats.len());
        seats.extend(dead.into_iter().take(free));
        seats
    }
}
