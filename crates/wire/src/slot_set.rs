//! A set of hash slots, as a bitmap.
//!
//! Slot *j* is bit *j* mod 8 of byte *j* / 8, which is the form in which every message on the bus carries the slots
//! that its sender claims. Here the bits are held in words, so that two sets are compared 64 slots at a time.

use std::fmt;

use crate::slots::SLOT_COUNT;

/// The length of a set on the wire, in bytes.
pub const SLOT_BYTES: usize = SLOT_COUNT as usize / 8;
const WORDS: usize = SLOT_COUNT as usize / 64;

/// A set of slots. It takes 2 KiB: share it rather than copy it.
#[derive(Clone, PartialEq, Eq)]
pub struct SlotSet([u64; WORDS]);

impl Default for SlotSet {
    fn default() -> Self {
        SlotSet([0; WORDS])
    }
}

impl SlotSet {
    /// All 16384 slots.
    pub fn full() -> SlotSet {
        SlotSet([u64::MAX; WORDS])
    }

    /// Decodes a slot set from a bus message.
    pub fn from_bytes(bytes: &[u8; SLOT_BYTES]) -> SlotSet {
        let mut set = SlotSet::default();
        for (word, bytes) in set.0.iter_mut().zip(bytes.as_chunks::<8>().0) {
            *word = u64::from_le_bytes(*bytes);
        }
        set
    }

    /// Appends the set in the form of a bus message.
    pub fn write_to(&self, out: &mut Vec<u8>) {
        for word in &self.0 {
            out.extend_from_slice(&word.to_le_bytes());
        }
    }

    /// Whether `slot` is in the set.
    pub fn contains(&self, slot: u16) -> bool {
        self.0[usize::from(slot) / 64] >> (slot % 64) & 1 == 1
    }

    /// Puts `slot` into the set, and says whether it was not there.
    pub fn insert(&mut self, slot: u16) -> bool {
        let added = !self.contains(slot);
        self.0[usize::from(slot) / 64] |= 1 << (slot % 64);
        added
    }

    /// Puts the slots from `first` to `last` into the set, and says whether none of them was there.
    pub fn insert_range(&mut self, first: u16, last: u16) -> bool {
        let mut overlap = 0;
        for word in first / 64..=last / 64 {
            let from = if word == first / 64 { first % 64 } else { 0 };
            let to = if word == last / 64 { last % 64 } else { 63 };
            let bits = (u64::MAX << from) & (u64::MAX >> (63 - to));
            overlap |= self.0[usize::from(word)] & bits;
            self.0[usize::from(word)] |= bits;
        }
        overlap == 0
    }

    /// Takes `slot` out of the set, and says whether it was there.
    pub fn remove(&mut self, slot: u16) -> bool {
        let removed = self.contains(slot);
        self.0[usize::from(slot) / 64] &= !(1 << (slot % 64));
        removed
    }

    /// The number of slots in the set.
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Whether the set has no slots.
    pub fn is_empty(&self) -> bool {
        self.0 == [0; WORDS]
    }

    /// The slots of this set that are not in `other`.
    pub fn without(&self, other: &SlotSet) -> SlotSet {
        let mut rest = self.clone();
        for (word, other) in rest.0.iter_mut().zip(&other.0) {
            *word &= !other;
        }
        rest
    }

    /// The slots that are in both sets.
    pub fn common(&self, other: &SlotSet) -> SlotSet {
        let mut both = self.clone();
        for (word, other) in both.0.iter_mut().zip(&other.0) {
            *word &= other;
        }
        both
    }

    /// Puts all slots of `other` into the set.
    pub fn extend(&mut self, other: &SlotSet) {
        for (word, other) in self.0.iter_mut().zip(&other.0) {
            *word |= other;
        }
    }

    /// The slots, lowest first.
    pub fn iter(&self) -> impl Iterator<Item = u16> + '_ {
        self.0.iter().enumerate().filter(|(_, word)| **word != 0).flat_map(|(i, &word)| {
            let mut left = word;
            std::iter::from_fn(move || {
                let bit = (left != 0).then(|| left.trailing_zeros() as u16)?;
                left &= left - 1;
                Some(i as u16 * 64 + bit)
            })
        })
    }

    /// The set as ranges without gaps, first and last slot of each.
    pub fn ranges(&self) -> Vec<(u16, u16)> {
        let mut ranges = Vec::new();
        let mut from = 0;
        while let Some(first) = self.next(from, false) {
            from = self.end_of_range(first);
            ranges.push((first, from - 1));
        }
        ranges
    }

    /// The first slot from `first` on that is not in the set, or [`SLOT_COUNT`].
    pub fn end_of_range(&self, first: u16) -> u16 {
        self.next(first, true).unwrap_or(SLOT_COUNT)
    }

    /// The first slot from `from` on that is in the set, or that is not if `absent`.
    fn next(&self, from: u16, absent: bool) -> Option<u16> {
        const BLOCK: usize = 16;
        let (unwanted, mut at) = (if absent { u64::MAX } else { 0 }, usize::from(from));
        while at < usize::from(SLOT_COUNT) {
            let rest = (self.0[at / 64] ^ unwanted) >> (at % 64);
            if rest != 0 {
                return Some(at as u16 + rest.trailing_zeros() as u16);
            }
            // Ranges are long, and the words of a block are compared at once.
            let is_unwanted =
                |block: &&[u64; BLOCK]| block.iter().fold(0, |any, word| any | (word ^ unwanted)) == 0;
            at = (at / 64 + 1) * 64;
            if at.is_multiple_of(64 * BLOCK) {
                at += 64 * BLOCK * self.0[at / 64..].as_chunks().0.iter().take_while(is_unwanted).count();
            }
        }
        None
    }
}

/// Formats slots as in `0-99 200-200`.
pub fn ranges_text(slots: &SlotSet) -> String {
    slots.ranges().iter().map(|(first, last)| format!("{first}-{last}")).collect::<Vec<_>>().join(" ")
}

/// Parses the output of [`ranges_text`] for a non-empty set.
pub fn parse_ranges(text: &str) -> Option<SlotSet> {
    let mut slots = SlotSet::default();
    for range in text.split(' ') {
        let (first, last) = range.split_once('-')?;
        let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
        if first > last || last >= SLOT_COUNT || !slots.insert_range(first, last) {
            return None;
        }
    }
    Some(slots)
}

impl FromIterator<u16> for SlotSet {
    fn from_iter<I: IntoIterator<Item = u16>>(slots: I) -> Self {
        let mut set = SlotSet::default();
        for slot in slots {
            set.insert(slot);
        }
        set
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.ranges())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn bits_stand_as_on_the_wire() {
        let mut bytes = [0; SLOT_BYTES];
        bytes[0] = 0b0000_0010;
        bytes[2047] = 0b1000_0000;
        let set = SlotSet::from_bytes(&bytes);
        assert_eq!(set.iter().collect::<Vec<_>>(), [1, 16383]);
        let mut out = Vec::new();
        set.write_to(&mut out);
        assert_eq!(out, bytes);
    }

    proptest! {
        #[test]
        fn a_range_is_inserted_as_its_slots_are(ranges in prop::collection::vec((0..SLOT_COUNT, 0..200_u16), 0..40)) {
            let (mut set, mut model) = (SlotSet::default(), SlotSet::default());
            for (first, more) in ranges {
                let last = (first + more).min(SLOT_COUNT - 1);
                let known = (first..=last).filter(|slot| !model.insert(*slot)).count();
                prop_assert_eq!(set.insert_range(first, last), known == 0);
                prop_assert_eq!(&set, &model);
            }
        }

        #[test]
        fn agrees_with_a_set_of_numbers(
            steps in prop::collection::vec((0..SLOT_COUNT, any::<bool>()), 0..200),
            others in prop::collection::vec(0..SLOT_COUNT, 0..50),
        ) {
            let (mut set, mut model) = (SlotSet::default(), BTreeSet::new());
            for (slot, add) in steps {
                if add {
                    prop_assert_eq!(set.insert(slot), model.insert(slot));
                } else {
                    prop_assert_eq!(set.remove(slot), model.remove(&slot));
                }
            }
            prop_assert_eq!(set.len(), model.len());
            prop_assert_eq!(set.is_empty(), model.is_empty());
            prop_assert!(set.iter().eq(model.iter().copied()));
            let from_ranges: SlotSet = set.ranges().into_iter().flat_map(|(a, b)| a..=b).collect();
            prop_assert_eq!(&from_ranges, &set);
            let others: SlotSet = others.into_iter().collect();
            prop_assert!(set.without(&others).iter().eq(model.iter().copied().filter(|s| !others.contains(*s))));
            prop_assert!(set.common(&others).iter().eq(model.iter().copied().filter(|s| others.contains(*s))));
            let mut all = set.without(&others);
            all.extend(&others);
            prop_assert_eq!(all.len(), set.len() + others.len() - set.common(&others).len());
        }
    }
}
