//! Finds the keys of a snapshot, and where each value's bytes lie, without building the values.
//!
//! `persist` reads a value whole, and a move must not hold a large one in memory. So this reader knows only how the parts
//! of each type are framed. It passes small values on as they are, and cuts large ones into payloads that `persist`
//! decodes.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use redoubt_persist::rdb::{Crc64, HEADER_BYTES, VALKEY_VERSIONS, check_header, kind, opcode};
use redoubt_values::lzf;

use super::spool::{Cursor, Extent, Parsed, Spool, Stop};

/// A value of more bytes than this is sent in pieces of about this size.
pub const PIECE_BYTES: u64 = 256 << 10;
/// An element of more bytes than this stays on disk.
const ELEMENT_BYTES: u64 = 1 << 20;
/// The distance over which LZF refers back.
const LZF_WINDOW_BYTES: usize = 8192;
/// The mark that ended a transfer may follow a snapshot.
const TOLERATED_TAIL_BYTES: u64 = 40;
/// The seconds for which a stream remembers the messages of idempotent producers, and how many of each, by default.
const USUAL_RETENTION: [u64; 2] = [100, 100];
/// The version and the checksum at the end of a payload.
pub const FOOTER_BYTES: usize = 10;
/// The container type of a list's node that is one element.
const PLAIN_NODE: u64 = 1;

/// A snapshot that is being read.
pub struct Outline {
    pub cursor: Cursor,
    pub version: u32,
    db: u32,
    /// The bytes of the present value's strings, without compression.
    unpacked: u64,
    longest: u64,
}

pub enum Record {
    Key(Key),
    /// The code of a function library.
    Library(Vec<u8>),
    /// An auxiliary field's name and value.
    Aux(Vec<u8>, Vec<u8>),
}

pub struct Key {
    pub db: u32,
    pub name: Vec<u8>,
    pub expiry_ms: Option<i64>,
    /// The value's RDB type.
    pub kind: u8,
    /// Where the value lies, without its type.
    pub body: Range<u64>,
    /// About the bytes that the value has without compression.
    pub bytes: u64,
    /// The length of the value's longest string.
    pub longest: u64,
    /// The number of the value's elements or nodes.
    pub count: u64,
    /// The value is a stream with idempotent producers, or with its own settings for them.
    pub has_producers: bool,
}

/// A part of an element of a collection.
#[derive(Clone, Copy)]
enum Part {
    /// A string of the application's.
    Text,
    /// A string in which several elements are packed.
    Packed,
    /// A list's node: its container type, and a string.
    Node,
    Number,
    EightBytes,
    /// A score with its length in one byte.
    Score,
}

/// How a string is stored.
enum Text {
    Integer(i64),
    Plain(Range<u64>),
    Compressed(Range<u64>, u64),
}

/// The parts of each element, for the types that count their elements.
fn parts_of(kind: u8) -> Option<&'static [Part]> {
    Some(match kind {
        kind::LIST | kind::SET => &[Part::Text],
        kind::ZSET => &[Part::Text, Part::Score],
        kind::ZSET_2 => &[Part::Text, Part::EightBytes],
        kind::HASH => &[Part::Text, Part::Text],
        kind::LIST_QUICKLIST => &[Part::Packed],
        kind::LIST_QUICKLIST_2 => &[Part::Node],
        kind::VALKEY_HASH_EXPIRING => &[Part::Text, Part::Text, Part::EightBytes],
        kind::HASH_EXPIRING => &[Part::Number, Part::Text, Part::Text],
        _ if is_stream(kind) => &[Part::Packed, Part::Packed],
        _ => return None,
    })
}

pub fn is_stream(kind: u8) -> bool {
    use kind::{
        STREAM_LISTPACKS, STREAM_LISTPACKS_2, STREAM_LISTPACKS_3, STREAM_LISTPACKS_4, STREAM_LISTPACKS_5,
    };
    [STREAM_LISTPACKS, STREAM_LISTPACKS_2, STREAM_LISTPACKS_3, STREAM_LISTPACKS_4, STREAM_LISTPACKS_5]
        .contains(&kind)
}

/// Appends a number in RDB's longest form.
pub fn put_number(out: &mut Vec<u8>, number: u64) {
    out.push(0x81);
    out.extend(number.to_be_bytes());
}

fn bad<T>(why: impl Into<String>) -> Parsed<T> {
    Err(Stop::Bad(why.into()))
}

impl Key {
    /// Whether the value is sent in pieces.
    pub fn is_large(&self) -> bool {
        self.bytes > PIECE_BYTES && (self.kind == kind::STRING || parts_of(self.kind).is_some())
    }
}

impl Outline {
    pub fn open(spool: &Arc<Spool>) -> Parsed<Outline> {
        let mut cursor = Cursor::new(spool, 0);
        let version =
            check_header(cursor.take(HEADER_BYTES as u64)?).or_else(|error| bad(error.to_string()))?;
        Ok(Outline { cursor, version: version.ok_or(Stop::Short)?, db: 0, unpacked: 0, longest: 0 })
    }

    /// Opens the payload with which RESTORE creates the key `name` in `db`. The key gets no expiry time.
    pub fn of_payload(db: u32, name: &[u8], payload: &Extent) -> Parsed<(Outline, Key)> {
        let mut cursor = Cursor::new(&payload.spool, payload.range.end - FOOTER_BYTES as u64);
        let (end, version) = (cursor.at, u16::from_le_bytes(cursor.array()?).into());
        (cursor.at, cursor.end) = (payload.range.start, end);
        let [kind] = cursor.array()?;
        let mut outline = Outline { cursor, version, db, unpacked: 0, longest: 0 };
        outline.key(name.to_vec(), kind, None).map(|key| (outline, key))
    }

    /// The next record, or `None` at the end.
    pub fn record(&mut self) -> Parsed<Option<Record>> {
        let (mut expiry_ms, is_valkey) = (None, VALKEY_VERSIONS.contains(&self.version));
        loop {
            match self.cursor.array::<1>()?[0] {
                opcode::EOF => return Ok(None),
                opcode::AUX => return Ok(Some(Record::Aux(self.name()?, self.name()?))),
                opcode::FUNCTION => return Ok(Some(Record::Library(self.name()?))),
                opcode::SELECT_DB => self.db = self.number()?.try_into().or_else(|_| bad("no database"))?,
                opcode::RESIZE_DB => self.numbers(2)?,
                opcode::SLOT_INFO => self.numbers(3)?,
                opcode::IDLE => self.numbers(1)?,
                opcode::FREQ => _ = self.cursor.skip(1)?,
                opcode::EXPIRE_MS => expiry_ms = Some(i64::from_le_bytes(self.cursor.array()?)),
                opcode::EXPIRE_SECONDS => {
                    expiry_ms = Some(i64::from(i32::from_le_bytes(self.cursor.array()?)) * 1000);
                }
                opcode::MODULE_AUX => self.numbers(3).and_then(|()| self.module_data())?,
                opcode::SLOT_IMPORT_OR_KEY_META if is_valkey => {
                    self.text()?;
                    self.repeat(|it| it.numbers(2))?;
                }
                opcode::SLOT_IMPORT_OR_KEY_META => return bad("a key has metadata of a module"),
                opcode::FUNCTION_PRE_RELEASE => return bad("it has functions of a release candidate"),
                kind => {
                    let name = self.name()?;
                    return Ok(Some(Record::Key(self.key(name, kind, expiry_ms.filter(|at| *at != -1))?)));
                }
            }
        }
    }

    /// Checks the checksum, once [`Outline::record`] has found the end.
    pub fn check_end(&mut self) -> Parsed {
        let summed = Extent { spool: self.cursor.spool.clone(), range: 0..self.cursor.at };
        let stored = if self.version < 5 { 0 } else { u64::from_le_bytes(self.cursor.array()?) };
        if self.cursor.end - self.cursor.at > TOLERATED_TAIL_BYTES {
            return bad("more follows the snapshot. The name of an append-only file has to end in .aof");
        }
        let mut sum = Crc64::default();
        let add = |chunk: &[u8]| {
            sum.update(chunk);
            Ok(())
        };
        summed.read(PIECE_BYTES, |error| Stop::Bad(error.to_string()), add)?;
        if stored == 0 || stored == sum.value() { Ok(()) } else { bad("its checksum is wrong") }
    }

    fn key(&mut self, name: Vec<u8>, kind: u8, expiry_ms: Option<i64>) -> Parsed<Key> {
        let (mut count, mut has_producers) = (0, false);
        let (start, is_valkey) = (self.cursor.at, VALKEY_VERSIONS.contains(&self.version));
        (self.unpacked, self.longest) = (0, 0);
        let is_known = match kind {
            kind::VALKEY_HASH_EXPIRING => is_valkey,
            kind::HASH_EXPIRING.. => !is_valkey && kind <= kind::STREAM_LISTPACKS_5,
            6 | 8 | 23 => false,
            _ => true,
        };
        if !is_known {
            let what = kind::unsupported_name(kind).unwrap_or("value of an unknown type");
            return bad(format!(
                "key '{}' in database {} is a {what} (RDB type {kind}), which can be neither moved nor passed over. \
                 Remove such keys at the source",
                name.escape_ascii(),
                self.db
            ));
        }
        self.earliest_time(kind)?;
        if let Some(parts) = parts_of(kind) {
            count = self.repeat(|it| it.element(parts, None))?;
        } else if kind == kind::MODULE {
            self.numbers(1).and_then(|()| self.module_data())?;
        } else {
            self.text()?;
        }
        if is_stream(kind) {
            self.numbers(if kind == kind::STREAM_LISTPACKS { 3 } else { 8 })?;
            self.groups(kind)?;
            has_producers = kind >= kind::STREAM_LISTPACKS_4 && self.producers()?;
        }
        let (body, longest) = (start..self.cursor.at, self.longest);
        let bytes = self.unpacked.max(body.end - body.start);
        Ok(Key { db: self.db, name, expiry_ms, kind, body, bytes, longest, count, has_producers })
    }

    /// Passes over the time with which Redis's hashes with expiring fields begin.
    fn earliest_time(&mut self, kind: u8) -> Parsed<Range<u64>> {
        self.cursor.skip(if matches!(kind, kind::HASH_EXPIRING | kind::HASH_LISTPACK_EXPIRING) {
            8
        } else {
            0
        })
    }

    /// Passes over a stream's consumer groups.
    fn groups(&mut self, kind: u8) -> Parsed {
        let ids = |it: &mut Outline| it.repeat(|it| it.cursor.skip(16).map(drop)).map(drop);
        self.repeat(|it| {
            it.text()?;
            it.numbers(if kind == kind::STREAM_LISTPACKS { 2 } else { 3 })?;
            it.repeat(|it| it.cursor.skip(24).and_then(|_| it.numbers(1)))?;
            it.repeat(|it| {
                it.text()?;
                it.cursor.skip(if kind >= kind::STREAM_LISTPACKS_3 { 16 } else { 8 })?;
                ids(it)
            })?;
            if kind >= kind::STREAM_LISTPACKS_5 { ids(it) } else { Ok(()) }
        })
        .map(drop)
    }

    /// Passes over a stream's idempotent producers. Returns whether it has any, or its own settings for them.
    fn producers(&mut self) -> Parsed<bool> {
        let retention = [self.number()?, self.number()?];
        let count = self.repeat(|it| {
            it.text()?;
            it.repeat(|it| it.text().and_then(|_| it.numbers(2))).map(drop)
        })?;
        self.numbers(2)?;
        Ok(count > 0 || retention != USUAL_RETENTION)
    }

    fn module_data(&mut self) -> Parsed {
        loop {
            match self.number()? {
                0 => return Ok(()),
                1 | 2 => self.numbers(1)?,
                3 => _ = self.cursor.skip(4)?,
                4 => _ = self.cursor.skip(8)?,
                5 => _ = self.text()?,
                marker => return bad(format!("a module's data have the marker {marker}")),
            }
        }
    }

    /// Passes over an element. With `out`, also copies it there, with placeholders for long strings.
    fn element(&mut self, parts: &[Part], mut out: Option<(&mut Vec<u8>, &mut Vec<Extent>)>) -> Parsed {
        for part in parts {
            let start = self.cursor.at;
            let is_text = match part {
                Part::Node => self.number()? == PLAIN_NODE,
                part => matches!(part, Part::Text),
            };
            let (text_at, mut long) = (self.cursor.at, None);
            match part {
                Part::Number => self.numbers(1)?,
                Part::EightBytes => _ = self.cursor.skip(8)?,
                // The lengths from 253 on stand for NaN and the infinities.
                Part::Score => match self.cursor.array::<1>()?[0] {
                    253.. => {}
                    len => _ = self.cursor.skip(len.into())?,
                },
                _ => long = Some(self.text()?).filter(|text| is_text && text.bytes() > ELEMENT_BYTES),
            }
            let Some((out, far)) = &mut out else { continue };
            let end = if long.is_some() { text_at } else { self.cursor.at };
            out.extend_from_slice(self.cursor.view(start..end)?);
            if let Some(text) = long {
                let placeholder = self.extent(text)?.placeholder(far);
                put_number(out, placeholder.len() as u64);
                out.extend(placeholder);
            }
        }
        Ok(())
    }

    /// Hands a large collection to `take` as small values of its type, each without the type's byte. Of a stream these
    /// hold only the nodes, and the cursor is left behind those.
    pub fn pieces<E: From<Stop>>(
        &mut self,
        key: &Key,
        mut take: impl FnMut(Vec<u8>, &[Extent]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.cursor.at = key.body.start;
        let (earliest, parts) = (self.earliest_time(key.kind)?, parts_of(key.kind).unwrap_or_default());
        let (earliest, mut left) = (self.cursor.view(earliest)?.to_vec(), self.number()?);
        while left > 0 {
            let (mut elements, mut far, mut count) = (Vec::new(), Vec::new(), 0);
            self.unpacked = 0;
            while count < left && self.unpacked.max(elements.len() as u64) < PIECE_BYTES {
                self.element(parts, Some((&mut elements, &mut far)))?;
                count += 1;
            }
            let mut piece = earliest.clone();
            put_number(&mut piece, count);
            piece.extend(elements);
            take(piece, &far)?;
            left -= count;
        }
        Ok(())
    }

    /// The value of a key that is a small string. Leaves the cursor behind the key.
    pub fn string(&mut self, key: &Key) -> Parsed<Cow<'_, [u8]>> {
        self.cursor.at = key.body.start;
        self.bytes()
    }

    /// The value of a key that is a large string. Leaves the cursor behind the key.
    pub fn long_string(&mut self, key: &Key) -> Parsed<Extent> {
        self.cursor.at = key.body.start;
        self.text().and_then(|text| self.extent(text))
    }

    fn name(&mut self) -> Parsed<Vec<u8>> {
        self.bytes().map(Cow::into_owned)
    }

    fn bytes(&mut self) -> Parsed<Cow<'_, [u8]>> {
        Ok(match self.text()? {
            Text::Integer(number) => number.to_string().into_bytes().into(),
            Text::Plain(range) => self.cursor.view(range)?.into(),
            Text::Compressed(range, len) => {
                lzf::decompress(self.cursor.view(range)?, len as usize).ok_or_else(damaged_lzf)?.into()
            }
        })
    }

    /// A long string on disk. A compressed one is unpacked into a spool of its own.
    fn extent(&mut self, text: Text) -> Parsed<Extent> {
        let (packed, len) = match text {
            Text::Plain(range) => return Ok(Extent { spool: self.cursor.spool.clone(), range }),
            Text::Compressed(range, len) => (range, len),
            Text::Integer(_) => return bad("an integer stands for a long string"),
        };
        let (spool, mut out) = (Spool::new(0), Vec::new());
        let mut input = Cursor::new(&self.cursor.spool, packed.start);
        input.end = packed.end;
        while input.at < input.end {
            let [control] = input.array()?;
            if control < 32 {
                out.extend_from_slice(input.take(u64::from(control) + 1)?);
            } else {
                let extra = if control >> 5 == 7 { input.array::<1>()?[0] } else { 0 };
                let distance = (usize::from(control & 31) << 8 | usize::from(input.array::<1>()?[0])) + 1;
                let from = out.len().checked_sub(distance).ok_or_else(damaged_lzf)?;
                let end = out.len() + usize::from(control >> 5) + usize::from(extra) + 2;
                while out.len() < end {
                    out.extend_from_within(from..from + (end - out.len()).min(out.len() - from));
                }
            }
            if out.len() as u64 > PIECE_BYTES {
                spool
                    .append(out.drain(..out.len() - LZF_WINDOW_BYTES).as_slice())
                    .map_err(|error| Stop::Bad(error.to_string()))?;
            }
        }
        spool.append(&out).map_err(|error| Stop::Bad(error.to_string()))?;
        if spool.range().end == len { Ok(Extent { spool, range: 0..len }) } else { Err(damaged_lzf()) }
    }

    /// Passes over a string.
    fn text(&mut self) -> Parsed<Text> {
        let text = match self.cursor.array::<1>()?[0] {
            0xc0 => Text::Integer(i8::from_le_bytes(self.cursor.array()?).into()),
            0xc1 => Text::Integer(i16::from_le_bytes(self.cursor.array()?).into()),
            0xc2 => Text::Integer(i32::from_le_bytes(self.cursor.array()?).into()),
            0xc3 => {
                let (packed, len) = (self.number()?, self.number()?);
                Text::Compressed(self.cursor.skip(packed)?, len)
            }
            first => {
                let len = self.number_after(first)?;
                Text::Plain(self.cursor.skip(len)?)
            }
        };
        self.unpacked = self.unpacked.saturating_add(text.bytes());
        self.longest = self.longest.max(text.bytes());
        Ok(text)
    }

    pub fn number(&mut self) -> Parsed<u64> {
        let [first] = self.cursor.array()?;
        self.number_after(first)
    }

    fn number_after(&mut self, first: u8) -> Parsed<u64> {
        Ok(match first {
            0x00..=0x3f => first.into(),
            0x40..=0x7f => u64::from(first & 0x3f) << 8 | u64::from(self.cursor.array::<1>()?[0]),
            0x80 => u32::from_be_bytes(self.cursor.array()?).into(),
            0x81 => u64::from_be_bytes(self.cursor.array()?),
            _ => return bad(format!("the byte {first:#04x} at offset {} is no length", self.cursor.at - 1)),
        })
    }

    fn numbers(&mut self, count: usize) -> Parsed {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// Reads a count, runs `read` that often, and returns the count.
    fn repeat(&mut self, mut read: impl FnMut(&mut Outline) -> Parsed) -> Parsed<u64> {
        let count = self.number()?;
        (0..count).try_for_each(|_| read(self)).map(|()| count)
    }
}

impl Text {
    fn bytes(&self) -> u64 {
        match self {
            Text::Integer(_) => 8,
            Text::Plain(range) => range.end - range.start,
            Text::Compressed(_, len) => *len,
        }
    }
}

fn damaged_lzf() -> Stop {
    Stop::Bad("a compressed string is damaged".into())
}
