//! `struct`: values to the bytes of a C struct and back, by a format such as `>I2c0`.

use super::{Natives, Raise, Stack, integer_of};

pub const NATIVES: Natives =
    &[("pack", |lua, _| pack(lua)), ("unpack", |lua, _| unpack(lua)), ("size", |lua, _| size(lua))];

const MAX_INTEGER_BYTES: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    Integer {
        signed: bool,
    },
    Float,
    Padding,
    /// A fixed number of bytes. A size of 0 stands for the whole string, or when reading for the number before it.
    Chars,
    /// A zero-terminated string.
    Terminated,
}

struct Field {
    of: Type,
    start: usize,
    size: usize,
}

/// The unparsed rest of a format, and the settings that its switches have made.
struct Format<'f> {
    rest: &'f [u8],
    big_endian: bool,
    alignment: usize,
}

impl<'f> Format<'f> {
    fn of(lua: &Stack<'f>) -> Result<Self, Raise> {
        Ok(Format { rest: lua.need_bytes(1)?, big_endian: cfg!(target_endian = "big"), alignment: 1 })
    }

    /// Parses the format's next field, which begins at `offset` or at the next aligned position.
    fn next(&mut self, lua: &Stack<'_>, offset: usize) -> Result<Option<Field>, Raise> {
        while let Some(&letter) = self.rest.split_off_first() {
            let integer = Type::Integer { signed: letter.is_ascii_lowercase() };
            let (of, size) = match letter {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => (integer, self.count(4)?),
                b'f' => (Type::Float, 4),
                b'd' => (Type::Float, 8),
                b'x' => (Type::Padding, 1),
                b'c' => (Type::Chars, self.count(1)?),
                b's' => (Type::Terminated, 0),
                _ => {
                    self.switch(lua, letter)?;
                    continue;
                }
            };
            if of == integer && size > MAX_INTEGER_BYTES {
                return Err(
                    format!("integral size {size} is larger than limit of {MAX_INTEGER_BYTES}").into()
                );
            }
            let alignment = if of == Type::Chars { 1 } else { size.clamp(1, self.alignment) };
            return Ok(Some(Field { of, start: offset.next_multiple_of(alignment), size }));
        }
        Ok(None)
    }

    fn switch(&mut self, lua: &Stack<'_>, letter: u8) -> Result<(), Raise> {
        match letter {
            b' ' => {}
            b'<' | b'>' => self.big_endian = letter == b'>',
            b'!' => match self.count(8)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                other => return Err(format!("alignment {other} is not a power of 2").into()),
            },
            _ => return Err(lua.bad_arg(1, &format!("invalid format option '{}'", char::from(letter)))),
        }
        Ok(())
    }

    fn count(&mut self, default: usize) -> Result<usize, Raise> {
        let digits;
        (digits, self.rest) =
            self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        if digits.is_empty() {
            return Ok(default);
        }
        Ok(String::from_utf8_lossy(digits).parse::<i32>().map_err(|_| "integral size overflow")? as usize)
    }
}

fn pack(lua: &mut Stack<'_>) -> Result<usize, Raise> {
    let (mut format, mut out, mut at) = (Format::of(lua)?, Vec::new(), 1);
    while let Some(Field { of, start, size }) = format.next(lua, out.len())? {
        lua.afford(start)?;
        out.resize(start, 0);
        at += usize::from(of != Type::Padding);
        match of {
            Type::Padding => out.push(0),
            Type::Terminated => out.extend(lua.need_bytes(at)?.iter().chain(&[0])),
            Type::Chars if size == 0 => out.extend(lua.need_bytes(at)?),
            Type::Chars => {
                out.extend(
                    lua.need_bytes(at)?.get(..size).ok_or_else(|| lua.bad_arg(at, "string too short"))?,
                );
            }
            Type::Integer { .. } | Type::Float => {
                let number = lua.need_number(at)?;
                let bits = match (of, size) {
                    (Type::Float, 4) => (number as f32).to_bits().into(),
                    (Type::Float, _) => number.to_bits(),
                    _ => number as i128 as u64,
                };
                out.extend(bits.to_le_bytes());
                out.resize(start + size, 0);
                if format.big_endian {
                    out[start..].reverse();
                }
            }
        }
    }
    lua.return_bytes(&out)
}

/// `struct.unpack`: returns the values, and the position after them.
fn unpack(lua: &mut Stack<'_>) -> Result<usize, Raise> {
    let (mut format, data) = (Format::of(lua)?, lua.need_bytes(2)?);
    let mut offset = match lua.optional_integer(3)?.unwrap_or(1) {
        position @ 1.. => position as usize - 1,
        _ => return Err(lua.bad_arg(3, "offset must be 1 or greater")),
    };
    while let Some(Field { of, start, mut size }) = format.next(lua, offset)? {
        lua.afford(0)?;
        if !lua.reserve(2) {
            return Err("stack overflow (too many results)".into());
        }
        let rest = data.get(start..);
        if let (Type::Terminated, Some(rest)) = (of, rest) {
            size = 1 + memchr::memchr(0, rest).ok_or("unfinished string in data")?;
        } else if (of, size) == (Type::Chars, 0) {
            let before = lua.number(lua.top()).filter(|_| lua.top() > lua.args());
            size = before.ok_or("format 'c0' needs a previous size")? as i64 as usize;
            lua.pop();
        }
        let bytes =
            rest.and_then(|rest| rest.get(..size)).ok_or_else(|| lua.bad_arg(2, "data string too short"))?;
        offset = start + size;
        match of {
            Type::Padding => continue,
            Type::Chars => lua.push_bytes(bytes),
            Type::Terminated => lua.push_bytes(&bytes[..size - 1]),
            Type::Integer { signed } if format.big_endian => {
                lua.push_number(integer_of(bytes.iter(), signed))
            }
            Type::Integer { signed } => lua.push_number(integer_of(bytes.iter().rev(), signed)),
            Type::Float => lua.push_number(float_of(bytes, format.big_endian)),
        };
    }
    lua.push_number(offset as f64 + 1.0);
    Ok(lua.top() - lua.args())
}

/// The floating point number in four or eight bytes.
pub(super) fn float_of(bytes: &[u8], big_endian: bool) -> f64 {
    let mut little = [0; 8];
    little[..bytes.len()].copy_from_slice(bytes);
    if big_endian {
        little[..bytes.len()].reverse();
    }
    let bits = u64::from_le_bytes(little);
    if bytes.len() == 4 { f32::from_bits(bits as u32).into() } else { f64::from_bits(bits) }
}

fn size(lua: &mut Stack<'_>) -> Result<usize, Raise> {
    let (mut format, mut end) = (Format::of(lua)?, 0);
    while let Some(Field { of, start, size }) = format.next(lua, end)? {
        end = match (of, size) {
            (Type::Terminated, _) => return Err(lua.bad_arg(1, "option 's' has no fixed size")),
            (Type::Chars, 0) => return Err(lua.bad_arg(1, "option 'c0' has no fixed size")),
            _ => start + size,
        };
    }
    lua.return_number(end as f64)
}
