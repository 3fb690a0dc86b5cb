//! One virtual address on this host: what the platform was told, what it has confirmed, what netlink says.

use std::collections::HashMap;
use std::mem::Discriminant;
use std::time::Duration;

use super::announce::Announcements;
use super::limited::Limited;
use super::types::{Action, AddressState, Now, VirtualAddress};

/// The minimum interval between attempts to restore an address that something else keeps removing.
pub(super) const RESTORE_SPACING: Duration = Duration::from_millis(20);

/// The delay before a failed removal is retried, after one immediate retry.
pub(super) const DROP_RETRY: Duration = Duration::from_millis(50);

/// The state of one virtual address on this host.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) address: VirtualAddress,
    /// Whether the address is no longer in the settings; it is forgotten as soon as it is off the interface.
    pub(super) leaving: bool,
    /// Whether we may have put the address on the interface: the platform was told to, or a previous agent left it.
    pub(super) may_be_on: bool,
    /// Whether the platform has confirmed that this host answers for the address.
    pub(super) on: bool,
    /// The number of removals of the address that the platform has not answered yet.
    pub(super) drops_under_way: usize,
    /// The number of failed removals since the last successful one.
    pub(super) drops_failed: usize,
    pub(super) retry_drop: Option<Now>,
    /// When the platform first and last refused to hold the address, unless it has held it since or the cause has gone.
    pub(super) refused: Option<(Now, Now)>,
    /// The address's state as netlink last reported it.
    pub(super) state: Option<AddressState>,
    pub(super) restore: Option<Now>,
    pub(super) last_restore: Option<Now>,
    /// Whether to announce the address once as soon as it is back on the interface.
    pub(super) announce_when_on: bool,
    pub(super) announcements: Announcements,
    pub(super) last_defence: Option<Now>,
    /// The platform's last failure on this address, until the same action succeeds.
    pub(super) error: Option<(Discriminant<Action>, String)>,
    /// Whether a failure was logged, but not yet the recovery from it.
    pub(super) failure_told: bool,
    pub(super) wiped_log: Limited,
    pub(super) claim_log: Limited,
    /// The log rate limiter for each kind of failure.
    pub(super) error_logs: HashMap<Discriminant<Action>, Limited>,
}

impl Slot {
    pub(super) fn new(address: VirtualAddress) -> Self {
        Slot {
            address,
            leaving: false,
            may_be_on: false,
            on: false,
            drops_under_way: 0,
            drops_failed: 0,
            retry_drop: None,
            refused: None,
            state: None,
            restore: None,
            last_restore: None,
            announce_when_on: false,
            announcements: Announcements::default(),
            last_defence: None,
            error: None,
            failure_told: false,
            wiped_log: Limited::default(),
            claim_log: Limited::default(),
            error_logs: HashMap::new(),
        }
    }

    /// Whether the address is certainly off the interface, unless another program has put it there.
    pub(super) fn is_off(&self) -> bool {
        !self.may_be_on && self.drops_under_way == 0
    }

    /// Whether another program has put the address on the interface.
    pub(super) fn is_foreign(&self) -> bool {
        self.state.is_some_and(|state| state.present && !state.ours)
    }

    /// Cancels the pending work for the address, once it is no longer held.
    pub(super) fn rest(&mut self) {
        self.on = false;
        self.restore = None;
        self.announce_when_on = false;
        self.announcements.stop();
    }

    pub(super) fn wake(&self) -> Option<Now> {
        let announce = if self.on { self.announcements.wake() } else { None };
        [announce, self.restore, self.retry_drop].into_iter().flatten().min()
    }
}
