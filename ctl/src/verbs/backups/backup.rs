//! `backup`: adds a backup of the deployment to a folder of backups, and deletes the oldest ones if told to.
//!
//! It refuses if the backup could lack keys: a master is down, refuses to serve or has lost data that a replica still has,
//! there is a second master, slots have no clear owner, or a restore is unfinished.

use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_admin::Result;
use redoubt_admin::deployment::replica::Flaw;
use redoubt_admin::deployment::{Absence, Deployment, Node};
use redoubt_admin::options::{Target, no_url};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::transfer::backup::room::Room;
use redoubt_admin::transfer::backup::take::{Order, take};
use redoubt_admin::transfer::backup::{Entry, Summary};

use crate::ctl::Ctl;
use crate::folder::cache;
use crate::table::size;
use crate::transfer::series::{self, Series};

/// The default of `--cluster-pause`.
pub const PAUSE_MS: u32 = 5000;

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// Each backup gets a folder in this one, named by its time; made if it is missing
    #[arg(value_parser = no_url::<PathBuf>)]
    folder: PathBuf,
    /// When the new backup is complete, delete all but the N newest that this command has made of the deployment in FOLDER.
    /// Fewer stay if the disk is short of room
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Have `status` object once the last backup is older than this, such as 26h, or `none` [default: as last time]
    #[arg(long = "max-age", value_name = "TIME", value_parser = max_age)]
    max_age_secs: Option<u32>,
    /// The longest time for which a cluster's writes wait, so that all shards are of one moment; 0 for no wait
    #[arg(long = "cluster-pause", value_name = "MS", default_value_t = PAUSE_MS)]
    pause_ms: u32,
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    let (deployment, folder) =
        (ctl.survey()?, &ctl.group.iter().fold(args.folder.clone(), |it, name| it.join(name)));
    let is_cache = |master: &Node| cache::is_cache(|name| master.config.as_ref()?.get(name).cloned());
    if ctl.covers_all && deployment.masters().all(is_cache) {
        ctl.out.say("A cache gets a backup only if --group names it.");
        return Ok(());
    }
    demand_all_data(&deployment)?;
    ctl.demand_finished(&deployment)?;
    let table = Entry::all_of(&deployment);
    let masters = joined(table.iter().filter(|entry| entry.is_master()).map(Entry::address), ", ");
    ctl.out.say(format_args!(">>> Backing up {} into {}", printable(&masters), folder.display()));
    ctl.out.record("dry_run", ctl.dry_run);
    if ctl.dry_run {
        let has_keys = deployment.masters().any(|master| master.keys() > 0);
        let surplus = args.keep.map(|keep| series::surplus(series::list(folder), &table, keep, has_keys));
        for old in surplus.iter().flatten() {
            ctl.out.say(format_args!(">>> Then deleting {}", old.path.display()));
        }
        ctl.stops_here();
        return Ok(());
    }
    let series = Series::lock(folder)?;
    let mut deleted = Vec::new();
    if args.keep.is_some() {
        deleted = make_room(ctl, &deployment, &series, folder)?;
    }
    let (path, summary) = add(ctl, &deployment, &series, "", args.pause_ms)?;
    ctl.note_backup(&deployment, args.max_age_secs);
    ctl.out.record("backup", &path);
    ctl.out.record("keys", summary.keys);
    let Some(keep) = args.keep else { return Ok(()) };
    let mut earlier = series::list(folder);
    earlier.retain(|backup| backup.path != path);
    for old in series::surplus(earlier, &table, keep, summary.keys != Some(0)) {
        ctl.out.say(format_args!(">>> Deleting {}", old.path.display()));
        series.delete(&old)?;
        deleted.push(old.path);
    }
    ctl.out.record("deleted", deleted);
    Ok(())
}

/// Deletes the oldest backups while one more like the newest would not leave the nodes their room. The newest stays, and
/// so does the newest with keys. All stay if that would not be enough. Returns the deleted ones.
fn make_room(ctl: &Ctl, deployment: &Deployment, series: &Series, folder: &Path) -> Result<Vec<PathBuf>> {
    let (room, earlier) = (Room::beside(deployment, folder), series::list(folder));
    // A tenth more allows for growth.
    let expected_bytes = earlier.first().map_or(0, |newest| newest.bytes() + newest.bytes() / 10);
    let mut deleted = Vec::new();
    let surplus = series::surplus(earlier, &Entry::all_of(deployment), 2, false);
    if room.lacks(expected_bytes) > surplus.iter().map(|old| old.bytes()).sum() {
        return Ok(deleted);
    }
    for old in surplus.into_iter().rev() {
        if room.lacks(expected_bytes) == 0 {
            break;
        }
        ctl.out.warn(format!("The disk is too small for --keep, so {} goes early.", old.path.display()));
        series.delete(&old)?;
        deleted.push(old.path);
    }
    Ok(deleted)
}

/// Takes a backup into `series`. One whose name has a `prefix` is not counted among the regular ones.
pub fn add(
    ctl: &Ctl,
    deployment: &Deployment,
    series: &Series,
    prefix: &str,
    pause_ms: u32,
) -> Result<(PathBuf, Summary)> {
    let table = Entry::all_of(deployment);
    let pause = Duration::from_millis(if deployment.shards.len() > 1 { pause_ms.into() } else { 0 });
    let (path, summary) = series.add(prefix, |directory: &Path, name| {
        let room = &Room::beside(deployment, directory);
        let order = Order { table: &table, directory, room, pause, name: Some(name) };
        take(ctl, order, || ctl.survey().map(|now| Entry::all_of(&now)))
    })?;
    let (shown, bytes) = (path.display(), size(summary.bytes()));
    match summary.keys {
        Some(keys) => ctl.out.say(format_args!("[OK] The backup is written and checked: {shown} ({keys} keys, {bytes})")),
        None => ctl.out.warn(format!(
            "The backup is written, and its checksums hold, but not all of its values could be checked: {shown} ({bytes})"
        )),
    }
    Ok((path, summary))
}

/// Reads the value of `--max-age` as seconds, with 0 for no limit.
fn max_age(word: &str) -> Result<u32> {
    let secs = redoubt_admin::span::with_unit(word)
        .and_then(|ms| u32::try_from(ms / 1000).ok())
        .filter(|secs| *secs > 0);
    secs.or((word == "none").then_some(0)).ok_or_else(|| "write a number with s, m, h or d, or `none`".into())
}

/// Fails unless the masters that answer have all of the deployment's data.
fn demand_all_data(deployment: &Deployment) -> Result {
    let views = || deployment.nodes.iter().filter_map(|node| node.cluster.as_ref());
    for (at, shard) in deployment.shards.iter().enumerate() {
        let master = deployment.master_of(at);
        let is_importing = views().flat_map(|view| &view.me.migrating).any(|open| Some(open.1) == master.id);
        let holds_more = |node: &&_| deployment.flaw_of(node) == Some(Flaw::HoldsBack);
        let why = match (&master.member.absence, deployment.replicas_of(at).find(holds_more)) {
            _ if shard.slots.is_empty() && !is_importing => continue,
            (Some(Absence::Down(why) | Absence::Refused(why)), _) => why.clone(),
            (None, Some(replica)) => format!("It has lost data that {} still has.", replica.member).into(),
            (None, None) if !master.acts_as_master() => "It acts as a replica.".into(),
            (None, None) if master.member.info.master_rejoin_guard == "waiting" => {
                "It was restarted, and a replica may hold more.".into()
            }
            (None, None) => continue,
        };
        return Err(printable(&format!(
            "The backup would lack keys of the master {}. {why} See `redoubtctl status`.",
            master.member
        ))
        .into());
    }
    let doubts = ["slots-uncovered", "slots-disputed", "second-master"];
    match deployment.findings().into_iter().find(|finding| doubts.contains(&finding.name)) {
        Some(found) => {
            Err(printable(&format!("The backup could lack keys. {} {}", found.text, found.fix)).into())
        }
        None => Ok(()),
    }
}
