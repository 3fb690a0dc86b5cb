//! Notices another deployment that writes into the same archive, as a rehearsal with the same URL and secret does.
//!
//! A *rival* is a history that advances although no member of this deployment has had it. A deployment that is new to
//! an archive begins only once all other histories have ended. If both have begun all the same, the one with the
//! younger snapshots stops. Each knows at least as much of its own past as the other does, so they never both stop. One that
//! goes on reports the other, and deletes nothing.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use redoubt_admin::Result;
use redoubt_admin::pauses::Pauses;
use redoubt_admin::transfer::now_ms;
use redoubt_archive::catalog::Catalog;
use redoubt_archive::name::{History, Point, Segment};

use super::Shared;
use super::post::{Job, Post};

/// A history that is archived advances within this time, even without writes.
const QUIET_MS: u64 = 75_000;
/// Histories with an object of this age are watched, and a rival is reported for this long.
const RECENT_MS: u64 = 300_000;
/// The time for which a rival keeps a new deployment out. Its archiver may only have paused.
const BARRED_MS: u64 = 3_600_000;
/// The number of ended histories that are watched for ever. An original may have had several rehearsals.
const PREDECESSORS: usize = 4;
const POLLS: Pauses = Pauses::doubling(200, 8000);

/// The histories that may still advance.
#[derive(Default)]
pub struct Rivals {
    /// The histories that were written lately.
    watches: HashMap<History, Watch>,
    /// The ends of the last foreign histories with our slots. Their archivers may return after any time, without a snapshot.
    predecessors: Vec<Segment>,
}

struct Watch {
    offset: u64,
    /// The time at which the history counts as ended, unless it advances. `None` after that.
    until: Option<Instant>,
    /// The segment with which it has last advanced.
    advance: Option<Segment>,
}

/// Waits until this deployment may begin in the archive.
pub fn await_turn(post: &Post) -> Result {
    let (shared, mut rivals) = (&post.shared, Rivals::default());
    let bases = shared.archive.bases()?;
    if bases.is_empty() || bases.iter().any(|base| shared.is_own(base.point.history)) {
        return Ok(());
    }
    // A history may have ended in a failover, so the archive is listed again until it has no new one.
    loop {
        let catalog = shared.archive.list_since(now_ms() as u64)?.catalog;
        rivals.watch_endings(&catalog);
        let has_begun = || catalog.endings.iter().any(|last| shared.is_own(last.to.history));
        if has_begun() || rivals.have_ended() {
            return Ok(());
        }
        post.say(
            "Unknown masters have written to the archive lately. Archiving begins once they have ceased.",
        );
        rivals.outwait(post, has_begun)?;
    }
}

/// Waits until the older deployment that has ended this post's stream has ceased, if there is one.
pub fn give_way(post: &Post) -> Result {
    let Some(last) = post.state().older_rival else { return Ok(()) };
    let watches = HashMap::from([(last.to.history, Watch::after(last, BARRED_MS))]);
    Rivals { watches, predecessors: Vec::new() }.outwait(post, || false)?;
    // The writes of the meantime would give the other's moments a second state.
    let mut state = post.state();
    (state.older_rival, state.needs_snapshot) = (None, true);
    Ok(())
}

impl Watch {
    /// The watch of a history that has just advanced with this segment.
    fn after(last: Segment, memory_ms: u64) -> Watch {
        let until = Instant::now() + Duration::from_millis(memory_ms);
        Watch { offset: last.to.offset, until: Some(until), advance: Some(last) }
    }
}

impl Rivals {
    /// Watches a history from a point on, if the time of that point is recent.
    pub fn watch(&mut self, Point { history, offset }: Point, time_ms: u64) {
        let age_ms = (now_ms() as u64).saturating_sub(time_ms);
        let is_news =
            self.watches.get(&history).is_none_or(|known| known.until.is_none() && known.offset < offset);
        if age_ms < RECENT_MS && is_news {
            let until = Instant::now() + Duration::from_millis(QUIET_MS.saturating_sub(age_ms));
            self.watches.insert(history, Watch { offset, until: Some(until), advance: None });
        }
    }

    pub fn watch_endings(&mut self, catalog: &Catalog) {
        catalog.endings.iter().for_each(|last| self.watch(last.to, last.to_ms));
    }

    /// Looks for the predecessors of the shard whose archive ends in `own`. An ending that cannot be read may be one.
    pub fn find_predecessors(&mut self, shared: &Shared, catalog: &Catalog, own: &Segment) {
        let mut foreign =
            Vec::from_iter(catalog.endings.iter().filter(|last| !shared.is_own(last.to.history)));
        foreign.sort_by_key(|last| last.to_ms);
        let sharing = foreign.into_iter().rev().filter(|last| share_slots(shared, last, own).unwrap_or(true));
        self.predecessors = sharing.take(PREDECESSORS).copied().collect();
    }

    /// Fails if a rival has slots of the shard whose archive ends in this segment. An older rival ends the post's stream.
    pub fn demand_none(&mut self, post: &Post, own: &Segment) -> Result {
        let shared = &post.shared;
        for last in &mut self.predecessors {
            let Some(end) = advance_after(shared, last.to)? else { continue };
            *last = end;
            // Old writes come from a host of our own that has returned with its spool.
            if (now_ms() as u64).saturating_sub(end.to_ms) < RECENT_MS {
                self.watches.insert(end.to.history, Watch::after(end, RECENT_MS));
            }
        }
        for rival in &self.poll(shared, RECENT_MS)? {
            if share_slots(shared, rival, own)? {
                if shared.archive.is_older(rival, |history| shared.is_own(history))? {
                    post.state().older_rival = Some(*rival);
                }
                return Err(format!(
                    "Another deployment writes to {} too, with the history {}. Nothing is pruned, and no undo is offered. Give \
                     one of the two a URL of its own.", shared.archive, rival.to.history).into());
            }
        }
        Ok(())
    }

    /// Whether no foreign history can still be advancing.
    pub fn have_ended(&self) -> bool {
        self.watches.values().all(|watch| watch.until.is_none())
    }

    /// Waits until all watched histories have ended or this deployment has begun, and reports those that advance.
    fn outwait(&mut self, post: &Post, has_begun: impl Fn() -> bool) -> Result {
        let (shared, mut pauses) = (&post.shared, POLLS);
        while !has_begun() && !self.have_ended() {
            // The history may be that of another shard, which has begun since the last survey.
            shared.wants_survey.store(true, Relaxed);
            if !post.pause(pauses.advance()) || post.state().is_wanted == Some(false) {
                return Err("The archiver stops, or the node no longer wants it.".into());
            }
            let found = post.note(Job::Segments, self.poll(shared, BARRED_MS)).unwrap_or_default();
            if !found.is_empty() {
                let why = format!(
                    "Another deployment writes to {}, so this one is not archived. Give this one a URL of its own. If it replaces \
                     the other, stop that, and restart redoubt-archive.",
                    shared.archive
                );
                post.note::<()>(Job::Stream, Err(why));
            }
        }
        Ok(())
    }

    /// Returns the last segment of each rival that has advanced within this time.
    fn poll(&mut self, shared: &Shared, memory_ms: u64) -> Result<Vec<Segment>> {
        for (&history, watch) in self.watches.iter_mut().filter(|(_, watch)| watch.until.is_some()) {
            let now = Instant::now();
            if shared.is_own(history) {
                (watch.until, watch.advance) = (None, None);
            } else if let Some(end) = advance_after(shared, Point { history, offset: watch.offset })? {
                *watch = Watch::after(end, memory_ms);
            } else if watch.until < Some(now) {
                (watch.until, watch.advance) = (None, None);
            }
        }
        Ok(self.watches.values().filter_map(|watch| watch.advance).collect())
    }
}

/// The last segment of a history, if that ends after this point.
fn advance_after(shared: &Shared, point: Point) -> Result<Option<Segment>> {
    Ok(shared.archive.end_within(&[Point { offset: u64::MAX, ..point }], point.offset + 1)?)
}

/// Whether the shards of two segments have a slot in common.
fn share_slots(shared: &Shared, one: &Segment, other: &Segment) -> Result<bool> {
    let slots_of = |segment: &Segment| Result::Ok(shared.archive.content(segment)?.last_context()?.slots);
    Ok(!slots_of(one)?.common(&*slots_of(other)?).is_empty())
}
