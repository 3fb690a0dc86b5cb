//! `archive verify`: reads every object, and checks that the writes between two snapshots lead from one to the other.

use std::collections::BTreeSet;

use redoubt_admin::{Error, Result};
use redoubt_archive::catalog::{Catalog, Path};
use redoubt_archive::cut::Listed;
use redoubt_archive::name::Name;
use redoubt_engine::commands::digest;

use super::list::EMPTY;
use super::missing::missing_objects;
use crate::ctl::Ctl;
use crate::moment::text;
use crate::transfer::archive::rebuild::{contents, replayed};

pub fn run(ctl: &Ctl, listed: &Listed<'_>) -> Result {
    let Listed { archive, catalog } = listed;
    if catalog.spans.is_empty() {
        return Err(Error::no(EMPTY));
    }
    let (mut faults, mut read, mut compared) = (BTreeSet::new(), BTreeSet::new(), 0);
    // Each failure, with the objects that were being read.
    let mut failures: Vec<(String, Vec<Name>)> = Vec::new();
    let mut digest_of = |path: &Path| {
        let failure = match replayed(ctl, archive, path) {
            Ok((replay, None)) => {
                read.extend(path.names());
                return Some(digest::of_dataset(replay.engine.keyspace()));
            }
            Ok((_, Some(text))) => text,
            Err(error) => error.to_string(),
        };
        failures.push((failure, path.names().collect()));
        None
    };
    for base in &catalog.bases {
        ctl.out.say(format_args!(">>> Checking the snapshot of {}", text(base.time_ms)));
        let stored = digest_of(&Path { base: *base, legs: Vec::new() });
        match stored.zip(catalog.path_before(base).and_then(|path| digest_of(&path))) {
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
    let mut unfinished = Vec::new();
    for span in &catalog.spans {
        ctl.out.say(format_args!(">>> Replaying up to {}", text(span.last.to_ms)));
        if let Some(path) = catalog.path_to(span.last.to)
            && digest_of(&path).is_none()
        {
            unfinished.extend(path.names());
        }
        if let Ok(Some(start_ms)) = listed.gap_before(span) {
            ctl.out.warn(format!("There is a gap from {} to {}.", text(start_ms), text(span.from_ms)));
        }
    }
    let rest =
        Vec::from_iter(catalog.segments.iter().copied().filter(|it| !read.contains(&Name::Segment(*it))));
    let progress = ctl.out.progress(rest.len() as u64, "objects");
    for (content, segment) in progress.wrap_iter(contents(archive, &rest)).zip(&rest) {
        match content {
            Err(error @ redoubt_archive::Error::Store(_)) => return Err(error.into()),
            Err(error) => failures.push((error.to_string(), vec![Name::Segment(*segment)])),
            Ok(_) => {}
        }
    }
    drop(progress);
    // An archiver may have pruned meanwhile. So the verdict is about the objects that are still there.
    let present = BTreeSet::from_iter(archive.list()?.catalog.names());
    let catalog = Catalog::of(|take| {
        catalog.names().filter(|name| present.contains(name)).for_each(take);
        Result::Ok(())
    })?;
    if catalog.spans.is_empty() || !unfinished.iter().all(|name| present.contains(name)) {
        return Err(Error::no(
            "Objects of the archive were deleted before their replay. Run `archive verify` again.",
        ));
    }
    failures.retain(|(_, names)| names.iter().all(|name| present.contains(name)));
    faults.extend(failures.into_iter().map(|(text, _)| text));
    for missing in missing_objects(&catalog) {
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
        "[OK] Read {} snapshots and {} objects of writes. {compared} snapshots follow another, and equal its replay.",
        catalog.bases.len(),
        catalog.segments.len()
    ));
    Ok(())
}
