//! `archive log`: finds writes in the archive.
//!
//! The stream has effects, not the clients' own words: a script appears as its writes, and an expiry as DEL.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use redoubt_admin::terminal::joined;
use redoubt_admin::{Error, Result, error};
use redoubt_archive::content::{is_any, is_change};
use redoubt_archive::cut::Listed;
use redoubt_engine::commands::COMMANDS;
use redoubt_wire::glob::glob_match;
use redoubt_wire::quoting::quote;
use serde_json::json;

use super::list::EMPTY;
use crate::ctl::Ctl;
use crate::moment::{self, text};
use crate::table::table;
use crate::transfer::archive::Location;
use crate::transfer::archive::rebuild::contents;

const HOUR_MS: u64 = 3_600_000;
const SHOWN_WORDS: usize = 6;
const SHOWN_BYTES: usize = 60;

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

pub fn run(ctl: &Ctl, listed: &Listed<'_>, args: &Arguments, location: &Location) -> Result {
    let mut segments = listed.catalog.segments.clone();
    let end_ms = segments.iter().map(|segment| segment.to_ms).max().ok_or_else(|| Error::no(EMPTY))?;
    let until_ms = args.until.unwrap_or(end_ms).min(end_ms);
    let since_ms = args.since.unwrap_or(until_ms.saturating_sub(HOUR_MS));
    segments.retain(|it| it.from_ms <= until_ms && since_ms <= it.to_ms.max(it.from_ms));
    segments.sort_by_key(|segment| std::cmp::Reverse(segment.to_ms.max(segment.from_ms)));
    ctl.out.say(format_args!(">>> Searching from {} to {}", text(since_ms), text(until_ms)));
    let (bar, limit) = (ctl.out.progress(segments.len() as u64, "objects"), args.limit as usize);
    // Segments may overlap, and the map takes each command once.
    let (mut found, mut left_out_ms) = (BTreeMap::new(), None);
    for (segment, content) in segments.iter().zip(contents(listed.archive, &segments)) {
        if Some(segment.to_ms.max(segment.from_ms)) < left_out_ms {
            break;
        }
        content?.visit(|step| {
            if (since_ms..=until_ms).contains(&step.time_ms) && args.chooses(step.args) {
                found.insert((step.time_ms, step.unit, step.end), (step.context.db, shortened(step.args)));
                if found.len() > limit {
                    left_out_ms = left_out_ms.max(found.pop_first().map(|((time_ms, ..), _)| time_ms));
                }
            }
        })?;
        bar.inc(1);
    }
    drop(bar);
    let (mut rows, mut records) = (Vec::new(), Vec::new());
    for ((time_ms, position, _), (db, command)) in found {
        records.push(
            json!({"time_ms": time_ms, "position": position.to_string(), "db": db, "command": command}),
        );
        rows.push(vec![text(time_ms), position.to_string(), db.to_string(), command]);
    }
    ctl.out.record("commands", records);
    let Some(last) = rows.last().map(|row| row[1].clone()) else {
        return Err(Error::no(
            "No such write was found. A write takes some seconds to arrive, and --since looks further back.",
        ));
    };
    if left_out_ms.is_some() {
        ctl.out.say(format_args!("*** These are only the last {limit}: see --limit and --until."));
    }
    ctl.out.say(table(&["TIME", "POSITION", "DB", "COMMAND"], rows));
    ctl.out.say(format_args!(
        "\nTo go back to just before the last:\n    redoubtctl restore{} --before {last}",
        location.words(ctl)
    ));
    Ok(())
}

impl Arguments {
    fn chooses(&self, args: &[&[u8]]) -> bool {
        let is_named = self.commands.is_empty() || self.commands.iter().any(|name| is_any(args, &[name]));
        if !is_named || !is_change(args) {
            return false;
        }
        if self.patterns.is_empty() || is_any(args, &["flushall", "flushdb", "swapdb"]) {
            return true;
        }
        let command =
            COMMANDS.resolve_of_master(args).ok().filter(|command| command.spec.accepts(args.len()));
        let keys = command.and_then(|command| command.spec.keys_of(args)).unwrap_or_default();
        keys.iter()
            .any(|key| self.patterns.iter().any(|it| glob_match(it.as_bytes(), args[key.position], false)))
    }
}

fn command(word: &str) -> Result<String> {
    COMMANDS
        .find(word.as_bytes())
        .map(|_| word.into())
        .ok_or_else(|| error!("there is no such command. A key goes after --match"))
}

fn shortened(args: &[&[u8]]) -> String {
    let word = |word: &&[u8]| match word.split_at_checked(SHOWN_BYTES) {
        Some((start, [_, ..])) => format!("{}…", quote(start)),
        _ => quote(word),
    };
    joined(args.iter().take(SHOWN_WORDS).map(word).chain((args.len() > SHOWN_WORDS).then(|| "…".into())), " ")
}
