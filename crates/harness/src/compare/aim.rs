//! Whom a fault hits: from its targets to seats, by the roles of the moment.

use rand::seq::SliceRandom;

use super::faults::Injector;
use super::schedule::{self, Action, Fault, Target};
use super::stage::ASK_LIMIT;

impl Injector<'_> {
    /// The seats of a fault's targets. `seed` chooses among equals.
    pub async fn aim(&mut self, fault: &Fault, seed: u64) -> Vec<usize> {
        let due_us = self.traffic.now_us() + ASK_LIMIT.as_micros() as u64;
        let infos = self.stage.look(&self.cut_off()).await;
        self.note_delay(due_us);
        let (stage, order) = (&*self.stage, self.order);
        let (master, half) = (stage.masters[0], &stage.masters[..stage.masters.len().div_ceil(2)]);
        let is_replica = |seat: usize| seat != master && stage.shard(0).any(|node| node == seat);
        let set = infos[master].get("insync_set").filter(|set| set.contains(','));
        let is_member = |seat: usize| {
            let copy = infos[seat].get("insync_copy");
            set.zip(copy).is_some_and(|(set, copy)| set.contains(copy))
        };
        let holders = stage.shard(0).filter(|node| *node == master || is_member(*node));
        let holders = stage.seats_on(&Vec::from_iter(holders.map(|node| stage.host_of(node))));
        let zone = |seat: usize| order.scenario.zone_of(order.mode, stage.host_of(seat));

        let same_action = self.active.iter().filter(|active| active.fault.action == fault.action);
        let taken = Vec::from_iter(same_action.flat_map(|active| active.seats.iter().copied()));
        let mut free = Vec::from_iter(match fault.action {
            Action::HangSentinel => 0..stage.sentinels().len(),
            action if action.hits_whole_host() => 0..stage.seat_count(),
            _ => 0..infos.len(),
        });
        free.shuffle(&mut schedule::generator(seed));
        free.retain(|seat| !taken.contains(seat));
        if fault.is_drawn && fault.action == Action::LoseVolume {
            // No system keeps what was only on the lost volume. A cluster gets its node back only at the end of the
            // pass, so it loses one at most.
            let is_alone = self.strangers.is_empty() && taken.is_empty();
            free.retain(|seat| is_alone && stage.is_redundant(seat % stage.masters.len(), &infos));
        }
        let mut seats = Vec::new();
        for target in &fault.target {
            let in_turn = stage.masters[self.turns % stage.masters.len()];
            self.turns += usize::from(*target == Target::NextMaster);
            let fits = |seat: &mut usize| match target {
                Target::Master => *seat == master,
                Target::NextMaster => *seat == in_turn,
                Target::Replica => is_replica(*seat),
                Target::SyncReplica => is_replica(*seat) && (set.is_none() || is_member(*seat)),
                Target::Voter => !holders.contains(seat),
                Target::Zone => zone(*seat) == zone(master),
                Target::Standby => zone(*seat) != zone(master),
                Target::HalfOfMasters => half.contains(seat),
                Target::AllMasters => stage.masters.contains(seat),
                Target::Any | Target::All => true,
            };
            let is_several = matches!(
                target,
                Target::Zone | Target::Standby | Target::HalfOfMasters | Target::AllMasters | Target::All
            );
            seats.extend(free.extract_if(.., fits).take(if is_several { usize::MAX } else { 1 }));
        }
        seats
    }
}
