//! A queue of bytes in one piece, whose positions count from its first byte ever.

/// The capacity that an empty buffer keeps.
const KEPT_BYTES: usize = 128 << 10;

/// Bytes that are appended at the end and consumed at the front.
#[derive(Debug, Default)]
pub struct Buffer {
    bytes: Vec<u8>,
    /// The consumed bytes that are still in `bytes`.
    consumed: usize,
    /// The position of the first byte that is not consumed.
    start: u64,
}

impl Buffer {
    /// The bytes that are not consumed.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[self.consumed..]
    }

    /// The number of these bytes.
    pub fn len(&self) -> usize {
        self.bytes.len() - self.consumed
    }

    /// Whether all bytes are consumed.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Drops the first `count` bytes.
    pub fn consume(&mut self, count: usize) {
        self.consumed += count;
        self.start += count as u64;
        // Moving no more bytes than were consumed keeps the cost of each byte constant.
        if self.consumed >= self.len() {
            self.bytes.drain(..self.consumed);
            self.consumed = 0;
            if self.bytes.is_empty() && self.bytes.capacity() > KEPT_BYTES {
                self.bytes = Vec::new();
            }
        }
    }

    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// The end of the buffer, only to append to.
    pub(super) fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// The bytes from `position` on.
    pub(super) fn since(&self, position: u64) -> &[u8] {
        &self.bytes()[(position - self.start) as usize..]
    }

    pub(super) fn consume_until(&mut self, position: u64) {
        self.consume((position - self.start) as usize);
    }

    pub(super) fn clear(&mut self) {
        self.consume(self.len());
    }

    /// The bytes that the buffer occupies. A large one's spare capacity has never been touched, and takes no memory.
    pub(super) fn memory(&self) -> usize {
        self.bytes.len().max(self.bytes.capacity().min(KEPT_BYTES))
    }
}
