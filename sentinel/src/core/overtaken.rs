//! A master that came back with less data than one of its replicas holds.
//!
//! A master that is killed and started again within down-after returns to its last snapshot, or to nothing. If its
//! replicas copied that, all writes since then would be lost. So the Sentinels fail over to a replica that holds more, by an
//! election like any other, and the old master follows it. They learn of such a replica in two ways:
//!
//! - The replica says so. A supervised redoubt-node *holds back*: it keeps its data, does not synchronise, and shows
//!   `master_sync_held:master-forgot`. That is reason enough, whatever the master is and whatever we knew of it.
//! - The master is *guarded*: it takes no writes and feeds nobody that holds more until it is confirmed (`consent.rs`). Then
//!   there is time to compare what each node holds.
//!
//! A confirmation ends a hold, and so does an order to follow that master on a node of 0.5. Neither is given while a replica may still take over. A
//! master whose data a person has chosen (`master_restored:1`) is never overtaken.
//!
//! A node's INFO says which data it holds: the id of a history, and how far it goes (`master_replid`). Offsets are
//! compared only within one history. A replica's last known offset counts while it cannot be asked, and so does what
//! the master said of its replicas.
//!
//! Example: a master at offset 900 is killed and comes back with the snapshot of offset 500. Its INFO says
//! `master_rejoin_guard:waiting`, `master_replid2:<old id>` and `second_repl_offset:501`. A replica says
//! `master_replid:<old id>` and `slave_repl_offset:900`. It holds 400 bytes more, so it becomes the master.

use std::cmp::Ordering;

use super::info::{Info, ReplicaLine};
use super::model::{Master, Position, Replica, Role, Target};
use super::timers::{Due, FRESH_INFO_MS, INFO_PERIOD_FAST_MS, Ms};
use super::{Core, Level};

/// How often a master that was just restarted and its replicas are asked for INFO, and for how long after it has loaded. A
/// replica finds out what the master holds only at its next attempt to connect.
pub(super) const RETURN_POLL_MS: Ms = 100;
const RETURN_WATCH_MS: Ms = 5000;
/// The number of PING periods within which a replica has learned what its master holds, or that the master was
/// confirmed. A replica tries to connect once a second.
const RECONNECT_PERIODS: Ms = 3;
/// The minimum time for which a replica's hold counts after we last saw it; failover-timeout if that is longer. A
/// replica holds back this long by default.
const HOLD_MS: Ms = 60_000;

/// The state of a restarted master that waits to be confirmed as still the master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guard {
    /// When we first saw that the master waits to be confirmed.
    pub since: Ms,
    /// When the master finished loading its dataset, as far as we know.
    pub loaded_at: Ms,
    /// When we last confirmed the master.
    pub confirmed_at: Option<Ms>,
    /// The master's present history and offset.
    pub position: Position,
    /// Whether the master was loading its dataset when it reported its history and offset.
    pub was_loading: bool,
    /// Whether a replica has told the master that the master has lost writes. We may not know that replica.
    pub forgot: bool,
    /// The master's history and offset before its restart, if we know them.
    pub held: Option<Position>,
    /// Set once we have logged that a replica holds more than the master: whether the message said that we wait for
    /// that replica.
    pub explained: Option<bool>,
}

/// The facts known about a master's last start.
#[derive(Debug, Default)]
pub struct Comeback {
    /// When we saw that the master was restarted, or saw it loading after that.
    seen_at: Option<Ms>,
    /// The master's history and offset before its last restart.
    pub(super) held: Option<Position>,
    /// Whether an operator has declared the master's data a restore.
    restored: bool,
    /// The time before which a replica's hold no longer counts: the master was confirmed, and replicas learn of that
    /// late.
    holds_count_from: Ms,
}

/// A hold: a replica's refusal to copy a master that has lost data.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    /// When we first saw the replica hold back.
    since: Ms,
    /// When we last saw the replica hold back.
    seen_at: Ms,
}

/// The objection to confirming a master that came back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Objection {
    /// No replica holds more data than the master.
    None,
    /// A replica holds more data than the master, or may do so, and cannot be promoted now.
    Wait,
    /// A replica holds more data than the master, and can be promoted.
    Promote,
}

impl Position {
    /// The offset up to which this node holds the history `id`.
    fn end_of(&self, id: &str) -> Option<u64> {
        let before = self.before.as_ref().filter(|(before, _)| before.eq_ignore_ascii_case(id));
        if self.replid.eq_ignore_ascii_case(id) { Some(self.offset) } else { before.map(|(_, end)| *end) }
    }

    /// Whether a node at this position holds all the data of a restarted master, and more.
    fn is_beyond(&self, guard: &Guard) -> bool {
        if self.end_of(&guard.position.replid).is_some() {
            // The node has copied the master since its restart.
            return false;
        }
        let lost = self.is_of_lost_history(guard);
        match &guard.position.before {
            Some((id, end)) => match self.end_of(id) {
                Some(reached) => reached >= *end && self.offset > *end,
                None => lost,
            },
            // The master came back without any history, so it holds nothing that other nodes know.
            None => lost || self.offset > guard.position.offset,
        }
    }

    /// Whether this position is in the history that the master reported in its last INFO before the restart.
    fn is_of_lost_history(&self, guard: &Guard) -> bool {
        guard.held.as_ref().is_some_and(|held| held.replid.eq_ignore_ascii_case(&self.replid))
    }

    /// A promoted node's history and offset at its promotion.
    fn at_promotion(&self) -> Option<Position> {
        self.before.clone().map(|(replid, offset)| Position { replid, offset, before: None })
    }
}

impl Master {
    /// The hold (refusal to synchronise) of a replica against this master, if it still counts.
    ///
    /// The hold of a replica that was promoted meanwhile counts too. Its leader may have failed before announcing the
    /// promotion, and the node must then be elected again, not demoted.
    fn hold_of(&self, replica: &Replica, now: Ms) -> Option<Hold> {
        let hold = replica.hold?;
        let counts = !self.comeback.restored
            && replica.priority != 0
            && hold.seen_at >= self.comeback.holds_count_from
            && now - hold.seen_at <= HOLD_MS.max(self.cfg.failover_timeout_ms);
        counts.then_some(hold)
    }

    /// The replicas that count as holding back against this master.
    fn holders(&self, now: Ms) -> impl Iterator<Item = &Replica> {
        self.replicas.values().filter(move |replica| self.hold_of(replica, now).is_some())
    }

    /// Whether a replica holds back against this master.
    pub(super) fn is_held_back(&self, now: Ms) -> bool {
        self.holders(now).next().is_some()
    }

    /// Whether a replica holds back, or has the same history as a replica that does.
    pub(super) fn is_remembered_by(&self, replica: &Replica, now: Ms) -> bool {
        self.hold_of(replica, now).is_some()
            || self.holders(now).any(|holder| replica.lead_over(holder).is_some())
    }

    /// The time since which this master has waited to be confirmed or replaced; `None` if it is not waiting.
    pub(super) fn in_doubt_since(&self, now: Ms) -> Option<Ms> {
        let held_since = self.holders(now).filter_map(|replica| replica.hold).map(|hold| hold.since).min();
        held_since.or(self.guard.as_ref().filter(|_| !self.comeback.restored).map(|guard| guard.since))
    }
}

impl Replica {
    /// Compares this replica's offset with another's, if both have the same history.
    fn lead_over(&self, other: &Replica) -> Option<Ordering> {
        let (own, other) = (self.me.position.as_ref()?, other.me.position.as_ref()?);
        own.replid.eq_ignore_ascii_case(&other.replid).then(|| own.offset.cmp(&other.offset))
    }
}

impl Core {
    /// Records what the master's INFO says about its start. `rebooted` means that its run id is new.
    pub(super) fn note_comeback(&mut self, m: usize, info: &Info, rebooted: bool, now: Ms) {
        let is_still_loading = self.is_loading(m, &Target::Master) && self.has_just_returned(m, now);
        let reconnect_ms = RECONNECT_PERIODS * self.timers.ping_period;
        let Master { comeback, guard, me, .. } = &mut self.masters[m];
        comeback.restored = info.restored;
        if rebooted || is_still_loading {
            comeback.seen_at = Some(now);
        }
        if rebooted && guard.take().is_none() {
            comeback.held = me.position.clone();
        }
        if rebooted || info.guarded {
            comeback.holds_count_from = comeback.holds_count_from.min(now);
        } else if guard.is_some() {
            comeback.holds_count_from = now + reconnect_ms;
        }
    }

    /// Whether the master was restarted so shortly before `now` that its replicas may not have compared their data with
    /// it yet.
    pub(super) fn has_just_returned(&self, m: usize, now: Ms) -> bool {
        self.masters[m].comeback.seen_at.is_some_and(|at| now < at + RETURN_WATCH_MS) && !self.has_set(m)
    }

    /// Records what a replica's INFO says about its data. `rebooted` means that its run id is new.
    pub(super) fn note_holdings(&mut self, m: usize, name: &str, info: &Info, rebooted: bool, now: Ms) {
        let is_loading = self.is_loading(m, &Target::Replica(name.to_string()));
        let Master { replicas, me, .. } = &mut self.masters[m];
        let Some(replica) = replicas.get_mut(name) else { return };
        let is_master = info.role == Some(Role::Master);
        if rebooted && is_master {
            // The node restarted as a master, so its hold and offset as a replica no longer apply.
            (replica.hold, replica.offset) = (None, 0);
        }
        if is_loading {
            // A loading node does not report its offset yet.
            return;
        }
        replica.me.position = info.position();
        let known = replica.hold;
        if info.holds_back && replica.follows(&me.addr) {
            replica.hold = Some(Hold { since: known.map_or(now, |hold| hold.since), seen_at: now });
            if known.is_none() {
                let who = self.describe(m, &Target::Master);
                let text =
                    format!("The {who} was restarted with less than {name} holds, which keeps its data");
                self.log(Level::Warning, text);
            }
        } else if !is_master {
            replica.hold = None;
        }
    }

    /// Records the offset that the master reports a replica has acknowledged.
    pub(super) fn note_acknowledged(&mut self, m: usize, line: &ReplicaLine, info: &Info) {
        let Some(Position { replid, before, .. }) = info.position().filter(|_| !info.guarded) else { return };
        let (host, port) = &line.addr;
        let replicas = &mut self.masters[m].replicas;
        let Some(replica) = replicas.values_mut().find(|r| r.me.addr.is(host, *port)) else { return };
        let told = Position { replid, offset: line.offset, before };
        let newer =
            replica.me.position.as_ref().is_none_or(|p| p.replid != told.replid || p.offset < told.offset);
        if newer && line.online && line.offset > 0 {
            replica.me.position = Some(told);
        }
    }

    /// Whether a restarted master cannot report its position yet: it learns that only at the end of its append-only
    /// file.
    fn is_position_unknown(&self, m: usize) -> bool {
        let Some(guard) = &self.masters[m].guard else { return false };
        guard.position.before.is_none() && (guard.was_loading || self.is_loading(m, &Target::Master))
    }

    /// Whether a replica is known to hold more data than the restarted master.
    pub(super) fn holds_more(&self, m: usize, name: &str, now: Ms) -> bool {
        let master = &self.masters[m];
        let Some(replica) = master.replicas.get(name).filter(|_| !master.comeback.restored) else {
            return false;
        };
        if master.hold_of(replica, now).is_some() {
            return true;
        }
        let guard = master.guard.as_ref().filter(|_| !self.is_position_unknown(m));
        let position = replica.me.position.as_ref();
        if replica.me.role_reported == Role::Master {
            // For a node that reports being a master, only its part of our master's lost history counts: it may be
            // unrelated.
            let promoted = position.and_then(Position::at_promotion).zip(guard);
            return promoted.is_some_and(|(position, guard)| {
                position.is_of_lost_history(guard) && position.is_beyond(guard)
            });
        }
        // The replica may not have tried to connect yet. A replica that is receiving a snapshot is about to lose its
        // data.
        let is_as_far = |holder| replica.lead_over(holder).is_some_and(Ordering::is_ge);
        !replica.syncing
            && (position.zip(guard).is_some_and(|(position, guard)| position.is_beyond(guard))
                || (!replica.link_up && master.holders(now).any(is_as_far)))
    }

    /// Whether a node that is told to follow the master might give up writes which the master has lost.
    pub(super) fn may_have_forgotten(&self, m: usize, now: Ms) -> bool {
        let master = &self.masters[m];
        master.guard.as_ref().is_some_and(|guard| guard.forgot)
            || master.replicas.keys().any(|name| self.holds_more(m, name, now))
    }

    /// Whether a replica in reach should replace the master that came back.
    pub(super) fn is_overtaken(&self, m: usize, now: Ms) -> bool {
        let master = &self.masters[m];
        let can_take_over =
            |name: &String| self.holds_more(m, name, now) && self.can_be_promoted(m, name, now);
        // Require a recent INFO: another Sentinel may have confirmed the master since an older INFO.
        let heard = master.me.info_at.is_some_and(|at| now - at < 2 * INFO_PERIOD_FAST_MS);
        master.in_doubt_since(now).is_some()
            && heard
            && self.looks_sane(m, now)
            && master.replicas.keys().any(can_take_over)
    }

    /// Rechecks, before an elected leader promotes a replica, whether the master still waits: a confirmed master takes
    /// writes. `None` while the answer is pending.
    pub(super) fn still_waits(&self, m: usize, since: Ms, now: Ms, due: &mut Due) -> Option<bool> {
        let master = &self.masters[m];
        let answered = master.me.info_at.is_some_and(|at| at >= since);
        (answered || due.passed(now, since + FRESH_INFO_MS))
            .then(|| answered && master.in_doubt_since(now).is_some())
    }

    /// Whether a replica may yet begin to hold back: it has not shown that it can continue with the guarded master.
    fn may_hold_back(&self, m: usize, name: &str, guard: &Guard) -> bool {
        let replica = &self.masters[m].replicas[name];
        let has_answered = replica.me.info_at.is_some_and(|at| at >= guard.since)
            && !self.is_loading(m, &Target::Replica(name.to_string()));
        let can_continue = match &replica.me.position {
            Some(position) => {
                guard.position.end_of(&position.replid).is_some_and(|end| end >= position.offset)
            }
            None => replica.link_up,
        };
        replica.priority != 0 && !(has_answered && can_continue)
    }

    /// The objection, if any, to confirming the master that came back.
    pub(super) fn objection(&mut self, m: usize, now: Ms, due: &mut Due) -> Objection {
        let master = &self.masters[m];
        let Some(guard) = master.guard.as_ref().filter(|_| !master.comeback.restored) else {
            return Objection::None;
        };
        if self.is_position_unknown(m) {
            return Objection::Wait;
        }
        // The replicas' earlier INFO may be 10 s old, so wait for fresh replies.
        if self.awaits_replica_info(m, guard.since) && !due.passed(now, guard.since + FRESH_INFO_MS) {
            return Objection::Wait;
        }
        if self.is_overtaken(m, now) {
            return Objection::Promote;
        }
        let judged_at = guard.loaded_at + RECONNECT_PERIODS * self.timers.ping_period;
        let is_unjudged = guard.was_loading || !due.passed(now, judged_at);
        if is_unjudged && master.replicas.keys().any(|name| self.may_hold_back(m, name, guard)) {
            return Objection::Wait;
        }
        let has_time = !due.passed(now, guard.since + master.cfg.failover_timeout_ms);
        let ahead: Vec<&String> =
            master.replicas.keys().filter(|name| self.holds_more(m, name, now)).collect();
        let awaited = ahead.iter().find(|name| master.replicas[**name].priority != 0);
        let (name, is_eligible) = match (awaited, ahead.first()) {
            (Some(name), _) => (name.to_string(), true),
            // A replica has told the master that it holds more. Other Sentinels may know and reach that replica, even
            // if we do not.
            _ if guard.forgot => ("a replica".to_string(), true),
            (None, Some(name)) => (name.to_string(), false),
            (None, None) => {
                // A Sentinel that has just started has no INFO of its replicas yet. A replica that refuses INFO will
                // never report.
                let is_unknown = |(name, r): (&String, &Replica)| {
                    let loads = r.me.position.is_none() && self.is_loading(m, &Target::Replica(name.clone()));
                    (r.me.info_at.is_none() || loads) && !r.me.s_down()
                };
                let waits = has_time && master.replicas.iter().any(is_unknown);
                return if waits { Objection::Wait } else { Objection::None };
            }
        };
        let waits = is_eligible && has_time;
        self.explain_objection(m, &name, waits, is_eligible);
        if waits { Objection::Wait } else { Objection::None }
    }

    /// Logs once why a returned master is not confirmed yet, and once if it is confirmed although that loses writes.
    fn explain_objection(&mut self, m: usize, name: &str, waits: bool, is_eligible: bool) {
        let text = match (waits, is_eligible) {
            (true, _) => format!(
                "waits for {name}, which holds newer writes and cannot be promoted now: for failover-timeout at most, or until REPLICAOF NO ONE is sent to the master"
            ),
            (false, false) => format!(
                "goes on from its older data: {name} holds newer writes, but its replica-priority is 0"
            ),
            (false, true) => format!(
                "goes on from its older data: {name} holds newer writes, but did not come back in time"
            ),
        };
        let Some(guard) = self.masters[m].guard.as_mut() else { return };
        if guard.explained != Some(waits) {
            guard.explained = Some(waits);
            let who = self.describe(m, &Target::Master);
            self.log(Level::Warning, format!("The returned {who} {text}"));
        }
    }
}
