//! Clients that write as an application, and remember what was acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::net::ToSocketAddrs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_net::blocking::Connection;
use redoubt_net::tls::{Certificates, Purpose, Settings};
use redoubt_net::values::Limits;
use redoubt_wire::resp::value::Value;

use crate::release::Release;
use crate::{Mode, until};

const PACE: Duration = Duration::from_millis(40);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The sets that a writer adds its numbers to. Any 900 adjacent slots have one of them, so a rebalance gives each shard some.
const KEYS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// Knows only the master's Service, and keeps its connection whatever the reply.
    Plain,
    /// Asks the Sentinels for the master after any error.
    Sentinel,
    /// Follows MOVED, and asks another node after any other error.
    Cluster,
}

/// What an application is given.
#[derive(Clone)]
pub struct Login {
    pub password: Arc<Mutex<String>>,
    pub tls: Option<Certificates>,
}

impl Login {
    pub fn of(release: &Release) -> Login {
        let ca_cert_file =
            Some(release.file("ca.crt", &release.secret(&format!("{}-tls", release.name), "ca.crt")));
        let tls =
            Certificates::load(&Settings { ca_cert_file, ..Settings::default() }, Purpose::Client).unwrap();
        Login {
            password: Arc::new(release.secret(&format!("{}-auth", release.name), "password").into()),
            tls: Some(tls),
        }
    }

    pub fn connect(&self, host: &str, port: u16) -> Result<Connection, String> {
        let open =
            |addresses| Connection::open(addresses, CONNECT_TIMEOUT, Limits::default(), self.tls.as_ref());
        let mut connection =
            (host, port).to_socket_addrs().and_then(open).map_err(|why| format!("{host}: {why}"))?;
        connection.set_timeouts(REPLY_TIMEOUT, REPLY_TIMEOUT).unwrap();
        let line = format!("AUTH application {}", self.password.lock());
        accepted(call(&mut connection, &line)?).map(|_| connection)
    }

    pub fn ask(&self, host: &str, line: &str) -> Result<String, String> {
        accepted(call(&mut self.connect(host, 6379)?, line)?).map(|reply| text(&reply))
    }

    /// Repeats a command until the master of its key accepts it.
    pub fn run(&self, release: &Release, line: &str) -> String {
        text(&until(|| Client::new(Kind::Cluster, self, release).send_line(0, line)))
    }

    /// Those of a writer's first `count` writes that the release lacks.
    pub fn lost(&self, release: &Release, kind: Kind, count: usize) -> BTreeSet<usize> {
        let (mut client, mut lost) = (Client::new(kind, self, release), BTreeSet::from_iter(0..count));
        for key in 0..KEYS {
            for number in text(&until(|| client.send("SMEMBERS", key, ""))).split_whitespace() {
                lost.remove(&number.parse().unwrap());
            }
        }
        lost
    }

    /// The pods whose nodes are masters.
    pub fn masters(&self, release: &Release) -> Vec<String> {
        let is_master = |pod: &String| until(|| self.ask(&release.host(pod), "ROLE")).starts_with("master");
        release.of_pods("metadata.name").into_iter().filter(is_master).collect()
    }
}

pub fn call(connection: &mut Connection, line: &str) -> Result<Value, String> {
    connection.send(&Vec::from_iter(line.split(' '))).map_err(|why| why.to_string())?;
    connection.receive().map_err(|why| why.to_string())
}

fn accepted(reply: Value) -> Result<Value, String> {
    reply.error_text().map(|why| String::from_utf8_lossy(why).into_owned()).map_or(Ok(reply), Err)
}

/// The strings of a reply, with spaces between them.
fn text(reply: &Value) -> String {
    match reply.as_slice() {
        Some(parts) => Vec::from_iter(parts.iter().map(text)).join(" "),
        None => String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()).into_owned(),
    }
}

struct Client {
    kind: Kind,
    login: Login,
    service: String,
    /// The host that serves each key, where that is not the Service.
    owners: BTreeMap<usize, String>,
    connections: BTreeMap<String, Connection>,
}

impl Client {
    fn new(kind: Kind, login: &Login, release: &Release) -> Client {
        let suffix = if kind == Kind::Sentinel { "-sentinels" } else { "" };
        let service = release.host(&format!("{}{suffix}", release.name));
        Client { kind, login: login.clone(), service, owners: BTreeMap::new(), connections: BTreeMap::new() }
    }

    fn connect(&self, host: &str) -> Result<Connection, String> {
        if self.kind != Kind::Sentinel {
            return self.login.connect(host, 6379);
        }
        let master =
            call(&mut self.login.connect(host, 26379)?, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?;
        self.login.connect(text(&accepted(master)?).split(' ').next().unwrap(), 6379)
    }

    /// Makes one attempt at a command, and follows one redirection.
    fn send(&mut self, command: &str, key: usize, rest: &str) -> Result<Value, String> {
        self.send_line(key, &format!("{command} {:?}:{key}{rest}", self.kind))
    }

    fn send_line(&mut self, key: usize, line: &str) -> Result<Value, String> {
        let host = self.owners.remove(&key).unwrap_or_else(|| self.service.clone());
        self.send_to(&host, key, line).or_else(|why| match Vec::from_iter(why.split([' ', ':']))[..] {
            ["MOVED", _, host, _] => self.send_to(host, key, line),
            _ => Err(why),
        })
    }

    fn send_to(&mut self, host: &str, key: usize, line: &str) -> Result<Value, String> {
        let mut connection = self.connections.remove(host).map_or_else(|| self.connect(host), Ok)?;
        let reply = accepted(call(&mut connection, line).map_err(|why| format!("{host}: {why}"))?);
        if self.kind == Kind::Plain || reply.as_ref().err().is_none_or(|why| why.starts_with("MOVED")) {
            self.connections.insert(host.into(), connection);
        }
        reply.inspect(|_| drop(self.owners.insert(key, host.into())))
    }
}

#[derive(Default)]
struct Record {
    /// All numbers below this one were acknowledged.
    acknowledged: usize,
    /// The longest time that a write has taken with its retries, and its errors.
    longest: (Duration, BTreeSet<String>),
    errors: BTreeSet<String>,
}

/// One writer of each kind that the mode has. They end when this is dropped.
pub struct Writers<'a> {
    release: &'a Release,
    pub login: Login,
    records: Vec<(Kind, Arc<Mutex<Record>>)>,
}

impl Writers<'_> {
    pub fn start(release: &Release) -> Writers<'_> {
        let kinds = if release.mode == Mode::Cluster {
            vec![Kind::Cluster]
        } else {
            vec![Kind::Sentinel, Kind::Plain]
        };
        let records = kinds.into_iter().map(|kind| (kind, Arc::default())).collect();
        let writers = Writers { release, login: Login::of(release), records };
        for (kind, record) in &writers.records {
            let (client, record) = (Client::new(*kind, &writers.login, release), record.clone());
            std::thread::spawn(move || write(client, &record));
        }
        writers.check("the start");
        writers
    }

    /// Waits until the writers of some kinds have written to each of their keys again.
    pub fn go_on(&self, is_meant: impl Fn(Kind) -> bool) {
        for (kind, record) in self.records.iter().filter(|(kind, _)| is_meant(*kind)) {
            let goal = record.lock().acknowledged + KEYS;
            until(|| match &*record.lock() {
                record if record.acknowledged > goal => Ok(()),
                record => Err(format!("The {kind:?} client cannot write: {:?}", record.errors)),
            });
        }
    }

    /// The number of writes that each writer has had acknowledged.
    pub fn counts(&self) -> Vec<(Kind, usize)> {
        self.records.iter().map(|(kind, record)| (*kind, record.lock().acknowledged)).collect()
    }

    /// Requires that writes go on and that none is lost, and prints the longest pause since the last check.
    pub fn check(&self, after: &str) {
        self.go_on(|_| true);
        for (kind, record) in &self.records {
            let count = record.lock().acknowledged;
            let lost = self.login.lost(self.release, *kind, count);
            assert!(lost.is_empty(), "after {after}, the {kind:?} client has lost {lost:?}");
            let (pause, errors) = std::mem::take(&mut record.lock().longest);
            println!("{after}: {kind:?} client, {count} writes kept, longest pause {pause:.2?} {errors:?}");
        }
    }
}

fn write(mut client: Client, record: &Arc<Mutex<Record>>) {
    let (mut number, mut since) = (0, Instant::now());
    while Arc::strong_count(record) > 1 {
        std::thread::sleep(PACE);
        let reply = client.send("SADD", number % KEYS, &format!(" {number}"));
        let mut record = record.lock();
        if let Err(why) = reply {
            record.errors.insert(why);
            continue;
        }
        let pause = (since.elapsed(), std::mem::take(&mut record.errors));
        record.longest = pause.max(std::mem::take(&mut record.longest));
        (number, since) = (number + 1, Instant::now());
        record.acknowledged = number;
    }
}
