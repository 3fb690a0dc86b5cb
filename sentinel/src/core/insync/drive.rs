//! The connection between a Sentinel and the [`Leader`] of one master: the scene that it reads, and its actions.

use rand_xoshiro::Xoshiro256PlusPlus;

use super::leader::{Action, Leader, Scene, Voter, Watched};
use crate::core::link::{ConnState, Pending};
use crate::core::model::{Cause, Instance, MasterId, Target};
use crate::core::persist::Deferred;
use crate::core::timers::{Due, Ms};
use crate::core::{Core, Level};

impl Core {
    /// Takes all steps that are due for a master's in-sync record.
    pub(in crate::core) fn tend_record(&mut self, m: usize, now: Ms, due: &mut Due) {
        if self.masters[m].insync.is_concerned {
            self.watch_members(m, now, due);
            self.seat(m);
            self.time_farewell(m, now, due);
            while self.lead(m, now, |leader, scene, rng| leader.step(scene, due, rng)) {}
            self.fail_over_after_end(m, now, due);
        }
    }

    /// SENTINEL FAILOVER for a master with an in-sync set. An error is the reply for the client.
    pub(in crate::core) fn order_failover(&mut self, m: usize, cause: Cause, now: Ms) -> Result<(), String> {
        let has_set = self.has_set(m);
        let ordered = self.lead(m, now, |leader, scene, _| leader.order_failover(scene, cause, has_set));
        if !self.make_way_for_failover(m, cause, ordered.is_ok(), now) {
            ordered?;
        }
        self.masters[m].due = now;
        Ok(())
    }

    /// Ends our change of the record, because the master is reset or removed.
    pub(in crate::core) fn end_change(&mut self, m: usize) {
        self.masters[m].insync.end_change();
        self.carry_out(m, self.tilt.last_look);
    }

    /// Handles the end of the disk write of our own vote or record, whether or not it succeeded.
    pub(in crate::core) fn own_word_written(&mut self, id: MasterId, step: u64, done: bool, now: Ms) {
        let Some(m) = self.index(id) else { return };
        let seat = done.then(|| self.seat(m));
        self.masters[m].insync.count_answer(step, seat);
        self.evaluate(id, now);
    }

    /// Lets the leader act on the present scene, and carries out its actions.
    pub(super) fn lead<T>(
        &mut self,
        m: usize,
        now: Ms,
        act: impl FnOnce(&mut Leader, &Scene<'_>, &mut Xoshiro256PlusPlus) -> T,
    ) -> T {
        // The scene borrows all of the Sentinel, so the parts that change are lent out.
        let (mut leader, mut rng) = (std::mem::take(&mut self.masters[m].insync), self.rng.clone());
        let scene = self.scene_of(m, &leader, now);
        let outcome = act(&mut leader, &scene, &mut rng);
        (self.masters[m].insync, self.rng) = (leader, rng);
        self.carry_out(m, now);
        outcome
    }

    pub(in crate::core) fn scene(&self, m: usize, now: Ms) -> Scene<'_> {
        self.scene_of(m, &self.masters[m].insync, now)
    }

    fn scene_of(&self, m: usize, leader: &Leader, now: Ms) -> Scene<'_> {
        let master = &self.masters[m];
        let watched = |node: &Instance, offset| {
            let link = self.links.get(&node.link)?;
            let preference =
                master.preference(&link.addr, link.seen.as_ref().map_or(0, |seen| seen.priority));
            Some(Watched { key: node.link, link, is_down: node.s_down(), offset, preference })
        };
        let replicas =
            master.replicas.values().filter_map(|it| watched(&it.me, it.me.info_at.map(|_| it.offset)));
        let peers = master.peers.iter().map(|(run_id, peer)| Voter {
            run_id,
            addr: &peer.me.addr,
            is_down: peer.me.s_down(),
            is_connected: self.links.get(&peer.me.link).is_some_and(|link| link.up().is_some()),
            can_be_asked: self.can_be_asked(peer.me.link),
            report: peer.report.as_ref(),
        });
        let listed = || master.cfg.nodes.iter().map(|node| self.link_to_listed(m, node)).collect();
        let subscription = self.link_of(m, &Target::Master).and_then(|link| link.pubsub);
        let hello_ms = self.timers.publish_period;
        Scene {
            now,
            cfg: &master.cfg,
            id: (&self.id, leader.id),
            site: self.globals.site,
            announces_hostnames: self.globals.announce_hostnames,
            named: master.me.link,
            watched: watched(&master.me, None).into_iter().chain(replicas).collect(),
            peers: peers.collect(),
            founding: self.lists_nodes_without_master(m).then(listed),
            promised: master.leader_epoch,
            current_epoch: self.epoch,
            config_epoch: master.config_epoch,
            highest_named: master.newest_config_epoch().max(leader.named_elsewhere),
            is_down: master.o_down_since.is_some(),
            is_sick: self.is_sick_and_free_to_go(m),
            refuges: self.is_stranded(m, now).then(|| self.refuges(m, now).map(|it| it.me.link).collect()),
            successor: master.named_successor.as_ref(),
            is_guarded: master.guard.is_some(),
            is_switching: master.coming.is_some(),
            has_failover: master.failover.is_some(),
            stance: self.stance(m),
            leaves: master.farewell.is_some(),
            has_said_farewell: master.farewell.as_ref().is_some_and(super::Farewell::is_heard),
            is_tilted: self.tilt.active(),
            has_listened: matches!(subscription, Some(ConnState::Up { since, .. }) if now - since > hello_ms * 5 / 4),
            turn_delay_ms: self.turn_delay(m),
            leisure_ms: hello_ms / 8,
            disk_write_ms: self.persist.usual_ms,
            disk_patience_ms: self.persist.patience_ms(now),
            planted: self.planted,
        }
    }

    pub(super) fn carry_out(&mut self, m: usize, now: Ms) {
        for action in self.masters[m].insync.take_actions() {
            match action {
                Action::Promise(epoch) => self.promise(m, epoch),
                Action::RecordKept if self.masters[m].failover.is_some() && self.has_set(m) => {
                    self.abort_failover(m, "-failover-abort-not-elected", now);
                }
                Action::RecordKept => {}
                Action::Save { step } => {
                    let seq = self.save();
                    self.defer(seq, Deferred::OwnWord { master: self.master_id(m), step });
                }
                Action::Request { peer, verb, step } => self.request(m, &Target::Peer(peer), verb, step),
                Action::ReportToAll => self.report_to_all(m),
                Action::Survey { node, step } => self.survey(m, node, step),
                Action::RefreshNodes => self.refresh_nodes(m, now),
                Action::Pause { node, step } => {
                    let words = ["CLIENT", "PAUSE", &self.pause_ms(m).to_string(), "WRITE"];
                    self.send_on(node, &words, Pending::Step("PAUSE", step));
                }
                Action::Unpause(node) => {
                    self.send_on(node, &["CLIENT", "UNPAUSE"], Pending::Ignored("CLIENT"))
                }
                Action::Order { node, order, step } => {
                    self.send_on(
                        node,
                        &["SLAVEOF", "INSYNC", &order.to_string()],
                        Pending::Step("SLAVEOF", step),
                    );
                }
                Action::Promote { node, order } => {
                    self.send_role(m, node, &[["INSYNC".into(), order.to_string()]])
                }
                Action::Gather(plan) => self.gather_members(m, &plan, now),
                Action::Stood => self.masters[m].candidacy.course.stood(now),
                Action::Elected(node) => {
                    self.masters[m].candidacy.course.elected(now);
                    let Some((_, target)) = self.sole_user(node) else { continue };
                    self.event(Level::Warning, "+elected-leader", m, &Target::Master, "");
                    if self.crash_after_election {
                        self.crash();
                    }
                    self.event(Level::Warning, "+selected-slave", m, &target, "");
                }
                Action::CaughtUp => self.masters[m].candidacy.course.caught_up(now),
                Action::Ended(why) => self.report_end(m, why),
                Action::StaysStranded => self.masters[m].stranding.note_failure(now),
                Action::Event(name, tail) => self.event(Level::Warning, name, m, &Target::Master, &tail),
                Action::Log(level, text) => self.log(level, text),
            }
        }
    }
}
