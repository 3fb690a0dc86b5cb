//! Makes sure that a base leads to a stream's end. After each new base it reads the new objects back, and prunes.
//!
//! It runs beside the stream, so none of its failures delays a write.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_admin::Result;
use redoubt_admin::transfer::now_ms;
use redoubt_archive::Error::{Damaged, Store};
use redoubt_archive::name::{Base, Name, Segment};

use super::chain::Chain;
use super::post::{Job, Post, RETRIES, SNAPSHOTS};
use super::rivals::Rivals;
use super::tap::Snapshot;
use super::wait_until;

/// A base is due early once the stream after it is this many times larger, so that a restore does not take much longer.
const GROWTH: u64 = 4;
/// The least size and age of that stream.
const LEAST_BYTES: u64 = 256 << 20;
const LEAST_MS: u64 = 600_000;
/// The time between two checks that the store still has all objects, in intervals and at most. Uploads into a bucket
/// that was emptied would not fail.
const CHECK_INTERVALS: u64 = 20;
const CHECK_MS: u64 = 60_000;
/// The time for which `status` reports a gap. Only pruning has to look further back.
const GAP_MS: u64 = 86_400_000;

struct Keeper {
    post: Arc<Post>,
    /// The number of the post's streams before this one.
    stream: u64,
    rivals: RefCell<Rivals>,
}

/// Starts a thread that ends with the stream, or else after the base that is on its way then. `snapshot` is the one with
/// which the stream begins, if any.
pub fn start(post: &Arc<Post>, snapshot: Option<Snapshot>) {
    let keeper =
        Keeper { post: post.clone(), stream: post.state().ended_streams, rivals: RefCell::default() };
    std::thread::spawn(move || keeper.run(snapshot));
}

impl Keeper {
    fn run(&self, mut snapshot: Option<Snapshot>) {
        let (post, mut pauses) = (&self.post, SNAPSHOTS);
        loop {
            if snapshot.is_none() {
                let mut retries = RETRIES;
                while post.note(Job::Bases, self.until_base_is_due()).is_none() {
                    self.wait(retries.advance(), |_| false);
                }
                if self.is_over() {
                    return;
                }
                if post.state().open_bases > 0 {
                    wait_until(Duration::MAX, || self.is_over() || post.state().open_bases == 0);
                    continue;
                }
            }
            post.state().open_bases += 1;
            let new = post.note(Job::Bases, self.add_base(snapshot.take()));
            post.state().new_base = new;
            post.state().open_bases -= 1;
            if new.is_some() && post.state().is_restorable {
                pauses = SNAPSHOTS;
            } else {
                self.wait(pauses.advance(), |_| false);
            }
        }
    }

    fn is_over(&self) -> bool {
        self.post.state().ended_streams > self.stream
    }

    /// Waits until the archive's end meets a condition, and returns it unless the time or the stream has ended.
    fn wait(&self, limit: Duration, holds: impl Fn(&Segment) -> bool) -> Option<Segment> {
        let end = || self.post.state().end.filter(&holds);
        wait_until(limit, || self.is_over() || end().is_some());
        if self.is_over() { None } else { end() }
    }

    fn add_base(&self, begun: Option<Snapshot>) -> Result<Base> {
        let archive = &self.post.shared.archive;
        let base = begun.map_or_else(|| Snapshot::begin(&self.post), Ok)?.store(&self.post)?;
        let checked = archive.read_back(Name::Base(base));
        if let Err(Damaged { .. }) = checked {
            // A restore would prefer this base to an earlier one that is sound.
            archive
                .delete(Name::Base(base))
                .map_err(|why| format!("The new snapshot {} is damaged. {why}", Name::Base(base)))?;
        }
        checked?;
        // A locked bucket may refuse to overwrite the marker. If it expires there, the next check puts it back.
        if let Err(why) = archive.renew_marker() {
            self.post.say(format_args!("The archive's marker is not renewed. {why}"));
        }
        match archive.bases()?.contains(&base) {
            true => Ok(base),
            false => {
                Err("The store does not list the snapshot that it has just taken. Check its health.".into())
            }
        }
    }

    /// Finds the base of the stream, does the work that follows a new one, and waits until the next is needed.
    fn until_base_is_due(&self) -> Result {
        let new = self.post.state().new_base;
        let (post, archive) = (&self.post, &self.post.shared.archive);
        // A snapshot holds unacknowledged writes too. It counts only once a segment has passed its offset and its
        // time, which is read a little later. A clock that was set back further is not waited for.
        let has_passed = |end: &Segment| {
            new.is_none_or(|base| {
                let is_just_before = (1..=10_000).contains(&base.time_ms.saturating_sub(end.to_ms));
                let is_past = end.to.history != base.point.history || end.to.offset > base.point.offset;
                is_past && !is_just_before
            })
        };
        let Some(end) = self.wait(Duration::MAX, has_passed) else { return Ok(()) };
        let Some(mut chain) = self.survey(&end, new.as_ref())? else { return Ok(()) };
        let base = chain.base;
        post.note(Job::Chain, Result::Ok(()));
        post.state().new_base.take_if(|base| Some(*base) == new);
        loop {
            // Only a base that is gone is worth a new listing.
            let bases = post.note(Job::Bases, archive.check_for_writing().and_then(|()| archive.bases()));
            if bases.as_ref().is_some_and(|bases| !bases.contains(&base)) {
                return Err("The archive's newest snapshot is gone. See whether something else deletes objects there.".into());
            }
            if let Some(bases) = bases {
                let (mut rivals, own) = (self.rivals.borrow_mut(), post.state().end.unwrap_or(end));
                bases.iter().for_each(|base| rivals.watch(base.point, base.time_ms));
                post.note(Job::Rivals, rivals.demand_none(post, &own));
            }
            let period = Duration::from_millis(
                CHECK_MS.min(CHECK_INTERVALS * post.shared.settings.lock().interval_ms),
            );
            // A day's chores take many minutes, and must not put off the next check.
            let next_check = Instant::now() + period;
            self.work_off(Job::ReadBack, next_check - period / 2, |name| archive.read_back(name));
            self.prune(next_check);
            let rest = next_check.saturating_duration_since(Instant::now());
            let is_due = self.wait(rest, |end| self.is_due(&base, end)).is_some();
            // A loss just before a snapshot has to be noticed too.
            if self.is_over() || self.is_broken(&mut chain) || is_due {
                return Ok(());
            }
        }
    }

    /// Checks whether the store has lost an object. If so, the reports say that until a new base leads to the present.
    fn is_broken(&self, chain: &mut Chain) -> bool {
        let (post, archive) = (&self.post, &self.post.shared.archive);
        let uploaded = std::mem::take(&mut post.state().uploaded);
        let Some(Some(name)) = post.note(Job::Chain, chain.check(archive, uploaded)) else { return false };
        // A folder without its mount lacks all objects, and has lost none.
        if self.is_over() || archive.check_for_writing().is_err() {
            return false;
        }
        post.state().is_restorable = false;
        let why = format!(
            "The store has lost {name}, so a new snapshot is taken. See whether something else deletes objects there."
        );
        post.note::<()>(Job::Chain, Err(why));
        true
    }

    /// Lists the archive, and notes for the reports whether `end` can be restored. If so, returns its chain, and plans
    /// the chores that follow a `new` one.
    fn survey(&self, end: &Segment, new: Option<&Base>) -> Result<Option<Chain>> {
        let (post, _alone) = (&self.post, self.post.shared.listing.lock());
        let listed = post.shared.archive.list_since(end.to_ms.saturating_sub(GAP_MS))?;
        self.rivals.borrow_mut().watch_endings(&listed.catalog);
        self.rivals.borrow_mut().find_predecessors(&post.shared, &listed.catalog, end);
        let found =
            listed.catalog.path_to(end.to).map(|path| Chain::of(&path)).zip(listed.catalog.span_of(end.to));
        // A span whose end cannot be read counts as a gap.
        let after_gap = found.as_ref().filter(|(_, span)| listed.gap_before(span) != Ok(None));
        let has_slots =
            found.as_ref().is_some_and(|(_, span)| listed.slots_of(span).is_ok_and(|it| !it.is_empty()));
        let mut state = post.state();
        if state.ended_streams > self.stream {
            return Ok(None);
        }
        // A store that was emptied shows no gap. Only the last report tells that the archive reached further back.
        if let (Some((_, span)), None) = (&found, after_gap)
            && has_slots
            && !span.continues
            && (1..span.from_ms).contains(&state.report.reach_ms)
        {
            state.emptied_until_ms = span.from_ms;
        }
        state.is_restorable = found.is_some();
        state.report.gap_ms = after_gap.map_or(state.emptied_until_ms, |(_, span)| span.from_ms);
        let has_first_slot = state.prunes;
        drop(state);
        let prunes = has_first_slot && post.shared.settings.lock().prunes;
        let Some((chain, _)) = found else { return Ok(None) };
        if let Some(new) = new {
            // Segments that are damaged or still unread stay on the list for as long as the archive keeps them.
            let mut unread =
                BTreeSet::from_iter(post.state().chores.remove(&Job::ReadBack).unwrap_or_default());
            unread.retain(
                |name| matches!(name, Name::Segment(it) if listed.catalog.segments.binary_search(it).is_ok()),
            );
            unread.extend(listed.catalog.path_before(new).iter().flat_map(|path| path.names().skip(1)));
            let (now_ms, keep_ms) = (end.to_ms.min(now_ms() as u64), post.shared.settings.lock().keep_ms);
            let surplus = if prunes {
                post.shared.archive.list().and_then(|all| all.surplus(Some(end.to), now_ms, keep_ms))
            } else {
                Ok(Vec::new())
            };
            let surplus = surplus.map_err(|why| format!("Nothing is deleted until the next snapshot. {why}"));
            post.state().chores.clear();
            if let Some(surplus) = post.note(Job::Pruning, surplus).filter(|names| !names.is_empty()) {
                post.say(format_args!("Deleting {} objects that are no longer needed.", surplus.len()));
                for name in &surplus {
                    unread.remove(name);
                }
                post.state().chores.insert(Job::Pruning, surplus);
            }
            post.state().chores.insert(Job::ReadBack, Vec::from_iter(unread));
        }
        Ok(Some(chain))
    }

    /// Deletes the objects that are planned to go, unless pruning was turned off meanwhile.
    fn prune(&self, deadline: Instant) {
        let post = &self.post;
        if post.shared.settings.lock().prunes {
            // Another deployment may have a longer `keep`.
            if self.rivals.borrow().have_ended() {
                self.work_off(Job::Pruning, deadline, |name| post.shared.archive.delete(name));
            }
        } else {
            post.state().chores.remove(&Job::Pruning);
            post.note(Job::Pruning, Result::Ok(()));
        }
    }

    /// Does a job for each of its objects in turn. The rest and the damaged ones stay for the next check.
    fn work_off(&self, job: Job, deadline: Instant, work: impl Fn(Name) -> redoubt_archive::Result) {
        let Some(names) = self.post.state().chores.get(&job).cloned() else { return };
        let (done, failure) = work_until(deadline, names.into_iter().take_while(|_| !self.is_over()), work);
        // The next stream's keeper may have changed the list meanwhile.
        self.post.state().chores.entry(job).and_modify(|names| names.retain(|name| !done.contains(name)));
        if !self.is_over() {
            self.post.note(job, failure.map_or(Ok(()), Err));
        }
    }

    fn is_due(&self, base: &Base, end: &Segment) -> bool {
        let (age_ms, bytes) = (end.to_ms.abs_diff(base.time_ms), end.to.offset - base.point.offset);
        let has_grown = age_ms >= LEAST_MS && bytes >= (GROWTH * base.bytes).max(LEAST_BYTES);
        has_grown || age_ms >= self.post.shared.settings.lock().base_interval_ms
    }
}

/// Works on objects until the deadline has passed or the store fails. Returns those that are done, and the last error.
fn work_until(
    deadline: Instant,
    names: impl Iterator<Item = Name>,
    work: impl Fn(Name) -> redoubt_archive::Result,
) -> (BTreeSet<Name>, Option<redoubt_archive::Error>) {
    let (mut done, mut failure) = (BTreeSet::new(), None);
    for name in names {
        match work(name) {
            Ok(()) => _ = done.insert(name),
            Err(error) => failure = Some(error),
        }
        if Instant::now() >= deadline || matches!(failure, Some(Store(_))) {
            break;
        }
    }
    (done, failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chores_make_way_for_a_check_that_is_due_and_still_advance() {
        for (secs, count) in [(0, 1), (3600, 5)] {
            let names = (0..5).map(|index| Name::Piece(Default::default(), index));
            let (done, failure) = work_until(Instant::now() + Duration::from_secs(secs), names, |_| Ok(()));
            assert_eq!((done.len(), failure), (count, None));
        }
    }
}
