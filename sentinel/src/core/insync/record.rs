//! A master's record as files and messages hold it, and the report in which Sentinels pass it on.
//!
//! ```text
//! <epoch> <appointed> <config epoch> <settings> <T> <master> <other members> <seats> <former seats>
//! 9 7 7 1,0,0 500 00…0b@10.0.0.2:6379 00…0a@10.0.0.1:6379 <run id>/<id>,<run id>/<id>,<run id>/<id> -
//! ```
//!
//! Lists have commas between their items, and `-` is the empty list.

use std::collections::BTreeSet;
use std::fmt;

use redoubt_insync::{CopyId, LONGEST_ACK_TIMEOUT_MS, MOST_REPLICAS, Set, Settings};

use crate::core::model::Addr;
use crate::core::timers::Ms;

/// The highest accepted epoch, so that incrementing it never overflows.
pub(super) const HIGHEST_EPOCH: u64 = 1 << 62;

/// A Sentinel's identity in records. A Sentinel that has lost its file has lost its promises, and this identity with
/// them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seat {
    /// The Sentinel's `myid`, which a configuration template may bring back.
    pub run_id: String,
    /// The Sentinel's `insync-id`.
    pub id: u64,
}

/// A member of the in-sync set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The id of the member's copy of the data.
    pub copy: CopyId,
    /// The address at which the leader saw the copy. It is always known for the master.
    pub addr: Option<(String, u16)>,
}

/// The record of a master's in-sync set: the copies that hold every acknowledged write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The epoch of the leader that made the record.
    pub epoch: u64,
    /// The epoch in which the record's master was last appointed.
    pub appointed: u64,
    /// The config epoch under which the master's address is announced to clients.
    pub config_epoch: u64,
    /// The nodes' in-sync settings.
    pub settings: Settings,
    /// The in-sync timeout T: half of down-after, at most a second.
    pub ack_timeout_ms: Ms,
    /// The master of the in-sync set.
    pub master: Holder,
    /// The members of the in-sync set other than the master.
    pub replicas: Vec<Holder>,
    /// The Sentinels that count for a majority.
    pub seats: BTreeSet<Seat>,
    /// The previous list of Sentinels while the list changes; it counts as well.
    pub former_seats: BTreeSet<Seat>,
}

/// The state that one Sentinel sends another with every in-sync request and answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub(super) seat: Seat,
    /// The sender's promise: it confirms no record of a lower epoch.
    pub(super) promised: u64,
    /// The epoch in which the sender is a candidate or the leader, or 0.
    pub(super) leads: u64,
    /// The config epoch that the sender reports to its clients.
    pub(super) named: u64,
    /// The run ids of the other Sentinels that the sender knows.
    pub(super) knows: Vec<String>,
    pub(super) record: Option<Record>,
}

impl Seat {
    fn parse(word: &str) -> Option<Seat> {
        let (run_id, id) = word.rsplit_once('/')?;
        Some(Seat { run_id: plain(run_id)?, id: u64::from_str_radix(id, 16).ok()? })
    }
}

impl Holder {
    fn parse(word: &str) -> Option<Holder> {
        let Some((copy, addr)) = word.split_once('@') else {
            return Some(Holder { copy: CopyId::parse(word)?, addr: None });
        };
        let (host, port) = addr.rsplit_once(':')?;
        Some(Holder { copy: CopyId::parse(copy)?, addr: Some((plain(host)?, port.parse().ok()?)) })
    }

    pub(super) fn is_at(&self, addr: &Addr) -> bool {
        self.addr.as_ref().is_some_and(|(host, port)| addr.is(host, *port))
    }

    /// The member's name in messages: its address, or else its id.
    pub(super) fn name(&self) -> String {
        self.addr.as_ref().map_or(self.copy.to_string(), |(host, port)| Addr::of_ip(host, *port).name(true))
    }
}

impl Record {
    /// Parses an in-sync record.
    pub fn parse(text: &str) -> Option<Record> {
        let mut words = text.split(' ');
        let record = Record {
            epoch: epoch(words.next()?)?,
            appointed: epoch(words.next()?)?,
            config_epoch: epoch(words.next()?)?,
            settings: Settings::parse(words.next()?)?,
            ack_timeout_ms: words
                .next()?
                .parse()
                .ok()
                .filter(|ms| (1..=LONGEST_ACK_TIMEOUT_MS).contains(ms))?,
            master: Holder::parse(words.next()?).filter(|master| master.addr.is_some())?,
            replicas: list(words.next()?, Holder::parse)?,
            seats: list(words.next()?, Seat::parse)?,
            former_seats: list(words.next()?, Seat::parse)?,
        };
        let is_sound = record.appointed.max(record.config_epoch) <= record.epoch
            && record.replicas.len() <= MOST_REPLICAS as usize
            && !record.seats.is_empty();
        (is_sound && words.next().is_none()).then_some(record)
    }

    /// The members of the in-sync set, the master first.
    pub(super) fn holders(&self) -> impl Iterator<Item = &Holder> {
        std::iter::once(&self.master).chain(&self.replicas)
    }

    /// The copy ids of the set's members.
    pub fn set(&self) -> Set {
        self.holders().map(|holder| holder.copy).collect()
    }

    pub(super) fn has(&self, copy: CopyId) -> bool {
        self.holders().any(|holder| holder.copy == copy)
    }

    /// Whether `seats` are a majority of the record's list of Sentinels, and of its former list if it has one.
    pub fn is_majority(&self, seats: &BTreeSet<Seat>) -> bool {
        let most_of = |list: &BTreeSet<Seat>| 2 * list.intersection(seats).count() > list.len();
        most_of(&self.seats) && (self.former_seats.is_empty() || most_of(&self.former_seats))
    }
}

impl Report {
    pub(in crate::core) fn parse(text: &str) -> Option<Report> {
        let mut words = text.splitn(6, ' ');
        Some(Report {
            seat: Seat::parse(words.next()?)?,
            promised: epoch(words.next()?)?,
            leads: epoch(words.next()?)?,
            named: epoch(words.next()?)?,
            knows: list(words.next()?, plain)?,
            record: match words.next() {
                Some(text) => Some(Record::parse(text)?),
                None => None,
            },
        })
    }
}

fn epoch(word: &str) -> Option<u64> {
    word.parse().ok().filter(|epoch| *epoch <= HIGHEST_EPOCH)
}

/// Validates a host or an id, which has to fit into a line of the log.
fn plain(word: &str) -> Option<String> {
    ((1..256).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_graphic()))
        .then(|| word.to_owned())
}

fn list<T, L: FromIterator<T>>(word: &str, item: fn(&str) -> Option<T>) -> Option<L> {
    word.split(',').filter(|_| word != "-").map(item).collect()
}

fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    let words: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if words.is_empty() { "-".into() } else { words.join(",") }
}

impl fmt::Display for Seat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:016x}", self.run_id, self.id)
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.copy)?;
        self.addr.iter().try_for_each(|(host, port)| write!(f, "@{host}:{port}"))
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { epoch, appointed, config_epoch, settings, ack_timeout_ms, master, .. } = self;
        write!(f, "{epoch} {appointed} {config_epoch} {settings} {ack_timeout_ms} {master} ")?;
        write!(f, "{} {} {}", listed(&self.replicas), listed(&self.seats), listed(&self.former_seats))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {} {}", self.seat, self.promised, self.leads, self.named, listed(&self.knows))?;
        self.record.iter().try_for_each(|record| write!(f, " {record}"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const JOINT: &str =
        "9 7 7 1,0,0 500 000000000000000b@fd00::2:6379 000000000000000a a/1,b/2,d/4 a/1,b/2,c/3";

    #[test]
    fn a_list_that_changes_needs_two_majorities() {
        let record = Record::parse(JOINT).unwrap();
        assert_eq!(record.master.name(), "[fd00::2]:6379");
        for (seats, wins) in [
            ("a/1,b/2", true),
            ("a/1,c/3,d/4", true),
            ("a/1,d/4", false),
            ("b/2,c/3", false),
            ("a/1,b/5", false),
        ] {
            assert_eq!(record.is_majority(&list(seats, Seat::parse).unwrap()), wins, "{seats}");
        }
    }

    proptest! {
        #[test]
        fn a_damaged_report_is_refused_or_read_back(at in 0..JOINT.len(), cut in 0..4usize, put in "[-,/@: 0-9a\n]{0,3}") {
            let mut text = format!("a/1 9 0 7 b,c {JOINT}");
            text.replace_range(at..at + cut, &put);
            if let Some(report) = Report::parse(&text) {
                prop_assert_eq!(Report::parse(&report.to_string()), Some(report));
            }
        }
    }
}
