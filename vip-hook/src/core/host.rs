//! Tracks the virtual addresses on this host: the platform's results, netlink's reports, and other hosts' claims.

use super::holder::Holder;
use super::probe::Claim;
use super::slot::{DROP_RETRY, RESTORE_SPACING, Slot};
use super::types::{Action, AddressState, Level, Now};

/// The minimum interval between defences of an address (RFC 5227, 2.4 (c): DEFEND_INTERVAL).
const DEFEND_INTERVAL: std::time::Duration = std::time::Duration::from_secs(10);

impl Holder {
    /// Carries out the address actions that are due.
    pub(super) fn go_on_with_slots(&mut self, now: Now) {
        if self.suspended_until.is_some_and(|until| now >= until) {
            self.end_suspension("no new proof has come");
        }
        let indices: Vec<usize> = self.slots.keys().copied().collect();
        for index in indices {
            let interval = self.settings.announce_interval;
            let Some(slot) = self.slots.get_mut(&index) else { continue };
            if slot.retry_drop.is_some_and(|at| now >= at) {
                slot.retry_drop = None;
                self.drop_address(index);
                continue;
            }
            let restore = self.held && slot.restore.take_if(|at| now >= *at).is_some();
            let announce = self.held && slot.on && slot.announcements.take_due(now, interval);
            if restore {
                slot.last_restore = Some(now);
                slot.announce_when_on = true;
                self.hold(index);
            }
            if announce {
                self.act(index, Action::Announce);
            }
        }
    }

    /// Tells the platform to remove an address and to reset its connections, if it may have either.
    pub(super) fn drop_address(&mut self, index: usize) {
        if let Some(slot) = self.slots.get_mut(&index) {
            slot.may_be_on |= self.suspended_until.is_some();
        }
        self.remove_address(index, Action::Drop);
    }

    /// Tells the platform to take an address off with `removal`, if it may be on the interface.
    pub(super) fn remove_address(&mut self, index: usize, removal: Action) {
        let Some(slot) = self.slots.get_mut(&index) else { return };
        // Another program's address, which the platform refused to hold, is left alone.
        if slot.is_foreign() && !slot.on {
            slot.may_be_on = false;
        }
        slot.rest();
        if slot.may_be_on {
            slot.drops_under_way += 1;
            slot.retry_drop = None;
            self.act(index, removal);
        }
    }

    /// Gives up an address that is no longer in the settings.
    pub(super) fn leave(&mut self, index: usize) {
        if let Some(slot) = self.slots.get_mut(&index) {
            slot.leaving = true;
        }
        self.drop_address(index);
        self.forget_if_left(index);
    }

    fn forget_if_left(&mut self, index: usize) {
        if self.slots.get(&index).is_some_and(|slot| slot.leaving && slot.is_off()) {
            self.slots.remove(&index);
        }
    }

    /// Removes the addresses that a previous agent left, when there is no proof and nothing is held.
    pub(super) fn drop_leftovers(&mut self) {
        let is_left = |slot: &Slot| slot.may_be_on && slot.drops_under_way == 0 && slot.retry_drop.is_none();
        let indices: Vec<usize> =
            self.slots.iter().filter(|(_, slot)| is_left(slot)).map(|(index, _)| *index).collect();
        for index in indices {
            self.drop_address(index);
        }
    }

    pub(super) fn done(&mut self, now: Now, index: usize, what: Action) {
        let held = self.held;
        let Some(slot) = self.slots.get_mut(&index) else { return };
        let over = slot.error.take_if(|(kind, _)| *kind == kind_of(what)).is_some();
        if over && std::mem::take(&mut slot.failure_told) {
            let (address, interface) = (slot.address.address, slot.address.interface.clone());
            let can = match what {
                Action::Hold { .. } => "is held now",
                Action::Drop | Action::Suspend => "is removed now",
                Action::Announce => "is announced now",
                Action::Probe => "is asked for now",
            };
            self.log(Level::Notice, format!("{address} on {interface} {can}."));
        }
        let Some(slot) = self.slots.get_mut(&index) else { return };
        match what {
            Action::Hold { .. } => {
                slot.refused = None;
                if held && !slot.leaving && slot.drops_under_way == 0 {
                    if !slot.on {
                        slot.on = true;
                        slot.announcements.start(now);
                    } else if slot.announce_when_on {
                        self.act(index, Action::Announce);
                    }
                    if let Some(slot) = self.slots.get_mut(&index) {
                        slot.announce_when_on = false;
                    }
                }
            }
            Action::Drop | Action::Suspend => {
                slot.drops_failed = 0;
                slot.drops_under_way = slot.drops_under_way.saturating_sub(1);
                // The address is gone only after the last of several pending removals, and not if a new hold follows
                // it.
                let gone = slot.drops_under_way == 0 && (!held || slot.leaving);
                if gone {
                    slot.may_be_on = false;
                    self.forget_if_left(index);
                }
            }
            Action::Announce | Action::Probe => {}
        }
    }

    pub(super) fn failed(&mut self, now: Now, index: usize, what: Action, error: String) {
        let held = self.held;
        let Some(slot) = self.slots.get_mut(&index) else { return };
        let address = format!("{} on {}", slot.address.address, slot.address.interface);
        let text = match what {
            Action::Hold { .. } => {
                // A failed hold needs no timer: it is retried with each renewal of the lease.
                slot.on = false;
                slot.refused = Some((slot.refused.map_or(now, |(first, _)| first), now));
                format!("{address} cannot be held: {error}")
            }
            Action::Drop | Action::Suspend => {
                slot.drops_under_way = slot.drops_under_way.saturating_sub(1);
                if !held || slot.leaving {
                    let again = if slot.drops_failed == 0 { now } else { now + DROP_RETRY };
                    slot.retry_drop = Some(again);
                }
                slot.drops_failed += 1;
                format!("{address} cannot be removed, so this host may go on answering for it: {error}")
            }
            Action::Announce => {
                slot.announcements.failed();
                format!("{address} cannot be announced: {error}")
            }
            Action::Probe => format!("nobody can be asked whether {address} is in use: {error}"),
        };
        let kind = kind_of(what);
        slot.error = Some((kind, text.clone()));
        if let Some(more) = slot.error_logs.entry(kind).or_default().permit(now) {
            slot.failure_told = true;
            self.log(Level::Warning, format!("{text}{more}"));
        }
    }

    pub(super) fn address_is(&mut self, now: Now, index: usize, state: AddressState) {
        let held = self.held;
        let Some(slot) = self.slots.get_mut(&index) else { return };
        let was_hindered = slot.is_foreign() || slot.state.is_some_and(|state| !state.link_up);
        if was_hindered {
            slot.refused = None;
        }
        let before = slot.state.replace(state);
        if state.link_up && before.is_some_and(|before| !before.link_up || before.mac != state.mac) {
            if held {
                slot.announcements.start(now);
            }
            self.rounds.hint();
        }
        if held && !slot.leaving {
            let wiped = !state.present && before.is_none_or(|before| before.present);
            if wiped && slot.on {
                let earliest = slot.last_restore.map_or(now, |last| last + RESTORE_SPACING);
                slot.restore = Some(earliest.max(now));
                if let Some(more) = slot.wiped_log.permit(now) {
                    let text = format!(
                        "{} was removed from {} by another program; it is put back{more}.",
                        slot.address.address, slot.address.interface
                    );
                    self.log(Level::Warning, text);
                }
            }
        } else if state.present && state.ours && slot.is_off() && self.suspended_until.is_none() {
            // A previous agent left the address; it may stay if the first round of queries proves that it should.
            slot.may_be_on = true;
            if !self.adopting {
                self.drop_address(index);
            }
        }
    }

    pub(super) fn claimed(&mut self, now: Now, index: usize, by: [u8; 6]) {
        if self.slots.get(&index).is_none_or(|slot| slot.leaving) {
            return;
        }
        if self.held {
            return self.claimed_while_held(now, index, by);
        }
        self.end_suspension("another host answers for an address");
        self.probe.claimed(Claim { at: now, index, by });
        if self.probe.is_blocked() {
            if self.proof.is_some() {
                self.yielded_at = Some(now);
            }
            self.warn_of_claim(now, index, by, "it is not taken before that ends");
        }
    }

    pub(super) fn warn_of_claim(&mut self, now: Now, index: usize, by: [u8; 6], what_now: &str) {
        let Some(slot) = self.slots.get_mut(&index) else { return };
        let Some(more) = slot.claim_log.permit(now) else { return };
        let text = format!("{} answers for {}; {what_now}{more}.", mac(by), slot.address.address);
        self.log(Level::Warning, text);
    }

    pub(super) fn defend(&mut self, now: Now, index: usize) {
        let Some(slot) = self.slots.get_mut(&index) else { return };
        if slot.on && slot.last_defence.is_none_or(|last| now >= last + DEFEND_INTERVAL) {
            slot.last_defence = Some(now);
            self.act(index, Action::Announce);
        }
    }

    /// The virtual addresses as text, for a log line.
    pub(super) fn names(&self) -> String {
        let addresses = self.slots.values().filter(|slot| !slot.leaving);
        let names: Vec<String> = addresses.map(|slot| slot.address.address.to_string()).collect();
        names.join(", ")
    }
}

/// The kind under which an action's failures are kept. A suspension that has failed is repeated as a drop.
fn kind_of(action: Action) -> std::mem::Discriminant<Action> {
    std::mem::discriminant(if action == Action::Suspend { &Action::Drop } else { &action })
}

/// A link-layer address as people write it.
pub(crate) fn mac(bytes: [u8; 6]) -> String {
    let parts: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    parts.join(":")
}
