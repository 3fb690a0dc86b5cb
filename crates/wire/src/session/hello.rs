//! HELLO: the version of the protocol, a login and a name in one call.

use super::options::{BAD_NAME, is_printable};
use crate::resp::number::parse_integer;
use crate::resp::reply::Protocol;

/// The error of HELLO where a login is needed and none was given.
pub const NO_AUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time";

/// What a call of HELLO asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hello<'a> {
    /// The version to speak from now on.
    pub protocol: Option<Protocol>,
    /// User and password.
    pub login: Option<(&'a [u8], &'a [u8])>,
    /// The connection's name.
    pub name: Option<&'a [u8]>,
}

impl<'a> Hello<'a> {
    /// Reads `[protover [AUTH username password] [SETNAME clientname]]`.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn parse(words: &[&'a [u8]]) -> Result<Hello<'a>, String> {
        let mut hello = Hello::default();
        let Some((version, mut rest)) = words.split_first() else { return Ok(hello) };
        hello.protocol = match parse_integer(version) {
            Some(2) => Some(Protocol::Resp2),
            Some(3) => Some(Protocol::Resp3),
            Some(_) => return Err("NOPROTO unsupported protocol version".into()),
            None => return Err("ERR Protocol version is not an integer or out of range".into()),
        };
        while let [option, values @ ..] = rest {
            rest = match (option.to_ascii_lowercase().as_slice(), values) {
                (b"auth", [user, password, rest @ ..]) => {
                    hello.login = Some((user, password));
                    rest
                }
                (b"setname", [name, ..]) if !is_printable(name) => return Err(BAD_NAME.into()),
                (b"setname", [name, rest @ ..]) => {
                    hello.name = Some(name);
                    rest
                }
                _ => {
                    let option = String::from_utf8_lossy(option);
                    return Err(format!("ERR Syntax error in HELLO option '{option}'"));
                }
            };
        }
        Ok(hello)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &'static str) -> Result<Hello<'static>, String> {
        let words: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        Hello::parse(&words)
    }

    #[test]
    fn options_come_in_any_order_and_whole() {
        assert_eq!(parse(""), Ok(Hello::default()));
        let whole = Hello { protocol: Some(Protocol::Resp3), login: Some((b"u", b"p")), name: Some(b"me") };
        assert_eq!(parse("3 SETNAME me auth u p"), Ok(whole));
        assert_eq!(parse("3 AUTH u"), Err("ERR Syntax error in HELLO option 'AUTH'".into()));
        assert_eq!(parse("4"), Err("NOPROTO unsupported protocol version".into()));
        assert!(parse("x").is_err());
        assert_eq!(Hello::parse(&[b"2", b"SETNAME", b"a b"]), Err(BAD_NAME.into()));
    }
}
