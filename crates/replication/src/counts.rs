//! Finds a replica whose data differ from its master's without anybody knowing, by the number of keys in each database.
//!
//! ```text
//! in the stream   REPLCONF capa key-counts capa "<run> <keys> <digest>"     the master's keys at this offset
//!                 REPLCONF capa key-counts capa hidden                      a script has hidden writes from replicas
//! ```
//!
//! Redis, Valkey and older releases ignore a capability that they do not know. The master sends its counts with each
//! PING, if one of its replicas is Redoubt. With an in-sync set it also sends them when a replica continues, since that
//! one may have loaded damaged files, and is about to become a successor.
//!
//! The counts do not say which side is right. So a replica with other counts "may differ" (`difference.rs`), but goes
//! on following, and asks for no snapshot until an operator says so. Whenever it does load one, it sets its data aside.
//!
//! Expiry, eviction and slot migration reach a replica as commands, so they cause no difference at equal offsets. The
//! following do, and are no news, so nothing is compared:
//!
//! - The replica is known to differ already.
//! - The replica follows another replica, whose own changes it may have copied. So counts name the run of their master.
//! - A script has used `redis.set_repl`. Every node that hears of it remembers that, also in a file, and passes it on.

use redoubt_history::Event;
use redoubt_wire::log::Level;

use super::feed::{Feed, FeedOutput};
use super::link::command;
use super::mistakes::Mistake;
use super::role::Replication;

const CAPABILITY: &[u8] = b"key-counts";
const HIDDEN: &str = "hidden";

/// The numbers of keys in a node's databases, in a form whose size does not depend on their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyCounts {
    total: u64,
    digest: u64,
}

/// A master's part in the comparison.
#[derive(Debug, Default)]
pub(super) struct Counting {
    is_due: bool,
    /// The nodes of this deployment may hold different keys on purpose.
    has_hidden_writes: bool,
}

impl KeyCounts {
    /// Sums up the number of keys in each database, from database 0 on. Empty databases do not count, so nodes may
    /// have different numbers of them.
    pub fn of(databases: impl Iterator<Item = usize>) -> KeyCounts {
        // The digest is FNV-1a over each index and count. All releases have to compute the same.
        let mut counts = KeyCounts { total: 0, digest: 0xcbf2_9ce4_8422_2325 };
        for (db, keys) in (0u64..).zip(databases).filter(|(_, keys)| *keys > 0) {
            counts.total += keys as u64;
            for byte in [db, keys as u64].into_iter().flat_map(u64::to_le_bytes) {
                counts.digest = (counts.digest ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
            }
        }
        counts
    }

    /// Reads a master's run and its counts. Later versions may add words.
    fn parse(text: &str) -> Option<(&str, KeyCounts)> {
        let mut words = text.split(' ');
        let (run, total, digest) = (words.next()?, words.next()?, words.next()?);
        Some((run, KeyCounts { total: total.parse().ok()?, digest: u64::from_str_radix(digest, 16).ok()? }))
    }
}

impl Feed {
    /// Whether [`Feed::append_counts`] has to be called.
    #[inline]
    pub fn are_counts_due(&self) -> bool {
        self.counting.is_due && self.may_inject()
    }

    /// Puts this master's counts into the stream. The stream has to hold all changes that they reflect.
    pub fn append_counts(&mut self, now_ms: u64, counts: KeyCounts) {
        self.counting.is_due = false;
        let text = match self.counting.has_hidden_writes {
            true => HIDDEN.into(),
            false => format!("{} {} {:x}", self.guard.run, counts.total, counts.digest),
        };
        self.append_bare(now_ms, &command(&[b"REPLCONF", b"capa", CAPABILITY, b"capa", text.as_bytes()]));
    }

    /// Records that a script chooses who gets its writes. Without a backlog, every replica will get a snapshot with them.
    pub fn note_hidden_writes(&mut self) {
        if self.backlog.is_some() && !std::mem::replace(&mut self.counting.has_hidden_writes, true) {
            let text = "A script has used redis.set_repl, so replicas no longer compare their numbers of keys with this master's.";
            self.log(Level::Notice, text.into());
            self.request_counts();
        }
    }

    /// Whether the nodes of this deployment may hold different keys on purpose.
    pub fn has_hidden_writes(&self) -> bool {
        self.counting.has_hidden_writes
    }

    /// Records that an earlier run of this node knew of hidden writes.
    pub fn recall_hidden_writes(&mut self) {
        self.counting.has_hidden_writes = true;
    }

    /// Makes the counts due, if a replica may read them.
    pub(super) fn request_counts(&mut self) {
        let has_reader = self.keepers().any(|replica| replica.options.wants_introduction);
        self.counting.is_due |= has_reader;
    }
}

impl Replication {
    /// Compares this replica's counts with those in a command of its master, if it has any. To be called when all
    /// commands before it are applied.
    pub fn compare_counts(&mut self, args: &[&[u8]], own: impl FnOnce() -> KeyCounts) {
        let [_, _, CAPABILITY, _, text] = args else { return };
        let text = String::from_utf8_lossy(text);
        self.feed.counting.has_hidden_writes |= text == HIDDEN;
        let (Some((run, theirs)), Some(link)) = (KeyCounts::parse(&text), &self.link) else { return };
        let followed_run = link.introduction.as_ref().and_then(|master| master.run);
        let is_of_own_master = followed_run.is_some_and(|followed| followed.matches(run.as_bytes()))
            || self.planted.is(Mistake::ComparesBehindReplica);
        if !is_of_own_master || self.may_differ() || self.feed.counting.has_hidden_writes {
            return;
        }
        let own = own();
        let is_same = match self.planted.is(Mistake::ComparesOnlyTotals) {
            true => own.total == theirs.total,
            false => own == theirs,
        };
        if is_same {
            return;
        }
        let master = format!("{}:{}", link.config.host, link.config.port);
        let (keys, master_keys, offset) = (own.total, theirs.total, self.feed.lineage.offset());
        let spread = if keys == master_keys { " in other databases" } else { "" };
        self.feed.log(Level::Warning, format!(
            "This replica differs from its master: at offset {offset} it has {keys} keys, and {master} has {master_keys}{spread}. Either may be wrong, so both keep their data. CLIENT KILL TYPE master makes this replica set its data aside and copy the master's."
        ));
        self.feed.outputs.push_back(FeedOutput::Record(Event::KeysDiffer { master, keys, master_keys }));
        self.note_other_counts();
    }

    /// Records that this replica's counts differ from its master's, or did so when it wrote its files.
    pub fn note_other_counts(&mut self) {
        self.has_other_counts = self.link.is_some();
        self.note_own_change();
    }

    /// Whether this replica's counts have differed from its master's since its last full synchronisation.
    pub fn has_other_counts(&self) -> bool {
        self.has_other_counts
    }

    /// Records that an operator has closed the link. A replica with other counts takes that as the order to copy.
    pub fn note_link_killed(&mut self) {
        if let Some(link) = self.link.as_ref().filter(|_| self.has_other_counts) {
            link.want_copy();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(databases: &[usize]) -> KeyCounts {
        KeyCounts::of(databases.iter().copied())
    }

    #[test]
    fn counts_tell_databases_apart_and_ignore_empty_ones() {
        assert_eq!(counts(&[3, 0, 1]), counts(&[3, 0, 1, 0, 0]));
        assert_ne!(counts(&[3, 0, 1]), counts(&[3, 1]));
        assert_ne!(counts(&[3, 1]), counts(&[1, 3]));
    }

    #[test]
    fn the_text_of_counts_stays_and_may_grow() {
        assert_eq!(KeyCounts::parse("run 4 b428552cefb9f9a5 later"), Some(("run", counts(&[3, 0, 1]))));
        for text in ["", "hidden", "run 4", "run -4 1", "run 4 z"] {
            assert_eq!(KeyCounts::parse(text), None, "{text}");
        }
    }
}
