//! Idempotent producers (XADD IDMP): the records by which a stream recognises a message that is sent again.
//!
//! A *record* says which entry a producer's message became. It outlives that entry, and is forgotten when the entry's
//! ID is older than the stream's duration, or when the producer has too many later records.

use std::ops::RangeInclusive;

use smallvec::SmallVec;

use super::StreamId;
use super::named::Named;
use super::sorted::{Keyed, Sorted};

/// How long a stream keeps records, and how many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The age at which a record is forgotten, in seconds.
    pub duration_secs: u32,
    /// The maximum number of records of each producer.
    pub max_records: u32,
}

impl Retention {
    /// Redis's defaults for `stream-idmp-duration` and `stream-idmp-maxsize`.
    pub const DEFAULT: Retention = Retention { duration_secs: 100, max_records: 100 };
    /// The valid values of `duration_secs`.
    pub const DURATIONS_SECS: RangeInclusive<u32> = 1..=86_400;
    /// The valid values of `max_records`.
    pub const MAX_RECORDS: RangeInclusive<u32> = 1..=10_000;
}

/// The name of a message or a producer, sorted by an entry's ID.
type Dated = (StreamId, SmallVec<u8, 16>);

impl Keyed for Dated {
    type Key = Dated;

    fn key(&self) -> &Dated {
        self
    }
}

/// The records of one producer, of which there is at least one.
#[derive(Clone, Debug, Default)]
pub struct Records {
    by_message: Sorted<Named<StreamId>>,
    by_entry: Sorted<Dated>,
    /// The total length of the messages' IDs.
    id_bytes: usize,
}

impl Records {
    /// The number of the producer's records.
    pub fn count(&self) -> usize {
        self.by_entry.len()
    }

    /// Each message's ID with the entry that it became, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], StreamId)> {
        self.by_entry.iter().map(|(entry, message)| (&message[..], *entry))
    }

    fn oldest(&self) -> Option<StreamId> {
        self.by_entry.first().map(|(entry, _)| *entry)
    }

    fn forget_oldest(&mut self) {
        if let Some(oldest) = self.by_entry.first().cloned() {
            self.id_bytes -= oldest.1.len();
            self.by_message.remove(&oldest.1[..]);
            self.by_entry.remove(oldest);
        }
    }
}

/// A stream's producers. Only a stream that has used the feature has this.
#[derive(Clone, Debug)]
pub struct Producers {
    retention: Retention,
    /// The retention differed from the server's directives when it was set, so it has to be stored.
    pub has_own_retention: bool,
    /// The number of records that were ever added.
    pub added: u64,
    /// The number of messages that were recognised as repeated.
    pub duplicates: u64,
    by_name: Sorted<Named<Records>>,
    /// The producers in the order of their oldest records.
    by_oldest: Sorted<Dated>,
    record_count: usize,
    /// The total length of the producers' names and the messages' IDs.
    name_bytes: usize,
}

impl Producers {
    /// Creates an empty list of producers.
    pub fn new(retention: Retention) -> Producers {
        Producers {
            retention,
            has_own_retention: false,
            added: 0,
            duplicates: 0,
            by_name: Sorted::default(),
            by_oldest: Sorted::default(),
            record_count: 0,
            name_bytes: 0,
        }
    }

    /// How long records are kept, and how many.
    pub fn retention(&self) -> Retention {
        self.retention
    }

    /// Sets the retention. A change forgets all records, as in Redis.
    pub fn set_retention(&mut self, retention: Retention) {
        if retention != self.retention {
            *self = Producers { added: self.added, duplicates: self.duplicates, ..Producers::new(retention) };
        }
    }

    /// Whether files have to hold the producers. Their counters alone are not worth a newer format.
    pub fn must_be_stored(&self) -> bool {
        self.record_count > 0 || self.has_own_retention
    }

    /// The producers that have records, in the order of their names.
    pub fn all(&self) -> &Sorted<Named<Records>> {
        &self.by_name
    }

    /// The number of records of all producers.
    pub fn record_count(&self) -> usize {
        self.record_count
    }

    /// The entry that a producer's message became, if that is still known.
    pub fn entry_of(&self, producer: &[u8], message: &[u8]) -> Option<StreamId> {
        self.by_name.get(producer)?.by_message.get(message).map(|entry| **entry)
    }

    /// Records that a producer's message became `entry`, in place of any earlier record of that message.
    pub fn record(&mut self, producer: &[u8], message: &[u8], entry: StreamId) {
        self.added = self.added.saturating_add(1);
        if self.by_name.get(producer).is_none() {
            self.by_name.add(Named::with_name(producer, Records::default()));
            self.name_bytes += producer.len();
        }
        let max_records = self.retention.max_records as usize;
        self.change(producer, |records| {
            if let Some(earlier) = records.by_message.insert(Named::with_name(message, entry)) {
                records.by_entry.remove((*earlier, SmallVec::from(message)));
            } else {
                records.id_bytes += message.len();
            }
            records.by_entry.add((entry, SmallVec::from(message)));
            if records.count() > max_records {
                records.forget_oldest();
            }
        });
    }

    /// The Unix time in ms at which the oldest record is to be forgotten.
    pub fn next_expiry_ms(&self) -> Option<i64> {
        let (oldest, _) = self.by_oldest.first()?;
        let at_ms = oldest.ms.saturating_add(u64::from(self.retention.duration_secs) * 1000);
        Some(at_ms.try_into().unwrap_or(i64::MAX))
    }

    /// Forgets up to `most` records whose time has come, and returns how many.
    pub fn expire(&mut self, now_ms: i64, most: usize) -> usize {
        let mut count = 0;
        while count < most
            && self.next_expiry_ms().is_some_and(|at_ms| at_ms <= now_ms)
            && let Some((_, producer)) = self.by_oldest.first().cloned()
        {
            self.change(&producer, Records::forget_oldest);
            count += 1;
        }
        count
    }

    /// The producers' memory in bytes, estimated. Each name is stored twice.
    pub fn memory_usage(&self) -> usize {
        let per_producer = size_of::<Named<Records>>() + size_of::<Records>() + size_of::<Dated>();
        let per_record = size_of::<Named<StreamId>>() + size_of::<StreamId>() + size_of::<Dated>();
        size_of::<Self>()
            + self.by_name.len() * per_producer
            + self.record_count * per_record
            + 2 * self.name_bytes
    }

    /// Changes the records of a producer, and keeps the count and the order of producers in step.
    fn change(&mut self, producer: &[u8], change: impl FnOnce(&mut Records)) {
        let Some(records) = self.by_name.get_mut(producer) else { return };
        let (count_before, oldest_before) = (records.count(), records.oldest());
        self.name_bytes -= records.id_bytes;
        change(records);
        self.name_bytes += records.id_bytes;
        self.record_count = self.record_count + records.count() - count_before;
        let oldest = records.oldest();
        if oldest == oldest_before {
            return;
        }
        if let Some(entry) = oldest_before {
            self.by_oldest.remove((entry, SmallVec::from(producer)));
        }
        match oldest {
            Some(entry) => _ = self.by_oldest.add((entry, SmallVec::from(producer))),
            None => {
                self.by_name.remove(producer);
                self.name_bytes -= producer.len();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::Stream;
    use crate::memory::size_class;

    type Model = BTreeMap<(u8, u8), u64>;

    fn contents(producers: &Producers) -> Model {
        let all = producers.all().iter().flat_map(|records| {
            records.iter().map(|(message, entry)| ((records.name()[0], message[0]), entry.ms))
        });
        all.collect()
    }

    proptest! {
        #[test]
        fn records_agree_with_a_plain_map(steps in prop::collection::vec((0..4u8, 0..9u8, 1..300u64), 1..300)) {
            let mut producers = Producers::new(Retention { duration_secs: 2, max_records: 4 });
            let (mut model, mut now_ms) = (Model::new(), 0);
            for (producer, message, later_ms) in steps {
                let frozen = (producers.clone(), model.clone());
                now_ms += later_ms;
                producers.record(&[producer], &[message], StreamId { ms: now_ms, seq: 0 });
                producers.expire(now_ms as i64, usize::MAX);
                model.insert((producer, message), now_ms);
                let mut own: Vec<u64> = model.range((producer, 0)..(producer, 9)).map(|(_, ms)| *ms).collect();
                own.sort_unstable();
                model.retain(|_, ms| *ms + 2000 > now_ms && (own.len() <= 4 || *ms != own[0]));
                prop_assert_eq!(&contents(&producers), &model);
                prop_assert_eq!(contents(&frozen.0), frozen.1);
                prop_assert_eq!(producers.record_count(), model.len());
                prop_assert_eq!(producers.name_bytes, model.len() + producers.all().len());
                prop_assert_eq!(producers.next_expiry_ms(), model.values().min().map(|ms| *ms as i64 + 2000));
                prop_assert!(producers.all().iter().all(|records| records.count() > 0));
                prop_assert_eq!(producers.entry_of(&[0], &[0]).map(|entry| entry.ms), model.get(&(0, 0)).copied());
            }
        }
    }

    #[test]
    fn a_stream_without_producers_takes_no_memory_for_them() {
        let without = size_of::<Stream>() - size_of::<Option<Box<Producers>>>();
        assert_eq!(size_class(size_of::<Stream>()), size_class(without));
    }
}
