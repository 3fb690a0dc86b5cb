//! The libraries that scripts have besides Lua's own, and what their functions share: arguments and small tables.

pub mod bit;
pub mod json;
pub mod msgpack;
pub mod random;
pub mod redis;
pub mod structs;

use super::lua::{Kind, Native, Raise, Stack};

/// A list of Rust functions, with the names by which Lua calls them.
pub type Natives = &'static [(&'static str, Native)];

/// The maximum nesting depth of values that are read or written: each level is a frame on the thread's stack.
pub const MAX_DEPTH: usize = 1000;

impl Kind {
    /// The type's name, as Lua's `type` returns it.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Nil => "nil",
            Kind::Boolean => "boolean",
            Kind::Null => "userdata",
            Kind::Number => "number",
            Kind::String => "string",
            Kind::Table => "table",
            Kind::Function => "function",
            Kind::Thread => "thread",
        }
    }
}

impl<'l> Stack<'l> {
    /// Whether a conversion that is `depth` tables deep may enter another table. Reserves the stack space for one more
    /// level.
    pub fn may_nest(&mut self, depth: usize) -> bool {
        depth < MAX_DEPTH && self.reserve(7)
    }

    /// Pushes `{[tag] = text}`.
    #[inline]
    pub fn push_tagged(&mut self, tag: &str, text: &[u8]) -> usize {
        let table = self.push_table(0, 1);
        self.push_bytes(text);
        self.set_field(table, tag);
        table
    }

    /// Pushes a list of strings.
    pub fn push_list(&mut self, words: &[&[u8]]) {
        let table = self.push_table(words.len(), 0);
        for (index, word) in words.iter().enumerate() {
            self.push_bytes(word);
            self.set_element(table, index + 1);
        }
    }

    /// Pushes the field `name` of the value at `of`, if that is a table and the field is of this kind.
    pub fn push_field(&mut self, of: usize, name: &str, kind: Kind) -> Option<usize> {
        if self.kind(of) != Kind::Table {
            return None;
        }
        let at = self.push_bytes(name.as_bytes());
        if self.get(of) == kind {
            return Some(at);
        }
        self.pop();
        None
    }

    /// Puts native functions into a Lua table, by their names.
    pub fn set_natives(&mut self, table: usize, natives: Natives) {
        for (name, native) in natives {
            self.push_native(*native);
            self.set_field(table, name);
        }
    }

    /// The number of keys of a table and the highest one, if all are whole numbers from 1 on.
    pub fn list_shape(&mut self, table: usize) -> Option<(usize, usize)> {
        let (top, mut count, mut highest) = (self.top(), 0, 0);
        let walked = self.for_each(table, |lua, key, _| {
            let number = if lua.kind(key) == Kind::Number { lua.number(key) } else { None };
            let index = number.filter(|index| *index >= 1.0 && index.fract() == 0.0).ok_or(Raise::Top)?;
            count += 1;
            highest = highest.max(index as usize);
            Ok(())
        });
        self.truncate(top);
        walked.ok().map(|()| (count, highest))
    }

    /// The error for a bad argument, worded as in Lua's own libraries.
    pub fn bad_arg(&self, at: usize, why: &str) -> Raise {
        let (name, ..) = self.caller(0).unwrap_or_default();
        format!("bad argument #{at} to '{name}' ({why})").into()
    }

    /// The error for an argument of another type than `wanted`.
    pub fn bad_type(&self, at: usize, wanted: Kind) -> Raise {
        let found = if at > self.args() { "no value" } else { self.kind(at).name() };
        self.bad_arg(at, &format!("{} expected, got {found}", wanted.name()))
    }

    pub fn need_bytes(&self, at: usize) -> Result<&'l [u8], Raise> {
        self.arg_bytes(at).ok_or_else(|| self.bad_type(at, Kind::String))
    }

    pub fn need_number(&self, at: usize) -> Result<f64, Raise> {
        self.number(at).filter(|_| at <= self.args()).ok_or_else(|| self.bad_type(at, Kind::Number))
    }

    /// An optional argument as an integer, without its fraction.
    pub fn optional_integer(&self, at: usize) -> Result<Option<i64>, Raise> {
        if at > self.args() || self.kind(at) == Kind::Nil {
            return Ok(None);
        }
        Ok(Some(self.need_number(at)? as i64))
    }

    /// Returns one number from a native function.
    pub fn return_number(&mut self, number: impl Into<f64>) -> Result<usize, Raise> {
        self.push_number(number.into());
        Ok(1)
    }

    /// Returns one boolean from a native function.
    pub fn return_bool(&mut self, value: bool) -> Result<usize, Raise> {
        self.push_bool(value);
        Ok(1)
    }

    /// Returns one string from a native function.
    pub fn return_bytes(&mut self, bytes: &[u8]) -> Result<usize, Raise> {
        self.afford(bytes.len())?;
        self.push_bytes(bytes);
        Ok(1)
    }
}

/// `number` as a 64-bit integer, if it is exactly one.
pub fn whole(number: f64) -> Option<i64> {
    let integer = number as i64;
    (integer as f64 == number && integer != i64::MAX).then_some(integer)
}

/// The big-endian number in up to eight bytes. Of more bytes the last eight count.
fn integer_of<'b>(bytes: impl ExactSizeIterator<Item = &'b u8>, signed: bool) -> f64 {
    let unused = 64 - 8 * bytes.len().clamp(1, 8);
    let bits = bytes.fold(0u64, |bits, byte| bits << 8 | u64::from(*byte));
    if signed { ((bits << unused) as i64 >> unused) as f64 } else { bits as f64 }
}
