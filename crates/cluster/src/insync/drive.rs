//! The connection between a node's bus and its [`Leader`]: the scene that it reads, and its actions.

use rand_xoshiro::Xoshiro256PlusPlus;

use super::Duty;
use super::leader::{Action, Leader, Scene};
use crate::Cluster;
use crate::manual_failover::HandOver;

impl Cluster {
    /// Takes all steps that are due for the record of our shard.
    pub(super) fn change_record(&mut self) {
        self.lead(|leader, scene, _| leader.watch(scene));
        while self.lead(|leader, scene, rng| leader.step(scene, rng)) {
            self.update_marks();
        }
        // A change that has failed may have left this node as the record's master.
        self.lead(|leader, scene, _| leader.check_own_port(scene));
    }

    /// Lets the leader act on the present scene, and carries out its actions.
    fn lead<T>(&mut self, act: impl FnOnce(&mut Leader, &Scene<'_>, &mut Xoshiro256PlusPlus) -> T) -> T {
        // The scene borrows all of the bus, so the parts that change are lent out.
        let (mut leader, mut rng) = (std::mem::take(&mut self.insync.own.leader), self.rng.clone());
        let outcome = act(&mut leader, &self.scene(), &mut rng);
        let (actions, shard) = (leader.take_actions(), self.shard());
        (self.insync.own.leader, self.rng) = (leader, rng);
        for action in actions {
            match action {
                Action::Promise(epoch) => self.promise(shard, epoch),
                Action::Keep(record) => self.keep_record(shard, &record),
                Action::Save { step } => self.grant(self.id(), shard, step),
                Action::Request { to, verb, step } => self.send_note(to, shard, verb, step),
                Action::Spread => self.keep(shard).spread_now(),
                Action::Ask(order) => {
                    self.disk.following = false;
                    self.assign_duty(Duty::Obey(order));
                }
                Action::Tell { draft, order, is_new } => {
                    self.become_master(&draft, is_new);
                    self.assign_duty(Duty::Obey(order));
                }
                Action::WakeAt(at) => self.tend_records_at(at),
                Action::Log(level, text) => self.log(level, text),
            }
        }
        outcome
    }

    pub(crate) fn scene(&self) -> Scene<'_> {
        let own = &self.insync.own;
        Scene {
            now: self.now.ms,
            started_at: self.state.started_at,
            config: &self.config,
            members: &self.members,
            me: self.me,
            table: &self.table,
            kept: &self.insync.kept,
            peers: &own.peers,
            promised_elsewhere: own.promised_elsewhere,
            contest: &own.contest,
            summary: self.summary(),
            offset: self.offset,
            data_offset: self.offset.max(self.insync.loaded_offset),
            is_loading: self.state.loading,
            has_set: self.has_set(),
            resigns: self.insync.resigns,
            hands_over: self.hand_over != HandOver::None,
            takes_over: if self.may_take_over() { self.course.asked.map(|(cause, _)| cause) } else { None },
            is_silent: self.is_silent(),
            is_leaving: self.is_leaving(),
            is_in_doubt: self.is_in_doubt(),
            is_failover_paused: self.is_failover_paused(),
            planted: self.planted,
        }
    }
}
