//! A cluster with its archivers on virtual time, and the tests of cuts and retention on the archives that it leaves.
//!
//! The stamper, the cutter and all readers are the real ones. The data are one counter for each of a few ranges of slots,
//! which a transaction raises by two. Masters fail over, with and without loss, and hand slots to each other. Archivers are
//! killed, run twice, and leave gaps.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_replication::stamps::{Stamp, Stamper, TICK_MS};
use redoubt_simkit::seeds::Seeds;
use redoubt_wire::resp::request::{Limits, Parsed, RequestParser};
use redoubt_wire::resp::value::encode_command;
use redoubt_wire::slot_set::SlotSet;

use crate::cut::{Cut, Listed, Refusal};
use crate::cutter::Cutter;
use crate::name::{Base, History, Name, Point, Segment, Tag};
use crate::seal::Secret;
use crate::store::{MARKER, Store};
use crate::{Archive, Result};

const RANGES: usize = 4;
const RANGE_SLOTS: u16 = 4096;
const START_MS: u64 = 1_000_000_000;
const STEP_MS: u64 = 30 * TICK_MS;
const YEAR_MS: u64 = 365 * 86_400_000;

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

    fn delete(&self, name: &str) -> Result {
        self.0.lock().unwrap().remove(name);
        Ok(())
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
    /// The times whose writes a failover has taken back.
    taken_back: Vec<std::ops::RangeInclusive<u64>>,
}

fn apply(counters: &mut Counters, args: &[&[u8]]) {
    let number = |word| str::from_utf8(word).unwrap().parse::<u32>().unwrap();
    match args {
        [b"INCR", range] => counters[number(range) as usize] += 1,
        [b"SET", range, value] => counters[number(range) as usize] = number(value),
        [b"FLUSHALL"] => *counters = Counters::default(),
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
        self.shards[at].archivers.push((Cutter::after(&end, context), end.to.offset as usize));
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
            self.upload(|tag| Name::Segment(Segment { tag, ..segment }), &bytes);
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
        self.taken_back.extend(is_lossy.then_some(shard.synced_ms - STEP_MS..=self.now_ms));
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
        self.archive.list().unwrap().surplus(own, now_ms, keep_ms).unwrap()
    }

    /// Once the last objects of a lost branch are gone, nothing shows that it existed. Its moments then give the data of
    /// the branch that has survived, and so are no longer checked.
    fn forget_lost_branches(&mut self, before_ms: u64) {
        self.truth
            .retain(|ms, _| *ms >= before_ms || !self.taken_back.iter().any(|times| times.contains(ms)));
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

#[test]
fn failovers_migrations_and_second_archivers_leave_every_moment_and_no_gap() {
    Seeds::new("ARCHIVE", 0..300, 3).run(|seed| {
        let world = World::with_faults(seed, false);
        assert_eq!(world.restorable(), world.truth);
        let listed = world.archive.list().unwrap();
        assert_eq!(listed.catalog.spans.len(), world.shards.len());
        // Between two steps slots change hands. Such a moment is right, or an earlier one is offered.
        for step_ms in world.truth.keys().skip(1) {
            let cut = listed.at_or_before(step_ms - STEP_MS * 2 / 3).unwrap().unwrap();
            assert_eq!(restore(&listed, &cut), *world.truth.range(cut.moment_ms..).next().unwrap().1);
        }
        None
    });
}

#[test]
fn with_gaps_forks_and_lost_objects_a_moment_is_right_or_refused() {
    Seeds::new("ARCHIVE", 0..300, 3).run(|seed| {
        let mut world = World::with_faults(seed, true);
        for _ in 0..2 {
            let found = world.restorable();
            assert!(!found.is_empty());
            found.iter().for_each(|(ms, counters)| assert_eq!(*counters, world.truth[ms], "at {ms}"));
            let mut names =
                Vec::from_iter(world.store.0.lock().unwrap().keys().filter_map(|name| Name::parse(name)));
            names.retain(|name| !matches!(name, Name::Piece(..)) && world.random.random_bool(0.05));
            world.delete(&names);
            world.forget_lost_branches(u64::MAX);
        }
        None
    });
}

#[test]
fn pruning_keeps_its_time_and_that_of_running_restores_even_if_it_is_interrupted() {
    Seeds::new("ARCHIVE", 0..300, 3).run(|seed| {
        let mut world = World::with_faults(seed, seed % 2 == 0);
        let keep_ms = world.random.random_range(1..25u64) * STEP_MS;
        let horizon_ms = world.now_ms - 2 * keep_ms;
        let (wanted, surplus) =
            (world.restorable().split_off(&horizon_ms), world.surplus(world.now_ms, keep_ms));
        let (first, rest) = surplus.split_at(world.random.random_range(0..=surplus.len()));
        world.forget_lost_branches(horizon_ms);
        for names in [first, rest] {
            world.delete(names);
            let mut found = world.restorable();
            found.iter().for_each(|(ms, counters)| assert_eq!(*counters, world.truth[ms], "at {ms}"));
            assert_eq!(found.split_off(&horizon_ms), wanted);
        }
        None
    });
}

#[test]
fn whatever_the_clock_says_three_bases_and_the_last_state_with_keys_stay() {
    let mut world = World::new(1, 2);
    assert_eq!(world.surplus(world.now_ms + YEAR_MS, 1000), []);
    world.pass(20, true);
    world.step(false);
    let full_ms = world.now_ms;
    world.shards.iter_mut().for_each(|shard| shard.run(full_ms, "FLUSHALL"));
    for _ in 0..8 {
        world.pass(30, false);
        (0..2).for_each(|at| world.take_base(at));
    }
    world.pass(30, false);
    world.delete(&world.surplus(world.now_ms + YEAR_MS, 5000));
    assert_eq!(world.restorable()[&full_ms], world.truth[&full_ms]);
    let catalog = world.archive.list().unwrap().catalog;
    assert_eq!((catalog.bases.len(), catalog.pieces.len()), (2 * 4, 2 * 4));
}

#[test]
fn a_gap_is_reported_and_the_moment_before_it_is_offered() {
    let mut world = World::new(1, 2);
    let end_ms = world.now_ms - STEP_MS;
    world.shards[1].archivers.clear();
    world.pass(10, true);
    let gap_ms = world.now_ms;
    world.begin_afresh(1);
    world.pass(10, true);
    let listed = world.archive.list().unwrap();
    assert_eq!(listed.at(gap_ms).unwrap().unwrap_err(), Refusal::Unowned(gap_ms, 8192));
    assert_eq!(listed.at_or_before(gap_ms).unwrap().unwrap().moment_ms, end_ms);
    assert_eq!(
        Vec::from_iter(listed.catalog.spans.iter().filter_map(|it| listed.gap_before(it).unwrap())),
        [end_ms]
    );
}

#[test]
fn the_operator_chooses_if_the_clock_has_shown_a_moment_twice() {
    let mut world = World::new(1, 1);
    world.pass(20, true);
    let moment_ms = world.now_ms - 5 * STEP_MS;
    let first = world.truth[&moment_ms];
    for now_ms in [START_MS + YEAR_MS, START_MS] {
        world.now_ms = now_ms;
        world.pass(40, true);
    }
    let listed = world.archive.list().unwrap();
    let Err(Refusal::Disputed(_, points)) = listed.at(moment_ms).unwrap() else {
        panic!("no choice is left")
    };
    let states = points.map(|point| restore(&listed, &listed.before(&[point]).unwrap().unwrap()));
    assert_eq!(states, [first, world.truth[&moment_ms]]);
    assert!(
        listed.at(world.now_ms - STEP_MS).unwrap().is_ok() && listed.at(world.now_ms + 1).unwrap().is_err()
    );
}

#[test]
fn the_position_of_one_flush_undoes_those_of_all_shards() {
    let mut world = World::new(1, 3);
    world.pass(30, true);
    world.step(false);
    let (now_ms, position) = (world.now_ms, world.shards[1].end());
    world.shards.iter_mut().for_each(|shard| shard.run(now_ms, "MULTI;INCR 0;FLUSHALL;EXEC"));
    world.pass(5, true);
    let listed = world.archive.list().unwrap();
    assert_eq!(restore(&listed, &listed.before(&[position]).unwrap().unwrap()), world.truth[&now_ms]);
    let inside = Point { offset: position.offset + "*1\r\n$5\r\nMULTI\r\n".len() as u64, ..position };
    assert_eq!(listed.before(&[inside]).unwrap().unwrap_err(), Refusal::NoPosition(inside));
}

#[test]
fn writes_whose_stamps_a_restart_has_cost_are_not_taken_for_earlier_ones() {
    let mut world = World::new(1, 1);
    let now_ms = world.now_ms;
    world.shards[0].run(now_ms, "PING .....;FLUSHALL");
    world.pass(5, true);
    let listed = world.archive.list().unwrap();
    assert_eq!([0, 1, STEP_MS].map(|ms| listed.at(now_ms + ms).unwrap().is_ok()), [true, false, true]);
}

#[test]
fn an_archive_stays_its_deployments_even_without_its_marker() {
    let world = World::new(1, 1);
    let stranger = Archive::new(Box::new(world.store.clone()), Secret("other".into()));
    for was_missing in [false, true] {
        assert!(stranger.create().unwrap_err().to_string().contains("another deployment"));
        assert_eq!(world.archive.create(), Ok(was_missing));
        world.store.delete(MARKER).unwrap();
    }
}
