//! The rules that hold between the core's modules, checked in debug builds.
//!
//! Each module changes a part of a master's entry, and relies on the others for the rest. What other processes send reaches
//! all of it, so a release build never stops for a broken rule. The simulators and the tests do.

use super::Core;
use super::link::Channel;
use super::model::{Failover, FailoverState, Master, Reconf};

impl Core {
    /// Checks a master's entry, after everything that was due for it has been done.
    pub(super) fn check_master(&self, m: usize) {
        if !cfg!(debug_assertions) {
            return;
        }
        let master = &self.masters[m];
        assert!(
            master.o_down_since.is_none() || master.me.s_down() || self.tilt.active(),
            "a master is objectively down only if we see it down ourselves"
        );
        assert!(
            master.coming.as_ref().is_none_or(|coming| coming.epoch > master.config_epoch),
            "a configuration never goes back to an older epoch"
        );
        let failover = master.failover.as_ref();
        for (name, replica) in &master.replicas {
            assert_eq!(
                replica.promoted,
                failover.is_some_and(|f| f.promoted.as_ref() == Some(name)),
                "a failover and its replicas agree on which one is promoted"
            );
            assert!(
                replica.reconf == Reconf::None || master.successor().is_some(),
                "replicas are pointed at a new master only after its promotion is proven"
            );
        }
        if let Some(failover) = failover {
            self.check_failover(master, failover);
        }
        master.insync.check(master.leader_epoch);
    }

    fn check_failover(&self, master: &Master, failover: &Failover) {
        let has_reached = |state| failover.state >= state;
        assert!(failover.epoch <= self.epoch, "a failover's epoch has been adopted");
        assert!(master.insync.in_force().is_none(), "only a record replaces a master with an in-sync set");
        assert!(
            !has_reached(FailoverState::SelectSlave) || failover.durable,
            "a leader's own vote is on disk"
        );
        assert!(
            !has_reached(FailoverState::SendSlaveofNoOne) || master.promoted().is_some(),
            "the chosen replica stays known until the failover ends"
        );
        assert!(
            !has_reached(FailoverState::WaitPromotion) || failover.sent,
            "only a promotion that was sent is awaited"
        );
        assert!(
            !has_reached(FailoverState::ReconfSlaves) || master.config_epoch >= failover.epoch,
            "clients hear of a new master in the failover's epoch"
        );
        assert!(
            failover.handover.is_none() || failover.is_coordinated,
            "only a coordinated failover pauses writes"
        );
    }

    /// Checks that entries, links and connections point at each other. Whatever adds or drops an entry saves the state, so
    /// this runs with each write.
    pub(super) fn check_links(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        assert!(self.masters.is_sorted_by_key(|master| master.id), "masters are found by binary search");
        for (m, master) in self.masters.iter().enumerate() {
            for target in master.targets() {
                let link = self.link_of(m, &target).expect("each instance has a link");
                assert!(
                    link.pubsub.is_none() || link.users.len() == 1,
                    "a data node's link is not shared, so its replies have one owner"
                );
                assert!(link.users.contains(&(master.id, target)), "a link knows the instances behind it");
            }
        }
        for (conn, (key, channel)) in &self.conns {
            let link = self.links.get(key).expect("a connection ends with its link");
            let state = if *channel == Channel::Commands { Some(link.commands) } else { link.pubsub };
            assert_eq!(state.and_then(|state| state.id()), Some(*conn), "a link knows its connections");
        }
    }
}
