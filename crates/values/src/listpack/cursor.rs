//! A cursor between two elements of a listpack, which moves both ways.
//!
//! Structures that combine several elements (the entries of a stream) navigate with it, and change single elements in
//! place.

use super::encoding::{Encoded, read, step_back, step_forward};
use super::{COUNT_UNKNOWN, END, Entry, HEADER, ListPack, Needle, Position, TOTAL};

/// A position between two elements of a listpack.
#[derive(Debug, Clone, Copy)]
pub struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    /// Reads the element after the cursor, and moves past it.
    #[inline(always)]
    pub fn read(&mut self) -> Option<Entry<'a>> {
        if self.at_end() {
            return None;
        }
        let (entry, next) = read(self.bytes, self.at);
        self.at = next;
        Some(entry)
    }

    /// Reads the element before the cursor, and moves before it.
    pub fn read_back(&mut self) -> Option<Entry<'a>> {
        if self.at == HEADER {
            return None;
        }
        self.at = step_back(self.bytes, self.at);
        Some(read(self.bytes, self.at).0)
    }

    /// Moves the cursor forward over `elements` elements, or to the end.
    #[inline(always)]
    pub fn skip(&mut self, elements: usize) {
        for _ in 0..elements {
            if self.at_end() {
                return;
            }
            self.at = step_forward(self.bytes, self.at);
        }
    }

    /// Moves the cursor back over `elements` elements, or to the beginning.
    pub fn skip_back(&mut self, elements: usize) {
        for _ in 0..elements {
            if self.at == HEADER {
                return;
            }
            self.at = step_back(self.bytes, self.at);
        }
    }

    /// Whether the cursor is after the last element.
    #[inline]
    pub fn at_end(&self) -> bool {
        self.bytes[self.at] == END
    }

    /// The position of the element after the cursor.
    pub fn position(&self) -> Position {
        Position(self.at)
    }
}

impl ListPack {
    /// A cursor before the first element.
    pub fn cursor(&self) -> Cursor<'_> {
        Cursor { bytes: self.as_bytes(), at: HEADER }
    }

    /// A cursor after the last element.
    pub fn cursor_at_end(&self) -> Cursor<'_> {
        Cursor { bytes: self.as_bytes(), at: self.bytes.len() - 1 }
    }

    /// A cursor before the element at `position`.
    pub fn cursor_at(&self, position: Position) -> Cursor<'_> {
        Cursor { bytes: self.as_bytes(), at: position.0 }
    }

    /// Replaces the element at `position` with an integer.
    #[inline]
    pub fn replace_int_at(&mut self, position: Position, value: i64) {
        let end = step_forward(&self.bytes, position.0);
        let encoded = Encoded::of_int(value);
        if encoded.len() == end - position.0 {
            encoded.write_to(self.body_at(position.0, encoded.len()));
        } else {
            self.splice(position.0, end, &encoded);
        }
    }

    /// Adds a record at the tail: some numbers, some strings, and a last number. Faster than one by one.
    #[inline(always)]
    pub fn push_record<'e>(
        &mut self,
        head: &[i64],
        strings: impl ExactSizeIterator<Item = &'e [u8]> + Clone,
        last: i64,
    ) {
        let added = head.len() + strings.len() + 1;
        let head = head.iter().map(|number| Encoded::of_int(*number));
        let strings = strings.map(|bytes| Encoded::of(&Needle::new(bytes)));
        let last = Encoded::of_int(last);
        let at = self.bytes.len() - 1;
        let add = |len, element: Encoded<'_>| len + element.len();
        let len = head.clone().fold(0, add) + strings.clone().fold(0, add) + last.len();
        self.resize(at, 0, len);
        let mut rest = self.body_at(at, len);
        for number in head {
            rest = number.write_before(rest);
        }
        for string in strings {
            rest = string.write_before(rest);
        }
        last.write_to(rest);
        // If the header's element count has already overflowed, it stays "unknown".
        let count = u16::from_le_bytes([self.bytes[TOTAL], self.bytes[TOTAL + 1]]);
        if count != COUNT_UNKNOWN {
            self.set_count(usize::from(count) + added);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_cursor_sees_all_elements_from_both_ends(
            elements in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..90), 0..20), value: i64,
        ) {
            let mut pack = ListPack::new();
            pack.push_record(&[7, value], elements.iter().map(Vec::as_slice), -1);
            let elements = [vec![b"7".to_vec(), value.to_string().into_bytes()], elements, vec![b"-1".to_vec()]].concat();
            let one_by_one = elements.iter().fold(ListPack::new(), |mut pack, element| {
                pack.push_back(element);
                pack
            });
            prop_assert_eq!(&pack, &one_by_one);
            let mut cursor = pack.cursor();
            let forth: Vec<_> = std::iter::from_fn(|| cursor.read()).collect();
            prop_assert!(cursor.at_end());
            let mut back: Vec<_> = std::iter::from_fn(|| cursor.read_back()).collect();
            back.reverse();
            prop_assert_eq!(&forth, &back);
            prop_assert_eq!(forth.len(), elements.len());
            if !elements.is_empty() {
                let index = value.unsigned_abs() as usize % elements.len();
                let mut cursor = pack.cursor();
                cursor.skip(index);
                let position = cursor.position();
                let mut changed = pack.clone();
                changed.replace_int_at(position, value);
                prop_assert_eq!(changed.cursor_at(position).read(), Some(Entry::Int(value)));
                changed.replace(index, &elements[index]);
                prop_assert_eq!(changed, pack);
            }
        }
    }
}
