//! CLUSTER SLOT-STATS: which slots of this shard are large or busy. The forms are those of Valkey 8 and Redis 8.2.

use redoubt_wire::resp::reply::Reply;
use redoubt_wire::slots::SLOT_COUNT;

use super::{refusal, slot};
use crate::commands::args::is;
use crate::commands::help::unknown_form;
use crate::commands::{Cx, args};
use crate::error::{CommandError, Handled, SYNTAX};

/// The metrics of SLOT-STATS. All but the first need `cluster-slot-stats-enabled`.
const METRICS: [&str; 4] = ["key-count", "cpu-usec", "network-bytes-in", "network-bytes-out"];

/// CLUSTER SLOT-STATS (SLOTSRANGE first last | ORDERBY metric [LIMIT count] [ASC | DESC]).
pub(super) fn slot_stats(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let member = cx.member()?;
    let metrics = if cx.config().cluster_slot_stats_enabled { &METRICS[..] } else { &METRICS[..1] };
    let figures = |slot| {
        let (keys, costs) = (cx.keyspace().slot_len(slot), member.stats.of(slot));
        [keys as u64, costs.cpu_ns / 1000, costs.bytes_in, costs.bytes_out].map(|figure| figure as i64)
    };
    let mut slots: Vec<u16> = (0..SLOT_COUNT).filter(|slot| member.map.is_of_my_shard(*slot)).collect();
    match &args[2..] {
        [word, first, last] if is(word, "slotsrange") => {
            let (first, last) = (slot(first)?, slot(last)?);
            if first > last {
                return Err(refusal(format!(
                    "Start slot number {first} is greater than end slot number {last}"
                )));
            }
            slots.retain(|slot| (first..=last).contains(slot));
        }
        [word, metric, options @ ..] if is(word, "orderby") => {
            let by = metrics.iter().position(|name| is(metric, name));
            let by = by.ok_or_else(|| refusal("Unrecognized sort metric for ORDERBY."))?;
            let (limit, ascending) = read_order(options)?;
            slots.sort_by_cached_key(|slot| if ascending { figures(*slot)[by] } else { -figures(*slot)[by] });
            slots.truncate(limit);
        }
        _ => return Err(unknown_form(args)),
    }
    reply.array(slots.len());
    for slot in slots {
        reply.array(2);
        reply.integer(slot.into());
        reply.map(metrics.len());
        for (name, figure) in metrics.iter().zip(figures(slot)) {
            reply.bulk(name.as_bytes());
            reply.integer(figure);
        }
    }
    Ok(())
}

/// Parses the options of ORDERBY: the number of slots wanted, and whether the order is ascending.
fn read_order(options: &[&[u8]]) -> Result<(usize, bool), CommandError> {
    let (mut limit, mut ascending) = (None, None);
    let mut words = options.iter();
    while let Some(word) = words.next() {
        let twice = if is(word, "limit") {
            let count =
                args::int(words.next().ok_or(SYNTAX)?).ok().filter(|n| (1..=SLOT_COUNT.into()).contains(n));
            let outside = "Limit has to lie in between 1 and 16384 (maximum number of slots).";
            limit.replace(count.ok_or_else(|| refusal(outside))? as usize).is_some()
        } else if is(word, "asc") || is(word, "desc") {
            ascending.replace(is(word, "asc")).is_some()
        } else {
            return Err(SYNTAX);
        };
        if twice {
            return Err(refusal("Multiple filters of the same type are disallowed."));
        }
    }
    Ok((limit.unwrap_or(SLOT_COUNT.into()), ascending.unwrap_or(false)))
}
