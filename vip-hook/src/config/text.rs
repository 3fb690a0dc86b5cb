//! Decodes a configuration file in whichever encoding an editor saved it, and finds invisible causes of errors in it.

use redoubt_wire::directives::odd_character;
use redoubt_wire::input::decoded;

/// Decodes the bytes of a configuration file into text.
///
/// # Errors
/// Returns a message with the position at which the file is not valid text, and what to do.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    String::from_utf8(decoded(bytes).into_owned()).map_err(|error| {
        let (text, at) = (error.as_bytes(), error.utf8_error().valid_up_to());
        format!(
            "line {} has the byte 0x{:02x}, which is not UTF-8 (an umlaut of an older encoding?); save the file as UTF-8",
            1 + text[..at].iter().filter(|byte| **byte == b'\n').count(),
            text[at]
        )
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_text_is_named_with_its_line() {
        let error = decode(b"a: 1\nb: caf\xe9\n").unwrap_err();
        assert!(error.starts_with("line 2 has the byte 0xe9, which is not UTF-8"), "{error}");
    }

    #[test]
    fn what_looks_right_and_is_not_is_named() {
        for (text, told) in [
            (" \n", "the file is empty"),
            ("```yaml\na: 1\n```\n", "line 1 begins with ```"),
            ("a\0:\0", "line 1 is not what it looks like. There is a zero byte, as text in UTF-16"),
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
