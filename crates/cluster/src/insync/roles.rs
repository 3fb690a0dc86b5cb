//! Roles and slots on the bus follow the record (rule 10).
//!
//! A node that a record makes the master claims the record's slots under a new `configEpoch`, without
//! votes, so plain members see an ordinary failover. The other nodes of the shard follow it once it was told.

use std::sync::Arc;

use redoubt_history::Cause;
use redoubt_insync::{LONGEST_ACK_TIMEOUT_MS, Order, State, Step};
use redoubt_wire::slot_set::SlotSet;

use super::leader::{Draft, Purpose};
use super::{Duty, Mode, Successor};
use crate::id::NodeId;
use crate::manual_failover::{HandOver, REPEAT_MS};
use crate::members::Key;
use crate::message::Header;
use crate::mistakes::Mistake;
use crate::{Cluster, Level, Ms};

/// The first pause between two answers to other nodes' claims on our slots, and the longest. It doubles in between.
const OUTBID_MS: (Ms, Ms) = (100, 10_000);
/// The pause at which a contest is a dispute. A rival that answers four bids in a row has a record with the same slots.
const DISPUTE_MS: Ms = 8 * OUTBID_MS.0;

/// The claims of other nodes on this master's slots that would win on the bus.
#[derive(Debug, Default)]
pub(crate) struct Contest {
    is_open: bool,
    /// The earliest time for the next higher bid, and the pause before it.
    next: (Ms, Ms),
    /// The master that keeps outbidding this one, and the time until which its last claim counts.
    rival: Option<(NodeId, Ms)>,
    /// The slots that other shards have claimed with a higher epoch since this master's last record.
    pub outbid: Option<SlotSet>,
}

impl Contest {
    pub fn due_at(&self) -> Ms {
        if self.is_open { self.next.0 } else { Ms::MAX }
    }

    pub fn is_due(&self, now: Ms) -> bool {
        self.due_at() <= now
    }

    /// The pause before the next bid, or 0 if the last one was not answered in time.
    fn pause(&self, now: Ms) -> Ms {
        if now > self.next.0 + OUTBID_MS.1 { 0 } else { self.next.1 }
    }
}

impl Cluster {
    /// Makes this node the master of the record that it is about to be told, perhaps by a new appointment.
    pub(super) fn become_master(&mut self, draft: &Draft, is_new: bool) {
        let (record, keeps_claim) = (&draft.record, self.keeps_claim(draft));
        if is_new {
            self.begin_outlasting(draft);
            self.set_given_up(false);
        }
        if !draft.keeps_slots {
            self.assign_duty(Duty::BeginTerm(draft.successor));
            self.note_succession(draft);
            self.set_master_role(self.me);
            if keeps_claim {
                // `nodes.conf` has these slots already.
                (self.state.dirty, self.map.dirty) = (true, true);
            } else {
                let others = self.members[self.me].slots.without(&record.slots);
                self.assign(&others, None);
                self.assign(&record.slots, Some(self.me));
            }
            self.table.close_all();
            (self.election, self.state.was_elected) = (Default::default(), true);
            self.end_hand_over();
        }
        let (now, contest) = (self.now.ms, &mut self.insync.own.contest);
        let is_contested = std::mem::take(&mut contest.is_open);
        contest.outbid = None;
        if is_contested {
            let pause = (2 * contest.pause(now)).clamp(OUTBID_MS.0, OUTBID_MS.1);
            contest.next = (now + pause, pause);
        }
        if is_contested || (is_new && !draft.keeps_slots && !keeps_claim) {
            self.current_epoch += 1;
            self.members[self.me].config_epoch = self.current_epoch;
            let text = format!(
                "configEpoch set to {} under the in-sync record of epoch {}",
                self.current_epoch, record.epoch
            );
            self.log(Level::Notice, text);
            self.changed();
        }
    }

    /// Whether this master has merely restarted, so that its claim on the bus needs no new epoch.
    fn keeps_claim(&self, draft: &Draft) -> bool {
        let me = &self.members[self.me];
        // Nodes that have missed the return of a former master to the shard would go on heeding its higher epoch.
        let is_highest =
            self.scene().nodes_of(me.shard).all(|key| self.members[key].config_epoch <= me.config_epoch);
        draft.resumes && me.is_master() && me.slots == draft.record.slots && is_highest
    }

    /// Begins to outlast the predecessors of this node, which `draft` appoints (`leader/hush.rs`).
    fn begin_outlasting(&mut self, draft: &Draft) {
        let is_alone = draft.hush_ms == 0 || self.planted.is(Mistake::OutlastsAtOnce);
        let at = if is_alone { self.now.ms } else { self.now.ms + 2 * LONGEST_ACK_TIMEOUT_MS };
        self.insync.own.outlasts = Some((draft.record.appointed, at));
    }

    /// Stores that this master has outlasted its predecessors, when the time has come.
    pub(super) fn note_outlasting(&mut self) {
        let Some((appointed, at)) = self.insync.own.outlasts else { return };
        if self.now.ms < at {
            return self.tend_records_at(at);
        }
        self.keep(self.shard()).outlasted = appointed;
        (self.insync.own.outlasts, self.insync.disk.dirty) = (None, true);
    }

    /// Logs a takeover, and prepares its entry in the history.
    fn note_succession(&mut self, draft: &Draft) {
        let purpose = draft.plan.purpose;
        if purpose == Purpose::Restore {
            self.log(
                Level::Warning,
                "A backup was restored on this master: the in-sync set begins anew with it".into(),
            );
        }
        if purpose == Purpose::Replace(Cause::PowerCut) {
            let text = "The in-sync set is back from a power cut, and goes on with this node's copy, which is the fullest. \
                Writes that were acknowledged just before the cut may be lost.";
            self.log(Level::Warning, text.into());
        }
        let Some(master) = self.members[self.me].master() else {
            if let Purpose::Replace(cause @ (Cause::AcceptLoss | Cause::PowerCut)) = purpose {
                self.note_loss_in_place(cause);
            }
            return;
        };
        self.log(Level::Notice, "Failover election won: I'm the new master.".into());
        self.election.since = self.insync.own.leader.due_since();
        self.note_victory(master, true);
        if let (Some((failover, _)), Purpose::Replace(cause)) = (&mut self.course.won, purpose) {
            failover.cause = Some(cause);
            failover.was_host_silent = cause == Cause::Down
                && self.members[master].host.explains_failover(self.config.node_timeout_ms, self.now.ms);
            failover.was_in_sync =
                draft.successor == Successor::Member && draft.record.settings.replies_wait();
        }
    }

    /// Makes this node a replica of the record's master, once that was told the record and has announced its role.
    pub(super) fn follow_record(&mut self) {
        if self.own_kept().is_some() && self.record().is_none() && !self.disk.following {
            // A usual election has made this node a replica while it tried to write a first record.
            return self.follow_master();
        }
        let (Some(kept), Some(record)) = (self.own_kept(), self.record().cloned()) else { return };
        if record.settings.is_automatic && self.insync.summary.is_none() {
            // The engine may know that an operator has ended the set, and made this node the master, just before a crash.
            return;
        }
        let was_told = (record.appointed..=record.epoch).contains(&kept.told);
        let is_master =
            |key: &Key| self.members[*key].is_master() && self.members[*key].shard == self.shard();
        let master = record.master.addr.and_then(|id| self.members.find(&id)).filter(is_master);
        let Some(master) = master.filter(|key| was_told && *key != self.me) else { return };
        let has_left_its_master = self.members[self.me].is_replica() && !self.disk.following;
        let is_candidate = has_left_its_master && self.insync.own.leader.due_since().is_some();
        if is_candidate || self.is_changing_record() || self.is_given_up() {
            return;
        }
        let own = &mut self.insync.own;
        let is_news = std::mem::replace(&mut own.followed, record.appointed) != record.appointed;
        own.leader.appointed = 0;
        if self.members[self.me].master() == Some(master) {
            if is_news || !self.disk.following {
                self.follow_master();
            }
            return;
        }
        let name = self.name(master);
        self.log(
            Level::Notice,
            format!("Configuration change detected. Reconfiguring myself as a replica of {name}"),
        );
        let (ours, was_master) = (self.members[self.me].slots.clone(), self.members[self.me].is_master());
        self.assign(&ours.without(&record.slots), None);
        self.assign(&ours.common(&record.slots), Some(master));
        self.witness(master, was_master.then_some(self.me));
        self.insync.own.contest = Contest::default();
        self.follow(master);
    }

    /// Makes a master that hands over give up its proofs, so that its successor need not wait for them to expire.
    pub(super) fn yield_if_due(&mut self) {
        let Some(me) = self.summary().filter(|me| self.serves_set() && !me.is_sealed) else { return };
        let order = Order { epoch: me.promised.max(me.terms.epoch + 1), copy: me.copy, step: Step::Yield };
        if !matches!(self.hand_over, HandOver::Giving { .. }) || self.insync.own.leader.leads().is_some() {
            return;
        }
        if self.now.ms < self.insync.own.yield_at {
            return self.tend_records_at(self.insync.own.yield_at);
        }
        self.insync.own.yield_at = self.now.ms + REPEAT_MS;
        self.assign_duty(Duty::Obey(order));
    }

    /// The part of another node's claim that may be granted. A master with a set keeps its own slots, and answers a
    /// claim that would win elsewhere with a new record and a higher epoch.
    pub(crate) fn without_own_slots(&mut self, of: Key, config_epoch: u64, claimed: SlotSet) -> SlotSet {
        let me = &self.members[self.me];
        if !self.obeys_record() || me.slot_count == 0 {
            return claimed;
        }
        let others = claimed.without(&me.slots);
        if others == claimed {
            return others;
        }
        if config_epoch > me.config_epoch && self.members[of].shard != me.shard {
            self.insync.own.contest.outbid.get_or_insert_default().extend(&claimed.common(&me.slots));
        }
        if config_epoch >= me.config_epoch {
            (self.insync.own.contest.is_open, self.insync.dirty) = (true, true);
        }
        if self.insync.own.contest.pause(self.now.ms) >= DISPUTE_MS && !self.scene().is_migrating() {
            self.begin_dispute(of);
        }
        others
    }

    /// Stops this master for a node timeout, because `rival` holds some of its slots too.
    pub(super) fn begin_dispute(&mut self, rival: Key) {
        if self.dispute().is_none() {
            self.log(Level::Warning, format!("This master stops serving: {}", self.dispute_text(rival)));
            // The rival has to be pinged often from now on (`watch`).
            self.wake_at(self.now.ms);
        }
        self.insync.own.contest.rival =
            Some((self.members[rival].id, self.now.ms + self.config.node_timeout_ms));
        self.state.dirty = true;
    }

    /// The master of another shard that holds some of our slots too, and the time at which that counts as over. Neither
    /// may serve until then, since only an operator can say whose keys are the right ones.
    pub(crate) fn dispute(&self) -> Option<(Key, Ms)> {
        let (id, until) = self.insync.own.contest.rival.filter(|(_, until)| self.now.ms < *until)?;
        Some((self.members.find(&id)?, until))
    }

    pub(super) fn dispute_text(&self, rival: Key) -> String {
        format!(
            "{} was given slots of this shard. Compare CLUSTER INSYNC on both masters, and run CLUSTER DELSLOTS for the \
             common slots on the one whose keys are to be given up",
            self.scene().node_name(rival)
        )
    }

    /// Whether claims on the bus leave this node's role and keys alone.
    pub(crate) fn obeys_record(&self) -> bool {
        self.has_set() && !self.planted.is(Mistake::ClaimsBeatRecord)
    }

    /// The slots that this master may claim and serve: with a set, those that its record lists or that it has just taken.
    pub(crate) fn claimable(&self, slots: &Arc<SlotSet>) -> Arc<SlotSet> {
        let Some(record) = self.record().filter(|record| record.slots != *slots) else {
            return slots.clone();
        };
        let mut allowed = SlotSet::clone(&record.slots);
        self.table.defended.iter().for_each(|taken| allowed.extend(taken));
        Arc::new(slots.common(&allowed))
    }

    /// Whether the record that this master was told last agrees with it on which of `slots` are the shard's.
    pub(crate) fn record_agrees(&self, slots: &SlotSet) -> bool {
        let ours = self.members[self.me].slots.common(slots);
        self.serves_set()
            && self.record().zip(self.summary()).is_some_and(|(record, me)| {
                record.epoch == me.terms.epoch && record.slots.common(slots) == ours
            })
    }

    /// Whether this master needs no contact with the other masters: its replies wait for a replica, or it would hear
    /// of a successor from its seats.
    pub(crate) fn is_guarded_by_set(&self) -> bool {
        let Some((me, record)) = self.summary().zip(self.record()) else { return false };
        let waits =
            me.terms.settings.replies_wait() && !record.replicas.is_empty() && record.epoch == me.terms.epoch;
        self.members[self.me].is_master()
            && me.state != State::Off
            && (waits || self.scene().check_majority(record).is_ok())
    }

    /// Whether a request for a usual vote concerns a shard that only a record can give a master.
    pub(crate) fn is_for_shard_with_set(&self, master: Key, request: &Header) -> bool {
        let shard = self.members[master].shard;
        // Another program in a shard has ended its automatic set, though no node may be left there to say so.
        let binds = |is_automatic: bool| !is_automatic || request.marks.insync.knows_automatic;
        let record = self.insync.kept.get(&shard).and_then(|kept| kept.in_force());
        let is_on = |key: Key| {
            self.members[key].insync.mode == Mode::On && binds(self.members[key].insync.is_automatic)
        };
        (record.is_some_and(|record| binds(record.settings.is_automatic))
            || self.scene().nodes_of(shard).any(is_on))
            && request.marks.insync.mode != Mode::Ended
            && !self.planted.is(Mistake::ElectsAsUsual)
    }
}
