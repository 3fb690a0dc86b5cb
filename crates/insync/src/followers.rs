//! A master's replicas: which of them count, which should join the in-sync set, and which should leave it (rules 6 to 8).
//!
//! A master that is alone cannot fail over. So a replica leaves before T is over only for a better spare that has
//! everything, once its link has stayed closed, or if it lags and a voter finds its host silent. All of this is policy:
//! whoever is in the set, replies wait for it.
//!
//! A replica that has lost its place for lagging has to wait before its priority, zone or host makes it preferred again: for 2 s
//! at first, and up to ten minutes if it keeps lagging.
//!
//! The loss of the master's zone costs no write while the set has a replica in another. So the best such replica, the *far*
//! one, gives way only to a better one outside of the master's zone. A set without one takes the first that is prompt.
//!
//! A replica at a site that stands by never joins, and a member there leaves (rule 14).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::mistakes::{Mistake, Planted};
use crate::timeline::Timeline;
use crate::{CopyId, Link, Ms, Set, Terms, USUAL_PRIORITY, Zone};

/// A replica whose link has been closed for this long is taken for dead. One that lives connects again sooner.
const CLOSED_MS: Ms = 50;
/// A replica that leaves something unacknowledged for this long gives way to a spare.
const LAGGING_MS: Ms = 200;
/// A spare has everything if it has all that is older than this.
const CURRENT_MS: Ms = 50;

const SHORTEST_PROBATION_MS: Ms = 2000;
/// The probation from which on a spare counts as one that keeps lagging: the fifth in a row.
const CHRONIC_PROBATION_MS: Ms = 16 * SHORTEST_PROBATION_MS;
const LONGEST_PROBATION_MS: Ms = 600_000;

/// The time for which a replica that gave way for lagging displaces no prompt one. It doubles each time, or a slow
/// replica on another host would come and go for ever.
#[derive(Clone, Copy, Debug, Default)]
struct Probation {
    since: Ms,
    length_ms: Ms,
}

impl Probation {
    /// Begins the next probation. One that ended long ago no longer lengthens it.
    fn begin(&mut self, now: Ms) {
        let is_recent = now - self.since < self.length_ms + LONGEST_PROBATION_MS;
        let doubled_ms = if is_recent { 2 * self.length_ms } else { 0 };
        *self = Probation {
            since: now,
            length_ms: doubled_ms.clamp(SHORTEST_PROBATION_MS, LONGEST_PROBATION_MS),
        };
    }
}

/// A replica's place in the in-sync set. Replies wait for replicas in all states but `Out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// The replica is in the in-sync set that the Sentinels last gave the master.
    In,
    /// The master has asked the Sentinels to add the replica to the in-sync set.
    Wished,
    /// The master will ask to add the replica to the in-sync set once it has the stream up to this offset.
    Joining(u64),
    /// A Sentinel leader may write the replica into an in-sync record, but this master cannot guarantee that it is in
    /// sync.
    Named,
    Out,
}

/// How much of the deployment can fail without taking both the master and a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    SameHost,
    OtherHost,
    OtherZone,
}

/// How good a replica is for the set. An earlier field counts for more than all later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Fitness {
    is_connected: bool,
    is_prompt: bool,
    is_healthy: bool,
    /// `replica-priority` says which replica should take over, and only a member can.
    priority: Reverse<u32>,
    distance: Distance,
}

/// A master's directives about zones.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Zoning {
    /// `availability-zone`, and the digest of its site.
    pub own: Zone,
    pub site: Zone,
    /// `min-sync-zones 2`.
    pub needs_second: bool,
}

/// One replica. Its times are on the timeline's `awake` clock.
#[derive(Clone, Debug)]
struct Follower {
    copy: CopyId,
    standing: Standing,
    /// The address from which the replica has sent acknowledgements.
    address: Option<String>,
    offset: u64,
    /// The node at the replica's address now has another copy id, or none.
    is_gone: bool,
    is_linked: bool,
    /// When the replica's link closed. One that has yet to connect to a new master has had no link.
    closed_at: Option<Ms>,
    /// A voter has found the replica's host silent, and the replica has acknowledged nothing new since.
    is_host_silent: bool,
    is_sick: bool,
    priority: u32,
    zone: Zone,
    distance: Distance,
    /// The replica has named a site that is neither the master's nor the serving one.
    stands_by: bool,
    /// The time since which replies wait for the replica.
    counts_since: Ms,
    /// The earliest time at which the replica may join the set.
    barred_until: Ms,
    /// The replica's last attempt to join has failed, so it has to sit the bar out even if the set lacks a far replica.
    has_failed_to_join: bool,
    /// The replica has made replies wait for [`LAGGING_MS`] since the last record.
    has_lagged: bool,
    /// The member has lagged while a spare was joining. If it could keep its place by catching up just then, a member
    /// that lags now and then would cause records without end, and none of them would change the set.
    gives_way: bool,
    probation: Probation,
}

impl Follower {
    fn lateness(&self, timeline: &Timeline) -> Ms {
        timeline.lateness(self.offset).min(timeline.awake - self.counts_since)
    }

    fn closed_ms(&self, timeline: &Timeline) -> Option<Ms> {
        self.closed_at.map(|at| timeline.awake - at)
    }

    fn keeps_up(&self, timeline: &Timeline, terms: &Terms) -> bool {
        !self.is_gone && !self.stands_by && self.lateness(timeline) < terms.ack_timeout_ms
    }

    fn fitness(&self, timeline: &Timeline) -> Fitness {
        let is_prompt = self.lateness(timeline) < LAGGING_MS;
        let is_open = self.closed_ms(timeline).is_none_or(|ms| ms < CLOSED_MS);
        Fitness {
            is_connected: is_open && (is_prompt || !self.is_host_silent),
            is_prompt,
            is_healthy: !self.is_sick,
            priority: Reverse(self.priority),
            distance: self.distance,
        }
    }

    /// The fitness with which a spare may displace a member. On probation its priority and distance do not count. Its health soon
    /// counts again, since a sick member may be unable to take over.
    fn claim(&self, timeline: &Timeline) -> Fitness {
        let (fitness, served_ms) = (self.fitness(timeline), timeline.awake - self.probation.since);
        if served_ms >= self.probation.length_ms {
            return fitness;
        }
        let is_healthy = fitness.is_healthy && served_ms >= SHORTEST_PROBATION_MS;
        let priority = Reverse(self.priority.max(USUAL_PRIORITY));
        Fitness { is_healthy, priority, distance: Distance::SameHost, ..fitness }
    }

    /// Whether this spare is better than a `member`. Any spare has everything in a pause of the writes. So one that keeps
    /// lagging displaces no member that merely lags too, or they would take turns for ever.
    fn is_better_than(&self, member: &Follower, timeline: &Timeline) -> bool {
        let Probation { since, length_ms } = self.probation;
        let keeps_lagging = length_ms >= CHRONIC_PROBATION_MS && timeline.awake - since < length_ms;
        let theirs = member.fitness(timeline);
        self.claim(timeline) > Fitness { is_prompt: theirs.is_prompt || keeps_lagging, ..theirs }
    }
}

/// The replicas that count at a master, and those that could join its set.
#[derive(Clone, Debug)]
pub(crate) struct Followers {
    me: CopyId,
    all: Vec<Follower>,
    zoning: Zoning,
    planted: Planted,
}

impl Followers {
    pub fn new(me: CopyId, planted: Planted) -> Followers {
        Followers { me, all: Vec::new(), zoning: Zoning::default(), planted }
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Makes replies wait for exactly the copies in `set`.
    pub fn told(&mut self, set: &Set, timeline: &Timeline) {
        self.name(set, timeline);
        for follower in &mut self.all {
            follower.standing = if set.contains(follower.copy) { Standing::In } else { Standing::Out };
            if std::mem::take(&mut follower.has_lagged) && follower.standing == Standing::Out {
                follower.probation.begin(timeline.awake);
            }
        }
    }

    /// Makes replies wait for the copies in `set` too, until the master receives its next record.
    pub fn name(&mut self, set: &Set, timeline: &Timeline) {
        let me = self.me;
        for &copy in set.0.iter().filter(|copy| **copy != me) {
            let follower = self.follower(copy);
            if follower.standing > Standing::Wished {
                (follower.standing, follower.counts_since) = (Standing::Named, timeline.awake);
            }
        }
    }

    fn follower(&mut self, copy: CopyId) -> &mut Follower {
        let at = self.all.iter().position(|follower| follower.copy == copy).unwrap_or_else(|| {
            self.all.push(Follower {
                copy,
                standing: Standing::Out,
                address: None,
                offset: 0,
                is_gone: false,
                is_linked: false,
                closed_at: None,
                is_host_silent: false,
                is_sick: false,
                priority: USUAL_PRIORITY,
                zone: Zone::default(),
                distance: Distance::OtherHost,
                stands_by: false,
                counts_since: 0,
                barred_until: 0,
                has_failed_to_join: false,
                has_lagged: false,
                gives_way: false,
                probation: Probation::default(),
            });
            self.all.len() - 1
        });
        &mut self.all[at]
    }

    fn members(&self) -> impl Iterator<Item = &Follower> + Clone {
        self.all.iter().filter(|follower| follower.standing == Standing::In)
    }

    /// Takes a voter's word that the host of a replica is silent. The last member in another zone keeps its place for T,
    /// since the line between the zones may only have stalled.
    pub fn note_silent_host(&mut self, replica: CopyId) {
        let is_far = |it: &&Follower| it.distance == Distance::OtherZone && !it.is_host_silent;
        let far = Vec::from_iter(self.members().filter(is_far).map(|it| it.copy));
        if let Some(follower) = self.all.iter_mut().find(|follower| follower.copy == replica) {
            follower.is_host_silent = far != [replica];
        }
    }

    /// The number of zones that the set is known to span, if the master has one.
    pub fn zones(&self) -> Option<u32> {
        let zones = self.members().map(|member| member.zone).chain([self.zoning.own]);
        let zones = BTreeSet::from_iter(zones.filter(|zone| zone.is_known()));
        self.zoning.own.is_known().then_some(zones.len() as u32)
    }

    /// Whether the set has fewer zones than `min-sync-zones`. A member that has not connected yet may be in another zone,
    /// and no reply leaves before it has said so.
    pub fn lacks_zone(&self) -> bool {
        let is_near = |member: &Follower| member.address.is_some() && member.distance != Distance::OtherZone;
        self.zoning.needs_second && self.members().all(is_near)
    }

    /// Whether a replica could be the far one. One that is sick or has lost its link is so only if writes depend on it.
    fn may_be_far(&self, follower: &Follower, timeline: &Timeline) -> bool {
        let Fitness { is_connected, is_healthy, distance, .. } = follower.fitness(timeline);
        distance == Distance::OtherZone
            && (self.zoning.needs_second || (is_connected && is_healthy))
            && !self.planted.is(Mistake::PrefersPromptnessToZones)
    }

    /// The far one among these replicas.
    fn far<'a>(&self, among: impl Iterator<Item = &'a Follower>, timeline: &Timeline) -> Option<CopyId> {
        let candidates = among.filter(|follower| self.may_be_far(follower, timeline));
        candidates.max_by_key(|follower| follower.fitness(timeline)).map(|follower| follower.copy)
    }

    /// The in-sync set's members besides the master, by address where that is known.
    pub fn names(&self) -> Vec<String> {
        let name =
            |member: &Follower| member.address.clone().unwrap_or_else(|| format!("copy {}", member.copy));
        self.members().map(name).collect()
    }

    /// Asserts the invariants between the told `set`, the replicas, and the offset up to which replies have left.
    pub fn check(&self, set: &Set, kept: u64) {
        assert!(
            self.members().all(|member| set.contains(member.copy))
                && self.members().count() == set.replicas() as usize,
            "exactly the copies that the master was told are members (rules 6 and 8)"
        );
        for follower in &self.all {
            assert!(follower.copy != self.me, "a master does not acknowledge its own writes");
            assert!(
                follower.standing != Standing::Wished || follower.offset >= kept,
                "a replica that is wished for has every acknowledged write (rule 7)"
            );
        }
    }

    /// Takes in the state of the replicas' connections. `serving` is the digest of the record's serving site.
    pub fn read(&mut self, links: &[Link<'_>], zoning: Zoning, serving: Zone, timeline: &Timeline) {
        let (planted, zone) = (self.planted, zoning.own);
        self.zoning = zoning;
        for follower in &mut self.all {
            if std::mem::take(&mut follower.is_linked) && !planted.is(Mistake::WaitsForDeadReplica) {
                follower.closed_at = Some(timeline.awake);
            }
            follower.is_gone |= links.iter().any(|link| Some(link.address) == follower.address.as_deref());
        }
        for link in links {
            // Ignore acknowledgements with our own copy id: a node that was cloned with its files may have it.
            let Some(receipt) = link.receipt.filter(|receipt| receipt.copy != self.me) else { continue };
            let follower = self.follower(receipt.copy);
            (follower.is_linked, follower.is_gone, follower.closed_at) = (true, false, None);
            let offset = follower.offset.max(receipt.offset.min(timeline.end));
            follower.is_host_silent &= offset == follower.offset;
            follower.offset = offset;
            follower.is_sick = receipt.is_sick && !planted.is(Mistake::KeepsSickReplica);
            (follower.zone, follower.priority) = (receipt.zone, receipt.priority);
            follower.stands_by = receipt.site.differs_from(serving)
                && receipt.site != zoning.site
                && !planted.is(Mistake::AdmitsStandby);
            follower.distance = if receipt.zone.differs_from(zone) && !planted.is(Mistake::IgnoresZones) {
                Distance::OtherZone
            } else if link.shares_host {
                Distance::SameHost
            } else {
                Distance::OtherHost
            };
            if follower.address.as_deref() != Some(link.address) {
                follower.address = Some(link.address.to_owned());
            }
        }
        self.all.retain(|follower| follower.is_linked || follower.standing != Standing::Out);
    }

    /// Lets the best spares join, while the set is smaller than `target` or has a worse replica. A spare that fell
    /// behind must first keep up for T, so that it does not flap, unless the set lacks a far replica.
    pub fn admit(&mut self, target: u32, timeline: &Timeline, terms: &Terms) {
        for follower in &mut self.all {
            follower.has_lagged |=
                follower.standing != Standing::Out && !follower.fitness(timeline).is_prompt;
            follower.has_failed_to_join &= timeline.awake < follower.barred_until;
            if timeline.lateness(follower.offset) > terms.ack_timeout_ms / 2 {
                follower.barred_until = timeline.awake + terms.ack_timeout_ms;
            }
        }
        let is_barred = |follower: &Follower| {
            !follower.is_linked || follower.stands_by || timeline.awake < follower.barred_until
        };
        while let Some(spare) = self.next_to_join(target, timeline, terms) {
            let spare = &mut self.all[spare];
            (spare.standing, spare.counts_since) = (Standing::Joining(timeline.end), timeline.awake);
            spare.barred_until = 0;
        }
        for follower in &mut self.all {
            let Standing::Joining(goal) = follower.standing else { continue };
            if follower.offset >= goal || self.planted.is(Mistake::WishesTooEarly) {
                follower.standing = Standing::Wished;
            } else if is_barred(follower) {
                // No Sentinel knows of this joining replica yet, so it can simply be dropped.
                (follower.standing, follower.has_failed_to_join) = (Standing::Out, true);
            }
        }
        let has_newcomer =
            self.all.iter().any(|it| matches!(it.standing, Standing::Joining(_) | Standing::Wished));
        for member in &mut self.all {
            let has_lagged = member.gives_way || !member.fitness(timeline).is_prompt;
            member.gives_way = has_newcomer && member.standing == Standing::In && has_lagged;
        }
    }

    fn next_to_join(&self, target: u32, timeline: &Timeline, terms: &Terms) -> Option<usize> {
        let staying = self.all.iter().filter(|f| f.standing < Standing::Named && f.keeps_up(timeline, terms));
        let has_room = staying.clone().count() < target as usize;
        let far = self.far(staying.clone(), timeline);
        let is_wanted = |spare: &Follower| {
            let (lateness, may_be_far) = (timeline.lateness(spare.offset), self.may_be_far(spare, timeline));
            let is_barred = timeline.awake < spare.barred_until;
            if may_be_far && far.is_none() && target > 0 {
                // On a long line a replica never has everything while clients write.
                let is_prompt = lateness < LAGGING_MS.min(terms.ack_timeout_ms / 2);
                return match is_barred {
                    true => is_prompt && !spare.has_failed_to_join,
                    false => is_prompt || has_room || self.zoning.needs_second,
                };
            }
            let is_as_good = |other: &&Follower| {
                !spare.is_better_than(other, timeline) || (far == Some(other.copy) && !may_be_far)
            };
            let is_better =
                lateness <= CURRENT_MS && staying.clone().filter(is_as_good).count() < target as usize;
            !is_barred && (has_room || is_better)
        };
        let is_spare = |follower: &Follower| follower.standing == Standing::Out && !follower.stands_by;
        let spares = self.all.iter().enumerate().filter(|(_, f)| is_spare(f) && is_wanted(f));
        spares.min_by_key(|(_, spare)| Reverse(spare.fitness(timeline))).map(|(at, _)| at)
    }

    /// The replicas for which replies wait.
    fn counted(&self, timeline: &Timeline, terms: &Terms) -> impl Iterator<Item = &Follower> {
        self.all.iter().filter(move |follower| match self.planted.get() {
            Some(Mistake::NewcomerCountsLate) => follower.standing == Standing::In,
            Some(Mistake::LeavesUntold) => {
                follower.standing != Standing::Out && follower.keeps_up(timeline, terms)
            }
            _ => follower.standing != Standing::Out,
        })
    }

    /// The offset that all replicas have reached for which replies wait; `None` if there is no such replica.
    pub fn held(&self, timeline: &Timeline, terms: &Terms) -> Option<u64> {
        self.counted(timeline, terms).map(|follower| follower.offset).min()
    }

    /// The longest time for which one of the replicas that count has left something unacknowledged.
    pub fn lateness(&self, timeline: &Timeline, terms: &Terms) -> Ms {
        self.counted(timeline, terms).map(|follower| follower.lateness(timeline)).max().unwrap_or(0)
    }

    /// The time until a replica that counts becomes less fit, if nothing is heard of it.
    pub fn next_verdict_ms(&self, timeline: &Timeline, terms: &Terms) -> Option<Ms> {
        let waits = self.counted(timeline, terms).flat_map(|follower| {
            let closed = follower.closed_ms(timeline).map(|ms| CLOSED_MS.saturating_sub(ms));
            [closed, Some(LAGGING_MS.saturating_sub(follower.lateness(timeline)))]
        });
        waits.flatten().filter(|ms| *ms > 0).min()
    }

    /// Whether a replica is catching up, so that the master is about to ask to add it to the in-sync set.
    pub fn is_joining(&self) -> bool {
        self.all.iter().any(|follower| matches!(follower.standing, Standing::Joining(_)))
    }

    /// Whether replies wait for the told set alone, and that is the set which the master would choose.
    pub fn is_settled(&self, target: u32, timeline: &Timeline, terms: &Terms) -> bool {
        let members = self.members().count();
        let may_shrink = members > terms.settings.min as usize;
        let far = self.far(self.members(), timeline);
        let is_settled = |follower: &Follower| match follower.standing {
            Standing::In => {
                let is_needed = !may_shrink || far == Some(follower.copy);
                follower.keeps_up(timeline, terms) && (follower.fitness(timeline).is_connected || is_needed)
            }
            standing => standing == Standing::Out,
        };
        members <= target as usize && self.all.iter().all(is_settled)
    }

    /// The best set of at most `target` replicas and the master. Of two equal replicas the member stays.
    pub fn choose(&self, target: u32, timeline: &Timeline, terms: &Terms) -> Set {
        let mut fit: Vec<&Follower> = self
            .all
            .iter()
            .filter(|f| f.standing <= Standing::Wished && f.keeps_up(timeline, terms))
            .collect();
        fit.sort_by_key(|follower| {
            let fitness = follower.fitness(timeline);
            (
                Reverse(Fitness { is_prompt: fitness.is_prompt && !follower.gives_way, ..fitness }),
                follower.standing,
            )
        });
        let mut useful = fit.iter().filter(|follower| follower.fitness(timeline).is_connected).count();
        if let Some(far) = fit.iter().position(|follower| self.may_be_far(follower, timeline)) {
            useful += usize::from(far >= useful);
            fit[..=far].rotate_right(1);
        }
        fit.truncate(useful.max(terms.settings.min as usize).min(target as usize));
        fit.iter().map(|follower| follower.copy).chain([self.me]).collect()
    }
}
