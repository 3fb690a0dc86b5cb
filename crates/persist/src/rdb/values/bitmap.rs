//! Redis's roaring bitmaps, which are read as the strings that have the same bits.
//!
//! A value is its length in bytes, and a string with the set bits in the portable format of 64-bit roaring bitmaps. Runs
//! of zeros share their memory in the string, as they do after a SETBIT far beyond its end.

use std::ops::Range;

use redoubt_keyspace::object::Value;
use redoubt_values::Blob;
use redoubt_values::blob::{CHUNK, FLAT_MAX};
use roaring::RoaringTreemap;

use super::super::scan::{Scan, Scanner, Stop};
use super::super::{is_of_redis_8_12, kind};

/// The length of the longest bitmap that is read: that of the longest string which SETBIT makes.
pub const MOST_BYTES: u64 = 512 << 20;
/// The name of a longer one.
pub const TOO_LONG: &str = "roaring bitmap of more than 512 MiB";

/// The state of reading a bitmap: its length, once that has been read.
pub(super) struct Reader(Option<u64>);

impl Reader {
    pub(super) fn new(kind: u8, version: u32) -> Option<Self> {
        (kind == kind::BITMAP && is_of_redis_8_12(version)).then_some(Reader(None))
    }

    pub(super) fn read(&mut self, scanner: &mut Scanner) -> Scan<Value> {
        let len = match self.0 {
            Some(len) => len,
            None => *self.0.insert(scanner.number()?),
        };
        if len > MOST_BYTES {
            return Err(Stop::Foreign(TOO_LONG));
        }
        let len = scanner.bounded(len)?;
        let string = scanner.string()?.with_bytes(|portable| string_of(portable, len));
        Ok(string.ok_or_else(|| scanner.corrupt("Invalid bitmap RDB payload"))?)
    }
}

/// The string of `len` bytes that has these bits, if they are well-formed and lie within it.
fn string_of(mut portable: &[u8], len: usize) -> Option<Value> {
    let bits = RoaringTreemap::deserialize_from(&mut portable).ok()?;
    if !portable.is_empty() || bits.max().is_some_and(|last| last / 8 >= len as u64) {
        return None;
    }
    let (mut string, mut chunk, mut start) = (Blob::new(), Vec::new(), 0);
    // All bits lie below 2^32, and so in the first of the 32-bit bitmaps.
    for (_, low) in bits.bitmaps() {
        let mut runs = low.iter();
        while let Some(run) = runs.next_range() {
            let (mut from, end) = (*run.start() as usize, *run.end() as usize + 1);
            while from < end {
                if from / 8 >= start + chunk.len() {
                    string.write_at(start, &chunk);
                    start = from / 8 / CHUNK * CHUNK;
                    chunk = vec![0; CHUNK.min(len - start)];
                }
                let to = end.min((start + CHUNK) * 8);
                set_bits(&mut chunk, from - start * 8..to - start * 8);
                from = to;
            }
        }
    }
    string.write_at(start, &chunk);
    string.write_at(len, &[]);
    Some(if len > FLAT_MAX {
        Value::Blob(Box::new(string))
    } else {
        Value::Bytes(string.read(0..len).into())
    })
}

/// Sets a range of bits that is not empty. Bit 0 is the highest of the first byte.
fn set_bits(bytes: &mut [u8], bits: Range<usize>) {
    let (first, last) = (bits.start / 8, (bits.end - 1) / 8);
    let (head, tail) = (0xFF >> (bits.start % 8), 0xFF << (7 - (bits.end - 1) % 8));
    if first == last {
        bytes[first] |= head & tail;
    } else {
        bytes[first] |= head;
        bytes[first + 1..last].fill(0xFF);
        bytes[last] |= tail;
    }
}
