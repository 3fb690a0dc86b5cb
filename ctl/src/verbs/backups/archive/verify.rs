//! `archive verify`: reads every object, and checks that the writes between two snapshots lead from one to the other.

use std::collections::BTreeSet;

use redoubt_admin::{Error, Result};
use redoubt_archive::catalog::Path;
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
    let mut digest_of = |path: Path| {
        let (replay, failures) = replayed(ctl, archive, &path)?;
        if let Some(text) = failures {
            return Err(text.into());
        }
        read.extend(path.names());
        Result::Ok(digest::of_dataset(replay.engine.keyspace()))
    };
    for base in &catalog.bases {
        ctl.out.say(format_args!(">>> Checking the snapshot of {}", text(base.time_ms)));
        match (
            digest_of(Path { base: *base, legs: Vec::new() }),
            catalog.path_before(base).map(&mut digest_of),
        ) {
            (Err(error), _) | (_, Some(Err(error))) => _ = faults.insert(error.to_string()),
            (_, None) => {}
            (stored, Some(rebuilt)) if stored == rebuilt => compared += 1,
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
    for span in &catalog.spans {
        ctl.out.say(format_args!(">>> Replaying up to {}", text(span.last.to_ms)));
        faults.extend(
            catalog.path_to(span.last.to).and_then(|path| digest_of(path).err()).map(|it| it.to_string()),
        );
        if let Ok(Some(start_ms)) = listed.gap_before(span) {
            ctl.out.warn(format!("There is a gap from {} to {}.", text(start_ms), text(span.from_ms)));
        }
    }
    let rest =
        Vec::from_iter(catalog.segments.iter().copied().filter(|it| !read.contains(&Name::Segment(*it))));
    for content in ctl.out.progress(rest.len() as u64, "objects").wrap_iter(contents(archive, &rest)) {
        match content {
            Err(error @ redoubt_archive::Error::Store(_)) => return Err(error.into()),
            other => faults.extend(other.err().map(|error| error.to_string())),
        }
    }
    for missing in missing_objects(catalog) {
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
