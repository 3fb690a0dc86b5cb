//! Records the Sentinels' answers, and judges what each counts for.
//!
//! An answer counts for the round that asked for it and for no other: a proof is one round (see `core`). What is kept
//! beyond that is only for display, except for two things: since when a classic Sentinel has named this host without a
//! break, and under which of its addresses a Sentinel knows it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::epoch::ANSWER_SPEAKS;
use super::types::{Answer, MARGIN, Now, Settings};

/// The vote that one Sentinel's answer amounts to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Vote {
    /// A vote for this host.
    Good,
    /// A vote for this host that counts only from `old_at` on: the Sentinel may have named another until just now.
    Young { old_at: Now },
    /// A vote for another host.
    Other,
    /// An answer that does not count, because its epoch is below the highest seen.
    Stale,
    /// A refusal: the Sentinel votes for nobody at present.
    Refused,
    /// The Sentinel gave no answer.
    Nothing,
}

/// The tally of the Sentinels' votes in a round. Sentinels that have not answered yet are in none of the counts.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) good: usize,
    pub(super) other: usize,
    pub(super) answered: usize,
    /// The times at which the votes for this host that do not count yet will count; the earliest first.
    pub(super) young: Vec<Now>,
    /// Whether a vote that does not count yet comes from a Sentinel that accepts releases, and so may count early.
    pub(super) young_may_ripen_early: bool,
}

impl Tally {
    /// The time at which this host would have a majority of the votes if nothing but time passed.
    pub(super) fn ripe_at(&self, majority: usize) -> Option<Now> {
        let missing = majority.checked_sub(self.good + 1)?;
        self.young.get(missing).copied()
    }
}

/// The known state of one Sentinel.
#[derive(Debug)]
pub(super) struct Voter {
    /// The Sentinel's last answer: the round that asked, the time of arrival, and the answer.
    last: Option<(u64, Now, Answer)>,
    /// The last epoch that the Sentinel reported, and when.
    epoch: Option<(Now, u64)>,
    agreement: Option<Agreement>,
    /// The last round whose question may have gone over another connection, or to another Sentinel at this index, and
    /// may still be answered.
    asked_before: u64,
    /// The host address that the Sentinel is asked about.
    ask_about: IpAddr,
}

/// An unbroken series of a classic Sentinel's answers that named this host. An answer that does not, or cannot be
/// trusted, ends it.
#[derive(Debug)]
struct Agreement {
    /// The address that the last answer of the series named.
    address: SocketAddr,
    epoch: u64,
    since: Now,
}

/// The state of all configured Sentinels, by their index.
#[derive(Debug)]
pub(super) struct Votes {
    voters: Vec<Voter>,
}

impl Votes {
    /// Starts with no answer from any Sentinel.
    pub(super) fn new(settings: &Settings) -> Self {
        Votes { voters: (0..settings.sentinels).map(|_| Voter::new(settings, 0)).collect() }
    }

    /// Switches to other settings, and keeps the state of the Sentinels that stay. `kept`: see
    /// [`Holder::reload`](super::Holder::reload); `last_round`: the last one that began.
    pub(super) fn change(&mut self, settings: &Settings, kept: &[Option<usize>], last_round: u64) {
        let mut old: Vec<Option<Voter>> = self.voters.drain(..).map(Some).collect();
        let place = |sentinel: usize| kept.get(sentinel).copied().flatten();
        self.voters = (0..settings.sentinels)
            .map(|sentinel| match place(sentinel).and_then(|place| old.get_mut(place)?.take()) {
                Some(voter) => voter.changed(settings, last_round),
                None => Voter::new(settings, last_round),
            })
            .collect();
    }

    /// The number of Sentinels that make a majority: more than half of those configured.
    pub(super) fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    pub(super) fn len(&self) -> usize {
        self.voters.len()
    }

    pub(super) fn ask_about(&self, sentinel: usize) -> IpAddr {
        self.voters[sentinel].ask_about
    }

    /// The last answer of each Sentinel and when it came.
    pub(super) fn last(&self) -> impl Iterator<Item = Option<(Now, &Answer)>> {
        self.voters.iter().map(|voter| voter.last.as_ref().map(|(_, at, answer)| (*at, answer)))
    }

    /// Records an answer. Returns whether the same question should be asked again under another of the host's
    /// addresses.
    pub(super) fn note(
        &mut self,
        settings: &Settings,
        now: Now,
        round: u64,
        sentinel: usize,
        answer: Answer,
    ) -> bool {
        let Some(voter) = self.voters.get_mut(sentinel) else { return false };
        if voter.last.as_ref().is_some_and(|(last, ..)| *last >= round) {
            return false;
        }
        let mut ask_again = false;
        voter.epoch = answer.epoch().map(|epoch| (now, epoch)).or(voter.epoch);
        match &answer {
            // The answer may be another Sentinel's, or from before a restart, so it neither begins nor breaks a series
            // of answers that name this host.
            Answer::Names { .. } if round <= voter.asked_before => {}
            Answer::Names { address, .. } if !is_ours(settings, *address) => voter.agreement = None,
            Answer::Names { address, epoch } => match &mut voter.agreement {
                Some(agreement) if agreement.epoch == *epoch => agreement.address = *address,
                // The epoch rose between two answers: another host may have been the master in between, so the series
                // starts over.
                _ => voter.agreement = Some(Agreement { address: *address, epoch: *epoch, since: now }),
            },
            Answer::Vouched { .. } => voter.agreement = None,
            Answer::Refused { reason, .. } => {
                voter.agreement = None;
                if let Some(address) = named_in(reason, settings)
                    && address != voter.ask_about
                {
                    voter.ask_about = address;
                    ask_again = true;
                }
            }
            // A missing answer does not break a Sentinel's series: epochs only go up, so its next answer on this
            // connection shows any change.
            Answer::Nothing(_) => {}
        }
        voter.last = Some((round, now, answer));
        ask_again
    }

    /// Notes a new connection: the Sentinel may have been restarted, and name another master.
    pub(super) fn reconnected(&mut self, sentinel: usize, last_round: u64) {
        if let Some(voter) = self.voters.get_mut(sentinel) {
            voter.agreement = None;
            voter.asked_before = last_round;
        }
    }

    /// The vote that a Sentinel's answer in this round counts as; `None` while it has not answered.
    fn judge(
        &self,
        settings: &Settings,
        round: u64,
        sentinel: usize,
        highest: u64,
        age: Duration,
    ) -> Option<Vote> {
        let voter = self.voters.get(sentinel)?;
        let (_, at, answer) = voter.last.as_ref().filter(|(asked_in, ..)| *asked_in == round)?;
        Some(voter.vote(settings, *at, answer, highest, age))
    }

    /// Counts this round's answers. `age`: see [`needed_age`].
    pub(super) fn tally(&self, settings: &Settings, round: u64, highest: u64, age: Duration) -> Tally {
        let mut tally = Tally::default();
        for sentinel in 0..self.voters.len() {
            let Some(vote) = self.judge(settings, round, sentinel, highest, age) else { continue };
            tally.answered += 1;
            match vote {
                Vote::Good => tally.good += 1,
                Vote::Other => tally.other += 1,
                Vote::Young { old_at } => {
                    tally.young.push(old_at);
                    tally.young_may_ripen_early |= self.voters[sentinel].agreement.is_none();
                }
                Vote::Stale | Vote::Refused | Vote::Nothing => {}
            }
        }
        tally.young.sort_unstable();
        tally
    }

    /// The vote that each Sentinel's last answer amounts to, whichever round it came in, judged at the time when it
    /// came.
    pub(super) fn last_votes(&self, settings: &Settings, highest: u64) -> impl Iterator<Item = Option<Vote>> {
        self.voters.iter().map(move |voter| {
            let (_, at, answer) = voter.last.as_ref()?;
            Some(voter.vote(settings, *at, answer, highest, needed_age(settings)))
        })
    }

    /// The number of Sentinels whose last answer has named another host.
    pub(super) fn others_named(&self, settings: &Settings, highest: u64) -> usize {
        self.last_votes(settings, highest).filter(|vote| *vote == Some(Vote::Other)).count()
    }

    /// The epoch that all Sentinels report in recent answers, if they agree on one.
    pub(super) fn common_epoch(&self, now: Now) -> Option<u64> {
        let mut epochs = self.voters.iter().map(|voter| {
            let (at, epoch) = voter.epoch?;
            (now.saturating_sub(at) <= ANSWER_SPEAKS).then_some(epoch)
        });
        let first = epochs.next()??;
        epochs.all(|epoch| epoch == Some(first)).then_some(first)
    }
}

impl Voter {
    fn new(settings: &Settings, last_round: u64) -> Self {
        let ask_about = settings.host_addresses.first().copied().unwrap_or(IpAddr::from([0, 0, 0, 0]));
        Voter { last: None, epoch: None, agreement: None, asked_before: last_round, ask_about }
    }

    /// Carries a Sentinel's state over to new settings, in which its index and the host's addresses may differ.
    fn changed(self, settings: &Settings, last_round: u64) -> Self {
        let fresh = Voter::new(settings, last_round);
        let known = settings.host_addresses.contains(&self.ask_about);
        Voter {
            agreement: self.agreement.filter(|agreement| is_ours(settings, agreement.address)),
            asked_before: fresh.asked_before,
            ask_about: if known { self.ask_about } else { fresh.ask_about },
            ..self
        }
    }

    fn vote(&self, settings: &Settings, at: Now, answer: &Answer, highest: u64, age: Duration) -> Vote {
        if answer.epoch().is_some_and(|epoch| epoch < highest) {
            return Vote::Stale;
        }
        match answer {
            Answer::Vouched { other, .. } if *other >= age => Vote::Good,
            Answer::Vouched { other, .. } => Vote::Young { old_at: at + (age - *other) },
            // A refusal that names this host under another address is no vote for another host: the next question uses
            // that address.
            Answer::Refused { reason, .. } => match reason.split_whitespace().next() {
                Some("other-master") if named_in(reason, settings).is_none() => Vote::Other,
                _ => Vote::Refused,
            },
            Answer::Names { address, .. } => match &self.agreement {
                Some(agreement) if at.saturating_sub(agreement.since) >= age => Vote::Good,
                Some(agreement) => Vote::Young { old_at: agreement.since + age },
                None if is_ours(settings, *address) => Vote::Young { old_at: at + age },
                None => Vote::Other,
            },
            Answer::Nothing(_) => Vote::Nothing,
        }
    }
}

/// By how much a vote must be older than the last naming of another host: that host's lease, and what clocks, timers
/// and the kernel's granularity may differ by.
pub(super) fn needed_age(settings: &Settings) -> Duration {
    settings.lease + MARGIN
}

/// Whether `address` is the local node's, as the Sentinels know it.
fn is_ours(settings: &Settings, address: SocketAddr) -> bool {
    address.port() == settings.port && settings.host_addresses.contains(&address.ip())
}

/// Which of this host's addresses `other-master <ip> <port>` names, if it is one.
fn named_in(reason: &str, settings: &Settings) -> Option<IpAddr> {
    let mut words = reason.split_whitespace();
    if words.next() != Some("other-master") {
        return None;
    }
    let ip = words.next()?.parse().ok()?;
    let port: u16 = words.next()?.parse().ok()?;
    is_ours(settings, SocketAddr::new(ip, port)).then_some(ip)
}

impl Answer {
    /// The configuration epoch in the answer.
    pub fn epoch(&self) -> Option<u64> {
        match self {
            Answer::Vouched { epoch, .. } | Answer::Refused { epoch, .. } | Answer::Names { epoch, .. } => {
                Some(*epoch)
            }
            Answer::Nothing(_) => None,
        }
    }
}
