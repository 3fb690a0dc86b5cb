//! `archive verify`: reads every object, and checks that the writes between two snapshots lead from one to the other.

use std::collections::BTreeSet;
use std::ops::Range;

use redoubt_admin::{Error, Result};
use redoubt_archive::Archive;
use redoubt_archive::catalog::{Catalog, Path};
use redoubt_archive::cut::Listed;
use redoubt_archive::name::Name;
use redoubt_engine::commands::digest;

use super::Period;
use super::list::EMPTY;
use super::missing::missing_objects;
use crate::ctl::Ctl;
use crate::moment::text;
use crate::transfer::archive::rebuild::{contents, replayed};

pub fn run(ctl: &Ctl, archive: &Archive, period: &Period) -> Result {
    let (listed, since_ms) = (&period.list(archive)?, period.since_ms());
    if listed.catalog.spans.is_empty() {
        return Err(Error::no(EMPTY));
    }
    let mut check = Check { ctl, listed, since_ms, read: BTreeSet::new(), failures: Vec::new() };
    let mut faults = BTreeSet::new();
    let compared = check.compare_snapshots(&mut faults);
    let unfinished = check.replay_spans();
    check.read_the_rest()?;

    // An archiver may have pruned meanwhile. So the verdict is about the objects that are still there.
    let present = BTreeSet::from_iter(period.list(archive)?.catalog.names());
    let catalog = Catalog::of(|take| {
        listed.catalog.names().filter(|name| present.contains(name)).for_each(take);
        Result::Ok(())
    })?;
    let is_present = |failure: &Failure| failure.objects.iter().all(|name| present.contains(name));
    if catalog.spans.is_empty() || !check.failures[unfinished].iter().all(is_present) {
        return Err(Error::no(
            "Objects of the archive were deleted before their replay. Run `archive verify` again.",
        ));
    }
    faults.extend(check.failures.into_iter().filter(is_present).map(|failure| failure.text));
    for missing in missing_objects(&catalog, since_ms) {
        if missing.is_harmless {
            ctl.out.warn(missing.text);
        } else {
            faults.insert(missing.text);
        }
    }
    ctl.out.record("compared", compared);
    ctl.out.record("faults", &faults);
    if !faults.is_empty() {
        return Err(Error::no(redoubt_admin::terminal::joined(faults, "\n")));
    }
    ctl.out.say(format_args!(
        "[OK] Read {} snapshots and {} objects of writes. {compared} snapshots could be compared with the \
         replay of an earlier one, and none differs.",
        catalog.bases.iter().filter(|base| check.read.contains(&Name::Base(**base))).count(),
        catalog.segments.len()
    ));
    Ok(())
}

/// The reading of one listing's objects.
struct Check<'a> {
    ctl: &'a Ctl,
    listed: &'a Listed<'a>,
    since_ms: u64,
    /// The objects that a replay has read.
    read: BTreeSet<Name>,
    failures: Vec<Failure>,
}

/// A read that has failed. It is no fault if one of its objects was pruned meanwhile.
struct Failure {
    text: String,
    objects: Vec<Name>,
}

impl Check<'_> {
    /// Compares each snapshot with the replay of the writes before it. Returns how many are equal.
    fn compare_snapshots(&mut self, faults: &mut BTreeSet<String>) -> usize {
        let (catalog, mut compared) = (&self.listed.catalog, 0);
        let since_ms = self.since_ms;
        for base in catalog.bases.iter().filter(|base| base.time_ms >= since_ms) {
            self.ctl.out.say(format_args!(">>> Checking the snapshot of {}", text(base.time_ms)));
            let stored = self.digest_of(&Path { base: *base, legs: Vec::new() });
            match stored.zip(catalog.path_before(base).and_then(|path| self.digest_of(&path))) {
                None => {}
                Some((stored, rebuilt)) if stored == rebuilt => compared += 1,
                _ => {
                    faults.insert(format!(
                        "The writes before {} lead to other data than it has. A script may have hidden writes from replicas, or a \
                         promoted replica differed. Prefer moments after {}.",
                        Name::Base(*base),
                        text(base.time_ms)
                    ));
                }
            }
        }
        compared
    }

    /// Replays each span up to its last moment. Returns which of the failures are those of these replays.
    fn replay_spans(&mut self) -> Range<usize> {
        let (listed, since_ms, earlier) = (self.listed, self.since_ms, self.failures.len());
        for span in listed.catalog.spans.iter().filter(|span| span.last.to_ms >= since_ms) {
            self.ctl.out.say(format_args!(">>> Replaying up to {}", text(span.last.to_ms)));
            if let Some(path) = listed.catalog.path_to(span.last.to) {
                self.digest_of(&path);
            }
            if span.from_ms >= since_ms
                && let Ok(Some(start_ms)) = listed.gap_before(span)
            {
                self.ctl.out.warn(format!(
                    "There is a gap from {} to {}.",
                    text(start_ms),
                    text(span.from_ms)
                ));
            }
        }
        earlier..self.failures.len()
    }

    /// Reads the objects of writes that no replay has read.
    fn read_the_rest(&mut self) -> Result {
        let segments = self.listed.catalog.segments.iter().copied();
        let rest = Vec::from_iter(segments.filter(|it| !self.read.contains(&Name::Segment(*it))));
        let progress = self.ctl.out.progress(rest.len() as u64, "objects");
        for (content, segment) in progress.wrap_iter(contents(self.listed.archive, &rest)).zip(&rest) {
            match content {
                Err(error @ redoubt_archive::Error::Store(_)) => return Err(error.into()),
                Err(error) => {
                    self.failures
                        .push(Failure { text: error.to_string(), objects: vec![Name::Segment(*segment)] });
                }
                Ok(_) => {}
            }
        }
        Ok(())
    }

    /// The digest of the data that `path` leads to; `None` after a failure.
    fn digest_of(&mut self, path: &Path) -> Option<digest::Sum> {
        let text = match replayed(self.ctl, self.listed.archive, path) {
            Ok((replay, None)) => {
                self.read.extend(path.names());
                return Some(digest::of_dataset(replay.engine.keyspace()));
            }
            Ok((_, Some(text))) => text,
            Err(error) => error.to_string(),
        };
        self.failures.push(Failure { text, objects: path.names().collect() });
        None
    }
}
