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

mod automatic;
mod disk;
mod driver;
mod fate;
mod follow;
mod membership;
mod orders;
mod shard;
mod site;
mod start;
mod tail;
mod wish;

use std::collections::VecDeque;

pub use disk::{Claim, Disk};
pub use driver::{Facts, Link, Output};
pub use fate::{Fate, LONGEST_DOUBT_MS};
pub use shard::Summary;

use self::disk::Solitude;
use self::membership::Membership;
use self::start::Provenance;
use self::wish::Call;
use crate::followers::Zoning;
use crate::master_state::{MasterState, OwnDisk, Stall};
use crate::mistakes::{Mistake, Planted};
use crate::{CopyId, Ms, Refusal, Set, Settings, Sickness, Site, State, Status, Terms, Zone};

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
    membership: Membership,
    /// The number of this node's shard; 0 outside of a cluster.
    shard: u64,
    /// The current values of the in-sync directives.
    settings: Settings,
    /// The node has left another shard's set, whose values its directives may still have.
    has_left_set: bool,
    /// A person has named this replica's master, which it has yet to meet.
    is_redirected: bool,
    /// The last automatic set that the node has served, with its epoch.
    served: Option<(u64, Set)>,
    /// The copy that the node held before its start.
    former_copy: Option<CopyId>,
    provenance: Provenance,
    /// The node has loaded only the sound part of its files, and has had no other data since.
    is_damaged: bool,
    /// See [`Member::note_sessions`].
    has_sessions: bool,
    /// See [`Member::set_priority`].
    priority: u32,
    /// The offset that the master had when this replica connected to it.
    master_offset: u64,
    /// This replica's offset, and when it last advanced. No master can have a more recent proof (rule 9) from this
    /// replica.
    fed: (u64, Ms),
    /// The lease that the master which has fed this replica last has named, if any.
    heard_lease_ms: Option<Ms>,
    /// See [`Member::vouched`].
    vouched: u64,
    /// See [`Member::set_awaited_sync`].
    awaited_sync: Option<u64>,
    sickness: Option<Sickness>,
    disk: Option<Disk>,
    /// The offset from which on nothing is acknowledged before the disk has it.
    syncs_from: Option<u64>,
    solitude: Solitude,
    zoning: Zoning,
    site: Site,
    /// See [`Member::data_time_ms`].
    data_time_ms: Option<u64>,
    paused: bool,
    is_shutting_down: bool,
    hands_over_until: Option<Ms>,
    /// The address of the replica that an operator has named for the handover.
    successor: Option<String>,
    call: Option<Call>,
    outputs: VecDeque<Output>,
    planted: Planted,
}

impl Member {
    /// Creates the state of a starting node. `terms` are those that it has stored, or the default.
    pub fn new(now: Ms, copy: CopyId, is_master: bool, settings: Settings, terms: Terms) -> Member {
        let mut member = Member {
            copy,
            role: Role::Replica,
            membership: Membership::new(terms, settings),
            shard: 0,
            settings,
            has_left_set: false,
            is_redirected: false,
            served: None,
            former_copy: None,
            provenance: Provenance::Trusted,
            is_damaged: false,
            has_sessions: false,
            priority: crate::USUAL_PRIORITY,
            master_offset: 0,
            fed: (0, now),
            heard_lease_ms: None,
            vouched: 0,
            awaited_sync: None,
            sickness: None,
            disk: None,
            syncs_from: None,
            solitude: Solitude::Unwanted,
            zoning: Zoning::default(),
            site: Site::NONE,
            data_time_ms: None,
            paused: false,
            is_shutting_down: false,
            hands_over_until: None,
            successor: None,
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
        let forgets = self.planted.is(Mistake::ForgetsAutomaticSet) && self.is_automatic();
        if (self.planted.is(Mistake::ServesUntold) || forgets) && self.is_waiting() {
            self.role = Role::Plain;
        }
    }

    /// Declares that an operator has chosen this master's data. If the record names its address, the Sentinels begin
    /// the set anew with its copy.
    pub fn declare_restore(&mut self) {
        if !matches!(self.role, Role::Replica) {
            self.provenance = Provenance::Restored;
        }
    }

    /// The id of the node's copy of the data.
    pub fn copy(&self) -> CopyId {
        self.copy
    }

    /// The epoch of the last heartbeat in the node's data, which its files have to keep with their offset.
    pub fn data_epoch(&self) -> u64 {
        self.membership.data_epoch
    }

    /// Sets the data epoch after the node has loaded or dropped its data.
    pub fn set_data_epoch(&mut self, epoch: u64) {
        self.membership.data_epoch = epoch;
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

    /// Sets the node's `replica-priority`, or 0 if its directives keep it out of the set.
    pub fn set_priority(&mut self, priority: u32) {
        self.priority = priority;
    }

    /// Notes that the node keeps a proxy's session. That counts until its restart, so that short connections cause no news.
    pub fn note_sessions(&mut self) {
        self.has_sessions = true;
    }

    /// The terms of the newest in-sync record that the node knows.
    pub fn terms(&self) -> Terms {
        self.membership.terms
    }

    /// Whether the node knows of an in-sync set in force. If so, only an [`Order`](crate::Order) may make it a master.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.membership.terms.settings.is_on()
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
        self.master_state()
            .is_some_and(|master| master.set.replicas() < self.membership.terms.settings.replicas())
    }

    /// Whether commands about keys need any in-sync check at all.
    #[inline]
    pub fn guards_keys(&self) -> bool {
        matches!(self.role, Role::Waiting | Role::Serving(_))
    }

    /// Whether [`Member::update`] would do nothing, and there is no output.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.membership.terms.epoch == 0
            && !self.settings.is_on()
            && !self.guards_keys()
            && !self.needs_successor()
            && self.call.is_none()
            && self.outputs.is_empty()
    }

    fn needs_successor(&self) -> bool {
        self.hands_over_until.is_some() || (self.sickness.is_some() && !matches!(self.role, Role::Replica))
    }

    /// Whether a master has to wait for a record although it knows of none.
    fn is_in_doubt(&self) -> bool {
        self.membership.is_unsure || self.provenance == Provenance::Damaged
    }

    fn master_state(&self) -> Option<&MasterState> {
        if let Role::Serving(master_state) = &self.role { Some(master_state) } else { None }
    }

    fn take_role(&mut self, role: Role) {
        self.membership.agreed = None;
        if let Role::Serving(_) = std::mem::replace(&mut self.role, role) {
            self.data_time_ms = None;
            self.outputs.push_back(Output::Void);
        }
    }

    /// Records that the node has become a replica.
    pub fn demoted(&mut self) {
        self.hands_over_until = None;
        self.provenance.end(Provenance::Restored);
        self.take_role(Role::Replica);
    }

    /// Records that the node has become a master, by a Sentinel's order or otherwise.
    pub fn promoted(&mut self) {
        if let Role::Replica = self.role {
            let waits = self.is_on() || self.is_in_doubt();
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
        (self.vouched, self.membership.asked_lossless, self.data_time_ms) = (0, None, None);
        self.provenance.end(Provenance::Rebooted);
        self.stand_down();
    }

    /// Takes the node out of in-sync mode at an operator's request, without the Sentinels. It continues under a new id.
    pub fn forget(&mut self, copy: CopyId) {
        self.replace_copy(copy);
        self.membership = Membership::unknown(Settings::default());
        self.provenance = Provenance::Trusted;
        let settings = if self.settings.is_automatic { self.settings } else { Settings::default() };
        self.adopt(settings);
        self.configure(settings);
    }

    /// Applies changed in-sync directives. A master asks the Sentinels for a record with the new values.
    pub fn configure(&mut self, settings: Settings) {
        self.settings = settings;
        if !settings.is_on() && !settings.is_automatic {
            self.membership.is_unsure = false;
            self.provenance.end(Provenance::Damaged);
        }
        if self.is_waiting() && !self.is_in_doubt() && !self.is_on() && self.membership.agreed.is_none() {
            self.take_role(Role::Plain);
        }
    }

    fn adopt(&mut self, settings: Settings) {
        if std::mem::replace(&mut self.settings, settings) != settings {
            self.outputs.push_back(Output::Adopt(settings));
        }
    }

    /// Makes this master ask the Sentinels for a coordinated failover until the given time; `None` withdraws the
    /// request.
    pub fn hand_over(&mut self, until: Option<Ms>) {
        (self.hands_over_until, self.successor) = (until, None);
    }

    /// Names the replica for the handover that is under way. The master lets all replicas join, so that this one may take over.
    pub fn name_successor(&mut self, address: String) {
        self.successor = Some(address);
    }

    fn named_successor(&self) -> Option<&String> {
        self.hands_over_until.and(self.successor.as_ref())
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
        let wants_waiting = self.wanted().replies_wait();
        if let Role::Serving(master_state) = &mut self.role {
            if wants_waiting {
                master_state.end_bounded_loss(facts.end);
            }
            master_state.update(now, facts, target, self.zoning, disk, &mut self.outputs);
            self.vouched = self.vouched.max(master_state.vouched);
        }
        self.solitude.wish(self.disk.is_some() && self.would_be_alone());
        self.note_syncing(facts.end);
        if self.hands_over_until.take_if(|until| now >= *until).is_some() {
            self.outputs.push_back(Output::Warning("No Sentinel has moved the mastership in time".into()));
        }
        self.call_voters(now);
    }

    /// Asserts the invariants that the driver's calls since the last update must have preserved.
    fn check(&self) {
        let Membership { terms, promised, agreed, served_epoch, .. } = self.membership;
        assert!(agreed.is_none_or(|epoch| epoch <= promised), "an agreement is a promise too (rule 5)");
        match self.role {
            Role::Replica => {
                assert!(agreed.is_none(), "a demotion takes back the agreement to be the master (rule 5)");
                assert!(self.provenance != Provenance::Restored, "a replica's data are no restore");
            }
            Role::Serving(_) => {
                assert!(self.is_on(), "a set is served only while the mode is on");
                assert_eq!(
                    terms.epoch, served_epoch,
                    "a master serves only a record that it was told (rule 10)"
                );
            }
            Role::Plain | Role::Waiting => {}
        }
    }

    /// How soon after the last update the next one is due, if time alone can change anything.
    pub fn tick_ms(&self, now: Ms) -> Option<Ms> {
        let call = self.call.as_ref().map(|call| call.repeat_at);
        let look = self.master_state().map(|master_state| master_state.next_look(now));
        let due = [call, look, self.hands_over_until].into_iter().flatten().min();
        due.map(|at| at.saturating_sub(now).max(1))
    }

    /// The next action for the driver, if any.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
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
            epoch: self.membership.terms.epoch,
            data_epoch: self.membership.data_epoch,
            promised: self.membership.newest_epoch(),
            lossless_since: self.membership.lossless.map_or(0, |lossless| lossless.since),
            settings: self.is_on().then_some(self.membership.terms.settings),
            set: self.master_state().map(|master_state| master_state.set.clone()),
            last_set: if self.is_serving() { None } else { self.last_set().cloned() },
            former_copy: self
                .former_copy
                .filter(|former| self.is_automatic() && !self.copy.has_file_of(*former)),
            site: if self.settings.is_on() || self.is_on() { self.site } else { Site::NONE },
            serving_site: self.serving_site(),
            zones: self.master_state().and_then(MasterState::zones),
            unacknowledged_bytes: self.master_state().map_or(0, MasterState::unacknowledged_bytes),
            wish: self.wish(),
            hands_over: self.hands_over_until.is_some()
                && !self.master_state().is_some_and(MasterState::is_joining),
            successor: self.named_successor().cloned(),
            is_automatic: self.settings.is_automatic,
            may_join: self.may_join(),
            is_damaged: self.is_damaged,
            has_sessions: self.has_sessions,
            awaits_restore: self.provenance == Provenance::Restored,
            has_rebooted: self.has_rebooted(),
            sickness: self.sickness,
        }
    }
}
