//! Bitmap commands: a string as an array of bits, the most significant bit of a byte first.
//!
//! A string of any length is read and changed in place. SETBIT touches the one chunk that holds the bit, and a gap that
//! it opens costs no memory; BITCOUNT, BITPOS and BITOP process chunks a machine word at a time.

mod combine;
mod field;
mod text;

use std::ops::Range;

use redoubt_keyspace::object::Object;
use redoubt_wire::resp::number::parse_integer;
use redoubt_wire::resp::reply::Reply;

pub(super) use self::text::{Text, grow, overwrite};
use super::args::{self, is};
use super::{Cx, Row, table};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, SYNTAX};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::BITCONVERT, bitconvert),
    (&table::BITCOUNT, bitcount),
    (&table::BITFIELD, |cx, args, reply| field::bitfield(cx, args, false, reply)),
    (&table::BITFIELD_RO, |cx, args, reply| field::bitfield(cx, args, true, reply)),
    (&table::BITOP, combine::bitop),
    (&table::BITPOS, bitpos),
    (&table::BITROAROP, |cx, args, reply| {
        combine::bitop(cx, &[&[&b"BITOP"[..]], &args[1..]].concat(), reply)
    }),
    (&table::GETBIT, getbit),
    (&table::SETBIT, setbit),
];

const BAD_OFFSET: CommandError =
    CommandError(std::borrow::Cow::Borrowed("ERR bit offset is not an integer or out of range"));
const BAD_BIT: CommandError =
    CommandError(std::borrow::Cow::Borrowed("ERR bit is not an integer or out of range"));

/// BITCONVERT key. A bitmap is always a string here, so only a missing key changes.
fn bitconvert(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    if cx.exists_for_write(key) {
        cx.peek(key).map(Text::of).transpose()?;
    } else {
        cx.put(Object::new_raw_string(key, b"", None));
        cx.commit(key, KeyspaceEvents::STRING, "set");
        cx.effect(&[b"SET", key, b""]);
    }
    reply.ok();
    Ok(())
}

/// Parses a bit offset and multiplies it by `width`. The result must lie within the maximum string length.
fn offset(cx: &Cx<'_>, arg: &[u8], width: u64) -> Result<u64, CommandError> {
    let number = parse_integer(arg).and_then(|n| u64::try_from(n).ok()).ok_or(BAD_OFFSET)?;
    let offset = number.checked_mul(width).filter(|offset| *offset <= i64::MAX as u64).ok_or(BAD_OFFSET)?;
    if offset >> 3 >= cx.longest_string() {
        return Err(BAD_OFFSET);
    }
    Ok(offset)
}

/// SETBIT key offset value.
fn setbit(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let offset = offset(cx, args[2], 1)?;
    let on = match parse_integer(args[3]) {
        Some(bit @ (0 | 1)) => bit == 1,
        _ => return Err(BAD_BIT),
    };
    let (byte, mask) = ((offset >> 3) as usize, 0x80 >> (offset & 7));
    let (was, changed) = if let Some(mut object) = cx.open(key) {
        let text = Text::of(&object)?;
        let (old, grows) = (text.get(byte), byte >= text.len());
        let new = if on { old | mask } else { old & !mask };
        if grows {
            grow(&mut object, byte + 1);
        }
        // Even without a change, the string's encoding is `raw` from now on, as in Redis.
        overwrite(&mut object, byte, &[new]);
        (old & mask != 0, grows || new != old)
    } else {
        let mut object = Object::new_raw_string(key, b"", None);
        grow(&mut object, byte + 1);
        if on {
            overwrite(&mut object, byte, &[mask]);
        }
        cx.put(object);
        (false, true)
    };
    if changed {
        cx.commit(key, KeyspaceEvents::STRING, "setbit");
        cx.effect(args);
    }
    reply.integer(was as i64);
    Ok(())
}

/// GETBIT key offset.
fn getbit(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let offset = offset(cx, args[2], 1)?;
    let byte = match cx.read(args[1]) {
        Some(object) => Text::of(object)?.get((offset >> 3) as usize),
        None => 0,
    };
    reply.integer(i64::from(byte >> (7 - (offset & 7)) & 1));
    Ok(())
}

/// Whether a range is given in bits; in bytes otherwise.
fn in_bits(unit: Option<&&[u8]>) -> Result<bool, CommandError> {
    match unit {
        None => Ok(false),
        Some(unit) if is(unit, "byte") => Ok(false),
        Some(unit) if is(unit, "bit") => Ok(true),
        Some(_) => Err(SYNTAX),
    }
}

/// The bits from `start` to `end`, both included and counted from the end if negative, in units of bits or bytes.
fn range(start: i64, end: i64, bits: bool, text: &Text<'_>) -> Range<u64> {
    let width = if bits { 1 } else { 8 };
    let len = text.len() as i64 * 8 / width;
    let from_end = |at: i64| if at < 0 { at.saturating_add(len).max(0) } else { at };
    let (start, end) = (from_end(start), from_end(end).min(len - 1));
    if start > end { 0..0 } else { (start * width) as u64..((end + 1) * width) as u64 }
}

/// BITCOUNT key [start end [BYTE|BIT]].
fn bitcount(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (start, end, bits) = match args.len() {
        2 => (0, -1, false),
        4 | 5 => (args::int(args[2])?, args::int(args[3])?, in_bits(args.get(4))?),
        _ => return Err(SYNTAX),
    };
    let Some(object) = cx.read(args[1]) else {
        reply.integer(0);
        return Ok(());
    };
    let text = Text::of(object)?;
    // A reversed range is empty, even if both of its ends lie before the string and would be moved to its start.
    let range = if end < start && start < 0 { 0..0 } else { range(start, end, bits, &text) };
    reply.integer(text.count_ones(range) as i64);
    Ok(())
}

/// BITPOS key bit [start [end [BYTE|BIT]]].
fn bitpos(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let bit = match args::int(args[2])? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err(CommandError::new("ERR The bit argument must be 1 or 0.")),
    };
    if args.len() > 6 {
        return Err(SYNTAX);
    }
    let start = args.get(3).map_or(Ok(0), |arg| args::int(arg))?;
    let bits = in_bits(args.get(5))?;
    let end = args.get(4).map(|arg| args::int(arg)).transpose()?;
    let Some(object) = cx.read(args[1]) else {
        reply.integer(if bit { -1 } else { 0 });
        return Ok(());
    };
    let text = Text::of(object)?;
    let range = range(start, end.unwrap_or(-1), bits, &text);
    let found = if range.is_empty() {
        None
    } else {
        // Without an end argument, a string counts as padded with zeros after its last byte.
        let behind = (!bit && end.is_none()).then_some(text.len() as u64 * 8);
        text.find(bit, range).or(behind)
    };
    reply.integer(found.map_or(-1, |position| position as i64));
    Ok(())
}

#[cfg(test)]
mod tests;
