//! `record`: watches a deployment's requests for a while, says whether a cluster can serve them, and writes a file that
//! `redoubt-lab compare` replays.
//!
//! `watch.rs` reads the requests, and `shapes.rs` measures keys. The rules and the file are those of `redoubt_workload`.

mod shapes;
pub mod watch;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use indicatif::HumanCount;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use redoubt_admin::options::no_url;
use redoubt_admin::terminal::{joined, shell_word};
use redoubt_admin::{Result, error, interrupt};
use redoubt_workload::fitness::{self, Gravity, in_words};
use redoubt_workload::observer::Observed;
use redoubt_workload::recording::Recording;
use tempfile::NamedTempFile;
use watch::Watch;

use crate::ctl::Ctl;
use crate::table::size;
use crate::transfer::sides;

/// The number of commands that the summary names.
const TOP_COMMANDS: usize = 6;

#[derive(Debug, Args)]
#[command(allow_missing_positional = true)]
pub struct Arguments {
    /// A master, a Sentinel or a node of a cluster: HOST:PORT, a redis:// URL, or @FILE for a redoubtctl.conf [default: the
    /// deployment of --config]
    #[arg(value_name = "ADDRESS")]
    address: Option<String>,
    /// The new file for the recording, which has no key's name and no value
    #[arg(value_parser = no_url::<PathBuf>)]
    file: PathBuf,
    /// How long to watch. Ctrl-C ends it sooner, and keeps the recording
    #[arg(long = "for", value_name = "TIME", default_value = "1m", value_parser = watch::time)]
    time: Duration,
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    // This comes first, since a side starts a thread, and any thread could take the signal.
    let _unsuspended = Unsuspended::begin();
    let side = sides::only(ctl, args.address.as_deref())?;
    if let Some(db @ 1..) = side.database {
        return Err(error!("ADDRESS names database {db}, and a recording has all of them. Leave /{db} out."));
    }
    let watch = Watch::prepare(&side)?;
    watch.demand_masters()?;
    let _careful = interrupt::Careful::begin();
    let draft = draft_for(&args.file)?;
    ctl.out.say(watch.announcement(args.time));
    if ctl.stops_here() {
        return Ok(());
    }
    let Observed { mut recording, keys, examples } =
        watch.run(ctl, args.time, Box::new(|_, _| true))?.of_this_time();
    if recording.requests == 0 {
        return Err(error!(
            "{} got no request of an application in {:.1} s, so nothing was written. Record while the application runs, \
             or for longer with --for.",
            side.name, recording.seconds
        ));
    }
    ctl.out.say(">>> Measuring the size of some keys");
    (recording.keys, recording.data) = shapes::measure(ctl, &side, &keys)?;
    let bytes = save(&recording, draft, &args.file)?;
    summarize(ctl, &recording);

    let findings = fitness::findings(&recording, &examples);
    findings.iter().for_each(|finding| ctl.out.warn(&finding.text));
    let fits = findings.iter().all(|finding| finding.gravity == Gravity::Hot);
    ctl.out.say(format_args!("{} {}", if fits { "[OK]" } else { "***" }, fitness::answer(&findings)));
    ctl.out.record("fits_cluster", fits);
    ctl.out.record("findings", findings);
    let file = shell_word(&args.file.to_string_lossy());
    ctl.out.say(format_args!(
        "Wrote {file} ({}), without names of keys and without values. To compare the modes with it:\n  \
         redoubt-lab compare --workload {file}",
        size(bytes)
    ));
    Ok(())
}

/// Holds back Ctrl-Z in this thread and in those that it starts, until this is dropped. A server would queue its lines
/// for a suspended watch without a limit.
struct Unsuspended(Option<SigSet>);

impl Unsuspended {
    fn begin() -> Unsuspended {
        Unsuspended(SigSet::from(Signal::SIGTSTP).thread_swap_mask(SigmaskHow::SIG_BLOCK).ok())
    }
}

impl Drop for Unsuspended {
    fn drop(&mut self) {
        if let Some(before) = self.0 {
            _ = before.thread_set_mask();
        }
    }
}

/// A temporary file beside `file`. It is made first, so that a wrong path does not cost a whole recording.
fn draft_for(file: &Path) -> Result<NamedTempFile> {
    if file.symlink_metadata().is_ok() {
        return Err(error!("{} exists already. Name a new file.", file.display()));
    }
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    NamedTempFile::new_in(folder).map_err(|why| {
        error!("Cannot write into {}: {}. Name a file in another folder.", folder.display(), why.kind())
    })
}

/// Writes the file, and returns its size.
fn save(recording: &Recording, mut draft: NamedTempFile, file: &Path) -> Result<u64> {
    let text = serde_json::to_string(recording).map_err(|why| why.to_string())? + "\n";
    let written = draft.write_all(text.as_bytes()).and_then(|()| Ok(draft.persist_noclobber(file)?));
    written.map_err(|why| error!("Cannot write {}: {why}.", file.display()))?;
    Ok(text.len() as u64)
}

fn summarize(ctl: &Ctl, recording: &Recording) {
    let Recording { requests, per_second, watched_percent, transactions, scripts, data, .. } = recording;
    let share = |part: u64, whole: u64| {
        if part == 0 { "0%".into() } else { in_words(100.0 * part as f64 / whole as f64) }
    };
    ctl.out.say(format_args!(
        "{} served {} requests a second, on {} keys in {}. {} requests were watched, which is {} of all.",
        recording.source,
        if *per_second < 10.0 {
            format!("{per_second:.1}")
        } else {
            HumanCount(*per_second as u64).to_string()
        },
        HumanCount(data.keys),
        size(data.memory_bytes),
        HumanCount(*requests),
        in_words(*watched_percent)
    ));
    let mut commands = Vec::from_iter(&recording.commands);
    commands.sort_by_key(|(_, calls)| std::cmp::Reverse(**calls));
    let all = recording.commands.values().sum();
    let top =
        commands.iter().take(TOP_COMMANDS).map(|(name, calls)| format!("{name} {}", share(**calls, all)));
    ctl.out.say(format_args!(
        "{} of them are transactions, and {} run scripts. The most frequent commands: {}.",
        share(*transactions, *requests),
        share(*scripts, *requests),
        joined(top, ", ")
    ));
    ctl.out.record("requests", requests);
    ctl.out.record("per_second", per_second);
    ctl.out.record("watched_percent", watched_percent);
}
