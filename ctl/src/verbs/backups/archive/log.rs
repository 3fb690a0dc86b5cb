//! `archive log`: finds writes in the archive.
//!
//! The stream has effects, not the clients' own words: a script appears as its writes, and an expiry as DEL.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use redoubt_admin::transfer::now_ms;
use redoubt_admin::{Error, Result, error};
use redoubt_archive::Archive;
use redoubt_archive::content::{Step, is_any, is_change};
use redoubt_archive::cut::Listed;
use redoubt_archive::name::Segment;
use redoubt_engine::commands::COMMANDS;
use redoubt_wire::glob::glob_match;
use serde_json::json;

use super::list::EMPTY;
use super::undo;
use super::writes::{Found, Kind, Write};
use crate::ctl::Ctl;
use crate::moment::{self, text};
use crate::table::table;
use crate::transfer::archive::rebuild::contents;
use crate::transfer::archive::{Location, touched};
use crate::transfer::slots;

const HOUR_MS: u64 = 3_600_000;
/// The time beyond the `interval` that a write takes to arrive: two stamps, and an upload.
const ARRIVAL_MS: u64 = 3000;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Only these commands, such as FLUSHALL or DEL, as replicas get them [default: all writes]
    #[arg(value_name = "COMMAND", value_parser = command)]
    commands: Vec<String>,
    /// Only writes with a key that matches this pattern, as in SCAN, and those that affect all keys; may be repeated
    #[arg(long = "match", value_name = "PATTERN")]
    patterns: Vec<OsString>,
    /// Only from this time on, such as 2d or 14:30 [default: an hour before --until]
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    since: Option<u64>,
    /// Only up to this time [default: the archive's end]
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    until: Option<u64>,
    /// Show only the last N
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    limit: u32,
}

pub fn run(ctl: &Ctl, archive: &Archive, interval_ms: u64, args: &Arguments, location: &Location) -> Result {
    // Right after a mistake, the last command that the archive has may be an older one.
    let wanted_ms = args.until.unwrap_or(u64::MAX).min(now_ms() as u64);
    if let wait_ms @ 1.. = (wanted_ms + interval_ms + ARRIVAL_MS).saturating_sub(now_ms() as u64) {
        ctl.out.say(format_args!(">>> Waiting {} s for the latest writes to arrive", wait_ms.div_ceil(1000)));
        std::thread::sleep(Duration::from_millis(wait_ms));
    }
    let (listed, since_ms) = list(archive, args.since, wanted_ms)?;
    let mut segments = listed.catalog.segments.clone();
    let catalog = &listed.catalog;
    let end_ms = catalog.end_ms().ok_or_else(|| Error::no(EMPTY))?;
    // A master's clock may be ahead, or have been. So the search has no end of its own.
    let until_ms = args.until.unwrap_or(u64::MAX);
    segments.retain(|it| it.from_ms.min(it.to_ms) <= until_ms && since_ms <= it.to_ms.max(it.from_ms));
    let latest_ms = |it: &Segment| catalog.order_of(it.to, it.to_ms.max(it.from_ms)).0;
    segments.sort_by_cached_key(|segment| std::cmp::Reverse(latest_ms(segment)));
    ctl.out.say(format_args!(">>> Searching from {} to {}", text(since_ms), text(until_ms.min(end_ms))));
    for leap in segments.iter().filter(|it| it.is_leap() && it.from_ms.abs_diff(it.to_ms) > ARRIVAL_MS) {
        ctl.out.say(format_args!(
            "*** A shard's time leaps from {} to {}. Writes have the time that their master's clock showed.",
            text(leap.from_ms),
            text(leap.to_ms)
        ));
    }
    let (bar, limit) = (ctl.out.progress(segments.len() as u64, "objects"), args.limit as usize);
    let mut found = Found::new(limit);
    for (segment, content) in segments.iter().zip(contents(archive, &segments)) {
        if Some(latest_ms(segment)) < found.left_out_ms {
            break;
        }
        let chooses = |step: &Step<'_>| (since_ms..=until_ms).contains(&step.time_ms) && args.matches(step);
        found.search(catalog, &content?, |step| args.names(step), chooses)?;
        bar.inc(1);
    }
    drop(bar);
    if end_ms < wanted_ms {
        ctl.out.say("*** The archive ends there. If there were later writes, see `redoubtctl status`.");
    }
    for part in listed.last_states(&catalog.final_spans())? {
        if part.time_ms + interval_ms + ARRIVAL_MS < end_ms.min(until_ms) {
            let (slots, time) = (slots::text(&part.slots), text(part.time_ms));
            ctl.out.warn(format!(
                "The slots {slots} can be restored only up to {time}. See `redoubtctl status`."
            ));
        }
    }
    if found.moving_ms.is_some() {
        ctl.out.say("*** Writes to slots that were moving between shards are left out.");
    }
    if found.left_out_ms.is_some() {
        ctl.out.say(format_args!("*** These are only the last {limit}: see --limit and --until."));
    }
    show(ctl, &found)?;
    if found.writes().any(|write| write.kind == Kind::Deletion && write.may_be_expiry) {
        ctl.out.say("*** The deletion of a single key may also be its expiry or eviction. Its own undo revives no expired key.");
    }
    undo::offer(ctl, &listed, &found, &args.patterns, location)
}

/// Lists the time of a search, and returns its start. By default that is an hour before the wanted time or the archive's end.
fn list(archive: &Archive, since: Option<u64>, wanted_ms: u64) -> Result<(Listed<'_>, u64)> {
    let listed_ms = since.unwrap_or(wanted_ms.saturating_sub(2 * HOUR_MS));
    let listed = archive.list_since(listed_ms)?;
    let end_ms = listed.catalog.end_ms().unwrap_or(0);
    let since_ms = since.unwrap_or(wanted_ms.min(end_ms).saturating_sub(HOUR_MS));
    Ok((if since_ms < listed_ms { archive.list_since(since_ms)? } else { listed }, since_ms))
}

fn show(ctl: &Ctl, found: &Found) -> Result {
    let (mut rows, mut records) = (Vec::new(), Vec::new());
    for Write { time_ms, position, db, command, .. } in found.writes() {
        records.push(
            json!({"time_ms": time_ms, "position": position.to_string(), "db": db, "command": command}),
        );
        rows.push(vec![text(*time_ms), position.to_string(), db.to_string(), command.clone()]);
    }
    ctl.out.record("commands", records);
    if rows.is_empty() {
        return Err(Error::no(
            "No such write was found. Look further back with --since, or for a key with --match. The archive has effects: \
             EXPIRE appears as PEXPIREAT or DEL, and a script as its writes.",
        ));
    }
    ctl.out.say(table(&["TIME", "POSITION", "DB", "COMMAND"], rows));
    Ok(())
}

impl Arguments {
    fn names(&self, step: &Step<'_>) -> bool {
        let is_named =
            self.commands.is_empty() || self.commands.iter().any(|name| is_any(step.args, &[name]));
        is_named && is_change(step.args)
    }

    fn matches(&self, step: &Step<'_>) -> bool {
        if self.patterns.is_empty() || is_any(step.args, &["flushall", "flushdb", "swapdb"]) {
            return true;
        }
        let matches = |key| self.patterns.iter().any(|it| glob_match(it.as_bytes(), key, false));
        touched::by_step(step).into_iter().any(|(_, key)| matches(key))
    }
}

fn command(word: &str) -> Result<String> {
    COMMANDS
        .find(word.as_bytes())
        .map(|_| word.into())
        .ok_or_else(|| error!("there is no such command. A key goes after --match"))
}
