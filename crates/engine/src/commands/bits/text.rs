//! The bytes of a string value, read in pieces and changed in place, however the value is stored.

use std::borrow::Cow;
use std::ops::Range;

use fearless_simd::{Level, dispatch};
use redoubt_keyspace::object::{EMBEDDED_MAX, Object, ValueMut, ValueRef};
use redoubt_values::Blob;

use crate::error::{CommandError, WRONG_TYPE};

/// The bytes of a string.
#[derive(Debug)]
pub enum Text<'a> {
    /// A short string, in one contiguous slice.
    Short(Cow<'a, [u8]>),
    /// A long string, in shared chunks.
    Long(Cow<'a, Blob>),
}

impl Default for Text<'_> {
    fn default() -> Self {
        Text::Short(Cow::Borrowed(b""))
    }
}

impl<'a> Text<'a> {
    /// The bytes of a string value; an integer's are its digits.
    pub fn of(object: &'a Object) -> Result<Text<'a>, CommandError> {
        match object.value() {
            ValueRef::Int(n) => {
                Ok(Text::Short(Cow::Owned(itoa::Buffer::new().format(n).as_bytes().to_vec())))
            }
            ValueRef::Bytes(bytes) => Ok(Text::Short(Cow::Borrowed(bytes))),
            ValueRef::Blob(blob) => Ok(Text::Long(Cow::Borrowed(blob))),
            _ => Err(WRONG_TYPE),
        }
    }

    /// A copy of the bytes that is independent of the object. Long strings are shared, not copied.
    pub fn into_owned(self) -> Text<'static> {
        match self {
            Text::Short(bytes) => Text::Short(Cow::Owned(bytes.into_owned())),
            Text::Long(blob) => Text::Long(Cow::Owned(blob.into_owned())),
        }
    }

    /// The length of the string, in bytes.
    pub fn len(&self) -> usize {
        match self {
            Text::Short(bytes) => bytes.len(),
            Text::Long(blob) => blob.len(),
        }
    }

    /// The byte at an offset; zero past the end.
    pub fn get(&self, offset: usize) -> u8 {
        let byte = match self {
            Text::Short(bytes) => bytes.get(offset).copied(),
            Text::Long(blob) => blob.get(offset),
        };
        byte.unwrap_or(0)
    }

    /// The bytes of a range in order, in pieces. The range is clamped to the string.
    pub fn pieces(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let (short, long) = match self {
            Text::Short(bytes) => {
                let end = range.end.min(bytes.len());
                (Some(&bytes[range.start.min(end)..end]), None)
            }
            Text::Long(blob) => (None, Some(blob.chunks_in(range))),
        };
        short.into_iter().chain(long.into_iter().flatten())
    }

    /// The number of set bits in a range, which must lie within the string.
    pub fn count_ones(&self, bits: Range<u64>) -> u64 {
        if bits.is_empty() {
            return 0;
        }
        let (first, last) = ((bits.start >> 3) as usize, ((bits.end - 1) >> 3) as usize);
        let all: u64 =
            self.pieces(first..last + 1).map(|piece| dispatch!(Level::new(), _ => count_ones(piece))).sum();
        // Mask the bits outside the range: those before it in the first byte, and those after it in the last.
        let before = self.get(first) & !(0xFF >> (bits.start & 7));
        let behind = self.get(last) & (0x7F >> ((bits.end - 1) & 7));
        all - u64::from(before.count_ones() + behind.count_ones())
    }

    /// The position of the first bit equal to `bit` in a range, which must lie within the string.
    pub fn find(&self, bit: bool, bits: Range<u64>) -> Option<u64> {
        let other = if bit { 0 } else { 0xFF };
        let (first, last) = ((bits.start >> 3) as usize, ((bits.end - 1) >> 3) as usize);
        let in_first = (self.get(first) ^ other) & (0xFF >> (bits.start & 7));
        let (mut at, mut found) = (first, in_first);
        if found == 0 {
            at += 1;
            for piece in self.pieces(first + 1..last + 1) {
                match dispatch!(Level::new(), _ => first_unlike(piece, other)) {
                    Some(index) => {
                        (at, found) = (at + index, piece[index] ^ other);
                        break;
                    }
                    None => at += piece.len(),
                }
            }
        }
        let position = at as u64 * 8 + u64::from(found.leading_zeros());
        (found != 0 && position < bits.end).then_some(position)
    }
}

/// The number of set bits in `bytes`.
#[inline(always)]
fn count_ones(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let mut ones = 0;
    for word in words {
        ones += u64::from(u64::from_ne_bytes(*word).count_ones());
    }
    ones + rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>()
}

/// The offset of the first byte that differs from `byte`.
#[inline(always)]
pub fn first_unlike(bytes: &[u8], byte: u8) -> Option<usize> {
    const STRIDE: usize = 64;
    let alike = |stride: &[u8; STRIDE]| stride.iter().fold(0, |seen, other| seen | (other ^ byte)) == 0;
    let skipped = bytes.as_chunks::<STRIDE>().0.iter().take_while(|stride| alike(stride)).count() * STRIDE;
    bytes[skipped..].iter().position(|other| *other != byte).map(|index| skipped + index)
}

/// Overwrites existing bytes of a string value.
pub fn overwrite(object: &mut Object, offset: usize, bytes: &[u8]) {
    if let ValueMut::Int(n) = object.value_mut() {
        object.set_raw_string(itoa::Buffer::new().format(n).as_bytes());
    }
    match object.value_mut() {
        ValueMut::Bytes(text) => text[offset..offset + bytes.len()].copy_from_slice(bytes),
        _ => object.promote_to_blob().write_at(offset, bytes),
    }
}

/// Pads a string with zeros to `len` bytes, which must exceed its length. A short string stays in its key's allocation.
pub fn grow(object: &mut Object, len: usize) {
    if len > EMBEDDED_MAX {
        return object.promote_to_blob().write_at(len - 1, &[0]);
    }
    let mut bytes = match object.value() {
        ValueRef::Int(n) => n.to_string().into_bytes(),
        ValueRef::Bytes(bytes) => bytes.to_vec(),
        ValueRef::Blob(blob) => blob.read(0..blob.len()).into_owned(),
        other => panic!("only strings grow, not {other:?}"),
    };
    bytes.resize(len, 0);
    object.set_raw_string(&bytes);
}
