//! Hash slots: which of the 16384 parts of the key space a key belongs to.
//!
//! The slot is CRC-16/XMODEM of the key modulo 16384. Where a key holds a non-empty tag in
//! braces, only the tag counts (the first `{` and the first `}` after it), so that related
//! keys can be kept in one slot. Source: the Redis cluster specification, "Key distribution
//! model" and "Hash tags".

use std::sync::LazyLock;

/// The number of slots of a cluster.
pub const SLOT_COUNT: u16 = 16384;

/// CRC-16/XMODEM: the polynomial 0x1021, most significant bit first, starting from 0.
const CRC16_TABLE: [u16; 256] = {
    let mut table = [0u16; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 != 0 { crc << 1 ^ 0x1021 } else { crc << 1 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
};

/// Table `n` has the checksum of each byte followed by `n` zeros, so that eight bytes are taken in one step ("slicing
/// by 8": Kounavis and Berry, 2005).
static CRC16_SLICES: [[u16; 256]; 8] = {
    let mut tables = [CRC16_TABLE; 8];
    let mut at = 256;
    while at < 8 * 256 {
        let crc = tables[at / 256 - 1][at % 256];
        tables[at / 256][at % 256] = crc << 8 ^ CRC16_TABLE[(crc >> 8) as usize];
        at += 1;
    }
    tables
};

/// The slot of `key`, below [`SLOT_COUNT`].
#[inline]
pub fn key_slot(key: &[u8]) -> u16 {
    crc16(if has_brace(key) { hash_tag(key).unwrap_or(key) } else { key }) % SLOT_COUNT
}

/// Whether a key has a `{`. Keys are short, so checking eight bytes at a time is over before a call of `memchr` has
/// begun.
#[inline]
fn has_brace(key: &[u8]) -> bool {
    const ONES: u64 = u64::MAX / 0xFF;
    let in_word = |word: &[u8; 8]| {
        let others = u64::from_le_bytes(*word) ^ (ONES * u64::from(b'{'));
        others.wrapping_sub(ONES) & !others & (ONES * 0x80) != 0
    };
    match key.last_chunk() {
        Some(last) => in_word(last) || key.as_chunks().0.iter().any(in_word),
        None => key.contains(&b'{'),
    }
}

/// A key's hash tag: the bytes between the first `{` and the first `}` after it, unless there are none.
#[inline]
pub fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let open = memchr::memchr(b'{', key)?;
    let after = &key[open + 1..];
    let close = memchr::memchr(b'}', after)?;
    (close > 0).then(|| &after[..close])
}

/// A name that begins with `start`, and lies in this slot.
pub fn key_in_slot(start: &str, slot: u16) -> String {
    static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
        let (mut tags, mut missing, mut number) = (vec![0; SLOT_COUNT.into()], SLOT_COUNT, 0u32);
        while missing > 0 {
            number += 1;
            let tag = &mut tags[usize::from(key_slot(number.to_string().as_bytes()))];
            if *tag == 0 {
                (*tag, missing) = (number, missing - 1);
            }
        }
        tags
    });
    format!("{start}:{{{}}}", TAGS[usize::from(slot)])
}

/// CRC-16/XMODEM of `bytes`.
#[inline(always)]
pub fn crc16(bytes: &[u8]) -> u16 {
    let step =
        |word: u64| (0..8).fold(0, |sum, at| sum ^ CRC16_SLICES[at][usize::from((word >> (8 * at)) as u8)]);
    // Leading zeros do not change the checksum, so the leftover bytes go first, padded to one 64-bit word.
    let (odd, words) = bytes.as_rchunks::<8>();
    let first = match bytes.first_chunk() {
        _ if odd.is_empty() => 0,
        Some(word) => step(u64::from_be_bytes(*word) >> (64 - 8 * odd.len())),
        None => step(odd.iter().fold(0, |word, byte| word << 8 | u64::from(*byte))),
    };
    words.iter().fold(first, |crc, word| step(u64::from_be_bytes(*word) ^ u64::from(crc) << 48))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A reference CRC, a bit at a time, to check the table against.
    fn crc16_by_bits(bytes: &[u8]) -> u16 {
        bytes.iter().fold(0, |crc, &byte| {
            (0..8).fold(crc ^ u16::from(byte) << 8, |crc, _| {
                if crc & 0x8000 != 0 { crc << 1 ^ 0x1021 } else { crc << 1 }
            })
        })
    }

    #[test]
    fn check_value_of_the_cluster_specification() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
    }

    #[test]
    fn slots_that_the_redis_documentation_names() {
        assert_eq!(key_slot(b"somekey"), 11058);
        assert_eq!(key_slot(b"foo"), 12182);
        assert_eq!(key_slot(b"bar"), 5061);
        assert_eq!(key_slot(b"hello"), 866);
        assert_eq!(key_slot(b"foo{hash_tag}"), 2515);
        assert_eq!(key_slot(b"bar{hash_tag}"), 2515);
        assert_eq!(key_slot(b""), 0);
    }

    #[test]
    fn a_tag_counts_wherever_it_stands() {
        for (before, behind) in (0..20).flat_map(|before| (0..20).map(move |behind| (before, behind))) {
            let key = format!("{}{{t}}{}", "a".repeat(before), "z".repeat(behind));
            assert_eq!(key_slot(key.as_bytes()), key_slot(b"t"), "{key}");
        }
    }

    #[test]
    fn tags_as_the_specification_explains_them() {
        assert_eq!(hash_tag(b"{user1000}.following"), Some(&b"user1000"[..]));
        assert_eq!(hash_tag(b"foo{}{bar}"), None, "an empty tag means the whole key");
        assert_eq!(hash_tag(b"foo{{bar}}zap"), Some(&b"{bar"[..]));
        assert_eq!(hash_tag(b"foo{bar}{zap}"), Some(&b"bar"[..]));
        assert_eq!(hash_tag(b"foo}{bar"), None);
        assert_eq!(hash_tag(b"foo"), None);
    }

    proptest! {
        #[test]
        fn table_agrees_with_the_definition(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            prop_assert_eq!(crc16(&bytes), crc16_by_bits(&bytes));
        }

        #[test]
        fn keys_with_one_tag_share_its_slot(tag in "[a-z]{1,8}", before in "[a-z]{0,8}", after in "[a-z}{]{0,8}") {
            let key = format!("{before}{{{tag}}}{after}");
            prop_assert_eq!(key_slot(key.as_bytes()), key_slot(tag.as_bytes()));
        }
    }
}
