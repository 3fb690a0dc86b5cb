//! `verify`: compares two deployments, or each master with its replicas, while they are written to.
//!
//! ```text
//! sweep: lists keys, passes equal short strings -> walk: finds the parts that differ -> settle: looks again -> report
//! ```
//!
//! Everything is read with the commands that applications use, so the programs and encodings of the sides do not matter.

mod feed;
mod functions;
mod moved;
mod part;
mod reader;
mod replies;
mod report;
mod settle;
mod source;
mod sweep;
mod walk;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use clap::value_parser;
use part::Retention;
use reader::Pair;
use redoubt_admin::deployment::side::Side;
use redoubt_admin::terminal::printable;
use redoubt_admin::{Result, error};
use redoubt_wire::slot_set::SlotSet;
use report::{Event, Report, Subject};
use source::{Facts, Source};
use sweep::Sweep;

use crate::ctl::Ctl;
use crate::transfer::filter::Filter;
use crate::transfer::sides;
use crate::verbs::migrating::moving::expiry::true_time;

/// The least slack where only the time that is left can be read, since two sides are read a moment apart.
const RELATIVE_SLACK_MS: u64 = 1000;

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = sides::HELP)]
pub struct Arguments {
    /// A deployment; without B, each of its masters is compared with its replicas
    #[arg(value_name = "A", env = "REDOUBTCTL_ADDRESS", hide_env_values = true)]
    first: Option<String>,
    /// The deployment that should have the same data
    #[arg(value_name = "B")]
    second: Option<String>,
    /// How long a difference has to last, which is the most that B may lag if its feed does not tell
    #[arg(long = "settle", value_name = "TIME", default_value = "3s", value_parser = redoubt_admin::span::timeout)]
    settle_ms: u64,
    /// Keys' expiry times count as equal if they are at most this far apart
    #[arg(long = "expiry-slack", value_name = "TIME", value_parser = redoubt_admin::span::timeout)]
    expiry_slack_ms: Option<u64>,
    /// Also compare how often pending entries were delivered, which replicas are not always told
    #[arg(long)]
    deliveries: bool,
    /// Also compare how many messages of idempotent producers each stream remembers
    #[arg(long)]
    producers: bool,
    /// Do not compare functions
    #[arg(long)]
    no_functions: bool,
    /// Exit with 3 also if a key never stands still, and so stays unchecked, or if a move has not ended
    #[arg(long)]
    strict: bool,
    /// The most keys a second, of both sides together
    #[arg(long, value_name = "KEYS", value_parser = value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// B's database for the one that --db names
    #[arg(long, value_name = "N", requires = "second")]
    into_db: Option<u32>,
    #[command(flatten)]
    filter: Filter,
}

/// What counts as equal, and the commands with which both sides can be read.
pub struct Rules {
    settle: Duration,
    rate: Option<u64>,
    expiry_slack_ms: u64,
    counts_deliveries: bool,
    counts_records: bool,
    /// The retentions that the directives of either side give a stream.
    usual_retentions: BTreeSet<Retention>,
    has_expiry_times: bool,
    has_usage: bool,
    has_dump: bool,
    has_field_expiry: [bool; 2],
    has_member_expiry: [bool; 2],
    /// An expiry time was met that a move has deferred.
    met_deferral: AtomicBool,
}

impl Rules {
    fn new(args: &Arguments, facts: &[Facts; 2]) -> Rules {
        let has_expiry_times = !facts.iter().any(|facts| facts.lacks_expiry_times);
        let least_slack_ms = if has_expiry_times { 0 } else { RELATIVE_SLACK_MS };
        Rules {
            settle: Duration::from_millis(args.settle_ms),
            rate: args.rate,
            expiry_slack_ms: args.expiry_slack_ms.unwrap_or(0).max(least_slack_ms),
            counts_deliveries: args.deliveries,
            counts_records: args.producers,
            usual_retentions: &facts[0].retentions | &facts[1].retentions,
            has_expiry_times,
            has_usage: !facts.iter().any(|facts| facts.lacks_usage),
            has_dump: !facts.iter().any(|facts| facts.lacks_dump),
            has_field_expiry: facts.each_ref().map(|facts| !facts.lacks_field_expiry),
            has_member_expiry: facts.each_ref().map(|facts| facts.has_member_expiry),
            met_deferral: AtomicBool::new(false),
        }
    }

    /// The time at which something expires once a move has ended.
    fn undeferred(&self, at_ms: i64) -> i64 {
        let Some(true_ms) = true_time(at_ms) else { return at_ms };
        self.met_deferral.store(true, Relaxed);
        true_ms
    }

    fn expiry_command(&self) -> &'static [u8] {
        if self.has_expiry_times { b"PEXPIRETIME" } else { b"PTTL" }
    }
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    let mut report = Report::default();
    let result = match (&args.first, &args.second) {
        (Some(first), Some(second)) => {
            let [a, b] = sides::both(ctl, first, second)?;
            let (filter, into_db) = args.filter.with_urls(args.into_db, [a.database, b.database])?;
            let mut sources = [Source::of_masters(&a)?, Source::of_masters(&b)?];
            sources[1].renumbered = filter.databases.first().copied().zip(into_db);
            let args = &Arguments { filter, ..args.clone() };
            compare(ctl, args, sources.each_ref(), &SlotSet::full(), &mut report)
        }
        (only, _) => {
            let side = sides::only(ctl, only.as_deref())?;
            let (filter, _) = args.filter.with_urls(None, [side.database, None])?;
            compare_replicas(ctl, &Arguments { filter, ..args.clone() }, &side, &mut report)
        }
    };
    if result.is_ok() && ctl.stops_here() {
        return Ok(());
    }
    report.conclude(ctl, result, args.strict)
}

fn demand_distinct(facts: &[Facts; 2], [a, b]: [&str; 2]) -> Result {
    match facts[0].servers.is_disjoint(&facts[1].servers) {
        true => Ok(()),
        false => Err(error!(
            "{a} and {b} lead to the same master, or did after a failover. To compare masters with their replicas, \
             name only one."
        )),
    }
}

fn compare_replicas(ctl: &Ctl, args: &Arguments, side: &Side, report: &mut Report) -> Result {
    let deployment = side.survey()?;
    let shards = deployment.shards.iter().enumerate().filter(|(_, shard)| !shard.slots.is_empty());
    if shards.clone().all(|(at, _)| deployment.replicas_of(at).next().is_none()) {
        return Err(error!("{} has no replicas to compare with. Name a second deployment.", side.name));
    }
    for (at, shard) in shards {
        let master = &deployment.master_of(at).member;
        if deployment.replicas_of(at).next().is_none() {
            let slots = Subject::Slots(master.to_string(), shard.slots.len());
            report.take(ctl, Event::Unreadable(slots, "their master has no replica".into()));
        }
        for replica in deployment.replicas_of(at).map(|node| &node.member) {
            if let Some(absence) = master.absence.as_ref().or(replica.absence.as_ref()) {
                let subject = Subject::Replica(replica.to_string());
                report.take(ctl, Event::Unreadable(subject, printable(absence.why())));
                continue;
            }
            let sources = [master, replica].map(|node| Source::of_node(side, deployment.mode, &node.address));
            compare(ctl, args, sources.each_ref(), &shard.slots, report)?;
        }
    }
    Ok(())
}

fn compare(
    ctl: &Ctl,
    args: &Arguments,
    sources: [&Source<'_>; 2],
    slots: &SlotSet,
    report: &mut Report,
) -> Result {
    let (facts, names) = ([sources[0].facts()?, sources[1].facts()?], sources.map(|it| it.name.as_str()));
    demand_distinct(&facts, names)?;
    let sizes = facts.each_ref().map(|facts| {
        let chosen = facts.keys.iter().filter(|(db, _)| args.filter.takes_database(**db));
        chosen.map(|(_, keys)| keys).sum::<u64>()
    });
    ctl.out.say(format_args!(
        ">>> Comparing {} ({} keys) with {} ({} keys)",
        names[0], sizes[0], names[1], sizes[1]
    ));
    let rules = &Rules::new(args, &facts);
    for warning in facts.iter().flat_map(|facts| &facts.warnings) {
        ctl.out.warn(warning);
    }
    if !rules.has_expiry_times {
        let slack = rules.expiry_slack_ms;
        ctl.out
            .warn(format!("A server refuses PEXPIRETIME, so expiry times are compared within {slack} ms."));
    }
    if ctl.dry_run {
        return Ok(());
    }
    report.follow(ctl, names, sizes[0] + sizes[1], |events| {
        let sweep =
            |facts: &[Facts; 2]| Sweep { sources, facts, rules, filter: &args.filter, events }.run(slots);
        // A failover may have made the sides one, and then they are equal whatever they held.
        let facts_now = || -> Result<[Facts; 2]> {
            let [a, b] =
                sources.map(|source| source.patiently(|| source.refresh().and_then(|()| source.facts())));
            let facts = [a?, b?];
            demand_distinct(&facts, names).map(|()| facts)
        };
        sweep(&facts)?;
        let mut later = facts_now()?;
        Facts::keep_unswept(&mut later, &facts);
        if later.iter().flat_map(|it| it.keys.keys()).any(|db| args.filter.takes_database(*db)) {
            sweep(&later)?;
        }
        if !args.no_functions {
            functions::compare(&mut Pair::new(sources, rules), events)?;
        }
        facts_now().map(drop)
    })?;
    if !args.no_functions {
        match functions::lacking_scripts(sources) {
            Ok(warnings) => warnings.into_iter().for_each(|warning| ctl.out.warn(warning)),
            Err(why) => ctl.out.warn(format!("The loaded scripts were not compared. {why}")),
        }
    }
    report.has_deferral |= rules.met_deferral.load(Relaxed);
    Ok(())
}
