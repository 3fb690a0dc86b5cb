//! The listpack: a sequence of strings and integers in one run of bytes.
//!
//! Small lists, sets, hashes and sorted sets, and the nodes of large lists, are listpacks. The
//! bytes are exactly those of Redis's format, so they go into an RDB file and come out of one
//! unchanged:
//!
//! ```text
//! total bytes (u32 LE) | count (u16 LE, 65535: count by walking) | entry … | 0xFF
//! entry: encoding byte(s) | payload | backlen (length of what precedes it, 1 to 5 bytes, read backwards)
//! ```
//!
//! `backlen` is what makes walking from the tail possible. Bytes from outside pass
//! [`ListPack::from_bytes`], which checks all of them; from then on the structure is trusted, so no
//! later read can leave it.

mod cursor;
mod deque;
mod encoding;
#[cfg(test)]
pub(super) mod tests;

use encoding::{Encoded, decode, read, step_back, step_forward};

pub use self::cursor::Cursor;
pub use self::deque::Deque;
use super::Corrupt;
use super::entry::{Entry, Needle};
use super::thin::{Head, Thin};

/// The size of a listpack's header, which precedes the first entry, in bytes.
const HEADER: usize = 6;
/// The size of the total-length field in a listpack's header, in bytes.
const TOTAL: usize = 4;
/// The terminator byte after a listpack's last entry.
const END: u8 = 0xFF;
/// The header's count for a listpack with too many entries to count there.
const COUNT_UNKNOWN: u16 = u16::MAX;

/// A sequence of strings and integers in one run of bytes. It is one machine word, and its allocation is always as
/// large as the bytes need.
#[derive(Clone, PartialEq, Eq)]
#[repr(transparent)]
pub struct ListPack {
    bytes: Thin<Total>,
}

/// The total-length field at the start of a listpack.
#[derive(Debug)]
pub struct Total;

impl Head for Total {
    const TAG: usize = 0;
    const BYTES: usize = TOTAL;

    fn len(head: &[u8]) -> usize {
        u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize
    }
}

/// The byte offset at which a listpack entry starts; valid until the listpack changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position(usize);

impl ListPack {
    /// The most bytes a listpack may hold, so that its total never nears the 32-bit header field.
    pub const MAX_BYTES: usize = 1 << 30;

    /// An empty listpack (7 bytes).
    pub fn new() -> Self {
        ListPack { bytes: Thin::new(&[HEADER as u8 + 1, 0, 0, 0, 0, 0, END]) }
    }

    /// Builds a listpack from the bytes of a file or a peer, after checking every entry.
    pub fn from_bytes(bytes: impl AsRef<[u8]>) -> Result<Self, Corrupt> {
        Ok(ListPack { bytes: Thin::new(&encoding::validate(bytes.as_ref())?) })
    }

    /// Builds a listpack of `entries`, which are written one after the other and then moved once.
    pub fn from_entries<'a>(entries: impl IntoIterator<Item = Entry<'a>>) -> Self {
        let mut bytes = vec![0; HEADER];
        let mut count = 0;
        for entry in entries {
            let mut push = |encoded: Encoded<'_>| {
                let at = bytes.len();
                bytes.resize(at + encoded.len(), 0);
                encoded.write_to(&mut bytes[at..]);
            };
            match entry {
                Entry::Int(value) => push(Encoded::of_int(value)),
                Entry::Str(text) => push(Encoded::of(&Needle::new(text))),
            }
            count += 1;
        }
        bytes.push(END);
        let total = total_field(bytes.len());
        bytes[..TOTAL].copy_from_slice(&total);
        bytes[TOTAL..HEADER].copy_from_slice(&count_field(count));
        ListPack { bytes: Thin::new(&bytes) }
    }

    /// The listpack's bytes, as an RDB file holds them.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The number of entries. In a listpack of 65,535 or more they are counted on each call.
    pub fn len(&self) -> usize {
        match u16::from_le_bytes([self.bytes[TOTAL], self.bytes[TOTAL + 1]]) {
            COUNT_UNKNOWN => self.count(),
            count => usize::from(count),
        }
    }

    #[cold]
    fn count(&self) -> usize {
        let (bytes, mut at, mut count) = (self.as_bytes(), HEADER, 0);
        while bytes[at] != END {
            at = step_forward(bytes, at);
            count += 1;
        }
        count
    }

    /// Whether the listpack has no entries.
    pub fn is_empty(&self) -> bool {
        self.bytes.len() == HEADER + 1
    }

    /// The encoding's name, as OBJECT ENCODING reports it.
    pub fn encoding_name(&self) -> &'static str {
        "listpack"
    }

    /// Moves the listpack's allocation if it is due. That is the only step, so there is no next.
    pub fn defrag(&mut self, mover: &mut crate::Mover) -> Option<usize> {
        self.bytes.defrag(mover);
        None
    }

    /// The size of the listpack's allocation in bytes.
    pub fn memory_usage(&self) -> usize {
        self.bytes.capacity()
    }

    /// Whether an element of `len` bytes may still be added ([`Self::MAX_BYTES`]).
    pub fn has_room_for(&self, len: usize) -> bool {
        self.bytes.len() + len <= Self::MAX_BYTES
    }

    /// Adds an element at the tail.
    pub fn push_back(&mut self, element: &[u8]) {
        self.push_back_needle(&Needle::new(element));
    }

    /// Adds an element at the tail that was already parsed as an integer or a string.
    pub fn push_back_needle(&mut self, element: &Needle<'_>) {
        self.insert_encoded(self.bytes.len() - 1, &Encoded::of(element));
    }

    /// Adds an integer at the tail.
    pub fn push_back_int(&mut self, value: i64) {
        self.insert_encoded(self.bytes.len() - 1, &Encoded::of_int(value));
    }

    /// Adds an element at the head.
    pub fn push_front(&mut self, element: &[u8]) {
        self.insert_encoded(HEADER, &Encoded::of(&Needle::new(element)));
    }

    /// Puts an element before the one at `index`; `index == len()` appends.
    ///
    /// # Panics
    /// Panics if `index > len()`.
    pub fn insert(&mut self, index: usize, element: &[u8]) {
        let at = self.offset_of(index);
        self.insert_encoded(at, &Encoded::of(&Needle::new(element)));
    }

    /// Inserts a pair of elements behind the last pair for which `is_before` holds, or else at the head. The search
    /// begins at the tail.
    pub fn insert_pair(&mut self, pair: [&[u8]; 2], is_before: impl Fn(Entry<'_>, Entry<'_>) -> bool) {
        let (bytes, mut at) = (self.as_bytes(), self.bytes.len() - 1);
        while at > HEADER {
            let second = step_back(bytes, at);
            let first = step_back(bytes, second);
            if is_before(decode(bytes, first), decode(bytes, second)) {
                break;
            }
            at = first;
        }
        let count = self.len() + 2;
        let [first, second] = pair.map(|element| Encoded::of(&Needle::new(element)));
        let len = first.len() + second.len();
        self.resize(at, 0, len);
        second.write_to(first.write_before(self.body_at(at, len)));
        self.set_count(count);
    }

    /// Replaces the element at `index`.
    ///
    /// # Panics
    /// Panics if `index >= len()`.
    pub fn replace(&mut self, index: usize, element: &[u8]) {
        assert!(index < self.len(), "replace({index}) in a listpack of {}", self.len());
        self.replace_at(Position(self.offset_of(index)), element);
    }

    /// Replaces the element at `position`.
    pub fn replace_at(&mut self, position: Position, element: &[u8]) {
        let end = step_forward(&self.bytes, position.0);
        self.splice(position.0, end, &Encoded::of(&Needle::new(element)));
    }

    /// Removes the element at `index`.
    ///
    /// # Panics
    /// Panics if `index >= len()`.
    pub fn remove(&mut self, index: usize) {
        assert!(index < self.len(), "remove({index}) from a listpack of {}", self.len());
        self.remove_at(Position(self.offset_of(index)));
    }

    /// Removes the element found at `position`.
    pub fn remove_at(&mut self, position: Position) {
        let end = step_forward(&self.bytes, position.0);
        self.cut(position.0, end, 1);
    }

    /// Removes the element at `position` and the one after it.
    pub fn remove_pair_at(&mut self, position: Position) {
        let end = step_forward(&self.bytes, self.after(position).0);
        self.cut(position.0, end, 2);
    }

    /// Removes up to `count` elements from `start` on.
    pub fn remove_range(&mut self, start: usize, count: usize) {
        let len = self.len();
        let start = start.min(len);
        let count = count.min(len - start);
        let from = self.offset_of(start);
        let to = if start + count == len {
            self.bytes.len() - 1
        } else {
            (0..count).fold(from, |at, _| step_forward(&self.bytes, at))
        };
        self.cut(from, to, count);
    }

    /// Removes up to `limit` elements equal to `needle`, from the head on or from the tail on, and
    /// returns how many.
    pub fn remove_matching(&mut self, needle: &Needle<'_>, limit: usize, from_tail: bool) -> usize {
        let matching = self.matches(needle);
        let skipped = if from_tail { matching.saturating_sub(limit) } else { 0 };
        let removed = matching.min(limit);
        if removed == 0 {
            return 0;
        }
        let mut seen = 0;
        let kept = self.iter().filter(|entry| {
            let matched = entry.matches(needle);
            seen += usize::from(matched);
            !(matched && (skipped..skipped + removed).contains(&(seen - 1)))
        });
        *self = ListPack::from_entries(kept);
        removed
    }

    /// Moves the elements from `index` on into a listpack of their own.
    ///
    /// # Panics
    /// Panics if `index > len()`.
    pub fn split_off(&mut self, index: usize) -> ListPack {
        let (from, moved) = (self.offset_of(index), self.len() - index);
        let entries = self.bytes.len() - 1 - from;
        let mut tail = ListPack::new();
        tail.insert_bytes(HEADER, &self.bytes[from..from + entries], moved);
        self.cut(from, from + entries, moved);
        tail
    }

    /// Adds all elements of `other` at the tail.
    pub fn append(&mut self, other: &ListPack) {
        self.insert_bytes(self.bytes.len() - 1, &other.bytes[HEADER..other.bytes.len() - 1], other.len());
    }

    /// The element at `index`, found from the nearer end.
    pub fn get(&self, index: usize) -> Option<Entry<'_>> {
        (index < self.len()).then(|| decode(&self.bytes, self.offset_of(index)))
    }

    /// The elements of a range of indexes, which must lie within the listpack. Each end is found by the shorter walk.
    pub fn iter_range(&self, range: std::ops::Range<usize>) -> Iter<'_> {
        let rest = self.iter_from(range.start);
        Iter { back: rest.offset_of(range.len()), left: range.len(), ..rest }
    }

    /// Like [`Self::get`], for this many lookups. For more than a few, one walk lists all elements first.
    pub fn getter<'a>(&'a self, lookups: usize) -> impl Fn(usize) -> Option<Entry<'a>> {
        /// A lookup steps over a quarter of the elements on average, and a step costs about half as much as a read.
        const FEW: usize = 8;
        let listed = if lookups > FEW { Vec::from_iter(self.iter()) } else { Vec::new() };
        move |index| listed.get(index).copied().or_else(|| self.get(index))
    }

    /// The listpack's first element.
    pub fn first(&self) -> Option<Entry<'_>> {
        self.get(0)
    }

    /// The listpack's last element.
    pub fn last(&self) -> Option<Entry<'_>> {
        self.len().checked_sub(1).and_then(|index| self.get(index))
    }

    /// The element at a position that [`Self::find`] gave.
    pub fn at(&self, position: Position) -> Entry<'_> {
        decode(&self.bytes, position.0)
    }

    /// The position of the first element equal to `needle`.
    pub fn find(&self, needle: &Needle<'_>) -> Option<Position> {
        let (bytes, mut at) = (self.as_bytes(), HEADER);
        while bytes[at] != END {
            let (entry, next) = read(bytes, at);
            if entry.matches(needle) {
                return Some(Position(at));
            }
            at = next;
        }
        None
    }

    /// The position of the first key equal to `needle`. Keys are the elements 0, 2, 4, …, each followed by a value.
    pub fn find_key(&self, needle: &Needle<'_>) -> Option<Position> {
        let (bytes, mut at) = (self.as_bytes(), HEADER);
        while bytes[at] != END {
            let (entry, next) = read(bytes, at);
            if entry.matches(needle) {
                return Some(Position(at));
            }
            at = if bytes[next] == END { next } else { step_forward(bytes, next) };
        }
        None
    }

    /// The position of the element after the one at `position`, which must not be the last.
    pub fn after(&self, position: Position) -> Position {
        let next = step_forward(&self.bytes, position.0);
        debug_assert_ne!(self.bytes[next], END, "nothing follows the last element");
        Position(next)
    }

    /// How many elements equal `needle`.
    pub fn matches(&self, needle: &Needle<'_>) -> usize {
        self.iter().filter(|entry| entry.matches(needle)).count()
    }

    /// Iterates over all elements of the listpack, from either end.
    pub fn iter(&self) -> Iter<'_> {
        Iter { bytes: &self.bytes, front: HEADER, back: self.bytes.len() - 1, left: self.len() }
    }

    /// The elements from `index` on, from either end; nothing if `index >= len()`.
    pub fn iter_from(&self, index: usize) -> Iter<'_> {
        self.iter().starting_at(index)
    }

    /// Byte offset of the entry at `index`, or of the terminator for `index == len()`.
    fn offset_of(&self, index: usize) -> usize {
        self.iter().offset_of(index)
    }

    #[inline]
    fn insert_encoded(&mut self, at: usize, element: &Encoded<'_>) {
        let count = self.len() + 1;
        self.splice(at, at, element);
        self.set_count(count);
    }

    /// Inserts the encoded bytes of `entries` entries at offset `at`.
    fn insert_bytes(&mut self, at: usize, bytes: &[u8], entries: usize) {
        let count = self.len() + entries;
        self.resize(at, 0, bytes.len());
        self.body_at(at, bytes.len()).copy_from_slice(bytes);
        self.set_count(count);
    }

    /// Replaces the bytes `from..to` by an encoded element.
    #[inline]
    fn splice(&mut self, from: usize, to: usize, element: &Encoded<'_>) {
        self.resize(from, to - from, element.len());
        element.write_to(self.body_at(from, element.len()));
    }

    /// Removes the bytes `from..to`, which are `entries` entries.
    fn cut(&mut self, from: usize, to: usize, entries: usize) {
        let count = self.len() - entries;
        self.resize(from, to - from, 0);
        self.set_count(count);
    }

    /// Replaces the `old` bytes at `at` by `new` bytes, which are still to be written.
    #[inline(always)]
    fn resize(&mut self, at: usize, old: usize, new: usize) {
        let total = total_field(self.bytes.len() - old + new);
        self.bytes.splice(at, old, new, &total);
    }

    fn body_at(&mut self, at: usize, len: usize) -> &mut [u8] {
        &mut self.bytes.body_mut()[at - TOTAL..][..len]
    }

    fn set_count(&mut self, count: usize) {
        self.body_at(TOTAL, HEADER - TOTAL).copy_from_slice(&count_field(count));
    }
}

fn total_field(total: usize) -> [u8; TOTAL] {
    u32::try_from(total).expect("callers keep to ListPack::MAX_BYTES").to_le_bytes()
}

fn count_field(count: usize) -> [u8; HEADER - TOTAL] {
    u16::try_from(count).unwrap_or(COUNT_UNKNOWN).to_le_bytes()
}

impl Default for ListPack {
    fn default() -> Self {
        Self::new()
    }
}

impl std::fmt::Debug for ListPack {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// An iterator over the elements of a listpack, from either end.
#[derive(Debug, Clone)]
pub struct Iter<'a> {
    bytes: &'a [u8],
    front: usize,
    back: usize,
    left: usize,
}

impl Iter<'_> {
    /// Restricts the iterator to the elements from `index` on.
    pub fn starting_at(self, index: usize) -> Self {
        let index = index.min(self.left);
        Iter { front: self.offset_of(index), left: self.left - index, ..self }
    }

    /// Restricts the iterator to the elements before `end`.
    pub fn ending_at(self, end: usize) -> Self {
        let end = end.min(self.left);
        Iter { back: self.offset_of(end), left: end, ..self }
    }

    /// Where the entry at `index` begins, found from the nearer end.
    fn offset_of(&self, index: usize) -> usize {
        let (bytes, len) = (self.bytes, self.left);
        assert!(index <= len, "index {index} in a listpack of {len}");
        if index <= len / 2 {
            (0..index).fold(self.front, |at, _| step_forward(bytes, at))
        } else {
            (index..len).fold(self.back, |at, _| step_back(bytes, at))
        }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        self.left = self.left.checked_sub(1)?;
        let (entry, next) = read(self.bytes, self.front);
        self.front = next;
        Some(entry)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        self.back = step_back(self.bytes, self.back);
        Some(decode(self.bytes, self.back))
    }
}

impl ExactSizeIterator for Iter<'_> {}

impl<'a> IntoIterator for &'a ListPack {
    type Item = Entry<'a>;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}
