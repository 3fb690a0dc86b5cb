//! Reads the files that people write or name, up to a limit.
//!
//! A path may lead to a snapshot by mistake, or to a device that never ends. Reading all of that would take the host's
//! memory, and with it the node that runs there.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

/// The maximum size of a file with configuration, users or JSON. 100,000 users take a third of it.
pub const MOST_BYTES: usize = 64 << 20;
/// The maximum nesting of `[` and `{` in YAML. The parser's time grows with the square of it.
const MOST_NESTED: usize = 128;

/// The bytes of a file.
///
/// # Errors
/// The system's error, or [`ErrorKind::FileTooLarge`] beyond [`MOST_BYTES`].
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    read_from(File::open(path)?)
}

/// [`read`] for a file in UTF-8.
///
/// # Errors
/// As for [`read`], or [`ErrorKind::InvalidData`].
pub fn read_text(path: &Path) -> io::Result<String> {
    String::from_utf8(read(path)?).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
}

/// [`read`] for a source that is open already.
///
/// # Errors
/// As for [`read`].
pub fn read_from(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(MOST_BYTES as u64 + 1).read_to_end(&mut bytes)? > MOST_BYTES {
        let text = format!("it is larger than {} MiB, so check that it is the right file", MOST_BYTES >> 20);
        return Err(io::Error::new(ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

/// The text of a file as the parsers read it: without a byte-order mark, UTF-16 as UTF-8, and with line feeds where it has
/// only carriage returns. Other bytes stay as they are, so a password in Latin-1 has the bytes that the file has.
pub fn decoded(bytes: &[u8]) -> Cow<'_, [u8]> {
    let text = match Encoding::for_bom(bytes) {
        None => Cow::Borrowed(bytes),
        Some((encoding, mark)) if encoding == UTF_8 => Cow::Borrowed(&bytes[mark..]),
        Some((encoding, _)) => Cow::Owned(encoding.decode(bytes).0.into_owned().into_bytes()),
    };
    if text.contains(&b'\r') && !text.contains(&b'\n') {
        return text.iter().map(|byte| if *byte == b'\r' { b'\n' } else { *byte }).collect();
    }
    text
}

/// [`decoded`], with U+FFFD in the place of what is not UTF-8.
pub fn text_of(bytes: &[u8]) -> String {
    String::from_utf8_lossy_owned(decoded(bytes).into_owned())
}

/// The text of a password file without the line end and the blank lines after it.
///
/// A password may end with a space, so that stays. But it is seldom meant, and standard error gets a warning.
pub fn password_text<'a>(text: &'a str, file: &Path) -> &'a str {
    let visible = text.trim_end().len();
    let password = &text[..text[visible..].find(['\r', '\n']).map_or(text.len(), |spaces| visible + spaces)];
    if password.len() > visible {
        let warning = "ends with white space, which counts as a part of it. Remove that if logins fail.";
        drop(writeln!(io::stderr(), "[WARNING] The password in {} {warning}", file.display()));
    }
    password
}

/// Checks how deeply a YAML text nests its brackets, before the parser sees it.
///
/// # Errors
/// The line, from 1, at which the nesting passes the limit, and a text that says so.
pub fn check_nesting(yaml: &str) -> Result<(), (usize, String)> {
    let (mut depth, mut line) = (0usize, 1);
    // The byte that ends the current string or comment, the byte before this one, and whether a text without quotes has begun.
    let (mut end, mut previous, mut is_plain) = (None, b'\n', false);
    let mut bytes = yaml.bytes().peekable();
    while let Some(byte) = bytes.next() {
        line += usize::from(byte == b'\n');
        match (end, byte) {
            (Some(b'"'), b'\\') => line += usize::from(bytes.next() == Some(b'\n')),
            (Some(_), _) => end = end.filter(|end| *end != byte),
            (None, b'#') if previous.is_ascii_whitespace() => (end, is_plain) = (Some(b'\n'), false),
            (None, b'"' | b'\'') if !is_plain => end = Some(byte),
            (None, b'[' | b'{') => (depth, is_plain) = (depth + 1, is_plain && depth == 0),
            (None, b']' | b'}') => depth = depth.saturating_sub(1),
            (None, b':') => is_plain &= !bytes.peek().is_none_or(u8::is_ascii_whitespace),
            (None, b'-') => is_plain |= !bytes.peek().is_none_or(u8::is_ascii_whitespace),
            (None, b',') => is_plain = depth == 0,
            (None, b'\n') => is_plain &= depth > 0,
            _ => is_plain |= !byte.is_ascii_whitespace(),
        }
        if depth > MOST_NESTED {
            return Err((
                line,
                format!(
                    "more than {MOST_NESTED} brackets are open here: close them, or put the text in quotes"
                ),
            ));
        }
        previous = byte;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_without_an_end_is_refused() {
        assert_eq!(read(Path::new("/dev/zero")).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    fn a_file_from_windows_or_an_old_mac_reads_as_any_other() {
        let text = "# Zürich\r\nport 1\r\n";
        let marked = format!("\u{feff}{text}");
        let utf16 = |order: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(order));
        for file in [text.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(text_of(&file), text);
        }
        assert_eq!(text_of(b"port 1\rdir /tmp\r"), "port 1\ndir /tmp\n");
        assert_eq!(text_of(b"\xff\xfea\0:"), "a\u{fffd}");
    }

    #[test]
    fn a_password_in_latin_1_keeps_its_bytes() {
        for mark in [&b""[..], b"\xef\xbb\xbf"] {
            assert_eq!(decoded(&[mark, b"requirepass caf\xe9\n"].concat()), &b"requirepass caf\xe9\n"[..]);
        }
    }

    #[test]
    fn only_brackets_outside_of_strings_and_comments_count() {
        for piece in ["[", "{a: ", "[\"]\", ", "['it''s ]', ", "[ # ]\n", "[\"\\\"]\", "] {
            assert!(check_nesting(&format!("a: {}", piece.repeat(200))).is_err(), "{piece}");
        }
        for text in ["rock-'n", "rock - 'n", "a,'b", "a:'b"] {
            assert!(check_nesting(&format!("a: {text}\nb: {}", "[".repeat(200))).is_err(), "{text}");
        }
        for piece in ["a: [b, {c: d}]\n", "a: \"[\"\n", "# [\n", "- '{'\n", "a: [it's]\n"] {
            assert_eq!(check_nesting(&piece.repeat(200)), Ok(()), "{piece}");
        }
    }
}
