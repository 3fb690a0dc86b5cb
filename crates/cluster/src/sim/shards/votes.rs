//! The rules about votes and records (2, 3 and 5), checked on the notes that nodes send. A breach of one seldom costs a
//! write in the same run, so waiting for the promise to break would miss most.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_insync::record::Seat;

use crate::id::NodeId;
use crate::insync::{Note, Records, Verb};
use crate::sim::world::World;

#[derive(Debug, Default)]
pub(super) struct Votes {
    /// The verb and the epoch of each request, by its step.
    requests: BTreeMap<u64, (Verb, u64)>,
    /// The highest epoch in which each seat has voted.
    promised: BTreeMap<u64, u64>,
    /// The seats that have confirmed each leader's record of an epoch.
    confirmed: BTreeMap<(NodeId, u64), BTreeSet<Seat>>,
}

impl World {
    /// Checks a note that the node `from` sends.
    pub(in crate::sim) fn check_note(&mut self, host: usize, from: NodeId, note: &Note, to: usize) {
        let votes = &mut self.shards.votes;
        let (verb, epoch) = match (note.verb, votes.requests.get(&note.step)) {
            _ if self.hosts[to].classic => {
                return self
                    .checks
                    .break_rule(self.now, format!("host {host} sent a note to a classic node"));
            }
            (Verb::Vote | Verb::Write, _) => {
                votes.requests.insert(note.step, (note.verb, note.epoch));
                return;
            }
            (Verb::Yes, Some(request)) => *request,
            _ => return,
        };
        let stored = Records::parse(&self.hosts[host].records).ok();
        let stored = stored.as_ref().and_then(|records| records.kept.get(&note.shard));
        let promised = votes.promised.entry(note.seat).or_default();
        let what = match verb {
            _ if stored.is_none_or(|kept| kept.promised < epoch) => "gave a promise that is not on its disk",
            Verb::Vote if epoch <= *promised => "voted twice in an epoch",
            Verb::Vote => return *promised = epoch,
            _ if epoch < *promised => "confirmed a record below its promise",
            _ => {
                let seat = Seat { run_id: from.to_string(), id: note.seat };
                votes.confirmed.entry((note.to, epoch)).or_default().insert(seat);
                return;
            }
        };
        self.checks.break_rule(self.now, format!("host {host} {what}"));
    }

    /// Checks that a majority has confirmed the record that a host's bus tells its engine now.
    pub(super) fn check_told(&mut self, host: usize, epoch: u64) {
        let Some(bus) = self.bus(host) else { return };
        let Some(kept) = bus.insync.kept.get(&bus.shard()).filter(|kept| kept.epoch() == epoch) else {
            return;
        };
        let mut seats = self.shards.votes.confirmed.get(&(bus.id(), epoch)).cloned().unwrap_or_default();
        seats.insert(Seat { run_id: bus.id().to_string(), id: kept.seat });
        if kept.record.as_ref().is_some_and(|record| !record.is_majority(&seats)) {
            self.checks.break_rule(self.now, format!("host {host} is told a record that no majority has"));
        }
    }
}
