//! The intset: a sorted array of distinct integers, all of 2, 4 or 8 bytes, whichever the widest needs.
//!
//! Small sets of integers are kept so: a binary search finds a member, and the bytes are those
//! of Redis's format, so they go into an RDB file unchanged:
//!
//! ```text
//! width (u32 LE: 2, 4 or 8) | count (u32 LE) | member (LE) …
//! ```

#[cfg(test)]
mod tests;

use rand::{Rng, RngExt};

use super::Corrupt;
use super::thin::{Head, Thin};

/// The size of an intset's header, which precedes the first member, in bytes.
const HEADER: usize = 8;

/// A sorted array of distinct integers. It is one machine word, and its allocation is always as large as the members
/// need.
#[derive(Clone, PartialEq, Eq)]
#[repr(transparent)]
pub struct IntSet {
    bytes: Thin<Header>,
}

/// An intset's header: the members' width and their count, from which its length in bytes follows.
#[derive(Debug)]
pub struct Header;

impl Header {
    fn of(width: usize, count: usize) -> [u8; HEADER] {
        let count = u32::try_from(count).expect("a set turns into a table long before 2^32 members");
        let mut header = [0; HEADER];
        header[..4].copy_from_slice(&(width as u32).to_le_bytes());
        header[4..].copy_from_slice(&count.to_le_bytes());
        header
    }

    fn width(header: &[u8]) -> usize {
        header[0] as usize
    }

    fn count(header: &[u8]) -> usize {
        u32::from_le_bytes([header[4], header[5], header[6], header[7]]) as usize
    }
}

impl Head for Header {
    const TAG: usize = 2;
    const BYTES: usize = HEADER;

    fn len(header: &[u8]) -> usize {
        HEADER + Header::width(header) * Header::count(header)
    }
}

impl IntSet {
    /// An empty intset with the narrowest member width.
    pub fn new() -> Self {
        IntSet { bytes: Thin::new(&Header::of(2, 0)) }
    }

    /// Builds an intset from the bytes of a file or a peer, after checking the order of all members.
    ///
    /// An empty intset is refused, as in Redis: a set without members cannot be a key's value.
    pub fn from_bytes(bytes: impl AsRef<[u8]>) -> Result<Self, Corrupt> {
        let bytes = bytes.as_ref();
        let corrupt = |at, what| Err(Corrupt { structure: "intset", at, what });
        let Some(header) = bytes.first_chunk::<HEADER>() else {
            return corrupt(0, "shorter than its header");
        };
        if !matches!(header, [2 | 4 | 8, 0, 0, 0, ..]) {
            return corrupt(0, "members are not of 2, 4 or 8 bytes");
        }
        if Header::len(header) != bytes.len() {
            return corrupt(4, "count in the header does not fit the bytes there are");
        }
        let set = IntSet { bytes: Thin::new(bytes) };
        let (width, count) = (set.width(), set.len());
        if count == 0 {
            return corrupt(4, "no members");
        }
        if let Some(index) = (1..count).find(|&index| set.at(index - 1) >= set.at(index)) {
            return corrupt(HEADER + index * width, "members are not in ascending order");
        }
        Ok(set)
    }

    /// The intset's bytes, as an RDB file holds them.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The number of members in the intset.
    pub fn len(&self) -> usize {
        Header::count(&self.bytes)
    }

    /// Whether the intset has no members.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The encoding's name, as OBJECT ENCODING reports it.
    pub fn encoding_name(&self) -> &'static str {
        "intset"
    }

    /// Moves the intset's allocation if it is due. That is the only step, so there is no next.
    pub fn defrag(&mut self, mover: &mut crate::Mover) -> Option<usize> {
        self.bytes.defrag(mover);
        None
    }

    /// The size of the intset's allocation in bytes.
    pub fn memory_usage(&self) -> usize {
        self.bytes.capacity()
    }

    /// Adds a member. Returns whether it is new.
    pub fn add(&mut self, value: i64) -> bool {
        let index = match self.search(value) {
            Ok(_) => return false,
            Err(index) => index,
        };
        self.widen(width_of(value));
        let (width, count) = (self.width(), self.len());
        let at = index * width;
        self.bytes.splice(HEADER + at, 0, width, &Header::of(width, count + 1));
        self.bytes.body_mut()[at..at + width].copy_from_slice(&value.to_le_bytes()[..width]);
        true
    }

    /// Removes a member, and returns whether it was there. The members' width stays as it is.
    pub fn remove(&mut self, value: i64) -> bool {
        let Ok(index) = self.search(value) else { return false };
        let (width, count) = (self.width(), self.len());
        self.bytes.splice(HEADER + index * width, width, 0, &Header::of(width, count - 1));
        true
    }

    /// Whether `value` is a member of the intset.
    pub fn contains(&self, value: i64) -> bool {
        self.search(value).is_ok()
    }

    /// The member at `index` in ascending order.
    pub fn get(&self, index: usize) -> Option<i64> {
        (index < self.len()).then(|| self.at(index))
    }

    /// The smallest member of the intset.
    pub fn min(&self) -> Option<i64> {
        self.get(0)
    }

    /// The greatest member of the intset.
    pub fn max(&self) -> Option<i64> {
        self.len().checked_sub(1).map(|index| self.at(index))
    }

    /// A uniformly random member of the intset.
    pub fn random(&self, rng: &mut (impl Rng + ?Sized)) -> Option<i64> {
        (!self.is_empty()).then(|| self.at(rng.random_range(0..self.len())))
    }

    /// All members in ascending order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = i64> + ExactSizeIterator + Clone + '_ {
        (0..self.len()).map(|index| self.at(index))
    }

    fn search(&self, value: i64) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low + (high - low) / 2;
            match self.at(middle).cmp(&value) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
                std::cmp::Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    /// Rewrites all members with at least `width` bytes each.
    fn widen(&mut self, width: usize) {
        if width <= self.width() {
            return;
        }
        let mut wide = Header::of(width, self.len()).to_vec();
        self.iter().for_each(|value| wide.extend_from_slice(&value.to_le_bytes()[..width]));
        self.bytes = Thin::new(&wide);
    }

    fn at(&self, index: usize) -> i64 {
        match self.width() {
            2 => i64::from(i16::from_le_bytes(self.member(index))),
            4 => i64::from(i32::from_le_bytes(self.member(index))),
            _ => i64::from_le_bytes(self.member(index)),
        }
    }

    fn member<const WIDTH: usize>(&self, index: usize) -> [u8; WIDTH] {
        let at = HEADER + index * WIDTH;
        self.bytes[at..at + WIDTH].try_into().expect("the range has WIDTH bytes")
    }

    fn width(&self) -> usize {
        Header::width(&self.bytes)
    }
}

/// The number of bytes needed to store this value.
fn width_of(value: i64) -> usize {
    if i16::try_from(value).is_ok() {
        2
    } else if i32::try_from(value).is_ok() {
        4
    } else {
        8
    }
}

impl Default for IntSet {
    fn default() -> Self {
        Self::new()
    }
}

impl std::fmt::Debug for IntSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
