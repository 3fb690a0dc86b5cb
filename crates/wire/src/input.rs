//! Reads the files that people write or name, up to a limit.
//!
//! A path may lead to a snapshot by mistake, or to a device that never ends. Reading all of that would take the host's
//! memory, and with it the node that runs there.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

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

/// Checks how deeply a YAML text nests its brackets, before the parser sees it.
///
/// # Errors
/// The line, from 1, at which the nesting passes the limit, and a text that says so.
pub fn check_nesting(yaml: &str) -> Result<(), (usize, String)> {
    let (mut depth, mut line) = (0usize, 1);
    // The byte that ends the current string or comment, the byte before this one, and the last that was no blank.
    let (mut end, mut previous, mut last_sign) = (None, b'\n', b'\n');
    let mut bytes = yaml.bytes();
    while let Some(byte) = bytes.next() {
        line += usize::from(byte == b'\n');
        match (end, byte) {
            (Some(b'"'), b'\\') => line += usize::from(bytes.next() == Some(b'\n')),
            (Some(_), _) => end = end.filter(|end| *end != byte),
            (None, b'#') if previous.is_ascii_whitespace() => end = Some(b'\n'),
            (None, b'"' | b'\'') if b"\n[{,:-'".contains(&last_sign) => end = Some(byte),
            (None, b'[' | b'{') => depth += 1,
            (None, b']' | b'}') => depth = depth.saturating_sub(1),
            _ => {}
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
        if byte != b' ' && byte != b'\t' {
            last_sign = byte;
        }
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
    fn only_brackets_outside_of_strings_and_comments_count() {
        for piece in ["[", "{a: ", "[\"]\", ", "['it''s ]', ", "[ # ]\n", "[\"\\\"]\", "] {
            assert!(check_nesting(&format!("a: {}", piece.repeat(200))).is_err(), "{piece}");
        }
        for piece in ["a: [b, {c: d}]\n", "a: \"[\"\n", "# [\n", "- '{'\n", "a: [it's]\n"] {
            assert_eq!(check_nesting(&piece.repeat(200)), Ok(()), "{piece}");
        }
    }
}
