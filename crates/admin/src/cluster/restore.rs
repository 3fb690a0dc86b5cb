//! `restore`: adds the keys of a [backup](crate::transfer::backup) to a cluster, each on the master that owns its slot today.
//!
//! All files are read to their end before the first key is sent, so a damaged backup changes nothing.

use std::collections::BTreeSet;

use redoubt_persist::rdb::Item;

use super::args::Restore;
use super::check;
use crate::deployment::marks;
use crate::link::nodes::ranges_text;
use crate::transfer::send::{PRODUCERS_LEFT_OUT, connect_owners, form_for, send_keys, send_libraries};
use crate::transfer::source::Source;
use crate::{Admin, Result};

pub(super) fn run(admin: &Admin, args: &Restore) -> Result {
    let out = &admin.out;
    let (mut source, mut strays) = Source::of_backup(admin, &args.directory)?;
    if args.merge_strays {
        source.parts.append(&mut strays.parts);
    }
    let mut survey = admin.survey(&args.entry)?;
    check::demand_health(admin, &mut survey, "before restoring")?;
    out.say(format_args!(">>> Reading the backup in {}", args.directory.display()));
    let missing = source.missing_slots();
    if !missing.is_empty() {
        out.say(format_args!("[WARNING] The backup lacks the slots {}.", ranges_text(&missing)));
    }
    let left_out = strays.count_keys(admin)?;
    if left_out > 0 {
        out.say(format_args!(
            "[WARNING] {left_out} keys are left out: a master was importing their slots, but the owner was not moving them. They may \
             be from an old snapshot. --cluster-merge-stray-keys restores them too."
        ));
    }
    out.record("left_out", left_out);
    let (mut total, mut highest_db, mut libraries) = (0u64, 0, BTreeSet::new());
    let mut holds_producers = false;
    source.read(admin, |item| {
        match item {
            Item::Key(key) => {
                (total, highest_db) = (total + 1, highest_db.max(key.db));
                holds_producers |= key.has_producers();
            }
            Item::Function(code) => drop(libraries.insert(code)),
            _ => {}
        }
        Ok(())
    })?;
    source.warn_of_marks(admin);
    survey.nodes.iter().try_for_each(|node| node.demand_database(highest_db, args.directory.display()))?;
    let deployment = survey.deployment()?;
    let takes_producers =
        (0..deployment.shards.len()).all(|shard| form_for(&deployment, shard).takes_producers);
    if holds_producers && !takes_producers {
        out.say(format_args!("[WARNING] {PRODUCERS_LEFT_OUT}"));
    }
    out.say(format_args!("*** Restoring {total} keys and {} function libraries", libraries.len()));
    out.record("keys", total);
    if admin.stops_here() {
        return Ok(());
    }
    let present = survey.masters().map(|node| node.link.count_keys()).sum::<Result<u64>>()?;
    if present > 0 {
        let fate = if args.replace { "are overwritten" } else { "keep their values" };
        out.say(format_args!("*** The cluster holds {present} keys. Those that the backup has too {fate}."));
        out.confirm("Restore into this cluster? (type 'yes' to accept): ")?;
    }
    admin.until_up(&survey)?;
    survey.masters().try_for_each(|node| send_libraries(&node.link, libraries.iter(), args.replace))?;
    let options = [
        Some(marks::Restore::OF_CLUSTER),
        args.replace.then_some("--cluster-replace"),
        args.merge_strays.then_some("--cluster-merge-stray-keys"),
    ];
    let send = || send_keys(admin, &source, &deployment, &connect_owners(admin, &deployment)?, args.replace);
    let kept = admin.marked(&deployment, &marks::Restore::new(&args.directory, options), send)?;
    out.record("kept", kept);
    if kept > 0 {
        out.say(format_args!(
            "*** {kept} keys existed and keep their values. --cluster-replace overwrites them."
        ));
    }
    out.say(format_args!("[OK] Restored {} keys.", total.saturating_sub(kept)));
    Ok(())
}
