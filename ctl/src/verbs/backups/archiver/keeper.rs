//! Makes sure that a base leads to a stream's end. After each new base it reads the new objects back, and prunes.
//!
//! It runs beside the stream, so none of its failures delays a write.

use std::time::Duration;

use redoubt_admin::Result;
use redoubt_admin::transfer::now_ms;
use redoubt_archive::Error::Damaged;
use redoubt_archive::cut::Listed;
use redoubt_archive::name::{Base, Name, Segment};

use super::post::{Job, Post, RETRIES, SNAPSHOTS};
use super::tap::Snapshot;
use super::wait_until;

/// A base is due early once the stream after it is this many times larger, so that a restore does not take much longer.
const GROWTH: u64 = 4;
/// The least size and age of that stream.
const LEAST_BYTES: u64 = 256 << 20;
const LEAST_MS: u64 = 600_000;
/// The time between two checks that the base is still there. Uploads into a bucket that was emptied would not fail.
const CHECK_PERIOD: Duration = Duration::from_secs(60);

struct Keeper<'a>(&'a Post);

/// Runs until the stream has ended. `snapshot` is the one with which it begins, if any.
pub fn run(post: &Post, mut snapshot: Option<Snapshot>) {
    let (keeper, mut pauses, mut new) = (Keeper(post), SNAPSHOTS, None);
    loop {
        if snapshot.is_none() {
            let mut retries = RETRIES;
            while post.note(Job::Bases, keeper.until_base_is_due(&mut new)).is_none() {
                keeper.wait(retries.advance(), |_| false);
            }
            if keeper.is_over() {
                return;
            }
        }
        new = post.note(Job::Bases, keeper.add_base(snapshot.take()));
        if new.is_some() && post.state().is_restorable {
            pauses = SNAPSHOTS;
        } else {
            keeper.wait(pauses.advance(), |_| false);
        }
    }
}

impl Keeper<'_> {
    fn is_over(&self) -> bool {
        !self.0.state().is_streaming
    }

    /// Waits until the archive's end meets a condition, and returns it unless the time or the stream has ended.
    fn wait(&self, limit: Duration, holds: impl Fn(&Segment) -> bool) -> Option<Segment> {
        let end = || self.0.state().end.filter(&holds);
        wait_until(limit, || self.is_over() || end().is_some());
        if self.is_over() { None } else { end() }
    }

    fn add_base(&self, begun: Option<Snapshot>) -> Result<Base> {
        let archive = &self.0.shared.archive;
        let base = begun.map_or_else(|| Snapshot::begin(self.0), Ok)?.store(self.0)?;
        let checked = archive.read_back(Name::Base(base));
        if let Err(Damaged { .. }) = checked {
            // A restore would prefer this base to an earlier one that is sound.
            archive.delete(Name::Base(base))?;
        }
        checked?;
        match archive.bases()?.contains(&base) {
            true => Ok(base),
            false => {
                Err("The store does not list the snapshot that it has just taken. Check its health.".into())
            }
        }
    }

    /// Finds the base of the stream, does the work that follows a `new` one, and waits until the next is needed.
    fn until_base_is_due(&self, new: &mut Option<Base>) -> Result {
        let (post, archive) = (self.0, &self.0.shared.archive);
        // A snapshot holds unacknowledged writes too. It counts only once a segment has passed it.
        let has_passed = |end: &Segment| new.is_none_or(|base| end.to.offset > base.point.offset);
        let Some(end) = self.wait(Duration::MAX, has_passed) else { return Ok(()) };
        let listed = archive.list()?;
        let found = listed.catalog.path_to(end.to).map(|path| path.base).zip(listed.catalog.span_of(end.to));
        let Some((base, span)) = found else {
            post.state().is_restorable = false;
            return Ok(());
        };
        let has_gap = match listed.gap_before(span) {
            Err(Damaged { .. }) => true,
            outcome => outcome?.is_some(),
        };
        let mut state = post.state();
        (state.is_restorable, state.report.gap_ms) = (true, if has_gap { span.from_ms } else { 0 });
        drop(state);
        post.note(Job::Bases, Result::Ok(()));
        if let Some(new) = *new {
            let checked = self.read_back(&listed, &new);
            if let Err(error @ redoubt_archive::Error::Store(_)) = checked {
                return Err(error.into());
            }
            post.note(Job::ReadBack, checked);
            post.note(Job::Pruning, self.prune(&listed, &end));
        }
        *new = None;
        drop(listed);
        while self.wait(CHECK_PERIOD, |end| self.is_due(&base, end)).is_none() && !self.is_over() {
            archive.check()?;
            if !archive.bases()?.contains(&base) {
                return Err("The archive's newest snapshot is gone. See whether something else deletes objects there.".into());
            }
        }
        Ok(())
    }

    fn is_due(&self, base: &Base, end: &Segment) -> bool {
        let (age_ms, bytes) = (end.to_ms.abs_diff(base.time_ms), end.to.offset - base.point.offset);
        let has_grown = age_ms >= LEAST_MS && bytes >= (GROWTH * base.bytes).max(LEAST_BYTES);
        has_grown || age_ms >= self.0.shared.settings.base_interval_ms
    }

    /// Reads the segments since the base before.
    fn read_back(&self, listed: &Listed<'_>, new: &Base) -> redoubt_archive::Result {
        let legs = listed.catalog.path_before(new).into_iter().flat_map(|path| path.legs);
        legs.take_while(|_| !self.is_over())
            .try_for_each(|(segment, _)| listed.archive.read_back(Name::Segment(segment)))
    }

    fn prune(&self, listed: &Listed<'_>, end: &Segment) -> Result {
        if !self.0.state().prunes {
            return Ok(());
        }
        let surplus =
            listed.surplus(end.to, end.to_ms.min(now_ms() as u64), self.0.shared.settings.keep_ms)?;
        if !surplus.is_empty() {
            self.0.say(format_args!("Deleting {} objects that are no longer needed.", surplus.len()));
        }
        Ok(surplus
            .into_iter()
            .take_while(|_| !self.is_over())
            .try_for_each(|name| listed.archive.delete(name))?)
    }
}
