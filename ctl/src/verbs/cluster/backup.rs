//! `backup`: a [backup](redoubt_admin::transfer::backup) of a cluster, straight into the directory that the user names.

use std::time::Duration;

use super::args::Backup;
use super::check::{self, Demand};
use super::survey::Survey;
use redoubt_admin::transfer::backup::room::Room;
use redoubt_admin::transfer::backup::take::{Order, take};
use redoubt_admin::transfer::backup::{Entry, TABLE, files_of, share_a_node, table_in};
use redoubt_admin::{Admin, Result, error};

pub(super) fn run(admin: &Admin, args: &Backup) -> Result {
    let (out, directory) = (&admin.out, &args.directory);
    let mut survey = Survey::take(admin, &args.entry)?;
    let healthy = check::first_unmet(admin, &mut survey, Demand::Slots, false)?.is_none();
    if let Some(node) = survey.absent_with_keys().next() {
        return Err(error!("The backup would lack the keys of {node}. Start that master, or fail it over."));
    }
    let deployment = survey.deployment()?;
    admin.demand_finished(&deployment)?;
    let table = table_of(&survey);
    if table_in(directory).is_ok_and(|earlier| !share_a_node(&earlier, &table)) {
        return Err(error!(
            "{} holds the backup of another cluster. Name another directory.",
            directory.display()
        ));
    }
    out.record("files", files_of(&table, directory));
    if admin.stops_here() {
        return Ok(());
    }
    let (room, pause) = (&Room::beside(&deployment, directory), Duration::from_millis(args.pause_ms.into()));
    let order = Order { table: &table, directory, room, pause, name: None };
    take(admin, order, || survey.refresh().map(|()| table_of(&survey)))?;
    admin.note_backup(&deployment, None);
    out.say(format_args!("Saving cluster configuration to: {}", directory.join(TABLE).display()));
    if !healthy {
        out.say("*** Cluster seems to have some problems, please be aware of it if you're going to restore this backup.");
    }
    out.say(format_args!("[OK] Backup created into: {}", directory.display()));
    Ok(())
}

fn table_of(survey: &Survey) -> Vec<Entry> {
    survey.nodes.iter().map(|node| Entry::of(&node.me, &node.link.address)).collect()
}
