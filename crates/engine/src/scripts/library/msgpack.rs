//! `cmsgpack`: Lua's values in MessagePack. The markers are those of the format's specification; as in Redis, the families bin and
//! ext are left out.

use super::structs::float_of;
use super::{Kind, Natives, Raise, Stack, integer_of, whole};

pub const NATIVES: Natives = &[
    ("pack", |lua, _| pack(lua)),
    ("unpack", |lua, _| unpack(lua, 0, 0)),
    ("unpack_one", |lua, _| unpack(lua, 1, lua.optional_integer(2)?.unwrap_or(0))),
    ("unpack_limit", |lua, _| unpack(lua, lua.need_number(2)? as i64, lua.optional_integer(3)?.unwrap_or(0))),
];

/// The maximum nesting depth of tables. A deeper one is written as nil, which also ends a cycle.
const PACKED_DEPTH: usize = 16;

fn pack(lua: &mut Stack<'_>) -> Result<usize, Raise> {
    if lua.args() == 0 {
        return Err(lua.bad_arg(0, "MessagePack pack needs input."));
    }
    if !lua.reserve(2 * PACKED_DEPTH + 2) {
        return Err(lua.bad_arg(0, "Too many arguments for MessagePack pack."));
    }
    let (mut out, mut unfolded_bytes) = (Vec::new(), 0);
    (1..=lua.args()).try_for_each(|at| write(lua, at, 0, &mut unfolded_bytes, &mut out))?;
    lua.return_bytes(&out)
}

fn write(
    lua: &mut Stack<'_>,
    at: usize,
    depth: usize,
    unfolded_bytes: &mut usize,
    out: &mut Vec<u8>,
) -> Result<(), Raise> {
    lua.afford(out.len())?;
    lua.afford_unfolded(at, unfolded_bytes)?;
    match lua.kind(at) {
        Kind::Boolean => out.push(0xc2 + u8::from(lua.is_true(at))),
        Kind::Number => write_number(lua.number(at).unwrap_or_default(), out),
        Kind::String => {
            let bytes = lua.bytes(at).unwrap_or_default();
            match bytes.len() {
                len @ ..32 => out.push(0xa0 | len as u8),
                len => write_unsigned(0xd9, 1, len as u64, out),
            }
            out.extend(bytes);
        }
        Kind::Table if depth < PACKED_DEPTH => write_table(lua, at, depth + 1, unfolded_bytes, out)?,
        _ => out.push(0xc0),
    }
    Ok(())
}

fn write_table(
    lua: &mut Stack<'_>,
    table: usize,
    depth: usize,
    unfolded_bytes: &mut usize,
    out: &mut Vec<u8>,
) -> Result<(), Raise> {
    let mut head = |short: u8, long: u8, len: usize| match len {
        ..16 => out.push(short | len as u8),
        _ => write_unsigned(long, 2, len as u64, out),
    };
    if let Some((len, _)) = lua.list_shape(table).filter(|(count, highest)| count == highest) {
        head(0x90, 0xdc, len);
        for index in 1..=len {
            lua.get_element(table, index);
            write(lua, lua.top(), depth, unfolded_bytes, out)?;
            lua.pop();
        }
        return Ok(());
    }
    let mut len = 0;
    lua.for_each(table, |_, _, _| {
        len += 1;
        Ok(())
    })?;
    head(0x80, 0xde, len);
    lua.for_each(table, |lua, key, value| {
        write(lua, key, depth, unfolded_bytes, out)?;
        write(lua, value, depth, unfolded_bytes, out)
    })
}

fn write_number(number: f64, out: &mut Vec<u8>) {
    match whole(number) {
        Some(small @ -32..=127) => out.push(small as u8),
        Some(positive @ 0..) => write_unsigned(0xcc, 1, positive as u64, out),
        Some(negative) => write_bits(0xd0, 1, negative as u64, 65 - negative.leading_ones(), out),
        None if f64::from(number as f32) == number => {
            write_bits(0xca, 4, (number as f32).to_bits().into(), 32, out)
        }
        None => write_bits(0xcb, 8, number.to_bits(), 64, out),
    }
}

fn write_unsigned(marker: u8, narrowest: u32, value: u64, out: &mut Vec<u8>) {
    write_bits(marker, narrowest, value, 64 - value.leading_zeros(), out);
}

/// Writes the last `bits` of `value`. `marker` stands for `narrowest` bytes, and each following marker for twice as
/// many.
fn write_bits(marker: u8, narrowest: u32, value: u64, bits: u32, out: &mut Vec<u8>) {
    let width = bits.div_ceil(8).next_power_of_two().max(narrowest);
    out.push(marker + (width / narrowest).ilog2() as u8);
    out.extend(&value.to_be_bytes()[8 - width as usize..]);
}

/// Returns all values if `limit` and `offset` are 0. Else it returns the offset of the rest (-1 if there is none) and `limit` values.
fn unpack(lua: &mut Stack<'_>, limit: i64, offset: i64) -> Result<usize, Raise> {
    let data = lua.need_bytes(1)?;
    if limit < 0 || offset < 0 {
        return Err(format!("Invalid request to unpack with offset of {offset} and limit of {limit}.").into());
    }
    let beyond = || format!("Start offset {offset} greater than input length {}.", data.len());
    let mut rest = data.get(offset as usize..).ok_or_else(beyond)?;
    let takes_all = (limit, offset) == (0, 0);
    let first = lua.push_nil();
    while !rest.is_empty() && (takes_all || lua.top() - first < limit as usize) {
        read(lua, &mut rest, 0)?;
    }
    lua.push_number(if rest.is_empty() { -1.0 } else { (data.len() - rest.len()) as f64 });
    lua.replace(first);
    Ok(lua.top() - first + usize::from(!takes_all))
}

fn take<'d>(rest: &mut &'d [u8], len: usize) -> Result<&'d [u8], Raise> {
    Ok(rest.split_off(..len).ok_or("Missing bytes in input.")?)
}

/// Decodes the next MessagePack value, and pushes it onto the Lua stack.
fn read(lua: &mut Stack<'_>, rest: &mut &[u8], depth: usize) -> Result<(), Raise> {
    if !lua.may_nest(depth) {
        return Err(
            "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)".into(),
        );
    }
    let marker = take(rest, 1)?[0];
    let len = match marker {
        0x80..=0x9f => usize::from(marker & 15),
        0xa0..=0xbf => usize::from(marker & 31),
        0xd9..=0xdb => integer_of(take(rest, 1 << (marker - 0xd9))?.iter(), false) as usize,
        0xdc..=0xdf => integer_of(take(rest, 2 << (marker & 1))?.iter(), false) as usize,
        _ => 1 << (marker & 3),
    };
    match marker {
        ..=0x7f | 0xe0.. => lua.push_number((marker as i8).into()),
        0xc0 => lua.push_nil(),
        0xc2 | 0xc3 => lua.push_bool(marker == 0xc3),
        0xca | 0xcb => lua.push_number(float_of(take(rest, len)?, true)),
        0xcc..=0xd3 => lua.push_number(integer_of(take(rest, len)?.iter(), marker >= 0xd0)),
        0xa0..=0xbf | 0xd9..=0xdb => lua.push_bytes(take(rest, len)?),
        0x80..=0x9f | 0xdc..=0xdf => {
            // Let the table grow entry by entry: `#` of a list with nils in it depends on that.
            let table = lua.push_table(0, 0);
            for index in 1..=len {
                lua.afford_entry(index)?;
                read(lua, rest, depth + 1)?;
                if matches!(marker, 0x90..=0xdd) {
                    lua.set_element(table, index);
                } else {
                    read(lua, rest, depth + 1)?;
                    lua.set(table)?;
                }
            }
            table
        }
        _ => return Err("Bad data format in input.".into()),
    };
    Ok(())
}
