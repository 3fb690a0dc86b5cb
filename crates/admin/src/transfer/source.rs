//! Reads the keys and functions of a backup, or of a single snapshot.
//!
//! The files stay open from the first reading to the last. So what is sent is what was checked, even if a file is
//! renamed over or deleted in between.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use indicatif::ProgressBar;
use redoubt_keyspace::object::Object;
use redoubt_persist::rdb::outline::{Key, Record};
use redoubt_persist::rdb::{Checksum, DEFAULT_VERSION, Header, RdbError, SCRIPT_AUX, kind};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};

use super::backup::{Entry, Summary, TABLE, table_in, unfinished};
use super::contents::Contents;
use super::now_ms;
use super::packer::Packer;
use super::send::takes_pieces;
use super::spool::{Reader, Spool, check_end, pieces};
use crate::deployment::{Deployment, marks};
use crate::terminal::printable;
use crate::{Admin, Error, Result, error};

/// The number of parts of a value from which its memory is estimated.
const MEMORY_SAMPLES: usize = 16;
const PRODUCERS_LEFT_OUT: &str = "Streams get their entries and groups, but not the records and settings of XADD IDMP: a \
                                  member lacks that feature. A message that a producer repeats is added again.";

/// A test of a key, as its snapshot has it.
pub type Choice = Box<dyn Fn(&Key) -> bool + Send>;

/// Snapshots that together hold a dataset.
#[derive(Default)]
pub struct Source {
    /// A key of a slot that was moving may be in two parts. The owner's part comes first.
    pub(crate) parts: Vec<Part>,
    /// If set, only the keys of the first database are read, and they count as keys of the second.
    pub database: Option<(u32, u32)>,
    /// If set, only the keys that it chooses are read.
    pub choice: Option<Choice>,
    /// The warnings that a reading has found reasons for.
    warnings: RefCell<BTreeSet<String>>,
}

/// A snapshot file, and the slots whose keys are restored from it. Its other keys are left over from a migration, and
/// no client could see them.
pub(crate) struct Part {
    path: PathBuf,
    spool: Arc<Spool>,
    slots: SlotSet,
}

impl Part {
    fn open(path: PathBuf, slots: SlotSet) -> Result<Part> {
        let spool = File::open(&path).and_then(Spool::of_file).map_err(cannot_read(&path))?;
        Ok(Part { path, spool, slots })
    }
}

impl Source {
    /// Adds the snapshots of `other`, which are read after the present ones.
    pub fn append(&mut self, other: Source) {
        self.parts.extend(other.parts);
    }

    fn of(parts: Vec<Part>) -> Source {
        Source { parts, ..Source::default() }
    }

    /// All keys of an RDB file.
    pub fn of_snapshot(path: &Path) -> Result<Source> {
        Ok(Source::of(vec![Part::open(path.into(), SlotSet::full())?]))
    }

    /// The keys of an RDB file that the operator has named. One shard's file in a backup stands only for its own slots.
    pub fn of_named_snapshot(path: &Path) -> Result<Source> {
        let folder = path.with_file_name("");
        let table = table_in(&folder).unwrap_or_default();
        let slots =
            table.iter().find(|entry| entry.file(&folder) == path).map_or_else(SlotSet::full, Entry::slots);
        Ok(Source::of(vec![Part::open(path.into(), slots)?]))
    }

    /// All keys of RDB files that are open already. Errors name `path`.
    pub fn of_open_snapshots(path: &Path, files: Vec<File>) -> Result<Source> {
        let part = |file| {
            let spool = Spool::of_file(file).map_err(cannot_read(path))?;
            Ok(Part { path: path.into(), spool, slots: SlotSet::full() })
        };
        Ok(Source::of(files.into_iter().map(part).collect::<Result<_>>()?))
    }

    /// Checks a backup's files against their sums. Returns the keys that clients could reach, and the stray keys: those
    /// of slots that a master was importing although their owner was not moving them.
    pub fn of_backup(admin: &Admin, directory: &Path) -> Result<(Source, Source)> {
        let table = table_in(directory)?;
        let summary = Summary::read(directory)?;
        if let Some(summary) = &summary {
            summary.verify(directory)?;
        }
        let bad = |why: String| unfinished(&directory.join(TABLE), why);
        let open = table.iter().flat_map(|entry| entry.importing.keys().chain(entry.migrating.keys()));
        let mut named = table.iter().flat_map(|entry| entry.slots.iter().flatten()).chain(open);
        if let Some(slot) = named.find(|slot| **slot >= SLOT_COUNT) {
            return Err(bad(format!("there is no slot {slot}")));
        }
        let masters = || table.iter().filter(|entry| entry.replicate.is_none());
        // A migration target that has failed over is a replica by now, or is missing: then any master may be its
        // successor.
        let leads_to = |target: &String, entry: &Entry| {
            let target = table.iter().find(|other| other.name == *target);
            target.is_none_or(|target| *target.replicate.as_ref().unwrap_or(&target.name) == entry.name)
        };
        let (mut parts, mut imports, mut strays, mut arrivals) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for entry in masters() {
            let slots = entry.slots();
            let moves =
                masters().flat_map(|source| &source.migrating).filter(|(_, target)| leads_to(target, entry));
            let imported = moves.map(|(slot, _)| *slot).collect::<SlotSet>().without(&slots);
            let stray =
                entry.importing.keys().copied().collect::<SlotSet>().without(&imported).without(&slots);
            // redis-cli writes the table first, and then takes one snapshot after the other. Slots may move meanwhile.
            let others = SlotSet::full().without(&slots).without(&imported).without(&stray);
            if summary.is_none() && !others.is_empty() && entry.file(directory).exists() {
                arrivals.push(Part::open(entry.file(directory), others)?);
            }
            for (list, slots) in [(&mut parts, slots), (&mut imports, imported), (&mut strays, stray)] {
                if !slots.is_empty() {
                    list.push(Part::open(entry.file(directory), slots)?);
                }
            }
        }
        parts.append(&mut imports);
        if parts.is_empty() {
            return Err(bad("it names no master with slots".into()));
        }
        let mut source = Source::of(parts);
        for part in arrivals {
            source.add_arrivals(admin, part)?;
        }
        Ok((source, Source::of(strays)))
    }

    /// Adds the keys that a file has of other masters' slots, if there are any. The owners' copies of them come first.
    fn add_arrivals(&mut self, admin: &Admin, part: Part) -> Result {
        let (mut arrived, mut slots, mut keys) = (Source::of(vec![part]), SlotSet::default(), 0u64);
        arrived.check(admin, |_, record, _| {
            if let Record::Key(key) = record {
                slots.insert(key_slot(&key.name));
                keys += 1;
            }
            Ok(())
        })?;
        if let Some(part) = arrived.parts.pop().filter(|_| keys > 0) {
            admin.out.say(format_args!(
                "[WARNING] {} has {keys} keys of slots that {TABLE} gives to another master. They are restored too. If slots \
                 moved during the backup, it may lack other keys. If none did, these may have been deleted long ago.",
                part.path.display()
            ));
            self.parts.push(Part { slots, ..part });
        }
        Ok(())
    }

    /// The file of a source that has just one.
    pub fn into_only_file(self) -> Option<Arc<Spool>> {
        <[Part; 1]>::try_from(self.parts).ok().map(|[part]| part.spool)
    }

    /// The slots for which the source has no snapshot.
    pub fn missing_slots(&self) -> SlotSet {
        self.parts.iter().fold(SlotSet::full(), |rest, part| rest.without(&part.slots))
    }

    /// Whether Valkey has put commands between the keys, so that only a replay gives the data.
    pub fn has_commands(&self) -> bool {
        let mut readers = self.parts.iter().filter_map(|part| part.spool.snapshot().ok());
        readers.any(|mut reader| {
            while reader.header.is_some_and(Header::may_hold_commands) {
                match reader.record() {
                    Ok(Some(_)) => {}
                    end => return matches!(end, Err(RdbError::HasCommands { .. })),
                }
            }
            false
        })
    }

    /// Checks that a node can load all values, and counts the keys.
    pub fn count_keys(&self, admin: &Admin) -> Result<u64> {
        let mut keys = 0;
        self.check(admin, |_, record, _| {
            let Record::Key(key) = record else { return Ok(()) };
            keys += 1;
            key.foreign
                .map_or(Ok(()), |name| Err(error!("the key '{}' is a {name}.", key.name.escape_ascii())))
        })?;
        Ok(keys)
    }

    /// Checks all values, and warns of what a restore into `target` would lack. Returns what the target would get, and the
    /// packer for it.
    pub fn examine(&self, admin: &Admin, target: &Deployment) -> Result<(Contents, Packer)> {
        let (mut contents, mut packer, now_ms) = (Contents::default(), Packer::for_restore(target), now_ms());
        let mut has_large_values = false;
        self.check(admin, |reader, record, memory_bytes| {
            has_large_values |= matches!(&record, Record::Key(key) if key.is_large());
            match record {
                Record::Key(key)
                    if key.expiry_ms.is_some_and(|at_ms| at_ms < now_ms) && key.foreign.is_none() =>
                {
                    // The key is sent all the same, since the target's clock decides.
                    contents.databases.insert(key.db);
                    contents.expired += 1;
                }
                Record::Key(key) => contents.add(reader, &packer, &key, key.db, memory_bytes)?,
                Record::Library(code) if !contents.libraries.contains(&code) => contents.libraries.push(code),
                Record::Aux(name, text) if name == SCRIPT_AUX => _ = contents.scripts.insert(text),
                Record::ModuleAux(module) => {
                    self.warn(format!("The data of the module {module} are left out."))
                }
                _ => {}
            }
            Ok(())
        })?;
        if contents.idempotent_stream.is_some() && !packer.keeps_producers {
            self.warn(PRODUCERS_LEFT_OUT);
        }
        if let Some(text) = contents.lost_marks() {
            self.warn(text);
        }
        self.warnings
            .take()
            .iter()
            .for_each(|text| admin.out.say(format_args!("[WARNING] {}", printable(text))));
        if has_large_values && !takes_pieces(admin, target)? {
            packer.cuts = false;
            contents.longest_argument = contents.longest_argument.max(contents.largest.clone());
        }
        Ok((contents, packer))
    }

    /// Hands every record to `take` once it is known to be sound, a key with the memory that it takes in a redoubt-node.
    fn check(&self, admin: &Admin, mut take: impl FnMut(&mut Reader, Record, u64) -> Result) -> Result {
        let (packer, bar) = (Packer::for_version(DEFAULT_VERSION), self.progress(admin));
        for part in &self.parts {
            let checked = self.read(part, &bar, |reader, record| {
                let memory_bytes =
                    if let Record::Key(key) = &record { weigh(reader, key, &packer)? } else { 0 };
                take(reader, record, memory_bytes)
            });
            checked.map_err(cannot_read(&part.path))?;
        }
        Ok(())
    }

    /// A bar for one reading of all parts.
    pub(super) fn progress(&self, admin: &Admin) -> ProgressBar {
        admin.out.progress(self.parts.iter().map(|part| part.spool.range().end).sum(), "bytes")
    }

    /// Hands the records of a part to `take`, without the keys that are not restored.
    pub(super) fn read(
        &self,
        part: &Part,
        bar: &ProgressBar,
        mut take: impl FnMut(&mut Reader, Record) -> Result,
    ) -> Result {
        let (mut reader, before) = (part.spool.snapshot()?, bar.position());
        while let Some(mut record) = reader.record()? {
            if let Record::Key(key) = &mut record
                && !self.choose(key, &part.slots)
            {
                continue;
            }
            take(&mut reader, record)?;
            bar.set_position(before + reader.offset());
        }
        if check_end(&mut reader)? != Checksum::Valid {
            self.warn("A snapshot has no checksum, so damage inside of a value would go unnoticed.");
        }
        if let Some(text) = reader.header.and_then(Header::warning) {
            self.warn(text);
        }
        Ok(())
    }

    /// Whether a key of a file with these slots is restored. If so, gives it the target's database.
    fn choose(&self, key: &mut Key, slots: &SlotSet) -> bool {
        if key.name == marks::MOVE.as_bytes() {
            self.warn(marks::HAS_DEFERRED_TIMES);
        } else if key.name == marks::PARTIAL_MOVE.as_bytes() {
            self.warn(marks::HAS_PART_OF_A_MOVE);
        } else if marks::is_of_restore(&key.name) {
            self.warn(marks::HAS_PART_OF_A_RESTORE);
            return false;
        }
        if self.choice.as_ref().is_some_and(|chooses| !chooses(key)) {
            return false;
        }
        let (from, to) = self.database.unwrap_or((key.db, key.db));
        std::mem::replace(&mut key.db, to) == from && slots.contains(key_slot(&key.name))
    }

    fn warn(&self, text: impl Into<String>) {
        self.warnings.borrow_mut().insert(text.into());
    }
}

/// Builds a key's value, a large one a piece at a time. Returns about the memory that the key takes in a redoubt-node.
fn weigh(reader: &mut Reader, key: &Key, packer: &Packer) -> Result<u64> {
    let memory_of = |value| Object::new(&key.name, value, key.expiry_ms).memory_usage(MEMORY_SAMPLES) as u64;
    if key.foreign.is_some() {
        return Ok(key.bytes);
    }
    if !key.is_large() {
        let empty = || error!("the key '{}' is empty.", key.name.escape_ascii());
        return Ok(memory_of(reader.value(key)?.ok_or_else(empty)?));
    }
    if key.kind == kind::STRING {
        reader.long_string(key)?.read(&mut reader.stored, |_| Ok::<_, RdbError>(()))?;
        return Ok(key.bytes);
    }
    let mut bytes = 0;
    if kind::is_stream(key.kind) {
        bytes = memory_of(packer.decode(&key.name, &reader.bare_stream(key)?.value, reader.version)?);
    }
    pieces(reader, key, |piece, far| {
        far.iter().try_for_each(|long| long.read(|_| Ok::<_, RdbError>(())))?;
        bytes += memory_of(piece) + far.iter().map(|long| long.bytes()).sum::<u64>();
        Ok(())
    })?;
    Ok(bytes)
}

fn cannot_read<E: std::fmt::Display>(path: &Path) -> impl Fn(E) -> Error {
    move |why| error!("Cannot read {}: {why}", path.display())
}
