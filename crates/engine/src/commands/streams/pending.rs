//! XPENDING.

use redoubt_values::stream::{Group, Pending, StreamId};
use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, is};
use super::{no_group, parse_end, parse_start};
use crate::error::{CommandError, Handled, SYNTAX};
use crate::typed::as_stream;

/// The filter of XPENDING's extended form.
struct Filter<'a> {
    start: StreamId,
    end: StreamId,
    count: usize,
    min_idle_ms: i64,
    consumer: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    /// Reads `[IDLE ms] start end count [consumer]`.
    fn parse(args: &[&'a [u8]]) -> Result<Filter<'a>, CommandError> {
        let (min_idle_ms, rest) = match args {
            [word, ms, rest @ ..] if is(word, "idle") => (args::int(ms)?, rest),
            _ => (0, args),
        };
        let [start, end, count, rest @ ..] = rest else { return Err(SYNTAX) };
        let count = usize::try_from(args::int(count)?).unwrap_or(0);
        let (start, end) = (parse_start(start)?, parse_end(end)?);
        Ok(Filter { start, end, count, min_idle_ms, consumer: rest.first().copied() })
    }

    fn reply(&self, group: &Group, now_ms: i64, reply: &mut Reply) {
        let in_range = |id: &StreamId| *id <= self.end;
        if let Some(name) = self.consumer {
            let ids = group
                .consumer(name)
                .into_iter()
                .flat_map(|consumer| consumer.pending().iter_from(self.start).take_while(|id| in_range(id)));
            self.reply_some(ids.filter_map(|id| group.pending().get(*id)), now_ms, reply);
        } else {
            let all = group.pending().iter_from(self.start).take_while(|pending| in_range(&pending.id));
            self.reply_some(all, now_ms, reply);
        }
    }

    fn reply_some<'p>(&self, all: impl Iterator<Item = &'p Pending>, now_ms: i64, reply: &mut Reply) {
        let idle_ms = |pending: &Pending| now_ms.saturating_sub(pending.delivered_ms);
        let idle_enough = |pending: &&Pending| self.min_idle_ms == 0 || idle_ms(pending) >= self.min_idle_ms;
        let (at, mut count) = (reply.deferred(), 0);
        for pending in all.filter(idle_enough).take(self.count) {
            reply.array(4);
            reply.bulk(&pending.id.text());
            reply.bulk(&pending.consumer);
            reply.integer(if pending.is_released() { -1 } else { idle_ms(pending).max(0) });
            reply.integer(pending.deliveries as i64);
            count += 1;
        }
        reply.set_array_len(at, count);
    }
}

/// XPENDING key group [[IDLE ms] start end count [consumer]].
pub fn xpending(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (key, name) = (args[1], args[2]);
    let filter = match args.len() {
        3 => None,
        6..=9 => Some(Filter::parse(&args[3..])?),
        _ => return Err(SYNTAX),
    };
    let now_ms = cx.now_ms();
    let stream = cx.read(key).map(as_stream).transpose()?;
    let group = stream.and_then(|stream| stream.group(name)).ok_or_else(|| no_group(key, name, ""))?;
    match filter {
        Some(filter) => filter.reply(group, now_ms, reply),
        None => reply_summary(group, reply),
    }
    Ok(())
}

/// Writes XPENDING's summary: the number of pending entries, their ID range, and their consumers.
fn reply_summary(group: &Group, reply: &mut Reply) {
    reply.array(4);
    reply.integer(group.pending().len() as i64);
    let (Some(first), Some(last)) = (group.pending().first(), group.pending().last()) else {
        reply.null();
        reply.null();
        return reply.null_array();
    };
    reply.bulk(&first.id.text());
    reply.bulk(&last.id.text());
    let busy = || group.shown_consumers().1.filter(|consumer| !consumer.pending().is_empty());
    reply.array(busy().count());
    for consumer in busy() {
        reply.array(2);
        reply.bulk(consumer.name());
        reply.bulk_integer(consumer.pending().len() as i64);
    }
}
