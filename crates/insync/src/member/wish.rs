//! The record that a master asks for, and the calls by which it wakes the Sentinels until it has one (rules 7 and 8).

use super::{Member, Output, Role};
use crate::master_state::MasterState;
use crate::mistakes::Mistake;
use crate::{Ms, Wish};

/// The initial and the maximum delay between two wake-up calls to the Sentinels.
const WAKE_MS: (Ms, Ms) = (50, 2000);

/// The pending wake-up call to the Sentinels.
#[derive(Clone, Debug)]
pub(super) struct Call {
    need: Need,
    pub repeat_at: Ms,
    /// The delay after that repetition.
    next_pause_ms: Ms,
}

/// The reason to wake the Sentinels.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Need {
    /// The epoch of the record that the node knows.
    epoch: u64,
    wish: Option<Wish>,
    needs_successor: bool,
}

/// Whether replies would wait for a set that has no replica.
fn is_lonely(wish: &Wish) -> bool {
    wish.set.replicas() == 0 && wish.settings.replies_wait()
}

impl Member {
    /// Wakes the Sentinels if the node needs a record: at once for a new need, and ever more rarely for the same.
    pub(super) fn call_voters(&mut self, now: Ms) {
        let need = Need {
            epoch: self.membership.terms.epoch,
            wish: self.wish(),
            needs_successor: self.needs_successor(),
        };
        if need.wish.is_some() && self.is_serving() && !self.planted.is(Mistake::ForgetsItsWish) {
            self.solitude.ask();
        }
        if let (Some(wish), Some((_, served)), Role::Serving(_)) = (&need.wish, &mut self.served, &self.role)
        {
            // A leader may write that set, and promote its replica, without this master hearing of it.
            served.0.extend(&wish.set.0);
        }
        if need.wish.is_none() && !need.needs_successor && !self.is_waiting() {
            self.call = None;
            return;
        }
        let pause_ms = match &self.call {
            Some(call) if call.need == need && now < call.repeat_at => return,
            Some(call) if call.need == need => call.next_pause_ms,
            _ => WAKE_MS.0,
        };
        self.call =
            Some(Call { need, repeat_at: now + pause_ms, next_pause_ms: (2 * pause_ms).min(WAKE_MS.1) });
        self.outputs.push_back(Output::Wake);
    }

    /// The wish of the last update, unless the node has learned of another record since.
    pub(super) fn last_wish(&self) -> Option<Wish> {
        let need = &self.call.as_ref()?.need;
        if need.epoch == self.membership.terms.epoch { need.wish.clone() } else { None }
    }

    /// Whether the best record for this master has no replica, even if it may not ask for that yet.
    pub(super) fn would_be_alone(&self) -> bool {
        self.best_record().as_ref().is_some_and(is_lonely)
    }

    /// The number of replicas that the in-sync set should have. A master that needs a successor adds a spare, if its
    /// successor would otherwise have too few. If that needs a second zone, all spares join, since it is not known yet.
    pub(super) fn target(&self) -> u32 {
        let wanted = self.wanted();
        let spreads = (self.needs_successor() && self.zoning.needs_second && wanted.is_on())
            || self.named_successor().is_some();
        if spreads || self.is_leaving_site() || self.master_state().is_some_and(MasterState::is_wide) {
            return crate::MOST_REPLICAS;
        }
        let floor = if self.needs_successor() && wanted.min > 0 { wanted.min + 1 } else { 0 };
        wanted.replicas().max(floor).min(crate::MOST_REPLICAS)
    }

    /// The record that this master asks for. Its last replica stays in the set until its disk can stand in for that.
    /// It also stays while the master shuts down: when all nodes stop, the set then does not depend on one disk.
    pub(super) fn wish(&self) -> Option<Wish> {
        let is_ready = self.is_ready_to_be_alone() || self.planted.is(Mistake::GoesAloneUnsynced);
        let stays_up = !self.is_shutting_down || self.planted.is(Mistake::ShutsDownAlone);
        let may_go_alone = !self.is_serving() || (is_ready && stays_up);
        self.best_record().filter(|wish| may_go_alone || !is_lonely(wish))
    }

    fn best_record(&self) -> Option<Wish> {
        match &self.role {
            Role::Serving(master_state) => {
                // Only a later record ends the doubt whether a leader has taken up a wish to be alone.
                master_state.wish(self.wanted(), self.target(), self.paused, self.solitude.was_asked())
            }
            _ if self.is_unfit_master() => None,
            Role::Plain | Role::Waiting if self.wanted().is_on() && !self.is_on() => {
                Some(Wish { set: [self.copy].into_iter().collect(), settings: self.wanted() })
            }
            _ => None,
        }
    }
}
