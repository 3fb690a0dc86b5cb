//! Decodes a configuration file in whichever encoding an editor saved it, and finds invisible causes of errors in it.

use redoubt_wire::directives::{decoded, odd_character};

/// Decodes the bytes of a configuration file into text.
///
/// # Errors
/// Returns a message with the position at which the file is not valid text, and what to do.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = decoded(bytes);
    if let Some(at) = text.iter().position(|byte| *byte == 0) {
        return Err(format!(
            "line {} has a zero byte, as text in UTF-32 has; save the file as UTF-8",
            line(&text, at)
        ));
    }
    let is_utf16 = matches!(bytes, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]);
    match std::str::from_utf8(&text) {
        Ok(text) if is_utf16 && text.contains(char::REPLACEMENT_CHARACTER) => {
            Err("it begins as UTF-16 and is not; save the file as UTF-8".into())
        }
        Ok(text) => Ok(text.to_owned()),
        Err(error) => {
            let at = error.valid_up_to();
            Err(format!(
                "line {} has the byte 0x{:02x}, which is not UTF-8 (an umlaut of an older encoding?); save the file as UTF-8",
                line(&text, at),
                text[at]
            ))
        }
    }
}

/// The first invisible cause of a parse error in a text, with its line.
pub(super) fn invisible(text: &str) -> Option<String> {
    if text.trim().is_empty() {
        return Some("the file is empty; the examples have one to begin with".into());
    }
    text.lines().enumerate().find_map(|(index, line)| {
        let content = line.trim_start();
        let what = if content.starts_with("```") {
            "begins with ```, which belongs to a web page or a chat; remove it".to_owned()
        } else if content.starts_with('#') {
            return None;
        } else if line[..line.len() - content.len()].contains('\t') {
            "is indented with a tab; YAML takes blanks alone".to_owned()
        } else {
            format!("is not what it looks like. {}", odd_character(line)?)
        };
        Some(format!("line {} {what}", index + 1))
    })
}

fn line(bytes: &[u8], at: usize) -> usize {
    1 + bytes[..at].iter().filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Zürich\nnode: a\n";

    #[test]
    fn marks_and_utf16_make_no_difference() {
        let utf16 = |mark: u16, order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            std::iter::once(mark).chain(TEXT.encode_utf16()).flat_map(order).collect()
        };
        for bytes in [
            TEXT.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", TEXT.as_bytes()].concat(),
            utf16(0xFEFF, u16::to_le_bytes),
            utf16(0xFEFF, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), TEXT);
        }
    }

    #[test]
    fn what_is_no_text_is_named_with_its_line() {
        for (bytes, told) in [
            (&b"a: 1\nb: caf\xe9\n"[..], "line 2 has the byte 0xe9, which is not UTF-8"),
            (b"a: 1\0\n", "line 1 has a zero byte"),
            (b"\xff\xfea\0:", "begins as UTF-16 and is not"),
        ] {
            let error = decode(bytes).unwrap_err();
            assert!(error.contains(told) && error.ends_with("save the file as UTF-8"), "{error}");
        }
    }

    #[test]
    fn what_looks_right_and_is_not_is_named() {
        for (text, told) in [
            (" \n", "the file is empty"),
            ("```yaml\na: 1\n```\n", "line 1 begins with ```"),
            ("a:\n\tb: 1\n", "line 2 is indented with a tab"),
            ("a:\u{a0}1\n", "line 1 is not what it looks like. There is a no-break space (U+00A0)"),
            ("# “a”\n\na: “1”\n", "line 3 is not what it looks like. “ is a typographic quote"),
        ] {
            let found = invisible(text).unwrap_or_default();
            assert!(found.starts_with(told), "{text}: {found}");
        }
        assert_eq!(invisible("a: 'é'\t# b\n"), None);
    }
}
