//! The replies to consecutive commands of a session, as a node keeps them and a note carries them.

use std::collections::VecDeque;

/// The replies to the commands from [`Replies::first`] up to, and not including, [`Replies::next`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Replies {
    first: u64,
    lengths: VecDeque<u32>,
    bytes: VecDeque<u8>,
}

impl Replies {
    /// The least and the most capacity that an emptied value keeps. Between them, that is what its last replies have needed.
    const KEPT_BYTES: (usize, usize) = (1 << 10, 16 << 10);

    /// No replies, before the command `next`.
    pub fn before(next: u64) -> Replies {
        Replies { first: next, lengths: VecDeque::new(), bytes: VecDeque::new() }
    }

    pub fn first(&self) -> u64 {
        self.first
    }

    pub fn next(&self) -> u64 {
        self.first + self.lengths.len() as u64
    }

    /// The bytes that the replies take in a note.
    #[inline]
    pub fn size(&self) -> usize {
        self.bytes.len() + 4 * self.lengths.len()
    }

    /// Adds the next reply, which is shorter than 4 GiB.
    #[inline]
    pub fn push(&mut self, reply: &[u8]) {
        self.lengths.push_back(reply.len() as u32);
        self.bytes.extend(reply);
    }

    /// Drops all replies, and goes on with the command `next`.
    pub fn restart_at(&mut self, next: u64) {
        self.forget_before(u64::MAX);
        self.first = next;
    }

    /// Drops the replies to the commands before `number`.
    pub fn forget_before(&mut self, number: u64) {
        let count = (number.clamp(self.first, self.next()) - self.first) as usize;
        let bytes = self.lengths.drain(..count).map(|length| length as usize).sum::<usize>();
        self.bytes.drain(..bytes);
        self.first += count as u64;
        let (least, most) = Self::KEPT_BYTES;
        if self.lengths.is_empty() && self.bytes.capacity() > (2 * bytes).clamp(least, most) {
            *self = Replies::before(self.first);
        }
    }

    /// Drops the replies to the commands from `number` on, which is at most [`Replies::next`].
    pub fn forget_from(&mut self, number: u64) {
        self.first = self.first.min(number);
        let count = (number - self.first) as usize;
        let bytes = self.lengths.drain(count..).map(|length| length as usize).sum::<usize>();
        self.bytes.truncate(self.bytes.len() - bytes);
    }

    /// Drops the oldest replies until the rest take at most `bytes`.
    #[inline]
    pub fn limit_to(&mut self, bytes: usize) {
        while self.size() > bytes {
            self.forget_before(self.first + 1);
        }
    }

    /// Adds `later` replies. If some are missing in between, the present ones are of no use any more.
    pub fn extend(&mut self, later: &Replies) {
        if later.first != self.next() {
            self.restart_at(later.first);
        }
        self.lengths.extend(&later.lengths);
        let (front, back) = later.bytes.as_slices();
        self.bytes.extend(front);
        self.bytes.extend(back);
    }

    /// All replies in one string.
    pub fn joined(&self) -> Vec<u8> {
        let (front, back) = self.bytes.as_slices();
        [front, back].concat()
    }

    /// The length of what [`Replies::encode`] appends.
    pub fn encoded_len(&self) -> usize {
        12 + self.size()
    }

    /// Appends the first number, the count, the lengths and the replies.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.first.to_le_bytes());
        out.extend((self.lengths.len() as u32).to_le_bytes());
        for length in &self.lengths {
            out.extend(length.to_le_bytes());
        }
        let (front, back) = self.bytes.as_slices();
        out.extend(front);
        out.extend(back);
    }

    pub fn decode(bytes: &[u8]) -> Option<Replies> {
        let (first, bytes) = bytes.split_first_chunk()?;
        let (count, bytes) = bytes.split_first_chunk()?;
        let (lengths, bytes) =
            bytes.split_at_checked((u32::from_le_bytes(*count) as usize).checked_mul(4)?)?;
        let lengths: VecDeque<u32> = lengths.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        let first = u64::from_le_bytes(*first);
        first.checked_add(lengths.len() as u64)?;
        let total: u64 = lengths.iter().copied().map(u64::from).sum();
        (total == bytes.len() as u64).then(|| Replies { first, lengths, bytes: bytes.to_vec().into() })
    }
}
