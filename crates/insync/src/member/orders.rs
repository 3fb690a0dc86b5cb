//! A node obeys a leader's orders (rule 5).

use super::{Member, Output, Provenance, Role};
use crate::master_state::MasterState;
use crate::mistakes::Mistake;
use crate::{Ms, Order, Set, Settings, Step, Terms};

impl Member {
    /// Applies a leader's order, at replication offset `end`. After an `Ask` the driver makes the node a
    /// master at once.
    ///
    /// # Errors
    /// Returns the reason if the node refuses the order.
    pub fn obey(&mut self, now: Ms, end: u64, order: &Order) -> Result<(), String> {
        let Order { epoch, copy, ref step } = *order;
        if copy != self.copy && !self.planted.is(Mistake::ObeysForAnother) {
            return Err(format!("this node holds copy {}, not {copy}", self.copy));
        }
        self.copy = copy;
        let newest = self.membership.newest_epoch();
        if epoch < newest {
            return Err(format!("this node has heard of epoch {newest}, which is newer than {epoch}"));
        }
        if self.is_unfit_master() && matches!(step, Step::Tell { settings, .. } if !settings.is_on()) {
            return Err(
                "the data files of this node are damaged, so it does not serve without an in-sync set".into(),
            );
        }
        self.note_feeding(now, end);
        let is_repeated = epoch == self.membership.terms.epoch;
        let is_automatic = self.is_automatic();
        match (step, &mut self.role) {
            (Step::Tell { .. }, Role::Serving(_) | Role::Plain) if is_repeated => {}
            (&Step::End(why), _) if is_automatic && !is_repeated => self.end_set(epoch, end, why),
            (Step::End(_), _) => return Err("this node has no automatic in-sync set".into()),
            (Step::Widen, Role::Serving(master_state)) if is_repeated => master_state.widen(now),
            (&Step::SilentHost(replica), Role::Serving(master_state)) if is_repeated => {
                master_state.note_silent_host(replica)
            }
            (Step::Widen | Step::SilentHost(_), _) => {
                return Err(format!("this node does not serve the record of epoch {epoch}"));
            }
            _ if is_repeated => return Err(format!("the record of epoch {epoch} was told already")),
            // Yield only after our own initial wait: a successor that does not wait must not cut it short.
            (Step::Yield, Role::Serving(master_state)) if now >= master_state.waits_until => {
                master_state.has_yielded = true
            }
            (Step::Yield, _) => return Err("this node does not serve an in-sync set yet".into()),
            // Sentinels that have not met may both win this epoch. Accept only one `Ask`, so that only one of them
            // writes a first record.
            (Step::Ask(..), _) if epoch == self.membership.promised => {
                return Err(format!("this node was asked in epoch {epoch} already"));
            }
            (Step::Ask(set, _), Role::Serving(master_state)) => master_state.name(set),
            (Step::Ask(set, _), Role::Plain) if set.replicas() == 0 => self.membership.agreed = Some(epoch),
            (Step::Ask(..), _) => (self.role, self.membership.agreed) = (Role::Waiting, Some(epoch)),
            (&Step::Tell { ref set, settings, ack_timeout_ms, hush_ms, lossless_since }, role) => {
                if !matches!(role, Role::Serving(_)) {
                    if self.membership.agreed != Some(epoch) {
                        return Err(format!("this node has not agreed to be the master in epoch {epoch}"));
                    }
                    self.begin_serving(now, end, hush_ms, settings);
                }
                self.take_record(Terms { epoch, ack_timeout_ms, settings, shard: self.shard }, set);
                self.note_losses(epoch, lossless_since);
                if !settings.is_on() {
                    // The end of the set releases all replies.
                    self.vouched = end;
                }
            }
        }
        if let &Step::Ask(_, lossless_since) = step {
            self.note_asked(epoch, lossless_since);
        }
        self.membership.promise(epoch);
        Ok(())
    }

    /// The time until which a former master may answer reads (rule 9). The leader has asked for a wait of `hush_ms`.
    fn end_of_former_leases(&self, hush_ms: Ms) -> Ms {
        if hush_ms == 0 || self.planted.is(Mistake::AnswersAtOnce) {
            return 0;
        }
        // The old master may be using an older record than the leader has seen, so its T may be the one that we know.
        let longest_ms = hush_ms.max(2 * self.membership.terms.ack_timeout_ms);
        let assumed_ms = self.planted.is(Mistake::AssumesShortLease).then_some(50);
        self.fed.1 + self.heard_lease_ms.or(assumed_ms).unwrap_or(longest_ms)
    }

    fn begin_serving(&mut self, now: Ms, end: u64, hush_ms: Ms, settings: Settings) {
        let waits_until = self.end_of_former_leases(hush_ms);
        // A master that was restored into an empty folder may know nothing of the in-sync set, and would ask to end it.
        let knows_nothing = self.provenance == Provenance::Restored && !self.settings.is_on();
        // The end of a set that never began only releases the master. Its directives may ask for one again by now.
        let is_release = self.shard != 0 && !settings.is_on() && !self.is_on();
        if self.is_waiting() && !is_release || knows_nothing || self.settings.is_automatic {
            self.adopt_from_record(settings, self.membership.terms.settings);
        }
        let master_state = MasterState::new(self.copy, now, end, waits_until, self.planted);
        self.take_role(Role::Serving(Box::new(master_state)));
    }

    fn take_record(&mut self, terms: Terms, set: &Set) {
        let begins = !self.is_on();
        let Role::Serving(master_state) = &mut self.role else { return };
        let was_alone = master_state.set.replicas() == 0;
        self.membership.serve(terms);
        self.solitude.answer();
        self.served = terms.settings.is_automatic.then(|| (terms.epoch, set.clone()));
        (self.provenance, self.is_damaged) = (Provenance::Trusted, false);
        master_state.told(terms, set, &mut self.outputs);
        let (epoch, replicas) = (terms.epoch, master_state.replica_names().join(", "));
        let line = if !terms.settings.is_on() {
            self.release_replies();
            Output::Notice(format!(
                "The in-sync set has ended with epoch {epoch}: replication is asynchronous"
            ))
        } else if begins && terms.settings.is_automatic {
            Output::Notice(format!("An in-sync set begins with epoch {epoch} (target-sync-replicas auto)"))
        } else if replicas.is_empty() {
            Output::Warning(format!(
                "This master is alone in the in-sync set of epoch {epoch}: no node can take over until a replica has joined"
            ))
        } else if was_alone && terms.settings.is_automatic {
            Output::Notice(format!(
                "Writes are protected: the in-sync set of epoch {epoch} has this master and {replicas}"
            ))
        } else {
            Output::Notice(format!("The in-sync set of epoch {epoch} has this master and {replicas}"))
        };
        self.outputs.push_back(line);
    }
}
