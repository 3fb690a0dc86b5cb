//! Converts text files, as programs and people save them, into the text that the parsers read.
//!
//! PowerShell and Windows editors write a byte-order mark or UTF-16, and very old editors end lines with a carriage return
//! alone. A file says which it is, so none of this is a guess. Other encodings stay as they are: a password in Latin-1
//! has the bytes that the file has.

use std::borrow::Cow;

/// The text of a file: without a byte-order mark, UTF-16 as UTF-8, and with line feeds between its lines. Invalid
/// UTF-16 becomes U+FFFD.
pub fn decoded(bytes: &[u8]) -> Cow<'_, [u8]> {
    let text = match bytes {
        [0xef, 0xbb, 0xbf, text @ ..] => Cow::Borrowed(text),
        [0xff, 0xfe, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => utf16(text, u16::from_be_bytes),
        // Only UTF-16 text without a byte-order mark has a zero as its first or second byte.
        [first, 0, ..] if *first != 0 => utf16(bytes, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => utf16(bytes, u16::from_be_bytes),
        _ => Cow::Borrowed(bytes),
    };
    if text.contains(&b'\r') && !text.contains(&b'\n') {
        return Cow::Owned(text.iter().map(|byte| if *byte == b'\r' { b'\n' } else { *byte }).collect());
    }
    text
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Cow<'_, [u8]> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units = pairs.iter().map(|pair| unit(*pair));
    let mut text: String =
        char::decode_utf16(units).map(|char| char.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
    text.extend(rest.first().map(|_| char::REPLACEMENT_CHARACTER));
    Cow::Owned(text.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_and_utf16_are_taken_away() {
        let text = "# Zürich\r\nport 1\r\n";
        let utf16 = |order: fn(u16) -> [u8; 2], mark: &[u8]| -> Vec<u8> {
            mark.iter().copied().chain(text.encode_utf16().flat_map(order)).collect()
        };
        for file in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            utf16(u16::to_le_bytes, b"\xff\xfe"),
            utf16(u16::to_be_bytes, b"\xfe\xff"),
            utf16(u16::to_le_bytes, b""),
            utf16(u16::to_be_bytes, b""),
        ] {
            assert_eq!(decoded(&file), text.as_bytes());
        }
    }

    #[test]
    fn half_a_character_of_utf16_is_seen() {
        assert_eq!(decoded(b"\xff\xfea\0:"), "a\u{fffd}".as_bytes());
        assert_eq!(decoded(b"\xff\xfe\0\xd8a\0"), "\u{fffd}a".as_bytes());
    }

    #[test]
    fn carriage_returns_alone_end_lines() {
        assert_eq!(decoded(b"port 1\rdir /tmp\r"), &b"port 1\ndir /tmp\n"[..]);
        assert_eq!(decoded(b"port 1\r\ndir /tmp"), &b"port 1\r\ndir /tmp"[..]);
    }

    #[test]
    fn other_bytes_stay() {
        for text in [&b""[..], b"p", b"requirepass caf\xe9\n"] {
            assert_eq!(decoded(text), text);
        }
    }
}
