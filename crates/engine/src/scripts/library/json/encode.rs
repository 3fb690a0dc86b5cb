//! `cjson.encode`: a Lua value as JSON text.

use super::super::whole;
use super::{Kind, Raise, Settings, Stack, Switch};

pub(super) fn encode(lua: &mut Stack<'_>, settings: &Settings) -> Result<usize, Raise> {
    let mut writer = Writer { settings, out: Vec::with_capacity(256), unfolded_bytes: 0 };
    writer.value(lua, 1, 0)?;
    lua.return_bytes(&writer.out)
}

struct Writer<'s> {
    settings: &'s Settings,
    out: Vec<u8>,
    unfolded_bytes: usize,
}

fn refusal(kind: Kind, why: &str) -> Raise {
    format!("Cannot serialise {}: {why}", kind.name()).into()
}

impl Writer<'_> {
    fn value(&mut self, lua: &mut Stack<'_>, at: usize, depth: usize) -> Result<(), Raise> {
        lua.afford(self.out.len())?;
        lua.afford_unfolded(at, &mut self.unfolded_bytes)?;
        match lua.kind(at) {
            Kind::Nil | Kind::Null => self.out.extend(b"null"),
            Kind::Boolean if lua.is_true(at) => self.out.extend(b"true"),
            Kind::Boolean => self.out.extend(b"false"),
            Kind::Number => self.number(lua.number(at).unwrap_or_default())?,
            Kind::String => self.string(lua.bytes(at).unwrap_or_default()),
            Kind::Table if depth >= self.settings.encode_depth || !lua.may_nest(depth) => {
                return Err(format!("Cannot serialise, excessive nesting ({})", depth + 1).into());
            }
            Kind::Table => match self.list_len(lua, at)? {
                0 => self.object(lua, at, depth + 1)?,
                len => self.list(lua, at, len, depth + 1)?,
            },
            other => return Err(refusal(other, "type not supported")),
        }
        Ok(())
    }

    /// The length of the list that a table is written as; 0 for an object.
    fn list_len(&self, lua: &mut Stack<'_>, table: usize) -> Result<usize, Raise> {
        let Settings { sparse_ratio, sparse_safe, converts_sparse, .. } = *self.settings;
        let (count, highest) = lua.list_shape(table).unwrap_or_default();
        match sparse_ratio > 0 && highest > sparse_safe.max(count * sparse_ratio) {
            false => Ok(highest),
            true if converts_sparse == Switch::On => Ok(0),
            true => Err(refusal(Kind::Table, "excessively sparse array")),
        }
    }

    fn list(&mut self, lua: &mut Stack<'_>, table: usize, len: usize, depth: usize) -> Result<(), Raise> {
        for index in 1..=len {
            self.out.push(if index == 1 { b'[' } else { b',' });
            lua.get_element(table, index);
            self.value(lua, lua.top(), depth)?;
            lua.pop();
        }
        self.out.push(b']');
        Ok(())
    }

    fn object(&mut self, lua: &mut Stack<'_>, table: usize, depth: usize) -> Result<(), Raise> {
        self.out.push(b'{');
        lua.for_each(table, |lua, key, value| {
            let quote: &[u8] = match lua.kind(key) {
                Kind::String => b"",
                Kind::Number => b"\"",
                other => return Err(refusal(other, "table key must be a number or string")),
            };
            self.out.extend(quote);
            self.value(lua, key, depth)?;
            self.out.extend(quote);
            self.out.push(b':');
            self.value(lua, value, depth)?;
            self.out.push(b',');
            Ok(())
        })?;
        self.out.pop_if(|last| *last == b',');
        self.out.push(b'}');
        Ok(())
    }

    fn number(&mut self, number: f64) -> Result<(), Raise> {
        match (number.is_finite(), self.settings.encodes_invalid) {
            (true, _) | (_, Switch::On) => write_number(number, self.settings.precision, &mut self.out),
            (_, Switch::Null) => self.out.extend(b"null"),
            (_, Switch::Off) => return Err(refusal(Kind::Number, "must not be NaN or Inf")),
        }
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) {
        self.out.push(b'"');
        for &byte in bytes {
            match byte {
                b'"' | b'\\' | b'/' => self.out.extend([b'\\', byte]),
                8 => self.out.extend(b"\\b"),
                12 => self.out.extend(b"\\f"),
                b'\t' => self.out.extend(b"\\t"),
                b'\n' => self.out.extend(b"\\n"),
                b'\r' => self.out.extend(b"\\r"),
                _ if byte.is_ascii_control() => self.out.extend(format!("\\u{byte:04x}").bytes()),
                _ => self.out.push(byte),
            }
        }
        self.out.push(b'"');
    }
}

/// Writes a number as C's `%g` does with a precision of `digits`, 1 to 17.
fn write_number(number: f64, digits: usize, out: &mut Vec<u8>) {
    if let Some(integer) = whole(number).filter(|n| (1..10u64.pow(digits as u32)).contains(&n.unsigned_abs()))
    {
        return out.extend(itoa::Buffer::new().format(integer).bytes());
    }
    let scientific = format!("{number:.*e}", digits - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return out.extend(scientific.to_lowercase().bytes());
    };
    let (text, suffix) = match exponent.parse().unwrap_or(0) {
        exponent if (-4..digits as i32).contains(&exponent) => {
            (format!("{number:.*}", (digits as i32 - 1 - exponent) as usize), String::new())
        }
        exponent => (mantissa.into(), format!("e{exponent:+03}")),
    };
    let text = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    out.extend(text.bytes().chain(suffix.bytes()));
}
