//! The record of an in-sync set, as files and messages hold it, and the majority that may change it (rule 3).
//!
//! ```text
//! <epoch> <appointed> <config epoch> <settings> <T> <master> <other members> <seats> <former seats>
//! 9 7 7 1,0,0 500 00…0b@10.0.0.2:6379 00…0a@10.0.0.1:6379 <run id>/<id>,<run id>/<id>,<run id>/<id> -
//! ```
//!
//! Lists have commas between their items, and `-` is the empty list.
//!
//! The list of seats changes in two records, as in Raft's joint consensus. The first has both lists and needs a majority
//! of each. The second drops the old list, and is made only when the master has received the first.

use std::collections::BTreeSet;
use std::fmt;

use crate::{CopyId, LONGEST_ACK_TIMEOUT_MS, MOST_REPLICAS, Ms, Set, Settings};

/// The highest accepted epoch, so that incrementing it never overflows.
pub const HIGHEST_EPOCH: u64 = 1 << 62;
/// The epochs that ACCEPT-LOSS skips without a majority. The voters that it gives up may have made records of their own
/// meanwhile. If they return, the highest epoch wins, and that has to be the one which clients have written to since.
pub const EPOCHS_WITHOUT_MAJORITY: u64 = 1_000_000;
/// The epochs that a standby skips when it takes over. The other site may accept a loss of its own while the line is cut, and must
/// not arrive at the same epochs.
pub const EPOCHS_OF_TAKEOVER: u64 = 1_000 * EPOCHS_WITHOUT_MAJORITY;

/// Whether such a leap may lie between two epochs. The earlier may be one that those voters have reached meanwhile.
pub fn has_leapt(from: u64, to: u64) -> bool {
    to.saturating_sub(from) >= EPOCHS_WITHOUT_MAJORITY / 2
}

/// The identity of a Sentinel or a cluster's node that keeps a record. One that has lost its file has lost its promises,
/// and this identity with them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seat {
    /// The id of the Sentinel or the node, which other files may bring back.
    pub run_id: String,
    /// A random number that is stored with the promises.
    pub id: u64,
}

/// The place at which a member is found: host and port under Sentinels, the node's id in a cluster.
pub trait Address: Sized {
    /// Parses the output of [`Address::word`].
    fn from_word(word: &str) -> Option<Self>;
    /// The address as one word without commas.
    fn word(&self) -> String;
}

/// A member of the in-sync set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder<A = (String, u16)> {
    /// The id of the member's copy of the data.
    pub copy: CopyId,
    /// The address at which the leader saw the copy. It is always known for the master.
    pub addr: Option<A>,
}

/// The record of a master's in-sync set: the copies that hold every acknowledged write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record<A = (String, u16)> {
    /// The epoch of the leader that made the record.
    pub epoch: u64,
    /// The epoch in which the record's master was last appointed.
    pub appointed: u64,
    /// The config epoch under which Sentinels announce the master's address. In a cluster it is 0.
    pub config_epoch: u64,
    /// The nodes' in-sync settings.
    pub settings: Settings,
    /// The in-sync timeout T.
    pub ack_timeout_ms: Ms,
    /// The master of the in-sync set.
    pub master: Holder<A>,
    /// The members of the in-sync set other than the master.
    pub replicas: Vec<Holder<A>>,
    /// The seats that count for a majority.
    pub seats: BTreeSet<Seat>,
    /// The previous list of seats while the list changes; it counts as well.
    pub former_seats: BTreeSet<Seat>,
}

impl Seat {
    /// Parses `<run id>/<id>`.
    pub fn parse(word: &str) -> Option<Seat> {
        let (run_id, id) = word.rsplit_once('/')?;
        Some(Seat { run_id: parse_name(run_id)?, id: u64::from_str_radix(id, 16).ok()? })
    }
}

impl Address for (String, u16) {
    fn from_word(word: &str) -> Option<Self> {
        let (host, port) = word.rsplit_once(':')?;
        Some((parse_name(host)?, port.parse().ok()?))
    }

    fn word(&self) -> String {
        format!("{}:{}", self.0, self.1)
    }
}

impl<A: Address> Holder<A> {
    fn parse(word: &str) -> Option<Self> {
        let Some((copy, addr)) = word.split_once('@') else {
            return Some(Holder { copy: CopyId::parse(word)?, addr: None });
        };
        Some(Holder { copy: CopyId::parse(copy)?, addr: Some(A::from_word(addr)?) })
    }
}

impl<A: Address> Record<A> {
    /// Parses an in-sync record.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let record = Record {
            epoch: parse_epoch(words.next()?)?,
            appointed: parse_epoch(words.next()?)?,
            config_epoch: parse_epoch(words.next()?)?,
            settings: Settings::parse(words.next()?)?,
            ack_timeout_ms: words
                .next()?
                .parse()
                .ok()
                .filter(|ms| (1..=LONGEST_ACK_TIMEOUT_MS).contains(ms))?,
            master: Holder::parse(words.next()?).filter(|master| master.addr.is_some())?,
            replicas: parse_list(words.next()?, Holder::parse)?,
            seats: parse_list(words.next()?, Seat::parse)?,
            former_seats: parse_list(words.next()?, Seat::parse)?,
        };
        let is_sound = record.appointed.max(record.config_epoch) <= record.epoch
            && record.replicas.len() <= MOST_REPLICAS as usize
            && !record.seats.is_empty();
        (is_sound && words.next().is_none()).then_some(record)
    }

    /// The members of the in-sync set, the master first.
    pub fn holders(&self) -> impl Iterator<Item = &Holder<A>> {
        std::iter::once(&self.master).chain(&self.replicas)
    }

    /// The copy ids of the set's members.
    pub fn set(&self) -> Set {
        self.holders().map(|holder| holder.copy).collect()
    }

    /// Whether `copy` is a member of the set.
    pub fn has(&self, copy: CopyId) -> bool {
        self.holders().any(|holder| holder.copy == copy)
    }

    /// The epoch since which no acknowledged write is lost, if a leader with a majority makes `master` the master of the
    /// next record. `None` if that may lose some.
    pub fn lossless_since(&self, master: CopyId) -> Option<u64> {
        // A master that accepts a loss while it serves stays appointed, and only the leap of the epoch tells of that.
        let since = if has_leapt(self.appointed, self.epoch) { self.epoch } else { self.appointed };
        (self.has(master) && self.settings.replies_wait() && since > 0).then_some(since)
    }

    /// Gives each voter another run id, for a copy of the deployment.
    pub fn rename_voters(&mut self, rename: impl Fn(&str) -> String) {
        for seats in [&mut self.seats, &mut self.former_seats] {
            *seats = seats.iter().map(|seat| Seat { run_id: rename(&seat.run_id), id: seat.id }).collect();
        }
    }

    /// Whether the voter with this run id stands by: one site serves, and the voter has no seat (rule 14).
    pub fn leaves_out(&self, run_id: &str) -> bool {
        self.settings.serving.is_named()
            && self.seats.iter().chain(&self.former_seats).all(|seat| seat.run_id != run_id)
    }

    /// Whether `seats` are a majority of the record's seats, and of its former seats if it has some.
    pub fn is_majority(&self, seats: &BTreeSet<Seat>) -> bool {
        let most_of = |list: &BTreeSet<Seat>| 2 * list.intersection(seats).count() > list.len();
        most_of(&self.seats) && (self.former_seats.is_empty() || most_of(&self.former_seats))
    }
}

/// T for a deployment that takes a silent master for failed after `failure_timeout_ms`.
pub fn ack_timeout_ms(failure_timeout_ms: Ms) -> Ms {
    (failure_timeout_ms / 2).clamp(1, LONGEST_ACK_TIMEOUT_MS)
}

/// Parses an epoch of at most [`HIGHEST_EPOCH`].
pub fn parse_epoch(word: &str) -> Option<u64> {
    word.parse().ok().filter(|epoch| *epoch <= HIGHEST_EPOCH)
}

/// Validates a host or an id, which has to fit into a line of the log.
pub fn parse_name(word: &str) -> Option<String> {
    ((1..256).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_graphic()))
        .then(|| word.to_owned())
}

/// Parses the output of [`list_text`].
pub fn parse_list<T, L: FromIterator<T>>(word: &str, item: fn(&str) -> Option<T>) -> Option<L> {
    word.split(',').filter(|_| word != "-").map(item).collect()
}

/// Writes a list as one word.
pub fn list_text(items: impl IntoIterator<Item = impl ToString>) -> String {
    let words: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if words.is_empty() { "-".into() } else { words.join(",") }
}

impl fmt::Display for Seat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:016x}", self.run_id, self.id)
    }
}

impl<A: Address> fmt::Display for Holder<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.copy)?;
        self.addr.iter().try_for_each(|addr| write!(f, "@{}", addr.word()))
    }
}

impl<A: Address> fmt::Display for Record<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { epoch, appointed, config_epoch, settings, ack_timeout_ms, master, .. } = self;
        write!(f, "{epoch} {appointed} {config_epoch} {settings} {ack_timeout_ms} {master} ")?;
        write!(
            f,
            "{} {} {}",
            list_text(&self.replicas),
            list_text(&self.seats),
            list_text(&self.former_seats)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_changes_needs_two_majorities() {
        let text = "9 7 7 1,0,0 500 000000000000000b@fd00::2:6379 000000000000000a a/1,b/2,d/4 a/1,b/2,c/3";
        let record: Record = Record::parse(text).unwrap();
        assert_eq!(record.master.addr, Some(("fd00::2".into(), 6379)));
        for (seats, wins) in [
            ("a/1,b/2", true),
            ("a/1,c/3,d/4", true),
            ("a/1,d/4", false),
            ("b/2,c/3", false),
            ("a/1,b/5", false),
        ] {
            assert_eq!(record.is_majority(&parse_list(seats, Seat::parse).unwrap()), wins, "{seats}");
        }
    }
}
