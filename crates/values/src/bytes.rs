//! Hashes and comparisons of a few bytes. Keys, names and tags are so short that the call of a library's routine costs more than its work.
//!
//! The unsafe code here uses SSE2, which every x86-64 processor has, and reads only the array that it is given.

#![allow(unsafe_code)]

use std::hash::{BuildHasher, Hasher};
use std::ops::Range;

use ahash::RandomState;

/// The number of hash tags (one byte each) that are compared at once.
const TAGS: usize = 64;

/// The hash of a string. Unlike `hash_one` it does not hash the length first: aHash mixes that in anyway.
#[inline(always)]
pub fn hash_of(hasher: &RandomState, bytes: &[u8]) -> u64 {
    let mut hasher = hasher.build_hasher();
    hasher.write(bytes);
    hasher.finish()
}

/// Whether two strings are equal.
#[inline(always)]
pub fn same(one: &[u8], other: &[u8]) -> bool {
    /// Compares two strings of `N` to 2 `N` bytes by their first and last `N` bytes, which cover them.
    #[inline(always)]
    fn same_ends<const N: usize>(one: &[u8], other: &[u8]) -> bool {
        one.first_chunk::<N>() == other.first_chunk() && one.last_chunk::<N>() == other.last_chunk()
    }
    if one.len() != other.len() {
        return false;
    }
    let len = one.len();
    if len < 8 {
        if len >= 4 {
            same_ends::<4>(one, other)
        } else {
            one.iter().zip(other).all(|(one, other)| one == other)
        }
    } else if len <= 16 {
        same_ends::<8>(one, other)
    } else if len <= 32 {
        same_ends::<16>(one, other)
    } else {
        one == other
    }
}

/// The indices of `tag` in a `range` of `bytes`, counted from the range's start. The range has 64 bytes at most.
#[inline(always)]
pub fn places_of(tag: u8, bytes: &[u8], range: Range<usize>) -> impl Iterator<Item = usize> + use<> {
    debug_assert!(range.len() <= TAGS && range.end <= bytes.len());
    let start = range.start.min(bytes.len().saturating_sub(TAGS));
    places(match bytes[start..].first_chunk::<TAGS>() {
        _ if range.is_empty() => 0,
        Some(window) => all_matches(tag, window) >> (range.start - start) & u64::MAX >> (TAGS - range.len()),
        None => matches(tag, &bytes[range]),
    })
}

/// The indices of `tag` among the first `count` of `tags`. `N` is a multiple of 16 below 64.
#[inline(always)]
pub fn places_among_first<const N: usize>(
    count: usize,
    tag: u8,
    tags: &[u8; N],
) -> impl Iterator<Item = usize> + use<N> {
    const { assert!(N < TAGS) };
    places(all_matches(tag, tags) & ((1 << count) - 1))
}

/// The indices of the set bits, the lowest first.
#[inline(always)]
fn places(mut found: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let place = (found != 0).then(|| found.trailing_zeros() as usize);
        found &= found.wrapping_sub(1);
        place
    })
}

/// A bit mask of the `tags` that equal `tag`, with the lowest bit for the first.
fn matches(tag: u8, tags: &[u8]) -> u64 {
    tags.iter().rev().fold(0, |found, other| found << 1 | u64::from(*other == tag))
}

#[cfg(not(target_arch = "x86_64"))]
fn all_matches<const N: usize>(tag: u8, tags: &[u8; N]) -> u64 {
    memchr::memchr_iter(tag, tags).fold(0, |found, at| found | 1 << at)
}

#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn all_matches<const N: usize>(tag: u8, tags: &[u8; N]) -> u64 {
    use std::arch::x86_64::{_mm_cmpeq_epi8, _mm_loadu_si128, _mm_movemask_epi8, _mm_set1_epi8};
    const { assert!(N.is_multiple_of(16) && N <= TAGS) };
    tags.as_chunks::<16>().0.iter().rev().fold(0, |found, part| {
        // SAFETY: the processor has SSE2, and `part` has the 16 bytes that are loaded.
        let bits = unsafe {
            _mm_movemask_epi8(_mm_cmpeq_epi8(_mm_loadu_si128(part.as_ptr().cast()), _mm_set1_epi8(tag as i8)))
        };
        found << 16 | u64::from(bits as u16)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn tags_are_found_in_their_range_alone(bytes in prop::collection::vec(254..=255u8, 0..150), start in 0usize..150, len in 0usize..=64) {
            let start = start.min(bytes.len());
            let range = start..bytes.len().min(start + len);
            let expected = (0..range.len()).filter(|at| bytes[start + at] == 255);
            prop_assert!(places_of(255, &bytes, range.clone()).eq(expected));
        }

        #[test]
        fn tags_behind_the_count_are_not_found(tags in prop::collection::vec(254..=255u8, 48), count in 0usize..=48) {
            let expected = (0..count).filter(|at| tags[*at] == 255);
            prop_assert!(places_among_first::<48>(count, 255, tags[..].try_into().unwrap()).eq(expected));
        }
    }

    #[test]
    fn a_difference_at_any_place_is_seen() {
        for len in 0..70 {
            let one = vec![b'a'; len];
            assert!(same(&one, &one.clone()) && !same(&one, &vec![b'a'; len + 1]));
            for at in 0..len {
                let mut other = one.clone();
                other[at] = b'b';
                assert!(!same(&one, &other), "byte {at} of {len}");
            }
        }
    }
}
