//! Bitmap commands: a string as an array of bits, the most significant bit of a byte first.
//!
//! A string of any length is read and changed in place. SETBIT touches the one chunk that holds the bit, and a gap that
//! it opens costs no memory; BITCOUNT, BITPOS and BITOP process chunks a machine word at a time.

mod field;
mod text;

use std::ops::Range;

use redoubt_keyspace::object::{Object, Value};
use redoubt_values::Blob;
use redoubt_values::blob::{CHUNK, FLAT_MAX};
use redoubt_wire::resp::number::parse_integer;
use redoubt_wire::resp::reply::Reply;

pub(super) use self::text::{Text, grow, overwrite};
use super::args::{self, is};
use super::{Cx, Row, table};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, SYNTAX};

/// The rows of this family.
pub const ROWS: &[Row] = &[
    (&table::BITCOUNT, bitcount),
    (&table::BITFIELD, |cx, args, reply| field::bitfield(cx, args, false, reply)),
    (&table::BITFIELD_RO, |cx, args, reply| field::bitfield(cx, args, true, reply)),
    (&table::BITOP, bitop),
    (&table::BITPOS, bitpos),
    (&table::GETBIT, getbit),
    (&table::SETBIT, setbit),
];

const BAD_OFFSET: CommandError =
    CommandError(std::borrow::Cow::Borrowed("ERR bit offset is not an integer or out of range"));
const BAD_BIT: CommandError =
    CommandError(std::borrow::Cow::Borrowed("ERR bit is not an integer or out of range"));

/// Parses a bit offset and multiplies it by `width`. The result must lie within the maximum string length.
fn offset(cx: &Cx<'_>, arg: &[u8], width: u64) -> Result<u64, CommandError> {
    let number = parse_integer(arg).and_then(|n| u64::try_from(n).ok()).ok_or(BAD_OFFSET)?;
    let offset = number.checked_mul(width).filter(|offset| *offset <= i64::MAX as u64).ok_or(BAD_OFFSET)?;
    // Skip the limit for a master's commands: the master has already accepted them.
    if !cx.is_replayed() && offset >> 3 >= cx.config().proto_max_bulk_len {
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
    let Some(object) = cx.read(args[1]) else {
        reply.integer(0);
        return Ok(());
    };
    let text = Text::of(object)?;
    let range = match args.len() {
        2 => range(0, -1, false, &text),
        4 | 5 => {
            let (start, end) = (args::int(args[2])?, args::int(args[3])?);
            // Redis answers this case before it checks the unit.
            if start < 0 && end < 0 && start > end {
                reply.integer(0);
                return Ok(());
            }
            range(start, end, in_bits(args.get(4))?, &text)
        }
        _ => return Err(SYNTAX),
    };
    reply.integer(text.count_ones(range) as i64);
    Ok(())
}

/// BITPOS key bit [start [end [BYTE|BIT]]].
fn bitpos(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let bit = match args::int(args[2])? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err(CommandError::new("ERR The bit argument must be 1 or 0.")),
    };
    let Some(object) = cx.read(args[1]) else {
        reply.integer(if bit { -1 } else { 0 });
        return Ok(());
    };
    let text = Text::of(object)?;
    if args.len() > 6 {
        return Err(SYNTAX);
    }
    let start = args.get(3).map_or(Ok(0), |arg| args::int(arg))?;
    let bits = in_bits(args.get(5))?;
    let end = args.get(4).map(|arg| args::int(arg)).transpose()?;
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

/// The operation that BITOP applies to the bytes of its sources.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
}

impl Operation {
    /// Combines `into` with a further source, which is padded with zeros if it is shorter.
    fn apply<'a>(self, into: &mut [u8], pieces: impl Iterator<Item = &'a [u8]>) {
        let mut rest = into;
        for piece in pieces {
            let (front, behind) = rest.split_at_mut(piece.len());
            let pairs = front.iter_mut().zip(piece);
            match self {
                Operation::And => pairs.for_each(|(a, b)| *a &= b),
                Operation::Or => pairs.for_each(|(a, b)| *a |= b),
                Operation::Xor | Operation::Not => pairs.for_each(|(a, b)| *a ^= b),
            }
            rest = behind;
        }
        if self == Operation::And {
            rest.fill(0);
        }
    }
}

/// BITOP AND|OR|XOR|NOT destination key …
fn bitop(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let operation = match args[1].to_ascii_lowercase().as_slice() {
        b"and" => Operation::And,
        b"or" => Operation::Or,
        b"xor" => Operation::Xor,
        b"not" => Operation::Not,
        _ => return Err(SYNTAX),
    };
    if operation == Operation::Not && args.len() != 4 {
        return Err(CommandError::new("ERR BITOP NOT must be called with a single source key."));
    }
    let destination = args[2];
    // These copies of long strings share their chunks with the originals.
    let mut sources = Vec::with_capacity(args.len() - 3);
    for key in &args[3..] {
        sources.push(match cx.read(key) {
            Some(object) => Text::of(object)?.into_owned(),
            None => Text::default(),
        });
    }
    let len = sources.iter().map(Text::len).max().unwrap_or(0);
    if len > 0 {
        cx.put(combine(operation, &sources, len, destination));
        cx.commit(destination, KeyspaceEvents::STRING, "set");
        cx.effect(args);
    } else if cx.delete(destination) {
        cx.commit(destination, KeyspaceEvents::GENERIC, "del");
        cx.effect(args);
    }
    reply.integer(len as i64);
    Ok(())
}

/// The result of an operation on strings, the longest of which has `len` bytes, as an object at `key`.
fn combine(operation: Operation, sources: &[Text<'_>], len: usize, key: &[u8]) -> Object {
    let mut buffer = vec![0; len.min(CHUNK)];
    let part = |buffer: &mut [u8], start: usize| {
        buffer.fill(if operation == Operation::Not { 0xFF } else { 0 });
        let range = start..start + buffer.len();
        let mut sources = sources.iter();
        if operation != Operation::Not
            && let Some(first) = sources.next()
        {
            Operation::Or.apply(buffer, first.pieces(range.clone()));
        }
        sources.for_each(|source| operation.apply(buffer, source.pieces(range.clone())));
    };
    if len <= CHUNK {
        part(&mut buffer, 0);
        return Object::new_raw_string(key, &buffer, None);
    }
    let mut result = Blob::new();
    for start in (0..len).step_by(CHUNK) {
        buffer.truncate(len - start);
        part(&mut buffer, start);
        // Skipped chunks read as zeros, and long runs of zeros share their chunks.
        if len <= FLAT_MAX || start + CHUNK >= len || buffer.iter().any(|byte| *byte != 0) {
            result.write_at(start, &buffer);
        }
    }
    Object::new(key, Value::Blob(Box::new(result)), None)
}

#[cfg(test)]
mod tests;
