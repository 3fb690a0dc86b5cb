//! `history`: what happened in a deployment, from the records of all its members.
//!
//! This file asks the members and prints. `timeline.rs` merges their records, and `words.rs` puts an entry into words.

mod timeline;
pub mod words;

use std::collections::BTreeMap;

use redoubt_admin::deployment::maintenance::span;
use redoubt_admin::deployment::{Absence, Deployment, Member, Mode, field};
use redoubt_admin::link::dialer::Dialer;
use redoubt_admin::link::{Address, fields, is_error};
use redoubt_admin::options::Target;
use redoubt_admin::terminal::printable;
use redoubt_admin::{Error, Result, error};
use redoubt_history::{Cause, Event, Record, clipped, unix_ms};
use serde_json::{Value, json};
pub use timeline::Entry;

use crate::ctl::{Ctl, side_by_side};
use crate::moment;
use crate::table::table;

/// `status` tells of a possible loss for this long.
const RECENT_MS: u64 = 7 * 86_400_000;
/// The members that are asked at the same time.
const AT_ONCE: usize = 32;
/// A member's clock is reported if it is off by this much, since it then puts its records out of order.
const CLOCK_SLACK_MS: u64 = 1000;

const WORDS: &str = "\
Words in --json, and in the replies to HISTORY and SENTINEL HISTORY:
  events                 failover, start, stop, stall, slow-command, vip-outage, full-sync (on the master), copied (on
                         the replica), and those that redoubtctl records: backup, set-raised, slots-lost, vip-moved
  previous process       clean, unclean or unknown: how it ended before a start
  causes of a failover   down, refused (the master's host refused connections), restarted (with data loss), sick,
                         power-cut, shutdown, switchover, and the commands forced, takeover and accept-loss
  phases of a failover   detection (until the master is suspected), agreement (of the quorum), election,
                         catch-up (of the replica), promotion
  was_in_sync            the new master was an in-sync replica, and so lacked no acknowledged write
  was_host_silent        the old master was down because its whole host had stopped answering
  reasons for full-sync  the replica has no-history, has an other-history, is ahead of the master, or has missed
                         more than the backlog holds";

#[derive(Debug, clap::Args)]
#[command(after_long_help = WORDS)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// Only from this time on: an age (90s, 30m, 2h, 7d), or a local time (03:00, 2026-12-24, "2026-12-24 03:00")
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    since: Option<u64>,
    /// Only before this time
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    until: Option<u64>,
}

/// The records of all members as one timeline.
#[derive(Debug, Default)]
pub struct History {
    /// The events, the oldest first.
    pub entries: Vec<Entry>,
    /// The reasons why records may be missing. Each text completes a sentence that begins with its member.
    pub notes: Vec<(Address, String)>,
    /// The number of members that have given their records.
    pub answered: usize,
}

impl History {
    /// The table of all events, and the notes.
    pub fn as_text(&self) -> String {
        let notes = self.notes.iter().map(|(member, text)| format!("\n*** {member} {text}"));
        as_table(&self.entries) + &String::from_iter(notes)
    }
}

/// One member's records, with the reasons why they may be incomplete.
#[derive(Debug, Default)]
struct Answer {
    records: Vec<Record>,
    notes: Vec<String>,
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    let period = args.since.unwrap_or(0)..args.until.unwrap_or(u64::MAX);
    if period.is_empty() {
        return Err(
            "--since is not before --until. Write both with a date, such as \"2026-12-24 03:00\".".into()
        );
    }
    let deployment = ctl.survey()?;
    let History { mut entries, notes, answered } = gather(ctl, &deployment, &mut BTreeMap::new());
    // The period is applied last, since a later record may tell what a failover has lost.
    entries.retain(|entry| period.contains(&entry.record.time_ms));
    ctl.out.record("events", entries.iter().map(as_json).collect::<Vec<_>>());
    let note_as_json =
        |(member, text): &(Address, String)| json!({"member": member.to_string(), "text": text});
    ctl.out.record("notes", notes.iter().map(note_as_json).collect::<Vec<_>>());
    if !entries.is_empty() && !ctl.out.is_json() {
        ctl.out.say(as_table(&entries));
    } else if entries.is_empty() && answered > 0 {
        ctl.out.say("Nothing is on record for that time.");
    }
    for (member, text) in &notes {
        ctl.out.say(printable(&format!("*** {member} {text}")));
    }
    match answered {
        0 => Err("No member has given its records. Look at the members' logs instead.".into()),
        _ => Ok(()),
    }
}

/// Asks all members for their records. Those that are `remembered` from the last call stand in for a member that is silent.
pub fn gather(
    dialer: &Dialer,
    deployment: &Deployment,
    remembered: &mut BTreeMap<Address, Vec<Record>>,
) -> History {
    let (mut records, mut notes, mut earlier) = (Vec::new(), Vec::new(), std::mem::take(remembered));
    let members = Vec::from_iter(deployment.members());
    let answers = side_by_side(&members, AT_ONCE, |member| ask(dialer, member));
    for (Member { address, .. }, answer) in members.iter().zip(answers) {
        let (known, texts) = match answer {
            Ok(answer) => (Some(answer.records), answer.notes),
            Err(why) => (earlier.remove(address), vec![why.to_string()]),
        };
        notes.extend(texts.into_iter().map(|text| (address.clone(), text)));
        let ours = known.iter().flatten().filter(|record| concerns(deployment, record));
        records.extend(ours.map(|record| (address.clone(), record.clone())));
        remembered.extend(known.map(|known| (address.clone(), known)));
    }
    let answered = remembered.len();
    History { entries: timeline::merge(records), notes, answered }
}

/// A sentence for each recent failover that may have lost acknowledged writes of an in-sync set, and for lost slots.
pub fn possible_losses(dialer: &Dialer, deployment: &Deployment) -> Vec<String> {
    let mut masters = deployment.masters().map(|master| &master.member);
    let sentinels = deployment.sentinel_members();
    // Only the leader of a failover knows its cause: a Sentinel, or in a cluster the new master.
    let leaders: Vec<&Member> = match deployment.mode {
        Mode::Cluster => masters.filter(|master| master.is_redoubt()).collect(),
        _ if masters.any(|master| master.info.wants_set()) => sentinels.collect(),
        _ => Vec::new(),
    };
    let answers = side_by_side(&leaders, AT_ONCE, |leader| ask(dialer, leader));
    let records = answers.iter().flatten().flat_map(|answer| &answer.records);
    records.filter(|record| concerns(deployment, record)).filter_map(possible_loss).collect()
}

/// The sentence of [`possible_losses`] for one record, if it tells of a recent loss.
pub fn possible_loss(record: &Record) -> Option<String> {
    let age_ms = unix_ms().saturating_sub(record.time_ms);
    let age = (age_ms < RECENT_MS).then(|| span(age_ms / 1000))?;
    let failover = match &record.event {
        Event::Failover(failover) => failover,
        Event::SlotsLost { slots } => {
            return Some(format!("{age} ago `recover` gave up the keys of {slots} slots."));
        }
        _ => return None,
    };
    let how = match failover.cause? {
        Cause::PowerCut => "after a power cut",
        Cause::AcceptLoss => "by an operator's decision",
        _ => return None,
    };
    let master = &failover.to;
    Some(format!(
        "{age} ago {master} went on {how}, and may lack the last writes before that. See `redoubtctl history`."
    ))
}

/// Whether a record is about this deployment: a Sentinel may watch other masters too.
fn concerns(deployment: &Deployment, record: &Record) -> bool {
    match &record.event {
        Event::Failover(failover) if deployment.mode == Mode::Sentinel => {
            failover.master == clipped(&deployment.name)
        }
        Event::SetEnded { master, .. } if deployment.mode == Mode::Sentinel => {
            master == clipped(&deployment.name)
        }
        Event::VipOutage { master, .. } => master == clipped(&deployment.name),
        _ => true,
    }
}

/// One member's answer. An error completes a sentence that begins with the member's address.
fn ask(dialer: &Dialer, member: &Member) -> Result<Answer> {
    let missing = |why: &Error| error!("has not given its records. {why}");
    match &member.absence {
        Some(Absence::Down(why)) => return Err(error!("is down, so its records are missing. {why}")),
        Some(Absence::Refused(why)) => return Err(missing(why)),
        None if !member.is_redoubt() => {
            return Err(error!("runs {}, which keeps no records. See its log.", member.version()));
        }
        None => {}
    }
    let link = dialer.connect_member(member).map_err(|why| missing(&why))?;
    let asked_ms = unix_ms();
    let command = if member.is_sentinel() { "SENTINEL HISTORY" } else { "HISTORY" };
    let reply = link.try_call(command).map_err(|why| missing(&why))?;
    let answered_ms = unix_ms();
    if is_error(&reply, "ERR unknown") {
        return Err(error!("lacks {command}: it is of an earlier version, or has renamed it. See its log."));
    }
    let reply = fields(&link.accept(reply).map_err(|why| missing(&why))?);
    let lines = field(&reply, "records").lines();
    let records: Vec<Record> = lines.clone().filter_map(|line| Record::parse(line.as_bytes())).collect();
    let mut notes = Vec::new();
    if let unread @ 1.. = lines.count() - records.len() {
        notes.push(format!("has {unread} records that this version of redoubtctl cannot read. Update it."));
    }
    let why = field(&reply, "unsaved");
    if !why.is_empty() {
        notes.push(format!("will forget its records at a restart. {why}."));
    }
    notes.extend(field(&reply, "time-ms").parse().ok().and_then(|ms| clock_note(ms, asked_ms, answered_ms)));
    Ok(Answer { records, notes })
}

/// The note on a member that read its clock between `asked_ms` and `answered_ms` of ours, if that clock is off.
fn clock_note(member_ms: u64, asked_ms: u64, answered_ms: u64) -> Option<String> {
    let (ms, side) = match member_ms > answered_ms {
        true => (member_ms - answered_ms, "ahead of"),
        false => (asked_ms.saturating_sub(member_ms), "behind"),
    };
    let off = words::duration(ms);
    (ms >= CLOCK_SLACK_MS)
        .then(|| format!("has a clock that is {off} {side} this machine's, and so are its times."))
}

/// The member that an entry is about: for a failover or an outage the master, else the one that recorded it.
pub fn subject(entry: &Entry) -> String {
    match &entry.record.event {
        Event::Failover(failover) => failover.to.clone(),
        Event::VipOutage { node, .. } => node.clone(),
        _ => entry.seen_by.first().map(Address::to_string).unwrap_or_default(),
    }
}

fn as_table(entries: &[Entry]) -> String {
    table(&["TIME", "EVENT", "MEMBER", "DETAILS"], entries.iter().map(row))
}

fn row(entry: &Entry) -> Vec<String> {
    let time = moment::local(entry.record.time_ms).strftime("%F %T%.3f").to_string();
    vec![time, words::name(&entry.record.event), subject(entry), words::details(&entry.record.event)]
}

fn as_json(entry: &Entry) -> Value {
    let mut object = json!(entry.record);
    object["time"] = moment::text(entry.record.time_ms).into();
    object["member"] = subject(entry).into();
    object["seen_by"] = entry.seen_by.iter().map(Address::to_string).collect();
    object["text"] = words::details(&entry.record.event).into();
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_answer_is_not_taken_for_a_wrong_clock() {
        assert_eq!([10_000, 14_000, 19_000].map(|ms| clock_note(ms, 10_000, 19_000)), [None, None, None]);
        assert!(clock_note(21_000, 10_000, 19_000).unwrap().contains("2.00 s ahead"));
        assert!(clock_note(7_000, 10_000, 19_000).unwrap().contains("3.00 s behind"));
    }
}
