//! The filters by which CLIENT KILL and CLIENT LIST select connections.

use super::SYNTAX;
use crate::resp::number::parse_integer;
use crate::resp::reply::Reply;

/// The kind of a connection, as the TYPE filter names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientType {
    /// An ordinary client.
    Normal,
    /// A client with subscriptions.
    Pubsub,
    /// A replica of this node.
    Replica,
    /// The link to this node's master.
    Master,
}

impl ClientType {
    /// Parses the argument after TYPE.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn parse(name: &[u8]) -> Result<ClientType, String> {
        match name.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(ClientType::Normal),
            b"pubsub" => Ok(ClientType::Pubsub),
            b"replica" | b"slave" => Ok(ClientType::Replica),
            b"master" => Ok(ClientType::Master),
            _ => Err(format!("ERR Unknown client type '{}'", String::from_utf8_lossy(name))),
        }
    }
}

/// A connection as the filters of CLIENT KILL and CLIENT LIST see it.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The client's id.
    pub id: u64,
    /// The client's type.
    pub kind: ClientType,
    /// The peer's address.
    pub addr: &'a str,
    /// The address that the peer has connected to.
    pub laddr: &'a str,
    /// The user that the client is logged in as; the link to a master has none.
    pub user: Option<&'a [u8]>,
}

/// The filters of CLIENT KILL; a client is closed if it matches all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KillFilter<'a> {
    id: Option<u64>,
    kind: Option<ClientType>,
    addr: Option<&'a [u8]>,
    laddr: Option<&'a [u8]>,
    user: Option<&'a [u8]>,
    skip_me: bool,
    /// The call has the old form, with only an address, which gets a different reply.
    old_form: bool,
}

impl<'a> KillFilter<'a> {
    /// Reads `ip:port`, or pairs of a filter and its value; `has_user` tells whether there is a user of this name.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn parse(words: &[&'a [u8]], has_user: impl Fn(&[u8]) -> bool) -> Result<KillFilter<'a>, String> {
        if let [addr] = words {
            return Ok(KillFilter { addr: Some(addr), old_form: true, ..KillFilter::default() });
        }
        let mut filter = KillFilter { skip_me: true, ..KillFilter::default() };
        let (pairs, []) = words.as_chunks::<2>() else { return Err(SYNTAX.into()) };
        for [option, value] in pairs {
            match option.to_ascii_lowercase().as_slice() {
                b"id" => {
                    let id = parse_integer(value).filter(|id| *id > 0);
                    filter.id = Some(id.ok_or("ERR client-id should be greater than 0")? as u64);
                }
                b"type" => filter.kind = Some(ClientType::parse(value)?),
                b"addr" => filter.addr = Some(value),
                b"laddr" => filter.laddr = Some(value),
                b"user" if has_user(value) => filter.user = Some(value),
                b"user" => return Err(format!("ERR No such user '{}'", String::from_utf8_lossy(value))),
                b"skipme" if value.eq_ignore_ascii_case(b"yes") => filter.skip_me = true,
                b"skipme" if value.eq_ignore_ascii_case(b"no") => filter.skip_me = false,
                _ => return Err(SYNTAX.into()),
            }
        }
        Ok(filter)
    }

    /// The only client that can match, if the filter names an id.
    pub fn id(&self) -> Option<u64> {
        self.id
    }

    /// Whether `client` matches the filter; `own` is the id of the calling client.
    pub fn fits(&self, client: &Candidate<'_>, own: u64) -> bool {
        self.id.is_none_or(|id| client.id == id)
            && self.kind.is_none_or(|kind| client.kind == kind)
            && self.addr.is_none_or(|addr| client.addr.as_bytes() == addr)
            && self.laddr.is_none_or(|laddr| client.laddr.as_bytes() == laddr)
            && self.user.is_none_or(|user| client.user == Some(user))
            && !(self.skip_me && client.id == own)
    }

    /// Writes the reply for `killed` closed connections.
    pub fn answer(&self, killed: usize, reply: &mut Reply) {
        match (self.old_form, killed) {
            (true, 0) => reply.error("ERR No such client"),
            (true, _) => reply.ok(),
            (false, killed) => reply.integer(killed as i64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: Candidate<'static> = Candidate {
        id: 7,
        kind: ClientType::Normal,
        addr: "1.1.1.1:1",
        laddr: "2.2.2.2:2",
        user: Some(b"u"),
    };

    fn parse(line: &'static str) -> Result<KillFilter<'static>, String> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        KillFilter::parse(&words, |user| user == b"u")
    }

    #[test]
    fn every_filter_has_to_fit() {
        for (line, own, fits) in [
            ("1.1.1.1:1", 7, true),
            ("1.1.1.1:2", 7, false),
            ("ID 7", 1, true),
            ("ID 7", 7, false),
            ("ID 7 SKIPME no", 7, true),
            ("TYPE normal USER u LADDR 2.2.2.2:2", 1, true),
            ("TYPE slave USER u", 1, false),
        ] {
            assert_eq!(parse(line).unwrap().fits(&CLIENT, own), fits, "{line}");
        }
        let master = Candidate { user: None, ..CLIENT };
        assert!(!parse("USER u TYPE normal").unwrap().fits(&master, 1));
    }

    #[test]
    fn wrong_filters_are_named() {
        for (line, error) in [
            ("ID 0", "ERR client-id should be greater than 0"),
            ("TYPE x", "ERR Unknown client type 'x'"),
            ("USER x", "ERR No such user 'x'"),
            ("SKIPME maybe", "ERR syntax error"),
            ("ID 1 ADDR", "ERR syntax error"),
        ] {
            assert_eq!(parse(line), Err(error.into()), "{line}");
        }
    }
}
