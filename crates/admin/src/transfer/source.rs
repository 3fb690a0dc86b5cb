//! Reads the keys and functions of a backup, or of a single snapshot.
//!
//! The files stay open from the first reading to the last. So what is sent is what was checked, even if a file is
//! renamed over or deleted in between.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Seek;
use std::path::{Path, PathBuf};

use redoubt_persist::rdb::{Item, RdbLoader, ReadOptions, ValueLimits};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};

use super::backup::{Entry, Summary, TABLE, table_in, unfinished};
use crate::deployment::marks;
use crate::{Admin, Result};

/// Some versions of redis-cli leave the mark that ended the transfer behind a snapshot.
const TOLERATED_TAIL_BYTES: u64 = 40;

/// Snapshots that together hold a dataset.
#[derive(Default)]
pub struct Source {
    /// A key of a slot that was moving may be in two parts. The owner's part comes first.
    pub(crate) parts: Vec<Part>,
    /// If set, only the keys of the first database are read, and they count as keys of the second.
    pub database: Option<(u32, u32)>,
    /// The warnings about unfinished work that a reading has met the marks of.
    warnings: RefCell<BTreeSet<&'static str>>,
}

/// A snapshot file, and the slots whose keys are restored from it. Its other keys are left over from a migration, and
/// no client could see them.
pub(crate) struct Part {
    path: PathBuf,
    file: File,
    slots: SlotSet,
}

impl Part {
    fn open(path: PathBuf, slots: SlotSet) -> Result<Part> {
        let file = File::open(&path).map_err(|error| format!("Cannot read {}: {error}", path.display()))?;
        Ok(Part { path, file, slots })
    }
}

impl Source {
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

    /// All keys of an RDB file that is open already. Errors name `path`.
    pub fn of_open_snapshot(path: &Path, file: File) -> Source {
        Source::of(vec![Part { path: path.into(), file, slots: SlotSet::full() }])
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
        arrived.read(admin, |item| {
            if let Item::Key(key) = item {
                slots.insert(key_slot(&key.key));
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

    /// Warns if the data that were read are from the middle of a restore or a move.
    pub fn warn_of_marks(&self, admin: &Admin) {
        self.warnings.borrow().iter().for_each(|warning| admin.out.say(format_args!("[WARNING] {warning}")));
    }

    /// The file of a source that has just one.
    pub fn into_only_file(self) -> Option<File> {
        <[Part; 1]>::try_from(self.parts).ok().map(|[part]| part.file)
    }

    /// The slots for which the source has no snapshot.
    pub fn missing_slots(&self) -> SlotSet {
        self.parts.iter().fold(SlotSet::full(), |rest, part| rest.without(&part.slots))
    }

    /// Reads all files to their end, and counts their keys.
    pub fn count_keys(&self, admin: &Admin) -> Result<u64> {
        let mut keys = 0;
        self.read(admin, |item| {
            keys += u64::from(matches!(item, Item::Key(_)));
            Ok(())
        })?;
        Ok(keys)
    }

    /// Hands every item to `take`. Of a key that is in two files, the copy that counts comes first.
    pub fn read(&self, admin: &Admin, take: impl FnMut(Item) -> Result) -> Result {
        self.read_parts(admin, self.parts.iter(), take)
    }

    /// Like [`Source::read`], but the copy that counts comes last.
    pub(super) fn read_backwards(&self, admin: &Admin, take: impl FnMut(Item) -> Result) -> Result {
        self.read_parts(admin, self.parts.iter().rev(), take)
    }

    fn read_parts<'a>(
        &self,
        admin: &Admin,
        parts: impl Iterator<Item = &'a Part>,
        mut take: impl FnMut(Item) -> Result,
    ) -> Result {
        let options = ReadOptions::with_limits(ValueLimits::with_seed(rand::random()));
        let size_of = |part: &Part| part.file.metadata().map_or(0, |found| found.len());
        let bar = admin.out.progress(self.parts.iter().map(size_of).sum(), "bytes");
        for part in parts {
            let bad = |why: &dyn std::fmt::Display| format!("Cannot read {}: {why}", part.path.display());
            let (size, before) = (size_of(part), bar.position());
            let file = part.file.try_clone().and_then(|mut file| file.rewind().map(|()| file));
            let mut loader =
                file.and_then(|file| RdbLoader::spawn(file, size, &options)).map_err(|error| bad(&error))?;
            while let Some(items) = loader.next() {
                for mut item in items.map_err(|error| bad(&error))? {
                    if let Item::Key(key) = &mut item {
                        if key.key == marks::MOVE.as_bytes() {
                            self.warnings.borrow_mut().insert(marks::HAS_DEFERRED_TIMES);
                        } else if key.key == marks::RESTORE.as_bytes() {
                            self.warnings.borrow_mut().insert(marks::HAS_PART_OF_A_RESTORE);
                            continue;
                        }
                        let (from, to) = self.database.unwrap_or((key.db, key.db));
                        if key.db != from || !part.slots.contains(key_slot(&key.key)) {
                            continue;
                        }
                        key.db = to;
                    }
                    take(item)?;
                }
                bar.set_position(before + loader.progress().read);
            }
            let tail = size.saturating_sub(loader.progress().read);
            if tail > TOLERATED_TAIL_BYTES {
                return Err(bad(&format_args!(
                    "{tail} bytes follow the snapshot. If it is an append-only file, its name has to end in .aof."
                )).into());
            }
        }
        Ok(())
    }
}
