//! Lists the keys of both sides, and sorts out those that are plainly equal.
//!
//! The first side's keys are compared. Of the second side's keys it remains to ask whether the first has them, which is
//! needed only in slots where the sides have listed different names. A scan is worth nothing if its server was replaced
//! or gave slots away, so those slots are scanned again.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_admin::deployment::Mode;
use redoubt_admin::deployment::masters::Masters;
use redoubt_admin::link::nodes::settled_slots;
use redoubt_admin::link::{Address, Batch, Link, is_error, items, text};
use redoubt_admin::pauses::Backoff;
use redoubt_admin::transfer::joined_thread;
use redoubt_admin::{Kind, Result, error};
use redoubt_wire::resp::value::Value;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Rules;
use super::part::{expiry_in, is_same_expiry};
use super::reader::{Pair, Questions};
use super::replies::{Keep, bytes};
use super::report::{Event, Events, Subject};
use super::settle::{Suspect, settle};
use super::source::{Facts, Source, is_passing, select};
use super::walk::examine;
use crate::transfer::filter::{Filter, is_position};

/// The scans that run at the same time.
const THREADS: usize = 4;
/// The keys that one SCAN is asked for, and that one pipeline reads.
const PAGE_KEYS: usize = 1000;
/// A string that is shorter than this is compared with a single command.
const SHORT_BYTES: usize = 4096;
/// Keys that differ are collected until they take this much memory, and then settled together.
const SUSPECT_BYTES: usize = 12 << 20;
/// Slots are given up after this many scans that were in vain.
const MOST_SCANS: usize = 10;

/// The comparison of the keys of two sources.
pub struct Sweep<'a> {
    pub sources: [&'a Source<'a>; 2],
    pub facts: &'a [Facts; 2],
    pub rules: &'a Rules,
    pub filter: &'a Filter,
    pub events: &'a Events,
}

/// The way in which a scan treats the keys that it lists.
#[derive(Clone, Copy, PartialEq)]
enum Task {
    /// Compares the first side's keys, and adds their names to the balances.
    Compare,
    /// Subtracts the second side's names from the balances.
    Tally,
    /// Asks the first side for the second side's keys.
    FindExtra,
}

impl Task {
    fn side(self) -> usize {
        usize::from(self != Task::Compare)
    }
}

/// One server's keys in one database.
struct Scan {
    task: Task,
    db: u32,
    address: Address,
    /// The slots whose keys count, unless all do.
    slots: Option<SlotSet>,
}

/// What the threads of a sweep share.
struct Shared {
    /// The keys that have differed, and the memory that they take.
    suspects: Mutex<(Vec<Suspect>, usize)>,
    /// The scans that broke off, each with its error.
    broken: Mutex<Vec<(Scan, String)>>,
    has_failed: AtomicBool,
    listed: AtomicU64,
    /// For each slot, a sum of the hashes of names. It ends as 0 if both sides have listed the same ones.
    balances: Vec<AtomicU64>,
    start: Instant,
}

impl Sweep<'_> {
    /// Compares the keys in these slots.
    pub fn run(&self, slots: &SlotSet) -> Result {
        let (suspects, broken, has_failed, listed) = Default::default();
        let balances = (0..SLOT_COUNT).map(|_| AtomicU64::new(0)).collect();
        let shared = Shared { suspects, broken, has_failed, listed, balances, start: Instant::now() };
        let mut left = [slots.clone(), slots.clone()];
        let (mut scans_done, mut backoff) = (0, Backoff::new(self.sources[0].side.timeout));
        while scans_done < MOST_SCANS && left.iter().any(|slots| !slots.is_empty()) {
            let (before, listed) = (self.sources.map(Source::masters), shared.listed.load(Relaxed));
            let scans = |task: Task, slots: &SlotSet| self.scans(task, &before[task.side()], slots);
            let mut both = scans(Task::Compare, &left[0]);
            both.extend(scans(Task::Tally, &left[1]));
            self.work_off(both, &shared)?;
            let uneven: SlotSet = (0..SLOT_COUNT)
                .filter(|slot| shared.balances[usize::from(*slot)].swap(0, Relaxed) != 0)
                .collect();
            self.work_off(scans(Task::FindExtra, &uneven.common(&left[1])), &shared)?;
            let broken = std::mem::take(&mut *shared.broken.lock());
            match broken.first() {
                Some((_, error)) if shared.listed.load(Relaxed) == listed => backoff.pause(error)?,
                _ => (scans_done, backoff) = (scans_done + 1, Backoff::new(self.sources[0].side.timeout)),
            }
            for (side, source) in self.sources.into_iter().enumerate() {
                source.patiently(|| source.refresh())?;
                let has_broken =
                    |at: &Address| broken.iter().any(|(it, _)| it.task.side() == side && it.address == *at);
                left[side] = left[side].without(&kept_slots(&before[side], &source.masters(), has_broken));
            }
        }
        for (side, (source, left)) in self.sources.into_iter().zip(left).enumerate() {
            // A replica has no slots of its own.
            if source.is_fixed && side == 1 && left.is_empty() {
                continue;
            }
            let mut unsure = source.patiently(|| open_slots(source))?.common(slots);
            unsure.extend(&left);
            if !unsure.is_empty() {
                let why = "they have moved or are moving, or CLUSTER NODES is refused, so keys may have been missed";
                self.events
                    .send(Event::Unreadable(Subject::Slots(source.name.clone(), unsure.len()), why.into()));
            }
        }
        let suspects = std::mem::take(&mut shared.suspects.lock().0);
        settle(&mut Pair::new(self.sources, self.rules), suspects, self.events)
    }

    fn scans(&self, task: Task, masters: &Masters, slots: &SlotSet) -> Vec<Scan> {
        let databases = self.facts[task.side()].keys.keys().filter(|db| self.filter.takes_database(**db));
        let owners = masters.all.iter().filter(|master| !master.slots.common(slots).is_empty());
        let slots = (*slots != SlotSet::full()).then(|| slots.clone());
        let scan = |db, address: &Address| Scan { task, db, address: address.clone(), slots: slots.clone() };
        databases.flat_map(|db| owners.clone().map(|master| scan(*db, &master.address))).collect()
    }

    fn work_off(&self, scans: Vec<Scan>, shared: &Shared) -> Result {
        let count = scans.len();
        let queue = Mutex::new(scans.into_iter());
        let work = || -> Result {
            let mut pair = Pair::new(self.sources, self.rules);
            let next = || queue.lock().next();
            while let Some(scan) = next() {
                self.scan(&mut pair, scan, shared).inspect_err(|_| shared.has_failed.store(true, Relaxed))?;
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..count.min(THREADS)).map(|_| scope.spawn(work)).collect();
            threads.into_iter().try_for_each(joined_thread)
        })
    }

    fn scan(&self, pair: &mut Pair<'_>, scan: Scan, shared: &Shared) -> Result {
        let mut pages = Pages { link: None, awaited: 0, has_other_types: false };
        while !shared.has_failed.load(Relaxed) {
            let replies = match pages.next(self.sources[scan.task.side()], &scan) {
                Ok(None) => break,
                Ok(Some(replies)) => replies,
                Err(error) => {
                    shared.broken.lock().push((scan, error.to_string()));
                    break;
                }
            };
            if replies[0].error_text().is_some() {
                return Err(error!("Node {} refuses SCAN: {}", scan.address, text(&replies[0])));
            }
            let listed = |reply| items(reply).get(1).map(items).unwrap_or_default().iter().map(bytes);
            let is_in_slots =
                |key: &&[u8]| scan.slots.as_ref().is_none_or(|slots| slots.contains(key_slot(key)));
            let keys: Vec<&[u8]> =
                listed(&replies[0]).filter(|key| self.filter.takes_key(key)).filter(is_in_slots).collect();
            let strings: Option<HashSet<&[u8]>> = replies.get(1).map(|reply| listed(reply).collect());
            for keys in keys.chunks(PAGE_KEYS) {
                let open = match scan.task {
                    Task::Compare => {
                        shared.book(scan.db, keys, 1);
                        self.not_plainly_equal(
                            pair,
                            scan.db,
                            keys,
                            strings.as_ref(),
                            &mut pages.has_other_types,
                        )?
                    }
                    Task::Tally => {
                        shared.book(scan.db, keys, -1);
                        continue;
                    }
                    Task::FindExtra => not_in_first(pair, scan.db, keys)?,
                };
                let outcomes = open.iter().zip(examine(pair, scan.db, &open)?);
                let suspects = outcomes.filter_map(|(key, outcome)| Suspect::after(scan.db, key, outcome));
                self.keep(pair, suspects.collect(), shared)?;
            }
            let (count, positions) = (listed(&replies[0]).len() as u64, listed(&replies[0]).any(is_position));
            let compared = if scan.task == Task::Compare { keys.len() as u64 } else { 0 };
            if scan.task != Task::FindExtra {
                self.events.send(Event::Listed { count, compared, has_positions: positions });
            }
            let so_far = shared.listed.fetch_add(count, Relaxed) + count;
            if let Some(rate) = self.rules.rate {
                let due = Duration::from_secs_f64(so_far as f64 / rate as f64);
                std::thread::sleep(due.saturating_sub(shared.start.elapsed()));
            }
        }
        Ok(())
    }

    /// Compares short strings, which most keys are, and returns all other keys with those that differ. `strings` are
    /// the keys that were strings a moment ago; without them, all are taken for strings.
    fn not_plainly_equal<'k>(
        &self,
        pair: &mut Pair<'_>,
        db: u32,
        keys: &[&'k [u8]],
        strings: Option<&HashSet<&[u8]>>,
        has_other_types: &mut bool,
    ) -> Result<Vec<&'k [u8]>> {
        let (strings, mut open): (Vec<&[u8]>, Vec<&[u8]>) =
            keys.iter().copied().partition(|key| strings.is_none_or(|strings| strings.contains(key)));
        let may_expire = self.facts.iter().any(|facts| facts.expiring.contains(&db));
        let (mut questions, last) = (Questions::new(db), (SHORT_BYTES - 1).to_string());
        for key in &strings {
            questions.push(key, &[b"GETRANGE", key, b"0", last.as_bytes()], Keep::NAMES);
            if may_expire {
                questions.push(key, &[self.rules.expiry_command(), key], Keep::VALUES);
            }
        }
        let [ours, theirs] = pair.ask([&questions; 2])?;
        *has_other_types |=
            ours.iter().any(|reply| reply.error_text().is_some() && is_error(reply, "WRONGTYPE"));
        let width = 1 + usize::from(may_expire);
        let is_equal = |a: &[Value], b: &[Value]| {
            // GETRANGE answers alike for an empty string and for no key.
            let is_whole = (1..SHORT_BYTES).contains(&bytes(&a[0]).len());
            let time = |reply| expiry_in(reply, self.rules);
            is_whole
                && a[0] == b[0]
                && (!may_expire || time(&a[1]) != -2 && is_same_expiry(time(&a[1]), time(&b[1]), self.rules))
        };
        let replies = ours.chunks(width).zip(theirs.chunks(width));
        open.extend(
            strings.into_iter().zip(replies).filter(|(_, (a, b))| !is_equal(a, b)).map(|(key, _)| key),
        );
        Ok(open)
    }

    /// Adds suspects to those of all threads, and settles them all if they have become too many.
    fn keep(&self, pair: &mut Pair<'_>, suspects: Vec<Suspect>, shared: &Shared) -> Result {
        let mut kept = shared.suspects.lock();
        kept.1 += suspects.iter().map(Suspect::memory).sum::<usize>();
        kept.0.extend(suspects);
        if kept.1 < SUSPECT_BYTES {
            return Ok(());
        }
        let (all, _) = std::mem::take(&mut *kept);
        drop(kept);
        settle(pair, all, self.events)
    }
}

impl Shared {
    /// Adds names to the balances of their slots, or with a `sign` of -1 subtracts them.
    fn book(&self, db: u32, keys: &[&[u8]], sign: i64) {
        for key in keys {
            let amount = xxh3_64_with_seed(key, db.into()).wrapping_mul(sign as u64);
            self.balances[usize::from(key_slot(key))].fetch_add(amount, Relaxed);
        }
    }
}

/// The keys that the first side does not have.
fn not_in_first<'k>(pair: &mut Pair<'_>, db: u32, keys: &[&'k [u8]]) -> Result<Vec<&'k [u8]>> {
    let is_cluster = pair.sources()[0].masters().mode == Mode::Cluster;
    let mut lacking = |groups: Vec<&[&'k [u8]]>| -> Result<Vec<&'k [u8]>> {
        let mut questions = Questions::new(db);
        groups
            .iter()
            .for_each(|keys| questions.push(keys[0], &[&[&b"EXISTS"[..]], *keys].concat(), Keep::VALUES));
        let counts = groups.into_iter().zip(pair.readers[0].ask(&questions)?);
        let short = counts.filter(|(keys, count)| count.as_integer() != Some(keys.len() as i64));
        Ok(short.flat_map(|(keys, _)| keys.iter().copied()).collect())
    };
    let together = keys.chunk_by(|a, b| !is_cluster || key_slot(a) == key_slot(b));
    let doubtful = lacking(together.flat_map(|keys| keys.chunks(100)).collect())?;
    lacking(doubtful.chunks(1).collect())
}

/// The pages of one scan. The server lists the next page while this one is compared.
struct Pages {
    link: Option<Link>,
    /// The number of replies for the page that was asked for.
    awaited: usize,
    /// A key that is no string was met. From then on each page is listed twice, so that GETRANGE causes no errors.
    has_other_types: bool,
}

impl Pages {
    /// The reply of SCAN, and that of the same SCAN for strings only if there are other types among keys to compare.
    ///
    /// # Errors
    /// The scan has broken off, and has to begin again.
    fn next(&mut self, source: &Source<'_>, scan: &Scan) -> Result<Option<Vec<Value>>> {
        let ask = |link: &Link, cursor: &[u8], with_types: bool| {
            let (mut batch, count) = (Batch::default(), PAGE_KEYS.to_string());
            batch.push(&[b"SCAN", cursor, b"COUNT", count.as_bytes()]);
            if with_types {
                batch.push(&[b"SCAN", cursor, b"COUNT", count.as_bytes(), b"TYPE", b"string"]);
            }
            link.send(&batch).map(|()| batch.count)
        };
        if self.link.is_none() {
            let link = self.link.insert(source.connect(&scan.address)?);
            if select(link, source.database(scan.db))? {
                self.awaited = ask(link, b"0", scan.task == Task::Compare)?;
            }
        }
        let count = std::mem::take(&mut self.awaited);
        let Some(link) = self.link.as_ref().filter(|_| count > 0) else { return Ok(None) };
        let mut replies: Vec<Value> =
            link.with_stream(|stream| (0..count).map(|_| Ok(stream.receive()?)).collect())?;
        if is_passing(&replies[0]) {
            link.accept(replies[0].clone())?;
        }
        replies.dedup();
        self.has_other_types |= replies.len() > 1;
        if let Some(cursor) = items(&replies[0]).first().map(bytes).filter(|cursor| *cursor != b"0") {
            self.awaited = ask(link, cursor, self.has_other_types)?;
        }
        Ok(Some(replies))
    }
}

/// The slots that had the same master before and after a scan, and whose scan did not break off.
fn kept_slots(before: &Masters, after: &Masters, has_broken: impl Fn(&Address) -> bool) -> SlotSet {
    let mut kept = SlotSet::default();
    for old in before.all.iter().filter(|old| !has_broken(&old.address)) {
        let same = after.all.iter().filter(|new| (&new.address, &new.id) == (&old.address, &old.id));
        same.for_each(|new| kept.extend(&new.slots.common(&old.slots)));
    }
    kept
}

/// The slots that a master is giving away key by key, or by its own word no longer has. A key of theirs may have left one
/// node before its scan, and reached the other after that one's.
fn open_slots(source: &Source<'_>) -> Result<SlotSet> {
    let (masters, mut open) = (source.masters(), SlotSet::default());
    for master in masters.all.iter().filter(|_| masters.mode == Mode::Cluster) {
        let settled = match settled_slots(&source.connect(&master.address)?) {
            // A node that does not tell may be giving any slot away.
            Err(error) if matches!(error.kind(), Kind::Reply(_)) => SlotSet::default(),
            settled => settled?,
        };
        open.extend(&master.slots.without(&settled));
    }
    Ok(open)
}
