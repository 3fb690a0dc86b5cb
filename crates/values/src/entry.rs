//! One element as the packed structures hold it: a byte string, or an integer that represents one.
//!
//! A string that is the canonical decimal form of a 64-bit integer is stored as that integer and read back as the same
//! string, so clients never see the difference. [`Entry`] is what a read returns; [`Needle`] is what a search looks
//! for, parsed as an integer only once.

use std::borrow::Cow;

/// An element read from a value, without copying it.
///
/// Two entries of the same bytes may differ in form (a foreign listpack can hold `"5"` as a string);
/// compare with [`Entry::matches`] where that matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entry<'a> {
    /// An element that is stored as its bytes.
    Str(&'a [u8]),
    /// An integer whose decimal form is the element.
    Int(i64),
}

impl<'a> Entry<'a> {
    /// The element's bytes; integers are formatted.
    pub fn to_bytes(self) -> Cow<'a, [u8]> {
        match self {
            Entry::Str(bytes) => Cow::Borrowed(bytes),
            Entry::Int(value) => Cow::Owned(itoa::Buffer::new().format(value).as_bytes().to_vec()),
        }
    }

    /// Calls `f` with the element's bytes, which for an integer live on the stack.
    pub fn with_bytes<R>(self, f: impl FnOnce(&[u8]) -> R) -> R {
        match self {
            Entry::Str(bytes) => f(bytes),
            Entry::Int(value) => f(itoa::Buffer::new().format(value).as_bytes()),
        }
    }

    /// Length of the element in bytes, as STRLEN would count it.
    pub fn byte_len(self) -> usize {
        self.with_bytes(<[u8]>::len)
    }

    /// Whether the element equals `needle`.
    pub fn matches(self, needle: &Needle<'_>) -> bool {
        match self {
            Entry::Str(bytes) => bytes == needle.bytes,
            Entry::Int(value) => needle.int == Some(value),
        }
    }
}

/// An element to search for or to store, with its integer value if it has one.
#[derive(Debug, Clone, Copy)]
pub struct Needle<'a> {
    bytes: &'a [u8],
    int: Option<i64>,
}

impl<'a> Needle<'a> {
    /// Parses `bytes` once for all later comparisons.
    pub fn new(bytes: &'a [u8]) -> Self {
        Needle { bytes, int: canonical_int(bytes) }
    }

    /// The bytes of the element to search for, as given.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The integer value, if the bytes are its canonical decimal form.
    pub fn int(&self) -> Option<i64> {
        self.int
    }
}

/// Bytes of the longest decimal form of an `i64`, the sign included.
const LONGEST_INT: usize = 20;

/// Reads `bytes` as an `i64` only where formatting the result gives `bytes` back: no sign but a
/// leading `-`, no leading zeros, no spaces, no `-0`, no overflow.
pub fn canonical_int(bytes: &[u8]) -> Option<i64> {
    let (negative, digits) = match bytes {
        [b'0'] => return Some(0),
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    if bytes.len() > LONGEST_INT || !matches!(digits.first(), Some(b'1'..=b'9')) {
        return None;
    }
    let mut magnitude = 0u64;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        magnitude = magnitude.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
    }
    if negative { 0i64.checked_sub_unsigned(magnitude) } else { i64::try_from(magnitude).ok() }
}

/// Whether no two of `entries` are equal.
pub fn all_distinct<'a>(entries: impl Iterator<Item = Entry<'a>> + Clone) -> bool {
    // Compare hashes first: they decide nearly every case, without copying any entry.
    let hasher = ahash::RandomState::with_seeds(1, 2, 3, 4);
    let mut hashes: Vec<u64> =
        entries.clone().map(|entry| entry.with_bytes(|bytes| hasher.hash_one(bytes))).collect();
    hashes.sort_unstable();
    if hashes.is_sorted_by(|a, b| a < b) {
        return true;
    }
    let mut texts: Vec<Cow<'_, [u8]>> = entries.map(Entry::to_bytes).collect();
    texts.sort_unstable();
    texts.is_sorted_by(|a, b| a < b)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_canonical_forms_are_integers() {
        for good in ["0", "-1", "7", "9223372036854775807", "-9223372036854775808"] {
            assert_eq!(canonical_int(good.as_bytes()), good.parse().ok(), "{good}");
        }
        for bad in
            ["", "-", "-0", "+1", "01", " 1", "1 ", "1a", "9223372036854775808", "-9223372036854775809"]
        {
            assert_eq!(canonical_int(bad.as_bytes()), None, "{bad}");
        }
        assert_eq!(canonical_int(b"99999999999999999999999"), None);
    }

    #[test]
    fn equal_entries_are_found_whatever_their_form() {
        let distinct = |entries: &[Entry<'_>]| all_distinct(entries.iter().copied());
        assert!(distinct(&[]) && distinct(&[Entry::Int(5), Entry::Str(b"05"), Entry::Str(b"")]));
        assert!(!distinct(&[Entry::Int(5), Entry::Str(b"a"), Entry::Str(b"5")]));
    }

    proptest! {
        #[test]
        fn an_integer_is_read_exactly_when_it_prints_back(bytes in "[-+]?[0-9]{0,21}[ a]?") {
            let read = canonical_int(bytes.as_bytes());
            let expected = bytes.parse::<i64>().ok().filter(|value| value.to_string() == bytes);
            prop_assert_eq!(read, expected);
        }

        #[test]
        fn an_entry_matches_its_own_bytes(value: i64) {
            let text = value.to_string();
            let needle = Needle::new(text.as_bytes());
            prop_assert!(Entry::Int(value).matches(&needle));
            prop_assert!(Entry::Str(text.as_bytes()).matches(&needle));
            prop_assert!(!Entry::Int(value.wrapping_add(1)).matches(&needle));
            prop_assert_eq!(Entry::Int(value).byte_len(), text.len());
            prop_assert!(*Entry::Int(value).to_bytes() == *text.as_bytes());
        }
    }
}
