//! Lists the keys of both sides, and sorts out those that are plainly equal.
//!
//! The first side's keys are compared. Of the second side's keys it remains to ask whether the first has them. A scan
//! is worth nothing if its server was replaced or gave slots away, so those slots are scanned again.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use redoubt_admin::Result;
use redoubt_admin::deployment::Mode;
use redoubt_admin::link::{Address, Batch, Link, text};
use redoubt_wire::resp::value::Value;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};

use super::Rules;
use super::part::{expiry_in, is_same_expiry};
use super::reader::{Pair, Questions};
use super::replies::{Keep, bytes, items};
use super::report::{Event, Events, Subject};
use super::settle::{Suspect, settle};
use super::source::{Backoff, Facts, Source, is_passing, select};
use super::walk::examine;
use crate::filter::{Filter, is_position};
use crate::sides::Masters;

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

/// One server's keys in one database.
struct Scan {
    side: usize,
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
    start: Instant,
}

impl Sweep<'_> {
    /// Compares the keys in these slots.
    pub fn run(&self, slots: &SlotSet) -> Result {
        let (suspects, broken, has_failed, listed) = Default::default();
        let shared = Shared { suspects, broken, has_failed, listed, start: Instant::now() };
        let mut left = [slots.clone(), slots.clone()];
        let (mut scans_done, mut backoff) = (0, Backoff::new(self.sources[0].side.timeout));
        while scans_done < MOST_SCANS && left.iter().any(|slots| !slots.is_empty()) {
            let (before, listed) = (self.sources.map(Source::masters), shared.listed.load(Relaxed));
            let by_side = [0, 1].map(|side| self.scans(side, &before[side], &left[side]));
            self.work_off(by_side, &shared)?;
            let broken = std::mem::take(&mut *lock(&shared.broken));
            match broken.first() {
                Some((_, error)) if shared.listed.load(Relaxed) == listed => backoff.pause(error)?,
                _ => (scans_done, backoff) = (scans_done + 1, Backoff::new(self.sources[0].side.timeout)),
            }
            for (side, source) in self.sources.into_iter().enumerate() {
                source.patiently(|| source.refresh())?;
                let has_broken =
                    |at: &Address| broken.iter().any(|(it, _)| it.side == side && it.address == *at);
                left[side] = left[side].without(&kept_slots(&before[side], &source.masters(), has_broken));
            }
        }
        for (source, left) in self.sources.into_iter().zip(left) {
            let mut unsure = source.patiently(|| open_slots(source))?.common(slots);
            unsure.extend(&left);
            if !unsure.is_empty() {
                let why = "they are moving, or their master keeps changing, so keys may have been missed";
                self.events
                    .send(Event::Unreadable(Subject::Slots(source.name.clone(), unsure.len()), why.into()));
            }
        }
        let suspects = std::mem::take(&mut lock(&shared.suspects).0);
        settle(&mut Pair::new(self.sources, self.rules), suspects, self.events)
    }

    fn scans(&self, side: usize, masters: &Masters, slots: &SlotSet) -> Vec<Scan> {
        let databases = self.facts[side].keys.keys().filter(|db| self.filter.takes_database(**db));
        let owners = masters.all.iter().filter(|master| !master.slots.common(slots).is_empty());
        let slots = (*slots != SlotSet::full()).then(|| slots.clone());
        let scan = |db, address: &Address| Scan { side, db, address: address.clone(), slots: slots.clone() };
        databases.flat_map(|db| owners.clone().map(|master| scan(*db, &master.address))).collect()
    }

    fn work_off(&self, [first, second]: [Vec<Scan>; 2], shared: &Shared) -> Result {
        let count = first.len() + second.len();
        let queue = Mutex::new(first.into_iter().chain(second));
        let work = || -> Result {
            let mut pair = Pair::new(self.sources, self.rules);
            let next = || lock(&queue).next();
            while let Some(scan) = next() {
                self.scan(&mut pair, scan, shared).inspect_err(|_| shared.has_failed.store(true, Relaxed))?;
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..count.min(THREADS)).map(|_| scope.spawn(work)).collect();
            threads
                .into_iter()
                .try_for_each(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })
    }

    fn scan(&self, pair: &mut Pair<'_>, scan: Scan, shared: &Shared) -> Result {
        let mut pages = Pages { link: None, is_asked: false };
        while !shared.has_failed.load(Relaxed) {
            let replies = match pages.next(self.sources[scan.side], &scan) {
                Ok(None) => break,
                Ok(Some(replies)) => replies,
                Err(error) => {
                    lock(&shared.broken).push((scan, error));
                    break;
                }
            };
            if replies[0].error_text().is_some() {
                return Err(format!("Node {} refuses SCAN: {}", scan.address, text(&replies[0])));
            }
            let listed = |reply| items(reply).get(1).map(items).unwrap_or_default().iter().map(bytes);
            let is_in_slots =
                |key: &&[u8]| scan.slots.as_ref().is_none_or(|slots| slots.contains(key_slot(key)));
            let keys: Vec<&[u8]> =
                listed(&replies[0]).filter(|key| self.filter.takes_key(key)).filter(is_in_slots).collect();
            let strings = replies.get(1).map(|reply| listed(reply).collect::<Vec<_>>()).unwrap_or_default();
            // Most pages have nothing but strings, and then need no set.
            let strings: Option<HashSet<&[u8]>> = (strings != keys).then(|| strings.into_iter().collect());
            for keys in keys.chunks(PAGE_KEYS) {
                let open = match scan.side {
                    0 => self.not_plainly_equal(pair, scan.db, keys, strings.as_ref())?,
                    _ => not_in_first(pair, scan.db, keys)?,
                };
                let outcomes = open.iter().zip(examine(pair, scan.db, &open)?);
                let suspects = outcomes.filter_map(|(key, outcome)| Suspect::after(scan.db, key, outcome));
                self.keep(pair, suspects.collect(), shared)?;
            }
            let (count, positions) = (listed(&replies[0]).len() as u64, listed(&replies[0]).any(is_position));
            let compared = if scan.side == 0 { keys.len() as u64 } else { 0 };
            self.events.send(Event::Listed { count, compared, has_positions: positions });
            let so_far = shared.listed.fetch_add(count, Relaxed) + count;
            if let Some(rate) = self.rules.rate {
                let due = Duration::from_secs_f64(so_far as f64 / rate as f64);
                std::thread::sleep(due.saturating_sub(shared.start.elapsed()));
            }
        }
        Ok(())
    }

    /// Compares short strings, which most keys are, and returns all other keys with those that differ. `strings` are
    /// the keys that were strings a moment ago, unless all were.
    fn not_plainly_equal<'k>(
        &self,
        pair: &mut Pair<'_>,
        db: u32,
        keys: &[&'k [u8]],
        strings: Option<&HashSet<&[u8]>>,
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
        let mut kept = lock(&shared.suspects);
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
    is_asked: bool,
}

impl Pages {
    /// The reply of SCAN, and on the first side also that of the same SCAN for strings only.
    ///
    /// # Errors
    /// The scan has broken off, and has to begin again.
    fn next(&mut self, source: &Source<'_>, scan: &Scan) -> Result<Option<Vec<Value>>> {
        let batch = |cursor: &[u8]| {
            let (mut batch, count) = (Batch::default(), PAGE_KEYS.to_string());
            batch.push(&[b"SCAN", cursor, b"COUNT", count.as_bytes()]);
            if scan.side == 0 {
                batch.push(&[b"SCAN", cursor, b"COUNT", count.as_bytes(), b"TYPE", b"string"]);
            }
            batch
        };
        if self.link.is_none() {
            let link = self.link.insert(source.connect(&scan.address)?);
            self.is_asked = select(link, scan.db)?;
            if self.is_asked {
                link.send(&batch(b"0"))?;
            }
        }
        let Some(link) = self.link.as_ref().filter(|_| self.is_asked) else { return Ok(None) };
        let count = batch(b"").count;
        let replies: Vec<Value> =
            link.with_stream(|stream| (0..count).map(|_| Ok(stream.receive()?)).collect())?;
        if is_passing(&replies[0]) {
            link.accept(replies[0].clone())?;
        }
        let cursor = items(&replies[0]).first().map(bytes).filter(|cursor| *cursor != b"0");
        self.is_asked = cursor.is_some();
        cursor.map_or(Ok(()), |cursor| link.send(&batch(cursor)))?;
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

/// The slots that are being moved key by key. Such a key may have left one node before its scan, and reached the other
/// after that one's.
fn open_slots(source: &Source<'_>) -> Result<SlotSet> {
    let (masters, mut open) = (source.masters(), SlotSet::default());
    for master in masters.all.iter().filter(|_| masters.mode == Mode::Cluster && !source.is_fixed) {
        let nodes = text(&source.connect(&master.address)?.try_call("CLUSTER NODES")?);
        let marks = nodes.split_whitespace().filter_map(|word| word.strip_prefix('[')?.split_once("->-"));
        open.extend(
            &marks.filter_map(|(slot, _)| slot.parse().ok().filter(|slot| *slot < SLOT_COUNT)).collect(),
        );
    }
    Ok(open)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
