//! The state of a master that was told its in-sync set: what may be answered, and which record it asks for (rules 6 to 9).

use std::collections::VecDeque;

use crate::followers::{Followers, Zoning};
use crate::lease::Lease;
use crate::mistakes::{Mistake, Planted};
use crate::timeline::Timeline;
use crate::{Beat, CopyId, Facts, Ms, Output, Refusal, Set, Settings, Terms, Wish, Zone};

/// How long a master keeps all replicas in its set after [`Step::Widen`](crate::Step::Widen).
const WIDE_MS: Ms = 5000;

/// The limit that the master's own disk puts on its replies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnDisk {
    /// No reply beyond this offset may leave.
    pub limit: u64,
    /// The offset that the disk has, if the driver makes each reply wait for that anyway.
    pub awaited: Option<u64>,
    pub is_sick: bool,
}

/// The reason why a master's replies are stalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    Replica,
    Disk,
}

#[derive(Clone, Debug)]
pub(crate) struct MasterState {
    me: CopyId,
    terms: Terms,
    /// The digest of the serving site in `terms`.
    serving: Zone,
    pub set: Set,
    followers: Followers,
    timeline: Timeline,
    lease: Lease,
    /// The offset of the last [`Output::Kept`] since the last [`Output::Void`].
    pub kept: u64,
    /// Like `kept`, but without regard to the disk.
    confirmed: u64,
    /// The highest `kept` while the set had `min-sync-replicas` replicas and `min-sync-zones` zones (rule 12).
    pub vouched: u64,
    /// At the last update, the set had too few zones.
    pub lacked_zone: bool,
    /// No reply leaves before this time, since a former master may answer reads until then.
    pub waits_until: Ms,
    pub has_yielded: bool,
    pub stall: Option<Stall>,
    /// When the next regular heartbeat is due; `None` if the stream does not have the new terms yet.
    beat_at: Option<Ms>,
    /// The stream offset that a waiting reply needs.
    awaited: u64,
    /// An offset within the last heartbeat that has lengthened the lease, or brought new terms.
    lease_from: u64,
    /// The offset from which replies wait although the record allows a bounded loss, since that is to end.
    waits_from: Option<u64>,
    /// The time until which every replica may join the set.
    wide_until: Ms,
    planted: Planted,
}

impl MasterState {
    pub fn new(me: CopyId, now: Ms, end: u64, waits_until: Ms, planted: Planted) -> MasterState {
        MasterState {
            me,
            terms: Terms::default(),
            serving: Zone::default(),
            set: Set::default(),
            followers: Followers::new(me, planted),
            timeline: Timeline::new(now, end),
            lease: Lease::default(),
            kept: 0,
            confirmed: 0,
            vouched: 0,
            lacked_zone: false,
            waits_until,
            has_yielded: false,
            stall: None,
            beat_at: None,
            awaited: 0,
            lease_from: u64::MAX,
            waits_from: None,
            wide_until: 0,
            planted,
        }
    }

    /// Applies the terms and the in-sync set of a record that the master has received from the Sentinels.
    pub fn told(&mut self, terms: Terms, set: &Set, outputs: &mut VecDeque<Output>) {
        if set.replicas() < terms.settings.min {
            // Fail the waiting replies: their writes would have fewer copies than `min-sync-replicas` requires.
            self.void(outputs);
        }
        self.followers.told(set, &self.timeline);
        (self.terms, self.set, self.has_yielded, self.beat_at) = (terms, set.clone(), false, None);
        (self.serving, self.waits_from) = (terms.settings.serving.digest(), None);
    }

    /// Makes replies wait from `end` on, ahead of the record that says so. The members of that record then have all
    /// acknowledged writes, as rule 11 assumes.
    pub fn end_bounded_loss(&mut self, end: u64) {
        if !self.replies_wait() {
            self.waits_from = Some(end);
        }
    }

    /// Lets every replica join the set for a while.
    pub fn widen(&mut self, now: Ms) {
        self.wide_until = now + WIDE_MS;
    }

    /// Takes a voter's word that the host of a replica is silent.
    pub fn note_silent_host(&mut self, replica: CopyId) {
        self.followers.note_silent_host(replica);
    }

    pub fn is_wide(&self) -> bool {
        self.timeline.now < self.wide_until
    }

    pub fn replies_wait(&self) -> bool {
        self.terms.settings.replies_wait() || self.waits_from.is_some()
    }

    /// Makes replies wait for the copies in `set` until the master receives its next record.
    pub fn name(&mut self, set: &Set) {
        self.followers.name(set, &self.timeline);
    }

    /// The in-sync set's members besides the master, by address where that is known.
    pub fn replica_names(&self) -> Vec<String> {
        self.followers.names()
    }

    /// Updates the state from the current time and facts, and emits the resulting outputs. The set should have `target`
    /// replicas, outside of the master's zone if possible.
    pub fn update(
        &mut self,
        now: Ms,
        facts: &Facts<'_>,
        target: u32,
        zoning: Zoning,
        disk: OwnDisk,
        outputs: &mut VecDeque<Output>,
    ) {
        let Terms { ack_timeout_ms, settings, .. } = self.terms;
        let memory_ms = (2 * ack_timeout_ms).max(settings.max_unacknowledged_ms.into());
        self.timeline.look(now, facts.end, ack_timeout_ms.div_ceil(4), memory_ms);
        self.followers.read(facts.links, zoning, self.serving, &self.timeline);
        let lacks_zone = self.followers.lacks_zone();
        if lacks_zone != std::mem::replace(&mut self.lacked_zone, lacks_zone) {
            self.note_zones(outputs);
        }
        self.followers.admit(target, &self.timeline, &self.terms);
        let held = self.held();
        if held > self.confirmed && now >= self.waits_until {
            self.lease.note_round_trip(self.timeline.age(now, held - 1));
            self.confirmed = held;
        }
        let kept = held.min(disk.limit);
        if kept > self.kept && now >= self.waits_until {
            self.kept = kept;
            outputs.push_back(Output::Kept(kept));
        }
        if self.planted.is(Mistake::VouchesForItself) {
            self.vouched = facts.end;
        } else if self.set.replicas() >= settings.min && !lacks_zone {
            self.vouched = self.vouched.max(self.kept.min(disk.awaited.unwrap_or(u64::MAX)));
        }
        self.judge_stall(disk, outputs);
        self.beat_if_due(now, facts, held, outputs);
        self.check();
    }

    /// Acts on the set's loss or gain of the second zone that `min-sync-zones` asks for (rule 13).
    fn note_zones(&mut self, outputs: &mut VecDeque<Output>) {
        if !self.lacked_zone {
            return outputs.push_back(Output::Notice(
                "Writes no longer wait for a second zone (min-sync-zones)".into(),
            ));
        }
        if !self.planted.is(Mistake::RepliesInOneZone) {
            self.void(outputs);
        }
        outputs.push_back(Output::Warning(
            "The in-sync set has no replica in another availability-zone, so writes are refused (min-sync-zones).".into(),
        ));
    }

    /// The number of zones that the set is known to span, if the master has one.
    pub fn zones(&self) -> Option<u32> {
        self.followers.zones()
    }

    fn beat_if_due(&mut self, now: Ms, facts: &Facts<'_>, held: u64, outputs: &mut VecDeque<Output>) {
        let ack_timeout_ms = self.terms.ack_timeout_ms;
        let stands_still = self.has_yielded && facts.paused;
        // Once all replicas have the whole stream, the successor may disconnect. A heartbeat that it lacks would cost
        // the others a full synchronisation.
        let is_sealed = stands_still && held >= facts.end;
        let is_awaited = self.awaited > facts.end && !is_sealed;
        let has_listeners = !(facts.links.is_empty() && self.followers.is_empty());
        let is_heard = has_listeners && !stands_still;
        let is_regular = self.beat_at.is_none_or(|at| is_heard && now >= at);
        let shortens_lease = is_heard && now >= self.waits_until && self.lease.can_shorten(ack_timeout_ms);
        if !(is_awaited || is_regular || shortens_lease) {
            return;
        }
        let waits_ms =
            if self.planted.is(Mistake::HidesItsWait) { 0 } else { self.waits_until.saturating_sub(now) };
        let former_length_ms = self.lease.length_ms();
        let lease_ms = Some(self.lease.announce(ack_timeout_ms, waits_ms));
        if self.beat_at.is_none() || self.lease.length_ms() > former_length_ms {
            self.lease_from = facts.end + 1;
        }
        if is_regular {
            self.lease.age(ack_timeout_ms);
            self.beat_at = Some(now + ack_timeout_ms.div_ceil(2));
        }
        self.awaited = 0;
        outputs.push_back(Output::Beat(Beat { terms: self.terms, lease_ms, vouched: self.vouched }));
    }

    /// When the next update is due, if nothing happens.
    pub fn next_look(&self, now: Ms) -> Ms {
        let regular = now + self.terms.ack_timeout_ms.div_ceil(8);
        let verdict =
            self.followers.next_verdict_ms(&self.timeline, &self.terms).map(|ms| self.timeline.now + ms);
        let end_of_wait = Some(self.waits_until).filter(|until| *until > now);
        verdict.into_iter().chain(end_of_wait).fold(regular, Ms::min)
    }

    /// Asserts the invariants between the record, the replicas and the replies, unless a mistake was planted.
    fn check(&self) {
        if !cfg!(debug_assertions) || self.planted.get().is_some() {
            return;
        }
        assert!(self.set.contains(self.me), "a master is a member of its set (rule 4)");
        assert!(self.kept <= self.timeline.end, "no reply leaves for bytes that are not in the stream");
        self.followers.check(&self.set, self.kept);
    }

    /// The stream offset that has been reached by all copies for which replies wait.
    fn held(&self) -> u64 {
        self.followers.held(&self.timeline, &self.terms).unwrap_or(self.timeline.end)
    }

    /// How long ago this node was last sure to be the master: it then wrote something that its whole set has since
    /// acknowledged, so no member had taken over.
    pub fn unconfirmed_ms(&self) -> Option<Ms> {
        let Some(held) = self.followers.held(&self.timeline, &self.terms) else { return Some(0) };
        Some(self.timeline.now.saturating_sub(self.timeline.written_after(held)?))
    }

    pub fn unacknowledged_bytes(&self) -> u64 {
        self.timeline.end.saturating_sub(self.held())
    }

    fn judge_stall(&mut self, disk: OwnDisk, outputs: &mut VecDeque<Output>) {
        let limit_ms = self.terms.ack_timeout_ms * if self.stall.is_some() { 1 } else { 2 };
        let stall = if !self.replies_wait() {
            None
        } else if disk.is_sick && self.timeline.lateness(disk.limit) >= limit_ms {
            // A disk that is only slow is waited for, as with `appendfsync always`.
            Some(Stall::Disk)
        } else {
            (self.followers.lateness(&self.timeline, &self.terms) >= limit_ms).then_some(Stall::Replica)
        };
        match (std::mem::replace(&mut self.stall, stall), stall) {
            (None, Some(Stall::Disk)) => {
                self.void(outputs);
                outputs.push_back(Output::Warning(format!(
                    "Replies have waited for the disk for {limit_ms} ms (sync-when-alone). Commands about keys are refused until the disk takes the changes, or a replica takes over."
                )));
            }
            (None, Some(Stall::Replica)) => {
                self.void(outputs);
                let keeper = if self.terms.shard == 0 { "Sentinel" } else { "voter" };
                outputs.push_back(Output::Warning(format!(
                    "A replica of the in-sync set has not acknowledged for {limit_ms} ms, and no {keeper} has changed the set. Commands about keys are refused until that replica or a majority of the {keeper}s is in reach."
                )));
            }
            (Some(_), None) => outputs.push_back(Output::Notice("The in-sync set acknowledges again".into())),
            _ => {}
        }
    }

    fn void(&mut self, outputs: &mut VecDeque<Output>) {
        (self.kept, self.confirmed) = (0, 0);
        outputs.push_back(Output::Void);
    }

    /// Whether a replica is catching up, so that the master is about to ask to add it to the in-sync set.
    pub fn is_joining(&self) -> bool {
        self.followers.is_joining()
    }

    /// The in-sync record to request from the Sentinels, if the current one is not adequate, or another `is_due` anyway.
    pub fn wish(&self, settings: Settings, target: u32, paused: bool, is_due: bool) -> Option<Wish> {
        // Ask to end bounded loss only when the set has caught up. If it is no longer to end, only a record stops the waiting.
        let is_due = is_due || (self.waits_from.is_some() && !settings.replies_wait());
        let has_caught_up =
            self.terms.settings.replies_wait() || self.waits_from.is_some_and(|from| self.held() >= from);
        let settings = if settings.replies_wait() && !has_caught_up { self.terms.settings } else { settings };
        let is_content = !is_due
            && settings == self.terms.settings
            && (paused || !self.has_yielded)
            && self.followers.is_settled(target, &self.timeline, &self.terms);
        // While a replica is joining, request nothing: one record can then both add it and remove another.
        if is_content || self.is_joining() {
            return None;
        }
        Some(Wish { set: self.followers.choose(target, &self.timeline, &self.terms), settings })
    }

    pub fn may_write(&self, now: impl FnOnce() -> Ms) -> Result<(), Refusal> {
        let Settings { min, max_unacknowledged_ms, .. } = self.terms.settings;
        // Include joining replicas in the lag: one may be promoted before it has what is written now.
        let held = || self.followers.held(&self.timeline, &self.terms);
        if self.set.replicas() < min {
            Err(Refusal::TooFewReplicas)
        } else if self.followers.lacks_zone() && !self.planted.is(Mistake::WritesInOneZone) {
            Err(Refusal::TooFewZones)
        } else if max_unacknowledged_ms > 0
            && held().is_some_and(|held| self.timeline.age(now(), held) > max_unacknowledged_ms.into())
        {
            Err(Refusal::TooFarAhead)
        } else {
            Ok(())
        }
    }

    /// A read needs no more of the stream than its keys' changes, the lease in force, and a proof (rule 9). Whatever the
    /// set has acknowledged last is usually all three.
    pub fn place_of_read(&mut self, now: Ms, end: u64, changed_at: u64) -> u64 {
        let changed_at = if self.planted.is(Mistake::ReadsUnacknowledged) { 0 } else { changed_at };
        let place = changed_at.max(self.lease_from).max(self.kept);
        if place < end && self.is_proof(now, place) { place } else { self.place_of_reply(now, end) }
    }

    /// Whether the set's acknowledgement of `place` proves that this node is the master `now`.
    fn is_proof(&self, now: Ms, place: u64) -> bool {
        let is_alone = self.followers.held(&self.timeline, &self.terms).is_none();
        let is_recent = |written: Ms| self.lease.covers(now.saturating_sub(written));
        is_alone
            || (!self.has_yielded && self.timeline.written_after(place).is_some_and(is_recent))
            || self.planted.is(Mistake::ReadsWithoutProof)
    }

    pub fn place_of_reply(&mut self, now: Ms, end: u64) -> u64 {
        // If the bytes that the reply waits for are too old to be a proof (rule 9), it waits for later ones. It must
        // not pass as acknowledged at offset 0 either.
        let place = end + u64::from(!self.is_proof(now, end) || end == 0);
        self.awaited = self.awaited.max(place);
        place
    }
}
