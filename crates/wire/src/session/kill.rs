//! The filters by which CLIENT KILL and CLIENT LIST select connections: those of Redis, and the further ones of Valkey.
//!
//! Filters test the values from which a connection's line in CLIENT LIST is made, so they select by exactly what that line shows.

use std::collections::BTreeSet;

use super::SYNTAX;
use super::line::{Candidate, Letters};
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
    Name(&'a [u8]),
    LibName(&'a [u8]),
    LibVersion(&'a [u8]),
    /// The connection has all of these flags.
    Flags(Letters),
    /// The connection has all of these capabilities.
    Capabilities(Letters),
    /// The connection is at least so many seconds old.
    Age(u64),
    /// The connection has been idle for at least so many seconds.
    Idle(u64),
    Db(usize),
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

    /// The only kind of client that can match, if the filter names one.
    pub fn kind(&self) -> Option<ClientType> {
        self.tests.iter().find_map(|(name, test)| match test {
            Test::Kind(kind) if name == "type" => Some(*kind),
            _ => None,
        })
    }

    /// Keeps the `clients` that match the filter. `own` is the id of the caller.
    ///
    /// Each test has a loop of its own. If `candidate` is inlined there, the loop reads only the field that it compares,
    /// and not all of a connection's cache lines.
    pub fn retain<C>(&self, clients: &mut Vec<&C>, candidate: impl Fn(&C) -> Candidate<'_>, own: u64) {
        let is_set_to = |shown: &[u8], text: &[u8]| !text.is_empty() && shown == text;
        for (name, test) in &self.tests {
            let wanted = !name.starts_with("not-");
            macro_rules! keep {
                ($client:ident => $passes:expr) => {
                    clients.retain(|client| {
                        let $client = candidate(client);
                        ($passes) == wanted
                    })
                };
            }
            match *test {
                Test::Ids(ref ids) => keep!(it => ids.contains(&it.id)),
                Test::Kind(kind) => keep!(it => it.kind == kind),
                Test::Addr(addr) => keep!(it => it.addr.as_bytes() == addr),
                Test::Laddr(laddr) => keep!(it => it.laddr.as_bytes() == laddr),
                Test::Ip(ip) => keep!(it => host_of(it.addr).map(str::as_bytes) == Some(ip)),
                Test::User(user) => keep!(it => it.user == Some(user)),
                Test::Name(text) => keep!(it => is_set_to(it.name, text)),
                Test::LibName(text) => keep!(it => is_set_to(it.lib_name, text)),
                Test::LibVersion(text) => keep!(it => is_set_to(it.lib_version, text)),
                Test::Flags(letters) => keep!(it => it.flags.contains(letters)),
                Test::Capabilities(letters) => {
                    keep!(it => Letters::of(it.capabilities.unwrap_or_default().bytes()).contains(letters));
                }
                Test::Age(least) => keep!(it => it.age_s >= least),
                Test::Idle(least) => keep!(it => it.idle_s >= least),
                Test::Db(db) => keep!(it => it.db == db),
            }
        }
        if self.skip_me {
            clients.retain(|client| candidate(client).id != own);
        }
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

/// The host of an address with a port, without the brackets of IPv6.
fn host_of(addr: &str) -> Option<&str> {
    addr.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']))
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
                .then(|| Letters::of(value.iter().copied()))
                .ok_or_else(unknown)
        };
        Ok(match option.strip_prefix("not-").unwrap_or(option) {
            "type" => Test::Kind(ClientType::parse(value)?),
            "addr" => Test::Addr(value),
            "laddr" => Test::Laddr(value),
            "ip" => Test::Ip(value),
            "user" if (known.has_user)(value) => Test::User(value),
            "user" => return Err(format!("ERR No such user '{shown}'")),
            "name" => Test::Name(value),
            "lib-name" => Test::LibName(value),
            "lib-ver" => Test::LibVersion(value),
            "flags" => Test::Flags(letters("flags", FLAG_LETTERS)?),
            "capa" => Test::Capabilities(letters("capa", b"r")?),
            "db" => match number(&upper)? {
                db if (0..known.databases as i64).contains(&db) => Test::Db(db as usize),
                _ => {
                    return Err(format!(
                        "ERR {upper} number should be between 0 and {}",
                        known.databases - 1
                    ));
                }
            },
            name @ ("maxage" | "idle") if name == option => match number(name)? {
                ..=0 => return Err(format!("ERR {name} should be greater than 0")),
                secs if name == "idle" => Test::Idle(secs as u64),
                secs => Test::Age(secs as u64),
            },
            _ => return Err(SYNTAX.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client() -> Candidate<'static> {
        Candidate {
            id: 7,
            kind: ClientType::Normal,
            addr: "1.1.1.1:1",
            laddr: "2.2.2.2:2",
            name: b"bob",
            age_s: 50,
            idle_s: 5,
            flags: Letters::of(*b"Pe"),
            db: 2,
            user: Some(b"u"),
            lib_name: b"py",
            lib_version: b"",
            capabilities: Some("r"),
        }
    }

    fn selects(line: &'static str, client: Candidate<'static>, own: u64) -> bool {
        let mut clients = vec![&client];
        parse(line).unwrap().retain(&mut clients, |client| *client, own);
        !clients.is_empty()
    }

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
            assert_eq!(selects(line, client(), own), fits, "{line}");
        }
        assert!(!selects("USER u TYPE normal", Candidate { user: None, ..client() }, 1));
        assert!(selects("IP ::1", Candidate { addr: "[::1]:5", ..client() }, 1));
        assert!(selects("FLAGS N", Candidate { flags: Letters::flags([(false, b'P')]), ..client() }, 1));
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
