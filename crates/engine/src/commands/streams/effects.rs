//! How the reading of a consumer group is replicated.
//!
//! ```text
//! XREADGROUP GROUP g alice COUNT 2 STREAMS s >
//!     ─► XCLAIM s g alice 0 5-0 6-0 TIME 1700000000000 RETRYCOUNT 1 FORCE JUSTID LASTID 6-0
//!        XGROUP SETID s g 6-0 ENTRIESREAD 6
//! ```
//!
//! FORCE makes the entries pending wherever they are not, and LASTID advances the group. Entries that share consumer,
//! time and number of deliveries go into one XCLAIM; Redis writes one for each, with the same outcome.

use redoubt_values::stream::{Group, Pending, StreamId};

use super::super::Cx;

/// The changes that a command has made to a consumer group.
#[derive(Debug, Default)]
pub struct GroupChanges {
    /// The claimed entries, as they are pending now or were before they were dropped.
    claimed: Vec<Pending>,
    /// The command has created a consumer.
    pub created: bool,
    /// The group's last delivered ID has advanced.
    pub moved: bool,
}

impl GroupChanges {
    /// An empty set of changes, except that the consumer may be new.
    pub fn new(created: bool) -> GroupChanges {
        GroupChanges { created, ..GroupChanges::default() }
    }

    /// Records that an entry has become pending, or is no longer pending because the stream does not have it.
    pub fn claim(&mut self, pending: Pending) {
        self.claimed.push(pending);
    }

    /// Whether there is no change to replicate.
    pub fn is_empty(&self) -> bool {
        self.claimed.is_empty() && !self.created && !self.moved
    }

    /// Writes the effects and counts the change. `last_id` and `entries_read` are the group's.
    pub fn write(
        self,
        cx: &mut Cx<'_>,
        key: &[u8],
        group: &[u8],
        consumer: &[u8],
        (last_id, entries_read): (StreamId, Option<u64>),
    ) {
        if self.is_empty() {
            return;
        }
        cx.commit_unseen_of(key);
        // A new consumer needs CREATECONSUMER only if no XCLAIM of a pending entry creates it.
        if self.created && !self.claimed.iter().any(|pending| **pending.consumer == *consumer) {
            cx.effect(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]);
        }
        let last = last_id.text();
        let alike = |a: &Pending, b: &Pending| {
            (a.delivered_ms, a.deliveries, &a.consumer) == (b.delivered_ms, b.deliveries, &b.consumer)
        };
        for claimed in self.claimed.chunk_by(alike) {
            let Pending { delivered_ms, deliveries, consumer, .. } = &claimed[0];
            let (mut time, mut count) = (itoa::Buffer::new(), itoa::Buffer::new());
            let ids: Vec<_> = claimed.iter().map(|pending| pending.id.text()).collect();
            let mut words: Vec<&[u8]> = vec![b"XCLAIM", key, group, consumer, b"0"];
            words.extend(ids.iter().map(|id| &**id));
            words.extend([b"TIME", time.format(*delivered_ms).as_bytes()]);
            words.extend([b"RETRYCOUNT", count.format(*deliveries).as_bytes()]);
            words.extend([&b"FORCE"[..], b"JUSTID", b"LASTID", &last]);
            cx.effect(&words);
        }
        if self.moved {
            let read = entries_read.and_then(|read| i64::try_from(read).ok()).unwrap_or(-1);
            let read = itoa::Buffer::new().format(read).to_owned();
            cx.effect(&[b"XGROUP", b"SETID", key, group, &last, b"ENTRIESREAD", read.as_bytes()]);
        }
    }
}

/// A group's last delivered ID and its count of entries read, for [`GroupChanges::write`].
pub fn progress(group: &Group) -> (StreamId, Option<u64>) {
    (group.last_id, group.entries_read)
}
