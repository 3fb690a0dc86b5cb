//! The record of a failover for `redoubtctl history`.
//!
//! The new master emits one when its claim is on disk, with the cause, the phases and what it lacked. Every node that
//! learns of the change emits one without those, so that a failover stays on record when its winner is lost.

use redoubt_history::{Cause, Event, Failover, Lacked, Phase};

use super::manual_failover::TAKE_MS;
use super::members::Key;
use super::{Cluster, Ms, NEVER, Output};

/// This node's way from replica to master.
#[derive(Debug, Default)]
pub(super) struct Course {
    /// The cause of the last manual failover, and when it began.
    pub asked: Option<(Cause, Ms)>,
    /// When this replica had all writes of its paused master in that failover.
    pub caught_up_at: Option<Ms>,
    /// The failover that waits for `nodes.conf`, and since when.
    pub won: Option<(Failover, Ms)>,
}

impl Cluster {
    /// Prepares the record of our takeover, while we are still the replica of `master`.
    pub(super) fn note_victory(&mut self, master: Key, was_elected: bool) {
        let (now, old) = (self.now.ms, &self.members[master]);
        let mut failover = self.failover(master, self.me);
        let since_reason = || Phase::series(self.election.since.unwrap_or(now), &[("election", now)]);
        let (cause, phases) = match (self.course.asked, self.course.caught_up_at) {
            _ if !was_elected => (Cause::Takeover, Vec::new()),
            (Some((cause, asked_at)), Some(caught_up_at)) if self.may_take_over() => {
                failover.lacked = Lacked::Nothing;
                (cause, Phase::series(asked_at, &[("catch-up", caught_up_at), ("election", now)]))
            }
            _ if self.may_take_over() => (Cause::Forced, since_reason()),
            _ if self.members[self.me].standing.master_forgot => (Cause::Restarted, since_reason()),
            _ => {
                let (suspected_at, agreed_at) = match old.host.since() {
                    Some(since) => (since, self.election.since.unwrap_or(since)),
                    None => (old.ailing_since, old.failed_at),
                };
                let ends = [("detection", suspected_at), ("agreement", agreed_at), ("election", now)];
                let phases = Phase::series(old.heard_at, &ends);
                (old.cause_of_failure(), if phases.is_empty() { since_reason() } else { phases })
            }
        };
        // The offsets can be compared if we hold the master's history, and nothing of it is still on its way.
        let is_silent = old.has_failed() && old.offset_at <= old.ailing_since;
        let is_comparable = is_silent && self.master_heard_at != NEVER && cause != Cause::Restarted;
        if is_comparable && failover.lacked == Lacked::Unknown {
            failover.lacked = Lacked::by_offsets(old.offset, self.offset);
        }
        self.course.won = Some((Failover { cause: Some(cause), phases, ..failover }, now));
    }

    /// Prepares the record of a loss after which this node is still the master.
    pub(super) fn note_loss_in_place(&mut self, cause: Cause) {
        self.course.won =
            Some((Failover { cause: Some(cause), ..self.failover(self.me, self.me) }, self.now.ms));
    }

    /// Emits the record of our takeover, which is on disk now.
    pub(super) fn record_victory(&mut self) {
        let Some((mut failover, won_at)) = self.course.won.take() else { return };
        failover.epoch = self.members[self.me].config_epoch;
        failover.phases.extend(Phase::series(won_at, &[("promotion", self.now.ms)]));
        let is_late = self.course.asked.is_some_and(|(_, asked_at)| self.now.ms > asked_at + TAKE_MS);
        if failover.lacked == Lacked::Nothing && is_late {
            // The old master may have taken writes again.
            failover.lacked = Lacked::Unknown;
        }
        self.out.push_back(Output::Record(Event::Failover(Box::new(failover))));
    }

    /// Emits a record if `node`, a replica of `former_master` until its last claim, now has the slots in its place.
    pub(super) fn witness(&mut self, node: Key, former_master: Option<Key>) {
        let has_slots = |key| self.members.get(key).map(|node| node.slot_count > 0);
        if let Some(old) = former_master
            && (has_slots(node), has_slots(old)) == (Some(true), Some(false))
        {
            let failover = self.failover(old, node);
            self.out.push_back(Output::Record(Event::Failover(Box::new(failover))));
        }
    }

    fn failover(&self, old: Key, new: Key) -> Failover {
        let (old, new) = (&self.members[old], &self.members[new]);
        let [from, to] = [old, new].map(|node| format!("{}:{}", node.ip, self.replication_port(node)));
        Failover {
            master: new.id.to_string(),
            epoch: new.config_epoch,
            from,
            to,
            was_down: !old.is_up() || old.host.is_silent(),
            ..Failover::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driven_tests::{INBOUND, at, connect, hear, save, started};
    use crate::message::Body;
    use crate::sim::plan::id;
    use crate::tests::{node, outputs};
    use crate::{Command, Input, Takeover};

    fn records(cluster: &mut Cluster) -> Vec<Failover> {
        let failover = |output| match output {
            Output::Record(Event::Failover(failover)) => Some(*failover),
            _ => None,
        };
        outputs(cluster).into_iter().filter_map(failover).collect()
    }

    /// Gives the replica the votes of both other masters, and returns its record, which has to wait for the disk.
    fn elect(replica: &mut Cluster) -> Failover {
        for host in [1, 2] {
            let mut header = node(host, at(0)).header();
            header.current_epoch = replica.current_epoch;
            replica.got_vote(replica.members.find(&id(host)).unwrap(), &header);
        }
        assert_eq!(records(replica), []);
        replica.finish();
        save(replica);
        let [record] = records(replica).try_into().unwrap();
        record
    }

    #[test]
    fn after_a_failure_only_a_loss_that_was_seen_is_on_record() {
        for (seen, lacked) in [(100, Lacked::Unknown), (130, Lacked::AtLeast(30))] {
            let mut replica = started(3);
            let master = replica.members.find(&id(0)).unwrap();
            replica.members[master].offset = seen;
            replica.handle(at(1), Input::Replication { offset: 100, master_heard_at: 0 });
            hear(&mut replica, INBOUND, 1, Body::Fail(id(0)));
            let record = elect(&mut replica);
            assert_eq!((record.cause, record.lacked, record.phases.len()), (Some(Cause::Down), lacked, 4));
            assert_eq!([record.from, record.to], ["10.0.0.1:7000", "10.0.0.4:7000"]);
        }
    }

    #[test]
    fn only_a_replica_that_caught_up_with_a_paused_master_lacked_nothing() {
        for (takeover, cause, lacked) in [
            (Takeover::Agreed, Cause::Switchover, Lacked::Nothing),
            (Takeover::Forced, Cause::Forced, Lacked::Unknown),
        ] {
            let mut replica = started(3);
            connect(&mut replica, 0);
            replica.command(at(1), Command::Failover(takeover)).unwrap();
            replica.master_paused(replica.members.find(&id(0)).unwrap(), 100);
            replica.handle(at(2), Input::Replication { offset: 100, master_heard_at: 2 });
            let record = elect(&mut replica);
            assert_eq!((record.cause, record.lacked), (Some(cause), lacked));
        }
    }

    #[test]
    fn a_witness_records_a_replica_that_took_all_slots_once() {
        let mut witness = started(1);
        for config_epoch in [9, 10] {
            let slots = std::sync::Arc::new((0..=5460).collect());
            hear(&mut witness, INBOUND, 2, Body::Update { node: id(3), config_epoch, slots });
        }
        let [record] = records(&mut witness).try_into().unwrap();
        assert_eq!((record.master, record.epoch, record.cause), (id(3).to_string(), 9, None));
    }
}
