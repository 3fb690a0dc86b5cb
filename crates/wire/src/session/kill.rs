//! The filters by which CLIENT KILL and CLIENT LIST select connections: those of Redis, and the further ones of Valkey.
//!
//! Most filters test a field of the connection's line in CLIENT LIST, so they select by exactly what that line shows.

use std::cell::LazyCell;
use std::collections::BTreeSet;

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
            b"master" | b"primary" => Ok(ClientType::Master),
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

/// The errors for a client id that is no number in CLIENT LIST, and for any other wrong one.
pub(super) const NO_ID: &str = "ERR Invalid client ID";
const BAD_ID: &str = "ERR client-id should be greater than 0";

/// The letters that FLAGS accepts: all that Redis or Valkey shows.
const FLAG_LETTERS: &[u8] = b"ABEIMNOPRSTUbcdeirtux";

/// A test of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Test<'a> {
    Ids(BTreeSet<u64>),
    Kind(ClientType),
    Addr(&'a [u8]),
    Laddr(&'a [u8]),
    Ip(&'a [u8]),
    User(&'a [u8]),
    /// The named field of the line has this text, which is not empty.
    Text(&'static str, &'a [u8]),
    /// The named field of the line has all of these letters.
    Letters(&'static str, &'a [u8]),
    /// The named field of the line is at least this number.
    AtLeast(&'static str, i64),
    Db(i64),
}

/// The filters of a call; a client is selected if it matches all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter<'a> {
    /// Each test with its option's name in lower case. One whose name begins with `not-` has to fail.
    tests: Vec<(String, Test<'a>)>,
    skip_me: bool,
    /// The call has the old form of KILL, with only an address, which gets a different reply.
    old_form: bool,
}

/// What the values of filters are checked against.
#[derive(Clone, Copy)]
pub struct Known<'a> {
    /// Whether there is a user of this name.
    pub has_user: &'a dyn Fn(&[u8]) -> bool,
    /// The number of databases.
    pub databases: usize,
}

impl<'a> Filter<'a> {
    /// Reads the arguments of CLIENT KILL: `ip:port`, or filters with their values.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn of_kill(words: &[&'a [u8]], known: Known<'_>) -> Result<Filter<'a>, String> {
        match words {
            [addr] => {
                Ok(Filter { tests: vec![("addr".into(), Test::Addr(addr))], skip_me: false, old_form: true })
            }
            _ => Filter { skip_me: true, ..Filter::default() }.with(words, known, BAD_ID),
        }
    }

    /// Reads the filters of CLIENT LIST with their values.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn of_list(words: &[&'a [u8]], known: Known<'_>) -> Result<Filter<'a>, String> {
        Filter::default().with(words, known, NO_ID)
    }

    /// Adds filters. A repeated one replaces the earlier, except for NOT-ID.
    fn with(mut self, mut words: &[&'a [u8]], known: Known<'_>, no_id: &str) -> Result<Filter<'a>, String> {
        while !words.is_empty() {
            let [option, value, rest @ ..] = words else { return Err(SYNTAX.into()) };
            let option = String::from_utf8_lossy(option).to_ascii_lowercase();
            let test = match option.as_str() {
                "skipme" if value.eq_ignore_ascii_case(b"yes") || value.eq_ignore_ascii_case(b"no") => {
                    (self.skip_me, words) = (value.eq_ignore_ascii_case(b"yes"), rest);
                    continue;
                }
                "id" | "not-id" => {
                    let ids: Vec<i64> = words[1..].iter().map_while(|word| parse_integer(word)).collect();
                    match ids.iter().min() {
                        None => return Err(no_id.into()),
                        Some(..=0) => return Err(BAD_ID.into()),
                        Some(_) => words = &words[1 + ids.len()..],
                    }
                    Test::Ids(ids.into_iter().map(|id| id as u64).collect())
                }
                _ => {
                    words = rest;
                    Test::parse(&option, value, known)?
                }
            };
            match self.tests.iter_mut().find(|(name, _)| *name == option) {
                Some((_, earlier)) => match (earlier, test) {
                    (Test::Ids(ids), Test::Ids(more)) if option == "not-id" => ids.extend(more),
                    (earlier, test) => *earlier = test,
                },
                None => self.tests.push((option, test)),
            }
        }
        Ok(self)
    }

    /// The only clients that can match, if the filter names ids.
    pub fn ids(&self) -> Option<&BTreeSet<u64>> {
        self.tests.iter().find_map(|(name, test)| match test {
            Test::Ids(ids) if name == "id" => Some(ids),
            _ => None,
        })
    }

    /// Whether `client` matches the filter. `line` makes its line of CLIENT LIST, and `own` is the id of the caller.
    pub fn fits(&self, client: &Candidate<'_>, line: impl FnOnce() -> String, own: u64) -> bool {
        let line = LazyCell::new(line);
        let field = |name: &str| {
            line.split(' ')
                .find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
                .unwrap_or_default()
                .as_bytes()
        };
        let passes = |test: &Test<'_>| match *test {
            Test::Ids(ref ids) => ids.contains(&client.id),
            Test::Kind(kind) => client.kind == kind,
            Test::Addr(addr) => client.addr.as_bytes() == addr,
            Test::Laddr(laddr) => client.laddr.as_bytes() == laddr,
            Test::Ip(ip) => client
                .addr
                .rsplit_once(':')
                .is_some_and(|(host, _)| host.trim_matches(['[', ']']).as_bytes() == ip),
            Test::User(user) => client.user == Some(user),
            Test::Text(name, text) => !text.is_empty() && field(name) == text,
            Test::Letters(name, letters) => {
                let shown = field(name);
                letters.iter().all(|letter| shown.contains(letter))
            }
            Test::AtLeast(name, least) => parse_integer(field(name)) >= Some(least),
            Test::Db(db) => parse_integer(field("db")) == Some(db),
        };
        !(self.skip_me && client.id == own)
            && self.tests.iter().all(|(name, test)| passes(test) != name.starts_with("not-"))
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

impl<'a> Test<'a> {
    /// Parses a filter that has one value. `option` is its name in lower case.
    fn parse(option: &str, value: &'a [u8], known: Known<'_>) -> Result<Test<'a>, String> {
        let (shown, upper) = (String::from_utf8_lossy(value), option.to_ascii_uppercase());
        let number =
            |name: &str| parse_integer(value).ok_or(format!("ERR {name} is not an integer or out of range"));
        let letters = |name: &'static str, allowed: &[u8]| {
            let filter = if option == name { "provided" } else { &upper };
            let unknown = || format!("ERR Unknown {name} found in the {filter} filter: {shown}");
            value
                .iter()
                .all(|letter| allowed.contains(letter))
                .then_some(Test::Letters(name, value))
                .ok_or_else(unknown)
        };
        Ok(match option.strip_prefix("not-").unwrap_or(option) {
            "type" => Test::Kind(ClientType::parse(value)?),
            "addr" => Test::Addr(value),
            "laddr" => Test::Laddr(value),
            "ip" => Test::Ip(value),
            "user" if (known.has_user)(value) => Test::User(value),
            "user" => return Err(format!("ERR No such user '{shown}'")),
            "name" => Test::Text("name", value),
            "lib-name" => Test::Text("lib-name", value),
            "lib-ver" => Test::Text("lib-ver", value),
            "flags" => letters("flags", FLAG_LETTERS)?,
            "capa" => letters("capa", b"r")?,
            "db" => match number(&upper)? {
                db if (0..known.databases as i64).contains(&db) => Test::Db(db),
                _ => {
                    return Err(format!(
                        "ERR {upper} number should be between 0 and {}",
                        known.databases - 1
                    ));
                }
            },
            name @ ("maxage" | "idle") if name == option => match number(name)? {
                ..=0 => return Err(format!("ERR {name} should be greater than 0")),
                secs => Test::AtLeast(if name == "idle" { "idle" } else { "age" }, secs),
            },
            _ => return Err(SYNTAX.into()),
        })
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

    const LINE: &str = "id=7 name=bob age=50 idle=5 flags=Pe db=2 lib-name=py lib-ver= capa=r";

    fn parse(line: &'static str) -> Result<Filter<'static>, String> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        Filter::of_kill(&words, Known { has_user: &|user| user == b"u", databases: 16 })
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
            ("ID 3 7 9 NOT-TYPE primary", 1, true),
            ("ID 7 ID 3", 1, false),
            ("NOT-ID 7 NOT-ID 3", 1, false),
            ("MAXAGE 50 IDLE 5 DB 2 NOT-DB 0", 1, true),
            ("MAXAGE 51", 1, false),
            ("IDLE 6", 1, false),
            ("NAME bob LIB-NAME py NOT-LIB-VER 1 IP 1.1.1.1", 1, true),
            ("NAME py", 1, false),
            ("LIB-VER ", 1, false),
            ("IP 1.1.1", 1, false),
            ("FLAGS eP NOT-FLAGS Px", 1, true),
            ("FLAGS N", 1, false),
            ("CAPA r", 1, true),
            ("NOT-CAPA r", 1, false),
        ] {
            assert_eq!(parse(line).unwrap().fits(&CLIENT, || LINE.into(), own), fits, "{line}");
        }
        let master = Candidate { user: None, ..CLIENT };
        assert!(!parse("USER u TYPE normal").unwrap().fits(&master, || unreachable!(), 1));
        assert!(parse("IP ::1").unwrap().fits(&Candidate { addr: "[::1]:5", ..CLIENT }, String::new, 1));
    }

    #[test]
    fn wrong_filters_are_named() {
        for (line, error) in [
            ("ID 0", "ERR client-id should be greater than 0"),
            ("TYPE x", "ERR Unknown client type 'x'"),
            ("USER x", "ERR No such user 'x'"),
            ("SKIPME maybe", "ERR syntax error"),
            ("ID 1 ADDR", "ERR syntax error"),
            ("ID x", "ERR client-id should be greater than 0"),
            ("MAXAGE 0", "ERR maxage should be greater than 0"),
            ("IDLE x", "ERR idle is not an integer or out of range"),
            ("NOT-IDLE 1", "ERR syntax error"),
            ("NOT-DB 16", "ERR NOT-DB number should be between 0 and 15"),
            ("FLAGS Z", "ERR Unknown flags found in the provided filter: Z"),
            ("NOT-FLAGS Z", "ERR Unknown flags found in the NOT-FLAGS filter: Z"),
        ] {
            assert_eq!(parse(line), Err(error.into()), "{line}");
        }
    }
}
