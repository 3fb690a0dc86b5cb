//! The ID of a stream's entry: a time and a number that tells apart the entries of one millisecond.

use std::fmt;
use std::ops::Deref;

/// A stream ID, `<ms>-<seq>`. Every entry has a greater one than those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    /// Unix time in ms, unless the client chose another number.
    pub ms: u64,
    /// The sequence number among the entries with the same `ms`.
    pub seq: u64,
}

impl StreamId {
    /// The smallest stream ID, which no entry has.
    pub const MIN: StreamId = StreamId { ms: 0, seq: 0 };
    /// The greatest stream ID.
    pub const MAX: StreamId = StreamId { ms: u64::MAX, seq: u64::MAX };

    /// The next greater stream ID, if there is one.
    pub fn next(self) -> Option<StreamId> {
        match self.seq.checked_add(1) {
            Some(seq) => Some(StreamId { seq, ..self }),
            None => Some(StreamId { ms: self.ms.checked_add(1)?, seq: 0 }),
        }
    }

    /// The next smaller stream ID, if there is one.
    pub fn previous(self) -> Option<StreamId> {
        match self.seq.checked_sub(1) {
            Some(seq) => Some(StreamId { seq, ..self }),
            None => Some(StreamId { ms: self.ms.checked_sub(1)?, seq: u64::MAX }),
        }
    }

    /// Parses `<ms>-<seq>`, or `<ms>` alone, in which case the sequence number is `missing_seq`.
    pub fn parse(text: &[u8], missing_seq: u64) -> Option<StreamId> {
        let mut parts = text.splitn(2, |byte| *byte == b'-');
        let ms = parse_number(parts.next()?)?;
        let seq = parts.next().map_or(Some(missing_seq), parse_number)?;
        Some(StreamId { ms, seq })
    }

    /// The 16 bytes by which an RDB file names an ID: both numbers, most significant byte first.
    pub fn to_bytes(self) -> [u8; 16] {
        ((u128::from(self.ms) << 64) | u128::from(self.seq)).to_be_bytes()
    }

    /// Reads what [`Self::to_bytes`] writes.
    pub fn from_bytes(bytes: [u8; 16]) -> StreamId {
        let both = u128::from_be_bytes(bytes);
        StreamId { ms: (both >> 64) as u64, seq: both as u64 }
    }

    /// The ID as text, `<ms>-<seq>`, as clients read it.
    pub fn text(self) -> IdText {
        let mut text = IdText { bytes: [0; 41], len: 0 };
        let mut digits = itoa::Buffer::new();
        text.push(digits.format(self.ms).as_bytes());
        text.push(b"-");
        text.push(digits.format(self.seq).as_bytes());
        text
    }
}

/// Parses an unsigned number as Redis does: leading zeros and a plus sign are accepted.
fn parse_number(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// The text of an ID.
#[derive(Clone, Copy, Debug)]
pub struct IdText {
    /// Room for two numbers of 20 digits and the dash between them.
    bytes: [u8; 41],
    len: usize,
}

impl IdText {
    fn push(&mut self, part: &[u8]) {
        self.bytes[self.len..self.len + part.len()].copy_from_slice(part);
        self.len += part.len();
    }
}

impl Deref for IdText {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_follow_each_other_over_the_end_of_a_millisecond() {
        let last = StreamId { ms: 5, seq: u64::MAX };
        assert_eq!(last.next(), Some(StreamId { ms: 6, seq: 0 }));
        assert_eq!(last.next().and_then(StreamId::previous), Some(last));
        assert_eq!((StreamId::MAX.next(), StreamId::MIN.previous()), (None, None));
    }

    #[test]
    fn ids_are_read_as_they_are_written() {
        for id in [StreamId::MIN, StreamId::MAX, StreamId { ms: 1_526_919_030_474, seq: 55 }] {
            assert_eq!(StreamId::parse(&id.text(), 0), Some(id));
            assert_eq!(StreamId::parse(id.to_string().as_bytes(), 0), Some(id));
            assert_eq!(StreamId::from_bytes(id.to_bytes()), id);
        }
        assert_eq!(StreamId::parse(b"7", 9), Some(StreamId { ms: 7, seq: 9 }));
        for bad in ["", "-", "-1", "1-", "a", "1-a", "1-2-3", "18446744073709551616", " 1", "1-*"] {
            assert_eq!(StreamId::parse(bad.as_bytes(), 0), None, "{bad}");
        }
    }
}
