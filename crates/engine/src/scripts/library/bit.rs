//! `bit`: operations on 32 bits, with the interface of Lua BitOp. Results are signed.

use super::{Natives, Raise, Stack};

pub const NATIVES: Natives = &[
    ("tobit", |lua, _| lua.return_number(bits(lua, 1)?)),
    ("bnot", |lua, _| lua.return_number(!bits(lua, 1)?)),
    ("bswap", |lua, _| lua.return_number(bits(lua, 1)?.swap_bytes())),
    ("band", |lua, _| combine(lua, |a, b| a & b)),
    ("bor", |lua, _| combine(lua, |a, b| a | b)),
    ("bxor", |lua, _| combine(lua, |a, b| a ^ b)),
    ("lshift", |lua, _| shift(lua, i32::wrapping_shl)),
    ("rshift", |lua, _| shift(lua, |bits, by| (bits as u32).wrapping_shr(by) as i32)),
    ("arshift", |lua, _| shift(lua, i32::wrapping_shr)),
    ("rol", |lua, _| shift(lua, i32::rotate_left)),
    ("ror", |lua, _| shift(lua, i32::rotate_right)),
    ("tohex", |lua, _| to_hex(lua)),
];

fn bits(lua: &Stack<'_>, at: usize) -> Result<i32, Raise> {
    /// In a sum with this number, the lowest bits are those of the other one, rounded.
    const NO_FRACTION: f64 = (3_u64 << 51) as f64;
    Ok((lua.need_number(at)? + NO_FRACTION).to_bits() as i32)
}

fn combine(lua: &mut Stack<'_>, with: impl Fn(i32, i32) -> i32) -> Result<usize, Raise> {
    let all =
        (2..=lua.args()).try_fold(bits(lua, 1)?, |all, at| bits(lua, at).map(|next| with(all, next)))?;
    lua.return_number(all)
}

fn shift(lua: &mut Stack<'_>, how: impl Fn(i32, u32) -> i32) -> Result<usize, Raise> {
    lua.return_number(how(bits(lua, 1)?, bits(lua, 2)? as u32))
}

/// `bit.tohex`: the last hexadecimal digits, eight at most; a negative count asks for capitals.
fn to_hex(lua: &mut Stack<'_>) -> Result<usize, Raise> {
    let (value, digits) = (bits(lua, 1)?, if lua.args() > 1 { bits(lua, 2)? } else { 8 });
    let text = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    lua.return_bytes(&text.as_bytes()[8 - digits.unsigned_abs().min(8) as usize..])
}
