//! A blocking connection to one server. Every error names the server.

pub mod dialer;
pub mod info;
pub mod kept;
pub mod migrations;
pub mod nodes;
mod replies;
pub mod sync;
pub mod tls;
pub(crate) mod waits;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io::{self, ErrorKind, Write};
use std::net::{IpAddr, ToSocketAddrs};
use std::str::FromStr;
use std::time::{Duration, Instant, SystemTime};

use redoubt_net::blocking::Connection;
use redoubt_net::tls::Certificates;
use redoubt_net::values::Limits;
use redoubt_wire::resp::value::{Value, encode_command};

pub use self::replies::{Fields, fields, is_error, items, named, records, strings, text, users};
use crate::link::info::Info;
use crate::link::waits::Watched;
use crate::{Error, Kind, Result, error};

/// The timeout for connecting. It is short, so that a dead host does not hold up the survey of the others for long.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the TLS handshake that probes why a plain connection has failed.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// MIGRATE gets the same timeout as the link. Its own error is more informative, so the link waits this much longer.
const GRACE: Duration = Duration::from_millis(500);

/// The shortest `timeout` after which a server closes an idle connection.
const SHORTEST_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// The commands that leave a state in a connection which a new one would lack.
const LEAVE_STATE: [&str; 7] = ["ASKING", "AUTH", "MULTI", "READONLY", "REPLCONF", "SUBSCRIBE", "WATCH"];

/// The address at which a server listens for clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// An IP address without brackets, or a host name.
    pub host: String,
    /// The port, or 0 if the server has none of the wanted kind.
    pub port: u16,
}

impl Address {
    /// The address of a server that another names, unless the host or the port is missing.
    pub fn of(host: &str, port: u16) -> Option<Address> {
        (!host.is_empty() && port != 0).then(|| Address { host: host.into(), port })
    }
}

impl FromStr for Address {
    type Err = Error;

    /// Reads `host:port`, `[::1]:port`, and `host:port@bus` as CLUSTER NODES shows it.
    fn from_str(word: &str) -> Result<Address> {
        let read = || {
            let (host, port) = word.split('@').next()?.rsplit_once(':')?;
            Address::of(host.trim_matches(['[', ']']), port.parse().ok()?).filter(|it| !it.host.contains('/'))
        };
        read()
            .ok_or_else(|| error!("Invalid address format: {word}. Write HOST:PORT, such as 127.0.0.1:7000."))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Credentials for AUTH. A user name needs a password; a password alone is the default user's.
#[derive(Clone, Default)]
pub struct Login {
    /// The user, if it is not the default one.
    pub user: Option<String>,
    /// The password. Without one, AUTH is not sent.
    pub password: Option<String>,
}

impl Login {
    /// The arguments of AUTH.
    pub fn words(&self) -> impl Iterator<Item = &[u8]> {
        self.user.iter().chain(&self.password).map(String::as_bytes)
    }

    fn command(&self) -> Vec<&[u8]> {
        [&b"AUTH"[..]].into_iter().chain(self.words()).collect()
    }
}

/// A pipeline of commands that are sent together.
#[derive(Default)]
pub struct Batch {
    /// The batch's commands, encoded as RESP.
    pub bytes: Vec<u8>,
    /// The number of commands in the batch.
    pub count: usize,
    /// The argument of the batch's last SELECT.
    selects: Option<Vec<u8>>,
    leaves_state: bool,
}

impl Batch {
    /// Appends a command.
    pub fn push(&mut self, command: &[&[u8]]) {
        encode_command(&mut self.bytes, command);
        self.count += 1;
        let is =
            |name: &str| command.first().is_some_and(|first| first.eq_ignore_ascii_case(name.as_bytes()));
        self.leaves_state |= LEAVE_STATE.into_iter().any(is);
        if is("SELECT") {
            self.selects = command.get(1).map(|db| db.to_vec());
        }
    }
}

/// Builds a batch from commands written as lines, with one space between arguments.
impl<S: AsRef<str>> FromIterator<S> for Batch {
    fn from_iter<I: IntoIterator<Item = S>>(lines: I) -> Batch {
        let mut batch = Batch::default();
        lines.into_iter().for_each(|line| batch.push(&words(line.as_ref())));
        batch
    }
}

/// An authenticated connection to a server.
///
/// A server with `timeout` closes the connection while a long verb is busy elsewhere, or waits for the user. The link then
/// connects again before its next command, unless the server has restarted or the connection had a state of its own.
pub struct Link {
    /// The address that was dialled.
    pub address: Address,
    /// The IP address to which the host name resolved.
    pub ip: IpAddr,
    /// The socket, or `None` after a failure: a late reply would be mistaken for that of the next command.
    stream: RefCell<Option<Connection>>,
    /// The connection is plain, and the server has not yet shown that it accepts connections without TLS.
    may_want_tls: Cell<bool>,
    /// `None` once a new connection could not stand in for this one.
    renewal: RefCell<Option<Renewal>>,
    /// Set if another thread may end the link's waits, once its server has been replaced.
    pub(crate) watched: Option<Watched>,
}

/// All that is needed to replace a link's connection.
struct Renewal {
    login: Login,
    tls: Option<Certificates>,
    timeout: Duration,
    db: Option<Vec<u8>>,
    opened_at: Instant,
    used_at: Instant,
}

impl Link {
    /// Connects and logs in. `timeout` limits the wait for each reply.
    pub fn open(
        address: &Address,
        login: &Login,
        tls: Option<&Certificates>,
        timeout: Duration,
    ) -> Result<Link> {
        if address.port == 0 {
            let kind = if tls.is_some() { "TLS" } else { "plain connections" };
            return Err(error!("A node on {} has no port for {kind}: see --tls.", address.host));
        }
        let (stream, ip) = dial(address, tls, timeout).map_err(|error| {
            let kind = match error.kind() {
                ErrorKind::ConnectionRefused => Kind::NotListening,
                ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
                    Kind::Unreachable
                }
                _ => Kind::Other,
            };
            let flags = flags_for(&error, tls.is_some());
            Error::new(kind, format_args!("Could not connect to {address}: {error}{flags}"))
        })?;
        let may_want_tls = Cell::new(tls.is_none());
        let now = Instant::now();
        let renewal = Renewal {
            login: Login::default(),
            tls: tls.cloned(),
            timeout,
            db: None,
            opened_at: now,
            used_at: now,
        };
        let (stream, renewal) = (RefCell::new(Some(stream)), RefCell::new(Some(renewal)));
        let link = Link { address: address.clone(), ip, stream, may_want_tls, renewal, watched: None };
        if login.password.is_some() {
            link.accept_login(login, link.log_in(login)?)?;
        }
        Ok(link)
    }

    /// Like [`Self::accept`], for the reply to `login`. The environment's password may have met a file's user.
    fn accept_login(&self, login: &Login, reply: Value) -> Result<Value> {
        self.accept(reply).map_err(|error| match &login.user {
            Some(user) if error.is_reply("WRONGPASS") && login.password == std::env::var("REDISCLI_AUTH").ok() => {
                error.reword(|said| {
                    format!("{said} The user was {user}, with the password in REDISCLI_AUTH. Unset that, or pass its --user.")
                })
            }
            _ => error,
        })
    }

    /// Sends AUTH, and returns its reply.
    fn log_in(&self, login: &Login) -> Result<Value> {
        let mut renewal = self.renewal.take();
        let reply = self.try_words(&login.command())?;
        if let Some(renewal) = renewal.as_mut().filter(|_| reply.error_text().is_none()) {
            renewal.login = login.clone();
        }
        self.renewal.replace(renewal);
        Ok(reply)
    }

    /// Whether the server has closed the connection. This sends nothing and does not wait.
    pub fn is_closed(&self) -> bool {
        self.stream.borrow().as_ref().is_some_and(is_closed)
    }

    /// Replaces a connection that the server has closed while it was idle. If that fails, the next command does too.
    fn renew_if_closed(&self, renewal: &Renewal) -> Option<()> {
        let is_idle = renewal.used_at.elapsed() >= SHORTEST_IDLE_TIMEOUT;
        if !is_idle || !self.is_closed() {
            return None;
        }
        let new = Link::open(&self.address, &renewal.login, renewal.tls.as_ref(), renewal.timeout).ok()?;
        let age_secs = renewal.opened_at.elapsed().as_secs();
        // Uptimes count whole seconds, of a clock that a server reads only now and then.
        new.info("INFO server").ok()?.uptime_in_seconds.filter(|uptime| uptime + 1 >= age_secs)?;
        if let Some(db) = &renewal.db {
            new.call_words(&[b"SELECT", db]).ok()?;
        }
        (new.ip == self.ip).then(|| self.stream.swap(&new.stream))
    }

    /// Runs a command that is written as a line. An error reply becomes an `Err`.
    pub fn call(&self, line: impl AsRef<str>) -> Result<Value> {
        self.call_words(&words(line.as_ref()))
    }

    /// Runs a command whose arguments may hold any bytes. An error reply becomes an `Err`.
    pub fn call_words(&self, command: &[&[u8]]) -> Result<Value> {
        self.accept(self.try_words(command)?)
    }

    /// Runs a command that is written as a line. An error reply is returned as a value.
    pub fn try_call(&self, line: impl AsRef<str>) -> Result<Value> {
        self.try_words(&words(line.as_ref()))
    }

    /// Runs a command whose arguments may hold any bytes. An error reply is returned as a value.
    pub fn try_words(&self, command: &[&[u8]]) -> Result<Value> {
        let mut batch = Batch::default();
        batch.push(command);
        Ok(self.try_all(&batch)?.remove(0))
    }

    /// Runs all commands, and fails with the first error reply.
    pub fn call_all(&self, batch: &Batch) -> Result<Vec<Value>> {
        self.try_all(batch)?.into_iter().map(|reply| self.accept(reply)).collect()
    }

    /// Runs all commands. Error replies are returned as values.
    pub fn try_all(&self, batch: &Batch) -> Result<Vec<Value>> {
        let replies: Result<Vec<Value>> = self.with_renewed_stream(|stream| {
            stream.write_all(&batch.bytes)?;
            (0..batch.count).map(|_| Ok(stream.receive()?)).collect()
        });
        let renewal = self.renewal.take().filter(|_| !batch.leaves_state);
        self.renewal.replace(renewal.map(|old| Renewal { db: batch.selects.clone().or(old.db), ..old }));
        if self.may_want_tls.take() && replies.is_err() && self.speaks_tls() {
            return Err(error!(
                "Node {} speaks TLS on this port. Pass --tls and --cacert: see --help.",
                self.address
            ));
        }
        replies
    }

    fn speaks_tls(&self) -> bool {
        let address = [(self.ip, self.address.port).into()];
        tls::for_probing().is_some_and(|any| {
            Connection::open(address, PROBE_TIMEOUT, Limits::default(), Some(&any)).is_ok()
        })
    }

    /// Sends commands, and leaves their replies to the caller.
    pub fn send(&self, batch: &Batch) -> Result {
        self.with_stream(|stream| stream.write_all(&batch.bytes))
    }

    /// The IP addresses in the server's certificate.
    pub fn certified(&self) -> Option<Vec<IpAddr>> {
        Some(self.stream.borrow().as_ref()?.stream().peer_certificate()?.addresses)
    }

    /// Lends the connection to `work`. After a failure the link cannot be used again.
    pub fn with_stream<T>(&self, work: impl FnOnce(&mut Connection) -> io::Result<T>) -> Result<T> {
        // Nothing is known of the state in which `work` leaves the connection.
        self.renewal.take();
        let address = &self.address;
        let mut stream =
            self.stream.take().ok_or_else(|| format!("The connection to {address} was lost."))?;
        let is_tls = stream.stream().is_tls();
        let wait = self.watched.as_ref().and_then(|watched| watched.begin(address, stream.stream().tcp()));
        let done = work(&mut stream).map_err(|error| match error.kind() {
            _ if wait.as_ref().is_some_and(|wait| wait.is_cut()) => {
                self.may_want_tls.set(false);
                Error::passing(format!("Node {address} is silent, and another has taken its place."))
            }
            ErrorKind::TimedOut => {
                // A port for TLS closes a plain connection at once.
                self.may_want_tls.set(false);
                Error::passing(format!("Node {address} does not answer in time (--timeout)."))
            }
            ErrorKind::UnexpectedEof => error!("Node {address} closed the connection."),
            _ => error!("The connection to {address} failed: {error}{}", flags_for(&error, is_tls)),
        })?;
        self.stream.replace(Some(stream));
        Ok(done)
    }

    /// Like [`Link::with_stream`], for work that leaves the connection as it found it. So one that the server has closed
    /// can still be replaced.
    pub fn with_renewed_stream<T>(&self, work: impl FnOnce(&mut Connection) -> io::Result<T>) -> Result<T> {
        let renewal = self.renewal.take();
        if let Some(renewal) = &renewal {
            self.renew_if_closed(renewal);
        }
        let done = self.with_stream(work)?;
        self.renewal.replace(renewal.map(|renewal| Renewal { used_at: Instant::now(), ..renewal }));
        Ok(done)
    }

    /// Turns an error reply into an error.
    pub fn accept(&self, reply: Value) -> Result<Value> {
        if reply.error_text().is_none() {
            return Ok(reply);
        }
        let hint = if is_error(&reply, "NOAUTH") { " Pass the password: see --help." } else { "" };
        let said = format!("Node {} replied with error: {}{hint}", self.address, text(&reply));
        Err(Error::new(Kind::Reply(text(&reply)), said))
    }

    /// Runs a command whose reply is a non-negative number.
    pub fn count(&self, line: impl AsRef<str>) -> Result<u64> {
        self.number(&self.call(line)?)
    }

    /// Reads a reply that must be a non-negative number.
    pub fn number(&self, reply: &Value) -> Result<u64> {
        let number = reply.as_integer().and_then(|number| number.try_into().ok());
        number.ok_or_else(|| error!("Node {} replied {reply:?} where a number is due.", self.address))
    }

    /// Runs INFO or CLUSTER INFO, and returns its reply.
    pub fn info(&self, line: &str) -> Result<Info> {
        Ok(Info::parse(&text(&self.call(line)?)))
    }

    /// How far the server's clock is ahead of this machine's, in milliseconds.
    pub fn clock_ahead_ms(&self) -> Result<Option<i64>> {
        let asked_at = SystemTime::now();
        Ok(self.info("INFO server")?.clock_ahead_ms(asked_at))
    }

    /// The fields of each line of CLIENT LIST.
    pub fn clients(&self) -> Result<Vec<Fields>> {
        self.list_clients("CLIENT LIST")
    }

    /// Like [`Link::clients`], for the connections that have subscribed to a channel.
    pub fn subscribers(&self) -> Result<Vec<Fields>> {
        self.list_clients("CLIENT LIST TYPE pubsub")
    }

    fn list_clients(&self, command: &str) -> Result<Vec<Fields>> {
        let pair = |word: &str| word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(text(&self.call(command)?)
            .lines()
            .map(|line| line.split(' ').filter_map(pair).collect())
            .collect())
    }

    /// Database 0, and the server's other databases that hold keys, in order.
    pub fn databases(&self) -> Result<Vec<u32>> {
        let databases = self.info("INFO keyspace")?.databases;
        Ok([0].into_iter().chain(databases.into_keys().filter(|db| *db != 0)).collect())
    }

    /// The number of keys in all databases.
    pub fn count_keys(&self) -> Result<u64> {
        let databases = self.info("INFO keyspace")?.databases;
        Ok(self.count("DBSIZE")? + databases.range(1..).filter_map(|(_, db)| db.keys).sum::<u64>())
    }

    /// Runs one step of SCAN in the selected database. Returns the next cursor, or `None` after the last step.
    pub fn scan(&self, cursor: &str) -> Result<(Option<String>, Vec<Vec<u8>>)> {
        let reply = self.call_words(&[b"SCAN", cursor.as_bytes(), b"COUNT", b"2000"])?;
        let Some([next, keys]) = reply.as_slice() else {
            return Err(error!("Node {} replied to SCAN with no keys.", self.address));
        };
        let keys = strings(keys).into_iter().map(<[u8]>::to_vec).collect();
        Ok((Some(text(next)).filter(|next| next != "0"), keys))
    }

    /// Runs `work` with database `db` selected. Before and after it, the link is in database 0.
    pub fn in_database<T>(&self, db: u32, work: impl FnOnce() -> Result<T>) -> Result<T> {
        if db == 0 {
            return work();
        }
        self.call(format!("SELECT {db}"))
            .map_err(|error| error.reword(|why| format!("Cannot select database {db}. {why}")))?;
        let (done, back) = (work(), self.call("SELECT 0"));
        done.and_then(|done| back.map(|_| done))
    }
}

/// Whether the server has ended a connection on which no reply is due. With TLS it sends a last message first.
fn is_closed(connection: &Connection) -> bool {
    let socket = connection.stream().tcp();
    let peeked = socket.set_nonblocking(true).and_then(|()| socket.peek(&mut [0]));
    socket.set_nonblocking(false).is_err()
        || !peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

/// The suffix for an error message that names the flags to check if TLS has failed.
fn flags_for(error: &io::Error, is_tls: bool) -> &'static str {
    if is_tls && error.kind() == ErrorKind::InvalidData { " (--tls, --cacert, --cert, --key)." } else { "" }
}

/// Connects to a host, trying its IPv4 addresses first. If none accepts, the error is that of the first, where a server
/// most likely listens.
fn dial(
    address: &Address,
    tls: Option<&Certificates>,
    timeout: Duration,
) -> io::Result<(Connection, IpAddr)> {
    let mut candidates: Vec<_> = (address.host.as_str(), address.port).to_socket_addrs()?.collect();
    candidates.sort_by_key(|candidate| candidate.is_ipv6());
    let mut failure = None;
    for candidate in candidates {
        match Connection::open([candidate], timeout.min(CONNECT_TIMEOUT), Limits::default(), tls) {
            Ok(connection) => {
                if let Some(tls) = tls {
                    tls.check_server(connection.stream().peer_certificate(), &address.host, candidate.ip())?;
                }
                connection.set_timeouts(timeout + GRACE, timeout)?;
                return Ok((connection, candidate.ip()));
            }
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    Err(failure.unwrap_or_else(|| ErrorKind::AddrNotAvailable.into()))
}
