//! `archive`: the verbs that fill an archive and look into it. All but `run` work without any node.

mod list;
mod log;
mod missing;
mod undo;
mod verify;
mod writes;

use std::path::{Path, PathBuf};

use redoubt_admin::options::Target;
use redoubt_admin::transfer::backup::assemble;
use redoubt_admin::transfer::now_ms;
use redoubt_admin::{Error, Result};
use redoubt_archive::Archive;
use redoubt_archive::cut::Listed;
use redoubt_wire::slot_set::SlotSet;

use super::archiver;
use crate::ctl::Ctl;
use crate::moment;
use crate::transfer::archive::rebuild::write_part;
use crate::transfer::archive::{Location, Moment};
use crate::transfer::series::{EXTRACT, Series};
use crate::transfer::slots;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    location: Location,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Show the times that can be restored, and the gaps between them
    List(Period),
    /// Find writes by command, key and time, and show their positions for `restore --before`
    Log(log::Arguments),
    /// Write the data of one moment as an ordinary backup
    #[command(group = clap::ArgGroup::new("what").required(true))]
    Extract {
        /// The backup gets a folder in this one; made if it is missing
        folder: PathBuf,
        #[command(flatten)]
        moment: Moment,
        /// Only the keys of these slots, such as 0-5460,7000. The source may lack all others
        #[arg(long, value_name = "SLOTS", value_parser = slots::parse)]
        slots: Option<Box<SlotSet>>,
    },
    /// Read all objects, replay from each snapshot to the next, and compare the data
    Verify(Period),
    /// Delete what is older than `keep` now, as for a store that is full; the archiver does this after each snapshot
    Prune,
    /// Begin an archive in an empty place; `deploy` does this for you
    Create,
    /// Send the masters' snapshots and writes to the archive until stopped, as the service redoubt-archive does
    Run(Target),
}

#[derive(Debug, clap::Args)]
struct Period {
    /// Only the part that the moments since this time need, such as 2d or 14:30 [default: the whole archive]
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    since: Option<u64>,
}

impl Period {
    fn since_ms(&self) -> u64 {
        self.since.unwrap_or(0)
    }

    /// Lists the period. The result also has scraps of earlier times, which say nothing about gaps.
    fn list<'a>(&self, archive: &'a Archive) -> Result<Listed<'a>> {
        let Some(since_ms) = self.since else { return Ok(archive.list()?) };
        let listed = archive.list_since(since_ms)?;
        if listed.catalog.spans.iter().all(|span| span.last.to_ms < since_ms) {
            let time = moment::text(since_ms);
            return Err(Error::no(format!(
                "{archive} can restore no moment since {time}. Name an earlier --since, or none."
            )));
        }
        Ok(listed)
    }
}

pub fn run(ctl: &mut Ctl, Arguments { verb, location }: &Arguments) -> Result {
    // The service of the first group names it by its file alone.
    let is_of_service = matches!(verb, Verb::Create | Verb::Run(_)) && ctl.lacks_group();
    if let Some(first) =
        ctl.groups.first().filter(|it| is_of_service && ctl.options.config.as_ref() == Some(&it.file))
    {
        ctl.choose(&first.clone());
    }
    if let Some(name) = &ctl.options.master_name {
        location.demand_archive_of(ctl, name)?;
    }
    let settings = location.settings(ctl)?;
    let archive = match verb {
        Verb::Create | Verb::Run(_) => settings.archive()?,
        _ => settings.patient_archive()?,
    };
    ctl.out.record("archive", archive.to_string());
    match verb {
        Verb::List(period) => list::run(ctl, &period.list(&archive)?, period.since_ms(), location),
        Verb::Log(args) => log::run(ctl, &archive, settings.interval_ms, args, location),
        Verb::Extract { folder, moment, slots } => {
            let wanted = slots.as_deref().cloned().unwrap_or_else(SlotSet::full);
            extract(ctl, &mut moment.list(&archive, wanted)?, moment, folder)
        }
        Verb::Verify(period) => verify::run(ctl, &archive, period),
        Verb::Prune => prune(ctl, &archive.list()?, settings.keep_ms),
        Verb::Create => create(ctl, &archive),
        Verb::Run(target) => archiver::run(ctl, target, settings, archive),
    }
}

fn create(ctl: &Ctl, archive: &Archive) -> Result {
    if !ctl.stops_here() {
        let state = if archive.create()? { "is created" } else { "exists, and is this deployment's" };
        ctl.out.say(format_args!("[OK] The archive {archive} {state}."));
    }
    Ok(())
}

fn prune(ctl: &Ctl, listed: &Listed<'_>, keep_ms: u64) -> Result {
    let end_ms = listed.catalog.final_spans().last().map_or(0, |span| span.last.to_ms);
    let (archive, surplus) = (listed.archive, listed.surplus(None, end_ms.min(now_ms() as u64), keep_ms)?);
    if surplus.is_empty() {
        ctl.out.say("[OK] The archive needs all its objects. To free room, lower `keep` in archive.conf.");
    } else if ctl
        .agree_to(&[format!("DELETE {} objects of {archive} that are older than `keep`.", surplus.len())])?
    {
        let bar = ctl.out.progress(surplus.len() as u64, "objects");
        bar.wrap_iter(surplus.iter()).try_for_each(|name| archive.delete(*name))?;
        drop(bar);
        ctl.out.say(format_args!("[OK] Deleted {} objects.", surplus.len()));
    }
    Ok(())
}

fn extract(ctl: &Ctl, listed: &mut Listed<'_>, moment: &Moment, folder: &Path) -> Result {
    let cut = moment.cut(listed)?;
    let time = moment.name();
    ctl.out.say(format_args!(">>> Extracting the data {time} into {}", folder.display()));
    if ctl.stops_here() {
        return Ok(());
    }
    let (path, keys) = Series::lock(folder)?.add(EXTRACT, |directory, _| {
        let slots = cut.parts.iter().map(|part| &*part.slots);
        assemble(directory, cut.moment_ms / 1000, slots, |at, file| {
            write_part(ctl, listed, &cut.parts[at], moment.shift_expiry, file)
        })
    })?;
    ctl.out.record("backup", &path);
    ctl.out.record("keys", keys);
    ctl.out.say(format_args!(
        "[OK] {} has the {keys} keys as they were {time}. It is not encrypted.",
        path.display()
    ));
    Ok(())
}
