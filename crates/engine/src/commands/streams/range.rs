//! XLEN, XRANGE, XREVRANGE.

use redoubt_values::Stream;
use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, is};
use super::{parse_end, parse_start, reply_entries};
use crate::error::{Handled, SYNTAX};
use crate::typed::as_stream;

/// XLEN key.
pub fn xlen(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let len = cx.read(args[1]).map(as_stream).transpose()?.map_or(0, Stream::len);
    reply.integer(len as i64);
    Ok(())
}

/// XRANGE key start end [COUNT count], and XREVRANGE with `back` and the two IDs in the other order.
pub fn xrange(cx: &mut Cx<'_>, args: &[&[u8]], back: bool, reply: &mut Reply) -> Handled {
    let (start, end) = if back { (args[3], args[2]) } else { (args[2], args[3]) };
    let (start, end) = (parse_start(start)?, parse_end(end)?);
    let mut count = usize::MAX;
    for option in args[4..].chunks(2) {
        match option {
            [word, number] if is(word, "count") => {
                count = usize::try_from(args::int(number)?).unwrap_or(0);
            }
            _ => return Err(SYNTAX),
        }
    }
    let Some(stream) = cx.read(args[1]).map(as_stream).transpose()? else {
        reply.array(0);
        return Ok(());
    };
    if count == 0 {
        reply.null_array();
    } else if back {
        reply_entries(stream.log.range_back(start, end).take(count), reply);
    } else {
        reply_entries(stream.log.range(start, end).take(count), reply);
    }
    Ok(())
}
