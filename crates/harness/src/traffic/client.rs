//! One client of the load: a connection to each node, shared by all its requests.
//!
//! A cluster's client follows MOVED and ASK; no client repeats anything else. So every error shows in the history, and a write that is
//! applied twice is the server's doing.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{Cmd, ErrorKind, FromRedisValue, RedisError, RedisResult, Value};
use tokio::sync::OnceCell;

use super::Kind;
use super::directory::{Directory, resolve};
use crate::client;
use crate::history::Outcome;
use crate::logins::{Login, User};

const REDIRECTIONS: u32 = 16;
const RECONNECT_PAUSE: Duration = Duration::from_millis(10);

/// The code of the error for keys in several slots.
pub(super) const CROSS_SLOT: &str = "CROSSSLOT";

type Reply = Result<Value, (Outcome, RedisError)>;

#[derive(Debug)]
pub(super) struct Client {
    directory: Arc<Directory>,
    links: Links,
}

pub(super) struct Answer {
    pub node: SocketAddr,
    pub redirected: bool,
    /// The reply as text, or the outcome and text of an error.
    pub result: Result<Vec<u8>, (Outcome, String)>,
}

impl Client {
    pub fn new(directory: &Arc<Directory>, limit: Duration) -> Client {
        Client { directory: directory.clone(), links: Links::new(directory.kind, limit) }
    }

    pub fn kind(&self) -> Kind {
        self.directory.kind
    }

    /// Like `send`, but gives the request up when the Sentinels name another master, since the old master may hang.
    pub async fn send_until_switch(&self, slot: u16, command: &Cmd) -> Answer {
        let (switched, node) = (self.directory.switched.notified(), self.directory.node(slot));
        tokio::select! {
            biased;
            answer = self.send(slot, command) => answer,
            () = switched => {
                Answer { node, redirected: false, result: Err((Outcome::Unknown, "the master changed".into())) }
            }
        }
    }

    pub async fn send(&self, slot: u16, command: &Cmd) -> Answer {
        self.send_all(slot, std::slice::from_ref(command)).await
    }

    /// Sends commands together, as those of a transaction. The answer is the first error, or else the last reply.
    pub async fn send_all(&self, slot: u16, commands: &[Cmd]) -> Answer {
        let directory = &self.directory;
        let (mut node, mut asking, mut hops) = (directory.node(slot), false, 0);
        let result = loop {
            let (reached, reply) = self.links.send(node, commands, asking).await;
            node = reached;
            let (outcome, error) = match reply {
                Ok(value) => break Ok(text_of(value)),
                Err(failure) => failure,
            };
            // A node redirects each queued command of a transaction by its own keys.
            if error.redirect_node().is_some_and(|(_, other)| other != slot) {
                break Err((outcome, CROSS_SLOT.into()));
            }
            match error.redirect_node().and_then(|(to, _)| to.parse().ok()) {
                Some(to) if directory.kind == Kind::Cluster && hops < REDIRECTIONS => {
                    (node, asking, hops) = (to, error.code() == Some("ASK"), hops + 1)
                }
                _ => {
                    // Keep asking for the current masters for two timeouts: requests to a hung node fail in bursts, one
                    // timeout apart.
                    if !error.code().is_some_and(is_about_request) {
                        directory.doubt(2 * self.links.limit);
                    }
                    break Err((outcome, error.code().map_or_else(|| error.to_string(), String::from)));
                }
            }
            if !asking {
                directory.moved(slot, node);
            }
            // Two nodes may redirect to each other until both know the slot's new owner, so back off.
            if hops > 2 {
                tokio::time::sleep(Duration::from_millis((hops - 2).into())).await;
            }
        };
        Answer { node, redirected: hops > 0, result }
    }
}

/// Connections that are made when they are needed.
#[derive(Debug)]
pub(super) struct Links {
    kind: Kind,
    limit: Duration,
    links: Mutex<HashMap<SocketAddr, Arc<Link>>>,
}

/// One attempt to connect; all requests that come meanwhile share its outcome.
#[derive(Debug)]
struct Link {
    begun: Instant,
    /// The connection, with the address of the node that it really leads to.
    connection: OnceCell<RedisResult<(MultiplexedConnection, SocketAddr)>>,
}

impl Links {
    pub fn new(kind: Kind, limit: Duration) -> Links {
        Links { kind, limit, links: Mutex::default() }
    }

    /// Sends a command to a server and returns its answer, if there is one.
    pub async fn ask<T: FromRedisValue>(&self, server: SocketAddr, words: &[&str]) -> Option<T> {
        T::from_redis_value(self.send(server, &[client::cmd(words)], false).await.1.ok()?).ok()
    }

    async fn connect(&self, mut node: SocketAddr) -> RedisResult<(MultiplexedConnection, SocketAddr)> {
        let mut connection = client::connect_as(User::Application, node, self.limit).await?;
        match self.kind {
            // The specification for Sentinel clients requires a ROLE check.
            Kind::Sentinel => {
                let role: Vec<Value> = redis::cmd("ROLE").query_async(&mut connection).await?;
                demand_master(&role)?;
            }
            // Ask which node is behind the virtual IP: the history has to name it, or the checker could not tell two
            // masters apart.
            Kind::VirtualAddress => {
                node = resolve(&host_behind(&mut connection, node).await?, node.port()).await.unwrap_or(node);
            }
            Kind::Cluster | Kind::Proxy | Kind::Plain | Kind::Reader => {}
        }
        Ok((connection, node))
    }

    async fn send(&self, node: SocketAddr, commands: &[Cmd], asking: bool) -> (SocketAddr, Reply) {
        let link = self.link(node);
        let (mut connection, reached) = match link.connection.get_or_init(|| self.connect(node)).await.clone()
        {
            Ok(connected) => connected,
            Err(error) => return (node, Err((Outcome::Failed, error))),
        };
        let reply = match commands {
            [read] if self.kind == Kind::Reader => read_from_master(&mut connection, read).await,
            [command] if !asking => connection.req_packed_command(command).await,
            _ => send_together(&mut connection, commands, asking).await,
        };
        let reply = reply.and_then(Value::extract_error).map_err(|error| {
            if error.kind() == ErrorKind::Client && self.kind == Kind::Reader {
                return (Outcome::Failed, error);
            }
            if error.code().is_none_or(|code| code == "READONLY" && self.kind != Kind::Plain) {
                self.links.lock().retain(|_, other| !Arc::ptr_eq(other, &link));
            }
            match error.code() {
                None | Some("UNCOMMITTED") => (Outcome::Unknown, error),
                Some(_) => (Outcome::Failed, error),
            }
        });
        (reached, reply)
    }

    fn link(&self, node: SocketAddr) -> Arc<Link> {
        let fresh = || Arc::new(Link { begun: Instant::now(), connection: OnceCell::new() });
        let mut links = self.links.lock();
        let link = links.entry(node).or_insert_with(fresh);
        if matches!(link.connection.get(), Some(Err(_))) && link.begun.elapsed() > RECONNECT_PAUSE {
            *link = fresh();
        }
        link.clone()
    }
}

/// Whether an error's code blames the request or its data, and not the state of the deployment.
pub(super) fn is_about_request(code: &str) -> bool {
    [CROSS_SLOT, "ERR", "WRONGTYPE", "NOGROUP", "BUSYGROUP", "INVALIDOBJ"].contains(&code)
}

/// Sends commands in one piece, and returns the first error, or else the last reply.
async fn send_together(
    connection: &mut MultiplexedConnection,
    commands: &[Cmd],
    asking: bool,
) -> RedisResult<Value> {
    let mut all = redis::pipe();
    if asking {
        all.cmd("ASKING");
    }
    commands.iter().for_each(|command| _ = all.add_command(command.clone()));
    let mut last = Value::Nil;
    for reply in connection.req_packed_commands(&all, 0, all.len()).await? {
        last = reply.extract_error()?;
    }
    Ok(last)
}

/// A string or a number as it is, the elements of an array with blanks between them, and nothing for any other reply.
fn text_of(value: Value) -> Vec<u8> {
    match value {
        Value::BulkString(bytes) => bytes,
        Value::Int(number) => number.to_string().into_bytes(),
        Value::Array(elements) => Vec::from_iter(elements.into_iter().map(text_of)).join(&b' '),
        _ => Vec::new(),
    }
}

/// Fails unless the reply to ROLE is a master's.
fn demand_master(role: &[Value]) -> RedisResult<()> {
    match role.first() {
        Some(Value::BulkString(role)) if role == b"master" => Ok(()),
        _ => Err((ErrorKind::Client, "not the master").into()),
    }
}

/// Sends a read with ROLE behind it. A former master that has become a replica may lag, as any replica does, so its
/// answers do not count.
async fn read_from_master(connection: &mut MultiplexedConnection, read: &Cmd) -> RedisResult<Value> {
    let mut replies =
        connection.req_packed_commands(redis::pipe().add_command(read.clone()).cmd("ROLE"), 0, 2).await?;
    let role = Vec::<Value>::from_redis_value(replies.pop().unwrap_or(Value::Nil))?;
    demand_master(&role).map(|()| replies.pop().unwrap_or(Value::Nil))
}

/// The own address of the node behind a virtual IP. Only an administrator may ask for it, so the connection has those
/// rights for that one command.
async fn host_behind(
    connection: &mut MultiplexedConnection,
    virtual_addr: SocketAddr,
) -> RedisResult<String> {
    let log_in = |pipe: &mut redis::Pipeline, user| {
        if let Some((name, password)) = Login::at(virtual_addr, user).credentials {
            pipe.add_command(client::cmd(&["AUTH", name, &password])).ignore();
        }
    };
    let mut pipe = redis::pipe();
    log_in(&mut pipe, User::Administrator);
    pipe.add_command(client::cmd(&["CONFIG", "GET", "replica-announce-ip", "bind-source-addr"]));
    log_in(&mut pipe, User::Application);
    let (values,): (BTreeMap<String, String>,) = pipe.query_async(connection).await?;
    Ok(values.into_values().find(|host| !host.is_empty()).unwrap_or_default())
}
