//! `restore`: adds the keys of a [backup](redoubt_admin::transfer::backup) to a cluster, each on the master that owns its slot today.
//!
//! All files are read to their end before the first key is sent, so a damaged backup changes nothing.

use super::args::Restore;
use super::check;
use super::survey::Survey;
use redoubt_admin::deployment::marks;
use redoubt_admin::link::nodes::ranges_text;
use redoubt_admin::transfer::fit::{Fit, TRIAL_KEY, demand_none};
use redoubt_admin::transfer::scripts;
use redoubt_admin::transfer::send::{Existing, Sender, send_libraries};
use redoubt_admin::transfer::source::Source;
use redoubt_admin::{Admin, Result, error};

pub(super) fn run(admin: &Admin, args: &Restore) -> Result {
    let out = &admin.out;
    let (mut source, mut strays) = Source::of_backup(admin, &args.directory)?;
    if args.merge_strays {
        source.append(std::mem::take(&mut strays));
    }
    let mut survey = Survey::take(admin, &args.entry)?;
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
    survey.until_up(admin)?;
    let deployment = survey.deployment()?;
    let (contents, packer) = source.examine(admin, &deployment)?;
    let (total, libraries) = (contents.keys() + contents.expired, &contents.libraries);
    let fit = Fit {
        contents: &[&contents],
        empties: false,
        checks_memory: false,
        trial_key: TRIAL_KEY,
        fewer_databases: "`redoubtctl restore --db` takes one",
    };
    demand_none(fit.obstacles(&deployment, |address| admin.connect(address))?)?;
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
    survey.masters().try_for_each(|node| send_libraries(&node.link, libraries.iter(), args.replace))?;
    survey.masters().try_for_each(|node| scripts::send(admin, &node.link, &contents.scripts))?;
    let options = [
        Some(marks::Restore::OF_CLUSTER),
        args.replace.then_some("--cluster-replace"),
        args.merge_strays.then_some("--cluster-merge-stray-keys"),
    ];
    let existing = if args.replace { Existing::Unlinked } else { Existing::Kept };
    let send = || Sender::new(admin, &deployment, &packer, existing)?.send_all(admin, &source);
    let kept = admin
        .marked(&deployment, &marks::Restore::new(&args.directory, options), send)
        .map_err(|error| error!("{error}\nThe restore is not complete: run it again."))?;
    out.record("kept", kept);
    if kept > 0 {
        out.say(format_args!(
            "*** {kept} keys existed and keep their values. --cluster-replace overwrites them."
        ));
    }
    out.say(format_args!("[OK] Restored {} keys.", total.saturating_sub(kept)));
    Ok(())
}
