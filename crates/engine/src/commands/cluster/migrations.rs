//! The two interfaces of atomic slot migration: Valkey's subcommands for the source, and Redis's CLUSTER MIGRATION for
//! the target. Both show the same jobs. CLUSTER HANDOVER carries the messages between the two nodes.

use redoubt_cluster::id::NodeId;
use redoubt_cluster::migration::{Job, Name, Outcome, Phase, Progress, Request, Side, ranges_text};
use redoubt_wire::resp::reply::Reply;
use redoubt_wire::secret::Secret;
use redoubt_wire::slot_set::SlotSet;

use super::{about, refusal, slot};
use crate::commands::args::is;
use crate::commands::{Cx, args};
use crate::error::{CommandError, Handled, SYNTAX, wrong_arity};
use crate::request::Task;
use crate::resharding::import::Piece;

/// CLUSTER MIGRATESLOTS (SLOTSRANGE first last … NODE id [AUTH user password]) …
pub(super) fn migrate_slots(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.member()?;
    let (mut orders, mut logins, mut all, mut rest) =
        (Vec::new(), Vec::new(), SlotSet::default(), &args[2..]);
    while let [word, behind @ ..] = rest {
        if !is(word, "slotsrange") {
            return Err(SYNTAX);
        }
        let (numbers, behind) =
            behind.split_at(behind.iter().take_while(|word| args::int(word).is_ok()).count());
        let slots = ranges(numbers)?;
        if !all.common(&slots).is_empty() {
            return Err(refusal("Slot ranges in migrations overlap"));
        }
        all.extend(&slots);
        let [word, id, behind @ ..] = behind else { return Err(SYNTAX) };
        if !is(word, "node") {
            return Err(SYNTAX);
        }
        orders.push((NodeId::parse(id).ok_or_else(|| about("Invalid node name:", id))?, slots));
        let login;
        (login, rest) = match behind {
            [word, user, password, rest @ ..] if is(word, "auth") => {
                (Some(vec![Secret(user.to_vec()), Secret(password.to_vec())]), rest)
            }
            rest => (None, rest),
        };
        logins.push(login);
    }
    let names = cx.with_migrations(|all, host| all.export(host, orders))?.map_err(refusal)?;
    cx.resharding_mut()
        .logins
        .extend(names.into_iter().zip(logins).filter_map(|(name, login)| Some((name, login?))));
    reply.ok();
    Ok(())
}

/// Parses pairs of first and last slot into a set of slots.
pub(super) fn ranges(words: &[&[u8]]) -> Result<SlotSet, CommandError> {
    let (mut slots, mut earlier) = (SlotSet::default(), Vec::new());
    for pair in words.chunks(2) {
        let (first, last) =
            (slot(pair[0])?, slot(pair.get(1).ok_or_else(|| refusal("No end slot for final slot range"))?)?);
        if first > last {
            return Err(refusal(format!(
                "Start slot number {first} is greater than end slot number {last}."
            )));
        }
        if let Some(twice) = (first..=last).find(|slot| !slots.insert(*slot))
            && let Some((from, to)) = earlier.iter().find(|(from, to)| (*from..=*to).contains(&twice))
        {
            return Err(refusal(format!(
                "Slot range {first}-{last} overlaps with previous range {from}-{to}."
            )));
        }
        earlier.push((first, last));
    }
    if slots.is_empty() { Err(refusal("No slot ranges specified")) } else { Ok(slots) }
}

/// CLUSTER CANCELSLOTMIGRATIONS: cancels all migrations away from this node.
pub(super) fn cancel_exports(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    let cancelled = cx.with_migrations(|all, host| {
        all.history_mut()
            .filter(|job| job.side == Side::Source)
            .fold(false, |any, job| job.cancel(host.now) | any)
    })?;
    cancelled.then(|| reply.ok()).ok_or_else(|| refusal("No migrations ongoing"))
}

/// CLUSTER GETSLOTMIGRATIONS.
pub(super) fn list(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    show(cx, |_| true, as_valkey, reply)
}

/// CLUSTER MIGRATION IMPORT first last …, and CLUSTER MIGRATION (STATUS | CANCEL | PAUSE | RESUME) (ID name | ALL).
pub(super) fn migration(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.member()?;
    let verb = args[2].to_ascii_lowercase();
    let name = match (&verb[..], &args[3..]) {
        (b"import", words) if !words.is_empty() && words.len().is_multiple_of(2) => {
            let slots = ranges(words)?;
            reply.bulk(cx.with_migrations(|all, host| all.import(host, slots))?.map_err(refusal)?.as_bytes());
            return Ok(());
        }
        (b"status", []) => None,
        (b"import", _) | (_, []) => return Err(wrong_arity(&cx.command.full_name)),
        (_, [word]) if is(word, "all") => None,
        (_, [word, name]) if is(word, "id") => Some(*name),
        _ => return Err(refusal("unknown argument")),
    };
    let is_chosen = |job: &Job| name.is_none_or(|name| name == job.name.as_bytes());
    let pauses = match &verb[..] {
        b"status" => return show(cx, is_chosen, as_redis, reply),
        b"cancel" => None,
        b"pause" | b"resume" => Some(verb == b"pause"),
        _ => return Err(refusal("unknown argument")),
    };
    let changed = cx.with_migrations(|all, host| {
        let change = |job: &mut Job| match pauses {
            None => Ok(i64::from(job.cancel(host.now))),
            Some(_) if job.side == Side::Target && name.is_some() => {
                Err(refusal(format!("A migration is paused and resumed on its source, node {}", job.peer)))
            }
            Some(paused) => Ok(i64::from(job.pause(paused))),
        };
        all.history_mut().filter(|job| is_chosen(job)).map(change).sum::<Result<i64, _>>()
    })??;
    reply.integer(changed);
    Ok(())
}

/// CLUSTER HANDOVER: a request from the other node of a slot migration, or a piece of its data.
pub(super) fn handover(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.member()?;
    let task = match args[2..] {
        [b"DATA", name, done, total, eta_ms, bytes] => {
            let number = |word| args::int(word).map(|number| u64::try_from(number).ok());
            let (keys_done, keys_total) = number(done)?.zip(number(total)?).ok_or(SYNTAX)?;
            let progress = Progress { keys_done, keys_total, eta_ms: number(eta_ms)?, ..Progress::default() };
            Task::Import(Box::new(Piece {
                name: Name::parse(name).ok_or(SYNTAX)?,
                progress,
                bytes: bytes.to_vec(),
            }))
        }
        _ => Task::Handover(Box::new(Request::parse(&args[2..]).ok_or(SYNTAX)?)),
    };
    cx.pend(task, reply);
    Ok(())
}

/// Refuses to move a slot key by key while an atomic migration moves it, or still has keys of it to delete.
pub(super) fn check_unmoved(cx: &Cx<'_>, slot: u16) -> Handled {
    let keys = cx.keyspace();
    let is_busy = |job: &&Job| {
        job.slots.contains(slot) && (!job.phase.is_decided() || keys.stored_len(slot) > keys.slot_len(slot))
    };
    match cx.resharding().migrations.jobs().iter().find(is_busy).map(|job| job.side) {
        Some(Side::Source) => Err(refusal("Slot export in progress.")),
        Some(Side::Target) => Err(refusal("Slot import in progress.")),
        None => Ok(()),
    }
}

enum Field {
    Text(String),
    Number(i64),
}

type Fields = Vec<(&'static str, Field)>;

fn text(value: impl ToString) -> Field {
    Field::Text(value.to_string())
}

fn number(value: u64) -> Field {
    Field::Number(value as i64)
}

/// Lists migration jobs, newest first. `face` makes a job's first fields from its source and target; the progress
/// figures follow.
fn show(
    cx: &Cx<'_>,
    is_chosen: impl Fn(&Job) -> bool,
    face: fn(&Job, [NodeId; 2]) -> Fields,
    reply: &mut Reply,
) -> Handled {
    let me = cx.member()?.visit(|cluster, _| cluster.id());
    let mut jobs: Vec<&Job> = cx.resharding().migrations.history().filter(|job| is_chosen(job)).collect();
    jobs.sort_by_key(|job| job.created.ms);
    reply.array(jobs.len());
    for job in jobs.into_iter().rev() {
        let Progress { keys_done, keys_total, bytes_done, eta_ms, write_pause_us, .. } = job.progress;
        let mut fields = face(job, if job.side == Side::Source { [me, job.peer] } else { [job.peer, me] });
        fields.extend([
            ("keys_done", number(keys_done)),
            ("keys_total", number(keys_total)),
            ("bytes_done", number(bytes_done)),
            ("eta_ms", eta_ms.map_or(Field::Number(-1), number)),
            ("write_pause_us", number(write_pause_us)),
        ]);
        reply.map(fields.len());
        for (name, field) in fields {
            reply.bulk(name.as_bytes());
            match field {
                Field::Text(text) => reply.bulk(text.as_bytes()),
                Field::Number(number) => reply.integer(number),
            }
        }
    }
    Ok(())
}

fn as_valkey(job: &Job, [source, target]: [NodeId; 2]) -> Fields {
    vec![
        ("name", text(job.name)),
        ("operation", text(if job.side == Side::Source { "EXPORT" } else { "IMPORT" })),
        ("slot_ranges", text(ranges_text(&job.slots))),
        ("target_node", text(target)),
        ("source_node", text(source)),
        ("create_time", number(job.created.unix_ms / 1000)),
        ("last_update_time", number(job.updated.unix_ms / 1000)),
        ("last_ack_time", number(job.heard.unix_ms / 1000)),
        ("state", text(states(job).0)),
        ("message", text(&job.message)),
        // The node never forks, so there is no copy-on-write memory.
        ("cow_size", number(0)),
    ]
}

fn as_redis(job: &Job, [source, target]: [NodeId; 2]) -> Fields {
    vec![
        ("id", text(job.name)),
        ("slots", text(ranges_text(&job.slots))),
        ("source", text(source)),
        ("dest", text(target)),
        ("operation", text(if job.side == Side::Source { "migrate" } else { "import" })),
        ("state", text(states(job).1)),
        ("last_error", text(&job.message)),
        ("retries", number(job.retries.into())),
        ("create_time", number(job.created.unix_ms)),
        ("start_time", number(job.created.unix_ms)),
        ("end_time", job.outcome.map_or(Field::Number(-1), |_| number(job.updated.unix_ms))),
        ("write_pause_ms", number(job.progress.write_pause_us.div_ceil(1000))),
    ]
}

/// The state of a job as Valkey names it, and as Redis does. Neither has `paused` or `in-doubt`.
fn states(job: &Job) -> (&'static str, &'static str) {
    match job.phase {
        _ if job.progress.paused => ("paused", "paused"),
        Phase::Waiting => ("connecting", "connecting"),
        Phase::Copying => ("snapshotting", "send-bulk-and-stream"),
        Phase::Offering(_) => ("waiting-to-pause", "handoff-prep"),
        Phase::Holding if job.overdue => ("in-doubt", "in-doubt"),
        Phase::Holding => ("failover-paused", "handoff"),
        Phase::InDoubt | Phase::Inherited => ("in-doubt", "in-doubt"),
        Phase::Given | Phase::Closing => ("failover-granted", "stream-eof"),
        Phase::Requesting | Phase::Expecting => ("waiting-for-ack", "connecting"),
        Phase::Receiving => ("receiving-snapshot", "wait-stream-eof"),
        Phase::Taking(_) | Phase::Serving => ("failover-granted", "takeover"),
        Phase::Clearing => match job.outcome {
            Some(Outcome::Success) => ("success", "completed"),
            Some(Outcome::Cancelled) => ("cancelled", "canceled"),
            Some(Outcome::Failed) | None => ("failed", "failed"),
        },
    }
}
