//! Reads the arguments of CLIENT's smaller subcommands.

use super::SYNTAX;
use crate::resp::number::parse_integer;

/// The error of a name that CLIENT LIST could not show as one field.
pub const BAD_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";

/// Whether CLIENT LIST can show `text` as one field: no blanks, no special characters.
pub fn is_printable(text: &[u8]) -> bool {
    text.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

/// Reads ON or OFF.
///
/// # Errors
/// The text of the error reply.
pub fn on_or_off(word: &[u8]) -> Result<bool, String> {
    match word.to_ascii_lowercase().as_slice() {
        b"on" => Ok(true),
        b"off" => Ok(false),
        _ => Err(SYNTAX.into()),
    }
}

/// The attribute of a client's library that CLIENT SETINFO sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LibraryField {
    /// The library's name (LIB-NAME).
    Name,
    /// The library's version (LIB-VER).
    Version,
}

impl LibraryField {
    /// Parses `LIB-NAME|LIB-VER value`. If this succeeds, `value` is valid as it is.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn parse(attribute: &[u8], value: &[u8]) -> Result<LibraryField, String> {
        let shown = String::from_utf8_lossy(attribute);
        let field = match attribute.to_ascii_lowercase().as_slice() {
            b"lib-name" => LibraryField::Name,
            b"lib-ver" => LibraryField::Version,
            _ => return Err(format!("ERR Unrecognized option '{shown}'")),
        };
        if !is_printable(value) {
            return Err(format!("ERR {shown} cannot contain spaces, newlines or special characters."));
        }
        Ok(field)
    }
}

/// The parsed arguments of CLIENT PAUSE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PauseRequest {
    /// The end of the pause, on the clock of `now_ms`.
    pub until_ms: i64,
    /// The pause holds back ALL commands, not only those that WRITE.
    pub all: bool,
}

impl PauseRequest {
    /// Reads `timeout [WRITE|ALL]`, the timeout in ms from `now_ms` on.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn parse(words: &[&[u8]], now_ms: i64) -> Result<PauseRequest, String> {
        let (timeout, all) = match words {
            [timeout] => (timeout, true),
            [timeout, mode] if mode.eq_ignore_ascii_case(b"all") => (timeout, true),
            [timeout, mode] if mode.eq_ignore_ascii_case(b"write") => (timeout, false),
            [_, _] => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into()),
            _ => return Err(wrong_form("PAUSE")),
        };
        let ms = parse_integer(timeout).ok_or("ERR timeout is not an integer or out of range")?;
        if ms < 0 {
            return Err("ERR timeout is negative".into());
        }
        let until_ms = ms.checked_add(now_ms).ok_or("ERR timeout is out of range")?;
        Ok(PauseRequest { until_ms, all })
    }
}

/// The parsed arguments of CLIENT UNBLOCK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnblockRequest {
    /// The id of the client to unblock, which need not exist.
    pub id: i64,
    /// The client gets an error instead of the reply of a timeout.
    pub error: bool,
}

impl UnblockRequest {
    /// Reads `client-id [TIMEOUT|ERROR]`.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn parse(words: &[&[u8]]) -> Result<UnblockRequest, String> {
        let (id, error) = match words {
            [id] => (id, false),
            [id, reason] if reason.eq_ignore_ascii_case(b"timeout") => (id, false),
            [id, reason] if reason.eq_ignore_ascii_case(b"error") => (id, true),
            [_, _] => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
            _ => return Err(wrong_form("UNBLOCK")),
        };
        let id = parse_integer(id).ok_or("ERR value is not an integer or out of range")?;
        Ok(UnblockRequest { id, error })
    }
}

/// The error of a subcommand with arguments that it does not take.
fn wrong_form(sub: &str) -> String {
    format!("ERR unknown subcommand or wrong number of arguments for '{sub}'. Try CLIENT HELP.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_read_with_their_bounds() {
        let parse = |words: &[&[u8]]| PauseRequest::parse(words, 5);
        assert_eq!(parse(&[b"10"]), Ok(PauseRequest { until_ms: 15, all: true }));
        assert_eq!(parse(&[b"10", b"Write"]), Ok(PauseRequest { until_ms: 15, all: false }));
        assert_eq!(parse(&[b"10", b"some"]), Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into()));
        assert_eq!(parse(&[b"-1"]), Err("ERR timeout is negative".into()));
        assert_eq!(parse(&[b"9223372036854775807"]), Err("ERR timeout is out of range".into()));
        assert!(parse(&[b"1", b"all", b"x"]).unwrap_err().contains("wrong number of arguments for 'PAUSE'"));
    }

    #[test]
    fn orders_to_unblock_are_read() {
        assert_eq!(UnblockRequest::parse(&[b"7"]), Ok(UnblockRequest { id: 7, error: false }));
        assert_eq!(UnblockRequest::parse(&[b"7", b"ERROR"]), Ok(UnblockRequest { id: 7, error: true }));
        assert!(UnblockRequest::parse(&[b"7", b"now"]).unwrap_err().contains("TIMEOUT or ERROR"));
        assert!(UnblockRequest::parse(&[b"x"]).is_err());
    }

    #[test]
    fn a_library_is_told_in_one_field() {
        assert_eq!(LibraryField::parse(b"Lib-Ver", b"1.0"), Ok(LibraryField::Version));
        let error = "ERR lib-name cannot contain spaces, newlines or special characters.";
        assert_eq!(LibraryField::parse(b"lib-name", b"a b"), Err(error.into()));
        assert_eq!(LibraryField::parse(b"x", b"y"), Err("ERR Unrecognized option 'x'".into()));
    }
}
