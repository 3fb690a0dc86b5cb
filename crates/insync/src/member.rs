//! A node's part in the in-sync set: its copy, the orders that it takes, and what it asks of the Sentinels.
//!
//! The machine does no I/O and reads no clock. Its driver:
//!
//! - asks [`Member::may_serve`] before a command about keys, and [`Member::may_write`] too before a write;
//! - if [`Member::replies_wait`], asks [`Member::place_of_reply`] or [`Member::place_of_read`] after the command. The reply
//!   is sent once there is an [`Output::Kept`] of that offset or a later one, even if that output came earlier. An
//!   [`Output::Void`] before that makes it an error, unless it carries removed data and waits for its [`Member::fate`];
//! - calls [`Member::update`] after everything that happens, and each [`Member::tick_ms`]; then it carries out the outputs;
//! - passes the state of its file to [`Member::set_disk`], and follows [`Member::syncs`] and [`Member::wants_claim`];
//! - on a replica, passes the master's terms to [`Member::greeted`] before it asks for data, passes each heartbeat to
//!   [`Member::heard`], and sends [`Member::receipt`] whenever that changes.

mod disk;
mod driver;
mod fate;
mod orders;
mod shard;
mod site;
mod start;
mod tail;

use std::collections::VecDeque;

pub use disk::{Claim, Disk};
pub use driver::{Facts, Link, Output};
pub use fate::{Fate, LONGEST_DOUBT_MS};
pub use shard::Summary;

use crate::followers::Zoning;
use crate::master_state::{MasterState, OwnDisk, Stall};
use crate::mistakes::{Mistake, Planted};
use crate::{
    Beat, CopyId, Lossless, Ms, Receipt, Refusal, Settings, Sickness, Site, State, Status, Terms, Wish, Zone,
};

/// The initial and the maximum delay between two wake-up calls to the Sentinels.
const WAKE_MS: (Ms, Ms) = (50, 2000);

#[derive(Clone, Debug)]
enum Role {
    Replica,
    /// A master without an in-sync set.
    Plain,
    Waiting,
    Serving(Box<MasterState>),
}

/// The state machine of a node's part in the in-sync set.
#[derive(Clone, Debug)]
pub struct Member {
    copy: CopyId,
    role: Role,
    /// The terms of the newest in-sync record that the node knows.
    terms: Terms,
    /// The number of this node's shard; 0 outside of a cluster.
    shard: u64,
    /// The current values of the in-sync directives.
    settings: Settings,
    /// The node was started with the in-sync directives on, and has not learned since whether the Sentinels have a
    /// record.
    is_unsure: bool,
    /// The node has left another shard's set, whose values its directives may still have.
    has_left_set: bool,
    /// This master was started from a backup, and has not received an in-sync record since.
    awaits_restore: bool,
    /// See [`Member::has_rebooted`].
    has_rebooted: bool,
    /// The offset that the master had when this replica connected to it.
    master_offset: u64,
    /// The node has started with damaged files and without a set, and neither a master nor a person has confirmed
    /// its data since.
    has_damaged_data: bool,
    /// The highest epoch of any order from a Sentinel so far.
    promised: u64,
    /// The epoch in which the node has agreed to be the master, if it has been one ever since.
    agreed: Option<u64>,
    /// The epoch of the last in-sync record that this node received as the master.
    served_epoch: u64,
    /// This replica's offset, and when it last advanced. No master can have a more recent proof (rule 9) from this
    /// replica.
    fed: (u64, Ms),
    /// The lease that the master which has fed this replica last has named, if any.
    heard_lease_ms: Option<Ms>,
    /// The epoch of the last heartbeat in the node's data; see [`Holding`](crate::Holding).
    data_epoch: u64,
    lossless: Option<Lossless>,
    /// What `lossless` will be if the record exists for which this copy was asked last.
    asked_lossless: Option<Lossless>,
    /// See [`Member::vouched`].
    vouched: u64,
    /// See [`Member::set_awaited_sync`].
    awaited_sync: Option<u64>,
    sickness: Option<Sickness>,
    disk: Option<Disk>,
    /// The offset from which on nothing is acknowledged before the disk has it.
    syncs_from: Option<u64>,
    /// At the last update, this master wanted a set without replicas.
    wishes_to_be_alone: bool,
    /// This master has asked for such a set since its last record, so a leader may be writing it.
    has_asked_to_be_alone: bool,
    zoning: Zoning,
    site: Site,
    /// See [`Member::data_time_ms`].
    data_time_ms: Option<u64>,
    paused: bool,
    is_shutting_down: bool,
    hands_over_until: Option<Ms>,
    /// The pending wake-up call to the Sentinels: its reason, when it is repeated, and the delay after that.
    call: Option<(Need, Ms, Ms)>,
    outputs: VecDeque<Output>,
    planted: Planted,
}

/// The reason to wake the Sentinels: the epoch of the known record, the requested record, and whether the master needs
/// a successor.
type Need = (u64, Option<Wish>, bool);

/// Whether replies would wait for a set that has no replica.
fn is_lonely(wish: &Wish) -> bool {
    wish.set.replicas() == 0 && wish.settings.replies_wait()
}

impl Member {
    /// Creates the state of a starting node. `terms` are those that it has stored, or the default.
    pub fn new(now: Ms, copy: CopyId, is_master: bool, settings: Settings, terms: Terms) -> Member {
        let mut member = Member {
            copy,
            role: Role::Replica,
            terms,
            shard: 0,
            settings,
            is_unsure: settings.is_on(),
            has_left_set: false,
            awaits_restore: false,
            has_rebooted: false,
            master_offset: 0,
            has_damaged_data: false,
            promised: 0,
            agreed: None,
            served_epoch: 0,
            fed: (0, now),
            heard_lease_ms: None,
            data_epoch: 0,
            lossless: None,
            asked_lossless: None,
            vouched: 0,
            awaited_sync: None,
            sickness: None,
            disk: None,
            syncs_from: None,
            wishes_to_be_alone: false,
            has_asked_to_be_alone: false,
            zoning: Zoning::default(),
            site: Site::NONE,
            data_time_ms: None,
            paused: false,
            is_shutting_down: false,
            hands_over_until: None,
            call: None,
            outputs: VecDeque::new(),
            planted: Planted::default(),
        };
        if is_master {
            member.promoted();
        }
        member
    }

    /// Plants a deliberate mistake, right after the start.
    pub fn plant(&mut self, mistake: Mistake) {
        self.planted = Planted::new(Some(mistake));
        if self.planted.is(Mistake::ServesUntold) && self.is_waiting() {
            self.role = Role::Plain;
        }
    }

    /// Declares that an operator has chosen this master's data. If the record names its address, the Sentinels begin
    /// the set anew with its copy.
    pub fn declare_restore(&mut self) {
        self.awaits_restore = !matches!(self.role, Role::Replica);
    }

    /// The id of the node's copy of the data.
    pub fn copy(&self) -> CopyId {
        self.copy
    }

    /// The epoch of the last heartbeat in the node's data, which its files have to keep with their offset.
    pub fn data_epoch(&self) -> u64 {
        self.data_epoch
    }

    /// Sets the data epoch after the node has loaded or dropped its data.
    pub fn set_data_epoch(&mut self, epoch: u64) {
        self.data_epoch = epoch;
    }

    /// Why the node cannot do its job, if it cannot.
    pub fn sickness(&self) -> Option<Sickness> {
        self.sickness
    }

    /// Records whether the node can do its job. A sick master wakes the Sentinels, and a sick replica tells its master.
    pub fn set_sickness(&mut self, sickness: Option<Sickness>) {
        self.sickness = sickness;
    }

    /// Sets the node's `availability-zone` and `min-sync-zones`. A master prefers replicas in other zones.
    pub fn set_zone(&mut self, name: &str, min_zones: u32) {
        let own = Zone::named(name);
        if own != self.zoning.own {
            self.site = Site::of_zone(name);
            (self.zoning.own, self.zoning.site) = (own, self.site.digest());
        }
        self.zoning.needs_second = min_zones > 1;
    }

    /// The terms of the newest in-sync record that the node knows.
    pub fn terms(&self) -> Terms {
        self.terms
    }

    /// Whether the node knows of an in-sync set in force. If so, only an [`Order`](crate::Order) may make it a master.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.terms.settings.is_on()
    }

    /// Whether this master has not received its in-sync set yet. Meanwhile its data do not change, and it feeds no
    /// replica.
    #[inline]
    pub fn is_waiting(&self) -> bool {
        matches!(self.role, Role::Waiting)
    }

    /// Whether this master has received its in-sync set.
    #[inline]
    pub fn is_serving(&self) -> bool {
        matches!(self.role, Role::Serving(_))
    }

    /// Whether another node has all that this one acknowledges: its master, or a replica of its in-sync set.
    pub fn has_second_copy(&self) -> bool {
        self.is_on() && self.master_state().is_none_or(|master_state| master_state.set.replicas() > 0)
    }

    /// Whether this master's set has fewer replicas than it should.
    pub fn lacks_replicas(&self) -> bool {
        self.master_state().is_some_and(|master| master.set.replicas() < self.terms.settings.replicas())
    }

    /// Whether commands about keys need any in-sync check at all.
    #[inline]
    pub fn guards_keys(&self) -> bool {
        matches!(self.role, Role::Waiting | Role::Serving(_))
    }

    /// Whether [`Member::update`] would do nothing, and there is no output.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.terms.epoch == 0
            && !self.settings.is_on()
            && !self.guards_keys()
            && !self.needs_successor()
            && self.call.is_none()
            && self.outputs.is_empty()
    }

    fn needs_successor(&self) -> bool {
        self.hands_over_until.is_some() || (self.sickness.is_some() && !matches!(self.role, Role::Replica))
    }

    fn master_state(&self) -> Option<&MasterState> {
        if let Role::Serving(master_state) = &self.role { Some(master_state) } else { None }
    }

    fn take_role(&mut self, role: Role) {
        self.agreed = None;
        if let Role::Serving(_) = std::mem::replace(&mut self.role, role) {
            self.data_time_ms = None;
            self.outputs.push_back(Output::Void);
        }
    }

    /// Records that the node has become a replica.
    pub fn demoted(&mut self) {
        (self.hands_over_until, self.awaits_restore) = (None, false);
        self.take_role(Role::Replica);
    }

    /// Records that the node has become a master, by a Sentinel's order or otherwise.
    pub fn promoted(&mut self) {
        if let Role::Replica = self.role {
            let waits = self.is_on() || self.is_unsure || self.has_damaged_data;
            self.take_role(if waits { Role::Waiting } else { Role::Plain });
        }
    }

    /// Makes a master stop serving its in-sync set, until a Sentinel leader asks it again and sends it a record.
    pub fn stand_down(&mut self) {
        if self.guards_keys() {
            self.take_role(Role::Waiting);
        }
    }

    /// Sets a new copy id, because the node is about to hold other data.
    pub fn replace_copy(&mut self, copy: CopyId) {
        if !self.planted.is(Mistake::KeepsItsId) {
            self.copy = copy;
        }
        (self.vouched, self.has_rebooted, self.asked_lossless, self.data_time_ms) = (0, false, None, None);
        self.stand_down();
    }

    /// Takes the node out of in-sync mode at an operator's request, without the Sentinels. It continues under a new id.
    pub fn forget(&mut self, copy: CopyId) {
        self.replace_copy(copy);
        (self.terms, self.promised, self.served_epoch, self.data_epoch) = (Terms::default(), 0, 0, 0);
        (self.awaits_restore, self.lossless) = (false, None);
        self.adopt(Settings::default());
        self.configure(Settings::default());
    }

    /// Applies changed in-sync directives. A master asks the Sentinels for a record with the new values.
    pub fn configure(&mut self, settings: Settings) {
        self.settings = settings;
        self.is_unsure &= settings.is_on();
        self.has_damaged_data &= settings.is_on();
        let has_doubt = self.is_unsure || self.has_damaged_data;
        if self.is_waiting() && !has_doubt && !self.is_on() && self.agreed.is_none() {
            self.take_role(Role::Plain);
        }
    }

    fn adopt(&mut self, settings: Settings) {
        if std::mem::replace(&mut self.settings, settings) != settings {
            self.outputs.push_back(Output::Adopt(settings));
        }
    }

    /// Handles the terms of a master that this replica has connected to. Returns whether the replica may take its data.
    #[must_use]
    pub fn greeted(&mut self, terms: Terms) -> bool {
        // Refuse a master that knows no later record than the one that made us the master: it has its data from us, and
        // may lack some.
        let is_older = terms.epoch < self.terms.epoch || terms.epoch == self.served_epoch;
        if self.is_on() && (is_older || terms.shard != self.terms.shard) {
            return false;
        }
        // Adopt the master's settings: a replica that missed the end of in-sync mode would start it again as a master.
        let was_on = self.is_on() | std::mem::take(&mut self.has_left_set);
        (self.terms, self.is_unsure, self.heard_lease_ms) = (terms, false, None);
        if was_on || terms.settings.is_on() {
            self.adopt(terms.settings);
        }
        true
    }

    /// Handles a heartbeat from the master's stream. The heartbeat may be an old one.
    pub fn heard(&mut self, Beat { terms, lease_ms, vouched }: Beat) {
        if !matches!(self.role, Role::Replica) {
            return;
        }
        let is_news =
            if terms.shard == self.terms.shard { terms.epoch > self.terms.epoch } else { !self.is_on() };
        if is_news {
            (self.terms, self.is_unsure) = (terms, false);
            self.adopt(terms.settings);
        }
        if terms.shard == self.terms.shard {
            (self.data_epoch, self.has_damaged_data) = (terms.epoch, false);
            // A heartbeat from the backlog may lie before writes that the disk has lost.
            self.has_rebooted &= self.fed.0 < self.master_offset;
            self.vouched = self.vouched.max(vouched);
            // A heartbeat of an earlier epoch may be a former master's.
            self.heard_lease_ms = lease_ms.filter(|ms| terms == self.terms && *ms <= Beat::LONGEST_LEASE_MS);
        }
    }

    /// The receipt that a replica which holds the stream up to `offset` adds to its acknowledgements.
    pub fn receipt(&self, offset: u64) -> Option<Receipt> {
        let offset = offset.min(self.limit_of_disk());
        let Zoning { own: zone, site, .. } = self.zoning;
        let receipt = Receipt { copy: self.copy, offset, is_sick: self.sickness.is_some(), zone, site };
        (self.is_on() && matches!(self.role, Role::Replica)).then_some(receipt)
    }

    /// Makes this master ask the Sentinels for a coordinated failover until the given time; `None` withdraws the
    /// request.
    pub fn hand_over(&mut self, until: Option<Ms>) {
        self.hands_over_until = until;
    }

    /// Whether this master has yielded to a successor, so that reads must also wait during a write pause.
    pub fn has_yielded(&self) -> bool {
        self.master_state().is_some_and(|master_state| master_state.has_yielded)
    }

    /// Whether a command about keys may run.
    pub fn may_serve(&self) -> Result<(), Refusal> {
        match self.state() {
            State::Stalled if self.master_state().is_some_and(|master| master.stall == Some(Stall::Disk)) => {
                Err(Refusal::DiskStalled)
            }
            State::Waiting if self.shard != 0 => Err(Refusal::ShardWaiting),
            State::Stalled if self.shard != 0 => Err(Refusal::ShardStalled),
            State::Waiting => Err(Refusal::Waiting),
            State::Stalled => Err(Refusal::Stalled),
            State::Off | State::Following | State::Serving => Ok(()),
        }
    }

    /// Whether a command about keys may also write. The clock is read only if the loss is bounded by time.
    #[inline]
    pub fn may_write(&self, now: impl FnOnce() -> Ms) -> Result<(), Refusal> {
        self.master_state().map_or(Ok(()), |master_state| master_state.may_write(now))
    }

    /// Whether the reply to a command about keys that runs now must wait for the in-sync set's acknowledgement.
    pub fn replies_wait(&self) -> bool {
        self.master_state().is_some_and(MasterState::replies_wait)
    }

    /// The offset that must be acknowledged for a reply that has seen the stream up to `end`. The clock must be read
    /// after the command ran.
    pub fn place_of_reply(&mut self, now: Ms, end: u64) -> u64 {
        match &mut self.role {
            Role::Serving(master_state) => master_state.place_of_reply(now, end),
            _ => u64::MAX,
        }
    }

    /// Like [`Member::place_of_reply`], for a plain read of keys whose last changes end at `changed_at`.
    pub fn place_of_read(&mut self, now: Ms, end: u64, changed_at: u64) -> u64 {
        match &mut self.role {
            Role::Serving(master_state) => master_state.place_of_read(now, end, changed_at),
            _ => u64::MAX,
        }
    }

    fn note_feeding(&mut self, now: Ms, end: u64) {
        if matches!(self.role, Role::Replica) && end != self.fed.0 {
            self.fed = (end, now);
        }
    }

    /// Reports whether the node is shutting down.
    pub fn set_shutting_down(&mut self, is_shutting_down: bool) {
        self.is_shutting_down = is_shutting_down;
    }

    /// Updates the state machine with the current time and replication state.
    pub fn update(&mut self, now: Ms, facts: &Facts<'_>) {
        self.check();
        self.paused = facts.paused;
        self.note_feeding(now, facts.end);
        self.note_syncing(facts.end);
        let target = self.target();
        let disk = OwnDisk {
            limit: self.limit_of_disk(),
            awaited: self.awaited_sync,
            is_sick: self.sickness.is_some(),
        };
        if let Role::Serving(master_state) = &mut self.role {
            if self.settings.replies_wait() {
                master_state.end_bounded_loss(facts.end);
            }
            master_state.update(now, facts, target, self.zoning, disk, &mut self.outputs);
            self.vouched = self.vouched.max(master_state.vouched);
        }
        self.wishes_to_be_alone = self.disk.is_some() && self.best_record().as_ref().is_some_and(is_lonely);
        self.note_syncing(facts.end);
        if self.hands_over_until.take_if(|until| now >= *until).is_some() {
            self.outputs.push_back(Output::Warning("No Sentinel has moved the mastership in time".into()));
        }
        let need = (self.terms.epoch, self.wish(), self.needs_successor());
        if self.wishes_to_be_alone && need.1.is_some() && self.is_serving() {
            self.has_asked_to_be_alone = !self.planted.is(Mistake::ForgetsItsWish);
        }
        let pause_ms = match &self.call {
            _ if need.1.is_none() && !need.2 && !self.is_waiting() => return self.call = None,
            Some((known, at, _)) if *known == need && now < *at => return,
            Some((known, _, pause_ms)) if *known == need => *pause_ms,
            _ => WAKE_MS.0,
        };
        self.call = Some((need, now + pause_ms, (2 * pause_ms).min(WAKE_MS.1)));
        self.outputs.push_back(Output::Wake);
    }

    /// Asserts the invariants that the driver's calls since the last update must have preserved.
    fn check(&self) {
        match self.role {
            Role::Replica => {
                debug_assert!(
                    self.agreed.is_none(),
                    "a demotion takes back the agreement to be the master (rule 5)"
                );
                debug_assert!(!self.awaits_restore, "a replica's data are no restore");
            }
            Role::Serving(_) => {
                debug_assert!(self.is_on(), "a set is served only while the mode is on");
                debug_assert_eq!(
                    self.terms.epoch, self.served_epoch,
                    "a master serves only a record that it was told (rule 10)"
                );
            }
            Role::Plain | Role::Waiting => {}
        }
    }

    /// How soon after the last update the next one is due, if time alone can change anything.
    pub fn tick_ms(&self, now: Ms) -> Option<Ms> {
        let call = self.call.as_ref().map(|(_, at, _)| *at);
        let look = self.master_state().map(|master_state| master_state.next_look(now));
        let due = [call, look, self.hands_over_until].into_iter().flatten().min();
        due.map(|at| at.saturating_sub(now).max(1))
    }

    /// The next action for the driver, if any.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// The number of replicas that the in-sync set should have. A master that needs a successor adds a spare, if its
    /// successor would otherwise have too few. If that needs a second zone, all spares join, since it is not known yet.
    fn target(&self) -> u32 {
        let spreads = self.needs_successor() && self.zoning.needs_second && self.settings.is_on();
        if spreads || self.is_leaving_site() || self.master_state().is_some_and(MasterState::is_wide) {
            return crate::MOST_REPLICAS;
        }
        let floor = if self.needs_successor() && self.settings.min > 0 { self.settings.min + 1 } else { 0 };
        self.settings.replicas().max(floor).min(crate::MOST_REPLICAS)
    }

    /// The record that this master asks for. Its last replica stays in the set until its disk can stand in for that.
    /// It also stays while the master shuts down: when all nodes stop, the set then does not depend on one disk.
    fn wish(&self) -> Option<Wish> {
        let is_ready = self.is_ready_to_be_alone() || self.planted.is(Mistake::GoesAloneUnsynced);
        let stays_up = !self.is_shutting_down || self.planted.is(Mistake::ShutsDownAlone);
        let may_go_alone = !self.is_serving() || (is_ready && stays_up);
        self.best_record().filter(|wish| may_go_alone || !is_lonely(wish))
    }

    fn best_record(&self) -> Option<Wish> {
        match &self.role {
            Role::Serving(master_state) => {
                // Only a later record ends the doubt whether a leader has taken up a wish to be alone.
                master_state.wish(self.settings, self.target(), self.paused, self.has_asked_to_be_alone)
            }
            _ if self.is_unfit_master() => None,
            Role::Plain | Role::Waiting if self.settings.is_on() && !self.is_on() => {
                Some(Wish { set: [self.copy].into_iter().collect(), settings: self.settings })
            }
            _ => None,
        }
    }

    fn state(&self) -> State {
        match &self.role {
            Role::Replica if self.is_on() => State::Following,
            Role::Replica | Role::Plain => State::Off,
            Role::Waiting => State::Waiting,
            Role::Serving(master_state) if master_state.stall.is_some() => State::Stalled,
            Role::Serving(_) => State::Serving,
        }
    }

    /// The node's in-sync fields for INFO.
    pub fn status(&self) -> Status {
        Status {
            state: self.state(),
            copy: self.copy,
            epoch: self.terms.epoch,
            data_epoch: self.data_epoch,
            promised: self.promised.max(self.terms.epoch),
            lossless_since: self.lossless.map_or(0, |lossless| lossless.since),
            set: self.master_state().map(|master_state| master_state.set.clone()),
            site: if self.settings.is_on() || self.is_on() { self.site } else { Site::NONE },
            serving_site: self.serving_site(),
            zones: self.master_state().and_then(MasterState::zones),
            unacknowledged_bytes: self.master_state().map_or(0, MasterState::unacknowledged_bytes),
            wish: self.wish(),
            hands_over: self.hands_over_until.is_some()
                && !self.master_state().is_some_and(MasterState::is_joining),
            awaits_restore: self.awaits_restore,
            has_rebooted: self.has_rebooted,
            sickness: self.sickness,
        }
    }
}
