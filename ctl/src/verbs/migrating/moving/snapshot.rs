//! A whole snapshot on disk: what it holds for the move, and its copy into the target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use indicatif::{HumanCount, HumanDuration};
use redoubt_persist::rdb::kind;
use redoubt_wire::resp::number::parse_integer;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::key_slot;

use super::outline::{Key, Outline, Record};
use super::packer::Packer;
use super::position::SLOTS;
use super::rules::Scope;
use super::spool::{Extent, Spool};
use super::writer::Writer;
use super::{Fault, Move, Outcome, Ticker};
use crate::transfer::filter::is_position;

/// About the memory that a key, and an element or node of a large value, take besides their bytes.
const BYTES_PER_KEY: u64 = 40;
const BYTES_PER_ELEMENT: u64 = 16;

/// A snapshot that was read to its end. Its figures count only the keys that the move takes.
pub struct Snapshot {
    /// The snapshot in words, for messages.
    pub name: String,
    spool: Arc<Spool>,
    /// The slots that the snapshot speaks for. Its keys of other slots are leftovers of a migration.
    pub slots: SlotSet,
    /// The database that the stream has selected where the snapshot was taken.
    pub stream_db: u32,
    /// Each slot that has keys, with their number and about their memory.
    pub shares: Vec<(u16, u64, u64)>,
    /// The target's databases that get keys.
    pub databases: BTreeSet<u32>,
    /// For each RDB type, the smallest payload that the target would get, with its key.
    pub samples: BTreeMap<u8, (Vec<u8>, Vec<u8>)>,
    /// The length of the longest string, and its key.
    pub longest: (u64, Vec<u8>),
    /// A hash with fields that expire.
    pub expiring_hash: Option<Vec<u8>>,
    /// A stream with idempotent producers.
    pub idempotent_stream: Option<Vec<u8>>,
    /// The code of the function libraries.
    pub libraries: Vec<Vec<u8>>,
    /// The snapshot is of the target of an unfinished move, and so has deferred expiry times.
    pub has_deferred_times: bool,
    /// The snapshot was saved while a restore was unfinished.
    pub has_mark_of_restore: bool,
}

impl Snapshot {
    /// Reads a snapshot to its end, and checks its checksum.
    pub fn inspect(
        name: String,
        spool: Arc<Spool>,
        slots: SlotSet,
        scope: &Scope,
        packer: &Packer,
    ) -> Outcome<Self> {
        let (databases, samples, longest, libraries) = Default::default();
        let (stream_db, shares, expiring_hash, idempotent_stream) = (0, Vec::new(), None, None);
        let mut snapshot = Snapshot {
            name,
            spool,
            slots,
            stream_db,
            shares,
            databases,
            samples,
            longest,
            expiring_hash,
            idempotent_stream,
            libraries,
            has_deferred_times: false,
            has_mark_of_restore: false,
        };
        match snapshot.take_stock(scope, packer) {
            Ok(()) => Ok(snapshot),
            Err(Fault::Final(why) | Fault::Passing(why)) => {
                Err(Fault::Final(format!("In {}: {why}", snapshot.name)))
            }
        }
    }

    fn take_stock(&mut self, scope: &Scope, packer: &Packer) -> Outcome {
        let (mut outline, mut shares) = (Outline::open(&self.spool)?, vec![(0, 0u64); SLOTS]);
        let mut smallest = [u64::MAX; 256];
        while let Some(record) = outline.record()? {
            let key = match record {
                Record::Key(key) => key,
                Record::Library(code) => {
                    self.libraries.push(code);
                    continue;
                }
                Record::Aux(name, value) => {
                    let db = parse_integer(&value).filter(|_| name == b"repl-stream-db");
                    self.stream_db = db.and_then(|db| db.try_into().ok()).unwrap_or(self.stream_db);
                    continue;
                }
            };
            self.has_deferred_times |= is_position(&key.name);
            self.has_mark_of_restore |= key.name == redoubt_admin::deployment::marks::RESTORE.as_bytes();
            let Some((slot, db)) = place_of(&key, &self.slots, scope) else { continue };
            let (keys, memory) = &mut shares[usize::from(slot)];
            (*keys, *memory) = (*keys + 1, memory.saturating_add(memory_of(&key)));
            self.databases.insert(db);
            key.expiry_ms.map(|at_ms| packer.time(&key.name, at_ms)).transpose()?;
            if key.longest > self.longest.0 {
                self.longest = (key.longest, key.name.clone());
            }
            if (kind::VALKEY_HASH_EXPIRING..=kind::HASH_LISTPACK_EXPIRING).contains(&key.kind) {
                self.expiring_hash.get_or_insert(key.name);
            } else if key.has_producers {
                self.idempotent_stream.get_or_insert(key.name);
            } else if !key.is_large() && key.bytes < smallest[usize::from(key.kind)] {
                smallest[usize::from(key.kind)] = key.bytes;
                let value = [&[key.kind], outline.cursor.view(key.body)?].concat();
                let payload = packer.payload(&key.name, &value, outline.version)?;
                self.samples.extend(payload.map(|payload| (key.kind, (payload, key.name))));
            }
        }
        let shares = (0..).zip(shares).filter(|(_, (keys, _))| *keys > 0);
        self.shares = shares.map(|(slot, (keys, memory))| (slot, keys, memory)).collect();
        Ok(outline.check_end()?)
    }

    /// The number of keys in these slots, and about their memory.
    pub fn share_of(&self, slots: &SlotSet) -> (u64, u64) {
        let shares = self.shares.iter().filter(|(slot, ..)| slots.contains(*slot));
        shares.fold((0, 0), |(keys, memory), share| (keys + share.1, memory.saturating_add(share.2)))
    }

    /// Hands each key that the move takes in these slots to `take`, with its slot and the target's database.
    pub fn for_each_key(
        &self,
        slots: &SlotSet,
        scope: &Scope,
        mut take: impl FnMut(&mut Outline, Key, u16, u32) -> Outcome,
    ) -> Outcome {
        let mut outline = Outline::open(&self.spool)?;
        while let Some(record) = outline.record()? {
            if let Record::Key(key) = record
                && let Some((slot, db)) = place_of(&key, slots, scope)
            {
                take(&mut outline, key, slot, db)?;
            }
        }
        Ok(())
    }

    /// Writes the keys of these slots. The last of them stay in the writer's round.
    pub fn copy(&self, job: &Move<'_>, writer: &mut Writer<'_>, slots: &SlotSet) -> Outcome {
        let ((total, memory), mut done, mut done_memory) = (self.share_of(slots), 0u64, 0u64);
        job.say(format_args!(">>> Copying {} keys from {}", HumanCount(total), self.name));
        let (start, mut ticker) = (Instant::now(), Ticker::new());
        self.for_each_key(slots, &job.scope, |outline, key, slot, db| {
            // `sent` is the part of the present key that the writer has got.
            let mut commit_if_full = |writer: &mut Writer<'_>, sent: u64| {
                if !writer.is_full() {
                    return Ok(());
                }
                if ticker.is_due() {
                    let copied = done_memory.saturating_add(sent.min(key.bytes)).max(1);
                    let ratio = (memory.saturating_sub(copied) as f64 / copied as f64).min(1e6);
                    let (done, total) = (HumanCount(done), HumanCount(total));
                    let left = HumanDuration(start.elapsed().mul_f64(ratio));
                    job.say(format_args!("Copied {done} of {total} keys, about {left} left."));
                }
                writer.commit()
            };
            writer.note(slot, db, &key.name, false);
            if key.kind == kind::STRING && key.expiry_ms.is_none() && !key.is_large() {
                writer.set(slot, db, &key.name, &outline.string(&key)?);
                commit_if_full(writer, key.bytes)?;
            } else {
                let mut sent = 0;
                job.packer.key(outline, &key, &mut |words, far| {
                    let size =
                        |word: &&[u8]| Extent::behind(word, far).map_or(word.len() as u64, Extent::bytes);
                    sent += words.iter().map(size).sum::<u64>();
                    writer.push(slot, db, words, far);
                    commit_if_full(writer, sent)
                })?;
            }
            (done, done_memory) = (done + 1, done_memory.saturating_add(memory_of(&key)));
            Ok(())
        })
    }
}

/// About the memory that a key takes on the target.
fn memory_of(key: &Key) -> u64 {
    key.bytes.saturating_add(key.name.len() as u64 + BYTES_PER_KEY + key.count * BYTES_PER_ELEMENT)
}

/// The slot and the target's database of a key that the move takes.
fn place_of(key: &Key, slots: &SlotSet, scope: &Scope) -> Option<(u16, u32)> {
    let slot = key_slot(&key.name);
    let db = scope.target_db(key.db).filter(|_| slots.contains(slot) && scope.filter.takes_key(&key.name))?;
    Some((slot, db))
}
