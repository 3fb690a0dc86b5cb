//! The notes about sessions in the stream.
//!
//! ```text
//! REPLCONF capa session capa <key> <history> <unit bytes> <keep from> <replies>      one string; numbers are little-endian
//! REPLCONF capa session capa <key>                                                   the session has ended
//! ```
//!
//! Like stamps, they stand between units, reach no file, and are a capability that other programs ignore.

use redoubt_wire::resp::reply::put_header;

use super::Key;
use super::replies::Replies;
use crate::stamps::History;

const PREFIX: &[u8] = b"*5\r\n$8\r\nREPLCONF\r\n$4\r\ncapa\r\n$7\r\nsession\r\n$4\r\ncapa\r\n";

/// The write that a note precedes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Write {
    /// The history of the master that has run it.
    pub history: History,
    /// The length of its units, which follow the note at once.
    pub bytes: u64,
}

impl Write {
    /// Stands in a note that only repeats what its master knows.
    pub(super) const NONE: Write = Write { history: History(0), bytes: 0 };
}

/// A note that says how far a session has come.
#[derive(Debug)]
pub(super) struct Progress {
    pub write: Write,
    /// The master keeps no reply to a command before this one.
    pub keep_from: u64,
    pub replies: Replies,
}

/// The text of a note, if the command is one.
#[inline]
pub fn note_text<'a>(args: &[&'a [u8]]) -> Option<&'a [u8]> {
    if let [b"REPLCONF", b"capa", b"session", b"capa", text] = *args { Some(text) } else { None }
}

/// Reads a note's text. The end of a session has no progress.
pub(super) fn parse(text: &[u8]) -> Option<(Key, Option<Progress>)> {
    let (key, rest) = text.split_first_chunk()?;
    if rest.is_empty() {
        return Some((Key(*key), None));
    }
    let (numbers, rest) = rest.split_first_chunk::<24>()?;
    let [history, bytes, keep_from] = [0, 1, 2].map(|at| u64::from_le_bytes(numbers.as_chunks().0[at]));
    let write = Write { history: History(history), bytes };
    Some((Key(*key), Some(Progress { write, keep_from, replies: Replies::decode(rest)? })))
}

pub(super) fn encode_progress(out: &mut Vec<u8>, key: Key, write: Write, keep_from: u64, replies: &Replies) {
    begin(out, key, 24 + replies.encoded_len());
    for number in [write.history.0, write.bytes, keep_from] {
        out.extend(number.to_le_bytes());
    }
    replies.encode(out);
    out.extend(b"\r\n");
}

pub(super) fn encode_end(out: &mut Vec<u8>, key: Key) {
    begin(out, key, 0);
    out.extend(b"\r\n");
}

fn begin(out: &mut Vec<u8>, key: Key, more_bytes: usize) {
    out.extend(PREFIX);
    put_header(out, b'$', (key.0.len() + more_bytes) as i64);
    out.extend(key.0);
}
