//! `cjson.decode`: JSON text as a Lua value.

use super::{Raise, Settings, Stack, Switch};

pub(super) fn decode(lua: &mut Stack<'_>, settings: &Settings) -> Result<usize, Raise> {
    let text = lua.need_bytes(1)?;
    if text.first_chunk::<2>().is_some_and(|start| start.contains(&0)) {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    let mut reader = Reader { settings, text, at: 0, string: Vec::new() };
    reader.value(lua, 0)?;
    lua.afford(0)?;
    if reader.peek() == END { Ok(1) } else { Err(reader.unexpected("the end")) }
}

/// The byte that is read past the end of the text. A zero within the text ends it too.
const END: u8 = 0;

struct Reader<'t> {
    settings: &'t Settings,
    text: &'t [u8],
    at: usize,
    /// The last string that was parsed, with its escapes decoded.
    string: Vec<u8>,
}

/// A JSON value that is neither an array nor an object.
enum Scalar {
    String,
    Number(f64),
    Boolean(bool),
    Null,
}

impl Reader<'_> {
    /// Parses the next JSON value, and pushes it onto the Lua stack.
    fn value(&mut self, lua: &mut Stack<'_>, depth: usize) -> Result<(), Raise> {
        if let open @ (b'[' | b'{') = self.peek() {
            self.at += 1;
            if depth >= self.settings.decode_depth || !lua.may_nest(depth) {
                let (depth, at) = (depth + 1, self.at);
                return Err(
                    format!("Found too many nested data structures ({depth}) at character {at}").into()
                );
            }
            return self.table(lua, open == b'{', depth + 1);
        }
        match self.scalar().map_err(|found| self.error("value", found))? {
            Scalar::String => lua.push_bytes(&self.string),
            Scalar::Number(number) => lua.push_number(number),
            Scalar::Boolean(value) => lua.push_bool(value),
            Scalar::Null => lua.push_null(),
        };
        Ok(())
    }

    fn table(&mut self, lua: &mut Stack<'_>, is_object: bool, depth: usize) -> Result<(), Raise> {
        let (close, wanted) =
            if is_object { (b'}', "comma or object end") } else { (b']', "comma or array end") };
        let (table, mut count) = (lua.push_table(0, 0), 0);
        while self.peek() != close {
            if count > 0 {
                self.skip(b',', wanted)?;
            }
            count += 1;
            lua.afford_entry(count)?;
            if is_object {
                self.key(lua)?;
                self.value(lua, depth)?;
                lua.set(table)?;
            } else {
                self.value(lua, depth)?;
                lua.set_element(table, count);
            }
        }
        self.at += 1;
        Ok(())
    }

    fn key(&mut self, lua: &mut Stack<'_>) -> Result<(), Raise> {
        const WANTED: &str = "object key string";
        self.skip(b'"', WANTED)?;
        self.rest_of_string().map_err(|found| self.error(WANTED, found))?;
        lua.push_bytes(&self.string);
        self.skip(b':', "colon")
    }

    /// The next byte that is not white space.
    fn peek(&mut self) -> u8 {
        while matches!(self.byte(0), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
        self.byte(0)
    }

    fn byte(&self, ahead: usize) -> u8 {
        self.text.get(self.at + ahead).copied().unwrap_or(END)
    }

    fn skip(&mut self, byte: u8, wanted: &str) -> Result<(), Raise> {
        if self.peek() != byte {
            return Err(self.unexpected(wanted));
        }
        self.at += 1;
        Ok(())
    }

    fn skip_word(&mut self, word: &str) -> bool {
        let found = self.text[self.at..].starts_with(word.as_bytes());
        self.at += if found { word.len() } else { 0 };
        found
    }

    /// Reads a scalar, or fails with the name of the token that was found instead.
    fn scalar(&mut self) -> Result<Scalar, &'static str> {
        match self.byte(0) {
            b'{' => Err("T_OBJ_BEGIN"),
            b'}' => Err("T_OBJ_END"),
            b'[' => Err("T_ARR_BEGIN"),
            b']' => Err("T_ARR_END"),
            b':' => Err("T_COLON"),
            b',' => Err("T_COMMA"),
            END => Err("T_END"),
            b'-' | b'0'..=b'9' => self.number().ok_or("invalid number"),
            _ if self.skip_word("\"") => self.rest_of_string().map(|()| Scalar::String),
            _ if self.skip_word("true") => Ok(Scalar::Boolean(true)),
            _ if self.skip_word("false") => Ok(Scalar::Boolean(false)),
            _ if self.skip_word("null") => Ok(Scalar::Null),
            b'.' => Err("invalid token"),
            _ => self.number().ok_or("invalid token"),
        }
    }

    /// Reads a number. Unless that is switched off, it also accepts forms that C reads and JSON lacks: `+1`, `01`,
    /// `0x1f`, `inf`, `nan`.
    fn number(&mut self) -> Option<Scalar> {
        let rest = &self.text[self.at..];
        let len =
            rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
        let word = std::str::from_utf8(&rest[..len]).ok()?;
        let (sign, digits) = word.strip_prefix('-').map_or((1.0, word), |digits| (-1.0, digits));
        let is_json =
            matches!(digits.as_bytes(), [b'1'..=b'9', ..] | [b'0'] | [b'0', b'.' | b'e' | b'E', ..]);
        if !is_json && self.settings.decodes_invalid == Switch::Off {
            return None;
        }
        let number = match digits.as_bytes() {
            [b'0', b'x' | b'X', ..] => sign * u128::from_str_radix(&digits[2..], 16).ok()? as f64,
            _ => word.parse().ok()?,
        };
        self.at += len;
        Some(Scalar::Number(number))
    }

    fn rest_of_string(&mut self) -> Result<(), &'static str> {
        self.string.clear();
        loop {
            let rest = &self.text[self.at..];
            let plain = memchr::memchr3(b'"', b'\\', END, rest).unwrap_or(rest.len());
            self.string.extend(&rest[..plain]);
            self.at += plain;
            let (letter, len) = match (self.byte(0), self.byte(1)) {
                (END, _) => return Err("unexpected end of string"),
                (b'"', _) => break,
                (_, b'u') => self.unicode().ok_or("invalid unicode escape code")?,
                (_, same @ (b'"' | b'\\' | b'/')) => (same.into(), 2),
                (_, b'b') => ('\x08', 2),
                (_, b'f') => ('\x0c', 2),
                (_, b't') => ('\t', 2),
                (_, b'n') => ('\n', 2),
                (_, b'r') => ('\r', 2),
                _ => return Err("invalid escape code"),
            };
            self.string.extend(letter.encode_utf8(&mut [0; 4]).bytes());
            self.at += len;
        }
        self.at += 1;
        Ok(())
    }

    /// The character of one or two `\uXXXX` escapes, and their length.
    fn unicode(&self) -> Option<(char, usize)> {
        let units = self.text[self.at..].as_chunks::<6>().0.iter().map_while(|escape| {
            let mut digits = escape.strip_prefix(b"\\u")?.iter();
            digits.try_fold(0, |unit: u16, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
        });
        let letter = char::decode_utf16(units).next()?.ok()?;
        Some((letter, 6 * letter.len_utf16()))
    }

    fn unexpected(&mut self, wanted: &str) -> Raise {
        let start = self.at;
        let found = match self.scalar() {
            Err(found) => return self.error(wanted, found),
            Ok(Scalar::String) => "T_STRING",
            Ok(Scalar::Number(_)) => "T_NUMBER",
            Ok(Scalar::Boolean(_)) => "T_BOOLEAN",
            Ok(Scalar::Null) => "T_NULL",
        };
        self.at = start;
        self.error(wanted, found)
    }

    fn error(&self, wanted: &str, found: &str) -> Raise {
        format!("Expected {wanted} but found {found} at character {}", self.at + 1).into()
    }
}
