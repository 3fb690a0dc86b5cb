//! A replica meets its master: it gathers the facts for [`decide`], and carries the verdict out.
//!
//! | the master | who it is | what it holds | it is told of a refusal |
//! |---|---|---|---|
//! | Redoubt | from its introduction | from its introduction, before PSYNC | by `REPLCONF ahead`, and refuses writes (`guard.rs`) |
//! | Redis, Valkey | from the cluster's bus | from the offset and size of the snapshot that it offers | not at all |
//!
//! Whether a replica continues or copies is finally the master's answer to PSYNC. If that is a snapshot, the replica
//! decides again, to learn whether it sets its data aside.

use redoubt_insync::replace::{Fidelity, Master, Objection, Overlap, Own, Tenure, Verdict, decide};
use redoubt_wire::log::Level;

use super::fork::Fork;
use super::hold::{Hold, SEEN_RESTART};
use super::introduction::Introduction;
use super::link::{Queued, ReplicaLink, State, Step, Takeover};
use super::mistakes::Mistake;
use super::role::Replication;

impl Replication {
    /// Whether the incoming snapshot may lack changes that this node holds, and that a client may know of. Valid from
    /// `StartLoad` until the load begins.
    pub fn gives_up_history(&self) -> bool {
        let Some(link) = self.link() else { return false };
        let (own, master, _) = self.facts(link, Tenure::Settled);
        decide(&own, &Master { has_stream: false, ..master }) != Verdict::Copy { keep: false }
    }

    /// The master's description of itself on this connection, which only Redoubt gives.
    pub(super) fn introduction(&self) -> Option<&Introduction> {
        self.link()?.introduction.as_ref()
    }

    /// Whether the master has introduced itself.
    pub fn is_master_introduced(&self) -> bool {
        self.introduction().is_some()
    }

    /// Takes over the master's list of histories, once this replica's data are a beginning of the master's.
    pub(super) fn inherit_histories(&mut self) {
        let is_exact = !self.may_differ();
        if let Some(master) = self.link.as_ref().and_then(|link| link.introduction.as_ref())
            && master.current.0 == self.feed.lineage.replid()
            && is_exact
        {
            self.feed.lineage.inherit(&master.formers);
        }
    }

    /// Whether [`Replication::refuses_snapshot`] must be called before the incoming snapshot is loaded.
    pub fn doubts_snapshot(&self) -> bool {
        self.link().is_some_and(|link| link.doubts_snapshot)
    }

    /// Judges a doubted snapshot that has `offered` keys where this replica has `own`. Returns whether the replica
    /// holds back, and has closed the link. A master that has all its data may still have fewer keys, because some
    /// expired meanwhile.
    pub fn refuses_snapshot(&mut self, now_ms: u64, offered: u64, own: u64) -> bool {
        let was_doubted = self.link.as_mut().is_some_and(|link| std::mem::take(&mut link.doubts_snapshot));
        was_doubted && offered < own - own / 10 && self.meet(now_ms, SEEN_RESTART)
    }

    /// Judges the master's latest reply, if it ends the greeting or is the offer of a master without an introduction.
    /// Returns whether this attempt to synchronise ends.
    pub(super) fn judge_master(&mut self, now_ms: u64) -> bool {
        let Some(link) = &mut self.link else { return false };
        let is_greeted = std::mem::take(&mut link.is_greeted);
        let is_offered = matches!(link.state, State::Announce { .. } | State::Transfer { .. })
            && !std::mem::replace(&mut link.offer_is_judged, true);
        let tenure = match self.introduction() {
            Some(introduction) if is_greeted => self.tenure_by_introduction(now_ms, introduction),
            None if is_offered => self.tenure_by_offer(now_ms),
            None if is_greeted => self.tenure_as_before(),
            _ => return false,
        };
        // The terms of a foreign node's set would make this replica refuse its own master, and end its hold.
        if is_greeted && !self.is_refused_as_foreign(tenure) {
            let is_unrelated =
                self.link().is_some_and(|link| self.facts(link, tenure).0.overlap == Overlap::Unrelated);
            if self
                .link
                .as_mut()
                .is_some_and(|link| link.refuses_master(now_ms, &mut self.feed.insync, is_unrelated))
            {
                return true;
            }
        }
        self.meet(now_ms, tenure)
    }

    /// Whether the node at the master's address is another one, from which this replica takes nothing.
    fn is_refused_as_foreign(&self, tenure: Tenure) -> bool {
        let is_foreign = matches!(tenure, Tenure::Stranger | Tenure::Intruder);
        let Some(link) = self.link().filter(|_| is_foreign) else { return false };
        let (own, master, _) = self.facts(link, tenure);
        matches!(decide(&own, &master), Verdict::Refuse(Objection::Stranger | Objection::Forgot))
    }

    /// Decides about a master of this `tenure`, and acts on that. Returns whether this attempt to synchronise ends.
    fn meet(&mut self, now_ms: u64, tenure: Tenure) -> bool {
        let Some(link) = &self.link else { return false };
        let (own, master, fork) = self.facts(link, tenure);
        let (verdict, introduction) = (decide(&own, &master), link.introduction.clone());
        match verdict {
            Verdict::Refuse(Objection::Stranger) => self.hold_against_stranger(introduction.as_ref()),
            Verdict::Refuse(Objection::Forgot) => self.hold_for_failover(now_ms, tenure),
            _ => self.accept_master(now_ms, introduction),
        }
        match (verdict, fork) {
            (Verdict::Refuse(objection), _) => self.refuse(now_ms, objection),
            (Verdict::GoBack, Some(fork)) => self.turn_back(fork),
            _ => return false,
        }
        true
    }

    /// The inputs of the decision, and the last point that this node shares with its master.
    fn facts(&self, link: &ReplicaLink, tenure: Tenure) -> (Own, Master, Option<Fork>) {
        let (lineage, insync, introduction) =
            (&self.feed.lineage, &self.feed.insync, link.introduction.as_ref());
        let histories = || introduction.into_iter().flat_map(Introduction::histories).chain(link.offered());
        let fork = lineage.last_common_point(histories()).map(|(replid, offset)| Fork {
            replid,
            offset,
            has_changes: lineage.changed_at() > offset,
        });
        let is_current_there = histories().next().is_some_and(|(current, _)| current == lineage.replid());
        let overlap = match fork {
            None => Overlap::Unrelated,
            Some(fork) if (fork.replid, fork.offset) == (lineage.replid(), lineage.offset()) => {
                Overlap::Contained
            }
            Some(fork) if is_current_there => Overlap::Ahead { has_writes: fork.has_changes },
            Some(fork) => Overlap::Forked { has_writes: fork.has_changes },
        };
        let fidelity = if self.has_other_counts && !self.planted.is(Mistake::DropsOtherCounts) {
            Fidelity::Disputed
        } else if self.may_differ() || !link.is_resumable() {
            Fidelity::Changed
        } else {
            Fidelity::Exact
        };
        // A master that hands over by FAILOVER has to send its PSYNC, and is not judged by the set's records.
        let has_set = insync.is_on() && link.takeover == Takeover::None;
        let their_formers = introduction.map_or(&[][..], |master| &master.formers);
        let is_fork_exact = fork.is_some_and(|fork| !lineage.may_share_more(fork.replid, their_formers));
        let own = Own {
            overlap,
            fidelity,
            data_epoch: has_set.then(|| insync.data_epoch().max(self.forks.epoch_of_tail)),
            can_go_back: is_fork_exact && self.forks.missed != fork,
            bond: self.bond(),
        };
        let continues_from = introduction.and_then(|master| master.continues_from);
        let master = Master {
            tenure,
            has_stream: continues_from.zip(fork).is_some_and(|(from, fork)| from <= fork.offset),
            lossless: introduction.and_then(|master| master.lossless),
            is_waiting: introduction.is_some_and(|master| master.is_waiting),
        };
        (own, master, fork)
    }

    /// Ends any hold, and takes in what the master has said.
    fn accept_master(&mut self, now_ms: u64, introduction: Option<Introduction>) {
        if introduction.as_ref().is_some_and(|master| master.started.is_none()) {
            self.end_hold(now_ms, "a person or a supervisor has confirmed it");
        }
        self.custody.hold = None;
        if let Some(master) = introduction {
            master.lossless.into_iter().for_each(|lossless| self.feed.insync.learn_lossless(lossless));
            self.feed.insync.note_master_offset(master.current.1);
            self.forks.met = Some(master);
        }
    }

    /// Ends the attempt without a PSYNC, or without the snapshot that was offered.
    fn refuse(&mut self, now_ms: u64, objection: Objection) {
        let hold = self.hold();
        self.with_link(|link| {
            link.outputs.retain(|queued| !matches!(queued, Queued::Psync));
            if objection == Objection::Waiting {
                link.log(Level::Notice, "The master waits to be told its in-sync set".into());
            }
            match hold {
                Some(Hold::MasterForgot { until_ms }) if link.introduction.is_some() => {
                    link.send(&[
                        b"REPLCONF",
                        b"ahead",
                        until_ms.saturating_sub(now_ms).to_string().as_bytes(),
                    ]);
                    link.state = State::Handshake(Step::Ahead);
                }
                _ => link.retry_later(now_ms),
            }
        });
    }
}
