//! Reads replies in bounded memory: a string beyond a limit is replaced by its length and hash while it arrives.
//!
//! Both sides are read with the same limit, so two replies are equal if their originals are.

use std::io::{self, BufRead, ErrorKind, Read};

use redoubt_admin::link::{is_error, text};
use redoubt_admin::terminal::printable;
use redoubt_wire::resp::number::parse_integer;
use redoubt_wire::resp::value::Value;
use xxhash_rust::xxh3::Xxh3;

/// The format of the verbatim string that stands for a long string. RESP2 has no verbatim strings of its own.
const HASHED: [u8; 3] = *b"xxh";
const LONGEST_LINE: u64 = 64 << 10;
const DEEPEST: usize = 8;

/// How much of each string in a reply is kept.
#[derive(Clone, Copy, Debug)]
pub struct Keep {
    up_to: usize,
    /// The number of bytes at the string's end that do not count.
    tail: usize,
    /// In an inner array every second string is a value, of which less is kept.
    has_pairs: bool,
}

impl Keep {
    /// For values that are only compared.
    pub const VALUES: Keep = Keep { up_to: 512, tail: 0, has_pairs: false };
    /// For names that are sent back in a command, and for pieces of strings.
    pub const NAMES: Keep = Keep { up_to: 4 << 20, tail: 0, has_pairs: false };
    /// For a page of HSCAN or ZSCAN.
    pub const PAIRS: Keep = Keep { has_pairs: true, ..Keep::NAMES };
    /// For a payload of DUMP, whose version and checksum differ between programs.
    pub const PAYLOAD: Keep = Keep { up_to: 2048, tail: 10, has_pairs: false };
}

/// Reads one reply of RESP2. `line` is a buffer that calls share.
pub fn receive(stream: &mut impl BufRead, keep: Keep, line: &mut Vec<u8>) -> io::Result<Value> {
    receive_within(stream, keep, line, DEEPEST)
}

fn receive_within(
    stream: &mut impl BufRead,
    keep: Keep,
    line: &mut Vec<u8>,
    depth: usize,
) -> io::Result<Value> {
    let malformed = || io::Error::new(ErrorKind::InvalidData, "its reply is malformed");
    line.clear();
    let read = stream.take(LONGEST_LINE).read_until(b'\n', line)?;
    let [marker, rest @ .., b'\r', b'\n'] = &line[..] else {
        let has_ended = line.last() != Some(&b'\n') && (read as u64) < LONGEST_LINE;
        return Err(if has_ended { ErrorKind::UnexpectedEof.into() } else { malformed() });
    };
    match (*marker, parse_integer(rest)) {
        (b'+', _) => Ok(Value::Simple(rest.to_vec())),
        (b'-', _) => Ok(Value::Error(rest.to_vec())),
        (b':', Some(number)) => Ok(Value::Integer(number)),
        (b'$' | b'*', Some(-1)) => Ok(Value::Null),
        (b'$', Some(len @ 0..)) => receive_string(stream, len as usize, keep),
        (b'*', Some(count @ 0..)) if depth > 0 => {
            let items = (0..count).map(|at| {
                let is_value = keep.has_pairs && depth < DEEPEST && at % 2 == 1;
                receive_within(stream, if is_value { Keep::VALUES } else { keep }, line, depth - 1)
            });
            items.collect::<io::Result<_>>().map(Value::Array)
        }
        _ => Err(malformed()),
    }
}

fn receive_string(stream: &mut impl Read, len: usize, keep: Keep) -> io::Result<Value> {
    let counted = len.saturating_sub(keep.tail);
    if len <= keep.up_to {
        let mut bytes = vec![0; len + 2];
        stream.read_exact(&mut bytes)?;
        bytes.truncate(counted);
        return Ok(Value::Bulk(bytes));
    }
    let (mut hasher, mut chunk, mut left) = (Xxh3::new(), vec![0; len.min(64 << 10)], counted);
    while left > 0 {
        let size = left.min(chunk.len());
        stream.read_exact(&mut chunk[..size])?;
        hasher.update(&chunk[..size]);
        left -= size;
    }
    stream.read_exact(&mut chunk[..keep.tail + 2])?;
    let text = [&(len as u64).to_le_bytes()[..], &hasher.digest128().to_le_bytes()].concat();
    Ok(Value::Verbatim { format: HASHED, text })
}

/// Whether the value stands for a string that was too long to keep.
pub fn is_hashed(value: &Value) -> bool {
    matches!(value, Value::Verbatim { .. })
}

/// About as many bytes as the server sent for the value.
pub fn size(value: &Value) -> usize {
    16 + match value {
        Value::Bulk(bytes) => bytes.len(),
        Value::Verbatim { text, .. } => text.first_chunk().map_or(0, |len| u64::from_le_bytes(*len) as usize),
        Value::Array(items) => items.iter().map(size).sum(),
        _ => 0,
    }
}

/// A hash of the value, by which a later look sees whether it has changed.
pub fn fingerprint(value: &Value) -> u64 {
    fn feed(value: &Value, hasher: &mut Xxh3) {
        match value {
            Value::Bulk(bytes) | Value::Verbatim { text: bytes, .. } => {
                hasher.update(&bytes.len().to_le_bytes());
                hasher.update(bytes);
            }
            Value::Array(items) => {
                hasher.update(&(!items.len()).to_le_bytes());
                items.iter().for_each(|item| feed(item, hasher));
            }
            other => hasher.update(format!("{other:?};").as_bytes()),
        }
    }
    let mut hasher = Xxh3::new();
    feed(value, &mut hasher);
    hasher.digest()
}

/// The bytes of a string; none for any other reply.
pub fn bytes(value: &Value) -> &[u8] {
    match value {
        Value::Bulk(bytes) | Value::Simple(bytes) => bytes,
        _ => &[],
    }
}

/// The first error among the replies that says nothing about the data. An error that only says that a key, a group or
/// an expiry of elements does not exist, or that the key has another type by now, counts as an empty reply.
pub fn refusal(replies: &[Value]) -> Option<String> {
    let is_about_data = |reply: &Value| {
        ["WRONGTYPE", "NOGROUP", "no such key"].iter().any(|code| is_error(reply, code))
            || is_error(reply, "unknown command")
                && (is_error(reply, "HPEXPIRETIME") || is_error(reply, "SPEXPIRETIME"))
    };
    let found = replies.iter().find(|reply| reply.error_text().is_some() && !is_about_data(reply));
    found.map(|reply| printable(&text(reply)))
}

#[cfg(test)]
mod tests {
    use redoubt_admin::link::items;

    use super::*;

    fn bulk(text: &str, keep: Keep) -> Value {
        let wire = format!("${}\r\n{text}\r\n:7\r\n", text.len());
        let (stream, line) = (&mut wire.as_bytes(), &mut Vec::new());
        let value = receive(stream, keep, line).unwrap();
        assert_eq!(receive(stream, keep, line).unwrap(), Value::Integer(7));
        value
    }

    #[test]
    fn long_strings_shrink_and_still_differ() {
        let long = "x".repeat(200_000);
        let [a, b, c] = ["a", "a", "c"].map(|end| bulk(&format!("{long}{end}"), Keep::VALUES));
        assert!(a == b && a != c && is_hashed(&a) && size(&a) > 200_000);
        assert_ne!(fingerprint(&a), fingerprint(&c));
    }

    #[test]
    fn a_page_of_a_hash_keeps_its_names_and_not_its_values() {
        let long = format!("$9000\r\n{}\r\n", "x".repeat(9000));
        let wire = format!("*2\r\n$1\r\n0\r\n*4\r\n{}", long.repeat(4));
        let page = receive(&mut wire.as_bytes(), Keep::PAIRS, &mut Vec::new()).unwrap();
        assert_eq!(
            items(&items(&page)[1]).iter().map(is_hashed).collect::<Vec<_>>(),
            [false, true, false, true]
        );
    }

    #[test]
    fn the_footer_of_a_payload_does_not_count() {
        for body in ["short".to_owned(), "x".repeat(5000)] {
            let read = |end: &str| bulk(&format!("{body}{end}"), Keep::PAYLOAD);
            assert!(read("a0123456789") == read("a9876543210") && read("a0123456789") != read("b0123456789"));
        }
    }

    #[test]
    fn a_malformed_reply_is_an_error() {
        let deep = "*1\r\n".repeat(20);
        for wire in
            ["", "$5\r\nab", "$-2\r\n", "*9999999999999\r\n", "$99999999999999\r\nx", "?\r\n", "\n", &deep]
        {
            assert!(receive(&mut wire.as_bytes(), Keep::VALUES, &mut Vec::new()).is_err(), "{wire}");
        }
    }
}
