//! A cluster with its archivers on virtual time.
//!
//! The stamper, the cutter and all readers are the real ones. The data are one counter for each of a few ranges of slots,
//! which a transaction raises by two. Masters fail over, with and without loss, and hand slots to each other. Archivers are
//! killed, run twice, and leave gaps.

mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_replication::stamps::{Stamp, Stamper, TICK_MS};
use redoubt_wire::resp::request::{Limits, Parsed, RequestParser};
use redoubt_wire::resp::value::encode_command;
use redoubt_wire::slot_set::SlotSet;

use crate::cut::{Cut, Listed};
use crate::cutter::Cutter;
use crate::name::{Base, History, Name, Point, Segment, Tag};
use crate::seal::Secret;
use crate::store::Store;
use crate::{Archive, Result};

const RANGES: usize = 4;
const RANGE_SLOTS: u16 = 4096;
const START_MS: u64 = 1_000_000_000;
const STEP_MS: u64 = 30 * TICK_MS;

type Counters = [u32; RANGES];

#[derive(Clone, Default)]
struct Memory(Arc<Mutex<BTreeMap<String, Vec<u8>>>>);

impl std::fmt::Display for Memory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("memory")
    }
}

impl Store for Memory {
    fn put(&self, name: &str, bytes: &[u8]) -> Result {
        assert!(self.0.lock().unwrap().insert(name.into(), bytes.into()).is_none(), "{name} is overwritten");
        Ok(())
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.0.lock().unwrap().get(name).cloned())
    }

    fn list(&self, folder: &str, after: &str, take: &mut dyn FnMut(&str)) -> Result {
        let objects = self.0.lock().unwrap();
        objects
            .keys()
            .rev()
            .map(String::as_str)
            .filter(|name| name.starts_with(folder) && *name > after)
            .for_each(take);
        Ok(())
    }

    fn first(&self, folder: &str, after: &str) -> Result<Option<String>> {
        Ok(self
            .0
            .lock()
            .unwrap()
            .keys()
            .find(|name| name.starts_with(folder) && name.as_str() > after)
            .cloned())
    }

    fn delete(&self, name: &str) -> Result {
        self.0.lock().unwrap().remove(name);
        Ok(())
    }

    fn may_be_unmounted(&self) -> bool {
        false
    }
}

#[derive(Default)]
struct Shard {
    stream: Vec<u8>,
    counters: Counters,
    /// The length of the stream and the counters that the in-sync set holds, and those that are on a disk.
    kept: (usize, Counters),
    synced: (usize, Counters),
    /// The time of the last command, and that of the last one on a disk.
    last_ms: u64,
    synced_ms: u64,
    /// The histories, each with its end. The last is the present one.
    histories: Vec<Point>,
    slots: SlotSet,
    stamper: Stamper,
    /// The archivers, each with the offset up to which it has read.
    archivers: Vec<(Cutter, usize)>,
}

struct World {
    random: Xoshiro256PlusPlus,
    store: Memory,
    archive: Archive,
    now_ms: u64,
    shards: Vec<Shard>,
    /// The counters that the owners had acknowledged before each step.
    truth: BTreeMap<u64, Counters>,
    /// The times whose writes a failover has taken back, each with the slots and the counters at the fork.
    taken_back: Vec<(std::ops::RangeInclusive<u64>, SlotSet, Counters)>,
}

fn apply(counters: &mut Counters, args: &[&[u8]]) {
    let number = |word| str::from_utf8(word).unwrap().parse::<u32>().unwrap();
    match args {
        [b"INCR", range] => counters[number(range) as usize] += 1,
        [b"SET", range, value] => counters[number(range) as usize] = number(value),
        [b"FLUSHALL"] | [b"FlushALL", _] => *counters = Counters::default(),
        _ => {}
    }
}

fn slots_of(range: usize) -> SlotSet {
    let (mut slots, first) = (SlotSet::default(), range as u16 * RANGE_SLOTS);
    slots.insert_range(first, first + RANGE_SLOTS - 1);
    slots
}

fn owns(slots: &SlotSet, range: usize) -> bool {
    slots.contains(range as u16 * RANGE_SLOTS)
}

impl Shard {
    fn end(&self) -> Point {
        Point { offset: self.stream.len() as u64, ..*self.histories.last().unwrap() }
    }

    /// Runs commands with semicolons between them, behind a stamp if one is due.
    fn run(&mut self, time_ms: u64, lines: &str) {
        self.last_ms = time_ms;
        self.stamper.set_slots(self.slots.clone());
        if self.stamper.is_due(time_ms) {
            let (keys, kept) = (self.counters.iter().sum::<u32>().into(), Some(self.kept.0 as u64));
            self.stamper.prepare(Some(Stamp { history: self.end().history, time_ms, keys, kept }));
            self.stamper.write(&mut self.stream);
        }
        for line in lines.split_terminator(';') {
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            encode_command(&mut self.stream, &args);
            apply(&mut self.counters, &args);
        }
    }

    fn acknowledge(&mut self) {
        self.kept = (self.stream.len(), self.counters);
    }

    fn sync(&mut self) {
        self.acknowledge();
        (self.synced, self.synced_ms) = (self.kept, self.last_ms);
    }
}

impl World {
    fn new(seed: u64, shards: usize) -> World {
        let (store, random) = (Memory::default(), Xoshiro256PlusPlus::seed_from_u64(seed));
        let archive = Archive::new(Box::new(store.clone()), Secret("secret".into()));
        archive.create().unwrap();
        let mut world = World {
            random,
            store,
            archive,
            now_ms: START_MS,
            shards: Vec::new(),
            truth: BTreeMap::new(),
            taken_back: Vec::new(),
        };
        for at in 0..shards {
            let mut shard = Shard { synced_ms: START_MS, ..Shard::default() };
            shard.histories.push(Point { history: History(world.random.random()), offset: u64::MAX });
            (at..RANGES).step_by(shards).for_each(|range| shard.slots.extend(&slots_of(range)));
            world.shards.push(shard);
            world.begin_afresh(at);
        }
        world.pass(3, false);
        world
    }

    fn owner(&self, range: usize) -> usize {
        self.shards.iter().position(|shard| owns(&shard.slots, range)).unwrap()
    }

    fn upload(&mut self, name: impl FnOnce(Tag) -> Name, bytes: &[u8]) {
        let (name, mut never) = (name(Tag::new(self.now_ms, self.random.random())), |_: &crate::Error| false);
        let mut upload = self.archive.upload(name, &mut never);
        upload.write(bytes).and_then(|()| upload.finish()).unwrap();
    }

    fn take_base(&mut self, at: usize) {
        let (shard, time_ms) = (&mut self.shards[at], self.now_ms + 1);
        shard.stamper.begin_anew();
        let (point, bytes) = (shard.end(), shard.counters.map(u32::to_be_bytes).concat().repeat(200));
        self.upload(|tag| Name::Base(Base { point, time_ms, bytes: 0, tag }), &bytes);
    }

    fn begin_afresh(&mut self, at: usize) {
        self.take_base(at);
        let shard = &mut self.shards[at];
        shard.archivers = vec![(Cutter::at_snapshot(shard.end()), shard.stream.len())];
    }

    fn start_archiver(&mut self, at: usize) {
        let Some(end) = self.archive.end_within(&self.shards[at].histories, 0).unwrap() else {
            return self.begin_afresh(at);
        };
        let context = self.archive.content(&end).unwrap().last_context().unwrap();
        let cutter = Cutter::after(&end, context).with_handovers(&self.shards[at].histories);
        self.shards[at].archivers.push((cutter, end.to.offset as usize));
    }

    /// Lets a shard's archivers read all of its stream. Each ends its open segment with this chance.
    fn archive(&mut self, at: usize, chance: f64) {
        let (Shard { archivers, stream, .. }, mut drafts) = (&mut self.shards[at], Vec::new());
        for (cutter, read) in archivers {
            let mut parser = RequestParser::new();
            while let Ok(Parsed::Complete { len }) = parser.parse(&stream[*read..], &Limits::default()) {
                cutter.handle(&parser.args(&stream[*read..]), (*read + len) as u64);
                *read += len;
            }
            if self.random.random_bool(chance) {
                cutter.close();
            }
            drafts.extend(std::iter::from_fn(|| cutter.poll_output()));
        }
        for (segment, context) in drafts {
            let stream = &self.shards[at].stream[segment.from.offset as usize..segment.to.offset as usize];
            let bytes = [context.line().as_bytes(), stream].concat();
            let marked = |tag: Tag| if segment.tag.is_dated() { tag.dated() } else { tag };
            self.upload(|tag| Name::Segment(Segment { tag: marked(tag), ..segment }), &bytes);
        }
    }

    fn step(&mut self, writes: bool) {
        self.now_ms += STEP_MS;
        self.truth
            .insert(self.now_ms, std::array::from_fn(|range| self.shards[self.owner(range)].counters[range]));
        for at in 0..self.shards.len() {
            let (shard, range) = (&mut self.shards[at], self.random.random_range(0..RANGES));
            shard.run(self.now_ms, "");
            if writes && owns(&shard.slots, range) {
                shard.run(self.now_ms, &format!("MULTI;INCR {range};INCR {range};EXEC"));
            }
            shard.acknowledge();
            self.archive(at, 0.2);
        }
    }

    /// Takes steps without faults, and uploads all that is kept.
    fn pass(&mut self, steps: usize, writes: bool) {
        (0..steps).for_each(|_| self.step(writes));
        (0..self.shards.len()).for_each(|at| self.archive(at, 1.0));
    }

    /// Replaces a master whose last write only its archiver has received.
    fn fail_over(&mut self, at: usize, is_lossy: bool) {
        self.shards[at].run(self.now_ms, "SET 0 999999");
        self.shards[at].run(self.now_ms + STEP_MS, "");
        self.archive(at, 0.5);
        let shard = &mut self.shards[at];
        let (length, counters) = if is_lossy { shard.synced } else { shard.kept };
        if is_lossy {
            self.taken_back.push((shard.synced_ms - STEP_MS..=self.now_ms, shard.slots.clone(), counters));
        }
        shard.stream.truncate(length);
        (shard.counters, shard.stamper, shard.archivers) = (counters, Stamper::default(), Vec::new());
        shard.histories.last_mut().unwrap().offset = length as u64;
        shard.histories.push(Point { history: History(self.random.random()), offset: u64::MAX });
        shard.sync();
        self.start_archiver(at);
    }

    /// Copies a range, lets both or neither own it for an instant, and deletes it at the source.
    fn migrate(&mut self, range: usize, to: usize) {
        let from = self.owner(range);
        let Ok([source, target]) = self.shards.get_disjoint_mut([from, to]) else { return };
        let [taken_ms, given_ms] =
            [(); 2].map(|()| self.now_ms + self.random.random_range(2..20u64) * TICK_MS);
        target.run(taken_ms - TICK_MS, &format!("SET {range} {}", source.counters[range]));
        target.slots.extend(&slots_of(range));
        target.run(taken_ms, "");
        source.run(given_ms - TICK_MS, "");
        source.slots = source.slots.without(&slots_of(range));
        source.run(given_ms, &format!("SET {range} 0"));
        [source, target].into_iter().for_each(Shard::sync);
    }

    fn with_faults(seed: u64, has_losses: bool) -> World {
        let mut world = World::new(seed, 1 + seed as usize % 3);
        for _ in 0..120 {
            world.step(true);
            let (at, range) =
                (world.random.random_range(0..world.shards.len()), world.random.random_range(0..RANGES));
            match world.random.random_range(0..24) {
                0 | 1 => world.fail_over(at, false),
                2 | 3 => world.migrate(range, at),
                4..8 => world.take_base(at),
                8 => world.start_archiver(at),
                9 => {
                    world.shards[at].archivers.clear();
                    world.start_archiver(at);
                }
                10 if has_losses => world.begin_afresh(at),
                11 if has_losses => {
                    // The loss is of writes that the archive has. Others would be missing in any archive.
                    world.step(false);
                    world.shards[at].run(world.now_ms + TICK_MS, "");
                    world.archive(at, 1.0);
                    world.fail_over(at, true);
                }
                12 => world.shards[at].sync(),
                _ => {}
            }
        }
        world.pass(3, false);
        world.truth.pop_last();
        world
    }

    /// The counters at each step's moment that can be restored.
    fn restorable(&self) -> BTreeMap<u64, Counters> {
        let listed = self.archive.list().unwrap();
        self.truth
            .keys()
            .filter_map(|ms| Some((*ms, restore(&listed, &listed.at(*ms).unwrap().ok()?))))
            .collect()
    }

    fn surplus(&self, now_ms: u64, keep_ms: u64) -> Vec<Name> {
        let own = self.archive.end_within(&self.shards[0].histories, 0).unwrap().unwrap().to;
        self.archive.list().unwrap().surplus(Some(own), now_ms, keep_ms).unwrap()
    }

    /// Whether a counter is that of a fork before a moment, which the surviving branch still had at that moment.
    fn is_of_fork(&self, moment_ms: u64, range: usize, count: u32) -> bool {
        let mut forks = self.taken_back.iter();
        forks.any(|(times, slots, counters)| {
            times.contains(&moment_ms) && owns(slots, range) && counters[range] == count
        })
    }

    fn delete(&self, names: &[Name]) {
        names.iter().for_each(|name| self.archive.delete(*name).unwrap());
    }
}

fn restore(listed: &Listed<'_>, cut: &Cut) -> Counters {
    let mut whole = Counters::default();
    for part in &cut.parts {
        let (path, mut bytes) = (listed.catalog.path_to(part.point).unwrap(), Vec::<u8>::new());
        let take = |piece: Vec<u8>| {
            bytes.extend(piece);
            Result::Ok(())
        };
        listed.archive.read(Name::Base(path.base), take).unwrap();
        let mut counters: Counters =
            std::array::from_fn(|range| u32::from_be_bytes(bytes.as_chunks().0[range]));
        for (segment, offsets) in path.legs {
            let replayed = listed.archive.content(&segment).unwrap().visit(|step| {
                if offsets.contains(&step.unit.offset) {
                    apply(&mut counters, step.args);
                }
            });
            replayed.unwrap();
        }
        (0..RANGES)
            .filter(|range| owns(&part.slots, *range))
            .for_each(|range| whole[range] += counters[range]);
    }
    whole
}
