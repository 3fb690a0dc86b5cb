//! AUTH, and HELLO: the version of the protocol, a login and a name in one call.

use super::options::{BAD_NAME, is_printable};
use super::{Host, SYNTAX};
use crate::acl::{DEFAULT_USER, answers};
use crate::resp::number::parse_integer;
use crate::resp::reply::{Protocol, Reply};

/// The parts of a node or Sentinel that AUTH and HELLO need.
pub trait LoginHost: Host {
    /// Logs the caller in as `user`. If the password is wrong, it returns false and adds an entry to the ACL log that names
    /// `command`, as the client typed it.
    fn log_in(&mut self, command: &[u8], user: &[u8], password: &[u8]) -> bool;

    /// Whether the caller has logged in, or the default user needs no password.
    fn may_command(&self) -> bool;

    /// Switches the caller to `wanted`, if given, and returns the version that it speaks now.
    fn switch_protocol(&mut self, wanted: Option<Protocol>) -> Protocol;

    /// HELLO's `mode`: `standalone`, `cluster` or `sentinel`.
    fn mode(&self) -> &'static str;

    /// HELLO's `role`: `master` or `replica`. A Sentinel's reply has no such field.
    fn role(&self) -> Option<&'static str>;

    /// HELLO's `version`.
    fn redis_version(&self) -> &str {
        crate::REDIS_VERSION
    }

    /// HELLO's `availability_zone`, if the server has one.
    fn availability_zone(&self) -> Option<&str> {
        None
    }
}

/// `AUTH [username] password`.
///
/// # Errors
/// The text of the error reply.
pub fn auth(host: &mut impl LoginHost, args: &[&[u8]], reply: &mut Reply) -> Result<(), String> {
    match args[1..] {
        [_] if host.users().default_user().needs_no_password() => return Err(answers::NO_PASSWORD_SET.into()),
        [password] => log_in(host, args[0], DEFAULT_USER, password)?,
        [user, password] => log_in(host, args[0], user, password)?,
        _ => return Err(SYNTAX.into()),
    }
    reply.ok();
    Ok(())
}

/// `HELLO [protover [AUTH username password] [SETNAME clientname]]`. The reply is already in the new version.
///
/// # Errors
/// The text of the error reply.
pub fn hello(host: &mut impl LoginHost, args: &[&[u8]], reply: &mut Reply) -> Result<(), String> {
    let Hello { protocol, login, name } = Hello::parse(&args[1..])?;
    if let Some((user, password)) = login {
        log_in(host, args[0], user, password)?;
    }
    if !host.may_command() {
        return Err(NO_AUTH.into());
    }
    if let Some(name) = name {
        *host.settings().name = name.into();
    }
    reply.protocol = host.switch_protocol(protocol);
    greet(host, reply);
    Ok(())
}

fn log_in(host: &mut impl LoginHost, command: &[u8], user: &[u8], password: &[u8]) -> Result<(), String> {
    if host.log_in(command, user, password) { Ok(()) } else { Err(answers::WRONG_PASSWORD.into()) }
}

fn greet(host: &impl LoginHost, reply: &mut Reply) {
    let (role, zone) = (host.role(), host.availability_zone());
    reply.map(6 + usize::from(role.is_some()) + usize::from(zone.is_some()));
    reply.bulk(b"server");
    reply.bulk(b"redis");
    reply.bulk(b"version");
    reply.bulk(host.redis_version().as_bytes());
    reply.bulk(b"proto");
    reply.integer(if reply.resp3() { 3 } else { 2 });
    reply.bulk(b"id");
    reply.integer(host.caller_id() as i64);
    reply.bulk(b"mode");
    reply.bulk(host.mode().as_bytes());
    if let Some(role) = role {
        reply.bulk(b"role");
        reply.bulk(role.as_bytes());
    }
    reply.bulk(b"modules");
    reply.array(0);
    if let Some(zone) = zone {
        reply.bulk(b"availability_zone");
        reply.bulk(zone.as_bytes());
    }
}

/// The error of HELLO where a login is needed and none was given.
const NO_AUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time";

/// The parsed arguments of HELLO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Hello<'a> {
    /// The protocol version to speak from now on.
    protocol: Option<Protocol>,
    /// The user name and password of HELLO's AUTH option.
    login: Option<(&'a [u8], &'a [u8])>,
    /// The connection's name.
    name: Option<&'a [u8]>,
}

impl<'a> Hello<'a> {
    /// Reads `[protover [AUTH username password] [SETNAME clientname]]`.
    ///
    /// # Errors
    /// The text of the error reply.
    fn parse(words: &[&'a [u8]]) -> Result<Hello<'a>, String> {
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
