//! Zipmaps: how small hashes were packed in files of Redis 2.4 and before. They are only read.
//!
//! Layout: count (a byte, 254 or more if unknown), then for each pair the length of the field, the field, the length of
//! the value, a byte that tells how much room is left behind it, the value, that room; at the end 0xff. A length is
//! a byte up to 253, or 254 and a u32.

const LONG: u8 = 254;
const END: u8 = 0xff;

/// The fields and values of a zipmap, if it is valid.
pub(super) fn read_zipmap(bytes: &[u8]) -> Option<Vec<(&[u8], &[u8])>> {
    let (&count, mut rest) = bytes.split_first()?;
    let mut pairs = Vec::new();
    while *rest.first()? != END {
        let (length, after) = read_length(rest)?;
        let (field, after) = after.split_at_checked(length)?;
        let (length, after) = read_length(after)?;
        let (&room, after) = after.split_first()?;
        let (value, after) = after.split_at_checked(length)?;
        rest = after.get(room as usize..)?;
        pairs.push((field, value));
    }
    let counted = count >= LONG || usize::from(count) == pairs.len();
    (counted && rest.len() == 1).then_some(pairs)
}

fn read_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    match bytes.split_first()? {
        (&END, _) => None,
        (&LONG, rest) => {
            let (length, rest) = rest.split_first_chunk()?;
            Some((u32::from_le_bytes(*length) as usize, rest))
        }
        (&short, rest) => Some((short as usize, rest)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_with_room_behind_and_long_lengths() {
        let map = b"\x02\x03foo\x03\x00bar\x05hello\x05\x02worldxx\xff";
        let pairs = [(&b"foo"[..], &b"bar"[..]), (b"hello", b"world")];
        assert_eq!(read_zipmap(map).as_deref(), Some(&pairs[..]));
        let long = [&b"\x01\x01f\xfe\x2c\x01\0\0\x00"[..], &[b'v'; 300], b"\xff"].concat();
        assert_eq!(read_zipmap(&long).as_deref(), Some(&[(&b"f"[..], &[b'v'; 300][..])][..]));
        assert_eq!(read_zipmap(b"\x00\xff").as_deref(), Some(&[][..]));
    }

    #[test]
    fn unsound_zipmaps_are_refused() {
        let map = b"\x02\x03foo\x03\x00bar\x05hello\x05\x02worldxx\xff";
        for cut in 0..map.len() {
            assert!(read_zipmap(&map[..cut]).is_none(), "cut at {cut}");
        }
        for (at, byte) in [(0, 3), (1, 200), (1, END), (5, 200), (6, 200), (1, LONG)] {
            let mut bytes = *map;
            bytes[at] = byte;
            assert!(read_zipmap(&bytes).is_none(), "{at}");
        }
    }
}
